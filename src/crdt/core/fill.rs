//! Backfill: fetches the blocks of DAG nodes that were merged through a snapshot, because Go peers need the blocks.
//!
//! Backfilled blocks are stored but not merged again. Each block is fetched individually, and its parents are fetched
//! next. If no peer serves a block, the block is skipped and the replica records that Go peers need a checkpoint
//! ([`super::checkpoint`]).

use std::collections::{HashSet, VecDeque};
use std::ops::ControlFlow;

use cluster_compat::types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;

use super::{Effects, Error, Fetch, State, context, root};

/// Maximum number of concurrent backfill fetches.
const MAX_FETCHES: usize = 64;

/// Number of node hashes read from the database at once.
const PAGE_NAMES: usize = 256;

/// After this many unavailable blocks, the backfill stops and assumes that the other peers have compacted their
/// history.
const MAX_MISSING: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Fill {
    /// The last node hash read from [`Table::Merged`].
    after: Vec<u8>,
    is_at_end: bool,
    queue: VecDeque<Cid>,
    waiting: HashSet<Cid>,
    n_missing: usize,
}

impl Fill {
    /// Returns whether the backfill can make progress without waiting for a fetch.
    pub(super) fn has_more(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl State {
    /// Starts a backfill unless one is running.
    pub(super) fn start_filling(&mut self) {
        self.filling.get_or_insert_default();
    }

    /// Returns whether the backfill is waiting for the block `cid`.
    pub(super) fn is_filling(&self, cid: &Cid) -> bool {
        self.filling.as_ref().is_some_and(|filling| filling.waiting.contains(cid))
    }

    /// Stores a backfilled block and requests the next blocks.
    pub(super) fn fill(
        &mut self,
        cid: Cid,
        data: &[u8],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(filling) = &mut self.filling else { return Ok(()) };
        filling.waiting.remove(&cid);
        let node = blocks::key(&cid);
        if context::is_merged(&node, view)? && !view.has(Table::Blocks, &node)? {
            if let Ok(decoded) = crdt_pb::decode_node(data) {
                root::parents(&decoded).into_iter().for_each(|parent| filling.queue.push_front(parent));
            }
            effects.put(Table::Blocks, node.clone(), blocks::row(data, true));
            effects.delete(Table::Merged, node);
        }
        self.fill_on(view, effects)
    }

    /// Records that no peer served a backfill block, and requests the next blocks.
    pub(super) fn fill_without(
        &mut self,
        cid: &Cid,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if let Some(filling) = &mut self.filling {
            filling.waiting.remove(cid);
            filling.n_missing += usize::from(!is_covered(&blocks::key(cid), view)?);
            if filling.n_missing >= MAX_MISSING {
                self.filling = None;
                root::need(effects);
            }
        }
        self.fill_on(view, effects)
    }

    /// Requests the next missing blocks, and ends the backfill if none are left.
    pub(super) fn fill_on(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        let Some(filling) = &mut self.filling else { return Ok(()) };
        for _ in 0..PAGE_NAMES {
            if filling.waiting.len() >= MAX_FETCHES {
                break;
            }
            if filling.queue.is_empty() && !filling.is_at_end {
                filling.read_names(view)?;
            }
            let Some(cid) = filling.queue.pop_front() else { break };
            let node = blocks::key(&cid);
            if !is_covered(&node, view)?
                && !view.has(Table::Blocks, &node)?
                && context::is_merged(&node, view)?
                && filling.waiting.insert(cid)
            {
                effects.fetch.push(Fetch { cid, tip: cid });
            }
        }
        if filling.is_at_end && filling.queue.is_empty() && filling.waiting.is_empty() {
            if filling.n_missing > 0 {
                root::need(effects);
            }
            self.filling = None;
        }
        Ok(())
    }
}

/// Returns whether an existing or future checkpoint replaces the block of a node. Searching for such blocks in vain
/// would cause one checkpoint after another, and would delay the fetches of [`super::reconcile`] by minutes.
fn is_covered(node: &[u8], view: &dyn KvRead) -> Result<bool, Error> {
    if root::is_needed(view)? {
        return Ok(true);
    }
    let Some(checkpoint) = root::Checkpoint::load(view)? else { return Ok(false) };
    Ok(context::name(node, view)?.is_some_and(|name| name.merged <= checkpoint.n_snapshots))
}

impl Fill {
    fn read_names(&mut self, view: &dyn KvRead) -> Result<(), Error> {
        let (mut n_read, mut last) = (0, Vec::new());
        let after = (!self.after.is_empty()).then_some(self.after.as_slice());
        let queue = &mut self.queue;
        view.scan(Table::Merged, b"", after, &mut |node, _| {
            queue.extend(crdt_pb::cid_of_multihash(node));
            last = node.to_vec();
            n_read += 1;
            if n_read < PAGE_NAMES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.after = last;
        self.is_at_end = n_read < PAGE_NAMES;
        Ok(())
    }
}
