//! Fetches the DAG nodes that the CRDT state machine requests.
//!
//! ```text
//!   worker ──want──▶ queue ──▶ a Rust peer: a stream of the node and its ancestors
//!     ▲  ▲                └──▶ any peer: one block over bitswap
//!     │  └── arrival: the block, or a timeout
//!     └───── prefetch buffer: streamed ancestors that were not requested yet
//! ```
//!
//! Each DAG node contains the hashes of its parents, so fetching a chain block by block takes one
//! round trip per node. Rust peers therefore respond with a *node stream*: the requested node
//! followed by its ancestors. While such a stream is open, a new request waits briefly in case the
//! stream delivers its node.
//!
//! Invariants:
//! - Requesting a node never blocks, and each node has at most one fetch in progress.
//! - The prefetch buffer is bounded, and its blocks are verified by hash.
//! - A peer that announces unavailable heads delays only the fetches for its own announcements.

#[cfg(test)]
mod tests;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_types::{Cid, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tracing::debug;
use wire::crdt_pb::node_cid;

use crate::protocol::nodes_pb::Request;
use crate::transfer_error::{BadResponse, TransferError};

/// Timeout for fetching one DAG node. Go: `dagSyncerTimeout` of ipfs-cluster, 2 minutes.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum number of concurrent fetches, across all DAG branches and announcing peers.
const MAX_FETCHES: usize = 256;

/// Maximum number of concurrent fetches for the heads of one announcing peer, so that bogus heads
/// delay only that peer.
const MAX_FETCHES_PER_PEER: usize = 16;

/// Maximum size of the buffer for DAG nodes that a peer has sent ahead of their being requested.
const MAX_PREFETCHED_BYTES: usize = 16 << 20;

/// How long prefetched DAG nodes are kept once the fetcher is idle.
const PREFETCH_TTL: Duration = Duration::from_secs(5);

/// Initial byte limit when a peer is asked for a DAG node and its ancestors. It is small because
/// the minimum height of a request is a guess. If that is too low, the peer can send already merged
/// history up to this limit.
const MIN_STREAM_BYTES: u64 = 64 << 10;

/// Largest byte limit when a peer is asked for a DAG node and its ancestors in one response.
const MAX_STREAM_BYTES: u64 = 64 << 20;

/// Factor by which the byte limit for a response of DAG nodes grows, after a response has filled at
/// least half of its limit with unmerged DAG nodes.
const STREAM_GROWTH: u64 = 8;

/// Idle timeout while a peer streams DAG nodes to this peer. Also the maximum wait for space in the
/// prefetch buffer.
const STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// While a peer is streaming DAG nodes, a new request waits this long in case its DAG node is among
/// them. After that, the DAG node is fetched separately.
const STREAM_GRACE: Duration = Duration::from_millis(250);

/// A stream of DAG nodes from a peer is closed after this many consecutive DAG nodes that are
/// already merged.
const MAX_KNOWN_IN_A_ROW: usize = 32;

/// Delay before retrying a bitswap request that the network layer rejected.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Maximum number of Rust peers that are asked to stream a DAG node and its ancestors before the
/// fetcher falls back to bitswap.
const MAX_STREAM_ATTEMPTS: usize = 3;

/// Timeouts of the fetcher. Tests use shorter values than [`Limits::default`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    fetch: Duration,
    stream: Duration,
    grace: Duration,
    prefetched: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            fetch: FETCH_TIMEOUT,
            stream: STREAM_TIMEOUT,
            grace: STREAM_GRACE,
            prefetched: PREFETCH_TTL,
        }
    }
}

/// The outcome of fetching a DAG node.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The DAG node's block, with its hash verified.
    Block { cid: Cid, data: Vec<u8> },
    /// No peer served the block before the timeout.
    Unavailable(Cid),
}

/// A request to fetch a DAG node.
#[derive(Debug, Clone)]
pub(super) struct Want {
    pub(super) cid: Cid,
    /// Peers that probably have the DAG node, starting with the peer that announced it.
    pub(super) likely: Vec<PeerId>,
    /// The heights at which the DAG node probably has unmerged ancestors.
    pub(super) heights: Range<u64>,
}

