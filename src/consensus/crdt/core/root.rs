//! A root that carries the whole set, for originals that join after the history has ended ([`super::compact`]).
//!
//! ```text
//!            top ── its parents for replicas of ours: the heads of before
//!          ┌──┼──┐
//!      chunk chunk chunk    ranges of keys; no parents
//! ```
//!
//! Originals walk down from the top and are at the bottom after the chunks. For them a chunk adds its keys, as any node does,
//! at a height below all others: whatever else was written counts more. Replicas of ours keep their adds as they are. For
//! them the add of a chunk is another name of the adds that its `id` lists: who kills the one kills the others.
//!
//! Nodes of a root have a tombstone of [`MARK`], a key that originals record and do nothing about. In a chunk its id is the
//! name of the root, in a top those are the heads of before.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cluster_compat::types::Cid;

use super::{Effects, Error, Row, State, adds, keys, set, share};
use crate::store::{self, KvRead, Table, blocks};
use crate::wire::crdt_pb::{self, Delta, Element, MAX_VALUE_BYTES, Node};
use crate::wire::key::{spell, unspell};

/// The key that marks nodes of a root.
pub(super) const MARK: &str = "/ROOT-OF-IPFS-CLUSTER-RS";

/// What all rows of [`Table::Meta`] about roots begin with. They go with the set where another replica takes that.
pub(super) const ROWS: &[u8] = b"crdt/root/";

/// There while blocks are missing that no root makes up for.
const NEEDED: &[u8] = b"crdt/root/needed";

/// Before the multihash of a chunk. The row: its place.
const CHUNK: &[u8] = b"crdt/root/chunk/";

/// Before the places of chunks. A place is the name of the root, the height, and the last key. The row: the multihash.
const PLACE: &[u8] = b"crdt/root/place/";

/// Before the name and the height of a root's chunks.
const NAME: &[u8] = b"crdt/root/name/";

/// Bytes of keys and values in a chunk, without what goes around them. A larger value gets a chunk of its own.
const CHUNK_BYTES: usize = 600 * 1024;

/// Heights of the chunks, and of those with what was written while they were made.
const HEIGHTS: [u64; 2] = [1, 2];

/// A root that is being made.
#[derive(Debug)]
pub(super) struct Rooting {
    name: String,
    /// The last key that is in a chunk.
    after: String,
    chunks: Vec<Cid>,
    /// Keys that have changed since they were put into one.
    changed: BTreeSet<String>,
}

/// Whether a node belongs to a root.
pub(super) fn is_root(node: &Node<'_>) -> bool {
    node.delta.tombstones.first().is_some_and(|tombstone| tombstone.key == MARK)
}

/// What a top names as its parents besides its links.
fn covered(node: &Node<'_>) -> Vec<Cid> {
    let marks = node.delta.tombstones.iter().filter(|tombstone| tombstone.key == MARK);
    marks.filter_map(|mark| crdt_pb::cid_of_multihash(&unspell(mark.id.as_bytes())?)).collect()
}

/// The parents of a node: its links, and what a top names besides.
pub(super) fn parents(node: &Node<'_>) -> Vec<Cid> {
    let mut parents = node.links.clone();
    if is_root(node) {
        parents.extend(covered(node));
    }
    parents
}

/// The ids that the id of a chunk's element lists.
fn ids(list: &str) -> impl Iterator<Item = String> {
    list.split('/').filter(|id| !id.is_empty()).map(|id| format!("/{id}"))
}

fn place(name: &str, height: u64, key: &str) -> Vec<u8> {
    [PLACE, name.as_bytes(), &height.to_be_bytes(), key.as_bytes()].concat()
}

/// Whether blocks are missing that no root makes up for.
pub fn is_needed(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, NEEDED)
}

/// Blocks are gone for good.
pub(super) fn need(effects: &mut Effects) {
    effects.put(Table::Meta, NEEDED.to_vec(), Vec::new());
}

