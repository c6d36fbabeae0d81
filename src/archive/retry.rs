//! Decides whether a failed request to the storage is repeated, and whether one file or the whole
//! storage is at fault.
//!
//! A status does not tell the two apart, because MinIO reports a corrupt object as 503. So a file
//! counts as unreadable only if it keeps failing while another file can be read. There is no I/O
//! here.

use std::error::Error as StdError;
use std::time::Duration;

use cluster_types::backoff::Policy;
use object_store::client::{HttpError, HttpErrorKind};

use crate::transport::Unavailable;

/// How long a request is retried.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(900);

/// How long it is retried if the server has never responded, because its address may be wrong.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a file must fail beside readable ones, unless the failure itself points to the file.
const UNREADABLE_AFTER: Duration = Duration::from_secs(30);

/// How often it must fail right after another file was read.
const MIN_STRIKES: u32 = 2;

/// The pauses between the attempts of a request.
const BACKOFF: Policy = Policy::new(Duration::from_millis(100), Duration::from_secs(8));

/// The error codes that S3 sends with the status 400 or 200, although a retry can succeed.
const TRANSIENT_CODES: [&str; 8] = [
    "RequestTimeout",
    "InternalError",
    "SlowDown",
    "OperationAborted",
    "ServiceUnavailable",
    // The content was cut off or has changed on its way.
    "IncompleteBody",
    "ClientDisconnect",
    "BadDigest",
];

/// What kind of failure a request has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A retry would fail in the same way.
    Permanent,
    /// There was no response.
    Silent,
    /// The server asks for fewer requests, which says nothing about the file.
    Throttled,
    /// The server cannot serve the request now.
    Unavailable,
    /// The server blames the object, or has broken off its content.
    Object,
}

impl Fault {
    /// Classifies an error. Also returns how long the server has asked to wait.
    pub(crate) fn of(error: &object_store::Error, has_begun: bool) -> (Self, Duration) {
        let causes = || {
            std::iter::successors(Some::<&(dyn StdError + 'static)>(error), |&cause| {
                cause.source()
            })
        };

        if let Some(response) = causes().find_map(|cause| cause.downcast_ref::<Unavailable>()) {
            let fault = match response.status.as_u16() {
                429 => Self::Throttled,
                _ if response.blames_object() => Self::Object,
                _ => Self::Unavailable,
            };
            return (fault, response.retry_after.unwrap_or_default());
        }

        let text = error.to_string();
        let is_transient = |code: &&str| text.contains(&format!("<Code>{code}<"));
        let http_error = causes().find_map(|cause| cause.downcast_ref::<HttpError>());
        let fault = match http_error.map(HttpError::kind) {
            Some(HttpErrorKind::InvalidRequest) => Self::Permanent,
            Some(_) if has_begun => Self::Object,
            Some(_) => Self::Silent,
            None if TRANSIENT_CODES.iter().any(is_transient) => Self::Unavailable,
            None => Self::Permanent,
        };
        (fault, Duration::ZERO)
    }
}

/// One failed attempt of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Failure {
    pub(crate) fault: Fault,
    pub(crate) retry_after: Duration,
    /// The time since the first attempt began.
    pub(crate) elapsed: Duration,
    /// Whether another file could be read right before the attempt. `None` if none was tried.
    pub(crate) could_read_another: Option<bool>,
    /// Whether the request reads a file, and its fault is one that points to that file.
    pub(crate) is_suspect: bool,
    /// Whether the server has ever responded to this command.
    pub(crate) has_responded: bool,
}

/// What follows a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Retry(Duration),
    Unreadable,
    GiveUp,
}

/// The state of one request between its attempts.
#[derive(Default)]
pub(crate) struct Retries {
    n_failures: u32,
    /// The number of failures in a row for which the rest of the storage has worked, and when that
    /// row began.
    n_strikes: u32,
    strikes_since: Duration,
}

impl Retries {
    pub(crate) fn on_failure(&mut self, failure: Failure) -> Next {
        let Failure {
            fault,
            retry_after,
            elapsed,
            could_read_another,
            is_suspect,
            has_responded,
        } = failure;

        if could_read_another == Some(true) && fault != Fault::Throttled {
            self.n_strikes += 1;
        } else {
            self.n_strikes = 0;
            self.strikes_since = elapsed;
        }

        let backoff = BACKOFF.delay(self.n_failures);
        self.n_failures += 1;
        // MinIO asks for a minute's pause even if only one object is corrupt.
        let pause = if is_suspect && could_read_another != Some(false) {
            backoff
        } else {
            backoff.max(retry_after)
        };

        let limit = if has_responded {
            RETRY_TIMEOUT
        } else {
            FIRST_CONTACT_TIMEOUT
        };
        let is_late = elapsed.saturating_add(pause) > limit;
        let has_persisted =
            is_suspect || elapsed.saturating_sub(self.strikes_since) >= UNREADABLE_AFTER;
        match self.n_strikes {
            MIN_STRIKES.. if has_persisted => Next::Unreadable,
            1.. if is_late => Next::Unreadable,
            _ if is_late => Next::GiveUp,
            _ => Next::Retry(pause),
        }
    }
}
