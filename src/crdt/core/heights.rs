//! Lists the causal context by height, so that two replicas can exchange only its upper part.
//!
//! A merged DAG node is in one of three places:
//! - It has a block and no row in [`Table::Merged`]. The block states its height.
//! - It has a row, and an entry in the index of heights. An entry without a row means nothing.
//! - It has a row and no entry, because a release before 0.4.0 has stored the row, or a snapshot
//!   has listed such a row. The node counts as lower than any height.

use std::ops::{ControlFlow, Range};

use store::meta::CRDT_HEIGHT_PREFIX;
use store::{KvRead, KvWrite, Table, blocks};
use wire::crdt_pb;

use super::causal_context::MergedNode;
use super::{Error, continue_if};

/// Number of index entries that are collected at once in order to delete them.
const CLEAR_ROWS: usize = 4096;

/// The first byte of a [`Position`] in each of the three places.
const IN_BLOCKS: u8 = 0;
const IN_INDEX: u8 = 1;
const WITHOUT_HEIGHT: u8 = 2;

/// A merged DAG node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedNode {
    pub(crate) hash: Vec<u8>,
    pub(crate) height: Option<u64>,
}

/// Where a listing continues: one byte for the place, and the last key that was read there. It is
/// empty at the start.
pub(crate) type Position = Vec<u8>;

/// The part of a causal context to list.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Part {
    All,
    /// The nodes of this height and above.
    From(u64),
    /// The other nodes. The listing may also have some of this height and above, without a height.
    Below(u64),
}

impl Part {
    fn contains(self, height: u64) -> bool {
        match self {
            Self::All => true,
            Self::From(floor) => height >= floor,
            Self::Below(floor) => height < floor,
        }
    }
}

/// A callback that receives the hash and the height of a node.
type Visit<'a, Height = u64> = dyn FnMut(&[u8], Height) -> ControlFlow<()> + 'a;

/// Returns the key of a node in the index.
pub(super) fn key(height: u64, node: &[u8]) -> Vec<u8> {
    [CRDT_HEIGHT_PREFIX, &height.to_be_bytes(), node].concat()
}

/// Visits the merged nodes that have only a block, in the order of their hashes.
pub(super) fn scan_blocks(
    after: Option<&[u8]>,
    view: &dyn KvRead,
    visit: &mut Visit<'_>,
) -> Result<(), Error> {
    try_scan(
        |each| view.scan(Table::Blocks, b"", after, each),
        |node, row| {
            if !blocks::is_processed(row) || view.has(Table::Merged, node)? {
                return Ok(ControlFlow::Continue(()));
            }

            let decoded = crdt_pb::decode_node(&row[1..])
                .map_err(|cause| Error::Damaged(format!("node {}: {cause}", hex::encode(node))))?;
            Ok(visit(node, decoded.delta.priority))
        },
    )
}

/// Visits the nodes of the index from the key `before` down to the height `floor`.
fn scan_index(
    before: Option<&[u8]>,
    floor: u64,
    view: &dyn KvRead,
    visit: &mut Visit<'_>,
) -> Result<(), Error> {
    try_scan(
        |each| view.scan_back(Table::Meta, CRDT_HEIGHT_PREFIX, before, each),
        |key, _| {
            let entry = key.strip_prefix(CRDT_HEIGHT_PREFIX);
            let Some((height, node)) = entry.and_then(<[u8]>::split_first_chunk) else {
                return Err(Error::Damaged(format!("height {}", hex::encode(key))));
            };

            let height = u64::from_be_bytes(*height);
            if height < floor {
                return Ok(ControlFlow::Break(()));
            }
            if !view.has(Table::Merged, node)? {
                return Ok(ControlFlow::Continue(()));
            }
            Ok(visit(node, height))
        },
    )
}

/// Visits the indexed nodes whose height is in a range. An end of `u64::MAX` is no limit.
pub(super) fn scan_range(
    heights: Range<u64>,
    view: &dyn KvRead,
    visit: &mut Visit<'_>,
) -> Result<(), Error> {
    let before = (heights.end < u64::MAX).then(|| key(heights.end, b""));
    scan_index(before.as_deref(), heights.start, view, visit)
}

/// Runs a scan with a visitor that can fail.
fn try_scan(
    scan: impl FnOnce(&mut store::Visit<'_>) -> Result<(), store::Error>,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error>,
) -> Result<(), Error> {
    let mut failure = None;
    scan(&mut |key, row| {
        visit(key, row).unwrap_or_else(|cause| {
            failure = Some(cause);
            ControlFlow::Break(())
        })
    })?;
    failure.map_or(Ok(()), Err)
}

/// Returns up to `max_nodes` nodes of a part, and the position of the next page if there may be
/// one. Nodes without a block come highest first. A node that is compacted between two pages may
/// be listed twice.
pub(crate) fn page(
    part: Part,
    position: &[u8],
    max_nodes: usize,
    view: &dyn KvRead,
) -> Result<(Vec<ListedNode>, Option<Position>), Error> {
    let (first_place, after) = position.split_first().unwrap_or((&IN_BLOCKS, &[]));
    let mut after = (!after.is_empty()).then_some(after);
    let mut nodes = Vec::new();

    for place in *first_place..=WITHOUT_HEIGHT {
        let mut add = |hash: &[u8], height: Option<u64>| {
            if height.is_none_or(|height| part.contains(height)) {
                let hash = hash.to_vec();
                nodes.push(ListedNode { hash, height });
            }
            continue_if(nodes.len() < max_nodes)
        };
        scan_place(place, part, after.take(), view, &mut add)?;

        if let Some(last) = nodes.last().filter(|_| nodes.len() >= max_nodes) {
            let last_key = match last.height {
                Some(height) if place == IN_INDEX => key(height, &last.hash),
                _ => last.hash.clone(),
            };
            return Ok((nodes, Some([&[place], &last_key[..]].concat())));
        }
    }
    Ok((nodes, None))
}

fn scan_place(
    place: u8,
    part: Part,
    after: Option<&[u8]>,
    view: &dyn KvRead,
    visit: &mut Visit<'_, Option<u64>>,
) -> Result<(), Error> {
    let mut with_height = |node: &[u8], height| visit(node, Some(height));
    match (place, part) {
        (IN_BLOCKS, _) => scan_blocks(after, view, &mut with_height),
        (IN_INDEX, Part::All) => scan_index(after, 0, view, &mut with_height),
        (IN_INDEX, Part::From(floor)) => scan_index(after, floor, view, &mut with_height),
        (IN_INDEX, Part::Below(floor)) => {
            let top = key(floor, b"");
            scan_index(after.or(Some(&top)), 0, view, &mut with_height)
        }

        (_, Part::From(_)) => Ok(()),
        _ => Ok(view.scan(Table::Merged, b"", after, &mut |node, row| {
            if MergedNode::parse(row).is_some_and(|merged| merged.has_height) {
                return ControlFlow::Continue(());
            }
            visit(node, None)
        })?),
    }
}

/// Deletes the index.
pub(super) fn clear(transaction: &mut dyn KvWrite) -> Result<(), store::Error> {
    loop {
        let mut keys = Vec::new();
        transaction.scan(Table::Meta, CRDT_HEIGHT_PREFIX, None, &mut |key, _| {
            keys.push(key.to_vec());
            continue_if(keys.len() < CLEAR_ROWS)
        })?;
        if keys.is_empty() {
            return Ok(());
        }

        for key in keys {
            transaction.delete(Table::Meta, &key)?;
        }
    }
}
