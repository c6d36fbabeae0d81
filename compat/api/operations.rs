//! The trait for the requests of operators.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::go::time::Time;
use cluster_types::{
    Activity, ArchiveState, AuditRow, Capacity, Cid, Drain, EventBatch, FetchPercentage, Fetching,
    FilePin, GcReport, GlobalPinInfo, HealthReport, Maintenance, MissingPeer, MoveProgress, Orphan,
    Party, PeerId, Pin, PinAtRisk, PinEdit, PinMove, PinsetState, RaftHealth, Summary, Why,
};
use futures::stream::BoxStream;

use crate::{Items, Result, Upload};

/// A subscription to a peer's events, returned by [`Operations::events`].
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

/// What the operators of a cluster need beyond [`ClusterApi`](crate::ClusterApi). All of it sees or
/// changes what belongs to other parties, so a guest has none of it.
#[async_trait]
pub trait Operations: Send + Sync {
    /// Like [`peer_rm`](crate::ClusterApi::peer_rm), even if the peer has blocks that no other has.
    async fn force_peer_rm(&self, peer: PeerId) -> Result<()>;

    /// Lets the members accept a removed peer again, given its name or ID.
    async fn admit_peer(&self, peer: &str) -> Result<()>;

    /// Lists the members that have stopped sending pings and have not been removed.
    async fn missing_peers(&self) -> Result<Vec<MissingPeer>>;

    /// Returns the names or IDs of the members that the lists of peers and statuses, recovery and
    /// garbage collection leave out at present, as in the Go implementation. They are offline, or
    /// not connected since this peer started.
    async fn omitted_members(&self) -> Vec<String>;

    /// Drains the peer with the given name or ID: it gets no new pins, and its pins move to other
    /// peers, or to `to`.
    async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain>;

    /// Cancels [`Self::drain`]. The peer keeps its remaining pins and can be allocated new
    /// ones.
    async fn undrain(&self, peer: &str) -> Result<()>;

    /// Lists the drained peers: those that get no new pins and whose pins are moved to other peers.
    async fn drains(&self) -> Result<Vec<Drain>>;

    /// Turns maintenance mode on or off for the peer with the given name or ID.
    async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance>;

    /// Lists the peers that are in maintenance mode.
    async fn maintenance(&self) -> Result<Vec<Maintenance>>;

    /// Lists the pins that would fall below their minimum replication if the peer with the given
    /// name or ID stopped now.
    fn safe_to_stop(&self, peer: String) -> Items<PinAtRisk>;

    /// Lists the pins that may be lost if the peer with the given name or ID is removed. Unlike
    /// [`Self::safe_to_stop`], this may have the other peers read their replicas.
    fn last_replicas(&self, peer: String) -> Items<PinAtRisk>;

    /// Moves one replica of a pin between peers, given by name or ID. Without `from`, the cluster
    /// chooses the source.
    async fn move_pin(&self, cid: Cid, to: &str, from: Option<&str>) -> Result<PinMove>;

    /// Moves up to `max_bytes` of replicas from fuller peers to emptier ones. A dry run only lists
    /// the moves.
    fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove>;

    /// Returns the progress of the replica moves started by `pin move` and `rebalance`, for each
    /// member that has run any.
    async fn moves(&self) -> Result<Vec<MoveProgress>>;

    /// Cancels the move of a pin, or all moves. Returns the members on which moves were cancelled.
    async fn cancel_moves(&self, cid: Option<Cid>) -> Result<Vec<MoveProgress>>;

    /// Changes selected options of a pin and returns the updated pin.
    async fn edit(&self, cid: Cid, edit: PinEdit) -> Result<Pin>;

    /// Like [`unpin`](crate::ClusterApi::unpin), but the claims of guests end too.
    async fn take_down(&self, cid: Cid) -> Result<Pin>;

    /// Ends the claim of `party` on a pin, and no other. Returns the pin as it was. Fails with 404
    /// if the party has no claim on it.
    async fn end_claim(&self, cid: Cid, party: Party) -> Result<Pin>;

    /// Makes all members forget a removed pin. Fails if some member could not be told.
    async fn forget_pin(&self, cid: Cid) -> Result<()>;

    /// Replaces the file names of a pin with those of `names` that are not empty.
    async fn set_file_names(&self, cid: Cid, names: &[&str]) -> Result<FilePin>;

