//! Fetches missing blocks through Bitswap sessions, and searches for providers if no connected peer has a block.
//!
//! ```text
//!   Session::block ─ in-flight byte budget ─▶ Bitswap, most recent senders first ─▶ batch writer ─▶ disk
//!                        │ no connected peer has the block, or the session stalls
//!                        └─▶ one provider search per session: DHT ─▶ dial providers ─▶ Bitswap asks the new peers
//! ```
//!
//! Invariants:
//! - A block is returned only after it has been verified against its CID and stored.
//! - Requests in flight are bounded by their estimated size, so thousands of small blocks or dozens of large blocks are
//!   fetched concurrently.
//! - Dropping a fetch future cancels its Bitswap want.
//! - Fetches have no timeout. The caller must apply one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use base::task::Tasks;
use bytes::Bytes;
use cluster_compat::types::{Block, Cid, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::Error;
use super::source::Remote;
use super::swarm::Swarm;

/// Budget for the estimated size of all requested blocks, shared by all sessions.
const MAX_IN_FLIGHT_KIB: usize = 64 << 10;

/// The block size that is assumed until the first block of a fetch session arrives. It is the default chunk size of
/// files.
const INITIAL_ESTIMATE_KIB: u32 = 256;

/// Lower bound of the block size estimate. It accounts for the overhead of a Bitswap request on both peers.
const MIN_ESTIMATE_KIB: u32 = 8;

/// Upper bound of the block size estimate: the largest block that Bitswap transfers.
const MAX_ESTIMATE_KIB: u32 = 2048;

/// Time without a received block after which a session searches the DHTs. Go: boxo `ProviderSearchDelay`.
const SEARCH_AFTER: Duration = Duration::from_secs(1);

/// Initial delay of the exponential backoff between two DHT searches for the providers of a block.
const INITIAL_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(120);

/// Maximum number of concurrent provider searches across all sessions.
const MAX_SEARCHES: usize = 16;

/// Maximum number of providers that one search dials concurrently.
const MAX_DIALS: usize = 4;

/// Number of connected providers at which a search stops, because more add little.
const ENOUGH_PROVIDERS: usize = 10;

/// Number of peers that a session remembers as recent senders of blocks.
const MAX_RECENT_SENDERS: usize = 8;

/// Capacity of the queue of fetched blocks that wait to be written.
const MAX_UNWRITTEN: usize = 1024;

/// Maximum number of fetched blocks in one write batch.
const MAX_BATCH: usize = 512;
const MAX_BATCH_BYTES: usize = 8 << 20;

/// Maximum number of concurrent write batches. With two, one batch is submitted while the other is synced.
const MAX_WRITES: usize = 2;

/// Callback that stores blocks durably before it returns. It runs on a blocking thread.
pub(super) type StoreBlocks = Arc<dyn Fn(&[Block]) -> Result<(), Error> + Send + Sync>;

/// Fetches blocks from other IPFS nodes. Clones share the limits and the writer.
#[derive(Clone)]
pub(super) struct Fetcher {
    inner: Arc<Inner>,
}

struct Inner {
    swarm: Swarm,
    byte_budget: Semaphore,
    searches: Semaphore,
    writes: mpsc::Sender<Write>,
}

struct Write {
    block: Block,
    respond_to: oneshot::Sender<Result<(), Error>>,
}

/// A group of related fetches, usually of one DAG. Clones share the block size estimate and the recent senders.
#[derive(Clone)]
pub(super) struct Session {
    inner: Arc<Inner>,
    state: Arc<SessionState>,
}

struct SessionState {
    /// Peers that recently sent a block, most recent first. The lock is never held across an await.
    recent_senders: Mutex<VecDeque<PeerId>>,
    /// When the last block arrived, or the session started. The lock is never held across an await.
    active_at: Mutex<Instant>,
    expected_kib: AtomicU32,
    search_lock: Semaphore,
}

impl Fetcher {
    /// Starts a fetcher that stores fetched blocks through the given callback.
    pub(super) fn start(swarm: Swarm, store_blocks: StoreBlocks, tasks: &Tasks) -> Self {
        let (writes, inbox) = mpsc::channel(MAX_UNWRITTEN);
        let writer = Writer { swarm: swarm.clone(), store_blocks, inbox };
        tasks.spawn("fetched blocks", writer.run(tasks.token()));
        let (byte_budget, searches) = (Semaphore::new(MAX_IN_FLIGHT_KIB), Semaphore::new(MAX_SEARCHES));
        Self { inner: Arc::new(Inner { swarm, byte_budget, searches, writes }) }
    }

    /// Starts a Bitswap session, in which related blocks are fetched.
    pub(super) fn session(&self) -> Session {
        let state = SessionState {
            recent_senders: Mutex::default(),
            active_at: Mutex::new(Instant::now()),
            expected_kib: AtomicU32::new(INITIAL_ESTIMATE_KIB),
            search_lock: Semaphore::new(1),
        };
        Session { inner: Arc::clone(&self.inner), state: Arc::new(state) }
    }
}

impl SessionState {
    /// Updates the session's activity time, size estimate and recent senders after a block has arrived.
    fn record_block(&self, from: Option<PeerId>, n_bytes: usize) {
        *self.active_at.lock() = Instant::now();
        let kib = u32::try_from(n_bytes.div_ceil(1024)).unwrap_or(MAX_ESTIMATE_KIB);
        let old = self.expected_kib.load(Ordering::Relaxed);
        // The block size estimate limits the number of concurrent requests. It rises immediately and decays slowly, so
        // that thousands of large blocks are never requested at once.
        let new = if kib > old { kib } else { old - (old - kib).div_ceil(8) };
        self.expected_kib.store(new.clamp(MIN_ESTIMATE_KIB, MAX_ESTIMATE_KIB), Ordering::Relaxed);
        let Some(from) = from else { return };
        let mut recent_senders = self.recent_senders.lock();
        if recent_senders.front() != Some(&from) {
            recent_senders.retain(|peer| *peer != from);
            recent_senders.push_front(from);
            recent_senders.truncate(MAX_RECENT_SENDERS);
        }
    }
}

#[async_trait::async_trait]
impl Remote for Session {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        let expected = self.state.expected_kib.load(Ordering::Relaxed);
        let Ok(_budget) = self.inner.byte_budget.acquire_many(expected).await else {
            return Err(Error::Stopped);
        };
        let missing = Arc::new(Notify::new());
        let recent_senders: Vec<PeerId> = self.state.recent_senders.lock().iter().copied().collect();
        let fetched = tokio::select! {
            biased;
            fetched = self.inner.swarm.fetch(cid, &recent_senders, Arc::clone(&missing)) => fetched,
            () = self.search(&cid, &missing) => return Err(Error::Stopped),
        };
        let fetched = fetched.map_err(|e| Error::message(e.to_string()))?;
        self.state.record_block(fetched.from, fetched.block.len());
        // A block without a sender was inlined in its CID and does not need to be stored.
        if fetched.from.is_some() {
            let (respond_to, written) = oneshot::channel();
            let block = Block { cid, data: fetched.block.clone(), is_spare: false };
            let write = Write { block, respond_to };
            self.inner.writes.send(write).await.map_err(|_| Error::Stopped)?;
            written.await.map_err(|_| Error::Stopped)??;
        }
        Ok(fetched.block)
    }
}

