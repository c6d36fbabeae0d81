//! Removes superseded adds: the older versions of a pin that was written again before the history
//! was compacted.
//!
//! A superseded add counts again if a delete removes the newer add without having seen the older
//! one. So it may only be removed once it is causally stable, which takes three steps:
//!
//! 1. [`find`] lists superseded adds and the heads above them.
//! 2. Every member confirms that it has merged those heads, and returns its own heads
//!    ([`complete_heads`]). A member's later deletes tombstone both adds, and its earlier deletes
//!    are ancestors of the heads that it returned.
//! 3. Once those heads are merged locally, [`Event::Prune`](super::Event::Prune) writes ordinary
//!    tombstones for the adds that are still superseded.

use std::ops::ControlFlow;

use cluster_types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb::Delta;
use wire::key::encode_key;

use super::adds::{self, AddRef};
use super::claims::{self, Merged};
use super::damage::DagDamage;
use super::{Effects, Error, Heads, State, causal_context, conditional_add, keys, tombstone_of};

/// Maximum number of adds examined for one pruning plan. This bounds how long local writes must
/// wait for the transaction that executes the plan.
const MAX_ADDS: usize = 32 * 1024;

/// A pruning plan: the superseded adds (older versions of rewritten pins) that are to be removed.
#[derive(Debug, Default)]
pub struct Plan {
    /// The DAG heads that must be merged before pruning: the local heads at the time of [`find`],
    /// and the heads that each member reported when it confirmed the plan.
    pub heads: Vec<Cid>,
    keys: Vec<Superseded>,
}

/// The versions of one key that pruning keeps and removes, identified by the multihashes of the DAG
/// nodes that wrote them.
#[derive(Debug)]
struct Superseded {
    key: String,
    kept: Vec<Vec<u8>>,
    removed: Vec<Vec<u8>>,
}

/// Returns the current heads if the DAG nodes in `merged` and all ancestors of the heads have been
/// merged, and otherwise `None`.
pub fn complete_heads(merged: &[Cid], view: &dyn KvRead) -> Result<Option<Vec<Cid>>, Error> {
    let is_incomplete = view.len(Table::Unfinished)? > 0
        || causal_context::incoming_snapshot(view)?.is_some()
        || DagDamage::load(view)? != DagDamage::None;
    if is_incomplete {
        return Ok(None);
    }

    for node in merged {
        if !causal_context::is_merged(&blocks::key(node), view)? {
            return Ok(None);
        }
    }
    Ok(Some(Heads::load(view)?.list()))
}

/// Searches the database for older versions of rewritten pins, starting after `cursor`, and
/// advances the cursor. The cursor is reset at the end of the table.
pub fn find(cursor: &mut Vec<u8>, view: &dyn KvRead) -> Result<Option<Plan>, Error> {
    let Some(heads) = complete_heads(&[], view)? else {
        return Ok(None);
    };

    let mut found = Vec::new();
    let mut n_adds = 0;
    let mut last = Vec::new();
    let after = (!cursor.is_empty()).then_some(cursor.as_slice());
    view.scan(Table::Adds, b"", after, &mut |pair, _| {
        let key = keys::split_pair(pair).and_then(|(key, _)| keys::id_of_pair(key));
        found.extend(key.filter(|key| found.last() != Some(key)));

        n_adds += 1;
        if n_adds < MAX_ADDS {
            return ControlFlow::Continue(());
        }
        last = pair.to_vec();
        ControlFlow::Break(())
    })?;
    *cursor = last;

    let mut plan = Plan {
        heads,
        keys: Vec::new(),
    };
    let mut n_left = MAX_ADDS;
    for key in found {
        let Some(mut superseded) = superseded(key, view)? else {
            continue;
        };

        superseded.removed.truncate(n_left);
        n_left -= superseded.removed.len();
        if !superseded.removed.is_empty() {
            plan.keys.push(superseded);
        }
    }

    if plan.keys.is_empty() {
        return Ok(None);
    }
    Ok(Some(plan))
}

/// Selects the versions of a key that can be pruned. The newest version (by DAG height) is kept. So
/// is the newest ordinary write, because repairs and edits refer to it. Versions of equal height
/// are all kept, because peers may disagree on which one a repair refers to.
fn superseded(key: String, view: &dyn KvRead) -> Result<Option<Superseded>, Error> {
    let live = adds::live(&key, view)?;
    let plain = live.iter().filter(|add| add.stands_for.is_none());
    let Some(plain_height) = plain.map(|add| add.priority).max() else {
        return Ok(None);
    };

    // A key with an unresolved conflict keeps all its versions.
    let verdict = conditional_add::evaluate_adds(&live, |id| adds::is_dead(&key, id, view))?;
    let is_open = conditional_add::is_unsettled(&key, view)?
        && super::later_pins::hidden_among(&live).is_some();
    if is_open || verdict != conditional_add::Verdict::Valid {
        return Ok(None);
    }
    let hides_claims = |winner: &AddRef<'_>| Merged::of(&live).correct(winner.value).is_some();
    if claims::are_involved(&live) && adds::best(&live).is_some_and(hides_claims) {
        return Ok(None);
    }

    let height = adds::best(&live).map_or(0, |add| add.priority);
    let mut kept = Vec::new();
    let mut removed = Vec::new();
    for add in live {
        // Skip a key with a version that came from an aborted snapshot transfer. That version is
        // not an ancestor of the local heads, so confirming the heads would not show that other
        // members have it.
        if !causal_context::is_merged(&add.node, view)? {
            return Ok(None);
        }

        let min_height = if add.stands_for.is_some() {
            height
        } else {
            plain_height
        };
        if add.priority < min_height {
            removed.push(add.node);
        } else {
            kept.push(add.node);
        }
    }

    Ok(Some(Superseded { key, kept, removed }))
}

impl State {
    /// Executes a pruning plan that every member has confirmed. Does nothing if the heads that the
    /// members reported are not merged yet. Skips a key if one of the versions to be kept has been
    /// deleted since the plan was made.
    pub(super) fn on_prune(
        &mut self,
        plan: &Plan,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if !self.is_compacted || complete_heads(&plan.heads, view)?.is_none() {
            return Ok(());
        }

        let mut dead = Vec::new();
        'keys: for Superseded { key, kept, removed } in &plan.keys {
            for node in kept {
                if self.batch.touches(key) || !adds::is_live(key, node, view)? {
                    continue 'keys;
                }
            }
            for node in removed {
                if adds::is_live(key, node, view)? {
                    dead.push((key, encode_key(node)));
                }
            }
        }
        if dead.is_empty() {
            return Ok(());
        }

        effects.n_pruned = dead.len();
        let delta = Delta {
            tombstones: dead.iter().map(|(key, id)| tombstone_of(key, id)).collect(),
            ..Delta::default()
        };
        self.make_node(delta, view, effects)
    }
}
