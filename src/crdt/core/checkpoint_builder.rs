//! Writes a checkpoint, a few chunks in each step. [`super::checkpoint`] describes the format.

use std::collections::BTreeSet;

use cluster_types::Cid;
use store::{KvRead, blocks};
use wire::crdt_pb::{Delta, Element, MAX_VALUE_BYTES};
use wire::key::encode_key;

use super::adds::{self, AddRef};
use super::checkpoint::{Checkpoint, MARKER_KEY, aliases, index_chunk};
use super::{
    Effects, Error, MAX_DELTA_BYTES, Row, State, continue_if, snapshot_export, tombstone_of,
};

/// Target size of the elements and tombstones in a checkpoint chunk. A larger value gets a chunk of
/// its own.
const CHUNK_BYTES: usize = 600 * 1024;

/// A checkpoint entry lists the ids of the writes that it stands for. This is the maximum number of
/// ids in an entry that also has a value. They take 14 KiB, which still fits into a DAG node
/// together with the largest value.
const MAX_IDS_WITH_VALUE: usize = 256;

/// Maximum number of add ids in an extra checkpoint chunk. Such chunks are written if a key has too
/// many adds to list in its regular checkpoint entry.
const IDS_PER_CHUNK: usize = 8192;

/// DAG heights of a checkpoint's chunks: 1 for regular chunks, and 2 for chunks that override them
/// with later changes or corrections.
pub(super) const CHUNK_HEIGHTS: [u64; 2] = [1, 2];

/// Progress of a checkpoint that is being written.
#[derive(Debug)]
pub(super) struct CheckpointBuilder {
    name: String,
    /// The last key that has been written to a chunk.
    after: String,
    chunks: Vec<Cid>,
    /// Keys that changed after their chunk was written.
    changed: BTreeSet<String>,
}

/// Derives a checkpoint name from a DAG head. All chunks of the checkpoint carry this name, which
/// cannot be mistaken for the id of a DAG node.
pub(super) fn checkpoint_name(head: &Cid) -> String {
    format!("/ROOT-{}", &encode_key(&blocks::key(head))[1..])
}

impl State {
    /// Starts writing a checkpoint unless one is being written.
    pub(super) fn on_checkpoint(&mut self) {
        let Some(head) = self.heads.list().first().copied() else {
            return;
        };

        self.checkpoint_builder
            .get_or_insert_with(|| CheckpointBuilder {
                name: checkpoint_name(&head),
                after: String::new(),
                chunks: Vec::new(),
                changed: BTreeSet::new(),
            });
    }

    /// Records changes to keys that the checkpoint in progress has already written, so that they
    /// are written again.
    pub(super) fn track_checkpoint_changes(&mut self, effects: &Effects) {
        let Some(builder) = &mut self.checkpoint_builder else {
            return;
        };

        for change in &effects.changes {
            if change.key() <= builder.after.as_str() {
                builder.changed.insert(change.key().to_owned());
            }
        }
    }

    /// Writes the next chunk of the checkpoint. After the last chunk, writes the top DAG node,
    /// which links to all chunks.
    pub(super) fn checkpoint_step(
        &mut self,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        let Some(mut builder) = self.checkpoint_builder.take() else {
            return Ok(());
        };

        let mut writer = ChunkWriter::new(&builder.name, CHUNK_HEIGHTS[0]);
        let mut last = None;
        snapshot_export::each(view, "", &builder.after, &mut |entry| {
            writer.add(&entry.key, Vec::new(), &entry.adds, effects);
            last = Some(entry.key);
            continue_if(!writer.is_full())
        })?;
        builder.chunks.extend(writer.finish(effects));

        let Some(last) = last else {
            return self.finish_checkpoint(builder, view, effects);
        };
        builder.after = last;
        self.checkpoint_builder = Some(builder);
        Ok(())
    }

    /// Completes a checkpoint whose chunks cover all keys, and records it.
    fn finish_checkpoint(
        &mut self,
        mut builder: CheckpointBuilder,
        view: &dyn KvRead,
        effects: &mut Effects,
    ) -> Result<(), Error> {
        // Keys that changed after their chunk was written go into extra chunks with a higher
        // priority.
        let mut writer = ChunkWriter::new(&builder.name, CHUNK_HEIGHTS[1]);
        for key in &builder.changed {
            match Row::read(key, view)? {
                Some(_) => writer.add(key, Vec::new(), &adds::live(key, view)?, effects),
                None => writer.add(key, aliases(key, view)?, &[], effects),
            }
        }
        builder.chunks.extend(writer.finish(effects));

        let covered_heads: Vec<_> = self
            .heads
            .list()
            .iter()
            .map(|head| encode_key(&blocks::key(head)))
            .collect();
        let height = self.make_top(builder.chunks, &covered_heads, effects);
        Ok(Checkpoint::record(height, view, effects)?)
    }

