//! This peer's pins against the pinset: what the daemon should hold, what it does hold, and what is being done.
//!
//! ```text
//!   consensus ─► pending rows (store) ◄──────────── journal ◄──┐
//!       │             │                                        │
//!   PinsetEvent ─► look ─► ops (table, queues) ─► workers ─────┴─► kubo::Client
//!                             │
//!   status / status_all / recover ◄── pinset ── pin/ls of the daemon
//! ```
//!
//! The consensus notes on disk which keys of the pinset it changes, in the same transaction, and an event signals that
//! there is something to look at. The pinset at that moment decides what is done with a CID. The row goes when the
//! daemon has confirmed, so a restart goes on where the peer was, failures included.
//!
//! The table ([`ops`]) is pure and holds what is under way or failed, nothing else; the status of what is neither comes from the
//! pinset and the daemon when it is requested, so there is no second copy of the truth that could go stale. The
//! table lies behind one lock that is held for microseconds and never over an await; tracking therefore never waits
//! for the daemon. Dropping a request to the daemon aborts it, and that is how an unpin stops the pin it overtakes.
//!
//! A replica of a pin that is allocated to other peers is removed only under the handover rule ([`handover`]).
//!
//! Pins for other peers stay on disk where they come in great number ([`remotes`]), and so do this peer's own, then and
//! where memory is limited ([`put_off`]).
//!
//! What failed is tried again by itself ([`retry`]), and pins without a provider leave their worker to others ([`queue`]).
//!
//! Absences: no room above is called from here; no clock is read in [`ops`]; nothing is collected but fingerprints while a
//! list is made ([`beside`]).

mod aborted;
mod activity;
mod audit;
mod beside;
mod failing;
mod fingerprints;
mod handover;
mod index;
mod journal;
mod operation;
mod ops;
mod orphans;
mod protect;
mod put_off;
mod queue;
mod recover;
mod remotes;
mod retry;
mod status;
#[cfg(test)]
mod tests;
mod verify;
mod worker;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use base::task::Tasks;
use cluster_compat::config::{Stateless, Verify};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{Cid, Multiaddr, PeerId, Pin, PinInfo, PinInfoShort, PinType, TrackerStatus};
use parking_lot::{Mutex, MutexGuard};
use state::Pinset;
use store::Kv;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info};
use wire::pin_pb;

pub use self::failing::{Failing, Mark};
pub use self::handover::ReplicaCheck;
use self::handover::RetainedReplicas;
use self::journal::Journal;
use self::operation::{Kind, OpId, Operation, Resumed};
use self::ops::{Change, Lane, Limits, Ops, Outcome};
use self::protect::Lookups;
use self::put_off::PutOff;
pub use self::retry::Cause;
use self::retry::{PAUSE_UNTRIED, Retry};
use self::verify::Pace;

/// Go: `pintracker/stateless/stateless.go`, ErrFullQueue.
const QUEUE_FULL: &str = "pin/unpin operation queue is full. Try increasing max_pin_queue_size";

/// Go: `pintracker/stateless/stateless.go`, errUnexpectedlyUnpinned.
const UNEXPECTEDLY_UNPINNED: &str = "the item should be pinned but it is not";

