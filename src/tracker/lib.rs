//! The pin tracker: makes the local IPFS daemon match the pinset, and reports the status of each
//! pin.
//!
//! ```text
//!   consensus ─► outbox rows (store) ◄───────────── outcomes ◄──┐
//!       │             │                                         │
//!   PinsetEvent ─► sync ─► ops (table, queues) ─► workers ──────┴─► kubo::Client
//!                             │
//!   status / status_all / recover ◄── pinset ── pin/ls of the daemon
//! ```
//!
//! The consensus layer adds an outbox row in the same transaction as each change to the pinset, and
//! then sends an event. The tracker reads the current pin to decide what to do. The row is deleted
//! after the daemon has confirmed the operation, so unfinished work and retry state survive a
//! restart.
//!
//! The operation table (`ops`) is a pure state machine that holds only queued, running and failed
//! operations. All other statuses are computed on demand from the pinset and the daemon
//! (`merge_join`), so there is no cache that could become stale. The table's lock is never held
//! across an await, so tracking never waits for the daemon. An unpin cancels a running pin of the
//! same CID by dropping its request.
//!
//! - `queue` and `retry`: priority scheduling, preemption of pins without a provider, and
//!   exponential backoff.
//! - `spill` and `remotes`: backpressure. Work that does not fit into the table waits in the
//!   outbox.
//! - `handover`: keeps the replica of a pin that is allocated to other peers until it may go.
//! - `ownership`: keeps tokens from removing the pins that the operator has made on the daemon.
//! - `completion_log` and `reconfirm`: keep a pin that moves from waiting for polls and queues.
//! - `status` and `status_pages`: the status of one pin, of all, and of a page.
//! - `ledger` and `vouch`: what this peer possesses, and whether a replica can be read.
//! - `replicas` and `daemon_watch`: which replicas this peer confirms, and when it withdraws its
//!   confirmations.
//! - `reconcile` and `scrub`: background searches for pins that the daemon has lost, and for
//!   damaged blocks.
//! - `damage`: the pins that the embedded IPFS node reports as damaged.
//! - `healing`: remembers and repairs the damage that a check has found.
//! - `block_loss`: reads all replicas after the daemon has lost blocks of unknown pins.
//! - `suspects`: reads the latest pins after a restart, and the updates of damaged pins.
//! - `history` and `storage`: what a restored database and a failed disk cannot vouch for.
//! - `collection`: restoring the daemon's pins before a garbage collection.
//!
//! The design is described in `docs/design/tracker.md`.

mod aborted;
mod activity;
mod awaited;
mod block_loss;
mod collection;
mod completion_log;
mod daemon_watch;
mod damage;
mod depth;
mod failing;
mod fingerprints;
mod handover;
mod healing;
mod history;
mod index;
mod interrupted;
mod late_downloads;
mod ledger;
mod lower;
mod merge_join;
mod operation;
mod ops;
mod orphans;
mod outbox;
mod ownership;
mod protect;
mod queue;
mod reconcile;
mod reconfirm;
mod recover;
mod remotes;
mod replicas;
mod retry;
mod scrub;
mod spill;
mod status;
mod status_pages;
mod storage;
mod suspects;
#[cfg(test)]
mod tests;
mod vouch;
mod worker;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use base::batch::Batcher;
use base::task::Tasks;
use cluster_config::{Stateless, Verify};
use cluster_types::api::failure::QUEUE_FULL;
use cluster_types::go::time::{Duration, Time};
use cluster_types::{Cid, Multiaddr, PeerId, Pin, PinInfo, PinInfoShort, PinType, TrackerStatus};
use parking_lot::{Mutex, MutexGuard};
use state::Pinset;
use store::{Kv, KvWrite};
use tokio::sync::{Notify, Semaphore};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info};
use wire::pin_pb;

use self::collection::LossSigns;
pub use self::collection::{BlockIndex, Possessed, ReportedReplicas, UnpinnedDag, Unprotected};
use self::daemon_watch::DaemonWatch;
pub use self::failing::{Failing, FailureCursor};
use self::handover::RetainedReplicas;
pub use self::handover::{Handover, ReplicaCheck};
use self::history::HistoryStart;
use self::operation::{Kind, OpId, Operation, Resumed};
use self::ops::{Change, Lane, Limits, Ops, Outcome};
use self::outbox::{Mark, Outbox};
use self::protect::Lookups;
pub use self::replicas::UnconfirmedPins;
pub use self::retry::Cause;
use self::retry::{NOT_TRIED_BACKOFF, RetryPolicy};
use self::scrub::Pace;
use self::spill::SpillState;
pub use self::storage::StorageFault;

