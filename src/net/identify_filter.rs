//! Limits the addresses that the identify protocol passes to other behaviours.
//!
//! libp2p would dial any address that a peer has claimed, even one in this node's own network. Its
//! cache is therefore replaced by one that gets only the plausible addresses.
//!
//! Observed addresses are our own addresses as other peers report them, and libp2p's AutoNAT
//! stores every one. Without a limit, a peer could exhaust our memory by reporting a new address
//! each time. Hole punching and the embedded node's tests are not affected, because they take the
//! current observations from `contacts`.

use std::collections::HashSet;
use std::num::NonZeroUsize;
use std::task::{Context, Poll};

use cluster_types::{Multiaddr, PeerId};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::identify;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, DialError, DialFailure, FromSwarm, NetworkBehaviour,
    PeerAddresses, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};

/// Maximum number of distinct observed addresses. Later ones add little, because an AutoNAT server
/// dials the IP address that it sees itself.
const MAX_OBSERVED: usize = 64;

/// Number of peers whose addresses are cached for dials by peer id.
const MAX_CACHED_PEERS: NonZeroUsize = NonZeroUsize::new(1000).unwrap();

/// The identify behaviour, wrapped to limit the addresses that it passes on.
pub(super) struct Identify {
    inner: identify::Behaviour,
    claimed: PeerAddresses,
    observed: HashSet<Multiaddr>,
}

impl Identify {
    pub(super) fn new(config: identify::Config) -> Self {
        Self {
            inner: identify::Behaviour::new(config.with_cache_size(0)),
            claimed: PeerAddresses::new(MAX_CACHED_PEERS),
            observed: HashSet::new(),
        }
    }

    /// Lets libp2p's behaviours dial a peer at these addresses.
    pub(super) fn cache(&mut self, peer: PeerId, plausible: &[Multiaddr]) {
        for addr in plausible {
            self.claimed.add(peer, addr.clone());
        }
    }

    /// Sends this peer's current addresses to `peers`.
    pub(super) fn push(&mut self, peers: Vec<PeerId>) {
        self.inner.push(peers);
    }

    /// Drops the cached addresses that a dial has tried in vain.
    fn forget_failed(&mut self, event: &FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(established) => {
                for addr in established.failed_addresses {
                    self.claimed.remove(&established.peer_id, addr);
                }
            }
            FromSwarm::DialFailure(DialFailure {
                peer_id: Some(peer),
                error: DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address },
                ..
            }) => {
                self.claimed.remove(peer, address);
            }
            FromSwarm::DialFailure(_) => {
                self.claimed.on_swarm_event(event);
            }
            _ => {}
        }
    }

    fn lets_through(&mut self, addr: &Multiaddr) -> bool {
        if self.observed.contains(addr) {
            return true;
        }
        self.observed.len() < MAX_OBSERVED && self.observed.insert(addr.clone())
    }
}

impl NetworkBehaviour for Identify {
    type ConnectionHandler = <identify::Behaviour as NetworkBehaviour>::ConnectionHandler;
    type ToSwarm = identify::Event;

    fn handle_pending_inbound_connection(
        &mut self,
        id: ConnectionId,
        local_addr: &Multiaddr,
        remote_addr: &Multiaddr,
    ) -> Result<(), ConnectionDenied> {
        self.inner
            .handle_pending_inbound_connection(id, local_addr, remote_addr)
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local_addr: &Multiaddr,
        remote_addr: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner
            .handle_established_inbound_connection(id, peer, local_addr, remote_addr)
    }

    fn handle_pending_outbound_connection(
        &mut self,
        _id: ConnectionId,
        peer: Option<PeerId>,
        _addrs: &[Multiaddr],
        _role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let cached = peer.map(|peer| self.claimed.get(&peer).collect());
        Ok(cached.unwrap_or_default())
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        addr: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner
            .handle_established_outbound_connection(id, peer, addr, role, port_use)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.forget_failed(&event);
        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.inner.on_connection_handler_event(peer, id, event);
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        loop {
            match self.inner.poll(cx) {
                Poll::Ready(ToSwarm::NewExternalAddrCandidate(addr))
                    if !self.lets_through(&addr) => {}
                polled => return polled,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use libp2p::identity::Keypair;

    use super::*;

    #[test]
    fn observed_addresses_are_bounded() {
        let config = identify::Config::new(String::new(), Keypair::generate_ed25519().public());
        let mut identify = Identify::new(config);
        let addr = |port: usize| {
            format!("/ip4/203.0.113.1/tcp/{port}")
                .parse::<Multiaddr>()
                .unwrap()
        };
        let n_through = (0..1000)
            .filter(|port| identify.lets_through(&addr(*port)))
            .count();
        assert_eq!(n_through, MAX_OBSERVED);
        assert!(identify.lets_through(&addr(0)));
    }
}
