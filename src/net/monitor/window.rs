//! The stored state of one metric of one peer.
//!
//! The Go implementation keeps a window of the last 25 samples but reads only the latest. The
//! number of samples affects only how soon alerts repeat under Raft, so we store the latest sample
//! and a count.

use cluster_types::Metric;

/// Number of samples that the Go implementation keeps for one metric of one peer.
pub(super) const N_SAMPLES_MAX: u32 = 25;

/// The latest sample of one peer's metric, and the number of samples that a Go peer would keep for
/// it (at most 25).
#[derive(Debug, Clone)]
pub(super) struct Window {
    latest: Metric,
    n_samples: u32,
    /// Whether the peer itself has ever sent a sample. If all samples were generated locally,
    /// expiry raises no alert.
    is_received: bool,
}

impl Window {
    pub(super) fn new(metric: Metric, is_received: bool) -> Self {
        Self {
            latest: metric,
            n_samples: 1,
            is_received,
        }
    }

    pub(super) fn add(&mut self, metric: Metric, is_received: bool) {
        self.latest = metric;
        self.n_samples = (self.n_samples + 1).min(N_SAMPLES_MAX);
        self.is_received |= is_received;
    }

    pub(super) fn latest(&self) -> &Metric {
        &self.latest
    }

    pub(super) fn n_samples(&self) -> u32 {
        self.n_samples
    }

    pub(super) fn is_received(&self) -> bool {
        self.is_received
    }
}

/// Whether a sample has expired at `now` (Unix nanoseconds). The expiry time was set by the
/// sender's clock.
pub(super) fn is_expired(metric: &Metric, now: i64) -> bool {
    now > metric.expire
}

/// Whether a sample is invalid or expired.
pub(super) fn is_discarded(metric: &Metric, now: i64) -> bool {
    !metric.valid || is_expired(metric, now)
}
