//! The output of the CRDT core: database writes, pinset changes and block fetches, as plain data.

use cluster_types::Cid;
use store::{KvWrite, Table};

use super::{Error, keys};

/// A write to one database row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Inserts or replaces a row, given its table, key and value.
    Put(Table, Vec<u8>, Vec<u8>),
    /// Deletes a row, given its table and key.
    Delete(Table, Vec<u8>),
}

/// A change of the current value of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The key has a new current value: it was written, or its newest version was deleted and an
    /// older version remains.
    Put {
        /// The changed key.
        key: String,
        /// The key's value after the change.
        value: Vec<u8>,
        /// The previous value, if the key had one.
        before: Option<Vec<u8>>,
    },
    /// The key no longer has a value.
    Deleted {
        /// The deleted key.
        key: String,
    },
}

impl Change {
    /// Returns the key that changed.
    pub fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Deleted { key } => key,
        }
    }
}

/// The result of handling an event. The caller applies the writes first, and reports the changes
/// once the writes are durable.
#[derive(Debug, Default)]
pub struct Effects {
    /// Database writes, to be applied in order in one transaction.
    pub writes: Vec<Write>,
    /// Changes of current values, in the order in which they happened.
    pub changes: Vec<Change>,
    /// Blocks to fetch. The caller responds to each with `Event::Block` or `Event::Unavailable`.
    pub fetch: Vec<Fetch>,
    /// The DAG node that this peer created while handling the event, if any.
    pub made: Option<Cid>,
    /// Whether background work remains, in which case the caller sends `Event::Continue`.
    pub more: bool,
    /// Fetched DAG nodes that could not be decoded, with the error to log.
    pub skipped: Vec<(Cid, Error)>,
    /// DAG nodes that stay unmerged until a later retry, because they were unavailable or could not
    /// be decoded.
    pub given_up: Vec<Fetch>,
    /// The DAG node of another peer that this event merged.
    pub merged: Option<Cid>,
    /// For each compare-and-swap write in the event, whether it was applied.
    pub replaced: Vec<bool>,
    /// Keys for which a repair or an edit may conflict with a concurrent write or delete.
    /// `Event::Settle` resolves each conflict.
    pub unsettled: Vec<String>,
    /// If the event merged only some of the snapshot entries that it was given, the last key that
    /// it merged.
    pub joined: Option<String>,
    /// Whether this event completed a snapshot merge, which may have changed the heads.
    pub is_taken: bool,
    /// Number of blocks that compaction deleted.
    pub n_compacted: usize,
    /// Number of superseded adds (older versions of rewritten pins) that were pruned.
    pub n_pruned: usize,
    /// Number of keys for which corrections were written, because Go peers had stale values from
    /// before a compaction.
    pub n_reconciled: usize,
}

/// A request to fetch a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    /// The CID of the block.
    pub cid: Cid,
    /// The announced head that led to this block. The peer that announced the head probably has the
    /// block.
    pub tip: Cid,
}

impl Effects {
    pub(super) fn put(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.writes.push(Write::Put(table, key, value));
    }

    pub(super) fn delete(&mut self, table: Table, key: Vec<u8>) {
        self.writes.push(Write::Delete(table, key));
    }

    /// Returns the keys whose adds or tombstones are changed by the writes. A key may appear more
    /// than once.
    pub fn touched(&self) -> impl Iterator<Item = String> {
        self.writes.iter().filter_map(|write| {
            let (Write::Put(table, key, _) | Write::Delete(table, key)) = write;
            match table {
                Table::Values => String::from_utf8(key.clone()).ok(),
                Table::Adds | Table::Tombs => keys::id_of_pair(keys::split_pair(key)?.0),
                _ => None,
            }
        })
    }

    /// Applies the database writes to `transaction`.
    pub fn apply(&self, transaction: &mut dyn KvWrite) -> Result<(), store::Error> {
        for write in &self.writes {
            match write {
                Write::Put(table, key, value) => transaction.put(*table, key, value)?,
                Write::Delete(table, key) => {
                    transaction.delete(*table, key)?;
                }
            }
        }
        Ok(())
    }
}
