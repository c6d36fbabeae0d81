//! One guest's usage, kept as running sums so that a check takes constant time. There is no I/O
//! here.

use std::collections::HashMap;

use cluster_types::Cid;
use ipld::read::walk::Fingerprint;

use super::garbage::Garbage;

/// What a claim of unknown size counts until it is measured. It is the usual size of a block.
pub const PLACEHOLDER_BYTES: u64 = 256 << 10;

/// What the pinset says about a guest's use of one CID.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Charge {
    #[default]
    Nothing,
    Unknown,
    Known(u64),
}

/// Whether the claims of unknown size count in a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unknowns {
    /// They count as a placeholder each. This is for new requests.
    Counted,
    /// This is for the measurement of one of them, which a guess about the others must not fail.
    Ignored,
}

/// The charge for one CID.
#[derive(Default)]
struct Entry {
    charge: Charge,
    /// The size of what is stored although the whole size is unknown.
    n_seen_bytes: u64,
    /// The largest size that the running writes have asked for.
    n_held_bytes: u64,
    n_holds: u32,
    /// The last scan of the pinset during which the charge was set.
    scan: u32,
}

impl Entry {
    fn n_known_bytes(&self) -> u64 {
        let n_stored_bytes = match self.charge {
            Charge::Nothing => 0,
            Charge::Unknown => self.n_seen_bytes,
            Charge::Known(n_bytes) => n_bytes,
        };
        n_stored_bytes.max(self.n_held_bytes)
    }

    fn n_guessed_bytes(&self) -> u64 {
        match self.charge {
            Charge::Unknown => PLACEHOLDER_BYTES.saturating_sub(self.n_known_bytes()),
            Charge::Nothing | Charge::Known(_) => 0,
        }
    }

    fn is_empty(&self) -> bool {
        self.charge == Charge::Nothing && self.n_holds == 0
    }
}

/// The usage of one guest. The sums are wide, because a stated size can be anything.
#[derive(Default)]
pub(super) struct Account {
    entries: HashMap<Fingerprint, Entry>,
    n_known_bytes: u128,
    n_guessed_bytes: u128,
    /// The bytes of the running uploads and measurements.
    n_reserved_bytes: u128,
    /// The successor of each pin that she has replaced, and that still counts.
    successors: HashMap<Fingerprint, Fingerprint>,
    scan: u32,
    pub(super) garbage: Garbage,
    /// How much of each pending claim counts as garbage, because its measurement was interrupted.
    pub(super) wasted: HashMap<Fingerprint, u64>,
}

impl Account {
    pub(super) fn has(&self, cid: &Cid) -> bool {
        self.entries.contains_key(&Fingerprint::of(cid))
    }

    /// Returns the size of her pins, without what is running.
    pub(super) fn n_pinned_bytes(&self) -> u64 {
        narrow(self.n_known_bytes + self.n_guessed_bytes)
    }

    /// Returns the size of her pins and of what is running.
    pub(super) fn n_used_bytes(&self, unknowns: Unknowns) -> u64 {
        let n_bytes = self.n_known_bytes + self.n_reserved_bytes;
        match unknowns {
            Unknowns::Counted => narrow(n_bytes + self.n_guessed_bytes),
            Unknowns::Ignored => narrow(n_bytes),
        }
    }

    /// Returns the bytes that stop counting when a CID gets its size: its present charge, and those
    /// of the pins that it replaces.
    pub(super) fn credit_for(&self, cid: &Cid) -> u64 {
        let wanted = Fingerprint::of(cid);
        let pairs = self.successors.iter();
        let replaced = pairs.filter(|(_, successor)| **successor == wanted);
        let keys = replaced.map(|(old, _)| old).chain([&wanted]);

        let entries = keys.filter_map(|key| self.entries.get(key));
        narrow(entries.map(|entry| u128::from(entry.n_known_bytes())).sum())
    }

    /// Records what the pinset says about a CID. `successor` is set if only the claim of that
    /// successor keeps the CID for her.
    pub(super) fn set(&mut self, cid: &Cid, charge: Charge, successor: Option<&Cid>) {
        let key = Fingerprint::of(cid);
        match successor {
            Some(successor) => self.successors.insert(key, Fingerprint::of(successor)),
            None => self.successors.remove(&key),
        };

        let scan = self.scan;
        self.update(key, |entry| {
            entry.charge = charge;
            entry.scan = scan;
        });
    }

    /// Records that this much of a claim of unknown size is stored.
    pub(super) fn set_seen(&mut self, cid: &Cid, n_bytes: u64) {
        self.update(Fingerprint::of(cid), |entry| entry.n_seen_bytes = n_bytes);
    }

    /// Begins a scan of the pinset, which sets the charge of each of her pins.
    pub(super) const fn begin_scan(&mut self) {
        self.scan = self.scan.wrapping_add(1);
    }

    /// Clears the charges that have not been set since the scan began.
    pub(super) fn end_scan(&mut self) {
        let is_stale = |(_, entry): &(&Fingerprint, &Entry)| entry.scan != self.scan;
        let stale = self.entries.iter().filter(is_stale);
        let keys: Vec<Fingerprint> = stale.map(|(key, _)| *key).collect();

        for key in keys {
            self.successors.remove(&key);
            self.update(key, |entry| entry.charge = Charge::Nothing);
        }
    }