impl Want {
    fn announced_by(&self) -> Option<PeerId> {
        self.likely.first().copied()
    }
}

/// The network operations that the fetcher needs.
#[async_trait]
pub(super) trait Exchange: Send + Sync + 'static {
    /// Requests a block from all peers, `likely` first, and waits until one of them sends it.
    async fn block(&self, cid: Cid, likely: &[PeerId]) -> Result<Vec<u8>, TransferError>;

    /// Returns the trusted peers in `likely` that can stream a DAG node together with its
    /// ancestors. Considers all connected peers if none in `likely` is connected.
    fn streamers(&self, likely: &[PeerId]) -> Vec<PeerId>;

    /// Opens a stream of DAG nodes from `peer`.
    async fn stream(
        &self,
        peer: PeerId,
        request: Request,
    ) -> Result<Box<dyn NodeStream>, TransferError>;
}

/// An incoming stream of DAG nodes.
#[async_trait]
pub(super) trait NodeStream: Send {
    /// Returns the next block, or `None` at the end of the stream.
    async fn next(&mut self) -> Result<Option<Vec<u8>>, TransferError>;
}

/// Tells the fetcher which DAG nodes are already merged, so that it does not download them again.
pub(super) trait LocalDag: Send + Sync + 'static {
    /// Returns the current and recent heads of some heights. Requests list them as already known,
    /// so that the serving peer stops at them.
    fn have(&self, heights: Range<u64>) -> Vec<Cid>;
    /// Returns whether a DAG node has been merged.
    fn is_processed(&self, cid: &Cid) -> bool;
}

/// The queue of DAG nodes to fetch and the buffer of prefetched ones. Shared by the thread that
/// merges DAG nodes and the task that downloads them.
#[derive(Default)]
pub(super) struct Fetcher {
    limits: Limits,
    /// Locked briefly by the thread that merges DAG nodes and by the task that downloads them;
    /// never held across an await.
    state: Mutex<State>,
    /// Wakes the download task when a DAG node has been requested.
    wanted: Notify,
    /// Wakes a download that is waiting for space in the prefetch buffer.
    prefetch_consumed: Notify,
}

/// Fetch requests grouped by announcing peer and served round-robin.
#[derive(Default)]
struct Queue {
    by_peer: HashMap<Option<PeerId>, Group>,
    /// The peers that have waiting requests and are below their concurrency limit, in round-robin
    /// order.
    turns: VecDeque<Option<PeerId>>,
}

#[derive(Default)]
struct Group {
    waiting: VecDeque<Want>,
    n_running: usize,
}

impl Queue {
    fn push(&mut self, want: Want) {
        let peer = want.announced_by();
        let group = self.by_peer.entry(peer).or_default();
        group.waiting.push_back(want);
        if group.waiting.len() == 1 && group.n_running < MAX_FETCHES_PER_PEER {
            self.turns.push_back(peer);
        }
    }

    fn pop(&mut self) -> Option<Want> {
        let peer = self.turns.pop_front()?;
        let group = self.by_peer.get_mut(&peer)?;
        let want = group.waiting.pop_front()?;

        group.n_running += 1;
        if !group.waiting.is_empty() && group.n_running < MAX_FETCHES_PER_PEER {
            self.turns.push_back(peer);
        }
        Some(want)
    }

    /// Releases the concurrency slot of a finished request.
    fn on_done(&mut self, peer: Option<PeerId>) {
        let Some(group) = self.by_peer.get_mut(&peer) else {
            return;
        };

        group.n_running -= 1;
        if group.waiting.is_empty() {
            if group.n_running == 0 {
                self.by_peer.remove(&peer);
            }
        } else if group.n_running == MAX_FETCHES_PER_PEER - 1 {
            self.turns.push_back(peer);
        }
    }
}

struct State {
    queue: Queue,
    /// DAG nodes that have been requested and have not arrived or timed out yet, each with the
    /// token that cancels its fetch.
    requested: HashMap<Cid, CancellationToken>,
    /// Requests that are held back because a running download of ancestors may include their DAG
    /// node, with the time at which each started waiting.
    parked: HashMap<Cid, (Want, Instant)>,
    n_streams: usize,
    /// Byte limit for the next request for a DAG node and its ancestors.
    stream_bytes: u64,
    prefetched: HashMap<Cid, Vec<u8>>,
    prefetched_bytes: usize,
}

