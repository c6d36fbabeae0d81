//! An in-memory network with latency and partitions.
//!
//! A connection exists once one peer has dialled another, and is cut by a crash or a partition.
//! Gossip reaches every peer that a path of connections leads to. RPC calls run the real client and
//! server over in-memory streams.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use base::task::{Tasks, jitter};
use cluster_compat::types::{Bandwidths, Cid, Multiaddr, PeerId, multiaddr_peer};
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use net::rpc::{self, RpcStream};
use net::{ClusterNetwork, Error, ForeignPeers, InboundStreams, Message, Validator};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use super::{Disk, address_of};

/// How long it takes to find out that a peer cannot be reached.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an address is kept without a connection, unless it is a member's. The real hour would
/// only make the histories slower.
pub(crate) const ADDRESS_TTL: Duration = Duration::from_mins(5);
/// The one gossip topic that all clusters share.
const METRICS_TOPIC: &str = "monitor.metrics";
/// Capacity of a subscriber's queue, as in the swarm. A full queue drops messages.
const MAX_MESSAGES: usize = 1024;
/// Number of bytes that a stream buffers in each direction.
const STREAM_BYTES: usize = 64 << 10;

/// Waits for as long as a message is under way.
pub(super) async fn latency() {
    sleep(Duration::from_millis(1) + Duration::from_millis(20).mul_f64(jitter())).await;
}

/// An incoming RPC stream and its caller.
pub(super) type IncomingCall = (PeerId, Box<dyn RpcStream>);

struct Subscription {
    validator: Validator,
    messages: mpsc::Sender<Message>,
}

/// A running peer, as the network sees it.
struct Host {
    /// The queue of new streams for each protocol that the peer serves.
    acceptors: BTreeMap<&'static str, mpsc::Sender<IncomingCall>>,
    topics: BTreeMap<String, Subscription>,
    /// The connections, each with the token that cuts it.
    links: BTreeMap<PeerId, CancellationToken>,
    n_links: watch::Sender<usize>,
    /// The peers whose addresses were learned, with the time of that or of the last connection.
    addresses: BTreeMap<PeerId, Instant>,
    members: Vec<PeerId>,
    foreign: ForeignPeers,
    disk: Disk,
    unplugged: CancellationToken,
}

impl Host {
    /// Returns the peers whose addresses have not expired.
    fn known(&self) -> BTreeSet<PeerId> {
        let valid = self.addresses.iter().filter(|(peer, at)| {
            at.elapsed() < ADDRESS_TTL
                || self.links.contains_key(peer)
                || self.members.contains(peer)
        });
        valid.map(|(peer, _)| *peer).collect()
    }
}

#[derive(Default)]
struct Wiring {
    hosts: BTreeMap<PeerId, Host>,
    /// The peers on the far side of the partition.
    apart: BTreeSet<PeerId>,
    /// The peers that lack the RPC methods that only Rust peers have.
    go_peers: BTreeSet<PeerId>,
    /// The peers whose pings lack the keys that 0.4.0 has added.
    old_peers: BTreeSet<PeerId>,
    /// The peers that get no changes of the pinset, although their connections work.
    lagging: BTreeSet<PeerId>,
    /// Number of RPC calls between all peers so far.
    n_calls: usize,
    /// Number of metrics that all peers have gossiped so far.
    n_gossiped_metrics: usize,
}

impl Wiring {
    /// Returns the connection between two peers, and opens it if that is possible.
    fn connect(&mut self, a: PeerId, b: PeerId) -> Option<CancellationToken> {
        if let Some(link) = self.hosts.get(&a)?.links.get(&b) {
            return Some(link.clone());
        }
        if a == b
            || !self.hosts.contains_key(&b)
            || self.apart.contains(&a) != self.apart.contains(&b)
        {
            return None;
        }
        let link = CancellationToken::new();
        for (from, to) in [(a, b), (b, a)] {
            let host = self.hosts.get_mut(&from)?;
            host.links.insert(to, link.clone());
            host.addresses.insert(to, Instant::now());
            host.n_links.send_replace(host.links.len());
        }
        self.exchange_topics(&a);
        Some(link)
    }

    /// Lets a peer and its neighbours see each other's subscriptions.
    fn exchange_topics(&self, peer: &PeerId) {
        let neighbours = self
            .hosts
            .get(peer)
            .into_iter()
            .flat_map(|host| host.links.keys());
        for (from, to) in neighbours.flat_map(|other| [(peer, other), (other, peer)]) {
            let topics = self.hosts[from].topics.keys();
            for topic in topics.filter(|topic| *topic != METRICS_TOPIC) {
                self.hosts[to].foreign.note(*from, topic);
            }
        }
    }

