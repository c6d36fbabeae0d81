//! A log of the metrics on which recent allocations were based, for the `why` report.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_types::go::time::Time;
use cluster_types::{Choice, Cid, Metric, PeerId};
use parking_lot::Mutex;

/// Maximum number of allocations in the log. Consecutive allocations with equal metrics share one
/// snapshot of them.
const MAX_ENTRIES: usize = 10_000;

/// Maximum number of distinct snapshots of the metrics in the allocation log. With 100 members,
/// each takes about 40 KB.
const MAX_COPIES: usize = 100;

/// The metrics of all candidate peers, grouped by the metric names in `allocate_by`.
type Metrics = Vec<(String, Vec<Metric>)>;

/// One allocation.
struct Entry {
    cid: Cid,
    at: Time,
    metrics: Arc<Metrics>,
    /// The peers that the user requested.
    preferred: Vec<PeerId>,
}

/// The most recent allocations made by this peer.
#[derive(Default)]
pub(crate) struct ChoiceLog {
    /// Allocations, oldest first. The lock is never held across an await.
    entries: Mutex<VecDeque<Entry>>,
}

impl ChoiceLog {
    /// Records an allocation. It supersedes earlier entries for the same CID.
    pub(crate) fn record(&self, cid: Cid, at: Time, metrics: Metrics, preferred: &[PeerId]) {
        let mut entries = self.entries.lock();
        let shared = match entries.back() {
            Some(last) if *last.metrics == metrics => Some(Arc::clone(&last.metrics)),
            _ => None,
        };
        let is_new = shared.is_none();
        entries.push_back(Entry {
            cid,
            at,
            metrics: shared.unwrap_or_else(|| Arc::new(metrics)),
            preferred: preferred.to_vec(),
        });

        if entries.len() > MAX_ENTRIES {
            entries.pop_front();
        }
        if is_new {
            drop_oldest_copies(&mut entries);
        }
    }

    /// Returns the most recent allocation of a CID. `by` is the id of this peer.
    pub(crate) fn latest(&self, cid: &Cid, by: PeerId) -> Option<Choice> {
        let entries = self.entries.lock();
        let entry = entries.iter().rfind(|entry| entry.cid == *cid)?;
        let metrics = entry.metrics.iter().flat_map(|(_, metrics)| metrics);
        Some(Choice {
            at: entry.at,
            by,
            preferred: entry.preferred.clone(),
            metrics: metrics.cloned().collect(),
        })
    }
}

/// Evicts the allocations that were based on the oldest snapshot of the metrics, if the log holds
/// more than [`MAX_COPIES`] snapshots.
fn drop_oldest_copies(entries: &mut VecDeque<Entry>) {
    let n_changes = entries
        .iter()
        .zip(entries.iter().skip(1))
        .filter(|(entry, next)| !Arc::ptr_eq(&entry.metrics, &next.metrics))
        .count();
    if n_changes < MAX_COPIES {
        return;
    }

    let Some(oldest) = entries.pop_front() else {
        return;
    };
    while entries
        .front()
        .is_some_and(|entry| Arc::ptr_eq(&entry.metrics, &oldest.metrics))
    {
        entries.pop_front();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cid(n: u64) -> Cid {
        Cid::new_v1(
            0x55,
            multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap(),
        )
    }

    fn metrics(weight: i64) -> Metrics {
        vec![(
            "freespace".into(),
            vec![Metric {
                weight,
                ..Metric::default()
            }],
        )]
    }

    #[test]
    fn keeps_recent_choices_and_bounds_copies_of_metrics() {
        let choices = ChoiceLog::default();
        for n in 0..500_u64 {
            choices.record(
                cid(n),
                Time::from_unix(n as i64, 0),
                metrics((n / 2) as i64),
                &[],
            );
        }
        let me = PeerId::random();
        assert!(choices.latest(&cid(0), me).is_none());
        let found = choices.latest(&cid(499), me).unwrap();
        assert_eq!((found.at.unix(), found.metrics[0].weight), (499, 249));
        let entries = choices.entries.lock();
        assert!(entries.len() <= 2 * MAX_COPIES + 2, "{}", entries.len());
    }
}
