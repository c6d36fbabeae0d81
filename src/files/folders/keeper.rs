//! Merges and thins the folders that this peer coordinates.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Error;
use cluster_types::backoff::Policy;
use cluster_types::{PublishedName, VersionState};
use folders::Progress;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, warn};

use super::coordinator::Coordinators;
use super::host::ClusterHost;
use super::queue::Queue;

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

/// A folder whose upkeep has taken this long no longer counts, so that it holds up no other.
const SLOW_AFTER: Duration = Duration::from_secs(2);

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
    /// The IDs that may have holds. A removal by an earlier release has left them.
    held: BTreeSet<String>,
    /// The folders that wait for their turn, in order.
    waiting: VecDeque<String>,
    /// The folders that wait or are being tended, and since when they are.
    busy: BTreeMap<String, Option<Instant>>,
}

impl Keeper {
    pub(super) fn new(host: &Arc<ClusterHost>, coordinators: &Arc<Coordinators>) -> Self {
        Self {
            host: Arc::clone(host),
            coordinators: Arc::clone(coordinators),
            schedules: BTreeMap::new(),
            held: BTreeSet::new(),
            waiting: VecDeque::new(),
            busy: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let directory = Arc::clone(&self.host.publisher.directory);
        let mut changes = directory.all.subscribe();
        self.host.sync.synced().await;
        match directory.held_names().await {
            Ok(ids) => self.held = ids,
            Err(cause) => warn!(target: "cluster", "cannot find the folders: {cause}"),
        }

        let mut running = FuturesUnordered::new();
        let mut rests_until = Instant::now();
        let mut has_news = true;
        loop {
            while let Some(id) = self.next_turn() {
                let queue = Arc::clone(&self.coordinators.queue);
                running.push(tend(Arc::clone(&self.host), queue, id));
            }

            let pause = if has_news { Duration::ZERO } else { POLL_EVERY };
            tokio::select! {
                biased;
                Some((id, progress)) = running.next() => {
                    self.on_tended(&id, progress);
                    has_news = true;
                    if running.is_empty() {
                        rests_until = Instant::now() + MIN_PAUSE;
                    }
                }
                Ok(()) = changes.changed(), if !has_news => has_news = true,
                () = sleep_until(rests_until + pause), if has_news || !self.held.is_empty() => {
                    self.plan(&changes.borrow_and_update());
                    has_news = false;
                    rests_until = Instant::now() + MIN_PAUSE;
                }
                else => return,
            }
        }
    }

    /// Lines up the folders that need work now.
    fn plan(&mut self, all: &BTreeMap<String, PublishedName>) {
        let folders = all.iter().filter(|(_, folder)| folder.latest.is_some());
        self.held.extend(folders.map(|(id, _)| id.clone()));
        if self.held.is_empty() {
            return;
        }

        let candidates = self.coordinators.candidates();
        let now = Instant::now();
        for id in &self.held {
            // What has changed meanwhile is noticed afterwards.
            if self.busy.contains_key(id) {
                continue;
            }

            // Each peer looks once at a folder that has gone, and then forgets it.
            let found = all.get(id);
            if found.is_some() && !self.coordinators.closer_to(id, &candidates).is_empty() {
                self.schedules.remove(id);
                continue;
            }

            let versions = found.iter().flat_map(|found| &found.versions);
            let signature: Signature = versions.map(|it| (it.stamp, it.state)).collect();
            match self.schedules.get(id) {
                Some(known) if known.signature == signature && known.due > now => continue,
                Some(known) if known.signature == signature => {}
                _ => {
                    let schedule = Schedule {
                        signature,
                        due: now,
                        n_retries: 0,
                    };
                    self.schedules.insert(id.clone(), schedule);
                }
            }
            self.waiting.push_back(id.clone());
            self.busy.insert(id.clone(), None);
        }
    }

    /// Returns the next folder to tend, if there is room for it.
    fn next_turn(&mut self) -> Option<String> {
        let starts = self.busy.values().flatten();
        if starts.filter(|at| at.elapsed() < SLOW_AFTER).count() >= MAX_CONCURRENT {
            return None;
        }

        let id = self.waiting.pop_front()?;
        self.busy.insert(id.clone(), Some(Instant::now()));
        Some(id)
    }

    fn on_tended(&mut self, id: &str, progress: Progress) {
        self.busy.remove(id);
        let Some(schedule) = self.schedules.get_mut(id) else {
            return;
        };

        if progress == Progress::Waiting {
            schedule.due = Instant::now() + RETRY.delay(schedule.n_retries);
            schedule.n_retries = schedule.n_retries.saturating_add(1);
        } else if schedule.signature.is_empty() {
            self.schedules.remove(id);
            self.held.remove(id);
        } else {
            schedule.due = Instant::now() + IDLE_EVERY;
            schedule.n_retries = 0;
        }
    }
}

async fn tend(host: Arc<ClusterHost>, queue: Arc<Queue>, id: String) -> (String, Progress) {
    // A merge that fails does not stop the thinning.
    let merged = queue.converge(&id).await;
    let thinned = host.job(&id).thin().await.map_err(Error::from);

    let mut progress = Progress::Done;
    for part in [merged, thinned] {
        progress &= part.unwrap_or_else(|cause| {
            debug!(target: "cluster", "the folder {id} stays as it is for now: {cause}");
            Progress::Waiting
        });
    }
    (id, progress)
}
