//! openraft's network interface, implemented on top of a [`Transport`].
//!
//! openraft cancels an AppendEntries call after one heartbeat interval and then repeats it. The
//! first message is still in flight at that point, so the repeated call waits for its reply instead
//! of sending the entries again. A follower with a slow link or disk therefore still makes
//! progress. A vote request has no timeout, and lasts as long as its election.

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base::task::PanicGuard;
use cluster_types::PeerId;
use openraft::error::{
    NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, EmptyNode, Snapshot};
use store::kv;
use tokio::sync::{oneshot, watch};
use tracing::warn;

use super::disk::Disk;
use super::error::LinkError;
use super::heartbeats::Heartbeats;
use super::runtime::lift_timeout;
use super::schema;
use super::snapshot::TempFile;
use super::types::{Metrics, Types};
use super::unstable_log::UnstableLog;
use crate::protocol::{LogId, Member, Reply, Request, SnapshotHeader, Vote};

/// The reply to a Raft request, or the transport error that prevented a reply.
pub(super) type RpcResult = Result<Reply, LinkError>;

/// Carries requests to other members: libp2p streams in production, a simulated network in tests.
#[async_trait]
pub(super) trait Transport: Send + Sync + 'static {
    /// Sends a request without waiting. Requests to one member arrive in order; replies may arrive
    /// in any order.
    fn send(&self, to: PeerId, request: Request) -> oneshot::Receiver<RpcResult>;

    /// Sends a snapshot and waits for its installation. The transfer has no overall timeout as long
    /// as it makes progress.
    async fn send_snapshot(&self, to: PeerId, header: SnapshotHeader, file: TempFile) -> RpcResult;
}

/// Sends a request and waits up to `limit` for the reply.
pub(super) async fn call(
    transport: &dyn Transport,
    to: PeerId,
    request: Request,
    limit: Duration,
) -> RpcResult {
    match tokio::time::timeout(limit, transport.send(to, request)).await {
        Ok(response) => response.unwrap_or(Err(LinkError::Lost)),
        Err(_) => Err(LinkError::Timeout),
    }
}

/// How long a heartbeat waits for the leader's disk to store the committed entries. After this
/// timeout the heartbeat carries an older commit index, and a later heartbeat reports the new one.
const COMMIT_SYNC_TIMEOUT: Duration = Duration::from_millis(50);

/// Backoff before openraft retries an unreachable member.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Creates a [`MemberClient`] whenever openraft needs a connection to another member.
pub(super) struct ClientFactory {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) unstable: Arc<UnstableLog>,
    /// How long a log write may stall before the leader stops sending AppendEntries and so gives up
    /// its leadership.
    pub(super) disk_stall_timeout: Duration,
    /// Maximum number of entries in one AppendEntries message.
    pub(super) max_entries: usize,
    /// openraft's metrics, which are set once the engine has started.
    pub(super) metrics: Arc<OnceLock<watch::Receiver<Metrics>>>,
    pub(super) panic_guard: PanicGuard,
}

impl RaftNetworkFactory<Types> for ClientFactory {
    type Network = MemberClient;

    async fn new_client(&mut self, target: Member, _: &EmptyNode) -> MemberClient {
        let transport = Arc::clone(&self.transport);
        let disk = Arc::clone(&self.disk);
        let unstable = Arc::clone(&self.unstable);
        MemberClient {
            transport,
            disk,
            unstable,
            target,
            disk_stall_timeout: self.disk_stall_timeout,
            max_entries: self.max_entries,
            metrics: Arc::clone(&self.metrics),
            committed: None,
            pending: None,
            heartbeats: Heartbeats::default(),
            _panic_guard: self.panic_guard.clone(),
        }
    }
}

/// openraft's RPC client for one other member.
pub(super) struct MemberClient {
    transport: Arc<dyn Transport>,
    disk: Arc<dyn Disk>,
    unstable: Arc<UnstableLog>,
    target: Member,
    disk_stall_timeout: Duration,
    max_entries: usize,
    metrics: Arc<OnceLock<watch::Receiver<Metrics>>>,
    /// The latest commit index that was found to be durable on this node's own disk.
    committed: Option<LogId>,
    pending: Option<InFlight>,
    heartbeats: Heartbeats,
    _panic_guard: PanicGuard,
}

/// A pipelined series of AppendEntries messages that has been sent but not fully acknowledged.
struct InFlight {
    vote: Vote,
    previous: Option<LogId>,
    /// The messages that await a reply, each with the log id of its last entry.
    sent: Vec<(LogId, oneshot::Receiver<RpcResult>)>,
    /// The last entry that the follower has acknowledged.
    confirmed: Option<LogId>,
}

type RpcError = RPCError<Member, EmptyNode, RaftError<Member>>;

fn unreachable(cause: impl std::fmt::Display) -> RpcError {
    Unreachable::from(AnyError::error(cause)).into()
}

