//! Verifies a replica before another peer releases its own, because corruption stays unnoticed
//! until a block is read.
//!
//! A large replica takes longer to read than the other peer waits. The check then continues in the
//! background, and its result is kept until somebody has collected it. A result that nobody comes
//! back for soon is too old to rely on, so a later question starts one more check.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, Pin, PinInfo, Replica};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use wire::custody::Verification;

use super::{Shared, Tracker};

/// How long a question waits for the check.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a question waits for a replica to be confirmed again, and how often it looks.
const RECONFIRMATION_TIMEOUT: Duration = Duration::from_millis(500);
const RECONFIRMATION_POLL_EVERY: Duration = Duration::from_millis(10);
/// How long a result waits to be collected, in addition to the time that the check took. A peer
/// that wants it asks at least every 30 s, unless it is overloaded.
const COLLECT_WITHIN: Duration = Duration::from_secs(45);
/// How long the result of a repeated check waits, so that even an overloaded peer collects it.
const COLLECT_REPEAT_WITHIN: Duration = Duration::from_hours(1);
/// How long a success is reused after it was last collected, in addition to the time that the check
/// took. The peer that releases its replica asks soon after the one that changed the allocations.
const REUSE_FOR: Duration = Duration::from_secs(30);
/// Maximum number of replicas that are read at a time.
const MAX_RUNNING: usize = 4;
/// Maximum number of results that are kept.
const MAX_KEPT: usize = 32_768;

/// The running and the recent checks.
pub(super) struct Checks {
    slots: Arc<Semaphore>,
    /// The lock is never held across an await.
    by_cid: Mutex<HashMap<Cid, Check>>,
}

/// The result of a check, once it has ended.
type Outcome = watch::Receiver<Option<Ended>>;

struct Ended {
    verification: Verification,
    at: Instant,
    took: Duration,
}

struct Check {
    outcome: Outcome,
    collected_at: Option<Instant>,
    /// Whether the result of the previous check had expired before anybody collected it.
    is_repeat: bool,
}

impl Check {
    /// Returns whether the check is running, or its result may still be given out.
    fn is_current(&self) -> bool {
        let outcome = self.outcome.borrow();
        let Some(ended) = outcome.as_ref() else {
            return true;
        };

        match self.collected_at {
            None if self.is_repeat => ended.at.elapsed() < COLLECT_REPEAT_WITHIN,
            None => ended.at.elapsed() < COLLECT_WITHIN + ended.took,
            Some(at) => {
                ended.verification == Verification::Whole && at.elapsed() < REUSE_FOR + ended.took
            }
        }
    }
}

impl Checks {
    pub(super) fn new() -> Self {
        Self {
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
            by_cid: Mutex::default(),
        }
    }

    fn current(&self, cid: &Cid) -> Option<Outcome> {
        let by_cid = self.by_cid.lock();
        let check = by_cid.get(cid).filter(|check| check.is_current())?;
        Some(check.outcome.clone())
    }

    fn insert(&self, cid: Cid, outcome: Outcome) {
        let mut by_cid = self.by_cid.lock();
        if by_cid.len() >= MAX_KEPT {
            by_cid.retain(|_, check| check.collected_at.is_none() && check.is_current());
        }
        if by_cid.len() >= MAX_KEPT {
            by_cid.retain(|_, check| check.outcome.borrow().is_none());
        }

        let previous = by_cid.get(&cid);
        let check = Check {
            outcome,
            collected_at: None,
            is_repeat: previous.is_some_and(|previous| previous.collected_at.is_none()),
        };
        by_cid.insert(cid, check);
    }

    fn on_collected(&self, cid: &Cid) {
        if let Some(check) = self.by_cid.lock().get_mut(cid) {
            check.collected_at = Some(Instant::now());
        }
    }

    /// Forgets the result for a replica that is no longer confirmed.
    fn forget_result(&self, cid: &Cid) {
        let mut by_cid = self.by_cid.lock();
        let has_ended = |check: &Check| check.outcome.borrow().is_some();
        if by_cid.get(cid).is_some_and(has_ended) {
            by_cid.remove(cid);
        }
    }
}

impl Tracker {
    /// Returns whether the daemon is the embedded IPFS node.
    pub fn has_embedded_node(&self) -> bool {
        self.shared.ipfs.is_embedded()
    }

    /// Returns whether [`Tracker::verify_replica`] has found the replica whole.
    pub async fn vouches_for(&self, cid: &Cid) -> bool {
        self.verify_replica(cid).await == Verification::Whole
    }

    /// Reads and checks all blocks of a replica, so that another peer may rely on it. A lower
    /// cluster asks its own daemons.
    pub async fn verify_replica(&self, cid: &Cid) -> Verification {
        let mut verifications = self.verify_replicas(&[*cid]).await;
        verifications.pop().unwrap_or(Verification::NotStored)
    }

