//! Membership changes, which the leader performs.
//!
//! A change takes several log entries. A new member starts as a learner, and a voter leaves through
//! joint consensus. If the leader or the caller fails in between, the current leader completes the
//! remaining steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_types::PeerId;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, Precondition, ServerState};
use tokio::time::Instant;
use tracing::{debug, info};

use super::network::call;
use super::node::RaftNode;
use super::rng;
use super::types::{Metrics, Types};
use crate::protocol::{BatchWriter, EncodedChange, Member, Membership, Payload, Reply, Request};

/// Error text for an attempt to remove the only voter. Go: `consensus/raft/raft.go`.
const ONLY_MEMBER: &str = "cannot remove ourselves from a 1-peer cluster";

/// Maximum number of entries by which a learner may lag when it is promoted to voter.
const MAX_LAG: u64 = 64;

/// Completes interrupted membership changes whenever this node is the leader. Never returns.
pub(super) async fn complete_changes(local: Arc<RaftNode>) {
    loop {
        tokio::time::sleep(local.heartbeat_timeout).await;
        let Ok(_permit) = local.changes.try_acquire() else {
            continue;
        };

        let steps = async {
            local.leave_joint().await?;
            local.promote_learner().await
        };
        match tokio::time::timeout(local.network_timeout, steps).await {
            Ok(Ok(()) | Err(Reply::NotLeader(_))) => {}
            failed => debug!(target: "raft", "completing a change of the members: {failed:?}"),
        }
    }
}

/// Whether `member` lags behind the leader's log by at most [`MAX_LAG`] entries.
fn has_caught_up(metrics: &Metrics, member: &Member) -> bool {
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|replication| *replication.get(member)?);
    matched.is_some_and(|at| at.index + MAX_LAG >= metrics.last_log_index.unwrap_or(0))
}

impl RaftNode {
    /// Returns openraft's metrics if this node is the leader and may change the membership.
    async fn as_leader(&self) -> Result<Metrics, Reply> {
        // A leader that has removed itself keeps leading until the removal commits, but must not
        // start another change. The metrics may be stale, so this check reads openraft's state
        // directly.
        let engine = self.engine();
        let me = Member(self.peer);
        let leads = engine.with_raft_state(move |state| {
            let members = state.membership_state.effective().membership();
            state.server_state == ServerState::Leader && members.get_node(&me).is_some()
        });
        let leads = matches!(leads.await, Ok(true));

        let metrics = self.metrics();
        if !leads || self.leader_of(&metrics) != Some(self.peer) {
            return Err(Reply::NotLeader(
                metrics.current_leader.map(|leader| leader.0),
            ));
        }
        Ok(metrics)
    }

