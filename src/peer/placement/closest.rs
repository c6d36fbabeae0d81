//! Ranks peers by their distance to a CID, so that only one acts on a pin at a time. Go: `util.go`, `distanceChecker`.

use blake2::digest::consts::U32;
use blake2::{Blake2b, Digest as _};
use cluster_compat::types::{Cid, PeerId};

/// Counts the `peers` that are closer to the CID than `own`. The distance is the XOR of the BLAKE2b-256 hashes of the
/// binary CID and peer id, compared as a big-endian number.
pub fn n_closer(cid: &Cid, own: &PeerId, peers: &[PeerId]) -> u32 {
    let target = hash(&cid.to_bytes());
    let distance = |peer: &PeerId| {
        let mut distance = hash(&peer.to_bytes());
        distance.iter_mut().zip(target).for_each(|(byte, target)| *byte ^= target);
        distance
    };
    let own_distance = distance(own);
    let closer = peers.iter().filter(|peer| *peer != own && distance(peer) < own_distance).count();
    u32::try_from(closer).unwrap_or(u32::MAX)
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
    fn every_peer_gets_a_distinct_rank() {
        let peers: Vec<PeerId> = (0..7).map(|_| PeerId::random()).collect();
        for n in 0..50_u8 {
            let hash = multihash::Multihash::wrap(0x12, &[n; 32]).unwrap();
            let cid = Cid::new_v1(0x70, hash);
            let closest = peers.iter().filter(|own| is_closest(&cid, own, &peers)).count();
            assert_eq!(closest, 1, "{cid}");
            let mut turns: Vec<_> = peers.iter().map(|own| n_closer(&cid, own, &peers)).collect();
            turns.sort_unstable();
            assert_eq!(turns, [0, 1, 2, 3, 4, 5, 6]);
            assert!(is_closest(&cid, &peers[0], &[]));
        }
    }
}
