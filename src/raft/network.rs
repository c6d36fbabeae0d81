//! openraft's network interface, implemented on top of a [`Transport`].
//!
//! openraft has separate clients for the log entries and the heartbeats of each member. Entries are
//! pipelined. Pre-vote and leadership transfer are not implemented, because 0.4.0 lacks them.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base::task::PanicGuard;
use cluster_types::PeerId;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Fuse, FusedStream as _};
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::EmptyNode;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::warn;

use super::error::LinkError;
use super::heartbeats::Heartbeats;
use super::snapshot::{SnapshotBody, TempFile};
use super::types::{MetricsReceiver, Snapshot, Types};
use super::unstable_log::{self, UnstableLog};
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
    match timeout(limit, transport.send(to, request)).await {
        Ok(response) => response.unwrap_or(Err(LinkError::Lost)),
        Err(_) => Err(LinkError::Timeout),
    }
}

/// Maximum number of AppendEntries messages that are pipelined to one follower.
const MAX_IN_FLIGHT: usize = 8;

/// No further message is pipelined behind this many bytes, because heartbeats share the stream.
const MAX_BYTES_IN_FLIGHT: usize = 256 << 10;

/// How long a follower may take to store one message. While the leader waits, it cannot purge the
/// entries that this follower lacks.
const APPEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Backoff before openraft retries an unreachable member.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Creates a [`MemberClient`] whenever openraft needs a connection to another member.
#[derive(Clone)]
pub(super) struct ClientFactory {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) unstable: Arc<UnstableLog>,
    /// How long a log write may stall before the leader stops sending AppendEntries and so gives up
    /// its leadership.
    pub(super) disk_stall_timeout: Duration,
    /// openraft's metrics, which are set once the engine has started.
    pub(super) metrics: Arc<OnceLock<MetricsReceiver>>,
    pub(super) _panic_guard: PanicGuard,
}

impl RaftNetworkFactory<Types> for ClientFactory {
    type Network = MemberClient;

    async fn new_client(&mut self, target: Member, _: &EmptyNode) -> MemberClient {
        MemberClient {
            shared: self.clone(),
            target,
            is_for_heartbeats: false,
            heartbeats: Heartbeats::default(),
        }
    }

