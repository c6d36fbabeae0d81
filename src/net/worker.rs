//! The swarm's event loop. Its handlers are grouped by topic in the submodules.

mod content;
mod dial;
pub(crate) mod direct_delivery;
mod listen;
mod liveness;
mod reachability;
mod routing;
#[cfg(test)]
mod tests;
mod topics;
mod udp_buffers;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use futures::StreamExt as _;
use libp2p::core::ConnectedPoint;
use libp2p::gossipsub::TopicHash;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{Swarm, identify, ping, relay, swarm};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use self::content::Content;
use self::dial::Dial;
pub use self::dial::DialFailure;
pub(super) use self::dial::reason;
use self::liveness::Probes;
use self::reachability::Reachability;
use self::routing::Searches;
use self::topics::{RateLimit, Subscription};
use super::behaviour::{Behaviour, BehaviourEvent};
use super::bootstrap::{FIRST_PEERS, Round};
use super::dht::Scope;
use super::limits::Connections;
use super::peerstore::RECENT_TTL;
use super::plan::{Plan, Settings};
use super::{Cmd, Error, PeerEvent, Shared, addrs, transport};

/// libp2p's idle timeout, set so high that only the connection manager closes idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Maximum number of inbound streams that negotiate a protocol on one connection. Go peers open
/// hundreds at once.
const MAX_NEGOTIATING: usize = 1024;

/// Duration of the ban of a misbehaving peer.
const BAN_DURATION: Duration = Duration::from_secs(10 * 60);

/// Maximum number of banned peers. Further misbehaving peers are only disconnected.
const MAX_BANNED: usize = 1024;

/// A version of gossipsub that all Go peers and Rust peers have.
const GOSSIP_PROTOCOL: libp2p::StreamProtocol = libp2p::StreamProtocol::new("/meshsub/1.1.0");

/// The beginning of the agent version of every Rust peer.
const RUST_AGENT: &str = "ipfs-cluster-rs/";

/// Owns the libp2p swarm and runs its event loop.
pub(super) struct Worker {
    swarm: Swarm<Behaviour>,
    commands: mpsc::Receiver<Cmd>,
    shared: Arc<Shared>,
    config: Settings,
    /// DNS addresses without a peer id. They are resolved on each dial.
    without_peer_id: Vec<Multiaddr>,
    listening: BTreeSet<Multiaddr>,
    subscriptions: HashMap<TopicHash, Subscription>,
    untrusted_gossip: RateLimit,
    direct_delivery: direct_delivery::DirectDelivery,
    connections: Connections,
    seen: HashMap<ConnectionId, Remote>,
    probes: Probes,
    /// The addresses at which trusted peers see this peer, with the time of the last report.
    observed: HashMap<Multiaddr, Instant>,
    /// Connections that have not completed identify yet, and whether each is outbound.
    unidentified: HashMap<ConnectionId, bool>,
    rounds: Vec<Round>,
    dials: HashMap<PeerId, Dial>,
    searches: Searches,
    content: Content,
    /// Whether this is the embedded node's swarm, which records connection details and stores DHT
    /// records.
    has_contacts: bool,
    reach: Reachability,
    n_ticks: u64,
    /// Banned peers and the end of each ban. New connections of a banned peer are closed
    /// immediately.
    banned: HashMap<PeerId, Instant>,
}

/// The other end of a connection.
#[derive(Clone)]
struct Remote {
    peer: PeerId,
    addr: Multiaddr,
    /// Whether this peer has opened the connection.
    is_dialled: bool,
    /// Whether the other end is a Go peer that did not serve the cluster's RPC yet when it last
    /// identified itself.
    is_starting: bool,
    /// Whether the other end has refused a gossip stream.
    has_refused_gossip: bool,
    /// Whether it has announced the gossip protocol.
    announces_gossip: bool,
}

impl Remote {
    const fn new(peer: PeerId, addr: Multiaddr, is_dialled: bool) -> Self {
        Self {
            peer,
            addr,
            is_dialled,
            is_starting: false,
            has_refused_gossip: false,
            announces_gossip: false,
        }
    }
}

