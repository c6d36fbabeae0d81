//! Sends requests to the current leader, with retries and a deadline, and implements linearizable
//! reads (ReadIndex).

use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use parking_lot::Mutex;
use state::consensus::{Error, operation};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{debug, error, warn};

use super::error::LeaderError;
use super::network::Transport;
use super::node::RaftNode;
use crate::protocol::{Reply, Request};

/// Sends requests to the current leader, which may be this node or another member.
pub(super) struct LeaderClient {
    pub(super) local: Arc<RaftNode>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) wait_for_leader: Duration,
    pub(super) n_retries: u32,
    pub(super) retry_delay: Duration,
    pub(super) read_barrier: ReadBarrier,
}

/// Why a request to the leader failed.
#[derive(Debug, Clone)]
pub(super) enum DeliveryError {
    /// The request was never sent to a leader.
    NotSent(LeaderError),
    /// A leader may have received the request. This includes a node that responds that it is no
    /// longer the leader, because it may have replicated the entry before it stepped down.
    NoReply(LeaderError),
    /// The leader rejected the last attempt with this reason.
    Refused(LeaderError),
}

impl DeliveryError {
    pub(super) fn without_reply(cause: LeaderError, was_sent: bool) -> Self {
        if was_sent {
            Self::NoReply(cause)
        } else {
            Self::NotSent(cause)
        }
    }

    fn cause(&self) -> &LeaderError {
        let (Self::NotSent(cause) | Self::NoReply(cause) | Self::Refused(cause)) = self;
        cause
    }

    /// Converts the failure of a write into an error that says whether the write may still take
    /// effect.
    pub(super) fn into_error(self) -> Error {
        match self {
            Self::NotSent(cause) => Error::not_applied(cause),
            // A refusal is about the last attempt. An earlier one may have reached a log.
            Self::NoReply(cause) | Self::Refused(cause) => Error::InDoubt(cause.to_string()),
        }
    }
}

/// Lets concurrent linearizable reads share one ReadIndex request to the leader. A read may use the
/// result of any request that started after the read did.
pub(super) struct ReadBarrier {
    /// Allows one ReadIndex request to the leader at a time.
    round_permit: Semaphore,
    /// Counters of the started and the successful ReadIndex requests. The lock is never held across
    /// an await.
    rounds: Mutex<ReadRounds>,
}

#[derive(Default, Clone, Copy)]
struct ReadRounds {
    n_started: u64,
    /// The sequence number of the last successful ReadIndex request. `index` is the commit index
    /// that it returned.
    confirmed: u64,
    index: u64,
}

impl Default for ReadBarrier {
    fn default() -> Self {
        Self {
            round_permit: Semaphore::new(1),
            rounds: Mutex::default(),
        }
    }
}

impl LeaderClient {
    /// Returns the deadline for the next step of the current client request.
    pub(super) fn deadline(&self) -> Instant {
        operation::deadline(self.wait_for_leader)
    }

    /// The read barrier: waits until the local pinset contains every write that any member
    /// acknowledged before this call.
    pub(super) async fn catch_up(&self) -> Result<(), LeaderError> {
        let deadline = self.deadline();
        let index = timeout_at(deadline, self.read_index(deadline))
            .await
            .map_err(|_| self.no_leader_error())??;

        self.wait_applied(index).await?;
        operation::note_quorum(false);
        Ok(())
    }

    /// Returns the commit index from a leader whose leadership a quorum confirmed after this call
    /// started.
    async fn read_index(&self, deadline: Instant) -> Result<u64, LeaderError> {
        // A round that is already running may have been confirmed before a write that this caller
        // must see. So the count is taken before the wait, and only a later round is shared.
        let n_earlier = self.read_barrier.rounds.lock().n_started;
        let _permit = self.read_barrier.round_permit.acquire().await;
        let round = {
            let mut rounds = self.read_barrier.rounds.lock();
            if rounds.confirmed > n_earlier {
                return Ok(rounds.index);
            }
            rounds.n_started += 1;
            rounds.n_started
        };

        match self.deliver_by(Request::ReadIndex, deadline).await {
            Ok((_, Reply::Index(index))) => {
                debug_assert_eq!(
                    self.read_barrier.rounds.lock().n_started,
                    round,
                    "ReadIndex rounds must not overlap"
                );
                *self.read_barrier.rounds.lock() = ReadRounds {
                    n_started: round,
                    confirmed: round,
                    index,
                };
                Ok(index)
            }
            Ok((_, other)) => Err(LeaderError::UnexpectedReply(Box::new(other))),
            Err(failure) => Err(failure.cause().clone()),
        }
    }

    /// Waits until the committed entry at `index` is applied to the local pinset.
    pub(super) async fn wait_applied(&self, index: u64) -> Result<(), LeaderError> {
        if self.local.is_applied(index, self.wait_for_leader).await {
            Ok(())
        } else {
            Err(LeaderError::Behind {
                index,
                timeout: self.wait_for_leader,
            })
        }
    }

