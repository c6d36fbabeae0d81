//! The overlay: an in-memory table of the rows that are in the write-ahead log but not yet in LMDB.

use std::cmp::Ordering;

use rpds::RedBlackTreeMapSync;

use crate::rows::{Order, Range};
use crate::wal::Change;
use crate::{Table, Visit};

/// A persistent (immutable) map of logged changes. Clones are cheap snapshots, so readers and the
/// writer never block each other.
#[derive(Clone, Default)]
pub(super) struct Overlay {
    tables: [Layer; Table::ALL.len()],
}

/// The changes to one table that are in the write-ahead log but not yet in LMDB.
#[derive(Clone, Default)]
struct Layer {
    /// The changed rows. `None` is a tombstone that hides LMDB's row.
    rows: RedBlackTreeMapSync<Box<[u8]>, Option<Box<[u8]>>>,
    /// The net number of rows that the overlay adds to the table; negative if it deletes more.
    n_added: i64,
}

impl Overlay {
    /// Returns `None` if the overlay does not change the key, and `Some(None)` if it deletes the
    /// key.
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Option<&[u8]>> {
        self.tables[table as usize]
            .rows
            .get(key)
            .map(Option::as_deref)
    }

    /// Returns the net number of rows that the overlay adds to a table.
    pub(super) fn n_added(&self, table: Table) -> i64 {
        self.tables[table as usize].n_added
    }

    /// Returns the number of overlay entries across all tables, including tombstones.
    pub(super) fn len(&self) -> usize {
        self.tables.iter().map(|layer| layer.rows.size()).sum()
    }

    /// Applies a change to the overlay, and returns whether the row existed before.
    pub(super) fn apply(&mut self, change: Change<'_>, is_in_lmdb: bool) -> bool {
        let Change { table, key, row } = change;
        let existed = self.get(table, key).map_or(is_in_lmdb, |row| row.is_some());

        let layer = &mut self.tables[table as usize];
        layer.n_added += i64::from(row.is_some()) - i64::from(existed);
        if row.is_some() || is_in_lmdb {
            layer.rows.insert_mut(key.into(), row.map(Box::from));
        } else if existed {
            layer.rows.remove_mut(key);
        }
        existed
    }

    /// Returns the changes that LMDB lacks, ordered by table and key.
    pub(super) fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        Table::ALL
            .into_iter()
            .zip(&self.tables)
            .flat_map(|(table, layer)| {
                layer.rows.iter().map(move |(key, row)| Change {
                    table,
                    key,
                    row: row.as_deref(),
                })
            })
    }

    /// Visits a key range, merging the overlay with `below`, which yields LMDB's rows of that range
    /// in the same order.
    pub(super) fn visit<'r, E>(
        &self,
        table: Table,
        range: Range<'_>,
        order: Order,
        mut below: impl Iterator<Item = Result<(&'r [u8], &'r [u8]), E>>,
        visit: &mut Visit<'_>,
    ) -> Result<(), E> {
        let mut above = self.tables[table as usize].rows.range::<[u8], _>(range);
        let mut next_above = || {
            if order == Order::Ascending {
                above.next()
            } else {
                above.next_back()
            }
        };

        let mut upper = next_above();
        let mut lower = below.next().transpose()?;
        loop {
            // `Less` means that the overlay's row is next, and `Equal` that it hides LMDB's row.
            let turn = match (upper, lower) {
                (None, None) => return Ok(()),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some((upper, _)), Some((lower, _))) if order == Order::Ascending => {
                    upper[..].cmp(lower)
                }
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
