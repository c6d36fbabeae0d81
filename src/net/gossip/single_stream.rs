//! Limits gossip to one outbound stream per peer, however many connections there are.
//!
//! libp2p opens a gossip stream on every connection, and two peers that dial each other at once
//! have two connections. A Go peer resets the older stream and forgets the subscriptions that came
//! on it, so it would never send gossip again. Here only the oldest connection sends. All
//! connections receive.

use std::collections::{HashMap, VecDeque};
use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll};

use cluster_types::{Multiaddr, PeerId};
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::gossipsub;
use libp2p::swarm::handler::ConnectionEvent;
use libp2p::swarm::{
    ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId, FromSwarm,
    NetworkBehaviour, NotifyHandler, SubstreamProtocol, THandler, THandlerInEvent,
    THandlerOutEvent, ToSwarm,
};
use tokio::time::Instant;

/// The gossipsub behaviour, wrapped to choose the connection that sends.
pub(crate) struct Gossip {
    inner: gossipsub::Behaviour,
    /// The connections to each peer, oldest first.
    connections: HashMap<PeerId, Vec<ConnectionId>>,
    /// The connections that have become the oldest, and have not been told yet.
    promoted: VecDeque<(PeerId, ConnectionId)>,
    /// When a frame last came from each connected peer, unless that has been taken.
    senders: HashMap<PeerId, Instant>,
}

impl Gossip {
    pub(super) fn new(inner: gossipsub::Behaviour) -> Self {
        Self {
            inner,
            connections: HashMap::new(),
            promoted: VecDeque::new(),
            senders: HashMap::new(),
        }
    }

    /// Returns the peers that have sent a frame since the last call, and when. That includes
    /// duplicates of messages, which gossipsub does not report.
    pub(crate) fn take_senders(&mut self) -> impl Iterator<Item = (PeerId, Instant)> {
        self.senders.drain()
    }

    /// Changes the list of connections to a peer, and promotes the oldest if that is another one
    /// afterwards.
    fn update(&mut self, peer: PeerId, change: impl FnOnce(&mut Vec<ConnectionId>)) {
        let connections = self.connections.entry(peer).or_default();
        let sender = connections.first().copied();
        change(connections);

        match connections.first() {
            None => {
                self.connections.remove(&peer);
                self.senders.remove(&peer);
            }
            Some(oldest) if sender != Some(*oldest) => self.promoted.push_back((peer, *oldest)),
            Some(_) => {}
        }
    }
}

impl Deref for Gossip {
    type Target = gossipsub::Behaviour;

    fn deref(&self) -> &Self::Target {
        &self.inner
    }
}

impl DerefMut for Gossip {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.inner
    }
}

impl NetworkBehaviour for Gossip {
    type ConnectionHandler = Handler<THandler<gossipsub::Behaviour>>;
    type ToSwarm = gossipsub::Event;

    fn handle_established_inbound_connection(
        &mut self,
        id: ConnectionId,
        peer: PeerId,
        local_addr: &Multiaddr,
        remote_addr: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        self.inner
            .handle_established_inbound_connection(id, peer, local_addr, remote_addr)
            .map(Handler::new)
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
            .map(Handler::new)
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionEstablished(new) => {
                self.update(new.peer_id, |all| all.push(new.connection_id));
            }
            FromSwarm::ConnectionClosed(closed) => {
                self.update(closed.peer_id, |all| {
                    all.retain(|id| *id != closed.connection_id);
                });
            }
            _ => {}
        }

        self.inner.on_swarm_event(event);
    }

    fn on_connection_handler_event(
        &mut self,
        peer: PeerId,
        id: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        type HandlerEvent = THandlerOutEvent<gossipsub::Behaviour>;

        if matches!(event, HandlerEvent::Message { .. }) {
            self.senders.insert(peer, Instant::now());
        }
        self.inner.on_connection_handler_event(peer, id, event);
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        if let Some((peer_id, id)) = self.promoted.pop_front() {
            let handler = NotifyHandler::One(id);
            return Poll::Ready(ToSwarm::NotifyHandler {
                peer_id,
                handler,
                event: Input::StartSending,
            });
        }

        self.inner.poll(cx).map(|event| event.map_in(Input::Inner))
    }
}

/// An input of a [`Handler`].
#[derive(Debug)]
pub(crate) enum Input<T> {
    StartSending,
    Inner(T),
}

type Output<H> = ConnectionHandlerEvent<
    <H as ConnectionHandler>::OutboundProtocol,
    <H as ConnectionHandler>::OutboundOpenInfo,
    <H as ConnectionHandler>::ToBehaviour,
