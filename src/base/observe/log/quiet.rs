//! The quiet log, in which events with the field `routine` have the level `debug`.
//!
//! An event is routine if it reports a request, a client's mistake, a step of the start or of a
//! write, or a consequence of a failure that has a line of its own.

use std::sync::atomic::{AtomicBool, Ordering};

use tracing::{Level, Metadata};

/// The name of the field that marks an event as routine.
pub(super) const ROUTINE: &str = "routine";

static IS_QUIET: AtomicBool = AtomicBool::new(false);

/// Chooses between the quiet log and that of the Go implementation.
pub fn set_quiet(is_quiet: bool) {
    IS_QUIET.store(is_quiet, Ordering::Relaxed);
    tracing::callsite::rebuild_interest_cache();
}

/// Returns the level at which an event is filtered and printed.
pub(super) fn level_of(metadata: &Metadata<'_>) -> Level {
    if IS_QUIET.load(Ordering::Relaxed) && metadata.fields().field(ROUTINE).is_some() {
        Level::DEBUG
    } else {
        *metadata.level()
    }
}
