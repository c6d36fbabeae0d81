//! The error of the embedded node, and its conversions.

use std::sync::Arc;

use cluster_compat::types::Cid;
use ipld::read;

/// An error of the embedded node. Messages match Kubo's if Kubo has the same error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The node could not be started.
    #[error("{0}")]
    Start(String),
    /// The node is stopping.
    #[error("{}", blockstore::Error::Stopped)]
    Stopped,
    /// The database cannot be read.
    #[error("{0}")]
    Store(Arc<store::Error>),
    /// A write failed or was refused.
    #[error("{0}")]
    Write(String),
    /// The start of the message of an [`Error::Write`] at the storage limit or on a full disk. Go:
    /// Kubo `core/corerepo/gc.go`.
    #[error("{}", blockstore::Error::FULL)]
    Full,
    /// The CID to unpin has no pin of its own. Go: boxo `pinning/pinner`.
    #[error("{}", blockstore::Error::NotPinned)]
    NotPinned,
    /// A direct pin was requested for a CID that is pinned recursively.
    #[error("{}", blockstore::Error::PinnedRecursively(*_0))]
    PinnedRecursively(Cid),
    /// A non-recursive unpin was requested for a CID that is pinned recursively.
    #[error("{}", blockstore::Error::IsPinnedRecursively(*_0))]
    IsPinnedRecursively(Cid),
    /// The source of a pin update is not pinned recursively.
    #[error("{}", blockstore::Error::UpdateFrom)]
    UpdateFrom,
    /// The target of a pin update is already pinned recursively.
    #[error("{}", blockstore::Error::UpdateTo)]
    UpdateTo,
    /// A block is not stored locally, and fetching is disabled.
    #[error("block was not found locally (offline): ipld: could not find {0}")]
    NotFound(Cid),
    /// A string is not a valid content path. Go: boxo `path`.
    #[error("invalid path {0}")]
    BadPath(String),
    /// A content path does not exist. The message matches that of boxo's resolver.
    #[error("{0}")]
    NoPath(String),
    /// A garbage collection was requested while another was running.
    #[error("{}", blockstore::Error::Collecting)]
    Collecting,
    /// Any other error, with its message.
    #[error("{0}")]
    Message(String),
}

impl From<store::Error> for Error {
    fn from(cause: store::Error) -> Self {
        Self::Store(Arc::new(cause))
    }
}

impl Error {
    pub(crate) fn message(text: impl Into<String>) -> Self {
        Self::Message(text.into())
    }

    /// Returns whether the denylist has refused the content.
    pub(crate) fn is_denial(&self) -> bool {
        matches!(self, Self::Message(message) if *message == read::Error::Denied.to_string())
    }
}

impl From<blockstore::Error> for Error {
    fn from(cause: blockstore::Error) -> Self {
        match cause {
            blockstore::Error::Start(text) => Self::Start(text),
            blockstore::Error::Stopped => Self::Stopped,
            blockstore::Error::Write(text) => Self::Write(text),
            blockstore::Error::NotPinned => Self::NotPinned,
            blockstore::Error::PinnedRecursively(cid) => Self::PinnedRecursively(cid),
            blockstore::Error::IsPinnedRecursively(cid) => Self::IsPinnedRecursively(cid),
            blockstore::Error::UpdateFrom => Self::UpdateFrom,
            blockstore::Error::UpdateTo => Self::UpdateTo,
            blockstore::Error::Collecting => Self::Collecting,
            blockstore::Error::Message(text) => Self::Message(text),
        }
    }
}

impl From<read::Error> for Error {
    fn from(cause: read::Error) -> Self {
        match cause {
            read::Error::NotFound(cid) => Self::NotFound(cid),
            read::Error::BadPath(text) => Self::BadPath(text),
            read::Error::NoPath(text) => Self::NoPath(text),
            read::Error::Stopped => Self::Stopped,
            read::Error::Denied | read::Error::Message(_) => Self::Message(cause.to_string()),
        }
    }
}

impl From<Error> for read::Error {
    fn from(cause: Error) -> Self {
        match cause {
            Error::NotFound(cid) => Self::NotFound(cid),
            Error::BadPath(text) => Self::BadPath(text),
            Error::NoPath(text) => Self::NoPath(text),
            Error::Stopped => Self::Stopped,
            _ if cause.is_denial() => Self::Denied,
            _ => Self::Message(cause.to_string()),
        }
    }
}
