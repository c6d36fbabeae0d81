//! Dials peers through relays: it connects to a relay at all its addresses, and then opens one
//! circuit.
//!
//! A peer behind NAT has one circuit address for each address of its relay. Left to itself, libp2p
//! dials the relay only at the first, which may have a transport or an IP version that we lack.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use libp2p::core::Transport;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent};
use libp2p::relay::client;
use parking_lot::Mutex;

use super::{Contact, Network, addrs};

/// Head start of a peer's direct addresses. Go: go-libp2p `swarm.RelayDelay`.
const DIRECT_HEAD_START: Duration = Duration::from_millis(500);

type Relayed = Boxed<client::Connection>;

/// The addresses of a relay. The swarm passes all addresses of a dial to the transport before it
/// polls any of them, so the dial of the first one finds the others here.
type RelayAddrs = Mutex<Vec<Multiaddr>>;

/// The transport for circuit addresses. libp2p has a fixed limit of ten circuits that open through
/// one relay at the same moment. Go allows 128, but a refused dial is repeated by the next search.
pub(super) struct Circuits {
    inner: Relayed,
    network: Network,
    /// The dials that have not reached their relay yet, by relay and destination.
    pending: HashMap<(PeerId, PeerId), Weak<RelayAddrs>>,
}

impl Circuits {
    pub(super) fn new(inner: client::Transport, network: Network) -> Self {
        Self {
            inner: inner.boxed(),
            network,
            pending: HashMap::new(),
        }
    }
}

impl Transport for Circuits {
    type Output = client::Connection;
    type Error = io::Error;
    type ListenerUpgrade = <Relayed as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<Self::Output>>;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<io::Error>> {
        self.inner.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        options: DialOpts,
    ) -> Result<Self::Dial, TransportError<io::Error>> {
        let Some((relay, relay_addr)) = addrs::relay_of(&addr) else {
            return self.inner.dial(addr, options);
        };
        let Some((peer, _)) = addrs::split_peer(&addr) else {
            return self.inner.dial(addr, options);
        };

        self.pending.retain(|_, addrs| addrs.strong_count() > 0);
        if let Some(shared) = self.pending.get(&(relay, peer)).and_then(Weak::upgrade) {
            shared.lock().push(relay_addr);
            let note = io::Error::other("dialled together with another address of this relay");
            return Err(TransportError::Other(note));
        }

        // This future does nothing until it is polled.
        let circuit = self.inner.dial(addr, options)?;
        let relay_addrs = Arc::new(Mutex::new(vec![relay_addr]));
        self.pending
            .insert((relay, peer), Arc::downgrade(&relay_addrs));

        let network = self.network.clone();
        let dial = async move {
            if has_direct_addr(&network, &peer) {
                tokio::time::sleep(DIRECT_HEAD_START).await;
            }

            let addrs = std::mem::take(&mut *relay_addrs.lock());
            drop(relay_addrs);
            let connected = network.dial_without_search(Contact { peer: relay, addrs });
            connected.await.map_err(io::Error::other)?;
            circuit.await
        };
        Ok(dial.boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.inner).poll(cx)
    }
}

/// Whether a peer may be reachable over the internet without a relay. A private address needs no
/// head start, because it responds sooner than a relay or not at all.
fn has_direct_addr(network: &Network, peer: &PeerId) -> bool {
    let known = network.shared.peerstore().addrs(peer, Instant::now());
    known
        .iter()
        .any(|addr| addrs::is_direct(addr) && addrs::is_public(addr))
}
