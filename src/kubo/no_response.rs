//! The reasons why a request gets no final response, and their form in the public [`Error`].
//!
//! The released [`Error::Unreachable`] holds its cause as text. This module alone writes that text
//! and reads it back.

use std::io;
use std::sync::Arc;

use cluster_http::client;
use http::Method;

use super::http_proxy::UnusableProxy;
use super::request::MAX_REDIRECTS;
use super::{Cause, Error};

/// Why a request got no final response. The messages are those of Go's `net/http`.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoResponse {
    /// The request stalled, or its deadline passed.
    #[error("{0}")]
    Aborted(Cause),
    /// The connection could not be made, or broke.
    #[error("{0}")]
    Http(client::Error),
    /// The connection to the HTTP proxy could not be made.
    #[error("proxyconnect tcp: {0}")]
    ProxyConnect(client::Error),
    /// The request was not sent, because it would have bypassed the HTTP proxy.
    #[error("{0}")]
    Proxy(UnusableProxy),
    /// Another request could not connect while this one waited for the rate limiter.
    #[error("{0}")]
    OtherRequestFailed(Arc<str>),
    /// The daemon of a simulation is not running.
    #[error("{0}")]
    InProcess(io::Error),
    /// The response is a redirect that cannot be followed.
    #[error("{0}")]
    Redirect(BadRedirect),
}

/// Why a redirect cannot be followed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadRedirect {
    #[error("failed to parse Location header")]
    NotText,
    #[error("failed to parse Location header {0:?}")]
    Invalid(String),
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
    #[error("stopped after {MAX_REDIRECTS} redirects")]
    TooMany,
}

impl NoResponse {
    /// Converts this reason to the error of a request to `url`.
    pub(super) fn into_error(self, method: &Method, url: String) -> Error {
        let method = if *method == Method::GET {
            "Get"
        } else {
            "Post"
        };

        Error::Unreachable {
            method,
            url,
            cause: self.to_string(),
        }
    }
}

/// Recovers [`NoResponse::Aborted`] from the cause in an [`Error::Unreachable`].
pub(super) fn abort_cause(text: &str) -> Option<Cause> {
    [Cause::Canceled, Cause::DeadlineExceeded]
        .into_iter()
        .find(|cause| cause.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall_and_late(cause: NoResponse) -> (bool, bool) {
        let error = cause.into_error(&Method::POST, "http://127.0.0.1:5001/api/v0/id".into());
        (error.is_stall(), error.is_late())
    }

    #[test]
    fn an_abort_survives_the_conversion_to_the_public_error() {
        let stalled = NoResponse::Aborted(Cause::Canceled);
        let late = NoResponse::Aborted(Cause::DeadlineExceeded);

        assert_eq!(stall_and_late(stalled), (true, false));
        assert_eq!(stall_and_late(late), (false, true));
    }

    #[test]
    fn other_reasons_are_no_aborts() {
        for cause in [
            NoResponse::OtherRequestFailed("connect: connection refused".into()),
            NoResponse::Redirect(BadRedirect::Invalid(Cause::Canceled.to_string())),
            NoResponse::Redirect(BadRedirect::TooMany),
        ] {
            assert_eq!(stall_and_late(cause), (false, false));
        }
    }
}
