//! The census: the number of pins of each distinct allocation. The loss of a peer then needs one
//! decision per allocation, not per pin.
//!
//! The index keeps the counts, so reading them costs the same for a pinset of any size. While there
//! is no index, a small pinset is scanned instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cluster_types::go::time::Time;
use cluster_types::{Cid, MAX_HEALTH_EXAMPLES, PeerId, Pin, PinType};
use store::{KvRead, Table};

use crate::pinset::read_pin;
use crate::{Error, index};

/// Largest pinset that is counted without the index.
const MAX_SCANNED_PINS: u64 = 20_000;

/// Where the replicas of a pin should be.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Allocation {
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
    pub const fn is_everywhere(&self) -> bool {
        matches!(self, Self::Everywhere { .. })
    }

    /// Returns `None` for a pin that needs no replicas: an expired pin, or the root of a sharded
    /// pin.
    pub fn of(pin: &Pin, now: Time) -> Option<Self> {
        if pin.awaits_removal_at(now) {
            return None;
        }
        Self::before_expiry(pin)
    }

    /// Like [`Allocation::of`], for a pin that has not expired. The index stores the result, so a
    /// change of these rules needs a new version of the index.
    pub(crate) fn before_expiry(pin: &Pin) -> Option<Self> {
        if pin.pin_type == PinType::Meta {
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
pub struct Group {
    pub allocation: Allocation,
    pub n_pins: u64,
    /// At least one of the pins.
    pub examples: Vec<Cid>,
}

/// The counts at one moment.
#[derive(Debug, Default)]
pub struct Census {
    pub groups: Vec<Group>,
    /// False if nothing is counted, because the index of a large pinset is not ready.
    pub covers_pinset: bool,
    /// Number of pins that are in no group because there are too many groups.
    pub n_unchecked: u64,
}

impl Census {
    /// Counts the given pins.
    pub fn of<'a>(pins: impl IntoIterator<Item = &'a Pin>, now: Time) -> Self {
        let mut counter = Counter::default();
        for pin in pins {
            counter.add(pin, now);
        }
        counter.finish()
    }

    /// Returns the census of a snapshot of the pinset.
    pub(crate) fn read(view: &dyn KvRead, now: Time) -> Result<Self, Error> {
        if let Some(census) = index::census(view, now)? {
            return Ok(census);
        }
        if view.len(Table::Values)? > MAX_SCANNED_PINS {
            return Ok(Self::default());
        }

        let mut counter = Counter::default();
        view.scan(Table::Values, b"", None, &mut |key, value| {
            if let Some(pin) = read_pin(key, value) {
                counter.add(&pin, now);
            }
            ControlFlow::Continue(())
        })?;
        Ok(counter.finish())
    }

    /// Returns the peers that the allocations name.
    pub fn allocated_peers(&self) -> BTreeSet<PeerId> {
        let mut allocated = BTreeSet::new();
        for group in &self.groups {
            if let Allocation::Peers { peers, .. } = &group.allocation {
                allocated.extend(peers);
            }
        }
        allocated
    }
}

/// Counts pins one by one, and keeps the first of each allocation as examples.
#[derive(Default)]
struct Counter(BTreeMap<Allocation, (u64, Vec<Cid>)>);

impl Counter {
    fn add(&mut self, pin: &Pin, now: Time) {
        let Some(allocation) = Allocation::of(pin, now) else {
            return;
        };

        let (n_pins, examples) = self.0.entry(allocation).or_default();
        *n_pins += 1;
        if examples.len() < MAX_HEALTH_EXAMPLES {
            examples.push(pin.cid);
        }
    }

    fn finish(self) -> Census {
        let groups = self.0.into_iter();
        let groups = groups.map(|(allocation, (n_pins, examples))| Group {
            allocation,
            n_pins,
            examples,
        });

        Census {
            groups: groups.collect(),
            covers_pinset: true,
            n_unchecked: 0,
        }
    }
}
