//! The importer behind `POST /add` and the proxy's `/api/v0/add`. It turns an upload into blocks
//! and pins. The design is described in `docs/design/add.md`.
//!
//! ```text
//! Upload ─┬─► paths ───────────► chunker ──► leaves ──► layout ──┐
//!         │     └──► tree ──► directory (basic or HAMT) ─────────┼─► sink ─┬─► Host::put_blocks
//!         └─► car (verifies finished blocks) ────────────────────┘         └─► Host::pin
//! ```
//!
//! Invariants:
//! - CIDs equal Kubo's for the same parameters (`fixtures/add`).
//! - Blocks are sent in the same order as in the Go implementation, including its extra blocks (see
//!   `extras`).
//! - Memory use of an unsharded import does not grow with file size. It consists of at most 16
//!   chunks being hashed, 174 links per level of a file's DAG, and a channel of
//!   `MAX_QUEUED_BATCHES` batches: about 10 MiB at the default chunk size. Each entry adds about 90
//!   bytes plus its name, and up to 20 more while its directory is written. The host is told
//!   what an import holds, and can make it wait (see `meter`).
//! - An import fails before it pins a root if it would leave out content (see `omission`).
//! - A pin is submitted only after its blocks are stored. A sharded import that fails or is
//!   cancelled rolls back the pins that it created.
//! - The importer spawns no tasks except for hashing. It runs while its stream is polled and stops
//!   when the stream is dropped.
//! - Without wrapping, each top-level entry is an independent root and is pinned. Go pins only the
//!   last one.

mod buffer;
mod car;
mod chunker;
mod completeness;
mod decode;
mod describe;
mod directory;
mod event_stream;
mod extras;
#[cfg(test)]
mod fake_host;
mod host;
mod import;
mod layout;
mod meter;
mod omission;
mod paths;
mod placement;
mod rolling;
mod root_finder;
mod shard;
mod shard_dag;
mod single;
mod sink;
mod temp_pin;
#[cfg(test)]
mod tests;
mod transfer;
mod tree;

use cluster_types::api::{self, Code, NO_DESTINATION};

pub use self::chunker::check_chunker;
pub use self::completeness::Completeness;
pub use self::directory::{DirectoryEntry, directory_of};
pub use self::host::{Batch, Guard, Hold, Host, MemoryUse};
pub use self::import::{import, memory_of};
pub use self::root_finder::RootFinder;
pub use self::shard_dag::{MAX_INDEX_LINKS, index_nodes, leaf_pin, shard_links};
pub use self::temp_pin::TempPinBuilder;
pub use crate::hash::digest;
use crate::{cids, hamt};

/// Maximum number of batches queued between the importer and its destinations. That is 2 MiB at the
/// default chunk size and 16 MiB at the largest.
const MAX_QUEUED_BATCHES: usize = 8;

/// A batch of blocks is sent as soon as it holds this many bytes.
const BATCH_BYTES: usize = 128 * 1024;

/// A batch is sent as soon as it holds this many blocks, regardless of their size.
const BATCH_BLOCKS: usize = 64;

/// Maximum number of events queued for the client, as in the Go implementation.
const MAX_QUEUED_OUTPUTS: usize = 200;

/// Maximum number of components in an uploaded path. Kubo has no such limit.
const MAX_DEPTH: usize = 1024;

/// Why an import failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The upload could not be read, or the cluster failed to allocate or pin it.
    #[error(transparent)]
    Api(#[from] api::Error),
    /// No destination stored all blocks. The string lists the reasons.
    #[error("{}", api::with_reason(NO_DESTINATION, .0))]
    AllDestinationsFailed(String),
    /// The `chunker` parameter is invalid or produced an oversized chunk. The message is the same
    /// as in Go.
    #[error("{0}")]
    Chunker(String),
    /// The `cid-version` or `hash` parameter is invalid.
    #[error(transparent)]
    Cids(#[from] cids::Error),
    /// The request is valid but uses a feature that is not implemented.
    #[error("{0} is not supported yet")]
    NotSupported(String),
    /// `nocopy` was requested for a part without an absolute path. Go:
    /// `boxo/ipld/unixfs/importer/helpers`.
    #[error("missing file path or URL, can't create filestore reference")]
    MissingPath,
    /// The request body contained no file, symlink or directory.
    #[error("nothing to add: the multipart body has no file parts")]
    NoParts,
    /// The CAR file is invalid. The message is the same as in Go if Go detects the same error.
    #[error("{0}")]
    Car(String),
    /// The CAR file has a header but no blocks.
    #[error("nothing to add: the CAR file has no blocks")]
    NoBlocks,
    /// A file has the same path as an existing directory. Go: `boxo/mfs`.
    #[error("directory already has entry by that name")]
    EntryExists,
    /// A directory has the same path as an existing file.
    #[error("file already exists: {0}")]
    NotADirectory(String),
    /// A path has more components than the importer allows.
    #[error("path has more than {MAX_DEPTH} components: {0}…")]
    TooDeep(String),
    /// The number of entries or the length of a name does not fit in 32 bits.
    #[error("more than 4294967294 entries, or a name as long")]
    TooManyEntries,
    /// A large directory cannot become a HAMT because two names have the same hash.
    #[error(transparent)]
    Hamt(#[from] hamt::TooDeep),
    /// A block is at least as large as the shard size. Go: `adder/sharding/dag_service.go`.
    #[error("block doesn't fit in empty shard: shard size too small?")]
    BlockTooLarge,
    /// The CAR file of a sharded upload lacks blocks of its DAG.
    #[error("the CAR file lacks {n_missing} of the blocks of {root}; sharding needs the whole DAG")]
    Incomplete {
        /// The root that the CAR file names.
        root: cluster_types::Cid,
        /// Number of linked blocks that it lacks.
        n_missing: usize,
    },
    /// A sharded upload has no parts. Go: `adder/sharding/dag_service.go`.
    #[error("cannot flush a nil shard")]
    NoShard,
    /// In a sharded upload, the multipart parts of one top-level directory were not consecutive.
    #[error("the parts of {0} must follow each other in an upload with shard=true")]
    PartedDirectory(String),
    /// A hashing task or block transfer was aborted, for example because the process is shutting
    /// down.
    #[error("hashing was interrupted")]
    Interrupted,
}

impl Error {
    fn car(text: impl Into<String>) -> Self {
        Self::Car(text.into())
    }
}

impl From<crate::car::Error> for Error {
    fn from(error: crate::car::Error) -> Self {
        match error {
            crate::car::Error::Input(error) => Self::Api(error),
            crate::car::Error::Invalid(_) | crate::car::Error::TooLong { .. } => {
                Self::Car(error.to_string())
            }
            crate::car::Error::NotSupported(what) => Self::NotSupported(what),
        }
    }
}

impl From<Error> for api::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(error) => error,
            // Kubo's `add` has words of its own for these two.
            Error::NoParts => Self::new(Code::NoParts, error),
            Error::Cids(cids::Error::UnknownHash) => Self::new(Code::UnknownHash, error),
            Error::NoBlocks
            | Error::NotSupported(_)
            | Error::TooDeep(_)
            | Error::PartedDirectory(_)
            | Error::TooManyEntries
            | Error::Incomplete { .. }
            | Error::NotADirectory(_) => Self::bad_request(error),
            Error::AllDestinationsFailed(_)
            | Error::Chunker(_)
            | Error::Cids(_)
            | Error::MissingPath
            | Error::Car(_)
            | Error::EntryExists
            | Error::Hamt(_)
            | Error::BlockTooLarge
            | Error::NoShard
            | Error::Interrupted => Self::internal(error),
        }
    }
}
