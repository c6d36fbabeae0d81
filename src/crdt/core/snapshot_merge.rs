//! Merges a snapshot of another replica's set, instead of merging that replica's DAG nodes one by
//! one.
//!
//! The two sets are joined. If only one replica has an add, the causal context of the other replica
//! decides: if it has merged the add's node, the add was deleted, and otherwise the add is new. So
//! no write is lost and no delete is undone.
//!
//! ```text
//!   Begin ─▶ causal context ─▶ Deletes (for unmerged nodes) ─▶ Rows (key by key) ─▶ End
//!                                                                             └──▶ Abort
//! ```
//!
//! The sender usually lists only a part of its causal context (see `sender_context`).
//!
//! The sender's nodes only count as merged after [`Step::End`]. If the transfer is interrupted,
//! they are merged again later, from blocks or from another snapshot. That is safe because merging
//! is idempotent. Local writes continue during the transfer, but the DAG nodes of other peers must
//! wait.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;

use cluster_types::Cid;
use store::{KvRead, Table, blocks};

use super::adds::{self, Add, AddRef};
use super::sender_context::SenderContext;
use super::walk::{Walk, is_processed};
use super::{
    Change, Effects, Error, Row, State, causal_context, checkpoint, conditional_add, continue_if,
    keys, set, tombstone_of,
};
use crate::protocol::set_pb::{Entry, SnapshotHeader};

/// Maximum number of local keys that one snapshot step examines.
const MAX_KEYS: usize = 8192;

/// Maximum number of rows examined in one step of the cleanup after an aborted snapshot.
const SWEEP_STEP_ROWS: usize = 4096;