    /// Writes the top DAG node of a checkpoint, makes it the only head, and returns its height. It
    /// links to `links`. Each id in `marks` is stored in a special tombstone, which identifies the
    /// DAG node as part of a checkpoint.
    pub(super) fn make_top(
        &mut self,
        mut links: Vec<Cid>,
        marks: &[String],
        effects: &mut Effects,
    ) -> u64 {
        links.sort_unstable_by_key(Cid::to_bytes);
        let priority = self.heads.max_height().wrapping_add(1);
        let delta = Delta {
            elements: Vec::new(),
            tombstones: marks
                .iter()
                .map(|id| tombstone_of(MARKER_KEY, id))
                .collect(),
            priority,
        };

        let top = super::store_node(&links, &delta, effects);
        self.replace_heads(top, priority, effects);

        debug_assert!(
            effects.changes.is_empty(),
            "checkpoints and corrections must not change the local pinset"
        );
        priority
    }
}

/// Splits keys into checkpoint chunks that are small enough for Go peers to fetch, however many
/// adds and tombstones a key has. Keys must be added in sorted order.
pub(super) struct ChunkWriter<'a> {
    name: &'a str,
    priority: u64,
    /// Entries for the next checkpoint chunk. Each holds a key, the concatenated ids of the writes
    /// of that key, and the key's value.
    elements: Vec<(String, String, &'a [u8])>,
    /// Tombstones of the next chunk: the key and the id of the add.
    tombstones: Vec<(String, String)>,
    n_bytes: usize,
    chunks: Vec<Cid>,
}

impl<'a> ChunkWriter<'a> {
    pub(super) fn new(name: &'a str, priority: u64) -> Self {
        Self {
            name,
            priority,
            elements: Vec::new(),
            tombstones: Vec::new(),
            n_bytes: 0,
            chunks: Vec::new(),
        }
    }

    /// Returns whether enough has been written for one step of background work.
    pub(super) fn is_full(&self) -> bool {
        !self.chunks.is_empty() || self.n_bytes >= CHUNK_BYTES * 9 / 10
    }

    /// Writes one key into the checkpoint: tombstones for the ids in `dead`, and the value of the
    /// winning add in `live`. A value that is too large to fetch is omitted, because Go peers would
    /// wait for its chunk forever.
    pub(super) fn add(
        &mut self,
        key: &str,
        dead: Vec<String>,
        live: &[AddRef<'a>],
        effects: &mut Effects,
    ) {
        let value = adds::best(live)
            .map(|add| add.value)
            .filter(|value| value.len() <= MAX_VALUE_BYTES);
        let (listed, unlisted) = live.split_at(live.len().min(MAX_IDS_WITH_VALUE));
        let listed_ids: String = listed.iter().map(AddRef::id).collect();
        let element_bytes = value.map_or(0, |value| {
            let id = &listed_ids;
            Element { key, id, value }.encoded_len()
        });

        // A Go peer unpins at every tombstone and pins at every new value, so a key's tombstones
        // and value share a chunk if they fit.
        let tombstone_bytes: usize = dead
            .iter()
            .map(|id| tombstone_of(key, id).encoded_len())
            .sum();
        if self.n_bytes + element_bytes + tombstone_bytes > CHUNK_BYTES {
            self.flush(effects);
        }

        for id in dead {
            if self.n_bytes >= CHUNK_BYTES {
                self.flush(effects);
            }
            self.n_bytes += tombstone_of(key, &id).encoded_len();
            self.tombstones.push((key.to_owned(), id));
        }

        let Some(value) = value else { return };
        if self.n_bytes + element_bytes > MAX_DELTA_BYTES {
            self.flush(effects);
        }
        self.n_bytes += element_bytes;
        self.elements.push((key.to_owned(), listed_ids, value));

        for adds in unlisted.chunks(IDS_PER_CHUNK) {
            self.write_id_chunk(key, adds, effects);
        }
    }

    /// Writes an extra chunk that lists further adds of a key, without a value.
    fn write_id_chunk(&mut self, key: &str, adds: &[AddRef<'_>], effects: &mut Effects) {
        let listed_ids: String = adds.iter().map(AddRef::id).collect();
        let element = Element {
            key,
            id: &listed_ids,
            value: b"",
        };
        let delta = Delta {
            elements: vec![element],
            ..Delta::default()
        };

        self.chunks.push(write_chunk(self.name, delta, effects));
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

        let elements = std::mem::take(&mut self.elements);
        let tombstones = std::mem::take(&mut self.tombstones);
        let delta = Delta {
            elements: elements
                .iter()
                .map(|(key, id, value)| Element { key, id, value })
                .collect(),
            tombstones: tombstones
                .iter()
                .map(|(key, id)| tombstone_of(key, id))
                .collect(),
            priority: self.priority,
        };

        self.chunks.push(write_chunk(self.name, delta, effects));
    }
}

fn write_chunk<'a>(name: &'a str, mut delta: Delta<'a>, effects: &mut Effects) -> Cid {
    delta.tombstones.insert(0, tombstone_of(MARKER_KEY, name));
    let chunk = super::store_node(&[], &delta, effects);

    if let Some(last) = delta.elements.last() {
        index_chunk(
            name,
            delta.priority,
            last.key,
            &blocks::key(&chunk),
            effects,
        );
    }
    chunk
}
