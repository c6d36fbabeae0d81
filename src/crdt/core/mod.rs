//! The CRDT itself: an add-wins set over a Merkle DAG, as go-ds-crdt 0.6.8 keeps it.
//!
//! ```text
//!   Event ──▶ State::handle(event, view) ──▶ Effects: writes, changes of keys, blocks to fetch
//! ```
//!
//! The core never reads a clock, never waits, never touches a socket or a disk: it reads through the snapshot it is
//! given and answers with effects. Its caller applies the writes before the next event, in order, and notifies
//! about the changes only when the writes are durable. One call merges at most one node; while
//! [`Effects::more`] is set, [`Event::Continue`] follows.
//!
//! Invariants:
//! - A node that is marked processed has its block, its adds and its tombstones in the same transaction.
//! - A node written here names all heads as its parents and becomes the only head.
//! - What [`Table::Journal`] holds is what the pending batch holds.

mod adds;
mod batch;
mod compact;
#[cfg(test)]
mod compaction_tests;
mod context;
mod fill;
#[cfg(test)]
mod goldens;
mod heads;
pub mod keys;
pub mod prune;
mod reconcile;
mod repair;
mod root;
mod set;
pub mod share;
#[cfg(test)]
mod sim;
mod stand_in;
pub mod take;
#[cfg(test)]
mod tests;
mod walk;

use std::collections::VecDeque;
use std::ops::ControlFlow;

use cluster_compat::types::Cid;
use store::{KvRead, KvWrite, Table, blocks};
use wire::crdt_pb;
use wire::crdt_pb::{Delta, Element};

pub use self::adds::Add;
use self::batch::Batch;
pub use self::batch::MAX_BATCHED_VALUE_BYTES;
use self::compact::Compacting;
pub use self::context::is_merged;
use self::fill::Fill;
pub use self::heads::Heads;
use self::reconcile::Reconciling;
pub use self::reconcile::fetch_tip as reconcile_tip;
use self::repair::{Dirt, Repair};
use self::root::Rooting;
pub use self::root::is_needed as needs_root;
pub use self::set::Row;
pub use self::stand_in::{Replacement, split_into_nodes, unsettled};
use self::take::{SplitEntry, Step, Taking};
use self::walk::Walk;

/// Set while a branch of the DAG is known to be incomplete, in [`Table::Meta`].
const DIRTY_KEY: &[u8] = store::meta::CRDT_DIRTY;

/// Set while the set is lean ([`State::is_lean`]), in [`Table::Meta`].
const LEAN_KEY: &[u8] = store::meta::CRDT_COMPACTED;

/// The row of [`DIRTY_KEY`] where [`Table::Unfinished`] lists what is missing.
const UNFINISHED: &[u8] = b"unfinished";

/// Longest delta of a node that is written here. The rest of a bitswap message is left for the links.
const MAX_DELTA_BYTES: usize = crdt_pb::MAX_VALUE_BYTES + (16 << 10);

/// Bytes of tombstones in each of the nodes that a longer delta is split into.
const SPLIT_TOMBSTONE_BYTES: usize = 512 << 10;

/// Why an event could not be handled. The state is to be loaded again.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A stored row makes no sense.
    #[error("damaged CRDT store: {0}")]
    Damaged(String),
    /// A node that was merged has lost its block.
    #[error("damaged CRDT store: the block of node {0} is missing")]
    MissingBlock(String),
    /// A block is no node.
    #[error("error decoding CRDT node: {0}")]
    Node(String),
}

