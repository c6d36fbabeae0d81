//! Keeps the census of the pinset up to date in the background, but only while somebody asks for
//! the health summary.
//!
//! One task scans the pinset once, and then reads only the pins that are written.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use base::task::{Tasks, spawn_blocking};
use cluster_types::Cid;
use cluster_types::go::time::Time;
use parking_lot::Mutex;
use state::Pinset;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use super::census::{Allocation, Census, Counts};
use super::{COLD_WAIT, WARM_WAIT};

/// The census is dropped if nobody has asked for it for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval between passes over the written pins if no request arrives.
const PASS_INTERVAL: Duration = Duration::from_secs(10);
/// Number of pins that a scan reads at a time.
const PAGE_PINS: usize = 512;
/// Number of pages that a scan reads before it is throttled.
const PAGES_AT_ONCE: u32 = 64;
/// A throttled scan sleeps for this multiple of the time that each page took.
const IDLE_FACTOR: u32 = 3;
/// A scan that only finds examples waits for this multiple of the duration of the last scan.
const RESCAN_FACTOR: u32 = 100;
/// Number of written pins at which a pass starts without a request.
const EAGER_WRITES: usize = 1024;
/// Maximum number of written pins that wait for a pass. Above it, the pinset is counted from the
/// start.
const MAX_WRITES: usize = 100_000;
/// Largest pinset whose first scan a request waits for.
const MAX_AWAITED_PINS: u64 = 20_000;

/// A census that is in use.
struct Active {
    census: Census,
    /// The pins that were written or removed since they were counted.
    written: HashSet<Cid>,
    /// Whether the pinset may have pins that are neither counted nor in `written`.
    needs_scan: bool,
    /// The time of the oldest write that the census may lack.
    stale_since: Option<Instant>,
    started_at: Instant,
    requested_at: Instant,
}

impl Active {
    /// Creates an empty census for a request at `now`.
    fn new(now: Instant) -> Self {
        Self {
            census: Census::default(),
            written: HashSet::new(),
            needs_scan: true,
            stale_since: Some(now),
            started_at: now,
            requested_at: now,
        }
    }

