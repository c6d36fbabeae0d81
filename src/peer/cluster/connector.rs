//! Keeps this peer connected to the other members, and its IPFS daemon to their daemons.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::config;
use cluster_compat::types::{Id, Multiaddr, PeerId, multiaddr_peer};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use net::Network;
use net::monitor::Monitor;
use net::rpc::{Call, NOTHING};
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracing::{debug, info, warn};

use super::handles::Handles;
use super::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};
use super::peers::PeerDirectory;

/// How long a newly connected peer counts as a member before its first ping arrives. Go: `cluster.go`, `pstoreman`.
pub(super) const NEW_PEER_LIFETIME: Duration = Duration::from_secs(30);

/// Maximum number of addresses of an untrusted member's IPFS daemon that the local daemon is asked to dial.
const MAX_UNTRUSTED_ADDRESSES: usize = 32;

/// Maximum number of trusted members that are asked for the addresses of other members.
const MAX_ADDRESS_SOURCES: usize = 3;

/// Maximum number of addresses to dial when a member returns its list of peers. The remaining peers are found through
/// the DHT.
const MAX_DIALED_ADDRESSES: usize = 128;

/// Timeout for connecting to the members that one peer knows.
const CONNECT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Minimum interval between two checks that the local daemon is connected to the members' daemons.
const DAEMON_CHECK_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of members whose daemons are dialled at the same time.
const MAX_CONCURRENT_DAEMON_DIALS: usize = 8;

/// Opens connections to other members, and between the members' IPFS daemons.
pub(super) struct Connector {
    peer: PeerId,
    config: Arc<config::Cluster>,
    connect_swarms_delay: Duration,
    consensus: Arc<dyn Consensus>,
    network: Network,
    ipfs: kubo::Client,
    monitor: Monitor,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
    directory: Arc<PeerDirectory>,
}

