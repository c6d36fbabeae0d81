//! Finds the write of one key in a DAG node.
//!
//! An import or a checkpoint puts thousands of pins into a node, and each later write of one of
//! them reads that node. The positions of the elements of large nodes are therefore memoised. A
//! node is named by its hash, so they never become stale.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use wire::crdt_pb::{self, Delta, Element};

use super::keys;

/// A node with fewer elements is decoded each time.
const MIN_ELEMENTS: usize = 128;

/// Maximum number of memoised elements, at 48 bytes each.
const MAX_ELEMENTS: usize = 65_536;

/// The memoised nodes, oldest first.
static INDEXES: Mutex<VecDeque<Arc<Index>>> = Mutex::new(VecDeque::new());

struct Index {
    node: Vec<u8>,
    priority: u64,
    /// Sorted by key, and then by value.
    positions: Vec<Position>,
}

/// Where the fields of an element are in its block.
struct Position {
    key: Range<usize>,
    id: Range<usize>,
    value: Range<usize>,
}

/// Returns the priority of the node with the multihash `node`, and its element for `key` with the
/// greatest value. The element is empty if there is none.
pub(super) fn find<'a>(
    node: &[u8],
    block: &'a [u8],
    key: &str,
) -> Result<(u64, Element<'a>), wire::Error> {
    let known = {
        let indexes = INDEXES.lock().unwrap_or_else(PoisonError::into_inner);
        indexes.iter().find(|index| index.node == node).cloned()
    };
    if let Some(index) = &known
        && let Some(element) = index.find(block, key)
    {
        return Ok((index.priority, element));
    }

    let delta = crdt_pb::decode_node(block)?.delta;
    let element = search(&delta, key);
    let priority = delta.priority;
    if known.is_none()
        && let Some(index) = Index::of(node, block, delta)
    {
        memoise(index);
    }
    Ok((priority, element))
}

fn search<'a>(delta: &Delta<'a>, key: &str) -> Element<'a> {
    let elements = delta
        .elements
        .iter()
        .filter(|element| keys::clean(element.key) == key);
    elements
        .max_by_key(|element| element.value)
        .copied()
        .unwrap_or_default()
}

fn memoise(index: Index) {
    let mut indexes = INDEXES.lock().unwrap_or_else(PoisonError::into_inner);
    indexes.push_back(Arc::new(index));

    let mut n_elements: usize = indexes.iter().map(|index| index.positions.len()).sum();
    while n_elements > MAX_ELEMENTS
        && let Some(oldest) = indexes.pop_front()
    {
        n_elements -= oldest.positions.len();
    }
}

impl Index {
    /// Returns `None` for a small node, and for one in which a key has another spelling.
    fn of(node: &[u8], block: &[u8], mut delta: Delta<'_>) -> Option<Self> {
        let is_clean = |element: &Element<'_>| keys::clean(element.key) == element.key;
        if delta.elements.len() < MIN_ELEMENTS || !delta.elements.iter().all(is_clean) {
            return None;
        }

        // The sort is stable, so the last of equal elements wins, as in `search`.
        delta
            .elements
            .sort_by_key(|element| (element.key, element.value));
        let positions = delta.elements.iter().map(|element| Position {
            key: range_in(block, element.key.as_bytes()),
            id: range_in(block, element.id.as_bytes()),
            value: range_in(block, element.value),
        });
        Some(Self {
            node: node.to_vec(),
            priority: delta.priority,
            positions: positions.collect(),
        })
    }

    fn find<'a>(&self, block: &'a [u8], key: &str) -> Option<Element<'a>> {
        let text = |range: &Range<usize>| std::str::from_utf8(block.get(range.clone())?).ok();
        let end = self
            .positions
            .partition_point(|at| text(&at.key) <= Some(key));
        let last = self.positions[..end].last()?;

        Some(Element {
            key: text(&last.key).filter(|found| *found == key)?,
            id: text(&last.id)?,
            value: block.get(last.value.clone())?,
        })
    }
}

/// Returns the position of a field that was borrowed from `block`, or that is absent.
fn range_in(block: &[u8], field: &[u8]) -> Range<usize> {
    if field.is_empty() {
        return 0..0;
    }

    let start = field.as_ptr().addr() - block.as_ptr().addr();
    start..start + field.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_agrees_with_a_search_if_keys_and_values_repeat() {
        let fields: Vec<[String; 3]> = (0..600)
            .map(|n| {
                [
                    format!("/K{}", n * 7 % 101),
                    "i".repeat(n % 4),
                    "v".repeat(n % 3),
                ]
            })
            .collect();
        let elements = fields.iter().map(|[key, id, value]| Element {
            key,
            id,
            value: value.as_bytes(),
        });
        let delta = Delta {
            elements: elements.collect(),
            tombstones: Vec::new(),
            priority: 9,
        };
        let block = crdt_pb::encode_node(&[], &delta);
        let decoded = crdt_pb::decode_node(&block).unwrap().delta;
        let index = Index::of(b"node", &block, decoded).unwrap();

        for key in (0..110).map(|n| format!("/K{n}")) {
            let expected = search(&delta, &key);
            assert_eq!(index.find(&block, &key).unwrap_or_default(), expected);
            assert_eq!(find(b"node", &block, &key).unwrap(), (9, expected));
        }
    }
}
