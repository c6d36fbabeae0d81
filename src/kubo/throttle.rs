//! Rate limiting for an unresponsive daemon: after ten consecutive failures, one request per second
//! is allowed.
//!
//! Any HTTP response lifts the limit. As in the Go implementation, each request sets the delay for
//! the next one, so the request that first exceeds the threshold is not delayed itself. If a
//! request cannot connect, all waiting requests fail with the same error. A request to an
//! unreachable daemon therefore waits at most one pause and one connection attempt.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::warn;

/// Consecutive failures that are tolerated without rate limiting. Go:
/// `ipfsconn/ipfshttp/ipfshttp.go`, `rateLimiter`.
const FREE_FAILURES: u64 = 10;

/// Interval between requests while the rate limit is active.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Throttle {
    /// Interval between rate-limited requests: [`PAUSE`], except in tests.
    pause: Duration,
    /// Number of consecutive requests that got no response.
    failed: AtomicU64,
    /// Whether the start of rate limiting has been logged.
    is_limiting: AtomicBool,
    /// Earliest time for the next request. The lock is never held across an await.
    next_at: Mutex<Option<Instant>>,
    lifted: Notify,
    /// The error of the last failed connection attempt.
    connect_error: watch::Sender<Arc<str>>,
}

impl Throttle {
    pub(super) fn new(pause: Duration) -> Self {
        Self {
            pause,
            failed: AtomicU64::new(0),
            is_limiting: AtomicBool::new(false),
            next_at: Mutex::new(None),
            lifted: Notify::new(),
            connect_error: watch::Sender::new("".into()),
        }
    }

    /// Returns whether requests bypass the rate limiter.
    pub(super) fn is_open(&self) -> bool {
        self.failed.load(Ordering::Relaxed) == 0
    }

    /// Returns whether so many requests in a row have failed that further ones are delayed.
    pub(super) fn is_delaying(&self) -> bool {
        self.failed.load(Ordering::Relaxed) > FREE_FAILURES
    }

    /// Waits until the rate limit allows a request. Fails with the connection error if another
    /// request fails to connect in the meantime.
    pub(super) async fn pass(&self) -> Result<(), Arc<str>> {
        let lifted = self.lifted.notified();
        tokio::pin!(lifted);
        // The waiter is registered before the failure count is read, so that no wakeup is lost.
        lifted.as_mut().enable();
        if self.is_open() {
            return Ok(());
        }

        let mut connect_error = self.connect_error.subscribe();
        tokio::select! {
            biased;
            () = lifted => Ok(()),
            () = self.tick() => Ok(()),
            // `changed` cannot fail, because `self` owns the sender.
            _ = connect_error.changed() => Err(Arc::clone(&connect_error.borrow())),
        }
    }

    /// Fails all waiting requests with the given connection error.
    pub(super) fn on_connect_error(&self, cause: &str) {
        self.connect_error.send_replace(cause.into());
    }

    /// Waits for a time slot. A waiting request holds nothing, so one that is cancelled or no
    /// longer polled does not delay the others.
    async fn tick(&self) {
        while let Err(ready_at) = self.take_slot() {
            tokio::time::sleep_until(ready_at).await;
        }
    }

    /// Takes the current time slot, or returns when the next one begins.
    fn take_slot(&self) -> Result<(), Instant> {
        let mut next_at = self.next_at.lock();
        if let Some(ready_at) = next_at.filter(|at| Instant::now() < *at) {
            return Err(ready_at);
        }

        *next_at = if self.is_delaying() {
            if !self.is_limiting.swap(true, Ordering::Relaxed) {
                warn!(target: "ipfshttp", routine = true, "Rate-limiting requests to 1req/s");
            }
            Some(Instant::now() + self.pause)
        } else {
            None
        };
        Ok(())
    }

    /// Records that a request got a response, which lifts the rate limit.
    pub(super) fn on_response(&self) {
        if self.is_open() {
            return;
        }

        self.failed.store(0, Ordering::Relaxed);
        *self.next_at.lock() = None;
        if self.is_limiting.swap(false, Ordering::Relaxed) {
            warn!(target: "ipfshttp", routine = true, "Lifting up rate limit");
        }
        self.lifted.notify_waiters();
    }

    /// Records that a request got no response.
    pub(super) fn on_no_response(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;

    use super::*;

    async fn failing(pause: Duration, n_failures: usize) -> Throttle {
        let throttle = Throttle::new(pause);
        for _ in 0..n_failures {
            throttle.pass().await.unwrap();
            throttle.on_no_response();
        }
        throttle
    }

    #[tokio::test]
    async fn rate_limit_starts_after_ten_failures() {
        let start = Instant::now();
        let throttle = failing(Duration::from_secs(3600), 12).await;
        assert!(start.elapsed() < Duration::from_secs(60));
        assert!(throttle.pass().now_or_never().is_none());

        let pause = Duration::from_millis(20);
        let throttle = failing(pause, 12).await;
        let start = Instant::now();
        for _ in 0..5 {
            throttle.pass().await.unwrap();
            throttle.on_no_response();
        }
        // Only four full pauses are measured, because the first of the five began before `start`.
        assert!(start.elapsed() >= pause * 4, "{:?}", start.elapsed());
    }

    #[tokio::test]
    async fn response_releases_all_waiting_requests() {
        let throttle = Arc::new(failing(Duration::from_secs(3600), 12).await);
        let mut waiting = Box::pin(futures::future::join_all((0..50).map(|_| throttle.pass())));
        assert!(waiting.as_mut().now_or_never().is_none());
        throttle.on_response();
        assert!(waiting.now_or_never().is_some());
        assert!(throttle.pass().now_or_never().is_some());
    }

    #[tokio::test]
    async fn connect_error_fails_all_waiting_requests() {
        let throttle = failing(Duration::from_secs(3600), 12).await;
        let mut waiting = Box::pin(futures::future::join_all((0..50).map(|_| throttle.pass())));
        assert!(waiting.as_mut().now_or_never().is_none());
        throttle.on_connect_error("connection refused");
        let results = waiting.now_or_never().unwrap();
        assert!(
            results
                .iter()
                .all(|response| response == &Err("connection refused".into())),
            "{results:?}"
        );
        // A later request waits for its own connection attempt instead of failing with the earlier
        // connection error.
        assert!(throttle.pass().now_or_never().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn request_that_is_no_longer_polled_delays_no_other() {
        let throttle = failing(PAUSE, 12).await;
        let mut suspended = Box::pin(throttle.pass());
        assert!(suspended.as_mut().now_or_never().is_none());

        let passed = tokio::time::timeout(PAUSE * 2, throttle.pass()).await;
        assert_eq!(passed, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_request_does_not_use_a_time_slot() {
        let pause = Duration::from_secs(1);
        let throttle = failing(pause, 12).await;
        let start = Instant::now();
        assert!(throttle.pass().now_or_never().is_none());
        throttle.pass().await.unwrap();
        assert!(start.elapsed() < pause * 2, "{:?}", start.elapsed());
    }
}
