//! Peer-to-peer networking: the libp2p swarm that holds all connections to other peers.
//!
//! ```text
//! callers ── Network (handle) ──Cmd──▶ Worker: one select! over commands, swarm events and a timer
//!                │                        │ transport: TCP, WebSocket, QUIC, secret, noise, TLS, yamux
//!                └── Shared (state read ◀─┤ behaviour: limits, identify, ping, gossip, DHTs, reachability, streams
//!                    without await)       └─▶ subscriptions: one bounded channel per topic
//! ```
//!
//! There are two kinds of swarm, both configured in `plan`. The cluster's swarm
//! ([`Network::start`]) has a secret, gossip and a peerstore file, and uses its DHTs to find peer
//! addresses. The embedded node's swarm ([`Network::start_open`]) has no gossip, also listens on
//! QUIC, and uses its DHTs for content routing.
//!
//! [`host`] reuses the transport and the streams for HTTP over libp2p. `addrs`, `peerstore`,
//! `bootstrap`, `dht::lookup` and `limits` hold the decision logic and use neither sockets nor
//! clocks. Message formats are in the `wire` crate.
//!
//! Invariants:
//! - Every queue to or from the swarm is bounded.
//! - Publishing on a topic without other subscribers neither signs a message nor sends a command.
//! - No lock of `Shared` is held across an await.
//! - A gossip message is delivered only after the validator of its topic has accepted it.

mod addrs;
mod admission;
pub mod answer;
mod autonat;
mod bandwidth;
mod behaviour;
mod bitswap;
mod bootstrap;
mod circuits;
mod cluster_network;
mod contacts;
mod dht;
mod dialer;
mod dialled_ip;
mod dnsaddr;
mod error;
mod filter;
mod foreign;
mod framing;
mod gate;
mod gossip;
mod hole_punch;
pub mod host;
mod identify_filter;
mod identify_reader;
mod limits;
mod lookup;
mod mdns;
pub mod monitor;
mod peerstore;
mod ping;
mod plan;
mod port_mapping;
pub mod ports;
pub mod rpc;
mod secret_mismatch;
mod stagger;
mod stats;
mod streams;
#[cfg(test)]
mod testing;
mod transport;
pub mod usage;
mod websocket;
mod worker;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_config as config;
use cluster_types::{Bandwidths, Multiaddr, PeerId};
use futures::future::BoxFuture;
use libp2p::gossipsub::IdentTopic;
use libp2p::identity::Keypair;
use libp2p::kad::{Record, RecordKey};
use libp2p::swarm::dial_opts::DialOpts;
use parking_lot::{Mutex, MutexGuard, RwLock};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, warn};
pub use wire::bitswap_pb::MAX_BLOCK_BYTES;

pub use self::addrs::{
    announced, guessed_addresses, has_public_name, is_dialable, is_public, is_relayed, most_useful,
    split_peer,
};
pub use self::admission::{Admission, Permit, Quota, Trust};
use self::bandwidth::Traffic;
use self::bitswap::Bitswap;
pub use self::bitswap::{BlockResponse, Blocks, Digest, DirectReader, Fetched, SessionId, Stat};
pub use self::cluster_network::{ClusterNetwork, InboundStreams, SharedNetwork};
use self::contacts::Contacts;
pub use self::contacts::{Connection, Contact, Identity};
pub use self::dht::Scope;
pub use self::dht::records::Judge;
pub use self::dnsaddr::{expand, resolve};
pub use self::error::{DialFailure, DialReason, Error};
pub use self::filter::{AddressFilter, Exemptions, Filtered};
pub use self::foreign::ForeignPeers;
pub use self::gate::Gate;
pub use self::lookup::txt_resolver;
use self::mdns::Mdns;
use self::peerstore::Peerstore;
use self::plan::{InitialAddr, Plan};
pub use self::plan::{OpenArgs, SwarmOptions};
pub use self::stats::{Limits, Opened, Stats};
use self::streams::Streams;
pub use self::streams::{PeerEvent, Stream};
pub use self::websocket::{Certificate, CertificateError};
use self::worker::Worker;

/// Capacity of the command queue of the swarm's event loop. A burst of published messages can fill
/// it.
const MAX_COMMANDS: usize = 1024;

