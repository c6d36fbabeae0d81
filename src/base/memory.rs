//! Admission control for memory-intensive requests (`cluster.memory_limit`).
//!
//! A request that needs a lot of memory first reserves a share of the limit, and releases the share when it ends.
//! Requests that do not fit wait in arrival order. No request reserves a second share while it holds one, so there is
//! no deadlock.
//!
//! A client that stops reading its response would hold its share indefinitely. Such a response is aborted if other
//! requests are waiting.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Granularity of memory reservations, in bytes.
const UNIT: u64 = 1024;

/// How long a response may stay unread while one request waits for memory. The timeout is divided by the number of
/// waiting requests, so that many stalled clients are evicted quickly.
const MAX_STALL: Duration = Duration::from_secs(10);
/// Lower bound of the stall timeout, and the interval between checks for a stalled response.
const MIN_STALL: Duration = Duration::from_millis(250);

/// A peer's memory budget for large requests. Clones share the budget.
#[derive(Clone)]
pub struct Memory {
    /// `None` if there is no limit.
    pool: Option<Arc<Pool>>,
}

struct Pool {
    units: Arc<Semaphore>,
    n_units: u32,
    n_waiting: AtomicU32,
    /// The streams that hold a share of the memory, oldest first. The lock is never held across an await.
    holders: Mutex<Vec<Weak<dyn Holder>>>,
}

/// A reservation from the memory budget, released on drop.
#[must_use = "the memory is released when the share is dropped"]
pub struct Share {
    _units: Option<OwnedSemaphorePermit>,
}

trait Holder: Send + Sync {
    /// Aborts the stream if its consumer has not polled it for `limit`. Returns whether the stream was aborted.
    fn end_if_stalled(&self, limit: Duration) -> bool;
}

/// A stream and its memory reservation; `None` after the stream was aborted for stalling.
type Held<T> = Mutex<Option<HeldStream<T>>>;

struct HeldStream<T> {
    items: BoxStream<'static, T>,
    /// When the stream last yielded an item; `None` while the consumer is waiting for the next item.
    yielded_at: Option<Instant>,
    _share: Share,
}

impl<T> Holder for Held<T> {
    fn end_if_stalled(&self, limit: Duration) -> bool {
        // A stream that is being polled is not stalled.
        let Some(mut held) = self.try_lock() else { return false };
        held.take_if(|held| held.yielded_at.is_some_and(|at| at.elapsed() >= limit)).is_some()
    }
}

/// Counts a request as waiting for memory until this guard is dropped.
struct Waiting<'a>(&'a AtomicU32);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Memory {
    /// Creates a budget of `limit_bytes`; 0 means unlimited.
    pub fn new(limit_bytes: u64) -> Self {
        let n_units = u32::try_from(limit_bytes / UNIT).unwrap_or(u32::MAX);
        let units = Arc::new(Semaphore::new(n_units as usize));
        let pool = Pool { units, n_units, n_waiting: AtomicU32::new(0), holders: Mutex::default() };
        Self { pool: (limit_bytes > 0).then(|| Arc::new(pool)) }
    }

    /// Returns this budget if it is limited, and otherwise a new budget of `limit_bytes`.
    pub fn or_limit(&self, limit_bytes: u64) -> Self {
        if self.is_limited() { self.clone() } else { Self::new(limit_bytes) }
    }

    /// Whether the budget has a limit, so that requests may have to wait.
    pub const fn is_limited(&self) -> bool {
        self.pool.is_some()
    }

