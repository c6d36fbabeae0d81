//! The libp2p behaviour for raw streams, with one handler per connection.

use std::collections::{HashSet, VecDeque};
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use cluster_types::{Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use libp2p::core::Endpoint;
use libp2p::core::transport::PortUse;
use libp2p::core::upgrade::{InboundUpgrade, OutboundUpgrade, UpgradeInfo};
use libp2p::swarm::handler::{
    ConnectionEvent, DialUpgradeError, FullyNegotiatedInbound, FullyNegotiatedOutbound,
    ProtocolsChange,
};
use libp2p::swarm::{
    ConnectionClosed, ConnectionDenied, ConnectionHandler, ConnectionHandlerEvent, ConnectionId,
    DialFailure, FromSwarm, ListenFailure, NetworkBehaviour, StreamProtocol, StreamUpgradeError,
    SubstreamProtocol, THandler, THandlerInEvent, THandlerOutEvent, ToSwarm,
};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::PollSender;
use tracing::debug;

use super::super::{addrs, hole_punch};
use super::{
    Activity, GUARANTEED_INBOUND, Link, NEGOTIATION_TIMEOUT, NegotiationError, Peer, PeerEvent,
    PendingOpen, Request, Route, Stream, Streams,
};
use crate::rpc;

/// Registers and unregisters connections in [`Streams`].
pub(crate) struct Behaviour {
    streams: Arc<Streams>,
}

impl Behaviour {
    pub(crate) const fn new(streams: Arc<Streams>) -> Self {
        Self { streams }
    }
}

impl Streams {
    fn handler(self: &Arc<Self>, connection: ConnectionId, peer: PeerId, route: Route) -> Handler {
        // The peer's outbound stream quota limits the number of pending requests to open a stream,
        // so it is also the capacity of this channel.
        let (requests, inbox) = mpsc::channel(self.max_outbound_per_peer);

        let mut state = self.write();
        let known = state.peers.entry(peer).or_insert_with(|| Peer {
            links: Vec::new(),
            protocols: HashSet::new(),
            inbound: Arc::new(Semaphore::new(self.max_inbound_per_peer)),
            outbound: Arc::new(Semaphore::new(self.max_outbound_per_peer)),
            activity: Arc::default(),
            links_changed: watch::Sender::default(),
        });

        known.links.push(Link {
            connection,
            route,
            requests: requests.clone(),
        });
        known.links_changed.send_replace(());

        Handler {
            peer,
            route,
            streams: Arc::clone(self),
            requests,
            inbox,
            inbound: Arc::clone(&known.inbound),
            activity: Arc::clone(&known.activity),
            waiting: Vec::new(),
            draining: FuturesUnordered::new(),
            protocols: HashSet::new(),
        }
    }

    fn on_closed(&self, peer: &PeerId, connection: ConnectionId) {
        let mut state = self.write();
        let Some(known) = state.peers.get_mut(peer) else {
            return;
        };

        known.links.retain(|link| link.connection != connection);
        known.links_changed.send_replace(());
        if known.links.is_empty() {
            state.peers.remove(peer);
        }
    }

    pub(crate) fn on_identified(&self, peer: PeerId, protocols: &HashSet<StreamProtocol>) {
        {
            let mut state = self.write();
            let Some(known) = state.peers.get_mut(&peer) else {
                return;
            };
            known.protocols.clone_from(protocols);
        }
        self.emit(PeerEvent::Identified(peer));
    }
}

impl NetworkBehaviour for Behaviour {
    type ConnectionHandler = Handler;
    type ToSwarm = Infallible;

    fn handle_established_inbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        local: &Multiaddr,
        _: &Multiaddr,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let route = if addrs::is_relayed(local) {
            Route::AcceptedCircuit
        } else {
            Route::Direct
        };
        Ok(self.streams.handler(connection, peer, route))
    }

    fn handle_established_outbound_connection(
        &mut self,
        connection: ConnectionId,
        peer: PeerId,
        addr: &Multiaddr,
        _: Endpoint,
        _: PortUse,
    ) -> Result<THandler<Self>, ConnectionDenied> {
        let route = if addrs::is_relayed(addr) {
            Route::DialledCircuit
        } else {
            Route::Direct
        };
        Ok(self.streams.handler(connection, peer, route))
    }

    fn on_swarm_event(&mut self, event: FromSwarm<'_>) {
        match event {
            FromSwarm::ConnectionClosed(ConnectionClosed {
                peer_id,
                connection_id,
                ..
            }) => {
                self.streams.on_closed(&peer_id, connection_id);
            }
            // Another behaviour may deny a connection after its handler was created and registered
            // here.
            FromSwarm::DialFailure(DialFailure {
                peer_id: Some(peer),
                connection_id,
                ..
            })
            | FromSwarm::ListenFailure(ListenFailure {
                peer_id: Some(peer),
                connection_id,
                ..
            }) => {
                self.streams.on_closed(&peer, connection_id);
            }
            _ => {}
        }
    }

    fn on_connection_handler_event(
        &mut self,
        _: PeerId,
        _: ConnectionId,
        event: THandlerOutEvent<Self>,
    ) {
        match event {}
    }

    fn poll(&mut self, _: &mut Context<'_>) -> Poll<ToSwarm<Self::ToSwarm, THandlerInEvent<Self>>> {
        Poll::Pending
    }
}

