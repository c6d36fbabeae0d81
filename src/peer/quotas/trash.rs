//! Decides how much of a guest's trash a garbage collection spares.

use std::cmp::Reverse;
use std::collections::HashMap;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Party};

/// A removed pin that can be restored.
pub struct TrashedDag {
    /// The CID of the pin, or that of its cluster DAG if it is sharded.
    pub root: Cid,
    /// When this peer has applied the removal.
    pub removed_at: Time,
    /// The guest who has removed it, or has let it expire.
    pub guest: Option<Party>,
    /// What it has counted against her quota.
    pub n_bytes: u64,
}

/// Drops the oldest removals of each guest whose trash exceeds her quota, so that they count as
/// garbage. Returns the size of the trash that each guest with a quota keeps.
///
/// Such a guest keeps half of her quota, so that her next removal does not exceed it again. Her
/// latest removal may take all of it.
pub fn trim_to_quotas(
    dags: &mut Vec<TrashedDag>,
    quota_of: impl Fn(&Party) -> Option<u64>,
) -> HashMap<Party, u64> {
    let mut totals = HashMap::<Party, u64>::new();
    for dag in dags.iter() {
        if let Some(guest) = &dag.guest {
            let total = totals.entry(guest.clone()).or_default();
            *total = total.saturating_add(dag.n_bytes);
        }
    }

    dags.sort_by_key(|dag| Reverse(dag.removed_at));
    let mut kept = HashMap::<Party, u64>::new();
    dags.retain(|dag| {
        let Some(guest) = &dag.guest else { return true };
        let Some(quota) = quota_of(guest) else {
            return true;
        };

        let n_kept_bytes = kept.entry(guest.clone()).or_default();
        let has_excess = totals.get(guest).is_some_and(|total| *total > quota);
        let limit = if has_excess && *n_kept_bytes > 0 {
            quota / 2
        } else {
            quota
        };

        let n_bytes = n_kept_bytes.saturating_add(dag.n_bytes);
        if n_bytes <= limit {
            *n_kept_bytes = n_bytes;
        }
        n_bytes <= limit
    });
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns which of a guest's removals stay under a quota of 10. The latest is first.
    fn kept_of(sizes: &[u64]) -> Vec<u64> {
        let removal = |(age, n_bytes): (i64, &u64)| TrashedDag {
            root: Cid::default(),
            removed_at: Time::from_unix(100 - age, 0),
            guest: Some(Party::token("eva")),
            n_bytes: *n_bytes,
        };
        let mut dags: Vec<_> = (0..).zip(sizes).map(removal).collect();

        trim_to_quotas(&mut dags, |_| Some(10));
        dags.iter().map(|dag| dag.n_bytes).collect()
    }

    #[test]
    fn guest_keeps_her_latest_removals_within_her_quota() {
        assert_eq!(kept_of(&[3, 4, 3]), [3, 4, 3]);
        assert_eq!(kept_of(&[2, 3, 3, 3]), [2, 3]);
        assert_eq!(kept_of(&[9, 8]), [9]);
        assert_eq!(kept_of(&[11, 8]), [8]);
    }
}
