//! The worker's part in what others write: announced heads, fetched nodes, repair.
//!
//! Each round is one transaction: the heads that were announced, the nodes that have come, and what the walk can do
//! with both. A node that came ahead is merged in the same round as the one that names it.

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

/// Longest round, so that local writes need not wait longer than that.
const MAX_ROUND: Duration = Duration::from_millis(100);

/// Most nodes merged in a round.
const MAX_ROUND_NODES: usize = 2048;

/// Changes after which a round merges no further node: they are in memory until it is committed.
const MAX_ROUND_CHANGES: usize = 4096;

/// Heads whose holders are remembered; the walks of older ones ask everyone.
const MAX_HOLDERS: usize = 4096;

/// Heads of late that are sent to those we fetch from.
const MAX_RECENT: usize = 128;

/// How long nothing more is logged of a peer that announced what no peer serves.
const LOG_AGAIN_AFTER: Duration = Duration::from_secs(600);

/// Peers of which that is remembered.
const MAX_LOGGED: usize = 1024;

/// A synchronisation that took so long is worth a line in the log.
const LONG_SYNC: Duration = Duration::from_secs(1);

/// Pause after the store refused a round.
pub(super) const STORE_PAUSE: Duration = Duration::from_secs(5);

/// What the worker keeps for the walks of others' heads.
pub(super) struct Replication {
    pub(super) fetcher: Arc<Fetcher>,
    pub(super) recent: Arc<Recent>,
    /// What has arrived and did not fit into a round. No more is taken in until this is merged.
    pub(super) backlog: VecDeque<Arrival>,
    /// Who may have what lies beneath an announced head.
    holders: HashMap<Cid, Vec<PeerId>>,
    holders_order: VecDeque<Cid>,
    /// The Go members, which may have blocks that were compacted here.
    pub(super) go_peers: Vec<PeerId>,
    /// When a peer's heads were last logged as unavailable.
    logged: HashMap<Option<PeerId>, Instant>,
    /// Nodes merged since the walks were last idle, and since when.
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

    /// Whether a failure of what a peer announced is news.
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

/// Heads of now and of late: what is above them is all that is worth sending to us.
pub(super) struct Recent {
    db: Db,
    /// Taken by the worker after a commit and by fetches; no await inside.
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

/// What happened elsewhere since the last round.
#[derive(Default)]
pub(super) struct News {
    pub(super) announced: Vec<Announced>,
    pub(super) arrivals: Vec<Arrival>,
    pub(super) repair: bool,
    /// Of the set of another peer; taken out before the rest is looked at.
    pub(super) part: Option<Part>,
}

impl News {
    pub(super) fn is_empty(&self) -> bool {
        self.announced.is_empty() && self.arrivals.is_empty() && !self.repair
    }
}

impl Worker {
    /// One round. False where the store refused it.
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

    /// Logs what a longer synchronisation has brought, once, when it is through.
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
            // nothing is left to fetch beneath any of them
            self.replication.forget_holders();
        }
        let took = since.elapsed();
        if took >= LONG_SYNC {
            let height = self.state.heads().max_height();
            info!(target: "crdt", "merged {n_merged} nodes of other peers in {took:.1?}. Current max-height: {height}");
        }
    }
}

/// The CID under which the DAG knows a node; others may announce its multihash in another dress.
fn node_id(cid: &Cid) -> Cid {
    crdt_pb::cid_of_multihash(&cid.hash().to_bytes()).unwrap_or(*cid)
}
