//! Runs checks that can outlast the question that started them, and keeps their results.
//!
//! Questions about the same key share one check. The owner decides how long a result is valid.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use crate::task::Tasks;

/// Maximum number of checks that run at a time.
const MAX_RUNNING: usize = 4;
/// Maximum number of results that are kept.
const MAX_KEPT: usize = 32_768;

/// A check that has ended.
#[derive(Debug, Clone)]
pub struct Ended<V> {
    /// What it has found.
    pub result: V,
    /// When it ended.
    pub at: Instant,
    /// How long it ran.
    pub took: Duration,
}

/// Whether a question has received the result of a check.
#[derive(Debug, Clone, Copy)]
pub enum Collected {
    /// None has.
    NotYet,
    /// None has, and the previous result expired uncollected too.
    NorPrevious,
    /// The last one did at this time.
    At(Instant),
}

/// Decides whether a result may still be given out.
pub type IsValid<V> = fn(&Ended<V>, Collected) -> bool;

/// The running and the recent checks.
pub struct Checks<K, V> {
    task_name: &'static str,
    is_valid: IsValid<V>,
    slots: Arc<Semaphore>,
    /// The lock is never held across an await.
    by_key: Mutex<HashMap<K, Check<V>>>,
}

/// The result of a check, once it has ended.
type Outcome<V> = watch::Receiver<Option<Ended<V>>>;

struct Check<V> {
    outcome: Outcome<V>,
    collected: Collected,
}

impl<V> Check<V> {
    fn is_running(&self) -> bool {
        self.outcome.borrow().is_none()
    }

    fn is_collected(&self) -> bool {
        matches!(self.collected, Collected::At(_))
    }
}

impl<K, V> Checks<K, V>
where
    K: Copy + Eq + Hash,
    V: Clone + Send + Sync + 'static,
{
    /// Creates an empty set, whose checks run as tasks called `task_name`.
    pub fn new(task_name: &'static str, is_valid: IsValid<V>) -> Self {
        Self {
            task_name,
            is_valid,
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
            by_key: Mutex::default(),
        }
    }

    /// Waits for a valid result, and runs `work` if that needs a new check. Work that has started
    /// continues if this future is dropped. Returns `None` if `tasks` are stopped.
    pub async fn collect(&self, tasks: &Tasks, key: K, work: BoxFuture<'static, V>) -> Option<V> {
        let mut outcome = self.join_or_start(tasks, key, work).await;
        let ended = outcome.wait_for(Option::is_some).await.ok()?.clone()?;

        if let Some(check) = self.by_key.lock().get_mut(&key) {
            check.collected = Collected::At(Instant::now());
        }
        Some(ended.result)
    }

    /// Returns the latest check if it has ended, even if its result is no longer valid.
    pub fn latest(&self, key: &K) -> Option<Ended<V>> {
        let by_key = self.by_key.lock();
        by_key.get(key)?.outcome.borrow().clone()
    }

    /// Forgets a result. A running check stays.
    pub fn forget_result(&self, key: &K) {
        let mut by_key = self.by_key.lock();
        if !by_key.get(key).is_some_and(Check::is_running) {
            by_key.remove(key);
        }
    }

    /// Returns the current check, or starts one as soon as a slot is free.
    async fn join_or_start(
        &self,
        tasks: &Tasks,
        key: K,
        work: BoxFuture<'static, V>,
    ) -> Outcome<V> {
        if let Some(outcome) = self.current(&key) {
            return outcome;
        }

        let slot = Arc::clone(&self.slots).acquire_owned().await;
        // Another question may have started the check while this one waited.
        if let Some(outcome) = self.current(&key) {
            return outcome;
        }

        let (done, outcome) = watch::channel(None);
        self.insert(key, outcome.clone());

        tasks.spawn_until_stopped(self.task_name, async move {
            let began = Instant::now();
            let result = work.await;
            done.send_replace(Some(Ended {
                result,
                at: Instant::now(),
                took: began.elapsed(),
            }));
            drop(slot);
        });
        outcome
    }

    fn current(&self, key: &K) -> Option<Outcome<V>> {
        let by_key = self.by_key.lock();
        let check = by_key.get(key).filter(|check| self.is_current(check))?;
        Some(check.outcome.clone())
    }

    /// Returns whether a check is running, or has a valid result.
    fn is_current(&self, check: &Check<V>) -> bool {
        match check.outcome.borrow().as_ref() {
            Some(ended) => (self.is_valid)(ended, check.collected),
            None => true,
        }
    }

    fn insert(&self, key: K, outcome: Outcome<V>) {
        let mut by_key = self.by_key.lock();
        if by_key.len() >= MAX_KEPT {
            by_key.retain(|_, check| !check.is_collected() && self.is_current(check));
        }
        if by_key.len() >= MAX_KEPT {
            by_key.retain(|_, check| check.is_running());
        }

        let collected = match by_key.get(&key) {
            Some(previous) if !previous.is_collected() => Collected::NorPrevious,
            _ => Collected::NotYet,
        };
        by_key.insert(key, Check { outcome, collected });
    }
}
