//! Withdraws all of this peer's confirmations if its IPFS daemon may have lost pins.
//!
//! The signs are another daemon ID, a lost pin in a small sample of the pinset, and a lost pin that
//! a status query has come across. The confirmations stay withdrawn until the whole pinset has been
//! compared with the daemon. The ID is stored only after that, so a restart in between changes
//! nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_types::{PeerId, Pin};
use parking_lot::Mutex;
use state::Cursor;
use store::{Kv, Table, kv, meta};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{error, warn};

use super::{Error, Shared, Tracker, reconcile, scrub};

/// Interval between two samples if nobody asks for this peer's replicas and the daemon seems to
/// have stayed up.
const SAMPLE_EVERY: Duration = Duration::from_secs(60);
/// Number of pins that a sample should have.
const SAMPLE_PINS: usize = 8;
/// The pinset is searched for a sample in pages of this size, and for at most this many pages.
const PAGE_PINS: usize = 32;
const MAX_PAGES: usize = 64;
/// How long a report waits for the comparison with the daemon, which is enough for a small pinset.
const COMPARISON_WAIT: Duration = Duration::from_millis(250);

/// Counts how often the confirmations have been withdrawn.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Withdrawals {
    pub(super) n_begun: u64,
    /// The value that `n_begun` had when the last complete comparison started.
    n_compared: u64,
}

impl Withdrawals {
    pub(super) const fn is_active(self) -> bool {
        self.n_compared < self.n_begun
    }
}

#[derive(Default)]
struct Observed {
    /// The daemon that has confirmed the replicas, as stored.
    confirmed_by: Option<PeerId>,
    /// The daemon that responded last.
    id: Option<PeerId>,
    is_down: bool,
}

/// What the tracker has seen of its daemon.
pub(super) struct DaemonWatch {
    /// The lock is never held across an await.
    observed: Mutex<Observed>,
    withdrawals: watch::Sender<Withdrawals>,
    check_due: Notify,
    /// Where the next sample starts, in the search for lost pins and for the storage probe.
    loss_cursor: Mutex<Option<Cursor>>,
    pub(super) probe_cursor: Mutex<Option<Cursor>>,
}

impl DaemonWatch {
    /// Reads the stored daemon ID. Performs blocking I/O.
    pub(super) fn load(db: &dyn Kv) -> Self {
        let stored = kv::read(db, |view| {
            let id = view.get(Table::Meta, meta::TRACKER_DAEMON)?;
            Ok::<_, store::Error>(id.and_then(|id| PeerId::from_bytes(id).ok()))
        });
        let confirmed_by = stored.unwrap_or_else(|cause| {
            error!(target: "pintracker", "reading the ID of the IPFS daemon: {cause}");
            None
        });

        Self {
            observed: Mutex::new(Observed {
                confirmed_by,
                ..Observed::default()
            }),
            withdrawals: watch::Sender::default(),
            check_due: Notify::new(),
            loss_cursor: Mutex::default(),
            probe_cursor: Mutex::default(),
        }
    }

    pub(super) fn withdrawals(&self) -> Withdrawals {
        *self.withdrawals.borrow()
    }

    pub(super) fn withdraw(&self) {
        self.withdrawals
            .send_modify(|withdrawals| withdrawals.n_begun += 1);
        self.check_due.notify_one();
    }
}

impl Tracker {
    /// Tells the tracker which daemon has just responded to `id`, or that none has.
    pub fn on_daemon_id(&self, id: Option<PeerId>) {
        let watch = &self.shared.daemon_watch;
        let mut observed = watch.observed.lock();
        let was_down = std::mem::replace(&mut observed.is_down, id.is_none());
        if was_down || observed.id != id {
            self.shared.loss_signs.record();
        }
        let Some(id) = id else {
            return self.on_outage();
        };
        if was_down {
            self.on_restart();
        }

        match observed.id.replace(id).or(observed.confirmed_by) {
            Some(before) if before == id && was_down => watch.check_due.notify_one(),
            Some(before) if before == id => {}
            Some(before) => {
                warn!(
                    target: "pintracker",
                    "the ID of the IPFS daemon has changed from {before} to {id}: checking all pins"
                );
                watch.withdraw();
            }
            None => watch.withdraw(),
        }
    }

    /// Asks the daemon for its ID, and notes the response.
    pub async fn identify_daemon(&self) -> Result<Option<PeerId>, kubo::Error> {
        let id = self.shared.ipfs.id().await.map(|daemon| daemon.id);
        self.on_daemon_id(id.as_ref().ok().copied().flatten());
        id
    }

