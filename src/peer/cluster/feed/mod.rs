//! What happens in the cluster as this peer sees it, for all who want to follow it.
//!
//! ```text
//!   pinset, tracker, members, alerts ─► record ─► ring ─┬─► readers: each has its own place, the others do not wait for it
//!                                                       └─► disk: some time of it, for those who come back
//! ```
//!
//! Recording an event costs a push; once a moment all that came is encoded, once, and the readers are woken. A reader takes
//! from memory what it has not seen, from the disk what memory has no more, and an event where neither has it. Events
//! of the last second are lost when the peer is killed: the event `started` stands for them.

mod ring;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::api::EventFeed;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Event, EventBatch, EventKind, PeerId, Pin, TrackerStatus};
use futures::{StreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use store::events::Extent;
use store::{Error, Kv, events, kv};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};
use tracker::Tracker;

use self::ring::{Found, Ring};

/// How long events are gathered before readers are woken.
const GATHER: Duration = Duration::from_millis(50);

/// Readers that are woken in a second: while events keep coming, a crowd of readers gets more of them at once, which costs
/// little more than one. The first event after a pause does not wait for that.
const WAKES_PER_SECOND: u32 = 2_000;

/// Longest that an event waits because there are many readers.
const MAX_GATHER: Duration = Duration::from_secs(1);

/// Pause after the store refused a write.
const STORE_PAUSE: Duration = Duration::from_secs(30);

/// How much is kept, and how soon it is written.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// Lines in memory, in bytes.
    memory: usize,
    /// Lines on disk, in bytes.
    disk: u64,
    /// How long events are gathered before they are written.
    write_every: Duration,
}

/// Some 4,000 events in memory and 130,000 on disk.
const LIMITS: Limits = Limits { memory: 1 << 20, disk: 32 << 20, write_every: Duration::from_secs(1) };

/// A log of events. Clones are handles to the same one.
#[derive(Clone)]
pub(super) struct Feed {
    inner: Arc<Inner>,
}

struct Inner {
    kv: Arc<dyn Kv>,
    limits: Limits,
    /// Taken for a push, a look, and once a moment to encode what came; never over an await.
    ring: Mutex<Ring>,
    /// Id of the last event that readers can see.
    newest: watch::Sender<u64>,
    has_news: Notify,
    has_unsaved: Notify,
    /// Bytes on disk; for the writer alone.
    n_disk_bytes: Mutex<u64>,
    stop: CancellationToken,
    /// Ends all readers, before the log itself stops.
    closed: CancellationToken,
}

/// What comes after an event.
enum Next {
    Events {
        batch: Arc<EventBatch>,
        last: u64,
    },
    /// It is kept nowhere any more.
    Lost,
    Nothing,
}

impl Feed {
    /// Goes on with the log on disk.
    pub(super) fn start(kv: Arc<dyn Kv>, tasks: &Tasks) -> Self {
        Self::start_with(kv, tasks, LIMITS)
    }

    fn start_with(kv: Arc<dyn Kv>, tasks: &Tasks, limits: Limits) -> Self {
        let extent = kv::read(&*kv, events::extent).unwrap_or_else(|cause: Error| {
            error!(target: "cluster", "reading the log of events: {cause}");
            Extent::default()
        });
        let ring = Ring::new(extent.last, micros(), limits.memory);
        let stop = tasks.token();
        let inner = Arc::new(Inner {
            kv,
            limits,
            newest: watch::Sender::new(ring.sealed()),
            ring: Mutex::new(ring),
            has_news: Notify::new(),
            has_unsaved: Notify::new(),
            n_disk_bytes: Mutex::new(extent.n_bytes),
            closed: stop.child_token(),
            stop,
        });
        tasks.spawn("events", Arc::clone(&inner).show());
        tasks.spawn("log of events", Arc::clone(&inner).save());
        Self { inner }
    }

    /// Notes what has happened.
    pub(super) fn record(&self, event: Event) {
        self.inner.ring().add(event, micros());
        self.inner.has_news.notify_one();
    }

    /// Ends the streams of all readers, and those that are requested from now on.
    pub(super) fn close(&self) {
        self.inner.closed.cancel();
    }

    /// What happens after the event with an id, or from now on.
    pub(super) async fn follow(&self, after: Option<u64>) -> EventFeed {
        let mut news = self.inner.newest.subscribe();
        let newest = *news.borrow_and_update();
        let is_gone = match after {
            Some(after) => matches!(self.inner.next(after).await, Next::Lost),
            None => false,
        };
        let after = after.filter(|_| !is_gone).unwrap_or(newest);
        let (inner, closed) = (Arc::clone(&self.inner), self.inner.closed.clone());
        let batches = stream::unfold((inner, news, after), |(inner, mut news, after)| async move {
            loop {
                let newest = *news.borrow_and_update();
                let (batch, last) = match inner.next(after).await {
                    Next::Events { batch, last } => (batch, last),
                    Next::Lost => {
                        let missed = Event::mark(EventKind::Missed, newest);
                        (Arc::new(EventBatch::new(vec![missed])), newest)
                    }
                    Next::Nothing => {
                        news.changed().await.ok()?;
                        continue;
                    }
                };
                return Some((batch, (inner, news, last)));
            }
        });
        EventFeed { after, is_gone, batches: batches.take_until(closed.cancelled_owned()).boxed() }
    }

