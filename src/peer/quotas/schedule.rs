//! When each of a guest's unmeasured claims is looked at next.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cluster_types::Cid;
use cluster_types::backoff::Policy;
use tokio::time::Instant;

/// The pauses between the attempts to measure a claim.
const BACKOFF: Policy = Policy::new(Duration::from_secs(5), Duration::from_mins(10));

/// The unmeasured claims of one guest.
#[derive(Default)]
pub(super) struct Schedule {
    claims: HashMap<Cid, Slot>,
    /// The claims that are not being measured. Those without a time come first.
    queue: BTreeSet<(Option<Instant>, Cid)>,
}

#[derive(Clone, Copy)]
struct Slot {
    due_at: Option<Instant>,
    n_attempts: u32,
}

impl Schedule {
    /// Adds a claim, unless it is there. An urgent one goes ahead of the others.
    pub(super) fn insert(&mut self, cid: Cid, is_urgent: bool) {
        if self.claims.contains_key(&cid) {
            return;
        }

        let due_at = (!is_urgent).then(|| Instant::now() + BACKOFF.first());
        let n_attempts = 0;
        self.claims.insert(cid, Slot { due_at, n_attempts });
        self.queue.insert((due_at, cid));
    }

    pub(super) fn remove(&mut self, cid: &Cid) {
        if let Some(slot) = self.claims.remove(cid) {
            self.queue.remove(&(slot.due_at, *cid));
        }
    }

    /// Takes a claim that is due, and returns it with the number of earlier attempts.
    pub(super) fn take_due(&mut self) -> Option<(Cid, u32)> {
        let (due_at, cid) = *self.queue.first()?;
        if due_at > Some(Instant::now()) {
            return None;
        }

        self.queue.pop_first();
        Some((cid, self.claims.get(&cid)?.n_attempts))
    }

    /// Puts a taken claim back after an attempt, unless it has been measured or removed.
    pub(super) fn postpone(&mut self, cid: Cid) {
        let Some(slot) = self.claims.get_mut(&cid) else {
            return;
        };
        // The claim has been made anew during the attempt.
        if self.queue.contains(&(slot.due_at, cid)) {
            return;
        }

        slot.due_at = Some(Instant::now() + BACKOFF.delay(slot.n_attempts));
        slot.n_attempts = slot.n_attempts.saturating_add(1);
        self.queue.insert((slot.due_at, cid));
    }
}