/// Something that happened.
#[derive(Debug)]
pub enum Event<'a> {
    /// Write a key, in a node of its own.
    Put {
        /// See [`keys`].
        key: &'a str,
        /// Any bytes.
        value: &'a [u8],
    },
    /// Delete a key, in a node of its own; no node where there is nothing to delete.
    Delete {
        /// See [`keys`].
        key: &'a str,
    },
    /// Add a write (`Some`) or a delete to the pending batch, which is committed first where it grows too large.
    Queue {
        /// See [`keys`].
        key: &'a str,
        /// The value to write.
        value: Option<&'a [u8]>,
        /// Whether the item must survive a restart before the commit. Where it need not, a delete that has nothing
        /// to delete adds nothing.
        is_journalled: bool,
    },
    /// Write other values for keys that still have those that were read, in a node of their own.
    Replace(&'a [Replacement<'a>]),
    /// The same for a user's edit, which wins over concurrent replacements.
    Edit {
        /// The new value and the one it replaces.
        item: Replacement<'a>,
        /// Whether it also wins over a concurrent delete.
        survives_deletes: bool,
    },
    /// Make right what a replacement has done to a key that was deleted or written elsewhere at the same time.
    Settle {
        /// See [`keys`].
        key: &'a str,
    },
    /// Make a node of the pending batch.
    Commit,
    /// A trusted peer announced these heads, in one message.
    Announced(&'a [Cid]),
    /// A block that was to be fetched, whose hash has been checked.
    Block {
        /// Its CID.
        cid: Cid,
        /// Its bytes.
        data: Vec<u8>,
    },
    /// A block that was to be fetched cannot be had.
    Unavailable(Cid),
    /// Go on with what is left; follows [`Effects::more`].
    Continue,
    /// Try again what could not be had, and walk the whole DAG if it was marked dirty.
    Repair,
    /// Note that the DAG has to be walked, or that it is whole.
    MarkDirty(bool),
    /// A part of the set of another replica, which is taken as a whole. From its first to its last step nodes of others
    /// have to wait: no event but writes may come between.
    Take(Step<'a>),
    /// Keep the set without what only originals need, or with it ([`State::is_lean`]).
    Lean(bool),
    /// Remove the blocks of nodes that were there so many of these events ago, where the set is lean.
    Compact(usize),
    /// Make a root that carries the whole set, for originals ([`needs_root`]).
    Root,
    /// Remove superseded adds that every member has confirmed.
    Prune(&'a prune::Plan),
    /// Correct what Go peers still hold of the history behind the latest root. These are the heads that they announced.
    Reconcile(&'a [Cid]),
}

/// One change of a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// Add or replace.
    Put(Table, Vec<u8>, Vec<u8>),
    /// Remove.
    Delete(Table, Vec<u8>),
}

/// A key whose value has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// This became the current value: an element, or what is left after a tombstone.
    Put {
        /// The key.
        key: String,
        /// Its value.
        value: Vec<u8>,
        /// The value before, if there was any.
        before: Option<Vec<u8>>,
    },
    /// No value is left.
    Deleted {
        /// The key.
        key: String,
    },
}

impl Change {
    /// The key.
    pub fn key(&self) -> &str {
        match self {
            Self::Put { key, .. } | Self::Deleted { key } => key,
        }
    }
}

/// What is to be done, in this order: writes, then (when durable) changes and fetches.
#[derive(Debug, Default)]
pub struct Effects {
    /// Rows, in order; one transaction.
    pub writes: Vec<Write>,
    /// Keys, in order.
    pub changes: Vec<Change>,
    /// Blocks to get; each is answered by [`Event::Block`] or [`Event::Unavailable`].
    pub fetch: Vec<Fetch>,
    /// The node this event made.
    pub made: Option<Cid>,
    /// Something is left to do: send [`Event::Continue`].
    pub more: bool,
    /// Nodes that were left out, and why, for the log.
    pub skipped: Vec<(Cid, Error)>,
    /// Nodes that are given up for now: those that could not be had, or not be read.
    pub given_up: Vec<Fetch>,
    /// A node of another peer that was merged.
    pub merged: Option<Cid>,
    /// Of each replacement, whether it was written.
    pub replaced: Vec<bool>,
    /// Keys whose value may be a replacement's that should not count: [`Event::Settle`] looks.
    pub unsettled: Vec<String>,
    /// Up to which key the rows of another replica were joined, where that is not all of them.
    pub joined: Option<String>,
    /// The set of another replica was taken whole: the heads may have changed.
    pub is_taken: bool,
    /// Blocks that were removed.
    pub n_compacted: usize,
    /// Superseded adds that were removed.
    pub n_pruned: usize,
    /// Keys that were corrected for Go peers.
    pub n_reconciled: usize,
}

/// A block to get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fetch {
    /// Its CID.
    pub cid: Cid,
    /// The announced head it lies beneath: the peer that announced that may have it.
    pub tip: Cid,
}

