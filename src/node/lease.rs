//! Leases protect blocks that are being added and DAGs that are being pinned from concurrent garbage collection.
//!
//! Every repository transaction has a sequence number, and every block stores the number of the last transaction that
//! wrote it. A [`Lease`] records the sequence number at which it was acquired. A collection removes only blocks written
//! before its *horizon*, which is the start of the collection or of the oldest lease held at that time. Putting an
//! existing block again under a lease updates the block's sequence number.
//!
//! A traversal that finds its blocks locally writes nothing, so a lease may also name a root CID. A collection marks
//! all blocks reachable from leased roots. While a collection runs, a pin traversal marks each block before reading it
//! ([`Leases::mark`]). Marking waits for any sweep transaction in progress, so a block that is found after it was
//! marked will not be removed.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_compat::types::Cid;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

/// How long a client that holds the GC lock can delay a collection.
const MAX_LOCK_WAIT: Duration = Duration::from_secs(60);
const LOCK_POLL_EVERY: Duration = Duration::from_millis(10);

/// Registry of the active leases and of the marks of the running garbage collection.
pub(super) struct Leases {
    inner: Arc<Inner>,
}

struct Inner {
    /// Sequence number of the most recent repository transaction.
    sequence: AtomicU64,
    /// The active leases and the garbage collector's marks. The writer thread holds this lock for a whole sweep
    /// transaction. It is never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    leases: BTreeMap<u64, LeaseEntry>,
    collection: Option<Collection>,
}

struct LeaseEntry {
    first_sequence: u64,
    root: Option<Cid>,
    /// Whether a collection must not start before this lease ends.
    is_gc_lock: bool,
}

struct Collection {
    marks: HashSet<u64>,
    start_sequence: u64,
}

/// Guard that protects all blocks written during its lifetime from garbage collection.
pub(super) struct Lease {
    inner: Arc<Inner>,
    id: u64,
}

/// The state of the leases at the start of a garbage collection.
pub(super) struct CollectionStart {
    /// Garbage collection keeps all blocks that were written by this repository transaction or a later one.
    pub(super) horizon: u64,
    /// Roots of the DAGs that are being pinned, which garbage collection must keep.
    pub(super) roots: Vec<Cid>,
    /// Guard that ends the collection when it is dropped.
    pub(super) guard: CollectionGuard,
}

/// Guard that ends the running garbage collection when it is dropped.
pub(super) struct CollectionGuard {
    inner: Arc<Inner>,
}

/// Lock guard that prevents blocks from being marked as live while a garbage collection transaction deletes blocks.
pub(super) struct SweepGuard<'a>(MutexGuard<'a, State>);

/// Returns the storage key of a block, which is its multihash.
pub(super) fn key(cid: &Cid) -> Vec<u8> {
    cid.hash().to_bytes()
}

/// Returns the last 64 bits of a multihash, which identify a block in the garbage collector's set of live blocks. A
/// collision is harmless, because it only keeps a garbage block from being removed.
fn mark_of(key: &[u8]) -> u64 {
    key.last_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

impl Leases {
    pub(super) fn new(sequence: u64) -> Self {
        let inner = Inner { sequence: AtomicU64::new(sequence), state: Mutex::default() };
        Self { inner: Arc::new(inner) }
    }

    /// Allocates the sequence number of the next transaction. Only the writer thread calls this.
    pub(super) fn next_sequence(&self) -> u64 {
        self.inner.sequence.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Acquires a lease, which protects the DAG below `root` and all blocks written from now on from garbage
    /// collection.
    pub(super) fn acquire(&self, root: Option<Cid>) -> Lease {
        let mut state = self.inner.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        let first_sequence = self.inner.sequence.load(Ordering::SeqCst) + 1;
        state.leases.insert(id, LeaseEntry { first_sequence, root, is_gc_lock: false });
        Lease { inner: Arc::clone(&self.inner), id }
    }

    /// Acquires a lease that also delays the collections that are requested from now on, as Kubo's GC lock does.
    pub(super) fn lock_gc(&self) -> Lease {
        let lease = self.acquire(None);
        self.inner.state.lock().leases.entry(lease.id).and_modify(|entry| entry.is_gc_lock = true);
        lease
    }

    /// Waits until the GC locks that are held now have ended, but at most [`MAX_LOCK_WAIT`].
    pub(super) async fn wait_for_gc_locks(&self) {
        let (next_id, until) = (self.inner.state.lock().next_id, Instant::now() + MAX_LOCK_WAIT);
        let is_locked = || self.inner.state.lock().leases.range(..next_id).any(|(_, lease)| lease.is_gc_lock);
        while is_locked() && Instant::now() < until {
            sleep(LOCK_POLL_EVERY).await;
        }
    }

    /// Returns a transaction number below which stored blocks are not protected from garbage collection. If a block was
    /// last written by an earlier transaction, putting it again must rewrite it to protect it.
    pub(super) fn refresh_below(&self) -> u64 {
        let state = self.inner.state.lock();
        let leases = state.leases.values().map(|lease| lease.first_sequence).max().unwrap_or(0);
        let start_sequence = state.collection.as_ref().map_or(0, |collection| collection.start_sequence);
        leases.max(start_sequence)
    }

    /// Starts a garbage collection. Returns `None` if one is already running.
    pub(super) fn start_collection(&self) -> Option<CollectionStart> {
        let mut state = self.inner.state.lock();
        if state.collection.is_some() {
            return None;
        }
        let start_sequence = self.inner.sequence.load(Ordering::SeqCst) + 1;
        let horizon = state
            .leases
            .values()
            .map(|lease| lease.first_sequence)
            .min()
            .unwrap_or(start_sequence)
            .min(start_sequence);
        let roots = state.leases.values().filter_map(|lease| lease.root).collect();
        state.collection = Some(Collection { marks: HashSet::new(), start_sequence });
        Some(CollectionStart { horizon, roots, guard: CollectionGuard { inner: Arc::clone(&self.inner) } })
    }

    /// Marks blocks as live for the running garbage collection, if there is one.
    pub(super) fn mark<'c>(&self, cids: impl IntoIterator<Item = &'c Cid>) {
        if let Some(collection) = &mut self.inner.state.lock().collection {
            collection.marks.extend(cids.into_iter().map(|cid| mark_of(&key(cid))));
        }
    }

    /// Returns whether a block is marked as live.
    pub(super) fn is_marked(&self, key: &[u8]) -> bool {
        is_marked(&self.inner.state.lock(), key)
    }

    /// Locks the set of live blocks for the duration of a transaction that deletes garbage.
    pub(super) fn sweeping(&self) -> SweepGuard<'_> {
        SweepGuard(self.inner.state.lock())
    }
}

impl SweepGuard<'_> {
    /// Returns whether a block is marked as live.
    pub(super) fn is_marked(&self, key: &[u8]) -> bool {
        is_marked(&self.0, key)
    }
}

/// Returns whether a block is marked as live. If no garbage collection is running, every block counts as marked.
fn is_marked(state: &State, key: &[u8]) -> bool {
    state.collection.as_ref().is_none_or(|collection| collection.marks.contains(&mark_of(key)))
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.inner.state.lock().leases.remove(&self.id);
    }
}

impl Drop for CollectionGuard {
    fn drop(&mut self) {
        self.inner.state.lock().collection = None;
    }
}
