//! The one place that reads the message of an [`Error`](super::Error) to make a decision.
//!
//! `Error` has only a kind and a message. That is all that a Go peer or 0.4.0 sends. Code that must
//! tell errors apart therefore matches on a [`Class`].

use super::error::{CONTENT_DENIED, FORBIDDEN, OVER_QUOTA, PIN_NOT_FOUND, TOO_MANY_REQUESTS};
use super::phrases::{NO_FILE_PARTS, UNKNOWN_HASH};
use super::{Error, ErrorKind};

/// What an error means, in more detail than its [`ErrorKind`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Class<'a> {
    /// The caller is authenticated, but lacks a permission.
    Forbidden,
    /// The CID is not in the pinset.
    PinNotFound,
    /// A denylist withholds the content.
    Denied,
    /// An upload has no file.
    NoParts,
    /// An upload names a hash function that does not exist.
    UnknownHash,
    /// An IPFS daemon has responded with an error.
    Daemon {
        /// The daemon's own words.
        message: &'a str,
    },
    /// The caller has exceeded a rate.
    TooManyRequests,
    /// Any other error.
    Other,
    /// The request exceeds the caller's quota.
    OverQuota,
}

impl Error {
    /// Returns what the error means.
    #[doc(hidden)]
    pub fn class(&self) -> Class<'_> {
        if self.kind == ErrorKind::Unauthorized && self.message.starts_with(FORBIDDEN) {
            return Class::Forbidden;
        }
        if self.kind == ErrorKind::BadRequest && self.message.starts_with(TOO_MANY_REQUESTS) {
            return Class::TooManyRequests;
        }
        if self.kind == ErrorKind::BadRequest && self.message.starts_with(OVER_QUOTA) {
            return Class::OverQuota;
        }
        if let Some(message) = daemon_message(&self.message) {
            return Class::Daemon { message };
        }

        match self.message.as_str() {
            PIN_NOT_FOUND if self.kind == ErrorKind::NotFound => Class::PinNotFound,
            CONTENT_DENIED => Class::Denied,
            NO_FILE_PARTS => Class::NoParts,
            UNKNOWN_HASH => Class::UnknownHash,
            _ => Class::Other,
        }
    }
}

/// Takes the daemon's words out of the format that Go and Rust peers put around them.
fn daemon_message(message: &str) -> Option<&str> {
    let details = message.strip_prefix("IPFS error (")?;
    let (_call, words) = details.split_once(" Message: ")?;
    Some(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_their_whole_message() {
        let check = |error: Error, expected: Class<'_>| assert_eq!(error.class(), expected);

        check(Error::forbidden("read only"), Class::Forbidden);
        check(Error::not_found(), Class::PinNotFound);
        check(Error::internal(CONTENT_DENIED), Class::Denied);
        check(Error::bad_request(NO_FILE_PARTS), Class::NoParts);
        check(Error::internal(UNKNOWN_HASH), Class::UnknownHash);
        check(Error::not_raft(), Class::Other);
        check(Error::internal("forbidden: a file name"), Class::Other);
    }

    #[test]
    fn a_daemon_that_quotes_our_words_is_still_the_daemon() {
        let text = format!("IPFS error (pin/rm). Code: 500. Message: {PIN_NOT_FOUND}");

        let error = Error::internal(text);

        let message = PIN_NOT_FOUND;
        assert_eq!(error.class(), Class::Daemon { message });
    }
}
