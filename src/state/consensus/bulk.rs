//! A pinset that arrives as a whole, as a new member gets it. Beyond its first pins nothing is done for each but to store it:
//! the index is built afterwards, and the tracker finds the new pins among its pending rows on disk.

use store::{Error, KvWrite, Table};

use super::PinsetEvent;
use crate::index::{Indexer, Suspension};

/// Changes that are handled like any others.
const N_ONE_BY_ONE: u64 = 10_000;

/// The index is built anew once one pin in so many has changed.
const REINDEX_PART: u64 = 4;

/// One such arrival.
pub struct Bulk {
    indexer: Indexer,
    suspension: Option<Suspension>,
    n_changed: u64,
    has_left_out: bool,
}

impl Bulk {
    pub fn new(indexer: Indexer) -> Self {
        Self { indexer, suspension: None, n_changed: 0, has_left_out: false }
    }

    /// Pins that were written or removed so far.
    pub fn n_changed(&self) -> u64 {
        self.n_changed
    }

    /// To be called at the beginning of each of its transactions.
    pub fn prepare(&mut self, t: &mut dyn KvWrite) -> Result<(), Error> {
        if self.suspension.is_none()
            && self.n_changed > N_ONE_BY_ONE.max(t.len(Table::Values)? / REINDEX_PART)
        {
            self.suspension = self.indexer.suspend(t)?;
        }
        Ok(())
    }

    /// Counts a change; returns whether it gets an event of its own. That of a pin that was there before always does, since it
    /// may have to abort a request to the daemon.
    pub fn count(&mut self, is_new_pin: bool) -> bool {
        self.n_changed += 1;
        let is_left_out = is_new_pin && self.n_changed > N_ONE_BY_ONE;
        self.has_left_out |= is_left_out;
        !is_left_out
    }

    /// The event after each transaction, in place of those that were left out.
    pub fn progress(&self) -> Option<PinsetEvent> {
        self.has_left_out.then_some(PinsetEvent::ManyPinned { is_over: false })
    }

    /// Has the index built; returns the last event. To be called however the arrival ends.
    pub fn end(&mut self) -> Option<PinsetEvent> {
        self.suspension = None;
        self.has_left_out.then_some(PinsetEvent::ManyPinned { is_over: true })
    }
}
