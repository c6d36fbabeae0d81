//! Deprecated methods that earlier releases made public.

use cluster_types::{Cid, Pin};

use crate::Tracker;

impl Tracker {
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