/// Opens the outbound streams of one connection and delivers its inbound streams to their
/// acceptors.
pub(crate) struct Handler {
    peer: PeerId,
    route: Route,
    streams: Arc<Streams>,
    /// The sender of `inbox`, which is cloned into each [`Stream`].
    requests: mpsc::Sender<Request>,
    inbox: mpsc::Receiver<Request>,
    inbound: Arc<Semaphore>,
    activity: Arc<Activity>,
    /// Inbound streams that wait because their protocol's accept queue is full. The peer's stream
    /// quota bounds their number.
    waiting: Vec<Waiting>,
    /// Streams that their owner has dropped, and whose remaining data is being discarded. Each
    /// still counts against the peer's stream quota.
    draining: FuturesUnordered<BoxFuture<'static, ()>>,
    /// The protocols that the remote peer announced through identify on this connection.
    protocols: HashSet<StreamProtocol>,
}

struct Waiting {
    acceptor: PollSender<(PeerId, Stream)>,
    streams: VecDeque<Stream>,
}

impl Handler {
    fn on_inbound(&mut self, inner: libp2p::Stream, protocol: &'static str) {
        let Ok(share) = Arc::clone(&self.inbound).try_acquire_owned() else {
            debug!(
                target: "swarm2",
                peer = %self.peer,
                protocol,
                "too many streams of one peer: reset"
            );
            return;
        };

        let n_open = self.streams.max_inbound_per_peer - self.inbound.available_permits();
        let mut untrusted = None;
        if n_open > GUARANTEED_INBOUND && !self.streams.has_trusted_quota(&self.peer) {
            untrusted = self.streams.untrusted.try_admit(self.peer);
            if untrusted.is_none() {
                debug!(
                    target: "swarm2",
                    peer = %self.peer,
                    protocol,
                    "too many streams of untrusted peers: reset"
                );
                return;
            }
        }

        let mut stream = Stream::new(
            (inner, protocol),
            (share, untrusted),
            self.requests.clone(),
            &self.activity,
        );
        stream.refusal = (protocol == rpc::PROTOCOL).then_some(rpc::UNFINISHED_HEADER);
        self.deliver(stream, protocol);
    }

    /// Puts an inbound stream into the accept queue of its protocol, or lets it wait for space.
    fn deliver(&mut self, stream: Stream, protocol: &'static str) {
        let Some(acceptor) = self.streams.read().acceptors.get(protocol).cloned() else {
            return;
        };

        // A stream must not overtake those that already wait for the same acceptor.
        let same = |known: &&mut Waiting| {
            known
                .acceptor
                .get_ref()
                .is_some_and(|known| known.same_channel(&acceptor))
        };
        if let Some(waiting) = self.waiting.iter_mut().find(same) {
            waiting.streams.push_back(stream);
            return;
        }

        match acceptor.try_send((self.peer, stream)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full((_, stream))) => {
                let streams = VecDeque::from([stream]);
                self.waiting.push(Waiting {
                    acceptor: PollSender::new(acceptor),
                    streams,
                });
            }
            Err(mpsc::error::TrySendError::Closed(_)) => {
                debug!(
                    target: "swarm2",
                    peer = %self.peer,
                    protocol,
                    "nobody accepts streams any more: reset"
                );
            }
        }
    }
}

