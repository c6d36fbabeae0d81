//! Gets the records of writes onto the disk of a second trusted member.
//!
//! One task sends the writes in groups, as in a group commit. It asks one member, and hedges with
//! the next if that one is slow. A member is asked again for as long as it is online and has not
//! failed. Raft has each record on a majority already, so only file names are sent there.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, TrackerStatus};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::{self, Encoding, Failure, Method};
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use tracker::Tracker;
use wire::files::MAX_RECORDS;
use wire::merge::{self, MergeRequest};

use super::LAG_TIMEOUT;
use crate::file_info::Exchange;
use crate::handles::Handles;
use crate::health::reports::GetReport;
use crate::membership::members::MemberClient;

/// How long one attempt waits for a confirmation.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The same for a member that is offline or has failed before. It must not slow every write.
const SHORT_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout of each call, on both sides. It outlasts the attempt, so a slow member does not fail.
const CALL_TIMEOUT: Duration = ATTEMPT_TIMEOUT.saturating_add(Duration::from_secs(1));

/// The first attempt may fail only because its connection has just been closed.
const MAX_FAILURES: usize = 2;

/// How long a member may take before the next one is asked too.
const HEDGE_AFTER: Duration = Duration::from_millis(250);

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
    /// The members that have let [`LAG_TIMEOUT`] pass, and have confirmed nothing since. The lock is
    /// never held across an await.
    lagging: Mutex<BTreeSet<PeerId>>,
}

impl RecordSender {
    pub(super) fn start(
        handles: &Handles,
        members: &Arc<MemberClient>,
        file_names: &Arc<Exchange>,
    ) -> Self {
        let served_by = (Arc::clone(&handles.consensus), handles.tracker.clone());
        handles.calls.serve(&served_by, serve_merge);

        let (queue, waiters) = mpsc::channel(MAX_RECORDS);
        let worker = Worker {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            file_names: Arc::clone(file_names),
            lagging: Mutex::default(),
        };
        handles
            .tasks
            .spawn_until_stopped("confirming writes", worker.run(waiters));

        Self {
            has_quorum_writes: handles.consensus.dag_heads().is_none(),
            queue,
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
        confirmed.await == Some(true) || self.has_quorum_writes
    }
}

impl Worker {
    async fn run(self, mut queue: mpsc::Receiver<Waiter>) {
        let mut waiters = Vec::new();
        let mut last_witness = None;
        while queue.recv_many(&mut waiters, MAX_RECORDS).await > 0 {
            last_witness = self.send(&waiters, last_witness).await;
            for waiter in waiters.drain(..) {
                // The client may have left.
                let _ = waiter.respond_to.send(last_witness.is_some());
            }
        }
    }

    /// Returns the member that has confirmed some writes, or `None` if all have failed.
    async fn send(&self, waiters: &[Waiter], preferred: Option<PeerId>) -> Option<PeerId> {
        let group = timeout(LAG_TIMEOUT, self.commit(waiters)).await.ok()??;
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
        let mut peers = membership.listed();
        peers.retain(|peer| *peer != self.peer && self.consensus.is_trusted(peer));
        peers.retain(|peer| !membership.has_failed_disk(peer) && !membership.is_too_old(peer));
        // The pings of a connected member may be invalid only because of a wrong clock.
        peers.retain(|peer| !membership.is_missing(peer) || self.members.is_connected(peer));

        peers.sort_by_cached_key(|peer| {
            (
                self.has_failed(peer),
                self.members.is_go_peer(peer),
                Some(*peer) != preferred,
            )
        });
        peers
    }

    fn has_failed(&self, peer: &PeerId) -> bool {
        !self.placement.membership().can_work(peer) || self.lagging.lock().contains(peer)
    }

