//! Translates the rows of a Go peer's datastore into those of an empty replica. [`crate::takeover`]
//! reads them.

use cluster_types::Cid;
use gostore::crdt::Entry;
use store::{KvWrite, Table, blocks};
use wire::crdt_pb::{self, Node};
use wire::key::decode_key;

use super::adds::{self, AddRef};
use super::causal_context::{self, MergedNode};
use super::{Effects, Error, Row, State, checkpoint, conditional_add, keys, set, tombstone_of};

/// Returns whether a DAG node belongs to a checkpoint. Go peers merge those differently, so their
/// rows are of no use.
pub fn is_checkpoint(node: &Node<'_>) -> bool {
    checkpoint::is_checkpoint_node(node)
}

/// Returns whether a repair or an edit of a Rust peer wrote to a DAG node.
pub fn has_conditional_adds(node: &Node<'_>) -> bool {
    node.delta
        .elements
        .iter()
        .any(|element| !element.id.is_empty())
}

/// Writes a DAG node. If the Go peer has merged a node but lost its block, only the hash is
/// recorded.
pub fn put_node(
    t: &mut dyn KvWrite,
    hash: &[u8],
    block: Option<&[u8]>,
    is_merged: bool,
) -> Result<(), Error> {
    match block {
        Some(block) => t.put(Table::Blocks, hash, &blocks::row(block, is_merged))?,
        None if is_merged => t.put(Table::Merged, hash, &MergedNode::default().row())?,
        None => {}
    }
    Ok(())
}

/// Makes a merged DAG node a head.
pub fn put_head(
    t: &mut dyn KvWrite,
    state: &mut State,
    head: Cid,
    height: u64,
) -> Result<(), Error> {
    let mut effects = Effects::default();
    state.heads.add(head, height, &mut effects);
    Ok(effects.apply(t)?)
}

/// Resumes the Go peer's walk at the unmerged node `parent`, if its child has been merged.
pub fn resume_walk(
    t: &mut dyn KvWrite,
    state: &mut State,
    parent: Cid,
    child: Cid,
) -> Result<(), Error> {
    let mut effects = Effects::default();
    let block = blocks::get(t.as_read(), &blocks::key(&child))?.filter(|block| block.is_processed);
    if let Some(node) = block.and_then(|block| crdt_pb::decode_node(block.data).ok()) {
        // If the walk reaches a head, the child replaces it.
        state.walk.open_tip(child, node.delta.priority, false);
        state.walk_below(parent, child, node.delta.priority, &mut effects);
    }
    Ok(effects.apply(t)?)
}

/// Writes the value, the adds and the tombstones of a key, after all DAG nodes. See
/// [`gostore::crdt::Set::has_stale_values`].
pub fn put_entry(t: &mut dyn KvWrite, entry: &Entry, has_stale_values: bool) -> Result<(), Error> {
    let key = entry.key.as_str();
    let mut effects = Effects::default();
    let prefix = keys::pair_prefix(key);
    let has_lost_blocks = t.len(Table::Merged)? > 0;

    let mut inline_add = None;
    let mut has_live_add = false;
    for id in &entry.adds {
        let is_live = entry.tombstones.binary_search(id).is_err();
        has_live_add |= is_live;

        let mut row = Vec::new();
        if is_live
            && let Some((priority, value)) = &entry.value
            && let Some(node) = decode_key(id.as_bytes())
        {
            if has_lost_blocks && !t.has(Table::Blocks, &node)? {
                row = AddRef {
                    node,
                    priority: *priority,
                    value,
                    stands_for: None,
                }
                .row();
            } else if inline_add.is_none() && node.len() <= usize::from(u8::MAX) {
                inline_add = Some(node);
                continue;
            }
        }
        effects.put(Table::Adds, keys::pair(&prefix, id), row);
    }

    for id in &entry.tombstones {
        effects.put(Table::Tombs, keys::pair(&prefix, id), Vec::new());
    }

    if let Some((priority, value)) = &entry.value {
        Row {
            priority: *priority,
            add: &inline_add.unwrap_or_default(),
            value,
        }
        .write(key, &mut effects);
    }
    effects.apply(t)?;

    // Merging a tombstone again finds the best live add, as the schema migration of go-ds-crdt
    // does.
    if let Some(id) = entry.tombstones.first()
        && has_live_add
        && (has_stale_values || entry.value.is_none())
    {
        let mut effects = Effects::default();
        let tombstones = [tombstone_of(key, id)];
        set::merge_tombstones(&tombstones, false, t.as_read(), &mut effects)?;
        effects.apply(t)?;
    }
    Ok(())
}

/// Records the conflicts of the conditional adds in a DAG node, which Go peers ignore. Call this
/// after all entries.
pub fn note_conditional_adds(t: &mut dyn KvWrite, hash: &[u8]) -> Result<(), Error> {
    let view = t.as_read();
    let mut effects = Effects::default();

    if let Some(block) = blocks::get(view, hash)?
        && causal_context::is_merged(hash, view)?
        && let Ok(Node { delta, .. }) = crdt_pb::decode_node(block.data)
    {
        for element in delta
            .elements
            .iter()
            .filter(|element| !element.id.is_empty())
        {
            let key = keys::clean(element.key);
            if adds::is_live(&key, hash, view)? {
                let wins = Row::read(&key, view)?
                    .is_some_and(|row| row.rank() == (delta.priority, element.value));
                conditional_add::on_element(&key, element, wins, view, &mut effects)?;
            }
        }
    }

    Ok(effects.apply(t)?)
}
