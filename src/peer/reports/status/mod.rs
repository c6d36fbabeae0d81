//! Pin status across the members: of one CID, of all pins, after a recover, and where two peers
//! disagree. Go: `cluster.go`, `globalPinInfoCid` and `RecoverAll`.

mod batch;
mod list;
mod merge;
mod pages;
mod spool;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, GlobalPinInfo, PeerId, Pin, PinInfo, PinInfoShort, PinType, TrackerStatus,
};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc::Call;
use net::{SharedNetwork, rpc};
use placement::Placement;
use state::consensus::Consensus;
use tracing::{debug, error};
use tracker::Tracker;
use wire::msgpack::Writer;

use self::batch::{Breakers, Prefetched};
use crate::DaemonSeen;
use crate::handles::Handles;
use crate::membership::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};
use crate::pins::reader::PinReader;
use crate::pins::sharded::ShardedPins;

/// Timeout for asking a member whether it still keeps a replica of a pin that is allocated to other
/// peers.
const RETAINED_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Number of bytes by which a status row from an untrusted member may exceed the size of its pin.
/// The margin leaves space for addresses and an error message.
const MAX_ROW_BYTES: usize = 16 << 10;

/// Statuses of pins with a pending or failed operation. A peer can list these without querying its
/// IPFS daemon.
const PENDING_OR_FAILED: TrackerStatus = TrackerStatus(
    TrackerStatus::ERROR.0
        | TrackerStatus::PINNING.0
        | TrackerStatus::UNPINNING.0
        | TrackerStatus::QUEUED.0,
);

/// Maximum number of concurrent status requests when the pins of two peers are compared.
const MAX_CONCURRENT: usize = 32;

/// The reason why a member has not sent a status.
#[derive(Debug, Clone)]
pub(crate) enum RowError {
    /// The member does not authorize the call. It has no rows, and this is not reported as a
    /// failure.
    Refused,
    /// The request to a member failed with this error message.
    Failed(String),
}

impl RowError {
    fn failed(cause: impl ToString) -> Self {
        Self::Failed(cause.to_string())
    }
}

/// The status rows of one member, in any order. The stream ends after an error.
type Rows = BoxStream<'static, Result<PinInfo, RowError>>;

/// Collects pin statuses from the members.
pub struct StatusQueries {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    tracker: Tracker,
    placement: Placement,
    daemon_seen: DaemonSeen,
    members: Arc<MemberClient>,
    reader: Arc<PinReader>,
    shards: Arc<ShardedPins>,
    network: SharedNetwork,
    breakers: Breakers,
    /// The directory for temporary files.
    scratch: PathBuf,
}

