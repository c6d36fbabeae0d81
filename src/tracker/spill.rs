//! Backpressure for pins: those that do not fit into the operation table are spilled, and wait only
//! in the outbox.
//!
//! Pins are spilled if they exceed the memory budget, and when many arrive at once after a restart
//! or a snapshot transfer. Spilling writes nothing, because the outbox row already exists. More
//! pins are reloaded when the queues have drained by half. One page per second is also reloaded
//! while there is capacity, so that pins without a provider cannot starve the others.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, Pin};
use tracing::error;

use super::{Shared, Tracker};

/// Estimated memory use of a queued pin with a name and a few allocations.
const PIN_BYTES: u64 = 1024;

/// Minimum number of queued pins that any memory budget allows. It must exceed [`ROWS_PER_PAGE`].
const MIN_QUEUED_PINS: usize = 2048;

/// Target number of pins queued in memory while more are loaded from the on-disk outbox. It is
/// enough to keep the workers busy.
const RELOAD_TARGET: usize = 8192;

/// Number of outbox rows that are reloaded at a time.
const ROWS_PER_PAGE: usize = 512;

/// Maximum time to wait for the pin queues to empty by half before loading more pins from disk into
/// whatever capacity is free.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks whether any pins are spilled: waiting in the on-disk outbox because they did not fit into
/// memory.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct SpillState {
    /// Whether some pending pins may be in the outbox only.
    pub(super) has_spilled: bool,
    /// Whether more pins were left on disk since the current scan of the outbox began, so that
    /// another scan is needed.
    needs_rescan: bool,
}

/// Returns how many queued pins fit into a memory budget. A budget of zero means unlimited.
pub(super) fn n_pins_in(memory_bytes: u64) -> usize {
    match memory_bytes {
        0 => usize::MAX,
        bytes => usize::try_from(bytes / PIN_BYTES)
            .unwrap_or(usize::MAX)
            .max(MIN_QUEUED_PINS),
    }
}

/// Loads waiting pins from the on-disk outbox into the queues as capacity becomes available.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        shared.pins_spilled.notified().await;
        shared.reload_pins().await;
    }
}

impl Tracker {
    /// Tells the tracker that many pins are being written without calls to [`Tracker::sync`], so
    /// that it reports them as `pin_queued` until it loads them.
    pub fn expect_pending(&self) {
        self.shared.lock().spill = SpillState {
            has_spilled: true,
            needs_rescan: true,
        };
    }

    /// Starts loading the pins of a bulk write from the outbox.
    pub fn sync_pending(&self) {
        self.expect_pending();
        self.shared.remotes_spilled.notify_one();
        self.shared.pins_spilled.notify_one();
    }
}

impl Shared {
    /// Returns how many pins can be queued in memory before one is rejected or left in the on-disk
    /// outbox.
    fn capacity(&self) -> usize {
        self.n_waiting_max.min(self.n_queued_max)
    }

    /// Returns how many pins to keep queued in memory while loading more from the on-disk outbox.
    pub(super) fn reload_target(&self) -> usize {
        self.capacity().min(RELOAD_TARGET)
    }

    /// Leaves a pin in the on-disk outbox if `n_waiting_max` pins are queued in memory, and returns
    /// whether it did. This never happens to a CID that already has an operation.
    pub(super) fn spill_pin_if_full(&self, pin: &Pin, n_waiting_max: usize) -> bool {
        let mut state = self.lock();
        let is_spilled = state.ops.n_queued_pins() >= n_waiting_max
            && state.ops.get(&pin.cid).is_none()
            && !state.ops.has_reserve_for(pin);
        if is_spilled {
            state.spill = SpillState {
                has_spilled: true,
                needs_rescan: true,
            };
            drop(state);
            self.pins_spilled.notify_one();
        }
        is_spilled
    }

    /// Returns whether a CID has an outbox row that records no failure. If the CID has no operation
    /// in memory, this means that its pin is queued on disk only.
    pub(super) fn waits_on_disk(&self, cid: &Cid) -> bool {
        matches!(self.outbox.get(cid), Ok(Some(row)) if row.failure.is_none())
    }

    async fn wait_for_capacity(&self) {
        let mut n_max = self.reload_target();
        while self.lock().ops.n_queued_pins() > n_max / 2 {
            if tokio::time::timeout(DRAIN_TIMEOUT, self.pins_drained.notified())
                .await
                .is_err()
            {
                n_max = self.capacity();
            }
        }
    }

    /// Loads one page of outbox rows that are not in the table yet, and returns the key to continue
    /// after. Performs blocking I/O.
    fn reload_page(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>, store::Error> {
        let (rows, last) = self
            .outbox
            .rows(after, ROWS_PER_PAGE.min(self.capacity().div_ceil(2)))?;

        for (_, cid, row) in rows {
            let in_table = self
                .lock()
                .ops
                .get(&cid)
                .and_then(|operation| operation.noted_by);
            if in_table.is_none() && self.is_remote_pin(&cid) {
                // The `remotes` module handles other peers' pins in bulk, with one listing of the
                // daemon.
                continue;
            }

            if in_table != Some(row.noted_by)
                && !self.outbox.has_pending_outcome(&cid, row.noted_by)
            {
                self.sync_within(&cid, None, self.capacity());
            }
        }

        Ok(last)
    }

    async fn reload_pins(self: &Arc<Self>) {
        self.lock().spill.needs_rescan = false;

        let mut after = None;
        loop {
            self.wait_for_capacity().await;
            let shared = Arc::clone(self);
            let page = base::task::spawn_blocking(move || shared.reload_page(after.as_deref()));
            match page.await {
                Ok(Ok(Some(last))) => after = Some(last),
                Ok(Ok(None)) => break,
                Ok(Err(cause)) => {
                    return error!(target: "pintracker", "reading what waits: {cause}");
                }
                // A join error means that the runtime is shutting down.
                Err(_) => return,
            }
        }

        let mut state = self.lock();
        state.spill.has_spilled = state.spill.needs_rescan;
    }
}
