//! The priority queues of the operation table.
//!
//! Pins wait in four priority classes: new, old, retried, and retried too often. They are served by
//! weighted round-robin ([`SCHEDULE`]), and an empty class passes its turn to the highest class
//! that has pins.
//!
//! Available pins may be queued behind thousands that have no provider. A queue is therefore served
//! from its oldest end until a pin from that end is preempted, and then from its newest end until
//! the same happens there.

use std::collections::BTreeMap;

use super::operation::OpId;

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
    classes: [Waiting; 6],
    /// Maximum number of operations in each queue.
    limit: usize,
    n_slots: u64,
    n_turns: usize,
}

impl Queue {
    /// Creates empty queues with a capacity of `limit` each.
    pub(super) fn new(limit: usize) -> Self {
        Self {
            classes: Default::default(),
            limit,
            n_slots: 0,
            n_turns: 0,
        }
    }

    fn at(&mut self, priority: Priority) -> &mut Waiting {
        &mut self.classes[priority as usize]
    }

    /// Returns a new position at the newest end of a queue.
    pub(super) fn slot(&mut self, priority: Priority) -> Slot {
        self.n_slots += 1;
        Slot {
            priority,
            number: self.n_slots,
            is_from_new_end: false,
        }
    }

    /// Enqueues an operation at its assigned position, unless the queue is full.
    pub(super) fn push(&mut self, slot: Slot, id: OpId) -> Result<(), Full> {
        if self.len(slot.priority) >= self.limit {
            return Err(Full);
        }
        self.push_unbounded(slot, id);
        Ok(())
    }

    /// Enqueues an operation without checking the capacity, so that a preempted pin is never
    /// rejected.
    pub(super) fn push_unbounded(&mut self, slot: Slot, id: OpId) {
        self.at(slot.priority).by_number.insert(slot.number, id);
    }

    /// Dequeues the next operation of a class. The returned slot records which end it came from.
    pub(super) fn pop(&mut self, priority: Priority) -> Option<(OpId, Slot)> {
        let waiting = self.at(priority);
        let is_from_new_end = waiting.serves_new_end;
        let popped = if is_from_new_end {
            waiting.by_number.pop_last()
        } else {
            waiting.by_number.pop_first()
        };
        let (number, id) = popped?;

        if waiting.by_number.is_empty() {
            waiting.serves_new_end = false;
        }

        Some((
            id,
            Slot {
                priority,
                number,
                is_from_new_end,
            },
        ))
    }

    /// Dequeues the next pin according to the round-robin schedule.
    pub(super) fn pop_pin(&mut self) -> Option<(OpId, Slot)> {
        let first = SCHEDULE[self.n_turns % SCHEDULE.len()];
        let popped = self.pop(first).or_else(|| {
            PIN_PRIORITIES
                .into_iter()
                .find_map(|priority| self.pop(priority))
        })?;
        self.n_turns += 1;
        Some(popped)
    }

    /// Switches a queue between oldest-first and newest-first order. Called when a pin was
    /// preempted because it received no block in time.
    pub(super) fn switch_end(&mut self, slot: Slot) {
        let waiting = self.at(slot.priority);
        if waiting.serves_new_end == slot.is_from_new_end && !waiting.by_number.is_empty() {
            waiting.serves_new_end = !slot.is_from_new_end;
        }
    }

    /// Removes an operation from any position in its queue.
    pub(super) fn remove(&mut self, slot: Slot) {
        self.at(slot.priority).by_number.remove(&slot.number);
    }

    /// Returns the length of one queue.
    pub(super) fn len(&self, priority: Priority) -> usize {
        self.classes[priority as usize].by_number.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(priority: Priority, numbers: std::ops::Range<u64>) -> Queue {
        let mut queue = Queue::new(usize::MAX);
        for n in numbers {
            let slot = queue.slot(priority);
            queue.push(slot, OpId(n)).unwrap();
        }
        queue
    }

    #[test]
    fn each_priority_class_gets_its_share() {
        let mut queue = Queue::new(usize::MAX);
        for (id, priority) in (0..400).zip(PIN_PRIORITIES.into_iter().cycle()) {
            let slot = queue.slot(priority);
            queue.push(slot, OpId(id)).unwrap();
        }
        let dequeued: Vec<Priority> = (0..160)
            .map(|_| queue.pop_pin().unwrap().1.priority)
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
            std::iter::from_fn(|| lowest.pop_pin()).count(),
            5,
            "the only non-empty class gets every turn"
        );
    }

    #[test]
    fn queue_switches_end_after_preemption() {
        let mut queue = queue(Priority::New, 0..100);
        let (first, preempted) = queue.pop_pin().unwrap();
        let (second, also_preempted) = queue.pop_pin().unwrap();
        queue.switch_end(preempted);
        // The second pin was also dequeued from the oldest end, so preempting it must not reverse
        // the queue's direction again.
        queue.switch_end(also_preempted);
        assert_eq!((first, second), (OpId(0), OpId(1)));
        let (newest, _) = queue.pop_pin().unwrap();
        let (next, preempted) = queue.pop_pin().unwrap();
        assert_eq!((newest, next), (OpId(99), OpId(98)));
        queue.switch_end(preempted);
        assert_eq!(queue.pop_pin().unwrap().0, OpId(2));
    }
}
