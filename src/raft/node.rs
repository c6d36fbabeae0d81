//! The local Raft node: access to openraft, leader tracking, and the handlers for requests from
//! other members.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_types::PeerId;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, AppendError, SnapshotResponse, VoteRequest};
use openraft::{Instant as _, Snapshot, SnapshotMeta};
use parking_lot::Mutex;
use state::Pinset;
use store::kv;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::disk::Disk;
use super::divergence::Divergence;
use super::incarnation::IncarnationGate;
use super::join_fence::JoinFence;
use super::membership::error_reply;
use super::network::Transport;
use super::schema;
use super::snapshot::{SnapshotBody, TempFile};
use super::types::{Applied, Engine, Metrics};
use super::unstable_log::UnstableLog;
use crate::protocol::{Batch, LogId, Member, Reply, Request, SnapshotHeader, TermHistory, Vote};

/// Error text for a batch of writes that is so old that the state machine can no longer tell
/// whether it is a duplicate.
const TOO_OLD: &str = "the write is too old: whether it took effect is not known any more";

/// Error text for a leader's request that a node without a log rejects, because it cannot confirm
/// that the leader is current.
const UNCONFIRMED: &str = "this peer is new, and no majority has confirmed that leader";

/// Error text for a leader's request that contradicts the entries which this node has applied.
const DIVERGED: &str = "this peer has applied changes that the leader's log lacks";

/// Maximum number of batches that the leader replicates concurrently. Further proposals wait.
pub(super) const MAX_PROPOSALS: u32 = 4096;

/// Tracks when this node last heard from a leader, and the commit index that the leader reported.
pub(super) struct LeaderContact {
    /// The time of the last message from a leader.
    at: Mutex<Instant>,
    /// When this node granted a vote, if it has heard from no leader since.
    voted_at: Mutex<Option<Instant>>,
    /// The highest commit index that a leader has reported.
    committed: AtomicU64,
}

impl LeaderContact {
    pub(super) fn new() -> Self {
        Self {
            at: Mutex::new(Instant::now()),
            voted_at: Mutex::new(None),
            committed: AtomicU64::new(0),
        }
    }

    /// Returns the time since the last message from a leader, or since this node started if there
    /// was none.
    pub(super) fn silence(&self) -> Duration {
        self.at.lock().elapsed()
    }

    /// Returns the time since this node granted a vote, if it has heard from no leader since.
    pub(super) fn since_vote(&self) -> Option<Duration> {
        self.voted_at.lock().map(|at| at.elapsed())
    }

    fn record_vote(&self) {
        *self.voted_at.lock() = Some(Instant::now());
    }

    fn record(&self, committed: Option<&LogId>) {
        *self.at.lock() = Instant::now();
        *self.voted_at.lock() = None;
        if let Some(committed) = committed {
            self.committed.fetch_max(committed.index, Ordering::SeqCst);
        }
    }

    /// Returns the highest commit index that a leader has reported.
    pub(super) fn committed(&self) -> u64 {
        self.committed.load(Ordering::SeqCst)
    }
}

/// The local Raft node, shared by the request handlers and the background tasks.
pub(super) struct RaftNode {
    pub(super) peer: PeerId,
    pub(super) contact: LeaderContact,
    pub(super) heartbeat_timeout: Duration,
    pub(super) election_timeout: Duration,
    pub(super) leader_lease: Duration,
    pub(super) network_timeout: Duration,
    /// The current openraft instance, which is replaced after a disk failure.
    engine: watch::Receiver<Engine>,
    /// The index of the last entry that is visible in the local pinset.
    pub(super) applied: watch::Receiver<u64>,
    /// Notified whenever this node makes progress in catching up with the leader.
    pub(super) progress: Arc<watch::Sender<()>>,
    pub(super) disk: Arc<dyn Disk>,
    unstable: Arc<UnstableLog>,
    pub(super) pinset: Pinset,
    pub(super) gate: Arc<IncarnationGate>,
    pub(super) join_fence: JoinFence,
    pub(super) divergence: Divergence,
    pub(super) transport: Arc<dyn Transport>,
    /// Allows one membership change at a time.
    pub(super) changes: Semaphore,
    /// One permit per batch being replicated. A compare-and-swap takes all permits to exclude other
    /// writes.
    pub(super) proposals: Semaphore,
}

/// Arguments of [`RaftNode::new`].
pub(super) struct RaftNodeArgs {
    pub(super) peer: PeerId,
    pub(super) heartbeat_timeout: Duration,
    pub(super) election_timeout: Duration,
    pub(super) leader_lease: Duration,
    pub(super) network_timeout: Duration,
    pub(super) engine: watch::Receiver<Engine>,
    pub(super) applied: watch::Receiver<u64>,
    pub(super) progress: Arc<watch::Sender<()>>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) unstable: Arc<UnstableLog>,
    pub(super) pinset: Pinset,
    pub(super) gate: Arc<IncarnationGate>,
    pub(super) join_fence: JoinFence,
    pub(super) transport: Arc<dyn Transport>,
}