/// One step of merging another replica's snapshot.
#[derive(Debug)]
pub enum Step<'a> {
    /// Starts merging a snapshot.
    Begin,
    /// The sender's tombstones for DAG nodes that it has not merged, as database keys (set key and
    /// add id).
    Deletes(&'a [Vec<u8>]),
    /// All of the sender's entries in an interval of keys. If the step merges only some of them,
    /// [`Effects::joined`] holds the last merged key, and the caller must repeat the step for the
    /// rest. Key ranges that are equal on both replicas can be omitted.
    Rows {
        /// The prefix that all keys in this part of the snapshot share.
        range: &'a str,
        /// Exclusive lower bound of the keys; empty for the start of the range.
        after: &'a str,
        /// Inclusive upper bound of the keys; `None` for the end of the range.
        to: Option<&'a str>,
        /// The snapshot entries to merge, sorted by key.
        rows: &'a [Entry],
    },
    /// Some versions of a key that has too many for one snapshot message. The remaining versions
    /// follow in [`Step::Rows`]. Only that later step removes the local versions that the sender
    /// has deleted.
    Adds(&'a Entry),
    /// Finishes merging the snapshot. Adopts the sender's heads, and its list of DAG nodes that are
    /// still missing, from the header.
    End(&'a SnapshotHeader),
    /// Abandons the snapshot. Entries that were already merged stay.
    Abort,
}

/// The phase of the snapshot merge on this replica.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum SnapshotState {
    #[default]
    Idle,
    Merging,
    /// An aborted snapshot is being cleaned up: the DAG node hashes that it delivered are being
    /// deleted. The field is the last hash examined.
    Sweeping(Vec<u8>),
}

/// The versions of one key that [`Step::Adds`] has delivered so far, if the key is split across
/// several snapshot messages.
#[derive(Debug, Default)]
pub(super) struct SplitEntry {
    key: String,
    nodes: HashSet<Vec<u8>>,
}

impl SnapshotState {
    /// Loads the snapshot phase. A snapshot that was interrupted by a restart is cleaned up rather
    /// than resumed.
    pub(super) fn load(view: &dyn KvRead) -> Result<Self, Error> {
        Ok(if causal_context::incoming_snapshot(view)?.is_some() {
            Self::Sweeping(Vec::new())
        } else {
            Self::Idle
        })
    }
}

impl State {
    /// Returns whether a snapshot is being merged. DAG nodes of other peers must wait meanwhile.
    pub fn is_merging_snapshot(&self) -> bool {
        self.snapshot == SnapshotState::Merging
    }

    /// Returns whether the replica is ready for [`Step::Begin`].
    pub fn can_merge_snapshot(&self) -> bool {
        self.snapshot == SnapshotState::Idle
    }

    pub(super) fn on_step(
        &mut self,
        step: &Step<'_>,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        match step {
            Step::Begin if self.can_merge_snapshot() => {
                let number = causal_context::last_snapshot(view)?.wrapping_add(1);
                let (key, row) = causal_context::incoming_snapshot_row(number);
                effects.put(Table::Meta, key, row);
                self.snapshot = SnapshotState::Merging;
                self.split = SplitEntry::default();
                self.sender = SenderContext::default();
                Ok(())
            }

            Step::Abort if self.is_merging_snapshot() => {
                self.on_abort(effects);
                Ok(())
            }
            _ if !self.is_merging_snapshot() => Err(Error::Damaged("no set is being taken".into())),
            Step::Begin | Step::Abort => Ok(()),
            Step::Deletes(pairs) => {
                let texts: Vec<_> = pairs
                    .iter()
                    .filter_map(|pair| keys::texts_of_pair(pair))
                    .collect();
                let tombstones: Vec<_> = texts
                    .iter()
                    .map(|(key, id)| tombstone_of(key, id))
                    .collect();
                set::merge_tombstones(&tombstones, self.is_compacted, view, effects).map(drop)
            }

            Step::Adds(entry) => self.split.add(entry, &self.sender, view, effects),
            Step::Rows {
                range,
                after,
                to,
                rows,
            } => self.on_rows(range, after, *to, rows, view, effects),
            Step::End(header) => self.on_end(header, view, effects),
        }
    }

    fn on_abort(&mut self, effects: &mut Effects) {
        self.split = SplitEntry::default();
        if std::mem::take(&mut self.sender).has_listed {
            self.snapshot = SnapshotState::Sweeping(Vec::new());
            return;
        }

        effects.delete(Table::Meta, causal_context::incoming_snapshot_row(0).0);
        self.snapshot = SnapshotState::Idle;
    }

    /// Deletes some of the DAG node hashes that an aborted snapshot left behind. Returns whether a
    /// cleanup was in progress.
    pub(super) fn sweep_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<bool, Error> {
        let SnapshotState::Sweeping(after) = &mut self.snapshot else {
            return Ok(false);
        };

        let last_snapshot = causal_context::last_snapshot(view)?;
        let mut n_seen = 0;
        let mut last = Vec::new();
        let from = (!after.is_empty()).then_some(after.as_slice());
        view.scan(Table::Merged, b"", from, &mut |node, row| {
            match causal_context::MergedNode::parse(row) {
                Some(mut merged) if merged.merged_in <= last_snapshot => {
                    // The next snapshot reuses the sequence number of the aborted one, so clear the
                    // mark that says the aborted snapshot listed this DAG node.
                    if merged.listed_in > last_snapshot {
                        merged.listed_in = 0;
                        merged.is_unshared = false;
                        effects.put(Table::Merged, node.to_vec(), merged.row());
                    }
                }
                _ => effects.delete(Table::Merged, node.to_vec()),
            }

            n_seen += 1;
            last = node.to_vec();
            continue_if(n_seen < SWEEP_STEP_ROWS)
        })?;

        *after = last;
        if n_seen < SWEEP_STEP_ROWS {
            effects.delete(Table::Meta, causal_context::incoming_snapshot_row(0).0);
            self.snapshot = SnapshotState::Idle;
        }
        Ok(true)
    }

    /// Finishes merging a received snapshot: marks the sender's DAG nodes as merged, and updates
    /// the local heads and incomplete DAG traversals.
    fn on_end(
        &mut self,
        header: &SnapshotHeader,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let remote = Walk::of_rows(&header.unfinished)?;
        self.adopt_heads(header, &remote, view, effects)?;
        self.adopt_walks(&remote, view, effects)?;
        self.finish_context(view, effects)?;

        for (key, row) in &header.roots {
            if key.starts_with(checkpoint::ROWS) {
                effects.put(Table::Meta, key.clone(), row.clone());
            }
        }

        let number = causal_context::incoming_snapshot(view)?.unwrap_or_default();
        let (key, row) = causal_context::last_snapshot_row(number);
        effects.put(Table::Meta, key, row);
        effects.delete(Table::Meta, causal_context::incoming_snapshot_row(number).0);
        effects.is_taken = true;

        if !self.is_compacted {
            self.start_backfill();
        }
        self.may_lack_head_blocks = true;
        self.snapshot = SnapshotState::Idle;
        Ok(())
    }

    /// Drops the local heads that have a descendant in the snapshot, and adds the sender's heads
    /// that are new. `remote` holds the sender's incomplete DAG traversals.
    fn adopt_heads(
        &mut self,
        header: &SnapshotHeader,
        remote: &Walk,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        // A DAG node cannot be a head if the snapshot's sender has merged a descendant of it. That
        // applies to every DAG node that the sender has merged, except the sender's current heads
        // and the ones about to become its heads.
        let remote_heads: HashSet<Cid> = header.heads.iter().map(|(head, _)| *head).collect();
        let sender = &self.sender;
        let has_descendant = |cid: &Cid| -> Result<bool, Error> {
            Ok(!remote_heads.contains(cid)
                && !remote.has_open_tip(cid)
                && sender.has(&blocks::key(cid), view)?)
        };
        for head in self.heads.list() {
            if has_descendant(&head)? {
                self.heads.remove(&head, effects);
            }
        }
        self.walk.close_tips(has_descendant)?;

        for (head, height) in &header.heads {
            let is_new = !self.heads.contains(head)
                && !is_processed(head, view)?
                && !self.sender.is_deferred_on_both(*height)
                && self.walk.is_below_tip(head).is_none();
            if is_new {
                self.heads.add(*head, *height, effects);
            }
        }
        Ok(())
    }

    /// Takes over fetching the DAG nodes that the snapshot's sender was still missing, and stops
    /// waiting for those that the snapshot covers.
    fn adopt_walks(
        &mut self,
        remote: &Walk,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        // If one of the sender's traversals started at a DAG node that a local traversal has
        // already reached, the two become one traversal.
        let mut owners = HashMap::new();
        for (tip, height, is_promoted) in remote.tips() {
            let owner = match self.walk.is_below_tip(&tip) {
                Some(owner) => owner,
                None => {
                    let is_promoted = is_promoted || is_processed(&tip, view)?;
                    self.walk.open_tip(tip, height, is_promoted);
                    tip
                }
            };
            owners.insert(tip, (owner, height));
        }

        let is_listed = |cid: &Cid| -> Result<bool, Error> {
            Ok(causal_context::listing(&blocks::key(cid), view)? == Some(true))
        };
        self.mark_processed(is_listed, effects)?;

        for (claim, tip) in remote.sorted_claims() {
            if let Some((owner, height)) = owners.get(&tip) {
                self.visit_parent(claim, owner, *height, view, effects)?;
            }
        }
        self.walk.persist_tips(effects);
        Ok(())
    }

    /// Merge-joins the snapshot's entries in an interval of keys with the local ones ([`Step::Rows`]).
    fn on_rows(
        &mut self,
        range: &str,
        after: &str,
        to: Option<&str>,
        rows: &[Entry],
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let mut local: Vec<String> = Vec::new();
        let from = (!after.is_empty()).then_some(after.as_bytes());
        view.scan(Table::Values, range.as_bytes(), from, &mut |key, _| {
            if to.is_some_and(|to| key > to.as_bytes()) {
                return ControlFlow::Break(());
            }
            local.extend(String::from_utf8(key.to_vec()));
            continue_if(local.len() < MAX_KEYS)
        })?;

        // If there are too many local keys for one step, it ends with the last one that was read.
        effects.joined = if local.len() >= MAX_KEYS {
            local.last().cloned()
        } else {
            None
        };

        let Self { split, sender, .. } = self;
        let mut local = local.into_iter().peekable();
        for entry in rows {
            if effects
                .joined
                .as_ref()
                .is_some_and(|last| entry.key > *last)
            {
                break;
            }

            while let Some(key) = local.next_if(|key| *key < entry.key) {
                join(&key, &[], &HashSet::new(), sender, view, effects)?;
            }
            let _ = local.next_if(|key| *key == entry.key);

            let earlier = if split.key == entry.key {
                std::mem::take(split).nodes
            } else {
                HashSet::new()
            };
            join(&entry.key, &entry.adds, &earlier, sender, view, effects)?;
        }

        for key in local {
            join(&key, &[], &HashSet::new(), sender, view, effects)?;
        }
        Ok(())
    }
}

