//! Conditional adds: writes that replace an earlier add, for example to reallocate a pin during a
//! repair.
//!
//! Normally an add wins over a concurrent delete, and the higher of two adds wins. That is right
//! for a user's pin. But a repair must neither resurrect a pin that was concurrently unpinned, nor
//! overwrite a concurrent re-pin. So a conditional add names the plain add that it replaces, its
//! *base*, and conflicts are resolved by a further write:
//! - If all live adds are conditional and their bases are deleted, the key is deleted again.
//! - If a live plain add ranks above the base, the value of that add is written again.
//!
//! A user's edit is also a conditional add. It appends a generation to the base (`id#2`), which
//! counts the edits so far. If the current value has a lower generation than another live add with
//! the same base, a repair has hidden an edit, and the edit is written again.
//!
//! Go peers merge conditional adds as ordinary adds. The base is stored in the `id` field of the
//! element, which go-ds-crdt 0.6.8 overwrites in adds (`set.go`, `putElems`).

use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::ControlFlow;

use store::{KvRead, KvWrite, Table};
use wire::crdt_pb::{Delta, Element, MAX_VALUE_BYTES};
use wire::pin_pb::may_have_marks;

use super::adds::{self, AddRef, best, live};
use super::claims::{self, Merged};
use super::{Effects, Error, Row, State, later_pins};

/// Key prefix in [`Table::Meta`] that flags the pins for which a repair or an edit may conflict
/// with a concurrent write or delete.
const UNSETTLED: &[u8] = store::meta::CRDT_CONFLICT_PREFIX;

/// Key prefix in [`Table::Meta`] that flags the pins whose current value was written by a repair or
/// an edit.
const WINNER: &[u8] = store::meta::CRDT_CONDITIONAL_WINNER_PREFIX;

/// A conditional write, which is only applied if the key still has the value that the caller read.
#[derive(Debug, Clone, Copy)]
pub struct Replacement<'a> {
    /// The key to write.
    pub key: &'a str,
    /// The value that the key must still have for the write to be applied.
    pub read: &'a [u8],
    /// The value to store if the key is unchanged.
    pub value: &'a [u8],
}

/// Splits compare-and-swap writes into groups that each fit into one DAG node.
pub fn split_into_nodes<'a, 'b>(
    items: &'a [Replacement<'b>],
) -> impl Iterator<Item = &'a [Replacement<'b>]> {
    let mut rest = items;
    std::iter::from_fn(move || {
        let mut n_bytes = 0;
        let fitting = rest.iter().take_while(|item| {
            n_bytes += item.key.len() + item.value.len();
            n_bytes <= super::MAX_BATCHED_VALUE_BYTES
        });
        let n_fitting = fitting.count().max(1);

        let run;
        (run, rest) = rest.split_at_checked(n_fitting)?;
        Some(run)
    })
}

