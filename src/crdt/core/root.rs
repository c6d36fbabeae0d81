//! Checkpoints: DAG nodes that contain the whole set, for Go peers that join after a compaction ([`super::compact`]).
//!
//! ```text
//!             top ····▶ the previous heads (parents for Rust peers only)
//!         ┌────┼────┐
//!       chunk chunk chunk    one key range each; no parents
//! ```
//!
//! A Go peer follows the links of the top node to the chunks, where its walk ends. It merges a chunk like any other
//! node. Chunks have the lowest heights, so later writes win over them. A Rust peer keeps its existing adds instead. It
//! treats the element of a chunk as an *alias* for the adds listed in the element's `id`: a tombstone for the alias
//! deletes those adds too.
//!
//! Every checkpoint node has a tombstone for [`MARKER_KEY`], a key that is not a pin. In a chunk, the tombstone's id is
//! the name of the checkpoint. In a top node, the ids are the previous heads.
//!
//! If a key has too many adds for one `id`, further chunks list the rest. Their elements have no value and priority 0,
//! so Go peers never show them, but tombstone them when they delete the key.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use cluster_compat::types::Cid;
use store::{KvRead, Table, blocks};
use wire::crdt_pb;
use wire::crdt_pb::{Delta, Element, MAX_VALUE_BYTES, Node};
use wire::key::{spell, unspell};

use super::adds::{self, AddRef};
use super::{Effects, Error, MAX_DELTA_BYTES, Row, State, context, keys, set, share};

/// The key whose tombstone identifies a DAG node as part of a checkpoint.
pub(super) const MARK: &str = "/ROOT-OF-IPFS-CLUSTER-RS";

/// Prefix of the keys in [`Table::Meta`] that describe checkpoint chunks. These rows are included in a snapshot.
pub(super) const ROWS: &[u8] = store::meta::CRDT_CHECKPOINT_NAMESPACE;

/// Key in [`Table::Meta`] that is present while blocks are missing and no checkpoint replaces them.
const NEEDED: &[u8] = store::meta::CRDT_CHECKPOINT_NEEDED;

/// Key prefix of the rows that map a chunk's multihash to its [`POSITION`] key.
const CHUNK: &[u8] = store::meta::CRDT_CHECKPOINT_CHUNK_PREFIX;

/// Key prefix of the rows that map a chunk's position (checkpoint name, height, last key) to its multihash.
const PLACE: &[u8] = store::meta::CRDT_CHECKPOINT_POSITION_PREFIX;

/// Key prefix of the rows that list the name and height of each series of chunks.
const NAME: &[u8] = store::meta::CRDT_CHECKPOINT_NAME_PREFIX;

/// Key in [`Table::Meta`] for the latest [`Checkpoint`]. The row is local and is not part of a snapshot.
pub(super) const CHECKPOINT: &[u8] = store::meta::CRDT_LATEST_CHECKPOINT;

/// Target size of the elements and tombstones in a checkpoint chunk. A larger value gets a chunk of its own.
const CHUNK_BYTES: usize = 600 * 1024;

/// Maximum number of add ids in an element that also has a value. They take 14 KiB, which fits beside the largest
/// value.
const IDS_BESIDE_VALUE: usize = 256;

/// Maximum number of add ids in a chunk that has no value.
const IDS_PER_CHUNK: usize = 8192;

/// Heights of a checkpoint's regular chunks, and of the chunks that override them with later changes or corrections.
pub(super) const HEIGHTS: [u64; 2] = [1, 2];

/// Progress of a checkpoint that is being written.
#[derive(Debug)]
pub(super) struct Rooting {
    name: String,
    /// The last key that has been written to a chunk.
    after: String,
    chunks: Vec<Cid>,
    /// Keys that changed after their chunk was written.
    changed: BTreeSet<String>,
}

/// The latest checkpoint. The record is deleted as soon as compaction deletes another block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Checkpoint {
    /// Height of the checkpoint's top node. All nodes that the checkpoint hides from Go peers are lower.
    pub(super) height: u64,
    /// Number of the last snapshot that this replica had merged when it recorded the checkpoint.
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

    /// Records a checkpoint whose top node was created or merged at `height`.
    fn record(height: u64, view: &dyn KvRead, effects: &mut Effects) -> Result<(), store::Error> {
        effects.delete(Table::Meta, NEEDED.to_vec());
        if Self::load(view)?.is_none_or(|latest| latest.height <= height) {
            let row = [&height.to_be_bytes()[..], &context::taken(view)?.to_be_bytes()].concat();
            effects.put(Table::Meta, CHECKPOINT.to_vec(), row);
        }
        Ok(())
    }
}

/// Returns whether a node is an indexed checkpoint chunk, which local deletes tombstone as an alias ([`aliases`]).
pub(super) fn is_known_chunk(multihash: &[u8], view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, &[CHUNK, multihash].concat())
}

/// Returns whether a DAG node is a chunk or the top node of a checkpoint.
pub(super) fn is_root(node: &Node<'_>) -> bool {
    node.delta.tombstones.first().is_some_and(|tombstone| tombstone.key == MARK)
}

