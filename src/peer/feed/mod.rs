//! The event log: records the cluster events that this peer observes and streams them to
//! subscribers.
//!
//! ```text
//!   pinset, tracker, members, alerts ─► record ─► ring ─┬─► readers, each with its own cursor
//!                                                       └─► disk, for readers that resume later
//! ```
//!
//! Recording an event only appends it to a buffer. A task periodically encodes the buffered events
//! as one batch and wakes the readers. A reader gets recent events from memory and older ones from
//! disk, and a `missed` event if neither has them. A slow reader does not delay the others.
//!
//! If the peer is killed, the events of its last second are lost. The next `started` event marks
//! that gap.

mod ring;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api::EventFeed;
use cluster_types::go::time::Time;
use cluster_types::{Event, EventBatch, EventKind, PeerId, Pin, TrackerStatus};
use futures::{StreamExt as _, stream};
use parking_lot::{Mutex, MutexGuard};
use store::events::Extent;
use store::{Error, Kv, events, kv};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};
use tracker::Tracker;

use self::ring::{Lookup, Ring};

/// How long events are batched before readers are woken.
const BATCH_DELAY: Duration = Duration::from_millis(50);

/// Maximum number of subscriber wake-ups per second. With many subscribers and a steady flow of
/// events, events are delivered in larger batches to stay below it. The first event after an idle
/// period is not delayed by this limit.
const WAKES_PER_SECOND: u32 = 2_000;

/// Maximum time for which an event is delayed to limit wake-ups when there are many subscribers.
const MAX_BATCH_DELAY: Duration = Duration::from_secs(1);

/// Backoff after a failed write to the store.
const WRITE_BACKOFF: Duration = Duration::from_secs(30);

/// Size limits and write interval of the event log.
#[derive(Debug, Clone, Copy)]
struct Limits {
    /// Maximum bytes of encoded events in memory.
    memory: usize,
    /// Maximum bytes of encoded events on disk.
    disk: u64,
    /// How long events are batched before they are written to disk.
    write_every: Duration,
}

/// The default limits hold about 4,000 events in memory and 130,000 on disk.
const LIMITS: Limits = Limits {
    memory: 1 << 20,
    disk: 32 << 20,
    write_every: Duration::from_secs(1),
};

/// A handle to the event log. Clones share the same log.
#[derive(Clone)]
pub struct Feed {
    inner: Arc<Inner>,
}

struct Inner {
    kv: Arc<dyn Kv>,
    limits: Limits,
    /// The recent events. The lock is never held across an await.
    ring: Mutex<Ring>,
    /// Id of the last event that readers can see.
    newest: watch::Sender<u64>,
    has_new_events: Notify,
    has_unsaved: Notify,
    /// Bytes of events on disk. Only the writer task uses this.
    n_disk_bytes: Mutex<u64>,
    stop: CancellationToken,
    /// Cancelled to end the streams of all readers, which can happen before the log itself stops.
    closed: CancellationToken,
}

/// The result of looking up the events after a given event id.
enum Next {
    Events {
        batch: Arc<EventBatch>,
        last: u64,
    },
    /// The events after the requested id are neither in memory nor on disk.
    Lost,
    Nothing,
}

impl Feed {
    /// Starts the event log, continuing after the events that are on disk.
    pub fn start(kv: Arc<dyn Kv>, tasks: &Tasks) -> Self {
        Self::start_with(kv, tasks, LIMITS)
    }

    fn start_with(kv: Arc<dyn Kv>, tasks: &Tasks, limits: Limits) -> Self {
        let extent = kv::read(&*kv, events::extent).unwrap_or_else(|cause: Error| {
            error!(target: "cluster", "reading the log of events: {cause}");
            Extent::default()
        });
        let ring = Ring::new(extent.last, now_micros(), limits.memory);

        let stop = tasks.token();
        let inner = Arc::new(Inner {
            kv,
            limits,
            newest: watch::Sender::new(ring.sealed()),
            ring: Mutex::new(ring),
            has_new_events: Notify::new(),
            has_unsaved: Notify::new(),
            n_disk_bytes: Mutex::new(extent.n_bytes),
            closed: stop.child_token(),
            stop,
        });

        tasks.spawn("events", Arc::clone(&inner).publish());
        tasks.spawn("log of events", Arc::clone(&inner).save());
        Self { inner }
    }

    /// Appends an event to the log.
    pub fn record(&self, event: Event) {
        self.inner.ring().add(event, now_micros());
        self.inner.has_new_events.notify_one();
    }

    /// Ends the streams of all current and future readers. Events are still recorded.
    pub fn close(&self) {
        self.inner.closed.cancel();
    }

    /// Subscribes to the events after the id `after`, or to new events if `after` is `None`.
    pub async fn follow(&self, after: Option<u64>) -> EventFeed {
        let mut updates = self.inner.newest.subscribe();
        let newest = *updates.borrow_and_update();
        let is_gone = match after {
            Some(after) => matches!(self.inner.next(after).await, Next::Lost),
            None => false,
        };
        let after = match after {
            Some(after) if !is_gone => after,
            _ => newest,
        };

        let closed = self.inner.closed.clone();
        let batches = stream::unfold(
            (Arc::clone(&self.inner), updates, after),
            |(inner, mut updates, after)| async move {
                let (batch, last) = inner.wait_for_batch(&mut updates, after).await?;
                Some((batch, (inner, updates, last)))
            },
        );

        EventFeed {
            after,
            is_gone,
            batches: batches.take_until(closed.cancelled_owned()).boxed(),
        }
    }

