//! The add-wins observed-remove set: what a delta changes.
//!
//! A key has adds, one per node that wrote it; a delete kills the adds it saw. The current value of a key is that
//! of the living add with the highest priority, among equals the greatest value.
//!
//! One thing is kept though it breaks that rule, because all replicas must agree with the reference: where one
//! delta has a key several times, each element is compared with what stood before the delta, so the last one that
//! wins stays; a later recomputation takes the greatest.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use store::{KvRead, Table};
use wire::crdt_pb::{Delta, Element};

use super::{Change, Effects, Error, adds as recorded, context, keys, root, stand_in};

/// A row of [`Table::Values`]: 8 bytes of priority, big endian; the length of a multihash and the multihash of a node
/// that added the key; the value. That one add has no row in [`Table::Adds`], which for most keys means that nothing
/// but this row is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row<'a> {
    /// Height of the node the value is from.
    pub priority: u64,
    /// One of the nodes that added the key, or nothing.
    pub add: &'a [u8],
    /// The current value.
    pub value: &'a [u8],
}

impl<'a> Row<'a> {
    /// Reads a stored row.
    pub fn parse(row: &'a [u8]) -> Result<Self, store::Error> {
        let parts = row.split_first_chunk::<8>().and_then(|(priority, rest)| {
            let (length, rest) = rest.split_first()?;
            let (add, value) = rest.split_at_checked(usize::from(*length))?;
            Some(Self { priority: u64::from_be_bytes(*priority), add, value })
        });
        parts.ok_or_else(|| store::Error::Damaged {
            table: Table::Values.name(),
            message: "the row of a value is cut short".into(),
        })
    }

    /// What counts when values are compared.
    pub(super) fn rank(&self) -> (u64, &'a [u8]) {
        (self.priority, self.value)
    }

    /// The row of a key.
    pub(super) fn read(key: &str, view: &'a dyn KvRead) -> Result<Option<Self>, store::Error> {
        view.get(Table::Values, key.as_bytes())?.map(Self::parse).transpose()
    }

    pub(super) fn write(&self, key: &str, effects: &mut Effects) {
        let mut row = Vec::with_capacity(9 + self.add.len() + self.value.len());
        row.extend_from_slice(&self.priority.to_be_bytes());
        // a multihash that does not fit stays in its table
        row.push(u8::try_from(self.add.len()).unwrap_or(0));
        row.extend_from_slice(self.add);
        row.extend_from_slice(self.value);
        effects.put(Table::Values, key.as_bytes().to_vec(), row);
    }
}

/// Merges the delta of the node with this multihash. Reads the state before the node; all changes are effects. A `lean`
/// set keeps nothing of adds that are dead and whose nodes are merged: that they are not among the living is enough.
pub(super) fn merge(
    delta: &Delta<'_>,
    node: &[u8],
    lean: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let deleted = merge_tombstones(&delta.tombstones, lean, view, effects)?;
    merge_elements(delta, node, lean, &deleted, view, effects)
}

/// What the tombstones of a delta leave of each key they name: its row, if any.
pub(super) type Deleted = HashMap<String, Option<OwnRow>>;

pub(super) struct OwnRow {
    priority: u64,
    add: Vec<u8>,
    value: Vec<u8>,
}

impl OwnRow {
    fn as_row(&self) -> Row<'_> {
        Row { priority: self.priority, add: &self.add, value: &self.value }
    }
}

/// A key with tombstones, and the pairs they kill.
struct Dying {
    key: String,
    prefix: Vec<u8>,
    pairs: Vec<Vec<u8>>,
}

