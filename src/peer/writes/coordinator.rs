//! Forwards edits and the requests of upper clusters to the *coordinator* of their CID: the
//! reachable Rust peer that is closest to it. Connected peers choose the same coordinator, which
//! serialises these requests.
//!
//! In CRDT mode, the condition of an edit is checked on one peer only. And an upper cluster that
//! moves a pin claims and releases it at the same time through different peers, which must not
//! unpin it in between.
//!
//! Peers can disagree about the coordinator while connections change. So the coordinator first
//! catches up with the sender's version of the pin, and the sender then with the coordinator's. A
//! request therefore sees the result of each earlier request through the same peer, wherever that
//! was applied.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Existing, Result};
use cluster_types::{Cid, Party, PeerId, Pin};
use futures::future;
use net::rpc::{Encoding, Method};
use net::{SharedNetwork, rpc};
use placement::{Placement, n_closer};
use state::consensus::Consensus;
use tokio::time::{sleep, timeout};
use tracing::debug;
use wire::edit::{self, EditRequest, Edited, PinVersion, UpperRequest};

use super::PinWriter;
use super::request::{Change, Request};
use crate::acknowledgement::Acknowledger;
use crate::handles::Handles;
use crate::membership::members::{MemberClient, REQUEST_TIMEOUT};

/// How long a peer waits to receive a version of a pin that another peer already has.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);
const VERSION_POLL_EVERY: Duration = Duration::from_millis(10);

/// The method that forwards an edit. The changes of folders use it too.
pub const EDIT: Method = Method::new("Cluster", "Edit").with_pins();

/// Forwards the edit of a pin. The reply is `None` if the peer declines to coordinate it.
struct Edit(EditRequest);

impl rpc::Request for Edit {
    type Reply = Option<Edited>;
    const METHOD: Method = EDIT;
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| edit::encode_request(&request.0),
        read: |data| Ok(Some(Self(edit::decode_request(data)?))),
        write_reply: |edited| edit::encode_response(edited.as_ref()),
        read_reply: |_, data, _| edit::decode_response(data),
    };
}

/// Like [`Edit`], for the claim or the release of an upper cluster.
struct PinForUpper(UpperRequest);

impl rpc::Request for PinForUpper {
    type Reply = Option<Edited>;
    const METHOD: Method = Method::new("Cluster", "PinForUpper").with_pins();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| edit::encode_upper(&request.0),
        read: |data| Ok(Some(Self(edit::decode_upper(data)?))),
        write_reply: Edit::ENCODING.write_reply,
        read_reply: |_, data, _| edit::decode_response(data),
    };
}

enum Forwarded {
    Edit(Box<Edit>),
    Upper(Box<PinForUpper>),
}

pub(super) fn serve(calls: &rpc::Registry, writer: &Arc<PinWriter>) {
    calls.serve(writer, |writer, Edit(edit)| async move {
        let request = Request::new(edit.cid, Party::users(), Change::Edit(edit.edit));
        Ok(writer.coordinate(request, edit.version).await?)
    });

    calls.serve(writer, |writer, PinForUpper(upper)| async move {
        let party = Party::upper_cluster(upper.through);
        let request = if upper.is_release {
            Request::new(upper.pin.cid, party, Change::Release)
        } else {
            Request::claim(party, upper.pin, Existing::Merge)
        };
        Ok(writer.coordinate(request, upper.version).await?)
    });
}

pub(super) struct Coordinators {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    placement: Placement,
    members: Arc<MemberClient>,
    acknowledger: Arc<Acknowledger>,
}

