//! This member: its engine, its leader, and what it answers the others.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_compat::types::PeerId;
use openraft::error::{ClientWriteError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest};
use openraft::{Snapshot, SnapshotMeta};
use parking_lot::Mutex;
use state::Pinset;
use store::kv;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::disk::Disk;
use super::gate::Gate;
use super::image::{Image, PassingFile};
use super::network::Transport;
use super::newcomer::Newcomer;
use super::rows;
use super::tail::Tail;
use super::types::{Applied, Engine, Metrics};
use crate::protocol::{Batch, LogId, Member, Reply, Request, SnapshotHead, Vote};

/// A member that is asked to decide what it no longer can.
const TOO_OLD: &str = "the write is too old: whether it took effect is not known any more";

/// See [`Newcomer`].
const UNCONFIRMED: &str = "this peer is new, and no majority has confirmed that leader";

/// Batches that are being agreed on at the same time; more wait.
pub(super) const MAX_PROPOSALS: u32 = 4096;

/// When the leader sent anything last.
pub(super) struct LeaderContact {
    /// Taken for a look or a note, by every message of the leader.
    at: Mutex<Instant>,
    /// The last entry that is known to be agreed on.
    committed: AtomicU64,
}

impl LeaderContact {
    pub(super) fn new() -> Self {
        Self { at: Mutex::new(Instant::now()), committed: AtomicU64::new(0) }
    }

    /// How long ago that was; since the start, if never.
    pub(super) fn silence(&self) -> Duration {
        self.at.lock().elapsed()
    }

    fn note(&self, committed: Option<&LogId>) {
        *self.at.lock() = Instant::now();
        if let Some(committed) = committed {
            self.committed.fetch_max(committed.index, Ordering::Relaxed);
        }
    }

    /// The last entry that is known to be agreed on.
    pub(super) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }
}

/// This member. It is shared by all who ask it, others and its own tasks.
pub(super) struct Local {
    pub(super) peer: PeerId,
    pub(super) contact: LeaderContact,
    pub(super) heartbeat_timeout: Duration,
    pub(super) leader_lease: Duration,
    pub(super) network_timeout: Duration,
    /// The running engine; another one after a failure of the disk.
    engine: watch::Receiver<Engine>,
    /// The last entry that readers see.
    pub(super) applied: watch::Receiver<u64>,
    /// Notified of each step towards the pinset of the others.
    pub(super) progress: Arc<watch::Sender<()>>,
    pub(super) disk: Arc<dyn Disk>,
    tail: Arc<Tail>,
    pub(super) pinset: Pinset,
    pub(super) gate: Arc<Gate>,
    pub(super) newcomer: Newcomer,
    pub(super) transport: Arc<dyn Transport>,
    /// One change of the members at a time.
    pub(super) changes: Semaphore,
    /// A place for each batch that is being agreed on; who needs all others to wait takes all places.
    pub(super) proposals: Semaphore,
}

/// What [`Local`] is made of.
pub(super) struct LocalArgs {
    pub(super) peer: PeerId,
    pub(super) heartbeat_timeout: Duration,
    pub(super) leader_lease: Duration,
    pub(super) network_timeout: Duration,
    pub(super) engine: watch::Receiver<Engine>,
    pub(super) applied: watch::Receiver<u64>,
    pub(super) progress: Arc<watch::Sender<()>>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) tail: Arc<Tail>,
    pub(super) pinset: Pinset,
    pub(super) gate: Arc<Gate>,
    pub(super) newcomer: Newcomer,
    pub(super) transport: Arc<dyn Transport>,
}

impl Local {
    pub(super) fn new(args: LocalArgs) -> Self {
        Self {
            peer: args.peer,
            contact: LeaderContact::new(),
            heartbeat_timeout: args.heartbeat_timeout,
            leader_lease: args.leader_lease,
            network_timeout: args.network_timeout,
            engine: args.engine,
            applied: args.applied,
            progress: args.progress,
            disk: args.disk,
            tail: args.tail,
            pinset: args.pinset,
            gate: args.gate,
            newcomer: args.newcomer,
            transport: args.transport,
            changes: Semaphore::new(1),
            proposals: Semaphore::new(MAX_PROPOSALS as usize),
        }
    }

