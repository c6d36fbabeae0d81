//! The peerstore: addresses of other peers, with expiry times and dial priorities. Go:
//! `pstoremgr/pstoremgr.go`.
//!
//! The time is passed as an argument. The store is bounded, so a peer that invents addresses uses a
//! fixed amount of memory.
//!
//! mDNS also reports the peers of other clusters. A peer is therefore saved to the peerstore file
//! only if it was configured or has completed a handshake. Discovery keeps its addresses valid, but
//! does not keep it in the file. The last addresses of a member never expire.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use libp2p::multiaddr::Protocol;

use super::addrs::is_dns;

/// Maximum number of peers in the peerstore, far above any realistic cluster size.
const MAX_PEERS: usize = 10_000;

/// Maximum number of addresses stored for one peer. Go stores 500, but a dial could not try them in
/// time. `addrs::most_useful` keeps some of each kind.
pub(super) const MAX_ADDRS_PER_PEER: usize = 64;

/// Time to live of addresses loaded from the peerstore file.
pub(super) const FILE_TTL: Duration = Duration::from_secs(60 * 60);

/// Time to live of a peer's addresses after they were learned or the peer disconnected.
pub(super) const RECENT_TTL: Duration = Duration::from_secs(15 * 60);

/// The dial priority given to a peer after a failed dial.
pub(super) const UNREACHABLE: u32 = 9999;

/// The addresses and dial priorities of other peers.
#[derive(Debug, Default)]
pub(super) struct Peerstore {
    peers: HashMap<PeerId, PeerRecord>,
    members: HashSet<PeerId>,
}

#[derive(Debug, Default)]
struct PeerRecord {
    /// The peer's addresses with their expiry times. `None` means that the address never expires.
    addrs: Vec<(Multiaddr, Option<Instant>)>,
    /// Dial priority. Peers with lower values are dialled first.
    priority: u32,
    is_connected: bool,
    is_member: bool,
    /// Until when the peer is saved to the peerstore file although it is not connected.
    saved_until: Option<Instant>,
}

impl PeerRecord {
    fn is_valid(&self, until: Option<Instant>, now: Instant) -> bool {
        self.is_connected || self.is_member || until.is_none_or(|until| until > now)
    }

    /// Whether the peer belongs in the peerstore file. Only configured addresses have no expiry.
    fn is_saved(&self, now: Instant) -> bool {
        self.is_connected
            || self.is_member
            || self.saved_until.is_some_and(|until| until > now)
            || self.addrs.iter().any(|(_, until)| until.is_none())
    }

    /// Returns when the last address expires, or `None` if there is none or one never expires.
    fn expires_at(&self) -> Option<Instant> {
        let mut last = None;
        for (_, until) in &self.addrs {
            last = last.max(Some((*until)?));
        }
        last
    }

    fn save_until(&mut self, until: Instant) {
        self.saved_until = self.saved_until.max(Some(until));
    }
}

impl Peerstore {
    /// Stores an address (without `/p2p`) or extends its expiry. A `ttl` of `None` means no expiry.
    /// If the store is full, the entry that expires first is evicted.
    pub(super) fn add(
        &mut self,
        peer: PeerId,
        addr: Multiaddr,
        ttl: Option<Duration>,
        now: Instant,
    ) {
        let needs_space = self.peers.len() >= MAX_PEERS && !self.peers.contains_key(&peer);
        if needs_space && !self.evict_peer() {
            return;
        }

        let until = ttl.map(|ttl| now + ttl);
        let known = self.peers.entry(peer).or_default();
        known.is_member = self.members.contains(&peer);
        if let Some((_, old)) = known.addrs.iter_mut().find(|(known, _)| *known == addr) {
            *old = old.zip(until).map(|(old, until)| old.max(until));
        } else if known.addrs.len() < MAX_ADDRS_PER_PEER {
            known.addrs.push((addr, until));
        } else {
            let expiring = known.addrs.iter_mut().filter(|(_, until)| until.is_some());
            if let Some(first) = expiring.min_by_key(|(_, until)| *until) {
                *first = (addr, until);
            }
        }
    }

