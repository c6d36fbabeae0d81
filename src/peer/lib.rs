//! The cluster peer: a facade over the components that serve requests and run background jobs.
//!
//! [`Cluster`] implements `ClusterApi` for the HTTP APIs and the other clients in this process. It
//! stores no pins itself: the consensus owns the pinset, the tracker owns the pin operations, and
//! the monitor owns the metrics. This crate uses the consensus only through the `Consensus` trait,
//! and the IPFS daemon only through Kubo's RPC API. The crates [`members`] and [`placement`] know
//! who is a member, and which members hold a pin.
//!
//! `wiring.rs` builds the components in dependency order. Each holds only the handles that it
//! needs, and none refers back to [`Cluster`].
//!
//! | Module | Subject |
//! | --- | --- |
//! | `api`, `rpc_handler` | The entrances: requests of clients, and calls of other peers. |
//! | `own` | The view of a token with the scope `own`: only its own claims. |
//! | `quotas`, `usage` | The limits of guests, and the report of what takes the space. |
//! | `writes` | The one path by which a request changes a pin. |
//! | `acknowledgement` | The wait for a second machine before the response to a write. |
//! | `pins` | Reading and allocating pins; shards, replica counts and backups. |
//! | `jobs` | Pinset events, conflicts, expiry, shard upkeep, successors and undo. |
//! | `names` | Published names: their versions, switches, rollbacks and sources. |
//! | `files` | The sizes, kinds and file names of pins. |
//! | `archive` | The record of archive runs, and the settings that an archive cannot restore. |
//! | `uploads` | Importing content, and sending its blocks to the daemons. |
//! | `ipfs` | The members' daemons: queries, connections, repositories, orphans, GC locks, temporary pins and MFS. |
//! | `membership` | Joining, removing and calling members; pings, metrics and alerts. |
//! | `reports`, `health` | Statuses, audits, diagnostics and the health summary. |
//! | `transfers` | The limits on the streams to other peers that clients keep open. |
//! | [`tokens`] | Scoped tokens, and their exchange between the members. |
//! | `links` | Links that share one file or directory, each through a token. |
//! | [`informer`], [`memory`] | The metrics that this peer publishes, and its memory budget. |
//! | `feed` | The event log. |
//! | `lifecycle`, `readiness` | Startup, self-initiated shutdown and the readiness probe. |
//! | `wiring`, `handles`, `parts` | Building the components, what they share, and what the program adds later. |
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
//! - No blocking lock is held across an await. The asynchronous lock of a CID is held for a whole
//!   write.
//! - A slow, offline or malicious member affects only its own row of a response. The data collected
//!   from other members is bounded, and a response does not wait for a member whose pings have
//!   stopped.
//! - Error messages that a client can see match those of the Go implementation.

mod acknowledgement;
mod api;
mod archive;
mod feed;
mod file_info;
mod folders;
mod handles;
mod health;
pub mod informer;
mod ipfs;
mod jobs;
mod lifecycle;
mod links;
mod membership;
pub mod memory;
mod names;
mod own;
mod parts;
mod pins;
mod quotas;
mod readiness;
mod reports;
mod rpc_handler;
mod storage_probe;
pub mod tokens;
mod transfers;
mod uploads;
mod usage;
mod wiring;
mod writes;

use std::sync::Arc;

use base::task::Tasks;
use cluster_api::{Error, Items};
use cluster_config as config;
use cluster_types::{Alert, Cid, Multiaddr, Party, PeerId, Pin, Privacy, Token};
use members::Contacts;
use net::monitor::Monitor;
use net::rpc::RpcStream;
use net::{SharedNetwork, rpc};
use parking_lot::Mutex;
use state::consensus::{Consensus, PinsetEvent};
use store::Storage;
use tokio::sync::mpsc;
use tracker::Tracker;

pub use self::health::diagnosis::problem_codes;
pub use self::jobs::undo::{TrashedDag, provisional_pins_of, trash_of, upload_forecast_of};
pub use self::links::ShareAddresses;
pub use self::names::PublishedNames;
pub use self::parts::Parts;
use self::wiring::Components;
use crate::informer::Informer;
use crate::memory::Memory;
use crate::tokens::Tokens;

/// The version reported by `/version`, `id` and the `Server` header. Clients and other peers
/// compare it with their own.
pub const VERSION: &str = "1.1.6";

