//! Backfill: fetches the blocks of DAG nodes that were merged through a snapshot, because Go peers
//! need the blocks.
//!
//! Backfilled blocks are stored but not merged again. Each block is fetched individually, and its
//! parents are fetched next. If no peer serves a block, the block is skipped and the replica
//! records that Go peers need a checkpoint ([`super::checkpoint`]).

use std::collections::{HashSet, VecDeque};

use cluster_types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;

use super::{Effects, Error, Fetch, State, causal_context, checkpoint, continue_if};

/// Maximum number of concurrent fetches for the blocks of DAG nodes that a snapshot transfer
/// skipped.
const MAX_FETCHES: usize = 64;

/// Number of DAG node hashes read from the database at once when searching for missing blocks.
const PAGE_NAMES: usize = 256;

/// After this many unavailable blocks, the backfill stops and assumes that the other peers have
/// compacted their history.
const MAX_MISSING: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Backfill {
    /// The last node hash read from [`Table::Merged`]. The scan for missing blocks resumes after
    /// it.
    after: Vec<u8>,
    is_at_end: bool,
    queue: VecDeque<Cid>,
    waiting: HashSet<Cid>,
    n_missing: usize,
}

impl Backfill {
    /// Returns whether the backfill can make progress without waiting for a fetch.
    pub(super) fn has_more(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl State {
    /// Starts fetching the blocks of DAG nodes that a snapshot transfer skipped, unless that
    /// backfill is already running.
    pub(super) fn start_backfill(&mut self) {
        self.backfill.get_or_insert_default();
    }

    /// Requests the blocks of the heads that a snapshot has brought. Other peers cannot follow the
    /// announcement of a head without its block, even in compacted mode.
    pub(super) fn fetch_head_blocks(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        self.may_lack_head_blocks = false;
        for cid in self.heads.list() {
            if !view.has(Table::Blocks, &blocks::key(&cid))? {
                effects.fetch.push(Fetch { cid, tip: cid });
            }
        }
        Ok(())
    }

    /// Stores a block if it is that of a head.
    pub(super) fn on_head_block(&self, cid: &Cid, data: &[u8], effects: &mut Effects) {
        if self.heads.contains(cid) {
            effects.put(Table::Blocks, blocks::key(cid), blocks::row(data, true));
        }
    }

    /// Returns whether the backfill is waiting for the block `cid`.
    pub(super) fn is_backfilling(&self, cid: &Cid) -> bool {
        self.backfill
            .as_ref()
            .is_some_and(|backfill| backfill.waiting.contains(cid))
    }

    /// Stores a backfilled block and requests the next blocks.
    pub(super) fn on_backfill_block(
        &mut self,
        cid: Cid,
        data: &[u8],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(backfill) = &mut self.backfill else {
            return Ok(());
        };
        backfill.waiting.remove(&cid);

        let node = blocks::key(&cid);
        if causal_context::is_merged(&node, view)? && !view.has(Table::Blocks, &node)? {
            if let Ok(decoded) = crdt_pb::decode_node(data) {
                for parent in checkpoint::parents(&decoded) {
                    backfill.queue.push_front(parent);
                }
            }
            effects.put(Table::Blocks, node.clone(), blocks::row(data, true));
            effects.delete(Table::Merged, node);
        }

        self.backfill_step(view, effects)
    }

    /// Records that no peer served a backfill block, and requests the next blocks.
    pub(super) fn on_backfill_unavailable(
        &mut self,
        cid: &Cid,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if let Some(backfill) = &mut self.backfill {
            backfill.waiting.remove(cid);
            backfill.n_missing += usize::from(!is_covered(&blocks::key(cid), view)?);
            if backfill.n_missing >= MAX_MISSING {
                self.backfill = None;
                checkpoint::mark_needed(effects);
            }
        }

        self.backfill_step(view, effects)
    }

    /// Requests the next missing blocks, and ends the backfill if none are left.
    pub(super) fn backfill_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(backfill) = &mut self.backfill else {
            return Ok(());
        };

        for _ in 0..PAGE_NAMES {
            if backfill.waiting.len() >= MAX_FETCHES {
                break;
            }
            if backfill.queue.is_empty() && !backfill.is_at_end {
                backfill.read_names(view)?;
            }
            let Some(cid) = backfill.queue.pop_front() else {
                break;
            };

            let node = blocks::key(&cid);
            let is_missing = !is_covered(&node, view)?
                && !view.has(Table::Blocks, &node)?
                && causal_context::is_merged(&node, view)?;
            if is_missing && backfill.waiting.insert(cid) {
                effects.fetch.push(Fetch { cid, tip: cid });
            }
        }

        let is_finished =
            backfill.is_at_end && backfill.queue.is_empty() && backfill.waiting.is_empty();
        if is_finished {
            if backfill.n_missing > 0 {
                checkpoint::mark_needed(effects);
            }
            self.backfill = None;
        }
        Ok(())
    }
}

/// Returns whether a DAG node's missing block need not be fetched, because Go peers get the whole
/// pinset from an existing or planned checkpoint instead. Fetching such a block would probably
/// fail. That would trigger another checkpoint, and delay the fetches of [`super::reconcile`] by
/// minutes.
fn is_covered(node: &[u8], view: &dyn KvRead) -> Result<bool, Error> {
    if checkpoint::is_needed(view)? {
        return Ok(true);
    }

    let Some(checkpoint) = checkpoint::Checkpoint::load(view)? else {
        return Ok(false);
    };
    let merged = causal_context::merged_node(node, view)?;
    Ok(merged.is_some_and(|merged| merged.merged_in <= checkpoint.n_snapshots))
}

impl Backfill {
    /// Queues the next page of merged DAG nodes whose blocks may be missing.
    fn read_names(&mut self, view: &dyn KvRead) -> Result<(), Error> {
        let mut n_read = 0;
        let mut last = Vec::new();
        let after = (!self.after.is_empty()).then_some(self.after.as_slice());
        let queue = &mut self.queue;

        view.scan(Table::Merged, b"", after, &mut |node, _| {
            queue.extend(crdt_pb::cid_of_multihash(node));
            last = node.to_vec();
            n_read += 1;
            continue_if(n_read < PAGE_NAMES)
        })?;

        self.after = last;
        self.is_at_end = n_read < PAGE_NAMES;
        Ok(())
    }
}
