//! The index watermark: detects pins that were written without updating the secondary index.
//!
//! Releases without the index can open the same database and write pins. Each LMDB commit of this release stores its
//! transaction id in [`Table::IndexState`]; older releases do not, so the stored id falls behind. If the watermark is
//! stale when the database is opened, the index is dropped and later rebuilt.

use tracing::info;

use super::Db;
use super::transaction::Transaction;
use crate::{Error, KvRead as _, KvWrite as _, Table};

/// Key in [`Table::IndexState`] of the watermark, a big-endian LMDB transaction id.
const WATERMARK_KEY: &[u8] = b"number";

impl Db {
    /// Drops the index unless the watermark equals `last`, the id of the last transaction before the database was
    /// opened.
    pub(super) fn check_index_watermark(&self, last: u64) -> Result<(), Error> {
        let mut writer = self.inner.writer.lock();
        let mut t = self.inner.begin(&writer)?;
        let Some(watermark) = t.get(Table::IndexState, WATERMARK_KEY)? else { return Ok(()) };
        if watermark == (t.lmdb.id() as u64 - 1).to_be_bytes() {
            return Ok(());
        }
        // If the watermark equals `last`, opening only created missing tables, and the commit below advances the
        // watermark.
        if watermark != last.to_be_bytes() {
            info!(target: "dsstate", "another build has written pins since the index of the pinset was: it is built again");
            t.clear(Table::Index)?;
            t.clear(Table::IndexState)?;
        }
        self.inner.checkpoint(&mut writer, t, false)
    }
}

impl Transaction<'_> {
    /// Stores the id of this LMDB transaction as the watermark, if the database has an index.
    pub(super) fn write_index_watermark(&mut self) -> Result<(), Error> {
        if self.len(Table::IndexState)? == 0 {
            return Ok(());
        }
        let number = self.lmdb.id() as u64;
        self.put(Table::IndexState, WATERMARK_KEY, &number.to_be_bytes())
    }
}
