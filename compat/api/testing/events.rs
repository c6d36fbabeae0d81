//! An in-memory event log that tests can append to and truncate.

use std::sync::Arc;

use cluster_types::{Event, EventBatch};
use futures::stream::{self, StreamExt};
use tokio::sync::watch;

use crate::EventFeed;

/// A log of cluster events, ordered by id. Clones share the same log.
#[derive(Debug, Clone, Default)]
pub struct EventLog(watch::Sender<LogState>);

#[derive(Debug, Default)]
struct LogState {
    /// Id of the last event that was discarded.
    truncated_through: u64,
    batches: Vec<Arc<EventBatch>>,
}

impl LogState {
    fn last_id(&self) -> u64 {
        self.batches
            .last()
            .and_then(|batch| batch.last_id())
            .unwrap_or(self.truncated_through)
    }

    fn next_after(&self, after: u64) -> Option<Arc<EventBatch>> {
        self.batches
            .iter()
            .find(|batch| batch.last_id().is_some_and(|id| id > after))
            .cloned()
    }
}

impl EventLog {
    /// Appends a batch of events. Their ids must be greater than all earlier ids.
    pub fn add(&self, events: Vec<Event>) {
        self.0
            .send_modify(|state| state.batches.push(Arc::new(EventBatch::new(events))));
    }

    /// Discards all events, as if they had expired from the log.
    pub fn forget(&self) {
        self.0.send_modify(|state| {
            *state = LogState {
                truncated_through: state.last_id(),
                batches: Vec::new(),
            }
        });
    }

    /// Returns the number of open subscriptions to the log.
    pub fn n_readers(&self) -> usize {
        self.0.receiver_count()
    }

    /// Subscribes to the events whose id is greater than `after`, or only to future events if
    /// `after` is `None`.
    pub fn feed(&self, after: Option<u64>) -> EventFeed {
        let mut updates = self.0.subscribe();
        let (last, truncated_through) = {
            let state = updates.borrow_and_update();
            (state.last_id(), state.truncated_through)
        };
        let is_gone = after.is_some_and(|after| after < truncated_through || after > last);
        let after = after.filter(|_| !is_gone).unwrap_or(last);
        let batches = stream::unfold((updates, after), |(mut updates, after)| async move {
            let next = updates
                .wait_for(|state| state.next_after(after).is_some())
                .await
                .ok()?
                .next_after(after)?;
            let last = next.last_id()?;
            Some((next, (updates, last)))
        });
        EventFeed {
            after,
            is_gone,
            batches: batches.boxed(),
        }
    }
}
