//! The latest events in memory, and how much of them is on disk. Pure: the time is an argument.
//!
//! ```text
//!   add ─► open ─► seal ─► parts ─► readers
//!                            └────► disk, in larger chunks
//! ```
//!
//! Readers see an event once it is sealed, with all that came in the same moment: they are woken once for all of them, and
//! share what is encoded.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_compat::types::{Event, EventBatch};
use store::events::Chunk;

/// Events that one part holds at most: some 60 KiB.
const MAX_PART_EVENTS: usize = 256;

/// So many times as much as memory holds otherwise waits for a disk that is slow or full.
const MAX_UNSAVED: usize = 8;

/// Most bytes of one row on disk.
const MAX_CHUNK_BYTES: usize = 256 << 10;

/// Events that came together.
#[derive(Debug)]
pub(super) struct Part {
    /// Id of the event before the first one.
    pub(super) after: u64,
    /// Id of the last one.
    pub(super) last: u64,
    pub(super) batch: Arc<EventBatch>,
}

/// What there is after an event.
#[derive(Debug)]
pub(super) enum Found {
    /// Some events.
    Part(Arc<Part>),
    /// More than memory holds: the disk has the next ones, if anything has.
    NotHere,
    /// Nothing yet.
    Nothing,
}

#[derive(Debug)]
pub(super) struct Ring {
    /// Most bytes of lines in memory.
    max_bytes: usize,
    /// Id of the last event.
    last: u64,
    /// Id of the last event that readers can see.
    sealed: u64,
    /// Id of the last event on disk.
    saved: u64,
    open: Vec<Event>,
    parts: VecDeque<Arc<Part>>,
    n_bytes: usize,
}

impl Ring {
    /// Goes on after the last event on disk; 0 is none. `now` is in microseconds since 1970.
    pub(super) fn new(stored: u64, now: u64, max_bytes: usize) -> Self {
        // without a log, a reader that comes with an id has missed something
        let last = if stored == 0 { now } else { stored };
        let (open, parts) = (Vec::new(), VecDeque::new());
        Self { max_bytes, last, sealed: last, saved: last, open, parts, n_bytes: 0 }
    }

    /// Gives an event its id. Ids are times, so that those of a peer that was killed before it wrote the last ones down are
    /// not given again.
    pub(super) fn add(&mut self, event: Event, now: u64) {
        self.last = now.max(self.last + 1);
        self.open.push(Event { id: self.last, ..event });
        if self.open.len() >= MAX_PART_EVENTS {
            self.seal();
        }
    }

    /// Shows readers what has come. Returns the id of the last event that they can see.
    pub(super) fn seal(&mut self) -> u64 {
        if !self.open.is_empty() {
            let batch = Arc::new(EventBatch::new(std::mem::take(&mut self.open)));
            self.n_bytes += batch.lines().len();
            self.parts.push_back(Arc::new(Part { after: self.sealed, last: self.last, batch }));
            self.sealed = self.last;
            self.trim();
        }
        self.sealed
    }

    /// Forgets what the disk has, and more only where that would be too much.
    fn trim(&mut self) {
        let is_old = |ring: &Self, part: &Part| {
            let max_bytes = ring.max_bytes * if part.last <= ring.saved { 1 } else { MAX_UNSAVED };
            ring.n_bytes > max_bytes && ring.parts.len() > 1
        };
        while let Some(part) = self.parts.front().filter(|part| is_old(self, part)) {
            self.n_bytes -= part.batch.lines().len();
            self.parts.pop_front();
        }
    }

    /// Id of the last event that readers can see.
    pub(super) fn sealed(&self) -> u64 {
        self.sealed
    }

    /// What comes after an event.
    pub(super) fn find(&self, after: u64) -> Found {
        if after == self.sealed {
            return Found::Nothing;
        }
        let is_here = self.parts.front().is_some_and(|front| front.after <= after);
        let next = self.parts.partition_point(|part| part.last <= after);
        match self.parts.get(next).filter(|_| is_here) {
            Some(part) => Found::Part(Arc::clone(part)),
            None => Found::NotHere,
        }
    }

    /// Some events after an id that are to be written to disk.
    pub(super) fn unsaved(&self, after: u64) -> Option<Chunk> {
        let mut parts = self.parts.iter().skip_while(|part| part.last <= self.saved.max(after));
        let first = parts.next()?;
        let mut chunk = Chunk { after: first.after, last: first.last, lines: first.batch.lines().to_vec() };
        for part in parts {
            if chunk.lines.len() + part.batch.lines().len() > MAX_CHUNK_BYTES {
                break;
            }
            chunk.lines.extend_from_slice(part.batch.lines());
            chunk.last = part.last;
        }
        Some(chunk)
    }

    /// Events up to this one are on disk.
    pub(super) fn set_saved(&mut self, last: u64) {
        self.saved = self.saved.max(last);
        self.trim();
    }
}

#[cfg(test)]
mod tests {
    use cluster_compat::types::EventKind;

    use super::*;

    fn ring(stored: u64, now: u64) -> Ring {
        Ring::new(stored, now, 1000)
    }

    fn add(ring: &mut Ring, n: usize, now: u64) {
        for _ in 0..n {
            ring.add(Event::new(EventKind::PeerUp), now);
        }
        ring.seal();
    }

    #[test]
    fn ids_grow_whatever_the_clock_shows_and_readers_go_on_after_theirs() {
        let mut ring = ring(0, 100);
        assert!(matches!(ring.find(100), Found::Nothing));
        add(&mut ring, 3, 200);
        add(&mut ring, 1, 50);
        let ids = |after| match ring.find(after) {
            Found::Part(part) => part.batch.events().iter().map(|event| event.id).collect(),
            _ => vec![],
        };
        assert_eq!(
            (ids(100), ids(201), ids(202), ids(203)),
            (vec![200, 201, 202], vec![200, 201, 202], vec![203], vec![])
        );
        // an id of another time, and one that was never given
        assert!(matches!(ring.find(99), Found::NotHere) && matches!(ring.find(204), Found::NotHere));
    }

    #[test]
    fn memory_keeps_the_latest_and_the_disk_gets_all_in_larger_chunks() {
        let mut ring = ring(70, 100);
        add(&mut ring, 1, 100);
        add(&mut ring, 2, 100);
        let chunk = ring.unsaved(0).unwrap();
        assert_eq!((chunk.after, chunk.last), (70, 102));
        assert_eq!(EventBatch::from_lines(chunk.lines.into()).unwrap().events().len(), 3);
        ring.set_saved(102);
        assert!(ring.unsaved(0).is_none());
        add(&mut ring, 40, 100);
        assert!(matches!(ring.find(70), Found::NotHere));
        // the last one stays, however large
        assert!(matches!(ring.find(102), Found::Part(_)));
        assert_eq!(ring.unsaved(0).unwrap().after, 102);
        // what no disk takes is kept for longer, and not for ever
        add(&mut ring, 40, 100);
        assert!(matches!(ring.find(102), Found::Part(_)));
        add(&mut ring, 200, 100);
        assert!(matches!(ring.find(102), Found::NotHere));
    }
}
