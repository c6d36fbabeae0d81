//! Merges deltas into the add-wins observed-remove set.
//!
//! A key has one add for each DAG node that wrote it. A delete tombstones the adds that its writer
//! has observed. The current value of a key is that of the live add with the highest priority; ties
//! are broken by the greatest value.
//!
//! One exception is copied from go-ds-crdt, because all replicas must agree. If a delta contains a
//! key several times, each element is compared with the value from before the delta, so the last
//! element that beats that value wins. A later recomputation picks the greatest value instead.

use std::collections::{HashMap, HashSet};

use store::meta::GIVEN_UP_PREFIX;
use store::{KvRead, Table};
use wire::crdt_pb::{Delta, Element, Node};
use wire::key::encode_key;
use wire::pin_pb::may_have_marks;

use super::{
    Change, Effects, Error, Row, adds, causal_context, checkpoint, conditional_add, keys,
    later_pins, tombstone_of,
};

/// Merges the writes and deletes of the DAG node with multihash `node`. `view` shows the state
/// before the merge. If history compaction is on, deleting an already merged write removes its row
/// instead of storing a tombstone.
pub(super) fn merge(
    delta: &Delta<'_>,
    node: &[u8],
    is_compacted: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let deleted = merge_tombstones(&delta.tombstones, is_compacted, view, effects)?;
    merge_elements(delta, node, is_compacted, &deleted, view, effects)
}

/// Maps each key that a DAG node has tombstones for to the key's remaining value row, or to `None`
/// if no value remains.
pub(super) type Deleted = HashMap<String, Option<OwnedRow>>;

pub(super) struct OwnedRow {
    priority: u64,
    add: Vec<u8>,
    value: Vec<u8>,
}

impl OwnedRow {
    fn as_row(&self) -> Row<'_> {
        Row {
            priority: self.priority,
            add: &self.add,
            value: &self.value,
        }
    }
}

/// A key that a DAG node has tombstones for, and the database keys of the writes that they delete.
struct TombstonedKey {
    key: String,
    prefix: Vec<u8>,
    pairs: Vec<Vec<u8>>,
}

