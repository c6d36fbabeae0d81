//! Builds the report that `ipfs-cluster-ctl health raft` shows.

use std::time::Duration;

use cluster_types::{RaftHealth, RaftMember};
use openraft::ServerState;

use super::leader_client::LeaderClient;
use super::network::call;
use super::node::RaftNode;
use crate::protocol::{Reply, Request};

/// How long the leader may take to report the lag of its followers.
const LAG_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns this node's view of the Raft cluster. The replication lag of each member comes from the
/// leader.
pub(super) async fn report(
    local: &RaftNode,
    client: &LeaderClient,
    ask_leader: bool,
) -> RaftHealth {
    let metrics = local.metrics();
    // After a failed write, the leader's messages still arrive, but this node does not follow them.
    let is_running = metrics.running_state.is_ok();
    let leader = local.leader_of(&metrics).filter(|_| is_running);

    let lags = match leader {
        Some(leader) if leader == local.peer => local.lags(),
        Some(leader) if ask_leader => {
            match call(&*client.transport, leader, Request::Lags, LAG_QUERY_TIMEOUT).await {
                Ok(Reply::Lags(lags)) => lags,
                _ => Vec::new(),
            }
        }
        _ => Vec::new(),
    };

    let membership = metrics.membership_config.membership();
    let voters: Vec<_> = membership.voter_ids().collect();
    let members = membership.nodes().map(|(member, _)| RaftMember {
        peer: member.0,
        peername: String::new(),
        voter: voters.contains(member),
        lag: lags
            .iter()
            .find(|(peer, _)| *peer == member.0)
            .map(|(_, lag)| *lag),
    });
    let mut members: Vec<RaftMember> = members.collect();
    members.sort_by_cached_key(|member| member.peer.to_string());

    let state = match metrics.state {
        // A leader that has lost contact with its quorum is reported as a candidate.
        ServerState::Leader if leader != Some(local.peer) => "candidate",
        ServerState::Leader => "leader",
        ServerState::Candidate => "candidate",
        ServerState::Follower => "follower",
        ServerState::Learner | ServerState::Shutdown => "learner",
    };

    RaftHealth {
        peer: local.peer,
        state: state.into(),
        leader,
        term: metrics.current_term,
        last_index: metrics.last_log_index.unwrap_or(0),
        applied_index: metrics.last_applied.map_or(0, |at| at.index),
        members,
    }
}
