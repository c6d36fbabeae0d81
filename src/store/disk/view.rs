//! Reading: a transaction of LMDB, with the overlay on top.

use std::sync::Arc;

use heed::RoTxn;

use super::overlay::Overlay;
use super::{Db, Inner};
use crate::rows::{Order, Range, Rows};
use crate::{Error, KvRead, Reads, Table, Visit};

/// The tables at one moment.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) inner: &'a Inner,
    pub(super) lmdb: &'a RoTxn<'a>,
    pub(super) overlay: &'a Overlay,
}

/// The latest overlay.
#[derive(Clone, Default)]
pub(super) struct Published {
    /// The transaction of LMDB that it lies on. Any later one includes it.
    pub(super) base: usize,
    pub(super) overlay: Arc<Overlay>,
}

impl<'a> View<'a> {
    /// The row that LMDB has.
    pub(super) fn row_below(self, table: Table, stored: &[u8]) -> Result<Option<&'a [u8]>, Error> {
        self.inner.rows(table).get(self.lmdb, stored).map_err(|e| self.inner.error(e))
    }

    /// The row that counts.
    pub(super) fn into_row(self, table: Table, stored: &[u8]) -> Result<Option<&'a [u8]>, Error> {
        self.overlay.get(table, stored).map_or_else(|| self.row_below(table, stored), Ok)
    }
}

impl Rows for View<'_> {
    fn row(&self, table: Table, stored: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.into_row(table, stored)
    }

    fn visit(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let (rows, overlay) = (self.inner.rows(table), self.overlay);
        let visited = match order {
            Order::Ascending => rows
                .range(self.lmdb, &range)
                .and_then(|below| overlay.visit(table, range, order, below, visit)),
            Order::Descending => rows
                .rev_range(self.lmdb, &range)
                .and_then(|below| overlay.visit(table, range, order, below, visit)),
        };
        visited.map_err(|e| self.inner.error(e))
    }

    fn count(&self, table: Table) -> Result<u64, Error> {
        let n_below = self.inner.rows(table).len(self.lmdb).map_err(|e| self.inner.error(e))?;
        Ok(n_below.saturating_add_signed(self.overlay.n_added(table)))
    }
}

impl Reads for Db {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        let inner = &*self.inner;
        loop {
            // in this order: where a checkpoint comes between the two, LMDB has all that the overlay had
            let Published { base, overlay } = inner.published.lock().clone();
            let (_reading, lmdb) =
                inner.readers.enter(|| inner.env.read_txn()).map_err(|e| inner.error(e))?;
            // LMDB takes a reader's id first, then its root from one of two pages: after two commits in between the root is
            // newer than the id. The first of those commits is published before the second begins.
            if lmdb.id() == base && inner.published.lock().base != base {
                continue;
            }
            let overlay = if lmdb.id() == base { overlay } else { Arc::default() };
            job(&View { inner, lmdb: &lmdb, overlay: &overlay });
            return Ok(());
        }
    }
}
