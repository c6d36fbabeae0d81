//! Remembers what has been read of journals. All of it is immutable, because CIDs name it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_types::Cid;
use parking_lot::Mutex;

use super::segment::Chunk;
use super::{Entry, Key};

/// Size of the encoded entries beyond which everything is forgotten.
const MAX_BYTES: usize = 24 << 20;

/// About the encoded size of a line or an event.
const LINE_BYTES: usize = 200;

/// Identifies a comparison by its entry and its two trees.
type Comparison = (Key, Cid, Cid);

#[derive(Default)]
struct Memory {
    chunks: HashMap<Cid, Arc<Chunk>>,
    compared: HashMap<Comparison, Arc<Entry>>,
    /// The stamps of the merges after which no deletion is left to repeat.
    clean_merges: HashSet<u64>,
    n_bytes: usize,
}

impl Memory {
    fn make_room(&mut self, n_bytes: usize) {
        if self.n_bytes > MAX_BYTES {
            *self = Self::default();
        }
        self.n_bytes += n_bytes;
    }
}

/// The lock is never held across an await.
#[derive(Clone, Default)]
pub(crate) struct Cache(Arc<Mutex<Memory>>);

impl Cache {
    pub(super) fn chunk(&self, cid: &Cid) -> Option<Arc<Chunk>> {
        self.0.lock().chunks.get(cid).cloned()
    }

    pub(super) fn add_chunk(&self, chunk: &Arc<Chunk>) {
        let mut memory = self.0.lock();
        memory.make_room(chunk.n_bytes);
        memory.chunks.insert(chunk.item.cid, Arc::clone(chunk));
    }

    pub(crate) fn comparison(&self, key: &Comparison) -> Option<Arc<Entry>> {
        self.0.lock().compared.get(key).cloned()
    }

    pub(crate) fn add_comparison(&self, key: Comparison, entry: &Arc<Entry>) {
        let mut memory = self.0.lock();
        memory.make_room((1 + entry.lines().len() + entry.events.len()) * LINE_BYTES);
        memory.compared.insert(key, Arc::clone(entry));
    }

    pub(crate) fn is_clean(&self, merge: u64) -> bool {
        self.0.lock().clean_merges.contains(&merge)
    }

    pub(crate) fn set_clean(&self, merge: u64) {
        let mut memory = self.0.lock();
        memory.make_room(size_of::<u64>());
        memory.clean_merges.insert(merge);
    }
}
