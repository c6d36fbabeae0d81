//! The readiness probe: whether this peer should receive requests.
//!
//! Anyone may call the probe without credentials. Callers therefore share the result of one check,
//! and the reasons are fixed texts without names, addresses or paths.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::task::Tasks;
use cluster_types::api::phrases::NEVER_SYNCED;
use members::PinsetSync;
use parking_lot::Mutex;
use state::consensus::Consensus;
use store::Storage;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracker::Tracker;

use super::Stage;
use super::handles::Handles;
use super::lifecycle::Lifecycle;
use super::membership::join::Joiner;

/// Time limit for the consensus, the database and the IPFS daemon, which are checked concurrently.
const CHECK_TIMEOUT: Duration = Duration::from_millis(1500);

/// Minimum interval between the starts of two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which a starting peer looks whether it has joined its cluster.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

const NOT_JOINED: &str = "the peer has not joined its cluster yet";
const CATCHING_UP: &str = "the peer is catching up with the pinset";
const NO_LEADER: &str = "the peer knows no Raft leader with a quorum";
const NO_DAEMON: &str = "the IPFS daemon does not respond";
const DATABASE_FULL: &str = "the database is full";
const NO_DATABASE: &str = "the database does not respond";
const DISK_FAILED: &str = "a disk of the peer or of its IPFS daemon has failed";
const STOPPING: &str = "the peer is shutting down";

/// The result of a check. The error is the reason why the peer is not ready.
type Verdict = Result<(), &'static str>;

/// A running or finished check.
struct Check {
    started_at: Instant,
    /// Holds `None` while the check is running.
    verdict: watch::Receiver<Option<Verdict>>,
}

/// Decides whether the peer is ready. A follower is ready if it can serve reads, although it
/// refuses all writes.
pub struct Readiness {
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    sync: Arc<PinsetSync>,
    db: Arc<dyn Storage>,
    tasks: Tasks,
    joiner: Arc<Joiner>,
    lifecycle: Arc<Lifecycle>,
    /// Whether the peer has received the changes that it missed before it started.
    has_synced: AtomicBool,
    latest: Mutex<Option<Check>>,
}

impl Readiness {
    pub(super) fn new(
        handles: &Handles,
        db: Arc<dyn Storage>,
        joiner: &Arc<Joiner>,
        lifecycle: &Arc<Lifecycle>,
    ) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            sync: Arc::clone(&handles.sync),
            db,
            tasks: handles.tasks.clone(),
            joiner: Arc::clone(joiner),
            lifecycle: Arc::clone(lifecycle),
            has_synced: AtomicBool::new(false),
            latest: Mutex::new(None),
        })
    }

    /// Starts the task that waits until the peer has started, joined its cluster and received the
    /// pinset.
    pub(super) fn spawn_initial_sync(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("initial sync", async move {
            let mut stage = this.lifecycle.stage();
            // The wait cannot fail, because `this` keeps the sender alive.
            let _ = stage.wait_for(|stage| *stage == Stage::Ready).await;
            while this.joiner.is_joining() {
                tokio::time::sleep(JOIN_POLL_INTERVAL).await;
            }

            tokio::join!(this.consensus.wait_for_initial_sync(), this.sync.synced());
            this.tracker.on_initial_sync().await;
            this.has_synced.store(true, Ordering::SeqCst);
        });
    }

    /// Returns the reason why the peer is not ready, if there is one. Takes at most
    /// [`CHECK_TIMEOUT`].
    pub async fn probe(self: &Arc<Self>) -> Verdict {
        self.check_startup()?;
        if self.tracker.storage_fault().is_some() {
            return Err(DISK_FAILED);
        }

        let mut verdict = self.current_check();
        let finished = verdict.wait_for(Option::is_some).await;
        finished
            .ok()
            .and_then(|verdict| *verdict)
            .unwrap_or(Err(STOPPING))
    }

    /// Returns the reason why the peer has not finished starting or is stopping, if there is one.
    pub(super) fn check_startup(&self) -> Verdict {
        let stage = *self.lifecycle.stage().borrow();
        if self.tasks.token().is_cancelled() || self.lifecycle.end().borrow().is_some() {
            return Err(STOPPING);
        }

        match stage {
            Stage::Joining => Err(NOT_JOINED),
            Stage::Daemon => Err(NO_DAEMON),
            Stage::Ready if self.joiner.is_joining() => Err(NOT_JOINED),
            Stage::Ready if !self.sync.is_synced() => Err(NEVER_SYNCED),
            Stage::Ready if !self.has_synced.load(Ordering::SeqCst) => Err(CATCHING_UP),
            Stage::Ready => Ok(()),
        }
    }

    /// Returns the running or recent check, or starts a new one. A check runs in its own task, so
    /// that a caller cannot cause more checks by disconnecting.
    fn current_check(self: &Arc<Self>) -> watch::Receiver<Option<Verdict>> {
        let mut latest = self.latest.lock();
        if let Some(check) = latest.as_ref()
            && (check.started_at.elapsed() < CHECK_INTERVAL || check.verdict.borrow().is_none())
        {
            return check.verdict.clone();
        }

        let (sender, verdict) = watch::channel(None);
        *latest = Some(Check {
            started_at: Instant::now(),
            verdict: verdict.clone(),
        });

        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("readiness check", async move {
                let (database, consensus, daemon) = tokio::join!(
                    this.check_database(),
                    this.check_consensus(),
                    this.check_daemon()
                );
                sender.send_replace(Some(database.and(consensus).and(daemon)));
            });
        verdict
    }

    async fn check_database(&self) -> Verdict {
        let db = self.db.clone();
        let is_full = base::task::spawn_blocking(move || db.is_full());
        match timeout(CHECK_TIMEOUT, is_full).await {
            Ok(Ok(Ok(false))) => Ok(()),
            Ok(Ok(Ok(true))) => Err(DATABASE_FULL),
            _ => Err(NO_DATABASE),
        }
    }

    async fn check_consensus(&self) -> Verdict {
        if timeout(CHECK_TIMEOUT, self.consensus.is_keeping_up()).await == Ok(true) {
            return Ok(());
        }

        let lacks_leader = self
            .consensus
            .health(false)
            .await
            .is_some_and(|raft| raft.leader.is_none());
        Err(if lacks_leader { NO_LEADER } else { CATCHING_UP })
    }

    async fn check_daemon(&self) -> Verdict {
        match timeout(CHECK_TIMEOUT, self.ipfs.id()).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(NO_DAEMON),
        }
    }
}
