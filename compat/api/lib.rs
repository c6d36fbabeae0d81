//! The [`ClusterApi`] trait, and what every server in front of a cluster needs.
//!
//! [`ClusterApi`] is the only interface between a peer and its front ends: the HTTP APIs, the
//! command-line tools and the shell. It is implemented by the in-process peer, by
//! `RestClient` and by the fake cluster of the tests. Long results are
//! streams ([`Items`]), which yield errors as items.
//!
//! | module | contents |
//! | --- | --- |
//! | [`server`] | the middleware and routing that the REST API and the pinning service share |
//! | [`access`], [`admission`] | who may send a request, and how much capacity it may take |
//! | [`rpc`] | the conventions of Kubo's RPC API, for the proxy and the embedded node |

pub mod access;
#[doc(hidden)]
pub mod acknowledgement;
pub mod admission;
mod allocations;
mod archive;
pub mod auth;
mod direct;
mod file_info;
pub mod held_lines;
mod links;
#[doc(hidden)]
pub mod listing;
mod names;
#[doc(hidden)]
pub mod omissions;
pub mod rpc;
pub mod server;
mod session;
pub mod space;
#[cfg(feature = "testing")]
pub mod testing;
mod usage;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
pub use cluster_types::api::{
    CONTENT_DENIED, Code, DaemonResponse, Entry, EntryKind, Error, ErrorKind, FetchLimits,
    FetchProgress, Items, LocalBlocks, MfsWrite, NO_DESTINATION, NO_LEADER, NO_SPACE, NOT_APPLIED,
    PARTLY_APPLIED, PIN_NOT_FOUND, PREFERS_REASONS, PinRequest, Requester, Result, SpaceRemedy,
    Upload, is_no_space, no_space_message, split_reason, with_reason,
};
use cluster_types::go::time::Duration;
use cluster_types::{
    About, Activity, AddParams, AddedOutput, Alert, AuditRow, Bandwidths, Cid, ConnectGraph,
    ContentEntry, ContentFormat, ContentPath, CreatedToken, Drain, EventBatch, Fetching, GcReport,
    GlobalPinInfo, GlobalRepoGc, HealthSummary, Id, ImportEvent, ImportOptions, IpfsRepoStat,
    ListedToken, Maintenance, Metric, MissingPeer, MoveProgress, NOT_UTF8, Orphan, Page, Party,
    PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinOptions, PinQuery, PinTypes, PinsetState, Purpose,
    RaftHealth, RemovedPin, ReplicaCount, RestoredPin, Revocation, Shortlist, Summary, Token,
    TokenRequest, TrackerStatus, Version, Why,
};
use futures::future::{self, BoxFuture};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt as _};

pub use self::allocations::resolve_allocations;
pub use self::archive::ArchiveApi;
pub use self::direct::keep_recursive;
pub use self::file_info::{FileInfoApi, PublicHosts};
#[doc(hidden)]
pub use self::links::LinkApi;
pub use self::names::{FolderUpload, NameApi, Publication};
pub use self::session::Session;
pub use self::usage::UsageApi;

/// Strips the appended causes from the error messages of an add request, because the Go
/// implementation sends none.
pub fn without_reasons<T: Send + 'static>(items: Items<T>) -> Items<T> {
    let shorten = |error: Error| Error {
        message: split_reason(&error.message).0.to_owned(),
        ..error
    };
    items.map(move |item| item.map_err(shorten)).boxed()
}

fn not_offered<T: Send + 'static>(what: &str) -> Items<T> {
    stream::iter([Err(Error::internal(format!(
        "{what} is not offered by this peer"
    )))])
    .boxed()
}

/// A subscription to a peer's events, returned by [`ClusterApi::events`].
pub struct EventFeed {
    /// ID of the event that precedes the first event of this subscription.
    pub after: u64,
    /// Whether events after the requested ID are no longer available. If so, the feed starts with
    /// the next new event.
    pub is_gone: bool,
    /// Batches of events, until the peer stops. A reader that falls behind gets an event that
    /// reports the gap.
    pub batches: BoxStream<'static, Arc<EventBatch>>,
}

fn no_undo<T>() -> Result<T> {
    Err(Error::internal(
        "restoring pins is not offered by this peer",
    ))
}

fn no_tokens<T>() -> Result<T> {
    Err(Error::internal(
        "scoped tokens are not offered by this peer",
    ))
}