    /// Returns the ID with which the daemon responded last. The daemon is asked only if none is
    /// known.
    pub async fn daemon_id(&self) -> Option<PeerId> {
        let known = self.shared.daemon_watch.observed.lock().id;
        match known {
            Some(id) => Some(id),
            None => self.identify_daemon().await.ok().flatten(),
        }
    }

    /// Looks for signs that the daemon has lost pins. If there are any, waits briefly for the
    /// comparison.
    pub(super) async fn check_daemon(&self) -> Result<(), Error> {
        let watch = &self.shared.daemon_watch;
        self.identify_daemon().await.map_err(Error::Listing)?;

        if !watch.withdrawals().is_active() && self.suspects_losses().await? {
            watch.withdraw();
        }

        let mut withdrawals = watch.withdrawals.subscribe();
        let _ = timeout(
            COMPARISON_WAIT,
            withdrawals.wait_for(|withdrawals| !withdrawals.is_active()),
        )
        .await;
        Ok(())
    }

    /// Returns whether a loss was seen since the last full comparison, or a sample shows one.
    pub(super) async fn suspects_losses(&self) -> Result<bool, Error> {
        Ok(self.shared.has_seen_loss.load(Ordering::SeqCst) || self.sample_has_losses().await?)
    }

    /// Asks the daemon for the next few confirmed pins.
    async fn sample_has_losses(&self) -> Result<bool, Error> {
        let sample = self
            .next_sample(&self.shared.daemon_watch.loss_cursor)
            .await?;
        Ok(!self.lost_among(&sample).await?.is_empty())
    }

    /// Returns a few confirmed pins after `cursor`, and advances it.
    pub(super) async fn next_sample(
        &self,
        cursor: &Mutex<Option<Cursor>>,
    ) -> Result<Vec<Pin>, Error> {
        let shared = &self.shared;
        let mut sample = Vec::new();
        let mut after = cursor.lock().take();
        let mut may_wrap = after.is_some();
        for _ in 0..MAX_PAGES {
            let (page, next) = scrub::page(shared, after, PAGE_PINS).await?;
            sample.extend(page.into_iter().filter(|pin| shared.is_confirmed(pin)));
            after = next;

            if sample.len() >= SAMPLE_PINS {
                break;
            }
            if after.is_none() {
                if !may_wrap {
                    break;
                }
                may_wrap = false;
            }
        }

        *cursor.lock() = after;
        Ok(sample)
    }
}

/// Samples the pinset from time to time, and compares all of it with the daemon after a withdrawal.
/// Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    let tracker = Tracker {
        shared: Arc::clone(&shared),
    };
    let watch = &shared.daemon_watch;
    loop {
        let _ = timeout(SAMPLE_EVERY, watch.check_due.notified()).await;

        let is_up = {
            let observed = watch.observed.lock();
            observed.id.is_some() && !observed.is_down
        };
        let may_sample = is_up && !watch.withdrawals().is_active();
        if may_sample && matches!(tracker.sample_has_losses().await, Ok(true)) {
            warn!(target: "pintracker", "the IPFS daemon has lost pins: checking all pins");
            watch.withdraw();
        }

        while watch.withdrawals().is_active() {
            if let Err(cause) = compare(&shared).await {
                warn!(
                    target: "pintracker",
                    routine = true,
                    "comparing the daemon's pins with the pinset: {cause}"
                );
                sleep(shared.probe_interval.to_std()).await;
            }
        }
    }
}

/// Finds all lost pins, and ends the withdrawal.
async fn compare(shared: &Arc<Shared>) -> Result<(), Error> {
    let watch = &shared.daemon_watch;
    let n_begun = watch.withdrawals().n_begun;
    let id = watch.observed.lock().id;

    if !shared.pinset.is_empty()? {
        reconcile::requeue_all_lost(shared).await?;
    }

    let confirmed_by = watch.observed.lock().confirmed_by;
    if let Some(id) = id
        && confirmed_by != Some(id)
    {
        shared.outbox.flush().await.map_err(state::Error::from)?;
        shared
            .write(move |t| t.put(Table::Meta, meta::TRACKER_DAEMON, &id.to_bytes()))
            .await?;
        watch.observed.lock().confirmed_by = Some(id);
    }

    watch
        .withdrawals
        .send_modify(|withdrawals| withdrawals.n_compared = n_begun);
    Ok(())
}
