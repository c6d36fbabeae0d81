//! The rate limit for creating new replicas, shared by repair, drains and moves.

use std::time::Duration;

use cluster_config as config;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

/// Maximum delay that one pin can cause in the rate limiter. The cap is needed because a pin's size
/// comes from its root block, which may state any number.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// Burst size of the rate limiter, as the amount of idle time that can be saved up.
const BURST: Duration = Duration::from_secs(1);

/// A token bucket over pins and bytes. Callers are served in FIFO order.
pub(super) struct RateLimit {
    pins_per_second: u64,
    /// Maximum number of bytes per second. Zero means no limit.
    bytes_per_second: u64,
    turn: Semaphore,
    /// The time at which the token bucket has refilled enough to cover all admitted pins. `None`
    /// before the first pin.
    paid_at: Mutex<Option<Instant>>,
}

impl RateLimit {
    pub(super) fn new(config: &config::Repair) -> Self {
        Self {
            pins_per_second: config.max_pins_per_second.max(1),
            bytes_per_second: config.max_bytes_per_second,
            turn: Semaphore::new(1),
            paid_at: Mutex::default(),
        }
    }

    /// Returns whether bytes are limited, in which case [`RateLimit::admit`] needs the size of each
    /// pin.
    pub(super) const fn limits_bytes(&self) -> bool {
        self.bytes_per_second > 0
    }

    /// Waits until a pin of `n_bytes` may get new replicas.
    pub(super) async fn admit(&self, n_bytes: u64) {
        let _turn = self.turn.acquire().await;
        let paid_at = *self.paid_at.lock();
        if let Some(at) = paid_at.filter(|at| *at > Instant::now()) {
            sleep_until(at).await;
        }

        let now = Instant::now();
        let earliest = now.checked_sub(BURST).unwrap_or(now);
        let start = paid_at.map_or(earliest, |at| at.max(earliest));
        *self.paid_at.lock() = Some(start + self.cost(n_bytes));
    }

    fn cost(&self, n_bytes: u64) -> Duration {
        let for_bytes = if self.limits_bytes() {
            n_bytes as f64 / self.bytes_per_second as f64
        } else {
            0.0
        };
        let seconds = for_bytes.max(1.0 / self.pins_per_second as f64);
        Duration::from_secs_f64(seconds.min(MAX_PAUSE.as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn limit(max_pins_per_second: u64, max_bytes_per_second: u64) -> RateLimit {
        RateLimit::new(&config::Repair {
            max_pins_per_second,
            max_bytes_per_second,
            ..Default::default()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_callers_share_one_rate() {
        let limit = limit(10, 0);
        let started = Instant::now();
        join_all((0..111).map(|_| limit.admit(0))).await;
        assert_eq!(started.elapsed().as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn one_huge_pin_pauses_the_others_for_a_bounded_time() {
        let limit = limit(100, 1000);
        let started = Instant::now();
        limit.admit(u64::MAX).await;
        limit.admit(5000).await;
        assert_eq!(started.elapsed(), MAX_PAUSE - BURST);
        limit.admit(0).await;
        assert_eq!(
            started.elapsed(),
            MAX_PAUSE - BURST + Duration::from_secs(5)
        );
    }
}
