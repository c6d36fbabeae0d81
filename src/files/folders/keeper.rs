//! Merges and thins the folders that this peer coordinates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::{PublishedName, VersionState};
use folders::Progress;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use super::coordinator::Coordinators;
use super::host::ClusterHost;

/// The shortest time between two rounds, however many changes arrive.
const MIN_PAUSE: Duration = Duration::from_millis(200);

/// Interval at which the coordinators of the folders are determined again.
const POLL_EVERY: Duration = Duration::from_secs(2);

/// The pauses for a folder that waits for something.
const RETRY: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(60));

/// Interval at which a folder without changes is thinned, because its versions age.
const IDLE_EVERY: Duration = Duration::from_secs(600);

/// Maximum number of folders that are tended at a time.
const MAX_CONCURRENT: usize = 4;

/// The stamps and the states of a folder's versions.
type Signature = Vec<(u64, VersionState)>;

/// When a folder is tended next, unless it changes.
struct Schedule {
    signature: Signature,
    due: Instant,
    n_retries: u32,
}

pub(super) struct Keeper {
    host: Arc<ClusterHost>,
    coordinators: Arc<Coordinators>,
    /// The folders that this peer coordinates.
    schedules: BTreeMap<String, Schedule>,
    /// The names that may have holds. A removal by an earlier release has left them.
    held: BTreeSet<String>,
}

impl Keeper {
    pub(super) fn new(host: &Arc<ClusterHost>, coordinators: &Arc<Coordinators>) -> Self {
        Self {
            host: Arc::clone(host),
            coordinators: Arc::clone(coordinators),
            schedules: BTreeMap::new(),
            held: BTreeSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let directory = Arc::clone(&self.host.publisher.directory);
        let mut changes = directory.all.subscribe();
        self.host.sync.synced().await;
        match directory.held_names().await {
            Ok(names) => self.held = names,
            Err(cause) => warn!(target: "cluster", "cannot find the folders: {cause}"),
        }

        loop {
            let due = self.plan(&changes.borrow_and_update());
            self.tend_all(due).await;

            sleep(MIN_PAUSE).await;
            let pause = if self.held.is_empty() {
                Duration::MAX
            } else {
                POLL_EVERY
            };
            let _ = timeout(pause, changes.changed()).await;
        }
    }

    /// Returns the folders that need work now.
    fn plan(&mut self, names: &BTreeMap<String, PublishedName>) -> Vec<String> {
        let folders = names.values().filter(|name| name.latest.is_some());
        self.held.extend(folders.map(|folder| folder.name.clone()));
        if self.held.is_empty() {
            return Vec::new();
        }

        let candidates = self.coordinators.candidates();
        let now = Instant::now();
        let mut due = Vec::new();
        for name in &self.held {
            // Each peer looks once at a folder that has gone, and then forgets it.
            let found = names.get(name);
            if found.is_some() && !self.coordinators.closer_to(name, &candidates).is_empty() {
                self.schedules.remove(name);
                continue;
            }

            let versions = found.iter().flat_map(|found| &found.versions);
            let signature: Signature = versions.map(|it| (it.stamp, it.state)).collect();
            match self.schedules.get(name) {
                Some(known) if known.signature == signature && known.due > now => continue,
                Some(known) if known.signature == signature => {}
                _ => {
                    let schedule = Schedule {
                        signature,
                        due: now,
                        n_retries: 0,
                    };
                    self.schedules.insert(name.clone(), schedule);
                }
            }
            due.push(name.clone());
        }
        due
    }

    async fn tend_all(&mut self, names: Vec<String>) {
        let this = &*self;
        let tended = stream::iter(names).map(|name| async move {
            let progress = this.tend(&name).await.unwrap_or_else(|cause| {
                debug!(target: "cluster", "the folder {name} stays as it is for now: {cause}");
                Progress::Waiting
            });
            (name, progress)
        });
        let results: Vec<_> = tended.buffer_unordered(MAX_CONCURRENT).collect().await;

        for (name, progress) in results {
            let Some(schedule) = self.schedules.get_mut(&name) else {
                continue;
            };

            if progress == Progress::Waiting {
                schedule.due = Instant::now() + RETRY.delay(schedule.n_retries);
                schedule.n_retries = schedule.n_retries.saturating_add(1);
            } else if schedule.signature.is_empty() {
                self.schedules.remove(&name);
                self.held.remove(&name);
            } else {
                schedule.due = Instant::now() + IDLE_EVERY;
                schedule.n_retries = 0;
            }
        }
    }

    async fn tend(&self, name: &str) -> Result<Progress> {
        // A merge that fails does not stop the thinning, so its error is returned last.
        let merged = self.coordinators.queue.converge(name).await;
        let thinned = self.host.job(name).thin().await.map_err(Error::from)?;
        Ok(if merged? == Progress::Done {
            thinned
        } else {
            Progress::Waiting
        })
    }
}