    async fn new_heartbeat_client(&mut self, target: Member, node: &EmptyNode) -> MemberClient {
        MemberClient {
            is_for_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

/// openraft's RPC client for one other member.
pub(super) struct MemberClient {
    shared: ClientFactory,
    target: Member,
    is_for_heartbeats: bool,
    heartbeats: Heartbeats,
}

type RpcError = RPCError<Types>;

/// A follower's response to AppendEntries, or the reason why there is none.
type AppendOutcome = Result<AppendResult<Types>, RpcError>;

fn unreachable(cause: impl std::fmt::Display) -> RpcError {
    Unreachable::from_string(cause).into()
}

fn unexpected(reply: &Reply) -> RpcError {
    NetworkError::from_string(match reply {
        Reply::Failed(text) => text.clone(),
        other => format!("unexpected reply {other:?}"),
    })
    .into()
}

/// Sends AppendEntries requests to one follower without waiting for the earlier replies.
struct Pipeline<'a, S> {
    client: &'a MemberClient,
    requests: Fuse<S>,
    /// The oldest first.
    in_flight: VecDeque<InFlight>,
}

/// An AppendEntries message that awaits its reply.
struct InFlight {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    n_bytes: usize,
    /// Whether an earlier message was unanswered when this one was sent.
    is_pipelined: bool,
    response: oneshot::Receiver<RpcResult>,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<'_, S> {
    /// Sends requests until the oldest one has an outcome. Returns `None` after the last.
    async fn next(&mut self) -> Option<AppendOutcome> {
        loop {
            let may_send = self.has_space() && !self.requests.is_terminated();
            let oldest = self.in_flight.front_mut();
            let response = async { Some(timeout(APPEND_TIMEOUT, &mut oldest?.response).await) };

            tokio::select! {
                biased;
                Some(response) = response => {
                    let sent = self.in_flight.pop_front()?;
                    let reply = match response {
                        Ok(response) => response.unwrap_or(Err(LinkError::Lost)),
                        Err(_) => Err(LinkError::Timeout),
                    };
                    return Some(self.on_reply(&sent, reply));
                }
                Some(rpc) = self.requests.next(), if may_send => {
                    if let Err(cause) = self.send(rpc) {
                        return Some(Err(cause));
                    }
                }
                else => return None,
            }
        }
    }

    fn has_space(&self) -> bool {
        let n_bytes: usize = self.in_flight.iter().map(|sent| sent.n_bytes).sum();
        self.in_flight.len() < MAX_IN_FLIGHT && n_bytes < MAX_BYTES_IN_FLIGHT
    }

    fn send(&mut self, rpc: AppendEntriesRequest<Types>) -> Result<(), RpcError> {
        let sent = InFlight {
            vote: rpc.vote,
            previous: rpc.prev_log_id,
            last: rpc.last_log_id(),
            n_bytes: rpc.entries.iter().map(unstable_log::len).sum(),
            is_pipelined: !self.in_flight.is_empty(),
            response: self.client.send_append(rpc)?,
        };
        self.in_flight.push_back(sent);
        Ok(())
    }

    fn on_reply(&self, sent: &InFlight, reply: RpcResult) -> AppendOutcome {
        match (reply.map_err(unreachable)?, sent.previous) {
            (Reply::Appended, _) => Ok(Ok(sent.last)),
            (Reply::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            // A pipelined message may have overtaken an earlier one, so its conflict proves nothing.
            (Reply::Conflict, Some(log_id)) if !sent.is_pipelined => {
                if self.client.confirmed_by_target(sent.vote) >= Some(log_id) {
                    return Ok(Err(self.client.on_lost_entries(sent.vote)));
                }
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (reply, _) => Err(unexpected(&reply)),
        }
    }
}

impl MemberClient {
    fn send_append(
        &self,
        rpc: AppendEntriesRequest<Types>,
    ) -> Result<oneshot::Receiver<RpcResult>, RpcError> {
        if self
            .shared
            .unstable
            .is_stuck(self.shared.disk_stall_timeout)
        {
            return Err(unreachable("this member's disk does not answer"));
        }

        let request = Request::Append {
            vote: rpc.vote,
            previous: rpc.prev_log_id,
            committed: rpc.leader_commit,
            entries: rpc.entries,
        };
        Ok(self.shared.transport.send(self.target.0, request))
    }

    /// Returns the response for openraft when the follower lacks an entry that it has acknowledged.
    ///
    /// With openraft's `allow_log_reversion`, the follower would still count towards the quorum for
    /// the lost entries. So this returns a made-up higher vote, which ends the term. The next leader
    /// determines each follower's progress afresh.
    fn on_lost_entries(&self, vote: Vote) -> AppendError<Types> {
        warn!(
            target: "raft",
            "{} has lost entries that it had confirmed, as with a folder from a backup: it gets \
             them again after an election",
            self.target
        );
        AppendError::HigherVote(Vote::new(vote.leader_id.term + 1, Member::default()))
    }

    /// Returns the last entry that the follower has acknowledged to the leader with this vote.
    fn confirmed_by_target(&self, vote: Vote) -> Option<LogId> {
        let metrics = self.shared.metrics.get()?.borrow_watched();
        if metrics.vote != vote {
            return None;
        }
        *metrics.replication.as_ref()?.get(&self.target)?
    }

    /// Sends a request to the member and waits for its reply.
    async fn request(&self, request: Request) -> Result<Reply, RpcError> {
        let response = self.shared.transport.send(self.target.0, request).await;
        response
            .unwrap_or(Err(LinkError::Lost))
            .map_err(unreachable)
    }

    /// Resolves when the election for `vote` is won or superseded, or the engine has stopped.
    async fn wait_for_end_of_election(&self, vote: Vote) {
        // No election is started before the engine has published its metrics.
        if let Some(mut metrics) = self.shared.metrics.get().cloned() {
            let _ = metrics.wait_until(|metrics| metrics.vote > vote).await;
        }
    }
}

impl RaftNetworkV2<Types> for MemberClient {
    type SnapshotData = SnapshotBody;

    /// Sends a heartbeat, whose previous entry is one that the follower has acknowledged.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> AppendOutcome {
        debug_assert!(rpc.entries.is_empty(), "entries must go through a pipeline");
        let vote = rpc.vote;
        let previous = rpc.prev_log_id;

        let sent = self.send_append(rpc)?;
        let reply = timeout(option.hard_ttl(), self.heartbeats.reply(sent)).await;

        match reply
            .unwrap_or(Err(LinkError::Timeout))
            .map_err(unreachable)?
        {
            Reply::Appended => Ok(Ok(previous)),
            Reply::Conflict => Ok(Err(self.on_lost_entries(vote))),
            Reply::HigherVote(vote) => Ok(Err(AppendError::HigherVote(vote))),
            reply => Err(unexpected(&reply)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return stream_append_sequential(self, requests, option);
        }

        let pipeline = Pipeline {
            client: self,
            requests: requests.fuse(),
            in_flight: VecDeque::new(),
        };
        let outcomes = futures::stream::unfold(Some(pipeline), |pipeline| async {
            let mut pipeline = pipeline?;
            let outcome = pipeline.next().await?;

            // The stream ends with its first failure.
            let rest = matches!(outcome, Ok(Ok(_))).then_some(pipeline);
            Some((outcome, rest))
        });
        std::future::ready(Ok(outcomes.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RpcError> {
        let request = Request::Vote {
            vote: rpc.vote,
            last: rpc.last_log_id,
        };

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
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let failed = |cause: String| StreamingError::from(Unreachable::from_string(cause));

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
                .shared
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

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_BACKOFF)))
    }
}
