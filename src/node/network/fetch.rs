//! Fetches missing blocks from other IPFS nodes, over Bitswap or HTTP.
//!
//! ```text
//!   Session::block ─ byte budget ─┬─▶ Bitswap: recent senders, or else the pin's holders, then others ────┐
//!                                 ├─▶ `gateways`: HTTP providers that have recently sent blocks ──────────┼─▶ `writer`
//!                                 └─▶ `search`, if the session stalls: DHTs and `routers` ─▶ providers ───┘
//! ```
//!
//! Invariants:
//! - A block is returned only after it has been verified against its CID and stored.
//! - A session uses the transport that delivered its last block. It adds the other one only if that
//!   fails or stalls.
//! - Requests in flight are bounded by their estimated size, so thousands of small blocks or dozens
//!   of large blocks are fetched concurrently. A stalled session takes nothing from the other
//!   sessions' budget.
//! - Downloads from strangers have their own budget. So have the gateway's sessions, which also have
//!   their own searches. Neither can delay replication.
//! - A session that is limited to certain peers uses only Bitswap, asks no other peer, and does not
//!   search.
//! - Dropping a fetch future cancels its requests.
//! - Fetches have no timeout. The caller must apply one.

mod gateways;
pub(crate) mod http;
mod routers;
mod search;
mod writer;

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use blockstore::Repo;
use bytes::Bytes;
use cluster_types::backoff::Policy;
use cluster_types::{Block, Cid, PeerId};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

pub(crate) use self::gateways::{DownloadError, download_once, is_http};
use self::gateways::{Gateway, Miss};
use self::search::Outcome;
pub(crate) use self::search::Searcher;
pub use self::search::router_lists;
use self::writer::{Put, WriteQueue};
use super::swarm::Swarm;
use crate::error::Error;

/// Budget for the estimated size of the requested blocks. It applies to each session, and to all
/// active sessions of one kind together.
const MAX_IN_FLIGHT_KIB: usize = 64 << 10;

/// Maximum number of blocks that the gateway waits for. It is half of the wants that a Bitswap peer
/// accepts.
const MAX_GATEWAY_WANTS: usize = 512;

/// The block size that is assumed until the first block of a session arrives. It is the default
/// chunk size of files.
const INITIAL_ESTIMATE_KIB: u32 = 256;

/// Lower bound of the block size estimate. It accounts for the overhead of a Bitswap request on
/// both peers.
const MIN_ESTIMATE_KIB: u32 = 8;

/// Upper bound of the block size estimate: the largest block that Bitswap transfers.
const MAX_ESTIMATE_KIB: u32 = (net::MAX_BLOCK_BYTES >> 10) as u32;

/// Time without a received block after which a session counts as stalled. Go: boxo
/// `ProviderSearchDelay`.
const STALL_AFTER: Duration = Duration::from_secs(1);

/// The delays between two searches of a stalled session. The first is short, because the content
/// may just have been added. The second is that of Go: boxo's `RebroadcastDelay`. The later ones are
/// longer, so that a pin without providers costs other nodes no more than with Kubo.
const SEARCH_BACKOFF: Policy =
    Policy::new(Duration::from_secs(10), Duration::from_secs(90)).with_factor(6.0);

/// The same delays while providers are known, but none has sent a block. A dial may fail by chance,
/// and the second search can come before it has.
const REDIAL_BACKOFF: Policy = Policy::new(Duration::from_secs(10), Duration::from_secs(60));

/// Number of peers that a session remembers as recent senders of blocks.
const MAX_RECENT_SENDERS: usize = 8;

/// Returns the IPFS nodes that should hold the DAG with a given root. It must not block for long.
pub type Holders = Box<dyn Fn(&Cid) -> Vec<PeerId> + Send + Sync>;

/// Fetches blocks from other IPFS nodes. All of its sessions share its limits and its writer.
pub(crate) struct Fetcher {
    swarm: Swarm,
    pub(crate) searcher: Searcher,
    pub(crate) holders: OnceLock<Holders>,
    byte_budget: Semaphore,
    stranger_byte_budget: Semaphore,
    gateway_byte_budget: Semaphore,
    gateway_wants: Semaphore,
    writes: WriteQueue,
    /// A separate queue, because a batch is stored or refused as a whole.
    reserve_writes: WriteQueue,
}

