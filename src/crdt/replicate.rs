//! The worker's bookkeeping for replication: which peers have which heads, and which fetched nodes wait to be merged.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_compat::types::{Cid, PeerId};
use parking_lot::Mutex;
use store::{Db, blocks, kv};
use tracing::{debug, error, info, warn};
use wire::crdt_pb;

use super::core::{self, Event, Fetch};
use super::fetch::{Arrival, FETCH_TIMEOUT, Fetcher, Known, Want};
use super::inbox::Announced;
use super::taker::Part;
use super::worker::{Done, Worker};

/// Time limit for one merge round, which bounds how long local writes must wait.
const MAX_ROUND: Duration = Duration::from_millis(100);

/// Maximum number of DAG nodes merged in one round.
const MAX_ROUND_NODES: usize = 2048;

/// A round merges no further nodes after this many changes, because changes stay in memory until the commit.
const MAX_ROUND_CHANGES: usize = 4096;

/// Maximum number of heads whose source peers are remembered. Fetches for older heads ask all peers.
const MAX_HOLDERS: usize = 4096;

/// Maximum number of recent heads that a node stream request lists as already known.
const MAX_RECENT: usize = 128;

/// Minimum interval between error logs about unavailable nodes that the same peer announced.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Maximum number of peers for which the time of the last error log is remembered.
const MAX_LOGGED: usize = 1024;

/// A synchronization that takes at least this long is logged.
const LONG_SYNC: Duration = Duration::from_secs(1);

/// Delay before merging resumes after a round has failed.
pub(super) const STORE_PAUSE: Duration = Duration::from_secs(5);

/// The worker's state for fetching and merging the DAG nodes of other peers.
pub(super) struct Replication {
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) recent: Arc<Recent>,
    /// Fetch results that did not fit into the last round. The worker receives no further results until these are
    /// merged.
    pub(super) backlog: VecDeque<Arrival>,
    /// For each announced head, the peers that probably have the head and its ancestors.
    holders: HashMap<Cid, Vec<PeerId>>,
    holders_order: VecDeque<Cid>,
    /// The Go members, which may still have blocks that this peer has compacted.
    pub(super) go_peers: Vec<PeerId>,
    /// For each announcing peer, when an unavailable node was last logged.
    logged: HashMap<Option<PeerId>, Instant>,
    /// The number of nodes merged in the current synchronization, and the time at which it started.
    sync: Option<(usize, Instant)>,
}

impl Replication {
    pub(super) fn new(fetcher: Arc<Fetcher>, recent: Arc<Recent>) -> Self {
        let (holders, holders_order) = (HashMap::new(), VecDeque::new());
        Self {
            fetcher,
            recent,
            backlog: VecDeque::new(),
            holders,
            holders_order,
            go_peers: Vec::new(),
            logged: HashMap::new(),
            sync: None,
        }
    }

    fn forget_holders(&mut self) {
        self.holders = HashMap::new();
        self.holders_order = VecDeque::new();
    }

    fn remember(&mut self, announced: Announced) {
        if self.holders.insert(announced.head, announced.holders).is_none() {
            self.holders_order.push_back(announced.head);
            if self.holders_order.len() > MAX_HOLDERS
                && let Some(oldest) = self.holders_order.pop_front()
            {
                self.holders.remove(&oldest);
            }
        }
    }

    /// Rate-limits error logs about unavailable nodes. Returns whether to log an error for this announcing peer.
    fn is_news(&mut self, announced_by: Option<PeerId>) -> bool {
        let now = Instant::now();
        self.logged.retain(|_, at| now.duration_since(*at) < LOG_AGAIN_AFTER);
        if self.logged.len() >= MAX_LOGGED || self.logged.contains_key(&announced_by) {
            return false;
        }
        self.logged.insert(announced_by, now);
        true
    }

    fn log_unavailable(&mut self, given_up: &Fetch) {
        let Fetch { cid, tip } = given_up;
        let peer = self.holders.get(tip).and_then(|holders| holders.first()).copied();
        let announced_by = peer.map_or_else(|| "another peer".to_owned(), |peer| peer.to_string());
        if !self.is_news(peer) {
            debug!(target: "crdt", %cid, announced_by, "served by nobody");
        } else if cid == tip {
            error!(
                target: "crdt",
                "error processing new head: nobody served {cid}, announced by {announced_by}, within \
                 {FETCH_TIMEOUT:?}; it is taken up when it is announced again"
            );
        } else {
            error!(
                target: "crdt",
                "error processing new head: nobody served {cid}, which lies beneath {tip}, announced by \
                 {announced_by}, within {FETCH_TIMEOUT:?}; it is looked for again later"
            );
        }
    }

    fn want(&self, fetch: Fetch) {
        let likely = match self.holders.get(&fetch.tip) {
            Some(holders) => holders.clone(),
            None if fetch.tip == core::reconcile_tip() => self.go_peers.clone(),
            None => Vec::new(),
        };
        self.fetcher.want(Want { cid: fetch.cid, likely });
    }
}

