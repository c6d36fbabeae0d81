//! An in-memory, non-durable implementation of the tables, for tests and simulations.

use std::collections::BTreeMap;

use parking_lot::RwLock;

use super::rows::{Order, Range, Rows, stored_key, stored_row};
use super::{Error, Kv, KvRead, KvWrite, Outcome, Reads, Table, Visit};

/// A key-value store that keeps all tables in memory.
#[derive(Default)]
pub struct Mem {
    /// Readers and the writer hold this lock for the whole of a transaction.
    tables: RwLock<Tables>,
}

impl Mem {
    /// Creates a store with empty tables.
    pub fn new() -> Self {
        Self::default()
    }
}

impl Clone for Mem {
    fn clone(&self) -> Self {
        Self {
            tables: RwLock::new(self.tables.read().clone()),
        }
    }
}

#[derive(Default, Clone)]
struct Tables {
    rows: [BTreeMap<Vec<u8>, Vec<u8>>; Table::ALL.len()],
    /// Number of write transactions started so far.
    n_begun: u64,
    /// The undo log of the current transaction: the previous value of each changed row, oldest
    /// change first.
    undo: Vec<(Table, Vec<u8>, Option<Vec<u8>>)>,
}

impl Tables {
    /// Writes or deletes a row, and returns its previous value.
    fn replace(&mut self, table: Table, stored: &[u8], row: Option<Vec<u8>>) -> Option<Vec<u8>> {
        let rows = &mut self.rows[table as usize];
        match row {
            Some(row) => rows.insert(stored.to_vec(), row),
            None => rows.remove(stored),
        }
    }

    /// Changes a row and records the change in the undo log. Returns whether the row existed.
    fn set(&mut self, table: Table, key: &[u8], row: Option<Vec<u8>>) -> bool {
        let stored = stored_key(key);
        let before = self.replace(table, &stored, row);
        let existed = before.is_some();
        self.undo.push((table, stored.into_owned(), before));
        existed
    }
}

impl Rows for Tables {
    fn row(&self, table: Table, stored: &[u8]) -> Result<Option<&[u8]>, Error> {
        Ok(self.rows[table as usize].get(stored).map(Vec::as_slice))
    }

    fn visit(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let mut rows = self.rows[table as usize].range::<[u8], _>(range);
        let _ = match order {
            Order::Ascending => rows.try_for_each(|(stored, row)| visit(stored, row)),
            Order::Descending => rows.rev().try_for_each(|(stored, row)| visit(stored, row)),
        };
        Ok(())
    }

    fn count(&self, table: Table) -> Result<u64, Error> {
        Ok(self.rows[table as usize].len() as u64)
    }
}

impl KvWrite for Tables {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.set(table, key, Some(stored_row(key, value).into_owned()));
        Ok(())
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<bool, Error> {
        Ok(self.set(table, key, None))
    }

    fn clear(&mut self, table: Table) -> Result<(), Error> {
        let rows = std::mem::take(&mut self.rows[table as usize]);
        self.undo.extend(
            rows.into_iter()
                .map(|(stored, row)| (table, stored, Some(row))),
        );
        Ok(())
    }

    fn as_read(&self) -> &dyn KvRead {
        self
    }

    fn number(&self) -> u64 {
        self.n_begun
    }
}

impl Reads for Mem {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        job(&*self.tables.read());
        Ok(())
    }
}

impl Kv for Mem {
    fn with_transaction(
        &self,
        job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome,
    ) -> Result<(), Error> {
        let mut tables = self.tables.write();
        tables.n_begun += 1;
        let outcome = job(&mut *tables);

        let undo = std::mem::take(&mut tables.undo);
        if outcome == Outcome::Abort {
            for (table, stored, before) in undo.into_iter().rev() {
                tables.replace(table, &stored, before);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite;

    #[test]
    fn passes_the_suite() {
        suite::run(|| (Box::new(Mem::new()), Box::new(())));
    }
}
