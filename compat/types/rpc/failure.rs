//! The error of a call of Kubo's RPC API.

use http::StatusCode;

/// The error of a failed RPC call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    message: String,
    kind: FailureKind,
}

/// Determines the HTTP status and body format of an RPC failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The failure is sent as status 500 with a JSON error document.
    Server,
    /// Status 400 with a JSON error document. Go: `cmds.ErrClient`.
    Client,
    /// Status 400 with plain text, for a malformed request.
    Request,
    /// Status 403 with a JSON error document, for a caller that lacks a permission.
    Forbidden,
}

impl Failure {
    /// Creates a failure with status 500, which Kubo uses for most errors.
    pub fn new(message: impl Into<String>) -> Self {
        // The message may quote a path from the arguments.
        Self {
            message: crate::byte_text::printable(&message.into()),
            kind: FailureKind::Server,
        }
    }

    /// Creates the failure for a malformed request.
    pub fn request(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            kind: FailureKind::Request,
        }
    }

    /// Creates the failure for options that contradict each other.
    pub fn client(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            kind: FailureKind::Client,
        }
    }

    /// Creates the failure for a call that exceeded its `timeout` option.
    pub fn deadline() -> Self {
        Self::new("context deadline exceeded")
    }

    /// Returns the kind, from which the server chooses the status and the format.
    #[doc(hidden)]
    pub fn kind(&self) -> FailureKind {
        self.kind
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<crate::api::Error> for Failure {
    fn from(cause: crate::api::Error) -> Self {
        let kind = if cause.status() == StatusCode::FORBIDDEN {
            FailureKind::Forbidden
        } else {
            FailureKind::Server
        };
        Self {
            message: cause.message,
            kind,
        }
    }
}
