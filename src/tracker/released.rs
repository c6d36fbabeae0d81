//! Deprecated methods that earlier releases made public.

use std::collections::HashSet;

use cluster_types::{Cid, Pin};

use crate::{ReportedReplicas, Tracker, Unprotected};

impl Tracker {
    /// Pins whatever the cluster needs of the daemon's unpinned blocks.
    #[deprecated(note = "use `pin_needed`")]
    pub async fn prepare_collection(&self, reported: &ReportedReplicas) -> Result<(), Unprotected> {
        self.pin_needed(reported).await.map(drop)
    }

    /// Like [`Self::pin_needed`], but returns only the pins.
    #[deprecated(note = "use `pin_needed`")]
    pub async fn protect_all(&self, reported: &ReportedReplicas) -> Result<Vec<Pin>, Unprotected> {
        let dags = self.pin_needed(reported).await?;
        Ok(dags.into_iter().map(|dag| dag.pin).collect())
    }

    /// Like [`Self::pin_missed`], but returns only the pins.
    #[deprecated(note = "use `pin_missed`")]
    pub async fn protect_missed(&self, cids: HashSet<Cid>) -> Result<Vec<Pin>, Unprotected> {
        let dags = self.pin_missed(cids).await?;
        Ok(dags.into_iter().map(|dag| dag.pin).collect())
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
