//! The components of a cluster peer that write pins, take uploads, watch the daemons and report.
//!
//! A [`Peer`] stores no pins itself: the consensus owns the pinset, the tracker owns the pin
//! operations, and the monitor owns the metrics. This crate uses the consensus only through the
//! `Consensus` trait, and the IPFS daemon only through Kubo's RPC API. The crates [`members`] and
//! [`placement`] know who is a member, and which members hold a pin. The crates `files` and
//! `requests` are built on this one, which reaches them only through [`Hooks`].
//!
//! `wiring.rs` builds the components in dependency order. Each holds only the handles that it
//! needs, and none refers back to [`Peer`].
//!
//! | Module | Subject |
//! | --- | --- |
//! | `rpc_handler` | Go's calls between peers. Each call of ours is in the component that serves it. |
//! | `caller`, `quotas` | On whose behalf a request is made, and the limits of guests. |
//! | `writes` | The one path by which a request changes a pin. |
//! | `acknowledgement` | The wait for a second machine before the response to a write. |
//! | `pins` | Reading and allocating pins; shards, replica counts and backups. |
//! | `jobs` | Pinset events, conflicts, expiry, shard upkeep and successors. |
//! | `file_info` | The sizes, kinds and file names of pins. |
//! | `archive` | The record of archive runs, and the settings that an archive cannot restore. |
//! | `uploads` | Importing content, and sending its blocks to the daemons. |
//! | `ipfs` | The members' daemons: queries, connections, repositories, orphans, GC locks and temporary pins. |
//! | `membership` | Joining, removing and calling members; pings, metrics and alerts. |
//! | `reports`, `health` | Statuses, audits, diagnostics and the health summary. |
//! | `transfers` | The limits on the streams to other peers that clients keep open. |
//! | [`tokens`] | Scoped tokens, and their exchange between the members. |
//! | [`informer`], [`memory`] | The metrics that this peer publishes, and its memory budget. |
//! | `feed` | The event log. |
//! | `lifecycle`, `readiness` | Startup, self-initiated shutdown and the readiness probe. |
//! | `wiring`, `handles`, `hooks` | Building the components, what they share, and what they tell the file layer. |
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

pub mod acknowledgement;
mod archive;
mod caller;
mod feed;
mod file_info;
mod handles;
pub mod health;
mod hooks;
pub mod informer;
pub mod ipfs;
pub mod jobs;
mod lifecycle;
pub mod membership;
pub mod memory;
pub mod pins;
pub mod quotas;
mod readiness;
mod reports;
mod rpc_handler;
pub mod storage_probe;
pub mod tokens;
mod transfers;
pub mod uploads;
mod wiring;
pub mod writes;

use std::sync::Arc;

use base::task::Tasks;
use cluster_api::{Error, Items};
use cluster_config as config;
use cluster_types::{Alert, Multiaddr, PeerId, Privacy};
use members::Contacts;
use net::monitor::Monitor;
use net::{SharedNetwork, rpc};
use parking_lot::Mutex;
use state::consensus::{Consensus, PinsetEvent};
use store::Storage;
use tokio::sync::mpsc;
use tracker::Tracker;

pub use self::caller::Caller;
pub use self::health::diagnosis::problem_codes;
pub use self::hooks::{FileFaults, Hooks};
pub use self::quotas::trash::{TrashedDag, trim_to_quotas};
pub use self::wiring::Peer;
use crate::informer::Informer;
use crate::memory::Memory;
use crate::tokens::Tokens;

/// The version reported by `/version`, `id` and the `Server` header. Clients and other peers
/// compare it with their own.
pub const VERSION: &str = "1.1.6";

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
    pub closed: rpc::Closed,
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

impl Peer {
    /// Returns the scoped tokens, which the program gives to the peer after its start.
    pub fn token_registry(&self) -> Result<&Tokens, Error> {
        let tokens = self.tokens.get();
        tokens.ok_or_else(|| Error::internal("scoped tokens are not offered by this peer"))
    }

    /// Builds a list response once the memory for one, `n_extra_bytes` and streams to the other
    /// members are available for it.
    pub fn list<T: Send + 'static>(
        &self,
        n_extra_bytes: u64,
        make: impl FnOnce() -> Items<T> + Send + 'static,
    ) -> Items<T> {
        let transfers = Arc::clone(&self.transfers);
        let n_bytes = LIST_BYTES + n_extra_bytes;
        with_memory(&self.list_memory, n_bytes, move || transfers.list(make))
    }
}

/// Returns an error if this peer is a follower, which must not write.
pub fn refuse_follower(config: &config::Cluster) -> Result<(), Error> {
    if config.follower_mode {
        Err(Error::follower())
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
