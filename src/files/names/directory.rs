//! Reads the published names from this peer's copy of the pinset, and announces their changes.
//!
//! Only `find`, `named`, `name_of`, `pick` and the channel `current` know names. Everything else goes
//! by IDs.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::task::spawn_blocking;
use cluster_api::{Error, Result};
use cluster_types::spellings::composed;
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

use super::roster::{Roster, ids_for};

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
    /// The CIDs that are known to be versions, with their IDs. They select the events that
    /// matter, and replace the index while it is being built. The lock is never held across an
    /// await.
    cids: Mutex<HashMap<Cid, BTreeSet<String>>>,
    /// The IDs that must be read again. The lock is never held across an await.
    dirty: Mutex<BTreeSet<String>>,
    /// The names as of the last announcement, with the value of `n_gaps` that it has covered. The
    /// lock is never held across an await.
    announced: Mutex<(Arc<Roster>, u64)>,
    /// The titles in NFC that were written since then, each with its ID. The lock is never held
    /// across an await.
    new_titles: Mutex<BTreeSet<(String, String)>>,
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
            announced: Mutex::default(),
            new_titles: Mutex::default(),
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

    /// Makes a write of this peer visible before its event arrives.
    pub(super) fn on_written(&self, pin: &Pin) {
        self.note_titles(pin);

        let names = names_of(pin);
        if !names.is_empty() {
            self.cids.lock().entry(pin.cid).or_default().extend(names);
        }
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
        if let Some(pin) = pin {
            self.note_titles(pin);
        }
    }

    /// Records the titles in the versions of a pin that was written.
    pub(super) fn note_titles(&self, pin: &Pin) {
        if !pin.has_versions() {
            return;
        }

        for claim in pin.claims() {
            if let Some(version) = VersionClaim::of(&claim.party, &pin.cid)
                && let Some(title) = Lineage::of(&claim).and_then(|lineage| lineage.title)
            {
                self.on_titled(&version.name, &title.name);
            }
        }
    }

    /// Records that a folder may have a name, so that it is found before the next announcement.
    pub(super) fn on_titled(&self, id: &str, name: &str) {
        let title = (composed(name).into_owned(), id.to_owned());
        self.new_titles.lock().insert(title);
        self.mark_dirty(id.to_owned());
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

    /// Returns all folders, with their IDs as their names. Fails if this peer does not know the
    /// pinset.
    pub(crate) async fn list(&self) -> Result<Vec<PublishedName>> {
        Ok(PublishedName::from_pins(&self.pins(None).await?))
    }

    /// Returns the folder with an ID, which it has as its name. Fails if this peer does not know the
    /// pinset.
    pub(crate) async fn get(&self, id: &str) -> Result<Option<PublishedName>> {
        let names = PublishedName::from_pins(&self.pins(Some(id)).await?);
        Ok(names.into_iter().find(|found| found.name == id))
    }

    /// Returns all folders with their names, in the order of those.
    pub(crate) async fn named(&self) -> Result<Vec<PublishedName>> {
        let folders = self.list().await?;
        let roster = Roster::of(&folders);

        let mut named: Vec<_> = folders.into_iter().map(|it| roster.named(it)).collect();
        named.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(named)
    }

    /// Returns the folder with a name, in any Unicode form.
    pub(crate) async fn find(&self, name: &str) -> Result<Option<PublishedName>> {
        // The roster may lag, so it only says where to look. These IDs may have got the name since.
        // The titles are taken first, because an announcement moves them into the roster.
        let mut unannounced = self.newly_titled(name);
        let mut roster = self.roster().await?;
        unannounced.extend(ids_for(name).take(1));
        unannounced.push(roster.free_id(name));

        let mut read: HashMap<String, Option<PublishedName>> = HashMap::new();
        loop {
            let holder = roster.id_of(name);
            if let Some(found) = holder.and_then(|id| read.remove(id)) {
                return Ok(found.map(|found| roster.named(found)));
            }

            unannounced.retain(|id| !read.contains_key(id));
            let Some(id) = holder.map(str::to_owned).or_else(|| unannounced.pop()) else {
                return Ok(None);
            };

            let found = self.get(&id).await?;
            roster = roster.updated([(id.as_str(), found.as_ref())]);
            read.insert(id, found);
        }
    }

    /// Returns the name of the folder with an ID, or the ID if there is no such folder.
    pub(crate) async fn name_of(&self, id: &str) -> Result<String> {
        let found = self.get(id).await?;
        let roster = self.roster().await?.updated([(id, found.as_ref())]);

        // The folder whose name it asks for may have just given that up.
        let wanted = found.as_ref().and_then(PublishedName::title);
        if found.is_some() && roster.name_of(id) != wanted.map_or(id, |title| &title.name) {
            return Ok(Roster::of(&self.list().await?).name_of(id).to_owned());
        }
        Ok(roster.name_of(id).to_owned())
    }

    /// Picks the folder with a name from a value of the channel `all`.
    pub(super) fn pick<'a>(
        &self,
        all: &'a BTreeMap<String, PublishedName>,
        name: &str,
    ) -> Option<&'a PublishedName> {
        let (roster, _) = &*self.announced.lock();
        all.get(roster.id_of(name)?)
    }

    /// Returns the announced roster, unless pins have changed without events since.
    async fn roster(&self) -> Result<Arc<Roster>> {
        self.sync.check(PinsetUse::Read)?;

        let (roster, n_gaps) = self.announced.lock().clone();
        if n_gaps == self.n_gaps.load(Ordering::Relaxed) {
            return Ok(roster);
        }
        Ok(Arc::new(Roster::of(&self.list().await?)))
    }

    fn newly_titled(&self, name: &str) -> Vec<String> {
        let name = composed(name);
        let titles = self.new_titles.lock();
        let matching = titles.iter().filter(|(title, _)| *title == name);
        matching.map(|(_, id)| id.clone()).collect()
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
    pub(crate) async fn folder_pins(&self, id: &str) -> Result<Vec<Pin>> {
        let id = Some(id);
        let mut prefixes = vec![VersionClaim::key_prefix(id)];
        prefixes.extend(FolderHold::key_prefixes(id));
        self.pins_with(prefixes, id).await
    }

    /// Returns the IDs that have holds.
    pub(crate) async fn held_names(&self) -> Result<BTreeSet<String>> {
        let prefixes = FolderHold::key_prefixes(None).into();
        let pins = self.pins_with(prefixes, None).await?;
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
        loop {
            if let Err(cause) = self.announce().await {
                // The failed attempt has taken the dirty IDs, so the next one reads all.
                warn!(target: "cluster", "cannot read the published names: {cause}");
                self.announced.lock().1 = 0;
                sleep(RETRY_DELAY).await;
                continue;
            }

            sleep(DEBOUNCE).await;
            self.changed.notified().await;
        }
    }

    /// Reads the names that have changed, or all names, and updates the channels.
    async fn announce(&self) -> Result<()> {
        let n_gaps = self.n_gaps.load(Ordering::Relaxed);
        let (roster, n_announced_gaps) = self.announced.lock().clone();
        let titles = self.new_titles.lock().clone();
        let mut dirty = std::mem::take(&mut *self.dirty.lock());
        dirty.extend(titles.iter().map(|(_, id)| id.clone()));

        let mut found = Vec::new();
        if n_gaps > n_announced_gaps {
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

        let roster = roster.updated(changes.iter().map(|(id, it)| (id.as_str(), it.as_ref())));
        *self.announced.lock() = (Arc::clone(&roster), n_gaps);
        self.new_titles.lock().retain(|it| !titles.contains(it));
        self.publish(changes, &roster);
        Ok(())
    }

    /// Applies changes to both channels. `None` means that the folder is gone.
    fn publish(&self, changes: BTreeMap<String, Option<PublishedName>>, roster: &Roster) {
        self.all.send_modify(|all| {
            for (name, found) in changes {
                match found {
                    Some(found) => all.insert(name, found),
                    None => all.remove(&name),
                };
            }
        });

        let mut current = BTreeMap::new();
        for (id, folder) in self.all.borrow().iter() {
            if let Some(mut version) = folder.current.clone() {
                roster.name_of(id).clone_into(&mut version.name);
                current.insert(version.name.clone(), version);
            }
        }

        // The gateway and IPNS are woken only by a switch, not by each pending version.
        self.current.send_if_modified(|known| {
            let is_modified = known.as_deref() != Some(&current);
            *known = Some(Arc::new(current));
            is_modified
        });
    }
}

/// Returns the IDs of which a pin is a version, or has a hold.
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