    /// Notes that this peer begins, and from then on what its tracker does.
    pub(super) fn record_from_now_on(&self, tracker: &Tracker, peer: PeerId, name: String) {
        let feed = self.clone();
        feed.record(Event::new(EventKind::Started).of(peer, &name));
        tracker.report_to(Arc::new(move |pin: &Pin, status: TrackerStatus, error: &str| {
            feed.record(Event::state(pin, status, error).of(peer, &name));
        }));
    }
}

impl Inner {
    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock()
    }

    async fn next(self: &Arc<Self>, after: u64) -> Next {
        match self.ring().find(after) {
            Found::Part(part) => return Next::Events { batch: Arc::clone(&part.batch), last: part.last },
            Found::Nothing => return Next::Nothing,
            Found::NotHere => {}
        }
        let inner = Arc::clone(self);
        let read =
            tokio::task::spawn_blocking(move || kv::read(&*inner.kv, |view| events::next(view, after)));
        let chunk = match read.await {
            Ok(Ok(Some(chunk))) if chunk.after <= after => chunk,
            Ok(Ok(_)) | Err(_) => return Next::Lost,
            Ok(Err(cause)) => {
                warn!(target: "cluster", "reading the log of events: {cause}");
                return Next::Lost;
            }
        };
        match EventBatch::from_lines(chunk.lines.into()) {
            Ok(batch) => Next::Events { batch: Arc::new(batch), last: chunk.last },
            Err(cause) => {
                warn!(target: "cluster", "reading the log of events: {cause}");
                Next::Lost
            }
        }
    }

    /// Shows readers what has come, once a moment.
    async fn show(self: Arc<Self>) {
        let mut shown_at = None;
        while self.stop.run_until_cancelled(self.has_news.notified()).await.is_some() {
            let next_at = next_show(Instant::now(), shown_at, self.newest.receiver_count());
            self.stop.run_until_cancelled(tokio::time::sleep_until(next_at)).await;
            self.seal();
            shown_at = Some(Instant::now());
        }
    }

    fn seal(&self) {
        let newest = self.ring().seal();
        let is_news = self.newest.send_if_modified(|known| std::mem::replace(known, newest) != newest);
        if is_news {
            self.has_unsaved.notify_one();
        }
    }

    /// Writes what comes until stopped, and then the rest.
    async fn save(self: Arc<Self>) {
        while self.stop.run_until_cancelled(self.has_unsaved.notified()).await.is_some() {
            self.stop.run_until_cancelled(tokio::time::sleep(self.limits.write_every)).await;
            if !Arc::clone(&self).write().await {
                self.stop.run_until_cancelled(tokio::time::sleep(STORE_PAUSE)).await;
                self.has_unsaved.notify_one();
            }
        }
        self.seal();
        self.write().await;
    }

    /// Writes what there is; false where the store refused it.
    async fn write(self: Arc<Self>) -> bool {
        let written = tokio::task::spawn_blocking(move || {
            let appended = self.append();
            appended
                .inspect_err(|cause| error!(target: "cluster", "writing the log of events: {cause}"))
                .is_ok()
        });
        // a runtime that is shut down writes no more
        written.await.unwrap_or(false)
    }

    /// Writes the events that readers can see, in one transaction. Blocks.
    fn append(&self) -> Result<(), Error> {
        let mut n_disk_bytes = self.n_disk_bytes.lock();
        let (mut n_bytes, mut last, until) = (*n_disk_bytes, 0, self.ring().sealed());
        kv::write(&*self.kv, |t| {
            while last < until {
                let Some(chunk) = self.ring().unsaved(last) else { break };
                (n_bytes, last) = (events::append(t, &chunk, n_bytes, self.limits.disk)?, chunk.last);
            }
            Ok::<_, Error>(())
        })?;
        *n_disk_bytes = n_bytes;
        self.ring().set_saved(last);
        Ok(())
    }
}

/// When readers are to see an event that has come now.
fn next_show(now: Instant, shown_at: Option<Instant>, n_readers: usize) -> Instant {
    let n_readers = u32::try_from(n_readers).unwrap_or(u32::MAX);
    let pause = (Duration::from_secs(1) / WAKES_PER_SECOND).saturating_mul(n_readers).min(MAX_GATHER);
    shown_at.map_or(now, |at| at + pause).max(now + GATHER)
}

/// Microseconds since 1970.
fn micros() -> u64 {
    u64::try_from(Time::now().unix_nanos() / 1000).unwrap_or(0)
}
