//! Limits the dials of libp2p's public DHT to the public addresses of servers in its routing table.
//!
//! libp2p starts lookups whenever its table is small, and that cannot be turned off. They would
//! repeat the work of `refresh`, and dial any address that a server names.

use std::task::{Context, Poll, ready};

use cluster_types::{Multiaddr, PeerId};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::kad;
use libp2p::swarm::{
    ConnectionDenied, ConnectionId, DialError, DialFailure, FromSwarm, NetworkBehaviour, THandler,
    THandlerInEvent, THandlerOutEvent, ToSwarm,
};

use super::{Dht, Scope};

/// The WAN DHT, wrapped to limit its dials.
pub(crate) struct PublicOnly(pub(crate) Dht);

impl PublicOnly {
    fn is_in_table(&mut self, peer: PeerId) -> bool {
        let bucket = self.0.kbucket(peer);
        bucket.is_some_and(|bucket| {
            bucket
                .iter()
                .any(|entry| *entry.node.key.preimage() == peer)
        })
    }
}

impl NetworkBehaviour for PublicOnly {
    type ConnectionHandler = THandler<Dht>;
    type ToSwarm = kad::Event;

    fn handle_pending_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: Option<PeerId>,
        given: &[Multiaddr],
        role: Endpoint,
    ) -> Result<Vec<Multiaddr>, ConnectionDenied> {
        let mut known = self
            .0
            .handle_pending_outbound_connection(id, peer, given, role)?;
        known.retain(|addr| Scope::Wan.may_name(addr));
        Ok(known)
    }

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        remote: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.0
            .handle_established_inbound_connection(id, peer, local, remote)
    }

    fn handle_established_outbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        addr: &Multiaddr,
        role: Endpoint,
        port_use: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.0
            .handle_established_outbound_connection(id, peer, addr, role, port_use)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        self.0.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        self.0.on_connection_handler_event(peer, id, event);
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<ToSwarm<kad::Event, THandlerInEvent<Self>>> {
        loop {
            let action = ready!(self.0.poll(cx));
            let ToSwarm::Dial { opts } = &action else {
                return Poll::Ready(action);
            };
            let peer_id = opts.get_peer_id();
            if peer_id.is_some_and(|peer| self.is_in_table(peer)) {
                return Poll::Ready(action);
            }

            self.0.on_swarm_event(FromSwarm::DialFailure(DialFailure {
                peer_id,
                error: &DialError::Aborted,
                connection_id: opts.connection_id(),
            }));
        }
    }
}