    /// Reserves memory, waiting in arrival order. A request for more than the limit reserves the whole budget.
    pub async fn take(&self, n_bytes: u64) -> Share {
        let Some(pool) = &self.pool else { return Share { _units: None } };
        let n_units = u32::try_from(n_bytes.div_ceil(UNIT)).unwrap_or(u32::MAX).min(pool.n_units);
        pool.n_waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&pool.n_waiting);
        let mut acquired = std::pin::pin!(Arc::clone(&pool.units).acquire_many_owned(n_units));
        loop {
            match tokio::time::timeout(MIN_STALL, &mut acquired).await {
                // The semaphore is never closed.
                Ok(units) => return Share { _units: units.ok() },
                Err(_) => pool.end_one_stalled(),
            }
        }
    }

    /// Reserves `n_bytes` of memory, then creates a stream with `make` and yields its items. If the consumer stops
    /// reading while other requests wait for memory, the stream is dropped and `stalled` produces the final item.
    pub fn stream<T: Send + 'static>(
        &self,
        n_bytes: u64,
        make: impl FnOnce() -> BoxStream<'static, T> + Send + 'static,
        stalled: fn() -> T,
    ) -> BoxStream<'static, T> {
        let Some(pool) = self.pool.clone() else { return make() };
        let memory = self.clone();
        let start = async move {
            let _share = memory.take(n_bytes).await;
            let held: Arc<Held<T>> =
                Arc::new(Mutex::new(Some(HeldStream { items: make(), yielded_at: None, _share })));
            let mut holders = pool.holders.lock();
            holders.retain(|holder| holder.strong_count() > 0);
            holders.push(Arc::<Held<T>>::downgrade(&held));
            let mut stalled = Some(stalled);
            stream::poll_fn(move |cx| {
                let mut held = held.lock();
                let Some(held) = held.as_mut() else { return Poll::Ready(stalled.take().map(|item| item())) };
                let polled = held.items.poll_next_unpin(cx);
                held.yielded_at = polled.is_ready().then(Instant::now);
                polled
            })
        };
        stream::once(start).flatten().boxed()
    }
}

impl Pool {
    fn end_one_stalled(&self) {
        let limit = (MAX_STALL / self.n_waiting.load(Ordering::Relaxed).max(1)).max(MIN_STALL);
        let holders: Vec<Arc<dyn Holder>> = self.holders.lock().iter().filter_map(Weak::upgrade).collect();
        let _ = holders.iter().any(|holder| holder.end_if_stalled(limit));
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn requests_over_the_limit_wait_in_arrival_order() {
        let memory = Memory::new(10 << 20);
        let first = memory.take(6 << 20).await;
        let mut large = std::pin::pin!(memory.take(u64::MAX));
        assert!(large.as_mut().now_or_never().is_none());
        let mut small = std::pin::pin!(memory.take(1));
        assert!(small.as_mut().now_or_never().is_none(), "requests are served in arrival order");
        drop(first);
        drop(large.as_mut().now_or_never().expect("an oversized request gets the whole budget"));
        assert!(small.now_or_never().is_some());
        let unlimited = Memory::new(0);
        let shares = [unlimited.take(u64::MAX).await, unlimited.take(u64::MAX).await];
        assert_eq!(shares.len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_stream_is_aborted_only_when_another_request_waits() {
        let memory = Memory::new(UNIT);
        let mut unread = memory.stream(UNIT, || stream::repeat("item").boxed(), || "stalled");
        assert_eq!(unread.next().await, Some("item"));
        tokio::time::sleep(MAX_STALL * 10).await;
        assert_eq!(unread.next().await, Some("item"));
        let began = Instant::now();
        let _share = memory.take(UNIT).await;
        assert!((MAX_STALL..MAX_STALL * 2).contains(&began.elapsed()));
        assert_eq!(unread.collect::<Vec<_>>().await, ["stalled"]);
    }

    #[tokio::test(start_paused = true)]
    async fn stream_with_a_slow_producer_is_not_aborted() {
        let memory = Memory::new(UNIT);
        let items = || stream::iter(["first"]).chain(stream::pending()).boxed();
        let mut slow = memory.stream(UNIT, items, || "stalled");
        assert_eq!(slow.next().await, Some("first"));
        let either = futures::future::select(slow.next(), Box::pin(memory.take(UNIT)));
        assert!(tokio::time::timeout(MAX_STALL * 10, either).await.is_err());
    }
}