    pub(super) fn reserve(&mut self, n_bytes: u64) {
        self.n_reserved_bytes += u128::from(n_bytes);
    }

    pub(super) fn release(&mut self, n_bytes: u64) {
        self.n_reserved_bytes -= u128::from(n_bytes);
    }

    /// Records that a request has stored bytes which no claim keeps. If it has `measured` a pending
    /// claim, those of its earlier attempts are the same blocks.
    pub(super) fn waste(&mut self, mut n_bytes: u64, measured: Option<&Cid>) {
        if let Some(cid) = measured.filter(|cid| self.has(cid)) {
            let n_counted_bytes = self.wasted.entry(Fingerprint::of(cid)).or_default();
            n_bytes = n_bytes.saturating_sub(*n_counted_bytes);
            *n_counted_bytes += n_bytes;
        }

        self.garbage.add_here(n_bytes);
        self.garbage.add_elsewhere(n_bytes);
    }

    /// Counts a CID with at least this size until [`Self::end_hold`], whatever the pinset says.
    pub(super) fn hold(&mut self, cid: &Cid, n_bytes: u64) {
        self.update(Fingerprint::of(cid), |entry| {
            entry.n_held_bytes = entry.n_held_bytes.max(n_bytes);
            entry.n_holds += 1;
        });
    }

    pub(super) fn end_hold(&mut self, cid: &Cid) {
        let n_abandoned_bytes = self.update(Fingerprint::of(cid), |entry| {
            entry.n_holds = entry.n_holds.saturating_sub(1);
            if entry.n_holds == 0 {
                entry.n_held_bytes = 0;
            }
        });

        // The other peers have not seen a claim, so they have counted nothing.
        self.garbage.add_elsewhere(n_abandoned_bytes);
    }

    /// Changes the entry of a CID. Returns the bytes that have become garbage, if that ends it.
    fn update(&mut self, key: Fingerprint, change: impl FnOnce(&mut Entry)) -> u64 {
        let entry = self.entries.entry(key).or_default();
        let n_earlier_bytes = entry.n_known_bytes();
        self.n_known_bytes -= u128::from(n_earlier_bytes);
        self.n_guessed_bytes -= u128::from(entry.n_guessed_bytes());

        change(entry);
        self.n_known_bytes += u128::from(entry.n_known_bytes());
        self.n_guessed_bytes += u128::from(entry.n_guessed_bytes());
        if !entry.is_empty() {
            return 0;
        }

        self.entries.remove(&key);
        self.wasted.remove(&key);
        self.garbage.add_here(n_earlier_bytes);
        n_earlier_bytes
    }
}

fn narrow(n_bytes: u128) -> u64 {
    u64::try_from(n_bytes).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn cid(number: u8) -> Cid {
        wire::crdt_pb::node_cid(&[number])
    }

    #[test]
    fn running_sums_equal_a_recount_after_any_history() {
        for seed in 0..200 {
            let mut rng = StdRng::seed_from_u64(seed);
            let mut account = Account::default();
            let mut charges = BTreeMap::new();
            let mut holds = Vec::new();

            for _ in 0..100 {
                let number = rng.random_range(0..8);
                let n_bytes = rng.random_range(0..1 << 20);
                match rng.random_range(0..5) {
                    0 => {
                        account.hold(&cid(number), n_bytes);
                        holds.push(number);
                    }
                    1 => holds
                        .drain(..)
                        .for_each(|held| account.end_hold(&cid(held))),
                    kind => {
                        let choices = [Charge::Nothing, Charge::Unknown, Charge::Known(n_bytes)];
                        account.set(&cid(number), choices[kind - 2], None);
                        charges.insert(number, [0, PLACEHOLDER_BYTES, n_bytes][kind - 2]);
                    }
                }

                let recounted: u64 = charges.values().sum();
                assert!(account.n_pinned_bytes() >= recounted, "seed {seed}");
                if holds.is_empty() {
                    assert_eq!(account.n_pinned_bytes(), recounted, "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn scan_clears_only_the_pins_that_it_has_not_met() {
        let mut account = Account::default();
        account.set(&cid(1), Charge::Known(10), None);
        account.set(&cid(2), Charge::Known(200), None);

        account.begin_scan();
        account.set(&cid(2), Charge::Known(200), None);
        account.end_scan();
        assert_eq!(account.n_pinned_bytes(), 200);
    }

    #[test]
    fn ended_claims_and_failed_writes_are_garbage_and_a_repeated_fetch_counts_once() {
        let mut account = Account::default();
        account.set(&cid(1), Charge::Known(1), None);
        account.set(&cid(1), Charge::Nothing, None);
        account.hold(&cid(2), 20);
        account.end_hold(&cid(2));
        account.set(&cid(3), Charge::Unknown, None);
        account.waste(200, Some(&cid(3)));
        account.waste(300, Some(&cid(3)));

        assert_eq!(account.garbage.n_bytes_here, 321);
        assert_eq!(account.garbage.n_bytes_elsewhere, 320);
    }

    #[test]
    fn replaced_pin_counts_but_not_against_its_successor() {
        let mut account = Account::default();
        account.set(&cid(1), Charge::Known(1000), Some(&cid(2)));

        assert_eq!(account.n_pinned_bytes(), 1000);
        assert_eq!(account.credit_for(&cid(2)), 1000);
        assert_eq!(account.credit_for(&cid(3)), 0);
    }
}
