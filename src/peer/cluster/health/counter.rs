//! Keeps the census of the pinset up to date in the background, but only while somebody asks for the health summary.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::go::time::Time;
use cluster_compat::types::Cid;
use parking_lot::Mutex;
use state::{Cursor, Pinset};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use super::census::{Census, Counts, KeyRange, PAGE_PINS, Tally};
use super::{COLD_WAIT, WARM_WAIT};

/// The census is dropped if nobody has asked for it for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Interval between passes over the changed ranges if no request arrives.
const PASS_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum interval between two passes, so that frequent requests cannot keep a core busy.
const MIN_PASS_INTERVAL: Duration = Duration::from_millis(100);

/// Number of ranges that a pass counts before it is throttled.
const RANGES_AT_ONCE: u32 = 64;

/// A throttled pass sleeps for this multiple of the time that each range took.
const IDLE_FACTOR: u32 = 3;

/// Largest pinset whose first scan a request waits for.
const MAX_AWAITED_PINS: u64 = 20_000;

/// A census that is in use.
struct Active {
    census: Census,
    started_at: Instant,
    requested_at: Instant,
}

/// Owns the census and the task that updates it.
pub(super) struct PinCounter {
    pinset: Pinset,
    tasks: Tasks,
    /// `None` while nobody is interested. The lock is never held across an await.
    active: Mutex<Option<Active>>,
    requested: Notify,
    pass_ended: watch::Sender<()>,
}

impl PinCounter {
    pub(super) fn new(pinset: Pinset, tasks: Tasks) -> Arc<Self> {
        let (active, requested) = (Mutex::new(None), Notify::new());
        Arc::new(Self { pinset, tasks, active, requested, pass_ended: watch::channel(()).0 })
    }

    /// Records that a pin has changed. `None` means that any pin may have changed.
    pub(super) fn on_change(&self, cid: Option<&Cid>) {
        self.with_census(|census| census.mark(cid, Instant::now()));
    }

    fn with_census<R>(&self, work: impl FnOnce(&mut Census) -> R) -> Option<R> {
        self.active.lock().as_mut().map(|active| work(&mut active.census))
    }

    /// Starts counting if necessary, and waits briefly for the counts to become current.
    pub(super) async fn refresh(self: &Arc<Self>) {
        let is_small = self.pinset.len().is_ok_and(|n_pins| n_pins <= MAX_AWAITED_PINS);
        let (now, mut pass_ended) = (Instant::now(), self.pass_ended.subscribe());
        let deadline = {
            let mut active = self.active.lock();
            let active = active.get_or_insert_with(|| {
                self.tasks.spawn_until_stopped("health census", Arc::clone(self).run());
                Active { census: Census::new(now), started_at: now, requested_at: now }
            });
            active.requested_at = now;
            if active.census.is_current() {
                return;
            }
            let is_cold = is_small && !active.census.covers_pinset();
            (now + WARM_WAIT).max(if is_cold { active.started_at + COLD_WAIT } else { now })
        };
        self.requested.notify_one();
        let _ = timeout_at(deadline, pass_ended.changed()).await;
    }

    pub(super) fn counts(&self) -> Counts {
        self.with_census(|census| census.counts()).unwrap_or_default()
    }

    async fn run(self: Arc<Self>) {
        loop {
            if let Err(cause) = self.run_pass().await {
                warn!(target: "cluster", "counting pins for the health summary: {cause}");
                sleep(PASS_INTERVAL).await;
            }
            self.pass_ended.send_replace(());
            sleep(MIN_PASS_INTERVAL).await;
            let _ = timeout(PASS_INTERVAL, self.requested.notified()).await;
            let unused = self.active.lock().take_if(|active| active.requested_at.elapsed() > IDLE_TIMEOUT);
            if unused.is_some() {
                return;
            }
        }
    }

    async fn run_pass(&self) -> Result<(), state::Error> {
        self.with_census(Census::begin_pass);
        let mut n_ranges = 0;
        while let Some(range) = self.with_census(|census| census.next_range()).flatten() {
            let (pinset, began) = (self.pinset.clone(), Instant::now());
            let tally = tokio::task::spawn_blocking(move || count(&pinset, range)).await;
            let tally = tally.map_err(|cause| state::Error::Aborted(cause.to_string()))??;
            self.with_census(|census| census.apply(tally));
            n_ranges += 1;
            if n_ranges > RANGES_AT_ONCE {
                sleep((began.elapsed() * IDLE_FACTOR).min(PASS_INTERVAL)).await;
            }
        }
        Ok(())
    }
}

/// Counts the pins of one range. Performs blocking I/O.
fn count(pinset: &Pinset, range: KeyRange) -> Result<Tally, state::Error> {
    let after = (!range.start.is_empty()).then(|| Cursor::from_bytes(range.start.clone().into_bytes()));
    let (page, _) = pinset.page(after, PAGE_PINS)?;
    Ok(range.tally(&page, Time::now()))
}
