//! An in-memory buffer of the latest events that tracks which of them are on disk. It does no I/O
//! and reads no clock.
//!
//! ```text
//!   add ─► open ─► seal ─► parts ─► readers
//!                            └────► disk, in larger chunks
//! ```
//!
//! Events become visible to readers when they are sealed into a part. Readers are woken once per
//! part and share its encoded form.

use std::collections::VecDeque;
use std::sync::Arc;

use cluster_types::{Event, EventBatch};
use store::events::Chunk;

/// Maximum number of events that are published to readers in one batch. A full batch is about
/// 60 KiB.
const MAX_PART_EVENTS: usize = 256;

/// Factor by which the buffer may exceed its size limit to keep unsaved events while the disk is
/// slow or full.
const MAX_UNSAVED: usize = 8;

/// Maximum size of one chunk of events on disk.
const MAX_CHUNK_BYTES: usize = 256 << 10;

/// A batch of consecutive events that were published to readers together.
#[derive(Debug)]
pub(super) struct Part {
    /// Id of the event that precedes this batch.
    pub(super) after: u64,
    /// Id of the last event in this batch.
    pub(super) last: u64,
    pub(super) batch: Arc<EventBatch>,
}

/// The result of looking up the events after a given event id in memory.
#[derive(Debug)]
pub(super) enum Lookup {
    /// The batch of events that contains the first event after the requested id.
    Part(Arc<Part>),
    /// The next event is not in memory, but may be on disk.
    NotInMemory,
    /// No later event has been published to readers yet.
    Nothing,
}

#[derive(Debug)]
pub(super) struct Ring {
    /// Size limit for the encoded events in memory.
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
    /// Creates a buffer that continues after `stored`, the id of the last event on disk or 0 if
    /// there is none. `now` is the Unix time in microseconds.
    pub(super) fn new(stored: u64, now: u64, max_bytes: usize) -> Self {
        // Event ids are timestamps. An empty log starts at the current time, so a reader that
        // resumes from an older id learns that it missed events.
        let last = if stored == 0 { now } else { stored };
        Self {
            max_bytes,
            last,
            sealed: last,
            saved: last,
            open: Vec::new(),
            parts: VecDeque::new(),
            n_bytes: 0,
        }
    }

    /// Assigns an id to an event and appends it. Ids are timestamps, so the ids of events that were
    /// lost in a crash are not reused.
    pub(super) fn add(&mut self, event: Event, now: u64) {
        self.last = now.max(self.last + 1);
        self.open.push(Event {
            id: self.last,
            ..event
        });

        if self.open.len() >= MAX_PART_EVENTS {
            self.seal();
        }
    }

    /// Makes the appended events visible to readers. Returns the id of the last visible event.
    pub(super) fn seal(&mut self) -> u64 {
        if !self.open.is_empty() {
            let batch = Arc::new(EventBatch::new(std::mem::take(&mut self.open)));
            self.n_bytes += batch.lines().len();
            self.parts.push_back(Arc::new(Part {
                after: self.sealed,
                last: self.last,
                batch,
            }));
            self.sealed = self.last;
            self.trim();
        }
        self.sealed
    }

    /// Evicts the oldest batches of events while the buffer exceeds its size limit. Batches that
    /// are not on disk yet are evicted only above [`MAX_UNSAVED`] times that limit.
    fn trim(&mut self) {
        while let Some(part) = self.parts.front() {
            let max_bytes = if part.last <= self.saved {
                self.max_bytes
            } else {
                self.max_bytes * MAX_UNSAVED
            };
            if self.n_bytes <= max_bytes || self.parts.len() == 1 {
                break;
            }

            self.n_bytes -= part.batch.lines().len();
            self.parts.pop_front();
        }
    }

    /// Returns the id of the last event that readers can see.
    pub(super) fn sealed(&self) -> u64 {
        self.sealed
    }

    /// Looks up the events that follow the id `after`.
    pub(super) fn find(&self, after: u64) -> Lookup {
        if after == self.sealed {
            return Lookup::Nothing;
        }

        let is_here = self.parts.front().is_some_and(|front| front.after <= after);
        let next = self.parts.partition_point(|part| part.last <= after);
        match self.parts.get(next) {
            Some(part) if is_here => Lookup::Part(Arc::clone(part)),
            _ => Lookup::NotInMemory,
        }
    }

    /// Returns the next chunk of unsaved events that follow the id `after`.
    pub(super) fn unsaved(&self, after: u64) -> Option<Chunk> {
        let mut parts = self
            .parts
            .iter()
            .skip_while(|part| part.last <= self.saved.max(after));

        let first = parts.next()?;
        let mut chunk = Chunk {
            after: first.after,
            last: first.last,
            lines: first.batch.lines().to_vec(),
        };

        for part in parts {
            if chunk.lines.len() + part.batch.lines().len() > MAX_CHUNK_BYTES {
                break;
            }
            chunk.lines.extend_from_slice(part.batch.lines());
            chunk.last = part.last;
        }
        Some(chunk)
    }

    /// Marks all events up to the id `last` as written to disk.
    pub(super) fn set_saved(&mut self, last: u64) {
        self.saved = self.saved.max(last);
        self.trim();
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::EventKind;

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
    fn ids_increase_even_if_the_clock_goes_back() {
        let mut ring = ring(0, 100);
        assert!(matches!(ring.find(100), Lookup::Nothing));
        add(&mut ring, 3, 200);
        add(&mut ring, 1, 50);
        let ids = |after| match ring.find(after) {
            Lookup::Part(part) => part.batch.events().iter().map(|event| event.id).collect(),
            _ => vec![],
        };
        assert_eq!(
            (ids(100), ids(201), ids(202), ids(203)),
            (vec![200, 201, 202], vec![200, 201, 202], vec![203], vec![])
        );
        // Id 99 is older than the log, and id 204 was never assigned.
        assert!(
            matches!(ring.find(99), Lookup::NotInMemory)
                && matches!(ring.find(204), Lookup::NotInMemory)
        );
    }

    #[test]
    fn saved_events_are_evicted_before_unsaved_ones() {
        let mut ring = ring(70, 100);
        add(&mut ring, 1, 100);
        add(&mut ring, 2, 100);
        let chunk = ring.unsaved(0).unwrap();
        assert_eq!((chunk.after, chunk.last), (70, 102));
        assert_eq!(
            EventBatch::from_lines(chunk.lines.into())
                .unwrap()
                .events()
                .len(),
            3
        );
        ring.set_saved(102);
        assert!(ring.unsaved(0).is_none());
        add(&mut ring, 40, 100);
        assert!(matches!(ring.find(70), Lookup::NotInMemory));
        // The newest batch of events stays in memory regardless of its size.
        assert!(matches!(ring.find(102), Lookup::Part(_)));
        assert_eq!(ring.unsaved(0).unwrap().after, 102);
        // Events that are not on disk yet may exceed the buffer's size limit, but only up to a
        // fixed multiple of it.
        add(&mut ring, 40, 100);
        assert!(matches!(ring.find(102), Lookup::Part(_)));
        add(&mut ring, 200, 100);
        assert!(matches!(ring.find(102), Lookup::NotInMemory));
    }
}
