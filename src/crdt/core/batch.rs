//! The pending batch: writes and deletes that will be committed together as one DAG node.

use std::collections::HashMap;
use std::ops::ControlFlow;

use store::{KvRead, Table};
use wire::crdt_pb::{Delta, Element};

use super::{Effects, Error, adds, checkpoint, conditional_add, tombstone_of};

/// A batch is committed immediately once its encoded writes and deletes exceed this size. Go:
/// `MaxBatchDeltaSize`.
const MAX_DELTA_BYTES: usize = 1024 * 1024;

/// Maximum size of a value that may share a batch with other items. With a larger value, the
/// batch's DAG node could become too large to fetch.
pub const MAX_BATCHED_VALUE_BYTES: usize = 512 * 1024;

/// Tag of a write in the journal, the database table that preserves the uncommitted batch across
/// restarts. The key length (4 bytes), the key and the value follow.
const WRITE: u8 = 1;

/// Tag of a delete in the journal, the database table that preserves the uncommitted batch across
/// restarts. The key follows.
const DELETE: u8 = 2;

#[derive(Debug, Default)]
pub(super) struct Batch {
    elements: Vec<Pending>,
    /// Number of pending writes per key, so that most deletes need not scan the batch for writes to
    /// cancel.
    n_by_key: HashMap<String, usize>,
    tombstones: Vec<(String, String)>,
    /// Encoded size of the batch's delta, excluding the priority field.
    delta_bytes: usize,
    n_items: usize,
    /// Sequence numbers of the database rows that preserve this batch across a restart. The end of
    /// the range is the next number to use.
    journalled: std::ops::Range<u64>,
}

#[derive(Debug)]
struct Pending {
    key: String,
    value: Vec<u8>,
}

impl Pending {
    fn encoded_len(&self) -> usize {
        Element {
            key: &self.key,
            id: "",
            value: &self.value,
        }
        .encoded_len()
    }
}

impl Batch {
    pub(super) fn n_items(&self) -> usize {
        self.n_items
    }

    pub(super) fn has_write_of(&self, key: &str) -> bool {
        self.n_by_key.get(key).is_some_and(|n| *n > 0)
    }

    /// Returns whether the batch writes or deletes `key`.
    pub(super) fn touches(&self, key: &str) -> bool {
        self.has_write_of(key)
            || self
                .tombstones
                .iter()
                .any(|(tombstoned, _)| tombstoned == key)
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.delta_bytes > MAX_DELTA_BYTES
    }

    /// Restores the uncommitted batch from the database after a restart.
    pub(super) fn resume(&mut self, is_compacted: bool, view: &dyn KvRead) -> Result<(), Error> {
        let mut rows = Vec::new();
        view.scan(Table::Journal, b"", None, &mut |number, row| {
            rows.push((number.to_vec(), row.to_vec()));
            ControlFlow::Continue(())
        })?;

        for (number, row) in rows {
            let damaged = || {
                Error::Damaged(format!(
                    "journal row {} cannot be read",
                    hex::encode(&number)
                ))
            };
            let number = number
                .as_slice()
                .try_into()
                .map(u64::from_be_bytes)
                .map_err(|_| damaged())?;
            let (key, value) = parse_row(&row).ok_or_else(damaged)?;

            self.insert_item(key, value, is_compacted, view)?;
            if self.journalled.is_empty() {
                self.journalled.start = number;
            }
            self.journalled.end = number + 1;
        }
        Ok(())
    }

    pub(super) fn add(
        &mut self,
        key: &str,
        value: Option<&[u8]>,
        is_journalled: bool,
        is_compacted: bool,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        self.insert_item(key, value, is_compacted, view)?;

        if is_journalled {
            effects.put(
                Table::Journal,
                self.journalled.end.to_be_bytes().to_vec(),
                row(key, value),
            );
            self.journalled.end += 1;
        }
        Ok(())
    }

    /// Adds a write or a delete to the batch. A delete cancels the key's pending writes and
    /// tombstones its stored adds. If history compaction is on, a write also tombstones the stored
    /// adds that it supersedes.
    fn insert_item(
        &mut self,
        key: &str,
        value: Option<&[u8]>,
        is_compacted: bool,
        view: &dyn KvRead,
    ) -> Result<(), Error> {
        self.n_items += 1;
        match value {
            Some(value) => self.insert_write(key, value, is_compacted, view),
            None => self.insert_delete(key, view),
        }
    }

