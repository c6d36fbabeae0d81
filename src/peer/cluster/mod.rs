//! The peer: what it does on request, and what it does by itself.
//!
//! [`Cluster`] implements `ClusterApi` for everything in this process: the HTTP APIs, the shell, the offline
//! tools. It holds no pins of its own: the pinset is the consensus's, the operations are the tracker's, the
//! metrics are the monitor's. Each call is a short path through them:
//!
//! ```text
//!   HTTP ─► api ─► pin ──► allocate ─► Consensus::log_pin ─► PinsetEvent ─► events ─► Tracker
//!                  status ──┬──────────► Tracker, for this peer
//!                           └─► rpc::Client, for the others ─► merge
//!                  add ──► adder::import ─► Host ─► blocks ─► this peer's daemon, other peers
//!   others ─► rpc::Server ─► serve
//!   jobs: pings, informers, recover, state sync, alerts, join; placement changes allocations
//! ```
//!
//! Invariants:
//! - No lock is held over an await; the few locks guard plain values.
//! - A member that is slow, gone or hostile costs its own row: what is gathered from others is bounded, and an answer
//!   does not wait for a member that shows no sign of life.
//! - Messages of errors are the reference's wherever a client can see them.

mod activity;
mod add;
mod alerts;
mod allocate;
mod api;
mod audit;
mod backup;
mod blocks;
mod callers;
mod choices;
mod conflicts;
mod differing;
mod edit;
mod events;
mod expiry;
mod feed;
mod find;
mod gc;
mod graph;
mod id;
mod ingest;
mod jobs;
mod join;
mod keepers;
mod leave;
mod members;
mod merge;
mod orphans;
mod path;
mod peers;
mod pin;
mod received;
mod recover;
mod safe_to_stop;
mod serve;
mod sharded;
mod status;
mod why;

use std::sync::{Arc, OnceLock};

use base::memory::Memory;
use base::task::Tasks;
use cluster_compat::api::{Error, Items};
use cluster_compat::config;
use cluster_compat::types::{Alert, Multiaddr, PeerId, Token};
use net::monitor::Monitor;
use net::{Network, rpc};
use parking_lot::Mutex;
use state::consensus::{Consensus, PinsetEvent};
use store::Db;
use tokio::sync::{mpsc, watch};
use tracker::Tracker;

use crate::informer::Informer;
use crate::placement::{Placement, PlacementArgs};
use crate::tokens::Tokens;

/// The version that `/version`, `id` and `Server` headers give, since clients and other peers compare it.
pub const VERSION: &str = "1.1.6";

/// `cluster.go`: what a follower answers to every write.
const FOLLOWER: &str = "this peer is configured to be in follower mode. Write operations are disabled";

/// Why a peer stops by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// It did not become part of its cluster in time.
    NotReady,
    /// It is no member any more.
    Removed,
}

/// How far the start of a peer is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It waits for its cluster.
    Joining,
    /// It waits for its daemon.
    Daemon,
    /// It works.
    Ready,
}

/// Everything a peer is built from.
pub struct ClusterArgs {
    /// The `cluster` section.
    pub config: config::Cluster,
    /// `allocator.balanced.allocate_by`.
    pub allocate_by: Vec<String>,
    /// Pause between ready and connecting the daemon with those of the members; zero is never.
    pub connect_swarms_delay: std::time::Duration,
    /// The peer's database, for the members it knows.
    pub db: Db,
    /// The agreed pinset.
    pub consensus: Arc<dyn Consensus>,
    /// Changes of the pinset, in order.
    pub events: mpsc::Receiver<PinsetEvent>,
    /// The swarm.
    pub network: Network,
    /// The daemon.
    pub ipfs: kubo::Client,
    /// This peer's pins against the pinset.
    pub tracker: Tracker,
    /// Metrics of all peers.
    pub monitor: Monitor,
    /// Alerts, as the monitor notices them.
    pub alerts: mpsc::Receiver<Alert>,
    /// What this peer reports about itself.
    pub informers: Vec<Informer>,
    /// The daemon as this peer's pings last described it.
    pub daemon_seen: DaemonSeen,
    /// What uploads and lists may take.
    pub memory: Memory,
    /// Calls of other peers, as they open their streams.
    pub calls: mpsc::Receiver<(PeerId, net::Stream)>,
    /// What no other peer may call, trusted or not, beside what is never offered.
    pub closed: &'static [rpc::Call],
    /// Owner of the periodic jobs.
    pub tasks: Tasks,
}

