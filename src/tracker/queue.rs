//! Where operations wait, and whose turn it is.
//!
//! Pins wait in four lines: new ones, old ones that were never tried, those that failed, and those that failed too
//! often to hope for much. [`TURNS`] gives each its share of what the workers take; a line that is empty leaves its
//! turn to the others.
//!
//! The pins that can be had may stand behind thousands without a provider. So a line is served from its old end until a
//! pin from there has made room without a block, then from its new end until that happens there.

use std::collections::BTreeMap;

use super::operation::OpId;

/// The line is at its limit (`max_pin_queue_size`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Full;

/// A line of operations. Of pins the first is served best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Line {
    /// Pins younger than `priority_pin_max_age` that were never tried in vain.
    New,
    /// Older pins that were never tried in vain.
    Old,
    /// Pins that failed, or made room for others.
    Retries,
    /// Pins that failed more than `priority_pin_max_retries` times.
    Hopeless,
    /// Unpins of what left the pinset.
    Unpins,
    /// Unpins of what is for other peers.
    Remotes,
}

/// The lines of pins.
pub(super) const PINS: [Line; 4] = [Line::New, Line::Old, Line::Retries, Line::Hopeless];

/// Who is served first, turn by turn.
const TURNS: [Line; 16] = {
    const N: Line = Line::New;
    const O: Line = Line::Old;
    const R: Line = Line::Retries;
    const H: Line = Line::Hopeless;
    [N, N, N, R, N, O, N, R, N, N, N, R, N, O, H, R]
};

impl Line {
    /// Of so many workers those that this line may keep while others wait.
    pub(super) fn share(self, n_workers: usize) -> usize {
        let n_turns = TURNS.iter().filter(|line| **line == self).count();
        (n_workers * n_turns + TURNS.len() / 2) / TURNS.len()
    }
}

/// Where an operation waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) line: Line,
    /// Later ones are larger.
    number: u64,
    /// Whether it was taken from the new end.
    is_from_new_end: bool,
}

#[derive(Debug, Default)]
struct Waiting {
    by_number: BTreeMap<u64, OpId>,
    serves_new_end: bool,
}

/// All lines. An operation that is cancelled leaves its line at once, so it takes no place from others.
#[derive(Debug)]
pub(super) struct Queue {
    lines: [Waiting; 6],
    /// Operations that may wait in each line.
    limit: usize,
    n_places: u64,
    n_turns: usize,
}

impl Queue {
    /// Empty lines for at most `limit` operations each.
    pub(super) fn new(limit: usize) -> Self {
        Self { lines: Default::default(), limit, n_places: 0, n_turns: 0 }
    }

    fn at(&mut self, line: Line) -> &mut Waiting {
        &mut self.lines[line as usize]
    }

    /// A free place at the end of a line.
    pub(super) fn place(&mut self, line: Line) -> Place {
        self.n_places += 1;
        Place { line, number: self.n_places, is_from_new_end: false }
    }

    /// Puts an operation into its place.
    pub(super) fn push(&mut self, place: Place, id: OpId) -> Result<(), Full> {
        if self.len(place.line) >= self.limit {
            return Err(Full);
        }
        self.push_back(place, id);
        Ok(())
    }

    /// Puts back an operation that a worker had: its place counts even where the line is full.
    pub(super) fn push_back(&mut self, place: Place, id: OpId) {
        self.at(place.line).by_number.insert(place.number, id);
    }

    /// Takes the next operation of a line, and returns which end it came from.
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

    /// Takes the pin whose turn it is.
    pub(super) fn pop_pin(&mut self) -> Option<(OpId, Place)> {
        let first = TURNS[self.n_turns % TURNS.len()];
        let popped = self.pop(first).or_else(|| PINS.into_iter().find_map(|line| self.pop(line)))?;
        self.n_turns += 1;
        Some(popped)
    }

    /// A pin that was taken from here has made room without a block: the other end may have better ones.
    pub(super) fn was_in_vain(&mut self, place: Place) {
        let waiting = self.at(place.line);
        if waiting.serves_new_end == place.is_from_new_end && !waiting.by_number.is_empty() {
            waiting.serves_new_end = !place.is_from_new_end;
        }
    }

    /// Takes one out of the middle.
    pub(super) fn remove(&mut self, place: Place) {
        self.at(place.line).by_number.remove(&place.number);
    }

    /// How many wait in a line.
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
        // the second came from the old end too: that is known by now
        queue.was_in_vain(also_vain);
        assert_eq!((first, second), (OpId(0), OpId(1)));
        let (newest, _) = queue.pop_pin().unwrap();
        let (next, vain) = queue.pop_pin().unwrap();
        assert_eq!((newest, next), (OpId(99), OpId(98)));
        queue.was_in_vain(vain);
        assert_eq!(queue.pop_pin().unwrap().0, OpId(2));
    }
}