impl State {
    /// Writes, in one DAG node, the items whose key still has the value that the caller read, and
    /// sets [`Effects::replaced`]. Each write records which version it replaces, and raises the
    /// key's count of user edits by `n_edits`. If `n_edits` is `None`, the writes record neither
    /// and are merged like ordinary writes.
    pub(super) fn on_replace(
        &mut self,
        items: &[Replacement<'_>],
        n_edits: Option<u64>,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let mut seen = HashSet::new();
        let mut writes = Vec::with_capacity(items.len());
        for item in items {
            let is_as_read = Row::read(item.key, view)?.is_some_and(|row| row.value == item.read)
                && !self.batch.touches(item.key)
                && seen.insert(item.key);
            let adds = if is_as_read {
                live(item.key, view)?
            } else {
                Vec::new()
            };
            let Some(replaced) = best(&adds) else {
                writes.push(None);
                continue;
            };

            let value = if claims::are_involved(&adds) || may_have_marks(item.value) {
                let height = self.heads.max_height().wrapping_add(1);
                Cow::from(Merged::of(&adds).stamp(item.read, item.value, height))
            } else {
                Cow::from(item.value)
            };
            let id = match n_edits {
                Some(n_edits) => name_after(replaced, n_edits),
                None => String::new(),
            };
            writes.push(Some((item.key, id, value)));
        }
        effects.replaced = writes.iter().map(Option::is_some).collect();

        let elements: Vec<_> = writes
            .iter()
            .flatten()
            .map(|(key, id, value)| Element { key, id, value })
            .collect();
        if elements.is_empty() {
            return Ok(());
        }

        let delta = Delta {
            elements,
            ..Delta::default()
        };
        self.make_node(delta, view, effects)
    }

    /// Resolves a conflict on `key`. If a repair or an edit has undone a concurrent delete, deletes
    /// the key again. If it has overridden a concurrent write, writes that value again. Also merges
    /// the [`claims`] of concurrent writes.
    pub(super) fn resolve_conflict(
        &mut self,
        key: &str,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        effects.delete(Table::Meta, row_of(UNSETTLED, key));

        let adds = live(key, view)?;
        let (add, is_hidden) = match evaluate(key, view)? {
            Verdict::Dead => return self.on_delete(key, view, effects),
            Verdict::Hides(add) => (add, true),
            Verdict::Valid => match best(&adds) {
                Some(add) => (add.clone(), false),
                None => return Ok(()),
            },
        };

        // A conditional add would lose against the higher plain one again.
        if !is_hidden && let Some(value) = later_pins::hidden_among(&adds) {
            return self.write_one(Element { key, id: "", value }, view, effects);
        }

        let corrected = if claims::are_involved(&adds) {
            Merged::of(&adds).correct(add.value)
        } else {
            None
        };
        let value = match corrected.as_deref() {
            // All claims have been released.
            Some([]) => return self.on_delete(key, view, effects),
            Some(corrected) => corrected,
            None if is_hidden => add.value,
            None => return Ok(()),
        };
        if value.len() > MAX_VALUE_BYTES {
            return Ok(());
        }

        let id = &name_after(&add, 0);
        self.write_one(Element { key, id, value }, view, effects)
    }

    fn write_one(
        &mut self,
        element: Element<'_>,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let delta = Delta {
            elements: vec![element],
            ..Delta::default()
        };
        self.make_node(delta, view, effects)
    }
}

/// Flags a key for conflict resolution if a newly merged write may conflict with a repair or an
/// edit, or is itself a repair or an edit that may conflict. `wins` is whether the merged write
/// becomes the key's current value.
pub(super) fn on_element(
    key: &str,
    element: &Element<'_>,
    wins: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let row = row_of(WINNER, key);
    let was_conditional = view.has(Table::Meta, &row)?;

    let is_plain = element.id.is_empty();
    if is_plain {
        if was_conditional && wins {
            effects.delete(Table::Meta, row);
        } else if was_conditional {
            flag_conflict(key, effects);
        }
        return Ok(());
    }

    let (base, generation) = split_name(element.id);
    if !wins {
        let is_edit = generation > 0;
        if is_edit {
            flag_conflict(key, effects);
        }
        return Ok(());
    }

    effects.put(Table::Meta, row, Vec::new());

    let adds = live(key, view)?;
    let hides_edit = latest_edit(&adds, base, generation).is_some();
    let plain_adds = adds.iter().filter(|add| add.stands_for.is_none());
    let hides_write = || best(plain_adds).is_some_and(|add| add.id() != base);
    if hides_edit || adds::is_dead(key, base, view)? || hides_write() {
        flag_conflict(key, effects);
    }
    Ok(())
}

/// Splits the `id` field of a repair or an edit into the id of the ordinary write that it replaces
/// and the number of user edits since that write.
pub(super) fn split_name(name: &str) -> (&str, u64) {
    name.split_once('#')
        .and_then(|(id, n)| Some((id, n.parse().ok()?)))
        .unwrap_or((name, 0))
}

/// Returns the `id` field for a repair or an edit that replaces `add`. It holds the id of the
/// original ordinary write and the number of user edits since, raised by `n_edits`.
fn name_after(add: &AddRef<'_>, n_edits: u64) -> String {
    let name = add.stands_for.map_or_else(|| add.id(), str::to_owned);
    let (base, generation) = split_name(&name);
    match generation.saturating_add(n_edits) {
        0 => base.to_owned(),
        generation => format!("{base}#{generation}"),
    }
}

/// Among the repairs and edits that replace the write `base`, returns the one with the highest
/// count of user edits, if that count exceeds `generation`.
fn latest_edit<'a, 'b>(
    adds: &'b [AddRef<'a>],
    base: &str,
    generation: u64,
) -> Option<&'b AddRef<'a>> {
    let named = adds
        .iter()
        .filter_map(|add| Some((split_name(add.stands_for?), add)));
    let later = named.filter(|((id, other), _)| *id == base && *other > generation);
    later
        .max_by_key(|((_, generation), add)| (*generation, add.rank()))
        .map(|(_, add)| add)
}