impl Default for State {
    fn default() -> Self {
        Self {
            queue: Queue::default(),
            requested: HashMap::new(),
            parked: HashMap::new(),
            n_streams: 0,
            stream_bytes: MIN_STREAM_BYTES,
            prefetched: HashMap::new(),
            prefetched_bytes: 0,
        }
    }
}

impl State {
    /// Adapts the byte limit for the next download of DAG nodes. The finished download had the
    /// limit `requested`, and delivered `new` bytes of unmerged DAG nodes.
    fn on_streamed(&mut self, requested: u64, new: u64) {
        let was_useful = new >= requested / 2;
        self.stream_bytes = if was_useful {
            self.stream_bytes
                .max(requested.saturating_mul(STREAM_GROWTH))
                .min(MAX_STREAM_BYTES)
        } else {
            MIN_STREAM_BYTES
        };
    }

    fn clear_prefetched(&mut self) {
        self.prefetched = HashMap::new();
        self.prefetched_bytes = 0;
    }
}

impl Fetcher {
    /// Removes a DAG node from the prefetch buffer and returns its block.
    pub(super) fn take_prefetched(&self, cid: &Cid) -> Option<Vec<u8>> {
        let mut state = self.lock();
        let data = state.prefetched.remove(cid)?;
        state.prefetched_bytes -= data.len();
        drop(state);

        self.prefetch_consumed.notify_one();
        Some(data)
    }

    /// Requests a DAG node. Duplicate requests for a node that is still being fetched produce only
    /// one [`Arrival`].
    pub(super) fn want(&self, want: Want) {
        let mut state = self.lock();
        let Entry::Vacant(request) = state.requested.entry(want.cid) else {
            return;
        };
        request.insert(CancellationToken::new());

        if state.n_streams > 0 {
            state.parked.insert(want.cid, (want, Instant::now()));
        } else {
            state.queue.push(want);
        }
        drop(state);
        self.wanted.notify_one();
    }

    /// Ends the fetch of a DAG node without an [`Arrival`], so that it delays no other fetch.
    pub(super) fn cancel(&self, cid: &Cid) {
        let mut state = self.lock();
        state.parked.remove(cid);
        if let Some(fetch) = state.requested.remove(cid) {
            fetch.cancel();
        }
    }

