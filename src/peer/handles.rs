//! The settings and shared handles that the components of a peer are built from.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use cluster_config as config;
use cluster_types::PeerId;
use members::PinsetSync;
use net::monitor::Monitor;
use net::{SharedNetwork, rpc};
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracker::Tracker;

use super::DaemonSeen;
use super::feed::Feed;
use super::hooks::WeakHooks;
use super::quotas::Quotas;
use super::transfers::Transfers;
use super::writes::pending::PendingWrites;
use crate::memory::Memory;
use crate::tokens::Tokens;

/// Settings and shared handles from which each component's constructor clones what it needs.
pub(crate) struct Handles {
    pub(super) peer: PeerId,
    pub(super) config: Arc<config::Cluster>,
    pub(super) allocate_by: Vec<String>,
    pub(super) connect_swarms_delay: Duration,
    pub(super) consensus: Arc<dyn Consensus>,
    pub(super) network: SharedNetwork,
    pub(super) rpc: rpc::Client,
    /// Takes the handlers of the calls that a component serves.
    pub(super) calls: rpc::Registry,
    pub(super) ipfs: kubo::Client,
    pub(super) hooks: WeakHooks,
    pub(super) tracker: Tracker,
    pub(super) monitor: Monitor,
    pub(super) placement: Placement,
    pub(super) sync: Arc<PinsetSync>,
    pub(super) feed: Feed,
    pub(super) pending: Arc<PendingWrites>,
    /// Notified when the local daemon should be connected to the members' daemons now, because
    /// content must move.
    pub(super) connect_daemons: Arc<Notify>,
    pub(super) daemon_seen: DaemonSeen,
    pub(super) memory: Memory,
    /// The memory budget for list responses: the peer's general budget if that is limited, and
    /// otherwise a separate fixed one.
    pub(super) list_memory: Memory,
    pub(super) transfers: Arc<Transfers>,
    /// The scoped API tokens. Set once during startup.
    pub(super) tokens: Arc<OnceLock<Tokens>>,
    pub(super) quotas: Arc<Quotas>,
    pub(super) tasks: Tasks,
}