pub(super) fn merge_tombstones(
    tombstones: &[Element<'_>],
    is_compacted: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<Deleted, Error> {
    let mut deleted = Deleted::new();
    for tombstoned in group_by_key(tombstones) {
        let TombstonedKey { key, prefix, pairs } = tombstoned;
        let left = delete_adds(&key, &prefix, pairs, is_compacted, view, effects)?;
        deleted.insert(key, left);
    }
    Ok(deleted)
}

/// Groups tombstones by key, in the order of each key's first tombstone.
fn group_by_key(tombstones: &[Element<'_>]) -> Vec<TombstonedKey> {
    let mut tombstoned: Vec<TombstonedKey> = Vec::new();
    let mut places: HashMap<String, usize> = HashMap::new();
    for tombstone in tombstones {
        let key = keys::clean(tombstone.key);
        let place = match places.get(key.as_ref()) {
            Some(place) => *place,
            None => {
                let prefix = keys::pair_prefix(&key);
                tombstoned.push(TombstonedKey {
                    key: key.clone().into_owned(),
                    prefix,
                    pairs: Vec::new(),
                });
                places.insert(key.into_owned(), tombstoned.len() - 1);
                tombstoned.len() - 1
            }
        };

        let pair = keys::pair(&tombstoned[place].prefix, tombstone.id);
        tombstoned[place].pairs.push(pair);
    }
    tombstoned
}

/// Deletes the adds `pairs` of one key, and reports how that changes the key. Returns the value row
/// that remains.
fn delete_adds(
    key: &str,
    prefix: &[u8],
    mut pairs: Vec<Vec<u8>>,
    is_compacted: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<Option<OwnedRow>, Error> {
    let before = Row::read(key, view)?;
    let mut winner = best_value(key, prefix, &pairs, view)?;
    if winner.row.is_some() {
        // A Go peer that got the key from a checkpoint deletes it by tombstoning the checkpoint's
        // entry. Such a tombstone must also delete the original writes that the entry stands for.
        let aliased_adds = checkpoint::aliased_adds(key, prefix, &pairs, view)?;
        if !aliased_adds.is_empty() {
            pairs.extend(aliased_adds);
            winner = best_value(key, prefix, &pairs, view)?;
        }
    }

    conditional_add::on_tombstoned(key, winner.is_conditional, view, effects)?;
    if winner.row.is_some() && before.is_some_and(|row| may_have_marks(row.value)) {
        conditional_add::flag_conflict(key, effects);
    }

    // One of the key's writes is recorded only in the key's value row, which is about to be
    // replaced. To avoid losing that record, either carry it over to the new row or move it to
    // `Table::Adds`.
    let mut add = Vec::new();
    if let Some(row) = before.filter(|row| !row.add.is_empty()) {
        let pair = keys::pair_of_node(prefix.to_vec(), row.add);
        let lives = !pairs.contains(&pair) && !view.has(Table::Tombs, &pair)?;
        if lives && winner.row.is_some() {
            add = row.add.to_vec();
        } else if lives || !is_compacted {
            effects.put(Table::Adds, pair, displaced_add_row(&row, lives, view)?);
        }
    }

    let left = winner.row.map(|(priority, value)| OwnedRow {
        priority,
        add,
        value,
    });
    match &left {
        Some(row) => row.as_row().write(key, effects),
        None => effects.delete(Table::Values, key.as_bytes().to_vec()),
    }

    let mut is_new_delete = before.is_some();
    for pair in pairs {
        if is_compacted && is_of_merged_node(&pair[prefix.len()..], view)? {
            effects.delete(Table::Adds, pair);
        } else {
            is_new_delete = is_new_delete || !view.has(Table::Tombs, &pair)?;
            effects.put(Table::Tombs, pair, Vec::new());
        }
    }

    match &left {
        // A delete is reported even if this replica never saw the pin being added. DAG nodes are
        // merged newest first, and IPFS may still hold the pin.
        None if is_new_delete => effects.changes.push(Change::Deleted {
            key: key.to_owned(),
        }),
        Some(left) if before.is_none_or(|before| before.value != left.value) => {
            effects.changes.push(Change::Put {
                key: key.to_owned(),
                value: left.value.clone(),
                before: before.map(|before| before.value.to_vec()),
            });
        }
        _ => {}
    }
    Ok(left)
}

/// Returns whether the binary-encoded id of an add names a DAG node that has been merged.
fn is_of_merged_node(packed_id: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    match keys::node_of_pair(packed_id) {
        Some(node) => causal_context::is_merged(node, view),
        None => Ok(false),
    }
}

/// The winning add of a key after a delete.
struct Winner {
    /// The priority and value of the winning add, or `None` if the key has no value left.
    row: Option<(u64, Vec<u8>)>,
    /// Whether the winning add was written by a repair or an edit.
    is_conditional: bool,
}

/// Finds the write that determines a key's value, ignoring the writes that are already deleted or
/// listed in `tombstoned`. Reads the values from the DAG nodes that wrote them.
fn best_value(
    key: &str,
    prefix: &[u8],
    tombstoned: &[Vec<u8>],
    view: &dyn KvRead,
) -> Result<Winner, Error> {
    let mut best_priority = 0;
    let mut best: &[u8] = b"";
    let tombstoned: HashSet<&Vec<u8>> = tombstoned.iter().collect();
    let mut is_conditional = false;

    for pair in adds::recorded_pairs(key, prefix, view)? {
        if tombstoned.contains(&pair) || view.has(Table::Tombs, &pair)? {
            continue;
        }
        let Some(add) = adds::read(key, &pair, prefix.len(), view)? else {
            continue;
        };

        if add.rank() > (best_priority, best) {
            best_priority = add.priority;
            is_conditional = add.stands_for.is_some();
            best = add.value;
        }
    }

    // As in go-ds-crdt, an empty winning value means that the key has no value.
    let row = (!best.is_empty()).then(|| (best_priority, best.to_vec()));
    Ok(Winner {
        row,
        is_conditional,
    })
}

/// Encodes the [`Table::Adds`] row for an add that is moved out of its key's value row. The new row
/// is empty, unless the add is live and the block that holds its value is not stored.
fn displaced_add_row(row: &Row<'_>, lives: bool, view: &dyn KvRead) -> Result<Vec<u8>, Error> {
    if !lives || view.has(Table::Blocks, row.add)? {
        return Ok(Vec::new());
    }
    Ok(adds::AddRef::of_row(row).row())
}

fn merge_elements(
    delta: &Delta<'_>,
    node: &[u8],
    is_compacted: bool,
    deleted: &Deleted,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let priority = delta.priority;
    for element in &delta.elements {
        let key = keys::clean(element.key);
        let pair = keys::pair_of_node(keys::pair_prefix(&key), node);

        // Each write in the DAG node is compared with the key's value after the node's deletes, but
        // before any of the node's writes.
        let stored = match deleted.get(key.as_ref()) {
            Some(left) => left.as_ref().map(OwnedRow::as_row),
            None => Row::read(&key, view)?,
        };

        let is_dead = view.has(Table::Tombs, &pair)?;
        let is_superseded = is_dead || !beats(priority, element.value, stored);
        if is_superseded && state::removed::has_given_up_claim(element.value) {
            let row = [GIVEN_UP_PREFIX, key.as_bytes()].concat();
            effects.put(Table::Meta, row, element.value.to_vec());
        }
        if is_dead && is_compacted {
            effects.delete(Table::Tombs, pair.clone());
            effects.delete(Table::Adds, pair);
            continue;
        }

        let wins = !is_superseded;
        if !is_dead {
            conditional_add::on_element(&key, element, wins, view, effects)?;
            let may_hide_claims = stored
                .is_some_and(|row| may_have_marks(row.value) || may_have_marks(element.value));
            let hides_later_pin = stored.is_some_and(|row| {
                if wins {
                    later_pins::is_hidden(row.value, element.value)
                } else {
                    later_pins::is_hidden(element.value, row.value)
                }
            });
            if may_hide_claims || hides_later_pin {
                conditional_add::flag_conflict(&key, effects);
            }
        }

        let add = choose_inline_add(&key, node, stored, wins, view, effects)?;
        if add != node {
            effects.put(Table::Adds, pair, Vec::new());
        }

        if wins {
            let row = Row {
                priority,
                add,
                value: element.value,
            };
            row.write(&key, effects);
            let before = stored.map(|row| row.value.to_vec());
            effects.changes.push(Change::Put {
                key: key.into_owned(),
                value: element.value.to_vec(),
                before,
            });
        }
    }
    Ok(())
}

/// Returns whether a write with this priority and value replaces the `stored` value of its key.
fn beats(priority: u64, value: &[u8], stored: Option<Row<'_>>) -> bool {
    match stored {
        Some(row) => (priority, value) > row.rank(),
        None => priority > 0 || !value.is_empty(),
    }
}

/// Returns the DAG node whose add the key's value row records after a write by `node`. If that
/// displaces the add that the `stored` row records, moves that add to [`Table::Adds`].
fn choose_inline_add<'a>(
    key: &str,
    node: &'a [u8],
    stored: Option<Row<'a>>,
    wins: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<&'a [u8], Error> {
    let may_inline = wins && node.len() <= usize::from(u8::MAX);
    let Some(row) = stored.filter(|row| !row.add.is_empty()) else {
        return Ok(if may_inline { node } else { b"" });
    };

    // The recorded add can stay as long as its block holds its value.
    let must_displace = may_inline && row.add != node && !view.has(Table::Blocks, row.add)?;
    if !must_displace {
        return Ok(row.add);
    }

    let pair = keys::pair_of_node(keys::pair_prefix(key), row.add);
    if view.get(Table::Adds, &pair)?.is_none_or(<[u8]>::is_empty) {
        effects.put(Table::Adds, pair, displaced_add_row(&row, true, view)?);
    }
    Ok(node)
}

/// Merges a DAG node that is part of a checkpoint. Its values are not applied; it is only added to
/// the index of checkpoint chunks. If a tombstone for one of its entries has already arrived, the
/// original writes that the entry stands for are deleted now.
pub(super) fn merge_checkpoint_node(
    node: &Node<'_>,
    multihash: &[u8],
    is_compacted: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let delta = &node.delta;
    let Some(mark) = delta.tombstones.first() else {
        return Ok(());
    };
    if !checkpoint::covered_heads(node).is_empty() {
        checkpoint::Checkpoint::record(delta.priority, view, effects)?;
    }

    let Some(last) = delta.elements.last() else {
        return Ok(());
    };
    checkpoint::index_chunk(mark.id, delta.priority, last.key, multihash, effects);

    let id = encode_key(multihash);
    let mut dead = Vec::new();
    for element in &delta.elements {
        let pair = keys::pair(&keys::pair_prefix(element.key), &id);
        if view.has(Table::Tombs, &pair)? {
            dead.extend(checkpoint::listed_ids(element.id).map(|id| (element.key, id)));
        }
    }

    let dead: Vec<_> = dead.iter().map(|(key, id)| tombstone_of(key, id)).collect();
    merge_tombstones(&dead, is_compacted, view, effects).map(drop)
}
