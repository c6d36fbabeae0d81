//! Serialises the writes of each CID on this peer.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_types::Cid;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One semaphore for each CID that is being written. The mutex is never held across an await.
#[derive(Default)]
pub(super) struct CidLocks(Mutex<HashMap<Cid, Arc<Semaphore>>>);

/// The right to write one CID. Dropping it lets the next request continue.
pub(super) struct CidGuard<'a> {
    locks: &'a CidLocks,
    cid: Cid,
    permit: Option<OwnedSemaphorePermit>,
}

impl CidLocks {
    pub(super) fn is_held(&self, cid: &Cid) -> bool {
        self.0.lock().contains_key(cid)
    }

    pub(super) async fn lock(&self, cid: Cid) -> CidGuard<'_> {
        let mut guard = CidGuard {
            locks: self,
            cid,
            permit: None,
        };
        let semaphore = Arc::clone(
            self.0
                .lock()
                .entry(cid)
                .or_insert_with(|| Arc::new(Semaphore::new(1))),
        );

        // Acquiring fails only if the semaphore is closed, which never happens.
        guard.permit = semaphore.acquire_owned().await.ok();
        guard
    }
}

impl Drop for CidGuard<'_> {
    fn drop(&mut self) {
        self.permit = None;

        let mut locks = self.locks.0.lock();
        if locks
            .get(&self.cid)
            .is_some_and(|semaphore| Arc::strong_count(semaphore) == 1)
        {
            locks.remove(&self.cid);
        }
    }
}
