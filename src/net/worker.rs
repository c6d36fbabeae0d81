//! The swarm's event loop. Its handlers are grouped by topic in the submodules.

mod attempt;
mod bans;
mod dial;
mod direct_delivery;
mod identity;
mod listen;
mod liveness;
mod reachability;
mod routing;
#[cfg(test)]
mod tests;
mod topics;
mod udp_buffers;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use futures::StreamExt as _;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::{ListenerId, PortUse};
use libp2p::gossipsub::TopicHash;
use libp2p::swarm::{ConnectionId, SwarmEvent};
use libp2p::{Swarm, Transport as _, identify, ping, relay, swarm};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use self::attempt::{Attempt, HeadStarts};
pub(super) use self::bans::offence;
pub(super) use self::dial::reason;
use self::identity::Rereads;
use self::liveness::Probes;
use self::reachability::Reachability;
pub(super) use self::topics::RateLimit;
use self::topics::Subscription;
use super::behaviour::{Behaviour, BehaviourEvent};
use super::bootstrap::{FIRST_PEERS, Round};
use super::circuits::Circuits;
use super::contacts::RemoteEnd;
use super::dht::Scope;
use super::dialled_ip::ReachedIps;
use super::limits::Connections;
use super::peerstore::RECENT_TTL;
use super::plan::{Plan, Settings};
use super::stagger::Stagger;
use super::{Cmd, Error, Network, PeerEvent, Shared, addrs, hole_punch, transport};

/// libp2p's idle timeout, set so high that only the connection manager closes idle connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Maximum number of inbound streams that negotiate a protocol on one connection. Go peers open
/// hundreds at once.
const MAX_NEGOTIATING: usize = 1024;

/// Number of a peer's addresses that are dialled at a time. Go dials eight, but waits half as long
/// for each.
const CONCURRENT_ADDRS: NonZeroU8 = NonZeroU8::new(16).unwrap();

/// Owns the libp2p swarm and runs its event loop.
pub(super) struct Worker {
    swarm: Swarm<Behaviour>,
    commands: mpsc::Receiver<Cmd>,
    /// The handle for the tasks that the event loop starts.
    network: Network,
    shared: Arc<Shared>,
    config: Settings,
    /// DNS addresses without a peer id. They are resolved on each dial.
    without_peer_id: Vec<Multiaddr>,
    listening: BTreeSet<Multiaddr>,
    quic_listeners: HashSet<ListenerId>,
    reached_ips: ReachedIps,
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
    attempts: HashMap<PeerId, Attempt>,
    head_starts: HeadStarts,
    /// The running dials of peers that are connected only through a relay.
    bypasses: HashMap<ConnectionId, PeerId>,
    /// The running dials that libp2p's protocols have started.
    protocol_dials: HashSet<ConnectionId>,
    rereads: Rereads,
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
    /// The same, with the IP address in place of a dialled name.
    reached: Multiaddr,
    /// Whether this peer has opened the connection.
    is_dialled: bool,
    /// Whether the other end is a Go peer that did not serve the cluster's RPC yet when it last
    /// identified itself.
    is_starting: bool,
    /// Whether the other end has refused a gossip stream.
    has_refused_gossip: bool,
    /// Whether it has announced the gossip protocol.
    announces_gossip: bool,
    /// Whether its identify message is being read again after a failure.
    is_being_reread: bool,
}

impl Remote {
    const fn new(peer: PeerId, addr: Multiaddr, reached: Multiaddr, is_dialled: bool) -> Self {
        Self {
            peer,
            addr,
            reached,
            is_dialled,
            is_starting: false,
            has_refused_gossip: false,
            announces_gossip: false,
            is_being_reread: false,
        }
    }
}

