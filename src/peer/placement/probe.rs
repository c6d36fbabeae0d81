//! Asks other peers whether they have the content of a pin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_compat::types::{Cid, PeerId, PinInfoShort, TrackerStatus};
use futures::future::join_all;
use net::rpc;
use net::rpc::Call;
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::time::Instant;
use tracker::ReplicaCheck;
use wire::msgpack::{Reader, Writer};

use super::membership::Membership;

/// Timeout for a peer to report the status of a pin.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Requests the status of single pins from other peers.
pub(super) struct Probe {
    rpc: rpc::Client,
    membership: Arc<Membership>,
    /// When a request to each peer last timed out. The peer is then skipped for [`STATUS_TIMEOUT`], so that it does not
    /// slow down every pin.
    timed_out_at: Mutex<HashMap<PeerId, Instant>>,
}

impl Probe {
    pub(super) fn new(rpc: rpc::Client, membership: Arc<Membership>) -> Self {
        Self { rpc, membership, timed_out_at: Mutex::default() }
    }

    /// Queries the status of a CID on another peer. Fails immediately if that peer has stopped sending pings.
    pub(super) async fn status(&self, peer: PeerId, cid: &Cid) -> Result<PinInfoShort, rpc::Error> {
        let reply = self.call(peer, Call::Status, cid).await?;
        Ok(wire::status::decode(&reply, peer)?.short)
    }

    async fn call(&self, peer: PeerId, call: Call, cid: &Cid) -> Result<bytes::Bytes, rpc::Error> {
        if self.membership.is_missing(&peer) {
            return Err(rpc::Error::Gone);
        }
        {
            let mut timed_out_at = self.timed_out_at.lock();
            timed_out_at.retain(|_, at| at.elapsed() < STATUS_TIMEOUT);
            if timed_out_at.contains_key(&peer) {
                return Err(rpc::Error::Deadline(STATUS_TIMEOUT));
            }
        }
        let reply = self.rpc.call(peer, call, Writer::one(|out| out.cid(cid)), Some(STATUS_TIMEOUT)).await;
        if matches!(reply, Err(rpc::Error::Deadline(_))) {
            self.timed_out_at.lock().insert(peer, Instant::now());
        }
        reply
    }

    /// Returns whether a peer confirms that it has pinned a CID.
    async fn confirms(&self, peer: PeerId, cid: &Cid) -> bool {
        match self.status(peer, cid).await {
            Ok(short) => short.status == TrackerStatus::PINNED,
            // A peer that does not trust this one refuses `Status`, but still reveals through `Holds` whether it has
            // the pin.
            Err(rpc::Error::Authorization(_)) => match self.call(peer, Call::Holds, cid).await {
                Ok(reply) => Reader::new(&reply).bool().unwrap_or(false),
                // Go peers do not implement the `Holds` call. They are assumed to have the pin, because otherwise an
                // untrusted peer could never remove its own replica.
                Err(rpc::Error::Server(_)) => true,
                Err(_) => false,
            },
            Err(_) => false,
        }
    }
}

/// Tells the tracker which allocated peers have a pin's content, so that it can safely remove the local replica.
pub(super) struct HandoverCheck {
    pub(super) probe: Arc<Probe>,
    pub(super) consensus: Arc<dyn Consensus>,
    /// Whether replicas on untrusted peers count when deciding if this peer may remove its own replica.
    pub(super) counts_untrusted: bool,
}

#[async_trait]
impl ReplicaCheck for HandoverCheck {
    async fn confirm(&self, cid: &Cid, peers: &[PeerId]) -> Vec<PeerId> {
        let counted = peers.iter().filter(|peer| self.counts_untrusted || self.consensus.is_trusted(peer));
        let confirmed =
            counted.copied().map(|peer| async move { self.probe.confirms(peer, cid).await.then_some(peer) });
        join_all(confirmed.collect::<Vec<_>>()).await.into_iter().flatten().collect()
    }
}
