//! Swarm configuration for the two kinds of swarm: the cluster's and the embedded node's.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_config as config;
use cluster_types::{Multiaddr, PeerId};
use libp2p::identity::Keypair;
use tracing::warn;

use super::bitswap::{self, Blocks, Digest};
use super::bootstrap::MAINTENANCE_EVERY;
use super::dht::records::{Content, Judge};
use super::limits::{Resources, Watermarks};
use super::mdns::Service;
use super::{AddressFilter, Certificate, Gate, NetworkArgs, addrs, peerstore};

/// The identify agent version of a cluster peer. It is informational and not meant to be parsed.
pub(super) const CLUSTER_AGENT: &str =
    concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION"), " (1.1.6)");

/// The identify agent version of the embedded node.
const NODE_AGENT: &str = concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION"), " (node)");

/// The protocol version that IPFS peers announce. Go: go-libp2p, `DefaultProtocolVersion`.
const NODE_PROTOCOL_VERSION: &str = "ipfs/0.1.0";

/// Connection manager settings of the embedded node. Go: Kubo `config/init.go`.
const NODE_MARKS: Watermarks = Watermarks {
    high: 96,
    low: 32,
    grace: Duration::from_secs(20),
};

/// The embedded node's timeout for a dial, and again for its handshake. Go's `DialTimeout` is 15 s
/// for both together.
const NODE_DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// DHT query timeout of the cluster's swarm, which only looks up peer addresses.
const SHORT_QUERY: Duration = Duration::from_secs(10);

/// DHT query timeout of the embedded node, whose content lookups must get past unresponsive peers.
const LONG_QUERY: Duration = Duration::from_secs(60);

/// Arguments of [`super::Network::start_open`].
pub struct OpenArgs {
    /// The identity of the embedded node.
    pub keypair: Keypair,
    /// The pre-shared key of a private network, which disables QUIC. `None` selects the public IPFS
    /// network.
    pub secret: Option<[u8; 32]>,
    /// The validator for DHT values.
    pub judge: Judge,
    /// The addresses to listen on. Unlike in the cluster's swarm, QUIC is supported.
    pub listen: Vec<Multiaddr>,
    /// The addresses of the bootstrap peers, which may include `/dnsaddr` addresses.
    pub bootstrap: Vec<Multiaddr>,
    /// Whether to discover peers on the local network through mDNS.
    pub mdns: bool,
    /// The blocks to serve through bitswap and to report in DHT provider queries.
    pub blocks: Arc<dyn Blocks>,
    /// The hash function that verifies received blocks.
    pub digest: Digest,
    /// What the swarm announces, and whom it connects to.
    pub options: SwarmOptions,
    /// The task group that runs the swarm's tasks.
    pub tasks: base::task::Tasks,
}

/// The addresses and peers of a swarm. The default announces all detected addresses, and refuses
/// nothing.
#[derive(Clone, Default)]
pub struct SwarmOptions {
    /// Addresses that replace the detected ones, unless the list is empty.
    pub announce: Vec<Multiaddr>,
    /// Addresses that are announced in addition.
    pub append_announce: Vec<Multiaddr>,
    /// Addresses and ranges that are not announced, unless they are in `append_announce`.
    pub no_announce: Vec<Multiaddr>,
    /// Whether the router is not asked to forward ports.
    pub skips_port_mapping: bool,
    /// The ranges that are not dialled.
    pub filter: AddressFilter,
    /// The certificate of the secure WebSocket listeners.
    pub certificate: Option<Certificate>,
    /// The peers whose connections are refused.
    pub gate: Gate,
}

/// A peer address that is added to the peerstore at startup.
pub(super) struct InitialAddr {
    pub(super) addr: Multiaddr,
    /// Time to live of the address. `None` means that it never expires.
    pub(super) ttl: Option<Duration>,
    /// Dial priority. Lower values are dialled first.
    pub(super) priority: u32,
    /// The list that the address came from, for error messages.
    pub(super) origin: &'static str,
}

/// The complete configuration of a swarm.
pub(super) struct Plan {
    pub(super) keypair: Keypair,
    pub(super) secret: Option<[u8; 32]>,
    pub(super) agent: &'static str,
    pub(super) protocol_version: &'static str,
    pub(super) gossip: Option<GossipSettings>,
    /// The content that the DHTs serve. If `None`, they store no provider records or values.
    pub(super) content: Option<Content>,
    pub(super) bitswap: bitswap::Options,
    /// Timeout of a DHT query.
    pub(super) query_timeout: Duration,
    pub(super) settings: Settings,
    pub(super) resources: Resources,
    /// Whether to act as a circuit relay once this peer is publicly reachable.
    pub(super) relays: bool,
    /// Timeout for connecting, and again for the handshake.
    pub(super) dial_timeout: Duration,
    pub(super) discovery: Option<Service>,
    pub(super) known: Vec<InitialAddr>,
    pub(super) tasks: base::task::Tasks,
}

/// The settings that the swarm's event loop needs at run time.
pub(super) struct Settings {
    pub(super) listen: Vec<Multiaddr>,
    /// Whether the swarm listens only on loopback, in which case the LAN DHT accepts loopback
    /// addresses.
    pub(super) is_loopback_only: bool,
    /// Whether the QUIC transport is enabled for listening and dialling.
    pub(super) has_quic: bool,
    /// Whether the swarm is that of an IPFS node, and not that of a cluster peer.
    pub(super) is_ipfs_node: bool,
    pub(super) options: SwarmOptions,
    pub(super) marks: Watermarks,
    /// Interval between checks of the number of connections.
    pub(super) maintenance_every: Duration,
    pub(super) has_peer_addresses: bool,
    pub(super) priority_peers: HashSet<PeerId>,
}