    /// Like [`resolve`](crate::ClusterApi::resolve), for an `/ipns/` path and without the daemon's
    /// cache.
    async fn resolve_afresh(&self, path: &str) -> Result<Cid>;

    /// Succeeds if the peer is ready for requests. The error gives the reason, which callers
    /// without credentials see.
    async fn check_ready(&self) -> Result<()>;

    /// Makes a CRDT peer that has never received the pinset from another member treat its own
    /// pinset as complete. Does nothing on a peer that is synchronised.
    async fn assume_synced(&self) -> Result<()>;

    /// Returns how far this peer's copy of the pinset can be relied on.
    async fn pinset_state(&self) -> PinsetState;

    /// Returns the state of the Raft log, or [`Error::not_raft`](crate::Error::not_raft) if the
    /// cluster does not use Raft.
    async fn raft_health(&self) -> Result<RaftHealth>;

    /// Returns key figures about this peer and its cluster.
    async fn summary(&self) -> Result<Summary>;

    /// Returns the overall state of the cluster, with the codes and the headlines of its problems.
    async fn diagnose(&self) -> Result<HealthReport>;

    /// Explains the state of one CID.
    async fn why(&self, cid: Cid) -> Result<Why>;

    /// Returns the download progress of the peers that are fetching a CID.
    async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>>;

    /// Like [`Self::fetching`], with each peer's progress as a percentage of the pin's size.
    async fn fetch_percentages(&self, cid: Cid) -> Result<Vec<FetchPercentage>>;

    /// Lists the pins whose status on the given peer differs from their status on this peer, with
    /// both statuses.
    fn differing(&self, peer: PeerId) -> Items<GlobalPinInfo>;

    /// Compares the actual replicas of each pin with the required ones. Fully replicated pins are
    /// listed only if `include_healthy` is set.
    fn audit(&self, include_healthy: bool) -> Items<AuditRow>;

    /// Lists the running and queued pin operations of the peer with the given name or ID, or of all
    /// members if the string is empty.
    fn activity(&self, peer: String) -> Items<Activity>;

    /// Subscribes to the events after the ID `after`, or to new events only if `after` is `None`.
    async fn events(&self, after: Option<u64>) -> Result<EventFeed>;

    /// Returns the capacity for content with the given number of replicas, or with the configured
    /// number.
    async fn capacity(&self, replicas: Option<u64>) -> Result<Capacity>;

    /// Lists orphans: pins on IPFS daemons that the pinset does not allocate to the daemon's peer.
    /// With `local`, only this peer's daemon is checked.
    fn orphans(&self, local: bool) -> Items<Orphan>;

    /// Unpins orphans (IPFS daemon pins that are not allocated to the daemon's peer) that the
    /// cluster created: all of them, or only the given CID. Lists each orphan, with the reason if
    /// it was not removed.
    fn remove_orphans(&self, cid: Option<Cid>, local: bool) -> Items<Orphan>;

    /// Like [`repo_gc`](crate::ClusterApi::repo_gc), and says what was kept of incomplete pins.
    async fn collect_garbage(&self, local: bool) -> Result<GcReport>;

    /// Collects garbage, and reports the bytes that each peer has freed.
    async fn empty_trash(&self, local: bool) -> Result<GcReport>;

    /// Streams a [backup](cluster_types::backup), which is a point-in-time snapshot of the pinset.
    fn backup(&self) -> Items<cluster_types::backup::Line>;

    /// Adds the claims of an archived pin that the pinset lacks, after storing a CAR file of its
    /// content.
    async fn restore_archived(&self, pin: Pin, car: Option<Box<dyn Upload>>) -> Result<Pin>;

    /// Records that the content of a restored pin was stored once, although it has not come back
    /// whole. The cluster then reports it as lost, and not as never stored.
    async fn report_lost_content(&self, cid: Cid);

    /// Copies the replicated MFS of a peer, given by its name or by its daemon's ID, into the MFS
    /// of this peer's daemon. Returns the pin of the copied root.
    async fn restore_mfs(&self, peer: &str) -> Result<Pin>;

    /// Asks the members what the cluster remembers of the runs of `archive create`.
    async fn archive_state(&self) -> Result<ArchiveState>;

    /// Records that the cluster makes a run, or has restored all of it. `is_good` says that the run
    /// has just been saved, and has left nothing out.
    async fn record_run(&self, id: &str, is_good: bool) -> Result<()>;

    /// Returns when the last good run was saved. It waits only briefly for other members.
    async fn archived_at(&self) -> Option<Time>;
}