impl Worker {
    pub(super) fn new(
        plan: Plan,
        without_peer_id: Vec<Multiaddr>,
        commands: mpsc::Receiver<Cmd>,
        shared: Arc<Shared>,
    ) -> Result<Self, Error> {
        let local_peer = plan.keypair.public().to_peer_id();
        let (relayed, relay_client) = relay::client::new(local_peer);
        shared
            .traffic
            .counts
            .set_limits(plan.resources.limits(plan.settings.marks));

        let transport = transport::build(transport::Args {
            keypair: &plan.keypair,
            secret: plan.secret,
            is_ipfs_node: plan.settings.is_ipfs_node,
            dial_timeout: plan.dial_timeout,
            has_quic: plan.settings.has_quic,
            traffic: Arc::clone(&shared.traffic),
            relayed,
            options: &plan.settings.options,
        })?;
        let behaviour = Behaviour::new(&plan, relay_client, Arc::clone(&shared.streams))?;

        // With libp2p's own executor, a panic in a connection task closes only that connection.
        let swarm_config = swarm::Config::with_tokio_executor()
            .with_idle_connection_timeout(IDLE_TIMEOUT)
            .with_max_negotiating_inbound_streams(MAX_NEGOTIATING);
        let direct_delivery = direct_delivery::DirectDelivery::new(local_peer);

        Ok(Self {
            swarm: Swarm::new(transport, behaviour, local_peer, swarm_config),
            commands,
            shared,
            config: plan.settings,
            without_peer_id,
            listening: BTreeSet::new(),
            subscriptions: HashMap::new(),
            direct_delivery,
            untrusted_gossip: RateLimit::new(Instant::now()),
            connections: Connections::default(),
            seen: HashMap::new(),
            probes: Probes::new(),
            observed: HashMap::new(),
            unidentified: HashMap::new(),
            rounds: Vec::new(),
            dials: HashMap::new(),
            searches: Searches::default(),
            content: Content::default(),
            has_contacts: plan.content.is_some(),
            reach: Reachability::default(),
            n_ticks: 0,
            banned: HashMap::new(),
        })
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        let every = self.config.maintenance_every;
        let mut maintenance = tokio::time::interval_at(tokio::time::Instant::now() + every, every);
        self.bootstrap(FIRST_PEERS, None);
        self.dial_addrs_without_id();

        let mut silence = std::pin::pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let overdue_at = self.direct_delivery.deadline();
            if let Some(at) = overdue_at.filter(|at| *at != silence.deadline()) {
                silence.as_mut().reset(at);
            }

            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(cmd) = self.commands.recv() => self.on_cmd(cmd),
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                Some(probed) = self.probes.next() => {
                    if let Some(dead) = probed {
                        self.on_dead(dead);
                    }
                }
                () = &mut silence, if overdue_at.is_some() => self.on_silent_subscriber(),
                _ = maintenance.tick() => self.on_maintenance_tick(),
            }
        }
    }

    fn on_cmd(&mut self, cmd: Cmd) {
        match cmd {
            Cmd::Subscribe {
                topic,
                validator,
                messages,
            } => self.on_subscribe(topic, validator, messages),
            Cmd::Publish { topic, data } => self.on_publish(&topic, data),
            Cmd::Bootstrap { wanted, respond_to } => self.bootstrap(wanted, Some(respond_to)),
            Cmd::Found { peer, addrs } => self.on_discovered(peer, addrs),
            Cmd::Dial { peer, respond_to } => self.on_dial(peer, respond_to),
            Cmd::Disconnect {
                peer,
                addr,
                respond_to,
            } => self.on_disconnect(peer, addr.as_ref(), respond_to),
            Cmd::Ban { peer } => self.on_ban(peer),
            Cmd::Reserve { peers } => {
                for peer in &peers {
                    self.swarm.behaviour_mut().limits.bypass_peer_id(peer);
                }
            }
            Cmd::Reachability(verdict) => self.on_verdict(verdict),
            Cmd::FindProviders { key, found } => self.on_find_providers(&key, found),
            Cmd::PutValue {
                key,
                value,
                respond_to,
            } => self.on_put_value(&key, &value, respond_to),
            Cmd::GetValues { key, found } => self.on_get_values(&key, found),
            Cmd::FindServers {
                scope,
                key,
                respond_to,
            } => self.on_find_servers(scope, &key, respond_to),
        }
    }

    fn on_swarm_event(&mut self, event: SwarmEvent<BehaviourEvent>) {
        match event {
            SwarmEvent::Behaviour(event) => self.on_behaviour_event(event),
            SwarmEvent::ExternalAddrConfirmed { address } => self.on_confirmed(&address),
            SwarmEvent::ExternalAddrExpired { address } => self.on_unconfirmed(&address),
            SwarmEvent::ConnectionEstablished {
                peer_id,
                connection_id,
                endpoint,
                ..
            } => {
                self.on_connected(peer_id, connection_id, &endpoint);
            }
            SwarmEvent::ConnectionClosed {
                peer_id,
                connection_id,
                endpoint,
                num_established,
                cause,
            } => {
                self.shared
                    .traffic
                    .counts
                    .connected(endpoint.is_dialer(), -1);
                self.unidentified.remove(&connection_id);
                debug!(target: "swarm2", peer = %peer_id, ?cause, "connection closed");

                self.on_closed(peer_id, connection_id, num_established == 0);
                if num_established > 0 {
                    self.resubscribe(peer_id, connection_id, &endpoint);
                }
            }
            SwarmEvent::OutgoingConnectionError { peer_id, error, .. } => {
                self.on_dial_failed(peer_id, &error);
            }
            SwarmEvent::IncomingConnectionError {
                send_back_addr,
                error,
                ..
            } => {
                debug!(
                    target: "swarm2",
                    from = %send_back_addr,
                    "incoming connection failed: {error}"
                );
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                // A relayed address is announced only once the relay has confirmed it.
                if !addrs::is_relayed(&address) {
                    self.listening.insert(address);
                }
                self.announce();
            }
            SwarmEvent::ExpiredListenAddr { address, .. } => {
                self.listening.remove(&address);
                self.announce();
            }
            SwarmEvent::ListenerClosed {
                listener_id,
                addresses,
                reason,
            } => {
                self.on_listener_closed(listener_id, &addresses, reason);
            }
            SwarmEvent::ListenerError { error, .. } => {
                warn!(target: "cluster", "listener: {error}");
            }
            _ => {}
        }
    }

    fn on_behaviour_event(&mut self, event: BehaviourEvent) {
        match event {
            BehaviourEvent::Gossip(event) => self.on_gossip(event),
            BehaviourEvent::Identify(identify::Event::Received {
                connection_id,
                peer_id,
                info,
            }) => self.on_identified(connection_id, peer_id, info),
            BehaviourEvent::Identify(identify::Event::Sent { .. }) => {
                self.shared.traffic.counts.identified(true);
            }
            BehaviourEvent::Wan(event) => self.on_dht_event(Scope::Wan, event),
            BehaviourEvent::Lan(event) => self.on_dht_event(Scope::Lan, event),
            BehaviourEvent::Autonat(event) => self.on_autonat(event),
            BehaviourEvent::Upnp(event) => self.on_upnp(event),
            BehaviourEvent::Relay(event) => self.reach.on_relay_service(&event),
            BehaviourEvent::RelayClient(event) => self.on_relay_client(event),
            BehaviourEvent::Dcutr(event) => self.on_hole_punched(event),
            BehaviourEvent::Ping(event) => match event.result {
                Ok(latency) => self
                    .shared
                    .contacts
                    .record_latency(event.connection, latency),
                Err(ping::Failure::Timeout) => self.on_dead(event.connection),
                Err(_) => {}
            },
            _ => {}
        }
    }

    fn on_connected(&mut self, peer: PeerId, connection: ConnectionId, endpoint: &ConnectedPoint) {
        let now = Instant::now();
        let addr = endpoint.get_remote_address();
        let is_dialer = endpoint.is_dialer();
        debug!(target: "swarm2", %peer, %addr, "connected");

        self.connections.opened(connection, peer, now);
        self.reach.opened(connection, endpoint);
        self.probe_older_connections(peer, addr);
        self.seen
            .insert(connection, Remote::new(peer, addr.clone(), is_dialer));
        self.shared.traffic.counts.connected(is_dialer, 1);
        self.unidentified.insert(connection, is_dialer);
        if self.has_contacts {
            self.shared
                .contacts
                .opened(connection, peer, addr, is_dialer);
        }

        {
            let mut store = self.shared.peerstore();
            if is_dialer {
                let addr = addrs::without_peer_id(addr);
                store.add(peer, addr, Some(RECENT_TTL), now);
            }
            store.set_connected(&peer, true, now);
        }

        if self.shared.connected.write().insert(peer) {
            self.shared.streams.emit(PeerEvent::Connected(peer));
        }
        self.end_dial(&peer, Ok(()));

        if self.banned.get(&peer).is_some_and(|until| now < *until) {
            self.swarm.close_connection(connection);
        }
    }

    fn on_dead(&mut self, connection: ConnectionId) {
        debug!(target: "swarm2", %connection, "no response: closing the connection");
        self.swarm.close_connection(connection);
    }

    fn on_ban(&mut self, peer: PeerId) {
        let now = Instant::now();
        self.banned.retain(|_, until| now < *until);
        if self.banned.len() < MAX_BANNED {
            self.banned.insert(peer, now + BAN_DURATION);
        }

        // An error only means that the peer is not connected.
        let _ = self.swarm.disconnect_peer_id(peer);
    }

    fn on_closed(&mut self, peer: PeerId, connection: ConnectionId, was_last: bool) {
        self.connections.closed(connection);
        self.reach.closed(peer, connection, was_last);
        self.seen.remove(&connection);
        self.shared.contacts.closed(connection);
        if !was_last {
            return;
        }

        self.shared
            .peerstore()
            .set_connected(&peer, false, Instant::now());
        self.shared.protected.lock().remove(&peer);
        self.shared.connected.write().remove(&peer);
        self.shared.streams.emit(PeerEvent::Disconnected(peer));

        self.remove_relay(&peer);
        self.direct_delivery.on_left(&peer);
        for subscription in self.subscriptions.values_mut() {
            subscription.left(&peer);
        }
    }

    fn on_identified(&mut self, connection: ConnectionId, peer: PeerId, info: identify::Info) {
        debug!(target: "identify", %peer, agent = info.agent_version, "identified");
        self.shared.traffic.counts.identified(false);
        if let Some(is_dialer) = self.unidentified.remove(&connection) {
            self.shared
                .traffic
                .counts
                .key(is_dialer, info.public_key.key_type());
        }

        let Some(Remote {
            addr: seen,
            is_dialled,
            ..
        }) = self.seen.get(&connection).cloned()
        else {
            return;
        };
        let now = Instant::now();

        if self.has_contacts {
            // On the public network, only AutoNAT may confirm an address.
            if addrs::is_direct(&seen) {
                self.shared
                    .contacts
                    .record_observed(connection, &info.observed_addr);
            }
        } else if !addrs::is_relayed(&seen) && self.shared.streams.has_trusted_quota(&peer) {
            self.on_observed(&info.observed_addr, is_dialled, now);
        }
        self.shared.contacts.identified(peer, &info);

        let is_go_cluster_peer = !self.has_contacts && !info.agent_version.starts_with(RUST_AGENT);
        if is_go_cluster_peer && is_dialled {
            self.redial_after_start(connection, &info.protocols);
        }
        if info.protocols.contains(&GOSSIP_PROTOCOL) {
            self.update_gossip_support(peer, |remote| remote.announces_gossip = true);
        }

        self.learn_addrs(peer, &info, &seen, is_dialled, now);
    }

    /// Gives the addresses of an identified peer to the DHTs, the list of relays and the peerstore.
    /// `seen` is the remote address of its connection, which counts too if this peer has dialled
    /// it.
    fn learn_addrs(
        &mut self,
        peer: PeerId,
        info: &identify::Info,
        seen: &Multiaddr,
        is_dialled: bool,
        now: Instant,
    ) {
        let claimed: Vec<Multiaddr> = info
            .listen_addrs
            .iter()
            .filter_map(|addr| addrs::claimed_by(&peer, addr))
            .collect();
        self.on_routable(peer, &info.protocols, &claimed, seen);

        let plausible: Vec<Multiaddr> = claimed
            .into_iter()
            .filter(|addr| addrs::is_plausible(addr, seen))
            .collect();
        self.track_relay(peer, &info.protocols, &plausible);

        let mut store = self.shared.peerstore();
        for addr in plausible {
            store.add(peer, addr, Some(RECENT_TTL), now);
        }
        if is_dialled && let Some(addr) = addrs::claimed_by(&peer, seen) {
            store.add(peer, addr, Some(RECENT_TTL), now);
        }
        store.set_connected(&peer, self.swarm.is_connected(&peer), now);
    }
}
