//! The connections of one listener, and which of them is closed when it is full.
//!
//! A new client is always accepted first and then takes the slot of another, so that a crowd cannot keep it in the
//! system's queue. A request that makes progress is never interrupted.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::Instant;
use tracing::error;

use super::exchange::{MODE_HTTP, Shared};

/// How long a client may take to send its first request, or to read, before another can take its slot.
const GRACE: Duration = Duration::from_secs(1);
/// Pause between two searches for a connection to close.
const SEARCH_EVERY: Duration = Duration::from_millis(20);
/// Connections that are remembered before those that have ended are forgotten.
const MIN_REMEMBERED: usize = 64;
/// How long requests may take to finish after the stop.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The tasks of the connections.
pub(super) struct Slots {
    limit: usize,
    tasks: JoinSet<()>,
    /// The oldest is first.
    connections: VecDeque<Connection>,
}

struct Connection {
    shared: Weak<Shared>,
    task: AbortHandle,
    opened_at: Instant,
}

/// How much it hurts to close a connection; the first variant hurts least.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cost {
    /// It is idle, its client does not read, or its client can resume its subscription.
    Low,
    /// It is idle but new, so its request may be on its way.
    High,
}

impl Connection {
    /// `None` if it must stay open.
    fn cost_of_closing(&self, now: Instant) -> Option<Cost> {
        let shared = self.shared.upgrade()?;
        let blocked_since = *shared.blocked_since.lock();
        if blocked_since.is_some_and(|since| now >= since + GRACE)
            || shared.is_subscribed.load(Ordering::Acquire)
        {
            return Some(Cost::Low);
        }
        let is_idle = blocked_since.is_none()
            && shared.in_flight.load(Ordering::Acquire) == 0
            && shared.mode.load(Ordering::Acquire) == MODE_HTTP;
        let has_been_served = shared.has_been_served.load(Ordering::Acquire);
        is_idle.then(|| if has_been_served || now >= self.opened_at + GRACE { Cost::Low } else { Cost::High })
    }
}

impl Slots {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit: limit.max(1), tasks: JoinSet::new(), connections: VecDeque::new() }
    }

    /// Waits for a slot, closing another connection if necessary, and runs `serve` in it.
    pub(super) async fn admit<F>(&mut self, serve: impl FnOnce(Arc<Shared>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        while let Some(ended) = self.tasks.try_join_next() {
            log_panic(ended);
        }
        while self.tasks.len() >= self.limit {
            self.close_cheapest();
            if let Ok(Some(ended)) = tokio::time::timeout(SEARCH_EVERY, self.tasks.join_next()).await {
                log_panic(ended);
            }
        }
        if self.connections.len() > self.tasks.len().saturating_mul(2).max(MIN_REMEMBERED) {
            self.connections.retain(|connection| !connection.task.is_finished());
        }
        let shared = Arc::new(Shared::default());
        let weak = Arc::downgrade(&shared);
        let task = self.tasks.spawn(serve(shared));
        self.connections.push_back(Connection { shared: weak, task, opened_at: Instant::now() });
    }

    fn close_cheapest(&mut self) {
        let now = Instant::now();
        let oldest = |cost| self.connections.iter().position(|one| one.cost_of_closing(now) == Some(cost));
        let found = oldest(Cost::Low).or_else(|| oldest(Cost::High));
        if let Some(connection) = found.and_then(|at| self.connections.remove(at)) {
            connection.task.abort();
        }
    }

    /// Frees the memory of connections as they end. It never returns.
    pub(super) async fn reap(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            log_panic(ended);
        }
        std::future::pending().await
    }

    /// Gives the connections a short time to finish, then closes them.
    pub(super) async fn shut_down(mut self) {
        let all_ended = async {
            while let Some(ended) = self.tasks.join_next().await {
                log_panic(ended);
            }
        };
        let _ = tokio::time::timeout(STOP_GRACE, all_ended).await;
        self.tasks.shutdown().await;
    }
}

fn log_panic(ended: Result<(), JoinError>) {
    if let Err(e) = ended
        && e.is_panic()
    {
        error!("http: panic serving a request: {e}");
    }
}
