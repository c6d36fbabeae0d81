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
//!
//! If a key has too many adds for one `id`, further chunks list the rest. Their elements have no value and the priority 0,
//! so Go peers never show them, but name them when they delete the key.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cluster_compat::types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;
use wire::crdt_pb::{Delta, Element, MAX_VALUE_BYTES, Node};
use wire::key::{spell, unspell};

use super::adds::{self, AddRef};
use super::{Effects, Error, MAX_DELTA_BYTES, Row, State, context, keys, set, share};

/// The key that marks nodes of a root.
pub(super) const MARK: &str = "/ROOT-OF-IPFS-CLUSTER-RS";

/// What all rows of [`Table::Meta`] about roots begin with. They go with the set where another replica takes that.
pub(super) const ROWS: &[u8] = store::meta::CRDT_CHECKPOINT_NAMESPACE;

/// There while blocks are missing that no root makes up for.
const NEEDED: &[u8] = store::meta::CRDT_CHECKPOINT_NEEDED;

/// Before the multihash of a chunk. The row: its place.
const CHUNK: &[u8] = store::meta::CRDT_CHECKPOINT_CHUNK_PREFIX;

/// Before the places of chunks. A place is the name of the root, the height, and the last key. The row: the multihash.
const PLACE: &[u8] = store::meta::CRDT_CHECKPOINT_POSITION_PREFIX;

/// Before the name and the height of a root's chunks.
const NAME: &[u8] = store::meta::CRDT_CHECKPOINT_NAME_PREFIX;

/// The latest [`Checkpoint`], in [`Table::Meta`]. It is local, and is not part of a snapshot.
pub(super) const CHECKPOINT: &[u8] = store::meta::CRDT_LATEST_CHECKPOINT;

/// Bytes of the elements and tombstones of a chunk. A larger value gets a chunk of its own.
const CHUNK_BYTES: usize = 600 * 1024;

/// Adds that are listed beside a value. They take 14 KiB, which fits beside the longest value.
const IDS_BESIDE_VALUE: usize = 256;

/// Adds that are listed in a chunk without a value.
const IDS_PER_CHUNK: usize = 8192;

/// Heights of the chunks, and of those with what was written while they were made.
pub(super) const HEIGHTS: [u64; 2] = [1, 2];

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

/// The latest root, as long as no block has been removed since.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checkpoint {
    /// Height of its top. All nodes that it hides from Go peers are lower.
    pub(super) height: u64,
    /// Number of the last snapshot that this replica had merged by then.
    pub(super) n_snapshots: u32,
}

impl Checkpoint {
    pub(super) fn load(view: &dyn KvRead) -> Result<Option<Self>, store::Error> {
        Ok(view.get(Table::Meta, CHECKPOINT)?.and_then(|row| {
            let (height, rest) = row.split_first_chunk::<8>()?;
            let n_snapshots = u32::from_be_bytes(rest.try_into().ok()?);
            Some(Self { height: u64::from_be_bytes(*height), n_snapshots })
        }))
    }

    /// Records the top of a root that was made or merged.
    fn record(height: u64, view: &dyn KvRead, effects: &mut Effects) -> Result<(), store::Error> {
        effects.delete(Table::Meta, NEEDED.to_vec());
        if Self::load(view)?.is_none_or(|latest| latest.height <= height) {
            let row = [&height.to_be_bytes()[..], &context::taken(view)?.to_be_bytes()].concat();
            effects.put(Table::Meta, CHECKPOINT.to_vec(), row);
        }
        Ok(())
    }
}

/// Whether a node is a chunk that deletes written here name ([`aliases`]).
pub(super) fn is_known_chunk(multihash: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, &[CHUNK, multihash].concat())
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
    effects.delete(Table::Meta, CHECKPOINT.to_vec());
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
        Checkpoint::record(delta.priority, view, effects)?;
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
        if !is_known_chunk(node, view)? {
            continue;
        }
        let Some(block) = blocks::get(view, node)? else { continue };
        let Ok(node) = crdt_pb::decode_node(block.data) else { continue };
        let elements = node.delta.elements.iter().filter(|element| element.key == key);
        meant.extend(elements.flat_map(|element| ids(element.id)).map(|id| keys::pair(prefix, &id)));
    }
    Ok(meant)
}

/// The name of chunks that are made while a node is the first head. It is not the name of any node.
pub(super) fn name_over(head: &Cid) -> String {
    format!("/ROOT-{}", &spell(&blocks::key(head))[1..])
}

