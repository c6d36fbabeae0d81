//! Reads and writes the pins of a journal.
//!
//! A segment is a directory of numbered *chunks*. A chunk is a directory with a JSON array of entries,
//! cut into the raw blocks `part-N`, and with the directory `kept`, which links to the former
//! contents under their CIDs.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::go::json;
use cluster_types::{Cid, FolderHold, api};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::edit::{Entries, Item};

use super::{Entry, Key};
use crate::Job;
use crate::error::{Error, Result};
use crate::folder::{DayPin, Folder, Placement};

const PART_BYTES: usize = 512 << 10;

/// New entries join the last chunk while it is smaller than this.
const SMALL_CHUNK_BYTES: usize = 64 << 10;

/// Maximum number of entries in a new chunk.
const MAX_CHUNK_ENTRIES: usize = 512;

/// Maximum size of the encoded entries that one job reads. That is about 700,000 small changes.
const MAX_JOURNAL_BYTES: usize = 256 << 20;

const MAX_CONCURRENT_READS: usize = 8;

pub(crate) struct Chunk {
    pub(super) item: Item,
    entries: Vec<Arc<Entry>>,
    pub(super) n_bytes: usize,
}

/// One pin of the journal.
pub(crate) struct Segment {
    pub(crate) pin: DayPin,
    chunks: Vec<Arc<Chunk>>,
}

impl Segment {
    pub(crate) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.chunks.iter().flat_map(|chunk| &chunk.entries)
    }
}

/// The segments that have been read, and their union.
#[derive(Default)]
pub(crate) struct Journal {
    /// In the order of their days.
    pub(crate) segments: Vec<Segment>,
    /// The highest revision of each entry, and the CID of a segment that has it.
    pub(crate) entries: BTreeMap<Key, (Arc<Entry>, Cid)>,
}

impl Journal {
    /// Returns the entries that lead to a version.
    pub(crate) fn steps_to(&self, stamp: u64) -> impl Iterator<Item = &Arc<Entry>> {
        let entries = self.entries.range((stamp, 0, 0)..=(stamp, u64::MAX, 0));
        entries.map(|(_, it)| &it.0).filter(|it| it.is_step())
    }
}