/// A group of related fetches, usually of one DAG.
pub(crate) struct Session {
    id: net::SessionId,
    fetcher: Arc<Fetcher>,
    /// The lock is never held across an await.
    state: Mutex<SessionState>,
    byte_budget: Semaphore,
    /// Allows one provider search at a time.
    search_lock: Semaphore,
    /// The only peers that may be asked, or `None` if any provider may be.
    only: Option<Arc<[PeerId]>>,
    /// Whether the blocks are only passed on to a client, so that they need not be stored.
    is_for_reading: bool,
    is_for_gateway: bool,
    uses_reserve: bool,
}

struct SessionState {
    /// The root of the DAG that is being fetched. By default it is the first block that was
    /// requested.
    root: Option<Cid>,
    /// The Bitswap peers that have sent blocks of this DAG, most recent first.
    recent_senders: VecDeque<PeerId>,
    /// The HTTP provider that sent the last block, or `None` if that came over Bitswap.
    gateway: Option<Arc<Gateway>>,
    /// When the last block arrived, or the session started.
    active_at: Instant,
    expected_kib: u32,
    /// When the last search began, unless a new provider has sent a block since.
    searched_at: Option<Instant>,
    /// The position in [`SEARCH_BACKOFF`] or [`REDIAL_BACKOFF`].
    n_searches: u32,
    /// Whether the last search has found a provider.
    knows_provider: bool,
}

/// Where a block came from.
enum Sender {
    Peer(PeerId),
    Gateway(Arc<Gateway>),
}

impl Fetcher {
    /// Starts a fetcher that stores fetched blocks in `repo`.
    pub(crate) fn start(swarm: Swarm, searcher: Searcher, repo: &Repo, tasks: &Tasks) -> Arc<Self> {
        let queue = |put: Put| WriteQueue::start(swarm.clone(), repo.clone(), put, tasks);
        let writes = queue(Repo::put);
        let reserve_writes = queue(Repo::put_from_reserve);
        let byte_budget = Semaphore::new(MAX_IN_FLIGHT_KIB);
        Arc::new(Self {
            swarm,
            searcher,
            holders: OnceLock::new(),
            byte_budget,
            stranger_byte_budget: Semaphore::new(MAX_IN_FLIGHT_KIB),
            gateway_byte_budget: Semaphore::new(MAX_IN_FLIGHT_KIB),
            gateway_wants: Semaphore::new(MAX_GATEWAY_WANTS),
            writes,
            reserve_writes,
        })
    }

    /// Starts a session, in which related blocks are fetched.
    pub(crate) fn session(self: &Arc<Self>) -> Session {
        Session {
            id: net::SessionId::unique(),
            fetcher: Arc::clone(self),
            state: Mutex::new(SessionState::new()),
            byte_budget: Semaphore::new(MAX_IN_FLIGHT_KIB),
            search_lock: Semaphore::new(1),
            only: None,
            is_for_reading: false,
            is_for_gateway: false,
            uses_reserve: false,
        }
    }
}

impl SessionState {
    fn new() -> Self {
        Self {
            root: None,
            recent_senders: VecDeque::new(),
            gateway: None,
            active_at: Instant::now(),
            expected_kib: INITIAL_ESTIMATE_KIB,
            searched_at: None,
            n_searches: 0,
            knows_provider: false,
        }
    }

    /// Returns the time between the last search and the next one.
    fn search_pause(&self) -> Duration {
        let backoff = if self.knows_provider && self.recent_senders.is_empty() {
            REDIAL_BACKOFF
        } else {
            SEARCH_BACKOFF
        };
        backoff.delay(self.n_searches.saturating_sub(1))
    }

    fn is_search_due(&self) -> bool {
        let pause = self.search_pause();
        self.active_at.elapsed() >= STALL_AFTER
            && self.searched_at.is_none_or(|at| at.elapsed() >= pause)
    }

    fn begin_search(&mut self) {
        self.searched_at = Some(Instant::now());
        self.n_searches = self.n_searches.saturating_add(1);
    }