impl Waiting {
    /// Moves waiting inbound streams into their protocol's accept queue. Returns `Ready` once no
    /// stream waits or the queue is closed.
    fn poll(&mut self, peer: PeerId, cx: &mut Context<'_>) -> Poll<()> {
        while !self.streams.is_empty() {
            if ready!(self.acceptor.poll_reserve(cx)).is_err() {
                break;
            }
            if let Some(stream) = self.streams.pop_front()
                && self.acceptor.send_item((peer, stream)).is_err()
            {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl ConnectionHandler for Handler {
    type FromBehaviour = Infallible;
    type ToBehaviour = Infallible;
    type InboundProtocol = Accepted;
    type OutboundProtocol = Proposed;
    type InboundOpenInfo = ();
    type OutboundOpenInfo = PendingOpen;

    fn listen_protocol(&self) -> SubstreamProtocol<Accepted> {
        let accepted = Accepted {
            protocols: Arc::clone(&self.streams.read().accepted),
            route: self.route,
        };
        SubstreamProtocol::new(accepted, ())
    }

    fn poll(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<ConnectionHandlerEvent<Proposed, PendingOpen, Infallible>> {
        self.waiting
            .retain_mut(|waiting| waiting.poll(self.peer, cx).is_pending());

        while let Poll::Ready(Some(request)) = self.inbox.poll_recv(cx) {
            match request {
                // The caller has stopped waiting for the stream.
                Request::Open { answer, .. } if answer.respond_to.is_closed() => {}
                Request::Open { protocols, answer } => {
                    let protocol = SubstreamProtocol::new(Proposed(protocols), answer)
                        .with_timeout(NEGOTIATION_TIMEOUT);
                    return Poll::Ready(ConnectionHandlerEvent::OutboundSubstreamRequest {
                        protocol,
                    });
                }
                Request::Drain(mut open) => self.draining.push(Box::pin(async move {
                    // A read error, like EOF, means that nothing is left to discard from the
                    // dropped stream.
                    let _ = futures::io::copy(&mut open.stream, &mut futures::io::sink()).await;
                })),
                Request::Probe { respond_to } => {
                    let _ = respond_to.send(());
                }
            }
        }

        while let Poll::Ready(Some(())) = self.draining.poll_next_unpin(cx) {}
        Poll::Pending
    }

    fn on_behaviour_event(&mut self, event: Infallible) {
        match event {}
    }

    fn on_connection_event(
        &mut self,
        event: ConnectionEvent<'_, Accepted, Proposed, (), PendingOpen>,
    ) {
        match event {
            ConnectionEvent::FullyNegotiatedInbound(FullyNegotiatedInbound {
                protocol: (stream, protocol),
                ..
            }) => self.on_inbound(stream, protocol),
            ConnectionEvent::FullyNegotiatedOutbound(FullyNegotiatedOutbound {
                protocol: (inner, protocol),
                info: PendingOpen { respond_to, share },
            }) => {
                let stream = Stream::new(
                    (inner, protocol),
                    (share, None),
                    self.requests.clone(),
                    &self.activity,
                );
                let _ = respond_to.send(Ok((stream, protocol)));
            }
            ConnectionEvent::DialUpgradeError(DialUpgradeError { info, error }) => {
                let _ = info.respond_to.send(Err(match error {
                    StreamUpgradeError::NegotiationFailed => NegotiationError::Unsupported,
                    StreamUpgradeError::Timeout => NegotiationError::Timeout(NEGOTIATION_TIMEOUT),
                    StreamUpgradeError::Io(e) => NegotiationError::Failed(e.to_string()),
                    StreamUpgradeError::Apply(never) => match never {},
                }));
            }
            ConnectionEvent::RemoteProtocolsChange(change) => {
                match change {
                    ProtocolsChange::Added(added) => self.protocols.extend(added.cloned()),
                    ProtocolsChange::Removed(removed) => {
                        for protocol in removed {
                            self.protocols.remove(protocol);
                        }
                    }
                }
                self.streams.on_identified(self.peer, &self.protocols);
            }
            _ => {}
        }
    }
}

/// The inbound upgrade, which offers the protocols that have an acceptor.
pub(crate) struct Accepted {
    protocols: Arc<[&'static str]>,
    route: Route,
}

impl UpgradeInfo for Accepted {
    type Info = &'static str;
    type InfoIter = Vec<&'static str>;

    fn protocol_info(&self) -> Self::InfoIter {
        let mut protocols = self.protocols.to_vec();
        // Otherwise any stranger could make this peer dial addresses of its choice.
        if self.route != Route::DialledCircuit {
            protocols.retain(|protocol| *protocol != hole_punch::PROTOCOL);
        }
        protocols
    }
}

impl InboundUpgrade<libp2p::Stream> for Accepted {
    type Output = (libp2p::Stream, &'static str);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_inbound(self, stream: libp2p::Stream, protocol: &'static str) -> Self::Future {
        ready(Ok((stream, protocol)))
    }
}

/// The outbound upgrade, which proposes protocols in order of preference.
pub(crate) struct Proposed(Vec<&'static str>);

impl UpgradeInfo for Proposed {
    type Info = &'static str;
    type InfoIter = Vec<&'static str>;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.clone()
    }
}

impl OutboundUpgrade<libp2p::Stream> for Proposed {
    type Output = (libp2p::Stream, &'static str);
    type Error = Infallible;
    type Future = Ready<Result<Self::Output, Infallible>>;

    fn upgrade_outbound(self, stream: libp2p::Stream, protocol: &'static str) -> Self::Future {
        ready(Ok((stream, protocol)))
    }
}
