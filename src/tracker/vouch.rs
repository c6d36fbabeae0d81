//! Verifies a replica before another peer releases its own, because corruption stays unnoticed
//! until a block is read.
//!
//! A large replica takes longer to read than the other peer waits. The check then continues in the
//! background, and the other peer gets the result when it asks again.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_types::{Cid, Replica};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::Tracker;

/// How long a question waits for the check.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a result is forgotten if nobody has asked for it. A peer that retains a replica
/// asks every 10 s.
const FORGET_AFTER: Duration = Duration::from_secs(30);
/// Maximum number of replicas that are read at a time.
const MAX_RUNNING: usize = 4;
/// Maximum number of results that are kept.
const MAX_KEPT: usize = 32_768;

/// The running and the recent checks.
pub(super) struct Checks {
    /// Whether the daemon is the embedded IPFS node, which also compares each block with its hash.
    pub(super) hashes_reads: AtomicBool,
    slots: Arc<Semaphore>,
    /// The lock is never held across an await.
    by_cid: Mutex<HashMap<Cid, Check>>,
}

struct Check {
    is_whole: watch::Receiver<Option<bool>>,
    asked_at: Instant,
}

impl Checks {
    pub(super) fn new() -> Self {
        Self {
            hashes_reads: AtomicBool::new(false),
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
            by_cid: Mutex::default(),
        }
    }

    /// Returns a check that is running or has recently succeeded.
    fn current(&self, cid: &Cid) -> Option<watch::Receiver<Option<bool>>> {
        let mut by_cid = self.by_cid.lock();
        let check = by_cid.get_mut(cid)?;
        let is_current = check
            .is_whole
            .borrow()
            .is_none_or(|is_whole| is_whole && check.asked_at.elapsed() < FORGET_AFTER);
        if !is_current {
            return None;
        }

        check.asked_at = Instant::now();
        Some(check.is_whole.clone())
    }

    fn insert(&self, cid: Cid, is_whole: watch::Receiver<Option<bool>>) {
        let mut by_cid = self.by_cid.lock();
        if by_cid.len() >= MAX_KEPT {
            by_cid.retain(|_, check| check.is_whole.borrow().is_none());
        }

        by_cid.insert(
            cid,
            Check {
                is_whole,
                asked_at: Instant::now(),
            },
        );
    }
}

impl Tracker {
    /// Returns whether the daemon is the embedded IPFS node.
    pub fn has_embedded_node(&self) -> bool {
        self.shared.checks.hashes_reads.load(Ordering::Relaxed)
    }

    /// Returns whether another peer may rely on this peer's replica. The daemon first reads all of
    /// its blocks. The embedded IPFS node finds changed blocks that way, Kubo only missing ones,
    /// and a lower cluster asks its own daemons.
    pub async fn vouches_for(&self, cid: &Cid) -> bool {
        if !Replica::of(&self.status(cid).await.short).counts() {
            return false;
        }

        let is_whole = timeout(RESPONSE_TIMEOUT, self.check_replica(cid)).await;
        is_whole == Ok(Some(true))
    }

    /// Waits for a check of the replica, and returns whether it is whole. Returns `None` if no
    /// check could run.
    async fn check_replica(&self, cid: &Cid) -> Option<bool> {
        match self.shared.ipfs.ensure_marker(&self.shared.peer).await {
            Ok(true) => {}
            Ok(false) => return None,
            Err(cause) => {
                warn!(
                    target: "pintracker",
                    "pinning this peer's marker in the lower cluster: {cause}"
                );
                return None;
            }
        }

        let mut result = match self.shared.checks.current(cid) {
            Some(result) => result,
            None => self.start_check(cid).await?,
        };
        *result.wait_for(Option::is_some).await.ok()?
    }

    /// Starts to read a replica in the background, as soon as a slot is free. Returns `None` if its
    /// pin cannot be read from the pinset.
    async fn start_check(&self, cid: &Cid) -> Option<watch::Receiver<Option<bool>>> {
        let checks = &self.shared.checks;
        let pin = self.shared.pinset.get(cid).ok()??;
        let slot = Arc::clone(&checks.slots).acquire_owned().await.ok()?;

        let (done, result) = watch::channel(None);
        checks.insert(*cid, result.clone());

        let shared = Arc::clone(&self.shared);
        let check = async move {
            let is_whole = match shared.verify(&pin).await {
                Ok(is_whole) => is_whole,
                // The list of a Go cluster is no evidence, even if its proxy refuses to read the
                // DAG.
                Err(cause) => cause.is_unverifiable() && !shared.ipfs.is_cluster(),
            };
            done.send_replace(Some(is_whole));
            drop(slot);
        };
        self.shared
            .tasks
            .spawn_until_stopped("tracker replica check", check);

        Some(result)
    }
}
