//! Forwards edits and the requests of upper clusters to the *coordinator* of their CID: the reachable Rust peer that is
//! closest to it. Connected peers choose the same coordinator, which serialises these requests.
//!
//! In CRDT mode, the condition of an edit is checked on one peer only. And an upper cluster that moves a pin claims and
//! releases it at the same time through different peers, which must not unpin it in between.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{Error, PIN_NOT_FOUND, Result};
use cluster_compat::types::{Cid, PeerId, Pin};
use net::rpc::Call;
use net::{SharedNetwork, rpc};
use state::consensus::Consensus;
use tokio::time::{sleep, timeout};
use tracing::debug;
use wire::edit::{EditRequest, UpperRequest};

use super::request::{Change, Request};
use crate::cluster::handles::Handles;
use crate::cluster::internal_error;
use crate::cluster::membership::members::{MemberClient, REQUEST_TIMEOUT};
use crate::placement::{Placement, n_closer};

/// How long a peer waits to receive a version of a pin that another peer already has.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);
const VERSION_POLL_EVERY: Duration = Duration::from_millis(10);

pub(super) struct Coordinators {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    placement: Placement,
    members: Arc<MemberClient>,
}

impl Coordinators {
    pub(super) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Self {
        Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
        }
    }

    /// Returns the peers to which a request should go instead of this one, the closest first.
    pub(super) fn of(&self, request: &Request) -> Vec<PeerId> {
        let cid = &request.cid;
        let needs_coordinator = match request.change {
            Change::Edit(_) => self.consensus.version_of(cid).is_some(),
            Change::Claim(..) | Change::Release => request.party.upper_peer().is_some(),
            _ => false,
        };
        if request.is_forwarded || !needs_coordinator {
            return Vec::new();
        }
        let (mut members, connected) =
            (self.placement.membership().live_members(), self.network.connected_peers());
        members.retain(|peer| *peer == self.peer || connected.contains(peer));
        let all = members.clone();
        members.sort_by_cached_key(|peer| n_closer(cid, peer, &all));
        members.into_iter().take_while(|peer| *peer != self.peer).collect()
    }

    /// Sends a request to the first of `peers` that accepts it, and waits until its result is visible on this peer.
    /// Returns `None` if none does.
    pub(super) async fn forward(&self, request: &Request, peers: &[PeerId]) -> Result<Option<Pin>> {
        let (cid, version) = (request.cid, self.version_of(&request.cid));
        let (call, argument) = match (&request.change, request.party.upper_peer()) {
            (Change::Edit(edit), _) => {
                (Call::Edit, wire::edit::encode_request(&EditRequest { cid, edit: edit.clone(), version }))
            }
            (_, Some(through)) => {
                let (pin, is_release) =
                    (request.wanted().cloned().unwrap_or_else(|| Pin::new(cid)), request.wanted().is_none());
                (
                    Call::PinForUpper,
                    wire::edit::encode_upper(&UpperRequest { pin, through, is_release, version }),
                )
            }
            _ => return Ok(None),
        };
        for peer in peers {
            let response = async {
                let reply = self.members.request(*peer, call, &argument, Some(REQUEST_TIMEOUT)).await?;
                Ok::<_, rpc::Error>(wire::edit::decode_response(&reply)?)
            };
            match response.await {
                Ok(Some((pin, new))) => {
                    self.consensus.refresh().await;
                    // A removed pin has version 0.
                    self.wait_until(
                        &cid,
                        |own| if new == 0 { own != version || own == 0 } else { own >= new },
                    )
                    .await;
                    return Ok(Some(pin));
                }
                Ok(None) => debug!(target: "cluster", "{peer} declines to coordinate a write of {cid}"),
                Err(rpc::Error::Method(cause)) if cause == PIN_NOT_FOUND => return Err(Error::not_found()),
                Err(rpc::Error::Method(cause)) => return Err(internal_error(cause)),
                // These requests are idempotent, so it does not matter whether the failed peer has applied it.
                Err(cause) => {
                    debug!(target: "cluster", "{peer} does not coordinate a write of {cid}: {cause}")
                }
            }
        }
        Ok(None)
    }

    pub(super) fn version_of(&self, cid: &Cid) -> u64 {
        self.consensus.version_of(cid).unwrap_or(0)
    }

    /// Waits until the local version of a pin satisfies a condition. Returns `false` on timeout.
    pub(super) async fn wait_until(&self, cid: &Cid, is_reached: impl Fn(u64) -> bool) -> bool {
        let caught_up = async {
            while self.consensus.version_of(cid).is_some_and(|own| !is_reached(own)) {
                sleep(VERSION_POLL_EVERY).await;
            }
        };
        timeout(VERSION_TIMEOUT, caught_up).await.is_ok()
    }
}
