//! The reasons why a request gets no final response.

use std::fmt::Display;
use std::sync::Arc;

use http::Method;

use super::http_proxy::UnusableProxy;
use super::request::MAX_REDIRECTS;
use super::{Cause, Error};

/// Why a request got no final response. The messages are those of Go's `net/http`.
///
/// A failure of the connection is kept as text, because an [`Error`] is cloned and compared.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoResponse {
    /// The request stalled, or its deadline passed.
    #[error("{0}")]
    Aborted(Cause),
    /// The connection could not be made, or broke.
    #[error("{0}")]
    Connection(String),
    /// The connection to the HTTP proxy could not be made.
    #[error("proxyconnect tcp: {0}")]
    ProxyConnect(String),
    /// The request was not sent, because it would have bypassed the HTTP proxy.
    #[error("{0}")]
    Proxy(UnusableProxy),
    /// Another request could not connect while this one waited for the rate limiter.
    #[error("{0}")]
    OtherRequestFailed(Arc<str>),
    /// The response is a redirect that cannot be followed.
    #[error("{0}")]
    Redirect(BadRedirect),
}

/// Why a redirect cannot be followed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadRedirect {
    /// The `Location` header is not ASCII.
    #[error("failed to parse Location header")]
    NotText,
    /// This location is not a URL.
    #[error("failed to parse Location header {0:?}")]
    Invalid(String),
    /// The location has this scheme, and not `http`.
    #[error("unsupported protocol scheme {0:?}")]
    Scheme(String),
    /// The redirects do not end.
    #[error("stopped after {MAX_REDIRECTS} redirects")]
    TooMany,
}

impl NoResponse {
    pub(super) fn connection(cause: impl Display) -> Self {
        Self::Connection(cause.to_string())
    }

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
            cause: self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stall_and_late(cause: NoResponse) -> (bool, bool) {
        let error = cause.into_error(&Method::POST, "http://127.0.0.1:5001/api/v0/id".into());
        (error.is_stall(), error.is_late())
    }

    #[test]
    fn an_abort_is_a_stall_or_a_late_call() {
        let stalled = NoResponse::Aborted(Cause::Canceled);
        let late = NoResponse::Aborted(Cause::DeadlineExceeded);

        assert_eq!(stall_and_late(stalled), (true, false));
        assert_eq!(stall_and_late(late), (false, true));
    }

    #[test]
    fn other_reasons_are_no_aborts() {
        for cause in [
            NoResponse::OtherRequestFailed("connect: connection refused".into()),
            NoResponse::connection(Cause::Canceled),
            NoResponse::Redirect(BadRedirect::TooMany),
        ] {
            assert_eq!(stall_and_late(cause), (false, false));
        }
    }
}
