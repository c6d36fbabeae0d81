//! The node's libp2p swarm: a `net` instance that is open to all IPFS peers, and the operations
//! that the node uses.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_types::{Bandwidths, Cid, Multiaddr, PeerId};
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use libp2p::identity::Keypair;
use net::{AddressFilter, Blocks, Connection, Contact, Fetched, Network, OpenArgs, SwarmOptions};
use rand::Rng as _;
use tokio::sync::{Notify, mpsc};

use super::peer_lists::PeerLists;
use super::providers::{Announcer, Content, Progress};
use crate::names::ipns;

/// Protocol ID of libp2p ping. Go: `go-libp2p/p2p/protocol/ping`.
const PING: &str = "/ipfs/ping/1.0.0";

/// Protocols that the node reports. The WAN DHT is omitted, because only a publicly reachable node
/// serves it.
const PROTOCOLS: &[&str] = &[
    "/ipfs/bitswap",
    "/ipfs/bitswap/1.0.0",
    "/ipfs/bitswap/1.1.0",
    "/ipfs/bitswap/1.2.0",
    "/ipfs/id/1.0.0",
    "/ipfs/id/push/1.0.0",
    "/ipfs/lan/kad/1.0.0",
    PING,
    "/libp2p/autonat/1.0.0",
    "/libp2p/autonat/2/dial-back",
    "/libp2p/circuit/relay/0.2.0/stop",
    "/libp2p/dcutr",
];

/// Payload size of one ping.
const PING_BYTES: usize = 32;

/// Timeout of one ping. Go: Kubo `ping.go`, `kPingTimeout`.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the IPFS nodes of the cluster's other trusted members that are online. It must not
/// block.
pub(crate) type Members = Box<dyn Fn() -> Vec<Contact> + Send + Sync>;

/// Returns the members' IPFS nodes, or none if the cluster peer has not started yet.
pub(crate) fn list_members(members: &OnceLock<Members>) -> Vec<Contact> {
    members.get().map(|members| members()).unwrap_or_default()
}

/// Arguments of [`Swarm::start`].
pub(crate) struct SwarmArgs {
    /// The node's libp2p identity.
    pub(crate) keypair: Keypair,
    /// Pre-shared key of the private network, if there is one.
    pub(crate) secret: Option<[u8; 32]>,
    /// Addresses on which the swarm listens.
    pub(crate) listen: Vec<Multiaddr>,
    /// The addresses to announce, the address filter and the certificate.
    pub(crate) options: SwarmOptions,
    /// The bootstrap peers, and the peers to stay connected to.
    pub(crate) peer_lists: Arc<PeerLists>,
    /// Whether the node runs without a cluster peer, and so never has members.
    pub(crate) is_alone: bool,
    /// Whether to discover peers on the local network through mDNS.
    pub(crate) mdns: bool,
    /// The block store that Bitswap serves to other peers.
    pub(crate) blocks: Arc<dyn Blocks>,
    /// The content to announce to the DHTs.
    pub(crate) announced: Content,
    /// Task set that owns the swarm's background tasks.
    pub(crate) tasks: Tasks,
}

/// Handle to the node's swarm. Clones refer to the same swarm.
#[derive(Clone)]
pub(crate) struct Swarm {
    network: Network,
    announcer: Announcer,
    members: Arc<OnceLock<Members>>,
    pub(crate) filter: AddressFilter,
}

impl Swarm {
    /// Starts listening. Bootstrapping and announcements continue in the background.
    pub(crate) async fn start(args: SwarmArgs) -> Result<Self, net::Error> {
        let SwarmArgs {
            keypair,
            secret,
            listen,
            options,
            peer_lists,
            is_alone,
            mdns,
            blocks,
            announced,
            tasks,
        } = args;
        let bootstrap = peer_lists.get().bootstrap;

        let filter = options.filter.clone();
        let members = Arc::<OnceLock<Members>>::default();
        let of_filter = Arc::clone(&members);
        filter.exempt(Box::new(move || {
            let lists = peer_lists.get();
            let members = list_members(&of_filter);
            let of_members = members.into_iter().flat_map(|member| member.addrs);
            of_members
                .chain(lists.bootstrap)
                .chain(lists.peering)
                .collect()
        }));

        let args = OpenArgs {
            keypair,
            secret,
            judge: ipns::is_better,
            listen,
            bootstrap,
            mdns,
            blocks,
            digest: ipld::hash::digest,
            options,
            tasks: tasks.clone(),
        };
        let network = Network::start_open(args).await?;
        if is_alone {
            net::usage::start(&network, &tasks);
        }

        let announcer = Announcer::start(
            &network,
            &announced,
            (!is_alone).then_some(&members),
            &tasks,
        );
        Ok(Self {
            network,
            announcer,
            members,
            filter,
        })
    }

