//! The raw and the usable storage capacity of a cluster (`GET /health/capacity`).

use serde::{Deserialize, Serialize};

/// The storage of the peers that can take new pins.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capacity {
    /// Number of peers that are counted.
    pub peers: u64,
    /// The number of replicas that the usable sizes assume.
    pub replicas: u64,
    /// The sum of the peers' storage limits.
    pub raw_total_bytes: u64,
    /// The sum of the peers' free space.
    pub raw_free_bytes: u64,
    /// How much content empty peers could store, with each replica on another peer.
    pub usable_total_bytes: u64,
    /// How much more content the peers can store, with each replica on another peer.
    pub usable_free_bytes: u64,
}

impl Capacity {
    /// Computes the capacity from each peer's used bytes and storage limit.
    pub fn new(disks: &[(u64, u64)], replicas: u64) -> Self {
        let totals: Vec<u64> = disks.iter().map(|(_, total)| *total).collect();
        let free: Vec<u64> = disks
            .iter()
            .map(|(used, total)| total.saturating_sub(*used))
            .collect();

        Self {
            peers: disks.len() as u64,
            replicas,
            raw_total_bytes: sum(&totals),
            raw_free_bytes: sum(&free),
            usable_total_bytes: usable(totals, replicas),
            usable_free_bytes: usable(free, replicas),
        }
    }
}

fn sum(sizes: &[u64]) -> u64 {
    sizes.iter().copied().fold(0, u64::saturating_add)
}

/// Returns how much content fits with the given number of replicas. A peer holds at most one
/// replica, so whatever the `n` largest peers hold, the others must have space for the remaining
/// `replicas - n`.
fn usable(mut sizes: Vec<u64>, replicas: u64) -> u64 {
    if replicas > sizes.len() as u64 {
        return 0;
    }

    sizes.sort_unstable_by(|a, b| b.cmp(a));
    (0..replicas)
        .map(|n| sum(&sizes[n as usize..]) / (replicas - n))
        .min()
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_usable_only_if_other_peers_can_hold_the_other_replicas() {
        for (sizes, replicas, expected) in [
            (vec![100, 100, 100], 2, 150),
            (vec![10, 1000, 20], 2, 30),
            (vec![10, 1000, 20], 3, 10),
            (vec![10, 1000, 20], 1, 1030),
            (vec![10, 20], u64::MAX, 0),
            (vec![], 0, 0),
        ] {
            assert_eq!(
                usable(sizes.clone(), replicas),
                expected,
                "{sizes:?} with {replicas}"
            );
        }
        let capacity = Capacity::new(&[(120, 100), (40, 100)], 2);
        assert_eq!(
            (capacity.raw_free_bytes, capacity.usable_free_bytes),
            (60, 0)
        );
    }
}
