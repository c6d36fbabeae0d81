//! Structured task management: every Tokio task has a name and an owner.
//!
//! Each component spawns its tasks through a [`Tasks`]. Shutdown has two steps. [`Tasks::stop`]
//! cancels the token that every loop selects on. [`Tasks::join`] then waits, and logs and aborts
//! the tasks that outlast the grace period. [`Tasks::panicked`] reports a panic in any task
//! immediately.

mod blocking;
pub mod wake_order;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};

pub use self::blocking::{Blocking, spawn_blocking};

/// How long tasks may take to stop before they are logged and aborted.
pub const GRACE: Duration = Duration::from_secs(30);

/// Returns a random number that is at least 0 and less than 1. In a simulation, the seed determines
/// it.
pub fn jitter() -> f64 {
    wake_order::seeded_fraction().unwrap_or_else(rand::random)
}

/// A group of tasks and the cancellation token that stops them. Clones share both.
#[derive(Clone)]
pub struct Tasks {
    inner: Arc<Inner>,
}

struct Inner {
    stop: CancellationToken,
    /// The group's running tasks. The lock is never held across an await.
    running: Mutex<Running>,
    panicked: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct Running {
    next: u64,
    tasks: BTreeMap<u64, (String, JoinHandle<()>)>,
}

impl Tasks {
    /// Creates an independent, empty task group.
    pub fn new() -> Self {
        Self::with_token(CancellationToken::new())
    }

    /// Creates a task group that stops when this group stops, and can also be stopped on its own.
    pub fn child(&self) -> Self {
        let child = Self::with_token(self.inner.stop.child_token());
        let _ = child.inner.panicked.send_replace(None);
        child
    }

    fn with_token(stop: CancellationToken) -> Self {
        let (panicked, _) = watch::channel(None);
        Self {
            inner: Arc::new(Inner {
                stop,
                running: Mutex::default(),
                panicked,
            }),
        }
    }

    /// Returns the token that is cancelled when the tasks must stop.
    pub fn token(&self) -> CancellationToken {
        self.inner.stop.clone()
    }

    /// Signals the tasks to stop, without waiting for them.
    pub fn stop(&self) {
        self.inner.stop.cancel();
    }

    /// Spawns `future` as a named task. The future must watch [`Tasks::token`] itself.
    #[allow(
        clippy::disallowed_methods,
        reason = "all other code spawns through this method"
    )]
    pub fn spawn(
        &self,
        name: impl Into<String>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let name = name.into();
        let inner = Arc::clone(&self.inner);
        let mut running = self.lock();
        let id = running.next;
        running.next += 1;

        let task_name = name.clone();
        let task = async move {
            let _deregister = Deregister {
                inner: &inner,
                id,
                name: &task_name,
            };
            future.await;
        };

        let handle = tokio::spawn(wake_order::apply(Box::pin(task)));
        // If the task has already finished, its cleanup is blocked on the lock held here and
        // removes this entry later.
        running.tasks.insert(id, (name, handle));
    }

    /// Like [`Tasks::spawn`], but drops the future when the group stops. The future must be
    /// cancellation-safe.
    pub fn spawn_until_stopped(
        &self,
        name: impl Into<String>,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let stop = self.token();
        self.spawn(name, async move {
            stop.run_until_cancelled(future).await;
        });
    }

    /// Prefetches up to `n_ahead` items of a stream in a separate task, until the returned stream
    /// is dropped. If the task group stops first, the returned stream stays pending, so that a
    /// truncated stream never looks complete.
    pub fn read_ahead<T: Send + 'static>(
        &self,
        name: &str,
        mut items: BoxStream<'static, T>,
        n_ahead: usize,
    ) -> BoxStream<'static, T> {
        let (tx, mut rx) = mpsc::channel(n_ahead);
        self.spawn_until_stopped(name, async move {
            let forward = async {
                while let Some(item) = items.next().await {
                    tx.send(Some(item)).await?;
                    // Yield, because the consumer that was just woken may be queued on this worker
                    // thread.
                    tokio::task::yield_now().await;
                }
                tx.send(None).await
            };
            tokio::select! {
                biased;
                _ = forward => {}
                () = tx.closed() => {}
            }
        });

        stream::poll_fn(move |cx| ready!(rx.poll_recv(cx)).map_or(Poll::Pending, Poll::Ready))
            .boxed()
    }

    /// Runs `job` periodically until the group stops, starting immediately if `at_once` is set. The
    /// interval `every` counts from the end of the previous run.
    pub fn every<F, R>(&self, name: impl Into<String>, every: Duration, at_once: bool, mut job: F)
    where
        F: FnMut() -> R + Send + 'static,
        R: Future<Output = ()> + Send + 'static,
    {
        let stop = self.token();
        self.spawn(name, async move {
            let mut wait = if at_once { Duration::ZERO } else { every };
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(wait) => {}
                }
                job().await;
                wait = every;
            }
        });
    }

    /// Returns a guard that makes [`Tasks::panicked`] report a panic in a task that a library
    /// spawns. That task must own the guard or a clone of it.
    pub fn panic_guard(&self, name: &'static str) -> PanicGuard {
        PanicGuard {
            panicked: self.inner.panicked.clone(),
            name,
        }
    }

    /// Waits until a task of the group panics, and returns that task's name.
    pub async fn panicked(&self) -> String {
        let mut watch = self.inner.panicked.subscribe();
        loop {
            if let Some(name) = watch.borrow_and_update().clone() {
                return name;
            }
            if watch.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits for all tasks. Tasks that are still running after `grace` are logged and aborted.
    pub async fn join(&self, grace: Duration) {
        let deadline = tokio::time::Instant::now() + grace;
        loop {
            let next = {
                let mut running = self.lock();
                let id = running.tasks.keys().next().copied();
                id.and_then(|id| running.tasks.remove(&id))
            };
            let Some((name, mut handle)) = next else {
                return;
            };

            match tokio::time::timeout_at(deadline, &mut handle).await {
                Ok(Ok(())) => {}
                Ok(Err(failure)) => error!(target: "cluster", task = name, %failure, "task failed"),
                Err(_) => {
                    warn!(target: "cluster", task = name, "task did not stop in time; aborting it");
                    handle.abort();
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Running> {
        self.inner.running.lock()
    }
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

/// Reports a panic to its task group if the guard is dropped during unwinding.
#[derive(Clone)]
pub struct PanicGuard {
    panicked: watch::Sender<Option<String>>,
    name: &'static str,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.panicked.send_replace(Some(self.name.to_owned()));
        }
    }
}

struct Deregister<'a> {
    inner: &'a Inner,
    id: u64,
    name: &'a str,
}

impl Drop for Deregister<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = self.inner.panicked.send_replace(Some(self.name.to_owned()));
        }
        self.inner.running.lock().tasks.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn prefetched_stream_never_ends_early() {
        let tasks = Tasks::new();
        let complete = tasks.read_ahead("whole", stream::iter(0..100).boxed(), 4);
        assert!(complete.collect::<Vec<_>>().await.into_iter().eq(0..100));
        let cut = tasks.read_ahead("cut", stream::iter(0..100).boxed(), 4);
        tasks.stop();
        tasks.join(GRACE).await;
        assert_eq!(cut.count().now_or_never(), None);
    }
}
