//! Logs the progress of a long download.

use std::time::Duration;

use cluster_types::PeerId;
use tokio::time::Instant;
use tracing::info;

/// Minimum interval between two messages about one download.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Counts the items of one download.
pub(super) struct Progress {
    peer: PeerId,
    /// What the items are, in the plural.
    items: &'static str,
    n_received: u64,
    n_expected: Option<u64>,
    logged_at: Instant,
}

impl Progress {
    pub(super) fn new(peer: PeerId, items: &'static str, n_expected: Option<u64>) -> Self {
        Self {
            peer,
            items,
            n_received: 0,
            n_expected,
            logged_at: Instant::now(),
        }
    }

    pub(super) fn add(&mut self, n_items: usize) {
        self.n_received += n_items as u64;
        if self.logged_at.elapsed() < LOG_EVERY {
            return;
        }
        self.logged_at = Instant::now();

        let Self { peer, items, .. } = self;
        let count = match self.n_expected {
            Some(n_expected) => {
                format!("{} of {}", self.n_received, n_expected.max(self.n_received))
            }
            None => self.n_received.to_string(),
        };
        info!(target: "crdt", "the snapshot from {peer} is in progress: received {count} {items}");
    }
}
