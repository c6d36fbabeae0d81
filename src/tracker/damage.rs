//! Follows the embedded IPFS node's list of pins that lack blocks, or a lower cluster's list of
//! lost pins.
//!
//! The node finds damage and fetches the missing blocks itself, so the tracker reads no DAG. While
//! a pin is listed, its operation is marked as damaged and cannot succeed. The replica therefore
//! does not count as confirmed, although the node still reports the pin. Once the pin has left the
//! list, the operation is retried at once.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::Cid;
use cluster_types::go::time::Time;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::error;
use wire::replicas::{BEING_FETCHED, LOST_BELOW, Reason};

use super::operation::Resumed;
use super::retry::{Cause, Failure};
use super::{Shared, Tracker};

/// Minimum time between two updates. Each compares the whole list, which is long after the loss of
/// a disk.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the failure of a pin that is on the list.
pub(super) fn failure(ipfs: &kubo::Client) -> Failure {
    let (reason, text) = if ipfs.is_cluster() {
        (Reason::LostBelow, LOST_BELOW)
    } else {
        (Reason::BeingFetched, BEING_FETCHED)
    };

    Failure {
        cause: Cause::Damaged,
        reason,
        text: text.to_owned(),
    }
}

/// Returns whether a pin was on the list before a restart. It is retried at once, because its disk
/// may be back.
pub(super) fn was_listed(row: &Resumed) -> bool {
    matches!(
        row.retry_state.reason,
        Reason::BeingFetched | Reason::LostBelow
    )
}

impl Tracker {
    /// Follows the IPFS node's list of the pins that lack blocks, starting with its current value.
    /// Call this only once.
    pub fn follow_damaged_pins(&self, mut list: watch::Receiver<Arc<[Cid]>>) {
        self.shared.ipfs.set_embedded();

        let shared = Arc::clone(&self.shared);
        self.shared
            .tasks
            .spawn_until_stopped("tracker damaged pins", async move {
                loop {
                    let roots = Arc::clone(&list.borrow_and_update());
                    shared.set_damaged(roots).await;
                    tokio::time::sleep(MIN_UPDATE_INTERVAL).await;
                    if list.changed().await.is_err() {
                        return;
                    }
                }
            });
    }
}

impl Shared {
    /// Replaces the list of damaged pins.
    pub(super) async fn set_damaged(self: &Arc<Self>, roots: Arc<[Cid]>) {
        let shared = Arc::clone(self);
        let stop = self.tasks.token();
        // The blocking task is cancelled if the runtime is shutting down.
        let _ = base::task::spawn_blocking(move || shared.update_damaged(&roots, &stop)).await;
    }

    /// Replaces the list of damaged pins, and updates the operations of those that entered or left
    /// it. Performs blocking I/O.
    fn update_damaged(&self, roots: &[Cid], stop: &CancellationToken) {
        let listed: Arc<HashSet<Cid>> = Arc::new(roots.iter().copied().collect());
        let before = std::mem::replace(&mut self.lock().damaged, Arc::clone(&listed));

        for cid in listed
            .difference(&before)
            .take_while(|_| !stop.is_cancelled())
        {
            self.on_listed(cid);
        }
        for cid in before.difference(&listed) {
            self.lock().ops.clear_damage(cid, Time::now());
        }

        self.next_retry_changed.notify_one();
    }

    /// Gives a listed pin an operation that is marked as damaged, if the pin is allocated to this
    /// peer.
    fn on_listed(&self, cid: &Cid) {
        match self.pinset.get(cid) {
            Ok(Some(pin)) if self.status_by_pin(&pin).is_none() => {}
            Ok(_) => return,
            Err(cause) => return error!(target: "pintracker", %cid, "{cause}"),
        }

        if self.lock().ops.mark_damaged(cid) {
            return;
        }

        // If the pin has an outbox row, its operation must carry that row's version in order to
        // delete it later.
        self.sync_within(cid, None, usize::MAX);
        if !self.lock().ops.mark_damaged(cid) {
            self.on_damaged(*cid, failure(&self.ipfs));
        }
    }
}

#[cfg(test)]
mod tests {
    use store::outbox;

    use super::*;

    fn resume(text: &str) -> Resumed {
        let failure = outbox::Failure {
            kind: 0,
            cause: Cause::Damaged.number(),
            is_damaged: true,
            n_attempts: 1,
            n_failures: 1,
            since: 0,
            failed_at: 0,
            next_at: 0,
            reason: format!("blocks are missing or damaged in the IPFS daemon: {text}, attempt 1"),
        };
        Resumed::new(1, failure)
    }

    #[test]
    fn a_stored_row_gets_its_reason_from_its_message() {
        for (text, reason, is_listed) in [
            (LOST_BELOW, Reason::LostBelow, true),
            (BEING_FETCHED, Reason::BeingFetched, true),
            ("could not find QmX", Reason::Other, false),
        ] {
            let row = resume(text);

            assert_eq!(row.retry_state.reason, reason);
            assert_eq!(was_listed(&row), is_listed);
        }
    }
}
