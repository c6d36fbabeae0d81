//! Dialling, bootstrapping and periodic connection maintenance.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use cluster_types::{Multiaddr, PeerId};
use libp2p::StreamProtocol;
use libp2p::multiaddr::Protocol;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use tokio::sync::oneshot;
use tracing::{debug, warn};

use super::Worker;
use crate::addrs::without_peer_id;
use crate::bootstrap::{Round, TICKS_PER_PRIORITY_ROUND};
use crate::peerstore::{RECENT_TTL, UNREACHABLE};
use crate::{Error, addrs, rpc};

/// Newly discovered peers are not dialled while this many dials are in progress.
const MAX_DISCOVERED_DIALS: usize = 64;

/// Maximum number of times that a connection attempt restarts because another peer has answered.
const MAX_TAKEN_ADDRS: usize = 8;

/// The start of the reason for a peer without addresses.
const NO_ADDRESSES: &str = "no addresses";

/// The start of the reason for an address at which another peer has answered, in libp2p's words.
const WRONG_PEER: &str = "Dial error: Unexpected peer ID";

/// A connection attempt, which tries direct addresses, then relays, then a DHT lookup.
#[derive(Debug, Default)]
pub(super) struct Dial {
    next: Step,
    /// Number of addresses that were known when the attempt began.
    n_known: usize,
    /// The error of the last dial before the DHT lookup.
    reason: String,
    /// Addresses at which another peer has answered.
    taken: Vec<Multiaddr>,
    waiting: Vec<oneshot::Sender<Result<(), Error>>>,
}

#[derive(Debug, Clone, Copy, Default)]
enum Step {
    /// Dial the known direct addresses.
    #[default]
    Direct,
    /// Dial the known relayed addresses. Hole punching may then produce a direct connection.
    Relayed,
    /// Look the peer up in the DHTs, if a caller is waiting for the connection.
    Search,
    /// Dial again if the DHT lookup found new addresses.
    Found,
    Over,
}

impl Worker {
    pub(super) fn on_dial(&mut self, peer: PeerId, respond_to: oneshot::Sender<Result<(), Error>>) {
        if self.swarm.is_connected(&peer) {
            let _ = respond_to.send(Ok(()));
        } else if peer == *self.swarm.local_peer_id() {
            let _ = respond_to.send(Err(Error::Dial {
                peer,
                reason: "it is this peer".to_owned(),
            }));
        } else {
            self.connect(peer, Some(respond_to));
        }
    }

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
        {
            let now = Instant::now();
            let mut store = self.shared.peerstore();
            for addr in addrs {
                store.add(peer, addr, Some(RECENT_TTL), now);
            }
        }

