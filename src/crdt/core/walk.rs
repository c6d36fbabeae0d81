//! The DAG walk: fetches and merges the ancestors of announced heads.
//!
//! A walk starts at a *tip*, an announced head that is not merged yet. It *claims* each parent that
//! is neither merged nor claimed by another walk. If the walk reaches a local head, the tip
//! replaces that head. If it reaches a merged or claimed node, or a node without parents, the tip
//! becomes an additional head. Nodes are merged newest first, so a tip's delta is visible before
//! its ancestors have arrived.
//!
//! ```text
//!   announced ─▶ ready ─▶ merged ─▶ its parents are claimed ─▶ ready …
//!                 │  ▲
//!                 ▼  │ block
//!              waiting ──unavailable──▶ stalled ──announced again, repair──▶ ready
//! ```
//!
//! A node below [deferred history](super::deferred) is *held back* instead of being merged. It
//! counts as stalled.
//!
//! Claims are stored in [`Table::Unfinished`] in the transaction that merges the child, so a walk
//! resumes after a restart. A tip that was never fetched is not stored, because its peer will
//! announce it again.

use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::{ControlFlow, Range};

use cluster_types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;

use super::damage::DagDamage;
use super::{Effects, Error, Fetch, State, causal_context, checkpoint, set};

/// Maximum number of announced heads that are being fetched at once. Further heads are ignored
/// until they are announced again.
const MAX_UNFETCHED_TIPS: usize = 1024;

/// Maximum number of nodes that a request for a snapshot names as wanted.
const MAX_WANTED: usize = 256;

/// Tag of the [`Table::Unfinished`] row for a tip (the announced head at which a walk started); the
/// tip's CID follows. The value is its height (8 bytes, big endian) and one byte that says whether
/// it has become a local head.
const TIP: u8 = b't';

/// Tag of the [`Table::Unfinished`] row for a DAG node that still has to be merged; the node's CID
/// follows. The value is the CID of the announced head that led to the node.
const CLAIM: u8 = b'c';

#[derive(Debug, Default)]
pub(super) struct Walk {
    /// Maps each DAG node that is waiting to be merged to its tip, the announced head that led to
    /// it. An unmerged tip maps to itself.
    claims: HashMap<Cid, Cid>,
    /// Announced heads that have been merged but still have unmerged ancestors.
    tips: HashMap<Cid, Tip>,
    /// Unmerged DAG nodes to load or fetch next.
    ready: VecDeque<Cid>,
    /// Fetched blocks that are waiting to be merged.
    fetched: VecDeque<(Cid, Vec<u8>)>,
    /// Unmerged DAG nodes whose block is being fetched.
    waiting: HashSet<Cid>,
    /// Unmerged DAG nodes whose block no peer served.
    stalled: HashSet<Cid>,
    /// Unmerged DAG nodes that may be among the deferred ones.
    held: HashSet<Cid>,
    /// Heads that other peers announced while this replica had none. They become local heads as
    /// soon as they are merged, without waiting for their ancestors.
    adopted: HashSet<Cid>,
    n_unfetched_tips: usize,
    pub(super) damage: DagDamage,
}

#[derive(Debug, Clone, Copy)]
struct Tip {
    /// The DAG height that the announced head states for itself. If it is 0, the height of the
    /// ancestor being merged is used instead.
    height: u64,
    /// The lowest height that the walk has merged since the start of the peer, or 0 if none.
    lowest: u64,
    /// Whether the announced head has become a local head at some point. A descendant may have
    /// replaced it since.
    is_promoted: bool,
    n_claims: usize,
    /// The value of `is_promoted` as last written to the database, or `None` if this announced head
    /// has no row yet.
    stored: Option<bool>,
}

impl Tip {
    fn height_at(&self, priority: u64) -> u64 {
        if self.height == 0 {
            priority
        } else {
            self.height
        }
    }

    fn row(&self) -> Vec<u8> {
        let mut row = self.height.to_be_bytes().to_vec();
        row.push(u8::from(self.is_promoted));
        row
    }
}

