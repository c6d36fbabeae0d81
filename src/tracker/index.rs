//! Secondary indexes of the operation table, which answer frequent queries without a scan: counts,
//! retry times and failing operations.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::Counts;
use super::operation::{Kind, OpId, Operation, Phase};
use super::queue::{PartyKey, Priority};

/// The fields by which a pin or unpin operation is indexed, such as its phase and priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    kind: Kind,
    phase: Phase,
    priority: Priority,
    party: PartyKey,
    /// Time of the next retry, in nanoseconds since the Unix epoch.
    due_at: Option<i64>,
    /// Sequence number of the operation's last failure, if it has failed.
    failure: Option<u64>,
}

impl Entry {
    pub(super) fn of(operation: &Operation) -> Self {
        let retry_state = operation.retry_state.as_deref();
        let next_at = retry_state
            .filter(|_| operation.phase == Phase::Failed)
            .and_then(|retry_state| retry_state.next_at);

        Self {
            kind: operation.kind,
            phase: operation.phase,
            priority: operation.slot.priority,
            party: operation.slot.party,
            due_at: next_at.map(|at| at.unix_nanos()),
            failure: retry_state.map(|retry_state| retry_state.number),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Index {
    counts: Counts,
    /// Number of running operations per priority class.
    n_running: [usize; 6],
    /// The running pins of each party, in the order in which they have started.
    running: BTreeMap<PartyKey, Vec<OpId>>,
    n_remotes: usize,
    due: BTreeSet<(i64, OpId)>,
    /// Failing operations, by the sequence number of their last failure.
    failing: BTreeMap<u64, OpId>,
}

impl Index {
    /// Returns the number of pin operations in each phase.
    pub(super) fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the number of running operations of a priority class.
    pub(super) fn n_running(&self, priority: Priority) -> usize {
        self.n_running[priority as usize]
    }

    /// Returns the running pins of a party, the one that has started last at the end.
    pub(super) fn running_of(&self, party: PartyKey) -> &[OpId] {
        self.running.get(&party).map_or(&[], Vec::as_slice)
    }

    /// Returns the number of operations for pins that are allocated to other peers.
    pub(super) fn n_remotes(&self) -> usize {
        self.n_remotes
    }

    /// Returns the time (in Unix nanoseconds) and the operation of the earliest scheduled retry.
    pub(super) fn next_due(&self) -> Option<(i64, OpId)> {
        self.due.first().copied()
    }

    pub(super) fn last_due(&self) -> Option<(i64, OpId)> {
        self.due.last().copied()
    }

    /// Returns the failing operations whose last failure has a sequence number greater than
    /// `after`.
    pub(super) fn failing(&self, after: u64) -> impl Iterator<Item = OpId> {
        self.failing
            .range((Bound::Excluded(after), Bound::Unbounded))
            .map(|(_, id)| *id)
    }

    /// Returns the number of failing operations.
    pub(super) fn n_failing(&self) -> usize {
        self.failing.len()
    }

    pub(super) fn add(&mut self, id: OpId, entry: Entry) {
        if let Some(n) = self.count(entry) {
            *n += 1;
        }
        if entry.phase == Phase::InProgress {
            self.n_running[entry.priority as usize] += 1;
        }
        if (entry.kind, entry.phase) == (Kind::Pin, Phase::InProgress) {
            self.running.entry(entry.party).or_default().push(id);
        }

        self.n_remotes += usize::from(entry.kind == Kind::Remote);
        self.due.extend(entry.due_at.map(|at| (at, id)));
        self.failing
            .extend(entry.failure.map(|number| (number, id)));
    }

    pub(super) fn remove(&mut self, id: OpId, entry: Entry) {
        if let Some(n) = self.count(entry) {
            *n -= 1;
        }
        if entry.phase == Phase::InProgress {
            self.n_running[entry.priority as usize] -= 1;
        }
        if let Some(running) = self.running.get_mut(&entry.party) {
            running.retain(|other| *other != id);
        }

        self.n_remotes -= usize::from(entry.kind == Kind::Remote);
        if let Some(at) = entry.due_at {
            self.due.remove(&(at, id));
        }
        if let Some(number) = entry.failure {
            self.failing.remove(&number);
        }
    }

    /// Returns the counter for a pin operation's phase. Other kinds of operation are not counted.
    fn count(&mut self, entry: Entry) -> Option<&mut u64> {
        match (entry.kind, entry.phase) {
            (Kind::Pin, Phase::Queued) => Some(&mut self.counts.queued),
            (Kind::Pin, Phase::InProgress) => Some(&mut self.counts.pinning),
            (Kind::Pin, Phase::Failed) => Some(&mut self.counts.errors),
            (Kind::Unpin | Kind::Remote, _) => None,
        }
    }
}
