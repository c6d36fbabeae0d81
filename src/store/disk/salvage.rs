//! Reads the intact rows of a damaged database, so that one changed bit does not cost all pins.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use super::checksums::{Row, checksum};
use super::view::View;
use super::{Db, RawTable};
use crate::rows::{Order, Range, Rows};
use crate::{Error, KvRead, Reads, Table, Visit};

/// A database whose scans leave out damaged rows instead of failing. Scan a table in one pass,
/// because a damaged key can misdirect the search for the start of a page.
#[derive(Clone)]
pub struct Salvage {
    db: Db,
    omitted: Arc<Mutex<BTreeSet<Vec<u8>>>>,
}

impl Salvage {
    /// Wraps a database that has failed [`Db::verify`].
    pub fn new(db: Db) -> Self {
        Self {
            db,
            omitted: Arc::default(),
        }
    }

    /// Removes and returns the stored keys of the rows that scans have left out.
    pub fn take_omitted(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.omitted.lock())
    }
}

impl Reads for Salvage {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        let omitted = &*self.omitted;
        self.db
            .with_view(&mut |view| job(&SalvageView { view, omitted }))
    }
}

struct SalvageView<'a> {
    view: View<'a>,
    omitted: &'a Mutex<BTreeSet<Vec<u8>>>,
}

impl<'a> SalvageView<'a> {
    /// Takes what a table and its checksum table have at one position. Returns the row if a
    /// checksum confirms it, and records the keys that are lost.
    fn intact_row(
        &self,
        table: Table,
        row: Option<Row<'a>>,
        recorded: Option<Row<'a>>,
    ) -> Option<Row<'a>> {
        // Both tables have the key, and the checksum shows which copy is right.
        if let (Some((key, value)), Some((recorded_key, expected))) = (row, recorded) {
            for key in [key, recorded_key] {
                if checksum(key, value) == expected {
                    return Some((key, value));
                }
            }
        }

        // The positions differ after a row that has vanished from one of the tables.
        if let Some((key, _)) = recorded {
            self.look_up(table, key);
        }
        self.look_up(table, row?.0)
    }

    /// Returns the verified row of a key, or records that it is lost.
    fn look_up(&self, table: Table, key: &'a [u8]) -> Option<Row<'a>> {
        if let Ok(Some(value)) = self.view.lmdb_row(table, key) {
            return Some((key, value));
        }

        self.omitted.lock().insert(key.to_vec());
        None
    }

    fn intact_rows(
        &self,
        table: Table,
        checksums: &RawTable,
        range: Range<'_>,
        order: Order,
    ) -> Result<impl Iterator<Item = Result<Row<'a>, Error>>, Error> {
        let view = self.view;
        let mut rows = view.cursor(view.inner.rows(table), range, order)?;
        let mut checksums = view.cursor(checksums, range, order)?;

        let mut next = move || loop {
            let row = rows.next_row()?;
            let recorded = checksums.next_row()?;
            if row.is_none() && recorded.is_none() {
                return Ok(None);
            }
            if let Some(intact) = self.intact_row(table, row, recorded) {
                return Ok(Some(intact));
            }
        };
        Ok(std::iter::from_fn(move || next().transpose()))
    }
}

impl Rows for SalvageView<'_> {
    fn row(&self, table: Table, stored: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.view.into_row(table, stored)
    }

    fn visit(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let Some(checksums) = self.view.inner.checksums.to_verify(table) else {
            return self.view.visit(table, range, order, visit);
        };

        let below = self.intact_rows(table, checksums, range, order)?;
        self.view.overlay.visit(table, range, order, below, visit)
    }

    fn count(&self, table: Table) -> Result<u64, Error> {
        self.view.count(table)
    }
}
