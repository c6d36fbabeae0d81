//! Runs the requests to the storage, and repeats them as [`crate::retry`] decides.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt as _};
use tokio::time::{Instant, sleep_until};

use crate::retry::{Failure, Fault, Next, RETRY_TIMEOUT, Retries};

/// Number of files that are remembered for probing whether the storage works.
const MAX_PROBES: usize = 8;

/// How long a request fails before the user is told, and the time between two such warnings.
const WARN_AFTER: Duration = Duration::from_secs(5);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Why a request has failed for good.
pub(crate) enum Failed {
    Missing(Error),
    /// The file cannot be read, but others can.
    Unreadable(Error),
    Refused(Error),
    Outage(Error),
}

/// The storage, and what the requests of one command have learned about it. Nothing is borrowed
/// across an await.
pub(crate) struct Requests {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// Receives the cause of a wait.
    pub(crate) warn: Box<dyn Fn(&Error)>,
    /// Files that exist and are not empty.
    probes: RefCell<VecDeque<Path>>,
    /// The files that were found unreadable, so that their other parts cost no further waiting.
    unreadable: RefCell<HashMap<Path, Fault>>,
    has_responded: Cell<bool>,
    /// The end of the latest `Retry-After`, which holds for all requests.
    not_before: Cell<Instant>,
    warned_at: Cell<Option<Instant>>,
}

impl Requests {
    pub(crate) fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self {
            store,
            warn: Box::new(|_| ()),
            probes: RefCell::default(),
            unreadable: RefCell::default(),
            has_responded: Cell::default(),
            not_before: Cell::new(Instant::now()),
            warned_at: Cell::default(),
        }
    }

    /// Remembers a file that exists and is not empty.
    pub(crate) fn add_probe(&self, path: Path) {
        let mut probes = self.probes.borrow_mut();
        if !probes.contains(&path) {
            probes.truncate(MAX_PROBES - 1);
            probes.push_front(path);
        }
    }

    /// Runs a request until it succeeds or has failed for good. `read` is the file that it reads,
    /// if it does. The request sets its argument once the content has begun to arrive.
    pub(crate) async fn run<T>(
        &self,
        read: Option<&Path>,
        request: impl AsyncFn(&Cell<bool>) -> Result<T, Error>,
    ) -> Result<T, Failed> {
        self.pause_until(Instant::now()).await;

        let began = Instant::now();
        let mut retries = Retries::default();
        let mut could_read_another = None;
        loop {
            let has_begun = Cell::new(false);
            let error = match request(&has_begun).await {
                Ok(value) => {
                    self.has_responded.set(true);
                    return Ok(value);
                }
                Err(error @ Error::NotFound { .. }) => return Err(Failed::Missing(error)),
                Err(error) => error,
            };

            let (fault, retry_after) = Fault::of(&error, has_begun.get());
            if fault != Fault::Silent {
                self.has_responded.set(true);
            }
            if fault == Fault::Permanent {
                return Err(self.blame(read, error).await);
            }

            let is_known = |path| self.unreadable.borrow().get(path) == Some(&fault);
            let failure = Failure {
                fault,
                retry_after,
                elapsed: began.elapsed(),
                could_read_another,
                is_suspect: read.is_some_and(|path| fault == Fault::Object || is_known(path)),
                has_responded: self.has_responded.get(),
            };
            let pause = match retries.on_failure(failure) {
                Next::Retry(pause) => pause,
                Next::GiveUp => return Err(Failed::Outage(error)),
                Next::Unreadable => {
                    if let Some(path) = read {
                        self.unreadable.borrow_mut().insert(path.clone(), fault);
                    }
                    return Err(Failed::Unreadable(error));
                }
            };

            if pause == retry_after && could_read_another != Some(true) {
                self.not_before
                    .set(self.not_before.get().max(Instant::now() + pause));
            }
            self.warn_if_due(&error, began.elapsed() + pause);

            // The jitter keeps concurrent requests from returning all at once.
            let pause = pause.mul_f64(rand::random_range(1.0..1.1));
            self.pause_until(Instant::now() + pause).await;
            if let Some(path) = read {
                could_read_another = Some(self.probe(path).await);
            }
        }
    }

    /// Tells the user about a long wait, unless they were told recently.
    fn warn_if_due(&self, cause: &Error, wait: Duration) {
        let is_due = self
            .warned_at
            .get()
            .is_none_or(|at| at.elapsed() >= WARN_EVERY);
        if is_due && wait >= WARN_AFTER {
            self.warned_at.set(Some(Instant::now()));
            (self.warn)(cause);
        }
    }

    async fn pause_until(&self, end: Instant) {
        let end = end.max(self.not_before.get());
        if end > Instant::now() {
            sleep_until(end).await;
        }
    }

    /// Decides whether a permanent error concerns only the file that was read.
    async fn blame(&self, read: Option<&Path>, error: Error) -> Failed {
        // An object in cold storage is intact. Marking it as damaged would upload all of its
        // content again.
        if let Some(path) = read
            && !error.to_string().contains("InvalidObjectState")
        {
            for _ in 0..MAX_PROBES {
                if self.probe(path).await {
                    return Failed::Unreadable(error);
                }
            }
        }
        Failed::Refused(error)
    }

    /// Returns whether one other file can be read. After a failure, the next call tries another
    /// one.
    async fn probe(&self, except: &Path) -> bool {
        let is_other =
            |path: &&Path| *path != except && !self.unreadable.borrow().contains_key(*path);
        let other = self.probes.borrow().iter().find(is_other).cloned();

        let Some(other) = other else {
            // No other file is known, so it must be enough that the storage responds.
            let absent = self.store.get_range(&Path::from("locks/probe"), 0..1).await;
            return matches!(absent, Ok(_) | Err(Error::NotFound { .. }));
        };

        let read = self.store.get_range(&other, 0..1).await;
        let mut probes = self.probes.borrow_mut();
        if read.is_err() {
            probes.retain(|path| *path != other);
            if !matches!(read, Err(Error::NotFound { .. })) {
                probes.push_back(other);
            }
        }
        read.is_ok()
    }
}

/// Describes a wait for the user.
pub(crate) fn waiting(cause: &str) -> String {
    format!(
        "the storage has failed a request; trying again for up to {} minutes: {cause}",
        RETRY_TIMEOUT.as_secs() / 60
    )
}
