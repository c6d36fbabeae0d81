//! Checkpoints: DAG nodes that contain the whole set, for Go peers that join after a compaction
//! ([`super::compact`]).
//!
//! ```text
//!             top ····▶ the previous heads (parents for Rust peers only)
//!         ┌────┼────┐
//!       chunk chunk chunk    one key range each; no parents
//! ```
//!
//! A Go peer follows the links of the top node to the chunks, where its walk ends. It merges a
//! chunk like any other node. Chunks have the lowest heights, so later writes win over them. A Rust
//! peer keeps its existing adds instead. It treats the element of a chunk as an *alias* for the
//! adds listed in the element's `id`: a tombstone for the alias deletes those adds too.
//!
//! Every checkpoint node has a tombstone for [`MARKER_KEY`], a key that is not a pin. In a chunk,
//! the tombstone's id is the name of the checkpoint. In a top node, the ids are the previous heads.
//!
//! If a key has too many adds for one `id`, further chunks list the rest. Their elements have no
//! value and priority 0, so Go peers never show them, but tombstone them when they delete the key.

use std::ops::ControlFlow;

use cluster_types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;
use wire::crdt_pb::Node;
use wire::key::{decode_key, encode_key};

use super::{Effects, Error, causal_context, keys};

/// The key whose tombstone identifies a DAG node as part of a checkpoint.
pub(super) const MARKER_KEY: &str = "/ROOT-OF-IPFS-CLUSTER-RS";

/// Prefix of the keys in [`Table::Meta`] that index checkpoint chunks (the DAG nodes that each hold
/// one key range). These rows are included in a snapshot.
pub(super) const ROWS: &[u8] = store::meta::CRDT_CHECKPOINT_NAMESPACE;

/// Key in [`Table::Meta`] that is present while Go peers need a new checkpoint, because blocks of
/// the history are missing.
const NEEDED: &[u8] = store::meta::CRDT_CHECKPOINT_NEEDED;

/// Key prefix of the rows that map the multihash of a checkpoint chunk to the chunk's key in the
/// [`POSITION`] index.
const CHUNK: &[u8] = store::meta::CRDT_CHECKPOINT_CHUNK_PREFIX;

/// Key prefix of the rows that map a chunk's position (checkpoint name, height, last key) to its
/// multihash.
const POSITION: &[u8] = store::meta::CRDT_CHECKPOINT_POSITION_PREFIX;

/// Key prefix of the rows that list the known checkpoints: one row for each checkpoint name and
/// each DAG height at which that checkpoint has chunks.
const NAME: &[u8] = store::meta::CRDT_CHECKPOINT_NAME_PREFIX;

/// Key in [`Table::Meta`] for the latest [`Checkpoint`]. The row is local and is not part of a
/// snapshot.
pub(super) const CHECKPOINT: &[u8] = store::meta::CRDT_LATEST_CHECKPOINT;

/// The stored record of the latest checkpoint. The record is deleted as soon as compaction deletes
/// another block, because that makes the checkpoint outdated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checkpoint {
    /// Height of the checkpoint's top DAG node, which links to all its chunks. The history that the
    /// checkpoint replaces has lower heights.
    pub(super) height: u64,
    /// Number of the last snapshot that this replica had merged when it recorded the checkpoint.
    pub(super) n_snapshots: u32,
}

impl Checkpoint {
    pub(super) fn load(view: &dyn KvRead) -> Result<Option<Self>, store::Error> {
        Ok(view.get(Table::Meta, CHECKPOINT)?.and_then(|row| {
            let (height, rest) = row.split_first_chunk::<8>()?;
            let n_snapshots = u32::from_be_bytes(rest.try_into().ok()?);
            Some(Self {
                height: u64::from_be_bytes(*height),
                n_snapshots,
            })
        }))
    }

    /// Records a new checkpoint, whose top DAG node has the height `height`, and clears the flag
    /// that says one is needed.
    pub(super) fn record(
        height: u64,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), store::Error> {
        effects.delete(Table::Meta, NEEDED.to_vec());

        if Self::load(view)?.is_none_or(|latest| latest.height <= height) {
            let n_snapshots = causal_context::last_snapshot(view)?;
            let row = [&height.to_be_bytes()[..], &n_snapshots.to_be_bytes()].concat();
            effects.put(Table::Meta, CHECKPOINT.to_vec(), row);
        }
        Ok(())
    }
}

/// Returns whether a DAG node is in the index of checkpoint chunks, the DAG nodes that each hold
/// one key range of the pinset. A local delete also tombstones the key in the indexed chunks that
/// cover it ([`aliases`]).
pub(super) fn is_known_chunk(multihash: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, &[CHUNK, multihash].concat())
}

