//! The peer's clock. A run is old, or a pin has expired, only if both it and ours say so.

use futures::TryStreamExt as _;
use jiff::{SignedDuration, Timestamp};

use crate::manifest::Header;
use crate::source::Source;
use crate::{Error, Progress, Result};

/// Clocks that differ by less agree. It covers the time that a peer needs to begin a backup.
pub(crate) const MAX_SKEW: SignedDuration = SignedDuration::from_mins(10);

/// Returns the peer's time at the start of a backup or a run.
pub(crate) fn peer_time(header: &Header) -> Option<Timestamp> {
    header.created_at.parse().ok()
}

/// Returns the peer's current time. Peers of every release state it in the first line of a backup.
pub(crate) async fn peer_now(source: &impl Source) -> Result<Timestamp> {
    let line = source.pinset().try_next().await?;
    let header = line.and_then(|line| serde_json::from_slice::<Header>(line.as_bytes()).ok());
    header
        .as_ref()
        .and_then(peer_time)
        .ok_or_else(|| Error::Cluster("the peer's backup states no time".into()))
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