/// After a delete has been merged, records whether the key's remaining value was written by a
/// repair or an edit. If so, flags the key for conflict resolution.
pub(super) fn on_tombstoned(
    key: &str,
    is_conditional: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    on_joined(key, is_conditional, !is_conditional, view, effects)
}

/// After a key has been merged from a snapshot, records whether its value was written by a repair
/// or an edit. Flags the key for conflict resolution unless `is_valid` is set.
pub(super) fn on_joined(
    key: &str,
    is_conditional: bool,
    is_valid: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let row = row_of(WINNER, key);
    if is_conditional {
        effects.put(Table::Meta, row, Vec::new());
    } else if view.has(Table::Meta, &row)? {
        effects.delete(Table::Meta, row);
    }

    if !is_valid {
        flag_conflict(key, effects);
    }
    Ok(())
}

/// Returns whether the current value of a key was written by a repair or an edit.
pub(super) fn is_winner(key: &str, view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, &row_of(WINNER, key))
}

/// Returns the ids of the versions of a key that a repair or an edit has replaced, but that this
/// replica has not merged yet.
///
/// The newest DAG nodes are merged first, so a user can see and unpin a repaired pin before its
/// original version has arrived. The delete must tombstone that version too, or its arrival would
/// bring the pin back.
pub(super) fn unmerged_bases(key: &str, view: &dyn KvRead) -> Result<Vec<String>, Error> {
    let mut bases = Vec::new();
    if !is_winner(key, view)? {
        return Ok(bases);
    }

    let live = live(key, view)?;
    for (base, _) in live.iter().filter_map(|add| add.stands_for).map(split_name) {
        let is_known =
            bases.iter().any(|other| other == base) || live.iter().any(|add| add.id() == base);
        if !is_known && !adds::is_dead(key, base, view)? {
            bases.push(base.to_owned());
        }
    }
    Ok(bases)
}

/// Returns whether a key is flagged with a possible conflict that is not resolved yet.
pub fn is_unsettled(key: &str, view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, &row_of(UNSETTLED, key))
}

/// Returns whether a new value of a key may tombstone the earlier adds. It must not if they can
/// have a claim that its writer has not seen.
pub(super) fn may_supersede(
    key: &str,
    value: &[u8],
    view: &dyn KvRead,
) -> Result<bool, store::Error> {
    let Some(row) = Row::read(key, view)? else {
        return Ok(true);
    };
    Ok(!may_have_marks(value) && !may_have_marks(row.value) && !is_unsettled(key, view)?)
}

pub(super) fn flag_conflict(key: &str, effects: &mut Effects) {
    effects.put(Table::Meta, row_of(UNSETTLED, key), Vec::new());
    effects.unsettled.push(key.to_owned());
}

fn row_of(prefix: &[u8], key: &str) -> Vec<u8> {
    [prefix, key.as_bytes()].concat()
}

/// Returns the keys that are flagged with a possible conflict and not resolved yet.
pub fn unsettled(view: &dyn KvRead) -> Result<Vec<String>, store::Error> {
    flagged_keys(UNSETTLED, view)
}