fn row_key(kind: u8, cid: &Cid) -> Vec<u8> {
    let mut key = vec![kind];
    key.extend_from_slice(&cid.to_bytes());
    key
}

impl Walk {
    /// Loads the interrupted DAG traversals from the database, and queues all nodes that they still
    /// have to merge.
    pub(super) fn load(view: &dyn KvRead) -> Result<Self, Error> {
        let mut walk = Self {
            damage: DagDamage::load(view)?,
            ..Self::default()
        };

        let mut damaged = None;
        view.scan(
            Table::Unfinished,
            b"",
            None,
            &mut |key, row| match walk.load_row(key, row) {
                Some(()) => ControlFlow::Continue(()),
                None => {
                    damaged = Some(hex::encode(key));
                    ControlFlow::Break(())
                }
            },
        )?;
        if let Some(key) = damaged {
            return Err(Error::Damaged(format!(
                "unfinished walk {key} cannot be read"
            )));
        }

        for tip in walk.claims.values() {
            match walk.tips.get_mut(tip) {
                Some(tip) => tip.n_claims += 1,
                None => {
                    return Err(Error::Damaged(format!(
                        "the tip {tip} of an unfinished walk is missing"
                    )));
                }
            }
        }

        walk.ready = walk.claims.keys().copied().collect();
        walk.ready.make_contiguous().sort_unstable();
        Ok(walk)
    }

    fn load_row(&mut self, key: &[u8], row: &[u8]) -> Option<()> {
        let (kind, cid) = key.split_first()?;
        let cid = Cid::try_from(cid).ok()?;
        if *kind == CLAIM {
            self.claims.insert(cid, Cid::try_from(row).ok()?);
            return Some(());
        }

        let (height, rest) = row.split_first_chunk::<8>()?;
        let height = u64::from_be_bytes(*height);
        let is_promoted = rest == [1];
        let tip = Tip {
            height,
            lowest: 0,
            is_promoted,
            n_claims: 0,
            stored: Some(is_promoted),
        };
        self.tips.insert(cid, tip);
        Some(())
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty() || !self.fetched.is_empty()
    }

    pub(super) fn has_claims(&self) -> bool {
        !self.claims.is_empty()
    }

    /// Returns the number of unmerged DAG nodes whose block no peer served.
    pub(super) fn n_stalled(&self) -> usize {
        self.stalled.len()
    }

    /// Returns the number of DAG nodes that are waiting to be merged, excluding announced heads
    /// that have not been fetched yet.
    pub(super) fn n_unfinished(&self) -> usize {
        let is_tip = |cid: &&Cid| self.claims.get(cid) == Some(cid);
        self.claims.len() - self.n_unfetched_tips + self.held.iter().filter(is_tip).count()
    }

    /// Returns the greatest height of a merged tip, or 0 if there is none.
    pub(super) fn max_height(&self) -> u64 {
        self.tips.values().map(|tip| tip.height).max().unwrap_or(0)
    }

    /// Queues a fetched block for merging. A block that no DAG traversal is waiting for is dropped.
    pub(super) fn on_block(&mut self, cid: Cid, data: Vec<u8>) {
        if self.waiting.remove(&cid) {
            self.fetched.push_back((cid, data));
        }
    }

    fn is_claimed(&self, cid: &Cid) -> bool {
        self.claims.contains_key(cid)
    }

    /// Queues all DAG nodes whose fetch has failed to be fetched again.
    pub(super) fn resume_all(&mut self) {
        let mut stalled: Vec<Cid> = self.stalled.drain().collect();
        stalled.sort_unstable();
        self.ready.extend(stalled);
    }

    fn resume_below(&mut self, tip: &Cid) {
        let claims = &self.claims;
        let mut stalled: Vec<Cid> = self
            .stalled
            .extract_if(|cid| claims.get(cid) == Some(tip))
            .collect();
        stalled.sort_unstable();
        self.ready.extend(stalled);
    }

