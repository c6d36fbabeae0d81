//! Refuses an expiry while this peer's clock is far behind. A lifetime is added to that clock, but
//! the majority removes the pin by theirs.

use cluster_api::{Error, Result};
use cluster_types::go::time::{Duration, Time};

/// A pin may lose one part in this many of its lifetime.
const TOLERANCE: i64 = 10;

/// Fails if a pin would expire much too early, given how far most members' clocks are `ahead`.
pub(super) fn check_expiry(expire_at: Time, now: Time, ahead: Duration) -> Result<()> {
    let lifetime = expire_at.unix_nanos().saturating_sub(now.unix_nanos());
    if ahead.0 <= 0 || ahead.0 < lifetime / TOLERANCE {
        return Ok(());
    }

    Err(Error::internal(format!(
        "the clock of this peer is {ahead} behind most members, so they would remove the pin too \
         early; correct the clock, or use another peer"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lag_that_matters_is_refused() {
        let now = Time::from_unix(1_700_000_000, 0);
        let expire_at = now.add(Duration::from_hours(100));

        for (hours, is_accepted) in [
            (-200, true),
            (0, true),
            (9, true),
            (11, false),
            (200, false),
        ] {
            let checked = check_expiry(expire_at, now, Duration::from_hours(hours));
            assert_eq!(checked.is_ok(), is_accepted, "{hours}");
        }
    }
}
