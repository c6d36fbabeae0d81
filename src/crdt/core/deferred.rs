//! Deferred history: the hashes of old DAG nodes that a snapshot has left out.
//!
//! The replica has merged those nodes, but knows only their digest and a height above all of them,
//! the *floor*. It cannot tell whether an unknown node below the floor is new, and merging an old
//! one again would bring back deleted pins. So the walk holds such a node back, and a snapshot
//! decides ([`super::negotiation`]).
//!
//! The replica downloads the hashes in the background. It takes them only from a replica with
//! which it has a floor in common, because every node below that floor is merged on both.

use std::collections::HashSet;

use store::meta::CRDT_DEFERRED;
use store::{KvRead, Table, blocks};

use super::causal_context::{self, MergedNode};
use super::context_digest::{self, ContextDigest, Floor};
use super::heights::{self, ListedNode, Part, Position};
use super::{Effects, Error, State, continue_if, negotiation};

/// Maximum number of nodes above the common floor. With more, the receiver must catch up first.
const MAX_NODES_ABOVE: usize = 256 * 1024;

/// The record of the nodes whose hashes are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeferredHistory {
    pub(crate) floor: u64,
    pub(crate) missing: ContextDigest,
    /// Where the download continues.
    position: Position,
}

impl DeferredHistory {
    pub(crate) fn load(view: &dyn KvRead) -> Result<Option<Self>, Error> {
        let Some(row) = view.get(Table::Meta, CRDT_DEFERRED)? else {
            return Ok(None);
        };

        let damaged = || Error::Damaged(format!("deferred history {}", hex::encode(row)));
        let (floor, rest) = row.split_first_chunk().ok_or_else(damaged)?;
        let (missing, position) = ContextDigest::split_off(rest).ok_or_else(damaged)?;
        Ok(Some(Self {
            floor: u64::from_be_bytes(*floor),
            missing,
            position: position.to_vec(),
        }))
    }
}

/// Returns the digest of the nodes whose hashes are missing.
pub(super) fn missing(view: &dyn KvRead) -> Result<ContextDigest, Error> {
    let deferred = DeferredHistory::load(view)?;
    Ok(deferred
        .map(|deferred| deferred.missing)
        .unwrap_or_default())
}

/// A request for deferred hashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HistoryRequest {
    /// The requester's floors, in descending order.
    pub(crate) floors: Vec<Floor>,
    /// The missing nodes are below this height.
    pub(crate) below: u64,
    pub(crate) position: Position,
}

/// Some deferred hashes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HistoryPage {
    pub(crate) nodes: Vec<ListedNode>,
    /// The position of the next page, or `None` after the last one.
    pub(crate) next: Option<Position>,
}

/// Returns the request for the next hashes. Returns `None` if none are missing, or while a snapshot
/// is merged.
pub(crate) fn request(view: &dyn KvRead) -> Result<Option<HistoryRequest>, Error> {
    let Some(deferred) = DeferredHistory::load(view)? else {
        return Ok(None);
    };
    if causal_context::incoming_snapshot(view)?.is_some() {
        return Ok(None);
    }

    Ok(Some(HistoryRequest {
        floors: negotiation::own_floors(0, view)?.0,
        below: deferred.floor,
        position: deferred.position,
    }))
}

/// Reads the pages of one response to a [`HistoryRequest`], all from the same view.
pub(crate) struct HistoryReader {
    part: Part,
    /// The indexed nodes from the common floor up. If a release before 0.4.0 has rewritten their
    /// rows, they also appear among the nodes without a height.
    above: HashSet<Vec<u8>>,
}

