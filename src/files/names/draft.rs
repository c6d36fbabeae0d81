//! A publication from its start until its content is known and claimed.

use std::sync::{Arc, OnceLock};

use cluster_api::{Error, Result};
use cluster_types::{
    DEFAULT_KEEP, Lineage, MAX_KEEP, NameVersion, PeerId, Pin, PinMode, PinOptions, PublishedName,
    VersionClaim,
};
use futures::future::BoxFuture;
use peer::uploads::add::Claimant;
use peer::writes::{Change, Request};
use state::consensus::operation;

use super::publisher::Publisher;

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

        let found = operation(publisher.read(name)).await?;
        let n_whole = |found: &PublishedName| {
            let versions = found.versions.iter();
            versions.filter(|version| !version.is_change()).count()
        };
        match &found {
            None => publisher.check_room_for_name()?,
            Some(found) if n_whole(found) >= MAX_VERSIONS => {
                return Err(Error::bad_request(format!(
                    "{name} has {MAX_VERSIONS} versions, which is the limit; remove one with \
                     `names rm {name} VERSION`"
                )));
            }
            Some(_) => {}
        }

        let mut claim = VersionClaim::default();
        name.clone_into(&mut claim.name);
        claim.keep = keep
            .or(found.as_ref().map(|found| found.keep))
            .unwrap_or(DEFAULT_KEEP);
        claim.stamp = publisher.stamp_after(found.as_ref());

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
            lineage: publisher
                .lineage_for(found.as_ref(), claim.stamp, keep)
                .await?,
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

        let found = publisher.directory.get(&self.claim.name).await?;
        let claims = found
            .iter()
            .flat_map(|found| &found.versions)
            .flat_map(|version| &version.claims);
        let (last_number, last_id) = claims
            .map(|claim| (claim.number, claim.id))
            .max()
            .unwrap_or_default();

        let mut claim = self.claim.clone();
        claim.number = last_number.saturating_add(1);
        let now = publisher.majority_micros();
        claim.id = now.max(last_id.saturating_add(1)).max(claim.stamp);
        if let Change::Claim(pin, _) = &mut request.change {
            pin.options.name = format!("{}@{}", claim.name, claim.number);
        }

        let (pin, version) =
            operation(publisher.write_whole(claim, request, self.lineage.clone())).await?;
        let _ = self.written.set(version);
        Ok(pin)
    }
}

impl Claimant for Draft {
    fn write(&self, request: Request) -> BoxFuture<'_, Result<Pin>> {
        Box::pin(self.claim(request))
    }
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
