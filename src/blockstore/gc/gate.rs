//! Lets the owner of a repository postpone its automatic collections.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::{info, warn};

/// Minimum time until a refused collection asks again.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// After a refusal, the next question waits this many times as long as the refusal took.
const BACKOFF_FACTOR: u32 = 4;
/// Number of different reasons that are logged during one wait.
const MAX_LOGGED_REASONS: usize = 8;

/// Returns whether a collection may start now, or the reason why not. It may block, and it may
/// change pins.
pub type Check = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The owner's check, and its refusals since the last collection.
#[derive(Default)]
pub(super) struct Gate {
    pub(super) check: OnceLock<Check>,
    /// Taken only by a thread that holds the collector's `running` lock.
    wait: Mutex<Option<Wait>>,
}

struct Wait {
    retry_at: Instant,
    logged_reasons: Vec<String>,
}

impl Gate {
    /// Returns whether an automatic collection may start. Logs each reason for a refusal once.
    /// Performs blocking I/O.
    pub(super) fn is_open(&self) -> bool {
        let Some(check) = self.check.get() else {
            return true;
        };

        let mut wait = self.wait.lock();
        let asked_at = Instant::now();
        if wait.as_ref().is_some_and(|wait| asked_at < wait.retry_at) {
            return false;
        }

        let Err(reason) = check() else {
            if wait.take().is_some() {
                info!(target: "node", "automatic garbage collection resumes");
            }
            return true;
        };

        let mut logged_reasons = wait.take().map_or(Vec::new(), |wait| wait.logged_reasons);
        if logged_reasons.len() < MAX_LOGGED_REASONS && !logged_reasons.contains(&reason) {
            warn!(target: "node", "automatic garbage collection waits: {reason}");
            logged_reasons.push(reason);
        }

        let pause = MIN_BACKOFF.max(asked_at.elapsed() * BACKOFF_FACTOR);
        *wait = Some(Wait {
            retry_at: Instant::now() + pause,
            logged_reasons,
        });
        false
    }
}
