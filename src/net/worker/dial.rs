//! Bootstrapping, periodic connection maintenance, and the errors of dials.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use cluster_types::{Multiaddr, PeerId};
use libp2p::StreamProtocol;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use tokio::sync::oneshot;
use tracing::warn;

use super::Worker;
use crate::addrs::without_peer_id;
use crate::bootstrap::{Round, TICKS_PER_PRIORITY_ROUND};
use crate::peerstore::RECENT_TTL;
use crate::{DialReason, rpc};

/// Newly discovered peers are not dialled while this many dials are in progress.
const MAX_DISCOVERED_DIALS: usize = 64;

impl Worker {
    pub(super) fn on_disconnect(
        &mut self,
        peer: PeerId,
        addr: Option<&Multiaddr>,
        respond_to: oneshot::Sender<usize>,
    ) {
        let meant = self
            .shared
            .contacts
            .find(|known| known.peer == peer && addr.is_none_or(|addr| known.addr == *addr));
        for id in &meant {
            self.swarm.close_connection(*id);
        }
        let _ = respond_to.send(meant.len());
    }

    /// Stores the addresses of a discovered peer and dials it, unless there are too many
    /// connections or dials.
    pub(super) fn on_discovered(&mut self, peer: PeerId, addrs: Vec<Multiaddr>) {
        // The peerstore is unlocked before the dial, which reads it.
        {
            let now = Instant::now();
            let mut store = self.shared.peerstore();
            for addr in addrs {
                store.add(peer, addr, Some(RECENT_TTL), now);
            }
        }

        let has_capacity = self.connections.len() < self.config.marks.high
            && self.attempts.len() < MAX_DISCOVERED_DIALS;
        if has_capacity && peer != *self.swarm.local_peer_id() && !self.swarm.is_connected(&peer) {
            self.connect(peer);
        }
    }

    /// Opens a second connection to a Go peer that has just finished starting, if the first was
    /// opened before that.
    ///
    /// A Go peer listens before it starts bitswap, which then overlooks the existing connections
    /// and never fetches CRDT nodes over them. The RPC protocol is announced after bitswap has
    /// started.
    pub(super) fn redial_after_start(
        &mut self,
        connection: ConnectionId,
        protocols: &[StreamProtocol],
    ) {
        let Some(remote) = self.seen.get_mut(&connection) else {
            return;
        };

        let is_starting = !protocols.contains(&StreamProtocol::new(rpc::PROTOCOL));
        let was_starting = std::mem::replace(&mut remote.is_starting, is_starting);
        let has_just_started = was_starting && !is_starting;
        if !has_just_started {
            return;
        }

        let peer = remote.peer;
        let options = DialOpts::peer_id(peer)
            .condition(PeerCondition::Always)
            .addresses(vec![remote.addr.clone()]);
        if let Err(e) = self.swarm.dial(options.allocate_new_port().build()) {
            warn!(
                target: "pstoremgr",
                "cannot connect to {peer} again after its start: {}",
                reason(&e)
            );
        }
    }

    pub(super) fn dial_addrs_without_id(&mut self) {
        for addr in &self.without_peer_id {
            if let Err(e) = self.swarm.dial(addr.clone()) {
                warn!(target: "pstoremgr", "cannot dial {addr}: {}", reason(&e));
            }
        }
    }

    /// Starts to dial known peers until `wanted` peers are connected.
    pub(super) fn bootstrap(
        &mut self,
        wanted: usize,
        respond_to: Option<oneshot::Sender<Vec<PeerId>>>,
    ) {
        let missing = wanted.saturating_sub(self.swarm.connected_peers().count());
        let mut candidates = self.shared.peerstore().by_priority(Instant::now());
        candidates.retain(|peer| !self.swarm.is_connected(peer));

        self.rounds
            .push(Round::new(missing, candidates, respond_to));
        self.advance_rounds();
    }

    pub(super) fn advance_rounds(&mut self) {
        // The rounds are taken out because `connect` needs the whole worker. An attempt that fails
        // at once cannot reach them then, so its end is recorded here.
        let mut rounds = std::mem::take(&mut self.rounds);
        rounds.retain_mut(|round| {
            while let Some(peer) = round.next() {
                if self.swarm.is_connected(&peer) {
                    round.on_ended(&peer, true);
                } else if !self.connect(peer) {
                    round.on_ended(&peer, false);
                }
            }
            !round.is_done()
        });
        self.rounds = rounds;
    }