/// Returns whether a DAG node is a chunk or the top node of a checkpoint.
pub(super) fn is_checkpoint_node(node: &Node<'_>) -> bool {
    node.delta
        .tombstones
        .first()
        .is_some_and(|tombstone| tombstone.key == MARKER_KEY)
}

/// Returns the heads from before a checkpoint, which its top node stores as the ids of special
/// tombstones.
pub(super) fn covered_heads(node: &Node<'_>) -> Vec<Cid> {
    let marks = node
        .delta
        .tombstones
        .iter()
        .filter(|tombstone| tombstone.key == MARKER_KEY);
    marks
        .filter_map(|mark| crdt_pb::cid_of_multihash(&decode_key(mark.id.as_bytes())?))
        .collect()
}

/// Returns the parents of a DAG node as Rust peers see them: its links and, for the top node of a
/// checkpoint, the heads from before the checkpoint.
pub(super) fn parents(node: &Node<'_>) -> Vec<Cid> {
    let mut parents = node.links.clone();
    if is_checkpoint_node(node) {
        parents.extend(covered_heads(node));
    }
    parents
}

/// Splits the `id` field of a checkpoint entry into the ids of the original writes that the entry
/// stands for.
pub(super) fn listed_ids(list: &str) -> impl Iterator<Item = String> {
    list.split('/')
        .filter(|id| !id.is_empty())
        .map(|id| format!("/{id}"))
}

fn position(name: &str, height: u64, key: &str) -> Vec<u8> {
    [
        POSITION,
        name.as_bytes(),
        &height.to_be_bytes(),
        key.as_bytes(),
    ]
    .concat()
}

/// Returns whether Go peers need a new checkpoint, because blocks of the history are missing.
pub fn is_needed(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, NEEDED)
}

/// Records that blocks are permanently missing, so that Go peers need a new checkpoint.
pub(super) fn mark_needed(effects: &mut Effects) {
    effects.put(Table::Meta, NEEDED.to_vec(), Vec::new());
    effects.delete(Table::Meta, CHECKPOINT.to_vec());
}

pub(super) fn index_chunk(
    name: &str,
    height: u64,
    last: &str,
    multihash: &[u8],
    effects: &mut Effects,
) {
    let position = position(name, height, last);
    effects.put(Table::Meta, [CHUNK, multihash].concat(), position.clone());
    effects.put(Table::Meta, position, multihash.to_vec());
    effects.put(
        Table::Meta,
        [NAME, name.as_bytes(), &height.to_be_bytes()].concat(),
        Vec::new(),
    );
}

/// Removes a chunk from the chunk index when compaction deletes its block.
pub(super) fn forget(
    multihash: &[u8],
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let row = [CHUNK, multihash].concat();
    if let Some(position) = view.get(Table::Meta, &row)? {
        effects.delete(Table::Meta, position.to_vec());
        effects.delete(Table::Meta, row);
    }
    Ok(())
}

/// Returns the ids of the checkpoint chunks whose key range covers `key`. A Go peer that got the
/// key from such a chunk only deletes the key if a tombstone names that chunk.
pub(super) fn aliases(key: &str, view: &dyn KvRead) -> Result<Vec<String>, Error> {
    let mut checkpoints = Vec::new();
    view.scan(Table::Meta, NAME, None, &mut |row, _| {
        checkpoints.extend(row.strip_prefix(NAME).map(<[u8]>::to_vec));
        ControlFlow::Continue(())
    })?;

    let mut found = Vec::new();
    for checkpoint in checkpoints {
        let prefix = [POSITION, &checkpoint].concat();
        let from = [&prefix, key.as_bytes()].concat();
        if let Some(chunk) = view.get(Table::Meta, &from)? {
            found.push(encode_key(chunk));
            continue;
        }

        view.scan(Table::Meta, &prefix, Some(&from), &mut |_, chunk| {
            found.push(encode_key(chunk));
            ControlFlow::Break(())
        })?;
    }
    Ok(found)
}

/// Maps the tombstoned checkpoint entries of a key to the original adds that they stand for. Both
/// are given as database keys (set key and add id).
pub(super) fn aliased_adds(
    key: &str,
    prefix: &[u8],
    tombstoned: &[Vec<u8>],
    view: &dyn KvRead,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut aliased_adds = Vec::new();
    for pair in tombstoned {
        let Some(node) = keys::node_of_pair(&pair[prefix.len()..]) else {
            continue;
        };

        if !is_known_chunk(node, view)? {
            continue;
        }
        let Some(block) = blocks::get(view, node)? else {
            continue;
        };
        let Ok(node) = crdt_pb::decode_node(block.data) else {
            continue;
        };

        let elements = node
            .delta
            .elements
            .iter()
            .filter(|element| element.key == key);
        let ids = elements.flat_map(|element| listed_ids(element.id));
        aliased_adds.extend(ids.map(|id| keys::pair(prefix, &id)));
    }

    Ok(aliased_adds)
}
