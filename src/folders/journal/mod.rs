//! The journal says how each version differs from those that it was made from.
//!
//! It is a set of entries, which are pinned in *segments* by the day. An entry with events is stored
//! before its version. Any other one follows from two pinned versions, so it is stored only when one
//! of those is released.

mod cache;
mod entry;
mod segment;
mod upkeep;

use cluster_types::go::time::Time;

pub(crate) use self::cache::Cache;
pub use self::entry::{Content, Event, EventKind};
pub(crate) use self::entry::{Entry, FileAt, Key, Kind, Line, Stop};
#[cfg(test)]
pub(crate) use self::segment::decode;
pub(crate) use self::segment::{Journal, Segment};
use crate::folder::time_of;

pub(crate) const DAY: u64 = 24 * 3600 * 1_000_000;

/// How long something that was removed or replaced can be brought back, in microseconds.
pub const HISTORY: u64 = 30 * DAY;

/// Returns when the history of a day since 1970 has been kept for long enough.
pub fn expiry_of_day(day: u64) -> Time {
    let end = day.saturating_add(1).saturating_mul(DAY);
    time_of(end.saturating_add(HISTORY))
}
