//! NAT traversal: tracks whether this peer is publicly reachable, and manages relays and the
//! WAN DHT mode.
//!
//! Until AutoNAT confirms a public address, the WAN DHT stays in client mode and the relay service
//! is disabled.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;

use cluster_types::{Multiaddr, PeerId};
use libp2p::autonat::v1::NatStatus;
use libp2p::core::ConnectedPoint;
use libp2p::core::transport::ListenerId;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::ConnectionId;
use libp2p::{StreamProtocol, autonat, kad, relay};
use tracing::{debug, error, info};

use super::Worker;
use crate::autonat::Verdict;
use crate::{Scope, addrs};

/// Protocol id that identifies a peer as a circuit relay.
const HOP_PROTOCOL: StreamProtocol = StreamProtocol::new("/libp2p/circuit/relay/0.2.0/hop");

/// Maximum number of relays on which this peer holds a reservation.
const MAX_RELAYS: usize = 2;

/// Maximum number of connected relays that are tracked as candidates.
const MAX_KNOWN_RELAYS: usize = 64;

/// Number of a relay's addresses that are announced: TCP, QUIC and WebSockets, in both IP versions.
const MAX_ADDRS_PER_RELAY: usize = 6;

/// Maximum number of confirmed external addresses.
const MAX_CONFIRMED: usize = 16;

/// The reachability of this peer and the state of its relays.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    /// External addresses confirmed by AutoNAT.
    pub(super) confirmed: BTreeSet<Multiaddr>,
    /// The public addresses from which the router forwards.
    pub(super) mapped: BTreeSet<Multiaddr>,
    /// The addresses of the embedded node that the `autonat` module has found reachable.
    pub(super) tested: BTreeSet<Multiaddr>,
    /// Whether AutoNAT found this peer unreachable over IPv4.
    needs_relays: bool,
    /// The connected peers that offer a relay service, with the circuit addresses that this peer
    /// would have there.
    relays: HashMap<PeerId, Vec<Multiaddr>>,
    /// The relays that have accepted a reservation.
    accepted: HashSet<PeerId>,
    /// The relays on which this peer has requested a reservation, by the id of the listener that
    /// uses each relay.
    reservations: HashMap<ListenerId, PeerId>,
    /// The relay of each relayed connection.
    circuits: HashMap<ConnectionId, PeerId>,
    /// The connected peers that hold a reservation on this peer's relay service.
    relay_clients: HashSet<PeerId>,
    /// The source and destination of each circuit through that service, which limits their number.
    served_circuits: Vec<[PeerId; 2]>,
}

impl Reachability {
    /// Returns the peers whose connections look idle but carry a reservation or a relayed
    /// connection.
    pub(super) fn relay_peers(&self) -> impl Iterator<Item = PeerId> {
        let relays = self.reservations.values().chain(self.circuits.values());
        relays
            .chain(&self.relay_clients)
            .chain(self.served_circuits.iter().flatten())
            .copied()
    }

    /// Returns the addresses at which this peer's relays accept circuits to it.
    pub(super) fn relayed_addrs(&self) -> impl Iterator<Item = &Multiaddr> {
        let accepted = self.accepted.iter();
        accepted
            .filter_map(|relay| self.relays.get(relay))
            .flatten()
    }

    /// Records the relay of a new connection, if it has one.
    pub(super) fn opened(&mut self, connection: ConnectionId, endpoint: &ConnectedPoint) {
        let (ConnectedPoint::Dialer { address, .. }
        | ConnectedPoint::Listener {
            local_addr: address,
            ..
        }) = endpoint;
        if let Some((relay, _)) = addrs::relay_of(address) {
            self.circuits.insert(connection, relay);
        }
    }

    pub(super) fn closed(&mut self, peer: PeerId, connection: ConnectionId, was_last: bool) {
        self.circuits.remove(&connection);
        if was_last {
            self.relay_clients.remove(&peer);
            self.served_circuits.retain(|ends| !ends.contains(&peer));
        }
    }

