//! openraft's way to the other members.
//!
//! openraft gives an append no longer than a heartbeat's interval, and then sends it again. What has been sent is still on
//! its way then, so it is not sent twice: the next attempt waits for the answer to the first. That is how a slow line or
//! a slow disk on the other side only slows a member down.

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base::task::PanicGuard;
use cluster_compat::types::PeerId;
use openraft::error::{NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, EmptyNode, Snapshot};
use store::kv;
use tokio::sync::{oneshot, watch};
use tracing::warn;

use super::disk::Disk;
use super::image::PassingFile;
use super::rows;
use super::tail::Tail;
use super::types::{Metrics, Types};
use crate::protocol::{LogId, Member, Reply, Request, SnapshotHead, Vote};

/// What comes of a request: a reply, or why there is none.
pub(super) type Answer = Result<Reply, String>;

/// How requests reach other members: streams of the swarm in a peer, a simulated network in tests.
#[async_trait]
pub(super) trait Transport: Send + Sync + 'static {
    /// Sends a request at once. Requests to one member arrive in their order; answers come in any.
    fn send(&self, to: PeerId, request: Request) -> oneshot::Receiver<Answer>;

    /// Sends a pinset. It takes as long as it moves on.
    async fn send_snapshot(&self, to: PeerId, head: SnapshotHead, file: PassingFile) -> Answer;
}

/// Sends a request and waits for the answer.
pub(super) async fn ask(transport: &dyn Transport, to: PeerId, request: Request, limit: Duration) -> Answer {
    match tokio::time::timeout(limit, transport.send(to, request)).await {
        Ok(answer) => answer.unwrap_or_else(|_| Err(LOST.into())),
        Err(_) => Err("context deadline exceeded".into()),
    }
}

/// A request whose stream ended.
const LOST: &str = "the connection was lost";

/// How long a message without entries waits until this member's disk has what is agreed on. Otherwise the next heartbeat reports it.
const COMMIT_PATIENCE: Duration = Duration::from_millis(50);

/// Pause before a member that could not be reached is tried again.
const PAUSE: Duration = Duration::from_millis(200);

/// Makes [`Courier`]s.
pub(super) struct Couriers {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) tail: Arc<Tail>,
    /// How long this member's disk may take before it stops leading.
    pub(super) disk_patience: Duration,
    /// Entries of one message.
    pub(super) max_entries: usize,
    /// Those of the engine, once it runs.
    pub(super) metrics: Arc<OnceLock<watch::Receiver<Metrics>>>,
    pub(super) panic_guard: PanicGuard,
}

impl RaftNetworkFactory<Types> for Couriers {
    type Network = Courier;

    async fn new_client(&mut self, target: Member, _: &EmptyNode) -> Courier {
        let (transport, disk, tail) =
            (Arc::clone(&self.transport), Arc::clone(&self.disk), Arc::clone(&self.tail));
        Courier {
            transport,
            disk,
            tail,
            target,
            disk_patience: self.disk_patience,
            max_entries: self.max_entries,
            metrics: Arc::clone(&self.metrics),
            committed: None,
            pending: None,
            _panic_guard: self.panic_guard.clone(),
        }
    }
}

/// The way to one member.
pub(super) struct Courier {
    transport: Arc<dyn Transport>,
    disk: Arc<dyn Disk>,
    tail: Arc<Tail>,
    target: Member,
    disk_patience: Duration,
    max_entries: usize,
    metrics: Arc<OnceLock<watch::Receiver<Metrics>>>,
    /// The last entry that is agreed on and on this member's disk, as far as was looked.
    committed: Option<LogId>,
    pending: Option<Pending>,
    _panic_guard: PanicGuard,
}

/// Entries that have been sent.
struct Pending {
    vote: Vote,
    previous: Option<LogId>,
    /// Messages without an answer yet, with the last entry of each.
    sent: Vec<(LogId, oneshot::Receiver<Answer>)>,
    /// The last entry that the member has confirmed.
    confirmed: Option<LogId>,
}