        let has_capacity = self.connections.len() < self.config.marks.high
            && self.dials.len() < MAX_DISCOVERED_DIALS;
        if has_capacity && peer != *self.swarm.local_peer_id() && !self.swarm.is_connected(&peer) {
            self.connect(peer, None);
        }
    }

    /// Starts a connection attempt, or joins the existing one. Returns whether an attempt is now in
    /// progress.
    pub(super) fn connect(
        &mut self,
        peer: PeerId,
        respond_to: Option<oneshot::Sender<Result<(), Error>>>,
    ) -> bool {
        let is_new = !self.dials.contains_key(&peer);
        self.dials
            .entry(peer)
            .or_default()
            .waiting
            .extend(respond_to);

        if is_new {
            self.advance_dial(peer, format!("{NO_ADDRESSES} are known"));
        }
        self.dials.contains_key(&peer)
    }

    /// Runs the next step of a connection attempt. `reason` is the error of the previous step.
    pub(super) fn advance_dial(&mut self, peer: PeerId, mut reason: String) {
        while let Some(dial) = self.dials.get_mut(&peer) {
            let mut known = self.shared.peerstore().addrs(&peer, Instant::now());
            known.retain(|addr| !dial.taken.contains(addr));
            // Only a few addresses are dialled at a time, and the newest are the most likely to
            // work.
            known.reverse();
            let (relayed, direct): (Vec<_>, Vec<_>) =
                known.iter().cloned().partition(addrs::is_relayed);

            let attempt = match dial.next {
                Step::Direct => {
                    dial.next = Step::Relayed;
                    dial.n_known = known.len();
                    self.dial_at(peer, direct)
                }
                Step::Relayed => {
                    dial.next = Step::Search;
                    if relayed.is_empty() {
                        Err(reason.clone())
                    } else {
                        self.dial_at(peer, relayed)
                    }
                }
                Step::Search => {
                    dial.next = Step::Found;
                    dial.reason = reason.clone();
                    let is_awaited = !dial.waiting.is_empty();
                    if is_awaited && self.look_up(peer) {
                        Ok(())
                    } else {
                        Err(reason.clone())
                    }
                }
                Step::Found => {
                    dial.next = Step::Over;
                    reason = std::mem::take(&mut dial.reason);
                    let is_new = known.len() > dial.n_known;
                    if is_new {
                        self.dial_at(peer, known)
                    } else {
                        Err(reason.clone())
                    }
                }
                Step::Over => return self.end_dial(&peer, Err(reason)),
            };

            match attempt {
                Ok(()) => return,
                Err(failure) => reason = failure,
            }
        }
    }

    fn dial_at(&mut self, peer: PeerId, addrs: Vec<Multiaddr>) -> Result<(), String> {
        let options = DialOpts::peer_id(peer)
            .condition(PeerCondition::DisconnectedAndNotDialing)
            .addresses(addrs);

        // The caches of identify and the DHTs would bring back an address that another peer has
        // taken.
        let may_use_caches = self
            .dials
            .get(&peer)
            .is_none_or(|dial| dial.taken.is_empty());
        let options = if may_use_caches {
            options.extend_addresses_through_behaviour().build()
        } else {
            options.build()
        };

        match self.swarm.dial(options) {
            Ok(()) | Err(DialError::DialPeerConditionFalse(_)) => Ok(()),
            Err(e) => Err(reason(&e)),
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

    /// Continues a connection attempt after its DHT lookup has finished.
    pub(super) fn on_found(&mut self, peer: PeerId) {
        if self.swarm.is_connected(&peer) {
            self.end_dial(&peer, Ok(()));
        } else {
            self.advance_dial(peer, String::new());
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
        let mut rounds = std::mem::take(&mut self.rounds);
        rounds.retain_mut(|round| {
            while let Some(peer) = round.next() {
                if self.swarm.is_connected(&peer) {
                    round.on_ended(&peer, true);
                } else if !self.connect(peer, None) {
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
    /// are those that carry an active transfer, a relay reservation or a relayed connection.
    fn excess(&self, now: Instant) -> Vec<ConnectionId> {
        if self.connections.len() <= self.config.marks.high {
            return Vec::new();
        }

        let mut protected = self.shared.protected.lock().clone();
        protected.extend(self.reach.relay_peers());
        if let Some(members) = self.shared.members.get() {
            protected.extend(members());
        }

        let is_protected =
            |peer: &PeerId| protected.contains(peer) || self.shared.streams.is_busy(peer, now);
        self.connections
            .excess(self.config.marks, is_protected, now)
    }

    pub(super) fn on_dial_failed(&mut self, peer: Option<PeerId>, error: &DialError) {
        let Some(peer) = peer else {
            debug!(target: "pstoremgr", "cannot connect: {}", reason(error));
            return;
        };
        debug!(target: "pstoremgr", %peer, "cannot connect: {}", reason(error));

        if self.swarm.is_connected(&peer) {
            self.end_dial(&peer, Ok(()));
            return;
        }
        // A DHT lookup makes its own dials. Their failures must not move the connection attempt to
        // its next step.
        if self.is_searched(&peer) {
            return;
        }

        if let DialError::WrongPeerId { address, .. } = error {
            self.skip_taken_address(&peer, without_peer_id(address));
        }
        self.advance_dial(peer, reason(error));
    }

    /// Restarts a connection attempt without an address at which another peer has answered. libp2p
    /// gives up all other addresses after the first handshake, even if that was with the wrong
    /// peer.
    fn skip_taken_address(&mut self, peer: &PeerId, addr: Multiaddr) {
        let known = self.shared.peerstore().addrs(peer, Instant::now());
        let Some(dial) = self.dials.get_mut(peer) else {
            return;
        };

        let may_restart = !dial.taken.contains(&addr) && dial.taken.len() < MAX_TAKEN_ADDRS;
        let has_other = known
            .iter()
            .any(|other| *other != addr && !dial.taken.contains(other));
        if may_restart && has_other {
            dial.taken.push(addr);
            dial.next = Step::Direct;
        }
    }

    /// Completes a connection attempt, and reports the result to the waiting callers and to any
    /// bootstrap in progress.
    pub(super) fn end_dial(&mut self, peer: &PeerId, result: Result<(), String>) {
        if let Some(dial) = self.dials.remove(peer) {
            if result.is_err() {
                self.shared.peerstore().set_priority(*peer, UNREACHABLE);
            }
            for respond_to in dial.waiting {
                let result = result.clone().map_err(|reason| Error::Dial {
                    peer: *peer,
                    reason,
                });
                let _ = respond_to.send(result);
            }
        }

        let mut was_ours = false;
        for round in &mut self.rounds {
            was_ours |= round.on_ended(peer, result.is_ok());
        }
        if was_ours {
            self.advance_rounds();
        }
    }
}

/// Why a peer could not be dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DialFailure {
    /// No address of the peer is known.
    NoAddresses,
    /// A peer with another ID answered at the address.
    WrongPeer,
    /// Any other failure, such as a refused connection or a failed handshake.
    Other,
}

impl Error {
    /// Returns why a dial failed, or `None` if this is not an [`Error::Dial`].
    pub fn dial_failure(&self) -> Option<DialFailure> {
        // The released variant cannot get another field, so this reads the text of `reason`.
        let Self::Dial { reason, .. } = self else {
            return None;
        };

        if reason.starts_with(NO_ADDRESSES) {
            Some(DialFailure::NoAddresses)
        } else if reason.contains(WRONG_PEER) {
            Some(DialFailure::WrongPeer)
        } else {
            Some(DialFailure::Other)
        }
    }
}

/// Formats the root causes of a failed dial. API clients see this text, so it follows go-libp2p's
/// wording as far as possible.
pub(crate) fn reason(error: &DialError) -> String {
    match error {
        DialError::NoAddresses => NO_ADDRESSES.to_owned(),
        DialError::WrongPeerId { obtained, address } => {
            format!("{WRONG_PEER} {obtained} at {address:?}.")
        }
        DialError::Transport(failures) => {
            let each = failures
                .iter()
                .map(|(addr, e)| format!("\n  * [{}] {}", without_peer_id(addr), cause(addr, e)));
            let mut each: Vec<String> = each.collect();
            // An address may have been dialled both with and without its `/p2p` suffix.
            each.dedup();
            format!("all dials failed{}", each.concat())
        }
        other => other.to_string(),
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

        assert_eq!(reason(&wrong_peer), wrong_peer.to_string());
        assert_eq!(classify(&wrong_peer), Some(DialFailure::WrongPeer));
        assert_eq!(
            classify(&DialError::NoAddresses),
            Some(DialFailure::NoAddresses)
        );
        assert_eq!(classify(&DialError::Aborted), Some(DialFailure::Other));
        assert_eq!(Error::Stopped.dial_failure(), None);
    }
}