    /// Returns `peer` once it has the writes of a group, or `None` if it fails.
    async fn ask(&self, peer: PeerId, group: &Group) -> Option<PeerId> {
        let began_at = Instant::now();
        let mut n_failures = 0;
        while n_failures < MAX_FAILURES {
            let has_failed = self.has_failed(&peer);
            let limit = if has_failed {
                SHORT_ATTEMPT_TIMEOUT
            } else {
                ATTEMPT_TIMEOUT
            };

            match timeout(limit, self.attempt(peer, group)).await {
                Ok(true) => {
                    self.lagging.lock().remove(&peer);
                    return Some(peer);
                }
                Ok(false) => n_failures += 1,
                Err(_elapsed) if has_failed => break,
                Err(_elapsed) if began_at.elapsed() >= LAG_TIMEOUT => {
                    self.lagging.lock().insert(peer);
                    break;
                }
                Err(_elapsed) => {}
            }
        }
        None
    }

    /// Returns whether a member has confirmed the writes. It does not return while the member is
    /// merely slow.
    async fn attempt(&self, peer: PeerId, group: &Group) -> bool {
        let names = self
            .file_names
            .hand_over(peer, &group.with_file_names, CALL_TIMEOUT);
        let (records, has_names) = tokio::join!(self.send_records(peer, group), names);

        match records {
            Ok(()) => has_names || self.members.is_go_peer(&peer),
            Err(rpc::Error::Deadline(_)) => std::future::pending().await,
            Err(cause) => {
                debug!(target: "cluster", "{peer} confirms no write: {cause}");
                false
            }
        }
    }

    async fn send_records(&self, peer: PeerId, group: &Group) -> Result<(), rpc::Error> {
        let Some(heads) = &group.heads else {
            return Ok(());
        };
        if !self.members.is_go_peer(&peer) && self.request_merge(peer, heads).await? {
            return Ok(());
        }

        stream::iter(group.cids.clone())
            .map(|cid| self.wait_for_status(peer, cid))
            .buffer_unordered(MAX_CONCURRENT_STATUSES)
            .try_collect()
            .await
    }

    /// Has a member merge some heads. Returns `false` if it lacks the call, like a Go peer that has
    /// not identified itself yet.
    async fn request_merge(&self, peer: PeerId, heads: &[Cid]) -> Result<bool, rpc::Error> {
        let request = Merge(MergeRequest {
            source: self.peer,
            heads: heads.to_vec(),
        });

        match self.members.send(peer, &request, Some(CALL_TIMEOUT)).await {
            Ok(true) => Ok(true),
            Ok(false) => Err(rpc::Error::Method(
                "its reply is no confirmation".to_owned(),
            )),
            Err(cause) if cause.is_unknown_method() => Ok(false),
            Err(cause) => Err(cause),
        }
    }

    /// Waits until a peer's status of a CID agrees with this peer's pinset on whether it is pinned.
    async fn wait_for_status(&self, peer: PeerId, cid: Cid) -> Result<(), rpc::Error> {
        let mut backoff = STATUS_POLL.start();
        loop {
            let status = self.members.status_on(peer, cid, CALL_TIMEOUT).await?;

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

/// Asks a member to reply once it has some changes on its disk. The reply is whether it confirms
/// that.
struct Merge(MergeRequest);

impl rpc::Request for Merge {
    type Reply = bool;
    const METHOD: Method = <GetReport as rpc::Request>::METHOD.variant();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| merge::encode_request(&request.0),
        read: |data| Ok(merge::decode_request(data)?.map(Self)),
        // A member that has not merged the heads fails instead.
        write_reply: |_| merge::encode_confirmation(),
        read_reply: |_, data, _| merge::is_confirmation(data),
    };
}

async fn serve_merge(
    (consensus, tracker): (Arc<dyn Consensus>, Tracker),
    Merge(request): Merge,
) -> Result<bool, Failure> {
    if let Some(fault) = tracker.storage_fault() {
        return Err(Failure::Method(fault.text));
    }

    let merged = consensus.merge_heads(Some(request.source), &request.heads);
    match timeout(CALL_TIMEOUT, merged).await {
        Ok(()) => Ok(true),
        Err(_elapsed) => Err(Failure::Method("its pinset lags behind".to_owned())),
    }
}
