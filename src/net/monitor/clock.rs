//! Detects clock skew between peers from ping metrics, whose expiry time is set by the sender's
//! clock.
//!
//! A ping expires two ping intervals after it is sent. The interval is the difference between
//! consecutive expiry times, which skew does not affect. The skew is therefore
//! `expiry - arrival - 2 * interval`.

use std::collections::VecDeque;

use cluster_types::go::time::Duration;

/// Number of pings used for one clock skew estimate. Several are needed, because extra or lost
/// pings distort a single interval.
const N_PINGS: usize = 4;

/// Maximum ratio of the longest to the shortest ping interval for a usable skew estimate.
const MAX_STRETCH: i64 = 3;

/// Clock skew up to this many nanoseconds is ignored, regardless of the ping interval.
const MIN_OFFSET: i64 = 10_000_000_000;

/// Minimum nanoseconds between two clock skew warnings about one peer.
const LOG_EVERY: i64 = 3_600_000_000_000;

/// A finding about a peer's clock that should be logged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The peer's clock is ahead of ours by this duration, or behind if the duration is negative.
    Skewed(Duration),
    /// The peer's clock was skewed and is now in sync.
    InSync,
}

/// Skew estimator for one peer. Holds the arrival and expiry times of the last pings, in Unix
/// nanoseconds.
#[derive(Debug, Default)]
pub(super) struct Clock {
    pings: VecDeque<(i64, i64)>,
    logged_at: Option<i64>,
    /// A lower bound for the estimated lifetime of a ping, in nanoseconds. A peer sends extra pings
    /// while others join, which would make its interval look short and its clock look ahead.
    pub(super) min_lifetime: i64,
    /// The last conclusive estimate, if it exceeded the tolerance.
    pub(super) skew: Option<Duration>,
}

impl Clock {
    /// Records a ping that arrived at `now`. Returns a verdict if there is something new to log.
    pub(super) fn on_ping(&mut self, now: i64, expire: i64) -> Option<Verdict> {
        if self.pings.len() == N_PINGS {
            self.pings.pop_front();
        }
        self.pings.push_back((now, expire));

        let offset = self.offset()?;
        self.skew = (offset != 0).then_some(Duration(offset));
        if offset == 0 {
            return self.logged_at.take().map(|_| Verdict::InSync);
        }

        let is_logged = self
            .logged_at
            .is_some_and(|logged| now.saturating_sub(logged) < LOG_EVERY);
        if is_logged {
            return None;
        }
        self.logged_at = Some(now);
        Some(Verdict::Skewed(Duration(offset)))
    }

    /// Estimates the clock skew. Returns zero if it is within the tolerance, and `None` if the
    /// pings are inconclusive.
    fn offset(&self) -> Option<i64> {
        let (first_now, first_expire) = self.pings.front()?;
        let (last_now, last_expire) = self.pings.back()?;
        let arrived = last_now.saturating_sub(*first_now);
        let sent = last_expire.saturating_sub(*first_expire);
        // Delayed pings arrive in a burst and would look like a clock that is behind.
        if self.pings.len() < N_PINGS || sent <= 0 || arrived.saturating_mul(2) < sent {
            return None;
        }

        let pairs = self.pings.iter().zip(self.pings.iter().skip(1));
        let intervals = pairs.map(|(a, b)| b.1.saturating_sub(a.1));
        let shortest = intervals.clone().min()?;
        let longest = intervals.max()?;
        if shortest.saturating_mul(MAX_STRETCH) < longest {
            return None;
        }

        let lifetime = longest.saturating_mul(2).max(self.min_lifetime);
        let offsets = self
            .pings
            .iter()
            .map(|(now, expire)| expire.saturating_sub(*now).saturating_sub(lifetime));

        // One lost ping doubles the estimated lifetime of a ping, so an offset of up to one
        // lifetime is not skew.
        let tolerance = lifetime.max(MIN_OFFSET);
        let smallest = offsets
            .clone()
            .min_by_key(|offset| offset.saturating_abs())?;
        if smallest.saturating_abs() <= tolerance {
            return Some(0);
        }

        let is_one_sided = offsets.clone().all(|offset| (offset < 0) == (smallest < 0));
        is_one_sided.then_some(smallest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const HOUR: i64 = 3600;

    /// Feeds `(arrival, send time)` pairs to the estimator and returns `(time, skew)` for each
    /// verdict, all in seconds.
    fn verdicts(clock: &mut Clock, pings: impl IntoIterator<Item = (i64, i64)>) -> Vec<(i64, i64)> {
        let verdicts = pings
            .into_iter()
            .map(|(now, sent)| (now, clock.on_ping(now * SECOND, (sent + 30) * SECOND)));
        verdicts
            .filter_map(|(now, verdict)| match verdict? {
                Verdict::Skewed(offset) => Some((now, offset.0 / SECOND)),
                Verdict::InSync => Some((now, 0)),
            })
            .collect()
    }

    fn every_15(until: i64, offset: i64) -> impl Iterator<Item = (i64, i64)> {
        (0..until).step_by(15).map(move |now| (now, now + offset))
    }

    #[test]
    fn clock_skew_is_logged_once_per_hour() {
        for offset in [HOUR, -HOUR, 100, -100] {
            let logged = verdicts(&mut Clock::default(), every_15(2 * HOUR, offset));
            assert_eq!(logged, [(45, offset), (45 + HOUR, offset)]);
        }
    }

    #[test]
    fn corrected_clock_is_logged_once() {
        let mut clock = Clock::default();
        assert_eq!(verdicts(&mut clock, every_15(60, -HOUR)), [(45, -HOUR)]);
        let right = (100..400).step_by(15).map(|now| (now, now));
        let logged = verdicts(&mut clock, right);
        assert_eq!(logged.len(), 1);
        assert_eq!(logged[0].1, 0);
    }

    #[test]
    fn irregular_pings_and_small_offsets_are_not_reported_as_skew() {
        for offset in [0, 20, -20] {
            assert_eq!(verdicts(&mut Clock::default(), every_15(HOUR, offset)), []);
        }
        // A joining peer sends several pings at once.
        let joining = [(0, 0), (0, 0), (1, 1), (1, 1)]
            .into_iter()
            .chain((16..100).step_by(15).map(|now| (now, now)));
        assert_eq!(verdicts(&mut Clock::default(), joining), []);
        // A peer sends a ping for each of several peers that join one after another.
        let mut clock = Clock {
            min_lifetime: 30 * SECOND,
            ..Clock::default()
        };
        assert_eq!(
            verdicts(&mut clock, (0..20).step_by(2).map(|now| (now, now))),
            []
        );
        // Three of every four pings are lost.
        assert_eq!(
            verdicts(
                &mut Clock::default(),
                every_15(HOUR, 0).filter(|(now, _)| now % 60 == 0)
            ),
            []
        );
        // Pings are delayed for an hour and then arrive in a burst.
        let late = (0..HOUR)
            .step_by(15)
            .map(|sent| (HOUR, sent))
            .chain((HOUR..2 * HOUR).step_by(15).map(|now| (now, now)));
        assert_eq!(verdicts(&mut Clock::default(), late), []);
        // Extreme expiry times must not cause an overflow.
        for expire in [i64::MIN, i64::MAX, 0] {
            let mut clock = Clock::default();
            for now in 0..10 {
                let _ = clock.on_ping(now, expire);
                let _ = clock.on_ping(now, i64::MAX - expire.max(0));
            }
        }
    }
}