impl SplitEntry {
    /// Stores the new versions of a key that is split across several snapshot messages, one message
    /// at a time. The key's other versions are not read, so the cost is linear in the size of the
    /// message.
    fn add(
        &mut self,
        entry: &Entry,
        sender: &SenderContext,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let key = entry.key.as_str();
        if self.key != key {
            *self = Self {
                key: key.to_owned(),
                nodes: HashSet::new(),
            };
        }

        let mut new = Vec::new();
        for add in &entry.adds {
            if !adds::is_live(key, &add.node, view)? {
                if !is_new(key, add, sender, view)? {
                    continue;
                }
                new.push(AddRef::from(add));
            }
            self.nodes.insert(add.node.clone());
        }

        let before = Row::read(key, view)?;
        let winner =
            adds::best(&new).filter(|add| before.is_none_or(|row| add.rank() > row.rank()));
        let is_conditional = match winner {
            Some(add) => add.stands_for.is_some(),
            None => conditional_add::is_winner(key, view)?,
        };
        conditional_add::on_tombstoned(key, is_conditional, view, effects)?;

        let prefix = keys::pair_prefix(key);
        let displaced = match before.filter(|row| winner.is_some() && !row.add.is_empty()) {
            Some(row) => {
                let pair = keys::pair_of_node(prefix.clone(), row.add);
                adds::read(key, &pair, prefix.len(), view)?
            }
            None => None,
        };
        write(key, before, winner, new.iter().chain(&displaced), effects);
        Ok(())
    }
}

