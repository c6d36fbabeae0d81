//! The request-rate and concurrency limits of scoped tokens (`api.limits`).

use std::collections::HashMap;
use std::sync::Arc;

use cluster_config as config;
use cluster_types::api;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Idle tokens are forgotten when the table has this many entries, which is more than a cluster can
/// have tokens.
const MAX_ENTRIES: usize = 16_384;

/// Counts the requests of each token.
pub(super) struct TokenLimiter {
    limits: config::Limits,
    /// The usage by token name. The lock is never held across an await.
    usage: Mutex<HashMap<String, Usage>>,
}

struct Usage {
    /// A token bucket that holds the requests of one second.
    n_allowed: f64,
    filled_at: Instant,
    /// Each running request has a clone.
    running: Arc<()>,
}

impl Usage {
    fn n_running(&self) -> u64 {
        Arc::strong_count(&self.running) as u64 - 1
    }
}

/// Counts a request as running until it is dropped.
pub(super) struct Running {
    _count: Arc<()>,
}

impl TokenLimiter {
    pub(super) fn new(limits: config::Limits) -> Self {
        Self {
            limits,
            usage: Mutex::default(),
        }
    }

    /// Admits a request of the token `name`, or returns the reason for refusing it. A refused
    /// request is not counted.
    pub(super) fn admit(&self, name: &str, now: Instant) -> Result<Option<Running>, api::Error> {
        let (max_rate, max_running) = self.limits.of_token(name);
        if max_rate == 0 && max_running == 0 {
            return Ok(None);
        }

        let mut table = self.usage.lock();
        if table.len() >= MAX_ENTRIES {
            // A bucket refills within a second, so forgetting an idle token gives it nothing.
            table
                .retain(|_, usage| usage.n_running() > 0 || (now - usage.filled_at).as_secs() == 0);
        }

        let rate = max_rate as f64;
        let usage = table.entry(name.to_owned()).or_insert_with(|| Usage {
            n_allowed: rate,
            filled_at: now,
            running: Arc::default(),
        });

        if max_running > 0 && usage.n_running() >= max_running {
            return Err(refusal(name, &format!("run {max_running} at a time")));
        }

        if max_rate > 0 {
            let n_refilled = (now - usage.filled_at).as_secs_f64() * rate;
            usage.n_allowed = rate.min(usage.n_allowed + n_refilled);
            usage.filled_at = usage.filled_at.max(now);
            if usage.n_allowed < 1.0 {
                return Err(refusal(name, &format!("send {max_rate} a second")));
            }
            usage.n_allowed -= 1.0;
        }

        Ok(Some(Running {
            _count: Arc::clone(&usage.running),
        }))
    }
}

/// Returns the error for a request of the token `name` that exceeds `limit`.
fn refusal(name: &str, limit: &str) -> api::Error {
    api::Error::too_many_requests(format!(
        "the token {name:?} may {limit} (api.limits); try again in a second"
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rate_allows_a_burst_of_one_second_and_then_refills() {
        let mut limits = config::Limits::default();
        limits.requests_per_second = 4;
        let limiter = TokenLimiter::new(limits);
        let start = Instant::now();
        let n_admitted = |name, millis| {
            (0..10)
                .filter(|_| {
                    limiter
                        .admit(name, start + Duration::from_millis(millis))
                        .is_ok()
                })
                .count()
        };
        assert_eq!([n_admitted("a", 0), n_admitted("b", 0)], [4, 4]);
        assert_eq!([n_admitted("a", 500), n_admitted("a", 60_000)], [2, 4]);
    }

    #[test]
    fn concurrency_counts_requests_until_they_end() {
        let mut limits = config::Limits::default();
        limits.max_concurrent_requests = 1;
        let limiter = TokenLimiter::new(limits);
        let running = limiter.admit("a", Instant::now());
        assert!(
            limiter
                .admit("a", Instant::now())
                .is_err_and(|error| error.message.contains("1 at a time"))
        );
        drop(running);
        assert!(limiter.admit("a", Instant::now()).is_ok());
    }
}