/// Notes a node of a root. What was deleted under the names of a chunk before that came here is deleted now.
pub(super) fn merge(
    node: &Node<'_>,
    multihash: &[u8],
    lean: bool,
    view: &dyn KvRead,
    effects: &mut Effects,
) -> Result<(), Error> {
    let delta = &node.delta;
    let Some(mark) = delta.tombstones.first() else { return Ok(()) };
    if !covered(node).is_empty() {
        effects.delete(Table::Meta, NEEDED.to_vec());
    }
    let Some(last) = delta.elements.last() else { return Ok(()) };
    note(mark.id, delta.priority, last.key, multihash, effects);
    let id = spell(multihash);
    let mut dead = Vec::new();
    for element in &delta.elements {
        if view.has(Table::Tombs, &keys::pair(&keys::pair_prefix(element.key), &id))? {
            dead.extend(ids(element.id).map(|id| (element.key, id)));
        }
    }
    let dead: Vec<_> = dead.iter().map(|(key, id)| Element { key, id, value: b"" }).collect();
    set::merge_tombstones(&dead, lean, view, effects).map(drop)
}

fn note(name: &str, height: u64, last: &str, multihash: &[u8], effects: &mut Effects) {
    let place = place(name, height, last);
    effects.put(Table::Meta, [CHUNK, multihash].concat(), place.clone());
    effects.put(Table::Meta, place, multihash.to_vec());
    effects.put(Table::Meta, [NAME, name.as_bytes(), &height.to_be_bytes()].concat(), Vec::new());
}

/// The block of a node of a root goes.
pub(super) fn forget(multihash: &[u8], view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
    let row = [CHUNK, multihash].concat();
    if let Some(place) = view.get(Table::Meta, &row)? {
        effects.delete(Table::Meta, place.to_vec());
        effects.delete(Table::Meta, row);
    }
    Ok(())
}

/// Other names under which originals may know the adds of a key.
pub(super) fn aliases(key: &str, view: &dyn KvRead) -> Result<Vec<String>, Error> {
    let mut roots = Vec::new();
    view.scan(Table::Meta, NAME, None, &mut |row, _| {
        roots.extend(row.strip_prefix(NAME).map(<[u8]>::to_vec));
        ControlFlow::Continue(())
    })?;
    let mut found = Vec::new();
    for root in roots {
        let prefix = [PLACE, &root].concat();
        let from = [&prefix, key.as_bytes()].concat();
        if let Some(chunk) = view.get(Table::Meta, &from)? {
            found.push(spell(chunk));
            continue;
        }
        view.scan(Table::Meta, &prefix, Some(&from), &mut |_, chunk| {
            found.push(spell(chunk));
            ControlFlow::Break(())
        })?;
    }
    Ok(found)
}

/// The adds that some dying pairs of a key are other names of.
pub(super) fn meant(
    key: &str,
    prefix: &[u8],
    dying: &[Vec<u8>],
    view: &dyn KvRead,
) -> Result<Vec<Vec<u8>>, Error> {
    let mut meant = Vec::new();
    for pair in dying {
        let Some(node) = keys::node_of_pair(&pair[prefix.len()..]) else { continue };
        if !view.has(Table::Meta, &[CHUNK, node].concat())? {
            continue;
        }
        let Some(block) = blocks::get(view, node)? else { continue };
        let Ok(node) = crdt_pb::decode_node(block.data) else { continue };
        let elements = node.delta.elements.iter().filter(|element| element.key == key);
        meant.extend(elements.flat_map(|element| ids(element.id)).map(|id| keys::pair(prefix, &id)));
    }
    Ok(meant)
}

impl State {
    /// Begins to make a root, unless one is being made.
    pub(super) fn on_root(&mut self) {
        let Some(head) = self.heads.list().first().copied() else { return };
        self.rooting.get_or_insert_with(|| Rooting {
            // no name of a node
            name: format!("/ROOT-{}", &spell(&blocks::key(&head))[1..]),
            after: String::new(),
            chunks: Vec::new(),
            changed: BTreeSet::new(),
        });
    }

    /// Keys that are in a chunk already have changed.
    pub(super) fn note_for_root(&mut self, effects: &Effects) {
        if let Some(rooting) = &mut self.rooting {
            let keys = effects.changes.iter().map(super::Change::key);
            rooting.changed.extend(keys.filter(|key| *key <= rooting.after.as_str()).map(str::to_owned));
        }
    }