/// The error message for a pin that the daemon has lost. Go: `pintracker/stateless/stateless.go`,
/// errUnexpectedlyUnpinned.
const UNEXPECTEDLY_UNPINNED: &str = "the item should be pinned but it is not";

/// An error of the tracker. The messages match the Go implementation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operation's queue has reached `max_pin_queue_size`.
    #[error("{QUEUE_FULL}")]
    QueueFull,
    /// The daemon failed to list its pins.
    #[error("could not get pinset from IPFS: {0}")]
    Listing(#[from] kubo::Error),
    /// The pinset could not be read.
    #[error("{0}")]
    State(#[from] state::Error),
    /// [`Tracker::recover_all`] stopped early because of this error.
    #[error("RecoverAll error: {0}")]
    RecoverAll(#[source] Box<Error>),
}

/// A callback that returns the last known peer ID and addresses of the local IPFS daemon.
pub type IpfsIdOf = Arc<dyn Fn() -> (Option<PeerId>, Vec<Multiaddr>) + Send + Sync>;

/// A callback that receives each new status of a pin, with its error message. It runs under the
/// tracker's lock, so it must not block or call the tracker.
pub type Reports = Arc<dyn Fn(&Pin, TrackerStatus, &str) + Send + Sync>;

/// The configuration and dependencies of a [`Tracker`].
pub struct TrackerArgs {
    /// The configuration section `pin_tracker.stateless`.
    pub config: Stateless,
    /// The configuration section `pin_tracker.verify`, which paces the background check for missing
    /// or corrupt blocks.
    pub verify: Verify,
    /// Maximum backoff between two attempts, from `cluster.pin_recover_interval`.
    pub max_retry_pause: Duration,
    /// Memory budget for queued pins, in bytes. Zero means unlimited.
    pub memory_bytes: u64,
    /// The ID of this peer.
    pub peer: PeerId,
    /// The configured name of this peer.
    pub peername: String,
    /// The client of the local IPFS daemon.
    pub ipfs: kubo::Client,
    /// The local copy of the cluster's pinset.
    pub pinset: Pinset,
    /// The database that contains the outbox (pinset changes not yet applied to the daemon).
    pub kv: Arc<dyn Kv>,
    /// Supplies the daemon's identity for status reports.
    pub ipfs_id: IpfsIdOf,
    /// The task group in which the tracker's background tasks run.
    pub tasks: Tasks,
}

/// A handle to the pin tracker. Clones refer to the same tracker.
#[derive(Clone)]
pub struct Tracker {
    shared: Arc<Shared>,
}

struct Shared {
    peer: PeerId,
    peername: String,
    ipfs: kubo::Client,
    pinset: Pinset,
    kv: Arc<dyn Kv>,
    outbox: Arc<Outbox>,
    ipfs_id: IpfsIdOf,
    /// Held from reading a pin until the operation table is updated, so that an older read cannot
    /// overwrite a newer one. Acquired before `state`, and never held across an await.
    sync_lock: Mutex<()>,
    /// The mutable state. The lock is held briefly, and never across an await.
    state: Mutex<State>,
    /// Peak number of daemon pins that were buffered during the last comparison with the pinset.
    /// Used to size the buffer of the next one.
    n_held: AtomicUsize,
    /// Wakes a pin worker. One permit is enough, because a worker that leaves jobs in the queue
    /// wakes the next worker.
    pins_wait: Notify,
    awaited_wait: Notify,
    unpins_wait: Notify,
    remotes_wait: Notify,
    /// Notified when the operation table is too full for a pin that is allocated to other peers.
    /// That pin then waits on disk.
    remotes_spilled: Notify,
    /// Notified when an operation finishes for a pin that is allocated to other peers.
    remote_finished: Notify,
    /// Maximum number of queued pins in memory. Further pins wait on disk, in the outbox.
    n_waiting_max: usize,
    /// Maximum number of operations in each queue, from the `max_pin_queue_size` setting.
    n_queued_max: usize,
    pins_spilled: Notify,
    /// Notified when the pin queues have enough free capacity to load more pins from the on-disk
    /// outbox.
    pins_drained: Notify,
    /// Notified when a pin is queued, so that a running pin can make way for it at once.
    pin_queued: Notify,
    /// Notified when a pin is queued while another party has workers. Unlike `pin_queued`, it also
    /// wakes pins that have just started.
    turn_wanted: Notify,
    /// Notified to start a background search of the pinset for pins that the daemon has lost.
    reconcile_requested: Notify,
    /// Notified to start the next scrub early.
    scrub_requested: Notify,
    /// Notified when the daemon may have lost the blocks of many pins that it still lists.
    roots_suspected: Notify,
    block_loss: block_loss::BlockLoss,
    /// Notified when Kubo has returned a corrupt block.
    corruption_found: Notify,
    /// No other lock is taken while this one is held.
    storage_fault: Mutex<Option<StorageFault>>,
    /// Whether a confirmed pin was found missing from the IPFS daemon since the whole pinset was
    /// compared with it.
    has_seen_loss: AtomicBool,
    loss_signs: LossSigns,
    /// Unset if the daemon is not the embedded node.
    block_index: OnceLock<BlockIndex>,
    recent_pins: suspects::RecentPins,
    /// Wakes the retry task after a failure, whose retry may be due before all others.
    next_retry_changed: Notify,
    /// Whether the last job could not reach the daemon. Retries are suspended until the daemon
    /// responds again.
    is_daemon_unreachable: AtomicBool,
    /// Interval between probes of an unreachable daemon.
    probe_interval: Duration,
    reports: OnceLock<Reports>,
    replica_check: OnceLock<Arc<dyn ReplicaCheck>>,
    /// The checks of replicas for other peers.
    checks: vouch::Checks,
    interruptions: interrupted::Interruptions,
    finished: completion_log::FinishedPins,
    reconfirmations: reconfirm::Reconfirmations,
    /// Asks whether the daemon has pins that are allocated to other peers.
    remote_lookups: Batcher<Cid, Option<bool>>,
    /// Limits the requests for single such pins.
    remote_requests: Semaphore,
    /// Notified when this peer has added a pin to a lower Go cluster.
    pinned_in_go_cluster: Notify,
    replica_retained: Notify,
    aborted_pins: aborted::AbortedPins,
    daemon_watch: DaemonWatch,
    history_start: Mutex<HistoryStart>,
    /// Notified when the IPFS daemon is no longer unpinning a replica that other peers have taken
    /// over.
    released: Notify,
    tasks: Tasks,
}

struct State {
    ops: Ops,
    spill: SpillState,
    /// The daemon requests of the running operations.
    running: HashMap<OpId, Running>,
    retained: RetainedReplicas,
    /// The CIDs that the IPFS daemon is currently unpinning because other peers have taken over
    /// their replicas.
    releasing: HashSet<Cid>,
    lookups: Lookups,
    /// The CID of the last pin that was queued, unless it already had unfinished work.
    was_idle: Option<Cid>,
    /// The pins that the embedded IPFS node currently reports as damaged.
    damaged: Arc<HashSet<Cid>>,
    /// Whether the log says that pins are failing.
    is_failure_logged: bool,
}

/// A handle to a running daemon request.
#[derive(Clone, Default)]
struct Running {
    /// Aborts the request when cancelled.
    abort: CancellationToken,
    /// The download progress of the pin.
    progress: Arc<kubo::Progress>,
}

/// The number of pin operations in each phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Pins that wait for a worker.
    pub queued: u64,
    /// Pins that a worker is processing.
    pub pinning: u64,
    /// Pins whose last attempt failed.
    pub errors: u64,
}

impl Tracker {
    /// Starts the workers and background tasks, and resumes the work that is left in the outbox.
    pub fn start(args: TrackerArgs) -> Self {
        let config = &args.config;
        let n_pin_workers = usize::try_from(config.concurrent_pins).unwrap_or(1).max(1);
        let pin_timeout = i64::try_from(args.ipfs.pin_timeout().as_nanos()).unwrap_or(i64::MAX);
        let limits = Limits {
            n_queued_max: usize::try_from(config.max_pin_queue_size).unwrap_or(usize::MAX),
            priority_max_age: config.priority_pin_max_age,
            n_priority_retries_max: u64::try_from(config.priority_pin_max_retries).unwrap_or(0),
            n_pin_workers,
            retry: RetryPolicy {
                max_pause: args.max_retry_pause,
                pin_timeout: Duration(pin_timeout),
            },
        };
        let pace = Pace::of(&args.verify);
        let trusts_go_cluster = args.verify.trust_go_cluster;

        let shared = Arc::new(Shared::new(args, limits));
        shared
            .ipfs
            .expect_go_cluster(Arc::clone(&shared.kv), trusts_go_cluster);

        let tracker = Self { shared };
        tracker.on_restart();
        tracker.shared.start_tasks(n_pin_workers, pace);
        tracker
    }

    /// Handles a change of the pinset for one CID. Queues a pin if the CID is allocated to this
    /// peer. Otherwise queues an unpin, which waits for the allocated peers if there are any. A
    /// full queue is logged and appears in the pin's status.
    pub fn sync(&self, cid: &Cid) {
        debug!(target: "pintracker", %cid, "tracking");
        self.shared.sync(cid, None);
    }

    /// Like [`Tracker::sync`], for a pin that has just been written. Until the operation finishes,
    /// its status shows the pin as submitted, including the sub-second timestamp and empty fields
    /// that the pinset does not store.
    pub fn sync_written(&self, written: Pin) {
        debug!(target: "pintracker", cid = %written.cid, "tracking");
        let cid = written.cid;
        self.shared.sync(&cid, Some(written));
    }

    /// Installs the callback for status changes. Later calls have no effect.
    pub fn report_to(&self, reports: Reports) {
        let _ = self.shared.reports.set(reports);
    }

    /// Returns the number of queued, running and failed pins.
    pub fn counts(&self) -> Counts {
        self.shared.lock().ops.counts()
    }

    /// Returns how many blocks the daemon has fetched for a running pin, or `None` if the CID is
    /// not being pinned.
    pub fn n_blocks(&self, cid: &Cid) -> Option<u64> {
        let state = self.shared.lock();
        if state.ops.get(cid)?.status() != TrackerStatus::PINNING {
            return None;
        }

        let running = state.running.get(&state.ops.id(cid)?)?;
        Some(running.progress.n_blocks.load(Ordering::Relaxed))
    }

    /// Returns the number of pins that wait for a worker. The number is approximate while some of
    /// them are queued only on disk.
    pub fn pin_queue_size(&self) -> u64 {
        let state = self.shared.lock();
        let n_queued = state.ops.n_queued_pins() as u64;
        let are_all = !state.spill.has_spilled;
        drop(state);

        // While some pins are queued only on disk, estimate their number from the size of the
        // outbox, since most of its rows are then pins.
        if are_all {
            n_queued
        } else {
            n_queued.max(self.shared.outbox.len().unwrap_or(0))
        }
    }
}

impl Shared {
    /// Performs blocking I/O.
    fn new(args: TrackerArgs, limits: Limits) -> Self {
        Self {
            n_queued_max: limits.n_queued_max,
            peer: args.peer,
            peername: args.peername,
            ipfs: args.ipfs,
            pinset: args.pinset,
            outbox: Arc::new(Outbox::new(Arc::clone(&args.kv))),
            daemon_watch: DaemonWatch::load(&*args.kv),
            history_start: Mutex::new(HistoryStart::load(&*args.kv)),
            block_loss: block_loss::BlockLoss::load(&*args.kv),
            kv: args.kv,
            ipfs_id: args.ipfs_id,
            sync_lock: Mutex::new(()),
            state: Mutex::new(State {
                ops: Ops::new(limits),
                spill: SpillState::default(),
                running: HashMap::new(),
                retained: RetainedReplicas::default(),
                releasing: HashSet::new(),
                lookups: Lookups::default(),
                was_idle: None,
                damaged: Arc::default(),
                is_failure_logged: false,
            }),
            n_held: AtomicUsize::new(0),
            pins_wait: Notify::new(),
            awaited_wait: Notify::new(),
            unpins_wait: Notify::new(),
            remotes_wait: Notify::new(),
            remotes_spilled: Notify::new(),
            remote_finished: Notify::new(),
            n_waiting_max: spill::n_pins_in(args.memory_bytes),
            pins_spilled: Notify::new(),
            pins_drained: Notify::new(),
            pin_queued: Notify::new(),
            turn_wanted: Notify::new(),
            reconcile_requested: Notify::new(),
            scrub_requested: Notify::new(),
            roots_suspected: Notify::new(),
            corruption_found: Notify::new(),
            storage_fault: Mutex::default(),
            has_seen_loss: AtomicBool::new(false),
            loss_signs: LossSigns::new(),
            block_index: OnceLock::new(),
            recent_pins: suspects::RecentPins::new(Pace::of(&args.verify)),
            next_retry_changed: Notify::new(),
            is_daemon_unreachable: AtomicBool::new(false),
            probe_interval: Duration(args.max_retry_pause.0.min(NOT_TRIED_BACKOFF.0)),
            reports: OnceLock::new(),
            replica_check: OnceLock::new(),
            checks: vouch::new_checks(),
            interruptions: interrupted::Interruptions::default(),
            finished: completion_log::FinishedPins::default(),
            reconfirmations: reconfirm::Reconfirmations::default(),
            remote_lookups: Batcher::new(wire::replicas::MAX_ASKED),
            remote_requests: Semaphore::new(worker::MAX_REMOTE_REQUESTS),
            pinned_in_go_cluster: Notify::new(),
            replica_retained: Notify::new(),
            aborted_pins: aborted::AbortedPins::default(),
            released: Notify::new(),
            tasks: args.tasks,
        }
    }

    fn start_tasks(self: &Arc<Self>, n_pin_workers: usize, pace: Pace) {
        let tasks = &self.tasks;
        let shared = || Arc::clone(self);

        let had_pins = self.pinset.len().is_ok_and(|n_pins| n_pins > 0);
        tasks.spawn_until_stopped("tracker lower cluster", lower::run(shared(), had_pins));
        worker::start(self, tasks, n_pin_workers);
        tasks.spawn(
            "tracker journal",
            Arc::clone(&self.outbox).run(tasks.token()),
        );
        tasks.spawn_until_stopped("tracker verify", scrub::run(shared(), pace));
        tasks.spawn_until_stopped("tracker healing", healing::run(shared(), pace));
        tasks.spawn_until_stopped("tracker roots", healing::check_roots(shared()));
        tasks.spawn_until_stopped("tracker block loss", block_loss::run(shared()));
        tasks.spawn_until_stopped("tracker recent pins", suspects::run(shared()));
        tasks.spawn_until_stopped("tracker restarts", suspects::watch_restarts(shared()));
        tasks.spawn_until_stopped("tracker audit", reconcile::run(shared()));
        tasks.spawn_until_stopped("tracker remotes", remotes::run(shared()));
        tasks.spawn_until_stopped("tracker waiting", spill::run(shared()));
        tasks.spawn_until_stopped("tracker reconfirm", reconfirm::run(shared()));
        tasks.spawn_until_stopped("tracker aborted pins", aborted::run(shared()));
        tasks.spawn_until_stopped("tracker daemon watch", daemon_watch::run(shared()));

        let rechecking = shared();
        tasks.spawn_until_stopped("tracker handover", async move {
            rechecking.recheck_retained().await;
        });

        // A scan that starts late would queue new pins a second time, so it runs only if there is
        // something to find.
        if !matches!(self.outbox.len(), Ok(0)) || !self.outbox.damaged().is_empty() {
            let resuming = shared();
            let stop = tasks.token();
            tasks.spawn("tracker resume", async move {
                // The blocking task is cancelled if the runtime is shutting down.
                let _ = base::task::spawn_blocking(move || resuming.resume(&stop)).await;
            });
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn waiters(&self, lane: Lane) -> &Notify {
        match lane {
            Lane::Pins => &self.pins_wait,
            Lane::Awaited => &self.awaited_wait,
            Lane::Unpins => &self.unpins_wait,
            Lane::Remotes => &self.remotes_wait,
        }
    }

    fn sync_lock(&self) -> MutexGuard<'_, ()> {
        self.sync_lock.lock()
    }

    /// Runs a write transaction on a blocking thread.
    async fn write<R: Send + 'static>(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<R, store::Error> + Send + 'static,
    ) -> Result<R, state::Error> {
        let kv = Arc::clone(&self.kv);
        let written = base::task::spawn_blocking(move || store::kv::write(&*kv, job)).await;
        Ok(written.map_err(|cause| state::Error::Aborted(cause.to_string()))??)
    }

    /// Loads the work that an earlier run left in the outbox. Performs blocking I/O.
    fn resume(&self, stop: &CancellationToken) {
        let mut after = None;
        let mut n_left = 0;
        while !stop.is_cancelled() {
            let (cids, last) = match self.outbox.page(after.as_deref()) {
                Ok(page) => page,
                Err(cause) => {
                    return error!(target: "pintracker", "reading what was left to do: {cause}");
                }
            };

            for cid in &cids {
                self.interruptions.on_left_over(*cid);
                self.sync_within(cid, None, self.reload_target());
            }
            n_left += cids.len();

            after = last;
            if after.is_none() {
                break;
            }
        }

        self.resume_healing();
        if n_left > 0 {
            info!(
                target: "pintracker",
                routine = true,
                "going on with {n_left} pins and unpins of the last run"
            );
        }
    }

    /// Creates the pin or unpin operation for a CID that has a pending change in the outbox.
    /// `written` is the pin as submitted; it is used instead of the stored pin if both have the
    /// same encoding.
    fn sync(&self, cid: &Cid, written: Option<Pin>) {
        self.sync_within(cid, written, self.n_waiting_max);
    }

    /// Like [`Shared::sync`], but leaves the pin in the on-disk outbox if `n_waiting_max` pins are
    /// already queued in memory.
    fn sync_within(&self, cid: &Cid, written: Option<Pin>, n_waiting_max: usize) {
        let _guard = self.sync_lock();
        let row = match self.outbox.get(cid) {
            Ok(Some(row)) => row,
            // The CID has no outbox row, so an earlier call has already processed its change.
            Ok(None) => return,
            Err(cause) => return error!(target: "pintracker", %cid, "{cause}"),
        };

        let (kind, mut pin) = match self.pinset.get(cid) {
            Ok(Some(pin)) if pin.pin_type == PinType::Meta => {
                return self.outbox.ack(cid, row.noted_by);
            }
            Ok(Some(pin)) if pin.is_remote(&self.peer) => (Kind::Remote, pin),
            Ok(Some(pin)) => (Kind::Pin, pin),
            Ok(None) => (Kind::Unpin, Pin::new(*cid)),
            Err(cause) => return error!(target: "pintracker", %cid, "{cause}"),
        };

        // Unpins and failed operations always enter the table.
        let is_spilled = match kind {
            Kind::Pin => row.failure.is_none() && self.spill_pin_if_full(&pin, n_waiting_max),
            Kind::Remote => row.failure.is_none() && self.spill_remote_if_full(cid),
            Kind::Unpin => false,
        };
        if is_spilled {
            return;
        }

        if kind == Kind::Pin
            && let Some(written) = written
            && pin_pb::encode(&written) == pin_pb::encode(&pin)
        {
            pin = written;
        }

        match row.failure {
            Some(failure) if failure.kind == kind.number() => {
                let resumed = Resumed::new(row.noted_by, failure);
                // Earlier releases recorded damage only in the row.
                if resumed.is_damaged && !damage::was_listed(&resumed) {
                    self.outbox.set_damaged(cid, true);
                }

                let mut state = self.lock();
                state.ops.resume(kind, Arc::new(pin), resumed, Time::now());
                self.on_failure(state);
            }
            // The only possible error is a full queue, which has already been logged.
            _ => drop(self.submit(kind, pin, Some(row.noted_by), |_| ())),
        }
    }

    /// Adds an operation to the table, aborts the daemon request of any operation that it replaces,
    /// and wakes a worker. `inspect` sees the operation before any worker can take it.
    fn submit<T>(
        &self,
        kind: Kind,
        pin: Pin,
        noted_by: Option<u64>,
        inspect: impl FnOnce(&Operation) -> T,
    ) -> Result<Option<T>, Error> {
        debug_assert!(
            self.sync_lock.is_locked(),
            "callers hold `sync_lock` while they read the pinset"
        );

        let cid = pin.cid;
        let n_withdrawals = self.daemon_watch.withdrawals().n_begun;
        let mut state = self.lock();
        if kind != Kind::Remote {
            state.retained.remove(&cid);
        }
        if kind != Kind::Pin
            && let Some(replaced) = state.ops.get(&cid)
        {
            self.aborted_pins.on_replaced(replaced);
        }
        if kind == Kind::Pin
            && let Some(rewritten) = state.ops.get(&cid)
        {
            self.keep_if_inherited(rewritten);
        }
        if kind == Kind::Unpin {
            state.lookups.invalidate(&cid);
        }
        let is_idle_pin =
            kind == Kind::Pin && state.ops.get(&cid).is_none() && !state.spill.has_spilled;
        state.was_idle = is_idle_pin.then_some(cid);
        let is_stored = kind == Kind::Pin
            && state.lookups.has_just_pinned(&pin)
            && !self.ipfs.is_cluster()
            && !self.updates_damaged_pin(&pin);

        let Change { aborted, outcome } = state.ops.add(kind, Arc::new(pin), noted_by, Time::now());
        if state.damaged.contains(&cid) || self.outbox.is_damaged(&cid) {
            state.ops.mark_damaged(&cid);
        } else if is_stored && matches!(outcome, Outcome::Queued(_)) {
            // If the content is lost while the pin waits for a worker, it must not pass for content
            // that has never arrived.
            state.ops.keep_confirmation(&cid, n_withdrawals);
            self.outbox.mark(&cid, Mark::Inherited);
        }
        if let Some(running) = aborted.and_then(|id| state.running.remove(&id)) {
            running.abort.cancel();
        }

        if outcome != Outcome::Absorbed
            && let Some(operation) = state.ops.get(&cid)
        {
            self.report(operation);
        }
        let seen = state.ops.get(&cid).map(inspect);

        match outcome {
            Outcome::Queued(lane) => {
                self.waiters(lane).notify_one();
                self.pin_queued.notify_waiters();
                if state.ops.waits_for_other_party(&cid) {
                    self.turn_wanted.notify_waiters();
                }
            }
            Outcome::Absorbed => {}
            Outcome::Refused => {
                self.on_failure(state);
                error!(target: "pintracker", %cid, "{QUEUE_FULL}");
                return Err(Error::QueueFull);
            }
        }
        Ok(seen)
    }

    /// Passes an operation's status to the status callback. Operations for other peers' pins are
    /// not reported.
    fn report(&self, operation: &Operation) {
        if operation.kind != Kind::Remote
            && let Some(reports) = self.reports.get()
        {
            reports(&operation.pin, operation.status(), operation.error());
        }
    }

    /// Wakes the retry task.
    fn on_failure(&self, state: MutexGuard<'_, State>) {
        drop(state);
        self.next_retry_changed.notify_one();
    }

    fn me(&self) -> LocalPeer {
        let (ipfs_id, ipfs_addresses) = (self.ipfs_id)();
        LocalPeer {
            pinset: self.pinset.clone(),
            peer: self.peer,
            peername: self.peername.clone(),
            ipfs_id,
            ipfs_addresses,
        }
    }
}

/// The identity of this peer and its daemon, as included in every status.
struct LocalPeer {
    peer: PeerId,
    peername: String,
    ipfs_id: Option<PeerId>,
    ipfs_addresses: Vec<Multiaddr>,
    pinset: Pinset,
}

impl LocalPeer {
    fn short(&self, status: TrackerStatus, timestamp: Time) -> PinInfoShort {
        PinInfoShort {
            peername: self.peername.clone(),
            ipfs_peer_id: self.ipfs_id,
            ipfs_peer_addresses: self.ipfs_addresses.clone(),
            status,
            timestamp,
            error: String::new(),
            attempt_count: 0,
            priority_pin: false,
            retained: None,
        }
    }

    /// Builds the status of a CID for which no pin is available.
    fn cid_info(&self, cid: Cid, status: TrackerStatus) -> PinInfo {
        PinInfo {
            cid,
            name: String::new(),
            peer: self.peer,
            allocations: None,
            origins: None,
            created: Time::ZERO,
            metadata: None,
            short: self.short(status, Time::now()),
        }
    }

    /// Builds the status of a pin from the pinset.
    fn pin_info(&self, pin: Pin, status: TrackerStatus) -> PinInfo {
        PinInfo {
            cid: pin.cid,
            name: pin.options.name,
            peer: self.peer,
            allocations: pin.allocations,
            origins: pin.options.origins,
            created: pin.timestamp,
            metadata: pin.options.metadata,
            short: self.short(status, pin.timestamp),
        }
    }

    /// Builds the status of a queued, running or failed operation.
    fn operation_info(&self, operation: &Operation) -> PinInfo {
        let whole = operation
            .is_abridged
            .then(|| self.pinset.get(&operation.pin.cid));
        let pin = match whole {
            Some(Ok(Some(whole))) => whole,
            _ => Pin::clone(&operation.pin),
        };
        let mut info = self.pin_info(pin, operation.status());
        info.short.timestamp = operation.changed_at;
        operation.error().clone_into(&mut info.short.error);
        info.short.attempt_count = operation.n_attempts;
        info.short.priority_pin = operation.is_priority;
        info
    }
}
