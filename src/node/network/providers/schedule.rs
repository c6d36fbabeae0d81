//! Decides what is announced to one DHT, and when.
//!
//! Three loops run concurrently, so that none waits for a long job of another: one announces new
//! roots, one the blocks below them, and one all content in periodic rounds. A round announces the
//! roots first and then all blocks. Its progress is saved in a file, from which it resumes after a
//! restart. A new public address starts a round too.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, SystemTime};

use cluster_types::Cid;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::sort::{N_BUCKETS, Sorted};
use super::sweep::{Counters, Dht, Key, Sweeper};

/// Time from the start of a round to the start of the next. Go: Kubo `Provide.DHT.Interval`.
pub(crate) const INTERVAL: Duration = Duration::from_secs(22 * 60 * 60);

/// Time after which servers drop a provider record. An older round is not resumed.
const RECORD_LIFETIME: Duration = Duration::from_secs(48 * 60 * 60);

/// Capacity of each queue of new roots, which pins fill. A root takes about 100 bytes. An overflow
/// starts a round.
pub(super) const MAX_QUEUED: usize = 65_536;

/// A round of at most this many keys is repeated after a restart: it is cheap, and the addresses
/// may have changed.
const SMALL_ROUND: u64 = 1000;

/// Interval at which the node's addresses are compared with those of the last round.
const CHECK_ADDRS_EVERY: Duration = Duration::from_secs(3);

/// Minimum time between two rounds that new addresses cause, unless the rounds are small. Relays
/// can change often.
const ADDR_ROUND_EVERY: Duration = Duration::from_secs(60 * 60);

/// The pause after the blocks of new DAGs is this many times their duration, up to a limit. Each
/// flush of MFS makes a new DAG of nearly the same blocks, and those of one pause are listed once.
const DAG_PAUSE_FACTOR: u32 = 9;
const MAX_DAG_PAUSE: Duration = Duration::from_secs(10);

/// Delay before keys are listed again after a disk error.
const DISK_RETRY_DELAY: Duration = Duration::from_secs(10 * 60);

/// Multihash code of blocks that are contained in their CID, which nobody searches for.
const IDENTITY: u64 = 0;

/// A part of the provided content.
#[derive(Clone)]
pub(crate) enum Listing {
    /// The roots of all DAGs.
    Roots,
    /// The blocks of all DAGs.
    Blocks,
    /// The blocks below these roots.
    Below(Vec<Cid>),
}

/// Lists the CIDs to announce. The callback and its iterator perform blocking I/O.
pub(crate) type ProvidedCids = Arc<dyn Fn(Listing) -> Box<dyn Iterator<Item = Cid>> + Send + Sync>;

/// What the node provides, and where it keeps the progress.
#[derive(Clone)]
pub(crate) struct Content {
    pub(crate) list: ProvidedCids,
    /// Directory of the progress files and the temporary files.
    pub(crate) dir: PathBuf,
    /// Describes the identity and the settings. Progress that was saved with another description is
    /// discarded.
    pub(crate) settings: String,
}

/// The progress of the latest round, as it is saved.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Round {
    pub(crate) started_at: SystemTime,
    pub(crate) roots: Phase,
    pub(crate) blocks: Phase,
    /// The node's public addresses at the start of the round.
    #[serde(default)]
    addrs: BTreeSet<String>,
}

/// The progress of one half of a round.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Phase {
    pub(crate) n_keys: u64,
    pub(crate) n_done: u64,
    next_bucket: usize,
}

impl Round {
    pub(crate) fn is_finished(&self) -> bool {
        self.blocks.next_bucket >= N_BUCKETS
    }

    /// Returns the number of provided keys. The blocks include the roots, unless only roots are
    /// provided.
    pub(crate) fn n_keys(&self) -> u64 {
        self.roots.n_keys.max(self.blocks.n_keys)
    }
}

/// The contents of a progress file.
#[derive(Serialize, Deserialize)]
struct Saved {
    settings: String,
    round: Round,
    /// Whether the node stopped in order and with no announcement waiting. The queues are not
    /// saved, so another round must follow otherwise.
    is_clean: bool,
}