impl Effects {
    fn put(&mut self, table: Table, key: Vec<u8>, value: Vec<u8>) {
        self.writes.push(Write::Put(table, key, value));
    }

    fn delete(&mut self, table: Table, key: Vec<u8>) {
        self.writes.push(Write::Delete(table, key));
    }

    /// The keys whose adds the writes change; some may come several times.
    pub fn touched(&self) -> impl Iterator<Item = String> {
        self.writes.iter().filter_map(|write| {
            let (Write::Put(table, key, _) | Write::Delete(table, key)) = write;
            match table {
                Table::Values => String::from_utf8(key.clone()).ok(),
                Table::Adds | Table::Tombs => keys::id_of_pair(keys::split_pair(key)?.0),
                _ => None,
            }
        })
    }

    /// Performs the writes.
    pub fn apply(&self, transaction: &mut dyn KvWrite) -> Result<(), store::Error> {
        for write in &self.writes {
            match write {
                Write::Put(table, key, value) => transaction.put(*table, key, value)?,
                Write::Delete(table, key) => {
                    transaction.delete(*table, key)?;
                }
            }
        }
        Ok(())
    }
}

/// What the core remembers between events; all but the walks under way is in the store too.
#[derive(Debug)]
pub struct State {
    heads: Heads,
    batch: Batch,
    walk: Walk,
    repair: Option<Repair>,
    taking: Taking,
    filling: Option<Fill>,
    compacting: Option<Compacting>,
    /// Greatest heights at the last times that old blocks were to be removed.
    heights_before: VecDeque<u64>,
    rooting: Option<Rooting>,
    reconciling: Option<Reconciling>,
    split: SplitEntry,
    /// Whether it knows nothing but nodes, as originals do.
    #[cfg(test)]
    pub(super) is_original: bool,
    /// Whether nothing is kept that only originals need: see [`State::is_lean`].
    is_lean: bool,
}

impl State {
    /// Reads the state, the batch that was pending when it was last written, and the walks that were under way:
    /// [`Event::Continue`] resumes them.
    pub fn load(view: &dyn KvRead) -> Result<Self, Error> {
        let (heads, walk) = (Heads::load(view)?, Walk::load(view)?);
        let taking = Taking::load(view)?;
        let mut state = Self {
            heads,
            batch: Batch::default(),
            walk,
            repair: None,
            taking,
            filling: None,
            compacting: None,
            heights_before: VecDeque::new(),
            rooting: None,
            reconciling: None,
            split: SplitEntry::default(),
            #[cfg(test)]
            is_original: false,
            is_lean: view.has(Table::Meta, LEAN_KEY)?,
        };
        state.batch.resume(state.is_lean, view)?;
        Ok(state)
    }

    /// The current heads.
    pub fn heads(&self) -> &Heads {
        &self.heads
    }

    /// Whether the pending batch writes a key.
    pub(super) fn has_pending_write(&self, key: &str) -> bool {
        self.batch.has_write_of(key)
    }

    /// Items of the pending batch.
    pub fn n_pending(&self) -> usize {
        self.batch.n_items()
    }

    /// Nodes that are known, not processed, and could not be had: [`Event::Repair`] tries them again.
    pub fn n_stalled(&self) -> usize {
        self.walk.n_stalled()
    }

    /// Nodes that are known to lie below processed ones and are not processed yet.
    pub fn n_unfinished(&self) -> usize {
        self.walk.n_unfinished()
    }