/// Why the tracker could not answer. Texts are the reference's.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// No room for another operation.
    #[error("{QUEUE_FULL}")]
    QueueFull,
    /// The daemon did not list its pins.
    #[error("could not get pinset from IPFS: {0}")]
    Listing(#[source] kubo::Error),
    /// The pinset could not be read.
    #[error("{0}")]
    State(#[from] state::Error),
    /// A recover of all pins ended early.
    #[error("RecoverAll error: {0}")]
    RecoverAll(#[source] Box<Error>),
}

/// The daemon behind this peer: its id and addresses as of the last ping that knew them.
pub type IpfsIdOf = Arc<dyn Fn() -> (Option<PeerId>, Vec<Multiaddr>) + Send + Sync>;

/// Gets the new status of a pin, and the reason of an error. Called under the tracker's lock: returns at once and does not
/// call the tracker.
pub type Reports = Arc<dyn Fn(&Pin, TrackerStatus, &str) + Send + Sync>;

/// What a tracker needs.
pub struct TrackerArgs {
    /// Section `pin_tracker.stateless`.
    pub config: Stateless,
    /// Section `pin_tracker.verify`.
    pub verify: Verify,
    /// Longest pause between two attempts: `cluster.pin_recover_interval`.
    pub max_retry_pause: Duration,
    /// Memory for pins that wait; 0 is no limit.
    pub memory_bytes: u64,
    /// This peer.
    pub peer: PeerId,
    /// Its configured name.
    pub peername: String,
    /// Its daemon.
    pub ipfs: kubo::Client,
    /// What the cluster agreed on.
    pub pinset: Pinset,
    /// Where the consensus notes what it changes.
    pub kv: Arc<dyn Kv>,
    /// Who the daemon is, for statuses.
    pub ipfs_id: IpfsIdOf,
    /// Runs the workers.
    pub tasks: Tasks,
}

/// A handle on the tracker; clones share it.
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
    journal: Arc<Journal>,
    ipfs_id: IpfsIdOf,
    /// Taken from a look at the pinset until the table has the result, so that of two looks the later one counts.
    /// Held for a few reads; never over an await. Before `state`.
    looking: Mutex<()>,
    /// Taken by every call, for a few lookups; never held over an await.
    state: Mutex<State>,
    /// Pins of the daemon that the last list of all had to remember.
    n_held: AtomicUsize,
    /// One permit is enough: a worker that finds more work than its own wakes the next.
    pins_wait: Notify,
    unpins_wait: Notify,
    remotes_wait: Notify,
    /// A pin for other peers waits on disk alone.
    remotes_put_off: Notify,
    /// One has left the table.
    remote_left: Notify,
    /// Pins that may wait in the table; more wait on disk alone.
    n_waiting_max: usize,
    /// `max_pin_queue_size`.
    n_queued_max: usize,
    pins_put_off: Notify,
    /// Workers have taken half of those in the table.
    pins_left: Notify,
    /// The daemon is to be compared with the pinset.
    audit_wanted: Notify,
    /// A pin was found lost since the last `recover` that compared all pins.
    has_seen_loss: AtomicBool,
    /// Something failed: its next attempt may come before all others.
    next_retry_changed: Notify,
    /// Failures of this run, for those who wait for the next one.
    n_failures: watch::Sender<u64>,
    /// The last request found no daemon. Retries wait until it answers again.
    is_daemon_away: AtomicBool,
    /// Between two questions whether it does.
    daemon_pause: Duration,
    reports: OnceLock<Reports>,
    replica_check: OnceLock<Arc<dyn ReplicaCheck>>,
    replica_retained: Notify,
    aborted_pins: aborted::AbortedPins,
    /// A CID has left `State::releasing`.
    released: Notify,
    tasks: Tasks,
}

struct State {
    ops: Ops,
    put_off: PutOff,
    /// The requests of operations in progress.
    running: HashMap<OpId, Running>,
    retained: RetainedReplicas,
    /// Replicas that have been handed over and that the daemon is unpinning.
    releasing: HashSet<Cid>,
    lookups: Lookups,
}

/// A request to the daemon.
#[derive(Clone, Default)]
struct Running {
    /// Ends it.
    abort: CancellationToken,
    /// How far the daemon is with the pin.
    progress: Arc<kubo::Progress>,
}

/// Operations of pins, by how far they got.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// They wait for a worker.
    pub queued: u64,
    /// A worker has them.
    pub pinning: u64,
    /// They failed.
    pub errors: u64,
}

