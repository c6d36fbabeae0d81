//! A publication from its start until its content is known and claimed.

use std::sync::{Arc, OnceLock};

use cluster_api::{Error, Result};
use cluster_types::{
    DEFAULT_KEEP, Lineage, MAX_KEEP, NameVersion, PeerId, Pin, PinMode, PinOptions, Title,
    VersionClaim,
};
use folders::Folder;
use futures::future::BoxFuture;
use peer::Caller;
use peer::uploads::add::Claimant;
use peer::writes::{Change, Request};
use state::consensus::operation;

use super::publisher::{FolderId, Publisher, author_of};

/// Maximum number of names. Each peer keeps all versions in memory.
const MAX_NAMES: usize = 1000;

/// Maximum number of versions of a name, including those that are pending or about to be released.
const MAX_VERSIONS: usize = 2 * MAX_KEEP as usize;

impl Publisher {
    /// Fails if the cluster may have no further name.
    pub(crate) fn check_room_for_name(&self) -> Result<()> {
        if self.directory.all.borrow().len() < MAX_NAMES {
            return Ok(());
        }
        Err(Error::bad_request(format!(
            "the cluster has {MAX_NAMES} published names, which is the limit; remove one with \
             `names rm`"
        )))
    }
}

/// A version whose content may still be uploading.
pub(crate) struct Draft {
    publisher: Arc<Publisher>,
    name: String,
    /// The claim without its number and ID. Its stamp is taken first, so a slow upload overrides no
    /// later request.
    claim: VersionClaim,
    /// The peers that the current version is allocated to.
    holders: Vec<PeerId>,
    /// What the version replaces, if the name is a folder.
    lineage: Option<Lineage>,
    pub(super) written: OnceLock<NameVersion>,
}

impl Draft {
    /// Checks a request before any content is sent.
    pub(super) async fn begin(
        publisher: &Arc<Publisher>,
        name: &str,
        keep: Option<u32>,
        options: &PinOptions,
        caller: &Caller,
    ) -> Result<Arc<Self>> {
        if let Some(keep) = keep.filter(|keep| !(1..=MAX_KEEP).contains(keep)) {
            return Err(Error::bad_request(format!(
                "keep must be from 1 to {MAX_KEEP}, not {keep}"
            )));
        }
        refuse(&[
            ("an expiry", !options.expire_at.is_zero()),
            ("a pin name", !options.name.is_empty()),
            ("the direct mode", options.mode == PinMode::Direct),
            ("pin-update", options.pin_update.is_some()),
        ])?;

        let mut found = operation(publisher.read(name)).await?;
        let folder = match &found {
            Some(found) => FolderId::of(found),
            None => publisher.id_for(name).await?,
        };
        if folder.exists && found.is_none() {
            // Another request has just created it.
            found = publisher.directory.get(&folder.id).await?;
        }

        let versions = found.iter().flat_map(|found| &found.versions);
        if versions.filter(|version| !version.is_change()).count() >= MAX_VERSIONS {
            return Err(Error::bad_request(format!(
                "{name} has {MAX_VERSIONS} versions, which is the limit; remove one with `names rm \
                 {name} VERSION`"
            )));
        }

        let mut claim = VersionClaim::default();
        claim.name.clone_from(&folder.id);
        claim.keep = keep
            .or(found.as_ref().map(|found| found.keep))
            .unwrap_or(DEFAULT_KEEP);
        claim.stamp = publisher.stamp_after(found.as_ref());

        let lineage = match &found {
            Some(found) => {
                publisher
                    .lineage_for(found, claim.stamp, keep, caller)
                    .await?
            }
            None if folder.name == folder.id => None,
            None => Some(first_lineage(publisher, &folder, &claim, caller).await?),
        };

        let earlier = found.as_ref().and_then(|found| {
            let latest = found.versions.iter().max_by_key(|version| version.stamp);
            found.current.as_ref().or(latest)
        });
        let pin = match earlier {
            Some(earlier) => publisher.writer.reader.get_local(&earlier.cid)?,
            None => None,
        };
        Ok(Arc::new(Self {
            publisher: Arc::clone(publisher),
            name: folder.name,
            lineage,
            claim,
            holders: pin.and_then(|pin| pin.allocations).unwrap_or_default(),
            written: OnceLock::new(),
        }))
    }

