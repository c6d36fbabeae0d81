//! Ranks peers for a CID, so that only one acts on a pin at a time. [`n_closer`] follows Go's
//! `distanceChecker` in `util.go`, and `rank` divides repairs and drains evenly.

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest as _};
use cluster_types::{Cid, PeerId};

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Counts the `peers` that are closer to the CID than `own`. The distance is the XOR of the
/// BLAKE2b-256 hashes of the binary CID and peer id, compared as a big-endian number.
pub fn n_closer(cid: &Cid, own: &PeerId, peers: &[PeerId]) -> u32 {
    let target = hash(&cid.to_bytes());
    let distance = |peer: &PeerId| {
        let mut distance = hash(&peer.to_bytes());
        for (byte, target) in distance.iter_mut().zip(target) {
            *byte ^= target;
        }
        distance
    };

    let own_distance = distance(own);
    let closer = peers
        .iter()
        .filter(|peer| *peer != own && distance(peer) < own_distance)
        .count();
    u32::try_from(closer).unwrap_or(u32::MAX)
}

/// Counts the `peers` that come before `own` in the order in which peers work on a pin. Rendezvous
/// hashing gives all peers equal shares of the pins, which the XOR distance does not.
pub(super) fn rank(cid: &Cid, own: &PeerId, peers: &[PeerId]) -> u32 {
    let seed = fnv(FNV_OFFSET, cid.hash().digest());
    let weight = |peer: &PeerId| (mix(fnv(seed, peer.as_ref().digest())), *peer);

    let own_weight = weight(own);
    let n_before = peers
        .iter()
        .filter(|peer| weight(peer) > own_weight)
        .count();
    u32::try_from(n_before).unwrap_or(u32::MAX)
}

/// The FNV-1a hash, continued from `state`.
fn fnv(state: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(state, |state, byte| {
        (state ^ u64::from(*byte)).wrapping_mul(FNV_PRIME)
    })
}

/// The finaliser of SplitMix64, which spreads every input bit over the result.
const fn mix(n: u64) -> u64 {
    let n = (n ^ n >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let n = (n ^ n >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    n ^ n >> 31
}

fn hash(bytes: &[u8]) -> [u8; 32] {
    Blake2b::<U32>::digest(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_closest(cid: &Cid, own: &PeerId, others: &[PeerId]) -> bool {
        n_closer(cid, own, others) == 0
    }

    #[test]
    fn peers_come_first_for_equal_shares_of_the_pins() {
        let peers: Vec<PeerId> = (0..5).map(|_| PeerId::random()).collect();
        let cids: Vec<Cid> = (0..5000_u32)
            .map(|n| wire::crdt_pb::node_cid(&n.to_be_bytes()))
            .collect();
        let shares: Vec<usize> = peers
            .iter()
            .map(|own| {
                cids.iter()
                    .filter(|cid| rank(cid, own, &peers) == 0)
                    .count()
            })
            .collect();
        assert_eq!(shares.iter().sum::<usize>(), cids.len());
        assert!(
            shares.iter().all(|share| (800..1200).contains(share)),
            "{shares:?}"
        );
    }

    #[test]
    fn every_peer_gets_a_distinct_rank() {
        let peers: Vec<PeerId> = (0..7).map(|_| PeerId::random()).collect();
        for n in 0..50_u8 {
            let hash = multihash::Multihash::wrap(0x12, &[n; 32]).unwrap();
            let cid = Cid::new_v1(0x70, hash);
            let closest = peers
                .iter()
                .filter(|own| is_closest(&cid, own, &peers))
                .count();
            assert_eq!(closest, 1, "{cid}");
            let mut turns: Vec<_> = peers
                .iter()
                .map(|own| n_closer(&cid, own, &peers))
                .collect();
            turns.sort_unstable();
            assert_eq!(turns, [0, 1, 2, 3, 4, 5, 6]);
            assert!(is_closest(&cid, &peers[0], &[]));
        }
    }
}
