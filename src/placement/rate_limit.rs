//! The rate limit for creating new replicas, shared by repair, drains and moves.

use std::sync::Arc;
use std::time::Duration;

use cluster_config as config;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The charge for a pin of unknown size, until its copy has been measured.
const UNKNOWN_COST: Duration = Duration::from_secs(30);

/// The highest charge for one pin, which keeps sums from overflowing.
const MAX_COST: Duration = Duration::from_hours(24 * 365);

/// Burst size of the rate limiter, as the amount of idle time that can be saved up.
const BURST: Duration = Duration::from_secs(1);

/// A pin that has to wait does so for this much longer. The time is saved up, so the pins behind it
/// start together with it, and share their requests.
const GRAIN: Duration = Duration::from_millis(640);

/// A token bucket over pins and bytes. Callers are served in FIFO order.
///
/// A pin is charged in advance for the size that its root block states. That may be any number, so
/// the charge is corrected once the copy has ended.
pub(super) struct RateLimit {
    pins_per_second: u64,
    /// Maximum number of bytes per second. Zero means no limit.
    bytes_per_second: u64,
    turn: Semaphore,
    /// The time at which the token bucket has refilled enough to cover all admitted pins. `None`
    /// before the first pin.
    paid_at: Mutex<Option<Instant>>,
    corrected: Notify,
}

/// What one admitted pin has been charged.
pub(super) struct Charge {
    limit: Arc<RateLimit>,
    cost: Duration,
}

impl Charge {
    /// Replaces the charge with that for `n_bytes`.
    pub(super) fn correct(&mut self, n_bytes: u64) {
        let cost = self.limit.cost(Some(n_bytes));
        let before = std::mem::replace(&mut self.cost, cost);

        if cost > before {
            self.limit.charge(cost - before);
        } else if cost < before {
            self.limit.refund(before - cost);
        }
    }
}

impl RateLimit {
    pub(super) fn new(config: &config::Repair) -> Arc<Self> {
        Arc::new(Self {
            pins_per_second: config.max_pins_per_second.max(1),
            bytes_per_second: config.max_bytes_per_second,
            turn: Semaphore::new(1),
            paid_at: Mutex::default(),
            corrected: Notify::new(),
        })
    }

    /// Returns whether bytes are limited, in which case each copy has to be measured.
    pub(super) const fn limits_bytes(&self) -> bool {
        self.bytes_per_second > 0
    }

    /// Waits until a pin may get new replicas of `n_bytes` in all.
    pub(super) async fn admit(self: &Arc<Self>, n_bytes: Option<u64>) -> Charge {
        let _turn = self.turn.acquire().await;
        while let Some(at) = self.unpaid_until() {
            let _ = timeout_at(at + GRAIN, self.corrected.notified()).await;
        }

        let cost = self.cost(n_bytes);
        self.charge(cost);
        Charge {
            limit: Arc::clone(self),
            cost,
        }
    }

    fn unpaid_until(&self) -> Option<Instant> {
        self.paid_at.lock().filter(|at| *at > Instant::now())
    }

    fn charge(&self, cost: Duration) {
        let now = Instant::now();
        let earliest = now.checked_sub(BURST).unwrap_or(now);

        let mut paid_at = self.paid_at.lock();
        let start = paid_at.map_or(earliest, |at| at.max(earliest));
        *paid_at = Some(start + cost);
    }

    fn refund(&self, cost: Duration) {
        let mut paid_at = self.paid_at.lock();
        *paid_at = paid_at.and_then(|at| at.checked_sub(cost));
        self.corrected.notify_one();
    }

    fn cost(&self, n_bytes: Option<u64>) -> Duration {
        let for_bytes = match n_bytes {
            _ if !self.limits_bytes() => 0.0,
            Some(n_bytes) => n_bytes as f64 / self.bytes_per_second as f64,
            None => UNKNOWN_COST.as_secs_f64(),
        };
        let seconds = for_bytes.max(1.0 / self.pins_per_second as f64);
        Duration::from_secs_f64(seconds.min(MAX_COST.as_secs_f64()))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    fn limit(max_pins_per_second: u64, max_bytes_per_second: u64) -> Arc<RateLimit> {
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
        join_all((0..111).map(|_| limit.admit(None))).await;
        assert_eq!(started.elapsed().as_secs(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn pin_is_charged_for_its_real_size_whatever_it_states() {
        for stated in [Some(u64::MAX), Some(1), None] {
            let limit = limit(100, 1000);
            let started = Instant::now();
            let mut charge = limit.admit(stated).await;
            charge.correct(900_000);

            limit.admit(Some(0)).await;
            assert_eq!(started.elapsed().as_secs(), 899, "{stated:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refund_wakes_the_next_pin() {
        let limit = limit(100, 1000);
        let started = Instant::now();
        let mut charge = limit.admit(Some(u64::MAX)).await;

        let copy = async {
            tokio::time::sleep(Duration::from_secs(3)).await;
            charge.correct(10);
        };
        tokio::join!(copy, limit.admit(Some(0)));
        assert_eq!(started.elapsed().as_secs(), 3);
    }
}
