//! Background reconciliation: finds pins of a large pinset that the daemon has lost.
//!
//! One full listing of the daemon's pins is the cheapest comparison, but for millions of pins it
//! would occupy a core for a minute. This module then queries a few pins at a time, in pinset
//! order. The cursor is persisted, so that a peer that restarts often still reaches the last pin.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_types::{Cid, Pin, TrackerStatus};
use futures::StreamExt as _;
use state::Cursor;
use store::{Table, kv};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Error, Shared, Tracker, scrub};

/// Largest pinset whose comparison with the daemon is fast enough for a caller to wait for it.
pub(super) const MAX_FULL_LISTING_PINS: u64 = 20_000;

/// Largest pinset that is compared with one full listing in the background, instead of many small
/// queries.
const MAX_BACKGROUND_LISTING_PINS: u64 = if cfg!(test) {
    MAX_FULL_LISTING_PINS
} else {
    250_000
};

/// Delay before a background listing, which keeps it out of the way of a peer that is starting.
const LISTING_DELAY: Duration = Duration::from_secs(1);

/// Number of pins in one batch that is checked against the daemon.
const N_PER_PAGE: usize = 64;

/// After checking each batch of pins, reconciliation sleeps for this multiple of the time that the
/// batch took.
const IDLE_FACTOR: u32 = 20;

/// Minimum delay between two batches of pins to check. At this rate, ten million pins take about
/// two hours.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// Interval at which the reconciliation cursor is persisted.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// Key of the reconciliation cursor in [`Table::Meta`].
pub(super) const CURSOR_KEY: &[u8] = store::meta::TRACKER_RECONCILE_CURSOR;

/// Checks the pinset for pins that the daemon has lost whenever that is requested.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        shared.reconcile_requested.notified().await;
        let compared = match shared.pinset.len() {
            Ok(..=MAX_BACKGROUND_LISTING_PINS) => compare_with_listing(&shared).await,
            _ => round(&shared).await,
        };
        if let Err(cause) = compared {
            warn!(
                target: "pintracker",
                routine = true,
                "comparing the daemon's pins with the pinset: {cause}; it goes on later"
            );
        }
    }
}

/// Reconciles the whole pinset with one listing of the daemon's pins.
pub(super) async fn compare_with_listing(shared: &Arc<Shared>) -> Result<(), Error> {
    tokio::time::sleep(LISTING_DELAY).await;
    let n_lost = requeue_all_lost(shared).await?;
    log_comparison(n_lost);
    Ok(())
}

/// The number includes the pins of an imported pinset, which the daemon has never had.
fn log_comparison(n_lost: u64) {
    info!(
        target: "pintracker",
        "compared the pinset with the daemon: {n_lost} pins were lost or never pinned"
    );
}

/// Queues the pins that a listing of the daemon lacks, and returns their number. Those that do not
/// fit into the queues wait in the outbox.
pub(super) async fn requeue_all_lost(shared: &Arc<Shared>) -> Result<u64, Error> {
    let tracker = Tracker {
        shared: Arc::clone(shared),
    };
    let mut n_lost = 0;
    let mut has_spilled = false;

    let requeued = async {
        let mut lost = tracker.status_all(TrackerStatus::UNEXPECTEDLY_UNPINNED);
        while let Some(pin) = lost.next().await.transpose()? {
            n_lost += 1;
            if shared.lock().ops.n_queued_pins() < shared.reload_target() {
                tracker.retry(&pin.cid, pin.short.status).await?;
            } else {
                shared.on_lost(&pin.cid);
                has_spilled = true;
            }
        }
        Ok::<_, Error>(())
    };
    let requeued = requeued.await;

    if has_spilled {
        let flushed = shared.outbox.flush().await;
        tracker.sync_pending();
        flushed.map_err(state::Error::from)?;
    }

    requeued?;
    shared.has_seen_loss.store(false, Ordering::SeqCst);
    Ok(n_lost)
}

