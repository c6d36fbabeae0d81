//! Counts an upload against the quota of its guest.

use std::sync::Arc;

use cluster_api::Result;
use cluster_types::{FileInfo, PeerId, Pin, PinType};
use tokio::sync::Semaphore;

use crate::ipfs::daemons::Daemons;
use crate::quotas::{DagWalk, Hold, Reading, Reservation};

/// The part of a quota that one upload uses.
pub(super) struct UploadQuota {
    reservation: Reservation,
    /// Makes the roots of a CAR file wait for each other's measurement, which takes memory.
    turn: Semaphore,
}

impl UploadQuota {
    pub(super) const fn new(reservation: Reservation) -> Self {
        Self {
            reservation,
            turn: Semaphore::const_new(1),
        }
    }

    pub(super) fn count_block(&self, n_bytes: u64) -> Result<()> {
        let grown = self.reservation.grow(n_bytes);
        grown.map_err(|excess| self.reservation.refusal(excess))
    }

    /// Counts a root before it is pinned. The importer has described it as `file`, unless it is
    /// from a CAR file, which `holder` has stored.
    pub(super) async fn hold_root(
        &self,
        pin: &Pin,
        file: Option<&FileInfo>,
        daemons: &Arc<Daemons>,
        holder: PeerId,
    ) -> Result<Hold> {
        let n_bytes = match file.and_then(|file| file.dag_size) {
            Some(n_bytes) => Some(n_bytes),
            // A sharded CAR file has one root, and must be complete.
            None if pin.pin_type == PinType::Meta => Some(self.reservation.n_bytes()),
            None => {
                let _turn = self.turn.acquire().await;
                let walk = DagWalk::new(daemons, Reading::Stored(holder), pin.cid);
                // A DAG that lacks blocks is measured later, like a pin by CID.
                walk.total(self.reservation.limit()).await.ok()
            }
        };

        let hold = match n_bytes {
            Some(n_bytes) => self.reservation.hold(pin.cid, n_bytes),
            None => self.reservation.hold_pending(pin.cid),
        };
        hold.map_err(|excess| self.reservation.refusal(excess))
    }
}