impl Job<'_> {
    /// Reads the segments from a day on. A lost one is left out.
    pub(crate) async fn read_journal(&self, folder: &Folder, first_day: u64) -> Result<Journal> {
        let mut journal = Journal::default();
        let mut n_bytes = 0;
        for pin in folder.journal.iter().filter(|pin| pin.day >= first_day) {
            if !self.is_available(pin.cid).await? {
                continue;
            }

            let items = self.editor.entries(pin.cid).await?.into_values();
            let reads = stream::iter(items).map(|item| self.read_chunk(item));
            let mut reads = reads.buffered(MAX_CONCURRENT_READS);
            let mut chunks = Vec::new();
            while let Some(chunk) = reads.try_next().await? {
                n_bytes += chunk.n_bytes;
                check_size(n_bytes)?;
                chunks.push(chunk);
            }

            let pin = pin.clone();
            journal.segments.push(Segment { pin, chunks });
        }

        journal.segments.sort_by_key(|segment| segment.pin.day);

        // Release 0.4.0 leaves the journal behind when it removes a folder.
        let born = folder.born().unwrap_or(0);
        for segment in &journal.segments {
            for entry in segment.entries().filter(|entry| entry.to.stamp >= born) {
                let known = journal.entries.get(&entry.key());
                if known.is_none_or(|(known, _)| known.revision < entry.revision) {
                    let found = (Arc::clone(entry), segment.pin.cid);
                    journal.entries.insert(entry.key(), found);
                }
            }
        }
        Ok(journal)
    }

    async fn read_chunk(&self, item: Item) -> Result<Arc<Chunk>> {
        if let Some(chunk) = self.cache.chunk(&item.cid) {
            return Ok(chunk);
        }

        let mut text = Vec::new();
        for (name, part) in self.editor.entries(item.cid).await? {
            if name.starts_with(b"part-") {
                text.extend(&self.editor.source().block(part.cid).await?);
                check_size(text.len())?;
            }
        }

        let entries = decode(&text).map_err(|cause| {
            let cid = item.cid;
            api::Error::internal(format!("cannot read the journal at {cid}: {cause}"))
        })?;
        let chunk = Arc::new(Chunk {
            item,
            entries: entries.into_iter().map(Arc::new).collect(),
            n_bytes: text.len(),
        });
        self.cache.add_chunk(&chunk);
        Ok(chunk)
    }

    fn write_chunk(&self, entries: &[Arc<Entry>]) -> Result<Item> {
        let plain: Vec<&Entry> = entries.iter().map(|entry| &**entry).collect();
        let text = Bytes::from(json::to_vec(&plain));

        let mut files = Entries::new();
        for (n, part) in text.chunks(PART_BYTES).enumerate() {
            let part = self.editor.raw_file(text.slice_ref(part))?;
            files.insert(format!("part-{n:05}").into(), part);
        }

        let kept = entries.iter().flat_map(|entry| entry.kept());
        let kept = kept.map(|content| (content.cid.to_string().into(), content.into()));
        files.insert("kept".into(), self.editor.directory(kept.collect(), None)?);
        Ok(self.editor.directory(files, None)?)
    }

    /// Builds a segment from `base`, in which `changes` replace, remove or add entries. Returns `None`
    /// if it has no entry.
    pub(super) fn build_segment(
        &self,
        base: Option<&Segment>,
        mut changes: BTreeMap<Key, Option<Arc<Entry>>>,
    ) -> Result<Option<Cid>> {
        let chunks = base.map_or(&[][..], |base| &base.chunks);
        let mut items = Vec::new();
        let mut last_entries = Vec::new();

        for (n, chunk) in chunks.iter().enumerate() {
            let n_changes = changes.len();
            let change = |entry: &Arc<Entry>| match changes.remove(&entry.key()) {
                Some(changed) => changed,
                None => Some(Arc::clone(entry)),
            };
            let entries: Vec<Arc<Entry>> = chunk.entries.iter().filter_map(change).collect();

            if n + 1 == chunks.len() && chunk.n_bytes < SMALL_CHUNK_BYTES {
                last_entries = entries;
            } else if changes.len() == n_changes {
                items.push(chunk.item);
            } else if !entries.is_empty() {
                items.push(self.write_chunk(&entries)?);
            }
        }

        last_entries.extend(changes.into_values().flatten());
        for entries in last_entries.chunks(MAX_CHUNK_ENTRIES) {
            items.push(self.write_chunk(entries)?);
        }
        if items.is_empty() {
            return Ok(None);
        }

        let named = items.into_iter().enumerate();
        let named = named.map(|(n, item)| (format!("{n:07}").into(), item));
        Ok(Some(self.editor.directory(named.collect(), None)?.cid))
    }

    /// Pins some entries as a segment of their own.
    pub(crate) async fn store_entries(
        &self,
        entries: impl IntoIterator<Item = Arc<Entry>>,
        day: u64,
        placement: &Placement,
    ) -> Result<()> {
        let changes = entries.into_iter().map(|entry| (entry.key(), Some(entry)));
        let Some(root) = self.build_segment(None, changes.collect())? else {
            return Ok(());
        };
        self.store_day(root, FolderHold::Journal(day), day, placement, None)
            .await
    }
}

/// Reads the entries of a chunk. One that does not lead forward in time would make a walk endless.
pub(crate) fn decode(text: &[u8]) -> serde_json::Result<Vec<Entry>> {
    let mut entries: Vec<Entry> = serde_json::from_slice(text)?;
    entries.retain(|entry| entry.from.stamp < entry.to.stamp);
    Ok(entries)
}

fn check_size(n_bytes: usize) -> Result<()> {
    if n_bytes <= MAX_JOURNAL_BYTES {
        return Ok(());
    }
    Err(Error::refusal(format!(
        "the journal of the folder exceeds the limit of {} MiB, until its older days expire; a \
         folder with so many changes needs `put --keep N`",
        MAX_JOURNAL_BYTES >> 20
    )))
}