/// The current and recent heads. Other peers only need to stream nodes that are newer than these.
pub(super) struct Recent {
    db: Db,
    /// Locked by fetches, and by the worker after a commit; never held across an await.
    heads: Mutex<VecDeque<Cid>>,
}

impl Recent {
    pub(super) fn new(db: Db) -> Self {
        Self { db, heads: Mutex::default() }
    }

    pub(super) fn add(&self, heads: &[Cid]) {
        let mut recent = self.heads.lock();
        recent.retain(|head| !heads.contains(head));
        recent.extend(heads);
        let excess = recent.len().saturating_sub(MAX_RECENT);
        recent.drain(..excess);
    }
}

impl Known for Recent {
    fn have(&self) -> Vec<Cid> {
        self.heads.lock().iter().rev().copied().collect()
    }

    fn is_processed(&self, cid: &Cid) -> bool {
        let read = kv::read(&self.db, |view| core::is_merged(&blocks::key(cid), view));
        read.unwrap_or(false)
    }
}

/// The replication input that the worker has received since its last round.
#[derive(Default)]
pub(super) struct News {
    pub(super) announced: Vec<Announced>,
    pub(super) arrivals: Vec<Arrival>,
    pub(super) repair: bool,
    /// The next step of a snapshot transfer. The worker handles it before the other input.
    pub(super) part: Option<Part>,
}

impl News {
    pub(super) fn is_empty(&self) -> bool {
        self.announced.is_empty() && self.arrivals.is_empty() && !self.repair
    }
}

impl Worker {
    /// Runs one merge round. Returns `false` if the transaction failed.
    pub(super) fn replicate(&mut self, news: News) -> bool {
        let tips: Vec<Cid> = news.announced.iter().map(|announced| node_id(&announced.head)).collect();
        for announced in news.announced {
            let head = node_id(&announced.head);
            self.replication.remember(Announced { head, ..announced });
        }
        self.replication.backlog.extend(news.arrivals);
        match self.merge(&tips, news.repair) {
            Ok(done) => {
                self.log_sync(&done);
                self.publish(done);
                true
            }
            Err(cause) => {
                error!(target: "crdt", "error merging the updates of other peers: {cause}");
                self.reload();
                false
            }
        }
    }

    fn merge(&mut self, tips: &[Cid], repair: bool) -> Result<Done, core::Error> {
        let started = Instant::now();
        let (state, replication) = (&mut self.state, &mut self.replication);
        kv::write(&*self.kv, |transaction| {
            let mut done = Done::default();
            let (mut events, mut is_full) = (VecDeque::new(), false);
            if !tips.is_empty() {
                events.push_back(Event::Announced(tips));
            }
            if repair {
                events.push_back(Event::Repair);
            }
            loop {
                let arrival = replication.backlog.pop_front_if(|_| !is_full && !state.is_taking());
                let event = match arrival {
                    Some(Arrival::Block { cid, data }) => Event::Block { cid, data },
                    Some(Arrival::Unavailable(cid)) => Event::Unavailable(cid),
                    None => match events.pop_front() {
                        Some(event) => event,
                        None if !is_full && state.has_more() => Event::Continue,
                        None => return Ok(done),
                    },
                };
                let was_fetched = !matches!(event, Event::Unavailable(_));
                let effects = done.handle(state, event, transaction)?;
                for (cid, cause) in effects.skipped {
                    warn!(target: "crdt", "error processing new head: {cid}: {cause}");
                }
                for given_up in effects.given_up.iter().filter(|_| !was_fetched) {
                    replication.log_unavailable(given_up);
                }
                for fetch in effects.fetch {
                    match replication.fetcher.take_ahead(&fetch.cid) {
                        Some(data) => replication.backlog.push_front(Arrival::Block { cid: fetch.cid, data }),
                        None => replication.want(fetch),
                    }
                }
                is_full = started.elapsed() > MAX_ROUND
                    || done.stored.len() >= MAX_ROUND_NODES
                    || done.changes.len() >= MAX_ROUND_CHANGES;
            }
        })
    }

    /// Tracks the current synchronization, and logs a summary when a long one has finished.
    fn log_sync(&mut self, done: &Done) {
        let (n_merged, since) = self.replication.sync.unwrap_or_else(|| (0, Instant::now()));
        let n_merged = n_merged + done.stored.len();
        let is_through = self.state.n_unfinished() == self.state.n_stalled() && !self.state.has_more();
        if !is_through && n_merged > 0 {
            self.replication.sync = Some((n_merged, since));
            return;
        }
        self.replication.sync = None;
        if !self.state.is_walking() {
            // All walks are finished, so the source peers of the announced heads are no longer needed.
            self.replication.forget_holders();
        }
        let took = since.elapsed();
        if took >= LONG_SYNC {
            let height = self.state.heads().max_height();
            info!(target: "crdt", "merged {n_merged} nodes of other peers in {took:.1?}. Current max-height: {height}");
        }
    }
}

/// Normalizes the CID of a DAG node. Other peers may announce the same multihash with another CID version or codec.
fn node_id(cid: &Cid) -> Cid {
    crdt_pb::cid_of_multihash(&cid.hash().to_bytes()).unwrap_or(*cid)
}