impl State {
    /// Begins to make a root, unless one is being made.
    pub(super) fn on_root(&mut self) {
        let Some(head) = self.heads.list().first().copied() else { return };
        self.rooting.get_or_insert_with(|| Rooting {
            name: name_over(&head),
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
        let mut writer = ChunkWriter::new(&rooting.name, HEIGHTS[0]);
        let mut last = None;
        share::each_ref(view, "", &rooting.after, &mut |entry| {
            writer.add(&entry.key, Vec::new(), &entry.adds, effects);
            last = Some(entry.key);
            if writer.is_full() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        rooting.chunks.extend(writer.finish(effects));
        if let Some(last) = last {
            rooting.after = last;
            self.rooting = Some(rooting);
            return Ok(());
        }
        // What has changed since the chunks were made goes into further ones, which count more.
        let mut writer = ChunkWriter::new(&rooting.name, HEIGHTS[1]);
        for key in &rooting.changed {
            match Row::read(key, view)? {
                Some(_) => writer.add(key, Vec::new(), &adds::living(key, view)?, effects),
                None => writer.add(key, aliases(key, view)?, &[], effects),
            }
        }
        rooting.chunks.extend(writer.finish(effects));
        let covered: Vec<_> = self.heads.list().iter().map(|head| spell(&blocks::key(head))).collect();
        let height = self.make_top(rooting.chunks, &covered, effects);
        Ok(Checkpoint::record(height, view, effects)?)
    }

    /// Writes a top with these links and marks, which becomes the only head. Returns its height.
    pub(super) fn make_top(&mut self, mut links: Vec<Cid>, marks: &[String], effects: &mut Effects) -> u64 {
        links.sort_unstable_by_key(Cid::to_bytes);
        let tombstones = marks.iter().map(|id| Element { key: MARK, id, value: b"" }).collect();
        let priority = self.heads.max_height().wrapping_add(1);
        let top = super::store_node(&links, &Delta { elements: Vec::new(), tombstones, priority }, effects);
        self.replace_heads(top, priority, effects);
        priority
    }
}

/// Writes keys into chunks that Go peers can fetch, however many adds and tombstones a key has. Keys must come in order.
pub(super) struct ChunkWriter<'a> {
    name: &'a str,
    priority: u64,
    /// Key, listed adds and value.
    elements: Vec<(String, String, &'a [u8])>,
    /// Key and id.
    tombstones: Vec<(String, String)>,
    n_bytes: usize,
    chunks: Vec<Cid>,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(name: &'a str, priority: u64) -> Self {
        Self { name, priority, elements: Vec::new(), tombstones: Vec::new(), n_bytes: 0, chunks: Vec::new() }
    }

    /// Whether enough has been written for one step.
    pub(super) fn is_full(&self) -> bool {
        !self.chunks.is_empty() || self.n_bytes >= CHUNK_BYTES * 9 / 10
    }

    /// Makes Go peers remove the adds `dead` of a key, and gives them the value of the best of the `living` ones.
    /// A value that they could not fetch is left out, because they would wait for its chunk forever.
    pub(super) fn add(&mut self, key: &str, dead: Vec<String>, living: &[AddRef<'a>], effects: &mut Effects) {
        let value = adds::best(living).map(|add| add.value).filter(|value| value.len() <= MAX_VALUE_BYTES);
        let (beside, more) = living.split_at(living.len().min(IDS_BESIDE_VALUE));
        let ids: String = beside.iter().map(AddRef::id).collect();
        let element_bytes = value.map_or(0, |value| Element { key, id: &ids, value }.encoded_len());
        let tombstone_bytes = |id: &String| Element { key, id, value: b"" }.encoded_len();
        // A Go peer unpins at every tombstone and pins at every new value, so both go into one chunk if they fit.
        if self.n_bytes + element_bytes + dead.iter().map(tombstone_bytes).sum::<usize>() > CHUNK_BYTES {
            self.flush(effects);
        }
        for id in dead {
            if self.n_bytes >= CHUNK_BYTES {
                self.flush(effects);
            }
            self.n_bytes += tombstone_bytes(&id);
            self.tombstones.push((key.to_owned(), id));
        }
        let Some(value) = value else { return };
        if self.n_bytes + element_bytes > MAX_DELTA_BYTES {
            self.flush(effects);
        }
        self.n_bytes += element_bytes;
        self.elements.push((key.to_owned(), ids, value));
        for adds in more.chunks(IDS_PER_CHUNK) {
            let ids: String = adds.iter().map(AddRef::id).collect();
            let elements = vec![Element { key, id: &ids, value: b"" }];
            self.chunks.push(write_chunk(self.name, Delta { elements, ..Delta::default() }, effects));
        }
    }

    /// Returns all chunks.
    pub(super) fn finish(mut self, effects: &mut Effects) -> Vec<Cid> {
        self.flush(effects);
        self.chunks
    }

    fn flush(&mut self, effects: &mut Effects) {
        if std::mem::take(&mut self.n_bytes) == 0 {
            return;
        }
        let (elements, tombstones) =
            (std::mem::take(&mut self.elements), std::mem::take(&mut self.tombstones));
        let delta = Delta {
            elements: elements.iter().map(|(key, id, value)| Element { key, id, value }).collect(),
            tombstones: tombstones.iter().map(|(key, id)| Element { key, id, value: b"" }).collect(),
            priority: self.priority,
        };
        self.chunks.push(write_chunk(self.name, delta, effects));
    }
}

fn write_chunk<'a>(name: &'a str, mut delta: Delta<'a>, effects: &mut Effects) -> Cid {
    delta.tombstones.insert(0, Element { key: MARK, id: name, value: b"" });
    let chunk = super::store_node(&[], &delta, effects);
    if let Some(last) = delta.elements.last() {
        note(name, delta.priority, last.key, &blocks::key(&chunk), effects);
    }
    chunk
}