/// Capacity of a topic's subscriber queue. If the queue is full, messages are dropped and a warning
/// is logged.
const MAX_MESSAGES: usize = 1024;

/// Decides from a gossip message's signer and payload whether to accept the message. It runs on the
/// swarm's event loop for every message, so it must be fast and must not wait for contended locks.
pub type Validator = Arc<dyn Fn(&PeerId, &[u8]) -> bool + Send + Sync>;

/// Returns the peers whose connections the connection manager must not close. Runs on the swarm's
/// event loop.
pub type Members = Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>;

/// A gossip message received on a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The peer that signed the message.
    pub source: PeerId,
    /// The connected peer that delivered the message: the signer or a forwarding peer.
    pub from: PeerId,
    /// The payload of the message.
    pub data: Vec<u8>,
}

/// A cloneable handle to a running swarm.
#[derive(Clone)]
pub struct Network {
    local_peer: PeerId,
    commands: mpsc::Sender<Cmd>,
    shared: Arc<Shared>,
}

/// Arguments of [`Network::start`].
pub struct NetworkArgs<'a> {
    /// The identity of this peer.
    pub keypair: Keypair,
    /// The pre-shared key of the private network, or `None` for an open network.
    pub secret: Option<[u8; 32]>,
    /// The configuration of addresses, gossip, limits and timeouts.
    pub config: &'a config::Cluster,
    /// The addresses from the peerstore file, in file order.
    pub peerstore: Vec<Multiaddr>,
    /// The peers whose connections are refused.
    pub gate: Gate,
    /// The task group that runs the swarm's tasks.
    pub tasks: Tasks,
}

enum Cmd {
    Subscribe {
        topic: Arc<Topic>,
        validator: Validator,
        messages: mpsc::Sender<Message>,
    },
    Publish {
        topic: Arc<Topic>,
        data: Vec<u8>,
    },
    Bootstrap {
        wanted: usize,
        respond_to: oneshot::Sender<Vec<PeerId>>,
    },
    /// Reports a peer that was discovered through mDNS or `/dnsaddr`.
    Found {
        peer: PeerId,
        addrs: Vec<Multiaddr>,
    },
    /// Connects to a peer, at the contact's addresses and those in the peerstore.
    Dial {
        contact: Contact,
        may_search: bool,
        respond_to: oneshot::Sender<Result<(), Error>>,
    },
    /// Reports addresses that a DHT server has named.
    Located(Contact),
    /// Reports the end of the search for a peer's addresses.
    Searched {
        peer: PeerId,
    },
    /// Dials a peer that is connected through a relay.
    Punch(DialOpts),
    /// Closes all connections to a peer, or only those at `addr`, and responds with the number of
    /// closed connections.
    Disconnect {
        peer: PeerId,
        addr: Option<Multiaddr>,
        respond_to: oneshot::Sender<usize>,
    },
    /// Reports a peer that has exceeded its budget of unwanted blocks.
    Flooded {
        peer: PeerId,
    },
    /// Exempts trusted peers from the connection limits.
    Reserve {
        peers: Vec<PeerId>,
    },
    /// Reports the result of testing the node's addresses.
    Reachability(autonat::Verdict),
    /// Reports the public addresses from which the router forwards to this peer.
    Mapped(BTreeSet<Multiaddr>),
    ReadDht {
        scope: Scope,
        key: RecordKey,
        respond_to: oneshot::Sender<dht::LocalView>,
    },
    /// Offers a value to this peer's record store, and responds whether it was stored.
    StoreValue {
        scope: Scope,
        record: Record,
        respond_to: oneshot::Sender<bool>,
    },
}

/// A gossip topic that this peer subscribes to.
struct Topic {
    ident: IdentTopic,
    /// Number of other peers that subscribe to the topic.
    subscribers: watch::Sender<usize>,
}

