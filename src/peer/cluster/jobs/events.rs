//! Passes pinset changes to the tracker, the placement controller and the event log, in the order
//! they were applied.

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::types::{Cid, Event, EventKind, Party, Pin};
use state::consensus::PinsetEvent;
use tokio::sync::mpsc;
use tracing::error;
use tracker::Tracker;

use super::conflicts::Conflicts;
use super::shard_keeper::ShardKeeper;
use super::successors::Successors;
use crate::cluster::feed::Feed;
use crate::cluster::files::Learner;
use crate::cluster::handles::Handles;
use crate::cluster::health::Health;
use crate::cluster::names::directory::NameDirectory;
use crate::cluster::writes::pending::PendingWrites;
use crate::cluster::writes::{Change, PinWriter, Request};
use crate::placement::Placement;

/// Passes pinset changes to the components that react to them.
pub(crate) struct EventDispatcher {
    tracker: Tracker,
    placement: Placement,
    feed: Feed,
    pending: Arc<PendingWrites>,
    writer: Arc<PinWriter>,
    learner: Arc<Learner>,
    successors: Arc<Successors>,
    names: Arc<NameDirectory>,
    tasks: Tasks,
    conflicts: Conflicts,
    health: Arc<Health>,
    shard_keeper: Arc<ShardKeeper>,
}

impl EventDispatcher {
    pub(crate) fn new(
        handles: &Handles,
        conflicts: Conflicts,
        health: &Arc<Health>,
        writer: &Arc<PinWriter>,
        learner: &Arc<Learner>,
        successors: &Arc<Successors>,
        names: &Arc<NameDirectory>,
    ) -> Arc<Self> {
        Arc::new(Self {
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            feed: handles.feed.clone(),
            pending: Arc::clone(&handles.pending),
            writer: Arc::clone(writer),
            learner: Arc::clone(learner),
            successors: Arc::clone(successors),
            names: Arc::clone(names),
            tasks: handles.tasks.clone(),
            conflicts,
            health: Arc::clone(health),
            shard_keeper: Arc::clone(&health.shard_keeper),
        })
    }

    /// Returns the name of the token whose write caused an event. Restores the claims that the
    /// write has displaced.
    fn match_write(&self, cid: Cid, pin: Option<&Pin>) -> String {
        let applied = self.pending.on_event(&cid, pin);
        if let Some(lost) = applied.lost {
            let writer = Arc::clone(&self.writer);
            self.tasks
                .spawn_until_stopped("restoring a displaced claim", async move {
                    if let Err(cause) = writer
                        .apply(Request::new(cid, Party::users(), Change::Restore(lost)))
                        .await
                    {
                        error!(target: "cluster", "a concurrent claim on {cid} was overwritten and \
                        could not be restored: {cause}");
                    }
                });
        }
        applied.author
    }

    pub(crate) fn spawn_events(self: &Arc<Self>, mut events: mpsc::Receiver<PinsetEvent>) {
        let this = Arc::clone(self);
        let tracker = self.tracker.clone();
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
                            this.successors.on_pinned(Some(&pin));
                            this.shard_keeper.on_pinned(Some(&pin));
                            this.learner.on_pinned(Some(&pin));
                            this.names.on_change(pin.cid, Some(&pin));
                            let token = this.match_write(pin.cid, Some(&pin));
                            this.feed.record(Event { token, ..Event::pinned(&pin) });
                            tracker.sync_written(*pin);
                        }
                        Some(PinsetEvent::ManyPinned { is_over: false }) => {
                            this.health.on_change(None);
                            tracker.expect_pending();
                        }
                        Some(PinsetEvent::ManyPinned { is_over: true }) => {
                            this.placement.on_pinned(None);
                            this.successors.on_pinned(None);
                            this.shard_keeper.on_pinned(None);
                            this.learner.on_pinned(None);
                            this.names.on_bulk_load();
                            this.health.on_change(None);
                            this.feed.record(Event::new(EventKind::Missed));
                            tracker.sync_pending();
                        }
                        Some(PinsetEvent::Unpinned(cid)) => {
                            this.health.on_change(Some(&cid));
                            this.names.on_change(cid, None);
                            this.shard_keeper.on_unpinned(&cid);
                            let token = this.match_write(cid, None);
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
