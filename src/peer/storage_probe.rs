//! Finds out whether this peer can still store: it probes the disks of its database and of its IPFS
//! daemon once per ping interval.
//!
//! While a probe fails, the tracker confirms no replica, and the pings tell the members to treat
//! this peer as offline. A full disk is no failure.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::spawn_blocking;
use cluster_types::api::failure::THE_DISK_OF;
use kubo::Probed;
use parking_lot::Mutex;
use store::Storage;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info};
use tracker::{FailureCursor, StorageFault, Tracker};

use super::handles::Handles;
use super::ipfs::daemon_connector::DaemonConnector;
use super::membership::publisher::MetricPublisher;

/// Shortest interval between two probes, however short the ping interval is.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// A disk hangs if a probe takes as long as a peer may be silent, but at least this long. A sync on
/// a busy disk takes seconds.
const MIN_DEADLINE: Duration = Duration::from_secs(10);
const PINGS_UNTIL_HANG: u32 = 2;

/// Each write probe leaves a block in Kubo. So one is made this often without a suspicion, and at
/// most this often because pins or uploads fail.
const UNSUSPECTED_WRITE_EVERY: Duration = Duration::from_hours(1);
const SUSPECTED_WRITE_EVERY: Duration = Duration::from_mins(1);

/// Number of consecutive failed reads that each cause a write probe. The page cache of a dead disk
/// may accept the first writes.
const MAX_SUSPECT_READS: u32 = 4;

/// Intervals at which a Kubo with a failed disk renews its connections to the members' daemons. The
/// longer one applies while it can still read, so that its transfers have time to finish.
const RECONNECT_UNREADABLE_EVERY: Duration = Duration::from_secs(2);
const RECONNECT_EVERY: Duration = Duration::from_secs(10);

/// Probes the disks of the embedded IPFS node, with blocking I/O. The error names a disk.
pub type NodeProbe = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A disk, or a set of disks, without which the peer cannot store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Database = 0,
    Daemon = 1,
}

/// Runs the probes, and announces their result.
pub struct StorageProbe {
    ping_every: Duration,
    db: Arc<dyn Storage>,
    ipfs: kubo::Client,
    tracker: Tracker,
    publisher: Arc<MetricPublisher>,
    /// Unset if the peer has no embedded IPFS node.
    pub node: OnceLock<NodeProbe>,
    /// The fault of each [`Target`]. The lock is never held across an await.
    faults: Mutex<[Option<StorageFault>; 2]>,
    /// The lock is never held across an await.
    suspicion: Mutex<Suspicion>,
}

impl StorageProbe {
    pub(super) fn start(
        handles: &Handles,
        db: Arc<dyn Storage>,
        publisher: &Arc<MetricPublisher>,
        connector: &Arc<DaemonConnector>,
    ) -> Arc<Self> {
        let probe = Arc::new(Self {
            ping_every: handles.config.monitor_ping_interval.to_std(),
            db,
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            publisher: Arc::clone(publisher),
            node: OnceLock::new(),
            faults: Mutex::default(),
            suspicion: Mutex::new(Suspicion::new()),
        });

        for target in [Target::Database, Target::Daemon] {
            let watch = Arc::clone(&probe).watch(target);
            handles.tasks.spawn_until_stopped("storage probe", watch);
        }

        let unblock = Arc::clone(&probe).unblock_downloads(Arc::clone(connector));
        handles
            .tasks
            .spawn_until_stopped("unblock downloads", unblock);
        probe
    }

    /// Keeps a Kubo with a failed disk from delaying the repair of its pins. Never returns.
    ///
    /// Such a Kubo still offers blocks that it cannot read. Another Kubo waits for them, and asks
    /// a healthy daemon only once the connection has closed. The connection is opened again,
    /// because the disk may still yield blocks that nobody else has.
    async fn unblock_downloads(self: Arc<Self>, connector: Arc<DaemonConnector>) {
        let mut pause = RECONNECT_EVERY;

        loop {
            sleep(pause).await;
            pause = RECONNECT_EVERY;
            if !self.has_daemon_fault() || self.node.get().is_some() {
                continue;
            }

            connector.reconnect_daemons().await;
            let read = timeout(RECONNECT_UNREADABLE_EVERY, self.tracker.probe_read()).await;
            if matches!(read, Ok(Probed::Failed(_)) | Err(_)) {
                pause = RECONNECT_UNREADABLE_EVERY;
            }
        }
    }

    fn has_daemon_fault(&self) -> bool {
        self.faults.lock()[Target::Daemon as usize].is_some()
    }

    /// Probes one target. Never returns.
    async fn watch(self: Arc<Self>, target: Target) {
        let deadline = (self.ping_every * PINGS_UNTIL_HANG).max(MIN_DEADLINE);
        let mut worked_at = Instant::now();

        loop {
            sleep(self.ping_every.max(MIN_INTERVAL)).await;

            let mut probe = pin!(self.probe(target));
            let Ok(probed) = timeout(deadline, &mut probe).await else {
                let disk = self.describe(target);
                let text = format!("{disk} has not responded for {deadline:?}");
                self.record(target, Some(text), worked_at);

                // Blocking I/O cannot be cancelled, and each further probe would take a thread.
                if target == Target::Database || self.node.get().is_some() {
                    probe.await;
                }
                continue;
            };

            match probed {
                Probed::Failed(text) => self.record(target, Some(text), worked_at),
                Probed::Passed | Probed::Missing => {
                    worked_at = Instant::now();
                    self.record(target, None, worked_at);
                }
                // The members notice a stopped daemon by themselves.
                Probed::Unreachable => {}
            }
        }
    }