    /// Records that the DAG node `cid` must be merged as an ancestor of the announced head `tip`.
    fn claim(&mut self, cid: Cid, tip: &Cid, effects: &mut Effects) {
        effects.put(Table::Unfinished, row_key(CLAIM, &cid), tip.to_bytes());
        if let Some(state) = self.tips.get_mut(tip) {
            state.n_claims += 1;
        }
        self.claims.insert(cid, *tip);
    }

    /// Moves the unmerged ancestors of the announced head `old` to the DAG traversal that started
    /// at `new`, a descendant of `old`.
    fn transfer_claims(&mut self, old: &Cid, new: &Cid, effects: &mut Effects) {
        let Some(tip) = self.tips.remove(old) else {
            return;
        };
        if tip.stored.is_some() {
            effects.delete(Table::Unfinished, row_key(TIP, old));
        }

        for (cid, tip) in self.claims.iter_mut().filter(|(_, tip)| *tip == old) {
            effects.put(Table::Unfinished, row_key(CLAIM, cid), new.to_bytes());
            *tip = *new;
        }
        if let Some(state) = self.tips.get_mut(new) {
            state.n_claims += tip.n_claims;
        }
    }

    /// Stops tracking a DAG node as pending, because it has been merged from its block or through a
    /// snapshot.
    fn release(&mut self, cid: &Cid, effects: &mut Effects) {
        let Some(tip) = self.claims.remove(cid) else {
            return;
        };
        self.held.remove(cid);
        if tip == *cid {
            self.n_unfetched_tips -= 1;
            return;
        }

        effects.delete(Table::Unfinished, row_key(CLAIM, cid));
        if let Some(state) = self.tips.get_mut(&tip) {
            state.n_claims -= 1;
        }
    }

    /// Stores an announced head that still has unmerged ancestors, or deletes its row if all of
    /// them are merged.
    fn persist_tip(&mut self, tip: &Cid, effects: &mut Effects) {
        let Some(state) = self.tips.get_mut(tip) else {
            return;
        };
        if state.n_claims > 0 {
            if state.stored != Some(state.is_promoted) {
                state.stored = Some(state.is_promoted);
                effects.put(Table::Unfinished, row_key(TIP, tip), state.row());
            }
            return;
        }

        if state.stored.is_some() {
            effects.delete(Table::Unfinished, row_key(TIP, tip));
        }
        self.tips.remove(tip);
    }

    pub(super) fn set_damage(&mut self, damage: DagDamage, effects: &mut Effects) {
        if self.damage != damage {
            self.damage = damage;
            damage.store(effects);
        }
    }

    /// Decodes another replica's incomplete DAG traversals from its rows of [`Table::Unfinished`].
    pub(super) fn of_rows(rows: &[(Vec<u8>, Vec<u8>)]) -> Result<Self, Error> {
        let mut walk = Self::default();
        for (key, row) in rows {
            let read = walk.load_row(key, row);
            read.ok_or_else(|| {
                Error::Damaged(format!(
                    "unfinished walk {} cannot be read",
                    hex::encode(key)
                ))
            })?;
        }
        Ok(walk)
    }

    /// Returns the announced heads that are merged but have unmerged ancestors, sorted by CID. Each
    /// comes with its height and whether it has become a local head.
    pub(super) fn tips(&self) -> Vec<(Cid, u64, bool)> {
        let mut tips: Vec<_> = self
            .tips
            .iter()
            .map(|(cid, tip)| (*cid, tip.height, tip.is_promoted))
            .collect();
        tips.sort_unstable();
        tips
    }

    /// Returns the DAG nodes that are waiting to be merged, sorted by CID, each with the announced
    /// head that led to it.
    pub(super) fn sorted_claims(&self) -> Vec<(Cid, Cid)> {
        let mut claims: Vec<_> = self.claims.iter().map(|(cid, tip)| (*cid, *tip)).collect();
        claims.sort_unstable();
        claims
    }

    /// Returns whether `cid` is an announced head that has been merged but still has unmerged
    /// ancestors.
    pub(super) fn has_tip(&self, cid: &Cid) -> bool {
        self.tips.contains_key(cid)
    }

