//! A single pin or unpin operation, with its phase and retry state.

use std::sync::Arc;

use cluster_types::go::time::Time;
use cluster_types::{Pin, PinOptions, TrackerStatus};
use store::outbox;
use wire::replicas::Reason;

use super::queue::{PartyKey, Slot};
use super::retry::Cause;

/// The identifier of an operation. Identifiers increase and are never reused within a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct OpId(pub(super) u64);

/// The action that a tracker operation performs for its CID, such as pinning or unpinning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Pins the CID in the daemon.
    Pin,
    /// Unpins the CID because it has left the pinset.
    Unpin,
    /// Unpins a CID that is allocated to other peers, once enough of them have the content.
    Remote,
}

impl Kind {
    /// Returns the number that represents this kind in an outbox row.
    pub(super) const fn number(self) -> u8 {
        match self {
            Self::Pin => 0,
            Self::Unpin => 1,
            Self::Remote => 2,
        }
    }
}

/// The phase of an operation. There is no phase for success, because a finished operation leaves
/// the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The operation waits for a worker.
    Queued,
    /// A worker is running the operation.
    InProgress,
    /// The last attempt failed, and the operation waits for a retry.
    Failed,
}

/// The failure history and backoff of an operation. It is kept while the operation is retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RetryState {
    /// Sequence number of the last failure, among all failures since the process started.
    pub(super) number: u64,
    /// The cause of the last failure.
    pub(super) cause: Cause,
    /// Number of consecutive failures, not counting those caused by an unreachable daemon or a full
    /// queue.
    pub(super) n_failures: u64,
    /// Time of the first of the consecutive failures.
    pub(super) since: Time,
    /// Time of the last failure.
    pub(super) failed_at: Time,
    /// Time of the next retry, or `None` if the operation is not retried automatically.
    pub(super) next_at: Option<Time>,
    /// The class of `message`.
    pub(super) reason: Reason,
    /// Why the last attempt failed.
    pub(super) message: String,
}

/// A failed operation as restored from its outbox row.
#[derive(Debug)]
pub(super) struct Resumed {
    /// The version of the outbox row: the id of the transaction that enqueued it.
    pub(super) noted_by: u64,
    /// Number of times that the operation has been attempted.
    pub(super) n_attempts: u64,
    /// Whether the daemon has the pin but lacks some of its blocks.
    pub(super) is_damaged: bool,
    pub(super) retry_state: RetryState,
}

/// A queued, running or failed operation on one CID.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) kind: Kind,
    pub(super) phase: Phase,
    /// The pin to apply. For an unpin, only the CID is set.
    pub(super) pin: Arc<Pin>,
    /// The party in whose queue the operation waits next.
    pub(super) party: PartyKey,
    /// Whether [`abridge`] has shortened the pin.
    pub(super) is_abridged: bool,
    /// Number of attempts, including those of earlier operations of the same kind on this CID. An
    /// attempt that was interrupted to free its worker does not count.
    pub(super) n_attempts: u64,
    /// The `priority_pin` flag of the status: whether the pin is recent and has had few attempts.
    pub(super) is_priority: bool,
    /// When the operation last changed its phase, for example from queued to in progress.
    pub(super) changed_at: Time,
    /// The version of the operation's outbox row, or `None` if it has no row.
    pub(super) noted_by: Option<u64>,
    /// The failure history, if the operation has failed before.
    pub(super) retry_state: Option<Box<RetryState>>,
    /// The operation's current or most recent position in a queue.
    pub(super) slot: Slot,
    /// How often the operation was interrupted to free its worker for another pin, since its last
    /// failure.
    pub(super) n_yields: u32,
    /// Whether the daemon has the pin but lacks some of its blocks. `pin/add` alone would not fetch
    /// them.
    pub(super) is_damaged: bool,
    /// Set if the replica was confirmed before the pin was rewritten. The value is the number of
    /// times that all confirmations had been withdrawn by then.
    pub(super) confirmed_in: Option<u64>,
}

/// An operation keeps a pin whole only up to this many [excess bytes](Pin::excess_bytes).
const MAX_EXCESS_BYTES: usize = 4 << 10;

/// Leaves out of a large pin what the daemon does not need, because its operation may wait for
/// hours. Also returns whether it has done so.
pub(super) fn abridge(pin: Arc<Pin>) -> (Arc<Pin>, bool) {
    if pin.excess_bytes() <= MAX_EXCESS_BYTES {
        return (pin, false);
    }

    let name = &pin.options.name;
    let marks = pin.options.owners().take(2);
    let options = PinOptions {
        name: name[..name.floor_char_boundary(MAX_EXCESS_BYTES)].to_owned(),
        metadata: Some(
            marks
                .map(|(key, _)| (key.to_owned(), String::new()))
                .collect(),
        ),
        origins: Some(kubo::origins_to_try(&pin).into_iter().cloned().collect()),
        user_allocations: None,
        ..pin.options
    };
    let abridged = Pin {
        options,
        allocations: pin.allocations.clone(),
        ..*pin
    };
    (Arc::new(abridged), true)
}

impl Operation {
    /// Returns the status that the API reports for this operation.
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

    /// Returns the last error message, or an empty string while the operation is queued or running.
    pub(super) fn error(&self) -> &str {
        match &self.retry_state {
            Some(retry_state) if self.phase == Phase::Failed => &retry_state.message,
            _ => "",
        }
    }

    /// Returns the class of [`Operation::error`].
    pub(super) fn reason(&self) -> Reason {
        match &self.retry_state {
            Some(retry_state) if self.phase == Phase::Failed => retry_state.reason,
            _ => Reason::Other,
        }
    }

    /// Converts the operation to its outbox row.
    pub(super) fn to_row(&self) -> outbox::Row {
        let failure = self
            .retry_state
            .as_ref()
            .map(|retry_state| outbox::Failure {
                kind: self.kind.number(),
                cause: retry_state.cause.number(),
                is_damaged: self.is_damaged,
                n_attempts: self.n_attempts,
                n_failures: retry_state.n_failures,
                since: retry_state.since.unix_nanos(),
                failed_at: retry_state.failed_at.unix_nanos(),
                next_at: retry_state.next_at.map_or(0, Time::unix_nanos),
                reason: retry_state.message.clone(),
            });

        outbox::Row {
            noted_by: self.noted_by.unwrap_or(0),
            failure,
        }
    }
}

impl Resumed {
    /// Restores the retry state that an earlier run stored in an outbox row.
    pub(super) fn new(noted_by: u64, failure: outbox::Failure) -> Self {
        let time = |nanos| Time::from_unix_nanos(nanos).local();
        let retry_state = RetryState {
            number: 0,
            cause: Cause::from_number(failure.cause),
            n_failures: failure.n_failures,
            since: time(failure.since),
            failed_at: time(failure.failed_at),
            next_at: (failure.next_at != 0).then(|| time(failure.next_at)),
            // A row stores only the message.
            reason: Reason::from_message(&failure.reason),
            message: failure.reason,
        };

        Self {
            noted_by,
            n_attempts: failure.n_attempts,
            is_damaged: failure.is_damaged,
            retry_state,
        }
    }
}