    async fn probe(&self, target: Target) -> Probed {
        let failure = match (target, self.node.get()) {
            (Target::Database, _) => self.probe_database().await,
            (Target::Daemon, Some(node)) => {
                let node = Arc::clone(node);
                return match spawn_blocking(move || node()).await {
                    Ok(Err(text)) => Probed::Failed(text.trim_end_matches('.').to_owned()),
                    _ => Probed::Passed,
                };
            }
            (Target::Daemon, None) => self.probe_kubo().await,
        };

        match failure {
            Probed::Failed(cause) => {
                Probed::Failed(format!("{} has failed: {cause}", self.describe(target)))
            }
            other => other,
        }
    }

    async fn probe_database(&self) -> Probed {
        let db = Arc::clone(&self.db);
        match spawn_blocking(move || db.probe()).await {
            Ok(Err(cause)) if !store::probe::is_shortage(&cause) => {
                Probed::Failed(cause.to_string())
            }
            _ => Probed::Passed,
        }
    }

    /// Reads the root of a pin, and also writes a block if there is a reason. A failed read alone
    /// may be one bad block, which is left to the scrub.
    async fn probe_kubo(&self) -> Probed {
        // The peers of a lower cluster probe their own disks.
        if self.ipfs.is_cluster() || self.ipfs.is_embedded() {
            return Probed::Passed;
        }
        if self.has_daemon_fault() || self.ipfs.is_disk_full() {
            return self.ipfs.probe_write().await;
        }

        let read = self.tracker.probe_read().await;
        if read == Probed::Unreachable {
            return read;
        }

        let failures = (self.tracker.last_failure(), self.ipfs.n_failed_uploads());
        let is_write_due = self.suspicion.lock().is_write_due(&read, failures);
        if is_write_due {
            return self.ipfs.probe_write().await;
        }
        Probed::Passed
    }

    fn describe(&self, target: Target) -> String {
        match target {
            Target::Database => {
                let dir = self.db.scratch_directory().display();
                format!("{THE_DISK_OF}database in {dir}")
            }
            Target::Daemon => format!("{THE_DISK_OF}IPFS daemon"),
        }
    }

    /// Records the state of one target. The members are told at once if the peer's state changes.
    fn record(&self, target: Target, text: Option<String>, since: Instant) {
        let fault = {
            let mut faults = self.faults.lock();
            faults[target as usize] = text.map(|text| StorageFault { text, since });
            faults.iter().flatten().next().cloned()
        };
        let had_fault = self.tracker.storage_fault().is_some();
        self.tracker.set_storage_fault(fault.clone());

        match fault {
            Some(fault) if !had_fault => error!(
                target: "cluster",
                "this peer cannot store content, so it counts as offline: {}",
                fault.text
            ),
            None if had_fault => info!(target: "cluster", "this peer can store content again"),
            _ => return,
        }
        self.publisher.announce_now();
    }
}

/// The reasons for a write probe of Kubo.
struct Suspicion {
    started_at: Instant,
    written_at: Option<Instant>,
    n_failed_reads: u32,
    /// The failed pins and uploads at the time of the last write probe.
    failures: (FailureCursor, u64),
}

impl Suspicion {
    fn new() -> Self {
        Self {
            started_at: Instant::now(),
            written_at: None,
            n_failed_reads: 0,
            failures: Default::default(),
        }
    }

    /// Decides on a write probe after a read, and assumes that it is made.
    fn is_write_due(&mut self, read: &Probed, failures: (FailureCursor, u64)) -> bool {
        self.n_failed_reads = match read {
            Probed::Failed(_) => self.n_failed_reads.saturating_add(1),
            Probed::Passed | Probed::Missing | Probed::Unreachable => 0,
        };

        let is_suspect = self.n_failed_reads > 0 || failures != self.failures;
        let may_repeat = self
            .written_at
            .is_none_or(|at| at.elapsed() >= SUSPECTED_WRITE_EVERY);
        let idle_for = self.written_at.unwrap_or(self.started_at).elapsed();
        let is_due = (1..=MAX_SUSPECT_READS).contains(&self.n_failed_reads)
            || is_suspect && may_repeat
            || idle_for >= UNSUSPECTED_WRITE_EVERY;

        if is_due {
            self.written_at = Some(Instant::now());
            self.failures = failures;
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn kubo_gets_few_blocks_although_pins_keep_failing() {
        let mut suspicion = Suspicion::new();
        let mut n_writes = [0, 0];
        for (is_failing, n_writes) in [false, true].into_iter().zip(&mut n_writes) {
            for n_probes in 1..=240 {
                sleep(Duration::from_secs(15)).await;
                let n_failures = if is_failing { n_probes } else { 0 };
                let failures = (FailureCursor::after(n_failures), 0);
                *n_writes += u32::from(suspicion.is_write_due(&Probed::Passed, failures));
            }
        }
        assert_eq!(n_writes, [1, 60]);

        let failed = Probed::Failed("input/output error".into());
        assert!(suspicion.is_write_due(&failed, suspicion.failures));
    }
}
