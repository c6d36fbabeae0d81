//! A compact set of the daemon's pins, with one 8-byte fingerprint per CID.
//!
//! A status listing must buffer the daemon's pins until the pinset reaches them. Fingerprints are
//! SipHash values with a new random key for each listing, so a client cannot craft a collision.
//! Among a million pins, the probability that a given lost pin is hidden by a collision is about 1
//! in 10¹³, and the next listing finds it.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, Hasher, RandomState};

use cluster_types::{Cid, TrackerStatus};

/// A map from CID fingerprints to the statuses that the daemon listed.
#[derive(Debug, Default)]
pub(super) struct Fingerprints {
    key: RandomState,
    pinned: HashSet<u64, BuildHasherDefault<Identity>>,
    /// Pins that the daemon listed with a status other than `pinned`: the daemon is the IPFS proxy
    /// of another cluster, or the pin type is unknown.
    other: HashMap<u64, TrackerStatus>,
}

impl Fingerprints {
    /// Creates a set with capacity for `n_pins`, which avoids repeated rehashing.
    pub(super) fn with_capacity(n_pins: usize) -> Self {
        Self {
            pinned: HashSet::with_capacity_and_hasher(n_pins, BuildHasherDefault::default()),
            ..Self::default()
        }
    }

    /// Returns the number of pins in the set.
    pub(super) fn len(&self) -> usize {
        self.pinned.len() + self.other.len()
    }

    /// Records that the daemon listed `cid` with `status`.
    pub(super) fn insert(&mut self, cid: &Cid, status: TrackerStatus) {
        let fingerprint = self.fingerprint(cid);
        if status == TrackerStatus::PINNED {
            self.pinned.insert(fingerprint);
        } else {
            self.other.insert(fingerprint, status);
        }
    }

    /// Returns the status with which the daemon listed `cid`, if any.
    pub(super) fn get(&self, cid: &Cid) -> Option<TrackerStatus> {
        let fingerprint = self.fingerprint(cid);
        if self.pinned.contains(&fingerprint) {
            return Some(TrackerStatus::PINNED);
        }
        self.other.get(&fingerprint).copied()
    }

    /// Like [`Fingerprints::get`], but also removes the entry.
    pub(super) fn take(&mut self, cid: &Cid) -> Option<TrackerStatus> {
        let fingerprint = self.fingerprint(cid);
        if self.pinned.remove(&fingerprint) {
            return Some(TrackerStatus::PINNED);
        }
        self.other.remove(&fingerprint)
    }

    /// Hashes the version, codec and multihash, because the daemon treats the CIDv0 and CIDv1 of a
    /// block as separate pins.
    fn fingerprint(&self, cid: &Cid) -> u64 {
        let mut hasher = self.key.build_hasher();
        hasher.write_u64(u64::from(cid.version()) ^ (cid.codec() << 1));
        hasher.write_u64(cid.hash().code());
        hasher.write(cid.hash().digest());
        hasher.finish()
    }
}

/// A pass-through hasher, since fingerprints are already hashes.
#[derive(Debug, Default)]
struct Identity(u64);

impl Hasher for Identity {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_distinguish_cid_versions_and_codecs() {
        let v0 = Cid::try_from("QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP").unwrap();
        let v1 = Cid::new_v1(v0.codec(), *v0.hash());
        let raw = Cid::new_v1(0x55, *v0.hash());
        let mut held = Fingerprints::default();
        held.insert(&v0, TrackerStatus::PINNED);
        held.insert(&raw, TrackerStatus::UNDEFINED);
        assert_eq!(held.get(&v0), Some(TrackerStatus::PINNED));
        assert_eq!(held.get(&v1), None);
        assert_eq!(held.get(&raw), Some(TrackerStatus::UNDEFINED));
        assert_eq!(
            (held.take(&v0), held.take(&v0), held.len()),
            (Some(TrackerStatus::PINNED), None, 1)
        );
    }
}
