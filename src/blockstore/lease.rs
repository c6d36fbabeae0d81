//! Leases protect blocks that are being added and DAGs that are being pinned from concurrent
//! garbage collection.
//!
//! Every write gets a *stamp*: the time in microseconds, made strictly increasing. The index has
//! the stamp of each block's last write, and a [`Lease`] records the stamp at which it was
//! acquired. A collection removes only blocks written before its *horizon*, which is the start of
//! the collection or of the oldest lease held at that time. Putting an existing block again updates
//! its stamp.
//!
//! A pin may wait for a block for a long time, so its lease names a root CID instead of a stamp. A
//! collection marks all blocks reachable from leased roots. While a collection runs, a pin
//! traversal marks each block before reading it ([`Leases::mark`]). Marking waits for a batch of
//! removals in progress, so a block that is found after it was marked will not be removed.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use cluster_types::Cid;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

/// How long a client that holds the GC lock can delay a collection.
const MAX_LOCK_WAIT: Duration = Duration::from_secs(60);
const LOCK_POLL_EVERY: Duration = Duration::from_millis(10);

/// The first stamp of a lease that protects no block because of its age.
const NO_STAMP: u64 = u64::MAX;

/// Registry of the active leases and of the marks of the running garbage collection.
#[derive(Clone)]
pub struct Leases {
    inner: Arc<Inner>,
}

struct Inner {
    /// The latest stamp.
    stamp: AtomicU64,
    /// The active leases and the garbage collector's marks. A collection holds this lock while it
    /// removes a batch of blocks. It is never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    next_id: u64,
    leases: BTreeMap<u64, LeaseEntry>,
    /// The blocks that other operations have marked during the running collection.
    collection: Option<HashSet<u64>>,
}

struct LeaseEntry {
    first_stamp: u64,
    root: Option<Cid>,
    /// Whether a collection must not start before this lease ends.
    is_gc_lock: bool,
}

/// Guard that protects all blocks written during its lifetime from garbage collection.
pub struct Lease {
    inner: Arc<Inner>,
    id: u64,
}

/// What the leases protect at one moment.
pub(crate) struct Leased {
    /// Garbage collection keeps all blocks that were written at this stamp or later.
    pub(crate) horizon: u64,
    /// Roots of the DAGs that are being pinned, which garbage collection must keep.
    pub(crate) roots: Vec<Cid>,
}

/// Guard that ends the running garbage collection when it is dropped.
pub(crate) struct CollectionGuard {
    inner: Arc<Inner>,
}

/// Lock guard that prevents blocks from being marked as live while a batch of blocks is removed.
pub(crate) struct SweepGuard<'a>(MutexGuard<'a, State>);

/// Returns the storage key of a block, which is its multihash.
pub fn key(cid: &Cid) -> Vec<u8> {
    cid.hash().to_bytes()
}

/// Returns the stamp of the time that lies `age` in the past.
pub fn stamp_before(age: Duration) -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(now.saturating_sub(age).as_micros()).unwrap_or(0)
}

