//! Passes pinset changes to the tracker, the placement controller and the event log, in the order
//! they were applied.

use std::sync::Arc;

use base::task::Tasks;
use cluster_types::{Cid, Claim, Event, EventKind, Party, Pin};
use placement::Placement;
use state::consensus::PinsetEvent;
use tokio::sync::mpsc;
use tracing::error;
use tracker::Tracker;

use super::conflicts::Conflicts;
use super::shard_keeper::ShardKeeper;
use super::successors::Successors;
use crate::feed::Feed;
use crate::file_info::Learner;
use crate::handles::Handles;
use crate::health::Health;
use crate::hooks::WeakHooks;
use crate::quotas::Quotas;
use crate::writes::pending::PendingWrites;
use crate::writes::{Change, PinWriter, Request};

/// Passes pinset changes to the components that react to them.
pub(crate) struct EventDispatcher {
    hooks: WeakHooks,
    tracker: Tracker,
    placement: Placement,
    feed: Feed,
    pending: Arc<PendingWrites>,
    writer: Arc<PinWriter>,
    learner: Arc<Learner>,
    successors: Arc<Successors>,
    quotas: Arc<Quotas>,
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
    ) -> Arc<Self> {
        Arc::new(Self {
            hooks: handles.hooks.clone(),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            feed: handles.feed.clone(),
            pending: Arc::clone(&handles.pending),
            writer: Arc::clone(writer),
            learner: Arc::clone(learner),
            successors: Arc::clone(successors),
            quotas: Arc::clone(&handles.quotas),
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
                    let request = Request::new(cid, Party::users(), Change::Restore(lost));
                    if let Err(cause) = writer.apply(request).await {
                        error!(
                            target: "cluster",
                            "a concurrent claim on {cid} was overwritten and could not be \
                             restored: {cause}"
                        );
                    }
                });
        }

        applied.author
    }

    pub(crate) fn spawn_events(self: &Arc<Self>, mut events: mpsc::Receiver<PinsetEvent>) {
        let this = Arc::clone(self);
        let stop = self.tasks.token();
        self.tasks.spawn("pinset events", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    event = events.recv() => match event {
                        Some(event) => this.dispatch(event),
                        None => return,
                    },
                }
            }
        });
    }

    fn dispatch(&self, event: PinsetEvent) {
        // The hooks come first, so that a client that sees the event finds its name changed.
        if let Ok(hooks) = self.hooks.get() {
            hooks.on_pinset_event(&event);
        }

        match event {
            PinsetEvent::Pinned(pin) => {
                self.placement.on_pinned(Some(&pin));
                self.health.on_change();
                self.successors.on_pinned(Some(&pin));
                self.shard_keeper.on_pinned(Some(&pin));
                self.learner.on_pinned(Some(&pin));
                self.quotas.on_change(&pin.cid);

                let token = self.match_write(pin.cid, Some(&pin));
                // The write that gives up a claim is only the first half of its removal.
                let is_removal =
                    pin.options.has_marks() && pin.claims().iter().any(Claim::is_given_up);
                if !is_removal {
                    self.feed.record(Event {
                        token,
                        ..Event::pinned(&pin)
                    });
                }
                self.tracker.sync_written(*pin);
            }
            PinsetEvent::ManyPinned { is_over: false } => {
                self.health.on_change();
                self.tracker.expect_pending();
            }
            PinsetEvent::ManyPinned { is_over: true } => {
                self.placement.on_pinned(None);
                self.successors.on_pinned(None);
                self.shard_keeper.on_pinned(None);
                self.learner.on_pinned(None);
                self.quotas.on_bulk_load();
                self.health.on_change();

                self.feed.record(Event::new(EventKind::Missed));
                self.tracker.sync_pending();
            }
            PinsetEvent::Unpinned(cid) => {
                self.health.on_change();
                self.quotas.on_change(&cid);
                self.shard_keeper.on_unpinned(&cid);

                let token = self.match_write(cid, None);
                self.feed.record(Event {
                    token,
                    ..Event::unpinned(cid)
                });
                self.tracker.sync(&cid);
            }
            PinsetEvent::Reallocated { cid, before, now } => {
                self.tracker.on_reallocated(&cid, &before);
                self.feed.record(Event::reallocated(cid, before, now));
            }
            PinsetEvent::Unsettled(cid) => self.conflicts.insert(cid),
        }
    }
}