/// Implements [`ClusterApi::why`] using only calls that Go peers support too.
pub async fn composed_why<A: ClusterApi + ?Sized>(api: &A, cid: Cid) -> Result<Why> {
    let pin = match api.allocation(cid).await {
        Ok(pin) => Some(pin),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error),
    };
    let status = api.status(cid, false).await?;

    let members: Vec<Id> = api
        .peers()
        .filter_map(|item| async { item.ok() })
        .collect()
        .await;

    let mut metrics = Vec::new();
    for name in api.metric_names().await? {
        metrics.extend(api.metrics(&name).await?);
    }

    Ok(Why::compose(cid, pin, &status, &members, metrics))
}

/// Selects the requested page of `query` from unordered pins. Reads the entire stream but holds
/// only about one page in memory.
pub async fn page_among(mut pins: Items<Pin>, query: &PinQuery) -> Result<Page<Pin>> {
    let mut shortlist = Shortlist::new(query).map_err(Error::bad_request)?;
    while let Some(pin) = pins.next().await {
        shortlist.push(pin?);
    }
    Ok(shortlist.finish())
}

/// Handles an add request whose pin options are not valid UTF-8. As in Go, the files are imported
/// and the request then fails at the pinning step.
pub fn import_unpinnable(
    api: &dyn ClusterApi,
    mut params: AddParams,
    options: ImportOptions,
    upload: Box<dyn Upload>,
) -> Items<ImportEvent> {
    let was_no_pin = std::mem::replace(&mut params.no_pin, true);
    if was_no_pin || options.only_hash {
        return api.import(params, options, upload);
    }

    let end = stream::once(async { Err(Error::internal(NOT_UTF8)) });
    let outputs = api.import(params, options, upload).chain(end);
    // The stream ends after the first error.
    outputs
        .scan(false, |has_failed, output| {
            if *has_failed {
                return future::ready(None);
            }
            *has_failed = output.is_err();
            future::ready(Some(output))
        })
        .boxed()
}

/// The header with which the REST API marks the response to a write while
/// [`ClusterApi::is_untrusted`] holds.
pub const UNTRUSTED_HEADER: &str = "x-untrusted-peer";

