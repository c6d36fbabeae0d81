//! Bulk loading of a pinset, as when a new member receives a snapshot.
//!
//! Only the first pins of a bulk load are indexed and announced one by one. Later new pins are just
//! stored: the index is rebuilt afterwards, and the pin tracker finds them in its outbox on disk
//! instead of receiving an event for each.

use store::{Error, KvWrite, Table};

use super::PinsetEvent;
use crate::index::{Indexer, Suspension};

/// Number of changes at the start of a bulk load that each update the index and get their own
/// pinset event.
const MAX_INDIVIDUAL_CHANGES: u64 = 10_000;

/// A bulk load drops the secondary index, to rebuild it later, once the number of changed pins
/// exceeds the pinset size divided by this number.
const REINDEX_DIVISOR: u64 = 4;

/// The state of loading many pins at once, as when a snapshot is installed.
pub struct Bulk {
    indexer: Indexer,
    suspension: Option<Suspension>,
    n_changed: u64,
    has_skipped_events: bool,
}

impl Bulk {
    pub fn new(indexer: Indexer) -> Self {
        Self {
            indexer,
            suspension: None,
            n_changed: 0,
            has_skipped_events: false,
        }
    }

    /// Returns the number of pins written or removed so far.
    pub fn n_changed(&self) -> u64 {
        self.n_changed
    }

    /// Drops the index for a later rebuild if enough pins have changed. Call this at the start of
    /// each transaction of the bulk load.
    pub fn prepare(&mut self, t: &mut dyn KvWrite) -> Result<(), Error> {
        if self.suspension.is_some() {
            return Ok(());
        }

        let max_indexed = MAX_INDIVIDUAL_CHANGES.max(t.len(Table::Values)? / REINDEX_DIVISOR);
        if self.n_changed > max_indexed {
            self.suspension = self.indexer.suspend(t)?;
        }
        Ok(())
    }

    /// Counts a changed pin, and returns whether the change needs its own event. A change to an
    /// existing pin always does, because the tracker may have to cancel a request to the IPFS
    /// daemon.
    pub fn count(&mut self, is_new_pin: bool) -> bool {
        self.n_changed += 1;
        let is_skipped = is_new_pin && self.n_changed > MAX_INDIVIDUAL_CHANGES;
        self.has_skipped_events |= is_skipped;
        !is_skipped
    }

    /// Returns a summary event if the bulk load has added pins without sending an event for each.
    /// Send it after each transaction.
    pub fn progress(&self) -> Option<PinsetEvent> {
        self.has_skipped_events
            .then_some(PinsetEvent::ManyPinned { is_over: false })
    }

    /// Ends the bulk load and triggers the index rebuild. Returns a final summary event if pins
    /// were added without individual events. Call this even if the bulk load failed.
    pub fn end(&mut self) -> Option<PinsetEvent> {
        self.suspension = None;
        self.has_skipped_events
            .then_some(PinsetEvent::ManyPinned { is_over: true })
    }
}