/// Returns the last 64 bits of a multihash, which identify a block in the garbage collector's set
/// of live blocks. A collision is harmless, because it only keeps a garbage block from being
/// removed.
fn mark_of(key: &[u8]) -> u64 {
    key.last_chunk::<8>()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

impl Leases {
    pub(crate) fn new(stamp: u64) -> Self {
        let inner = Inner {
            stamp: AtomicU64::new(stamp),
            state: Mutex::default(),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Returns the latest stamp.
    pub(crate) fn stamp(&self) -> u64 {
        self.inner.stamp.load(Ordering::SeqCst)
    }

    /// Allocates a stamp that is greater than all earlier ones, even if the clock was set back.
    pub(crate) fn next_stamp(&self) -> u64 {
        self.observe(stamp_before(Duration::ZERO));
        self.inner.stamp.fetch_add(1, Ordering::SeqCst) + 1
    }

    /// Makes later stamps greater than a stored one.
    pub(crate) fn observe(&self, stamp: u64) {
        self.inner.stamp.fetch_max(stamp, Ordering::SeqCst);
    }

    /// Acquires a lease, which protects the DAG below `root` and all blocks written from now on
    /// from garbage collection.
    pub fn acquire(&self, root: Option<Cid>) -> Lease {
        let mut state = self.inner.state.lock();
        let id = state.next_id;
        state.next_id += 1;

        let entry = LeaseEntry {
            first_stamp: self.stamp() + 1,
            root,
            is_gc_lock: false,
        };
        state.leases.insert(id, entry);

        Lease {
            inner: Arc::clone(&self.inner),
            id,
        }
    }

    /// Acquires a lease for a traversal that stores each block before it fetches the blocks below.
    /// It protects only the DAG below `root`, so other garbage can be collected while it waits.
    pub fn protect_dag(&self, root: Cid) -> Lease {
        let lease = self.acquire(Some(root));
        if let Some(entry) = self.inner.state.lock().leases.get_mut(&lease.id) {
            entry.first_stamp = NO_STAMP;
        }
        lease
    }

    /// Like [`Self::protect_dag`], for several DAGs.
    pub fn protect_dags(&self, roots: Vec<Cid>) -> Vec<Lease> {
        let roots = roots.into_iter();
        roots.map(|root| self.protect_dag(root)).collect()
    }

    /// Acquires a lease that also delays the collections that are requested from now on, as Kubo's
    /// GC lock does.
    pub fn lock_gc(&self) -> Lease {
        let lease = self.acquire(None);
        if let Some(entry) = self.inner.state.lock().leases.get_mut(&lease.id) {
            entry.is_gc_lock = true;
        }
        lease
    }

    /// Waits until the GC locks that are held now have ended, but at most a minute.
    pub async fn wait_for_gc_locks(&self) {
        let next_id = self.inner.state.lock().next_id;
        let until = Instant::now() + MAX_LOCK_WAIT;
        let is_locked = || {
            self.inner
                .state
                .lock()
                .leases
                .range(..next_id)
                .any(|(_, lease)| lease.is_gc_lock)
        };

        while is_locked() && Instant::now() < until {
            sleep(LOCK_POLL_EVERY).await;
        }
    }

    /// Returns the first stamp that the oldest lease protects.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.inner
            .state
            .lock()
            .leases
            .values()
            .map(|lease| lease.first_stamp)
            .min()
    }

    /// Starts a garbage collection. Returns `None` if one is already running.
    pub(crate) fn start_collection(&self) -> Option<(Leased, CollectionGuard)> {
        let mut state = self.inner.state.lock();
        if state.collection.is_some() {
            return None;
        }

        state.collection = Some(HashSet::new());
        let guard = CollectionGuard {
            inner: Arc::clone(&self.inner),
        };
        Some((self.leased_in(&state), guard))
    }

    /// Returns what a collection would have to keep now.
    pub(crate) fn leased(&self) -> Leased {
        self.leased_in(&self.inner.state.lock())
    }

    fn leased_in(&self, state: &State) -> Leased {
        let leases = state.leases.values();
        let first_stamps = leases.clone().map(|lease| lease.first_stamp);
        Leased {
            horizon: first_stamps.fold(self.stamp() + 1, u64::min),
            roots: leases.filter_map(|lease| lease.root).collect(),
        }
    }

    /// Marks blocks as live for the running garbage collection, if there is one.
    pub fn mark<'c>(&self, cids: impl IntoIterator<Item = &'c Cid>) {
        if let Some(collection) = &mut self.inner.state.lock().collection {
            collection.extend(cids.into_iter().map(|cid| mark_of(&key(cid))));
        }
    }

    /// Returns whether a garbage collection is running.
    pub fn is_collecting(&self) -> bool {
        self.inner.state.lock().collection.is_some()
    }

    /// Locks the set of live blocks while a batch of garbage is removed.
    pub(crate) fn sweeping(&self) -> SweepGuard<'_> {
        SweepGuard(self.inner.state.lock())
    }
}

impl SweepGuard<'_> {
    /// Returns whether a block is marked as live.
    pub(crate) fn is_marked(&self, key: &[u8]) -> bool {
        self.0
            .collection
            .as_ref()
            .is_some_and(|marks| marks.contains(&mark_of(key)))
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let entry = self.inner.state.lock().leases.remove(&self.id);
        assert!(entry.is_some(), "a lease is registered until it ends");
    }
}

impl Drop for CollectionGuard {
    fn drop(&mut self) {
        self.inner.state.lock().collection = None;
    }
}
