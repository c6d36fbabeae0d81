//! The error type of `ClusterApi`, and the messages that clients recognise.

use std::fmt::Display;

use http::StatusCode;

use super::Code;

/// Error message for a CID that is not in the pinset. The HTTP APIs return it with 404. Go:
/// `state/interface.go`.
pub const PIN_NOT_FOUND: &str = "pin is not part of the pinset";

/// Error message for content that a denylist withholds. The REST API returns it with 410.
pub const CONTENT_DENIED: &str = "this content is on the peer's denylist";

/// The message of [`Error::follower`]. Go: `cluster.go`.
pub(super) const FOLLOWER: &str =
    "this peer is configured to be in follower mode. Write operations are disabled";

/// Prefix of the message of [`Error::forbidden`].
pub(super) const FORBIDDEN: &str = "forbidden: ";

/// Prefix of the message of [`Error::too_many_requests`].
pub(super) const TOO_MANY_REQUESTS: &str = "too many requests: ";

/// Prefix of the message of [`Error::over_quota`].
pub(super) const OVER_QUOTA: &str = "over quota: ";

/// The error of a `ClusterApi` call. Messages that clients can see match those of the Go
/// implementation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// What the error means.
    pub code: Code,
    /// The message shown to the client.
    pub message: String,
}

impl Error {
    /// Creates an error with any code.
    pub fn new(code: Code, message: impl Display) -> Self {
        Self {
            code,
            message: message.to_string(),
        }
    }

    /// Creates an error for an invalid request.
    pub fn bad_request(message: impl Display) -> Self {
        Self::new(Code::BadRequest, message)
    }

    /// Creates an error for an authenticated caller that lacks the required permission.
    pub fn forbidden(reason: impl Display) -> Self {
        Self::new(Code::Forbidden, format_args!("{FORBIDDEN}{reason}"))
    }

    /// Creates an error for a caller that has exceeded a rate, and may repeat its request later.
    pub fn too_many_requests(reason: impl Display) -> Self {
        let message = format_args!("{TOO_MANY_REQUESTS}{reason}");
        Self::new(Code::TooManyRequests, message)
    }

    /// Creates an error for a guest whose request exceeds her quota.
    pub fn over_quota(reason: impl Display) -> Self {
        Self::new(Code::OverQuota, format_args!("{OVER_QUOTA}{reason}"))
    }

    /// Creates the error for a CID that is not in the pinset.
    pub fn not_found() -> Self {
        Self::new(Code::PinNotFound, PIN_NOT_FOUND)
    }

    /// Creates an error for anything else that does not exist.
    pub fn absent(message: impl Display) -> Self {
        Self::new(Code::NotFound, message)
    }

    /// Creates the error with which a follower refuses every write.
    pub fn follower() -> Self {
        Self::new(Code::Follower, FOLLOWER)
    }

    /// Creates the error for a Raft request to a cluster that does not use Raft.
    pub fn not_raft() -> Self {
        Self::absent("this cluster has no raft log: its consensus is another one")
    }

    /// Creates the error for a peer that does not compute a health summary, such as a Go peer.
    pub fn no_health_summary() -> Self {
        Self::absent(
            "this peer does not report the health of its cluster; ask a peer that runs a current \
             ipfs-cluster-rs",
        )
    }

    /// Creates an internal error. Other peers and IPFS daemons fail with only a text, so the code
    /// is that of [`Code::of_text`]: [`PIN_NOT_FOUND`] is reported with 404, as in Go.
    pub fn internal(message: impl Display) -> Self {
        let message = message.to_string();
        let code = Code::of_text(StatusCode::INTERNAL_SERVER_ERROR, &message);
        Self { code, message }
    }

    /// Returns the HTTP status.
    pub const fn status(&self) -> StatusCode {
        self.code.status()
    }

    /// Returns whether something that the request names does not exist.
    pub fn is_not_found(&self) -> bool {
        self.status() == StatusCode::NOT_FOUND
    }

    /// Returns whether the request was refused for what it asks, including a quota or a rate.
    pub const fn is_bad_request(&self) -> bool {
        matches!(
            self.code,
            Code::BadRequest | Code::NoParts | Code::OverQuota | Code::TooManyRequests
        )
    }

    /// Returns whether the caller lacks credentials or a permission.
    pub const fn is_unauthorized(&self) -> bool {
        matches!(
            self.code,
            Code::Unauthorized | Code::TokenEnded | Code::Forbidden
        )
    }

    /// Returns the words of an IPFS daemon, without those that Go's format puts around them.
    pub fn daemon_message(&self) -> Option<&str> {
        let details = self.message.strip_prefix("IPFS error (")?;
        let (_call, words) = details.split_once(" Message: ")?;
        Some(words)
    }

    /// Changes the error message from "not applied" ([`NOT_APPLIED`]) to "may have been applied in
    /// part" ([`PARTLY_APPLIED`]). Used if earlier writes of the same request succeeded. It edits
    /// the text, because that is all that a Raft leader sends of a forwarded write's error.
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
/// appended cause. The cause is empty unless the message is [`NO_DESTINATION`]. Clients get such a
/// message in a trailer, without a code.
pub fn split_reason(message: &str) -> (&str, &str) {
    let reason = message
        .strip_prefix(NO_DESTINATION)
        .and_then(|rest| rest.strip_prefix(": "));
    match reason {
        Some(reason) => (NO_DESTINATION, reason),
        None => (message, ""),
    }
}
