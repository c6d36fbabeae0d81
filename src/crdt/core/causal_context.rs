//! The causal context: the set of DAG nodes that this replica has merged, whether or not their
//! blocks are stored.
//!
//! After a snapshot transfer or a compaction, only the hash of a merged node remains, in
//! [`Table::Merged`]. The values of its live adds are then stored with the adds ([`super::adds`]).
//! The hashes make deletes permanent without tombstones: if a node is merged and its add is not
//! live, the add has been deleted.
//!
//! Snapshots are numbered consecutively. A node counts as merged if its `merged_in` number is at
//! most that of the last complete snapshot. An incoming snapshot uses the next number, so one write
//! marks all of its nodes as merged atomically.
//!
//! A replica that has [deferred](super::deferred) old history lacks the hashes of some nodes that
//! it has merged. The functions here treat those nodes as unmerged.

use store::{KvRead, Table, blocks};

use super::{Effects, heights};

/// Key in [`Table::Meta`] for the sequence number of the last completely merged snapshot.
const LAST_SNAPSHOT_KEY: &[u8] = store::meta::CRDT_LAST_SNAPSHOT;

/// Key in [`Table::Meta`] for the sequence number of the snapshot that is being received. The key
/// exists during the merge, and after an abort until the snapshot has been cleaned up.
const INCOMING_SNAPSHOT_KEY: &[u8] = store::meta::CRDT_SNAPSHOT_IN_PROGRESS;

/// Encoded size in bytes of a snapshot's sequence number.
const NUMBER: usize = size_of::<u32>();

/// Flags in the highest bits of a row's second number. Both are clear in rows that releases before
/// 0.4.0 have stored.
const HAS_HEIGHT: u32 = 1 << 31;
const IS_UNSHARED: u32 = 1 << 30;

/// The keys in [`Table::Meta`] that belong to the causal context, the record of which DAG nodes
/// have been merged.
pub(super) const ROWS: [&[u8]; 4] = [
    LAST_SNAPSHOT_KEY,
    INCOMING_SNAPSHOT_KEY,
    store::meta::CRDT_CONTEXT_DIGEST,
    store::meta::CRDT_DEFERRED,
];

/// A row of [`Table::Merged`], which describes a DAG node without its block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MergedNode {
    /// Sequence number of the received snapshot through which this DAG node was merged, or 0 if it
    /// was merged from its block.
    pub(super) merged_in: u32,
    /// Sequence number of the latest received snapshot that has told whether its sender had merged
    /// this DAG node.
    pub(super) listed_in: u32,
    /// Whether that sender had not merged the node.
    pub(super) is_unshared: bool,
    /// Whether the [index of heights](super::heights) is known to have the node.
    pub(super) has_height: bool,
}

impl MergedNode {
    pub(super) fn parse(row: &[u8]) -> Option<Self> {
        let (merged_in, listed_in) = row.split_first_chunk::<NUMBER>()?;
        let merged_in = u32::from_be_bytes(*merged_in);
        let listed_in = u32::from_be_bytes(listed_in.try_into().ok()?);
        Some(Self {
            merged_in,
            listed_in: listed_in & !(HAS_HEIGHT | IS_UNSHARED),
            is_unshared: listed_in & IS_UNSHARED != 0,
            has_height: listed_in & HAS_HEIGHT != 0,
        })
    }

    pub(super) fn row(self) -> Vec<u8> {
        let mut listed_in = self.listed_in;
        if self.has_height {
            listed_in |= HAS_HEIGHT;
        }
        if self.is_unshared {
            listed_in |= IS_UNSHARED;
        }
        [self.merged_in.to_be_bytes(), listed_in.to_be_bytes()].concat()
    }

    /// Writes the row of `node`, and adds the node to the index if its height is known.
    pub(super) fn write(mut self, node: &[u8], height: Option<u64>, effects: &mut Effects) {
        if let Some(height) = height {
            self.has_height = true;
            effects.put(Table::Meta, heights::key(height, node), Vec::new());
        }
        effects.put(Table::Merged, node.to_vec(), self.row());
    }
}

fn number(key: &[u8], view: &dyn KvRead) -> Result<Option<u32>, store::Error> {
    Ok(view
        .get(Table::Meta, key)?
        .and_then(|row| row.try_into().ok())
        .map(u32::from_be_bytes))
}

/// Returns the number of the last completely merged snapshot, or 0 if there was none.
pub(super) fn last_snapshot(view: &dyn KvRead) -> Result<u32, store::Error> {
    Ok(number(LAST_SNAPSHOT_KEY, view)?.unwrap_or(0))
}

/// Returns the number of the snapshot that is being merged, or that was aborted and is not cleaned
/// up yet.
pub(super) fn incoming_snapshot(view: &dyn KvRead) -> Result<Option<u32>, store::Error> {
    number(INCOMING_SNAPSHOT_KEY, view)
}

/// Encodes the database row that holds the sequence number of the last completely merged snapshot.
pub(super) fn last_snapshot_row(number: u32) -> (Vec<u8>, Vec<u8>) {
    (LAST_SNAPSHOT_KEY.to_vec(), number.to_be_bytes().to_vec())
}

/// Encodes the database row that holds the sequence number of the snapshot that is being received.
pub(super) fn incoming_snapshot_row(number: u32) -> (Vec<u8>, Vec<u8>) {
    (
        INCOMING_SNAPSHOT_KEY.to_vec(),
        number.to_be_bytes().to_vec(),
    )
}

/// Reads the [`Table::Merged`] row of a DAG node.
pub(super) fn merged_node(
    node: &[u8],
    view: &dyn KvRead,
) -> Result<Option<MergedNode>, store::Error> {
    Ok(view.get(Table::Merged, node)?.and_then(MergedNode::parse))
}

/// Returns whether the DAG node with this multihash has been merged.
pub fn is_merged(node: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    if blocks::get(view, node)?.is_some_and(|block| block.is_processed) {
        return Ok(true);
    }

    match merged_node(node, view)? {
        Some(merged) => Ok(merged.merged_in <= last_snapshot(view)?),
        None => Ok(false),
    }
}

/// Returns whether the sender of the incoming snapshot has merged a DAG node, if the node's row
/// tells that.
pub(super) fn listing(node: &[u8], view: &dyn KvRead) -> Result<Option<bool>, store::Error> {
    let Some(merged) = merged_node(node, view)? else {
        return Ok(None);
    };

    let is_current = Some(merged.listed_in) == incoming_snapshot(view)?;
    Ok(is_current.then_some(!merged.is_unshared))
}