    pub(super) fn engine(&self) -> Engine {
        self.engine.borrow().clone()
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.engine().metrics().borrow().clone()
    }

    /// The last entry of the log; none where it cannot be read, which the engine reports.
    pub(super) fn last(&self) -> Option<LogId> {
        self.tail.last().or_else(|| kv::read(self.disk.kv(), rows::last).ok().flatten())
    }

    /// As [`Self::last`], with all that the engine has been asked to write before.
    pub(super) async fn last_asked(&self) -> Option<LogId> {
        // it does one thing after the other; one that has ended writes nothing more
        let _ = self.engine().with_raft_state(|_| ()).await;
        self.last()
    }

    /// As the leader: how many entries each member has not confirmed.
    pub(super) fn lags(&self) -> Vec<(PeerId, u64)> {
        let metrics = self.metrics();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.unwrap_or_default();
        matched.into_iter().map(|(m, at)| (m.0, last.saturating_sub(at.map_or(0, |at| at.index)))).collect()
    }

    /// The leader, as far as this member knows: itself only while a majority answers, another one only while it is
    /// in contact.
    pub(super) fn leader(&self) -> Option<PeerId> {
        self.leader_of(&self.metrics())
    }

    pub(super) fn leader_of(&self, metrics: &Metrics) -> Option<PeerId> {
        let leader = metrics.current_leader?.0;
        if leader != self.peer {
            return (self.contact.silence() < self.heartbeat_timeout * 2).then_some(leader);
        }
        let is_alone = metrics.membership_config.membership().voter_ids().count() == 1;
        let is_backed = || {
            let silence = metrics.millis_since_quorum_ack.map(Duration::from_millis);
            silence.is_some_and(|silence| silence <= self.leader_lease)
        };
        (metrics.state.is_leader() && (is_alone || is_backed())).then_some(leader)
    }

    /// Waits for a leader other than `not`.
    pub(super) async fn wait_for_leader(&self, not: Option<PeerId>, limit: Duration) -> Option<PeerId> {
        let found = async {
            let mut metrics = self.engine().metrics();
            loop {
                let leader = self.leader();
                if leader.is_some() && leader != not {
                    return leader;
                }
                // a leader that was silent may send again, without a change of the metrics
                let changed = tokio::time::timeout(self.leader_lease / 4, metrics.changed()).await;
                if matches!(changed, Ok(Err(_))) {
                    tokio::time::sleep(self.leader_lease / 4).await;
                    metrics = self.engine().metrics();
                }
            }
        };
        tokio::time::timeout(limit, found).await.unwrap_or(None)
    }

    /// Resolves when another member leads, or when `leader` has not led for as long as an election may take.
    pub(super) async fn lost(&self, leader: PeerId) {
        let mut missing_since = None;
        loop {
            match self.leader() {
                Some(found) if found == leader => missing_since = None,
                Some(_) => return,
                None => {
                    let since = *missing_since.get_or_insert_with(Instant::now);
                    if since.elapsed() > self.heartbeat_timeout * 2 {
                        return;
                    }
                }
            }
            tokio::time::sleep(self.leader_lease / 4).await;
        }
    }

    /// Answers another member, or this one itself.
    pub(super) async fn answer(&self, from: PeerId, request: Request) -> Reply {
        match request {
            Request::Append { vote, previous, committed, entries } => {
                self.on_append(vote, previous, committed, entries).await
            }
            Request::Vote { last, .. } if !self.newcomer.may_support(from, last).await => {
                Reply::Voted { vote: self.metrics().vote, is_granted: false, last: self.last() }
            }
            Request::Vote { vote, last } => match self.engine().vote(VoteRequest::new(vote, last)).await {
                Ok(answer) => Reply::Voted {
                    vote: answer.vote,
                    is_granted: answer.vote_granted,
                    last: answer.last_log_id,
                },
                Err(cause) => Reply::Failed(cause.to_string()),
            },
            Request::Probe { last } => self.on_probe(from, last).await,
            Request::Propose(batch) => self.on_propose(batch).await,
            Request::Members { peer, is_removal } => {
                self.on_members(peer, is_removal).await.err().unwrap_or(Reply::Done)
            }
            Request::Lags => Reply::Lags(self.lags()),
            Request::Replace { read, pins } => self.on_replace(read, &pins).await,
            Request::ReadIndex => match self.engine().get_read_log_id().await {
                Ok((at, _)) => Reply::Index(at.map_or(0, |at| at.index)),
                Err(RaftError::APIError(_)) => Reply::NotLeader(None),
                Err(cause) => Reply::Failed(cause.to_string()),
            },
        }
    }

