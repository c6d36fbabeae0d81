//! Does the work of a verification for a Go peer, which cannot hash its own replica.
//!
//! The replica is read from the peer's daemon over Bitswap, and hashed here. If that daemon cannot
//! be reached, the Go peer is at least sent the blocks of a copy before that copy goes.
//!
//! A transfer can outlast a question. It runs in the background, and its result is kept.

mod findings;
mod go_daemons;
mod resend;
mod review;
mod sources;
pub(super) mod suspects;

use std::sync::Arc;
use std::time::Duration;

use base::checks::{Checks, Ended};
use base::task::Tasks;
use cluster_types::{Cid, PeerId, Pin, Replica, TrackerStatus};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use kubo::WalkError;
use net::{SharedNetwork, rpc};
use store::Kv;
use tokio::time::{Instant, timeout};
use tracing::warn;
use wire::custody::Verification;
use wire::replicas::Evidence;

use self::findings::Findings;
use self::go_daemons::GoDaemons;
pub(super) use self::review::review_findings;

/// How long a question waits for a transfer.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a result is kept, in addition to the time that the transfer took.
const KEEP_FOR: Duration = Duration::from_mins(5);
/// The same for a transfer that was interrupted.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The same for a block that is not served. A lower cluster may still be fetching it.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Longest time without progress in a transfer.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// Why a transfer has not covered all blocks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Fault {
    #[error(
        "{0} (upgrade that peer, so that it repairs its replica; or run \"ipfs repo verify \
         --drop\" there, restart its daemon, and supply the content again)"
    )]
    Damaged(String),
    #[error(
        "its IPFS daemon does not serve the block {0} (fetch the pin there with \"ipfs refs -r\", \
         or migrate that Go peer)"
    )]
    NotServed(String),
    /// Another attempt would fail too.
    #[error("the peer's word is taken for its replica: {0}")]
    Unreadable(String),
    #[error("a transfer of the blocks has failed, and is tried again: {0}")]
    Interrupted(String),
}

impl Fault {
    fn interrupted(cause: impl ToString) -> Self {
        Self::Interrupted(cause.to_string())
    }
}

impl From<WalkError> for Fault {
    fn from(cause: WalkError) -> Self {
        match cause {
            WalkError::Corrupt(_) => Self::Damaged(cause.to_string()),
            WalkError::Unsupported(reason) => Self::Unreadable(reason),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Direction {
    Read,
    Send,
}

/// Identifies a transfer by the other peer and the pin.
type Key = (PeerId, Cid, Direction);

type Transfer = BoxFuture<'static, Result<(), Fault>>;

/// The running and the recent transfers.
pub(super) struct RemoteChecks {
    ipfs: kubo::Client,
    rpc: rpc::Client,
    go_daemons: Arc<GoDaemons>,
    pub(super) findings: Arc<Findings>,
    tasks: Tasks,
    transfers: Checks<Key, Result<(), Fault>>,
}

impl RemoteChecks {
    /// Performs blocking I/O.
    pub(super) fn new(
        ipfs: kubo::Client,
        rpc: rpc::Client,
        network: SharedNetwork,
        db: Arc<dyn Kv>,
        tasks: Tasks,
    ) -> Self {
        Self {
            ipfs,
            rpc,
            go_daemons: GoDaemons::new(network, tasks.clone()),
            findings: Arc::new(Findings::load(db)),
            tasks,
            transfers: Checks::new("remote replica check", |ended, _| is_valid(ended)),
        }
    }

    /// Hashes the replica that a Go peer reports.
    pub(super) async fn check_go_peer(&self, peer: PeerId, pin: Pin) -> Verification {
        let cid = pin.cid;
        let transfer = Arc::clone(&self.go_daemons).check(peer, pin);
        let findings = Arc::clone(&self.findings);
        let recorded = async move { findings.on_read(peer, cid, transfer.await).await };
        self.ask((peer, cid, Direction::Read), recorded.boxed())
            .await
    }

    /// Sends this peer's copy to a Go peer that reports a replica.
    pub(super) async fn send_copy(&self, peer: PeerId, pin: Pin) -> Verification {
        let key = (peer, pin.cid, Direction::Send);
        let transfer = resend::send(self.ipfs.clone(), self.rpc.clone(), peer, pin);
        self.ask(key, transfer.boxed()).await
    }

    /// Returns whether all blocks of a peer's replica have recently been hashed here.
    pub(super) fn has_read(&self, peer: PeerId, cid: Cid) -> bool {
        let ended = self.transfers.latest(&(peer, cid, Direction::Read));
        ended.is_some_and(|ended| is_valid(&ended) && ended.result.is_ok())
    }

    /// Withdraws a peer's confirmation of a replica that was found damaged without its knowledge.
    pub(super) fn correct(&self, peer: PeerId, cid: Cid, evidence: &mut Evidence) {
        if evidence.replica == Replica::Confirmed
            && let Some(damage) = self.findings.damage_of(peer, cid)
        {
            evidence.replica = Replica::Lost;
            evidence.status = TrackerStatus::PIN_ERROR;
            evidence.error = damage;
        }
    }

    async fn ask(&self, key: Key, transfer: Transfer) -> Verification {
        let transfer = log_failure(key, transfer).boxed();
        let result = self.transfers.collect(&self.tasks, key, transfer);

        match timeout(RESPONSE_TIMEOUT, result).await {
            Ok(Some(Ok(()) | Err(Fault::Unreadable(_)))) => Verification::Whole,
            Ok(Some(Err(fault))) => Verification::failed(fault),
            Ok(None) => Verification::failed("the peer is stopping"),
            Err(_elapsed) => Verification::StillReading,
        }
    }
}

async fn log_failure((peer, cid, _): Key, transfer: Transfer) -> Result<(), Fault> {
    let result = transfer.await;
    if let Err(fault) = &result {
        warn!(target: "cluster", %cid, %peer, "checking a replica: {fault}");
    }
    result
}

fn is_valid(ended: &Ended<Result<(), Fault>>) -> bool {
    let lifetime = match ended.result {
        Err(Fault::Interrupted(_)) => RETRY_AFTER,
        Err(Fault::NotServed(_)) => ASK_AGAIN_AFTER,
        _ => KEEP_FOR,
    };
    Instant::now() < ended.at + ended.took + lifetime
}

async fn unless_idle<T>(step: impl Future<Output = T>) -> Result<T, Fault> {
    let done = timeout(IDLE_TIMEOUT, step).await;
    done.map_err(|_| Fault::Interrupted(format!("no progress for {IDLE_TIMEOUT:?}")))
}
