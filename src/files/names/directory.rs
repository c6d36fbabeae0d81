//! Reads the published names from this peer's copy of the pinset, and announces their changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::task::spawn_blocking;
use cluster_api::{Error, Result};
use cluster_types::{
    CLAIM_PREFIX, Cid, FolderHold, Lineage, NameVersion, Party, Pin, PublishedName, VersionClaim,
    VersionState,
};
use futures::TryStreamExt as _;
use members::{PinsetSync, PinsetUse};
use parking_lot::Mutex;
use peer::Peer;
use state::Pinset;
use state::consensus::Consensus;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::warn;

/// Changes within this time are announced together.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// Delay after the pinset could not be read.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The current version of each name that has one. `None` until this peer knows the pinset.
pub(super) type CurrentVersions = Option<Arc<BTreeMap<String, NameVersion>>>;

/// Read access to the published names.
pub struct NameDirectory {
    consensus: Arc<dyn Consensus>,
    sync: Arc<PinsetSync>,
    /// The CIDs that are known to be versions, with their names. They select the events that
    /// matter, and replace the index while it is being built. The lock is never held across an
    /// await.
    cids: Mutex<HashMap<Cid, BTreeSet<String>>>,
    /// The names that must be read again. The lock is never held across an await.
    dirty: Mutex<BTreeSet<String>>,
    /// Counts the times that pins may have changed without an event for each: the start, and bulk
    /// loads.
    n_gaps: AtomicU64,
    /// The value of `n_gaps` before the last scan of the pinset. The lock lets one scan run at a
    /// time.
    n_scanned_gaps: tokio::sync::Mutex<u64>,
    changed: Notify,
    pub(crate) all: watch::Sender<BTreeMap<String, PublishedName>>,
    pub(super) current: watch::Sender<CurrentVersions>,
}

impl NameDirectory {
    pub(crate) fn start(peer: &Peer) -> Arc<Self> {
        let this = Arc::new(Self {
            consensus: Arc::clone(&peer.consensus),
            sync: Arc::clone(&peer.sync),
            cids: Mutex::default(),
            dirty: Mutex::default(),
            n_gaps: AtomicU64::new(1),
            n_scanned_gaps: tokio::sync::Mutex::new(0),
            changed: Notify::new(),
            all: watch::Sender::default(),
            current: watch::Sender::default(),
        });

        peer.tasks
            .spawn_until_stopped("published names", Arc::clone(&this).announce_changes());
        this
    }

    /// Records that a pin was written, or was removed if `pin` is `None`.
    pub(crate) fn on_change(&self, cid: Cid, pin: Option<&Pin>) {
        let names = pin.map(names_of).unwrap_or_default();
        let before = if names.is_empty() {
            self.cids.lock().remove(&cid)
        } else {
            self.cids.lock().insert(cid, names.clone())
        };

        for name in names.into_iter().chain(before.unwrap_or_default()) {
            self.mark_dirty(name);
        }
    }

    fn mark_dirty(&self, name: String) {
        self.dirty.lock().insert(name);
        self.changed.notify_one();
    }

