//! Estimates from their announced sizes how much more the running uploads will store. The embedded
//! node asks for that before it gives up its trash.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{Entry, Result, Upload};
use cluster_types::FileMetadata;
use parking_lot::Mutex;
use tokio::time::Instant;

/// At most this much has been read, and is still on its way to the node.
const MAX_IN_FLIGHT_BYTES: u64 = 32 << 20;

/// The node may still write the blocks of an upload for this long after it has ended.
const LATE_WRITES_FOR: Duration = Duration::from_secs(10);

/// The running uploads of a known size. No lock is held across an await.
#[derive(Default)]
pub struct AnnouncedUploads {
    counters: Mutex<Vec<Weak<Counter>>>,
    latest: Mutex<Option<Forecast>>,
}

#[derive(Clone, Copy)]
struct Forecast {
    n_bytes: u64,
    made_at: Instant,
}

struct Counter {
    n_announced_bytes: u64,
    n_read_bytes: AtomicU64,
}

impl AnnouncedUploads {
    /// Counts an upload until it is dropped, if it has announced its size.
    pub(super) fn track(&self, upload: Box<dyn Upload>) -> Box<dyn Upload> {
        let Some(n_announced_bytes) = upload.size_hint() else {
            return upload;
        };
        let counter = Arc::new(Counter {
            n_announced_bytes,
            n_read_bytes: AtomicU64::new(0),
        });

        let mut counters = self.counters.lock();
        counters.retain(|counter| counter.strong_count() > 0);
        counters.push(Arc::downgrade(&counter));
        Box::new(Counted { upload, counter })
    }

    /// Estimates how many more bytes the node will store, if it has stored `n_stored_bytes` of the
    /// uploads so far. Returns `None` if no such upload is running.
    pub fn forecast(&self, n_stored_bytes: u64) -> Option<u64> {
        let counters: Vec<_> = self
            .counters
            .lock()
            .iter()
            .filter_map(Weak::upgrade)
            .collect();
        if counters.is_empty() {
            let latest = *self.latest.lock();
            let recent = latest.filter(|forecast| forecast.made_at.elapsed() < LATE_WRITES_FOR);
            return recent.map(|forecast| forecast.n_bytes);
        }

        let mut n_announced_bytes = 0_u64;
        let mut n_read_bytes = 0;
        for counter in counters {
            n_announced_bytes = n_announced_bytes.saturating_add(counter.n_announced_bytes);
            n_read_bytes += counter.n_read_bytes.load(Ordering::Relaxed);
        }

        let n_bytes = extrapolate(n_announced_bytes, n_read_bytes, n_stored_bytes);
        *self.latest.lock() = Some(Forecast {
            n_bytes,
            made_at: Instant::now(),
        });
        Some(n_bytes)
    }
}

/// Assumes that the rest of the content is as often new to the node as what it has received.
fn extrapolate(n_announced_bytes: u64, n_read_bytes: u64, n_stored_bytes: u64) -> u64 {
    let n_received_bytes = n_read_bytes.saturating_sub(MAX_IN_FLIGHT_BYTES);
    let n_received_bytes = n_received_bytes.max(n_stored_bytes);
    let n_awaited_bytes = n_announced_bytes.saturating_sub(n_received_bytes);
    if n_received_bytes == 0 {
        return n_awaited_bytes;
    }

    let new_share = n_stored_bytes as f64 / n_received_bytes as f64;
    (n_awaited_bytes as f64 * new_share) as u64
}

struct Counted {
    upload: Box<dyn Upload>,
    counter: Arc<Counter>,
}

#[async_trait]
impl Upload for Counted {
    async fn next_entry(&mut self) -> Result<Option<Entry>> {
        self.upload.next_entry().await
    }

    async fn read(&mut self) -> Result<Option<Bytes>> {
        let chunk = self.upload.read().await?;
        let n_bytes = chunk.as_ref().map_or(0, Bytes::len) as u64;
        self.counter
            .n_read_bytes
            .fetch_add(n_bytes, Ordering::Relaxed);
        Ok(chunk)
    }

    fn metadata(&self) -> FileMetadata {
        self.upload.metadata()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn known_content_lowers_the_forecast_but_content_in_flight_does_not() {
        let n_read_bytes = 4 * GIB + MAX_IN_FLIGHT_BYTES;
        assert_eq!(extrapolate(12 * GIB, n_read_bytes, GIB), 2 * GIB);
        assert_eq!(extrapolate(12 * GIB, n_read_bytes, 4 * GIB), 8 * GIB);
        assert_eq!(extrapolate(60, 30, 20), 40);
        assert_eq!(extrapolate(60, 30, 0), 60);
    }
}
