//! What the receiver of a snapshot knows about the sender's causal context.
//!
//! The sender lists the nodes of the agreed [`Scope`]. The receiver then marks its other nodes of
//! that scope as *unshared*. The sender has merged all remaining nodes of the receiver, except
//! those written meanwhile.

use std::collections::HashMap;

use store::{KvRead, Table};
use wire::crdt_pb::{self, cid_of_multihash};

use super::causal_context::{self, MergedNode};
use super::context_digest::{ContextDigest, Summary};
use super::deferred::HistoryPage;
use super::heights::ListedNode;
use super::negotiation::{Scope, Terms};
use super::{Effects, Error, State, Write};

/// A step that adds to the causal context. All but [`ContextStep::History`] are parts of a
/// snapshot, and come in this order after `Step::Begin`.
#[derive(Debug)]
pub(crate) enum ContextStep {
    /// Sets the terms. Check [`State::accepts`] first.
    Agree(Terms),
    /// Nodes that the sender has merged.
    Listed(Vec<ListedNode>),
    /// With [`Scope::AboveCommon`], the local nodes from the floor up.
    Local(Vec<ListedNode>),
    /// Hashes that an earlier snapshot has deferred.
    History(HistoryPage),
}

/// The in-memory knowledge about the sender of the incoming snapshot.
#[derive(Debug, Default)]
pub(super) struct SenderContext {
    terms: Terms,
    /// The height of each node that this replica has written since the snapshot began.
    made: HashMap<Vec<u8>, u64>,
    /// Both replicas have merged every unknown node below this height, as far as any add tells.
    assumed_below: u64,
    /// Whether any node has been listed.
    pub(super) has_listed: bool,
}

impl SenderContext {
    /// Notes the nodes that a local write has created.
    pub(super) fn note_made(&mut self, effects: &Effects) {
        for write in &effects.writes {
            if let Write::Put(Table::Blocks, node, row) = write
                && let Ok(decoded) = crdt_pb::decode_node(&row[1..])
            {
                self.made.insert(node.clone(), decoded.delta.priority);
            }
        }
    }

    /// Returns whether the sender has merged a node.
    pub(super) fn has(&self, node: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
        if let Some(is_merged) = causal_context::listing(node, view)? {
            return Ok(is_merged);
        }
        if self.terms.scope == Scope::All || self.made.contains_key(node) {
            return Ok(false);
        }
        causal_context::is_merged(node, view)
    }

    /// Returns whether the sender has merged the node of a local add of this height. The node may
    /// be a deferred one.
    pub(super) fn has_add(
        &self,
        node: &[u8],
        height: u64,
        view: &dyn KvRead,
    ) -> Result<bool, store::Error> {
        let is_deferred = height < self.assumed_below && !self.made.contains_key(node);
        Ok(is_deferred || self.has(node, view)?)
    }

    /// Returns whether this replica has merged every node of this height that the sender had when
    /// the snapshot began, although it may lack their hashes.
    pub(super) fn is_deferred_on_both(&self, height: u64) -> bool {
        matches!(self.terms.scope, Scope::AboveCommon(_)) && height < self.assumed_below
    }
}

impl State {
    /// Returns whether a snapshot can be merged on these terms. That is not so if it is unknown
    /// whether the sender's floor covers a local write.
    pub(crate) fn accepts(&self, terms: Terms) -> bool {
        match terms.scope {
            Scope::All => self.deferred_floor == 0,
            Scope::AboveCommon(_) => true,
            Scope::AboveDeferred(floor) => {
                let mut heights = self.sender.made.values();
                heights.all(|height| *height >= floor.height)
            }
        }
    }

    /// Handles a step, as [`State::handle`] does with an event.
    pub(crate) fn handle_context(
        &mut self,
        step: &ContextStep,
        view: &dyn KvRead,
    ) -> Result<Effects, Error> {
        let mut effects = Effects::default();
        match step {
            ContextStep::History(page) => self.on_history(page, view, &mut effects)?,
            _ if !self.is_merging_snapshot() => {
                return Err(Error::Damaged("no set is being taken".into()));
            }
            ContextStep::Agree(terms) => self.on_agree(*terms),
            ContextStep::Local(nodes) => {
                for ListedNode { hash, height } in nodes {
                    if causal_context::listing(hash, view)?.is_none() {
                        self.list_node(hash, *height, true, view, &mut effects)?;
                    }
                }
            }
            ContextStep::Listed(nodes) => {
                for ListedNode { hash, height } in nodes {
                    self.list_node(hash, *height, false, view, &mut effects)?;
                }
            }
        }
        self.finish(effects, view)
    }

    fn on_agree(&mut self, terms: Terms) {
        self.sender.terms = terms;
        match terms.scope {
            Scope::All => {}
            Scope::AboveCommon(floor) => {
                // The lower ones were written before the proposal, so the floor covers them.
                self.sender.made.retain(|_, height| *height >= floor.height);
                self.sender.assumed_below = self.deferred_floor.min(floor.height);
            }
            Scope::AboveDeferred(floor) => self.sender.assumed_below = floor.height,
        }
    }

    /// Records whether the sender has merged a node.
    fn list_node(
        &mut self,
        node: &[u8],
        height: Option<u64>,
        is_unshared: bool,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if cid_of_multihash(node).is_none() {
            return Err(Error::Damaged(format!(
                "{} is the name of no node",
                hex::encode(node)
            )));
        }

        let listed_in = causal_context::last_snapshot(view)?.wrapping_add(1);
        let known = causal_context::merged_node(node, view)?;
        let merged = MergedNode {
            merged_in: known.map_or(listed_in, |known| known.merged_in),
            listed_in,
            is_unshared,
            has_height: known.is_some_and(|known| known.has_height),
        };

        // A row without a height would hide the height that the node's block states.
        let block = store::blocks::get(view, node)?.filter(|_| height.is_none());
        let decoded = block.and_then(|block| crdt_pb::decode_node(block.data).ok());
        let height = height.or(decoded.map(|decoded| decoded.delta.priority));

        merged.write(node, height, effects);
        self.sender.has_listed = true;
        Ok(())
    }

    /// Completes the causal context at the end of a snapshot.
    pub(super) fn finish_context(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let sender = std::mem::take(&mut self.sender);
        let mut unknown_below = sender.terms.unknown_below;

        match sender.terms.scope {
            Scope::All => self.end_deferral(effects),
            Scope::AboveCommon(_) if self.deferred_floor == 0 => {}
            Scope::AboveCommon(floor) => {
                let unshared = ContextDigest::default();
                self.defer_below(self.deferred_floor, floor, unshared, view, effects)?;
            }
            Scope::AboveDeferred(floor) => {
                let mut unshared = ContextDigest::default();
                for (node, height) in &sender.made {
                    if *height < floor.height {
                        unshared += ContextDigest::of(node);
                    }
                }
                self.defer_below(floor.height, floor, unshared, view, effects)?;
                unknown_below = unknown_below.max(floor.height);
            }
        }

        let mut summary = Summary::load(view)?;
        summary.unknown_below = summary.unknown_below.max(unknown_below);
        summary.store(effects);
        Ok(())
    }
}
