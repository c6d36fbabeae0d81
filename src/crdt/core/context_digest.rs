//! Digests of the causal context. Two replicas compare them to find a *floor*, a height below which
//! they have merged the same DAG nodes.
//!
//! A digest is the number and the sum of a set of hashes, so nodes can be added and subtracted. The
//! digest of [`Table::Merged`] is stored. That of the nodes below a floor is computed by subtracting
//! the nodes above it, so the cost does not depend on the length of the history.

use std::collections::HashMap;
use std::ops::{AddAssign, ControlFlow, Sub, SubAssign};

use store::meta::CRDT_CONTEXT_DIGEST;
use store::{KvRead, Table};

use super::walk::Walk;
use super::{Effects, Error, Heads, Write, deferred, heights};

/// The digest of a set of DAG nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ContextDigest {
    pub(crate) n_nodes: u64,
    sum: u128,
}

impl ContextDigest {
    /// Returns the digest of one node, which uses the last 16 bytes of its multihash.
    pub(super) fn of(node: &[u8]) -> Self {
        let sum = node
            .iter()
            .fold(0, |sum: u128, byte| sum << 8 | u128::from(*byte));
        Self { n_nodes: 1, sum }
    }

    pub(crate) fn to_bytes(self) -> Vec<u8> {
        [&self.n_nodes.to_be_bytes()[..], &self.sum.to_be_bytes()].concat()
    }

    /// Decodes a digest at the start of `bytes`, and returns it with the bytes that follow.
    pub(crate) fn split_off(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (n_nodes, rest) = bytes.split_first_chunk()?;
        let (sum, rest) = rest.split_first_chunk()?;
        let digest = Self {
            n_nodes: u64::from_be_bytes(*n_nodes),
            sum: u128::from_be_bytes(*sum),
        };
        Some((digest, rest))
    }
}

impl AddAssign for ContextDigest {
    fn add_assign(&mut self, other: Self) {
        self.n_nodes = self.n_nodes.wrapping_add(other.n_nodes);
        self.sum = self.sum.wrapping_add(other.sum);
    }
}

impl SubAssign for ContextDigest {
    fn sub_assign(&mut self, other: Self) {
        self.n_nodes = self.n_nodes.wrapping_sub(other.n_nodes);
        self.sum = self.sum.wrapping_sub(other.sum);
    }
}

impl Sub for ContextDigest {
    type Output = Self;

    fn sub(mut self, other: Self) -> Self {
        self -= other;
        self
    }
}

/// A height, and the digest of the merged nodes below it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Floor {
    pub(crate) height: u64,
    pub(crate) below: ContextDigest,
}

/// The stored summary of [`Table::Merged`].
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Summary {
    digest: ContextDigest,
    /// All nodes whose height is unknown are below this height.
    pub(super) unknown_below: u64,
}

impl Summary {
    /// Reads the summary. Reads the whole table instead if the summary is missing or outdated, as
    /// in a database that a release before 0.4.0 has written to.
    pub(super) fn load(view: &dyn KvRead) -> Result<Self, Error> {
        let n_rows = view.len(Table::Merged)?;
        if let Some(stored) = view.get(Table::Meta, CRDT_CONTEXT_DIGEST)?
            && let Some((digest, rest)) = ContextDigest::split_off(stored)
            && let Ok(unknown_below) = rest.try_into().map(u64::from_be_bytes)
            && digest.n_nodes == n_rows
        {
            return Ok(Self {
                digest,
                unknown_below,
            });
        }

        let mut summary = Self::default();
        view.scan(Table::Merged, b"", None, &mut |node, _| {
            summary.digest += ContextDigest::of(node);
            ControlFlow::Continue(())
        })?;
        if n_rows > 0 {
            let top = Heads::load(view)?.max_height();
            summary.unknown_below = top.max(Walk::load(view)?.max_height()).saturating_add(1);
        }
        Ok(summary)
    }

    pub(super) fn store(self, effects: &mut Effects) {
        let mut row = self.digest.to_bytes();
        row.extend(self.unknown_below.to_be_bytes());
        effects.put(Table::Meta, CRDT_CONTEXT_DIGEST.to_vec(), row);
    }
}

/// Adds the update of the stored summary to the effects of an event that changes
/// [`Table::Merged`].
pub(super) fn track(view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
    let mut will_exist = HashMap::new();
    for write in &effects.writes {
        match write {
            Write::Put(Table::Merged, node, _) => will_exist.insert(node, true),
            Write::Delete(Table::Merged, node) => will_exist.insert(node, false),
            _ => None,
        };
    }
    if will_exist.is_empty() {
        return Ok(());
    }

    let mut summary = Summary::load(view)?;
    for (node, will_exist) in will_exist {
        match (view.has(Table::Merged, node)?, will_exist) {
            (false, true) => summary.digest += ContextDigest::of(node),
            (true, false) => summary.digest -= ContextDigest::of(node),
            _ => {}
        }
    }
    summary.store(effects);
    Ok(())
}

/// Returns about how many nodes the causal context has, in constant time.
pub(crate) fn estimate_len(view: &dyn KvRead) -> Result<u64, Error> {
    let n_stored = view.len(Table::Merged)? + view.len(Table::Blocks)?;
    Ok(n_stored.wrapping_add(deferred::missing(view)?.n_nodes))
}

/// Computes the floors at `heights`, which must descend, until `is_last` accepts one. Deferred
/// nodes count as below every floor. The nodes of an incoming snapshot count as merged.
pub(super) fn floors(
    heights: &[u64],
    view: &dyn KvRead,
    mut is_last: impl FnMut(&Floor) -> bool,
) -> Result<Vec<Floor>, Error> {
    let mut below = Summary::load(view)?.digest;
    below += deferred::missing(view)?;

    // Each entry has the blocks between a floor and the one above it.
    let mut of_blocks = vec![ContextDigest::default(); heights.len()];
    heights::scan_blocks(None, view, &mut |node, height| {
        below += ContextDigest::of(node);
        if let Some(entry) = of_blocks.get_mut(heights.partition_point(|floor| *floor > height)) {
            *entry += ContextDigest::of(node);
        }
        ControlFlow::Continue(())
    })?;

    let mut floors = Vec::new();
    let mut end = u64::MAX;
    for (&height, of_blocks) in heights.iter().zip(of_blocks) {
        below -= of_blocks;
        heights::scan_range(height..end, view, &mut |node, _| {
            below -= ContextDigest::of(node);
            ControlFlow::Continue(())
        })?;
        end = height;

        let floor = Floor { height, below };
        floors.push(floor);
        if is_last(&floor) {
            break;
        }
    }
    Ok(floors)
}

/// Computes the floor at one height.
pub(super) fn floor_at(height: u64, view: &dyn KvRead) -> Result<Floor, Error> {
    Ok(floors(&[height], view, |_| true)?.pop().unwrap_or_default())
}

/// Returns the highest of another replica's floors that this replica has too.
pub(super) fn common_floor(theirs: &[Floor], view: &dyn KvRead) -> Result<Option<Floor>, Error> {
    let heights: Vec<u64> = theirs.iter().map(|floor| floor.height).collect();
    let lowest = floors(&heights, view, |floor| theirs.contains(floor))?.pop();
    Ok(lowest.filter(|floor| theirs.contains(floor)))
}
