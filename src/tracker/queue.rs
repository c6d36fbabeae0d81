//! The priority queues of the operation table.
//!
//! Pins wait in four priority classes: new, old, retried, and retried too often. They are served by weighted
//! round-robin ([`SCHEDULE`]), and an empty class passes its turn to the highest class that has pins.
//!
//! Available pins may be queued behind thousands that have no provider. A queue is therefore served from its oldest end
//! until a pin from that end is preempted, and then from its newest end until the same happens there.

use std::collections::BTreeMap;

use super::operation::OpId;

/// The error for a queue that has reached `max_pin_queue_size`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Full;

/// A priority class, which has its own queue. For pins, the first variant is the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Line {
    /// Pins younger than `priority_pin_max_age` that have neither failed nor been preempted.
    New,
    /// Older pins that have neither failed nor been preempted.
    Old,
    /// Pins that have failed or been preempted.
    Retries,
    /// Pins that have failed more than `priority_pin_max_retries` times.
    Hopeless,
    /// Unpins of CIDs that have left the pinset.
    Unpins,
    /// Handovers of pins that are allocated to other peers.
    Remotes,
}

/// The priority classes of pins, highest first.
pub(super) const PINS: [Line; 4] = [Line::New, Line::Old, Line::Retries, Line::Hopeless];

/// The weighted round-robin schedule of the pin classes, with weights 9, 2, 4 and 1.
const TURNS: [Line; 16] = {
    const N: Line = Line::New;
    const O: Line = Line::Old;
    const R: Line = Line::Retries;
    const H: Line = Line::Hopeless;
    [N, N, N, R, N, O, N, R, N, N, N, R, N, O, H, R]
};

impl Line {
    /// Returns how many of `n_workers` this class may occupy while higher classes are waiting.
    pub(super) fn share(self, n_workers: usize) -> usize {
        let n_turns = TURNS.iter().filter(|line| **line == self).count();
        (n_workers * n_turns + TURNS.len() / 2) / TURNS.len()
    }
}

/// The position of an operation in a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) line: Line,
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

/// The queues of all priority classes. A cancelled operation is removed immediately, which frees its capacity.
#[derive(Debug)]
pub(super) struct Queue {
    lines: [Waiting; 6],
    /// Capacity of each queue.
    limit: usize,
    n_places: u64,
    n_turns: usize,
}

impl Queue {
    /// Creates empty queues with a capacity of `limit` each.
    pub(super) fn new(limit: usize) -> Self {
        Self { lines: Default::default(), limit, n_places: 0, n_turns: 0 }
    }

    fn at(&mut self, line: Line) -> &mut Waiting {
        &mut self.lines[line as usize]
    }

    /// Allocates a slot at the newest end of a queue.
    pub(super) fn place(&mut self, line: Line) -> Place {
        self.n_places += 1;
        Place { line, number: self.n_places, is_from_new_end: false }
    }

    /// Enqueues an operation in its slot, unless the queue is full.
    pub(super) fn push(&mut self, place: Place, id: OpId) -> Result<(), Full> {
        if self.len(place.line) >= self.limit {
            return Err(Full);
        }
        self.push_back(place, id);
        Ok(())
    }

    /// Enqueues an operation without checking the capacity, so that a preempted pin is never rejected.
    pub(super) fn push_back(&mut self, place: Place, id: OpId) {
        self.at(place.line).by_number.insert(place.number, id);
    }

    /// Dequeues the next operation of a class. The returned slot records which end it came from.
    pub(super) fn pop(&mut self, line: Line) -> Option<(OpId, Place)> {
        let waiting = self.at(line);
        let is_from_new_end = waiting.serves_new_end;
        let popped = match is_from_new_end {
            true => waiting.by_number.pop_last(),
            false => waiting.by_number.pop_first(),
        };
        let (number, id) = popped?;
        if waiting.by_number.is_empty() {
            waiting.serves_new_end = false;
        }
        Some((id, Place { line, number, is_from_new_end }))
    }

    /// Dequeues the next pin according to the round-robin schedule.
    pub(super) fn pop_pin(&mut self) -> Option<(OpId, Place)> {
        let first = TURNS[self.n_turns % TURNS.len()];
        let popped = self.pop(first).or_else(|| PINS.into_iter().find_map(|line| self.pop(line)))?;
        self.n_turns += 1;
        Some(popped)
    }

    /// Switches a queue to its other end, because a pin from the current end was preempted.
    pub(super) fn was_in_vain(&mut self, place: Place) {
        let waiting = self.at(place.line);
        if waiting.serves_new_end == place.is_from_new_end && !waiting.by_number.is_empty() {
            waiting.serves_new_end = !place.is_from_new_end;
        }
    }

    /// Removes an operation from any position in its queue.
    pub(super) fn remove(&mut self, place: Place) {
        self.at(place.line).by_number.remove(&place.number);
    }

    /// Returns the length of one queue.
    pub(super) fn len(&self, line: Line) -> usize {
        self.lines[line as usize].by_number.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(line: Line, numbers: std::ops::Range<u64>) -> Queue {
        let mut queue = Queue::new(usize::MAX);
        for n in numbers {
            let place = queue.place(line);
            queue.push(place, OpId(n)).unwrap();
        }
        queue
    }

    #[test]
    fn every_line_has_its_share() {
        let mut queue = Queue::new(usize::MAX);
        for (id, line) in (0..400).zip(PINS.into_iter().cycle()) {
            let place = queue.place(line);
            queue.push(place, OpId(id)).unwrap();
        }
        let taken: Vec<Line> = (0..160).map(|_| queue.pop_pin().unwrap().1.line).collect();
        let n = |line| taken.iter().filter(|taken| **taken == line).count();
        assert_eq!(PINS.map(n), [90, 20, 40, 10]);
        let mut hopeless = self::queue(Line::Hopeless, 0..5);
        assert_eq!(std::iter::from_fn(|| hopeless.pop_pin()).count(), 5, "who is alone has every turn");
    }

    #[test]
    fn a_line_is_served_from_the_end_that_has_something() {
        let mut queue = queue(Line::New, 0..100);
        let (first, vain) = queue.pop_pin().unwrap();
        let (second, also_vain) = queue.pop_pin().unwrap();
        queue.was_in_vain(vain);
        // The second pin also came from the oldest end, so its preemption must not switch ends again.
        queue.was_in_vain(also_vain);
        assert_eq!((first, second), (OpId(0), OpId(1)));
        let (newest, _) = queue.pop_pin().unwrap();
        let (next, vain) = queue.pop_pin().unwrap();
        assert_eq!((newest, next), (OpId(99), OpId(98)));
        queue.was_in_vain(vain);
        assert_eq!(queue.pop_pin().unwrap().0, OpId(2));
    }
}
