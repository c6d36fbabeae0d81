//! Exponential backoff, for every retry whose pauses grow.
//!
//! A module names its limits in a [`Policy`] constant. A retry loop takes its pauses from a
//! [`Backoff`]. Code that stores only a number of failures asks [`Policy::delay`].
//!
//! Nothing here reads a clock or a random number generator. A caller that wants jitter passes the
//! random fraction, so a simulation's seed determines every pause.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};

/// After this many failures, the pauses of a policy are taken to have stopped growing.
const MAX_STEPS: u32 = 64;

/// The limits of an exponential backoff.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Policy {
    first: Duration,
    max: Duration,
    factor: f32,
}

impl Policy {
    /// Creates a policy whose pauses double from `first` until they reach `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            factor: 2.0,
        }
    }

    /// Multiplies each pause by `factor` instead of doubling it.
    #[must_use]
    pub const fn with_factor(self, factor: f32) -> Self {
        Self { factor, ..self }
    }

    /// Returns the configured first pause.
    pub const fn first(&self) -> Duration {
        self.first
    }

    /// Returns the longest pause.
    pub const fn max(&self) -> Duration {
        self.max
    }

    /// Starts a series of pauses.
    pub fn start(self) -> Backoff {
        let delays = ExponentialBuilder::new()
            .with_min_delay(self.first)
            .with_max_delay(self.max)
            .with_factor(self.factor)
            .without_max_times()
            .build();

        Backoff {
            policy: self,
            delays,
        }
    }

    /// Returns the pause that follows `n_earlier` pauses. Zero gives the first pause.
    pub fn delay(self, n_earlier: u32) -> Duration {
        let mut backoff = self.start();
        for _ in 0..n_earlier.min(MAX_STEPS) {
            if backoff.next_delay() == self.max {
                return self.max;
            }
        }
        backoff.next_delay()
    }
}

/// An endless series of growing pauses.
#[derive(Debug)]
pub struct Backoff {
    policy: Policy,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// Returns the next pause.
    pub fn next_delay(&mut self) -> Duration {
        match self.delays.next() {
            Some(delay) if delay < self.policy.max => round_to_millis(delay).min(self.policy.max),
            _ => self.policy.max,
        }
    }

    /// Returns the next pause, lengthened by up to `share` of itself. `random` is between 0 and 1.
    pub fn next_delay_with_jitter(&mut self, share: f64, random: f64) -> Duration {
        self.next_delay().mul_f64(1.0 + share * random)
    }

    /// Starts again with the first pause, usually after a success.
    pub fn reset(&mut self) {
        *self = self.policy.start();
    }
}

/// Removes the error of the library's `f32` arithmetic. Timers round up, so 100.000001 ms would
/// last 101 ms. A pause below a millisecond is kept, because zero would make a retry loop spin.
fn round_to_millis(delay: Duration) -> Duration {
    if delay < Duration::from_millis(1) {
        return delay;
    }

    let millis = delay.saturating_add(Duration::from_micros(500)).as_millis();
    Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(1));

    #[test]
    fn pauses_double_exactly_until_the_maximum() {
        let mut backoff = POLICY.start();

        let pauses = [(); 7].map(|()| backoff.next_delay());

        let expected = [50, 100, 200, 400, 800, 1000, 1000];
        assert_eq!(pauses, expected.map(Duration::from_millis));
    }

    #[test]
    fn a_reset_returns_to_the_first_pause() {
        let mut backoff = POLICY.start();
        backoff.next_delay();

        backoff.reset();

        assert_eq!(backoff.next_delay(), POLICY.first());
    }

    #[test]
    fn a_number_of_failures_selects_the_pause() {
        let policy = POLICY.with_factor(4.0);

        let pauses = [0, 1, 2, 3, u32::MAX].map(|n_earlier| policy.delay(n_earlier));

        let expected = [50, 200, 800, 1000, 1000];
        assert_eq!(pauses, expected.map(Duration::from_millis));
    }

    #[test]
    fn the_maximum_also_limits_the_first_pause() {
        let policy = Policy::new(Duration::from_secs(60), Duration::from_secs(5));
        assert_eq!(policy.delay(0), Duration::from_secs(5));
    }

    #[test]
    fn a_policy_without_a_limit_does_not_overflow() {
        let policy = Policy::new(Duration::from_secs(60), Duration::MAX);
        assert_eq!(policy.delay(u32::MAX), Duration::MAX);
    }

    #[test]
    fn jitter_adds_at_most_its_share() {
        let pause = |random| POLICY.start().next_delay_with_jitter(0.5, random);

        assert_eq!(pause(0.0), Duration::from_millis(50));
        assert_eq!(pause(1.0), Duration::from_millis(75));
    }
}