/// The error that a follower returns for every write. Go: `cluster.go`.
const FOLLOWER: &str =
    "this peer is configured to be in follower mode. Write operations are disabled";

/// Memory reserved for one streamed list response, regardless of its length.
const LIST_BYTES: u64 = 8 << 20;

/// The memory for list responses if no `memory_limit` is set.
const DEFAULT_LIST_MEMORY_BYTES: u64 = 64 * LIST_BYTES;

/// The reason why a peer shuts itself down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The peer did not join its cluster in time.
    NotReady,
    /// The peer was removed from the cluster.
    Removed,
}

/// The startup stage of a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The peer is waiting for its consensus to become ready.
    Joining,
    /// The peer is waiting for its IPFS daemon.
    Daemon,
    /// The peer has started and runs its periodic jobs.
    Ready,
}

/// The configuration and dependencies of a peer, whose RPC streams have the type `S`.
pub struct PeerArgs<S> {
    /// The `cluster` section of the configuration.
    pub config: config::Cluster,
    /// The settings for undoing removals.
    pub undo: config::Undo,
    /// The peers that the configuration and the peerstore file name.
    pub contacts: Contacts,
    /// Names of the metrics used for allocation, from `allocator.balanced.allocate_by`.
    pub allocate_by: Vec<String>,
    /// Delay after startup before the IPFS daemon is connected to the members' daemons. Zero
    /// disables this.
    pub connect_swarms_delay: std::time::Duration,
    /// The peer's database, which stores the known members and the event log.
    pub db: Arc<dyn Storage>,
    /// The consensus that replicates the pinset.
    pub consensus: Arc<dyn Consensus>,
    /// Changes of the pinset, in the order they were applied.
    pub events: mpsc::Receiver<PinsetEvent>,
    /// The libp2p network that connects the cluster peers.
    pub network: SharedNetwork,
    /// The client of this peer's IPFS daemon.
    pub ipfs: kubo::Client,
    /// The tracker that applies the pinset to this peer's IPFS daemon.
    pub tracker: Tracker,
    /// The monitor that holds the metrics of all peers.
    pub monitor: Monitor,
    /// The monitor's alerts about expired metrics.
    pub alerts: mpsc::Receiver<Alert>,
    /// The sources of the metrics that this peer publishes.
    pub informers: Vec<Informer>,
    /// The last known identity of the IPFS daemon, which is refreshed whenever this peer sends a
    /// ping.
    pub daemon_seen: DaemonSeen,
    /// The memory budget for uploads and list responses.
    pub memory: Memory,
    /// Incoming RPC streams from other peers.
    pub calls: mpsc::Receiver<(PeerId, S)>,
    /// RPC methods that no other peer may call, even a trusted one, in addition to the methods that
    /// are never served.
    pub closed: &'static [rpc::Call],
    /// The task group in which the peer's background tasks run.
    pub tasks: Tasks,
}

/// The last known identity of this peer's IPFS daemon. It is shared with the tracker, which
/// includes it in pin statuses.
#[derive(Clone, Default)]
pub struct DaemonSeen {
    /// The daemon's id and addresses. The ping job writes them, and the lock is held only to copy
    /// them.
    seen: Arc<Mutex<(Option<PeerId>, Vec<Multiaddr>)>>,
    privacy: Privacy,
}

impl DaemonSeen {
    /// Creates the record of a daemon whose privacy is known from the configuration.
    pub fn with_privacy(privacy: Privacy) -> Self {
        Self {
            privacy,
            ..Self::default()
        }
    }

    /// Returns the daemon's id and announced addresses. Both are empty until the daemon has
    /// responded once.
    pub fn get(&self) -> (Option<PeerId>, Vec<Multiaddr>) {
        self.seen.lock().clone()
    }

    fn set(&self, id: PeerId, addresses: Vec<Multiaddr>) {
        *self.seen.lock() = (Some(id), addresses);
    }
}

/// A handle to a running peer. Clones refer to the same peer.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Components>,
    /// The scoped token on whose behalf this handle makes requests, if any.
    caller: Option<Arc<Token>>,
    /// The party whose claims these requests change.
    party: Party,
    /// The names that the caller's token is limited to publishing.
    publishable: Vec<String>,
    /// Whether the caller's token has the scope `own`.
    is_own_only: bool,
    /// What the caller's token shares, if it is a link.
    link: Option<Arc<links::OpenShare>>,
}

