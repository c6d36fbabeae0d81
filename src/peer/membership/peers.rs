//! Descriptions of this peer and of the other members, adding a member, and the connection graph.
//! Go: `cluster.go`, `ID`; `connect_graph.go`.

use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_config as config;
use cluster_types::{ConnectGraph, Id, IpfsId, Multiaddr, PeerId};
use futures::{StreamExt as _, stream};
use net::rpc::{Call, NOTHING};
use net::{SharedNetwork, rpc};
use state::consensus::Consensus;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};
use wire::msgpack::Reader;

use super::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};
use crate::VERSION;
use crate::handles::Handles;

/// Timeout for a member to list its peers. The member queries each of them, and each query may take
/// [`REQUEST_TIMEOUT`].
const PEERS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// Maximum size of one member's list of peers.
const MAX_LINKS_BYTES: usize = 64 << 20;

/// Maximum number of peers that are read from one member's list.
const MAX_LINKS: usize = 10_000;

/// One member's part of the connection graph.
struct Connections {
    peer: PeerId,
    /// The members that it can reach.
    links: Result<Vec<Id>, rpc::Error>,
    daemon: Option<PeerId>,
    /// The IPFS nodes that its daemon is connected to.
    swarm: Vec<PeerId>,
}

/// Describes this peer and the other members, and adds members.
pub struct PeerDirectory {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    rpc: rpc::Client,
    ipfs: kubo::Client,
    members: Arc<MemberClient>,
}

