//! The local pinset: reads, queries, the secondary index, export and import, and the
//! [`consensus::Consensus`] trait.
//!
//! Each row of [`Table::Values`](store::Table) is a pin. [`wire::key`] encodes the key and
//! [`wire::pin_pb`] the value. Only the consensus implementations write pins; this crate writes
//! only the index (see `docs/design/index.md`), the log of removed pins, and the sizes and file
//! names of pins.
//!
//! Invariants:
//! - A pin's CID is taken from its key.
//! - Rows that cannot be decoded are logged and omitted from listings.
//! - A listing holds a read transaction for one page at a time. Each pin that exists throughout is
//!   listed exactly once.
//! - Backups and index builds read all pins in one transaction, and never wait for a client while
//!   it is open.

mod backup;
pub mod census;
pub mod consensus;
mod export;
pub mod files;
mod import;
pub mod index;
pub mod lowered;
mod ownership;
mod pinset;
pub mod removed;

use cluster_types::Cid;

pub use self::export::{export, export_pins};
pub use self::import::{Import, import};
pub use self::pinset::{Cursor, Pinset, Stored};

/// Updates the index and the records of ownership and of removed and lowered pins. Call this in the
/// transaction that writes a pin, before its outbox row, with the encoded pin before and after.
pub fn changed(
    t: &mut dyn store::KvWrite,
    key: &[u8],
    before: Option<&[u8]>,
    now: Option<&[u8]>,
) -> Result<(), store::Error> {
    index::changed(t, key, before, now)?;
    ownership::on_change(t, key, before, now)?;
    if let Some(now) = now {
        removed::on_written(t, key, now)?;
    }
    let Some(before) = before else {
        return Ok(());
    };

    lowered::on_change(t, key, before, now)?;
    removed::on_change(t, key, before, now)
}

/// An error in reading, querying, exporting or importing the pinset.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The database failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A stored pin cannot be decoded.
    #[error("error deserializing pin ({cid}): {cause}")]
    Pin {
        /// The CID of the pin.
        cid: Box<Cid>,
        /// The decoding error.
        cause: wire::Error,
    },
    /// The query or its cursor is invalid.
    #[error("{0}")]
    Query(String),
    /// A read of the pinset was aborted, for example by a shutdown or a client that disconnected.
    #[error("full pinset listing aborted: {0}")]
    Aborted(String),
    /// The export could not be written.
    #[error("{0}")]
    Export(String),
    /// The external sort could not use its temporary file.
    #[error(transparent)]
    Sort(#[from] cluster_types::sort::Error),
    /// The import could not be parsed. As in the Go implementation, the message may omit the pin's
    /// number; the log has it.
    #[error("{cause}")]
    Import {
        /// The position of the pin in the input, starting at 1.
        number: u64,
        /// Why the pin was rejected.
        cause: String,
    },
}

impl From<cluster_types::QueryError> for Error {
    fn from(cause: cluster_types::QueryError) -> Self {
        Self::Query(cause.to_string())
    }
}