    pub(super) fn on_maintenance_tick(&mut self) {
        let now = Instant::now();
        self.n_ticks += 1;
        self.shared.peerstore().expire(now);
        self.shared.dht.dead.lock().expire(now);
        for id in self.excess(now) {
            self.swarm.close_connection(id);
        }

        // Do not start a bootstrap round while another one is in progress.
        if self.rounds.is_empty() && self.connections.len() < self.config.marks.low {
            self.bootstrap(self.config.marks.low, None);
        }
        if self.config.has_peer_addresses && self.n_ticks.is_multiple_of(TICKS_PER_PRIORITY_ROUND) {
            self.reach_priority_peer();
        }

        self.find_relays();
        if self.connections.len() == 0 {
            self.dial_addrs_without_id();
        }
    }

    /// Dials the configured peers until one is connected, unless one already is.
    fn reach_priority_peer(&mut self) {
        let peers = &self.config.priority_peers;
        if peers.iter().any(|peer| self.swarm.is_connected(peer)) {
            return;
        }

        self.rounds.push(Round::new(1, peers.iter().copied(), None));
        self.advance_rounds();
    }

    /// Returns the excess connections to close. Connections to a protected peer are exempt, and so
    /// are those that carry an active transfer, a relay reservation or a relayed connection. Others
    /// look for this peer at its closest DHT servers, so those connections are closed last.
    fn excess(&mut self, now: Instant) -> Vec<ConnectionId> {
        if self.connections.len() <= self.config.marks.high {
            return Vec::new();
        }

        let mut protected = self.shared.protected.lock().clone();
        protected.extend(self.reach.relay_peers());
        if let Some(members) = self.shared.members.get() {
            protected.extend(members());
        }
        if self.has_contacts {
            protected.extend(self.distant_dht_servers());
        }

        let neighbours = self.dht_neighbours();
        let is_protected =
            |peer: &PeerId| protected.contains(peer) || self.shared.streams.is_busy(peer, now);
        self.connections
            .excess(self.config.marks, is_protected, &neighbours, now)
    }
}

/// Extracts the root causes of a failed dial from libp2p's error, which cannot be cloned.
pub(crate) fn reason(error: &DialError) -> DialReason {
    match error {
        DialError::NoAddresses => DialReason::NoAddresses,
        DialError::WrongPeerId { obtained, address } => {
            DialReason::WrongPeer(Box::new(*obtained), address.clone())
        }
        DialError::Transport(failures) => {
            let each = failures
                .iter()
                .map(|(addr, e)| format!("\n  * [{}] {}", without_peer_id(addr), cause(addr, e)));
            let mut each: Vec<String> = each.collect();
            // An address may have been dialled both with and without its `/p2p` suffix.
            each.dedup();
            DialReason::Other(format!("all dials failed{}", each.concat()))
        }
        other => DialReason::Other(other.to_string()),
    }
}

fn cause(addr: &Multiaddr, error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(source) = error.source() {
        error = source;
    }

    let text = error.to_string();
    if text.starts_with("Connection refused")
        && let Some(socket) = socket(addr)
    {
        let version = if socket.is_ipv4() { 4 } else { 6 };
        return format!("dial tcp{version} {socket}: connect: connection refused");
    }
    text
}

fn socket(addr: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = addr.iter();
    let ip: IpAddr = match parts.next()? {
        Protocol::Ip4(ip) => ip.into(),
        Protocol::Ip6(ip) => ip.into(),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DialFailure, Error};

    fn classify(error: &DialError) -> Option<DialFailure> {
        let error = Error::Dial {
            peer: PeerId::random(),
            reason: reason(error),
        };
        error.dial_failure()
    }

    #[test]
    fn a_dial_error_keeps_its_kind_of_failure() {
        let wrong_peer = DialError::WrongPeerId {
            obtained: PeerId::random(),
            address: "/ip4/127.0.0.1/tcp/9096".parse().unwrap(),
        };

        assert_eq!(reason(&wrong_peer).to_string(), wrong_peer.to_string());
        assert_eq!(classify(&wrong_peer), Some(DialFailure::WrongPeer));
        assert_eq!(
            classify(&DialError::NoAddresses),
            Some(DialFailure::NoAddresses)
        );
        assert_eq!(classify(&DialError::Aborted), Some(DialFailure::Other));
        assert_eq!(Error::Stopped.dial_failure(), None);
    }
}
