//! The error of the embedded node, and its conversions.

use std::fmt::Display;
use std::sync::Arc;

use cluster_types::{Cid, api};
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
    /// The block store has refused a change of its pins, or a second garbage collection.
    #[error(transparent)]
    Refused(blockstore::Error),
    /// A block is not stored locally, and fetching is disabled.
    #[error("block was not found locally (offline): ipld: could not find {0}")]
    NotFound(Cid),
    /// A string is not a valid content path. Go: boxo `path`.
    #[error("invalid path {0}")]
    BadPath(String),
    /// A content path does not exist.
    #[error(transparent)]
    NoPath(read::Missing),
    /// The denylist refuses the content.
    #[error("{}", read::Error::Denied)]
    Denied,
    /// A request to the cluster-only gateway needs a block that no pin covers.
    #[error("{}", read::Error::OutOfScope(*_0))]
    OutOfScope(Cid),
    /// An MFS path does not exist. Go: boxo `mfs`.
    #[error("file does not exist")]
    NoSuchFile,
    /// No valid record of an IPNS name was found.
    #[error("could not resolve name")]
    Unresolved,
    /// The current version of a published name cannot be told until the cluster peer knows the
    /// pinset. The field is the reason.
    #[error("the current version is not known: {0}")]
    VersionUnknown(api::Error),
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
    pub(crate) fn message(text: impl Display) -> Self {
        Self::Message(text.to_string())
    }

    pub(crate) fn start(cause: impl Display) -> Self {
        Self::Start(cause.to_string())
    }

    /// Creates the error for a name or a page that leads nowhere.
    pub(crate) fn no_such_name(reason: impl Display) -> Self {
        Self::NoPath(read::Missing::Name(reason.to_string()))
    }
}

impl From<ipld::Error> for Error {
    fn from(cause: ipld::Error) -> Self {
        Self::message(cause)
    }
}

impl From<blockstore::Error> for Error {
    fn from(cause: blockstore::Error) -> Self {
        match cause {
            blockstore::Error::Start(text) => Self::Start(text),
            blockstore::Error::Stopped => Self::Stopped,
            blockstore::Error::Write(text) => Self::Write(text),
            blockstore::Error::Message(text) => Self::Message(text),
            refusal => Self::Refused(refusal),
        }
    }
}

impl From<read::Error> for Error {
    fn from(cause: read::Error) -> Self {
        match cause {
            read::Error::NotFound(cid) => Self::NotFound(cid),
            read::Error::BadPath(text) => Self::BadPath(text),
            read::Error::NoPath(missing) => Self::NoPath(missing),
            read::Error::Stopped => Self::Stopped,
            read::Error::Denied => Self::Denied,
            read::Error::OutOfScope(cid) => Self::OutOfScope(cid),
            read::Error::Decode(cause) => cause.into(),
            read::Error::Message(text) => Self::Message(text),
        }
    }
}

/// A block source fails with a [`read::Error`]. The variants on which the gateway and the cluster
/// peer decide must survive the way there and back.
impl From<Error> for read::Error {
    fn from(cause: Error) -> Self {
        match cause {
            Error::NotFound(cid) => Self::NotFound(cid),
            Error::BadPath(text) => Self::BadPath(text),
            Error::NoPath(missing) => Self::NoPath(missing),
            Error::Stopped => Self::Stopped,
            Error::Denied => Self::Denied,
            Error::OutOfScope(cid) => Self::OutOfScope(cid),
            _ => Self::message(cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn through_reader(cause: Error) -> Error {
        read::Error::from(cause).into()
    }

    #[test]
    fn refusals_keep_their_type_through_a_reader() {
        let cid = crate::testing::block(b"foreign").cid;

        let refusal = through_reader(Error::OutOfScope(cid));

        assert!(matches!(refusal, Error::OutOfScope(_)));
        assert_eq!(
            refusal.to_string(),
            format!(
                "this gateway serves only its own pinned content, and no pin covers the block \
                 {cid}: a direct pin covers only its own block"
            )
        );
        assert!(matches!(through_reader(Error::Denied), Error::Denied));
        assert!(matches!(
            through_reader(Error::message("other")),
            Error::Message(_)
        ));
    }
}
