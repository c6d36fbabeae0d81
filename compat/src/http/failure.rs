//! Why a request to another server got no answer, with Go's messages.

use std::io;

use super::dial::{self, Step};

/// A request that got no answer. `Display` gives Go's message.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The server does not prove who it is, or speaks no TLS.
    #[error("{0}")]
    Tls(String),
    /// No connection.
    #[error("dial {network}{}{address}: {cause}", if address.is_empty() { "" } else { " " })]
    Dial {
        /// `tcp` or `unix`.
        network: &'static str,
        /// Where; empty for a name that has no address.
        address: String,
        /// Why.
        cause: String,
    },
    /// The connection broke within an answer, or what came is none.
    #[error("{}", error_text(.0))]
    Broken(hyper::Error),
    /// The connection ended before an answer.
    #[error("EOF")]
    Ended,
}

impl Error {
    /// Distinguishes a connection that was closed before an answer from one that was closed within.
    pub(super) fn lost(cause: hyper::Error, has_received: bool) -> Self {
        let is_cut = io_cause(&cause).is_none() && is_closed(&cause);
        if is_cut && !has_received { Self::Ended } else { Self::Broken(cause) }
    }
}

impl From<dial::Error> for Error {
    fn from(failure: dial::Error) -> Self {
        let cause = failure.reason();
        match failure.step {
            Step::Handshake => Self::Tls(cause),
            Step::Lookup(_) => Self::Dial { network: "tcp", address: String::new(), cause },
            Step::Connect(network, address) => Self::Dial { network, address, cause },
        }
    }
}

/// A connection that broke. What the system reports names both ends already: the stream has put them in.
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
        return format!("net/http: HTTP/1.x transport connection broken: malformed HTTP response: {text}");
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
