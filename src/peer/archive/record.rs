//! The record of the runs that a cluster has made or restored. Records merge in any order, so they
//! need no consensus.

use std::collections::BTreeSet;

use cluster_types::go::time::Time;
use serde::{Deserialize, Serialize};
use store::{Kv, KvRead, archive_runs, kv};

/// Number of runs that are remembered, of all archives together.
const MAX_RUNS: usize = 1024;
/// Maximum length of the ID of a run.
const MAX_ID_BYTES: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The IDs, which sort by time.
    pub(super) runs: BTreeSet<String>,
    pub(super) archived_at: Option<Time>,
}

impl Record {
    /// Merges this record into the stored one, and returns the result. Performs blocking I/O.
    pub(super) fn merge_into(self, db: &(impl Kv + ?Sized)) -> Result<Self, store::Error> {
        let stored = kv::read(db, Self::read)?;
        let now = Time::now();
        if stored.merged(&self, now) == stored {
            return Ok(stored);
        }

        kv::write(db, |transaction| {
            let merged = Self::read(transaction.as_read())?.merged(&self, now);
            archive_runs::put(
                transaction,
                &serde_json::to_vec(&merged).unwrap_or_default(),
            )?;
            Ok(merged)
        })
    }

    /// A record that cannot be decoded counts as empty, which only makes the next run begin a new
    /// line.
    fn read(view: &dyn KvRead) -> Result<Self, store::Error> {
        Ok(archive_runs::get(view)?
            .and_then(|json| serde_json::from_slice(&json).ok())
            .unwrap_or_default())
    }

    fn merged(&self, other: &Self, now: Time) -> Self {
        let ids = self
            .runs
            .union(&other.runs)
            .filter(|id| id.len() <= MAX_ID_BYTES);
        let mut runs: BTreeSet<String> = ids.cloned().collect();
        while runs.len() > MAX_RUNS {
            runs.pop_first();
        }

        // A clock that is far ahead must not make the archive look fresh until that time.
        let is_plausible = |at: &Time| at.unix() <= now.unix() + 3600;
        let times = [self.archived_at, other.archived_at].into_iter().flatten();
        Self {
            runs,
            archived_at: times.filter(is_plausible).max(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keeps_the_newest_runs_and_ends_with_the_pinset() {
        let db = store::Mem::new();
        let now = Time::now().truncate_to_secs();
        let record = |ids: std::ops::Range<usize>, at: i64| Record {
            runs: ids.map(|n| format!("{n:05}")).collect(),
            archived_at: Some(Time::from_unix(now.unix() + at, 0)),
        };
        record(5..MAX_RUNS + 5, 0).merge_into(&db).unwrap();
        assert_eq!(
            record(0..9, -60).merge_into(&db).unwrap(),
            record(5..MAX_RUNS + 5, 0)
        );
        assert_eq!(
            record(0..0, 86400).merge_into(&db).unwrap().archived_at,
            Some(now)
        );
        kv::write(&db, archive_runs::clean).unwrap();
        assert_eq!(
            Record::default().merge_into(&db).unwrap(),
            Record::default()
        );
        assert!(kv::read(&db, archive_runs::state_created_at).unwrap() >= Some(now));
    }
}