impl Worker {
    pub(super) fn new(
        plan: Plan,
        without_peer_id: Vec<Multiaddr>,
        commands: mpsc::Receiver<Cmd>,
        network: Network,
    ) -> Result<Self, Error> {
        let shared = Arc::clone(&network.shared);
        let local_peer = plan.keypair.public().to_peer_id();
        let (relayed, relay_client) = relay::client::new(local_peer);
        shared
            .traffic
            .counts
            .set_limits(plan.resources.limits(plan.settings.marks));

        let reached_ips = ReachedIps::default();
        let transport = transport::build(transport::Args {
            keypair: &plan.keypair,
            secret: plan.secret,
            is_ipfs_node: plan.settings.is_ipfs_node,
            dial_timeout: plan.dial_timeout,
            has_quic: plan.settings.has_quic,
            traffic: Arc::clone(&shared.traffic),
            relayed: Circuits::new(relayed, network.clone()).boxed(),
            reached: reached_ips.clone(),
            options: &plan.settings.options,
        })?;
        let transport = Stagger::new(transport, Arc::clone(&shared.streams)).boxed();
        let behaviour = Behaviour::new(&plan, relay_client, Arc::clone(&shared.streams))?;

        // With libp2p's own executor, a panic in a connection task closes only that connection.
        let swarm_config = swarm::Config::with_tokio_executor()
            .with_idle_connection_timeout(IDLE_TIMEOUT)
            .with_dial_concurrency_factor(CONCURRENT_ADDRS)
            .with_max_negotiating_inbound_streams(MAX_NEGOTIATING);
        let max_direct_peers = plan.gossip.as_ref().map_or(0, crate::gossip::max_mesh);
        let direct_delivery = direct_delivery::DirectDelivery::new(local_peer, max_direct_peers);

        Ok(Self {
            swarm: Swarm::new(transport, behaviour, local_peer, swarm_config),
            commands,
            network,
            shared,
            config: plan.settings,
            without_peer_id,
            listening: BTreeSet::new(),
            quic_listeners: HashSet::new(),
            reached_ips,
            subscriptions: HashMap::new(),
            direct_delivery,
            untrusted_gossip: RateLimit::new(Instant::now()),
            connections: Connections::default(),
            seen: HashMap::new(),
            probes: Probes::new(),
            observed: HashMap::new(),
            unidentified: HashMap::new(),
            rounds: Vec::new(),
            attempts: HashMap::new(),
            head_starts: HeadStarts::new(),
            bypasses: HashMap::new(),
            protocol_dials: HashSet::new(),
            rereads: Rereads::new(),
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

        let mut evictions = self.config.options.gate.evictions();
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
                Ok(()) = evictions.changed() => self.evict_refused(),
                event = self.swarm.select_next_some() => self.on_swarm_event(event),
                Some(probed) = self.probes.next() => {
                    if let Some(dead) = probed {
                        self.on_probe_failed(dead);
                    }
                }
                Some((connection, info)) = self.rereads.next() => self.on_reread(connection, info),
                Some(peer) = self.head_starts.next() => self.on_head_start_over(peer),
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
            Cmd::Dial {
                contact,
                may_search,
                respond_to,
            } => self.on_dial(contact, may_search, respond_to),
            Cmd::Located(contact) => self.on_located(&contact),
            Cmd::Searched { peer } => self.on_searched(peer),
            Cmd::Punch(options) => {
                if let Err(e) = self.swarm.dial(options) {
                    debug!(target: "p2p-holepunch", "cannot dial: {}", reason(&e));
                }
            }
            Cmd::Disconnect {
                peer,
                addr,
                respond_to,
            } => self.on_disconnect(peer, addr.as_ref(), respond_to),
            Cmd::Flooded { peer } => self.on_flooded(peer),
            Cmd::Reserve { peers } => {
                for peer in &peers {
                    self.swarm.behaviour_mut().limits.bypass_peer_id(peer);
                }
            }
            Cmd::Reachability(verdict) => self.on_verdict(verdict),
            Cmd::Mapped(public) => self.on_mapped(public),
            Cmd::ReadDht {
                scope,
                key,
                respond_to,
            } => {
                let _ = respond_to.send(self.read_dht(scope, &key));
            }
            Cmd::StoreValue {
                scope,
                record,
                respond_to,
            } => {
                let _ = respond_to.send(self.store_value(scope, record));
            }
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
            SwarmEvent::Dialing { connection_id, .. } => {
                self.protocol_dials.insert(connection_id);
            }
            SwarmEvent::OutgoingConnectionError {
                peer_id,
                connection_id,
                error,
            } => {
                self.on_dial_ended(connection_id);
                self.on_dial_failed(peer_id, connection_id, &error);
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
            SwarmEvent::ListenerError { listener_id, error } => {
                // QUIC reports each invalid first packet of a stranger in this way.
                if self.quic_listeners.contains(&listener_id) {
                    debug!(target: "swarm2", "listener: {error}");
                } else {
                    warn!(target: "cluster", "listener: {error}");
                }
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
            BehaviourEvent::Identify(identify::Event::Error { connection_id, .. }) => {
                self.on_identify_failed(connection_id);
            }
            BehaviourEvent::Wan(event) => self.on_dht_event(Scope::Wan, event),
            BehaviourEvent::Lan(event) => self.on_dht_event(Scope::Lan, event),
            BehaviourEvent::Autonat(event) => self.on_autonat(event),
            BehaviourEvent::Relay(event) => self.reach.on_relay_service(&event),
            BehaviourEvent::RelayClient(event) => self.on_relay_client(event),
            BehaviourEvent::Ping(event) => match event.result {
                Ok(latency) => self
                    .shared
                    .contacts
                    .record_latency(event.connection, latency),
                Err(ping::Failure::Timeout) => self.on_ping_timeout(&event.peer, event.connection),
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

        let reached = self.reached_ips.take(peer, addr);
        let remote = Remote::new(peer, addr.clone(), reached.clone(), is_dialer);
        self.seen.insert(connection, remote);
        self.shared.traffic.counts.connected(is_dialer, 1);
        self.unidentified.insert(connection, is_dialer);
        if self.has_contacts {
            // The remote address of an accepted circuit is only a peer ID.
            let shown = match endpoint {
                ConnectedPoint::Listener { local_addr, .. } if endpoint.is_relayed() => local_addr,
                _ => addr,
            };
            let end = RemoteEnd {
                reached,
                is_outbound: is_dialer,
            };
            self.shared.contacts.opened(connection, peer, shown, end);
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
        self.shared.dht.dead.lock().remove(&peer);
        self.end_attempt(peer, &Ok(()));

        // The gate may have changed since the handshake.
        let is_refused = self.config.options.gate.refuses(&peer) || self.ban_of(&peer).is_some();
        if is_refused || self.is_dial_back(connection, endpoint) {
            self.swarm.close_connection(connection);
        } else if endpoint.is_relayed() && !is_dialer {
            let upgrade = hole_punch::upgrade(self.network.clone(), peer, connection);
            self.shared.tasks.spawn_until_stopped("hole punch", upgrade);
        }
        self.on_dial_ended(connection);
    }

    fn evict_refused(&mut self) {
        let mut refused: Vec<PeerId> = self.swarm.connected_peers().copied().collect();
        refused.retain(|peer| self.config.options.gate.refuses(peer));
        for peer in refused {
            // An error only means that the peer is not connected.
            let _ = self.swarm.disconnect_peer_id(peer);
        }
    }

    fn on_dial_ended(&mut self, dial: ConnectionId) {
        self.protocol_dials.remove(&dial);
        self.bypasses.remove(&dial);
    }

    /// Whether a new connection only tests another peer's address. libp2p's AutoNAT server would
    /// leave it open. No other protocol dials from a new port.
    fn is_dial_back(&self, connection: ConnectionId, endpoint: &ConnectedPoint) -> bool {
        let ConnectedPoint::Dialer { port_use, .. } = endpoint else {
            return false;
        };
        *port_use == PortUse::New && self.protocol_dials.contains(&connection)
    }

    fn on_closed(&mut self, peer: PeerId, connection: ConnectionId, was_last: bool) {
        self.connections.closed(connection);
        self.reach.closed(peer, connection, was_last);
        self.seen.remove(&connection);
        self.shared.contacts.closed(peer, connection);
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
}