impl RaftNode {
    pub(super) fn new(args: RaftNodeArgs) -> Self {
        Self {
            peer: args.peer,
            contact: LeaderContact::new(),
            heartbeat_timeout: args.heartbeat_timeout,
            election_timeout: args.election_timeout,
            leader_lease: args.leader_lease,
            network_timeout: args.network_timeout,
            engine: args.engine,
            applied: args.applied,
            progress: args.progress,
            disk: args.disk,
            unstable: args.unstable,
            pinset: args.pinset,
            gate: args.gate,
            join_fence: args.join_fence,
            divergence: Divergence::new(),
            transport: args.transport,
            changes: Semaphore::new(1),
            proposals: Semaphore::new(MAX_PROPOSALS as usize),
        }
    }

    pub(super) fn engine(&self) -> Engine {
        self.engine.borrow().clone()
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.engine().metrics().borrow_watched().clone()
    }

    /// Returns the id of the last log entry. Returns `None` if the log is empty or unreadable;
    /// openraft reports read errors.
    pub(super) fn last(&self) -> Option<LogId> {
        self.unstable
            .last()
            .or_else(|| kv::read(self.disk.kv(), schema::last).ok().flatten())
    }

    /// Returns the id of the last log entry after openraft has processed all requests that were
    /// submitted earlier.
    pub(super) async fn last_submitted(&self) -> Option<LogId> {
        let engine = self.engine();
        let last = engine.with_raft_state(|state| state.log_ids.last().copied());
        // A stopped engine appends nothing more.
        last.await.unwrap_or_else(|_| self.last())
    }

    /// Returns the number of entries that each member has not acknowledged. The list is empty
    /// unless this node leads.
    pub(super) fn lags(&self) -> Vec<(PeerId, u64)> {
        let metrics = self.metrics();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.unwrap_or_default();
        matched
            .into_iter()
            .map(|(m, at)| (m.0, last.saturating_sub(at.map_or(0, |at| at.index))))
            .collect()
    }

    /// Returns the current leader. This node counts as the leader only while a quorum acknowledges
    /// it within the lease, and another node only if it was heard from within two heartbeat
    /// timeouts.
    pub(super) fn leader(&self) -> Option<PeerId> {
        self.leader_of(&self.metrics())
    }

    pub(super) fn leader_of(&self, metrics: &Metrics) -> Option<PeerId> {
        let leader = metrics.current_leader?.0;
        if leader != self.peer {
            let is_heard = self.contact.silence() < self.heartbeat_timeout * 2;
            return is_heard.then_some(leader);
        }

        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        let quorum_silence = metrics.last_quorum_acked.map(|at| at.elapsed());
        let has_quorum =
            is_alone || quorum_silence.is_some_and(|silence| silence <= self.leader_lease);
        (metrics.state.is_leader() && has_quorum).then_some(leader)
    }

    /// Waits up to `limit` for a leader other than `not`.
    pub(super) async fn wait_for_leader(
        &self,
        not: Option<PeerId>,
        limit: Duration,
    ) -> Option<PeerId> {
        let found = async {
            let mut metrics = self.engine().metrics();
            loop {
                let leader = self.leader();
                if leader.is_some() && leader != not {
                    return leader;
                }

                // Poll as well, because a silent leader can resume its heartbeats without any
                // change in openraft's metrics.
                let changed = tokio::time::timeout(self.leader_lease / 4, metrics.changed()).await;
                if matches!(changed, Ok(Err(_))) {
                    tokio::time::sleep(self.leader_lease / 4).await;
                    metrics = self.engine().metrics();
                }
            }
        };
        tokio::time::timeout(limit, found).await.unwrap_or(None)
    }

    /// Resolves when a node other than `leader` leads, or when no leader has been known for two
    /// election timeouts.
    pub(super) async fn wait_until_deposed(&self, leader: PeerId) {
        let mut missing_since = None;
        loop {
            match self.leader() {
                Some(found) if found == leader => missing_since = None,
                Some(_) => return,
                None => {
                    let since = *missing_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > self.election_timeout * 2 {
                        return;
                    }
                }
            }
            tokio::time::sleep(self.leader_lease / 4).await;
        }
    }

    /// Handles a Raft request from another member or from this node itself.
    pub(super) async fn handle_request(&self, from: PeerId, request: Request) -> Reply {
        match request {
            Request::Append {
                vote,
                previous,
                committed,
                entries,
            } => self.on_append(vote, previous, committed, entries).await,
            Request::Vote { last, .. } if !self.join_fence.may_support(from, last).await => {
                Reply::Voted {
                    vote: self.metrics().vote,
                    is_granted: false,
                    last: self.last(),
                }
            }
            Request::Vote { vote, last } => self.on_vote(vote, last).await,
            Request::Probe { last } => self.on_probe(from, last).await,
            Request::Propose(batch) => self.on_propose(batch).await,
            Request::Members { peer, is_removal } => {
                match self.on_members(peer, is_removal).await {
                    Ok(()) => Reply::Done,
                    Err(refusal) => refusal,
                }
            }
            Request::Lags => Reply::Lags(self.lags()),
            Request::Replace { read, pins } => self.on_replace(read, &pins).await,
            Request::ReadIndex => match self.read_index().await {
                Ok(index) => Reply::Index(index),
                Err(refusal) => refusal,
            },
        }
    }

