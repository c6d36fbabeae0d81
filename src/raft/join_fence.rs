//! The join fence: limits which leaders and candidates a node that started with an empty data
//! directory may support.
//!
//! An earlier member may have had the same peer id. A stale peer that missed that member's removal
//! still counts the id as a voter, and the [incarnation check](super::incarnation) cannot help if
//! the stale peer never met the old incarnation. Together the two could form a quorum that lacks
//! committed entries. So an empty node neither votes nor accepts entries until it has a *minimum
//! log id*, which is one of:
//! - the read index of a leader whose leadership a quorum has confirmed without this node;
//! - the first log entry, if all of `init_peerset` report that the membership has never changed, so
//!   this node is a founder;
//! - the log id of an imported pinset, if a candidate's log ends there, because an import starts a
//!   new cluster.
//!
//! From then on the node rejects leaders of earlier terms, and candidates (including itself) whose
//! log ends before that id.

use std::collections::BTreeSet;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use cluster_config as config;
use cluster_types::PeerId;
use futures::future::join_all;
use store::kv;
use tokio::sync::Semaphore;
use tracing::warn;

use super::disk::WeakWriteQueue;
use super::network::{RpcResult, Transport, call};
use super::offline::imported_at;
use super::restart::EngineDeps;
use super::schema;
use crate::protocol::{LogId, Reply, Request, Vote, first_log_id, lowest_vote};

/// Backoff after a failed attempt to learn the minimum log id that leaders and candidates must
/// reach. Without it, a leader's immediate retries would cause a busy loop.
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// Whether a request to a node without a log came from a leader or from a candidate.
#[derive(Clone, Copy)]
enum Sender {
    Leader(Vote),
    /// A candidate, with the id of its last log entry.
    Candidate(LogId),
}

/// Keeps a node that started without a log from forming a quorum with stale members.
pub(super) struct JoinFence {
    min_log_id: OnceLock<LogId>,
    /// Allows one attempt at a time to learn the minimum log id that leaders and candidates must
    /// reach.
    search: Semaphore,
    /// The other peers in `init_peerset`.
    founders: BTreeSet<PeerId>,
    transport: Arc<dyn Transport>,
    writes: WeakWriteQueue,
    /// Timeout for each request to another peer.
    request_timeout: Duration,
    warned: Once,
}

impl JoinFence {
    /// Loads the minimum log id that leaders and candidates must reach to get this node's support.
    /// If there is a log but no stored minimum, nothing is restricted. A node without a log has to
    /// learn the minimum from its peers.
    pub(super) fn open(deps: &EngineDeps, config: &config::Raft) -> Result<Self, store::Error> {
        let min_log_id = kv::read(deps.disk.kv(), |view| match schema::last(view)? {
            Some(_) => Ok::<_, store::Error>(OnceLock::from(
                schema::min_log_id(view)?.unwrap_or_else(first_log_id),
            )),
            None => Ok(OnceLock::new()),
        })?;

        Ok(Self {
            min_log_id,
            search: Semaphore::new(1),
            founders: config
                .init_peerset
                .iter()
                .copied()
                .filter(|peer| *peer != deps.peer)
                .collect(),
            transport: Arc::clone(&deps.transport),
            writes: deps.writes.downgrade(),
            request_timeout: config.heartbeat_timeout.to_std(),
            warned: Once::new(),
        })
    }

    /// Whether a log that ends with `last` is recent enough for this node to support its owner in
    /// an election. False until this node has learned the minimum log id to require.
    pub(super) fn is_reached_by(&self, last: Option<LogId>) -> bool {
        self.min_log_id
            .get()
            .is_some_and(|min_log_id| last.unwrap_or_else(first_log_id) >= *min_log_id)
    }

    /// Whether this node may accept entries and snapshots from the leader with this vote.
    pub(super) async fn may_follow(&self, leader: Vote) -> bool {
        self.establish_min_log_id(leader.leader_id.node_id.0, Sender::Leader(leader))
            .await;
        self.min_log_id
            .get()
            .is_some_and(|min_log_id| leader.leader_id >= min_log_id.leader_id)
    }

