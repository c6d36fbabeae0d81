//! Bulk processing of remote pins (pins allocated to other peers), for example after a new member's
//! first snapshot.
//!
//! If the daemon holds a remote pin, it is unpinned once enough allocated peers have the content.
//! Up to [`MAX_IN_TABLE`] remote pins are in the operation table, and each costs its own requests.
//! The rest wait in the on-disk outbox. One listing of the daemon's pins shows which of them it
//! holds, and the outbox rows of all others are deleted without a request.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::Cid;
use futures::StreamExt as _;
use tracing::{debug, error};

use super::Shared;
use super::fingerprints::Fingerprints;
use super::status::{LISTED_TYPES, ListingGuard};

/// Maximum number of queued, running or failed operations for pins that are allocated to other
/// peers.
pub(super) const MAX_IN_TABLE: usize = 1024;

/// Number of outbox rows that are read at a time and acknowledged in one transaction.
const ROWS_PER_PAGE: usize = 8192;

/// Operations for other peers' pins have a limited number of slots. Loading more of them from disk
/// waits this long for half of the slots to become free, and then settles for one.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

/// Processes pins that are allocated to other peers and were left on disk because the operation
/// table was full.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        shared.remotes_spilled.notified().await;
        shared.drain_remotes().await;
    }
}

impl Shared {
    /// Returns how many operations for other peers' pins the table can hold without rejecting one.
    pub(super) fn n_remotes_max(&self) -> usize {
        MAX_IN_TABLE.min(self.n_queued_max)
    }

    /// Decides whether a pin that is allocated to other peers must wait on disk, and if so wakes
    /// the task that loads it later. Returns true if the operation table is full and has no
    /// operation for the CID yet.
    pub(super) fn spill_remote_if_full(&self, cid: &Cid) -> bool {
        let state = self.lock();
        let is_spilled =
            state.ops.n_remotes() >= self.n_remotes_max() && state.ops.get(cid).is_none();
        drop(state);
        if is_spilled {
            self.remotes_spilled.notify_one();
        }
        is_spilled
    }

    /// Returns whether the CID is in the pinset and allocated to other peers.
    pub(super) fn is_remote_pin(&self, cid: &Cid) -> bool {
        matches!(self.pinset.get(cid), Ok(Some(pin)) if pin.is_remote(&self.peer))
    }

    async fn drain_remotes(self: &Arc<Self>) {
        let listing = ListingGuard::begin(Arc::clone(self));
        let held = loop {
            match self.list_held().await {
                Ok(held) => break Arc::new(held),
                Err(cause) => {
                    debug!(target: "pintracker", "what is for other peers waits: {cause}");
                    tokio::time::sleep(self.probe_interval.to_std()).await;
                }
            }
        };

        let mut after = None;
        loop {
            self.wait_for_remotes().await;
            let shared = Arc::clone(self);
            let held = Arc::clone(&held);
            let page =
                base::task::spawn_blocking(move || shared.drain_page(after.as_deref(), &held));
            match page.await {
                Ok(Ok(Some(last))) => after = Some(last),
                Ok(Ok(None)) => break,
                Ok(Err(cause)) => {
                    error!(target: "pintracker", "reading what is left to do: {cause}");
                    break;
                }
                // A join error means that the runtime is shutting down.
                Err(_) => break,
            }
        }

        drop(listing);
    }

    /// Waits until half of the operation slots for other peers' pins are free, so that the outbox
    /// is not read again for each free slot. Operations that keep failing may occupy more than
    /// half, so after a timeout one free slot is enough.
    async fn wait_for_remotes(&self) {
        let fewer_than = |n_remotes| async move {
            while self.lock().ops.n_remotes() >= n_remotes {
                self.remote_finished.notified().await;
            }
        };

        let half_free = fewer_than(self.n_remotes_max().div_ceil(2));
        if tokio::time::timeout(DRAIN_TIMEOUT, half_free)
            .await
            .is_err()
        {
            fewer_than(self.n_remotes_max()).await;
        }
    }

    async fn list_held(&self) -> Result<Fingerprints, kubo::Error> {
        let mut held = Fingerprints::default();
        let mut listed = self.ipfs.pin_ls(LISTED_TYPES);
        while let Some(item) = listed.next().await {
            let (cid, status) = item?;
            held.insert(&cid, status.to_tracker_status());
        }
        Ok(held)
    }

    /// Processes the pins in one page of the outbox that are allocated to other peers. Deletes the
    /// rows of those that the daemon does not hold, and queues the others while there is capacity.
    /// Returns the key to continue after, or `None` at the end.
    fn drain_page(
        &self,
        after: Option<&[u8]>,
        held: &Fingerprints,
    ) -> Result<Option<Vec<u8>>, store::Error> {
        let (rows, last) = self.outbox.rows(after, ROWS_PER_PAGE)?;
        let mut acked = Vec::new();
        let mut stopped_at = None;
        let mut before = after.map(<[u8]>::to_vec);

        for (key, cid, row) in rows {
            if row.failure.is_none() && self.is_remote_pin(&cid) {
                let state = self.lock();
                let is_known = state.ops.get(&cid).is_some();
                let has_capacity = state.ops.n_remotes() < self.n_remotes_max();
                let may_be_held = held.get(&cid).is_some() || state.ops.may_have_finished(&cid);
                drop(state);
                let may_be_held = may_be_held || self.remembers_replica(&cid);

                if !is_known && !may_be_held {
                    acked.push((key.clone(), row.noted_by));
                } else if !is_known && has_capacity {
                    self.sync(&cid, None);
                } else if !is_known {
                    stopped_at = Some(before.unwrap_or_default());
                    break;
                }
            }
            before = Some(key);
        }

        self.outbox.ack_now(&acked)?;
        Ok(stopped_at.or(last))
    }
}
