//! Reads paths, UnixFS files and directories, tar archives and CAR files from the blocks of a
//! [`BlockSource`].
//!
//! ```text
//!   path, unixfs, directory, tar, car, tree ─▶ walk ─▶ Source ─▶ BlockSource
//! ```
//!
//! The blocks come from a repository, or from the daemons of a cluster.
//!
//! Every block is read through the [`Source`] of a request, so its rules apply to every traversal.

pub mod archive;
pub mod car;
pub mod directory;
mod links;
pub mod path;
pub mod redirects;
mod source;
pub mod tar;
#[cfg(test)]
mod tests;
pub mod tree;
pub mod unixfs;
pub mod versions;
pub mod walk;
pub mod zip;

use cluster_types::Cid;
use cluster_types::rpc::Failure;

pub use self::source::{
    BlockSource, DOCUMENT_PERMITS, Filter, NewBlockSource, NewFilter, Source, compute,
};

/// An error while reading. Messages match Kubo's if Kubo has the same error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The source does not have a block, and will not fetch it.
    #[error("block was not found locally (offline): ipld: could not find {0}")]
    NotFound(Cid),
    /// A string is not a valid content path. Go: boxo `path`.
    #[error("invalid path {0}")]
    BadPath(String),
    /// A content path does not exist. The message matches that of boxo's resolver.
    #[error("{0}")]
    NoPath(String),
    /// The [`Filter`] refuses the content. The message does not name the rule, because a double
    /// hash is meant to hide its content.
    #[error("this content is blocked by the gateway's denylist")]
    Denied,
    /// The program is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// Any other error, with its message.
    #[error("{0}")]
    Message(String),
}

impl Error {
    pub fn message(text: impl Into<String>) -> Self {
        Self::Message(text.into())
    }
}

impl From<Error> for Failure {
    fn from(cause: Error) -> Self {
        Self::new(cause.to_string())
    }
}