/// The gossipsub parameters derived from the `cluster.pubsub` configuration.
#[derive(Debug, Clone)]
pub(super) struct GossipSettings {
    pub(super) heartbeat_every: Duration,
    pub(super) degree_factor: usize,
    pub(super) history_length: usize,
    pub(super) history_gossip: usize,
    pub(super) floods: bool,
    pub(super) exchanges_peers: bool,
}

impl Plan {
    /// Returns the configuration of the cluster's swarm.
    pub(super) fn of_cluster(args: NetworkArgs<'_>) -> Self {
        let config = args.config;
        if args.secret.is_none() {
            warn!(target: "cluster", "the cluster has no secret: any libp2p peer can connect");
        }

        let known = cluster_addrs(&args.peerstore, &config.peer_addresses);

        // mDNS is disabled for a peer that listens only on loopback, because no other machine can
        // reach it.
        let discovers = config.mdns_interval.0 != 0 && !is_local(&config.listen_multiaddress);

        let mut settings = Settings::from(config);
        settings.options.gate = args.gate;

        Self {
            keypair: args.keypair,
            secret: args.secret,
            agent: CLUSTER_AGENT,
            protocol_version: "",
            gossip: Some(GossipSettings::from(config)),
            content: None,
            bitswap: bitswap::Options::default(),
            query_timeout: SHORT_QUERY,
            settings,
            resources: Resources::new(&config.resource_manager),
            relays: config.enable_relay_hop,
            dial_timeout: config.dial_peer_timeout.to_std(),
            discovery: discovers.then_some(Service::Cluster),
            known,
            tasks: args.tasks,
        }
    }

    /// Returns the configuration of the embedded node's swarm.
    pub(super) fn of_node(args: OpenArgs) -> Self {
        let known = |addr| InitialAddr {
            addr,
            ttl: None,
            priority: 0,
            origin: "the bootstrap list",
        };

        let discovers = args.mdns && !is_local(&args.listen);
        let settings = Settings {
            // If the node listens only on loopback, the LAN DHT also accepts loopback addresses.
            is_loopback_only: is_local(&args.listen),
            listen: args.listen,
            has_quic: args.secret.is_none(),
            is_ipfs_node: true,
            options: args.options,
            marks: NODE_MARKS,
            maintenance_every: MAINTENANCE_EVERY,
            has_peer_addresses: !args.bootstrap.is_empty(),
            priority_peers: peers_of(&args.bootstrap),
        };

        Self {
            keypair: args.keypair,
            secret: args.secret,
            agent: NODE_AGENT,
            protocol_version: NODE_PROTOCOL_VERSION,
            gossip: None,
            content: Some(Content {
                blocks: Arc::clone(&args.blocks),
                judge: args.judge,
            }),
            bitswap: bitswap::Options {
                digest: args.digest,
                bans_floods: true,
                is_public: args.secret.is_none(),
                blocks: Some(args.blocks),
            },
            query_timeout: LONG_QUERY,
            settings,
            resources: Resources::of_node(),
            relays: false,
            dial_timeout: NODE_DIAL_TIMEOUT,
            discovery: discovers.then_some(Service::Node),
            known: args.bootstrap.into_iter().map(known).collect(),
            tasks: args.tasks,
        }
    }
}

/// Returns the addresses with which a cluster peer starts. The `configured` ones are dialled first
/// and never expire. The `saved` ones follow in the order of the peerstore file.
fn cluster_addrs(saved: &[Multiaddr], configured: &[Multiaddr]) -> Vec<InitialAddr> {
    let saved = (1..).zip(saved).map(|(priority, addr)| InitialAddr {
        addr: addr.clone(),
        ttl: Some(peerstore::FILE_TTL),
        priority,
        origin: "peer from the peerstore file",
    });
    let configured = configured.iter().map(|addr| InitialAddr {
        addr: addr.clone(),
        ttl: None,
        priority: 0,
        origin: "cluster.peer_addresses",
    });

    saved.chain(configured).collect()
}

fn peers_of(addrs: &[Multiaddr]) -> HashSet<PeerId> {
    addrs
        .iter()
        .filter_map(addrs::split_peer)
        .map(|(peer, _)| peer)
        .collect()
}

fn is_local(listen: &[Multiaddr]) -> bool {
    listen.iter().all(addrs::is_loopback)
}

impl From<&config::Cluster> for Settings {
    fn from(config: &config::Cluster) -> Self {
        let manager = &config.connection_manager;

        Self {
            listen: config.listen_multiaddress.clone(),
            is_loopback_only: false,
            has_quic: false,
            is_ipfs_node: false,
            options: SwarmOptions {
                announce: config.announce_multiaddress.clone(),
                no_announce: config.no_announce_multiaddress.clone(),
                ..SwarmOptions::default()
            },
            marks: Watermarks {
                high: usize::try_from(manager.high_water).unwrap_or(usize::MAX),
                low: usize::try_from(manager.low_water).unwrap_or(0),
                grace: manager.grace_period.to_std(),
            },
            maintenance_every: MAINTENANCE_EVERY,
            has_peer_addresses: !config.peer_addresses.is_empty(),
            priority_peers: peers_of(&config.peer_addresses),
        }
    }
}

impl From<&config::Cluster> for GossipSettings {
    fn from(config: &config::Cluster) -> Self {
        let pubsub = &config.pubsub;
        let positive = |value: i64| usize::try_from(value).unwrap_or(0);
        Self {
            heartbeat_every: pubsub.heartbeat_interval.to_std(),
            degree_factor: positive(pubsub.d_factor),
            history_length: positive(pubsub.history_length),
            history_gossip: positive(pubsub.history_gossip),
            floods: pubsub.flood_publish,
            exchanges_peers: !config.follower_mode,
        }
    }
}
