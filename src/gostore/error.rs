//! The errors of the readers. A decoder reports a [`Fault`], and its caller adds the path.

use std::io;
use std::path::{Path, PathBuf};

/// A file or directory of a Go peer that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{} {fault}", path.display())]
pub struct Error {
    /// The file, or the directory if no single file is at fault.
    pub path: PathBuf,
    /// What is wrong with it.
    pub fault: Fault,
}

/// What is wrong with a file. The text continues a sentence that starts with the path.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The content is not what the Go libraries write.
    #[error("is damaged: {0}")]
    Damaged(String),
    /// The file uses a feature that ipfs-cluster does not turn on by default.
    #[error("uses {0}, which ipfs-cluster-rs cannot read")]
    Unsupported(String),
    /// A running Go peer holds the lock.
    #[error("is locked by a running Go peer")]
    Locked,
    /// The operating system reported an error.
    #[error("cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The temporary file of the external sort failed.
    #[error("cannot be read: {0}")]
    Sort(#[from] cluster_types::sort::Error),
}

pub(crate) type Decoded<T> = Result<T, Fault>;

pub(crate) fn damaged(what: impl Into<String>) -> Fault {
    Fault::Damaged(what.into())
}

pub(crate) fn unsupported(what: impl Into<String>) -> Fault {
    Fault::Unsupported(what.into())
}

/// Fails with `what` as the damage unless `condition` holds.
pub(crate) fn require(condition: bool, what: &str) -> Decoded<()> {
    if condition {
        Ok(())
    } else {
        Err(damaged(what))
    }
}

impl From<wire::Error> for Fault {
    fn from(cause: wire::Error) -> Self {
        damaged(cause.to_string())
    }
}

impl From<base::protobuf::Error> for Fault {
    fn from(cause: base::protobuf::Error) -> Self {
        damaged(cause.to_string())
    }
}

/// Adds the path to the fault of a result.
pub(crate) trait InFile<T> {
    fn in_file(self, path: &Path) -> Result<T, Error>;
}

impl<T, E: Into<Fault>> InFile<T> for Result<T, E> {
    fn in_file(self, path: &Path) -> Result<T, Error> {
        self.map_err(|fault| Error {
            path: path.to_owned(),
            fault: fault.into(),
        })
    }
}
