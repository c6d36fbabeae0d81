//! Replicates the MFS of this peer's daemon by pinning its root in the cluster, and restores it on
//! another peer.
//!
//! The previous root stays pinned until the new one is replicated, and for good if the new one may
//! be older (`history`, `rollback`). While some entries are unavailable, a second root without them
//! is pinned too (`directories`). A client's flush waits for a second machine (`flush`).

mod directories;
mod flush;
mod history;
mod links;
mod order;
mod restore;
mod rollback;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::task::Tasks;
use cluster_api::{Error, Existing, MfsWrite, Result};
use cluster_config as config;
use cluster_types::api::phrases::MFS_GAPS_KEY;
use cluster_types::backoff::Policy;
use cluster_types::{CLAIM_PREFIX, Cid, Party, PartyKind, PeerId, Pin, PinOptions};
use custody::Intent;
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use peer::Peer;
use peer::ipfs::daemons::Daemons;
use peer::writes::{Change, PinWriter, Request, Source};
use placement::{Placement, read_mfs_root};
use store::{Kv, Table, meta};
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};
use tracker::Tracker;

use self::directories::Pruner;
use self::flush::Flushes;
use self::history::History;
use self::order::{ORDINAL_KEY, ordinal_after, ordinal_of};
use self::rollback::Rival;

/// The root is pinned once there has been no write for this long, but at the latest after
/// [`MAX_DEBOUNCE`].
const DEBOUNCE: Duration = Duration::from_secs(1);
const MAX_DEBOUNCE: Duration = Duration::from_secs(10);

/// Interval between checks for writes that bypassed the proxy, and the longest backoff while a root
/// is not replicated.
const CHECK_EVERY: Duration = Duration::from_secs(60);

/// The pauses between checks while a root is not replicated. After a failure, they are at least
/// those of [`FAILURE_BACKOFF`].
const PENDING_BACKOFF: Policy = Policy::new(Duration::from_millis(50), CHECK_EVERY);
const FAILURE_BACKOFF: Policy = Policy::new(DEBOUNCE, CHECK_EVERY);

/// How long a garbage collection waits for all replicas of the current root.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a root may have no replica before it is searched for unavailable entries.
const PRUNE_AFTER: Duration = Duration::from_secs(2);

/// The metadata key of a root that may be older than the root that its value names.
const RIVAL_KEY: &str = "mfs-may-precede";

/// Maximum number of unavailable paths that are named.
const MAX_NAMED_GAPS: usize = 3;

/// Keeps the MFS root pinned in the cluster.
pub struct MfsReplicator {
    peer: PeerId,
    config: Arc<config::Cluster>,
    db: Arc<dyn Kv>,
    ipfs: kubo::Client,
    placement: Placement,
    tracker: Tracker,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    daemons: Arc<Daemons>,
    writer: Arc<PinWriter>,
    /// The incarnation number that is taken if the database has none.
    new_incarnation: u32,
    is_started: AtomicBool,
    /// Whether a client has written to MFS since the root was last read.
    has_writes: AtomicBool,
    written: Notify,
    /// Allows one synchronisation at a time.
    turn: Semaphore,
    /// The lock is never held across an await.
    progress: Mutex<Progress>,
    flushes: Flushes,
}

/// What one synchronisation leaves for the next.
#[derive(Default)]
struct Progress {
    /// Whether the previous attempt to read the root has succeeded.
    is_watching: bool,
    /// Whether a write has begun since the last reading, on a root that could not be read.
    has_unchecked_write: bool,
    /// The latest attempt that has succeeded.
    last_reading: Option<Reading>,
    /// Since when the current root has had no replica.
    stalled_since: Option<Instant>,
    /// The DAGs that were found to be complete since then.
    complete: HashSet<Cid>,
    /// The unavailable paths, in words.
    gaps: String,
    /// Why the last attempt to pin a root has failed, until a synchronisation succeeds.
    fault: String,
    /// A pinned root of another history, which may have files that the current root lacks.
    rival: Option<Rival>,
    /// The rival that has been found to have such files.
    reported: Option<Rival>,
    /// The highest ordinal of the pinned roots.
    last_ordinal: i64,
    /// The newest root that has been found to be replicated.
    replicated: Option<Cid>,
    /// When a client's write last began or ended.
    written_at: Option<Instant>,
}