    /// Tracks the reservations and circuits of this peer's relay service. `ReservationClosed` is
    /// ignored, because it does not say which of a client's connections has closed.
    pub(super) fn on_relay_service(&mut self, event: &relay::Event) {
        match *event {
            relay::Event::ReservationReqAccepted { src_peer_id, .. } => {
                self.relay_clients.insert(src_peer_id);
            }
            relay::Event::ReservationTimedOut { src_peer_id } => {
                self.relay_clients.remove(&src_peer_id);
            }
            relay::Event::CircuitReqAccepted {
                src_peer_id,
                dst_peer_id,
            } => {
                self.served_circuits.push([src_peer_id, dst_peer_id]);
            }
            relay::Event::CircuitClosed {
                src_peer_id,
                dst_peer_id,
                ..
            } => {
                let closed = [src_peer_id, dst_peer_id];
                if let Some(at) = self.served_circuits.iter().position(|ends| *ends == closed) {
                    self.served_circuits.swap_remove(at);
                }
            }
            _ => {}
        }
    }
}

impl Worker {
    pub(super) fn on_autonat(&mut self, event: autonat::v1::Event) {
        let autonat::v1::Event::StatusChanged { old, new } = event else {
            return;
        };
        info!(target: "autonat", ?old, ?new, "reachability changed");

        match new {
            NatStatus::Public(_) => {
                self.reach.needs_relays = false;
                self.set_public(true);
            }
            NatStatus::Private => self.make_private(),
            NatStatus::Unknown => self.set_public(false),
        }
    }

    /// Announces the addresses that tests have confirmed, in place of the earlier ones.
    pub(super) fn on_verdict(&mut self, verdict: Verdict) {
        let Verdict {
            reachable,
            is_private,
        } = verdict;
        for addr in reachable.difference(&self.reach.tested) {
            info!(target: "node", routine = true, "other IPFS nodes reach this node at {addr}");
        }
        for addr in self.reach.tested.difference(&reachable) {
            info!(target: "node", routine = true, "other IPFS nodes no longer reach this node at {addr}");
        }

        self.reach.tested = reachable;
        if is_private {
            info!(
                target: "node",
                routine = true,
                "other IPFS nodes cannot dial this node, so it looks for a relay"
            );
            return self.make_private();
        }

        // Many nodes have no IPv6, so they still need a relay to reach a node that has only that.
        let is_public = !self.reach.tested.is_empty();
        let mut ips = self.reach.tested.iter().filter_map(addrs::ip);
        self.reach.needs_relays = is_public && ips.all(|ip| ip.is_ipv6());

        self.set_public(is_public);
        self.announce();
        self.find_relays();
    }

    /// Marks this peer as unreachable, stops announcing confirmed direct addresses, and looks for
    /// relays.
    pub(super) fn make_private(&mut self) {
        self.reach.needs_relays = true;
        self.reach.confirmed.clear();
        self.set_public(false);
        self.announce();
        self.find_relays();
    }

    /// Announces the addresses from which the router forwards, in place of the earlier ones.
    pub(super) fn on_mapped(&mut self, public: BTreeSet<Multiaddr>) {
        for addr in public.difference(&self.reach.mapped) {
            info!(target: "nat", %addr, "a port is open on the gateway");
            self.swarm
                .behaviour_mut()
                .autonat
                .probe_address(addr.clone());
        }
        for addr in self.reach.mapped.difference(&public) {
            info!(target: "nat", %addr, "a port is closed on the gateway");
            self.reach.confirmed.remove(addr);
        }

        self.reach.mapped = public;
        self.announce();
    }

    pub(super) fn on_relay_client(&mut self, event: relay::client::Event) {
        if let relay::client::Event::ReservationReqAccepted {
            relay_peer_id,
            renewal: false,
            ..
        } = event
        {
            info!(target: "relay", relay = %relay_peer_id, "others reach us through a relay");
            self.reach.accepted.insert(relay_peer_id);
            self.announce();

            // Others ask the servers closest to this peer's ID for its addresses. The lookup
            // connects to those servers, so that they learn the new ones.
            let network = self.network.clone();
            self.shared
                .tasks
                .spawn_until_stopped("own lookup", async move {
                    let key = network.local_peer.to_bytes();
                    let _ = network.closest_servers(Scope::Wan, &key).await;
                });
        }
    }

    /// Announces an external address that AutoNAT has confirmed. libp2p also confirms one address
    /// of each relay, but [`Reachability::relayed_addrs`] has them all.
    pub(super) fn on_confirmed(&mut self, addr: &Multiaddr) {
        let addr =
            addrs::claimed_by(self.swarm.local_peer_id(), addr).unwrap_or_else(|| addr.clone());
        if !addrs::is_relayed(&addr) && self.reach.confirmed.len() < MAX_CONFIRMED {
            self.reach.confirmed.insert(addr);
        }
        self.announce();
    }

