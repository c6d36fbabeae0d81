//! The deadline that all steps of one request share, and errors that state whether a failed write
//! may have taken effect.
//!
//! A request can need a quorum several times: for a read barrier, then for one or many writes. Its
//! timeout counts from its arrival, and restarts whenever a quorum responds. A request therefore
//! fails promptly without a quorum, and a long request does not fail while there is a quorum.

use std::cell::Cell;
use std::time::Duration;

use cluster_types::api::{NOT_APPLIED, PARTLY_APPLIED};
use tokio::time::Instant;

use super::Error;

const IN_DOUBT: &str = "the write may still take effect";
const NOT_VISIBLE: &str = "the write was committed, but is not visible on this peer yet";

/// Each consensus step of a request gets at least the timeout divided by this number, even if
/// earlier calls to the IPFS daemon have used up the request's time.
const MIN_STEP_DIVISOR: u32 = 3;

/// What has become of a write that failed.
///
/// [`Error`] has no variant for this, so the outcome is the end of its message. Put
/// context in front of such a message. Text behind it would turn the outcome into `NotApplied`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteOutcome {
    /// The write has not taken effect, and never will.
    NotApplied,
    /// A leader may have the write in its log.
    InDoubt,
    /// The write was committed, but this peer has not applied it yet.
    NotVisible,
}

#[derive(Clone, Copy)]
struct Operation {
    /// When the request arrived, or when a quorum last responded to it.
    waiting_since: Instant,
    has_written: bool,
}

tokio::task_local! {
    static OPERATION: Cell<Operation>;
}

/// Runs an API request so that all its consensus calls share one deadline. Otherwise each call has
/// its own timeout.
pub fn operation<F: Future>(request: F) -> impl Future<Output = F::Output> {
    OPERATION.scope(
        Cell::new(Operation {
            waiting_since: Instant::now(),
            has_written: false,
        }),
        request,
    )
}

/// Returns the deadline for a consensus step of the current request that starts now.
pub fn deadline(limit: Duration) -> Instant {
    let now = Instant::now();
    let since = OPERATION
        .try_with(|operation| operation.get().waiting_since)
        .unwrap_or(now);

    (since + limit).max(now + limit / MIN_STEP_DIVISOR)
}

/// Records that a quorum has responded to a read or a write of the current request, which restarts
/// its timeout.
pub fn note_quorum(is_write: bool) {
    let _ = OPERATION.try_with(|operation| {
        let has_written = is_write || operation.get().has_written;
        operation.set(Operation {
            waiting_since: Instant::now(),
            has_written,
        });
    });
}

impl Error {
    /// Creates the error for a write that failed before it reached any leader.
    pub fn not_applied(cause: &str) -> Self {
        let has_written = OPERATION
            .try_with(|operation| operation.get().has_written)
            .unwrap_or(false);
        let suffix = if has_written {
            PARTLY_APPLIED
        } else {
            NOT_APPLIED
        };

        Self::Message(format!("{cause}; {suffix}"))
    }

    /// Creates the error for a write with an unknown outcome: a leader may have it in its log.
    pub fn in_doubt(cause: &str) -> Self {
        Self::Message(format!("{cause}; {IN_DOUBT}"))
    }

    /// Creates the error for a write that was committed, but that this peer did not apply in time.
    pub fn not_visible(cause: &str) -> Self {
        Self::Message(format!("{cause}; {NOT_VISIBLE}"))
    }

    /// Returns what has become of the write that failed. No other code reads that from a message.
    pub fn write_outcome(&self) -> WriteOutcome {
        match self {
            Self::Message(text) if text.ends_with(IN_DOUBT) => WriteOutcome::InDoubt,
            Self::Message(text) if text.ends_with(NOT_VISIBLE) => WriteOutcome::NotVisible,
            Self::Message(_) | Self::Store(_) => WriteOutcome::NotApplied,
        }
    }

    /// Whether the write that failed can still appear in this peer's pinset.
    pub fn may_take_effect(&self) -> bool {
        match self.write_outcome() {
            WriteOutcome::NotApplied => false,
            WriteOutcome::InDoubt | WriteOutcome::NotVisible => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an error of each outcome. The cause quotes another outcome, which must not count.
    fn errors() -> [(Error, WriteOutcome); 3] {
        let cause = format!("an earlier attempt: {IN_DOUBT}");
        [
            (Error::not_applied(&cause), WriteOutcome::NotApplied),
            (Error::in_doubt(&cause), WriteOutcome::InDoubt),
            (Error::not_visible(&cause), WriteOutcome::NotVisible),
        ]
    }

    #[test]
    fn an_error_has_the_outcome_that_it_was_created_with() {
        for (error, outcome) in errors() {
            assert_eq!(error.write_outcome(), outcome);
            assert_eq!(error.may_take_effect(), outcome != WriteOutcome::NotApplied);
        }
    }

    #[test]
    fn the_outcome_survives_being_passed_on_as_text_with_context_in_front() {
        for (error, outcome) in errors() {
            let passed_on = Error::Message(format!("asking the leader: {error}"));

            assert_eq!(passed_on.write_outcome(), outcome);
        }
    }

    #[test]
    fn other_errors_mean_that_nothing_was_written() {
        let store = Error::Store(store::Error::Database(IN_DOUBT.to_owned()));

        assert_eq!(store.write_outcome(), WriteOutcome::NotApplied);
        assert!(!Error::Message("no leader".into()).may_take_effect());
    }
}
