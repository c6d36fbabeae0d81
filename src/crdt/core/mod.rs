//! The CRDT state machine: an add-wins set on a Merkle DAG, compatible with go-ds-crdt 0.6.8.
//!
//! ```text
//!   Event ──▶ State::handle(event, view) ──▶ Effects: database writes, changed keys, blocks to fetch
//! ```
//!
//! The core does no I/O and never reads a clock. It reads the database view that it is given and
//! returns effects. The caller applies the writes in order before the next event, and reports
//! changes only after the writes are durable. One call merges at most one DAG node; the caller
//! sends [`Event::Continue`] while [`Effects::more`] is set.
//!
//! Invariants (`docs/design/crdt.md` has the full list):
//! - A DAG node's block, adds and tombstones are written in the transaction that marks it as
//!   processed.
//! - A locally created DAG node descends from all current heads and becomes the only head.
//! - [`Table::Journal`] holds exactly those items of the uncommitted batch that must survive a
//!   restart.

mod adds;
mod backfill;
mod batch;
mod causal_context;
mod checkpoint;
mod checkpoint_builder;
mod claims;
mod compact;
#[cfg(test)]
mod compaction_tests;
mod conditional_add;
pub(crate) mod context_digest;
mod damage;
pub(crate) mod deferred;
mod effects;
mod elements;
mod error;
#[cfg(test)]
mod goldens;
mod heads;
pub(crate) mod heights;
pub mod keys;
mod later_pins;
pub(crate) mod negotiation;
pub mod prune;
mod reconcile;
mod repair;
mod row;
pub(crate) mod sender_context;
mod set;
#[cfg(test)]
mod sim;
pub mod snapshot_export;
pub mod snapshot_merge;
pub mod takeover;
#[cfg(test)]
mod tests;
mod version;
mod walk;

use std::collections::VecDeque;
use std::ops::ControlFlow;

use cluster_types::Cid;
use store::kv::continue_if;
use store::{KvRead, KvWrite, Table, blocks};
use wire::crdt_pb;
use wire::crdt_pb::{Delta, Element};

pub use self::adds::Add;
use self::backfill::Backfill;
use self::batch::Batch;
pub use self::batch::MAX_BATCHED_VALUE_BYTES;
pub use self::causal_context::is_merged;
pub use self::checkpoint::is_needed as needs_checkpoint;
use self::checkpoint_builder::CheckpointBuilder;
use self::compact::CompactionPass;
pub use self::conditional_add::{Replacement, is_unsettled, split_into_nodes, unsettled};
use self::damage::{DIRTY_KEY, DagDamage};
use self::deferred::DeferredHistory;
pub use self::effects::{Change, Effects, Fetch, Write};
pub use self::error::Error;
pub use self::heads::Heads;
use self::reconcile::Reconciling;
pub use self::reconcile::fetch_tip as reconcile_tip;
use self::repair::Repair;
pub use self::row::Row;
use self::sender_context::SenderContext;
use self::snapshot_merge::{SnapshotState, SplitEntry, Step};
pub use self::version::version;
use self::walk::Walk;

/// Key in [`Table::Meta`] that is present while history compaction is on ([`State::is_compacted`]).
const COMPACTED_KEY: &[u8] = store::meta::CRDT_COMPACTED;

/// Maximum size of the writes and deletes in a locally created DAG node. The rest of a bitswap
/// message is reserved for the links to the node's parents.
const MAX_DELTA_BYTES: usize = crdt_pb::MAX_VALUE_BYTES + (16 << 10);

/// Bytes of tombstones per DAG node when a change is too large for one DAG node and is split into
/// several.
const SPLIT_TOMBSTONE_BYTES: usize = 512 << 10;

