//! Bookkeeping for replication: which peers have which DAG heads, and which fetched DAG nodes wait
//! to be merged.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::{Cid, PeerId};
use parking_lot::Mutex;
use store::{Db, blocks, kv};
use tracing::{debug, error};

use super::core::{self, Fetch, Heads};
use super::fetch::{Arrival, FETCH_TIMEOUT, Fetcher, LocalDag, Want};
use super::inbox::Announced;
use super::snapshot::install::WorkerRequest;

/// Maximum number of heads whose source peers are remembered. Fetches for older heads ask all
/// peers.
const MAX_HOLDERS: usize = 4096;

/// Maximum number of recent heads that a request for DAG nodes lists as already known.
const MAX_RECENT: usize = 128;

/// A walk's first requests ask for nothing below the local heads, because concurrent writers leave
/// only small gaps there. Each further request goes this many times deeper than the one before.
const N_SHALLOW_REQUESTS: u32 = 4;
const DEPTH_GROWTH: u64 = 4;

/// Minimum interval between error logs about unavailable DAG nodes that the same peer announced.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Maximum number of peers for which the time of the last error log is remembered.
const MAX_LOGGED: usize = 1024;

/// Delay before the merging of other peers' DAG nodes resumes after a database transaction has
/// failed.
pub(super) const STORE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The state for fetching and merging the DAG nodes of other peers.
pub(super) struct Replication {
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) recent: Arc<RecentHeads>,
    /// Fetch results that did not fit into the last merge transaction. No further results are
    /// accepted until these are merged.
    pub(super) backlog: VecDeque<Arrival>,
    /// For each announced head, the peers that probably have the head and its ancestors.
    holders: HashMap<Cid, Vec<PeerId>>,
    holders_order: VecDeque<Cid>,
    /// For each announced head, the number of requests that its walk has made.
    n_requests: HashMap<Cid, u32>,
    /// The Go members, which may still have blocks that this peer has compacted.
    pub(super) go_peers: Vec<PeerId>,
    /// For each announcing peer, when an unavailable DAG node was last logged.
    logged: HashMap<Option<PeerId>, Instant>,
    /// The number of DAG nodes merged since this peer began catching up with other peers, and the
    /// time at which it began.
    pub(super) sync: Option<(usize, Instant)>,
}

impl Replication {
    pub(super) fn new(fetcher: Arc<Fetcher>, recent: Arc<RecentHeads>) -> Self {
        Self {
            fetcher,
            recent,
            backlog: VecDeque::new(),
            holders: HashMap::new(),
            holders_order: VecDeque::new(),
            n_requests: HashMap::new(),
            go_peers: Vec::new(),
            logged: HashMap::new(),
            sync: None,
        }
    }

    pub(super) fn forget_holders(&mut self) {
        self.holders = HashMap::new();
        self.holders_order = VecDeque::new();
        self.n_requests = HashMap::new();
    }

    pub(super) fn remember(&mut self, announced: Announced) {
        let Announced { head, holders } = announced;
        let was_known = self.holders.insert(head, holders).is_some();
        if was_known {
            return;
        }

        self.holders_order.push_back(head);
        if self.holders_order.len() > MAX_HOLDERS
            && let Some(oldest) = self.holders_order.pop_front()
        {
            self.holders.remove(&oldest);
        }
    }

    /// Rate-limits error logs about unavailable DAG nodes. Returns whether to log an error for this
    /// announcing peer.
    fn should_log(&mut self, announced_by: Option<PeerId>) -> bool {
        let now = Instant::now();
        self.logged
            .retain(|_, at| now.duration_since(*at) < LOG_AGAIN_AFTER);

        if self.logged.len() >= MAX_LOGGED || self.logged.contains_key(&announced_by) {
            return false;
        }
        self.logged.insert(announced_by, now);
        true
    }

    pub(super) fn log_unavailable(&mut self, given_up: &Fetch) {
        let Fetch { cid, tip } = given_up;
        let peer = self
            .holders
            .get(tip)
            .and_then(|holders| holders.first())
            .copied();
        let announced_by = peer.map_or_else(|| "another peer".to_owned(), |peer| peer.to_string());

        if !self.should_log(peer) {
            debug!(target: "crdt", %cid, announced_by, "served by nobody");
        } else if cid == tip {
            error!(
                target: "crdt",
                "error processing new head: nobody served {cid}, announced by {announced_by}, \
                 within {FETCH_TIMEOUT:?}; it is taken up when it is announced again"
            );
        } else {
            error!(
                target: "crdt",
                "error processing new head: nobody served {cid}, which lies beneath {tip}, \
                 announced by {announced_by}, within {FETCH_TIMEOUT:?}; it is looked for again \
                 later"
            );
        }
    }

    /// Counts a request of the walk from `tip`, and returns how many heights it should cover.
    fn next_depth(&mut self, tip: Cid) -> u64 {
        if self.n_requests.len() >= MAX_HOLDERS {
            self.n_requests.clear();
        }

        let n_requests = self.n_requests.entry(tip).or_default();
        *n_requests = n_requests.saturating_add(1);
        match n_requests.saturating_sub(N_SHALLOW_REQUESTS) {
            0 => 0,
            n_deep => DEPTH_GROWTH.saturating_pow(n_deep),
        }
    }

    pub(super) fn want(&mut self, fetch: Fetch, state: &core::State) {
        let heights = state.unmerged_heights(&fetch, self.next_depth(fetch.tip));
        let likely = match self.holders.get(&fetch.tip) {
            Some(holders) => holders.clone(),
            None if fetch.tip == core::reconcile_tip() => self.go_peers.clone(),
            None => Vec::new(),
        };
        self.fetcher.want(Want {
            cid: fetch.cid,
            likely,
            heights,
        });
    }
}

/// The current and recent heads. Other peers only need to send the DAG nodes that are newer than
/// these.
pub(super) struct RecentHeads {
    db: Db,
    /// The heads with their heights. Locked when DAG nodes are requested and after each commit;
    /// never held across an await.
    heads: Mutex<VecDeque<(Cid, u64)>>,
}

impl RecentHeads {
    pub(super) fn new(db: Db) -> Self {
        Self {
            db,
            heads: Mutex::default(),
        }
    }

    pub(super) fn add(&self, heads: &Heads) {
        let mut recent = self.heads.lock();
        recent.retain(|(head, _)| !heads.contains(head));
        recent.extend(heads.heights());

        let excess = recent.len().saturating_sub(MAX_RECENT);
        recent.drain(..excess);
    }
}

impl LocalDag for RecentHeads {
    fn have(&self, heights: Range<u64>) -> Vec<Cid> {
        let recent = self.heads.lock();
        recent
            .iter()
            .rev()
            .filter(|(_, height)| heights.contains(height))
            .map(|(head, _)| *head)
            .collect()
    }

    fn is_processed(&self, cid: &Cid) -> bool {
        let read = kv::read(&self.db, |view| core::is_merged(&blocks::key(cid), view));
        read.unwrap_or(false)
    }
}

/// The announcements, fetch results and other replication input that have arrived since the last
/// merge transaction.
#[derive(Default)]
pub(super) struct RemoteInput {
    pub(super) announced: Vec<Announced>,
    pub(super) arrivals: Vec<Arrival>,
    pub(super) repair: bool,
    /// The next step of a snapshot transfer. It is handled before announcements and fetch results.
    pub(super) part: Option<WorkerRequest>,
}

impl RemoteInput {
    pub(super) fn is_empty(&self) -> bool {
        self.announced.is_empty() && self.arrivals.is_empty() && !self.repair
    }
}