/// This peer's daemon as its last good ping described it; shared with the tracker, which prints it in statuses.
#[derive(Clone, Default)]
pub struct DaemonSeen {
    /// Written by the ping job, read by statuses; held for a copy only.
    seen: Arc<Mutex<(Option<PeerId>, Vec<Multiaddr>)>>,
}

impl DaemonSeen {
    /// Its id and the addresses that other peers may get; nothing before the first good ping.
    pub fn get(&self) -> (Option<PeerId>, Vec<Multiaddr>) {
        self.seen.lock().clone()
    }

    fn set(&self, id: PeerId, addresses: Vec<Multiaddr>) {
        *self.seen.lock() = (Some(id), addresses);
    }
}

/// A running peer. Clones are handles to the same one.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
    /// The scoped token for which this handle acts.
    caller: Option<Arc<Token>>,
}

struct Inner {
    config: config::Cluster,
    allocate_by: Vec<String>,
    connect_swarms_delay: std::time::Duration,
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    network: Network,
    rpc: rpc::Client,
    ipfs: kubo::Client,
    tracker: Tracker,
    monitor: Monitor,
    informers: Vec<Arc<Informer>>,
    daemon_seen: DaemonSeen,
    memory: Memory,
    /// What lists may take: `memory`, or a limit of their own if that has none.
    list_memory: Memory,
    backups: backup::Backups,
    /// Alerts by age; taken by the alert job and by the listing, for a push or a copy.
    alerts: Mutex<Vec<Alert>>,
    stage: watch::Sender<Stage>,
    end: watch::Sender<Option<End>>,
    /// Counts the rounds of informers that published: an add waits for the first.
    first_metrics: watch::Sender<u64>,
    closed: &'static [rpc::Call],
    /// By what the peers of the last pins were chosen.
    choices: choices::Choices,
    /// Who is online, and which pins are to move.
    placement: Placement,
    /// Pins whose concurrent writes are still to be resolved.
    conflicts: conflicts::Conflicts,
    /// When failed pins are tried again.
    recover_at: why::Due,
    /// What happens, for those who follow it.
    feed: feed::Feed,
    /// Where this peer's own node serves files; set once while the peer is built.
    gateways: OnceLock<Vec<Multiaddr>>,
    /// The scoped API tokens; set once while the peer is built.
    tokens: OnceLock<Tokens>,
    authors: callers::Authors,
    tasks: Tasks,
}

