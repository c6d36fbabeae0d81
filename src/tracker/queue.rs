//! The priority queues of the operation table.
//!
//! The party with the fewest running pins is served first, and equal parties take turns. The pins
//! of a party wait in four priority classes: new, old, retried, and retried too often. They are
//! served by weighted round-robin ([`SCHEDULE`]), and an empty class passes its turn to the highest
//! class that has pins.
//!
//! Available pins may be queued behind thousands that have no provider. A queue is therefore served
//! from its oldest end until a pin from that end is preempted, and then from its newest end until
//! the same happens there.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use cluster_types::{CLAIM_PREFIX, Party, Pin};

use super::operation::{Kind, OpId};

/// Identifies the party whose turn a pin uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PartyKey(u64);

impl PartyKey {
    /// All parties but tokens and secrets.
    pub(super) const CLUSTER: Self = Self(0);

    /// Returns the key of a token or a secret only if no other kind of party needs the pin.
    pub(super) fn of(kind: Kind, pin: &Pin) -> Self {
        let is_restricted =
            |key: &str| Party::from(key[CLAIM_PREFIX.len()..].to_owned()).is_restricted();
        let keys = || pin.options.owners().map(|(key, _)| key);
        let Some(first) = keys()
            .next()
            .filter(|_| kind == Kind::Pin && keys().all(is_restricted))
        else {
            return Self::CLUSTER;
        };

        let mut hasher = DefaultHasher::new();
        first.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// The error for a queue that has reached `max_pin_queue_size`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Full;

/// A priority class, which has its own queue. For pins, the first variant is the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// Pins younger than `priority_pin_max_age` that have neither failed nor been preempted.
    New,
    /// Older pins that have neither failed nor been preempted.
    Old,
    /// Pins that are queued again after they failed or were interrupted to make way for another
    /// pin.
    Retries,
    /// Pins that have failed more than `priority_pin_max_retries` times.
    RetriesExceeded,
    /// Unpins of CIDs that have left the pinset.
    Unpins,
    /// Removals of local replicas of pins that are allocated to other peers.
    Remotes,
}

/// The priority classes of pins, highest first.
pub(super) const PIN_PRIORITIES: [Priority; 4] = [
    Priority::New,
    Priority::Old,
    Priority::Retries,
    Priority::RetriesExceeded,
];

/// The weighted round-robin schedule of the pin classes, with weights 9, 2, 4 and 1.
const SCHEDULE: [Priority; 16] = {
    const N: Priority = Priority::New;
    const O: Priority = Priority::Old;
    const R: Priority = Priority::Retries;
    const H: Priority = Priority::RetriesExceeded;
    [N, N, N, R, N, O, N, R, N, N, N, R, N, O, H, R]
};

impl Priority {
    /// Returns how many of `n_workers` the pins of this priority may occupy while pins of higher
    /// priority are waiting.
    pub(super) fn share(self, n_workers: usize) -> usize {
        let n_turns = SCHEDULE
            .iter()
            .filter(|priority| **priority == self)
            .count();
        (n_workers * n_turns + SCHEDULE.len() / 2) / SCHEDULE.len()
    }
}

/// The position of an operation in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) priority: Priority,
    pub(super) party: PartyKey,
    /// A sequence number that orders the queue by arrival.
    number: u64,
    /// Whether the operation was dequeued from the newest end.
    is_from_new_end: bool,
}

#[derive(Debug, Default)]
struct Waiting {
    by_number: BTreeMap<u64, OpId>,
    serves_new_end: bool,
}

/// The queues of all priority classes. A cancelled operation is removed immediately, which frees
/// its capacity.
#[derive(Debug)]
pub(super) struct Queue {
    /// The queues that are not empty.
    lines: BTreeMap<(PartyKey, Priority), Waiting>,
    /// The number of operations in each priority class.
    lens: [usize; 6],
    /// Maximum number of operations in each queue.
    limit: usize,
    n_slots: u64,
    n_turns: usize,
    last_served: PartyKey,
}

impl Queue {
    /// Creates empty queues with a capacity of `limit` each.
    pub(super) const fn new(limit: usize) -> Self {
        Self {
            lines: BTreeMap::new(),
            lens: [0; 6],
            limit,
            n_slots: 0,
            n_turns: 0,
            last_served: PartyKey::CLUSTER,
        }
    }

    /// Returns a new position at the newest end of a queue.
    pub(super) fn slot(&mut self, priority: Priority, party: PartyKey) -> Slot {
        self.n_slots += 1;
        Slot {
            priority,
            party,
            number: self.n_slots,
            is_from_new_end: false,
        }
    }

    /// Enqueues an operation at its assigned position, unless its queue is full.
    pub(super) fn push(&mut self, slot: Slot, id: OpId) -> Result<(), Full> {
        if self.len_of(slot.party, slot.priority) >= self.limit {
            return Err(Full);
        }
        self.push_unbounded(slot, id);
        Ok(())
    }

    /// Enqueues an operation without checking the capacity, so that a preempted pin is never
    /// rejected.
    pub(super) fn push_unbounded(&mut self, slot: Slot, id: OpId) {
        let waiting = self.lines.entry((slot.party, slot.priority)).or_default();
        waiting.by_number.insert(slot.number, id);
        self.lens[slot.priority as usize] += 1;
    }