impl Tracker {
    /// Starts the workers.
    pub fn start(args: TrackerArgs) -> Self {
        let config = &args.config;
        let n_pin_workers = usize::try_from(config.concurrent_pins).unwrap_or(1).max(1);
        let pin_timeout = i64::try_from(args.ipfs.pin_timeout().as_nanos()).unwrap_or(i64::MAX);
        let limits = Limits {
            n_queued_max: usize::try_from(config.max_pin_queue_size).unwrap_or(usize::MAX),
            priority_max_age: config.priority_pin_max_age,
            n_priority_retries_max: u64::try_from(config.priority_pin_max_retries).unwrap_or(0),
            n_pin_workers,
            retry: Retry { max_pause: args.max_retry_pause, pin_timeout: Duration(pin_timeout) },
        };
        let shared = Arc::new(Shared {
            n_queued_max: limits.n_queued_max,
            peer: args.peer,
            peername: args.peername,
            ipfs: args.ipfs,
            pinset: args.pinset,
            journal: Arc::new(Journal::new(Arc::clone(&args.kv))),
            kv: args.kv,
            ipfs_id: args.ipfs_id,
            looking: Mutex::new(()),
            state: Mutex::new(State {
                ops: Ops::new(limits),
                put_off: PutOff::default(),
                running: HashMap::new(),
                retained: RetainedReplicas::default(),
                releasing: HashSet::new(),
                lookups: Lookups::default(),
            }),
            n_held: AtomicUsize::new(0),
            pins_wait: Notify::new(),
            unpins_wait: Notify::new(),
            remotes_wait: Notify::new(),
            remotes_put_off: Notify::new(),
            remote_left: Notify::new(),
            n_waiting_max: put_off::n_pins_in(args.memory_bytes),
            pins_put_off: Notify::new(),
            pins_left: Notify::new(),
            audit_wanted: Notify::new(),
            has_seen_loss: AtomicBool::new(false),
            next_retry_changed: Notify::new(),
            n_failures: watch::Sender::new(0),
            is_daemon_away: AtomicBool::new(false),
            daemon_pause: Duration(args.max_retry_pause.0.min(PAUSE_UNTRIED.0)),
            reports: OnceLock::new(),
            replica_check: OnceLock::new(),
            replica_retained: Notify::new(),
            aborted_pins: aborted::AbortedPins::default(),
            released: Notify::new(),
            tasks: args.tasks.clone(),
        });
        worker::start(&shared, &args.tasks, n_pin_workers);
        args.tasks.spawn("tracker journal", Arc::clone(&shared.journal).run(args.tasks.token()));
        args.tasks.spawn(
            "tracker verify",
            verify::run(Arc::clone(&shared), Pace::of(&args.verify), args.tasks.token()),
        );
        args.tasks.spawn("tracker audit", audit::run(Arc::clone(&shared), args.tasks.token()));
        args.tasks.spawn("tracker remotes", remotes::run(Arc::clone(&shared), args.tasks.token()));
        args.tasks.spawn("tracker waiting", put_off::run(Arc::clone(&shared), args.tasks.token()));
        args.tasks.spawn_until_stopped("tracker aborted pins", aborted::run(Arc::clone(&shared)));
        let rechecking = Arc::clone(&shared);
        args.tasks
            .spawn_until_stopped("tracker handover", async move { rechecking.recheck_retained().await });
        let (resuming, stop) = (Arc::clone(&shared), args.tasks.token());
        args.tasks.spawn("tracker resume", async move {
            // a runtime that is shut down resumes nothing
            let _ = tokio::task::spawn_blocking(move || resuming.resume(&stop)).await;
        });
        Self { shared }
    }

    /// The pinset has changed at a CID: pins it on the daemon, or unpins it where it has left or is for other peers. A
    /// full queue is logged and shown by the status.
    pub fn sync(&self, cid: &Cid) {
        debug!(target: "pintracker", %cid, "tracking");
        self.shared.sync(cid, None);
    }

