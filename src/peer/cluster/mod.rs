//! The cluster peer: a facade over the components that serve requests and run background jobs.
//!
//! [`Cluster`] implements `ClusterApi` for the HTTP APIs and the other clients in this process. It stores no pins itself:
//! the consensus owns the pinset, the tracker owns the pin operations, and the monitor owns the metrics.
//!
//! `wiring.rs` builds the components. Each holds only the handles that it needs. A component may use the components above
//! it in this table, and none refers back to [`Cluster`].
//!
//! | Component | State it owns | What it does |
//! | --- | --- | --- |
//! | `Feed` | event log | Records cluster events and streams them to subscribers. |
//! | `Conflicts` | unresolved conflicts | Resolves conflicts between repairs and concurrent user writes. |
//! | `MemberClient` | none | Sends requests to members, with timeouts and limits for untrusted ones. |
//! | `PinReader` | none | Reads the pinset, with or without a read barrier. |
//! | `MetricPublisher` | informers | Publishes this peer's pings and metrics. |
//! | `PinAllocator` | inputs of recent allocations | Chooses the peers for a pin or an upload. |
//! | `ShardedPins` | none | Finds, unpins and recovers the parts of sharded pins. |
//! | `PinWriter` | none | Validates and writes pins and unpins. |
//! | `PinEditor` | none | Changes the options of a pin with a conditional write. |
//! | `BlockSender` | none | Streams the blocks of an upload to their destinations. |
//! | `Uploads` | none | Imports an upload, protects its blocks and pins its roots. |
//! | `StatusQueries` | none | Collects and merges pin statuses, and recovers pins on request. |
//! | `Orphans` | none | Lists and removes IPFS pins that are not allocated to their peer. |
//! | `Auditor` | none | Finds pins with too few or too many replicas. |
//! | `Repos` | none | Runs garbage collection on the IPFS daemons and sums their sizes. |
//! | `PeerDirectory` | none | Describes, lists and adds members, and builds the connection graph. |
//! | `PeerRemoval` | none | Removes members. |
//! | `Expiry` | none | Unpins expired pins if a quorum of members is online. |
//! | `PinsetWatch` | time of the next recover | Runs recover and expiry periodically. |
//! | `Diagnostics` | none | Reports on one CID, on the members' activity and on this peer. |
//! | `Connector` | none | Connects to other members, and connects their IPFS daemons. |
//! | `Joiner` | none | Joins a cluster through bootstrap addresses. |
//! | `TempPinReleaser` | none | Releases temporary pins that are no longer needed. |
//! | `Lifecycle` | startup stage, stop reason | Waits until the peer is ready, then starts the periodic jobs. |
//! | `Alerts` | recent alerts | Records alerts about expired metrics. |
//! | `EventDispatcher` | none | Passes pinset changes to the tracker, placement and the event log. |
//! | `Backups` | concurrency limit | Streams a consistent copy of the pinset. |
//! | `RpcHandler` | none | Serves the calls of other peers. |
//!
//! The main request paths are:
//!
//! ```text
//!   pin    ─► PinWriter ─► PinAllocator ─► Consensus::log_pin ─► PinsetEvent ─► EventDispatcher ─► Tracker
//!   status ─► StatusQueries ─► Tracker (this peer) and MemberClient (other members) ─► merge
//!   add    ─► Uploads ─► adder::import ─► BlockSender ─► IPFS daemon and other peers, then PinWriter
//! ```
//!
//! Invariants:
//! - No lock is held across an await.
//! - A slow, offline or malicious member affects only its own row of a response. The data collected from other members
//!   is bounded, and a response does not wait for a member whose pings have stopped.
//! - Error messages that a client can see match those of the Go implementation.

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
mod connector;
mod diagnostics;
mod edit;
mod events;
mod expiry;
mod feed;
mod ingest;
mod join;
mod lifecycle;
mod members;
mod merge;
mod orphans;
mod peers;
mod pinset_watch;
mod publisher;
mod reader;
mod received;
mod removal;
mod repos;
mod rpc_handler;
mod sharded;
mod status;
mod temp_pins;
mod wiring;
mod writer;

use std::sync::Arc;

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
use tokio::sync::mpsc;
use tracker::Tracker;

use self::wiring::Components;
use crate::informer::Informer;
use crate::tokens::Tokens;

/// The version that `/version`, `id` and `Server` headers give, since clients and other peers compare it.
pub const VERSION: &str = "1.1.6";

/// `cluster.go`: what a follower answers to every write.
const FOLLOWER: &str = "this peer is configured to be in follower mode. Write operations are disabled";

/// Memory of a list that is being sent, whatever its length.
const LIST_BYTES: u64 = 8 << 20;

/// Lists that are sent at a time if there is no `memory_limit`. Each can hold a stream to every other member.
const MAX_LISTS: u64 = 64;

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
    inner: Arc<Components>,
    /// The scoped token for which this handle acts.
    caller: Option<Arc<Token>>,
}

impl Cluster {
    /// Starts the peer's own work. It becomes ready in the background; calls are served at once.
    pub fn start(args: ClusterArgs) -> Self {
        Self { inner: Arc::new(Components::start(args)), caller: None }
    }

    /// Joins a cluster through each of the addresses in turn, in the background. Failures are logged. They are retried
    /// only while this peer is not a member of any cluster.
    pub fn join_in_background(&self, addrs: Vec<Multiaddr>) {
        self.inner.joiner.join_in_background(addrs);
    }

    /// Ends the answers that go on for as long as the peer runs: the servers need not wait for them.
    pub fn end_feeds(&self) {
        self.inner.feed.close();
    }

    /// Resolves when the peer has become ready; never, where its daemon never answers.
    pub async fn ready(&self) {
        let mut stage = self.inner.lifecycle.stage();
        // the sender lives in `inner`, which `self` holds
        let _ = stage.wait_for(|stage| *stage == Stage::Ready).await;
    }

    /// Whether the peer has become ready.
    pub fn is_ready(&self) -> bool {
        self.stage() == Stage::Ready
    }

    /// How far the peer's start is.
    pub fn stage(&self) -> Stage {
        *self.inner.lifecycle.stage().borrow()
    }

    /// Resolves when the peer has to stop by itself.
    pub async fn ended(&self) -> End {
        let mut end = self.inner.lifecycle.end();
        // the sender lives in `inner`, which `self` holds
        let ended = end.wait_for(Option::is_some).await;
        ended.ok().and_then(|end| *end).unwrap_or(End::Removed)
    }

    /// Why the peer has to stop by itself, if it has.
    pub fn end(&self) -> Option<End> {
        *self.inner.lifecycle.end().borrow()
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
}

/// Returns an error if this peer is a follower, which must not write.
fn refuse_follower(config: &config::Cluster) -> Result<(), Error> {
    if config.follower_mode { Err(Error::internal(FOLLOWER)) } else { Ok(()) }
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