type Failure = RPCError<Member, EmptyNode, RaftError<Member>>;

fn unreachable(cause: impl std::fmt::Display) -> Failure {
    Unreachable::from(AnyError::error(cause)).into()
}

fn unexpected(reply: &Reply) -> Failure {
    NetworkError::from(AnyError::error(match reply {
        Reply::Failed(text) => text.clone(),
        other => format!("unexpected reply {other:?}"),
    }))
    .into()
}

impl Courier {
    /// How much of what the engine takes for agreed on others may know: it has counted this member before its disk had it.
    fn on_disk(&mut self, committed: Option<LogId>) -> Option<LogId> {
        if committed.is_some_and(|at| self.tail.is_written(at.index)) {
            self.committed = committed;
        }
        self.committed
    }

    /// Sends entries in messages of a bounded size, one behind the other without waiting.
    fn start(&self, rpc: AppendEntriesRequest<Types>) -> Pending {
        let mut pending =
            Pending { vote: rpc.vote, previous: rpc.prev_log_id, sent: Vec::new(), confirmed: None };
        let mut previous = rpc.prev_log_id;
        let mut rest = rpc.entries;
        while let Some(last) = rest.get(self.max_entries.min(rest.len()).wrapping_sub(1)) {
            let last = last.log_id;
            let later = rest.split_off(self.max_entries.min(rest.len()));
            let request =
                Request::Append { vote: rpc.vote, previous, committed: rpc.leader_commit, entries: rest };
            pending.sent.push((last, self.transport.send(self.target.0, request)));
            previous = Some(last);
            rest = later;
        }
        pending
    }

    /// Whether entries that were read for a request are what its leader would send. One that leads no more may go on for a
    /// moment, while its log becomes another leader's.
    fn is_sound(&self, rpc: &AppendEntriesRequest<Types>) -> bool {
        let vote = kv::read(self.disk.kv(), rows::vote).ok().flatten();
        let next = rpc.prev_log_id.map_or(0, |at| at.index + 1);
        vote.is_some_and(|vote| vote.leader_id == rpc.vote.leader_id)
            && rpc.entries.first().is_some_and(|entry| entry.log_id.index == next)
    }

    /// The answer for the engine where the member lacks the entry `previous`.
    ///
    /// The engine cannot take back what a member has confirmed; with its feature `loosen-follower-log-revert` that member
    /// keeps its place among those that are counted. So the term ends, and the next leader finds out what each member has.
    fn on_conflict(&self, vote: Vote, previous: Option<LogId>) -> AppendEntriesResponse<Member> {
        let confirmed = self.metrics.get().and_then(|metrics| {
            let metrics = metrics.borrow();
            *metrics.replication.as_ref().filter(|_| metrics.vote == vote)?.get(&self.target)?
        });
        if confirmed < previous {
            return AppendEntriesResponse::Conflict;
        }
        warn!(
            target: "raft",
            "{} has lost entries that it had confirmed, as with a folder from a backup: it gets them again after an election",
            self.target
        );
        AppendEntriesResponse::HigherVote(Vote::new(vote.leader_id.term + 1, Member::default()))
    }

    /// Waits for all answers. The attempt may be given up at any time: answers that have come are kept.
    async fn finish(pending: &mut Pending) -> Result<AppendEntriesResponse<Member>, Failure> {
        while let Some((last, answer)) = pending.sent.first_mut() {
            let reply = answer.await.unwrap_or_else(|_| Err(LOST.into())).map_err(unreachable);
            let last = *last;
            pending.sent.remove(0);
            let outcome = match reply {
                Ok(Reply::Appended) => {
                    pending.confirmed = Some(last);
                    continue;
                }
                Ok(Reply::HigherVote(vote)) => return Ok(AppendEntriesResponse::HigherVote(vote)),
                Ok(Reply::Conflict) if pending.confirmed.is_none() => Ok(AppendEntriesResponse::Conflict),
                Ok(reply) => Err(unexpected(&reply)),
                Err(cause) => Err(cause),
            };
            pending.sent.clear();
            if pending.confirmed.is_none() {
                return outcome;
            }
        }
        Ok(AppendEntriesResponse::PartialSuccess(pending.confirmed))
    }
}

