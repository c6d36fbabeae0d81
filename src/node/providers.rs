//! Publishes provider records to the DHTs: for new blocks promptly, and for all provided blocks before records expire.
//!
//! One announcement contacts up to twenty peers in each DHT, so only a few run concurrently. The queues are bounded,
//! and CIDs dropped on overflow wait for the next reprovide round. New roots take priority over their descendants.
//! Announcements pause while no DHT peer is connected.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::types::Cid;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use net::Network;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// Capacity of each announcement queue. A queued CID takes about 100 bytes.
const MAX_QUEUED: usize = 65_536;

/// Maximum number of provider records that are published to the DHTs concurrently.
const MAX_RUNNING: usize = 16;

/// Interval at which all blocks are announced to the DHTs again. Provider records expire after two days. Go: Kubo
/// `Provide.DHT.Interval`.
const REPROVIDE_EVERY: Duration = Duration::from_secs(22 * 60 * 60);

/// Delay before announcements are retried if no DHT peer is connected or the network is busy.
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// Maximum number of new DAGs that can wait to have their blocks announced to the DHTs. The blocks of further DAGs wait
/// for the next periodic announcement of all blocks.
const MAX_NEW_ROOTS: usize = 4096;

/// Iterator over pages of CIDs. It must be advanced on a blocking thread.
pub(super) type Pages = Box<dyn Iterator<Item = Vec<Cid>> + Send>;

/// Callback that lists the CIDs to announce: those below the given root, or all of them for `None`.
pub(super) type ProvidedCids = Arc<dyn Fn(Option<Cid>) -> Pages + Send + Sync>;

/// Handle for queueing DHT announcements. Clones share the queues.
#[derive(Clone)]
pub(super) struct Announcer {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The CIDs that wait to be announced. The lock is held briefly and never across an await.
    queues: Mutex<Queues>,
    wake: Notify,
    reprovide: Notify,
    /// Signals that root CIDs were queued for announcement to the DHTs.
    roots_added: Notify,
}

#[derive(Default)]
struct Queues {
    /// CIDs whose announcement was explicitly requested. They are announced before those in `queue`.
    priority: VecDeque<Cid>,
    queue: VecDeque<Cid>,
    /// New roots whose descendants have not been queued yet.
    roots: VecDeque<Cid>,
    queued: HashSet<Cid>,
    n_lost: usize,
}

impl Queues {
    fn add(&mut self, cid: Cid) {
        if !self.queued.insert(cid) {
            return;
        }
        self.queue.push_back(cid);
        if self.queue.len() > MAX_QUEUED
            && let Some(oldest) = self.queue.pop_front()
        {
            self.queued.remove(&oldest);
            self.n_lost += 1;
        }
    }

    fn add_priority(&mut self, cid: Cid) {
        if self.priority.len() < MAX_QUEUED {
            self.priority.push_back(cid);
        } else {
            self.n_lost += 1;
        }
        if self.roots.len() < MAX_NEW_ROOTS {
            self.roots.push_back(cid);
        }
    }

    fn next(&mut self) -> Option<Cid> {
        if let Some(cid) = self.priority.pop_front() {
            return Some(cid);
        }
        let cid = self.queue.pop_front()?;
        self.queued.remove(&cid);
        Some(cid)
    }
}

impl Announcer {
    /// Starts two tasks: one announces queued CIDs to the DHTs, and the other periodically queues all CIDs that the
    /// node provides.
    pub(super) fn start(network: Network, announced: ProvidedCids, tasks: &Tasks) -> Self {
        let announcer = Self { shared: Arc::default() };
        let worker = Worker { network, shared: Arc::clone(&announcer.shared) };
        tasks.spawn("provider records", worker.run(tasks.token()));
        let shared = Arc::clone(&announcer.shared);
        tasks.spawn_until_stopped("provider records again", async move {
            reprovide_loop(&shared, announced).await
        });
        announcer
    }

