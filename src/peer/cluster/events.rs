//! Changes of the pinset, passed to the tracker and to the log of events in the order they were applied.

use cluster_compat::types::{Event, EventKind};
use state::consensus::PinsetEvent;
use tokio::sync::mpsc;

use super::Cluster;

impl Cluster {
    pub(super) fn spawn_events(&self, mut events: mpsc::Receiver<PinsetEvent>) {
        let (cluster, tracker) = (self.clone(), self.inner.tracker.clone());
        let stop = self.inner.tasks.token();
        self.inner.tasks.spawn("pinset events", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    event = events.recv() => match event {
                        Some(PinsetEvent::Pinned(pin)) => {
                            cluster.inner.placement.on_pinned(Some(&pin));
                            let token = cluster.inner.authors.take((pin.cid, EventKind::Pinned));
 cluster.inner.feed.record(Event { token, ..Event::pinned(&pin) });
                            tracker.sync_written(*pin);
                        }
                        Some(PinsetEvent::ManyPinned { is_over: false }) => tracker.expect_pending(),
                        Some(PinsetEvent::ManyPinned { is_over: true }) => {
                            cluster.inner.placement.on_pinned(None);
                            cluster.inner.feed.record(Event::new(EventKind::Missed));
                            tracker.sync_pending();
                        }
                        Some(PinsetEvent::Unpinned(cid)) => {
                            let token = cluster.inner.authors.take((cid, EventKind::Unpinned));
 cluster.inner.feed.record(Event { token, ..Event::unpinned(cid) });
                            tracker.sync(&cid);
                        }
                        Some(PinsetEvent::Reallocated { cid, before, now }) => {
                            cluster.inner.feed.record(Event::reallocated(cid, before, now));
                        }
                        Some(PinsetEvent::Unsettled(cid)) => cluster.inner.conflicts.insert(cid),
                        None => return,
                    },
                }
            }
        });
    }
}