    fn record_block(&mut self, from: Sender, n_bytes: usize) {
        self.active_at = Instant::now();

        let kib = u32::try_from(n_bytes.div_ceil(1024)).unwrap_or(MAX_ESTIMATE_KIB);
        let old = self.expected_kib;
        // The block size estimate limits the number of concurrent requests. It rises immediately
        // and decays slowly, so that thousands of large blocks are never requested at once.
        let new = if kib > old {
            kib
        } else {
            old - (old - kib).div_ceil(8)
        };
        self.expected_kib = new.clamp(MIN_ESTIMATE_KIB, MAX_ESTIMATE_KIB);

        // A slow provider stalls the session again and again. Not every stall is worth a search.
        let is_known = matches!(&from, Sender::Peer(peer) if self.recent_senders.contains(peer));
        if !is_known {
            self.n_searches = 0;
            self.searched_at = None;
        }

        match from {
            Sender::Gateway(gateway) => self.gateway = Some(gateway),
            Sender::Peer(peer) => {
                self.gateway = None;
                self.recent_senders.retain(|other| *other != peer);
                self.recent_senders.push_front(peer);
                self.recent_senders.truncate(MAX_RECENT_SENDERS);
            }
        }
    }
}

impl Session {
    /// Says that the following blocks belong to the DAG at `root`, whose providers probably have
    /// them too.
    pub(crate) fn set_root(&self, root: Cid) {
        self.state.lock().root = Some(root);
    }

    /// Fetches, verifies and stores a block. There is no timeout.
    pub(crate) async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        if cid.hash().code() == ipld::names::IDENTITY {
            return Ok(Bytes::copy_from_slice(cid.hash().digest()));
        }
        self.fetcher
            .swarm
            .check_verifiable(&cid)
            .map_err(Error::message)?;

        // Kubo never sends an empty block, and its CID says all there is to know.
        if ipld::hash::verify(&cid, &[]).is_ok() {
            return self.store(cid, Bytes::new()).await;
        }

        let expected_kib = self.state.lock().expected_kib;
        let _own_budget = self
            .byte_budget
            .acquire_many(expected_kib)
            .await
            .map_err(|_| Error::Stopped)?;
        let _want = if self.is_for_gateway {
            self.fetcher.gateway_wants.acquire().await.ok()
        } else {
            None
        };
        let shared_budget = self.shared_budget().acquire_many(expected_kib).await;
        let mut shared_budget = Some(shared_budget.map_err(|_| Error::Stopped)?);

        let (root, gateway) = {
            let mut state = self.state.lock();
            (*state.root.get_or_insert(cid), state.gateway.clone())
        };

        // The transport that is tried first notifies this if it does not find the block.
        let missing = Arc::new(Notify::new());
        let search = async {
            self.stall().await;
            shared_budget = None;
            if self.only.is_some() {
                return std::future::pending().await;
            }
            missing.notify_one();
            self.search(cid, root).await
        };
        let (data, from) = tokio::select! {
            biased;
            fetched = self.over_bitswap(cid, &root, gateway.is_some(), &missing) => fetched?,
            (data, gateway) = self.over_http(cid, gateway.as_ref(), &missing),
                if self.only.is_none() =>
            {
                (data, Sender::Gateway(gateway))
            }
            (data, gateway) = search => (data, Sender::Gateway(gateway)),
        };
        self.state.lock().record_block(from, data.len());

