//! Errors of the HTTP client, with the same messages as Go.

use std::io;

use super::dial;
use super::tls::HandshakeError;

/// A failed HTTP request. `Display` gives the same message as Go.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The TLS handshake failed, for example because the certificate is not trusted or the server
    /// does not speak TLS.
    #[error("{0}")]
    Tls(HandshakeError),
    /// No connection could be established.
    #[error("dial {network}{}{address}: {cause}", if address.is_empty() { "" } else { " " })]
    Dial {
        /// The kind of socket that was dialled: `tcp` or `unix`.
        network: &'static str,
        /// The dialled address. Empty if name resolution failed.
        address: String,
        /// The reason why the connection could not be established.
        cause: String,
    },
    /// The connection broke during the request or the response, or the response was malformed.
    #[error("{}", error_text(.0))]
    Broken(hyper::Error),
    /// The server closed the connection before sending any part of a response.
    #[error("EOF")]
    Ended,
}

impl Error {
    /// Classifies a hyper error as a connection that closed before the response (`Ended`) or as a
    /// broken one (`Broken`).
    pub(super) fn lost(cause: hyper::Error, has_received: bool) -> Self {
        let is_cut = io_cause(&cause).is_none() && is_closed(&cause);
        if is_cut && !has_received {
            Self::Ended
        } else {
            Self::Broken(cause)
        }
    }
}

impl From<dial::Error> for Error {
    fn from(failure: dial::Error) -> Self {
        let cause = failure.reason();
        match failure {
            dial::Error::Handshake(failure) => Self::Tls(failure),
            dial::Error::Lookup { .. } => Self::Dial {
                network: "tcp",
                address: String::new(),
                cause,
            },
            dial::Error::Connect {
                network, address, ..
            } => Self::Dial {
                network,
                address,
                cause,
            },
        }
    }
}

/// Returns Go's message for a broken connection. I/O errors already include the socket addresses.
pub(super) fn error_text(failure: &hyper::Error) -> String {
    match io_cause(failure) {
        Some(cause) if cause.kind() != io::ErrorKind::UnexpectedEof => return cause.to_string(),
        Some(_) => return "unexpected EOF".into(),
        None if is_closed(failure) => return "unexpected EOF".into(),
        None => {}
    }

    let mut text = failure.to_string();
    let mut source = std::error::Error::source(failure);
    while let Some(error) = source {
        text = format!("{text}: {error}");
        source = error.source();
    }

    if failure.is_parse() {
        return format!(
            "net/http: HTTP/1.x transport connection broken: malformed HTTP response: {text}"
        );
    }
    text
}

fn is_closed(failure: &hyper::Error) -> bool {
    failure.is_incomplete_message() || failure.is_canceled() || failure.is_closed()
}

fn io_cause(failure: &hyper::Error) -> Option<&io::Error> {
    let mut source = std::error::Error::source(failure);
    while let Some(error) = source {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            return Some(error);
        }
        source = error.source();
    }
    None
}