impl PeerDirectory {
    pub(crate) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            rpc: handles.rpc.clone(),
            ipfs: handles.ipfs.clone(),
            members: Arc::clone(members),
        })
    }

    /// Describes this peer and its IPFS daemon. If the daemon does not respond, `ipfs.error` has
    /// the reason.
    pub async fn id(&self) -> Id {
        let ipfs = match self.ipfs.id().await {
            Ok(id) => id,
            Err(cause) => IpfsId {
                error: cause.to_string(),
                ..IpfsId::default()
            },
        };

        let (members, error) = match self.consensus.peers().await {
            Ok(members) => (Some(members), String::new()),
            Err(cause) => (None, cause.to_string()),
        };
        let others: Vec<_> = members
            .iter()
            .flatten()
            .filter(|peer| **peer != self.peer)
            .copied()
            .collect();

        Id {
            id: Some(self.peer),
            addresses: Some(self.own_addrs()),
            cluster_peers: members,
            cluster_peers_addresses: Some(self.network.addrs_of(&others)),
            version: VERSION.into(),
            commit: String::new(),
            rpc_protocol_version: rpc::PROTOCOL.into(),
            error,
            ipfs,
            peername: self.config.peername.clone(),
        }
    }

    /// Returns this peer's listen addresses, each with the peer id appended.
    pub(crate) fn own_addrs(&self) -> Vec<Multiaddr> {
        let own = libp2p_suffix(self.peer);
        self.network
            .listen_addrs()
            .into_iter()
            .map(|addr| addr.with(own.clone()))
            .collect()
    }

    /// Lists every member's description of itself, in the order the responses arrive. A member that
    /// does not respond gets a row with the error, and a member that refuses the call is left out.
    pub fn peers(self: &Arc<Self>) -> Items<Id> {
        let this = Arc::clone(self);
        let responses = async move {
            let members = this.consensus.peers().await.unwrap_or_else(|cause| {
                error!(target: "cluster", "an empty list of peers will be returned: {cause}");
                Vec::new()
            });

            let until = Instant::now() + REQUEST_TIMEOUT;
            let requests = members.into_iter().map(move |peer| {
                let this = Arc::clone(&this);
                async move { this.description_of(peer, until).await.map(Ok) }
            });
            stream::iter(requests)
                .buffer_unordered(MAX_CONCURRENT_REQUESTS)
                .filter_map(std::future::ready)
        };

        stream::once(responses).flatten().boxed()
    }

    async fn description_of(&self, peer: PeerId, until: Instant) -> Option<Id> {
        if peer == self.peer {
            return Some(self.id().await);
        }

        let mut replies = self
            .rpc
            .stream(peer, Call::IdStream, stream::empty().boxed());
        let requests = async {
            let reply = replies.next().await.unwrap_or(Err(rpc::Error::NoAnswer))?;
            let id = wire::id::decode(&reply)?;
            // Read the end of the stream so that it is closed cleanly.
            let _ = replies.next().await;
            Ok(id)
        };

        let response = tokio::time::timeout_at(until, requests).await;
        match response.unwrap_or(Err(rpc::Error::Deadline(REQUEST_TIMEOUT))) {
            Ok(id) => Some(Id {
                id: Some(peer),
                ..id
            }),
            Err(cause) if cause.is_refusal() => {
                debug!(target: "cluster", %peer, "{cause}");
                None
            }
            Err(cause) => Some(Id {
                id: Some(peer),
                error: cause.to_string(),
                ..Id::default()
            }),
        }
    }

    /// Adds a peer to the cluster and returns its description of itself.
    pub async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        self.consensus
            .add_peer(peer)
            .await
            .map_err(Error::internal)?;
        info!(target: "cluster", "Peer added {peer}");

        if peer == self.peer {
            return Ok(self.id().await);
        }

        let requests = async {
            let reply = self
                .members
                .request(peer, Call::Id, NOTHING, Some(REQUEST_TIMEOUT))
                .await?;
            Ok::<_, rpc::Error>(wire::id::decode(&reply)?)
        };
        let mut id = requests.await.map_err(|cause| {
            error!(target: "cluster", "{cause}");
            Error::internal(cause)
        })?;

        id.id = Some(peer);
        // The new member's own list of cluster peers may not include this peer yet.
        let members = id.cluster_peers.get_or_insert_default();
        if !members.contains(&self.peer) {
            members.push(self.peer);
        }
        Ok(id)
    }

    /// Builds the connection graph of the cluster peers and of their IPFS daemons. A member's
    /// daemon is included only if that member lists itself among its peers.
    pub async fn connect_graph(self: &Arc<Self>) -> Result<ConnectGraph> {
        let mut graph = ConnectGraph {
            cluster_id: self.peer,
            id_to_peername: Default::default(),
            ipfs_links: Default::default(),
            cluster_links: Default::default(),
            cluster_trust_links: Default::default(),
            cluster_to_ipfs: Default::default(),
        };

        let members = self.consensus.peers().await.map_err(Error::internal)?;
        let reports: Vec<Connections> = stream::iter(members)
            .map(|peer| self.connections_of(peer))
            .buffered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;

        for connections in reports {
            self.add_to_graph(&mut graph, connections);
        }
        Ok(graph)
    }

    /// Asks a member for its cluster peers, and then for the swarm peers of its daemon.
    async fn connections_of(self: &Arc<Self>, peer: PeerId) -> Connections {
        let links = self.links_of(peer).await;
        let own = links.iter().flatten().find(|id| id.id == Some(peer));
        let daemon = own
            .filter(|own| own.ipfs.error.is_empty())
            .and_then(|own| own.ipfs.id);

        let swarm = match daemon {
            Some(_) => self.swarm_of(peer).await,
            None => Vec::new(),
        };
        Connections {
            peer,
            links,
            daemon,
            swarm,
        }
    }

    fn add_to_graph(&self, graph: &mut ConnectGraph, connections: Connections) {
        let peer = connections.peer;
        let name = peer.to_string();
        graph
            .cluster_trust_links
            .insert(name.clone(), self.consensus.is_trusted(&peer));

        let reached = graph.cluster_links.entry(name.clone()).or_default();
        let ids = match connections.links {
            Ok(ids) => ids,
            Err(cause) => {
                debug!(target: "cluster", "RPC error reaching cluster peer {peer}: {cause}");
                return;
            }
        };

        let mut peername = None;
        for id in ids {
            if id.id == Some(peer) {
                peername = Some(id.peername);
            } else {
                reached.extend(id.id);
            }
        }

        if peername.is_none() {
            warn!(target: "cluster", routine = true, "cluster peer {peer} not its own peer.  No ipfs info ");
        }
        graph
            .id_to_peername
            .insert(name.clone(), peername.unwrap_or_default());

        if let Some(daemon) = connections.daemon {
            graph.cluster_to_ipfs.insert(name, daemon);
            graph
                .ipfs_links
                .insert(daemon.to_string(), connections.swarm);
        }
    }

    /// Returns the members that `peer` can reach, including itself.
    async fn links_of(self: &Arc<Self>, peer: PeerId) -> Result<Vec<Id>, rpc::Error> {
        let mut ids: Vec<Id> = if peer == self.peer {
            self.peers()
                .filter_map(|id| std::future::ready(id.ok()))
                .collect()
                .await
        } else {
            let replies = self.rpc.stream(peer, Call::Peers, stream::empty().boxed());
            tokio::time::timeout(PEERS_TIMEOUT, read_ids(replies))
                .await
                .unwrap_or(Err(rpc::Error::Deadline(PEERS_TIMEOUT)))?
        };

        ids.retain(|id| id.error.is_empty());
        Ok(ids)
    }

    /// Returns the swarm peers of a member's IPFS daemon, or an empty list if the request fails.
    async fn swarm_of(&self, peer: PeerId) -> Vec<PeerId> {
        if peer == self.peer {
            return self.ipfs.swarm_peers().await.unwrap_or_default();
        }

        let reply = self
            .members
            .request(peer, Call::SwarmPeers, NOTHING, Some(REQUEST_TIMEOUT))
            .await;
        let peers = reply
            .ok()
            .and_then(|reply| Reader::new(&reply).peers().ok());
        peers.flatten().unwrap_or_default()
    }
}

/// Reads a member's list of peers, within [`MAX_LINKS`] and [`MAX_LINKS_BYTES`].
async fn read_ids(replies: rpc::Replies) -> Result<Vec<Id>, rpc::Error> {
    let mut replies = replies.take(MAX_LINKS);
    let mut ids = Vec::new();
    let mut n_bytes = 0;
    while let Some(reply) = replies.next().await {
        let reply = reply?;
        n_bytes += reply.len();
        if n_bytes > MAX_LINKS_BYTES {
            return Err(rpc::Error::TooMuch("bytes", MAX_LINKS_BYTES));
        }
        ids.push(wire::id::decode(&reply)?);
    }
    Ok(ids)
}

fn libp2p_suffix(peer: cluster_types::PeerId) -> libp2p::multiaddr::Protocol<'static> {
    libp2p::multiaddr::Protocol::P2p(peer)
}