/// One reading of the daemon's root.
#[derive(Clone, Copy)]
struct Reading {
    root: Option<Cid>,
    /// The value of [`Tracker::n_loss_signs`] just before.
    n_loss_signs: u64,
}

/// What is known about the daemon since the last reading.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Continuity {
    Watched,
    /// A reading has failed in between, or there was none.
    Unwatched,
    /// The daemon may have lost data, so no write explains its root.
    Broken,
}

impl Progress {
    const fn on_read(&mut self, reading: Reading) {
        self.is_watching = true;
        self.has_unchecked_write = false;
        self.last_reading = Some(reading);
    }

    /// Discards what was learned while the root had no replica.
    fn forget_stall(&mut self) {
        self.stalled_since = None;
        self.complete = HashSet::new();
        self.gaps = String::new();
    }
}

impl MfsReplicator {
    pub(crate) fn new(peer: &Peer) -> Arc<Self> {
        Arc::new(Self {
            peer: peer.id,
            config: Arc::clone(&peer.config),
            db: peer.db.clone(),
            ipfs: peer.ipfs.clone(),
            placement: peer.placement.clone(),
            tracker: peer.tracker.clone(),
            tasks: peer.tasks.clone(),
            connect_daemons: Arc::clone(&peer.connect_daemons),
            daemons: Arc::clone(&peer.daemons),
            writer: Arc::clone(&peer.writer),
            new_incarnation: rand::random(),
            is_started: AtomicBool::new(false),
            has_writes: AtomicBool::new(false),
            written: Notify::new(),
            turn: Semaphore::new(1),
            progress: Mutex::default(),
            flushes: Flushes::new(),
        })
    }

    /// Returns whether the release rule lets a root take the place of older ones.
    async fn is_replicated(&self, pin: &Pin) -> bool {
        // A second machine has confirmed the older roots, even if one replica is the minimum.
        let n_allocated = pin.allocations.as_ref().map_or(0, Vec::len);
        let needs_second = self.writer.acknowledger.requires_second_machine()
            && n_allocated > 1
            && pin.min_replicas() == Some(1);

        let replicas = &self.writer.replicas;
        let n_replicas = needs_second.then_some(2);
        replicas.suffice(pin, Intent::Advance, n_replicas).await
    }

    fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Relaxed)
    }

    fn last_root(&self) -> Option<Cid> {
        self.progress.lock().last_reading?.root
    }

    async fn is_stored(&self, pin: &Pin) -> bool {
        self.writer.replicas.is_stored(pin).await
    }

    /// Names the paths that are not replicated because no daemon has all of their blocks. Empty if
    /// there are none.
    pub(crate) fn gaps(&self) -> String {
        self.progress.lock().gaps.clone()
    }

    /// Says why the current root could not be pinned. Empty if it could.
    pub(crate) fn fault(&self) -> String {
        self.progress.lock().fault.clone()
    }

    /// Starts the replication once `ready` has resolved. A follower cannot pin, so its MFS is not
    /// replicated.
    pub fn start(self: &Arc<Self>, ready: impl Future<Output = ()> + Send + 'static) {
        if self.config.follower_mode || self.is_started.swap(true, Ordering::Relaxed) {
            return;
        }

        self.placement.protect_mfs();
        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("mfs replication", async move {
                ready.await;
                this.run().await;
            });
    }

    async fn run(&self) {
        let mut backoff = PENDING_BACKOFF.start();
        loop {
            let pause = match self.sync().await {
                Ok(None) => {
                    // This check counts as the first one of the next series.
                    backoff = PENDING_BACKOFF.start();
                    backoff.next_delay();
                    CHECK_EVERY
                }
                Ok(Some(_)) => backoff.next_delay(),
                Err(cause) => {
                    warn!(target: "cluster", "the MFS root is not replicated yet: {cause}");
                    let mut pause = backoff.next_delay();
                    if pause < FAILURE_BACKOFF.first() {
                        backoff = FAILURE_BACKOFF.start();
                        pause = backoff.next_delay();
                    }
                    pause
                }
            };

            if let Err(cause) = Box::pin(self.check_rival()).await {
                warn!(target: "cluster", "cannot check MFS for lost files: {cause}");
            }

            if timeout(pause, self.written.notified()).await.is_ok() {
                let until = Instant::now() + MAX_DEBOUNCE;
                while Instant::now() < until
                    && timeout(DEBOUNCE, self.written.notified()).await.is_ok()
                {}
                backoff = PENDING_BACKOFF.start();
            }
        }
    }

    /// Handles a client's write to MFS.
    pub async fn on_write(&self, write: MfsWrite) {
        if !self.is_started() {
            return;
        }

        // A drain can end during a long write, so this is repeated after it.
        let _acceptance = self.placement.accept_content().await;
        self.progress.lock().written_at = Some(Instant::now());
        self.placement.set_has_mfs(true).await;

        match write {
            // The first write since the last reading has been checked, and explains any change.
            MfsWrite::Starting if self.has_writes.load(Ordering::SeqCst) => {}
            MfsWrite::Starting => {
                if let Err(cause) = self.prepare_write().await {
                    debug!(target: "cluster", "cannot check the MFS root: {cause}");
                }
            }
            MfsWrite::Finished => {
                self.has_writes.store(true, Ordering::SeqCst);
                self.written.notify_one();
            }
        }
    }

    /// Checks for a loss of data, which a write would hide.
    async fn prepare_write(&self) -> Result<()> {
        let root = read_mfs_root(&self.ipfs).await;
        let root = root.inspect_err(|_| self.progress.lock().has_unchecked_write = true)?;
        if !self
            .history()?
            .is_some_and(|history| history.is_current(root))
        {
            self.sync().await?;
        }
        Ok(())
    }

    /// Asks for a check soon, because a user may have removed the pin of the root.
    pub(crate) fn on_unpinned(&self, pin: &Pin) {
        if pin.options.mfs_owners().next().is_some() {
            self.written.notify_one();
        }
    }

    /// Asks for a check soon if a pin may be a root that this MFS has forgotten. `None` means that any
    /// pin may have changed.
    pub(crate) fn on_pinned(&self, pin: Option<&Pin>) {
        let is_unknown_root = |pin: &Pin| {
            let mut owners = pin.options.mfs_owners();
            owners.any(|(_, peername)| peername == self.config.peername)
                && ordinal_of(pin) > self.progress.lock().last_ordinal
        };
        if pin.is_none_or(is_unknown_root) {
            self.written.notify_one();
        }
    }

    /// Gives recent writes a moment to be replicated before a pin is removed, because MFS may link
    /// to its content.
    pub(crate) async fn before_unpin(&self) {
        let until = Instant::now() + REPLICATION_TIMEOUT;
        if self.has_writes.load(Ordering::SeqCst) {
            while matches!(self.sync().await, Ok(Some(_))) && Instant::now() < until {
                sleep(PENDING_BACKOFF.first()).await;
            }
        }
    }

    /// Pins the current root before a garbage collection, and gives it a moment to be replicated. A
    /// daemon protects only those blocks of its MFS that it has itself, and the pin makes the other
    /// peers keep the rest.
    pub async fn flush(&self) {
        let until = Instant::now() + REPLICATION_TIMEOUT;
        while self.is_started() {
            match self.sync().await {
                Ok(Some(_)) if Instant::now() < until => sleep(PENDING_BACKOFF.first()).await,
                Ok(_) => break,
                // Pinning also fails if the disks are full, and then a garbage collection is the
                // remedy.
                Err(cause) => {
                    warn!(
                        target: "cluster",
                        "collecting garbage although the MFS root is not replicated: {cause}"
                    );
                    break;
                }
            }
        }
    }

    /// Pins the current root and releases older ones. Returns the pin that is still waiting for
    /// replicas, if any. If some entries are unavailable, that is the root without them, even once
    /// it is replicated.
    async fn sync(&self) -> Result<Option<Pin>> {
        let _turn = self.turn.acquire().await;
        self.sync_in_turn().await
    }

    async fn sync_in_turn(&self) -> Result<Option<Pin>> {
        // If the daemon is down, it may return without its data, so earlier writes no longer
        // explain a change.
        let has_writes = self.has_writes.swap(false, Ordering::SeqCst);
        let was_watching = std::mem::take(&mut self.progress.lock().is_watching);

        let (party, link_party) = self.parties().await?;
        // These links were made before the root is read, so the root includes them.
        let links = self.claimed_by(&link_party).await?;
        let reading = self.read_root().await?;

        let synced = async {
            let mut history = self
                .update_history(&party, reading, has_writes, was_watching)
                .await?;
            let (pending, is_complete) = self.replicate(&party, reading.root, &mut history).await?;

            let is_covered = match &pending {
                Some(pin) => !is_complete && self.is_replicated(pin).await,
                None => true,
            };
            if is_covered {
                for link in &links {
                    if is_complete || self.is_settled(link).await {
                        self.apply(link.cid, &link_party, Change::Release).await?;
                    }
                }
            }
            Ok(pending)
        };

        let synced: Result<Option<Pin>> = synced.await;
        if synced.is_ok() {
            self.progress.lock().fault.clear();
        } else if has_writes {
            // The daemon has responded, so these writes still explain its root at the next attempt.
            self.has_writes.store(true, Ordering::SeqCst);
        }
        synced
    }

    /// Pins the current root, and leaves all that needs other peers to the next synchronisation.
    /// Returns `None` if MFS is empty. The caller has the turn.
    async fn pin_without_release(&self, party: &Party) -> Result<Option<Pin>> {
        let has_writes = self.has_writes.load(Ordering::SeqCst);
        let was_watching = std::mem::take(&mut self.progress.lock().is_watching);
        let reading = self.read_root().await.inspect_err(|_| {
            self.has_writes.store(false, Ordering::SeqCst);
        })?;
        self.update_history(party, reading, has_writes, was_watching)
            .await?;
        let Some(root) = reading.root else {
            return Ok(None);
        };

        // The root before this one may not have reached every daemon, which would read all of MFS.
        let replicated = self.progress.lock().replicated;
        let base = match replicated {
            Some(replicated) => self.writer.reader.get_local(&replicated)?,
            None => None,
        };
        self.pin_root(party, root, base.as_ref()).await.map(Some)
    }

    async fn read_root(&self) -> Result<Reading> {
        let n_loss_signs = self.tracker.n_loss_signs();
        let root = read_mfs_root(&self.ipfs).await?;

        self.announce(root).await;
        Ok(Reading { root, n_loss_signs })
    }

    /// Returns what is known about the daemon between the last reading and a new one.
    async fn continuity(&self, reading: Reading, was_watching: bool) -> Result<Continuity> {
        let has_unchecked_write = self.progress.lock().has_unchecked_write;
        let last_reading = self.progress.lock().last_reading;

        Ok(match last_reading {
            _ if has_unchecked_write => Continuity::Broken,
            Some(last) if last.root != reading.root && !self.has_kept_data(last).await? => {
                Continuity::Broken
            }
            _ if was_watching => Continuity::Watched,
            _ => Continuity::Unwatched,
        })
    }

    /// Returns whether the daemon still has what it had at a reading. It can be restored from an
    /// older image between two readings, and then lacks the block of that root.
    async fn has_kept_data(&self, reading: Reading) -> Result<bool> {
        // The embedded node runs for as long as this peer does.
        if self.ipfs.is_embedded() {
            return Ok(true);
        }

        let has_root = match reading.root {
            Some(root) => self.ipfs.has_block(&root).await.map_err(Error::internal)?,
            None => true,
        };
        // The tracker fetches that block again if it notices the loss first.
        Ok(has_root && self.tracker.n_loss_signs() == reading.n_loss_signs)
    }

    /// Tells the members whether this MFS has files. It stays announced for a while after a write,
    /// which may not have taken effect yet.
    async fn announce(&self, root: Option<Cid>) {
        let written_at = self.progress.lock().written_at;
        let is_being_written = written_at.is_some_and(|at| at.elapsed() < CHECK_EVERY);
        self.placement
            .set_has_mfs(root.is_some() || is_being_written)
            .await;
    }

    /// Records the current root, and gives up the pinned roots if they may be newer.
    async fn update_history(
        &self,
        party: &Party,
        reading: Reading,
        has_writes: bool,
        was_watching: bool,
    ) -> Result<History> {
        let root = reading.root;
        let continuity = self.continuity(reading, was_watching).await?;
        let mut claimed = self.claimed_by(party).await?;
        claimed.sort_by_cached_key(ordinal_of);
        let stored = self.history()?;
        let mut history = stored.clone().unwrap_or_default();

        if stored.is_none()
            && let Some(current) = claimed.iter().find(|pin| Some(pin.cid) == root)
        {
            // Earlier releases have stored no history.
            for pin in claimed
                .iter()
                .filter(|pin| pin.timestamp <= current.timestamp)
            {
                history.add(pin.cid);
            }
        } else if history.may_be_rollback(root, continuity != Continuity::Watched) {
            let is_explained =
                continuity != Continuity::Broken && (has_writes || self.is_written_soon().await);
            if !is_explained {
                history.abandon();
            }
        }

        for pinned in history.pinned() {
            if self.writer.reader.get_submitted(&pinned).await?.is_none() {
                history.remove(pinned);
            }
        }

        history.observe(root);
        if let Some(root) = root {
            history.add(root);
        }
        // The history is saved before the root is pinned. After a crash, a pinned root that it
        // lacks would count as a rival, and would never be released.
        if stored.as_ref() != Some(&history) {
            self.save(&history).await?;
        }

        let own = history.pinned();
        let newest_other = claimed.iter().rfind(|pin| !own.contains(&pin.cid));
        let progress = &mut *self.progress.lock();
        progress.rival = newest_other.map(|pin| Rival {
            root: pin.cid,
            ordinal: ordinal_of(pin),
        });
        progress.last_ordinal = claimed
            .iter()
            .map(ordinal_of)
            .fold(progress.last_ordinal, i64::max);
        progress.on_read(reading);

        Ok(history)
    }

    /// Pins the root, and releases the older ones that are no longer needed. Returns what
    /// [`Self::sync`] does, and whether no entries are unavailable.
    async fn replicate(
        &self,
        party: &Party,
        root: Option<Cid>,
        history: &mut History,
    ) -> Result<(Option<Pin>, bool)> {
        let before = history.clone();
        let older = self.older_roots(root, history)?;
        let fallback = self.newest_with_replica(&older).await;
        let mut pending = None;
        if let Some(root) = root {
            let pin = self.pin_root(party, root, fallback).await?;
            if !self.is_replicated(&pin).await {
                pending = Some(pin);
            }
        }

        let mut kept = Vec::from_iter(self.flushes.awaited());
        let mut pruned_root = None;
        if let Some(pin) = &pending {
            kept.extend(self.roots_to_keep(&older, fallback, history).await);
            if let Some((pruned, gaps)) = self.prune(pin, fallback).await? {
                // Only a root in the history is ever released, so it is saved before it is pinned.
                history.add(pruned);
                self.save(history).await?;

                let options = PinOptions {
                    metadata: Some([(MFS_GAPS_KEY.to_owned(), gaps)].into()),
                    ..PinOptions::default()
                };
                let pin = self.pin(party, pruned, options, Source::LocalBlock).await?;
                kept.push(pruned);
                pruned_root = Some(pin.cid);
                pending = Some(pin);
            }
        } else {
            history.set_complete(root);
            let progress = &mut *self.progress.lock();
            progress.replicated = root;
            progress.forget_stall();
        }

        let is_complete = pruned_root.is_none();
        self.placement.set_pruned_mfs_root(root.zip(pruned_root));
        if !is_complete && let Some(root) = root {
            // MFS protects the root block itself. A temporary pin for it would count as a retained
            // replica forever.
            self.ipfs.on_replicated(&root);
        }

        for pin in older.iter().filter(|pin| !kept.contains(&pin.cid)) {
            self.apply(pin.cid, party, Change::Release).await?;
            history.remove(pin.cid);
        }
        if *history != before {
            self.save(history).await?;
        }
        Ok((pending, is_complete))
    }

    /// Returns the pins of the roots in `history` other than `root`, the newest first.
    fn older_roots(&self, root: Option<Cid>, history: &History) -> Result<Vec<Pin>> {
        let mut older = Vec::new();
        for cid in history.pinned() {
            if Some(cid) != root {
                older.extend(self.writer.reader.get_local(&cid)?);
            }
        }
        Ok(older)
    }

    /// Pins the current root, if possible as an update of the older root `base`.
    async fn pin_root(&self, party: &Party, root: Cid, base: Option<&Pin>) -> Result<Pin> {
        let base = base.filter(|pin| pin.is_only_mfs_root() && pin.cid != root);
        let options = PinOptions {
            pin_update: base.map(|pin| pin.cid),
            ..PinOptions::default()
        };
        self.pin(party, root, options, Source::Network).await
    }

    /// Chooses the `older` roots that stay pinned while the current one is not replicated.
    /// `fallback` is the newest of them that has a replica.
    async fn roots_to_keep(
        &self,
        older: &[Pin],
        fallback: Option<&Pin>,
        history: &History,
    ) -> Vec<Cid> {
        let oldest = older.last();
        let mut kept = Vec::new();
        kept.extend(fallback.or(oldest).map(|pin| pin.cid));

        // The newest root with a replica may be only on this peer, so the newest replicated one is
        // kept too.
        for pin in older {
            if self.is_replicated(pin).await {
                kept.push(pin.cid);
                self.progress.lock().replicated = Some(pin.cid);
                break;
            }
        }
        if kept.len() < 2 {
            kept.extend(oldest.map(|pin| pin.cid));
        }

        kept.extend(history.complete());
        kept.extend(self.flushes.confirmed());
        kept
    }

    /// If a root has had no replica for a while because entries are unavailable, returns a root
    /// without them, and their paths.
    async fn prune(&self, root: &Pin, replicated: Option<&Pin>) -> Result<Option<(Cid, String)>> {
        if self.is_stored(root).await {
            let progress = &mut *self.progress.lock();
            progress.stalled_since = None;
            progress.gaps = String::new();
            return Ok(None);
        }

        let stalled_since = *self
            .progress
            .lock()
            .stalled_since
            .get_or_insert_with(Instant::now);
        if stalled_since.elapsed() < PRUNE_AFTER {
            return Ok(None);
        }

        let complete = std::mem::take(&mut self.progress.lock().complete);
        let mut pruner = Pruner {
            ipfs: &self.ipfs,
            daemons: &self.daemons,
            is_foreign: false,
            complete,
            gaps: Vec::new(),
        };
        let pruned = pruner
            .prune(root.cid, replicated.map(|pin| pin.cid), String::new())
            .await?;
        let gaps = describe_gaps(&pruner.gaps);

        let progress = &mut *self.progress.lock();
        progress.complete = pruner.complete;
        progress.gaps = gaps.clone();
        Ok(pruned
            .filter(|pruned| *pruned != root.cid)
            .map(|pruned| (pruned, gaps)))
    }

    /// Claims a root, unless this MFS has a claim on it already.
    async fn pin(
        &self,
        party: &Party,
        root: Cid,
        mut options: PinOptions,
        source: Source,
    ) -> Result<Pin> {
        let reader = &self.writer.reader;
        if let Some(pin) = reader.get_submitted(&root).await?
            && pin.claims().iter().any(|claim| claim.party == *party)
        {
            return Ok(pin);
        }

        if party.kind() == PartyKind::Mfs {
            let progress = &mut *self.progress.lock();
            progress.last_ordinal = ordinal_after(progress.last_ordinal);

            let metadata = options.metadata.get_or_insert_default();
            metadata.insert(ORDINAL_KEY.to_owned(), progress.last_ordinal.to_string());
            if let Some(rival) = progress.rival {
                metadata.insert(RIVAL_KEY.to_owned(), rival.root.to_string());
            }
        }

        let request = Request::claim(
            party.clone(),
            Pin::with_options(root, options),
            Existing::Merge,
        );
        let written = self.writer.apply(Request { source, ..request }).await;
        let pin = written.inspect_err(|cause| self.progress.lock().fault = cause.to_string())?;
        // Reading commits the write if it waits in a batch.
        reader.get_submitted(&root).await?;
        Ok(pin)
    }

    async fn apply(&self, cid: Cid, party: &Party, change: Change) -> Result<()> {
        let request = Request::new(cid, party.clone(), change);
        match self.writer.apply(request).await {
            Err(cause) if !cause.is_not_found() => Err(cause),
            _ => Ok(()),
        }
    }

    async fn claimed_by(&self, party: &Party) -> Result<Vec<Pin>> {
        self.writer
            .reader
            .with_metadata(&format!("{CLAIM_PREFIX}{party}"), &self.config.peername)
            .try_collect()
            .await
    }

    /// Returns whether a client's write is reported now or within a moment. The report follows the
    /// daemon's response, so the effect of a write can be seen before it.
    async fn is_written_soon(&self) -> bool {
        if !self.has_writes.load(Ordering::SeqCst) {
            sleep(DEBOUNCE).await;
        }
        self.has_writes.load(Ordering::SeqCst)
    }

    fn read(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let row = store::kv::read(&*self.db, |view| {
            Ok::<_, store::Error>(view.get(Table::Meta, key)?.map(<[u8]>::to_vec))
        });
        row.map_err(Error::internal)
    }

    async fn write(&self, key: &'static [u8], value: Vec<u8>) -> Result<()> {
        let db = Arc::clone(&self.db);
        let written = base::task::spawn_blocking(move || {
            store::kv::write(&*db, |t| t.put(Table::Meta, key, &value))
        });
        let written: Result<(), store::Error> = written.await.map_err(Error::internal)?;
        written.map_err(Error::internal)
    }

    fn history(&self) -> Result<Option<History>> {
        self.read(meta::MFS_HISTORY)?
            .map(|row| serde_json::from_slice(&row).map_err(Error::internal))
            .transpose()
    }

    async fn save(&self, history: &History) -> Result<()> {
        let row = serde_json::to_vec(history).map_err(Error::internal)?;
        self.write(meta::MFS_HISTORY, row).await
    }

    /// Returns the parties of this MFS's roots and of its links.
    async fn parties(&self) -> Result<(Party, Party)> {
        let daemon = self.ipfs.id().await.map_err(Error::internal)?.id;
        let daemon = daemon.ok_or_else(|| Error::internal("the IPFS daemon reports no ID"))?;

        let stored = self
            .read(meta::MFS_INCARNATION)?
            .and_then(|bytes| bytes.try_into().ok())
            .map(u32::from_be_bytes);
        let incarnation = stored.unwrap_or(self.new_incarnation);
        if stored.is_none() {
            self.write(meta::MFS_INCARNATION, incarnation.to_be_bytes().to_vec())
                .await?;
        }

        Ok((Party::mfs(daemon, incarnation), Party::mfs_link(daemon)))
    }

    /// Returns the first of `pins` that some peer has pinned completely.
    async fn newest_with_replica<'a>(&self, pins: &'a [Pin]) -> Option<&'a Pin> {
        for pin in pins {
            if self.is_stored(pin).await {
                return Some(pin);
            }
        }
        None
    }
}

/// Names the first few unavailable paths, and counts the rest.
fn describe_gaps(paths: &[String]) -> String {
    let quoted = paths
        .iter()
        .take(MAX_NAMED_GAPS)
        .map(|path| format!("{path:?}"));
    let named = quoted.collect::<Vec<_>>().join(", ");
    if paths.len() > MAX_NAMED_GAPS {
        format!("{named} and {} more", paths.len() - MAX_NAMED_GAPS)
    } else {
        named
    }
}
