//! Starts the pins for which a client waits ahead of all queued ones.
//!
//! They have workers of their own, because the others may be busy with a repair for hours, and a
//! download that is interrupted must first read again what it has fetched.

use cluster_types::Cid;

use super::Tracker;
use super::ops::Lane;

impl Tracker {
    /// Moves a queued pin to the front, because the response to its write waits for this replica.
    /// Returns whether the pin was queued.
    #[doc(hidden)]
    pub fn expedite(&self, cid: &Cid) -> bool {
        let shared = &self.shared;
        let may_be_spilled = {
            let state = shared.lock();
            state.spill.has_spilled && state.ops.get(cid).is_none()
        };
        if may_be_spilled {
            shared.sync_within(cid, None, usize::MAX);
        }

        let is_queued = shared.lock().ops.expedite(cid);
        if is_queued {
            shared.waiters(Lane::Awaited).notify_one();
        }
        is_queued
    }
}
