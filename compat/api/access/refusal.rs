//! Failures of authentication and authorisation, shared by `auth` and `access`.

use std::sync::Arc;

use http::StatusCode;

use cluster_http::respond::Response;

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
    BadScopedToken(String),
    /// The secret is valid but may not access the requested path.
    WrongPath,
    /// The request is forbidden, for the given reason.
    Forbidden(String),
}

impl Refusal {
    /// Returns the HTTP status and the error message for the client.
    #[doc(hidden)]
    pub fn status_and_message(&self) -> (StatusCode, String) {
        let unauthorized =
            |reason: &str| (StatusCode::UNAUTHORIZED, format!("unauthorized: {reason}"));
        let forbidden = |reason: &str| (StatusCode::FORBIDDEN, format!("forbidden: {reason}"));
        match self {
            Self::Missing => unauthorized("no auth provided"),
            Self::WrongPassword => unauthorized("access denied"),
            Self::BadToken => unauthorized("invalid token"),
            Self::BadScopedToken(reason) => unauthorized(reason),
            Self::WrongPath => forbidden("this secret does not allow this path"),
            Self::Forbidden(reason) => forbidden(reason),
        }
    }
}

/// A function that turns a [`Refusal`] into a response in an API's error format.
pub type Reject = Arc<dyn Fn(Refusal) -> Response + Send + Sync>;
