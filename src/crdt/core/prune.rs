//! Removes superseded adds: the older versions of a pin that was written again before the history was compacted.
//!
//! A superseded add counts again if a delete removes the newer add without having seen the older one. So it may only be
//! removed once it is causally stable, which takes three steps:
//!
//! 1. [`find`] lists superseded adds and the heads above them.
//! 2. Every member confirms that it has merged those heads, and names its own ([`complete_heads`]). Its later deletes
//!    name both adds, and its earlier ones lie below the heads that it named.
//! 3. When those heads are merged here, [`Event::Prune`](super::Event::Prune) writes ordinary tombstones for the adds that
//!    are still superseded.

use std::ops::ControlFlow;

use cluster_compat::types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb::{Delta, Element};
use wire::key::spell;

use super::adds::{self, AddRef};
use super::repair::Dirt;
use super::{Effects, Error, Heads, State, context, keys, set, stand_in};

/// Adds that are examined for one plan. Its tombstones are one transaction, which local writes wait for.
const MAX_ADDS: usize = 32 * 1024;

/// Superseded adds that are to be removed.
#[derive(Debug, Default)]
pub struct Plan {
    /// The heads that must be merged first: those at the time of [`find`], and those that the members named.
    pub heads: Vec<Cid>,
    keys: Vec<Superseded>,
}

/// The adds of one key, as the multihashes of their nodes.
#[derive(Debug)]
struct Superseded {
    key: String,
    kept: Vec<Vec<u8>>,
    removed: Vec<Vec<u8>>,
}

/// The heads, if `merged` and everything below the heads has been merged here.
pub fn complete_heads(merged: &[Cid], view: &dyn KvRead) -> Result<Option<Vec<Cid>>, Error> {
    if view.len(Table::Unfinished)? > 0 || context::taking(view)?.is_some() || Dirt::load(view)? != Dirt::None
    {
        return Ok(None);
    }
    for node in merged {
        if !context::is_merged(&blocks::key(node), view)? {
            return Ok(None);
        }
    }
    Ok(Some(Heads::load(view)?.list()))
}

/// Looks for superseded adds after `cursor`, and moves it on. After the last add it is empty again.
pub fn find(cursor: &mut Vec<u8>, view: &dyn KvRead) -> Result<Option<Plan>, Error> {
    let Some(heads) = complete_heads(&[], view)? else { return Ok(None) };
    let (mut found, mut n_adds, mut last) = (Vec::new(), 0, Vec::new());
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
    let (mut plan, mut n_left) = (Plan { heads, keys: Vec::new() }, MAX_ADDS);
    for key in found {
        let Some(mut superseded) = superseded(key, view)? else { continue };
        superseded.removed.truncate(n_left);
        n_left -= superseded.removed.len();
        plan.keys.extend(Some(superseded).filter(|superseded| !superseded.removed.is_empty()));
    }
    Ok(Some(plan).filter(|plan| !plan.keys.is_empty()))
}

/// Keeps the highest adds of a key, and its highest plain adds, which a repair or an edit stands in for. Adds of equal
/// height all stay, because peers may differ on which of them a stand-in names.
fn superseded(key: String, view: &dyn KvRead) -> Result<Option<Superseded>, Error> {
    let living = adds::living(&key, view)?;
    let plain = living.iter().filter(|add| add.stands_for.is_none());
    let Some(plain_height) = plain.map(|add| add.priority).max() else { return Ok(None) };
    if stand_in::judge_adds(&living, |id| set::is_dead(&key, id, view))? != stand_in::Verdict::Right {
        return Ok(None);
    }
    let height = adds::best(&living).map_or(0, |add| add.priority);
    let (mut kept, mut removed) = (Vec::new(), Vec::new());
    for AddRef { node, priority, stands_for, .. } in living {
        // An add from an aborted snapshot transfer does not lie below the heads.
        if !context::is_merged(&node, view)? {
            return Ok(None);
        }
        let needed = if stands_for.is_some() { height } else { plain_height };
        if priority < needed { removed.push(node) } else { kept.push(node) }
    }
    Ok(Some(Superseded { key, kept, removed }))
}

impl State {
    /// Carries out a plan that every member has confirmed. It does nothing if their heads are not merged yet, and skips
    /// keys of which a delete has removed a newer add meanwhile.
    pub(super) fn on_prune(
        &mut self,
        plan: &Plan,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        if !self.is_lean || complete_heads(&plan.heads, view)?.is_none() {
            return Ok(());
        }
        let mut dead = Vec::new();
        'keys: for Superseded { key, kept, removed } in &plan.keys {
            for node in kept {
                if self.batch.touches(key) || !adds::is_living(key, node, view)? {
                    continue 'keys;
                }
            }
            for node in removed {
                if adds::is_living(key, node, view)? {
                    dead.push((key, spell(node)));
                }
            }
        }
        if dead.is_empty() {
            return Ok(());
        }
        effects.n_pruned = dead.len();
        let tombstones = dead.iter().map(|(key, id)| Element { key, id, value: b"" }).collect();
        self.make_node(Delta { tombstones, ..Delta::default() }, view, effects)
    }
}
