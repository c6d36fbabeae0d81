//! Chooses among the connections to a peer, and tells when a better one has opened.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::PeerId;
use libp2p::swarm::ConnectionId;
use tokio::sync::{Semaphore, mpsc};

use super::{Request, Stream, Streams};

/// A handle for sending requests to the handler of one connection.
#[derive(Clone)]
pub(crate) struct Link {
    pub(super) connection: ConnectionId,
    pub(super) route: Route,
    pub(super) requests: mpsc::Sender<Request>,
}

/// Whether a connection leads through a relay, and if so, which side has opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Direct,
    DialledCircuit,
    AcceptedCircuit,
}

impl Link {
    fn is_direct(&self) -> bool {
        self.route == Route::Direct && !self.requests.is_closed()
    }

    fn carries(&self, stream: &Stream) -> bool {
        self.requests.same_channel(&stream.requests)
    }
}

impl Streams {
    /// Returns a connection to a peer and the peer's outbound stream quota. The newest direct
    /// connection is preferred, because an older one may lead to an address that the peer has left.
    pub(crate) fn link(&self, peer: &PeerId) -> Option<(Link, Arc<Semaphore>)> {
        let state = self.read();
        let peer = state.peers.get(peer)?;

        let direct = peer.links.iter().rfind(|link| link.is_direct());
        let link = direct.or_else(|| peer.links.iter().rfind(|link| !link.requests.is_closed()))?;
        Some((link.clone(), Arc::clone(&peer.outbound)))
    }

    pub(super) fn link_on(&self, peer: &PeerId, connection: ConnectionId) -> Option<Link> {
        self.find_link(peer, |link| link.connection == connection)
    }

    /// Whether a new stream would use the same connection as this one.
    pub(crate) fn is_on_best_link(&self, peer: &PeerId, stream: &Stream) -> bool {
        self.link(peer)
            .is_some_and(|(link, _)| link.carries(stream))
    }

    pub(crate) fn is_relayed(&self, peer: &PeerId, stream: &Stream) -> bool {
        self.find_link(peer, |link| link.carries(stream))
            .is_some_and(|link| link.route != Route::Direct)
    }

    pub(crate) fn has_direct_link(&self, peer: &PeerId) -> bool {
        self.find_link(peer, Link::is_direct).is_some()
    }

    /// Returns the peers that are connected only through relays.
    pub(crate) fn only_relayed(&self) -> BTreeSet<PeerId> {
        let state = self.read();
        let peers = state.peers.iter();
        peers
            .filter(|(_, known)| !known.links.iter().any(Link::is_direct))
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// Waits until a peer has a direct connection, or none at all.
    pub(crate) async fn until_direct(&self, peer: &PeerId) {
        self.until(peer, |links| links.iter().any(Link::is_direct))
            .await;
    }

    /// Waits until a connection has closed, or a direct one has opened after it.
    pub(crate) async fn until_replaced(&self, peer: &PeerId, old: ConnectionId) {
        let is_replaced = |links: &[Link]| {
            let at = links.iter().position(|link| link.connection == old);
            at.is_none_or(|at| links[at + 1..].iter().any(Link::is_direct))
        };
        self.until(peer, is_replaced).await;
    }

    /// Waits until the connections of a peer meet a condition, or the peer has disconnected.
    async fn until(&self, peer: &PeerId, is_met: impl Fn(&[Link]) -> bool) {
        loop {
            let mut changes = match self.read().peers.get(peer) {
                Some(known) if !is_met(&known.links) => known.links_changed.subscribe(),
                _ => return,
            };
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    fn find_link(&self, peer: &PeerId, matches: impl Fn(&Link) -> bool) -> Option<Link> {
        let state = self.read();
        let links = &state.peers.get(peer)?.links;
        links.iter().find(|link| matches(link)).cloned()
    }
}
