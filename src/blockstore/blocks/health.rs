//! The condition of the block store: whether its index is complete, and which losses it has found.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use crate::lease::Leases;

/// How long a request waits for the index to become complete.
const INDEX_TIMEOUT: Duration = Duration::from_secs(10);

/// How much of the stored data the index covers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coverage {
    /// The index is damaged and is about to be discarded.
    Damaged,
    /// Packs are being scanned.
    Partial,
    /// All packs are indexed, but not yet the LMDB file of an earlier release.
    Packs,
    Complete,
}

/// Says up to when a block's creation stamp may be too late. If the index has forgotten a lost
/// block, the block gets a new stamp when it is repaired, although it may belong to an older pin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Doubt {
    /// The stamp up to which a new block may have been such a repair and may have lost its parent
    /// since.
    pub(super) until: u64,
    /// Whether forgotten blocks may still be missing.
    pub(super) is_open: bool,
}

pub struct Health {
    leases: Leases,
    doubt: Mutex<Doubt>,
    coverage: Mutex<Coverage>,
    coverage_changed: Condvar,
    /// Whether the maintenance thread has work.
    is_woken: Mutex<bool>,
    woken: Condvar,
    is_stopping: AtomicBool,
    /// The number of times that blocks were lost.
    pub n_losses: watch::Sender<u64>,
    /// The value of `n_losses` when all pins were last found complete.
    n_checked_losses: AtomicU64,
    generation: AtomicU64,
    pub n_corrupt_blocks: AtomicU64,
    pub n_index_rebuilds: AtomicU64,
    pub scrubbed_bytes: AtomicU64,
}

impl Health {
    pub(super) fn new(leases: Leases, doubt: Doubt) -> Self {
        Self {
            leases,
            doubt: Mutex::new(doubt),
            coverage: Mutex::new(Coverage::Partial),
            coverage_changed: Condvar::new(),
            is_woken: Mutex::new(true),
            woken: Condvar::new(),
            is_stopping: AtomicBool::new(false),
            n_losses: watch::Sender::new(0),
            n_checked_losses: AtomicU64::new(0),
            generation: AtomicU64::new(0),
            n_corrupt_blocks: AtomicU64::new(0),
            n_index_rebuilds: AtomicU64::new(0),
            scrubbed_bytes: AtomicU64::new(0),
        }
    }

    pub fn coverage(&self) -> Coverage {
        *self.coverage.lock()
    }

    /// Returns a number that changes whenever packs are scanned. A scan brings removed blocks back,
    /// so whatever was known to be dead before it may be live afterwards.
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Changes the coverage, unless the index is damaged.
    pub(super) fn set_coverage(&self, coverage: Coverage) {
        let mut current = self.coverage.lock();
        if *current == Coverage::Damaged {
            return;
        }

        if coverage < Coverage::Complete {
            self.generation.fetch_add(1, Ordering::SeqCst);
        }
        *current = coverage;
        self.coverage_changed.notify_all();
    }

    /// Records that the damaged index has been discarded.
    pub(super) fn start_rebuild(&self) {
        self.n_index_rebuilds.fetch_add(1, Ordering::Relaxed);
        *self.coverage.lock() = Coverage::Partial;
        self.coverage_changed.notify_all();
        self.record_unknown_loss();
    }

    /// Waits a limited time for a coverage, and returns whether it was reached.
    pub(crate) fn wait_for(&self, wanted: Coverage) -> bool {
        self.wait_for_within(wanted, INDEX_TIMEOUT)
    }

    pub fn wait_for_within(&self, wanted: Coverage, timeout: Duration) -> bool {
        let mut coverage = self.coverage.lock();
        let is_pending = |coverage: &mut Coverage| *coverage < wanted && !self.is_stopping();
        self.coverage_changed
            .wait_while_until(&mut coverage, is_pending, Instant::now() + timeout);
        *coverage >= wanted
    }

    /// Records that blocks may be missing, of which `n_blocks` are known to be.
    pub(crate) fn record_loss(&self, n_blocks: u64) {
        self.extend_doubt();
        self.n_corrupt_blocks.fetch_add(n_blocks, Ordering::Relaxed);
        self.request_pin_check();
    }

    /// Makes the repair look for pins that lack blocks.
    pub fn request_pin_check(&self) {
        self.n_losses.send_modify(|n| *n += 1);
        self.wake();
    }

    /// Records that blocks may be missing of which the index has no entry.
    pub(super) fn record_unknown_loss(&self) {
        self.doubt.lock().is_open = true;
        self.record_loss(0);
    }

    /// Records that all pins were found complete by a check that began after `n_losses` losses.
    pub fn record_pin_check(&self, n_losses: u64) {
        self.extend_doubt();
        self.n_checked_losses.store(n_losses, Ordering::SeqCst);

        let mut doubt = self.doubt.lock();
        doubt.is_open &= self.needs_pin_check();
    }

    fn extend_doubt(&self) {
        let mut doubt = self.doubt.lock();
        if doubt.is_open {
            doubt.until = self.leases.next_stamp();
        }
    }

    pub(super) fn doubt(&self) -> Doubt {
        *self.doubt.lock()
    }

    /// Returns the stamp up to which a block may belong to a pin that is older than its creation
    /// stamp.
    pub(crate) fn repaired_until(&self) -> u64 {
        self.doubt().until
    }

    pub fn needs_pin_check(&self) -> bool {
        *self.n_losses.borrow() > self.n_checked_losses.load(Ordering::SeqCst)
    }

    pub(super) fn wake(&self) {
        *self.is_woken.lock() = true;
        self.woken.notify_one();
    }

    /// Waits until the maintenance thread has work, or until the timeout.
    pub(crate) fn sleep(&self, timeout: Duration) {
        let mut is_woken = self.is_woken.lock();
        self.woken
            .wait_while_for(&mut is_woken, |is_woken| !*is_woken, timeout);
        *is_woken = false;
    }

    /// Makes long jobs end at their next step.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        drop(self.coverage.lock());
        self.coverage_changed.notify_all();
        self.wake();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}