    async fn on_append(
        &self,
        vote: Vote,
        prev_log_id: Option<LogId>,
        leader_commit: Option<LogId>,
        entries: Vec<crate::protocol::Entry>,
    ) -> Reply {
        if !self.newcomer.may_follow(vote).await {
            return Reply::Failed(UNCONFIRMED.into());
        }
        let engine = self.engine();
        if vote >= engine.metrics().borrow().vote {
            self.contact.note(leader_commit.as_ref());
        }
        let last = entries.last().map(|entry| entry.log_id).or(prev_log_id);
        let answer =
            engine.append_entries(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit });
        match answer.await {
            Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_)) => {
                let written = self.tail.written(last.map_or(0, |last| last.index)).await;
                written.map_or_else(Reply::Failed, |()| Reply::Appended)
            }
            Ok(AppendEntriesResponse::Conflict) => Reply::Conflict,
            Ok(AppendEntriesResponse::HigherVote(vote)) => Reply::HigherVote(vote),
            Err(cause) => Reply::Failed(cause.to_string()),
        }
    }

    /// Takes a pinset that has come whole.
    pub(super) async fn on_snapshot(&self, head: SnapshotHead, file: PassingFile) -> Reply {
        if !self.newcomer.may_follow(head.vote).await {
            return Reply::Failed(UNCONFIRMED.into());
        }
        self.contact.note(Some(&head.last));
        let meta = SnapshotMeta {
            last_log_id: Some(head.last),
            last_membership: head.membership,
            snapshot_id: format!("{}-{}", head.last.leader_id.term, head.last.index),
        };
        let snapshot = Snapshot { meta, snapshot: Box::new(Image::received(head.recent, head.first, file)) };
        match self.engine().install_full_snapshot(head.vote, snapshot).await {
            Ok(SnapshotResponse { vote }) if vote > head.vote => Reply::HigherVote(vote),
            Ok(_) => Reply::Done,
            Err(cause) => Reply::Failed(cause.to_string()),
        }
    }

    /// Whether an election of `from` would be welcome: this member has no contact with a leader, and knows no more than `from` does.
    async fn on_probe(&self, from: PeerId, last: Option<LogId>) -> Reply {
        let may_support = self.newcomer.may_support(from, last).await;
        let metrics = self.metrics();
        let is_led = match metrics.current_leader {
            Some(Member(leader)) if leader == self.peer => self.leader_of(&metrics).is_some(),
            _ => self.contact.silence() < self.heartbeat_timeout.mul_f32(0.8),
        };
        let is_behind = self.last() > last;
        let members = metrics.membership_config.membership();
        Reply::Probed {
            is_welcome: may_support && !is_led && !is_behind,
            is_member: members.get_node(&Member(from)).is_some(),
            known_by: metrics.membership_config.log_id().map_or(0, |at| at.index),
        }
    }

    async fn on_propose(&self, batch: Batch) -> Reply {
        let Ok(_place) = self.proposals.acquire().await else { return Reply::Failed("stopping".into()) };
        self.write(batch).await
    }

    /// As the leader: has a batch agreed on. The caller holds a place of [`Local::proposals`].
    pub(super) async fn write(&self, batch: Batch) -> Reply {
        let metrics = self.metrics();
        if self.leader_of(&metrics) != Some(self.peer) {
            return Reply::NotLeader(metrics.current_leader.map(|leader| leader.0));
        }
        match self.engine().client_write(batch).await {
            Ok(written) if written.data == Applied::TooOld => Reply::Failed(TOO_OLD.into()),
            Ok(written) => Reply::Index(written.log_id.index),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                Reply::NotLeader(forward.leader_id.map(|leader| leader.0))
            }
            Err(cause) => Reply::Failed(cause.to_string()),
        }
    }
}