fn flagged_keys(prefix: &[u8], view: &dyn KvRead) -> Result<Vec<String>, store::Error> {
    let mut found = Vec::new();
    view.scan(Table::Meta, prefix, None, &mut |row, _| {
        found.extend(
            row.get(prefix.len()..)
                .and_then(|key| String::from_utf8(key.to_vec()).ok()),
        );
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// Deletes the flags that mark keys as possibly conflicting, and the flags that mark values as
/// written by a repair or an edit.
pub(super) fn forget(transaction: &mut dyn KvWrite) -> Result<(), store::Error> {
    for prefix in [UNSETTLED, WINNER] {
        for key in flagged_keys(prefix, transaction.as_read())? {
            transaction.delete(Table::Meta, &row_of(prefix, &key))?;
        }
    }
    Ok(())
}

/// The result of checking whether a repair or an edit of a key has overridden a concurrent write or
/// delete.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict<'a> {
    Valid,
    /// Only repairs and edits keep the key alive, and the versions that they replace have been
    /// deleted. The key must be deleted again.
    Dead,
    /// A repair or an edit has overridden this concurrent write, whose value must be written again.
    Hides(AddRef<'a>),
}

pub(super) fn evaluate<'a>(key: &str, view: &'a dyn KvRead) -> Result<Verdict<'a>, Error> {
    evaluate_adds(&live(key, view)?, |id| adds::is_dead(key, id, view))
}

/// Checks whether a repair or an edit of a key has overridden a concurrent write or delete. Unlike
/// [`evaluate`], it takes the key's live adds and a predicate for deleted adds instead of reading
/// the database.
pub(super) fn evaluate_adds<'a>(
    adds: &[AddRef<'a>],
    is_dead: impl Fn(&str) -> Result<bool, Error>,
) -> Result<Verdict<'a>, Error> {
    let Some(name) = best(adds).and_then(|add| add.stands_for) else {
        return Ok(Verdict::Valid);
    };
    let (base, generation) = split_name(name);

    match evaluate_base(adds, base, is_dead)? {
        Verdict::Valid => match latest_edit(adds, base, generation) {
            Some(edit) => Ok(Verdict::Hides(edit.clone())),
            None => Ok(Verdict::Valid),
        },
        Verdict::Hides(add) => {
            let latest = latest_edit(adds, &add.id(), 0).cloned().unwrap_or(add);
            Ok(Verdict::Hides(latest))
        }
        Verdict::Dead => Ok(Verdict::Dead),
    }
}

/// Checks whether the repair or edit that wrote a key's current value conflicts with an ordinary
/// write or a delete. `base` is the id of the version that it replaced.
fn evaluate_base<'a>(
    adds: &[AddRef<'a>],
    base: &str,
    is_dead: impl Fn(&str) -> Result<bool, Error>,
) -> Result<Verdict<'a>, Error> {
    let plain_adds = || adds.iter().filter(|add| add.stands_for.is_none());
    let base_add = plain_adds().find(|add| add.id() == base);
    if base_add.is_none() && !is_dead(base)? {
        // The version that the repair or edit replaces has not arrived yet. Merging that version
        // will flag the key for another conflict check.
        return Ok(Verdict::Valid);
    }

    if let Some(latest) = best(plain_adds()) {
        // Ordinary writes with the same DAG height and value are equivalent, so a repair or an edit
        // may replace either one without a conflict.
        if base_add.is_some_and(|add| add.rank() >= latest.rank()) {
            return Ok(Verdict::Valid);
        }
        return Ok(Verdict::Hides(latest.clone()));
    }

    // Only repairs and edits are left. They count while one of their bases is not deleted.
    for name in adds.iter().filter_map(|add| add.stands_for) {
        if !is_dead(split_name(name).0)? {
            return Ok(Verdict::Valid);
        }
    }
    Ok(Verdict::Dead)
}

#[cfg(test)]
mod tests {
    use cluster_types::Cid;
    use store::{blocks, kv};
    use wire::crdt_pb;

    use super::super::Event;
    use super::super::tests::Replica;
    use super::*;

    /// Returns two replicas that share one key and only synchronize when the test tells them to.
    fn two_replicas() -> [Replica; 2] {
        let mut one = Replica::new();
        let mut other = Replica::new();
        one.feed(Event::Put {
            key: "/K",
            value: b"read",
        });
        exchange(&mut one, &mut other);
        [one, other]
    }

    fn exchange(one: &mut Replica, other: &mut Replica) {
        receive(one, other);
        receive(other, one);
    }

    fn receive(from: &Replica, to: &mut Replica) {
        for (key, row) in from.rows(Table::Blocks) {
            if let Some(cid) = crdt_pb::cid_of_multihash(&key) {
                to.known.insert(cid, row[1..].to_vec());
            }
        }
        to.feed(Event::Announced(&from.state.heads().list()));
    }

    fn replace(replica: &mut Replica, read: &[u8], value: &[u8]) {
        replica.feed(Event::Replace(&[Replacement {
            key: "/K",
            read,
            value,
        }]));
    }

    fn resolved(one: &mut Replica, other: &mut Replica) -> Option<String> {
        exchange(one, other);
        one.feed(Event::Settle { key: "/K" });
        exchange(one, other);
        let value = |replica: &Replica| {
            replica
                .values()
                .remove("/K")
                .map(|(_, value)| String::from_utf8(value).unwrap())
        };
        assert_eq!(value(one), value(other));
        value(one)
    }

