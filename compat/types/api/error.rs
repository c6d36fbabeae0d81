//! The error type of `ClusterApi`, and the messages that clients recognise.

use http::StatusCode;

use super::Class;

/// Error message for a CID that is not in the pinset. The HTTP APIs return it with 404. Go:
/// `state/interface.go`.
pub const PIN_NOT_FOUND: &str = "pin is not part of the pinset";

/// Error message for content that a denylist withholds. The REST API returns it with 410.
pub const CONTENT_DENIED: &str = "this content is on the peer's denylist";

/// Prefix of the message of [`Error::forbidden`].
pub(super) const FORBIDDEN: &str = "forbidden: ";

/// Prefix of the message of [`Error::too_many_requests`].
pub(super) const TOO_MANY_REQUESTS: &str = "too many requests: ";

/// Prefix of the message of [`Error::over_quota`].
pub(super) const OVER_QUOTA: &str = "over quota: ";

/// The category of an [`Error`], which determines the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is invalid (400).
    BadRequest,
    /// The caller is not authenticated or lacks permission (401).
    Unauthorized,
    /// The pin does not exist ([`PIN_NOT_FOUND`]), or the request does not apply to this cluster
    /// (404).
    NotFound,
    /// The peer failed to carry out the request (500).
    Internal,
}

impl ErrorKind {
    /// Returns the HTTP status for this kind of error.
    pub const fn status(self) -> StatusCode {
        match self {
            Self::BadRequest => StatusCode::BAD_REQUEST,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }
}

/// The error of a `ClusterApi` call. Messages that clients can see match those
/// of the Go implementation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The category of the error.
    pub kind: ErrorKind,
    /// The message shown to the client.
    pub message: String,
}

impl Error {
    /// Creates an error for an invalid request.
    pub fn bad_request(message: impl Into<String>) -> Self {
        Self {
            kind: ErrorKind::BadRequest,
            message: message.into(),
        }
    }

    /// Creates an error for an authenticated caller that lacks the required permission.
    pub fn forbidden(reason: impl std::fmt::Display) -> Self {
        Self {
            kind: ErrorKind::Unauthorized,
            message: format!("{FORBIDDEN}{reason}"),
        }
    }

    /// Creates an error for a caller that has exceeded a rate, and may repeat its request later.
    pub fn too_many_requests(reason: impl std::fmt::Display) -> Self {
        Self::bad_request(format!("{TOO_MANY_REQUESTS}{reason}"))
    }

    /// Creates an error for a guest whose request exceeds her quota.
    pub fn over_quota(reason: impl std::fmt::Display) -> Self {
        Self::bad_request(format!("{OVER_QUOTA}{reason}"))
    }

    /// Returns the HTTP status: 403 for [`Error::forbidden`], 409 for [`Error::over_quota`], 429
    /// for [`Error::too_many_requests`], and otherwise [`ErrorKind::status`].
    pub fn status(&self) -> StatusCode {
        match self.class() {
            Class::Forbidden => StatusCode::FORBIDDEN,
            Class::OverQuota => StatusCode::CONFLICT,
            Class::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            _ => self.kind.status(),
        }
    }

    /// Creates the error for a CID that is not in the pinset.
    pub fn not_found() -> Self {
        Self {
            kind: ErrorKind::NotFound,
            message: PIN_NOT_FOUND.into(),
        }
    }

    /// Creates the error for a Raft request to a cluster that does not use Raft.
    pub fn not_raft() -> Self {
        let message = "this cluster has no raft log: its consensus is another one";
        Self {
            kind: ErrorKind::NotFound,
            message: message.into(),
        }
    }

    /// Creates the error for a peer that does not compute a health summary, such as a Go peer.
    pub fn no_health_summary() -> Self {
        let message = "this peer does not report the health of its cluster; ask a peer that runs a \
            current ipfs-cluster-rs";
        Self {
            kind: ErrorKind::NotFound,
            message: message.into(),
        }
    }

    /// Creates an internal error. As in Go, the message [`PIN_NOT_FOUND`] gets the kind
    /// [`ErrorKind::NotFound`].
    pub fn internal(message: impl Into<String>) -> Self {
        let message = message.into();
        let kind = if message == PIN_NOT_FOUND {
            ErrorKind::NotFound
        } else {
            ErrorKind::Internal
        };
        Self { kind, message }
    }

    /// Changes the error message from "not applied" ([`NOT_APPLIED`]) to "may have been applied in
    /// part" ([`PARTLY_APPLIED`]). Used if earlier writes of the same request succeeded.
    #[must_use]
    #[doc(hidden)]
    pub fn after_other_writes(self) -> Self {
        Self {
            message: self.message.replace(NOT_APPLIED, PARTLY_APPLIED),
            ..self
        }
    }
}

/// Prefix of the error of a write to a Raft cluster that has no quorum. Go:
/// `consensus/raft/consensus.go`.
pub const NO_LEADER: &str = "timed out waiting for leader: context deadline exceeded";

/// Suffix of the error of a write that is guaranteed never to take effect.
pub const NOT_APPLIED: &str = "the write was not applied";

/// Suffix of the error of a failed write, used instead of [`NOT_APPLIED`] if an earlier write of
/// the same request succeeded.
pub const PARTLY_APPLIED: &str = "the request may have been applied in part";

/// Error message of an add request whose blocks no peer stored. Go: `adder/util.go`.
pub const NO_DESTINATION: &str = "failed to put block on all destinations";

/// Value of the `Prefer` header (RFC 7240) with which a client asks that the cause be appended to
/// the error [`NO_DESTINATION`] (no peer stored the blocks). Other clients get only that error
/// message.
pub const PREFERS_REASONS: &str = "reasons";

/// Appends `reason`, unless it is empty, to an error message of the Go implementation.
pub fn with_reason(text: &str, reason: &str) -> String {
    if reason.is_empty() {
        text.to_owned()
    } else {
        format!("{text}: {reason}")
    }
}

/// Splits an error message built by [`with_reason`] into the Go implementation's message and the
/// appended cause. The cause is empty unless the message is [`NO_DESTINATION`].
pub fn split_reason(message: &str) -> (&str, &str) {
    let reason = message
        .strip_prefix(NO_DESTINATION)
        .and_then(|rest| rest.strip_prefix(": "));
    match reason {
        Some(reason) => (NO_DESTINATION, reason),
        None => (message, ""),
    }
}
