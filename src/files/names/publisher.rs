//! Writes the claims of published names: new versions, activations and releases.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    FolderHold, LINEAGE_KEY, Lineage, MAX_KEEP, NameVersion, Party, Pin, PublishedName,
    VersionClaim, VersionState, check_published_name,
};
use folders::Folder;
use members::PinsetSync;
use parking_lot::Mutex;
use peer::writes::{Change, PinWriter, Request};
use peer::{Caller, Peer, refuse_follower};
use placement::Placement;
use tokio::time::timeout;

use super::bindings::Bindings;
use super::directory::NameDirectory;
use super::followed::FollowedNames;
use super::naming::check_folder_name;
use super::switcher::Switcher;

/// How long a request waits for a peer that has just started to know the pinset.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of times that a removal is repeated, because an activation has replaced a claim
/// meanwhile.
const MAX_REMOVALS: usize = 4;

/// A folder that exists, or that a request may create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FolderId {
    pub(crate) id: String,
    /// The name in its stored spelling. A new folder needs it as its title, unless it is the ID.
    pub(crate) name: String,
    pub(crate) exists: bool,
}

impl FolderId {
    /// Describes a folder that was found by its name.
    pub(crate) fn of(found: &PublishedName) -> Self {
        Self {
            id: found.id().to_owned(),
            name: found.name.clone(),
            exists: true,
        }
    }
}

/// Changes published names.
pub struct Publisher {
    config: Arc<config::Cluster>,
    pub(super) sync: Arc<PinsetSync>,
    pub(super) placement: Placement,
    pub(super) network: net::SharedNetwork,
    pub directory: Arc<NameDirectory>,
    pub(crate) bindings: Bindings,
    pub(super) writer: Arc<PinWriter>,
    /// The last stamp of this peer. The lock is never held across an await.
    clock: Mutex<u64>,
    /// Held from choosing the number of a version until it is written, so that this peer never
    /// repeats a number.
    pub(super) numbering: tokio::sync::Mutex<()>,
    /// The requests through this peer that the [`Switcher`] has not seen yet. The lock is never
    /// held across an await.
    pub(super) own: Mutex<Vec<VersionClaim>>,
}

