//! Triggers an early refresh of `watch` when the peer reports a cluster event.

use std::time::Duration;

use cluster_compat::client::{Items, RestClient};
use cluster_compat::types::{Event, EventFilter, EventKind};
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

/// Minimum interval between refreshes triggered by events, because a busy cluster has hundreds of events per second.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// A subscription to the peer's events. If the stream fails or is unsupported, only the timer triggers refreshes.
pub(crate) struct News {
    events: Option<Items<Event>>,
}

impl News {
    pub(crate) fn of(client: &RestClient) -> Self {
        Self { events: Some(client.events(None, &EventFilter::default())) }
    }

    /// Waits for the next event, but no longer than `longest`.
    pub(crate) async fn or_pause(&mut self, longest: Duration) {
        let start = Instant::now();
        let pause = tokio::time::sleep_until(start + longest);
        tokio::select! {
            () = pause => {}
            () = self.next() => {
                tokio::time::sleep_until(start + longest.min(MIN_PAUSE)).await;
                // Discard the events that arrived in the meantime, because the coming refresh covers them.
                while let Some(events) = &mut self.events
                    && let Some(event) = events.next().now_or_never()
                {
                    self.keep_if(matches!(event, Some(Ok(_))));
                }
            }
        }
    }

    async fn next(&mut self) {
        while let Some(events) = &mut self.events {
            let event = events.next().await;
            let is_news = matches!(&event, Some(Ok(event)) if event.kind != EventKind::Alive);
            self.keep_if(matches!(event, Some(Ok(_))));
            if is_news {
                return;
            }
        }
        std::future::pending().await
    }

    fn keep_if(&mut self, goes_on: bool) {
        if !goes_on {
            self.events = None;
        }
    }
}
