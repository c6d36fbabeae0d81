//! The deadline that all steps of one request share, and the errors that say what became of a write.
//!
//! A request can need a quorum several times: for a read barrier, then for one or many writes. Its time limit counts from
//! its arrival, and starts again whenever a quorum responds. So it fails in time without a quorum, and a long request does
//! not fail while there is one.

use std::cell::Cell;
use std::time::Duration;

use cluster_compat::api::{NOT_APPLIED, PARTLY_APPLIED};
use tokio::time::Instant;

use super::Error;

const IN_DOUBT: &str = "the write may still take effect";
const NOT_VISIBLE: &str = "the write was committed, but is not visible on this peer yet";

/// A step gets at least the time limit divided by this, even if the IPFS daemon has used up the request's time.
const MIN_STEP_DIVISOR: u32 = 3;

#[derive(Clone, Copy)]
struct Operation {
    /// When the request arrived, or when a quorum last responded to it.
    waiting_since: Instant,
    has_written: bool,
}

tokio::task_local! {
    static OPERATION: Cell<Operation>;
}

/// Runs a request that has just arrived. Outside of this, each call of the consensus is a request of its own.
pub fn operation<F: Future>(request: F) -> impl Future<Output = F::Output> {
    OPERATION.scope(Cell::new(Operation { waiting_since: Instant::now(), has_written: false }), request)
}

/// When the step that begins now gives up.
pub fn deadline(limit: Duration) -> Instant {
    let now = Instant::now();
    let since = OPERATION.try_with(|operation| operation.get().waiting_since).unwrap_or(now);
    (since + limit).max(now + limit / MIN_STEP_DIVISOR)
}

/// Notes that a quorum has responded to a read or a write of the current request.
pub fn note_quorum(is_write: bool) {
    let _ = OPERATION.try_with(|operation| {
        let has_written = is_write || operation.get().has_written;
        operation.set(Operation { waiting_since: Instant::now(), has_written });
    });
}

impl Error {
    /// A step failed before any leader got its write.
    pub fn not_applied(cause: &str) -> Self {
        let has_written = OPERATION.try_with(|operation| operation.get().has_written).unwrap_or(false);
        Self::Message(format!("{cause}; {}", if has_written { PARTLY_APPLIED } else { NOT_APPLIED }))
    }

    /// A leader may have the write in its log.
    pub fn in_doubt(cause: &str) -> Self {
        Self::Message(format!("{cause}; {IN_DOUBT}"))
    }

    /// The write is committed, and this peer could not apply it in time.
    pub fn not_visible(cause: &str) -> Self {
        Self::Message(format!("{cause}; {NOT_VISIBLE}"))
    }

    /// Whether the write that failed can still appear in this peer's pinset.
    pub fn may_take_effect(&self) -> bool {
        matches!(self, Self::Message(text) if text.ends_with(IN_DOUBT) || text.ends_with(NOT_VISIBLE))
    }
}