    /// Sets the function that names the members' IPFS nodes. Only the first call has an effect.
    pub(crate) fn set_members(&self, members: Members) {
        let _ = self.members.set(members);

        let members = Arc::clone(&self.members);
        self.network.protect_members(Arc::new(move || {
            let nodes = list_members(&members);
            nodes.iter().map(|node| node.peer).collect()
        }));
    }

    /// Returns the IPFS nodes of the cluster's other online members. A node without a cluster peer
    /// has none.
    pub(crate) fn members(&self) -> Vec<Contact> {
        list_members(&self.members)
    }

    /// Returns the underlying network, for protocols of the node's own.
    pub(crate) const fn network(&self) -> &Network {
        &self.network
    }

    pub(crate) const fn local_peer(&self) -> PeerId {
        self.network.local_peer()
    }

    /// Returns the addresses that the node advertises, without the `/p2p` suffix.
    pub(crate) fn addrs(&self) -> Vec<Multiaddr> {
        self.network.listen_addrs()
    }

    /// Returns the libp2p protocols that the node reports as supported.
    #[expect(
        clippy::unused_self,
        reason = "the protocols may later depend on the node's reachability"
    )]
    pub(crate) fn protocols(&self) -> Vec<String> {
        PROTOCOLS
            .iter()
            .map(|protocol| (*protocol).to_owned())
            .collect()
    }

    /// Returns the local addresses of the listening sockets.
    pub(crate) fn sockets(&self) -> Vec<Multiaddr> {
        self.network.sockets()
    }

    /// Returns all open connections to peers.
    pub(crate) fn connections(&self) -> Vec<Connection> {
        self.network.connections()
    }

    /// Returns the known addresses of all peers.
    pub(crate) fn known_peers(&self) -> Vec<Contact> {
        self.network.known_peers()
    }

    /// Returns whether the node has an open connection to a peer.
    pub(crate) fn is_connected(&self, peer: &PeerId) -> bool {
        self.network.connected_peers().binary_search(peer).is_ok()
    }

    /// Connects to a peer. If the address has only a peer ID, the peer is looked up in the DHTs.
    pub(crate) async fn connect(&self, addr: &Multiaddr) -> Result<PeerId, net::Error> {
        self.network.connect(addr).await
    }

    /// Protects the connections to an explicitly requested peer from being closed when there are
    /// too many.
    pub(crate) fn protect(&self, peer: PeerId) {
        self.network.protect([peer]);
    }

    /// Replaces the bootstrap addresses in the peerstore, from which the swarm dials when it has
    /// few connections.
    pub(crate) fn replace_bootstrap(&self, old: &[Multiaddr], new: &[Multiaddr]) {
        for (peer, _) in old
            .iter()
            .filter(|addr| !new.contains(addr))
            .filter_map(net::split_peer)
        {
            self.network.forget(&peer);
        }

        for addr in new {
            // An address without a peer ID is refused here, and is used from the next start.
            let _ = self.network.add_addr(addr);
        }
    }

    /// Connects to a peer at any of its addresses.
    pub(crate) async fn dial(&self, contact: &Contact) -> Result<(), net::Error> {
        self.network.dial_at(contact).await
    }

    /// Closes all connections to a peer, or only those at `addr`. Returns the number of closed
    /// connections.
    pub(crate) async fn disconnect(
        &self,
        peer: PeerId,
        addr: Option<Multiaddr>,
    ) -> Result<usize, net::Error> {
        self.network.disconnect(peer, addr).await
    }

    /// Opens a ping stream to a peer.
    pub(crate) async fn pinger(&self, peer: PeerId) -> Result<Pinger, net::Error> {
        let (stream, _) = self.network.open(peer, &[PING]).await?;
        Ok(Pinger { stream })
    }

    /// Searches the DHTs for providers of a block. The channel yields them as they are found and
    /// closes when the search ends.
    pub(crate) async fn find_providers(
        &self,
        cid: &Cid,
    ) -> Result<mpsc::Receiver<Contact>, net::Error> {
        self.network.find_providers(cid).await
    }

    /// Queues CIDs for announcement to the DHTs.
    pub(crate) fn provide(&self, cids: &[Cid]) {
        self.announcer.add(cids);
    }

    /// Announces a block to the DHTs immediately, bypassing the queue.
    pub(crate) async fn provide_now(&self, cid: &Cid) -> Result<(), net::Error> {
        self.network.provide(cid).await
    }

    /// Publishes a record to the DHTs.
    pub(crate) async fn put_value(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), net::Error> {
        self.network.put_value(key, value).await
    }

    /// Searches the DHTs for the records of a key. The channel yields them as peers respond.
    pub(crate) async fn get_values(
        &self,
        key: Vec<u8>,
    ) -> Result<mpsc::Receiver<Vec<u8>>, net::Error> {
        self.network.get_values(key).await
    }

    /// Starts announcing all provided blocks to the DHTs again.
    pub(crate) fn reprovide(&self) {
        self.announcer.reprovide();
    }

    /// Returns the state of the announcements to one DHT.
    pub(crate) fn provide_progress(&self, scope: net::Scope) -> Progress {
        self.announcer.progress(scope)
    }

    /// Drops the queued announcements of new roots, and returns their number.
    pub(crate) fn clear_provide_queue(&self) -> usize {
        self.announcer.clear()
    }

    /// Notifies Bitswap that blocks were stored, so that it sends them to the peers that want them.
    pub(crate) fn stored(&self, cids: &[Cid]) {
        self.network.blocks_stored(cids);
    }

    /// Fails if the hash of a CID is too short or unknown, so that a fetched block could not be
    /// verified.
    pub(crate) fn check_verifiable(&self, cid: &Cid) -> Result<(), net::Error> {
        self.network.check_verifiable(cid)
    }

    /// Fetches a block from any connected peer that has it; see [`Network::fetch_block_in`].
    pub(crate) async fn fetch(
        &self,
        session: net::SessionId,
        cid: Cid,
        likely: &[PeerId],
        missing: Arc<Notify>,
    ) -> Result<Fetched, net::Error> {
        self.network
            .fetch_block_in(session, cid, likely, missing)
            .await
    }

    /// Fetches a block from the peers in `only`; see [`Network::fetch_block_only_from`].
    pub(crate) async fn fetch_only_from(
        &self,
        cid: Cid,
        likely: &[PeerId],
        only: Arc<[PeerId]>,
    ) -> Result<Fetched, net::Error> {
        self.network.fetch_block_only_from(cid, likely, only).await
    }

    /// Returns whether a connected peer has announced a protocol.
    pub(crate) fn speaks(&self, peer: &PeerId, protocol: &str) -> bool {
        self.network.speaks(peer, protocol)
    }

    /// Opens a stream of a protocol to a peer.
    pub(crate) async fn open(
        &self,
        peer: PeerId,
        protocol: &'static str,
    ) -> Result<net::Stream, net::Error> {
        Ok(self.network.open(peer, &[protocol]).await?.0)
    }

    /// Returns the queue of the inbound streams of a protocol; see [`Network::accept`].
    pub(crate) fn accept(
        &self,
        protocol: &'static str,
        capacity: usize,
    ) -> Result<mpsc::Receiver<(PeerId, net::Stream)>, net::Error> {
        self.network.accept(&[protocol], capacity)
    }

    /// Returns Bitswap's wantlist, peers and traffic counters.
    pub(crate) async fn bitswap_stat(&self) -> Result<net::Stat, net::Error> {
        self.network.bitswap_stat().await
    }

    /// Returns the CIDs that a peer has requested from this node.
    pub(crate) fn wantlist_of(&self, peer: &PeerId) -> Vec<Cid> {
        self.network.wantlist_of(peer)
    }

    /// Returns the traffic statistics for each protocol.
    pub(crate) fn bandwidth(&self) -> Bandwidths {
        self.network.bandwidth()
    }
}

/// An open libp2p ping stream to a peer.
pub(crate) struct Pinger {
    stream: net::Stream,
}

impl Pinger {
    /// Sends one ping and returns the round-trip time.
    pub(crate) async fn ping(&mut self) -> std::io::Result<Duration> {
        let mut sent = [0; PING_BYTES];
        rand::rng().fill_bytes(&mut sent);

        let began = Instant::now();
        let echoed = async {
            self.stream.write_all(&sent).await?;
            self.stream.flush().await?;
            let mut echo = [0; PING_BYTES];
            self.stream.read_exact(&mut echo).await?;
            std::io::Result::Ok(echo)
        };
        let echo = tokio::time::timeout(PING_TIMEOUT, echoed).await;
        let echo: [u8; PING_BYTES] = echo.map_err(|_| std::io::ErrorKind::TimedOut)??;

        if echo != sent {
            return Err(std::io::Error::other("ping packet was incorrect"));
        }
        Ok(began.elapsed())
    }
}
