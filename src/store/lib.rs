//! Every byte of the database.
//!
//! One LMDB environment per peer, opened as a [`Db`], holds all tables ([`Table`]). Rooms above see it through
//! three small traits: [`Reads`] gives a snapshot ([`KvRead`]), [`Kv`] adds one atomic, durable write
//! transaction ([`KvWrite`]). [`Mem`] is the same in memory, for tests and simulations. While small transactions come in
//! quick succession they are synced to a write-ahead log ([`wal`]), and reach LMDB together.
//!
//! Invariants:
//! - A write transaction is durable when [`Kv::write`] returns, or has left no trace.
//! - All calls block; an actor that writes has its own thread, point reads take a few microseconds.
//! - No snapshot outlives its closure: a reader that stays open would keep every freed page from being reused,
//!   so long scans go page by page.
//! - No key is refused for its length ([`rows`]).

pub mod backups;
pub mod blocks;
mod disk;
pub mod events;
pub mod fatal;
pub mod former;
pub mod kv;
mod mem;
pub mod members;
pub mod orders;
pub mod pages;
pub mod pending;
mod rows;
#[cfg(test)]
pub(crate) mod suite;
pub mod tokens;
pub mod wal;

use std::io;
use std::path::{Path, PathBuf};

pub use self::disk::{Db, FORMAT, Staged};
pub use self::kv::{Kv, KvRead, KvWrite, Outcome, Reads, Table, Visit};
pub use self::mem::Mem;

/// What to do about a damaged file.
const AFTER_DAMAGE: &str = "run `ipfs-cluster-service state cleanup`, which keeps the damaged files, and \
    start with --bootstrap to get the pins from another peer; or restore a backup with `ipfs-cluster-service state import`";

/// Whether a directory has a database. One that cannot be inspected counts as having one, so that opening it reports why.
pub fn exists(folder: &Path) -> bool {
    folder.join(disk::DATA_FILE).try_exists().unwrap_or(true)
}

/// Removes a file or a directory, if there is one.
fn remove_path(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => std::fs::remove_dir_all(path),
        Ok(_) => std::fs::remove_file(path),
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(cause) => Err(cause),
    }
}

/// Why the store failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The folder could not be made or opened as a database.
    #[error("opening the database in {}: {message}", folder.display())]
    Open {
        /// The folder.
        folder: PathBuf,
        /// What went wrong.
        message: String,
    },
    /// The file system of the folder has no memory maps, or no locks.
    #[error(
        "opening the database in {}: {message}: the file system{file_system} cannot hold an LMDB database{setting}",
        folder.display()
    )]
    Unsuitable {
        /// The folder.
        folder: PathBuf,
        /// The system's error.
        message: String,
        /// Its name, in brackets, where it is known.
        file_system: String,
        /// What to do, see [`Error::set_by`].
        setting: String,
    },
    /// The folder holds a database of another program or another version.
    #[error("the database in {} has format {found:?}, this program reads format {FORMAT:?}", folder.display())]
    Format {
        /// The folder.
        folder: PathBuf,
        /// The format that it records; empty when it records none.
        found: String,
    },
    /// The folder holds the log of an original peer in raft mode.
    #[error(
        "{} holds the raft log of the original program, which is not read: export its pins with that program's `state \
         export` on one peer, stop all of them, and `state import` the file with this one on each",
        folder.display()
    )]
    Original {
        /// The folder.
        folder: PathBuf,
    },
    /// The write-ahead log of a peer that was killed cannot be read.
    #[error("reading the write-ahead log {}: {message}; {AFTER_DAMAGE}", path.display())]
    Log {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        message: String,
    },
    /// A page of LMDB's file is not what LMDB has written.
    #[error("{} is damaged at page {page} ({table}): {AFTER_DAMAGE}", path.display())]
    Page {
        /// The file.
        path: PathBuf,
        /// What the page belongs to.
        table: String,
        /// Its number.
        page: u64,
    },
    /// The map is used up: a configured limit.
    #[error(
        "the database is full: its map of {map_size_bytes} bytes is used up; raise datastore.lmdb.map_size_bytes"
    )]
    Full {
        /// The limit.
        map_size_bytes: u64,
    },
    /// The disk has no room for a write.
    #[error("database: {0}")]
    DiskFull(String),
    /// Anything else LMDB reports.
    #[error("database: {0}")]
    Database(String),
    /// A row that cannot be read.
    #[error("database: damaged row in table {table}: {message}")]
    Damaged {
        /// The table.
        table: &'static str,
        /// What is wrong with it.
        message: String,
    },
}

impl Error {
    /// Whether the stored bytes are wrong, so that only replacing the database helps. Only then may a state be set aside.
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

    /// A damaged row of the database in `folder`, with the remedy.
    pub fn damaged_row(folder: &Path, table: &'static str, cause: impl std::fmt::Display) -> Self {
        let path = folder.join(disk::DATA_FILE);
        Self::Damaged { table, message: format!("{cause} ({}): {AFTER_DAMAGE}", path.display()) }
    }

    /// Adds which key of the configuration, and which variable, names the folder, where another folder would help.
    #[must_use]
    pub fn set_by(mut self, key: &str, variable: &str) -> Self {
        if let Self::Unsuitable { setting, .. } = &mut self {
            *setting = format!("; set {key}, or {variable}, to a folder on a local disk");
        }
        self
    }
}