impl Publisher {
    pub(crate) fn start(
        peer: &Peer,
        directory: &Arc<NameDirectory>,
        followed: &Arc<FollowedNames>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            config: Arc::clone(&peer.config),
            sync: Arc::clone(&peer.sync),
            placement: peer.placement.clone(),
            network: Arc::clone(&peer.network),
            directory: Arc::clone(directory),
            bindings: Bindings::new(peer, followed),
            writer: Arc::clone(&peer.writer),
            clock: Mutex::new(0),
            numbering: tokio::sync::Mutex::new(()),
            own: Mutex::default(),
        });

        if !peer.config.follower_mode {
            peer.tasks
                .spawn_until_stopped("switching names", Switcher::new(peer, &this).run());
        }
        this
    }

    /// Reads a name for a write, with all the changes that the other members have acknowledged.
    pub(crate) async fn read(&self, name: &str) -> Result<Option<PublishedName>> {
        refuse_follower(&self.config)?;
        check_folder_name(name)?;
        self.catch_up().await?;
        self.directory.find(name).await
    }

    /// Like [`Self::catch_up`], and refuses an invalid ID.
    pub(crate) async fn catch_up_for(&self, id: &str) -> Result<()> {
        check_published_name(id).map_err(Error::bad_request)?;
        self.catch_up().await
    }

    /// Waits for the changes that the reachable members have acknowledged.
    pub(crate) async fn catch_up(&self) -> Result<()> {
        // If the wait runs out, the calls that follow say what is missing.
        let _ = timeout(SYNC_TIMEOUT, self.sync.synced()).await;
        self.sync.catch_up().await?;
        self.writer.reader.read_barrier().await
    }

    /// Returns the record of a publication or a rollback, if the name is a folder.
    pub(super) async fn lineage_for(
        &self,
        found: &PublishedName,
        stamp: u64,
        keep: Option<u32>,
        caller: &Caller,
    ) -> Result<Option<Lineage>> {
        let id = found.id();
        let folder = Folder::of(id, &self.directory.folder_pins(id).await?);
        if !folder.is_folder() {
            return Ok(None);
        }

        let mut lineage = folder.replacement(stamp, keep);
        lineage.author = author_of(caller);
        if keep.is_none() && folder.latest().is_none() {
            // The first publication is still pending, so the folder does not know its number yet.
            let pending = found.versions.first().and_then(|it| it.lineage.as_ref());
            lineage.keep = pending.and_then(|pending| pending.keep);
        }
        Ok(Some(lineage))
    }

    /// Returns a stamp that is higher than those of a name and of this peer's earlier requests.
    pub(super) fn stamp_after(&self, name: Option<&PublishedName>) -> u64 {
        let claims = name
            .iter()
            .flat_map(|name| &name.versions)
            .flat_map(|version| &version.claims);
        self.stamp_above(claims.map(|claim| claim.stamp).max().unwrap_or(0))
    }

    /// Returns a stamp that is higher than `floor` and than those of this peer's earlier requests.
    pub(crate) fn stamp_above(&self, floor: u64) -> u64 {
        let now = self.majority_micros();
        let mut clock = self.clock.lock();
        *clock = floor.max(*clock).saturating_add(1).max(now);
        *clock
    }

    /// Returns the time for stamps. They date a folder's history, so one wrong clock must not
    /// decide them.
    pub(crate) fn majority_micros(&self) -> u64 {
        to_micros(self.placement.membership().majority_time())
    }

    /// Like [`Self::write`], for a whole version. If the name is a folder, the version gets its
    /// record and its hold.
    pub(super) async fn write_whole(
        &self,
        mut claim: VersionClaim,
        mut request: Request,
        lineage: Option<Lineage>,
    ) -> Result<(Pin, NameVersion)> {
        let (Some(mut lineage), Change::Claim(pin, _)) = (lineage, &mut request.change) else {
            return self.write(claim, request).await;
        };

        // A folder is thinned by its own rules, so the count of versions must not release any.
        claim.keep = MAX_KEEP;
        lineage.number = claim.number;
        let metadata = pin.options.metadata.get_or_insert_default();
        metadata.insert(LINEAGE_KEY.to_owned(), lineage.to_text());
        let party = claim.party(&request.cid);
        let hold = FolderHold::Version(claim.stamp).party(&claim.name);
        let notice = request.notice.clone();
        let (pin, version) = self.write(claim, request).await?;

        let mut holds = pin.claims();
        holds.retain(|claim| claim.party == party);
        for claim in &mut holds {
            claim.party = hold.clone();
        }
        let held = Change::Restore(Box::new(pin.with_only(holds)));
        let request = Request::new(pin.cid, Party::users(), held);
        self.change(Request { notice, ..request }).await?;
        Ok((pin, version))
    }

    /// Applies a request that makes `claim`, and returns the pin and the version.
    pub(crate) async fn write(
        &self,
        claim: VersionClaim,
        request: Request,
    ) -> Result<(Pin, NameVersion)> {
        let cid = request.cid;
        let party = claim.party(&request.cid);
        let pin = self
            .writer
            .apply(Request {
                party: party.clone(),
                ..request
            })
            .await?;

        // The next request must see this one, even if writes are batched.
        self.writer.reader.get_submitted(&cid).await?;
        self.own.lock().push(claim.clone());
        // The event of this write arrives on another task. It could come after the next request, or
        // before `own` has the claim.
        self.directory.on_change(cid, Some(&pin));

        let factors = pin
            .claims()
            .iter()
            .find(|own| own.party == party)
            .map(|own| own.factors());
        let version = NameVersion::new(claim, cid, factors.unwrap_or(pin.options.factors()));
        Ok((pin, version))
    }

    /// Releases a version that is not current, and returns it with the folder's ID as its name.
    pub(super) async fn remove_version(
        &self,
        found: &PublishedName,
        wanted: &str,
        caller: &Caller,
    ) -> Result<NameVersion> {
        let name = &found.name;
        let mut removed = found.version(wanted)?.clone();
        if removed.state == VersionState::Current {
            return Err(Error::bad_request(format!(
                "version {} of {name} is current; roll back first, or remove the whole name",
                removed.version
            )));
        }
        found.id().clone_into(&mut removed.name);

        let mut left = removed.clone();
        for _ in 0..MAX_REMOVALS {
            self.release(&left, caller).await?;

            let after = self.directory.get(found.id()).await?;
            let mut versions = after.into_iter().flat_map(|after| after.versions);
            match versions.find(|version| version.is_same(&removed)) {
                Some(version) => left = version,
                None => return Ok(removed),
            }
        }

        Err(Error::internal(format!(
            "{name} kept changing during its removal; try again"
        )))
    }

    /// Ends the claims that a version had when it was read. A rollback since then keeps it.
    pub(super) async fn release(&self, version: &NameVersion, caller: &Caller) -> Result<()> {
        let mut parties = Vec::new();
        for claim in &version.claims {
            parties.push(claim.party(&version.cid));
            parties.push(FolderHold::Version(claim.stamp).party(&claim.name));
        }

        let request = Request::new(version.cid, Party::users(), Change::EndClaims(parties));
        self.change(caller.sign(request)).await
    }

    /// Changes a claim, unless its pin is gone.
    pub(crate) async fn change(&self, request: Request) -> Result<()> {
        let cid = request.cid;
        match self.writer.apply(request).await {
            Ok(pin) => self.directory.on_written(&pin),
            Err(cause) if cause.is_not_found() => {}
            Err(cause) => return Err(cause),
        }
        self.writer.reader.get_submitted(&cid).await.map(drop)
    }
}

/// Returns what a version records about its author.
pub(crate) fn author_of(caller: &Caller) -> String {
    let token = caller.token.as_ref();
    token.map(|token| token.id.clone()).unwrap_or_default()
}

pub(crate) fn now_micros() -> u64 {
    to_micros(Time::now())
}

fn to_micros(time: Time) -> u64 {
    u64::try_from(time.unix_nanos() / 1000).unwrap_or(0)
}

pub(crate) fn unknown_name(name: &str) -> Error {
    let message =
        format!("nothing is published under the name {name:?}; `names ls` lists the names");
    Error::absent(message)
}