    /// Leaves joint consensus if the cluster is in it. Until then, every commit needs a quorum of
    /// both voter sets.
    async fn leave_joint(&self) -> Result<(), Reply> {
        let metrics = self.as_leader().await?;
        let [old, new] = &metrics.membership_config.membership().get_joint_config()[..] else {
            return Ok(());
        };

        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()))
            .await?;
        for member in old.difference(new) {
            self.forget(member).await;
            info!(target: "raft", "peer removed from Raft: {member}");
        }
        Ok(())
    }

    /// Promotes one learner to voter if it has caught up and is reachable.
    async fn promote_learner(&self) -> Result<(), Reply> {
        let metrics = self.as_leader().await?;
        let learners: Vec<Member> = metrics
            .membership_config
            .membership()
            .non_write_voter_ids()
            .collect();

        for learner in learners {
            if !has_caught_up(&metrics, &learner) {
                continue;
            }

            let probe = Request::Probe { last: None };
            let reply = call(&*self.transport, learner.0, probe, self.heartbeat_timeout).await;
            if reply.is_ok() {
                self.change(ChangeMembers::AddVoterIds([learner].into()))
                    .await?;
                info!(target: "raft", "peer added to Raft: {learner}");
                break;
            }
        }
        Ok(())
    }

    pub(super) async fn on_members(&self, peer: PeerId, is_removal: bool) -> Result<(), Reply> {
        let _permit = self
            .changes
            .acquire()
            .await
            .map_err(|_| Reply::Failed("stopping".into()))?;
        self.leave_joint().await?;

        let metrics = self.as_leader().await?;
        let members = metrics.membership_config.membership();
        if is_removal {
            self.on_remove(Member(peer), members).await
        } else {
            self.on_add(Member(peer), members).await
        }
    }

    /// Handles a request to remove a peer, which may be a voter, a learner or absent already.
    async fn on_remove(&self, member: Member, members: &Membership) -> Result<(), Reply> {
        let voters: BTreeSet<Member> = members.voter_ids().collect();
        if voters.contains(&member) {
            if voters.len() == 1 {
                return Err(Reply::Failed(ONLY_MEMBER.into()));
            }
            return self.remove(member).await;
        }

        let is_learner = members.get_node(&member).is_some();
        if is_learner {
            return self
                .change(ChangeMembers::RemoveNodes([member].into()))
                .await;
        }

        // The peer to remove is already absent from this leader's membership. The peer may delete
        // its state when it gets the reply, so confirm first that the earlier removal is committed.
        match self.read_index().await {
            Ok(index) if self.is_applied(index, self.network_timeout).await => Ok(()),
            _ => Err(Reply::NotLeader(None)),
        }
    }

    /// Handles a request to add a peer, which may be a voter or a learner already.
    async fn on_add(&self, member: Member, members: &Membership) -> Result<(), Reply> {
        let voters: BTreeSet<Member> = members.voter_ids().collect();
        if voters.contains(&member) {
            // A voter that has lost its data directory must be removed before it can be added again
            // with its new one.
            if voters.len() > 1 && self.has_lost_its_state(&member).await {
                self.remove(member).await?;
                self.add(member).await?;
            }
            return Ok(());
        }

        // The peer may have tried to join before, and lost its state since that attempt.
        if self.gate.has_record(&member.0) && self.has_lost_its_state(&member).await {
            let is_learner = members.get_node(&member).is_some();
            if is_learner {
                self.change(ChangeMembers::RemoveNodes([member].into()))
                    .await?;
            }
            self.forget(&member).await;
        }

        self.add(member).await
    }

    /// Whether a joining peer has lost its data directory since this node last saw it. Only a new
    /// handshake reveals the directory's id, so this probes the peer until any connection from
    /// before the peer's restart has been replaced.
    async fn has_lost_its_state(&self, member: &Member) -> bool {
        let pending = async {
            while !self.gate.has_conflicting_incarnation(&member.0) {
                let probe = Request::Probe { last: None };
                match call(&*self.transport, member.0, probe, self.heartbeat_timeout).await {
                    Ok(_) => return false,
                    Err(_) => tokio::time::sleep(self.leader_lease / 4).await,
                }
            }
            true
        };

        tokio::time::timeout(self.heartbeat_timeout * 4, pending)
            .await
            .unwrap_or(false)
    }

    /// Removes a voter through joint consensus. openraft would write a single entry. If a leader
    /// removed itself in that way while the only other member was offline, it would stop
    /// campaigning, and its longer log would keep it from voting for that member.
    async fn remove(&self, member: Member) -> Result<(), Reply> {
        let engine = self.engine();
        let current = engine.with_raft_state(|state| state.membership_state.effective().clone());
        let current = current.await.map_err(|cause| error_reply(cause.into()))?;

        let old: BTreeSet<Member> = current.voter_ids().collect();
        let new = &old - &BTreeSet::from([member]);
        let nodes = current.nodes().map(|(node, _)| *node);
        let joint = Membership::new_with_defaults(vec![old, new], nodes);

        let is_unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *current.log_id(),
        };
        let entered = engine.append_membership(joint, Payload::Blank, [is_unchanged]);
        entered.await.map_err(error_reply)?;

        // Any change of the voters leaves joint consensus.
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new()))
            .await?;
        self.forget(&member).await;
        Ok(())
    }

    /// Commits an entry that makes all members forget `member`'s incarnation (data directory id),
    /// so that the peer id can rejoin with a new directory.
    async fn forget(&self, member: &Member) {
        // A leader that has removed itself is about to step down, and might never get the response.
        if member.0 == self.peer {
            return;
        }

        let mut batch = BatchWriter::default();
        batch.push(&EncodedChange::forget(&member.0));
        let batch = batch.finish(
            &rng::bytes(),
            self.contact.committed().max(*self.applied.borrow()),
        );

        // If the write fails, the record is dropped when the peer is added again.
        let _ = self.engine().client_write(batch).await;
    }

    /// Adds a peer as a learner, which does not count towards the quorum, and promotes it to voter
    /// once it has caught up.
    async fn add(&self, member: Member) -> Result<(), Reply> {
        self.wait_until_reachable(&member).await?;
        self.engine()
            .add_learner(member, EmptyNode::new(), false)
            .await
            .map_err(error_reply)?;

        // Transferring a large pinset takes long, so keep waiting as long as the learner responds.
        while tokio::time::timeout(self.network_timeout, self.wait_until_caught_up(&member))
            .await
            .is_err()
        {
            if let Err(unreachable) = self.check_reachable(&member).await {
                self.change(ChangeMembers::RemoveNodes([member].into()))
                    .await?;
                return Err(unreachable);
            }
        }

        self.change(ChangeMembers::AddVoterIds([member].into()))
            .await
    }

    /// Waits until a learner has caught up, or until this node is no longer the leader.
    async fn wait_until_caught_up(&self, member: &Member) {
        let mut metrics = self.engine().metrics();
        let caught_up = metrics
            .wait_until(|metrics| metrics.replication.is_none() || has_caught_up(metrics, member));
        // An error means that the Raft engine has stopped, which the caller's next step reports.
        let _ = caught_up.await;
    }

    /// Waits briefly until the local membership no longer has a peer.
    pub(super) async fn wait_until_removed(&self, peer: PeerId) {
        let mut metrics = self.engine().metrics();
        let removed = metrics.wait_until(|metrics| {
            let members = metrics.membership_config.membership();
            members.get_node(&Member(peer)).is_none()
        });
        // The removal is committed, even if this node lags or has stopped.
        let _ = tokio::time::timeout(self.heartbeat_timeout, removed).await;
    }

    /// Waits briefly until a joining peer is reachable. If the peer asked another member to add it,
    /// that member may not have forwarded the peer's address yet.
    async fn wait_until_reachable(&self, member: &Member) -> Result<(), Reply> {
        let started_at = Instant::now();
        loop {
            match self.check_reachable(member).await {
                Err(_) if started_at.elapsed() < self.heartbeat_timeout * 4 => {
                    tokio::time::sleep(self.leader_lease / 4).await;
                }
                found => return found,
            }
        }
    }

    async fn check_reachable(&self, member: &Member) -> Result<(), Reply> {
        if member.0 == self.peer {
            return Ok(());
        }

        let probe = Request::Probe { last: None };
        match call(&*self.transport, member.0, probe, self.network_timeout).await {
            Ok(_) => Ok(()),
            Err(cause) => Err(Reply::Failed(cause.to_string())),
        }
    }

    async fn change(&self, change: ChangeMembers<Member, EmptyNode>) -> Result<(), Reply> {
        debug_assert_eq!(
            self.changes.available_permits(),
            0,
            "the caller must hold the membership change permit"
        );
        self.engine()
            .change_membership(change, false)
            .await
            .map(drop)
            .map_err(error_reply)
    }
}

/// Converts the failure of a write or a membership change into a reply.
pub(super) fn error_reply(cause: RaftError<Types, ClientWriteError<Types>>) -> Reply {
    match cause {
        RaftError::APIError(
            ClientWriteError::ForwardToLeader(forward)
            | ClientWriteError::LogEntryDiscarded(forward),
        ) => Reply::NotLeader(forward.leader_id.map(|leader| leader.0)),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_),
        )) => Reply::Failed("another change of the members is under way".into()),
        // The leader's first entry is not committed yet. This reply makes the caller try again.
        RaftError::APIError(ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::UncommittedLeaderLog(_),
        )) => Reply::NotLeader(None),
        cause => Reply::Failed(cause.to_string()),
    }
}
