//! Tracks active transfers per peer, so that the connection manager does not trim busy connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a peer counts as busy after a block was exchanged with it, because more blocks may
/// follow.
const LINGER: Duration = Duration::from_secs(60);

/// The number of running transfers with one peer, and the time of the last block sent or received.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    n_transfers: AtomicUsize,
    /// The time at which a block was last sent or received. The lock is held briefly.
    last_block_at: Mutex<Option<Instant>>,
}

/// Guard that marks a peer as busy until it is dropped.
#[derive(Debug)]
pub(crate) struct Transfer(Arc<Activity>);

impl Activity {
    /// Starts a transfer, which lasts until the returned guard is dropped.
    pub(crate) fn begin(self: &Arc<Self>) -> Transfer {
        self.n_transfers.fetch_add(1, Ordering::Relaxed);
        Transfer(Arc::clone(self))
    }

    /// Records that a block was sent or received.
    pub(crate) fn record_block(&self, now: Instant) {
        *self.last_block_at.lock() = Some(now);
    }

    /// Whether a transfer is in progress, or a block was exchanged within [`LINGER`].
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        let last_block_at = *self.last_block_at.lock();
        self.n_transfers.load(Ordering::Relaxed) > 0
            || last_block_at.is_some_and(|at| now.saturating_duration_since(at) < LINGER)
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.n_transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether a protocol keeps idle streams open. Ping does. So does Bitswap, which reports activity
/// per block instead.
pub(super) fn is_long_lived(protocol: &str) -> bool {
    protocol.starts_with("/ipfs/bitswap") || protocol == crate::ping::PROTOCOL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_is_busy_during_transfer_and_after_recent_block() {
        let activity = Arc::<Activity>::default();
        let now = Instant::now();
        assert!(!activity.is_busy(now));
        let transfers = [activity.begin(), activity.begin()];
        assert!(activity.is_busy(now));
        drop(transfers);
        assert!(!activity.is_busy(now));
        activity.record_block(now);
        assert!(activity.is_busy(now + LINGER / 2) && !activity.is_busy(now + LINGER));
    }
}
