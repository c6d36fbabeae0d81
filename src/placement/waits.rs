//! Remembers why the pins of drained peers are waiting in the controller, so that a drain can say
//! so.

use std::collections::HashMap;

use cluster_types::{Cid, PeerId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::inquiry::Explanation;

/// The waiting pins. The controller bounds their number. The lock is never held across an await.
#[derive(Default)]
pub(super) struct Waits(Mutex<HashMap<Cid, Wait>>);

struct Wait {
    since: Instant,
    /// The drained peers that the pin is allocated to.
    leaving: Vec<PeerId>,
    explanation: Explanation,
}

/// The entry of one pin, which is removed when this is dropped.
pub(super) struct Entry<'a> {
    waits: &'a Waits,
    cid: Cid,
}

impl Waits {
    pub(super) const fn entry(&self, cid: Cid) -> Entry<'_> {
        Entry { waits: self, cid }
    }

    /// Returns how many pins of a drained peer need the operator, and the reason for the pin that
    /// has waited longest. A stuck pin comes before the others.
    pub(super) fn of(&self, peer: &PeerId) -> (u64, Option<String>) {
        let waits = self.0.lock();
        let own = || waits.iter().filter(|(_, wait)| wait.leaving.contains(peer));

        let n_stuck = own().filter(|(_, wait)| wait.explanation.is_stuck).count();
        let first = own().min_by_key(|(cid, wait)| (!wait.explanation.is_stuck, wait.since, *cid));
        let reason = first.map(|(_, wait)| wait.explanation.text.clone());
        (n_stuck as u64, reason)
    }
}

impl Entry<'_> {
    pub(super) fn set(&self, since: Instant, leaving: Vec<PeerId>, explanation: Explanation) {
        let wait = Wait {
            since,
            leaving,
            explanation,
        };
        self.waits.0.lock().insert(self.cid, wait);
    }

    pub(super) fn clear(&self) {
        self.waits.0.lock().remove(&self.cid);
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        self.clear();
    }
}
