//! The leader's side of a read barrier.
//!
//! openraft's own barrier must not be used. It trusts the replies to heartbeats, and
//! [ours](super::heartbeats) may be older than the read.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use super::network::call;
use super::node::RaftNode;
use crate::protocol::{Member, Membership, Reply, Request, Vote};

impl RaftNode {
    /// Returns a log index that covers all writes that were acknowledged before this call.
    pub(super) async fn read_index(&self) -> Result<u64, Reply> {
        // A leader without its lease must stay silent, so that it can be replaced.
        if self.leader() != Some(self.peer) {
            return Err(Reply::NotLeader(None));
        }

        // The metrics may be stale, so this reads openraft's state.
        let engine = self.engine();
        let leadership = engine.with_raft_state(|state| {
            let vote = *state.vote_ref();
            let members = Arc::clone(state.membership_state.effective());

            // Until a leader has committed an entry of its term, only its whole log is sure to
            // include every committed entry.
            let at = state
                .local_committed()
                .filter(|at| at.leader_id == vote.leader_id)
                .or_else(|| state.log_ids.last())?;
            let is_leader = state.server_state.is_leader();
            is_leader.then_some((vote, members, at.index))
        });

        match leadership.await {
            Ok(Some((vote, members, index)))
                if self.is_confirmed(vote, members.membership()).await =>
            {
                Ok(index)
            }
            Ok(_) => Err(Reply::NotLeader(None)),
            Err(cause) => Err(Reply::Failed(cause.to_string())),
        }
    }

    /// Returns whether a quorum of `members` still accepts this node's `vote`.
    async fn is_confirmed(&self, vote: Vote, members: &Membership) -> bool {
        let own = Member(self.peer);

        let mut replies = FuturesUnordered::new();
        for member in members.voter_ids().filter(|member| *member != own) {
            let heartbeat = Request::Append {
                vote,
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
        while !is_quorum(members, &accepted) {
            match replies.next().await {
                Some((member, Ok(Reply::Appended))) => _ = accepted.insert(member),
                Some(_) => {}
                None => return false,
            }
        }
        true
    }
}

/// Whether `voters` include a majority of every voter set.
pub(super) fn is_quorum(members: &Membership, voters: &BTreeSet<Member>) -> bool {
    let mut configs = members.get_joint_config().iter();
    configs.all(|config| config.intersection(voters).count() * 2 > config.len())
}
