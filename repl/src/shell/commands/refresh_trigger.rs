//! Triggers an early refresh of `watch` when the peer reports a cluster event.

use std::time::Duration;

use cluster_client::{Items, RestClient};
use cluster_types::{Event, EventFilter, EventKind};
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

/// Minimum interval between refreshes triggered by events, because a busy cluster has hundreds of
/// events per second.
const MIN_INTERVAL: Duration = Duration::from_millis(500);

/// A subscription to the peer's events. If the stream fails or is unsupported, only the timer
/// triggers refreshes.
pub(crate) struct RefreshTrigger {
    events: Option<Items<Event>>,
}

impl RefreshTrigger {
    pub(crate) fn subscribe(client: &RestClient) -> Self {
        Self {
            events: Some(client.events(None, &EventFilter::default())),
        }
    }

    /// Waits for the next event, but no longer than `max_wait`.
    pub(crate) async fn wait(&mut self, max_wait: Duration) {
        let start = Instant::now();
        let pause = tokio::time::sleep_until(start + max_wait);

        tokio::select! {
            () = pause => {}
            () = self.next() => {
                tokio::time::sleep_until(start + max_wait.min(MIN_INTERVAL)).await;
                // Discard the events that arrived in the meantime, because the coming refresh
                // covers them.
                while let Some(events) = &mut self.events
                    && let Some(event) = events.next().now_or_never()
                {
                    self.unsubscribe_unless(matches!(event, Some(Ok(_))));
                }
            }
        }
    }

    async fn next(&mut self) {
        while let Some(events) = &mut self.events {
            let event = events.next().await;
            let is_change = matches!(&event, Some(Ok(event)) if event.kind != EventKind::Alive);
            self.unsubscribe_unless(matches!(event, Some(Ok(_))));
            if is_change {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    fn unsubscribe_unless(&mut self, is_open: bool) {
        if !is_open {
            self.events = None;
        }
    }
}
