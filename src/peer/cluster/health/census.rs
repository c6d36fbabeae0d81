//! Counts the pins of each distinct allocation. The loss of a peer then needs one decision per allocation, not per pin.
//!
//! The pinset is divided into key ranges of a few hundred pins. A write only marks its range as dirty, and a dirty range
//! is counted again from the database. Counting is therefore idempotent, and needs no memory per pin. The first scan is
//! the same operation: it starts with one dirty range, which is split until it is small enough.
//!
//! This module performs no I/O and reads no clock.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, MAX_HEALTH_EXAMPLES, PeerId, Pin, PinType};
use tokio::time::Instant;
use wire::key;

/// Number of pins that are read to count one range. A range with this many pins is split.
pub(super) const PAGE_PINS: usize = 512;

/// Number of pins that stay in a range when it is split. The difference to [`PAGE_PINS`] lets the range grow.
const PINS_AFTER_SPLIT: usize = 384;

/// Maximum number of distinct allocations. Pins with further allocations are reported as not checked.
const MAX_GROUPS: usize = 50_000;

/// Above this number of distinct allocations, each keeps only one example.
const MAX_GROUPS_WITH_ALL_EXAMPLES: usize = 1000;

/// Where the replicas of a pin should be.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Allocation {
    /// On every member.
    Everywhere,
    /// On the given peers, which are sorted.
    Peers { peers: Vec<PeerId>, min: usize, max: usize },
}