    /// Discards the counts, so that the pinset is counted from the start.
    fn restart(&mut self) {
        self.census = Census::default();
        self.needs_scan = true;
    }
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
        Arc::new(Self {
            pinset,
            tasks,
            active: Mutex::new(None),
            requested: Notify::new(),
            pass_ended: watch::channel(()).0,
        })
    }

    /// Records that a pin has changed. `None` means that any number of pins have been added.
    pub(super) fn on_change(&self, cid: Option<&Cid>) {
        self.with_active(|active| {
            active.stale_since.get_or_insert_with(Instant::now);
            match cid {
                None => active.needs_scan = true,
                Some(cid) if active.written.len() < MAX_WRITES => {
                    active.written.insert(*cid);
                }
                Some(_) => {}
            }

            if active.written.len() == EAGER_WRITES {
                self.requested.notify_one();
            }
        });
    }

    fn with_active<R>(&self, work: impl FnOnce(&mut Active) -> R) -> Option<R> {
        self.active.lock().as_mut().map(work)
    }

    /// Starts counting if necessary, and waits briefly for the counts to become current.
    pub(super) async fn refresh(self: &Arc<Self>) {
        let is_small = self
            .pinset
            .len()
            .is_ok_and(|n_pins| n_pins <= MAX_AWAITED_PINS);
        let now = Instant::now();
        let mut pass_ended = self.pass_ended.subscribe();

        let deadline = {
            let mut active = self.active.lock();
            let active = active.get_or_insert_with(|| {
                self.tasks
                    .spawn_until_stopped("health census", Arc::clone(self).run());
                Active::new(now)
            });
            active.requested_at = now;
            if active.stale_since.is_none() {
                return;
            }

            let is_cold = is_small && !active.census.covers_pinset;
            if is_cold {
                (now + WARM_WAIT).max(active.started_at + COLD_WAIT)
            } else {
                now + WARM_WAIT
            }
        };

        self.requested.notify_one();
        let _ = timeout_at(deadline, pass_ended.changed()).await;
    }

    /// Returns the counts, and how far they lag behind the pinset.
    pub(super) fn counts(&self) -> (Counts, Duration) {
        let counts = self.with_active(|active| {
            let counts = active.census.counts();
            let age = active.stale_since.map(|since| since.elapsed());
            (counts, age.unwrap_or_default())
        });
        counts.unwrap_or_default()
    }

    async fn run(self: Arc<Self>) {
        let mut rescan_at = Instant::now();
        loop {
            if let Err(cause) = self.run_pass(&mut rescan_at).await {
                warn!(target: "cluster", "counting pins for the health summary: {cause}");
                self.with_active(Active::restart);
                sleep(PASS_INTERVAL).await;
            }

            self.pass_ended.send_replace(());
            let _ = timeout(PASS_INTERVAL, self.requested.notified()).await;

            let unused = self
                .active
                .lock()
                .take_if(|active| active.requested_at.elapsed() > IDLE_TIMEOUT);
            if unused.is_some() {
                return;
            }
        }
    }

    async fn run_pass(self: &Arc<Self>, rescan_at: &mut Instant) -> Result<(), state::Error> {
        let began = Instant::now();
        self.count_writes().await?;

        let is_scan_due = self
            .with_active(|active| {
                let needs_scan = std::mem::take(&mut active.needs_scan);
                needs_scan || (began >= *rescan_at && active.census.wants_scan())
            })
            .unwrap_or(false);
        if is_scan_due {
            self.scan().await?;
            *rescan_at = Instant::now() + PASS_INTERVAL.max(began.elapsed() * RESCAN_FACTOR);
        }

        self.with_active(|active| {
            active.census.covers_pinset |= is_scan_due && !active.needs_scan;
            let is_stale = active.needs_scan || !active.written.is_empty();
            active.stale_since = is_stale.then_some(began);
        });
        Ok(())
    }

    async fn scan(self: &Arc<Self>) -> Result<(), state::Error> {
        let mut after = None;
        let mut n_pages = 0;
        loop {
            let began = Instant::now();
            after = self
                .read(move |counter| {
                    let (page, next) = counter.pinset.page(after, PAGE_PINS)?;
                    let now = Time::now();
                    counter.with_active(|active| {
                        for pin in &page {
                            active.census.set(pin.cid, Allocation::of(pin, now));
                        }
                    });
                    Ok(next)
                })
                .await?;

            self.count_writes().await?;
            if after.is_none() {
                return Ok(());
            }

            n_pages += 1;
            if n_pages > PAGES_AT_ONCE {
                sleep((began.elapsed() * IDLE_FACTOR).min(PASS_INTERVAL)).await;
            }
        }
    }

    /// Moves each written pin to the group that it belongs to now.
    async fn count_writes(self: &Arc<Self>) -> Result<(), state::Error> {
        let written = self
            .with_active(|active| std::mem::take(&mut active.written))
            .unwrap_or_default();
        if written.is_empty() {
            return Ok(());
        }
        if written.len() >= MAX_WRITES {
            self.with_active(Active::restart);
            return Ok(());
        }

        self.read(move |counter| {
            let now = Time::now();
            for cid in written {
                let pin = counter.pinset.get(&cid)?;
                let allocation = pin.and_then(|pin| Allocation::of(&pin, now));
                counter.with_active(|active| active.census.set(cid, allocation));
            }
            Ok(())
        })
        .await
    }

    async fn read<R: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Self) -> Result<R, state::Error> + Send + 'static,
    ) -> Result<R, state::Error> {
        let counter = Arc::clone(self);
        let read = spawn_blocking(move || job(&counter)).await;
        read.map_err(|cause| state::Error::Aborted(cause.to_string()))?
    }
}