    /// Records that many pins have changed.
    pub(crate) fn on_bulk_load(&self) {
        self.n_gaps.fetch_add(1, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// Returns whether this peer knows the pinset.
    pub(crate) fn is_known(&self) -> bool {
        self.sync.check(PinsetUse::Read).is_ok()
    }

    /// Returns all names. Fails if this peer does not know the pinset.
    pub(crate) async fn list(&self) -> Result<Vec<PublishedName>> {
        Ok(PublishedName::from_pins(&self.pins(None).await?))
    }

    /// Returns one name. Fails if this peer does not know the pinset.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<PublishedName>> {
        let names = PublishedName::from_pins(&self.pins(Some(name)).await?);
        Ok(names.into_iter().find(|found| found.name == name))
    }

    /// Prepares a removed pin for its restore.
    pub(crate) async fn prepare_restore(&self, pin: &mut Pin) -> Result<()> {
        pin.deactivate_versions();
        self.keep_surplus_version(pin).await?;
        add_holds(pin);
        Ok(())
    }

    /// Turns a restored version that its name would release again at once into a claim of the
    /// users.
    pub async fn keep_surplus_version(&self, pin: &mut Pin) -> Result<()> {
        if !pin.has_versions() {
            return Ok(());
        }

        let mut pins = self.pins(None).await?;
        pins.push(pin.clone());
        let versions = PublishedName::from_pins(&pins)
            .into_iter()
            .flat_map(|name| name.versions);
        let surplus: Vec<Party> = versions
            .filter(|version| version.cid == pin.cid && version.state == VersionState::Releasing)
            .flat_map(|version| version.claims)
            .map(|claim| claim.party(&pin.cid))
            .collect();

        let (mut released, mut claims): (Vec<_>, Vec<_>) = pin
            .claims()
            .into_iter()
            .partition(|claim| surplus.contains(&claim.party));
        if claims.is_empty()
            && let Some(mut claim) = released.pop()
        {
            claim.party = Party::users();
            claims.push(claim);
        }
        pin.set_claims(claims);
        Ok(())
    }

    /// Returns at least the pins that are versions or holds of a folder.
    pub(crate) async fn folder_pins(&self, name: &str) -> Result<Vec<Pin>> {
        let name = Some(name);
        let prefixes = vec![VersionClaim::key_prefix(name), FolderHold::key_prefix(name)];
        self.pins_with(prefixes, name).await
    }

    /// Returns the names that have holds.
    pub(crate) async fn held_names(&self) -> Result<BTreeSet<String>> {
        let pins = self
            .pins_with(vec![FolderHold::key_prefix(None)], None)
            .await?;
        Ok(pins.iter().flat_map(names_of).collect())
    }

    /// Returns at least the pins that are versions of `name`, or of any name.
    async fn pins(&self, name: Option<&str>) -> Result<Vec<Pin>> {
        self.pins_with(vec![VersionClaim::key_prefix(name)], name)
            .await
    }

    /// Returns at least the pins with a metadata key that has one of `prefixes`, each once.
    async fn pins_with(&self, prefixes: Vec<String>, name: Option<&str>) -> Result<Vec<Pin>> {
        self.sync.check(PinsetUse::Read)?;

        let pinset = self.consensus.pinset();
        let indexed = spawn_blocking(move || find_indexed(&pinset, &prefixes)).await;
        if let Some(pins) = indexed.map_err(Error::internal)?.map_err(Error::internal)? {
            return Ok(pins);
        }

        // The index is still being built.
        self.scan().await?;
        let is_wanted = |names: &BTreeSet<String>| name.is_none_or(|name| names.contains(name));
        let cids: Vec<Cid> = self
            .cids
            .lock()
            .iter()
            .filter(|(_, names)| is_wanted(names))
            .map(|(cid, _)| *cid)
            .collect();

        let pinset = self.consensus.pinset();
        let read = move || {
            cids.iter()
                .filter_map(|cid| pinset.get(cid).transpose())
                .collect()
        };
        let pins: Result<Vec<Pin>, _> = spawn_blocking(read).await.map_err(Error::internal)?;
        pins.map_err(Error::internal)
    }

    /// Finds the versions in the whole pinset, unless the events have reported all changes since
    /// the last scan.
    async fn scan(&self) -> Result<()> {
        let mut n_scanned_gaps = self.n_scanned_gaps.lock().await;
        let n_gaps = self.n_gaps.load(Ordering::Relaxed);
        // The count was read before the scan, so a bulk load during it causes another.
        if *n_scanned_gaps == n_gaps {
            return Ok(());
        }

        let mut pages = self.consensus.pinset().pages();
        while let Some(pins) = pages.try_next().await.map_err(Error::internal)? {
            for pin in &pins {
                let names = names_of(pin);
                if !names.is_empty() {
                    self.cids.lock().entry(pin.cid).or_default().extend(names);
                }
            }
        }

        *n_scanned_gaps = n_gaps;
        Ok(())
    }

    async fn announce_changes(self: Arc<Self>) {
        self.sync.synced().await;
        let mut n_announced_gaps = 0;
        loop {
            let n_gaps = self.n_gaps.load(Ordering::Relaxed);
            if let Err(cause) = self.announce(n_gaps != n_announced_gaps).await {
                // The failed attempt has taken the dirty names, so the next one reads all.
                warn!(target: "cluster", "cannot read the published names: {cause}");
                n_announced_gaps = 0;
                sleep(RETRY_DELAY).await;
                continue;
            }

            n_announced_gaps = n_gaps;
            sleep(DEBOUNCE).await;
            self.changed.notified().await;
        }
    }

    /// Reads the names that have changed, or all names, and updates the channels.
    async fn announce(&self, reads_all: bool) -> Result<()> {
        let mut dirty = std::mem::take(&mut *self.dirty.lock());
        let mut found = Vec::new();
        if reads_all {
            dirty.extend(self.all.borrow().keys().cloned());
            found = self.list().await?;
        } else {
            for name in &dirty {
                found.extend(self.get(name).await?);
            }
        }

        for version in found.iter().flat_map(|name| &name.versions) {
            // The removal of an unknown CID is ignored, and may have happened since the names were
            // read.
            let is_new = self
                .cids
                .lock()
                .entry(version.cid)
                .or_default()
                .insert(version.name.clone());
            if is_new {
                self.mark_dirty(version.name.clone());
            }
        }

        let mut changes: BTreeMap<String, Option<PublishedName>> =
            dirty.into_iter().map(|name| (name, None)).collect();
        changes.extend(
            found
                .into_iter()
                .map(|name| (name.name.clone(), Some(name))),
        );
        self.publish(changes);
        Ok(())
    }

    /// Applies changes to both channels. `None` means that the name is gone.
    fn publish(&self, changes: BTreeMap<String, Option<PublishedName>>) {
        // The gateway and IPNS are woken only by a switch, not by each pending version.
        self.current.send_if_modified(|known| {
            let mut is_modified = known.is_none();
            let known = Arc::make_mut(known.get_or_insert_default());
            for (name, found) in &changes {
                let current = found.as_ref().and_then(|found| found.current.as_ref());
                let before = match current {
                    Some(current) => known.insert(name.clone(), current.clone()),
                    None => known.remove(name),
                };
                is_modified |= before.as_ref() != current;
            }
            is_modified
        });

        self.all.send_modify(|all| {
            for (name, found) in changes {
                match found {
                    Some(found) => all.insert(name, found),
                    None => all.remove(&name),
                };
            }
        });
    }
}

/// Returns the names of which a pin is a version, or has a hold.
fn names_of(pin: &Pin) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = pin.version_claims().map(|claim| claim.name).collect();
    for (key, _) in pin.options.owners() {
        let party = Party::from(key[CLAIM_PREFIX.len()..].to_owned());
        names.extend(FolderHold::of(&party).map(|(name, _)| name.to_owned()));
    }
    names
}

/// Returns `None` if the index is not ready. Performs blocking I/O.
fn find_indexed(pinset: &Pinset, prefixes: &[String]) -> Result<Option<Vec<Pin>>, state::Error> {
    let mut by_cid = BTreeMap::new();
    for prefix in prefixes {
        let Some(pins) = pinset.with_key_prefix(prefix)? else {
            return Ok(None);
        };
        by_cid.extend(pins.into_iter().map(|pin| (pin.cid, pin)));
    }
    Ok(Some(by_cid.into_values().collect()))
}

/// Gives each version of a folder its hold again. The log of removed pins does not keep those.
fn add_holds(pin: &mut Pin) {
    let mut claims = pin.claims();
    let mut holds = Vec::new();
    for claim in claims.iter().filter(|claim| Lineage::of(claim).is_some()) {
        let Some(version) = VersionClaim::of(&claim.party, &pin.cid) else {
            continue;
        };

        let mut hold = claim.clone();
        hold.party = FolderHold::Version(version.stamp).party(&version.name);
        if claims.iter().all(|other| other.party != hold.party) {
            holds.push(hold);
        }
    }

    if !holds.is_empty() {
        claims.extend(holds);
        pin.set_claims(claims);
    }
}
