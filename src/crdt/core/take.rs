//! Merges a snapshot of another replica's set, instead of merging that replica's DAG nodes one by one.
//!
//! The two sets are joined. If only one replica has an add, the causal context of the other replica decides: if it has
//! merged the add's node, the add was deleted, and otherwise the add is new. So no write is lost and no delete is
//! undone.
//!
//! ```text
//!   Begin ─▶ Nodes (causal context) ─▶ Deletes (for unmerged nodes) ─▶ Rows (key by key) ─▶ End
//!                                                                                     └──▶ Abort
//! ```
//!
//! The sender's nodes only count as merged after [`Step::End`]. If the transfer is interrupted, they are merged again
//! later, from blocks or from another snapshot. That is safe because merging is idempotent. Local writes continue
//! during the transfer, but the DAG nodes of other peers must wait.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use cluster_compat::types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb::{Element, cid_of_multihash};

use super::adds::{self, Add, AddRef};
use super::{Change, Effects, Error, Row, State, context, keys, root, set, stand_in};
use crate::protocol::set_pb::{Entry, Extent};

/// Maximum number of local keys that one snapshot step examines.
const MAX_KEYS: usize = 8192;

/// Unless the DAG walk is overdue, a snapshot is only merged if at least one in this many of its nodes is new.
const MIN_NEW: u64 = 4;

/// Maximum number of rows examined in one step of the cleanup after an aborted snapshot.
const SWEPT_ROWS: usize = 4096;

