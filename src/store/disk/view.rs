//! Read snapshots: an LMDB transaction combined with the overlay of logged writes.

use std::sync::Arc;

use heed::types::Bytes;
use heed::{RoRange, RoRevRange, RoTxn};

use super::checksums::Row;
use super::overlay::Overlay;
use super::{Db, Inner, RawTable};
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

/// The unverified rows of a key range in one LMDB table.
pub(super) struct Cursor<'a> {
    inner: &'a Inner,
    direction: Direction<'a>,
}

enum Direction<'a> {
    Ascending(RoRange<'a, Bytes, Bytes>),
    Descending(RoRevRange<'a, Bytes, Bytes>),
}

impl<'a> Cursor<'a> {
    pub(super) fn next_row(&mut self) -> Result<Option<Row<'a>>, Error> {
        let row = match &mut self.direction {
            Direction::Ascending(rows) => rows.next(),
            Direction::Descending(rows) => rows.next(),
        };
        row.transpose().map_err(|e| self.inner.error(e))
    }
}

impl<'a> View<'a> {
    /// Looks up a row in LMDB, ignoring the overlay.
    pub(super) fn lmdb_row(self, table: Table, stored: &[u8]) -> Result<Option<&'a [u8]>, Error> {
        let inner = self.inner;
        let get = |rows: &RawTable| rows.get(self.lmdb, stored).map_err(|e| inner.error(e));
        let value = get(inner.rows(table))?;

        if let Some(checksums) = inner.checksums.to_verify(table) {
            let recorded = get(checksums)?.map(|checksum| (stored, checksum));
            inner.verify_row(table, value.map(|value| (stored, value)), recorded)?;
        }
        Ok(value)
    }

    pub(super) fn cursor(
        self,
        rows: &RawTable,
        range: Range<'_>,
        order: Order,
    ) -> Result<Cursor<'a>, Error> {
        let direction = match order {
            Order::Ascending => rows.range(self.lmdb, &range).map(Direction::Ascending),
            Order::Descending => rows.rev_range(self.lmdb, &range).map(Direction::Descending),
        };
        Ok(Cursor {
            inner: self.inner,
            direction: direction.map_err(|e| self.inner.error(e))?,
        })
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
        let inner = self.inner;
        let mut rows = self.cursor(inner.rows(table), range, order)?;
        let mut checksums = match inner.checksums.to_verify(table) {
            Some(checksums) => Some(self.cursor(checksums, range, order)?),
            None => None,
        };

        let mut next = || {
            let row = rows.next_row()?;
            if let Some(checksums) = &mut checksums {
                inner.verify_row(table, row, checksums.next_row()?)?;
            }
            Ok(row)
        };
        let below = std::iter::from_fn(|| next().transpose());
        self.overlay.visit(table, range, order, below, visit)
    }

    fn count(&self, table: Table) -> Result<u64, Error> {
        let inner = self.inner;
        let len = |rows: &RawTable| rows.len(self.lmdb).map_err(|e| inner.error(e));
        let n_in_lmdb = len(inner.rows(table))?;

        if let Some(checksums) = inner.checksums.to_verify(table)
            && len(checksums)? != n_in_lmdb
        {
            return Err(inner.checksum_mismatch(table));
        }
        Ok(n_in_lmdb.saturating_add_signed(self.overlay.n_added(table)))
    }
}

impl Reads for Db {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        self.with_view(&mut |view| job(&view))
    }
}

impl Db {
    /// Runs `job` once on a snapshot.
    pub(super) fn with_view(&self, job: &mut dyn FnMut(View<'_>)) -> Result<(), Error> {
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
            job(View {
                inner,
                lmdb: &lmdb,
                overlay: &overlay,
            });
            return Ok(());
        }
    }
}
