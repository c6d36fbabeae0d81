//! Reads the adds of a key, and determines which of them are live (not tombstoned).
//!
//! An add is one write of a key. Its value is normally read from the block of its DAG node. If that
//! block is not stored, the value is in the key's row if the add is the current one, and otherwise
//! in the add's own row in [`Table::Adds`]. An add written by a repair or an edit always has its
//! own row if its block is not stored.

use std::ops::ControlFlow;

use store::{KvRead, Table, blocks};
use wire::crdt_pb::Element;
use wire::key::encode_key;

use super::{Error, Row, causal_context, elements, keys};
pub use crate::protocol::set_pb::Add;

/// An add (one write of a key) whose value is borrowed from the database or from a snapshot frame,
/// so that listing the adds of a key copies no values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct AddRef<'a> {
    /// Multihash of the DAG node that added the key.
    pub(super) node: Vec<u8>,
    pub(super) priority: u64,
    pub(super) value: &'a [u8],
    /// If a repair or an edit wrote this add, the id of the earlier add that it replaces.
    pub(super) stands_for: Option<&'a str>,
}

impl<'a> From<&'a Add> for AddRef<'a> {
    fn from(add: &'a Add) -> Self {
        let stands_for = add.stands_for.as_deref();
        Self {
            node: add.node.clone(),
            priority: add.priority,
            value: &add.value,
            stands_for,
        }
    }
}

impl<'a> AddRef<'a> {
    /// Returns the add (one write of a key) that is stored in the same database row as the key's
    /// current value.
    pub(super) fn of_row(row: &Row<'a>) -> Self {
        Self {
            node: row.add.to_vec(),
            priority: row.priority,
            value: row.value,
            stands_for: None,
        }
    }

    /// Returns the add that results from merging `element`, one key-value write in the DAG node
    /// `node`.
    pub(super) fn of_element(node: &[u8], priority: u64, element: &Element<'a>) -> Self {
        let stands_for = Some(element.id).filter(|id| !id.is_empty());
        Self {
            node: node.to_vec(),
            priority,
            value: element.value,
            stands_for,
        }
    }

    pub(super) fn to_add(&self) -> Add {
        let stands_for = self.stands_for.map(str::to_owned);
        Add {
            node: self.node.clone(),
            priority: self.priority,
            value: self.value.to_vec(),
            stands_for,
        }
    }

    /// Returns the id by which tombstones refer to this add.
    pub(super) fn id(&self) -> String {
        encode_key(&self.node)
    }

    /// Returns the sort key (DAG height, then value) that decides between writes of the same key.
    /// The greatest wins.
    pub(super) fn rank(&self) -> (u64, &'a [u8]) {
        (self.priority, self.value)
    }

    /// Returns an upper bound on the encoded size of this add in a snapshot transfer.
    pub(super) fn size(&self) -> usize {
        32 + self.node.len() + self.value.len() + self.stands_for.map_or(0, str::len)
    }

    /// Encodes the [`Table::Adds`] row for an add whose block is not stored. The row holds the
    /// priority (8 bytes), the id of the add that this one replaces, if any (prefixed with a 4-byte
    /// length), and the value.
    pub(super) fn row(&self) -> Vec<u8> {
        let id = self.stands_for.unwrap_or_default().as_bytes();
        let mut row = Vec::with_capacity(12 + id.len() + self.value.len());
        row.extend_from_slice(&self.priority.to_be_bytes());
        row.extend_from_slice(&u32::try_from(id.len()).unwrap_or(0).to_be_bytes());
        row.extend_from_slice(id);
        row.extend_from_slice(self.value);
        row
    }

    fn parse(node: &[u8], row: &'a [u8]) -> Option<Self> {
        let (priority, rest) = row.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (id, value) = rest.split_at_checked(length)?;

        let element = Element {
            key: "",
            id: std::str::from_utf8(id).ok()?,
            value,
        };
        let priority = u64::from_be_bytes(*priority);
        Some(Self::of_element(node, priority, &element))
    }
}