impl Cluster {
    /// Starts the peer's own work. It becomes ready in the background; calls are served at once.
    pub fn start(args: ClusterArgs) -> Self {
        let peer = args.network.local_peer();
        let feed = feed::Feed::start(Arc::new(args.db.clone()), &args.tasks);
        let (rpc, events) = (rpc::Client::new(args.network.clone()), feed.clone());
        let backups = backup::Backups::new(args.db.folder().to_owned());
        let placement = Placement::new(PlacementArgs {
            config: args.config.clone(),
            allocate_by: args.allocate_by.clone(),
            peer,
            db: args.db,
            consensus: Arc::clone(&args.consensus),
            monitor: args.monitor.clone(),
            rpc: rpc.clone(),
            ipfs: args.ipfs.clone(),
            tracker: args.tracker.clone(),
            events: Arc::new(move |event| events.record(event)),
            tasks: args.tasks.clone(),
        });
        let conflicts = conflicts::Conflicts::new(peer, Arc::clone(&args.consensus), placement.clone());
        let inner = Arc::new(Inner {
            peer,
            feed,
            backups,
            gateways: OnceLock::new(),
            tokens: OnceLock::new(),
            authors: callers::Authors::default(),
            placement,
            conflicts,
            config: args.config,
            allocate_by: args.allocate_by,
            connect_swarms_delay: args.connect_swarms_delay,
            consensus: args.consensus,
            rpc,
            network: args.network,
            ipfs: args.ipfs,
            tracker: args.tracker,
            monitor: args.monitor,
            informers: args.informers.into_iter().map(Arc::new).collect(),
            daemon_seen: args.daemon_seen,
            list_memory: args.memory.or_limit(api::MAX_LISTS * api::LIST_BYTES),
            memory: args.memory,
            alerts: Mutex::default(),
            stage: watch::Sender::new(Stage::Joining),
            end: watch::Sender::new(None),
            first_metrics: watch::channel(0).0,
            closed: args.closed,
            choices: choices::Choices::default(),
            recover_at: why::Due::default(),
            tasks: args.tasks,
        });
        let cluster = Self { inner, caller: None };
        cluster.record_from_now_on();
        cluster.spawn_events(args.events);
        cluster.spawn_alerts(args.alerts);
        if !cluster.inner.config.follower_mode {
            cluster.inner.conflicts.start(&cluster.inner.tasks);
        }
        cluster.spawn_ready();
        let server = rpc::Server::new(Arc::new(cluster.clone()));
        let stop = cluster.inner.tasks.token();
        cluster.inner.tasks.spawn("calls of peers", server.run(args.calls, stop));
        cluster
    }

    /// Resolves when the peer has become ready; never, where its daemon never answers.
    pub async fn ready(&self) {
        let mut stage = self.inner.stage.subscribe();
        // the sender lives in `inner`, which `self` holds
        let _ = stage.wait_for(|stage| *stage == Stage::Ready).await;
    }

    /// Whether the peer has become ready.
    pub fn is_ready(&self) -> bool {
        self.stage() == Stage::Ready
    }

    /// How far the peer's start is.
    pub fn stage(&self) -> Stage {
        *self.inner.stage.borrow()
    }

    /// Resolves when the peer has to stop by itself.
    pub async fn ended(&self) -> End {
        let mut end = self.inner.end.subscribe();
        // the sender lives in `inner`, which `self` holds
        let ended = end.wait_for(Option::is_some).await;
        ended.ok().and_then(|end| *end).unwrap_or(End::Removed)
    }

    /// Why the peer has to stop by itself, if it has.
    pub fn end(&self) -> Option<End> {
        *self.inner.end.borrow()
    }

    /// Sets where the node of this peer serves files.
    pub fn set_gateways(&self, gateways: &[Multiaddr]) {
        // it is set once
        let _ = self.inner.gateways.set(gateways.to_vec());
    }

    /// Sets the tokens that the APIs accept. The first call counts.
    pub fn set_tokens(&self, tokens: Tokens) {
        let _ = self.inner.tokens.set(tokens);
    }

    fn token_registry(&self) -> Result<&Tokens, Error> {
        self.inner.tokens.get().ok_or_else(|| Error::internal("scoped tokens are not offered by this peer"))
    }

    /// Who this peer is.
    pub fn peer(&self) -> PeerId {
        self.inner.peer
    }

    fn refuse_follower(&self) -> Result<(), Error> {
        if self.inner.config.follower_mode { Err(Error::internal(FOLLOWER)) } else { Ok(()) }
    }
}

/// Items that are made once there is memory for them, and hold it until their end.
fn within<T: Send + 'static>(
    memory: &Memory,
    n_bytes: u64,
    make: impl FnOnce() -> Items<T> + Send + 'static,
) -> Items<T> {
    let stalled =
        || Err(Error::internal("the client stopped reading while other requests were waiting for memory"));
    memory.stream(n_bytes, make, stalled)
}

/// A failure of a room below, as clients read it.
fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal(error.to_string())
}
