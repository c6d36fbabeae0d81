//! Chooses the time that most members' clocks show.

use cluster_types::go::time::{Duration, Time};

/// Clocks that differ by less are taken to agree. The time of a member is known only from the
/// expiry of its ping.
const TOLERANCE: Duration = Duration::from_mins(30);

/// Returns `own`, unless a majority of all the clocks is far from it in one direction.
pub(crate) fn choose(own: Time, mut others: Vec<Time>) -> Time {
    let n_clocks = others.len() + 1;
    let n_majority = n_clocks / 2 + 1;
    if others.len() < n_majority {
        return own;
    }

    others.sort_unstable();
    let reached_by_most = others[others.len() - n_majority];
    if reached_by_most > own.add(TOLERANCE) {
        return reached_by_most;
    }

    let passed_by_few = others[n_majority - 1];
    if passed_by_few.add(TOLERANCE) < own {
        return passed_by_few;
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_overrules_the_own_clock() {
        let day = |n: i64| Time::from_unix(1_800_000_000 + n * 86_400, 0);
        for (own, others, expected) in [
            (0, vec![], 0),
            (0, vec![40], 0),
            (0, vec![0, 40], 0),
            (0, vec![-40, 40], 0),
            (0, vec![0, 40, 40], 0),
            (-40, vec![0, 0], 0),
            (365, vec![0, 0], 0),
            (-40, vec![-40, 0, 0, 0], 0),
        ] {
            let times = others.iter().copied().map(day).collect();
            assert_eq!(choose(day(own), times), day(expected), "{own}, {others:?}");
        }
    }
}
