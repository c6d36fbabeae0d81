//! Marks existing pin operations whose content the IPFS node reports as damaged or repaired.

use cluster_types::Cid;
use cluster_types::go::time::Time;

use super::super::operation::{Kind, OpId, Phase};
use super::Ops;

impl Ops {
    /// Records that the daemon's pin lacks blocks. Returns false if the CID has no pin operation.
    pub(in super::super) fn mark_damaged(&mut self, cid: &Cid) -> bool {
        self.pin_id(cid)
            .and_then(|id| self.change(id, |operation| operation.is_damaged = true))
            .is_some()
    }

    /// Records that the daemon's pin no longer lacks blocks, and ends the backoff of its operation.
    /// The retry is an ordinary pin request, which does not read the DAG.
    pub(in super::super) fn clear_damage(&mut self, cid: &Cid, now: Time) {
        if let Some(id) = self.pin_id(cid) {
            self.change(id, |operation| operation.is_damaged = false);
        }
        self.end_backoff(cid, now);
    }

    /// Makes the retry of a failed pin due.
    pub(in super::super) fn end_backoff(&mut self, cid: &Cid, now: Time) {
        let Some(id) = self.pin_id(cid) else { return };
        self.change(id, |operation| {
            if let (Phase::Failed, Some(retry_state)) =
                (operation.phase, &mut operation.retry_state)
            {
                retry_state.next_at = Some(now);
            }
        });
    }

    fn pin_id(&self, cid: &Cid) -> Option<OpId> {
        self.get(cid)
            .filter(|operation| operation.kind == Kind::Pin)
            .and(self.id(cid))
    }
}
