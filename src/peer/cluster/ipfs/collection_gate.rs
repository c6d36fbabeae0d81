//! The gate that every garbage collection of this peer's daemon must pass.
//!
//! A collector keeps only what the daemon has pinned. So the peer must first know the current
//! pinset ([`PinsetSync::require_current`]), and the daemon must then pin what that pinset needs
//! ([`Tracker::prepare_collection`]).
//!
//! ```text
//!   REST API, proxy, other peers ─► Repos::gc_local ─┬─► CollectionGate
//!   the embedded node's own collections ─────────────┘
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::api::phrases::GC_REFUSED;
use cluster_types::backoff::Policy;
use tokio::time::{Instant, sleep};
use tracker::{Tracker, Unprotected};

use crate::cluster::handles::Handles;
use crate::cluster::internal_error;
use crate::pinset_sync::PinsetSync;
use crate::placement::Placement;

/// The pauses between two attempts to pass.
const BACKOFF: Policy = Policy::new(Duration::from_millis(100), Duration::from_secs(2));

/// Decides whether this peer's daemon may collect garbage.
pub(crate) struct CollectionGate {
    sync: Arc<PinsetSync>,
    placement: Placement,
    tracker: Tracker,
    n_permits: AtomicUsize,
}

/// Permission for one collection. It is held until the collection ends.
pub(crate) struct CollectionPermit<'a>(&'a CollectionGate);

/// Why an attempt to pass has failed.
enum Obstacle {
    /// The daemon is down, so it could not collect either.
    Unreachable(kubo::Error),
    /// A collection could delete needed content. The text says why, and what to do.
    Unsafe(String),
}

impl CollectionGate {
    pub(crate) fn new(handles: &Handles) -> Arc<Self> {
        Arc::new(Self {
            sync: Arc::clone(&handles.sync),
            placement: handles.placement.clone(),
            tracker: handles.tracker.clone(),
            n_permits: AtomicUsize::new(0),
        })
    }

    /// Waits until a collection is safe. No attempt starts after `timeout`, but one that is running
    /// is not interrupted, because restoring many pins takes long.
    pub(crate) async fn pass(&self, timeout: Duration) -> Result<CollectionPermit<'_>> {
        let deadline = Instant::now() + timeout;
        let mut backoff = BACKOFF.start();

        while let Err(obstacle) = self.prepare().await {
            let pause = backoff.next_delay();
            match obstacle {
                Obstacle::Unreachable(cause) => return Err(internal_error(cause)),
                Obstacle::Unsafe(reason) if Instant::now() + pause > deadline => {
                    return Err(Error::internal(format!("{GC_REFUSED}: {reason}")));
                }
                Obstacle::Unsafe(_) => sleep(pause).await,
            }
        }

        self.n_permits.fetch_add(1, Ordering::Relaxed);
        Ok(CollectionPermit(self))
    }

    /// Like [`Self::pass`], for the embedded node. It also asks about a collection that this peer
    /// has requested, which has passed already.
    pub(crate) async fn pass_for_node(&self, timeout: Duration) -> Result<()> {
        if self.n_permits.load(Ordering::Relaxed) > 0 {
            return Ok(());
        }
        self.pass(timeout).await.map(drop)
    }

    async fn prepare(&self) -> Result<(), Obstacle> {
        let members = self.placement.membership().members();
        let current = self.sync.require_current(&members).await;
        current.map_err(|cause| Obstacle::Unsafe(cause.message))?;

        match self.tracker.prepare_collection().await {
            Ok(()) => Ok(()),
            Err(Unprotected::Daemon(cause @ kubo::Error::Unreachable { .. })) => {
                Err(Obstacle::Unreachable(cause))
            }
            Err(cause) => Err(Obstacle::Unsafe(cause.to_string())),
        }
    }
}

impl Drop for CollectionPermit<'_> {
    fn drop(&mut self) {
        self.0.n_permits.fetch_sub(1, Ordering::Relaxed);
    }
}
