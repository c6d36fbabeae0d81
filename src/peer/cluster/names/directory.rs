//! Reads the published names from this peer's copy of the pinset, and announces their changes.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::task::spawn_blocking;
use cluster_compat::api::Result;
use cluster_compat::types::{Cid, NameVersion, Party, Pin, PublishedName, VersionClaim, VersionState};
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::warn;

use crate::cluster::handles::Handles;
use crate::cluster::internal_error;
use crate::pinset_sync::PinsetSync;

/// Changes within this time are announced together.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Delay after the pinset could not be read.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The current version of each name that has one. `None` until this peer knows the pinset.
pub(super) type CurrentVersions = Option<Arc<BTreeMap<String, NameVersion>>>;

/// Read access to the published names.
pub(crate) struct NameDirectory {
    consensus: Arc<dyn Consensus>,
    sync: Arc<PinsetSync>,
    /// The CIDs that are known to be versions. They select the events that matter, and replace the index while it is
    /// being built. The lock is never held across an await.
    cids: Mutex<HashSet<Cid>>,
    /// Counts the times that pins may have changed without an event for each: the start, and bulk loads.
    n_gaps: AtomicU64,
    /// The value of `n_gaps` before the last scan of the pinset. The lock lets one scan run at a time.
    n_scanned_gaps: tokio::sync::Mutex<u64>,
    changed: Notify,
    pub(super) all: watch::Sender<Arc<Vec<PublishedName>>>,
    pub(super) current: watch::Sender<CurrentVersions>,
}

impl NameDirectory {
    pub(crate) fn start(handles: &Handles) -> Arc<Self> {
        let this = Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            sync: Arc::clone(&handles.sync),
            cids: Mutex::default(),
            n_gaps: AtomicU64::new(1),
            n_scanned_gaps: tokio::sync::Mutex::new(0),
            changed: Notify::new(),
            all: watch::Sender::default(),
            current: watch::Sender::default(),
        });
        handles.tasks.spawn_until_stopped("published names", Arc::clone(&this).announce_changes());
        this
    }

    /// Records that a pin was written, or was removed if `pin` is `None`.
    pub(crate) fn on_change(&self, cid: Cid, pin: Option<&Pin>) {
        if pin.is_some_and(Pin::has_versions) {
            self.cids.lock().insert(cid);
        } else if !self.cids.lock().remove(&cid) {
            return;
        }
        self.changed.notify_one();
    }

    /// Records that many pins have changed.
    pub(crate) fn on_bulk_load(&self) {
        self.n_gaps.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// Returns all names. Fails if this peer does not know the pinset.
    pub(super) async fn list(&self) -> Result<Vec<PublishedName>> {
        Ok(PublishedName::from_pins(&self.pins(None).await?))
    }

    /// Returns one name. Fails if this peer does not know the pinset.
    pub(super) async fn get(&self, name: &str) -> Result<Option<PublishedName>> {
        let names = PublishedName::from_pins(&self.pins(Some(name)).await?);
        Ok(names.into_iter().find(|found| found.name == name))
    }

    /// Prepares a removed pin for its restore.
    pub(crate) async fn prepare_restore(&self, pin: &mut Pin) -> Result<()> {
        pin.deactivate_versions();
        self.keep_surplus_version(pin).await
    }

    /// Turns a restored version that its name would release again at once into a claim of the users.
    pub(crate) async fn keep_surplus_version(&self, pin: &mut Pin) -> Result<()> {
        if !pin.has_versions() {
            return Ok(());
        }
        let mut pins = self.pins(None).await?;
        pins.push(pin.clone());
        let versions = PublishedName::from_pins(&pins).into_iter().flat_map(|name| name.versions);
        let surplus: Vec<Party> = versions
            .filter(|version| version.cid == pin.cid && version.state == VersionState::Releasing)
            .flat_map(|version| version.claims)
            .map(|claim| claim.party(&pin.cid))
            .collect();
        let (mut released, mut claims): (Vec<_>, Vec<_>) =
            pin.claims().into_iter().partition(|claim| surplus.contains(&claim.party));
        if let Some(mut claim) = released.pop().filter(|_| claims.is_empty()) {
            claim.party = Party::users();
            claims.push(claim);
        }
        pin.set_claims(claims);
        Ok(())
    }

    /// Returns at least the pins that are versions of `name`, or of any name.
    async fn pins(&self, name: Option<&str>) -> Result<Vec<Pin>> {
        self.sync.require()?;
        let (pinset, prefix) = (self.consensus.pinset(), VersionClaim::key_prefix(name));
        let indexed = spawn_blocking(move || pinset.with_key_prefix(&prefix)).await;
        if let Some(pins) = indexed.map_err(internal_error)?.map_err(internal_error)? {
            return Ok(pins);
        }
        self.scan().await?;
        let (pinset, cids) = (self.consensus.pinset(), self.cids.lock().clone());
        let read = move || cids.iter().filter_map(|cid| pinset.get(cid).transpose()).collect();
        let pins: Result<Vec<Pin>, _> = spawn_blocking(read).await.map_err(internal_error)?;
        pins.map_err(internal_error)
    }

    /// Finds the versions in the whole pinset, unless the events have reported all changes since the last scan.
    async fn scan(&self) -> Result<()> {
        let mut n_scanned_gaps = self.n_scanned_gaps.lock().await;
        let n_gaps = self.n_gaps.load(Ordering::Relaxed);
        if *n_scanned_gaps != n_gaps {
            let mut pages = self.consensus.pinset().pages();
            while let Some(pins) = pages.try_next().await.map_err(internal_error)? {
                self.cids.lock().extend(pins.iter().filter(|pin| pin.has_versions()).map(|pin| pin.cid));
            }
            *n_scanned_gaps = n_gaps;
        }
        Ok(())
    }

    async fn announce_changes(self: Arc<Self>) {
        self.sync.synced().await;
        loop {
            match self.list().await {
                Ok(names) => self.announce(names),
                Err(cause) => {
                    warn!(target: "cluster", "cannot read the published names: {cause}");
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            }
            sleep(DEBOUNCE).await;
            self.changed.notified().await;
        }
    }

    fn announce(&self, names: Vec<PublishedName>) {
        for version in names.iter().flat_map(|name| &name.versions) {
            // The removal of an unknown CID is ignored, and may have happened since the names were read.
            if self.cids.lock().insert(version.cid) {
                self.changed.notify_one();
            }
        }
        let current = names.iter().filter_map(|name| Some((name.name.clone(), name.current.clone()?)));
        let current = Some(Arc::new(current.collect()));
        self.current.send_if_modified(|known| std::mem::replace(known, current) != *known);
        self.all.send_replace(Arc::new(names));
    }
}
