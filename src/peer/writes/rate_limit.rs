//! Limits how fast one token or secret can grow the history of the pinset through this peer.
//!
//! Each write stores the whole pin again on every peer. A token bucket for each party counts those
//! bytes. A new pin of the usual size is free, because it grows the pinset rather than its past.
//! So is a repeated request for such a pin, which is written at most once a second.

use std::collections::HashMap;

use cluster_api::{Error, Result};
use cluster_types::Party;
use parking_lot::Mutex;
use tokio::time::Instant;

/// The bytes that a party may write at once.
const BURST_BYTES: u64 = 16 << 20;

/// The bytes that a party may write each second after a burst.
const BYTES_PER_SEC: u64 = 16 << 10;

/// A new or repeated pin up to this size is not counted.
const FREE_PIN_BYTES: u64 = 4 << 10;

/// What a write does to the party's claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    NewPin,
    /// The party asks for what it has already.
    Repetition,
    Rewrite,
    /// A release is counted, but never refused.
    Release,
}

/// The bytes that a party has used, as of some instant.
struct Usage {
    n_bytes: u64,
    at: Instant,
}

impl Usage {
    fn n_bytes_at(&self, now: Instant) -> u64 {
        let n_millis = u64::try_from((now - self.at).as_millis()).unwrap_or(u64::MAX);
        let n_refilled = n_millis.saturating_mul(BYTES_PER_SEC) / 1000;
        self.n_bytes.saturating_sub(n_refilled)
    }
}

/// The usage of each party. The operator creates the parties, so they are few. The lock is never
/// held across an await.
#[derive(Default)]
pub(super) struct RateLimit(Mutex<HashMap<Party, Usage>>);

impl RateLimit {
    /// Counts a write of `n_bytes`, or refuses it.
    pub(super) fn charge(
        &self,
        party: &Party,
        write: Write,
        n_bytes: u64,
        now: Instant,
    ) -> Result<()> {
        let n_bytes = n_bytes.min(BURST_BYTES);
        let mut usages = self.0.lock();
        let n_used = usages.get(party).map_or(0, |usage| usage.n_bytes_at(now));

        let n_excess = (n_used + n_bytes).saturating_sub(BURST_BYTES);
        if n_excess > 0 && write != Write::Release {
            return Err(Error::too_many_requests(format!(
                "{party} may write {} MiB of large or changed pins at once, and then {} KiB a \
                 second; repeat the request in {} s",
                BURST_BYTES >> 20,
                BYTES_PER_SEC >> 10,
                n_excess.div_ceil(BYTES_PER_SEC)
            )));
        }

        if !matches!(write, Write::NewPin | Write::Repetition) || n_bytes > FREE_PIN_BYTES {
            let n_bytes = (n_used + n_bytes).min(BURST_BYTES);
            usages.insert(party.clone(), Usage { n_bytes, at: now });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rewrites_are_limited_for_each_party_and_small_new_pins_are_free() {
        let quota = RateLimit::default();
        let party = Party::secret("ci");
        let now = Instant::now();
        let status = |party: &Party, write, n_bytes, now| {
            quota
                .charge(party, write, n_bytes, now)
                .map_err(|cause| cause.status().as_u16())
        };

        for _ in 0..10_000 {
            assert_eq!(status(&party, Write::NewPin, FREE_PIN_BYTES, now), Ok(()));
        }
        for _ in 0..16 {
            assert_eq!(status(&party, Write::Rewrite, 1 << 20, now), Ok(()));
        }

        assert_eq!(status(&party, Write::Rewrite, 1 << 20, now), Err(429));
        assert_eq!(status(&party, Write::Release, 1 << 20, now), Ok(()));
        assert_eq!(
            status(&Party::secret("other"), Write::Rewrite, 1 << 20, now),
            Ok(())
        );
        let later = now + Duration::from_secs(64);
        assert_eq!(status(&party, Write::Rewrite, 1 << 20, later), Ok(()));
    }
}
