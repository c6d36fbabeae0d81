//! Asks other peers whether they have the content of a pin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, PeerId, Pin, PinInfo, Replica};
use futures::{StreamExt as _, stream};
use members::Membership;
use net::rpc;
use net::rpc::Call;
use parking_lot::Mutex;
use state::Pinset;
use tokio::time::Instant;
use wire::custody::Verification;
use wire::msgpack::Writer;
use wire::replicas::{Evidence, Reason};

use super::queries::{Holds, Replicas};

/// Timeout for a peer to report the status of a pin.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a peer to report on several pins at once.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a peer that lacks `PinTracker.Replicas` is asked for statuses instead, before that call
/// is tried again.
const FALLBACK_FOR: Duration = Duration::from_secs(60);
/// How long such a peer is remembered. It outlasts any inquiry that began with its status.
const REMEMBER_FOR: Duration = Duration::from_hours(24);
/// Maximum number of concurrent status requests that replace one such call.
const MAX_CONCURRENT_STATUSES: usize = 8;

/// Asks other peers about their replicas of given pins.
pub(super) struct Probe {
    rpc: rpc::Client,
    membership: Arc<Membership>,
    pinset: Pinset,
    /// When a request to each peer last timed out. The peer is then skipped for [`STATUS_TIMEOUT`],
    /// so that it does not slow down every pin.
    timed_out_at: Mutex<HashMap<PeerId, Instant>>,
    /// When each peer last rejected `PinTracker.Replicas`.
    rejected_at: Mutex<HashMap<PeerId, Instant>>,
}

impl Probe {
    pub(super) fn new(rpc: rpc::Client, membership: Arc<Membership>, pinset: Pinset) -> Self {
        Self {
            rpc,
            membership,
            pinset,
            timed_out_at: Mutex::default(),
            rejected_at: Mutex::default(),
        }
    }

    /// Asks another peer about its replicas of a few dozen CIDs at most. The result has one entry
    /// per CID.
    pub(super) async fn replicas(&self, peer: PeerId, cids: &[Cid]) -> Vec<Evidence> {
        let is_rejected = self
            .rejected_at
            .lock()
            .get(&peer)
            .is_some_and(|at| at.elapsed() < FALLBACK_FOR);
        if !is_rejected {
            match self.call_replicas(peer, cids).await {
                Ok(replicas) => return replicas,
                Err(rpc::Error::Server(_)) => self.note_rejection(peer),
                Err(cause) => return vec![no_response(&cause); cids.len()],
            }
        }

        let statuses = stream::iter(cids.to_vec()).map(|cid| async move {
            self.status(peer, &cid)
                .await
                .map_or_else(|cause| no_response(&cause), |info| info.short.into())
        });
        statuses.buffered(MAX_CONCURRENT_STATUSES).collect().await
    }

    async fn call_replicas(&self, peer: PeerId, cids: &[Cid]) -> Result<Vec<Evidence>, rpc::Error> {
        let limit = if cids.len() > 1 {
            BATCH_TIMEOUT
        } else {
            STATUS_TIMEOUT
        };
        let request = Replicas(cids.to_vec());

        self.call(peer, self.rpc.send(peer, &request, Some(limit)))
            .await
    }

    /// Returns whether a peer has lately rejected `PinTracker.Replicas`.
    pub(super) fn has_rejected(&self, peer: &PeerId) -> bool {
        self.rejected_at.lock().contains_key(peer)
    }

    /// Records that a peer lacks `PinTracker.Replicas`.
    fn note_rejection(&self, peer: PeerId) {
        let mut rejected_at = self.rejected_at.lock();
        rejected_at.retain(|_, at| at.elapsed() < REMEMBER_FOR);
        rejected_at.insert(peer, Instant::now());
    }

    async fn status(&self, peer: PeerId, cid: &Cid) -> Result<PinInfo, rpc::Error> {
        let argument = Writer::one(|out| out.cid(cid));
        let called = self
            .rpc
            .call(peer, Call::Status, argument, Some(STATUS_TIMEOUT));
        let reply = self.call(peer, called).await?;
        Ok(wire::status::decode(&reply, peer)?)
    }

    /// Calls a peer. Fails immediately if it has stopped sending pings, or if a call to it has just
    /// timed out.
    async fn call<T>(
        &self,
        peer: PeerId,
        called: impl Future<Output = Result<T, rpc::Error>>,
    ) -> Result<T, rpc::Error> {
        if self.membership.is_missing(&peer) {
            return Err(rpc::Error::Gone);
        }
        if self.has_just_timed_out(&peer) {
            return Err(rpc::Error::Deadline(STATUS_TIMEOUT));
        }

        let reply = called.await;
        if matches!(reply, Err(rpc::Error::Deadline(_))) {
            self.timed_out_at.lock().insert(peer, Instant::now());
        }
        reply
    }

    fn has_just_timed_out(&self, peer: &PeerId) -> bool {
        let mut timed_out_at = self.timed_out_at.lock();
        timed_out_at.retain(|_, at| at.elapsed() < STATUS_TIMEOUT);
        timed_out_at.contains_key(peer)
    }

    /// Has a peer that does not offer the query verify its replica. Such a peer says only yes or
    /// no.
    pub(super) async fn holds(&self, peer: PeerId, cid: &Cid) -> Verification {
        let request = Holds(*cid);
        let called = self.rpc.send(peer, &request, Some(STATUS_TIMEOUT));
        match self.call(peer, called).await {
            Ok(true) => Verification::Whole,
            Ok(false) => Verification::waiting("it has not verified the replica yet"),
            // Go peers do not implement the call, so their status is the best evidence. Even one
            // that has refused its status is assumed to have the pin, because otherwise an
            // untrusted peer could never remove its own replica.
            Err(rpc::Error::Server(_)) => match self.status(peer, cid).await {
                Ok(info) => self.judge_status(cid, &info),
                Err(rpc::Error::Authorization(_)) => Verification::Whole,
                Err(cause) => Verification::failed(cause),
            },
            Err(cause) => Verification::failed(cause),
        }
    }

    /// Decides whether a Go peer's status lets another replica go.
    ///
    /// A Go peer acts on each version of a pin in turn. If it lags behind, a version that it has
    /// yet to receive may make it unpin the replica that it reports.
    fn judge_status(&self, cid: &Cid, info: &PinInfo) -> Verification {
        if !Replica::of(&info.short).counts() {
            return Verification::NotStored;
        }

        match self.pinset.get(cid) {
            Ok(Some(pin)) if is_about(info, &pin) => Verification::Whole,
            Ok(Some(_)) => Verification::waiting("it has another version of the pin so far"),
            Ok(None) => Verification::NotStored,
            Err(cause) => Verification::failed(cause),
        }
    }
}

/// Returns whether a status belongs to this version of a pin. A move changes the allocations, and a
/// new request changes the time.
fn is_about(info: &PinInfo, pin: &Pin) -> bool {
    let reported = info.allocations.as_deref().unwrap_or_default();
    let allocated = pin.allocations.as_deref().unwrap_or_default();
    reported == allocated && info.created.unix() == pin.timestamp.unix()
}

/// Stands in for the response of a peer whose call has failed.
fn no_response(cause: &rpc::Error) -> Evidence {
    let mut evidence = Evidence::unknown(cause);
    evidence.reason = match cause {
        rpc::Error::Authorization(_) => Reason::NotAuthorized,
        rpc::Error::Deadline(_) => Reason::TimedOut,
        _ => Reason::Other,
    };
    evidence
}