    /// As [`Tracker::sync`], for a pin that has just been written. While it is under way its status shows the pin as it
    /// was submitted, with the parts of a second and the empty fields that the pinset does not keep.
    pub fn sync_written(&self, written: Pin) {
        debug!(target: "pintracker", cid = %written.cid, "tracking");
        let cid = written.cid;
        self.shared.sync(&cid, Some(written));
    }

    /// Sends every change to `reports` from now on. The first call counts.
    pub fn report_to(&self, reports: Reports) {
        let _ = self.shared.reports.set(reports);
    }

    /// What is under way or failed.
    pub fn counts(&self) -> Counts {
        self.shared.lock().ops.counts()
    }

    /// How many blocks the daemon has of a CID that it is fetching for a pin; `None` is no such CID.
    pub fn n_blocks(&self, cid: &Cid) -> Option<u64> {
        let state = self.shared.lock();
        let operation = state.ops.get(cid).filter(|operation| operation.status() == TrackerStatus::PINNING);
        let running = operation.and_then(|_| state.running.get(&state.ops.id(cid)?))?;
        Some(running.progress.n_blocks.load(Ordering::Relaxed))
    }

    /// Pins that wait for a worker.
    pub fn pin_queue_size(&self) -> u64 {
        let state = self.shared.lock();
        let (n_queued, are_all) = (state.ops.n_queued_pins() as u64, !state.put_off.is_any);
        drop(state);
        // on disk are few others besides
        if are_all { n_queued } else { n_queued.max(self.shared.journal.len().unwrap_or(0)) }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn waiters(&self, lane: Lane) -> &Notify {
        match lane {
            Lane::Pins => &self.pins_wait,
            Lane::Unpins => &self.unpins_wait,
            Lane::Remotes => &self.remotes_wait,
        }
    }

    fn looking(&self) -> MutexGuard<'_, ()> {
        self.looking.lock()
    }

    /// Takes up what was left to do when the peer stopped. Blocks.
    fn resume(&self, stop: &CancellationToken) {
        let (mut after, mut n_left) = (None, 0);
        while !stop.is_cancelled() {
            let (cids, last) = match self.journal.page(after.as_deref()) {
                Ok(page) => page,
                Err(cause) => return error!(target: "pintracker", "reading what was left to do: {cause}"),
            };
            cids.iter().for_each(|cid| self.sync_within(cid, None, self.n_from_disk()));
            n_left += cids.len();
            after = last;
            if after.is_none() {
                break;
            }
        }
        if n_left > 0 {
            info!(target: "pintracker", "going on with {n_left} pins and unpins of the last run");
        }
    }

    /// Does what is pending on disk about a CID, if anything is. A pin `written` lately stands for that of the
    /// pinset where both are the same.
    fn sync(&self, cid: &Cid, written: Option<Pin>) {
        self.sync_within(cid, written, self.n_waiting_max);
    }

    /// The same; a pin stays on disk where so many wait in the table.
    fn sync_within(&self, cid: &Cid, written: Option<Pin>, n_waiting_max: usize) {
        let _turn = self.looking();
        let row = match self.journal.get(cid) {
            Ok(Some(row)) => row,
            // done already, after an earlier look
            Ok(None) => return,
            Err(cause) => return error!(target: "pintracker", %cid, "{cause}"),
        };
        let (kind, pin) = match self.pinset.get(cid) {
            Ok(Some(pin)) if pin.pin_type == PinType::Meta => return self.journal.settle(cid, row.noted_by),
            Ok(Some(pin)) if pin.is_remote(&self.peer) => {
                if row.failure.is_none() && self.puts_off_remote(cid) {
                    return;
                }
                (Kind::Remote, pin)
            }
            Ok(Some(_)) if row.failure.is_none() && self.puts_off_pin(cid, n_waiting_max) => return,
            Ok(Some(pin)) => {
                let written = written.filter(|written| pin_pb::encode(written) == pin_pb::encode(&pin));
                (Kind::Pin, written.unwrap_or(pin))
            }
            Ok(None) => (Kind::Unpin, Pin::new(*cid)),
            Err(cause) => return error!(target: "pintracker", %cid, "{cause}"),
        };
        match row.failure {
            Some(failure) if failure.kind == kind.number() => {
                let mut state = self.lock();
                state.ops.resume(kind, Arc::new(pin), Resumed::new(row.noted_by, failure), Time::now());
                self.on_failure(state);
            }
            // a full queue has been logged
            _ => drop(self.enter(kind, pin, Some(row.noted_by), |_| ())),
        }
    }