    fn cut(&mut self, is_cut: impl Fn(&PeerId, &PeerId) -> bool) {
        for (peer, host) in &mut self.hosts {
            let cut: Vec<_> = host
                .links
                .extract_if(.., |other, _| is_cut(peer, other))
                .collect();
            for (other, link) in &cut {
                link.cancel();
                if let Some(at) = host.addresses.get_mut(other) {
                    *at = Instant::now();
                }
            }
            if !cut.is_empty() {
                host.n_links.send_replace(host.links.len());
            }
        }
    }

    /// Returns the other hosts that a path of connections leads to.
    fn reach(&self, from: &PeerId) -> Vec<&Host> {
        let mut seen = BTreeSet::from([from]);
        let mut next = vec![from];
        let mut hosts = Vec::new();
        while let Some(host) = next
            .pop()
            .filter(|_| seen.len() < self.hosts.len())
            .and_then(|peer| self.hosts.get(peer))
        {
            for other in host.links.keys().filter(|other| seen.insert(*other)) {
                next.push(other);
                hosts.push(&self.hosts[other]);
            }
        }
        hosts
    }
}

/// The network that all machines are plugged into.
pub(super) struct Switch {
    wiring: Mutex<Wiring>,
    /// Carries the gossip messages that are under way.
    tasks: Tasks,
}

impl Switch {
    pub(super) fn n_calls(&self) -> usize {
        self.wiring.lock().n_calls
    }

    pub(super) fn n_gossiped_metrics(&self) -> usize {
        self.wiring.lock().n_gossiped_metrics
    }

    pub(super) fn new(tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            wiring: Mutex::default(),
            tasks,
        })
    }

    /// Attaches a starting peer. Returns its end of the network and its incoming calls.
    pub(super) fn plug(
        self: &Arc<Self>,
        peer: PeerId,
        mut known: BTreeSet<PeerId>,
        disk: Disk,
    ) -> (Port, mpsc::Receiver<IncomingCall>) {
        let (calls, incoming) = mpsc::channel(rpc::MAX_WAITING);
        let unplugged = CancellationToken::new();
        known.remove(&peer);
        let topics = BTreeMap::new();
        let links = BTreeMap::new();
        let n_links = watch::Sender::new(0);
        let foreign = ForeignPeers::default();
        let host = Host {
            acceptors: BTreeMap::from([(rpc::PROTOCOL, calls)]),
            topics,
            links,
            n_links,
            addresses: known
                .into_iter()
                .map(|peer| (peer, Instant::now()))
                .collect(),
            members: Vec::new(),
            foreign: foreign.clone(),
            disk,
            unplugged: unplugged.clone(),
        };
        self.wiring.lock().hosts.insert(peer, host);
        (
            Port {
                peer,
                switch: Arc::clone(self),
                foreign,
                unplugged,
            },
            incoming,
        )
    }

    /// Detaches a peer, and returns the peers whose addresses it knew.
    pub(super) fn unplug(&self, peer: &PeerId) -> BTreeSet<PeerId> {
        let mut wiring = self.wiring.lock();
        wiring.cut(|a, b| a == peer || b == peer);
        let host = wiring.hosts.remove(peer).unwrap();
        host.unplugged.cancel();
        host.known()
    }

    pub(super) fn connect(&self, a: PeerId, b: PeerId) {
        self.wiring
            .lock()
            .connect(a, b)
            .expect("both peers must be running");
    }

    pub(super) fn hide_rust_protocols(&self, peer: PeerId) {
        self.wiring.lock().go_peers.insert(peer);
    }

    pub(super) fn set_old(&self, peers: BTreeSet<PeerId>) {
        self.wiring.lock().old_peers = peers;
    }

    pub(super) fn set_lagging(&self, peers: BTreeSet<PeerId>) {
        self.wiring.lock().lagging = peers;
    }

    /// Returns whether two peers are running and have a connection.
    pub(super) fn are_connected(&self, a: &PeerId, b: &PeerId) -> bool {
        let wiring = self.wiring.lock();
        let host = wiring.hosts.get(a);
        host.is_some_and(|host| host.links.contains_key(b))
    }

    pub(super) fn partition(&self, apart: BTreeSet<PeerId>) {
        let mut wiring = self.wiring.lock();
        wiring.cut(|a, b| apart.contains(a) != apart.contains(b));
        wiring.apart = apart;
    }
}