    /// Dequeues the next operation of a queue. The returned slot records which end it came from.
    pub(super) fn pop(&mut self, priority: Priority, party: PartyKey) -> Option<(OpId, Slot)> {
        let waiting = self.lines.get(&(party, priority))?;
        let (number, id) = if waiting.serves_new_end {
            waiting.by_number.last_key_value()
        } else {
            waiting.by_number.first_key_value()
        }?;

        let slot = Slot {
            priority,
            party,
            number: *number,
            is_from_new_end: waiting.serves_new_end,
        };
        let id = *id;
        self.remove(slot);
        Some((id, slot))
    }

    /// Returns the parties that have queued pins. A party may be repeated.
    pub(super) fn waiting_parties(&self) -> impl Iterator<Item = PartyKey> {
        let of_pins = self
            .lines
            .keys()
            .filter(|(_, priority)| PIN_PRIORITIES.contains(priority));
        of_pins.map(|(party, _)| *party)
    }

    /// Dequeues the next pin. `n_running` counts the running pins of a party.
    pub(super) fn pop_pin(
        &mut self,
        n_running: impl Fn(PartyKey) -> usize,
    ) -> Option<(OpId, Slot)> {
        let party = self
            .waiting_parties()
            .min_by_key(|party| (n_running(*party), *party <= self.last_served))?;
        self.last_served = party;

        let first = SCHEDULE[self.n_turns % SCHEDULE.len()];
        self.n_turns += 1;
        let mut priorities = std::iter::once(first).chain(PIN_PRIORITIES);
        priorities.find_map(|priority| self.pop(priority, party))
    }

    /// Switches a queue between oldest-first and newest-first order. Called when a pin was
    /// preempted because it received no block in time.
    pub(super) fn switch_end(&mut self, slot: Slot) {
        if let Some(waiting) = self.lines.get_mut(&(slot.party, slot.priority)) {
            waiting.serves_new_end = !slot.is_from_new_end;
        }
    }

    /// Removes an operation from any position in its queue.
    pub(super) fn remove(&mut self, slot: Slot) {
        let line = (slot.party, slot.priority);
        let Some(waiting) = self.lines.get_mut(&line) else {
            return;
        };

        if waiting.by_number.remove(&slot.number).is_some() {
            self.lens[slot.priority as usize] -= 1;
        }
        if waiting.by_number.is_empty() {
            self.lines.remove(&line);
        }
    }

    /// Returns the number of queued pins of a party.
    pub(super) fn n_pins_of(&self, party: PartyKey) -> usize {
        PIN_PRIORITIES
            .map(|priority| self.len_of(party, priority))
            .iter()
            .sum()
    }

    fn len_of(&self, party: PartyKey, priority: Priority) -> usize {
        let waiting = self.lines.get(&(party, priority));
        waiting.map_or(0, |waiting| waiting.by_number.len())
    }

    /// Returns the number of operations in a priority class.
    pub(super) const fn len(&self, priority: Priority) -> usize {
        self.lens[priority as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(priority: Priority, numbers: std::ops::Range<u64>) -> Queue {
        let mut queue = Queue::new(usize::MAX);
        for n in numbers {
            let slot = queue.slot(priority, PartyKey::CLUSTER);
            queue.push(slot, OpId(n)).unwrap();
        }
        queue
    }

    #[test]
    fn each_priority_class_gets_its_share() {
        let mut queue = Queue::new(usize::MAX);
        for (id, priority) in (0..400).zip(PIN_PRIORITIES.into_iter().cycle()) {
            let slot = queue.slot(priority, PartyKey::CLUSTER);
            queue.push(slot, OpId(id)).unwrap();
        }
        let dequeued: Vec<Priority> = (0..160)
            .map(|_| queue.pop_pin(|_| 0).unwrap().1.priority)
            .collect();
        let n = |priority| {
            dequeued
                .iter()
                .filter(|dequeued| **dequeued == priority)
                .count()
        };
        assert_eq!(PIN_PRIORITIES.map(n), [90, 20, 40, 10]);
        let mut lowest = self::queue(Priority::RetriesExceeded, 0..5);
        assert_eq!(
            std::iter::from_fn(|| lowest.pop_pin(|_| 0)).count(),
            5,
            "the only non-empty class gets every turn"
        );
    }

    #[test]
    fn queue_switches_end_after_preemption() {
        let mut queue = queue(Priority::New, 0..100);
        let (first, preempted) = queue.pop_pin(|_| 0).unwrap();
        let (second, also_preempted) = queue.pop_pin(|_| 0).unwrap();
        queue.switch_end(preempted);
        // The second pin was also dequeued from the oldest end, so preempting it must not reverse
        // the queue's direction again.
        queue.switch_end(also_preempted);
        assert_eq!((first, second), (OpId(0), OpId(1)));
        let (newest, _) = queue.pop_pin(|_| 0).unwrap();
        let (next, preempted) = queue.pop_pin(|_| 0).unwrap();
        assert_eq!((newest, next), (OpId(99), OpId(98)));
        queue.switch_end(preempted);
        assert_eq!(queue.pop_pin(|_| 0).unwrap().0, OpId(2));
    }

    #[test]
    fn party_with_fewer_running_pins_is_served_first_and_equal_parties_take_turns() {
        let mut queue = queue(Priority::New, 0..100);
        for n in 100..110 {
            let slot = queue.slot(Priority::RetriesExceeded, PartyKey(7));
            queue.push(slot, OpId(n)).unwrap();
        }
        let mut next = |n_running: fn(PartyKey) -> usize| queue.pop_pin(n_running).unwrap().0.0;

        assert_eq!([(); 4].map(|()| next(|_| 0)), [100, 0, 101, 1]);
        let is_busy = |party| usize::from(party == PartyKey::CLUSTER);
        assert_eq!([(); 2].map(|()| next(is_busy)), [102, 103]);
    }
}