>;

/// Holds back the inner handler's request for an outbound stream until its connection may send.
pub(crate) struct Handler<H: ConnectionHandler> {
    inner: H,
    may_send: bool,
    request: Option<Output<H>>,
}

impl<H: ConnectionHandler> Handler<H> {
    fn new(inner: H) -> Self {
        Self {
            inner,
            may_send: false,
            request: None,
        }
    }
}

impl<H: ConnectionHandler> ConnectionHandler for Handler<H> {
    type FromBehaviour = Input<H::FromBehaviour>;
    type ToBehaviour = H::ToBehaviour;
    type InboundProtocol = H::InboundProtocol;
    type OutboundProtocol = H::OutboundProtocol;
    type InboundOpenInfo = H::InboundOpenInfo;
    type OutboundOpenInfo = H::OutboundOpenInfo;

    fn listen_protocol(&self) -> SubstreamProtocol<H::InboundProtocol, H::InboundOpenInfo> {
        self.inner.listen_protocol()
    }

    fn connection_keep_alive(&self) -> bool {
        self.inner.connection_keep_alive()
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Output<H>> {
        loop {
            if let Some(request) = self.request.take_if(|_| self.may_send) {
                return Poll::Ready(request);
            }

            match self.inner.poll(cx) {
                Poll::Ready(request @ ConnectionHandlerEvent::OutboundSubstreamRequest { .. }) => {
                    self.request = Some(request);
                }
                other => return other,
            }
        }
    }

    fn on_behaviour_event(&mut self, input: Self::FromBehaviour) {
        match input {
            Input::StartSending => self.may_send = true,
            Input::Inner(event) => self.inner.on_behaviour_event(event),
        }
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<
            '_,
            H::InboundProtocol,
            H::OutboundProtocol,
            H::InboundOpenInfo,
            H::OutboundOpenInfo,
        >,
    ) {
        self.inner.on_connection_event(event);
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use libp2p::core::ConnectedPoint;
    use libp2p::gossipsub::{IdentTopic, MessageAuthenticity};
    use libp2p::identity::Keypair;
    use libp2p::swarm::behaviour::{ConnectionClosed, ConnectionEstablished};

    use super::*;

    /// Delivers the behaviour's events to the handlers, and returns which handlers then ask for an
    /// outbound stream.
    fn requests(gossip: &mut Gossip, handlers: &mut [THandler<Gossip>; 2]) -> [bool; 2] {
        let mut cx = Context::from_waker(Waker::noop());
        while let Poll::Ready(output) = gossip.poll(&mut cx) {
            if let ToSwarm::NotifyHandler {
                handler: NotifyHandler::One(id),
                event,
                ..
            } = output
            {
                handlers[usize::from(id == ConnectionId::new_unchecked(1))]
                    .on_behaviour_event(event);
            }
        }
        handlers.each_mut().map(|handler| {
            matches!(
                handler.poll(&mut cx),
                Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest { .. })
            )
        })
    }

    #[tokio::test]
    async fn second_connection_sends_only_after_the_first_has_closed() {
        let signed = MessageAuthenticity::Signed(Keypair::generate_ed25519());
        let mut gossip =
            Gossip::new(gossipsub::Behaviour::new(signed, gossipsub::Config::default()).unwrap());
        gossip.subscribe(&IdentTopic::new("topic")).unwrap();
        let peer_id = PeerId::random();
        let addr = Multiaddr::empty();
        let endpoint = &ConnectedPoint::Listener {
            local_addr: addr.clone(),
            send_back_addr: addr.clone(),
        };
        let mut handlers = [0, 1].map(|other_established: usize| {
            let connection_id = ConnectionId::new_unchecked(other_established);
            let handler =
                gossip.handle_established_inbound_connection(connection_id, peer_id, &addr, &addr);
            let new = ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                failed_addresses: &[],
                other_established,
            };
            gossip.on_swarm_event(FromSwarm::ConnectionEstablished(new));
            handler.unwrap()
        });
        assert_eq!(requests(&mut gossip, &mut handlers), [true, false]);
        let connection_id = ConnectionId::new_unchecked(0);
        let closed = ConnectionClosed {
            peer_id,
            connection_id,
            endpoint,
            cause: None,
            remaining_established: 1,
        };
        gossip.on_swarm_event(FromSwarm::ConnectionClosed(closed));
        assert_eq!(requests(&mut gossip, &mut handlers), [false, true]);
    }
}
