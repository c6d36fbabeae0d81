//! What a cluster peer needs from its network. The swarm implements it, and so does the simulation
//! of a cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::{Bandwidths, Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::{mpsc, watch};

use super::rpc::{self, RpcStream};
use super::{Error, ForeignPeers, Message, Network, Validator};

/// A shared handle to a peer's network.
pub type SharedNetwork = Arc<dyn ClusterNetwork>;

/// The inbound streams of one protocol, each with the peer that has opened it.
pub type InboundStreams = BoxStream<'static, (PeerId, Box<dyn RpcStream>)>;

/// The connections, addresses, gossip and RPC streams of a cluster peer. The methods of [`Network`]
/// with the same names document the behaviour.
#[async_trait]
pub trait ClusterNetwork: Send + Sync + 'static {
    fn local_peer(&self) -> PeerId;
    fn listen_addrs(&self) -> Vec<Multiaddr>;
    fn addrs_of(&self, peers: &[PeerId]) -> Vec<Multiaddr>;
    fn ips_of(&self, peer: &PeerId) -> BTreeSet<IpAddr>;
    fn peerstore_lines(&self) -> Vec<String>;
    fn learn_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error>;
    async fn import_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error>;
    fn keep_addrs_of(&self, members: &[PeerId]);
    fn forget(&self, peer: &PeerId);
    fn foreign_peers(&self) -> &ForeignPeers;
    fn connected_peers(&self) -> Vec<PeerId>;
    async fn bootstrap(&self, wanted: usize) -> Result<Vec<PeerId>, Error>;
    async fn dial(&self, peer: PeerId) -> Result<(), Error>;
    fn speaks(&self, peer: &PeerId, protocol: &str) -> bool;
    fn has_trusted_quota(&self, peer: &PeerId) -> bool;
    fn bandwidth(&self) -> Bandwidths;
    fn subscribe(
        &self,
        topic: &str,
        validator: Validator,
    ) -> Result<mpsc::Receiver<Message>, Error>;
    fn publish(&self, topic: &str, data: Vec<u8>);
    fn subscribers(&self, topic: &str) -> Option<watch::Receiver<usize>>;

    /// Opens a stream for one RPC call, and dials the peer if necessary.
    async fn open_rpc(&self, peer: PeerId) -> Result<Box<dyn RpcStream>, Error>;

    /// Opens a stream of another protocol. See [`Network::open`].
    async fn open_stream(
        &self,
        peer: PeerId,
        protocol: &'static str,
    ) -> Result<Box<dyn RpcStream>, Error>;

    /// Serves such a protocol. See [`Network::accept`].
    fn accept_streams(
        &self,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<InboundStreams, Error>;
}

#[async_trait]
impl ClusterNetwork for Network {
    fn local_peer(&self) -> PeerId {
        Self::local_peer(self)
    }

    fn listen_addrs(&self) -> Vec<Multiaddr> {
        Self::listen_addrs(self)
    }

    fn addrs_of(&self, peers: &[PeerId]) -> Vec<Multiaddr> {
        Self::addrs_of(self, peers)
    }

    fn ips_of(&self, peer: &PeerId) -> BTreeSet<IpAddr> {
        Self::ips_of(self, peer)
    }

    fn peerstore_lines(&self) -> Vec<String> {
        Self::peerstore_lines(self)
    }

    fn learn_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        Self::learn_addr(self, addr)
    }

    async fn import_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        Self::import_addr(self, addr).await
    }

    fn forget(&self, peer: &PeerId) {
        Self::forget(self, peer);
    }

    fn keep_addrs_of(&self, members: &[PeerId]) {
        Self::keep_addrs_of(self, members);
    }

    fn foreign_peers(&self) -> &ForeignPeers {
        Self::foreign_peers(self)
    }

    fn connected_peers(&self) -> Vec<PeerId> {
        Self::connected_peers(self)
    }

    async fn bootstrap(&self, wanted: usize) -> Result<Vec<PeerId>, Error> {
        Self::bootstrap(self, wanted).await
    }

    async fn dial(&self, peer: PeerId) -> Result<(), Error> {
        Self::dial(self, peer).await
    }

    fn speaks(&self, peer: &PeerId, protocol: &str) -> bool {
        Self::speaks(self, peer, protocol)
    }

    fn has_trusted_quota(&self, peer: &PeerId) -> bool {
        Self::has_trusted_quota(self, peer)
    }

    fn bandwidth(&self) -> Bandwidths {
        Self::bandwidth(self)
    }

    fn subscribe(
        &self,
        topic: &str,
        validator: Validator,
    ) -> Result<mpsc::Receiver<Message>, Error> {
        Self::subscribe(self, topic, validator)
    }

    fn publish(&self, topic: &str, data: Vec<u8>) {
        Self::publish(self, topic, data);
    }

    fn subscribers(&self, topic: &str) -> Option<watch::Receiver<usize>> {
        Self::subscribers(self, topic)
    }

    async fn open_rpc(&self, peer: PeerId) -> Result<Box<dyn RpcStream>, Error> {
        self.open_stream(peer, rpc::PROTOCOL).await
    }

    async fn open_stream(
        &self,
        peer: PeerId,
        protocol: &'static str,
    ) -> Result<Box<dyn RpcStream>, Error> {
        Ok(self.open(peer, &[protocol]).await?.0.into())
    }

    fn accept_streams(
        &self,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<InboundStreams, Error> {
        let mut accepted = self.accept(&[protocol], capacity)?;
        let streams = stream::poll_fn(move |cx| accepted.poll_recv(cx));
        Ok(streams.map(|(peer, stream)| (peer, stream.into())).boxed())
    }
}
