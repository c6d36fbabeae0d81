//! Sample peer ids and pins for tests.
#![allow(
    clippy::unwrap_used,
    reason = "any 32-byte SHA-256 digest is a valid peer id"
)]

use crate::model::{Cid, PeerId, Pin};

/// Returns a deterministic peer id. The ids are ordered by `n`, so `peer(1) < peer(2)`.
pub fn peer(n: u8) -> PeerId {
    let digest = multihash::Multihash::<64>::wrap(0x12, &[n; 32]).unwrap();
    PeerId::from_multihash(digest).unwrap()
}

/// Returns a pin with the given replication factors that is allocated to `peers`.
pub fn pin(min: i64, max: i64, peers: &[PeerId]) -> Pin {
    let mut pin = Pin::new(Cid::default());
    pin.options.replication_factor_min = min;
    pin.options.replication_factor_max = max;
    pin.allocations = Some(peers.to_vec());
    pin
}