    /// Whether any node is known that is to be processed.
    pub fn is_walking(&self) -> bool {
        self.walk.has_claims()
    }

    /// Whether [`Event::Continue`] has something to do.
    pub fn has_more(&self) -> bool {
        match self.taking {
            Taking::Yes => false,
            Taking::Sweeping(_) => true,
            Taking::No => {
                self.walk.has_ready()
                    || self.repair.is_some()
                    || self.compacting.is_some()
                    || self.rooting.is_some()
                    || self.reconciling.as_ref().is_some_and(Reconciling::has_more)
                    || self.filling.as_ref().is_some_and(Fill::has_more)
            }
        }
    }

    /// Handles an event, given the rows as all effects before have left them.
    pub fn handle(&mut self, event: Event<'_>, view: &dyn KvRead) -> Result<Effects, Error> {
        let mut effects = Effects::default();
        match event {
            Event::Put { key, value } => {
                let before = if self.is_lean { set::living_ids(key, view)? } else { Vec::new() };
                let tombstones = before.iter().map(|id| Element { key, id, value: b"" }).collect();
                let elements = vec![Element { key, id: "", value }];
                self.make_node(Delta { elements, tombstones, priority: 0 }, view, &mut effects)?;
            }
            Event::Delete { key } => self.on_delete(key, view, &mut effects)?,
            // nothing to delete, in a batch that is made in one go: as [`Event::Delete`]
            Event::Queue { key, value: None, is_journalled: false } if !self.has_living(key, view)? => {}
            Event::Queue { key, value, is_journalled } => {
                self.batch.add(key, value, is_journalled, self.is_lean, view, &mut effects)?;
                if self.batch.is_too_large() {
                    self.on_commit(view, &mut effects)?;
                }
            }
            Event::Replace(items) => self.on_replace(items, Some(0), view, &mut effects)?,
            Event::Edit { item, survives_deletes } => {
                self.on_replace(&[item], (!survives_deletes).then_some(1), view, &mut effects)?;
            }
            Event::Settle { key } => self.on_settle(key, view, &mut effects)?,
            Event::Commit => self.on_commit(view, &mut effects)?,
            Event::Announced(cids) => {
                self.on_announced(cids, view)?;
                self.walk_on(view, &mut effects)?;
            }
            Event::Block { cid, data } => {
                if self.is_filling(&cid) {
                    self.fill(cid, &data, view, &mut effects)?;
                }
                self.reconcile_block(&cid, &data, &mut effects);
                self.walk.on_block(cid, data);
                self.walk_on(view, &mut effects)?;
            }
            Event::Unavailable(cid) => {
                if self.is_filling(&cid) {
                    self.fill_without(&cid, view, &mut effects)?;
                }
                self.reconcile_without(cid);
                self.on_unavailable(cid, &mut effects);
            }
            Event::Continue => self.go_on(view, &mut effects)?,
            Event::Repair => {
                self.retry_reconciling();
                self.on_repair();
            }
            Event::MarkDirty(true) => self.walk.set_dirt(Dirt::Marked, &mut effects),
            Event::MarkDirty(false) => self.walk.set_dirt(Dirt::None, &mut effects),
            Event::Lean(is_lean) => self.on_lean(is_lean, &mut effects),
            Event::Root => self.on_root(),
            Event::Prune(plan) => self.on_prune(plan, view, &mut effects)?,
            Event::Reconcile(heads) => self.on_reconcile(heads, view, &mut effects)?,
            Event::Compact(n_kept) => self.on_compact(n_kept),
            Event::Take(step) => self.on_step(&step, view, &mut effects)?,
        }
        self.note_for_root(&effects);
        effects.more = self.has_more();
        Ok(effects)
    }