fn unexpected(reply: &Reply) -> RpcError {
    NetworkError::from(AnyError::error(match reply {
        Reply::Failed(text) => text.clone(),
        other => format!("unexpected reply {other:?}"),
    }))
    .into()
}

impl MemberClient {
    /// Returns the commit index that followers may be told. openraft counts the leader towards the
    /// quorum before the leader's disk has the entry, so a commit index is withheld until the entry
    /// is durable locally.
    fn durable_commit(&mut self, committed: Option<LogId>) -> Option<LogId> {
        if committed.is_some_and(|at| self.unstable.is_durable(at.index)) {
            self.committed = committed;
        }
        self.committed
    }

    /// Splits the entries into messages of at most `max_entries`, and sends them all without
    /// waiting for replies.
    fn start(&self, rpc: AppendEntriesRequest<Types>) -> InFlight {
        let mut pending = InFlight {
            vote: rpc.vote,
            previous: rpc.prev_log_id,
            sent: Vec::new(),
            confirmed: None,
        };

        let mut previous = rpc.prev_log_id;
        let mut rest = rpc.entries;
        loop {
            let n_entries = self.max_entries.min(rest.len());
            let Some(last) = rest[..n_entries].last().map(|entry| entry.log_id) else {
                return pending;
            };

            let later = rest.split_off(n_entries);
            let request = Request::Append {
                vote: rpc.vote,
                previous,
                committed: rpc.leader_commit,
                entries: rest,
            };

            let response = self.transport.send(self.target.0, request);
            pending.sent.push((last, response));
            previous = Some(last);
            rest = later;
        }
    }

    /// Whether an AppendEntries request was built from the log as it was under the request's
    /// leader. After this node is deposed, its replication task can run a moment longer while the
    /// new leader already overwrites the log.
    fn is_from_current_log(&self, rpc: &AppendEntriesRequest<Types>) -> bool {
        let vote = kv::read(self.disk.kv(), schema::vote).ok().flatten();
        let next = rpc.prev_log_id.map_or(0, |at| at.index + 1);
        vote.is_some_and(|vote| vote.leader_id == rpc.vote.leader_id)
            && rpc
                .entries
                .first()
                .is_some_and(|entry| entry.log_id.index == next)
    }

    /// Returns the response for openraft when the follower's log does not contain the entry
    /// `previous`.
    ///
    /// If the follower has acknowledged that entry before, it has lost data. openraft cannot
    /// retract an acknowledgement, and with its `loosen-follower-log-revert` feature the follower
    /// would still count towards the quorum. So this returns a made-up higher vote, which ends the
    /// term. The next leader determines each follower's progress afresh.
    fn on_conflict(&self, vote: Vote, previous: Option<LogId>) -> AppendEntriesResponse<Member> {
        let confirmed = self.confirmed_by_target(vote);

        if confirmed < previous {
            return AppendEntriesResponse::Conflict;
        }

        warn!(
            target: "raft",
            "{} has lost entries that it had confirmed, as with a folder from a backup: it gets \
             them again after an election",
            self.target
        );
        AppendEntriesResponse::HigherVote(Vote::new(vote.leader_id.term + 1, Member::default()))
    }

    /// Returns the last entry that the follower has acknowledged to the leader with this vote.
    fn confirmed_by_target(&self, vote: Vote) -> Option<LogId> {
        let metrics = self.metrics.get()?.borrow();
        if metrics.vote != vote {
            return None;
        }
        *metrics.replication.as_ref()?.get(&self.target)?
    }

    /// Sends a request to the member and waits for its reply.
    async fn request(&self, request: Request) -> Result<Reply, RpcError> {
        let response = self.transport.send(self.target.0, request).await;
        response
            .unwrap_or(Err(LinkError::Lost))
            .map_err(unreachable)
    }

    /// Resolves when the election for `vote` is won or superseded, or the engine has stopped.
    async fn wait_for_end_of_election(&self, vote: Vote) {
        // No election is started before the engine has published its metrics.
        if let Some(mut metrics) = self.metrics.get().cloned() {
            let _ = metrics.wait_for(|metrics| metrics.vote > vote).await;
        }
    }

    /// Shows a member that its leader is alive. openraft sends no heartbeats while entries are in
    /// flight, so a member with a slow disk would start an election while it writes them.
    fn send_keepalive(&self, vote: Vote) {
        let request = Request::Append {
            vote,
            previous: None,
            committed: None,
            entries: Vec::new(),
        };

        // The reply to the entries tells all that this one could.
        drop(self.transport.send(self.target.0, request));
    }

