//! The deadline that all steps of one request share, and errors that state whether a failed write
//! may have taken effect.
//!
//! A request can need a quorum several times: for a read barrier, then for one or many writes. Its
//! timeout counts from its arrival, and restarts whenever a quorum responds. A request therefore
//! fails promptly without a quorum, and a long request does not fail while there is a quorum.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

use super::Error;

/// Each consensus step of a request gets at least the timeout divided by this number, even if
/// earlier calls to the IPFS daemon have used up the request's time.
const MIN_STEP_DIVISOR: u32 = 3;

/// What has become of a write that failed.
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
    pub fn not_applied(cause: impl std::fmt::Display) -> Self {
        // Outside of a request there is no earlier write that the caller could have in mind.
        let has_earlier_writes = OPERATION
            .try_with(|operation| operation.get().has_written)
            .unwrap_or(false);

        Self::NotApplied {
            cause: cause.to_string(),
            has_earlier_writes,
        }
    }

    /// Returns what has become of the write that failed.
    pub const fn write_outcome(&self) -> WriteOutcome {
        match self {
            Self::InDoubt(_) => WriteOutcome::InDoubt,
            Self::NotVisible(_) => WriteOutcome::NotVisible,
            Self::NotApplied { .. } | Self::Message(_) | Self::Store(_) => WriteOutcome::NotApplied,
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

    #[test]
    fn the_variant_decides_the_outcome_whatever_the_cause_says() {
        let cause = Error::InDoubt("an earlier attempt".into()).to_string();

        for (error, outcome) in [
            (Error::not_applied(&cause), WriteOutcome::NotApplied),
            (Error::InDoubt(cause.clone()), WriteOutcome::InDoubt),
            (Error::NotVisible(cause.clone()), WriteOutcome::NotVisible),
            (Error::Message(cause), WriteOutcome::NotApplied),
        ] {
            assert_eq!(error.write_outcome(), outcome);
            assert_eq!(error.may_take_effect(), outcome != WriteOutcome::NotApplied);
        }
    }

    #[tokio::test]
    async fn an_error_says_if_its_request_has_written_before() {
        use cluster_types::api::{NOT_APPLIED, PARTLY_APPLIED};

        let request = operation(async {
            note_quorum(false);
            let first = Error::not_applied("no leader");
            note_quorum(true);
            (first, Error::not_applied("no leader"))
        });
        let (first, later) = request.await;

        assert_eq!(first.to_string(), format!("no leader; {NOT_APPLIED}"));
        assert_eq!(later.to_string(), format!("no leader; {PARTLY_APPLIED}"));
    }
}
