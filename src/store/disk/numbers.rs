//! The transaction that an index is valid for.
//!
//! Builds without the index open the same database and write pins that the index does not know. They leave its tables
//! alone, so the number of the last transaction, which each of ours notes there, falls behind that of the database. A
//! database that is opened in this state has its index removed, and it is built again.

use tracing::info;

use super::Db;
use super::transaction::Transaction;
use crate::{Error, KvRead as _, KvWrite as _, Table};

/// The row of [`Table::IndexState`] with the number.
const NUMBER: &[u8] = b"number";

impl Db {
    /// Removes the index if transaction `last`, the last one before the database was opened, did not note its number.
    pub(super) fn check_number(&self, last: u64) -> Result<(), Error> {
        let mut writer = self.inner.writer.lock();
        let mut t = self.inner.begin(&writer)?;
        let Some(noted) = t.get(Table::IndexState, NUMBER)? else { return Ok(()) };
        if noted == (t.lmdb.id() as u64 - 1).to_be_bytes() {
            return Ok(());
        }
        // where it is `last`, opening has made tables, and the commit notes that
        if noted != last.to_be_bytes() {
            info!(target: "dsstate", "another build has written pins since the index of the pinset was: it is built again");
            t.clear(Table::Index)?;
            t.clear(Table::IndexState)?;
        }
        self.inner.checkpoint(&mut writer, t, false)
    }
}

impl Transaction<'_> {
    /// Notes LMDB's number of a transaction that it is about to commit, where there is an index.
    pub(super) fn note_number(&mut self) -> Result<(), Error> {
        if self.len(Table::IndexState)? == 0 {
            return Ok(());
        }
        let number = self.lmdb.id() as u64;
        self.put(Table::IndexState, NUMBER, &number.to_be_bytes())
    }
}
