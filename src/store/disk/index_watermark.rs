//! The index watermark: detects pins that were written without updating the secondary index.
//!
//! Releases without the index, or with another version of it, can open the same database and write
//! pins. Each LMDB commit of this release stores its transaction id in [`Table::IndexState`]; they
//! do not, so the stored id falls behind. If the watermark is stale when the database is opened,
//! the index is dropped and later rebuilt.

use tracing::info;

use super::Db;
use super::transaction::Transaction;
use crate::{Error, KvRead as _, KvWrite as _, Table};

/// Key in [`Table::IndexState`] of the watermark: the big-endian id of the last LMDB transaction
/// that maintained the index. Each version of the index needs its own key, because a release that
/// ignores the index still advances the watermark that it knows.
const WATERMARK_KEY: &[u8] = b"number 4";

impl Db {
    /// Drops the secondary index if an older release has written to the database without updating
    /// the index. That shows as a stored transaction id that differs from `last`, the id of the
    /// last transaction before opening.
    pub(super) fn check_index_watermark(&self, last: u64) -> Result<(), Error> {
        let mut writer = self.inner.writer.lock();
        let mut transaction = self.inner.begin(&writer)?;
        let Some(watermark) = transaction.get(Table::IndexState, WATERMARK_KEY)? else {
            return Ok(());
        };
        if watermark == (transaction.lmdb.id() as u64 - 1).to_be_bytes() {
            return Ok(());
        }

        // If the stored transaction id equals `last`, the only later write was our own creation of
        // missing tables. The index is then still valid, and the commit below updates the stored
        // id.
        if watermark != last.to_be_bytes() {
            info!(
                target: "dsstate",
                "another build has written pins since the index of the pinset was: it is built \
                 again"
            );
            transaction.clear(Table::Index)?;
            transaction.clear(Table::IndexState)?;
        }

        self.inner.checkpoint(&mut writer, transaction, false)
    }
}

impl Transaction<'_> {
    /// Stores the id of this LMDB transaction, to record that the index is current. Does nothing if
    /// there is no index.
    pub(super) fn write_index_watermark(&mut self) -> Result<(), Error> {
        if self.len(Table::IndexState)? == 0 {
            return Ok(());
        }

        let number = self.lmdb.id() as u64;
        self.put(Table::IndexState, WATERMARK_KEY, &number.to_be_bytes())
    }
}
