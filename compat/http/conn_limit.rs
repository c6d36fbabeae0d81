//! The connection limit of a listener, and the eviction of connections when the limit is reached.
//!
//! A new client is accepted first and then evicts another connection, so that idle connections
//! cannot keep it waiting in the listen backlog. A request that is making progress is never
//! interrupted.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinError, JoinSet};
use tokio::time::Instant;
use tracing::error;

use super::admission::HeadBudget;
use super::exchange::{MODE_HTTP, Shared};

/// How long a client may delay its first request, or leave a response unread, before its connection
/// is among the first to be closed at the connection limit.
const GRACE: Duration = Duration::from_secs(1);
/// How long a request may wait for its body or for capacity before its connection may be closed at
/// the connection limit.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// Interval between searches for a connection to close while the listener is at its connection
/// limit.
const EVICTION_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum length of the connection list before finished connections are pruned from it.
const PRUNE_THRESHOLD: usize = 64;
/// How long in-flight requests may take to finish during shutdown.
const STOP_GRACE: Duration = Duration::from_secs(2);

/// The connection tasks of one listener, limited in number.
pub(super) struct ConnectionLimiter {
    limit: usize,
    tasks: JoinSet<()>,
    /// The connections in order of acceptance, oldest first.
    connections: VecDeque<Connection>,
    head_budget: Arc<HeadBudget>,
}

struct Connection {
    shared: Weak<Shared>,
    task: AbortHandle,
    opened_at: Instant,
}

/// How disruptive it is to close a connection in order to admit a new one. `Low` connections are
/// closed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EvictionCost {
    /// The connection is idle, its request makes no progress, or it carries a resumable
    /// subscription.
    Low,
    /// The connection is idle but new, so its first request may still arrive.
    High,
}

impl Connection {
    /// Returns the cost of evicting this connection, or `None` if it must stay open.
    fn eviction_cost(&self, now: Instant) -> Option<EvictionCost> {
        let shared = self.shared.upgrade()?;

        let stalled_since = shared.progress.stalled_since();
        let is_blocked = stalled_since.is_some_and(|since| now >= since + GRACE);
        let waiting_since = shared.admission.waiting_since();
        let has_waited_too_long = waiting_since.is_some_and(|since| now >= since + MAX_WAIT);
        if is_blocked || has_waited_too_long || shared.is_subscribed.load(Ordering::Acquire) {
            return Some(EvictionCost::Low);
        }

        let is_idle = !shared.progress.is_blocked()
            && shared.in_flight.load(Ordering::Acquire) == 0
            && shared.mode.load(Ordering::Acquire) == MODE_HTTP;
        if !is_idle {
            return None;
        }

        let has_been_served = shared.has_been_served.load(Ordering::Acquire);
        if has_been_served || now >= self.opened_at + GRACE {
            Some(EvictionCost::Low)
        } else {
            Some(EvictionCost::High)
        }
    }
}

impl ConnectionLimiter {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            limit: limit.max(1),
            tasks: JoinSet::new(),
            connections: VecDeque::new(),
            head_budget: Arc::default(),
        }
    }

    /// Spawns `serve` as the task of a new connection. At the connection limit, first closes
    /// another connection or waits for one to end.
    pub(super) async fn admit<F>(&mut self, serve: impl FnOnce(Arc<Shared>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        while let Some(ended) = self.tasks.try_join_next() {
            log_panic(ended);
        }
        while self.tasks.len() >= self.limit {
            self.evict_one();
            if let Ok(Some(ended)) =
                tokio::time::timeout(EVICTION_INTERVAL, self.tasks.join_next()).await
            {
                log_panic(ended);
            }
        }

        if self.connections.len() > self.tasks.len().saturating_mul(2).max(PRUNE_THRESHOLD) {
            self.connections
                .retain(|connection| !connection.task.is_finished());
        }

        let shared = Arc::new(Shared::new(Arc::clone(&self.head_budget)));
        let weak = Arc::downgrade(&shared);
        let task = self.tasks.spawn(serve(shared));
        self.connections.push_back(Connection {
            shared: weak,
            task,
            opened_at: Instant::now(),
        });
    }

    fn evict_one(&mut self) {
        let now = Instant::now();
        let oldest = |cost| {
            self.connections
                .iter()
                .position(|one| one.eviction_cost(now) == Some(cost))
        };
        let found = oldest(EvictionCost::Low).or_else(|| oldest(EvictionCost::High));

        if let Some(connection) = found.and_then(|at| self.connections.remove(at)) {
            connection.task.abort();
        }
    }

    /// Joins connection tasks as they finish, to free their memory. Never returns.
    pub(super) async fn reap(&mut self) {
        while let Some(ended) = self.tasks.join_next().await {
            log_panic(ended);
        }
        std::future::pending::<()>().await;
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
