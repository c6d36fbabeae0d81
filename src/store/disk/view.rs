//! Read snapshots: an LMDB transaction combined with the overlay of logged writes.

use std::sync::Arc;

use heed::RoTxn;

use super::overlay::Overlay;
use super::{Db, Inner};
use crate::rows::{Order, Range, Rows};
use crate::{Error, KvRead, Reads, Table, Visit};

/// A consistent view of the tables at one point in time.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub(super) inner: &'a Inner,
    pub(super) lmdb: &'a RoTxn<'a>,
    pub(super) overlay: &'a Overlay,
}

/// The committed writes that are only in the write-ahead log (the overlay), as published to
/// readers.
#[derive(Clone, Default)]
pub(super) struct Published {
    /// The id of the LMDB transaction on top of which the logged writes apply. Any later
    /// transaction already contains them.
    pub(super) base: usize,
    pub(super) overlay: Arc<Overlay>,
}

impl<'a> View<'a> {
    /// Looks up a row in LMDB, ignoring the overlay.
    pub(super) fn lmdb_row(self, table: Table, stored: &[u8]) -> Result<Option<&'a [u8]>, Error> {
        self.inner
            .rows(table)
            .get(self.lmdb, stored)
            .map_err(|e| self.inner.error(e))
    }

    /// Looks up a row in the overlay, and then in LMDB.
    pub(super) fn into_row(self, table: Table, stored: &[u8]) -> Result<Option<&'a [u8]>, Error> {
        match self.overlay.get(table, stored) {
            Some(row) => Ok(row),
            None => self.lmdb_row(table, stored),
        }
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
        let rows = self.inner.rows(table);
        let overlay = self.overlay;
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
        let n_in_lmdb = self
            .inner
            .rows(table)
            .len(self.lmdb)
            .map_err(|e| self.inner.error(e))?;
        Ok(n_in_lmdb.saturating_add_signed(self.overlay.n_added(table)))
    }
}

impl Reads for Db {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        let inner = &*self.inner;
        loop {
            // Read the overlay of logged writes before opening the LMDB snapshot. If a checkpoint
            // happens in between, the snapshot contains those writes, so none is missed.
            let Published { base, overlay } = inner.published.lock().clone();
            let (_reading, lmdb) = inner
                .readers
                .enter(|| inner.env.read_txn())
                .map_err(|e| inner.error(e))?;

            // LMDB reads a snapshot's transaction id first and its root page afterwards. If two
            // commits happen in between, the snapshot is newer than its id says. In that case
            // `published` has changed too, so detect that and retry.
            if lmdb.id() == base && inner.published.lock().base != base {
                continue;
            }

            let overlay = if lmdb.id() == base {
                overlay
            } else {
                Arc::default()
            };
            job(&View {
                inner,
                lmdb: &lmdb,
                overlay: &overlay,
            });
            return Ok(());
        }
    }
}
