//! Open connections and the identify data of their peers, for the `swarm/peers` and `id` endpoints.
//!
//! Only the embedded node's swarm records connections here. Cluster peers learn about each other
//! through RPC. Both swarms record the addresses at which others see them.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::{StreamProtocol, identify};
use parking_lot::RwLock;
use tokio::sync::oneshot;

use super::peerstore::{MAX_ADDRS_PER_PEER, RECENT_TTL};
use super::{Cmd, Error, Network, addrs};

/// A peer and its addresses, without the `/p2p` suffix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contact {
    /// The id of the peer.
    pub peer: PeerId,
    /// The known addresses of the peer.
    pub addrs: Vec<Multiaddr>,
}

impl Contact {
    /// Creates a contact from addresses that may end in a peer ID. Those of other peers are left
    /// out.
    pub(super) fn claiming(peer: PeerId, claimed: &[Multiaddr]) -> Self {
        let own = |addr| addrs::claimed_by(&peer, addr);
        let addrs = claimed.iter().filter_map(own).collect();
        Self { peer, addrs }
    }
}

/// An open connection to a peer.
#[derive(Debug, Clone)]
pub struct Connection {
    /// The remote peer.
    pub peer: PeerId,
    /// The remote address, without the `/p2p` suffix.
    pub addr: Multiaddr,
    /// Whether this peer dialled the connection.
    pub is_outbound: bool,
    /// The round-trip time of the last ping.
    pub latency: Option<Duration>,
    /// The identify data of the peer, once it has been received.
    pub identity: Option<Arc<Identity>>,
}

/// The data that a peer sent in the identify protocol.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The peer's public key, encoded as protobuf.
    pub public_key: Vec<u8>,
    /// The peer's agent version.
    pub agent: String,
    /// The protocols that the peer supports, sorted.
    pub protocols: Vec<String>,
    /// The listen addresses that the peer reported.
    pub addrs: Vec<Multiaddr>,
}

/// The other end of a connection.
#[derive(Clone)]
pub(super) struct RemoteEnd {
    /// The remote address, with the IP address in place of a dialled name.
    pub(super) reached: Multiaddr,
    pub(super) is_outbound: bool,
}

/// The table of open connections. Its lock is held only briefly.
#[derive(Default)]
pub(super) struct Contacts {
    by_id: RwLock<HashMap<ConnectionId, Connection>>,
    ends: RwLock<HashMap<PeerId, BTreeMap<ConnectionId, RemoteEnd>>>,
    /// The address at which the peer of each direct connection sees this node.
    observed: RwLock<BTreeMap<ConnectionId, Multiaddr>>,
}

impl Contacts {
    pub(super) fn opened(&self, id: ConnectionId, peer: PeerId, addr: &Multiaddr, end: RemoteEnd) {
        let is_outbound = end.is_outbound;
        self.ends.write().entry(peer).or_default().insert(id, end);

        let addr = addrs::without_peer_id(addr);
        let mut by_id = self.by_id.write();
        let identity = by_id
            .values()
            .find(|other| other.peer == peer)
            .and_then(|other| other.identity.clone());

        by_id.insert(
            id,
            Connection {
                peer,
                addr,
                is_outbound,
                latency: None,
                identity,
            },
        );
    }

    pub(super) fn closed(&self, peer: PeerId, id: ConnectionId) {
        self.by_id.write().remove(&id);
        self.observed.write().remove(&id);

        let mut ends = self.ends.write();
        let of_peer = ends.entry(peer).or_default();
        of_peer.remove(&id);
        if of_peer.is_empty() {
            ends.remove(&peer);
        }
    }

    pub(super) fn remote_ends(&self, peer: &PeerId) -> Vec<RemoteEnd> {
        let ends = self.ends.read();
        ends.get(peer)
            .into_iter()
            .flat_map(BTreeMap::values)
            .cloned()
            .collect()
    }

    pub(super) fn record_observed(&self, id: ConnectionId, addr: &Multiaddr) {
        let addr = addrs::without_peer_id(addr);
        self.observed.write().insert(id, addr);
    }

    /// Returns the addresses at which the connected peers see this node, one for each connection.
    /// That of the newest connection comes first.
    pub(super) fn observed(&self) -> Vec<Multiaddr> {
        self.observed.read().values().rev().cloned().collect()
    }

