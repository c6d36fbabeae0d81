//! Combines the questions about single pins that move at the same time into one request to each
//! peer.
//!
//! Go peers and followers do not offer these requests, and are asked about each pin.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use base::batch::Batcher;
use cluster_types::{Cid, PeerId};
use futures::future::join_all;
use net::rpc;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracker::Tracker;
use wire::custody::Verification;
use wire::replicas::{Evidence, MAX_ASKED};

use super::context::{Context, OFFLINE};
use super::probe::BATCH_TIMEOUT;
use super::queries::{Failure, SizesOf, VerifyAll};

/// Maximum number of pins that take the same step concurrently. It fills several batches.
pub(super) const MAX_CONCURRENT_PINS: usize = 4 * MAX_ASKED;

/// Maximum number of concurrent queries about single pins to one peer.
const MAX_SINGLE_QUERIES: usize = 32;

/// Above this number of peers, those without a running question are forgotten.
const MAX_IDLE_PEERS: usize = 256;

/// The open batches of all peers. The lock is never held across an await.
pub(super) struct Batches {
    /// Upgrades a weak reference. As a closure, it keeps the type of the context from being
    /// recursive.
    context: Box<dyn Fn() -> Option<Arc<Context>> + Send + Sync>,
    by_peer: Mutex<HashMap<PeerId, Arc<PeerBatches>>>,
    daemon_id: Batcher<(), Result<Option<PeerId>, kubo::Error>>,
}

struct PeerBatches {
    replicas: Batcher<Cid, Evidence>,
    verifications: Batcher<Cid, Verification>,
    sizes: Batcher<Cid, Option<u64>>,
    single_queries: Semaphore,
}

impl Batches {
    pub(super) fn new(context: Weak<Context>) -> Self {
        Self {
            context: Box::new(move || context.upgrade()),
            by_peer: Mutex::default(),
            daemon_id: Batcher::new(MAX_ASKED),
        }
    }

    /// Asks each of `peers` about its replica of a CID.
    pub(super) async fn replicas(&self, cid: Cid, peers: &[PeerId]) -> Vec<(PeerId, Evidence)> {
        let questions = peers.iter().copied().map(|peer| async move {
            let evidence = self.replica(peer, cid).await;
            (peer, evidence.unwrap_or_else(|| Evidence::unknown(OFFLINE)))
        });
        join_all(questions.collect::<Vec<_>>()).await
    }

    async fn replica(&self, peer: PeerId, cid: Cid) -> Option<Evidence> {
        let context = (self.context)()?;
        if !context.membership.is_online(&peer) {
            return None;
        }

        let send = move |cids: Vec<Cid>| async move { context.replicas_on(peer, &cids).await };
        self.of(peer).replicas.ask(cid, send).await
    }

    /// Has a peer's daemon read its replica of a CID. Returns `None` if the peer must be asked
    /// about this pin alone.
    pub(super) async fn verify(&self, peer: PeerId, cid: Cid) -> Option<Verification> {
        let context = (self.context)()?;
        let send = move |cids: Vec<Cid>| async move {
            if peer == context.peer {
                return context.tracker.verify_replicas(&cids).await;
            }

            let n_asked = cids.len();
            let verified = query_all(&context, peer, cids, VerifyAll).await;
            verified.unwrap_or_else(|cause| vec![Verification::failed(cause); n_asked])
        };

        self.of(peer).verifications.ask(cid, send).await
    }

    /// Returns the size that a root block on another peer states. Returns `None` if the peer must
    /// be asked about this pin alone, which also shows why the size is unknown.
    pub(super) async fn size(&self, peer: PeerId, cid: Cid) -> Option<u64> {
        let context = (self.context)()?;
        let send = move |cids| async move {
            let sizes = query_all(&context, peer, cids, SizesOf).await;
            sizes.unwrap_or_default()
        };

        self.of(peer).sizes.ask(cid, send).await?
    }

    /// Asks this peer's daemon for its ID.
    pub(super) async fn identify_daemon(
        &self,
        tracker: &Tracker,
    ) -> Result<Option<PeerId>, kubo::Error> {
        let tracker = tracker.clone();
        let send =
            |asked: Vec<()>| async move { vec![tracker.identify_daemon().await; asked.len()] };
        self.daemon_id.ask((), send).await.unwrap_or(Ok(None))
    }

    /// Runs a query about a single pin as soon as `peer` has few enough of those.
    pub(super) async fn alone<T>(&self, peer: PeerId, query: impl Future<Output = T>) -> T {
        let batches = self.of(peer);
        let _query = batches.single_queries.acquire().await;
        query.await
    }

    fn of(&self, peer: PeerId) -> Arc<PeerBatches> {
        let mut by_peer = self.by_peer.lock();
        if by_peer.len() > MAX_IDLE_PEERS {
            by_peer.retain(|_, batches| Arc::strong_count(batches) > 1);
        }

        let batches = by_peer.entry(peer).or_insert_with(|| {
            Arc::new(PeerBatches {
                replicas: Batcher::new(MAX_ASKED),
                verifications: Batcher::new(MAX_ASKED),
                sizes: Batcher::new(MAX_ASKED),
                single_queries: Semaphore::new(MAX_SINGLE_QUERIES),
            })
        });
        Arc::clone(batches)
    }
}

/// Puts one query about several CIDs to a peer. There are no answers for a single CID, or if the
/// peer does not offer the query.
async fn query_all<T, R: rpc::Request<Reply = Vec<T>>>(
    context: &Context,
    peer: PeerId,
    cids: Vec<Cid>,
    query: fn(Vec<Cid>) -> R,
) -> Result<Vec<T>, Failure> {
    let n_asked = cids.len();
    if n_asked == 1 {
        return Ok(Vec::new());
    }

    match timeout(BATCH_TIMEOUT, context.query(peer, query(cids))).await {
        Ok(Ok(answers)) if answers.len() == n_asked => Ok(answers),
        Ok(Ok(_) | Err(Failure::Unsupported)) => Ok(Vec::new()),
        Ok(Err(cause)) => Err(cause),
        Err(_elapsed) => Err(Failure::Unreachable(rpc::Error::Deadline(BATCH_TIMEOUT))),
    }
}