impl Cluster {
    /// Starts a peer. It serves calls immediately and becomes ready in the background.
    pub fn start<S: Into<Box<dyn RpcStream>> + Send + 'static>(args: PeerArgs<S>) -> Self {
        Self::of(Arc::new(Components::start(args)))
    }

    /// Returns a handle that acts for the cluster's users.
    fn of(inner: Arc<Components>) -> Self {
        Self {
            inner,
            caller: None,
            party: Party::users(),
            publishable: Vec::new(),
            is_own_only: false,
            link: None,
        }
    }

    /// Joins a cluster through each of the addresses in turn, in the background. Failures are
    /// logged. They are retried only while this peer is not a member of any cluster.
    pub fn join_in_background(&self, addrs: Vec<Multiaddr>) {
        self.inner.joiner.join_in_background(addrs);
    }

    /// Returns the list of members.
    pub fn membership(&self) -> &Arc<members::Membership> {
        self.inner.placement.membership()
    }

    /// Ends all event streams, so that the HTTP servers do not wait for them during shutdown.
    pub fn end_feeds(&self) {
        self.inner.feed.close();
    }

    /// Waits until the peer is ready. This never resolves if the IPFS daemon never responds.
    pub async fn ready(&self) {
        let mut stage = self.inner.lifecycle.stage();
        // The wait cannot fail, because `self` keeps the sender alive.
        let _ = stage.wait_for(|stage| *stage == Stage::Ready).await;
    }

    /// Whether the peer has become ready.
    pub fn is_ready(&self) -> bool {
        self.stage() == Stage::Ready
    }

    /// Returns the peer's startup stage.
    pub fn stage(&self) -> Stage {
        *self.inner.lifecycle.stage().borrow()
    }

    /// Waits until the peer must shut itself down, and returns the reason.
    pub async fn ended(&self) -> End {
        let mut end = self.inner.lifecycle.end();
        // The wait cannot fail, because `self` keeps the sender alive.
        let ended = end.wait_for(Option::is_some).await;
        ended.ok().and_then(|end| *end).unwrap_or(End::Removed)
    }

    /// Returns the reason why the peer must shut itself down, if there is one.
    pub fn end(&self) -> Option<End> {
        *self.inner.lifecycle.end().borrow()
    }

    /// Has the embedded node serve the reads that the proxy would pass to another member, so that
    /// its denylists apply. Returns the supplier of the members' blocks for those reads, which does
    /// not keep the peer alive. Only the first call has an effect.
    pub fn relay_reads_through(&self, node: kubo::Client) -> ipld::read::NewBlockSource {
        self.inner.content.relay_through(node)
    }

    /// Fails if a drain or a maintenance of `peer` would have no effect, because nobody trusts this
    /// peer. The members still believe what it says about itself.
    async fn refuse_ignored_directive(&self, peer: &str) -> cluster_api::Result<()> {
        let own = self.inner.peer;
        let membership = self.inner.placement.membership();
        if !cluster_api::ClusterApi::is_untrusted(self)
            || membership.member_named(peer).await? == own
        {
            return Ok(());
        }

        Err(cluster_api::Error::forbidden(format!(
            "no connected member trusts this peer, so they ignore its changes; use a trusted \
             peer, or add {own} to their consensus.crdt.trusted_peers"
        )))
    }

    /// Lists the pins outside the pinset that a member has adopted. An unknown member has none.
    fn adopted_pins_at_risk(&self, peer: String) -> cluster_api::Items<cluster_types::PinAtRisk> {
        let inner = Arc::clone(&self.inner);
        let listed = async move {
            let rows = match inner.placement.peers().known_member(&peer).await {
                Ok(peer) => inner.health.adopted_by(peer).await,
                Err(_) => Vec::new(),
            };
            futures::stream::iter(rows.into_iter().map(Ok))
        };
        Box::pin(futures::FutureExt::flatten_stream(listed))
    }

    /// Makes the health summary warn while pins of a list that `adopt` has written are not in the
    /// pinset.
    pub fn watch_adopted_pins(&self, list: std::path::PathBuf) {
        self.inner.health.watch_adopted_pins(list);
    }

    /// Returns a function that names the IPFS nodes of the other members to which a pin is
    /// allocated. The function does not keep the peer alive.
    pub fn holders(&self) -> impl Fn(&Cid) -> Vec<PeerId> + Send + Sync + use<> {
        let members = Arc::downgrade(&self.inner.members);
        move |cid| {
            members
                .upgrade()
                .map(|members| members.daemons_holding(cid))
                .unwrap_or_default()
        }
    }

    /// Returns a function that lists each other online member with its daemon, and whether it is
    /// trusted. It does not keep the peer alive.
    pub fn daemons_by_member(
        &self,
    ) -> impl Fn() -> Vec<(PeerId, net::Contact, bool)> + Send + Sync + use<> {
        let members = Arc::downgrade(&self.inner.members);
        move || {
            members
                .upgrade()
                .map(|members| members.daemons_by_member())
                .unwrap_or_default()
        }
    }

    /// Returns a function that looks a CID up in the local pinset. It does not keep the peer alive.
    pub fn pin_lookup(&self) -> impl Fn(&Cid) -> Result<Option<Pin>, String> + Send + Sync + use<> {
        let consensus = Arc::downgrade(&self.inner.consensus);
        move |cid| {
            let consensus = consensus.upgrade().ok_or("the cluster peer has stopped")?;
            consensus
                .pinset()
                .get(cid)
                .map_err(|cause| cause.to_string())
        }
    }

    /// Returns a function that prepares a garbage collection of the embedded node, or says why it
    /// is not safe. Its argument is how long it may wait, and its result the incomplete DAGs that
    /// the node must spare. It does not keep the peer alive.
    pub fn collection_gate(
        &self,
    ) -> impl Fn(
        std::time::Duration,
    ) -> futures::future::BoxFuture<'static, Result<Vec<cluster_types::Cid>, String>>
    + Send
    + Sync
    + use<> {
        let gate = Arc::downgrade(&self.inner.repos.gate);
        move |timeout| {
            let gate = gate.upgrade();
            Box::pin(async move {
                let gate = gate.ok_or_else(|| "the cluster peer has stopped".to_owned())?;
                let passed = gate.pass_for_node(timeout).await;
                passed.map_err(|cause| cause.message)
            })
        }
    }

    fn token_registry(&self) -> Result<&Tokens, Error> {
        self.inner
            .tokens
            .get()
            .ok_or_else(|| Error::internal("scoped tokens are not offered by this peer"))
    }

    /// Makes each write of a client wait until a second machine has it.
    pub fn wait_for_second_machine(&self) {
        self.inner.writer.acknowledger.require_second_machine();
    }

    /// Switches to the proxy's `kubo` mode, in which the root of the daemon's MFS is kept pinned in
    /// the cluster.
    pub fn replicate_mfs(&self) {
        self.inner
            .writer
            .protector
            .is_kubo_mode
            .store(true, std::sync::atomic::Ordering::Relaxed);
        let cluster = self.clone();
        self.inner.mfs.start(async move { cluster.ready().await });
    }

    /// Keeps the IPNS records of the configured keys pointing at the current versions of their
    /// names.
    pub fn publish_ipns(&self, config: &config::Names) {
        if !config.ipns_keys.is_empty() {
            self.inner
                .ipns
                .start(config, &self.published_names().subscribe());
        }
    }

    /// Returns the id of this peer.
    pub fn peer(&self) -> PeerId {
        self.inner.peer
    }
}

/// Returns an error if this peer is a follower, which must not write.
fn refuse_follower(config: &config::Cluster) -> Result<(), Error> {
    if config.follower_mode {
        Err(Error::internal(FOLLOWER))
    } else {
        Ok(())
    }
}

/// Builds a stream once `n_bytes` of `memory` are available, and keeps them reserved until the
/// stream ends.
fn with_memory<T: Send + 'static>(
    memory: &Memory,
    n_bytes: u64,
    make: impl FnOnce() -> Items<T> + Send + 'static,
) -> Items<T> {
    let memory = memory.clone();
    transfers::with_share(async move { memory.take(n_bytes).await }, make)
}

/// Converts an error of a lower layer into an internal API error with the same message.
pub(crate) fn internal_error(error: impl std::fmt::Display) -> Error {
    Error::internal(error.to_string())
}