pub(super) fn merge_tombstones(
    tombstones: &[Element<'_>],
    lean: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<Deleted, Error> {
    let mut deleted = Deleted::new();
    // in the order of the keys' first tombstones
    let mut dying: Vec<Dying> = Vec::new();
    let mut places: HashMap<String, usize> = HashMap::new();
    for tombstone in tombstones {
        let key = keys::clean(tombstone.key);
        let place = match places.get(key.as_ref()) {
            Some(place) => *place,
            None => {
                let prefix = keys::pair_prefix(&key);
                dying.push(Dying { key: key.clone().into_owned(), prefix, pairs: Vec::new() });
                places.insert(key.into_owned(), dying.len() - 1);
                dying.len() - 1
            }
        };
        let pair = keys::pair(&dying[place].prefix, tombstone.id);
        dying[place].pairs.push(pair);
    }
    for Dying { key, prefix, mut pairs } in dying {
        let before = Row::read(&key, view)?;
        let mut left = best_value(&key, &prefix, &pairs, view)?;
        if left.row.is_some() {
            // originals may know what lives by other names
            let meant = root::meant(&key, &prefix, &pairs, view)?;
            if !meant.is_empty() {
                pairs.extend(meant);
                left = best_value(&key, &prefix, &pairs, view)?;
            }
        }
        let Best { row: best, is_stand_in } = left;
        stand_in::on_left(&key, is_stand_in, view, effects)?;
        // the add in the row has no other one
        let mut add = Vec::new();
        if let Some(row) = before.filter(|row| !row.add.is_empty()) {
            let pair = keys::pair_of_node(prefix.clone(), row.add);
            let lives = !pairs.contains(&pair) && !view.has(Table::Tombs, &pair)?;
            if lives && best.is_some() {
                add = row.add.to_vec();
            } else if lives || !lean {
                effects.put(Table::Adds, pair, kept(&row, lives, view)?);
            }
        }
        let left = best.map(|(priority, value)| OwnRow { priority, add, value });
        match &left {
            Some(row) => row.as_row().write(&key, effects),
            None => effects.delete(Table::Values, key.clone().into_bytes()),
        }
        let mut is_news = before.is_some();
        for pair in pairs {
            let node = keys::node_of_pair(&pair[prefix.len()..]);
            let is_over = match node {
                Some(node) if lean => context::is_merged(node, view)?,
                _ => false,
            };
            if is_over {
                effects.delete(Table::Adds, pair);
                continue;
            }
            is_news = is_news || !view.has(Table::Tombs, &pair)?;
            effects.put(Table::Tombs, pair, Vec::new());
        }
        match &left {
            // also where the add it kills was never here: a walk comes from above, and a daemon may hold the pin still
            None if !is_news => {}
            None => effects.changes.push(Change::Deleted { key: key.clone() }),
            Some(left) if before.is_some_and(|before| before.value == left.value) => {}
            Some(left) => {
                let before = before.map(|before| before.value.to_vec());
                effects.changes.push(Change::Put { key: key.clone(), value: left.value.clone(), before });
            }
        }
        deleted.insert(key, left);
    }
    Ok(deleted)
}

/// What is left of a key.
struct Best {
    /// Priority and value.
    row: Option<(u64, Vec<u8>)>,
    /// Whether it is the value of an add that stands in for another.
    is_stand_in: bool,
}

/// The best of the adds of a key that live on: neither dead in the store nor dying now. Reads the adding nodes.
fn best_value(key: &str, prefix: &[u8], dying: &[Vec<u8>], view: &dyn KvRead) -> Result<Best, Error> {
    let mut best_priority = 0;
    let mut best: &[u8] = b"";
    let dying: HashSet<&Vec<u8>> = dying.iter().collect();
    let mut is_stand_in = false;
    for pair in adds(key, prefix, view)? {
        if dying.contains(&pair) || view.has(Table::Tombs, &pair)? {
            continue;
        }
        let Some(add) = recorded::read(key, &pair, prefix.len(), view)? else { continue };
        if add.priority > best_priority || add.priority == best_priority && add.value > best {
            best_priority = add.priority;
            is_stand_in = add.stands_for.is_some();
            best = add.value;
        }
    }
    // an empty best value counts as none, as in the reference
    let row = (!best.is_empty()).then(|| (best_priority, best.to_vec()));
    Ok(Best { row, is_stand_in })
}

/// The recorded adds of a key, as pairs: that of its row, and those of the table.
fn adds(key: &str, prefix: &[u8], view: &dyn KvRead) -> Result<Vec<Vec<u8>>, Error> {
    let mut pairs = Vec::new();
    view.scan(Table::Adds, prefix, None, &mut |pair, _| {
        pairs.push(pair.to_vec());
        ControlFlow::Continue(())
    })?;
    if let Some(row) = Row::read(key, view)?
        && !row.add.is_empty()
    {
        let pair = keys::pair_of_node(prefix.to_vec(), row.add);
        if !pairs.contains(&pair) {
            pairs.push(pair);
        }
    }
    Ok(pairs)
}

/// The row of an add that stood in the row of its key: where it lives and its block is not here, with its content.
fn kept(row: &Row<'_>, lives: bool, view: &dyn KvRead) -> Result<Vec<u8>, Error> {
    if !lives || view.has(Table::Blocks, row.add)? {
        return Ok(Vec::new());
    }
    Ok(recorded::AddRef::of_row(row).row())
}

fn merge_elements(
    delta: &Delta<'_>,
    node: &[u8],
    lean: bool,
    deleted: &Deleted,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let priority = delta.priority;
    for element in &delta.elements {
        let key = keys::clean(element.key);
        let pair = keys::pair_of_node(keys::pair_prefix(&key), node);
        // what stood before this delta's elements
        let stored = match deleted.get(key.as_ref()) {
            Some(left) => left.as_ref().map(OwnRow::as_row),
            None => Row::read(&key, view)?,
        };
        let is_dead = view.has(Table::Tombs, &pair)?;
        if is_dead && lean {
            effects.delete(Table::Tombs, pair.clone());
            effects.delete(Table::Adds, pair);
            continue;
        }
        let wins = !is_dead
            && match stored {
                Some(row) => priority > row.priority || priority == row.priority && element.value > row.value,
                None => priority > 0 || !element.value.is_empty(),
            };
        if !is_dead {
            stand_in::on_element(&key, element, wins, view, effects)?;
        }
        let fits = node.len() <= usize::from(u8::MAX);
        let add = match stored {
            Some(row) if !row.add.is_empty() => {
                let is_kept = || view.has(Table::Blocks, row.add);
                if wins && fits && row.add != node && !is_kept()? {
                    let pair = keys::pair_of_node(keys::pair_prefix(&key), row.add);
                    if view.get(Table::Adds, &pair)?.is_none_or(<[u8]>::is_empty) {
                        effects.put(Table::Adds, pair, kept(&row, true, view)?);
                    }
                    node
                } else {
                    row.add
                }
            }
            _ if wins && fits => node,
            _ => b"",
        };
        if add != node {
            effects.put(Table::Adds, pair, Vec::new());
        }
        if wins {
            Row { priority, add, value: element.value }.write(&key, effects);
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

/// The adds of a key that no delete has named, as pairs.
pub(super) fn living_adds(key: &str, prefix: &[u8], view: &dyn KvRead) -> Result<Vec<Vec<u8>>, Error> {
    let mut living = Vec::new();
    for pair in adds(key, prefix, view)? {
        if !view.has(Table::Tombs, &pair)? {
            living.push(pair);
        }
    }
    Ok(living)
}

/// Whether an add is known to be dead: a delete has named it, or its node is merged and it is not among the living.
pub(super) fn is_dead(key: &str, id: &str, view: &dyn KvRead) -> Result<bool, Error> {
    let prefix = keys::pair_prefix(key);
    let pair = keys::pair(&prefix, id);
    if view.has(Table::Tombs, &pair)? {
        return Ok(true);
    }
    let Some(node) = keys::node_of_pair(&pair[prefix.len()..]) else { return Ok(false) };
    Ok(context::is_merged(node, view)? && !adds(key, &prefix, view)?.contains(&pair))
}

/// The ids of the living adds of a key: what a delete of it has to name.
pub(super) fn living_ids(key: &str, view: &dyn KvRead) -> Result<Vec<String>, Error> {
    let prefix = keys::pair_prefix(key);
    let living = living_adds(key, &prefix, view)?;
    let mut ids: Vec<_> = living.iter().filter_map(|pair| keys::id_of_pair(&pair[prefix.len()..])).collect();
    // the reference's order: that of the ids as text
    ids.sort_unstable();
    Ok(ids)
}
