//! The content of an add: from the block of its node, or kept with the add where that block is not here.
//!
//! Of a living add whose node has no block here, either the row of its key holds the value, because it is the current one,
//! or its own row in [`Table::Adds`] does. That of an add that stands in for another always does.

use crate::store::{KvRead, Table, blocks};
use crate::wire::crdt_pb;
use crate::wire::key::spell;
pub use crate::wire::set_pb::Add;

use super::{Error, Row, keys, set};

impl Add {
    /// As a delete names it.
    pub(super) fn id(&self) -> String {
        spell(&self.node)
    }

    /// Which of several counts.
    pub(super) fn rank(&self) -> (u64, &[u8]) {
        (self.priority, &self.value)
    }

    /// Its row in [`Table::Adds`] where its node has no block here: priority, length of the id it stands in for, that
    /// id, value.
    pub(super) fn row(&self) -> Vec<u8> {
        let id = self.stands_for.as_deref().unwrap_or_default().as_bytes();
        let mut row = Vec::with_capacity(12 + id.len() + self.value.len());
        row.extend_from_slice(&self.priority.to_be_bytes());
        row.extend_from_slice(&u32::try_from(id.len()).unwrap_or(0).to_be_bytes());
        row.extend_from_slice(id);
        row.extend_from_slice(&self.value);
        row
    }

    fn parse(node: &[u8], row: &[u8]) -> Option<Self> {
        let (priority, rest) = row.split_first_chunk::<8>()?;
        let (length, rest) = rest.split_first_chunk::<4>()?;
        let (id, value) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        let id = std::str::from_utf8(id).ok()?;
        Some(Self {
            node: node.to_vec(),
            priority: u64::from_be_bytes(*priority),
            value: value.to_vec(),
            stands_for: Some(id.to_owned()).filter(|id| !id.is_empty()),
        })
    }
}

/// Reads an add, given its pair and the length of the pair's prefix. `None` where the id is that of no node.
pub(super) fn read(
    key: &str,
    pair: &[u8],
    prefix_len: usize,
    view: &dyn KvRead,
) -> Result<Option<Add>, Error> {
    let Some(node) = keys::node_of_pair(&pair[prefix_len..]) else { return Ok(None) };
    if let Some(block) = blocks::get(view, node)? {
        let decoded = crdt_pb::decode_node(block.data);
        let delta = decoded.map_err(|e| Error::Damaged(format!("node {}: {e}", spell(node))))?.delta;
        let elements = delta.elements.iter().filter(|element| keys::clean(element.key) == key);
        let element = elements.max_by_key(|element| element.value).copied().unwrap_or_default();
        return Ok(Some(Add {
            node: node.to_vec(),
            priority: delta.priority,
            value: element.value.to_vec(),
            stands_for: Some(element.id.to_owned()).filter(|id| !id.is_empty()),
        }));
    }
    if let Some(add) = view.get(Table::Adds, pair)?.and_then(|row| Add::parse(node, row)) {
        return Ok(Some(add));
    }
    match Row::read(key, view)? {
        Some(row) if row.add == node => Ok(Some(Add {
            node: node.to_vec(),
            priority: row.priority,
            value: row.value.to_vec(),
            stands_for: None,
        })),
        _ => Err(Error::MissingBlock(spell(node))),
    }
}

/// The living adds of a key.
pub(super) fn living(key: &str, view: &dyn KvRead) -> Result<Vec<Add>, Error> {
    let prefix = keys::pair_prefix(key);
    let mut found = Vec::new();
    for pair in set::living_adds(key, &prefix, view)? {
        found.extend(read(key, &pair, prefix.len(), view)?);
    }
    Ok(found)
}

/// The add whose value counts.
pub(super) fn best(adds: impl IntoIterator<Item = Add>) -> Option<Add> {
    adds.into_iter().max_by(|a, b| a.rank().cmp(&b.rank()))
}