impl RaftNetwork<Types> for Courier {
    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Member>, Failure> {
        if self.tail.is_stuck(self.disk_patience) {
            return Err(unreachable("this member's disk does not answer"));
        }
        if let (Some(at), true) = (rpc.leader_commit, rpc.entries.is_empty()) {
            let _ = tokio::time::timeout(COMMIT_PATIENCE, self.tail.written(at.index)).await;
        }
        rpc.leader_commit = self.on_disk(rpc.leader_commit);
        let (vote, previous, committed) = (rpc.vote, rpc.prev_log_id, rpc.leader_commit);
        if rpc.entries.is_empty() {
            let request = Request::Append { vote, previous, committed, entries: Vec::new() };
            let answer = self.transport.send(self.target.0, request).await;
            return match answer.unwrap_or_else(|_| Err(LOST.into())).map_err(unreachable)? {
                Reply::Appended => Ok(AppendEntriesResponse::Success),
                Reply::Conflict => Ok(self.on_conflict(vote, previous)),
                Reply::HigherVote(vote) => Ok(AppendEntriesResponse::HigherVote(vote)),
                reply => Err(unexpected(&reply)),
            };
        }
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let is_sent = self
            .pending
            .as_ref()
            .is_some_and(|sent| sent.vote == rpc.vote && sent.previous == rpc.prev_log_id);
        if !is_sent {
            if !self.is_sound(&rpc) {
                return Err(unreachable("the log has changed"));
            }
            self.pending = Some(self.start(rpc));
        }
        // stays behind when this attempt is given up
        let Some(pending) = &mut self.pending else { return Err(unreachable(LOST)) };
        let answered = Self::finish(pending).await;
        self.pending = None;
        match answered {
            // more may have been sent than is asked about now
            Ok(AppendEntriesResponse::PartialSuccess(confirmed)) if confirmed >= last => {
                Ok(AppendEntriesResponse::Success)
            }
            Ok(AppendEntriesResponse::Conflict) => Ok(self.on_conflict(vote, previous)),
            answered => answered,
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Member>,
        _: RPCOption,
    ) -> Result<VoteResponse<Member>, Failure> {
        let request = Request::Vote { vote: rpc.vote, last: rpc.last_log_id };
        let answer = self.transport.send(self.target.0, request).await;
        match answer.unwrap_or_else(|_| Err(LOST.into())).map_err(unreachable)? {
            Reply::Voted { vote, is_granted, last } => Ok(VoteResponse::new(vote, last, is_granted)),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Member>, StreamingError<Types, openraft::error::Fatal<Member>>> {
        let failed = |cause: String| StreamingError::from(Unreachable::from(AnyError::error(cause)));
        let last = snapshot.meta.last_log_id.ok_or_else(|| failed("a snapshot of nothing".into()))?;
        let (membership, image) = (snapshot.meta.last_membership, snapshot.snapshot);
        let head = SnapshotHead { vote, last, membership, recent: image.recent.clone(), first: image.first };
        let sent = async {
            let file = image.into_file().await.map_err(|cause| cause.to_string())?;
            self.transport.send_snapshot(self.target.0, head, file).await
        };
        let reply = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            reply = sent => reply.map_err(failed)?,
        };
        match reply {
            Reply::Done => Ok(SnapshotResponse::new(vote)),
            Reply::HigherVote(vote) => Ok(SnapshotResponse::new(vote)),
            Reply::Failed(text) => Err(failed(text)),
            other => Err(failed(format!("unexpected reply {other:?}"))),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(PAUSE))
    }
}
