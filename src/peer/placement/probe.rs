//! Asks other peers whether they have the content of a pin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_types::{Cid, PeerId, PinInfoShort, Replica};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use net::rpc;
use net::rpc::Call;
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::time::Instant;
use tracker::ReplicaCheck;
use wire::msgpack::{Reader, Writer};
use wire::replicas::Evidence;

use super::membership::Membership;

/// Timeout for a peer to report the status of a pin.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a peer to report on several pins at once.
pub(super) const BATCH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a peer that lacks `PinTracker.Replicas` is asked for statuses instead, before that call
/// is tried again.
const FALLBACK_FOR: Duration = Duration::from_secs(60);
/// Maximum number of concurrent status requests that replace one such call.
const MAX_CONCURRENT_STATUSES: usize = 8;

/// Asks other peers about their replicas of given pins.
pub(super) struct Probe {
    rpc: rpc::Client,
    membership: Arc<Membership>,
    /// When a request to each peer last timed out. The peer is then skipped for [`STATUS_TIMEOUT`],
    /// so that it does not slow down every pin.
    timed_out_at: Mutex<HashMap<PeerId, Instant>>,
    /// When each peer last rejected `PinTracker.Replicas`.
    rejected_at: Mutex<HashMap<PeerId, Instant>>,
}

impl Probe {
    pub(super) fn new(rpc: rpc::Client, membership: Arc<Membership>) -> Self {
        Self {
            rpc,
            membership,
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
                Ok(reply) => {
                    let replicas = wire::replicas::decode(&reply, cids.len());
                    return replicas
                        .unwrap_or_else(|cause| vec![Evidence::unknown(cause); cids.len()]);
                }
                Err(rpc::Error::Server(_)) => self.note_rejection(peer),
                Err(cause) => return vec![Evidence::unknown(cause); cids.len()],
            }
        }

        let statuses = stream::iter(cids.to_vec()).map(|cid| async move {
            self.status(peer, &cid)
                .await
                .map_or_else(Evidence::unknown, Evidence::from)
        });
        statuses.buffered(MAX_CONCURRENT_STATUSES).collect().await
    }

    async fn call_replicas(&self, peer: PeerId, cids: &[Cid]) -> Result<bytes::Bytes, rpc::Error> {
        let limit = if cids.len() > 1 {
            BATCH_TIMEOUT
        } else {
            STATUS_TIMEOUT
        };
        let argument = wire::replicas::encode_request(cids);

        self.call(peer, Call::Replicas, argument, limit).await
    }

    /// Records that a peer lacks `PinTracker.Replicas`.
    fn note_rejection(&self, peer: PeerId) {
        let mut rejected_at = self.rejected_at.lock();
        rejected_at.retain(|_, at| at.elapsed() < FALLBACK_FOR);
        rejected_at.insert(peer, Instant::now());
    }

    async fn status(&self, peer: PeerId, cid: &Cid) -> Result<PinInfoShort, rpc::Error> {
        let reply = self.call_about(peer, Call::Status, cid).await?;
        Ok(wire::status::decode(&reply, peer)?.short)
    }

    async fn call_about(
        &self,
        peer: PeerId,
        call: Call,
        cid: &Cid,
    ) -> Result<bytes::Bytes, rpc::Error> {
        self.call(peer, call, Writer::one(|out| out.cid(cid)), STATUS_TIMEOUT)
            .await
    }

    /// Calls a peer. Fails immediately if it has stopped sending pings, or if a call to it has just
    /// timed out.
    async fn call(
        &self,
        peer: PeerId,
        call: Call,
        argument: Vec<u8>,
        limit: Duration,
    ) -> Result<bytes::Bytes, rpc::Error> {
        if self.membership.is_missing(&peer) {
            return Err(rpc::Error::Gone);
        }
        if self.has_just_timed_out(&peer) {
            return Err(rpc::Error::Deadline(STATUS_TIMEOUT));
        }

        let reply = self.rpc.call(peer, call, argument, Some(limit)).await;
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

    /// Returns whether a peer confirms that it has pinned a CID, and has verified the blocks if it
    /// can.
    pub(super) async fn confirms(&self, peer: PeerId, cid: &Cid) -> bool {
        match self.status(peer, cid).await {
            Ok(short) if Replica::of(&short).counts() => {}
            // A peer that does not trust this one refuses `Status`, but still responds to `Holds`.
            Err(rpc::Error::Authorization(_)) => {}
            Ok(_) | Err(_) => return false,
        }

        match self.call_about(peer, Call::Holds, cid).await {
            Ok(reply) => Reader::new(&reply).bool().unwrap_or(false),
            // Go peers do not implement the `Holds` call. Even one that has refused `Status` is
            // assumed to have the pin, because otherwise an untrusted peer could never remove its
            // own replica.
            Err(rpc::Error::Server(_)) => true,
            Err(_) => false,
        }
    }
}

/// Tells the tracker which allocated peers have a pin's content, so that it can safely remove the
/// local replica.
pub(super) struct HandoverCheck {
    pub(super) probe: Arc<Probe>,
    pub(super) consensus: Arc<dyn Consensus>,
    /// Whether replicas on untrusted peers count when deciding if this peer may remove its own
    /// replica.
    pub(super) counts_untrusted: bool,
}

#[async_trait]
impl ReplicaCheck for HandoverCheck {
    async fn confirm(&self, cid: &Cid, peers: &[PeerId]) -> Vec<PeerId> {
        let counted = peers
            .iter()
            .filter(|peer| self.counts_untrusted || self.consensus.is_trusted(peer));
        let confirmed = counted
            .copied()
            .map(|peer| async move { self.probe.confirms(peer, cid).await.then_some(peer) });

        join_all(confirmed.collect::<Vec<_>>())
            .await
            .into_iter()
            .flatten()
            .collect()
    }
}