    /// Makes the version prefer the peers of the current one, which have the blocks that both
    /// share. Peers that the user has named win. A preferred peer would not be replaced if it is
    /// unreachable, so only connected ones count.
    pub(super) fn prefer_holders(&self, options: &mut PinOptions) {
        if options.user_allocations.iter().flatten().next().is_some() {
            return;
        }

        let network = &self.publisher.network;
        let mut reachable = network.connected_peers();
        reachable.push(network.local_peer());
        reachable.retain(|peer| self.holders.contains(peer));
        if !reachable.is_empty() {
            options.user_allocations = Some(reachable);
        }
    }

    /// Applies a client's request for a pin as the claim of the next version.
    pub(super) async fn claim(&self, mut request: Request) -> Result<Pin> {
        let publisher = &self.publisher;
        // Without a quorum, the requests must time out together, and not one after the other.
        publisher.writer.reader.read_barrier().await?;
        let _turn = publisher.numbering.lock().await;

        let id = &self.claim.name;
        let found = publisher.directory.get(id).await?;
        if found.is_some() && publisher.directory.name_of(id).await? != self.name {
            return Err(Error::bad_request(format!(
                "{} was renamed during the publication; try again",
                self.name
            )));
        }

        let claims = found
            .iter()
            .flat_map(|found| &found.versions)
            .flat_map(|version| &version.claims);
        let (last_number, last_id) = claims
            .map(|claim| (claim.number, claim.id))
            .max()
            .unwrap_or_default();

        let mut claim = self.claim.clone();
        let recorded = self.lineage.as_ref().and_then(|it| it.last_number);
        claim.number = last_number.max(recorded.unwrap_or(0)).saturating_add(1);
        let now = publisher.majority_micros();
        claim.id = now.max(last_id.saturating_add(1)).max(claim.stamp);
        if let Change::Claim(pin, _) = &mut request.change {
            pin.options.name = format!("{}@{}", self.name, claim.number);
        }

        let (pin, mut version) =
            operation(publisher.write_whole(claim, request, self.lineage.clone())).await?;
        version.name.clone_from(&self.name);
        let _ = self.written.set(version);
        Ok(pin)
    }
}

impl Claimant for Draft {
    fn write(&self, request: Request) -> BoxFuture<'_, Result<Pin>> {
        Box::pin(self.claim(request))
    }
}

/// Returns the record of the first version of a name that is not its ID. Only a record can have a
/// title, and it keeps as many versions as the claim would have.
async fn first_lineage(
    publisher: &Publisher,
    folder: &FolderId,
    claim: &VersionClaim,
    caller: &Caller,
) -> Result<Lineage> {
    // The holds of a removed folder with this ID must not be merged into the new one.
    let left = publisher.directory.folder_pins(&folder.id).await?;
    let mut lineage = Folder::of(&folder.id, &left).replacement(claim.stamp, Some(claim.keep));
    lineage.parents.clear();

    lineage.born = Some(claim.stamp);
    lineage.author = author_of(caller);
    lineage.title = Some(Title {
        stamp: claim.stamp,
        name: folder.name.clone(),
    });
    Ok(lineage)
}

/// Fails if a request has one of the options that are marked `true`.
pub(super) fn refuse(options: &[(&str, bool)]) -> Result<()> {
    match options.iter().find(|(_, is_set)| *is_set) {
        Some((what, _)) => Err(Error::bad_request(format!(
            "a version cannot be published with {what}"
        ))),
        None => Ok(()),
    }
}