/// The state of the announcements to one DHT. Totals count from the start of the node.
pub(crate) struct Progress {
    pub(crate) is_online: bool,
    /// The running or last round. The first round starts when a server responds.
    pub(crate) round: Option<Round>,
    /// Whether the running round has exceeded the interval.
    pub(crate) is_late: bool,
    /// New roots that wait for their own announcement or for that of their blocks.
    pub(crate) n_queued: usize,
    pub(crate) n_announced: u64,
    pub(crate) n_failed: u64,
    pub(crate) n_records: u64,
    /// Running workers of the round, and of new content.
    pub(crate) n_round_workers: u64,
    pub(crate) n_new_workers: u64,
}

#[derive(Default)]
struct State {
    new_roots: Queue,
    /// Announced roots whose blocks are still to be announced.
    new_dags: Queue,
    round: Option<Round>,
    is_late: bool,
    /// Whether the next round starts without waiting for the interval.
    is_round_due: bool,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<Cid>,
    n_running: usize,
}

impl Queue {
    /// Adds as many roots as fit, and returns whether all did.
    fn add(&mut self, roots: &[Cid]) -> bool {
        let n_free = MAX_QUEUED - self.waiting.len();
        self.waiting.extend(roots.iter().take(n_free));
        roots.len() <= n_free
    }

    /// Takes the waiting roots. They count as running until the next call.
    fn take(&mut self) -> Vec<Cid> {
        self.n_running = self.waiting.len();
        std::mem::take(&mut self.waiting)
    }

    fn n_roots(&self) -> usize {
        self.waiting.len() + self.n_running
    }
}

/// Keeps the node's provider records in one DHT up to date.
pub(super) struct Provider<D: Dht> {
    /// Name of the DHT in the log and in the name of the progress file.
    name: &'static str,
    sweeper: Sweeper<D>,
    content: Content,
    /// The lock is held briefly and never across an await.
    state: Mutex<State>,
    roots_added: Notify,
    dags_added: Notify,
    round_requested: Notify,
    of_rounds: Counters,
    of_new: Counters,
}

impl<D: Dht> Provider<D> {
    pub(super) fn new(name: &'static str, dht: D, content: Content) -> Self {
        Self {
            name,
            sweeper: Sweeper::new(dht),
            content,
            state: Mutex::default(),
            roots_added: Notify::new(),
            dags_added: Notify::new(),
            round_requested: Notify::new(),
            of_rounds: Counters::default(),
            of_new: Counters::default(),
        }
    }

    /// Queues new roots, and later the blocks below them.
    pub(super) fn add(&self, roots: &[Cid]) {
        if !self.state.lock().new_roots.add(roots) {
            self.request_round();
        }
        self.roots_added.notify_one();
    }

    /// Starts a round at once, or after the running one.
    pub(super) fn request_round(&self) {
        self.state.lock().is_round_due = true;
        self.round_requested.notify_one();
    }

    /// Empties the queues of new roots, and returns how many were waiting.
    pub(super) fn clear(&self) -> usize {
        let mut state = self.state.lock();
        std::mem::take(&mut state.new_roots.waiting).len()
            + std::mem::take(&mut state.new_dags.waiting).len()
    }

    pub(super) fn progress(&self) -> Progress {
        let state = self.state.lock();
        let rounds = &self.of_rounds;
        let new = &self.of_new;
        Progress {
            is_online: self.sweeper.is_online(),
            round: state.round.clone(),
            is_late: state.is_late,
            n_queued: state.new_roots.n_roots() + state.new_dags.n_roots(),
            n_announced: rounds.n_announced.load(Relaxed) + new.n_announced.load(Relaxed),
            n_failed: rounds.n_failed.load(Relaxed) + new.n_failed.load(Relaxed),
            n_records: rounds.n_records.load(Relaxed) + new.n_records.load(Relaxed),
            n_round_workers: rounds.n_workers.load(Relaxed),
            n_new_workers: new.n_workers.load(Relaxed),
        }
    }

    /// Announces until `stop` is cancelled.
    pub(super) async fn run(&self, stop: CancellationToken) {
        let age = self.load().await;
        self.save(false).await;

        tokio::select! {
            () = stop.cancelled() => {}
            () = self.announce_new_roots() => {}
            () = self.announce_new_dags() => {}
            () = self.run_rounds(age) => {}
            () = self.watch_addrs() => {}
        }

        let is_due = self.state.lock().is_round_due;
        self.save(!is_due && self.progress().n_queued == 0).await;
    }