    /// Returns whether `cid` is an announced head that has been merged but has not become a local
    /// head yet.
    pub(super) fn has_open_tip(&self, cid: &Cid) -> bool {
        self.tips.get(cid).is_some_and(|tip| !tip.is_promoted)
    }

    /// If `cid` is waiting to be merged as an ancestor of an announced head, returns that head.
    pub(super) fn is_below_tip(&self, cid: &Cid) -> Option<Cid> {
        self.claims.get(cid).copied().filter(|tip| tip != cid)
    }

    /// Prevents an announced head from becoming a local head if `is_below` reports that the head
    /// has a descendant.
    pub(super) fn close_tips(
        &mut self,
        is_below: impl Fn(&Cid) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        for (cid, tip) in &mut self.tips {
            tip.is_promoted = tip.is_promoted || is_below(cid)?;
        }
        Ok(())
    }

    /// Registers a merged DAG node as the start of a traversal that still has ancestors to merge.
    pub(super) fn open_tip(&mut self, cid: Cid, height: u64, is_promoted: bool) {
        self.tips.entry(cid).or_insert(Tip {
            height,
            lowest: 0,
            is_promoted,
            n_claims: 0,
            stored: None,
        });
    }

    /// Stores the state of every DAG traversal ([`Walk::persist_tip`]), and clears the DAG's dirty
    /// flag if all of them are finished.
    pub(super) fn persist_tips(&mut self, effects: &mut Effects) {
        for (tip, ..) in self.tips() {
            self.persist_tip(&tip, effects);
        }
        self.clear_damage_if_finished(effects);
    }

    /// Clears the dirty flag if it was set for missing DAG nodes and none are left.
    fn clear_damage_if_finished(&mut self, effects: &mut Effects) {
        if self.damage == DagDamage::Unfinished && self.n_unfinished() == 0 {
            self.set_damage(DagDamage::None, effects);
        }
    }

    fn forget_unfetched(&mut self, cid: &Cid) {
        if self.claims.get(cid) == Some(cid) {
            self.claims.remove(cid);
            self.held.remove(cid);
            self.adopted.remove(cid);
            self.n_unfetched_tips -= 1;
        }
    }
}

impl State {
    /// Starts a DAG traversal from each announced head that is not merged, and retries the failed
    /// fetches for heads that were announced before. If this replica has no heads, an announced
    /// head becomes a local head as soon as it is merged, so that local writes build on the
    /// cluster's DAG.
    pub(super) fn on_announced(&mut self, tips: &[Cid], view: &dyn KvRead) -> Result<(), Error> {
        for tip in tips {
            let walk = &mut self.walk;
            if walk.tips.contains_key(tip) {
                walk.resume_below(tip);
            } else if walk.is_claimed(tip) {
                if walk.stalled.remove(tip) {
                    walk.ready.push_back(*tip);
                }
            } else if walk.n_unfetched_tips < MAX_UNFETCHED_TIPS && !is_processed(tip, view)? {
                if self.heads.is_empty() {
                    walk.adopted.insert(*tip);
                }
                walk.claims.insert(*tip, *tip);
                walk.n_unfetched_tips += 1;
                walk.ready.push_back(*tip);
            }
        }
        Ok(())
    }

    /// Returns some of the DAG nodes that a snapshot should bring.
    pub(crate) fn wanted(&self) -> Vec<Cid> {
        let mut claims = self.walk.sorted_claims();
        claims.sort_by_key(|(cid, tip)| (!self.walk.held.contains(cid), cid == tip));
        claims.truncate(MAX_WANTED);
        claims.into_iter().map(|(cid, _)| cid).collect()
    }

    /// Returns whether the walk holds back a DAG node, about which only a snapshot can decide.
    pub(crate) fn is_holding_back(&self) -> bool {
        !self.walk.held.is_empty()
    }

    /// Returns the DAG nodes whose blocks the walk is fetching.
    pub(crate) const fn awaited(&self) -> &HashSet<Cid> {
        &self.walk.waiting
    }

