//! Pins that were aborted while the daemon was working on them.
//!
//! The daemon notices a closed request only after a delay. If the last block arrives during that
//! delay, the daemon creates the pin after the following unpin has found nothing to remove. The
//! unpin of such a CID therefore keeps its outbox row, and is repeated a few seconds later or after
//! a restart.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::Cid;
use cluster_types::go::time::Time;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use super::Shared;
use super::operation::{Kind, Operation, Phase};

/// How long the daemon may keep working on a pin request after the client has aborted it.
const ABORT_GRACE: Duration = Duration::from_secs(3);

/// Maximum number of aborted pins that wait to be unpinned a second time. Further aborted pins may
/// stay pinned in the IPFS daemon; `orphans ls --all` lists them.
const MAX_WAITING: usize = 10_000;

#[derive(Default)]
struct Waiting {
    by_deadline: VecDeque<(Instant, Cid)>,
    cids: HashSet<Cid>,
}

/// The CIDs of aborted pins that must be unpinned a second time, and when.
#[derive(Default)]
pub(super) struct AbortedPins {
    /// The scheduled unpins. The lock is never held across an await.
    waiting: Mutex<Waiting>,
    added: Notify,
}

impl AbortedPins {
    /// Call this just before an unpin replaces `operation`. If `operation` is a pin that the IPFS
    /// daemon may still complete despite being aborted, this schedules a second unpin.
    pub(super) fn on_replaced(&self, operation: &Operation) {
        let was_requested = operation.n_attempts > 0 || operation.n_yields > 0;
        let age = Time::now()
            .unix_nanos()
            .saturating_sub(operation.changed_at.unix_nanos());
        let is_recent = u128::try_from(age).is_ok_and(|age| age < ABORT_GRACE.as_nanos());
        let may_complete = operation.phase == Phase::InProgress || was_requested && is_recent;
        if operation.kind != Kind::Pin || !may_complete {
            return;
        }

        let mut waiting = self.waiting.lock();
        if waiting.cids.len() >= MAX_WAITING {
            return;
        }

        let cid = operation.pin.cid;
        if !waiting.cids.insert(cid) {
            waiting.by_deadline.retain(|(_, other)| *other != cid);
        }
        waiting
            .by_deadline
            .push_back((Instant::now() + ABORT_GRACE, cid));
        self.added.notify_one();
    }

    /// Whether the daemon may still complete an aborted pin of this CID.
    pub(super) fn contains(&self, cid: &Cid) -> bool {
        self.waiting.lock().cids.contains(cid)
    }

    /// Waits until the next aborted pin is due for its second unpin, and returns its CID.
    async fn next(&self) -> Cid {
        loop {
            let first = self.waiting.lock().by_deadline.front().copied();
            let Some((deadline, cid)) = first else {
                self.added.notified().await;
                continue;
            };
            sleep_until(deadline).await;

            let mut waiting = self.waiting.lock();
            let unchanged = waiting
                .by_deadline
                .pop_front_if(|front| *front == (deadline, cid));
            if unchanged.is_some() {
                waiting.cids.remove(&cid);
                return cid;
            }
        }
    }
}

/// Unpins each aborted pin a second time when its delay has passed, in case the daemon completed it
/// late. Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        let cid = shared.aborted_pins.next().await;
        let is_tracked = shared.lock().ops.get(&cid).is_some();
        if !is_tracked {
            shared.sync(&cid, None);
        }
    }
}
