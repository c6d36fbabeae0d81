//! Which copies move so that the peers are equally full: pure, fed pin by pin.
//!
//! Every peer has a target, its part of all that is stored. A copy moves only from a peer above its target to one below, and
//! only where neither passes it: so no copy moves twice, no move is taken back, and the moves end by themselves.

use std::collections::BTreeMap;

use cluster_compat::types::PeerId;

/// The part of its target by which a peer may differ: moving the rest is not worth the traffic.
const TOLERANCE: u64 = 20;

/// From this capacity on a peer has no limit. Kubo writes 2⁶³ and more where none is set.
const UNLIMITED: u64 = 1 << 60;

/// How full a peer is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) peer: PeerId,
    /// Bytes of the pins that are allocated to it.
    pub(super) used: u64,
    /// Bytes that fit into it.
    pub(super) capacity: u64,
    /// Its tags: copies are spread over their values, and stay within one.
    pub(super) zone: Vec<String>,
    /// Whether it can take pins.
    pub(super) can_take: bool,
}

/// How far a peer is from its target.
#[derive(Debug)]
struct Side {
    zone: Vec<String>,
    can_take: bool,
    /// Bytes above the target, and below it.
    over: u64,
    under: u64,
    tolerance: u64,
}

/// The peers, and what may still move.
#[derive(Debug)]
pub(super) struct RebalancePlan {
    sides: BTreeMap<PeerId, Side>,
    /// Bytes that may still move.
    left: u64,
}

impl RebalancePlan {
    /// Targets for the peers of each zone; `max_bytes` may move in all.
    pub(super) fn new(loads: &[Load], max_bytes: Option<u64>) -> Self {
        let mut zones: BTreeMap<&[String], Vec<&Load>> = BTreeMap::new();
        for load in loads {
            zones.entry(&load.zone).or_default().push(load);
        }
        let mut sides = BTreeMap::new();
        for loads in zones.values() {
            // where one has no limit the peers are equal
            let has_limits = loads.iter().all(|load| (1..UNLIMITED).contains(&load.capacity));
            let weight = |load: &Load| if has_limits { u128::from(load.capacity) } else { 1 };
            let all_used: u128 = loads.iter().map(|load| u128::from(load.used)).sum();
            let all_weight: u128 = loads.iter().map(|load| weight(load)).sum();
            for load in loads {
                let target = u64::try_from(all_used * weight(load) / all_weight.max(1)).unwrap_or(u64::MAX);
                let side = Side {
                    zone: load.zone.clone(),
                    can_take: load.can_take,
                    over: load.used.saturating_sub(target),
                    under: target.saturating_sub(load.used),
                    tolerance: target / TOLERANCE,
                };
                sides.insert(load.peer, side);
            }
        }
        Self { sides, left: max_bytes.unwrap_or(u64::MAX) }
    }

    /// Whether no copy can move any more, however small it is.
    pub(super) fn is_even(&self) -> bool {
        self.left == 0 || !self.sides.values().any(|side| side.is_full() && self.has_room(&side.zone))
    }

    fn has_room(&self, zone: &[String]) -> bool {
        self.sides.values().any(|side| side.can_take && side.under > 0 && side.zone == zone)
    }

    /// Whether a pin on these peers could move, if it has the right size.
    pub(super) fn could_move(&self, allocations: &[PeerId]) -> bool {
        self.left > 0 && allocations.iter().any(|peer| self.sides.get(peer).is_some_and(Side::is_full))
    }

    /// Moves a copy of a pin if that helps: out of the fullest of its peers, to the emptiest of the others.
    pub(super) fn place(&mut self, allocations: &[PeerId], size: u64) -> Option<(PeerId, PeerId)> {
        if size == 0 || size > self.left {
            return None;
        }
        let gives = |peer: &&PeerId| {
            let side = self.sides.get(*peer);
            side.is_some_and(|side| side.is_full() && side.over >= size)
        };
        let from = *allocations.iter().filter(gives).max_by_key(|peer| (self.sides[*peer].over, **peer))?;
        let zone = &self.sides[&from].zone;
        let takes = |(peer, side): &(&PeerId, &Side)| {
            side.can_take && side.under >= size && side.zone == *zone && !allocations.contains(peer)
        };
        let to = self.sides.iter().filter(takes).max_by_key(|(peer, side)| (side.under, **peer));
        let to = to.map(|(peer, _)| *peer)?;
        self.left -= size;
        if let Some(side) = self.sides.get_mut(&from) {
            side.over -= size;
        }
        if let Some(side) = self.sides.get_mut(&to) {
            side.under -= size;
        }
        Some((from, to))
    }
}

