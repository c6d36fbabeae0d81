//! The leader's side of a read barrier.
//!
//! openraft waits only one heartbeat interval, by default 100 ms, for a quorum to confirm the
//! leader. A long or busy link takes longer, so the round is then repeated with more time.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::error::{CheckIsLeaderError, RaftError};

use super::network::call;
use super::node::RaftNode;
use super::types::Metrics;
use crate::protocol::{Member, Reply, Request};

impl RaftNode {
    /// Returns a log index that covers all writes that were acknowledged before this call.
    pub(super) async fn read_index(&self) -> Result<u64, Reply> {
        match self.engine().get_read_log_id().await {
            Ok((at, _)) => Ok(at.map_or(0, |at| at.index)),
            Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                // A leader without its lease must stay silent, so that it can be replaced.
                let metrics = self.metrics();
                if self.leader_of(&metrics) == Some(self.peer) && self.is_confirmed(&metrics).await
                {
                    // A leader's log has every committed entry.
                    return Ok(metrics.last_log_index.unwrap_or(0));
                }
                Err(Reply::NotLeader(None))
            }
            Err(RaftError::APIError(_)) => Err(Reply::NotLeader(None)),
            Err(cause) => Err(Reply::Failed(cause.to_string())),
        }
    }

    /// Returns whether a quorum still accepts the vote in `metrics`.
    async fn is_confirmed(&self, metrics: &Metrics) -> bool {
        let members = metrics.membership_config.membership();
        let own = Member(self.peer);

        let mut replies = FuturesUnordered::new();
        for member in members.voter_ids().filter(|member| *member != own) {
            let heartbeat = Request::Append {
                vote: metrics.vote,
                previous: None,
                committed: None,
                entries: Vec::new(),
            };
            let reply = call(
                &*self.transport,
                member.0,
                heartbeat,
                self.heartbeat_timeout,
            );
            replies.push(async move { (member, reply.await) });
        }

        let mut accepted = BTreeSet::from([own]);
        while let Some((member, reply)) = replies.next().await {
            if matches!(reply, Ok(Reply::Appended)) {
                accepted.insert(member);
            }

            let mut configs = members.get_joint_config().iter();
            if configs.all(|config| config.intersection(&accepted).count() * 2 > config.len()) {
                // The metrics may not show yet that this node has voted for another.
                let engine = self.engine();
                let vote = engine.with_raft_state(|state| *state.vote_ref()).await;
                return vote.is_ok_and(|vote| vote == metrics.vote);
            }
        }
        false
    }
}