    /// Whether this node may vote for a candidate whose log ends with `last`. A node that started
    /// without a log may have to ask its peers first. It does not ask if `last` is `None`, which
    /// marks a liveness check.
    pub(super) async fn may_support(&self, candidate: PeerId, last: Option<LogId>) -> bool {
        if let Some(last) = last {
            self.establish_min_log_id(candidate, Sender::Candidate(last))
                .await;
        }
        self.is_reached_by(last)
    }

    async fn establish_min_log_id(&self, from: PeerId, sender: Sender) {
        if self.min_log_id.get().is_some() {
            return;
        }

        // Only one request at a time may trigger the queries to other peers. Wait for a turn
        // instead of giving up, or frequent requests from a stale peer could starve the real
        // leader.
        let Ok(Ok(_permit)) =
            tokio::time::timeout(self.request_timeout, self.search.acquire()).await
        else {
            return;
        };
        if self.min_log_id.get().is_some() {
            return;
        }

        let confirmed = match sender {
            Sender::Leader(vote) => self.confirmed_read_index(from, vote).await,
            Sender::Candidate(last) => (last == imported_at()).then_some(last),
        };
        let min_log_id = match confirmed {
            Some(min_log_id) => min_log_id,
            None if self.is_founder(from).await => first_log_id(),
            None => return tokio::time::sleep(RETRY_BACKOFF).await,
        };
        debug_assert!(
            self.min_log_id.get().is_none(),
            "the minimum log id must be established only once"
        );

        let Some(writes) = self.writes.upgrade() else {
            return;
        };
        match writes
            .commit(move |t| schema::put_min_log_id(t, &min_log_id))
            .await
        {
            Ok(()) => drop(self.min_log_id.set(min_log_id)),
            Err(cause) => {
                self.warned
                    .call_once(|| warn!(target: "raft", "this peer cannot join for now: {cause}"));
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
    }

    async fn call(&self, peer: PeerId, request: Request) -> RpcResult {
        call(&*self.transport, peer, request, self.request_timeout).await
    }

    /// Returns the leader's read index as a log id, if a quorum confirms the leader now.
    async fn confirmed_read_index(&self, leader: PeerId, vote: Vote) -> Option<LogId> {
        let Ok(Reply::Index(index)) = self.call(leader, Request::ReadIndex).await else {
            return None;
        };

        // The read index has no term, and belongs to the term of `vote` only if that term is still
        // current. To check that, send a request with the lowest possible vote: the leader always
        // rejects it, and the rejection reveals its current vote.
        let request = Request::Vote {
            vote: lowest_vote(),
            last: None,
        };
        let Ok(Reply::Voted { vote: current, .. }) = self.call(leader, request).await else {
            return None;
        };
        if current.leader_id != vote.leader_id {
            return None;
        }

        Some(LogId::new(vote.leader_id, index))
    }

    /// Whether this node is a founding member: `from` lists it in the initial membership, and all
    /// other peers of `init_peerset` report that the membership has never changed.
    async fn is_founder(&self, from: PeerId) -> bool {
        let probe = |peer| self.call(peer, Request::Probe { last: None });
        let is_listed = matches!(
            probe(from).await,
            Ok(Reply::Probed {
                is_member: true,
                known_by: 0,
                ..
            })
        );
        if !is_listed {
            return false;
        }

        let responses = join_all(self.founders.iter().copied().map(probe)).await;
        let mut silent = Vec::new();
        for (peer, response) in self.founders.iter().zip(responses) {
            match response {
                Ok(Reply::Probed { known_by: 0, .. }) => {}
                Ok(_) => return false,
                Err(_) => silent.push(peer.to_string()),
            }
        }

        if !silent.is_empty() {
            self.warned.call_once(|| {
                warn!(
                    target: "raft",
                    "this peer has no state, and votes once there is a leader or all of \
                     init_peerset answer (missing: {}). If it has never been a member, start it \
                     without --bootstrap",
                    silent.join(", ")
                );
            });
        }
        silent.is_empty()
    }
}
