//! Guards against wrong clocks. A run is old, or a pin has expired, only if both the peer's clock
//! and ours say so. They may be the same clock, so the times of the runs must be plausible too.

use futures::TryStreamExt as _;
use jiff::{SignedDuration, Timestamp};

use crate::manifest::Header;
use crate::source::Source;
use crate::{Error, Progress, Result};

/// Clocks that differ by less agree. It covers the time that a peer needs to begin a backup.
pub(crate) const MAX_SKEW: SignedDuration = SignedDuration::from_mins(10);

/// The usual pause between two runs is taken to be at least a day.
const MIN_USUAL_PAUSE_MILLIS: i64 = 86_400_000;

/// A pause of more than this many usual ones may be a jump of the clock. A long weekend is not.
const MAX_USUAL_PAUSES: i64 = 4;

/// Takes the ages of a line's runs in milliseconds, the oldest first. Returns them as if each pause
/// that may be a jump of the clock had been a usual one.
pub(crate) fn without_jumps(ages: &[i64]) -> Vec<i64> {
    let pauses: Vec<i64> = ages.windows(2).map(|pair| pair[0] - pair[1]).collect();

    // The longest pause is left out of the median, so that it cannot vouch for itself.
    let mut others = pauses.clone();
    others.sort_unstable();
    others.pop();
    let median = others.get(others.len() / 2).copied().unwrap_or(0);
    let usual = median.max(MIN_USUAL_PAUSE_MILLIS);

    let believed = |pause: i64| {
        let may_be_jump = pause > MAX_USUAL_PAUSES * usual;
        if may_be_jump { usual } else { pause }
    };

    let mut ages = ages.to_vec();
    for (n, pause) in pauses.into_iter().enumerate().rev() {
        ages[n] = ages[n + 1] + believed(pause);
    }
    ages
}

/// Returns the peer's time at the start of a backup or a run.
pub(crate) fn peer_time(header: &Header) -> Option<Timestamp> {
    header.created_at.parse().ok()
}

/// Returns the peer's current time. A peer states it in the first line of a backup.
pub(crate) async fn peer_now(source: &impl Source) -> Result<Timestamp> {
    let line = source.pinset().try_next().await?;
    let header = line.and_then(|line| serde_json::from_slice::<Header>(line.as_bytes()).ok());
    header
        .as_ref()
        .and_then(peer_time)
        .ok_or_else(|| Error::bad_response("the peer's backup states no time"))
}

/// Warns if the two clocks disagree about one moment.
pub(crate) fn warn_of_skew(progress: &dyn Progress, ours: Timestamp, peers: Timestamp) {
    if ours.duration_since(peers).abs() > MAX_SKEW {
        progress.warn(&format!(
            "this machine's clock shows {ours:.0}, but the peer's shows {peers:.0}; correct the \
             wrong one"
        ));
    }
}