    /// Returns the heights at which a fetched DAG node probably has unmerged ancestors: those above
    /// the heads, and `depth` heights below what its walk has merged.
    pub(crate) fn unmerged_heights(&self, fetch: &Fetch, depth: u64) -> Range<u64> {
        let above_heads = self.heads.max_height().saturating_add(1);
        match self.walk.tips.get(&fetch.tip) {
            Some(tip) if tip.lowest == 0 => 0..tip.height,
            Some(tip) if depth > 0 => tip.lowest.saturating_sub(depth).min(above_heads)..tip.lowest,
            _ => above_heads..u64::MAX,
        }
    }

    /// Handles a block that no peer served. If the block is an announced head, it is forgotten
    /// until it is announced again. If it is an ancestor of one, it is kept for a later retry, and
    /// the DAG is marked as incomplete.
    pub(super) fn on_unavailable(&mut self, cid: Cid, effects: &mut Effects) {
        if self.walk.waiting.remove(&cid) {
            self.abandon(cid, effects);
        }
    }

    fn abandon(&mut self, cid: Cid, effects: &mut Effects) {
        let Some(tip) = self.walk.claims.get(&cid).copied() else {
            return;
        };

        effects.given_up.push(Fetch { cid, tip });

        if tip == cid {
            self.walk.forget_unfetched(&cid);
            return;
        }

        self.walk.stalled.insert(cid);
        if self.walk.damage == DagDamage::None {
            self.walk.set_damage(DagDamage::Unfinished, effects);
        }
    }

    /// Merges the next pending DAG node whose block is available. Requests the missing blocks of
    /// the DAG nodes ahead of it in the queue.
    pub(super) fn walk_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        while let Some((cid, data)) = self.walk.fetched.pop_front() {
            if self.try_process(cid, &data, view, effects)? {
                return Ok(());
            }
        }

