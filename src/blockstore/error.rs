//! The errors of the block store.

use cluster_types::Cid;

/// An error of the block store. Messages match Kubo's if Kubo has the same error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The store could not be opened.
    #[error("{0}")]
    Start(String),
    /// The node is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// A write failed or was refused.
    #[error("{0}")]
    Write(String),
    /// The CID to unpin has no pin of its own. Go: boxo `pinning/pinner`.
    #[error("not pinned or pinned indirectly")]
    NotPinned,
    /// A direct pin was requested for a CID that is pinned recursively.
    #[error("{0} already pinned recursively")]
    PinnedRecursively(Cid),
    /// A non-recursive unpin was requested for a CID that is pinned recursively.
    #[error("{0} is pinned recursively")]
    IsPinnedRecursively(Cid),
    /// The source of a pin update is not pinned recursively.
    #[error("'from' cid was not recursively pinned already")]
    UpdateFrom,
    /// The target of a pin update is already pinned recursively.
    #[error("'to' cid was already recursively pinned")]
    UpdateTo,
    /// A garbage collection was requested while another was running.
    #[error("garbage collection is already running")]
    Collecting,
    /// Any other error, with its message.
    #[error("{0}")]
    Message(String),
}

impl Error {
    /// The start of the message of an [`Error::Write`] at the storage limit or on a full disk. Go:
    /// Kubo `core/corerepo/gc.go`.
    pub const FULL: &str = "maximum storage limit exceeded. Try to unpin some files";

    pub(crate) fn message(text: impl std::fmt::Display) -> Self {
        Self::Message(text.to_string())
    }
}