    /// Records a `started` event, and from then on every pin status change that the tracker
    /// reports.
    pub(super) fn record_tracker_events(&self, tracker: &Tracker, peer: PeerId, name: String) {
        let feed = self.clone();
        feed.record(Event::new(EventKind::Started).of(peer, &name));
        tracker.report_to(Arc::new(
            move |pin: &Pin, status: TrackerStatus, error: &str| {
                feed.record(Event::state(pin, status, error).of(peer, &name));
            },
        ));
    }
}

impl Inner {
    fn ring(&self) -> MutexGuard<'_, Ring> {
        self.ring.lock()
    }

    /// Waits for the events after the id `after`, and returns them with the id of the last. If they
    /// are lost, it returns a `missed` event instead.
    async fn wait_for_batch(
        self: &Arc<Self>,
        updates: &mut watch::Receiver<u64>,
        after: u64,
    ) -> Option<(Arc<EventBatch>, u64)> {
        loop {
            let newest = *updates.borrow_and_update();
            match self.next(after).await {
                Next::Events { batch, last } => return Some((batch, last)),
                Next::Lost => {
                    let missed = Event::mark(EventKind::Missed, newest);
                    return Some((Arc::new(EventBatch::new(vec![missed])), newest));
                }
                Next::Nothing => updates.changed().await.ok()?,
            }
        }
    }

    async fn next(self: &Arc<Self>, after: u64) -> Next {
        match self.ring().find(after) {
            Lookup::Part(part) => {
                return Next::Events {
                    batch: Arc::clone(&part.batch),
                    last: part.last,
                };
            }
            Lookup::Nothing => return Next::Nothing,
            Lookup::NotInMemory => {}
        }

        let inner = Arc::clone(self);
        let read = base::task::spawn_blocking(move || {
            kv::read(&*inner.kv, |view| events::next(view, after))
        });
        let chunk = match read.await {
            Ok(Ok(Some(chunk))) if chunk.after <= after => chunk,
            Ok(Ok(_)) | Err(_) => return Next::Lost,
            Ok(Err(cause)) => {
                warn!(target: "cluster", "reading the log of events: {cause}");
                return Next::Lost;
            }
        };

        match EventBatch::from_lines(chunk.lines.into()) {
            Ok(batch) => Next::Events {
                batch: Arc::new(batch),
                last: chunk.last,
            },
            Err(cause) => {
                warn!(target: "cluster", "reading the log of events: {cause}");
                Next::Lost
            }
        }
    }

    /// Publishes batches of new events to the readers until the log is stopped.
    async fn publish(self: Arc<Self>) {
        let mut published_at = None;
        while self.wait_for(&self.has_new_events).await {
            let next_at =
                next_publish_at(Instant::now(), published_at, self.newest.receiver_count());
            self.stop
                .run_until_cancelled(tokio::time::sleep_until(next_at))
                .await;

            self.seal();
            published_at = Some(Instant::now());
        }
    }

    /// Waits for a notification. Returns `false` if the log is stopped first.
    async fn wait_for(&self, notify: &Notify) -> bool {
        let notified = self.stop.run_until_cancelled(notify.notified()).await;
        notified.is_some()
    }

    fn seal(&self) {
        let newest = self.ring().seal();
        let has_changed = self
            .newest
            .send_if_modified(|known| std::mem::replace(known, newest) != newest);
        if has_changed {
            self.has_unsaved.notify_one();
        }
    }

    /// Writes new events to disk periodically, and once more when the log is stopped.
    async fn save(self: Arc<Self>) {
        while self.wait_for(&self.has_unsaved).await {
            self.stop
                .run_until_cancelled(tokio::time::sleep(self.limits.write_every))
                .await;

            if !Arc::clone(&self).write().await {
                self.stop
                    .run_until_cancelled(tokio::time::sleep(WRITE_BACKOFF))
                    .await;
                self.has_unsaved.notify_one();
            }
        }

        self.seal();
        self.write().await;
    }

    /// Writes the published events to disk. Returns `false` if the write failed.
    async fn write(self: Arc<Self>) -> bool {
        let written = base::task::spawn_blocking(move || {
            let appended = self.append();
            if let Err(cause) = &appended {
                error!(target: "cluster", "writing the log of events: {cause}");
            }
            appended.is_ok()
        });
        // The blocking task is cancelled if the runtime is shutting down.
        written.await.unwrap_or(false)
    }

    /// Writes the published events in one transaction. Performs blocking I/O.
    fn append(&self) -> Result<(), Error> {
        let mut n_disk_bytes = self.n_disk_bytes.lock();
        let mut n_bytes = *n_disk_bytes;
        let mut last = 0;
        let until = self.ring().sealed();

        kv::write(&*self.kv, |t| {
            while last < until {
                let Some(chunk) = self.ring().unsaved(last) else {
                    break;
                };
                n_bytes = events::append(t, &chunk, n_bytes, self.limits.disk)?;
                last = chunk.last;
            }
            Ok::<_, Error>(())
        })?;

        *n_disk_bytes = n_bytes;
        self.ring().set_saved(last);
        Ok(())
    }
}

/// Returns the time at which an event that arrives at `now` should be published to the readers.
fn next_publish_at(now: Instant, published_at: Option<Instant>, n_readers: usize) -> Instant {
    let n_readers = u32::try_from(n_readers).unwrap_or(u32::MAX);
    let pause = (Duration::from_secs(1) / WAKES_PER_SECOND)
        .saturating_mul(n_readers)
        .min(MAX_BATCH_DELAY);
    published_at
        .map_or(now, |at| at + pause)
        .max(now + BATCH_DELAY)
}

/// Returns the current Unix time in microseconds.
fn now_micros() -> u64 {
    u64::try_from(Time::now().unix_nanos() / 1000).unwrap_or(0)
}
