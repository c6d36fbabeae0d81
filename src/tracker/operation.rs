//! One operation: what it does, how far it got, and how often it failed.

use std::sync::Arc;

use cluster_compat::go::time::Time;
use cluster_compat::types::{Pin, TrackerStatus};
use store::outbox;

use super::queue::Place;
use super::retry::Cause;

/// Names one operation among all that ever were; later ones are larger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct OpId(pub(super) u64);

/// What an operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Pins on the daemon.
    Pin,
    /// Unpins, because the CID left the pinset.
    Unpin,
    /// Unpins, because the CID is for other peers.
    Remote,
}

impl Kind {
    /// Its number on disk.
    pub(super) const fn number(self) -> u8 {
        match self {
            Self::Pin => 0,
            Self::Unpin => 1,
            Self::Remote => 2,
        }
    }
}

/// How far it got. There is no "done": a finished operation is not in the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waits for a worker.
    Queued,
    /// A worker has it.
    InProgress,
    /// It failed, and waits for its next attempt.
    Failed,
}

/// The failures of an operation. They stay known while it is tried again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Trouble {
    /// Which failure of this run the last one was; later ones are larger.
    pub(super) number: u64,
    /// What the last one was.
    pub(super) cause: Cause,
    /// Failures in a row that are due to the pin: those of a daemon that was not there do not count.
    pub(super) n_failures: u64,
    /// When the first of them was.
    pub(super) since: Time,
    /// When the last one was.
    pub(super) failed_at: Time,
    /// When to try again; `None` is not before it is asked for.
    pub(super) next_at: Option<Time>,
    /// Why the last attempt failed.
    pub(super) reason: String,
}

/// The stored state of an operation that failed.
#[derive(Debug)]
pub(super) struct Resumed {
    /// The number of its row.
    pub(super) noted_by: u64,
    /// How often it was tried.
    pub(super) n_attempts: u64,
    /// Whether the daemon holds it without all of its blocks.
    pub(super) is_damaged: bool,
    /// How it failed.
    pub(super) trouble: Trouble,
}

/// One operation.
#[derive(Debug)]
pub(super) struct Operation {
    /// What it does.
    pub(super) kind: Kind,
    /// How far it got.
    pub(super) phase: Phase,
    /// The pin it is about; for an unpin a bare one.
    pub(super) pin: Arc<Pin>,
    /// How often a worker took it or its predecessors of the same kind; one that had to make room does not count.
    pub(super) n_attempts: u64,
    /// Whether it is recent and has not failed often, as users see it.
    pub(super) is_priority: bool,
    /// When its phase changed.
    pub(super) changed_at: Time,
    /// The number of its row on disk; `None` where it has none.
    pub(super) noted_by: Option<u64>,
    /// Its failures, if there were any.
    pub(super) trouble: Option<Box<Trouble>>,
    /// Where it waits, or waited last.
    pub(super) place: Place,
    /// How often it made room for others since its last failure.
    pub(super) n_yields: u32,
    /// Whether the daemon holds the pin without all of its blocks: `pin/add` alone would do nothing.
    pub(super) is_damaged: bool,
}

impl Operation {
    /// What users read.
    pub(super) fn status(&self) -> TrackerStatus {
        match (self.kind, self.phase) {
            (Kind::Pin, Phase::Queued) => TrackerStatus::PIN_QUEUED,
            (Kind::Pin, Phase::InProgress) => TrackerStatus::PINNING,
            (Kind::Pin, Phase::Failed) => TrackerStatus::PIN_ERROR,
            (Kind::Unpin, Phase::Queued) => TrackerStatus::UNPIN_QUEUED,
            (Kind::Unpin, Phase::InProgress) => TrackerStatus::UNPINNING,
            (Kind::Unpin, Phase::Failed) => TrackerStatus::UNPIN_ERROR,
            (Kind::Remote, _) => TrackerStatus::REMOTE,
        }
    }

    /// Why it failed; empty while it waits or runs.
    pub(super) fn error(&self) -> &str {
        match &self.trouble {
            Some(trouble) if self.phase == Phase::Failed => &trouble.reason,
            _ => "",
        }
    }

    /// How it is kept on disk.
    pub(super) fn to_row(&self) -> outbox::Row {
        let failure = self.trouble.as_ref().map(|trouble| outbox::Failure {
            kind: self.kind.number(),
            cause: trouble.cause.number(),
            is_damaged: self.is_damaged,
            n_attempts: self.n_attempts,
            n_failures: trouble.n_failures,
            since: trouble.since.unix_nanos(),
            failed_at: trouble.failed_at.unix_nanos(),
            next_at: trouble.next_at.map_or(0, Time::unix_nanos),
            reason: trouble.reason.clone(),
        });
        outbox::Row { noted_by: self.noted_by.unwrap_or(0), failure }
    }
}

impl Resumed {
    /// The stored state of an earlier run.
    pub(super) fn new(noted_by: u64, failure: outbox::Failure) -> Self {
        let time = |nanos| Time::from_unix_nanos(nanos).local();
        let trouble = Trouble {
            number: 0,
            cause: Cause::of_number(failure.cause),
            n_failures: failure.n_failures,
            since: time(failure.since),
            failed_at: time(failure.failed_at),
            next_at: (failure.next_at != 0).then(|| time(failure.next_at)),
            reason: failure.reason,
        };
        Self { noted_by, n_attempts: failure.n_attempts, is_damaged: failure.is_damaged, trouble }
    }
}