    /// Like [`Tracker::verify_replica`] for up to a few dozen CIDs, in order.
    pub async fn verify_replicas(&self, cids: &[Cid]) -> Vec<Verification> {
        // The peer that asks has often just received the same write as this one.
        let deadline = Instant::now() + RECONFIRMATION_TIMEOUT;
        for cid in cids {
            while Instant::now() < deadline && self.shared.awaits_reconfirmation(cid) {
                sleep(RECONFIRMATION_POLL_EVERY).await;
            }
        }

        let statuses = self.statuses(cids).await;
        let verifications = statuses.iter().map(|status| self.verify_if_pinned(status));
        join_all(verifications.collect::<Vec<_>>()).await
    }

    async fn verify_if_pinned(&self, status: &PinInfo) -> Verification {
        let cid = &status.cid;
        match Replica::of(&status.short) {
            Replica::Confirmed => {}
            Replica::Lost => {
                self.shared.checks.forget_result(cid);
                return Verification::NotStored;
            }
            _ => return Verification::NotStored,
        }

        // Reading a large replica outlasts the question, so the check runs in the background.
        match timeout(RESPONSE_TIMEOUT, self.check_replica(cid)).await {
            Ok(verification) => verification,
            Err(_elapsed) => Verification::StillReading,
        }
    }

    /// Waits for a check of the replica, and collects its result.
    async fn check_replica(&self, cid: &Cid) -> Verification {
        match self.shared.ipfs.ensure_marker(&self.shared.peer).await {
            Ok(true) => {}
            Ok(false) => {
                return Verification::waiting(
                    "it waits for its marker to appear in its lower Go cluster, which must accept \
                     pins",
                );
            }
            Err(cause) => {
                return Verification::failed(format!(
                    "its lower Go cluster refuses its marker, so make that cluster accept pins: \
                     {cause}"
                ));
            }
        }

        let Some(mut outcome) = self.join_or_start(cid).await else {
            return Verification::NotStored;
        };
        let ended = outcome.wait_for(Option::is_some).await;
        let verification = ended
            .ok()
            .and_then(|ended| Some(ended.as_ref()?.verification.clone()));

        self.shared.checks.on_collected(cid);
        verification.unwrap_or_else(|| Verification::failed("the peer is stopping"))
    }

    /// Returns the current check of a replica, or starts one as soon as a slot is free. Returns
    /// `None` if its pin cannot be read from the pinset.
    async fn join_or_start(&self, cid: &Cid) -> Option<Outcome> {
        let checks = &self.shared.checks;
        if let Some(outcome) = checks.current(cid) {
            return Some(outcome);
        }

        let slot = Arc::clone(&checks.slots).acquire_owned().await.ok()?;
        // Another question may have started the check while this one waited.
        if let Some(outcome) = checks.current(cid) {
            return Some(outcome);
        }

        let pin = self.shared.pinset.get(cid).ok()??;
        let (done, outcome) = watch::channel(None);
        checks.insert(*cid, outcome.clone());

        let shared = Arc::clone(&self.shared);
        let check = async move {
            let began = Instant::now();
            let verification = shared.read_replica(&pin).await;
            done.send_replace(Some(Ended {
                verification,
                at: Instant::now(),
                took: began.elapsed(),
            }));
            drop(slot);
        };
        self.shared
            .tasks
            .spawn_until_stopped("tracker replica check", check);

        Some(outcome)
    }
}

impl Shared {
    async fn read_replica(&self, pin: &Pin) -> Verification {
        if self.ipfs.has_whole_leaf(pin.cid).await {
            return Verification::Whole;
        }

        match self.verify(pin).await {
            Ok(true) => Verification::Whole,
            Ok(false) => Verification::NotStored,
            Err(cause) if self.ipfs.merges_pins() => Verification::waiting(cause),
            Err(cause) => Verification::failed(cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Records a successful check that has just ended.
    fn finish_check(checks: &Checks, cid: Cid, took: Duration) {
        let (_, outcome) = watch::channel(Some(Ended {
            verification: Verification::Whole,
            at: Instant::now(),
            took,
        }));
        checks.insert(cid, outcome);
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_result_expires_but_that_of_the_repeated_check_waits() {
        let checks = Checks::new();
        let cid = Cid::default();
        let took = Duration::from_secs(3);

        finish_check(&checks, cid, took);
        advance(Duration::from_secs(40)).await;
        assert!(checks.current(&cid).is_some());
        advance(Duration::from_secs(10)).await;
        assert!(checks.current(&cid).is_none());

        finish_check(&checks, cid, took);
        advance(Duration::from_mins(50)).await;
        assert!(checks.current(&cid).is_some());
    }
}
