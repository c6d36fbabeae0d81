//! When an HTTP provider may be asked again. Each failing block has its own exponential backoff.
//! The whole provider is paused only if it says that it is overloaded, or if several different
//! blocks fail in a row.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, SystemTime};

use cluster_types::Cid;
use cluster_types::backoff::Policy;
use tokio::time::Instant;

/// The delays of a block or of the provider.
const DELAYS: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(30));

/// The longest delay that a provider can ask for with `Retry-After`. Go waits at most a minute, but
/// asking a provider earlier than it wants only prolongs its rate limit.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(600);

/// Number of blocks that pause the provider if they start to fail without a success between them.
const FAILING_BLOCKS_PER_PAUSE: u32 = 3;

/// Maximum number of failing blocks that are remembered for one provider.
const MAX_BLOCKS: usize = 512;

/// The delays of one provider.
pub(super) struct Backoff {
    provider: Delay,
    /// The failing blocks, by a keyed hash of their CID.
    blocks: HashMap<u64, Delay>,
    hasher: RandomState,
    /// Number of blocks that have started to fail since the last success or pause.
    n_new_failures: u32,
}

#[derive(Clone, Copy)]
struct Delay {
    until: Instant,
    /// Number of delays that have started.
    n_delays: u32,
}

impl Delay {
    const fn new(now: Instant) -> Self {
        Self {
            until: now,
            n_delays: 0,
        }
    }

    /// Starts the next delay. Requests that were already in flight when a delay started do not
    /// double it.
    fn extend(&mut self, now: Instant, at_least: Duration) {
        if now >= self.until {
            self.until = now + DELAYS.delay(self.n_delays);
            self.n_delays = self.n_delays.saturating_add(1);
        }
        self.until = self.until.max(now + at_least);
    }
}

impl Backoff {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            provider: Delay::new(now),
            blocks: HashMap::new(),
            hasher: RandomState::new(),
            n_new_failures: 0,
        }
    }

    /// Returns the time before which the provider is not asked for any block.
    pub(super) const fn paused_until(&self) -> Instant {
        self.provider.until
    }

    /// Returns the time from which the provider may be asked for a block.
    pub(super) fn ready_at(&self, cid: &Cid) -> Instant {
        let block = self.blocks.get(&self.hasher.hash_one(cid));
        block.map_or(self.provider.until, |block| {
            block.until.max(self.provider.until)
        })
    }

    /// Records that the provider has sent a block. A pause that has started continues.
    pub(super) fn succeed(&mut self, cid: &Cid) {
        self.blocks.remove(&self.hasher.hash_one(cid));
        self.n_new_failures = 0;
        self.provider.n_delays = 0;
    }

    /// Pauses the whole provider.
    pub(super) fn pause(&mut self, now: Instant, at_least: Duration) {
        self.n_new_failures = 0;
        self.provider.extend(now, at_least);
    }

    /// Delays one block. Only its first failure counts towards a pause, so blocks that always fail
    /// do not slow the others.
    pub(super) fn fail(&mut self, cid: &Cid, now: Instant, at_least: Duration) {
        let key = self.hasher.hash_one(cid);
        if !self.blocks.contains_key(&key) {
            if self.blocks.len() >= MAX_BLOCKS
                && let Some((&oldest, _)) = self.blocks.iter().min_by_key(|(_, delay)| delay.until)
            {
                self.blocks.remove(&oldest);
            }
            self.n_new_failures += 1;
        }

        self.blocks
            .entry(key)
            .or_insert_with(|| Delay::new(now))
            .extend(now, at_least);
        if self.n_new_failures >= FAILING_BLOCKS_PER_PAUSE {
            self.pause(now, Duration::ZERO);
        }
    }
}

/// Parses `Retry-After`, which is a number of seconds or a date. Returns `None` for any other text
/// and for a past date.
pub(super) fn retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let delay = match text.parse() {
        Ok(secs) => Duration::from_secs(secs),
        Err(_) => {
            let date = httpdate::parse_http_date(text).ok()?;
            date.duration_since(now).ok()?
        }
    };
    Some(delay.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::block;

    fn cid(number: usize) -> Cid {
        block(&number.to_be_bytes()).cid
    }

    #[test]
    fn block_that_always_fails_delays_only_itself() {
        let start = Instant::now();
        let mut backoff = Backoff::new(start);
        let mut now = start;
        for secs in [1, 2, 4, 8, 16, 30, 30] {
            backoff.fail(&cid(0), now, Duration::ZERO);
            backoff.fail(&cid(0), now, Duration::ZERO);
            now += Duration::from_secs(secs);
            assert_eq!(
                (backoff.ready_at(&cid(0)), backoff.ready_at(&cid(1))),
                (now, start)
            );
        }
        backoff.fail(&cid(0), now, Duration::from_secs(90));
        assert_eq!(backoff.ready_at(&cid(0)), now + Duration::from_secs(90));
        backoff.succeed(&cid(0));
        assert_eq!(backoff.ready_at(&cid(0)), start);
    }

    #[test]
    fn only_consecutive_new_failures_pause_the_provider() {
        let now = Instant::now();
        let mut backoff = Backoff::new(now);
        for number in 1..10 {
            backoff.fail(&cid(number), now, Duration::ZERO);
            backoff.succeed(&cid(0));
        }
        (1..12).for_each(|number| backoff.fail(&cid(number), now, Duration::ZERO));
        assert_eq!(backoff.paused_until(), now);
        (12..3 * MAX_BLOCKS).for_each(|number| backoff.fail(&cid(number), now, Duration::ZERO));
        assert_eq!(backoff.ready_at(&cid(0)), now + DELAYS.first());
        assert_eq!(backoff.blocks.len(), MAX_BLOCKS);
    }

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let now = httpdate::parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        for (text, secs) in [
            ("7", Some(7)),
            ("18446744073709551615", Some(600)),
            ("Sun, 06 Nov 1994 08:50:00 GMT", Some(23)),
            ("Sun, 06 Nov 1994 08:00:00 GMT", None),
            ("-1", None),
        ] {
            assert_eq!(
                retry_after(text, now),
                secs.map(Duration::from_secs),
                "{text}"
            );
        }
    }
}
