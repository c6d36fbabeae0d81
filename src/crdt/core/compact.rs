//! History compaction: deletes the blocks of old DAG nodes and keeps their hashes.
//!
//! In compacted mode ([`State::is_compacted`]), a write also tombstones the earlier adds of its
//! key, and deleted adds leave no rows. A key therefore has one row however often it was written,
//! and a merged block is only needed by peers that have not merged it yet. Blocks are kept for a
//! few rounds for those peers. A peer that comes later gets a snapshot ([`super::snapshot_merge`]).

use store::{KvRead, Table, blocks};
use wire::crdt_pb;

use super::adds::AddRef;
use super::causal_context::MergedNode;
use super::{COMPACTED_KEY, Effects, Error, Row, State, checkpoint, continue_if, keys, reconcile};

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

    /// Keeps the blocks above a height from compaction, because another peer will need them.
    pub(crate) const fn keep_blocks_above(&mut self, height: Option<u64>) {
        self.kept_above = height;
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

        if self.compacting.is_none()
            && let Some(height) = height
        {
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

        let height = compacting.height.min(self.kept_above.unwrap_or(u64::MAX));
        let mut n_rows = 0;
        let mut n_bytes = 0;
        let mut failure = None;
        let after = (!compacting.after.is_empty()).then_some(compacting.after.clone());
        view.scan(Table::Blocks, b"", after.as_deref(), &mut |node, row| {
            n_rows += 1;
            compacting.after = node.to_vec();
            match self.remove(node, row, height, view, effects) {
                Ok(n_removed) => n_bytes += n_removed,
                Err(cause) => failure = Some(cause),
            }
            continue_if(failure.is_none() && n_rows < STEP_ROWS && n_bytes < STEP_BYTES)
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
        if !blocks::is_processed(row) {
            return Ok(0);
        }
        let Some(cid) = crdt_pb::cid_of_multihash(node) else {
            return Ok(0);
        };
        let Ok(decoded) = crdt_pb::decode_node(&row[1..]) else {
            return Ok(0);
        };
        let is_needed =
            decoded.delta.priority > height || self.heads.contains(&cid) || self.walk.has_tip(&cid);
        if is_needed {
            return Ok(0);
        }

        if checkpoint::is_checkpoint_node(&decoded) {
            checkpoint::forget(node, view, effects)?;
        } else {
            preserve_live_adds(node, &decoded.delta, view, effects)?;
        }

        MergedNode::default().write(node, Some(decoded.delta.priority), effects);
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

/// Prepares the deletion of a DAG node's block. Copies the values of its live adds into their own
/// rows if only the block has them, and deletes the rows of its tombstoned adds.
fn preserve_live_adds(
    node: &[u8],
    delta: &crdt_pb::Delta<'_>,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    for element in &delta.elements {
        let key = keys::clean(element.key);
        let pair = keys::pair_of_node(keys::pair_prefix(&key), node);
        let current = Row::read(&key, view)?.filter(|row| row.add == node);

        if view.has(Table::Tombs, &pair)? {
            if current.is_none() {
                effects.delete(Table::Tombs, pair.clone());
                effects.delete(Table::Adds, pair);
            }
            continue;
        }

        let needs_own_row = match current {
            Some(row) => !element.id.is_empty() || row.rank() != (delta.priority, element.value),
            None => view.has(Table::Adds, &pair)?,
        };
        if !needs_own_row {
            continue;
        }

        // If one DAG node writes a key several times, keep the greatest value. The same rule
        // applies when a key's value is recomputed after a delete.
        let same = delta
            .elements
            .iter()
            .filter(|other| keys::clean(other.key) == key);
        if let Some(greatest) = same.max_by_key(|other| other.value) {
            let add = AddRef::of_element(node, delta.priority, greatest);
            effects.put(Table::Adds, pair, add.row());
        }
    }
    Ok(())
}