/// The operations of a cluster peer.
///
/// Write code against this trait to make it work with a remote peer
/// (`RestClient`), an in-process peer or a test double. Methods with a
/// default implementation are extensions that the Go implementation lacks. Unless stated otherwise,
/// the default returns an error or an empty result.
#[async_trait]
pub trait ClusterApi: Send + Sync + 'static {
    /// Returns this peer's identity, addresses, known peers and IPFS daemon. Succeeds even if the
    /// daemon is down.
    async fn id(&self) -> Result<Id>;
    /// Returns the version that the peer reports to clients.
    async fn version(&self) -> Result<Version>;
    /// Lists all cluster members in the order in which they respond. A member that fails to respond
    /// has `error` set.
    fn peers(&self) -> Items<Id>;
    /// Adds a peer to the cluster and returns its identity.
    async fn peer_add(&self, peer: PeerId) -> Result<Id>;
    /// Removes a peer from the cluster.
    async fn peer_rm(&self, peer: PeerId) -> Result<()>;
    /// Like [`ClusterApi::peer_rm`], even if the peer has blocks that no other has.
    async fn force_peer_rm(&self, peer: PeerId) -> Result<()> {
        self.peer_rm(peer).await
    }

    /// Writes a pin to the pinset and returns the pin as submitted. IPFS daemons fetch the content
    /// afterwards.
    async fn pin(&self, pin: Pin) -> Result<Pin>;
    /// Removes a pin from the pinset, and returns it as it was. The pin stays for published names
    /// and for guests, which are tokens with the scope `own`.
    async fn unpin(&self, cid: Cid) -> Result<Pin>;
    /// Like [`ClusterApi::unpin`], but the claims of guests end too. The default implementation
    /// knows no guests, and calls `unpin`.
    async fn take_down(&self, cid: Cid) -> Result<Pin> {
        self.unpin(cid).await
    }
    /// Removes one of the [names](Pin::names) of a pin, and returns the pin as it was. With its last
    /// name, the pin is removed as by [`ClusterApi::unpin`]. The default implementation knows only
    /// one name, and calls `unpin`.
    async fn remove_pin_name(&self, cid: Cid, _name: &str) -> Result<Pin> {
        self.unpin(cid).await
    }
    /// Ends the claim of `party` on a pin, and no other. Returns the pin as it was. Fails with
    /// [`ErrorKind::NotFound`] if the party has no claim on it.
    async fn end_claim(&self, _cid: Cid, _party: Party) -> Result<Pin> {
        Err(Error::internal("this peer cannot end single claims"))
    }
    /// Resolves an IPFS path with the IPFS daemon and pins the resulting CID. `path` must start
    /// with `/ipfs/`, `/ipns/` or `/ipld/`.
    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin>;
    /// Like [`ClusterApi::pin`], for a block that a client has just stored in this peer's IPFS
    /// daemon. Fails if the daemon no longer has the block. The default implementation calls `pin`.
    async fn pin_stored_block(&self, pin: Pin) -> Result<Pin> {
        self.pin(pin).await
    }
    /// Like [`ClusterApi::pin`], but an existing claim keeps the options that the request does not
    /// set, apart from its expiry. The default implementation reads the pin and submits it again,
    /// and knows no [claims](cluster_types::Claim).
    async fn merge_pin(&self, request: PinRequest) -> Result<Pin> {
        let expire_at = request.pin.options.expire_at;
        let mut pin = request.pin;
        match self.allocation_for_write(pin.cid).await {
            Ok(existing) => pin.options.inherit(&existing.options),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }
        pin.options.expire_at = expire_at;

        if request.is_stored {
            self.pin_stored_block(pin).await
        } else {
            self.pin(pin).await
        }
    }
    /// Makes one IPFS daemon fetch the content, and then writes the pin like
    /// [`ClusterApi::merge_pin`]. The stream ends when both are done. If fetching fails or the
    /// stream is dropped meanwhile, the pinset is unchanged.
    fn fetch_and_pin(&self, _request: PinRequest, _limits: FetchLimits) -> Items<FetchProgress> {
        not_offered("waiting for the content of a pin")
    }
    /// Ends the requester's [claims](cluster_types::Claim), and removes the pin if no claim is
    /// left. The users' request also ends the claims of secrets and `add` tokens. The default
    /// implementation calls `unpin`.
    async fn release_pin(&self, cid: Cid, _requester: Requester) -> Result<()> {
        self.unpin(cid).await.map(drop)
    }
    /// Like [`ClusterApi::release_pin`], but the content stays pinned until the pin of `successor`
    /// is replicated. The default implementation calls `release_pin`.
    async fn release_pin_for(&self, cid: Cid, _successor: Cid, requester: Requester) -> Result<()> {
        self.release_pin(cid, requester).await
    }
    /// Ends the requester's claims once the pin of `successor` is replicated. They stay if that pin
    /// is removed first.
    async fn release_pin_after(
        &self,
        _cid: Cid,
        _successor: Cid,
        _requester: Requester,
    ) -> Result<()> {
        Err(Error::internal(
            "waiting for the successor of a pin is not offered by this peer",
        ))
    }
    /// Returns an API whose pins are claims of `party`, or `None` if this API must be used. A
    /// session that is already restricted cannot change its party.
    fn acting_for(&self, _party: Party) -> Option<Arc<dyn ClusterApi>> {
        None
    }
    /// Lists the removed and expired pins that this peer remembers, the most recent first. With
    /// `since`, only those that were removed within that time.
    fn removed_pins(&self, _since: Option<Duration>) -> Items<RemovedPin> {
        not_offered("a list of removed pins")
    }
    /// Restores a removed pin with its options and claims.
    async fn restore_pin(&self, _cid: Cid) -> Result<RestoredPin> {
        no_undo()
    }
    /// Restores the pins of users, tokens and secrets that were removed within the given time.
    fn restore_pins(&self, _since: Duration) -> Items<RestoredPin> {
        stream::iter([no_undo()]).boxed()
    }
    /// Adds the claims of an archived pin that the pinset lacks, after storing a CAR file of its
    /// content.
    async fn restore_archived(&self, _pin: Pin, _car: Option<Box<dyn Upload>>) -> Result<Pin> {
        Err(Error::internal(
            "restoring from an archive is not offered by this peer",
        ))
    }
    /// Records that the content of a restored pin was stored once, although it has not come back
    /// whole. The cluster then reports it as lost, and not as never stored.
    async fn report_lost_content(&self, _cid: Cid) {}
    /// Returns the cluster's record of its archives, if this peer keeps one.
    fn archive(&self) -> Option<Arc<dyn ArchiveApi>> {
        None
    }
    /// Makes all members forget a removed pin. Fails if some member could not be told.
    async fn forget_pin(&self, _cid: Cid) -> Result<()> {
        no_undo()
    }
    /// Resolves an IPFS path with the IPFS daemon and unpins the resulting CID.
    async fn unpin_path(&self, path: &str) -> Result<Pin>;
    /// Resolves an IPFS path to a CID with the IPFS daemon.
    async fn resolve(&self, path: &str) -> Result<Cid>;
    /// Like [`Self::resolve`], for an `/ipns/` path and without the daemon's cache.
    #[doc(hidden)]
    async fn resolve_afresh(&self, path: &str) -> Result<Cid> {
        self.resolve(path).await
    }

    /// Lists the pins of the given types in storage order.
    fn allocations(&self, types: PinTypes) -> Items<Pin>;
    /// Returns one page of the pins that match `query`. The default page size is
    /// [`MAX_PAGE_PINS`](cluster_types::MAX_PAGE_PINS). The default implementation scans the entire
    /// pinset for each page.
    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        page_among(self.allocations(query.types), &query).await
    }
    /// Returns the operations on the sizes, kinds and file names of pins, if this peer keeps them.
    fn file_info(&self) -> Option<Arc<dyn FileInfoApi>> {
        None
    }
    /// Returns the pin of `cid`, or [`Error::not_found`].
    async fn allocation(&self, cid: Cid) -> Result<Pin>;
    /// Like [`ClusterApi::allocation`], for a write that depends on the result. A Raft member never
    /// serves this read from a stale pinset, so the call fails without a quorum. The default
    /// implementation calls `allocation`.
    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.allocation(cid).await
    }

    /// Like [`ClusterApi::allocation`], but includes a write through this peer that still waits in
    /// a CRDT batch. The default implementation calls `allocation`.
    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin> {
        self.allocation(cid).await
    }

    /// Returns the status of `cid` on every peer, or only on this peer if `local` is set. An
    /// unknown CID is not an error.
    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo>;
    /// Returns [`ClusterApi::status`] for each of `cids`, in the same order. Intended for a few
    /// dozen CIDs per call.
    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>> {
        future::join_all(cids.iter().map(|cid| self.status(*cid, local))).await
    }
    /// Counts the replicas of a few dozen pins at most. CIDs that are not in the pinset are left
    /// out. The default implementation reads their statuses, and verifies nothing.
    async fn replica_counts(&self, cids: &[Cid], _purpose: Purpose) -> Result<Vec<ReplicaCount>> {
        let mut counts = Vec::new();
        for cid in cids {
            let pin = match self.allocation(*cid).await {
                Ok(pin) => pin,
                Err(error) if error.is_not_found() => continue,
                Err(error) => return Err(error),
            };

            let status = self.status(*cid, false).await?;
            counts.push(ReplicaCount::of_statuses(&pin, &status));
        }
        Ok(counts)
    }
    /// Like [`ClusterApi::replica_counts`] for a report, for a pin whose unfiltered statuses the
    /// caller already has.
    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        ReplicaCount::of_statuses(pin, info)
    }
    /// Lists the status of every pin that matches `filter`. [`TrackerStatus::UNDEFINED`] matches
    /// all pins.
    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo>;
    /// Describes the pinset without reading it, if this peer can.
    #[doc(hidden)]
    async fn pinset_outline(&self) -> Result<Option<listing::PinsetOutline>> {
        Ok(None)
    }
    /// Returns what the members confirm, if all of them can tell without listing their statuses.
    #[doc(hidden)]
    async fn confirmations(&self) -> Result<Option<listing::Confirmations>> {
        Ok(None)
    }
    /// Lists the pins whose status on the given peer differs from their status on this peer, with
    /// both statuses.
    fn differing(&self, _peer: PeerId) -> Items<GlobalPinInfo> {
        not_offered("comparing peers")
    }
    /// Retries the failed pin or unpin operation of `cid` on every peer, or only on this peer if
    /// `local` is set.
    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo>;
    /// Retries all failed pin and unpin operations, and lists the pins that were queued again.
    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo>;

    /// Runs garbage collection on all IPFS daemons, or only on this peer's daemon if `local` is
    /// set.
    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc>;
    /// Like [`ClusterApi::repo_gc`], and says what was kept of incomplete pins.
    async fn collect_garbage(&self, local: bool) -> Result<GcReport> {
        Ok(self.repo_gc(local).await?.into())
    }
    /// Returns the repository sizes, summed over the cluster's IPFS daemons.
    async fn repo_stat(&self) -> Result<IpfsRepoStat>;
    /// Returns the connections among cluster peers and among their IPFS daemons.
    async fn connect_graph(&self) -> Result<ConnectGraph>;
    /// Returns the alerts that this peer has recorded, newest first.
    async fn alerts(&self) -> Result<Vec<Alert>>;
    /// Returns this peer's network traffic per libp2p protocol.
    async fn bandwidth(&self) -> Result<Bandwidths>;
    /// Returns each peer's latest valid metric with the given name.
    async fn metrics(&self, name: &str) -> Result<Vec<Metric>>;
    /// Returns the names of all metrics that this peer has received.
    async fn metric_names(&self) -> Result<Vec<String>>;
    /// Succeeds if the peer is ready for requests. The error gives the reason, which callers
    /// without credentials see.
    async fn check_ready(&self) -> Result<()> {
        Err(Error::internal("this peer does not report its readiness"))
    }
    /// Makes a CRDT peer that has never received the pinset from another member treat its own
    /// pinset as complete. Does nothing on a peer that is synchronised.
    async fn assume_synced(&self) -> Result<()> {
        Err(Error::internal(
            "assuming that the pinset is complete is not offered by this peer",
        ))
    }
    /// Returns the state of the Raft log, or [`Error::not_raft`] if the cluster does not use Raft.
    async fn raft_health(&self) -> Result<RaftHealth> {
        Err(Error::not_raft())
    }

    /// Explains the state of one CID. The default implementation combines the results of other
    /// calls, so it cannot report retry times or how the peers were chosen.
    async fn why(&self, cid: Cid) -> Result<Why> {
        composed_why(self, cid).await
    }

    /// Changes selected options of a pin and returns the updated pin. The default implementation
    /// submits the pin again.
    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin> {
        let mut pin = self.allocation(cid).await?;
        edit.apply(&mut pin.options);
        self.pin(Pin::with_options(cid, pin.options)).await
    }

    /// Returns the download progress of the peers that are fetching a CID.
    async fn fetching(&self, _cid: Cid) -> Result<Vec<Fetching>> {
        Ok(Vec::new())
    }

    /// Lists the members that have stopped sending pings and have not been removed.
    async fn missing_peers(&self) -> Result<Vec<MissingPeer>> {
        Ok(Vec::new())
    }

    /// Returns the names or IDs of the members that [`Self::peers`], [`Self::status_all`],
    /// [`Self::recover_all`] and [`Self::repo_gc`] leave out at present, as the Go implementation
    /// does. They are offline, or not connected since this peer started.
    async fn omitted_members(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns how far this peer's copy of the pinset can be relied on.
    async fn pinset_state(&self) -> PinsetState {
        PinsetState::Known
    }

    /// Returns key figures about this peer and its cluster.
    async fn summary(&self) -> Result<Summary> {
        Err(Error::internal("a summary is not offered by this peer"))
    }

    /// Returns the overall state of the cluster and its problems, or [`Error::no_health_summary`]
    /// if the peer does not compute them.
    async fn health_summary(&self) -> Result<HealthSummary> {
        Err(Error::no_health_summary())
    }

    /// Returns the health summary with the codes and the headlines of its problems.
    #[doc(hidden)]
    async fn diagnose(&self) -> Result<cluster_types::HealthReport> {
        let mut report = cluster_types::HealthReport::default();
        report.health = self.health_summary().await?;
        report.headlines = report.health.problems.iter().map(Into::into).collect();
        Ok(report)
    }

    /// Compares the actual replicas of each pin with the required ones. Fully replicated pins are
    /// listed only if `include_healthy` is set.
    fn audit(&self, _include_healthy: bool) -> Items<AuditRow> {
        not_offered("an audit")
    }

    /// Lists the running and queued pin operations of the peer with the given name or ID, or of all
    /// members if the string is empty.
    fn activity(&self, _peer: String) -> Items<Activity> {
        not_offered("activity")
    }

    /// Lists orphans: pins on IPFS daemons that the pinset does not allocate to the daemon's peer.
    /// With `local`, only this peer's daemon is checked.
    fn orphans(&self, _local: bool) -> Items<Orphan> {
        not_offered("a list of orphans")
    }

    /// Unpins orphans (IPFS daemon pins that are not allocated to the daemon's peer) that the
    /// cluster created: all of them, or only the given CID. Lists each orphan, with the reason if
    /// it was not removed.
    fn remove_orphans(&self, _cid: Option<Cid>, _local: bool) -> Items<Orphan> {
        not_offered("removing orphans")
    }

    /// Drains the peer with the given name or ID: it gets no new pins, and its pins move to other
    /// peers, or to `to`.
    async fn drain(&self, _peer: &str, _to: Option<&str>) -> Result<Drain> {
        Err(Error::internal(
            "draining peers is not offered by this peer",
        ))
    }

    /// Lets the members accept a removed peer again, given its name or ID.
    async fn admit_peer(&self, _peer: &str) -> Result<()> {
        Err(Error::internal(
            "admitting peers is not offered by this peer",
        ))
    }

    /// Cancels [`ClusterApi::drain`]. The peer keeps its remaining pins and can be allocated new
    /// ones.
    async fn undrain(&self, _peer: &str) -> Result<()> {
        Err(Error::internal(
            "draining peers is not offered by this peer",
        ))
    }

    /// Lists the drained peers: those that get no new pins and whose pins are moved to other peers.
    async fn drains(&self) -> Result<Vec<Drain>> {
        Ok(Vec::new())
    }

    /// Moves one replica of a pin between peers, given by name or ID. Without `from`, the cluster
    /// chooses the source.
    async fn move_pin(&self, _cid: Cid, _to: &str, _from: Option<&str>) -> Result<PinMove> {
        Err(Error::internal("moving pins is not offered by this peer"))
    }

    /// Moves up to `max_bytes` of replicas from fuller peers to emptier ones. A dry run only lists
    /// the moves.
    fn rebalance(&self, _is_dry_run: bool, _max_bytes: Option<u64>) -> Items<PinMove> {
        stream::iter([Err(Error::internal(
            "rebalancing is not offered by this peer",
        ))])
        .boxed()
    }

    /// Returns the progress of the replica moves started by `pin move` and `rebalance`, for each
    /// member that has run any.
    async fn moves(&self) -> Result<Vec<MoveProgress>> {
        Err(Error::internal("moving pins is not offered by this peer"))
    }

    /// Cancels the move of a pin, or all moves. Returns the members on which moves were cancelled.
    async fn cancel_moves(&self, _cid: Option<Cid>) -> Result<Vec<MoveProgress>> {
        Err(Error::internal("moving pins is not offered by this peer"))
    }

    /// Turns maintenance mode on or off for the peer with the given name or ID.
    async fn set_maintenance(&self, _peer: &str, _is_on: bool) -> Result<Maintenance> {
        Err(Error::internal("maintenance is not offered by this peer"))
    }

    /// Lists the peers that are in maintenance mode.
    async fn maintenance(&self) -> Result<Vec<Maintenance>> {
        Ok(Vec::new())
    }

    /// Lists the pins that would fall below their minimum replication if the peer with the given
    /// name or ID stopped now.
    fn safe_to_stop(&self, _peer: String) -> Items<PinAtRisk> {
        not_offered("checking whether a peer can stop")
    }

    /// Lists the pins that may be lost if the peer with the given name or ID is removed. Unlike
    /// [`ClusterApi::safe_to_stop`], this may have the other peers read their replicas.
    fn last_replicas(&self, peer: String) -> Items<PinAtRisk> {
        let pins = self.safe_to_stop(peer);
        Box::pin(pins.try_filter(|pin| future::ready(pin.remaining == 0)))
    }

    /// Returns an ID that is the same on all members, so that an upper cluster counts this one only
    /// once. `None` if it is unknown.
    fn cluster_id(&self) -> Option<PeerId> {
        None
    }

    /// Streams a [backup](cluster_types::backup), which is a point-in-time snapshot of the pinset.
    fn backup(&self) -> Items<cluster_types::backup::Line> {
        not_offered("a backup")
    }

    /// Subscribes to the events after the ID `after`, or to new events only if `after` is `None`.
    async fn events(&self, _after: Option<u64>) -> Result<EventFeed> {
        let message = "events are not offered by this peer";
        Err(Error::absent(message))
    }

    /// Returns facts about this peer that a user interface needs to decide which actions to offer.
    async fn about(&self) -> Result<About> {
        Ok(About::default())
    }

    /// Returns whether strangers can fetch the content of this peer's IPFS daemon.
    fn privacy(&self) -> cluster_types::Privacy {
        cluster_types::Privacy::Unknown
    }

    /// Returns whether the other members ignore this peer's changes, because they do not trust it.
    fn is_untrusted(&self) -> bool {
        false
    }

    /// Fails if this peer's IPFS daemon must not get content, because it is public and the cluster
    /// is private. In a private cluster, returns the ID of the only daemon that may get it.
    async fn check_privacy(&self) -> Result<Option<PeerId>> {
        Ok(None)
    }

    /// Lists the peers whose IPFS daemons [`ClusterApi::query_daemon`] can ask: first this peer,
    /// and then the trusted peers that are online.
    fn daemon_peers(&self) -> Vec<PeerId> {
        Vec::new()
    }

    /// Runs a read-only Kubo command, such as `cat?arg=…`, on a peer's IPFS daemon. An error means
    /// that the daemon could not be asked.
    async fn query_daemon(&self, _peer: PeerId, _command: &str) -> Result<DaemonResponse> {
        Err(Error::internal(
            "querying the daemons of peers is not offered by this peer",
        ))
    }

    /// Describes stored content, on whichever daemons have it.
    async fn content_stat(&self, _path: &ContentPath) -> Result<ContentEntry> {
        Err(Error::internal("content is not offered by this peer"))
    }
    /// Lists a stored directory in the order of its DAG.
    async fn content_list(&self, _path: &ContentPath) -> Result<Items<ContentEntry>> {
        Err(Error::internal("content is not offered by this peer"))
    }
    /// Like [`Self::content_list`], without the first `offset` entries.
    async fn content_list_from(
        &self,
        path: &ContentPath,
        offset: u64,
    ) -> Result<Items<ContentEntry>> {
        let n_skipped = usize::try_from(offset).unwrap_or(usize::MAX);
        let entries = self.content_list(path).await?;
        Ok(Box::pin(futures::StreamExt::skip(entries, n_skipped)))
    }
    /// Streams a ZIP file that has the content at each path under the name beside it.
    async fn content_zip(&self, _entries: &[(Vec<u8>, ContentPath)]) -> Result<Items<Bytes>> {
        Err(Error::internal("content is not offered by this peer"))
    }
    /// Streams stored content. Only blocks of pins are ever fetched from the network.
    async fn content_read(
        &self,
        _path: &ContentPath,
        _format: ContentFormat,
    ) -> Result<Items<Bytes>> {
        Err(Error::internal("content is not offered by this peer"))
    }
    /// Streams a UnixFS tree as a CAR file with repetitions, from the block that the link numbers
    /// `from` lead to.
    async fn content_tree(&self, _path: &ContentPath, _from: &[u32]) -> Result<Items<Bytes>> {
        Err(Error::internal("content is not offered by this peer"))
    }

    /// Reports that a client reads content through this peer's daemon, which may have to fetch it
    /// from the others.
    fn on_read(&self) {}
    /// Reports a client's write to the MFS of this peer's daemon, so that the new root is
    /// replicated.
    async fn on_mfs_write(&self, _write: MfsWrite) {}

    /// Reports that a client has flushed the MFS of this peer's daemon. Returns when the flush may
    /// be acknowledged.
    async fn on_mfs_flush(&self) {}

    /// Reports that a client has linked content below `cid` into the MFS of this peer's daemon. A
    /// pin of `cid` then stays until the new root is replicated.
    async fn on_mfs_link(&self, _cid: Cid) {}

    /// Copies the replicated MFS of a peer, given by its name or by its daemon's ID, into the MFS
    /// of this peer's daemon. Returns the pin of the copied root.
    async fn restore_mfs(&self, _peer: &str) -> Result<Pin> {
        Err(Error::internal("restoring MFS is not offered by this peer"))
    }

    /// Returns the operations on published names.
    fn names(&self) -> Result<Arc<dyn NameApi>> {
        Err(Error::absent("this peer has no published names"))
    }
    /// Creates a token with the scope `own`. The scope of the request is not used.
    async fn create_own_token(
        &self,
        _request: TokenRequest,
        _creator: &str,
    ) -> Result<CreatedToken> {
        no_tokens()
    }
    /// On the API of a [`Session`], returns whether its token has the scope `own`.
    fn is_limited_to_own_pins(&self) -> bool {
        false
    }
    /// On the API of a [`Session`], returns the names that its token is limited to publishing, if
    /// it is limited.
    fn publishable_names(&self) -> &[String] {
        &[]
    }

    /// Creates a scoped token.
    async fn create_token(&self, _request: TokenRequest) -> Result<CreatedToken> {
        no_tokens()
    }

    /// Lists all scoped tokens, including revoked and recently expired ones.
    async fn tokens(&self) -> Result<Vec<Token>> {
        no_tokens()
    }

    /// Creates a scoped token and records its creator. The default implementation calls
    /// `create_token`.
    async fn create_token_as(&self, request: TokenRequest, _creator: &str) -> Result<CreatedToken> {
        self.create_token(request).await
    }

    /// Like [`ClusterApi::tokens`], with the creator of each token. The default implementation
    /// knows no creators.
    async fn listed_tokens(&self) -> Result<Vec<ListedToken>> {
        let tokens = self.tokens().await?;
        Ok(tokens
            .into_iter()
            .map(|token| ListedToken::new(token, String::new()))
            .collect())
    }

    /// Revokes the tokens that have the given name, ID or secret.
    async fn revoke_token(&self, _name_or_id: &str) -> Result<Revocation> {
        no_tokens()
    }

    /// Returns the operations on the trash and on quotas, if this peer offers them.
    #[doc(hidden)]
    fn usage(&self) -> Option<Arc<dyn UsageApi>> {
        None
    }

    /// Returns the operations on links, if this peer offers them.
    #[doc(hidden)]
    fn links(&self) -> Option<Arc<dyn LinkApi>> {
        None
    }

    /// Verifies the secret of a scoped token and returns a session for the token.
    async fn authenticate(&self, _secret: &str) -> Result<Session> {
        no_tokens()
    }

    /// On the API of a [`Session`], waits until its token is revoked or expires, and returns the
    /// message for the client. The HTTP servers then end the session's request. The default
    /// implementation waits forever.
    fn session_ended(&self) -> BoxFuture<'static, String> {
        Box::pin(future::pending())
    }

    /// Records that a client with a scoped token sent a request that may change state. The argument
    /// is the HTTP method and path.
    fn record_write(&self, _request: &str) {}

    /// Imports files and pins their root. Results are yielded while the upload is read. Dropping
    /// the stream aborts the import. An existing pin keeps its names, and is neither shortened nor
    /// lowered.
    fn add(&self, params: AddParams, upload: Box<dyn Upload>) -> Items<AddedOutput>;

    /// Like [`import`](Self::import), but the roots are pinned as by
    /// [`merge_pin`](Self::merge_pin). The default implementation calls `import`.
    fn merge_import(
        &self,
        mut params: AddParams,
        options: ImportOptions,
        local: LocalBlocks,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        params.local |= local == LocalBlocks::Only;
        self.import(params, options, upload)
    }

    /// Like [`merge_import`](Self::merge_import), but the options of an existing claim take
    /// precedence over those of the request, apart from its expiry.
    fn import_keeping_options(
        &self,
        _params: AddParams,
        _options: ImportOptions,
        _upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        not_offered("keeping the options of a pin")
    }

    /// Returns the admission control that the HTTP APIs apply to their requests, if there is any.
    fn admission(&self) -> Option<Arc<cluster_http::admission::Admission>> {
        None
    }

    /// Waits until the current request has the memory to read some of these pins. Returns how many
    /// it may read at a time, which is at least one.
    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        cids.len().max(1)
    }

    /// Like [`add`](Self::add), with the options of Kubo's `add` that [`AddParams`] lacks. The
    /// default implementation accepts only the default options.
    fn import(
        &self,
        params: AddParams,
        options: ImportOptions,
        upload: Box<dyn Upload>,
    ) -> Items<ImportEvent> {
        let mut supported = ImportOptions::default();
        supported.full_progress_paths = options.full_progress_paths;
        supported.unique_names = options.unique_names;
        if options != supported {
            let message = "this cluster API supports only the default import options";
            return stream::iter([Err(Error::bad_request(message))]).boxed();
        }

        let wraps = params.wrap_with_directory;
        self.add(params, upload)
            .map(move |output| Ok(ImportEvent::of_add(output?, wraps)))
            .boxed()
    }
}
