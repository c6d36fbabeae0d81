//! The order of the pinned roots of one MFS.
//!
//! The time of a pin has whole seconds, in which many roots can be flushed. So each root has an
//! ordinal in its metadata: the time in Unix nanoseconds, or more if an earlier root has more.

use cluster_types::go::time::Time;
use cluster_types::{PartyKind, Pin};

pub(super) const ORDINAL_KEY: &str = "mfs-ordinal";

/// Returns the ordinal of a root. Those of earlier releases have only their time.
pub(super) fn ordinal_of(root: &Pin) -> i64 {
    let claims = root.claims().into_iter();
    let of_mfs = claims.filter(|claim| claim.party.kind() == PartyKind::Mfs);
    let stated = of_mfs.filter_map(|claim| claim.options.metadata?.get(ORDINAL_KEY)?.parse().ok());

    stated.max().unwrap_or_else(|| root.timestamp.unix_nanos())
}

/// Returns the ordinal for the root that follows the one with `last`.
pub(super) fn ordinal_after(last: i64) -> i64 {
    Time::now().unix_nanos().max(last.saturating_add(1))
}