/// An input to the CRDT state machine.
#[derive(Debug)]
pub enum Event<'a> {
    /// Writes a key in a new DAG node.
    Put {
        /// The key to write.
        key: &'a str,
        /// The new value, which is opaque to the CRDT.
        value: &'a [u8],
    },
    /// Deletes a key in a new DAG node. No node is created if the key has no live adds.
    Delete {
        /// The key to delete.
        key: &'a str,
    },
    /// Adds a write or a delete to the pending batch, and commits the batch if it has become too
    /// large.
    Queue {
        /// The key to write or delete.
        key: &'a str,
        /// The value to write, or `None` for a delete.
        value: Option<&'a [u8]>,
        /// Whether the item is also stored in the database, so that it survives a restart before
        /// the batch is committed. If this is `false`, a delete of a key that does not exist is
        /// ignored.
        is_journalled: bool,
    },
    /// Conditionally writes values in one DAG node. An item is skipped if its key no longer has the
    /// value that was read.
    Replace(&'a [Replacement<'a>]),
    /// Writes a user's edit if the key still has the value that was read. The edit wins over
    /// concurrent [`Event::Replace`] writes.
    Edit {
        /// The new value and the value that it replaces.
        item: Replacement<'a>,
        /// Whether the edit also wins over a concurrent delete.
        survives_deletes: bool,
    },
    /// Resolves a conflict between a repair or edit of a pin and a concurrent write or delete of
    /// the same pin.
    Settle {
        /// The key of the pin whose concurrent writes may conflict.
        key: &'a str,
    },
    /// Commits the pending batch as one DAG node.
    Commit,
    /// A trusted peer announced these heads, in one message.
    Announced(&'a [Cid]),
    /// A requested block has arrived, and its hash has been verified.
    Block {
        /// The CID of the block.
        cid: Cid,
        /// The content of the block.
        data: Vec<u8>,
    },
    /// No peer served a requested block in time.
    Unavailable(Cid),
    /// Performs the next step of background work. The caller sends this event while
    /// [`Effects::more`] is set.
    Continue,
    /// Retries the unavailable blocks, and walks the whole DAG if it was marked dirty.
    Repair,
    /// Sets or clears the dirty flag, which requests a walk of the whole DAG.
    MarkDirty(bool),
    /// Merges one step of another replica's snapshot. Between the first and the last step, the
    /// caller may send local writes but must hold back the DAG nodes of other peers.
    Take(Step<'a>),
    /// Turns history compaction on or off ([`State::is_compacted`]).
    Lean(bool),
    /// In compacted mode, deletes the blocks of the DAG nodes that already existed this many
    /// `Compact` events ago.
    Compact(usize),
    /// Writes a checkpoint: DAG nodes that contain the whole set, for Go peers that cannot fetch
    /// the deleted history ([`needs_checkpoint`]).
    Root,
    /// Removes the superseded adds (older versions of rewritten pins) in this plan, which every
    /// member has confirmed.
    Prune(&'a prune::Plan),
    /// Writes DAG nodes that correct the outdated pins of Go peers which were offline during a
    /// history compaction. The field holds the heads that those peers announced.
    Reconcile(&'a [Cid]),
}

/// The in-memory state of one replica. [`State::load`] rebuilds it from the database, except for
/// the progress of background work.
#[derive(Debug)]
pub struct State {
    heads: Heads,
    batch: Batch,
    walk: Walk,
    repair: Option<Repair>,
    snapshot: SnapshotState,
    sender: SenderContext,
    /// The hashes of some merged DAG nodes below this height are missing ([`deferred`]).
    deferred_floor: u64,
    backfill: Option<Backfill>,
    may_lack_head_blocks: bool,
    compacting: Option<CompactionPass>,
    /// Compaction keeps the blocks above this height.
    kept_above: Option<u64>,
    /// The maximum head height at each of the recent [`Event::Compact`] events.
    past_max_heights: VecDeque<u64>,
    checkpoint_builder: Option<CheckpointBuilder>,
    reconciling: Option<Reconciling>,
    split: SplitEntry,
    /// Makes a simulated replica behave like a Go peer, which merges checkpoint nodes as ordinary
    /// nodes.
    #[cfg(test)]
    pub(super) is_go_peer: bool,
    /// Whether history compaction is on ([`State::is_compacted`]).
    is_compacted: bool,
}

impl State {
    /// Loads the state, including the pending batch and the interrupted DAG traversals.
    /// [`Event::Continue`] resumes the traversals.
    pub fn load(view: &dyn KvRead) -> Result<Self, Error> {
        let heads = Heads::load(view)?;
        let walk = Walk::load(view)?;
        let snapshot = SnapshotState::load(view)?;
        let mut state = Self {
            heads,
            batch: Batch::default(),
            walk,
            repair: None,
            snapshot,
            sender: SenderContext::default(),
            deferred_floor: DeferredHistory::load(view)?.map_or(0, |deferred| deferred.floor),
            backfill: None,
            may_lack_head_blocks: false,
            compacting: None,
            kept_above: None,
            past_max_heights: VecDeque::new(),
            checkpoint_builder: None,
            reconciling: None,
            split: SplitEntry::default(),
            #[cfg(test)]
            is_go_peer: false,
            is_compacted: view.has(Table::Meta, COMPACTED_KEY)?,
        };

        state.batch.resume(state.is_compacted, view)?;
        Ok(state)
    }

    /// Returns the current heads.
    pub fn heads(&self) -> &Heads {
        &self.heads
    }

    /// Returns whether the uncommitted batch writes or deletes `key`.
    pub(super) fn has_pending_write(&self, key: &str) -> bool {
        self.batch.touches(key)
    }

    /// Returns the number of items in the pending batch.
    pub fn n_pending(&self) -> usize {
        self.batch.n_items()
    }

    /// Returns the number of DAG nodes that are needed but were unavailable. [`Event::Repair`]
    /// retries them.
    pub fn n_stalled(&self) -> usize {
        self.walk.n_stalled()
    }

    /// Returns the number of unmerged DAG nodes that are known to be parents of merged nodes.
    pub fn n_unfinished(&self) -> usize {
        self.walk.n_unfinished()
    }

    /// Returns whether any known DAG node, including an announced head, still has to be merged.
    pub fn is_walking(&self) -> bool {
        self.walk.has_claims()
    }

    /// Returns whether background work remains, which the caller runs by sending
    /// [`Event::Continue`].
    pub fn has_more(&self) -> bool {
        match self.snapshot {
            SnapshotState::Merging => false,
            SnapshotState::Sweeping(_) => true,
            SnapshotState::Idle => {
                self.walk.has_ready()
                    || self.may_lack_head_blocks
                    || self.repair.is_some()
                    || self.compacting.is_some()
                    || self.checkpoint_builder.is_some()
                    || self.reconciling.as_ref().is_some_and(Reconciling::has_more)
                    || self.backfill.as_ref().is_some_and(Backfill::has_more)
            }
        }
    }

    /// Handles an event. `view` must reflect the writes of all earlier events.
    pub fn handle(&mut self, event: Event<'_>, view: &dyn KvRead) -> Result<Effects, Error> {
        let mut effects = Effects::default();
        match event {
            Event::Put { key, value } => self.on_put(key, value, view, &mut effects)?,
            Event::Delete { key } => self.on_delete(key, view, &mut effects)?,
            // A delete of a key that does not exist is ignored, as in `Event::Delete`. Deletes that
            // must be stored to survive a restart (`is_journalled`) are always added to the batch.
            Event::Queue {
                key,
                value: None,
                is_journalled: false,
            } if !self.has_live_add(key, view)? => {}
            Event::Queue {
                key,
                value,
                is_journalled,
            } => {
                self.batch.add(
                    key,
                    value,
                    is_journalled,
                    self.is_compacted,
                    view,
                    &mut effects,
                )?;
                if self.batch.is_too_large() {
                    self.on_commit(view, &mut effects)?;
                }
            }

            Event::Replace(items) => self.on_replace(items, Some(0), view, &mut effects)?,
            Event::Edit {
                item,
                survives_deletes,
            } => {
                let n_edits = if survives_deletes { None } else { Some(1) };
                self.on_replace(&[item], n_edits, view, &mut effects)?;
            }

            Event::Settle { key } => self.resolve_conflict(key, view, &mut effects)?,
            Event::Commit => self.on_commit(view, &mut effects)?,
            Event::Announced(cids) => {
                self.on_announced(cids, view)?;
                self.walk_step(view, &mut effects)?;
            }
            Event::Block { cid, data } => {
                if self.is_backfilling(&cid) {
                    self.on_backfill_block(cid, &data, view, &mut effects)?;
                }
                self.on_head_block(&cid, &data, &mut effects);
                self.reconcile_block(&cid, &data, &mut effects);
                self.walk.on_block(cid, data);
                self.walk_step(view, &mut effects)?;
            }

            Event::Unavailable(cid) => {
                if self.is_backfilling(&cid) {
                    self.on_backfill_unavailable(&cid, view, &mut effects)?;
                }
                self.reconcile_unavailable(cid);
                self.on_unavailable(cid, &mut effects);
            }

            Event::Continue => self.step(view, &mut effects)?,
            Event::Repair => {
                self.retry_reconciling();
                self.on_repair();
            }
            Event::MarkDirty(true) => self.walk.set_damage(DagDamage::Marked, &mut effects),
            Event::MarkDirty(false) => self.walk.set_damage(DagDamage::None, &mut effects),
            Event::Lean(is_compacted) => self.set_compacted(is_compacted, &mut effects),
            Event::Root => self.on_checkpoint(),
            Event::Prune(plan) => self.on_prune(plan, view, &mut effects)?,
            Event::Reconcile(heads) => self.on_reconcile(heads, view, &mut effects)?,
            Event::Compact(n_kept) => self.on_compact(n_kept),
            Event::Take(step) => self.on_step(&step, view, &mut effects)?,
        }

        self.finish(effects, view)
    }

    /// Updates what follows from the effects of any event, and completes them.
    fn finish(&mut self, mut effects: Effects, view: &dyn KvRead) -> Result<Effects, Error> {
        if self.is_merging_snapshot() {
            self.sender.note_made(&effects);
        }
        context_digest::track(view, &mut effects)?;
        self.track_checkpoint_changes(&effects);

        effects.more = self.has_more();
        self.debug_assert_invariants(&effects);
        Ok(effects)
    }

    /// Checks invariants of `docs/design/crdt.md` that no input can violate.
    fn debug_assert_invariants(&self, effects: &Effects) {
        debug_assert!(
            effects.made.is_none_or(|node| self.heads.list() == [node]),
            "a local node must become the only head"
        );
        debug_assert!(
            self.is_compacted || self.compacting.is_none(),
            "blocks are only deleted in compacted mode"
        );
        debug_assert!(
            !self.is_compacted || self.backfill.is_none() && self.reconciling.is_none(),
            "old blocks are not fetched in compacted mode"
        );
    }

    /// Performs one step of the most urgent background work.
    fn step(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        if self.sweep_step(view, effects)? || self.is_merging_snapshot() {
            Ok(())
        } else if self.walk.has_ready() {
            self.walk_step(view, effects)
        } else if self.may_lack_head_blocks {
            self.fetch_head_blocks(view, effects)
        } else if self.repair.is_some() {
            self.repair_step(view, effects)
        } else if self.checkpoint_builder.is_some() {
            self.checkpoint_step(view, effects)
        } else if self.compacting.is_some() {
            self.compaction_step(view, effects)
        } else if self.reconciling.as_ref().is_some_and(Reconciling::has_more) {
            self.reconcile_step(view, effects)
        } else {
            self.backfill_step(view, effects)
        }
    }

    fn on_put(
        &mut self,
        key: &str,
        value: &[u8],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let supersedes = self.is_compacted && conditional_add::may_supersede(key, value, view)?;
        let superseded = if supersedes {
            adds::live_ids(key, view)?
        } else {
            Vec::new()
        };

        let delta = Delta {
            elements: vec![Element { key, id: "", value }],
            tombstones: superseded.iter().map(|id| tombstone_of(key, id)).collect(),
            priority: 0,
        };
        self.make_node(delta, view, effects)
    }

    fn on_delete(
        &mut self,
        key: &str,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let mut ids = adds::live_ids(key, view)?;
        if ids.is_empty() {
            return Ok(());
        }

        ids.extend(conditional_add::unmerged_bases(key, view)?);
        ids.extend(checkpoint::aliases(key, view)?);

        let delta = Delta {
            tombstones: ids.iter().map(|id| tombstone_of(key, id)).collect(),
            ..Delta::default()
        };
        self.make_node(delta, view, effects)
    }

    fn has_live_add(&self, key: &str, view: &dyn KvRead) -> Result<bool, Error> {
        Ok(self.batch.has_write_of(key) || !adds::live_ids(key, view)?.is_empty())
    }

    fn on_commit(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        if self.batch.n_items() == 0 {
            return Ok(());
        }

        let batch = std::mem::take(&mut self.batch);
        self.make_node(batch.delta(), view, effects)?;
        self.batch = batch.emptied(effects);
        Ok(())
    }

    /// Creates a DAG node that descends from all heads and becomes the only head. Tombstones that
    /// would make it too large to fetch go into a chain of extra DAG nodes, which become its
    /// ancestors.
    fn make_node(
        &mut self,
        mut delta: Delta<'_>,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let mut parents = self.heads.list();
        // Wrap around on overflow, as go-ds-crdt does, because other peers can send arbitrary DAG
        // heights.
        delta.priority = self.heads.max_height().wrapping_add(1);

        let mut top = delta.clone();
        let mut n_bytes = top.encoded_len();
        while n_bytes > MAX_DELTA_BYTES && !top.tombstones.is_empty() {
            let mut tombstones = Vec::new();
            let rest = n_bytes.saturating_sub(SPLIT_TOMBSTONE_BYTES);
            while let Some(tombstone) = top.tombstones.pop_if(|_| n_bytes > rest) {
                n_bytes -= tombstone.encoded_len();
                tombstones.push(tombstone);
            }

            let below = Delta {
                elements: Vec::new(),
                tombstones,
                priority: top.priority,
            };
            parents = vec![store_node(&parents, &below, effects)];
            top.priority = top.priority.wrapping_add(1);
        }

        delta.priority = top.priority;
        let cid = store_node(&parents, &top, effects);
        set::merge(&delta, &blocks::key(&cid), self.is_compacted, view, effects)?;
        self.replace_heads(cid, delta.priority, effects);
        Ok(())
    }

    /// Makes a locally created DAG node the only head.
    fn replace_heads(&mut self, cid: Cid, height: u64, effects: &mut Effects) {
        for head in self.heads.list() {
            self.heads.remove(&head, effects);
        }
        self.heads.add(cid, height, effects);
        effects.made = Some(cid);
    }
}

/// Returns the tombstone that deletes the add `id` of `key`.
fn tombstone_of<'a>(key: &'a str, id: &'a str) -> Element<'a> {
    Element {
        key,
        id,
        value: b"",
    }
}

/// Encodes a new DAG node, stores its block as processed, and returns its CID.
fn store_node(links: &[Cid], delta: &Delta<'_>, effects: &mut Effects) -> Cid {
    let block = crdt_pb::encode_node(links, delta);
    let cid = crdt_pb::node_cid(&block);
    effects.put(Table::Blocks, blocks::key(&cid), blocks::row(&block, true));
    cid
}

/// Returns whether a branch of the DAG is known or suspected to be incomplete.
pub fn is_dirty(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, DIRTY_KEY)
}

/// Returns whether the stored replica is in compacted mode ([`State::is_compacted`]).
pub fn is_compacted(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, COMPACTED_KEY)
}

/// Deletes the set, the DAG and the pending batch. Also clears the list of changed keys that still
/// have to be applied to IPFS: with an empty set, the pin tracker would unpin each of those keys.
pub fn clean(transaction: &mut dyn KvWrite) -> Result<(), store::Error> {
    let tables = [
        Table::Heads,
        Table::Adds,
        Table::Tombs,
        Table::Values,
        Table::Journal,
        Table::Unfinished,
        Table::Blocks,
        Table::Merged,
        Table::Pending,
    ];
    for table in tables {
        transaction.clear(table)?;
    }

    let mut rows: Vec<Vec<u8>> = [DIRTY_KEY, COMPACTED_KEY, checkpoint::CHECKPOINT]
        .iter()
        .chain(&causal_context::ROWS)
        .map(|row| row.to_vec())
        .collect();
    for prefix in [checkpoint::ROWS, reconcile::ROWS] {
        transaction.scan(Table::Meta, prefix, None, &mut |row, _| {
            rows.push(row.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    for row in &rows {
        transaction.delete(Table::Meta, row)?;
    }

    heights::clear(transaction)?;
    conditional_add::forget(transaction)
}