impl Side {
    /// Whether it is above its target by more than does not matter.
    fn is_full(&self) -> bool {
        self.over > self.tolerance
    }
}

#[cfg(test)]
mod tests {
    use cluster_compat::testing::chance::{Chance, histories};

    use super::*;

    fn load(peer: PeerId, used: u64, capacity: u64) -> Load {
        Load { peer, used, capacity, zone: Vec::new(), can_take: true }
    }

    #[test]
    fn a_new_peer_gets_its_part_and_no_more_moves_than_that_takes() {
        let [a, b, c] = std::array::from_fn(|_| PeerId::random());
        let loads = [load(a, 300, 1000), load(b, 300, 1000), load(c, 0, 1000)];
        let mut level = RebalancePlan::new(&loads, None);
        let moves: Vec<_> = (0..100).filter_map(|_| level.place(&[a, b], 10)).collect();
        // 200 each; the last bytes above that are within the tolerance
        assert_eq!(moves.len(), 18, "{level:?}");
        assert!(level.is_even() && moves.iter().all(|(_, to)| *to == c));
    }

    #[test]
    fn large_peers_hold_more_and_the_limit_ends_the_moves() {
        let [a, b] = std::array::from_fn(|_| PeerId::random());
        let mut level = RebalancePlan::new(&[load(a, 300, 3000), load(b, 100, 1000)], None);
        assert!(level.is_even() && level.place(&[a], 10).is_none());
        let loads = [load(a, 400, u64::MAX), load(b, 0, 1000)];
        let mut level = RebalancePlan::new(&loads, Some(25));
        assert_eq!((0..9).filter_map(|_| level.place(&[a], 10)).count(), 2);
        // copies stay within the values of a tag, and a peer that can take none gets none
        let elsewhere = Load { zone: vec!["b".into()], ..loads[1].clone() };
        assert!(RebalancePlan::new(&[loads[0].clone(), elsewhere], None).is_even());
        let closed = Load { can_take: false, ..loads[1].clone() };
        assert!(RebalancePlan::new(&[loads[0].clone(), closed], None).is_even());
    }

    /// `LEVEL_SEED=n` runs one history, `LEVEL_HISTORIES=n` that many.
    #[test]
    fn peers_come_closer_with_each_move_and_a_second_run_finds_nothing() {
        histories("LEVEL", 300, |seed| {
            let mut chance = Chance::new(seed);
            let peers: Vec<PeerId> = (0..2 + chance.below(6)).map(|_| PeerId::random()).collect();
            let capacities: Vec<u64> = peers.iter().map(|_| 10_000 * (1 + chance.below(4) as u64)).collect();
            let mut pins: Vec<(PeerId, u64)> = (0..chance.below(400))
                .map(|_| (peers[chance.below(peers.len())], chance.below(50) as u64))
                .collect();
            let loads = |pins: &[(PeerId, u64)]| -> Vec<Load> {
                let used =
                    |peer: &PeerId| pins.iter().filter(|(at, _)| at == peer).map(|(_, size)| size).sum();
                peers
                    .iter()
                    .zip(&capacities)
                    .map(|(peer, capacity)| load(*peer, used(peer), *capacity))
                    .collect()
            };
            let distance = |pins: &[(PeerId, u64)]| -> u64 {
                RebalancePlan::new(&loads(pins), None).sides.values().map(|side| side.over + side.under).sum()
            };
            let mut level = RebalancePlan::new(&loads(&pins), None);
            for n in 0..pins.len() {
                let (at, size) = pins[n];
                let before = distance(&pins);
                if let Some((from, to)) = level.place(&[at], size) {
                    assert_eq!(from, at, "seed {seed}");
                    pins[n].0 = to;
                    assert_eq!(distance(&pins), before - 2 * size, "seed {seed}");
                }
            }
            let mut again = RebalancePlan::new(&loads(&pins), None);
            let more = pins.iter().filter_map(|(at, size)| again.place(&[*at], *size)).count();
            assert_eq!(more, 0, "seed {seed}");
        });
    }
}