/// For a version of a key that the snapshot has and this replica lacks, returns `true` if this
/// replica has never seen it, and `false` if this replica has deleted it.
fn is_new(key: &str, add: &Add, sender: &SenderContext, view: &dyn KvRead) -> Result<bool, Error> {
    if sender.is_deferred_on_both(add.priority) {
        return Ok(false);
    }

    let pair = keys::pair_of_node(keys::pair_prefix(key), &add.node);
    Ok(!view.has(Table::Tombs, &pair)? && !causal_context::is_merged(&add.node, view)?)
}

/// Merges the snapshot's versions of a key with the local ones. `listed` identifies the versions of
/// that key that arrived in earlier messages of the snapshot.
fn join(
    key: &str,
    remote: &[Add],
    listed: &HashSet<Vec<u8>>,
    sender: &SenderContext,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let prefix = keys::pair_prefix(key);
    let before = Row::read(key, view)?;
    let local = adds::live_pairs(key, &prefix, view)?;
    let known: HashSet<&[u8]> = local
        .iter()
        .filter_map(|pair| keys::node_of_pair(&pair[prefix.len()..]))
        .collect();

    let mut live = Vec::new();
    let mut new = Vec::new();
    let mut removed = Vec::new();
    for add in remote {
        if known.contains(add.node.as_slice()) {
            live.push(AddRef::from(add));
        } else if is_new(key, add, sender, view)? {
            new.push(AddRef::from(add));
        }
    }

    let remote_nodes: HashSet<&[u8]> = remote.iter().map(|add| add.node.as_slice()).collect();
    for pair in &local {
        let node = keys::node_of_pair(&pair[prefix.len()..]);
        let Some(node) = node.filter(|node| !remote_nodes.contains(node)) else {
            continue;
        };
        let Some(add) = adds::read(key, pair, prefix.len(), view)? else {
            continue;
        };

        if !listed.contains(node) && sender.has_add(node, add.priority, view)? {
            effects.delete(Table::Adds, pair.clone());
            removed.push(add.node);
        } else {
            live.push(add);
        }
    }

    live.extend(new.iter().cloned());
    let is_plain = live.iter().all(|add| add.stands_for.is_none());
    // A key that was written by a repair or an edit is checked for conflicts even if its versions
    // did not change. The snapshot may reveal that the version which the repair or edit replaced
    // has been deleted.
    if removed.is_empty() && new.is_empty() && is_plain {
        return Ok(());
    }

    let winner = adds::best(&live);
    if !is_plain || before.is_some() {
        let is_dead = |id: &str| is_dead_after_join(key, id, &live, &removed, sender, view);
        let is_valid = is_plain
            || conditional_add::evaluate_adds(&live, is_dead)? == conditional_add::Verdict::Valid;
        let is_conditional = winner.is_some_and(|add| add.stands_for.is_some());
        conditional_add::on_joined(key, is_conditional, is_valid, view, effects)?;
    }

    let hides_later_pin = super::later_pins::hidden_among(&live).is_some();
    if hides_later_pin || live.len() > 1 && super::claims::are_involved(&live) {
        conditional_add::flag_conflict(key, effects);
    }

    if winner.is_none() && before.is_some() {
        effects.delete(Table::Values, key.as_bytes().to_vec());
        effects.changes.push(Change::Deleted {
            key: key.to_owned(),
        });
    }

    let displaced = live
        .iter()
        .find(|add| before.is_some_and(|row| row.add == add.node));
    write(key, before, winner, new.iter().chain(displaced), effects);
    Ok(())
}

