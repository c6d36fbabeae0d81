//! Lets the owner of a repository postpone its automatic collections.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use cluster_types::{Cid, api};
use parking_lot::Mutex;
use tracing::{info, warn};

/// Minimum time until a refused collection asks again.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// After a refusal, the next question waits this many times as long as the refusal took.
const BACKOFF_FACTOR: u32 = 4;
/// Number of different reasons that are logged during one wait.
const MAX_LOGGED_REASONS: usize = 8;

/// Returns the unpinned DAGs that a collection must spare, or the reason why none may start now. It
/// may block, and it may change pins.
pub type Check = Box<dyn Fn() -> api::Result<Vec<Cid>> + Send + Sync>;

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
    /// Returns the DAGs that an automatic collection must spare, or `None` if it may not start.
    /// Logs each reason for a refusal once. Performs blocking I/O.
    pub(super) fn pass(&self) -> Option<Vec<Cid>> {
        let Some(check) = self.check.get() else {
            return Some(Vec::new());
        };

        let mut wait = self.wait.lock();
        let asked_at = Instant::now();
        if wait.as_ref().is_some_and(|wait| asked_at < wait.retry_at) {
            return None;
        }

        let reason = match check() {
            Ok(spared) => {
                if wait.take().is_some() {
                    info!(target: "node", "automatic garbage collection resumes");
                }
                return Some(spared);
            }
            Err(refusal) => refusal.message,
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
        None
    }
}
