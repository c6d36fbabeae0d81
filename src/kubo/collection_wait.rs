//! Waits for the end of the daemon's garbage collection, during which it pins nothing.
//!
//! Kubo does not say whether it is collecting. But a `dag/import` without roots does nothing except
//! take the GC lock, so it responds when the collection has ended.

use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_types::{Block, Cid};
use multihash_codetable::Code;
use tokio::time::{sleep, timeout};

use super::empty_block::empty_block;
use super::request::Limit;
use super::{Client, Error, GcLock};

/// A request for the GC lock that takes longer than this may be waiting for a collection.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// How long a daemon that is not collecting may take to report the lock. A reverse proxy may never
/// pass that report on.
const REPORT_TIMEOUT: Duration = Duration::from_secs(9);

/// Interval at which a waiting request checks that the daemon still responds.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Counts a request for as long as it waits for a collection.
struct Waiter<'a>(&'a AtomicUsize);

impl<'a> Waiter<'a> {
    fn new(n_waiters: &'a AtomicUsize) -> Self {
        n_waiters.fetch_add(1, Ordering::Relaxed);
        Self(n_waiters)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Client {
    /// Like [`Client::lock_gc`], but waits for a collection however long that takes. Fails if the
    /// daemon stops responding meanwhile.
    pub async fn wait_for_gc_lock(&self) -> Result<GcLock, Error> {
        let overdue = async {
            sleep(BLOCKED_AFTER).await;
            Box::pin(self.outlast_collection()).await?;
            sleep(REPORT_TIMEOUT).await;
            Ok(self.without_gc_lock())
        };

        tokio::select! {
            biased;
            lock = self.lock_gc_within(Limit::NONE) => Ok(lock),
            unlocked = overdue => unlocked,
        }
    }

    /// Waits until the daemon is not collecting, and returns whether it was. Fails if it stops
    /// responding meanwhile.
    pub async fn outlast_collection(&self) -> Result<bool, Error> {
        // A refusal of the request ends the wait too, and the caller's next request reports it.
        let mut probe = pin!(self.post_import(&[], &[], Limit::NONE));
        if timeout(BLOCKED_AFTER, &mut probe).await.is_ok() {
            return Ok(false);
        }

        let _waiter = Waiter::new(&self.inner.n_collection_waiters);
        tokio::select! {
            biased;
            _response = probe => Ok(true),
            cause = self.find_silence() => Err(cause),
        }
    }

    /// Keeps an unpinned block in memory while the daemon collects, and then stores it again.
    /// Returns whether there was a collection.
    pub async fn carry_through_collection(&self, cid: Cid) -> Result<bool, Error> {
        let block = Block {
            cid,
            data: self.read_block(&cid).await?,
            is_spare: false,
        };

        let was_collecting = Box::pin(self.outlast_collection()).await?;
        if was_collecting {
            self.put_blocks(vec![block]).await?;
        }
        Ok(was_collecting)
    }

    /// Returns whether a request is waiting for the daemon's collection.
    pub fn is_collecting(&self) -> bool {
        self.inner.n_collection_waiters.load(Ordering::Relaxed) > 0
    }

    /// Resolves only if the daemon leaves a request unanswered that needs no lock.
    async fn find_silence(&self) -> Error {
        let block = empty_block(Code::Sha2_256);
        let path = format!("block/stat?arg={block}&offline=true");
        loop {
            match self.request(&path).await {
                Ok(_) | Err(Error::Daemon { .. } | Error::Refused { .. }) => {}
                Err(cause) => return cause,
            }
            sleep(CHECK_EVERY).await;
        }
    }
}
