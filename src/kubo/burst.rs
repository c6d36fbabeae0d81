//! Detects a burst of small uploads.
//!
//! An occasional upload reaches the daemon as the same `block/put` request that the Go
//! implementation sends, which the daemon's operator may filter or account for. In a burst, one
//! `dag/import` stores and pins each upload, at a third of the cost.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Client;

/// A burst begins after this many uploads in a row, each within [`MAX_GAP`] of the previous one.
const MIN_UPLOADS: usize = 32;
const MAX_GAP: Duration = Duration::from_secs(1);

/// The number of small uploads in a row, and the time of the last one.
#[derive(Default)]
pub(super) struct Burst(Mutex<Option<(usize, Instant)>>);

impl Burst {
    /// Starts counting again, so that a daemon that cannot import is not asked for every upload.
    pub(super) fn end(&self) {
        *self.0.lock() = None;
    }
}

impl Client {
    /// Counts a small upload, and returns whether it is part of a burst. If so, pass its blocks to
    /// [`Client::lock_gc_later`] instead of storing them first.
    pub fn continues_burst(&self) -> bool {
        let mut burst = self.inner.burst.0.lock();
        let now = Instant::now();

        let n_earlier = match *burst {
            Some((n_uploads, last_at)) if now - last_at <= MAX_GAP => n_uploads,
            _ => 0,
        };
        *burst = Some((n_earlier.saturating_add(1), now));

        n_earlier >= MIN_UPLOADS && !self.is_cluster()
    }
}
