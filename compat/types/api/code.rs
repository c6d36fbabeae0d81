//! What an [`Error`](super::Error) means. Code that must tell errors apart matches on this, and not
//! on the message.

use std::fmt;
use std::str::FromStr;

use http::{HeaderName, StatusCode};
use serde::de::value::{self, StrDeserializer};
use serde::{Deserialize, Serialize};

use super::error::{FOLLOWER, FORBIDDEN, OVER_QUOTA, PIN_NOT_FOUND, TOO_MANY_REQUESTS};
use super::phrases::{NAMED_TOKEN, NO_LINK};
use super::space::{GROW_SIGN, NOT_ENOUGH_PEERS, is_no_space};

/// The preference (RFC 7240) that asks for [`FAILURE_HEADER`]. Other clients get the headers of the
/// Go implementation.
pub const PREFERS_ERROR_CODES: &str = "error-codes";

/// The header with the [`Code`] of an error response. Go's JSON body has no field for it.
pub const FAILURE_HEADER: HeaderName = HeaderName::from_static("x-cluster-failure");

/// The meaning of an error, which determines its HTTP status. The names of the variants appear in
/// [`FAILURE_HEADER`], in snake case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Code {
    /// The request is invalid.
    BadRequest,
    /// An upload has no file.
    NoParts,
    /// A path does not have the content that the request requires.
    Changed,
    /// The request exceeds the caller's quota.
    OverQuota,
    /// The caller has exceeded a rate, and may repeat its request later.
    TooManyRequests,
    /// The caller is not authenticated.
    Unauthorized,
    /// The caller's token is known, but is not valid any more.
    TokenEnded,
    /// The caller is authenticated, but lacks a permission.
    Forbidden,
    /// What the request names does not exist, or the request does not apply to this cluster.
    NotFound,
    /// The CID is not in the pinset.
    PinNotFound,
    /// A DAG has nothing at the path.
    NoPath,
    /// A denylist withholds the content. Only the routes that serve content make that a 410.
    Denied,
    /// An upload names a hash function that does not exist. Go reports that as its own failure.
    UnknownHash,
    /// The peer is a follower, and must not write.
    Follower,
    /// Fewer peers are available than the pin needs.
    NotEnoughPeers,
    /// Space for content is lacking.
    NoSpace,
    /// Like [`Self::NoSpace`], and the advice is [`SpaceRemedy::Grow`](super::SpaceRemedy::Grow).
    Full,
    /// The peer has failed to carry out the request.
    Internal,
}

impl Code {
    /// Returns the HTTP status of an error with this code.
    pub const fn status(self) -> StatusCode {
        match self {
            Self::BadRequest | Self::NoParts => StatusCode::BAD_REQUEST,
            Self::Changed => StatusCode::PRECONDITION_FAILED,
            Self::OverQuota => StatusCode::CONFLICT,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::Unauthorized | Self::TokenEnded => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound | Self::PinNotFound | Self::NoPath | Self::Denied => {
                StatusCode::NOT_FOUND
            }
            Self::UnknownHash
            | Self::Follower
            | Self::NotEnoughPeers
            | Self::NoSpace
            | Self::Full
            | Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// Returns whether space for content is lacking, whatever the remedy.
    pub const fn is_no_space(self) -> bool {
        matches!(self, Self::NoSpace | Self::Full)
    }

    /// Classifies an error that has arrived without a code: from a Go peer, from 0.4.0, or in a
    /// call between peers. This is the only function that finds a code in a message.
    pub fn of_text(status: StatusCode, message: &str) -> Self {
        match (status, message.trim()) {
            (_, PIN_NOT_FOUND) => Self::PinNotFound,
            (_, FOLLOWER) => Self::Follower,
            (StatusCode::BAD_REQUEST | StatusCode::CONFLICT, text)
                if text.starts_with(OVER_QUOTA) =>
            {
                Self::OverQuota
            }
            (StatusCode::BAD_REQUEST, text) if text.starts_with(TOO_MANY_REQUESTS) => {
                Self::TooManyRequests
            }
            (StatusCode::TOO_MANY_REQUESTS, _) => Self::TooManyRequests,
            (StatusCode::PRECONDITION_FAILED, _) => Self::Changed,
            (StatusCode::BAD_REQUEST, _) => Self::BadRequest,
            (StatusCode::FORBIDDEN, text) if text.starts_with(FORBIDDEN) => Self::Forbidden,
            (StatusCode::UNAUTHORIZED, text) if text.contains(NAMED_TOKEN) => Self::TokenEnded,
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Self::Unauthorized,
            (StatusCode::NOT_FOUND, text) if text.contains(NO_LINK) => Self::NoPath,
            (StatusCode::NOT_FOUND, _) => Self::NotFound,
            (_, text) if text.contains(GROW_SIGN) => Self::Full,
            (_, text) if is_no_space(text) => Self::NoSpace,
            (_, text) if text.starts_with(NOT_ENOUGH_PEERS) => Self::NotEnoughPeers,
            _ => Self::Internal,
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// Fails for a code that a later release has added.
impl FromStr for Code {
    type Err = value::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::deserialize(StrDeserializer::new(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Error;

    #[test]
    fn an_error_without_its_code_is_recognised_by_its_status_and_words() {
        for error in [
            Error::bad_request("no CID"),
            Error::over_quota("1 GB"),
            Error::too_many_requests("wait"),
            Error::forbidden("read only"),
            Error::not_found(),
            Error::not_raft(),
            Error::follower(),
            Error::internal("forbidden: a file name"),
        ] {
            assert_eq!(Code::of_text(error.status(), &error.message), error.code);
        }
    }

    #[test]
    fn a_code_is_written_and_read_in_snake_case() {
        assert_eq!(Code::NoSpace.to_string(), "no_space");
        assert_eq!("pin_not_found".parse(), Ok(Code::PinNotFound));
        assert!("of_a_later_release".parse::<Code>().is_err());
    }

    #[test]
    fn a_lack_of_space_is_told_by_its_advice() {
        let code = |message: &str| Error::internal(message).code;

        assert_eq!(code("write /a: no space left on device"), Code::NoSpace);
        assert_eq!(code(&crate::api::no_space_message(None)), Code::Full);
        assert_eq!(code("database: no space left on device"), Code::Internal);
    }

    #[test]
    fn a_daemon_that_quotes_our_words_is_still_the_daemon() {
        let text = format!("IPFS error (pin/rm). Code: 500. Message: {PIN_NOT_FOUND}");

        let error = Error::internal(text);

        assert_eq!(error.code, Code::Internal);
        assert_eq!(error.daemon_message(), Some(PIN_NOT_FOUND));
    }
}