impl HistoryReader {
    /// Returns `None` if this replica lacks hashes too, or has no floor in common with the other.
    pub(crate) fn new(request: &HistoryRequest, view: &dyn KvRead) -> Result<Option<Self>, Error> {
        if DeferredHistory::load(view)?.is_some()
            || causal_context::incoming_snapshot(view)?.is_some()
        {
            return Ok(None);
        }
        let Some(floor) = context_digest::common_floor(&request.floors, view)? else {
            return Ok(None);
        };

        let mut above = HashSet::new();
        heights::scan_range(floor.height..u64::MAX, view, &mut |node, _| {
            above.insert(node.to_vec());
            continue_if(above.len() <= MAX_NODES_ABOVE)
        })?;
        if above.len() > MAX_NODES_ABOVE {
            return Ok(None);
        }

        Ok(Some(Self {
            part: Part::Below(floor.height.min(request.below)),
            above,
        }))
    }

    pub(crate) fn page(
        &self,
        position: &[u8],
        max_nodes: usize,
        view: &dyn KvRead,
    ) -> Result<HistoryPage, Error> {
        let (mut nodes, next) = heights::page(self.part, position, max_nodes, view)?;
        nodes.retain(|node| !self.above.contains(&node.hash));
        Ok(HistoryPage { nodes, next })
    }
}

impl State {
    /// Returns whether the hashes of some merged nodes are missing.
    pub(crate) const fn has_deferred(&self) -> bool {
        self.deferred_floor > 0
    }

    /// Records downloaded hashes. Ignores them while a snapshot is merged.
    pub(super) fn on_history(
        &mut self,
        page: &HistoryPage,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let deferred = DeferredHistory::load(view)?.filter(|_| self.can_merge_snapshot());
        let Some(mut deferred) = deferred else {
            return Ok(());
        };

        let mut new = HashSet::new();
        for ListedNode { hash, height } in &page.nodes {
            if !causal_context::is_merged(hash, view)? && new.insert(hash) {
                MergedNode::default().write(hash, *height, effects);
                deferred.missing -= ContextDigest::of(hash);
            }
        }
        self.mark_processed(|cid| Ok(new.contains(&blocks::key(cid))), effects)?;
        self.walk.persist_tips(effects);

        // Local nodes that no head leads to, such as the chunks of an interrupted checkpoint, were
        // subtracted although the sender lacks them. The count then ends below zero.
        let is_past_zero = deferred.missing.n_nodes.cast_signed() <= 0;
        if page.next.is_none() && is_past_zero {
            deferred.missing = ContextDigest::default();
        }

        deferred.position = page.next.clone().unwrap_or_default();
        self.store_deferred(&deferred, effects);
        Ok(())
    }

    /// Records which hashes are missing after a snapshot. `sender` is the sender's floor, and
    /// `unshared` has the local nodes below it that the sender lacks.
    pub(super) fn defer_below(
        &mut self,
        deferred_floor: u64,
        sender: Floor,
        unshared: ContextDigest,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let before = DeferredHistory::load(view)?;
        let own = context_digest::floor_at(sender.height, view)?.below;
        let present = own - missing(view)? - unshared;
        let missing = sender.below - present;

        let is_unchanged = |before: &DeferredHistory| before.floor == deferred_floor;
        let position = before.filter(is_unchanged).map(|before| before.position);
        let deferred = DeferredHistory {
            floor: deferred_floor,
            missing,
            position: position.unwrap_or_default(),
        };
        self.store_deferred(&deferred, effects);
        Ok(())
    }

    fn store_deferred(&mut self, deferred: &DeferredHistory, effects: &mut Effects) {
        if deferred.missing == ContextDigest::default() {
            return self.end_deferral(effects);
        }

        let mut row = deferred.floor.to_be_bytes().to_vec();
        row.extend(deferred.missing.to_bytes());
        row.extend(&deferred.position);
        effects.put(Table::Meta, CRDT_DEFERRED.to_vec(), row);
        self.deferred_floor = deferred.floor;
    }

    /// Records that no hash is missing, and lets the walk continue with the nodes that it has held
    /// back.
    pub(super) fn end_deferral(&mut self, effects: &mut Effects) {
        effects.delete(Table::Meta, CRDT_DEFERRED.to_vec());
        if std::mem::take(&mut self.deferred_floor) > 0 {
            self.walk.resume_all();
        }
    }
}
