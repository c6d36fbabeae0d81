//! Keeps an audit from counting pins that a lower Go cluster only lists.
//!
//! Such a pin has the status `pinned`, but leaves a gap in its peer's health report. A member with
//! a gap is asked about each of its replicas, as for `safe-to-stop`.

use cluster_types::{Cid, GlobalPinInfo, PeerId, Replica, TrackerStatus};
use futures::{StreamExt as _, stream};
use net::rpc;
use placement::Placement;

use crate::health::reports::GetReport;
use crate::membership::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};

/// The members whose status `pinned` may not stand for a replica.
pub(super) struct Doubts(Vec<PeerId>);

impl Doubts {
    /// Asks other members for their health reports.
    pub(super) async fn among(members: &MemberClient, peers: Vec<PeerId>) -> Self {
        let mut responses = stream::iter(peers)
            .map(|peer| async move { (peer, has_gap(members, peer).await) })
            .buffered(MAX_CONCURRENT_REQUESTS);

        let mut doubts = Self(Vec::new());
        while let Some((peer, has_gap)) = responses.next().await {
            if has_gap {
                doubts.add(peer);
            }
        }
        doubts
    }

    pub(super) fn add(&mut self, peer: PeerId) {
        self.0.push(peer);
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Turns each `pinned` for which its peer has no evidence into an error.
    pub(super) async fn correct(&self, placement: &Placement, cid: Cid, info: &mut GlobalPinInfo) {
        let mut peers = self.0.clone();
        peers.retain(|peer| {
            let short = info.peer_map.get(&peer.to_string());
            short.is_some_and(|short| short.status == TrackerStatus::PINNED)
        });

        for (peer, evidence) in placement.evidence_of(cid, &peers).await {
            if evidence.replica == Replica::Unknown
                && let Some(mut short) = info.peer_map.get(&peer.to_string()).cloned()
            {
                short.status = TrackerStatus::CLUSTER_ERROR;
                short.error = evidence.error;
                info.add_view(&peer, short);
            }
        }
    }
}

async fn has_gap(members: &MemberClient, peer: PeerId) -> bool {
    match members
        .send(peer, &GetReport(Vec::new()), Some(REQUEST_TIMEOUT))
        .await
    {
        Ok(report) => !report.gap.is_empty(),
        // A Go peer knows no more than its statuses.
        Err(rpc::Error::Server(_)) => false,
        Err(_) => true,
    }
}
