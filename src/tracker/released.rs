//! Deprecated methods that earlier releases made public.

use cluster_types::{Cid, Pin};

use crate::{ReportedReplicas, Tracker, Unprotected};

impl Tracker {
    /// Pins whatever the cluster needs of the daemon's unpinned blocks.
    #[deprecated(note = "use `protect_all`")]
    pub async fn prepare_collection(&self, reported: &ReportedReplicas) -> Result<(), Unprotected> {
        self.protect_all(reported).await.map(drop)
    }

    /// Reconciles the IPFS daemon with a pin that was written to the pinset.
    #[deprecated(note = "use `sync_written`")]
    pub async fn track(&self, pin: Pin) {
        self.sync_written(pin);
    }

    /// Reconciles the IPFS daemon with a CID that was removed from the pinset.
    #[deprecated(note = "use `sync`")]
    pub async fn untrack(&self, cid: Cid) {
        self.sync(&cid);
    }
}
