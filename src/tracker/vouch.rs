//! Verifies a replica before another peer releases its own, because corruption stays unnoticed
//! until a block is read.
//!
//! A large replica takes longer to read than the other peer waits. The check then continues in the
//! background, and its result is kept until somebody has collected it. A result that nobody comes
//! back for soon is too old to rely on, so a later question starts one more check.

use std::sync::Arc;
use std::time::Duration;

use base::checks::{self, Collected, Ended};
use cluster_types::{Cid, PinInfo, Replica};
use futures::future::join_all;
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

/// The running and the recent checks of this peer's replicas.
pub(super) type Checks = checks::Checks<Cid, Verification>;

pub(super) fn new_checks() -> Checks {
    Checks::new("tracker replica check", is_valid)
}

fn is_valid(ended: &Ended<Verification>, collected: Collected) -> bool {
    match collected {
        Collected::NotYet => ended.at.elapsed() < COLLECT_WITHIN + ended.took,
        Collected::NorPrevious => ended.at.elapsed() < COLLECT_REPEAT_WITHIN,
        Collected::At(at) => {
            ended.result == Verification::Whole && at.elapsed() < REUSE_FOR + ended.took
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

        let cid = *cid;
        let shared = Arc::clone(&self.shared);
        let read = Box::pin(async move { shared.read_replica(&cid).await });

        let checks = &self.shared.checks;
        let verification = checks.collect(&self.shared.tasks, cid, read).await;
        verification.unwrap_or_else(|| Verification::failed("the peer is stopping"))
    }
}

impl Shared {
    async fn read_replica(&self, cid: &Cid) -> Verification {
        let Ok(Some(pin)) = self.pinset.get(cid) else {
            return Verification::NotStored;
        };
        if self.ipfs.has_whole_leaf(pin.cid).await {
            return Verification::Whole;
        }

        match self.verify(&pin).await {
            Ok(true) => Verification::Whole,
            Ok(false) => Verification::NotStored,
            Err(cause) if self.ipfs.merges_pins() => Verification::waiting(cause),
            Err(cause) => Verification::failed(cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use base::task::Tasks;

    use super::*;

    /// Asks about a replica that takes 3 s to read, and again after each of `pauses`. Returns
    /// whether the last question has got a result in time.
    async fn has_result_after(pauses: &[Duration]) -> bool {
        let tasks = Tasks::new();
        let checks = new_checks();
        let ask = || {
            let read = Box::pin(async {
                sleep(Duration::from_secs(3)).await;
                Verification::Whole
            });
            timeout(
                RESPONSE_TIMEOUT,
                checks.collect(&tasks, Cid::default(), read),
            )
        };

        for pause in pauses {
            assert!(ask().await.is_err());
            sleep(*pause).await;
        }
        ask().await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn abandoned_result_expires_but_that_of_the_repeated_check_waits() {
        let too_late = Duration::from_secs(50);

        assert!(has_result_after(&[Duration::from_secs(40)]).await);
        assert!(!has_result_after(&[too_late]).await);
        assert!(has_result_after(&[too_late, Duration::from_mins(50)]).await);
    }
}
