//! Spreads new replicas over the peers in proportion to their free space.
//!
//! The free-space metric is many seconds old, so choosing the emptiest peer would send it a whole
//! repair. Weighted rendezvous hashing needs no agreement between the peers that repair.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest as _};
use cluster_types::{Cid, PeerId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::view::ClusterView;

/// Repair leaves this fraction of a storage limit for new uploads if it can, up to the maximum.
const HEADROOM_DIVISOR: u64 = 10;
const MAX_HEADROOM_BYTES: u64 = 10 << 30;

/// Returns the free space that repair tries to leave on a peer with this storage limit.
pub(super) fn headroom(storage_max: u64) -> u64 {
    (storage_max / HEADROOM_DIVISOR).min(MAX_HEADROOM_BYTES)
}

/// The size of a new replica, and the space that copies under way will take on each peer.
#[derive(Debug, Clone, Default)]
pub(super) struct Demand {
    pub(super) n_bytes: u64,
    pub(super) under_way: BTreeMap<PeerId, u64>,
    /// The [`headroom`] of the peers that may be short of it.
    pub(super) headroom: BTreeMap<PeerId, u64>,
}

impl Demand {
    /// Returns the free space of a peer once the copies under way have arrived, if it is known.
    pub(super) fn left_on(&self, peer: &PeerId, view: &ClusterView) -> Option<u64> {
        let free = view.peer(peer).free_bytes?;
        Some(free.saturating_sub(self.under_way.get(peer).copied().unwrap_or(0)))
    }

    /// Returns whether a peer would keep its headroom beside the new replica.
    pub(super) fn leaves_headroom(&self, peer: &PeerId, view: &ClusterView) -> bool {
        let needed = self
            .headroom
            .get(peer)
            .map(|n| n.saturating_add(self.n_bytes));
        needed
            .zip(self.left_on(peer, view))
            .is_none_or(|(needed, left)| left >= needed)
    }

    /// Sorts candidates for a replica of `cid`, best first. Those that keep their headroom come
    /// first, and then those with enough space.
    pub(super) fn order(
        &self,
        cid: &Cid,
        mut peers: Vec<PeerId>,
        view: &ClusterView,
    ) -> Vec<PeerId> {
        let score = |peer: &PeerId| {
            // Without the metric, all peers have the same weight.
            let free = view.peer(peer).free_bytes.unwrap_or(1);
            let left = self.left_on(peer, view).unwrap_or(1);
            let fits = left > self.n_bytes;
            let weight = if fits { left } else { free };

            // Non-negative floats have the order of their bits.
            let draw = (weight as f64 / -fraction(cid, peer).ln()).to_bits();
            (fits, self.leaves_headroom(peer, view), draw)
        };

        peers.sort_by_cached_key(|peer| std::cmp::Reverse(score(peer)));
        peers
    }
}

/// Hashes a CID and a peer to a number between 0 and 1, both excluded.
fn fraction(cid: &Cid, peer: &PeerId) -> f64 {
    let hash = Blake2b::<U8>::new()
        .chain_update(peer.to_bytes())
        .chain_update(cid.to_bytes())
        .finalize();
    let number = u64::from_be_bytes(hash.into()) >> 12;
    (number as f64 + 0.5) / (1_u64 << 52) as f64
}

/// The space that this peer's copies take on their targets until the targets' metrics show it.
pub(super) struct Reservations {
    /// How long a finished copy may be missing from a metric.
    metric_lag: Duration,
    /// The lock is never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_peer: BTreeMap<PeerId, u128>,
    /// The copies that have ended, in the order in which they stop counting.
    ended: VecDeque<(Instant, PeerId, u64)>,
}

impl State {
    fn subtract(&mut self, peer: &PeerId, n_bytes: u64) {
        let before = self.by_peer.remove(peer).unwrap_or(0);
        let left = before.saturating_sub(u128::from(n_bytes));
        if left > 0 {
            self.by_peer.insert(*peer, left);
        }
    }
}

impl Reservations {
    pub(super) fn new(metric_lag: Duration) -> Self {
        Self {
            metric_lag,
            state: Mutex::default(),
        }
    }

    /// Describes a new replica. Each of `n_members` has a share of the pins, so all are taken to
    /// have as much under way as this one.
    pub(super) fn demand(&self, n_bytes: u64, n_members: usize) -> Demand {
        let mut state = self.state.lock();
        let now = Instant::now();
        while let Some((ends_at, peer, n_bytes)) = state.ended.front().copied()
            && ends_at <= now
        {
            state.ended.pop_front();
            state.subtract(&peer, n_bytes);
        }

        let total = |own: u128| u64::try_from(own * n_members as u128).unwrap_or(u64::MAX);
        let own = state.by_peer.iter();
        Demand {
            n_bytes,
            under_way: own.map(|(peer, own)| (*peer, total(*own))).collect(),
            headroom: BTreeMap::new(),
        }
    }

    pub(super) fn reserve(&self, peer: PeerId, n_bytes: u64) {
        *self.state.lock().by_peer.entry(peer).or_default() += u128::from(n_bytes);
    }

    /// Ends the reservation for a copy that has not been made.
    pub(super) fn cancel(&self, peer: &PeerId, n_bytes: u64) {
        self.state.lock().subtract(peer, n_bytes);
    }

    /// Ends the reservation for a finished copy, once the metric of its target has had time.
    pub(super) fn finish(&self, peer: PeerId, n_bytes: u64) {
        let ends_at = Instant::now() + self.metric_lag;
        self.state.lock().ended.push_back((ends_at, peer, n_bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::PeerView;

    /// Places replicas one after the other, and returns how many each peer gets.
    fn place(free: &[u64], n_pins: u32, n_bytes: u64) -> Vec<u32> {
        let id = |n: usize| {
            let hash = multihash::Multihash::wrap(0x12, &[n as u8; 32]).unwrap();
            PeerId::from_multihash(hash).unwrap()
        };
        let peers: Vec<PeerId> = (0..free.len()).map(id).collect();
        let mut view = ClusterView::default();
        for (peer, free) in peers.iter().zip(free) {
            let known = PeerView {
                free_bytes: Some(*free),
                ..PeerView::default()
            };
            view.peers.insert(*peer, known);
        }

        let reservations = Reservations::new(Duration::ZERO);
        let mut counts = vec![0; free.len()];
        for n in 0..n_pins {
            let cid = wire::crdt_pb::node_cid(&n.to_be_bytes());
            let demand = reservations.demand(n_bytes, 1);
            let target = demand.order(&cid, peers.clone(), &view)[0];
            reservations.reserve(target, n_bytes);
            counts[peers.iter().position(|peer| *peer == target).unwrap()] += 1;
        }
        counts
    }

    #[test]
    fn shares_follow_the_free_space() {
        let counts = place(&[1 << 40, 2 << 40, 5 << 40], 8000, 1);
        for (count, expected) in counts.iter().zip([1000, 2000, 5000]) {
            assert!(count.abs_diff(expected) < 150, "{counts:?}");
        }
    }

    #[test]
    fn copies_under_way_keep_a_tight_repair_within_the_free_space() {
        assert_eq!(place(&[22_001, 21_001, 17_001], 60, 1000), [22, 21, 17]);
    }
}