    #[test]
    fn concurrent_delete_wins_over_conditional_write() {
        let [mut one, mut other] = two_replicas();
        one.feed(Event::Delete { key: "/K" });
        replace(&mut other, b"read", b"replaced");
        replace(&mut other, b"replaced", b"again");
        assert_eq!(resolved(&mut one, &mut other), None);
    }

    #[test]
    fn delete_during_a_walk_also_removes_the_base_that_has_not_arrived() {
        for is_batched in [false, true] {
            let mut writer = Replica::new();
            let mut behind = Replica::new();
            writer.feed(Event::Put {
                key: "/K",
                value: b"read",
            });
            replace(&mut writer, b"read", b"replaced");
            replace(&mut writer, b"replaced", b"again");
            let block_of = |cid: &Cid| {
                let read = |view: &dyn KvRead| {
                    blocks::get(view, &blocks::key(cid)).map(|block| block.unwrap().data.to_vec())
                };
                Event::Block {
                    cid: *cid,
                    data: kv::read(&writer.kv, read).unwrap(),
                }
            };
            let [base, middle, head] = writer.made[..] else {
                panic!("each write makes one node")
            };
            behind.feed_one(Event::Announced(&[head]));
            behind.feed_one(block_of(&head));
            assert!(behind.values().contains_key("/K"));

            if is_batched {
                behind.feed_one(Event::Queue {
                    key: "/K",
                    value: None,
                    is_journalled: true,
                });
                behind.feed_one(Event::Commit);
            } else {
                behind.feed_one(Event::Delete { key: "/K" });
            }
            behind.feed_one(block_of(&middle));
            behind.feed_one(block_of(&base));
            assert_eq!(resolved(&mut behind, &mut writer), None);
        }
    }

    #[test]
    fn concurrent_put_wins_over_conditional_write() {
        let [mut one, mut other] = two_replicas();
        one.feed(Event::Put {
            key: "/K",
            value: b"anew",
        });
        replace(&mut other, b"read", b"replaced");
        replace(&mut other, b"replaced", b"z");
        assert_eq!(resolved(&mut one, &mut other).as_deref(), Some("anew"));

        let [mut one, mut other] = two_replicas();
        one.feed(Event::Delete { key: "/K" });
        one.feed(Event::Put {
            key: "/K",
            value: b"anew",
        });
        replace(&mut other, b"read", b"replaced");
        assert_eq!(resolved(&mut one, &mut other).as_deref(), Some("anew"));
    }

    fn edit(replica: &mut Replica, read: &[u8], value: &[u8], survives_deletes: bool) {
        replica.feed(Event::Edit {
            item: Replacement {
                key: "/K",
                read,
                value,
            },
            survives_deletes,
        });
    }

    #[test]
    fn edit_wins_over_any_number_of_concurrent_repairs() {
        for survives_deletes in [false, true] {
            let [mut one, mut other] = two_replicas();
            edit(&mut one, b"read", b"edited", survives_deletes);
            replace(&mut other, b"read", b"replaced");
            replace(&mut other, b"replaced", b"z");
            assert_eq!(resolved(&mut one, &mut other).as_deref(), Some("edited"));
            // A repair that was made after the edit was merged is not a conflict.
            replace(&mut other, b"edited", b"a repair");
            assert_eq!(resolved(&mut one, &mut other).as_deref(), Some("a repair"));
        }
    }

    #[test]
    fn only_an_edit_of_the_expiry_wins_over_a_concurrent_delete() {
        for (survives_deletes, expected) in [(false, None), (true, Some("edited"))] {
            let [mut one, mut other] = two_replicas();
            edit(&mut one, b"read", b"edited", survives_deletes);
            other.feed(Event::Delete { key: "/K" });
            assert_eq!(resolved(&mut one, &mut other).as_deref(), expected);
        }
    }

    #[test]
    fn conditional_write_is_skipped_if_value_changed() {
        let [mut one, _] = two_replicas();
        replace(&mut one, b"something else", b"replaced");
        one.feed(Event::Queue {
            key: "/K",
            value: None,
            is_journalled: true,
        });
        replace(&mut one, b"read", b"replaced");
        assert_eq!(one.made.len(), 1);
    }
}