    /// One step of what is most urgent.
    fn go_on(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        if self.sweep_on(view, effects)? || self.is_taking() {
            Ok(())
        } else if self.walk.has_ready() {
            self.walk_on(view, effects)
        } else if self.repair.is_some() {
            self.repair_on(view, effects)
        } else if self.rooting.is_some() {
            self.root_on(view, effects)
        } else if self.compacting.is_some() {
            self.compact_on(view, effects)
        } else if self.reconciling.as_ref().is_some_and(Reconciling::has_more) {
            self.reconcile_on(view, effects)
        } else {
            self.fill_on(view, effects)
        }
    }

    fn on_delete(&mut self, key: &str, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        let mut ids = set::living_ids(key, view)?;
        if ids.is_empty() {
            return Ok(());
        }
        ids.extend(root::aliases(key, view)?);
        let tombstones = ids.iter().map(|id| Element { key, id, value: b"" }).collect();
        self.make_node(Delta { tombstones, ..Delta::default() }, view, effects)
    }

    fn has_living(&self, key: &str, view: &dyn KvRead) -> Result<bool, Error> {
        Ok(self.batch.has_write_of(key) || !set::living_ids(key, view)?.is_empty())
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

    /// Writes a node over all heads; it becomes the only one. Tombstones that would make it too large to fetch go into a
    /// chain of nodes below it.
    fn make_node(
        &mut self,
        mut delta: Delta<'_>,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let mut parents = self.heads.list();
        // heights come from other peers as they like; the reference wraps around too
        delta.priority = self.heads.max_height().wrapping_add(1);
        let mut top = delta.clone();
        let mut n_bytes = top.encoded_len();
        while n_bytes > MAX_DELTA_BYTES && !top.tombstones.is_empty() {
            let (mut tombstones, rest) = (Vec::new(), n_bytes.saturating_sub(SPLIT_TOMBSTONE_BYTES));
            while let Some(tombstone) = top.tombstones.pop_if(|_| n_bytes > rest) {
                n_bytes -= tombstone.encoded_len();
                tombstones.push(tombstone);
            }
            let below = Delta { elements: Vec::new(), tombstones, priority: top.priority };
            parents = vec![store_node(&parents, &below, effects)];
            top.priority = top.priority.wrapping_add(1);
        }
        delta.priority = top.priority;
        let cid = store_node(&parents, &top, effects);
        set::merge(&delta, &blocks::key(&cid), self.is_lean, view, effects)?;
        self.replace_heads(cid, delta.priority, effects);
        Ok(())
    }

    /// Makes a node that was written here the only head.
    fn replace_heads(&mut self, cid: Cid, height: u64, effects: &mut Effects) {
        for head in self.heads.list() {
            self.heads.remove(&head, effects);
        }
        self.heads.add(cid, height, effects);
        effects.made = Some(cid);
    }
}

/// Stores the block of a new node as processed.
fn store_node(links: &[Cid], delta: &Delta<'_>, effects: &mut Effects) -> Cid {
    let block = crdt_pb::encode_node(links, delta);
    let cid = crdt_pb::node_cid(&block);
    effects.put(Table::Blocks, blocks::key(&cid), blocks::row(&block, true));
    cid
}

/// Whether a branch of the DAG is known to be incomplete.
pub fn is_dirty(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, DIRTY_KEY)
}

/// Whether the set is kept without what only originals need.
pub fn is_lean(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, LEAN_KEY)
}

/// Removes the whole CRDT: its set, its DAG, its pending batch, and what the tracker had to do about them, which would
/// read as unpins.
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
    let mut rows: Vec<Vec<u8>> = [DIRTY_KEY, LEAN_KEY, root::CHECKPOINT]
        .iter()
        .chain(&context::ROWS)
        .map(|row| row.to_vec())
        .collect();
    for prefix in [root::ROWS, reconcile::ROWS] {
        transaction.scan(Table::Meta, prefix, None, &mut |row, _| {
            rows.push(row.to_vec());
            ControlFlow::Continue(())
        })?;
    }
    rows.iter().try_for_each(|row| transaction.delete(Table::Meta, row).map(drop))?;
    stand_in::forget(transaction)
}