    /// Sends an AppendEntries request that has no entries.
    async fn send_heartbeat(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Member>, RpcError> {
        let request = Request::Append {
            vote: rpc.vote,
            previous: rpc.prev_log_id,
            committed: rpc.leader_commit,
            entries: Vec::new(),
        };

        let sent = self.transport.send(self.target.0, request);
        let reply = self.heartbeats.reply((rpc.vote, rpc.prev_log_id), sent);

        match reply.await.map_err(unreachable)? {
            Reply::Appended => Ok(AppendEntriesResponse::Success),
            Reply::Conflict => Ok(self.on_conflict(rpc.vote, rpc.prev_log_id)),
            Reply::HigherVote(vote) => Ok(AppendEntriesResponse::HigherVote(vote)),
            reply => Err(unexpected(&reply)),
        }
    }

    /// Waits for the replies to all messages in flight. Cancel safe: replies that have arrived are
    /// recorded in `pending`.
    async fn finish(pending: &mut InFlight) -> Result<AppendEntriesResponse<Member>, RpcError> {
        while let Some((last, response)) = pending.sent.first_mut() {
            let reply = response
                .await
                .unwrap_or(Err(LinkError::Lost))
                .map_err(unreachable);
            let last = *last;
            pending.sent.remove(0);

            let outcome = match reply {
                Ok(Reply::Appended) => {
                    pending.confirmed = Some(last);
                    continue;
                }
                Ok(Reply::HigherVote(vote)) => return Ok(AppendEntriesResponse::HigherVote(vote)),
                Ok(Reply::Conflict) if pending.confirmed.is_none() => {
                    Ok(AppendEntriesResponse::Conflict)
                }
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

impl RaftNetwork<Types> for MemberClient {
    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendEntriesResponse<Member>, RpcError> {
        if self.unstable.is_stuck(self.disk_stall_timeout) {
            return Err(unreachable("this member's disk does not answer"));
        }

        let is_heartbeat = rpc.entries.is_empty();
        if is_heartbeat && let Some(committed) = rpc.leader_commit {
            let durable = self.unstable.wait_durable(committed.index);
            let _ = tokio::time::timeout(COMMIT_SYNC_TIMEOUT, durable).await;
        }
        rpc.leader_commit = self.durable_commit(rpc.leader_commit);
        if is_heartbeat {
            return self.send_heartbeat(rpc).await;
        }
        self.heartbeats.clear();

        let vote = rpc.vote;
        let previous = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let is_sent = self
            .pending
            .as_ref()
            .is_some_and(|sent| sent.vote == rpc.vote && sent.previous == rpc.prev_log_id);
        if is_sent {
            self.send_keepalive(vote);
        } else {
            if !self.is_from_current_log(&rpc) {
                return Err(unreachable("the log has changed"));
            }
            self.pending = Some(self.start(rpc));
        }

        // The messages in flight are stored in `self`, so they survive if openraft cancels this
        // call.
        let Some(pending) = &mut self.pending else {
            return Err(unreachable(LinkError::Lost));
        };
        let responded = Self::finish(pending).await;
        self.pending = None;

        match responded {
            // An earlier attempt may have sent more entries than the current request contains.
            Ok(AppendEntriesResponse::PartialSuccess(confirmed)) if confirmed >= last => {
                Ok(AppendEntriesResponse::Success)
            }
            Ok(AppendEntriesResponse::Conflict) => Ok(self.on_conflict(vote, previous)),
            responded => responded,
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Member>,
        _: RPCOption,
    ) -> Result<VoteResponse<Member>, RpcError> {
        let request = Request::Vote {
            vote: rpc.vote,
            last: rpc.last_log_id,
        };

        lift_timeout();
        let reply = tokio::select! {
            biased;
            reply = self.request(request) => reply?,
            () = self.wait_for_end_of_election(rpc.vote) => {
                return Err(unreachable("the election is over"));
            }
        };

        match reply {
            Reply::Voted {
                vote,
                is_granted,
                last,
            } => Ok(VoteResponse::new(vote, last, is_granted)),
            reply => Err(unexpected(&reply)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Member>, StreamingError<Types, openraft::error::Fatal<Member>>>
    {
        self.heartbeats.clear();
        let failed =
            |cause: String| StreamingError::from(Unreachable::from(AnyError::error(cause)));

        let last = snapshot
            .meta
            .last_log_id
            .ok_or_else(|| failed("a snapshot of nothing".into()))?;
        let membership = snapshot.meta.last_membership;
        let body = snapshot.snapshot;
        let header = SnapshotHeader {
            vote,
            last,
            membership,
            recent: body.recent.clone(),
            first: body.first,
        };

        let sent = async {
            let file = body
                .into_file()
                .await
                .map_err(|cause| failed(cause.to_string()))?;
            let reply = self
                .transport
                .send_snapshot(self.target.0, header, file)
                .await;
            reply.map_err(|cause| failed(cause.to_string()))
        };
        let reply = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            reply = sent => reply?,
        };

        match reply {
            Reply::Done => Ok(SnapshotResponse::new(vote)),
            Reply::HigherVote(vote) => Ok(SnapshotResponse::new(vote)),
            Reply::Failed(text) => Err(failed(text)),
            other => Err(failed(format!("unexpected reply {other:?}"))),
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY_BACKOFF))
    }
}
