//! The released error of the node, and deprecated methods. The error is exhaustive, so it cannot
//! get the variants that [`error::Error`] has gained.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::Cid;
use cluster_types::rpc::Failure;
use futures::TryFutureExt as _;
use futures::future::BoxFuture;

use crate::{Node, error};

type PlainCheck = Box<dyn Fn(Duration) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

impl Node {
    /// Like [`Self::set_collection_gate`], for a check that names no DAGs to spare.
    #[deprecated(note = "use `set_collection_gate`")]
    pub fn set_collection_check(&self, check: PlainCheck) {
        self.set_collection_gate(Box::new(move |timeout| {
            Box::pin(check(timeout).map_ok(|()| Vec::new()))
        }));
    }
}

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

impl From<error::Error> for Error {
    fn from(cause: error::Error) -> Self {
        match cause {
            error::Error::Start(text) => Self::Start(text),
            error::Error::Stopped => Self::Stopped,
            error::Error::Store(cause) => Self::Store(cause),
            error::Error::Write(text) => Self::Write(text),
            error::Error::Full => Self::Full,
            error::Error::NotPinned => Self::NotPinned,
            error::Error::PinnedRecursively(cid) => Self::PinnedRecursively(cid),
            error::Error::IsPinnedRecursively(cid) => Self::IsPinnedRecursively(cid),
            error::Error::UpdateFrom => Self::UpdateFrom,
            error::Error::UpdateTo => Self::UpdateTo,
            error::Error::NotFound(cid) => Self::NotFound(cid),
            error::Error::BadPath(text) => Self::BadPath(text),
            error::Error::NoPath(text) => Self::NoPath(text),
            error::Error::Collecting => Self::Collecting,
            error::Error::Message(text) => Self::Message(text),
            error::Error::Denied
            | error::Error::OutOfScope(_)
            | error::Error::NoSuchFile
            | error::Error::Unresolved
            | error::Error::VersionUnknown(_) => Self::Message(cause.to_string()),
        }
    }
}

impl From<store::Error> for Error {
    fn from(cause: store::Error) -> Self {
        error::Error::from(cause).into()
    }
}

impl From<blockstore::Error> for Error {
    fn from(cause: blockstore::Error) -> Self {
        error::Error::from(cause).into()
    }
}

impl From<Error> for Failure {
    fn from(cause: Error) -> Self {
        Self::new(cause.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreleased_variants_become_messages() {
        for (cause, expected) in [
            (
                error::Error::Denied,
                "this content is blocked by the gateway's denylist",
            ),
            (error::Error::NoSuchFile, "file does not exist"),
            (error::Error::Unresolved, "could not resolve name"),
            (
                error::Error::VersionUnknown("no leader".to_owned()),
                "the current version is not known: no leader",
            ),
        ] {
            assert!(matches!(Error::from(cause), Error::Message(text) if text == expected));
        }
    }
}