/// Returns the previous heads that the top node of a checkpoint lists in its marker tombstones.
fn covered(node: &Node<'_>) -> Vec<Cid> {
    let marks = node.delta.tombstones.iter().filter(|tombstone| tombstone.key == MARK);
    marks.filter_map(|mark| crdt_pb::cid_of_multihash(&unspell(mark.id.as_bytes())?)).collect()
}

/// Returns the parents of a node as Rust peers see them: its links and, for a checkpoint's top node, the previous
/// heads.
pub(super) fn parents(node: &Node<'_>) -> Vec<Cid> {
    let mut parents = node.links.clone();
    if is_root(node) {
        parents.extend(covered(node));
    }
    parents
}

/// Splits the `id` of a chunk's element into the add ids that it lists.
fn ids(list: &str) -> impl Iterator<Item = String> {
    list.split('/').filter(|id| !id.is_empty()).map(|id| format!("/{id}"))
}

fn place(name: &str, height: u64, key: &str) -> Vec<u8> {
    [PLACE, name.as_bytes(), &height.to_be_bytes(), key.as_bytes()].concat()
}

/// Returns whether blocks are missing that no checkpoint replaces.
pub fn is_needed(view: &dyn KvRead) -> Result<bool, store::Error> {
    view.has(Table::Meta, NEEDED)
}

/// Records that blocks are permanently missing, so that Go peers need a new checkpoint.
pub(super) fn need(effects: &mut Effects) {
    effects.put(Table::Meta, NEEDED.to_vec(), Vec::new());
    effects.delete(Table::Meta, CHECKPOINT.to_vec());
}

/// Merges a checkpoint node by indexing it. If an alias was tombstoned before its chunk arrived, the aliased adds are
/// deleted now.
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

/// Removes a chunk from the chunk index when compaction deletes its block.
pub(super) fn forget(multihash: &[u8], view: &dyn KvRead, effects: &mut Effects) -> Result<(), Error> {
    let row = [CHUNK, multihash].concat();
    if let Some(place) = view.get(Table::Meta, &row)? {
        effects.delete(Table::Meta, place.to_vec());
        effects.delete(Table::Meta, row);
    }
    Ok(())
}

/// Returns the ids of the checkpoint chunks whose key range covers `key`. Go peers may know the key's adds by these
/// ids.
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

/// Maps tombstoned checkpoint entries of a key to the adds that they alias. Both are given as key-id pairs.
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

/// Derives the name for a series of chunks from the current first head. The name is not a valid node id.
pub(super) fn name_over(head: &Cid) -> String {
    format!("/ROOT-{}", &spell(&blocks::key(head))[1..])
}

impl State {
    /// Starts writing a checkpoint unless one is being written.
    pub(super) fn on_root(&mut self) {
        let Some(head) = self.heads.list().first().copied() else { return };
        self.rooting.get_or_insert_with(|| Rooting {
            name: name_over(&head),
            after: String::new(),
            chunks: Vec::new(),
            changed: BTreeSet::new(),
        });
    }

    /// Records changes to keys that the checkpoint in progress has already written to a chunk.
    pub(super) fn note_for_root(&mut self, effects: &Effects) {
        if let Some(rooting) = &mut self.rooting {
            let keys = effects.changes.iter().map(super::Change::key);
            rooting.changed.extend(keys.filter(|key| *key <= rooting.after.as_str()).map(str::to_owned));
        }
    }

    /// Writes the next chunk of the checkpoint, or the top node after the last chunk.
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
        // Keys that changed after their chunk was written go into extra chunks with a higher priority.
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

    /// Writes a top node with these links and marker ids, and makes it the only head. Returns its height.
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
    /// Elements of the next chunk: the key, the concatenated ids of the aliased adds, and the value.
    elements: Vec<(String, String, &'a [u8])>,
    /// Tombstones of the next chunk: the key and the id of the add.
    tombstones: Vec<(String, String)>,
    n_bytes: usize,
    chunks: Vec<Cid>,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(name: &'a str, priority: u64) -> Self {
        Self { name, priority, elements: Vec::new(), tombstones: Vec::new(), n_bytes: 0, chunks: Vec::new() }
    }

    /// Returns whether enough has been written for one step of background work.
    pub(super) fn is_full(&self) -> bool {
        !self.chunks.is_empty() || self.n_bytes >= CHUNK_BYTES * 9 / 10
    }

    /// Tombstones the adds `dead` of a key for Go peers, and gives them the value of the winning add in `live`. A value
    /// that is too large for Go peers to fetch is omitted, because they would wait for its chunk forever.
    pub(super) fn add(&mut self, key: &str, dead: Vec<String>, living: &[AddRef<'a>], effects: &mut Effects) {
        let value = adds::best(living).map(|add| add.value).filter(|value| value.len() <= MAX_VALUE_BYTES);
        let (beside, more) = living.split_at(living.len().min(IDS_BESIDE_VALUE));
        let ids: String = beside.iter().map(AddRef::id).collect();
        let element_bytes = value.map_or(0, |value| Element { key, id: &ids, value }.encoded_len());
        let tombstone_bytes = |id: &String| Element { key, id, value: b"" }.encoded_len();
        // A Go peer unpins at every tombstone and pins at every new value, so a key's tombstones and value share a
        // chunk if they fit.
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

    /// Writes the last chunk and returns the CIDs of all chunks.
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