impl Connector {
    pub(super) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        directory: &Arc<PeerDirectory>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            connect_swarms_delay: handles.connect_swarms_delay,
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            ipfs: handles.ipfs.clone(),
            monitor: handles.monitor.clone(),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
            directory: Arc::clone(directory),
        })
    }

    pub(super) fn low_water(&self) -> usize {
        usize::try_from(self.config.connection_manager.low_water).unwrap_or(0)
    }

    /// Dials known peers until there are `wanted` connections. Newly connected peers count as members immediately.
    pub(super) async fn connect_to_known_peers(&self, wanted: usize) {
        match self.network.bootstrap(wanted).await {
            Ok(dialed) => {
                for peer in dialed {
                    info!(target: "cluster", "reconnected to {peer}");
                    self.monitor.assume_alive(peer, NEW_PEER_LIFETIME);
                }
            }
            Err(cause) => warn!(target: "cluster", "connecting to known peers: {cause}"),
        }
    }

    /// Connects to all members that `peer` knows. Otherwise two peers that joined through the same member could not
    /// reach each other until the DHT finds them, and the Raft leader could not reach the peer that it is adding.
    pub(super) async fn connect_to_members_of(&self, peer: PeerId) {
        self.connect_via(peer, |_| true).await;
    }

    /// Connects to members whose addresses are unknown, by asking connected members for them. Two peers that joined at
    /// the same time do not know each other's addresses.
    pub(super) async fn connect_to_missing(&self) {
        let connected = self.network.connected_peers();
        let members = self.consensus.peers().await.unwrap_or_default();
        let (known, missing): (Vec<PeerId>, Vec<PeerId>) = members
            .into_iter()
            .filter(|member| *member != self.peer)
            .partition(|member| connected.contains(member));
        let is_unknown = |member: &PeerId| self.network.addrs_of(&[*member]).is_empty();
        let missing: Vec<PeerId> = missing.into_iter().filter(is_unknown).collect();
        if missing.is_empty() {
            return;
        }
        for member in
            known.into_iter().filter(|member| self.consensus.is_trusted(member)).take(MAX_ADDRESS_SOURCES)
        {
            self.connect_via(member, |addr| multiaddr_peer(addr).is_some_and(|peer| missing.contains(&peer)))
                .await;
        }
    }

    /// Asks `peer` for the addresses of its members and connects to those that pass the `wanted` filter.
    async fn connect_via(&self, peer: PeerId, wanted: impl Fn(&Multiaddr) -> bool) {
        let dialed = async {
            let members = self.request_id(peer).await?;
            let known = members.cluster_peers_addresses.unwrap_or_default();
            let dialed = stream::iter(known.into_iter().filter(wanted)).take(MAX_DIALED_ADDRESSES).map(
                |addr| async move {
                    let member = self.network.import_addr(&addr).await.ok()?;
                    self.members.request(member, Call::Id, NOTHING, Some(REQUEST_TIMEOUT)).await.ok()
                },
            );
            Some(dialed.buffer_unordered(MAX_CONCURRENT_REQUESTS).count().await)
        };
        // A timeout is not an error, because the remaining members can still connect to this peer themselves.
        let _ = tokio::time::timeout(CONNECT_TIMEOUT, dialed).await;
    }

    /// Requests a peer's description of itself, which includes the members that it knows.
    async fn request_id(&self, peer: PeerId) -> Option<Id> {
        let reply = self.members.request(peer, Call::Id, NOTHING, Some(REQUEST_TIMEOUT)).await.ok()?;
        wire::id::decode(&reply).ok()
    }

    /// Connects the local IPFS daemon to the members' daemons after `connect_swarms_delay`, and whenever content must
    /// move between them. A zero delay disables both.
    pub(super) fn spawn_connect_swarms(self: &Arc<Self>) {
        let (this, delay) = (Arc::clone(self), self.connect_swarms_delay);
        if delay.is_zero() {
            return;
        }
        self.connect_swarms_after(delay);
        self.tasks.spawn_until_stopped("connect daemons on demand", async move {
            loop {
                this.connect_daemons.notified().await;
                if this.connect_missing_daemons().await {
                    tokio::time::sleep(DAEMON_CHECK_PAUSE).await;
                }
            }
        });
    }

    /// Connects the local IPFS daemon to the daemons of the trusted members that it is not connected to. Returns false
    /// if there are no such members.
    async fn connect_missing_daemons(&self) -> bool {
        let mut members = self.consensus.peers().await.unwrap_or_default();
        members.retain(|peer| *peer != self.peer && self.consensus.is_trusted(peer));
        if members.is_empty() {
            return false;
        }
        let Ok(connected) = self.ipfs.swarm_peers().await else { return true };
        members.retain(|peer| {
            self.members.last_ping(peer).ipfs_id.is_none_or(|daemon| !connected.contains(&daemon))
        });
        let connect = async |peer: PeerId| {
            let addresses = self.request_id(peer).await.and_then(|id| id.ipfs.addresses).unwrap_or_default();
            // All addresses are dialled at once, because some of them may never respond.
            let mut dials: FuturesUnordered<_> =
                addresses.iter().map(|addr| self.ipfs.swarm_connect(addr)).collect();
            while let Some(Err(cause)) = dials.next().await {
                debug!(target: "ipfshttp", "connecting to the daemon of {peer}: {cause}");
            }
        };
        stream::iter(members).for_each_concurrent(MAX_CONCURRENT_DAEMON_DIALS, connect).await;
        true
    }

    pub(super) fn connect_swarms_after(self: &Arc<Self>, delay: Duration) {
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("connect swarms", async move {
            tokio::time::sleep(delay).await;
            this.connect_swarms().await;
        });
    }

    /// Connects the local IPFS daemon to the members' daemons. Trusted members go first, because an untrusted member
    /// may list addresses that never respond.
    async fn connect_swarms(&self) {
        let connect = |addr: Multiaddr| async move {
            if let Err(cause) = self.ipfs.swarm_connect(&addr).await {
                debug!(target: "ipfshttp", "connecting the daemon to {addr}: {cause}");
            }
        };
        let (mut members, mut untrusted) = (self.directory.peers(), Vec::new());
        while let Some(member) = members.next().await {
            let Some(member) = member.ok().filter(|id| id.error.is_empty()) else { continue };
            let addresses = member.ipfs.addresses.unwrap_or_default();
            if member.id.is_some_and(|peer| self.consensus.is_trusted(&peer)) {
                for addr in addresses {
                    connect(addr).await;
                }
            } else {
                untrusted.extend(addresses.into_iter().take(MAX_UNTRUSTED_ADDRESSES));
            }
        }
        for addr in untrusted {
            connect(addr).await;
        }
    }
}