    /// Enters an operation into the table, aborts what it replaces, wakes a worker; `look` sees the operation as it is
    /// before any worker can take it.
    fn enter<T>(
        &self,
        kind: Kind,
        pin: Pin,
        noted_by: Option<u64>,
        look: impl FnOnce(&Operation) -> T,
    ) -> Result<Option<T>, Error> {
        let cid = pin.cid;
        let mut state = self.lock();
        if kind != Kind::Remote {
            state.retained.remove(&cid);
        }
        if kind != Kind::Pin
            && let Some(replaced) = state.ops.get(&cid)
        {
            self.aborted_pins.on_replaced(replaced);
        }
        if kind == Kind::Unpin {
            state.lookups.invalidate(&cid);
        }
        let Change { aborted, outcome } = state.ops.add(kind, Arc::new(pin), noted_by, Time::now());
        if let Some(running) = aborted.and_then(|id| state.running.remove(&id)) {
            running.abort.cancel();
        }
        if let Some(operation) = state.ops.get(&cid).filter(|_| outcome != Outcome::Absorbed) {
            self.report(operation);
        }
        let seen = state.ops.get(&cid).map(look);
        match outcome {
            Outcome::Queued(lane) => self.waiters(lane).notify_one(),
            Outcome::Absorbed => {}
            Outcome::Refused => {
                self.on_failure(state);
                error!(target: "pintracker", %cid, "{QUEUE_FULL}");
                return Err(Error::QueueFull);
            }
        }
        Ok(seen)
    }

    /// Reports where an operation stands. What is for other peers is no news, whatever the daemon has still to unpin.
    fn report(&self, operation: &Operation) {
        if let Some(reports) = self.reports.get().filter(|_| operation.kind != Kind::Remote) {
            reports(&operation.pin, operation.status(), operation.error());
        }
    }

    /// Wakes those who wait for failures: retries, and readers of [`Tracker::failures_after`].
    fn on_failure(&self, state: MutexGuard<'_, State>) {
        let n_failures = state.ops.n_failures();
        drop(state);
        self.n_failures.send_replace(n_failures);
        self.next_retry_changed.notify_one();
    }

    fn me(&self) -> Me {
        let (ipfs_id, ipfs_addresses) = (self.ipfs_id)();
        Me { peer: self.peer, peername: self.peername.clone(), ipfs_id, ipfs_addresses }
    }
}

/// This peer, as its statuses name it.
struct Me {
    peer: PeerId,
    peername: String,
    ipfs_id: Option<PeerId>,
    ipfs_addresses: Vec<Multiaddr>,
}

impl Me {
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

    /// A CID without a pin.
    fn about_cid(&self, cid: Cid, status: TrackerStatus) -> PinInfo {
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

    /// A pin of the pinset.
    fn about_pin(&self, pin: Pin, status: TrackerStatus) -> PinInfo {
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

    /// An operation.
    fn about_operation(&self, operation: &Operation) -> PinInfo {
        let mut info = self.about_pin(Pin::clone(&operation.pin), operation.status());
        info.short.timestamp = operation.changed_at;
        operation.error().clone_into(&mut info.short.error);
        info.short.attempt_count = operation.n_attempts;
        info.short.priority_pin = operation.is_priority;
        info
    }
}
