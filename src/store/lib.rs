//! The peer's database: LMDB with a write-ahead log. See `docs/design/store.md` for the design.
//!
//! One LMDB environment per peer, opened as a [`Db`], holds all tables ([`Table`]). Other crates
//! use it through traits: [`Reads`] provides snapshots ([`KvRead`]), and [`Kv`] adds atomic,
//! durable write transactions ([`KvWrite`]). [`Mem`] is an in-memory implementation for tests and
//! simulations. During a burst of small transactions, each one is synced to the write-ahead log
//! ([`wal`]), and a checkpoint later commits them to LMDB together.
//!
//! Invariants:
//! - A write transaction is atomic, and is durable when [`kv::write`] returns `Ok`.
//! - A read returns what was written, or fails with [`Error::Damaged`]. Only events, and rows that
//!   still [lack their checksums](Db::add_missing_checksums), are not verified.
//! - All calls block. An actor that writes needs its own thread; point reads take a few
//!   microseconds.
//! - No snapshot outlives its closure. An open reader prevents freed pages from being reused, so
//!   long scans are paginated.
//! - Keys can have any length, although LMDB limits them to 511 bytes.

pub mod archive_runs;
pub mod backups;
pub mod blocks;
mod disk;
pub mod events;
pub mod fatal;
pub mod kv;
mod mem;
pub mod members;
pub mod meta;
pub mod move_requests;
pub mod orphan_candidates;
pub mod outbox;
pub mod pages;
pub mod pin_ownership;
pub mod probe;
mod rows;
#[cfg(test)]
pub(crate) mod suite;
pub mod sync_state;
pub mod tokens;
pub mod wal;

use cluster_types::api::phrases::OF_DATABASE;
use std::io;
use std::path::{Path, PathBuf};

pub use self::disk::{Db, FORMAT, Salvage, Staged};
pub use self::kv::{Kv, KvRead, KvWrite, Outcome, Reads, Storage, Table, Visit};
pub use self::mem::Mem;

/// The recovery instructions that are appended to errors about a damaged database.
const AFTER_DAMAGE: &str = "run `ipfs-cluster-service state cleanup`, which keeps the damaged \
    files, and start the peer while the others run (in Raft mode, a majority of the members) to \
    get the pins from them; or restore a backup with `ipfs-cluster-service state import`. If no \
    other peer has the pins, first save the intact ones with `ipfs-cluster-service state export`";

/// Whether a directory has a database. An unreadable directory counts as having one, so that
/// opening it reports the error.
pub fn exists(dir: &Path) -> bool {
    dir.join(disk::DATA_FILE).try_exists().unwrap_or(true)
}

/// Returns when the database in a directory was last written. Performs blocking I/O.
pub fn modified_at(dir: &Path) -> io::Result<std::time::SystemTime> {
    let modified_at = |name: &str| dir.join(name).metadata()?.modified();
    let data_at = modified_at(disk::DATA_FILE)?;
    let log_at = modified_at(wal::FILE).unwrap_or(std::time::UNIX_EPOCH);
    Ok(data_at.max(log_at))
}

/// Removes a file or a directory tree. A missing path is not an error.
fn remove_path(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(cause) => Err(cause),
    }
}

/// A database error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database could not be created or opened.
    #[error("opening the database in {}: {message}", folder.display())]
    Open {
        /// The database directory.
        folder: PathBuf,
        /// The underlying error.
        message: String,
    },
    /// The file system does not support memory maps or file locks.
    #[error(
        "opening the database in {}: {message}: the file system{file_system} cannot hold an LMDB \
         database{setting}",
        folder.display()
    )]
    Unsuitable {
        /// The database directory.
        folder: PathBuf,
        /// The operating system's error.
        message: String,
        /// The file system's name in parentheses; empty if unknown.
        file_system: String,
        /// Advice on which setting to change; see [`Error::set_by`].
        setting: String,
    },
    /// The database has a format version that this release cannot read.
    #[error(
        "the database in {} has format {found:?}, this program reads format {FORMAT:?}",
        folder.display()
    )]
    Format {
        /// The database directory.
        folder: PathBuf,
        /// The format version found in the database.
        found: String,
    },
    /// The directory holds the Raft log of a Go peer.
    #[error(
        "{} holds the raft log of a Go peer: start the peer to take it over, or read it with \
         `state export`",
        folder.display()
    )]
    Original {
        /// The Raft data directory.
        folder: PathBuf,
    },
    /// The write-ahead log that a crash left behind is damaged.
    #[error(
        "reading the write-ahead log {}: {message}; {AFTER_DAMAGE}, for which you must move this \
         file away",
        path.display()
    )]
    Log {
        /// The path of the write-ahead log.
        path: PathBuf,
        /// A description of the damage.
        message: String,
    },
    /// A page of LMDB's data file is damaged.
    #[error("{} is damaged at page {page} ({table}): {AFTER_DAMAGE}", path.display())]
    Page {
        /// The path of the data file.
        path: PathBuf,
        /// The table or LMDB structure that the page belongs to.
        table: String,
        /// The number of the damaged page.
        page: u64,
    },
    /// The database has reached the configured size of its memory map.
    #[error(
        "the database is full: its map of {map_size_bytes} bytes is used up; {}",
        disk::platform::advice_for_full_map(*map_size_bytes)
    )]
    Full {
        /// The size of the memory map.
        map_size_bytes: u64,
    },
    /// A write failed because the disk is, or may be, full.
    #[error("{OF_DATABASE}{0}")]
    DiskFull(String),
    /// Any other database error.
    #[error("{OF_DATABASE}{0}")]
    Database(String),
    /// A stored row cannot be decoded.
    #[error("{OF_DATABASE}damaged row in table {table}: {message}")]
    Damaged {
        /// The name of the row's table.
        table: &'static str,
        /// A description of the damage.
        message: String,
    },
}

impl Error {
    /// Whether the stored data is corrupt, so that only replacing the database helps. Only such an
    /// error justifies moving the database to a backup and starting with an empty one.
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Log { .. } | Self::Page { .. } | Self::Damaged { .. } => true,
            Self::Open { .. }
            | Self::Unsuitable { .. }
            | Self::Format { .. }
            | Self::Original { .. }
            | Self::Full { .. }
            | Self::DiskFull(_)
            | Self::Database(_) => false,
        }
    }

    /// Creates the error for a damaged row, including the data file's path and recovery
    /// instructions.
    pub fn damaged_row(dir: &Path, table: &'static str, cause: impl std::fmt::Display) -> Self {
        let path = dir.join(disk::DATA_FILE);
        Self::Damaged {
            table,
            message: format!("{cause} ({}): {AFTER_DAMAGE}", path.display()),
        }
    }

    /// Extends an [`Error::Unsuitable`] with the configuration key and the environment variable
    /// that set the directory.
    #[must_use]
    pub fn set_by(mut self, key: &str, variable: &str) -> Self {
        if let Self::Unsuitable { setting, .. } = &mut self {
            *setting = format!("; set {key}, or {variable}, to a folder on a local disk");
        }
        self
    }
}