    /// Fetches the requested DAG nodes until `stop` is cancelled.
    pub(super) async fn run(
        self: Arc<Self>,
        exchange: Arc<dyn Exchange>,
        local_dag: Arc<dyn LocalDag>,
        arrivals: mpsc::Sender<Arrival>,
        stop: CancellationToken,
    ) {
        let mut fetches = FuturesUnordered::new();
        loop {
            while fetches.len() < MAX_FETCHES
                && let Some(want) = self.lock().queue.pop()
            {
                fetches.push(self.fetch_and_deliver(want, &exchange, &local_dag, &arrivals));
            }

            let unparked_at = self.next_unparking();
            let is_idle = fetches.is_empty();
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(()) = fetches.next() => {}
                () = self.wanted.notified() => {}
                () = sleep_until(unparked_at.unwrap_or_else(Instant::now)),
                    if unparked_at.is_some() => self.unpark(),
                () = sleep(self.limits.prefetched),
                    if is_idle && !self.lock().prefetched.is_empty() =>
                {
                    self.lock().clear_prefetched();
                }
            }
        }
    }

    /// Fetches a DAG node within the timeout, and sends the outcome to `arrivals`.
    async fn fetch_and_deliver(
        &self,
        want: Want,
        exchange: &Arc<dyn Exchange>,
        local_dag: &Arc<dyn LocalDag>,
        arrivals: &mpsc::Sender<Arrival>,
    ) {
        let cid = want.cid;
        let announced_by = want.announced_by();
        let token = self.lock().requested.get(&cid).cloned();

        let mut fetched = None;
        if let Some(token) = &token {
            let fetch = self.fetch(want, exchange, local_dag, arrivals);
            let fetch = timeout(self.limits.fetch, fetch);
            fetched = token.run_until_cancelled(fetch).await;
        }
        self.on_done(&cid, announced_by, token.as_ref());

        let arrival = match fetched {
            Some(Ok(Some(data))) => Arrival::Block { cid, data },
            Some(Err(_)) => Arrival::Unavailable(cid),
            Some(Ok(None)) | None => return,
        };
        let _ = arrivals.send(arrival).await;
    }

    fn on_done(&self, cid: &Cid, announced_by: Option<PeerId>, token: Option<&CancellationToken>) {
        let mut state = self.lock();
        state.queue.on_done(announced_by);

        // After a cancellation, the entry belongs to a later request.
        if token.is_some_and(|token| !token.is_cancelled()) {
            state.requested.remove(cid);
        }
    }

    fn next_unparking(&self) -> Option<Instant> {
        self.lock()
            .parked
            .values()
            .map(|(_, since)| *since + self.limits.grace)
            .min()
    }

    /// Queues a separate fetch for each request that has waited too long for a running download of
    /// ancestors to include its DAG node.
    fn unpark(&self) {
        let now = Instant::now();
        let mut state = self.lock();
        let due: Vec<Cid> = state
            .parked
            .iter()
            .filter(|(_, (_, since))| *since + self.limits.grace <= now)
            .map(|(cid, _)| *cid)
            .collect();

        for cid in due {
            if let Some((want, _)) = state.parked.remove(&cid) {
                state.queue.push(want);
            }
        }
    }

    /// Fetches a DAG node, first from Rust peers and then over bitswap. Returns the block if the
    /// caller must deliver it, or `None` if it has already been sent to `arrivals`.
    async fn fetch(
        &self,
        want: Want,
        exchange: &Arc<dyn Exchange>,
        local_dag: &Arc<dyn LocalDag>,
        arrivals: &mpsc::Sender<Arrival>,
    ) -> Option<Vec<u8>> {
        if let Some(data) = self.take_prefetched(&want.cid) {
            return Some(data);
        }

        let streamers = exchange.streamers(&want.likely);
        for peer in streamers.into_iter().take(MAX_STREAM_ATTEMPTS) {
            let streaming = Streaming::begin(self);
            match streaming
                .run(&want, peer, exchange, local_dag, arrivals)
                .await
            {
                Ok(true) => return None,
                Ok(false) => {
                    debug!(target: "crdt", %peer, cid = %want.cid, "peer does not have the node");
                }
                Err(cause) => {
                    debug!(target: "crdt", %peer, cid = %want.cid, "no stream of nodes: {cause}");
                }
            }
        }

        loop {
            match exchange.block(want.cid, &want.likely).await {
                Ok(data) => return Some(data),
                // The network is stopping or cannot accept the bitswap request now. Retry until the
                // caller's timeout expires.
                Err(cause) => {
                    debug!(target: "crdt", cid = %want.cid, "cannot fetch a block: {cause}");
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Guards a running download of a DAG node and its ancestors. New requests wait while such a
/// download runs, in case it includes their DAG node. Dropping the last guard queues a separate
/// fetch for each waiting request.
struct Streaming<'a> {
    fetcher: &'a Fetcher,
}

impl<'a> Streaming<'a> {
    fn begin(fetcher: &'a Fetcher) -> Self {
        let mut state = fetcher.lock();
        if state.n_streams == 0 {
            // No other download is running, so the prefetched DAG nodes are left over from earlier
            // downloads and are probably not needed.
            state.clear_prefetched();
        }

        state.n_streams += 1;
        drop(state);
        Self { fetcher }
    }

    /// Downloads the wanted DAG node and its ancestors from `peer`. Returns whether the wanted DAG
    /// node arrived.
    async fn run(
        self,
        want: &Want,
        peer: PeerId,
        exchange: &Arc<dyn Exchange>,
        local_dag: &Arc<dyn LocalDag>,
        arrivals: &mpsc::Sender<Arrival>,
    ) -> Result<bool, TransferError> {
        let idle_timeout = self.fetcher.limits.stream;

        // If the DAG node is already merged and only its block is missing, request no ancestors:
        // they are merged too and would be discarded.
        let skips_ancestors = local_dag.is_processed(&want.cid);
        let max_bytes = if skips_ancestors {
            0
        } else {
            self.fetcher.lock().stream_bytes
        };
        let request = Request {
            want: want.cid,
            have: local_dag.have(want.heights.clone()),
            max_bytes,
            min_height: want.heights.start,
        };

        let timed_out = |_| TransferError::Timeout(idle_timeout);
        let mut nodes = timeout(idle_timeout, exchange.stream(peer, request))
            .await
            .map_err(timed_out)??;

        let mut has_arrived = false;
        let mut n_known = 0;
        let mut new_bytes = 0;
        loop {
            let data = match timeout(idle_timeout, nodes.next()).await {
                Ok(Ok(Some(data))) => data,
                Ok(Ok(None)) => break,
                // Once the requested DAG node has arrived, an error only ends the prefetching of
                // its ancestors.
                Ok(Err(_)) | Err(_) if has_arrived => break,
                Ok(Err(cause)) => return Err(cause),
                Err(elapsed) => return Err(timed_out(elapsed)),
            };

            let cid = node_cid(&data);
            let size = data.len() as u64;
            if !has_arrived {
                if cid != want.cid {
                    return Err(BadResponse::WrongNode(cid).into());
                }
                has_arrived = true;
                if arrivals.send(Arrival::Block { cid, data }).await.is_err() {
                    break;
                }
            } else if local_dag.is_processed(&cid) {
                n_known += 1;
                if n_known >= MAX_KNOWN_IN_A_ROW {
                    break;
                }
                continue;
            } else if !self.put(cid, data, arrivals).await {
                break;
            }

            n_known = 0;
            new_bytes += size;
        }

        self.fetcher.lock().on_streamed(max_bytes, new_bytes);
        Ok(has_arrived)
    }

    /// Sends a downloaded DAG node to `arrivals` if a request is waiting for it, and otherwise puts
    /// it into the prefetch buffer. Returns `false` if the buffer stays full or `arrivals` is
    /// closed.
    async fn put(&self, cid: Cid, data: Vec<u8>, arrivals: &mpsc::Sender<Arrival>) -> bool {
        let mut data = match self.fetcher.offer(cid, data) {
            Offer::Buffered => return true,
            Offer::Wanted(data) => {
                return arrivals.send(Arrival::Block { cid, data }).await.is_ok();
            }
            Offer::BufferFull(data) => data,
        };

        let deadline = Instant::now() + self.fetcher.limits.stream;
        loop {
            tokio::select! {
                () = self.fetcher.prefetch_consumed.notified() => {}
                () = sleep_until(deadline) => return false,
            }
            match self.fetcher.offer(cid, data) {
                Offer::Buffered => return true,
                Offer::Wanted(data) => {
                    return arrivals.send(Arrival::Block { cid, data }).await.is_ok();
                }
                Offer::BufferFull(back) => data = back,
            }
        }
    }
}

enum Offer {
    Buffered,
    /// A request is waiting for this block, so the block must be delivered instead of buffered.
    Wanted(Vec<u8>),
    BufferFull(Vec<u8>),
}

impl Fetcher {
    fn offer(&self, cid: Cid, data: Vec<u8>) -> Offer {
        let mut state = self.lock();
        if state.parked.remove(&cid).is_some() {
            state.requested.remove(&cid);
            return Offer::Wanted(data);
        }
        if state.prefetched_bytes + data.len() > MAX_PREFETCHED_BYTES {
            return Offer::BufferFull(data);
        }

        state.prefetched_bytes += data.len();
        if let Some(old) = state.prefetched.insert(cid, data) {
            state.prefetched_bytes -= old.len();
        }
        debug_assert!(
            state.prefetched_bytes <= MAX_PREFETCHED_BYTES,
            "the prefetch buffer is bounded"
        );
        Offer::Buffered
    }
}

impl Drop for Streaming<'_> {
    fn drop(&mut self) {
        let mut state = self.fetcher.lock();
        state.n_streams -= 1;
        if state.n_streams > 0 {
            return;
        }

        let parked: Vec<Cid> = state.parked.keys().copied().collect();
        for cid in parked {
            if let Some((want, _)) = state.parked.remove(&cid) {
                state.queue.push(want);
            }
        }
        self.fetcher.wanted.notify_one();
    }
}