/// Reads the add that a database key (set key and add id) identifies. Returns `None` if the id does
/// not name a DAG node.
pub(super) fn read<'a>(
    key: &str,
    pair: &[u8],
    prefix_len: usize,
    view: &'a dyn KvRead,
) -> Result<Option<AddRef<'a>>, Error> {
    let Some(node) = keys::node_of_pair(&pair[prefix_len..]) else {
        return Ok(None);
    };

    if let Some(block) = blocks::get(view, node)? {
        let (priority, element) = elements::find(node, block.data, key)
            .map_err(|e| Error::Damaged(format!("node {}: {e}", encode_key(node))))?;
        return Ok(Some(AddRef::of_element(node, priority, &element)));
    }

    if let Some(add) = view
        .get(Table::Adds, pair)?
        .and_then(|row| AddRef::parse(node, row))
    {
        return Ok(Some(add));
    }

    match Row::read(key, view)? {
        Some(row) if row.add == node => Ok(Some(AddRef::of_row(&row))),
        _ => Err(Error::MissingBlock(encode_key(node))),
    }
}

/// Returns the adds of a key that have not been tombstoned.
pub(super) fn live<'a>(key: &str, view: &'a dyn KvRead) -> Result<Vec<AddRef<'a>>, Error> {
    let prefix = keys::pair_prefix(key);
    let mut found = Vec::new();
    for pair in live_pairs(key, &prefix, view)? {
        found.extend(read(key, &pair, prefix.len(), view)?);
    }
    Ok(found)
}

/// Returns whether the write of `key` by the DAG node `node` is stored and not deleted. Does not
/// read the key's other writes.
pub(super) fn is_live(key: &str, node: &[u8], view: &dyn KvRead) -> Result<bool, Error> {
    let pair = keys::pair_of_node(keys::pair_prefix(key), node);
    let is_recorded =
        view.has(Table::Adds, &pair)? || Row::read(key, view)?.is_some_and(|row| row.add == node);
    Ok(is_recorded && !view.has(Table::Tombs, &pair)?)
}

/// Returns the winning add: the one with the highest priority, with ties broken by the greatest
/// value.
pub(super) fn best<'a, 'b>(
    adds: impl IntoIterator<Item = &'b AddRef<'a>>,
) -> Option<&'b AddRef<'a>> {
    adds.into_iter().max_by_key(|add| add.rank())
}

/// Returns the database keys (set key and add id) of all recorded adds of a key. This includes
/// tombstoned adds, and the add that is stored inline with the key's current value.
pub(super) fn recorded_pairs(
    key: &str,
    prefix: &[u8],
    view: &dyn KvRead,
) -> Result<Vec<Vec<u8>>, Error> {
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

/// Returns the database keys (set key and add id) of the adds of a key that are not tombstoned.
pub(super) fn live_pairs(
    key: &str,
    prefix: &[u8],
    view: &dyn KvRead,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut live = Vec::new();
    for pair in recorded_pairs(key, prefix, view)? {
        if !view.has(Table::Tombs, &pair)? {
            live.push(pair);
        }
    }
    Ok(live)
}

/// Returns whether an add is known to be deleted. That is the case if it has a tombstone, or if its
/// DAG node has been merged but the database no longer has the add.
pub(super) fn is_dead(key: &str, id: &str, view: &dyn KvRead) -> Result<bool, Error> {
    let prefix = keys::pair_prefix(key);
    let pair = keys::pair(&prefix, id);
    if view.has(Table::Tombs, &pair)? {
        return Ok(true);
    }

    let Some(node) = keys::node_of_pair(&pair[prefix.len()..]) else {
        return Ok(false);
    };
    Ok(causal_context::is_merged(node, view)?
        && !recorded_pairs(key, &prefix, view)?.contains(&pair))
}

/// Returns the ids of the live adds of a key, which a delete must tombstone.
pub(super) fn live_ids(key: &str, view: &dyn KvRead) -> Result<Vec<String>, Error> {
    let prefix = keys::pair_prefix(key);
    let live = live_pairs(key, &prefix, view)?;
    let mut ids: Vec<_> = live
        .iter()
        .filter_map(|pair| keys::id_of_pair(&pair[prefix.len()..]))
        .collect();

    // go-ds-crdt orders tombstones by the text of their ids.
    ids.sort_unstable();
    Ok(ids)
}
