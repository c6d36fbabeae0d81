//! The set of libp2p protocols that the swarm runs.

#![allow(
    unreachable_code,
    reason = "libp2p's derive forwards the events of behaviours that have none"
)]

use std::sync::Arc;
use std::time::Duration;

use libp2p::swarm::NetworkBehaviour;
use libp2p::swarm::behaviour::toggle::Toggle;
use libp2p::{autonat, connection_limits, identify, ping, relay};

use super::dht::records::Records;
use super::dht::{Dht, PublicOnly, Scope};
use super::identify_filter::Identify;
use super::plan::{GossipSettings, Plan};
use super::streams::{self, Streams};
use super::{Error, dht, gossip, limits};

/// Interval between pings on a connection. Pings only detect peers that vanished without closing
/// the connection.
const PING_EVERY: Duration = Duration::from_secs(60);

/// The period to which [`MAX_DIAL_BACKS`] and [`MAX_DIAL_BACKS_PER_PEER`] apply.
const DIAL_BACK_PERIOD: Duration = Duration::from_secs(60);

/// Maximum number of AutoNAT dial-backs, which test the reachability of other peers, in one period.
const MAX_DIAL_BACKS: usize = 30;

/// Maximum number of AutoNAT dial-backs to one peer in one period.
const MAX_DIAL_BACKS_PER_PEER: usize = 3;

/// Maximum number of circuits of one peer through this peer's relay service, as in Go.
const MAX_CIRCUITS_PER_PEER: usize = 16;

/// The combined libp2p behaviour of the swarm.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    pub(super) limits: connection_limits::Behaviour,
    pub(super) identify: Identify,
    /// It comes before `ping`, so that the `ping` module gets the inbound pings if it has asked for
    /// them.
    pub(super) streams: streams::Behaviour,
    pub(super) ping: ping::Behaviour,
    pub(super) gossip: Toggle<gossip::Gossip>,
    pub(super) wan: PublicOnly,
    pub(super) lan: Dht,
    pub(super) autonat: autonat::v1::Behaviour,
    pub(super) relay: Toggle<relay::Behaviour>,
    pub(super) relay_client: relay::client::Behaviour,
}

impl Behaviour {
    pub(super) fn new(
        plan: &Plan,
        relay_client: relay::client::Behaviour,
        streams: Arc<Streams>,
    ) -> Result<Self, Error> {
        let keypair = &plan.keypair;
        let local_peer = keypair.public().to_peer_id();

        // libp2p signs the peer record in a format of its own, for which js-libp2p rejects the
        // whole message. So the embedded node sends none.
        let version = plan.protocol_version.to_owned();
        let identify = match plan.content {
            Some(_) => identify::Config::new(version, keypair.public()),
            None => identify::Config::new_with_signed_peer_record(version, keypair),
        };
        // Listen addresses are hidden because the `addrs` module decides what is announced.
        let identify = identify
            .with_agent_version(plan.agent.to_owned())
            .with_hide_listen_addrs(true);

        // As a server, libp2p reads requests of only 1 KiB, where Go reads 4 KiB. A client takes
        // such a failure for no verdict, and asks another server.
        let autonat = autonat::v1::Config {
            // The embedded node only serves this protocol. The `autonat` module tests its own
            // addresses.
            use_connected: plan.content.is_none(),
            throttle_clients_period: DIAL_BACK_PERIOD,
            throttle_clients_global_max: MAX_DIAL_BACKS,
            throttle_clients_peer_max: MAX_DIAL_BACKS_PER_PEER,
            ..autonat::v1::Config::default()
        };

        let relay = plan.relays.then(|| {
            let mut relay = relay::Behaviour::new(local_peer, relay_config());
            // By default, the relay service would start as soon as any address is announced.
            relay.set_status(Some(relay::Status::Disable));
            relay
        });

        let gossip = |settings: &GossipSettings| gossip::behaviour(keypair, settings);
        let dht = |scope| {
            let records = Records::new(local_peer, plan.content.clone());
            dht::behaviour(local_peer, scope, records, plan.query_timeout)
        };
        let limits = limits::hard_limits(plan.settings.marks, plan.resources);

        Ok(Self {
            limits: connection_limits::Behaviour::new(limits),
            identify: Identify::new(identify),
            ping: ping::Behaviour::new(ping::Config::new().with_interval(PING_EVERY)),
            gossip: plan.gossip.as_ref().map(gossip).transpose()?.into(),
            wan: PublicOnly(dht(Scope::Wan)),
            lan: dht(Scope::Lan),
            autonat: autonat::v1::Behaviour::new(local_peer, autonat),
            relay: relay.into(),
            relay_client,
            streams: streams::Behaviour::new(streams),
        })
    }
}

/// Returns Go's limits for the relay service. By default, libp2p allows 16 circuits in all, and
/// fewer new ones than the members behind NAT need to replace those that expire.
fn relay_config() -> relay::Config {
    let defaults = relay::Config::default();
    relay::Config {
        max_circuits: defaults.max_reservations * MAX_CIRCUITS_PER_PEER,
        max_circuits_per_peer: MAX_CIRCUITS_PER_PEER,
        circuit_src_rate_limiters: Vec::new(),
        ..defaults
    }
}