        while let Some(cid) = self.walk.ready.pop_front() {
            let Some(tip) = self.walk.claims.get(&cid) else {
                continue;
            };
            match blocks::get(view, &blocks::key(&cid))? {
                None => {
                    effects.fetch.push(Fetch { cid, tip: *tip });
                    self.walk.waiting.insert(cid);
                }
                Some(block) => {
                    if self.try_process(cid, block.data, view, effects)? {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Merges a DAG node and returns `true`, or skips it and returns `false` if its block cannot be
    /// decoded.
    fn try_process(
        &mut self,
        cid: Cid,
        data: &[u8],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<bool, Error> {
        match self.process(cid, data, view, effects) {
            Ok(()) => Ok(true),
            Err(Error::Node(cause)) => {
                effects.skipped.push((cid, Error::Node(cause)));
                self.abandon(cid, effects);
                Ok(false)
            }
            Err(cause) => Err(cause),
        }
    }

    /// Merges the block of a pending DAG node, and continues its traversal with the node's parents.
    fn process(
        &mut self,
        cid: Cid,
        data: &[u8],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(tip) = self.walk.claims.get(&cid).copied() else {
            return Ok(());
        };
        let node = crdt_pb::decode_node(data).map_err(|e| Error::Node(e.to_string()))?;

        let multihash = blocks::key(&cid);
        let is_checkpoint_node = checkpoint::is_checkpoint_node(&node);
        // Simulated Go peers merge checkpoint nodes as ordinary nodes.
        #[cfg(test)]
        let is_checkpoint_node = is_checkpoint_node && !self.is_go_peer;

        // The chunks of a checkpoint have the lowest heights, but are as new as their top node.
        let is_new_chunk = is_checkpoint_node && node.links.is_empty() && tip != cid;
        if node.delta.priority < self.deferred_floor && !is_new_chunk {
            self.walk.held.insert(cid);
            self.walk.stalled.insert(cid);
            return Ok(());
        }

        let parents = if is_checkpoint_node {
            set::merge_checkpoint_node(&node, &multihash, self.is_compacted, view, effects)?;
            checkpoint::parents(&node)
        } else {
            set::merge(&node.delta, &multihash, self.is_compacted, view, effects)?;
            node.links
        };

        effects.put(Table::Blocks, multihash, blocks::row(data, true));
        effects.merged = Some(cid);
        self.walk.release(&cid, effects);

        if tip == cid {
            let height = node.delta.priority;
            self.walk.tips.insert(
                tip,
                Tip {
                    height,
                    lowest: height,
                    is_promoted: false,
                    n_claims: 0,
                    stored: None,
                },
            );
        }

        let mut height = 0;
        if let Some(tip) = self.walk.tips.get_mut(&tip) {
            height = tip.height_at(node.delta.priority);
            tip.lowest = tip.lowest.min(node.delta.priority);
        }
        if self.walk.adopted.remove(&cid) || parents.is_empty() {
            self.promote_to_head(&tip, height, effects);
        }
        for parent in parents {
            self.visit_parent(parent, &tip, height, view, effects)?;
        }

        self.walk.persist_tip(&tip, effects);
        self.walk.clear_damage_if_finished(effects);
        Ok(())
    }

    /// Marks the DAG nodes that were waiting to be merged as processed if a received snapshot
    /// includes them.
    pub(super) fn mark_processed(
        &mut self,
        is_covered: impl Fn(&Cid) -> Result<bool, Error>,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        for (claim, tip) in self.walk.sorted_claims() {
            if !is_covered(&claim)? {
                continue;
            }

            self.walk.stalled.remove(&claim);
            self.walk.waiting.remove(&claim);
            self.walk.adopted.remove(&claim);
            self.walk.release(&claim, effects);
            let height = self.walk.tips.get(&tip).map_or(0, |tip| tip.height);
            self.promote_to_head(&tip, height, effects);
        }
        Ok(())
    }

    /// Continues the DAG traversal that started at the announced head `tip` with `parent`, a parent
    /// of the DAG node that was just merged.
    pub(super) fn visit_parent(
        &mut self,
        parent: Cid,
        tip: &Cid,
        height: u64,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if self.heads.contains(&parent) {
            self.heads.remove(&parent, effects);
            self.promote_to_head(tip, height, effects);
        }

        if is_processed(&parent, view)? {
            self.walk.transfer_claims(&parent, tip, effects);
            self.promote_to_head(tip, height, effects);
            return Ok(());
        }

        match self.walk.claims.get(&parent) {
            Some(claimed_by) if *claimed_by == parent => {
                // This parent DAG node was itself announced as a head and is not fetched yet. It
                // turns out to have a child, so it becomes part of the child's traversal.
                self.walk.n_unfetched_tips -= 1;
                self.walk.adopted.remove(&parent);
                self.walk.claim(parent, tip, effects);
            }
            Some(_) => self.promote_to_head(tip, height, effects),
            None => {
                self.walk.claim(parent, tip, effects);
                self.walk.ready.push_back(parent);
            }
        }
        Ok(())
    }

    /// Makes an announced head a local head, unless it has already been one and a descendant has
    /// replaced it.
    fn promote_to_head(&mut self, tip: &Cid, height: u64, effects: &mut Effects) {
        let Some(state) = self.walk.tips.get_mut(tip) else {
            return;
        };
        if !state.is_promoted || self.heads.contains(tip) {
            state.is_promoted = true;
            self.heads.add(*tip, height, effects);
        }
    }

    /// Queues `missing` for fetching. It is an ancestor of `head` that a check of the whole DAG has
    /// found to be unmerged.
    pub(super) fn walk_below(
        &mut self,
        missing: Cid,
        head: Cid,
        height: u64,
        effects: &mut Effects,
    ) {
        if self.walk.is_claimed(&missing) {
            return;
        }

        self.walk.open_tip(head, height, true);
        self.walk.claim(missing, &head, effects);
        self.walk.persist_tip(&head, effects);
        self.walk.ready.push_back(missing);
    }
}

pub(super) fn is_processed(cid: &Cid, view: &dyn KvRead) -> Result<bool, Error> {
    Ok(causal_context::is_merged(&blocks::key(cid), view)?)
}