impl Allocation {
    /// Returns `None` for a pin that needs no replicas: an expired pin, or the root of a sharded pin.
    pub(super) fn of(pin: &Pin, now: Time) -> Option<Self> {
        let has_expired = pin.pin_type == PinType::Data && pin.is_expired_at(now);
        if has_expired || matches!(pin.pin_type, PinType::Meta | PinType::Bad) {
            return None;
        }
        if pin.is_pin_everywhere() {
            return Some(Self::Everywhere);
        }
        let mut peers = pin.allocations.clone().unwrap_or_default();
        peers.sort_unstable();
        peers.dedup();
        let min = usize::try_from(pin.options.replication_factor_min).unwrap_or(0);
        let max = usize::try_from(pin.options.replication_factor_max).unwrap_or(0).max(min);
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

/// The keys after `start`, up to and including `end`. An empty `start` precedes all keys.
#[derive(Debug, Clone)]
pub(super) struct KeyRange {
    pub(super) start: String,
    end: Option<String>,
}

impl KeyRange {
    fn contains(&self, cid: &Cid) -> bool {
        let key = key::of_cid(cid);
        key > self.start && self.end.as_ref().is_none_or(|end| key <= *end)
    }

    /// Counts the range's pins in `page`, which holds up to [`PAGE_PINS`] pins that follow `start`.
    pub(super) fn tally(self, page: &[Pin], now: Time) -> Tally {
        let mut pins = &page[..page.partition_point(|pin| self.contains(&pin.cid))];
        let mut split_at = None;
        if pins.len() >= PAGE_PINS {
            pins = &pins[..PINS_AFTER_SPLIT];
            split_at = pins.last().map(|pin| key::of_cid(&pin.cid));
        }
        let mut groups = HashMap::<Allocation, (u64, Vec<Cid>)>::new();
        for pin in pins {
            let Some(allocation) = Allocation::of(pin, now) else { continue };
            let (n_pins, examples) = groups.entry(allocation).or_default();
            *n_pins += 1;
            if examples.len() < MAX_HEALTH_EXAMPLES {
                examples.push(pin.cid);
            }
        }
        Tally { range: self, split_at, groups }
    }
}

/// The result of counting one range.
pub(super) struct Tally {
    range: KeyRange,
    /// The last key that was counted, if the range has too many pins.
    split_at: Option<String>,
    groups: HashMap<Allocation, (u64, Vec<Cid>)>,
}

/// What one range has contributed to the groups.
#[derive(Default)]
struct RangeCounts {
    groups: Vec<(Arc<Allocation>, u64)>,
    n_unchecked: u64,
}

/// The counts at one moment.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) groups: Vec<Group>,
    /// Whether every part of the pinset has been counted at least once.
    pub(super) covers_pinset: bool,
    /// The time of the oldest write that the counts may not include yet.
    pub(super) stale_since: Option<Instant>,
    /// Number of pins that are in no group because there are too many groups.
    pub(super) n_unchecked: u64,
}

/// The number of pins of each allocation.
pub(super) struct Census {
    /// The ranges by their start. Each ends at the start of the next.
    ranges: BTreeMap<String, RangeCounts>,
    groups: HashMap<Arc<Allocation>, Group>,
    /// The ranges for the next pass, and the time at which the first of them was marked.
    dirty: BTreeSet<String>,
    dirty_since: Option<Instant>,
    /// The ranges that the current pass has yet to count, and the time at which the first of them was marked.
    pass: BTreeSet<String>,
    pass_since: Option<Instant>,
    /// Whether the first range of the current pass has never been counted.
    has_gap: bool,
}

impl Census {
    /// Creates a census whose first pass scans the whole pinset.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            ranges: BTreeMap::from([(String::new(), RangeCounts::default())]),
            groups: HashMap::new(),
            dirty: BTreeSet::new(),
            dirty_since: None,
            pass: BTreeSet::from([String::new()]),
            pass_since: Some(now),
            has_gap: true,
        }
    }

    /// Records that a pin was written or removed. `None` means that any pin may have changed.
    pub(super) fn mark(&mut self, cid: Option<&Cid>, now: Instant) {
        self.dirty_since.get_or_insert(now);
        let Some(cid) = cid else {
            self.dirty = self.ranges.keys().cloned().collect();
            return;
        };
        if let Some((start, _)) = self.ranges.range(..key::of_cid(cid)).next_back()
            && !self.dirty.contains(start)
        {
            self.dirty.insert(start.clone());
        }
    }

    /// Starts a pass over the dirty ranges, unless the previous pass is unfinished.
    pub(super) fn begin_pass(&mut self) {
        if self.pass.is_empty() {
            self.pass = std::mem::take(&mut self.dirty);
            self.pass_since = self.dirty_since.take();
        }
    }

    /// Returns the range to count next, or `None` at the end of the pass.
    pub(super) fn next_range(&self) -> Option<KeyRange> {
        let start = self.pass.first()?;
        let mut later = self.ranges.range::<String, _>((Bound::Excluded(start), Bound::Unbounded));
        Some(KeyRange { start: start.clone(), end: later.next().map(|(end, _)| end.clone()) })
    }

    /// Replaces the counts of the range that [`Census::next_range`] returned.
    pub(super) fn apply(&mut self, Tally { range, split_at, groups }: Tally) {
        for (allocation, n_pins) in self.ranges.remove(&range.start).unwrap_or_default().groups {
            let Some(group) = self.groups.get_mut(&allocation) else { continue };
            group.n_pins -= n_pins;
            group.examples.retain(|cid| !range.contains(cid));
            if group.n_pins == 0 {
                self.groups.remove(&allocation);
            }
        }
        let mut counts = RangeCounts::default();
        for (allocation, (n_pins, examples)) in groups {
            let n_groups = self.groups.len();
            if n_groups >= MAX_GROUPS && !self.groups.contains_key(&allocation) {
                counts.n_unchecked += n_pins;
                continue;
            }
            let group = self.groups.entry(Arc::new(allocation)).or_insert_with_key(|allocation| Group {
                allocation: Arc::clone(allocation),
                n_pins: 0,
                examples: Vec::new(),
            });
            group.n_pins += n_pins;
            let max_examples = if n_groups < MAX_GROUPS_WITH_ALL_EXAMPLES { MAX_HEALTH_EXAMPLES } else { 1 };
            let n_free = max_examples.saturating_sub(group.examples.len());
            let added = &examples[..examples.len().min(n_free)];
            group.examples.reserve_exact(added.len());
            group.examples.extend_from_slice(added);
            counts.groups.push((Arc::clone(&group.allocation), n_pins));
        }
        self.pass.remove(&range.start);
        self.ranges.insert(range.start, counts);
        self.has_gap = split_at.is_some();
        if let Some(start) = split_at {
            self.ranges.entry(start.clone()).or_default();
            self.pass.insert(start);
        }
        if self.pass.is_empty() {
            self.pass_since = None;
        }
    }

    /// Returns whether the counts include every write so far.
    pub(super) fn is_current(&self) -> bool {
        self.pass.is_empty() && self.dirty.is_empty()
    }

    /// Returns whether every part of the pinset has been counted at least once.
    pub(super) fn covers_pinset(&self) -> bool {
        !self.has_gap
    }

    pub(super) fn counts(&self) -> Counts {
        Counts {
            groups: self.groups.values().cloned().collect(),
            covers_pinset: self.covers_pinset(),
            stale_since: self.pass_since.or(self.dirty_since),
            n_unchecked: self.ranges.values().map(|range| range.n_unchecked).sum(),
        }
    }
}
