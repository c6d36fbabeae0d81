//! Passes pinset changes to the tracker, the placement controller and the event log, in the order they were applied.

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::types::{Event, EventKind};
use state::consensus::PinsetEvent;
use tokio::sync::mpsc;
use tracker::Tracker;

use super::conflicts::Conflicts;
use crate::cluster::feed::Feed;
use crate::cluster::handles::Handles;
use crate::cluster::health::Health;
use crate::cluster::writes::callers::Authors;
use crate::placement::Placement;

/// Passes pinset changes to the components that react to them.
pub(crate) struct EventDispatcher {
    tracker: Tracker,
    placement: Placement,
    feed: Feed,
    authors: Arc<Authors>,
    tasks: Tasks,
    conflicts: Conflicts,
    health: Arc<Health>,
}

impl EventDispatcher {
    pub(crate) fn new(handles: &Handles, conflicts: Conflicts, health: &Arc<Health>) -> Arc<Self> {
        Arc::new(Self {
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            feed: handles.feed.clone(),
            authors: Arc::clone(&handles.authors),
            tasks: handles.tasks.clone(),
            conflicts,
            health: Arc::clone(health),
        })
    }

    pub(crate) fn spawn_events(self: &Arc<Self>, mut events: mpsc::Receiver<PinsetEvent>) {
        let (this, tracker) = (Arc::clone(self), self.tracker.clone());
        let stop = self.tasks.token();
        self.tasks.spawn("pinset events", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    event = events.recv() => match event {
                        Some(PinsetEvent::Pinned(pin)) => {
                            this.placement.on_pinned(Some(&pin));
                            this.health.on_change(Some(&pin.cid));
                            let token = this.authors.take((pin.cid, EventKind::Pinned));
                            this.feed.record(Event { token, ..Event::pinned(&pin) });
                            tracker.sync_written(*pin);
                        }
                        Some(PinsetEvent::ManyPinned { is_over: false }) => {
                            this.health.on_change(None);
                            tracker.expect_pending();
                        }
                        Some(PinsetEvent::ManyPinned { is_over: true }) => {
                            this.placement.on_pinned(None);
                            this.health.on_change(None);
                            this.feed.record(Event::new(EventKind::Missed));
                            tracker.sync_pending();
                        }
                        Some(PinsetEvent::Unpinned(cid)) => {
                            this.health.on_change(Some(&cid));
                            let token = this.authors.take((cid, EventKind::Unpinned));
                            this.feed.record(Event { token, ..Event::unpinned(cid) });
                            tracker.sync(&cid);
                        }
                        Some(PinsetEvent::Reallocated { cid, before, now }) => {
                            tracker.on_reallocated(&cid, &before);
                            this.feed.record(Event::reallocated(cid, before, now));
                        }
                        Some(PinsetEvent::Unsettled(cid)) => this.conflicts.insert(cid),
                        None => return,
                    },
                }
            }
        });
    }
}