impl Session {
    /// Searches for providers of a block, with backoff, whenever the session stalls. Returns only when the swarm stops.
    async fn search(&self, cid: &Cid, missing: &Notify) {
        let mut backoff = INITIAL_BACKOFF;
        loop {
            tokio::select! {
                () = missing.notified() => {}
                () = tokio::time::sleep(SEARCH_AFTER) => {}
            }
            let Ok(_search_guard) = self.state.search_lock.acquire().await else { return };
            // The provider search is delayed while related blocks keep arriving, because the peers that send them may
            // have this block too.
            let idle = self.state.active_at.lock().elapsed();
            if idle < SEARCH_AFTER {
                tokio::time::sleep(SEARCH_AFTER - idle).await;
                continue;
            }
            let Ok(searching) = self.inner.searches.acquire().await else { return };
            if self.dial_providers(cid).await.is_err() {
                return;
            }
            drop(searching);
            // During the backoff, Bitswap asks the newly connected providers for the block.
            tokio::time::sleep(backoff).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    /// Searches the DHTs for providers of a block and dials them as they are found.
    async fn dial_providers(&self, cid: &Cid) -> Result<(), Error> {
        let swarm = &self.inner.swarm;
        let mut found = swarm.find_providers(cid).await.map_err(|_| Error::Stopped)?;
        let (mut dials, mut n_reached, mut is_search_done) = (FuturesUnordered::new(), 0, false);
        while n_reached < ENOUGH_PROVIDERS && !(is_search_done && dials.is_empty()) {
            tokio::select! {
                contact = found.recv(), if !is_search_done && dials.len() < MAX_DIALS => match contact {
                    Some(contact) if contact.peer == swarm.local_peer() => {}
                    Some(contact) if swarm.is_connected(&contact.peer) => n_reached += 1,
                    Some(contact) => dials.push(async move { (contact.peer, swarm.dial(&contact).await) }),
                    None => is_search_done = true,
                },
                Some((peer, dialled)) = dials.next() => match dialled {
                    Ok(()) => n_reached += 1,
                    Err(e) => debug!(target: "bitswap", %peer, %cid, "provider not reached: {e}"),
                },
            }
        }
        debug!(target: "bitswap", %cid, n_reached, "searched for providers");
        Ok(())
    }
}

/// Task that writes fetched blocks to the repository in batches.
struct Writer {
    swarm: Swarm,
    store_blocks: StoreBlocks,
    inbox: mpsc::Receiver<Write>,
}

impl Writer {
    async fn run(mut self, stop: CancellationToken) {
        let mut writing = FuturesUnordered::new();
        loop {
            let batch = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(()) = writing.next() => continue,
                first = self.inbox.recv(), if writing.len() < MAX_WRITES => match first {
                    Some(first) => self.batch(first),
                    None => return,
                },
            };
            writing.push(write(self.swarm.clone(), Arc::clone(&self.store_blocks), batch));
        }
    }

    /// Builds a batch from `first` and the writes that are already queued.
    fn batch(&mut self, first: Write) -> Vec<Write> {
        let mut n_bytes = first.block.data.len();
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH
            && n_bytes < MAX_BATCH_BYTES
            && let Ok(write) = self.inbox.try_recv()
        {
            n_bytes += write.block.data.len();
            batch.push(write);
        }
        batch
    }
}

async fn write(swarm: Swarm, store_blocks: StoreBlocks, batch: Vec<Write>) {
    let (blocks, responders): (Vec<Block>, Vec<_>) =
        batch.into_iter().map(|write| (write.block, write.respond_to)).unzip();
    let cids: Vec<Cid> = blocks.iter().map(|block| block.cid).collect();
    let result =
        tokio::task::spawn_blocking(move || store_blocks(&blocks)).await.unwrap_or(Err(Error::Stopped));
    if result.is_ok() {
        swarm.stored(&cids);
    }
    for respond_to in responders {
        // The send fails if the caller has cancelled the fetch, which is not an error.
        let _ = respond_to.send(result.clone());
    }
}