    /// Makes the next chunk, or the top.
    pub(super) fn root_on(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        let Some(mut rooting) = self.rooting.take() else { return Ok(()) };
        let mut rows = share::rows(view, "", &rooting.after, CHUNK_BYTES)?;
        if rows.len() > 1 {
            rows.pop_if(|last| last.size() > CHUNK_BYTES);
        }
        if let Some(last) = rows.last() {
            rooting.after.clone_from(&last.key);
            let rows: Vec<_> = rows.into_iter().filter_map(|row| winner_of(row.key, row.adds)).collect();
            let elements = rows.iter().map(|(key, id, value)| Element { key, id, value }).collect();
            rooting.chunk(elements, Vec::new(), HEIGHTS[0], effects);
            self.rooting = Some(rooting);
            return Ok(());
        }
        rooting.add_changed(view, effects)?;
        let mut links = rooting.chunks;
        links.sort_unstable_by_key(Cid::to_bytes);
        let heads = self.heads.list();
        let ids: Vec<_> = heads.iter().map(|head| spell(&blocks::key(head))).collect();
        let tombstones = ids.iter().map(|id| Element { key: MARK, id, value: b"" }).collect();
        let priority = self.heads.max_height().wrapping_add(1);
        let block = crdt_pb::encode_node(&links, &Delta { elements: Vec::new(), tombstones, priority });
        let top = crdt_pb::node_cid(&block);
        effects.put(Table::Blocks, blocks::key(&top), blocks::row(&block, true));
        effects.delete(Table::Meta, NEEDED.to_vec());
        for head in &heads {
            self.heads.remove(head, effects);
        }
        self.heads.add(top, priority, effects);
        effects.made = Some(top);
        Ok(())
    }
}

/// What a chunk holds of a key: the key, the ids of its adds, its value. A value that Go peers could not fetch is left
/// out, because they would wait for its chunk forever.
fn winner_of(key: String, adds: Vec<adds::Add>) -> Option<(String, String, Vec<u8>)> {
    let ids = adds.iter().map(adds::Add::id).collect();
    let value = adds::best(adds)?.value;
    (value.len() <= MAX_VALUE_BYTES).then_some((key, ids, value))
}

impl Rooting {
    fn chunk(
        &mut self,
        elements: Vec<Element<'_>>,
        deleted: Vec<Element<'_>>,
        priority: u64,
        effects: &mut Effects,
    ) {
        let last = elements.last().map(|element| element.key.to_owned());
        let mark = Element { key: MARK, id: &self.name, value: b"" };
        let tombstones = [vec![mark], deleted].concat();
        let block = crdt_pb::encode_node(&[], &Delta { elements, tombstones, priority });
        let cid = crdt_pb::node_cid(&block);
        let multihash = blocks::key(&cid);
        if let Some(last) = last {
            note(&self.name, priority, &last, &multihash, effects);
        }
        effects.put(Table::Blocks, multihash, blocks::row(&block, true));
        self.chunks.push(cid);
    }

    /// What has changed since the chunks were made is in further ones, which count more.
    fn add_changed(&mut self, view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
        let changed: Vec<String> = std::mem::take(&mut self.changed).into_iter().collect();
        let (mut written, mut deleted, mut n_bytes) = (Vec::new(), Vec::new(), 0);
        let mut flush = |written: &[(String, String, Vec<u8>)], deleted: &[(&String, String)]| {
            let elements = written.iter().map(|(key, id, value)| Element { key, id, value }).collect();
            let tombstones = deleted.iter().map(|(key, id)| Element { key, id, value: b"" }).collect();
            self.chunk(elements, tombstones, HEIGHTS[1], effects);
        };
        for key in &changed {
            let (winner, ids) = match Row::read(key, view)? {
                Some(_) => (winner_of(key.clone(), adds::living(key, view)?), Vec::new()),
                None => (None, aliases(key, view)?),
            };
            let size = (key.len() + 64) * ids.len().max(1)
                + winner.as_ref().map_or(0, |(_, ids, value)| ids.len() + value.len());
            if n_bytes > 0 && n_bytes + size > CHUNK_BYTES {
                flush(&written, &deleted);
                (written, deleted, n_bytes) = (Vec::new(), Vec::new(), 0);
            }
            n_bytes += size;
            written.extend(winner);
            deleted.extend(ids.into_iter().map(|id| (key, id)));
        }
        if n_bytes > 0 {
            flush(&written, &deleted);
        }
        Ok(())
    }
}
