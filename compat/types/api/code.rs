//! What an [`Error`](super::Error) means. Code that must tell errors apart matches on this, and not
//! on the message.

use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::error::{FOLLOWER, FORBIDDEN, OVER_QUOTA, PIN_NOT_FOUND, TOO_MANY_REQUESTS};
use super::phrases::NO_LINK;

/// The meaning of an error, which determines its HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Code {
    /// The request is invalid.
    BadRequest,
    /// An upload has no file.
    NoParts,
    /// The request exceeds the caller's quota.
    OverQuota,
    /// The caller has exceeded a rate, and may repeat its request later.
    TooManyRequests,
    /// The caller is not authenticated.
    Unauthorized,
    /// The caller is authenticated, but lacks a permission.
    Forbidden,
    /// What the request names does not exist, or the request does not apply to this cluster.
    NotFound,
    /// The CID is not in the pinset.
    PinNotFound,
    /// A DAG has nothing at the path.
    NoPath,
    /// A denylist withholds the content.
    Denied,
    /// An upload names a hash function that does not exist. Go reports that as its own failure.
    UnknownHash,
    /// The peer is a follower, and must not write.
    Follower,
    /// The peer has failed to carry out the request.
    Internal,
}

impl Code {
    /// Returns the HTTP status of an error with this code.
    pub const fn status(self) -> StatusCode {
        match self {
            Self::BadRequest | Self::NoParts => StatusCode::BAD_REQUEST,
            Self::OverQuota => StatusCode::CONFLICT,
            Self::TooManyRequests => StatusCode::TOO_MANY_REQUESTS,
            Self::Unauthorized => StatusCode::UNAUTHORIZED,
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::NotFound | Self::PinNotFound | Self::NoPath | Self::Denied => {
                StatusCode::NOT_FOUND
            }
            Self::UnknownHash | Self::Follower | Self::Internal => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
        }
    }

    /// Classifies an error that has arrived without a code: from a Go peer, from 0.4.0, or in a call
    /// between peers. This is the only function that finds a code in a message.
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
            (StatusCode::BAD_REQUEST, _) => Self::BadRequest,
            (StatusCode::FORBIDDEN, text) if text.starts_with(FORBIDDEN) => Self::Forbidden,
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Self::Unauthorized,
            (StatusCode::NOT_FOUND, text) if text.contains(NO_LINK) => Self::NoPath,
            (StatusCode::NOT_FOUND, _) => Self::NotFound,
            _ => Self::Internal,
        }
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
    fn a_daemon_that_quotes_our_words_is_still_the_daemon() {
        let text = format!("IPFS error (pin/rm). Code: 500. Message: {PIN_NOT_FOUND}");

        let error = Error::internal(text);

        assert_eq!(error.code, Code::Internal);
        assert_eq!(error.daemon_message(), Some(PIN_NOT_FOUND));
    }
}
