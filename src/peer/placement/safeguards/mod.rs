//! Does the work of a verification for a peer that cannot hash its own replica.
//!
//! An older Rust peer exports its replica, which is hashed here. A Go peer lets no other peer read
//! from its daemon, but it accepts blocks. So it is sent those of a copy before that copy goes.
//!
//! Both transfers can outlast a question. They run in the background, and their results are kept.

mod export;
mod transfers;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Cid, PeerId, Pin, Replica, TrackerStatus};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use net::rpc;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};
use tracing::warn;
use wire::custody::Verification;
use wire::replicas::Evidence;

/// How long a question waits for a transfer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a result is kept, in addition to the time that the transfer took.
const KEEP_FOR: Duration = Duration::from_mins(5);
/// The same for a transfer that was interrupted.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Longest time without progress in a transfer.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);
/// Maximum number of transfers at a time.
const MAX_RUNNING: usize = 4;
/// Maximum number of results that are kept.
const MAX_KEPT: usize = 32_768;

/// Why a transfer has not covered all blocks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error("{0} (upgrade that peer, so that it repairs its replica)")]
    Damaged(String),
    /// Another attempt would fail too.
    #[error("the peer's word is taken for its replica, because the export failed: {0}")]
    NoExport(String),
    #[error("a transfer of the blocks has failed, and is tried again: {0}")]
    Interrupted(String),
}

impl Fault {
    fn interrupted(cause: impl ToString) -> Self {
        Self::Interrupted(cause.to_string())
    }
}

type Transfer = BoxFuture<'static, Result<(), Fault>>;

/// The result of a transfer, once it has ended.
type Outcome = watch::Receiver<Option<Ended>>;

struct Ended {
    result: Result<(), Fault>,
    expires_at: Instant,
}

/// The running and the recent transfers.
pub(super) struct Safeguards {
    ipfs: kubo::Client,
    rpc: rpc::Client,
    tasks: Tasks,
    slots: Arc<Semaphore>,
    /// The lock is never held across an await.
    outcomes: Mutex<HashMap<(PeerId, Cid), Outcome>>,
}

impl Safeguards {
    pub(super) fn new(ipfs: kubo::Client, rpc: rpc::Client, tasks: Tasks) -> Self {
        Self {
            ipfs,
            rpc,
            tasks,
            slots: Arc::new(Semaphore::new(MAX_RUNNING)),
            outcomes: Mutex::default(),
        }
    }

    /// Hashes the replica of an older Rust peer, which has found that no block is missing.
    pub(super) async fn hash_replica(&self, peer: PeerId, pin: Pin) -> Verification {
        let cid = pin.cid;
        let transfer = transfers::hash(self.rpc.clone(), peer, pin).boxed();
        let ended = timeout(RESPONSE_TIMEOUT, self.run(peer, cid, transfer)).await;
        ended.unwrap_or(Verification::StillReading)
    }

    /// Sends this peer's copy to a Go peer that reports a replica.
    pub(super) async fn send_copy(&self, peer: PeerId, pin: Pin) -> Verification {
        let cid = pin.cid;
        let transfer = transfers::send(self.ipfs.clone(), self.rpc.clone(), peer, pin).boxed();
        let ended = timeout(RESPONSE_TIMEOUT, self.run(peer, cid, transfer)).await;
        ended.unwrap_or(Verification::StillReading)
    }

    /// Withdraws a peer's confirmation of a replica that was found damaged without its knowledge.
    pub(super) fn correct(&self, peer: PeerId, cid: Cid, evidence: &mut Evidence) {
        if evidence.replica == Replica::Confirmed
            && let Some(outcome) = self.current(peer, cid)
            && let Some(ended) = outcome.borrow().as_ref()
            && let Err(damage @ Fault::Damaged(_)) = &ended.result
        {
            evidence.replica = Replica::Lost;
            evidence.status = TrackerStatus::PIN_ERROR;
            evidence.error = damage.to_string();
        }
    }

    async fn run(&self, peer: PeerId, cid: Cid, transfer: Transfer) -> Verification {
        let mut outcome = self.join_or_start(peer, cid, transfer).await;
        let ended = outcome.wait_for(Option::is_some).await;
        let Ok(Some(ended)) = ended.as_deref() else {
            return Verification::failed("the peer is stopping");
        };

        match &ended.result {
            Ok(()) | Err(Fault::NoExport(_)) => Verification::Whole,
            Err(fault) => Verification::failed(fault),
        }
    }

    fn current(&self, peer: PeerId, cid: Cid) -> Option<Outcome> {
        let outcome = self.outcomes.lock().get(&(peer, cid))?.clone();
        let expires_at = outcome.borrow().as_ref().map(|ended| ended.expires_at);
        if expires_at.is_some_and(|at| at <= Instant::now()) {
            return None;
        }
        Some(outcome)
    }

    async fn join_or_start(&self, peer: PeerId, cid: Cid, transfer: Transfer) -> Outcome {
        if let Some(outcome) = self.current(peer, cid) {
            return outcome;
        }

        let slot = Arc::clone(&self.slots).acquire_owned().await;
        // Another question may have started the transfer while this one waited.
        if let Some(outcome) = self.current(peer, cid) {
            return outcome;
        }

        let (done, outcome) = watch::channel(None);
        self.tasks
            .spawn_until_stopped("replica safeguard", async move {
                done.send_replace(Some(finish(peer, cid, transfer).await));
                drop(slot);
            });

        let mut outcomes = self.outcomes.lock();
        if outcomes.len() >= MAX_KEPT {
            outcomes.retain(|_, outcome| outcome.borrow().is_none());
        }
        outcomes.insert((peer, cid), outcome.clone());
        outcome
    }
}

async fn finish(peer: PeerId, cid: Cid, transfer: Transfer) -> Ended {
    let began = Instant::now();
    let result = transfer.await;
    if let Err(fault) = &result {
        warn!(target: "cluster", %cid, %peer, "checking a replica: {fault}");
    }

    let lifetime = match result {
        Err(Fault::Interrupted(_)) => RETRY_AFTER,
        _ => KEEP_FOR,
    };
    Ended {
        result,
        expires_at: Instant::now() + began.elapsed() + lifetime,
    }
}