impl StatusQueries {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        shards: &Arc<ShardedPins>,
        scratch: PathBuf,
    ) -> Arc<Self> {
        handles.calls.serve(&handles.tracker, pages::serve);

        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            tracker: handles.tracker.clone(),
            placement: handles.placement.clone(),
            daemon_seen: handles.daemon_seen.clone(),
            members: Arc::clone(members),
            reader: Arc::clone(reader),
            shards: Arc::clone(shards),
            network: Arc::clone(&handles.network),
            breakers: Breakers::default(),
            scratch,
        })
    }

    pub async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        self.status_with(cid, local, self.tracker.status(&cid), &Prefetched::new())
            .await
    }

    /// Returns the status of a CID, using `own` as this peer's row.
    async fn status_with(
        &self,
        cid: Cid,
        local: bool,
        own: impl Future<Output = PinInfo>,
        prefetched: &Prefetched,
    ) -> Result<GlobalPinInfo> {
        if local {
            return Ok(own.await.into_global());
        }
        match self.reader.get_local(&cid)? {
            None => self.unpinned_status(cid).await,
            Some(pin) => {
                self.gather_status(&pin, Call::Status, async { Ok(own.await) }, prefetched)
                    .await
            }
        }
    }

    /// Collects the status of a pin from the members. Allocated peers are queried with `call`, and
    /// this peer's row comes from `own`. Every other member gets a `remote` row.
    async fn gather_status(
        &self,
        pin: &Pin,
        call: Call,
        own: impl Future<Output = Result<PinInfo>>,
        prefetched: &Prefetched,
    ) -> Result<GlobalPinInfo> {
        let members = self.members.roster().await?.present;
        let is_everywhere = pin.is_pin_everywhere() || self.config.follower_mode;
        let queried = if is_everywhere {
            members.clone()
        } else {
            pin.allocations.clone().unwrap_or_default()
        };

        let unallocated = members.iter().filter(|peer| !queried.contains(peer));
        let remote_rows: Vec<_> = unallocated
            .map(|peer| self.remote_row(pin, *peer))
            .collect();

        let others: Vec<PeerId> = queried
            .iter()
            .filter(|peer| **peer != self.peer)
            .copied()
            .collect();
        let others = stream::iter(others)
            .map(|peer| async move {
                match prefetched.get(&(peer, pin.cid)) {
                    Some(row) => (peer, row.clone()),
                    None => (peer, Box::pin(self.request_row(peer, call, &pin.cid)).await),
                }
            })
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect::<Vec<_>>();

        let own = async {
            if queried.contains(&self.peer) {
                Some(own.await.map_err(|cause| RowError::Failed(cause.message)))
            } else {
                None
            }
        };

        let (mut responses, own, remote_rows) =
            tokio::join!(others, own, future::join_all(remote_rows));

        // The merged status takes the pin's fields from the row that is added last, so add the rows
        // in allocation order, as the Go implementation does.
        if let Some(own) = own {
            responses.push((self.peer, own));
        }
        responses.sort_by_key(|(peer, _)| queried.iter().position(|other| other == peer));
        Ok(self.merge_responses(pin, remote_rows, responses))
    }

    /// Merges the rows of the unallocated members and the responses of the allocated ones, in that
    /// order. A failure becomes a `cluster_error` row.
    fn merge_responses(
        &self,
        pin: &Pin,
        remote_rows: Vec<PinInfo>,
        responses: Vec<(PeerId, Result<PinInfo, RowError>)>,
    ) -> GlobalPinInfo {
        // The CID and the name are initialized from the pinset, so they are set even if no member
        // returns a row.
        let mut global = GlobalPinInfo {
            cid: Some(pin.cid),
            name: pin.options.name.clone(),
            ..Default::default()
        };
        for row in remote_rows {
            global.add(row);
        }

        for (peer, response) in responses {
            match response {
                Ok(mut row) => {
                    if let Some(status) = self.placement.corrected_status(peer, pin.cid, &row.short)
                    {
                        row.short = status;
                    }
                    global.add(row);
                }
                Err(RowError::Refused) => {}
                Err(RowError::Failed(cause)) => {
                    log_broadcast_error(self.peer, peer, &cause);
                    global.add(self.placeholder_row(
                        pin,
                        &peer,
                        TrackerStatus::CLUSTER_ERROR,
                        cause,
                    ));
                }
            }
        }
        global
    }

    /// Builds a pin's status row for a member that the pin is not allocated to. The member is
    /// queried only if it has announced that it still keeps replicas which are no longer allocated
    /// to it.
    async fn remote_row(&self, pin: &Pin, peer: PeerId) -> PinInfo {
        let mut row = self.placeholder_row(pin, &peer, TrackerStatus::REMOTE, String::new());
        if peer == self.peer {
            row.short.retained = self.tracker.retained(&pin.cid);
        } else if self.placement.retains_replicas(&peer) {
            let request = self.request_row(peer, Call::Status, &pin.cid);
            row.short.retained = match tokio::time::timeout(RETAINED_TIMEOUT, request).await {
                Ok(Ok(reported)) => reported.short.retained,
                _ => None,
            };
        }
        row
    }

    pub(crate) async fn request_row(
        &self,
        peer: PeerId,
        call: Call,
        cid: &Cid,
    ) -> Result<PinInfo, RowError> {
        let argument = Writer::one(|out| out.cid(cid));
        let reply = self
            .members
            .request(peer, call, &argument, Some(REQUEST_TIMEOUT))
            .await
            .map_err(to_row_error)?;
        wire::status::decode(&reply, peer).map_err(|cause| RowError::Failed(cause.to_string()))
    }

    /// Streams a member's status rows. The stream ends after the first error.
    fn request_rows(self: &Arc<Self>, peer: PeerId, call: Call, arguments: Vec<Vec<u8>>) -> Rows {
        let replies = self.members.request_list(peer, call.method(), arguments);
        stream::unfold(Some((Arc::clone(self), replies)), move |state| async move {
            let (this, mut replies) = state?;
            loop {
                let reply = match replies.next().await? {
                    Ok(reply) => reply,
                    Err(cause) => return Some((Err(to_row_error(cause)), None)),
                };

                let n_bytes = reply.len();
                let error = match wire::status::decode(&reply, peer) {
                    Ok(row) if this.is_oversized(&row, n_bytes) => {
                        format!(
                            "a row of {n_bytes} bytes exceeds its pin by more than {MAX_ROW_BYTES}"
                        )
                    }
                    Ok(row) => return Some((Ok(row), Some((this, replies)))),
                    // A pin status without a CID is skipped.
                    Err(wire::Error::RowWithoutCid) => continue,
                    Err(cause) => cause.to_string(),
                };
                return Some((Err(RowError::Failed(error)), None));
            }
        })
        .boxed()
    }

    /// Whether an untrusted member's row is much larger than its pin. Such rows are rejected,
    /// because rows are kept until the other members' rows arrive.
    fn is_oversized(&self, row: &PinInfo, n_bytes: usize) -> bool {
        if n_bytes <= MAX_ROW_BYTES || self.consensus.is_trusted(&row.peer) {
            return false;
        }

        let pin_bytes = match self.reader.get_local(&row.cid) {
            Ok(Some(pin)) => wire::pin::encode(&pin).len(),
            _ => 0,
        };
        n_bytes > MAX_ROW_BYTES + pin_bytes
    }

    /// Builds the status of a CID that is not in the pinset. Every member is reported as `unpinned`
    /// without being queried.
    async fn unpinned_status(&self, cid: Cid) -> Result<GlobalPinInfo> {
        let pin = Pin {
            timestamp: Time::now(),
            allocations: Some(Vec::new()),
            ..Pin::new(cid)
        };

        let mut global = GlobalPinInfo::default();
        for peer in self.members.roster().await?.present {
            let row = self.placeholder_row(&pin, &peer, TrackerStatus::UNPINNED, String::new());
            global.add(PinInfo {
                origins: None,
                metadata: None,
                ..row
            });
        }
        Ok(global)
    }

    /// Builds a status row on behalf of a member that did not report one.
    fn placeholder_row(
        &self,
        pin: &Pin,
        peer: &PeerId,
        status: TrackerStatus,
        error: String,
    ) -> PinInfo {
        PinInfo {
            cid: pin.cid,
            name: pin.options.name.clone(),
            peer: *peer,
            allocations: pin.allocations.clone(),
            origins: pin.options.origins.clone(),
            created: pin.timestamp,
            metadata: pin.options.metadata.clone(),
            short: self.placeholder_status(peer, status, error),
        }
    }

    fn placeholder_status(
        &self,
        peer: &PeerId,
        status: TrackerStatus,
        error: String,
    ) -> PinInfoShort {
        if *peer != self.peer {
            return self.members.status_from_ping(peer, status, error);
        }

        let (ipfs_peer_id, ipfs_peer_addresses) = self.daemon_seen.get();
        PinInfoShort {
            peername: self.config.peername.clone(),
            ipfs_peer_id,
            ipfs_peer_addresses,
            status,
            timestamp: Time::now(),
            error,
            attempt_count: 0,
            priority_pin: false,
            retained: None,
        }
    }

    pub async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo> {
        if local {
            return self.recover_local(&cid).await.map(PinInfo::into_global);
        }
        match self.reader.get_local(&cid)? {
            None => self.unpinned_status(cid).await,
            Some(pin) => {
                self.gather_status(
                    &pin,
                    Call::Recover,
                    self.recover_local(&cid),
                    &Prefetched::new(),
                )
                .await
            }
        }
    }

    /// Recovers a pin on this peer. For a sharded pin, every part is recovered.
    pub(crate) async fn recover_local(&self, cid: &Cid) -> Result<PinInfo> {
        let pin = self.reader.get_local(cid)?.ok_or_else(Error::not_found)?;
        if pin.pin_type == PinType::Meta {
            return self.shards.recover_meta(&pin).await;
        }
        self.tracker.recover(cid).await.map_err(Error::internal)
    }

    /// Lists the pins whose status differs between this peer and `other`, with the rows of both. If
    /// the consensus cannot compare the two pinsets, the statuses of all pins are scanned.
    pub fn differing(self: &Arc<Self>, other: PeerId) -> Items<GlobalPinInfo> {
        let this = Arc::clone(self);
        let infos = async move {
            if !this.members.roster().await?.present.contains(&other) {
                return Err(Error::bad_request(format!(
                    "{other} is not a member of the cluster"
                )));
            }

            let Some(cids) = this.candidate_cids(other).await? else {
                let me = this.peer.to_string();
                let other = other.to_string();
                let all = this.status_all(TrackerStatus::UNDEFINED, false);
                return Ok(all
                    .try_filter(move |info| future::ready(!info.agree(&me, &other)))
                    .boxed());
            };

            let infos = stream::iter(cids).map(move |cid| {
                let this = Arc::clone(&this);
                async move { this.if_differing(cid, other).await }
            });
            let infos = infos.buffered(MAX_CONCURRENT).try_filter_map(future::ok);
            Ok::<_, Error>(infos.boxed())
        };

        stream::once(infos).try_flatten().boxed()
    }

    /// Returns the CIDs on which two peers may disagree: pinset differences and the pending or
    /// failed operations of either peer. Returns `None` if the pinsets cannot be compared.
    async fn candidate_cids(self: &Arc<Self>, other: PeerId) -> Result<Option<BTreeSet<Cid>>> {
        let unreachable =
            |cause: &dyn std::fmt::Display| Error::internal(format!("{other}: {cause}"));
        let differing = self
            .consensus
            .differing(other)
            .await
            .map_err(|cause| unreachable(&cause))?;
        let Some(differing) = differing else {
            return Ok(None);
        };

        let mut cids: BTreeSet<Cid> = differing.into_iter().collect();
        let mut own = self.tracker.status_all(PENDING_OR_FAILED);
        while let Some(info) = own.next().await {
            cids.insert(info.map_err(Error::internal)?.cid);
        }

        let mut theirs = self.request_rows(
            other,
            Call::StatusAll,
            vec![wire::status::encode_filter(PENDING_OR_FAILED)],
        );
        while let Some(info) = theirs.next().await {
            match info {
                Ok(info) => _ = cids.insert(info.cid),
                Err(RowError::Refused) => {
                    return Err(unreachable(&"it does not respond to this peer"));
                }
                Err(RowError::Failed(cause)) => return Err(unreachable(&cause)),
            }
        }
        Ok(Some(cids))
    }

    async fn if_differing(&self, cid: Cid, other: PeerId) -> Result<Option<GlobalPinInfo>> {
        let (own, theirs) = tokio::join!(
            self.tracker.status(&cid),
            self.request_row(other, Call::Status, &cid)
        );
        let theirs = theirs.map_err(|ended| match ended {
            RowError::Refused => Error::internal(format!("{other} does not respond to this peer")),
            RowError::Failed(cause) => Error::internal(format!("{other}: {cause}")),
        })?;

        let mut info = GlobalPinInfo::default();
        // The merged status takes the pin's fields from the row that is added last. The order
        // matters because one of the two peers may not know the pin.
        let rows = if own.name.is_empty() {
            [own, theirs]
        } else {
            [theirs, own]
        };
        for row in rows {
            info.add(row);
        }

        if info.agree(&self.peer.to_string(), &other.to_string()) {
            return Ok(None);
        }
        Ok(Some(info))
    }
}

fn to_row_error(cause: rpc::Error) -> RowError {
    if cause.is_refusal() {
        debug!(target: "cluster", "rpc auth error: {cause}");
        RowError::Refused
    } else {
        RowError::Failed(cause.to_string())
    }
}

fn log_broadcast_error(me: PeerId, peer: PeerId, cause: &str) {
    error!(target: "cluster", routine = true, "{me}: error in broadcast response from {peer}: {cause}");
}