    /// Like [`Peerstore::add`], for an address that was not discovered. If it comes from the
    /// configuration or the peerstore file, it has a `priority`, and its peer is saved for `ttl`.
    pub(super) fn import(
        &mut self,
        peer: PeerId,
        addr: Multiaddr,
        ttl: Option<Duration>,
        priority: Option<u32>,
        now: Instant,
    ) {
        self.add(peer, addr, ttl, now);
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };

        known.priority = priority.unwrap_or(known.priority);
        if let Some(ttl) = ttl.filter(|_| priority.is_some()) {
            known.save_until(now + ttl);
        }
    }

    /// Sets the members, whose addresses stay valid and saved while they are disconnected.
    pub(super) fn keep(&mut self, members: &[PeerId]) {
        self.members = members.iter().copied().collect();
        for (peer, known) in &mut self.peers {
            known.is_member = self.members.contains(peer);
        }
    }

    /// Evicts the disconnected peer whose addresses expire first. Returns false if no peer can be
    /// evicted.
    fn evict_peer(&mut self) -> bool {
        let peers = self.peers.iter();
        let evictable = peers.filter(|(_, known)| !known.is_connected && !known.is_member);
        let expiring = evictable.filter_map(|(peer, known)| Some((known.expires_at()?, *peer)));
        let Some((_, peer)) = expiring.min_by_key(|(until, _)| *until) else {
            return false;
        };

        self.peers.remove(&peer).is_some()
    }

    /// Sets a peer's dial priority for bootstrapping. Lower values are dialled first.
    pub(super) fn set_priority(&mut self, peer: PeerId, priority: u32) {
        if let Some(known) = self.peers.get_mut(&peer) {
            known.priority = priority;
        }
    }

    /// Records whether a peer is connected. Its addresses stay valid while connected, and for
    /// [`RECENT_TTL`] after.
    pub(super) fn set_connected(&mut self, peer: &PeerId, is_connected: bool, now: Instant) {
        let Some(known) = self.peers.get_mut(peer) else {
            return;
        };

        if known.is_connected && !is_connected {
            known.save_until(now + RECENT_TTL);
            for until in known
                .addrs
                .iter_mut()
                .filter_map(|(_, until)| until.as_mut())
            {
                *until = (*until).max(now + RECENT_TTL);
            }
        }

        known.is_connected = is_connected;
    }

    /// Drops all addresses of a peer.
    pub(super) fn forget(&mut self, peer: &PeerId) {
        if let Some(known) = self.peers.get_mut(peer) {
            known.addrs.clear();
            known.saved_until = None;
        }
    }

    /// Removes expired addresses, and disconnected peers that have no address left.
    pub(super) fn expire(&mut self, now: Instant) {
        self.peers.retain(|_, known| {
            if known.is_member && !known.is_connected {
                return true;
            }

            // A connected peer regularly repeats its current addresses, but not the names under
            // which it was found.
            let is_connected = known.is_connected;
            known.addrs.retain(|(addr, until)| {
                until.is_none_or(|until| until > now) || (is_connected && is_dns(addr))
            });
            known.is_connected || !known.addrs.is_empty()
        });
    }

    /// Returns the valid addresses of a peer.
    pub(super) fn addrs(&self, peer: &PeerId, now: Instant) -> Vec<Multiaddr> {
        let Some(known) = self.peers.get(peer) else {
            return Vec::new();
        };
        let valid = known
            .addrs
            .iter()
            .filter(|(_, until)| known.is_valid(*until, now));
        valid.map(|(addr, _)| addr.clone()).collect()
    }

    /// Returns the peers that have valid addresses, sorted by priority and then by id.
    pub(super) fn by_priority(&self, now: Instant) -> Vec<PeerId> {
        let has_addrs = |known: &PeerRecord| {
            known
                .addrs
                .iter()
                .any(|(_, until)| known.is_valid(*until, now))
        };
        let mut peers: Vec<(u32, PeerId)> = self
            .peers
            .iter()
            .filter(|(_, known)| has_addrs(known))
            .map(|(peer, known)| (known.priority, *peer))
            .collect();

        peers.sort_by(|a, b| {
            a.0.cmp(&b.0)
                .then_with(|| a.1.to_bytes().cmp(&b.1.to_bytes()))
        });
        peers.into_iter().map(|(_, peer)| peer).collect()
    }

    /// Returns the addresses that belong in the peerstore file, ordered as by
    /// [`Peerstore::full_addrs`].
    pub(super) fn saved_addrs(&self, now: Instant) -> Vec<Multiaddr> {
        let mut peers = self.by_priority(now);
        peers.retain(|peer| {
            self.peers
                .get(peer)
                .is_some_and(|known| known.is_saved(now))
        });
        self.full_addrs(&peers, now)
    }

    /// Returns the addresses of `peers` with the `/p2p` suffix, ordered by peer priority. If a peer
    /// has DNS addresses, only those are returned. Otherwise, its addresses are sorted as text.
    pub(super) fn full_addrs(&self, peers: &[PeerId], now: Instant) -> Vec<Multiaddr> {
        let mut ranked: Vec<(u32, PeerId)> = peers
            .iter()
            .filter_map(|peer| self.peers.get(peer).map(|known| (known.priority, *peer)))
            .collect();
        ranked.sort_by_key(|(priority, _)| *priority);

        let mut full = Vec::new();
        for (_, peer) in ranked {
            let mut addrs = self.addrs(&peer, now);
            if addrs.iter().any(is_dns) {
                addrs.retain(is_dns);
            } else {
                addrs.sort_by_cached_key(ToString::to_string);
            }
            full.extend(addrs.into_iter().map(|addr| addr.with(Protocol::P2p(peer))));
        }
        full
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    #[test]
    fn addresses_expire_unless_peer_is_connected() {
        let peer = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        store.add(peer, addr("/ip4/10.0.0.1/tcp/1"), Some(FILE_TTL), now);
        store.add(peer, addr("/ip4/10.0.0.2/tcp/1"), None, now);
        let later = now + FILE_TTL;
        assert_eq!(store.addrs(&peer, now).len(), 2);
        assert_eq!(store.addrs(&peer, later).len(), 1);
        store.set_connected(&peer, true, now);
        assert_eq!(store.addrs(&peer, later).len(), 2);
        store.set_connected(&peer, false, later);
        assert_eq!(store.addrs(&peer, later).len(), 2);
        store.expire(later + RECENT_TTL);
        assert_eq!(store.addrs(&peer, now).len(), 1);
    }

    #[test]
    fn addresses_of_an_offline_member_stay_until_it_is_removed() {
        let member = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        store.keep(&[member]);
        store.add(member, addr("/ip4/10.0.0.1/tcp/1"), Some(FILE_TTL), now);

        let later = now + 1000 * FILE_TTL;
        store.expire(later);
        assert_eq!(store.saved_addrs(later).len(), 1);

        store.keep(&[]);
        store.expire(later);
        assert_eq!(store.addrs(&member, now), []);
    }

    #[test]
    fn a_permanent_address_stays_permanent() {
        let peer = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        store.add(peer, addr("/ip4/10.0.0.1/tcp/1"), None, now);
        store.add(peer, addr("/ip4/10.0.0.1/tcp/1"), Some(FILE_TTL), now);
        assert_eq!(store.addrs(&peer, now + 2 * FILE_TTL).len(), 1);
    }

    #[test]
    fn saved_addresses_are_ordered_by_priority_and_prefer_dns() {
        let first = PeerId::random();
        let second = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        store.add(second, addr("/ip4/10.0.0.2/tcp/1"), None, now);
        store.add(second, addr("/ip4/10.0.0.1/tcp/1"), None, now);
        store.set_priority(second, 1);
        store.add(first, addr("/ip4/10.0.0.3/tcp/1"), None, now);
        store.add(first, addr("/dns4/example.com/tcp/1"), None, now);
        let lines: Vec<String> = store
            .full_addrs(&[second, PeerId::random(), first], now)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(
            lines,
            [
                format!("/dns4/example.com/tcp/1/p2p/{first}"),
                format!("/ip4/10.0.0.1/tcp/1/p2p/{second}"),
                format!("/ip4/10.0.0.2/tcp/1/p2p/{second}"),
            ]
        );
        assert_eq!(store.by_priority(now), [first, second]);
    }

    #[test]
    fn permanent_and_connected_peers_are_not_evicted() {
        let wanted = PeerId::random();
        let connected = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        store.add(wanted, addr("/ip4/10.0.0.1/tcp/1"), None, now);
        store.add(
            connected,
            addr("/ip4/10.0.0.2/tcp/1"),
            Some(RECENT_TTL),
            now,
        );
        store.set_connected(&connected, true, now);
        let first = PeerId::random();
        store.add(first, addr("/ip4/10.0.0.3/tcp/1"), Some(RECENT_TTL), now);
        for _ in 0..MAX_PEERS + 10 {
            store.add(
                PeerId::random(),
                addr("/ip4/10.0.0.3/tcp/1"),
                Some(2 * RECENT_TTL),
                now,
            );
        }
        assert_eq!(store.by_priority(now).len(), MAX_PEERS);
        assert_eq!(
            [wanted, connected, first].map(|peer| store.addrs(&peer, now).len()),
            [1, 1, 0]
        );
    }

    #[test]
    fn a_peer_cannot_fill_the_store() {
        let peer = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        for port in 0..1000 {
            store.add(peer, addr(&format!("/ip4/10.0.0.1/tcp/{port}")), None, now);
        }
        assert_eq!(store.addrs(&peer, now).len(), MAX_ADDRS_PER_PEER);
        // Addresses with an expiry time are evicted in favour of new addresses.
        let other = PeerId::random();
        let new = addr("/ip4/10.0.0.2/tcp/1");
        for port in 0..1000 {
            store.add(
                other,
                addr(&format!("/ip4/10.0.0.1/tcp/{port}")),
                Some(RECENT_TTL),
                now,
            );
        }
        store.add(other, new.clone(), Some(RECENT_TTL), now + RECENT_TTL / 2);
        assert_eq!(store.addrs(&other, now).len(), MAX_ADDRS_PER_PEER);
        assert!(store.addrs(&other, now).contains(&new));
    }

    #[test]
    fn discovered_peer_is_saved_only_after_a_handshake() {
        let peer = PeerId::random();
        let now = Instant::now();
        let mut store = Peerstore::default();
        store.add(peer, addr("/ip4/10.0.0.1/tcp/1"), Some(RECENT_TTL), now);
        store.import(
            peer,
            addr("/ip4/10.0.0.1/tcp/1"),
            Some(RECENT_TTL),
            None,
            now,
        );
        assert_eq!(
            (store.by_priority(now), store.saved_addrs(now)),
            (vec![peer], vec![])
        );
        store.set_connected(&peer, true, now);
        store.set_connected(&peer, false, now);
        assert_eq!(store.saved_addrs(now).len(), 1);
    }

    #[test]
    fn discovery_does_not_keep_a_peer_in_the_file() {
        let [neighbour, member, configured] = [(); 3].map(|()| PeerId::random());
        let now = Instant::now();
        let mut store = Peerstore::default();
        let address = addr("/ip4/10.0.0.1/tcp/1");
        store.import(neighbour, address.clone(), Some(FILE_TTL), Some(1), now);
        store.import(member, address.clone(), Some(FILE_TTL), Some(2), now);
        store.import(configured, address.clone(), None, None, now);
        assert_eq!(store.saved_addrs(now).len(), 3);
        let soon = now + (FILE_TTL - RECENT_TTL / 2);
        let later = now + FILE_TTL;
        store.add(neighbour, address, Some(RECENT_TTL), soon);
        store.keep(&[member]);
        assert_eq!(store.by_priority(later).len(), 3);
        assert_eq!(
            store.saved_addrs(later),
            store.full_addrs(&[configured, member], later)
        );
    }
}
