//! The trait through which every server reaches a cluster.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_http::admission::Admission;
use cluster_types::{
    About, Alert, Bandwidths, Cid, ConnectGraph, GlobalPinInfo, GlobalRepoGc, Id, ImportEvent,
    IpfsRepoStat, Metric, Page, Party, PeerId, Pin, PinOptions, PinQuery, PinTypes, Privacy,
    Purpose, ReplicaCount, TrackerStatus, Version,
};

use crate::acknowledgement::Notice;
use crate::listing::{Confirmations, PinsetOutline};
use crate::{
    Access, DaemonResponse, FetchLimits, FetchProgress, Files, Import, Items, MfsWrite, Operations,
    PinRequest, Requester, Result, Upload,
};

/// What the REST API of the Go implementation, the IPFS proxy and the pinning service need of a
/// cluster.
///
/// Write code against this trait to make it work with a remote peer (`RestClient`), an in-process
/// peer or a test double. No method has a default, so each view of a cluster decides what it shows.
#[async_trait]
pub trait ClusterApi: Send + Sync + 'static {
    /// Returns the operations on files, which a remote peer offers through `RestClient` instead.
    fn files(&self) -> Result<Arc<dyn Files>>;

    /// Returns what operators need. A guest gets a refusal.
    fn operations(&self) -> Result<Arc<dyn Operations>>;

    /// Returns the operations on tokens and shares. A guest gets a refusal.
    fn access(&self) -> Result<Arc<dyn Access>>;

    /// Returns an API whose pins are claims of `party`, or `None` if this API must be used. A
    /// session that is already restricted cannot change its party.
    fn acting_for(&self, party: Party) -> Option<Arc<dyn ClusterApi>>;

    /// Returns the API for one request, whose writes wait for a second machine as `notice` says,
    /// and report to it.
    fn reporting_to(self: Arc<Self>, notice: Notice) -> Arc<dyn ClusterApi>;

    /// Returns this peer's identity, addresses, known peers and IPFS daemon. Succeeds even if the
    /// daemon is down.
    async fn id(&self) -> Result<Id>;

    /// Returns the version that the peer reports to clients.
    async fn version(&self) -> Result<Version>;

    /// Returns facts about this peer that a user interface needs to decide which actions to offer.
    async fn about(&self) -> Result<About>;

    /// Lists all cluster members in the order in which they respond. A member that fails to respond
    /// has `error` set.
    fn peers(&self) -> Items<Id>;

    /// Adds a peer to the cluster and returns its identity.
    async fn peer_add(&self, peer: PeerId) -> Result<Id>;

    /// Removes a peer from the cluster.
    async fn peer_rm(&self, peer: PeerId) -> Result<()>;

    /// Returns an ID that is the same on all members, so that an upper cluster counts this one only
    /// once. `None` if it is unknown.
    fn cluster_id(&self) -> Option<PeerId>;

    /// Returns whether the other members ignore this peer's changes, because they do not trust it.
    fn is_untrusted(&self) -> bool;

    /// Returns whether strangers can fetch the content of this peer's IPFS daemon.
    fn privacy(&self) -> Privacy;

    /// Writes a pin to the pinset and returns the pin as submitted. IPFS daemons fetch the content
    /// afterwards.
    async fn pin(&self, pin: Pin) -> Result<Pin>;

    /// Resolves an IPFS path with the IPFS daemon and pins the resulting CID. `path` must start
    /// with `/ipfs/`, `/ipns/` or `/ipld/`.
    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin>;

    /// Like [`ClusterApi::pin`], but an existing claim keeps the options that the request does not
    /// set, apart from its expiry.
    async fn merge_pin(&self, request: PinRequest) -> Result<Pin>;

    /// Makes one IPFS daemon fetch the content, and then writes the pin like
    /// [`ClusterApi::merge_pin`]. The stream ends when both are done. If fetching fails or the
    /// stream is dropped meanwhile, the pinset is unchanged.
    fn fetch_and_pin(&self, request: PinRequest, limits: FetchLimits) -> Items<FetchProgress>;

    /// Imports files and pins their roots. Results are yielded while the upload is read. Dropping
    /// the stream aborts the import. An existing pin keeps its names, and is neither shortened nor
    /// lowered.
    fn add(&self, import: Import, upload: Box<dyn Upload>) -> Items<ImportEvent>;

    /// Removes a pin from the pinset, and returns it as it was. The pin stays for published names
    /// and for guests, which are tokens with the scope `own`.
    async fn unpin(&self, cid: Cid) -> Result<Pin>;

    /// Resolves an IPFS path with the IPFS daemon and unpins the resulting CID.
    async fn unpin_path(&self, path: &str) -> Result<Pin>;

    /// Ends the requester's [claims](cluster_types::Claim), and removes the pin if no claim is
    /// left. The users' request also ends the claims of secrets and `add` tokens.
    async fn release_pin(&self, cid: Cid, requester: Requester) -> Result<()>;

    /// Like [`ClusterApi::release_pin`], but the content stays pinned until the pin of `successor`
    /// is replicated.
    async fn release_pin_for(&self, cid: Cid, successor: Cid, requester: Requester) -> Result<()>;

    /// Ends the requester's claims once the pin of `successor` is replicated. They stay if that pin
    /// is removed first.
    async fn release_pin_after(&self, cid: Cid, successor: Cid, requester: Requester)
    -> Result<()>;

    /// Resolves an IPFS path to a CID with the IPFS daemon.
    async fn resolve(&self, path: &str) -> Result<Cid>;

    /// Lists the pins of the given types in storage order.
    fn allocations(&self, types: PinTypes) -> Items<Pin>;

    /// Returns one page of the pins that match `query`. The default page size is
    /// [`MAX_PAGE_PINS`](cluster_types::MAX_PAGE_PINS).
    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>>;

    /// Returns the pin of `cid`, or [`Error::not_found`](crate::Error::not_found).
    async fn allocation(&self, cid: Cid) -> Result<Pin>;

    /// Like [`ClusterApi::allocation`], for a write that depends on the result. A Raft member never
    /// serves this read from a stale pinset, so the call fails without a quorum.
    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin>;

    /// Like [`ClusterApi::allocation`], but includes a write through this peer that still waits in
    /// a CRDT batch.
    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin>;

    /// Describes the pinset without reading it, if this peer can.
    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>>;

    /// Returns the status of `cid` on every peer, or only on this peer if `local` is set. An
    /// unknown CID is not an error.
    async fn status(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo>;

    /// Returns [`ClusterApi::status`] for each of `cids`, in the same order. Intended for a few
    /// dozen CIDs per call.
    async fn statuses(&self, cids: &[Cid], local: bool) -> Vec<Result<GlobalPinInfo>>;

    /// Lists the status of every pin that matches `filter`. [`TrackerStatus::UNDEFINED`] matches
    /// all pins.
    fn status_all(&self, filter: TrackerStatus, local: bool) -> Items<GlobalPinInfo>;

    /// Counts the replicas of a few dozen pins at most. CIDs that are not in the pinset are left
    /// out.
    async fn replica_counts(&self, cids: &[Cid], purpose: Purpose) -> Result<Vec<ReplicaCount>>;

    /// Like [`ClusterApi::replica_counts`] for a report, for a pin whose unfiltered statuses the
    /// caller already has.
    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount;

    /// Returns what the members confirm, if all of them can tell without listing their statuses.
    async fn confirmations(&self) -> Result<Option<Confirmations>>;

    /// Retries the failed pin or unpin operation of `cid` on every peer, or only on this peer if
    /// `local` is set.
    async fn recover(&self, cid: Cid, local: bool) -> Result<GlobalPinInfo>;

    /// Retries all failed pin and unpin operations, and lists the pins that were queued again.
    fn recover_all(&self, local: bool) -> Items<GlobalPinInfo>;

    /// Runs garbage collection on all IPFS daemons, or only on this peer's daemon if `local` is
    /// set.
    async fn repo_gc(&self, local: bool) -> Result<GlobalRepoGc>;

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

    /// Returns the admission control that the HTTP APIs apply to their requests, if there is any.
    fn admission(&self) -> Option<Arc<Admission>>;

    /// Waits until the current request has the memory to read some of these pins. Returns how many
    /// it may read at a time, which is at least one.
    async fn admit_pins(&self, cids: &[Cid]) -> usize;

    /// Fails if this peer's IPFS daemon must not get content, because it is public and the cluster
    /// is private. In a private cluster, returns the ID of the only daemon that may get it.
    async fn check_privacy(&self) -> Result<Option<PeerId>>;

    /// Lists the peers whose IPFS daemons [`ClusterApi::query_daemon`] can ask: first this peer,
    /// and then the trusted peers that are online.
    fn daemon_peers(&self) -> Vec<PeerId>;

    /// Runs a read-only Kubo command, such as `cat?arg=…`, on a peer's IPFS daemon. An error means
    /// that the daemon could not be asked.
    async fn query_daemon(&self, peer: PeerId, command: &str) -> Result<DaemonResponse>;

    /// Reports that a client reads content through this peer's daemon, which may have to fetch it
    /// from the others.
    fn on_read(&self);

    /// Reports a client's write to the MFS of this peer's daemon, so that the new root is
    /// replicated.
    async fn on_mfs_write(&self, write: MfsWrite);

    /// Reports that a client has flushed the MFS of this peer's daemon. Returns when the flush may
    /// be acknowledged.
    async fn on_mfs_flush(&self);

    /// Reports that a client has linked content below `cid` into the MFS of this peer's daemon. A
    /// pin of `cid` then stays until the new root is replicated.
    async fn on_mfs_link(&self, cid: Cid);
}
