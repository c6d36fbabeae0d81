//! Announces to the DHTs what the node has: new blocks when they come, all that is kept again before records expire.
//!
//! One announcement asks up to twenty peers of each DHT, so there are only a few at a time, and what waits is bounded:
//! beyond that the oldest are left to the next round. New roots go first, what is beneath them follows. Where no peer is
//! connected, everything waits.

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

/// CIDs that wait for their turn, about 100 bytes each.
const MAX_WAITING: usize = 65_536;

/// Announcements at the same time.
const MAX_RUNNING: usize = 16;

/// Pause before all that is kept is announced again; records are kept for two days. (Go: Kubo, `Provide.DHT.Interval`)
const AGAIN_EVERY: Duration = Duration::from_secs(22 * 60 * 60);

/// Pause before the next attempt when no peer is connected.
const RETRY_EVERY: Duration = Duration::from_secs(10);

/// New roots whose blocks wait to be announced; more are left to the next round.
const MAX_NEW_ROOTS: usize = 4096;

/// Pages of CIDs. They are read on a blocking thread.
pub(super) type Pages = Box<dyn Iterator<Item = Vec<Cid>> + Send>;

/// What is kept: beneath a root, or all.
pub(super) type Announced = Arc<dyn Fn(Option<Cid>) -> Pages + Send + Sync>;

/// What waits to be announced. Clones share it.
#[derive(Clone)]
pub(super) struct Announcer {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// Taken for a moment by callers that add and by the worker.
    waiting: Mutex<Waiting>,
    wake: Notify,
    again: Notify,
    /// Roots have come.
    grown: Notify,
}

#[derive(Default)]
struct Waiting {
    /// Asked for one by one: they go before the rest.
    first: VecDeque<Cid>,
    queue: VecDeque<Cid>,
    /// What is beneath them is to be announced.
    roots: VecDeque<Cid>,
    known: HashSet<Cid>,
    n_lost: usize,
}

impl Waiting {
    fn add(&mut self, cid: Cid) {
        if !self.known.insert(cid) {
            return;
        }
        self.queue.push_back(cid);
        if self.queue.len() > MAX_WAITING
            && let Some(oldest) = self.queue.pop_front()
        {
            self.known.remove(&oldest);
            self.n_lost += 1;
        }
    }

    fn add_first(&mut self, cid: Cid) {
        if self.first.len() < MAX_WAITING {
            self.first.push_back(cid);
        } else {
            self.n_lost += 1;
        }
        if self.roots.len() < MAX_NEW_ROOTS {
            self.roots.push_back(cid);
        }
    }

    fn next(&mut self) -> Option<Cid> {
        if let Some(cid) = self.first.pop_front() {
            return Some(cid);
        }
        let cid = self.queue.pop_front()?;
        self.known.remove(&cid);
        Some(cid)
    }
}

impl Announcer {
    /// Announces what is added, and all of `announced` again and again.
    pub(super) fn start(network: Network, announced: Announced, tasks: &Tasks) -> Self {
        let announcer = Self { shared: Arc::default() };
        let worker = Worker { network, shared: Arc::clone(&announcer.shared) };
        tasks.spawn("provider records", worker.run(tasks.token()));
        let shared = Arc::clone(&announcer.shared);
        tasks.spawn_until_stopped("provider records again", async move { again(&shared, announced).await });
        announcer
    }

    /// Announces blocks when their turn comes. Never waits.
    pub(super) fn add(&self, cids: &[Cid]) {
        let mut waiting = self.shared.waiting.lock();
        for cid in cids {
            waiting.add_first(*cid);
        }
        drop(waiting);
        self.shared.wake.notify_one();
        self.shared.grown.notify_one();
    }

    /// Announces all that is kept, now.
    pub(super) fn again(&self) {
        self.shared.again.notify_one();
    }
}

/// Goes through all that is kept, now and then, and through what is beneath new roots.
async fn again(shared: &Shared, announced: Announced) {
    loop {
        // a peer that has just started has announced nothing for longer than it knows
        queue(shared, &announced, None).await;
        let next = tokio::time::Instant::now() + AGAIN_EVERY;
        loop {
            tokio::select! {
                () = tokio::time::sleep_until(next) => break,
                () = shared.again.notified() => break,
                () = shared.grown.notified() => {}
            }
            queue_new(shared, &announced).await;
        }
    }
}

async fn queue_new(shared: &Shared, announced: &Announced) {
    loop {
        let Some(root) = shared.waiting.lock().roots.pop_front() else { return };
        queue(shared, announced, Some(root)).await;
    }
}

/// Queues what is beneath a root, or all, no faster than it is announced.
fn queue<'a>(shared: &'a Shared, announced: &'a Announced, root: Option<Cid>) -> BoxFuture<'a, ()> {
    async move {
        let mut pages = announced(root);
        loop {
            let next = tokio::task::spawn_blocking(move || (pages.next(), pages)).await;
            let Ok((Some(page), rest)) = next else { return };
            pages = rest;
            for cid in page {
                shared.waiting.lock().add(cid);
            }
            shared.wake.notify_one();
            while shared.waiting.lock().queue.len() > MAX_WAITING / 2 {
                tokio::time::sleep(RETRY_EVERY).await;
                // a long round does not hold up what is new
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
        let mut is_alone = false;
        loop {
            while !is_alone && running.len() < MAX_RUNNING {
                let Some(cid) = self.shared.waiting.lock().next() else { break };
                let network = self.network.clone();
                running.push(async move { (cid, network.provide(&cid).await) });
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.shared.wake.notified() => {}
                () = tokio::time::sleep(RETRY_EVERY), if is_alone => is_alone = false,
                Some((cid, result)) = running.next() => match result {
                    Ok(()) => {}
                    Err(net::Error::NoDhtPeers | net::Error::Busy) => {
                        is_alone = true;
                        self.shared.waiting.lock().add(cid);
                    }
                    Err(e) => debug!(target: "provider", %cid, "not announced: {e}"),
                },
            }
            let n_lost = std::mem::take(&mut self.shared.waiting.lock().n_lost);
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
    fn what_waits_is_bounded_and_waits_once() {
        let cid = |n: usize| Cid::new_v1(0x55, Code::Sha2_256.digest(&n.to_be_bytes()));
        let mut waiting = Waiting::default();
        for n in [1, 1, 2] {
            waiting.add(cid(n));
        }
        assert_eq!((waiting.next(), waiting.next(), waiting.next()), (Some(cid(1)), Some(cid(2)), None));
        for n in 0..MAX_WAITING + 10 {
            waiting.add(cid(n));
        }
        assert_eq!(
            (waiting.queue.len(), waiting.known.len(), waiting.n_lost),
            (MAX_WAITING, MAX_WAITING, 10)
        );
        assert_eq!(waiting.next(), Some(cid(10)));
    }
}
