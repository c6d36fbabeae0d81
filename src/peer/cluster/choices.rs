//! A log of the metrics on which recent allocations were based, for the `why` report.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_compat::go::time::Time;
use cluster_compat::types::{Choice, Cid, Metric, PeerId};
use parking_lot::Mutex;

/// Maximum number of allocations in the log. Consecutive allocations with equal metrics share one copy of them.
const MAX_REMEMBERED: usize = 10_000;

/// Maximum number of distinct copies of the metrics in the log. With 100 members, each takes about 40 KB.
const MAX_COPIES: usize = 100;

/// The metrics of all candidate peers, grouped by the metric names in `allocate_by`.
type Metrics = Vec<(String, Vec<Metric>)>;

/// One allocation: the CID, the time, the metrics used, and the peers that the user requested.
type Made = (Cid, Time, Arc<Metrics>, Vec<PeerId>);

/// The most recent allocations made by this peer.
#[derive(Default)]
pub(super) struct Choices {
    /// Allocations, oldest first. The lock is never held across an await.
    made: Mutex<VecDeque<Made>>,
}

impl Choices {
    /// Records an allocation. It supersedes earlier entries for the same CID.
    pub(super) fn remember(&self, cid: Cid, at: Time, metrics: Metrics, preferred: &[PeerId]) {
        let mut made = self.made.lock();
        let shared = made.back().map(|(_, _, last, _)| last).filter(|last| ***last == metrics).cloned();
        let is_new = shared.is_none();
        made.push_back((cid, at, shared.unwrap_or_else(|| Arc::new(metrics)), preferred.to_vec()));
        if made.len() > MAX_REMEMBERED {
            made.pop_front();
        }
        if is_new {
            drop_oldest_copies(&mut made);
        }
    }

    /// Returns the most recent allocation of a CID. `by` is the id of this peer.
    pub(super) fn of(&self, cid: &Cid, by: PeerId) -> Option<Choice> {
        let made = self.made.lock();
        let (_, at, metrics, preferred) = made.iter().rev().find(|(known, ..)| known == cid)?;
        let metrics = metrics.iter().flat_map(|(_, metrics)| metrics.iter().cloned()).collect();
        Some(Choice { at: *at, by, preferred: preferred.clone(), metrics })
    }
}

/// Drops the entries that share the oldest copy of the metrics if the log has more than [`MAX_COPIES`] copies.
fn drop_oldest_copies(made: &mut VecDeque<Made>) {
    let changes = |made: &VecDeque<Made>| {
        made.iter().zip(made.iter().skip(1)).filter(|(a, b)| !Arc::ptr_eq(&a.2, &b.2)).count()
    };
    if changes(made) < MAX_COPIES {
        return;
    }
    if let Some(first) = made.front().map(|(_, _, metrics, _)| Arc::clone(metrics)) {
        while made.front().is_some_and(|(_, _, metrics, _)| Arc::ptr_eq(metrics, &first)) {
            made.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cid(n: u64) -> Cid {
        Cid::new_v1(0x55, multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap())
    }

    fn metrics(weight: i64) -> Metrics {
        vec![("freespace".into(), vec![Metric { weight, ..Metric::default() }])]
    }

    #[test]
    fn the_last_choices_are_known_and_few_copies_are_held() {
        let choices = Choices::default();
        for n in 0..500_u64 {
            choices.remember(cid(n), Time::from_unix(n as i64, 0), metrics((n / 2) as i64), &[]);
        }
        let me = PeerId::random();
        assert!(choices.of(&cid(0), me).is_none());
        let found = choices.of(&cid(499), me).unwrap();
        assert_eq!((found.at.unix(), found.metrics[0].weight), (499, 249));
        let made = choices.made.lock();
        assert!(made.len() <= 2 * MAX_COPIES + 2, "{}", made.len());
    }
}