    /// Checks the term history that has come with a leader's request. If this node has diverged, it
    /// refuses that request and all later ones.
    pub(super) fn on_term_history(&self, vote: Vote, leaders: &TermHistory) {
        let own = self.gate.term_history();
        self.divergence.check_history(
            &self.engine().metrics().borrow_watched(),
            vote,
            leaders,
            &own,
        );
    }

    async fn on_vote(&self, vote: Vote, last: Option<LogId>) -> Reply {
        let response = match self.engine().vote(VoteRequest::new(vote, last)).await {
            Ok(response) => response,
            Err(cause) => return Reply::Failed(cause.to_string()),
        };

        if response.vote_granted {
            self.contact.record_vote();
        }
        Reply::Voted {
            vote: response.vote,
            is_granted: response.vote_granted,
            last: response.last_log_id,
        }
    }

    async fn on_append(
        &self,
        vote: Vote,
        prev_log_id: Option<LogId>,
        leader_commit: Option<LogId>,
        entries: Vec<crate::protocol::Entry>,
    ) -> Reply {
        if !self.join_fence.may_follow(vote).await {
            return Reply::Failed(UNCONFIRMED.into());
        }

        let engine = self.engine();
        let ids = entries.iter().map(|entry| entry.log_id).chain(prev_log_id);
        if self
            .divergence
            .check(&engine.metrics().borrow_watched(), vote, ids)
        {
            return Reply::Failed(DIVERGED.into());
        }

        if vote >= engine.metrics().borrow_watched().vote {
            self.contact.record(leader_commit.as_ref());
        }

        let response = engine.append_entries(AppendEntriesRequest {
            vote,
            prev_log_id,
            entries,
            leader_commit,
        });
        match response.await {
            Ok(Ok(_)) => Reply::Appended,
            Ok(Err(AppendError::Conflict { .. })) => Reply::Conflict,
            Ok(Err(AppendError::HigherVote(vote))) => Reply::HigherVote(vote),
            Err(cause) => Reply::Failed(cause.to_string()),
        }
    }

    /// Installs a snapshot that has been received completely.
    pub(super) async fn on_snapshot(
        &self,
        header: SnapshotHeader,
        history: TermHistory,
        file: TempFile,
    ) -> Reply {
        if !self.join_fence.may_follow(header.vote).await {
            return Reply::Failed(UNCONFIRMED.into());
        }

        self.on_term_history(header.vote, &history);
        let ids = std::iter::once(header.last);
        if self.divergence.check(&self.metrics(), header.vote, ids) {
            return Reply::Failed(DIVERGED.into());
        }

        self.contact.record(Some(&header.last));
        let meta = SnapshotMeta {
            last_log_id: Some(header.last),
            last_membership: header.membership,
        };
        let snapshot = Snapshot {
            meta,
            snapshot: SnapshotBody::received(header.recent, header.first, history, file),
        };

        match self
            .engine()
            .install_full_snapshot(header.vote, snapshot)
            .await
        {
            Ok(SnapshotResponse { vote }) if vote > header.vote => Reply::HigherVote(vote),
            Ok(_) => Reply::Done,
            Err(cause) => Reply::Failed(cause.to_string()),
        }
    }

    /// Handles a pre-vote request. The pre-vote is granted if this node has no live leader and the
    /// candidate's log is at least as up to date as the local log. A node that started without a
    /// log also requires the candidate to have reached a minimum log id.
    async fn on_probe(&self, from: PeerId, last: Option<LogId>) -> Reply {
        let may_support = self.join_fence.may_support(from, last).await;
        let metrics = self.metrics();
        let has_live_leader = match metrics.current_leader {
            Some(Member(leader)) if leader == self.peer => self.leader_of(&metrics).is_some(),
            _ => self.contact.silence() < self.heartbeat_timeout.mul_f32(0.8),
        };
        let is_candidate_behind = self.last() > last;
        let members = metrics.membership_config.membership();

        Reply::Probed {
            is_welcome: may_support && !has_live_leader && !is_candidate_behind,
            is_member: members.get_node(&Member(from)).is_some(),
            known_by: metrics.membership_config.log_id().map_or(0, |at| at.index),
        }
    }

    /// Replicates and applies a batch if this node is the leader. The caller must hold a permit of
    /// [`RaftNode::proposals`].
    pub(super) async fn write(&self, batch: Batch) -> Reply {
        debug_assert!(
            self.proposals.available_permits() < MAX_PROPOSALS as usize,
            "the caller must hold a proposal permit"
        );

        let metrics = self.metrics();
        if self.leader_of(&metrics) != Some(self.peer) {
            return Reply::NotLeader(metrics.current_leader.map(|leader| leader.0));
        }

        match self.engine().client_write(batch).await {
            Ok(written) if written.data == Applied::TooOld => Reply::Failed(TOO_OLD.into()),
            Ok(written) => Reply::Index(written.log_id.index),
            Err(cause) => error_reply(cause),
        }
    }
}
