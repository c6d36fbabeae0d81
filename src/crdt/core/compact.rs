//! A history that ends: the blocks of old nodes go, their names stay.
//!
//! A lean set ([`State::is_lean`]) writes a key anew by one node that deletes the adds before, and keeps nothing of adds that
//! are dead. So a key has one row however often it was written, and a node that was merged is needed for nothing but those
//! who have not merged it. They ask for a while; a peer that comes later takes the set as a whole ([`super::take`]).

use std::ops::ControlFlow;

use store::{KvRead, Table, blocks};
use wire::crdt_pb;

use super::adds::AddRef;
use super::{Effects, Error, LEAN_KEY, Row, State, context, keys, reconcile, root};

/// Rows that are looked at in one step.
const STEP_ROWS: usize = 256;

/// Bytes of blocks that are removed in one step, about: all their elements are looked up.
const STEP_BYTES: usize = 256 * 1024;

/// The removal of old blocks.
#[derive(Debug)]
pub(super) struct Compacting {
    /// Nodes up to this height may go.
    height: u64,
    /// The last one that was looked at.
    after: Vec<u8>,
}

impl State {
    /// Whether the set is kept without what only originals need: dead adds, old blocks, several living adds of a key. Merging
    /// gives the same set either way.
    pub fn is_lean(&self) -> bool {
        self.is_lean
    }

    pub(super) fn on_lean(&mut self, is_lean: bool, effects: &mut Effects) {
        if self.is_lean == is_lean {
            return;
        }
        self.is_lean = is_lean;
        if is_lean {
            self.filling = None;
            self.reconciling = None;
            effects.put(Table::Meta, LEAN_KEY.to_vec(), Vec::new());
        } else {
            self.compacting = None;
            self.heights_before.clear();
            effects.delete(Table::Meta, LEAN_KEY.to_vec());
        }
    }

    /// Begins to remove the blocks of nodes that were there `n_kept` calls ago.
    pub(super) fn on_compact(&mut self, n_kept: usize) {
        if !self.is_lean {
            return;
        }
        self.heights_before.push_back(self.heads.max_height());
        let n_over = self.heights_before.len().saturating_sub(n_kept);
        let height = self.heights_before.drain(..n_over).next_back();
        if let Some(height) = height.filter(|_| self.compacting.is_none()) {
            self.compacting = Some(Compacting { height, after: Vec::new() });
        }
    }

    /// Looks at the next blocks.
    pub(super) fn compact_on(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        if reconcile::sweep(view, effects)? {
            return Ok(());
        }
        let Some(mut compacting) = self.compacting.take() else { return Ok(()) };
        let (mut n_rows, mut n_bytes, mut failure) = (0, 0, None);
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

    /// Removes a block, if it is old enough and nothing here goes on from it; returns how large it was.
    fn remove(
        &self,
        node: &[u8],
        row: &[u8],
        height: u64,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<usize, Error> {
        let Some(cid) = crdt_pb::cid_of_multihash(node).filter(|_| blocks::is_processed(row)) else {
            return Ok(0);
        };
        let Ok(decoded) = crdt_pb::decode_node(&row[1..]) else { return Ok(0) };
        let is_root = root::is_root(&decoded);
        let delta = decoded.delta;
        if delta.priority > height || self.heads.contains(&cid) || self.walk.has_tip(&cid) {
            return Ok(0);
        }
        if is_root {
            root::forget(node, view, effects)?;
        }
        for element in delta.elements.iter().filter(|_| !is_root) {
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
            // of several elements of one key the greatest counts from now on, as it does when a delete leaves it
            let same = delta.elements.iter().filter(|other| keys::clean(other.key) == key);
            let Some(greatest) = same.max_by_key(|other| other.value) else { continue };
            effects.put(Table::Adds, pair, AddRef::of_element(node, delta.priority, greatest).row());
        }
        effects.put(Table::Merged, node.to_vec(), context::Name { merged: 0, named: 0 }.row());
        effects.delete(Table::Blocks, node.to_vec());
        root::need(effects);
        effects.n_compacted += 1;
        Ok(row.len())
    }
}
