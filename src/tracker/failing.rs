//! Queries for operations that have failed and have not succeeded since.

use cluster_types::go::time::Time;
use cluster_types::{Cid, TrackerStatus};
use wire::replicas::Reason;

use super::Tracker;
use super::operation::{Kind, Operation, RetryState};
use super::retry::Cause;

/// A pin or unpin that has failed on this peer and has not succeeded since. It remains listed while
/// it is retried.
///
/// Replica repair works from these records. [`Tracker::failing_after`] pages through them in the
/// order of their last failure. It reads an index, so the cost does not depend on the size of the
/// pinset. A record can become stale: check [`Tracker::failure_of`] before acting on an old one.
///
/// `since` and `n_failures` distinguish transient from persistent faults. `could_move` and `cause`
/// show whether reallocation can help: after [`Cause::Stalled`], only peers that already hold the
/// content are likely to succeed. Failures survive a restart, but cursors do not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failing {
    /// The position of this failure in the sequence of all failures. Pass it to
    /// [`Tracker::failing_after`] to continue after this record.
    pub mark: FailureCursor,
    /// The CID that failed to be pinned or unpinned.
    pub cid: Cid,
    /// The current status: failed, queued for a retry, or running.
    pub status: TrackerStatus,
    /// Number of attempts so far to pin or unpin the CID.
    pub n_attempts: u64,
    /// Number of consecutive failures, not counting those caused by an unreachable daemon or a full
    /// queue.
    pub n_failures: u64,
    /// Time of the first of the consecutive failures.
    pub since: Time,
    /// Time of the last failure.
    pub failed_at: Time,
    /// Time of the next retry, or `None` if the operation is not retried automatically.
    pub next_at: Option<Time>,
    /// The cause of the last failure.
    pub cause: Cause,
    /// The error message of the last failure, as `status` shows it.
    pub reason: String,
    /// The class of that message.
    pub class: Reason,
    /// Whether the pin could be allocated to another peer instead. False for unpins and for pins
    /// that every peer holds.
    pub could_move: bool,
}

/// A position in the sequence of failures since the process started. The default is before the
/// first failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct FailureCursor(u64);

impl FailureCursor {
    /// Returns the position after the given number of failures.
    pub const fn after(n_failures: u64) -> Self {
        Self(n_failures)
    }

    /// Returns the number of failures before this position.
    pub const fn n_failures(self) -> u64 {
        self.0
    }
}

impl Failing {
    fn new(operation: &Operation, retry_state: &RetryState) -> Self {
        Self {
            mark: FailureCursor(retry_state.number),
            cid: operation.pin.cid,
            status: operation.status(),
            n_attempts: operation.n_attempts,
            n_failures: retry_state.n_failures,
            since: retry_state.since,
            failed_at: retry_state.failed_at,
            next_at: retry_state.next_at,
            cause: retry_state.cause,
            reason: retry_state.message.clone(),
            class: retry_state.reason,
            could_move: operation.kind == Kind::Pin && !operation.pin.is_pin_everywhere(),
        }
    }
}

impl Tracker {
    /// Returns up to `limit` failing operations whose last failure is after `mark`, in the order of
    /// those failures.
    pub fn failing_after(&self, mark: FailureCursor, limit: usize) -> Vec<Failing> {
        let state = self.shared.lock();
        let found = state.ops.failing(mark.0, limit);
        found
            .map(|(operation, retry_state)| Failing::new(operation, retry_state))
            .collect()
    }

    /// Returns the number of failing operations, including those that are being retried.
    pub fn n_failing(&self) -> usize {
        self.shared.lock().ops.n_failing()
    }

    /// Returns the position after the latest failure.
    pub fn last_failure(&self) -> FailureCursor {
        FailureCursor(self.shared.lock().ops.n_failures())
    }

    /// Returns the failure record of a CID, if its operation is failing.
    pub fn failure_of(&self, cid: &Cid) -> Option<Failing> {
        let state = self.shared.lock();
        let operation = state.ops.get(cid)?;
        Some(Failing::new(operation, operation.retry_state.as_deref()?))
    }
}
