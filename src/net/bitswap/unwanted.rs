//! Tells a flood of blocks from the unwanted blocks that an honest peer sends.
//!
//! An honest peer sends blocks that have arrived from elsewhere in the meantime, blocks that have
//! rotted on its disk, and blocks that this node wanted before a restart. The first two respond to
//! a request, so each request permits one block. A byte budget covers the third. Go discards
//! unwanted blocks without any limit.

use std::time::{Duration, Instant};

use super::fetch::MAX_REQUESTS_PER_PEER;

/// The unrequested bytes that a peer may send within [`PERIOD`]. It exceeds what the embedded node
/// has in flight for pins and its gateway together.
pub(crate) const UNWANTED_BUDGET_BYTES: usize = 256 << 20;

const PERIOD: Duration = Duration::from_secs(10 * 60);

/// The account of the blocks that one peer has sent.
#[derive(Debug)]
pub(super) struct Unwanted {
    /// Number of requests for which no block has arrived.
    n_unanswered: usize,
    /// The unrequested bytes since the start of the period.
    n_bytes: usize,
    period_began_at: Instant,
}

impl Unwanted {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            n_unanswered: 0,
            n_bytes: 0,
            period_began_at: now,
        }
    }

    pub(super) fn on_request(&mut self) {
        self.n_unanswered = MAX_REQUESTS_PER_PEER.min(self.n_unanswered + 1);
    }

    pub(super) const fn on_wanted_block(&mut self) {
        self.n_unanswered = self.n_unanswered.saturating_sub(1);
    }

    /// Returns whether this block exceeds the budget. If so, a new budget begins.
    pub(super) fn on_unwanted_block(&mut self, n_bytes: usize, now: Instant) -> bool {
        if self.n_unanswered > 0 {
            self.n_unanswered -= 1;
            return false;
        }

        if now >= self.period_began_at + PERIOD {
            *self = Self::new(now);
        }
        self.n_bytes += n_bytes;

        let is_exceeded = self.n_bytes > UNWANTED_BUDGET_BYTES;
        if is_exceeded {
            *self = Self::new(now);
        }
        is_exceeded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_rotten_blocks_is_no_flood() {
        let now = Instant::now();
        let mut account = Unwanted::new(now);

        for _ in 0..10_000 {
            account.on_request();
            assert!(!account.on_unwanted_block(2 << 20, now));
        }
    }

    #[test]
    fn unrequested_blocks_have_a_budget_in_each_period() {
        let start = Instant::now();
        let mut account = Unwanted::new(start);
        account.on_request();
        account.on_wanted_block();

        assert!(!account.on_unwanted_block(UNWANTED_BUDGET_BYTES, start));
        assert!(!account.on_unwanted_block(UNWANTED_BUDGET_BYTES, start + PERIOD));
        assert!(account.on_unwanted_block(1, start + PERIOD));
    }
}
