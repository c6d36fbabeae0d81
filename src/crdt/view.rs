//! Presents the CRDT set as a plain key-value store for [`state::Pinset`] to read.

use std::ops::ControlFlow;

use store::meta::{
    FILE_KIND_PREFIX, FILE_NAME_PREFIX, FILE_RECORD_PREFIX, FILE_SIZE_PREFIX, REMOVED_PIN_PREFIX,
};
use store::{Error, KvRead, Reads, Table, Visit};

use super::core::Row;

/// A read-only view of the database that shows only the set's current values, without CRDT
/// metadata, the pin search index and the records of removed pins and of files. All other tables
/// appear empty.
pub struct SetReads<K>(
    /// The database that stores the set.
    pub K,
);

struct SetView<'a>(&'a dyn KvRead);

impl<K: Reads> Reads for SetReads<K> {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        self.0.with_snapshot(&mut |view| job(&SetView(view)))
    }
}

impl KvRead for SetView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        let is_removed_pin = table == Table::Meta && key.starts_with(REMOVED_PIN_PREFIX);
        if is_index(table) || is_removed_pin || is_file_row(table, key) {
            return self.0.get(table, key);
        }
        if table != Table::Values {
            return Ok(None);
        }

        self.0
            .get(table, key)?
            .map(|row| Ok(Row::parse(row)?.value))
            .transpose()
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        if is_file_row(table, prefix) {
            return self.0.scan(table, prefix, after, visit);
        }
        values(table, visit, &mut |visit| {
            self.0.scan(table, prefix, after, visit)
        })
    }

    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        if is_file_row(table, prefix) {
            return self.0.scan_back(table, prefix, before, visit);
        }
        values(table, visit, &mut |visit| {
            self.0.scan_back(table, prefix, before, visit)
        })
    }

    fn len(&self, table: Table) -> Result<u64, Error> {
        if table == Table::Values || is_index(table) {
            self.0.len(table)
        } else {
            Ok(0)
        }
    }
}

const fn is_index(table: Table) -> bool {
    matches!(table, Table::Index | Table::IndexState)
}

/// Returns whether a key belongs to the sizes, kinds and file names that searches of the pinset
/// read.
fn is_file_row(table: Table, key: &[u8]) -> bool {
    let prefixes = [
        FILE_RECORD_PREFIX,
        FILE_NAME_PREFIX,
        FILE_SIZE_PREFIX,
        FILE_KIND_PREFIX,
    ];
    table == Table::Meta && prefixes.iter().any(|prefix| key.starts_with(prefix))
}

/// Runs a table scan for the read-only view of the set. Strips the CRDT metadata from value rows,
/// passes index rows unchanged, and treats all other tables as empty.
fn values(
    table: Table,
    visit: &mut Visit<'_>,
    scan: &mut dyn FnMut(&mut Visit<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    if is_index(table) {
        return scan(visit);
    }
    if table != Table::Values {
        return Ok(());
    }

    let mut damaged = None;
    scan(&mut |key, row| match Row::parse(row) {
        Ok(row) => visit(key, row.value),
        Err(cause) => {
            damaged = Some(cause);
            ControlFlow::Break(())
        }
    })?;
    damaged.map_or(Ok(()), Err)
}