/// One peer's end of the network. It does nothing once that peer has been killed.
#[derive(Clone)]
pub(super) struct Port {
    peer: PeerId,
    switch: Arc<Switch>,
    foreign: ForeignPeers,
    unplugged: CancellationToken,
}

impl Port {
    fn with_host<R: Default>(&self, job: impl FnOnce(&mut Host) -> R) -> R {
        let mut wiring = self.switch.wiring.lock();
        wiring
            .hosts
            .get_mut(&self.peer)
            .filter(|_| !self.unplugged.is_cancelled())
            .map(job)
            .unwrap_or_default()
    }

    async fn link(&self, peer: PeerId) -> Result<CancellationToken, Error> {
        latency().await;
        // Any neighbour can supply an address.
        let can_find =
            self.with_host(|host| !host.links.is_empty() || host.known().contains(&peer));
        let link = can_find.then(|| self.switch.wiring.lock().connect(self.peer, peer));
        if let Some(link) = link.flatten() {
            return Ok(link);
        }
        sleep(DIAL_TIMEOUT).await;
        Err(Error::Dial {
            peer,
            reason: net::DialReason::Other("no route to host".into()),
        })
    }

    /// Returns a block of the CRDT's DAG from any peer that this one is connected to.
    pub(super) fn fetch_block(&self, cid: &Cid) -> Option<Vec<u8>> {
        let wiring = self.switch.wiring.lock();
        if wiring.lagging.contains(&self.peer) {
            return None;
        }

        let mut others = wiring
            .hosts
            .get(&self.peer)?
            .links
            .keys()
            .map(|other| &wiring.hosts[other]);
        others.find_map(|host| store::blocks::load(&host.disk, cid).unwrap())
    }
}

#[async_trait]
impl ClusterNetwork for Port {
    fn local_peer(&self) -> PeerId {
        self.peer
    }

    fn listen_addrs(&self) -> Vec<Multiaddr> {
        Vec::new()
    }

    fn addrs_of(&self, peers: &[PeerId]) -> Vec<Multiaddr> {
        self.with_host(|host| {
            let known = host.known();
            peers
                .iter()
                .filter(|peer| known.contains(peer))
                .map(address_of)
                .collect()
        })
    }

    fn ips_of(&self, _: &PeerId) -> BTreeSet<IpAddr> {
        BTreeSet::new()
    }

    fn peerstore_lines(&self) -> Vec<String> {
        self.with_host(|host| {
            host.known()
                .iter()
                .map(|peer| address_of(peer).to_string())
                .collect()
        })
    }