    pub(super) fn on_unconfirmed(&mut self, addr: &Multiaddr) {
        let addr =
            addrs::claimed_by(self.swarm.local_peer_id(), addr).unwrap_or_else(|| addr.clone());
        if self.reach.confirmed.remove(&addr) {
            self.announce();
        }
    }

    /// Enables or disables the services of a public peer: the WAN DHT server mode and the relay.
    pub(super) fn set_public(&mut self, is_public: bool) {
        let (mode, status) = if is_public {
            (kad::Mode::Server, relay::Status::Enable)
        } else {
            (kad::Mode::Client, relay::Status::Disable)
        };

        let behaviour = self.swarm.behaviour_mut();
        behaviour.wan.0.set_mode(Some(mode));
        if let Some(relay) = behaviour.relay.as_mut() {
            relay.set_status(Some(status));
        }
    }

    /// Records whether an identified peer is a relay. Its private addresses count only if it has no
    /// public one.
    pub(super) fn track_relay(
        &mut self,
        peer: PeerId,
        protocols: &[StreamProtocol],
        plausible: &[Multiaddr],
    ) {
        if !protocols.contains(&HOP_PROTOCOL) {
            return self.remove_relay(&peer);
        }

        let mut usable = plausible.to_vec();
        usable.retain(|addr| addrs::is_direct(addr) && addrs::is_dialable(addr));
        if usable.iter().any(addrs::is_public) {
            usable.retain(addrs::is_public);
        }
        // A relay lists its addresses in any order, which must not change the selection.
        usable.sort_unstable();
        let circuits = addrs::most_useful(usable, MAX_ADDRS_PER_RELAY)
            .into_iter()
            .map(|addr| addr.with(Protocol::P2p(peer)).with(Protocol::P2pCircuit));

        let relays = &mut self.reach.relays;
        if relays.len() < MAX_KNOWN_RELAYS || relays.contains_key(&peer) {
            relays.insert(peer, circuits.collect());
            self.on_relay_changed(&peer);
        }
    }

    pub(super) fn remove_relay(&mut self, peer: &PeerId) {
        if self.reach.relays.remove(peer).is_some() {
            self.on_relay_changed(peer);
        }
    }

    fn on_relay_changed(&mut self, relay: &PeerId) {
        if self.reach.accepted.contains(relay) {
            self.announce();
        }
        self.find_relays();
    }

    /// If this peer is unreachable, makes reservations on up to [`MAX_RELAYS`] known relays.
    pub(super) fn find_relays(&mut self) {
        if !self.reach.needs_relays {
            return;
        }

        let used: Vec<PeerId> = self.reach.reservations.values().copied().collect();
        let unused: Vec<(PeerId, Multiaddr)> = self
            .reach
            .relays
            .iter()
            .filter(|(peer, _)| !used.contains(peer))
            .filter_map(|(peer, addrs)| Some((*peer, addrs.first()?.clone())))
            .take(MAX_RELAYS.saturating_sub(used.len()))
            .collect();

        for (relay, addr) in unused {
            self.reserve(relay, addr);
        }
    }

    /// Requests a reservation on a relay by listening on its circuit address. Unlike Go, libp2p
    /// rejects a reservation that names an unknown transport. Another relay is then tried.
    fn reserve(&mut self, relay: PeerId, addr: Multiaddr) {
        match self.swarm.listen_on(addr.clone()) {
            Ok(id) => {
                self.reach.reservations.insert(id, relay);
            }
            Err(e) => debug!(target: "relay", %addr, "cannot listen at a relay: {e}"),
        }
    }

    /// Handles a closed listener. A lost relay reservation is replaced at once.
    pub(super) fn on_listener_closed(
        &mut self,
        id: ListenerId,
        addrs: &[Multiaddr],
        reason: Result<(), io::Error>,
    ) {
        match self.reach.reservations.remove(&id) {
            Some(relay) => {
                debug!(target: "relay", %relay, ?reason, "no longer listening at a relay");
                // The relay may have refused the reservation, so it is not tried again until it
                // sends its next identify message.
                self.reach.relays.remove(&relay);
                self.reach.accepted.remove(&relay);
                self.announce();
                self.find_relays();
            }
            None => error!(target: "cluster", ?addrs, ?reason, "no longer listening"),
        }
    }
}
