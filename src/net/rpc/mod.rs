//! RPC between peers, compatible with go-libp2p-gorpc.
//!
//! ```text
//!   caller ── Client ──▶ one stream per call ──▶ remote peer
//!   remote peer ──▶ stream ──▶ Server: name → policy → argument ──▶ Routes or Handler
//! ```
//!
//! Each call uses one stream, which carries consecutive msgpack values without other framing.
//! Go's methods are the variants of [`Call`], which the server's [`Handler`] implements. Each call
//! of ours is a [`Request`], which its component declares and adds to the [`Registry`].
//!
//! Invariants:
//! - Every value has a size limit, and memory grows with the bytes received, not with a declared
//!   length.
//! - Each caller has a quota of concurrent calls, and untrusted callers never use the quota of
//!   trusted callers.
//! - Transfers for clients never use the quota of control calls.
//! - A call is cancelled if the caller resets its stream.
//! - The caller's trust is checked on every call.
//! - A peer never calls itself through RPC. Local calls go directly to the implementation.

mod client;
mod codec;
mod methods;
mod request;
mod server;
#[cfg(test)]
mod tests;
mod traced;

use cluster_types::api::phrases::{FAILED_TO_DIAL, FAILED_TO_OPEN, NO_ROUTE};
use std::time::Duration;

pub use wire::encoding::Failure;

pub use self::client::{Client, Replies, RpcStream};
pub use self::methods::{Call, Closed, Method, closed_calls};
pub use self::request::{Encoding, Registry, Request, Routes};
pub use self::server::{Arguments, Handler, Outcome, Outcomes, Server};

/// Protocol id of the cluster's RPC. Go: `version/version.go`.
pub const PROTOCOL: &str = "/ipfscluster/1.0/rpc";

/// An empty msgpack map, which is the argument of methods without parameters.
pub const NOTHING: &[u8] = b"\x80";

/// The first byte of a response header. It ends a call that is refused or aborted, which would
/// otherwise look like a complete list.
pub(crate) const UNFINISHED_HEADER: &[u8] = b"\x83";

/// Capacity of the queue of inbound RPC streams. The server dequeues them quickly.
pub const MAX_WAITING: usize = 256;

/// Maximum size of an encoded method name or response header, including its error text.
const MAX_HEAD_BYTES: usize = 256 << 10;

/// Values of the `ErrType` field of a response header. Go: `go-libp2p-gorpc/errors.go`.
const TYPE_SERVER: i64 = 1;
const TYPE_AUTHORIZATION: i64 = 3;

/// Begins the error for an unknown service or method. Go: `go-libp2p-gorpc/server.go`.
const UNKNOWN_PREFIX: &str = "rpc: can't find";

/// An error of an RPC call.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The remote method returned this error message.
    #[error("{0}")]
    Method(String),
    /// The remote peer could not dispatch the call, for example because the method or argument is
    /// unknown.
    #[error("{0}")]
    Server(String),
    /// The remote peer does not authorize this peer to call the method.
    #[error("{0}")]
    Authorization(String),
    /// The remote peer could not be dialled.
    #[error("{FAILED_TO_DIAL}: {0}")]
    Dial(crate::Error),
    /// No address of the remote peer is known. Go: `routing.ErrNotFound`.
    #[error("{NO_ROUTE}")]
    Unknown,
    /// A stream to the remote peer could not be opened.
    #[error("{FAILED_TO_OPEN}: {0}")]
    Open(crate::Error),
    /// The call timed out.
    #[error("context deadline exceeded")]
    Deadline(Duration),
    /// The remote peer has not responded and is not sending pings either.
    #[error("the peer neither answers nor pings")]
    Gone,
    /// The stream failed, or the response is not a valid msgpack value within the size limit.
    #[error("{0}")]
    Broken(#[from] codec::Error),
    /// The response does not have the format that the method defines.
    #[error("{0}")]
    Reply(#[from] wire::Error),
    /// A streamed response exceeded a limit. The fields are the unit and the limit.
    #[error("an answer of more than {1} {0}")]
    TooMuch(&'static str, usize),
    /// The stream ended before the response was complete.
    #[error("the stream ended before the answer")]
    NoAnswer,
    /// The call has carried a command, which has no usable output.
    #[error("{0}")]
    Command(#[from] CommandError),
}

/// Why a [`Method::command`] has no usable output.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// The stream has ended without a reply. A Go peer may close it before its error has arrived.
    #[error("{0} sent no response")]
    NoResponse(cluster_types::PeerId),
    /// The peer or its daemon has failed with this message.
    #[error("{0}")]
    Failed(String),
    /// The output does not have the format that the command defines.
    #[error("cannot read the response to {command}: {cause}")]
    Unreadable {
        /// The command with its options.
        command: String,
        /// What is wrong with the output.
        cause: wire::Error,
    },
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Self {
        match error {
            crate::Error::Dial { .. } => Self::Dial(error),
            // Go peers report a timeout in opening the stream as a timeout of the call, so do the
            // same.
            crate::Error::OpenTimeout { limit, .. } => Self::Deadline(limit),
            other => Self::Open(other),
        }
    }
}

impl Error {
    /// Whether the remote peer denied authorization. Broadcasts skip such a peer instead of
    /// reporting a failure.
    pub fn is_refusal(&self) -> bool {
        matches!(self, Self::Authorization(_))
    }

    /// Whether the remote peer lacks the method, because it is a Go peer or a peer of 0.4.0.
    pub fn is_unknown_method(&self) -> bool {
        matches!(self, Self::Server(text) if text.starts_with(UNKNOWN_PREFIX))
    }
}
