//! Gets the records of writes onto the disk of a second trusted member.
//!
//! One task sends the writes in groups, as in a group commit. It asks one member, and hedges with
//! the next if that one is slow. Raft has each record on a majority already, so only file names are
//! sent there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, TrackerStatus};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::{self, Call, Failure, Outcome};
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use tracker::Tracker;
use wire::files::MAX_RECORDS;
use wire::merge::{self, MergeRequest};

use crate::files::Exchange;
use crate::handles::Handles;
use crate::membership::members::MemberClient;

/// How long a write waits for a confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);

/// The same after a timeout, until a member confirms again. A member that hangs must not slow every
/// write.
const SHORT_CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a member may take before the next one is asked too.
const HEDGE_AFTER: Duration = Duration::from_millis(250);

/// How long an older peer is asked only for statuses. It may be upgraded meanwhile.
const OLDER_PEER_FOR: Duration = Duration::from_mins(5);

/// The pauses between two questions about a status, and the limit on concurrent ones.
const STATUS_POLL: Policy = Policy::new(Duration::from_millis(5), Duration::from_millis(100));
const MAX_CONCURRENT_STATUSES: usize = 16;

/// The statuses of a CID that is not in a peer's pinset.
const REMOVED: TrackerStatus = TrackerStatus::UNPINNED
    .union(TrackerStatus::UNPIN_QUEUED)
    .union(TrackerStatus::UNPINNING)
    .union(TrackerStatus::UNPIN_ERROR);

/// Hands writes to the task that sends them.
pub(super) struct RecordSender {
    has_quorum_writes: bool,
    queue: mpsc::Sender<Waiter>,
    has_timed_out: Arc<AtomicBool>,
}

/// A write that waits for its confirmation.
struct Waiter {
    cid: Cid,
    has_file_names: bool,
    respond_to: oneshot::Sender<bool>,
}

/// The writes that one member confirms together.
struct Group {
    cids: Vec<Cid>,
    with_file_names: Vec<Cid>,
    /// The heads above all these writes, or `None` with Raft.
    heads: Option<Vec<Cid>>,
}

struct Worker {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    members: Arc<MemberClient>,
    file_names: Arc<Exchange>,
    has_timed_out: Arc<AtomicBool>,
    /// The members that lack the short form of `Cluster.Health`, and when that was seen. The lock
    /// is never held across an await.
    older_peers: Mutex<BTreeMap<PeerId, Instant>>,
}

impl RecordSender {
    pub(super) fn start(
        handles: &Handles,
        members: &Arc<MemberClient>,
        file_names: &Arc<Exchange>,
    ) -> Self {
        let (queue, waiters) = mpsc::channel(MAX_RECORDS);
        let has_timed_out = Arc::default();
        let worker = Worker {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            file_names: Arc::clone(file_names),
            has_timed_out: Arc::clone(&has_timed_out),
            older_peers: Mutex::default(),
        };
        handles
            .tasks
            .spawn_until_stopped("confirming writes", worker.run(waiters));

        Self {
            has_quorum_writes: handles.consensus.dag_heads().is_none(),
            queue,
            has_timed_out,
        }
    }

    /// Returns whether a second member has the latest write of a CID on its disk.
    pub(super) async fn send(&self, cid: Cid, has_file_names: bool) -> bool {
        if self.has_quorum_writes && !has_file_names {
            return true;
        }

        let (respond_to, response) = oneshot::channel();
        let waiter = Waiter {
            cid,
            has_file_names,
            respond_to,
        };
        let confirmed = async {
            self.queue.send(waiter).await.ok()?;
            response.await.ok()
        };

        let limit = if self.has_timed_out.load(Ordering::Relaxed) {
            SHORT_CONFIRM_TIMEOUT
        } else {
            CONFIRM_TIMEOUT
        };
        timeout(limit, confirmed).await == Ok(Some(true)) || self.has_quorum_writes
    }
}

impl Worker {
    async fn run(self, mut queue: mpsc::Receiver<Waiter>) {
        let mut waiters = Vec::new();
        let mut last_witness = None;
        while queue.recv_many(&mut waiters, MAX_RECORDS).await > 0 {
            let sent = timeout(CONFIRM_TIMEOUT, self.send(&waiters, last_witness)).await;
            self.has_timed_out.store(sent.is_err(), Ordering::Relaxed);

            last_witness = sent.ok().flatten();
            for waiter in waiters.drain(..) {
                // The client may have left.
                let _ = waiter.respond_to.send(last_witness.is_some());
            }
        }
    }

    /// Returns the member that has confirmed some writes, or `None` if all have failed.
    async fn send(&self, waiters: &[Waiter], preferred: Option<PeerId>) -> Option<PeerId> {
        let group = self.commit(waiters).await?;
        let mut candidates = self.candidates(preferred).into_iter();

        let mut asked = FuturesUnordered::new();
        loop {
            asked.extend(candidates.next().map(|peer| self.ask(peer, &group)));
            tokio::select! {
                biased;
                ended = asked.next() => {
                    if let Some(witness) = ended? {
                        return Some(witness);
                    }
                }
                () = sleep(HEDGE_AFTER), if candidates.len() > 0 => {}
            }
        }
    }

