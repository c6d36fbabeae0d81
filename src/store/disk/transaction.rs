//! A write transaction. Its changes are buffered as a write-ahead log record while they fit into
//! one. Otherwise all logged writes and the transaction's own changes go to LMDB.

use heed::{MdbError, PutFlags, RwTxn};

use super::checksums::checksum;
use super::overlay::Overlay;
use super::view::View;
use super::{Inner, RawTable};
use crate::rows::{Order, Range, Rows, stored_key, stored_row};
use crate::wal::Change;
use crate::{Error, KvRead, KvWrite, Table, Visit};

/// Size of a change's header in a log record: the table and two lengths.
const CHANGE_HEADER_BYTES: usize = 7;

pub(super) struct Transaction<'a> {
    pub(super) inner: &'a Inner,
    /// The LMDB write transaction. It is opened even for a logged transaction, because it locks out
    /// other processes.
    pub(super) lmdb: RwTxn<'a>,
    /// The changes of this and earlier transactions that are not in LMDB yet.
    pub(super) overlay: Overlay,
    /// The payload of this transaction's log record; `None` once changes go directly to LMDB.
    pub(super) record: Option<Vec<u8>>,
    /// Maximum size of the log record's payload.
    pub(super) capacity: usize,
    /// The encoded size of the transaction's changes so far.
    pub(super) n_bytes: usize,
    pub(super) number: u64,
    /// Whether each row that went to LMDB's index table was its greatest, as during a build.
    pub(super) is_index_sorted: bool,
}

impl Transaction<'_> {
    pub(super) fn view(&self) -> View<'_> {
        View {
            inner: self.inner,
            lmdb: &self.lmdb,
            overlay: &self.overlay,
        }
    }

    /// Copies all writes that are only in the write-ahead log into the LMDB transaction. Further
    /// changes of this transaction then go directly to LMDB.
    pub(super) fn bypass_log(&mut self) -> Result<(), Error> {
        if self.record.take().is_none() {
            return Ok(());
        }

        // If copying fails midway, LMDB refuses the commit, so the logged writes are never applied
        // partially.
        let overlay = std::mem::take(&mut self.overlay);
        for change in overlay.changes() {
            self.apply_to_lmdb(change)?;
        }
        Ok(())
    }

    /// Applies a change to the overlay, and returns whether the row existed.
    pub(super) fn apply_to_overlay(&mut self, change: Change<'_>) -> Result<bool, Error> {
        // The old row is not verified. It is being replaced, and its damage must not keep the
        // write-ahead log from being replayed.
        let rows = self.inner.rows(change.table);
        let old = rows.get(&self.lmdb, change.key);
        let is_in_lmdb = old.map_err(|e| self.inner.error(e))?.is_some();

        Ok(self.overlay.apply(change, is_in_lmdb))
    }

    /// Applies a change to LMDB. Returns false only for a delete of a missing row.
    fn apply_to_lmdb(&mut self, change: Change<'_>) -> Result<bool, Error> {
        let Change { table, key, row } = change;
        let applied = match row {
            Some(row) => self.put_into_lmdb(table, key, row).map(|()| true),
            None => self.delete_from_lmdb(table, key),
        };
        applied.map_err(|e| self.inner.error(e))
    }

    fn put_into_lmdb(&mut self, table: Table, key: &[u8], row: &[u8]) -> heed::Result<()> {
        let inner = self.inner;
        let is_sorted = match table {
            Table::Values | Table::Blocks => inner.is_filling(),
            Table::Index => self.is_index_sorted,
            _ => false,
        };
        let mut put = |rows: &RawTable, value: &[u8]| {
            if is_sorted {
                append(rows, &mut self.lmdb, key, value)
            } else {
                rows.put(&mut self.lmdb, key, value).map(|()| false)
            }
        };

        let is_appended = put(inner.rows(table), row)?;
        if let Some(checksums) = inner.checksums.of(table) {
            put(checksums, &checksum(key, row))?;
        }

        if table == Table::Index {
            self.is_index_sorted = is_appended;
        }
        Ok(())
    }

    /// Returns whether the row existed. A row whose key is damaged stays behind, and fails the scan
    /// that meets it.
    fn delete_from_lmdb(&mut self, table: Table, key: &[u8]) -> heed::Result<bool> {
        if let Some(checksums) = self.inner.checksums.of(table) {
            checksums.delete(&mut self.lmdb, key)?;
        }
        self.inner.rows(table).delete(&mut self.lmdb, key)
    }

    /// Applies a change to the overlay or to LMDB. Returns false only for a delete of a missing
    /// row.
    fn apply(&mut self, change: Change<'_>) -> Result<bool, Error> {
        let n_bytes = self.n_bytes
            + CHANGE_HEADER_BYTES
            + change.key.len()
            + change.row.map_or(0, <[u8]>::len);
        if n_bytes > self.capacity {
            self.bypass_log()?;
        }

        let is_change = match self.record {
            Some(_) => self.apply_to_overlay(change)? || change.row.is_some(),
            None => self.apply_to_lmdb(change)?,
        };

        if is_change {
            self.n_bytes = n_bytes;
            if let Some(record) = &mut self.record {
                change.encode(record);
            }
        }
        Ok(is_change)
    }
}

/// Inserts a row whose key is probably the greatest, which fills pages completely. A key that is out
/// of order falls back to a normal insert. Returns whether the key was the greatest.
pub(super) fn append(
    rows: &RawTable,
    lmdb: &mut RwTxn<'_>,
    key: &[u8],
    value: &[u8],
) -> heed::Result<bool> {
    match rows.put_with_flags(lmdb, PutFlags::APPEND, key, value) {
        Err(heed::Error::Mdb(MdbError::KeyExist)) => rows.put(lmdb, key, value).map(|()| false),
        appended => appended.map(|()| true),
    }
}

impl Rows for Transaction<'_> {
    fn row(&self, table: Table, stored: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.view().into_row(table, stored)
    }

    fn visit(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.view().visit(table, range, order, visit)
    }

    fn count(&self, table: Table) -> Result<u64, Error> {
        self.view().count(table)
    }
}

impl KvWrite for Transaction<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.apply(Change {
            table,
            key: &stored_key(key),
            row: Some(&stored_row(key, value)),
        })
        .map(drop)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<bool, Error> {
        self.apply(Change {
            table,
            key: &stored_key(key),
            row: None,
        })
    }

    fn clear(&mut self, table: Table) -> Result<(), Error> {
        self.bypass_log()?;
        self.n_bytes += CHANGE_HEADER_BYTES;

        let inner = self.inner;
        for rows in std::iter::once(inner.rows(table)).chain(inner.checksums.of(table)) {
            rows.clear(&mut self.lmdb).map_err(|e| inner.error(e))?;
        }
        Ok(())
    }

    fn as_read(&self) -> &dyn KvRead {
        self
    }

    fn number(&self) -> u64 {
        self.number
    }
}
