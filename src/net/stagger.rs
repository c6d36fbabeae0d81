//! Gives the public QUIC addresses of a peer a head start over its other public addresses.
//!
//! A Go peer admits only 16 connections from one IP address in a burst, and then one every five
//! seconds. A dial at all its transports would use up several. libp2p's own ranking would also
//! delay hole punches, and keeps its pauses after an address has failed.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use libp2p::core::Transport;
use libp2p::core::transport::{Boxed, DialOpts, ListenerId, TransportError, TransportEvent};
use tokio::sync::watch;

use super::addrs;
use super::streams::Streams;

/// Go: go-libp2p `swarm.PublicTCPDelay`.
const QUIC_HEAD_START: Duration = Duration::from_millis(250);

/// The transport that delays dials. The swarm drops the delayed ones if QUIC succeeds.
pub(super) struct Stagger<O> {
    inner: Boxed<O>,
    streams: Arc<Streams>,
    /// A channel for each peer that is being dialled. Each QUIC dial holds a receiver until it
    /// ends, and each other dial holds a sender.
    peers: HashMap<PeerId, watch::Sender<()>>,
}

impl<O> Stagger<O> {
    pub(super) fn new(inner: Boxed<O>, streams: Arc<Streams>) -> Self {
        Self {
            inner,
            streams,
            peers: HashMap::new(),
        }
    }
}

impl<O: Send + 'static> Transport for Stagger<O> {
    type Output = O;
    type Error = io::Error;
    type ListenerUpgrade = <Boxed<O> as Transport>::ListenerUpgrade;
    type Dial = BoxFuture<'static, io::Result<O>>;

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
        // This future does nothing until it is polled.
        let dial = self.inner.dial(addr.clone(), options)?;
        let Some((peer, _)) = addrs::split_peer(&addr) else {
            return Ok(dial);
        };
        let may_be_hole_punch = self.streams.is_connected(&peer);
        if may_be_hole_punch || !addrs::is_direct(&addr) || !addrs::is_public(&addr) {
            return Ok(dial);
        }

        self.peers
            .retain(|_, dials| dials.sender_count() > 1 || dials.receiver_count() > 0);
        let quic_dials = self.peers.entry(peer).or_default().clone();
        if addrs::is_quic(&addr) {
            let running = quic_dials.subscribe();
            return Ok(dial.inspect(move |_| drop(running)).boxed());
        }

        let delayed = async move {
            let _ = tokio::time::timeout(QUIC_HEAD_START, quic_dials.closed()).await;
            dial.await
        };
        Ok(delayed.boxed())
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        Pin::new(&mut self.inner).poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, ready};

    use libp2p::core::Endpoint;
    use libp2p::core::transport::PortUse;

    use super::*;

    /// A transport whose dials succeed as soon as they are polled.
    struct Immediate;

    impl Transport for Immediate {
        type Output = ();
        type Error = io::Error;
        type ListenerUpgrade = Ready<io::Result<()>>;
        type Dial = Ready<io::Result<()>>;

        fn listen_on(
            &mut self,
            _: ListenerId,
            addr: Multiaddr,
        ) -> Result<(), TransportError<io::Error>> {
            Err(TransportError::MultiaddrNotSupported(addr))
        }

        fn remove_listener(&mut self, _: ListenerId) -> bool {
            false
        }

        fn dial(
            &mut self,
            _: Multiaddr,
            _: DialOpts,
        ) -> Result<Self::Dial, TransportError<io::Error>> {
            Ok(ready(Ok(())))
        }

        fn poll(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
            Poll::Pending
        }
    }

    #[tokio::test]
    async fn public_tcp_waits_for_a_running_quic_dial_but_not_for_long() {
        let streams = Streams::new(PeerId::random(), Duration::ZERO);
        let mut transport = Stagger::new(Transport::boxed(Immediate), Arc::new(streams));
        let peer = PeerId::random();
        let mut dial = |addr: &str| {
            let options = DialOpts {
                role: Endpoint::Dialer,
                port_use: PortUse::Reuse,
            };
            let addr = format!("{addr}/p2p/{peer}").parse().unwrap();
            transport.dial(addr, options).unwrap()
        };

        let mut tcp = dial("/ip4/11.1.0.1/tcp/1");
        let quic = dial("/ip4/11.1.0.1/udp/1/quic-v1");
        assert!((&mut tcp).now_or_never().is_none());
        assert!(dial("/ip4/10.0.0.1/tcp/1").now_or_never().is_some());
        tcp.await.unwrap();

        drop(quic);
        assert!(dial("/ip4/11.1.0.1/tcp/1").now_or_never().is_some());
    }
}