    pub(super) fn record_latency(&self, id: ConnectionId, latency: Duration) {
        if let Some(known) = self.by_id.write().get_mut(&id) {
            known.latency = Some(latency);
        }
    }

    pub(super) fn identified(&self, peer: PeerId, info: &identify::Info) {
        let mut protocols: Vec<String> = info
            .protocols
            .iter()
            .map(StreamProtocol::to_string)
            .collect();
        protocols.sort_unstable();

        let identity = Arc::new(Identity {
            public_key: info.public_key.encode_protobuf(),
            agent: info.agent_version.clone(),
            protocols,
            addrs: info
                .listen_addrs
                .iter()
                .filter_map(|addr| addrs::claimed_by(&peer, addr))
                .collect(),
        });

        let mut by_id = self.by_id.write();
        for known in by_id.values_mut().filter(|known| known.peer == peer) {
            known.identity = Some(Arc::clone(&identity));
        }
    }

    /// Returns the ids of the connections that match a predicate.
    pub(super) fn find(&self, matches: impl Fn(&Connection) -> bool) -> Vec<ConnectionId> {
        let by_id = self.by_id.read();
        by_id
            .iter()
            .filter(|(_, known)| matches(known))
            .map(|(id, _)| *id)
            .collect()
    }
}

impl Network {
    /// Returns all connections of the embedded node's swarm, sorted by remote address.
    pub fn connections(&self) -> Vec<Connection> {
        let by_id = self.shared.contacts.by_id.read();
        let mut connections: Vec<Connection> = by_id.values().cloned().collect();
        connections.sort_by_cached_key(|known| (known.addr.to_string(), known.peer));
        connections
    }

    /// Returns the identify data of a peer that is connected to the embedded node's swarm.
    pub fn identity_of(&self, peer: &PeerId) -> Option<Arc<Identity>> {
        let by_id = self.shared.contacts.by_id.read();
        by_id
            .values()
            .filter(|known| known.peer == *peer)
            .find_map(|known| known.identity.clone())
    }

    /// Returns all peers in the peerstore with their addresses, whether connected or not.
    pub fn known_peers(&self) -> Vec<Contact> {
        let now = Instant::now();
        let store = self.shared.peerstore();
        store
            .by_priority(now)
            .into_iter()
            .map(|peer| Contact {
                peer,
                addrs: store.addrs(&peer, now),
            })
            .collect()
    }

    /// Returns all bound listen addresses, including those that are not announced.
    pub fn sockets(&self) -> Vec<Multiaddr> {
        let listening = self.shared.listening.read();
        listening.iter().cloned().collect()
    }

    /// Adds `addr` to the peerstore and dials its peer at all known addresses, unless the peer is
    /// connected.
    pub async fn connect(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        // An address that is only a peer id is resolved through the DHTs.
        let peer = match (addr.iter().next(), addr.iter().nth(1)) {
            (Some(Protocol::P2p(peer)), None) => peer,
            _ => self.store_addr(addr, Some(RECENT_TTL), None)?,
        };
        self.dial(peer).await.map(|()| peer)
    }

    /// Adds the contact's addresses to the peerstore and dials the peer at all known addresses.
    pub async fn dial_at(&self, contact: &Contact) -> Result<(), Error> {
        self.remember(contact);
        self.dial(contact.peer).await
    }

    /// Adds the contact's addresses to the peerstore for a while.
    pub(super) fn remember(&self, contact: &Contact) {
        if contact.peer == self.local_peer {
            return;
        }

        let useful = addrs::most_useful(contact.addrs.iter().cloned(), MAX_ADDRS_PER_PEER);
        let now = Instant::now();
        let mut store = self.shared.peerstore();
        for addr in useful {
            store.add(contact.peer, addr, Some(RECENT_TTL), now);
        }
    }

    /// Closes all connections to a peer, or only those at `addr`. Returns the number of closed
    /// connections.
    pub async fn disconnect(&self, peer: PeerId, addr: Option<Multiaddr>) -> Result<usize, Error> {
        let (respond_to, answer) = oneshot::channel();
        let cmd = Cmd::Disconnect {
            peer,
            addr,
            respond_to,
        };
        self.ask(cmd, answer).await
    }
}
