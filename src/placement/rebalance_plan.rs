//! Decides, one pin at a time and without I/O, which replicas move so that the peers become equally
//! full.
//!
//! Every peer has a target: its share of the bytes stored in its zone. A replica moves only from a
//! peer above its target to a peer below, and only if neither crosses its target. No replica
//! therefore moves twice, and the process terminates.

use std::collections::BTreeMap;

use cluster_types::PeerId;

/// Tolerance for a peer's disk usage above its target, as a divisor of the target (5%). A smaller
/// excess is not worth the traffic.
const TOLERANCE_DIVISOR: u64 = 20;

/// Capacities of at least this many bytes count as unlimited. Kubo reports 2⁶³ or more if no limit
/// is set.
const UNLIMITED: u64 = 1 << 60;

/// The disk usage and capacity of one peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Load {
    pub(super) peer: PeerId,
    /// Total size in bytes of the pins that are allocated to the peer.
    pub(super) used: u64,
    /// Storage limit of the peer in bytes.
    pub(super) capacity: u64,
    /// The peer's failure domain. Replicas move only within a failure domain, which preserves their
    /// spread.
    pub(super) zone: Vec<String>,
    /// Whether the peer can take new replicas.
    pub(super) can_take: bool,
}

/// How far a peer's disk usage is from its target.
#[derive(Debug)]
struct Imbalance {
    zone: Vec<String>,
    can_take: bool,
    /// Bytes by which the peer's disk usage exceeds its target. At least one of this and `under` is
    /// zero.
    over: u64,
    under: u64,
    tolerance: u64,
}

/// The remaining imbalance of each peer, and the remaining byte budget of a rebalance.
#[derive(Debug)]
pub(super) struct RebalancePlan {
    imbalances: BTreeMap<PeerId, Imbalance>,
    /// Number of bytes that this rebalance may still move between peers.
    left: u64,
}

impl RebalancePlan {
    /// Computes each peer's target disk usage: its share of the bytes in its failure domain. At
    /// most `max_bytes` may move in total.
    pub(super) fn new(loads: &[Load], max_bytes: Option<u64>) -> Self {
        let mut zones: BTreeMap<&[String], Vec<&Load>> = BTreeMap::new();
        for load in loads {
            zones.entry(&load.zone).or_default().push(load);
        }

        let mut imbalances = BTreeMap::new();
        for loads in zones.values() {
            // Target disk usage is proportional to capacity. If any peer in the failure domain has
            // no storage limit, all get the same target.
            let has_limits = loads
                .iter()
                .all(|load| (1..UNLIMITED).contains(&load.capacity));
            let weight = |load: &Load| {
                if has_limits {
                    u128::from(load.capacity)
                } else {
                    1
                }
            };
            let all_used: u128 = loads.iter().map(|load| u128::from(load.used)).sum();
            let all_weight: u128 = loads.iter().map(|load| weight(load)).sum();

            for load in loads {
                let target =
                    u64::try_from(all_used * weight(load) / all_weight.max(1)).unwrap_or(u64::MAX);
                let imbalance = Imbalance {
                    zone: load.zone.clone(),
                    can_take: load.can_take,
                    over: load.used.saturating_sub(target),
                    under: target.saturating_sub(load.used),
                    tolerance: target / TOLERANCE_DIVISOR,
                };
                imbalances.insert(load.peer, imbalance);
            }
        }

        Self {
            imbalances,
            left: max_bytes.unwrap_or(u64::MAX),
        }
    }

    /// Returns whether the rebalance is finished, because no replica of any size can move.
    pub(super) fn is_balanced(&self) -> bool {
        self.left == 0
            || !self
                .imbalances
                .values()
                .any(|imbalance| imbalance.is_over_target() && self.has_target_in(&imbalance.zone))
    }

    fn has_target_in(&self, zone: &[String]) -> bool {
        self.imbalances
            .values()
            .any(|imbalance| imbalance.can_take && imbalance.under > 0 && imbalance.zone == zone)
    }

    /// Returns whether a pin with these allocations could move if it had a suitable size.
    pub(super) fn could_move(&self, allocations: &[PeerId]) -> bool {
        self.left > 0
            && allocations.iter().any(|peer| {
                self.imbalances
                    .get(peer)
                    .is_some_and(Imbalance::is_over_target)
            })
    }

    /// Plans to move one replica of a pin from its fullest peer to the emptiest other peer of the
    /// same zone, if that reduces the imbalance. Returns the source and the destination.
    pub(super) fn place(&mut self, allocations: &[PeerId], size: u64) -> Option<(PeerId, PeerId)> {
        if size == 0 || size > self.left {
            return None;
        }

        let is_source = |peer: &&PeerId| {
            let imbalance = self.imbalances.get(*peer);
            imbalance.is_some_and(|imbalance| imbalance.is_over_target() && imbalance.over >= size)
        };
        let from = *allocations
            .iter()
            .filter(is_source)
            .max_by_key(|peer| (self.imbalances[*peer].over, **peer))?;

        let zone = &self.imbalances[&from].zone;
        let is_destination = |(peer, imbalance): &(&PeerId, &Imbalance)| {
            imbalance.can_take
                && imbalance.under >= size
                && imbalance.zone == *zone
                && !allocations.contains(peer)
        };
        let to = self
            .imbalances
            .iter()
            .filter(is_destination)
            .max_by_key(|(peer, imbalance)| (imbalance.under, **peer));
        let to = to.map(|(peer, _)| *peer)?;
        debug_assert!(
            self.imbalances[&from].under == 0 && self.imbalances[&to].over == 0,
            "a replica moves only from a peer above its target to a peer below"
        );

        self.left -= size;
        if let Some(imbalance) = self.imbalances.get_mut(&from) {
            imbalance.over -= size;
        }
        if let Some(imbalance) = self.imbalances.get_mut(&to) {
            imbalance.under -= size;
        }
        Some((from, to))
    }
}

