//! Tracks active transfers per peer, so that the connection manager does not trim busy connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a peer counts as busy after a block was exchanged with it, because more blocks may
/// follow.
const LINGER: Duration = Duration::from_secs(60);

/// How long a public DHT server counts as busy after a request, because the next lookup would dial it
/// again. It is as long as the grace period of a new connection.
const LOOKUP_LINGER: Duration = Duration::from_secs(20);

/// The number of running transfers with one peer, and until when earlier ones keep it busy.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    n_transfers: AtomicUsize,
    /// The lock is held briefly.
    busy_until: Mutex<Option<Instant>>,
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
        self.extend(now + LINGER);
    }

    /// Records that this node has sent the peer a request of the public DHT.
    pub(crate) fn record_lookup(&self, now: Instant) {
        self.extend(now + LOOKUP_LINGER);
    }

    /// Whether a transfer is in progress, or has ended recently.
    pub(crate) fn is_busy(&self, now: Instant) -> bool {
        let busy_until = *self.busy_until.lock();
        self.n_transfers.load(Ordering::Relaxed) > 0 || busy_until.is_some_and(|until| now < until)
    }

    fn extend(&self, until: Instant) {
        let mut busy_until = self.busy_until.lock();
        *busy_until = Some(until).max(*busy_until);
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.n_transfers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Whether a protocol keeps idle streams open. Ping and the metrics of followers do. So does
/// Bitswap, which reports activity per block instead.
pub(super) fn is_long_lived(protocol: &str) -> bool {
    protocol.starts_with("/ipfs/bitswap")
        || [crate::ping::PROTOCOL, wire::hub::PROTOCOL].contains(&protocol)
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

    #[test]
    fn lookup_keeps_a_peer_busy_and_does_not_shorten_the_time_of_a_block() {
        let now = Instant::now();
        let activity = Activity::default();

        activity.record_lookup(now);
        assert!(activity.is_busy(now) && !activity.is_busy(now + LOOKUP_LINGER));

        activity.record_block(now);
        activity.record_lookup(now);
        assert!(activity.is_busy(now + LOOKUP_LINGER));
    }
}
