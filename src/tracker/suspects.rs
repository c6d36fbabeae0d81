//! Reads the replicas whose pins in Kubo are a poor sign of intact blocks.
//!
//! - Kubo does not sync its blocks. If the peer cannot reach their disk, a power cut can empty
//!   those of the latest pins. An empty block is a valid DAG node without links, and a garbage
//!   collection deletes all below it.
//! - `pin/update` does not look at the blocks that the new pin shares with a damaged one.
//!
//! The check after a restart goes by the dates of the pins, and by the record of
//! [late downloads](super::late_downloads). New uploads are not read back: Kubo does not say which
//! blocks it already had, so that would cost as much as a scrub.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin};
use kubo::{Disconnection, Progress, Synced, Verified};
use parking_lot::Mutex;
use store::kv;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::scrub::{self, Pace};
use super::{Shared, Tracker, Unprotected, late_downloads};

/// A pin is read after a restart if it was made at most this long before the last confirmation.
/// That allows for its download, and for the half minute that a write may stay in the page cache.
const RECENT_FOR: Duration = Duration::from_mins(5);

/// A download that ends this long after the date of its pin is recorded, because that check could
/// miss it.
const LATE_AFTER: Duration = Duration::from_mins(4);

/// How long that check lets a restarted peer catch up first, unless a collection waits for it.
const CHECK_DELAY: Duration = Duration::from_mins(1);

/// The pause before a check that has failed is repeated, unless the daemon restarts.
const RETRY_AFTER: Duration = Duration::from_mins(10);

/// Number of pins that are read from the pinset at a time.
const N_PER_PAGE: usize = 256;

/// The pins from just before a restart of this peer or of its daemon.
pub(super) struct RecentPins {
    /// False if the operator has turned scrubbing off.
    is_enabled: bool,
    /// The timestamps of the pins that have not been read yet, in Unix seconds. No other lock is
    /// taken while this one is held.
    unread: Mutex<Option<RangeInclusive<i64>>>,
    /// Makes a collection wait for the running check.
    reading: Semaphore,
    added: Notify,
}

impl RecentPins {
    pub(super) fn new(pace: Pace) -> Self {
        Self {
            is_enabled: !pace.interval.is_zero() && !pace.budget.is_zero(),
            unread: Mutex::default(),
            reading: Semaphore::new(1),
            added: Notify::new(),
        }
    }
}

impl Tracker {
    /// Schedules a check of the latest pins, because the daemon may have been through a power cut.
    pub(super) fn on_restart(&self) {
        self.shared.ipfs.forget_block_storage();
        self.on_outage();
        self.shared.recent_pins.added.notify_one();
    }

    /// Notes which pins are the latest now, because further ones may be confirmed before the
    /// daemon's return is noticed.
    pub(super) fn on_outage(&self) {
        let recent = &self.shared.recent_pins;
        let confirmed_at = Duration::from_nanos(self.progress());
        if !recent.is_enabled || confirmed_at.is_zero() {
            return;
        }

        let since = confirmed_at
            .saturating_sub(RECENT_FOR)
            .as_secs()
            .cast_signed();
        // The clock may have been reset by the power cut.
        let until = Time::now().unix().max(confirmed_at.as_secs().cast_signed());

        let mut unread = recent.unread.lock();
        let since = unread.as_ref().map_or(since, |earlier| *earlier.start());
        *unread = Some(since..=until);
    }

    /// Returns the recursive pins of which Kubo is known to store a corrupt block. The pins from
    /// just before a restart are read first.
    pub async fn corrupt_replicas(&self) -> Result<Vec<Pin>, Unprotected> {
        let shared = &self.shared;
        if !shared.has_kubo() {
            return Ok(Vec::new());
        }
        shared.read_recent_pins().await?;

        // Kubo's collector notices a missing DAG node by itself.
        let mut corrupt = Vec::new();
        for cid in shared.outbox.damaged() {
            if let Some(pin) = shared.pinset.get(&cid)?
                && pin.max_depth != 0
                && let Some(message) = shared.find_damage(&pin).await?
                && kubo::means_corruption(&message)
            {
                corrupt.push(pin);
            }
        }
        Ok(corrupt)
    }

    /// Fails if the daemon's pin stands for a DAG with known damage that cannot be repaired now.
    pub async fn require_repaired(&self, pin: &Pin, is_offline: bool) -> Result<(), kubo::Error> {
        let shared = &self.shared;
        if !shared.outbox.is_damaged(&pin.cid) && !shared.updates_damaged_pin(pin) {
            return Ok(());
        }

        if !is_offline {
            return shared.ipfs.repair(pin, &Progress::default()).await;
        }
        match shared.find_damage(pin).await? {
            Some(message) => Err(kubo::Error::Reply(message)),
            None => Ok(()),
        }
    }
}

impl Shared {
    /// Returns whether a pin is an update of one whose local replica was found damaged.
    pub(super) fn updates_damaged_pin(&self, pin: &Pin) -> bool {
        let source = pin.options.pin_update;
        source.is_some_and(|source| self.outbox.is_damaged(&source))
    }

    /// Returns whether such an update must be read before it is confirmed.
    pub(super) fn may_inherit_damage(&self, pin: &Pin) -> bool {
        self.updates_damaged_pin(pin) && !self.awaits_reconfirmation(&pin.cid)
    }

