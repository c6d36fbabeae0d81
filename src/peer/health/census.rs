//! Counts the pins of each distinct allocation. The loss of a peer then needs one decision per
//! allocation, not per pin.
//!
//! The census remembers the group of each pin under a keyed hash of its CID, in eight bytes. A
//! write moves one pin from its old group to its new one. That is idempotent, so a scan and
//! concurrent writes need no coordination.
//!
//! This module performs no I/O and reads no clock.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use cluster_types::go::time::Time;
use cluster_types::{Cid, MAX_HEALTH_EXAMPLES, PeerId, Pin, PinType};

/// Maximum number of distinct allocations. Pins with further allocations are reported as not
/// checked.
const MAX_GROUPS: usize = 50_000;
/// Above this number of distinct allocations, each keeps only one example.
const MAX_GROUPS_WITH_ALL_EXAMPLES: usize = 1000;
/// The low bits of an entry hold the number of a group. The same bits of the hash select the
/// entry's bucket.
const GROUP_MASK: u64 = 0xffff;
/// The group number of the pins that are not checked.
const UNCHECKED: u16 = u16::MAX;
/// Number of buckets. At ten million pins, each has about 600 entries.
const N_BUCKETS: u64 = 1 << 14;

/// Where the replicas of a pin should be.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Allocation {
    /// On every member, and on at least `min`, which another claim of the pin may name.
    Everywhere { min: usize },
    /// On the given peers, which are sorted.
    Peers {
        peers: Vec<PeerId>,
        min: usize,
        max: usize,
    },
}

impl Allocation {
    pub(super) const fn is_everywhere(&self) -> bool {
        matches!(self, Self::Everywhere { .. })
    }

    /// Returns `None` for a pin that needs no replicas: an expired pin, or the root of a sharded
    /// pin.
    pub(super) fn of(pin: &Pin, now: Time) -> Option<Self> {
        if pin.awaits_removal_at(now) || pin.pin_type == PinType::Meta {
            return None;
        }
        if pin.is_pin_everywhere() {
            let min = pin.min_replicas().unwrap_or(0);
            return Some(Self::Everywhere { min });
        }

        let mut peers = pin.allocations.clone().unwrap_or_default();
        peers.sort_unstable();
        peers.dedup();

        let min = usize::try_from(pin.options.replication_factor_min).unwrap_or(0);
        let max = usize::try_from(pin.options.replication_factor_max)
            .unwrap_or(0)
            .max(min);
        Some(Self::Peers { peers, min, max })
    }
}

/// The pins that have the same allocation.
#[derive(Debug, Clone)]
pub(super) struct Group {
    pub(super) allocation: Arc<Allocation>,
    pub(super) n_pins: u64,
    pub(super) examples: Vec<Cid>,
}

/// The counts at one moment.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) groups: Vec<Group>,
    /// Whether every part of the pinset has been counted at least once.
    pub(super) covers_pinset: bool,
    /// Number of pins that are in no group because there are too many groups.
    pub(super) n_unchecked: u64,
}

impl Counts {
    /// Returns the peers that the allocations name.
    pub(super) fn allocated_peers(&self) -> BTreeSet<PeerId> {
        let mut allocated = BTreeSet::new();
        for group in &self.groups {
            if let Allocation::Peers { peers, .. } = &*group.allocation {
                allocated.extend(peers);
            }
        }
        allocated
    }
}

/// The number of pins of each allocation.
#[derive(Default)]
pub(super) struct Census {
    hasher: RandomState,
    /// One entry per pin, sorted within each bucket.
    buckets: HashMap<u64, Vec<u64>>,
    /// The groups by their number. Those without pins are in `free`.
    groups: Vec<Group>,
    free: Vec<u16>,
    numbers: HashMap<Arc<Allocation>, u16>,
    n_unchecked: u64,
    pub(super) covers_pinset: bool,
}

impl Census {
    /// Records the current allocation of a CID. `None` means that it needs no replicas.
    pub(super) fn set(&mut self, cid: Cid, allocation: Option<Allocation>) {
        let joined = allocation.map(|allocation| self.join(allocation));
        let left = self.replace_entry(&cid, joined);

        if let Some(number) = left {
            self.leave(number, &cid);
        }
        if let Some(number) = joined {
            self.add_example(number, cid);
        }
    }

    /// Sets or removes the group number of a CID, and returns the previous one.
    fn replace_entry(&mut self, cid: &Cid, group: Option<u16>) -> Option<u16> {
        let hash = self.hasher.hash_one(cid);
        let name = hash & !GROUP_MASK;
        let entries = self.buckets.entry(hash % N_BUCKETS).or_default();

        let (at, previous) = match entries.binary_search_by_key(&name, |entry| entry & !GROUP_MASK)
        {
            Ok(at) => (at, Some(entries.remove(at) as u16)),
            Err(at) => (at, None),
        };

        if let Some(number) = group {
            if entries.len() == entries.capacity() {
                entries.reserve_exact(entries.len() / 8 + 1);
            }
            entries.insert(at, name | u64::from(number));
        }
        previous
    }

    /// Keeps a CID as an example of its group, unless the group has enough.
    fn add_example(&mut self, number: u16, cid: Cid) {
        let max_examples = if self.numbers.len() < MAX_GROUPS_WITH_ALL_EXAMPLES {
            MAX_HEALTH_EXAMPLES
        } else {
            1
        };

        if let Some(group) = self.groups.get_mut(usize::from(number))
            && group.examples.len() < max_examples
        {
            group.examples.reserve_exact(1);
            group.examples.push(cid);
        }
    }

    /// Adds a pin to the group of its allocation, and returns the group's number.
    fn join(&mut self, allocation: Allocation) -> u16 {
        if let Some(number) = self.numbers.get(&allocation) {
            self.groups[usize::from(*number)].n_pins += 1;
            return *number;
        }
        if self.numbers.len() >= MAX_GROUPS {
            self.n_unchecked += 1;
            return UNCHECKED;
        }

        let allocation = Arc::new(allocation);
        let group = Group {
            allocation: Arc::clone(&allocation),
            n_pins: 1,
            examples: Vec::new(),
        };

        let number = self.free.pop().unwrap_or(self.groups.len() as u16);
        match self.groups.get_mut(usize::from(number)) {
            Some(unused) => *unused = group,
            None => self.groups.push(group),
        }
        self.numbers.insert(allocation, number);
        number
    }

    fn leave(&mut self, number: u16, cid: &Cid) {
        let Some(group) = self.groups.get_mut(usize::from(number)) else {
            self.n_unchecked -= 1;
            return;
        };

        group.n_pins -= 1;
        group.examples.retain(|example| example != cid);
        if group.n_pins == 0 {
            self.numbers.remove(&group.allocation);
            self.free.push(number);
        }
    }

    /// Returns whether another scan would improve the counts, because a group has lost all its
    /// examples or unchecked pins would now fit.
    pub(super) fn wants_scan(&self) -> bool {
        let lacks_examples = self
            .groups
            .iter()
            .any(|group| group.n_pins > 0 && group.examples.is_empty());
        let could_check_more = self.n_unchecked > 0 && self.numbers.len() < MAX_GROUPS;
        lacks_examples || could_check_more
    }

    pub(super) fn counts(&self) -> Counts {
        let groups = self
            .groups
            .iter()
            .filter(|group| group.n_pins > 0)
            .cloned()
            .collect();
        Counts {
            groups,
            covers_pinset: self.covers_pinset,
            n_unchecked: self.n_unchecked,
        }
    }
}