/// State shared between the swarm's event loop and the [`Network`] handles. Each lock is held
/// briefly, never across an await, and never together with another lock.
struct Shared {
    announced: RwLock<Vec<Multiaddr>>,
    /// All bound listen addresses, including those that are not announced.
    listening: RwLock<BTreeSet<Multiaddr>>,
    connected: RwLock<BTreeSet<PeerId>>,
    topics: RwLock<HashMap<String, Arc<Topic>>>,
    foreign: ForeignPeers,
    protected: Mutex<HashSet<PeerId>>,
    members: OnceLock<Members>,
    unbannable: OnceLock<Members>,
    peerstore: Mutex<Peerstore>,
    traffic: Arc<Traffic>,
    streams: Arc<Streams>,
    bitswap: Bitswap,
    contacts: Contacts,
    dht: dht::Client,
    tasks: Tasks,
}

impl Shared {
    fn new(plan: &Plan, streams: Streams, bitswap: Bitswap) -> Self {
        Self {
            announced: RwLock::default(),
            listening: RwLock::default(),
            connected: RwLock::default(),
            topics: RwLock::default(),
            foreign: ForeignPeers::default(),
            protected: Mutex::default(),
            members: OnceLock::new(),
            unbannable: OnceLock::new(),
            peerstore: Mutex::default(),
            traffic: Arc::new(Traffic::new(Instant::now())),
            streams: Arc::new(streams),
            bitswap,
            contacts: Contacts::default(),
            dht: dht::Client::new(plan.query_timeout),
            tasks: plan.tasks.clone(),
        }
    }

    fn peerstore(&self) -> MutexGuard<'_, Peerstore> {
        self.peerstore.lock()
    }
}

impl Network {
    /// Starts the cluster's swarm. Returns once the listeners are bound, and dials known peers in
    /// the background.
    pub async fn start(args: NetworkArgs<'_>) -> Result<Self, Error> {
        Self::run(Plan::of_cluster(args)).await
    }

    /// Starts the embedded node's swarm, which exchanges blocks with other IPFS peers.
    pub async fn start_open(args: OpenArgs) -> Result<Self, Error> {
        Self::run(Plan::of_node(args)).await
    }

