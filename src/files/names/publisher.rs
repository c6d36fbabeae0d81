//! Writes the claims of published names: new versions, rollbacks, activations and releases.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Existing, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    FolderHold, LINEAGE_KEY, Lineage, MAX_KEEP, NameVersion, Party, Pin, PinOptions, PublishedName,
    VersionClaim, VersionState, check_published_name,
};
use folders::Folder;
use members::PinsetSync;
use parking_lot::Mutex;
use peer::writes::{Change, PinWriter, Request};
use peer::{Caller, Peer, refuse_follower};
use placement::Placement;
use tokio::time::timeout;

use super::directory::NameDirectory;
use super::switcher::Switcher;

/// How long a request waits for a peer that has just started to know the pinset.
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of times that a removal is repeated, because an activation has replaced a claim
/// meanwhile.
const MAX_REMOVALS: usize = 4;

/// Changes published names.
pub struct Publisher {
    config: Arc<config::Cluster>,
    pub(super) sync: Arc<PinsetSync>,
    placement: Placement,
    pub(super) network: net::SharedNetwork,
    pub directory: Arc<NameDirectory>,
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
    pub(crate) fn start(peer: &Peer, directory: &Arc<NameDirectory>) -> Arc<Self> {
        let this = Arc::new(Self {
            config: Arc::clone(&peer.config),
            sync: Arc::clone(&peer.sync),
            placement: peer.placement.clone(),
            network: Arc::clone(&peer.network),
            directory: Arc::clone(directory),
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
    pub(super) async fn read(&self, name: &str) -> Result<Option<PublishedName>> {
        refuse_follower(&self.config)?;
        self.catch_up_for(name).await?;
        self.directory.get(name).await
    }

    /// Waits for the changes that the reachable members have acknowledged. Refuses an invalid name.
    pub(crate) async fn catch_up_for(&self, name: &str) -> Result<()> {
        check_published_name(name).map_err(Error::bad_request)?;

        // If the wait runs out, the calls that follow say what is missing.
        let _ = timeout(SYNC_TIMEOUT, self.sync.synced()).await;
        self.sync.catch_up().await?;
        self.writer.reader.read_barrier().await
    }

    /// Returns the record of a publication or a rollback, if the name is a folder.
    pub(super) async fn lineage_for(
        &self,
        found: Option<&PublishedName>,
        stamp: u64,
        keep: Option<u32>,
    ) -> Result<Option<Lineage>> {
        let Some(name) = found.map(|found| &found.name) else {
            return Ok(None);
        };

        let folder = Folder::of(name, &self.directory.folder_pins(name).await?);
        Ok(folder.is_folder().then(|| folder.replacement(stamp, keep)))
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

    /// Claims an existing version again with a new stamp.
    pub(super) async fn rollback(
        &self,
        name: &str,
        wanted: Option<&str>,
        caller: &Caller,
    ) -> Result<NameVersion> {
        let found = self.read(name).await?.ok_or_else(|| unknown_name(name))?;
        let version = match wanted {
            Some(wanted) => found.version(wanted)?,
            None => found.previous().ok_or_else(|| {
                Error::bad_request(format!(
                    "{name} keeps no version before the current one; `names ls {name}` lists the \
                     versions"
                ))
            })?,
        };

        let (mut claim, options) = self.stored_claim(version)?;
        claim.stamp = self.stamp_after(Some(&found));
        claim.keep = found.keep;
        claim.is_active = false;

        let pin = Pin::with_options(
            version.cid,
            PinOptions {
                pin_update: None,
                ..options
            },
        );
        let request = Request::claim(claim.party(&pin.cid), pin, Existing::Replace);
        let request = caller.sign(request);
        let lineage = self.lineage_for(Some(&found), claim.stamp, None).await?;
        let (_, version) = self.write_whole(claim, request, lineage).await?;
        Ok(version)
    }

    /// Reads the claim of a version from its pin, with the options that it was published with.
    fn stored_claim(&self, version: &NameVersion) -> Result<(VersionClaim, PinOptions)> {
        let pin = self.writer.reader.get_local(&version.cid)?;
        for stored in pin.as_ref().map(Pin::claims).unwrap_or_default() {
            if let Some(claim) = VersionClaim::of(&stored.party, &version.cid)
                && version.claims.iter().any(|own| own.is_same_version(&claim))
            {
                return Ok((claim, stored.options));
            }
        }

        Err(Error::bad_request(format!(
            "version {} has just been released",
            version.version
        )))
    }

    /// Releases all versions of a name, or one that is not current.
    pub(super) async fn remove(
        &self,
        name: &str,
        wanted: Option<&str>,
        caller: &Caller,
    ) -> Result<Vec<NameVersion>> {
        let found = self.read(name).await?.ok_or_else(|| unknown_name(name))?;
        let removed = match wanted {
            None => found.versions.clone(),
            Some(wanted) => {
                let version = found.version(wanted)?;
                if version.state == VersionState::Current {
                    return Err(Error::bad_request(format!(
                        "version {} of {name} is current; roll back first, or remove the whole \
                         name",
                        version.version
                    )));
                }
                vec![version.clone()]
            }
        };

        let mut left = found.versions;
        for _ in 0..MAX_REMOVALS {
            left.retain(|version| removed.iter().any(|other| other.is_same(version)));
            if left.is_empty() {
                if wanted.is_none() {
                    self.release_holds(name).await?;
                }
                return Ok(removed);
            }

            // The current version goes last, or the name would point to older ones meanwhile.
            left.sort_by_key(|version| (version.state == VersionState::Current, version.stamp));
            for version in &left {
                self.release(version, caller).await?;
            }

            let found = self.directory.get(name).await?;
            left = found.map(|name| name.versions).unwrap_or_default();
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

    /// Lets the history of a removed folder go.
    async fn release_holds(&self, name: &str) -> Result<()> {
        let folder = Folder::of(name, &self.directory.folder_pins(name).await?);
        for (cid, party) in folder.holds(name).into_iter().filter(|_| !folder.exists()) {
            self.change(Request::new(cid, party, Change::Release))
                .await?;
        }
        Ok(())
    }

    /// Changes a claim, unless its pin is gone.
    pub(crate) async fn change(&self, request: Request) -> Result<()> {
        let cid = request.cid;
        match self.writer.apply(request).await {
            Err(cause) if !cause.is_not_found() => Err(cause),
            _ => self.writer.reader.get_submitted(&cid).await.map(drop),
        }
    }
}

pub(crate) fn now_micros() -> u64 {
    to_micros(Time::now())
}

fn to_micros(time: Time) -> u64 {
    u64::try_from(time.unix_nanos() / 1000).unwrap_or(0)
}

pub(super) fn unknown_name(name: &str) -> Error {
    let message =
        format!("nothing is published under the name {name:?}; `names ls` lists the names");
    Error::absent(message)
}
