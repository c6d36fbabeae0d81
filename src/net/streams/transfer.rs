//! Which peers exchange something: their connections are not the ones to close when there are too many.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a peer that blocks went to or came from counts as busy: the next one may be on its way.
const LINGER: Duration = Duration::from_secs(60);

/// What is exchanged with one peer.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    n_transfers: AtomicUsize,
    /// When the last block came or went. Taken for a moment.
    moved_at: Mutex<Option<Instant>>,
}

/// One exchange, for as long as it lives.
#[derive(Debug)]
pub(crate) struct Transfer(Arc<Activity>);

impl Activity {
    /// An exchange begins.
    pub(crate) fn begin(self: &Arc<Self>) -> Transfer {
        self.n_transfers.fetch_add(1, Ordering::Relaxed);
        Transfer(Arc::clone(self))
    }

    /// A block came or went.
    pub(crate) fn moved(&self, now: Instant) {
        *self.moved_at.lock() = Some(now);
    }

    /// Whether something is being exchanged.
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        let moved_at = *self.moved_at.lock();
        self.n_transfers.load(Ordering::Relaxed) > 0
            || moved_at.is_some_and(|at| now.saturating_duration_since(at) < LINGER)
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.n_transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether streams of a protocol stay open without data: bitswap's do, and report each block instead.
pub(super) fn is_long_lived(protocol: &str) -> bool {
    protocol.starts_with("/ipfs/bitswap")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_busy_during_a_transfer_and_a_while_after_a_block() {
        let (activity, now) = (Arc::<Activity>::default(), Instant::now());
        assert!(!activity.is_busy(now));
        let transfers = [activity.begin(), activity.begin()];
        assert!(activity.is_busy(now));
        drop(transfers);
        assert!(!activity.is_busy(now));
        activity.moved(now);
        assert!(activity.is_busy(now + LINGER / 2) && !activity.is_busy(now + LINGER));
    }
}
