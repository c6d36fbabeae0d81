//! Counts and summaries of the operation table.

use cluster_types::go::time::Time;
use cluster_types::{Cid, Waiting};

use super::super::Counts;
use super::super::operation::Kind;
use super::super::queue::{PIN_PRIORITIES, Priority};
use super::Ops;

impl Ops {
    /// Returns the number of pin operations in each phase.
    pub(in super::super) fn counts(&self) -> Counts {
        self.index.counts()
    }

    /// Returns the number of queued pins in all priority classes.
    pub(in super::super) fn n_queued_pins(&self) -> usize {
        PIN_PRIORITIES
            .into_iter()
            .map(|priority| self.queue.len(priority))
            .sum()
    }

    /// Returns whether there are no queued, running or failed operations.
    pub(in super::super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Returns the number of operations that have failed and have not succeeded since.
    pub(in super::super) fn n_failing(&self) -> usize {
        self.index.n_failing()
    }

    /// Returns the number of failures since the process started.
    pub(in super::super) fn n_failures(&self) -> u64 {
        self.n_failures
    }

    /// Returns the number of operations for other peers' pins, including failed ones.
    pub(in super::super) fn n_remotes(&self) -> usize {
        self.index.n_remotes()
    }

    /// Returns the CIDs of up to `limit` pin operations, those that have failed first.
    pub(in super::super) fn pins(&self, limit: usize) -> Vec<Cid> {
        let failing = self.failing(0, usize::MAX).map(|(operation, _)| operation);
        let others = self
            .by_id
            .values()
            .filter(|operation| operation.retry_state.is_none());
        let pins = failing
            .chain(others)
            .filter(|operation| operation.kind == Kind::Pin);
        pins.take(limit)
            .map(|operation| operation.pin.cid)
            .collect()
    }

    /// Returns the queue lengths for the activity report.
    pub(in super::super) fn waiting(&self) -> Waiting {
        let n = |classes: [Priority; 2]| {
            classes
                .into_iter()
                .map(|priority| self.queue.len(priority) as u64)
                .sum()
        };

        Waiting {
            new: n([Priority::New, Priority::Old]),
            retries: n([Priority::Retries, Priority::RetriesExceeded]),
            unpins: n([Priority::Unpins, Priority::Remotes]),
            failed: self.counts().errors,
        }
    }

    /// Returns the time of the earliest scheduled retry.
    pub(in super::super) fn next_retry(&self) -> Option<Time> {
        self.index
            .next_due()
            .map(|(at, _)| Time::from_unix_nanos(at))
    }
}
