//! The paced comparison of a large pinset with what the daemon holds.
//!
//! A small pinset is compared at once, by one list of the daemon's pins. That of a large one would take a processor for a
//! minute, so here the daemon is asked for a few pins at a time, in the order of the pinset. How far a round is stands on
//! disk, so that a peer that restarts often gets to the last pin too.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_compat::types::{Cid, Pin, TrackerStatus};
use state::Cursor;
use store::{Table, kv};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{Error, Shared, Tracker, verify};

/// Pins that are compared at once.
pub(super) const N_AT_ONCE: u64 = 20_000;

/// Pins of one question.
const N_PER_PAGE: usize = 64;

/// How often the time of a question is left to others.
const RESTS: u32 = 20;

/// Least time between two questions: ten million pins take two hours.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// Time between two writes of the place.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// Where the place is kept.
pub(super) const PLACE: &[u8] = store::meta::TRACKER_RECONCILE_CURSOR;

/// Compares whenever that is asked for, until stopped.
pub(super) async fn run(shared: Arc<Shared>, stop: CancellationToken) {
    let rounds = async {
        loop {
            shared.audit_wanted.notified().await;
            if let Err(cause) = round(&shared).await {
                warn!(target: "pintracker", "comparing the daemon's pins with the pinset: {cause}; it goes on later");
            }
        }
    };
    stop.run_until_cancelled(rounds).await;
}

/// Compares what is left of the pinset.
pub(super) async fn round(shared: &Arc<Shared>) -> Result<(), Error> {
    let tracker = Tracker { shared: Arc::clone(shared) };
    let place = kv::read(&*shared.kv, |view| Ok(view.get(Table::Meta, PLACE)?.map(<[u8]>::to_vec)));
    let mut after = place.map_err(|cause: store::Error| Error::State(cause.into()))?.map(Cursor::from_bytes);
    let (mut saved_at, mut n_lost) = (Instant::now(), 0);
    loop {
        let (pins, next) = verify::page(shared, after.clone(), N_PER_PAGE).await?;
        let began = Instant::now();
        let lost = tracker.compare(&pins).await;
        if lost.is_err() {
            save(shared, after).await;
        }
        n_lost += lost?;
        after = next;
        if after.is_none() {
            save(shared, None).await;
            info!(target: "pintracker", "compared the pinset with the daemon: {n_lost} pins were lost");
            return Ok(());
        }
        if saved_at.elapsed() >= SAVE_EVERY {
            save(shared, after.clone()).await;
            saved_at = Instant::now();
        }
        tokio::time::sleep((began.elapsed() * RESTS).max(MIN_PAUSE)).await;
    }
}

/// Notes how far a round is; `None` is its end.
async fn save(shared: &Arc<Shared>, place: Option<Cursor>) {
    let kv = Arc::clone(&shared.kv);
    let saved = tokio::task::spawn_blocking(move || {
        kv::write(&*kv, |t| match &place {
            Some(place) => t.put(Table::Meta, PLACE, place.as_bytes()),
            None => t.delete(Table::Meta, PLACE).map(drop),
        })
    });
    if let Ok(Err(cause)) = saved.await {
        warn!(target: "pintracker", "noting how far the comparison with the daemon is: {cause}");
    }
}

impl Tracker {
    /// Whether the pinset is too large to be compared at once. A cluster in place of the daemon knows more than that it
    /// holds a pin, so it is always asked for all.
    pub(super) fn is_compared_by_parts(&self) -> bool {
        !self.shared.ipfs.is_cluster() && self.shared.pinset.len().is_ok_and(|n_pins| n_pins > N_AT_ONCE)
    }

    /// Pins again what the daemon has lost of these; returns how many those were.
    pub(super) async fn compare(&self, pins: &[Pin]) -> Result<usize, Error> {
        let lost = self.lost_among(pins).await?;
        for cid in &lost {
            self.retry(cid, TrackerStatus::UNEXPECTEDLY_UNPINNED).await?;
        }
        Ok(lost.len())
    }

    /// Whether a pin was found lost lately, or a sample is not known to be held, as after the loss of the daemon's repository.
    pub(super) async fn suspects_losses(&self) -> bool {
        let sample = async { self.lost_among(&verify::page(&self.shared, None, N_PER_PAGE).await?.0).await };
        self.shared.has_seen_loss.load(Ordering::Relaxed) || !sample.await.is_ok_and(|lost| lost.is_empty())
    }

    async fn lost_among(&self, pins: &[Pin]) -> Result<Vec<Cid>, Error> {
        let shared = &self.shared;
        let mut lost = Vec::new();
        let is_asked =
            |pin: &&Pin| shared.status_by_pin(pin).is_none() && shared.lock().ops.get(&pin.cid).is_none();
        let (direct, recursive): (Vec<&Pin>, Vec<&Pin>) =
            pins.iter().filter(is_asked).partition(|pin| pin.max_depth == 0);
        for (pins, depth) in [(direct, 0), (recursive, -1)] {
            let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
            if shared.ipfs.holds_all(&cids, depth).await.map_err(Error::Listing)? {
                continue;
            }
            for cid in cids {
                let (held, _) = shared.ipfs.pin_state(&cid, depth).await.map_err(Error::Listing)?;
                if held.to_tracker_status() == TrackerStatus::UNPINNED {
                    shared.has_seen_loss.store(true, Ordering::Relaxed);
                    lost.push(cid);
                }
            }
        }
        Ok(lost)
    }
}
