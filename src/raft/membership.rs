//! As the leader: adding and removing members.
//!
//! A change takes several entries: a new member is a learner first, and old and new voters decide jointly before the new
//! ones do alone. Where the leader or the caller is lost in between, the leader of the day takes the remaining steps.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_compat::types::PeerId;
use openraft::error::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, EmptyNode, ServerState};
use tokio::time::Instant;
use tracing::{debug, info};

use super::chance;
use super::member::Local;
use super::network::ask;
use super::types::Metrics;
use crate::protocol::{BatchWriter, EncodedChange, Member, Reply, Request};

/// consensus/raft/raft.go
const ONLY_MEMBER: &str = "cannot remove ourselves from a 1-peer cluster";

/// Entries that a new member may lack when it gets its vote.
const MAX_LAG: u64 = 64;

/// Completes interrupted changes whenever this member leads. Runs for ever.
pub(super) async fn complete_changes(local: Arc<Local>) {
    loop {
        tokio::time::sleep(local.heartbeat_timeout).await;
        let Ok(_turn) = local.changes.try_acquire() else { continue };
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

/// Whether a member lacks no more than what is being sent anyway.
fn has_caught_up(metrics: &Metrics, member: &Member) -> bool {
    let matched = metrics.replication.as_ref().and_then(|replication| *replication.get(member)?);
    matched.is_some_and(|at| at.index + MAX_LAG >= metrics.last_log_index.unwrap_or(0))
}

impl Local {
    /// The metrics, where this member may change the members.
    async fn as_leader(&self) -> Result<Metrics, Reply> {
        // one that has removed itself leads until the others know, but can change nothing any more; metrics may be older
        let (engine, me) = (self.engine(), Member(self.peer));
        let leads = engine.with_raft_state(move |state| {
            let members = state.membership_state.effective().membership();
            state.server_state == ServerState::Leader && members.get_node(&me).is_some()
        });
        let leads = matches!(leads.await, Ok(true));
        let metrics = self.metrics();
        if !leads || self.leader_of(&metrics) != Some(self.peer) {
            return Err(Reply::NotLeader(metrics.current_leader.map(|leader| leader.0)));
        }
        Ok(metrics)
    }

    /// Lets the new voters decide alone. Until then the loss of a majority of either set stops the cluster.
    async fn leave_joint(&self) -> Result<(), Reply> {
        let metrics = self.as_leader().await?;
        let [old, new] = &metrics.membership_config.membership().get_joint_config()[..] else {
            return Ok(());
        };
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await?;
        for member in old.difference(new) {
            self.forget(member).await;
            info!(target: "raft", "peer removed from Raft: {member}");
        }
        Ok(())
    }

    /// Gives a vote to a learner that holds the log and answers.
    async fn promote_learner(&self) -> Result<(), Reply> {
        let metrics = self.as_leader().await?;
        let learners: Vec<Member> = metrics.membership_config.membership().learner_ids().collect();
        for learner in learners.into_iter().filter(|learner| has_caught_up(&metrics, learner)) {
            let probe = Request::Probe { last: None };
            if ask(&*self.transport, learner.0, probe, self.heartbeat_timeout).await.is_ok() {
                self.change(ChangeMembers::AddVoterIds([learner].into())).await?;
                info!(target: "raft", "peer added to Raft: {learner}");
                break;
            }
        }
        Ok(())
    }

    pub(super) async fn on_members(&self, peer: PeerId, is_removal: bool) -> Result<(), Reply> {
        let _turn = self.changes.acquire().await.map_err(|_| Reply::Failed("stopping".into()))?;
        self.leave_joint().await?;
        let metrics = self.as_leader().await?;
        let members = metrics.membership_config.membership();
        let member = Member(peer);
        let voters: BTreeSet<Member> = members.voter_ids().collect();
        let (is_voter, is_known) = (voters.contains(&member), members.get_node(&member).is_some());
        match (is_removal, is_voter) {
            (true, true) if voters.len() == 1 => Err(Reply::Failed(ONLY_MEMBER.into())),
            (true, true) => self.remove(member).await,
            (true, false) if is_known => self.change(ChangeMembers::RemoveNodes([member].into())).await,
            // its folder may be thrown away on this answer, so an earlier leader's removal has to be agreed on
            (true, false) => {
                self.engine().ensure_linearizable().await.map(drop).map_err(|_| Reply::NotLeader(None))
            }
            // it has lost its state, and asks to begin anew
            (false, true) if voters.len() > 1 && self.has_lost_its_state(&member).await => {
                self.remove(member).await?;
                self.add(member).await
            }
            (false, true) => Ok(()),
            // one that tried before, and has lost its state since
            (false, false) if self.gate.knows(&peer) && self.has_lost_its_state(&member).await => {
                if is_known {
                    self.change(ChangeMembers::RemoveNodes([member].into())).await?;
                }
                self.forget(&member).await;
                self.add(member).await
            }
            (false, false) => self.add(member).await,
        }
    }

    /// Whether a member that asks to join speaks from a folder that is not the one it is known by. Its greeting on a stream
    /// shows it, and one that was open before it started anew has to fail first.
    async fn has_lost_its_state(&self, member: &Member) -> bool {
        let asked = async {
            while !self.gate.has_other_folder(&member.0) {
                let probe = Request::Probe { last: None };
                match ask(&*self.transport, member.0, probe, self.heartbeat_timeout).await {
                    Ok(_) => return false,
                    Err(_) => tokio::time::sleep(self.leader_lease / 4).await,
                }
            }
            true
        };
        tokio::time::timeout(self.heartbeat_timeout * 4, asked).await.unwrap_or(false)
    }

    async fn remove(&self, member: Member) -> Result<(), Reply> {
        self.change(ChangeMembers::RemoveVoters([member].into())).await?;
        self.forget(&member).await;
        Ok(())
    }

    /// The next peer of that name is welcome everywhere.
    async fn forget(&self, member: &Member) {
        let mut batch = BatchWriter::default();
        batch.push(&EncodedChange::forget(&member.0));
        let batch = batch.finish(&chance::bytes(), self.contact.committed().max(*self.applied.borrow()));
        // where this member has removed itself, the next leader does without
        let _ = self.engine().client_write(batch).await;
    }

    /// Makes a peer a member once it holds the log: until then the cluster decides without it.
    async fn add(&self, member: Member) -> Result<(), Reply> {
        self.find(&member).await?;
        self.engine().add_learner(member, EmptyNode::new(), false).await.map_err(refusal)?;
        // a large pinset takes its time
        while tokio::time::timeout(self.network_timeout, self.has_learnt(&member)).await.is_err() {
            if let Err(gone) = self.check_life(&member).await {
                self.change(ChangeMembers::RemoveNodes([member].into())).await?;
                return Err(gone);
            }
        }
        self.change(ChangeMembers::AddVoterIds([member].into())).await
    }

    /// Waits until a new member has caught up; or until this one leads no more, which the next step will find out.
    async fn has_learnt(&self, member: &Member) {
        let mut metrics = self.engine().metrics();
        let learnt =
            metrics.wait_for(|metrics| metrics.replication.is_none() || has_caught_up(metrics, member));
        // an engine that has ended leads no more either
        let _ = learnt.await;
    }

    /// Reaches a new member. It may have sent its address to another one a moment ago, from whom it comes here.
    async fn find(&self, member: &Member) -> Result<(), Reply> {
        let began = Instant::now();
        loop {
            match self.check_life(member).await {
                Err(_) if began.elapsed() < self.heartbeat_timeout * 4 => {
                    tokio::time::sleep(self.leader_lease / 4).await;
                }
                found => return found,
            }
        }
    }

    async fn check_life(&self, member: &Member) -> Result<(), Reply> {
        if member.0 == self.peer {
            return Ok(());
        }
        let asked =
            ask(&*self.transport, member.0, Request::Probe { last: None }, self.network_timeout).await;
        asked.map(drop).map_err(Reply::Failed)
    }

    async fn change(&self, change: ChangeMembers<Member, EmptyNode>) -> Result<(), Reply> {
        self.engine().change_membership(change, false).await.map(drop).map_err(refusal)
    }
}

fn refusal(cause: RaftError<Member, ClientWriteError<Member, EmptyNode>>) -> Reply {
    match cause {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            Reply::NotLeader(forward.leader_id.map(|leader| leader.0))
        }
        RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(
            _,
        ))) => Reply::Failed("another change of the members is under way".into()),
        cause => Reply::Failed(cause.to_string()),
    }
}