    fn run(plan: Plan) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(Self::assemble(plan))
    }

    async fn assemble(mut plan: Plan) -> Result<Self, Error> {
        let local_peer = plan.keypair.public().to_peer_id();
        let (commands, inbox) = mpsc::channel(MAX_COMMANDS);
        let streams = Streams::new(local_peer, plan.dial_timeout);
        let (bitswap, of_bitswap) = Bitswap::new(std::mem::take(&mut plan.bitswap));
        let shared = Arc::new(Shared::new(&plan, streams, bitswap));
        let network = Self {
            local_peer,
            commands,
            shared,
        };

        let names = network.store_initial_addrs(&plan.known);
        let (dnsaddrs, without_peer_id): (Vec<_>, Vec<_>) =
            names.into_iter().partition(addrs::is_dnsaddr);

        let discovery = plan.discovery;
        let stop = plan.tasks.token();
        let tasks = plan.tasks.clone();
        let is_node = plan.content.is_some();
        let maps_ports = !plan.settings.options.skips_port_mapping;
        let mut worker = Worker::new(plan, without_peer_id, inbox, network.clone())?;

        // Bitswap must be registered before the first connection, on which identify announces it.
        bitswap::start(&network, of_bitswap, &tasks)?;
        hole_punch::start(&network, &tasks)?;
        if is_node {
            ping::start(&network, &tasks)?;
            autonat::start(&network, &tasks)?;
        }
        worker.listen().await?;

        if maps_ports {
            tasks.spawn(
                "port mapping",
                port_mapping::run(network.clone(), stop.clone()),
            );
        }
        if !dnsaddrs.is_empty() {
            let import = dnsaddr::import(dnsaddrs, network.clone(), stop.clone());
            tasks.spawn("dnsaddr", import);
        }
        if let Some(service) = discovery {
            let shared = Arc::clone(&network.shared);
            let mdns = Mdns::new(service, local_peer, shared, network.commands.clone());
            tasks.spawn("mdns", mdns.run(stop.clone()));
        }
        tasks.spawn_until_stopped("dht refresh", network.clone().keep_routing_table_fresh());
        tasks.spawn("network", worker.run(stop));
        Ok(network)
    }

    /// Puts the configured and saved addresses into the peerstore. Returns the DNS addresses that
    /// cannot be stored, because they name no peer.
    fn store_initial_addrs(&self, known: &[InitialAddr]) -> Vec<Multiaddr> {
        let mut without_peer_id = Vec::new();
        for initial in known {
            match self.store_addr(&initial.addr, initial.ttl, Some(initial.priority)) {
                Ok(_) => {}
                Err(Error::NoPeerId { addr }) if addrs::is_dns(&addr) => without_peer_id.push(addr),
                // Users edit these address lists, so one invalid entry must not stop the peer.
                Err(e) => error!(target: "pstoremgr", "error importing {}: {e}", initial.origin),
            }
        }
        without_peer_id
    }

    /// Returns the id of this peer.
    pub const fn local_peer(&self) -> PeerId {
        self.local_peer
    }

    /// Returns the announced addresses of this peer, without the `/p2p` suffix.
    pub fn listen_addrs(&self) -> Vec<Multiaddr> {
        self.shared.announced.read().clone()
    }

    /// Returns the known addresses of `peers` with the `/p2p` suffix, sorted by dial priority. The
    /// `id` command shows them as `cluster_peers_addresses`.
    pub fn addrs_of(&self, peers: &[PeerId]) -> Vec<Multiaddr> {
        self.shared.peerstore().full_addrs(peers, Instant::now())
    }

    /// Returns the connected peers, sorted by id.
    pub fn connected_peers(&self) -> Vec<PeerId> {
        self.shared.connected.read().iter().copied().collect()
    }

    /// Stores an address that ends in `/p2p/<id>` without expiry, unless it is our own. Returns the
    /// peer id.
    pub fn add_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        self.store_addr(addr, None, None)
    }

    /// Like [`Network::add_addr`], for an address that may become outdated. It expires unless it is
    /// learned again.
    pub fn learn_addr(&self, addr: &Multiaddr) -> Result<PeerId, Error> {
        self.store_addr(addr, Some(peerstore::RECENT_TTL), None)
    }

    /// Returns the IP addresses at which a peer is known, except those of relays and of this
    /// machine's loopback.
    pub fn ips_of(&self, peer: &PeerId) -> BTreeSet<IpAddr> {
        let known = self.shared.peerstore().addrs(peer, Instant::now());
        let direct = known
            .iter()
            .filter(|addr| !addrs::is_relayed(addr) && !addrs::is_loopback(addr));
        direct.filter_map(addrs::ip).collect()
    }

    /// Keeps the last addresses of exactly these peers, however long they are offline.
    pub fn keep_addrs_of(&self, members: &[PeerId]) {
        self.shared.peerstore().keep(members);
    }

    /// Returns the peers that are known to belong to another cluster.
    pub fn foreign_peers(&self) -> &ForeignPeers {
        &self.shared.foreign
    }

    /// Removes all addresses of a peer from the peerstore. Existing connections stay open.
    pub fn forget(&self, peer: &PeerId) {
        self.shared.peerstore().forget(peer);
    }

    /// Exempts `peers` from connection trimming until they disconnect.
    pub fn protect(&self, peers: impl IntoIterator<Item = PeerId>) {
        self.shared.protected.lock().extend(peers);
    }

    /// Sets a callback that lists cluster members. They are exempt from connection trimming, and
    /// Bitswap prefers them. Only the first call takes effect.
    pub fn protect_members(&self, members: Members) {
        let _ = self.shared.members.set(members);
    }

    /// Sets a callback that lists the peers that are never banned. Only the first call takes
    /// effect.
    pub fn never_ban(&self, members: Members) {
        let _ = self.shared.unbannable.set(members);
    }

    /// Returns the lines of the peerstore file: the addresses of the peers that were configured or
    /// have completed a handshake, sorted by dial priority. Peers that were only discovered are
    /// left out.
    pub fn peerstore_lines(&self) -> Vec<String> {
        self.shared
            .peerstore()
            .saved_addrs(Instant::now())
            .iter()
            .map(ToString::to_string)
            .collect()
    }

    /// Dials known peers by priority until `wanted` are connected or none is left. Returns the
    /// newly connected peers.
    pub async fn bootstrap(&self, wanted: usize) -> Result<Vec<PeerId>, Error> {
        let (respond_to, answer) = oneshot::channel();
        self.ask(Cmd::Bootstrap { wanted, respond_to }, answer)
            .await
    }

    /// Dials a peer at its known addresses. Succeeds immediately if the peer is already connected.
    pub async fn dial(&self, peer: PeerId) -> Result<(), Error> {
        let addrs = Vec::new();
        self.attempt(Contact { peer, addrs }, true).await
    }

    /// Dials a peer such as a DHT server or a relay. Its addresses are neither stored nor looked up
    /// in the DHTs.
    pub async fn dial_without_search(&self, contact: Contact) -> Result<(), Error> {
        self.attempt(contact, false).await
    }

    async fn attempt(&self, contact: Contact, may_search: bool) -> Result<(), Error> {
        let (respond_to, answer) = oneshot::channel();
        let cmd = Cmd::Dial {
            contact,
            may_search,
            respond_to,
        };
        self.ask(cmd, answer).await?
    }

    /// Subscribes to a topic. Yields the messages of other peers that `validator` accepts, but not
    /// our own.
    pub fn subscribe(
        &self,
        topic: &str,
        validator: Validator,
    ) -> Result<mpsc::Receiver<Message>, Error> {
        let mut topics = self.shared.topics.write();
        if topics.contains_key(topic) {
            return Err(Error::AlreadySubscribed {
                topic: topic.to_owned(),
            });
        }

        let (messages, reader) = mpsc::channel(MAX_MESSAGES);
        let (subscribers, _) = watch::channel(0);
        let known = Arc::new(Topic {
            ident: IdentTopic::new(topic),
            subscribers,
        });
        self.command(Cmd::Subscribe {
            topic: Arc::clone(&known),
            validator,
            messages,
        })?;

        topics.insert(topic.to_owned(), known);
        Ok(reader)
    }

    /// Publishes a message on a subscribed topic without waiting. Does nothing if no other peer
    /// subscribes to the topic. Failures are only logged.
    pub fn publish(&self, topic: &str, data: Vec<u8>) {
        let known = self.shared.topics.read().get(topic).cloned();
        let Some(known) = known else {
            error!(target: "pubsub", topic, "not publishing on a topic without subscription");
            return;
        };

        if *known.subscribers.borrow() == 0 {
            return;
        }
        let n_bytes = data.len();
        if n_bytes > gossip::MAX_MESSAGE_BYTES - gossip::FRAME_BYTES {
            error!(
                target: "pubsub",
                topic,
                n_bytes,
                "not publishing a message that no peer takes in"
            );
            return;
        }

        match self.command(Cmd::Publish { topic: known, data }) {
            // Publishing during shutdown is not an error.
            Ok(()) | Err(Error::Stopped) => {}
            Err(e) => warn!(target: "pubsub", topic, "message not published: {e}"),
        }
    }

    /// Watches the number of other peers that subscribe to a topic. A change that does not lower
    /// the number means that a subscriber has missed earlier messages. Returns `None` if this peer
    /// does not subscribe.
    pub fn subscribers(&self, topic: &str) -> Option<watch::Receiver<usize>> {
        let topics = self.shared.topics.read();
        topics.get(topic).map(|known| known.subscribers.subscribe())
    }

    /// Returns the traffic per protocol: totals since startup, and rates since the previous call.
    pub fn bandwidth(&self) -> Bandwidths {
        self.shared.traffic.read(Instant::now())
    }

    fn store_addr(
        &self,
        addr: &Multiaddr,
        ttl: Option<Duration>,
        priority: Option<u32>,
    ) -> Result<PeerId, Error> {
        let Some((peer, addr)) = addrs::split_peer(addr) else {
            return Err(Error::NoPeerId { addr: addr.clone() });
        };

        if peer != self.local_peer {
            self.shared
                .peerstore()
                .import(peer, addr, ttl, priority, Instant::now());
        }
        Ok(peer)
    }

    fn command(&self, cmd: Cmd) -> Result<(), Error> {
        self.commands.try_send(cmd).map_err(|e| match e {
            mpsc::error::TrySendError::Full(_) => Error::Busy,
            mpsc::error::TrySendError::Closed(_) => Error::Stopped,
        })
    }

    async fn ask<T>(&self, cmd: Cmd, answer: oneshot::Receiver<T>) -> Result<T, Error> {
        self.commands.send(cmd).await.map_err(|_| Error::Stopped)?;
        answer.await.map_err(|_| Error::Stopped)
    }
}