    fn learn_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        let peer = multiaddr_peer(addr).ok_or_else(|| Error::NoPeerId { addr: addr.clone() })?;
        if peer != self.peer {
            self.with_host(|host| host.addresses.insert(peer, Instant::now()));
        }
        Ok(peer)
    }

    async fn import_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        self.learn_addr(addr)
    }

    fn forget(&self, peer: &PeerId) {
        self.with_host(|host| host.addresses.remove(peer));
    }

    fn keep_addrs_of(&self, members: &[PeerId]) {
        self.with_host(|host| host.members = members.to_vec());
    }

    fn foreign_peers(&self) -> &ForeignPeers {
        &self.foreign
    }

    fn connected_peers(&self) -> Vec<PeerId> {
        self.with_host(|host| host.links.keys().copied().collect())
    }

    async fn bootstrap(&self, wanted: usize) -> Result<Vec<PeerId>, Error> {
        latency().await;
        let known = self.with_host(|host| host.known());
        let mut connected = self.connected_peers();
        let n_before = connected.len();
        let mut wiring = self.switch.wiring.lock();
        for peer in known {
            if connected.len() < wanted
                && !connected.contains(&peer)
                && wiring.connect(self.peer, peer).is_some()
            {
                connected.push(peer);
            }
        }
        Ok(connected.split_off(n_before))
    }

    async fn dial(&self, peer: PeerId) -> Result<(), Error> {
        self.link(peer).await.map(drop)
    }

    fn speaks(&self, peer: &PeerId, protocol: &str) -> bool {
        let is_go = self.switch.wiring.lock().go_peers.contains(peer);
        let is_offered = !is_go || protocol == rpc::PROTOCOL;
        is_offered && self.with_host(|host| host.links.contains_key(peer))
    }

    fn has_trusted_quota(&self, _: &PeerId) -> bool {
        true
    }

    fn bandwidth(&self) -> Bandwidths {
        Bandwidths::default()
    }

    fn subscribe(
        &self,
        topic: &str,
        validator: Validator,
    ) -> Result<mpsc::Receiver<Message>, Error> {
        let (messages, received) = mpsc::channel(MAX_MESSAGES);
        self.with_host(|host| {
            host.topics.insert(
                topic.to_owned(),
                Subscription {
                    validator,
                    messages,
                },
            )
        });
        self.switch.wiring.lock().exchange_topics(&self.peer);
        Ok(received)
    }

    fn publish(&self, topic: &str, mut data: Vec<u8>) {
        let Self {
            peer,
            switch,
            unplugged,
            ..
        } = self.clone();
        if topic == METRICS_TOPIC {
            let mut wiring = switch.wiring.lock();
            wiring.n_gossiped_metrics += 1;
            if wiring.old_peers.contains(&peer) {
                hide_new_keys(&mut data);
            }
        }

        let topic = topic.to_owned();
        self.switch.tasks.spawn("gossip", async move {
            // The delay is constant, so that the messages of one peer arrive in order.
            sleep(Duration::from_millis(10)).await;
            let wiring = switch.wiring.lock();
            let hosts = wiring
                .reach(&peer)
                .into_iter()
                .filter(|_| !unplugged.is_cancelled());
            for subscription in hosts.filter_map(|host| host.topics.get(&topic)) {
                if (subscription.validator)(&peer, &data) {
                    let _ = subscription.messages.try_send(Message {
                        source: peer,
                        from: peer,
                        data: data.clone(),
                    });
                }
            }
        });
    }

    fn subscribers(&self, _: &str) -> Option<watch::Receiver<usize>> {
        self.with_host(|host| Some(host.n_links.subscribe()))
    }

    async fn open_rpc(&self, peer: PeerId) -> Result<Box<dyn RpcStream>, Error> {
        self.open_stream(peer, rpc::PROTOCOL).await
    }

    async fn open_stream(
        &self,
        peer: PeerId,
        protocol: &'static str,
    ) -> Result<Box<dyn RpcStream>, Error> {
        let link = self.link(peer).await?;
        let acceptor = self.switch.wiring.lock().hosts[&peer]
            .acceptors
            .get(protocol)
            .cloned();
        let Some(acceptor) = acceptor else {
            let protocols = protocol.to_owned();
            return Err(Error::Unsupported { peer, protocols });
        };

        let end = |bytes| {
            Box::new(Stream {
                bytes,
                link: link.clone(),
                cut: Box::pin(link.clone().cancelled_owned()),
            })
        };
        self.switch.wiring.lock().n_calls += usize::from(protocol == rpc::PROTOCOL);
        let (own, theirs) = tokio::io::duplex(STREAM_BYTES);
        acceptor
            .send((self.peer, end(theirs)))
            .await
            .map_err(|_| Error::Stopped)?;
        Ok(end(own))
    }

    fn accept_streams(
        &self,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<InboundStreams, Error> {
        let (acceptor, mut accepted) = mpsc::channel(capacity);
        self.with_host(|host| host.acceptors.insert(protocol, acceptor));
        Ok(stream::poll_fn(move |cx| accepted.poll_recv(cx)).boxed())
    }
}

/// One end of a stream, which fails when its connection is cut.
struct Stream {
    bytes: DuplexStream,
    link: CancellationToken,
    cut: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl Stream {
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        io: impl FnOnce(Pin<&mut DuplexStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        match self.cut.poll_unpin(cx) {
            Poll::Ready(()) => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
            Poll::Pending => io(Pin::new(&mut self.bytes), cx),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(cx, |bytes, cx| bytes.poll_read(cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll(cx, |bytes, cx| bytes.poll_write(cx, buf))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.bytes).poll_shutdown(cx)
    }
}

impl RpcStream for Stream {
    fn is_cut(&mut self) -> BoxFuture<'_, bool> {
        future::ready(self.link.is_cancelled()).boxed()
    }
}

/// Renames the keys that 0.4.0 has added to the ping. The length of the metric stays the same.
fn hide_new_keys(metric: &mut [u8]) {
    for key in [&b"\"folders\""[..], b"\"snapshots\"", b"\"journals\""] {
        if let Some(at) = metric.windows(key.len()).position(|bytes| bytes == key) {
            metric[at + 1] = b'_';
        }
    }
}
