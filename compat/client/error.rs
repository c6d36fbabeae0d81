//! Why a client could not be created, and why a call has failed.

use std::fmt::Display;

use cluster_api::{self as api, Code};
use cluster_http::dial;
use cluster_http::tls::HandshakeError;
use cluster_types::Multiaddr;
use http::StatusCode;

/// The error of a [`RestClient`](crate::RestClient) call. `ipfs-cluster-ctl` prints its code and
/// its message, as the Go implementation does.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// The HTTP status, or 0 if no response was received.
    pub code: u16,
    /// The peer's error message, or the reason why no response was received.
    pub message: String,
    /// What has happened. Decide on this, because the message may be reworded.
    pub kind: ErrorKind,
}

/// What has happened to a call that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// No response was received.
    Transport(TransportFailure),
    /// The peer has responded with an error.
    Refusal(Code),
    /// The peer lacks the route for content, file names, published names, removed pins, quotas or
    /// tokens, as a Go peer does.
    MissingRoute,
    /// The response has broken off, or is not what the route promises.
    BadResponse,
}

/// Why a request got no response.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransportFailure {
    /// No connection could be established.
    Dial {
        /// The IP address with its port, the path of the socket, or only `tcp` if a host name has
        /// no address.
        target: String,
        /// The cause in Go's words, such as `connect: connection refused`.
        reason: String,
    },
    /// The peer could not be reached over libp2p.
    Libp2pDial,
    /// The client speaks TLS, but the port serves plain HTTP.
    PlainPort,
    /// Any other cause, such as a timeout or a closed connection.
    Other,
}

/// Why a [`RestClient`](crate::RestClient) could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetupError {
    /// The address is neither TCP nor a Unix socket.
    #[error("{0} is not a valid address for HTTP")]
    NotHttp(Multiaddr),
    /// A host name could not be resolved.
    #[error("{}", .0.reason())]
    Lookup(dial::Error),
    /// A `/dnsaddr` name stands for no address.
    #[error("resolving {0} returned 0 results")]
    NoRecords(Multiaddr),
    /// The credentials or the token have characters that HTTP forbids.
    #[error("the {0} cannot be sent in a header")]
    Unsendable(&'static str),
}

impl Error {
    /// Creates the error for a request that got no response.
    pub fn unanswered(message: impl Display) -> Self {
        Self::new(0, message, ErrorKind::Transport(TransportFailure::Other))
    }

    /// Creates the error for a refusal that has come without a [`Code`], as from a Go peer or at
    /// the end of a stream.
    pub fn refusal(code: u16, message: impl Display) -> Self {
        let message = message.to_string();
        // The number is taken from the body of a response, so it need not be a status.
        let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let kind = ErrorKind::Refusal(Code::of_text(status, &message));
        Self::new(code, message, kind)
    }

    pub(super) fn bad_response(status: StatusCode, message: impl Display) -> Self {
        Self::new(status.as_u16(), message, ErrorKind::BadResponse)
    }

    pub(super) fn new(code: u16, message: impl Display, kind: ErrorKind) -> Self {
        Self {
            code,
            message: message.to_string(),
            kind,
        }
    }

    /// Returns whether the peer has refused the request with `code`.
    pub fn is(&self, code: Code) -> bool {
        self.kind == ErrorKind::Refusal(code)
    }

    /// Returns whether the kind is [`ErrorKind::MissingRoute`].
    pub fn is_missing_route(&self) -> bool {
        self.kind == ErrorKind::MissingRoute
    }
}

impl From<Error> for api::Error {
    fn from(error: Error) -> Self {
        let code = match error.kind {
            ErrorKind::Refusal(code) => code,
            ErrorKind::MissingRoute => Code::NotFound,
            ErrorKind::Transport(_) | ErrorKind::BadResponse => Code::Internal,
        };
        Self::new(code, error.message)
    }
}

impl From<&dial::Error> for TransportFailure {
    fn from(error: &dial::Error) -> Self {
        let target = match error {
            dial::Error::Connect { address, .. } if !address.is_empty() => address.as_str(),
            dial::Error::Connect { network, .. } => network,
            dial::Error::Lookup { .. } => "tcp",
            dial::Error::Handshake(HandshakeError::PlainPort) => return Self::PlainPort,
            dial::Error::Handshake(_) => return Self::Other,
        };
        Self::Dial {
            target: target.to_owned(),
            reason: error.reason(),
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_multiaddr;

    use super::*;
    use crate::{Options, RestClient};

    #[tokio::test]
    async fn a_missing_socket_is_a_failure_to_dial() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("api.sock");
        let options = Options {
            hosts: vec![parse_multiaddr(&format!("/unix{}", socket.display())).unwrap()],
            ..Options::default()
        };
        let client = RestClient::new(options).await.unwrap();

        let error = client.id().await.unwrap_err();

        let failure = TransportFailure::Dial {
            target: socket.display().to_string(),
            reason: "connect: no such file or directory".into(),
        };
        assert_eq!(error.kind, ErrorKind::Transport(failure));
    }
}