/// Reconciles the pinset from the saved cursor to its end.
pub(super) async fn round(shared: &Arc<Shared>) -> Result<(), Error> {
    let tracker = Tracker {
        shared: Arc::clone(shared),
    };

    let cursor = kv::read(&*shared.kv, |view| {
        Ok(view.get(Table::Meta, CURSOR_KEY)?.map(<[u8]>::to_vec))
    });
    let mut after = cursor
        .map_err(|cause: store::Error| Error::State(cause.into()))?
        .map(Cursor::from_bytes);

    let mut saved_at = Instant::now();
    let mut n_lost = 0;
    loop {
        let (pins, next) = scrub::page(shared, after.clone(), N_PER_PAGE).await?;
        let began = Instant::now();
        let lost = tracker.requeue_lost(&pins).await;
        if lost.is_err() {
            save(shared, after).await;
        }
        n_lost += lost?;

        after = next;
        if after.is_none() {
            save(shared, None).await;
            log_comparison(n_lost as u64);
            return Ok(());
        }

        if saved_at.elapsed() >= SAVE_EVERY {
            save(shared, after.clone()).await;
            saved_at = Instant::now();
        }
        tokio::time::sleep((began.elapsed() * IDLE_FACTOR).max(MIN_PAUSE)).await;
    }
}

/// Persists the position that reconciliation has reached in the pinset. `None` deletes it, which
/// marks the pass as complete.
async fn save(shared: &Arc<Shared>, cursor: Option<Cursor>) {
    let saved = shared.write(move |t| match &cursor {
        Some(cursor) => t.put(Table::Meta, CURSOR_KEY, cursor.as_bytes()),
        None => t.delete(Table::Meta, CURSOR_KEY).map(drop),
    });
    if let Err(cause) = saved.await {
        warn!(
            target: "pintracker",
            "noting how far the comparison with the daemon is: {cause}"
        );
    }
}

impl Tracker {
    /// Returns whether the pinset is large enough to be checked in the background. If the daemon is
    /// the IPFS proxy of another cluster, a full listing is always used, because it includes a
    /// status for each pin.
    pub(super) fn reconciles_incrementally(&self) -> bool {
        !self.shared.ipfs.is_cluster()
            && self
                .shared
                .pinset
                .len()
                .is_ok_and(|n_pins| n_pins > MAX_FULL_LISTING_PINS)
    }

    /// Requeues the pins among `pins` that the daemon has lost, and returns their number.
    pub(super) async fn requeue_lost(&self, pins: &[Pin]) -> Result<usize, Error> {
        let lost = self.lost_among(pins).await?;
        for cid in &lost {
            self.retry(cid, TrackerStatus::UNEXPECTEDLY_UNPINNED)
                .await?;
        }
        Ok(lost.len())
    }

    /// Returns the confirmed pins among `pins` that the daemon lacks.
    pub(super) async fn lost_among(&self, pins: &[Pin]) -> Result<Vec<Cid>, Error> {
        let shared = &self.shared;
        let mut lost = Vec::new();
        let (direct, recursive): (Vec<&Pin>, Vec<&Pin>) = pins
            .iter()
            .filter(|pin| shared.is_confirmed(pin))
            .partition(|pin| pin.max_depth == 0);

        for (pins, depth) in [(direct, 0), (recursive, -1)] {
            let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
            let held = shared.ipfs.holds_all(&cids, depth).await;
            if held.map_err(Error::Listing)? {
                continue;
            }

            for cid in cids {
                let held = shared.ipfs.pin_ls_cid(&cid, depth).await;
                if held.map_err(Error::Listing)?.to_tracker_status() == TrackerStatus::UNPINNED {
                    shared.has_seen_loss.store(true, Ordering::SeqCst);
                    lost.push(cid);
                }
            }
        }
        Ok(lost)
    }
}
