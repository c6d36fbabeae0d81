//! History compaction: deletes the blocks of old DAG nodes and keeps their hashes.
//!
//! In compacted mode ([`State::is_compacted`]), a write also tombstones the earlier adds of its
//! key, and deleted adds leave no rows. A key therefore has one row however often it was written,
//! and a merged block is only needed by peers that have not merged it yet. Blocks are kept for a
//! few rounds for those peers. A peer that comes later gets a snapshot ([`super::snapshot_merge`]).

use std::ops::ControlFlow;

use store::{KvRead, Table, blocks};
use wire::crdt_pb;

use super::adds::AddRef;
use super::{
    COMPACTED_KEY, Effects, Error, Row, State, causal_context, checkpoint, keys, reconcile,
};

/// Maximum number of blocks examined in one compaction step.
const STEP_ROWS: usize = 256;

/// Approximate limit on the bytes of blocks deleted in one compaction step. The limit keeps steps
/// short, because each key in a deleted block costs database lookups.
const STEP_BYTES: usize = 256 * 1024;

/// Progress of one scan that deletes old blocks.
#[derive(Debug)]
pub(super) struct CompactionPass {
    /// DAG nodes up to this height may be deleted.
    height: u64,
    /// Multihash of the last block that compaction examined. The scan resumes after it.
    after: Vec<u8>,
}

impl State {
    /// Returns whether the replica is in compacted mode. In that mode it discards what only Go
    /// peers need: deleted adds, old blocks, and the earlier adds of a rewritten key. Merging
    /// produces the same set in both modes.
    pub fn is_compacted(&self) -> bool {
        self.is_compacted
    }

    pub(super) fn set_compacted(&mut self, is_compacted: bool, effects: &mut Effects) {
        if self.is_compacted == is_compacted {
            return;
        }
        self.is_compacted = is_compacted;
        if is_compacted {
            self.backfill = None;
            self.reconciling = None;
            effects.put(Table::Meta, COMPACTED_KEY.to_vec(), Vec::new());
        } else {
            self.compacting = None;
            self.past_max_heights.clear();
            effects.delete(Table::Meta, COMPACTED_KEY.to_vec());
        }
    }

    /// Starts a compaction pass, which deletes the blocks of the DAG nodes that already existed
    /// `n_kept` passes ago.
    pub(super) fn on_compact(&mut self, n_kept: usize) {
        if !self.is_compacted {
            return;
        }
        self.past_max_heights.push_back(self.heads.max_height());
        let n_over = self.past_max_heights.len().saturating_sub(n_kept);
        let height = self.past_max_heights.drain(..n_over).next_back();
        if let Some(height) = height.filter(|_| self.compacting.is_none()) {
            self.compacting = Some(CompactionPass {
                height,
                after: Vec::new(),
            });
        }
    }

    /// Examines the next blocks of the running compaction pass.
    pub(super) fn compaction_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if reconcile::sweep(view, effects)? {
            return Ok(());
        }
        let Some(mut compacting) = self.compacting.take() else {
            return Ok(());
        };
        let mut n_rows = 0;
        let mut n_bytes = 0;
        let mut failure = None;
        let after = (!compacting.after.is_empty()).then_some(compacting.after.clone());
        view.scan(Table::Blocks, b"", after.as_deref(), &mut |node, row| {
            n_rows += 1;
            compacting.after = node.to_vec();
            match self.remove(node, row, compacting.height, view, effects) {
                Ok(n_removed) => n_bytes += n_removed,
                Err(cause) => failure = Some(cause),
            }
            if failure.is_none() && n_rows < STEP_ROWS && n_bytes < STEP_BYTES {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;
        if let Some(cause) = failure {
            return Err(cause);
        }
        if n_rows >= STEP_ROWS || n_bytes >= STEP_BYTES {
            self.compacting = Some(compacting);
        }
        Ok(())
    }

    /// Deletes a block if it is old enough, is not a head, and is not an announced head whose
    /// ancestors are still being fetched. Returns the number of bytes deleted.
    fn remove(
        &self,
        node: &[u8],
        row: &[u8],
        height: u64,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<usize, Error> {
        let Some(cid) = crdt_pb::cid_of_multihash(node).filter(|_| blocks::is_processed(row))
        else {
            return Ok(0);
        };
        let Ok(decoded) = crdt_pb::decode_node(&row[1..]) else {
            return Ok(0);
        };
        let is_checkpoint_node = checkpoint::is_checkpoint_node(&decoded);
        let delta = decoded.delta;
        if delta.priority > height || self.heads.contains(&cid) || self.walk.has_tip(&cid) {
            return Ok(0);
        }
        if is_checkpoint_node {
            checkpoint::forget(node, view, effects)?;
        }
        for element in delta.elements.iter().filter(|_| !is_checkpoint_node) {
            let key = keys::clean(element.key);
            let pair = keys::pair_of_node(keys::pair_prefix(&key), node);
            let current = Row::read(&key, view)?.filter(|row| row.add == node);
            let is_kept_elsewhere = element.id.is_empty()
                && current.is_some_and(|row| row.rank() == (delta.priority, element.value));
            let is_dead = view.has(Table::Tombs, &pair)?;
            if is_dead && current.is_none() {
                effects.delete(Table::Tombs, pair.clone());
                effects.delete(Table::Adds, pair.clone());
            }
            if is_kept_elsewhere || is_dead || current.is_none() && !view.has(Table::Adds, &pair)? {
                continue;
            }
            // If one DAG node writes a key several times, keep the greatest value. The same rule
            // applies when a key's value is recomputed after a delete.
            let same = delta
                .elements
                .iter()
                .filter(|other| keys::clean(other.key) == key);
            let Some(greatest) = same.max_by_key(|other| other.value) else {
                continue;
            };
            effects.put(
                Table::Adds,
                pair,
                AddRef::of_element(node, delta.priority, greatest).row(),
            );
        }
        effects.put(
            Table::Merged,
            node.to_vec(),
            causal_context::MergedNode {
                merged_in: 0,
                listed_in: 0,
            }
            .row(),
        );
        debug_assert!(
            self.is_compacted && !self.heads.contains(&cid),
            "compaction must keep the heads"
        );
        effects.delete(Table::Blocks, node.to_vec());
        checkpoint::mark_needed(effects);
        effects.n_compacted += 1;
        Ok(row.len())
    }
}