    /// Queues new roots, and later their descendants, for announcement. Returns immediately.
    pub(super) fn add(&self, cids: &[Cid]) {
        let mut queues = self.shared.queues.lock();
        for cid in cids {
            queues.add_priority(*cid);
        }
        drop(queues);
        self.shared.wake.notify_one();
        self.shared.roots_added.notify_one();
    }

    /// Requests that all provided blocks be announced to the DHTs again now.
    pub(super) fn reprovide(&self) {
        self.shared.reprovide.notify_one();
    }
}

/// Periodically queues all provided CIDs for announcement. In between, it queues the descendants of newly added roots.
async fn reprovide_loop(shared: &Shared, announced: ProvidedCids) {
    loop {
        // All blocks are announced at startup, because the time of their last announcement before the restart is
        // unknown.
        queue(shared, &announced, None).await;
        let next = tokio::time::Instant::now() + REPROVIDE_EVERY;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(next) => break,
                () = shared.reprovide.notified() => break,
                () = shared.roots_added.notified() => {}
            }
            queue_new(shared, &announced).await;
        }
    }
}

async fn queue_new(shared: &Shared, announced: &ProvidedCids) {
    loop {
        let Some(root) = shared.queues.lock().roots.pop_front() else { return };
        queue(shared, announced, Some(root)).await;
    }
}

/// Queues the CIDs below `root` for announcement, or all provided CIDs if there is no root. For backpressure, it pauses
/// while the queue is over half full.
fn queue<'a>(shared: &'a Shared, announced: &'a ProvidedCids, root: Option<Cid>) -> BoxFuture<'a, ()> {
    async move {
        let mut pages = announced(root);
        loop {
            let next = tokio::task::spawn_blocking(move || (pages.next(), pages)).await;
            let Ok((Some(page), rest)) = next else { return };
            pages = rest;
            for cid in page {
                shared.queues.lock().add(cid);
            }
            shared.wake.notify_one();
            while shared.queues.lock().queue.len() > MAX_QUEUED / 2 {
                tokio::time::sleep(RETRY_EVERY).await;
                // Announcing all blocks can take long, so newly added DAGs are queued in between instead of afterwards.
                if root.is_none() {
                    queue_new(shared, announced).await;
                }
            }
        }
    }
    .boxed()
}

struct Worker {
    network: Network,
    shared: Arc<Shared>,
}

impl Worker {
    async fn run(self, stop: CancellationToken) {
        let mut running = FuturesUnordered::new();
        let mut is_paused = false;
        loop {
            while !is_paused && running.len() < MAX_RUNNING {
                let Some(cid) = self.shared.queues.lock().next() else { break };
                let network = self.network.clone();
                running.push(async move { (cid, network.provide(&cid).await) });
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.shared.wake.notified() => {}
                () = tokio::time::sleep(RETRY_EVERY), if is_paused => is_paused = false,
                Some((cid, result)) = running.next() => match result {
                    Ok(()) => {}
                    Err(net::Error::NoDhtPeers | net::Error::Busy) => {
                        is_paused = true;
                        self.shared.queues.lock().add(cid);
                    }
                    Err(e) => debug!(target: "provider", %cid, "not announced: {e}"),
                },
            }
            let n_lost = std::mem::take(&mut self.shared.queues.lock().n_lost);
            if n_lost > 0 {
                warn!(target: "provider", n_lost, "too many new blocks to announce: some wait for the next round");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use multihash_codetable::{Code, MultihashDigest as _};

    use super::*;

    #[test]
    fn queue_is_bounded_and_deduplicated() {
        let cid = |n: usize| Cid::new_v1(0x55, Code::Sha2_256.digest(&n.to_be_bytes()));
        let mut queues = Queues::default();
        for n in [1, 1, 2] {
            queues.add(cid(n));
        }
        assert_eq!((queues.next(), queues.next(), queues.next()), (Some(cid(1)), Some(cid(2)), None));
        for n in 0..MAX_QUEUED + 10 {
            queues.add(cid(n));
        }
        assert_eq!((queues.queue.len(), queues.queued.len(), queues.n_lost), (MAX_QUEUED, MAX_QUEUED, 10));
        assert_eq!(queues.next(), Some(cid(10)));
    }
}