        self.store(cid, data).await
    }

    /// Returns the budget that this session shares with the others of its kind.
    fn shared_budget(&self) -> &Semaphore {
        let fetcher = &*self.fetcher;
        if self.is_for_gateway {
            return &fetcher.gateway_byte_budget;
        }

        let state = self.state.lock();
        let is_stranger = |peer| !fetcher.swarm.network().is_member(peer);
        if state.gateway.is_some() || state.recent_senders.front().is_some_and(is_stranger) {
            &fetcher.stranger_byte_budget
        } else {
            &fetcher.byte_budget
        }
    }

    /// Stores a fetched block and returns it. A session for reading gets it even if the write is
    /// refused.
    async fn store(&self, cid: Cid, data: Bytes) -> Result<Bytes, Error> {
        let writes = if self.uses_reserve {
            &self.fetcher.reserve_writes
        } else {
            &self.fetcher.writes
        };

        let block = Block {
            cid,
            data: data.clone(),
            is_spare: false,
        };
        match writes.store(block).await {
            Ok(()) => Ok(data),
            Err(Error::Write(_)) if self.is_for_reading => Ok(data),
            Err(cause) => Err(cause),
        }
    }

    /// Makes a new session store its blocks with [`Repo::put_from_reserve`].
    pub(crate) fn using_reserve(self) -> Self {
        Self {
            uses_reserve: true,
            ..self
        }
    }

    /// Limits a new session to Bitswap requests to the given peers.
    pub(crate) fn limited_to(self, peers: Arc<[PeerId]>) -> Self {
        Self {
            only: Some(peers),
            ..self
        }
    }

    /// Lets a new session return blocks that the node cannot store, so that a file may be larger
    /// than the node.
    pub(crate) fn for_reading(self) -> Self {
        Self {
            is_for_reading: true,
            ..self
        }
    }

    /// Like [`Self::for_reading`], for a request of the public.
    pub(crate) fn for_gateway(self) -> Self {
        Self {
            is_for_gateway: true,
            ..self.for_reading()
        }
    }

    async fn over_bitswap(
        &self,
        cid: Cid,
        root: &Cid,
        is_second: bool,
        missing: &Arc<Notify>,
    ) -> Result<(Bytes, Sender), Error> {
        if is_second {
            missing.notified().await;
        }

        let mut likely: Vec<PeerId> = self.state.lock().recent_senders.iter().copied().collect();
        if likely.is_empty()
            && let Some(holders) = self.fetcher.holders.get()
        {
            likely = holders(root);
        }

        let swarm = &self.fetcher.swarm;
        let fetched = match &self.only {
            Some(only) => swarm.fetch_only_from(cid, &likely, Arc::clone(only)).await,
            None => {
                swarm
                    .fetch(self.id, cid, &likely, Arc::clone(missing))
                    .await
            }
        };
        let fetched = fetched.map_err(Error::message)?;

        let sender = fetched.from.ok_or(Error::Stopped)?;
        Ok((fetched.block, Sender::Peer(sender)))
    }

    /// Asks the session's HTTP provider if it has one, and then all that have recently sent blocks.
    async fn over_http(
        &self,
        cid: Cid,
        first: Option<&Arc<Gateway>>,
        missing: &Notify,
    ) -> (Bytes, Arc<Gateway>) {
        let gateways = &self.fetcher.searcher.gateways;
        let mut own = first;
        match first {
            None => missing.notified().await,
            Some(gateway) => {
                match Box::pin(gateways.ask(gateway, cid)).await {
                    Ok(block) => return (block, Arc::clone(gateway)),
                    Err(Miss::Absent) => own = None,
                    Err(Miss::Paused) => {}
                }
                missing.notify_one();
            }
        }

        gateways.ask_recent(cid, own).await
    }

    /// Searches for providers of a block, with backoff, while the session is stalled. Returns only
    /// if a search gets the block over HTTP.
    async fn search(&self, cid: Cid, root: Cid) -> (Bytes, Arc<Gateway>) {
        loop {
            let _only_search = self.search_lock.acquire().await;
            // The previous search may have found a provider that has this block too.
            while !self.state.lock().is_search_due() {
                self.stall().await;
            }

            self.state.lock().begin_search();
            // Thousands of fetches may wait, so the futures that few of them need are boxed.
            let search = Box::pin(self.fetcher.searcher.search(cid, root, self.is_for_gateway));
            let knows_provider = match search.await {
                Outcome::Fetched(block, gateway) => return (block, gateway),
                Outcome::Dialled => true,
                Outcome::NoProvider => false,
            };
            self.state.lock().knows_provider = knows_provider;
        }
    }

    /// Waits until no block has arrived for [`STALL_AFTER`], counted from now at the earliest.
    async fn stall(&self) {
        let mut deadline = Instant::now() + STALL_AFTER;
        while deadline > Instant::now() {
            tokio::time::sleep_until(deadline).await;
            deadline = self.state.lock().active_at + STALL_AFTER;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn provider_that_was_not_reached_is_tried_again_within_a_minute() {
        let mut state = SessionState::new();
        state.begin_search();
        state.begin_search();
        let without_provider = state.search_pause();

        state.knows_provider = true;
        assert!(state.search_pause() < Duration::from_secs(30));
        assert!(without_provider > Duration::from_secs(30));
    }
}
