//! The rows that the write-ahead log has and LMDB has not, in memory.

use std::cmp::Ordering;

use rpds::RedBlackTreeMapSync;

use crate::rows::{Order, Range};
use crate::wal::Change;
use crate::{Table, Visit};

/// A clone is cheap, and stays as it is while the original changes: readers and the writer never wait for each other.
#[derive(Clone, Default)]
pub(super) struct Overlay {
    tables: [Layer; Table::ALL.len()],
}

/// What lies over one table.
#[derive(Clone, Default)]
struct Layer {
    /// `None` hides the row that LMDB has.
    rows: RedBlackTreeMapSync<Box<[u8]>, Option<Box<[u8]>>>,
    /// How many more rows the table has than in LMDB.
    n_added: i64,
}

impl Overlay {
    /// What it has in place of LMDB's row, if anything.
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Option<&[u8]>> {
        self.tables[table as usize].rows.get(key).map(Option::as_deref)
    }

    /// How many more rows a table has than in LMDB.
    pub(super) fn n_added(&self, table: Table) -> i64 {
        self.tables[table as usize].n_added
    }

    /// Rows of all tables.
    pub(super) fn len(&self) -> usize {
        self.tables.iter().map(|layer| layer.rows.size()).sum()
    }

    /// Makes a change; returns whether the row was there.
    pub(super) fn apply(&mut self, change: Change<'_>, is_in_lmdb: bool) -> bool {
        let Change { table, key, row } = change;
        let was_there = self.get(table, key).map_or(is_in_lmdb, |row| row.is_some());
        let layer = &mut self.tables[table as usize];
        layer.n_added += i64::from(row.is_some()) - i64::from(was_there);
        if row.is_some() || is_in_lmdb {
            layer.rows.insert_mut(key.into(), row.map(Box::from));
        } else if was_there {
            layer.rows.remove_mut(key);
        }
        was_there
    }

    /// What LMDB lacks, in the order of the keys.
    pub(super) fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        Table::ALL.into_iter().zip(&self.tables).flat_map(|(table, layer)| {
            layer.rows.iter().map(move |(key, row)| Change { table, key, row: row.as_deref() })
        })
    }

    /// Visits a range as readers see it. `below` are LMDB's rows of that range, in the same order.
    pub(super) fn visit<'r, E>(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        mut below: impl Iterator<Item = Result<(&'r [u8], &'r [u8]), E>>,
        visit: &mut Visit<'_>,
    ) -> Result<(), E> {
        let mut above = self.tables[table as usize].rows.range::<[u8], _>(range);
        let mut next_above = || if order == Order::Ascending { above.next() } else { above.next_back() };
        let (mut upper, mut lower) = (next_above(), below.next().transpose()?);
        loop {
            let turn = match (upper, lower) {
                (None, None) => return Ok(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((upper, _)), Some((lower, _))) if order == Order::Ascending => upper[..].cmp(lower),
                (Some((upper, _)), Some((lower, _))) => lower.cmp(upper),
            };
            let shown = match upper {
                Some((key, row)) if turn.is_le() => row.as_deref().map(|row| (&key[..], row)),
                _ => lower,
            };
            if shown.is_some_and(|(key, row)| visit(key, row).is_break()) {
                return Ok(());
            }
            if turn.is_le() {
                upper = next_above();
            }
            if turn.is_ge() {
                lower = below.next().transpose()?;
            }
        }
    }
}