    async fn announce_new_roots(&self) {
        loop {
            self.sweeper.until_online().await;
            let roots = self.state.lock().new_roots.take();
            if roots.is_empty() {
                self.roots_added.notified().await;
                continue;
            }

            let mut keys: Vec<Key> = roots
                .iter()
                .copied()
                .filter_map(multihash)
                .map(|hash| Key::new(&hash))
                .collect();
            keys.sort_unstable();
            keys.dedup();
            self.sweeper.announce(&keys, &self.of_new).await;

            if !self.state.lock().new_dags.add(&roots) {
                self.request_round();
            }
            self.dags_added.notify_one();
        }
    }

    async fn announce_new_dags(&self) {
        loop {
            let roots = self.state.lock().new_dags.take();
            if roots.is_empty() {
                self.dags_added.notified().await;
                continue;
            }

            let began_at = Instant::now();
            self.sweep(Listing::Below(roots), Phase::default(), &self.of_new)
                .await;

            self.state.lock().new_dags.n_running = 0;
            sleep(MAX_DAG_PAUSE.min(began_at.elapsed() * DAG_PAUSE_FACTOR)).await;
        }
    }

    fn public_addrs(&self) -> BTreeSet<String> {
        self.sweeper
            .dht
            .public_addrs()
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// Requests a round if the node has an address that the last round lacked. Losing an address
    /// needs none: the others still work, and every restart loses the confirmed addresses for a
    /// moment.
    async fn watch_addrs(&self) {
        let mut previous = BTreeSet::new();
        let mut next_large_at = Instant::now();
        loop {
            sleep(CHECK_ADDRS_EVERY).await;
            let addrs = self.public_addrs();
            // Addresses are confirmed one after the other, and one round should have them all.
            let is_stable = addrs == previous;
            previous.clone_from(&addrs);
            if !is_stable {
                continue;
            }

            let Some(round) = self.round_lacking(&addrs) else {
                continue;
            };
            if round.n_keys() <= SMALL_ROUND || Instant::now() >= next_large_at {
                next_large_at = Instant::now() + ADDR_ROUND_EVERY;
                self.request_round();
            }
        }
    }

    /// Returns the latest round if it lacks one of `addrs`, and no other round is due.
    fn round_lacking(&self, addrs: &BTreeSet<String>) -> Option<Round> {
        let state = self.state.lock();
        let round = state.round.as_ref()?;
        let is_outdated = !state.is_round_due && !addrs.is_subset(&round.addrs);
        is_outdated.then(|| round.clone())
    }

    /// Runs the rounds. `age` is the time since the start of the loaded round, if there is one.
    async fn run_rounds(&self, age: Option<Duration>) {
        let mut next_at = Instant::now() + INTERVAL.saturating_sub(age.unwrap_or(INTERVAL));
        loop {
            let latest = self.state.lock().round.clone();
            if let Some(round) = latest
                && !round.is_finished()
            {
                self.finish_round(round, next_at).await;
            }

            while !self.state.lock().is_round_due {
                tokio::select! {
                    () = sleep_until(next_at) => break,
                    () = self.round_requested.notified() => {}
                }
            }

            self.sweeper.until_online().await;
            next_at = Instant::now() + INTERVAL;
            let addrs = self.public_addrs();
            let mut state = self.state.lock();
            state.round = Some(Round {
                started_at: SystemTime::now(),
                roots: Phase::default(),
                blocks: Phase::default(),
                addrs,
            });
            state.is_round_due = false;
        }
    }

    /// Announces what is left of a round, and warns if that lasts beyond `deadline`.
    async fn finish_round(&self, round: Round, deadline: Instant) {
        let dht = self.name;
        let failed_before = self.of_rounds.n_failed.load(Relaxed);
        let mut work = std::pin::pin!(async {
            self.sweep(Listing::Roots, round.roots, &self.of_rounds)
                .await;
            self.sweep(Listing::Blocks, round.blocks, &self.of_rounds)
                .await;
        });

        if timeout_at(deadline, &mut work).await.is_err() {
            self.state.lock().is_late = true;
            warn!(
                target: "node", dht,
                "announcing all content takes more than {} hours, so other nodes may stop \
                 finding it; check the network connection, or set \
                 ipfs_connector.embedded.provide_strategy to announce less",
                INTERVAL.as_secs() / 3600
            );
            work.await;
            self.state.lock().is_late = false;
        }

        match self.of_rounds.n_failed.load(Relaxed) - failed_before {
            0 => debug!(target: "provider", dht, "all content is announced"),
            n_failed => warn!(
                target: "node",
                dht,
                "no DHT server accepted {n_failed} keys; they wait for the next round"
            ),
        }
    }

    /// Announces a listing from `phase` on, and tries again after a disk error.
    async fn sweep(&self, listing: Listing, mut phase: Phase, counters: &Counters) {
        while phase.next_bucket < N_BUCKETS {
            if let Err(cause) = self.try_sweep(&listing, &mut phase, counters).await {
                let dir = self.content.dir.display();
                warn!(
                    target: "node",
                    "cannot sort the keys to announce in {dir}: {cause}; check the free space"
                );
                sleep(DISK_RETRY_DELAY).await;
            }
        }
    }

    async fn try_sweep(
        &self,
        listing: &Listing,
        phase: &mut Phase,
        counters: &Counters,
    ) -> io::Result<()> {
        self.sweeper.until_online().await;

        // A listing can take minutes, and must not keep the repository open after the node has
        // stopped.
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        let content = self.content.clone();
        let wanted = listing.clone();
        let first_bucket = phase.next_bucket;
        let mut sorted = spawn_blocking(move || {
            let cids = (content.list)(wanted).take_while(|_| !dropped.is_cancelled());
            Sorted::new(cids.filter_map(multihash), first_bucket, &content.dir)
        })
        .await??;

        phase.n_keys = sorted.n_keys;
        phase.n_done = sorted.n_skipped;
        self.record(listing, *phase).await;

        while phase.next_bucket < N_BUCKETS {
            let keys;
            (keys, sorted) =
                spawn_blocking(move || sorted.next_batch().map(|keys| (keys, sorted))).await??;
            self.sweeper.announce(&keys, counters).await;

            phase.n_done += keys.len() as u64;
            phase.next_bucket = sorted.next_bucket;
            if phase.next_bucket == N_BUCKETS {
                // The listing may have had duplicates.
                phase.n_keys = phase.n_done;
            }
            self.record(listing, *phase).await;
        }

        Ok(())
    }

    /// Saves the progress of a listing if it is part of the round.
    async fn record(&self, listing: &Listing, phase: Phase) {
        match (listing, &mut self.state.lock().round) {
            (Listing::Roots, Some(round)) => round.roots = phase,
            (Listing::Blocks, Some(round)) => round.blocks = phase,
            _ => return,
        }
        self.save(false).await;
    }

    fn path(&self) -> PathBuf {
        self.content.dir.join(format!("provide-{}.json", self.name))
    }

    /// Restores the saved round and returns its age. Without a usable file, a new round starts.
    async fn load(&self) -> Option<Duration> {
        let bytes = tokio::fs::read(self.path()).await.ok()?;
        let saved: Saved = serde_json::from_slice(&bytes).ok()?;

        let age = saved.round.started_at.elapsed().ok()?;
        let is_small = saved.round.is_finished() && saved.round.n_keys() <= SMALL_ROUND;
        if saved.settings != self.content.settings || age >= RECORD_LIFETIME || is_small {
            return None;
        }

        let mut state = self.state.lock();
        state.round = Some(saved.round);
        state.is_round_due |= !saved.is_clean;
        Some(age)
    }

    /// Writes the progress file. It is not synced, because losing it only repeats announcements.
    async fn save(&self, is_clean: bool) {
        let Some(round) = self.state.lock().round.clone() else {
            return;
        };

        let saved = Saved {
            settings: self.content.settings.clone(),
            round,
            is_clean,
        };
        let path = self.path();
        let written = async { tokio::fs::write(&path, serde_json::to_vec(&saved)?).await };
        if let Err(cause) = written.await {
            warn!(
                target: "node",
                "cannot save the progress of announcements in {}: {cause}",
                path.display()
            );
        }
    }
}

/// Returns the DHT key of a block, unless the block needs no provider.
fn multihash(cid: Cid) -> Option<Vec<u8>> {
    (cid.hash().code() != IDENTITY).then(|| cid.hash().to_bytes())
}