    /// Commits the writes that wait in a CRDT batch, and describes them all.
    async fn commit(&self, waiters: &[Waiter]) -> Option<Group> {
        let cids: Vec<Cid> = waiters.iter().map(|waiter| waiter.cid).collect();
        if self.consensus.dag_heads().is_some() {
            for cid in &cids {
                self.consensus.refresh_pin(cid).await.ok()?;
            }
        }

        let named = waiters.iter().filter(|waiter| waiter.has_file_names);
        Some(Group {
            cids,
            with_file_names: named.map(|waiter| waiter.cid).collect(),
            heads: self.consensus.dag_heads(),
        })
    }

    /// Returns the other trusted members that may be able to store a record, the quickest first.
    fn candidates(&self, preferred: Option<PeerId>) -> Vec<PeerId> {
        let membership = self.placement.membership();
        let mut peers = membership.members();
        peers.retain(|peer| *peer != self.peer && self.consensus.is_trusted(peer));
        peers.retain(|peer| !membership.has_failed_disk(peer));
        // The pings of a connected member may be invalid only because of a wrong clock.
        peers.retain(|peer| !membership.is_missing(peer) || self.members.is_connected(peer));

        peers.sort_by_cached_key(|peer| {
            let is_missing = membership.is_missing(peer);
            (is_missing, self.is_older(peer), Some(*peer) != preferred)
        });
        peers
    }

    fn is_older(&self, peer: &PeerId) -> bool {
        let mut older_peers = self.older_peers.lock();
        older_peers.retain(|_, seen_at| seen_at.elapsed() < OLDER_PEER_FOR);
        older_peers.contains_key(peer) || self.members.is_go_peer(peer)
    }

    /// Returns `peer` once it has the writes of a group, or `None` if it fails.
    async fn ask(&self, peer: PeerId, group: &Group) -> Option<PeerId> {
        // The first attempt may fail only because its connection has just been closed.
        for _ in 0..2 {
            let names = self.file_names.hand_over(peer, &group.with_file_names);
            let (records, has_names) = tokio::join!(self.send_records(peer, group), names);

            match records {
                Ok(()) if has_names || self.is_older(&peer) => return Some(peer),
                Ok(()) => {}
                Err(cause) => debug!(target: "cluster", "{peer} confirms no write: {cause}"),
            }
        }
        None
    }

    async fn send_records(&self, peer: PeerId, group: &Group) -> Result<(), rpc::Error> {
        let Some(heads) = &group.heads else {
            return Ok(());
        };
        if !self.is_older(&peer) && self.request_merge(peer, heads).await? {
            return Ok(());
        }

        stream::iter(group.cids.clone())
            .map(|cid| self.wait_for_status(peer, cid))
            .buffer_unordered(MAX_CONCURRENT_STATUSES)
            .try_collect()
            .await
    }

    /// Has a member merge some heads. Returns `false` if it is too old to confirm that.
    async fn request_merge(&self, peer: PeerId, heads: &[Cid]) -> Result<bool, rpc::Error> {
        let argument = merge::encode_request(&MergeRequest {
            source: self.peer,
            heads: heads.to_vec(),
        });
        let called = self
            .members
            .request(peer, Call::Health, &argument, Some(CONFIRM_TIMEOUT));

        let is_confirmed = match called.await {
            Ok(reply) => merge::is_confirmation(&reply)?,
            Err(cause) if cause.is_unknown_method() => false,
            Err(cause) => return Err(cause),
        };
        if !is_confirmed {
            self.older_peers.lock().insert(peer, Instant::now());
        }
        Ok(is_confirmed)
    }

    /// Waits until a peer's status of a CID agrees with this peer's pinset on whether it is pinned.
    async fn wait_for_status(&self, peer: PeerId, cid: Cid) -> Result<(), rpc::Error> {
        let mut backoff = STATUS_POLL.start();
        loop {
            let status = self.members.status_on(peer, cid, CONFIRM_TIMEOUT).await?;

            let is_known = status != TrackerStatus::CLUSTER_ERROR;
            let is_removed_there = REMOVED.0 & status.0 != 0;
            let pinset = self.consensus.pinset();
            if is_known
                && pinset
                    .get(&cid)
                    .is_ok_and(|pin| pin.is_none() == is_removed_there)
            {
                return Ok(());
            }
            sleep(backoff.next_delay()).await;
        }
    }
}

/// Serves the short form of `Cluster.Health`.
pub(crate) async fn serve_merge(
    consensus: &dyn Consensus,
    tracker: &Tracker,
    request: MergeRequest,
) -> Outcome {
    if let Some(fault) = tracker.storage_fault() {
        return Err(Failure::Method(fault.text));
    }

    let merged = consensus.merge_heads(Some(request.source), &request.heads);
    match timeout(CONFIRM_TIMEOUT, merged).await {
        Ok(()) => Ok(merge::encode_confirmation()),
        Err(_elapsed) => Err(Failure::Method("its pinset lags behind".to_owned())),
    }
}
