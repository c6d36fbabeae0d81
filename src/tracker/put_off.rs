//! Pins that wait on disk alone: those beyond a limit on memory, and most of those that a start finds or a whole pinset brings.
//!
//! Their rows are there anyway. When half of those in the table have gone to workers, the next ones are taken from disk; and
//! a page each second while there is room, so that pins without a provider do not keep the others out.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::Cid;
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::{Shared, Tracker};

/// Memory of a pin that waits, with a name and some allocations.
const PIN_BYTES: u64 = 1024;

/// Fewest pins that wait in the table: more than a page.
const N_LEAST: usize = 2048;

/// Pins from disk that keep the workers busy.
const N_FROM_DISK: usize = 8192;

/// Rows that are taken from disk at a time.
const ROWS_PER_PAGE: usize = 512;

/// Longest pause between two looks at the table.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What was put off.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct PutOff {
    /// Rows on disk may have no place in the table.
    pub(super) is_any: bool,
    /// Some were put off since they were looked through last.
    is_new: bool,
}

/// How many pins may wait in so many bytes of memory; 0 is no limit.
pub(super) fn n_pins_in(memory_bytes: u64) -> usize {
    match memory_bytes {
        0 => usize::MAX,
        bytes => usize::try_from(bytes / PIN_BYTES).unwrap_or(usize::MAX).max(N_LEAST),
    }
}

/// Takes up what was put off, as there is room.
pub(super) async fn run(shared: Arc<Shared>, stop: CancellationToken) {
    while stop.run_until_cancelled(shared.pins_put_off.notified()).await.is_some() {
        if stop.run_until_cancelled(shared.take_up_pins()).await.is_none() {
            return;
        }
    }
}

impl Tracker {
    /// Pins are being written for which [`Tracker::sync`] is not called: their status is that they wait.
    pub fn expect_pending(&self) {
        self.shared.lock().put_off = PutOff { is_any: true, is_new: true };
    }

    /// Takes up those pins.
    pub fn sync_pending(&self) {
        self.expect_pending();
        self.shared.remotes_put_off.notify_one();
        self.shared.pins_put_off.notify_one();
    }
}

impl Shared {
    /// Pins that may wait in the table without one being refused or put off.
    fn n_room(&self) -> usize {
        self.n_waiting_max.min(self.n_queued_max)
    }

    /// Pins from disk that wait in the table while the daemon keeps up.
    pub(super) fn n_from_disk(&self) -> usize {
        self.n_room().min(N_FROM_DISK)
    }

    /// Whether a pin has to wait on disk. One that stands in the table is replaced there.
    pub(super) fn puts_off_pin(&self, cid: &Cid, n_waiting_max: usize) -> bool {
        let mut state = self.lock();
        let puts_off = state.ops.n_queued_pins() >= n_waiting_max && state.ops.get(cid).is_none();
        if puts_off {
            state.put_off = PutOff { is_any: true, is_new: true };
            drop(state);
            self.pins_put_off.notify_one();
        }
        puts_off
    }

    /// Whether a pin of the pinset that is not in the table waits on disk.
    pub(super) fn waits_on_disk(&self, cid: &Cid) -> bool {
        matches!(self.journal.get(cid), Ok(Some(row)) if row.failure.is_none())
    }

    async fn wait_for_room(&self) {
        let mut n_max = self.n_from_disk();
        while self.lock().ops.n_queued_pins() > n_max / 2 {
            if tokio::time::timeout(LONGEST_PAUSE, self.pins_left.notified()).await.is_err() {
                n_max = self.n_room();
            }
        }
    }

    /// Enters the rows behind a key that the table does not know; returns the key to go on after. Blocks.
    fn take_up_page(&self, after: Option<&[u8]>) -> Result<Option<Vec<u8>>, store::Error> {
        let (rows, last) = self.journal.rows(after, ROWS_PER_PAGE.min(self.n_room().div_ceil(2)))?;
        for (_, cid, row) in rows {
            let in_table = self.lock().ops.get(&cid).and_then(|operation| operation.noted_by);
            if in_table.is_none() && self.is_for_others(&cid) {
                // one list of the daemon settles those
                continue;
            }
            if in_table != Some(row.noted_by) && !self.journal.has_news(&cid, row.noted_by) {
                self.sync_within(&cid, None, self.n_room());
            }
        }
        Ok(last)
    }

    async fn take_up_pins(self: &Arc<Self>) {
        self.lock().put_off.is_new = false;
        let mut after = None;
        loop {
            self.wait_for_room().await;
            let shared = Arc::clone(self);
            let page = tokio::task::spawn_blocking(move || shared.take_up_page(after.as_deref()));
            match page.await {
                Ok(Ok(Some(last))) => after = Some(last),
                Ok(Ok(None)) => break,
                Ok(Err(cause)) => return error!(target: "pintracker", "reading what waits: {cause}"),
                // the runtime is shut down
                Err(_) => return,
            }
        }
        let mut state = self.lock();
        state.put_off.is_any = state.put_off.is_new;
    }
}
