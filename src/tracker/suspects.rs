//! Reads the replicas whose pins in Kubo are a poor sign of intact blocks.
//!
//! - Kubo does not sync its blocks, so a power cut can empty those of the latest pins. An empty
//!   block is a valid DAG node without links, and a garbage collection deletes all below it.
//! - `pin/update` does not look at the blocks that the new pin shares with a damaged one.
//!
//! The check after a restart goes by the dates of the pins, so it misses an older pin that has just
//! been moved or has taken long to fetch. New uploads are not read back: Kubo does not say which
//! blocks it already had, so that would cost as much as a scrub.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::Pin;
use cluster_types::go::time::Time;
use kubo::{Progress, Verified};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::sleep;
use tracing::warn;

use super::scrub::{self, Pace};
use super::{Shared, Tracker, Unprotected};

/// A pin is read after a restart if it was made at most this long before the last confirmation.
/// That allows for its download, and for the half minute that a write may stay in the page cache.
const RECENT_FOR: Duration = Duration::from_mins(5);

/// How long that check lets a restarted peer catch up first, unless a collection waits for it.
const CHECK_DELAY: Duration = Duration::from_mins(1);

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
        recent.added.notify_one();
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
                if timestamps.contains(&pin.timestamp.unix())
                    && self.status_by_pin(&pin).is_none()
                    && let Some(message) = self.find_damage(&pin).await?
                {
                    self.on_damage_found(pin.cid, message);
                }
            }

            after = next;
            if after.is_none() {
                break;
            }
        }

        recent.unread.lock().take_if(|unread| *unread == timestamps);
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

/// Reads the latest pins after each restart. A collection repeats a check that has failed. Never
/// returns.
pub(super) async fn run(shared: Arc<Shared>) {
    loop {
        shared.recent_pins.added.notified().await;
        sleep(CHECK_DELAY).await;

        if let Err(cause) = shared.read_recent_pins().await {
            warn!(target: "pintracker", "checking the latest pins after a restart: {cause}");
        }
    }
}