/// Returns whether this replica or the snapshot's sender has deleted the add `id` of a key. `live`
/// holds the adds that remain after the join, and `removed` the nodes of those that it deletes.
fn is_dead_after_join(
    key: &str,
    id: &str,
    live: &[AddRef<'_>],
    removed: &[Vec<u8>],
    sender: &SenderContext,
    view: &dyn KvRead,
) -> Result<bool, Error> {
    let Some(node) = wire::key::decode_key(id.as_bytes()) else {
        return Ok(false);
    };
    if live.iter().any(|add| add.node == node) {
        return Ok(false);
    }

    Ok(removed.contains(&node) || adds::is_dead(key, id, view)? || sender.has(&node, view)?)
}

/// Writes the key's value row if there is a winning add. Also writes a separate row for each add
/// that may not have one yet: the new adds, and the add that was stored inline in the old value
/// row.
fn write<'a, 'b: 'a>(
    key: &str,
    before: Option<Row<'_>>,
    winner: Option<&AddRef<'_>>,
    unwritten: impl Iterator<Item = &'a AddRef<'b>>,
    effects: &mut Effects,
) {
    for add in unwritten {
        if add.stands_for.is_some() || winner.is_none_or(|winner| winner.node != add.node) {
            effects.put(
                Table::Adds,
                keys::pair_of_node(keys::pair_prefix(key), &add.node),
                add.row(),
            );
        }
    }

    let Some(add) = winner else { return };
    let row = Row {
        priority: add.priority,
        add: &add.node,
        value: add.value,
    };
    row.write(key, effects);

    if before.is_none_or(|before| before.value != add.value) {
        let before = before.map(|before| before.value.to_vec());
        effects.changes.push(Change::Put {
            key: key.to_owned(),
            value: add.value.to_vec(),
            before,
        });
    }
}