    /// Sends a request to the leader within the deadline of the current client request. If the
    /// leader rejects the request, the error is the leader's own text.
    pub(super) async fn deliver(&self, request: Request) -> Result<Reply, Error> {
        match self.deliver_by(request, self.deadline()).await {
            Ok((_, reply)) => Ok(reply),
            Err(DeliveryError::Refused(cause)) => Err(Error::Message(cause.to_string())),
            Err(failure) => Err(failure.into_error()),
        }
    }

    /// Sends a request to the leader, and returns the leader's id and its reply. The request is
    /// retried up to `commit_retries` times if the leader is lost or rejects it. A `NotLeader`
    /// reply does not count as an attempt.
    pub(super) async fn deliver_by(
        &self,
        request: Request,
        mut deadline: Instant,
    ) -> Result<(PeerId, Reply), DeliveryError> {
        let adds_member = matches!(
            request,
            Request::Members {
                is_removal: false,
                ..
            }
        );
        let mut attempt = 0;
        let mut was_sent = false;

        while let Some(leader) = self.leader(deadline).await {
            // This is set before the attempt, because one that times out may have arrived.
            was_sent = true;
            let started_at = Instant::now();
            let pending = self.send_once(leader, request.clone());
            let response = if adds_member {
                // Adding a member includes transferring the pinset, so this request does not count
                // against the deadline.
                let response = pending.await;
                deadline += started_at.elapsed();
                response
            } else {
                let Ok(response) = timeout_at(deadline, pending).await else {
                    break;
                };
                response
            };

            let failure = match response {
                // Without the wait, the loop would ask the same member again at once.
                Ok(Reply::NotLeader(_)) => {
                    self.local
                        .wait_for_leader(Some(leader), self.retry_delay.min(time_left(deadline)))
                        .await;
                    continue;
                }
                Ok(Reply::Failed(text)) => DeliveryError::Refused(LeaderError::Rejected(text)),
                Ok(reply) => return Ok((leader, reply)),
                Err(cause) => DeliveryError::NoReply(cause),
            };

            if attempt == self.n_retries {
                return Err(failure);
            }
            attempt += 1;
            error!(
                target: "raft",
                routine = true,
                "retrying upon failed commit (retry {attempt}): {}",
                failure.cause()
            );

            if matches!(failure, DeliveryError::NoReply(_)) {
                // A failed leader is normally replaced within two heartbeat timeouts.
                let election = self.local.heartbeat_timeout * 2;
                self.local
                    .wait_for_leader(Some(leader), election.min(time_left(deadline)))
                    .await;
            } else if timeout_at(deadline, sleep(self.retry_delay)).await.is_err() {
                return Err(failure);
            }
        }

        let cause = self.no_leader_error();
        error!(target: "raft", "{cause}");
        Err(DeliveryError::without_reply(cause, was_sent))
    }

    /// Returns the error for a request that reached its deadline without a reply from a leader.
    pub(super) fn no_leader_error(&self) -> LeaderError {
        match self.local.metrics().running_state {
            Err(cause) => LeaderError::EngineStopped(Arc::new(cause)),
            Ok(()) => LeaderError::NoLeader,
        }
    }

    /// Returns the current leader, waiting until the deadline if none is known.
    pub(super) async fn leader(&self, deadline: Instant) -> Option<PeerId> {
        if time_left(deadline).is_zero() {
            return None;
        }
        if let Some(leader) = self.local.leader() {
            return Some(leader);
        }

        warn!(target: "raft", routine = true, "there seems to be no leader. Waiting for one");
        self.local.wait_for_leader(None, time_left(deadline)).await
    }

    /// Sends the request once. Fails early if `leader` loses its leadership, because a reply is
    /// unlikely after that.
    async fn send_once(&self, leader: PeerId, request: Request) -> Result<Reply, LeaderError> {
        let local = &self.local;
        let response = async {
            if leader == local.peer {
                return Ok(local.handle_request(leader, request).await);
            }

            debug!(target: "raft", "redirecting to leader: {leader}");
            match self.transport.send(leader, request).await {
                Ok(response) => response.map_err(LeaderError::Link),
                Err(_) => Err(LeaderError::Lost),
            }
        };

        // A reply that is ready wins over the news of an election, because it settles the outcome.
        tokio::select! {
            biased;
            response = response => response,
            () = local.wait_until_deposed(leader) => Err(LeaderError::Deposed(leader)),
        }
    }
}

impl RaftNode {
    /// Waits up to `limit` for the entry at `index` to be applied to the local pinset. Returns
    /// whether it was applied.
    pub(super) async fn is_applied(&self, index: u64, limit: Duration) -> bool {
        let mut applied = self.applied.clone();
        matches!(
            timeout(limit, applied.wait_for(|applied| *applied >= index)).await,
            Ok(Ok(_))
        )
    }
}

fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