/// One step of merging another replica's snapshot.
#[derive(Debug)]
pub enum Step<'a> {
    /// Starts merging a snapshot.
    Begin,
    /// Multihashes of DAG nodes that the sender has merged. All of them must arrive before the first rows.
    Nodes(&'a [Vec<u8>]),
    /// The sender's tombstones for nodes that it has not merged, as key-id pairs.
    Deletes(&'a [Vec<u8>]),
    /// All of the sender's entries in an interval of keys. If [`Effects::joined`] is set afterwards, the caller must
    /// repeat the step for the keys after that one. Ranges that are equal on both replicas can be omitted.
    Rows {
        /// The common prefix of the keys.
        range: &'a str,
        /// Exclusive lower bound of the keys; empty for the start of the range.
        after: &'a str,
        /// Inclusive upper bound of the keys; `None` for the end of the range.
        to: Option<&'a str>,
        /// The entries, sorted by key.
        rows: &'a [Entry],
    },
    /// Some adds of a key that has too many for one frame. The remaining adds follow in [`Step::Rows`]. Only that step
    /// removes the local adds that the sender has deleted.
    Adds(&'a Entry),
    /// Completes the snapshot, and adopts the heads and unfinished walks from its header.
    End(&'a Extent),
    /// Abandons the snapshot. Entries that were already merged stay.
    Abort,
}

/// The phase of the snapshot merge on this replica.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Taking {
    #[default]
    No,
    Yes,
    /// The node hashes of an aborted snapshot are being deleted. The field is the last hash examined.
    Sweeping(Vec<u8>),
}

/// The live adds that [`Step::Adds`] has delivered so far for a key that is split across frames.
#[derive(Debug, Default)]
pub(super) struct SplitEntry {
    key: String,
    nodes: HashSet<Vec<u8>>,
}

impl Taking {
    /// Loads the snapshot phase. A snapshot that was interrupted by a restart is cleaned up rather than resumed.
    pub(super) fn load(view: &dyn KvRead) -> Result<Self, Error> {
        Ok(if context::taking(view)?.is_some() { Self::Sweeping(Vec::new()) } else { Self::No })
    }
}

impl State {
    /// Returns whether a snapshot is being merged. DAG nodes of other peers must wait meanwhile.
    pub fn is_taking(&self) -> bool {
        self.taking == Taking::Yes
    }

    /// Returns whether the incoming snapshot is worth merging; call this after all [`Step::Nodes`]. The snapshot must
    /// cover a node that the DAG walk is waiting for. Unless `is_overdue`, enough of its nodes must also be new, or
    /// walking is faster.
    pub fn gains(&self, is_late: bool, view: &dyn KvRead) -> Result<bool, Error> {
        let mut gains = false;
        for (claim, _) in self.walk.claims_by_name() {
            gains = gains || context::is_coming(&blocks::key(&claim), view)?;
        }
        if !gains || is_late {
            return Ok(gains);
        }
        let (mut n_named, mut n_new) = (0_u64, 0_u64);
        let (taken, mut failure) = (context::taken(view)?, None);
        view.scan(Table::Merged, b"", None, &mut |node, row| {
            n_named += 1;
            match context::is_of(row, taken) {
                true => {}
                false => match view.has(Table::Blocks, node) {
                    Ok(is_here) => n_new += u64::from(!is_here),
                    Err(cause) => failure = Some(cause),
                },
            }
            ControlFlow::Continue(())
        })?;
        match failure {
            Some(cause) => Err(cause.into()),
            None => Ok(n_new.saturating_mul(MIN_NEW) >= n_named),
        }
    }

    /// Returns whether the replica is ready for [`Step::Begin`].
    pub fn can_take(&self) -> bool {
        self.taking == Taking::No
    }

    pub(super) fn on_step(
        &mut self,
        step: &Step<'_>,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        match step {
            Step::Begin if self.can_take() => {
                let (key, row) = context::taking_row(context::taken(view)?.wrapping_add(1));
                effects.put(Table::Meta, key, row);
                self.taking = Taking::Yes;
                self.split = SplitEntry::default();
                Ok(())
            }
            Step::Abort if self.is_taking() => {
                self.taking = Taking::Sweeping(Vec::new());
                self.split = SplitEntry::default();
                Ok(())
            }
            _ if !self.is_taking() => Err(Error::Damaged("no set is being taken".into())),
            Step::Begin | Step::Abort => Ok(()),
            Step::Nodes(nodes) => on_nodes(nodes, view, effects),
            Step::Deletes(pairs) => {
                let texts: Vec<_> = pairs.iter().filter_map(|pair| keys::texts_of_pair(pair)).collect();
                let tombstones: Vec<_> =
                    texts.iter().map(|(key, id)| Element { key, id, value: b"" }).collect();
                set::merge_tombstones(&tombstones, self.is_lean, view, effects).map(drop)
            }
            Step::Adds(entry) => self.split.add(entry, view, effects),
            Step::Rows { range, after, to, rows } => {
                on_rows(range, after, *to, rows, &mut self.split, view, effects)
            }
            Step::End(extent) => self.on_end(extent, view, effects),
        }
    }

    /// Deletes some of the node hashes that an aborted snapshot left behind. Returns whether a cleanup was in progress.
    pub(super) fn sweep_on(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<bool, Error> {
        let Taking::Sweeping(after) = &mut self.taking else { return Ok(false) };
        let taken = context::taken(view)?;
        let (mut n_seen, mut last) = (0, Vec::new());
        let from = (!after.is_empty()).then_some(after.as_slice());
        view.scan(Table::Merged, b"", from, &mut |node, row| {
            match context::Name::parse(row) {
                Some(name) if name.merged <= taken => {
                    // The next snapshot reuses the number of the aborted one, so the listing must be reset.
                    if name.named > taken {
                        effects.put(Table::Merged, node.to_vec(), context::Name { named: 0, ..name }.row());
                    }
                }
                _ => effects.delete(Table::Merged, node.to_vec()),
            }
            n_seen += 1;
            last = node.to_vec();
            if n_seen < SWEPT_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        *after = last;
        if n_seen < SWEPT_ROWS {
            effects.delete(Table::Meta, context::taking_row(0).0);
            self.taking = Taking::No;
        }
        Ok(true)
    }

    /// Completes a snapshot: marks the sender's nodes as merged, and updates the heads and the unfinished walks.
    fn on_end(&mut self, extent: &Extent, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        let is_here = |cid: &Cid| context::is_merged(&blocks::key(cid), view);
        let is_coming =
            |cid: &Cid| -> Result<bool, Error> { Ok(context::is_coming(&blocks::key(cid), view)?) };
        let theirs = super::walk::Walk::of_rows(&extent.unfinished)?;
        let their_heads: HashSet<Cid> = extent.heads.iter().map(|(head, _)| *head).collect();
        // A node that the sender has merged, and that is not one of its heads or future heads, has a descendant there.
        let is_below = |cid: &Cid| -> Result<bool, Error> {
            Ok(!their_heads.contains(cid) && !theirs.has_open_tip(cid) && is_coming(cid)?)
        };
        for head in self.heads.list() {
            if is_below(&head)? {
                self.heads.remove(&head, effects);
            }
        }
        self.walk.close_tips(is_below)?;
        for (head, height) in &extent.heads {
            if !self.heads.contains(head) && !is_here(head)? && self.walk.is_below_tip(head).is_none() {
                self.heads.add(*head, *height, effects);
            }
        }
        // This replica takes over the sender's unfinished walks. If a local walk has reached the sender's tip, that
        // walk continues them.
        let mut owners = HashMap::new();
        for (tip, height, is_placed) in theirs.tips() {
            let owner = match self.walk.is_below_tip(&tip) {
                Some(owner) => owner,
                None => {
                    self.walk.open_tip(tip, height, is_placed || is_here(&tip)?);
                    tip
                }
            };
            owners.insert(tip, (owner, height));
        }
        self.ground(is_coming, effects)?;
        for (claim, tip) in theirs.claims_by_name() {
            if let Some((owner, height)) = owners.get(&tip) {
                self.reach(claim, owner, *height, view, effects)?;
            }
        }
        self.walk.settle_all(effects);
        for (key, row) in extent.roots.iter().filter(|(key, _)| key.starts_with(root::ROWS)) {
            effects.put(Table::Meta, key.clone(), row.clone());
        }
        let number = context::taking(view)?.unwrap_or_default();
        let (key, row) = context::taken_row(number);
        effects.put(Table::Meta, key, row);
        effects.delete(Table::Meta, context::taking_row(number).0);
        effects.is_taken = true;
        if !self.is_lean {
            self.start_filling();
        }
        self.taking = Taking::No;
        Ok(())
    }
}

fn on_nodes(nodes: &[Vec<u8>], view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
    let taken = context::taken(view)?;
    let named = taken.wrapping_add(1);
    for node in nodes {
        if cid_of_multihash(node).is_none() {
            return Err(Error::Damaged(format!("{} is the name of no node", hex::encode(node))));
        }
        let merged = context::name(node, view)?.map_or(named, |name| name.merged);
        effects.put(Table::Merged, node.clone(), context::Name { merged, named }.row());
    }
    Ok(())
}

fn on_rows(
    range: &str,
    after: &str,
    to: Option<&str>,
    rows: &[Entry],
    split: &mut SplitEntry,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let mut mine: Vec<String> = Vec::new();
    let from = (!after.is_empty()).then_some(after.as_bytes());
    view.scan(Table::Values, range.as_bytes(), from, &mut |key, _| {
        if to.is_some_and(|to| key > to.as_bytes()) {
            return ControlFlow::Break(());
        }
        mine.extend(String::from_utf8(key.to_vec()));
        if mine.len() < MAX_KEYS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    effects.joined = mine.last().filter(|_| mine.len() >= MAX_KEYS).cloned();
    let mut mine = mine.into_iter().peekable();
    for entry in rows {
        if effects.joined.as_ref().is_some_and(|last| entry.key > *last) {
            break;
        }
        while let Some(key) = mine.next_if(|key| *key < entry.key) {
            join(&key, &[], &HashSet::new(), view, effects)?;
        }
        let _ = mine.next_if(|key| *key == entry.key);
        let earlier = if split.key == entry.key { std::mem::take(split).nodes } else { HashSet::new() };
        join(&entry.key, &entry.adds, &earlier, view, effects)?;
    }
    mine.try_for_each(|key| join(&key, &[], &HashSet::new(), view, effects))
}

impl SplitEntry {
    /// Stores the adds of one part that are new to this replica. The key's other adds are not read, so the cost is
    /// linear in the part.
    fn add(&mut self, entry: &Entry, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        let key = entry.key.as_str();
        if self.key != key {
            *self = Self { key: key.to_owned(), nodes: HashSet::new() };
        }
        let mut new = Vec::new();
        for add in &entry.adds {
            if !adds::is_living(key, &add.node, view)? {
                if !is_new(key, add, view)? {
                    continue;
                }
                new.push(AddRef::from(add));
            }
            self.nodes.insert(add.node.clone());
        }
        let before = Row::read(key, view)?;
        let winner = adds::best(&new).filter(|add| before.is_none_or(|row| add.rank() > row.rank()));
        let is_stand_in = match winner {
            Some(add) => add.stands_for.is_some(),
            None => stand_in::is_winner(key, view)?,
        };
        stand_in::on_left(key, is_stand_in, view, effects)?;
        let prefix = keys::pair_prefix(key);
        let displaced = match before.filter(|row| winner.is_some() && !row.add.is_empty()) {
            Some(row) => adds::read(key, &keys::pair_of_node(prefix.clone(), row.add), prefix.len(), view)?,
            None => None,
        };
        write(key, before, winner, new.iter().chain(&displaced), effects);
        Ok(())
    }
}

/// Returns whether an add that is not live on this replica is new to it, as opposed to deleted.
fn is_new(key: &str, add: &Add, view: &dyn KvRead) -> Result<bool, Error> {
    let pair = keys::pair_of_node(keys::pair_prefix(key), &add.node);
    Ok(!view.has(Table::Tombs, &pair)? && !context::is_merged(&add.node, view)?)
}

/// Joins the local adds of a key with the sender's adds. `listed` holds the sender's adds that came in earlier parts.
fn join(
    key: &str,
    theirs: &[Add],
    listed: &HashSet<Vec<u8>>,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let prefix = keys::pair_prefix(key);
    let before = Row::read(key, view)?;
    let mine = adds::living_adds(key, &prefix, view)?;
    let known: HashSet<&[u8]> =
        mine.iter().filter_map(|pair| keys::node_of_pair(&pair[prefix.len()..])).collect();
    let (mut living, mut new, mut is_changed) = (Vec::new(), Vec::new(), false);
    for add in theirs {
        if known.contains(add.node.as_slice()) {
            living.push(AddRef::from(add));
        } else if is_new(key, add, view)? {
            new.push(AddRef::from(add));
        }
    }
    let given: HashSet<&[u8]> = theirs.iter().map(|add| add.node.as_slice()).collect();
    for pair in &mine {
        let node = keys::node_of_pair(&pair[prefix.len()..]);
        let Some(node) = node.filter(|node| !given.contains(node)) else { continue };
        if !listed.contains(node) && context::is_coming(node, view)? {
            effects.delete(Table::Adds, pair.clone());
            is_changed = true;
        } else {
            living.extend(adds::read(key, pair, prefix.len(), view)?);
        }
    }
    living.extend(new.iter().cloned());
    let is_plain = living.iter().all(|add| add.stands_for.is_none());
    // Keys with conditional adds are always checked, because the sender's causal context may reveal a conflict.
    if !is_changed && new.is_empty() && is_plain {
        return Ok(());
    }
    let winner = adds::best(&living);
    if !is_plain || before.is_some() {
        let is_dead = |id: &str| -> Result<bool, Error> {
            let Some(node) = wire::key::unspell(id.as_bytes()) else { return Ok(false) };
            Ok(!living.iter().any(|add| add.node == node)
                && (adds::is_dead(key, id, view)? || context::is_coming(&node, view)?))
        };
        let is_right = is_plain || stand_in::judge_adds(&living, is_dead)? == stand_in::Verdict::Right;
        let is_stand_in = winner.is_some_and(|add| add.stands_for.is_some());
        stand_in::on_taken(key, is_stand_in, is_right, view, effects)?;
    }
    if winner.is_none() && before.is_some() {
        effects.delete(Table::Values, key.as_bytes().to_vec());
        effects.changes.push(Change::Deleted { key: key.to_owned() });
    }
    let displaced = living.iter().find(|add| before.is_some_and(|row| row.add == add.node));
    write(key, before, winner, new.iter().chain(displaced), effects);
    Ok(())
}

/// Writes the key's row if there is a `winner`. Also writes a row for each add that may not have one yet: the new adds,
/// and the add that was inline in the key's row before.
fn write<'a, 'b: 'a>(
    key: &str,
    before: Option<Row<'_>>,
    winner: Option<&AddRef<'_>>,
    unwritten: impl Iterator<Item = &'a AddRef<'b>>,
    effects: &mut Effects,
) {
    for add in unwritten {
        if add.stands_for.is_some() || winner.is_none_or(|winner| winner.node != add.node) {
            effects.put(Table::Adds, keys::pair_of_node(keys::pair_prefix(key), &add.node), add.row());
        }
    }
    let Some(add) = winner else { return };
    Row { priority: add.priority, add: &add.node, value: add.value }.write(key, effects);
    if before.is_none_or(|before| before.value != add.value) {
        let before = before.map(|before| before.value.to_vec());
        effects.changes.push(Change::Put { key: key.to_owned(), value: add.value.to_vec(), before });
    }
}