impl Coordinators {
    pub(super) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        acknowledger: &Arc<Acknowledger>,
    ) -> Self {
        Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            acknowledger: Arc::clone(acknowledger),
        }
    }

    /// Returns the peers to which a request should go instead of this one, the closest first.
    pub(super) async fn of(&self, request: &Request) -> Vec<PeerId> {
        let cid = &request.cid;
        let needs_coordinator = match request.change {
            Change::Edit(_) => self.consensus.version_of(cid).is_some(),
            Change::Claim(..) | Change::Release => request.party.upper_peer().is_some(),
            _ => false,
        };
        if request.is_forwarded || !needs_coordinator {
            return Vec::new();
        }

        let membership = self.placement.membership();
        // Until their next periodic refresh, the peers would disagree about a member that has just
        // joined.
        Box::pin(membership.refresh()).await;
        let mut members = membership.live_members();
        let connected = self.network.connected_peers();
        members.retain(|peer| *peer == self.peer || connected.contains(peer));

        let all = members.clone();
        members.sort_by_cached_key(|peer| n_closer(cid, peer, &all));
        let closer = members.into_iter().take_while(|peer| *peer != self.peer);
        closer.collect()
    }

    /// Sends a request to the first of `peers` that accepts it, and waits until its result is
    /// visible on this peer. Returns `None` if none does.
    pub(super) async fn forward(&self, request: &Request, peers: &[PeerId]) -> Result<Option<Pin>> {
        let cid = request.cid;
        let version = self.version_of(&request.cid)?;
        let sent_height = version.height;
        let Some(forwarded) = to_call(request, version) else {
            return Ok(None);
        };

        for peer in peers {
            let limit = Some(REQUEST_TIMEOUT);
            let response = match &forwarded {
                Forwarded::Edit(edit) => self.members.send(*peer, &**edit, limit).await,
                Forwarded::Upper(upper) => self.members.send(*peer, &**upper, limit).await,
            };

            match response {
                Ok(Some((pin, new))) => {
                    self.consensus.refresh().await;
                    // The pin may have been written again since the coordinator has removed it.
                    let is_reached = |own| match new.height {
                        0 => own == 0 || own != sent_height,
                        height => own >= height,
                    };
                    if !self.catch_up(&cid, &new, Some(*peer), is_reached).await {
                        self.acknowledger.report_unconfirmed(&request.notice);
                    }
                    return Ok(Some(pin));
                }
                Ok(None) => {
                    debug!(target: "cluster", "{peer} declines to coordinate a write of {cid}");
                }
                Err(rpc::Error::Method(cause)) => return Err(Error::internal(cause)),
                // These requests are idempotent, so it does not matter whether the failed peer has
                // applied it.
                Err(cause) => {
                    debug!(
                        target: "cluster",
                        "{peer} does not coordinate a write of {cid}: {cause}"
                    );
                }
            }
        }
        Ok(None)
    }

    pub(super) fn version_of(&self, cid: &Cid) -> Result<PinVersion> {
        self.consensus.pin_version(cid).map_err(Error::internal)
    }

    /// Waits for the version of the pin that the sender of a request has. Returns whether this peer
    /// may coordinate it.
    pub(super) async fn catch_up_with_sender(
        &self,
        request: &Request,
        version: &PinVersion,
    ) -> bool {
        // A height without DAG nodes never arrives if this peer has just removed the pin.
        let is_required = matches!(request.change, Change::Edit(_)) || !version.nodes.is_empty();
        let is_height_reached = |own| own >= version.height;
        let is_caught_up = self
            .catch_up(&request.cid, version, None, is_height_reached)
            .await;

        // The heads that stand for an absent pin depend on all other writes, so a busy peer can
        // miss the time limit.
        is_caught_up || !is_required || version.height == 0
    }

    /// Waits until this peer has seen the writes of a pin that another peer has seen. Returns
    /// `false` on timeout. If the version names no DAG nodes, `is_height_reached` judges the local
    /// pin's height instead.
    async fn catch_up(
        &self,
        cid: &Cid,
        version: &PinVersion,
        source: Option<PeerId>,
        is_height_reached: impl Fn(u64) -> bool,
    ) -> bool {
        let is_reached = || match self.consensus.version_of(cid) {
            None => true,
            Some(own) if version.nodes.is_empty() => is_height_reached(own),
            Some(own) if version.height == 0 => own == 0,
            Some(_) => self.consensus.has_merged(&version.nodes) || self.has_adds(cid, version),
        };

        let polled = pin!(async {
            while !is_reached() {
                sleep(VERSION_POLL_EVERY).await;
            }
        });
        let fetched = pin!(async {
            if version.nodes.is_empty() {
                future::pending::<()>().await;
            } else {
                self.consensus.merge_heads(source, &version.nodes).await;
            }
        });

        timeout(VERSION_TIMEOUT, future::select(polled, fetched))
            .await
            .is_ok()
    }

    /// Returns whether the local pin has all writes of a version. A new member has them before it
    /// has downloaded the hashes of their DAG nodes.
    fn has_adds(&self, cid: &Cid, version: &PinVersion) -> bool {
        let own = self.consensus.pin_version(cid);
        own.is_ok_and(|own| version.nodes.iter().all(|node| own.nodes.contains(node)))
    }
}

/// Returns the call that forwards a request, or `None` if it is neither an edit
/// nor the request of an upper cluster.
fn to_call(request: &Request, version: PinVersion) -> Option<Forwarded> {
    let cid = request.cid;
    if let Change::Edit(edit) = &request.change {
        let edit = edit.clone();
        let edit = Edit(EditRequest { cid, edit, version });
        return Some(Forwarded::Edit(Box::new(edit)));
    }

    let through = request.party.upper_peer()?;
    let upper = UpperRequest {
        pin: request.wanted().cloned().unwrap_or_else(|| Pin::new(cid)),
        through,
        is_release: request.wanted().is_none(),
        version,
    };
    Some(Forwarded::Upper(Box::new(PinForUpper(upper))))
}