    /// Writes the blocks of a pin to disk before its replica is confirmed. If that disk may be out
    /// of reach, makes sure that the check after a restart finds the pin.
    pub(super) async fn make_durable(
        &self,
        pin: &Pin,
        progress: &Progress,
        is_repaired: bool,
    ) -> Result<(), kubo::Error> {
        if !self.needs_sync(&pin.cid) {
            return Ok(());
        }

        // A sync reports no progress, and must not pass for a stalled download.
        progress.has_begun.store(true, Ordering::Relaxed);
        let has_fetched = progress.n_blocks.swap(0, Ordering::Relaxed) > 0 || is_repaired;
        let synced = self.ipfs.sync_blocks().await?;

        let now = Time::now().unix();
        let is_late = now.abs_diff(pin.timestamp.unix()) >= LATE_AFTER.as_secs();
        if synced == Synced::Possibly && is_late && has_fetched && self.recent_pins.is_enabled {
            let recorded = self.record_late_download(pin, now).await;
            recorded.map_err(|cause| kubo::Error::Journal(cause.to_string()))?;
        }
        Ok(())
    }

    async fn record_late_download(&self, pin: &Pin, now: i64) -> Result<(), state::Error> {
        let cid = pin.cid;
        let is_check_due = self.recent_pins.unread.lock().is_some();
        self.write(move |t| {
            if !is_check_due {
                late_downloads::prune(t, now - RECENT_FOR.as_secs().cast_signed())?;
            }
            late_downloads::record(t, &cid, now)
        })
        .await
    }

    /// Returns whether the daemon may keep the blocks of a pin only in memory.
    pub(super) fn needs_sync(&self, cid: &Cid) -> bool {
        self.has_kubo() && !kubo::is_inline_leaf(cid)
    }

    fn has_kubo(&self) -> bool {
        !self.ipfs.is_embedded() && !self.ipfs.is_cluster()
    }

    async fn read_recent_pins(&self) -> Result<(), Unprotected> {
        let recent = &self.recent_pins;
        let _reading = recent.reading.acquire().await;
        let Some(timestamps) = recent.unread.lock().clone() else {
            return Ok(());
        };

        let mut after = None;
        while self.has_kubo() {
            let (pins, next) = scrub::page(self, after, N_PER_PAGE).await?;
            for pin in pins {
                if timestamps.contains(&pin.timestamp.unix()) {
                    self.read_suspect(&pin).await?;
                }
            }

            after = next;
            if after.is_none() {
                break;
            }
        }

        if self.has_kubo() {
            self.read_late_downloads().await?;
        }

        recent.unread.lock().take_if(|unread| *unread == timestamps);
        Ok(())
    }

    async fn read_late_downloads(&self) -> Result<(), Unprotected> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let rows = kv::read(&*self.kv, |view| {
                late_downloads::page(view, after.as_deref())
            });
            let mut rows = rows.map_err(state::Error::from)?;

            for row in &rows {
                if let Some(cid) = late_downloads::cid_of(row)
                    && let Some(pin) = self.pinset.get(&cid)?
                {
                    self.read_suspect(&pin).await?;
                }
            }

            after = rows.pop();
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn read_suspect(&self, pin: &Pin) -> Result<(), kubo::Error> {
        if self.status_by_pin(pin).is_none()
            && let Some(message) = self.find_damage(pin).await?
        {
            self.on_damage_found(pin.cid, message);
        }
        Ok(())
    }

    /// Reads a replica, and returns what is wrong with it.
    pub(super) async fn find_damage(&self, pin: &Pin) -> Result<Option<String>, kubo::Error> {
        self.require_storage()?;
        if self.ipfs.has_whole_leaf(pin.cid).await {
            return Ok(None);
        }

        match self.ipfs.verify_hashes(pin).await {
            Ok(Verified::Damaged(message)) => Ok(Some(message)),
            Ok(Verified::Whole | Verified::NotPinned) => Ok(None),
            // Such a daemon could otherwise never collect.
            Err(cause) if cause.is_unverifiable() || self.ipfs.is_cluster() => Ok(None),
            Err(cause) => Err(cause),
        }
    }
}

/// Reads the latest pins after each restart. Never returns.
pub(super) async fn run(shared: Arc<Shared>) {
    let caught_up_at = Instant::now() + CHECK_DELAY;
    loop {
        shared.recent_pins.added.notified().await;
        sleep_until(caught_up_at).await;

        while let Err(cause) = shared.read_recent_pins().await {
            warn!(
                target: "pintracker",
                routine = true,
                "checking the latest pins after a restart: {cause}"
            );
            tokio::select! {
                biased;
                () = shared.recent_pins.added.notified() => {}
                () = sleep(RETRY_AFTER) => {}
            }
        }
    }
}

/// Notices the restarts of a daemon whose disk may be out of reach, however short they are. Never
/// returns.
pub(super) async fn watch_restarts(shared: Arc<Shared>) {
    let tracker = Tracker { shared };
    loop {
        if tracker.shared.ipfs.wait_for_disconnection().await == Disconnection::Broken {
            tracker.on_restart();
        }

        // If the daemon does not respond, its return counts as a restart.
        let _ = tracker.identify_daemon().await;
    }
}
