//! Failures of authentication and authorisation, shared by `auth` and `access`.

use std::sync::Arc;

use cluster_http::respond::Response;
use http::StatusCode;

use crate::{Code, Error};

/// The reason why authentication or authorisation of a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The request has no credentials.
    Missing,
    /// The user name or password is wrong.
    WrongPassword,
    /// The bearer token is neither a valid JWT nor a configured secret.
    BadToken,
    /// The scoped token is invalid, for the given reason.
    BadScopedToken(Error),
    /// The secret is valid but may not access the requested path.
    WrongPath,
    /// The request is forbidden, for the given reason.
    Forbidden(String),
}

impl Refusal {
    /// Returns the HTTP status and the error message for the client.
    #[doc(hidden)]
    pub fn status_and_message(&self) -> (StatusCode, String) {
        let error = self.to_error();
        (error.status(), error.message)
    }

    pub(crate) fn to_error(&self) -> Error {
        let (code, reason) = match self {
            Self::Missing => (Code::Unauthorized, "no auth provided"),
            Self::WrongPassword => (Code::Unauthorized, "access denied"),
            Self::BadToken => (Code::Unauthorized, "invalid token"),
            Self::BadScopedToken(cause) if cause.code == Code::TokenEnded => {
                (cause.code, cause.message.as_str())
            }
            // Even a failure of the peer to check the token is a 401.
            Self::BadScopedToken(cause) => (Code::Unauthorized, cause.message.as_str()),
            Self::WrongPath => return Error::forbidden("this secret does not allow this path"),
            Self::Forbidden(reason) => return Error::forbidden(reason),
        };
        Error::new(code, format_args!("unauthorized: {reason}"))
    }
}

/// A function that turns a [`Refusal`] into a response in an API's error format.
pub type Reject = Arc<dyn Fn(Refusal) -> Response + Send + Sync>;