impl Imbalance {
    /// Returns whether the peer's disk usage exceeds its target by more than the tolerance.
    fn is_over_target(&self) -> bool {
        self.over > self.tolerance
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::testing::chance::{Chance, histories};

    use super::*;

    fn load(peer: PeerId, used: u64, capacity: u64) -> Load {
        Load {
            peer,
            used,
            capacity,
            zone: Vec::new(),
            can_take: true,
        }
    }

    #[test]
    fn new_peer_gets_its_share_without_extra_moves() {
        let [a, b, c] = std::array::from_fn(|_| PeerId::random());
        let loads = [load(a, 300, 1000), load(b, 300, 1000), load(c, 0, 1000)];
        let mut plan = RebalancePlan::new(&loads, None);
        let moves: Vec<_> = (0..100).filter_map(|_| plan.place(&[a, b], 10)).collect();
        // The target is 200 bytes per peer. The last 10 bytes above it are within the tolerance and
        // do not move.
        assert_eq!(moves.len(), 18, "{plan:?}");
        assert!(plan.is_balanced() && moves.iter().all(|(_, to)| *to == c));
    }

    #[test]
    fn plan_respects_capacity_byte_limit_and_zones() {
        let [a, b] = std::array::from_fn(|_| PeerId::random());
        let mut plan = RebalancePlan::new(&[load(a, 300, 3000), load(b, 100, 1000)], None);
        assert!(plan.is_balanced() && plan.place(&[a], 10).is_none());
        let loads = [load(a, 400, u64::MAX), load(b, 0, 1000)];
        let mut plan = RebalancePlan::new(&loads, Some(25));
        assert_eq!((0..9).filter_map(|_| plan.place(&[a], 10)).count(), 2);
        // Replicas do not move to another zone, nor to a peer that cannot take pins.
        let elsewhere = Load {
            zone: vec!["b".into()],
            ..loads[1].clone()
        };
        assert!(RebalancePlan::new(&[loads[0].clone(), elsewhere], None).is_balanced());
        let closed = Load {
            can_take: false,
            ..loads[1].clone()
        };
        assert!(RebalancePlan::new(&[loads[0].clone(), closed], None).is_balanced());
    }

    /// `PLACEMENT_SEED=n` runs the random scenario with that seed, and `PLACEMENT_HISTORIES=n` runs
    /// `n` scenarios.
    #[test]
    fn every_move_reduces_the_imbalance_and_a_second_run_moves_nothing() {
        histories("PLACEMENT", 40, |seed| {
            let mut chance = Chance::new(seed);
            let peers: Vec<PeerId> = (0..2 + chance.below(6)).map(|_| PeerId::random()).collect();
            let capacities: Vec<u64> = peers
                .iter()
                .map(|_| 10_000 * (1 + chance.below(4) as u64))
                .collect();
            let mut pins: Vec<(PeerId, u64)> = (0..chance.below(400))
                .map(|_| (peers[chance.below(peers.len())], chance.below(50) as u64))
                .collect();
            let loads = |pins: &[(PeerId, u64)]| -> Vec<Load> {
                let used = |peer: &PeerId| {
                    pins.iter()
                        .filter(|(at, _)| at == peer)
                        .map(|(_, size)| size)
                        .sum()
                };
                peers
                    .iter()
                    .zip(&capacities)
                    .map(|(peer, capacity)| load(*peer, used(peer), *capacity))
                    .collect()
            };
            let distance = |pins: &[(PeerId, u64)]| -> u64 {
                RebalancePlan::new(&loads(pins), None)
                    .imbalances
                    .values()
                    .map(|imbalance| imbalance.over + imbalance.under)
                    .sum()
            };
            let mut plan = RebalancePlan::new(&loads(&pins), None);
            for n in 0..pins.len() {
                let (at, size) = pins[n];
                let before = distance(&pins);
                if let Some((from, to)) = plan.place(&[at], size) {
                    assert_eq!(from, at, "seed {seed}");
                    pins[n].0 = to;
                    assert_eq!(distance(&pins), before - 2 * size, "seed {seed}");
                }
            }
            let mut again = RebalancePlan::new(&loads(&pins), None);
            let more = pins
                .iter()
                .filter_map(|(at, size)| again.place(&[*at], *size))
                .count();
            assert_eq!(more, 0, "seed {seed}");
        });
    }
}
