//! Remembers the replicas that a check has found damaged, and heals them.
//!
//! A *damage mark* is stored apart from the outbox row, which every write of the pin resets. Only a
//! successful verification removes it. It even outlives an unpin, because the bad blocks may.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin};
use futures::FutureExt as _;
use kubo::{Probed, Progress, Verified};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::retry::Failure;
use super::scrub::{self, Pace};
use super::{Error, Shared};

/// The additional pause after each search for corrupt blocks that has removed none.
const FRUITLESS_BACKOFF: Policy = Policy::new(Duration::from_mins(1), Duration::from_hours(24));

/// Interval at which a search that waits for a failed disk looks whether it works again.
const STORAGE_POLL_EVERY: Duration = Duration::from_secs(15);

/// Number of pins that are read from the pinset at a time, and the pause after a pass over all.
const ROOTS_PER_PAGE: usize = 256;
const ROOTS_PAUSE: Duration = Duration::from_mins(5);

/// The status of a marked pin whose last error has been forgotten.
const FOUND_EARLIER: &str = "an earlier check has found damage that is not repaired yet";

impl Shared {
    /// Records that the daemon has reported damage with `message`, and starts the repair.
    pub(super) fn on_damage_found(&self, cid: Cid, message: String) {
        self.on_bad_read(&message);
        // A lower cluster remembers its own damage.
        let is_marked = self.on_damaged(cid, Failure::damaged(message)) && !self.ipfs.is_cluster();
        if is_marked {
            self.outbox.set_damaged(&cid, true);
        }
    }

    /// Starts a search for corrupt blocks if `message` says that Kubo has some. The other daemons
    /// remove theirs.
    fn on_bad_read(&self, message: &str) {
        if kubo::means_corruption(message) && !self.ipfs.is_embedded() && !self.ipfs.is_cluster() {
            self.corruption_found.notify_one();
        }
    }

    /// Fetches what a damaged replica lacks, and removes its mark if it is then whole.
    pub(super) async fn heal(&self, pin: &Pin, progress: &Progress) -> Result<(), kubo::Error> {
        let message = match self.ipfs.refetch(pin, progress).await {
            Ok(Verified::Damaged(message)) => message,
            Ok(Verified::NotPinned) => "the daemon has dropped the pin during its repair".into(),
            Ok(Verified::Whole) => {
                self.outbox.set_damaged(&pin.cid, false);
                return Ok(());
            }
            Err(cause) => return Err(cause),
        };

        self.on_bad_read(&message);
        Err(kubo::Error::Reply(message))
    }

    /// Returns the failure of a pin that has succeeded although it has a damage mark.
    pub(super) fn unhealed(&self, cid: &Cid) -> Option<Failure> {
        let is_marked = self.outbox.is_damaged(cid);
        is_marked.then(|| Failure::damaged(FOUND_EARLIER.to_owned()))
    }

    /// Gives an operation to each marked pin that has none, as after a run of an older release.
    pub(super) fn resume_healing(&self) {
        for cid in self.outbox.damaged() {
            if matches!(self.outbox.get(&cid), Ok(None)) {
                self.on_damaged(cid, Failure::damaged(FOUND_EARLIER.to_owned()));
            }
        }
    }

    fn retry_damaged_now(&self) {
        for cid in self.outbox.damaged() {
            self.lock().ops.end_backoff(&cid, Time::now());
        }
        self.next_retry_changed.notify_one();
    }
}

/// Looks for the root of every confirmed pin whenever many blocks may be gone, as after a restore
/// of the disk that has them. That is much faster than reading all replicas, which follows. Never
/// returns.
pub(super) async fn check_roots(shared: Arc<Shared>) {
    loop {
        shared.roots_suspected.notified().await;
        match find_missing_roots(&shared).await {
            Ok(0) => continue,
            Ok(_) => {}
            Err(cause) => warn!(target: "pintracker", "looking for missing blocks: {cause}"),
        }
        sleep(ROOTS_PAUSE).await;
    }
}

/// Verifies each confirmed pin whose root the daemon lacks, and returns the number of damaged ones.
async fn find_missing_roots(shared: &Shared) -> Result<u64, Error> {
    let mut n_missing = 0;
    let mut after = None;
    loop {
        let (pins, next) = scrub::page(shared, after, ROOTS_PER_PAGE).await?;
        for pin in pins.iter().filter(|pin| shared.is_confirmed(pin)) {
            shared.require_storage()?;
            if shared.ipfs.probe_read(&pin.cid).await != Probed::Missing {
                continue;
            }

            // The root of a pin that has just been removed or moved is no loss.
            shared.verify(pin).await?;
            if shared.outbox.is_damaged(&pin.cid) {
                n_missing += 1;
                if n_missing == 1 {
                    shared.suspect_block_loss().await;
                }
            }
        }

        after = next;
        if after.is_none() {
            return Ok(n_missing);
        }
    }
}

/// Has Kubo remove its corrupt blocks whenever some were found. Kubo reads its whole repository for
/// that, so the searches keep to the scrub's budget. Never returns.
pub(super) async fn run(shared: Arc<Shared>, pace: Pace) {
    let mut n_fruitless = 0;
    loop {
        shared.corruption_found.notified().await;
        // Kubo would remove every block that a failed disk cannot read at present.
        while shared.require_storage().is_err() {
            sleep(STORAGE_POLL_EVERY).await;
        }

        let began = Instant::now();
        let removed = remove_corrupt_blocks(&shared).await;
        if let Err(cause) = &removed {
            warn!(target: "pintracker", "cannot remove corrupt blocks: {cause}");
        }
        let mut pause = pace.pause(began.elapsed());

        // A pin that is still corrupt will say so again at its next attempt.
        shared.corruption_found.notified().now_or_never();
        if removed.is_ok_and(|n_removed| n_removed > 0) {
            n_fruitless = 0;
            shared.retry_damaged_now();
        } else {
            pause += FRUITLESS_BACKOFF.delay(n_fruitless);
            n_fruitless = n_fruitless.saturating_add(1);
        }
        sleep(pause).await;
    }
}

/// Returns the number of blocks that Kubo has removed.
async fn remove_corrupt_blocks(shared: &Shared) -> Result<u64, kubo::Error> {
    info!(target: "pintracker", "searching the IPFS repository for corrupt blocks");
    let Some(found) = shared.ipfs.find_corrupt_blocks().await? else {
        return Ok(0);
    };

    // A crash during the removal must not hide that other pins may have these blocks too.
    shared.suspect_block_loss().await;
    let removed = found.remove().await;
    if let Ok(n_removed) = removed {
        info!(target: "pintracker", "the IPFS daemon has removed {n_removed} corrupt blocks");
    }
    removed
}
