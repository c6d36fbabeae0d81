//! Arguments and results of the `ClusterApi` calls that the IPFS proxy needs.

use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;

use super::Items;
use crate::model::Pin;

/// The kind of client that asks for a pin or for its removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Requester {
    /// An ordinary client.
    #[default]
    User,
    /// The peer of an upper cluster, which uses this peer's IPFS proxy as its daemon.
    UpperCluster,
}

/// A request for a pin that keeps the options of an existing pin, unless the request sets them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct PinRequest {
    /// The pin, with the options that the client has set.
    pub pin: Pin,
    /// Who needs the pin.
    pub requester: Requester,
    /// Whether the client has just stored the root block in this peer's daemon. The request then
    /// fails if it is gone.
    pub is_stored: bool,
    /// Whether the client has stored the blocks below the root too.
    pub is_imported: bool,
}

impl PinRequest {
    /// Creates a request for content that may be anywhere in IPFS.
    pub const fn new(pin: Pin, requester: Requester) -> Self {
        Self {
            pin,
            requester,
            is_stored: false,
            is_imported: false,
        }
    }
}

/// Limits on fetching the content of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FetchLimits {
    /// Whether some daemon of the cluster must have all blocks already.
    pub is_offline: bool,
    /// The time after which fetching is abandoned.
    pub timeout: Option<Duration>,
}

/// How much of a pin's content a daemon has read or downloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FetchProgress {
    /// The number of blocks.
    pub n_blocks: u64,
    /// The size of these blocks, or zero if the daemon does not report it.
    pub n_bytes: u64,
}

/// The response of an IPFS daemon to a read-only command.
pub enum DaemonResponse {
    /// The command has started to produce output. A later failure ends the body with the daemon's
    /// message.
    Output {
        /// The headers that describe the body, such as `Content-Type`.
        headers: HeaderMap,
        /// The output.
        body: Items<Bytes>,
    },
    /// The command failed with this message of the daemon.
    Failure(String),
}

/// A moment in a client's write to the MFS of this peer's daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MfsWrite {
    /// The write is about to be sent to the daemon.
    Starting,
    /// The daemon has responded.
    Finished,
}

/// Whether this peer's daemon receives the blocks of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LocalBlocks {
    /// It receives them if the content is allocated to this peer.
    #[default]
    IfAllocated,
    /// It receives them in addition to the allocated peers.
    Always,
    /// No other daemon receives them. Used for content that is not pinned.
    Only,
    /// It is down, so other peers are allocated if possible.
    Never,
}