    fn insert_write(
        &mut self,
        key: &str,
        value: &[u8],
        is_compacted: bool,
        view: &dyn KvRead,
    ) -> Result<(), Error> {
        let element = Pending {
            key: key.to_owned(),
            value: value.to_vec(),
        };
        self.delta_bytes += element.encoded_len();
        *self.n_by_key.entry(key.to_owned()).or_default() += 1;
        self.elements.push(element);

        if is_compacted && conditional_add::may_supersede(key, value, view)? {
            self.tombstone_live_adds(key, view)?;
        }
        Ok(())
    }

    fn insert_delete(&mut self, key: &str, view: &dyn KvRead) -> Result<(), Error> {
        if self.n_by_key.remove(key).is_some() {
            self.elements.retain(|element| {
                let stays = element.key != key;
                if !stays {
                    self.delta_bytes -= element.encoded_len();
                }
                stays
            });
        }

        self.tombstone_live_adds(key, view)?;
        let is_tombstoned = self
            .tombstones
            .last()
            .is_some_and(|(tombstoned, _)| tombstoned == key);
        if !is_tombstoned {
            return Ok(());
        }

        // Deleting a key takes two more kinds of tombstones. If a repair or an edit replaced a
        // version of the key that has not arrived yet, that version must be tombstoned. So must the
        // key's entries in checkpoints, because Go peers that joined after a compaction know the
        // key only by those entries.
        let bases = conditional_add::unmerged_bases(key, view)?;
        let aliases = checkpoint::aliases(key, view)?;
        for id in bases.into_iter().chain(aliases) {
            self.push_tombstone(key, id);
        }
        Ok(())
    }

    fn tombstone_live_adds(&mut self, key: &str, view: &dyn KvRead) -> Result<(), Error> {
        for id in adds::live_ids(key, view)? {
            self.push_tombstone(key, id);
        }
        Ok(())
    }

    fn push_tombstone(&mut self, key: &str, id: String) {
        self.delta_bytes += tombstone_of(key, &id).encoded_len();
        self.tombstones.push((key.to_owned(), id));
    }

    /// Returns the delta for this batch's DAG node. The delta is empty if deletes cancelled all
    /// writes; as in go-ds-crdt, the node is still created.
    pub(super) fn delta(&self) -> Delta<'_> {
        let elements = self.elements.iter().map(|pending| Element {
            key: &pending.key,
            id: "",
            value: &pending.value,
        });
        let tombstones = self
            .tombstones
            .iter()
            .map(|(key, id)| tombstone_of(key, id));

        Delta {
            elements: elements.collect(),
            tombstones: tombstones.collect(),
            priority: 0,
        }
    }

    /// Deletes the database rows that preserved this batch across restarts, and returns the next,
    /// empty batch.
    pub(super) fn emptied(self, effects: &mut Effects) -> Self {
        for number in self.journalled.clone() {
            effects.delete(Table::Journal, number.to_be_bytes().to_vec());
        }

        Self {
            journalled: self.journalled.end..self.journalled.end,
            ..Self::default()
        }
    }
}

fn row(key: &str, value: Option<&[u8]>) -> Vec<u8> {
    let mut row = Vec::with_capacity(5 + key.len() + value.map_or(0, <[u8]>::len));
    match value {
        Some(value) => {
            row.push(WRITE);
            row.extend_from_slice(&u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes());
            row.extend_from_slice(key.as_bytes());
            row.extend_from_slice(value);
        }
        None => {
            row.push(DELETE);
            row.extend_from_slice(key.as_bytes());
        }
    }
    row
}

fn parse_row(row: &[u8]) -> Option<(&str, Option<&[u8]>)> {
    match row {
        [WRITE, rest @ ..] => {
            let (length, rest) = rest.split_first_chunk::<4>()?;
            let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
            let (key, value) = rest.split_at_checked(length)?;
            Some((std::str::from_utf8(key).ok()?, Some(value)))
        }
        [DELETE, key @ ..] => Some((std::str::from_utf8(key).ok()?, None)),
        _ => None,
    }
}
