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
use cluster_types::api::phrases::{DENYLISTED, NO_LINK};
use cluster_types::go::quote::quote_name;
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
    /// A content path does not exist.
    #[error(transparent)]
    NoPath(#[from] Missing),
    /// A block is malformed, or has more links than a request may hold.
    #[error(transparent)]
    Decode(#[from] crate::Error),
    /// The source serves only pinned content, and no pin covers this block.
    #[error(
        "this gateway serves only its own pinned content, and no pin covers the block {0}: a \
         direct pin covers only its own block"
    )]
    OutOfScope(Cid),
    /// The [`Filter`] refuses the content. The message does not name the rule, because a double
    /// hash is meant to hide its content.
    #[error("this content is {DENYLISTED}")]
    Denied,
    /// The program is stopping.
    #[error("the node is stopping")]
    Stopped,
    /// Any other error, with its message.
    #[error("{0}")]
    Message(String),
}

/// Why a content path leads nowhere. Messages match those of boxo's resolver and go-ipld-prime.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Missing {
    /// A directory, map or list has no such entry.
    #[error("{NO_LINK} {} under {cid}", quote_name(.name))]
    Link { name: String, cid: Box<Cid> },
    #[error(
        "invalid segment for lookup on a list: {segment}: strconv.ParseInt: parsing {segment}: \
         invalid syntax",
        segment = quote_name(.0)
    )]
    ListIndex(String),
    /// The path continues below a file, or below a value that has no entries.
    #[error(transparent)]
    Scalar(crate::WrongKind),
    #[error("the path ends at a value inside the block {0}")]
    InsideBlock(Cid),
    /// A position in a [`tree`] does not exist.
    #[error("the block {cid} has no link number {number}")]
    LinkNumber { cid: Box<Cid>, number: u32 },
    /// A name or a page of a site leads nowhere, for the reason that its resolver gives.
    #[error("{0}")]
    Name(String),
}

impl Error {
    pub fn message(text: impl std::fmt::Display) -> Self {
        Self::Message(text.to_string())
    }
}

impl From<Error> for Failure {
    fn from(cause: Error) -> Self {
        Self::new(cause.to_string())
    }
}
