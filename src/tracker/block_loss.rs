//! Finds the pins that are affected when the daemon has lost blocks of unknown pins.
//!
//! Kubo names the corrupt blocks that it removes, but not their pins. A restored disk names
//! nothing. So this peer reads all of its replicas at once, and reports a gap until it has. The
//! progress is stored, so that a restart neither forgets the doubt nor repeats the work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_types::Pin;
use state::Cursor;
use store::{Kv, Table, kv, meta};
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::{Shared, scrub};

/// What the peer reports instead of a complete list of its unconfirmed pins.
pub(super) const GAP: &str = "its IPFS daemon has lost blocks, so all its pins are being read";

/// Number of pins that are read between two saves of the progress.
const N_PER_PAGE: usize = 64;

/// Delay before a retry if the pinset or a replica could not be read.
const FAILURE_PAUSE: Duration = Duration::from_secs(15);

/// Whether blocks were lost since all replicas were last read.
pub(super) struct BlockLoss {
    /// Number of losses since the start, including one that the last run has left unchecked.
    n_suspected: AtomicU64,
    /// The value that `n_suspected` had when the last complete check began.
    n_checked: AtomicU64,
    suspected: Notify,
    /// Where the check of the last run was interrupted.
    resume_after: Option<Cursor>,
}

impl BlockLoss {
    /// Reads the progress of an interrupted check. Performs blocking I/O.
    pub(super) fn load(db: &dyn Kv) -> Self {
        let stored = kv::read(db, |view| {
            let row = view.get(Table::Meta, meta::TRACKER_BLOCK_LOSS)?;
            Ok::<_, store::Error>(row.map(<[u8]>::to_vec))
        });
        let stored = stored.unwrap_or_else(|cause| {
            error!(target: "pintracker", "reading whether blocks were lost: {cause}");
            Some(Vec::new())
        });

        Self {
            n_suspected: AtomicU64::new(u64::from(stored.is_some())),
            n_checked: AtomicU64::new(0),
            suspected: Notify::new(),
            resume_after: stored.filter(|key| !key.is_empty()).map(Cursor::from_bytes),
        }
    }

    /// Returns whether a confirmed replica may lack a block that is known to be lost.
    pub(super) fn is_unchecked(&self) -> bool {
        self.n_checked.load(Ordering::SeqCst) < self.latest()
    }

    fn latest(&self) -> u64 {
        self.n_suspected.load(Ordering::SeqCst)
    }
}

impl Shared {
    /// Records that any replica may lack blocks, and starts the check from the first pin.
    pub(super) async fn suspect_block_loss(&self) {
        self.block_loss.n_suspected.fetch_add(1, Ordering::SeqCst);
        self.block_loss.suspected.notify_one();

        let written = self.write(|t| t.put(Table::Meta, meta::TRACKER_BLOCK_LOSS, &[]));
        if let Err(cause) = written.await {
            warn!(target: "pintracker", "recording that blocks were lost: {cause}");
        }
    }
}

/// Reads all replicas after each loss. Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    let state = &shared.block_loss;
    if state.is_unchecked() {
        check_replicas(&shared, 1, state.resume_after.clone()).await;
    }

    loop {
        while state.is_unchecked() {
            check_replicas(&shared, state.latest(), None).await;
        }
        state.suspected.notified().await;
    }
}

/// Reads the replicas that follow `after` for the loss with the given number. A newer loss ends the
/// check.
async fn check_replicas(shared: &Arc<Shared>, loss: u64, mut after: Option<Cursor>) {
    let state = &shared.block_loss;
    while state.latest() == loss {
        let (pins, next) = match scrub::page(shared, after.clone(), N_PER_PAGE).await {
            Ok(page) => page,
            Err(cause) => {
                error!(target: "pintracker", "looking for lost blocks: {cause}");
                sleep(FAILURE_PAUSE).await;
                continue;
            }
        };
        for pin in &pins {
            check_replica(shared, pin).await;
        }

        after = next;
        save_progress(shared, loss, after.clone()).await;
        if after.is_none() {
            info!(target: "pintracker", "all pins have been read after a loss of blocks");
            state.n_checked.store(loss, Ordering::SeqCst);
            return;
        }
    }
}

/// Reads one replica until the daemon gives a result, and marks the replica if it is damaged.
async fn check_replica(shared: &Shared, pin: &Pin) {
    let cid = pin.cid;
    if shared.status_by_pin(pin).is_some() {
        return;
    }

    while !shared.outbox.is_damaged(&cid) {
        match shared.find_damage(pin).await {
            Ok(Some(message)) => return shared.on_damage_found(cid, message),
            Ok(None) => return,
            Err(cause) => warn!(target: "pintracker", %cid, "looking for lost blocks: {cause}"),
        }
        sleep(FAILURE_PAUSE).await;
    }
}

/// Stores where the check continues, or deletes that record if there is no `next` page.
async fn save_progress(shared: &Arc<Shared>, loss: u64, next: Option<Cursor>) {
    let writer = Arc::clone(shared);
    let written = shared.write(move |t| {
        // The record of a newer loss must stay.
        if writer.block_loss.latest() != loss {
            return Ok(());
        }

        match &next {
            Some(next) => t.put(Table::Meta, meta::TRACKER_BLOCK_LOSS, next.as_bytes()),
            None => t.delete(Table::Meta, meta::TRACKER_BLOCK_LOSS).map(drop),
        }
    });

    if let Err(cause) = written.await {
        warn!(target: "pintracker", "noting how far the search for lost blocks is: {cause}");
    }
}
