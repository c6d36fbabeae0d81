//! The election timer with pre-vote, and logging of leader changes.
//!
//! Without pre-vote, a member that was partitioned or stalled returns with a higher term and
//! deposes a healthy leader. So a member first sends a pre-vote request (`Request::Probe`), which
//! changes no term or vote, and starts an election only if a quorum has lost the leader too.
//!
//! openraft's own timer and pre-vote are off. Its timer knows nothing of the join fence, and
//! members of 0.4.0 understand only our request.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::disk::WriteQueue;
use super::incarnation::IncarnationGate;
use super::network::{Transport, call};
use super::node::RaftNode;
use super::read_index::is_quorum;
use super::rng;
use super::types::Metrics;
use crate::protocol::{Member, Reply, Request};

/// Number of times per heartbeat timeout that the election timer is checked.
const POLLS_PER_TIMEOUT: u32 = 10;

/// Detects a silent leader and starts an election after a successful pre-vote.
pub(super) struct ElectionTimer {
    pub(super) local: Arc<RaftNode>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) gate: Arc<IncarnationGate>,
    pub(super) writes: WriteQueue,
    /// Set to true when this node learns that it has been removed from the cluster.
    pub(super) removed: watch::Sender<bool>,
    /// The leader (or lack of one) that the last log message reported, so that each change is
    /// logged once.
    pub(super) logged: LoggedLeader,
    /// When this node was last the leader, or when it started if it has never led.
    pub(super) led_at: Instant,
}

/// The leader status as it was last logged, so that each change is logged once.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum LoggedLeader {
    /// No log message has reported a leader, or the lack of one, yet.
    #[default]
    Nothing,
    Leader(PeerId),
    NoLeader,
}

impl ElectionTimer {
    /// Runs the election timer. Never returns.
    pub(super) async fn run(mut self) {
        // The timeouts are randomized so that members who lose their leader together do not all
        // campaign at once.
        let mut leader_timeout = self.randomized_leader_timeout();
        let mut election_timeout = self.randomized_election_timeout();
        let mut was_member = false;
        let me = Member(self.local.peer);
        let pause = self.local.heartbeat_timeout / POLLS_PER_TIMEOUT;

        loop {
            let metrics = self.local.metrics();
            let members = metrics.membership_config.membership();
            let voters: BTreeSet<Member> = members.voter_ids().collect();

            let is_member = members.get_node(&me).is_some();
            if was_member && !is_member {
                self.removed.send_replace(true);
            }
            // Old log entries may remove an earlier member that had the same peer id as this node.
            // Do not mistake that for the removal of this node.
            was_member |= is_member && self.local.join_fence.is_reached_by(metrics.last_applied);

            // A stopped engine and a removal are logged elsewhere, so they are not also reported as
            // a missing leader.
            if metrics.running_state.is_ok() && !*self.removed.borrow() {
                self.log_leader(&metrics, voters.len());
            }

            let updated = self
                .gate
                .update_membership(&metrics.membership_config, &self.writes)
                .await;
            if let Err(cause) = updated {
                warn!(target: "raft", "writing down the members: {cause}");
            }

            if metrics.running_state.is_err() {
                // The restart task will replace the stopped Raft engine.
                tokio::time::sleep(pause).await;
                continue;
            }

            let time_left = self.time_left(leader_timeout, election_timeout);
            let is_alone = voters.len() == 1;
            let is_due = is_alone || time_left.is_zero();
            let may_campaign =
                voters.contains(&me) && self.local.join_fence.is_reached_by(self.local.last());
            if metrics.state.is_leader() || !may_campaign || !is_due {
                tokio::time::sleep(pause.min(time_left).max(pause / POLLS_PER_TIMEOUT)).await;
                continue;
            }

            if is_alone || self.wins_pre_vote(&metrics).await {
                info!(target: "raft", routine = true, "{} stands for election", self.local.peer);
                self.campaign(metrics.current_term, election_timeout).await;
                leader_timeout = self.randomized_leader_timeout();
                election_timeout = self.randomized_election_timeout();
            } else {
                tokio::time::sleep(pause.mul_f32(0.5 + rng::fraction())).await;
            }
        }
    }

    /// Returns the time until this node may start an election. If it has voted, the candidate gets
    /// an election timeout to store its victory and announce it.
    fn time_left(&self, leader_timeout: Duration, election_timeout: Duration) -> Duration {
        let contact = &self.local.contact;
        match contact.since_vote() {
            Some(since_vote) => election_timeout.saturating_sub(since_vote),
            None => leader_timeout.saturating_sub(contact.silence()),
        }
    }

    /// Starts an election and waits up to `limit` for the result. Starting another election sooner
    /// would discard the votes of this one.
    async fn campaign(&self, term: u64, limit: Duration) {
        let engine = self.local.engine();
        let _ = engine.trigger().elect(false).await;

        // The limit counts from the requests for votes, which follow the sync of this node's own
        // vote. openraft handles requests in order, so this no-op waits for that sync.
        let _ = engine.with_raft_state(|_| ()).await;

        let mut metrics = engine.metrics();
        let decided = metrics
            .wait_until(|metrics| metrics.current_term > term && metrics.current_leader.is_some());
        let has_ended = matches!(tokio::time::timeout(limit, decided).await, Ok(Err(_)));
        if has_ended {
            // The Raft engine has stopped, so wait for the restart task to replace it.
            tokio::time::sleep(limit).await;
        }
    }

    fn randomized_election_timeout(&self) -> Duration {
        self.local.election_timeout.mul_f32(1.0 + rng::fraction())
    }

    fn randomized_leader_timeout(&self) -> Duration {
        self.local
            .heartbeat_timeout
            .mul_f32(1.0 + 0.2 * rng::fraction())
    }

    /// Runs a pre-vote round. Returns whether a majority of every voter set would vote for this
    /// node.
    async fn wins_pre_vote(&self, metrics: &Metrics) -> bool {
        let last = self.local.last();
        let me = Member(self.local.peer);
        let members = metrics.membership_config.membership();
        let others = members.voter_ids().filter(|other| *other != me);

        let pending = others.map(|other| async move {
            let limit = self.local.heartbeat_timeout / 2;
            let reply = call(&*self.transport, other.0, Request::Probe { last }, limit).await;
            (other, reply)
        });

        let membership_index = metrics.membership_config.log_id().map_or(0, |at| at.index);
        let mut granted = BTreeSet::from([me]);
        let mut pending: FuturesUnordered<_> = pending.collect();
        while let Some((other, response)) = pending.next().await {
            let Ok(Reply::Probed {
                is_welcome,
                is_member,
                known_by,
            }) = response
            else {
                continue;
            };

            if !is_member && known_by > membership_index {
                self.removed.send_replace(true);
                return false;
            }
            if is_welcome {
                granted.insert(other);
            }

            // Decide as soon as a quorum agrees, because the old leader may never respond. If the
            // local vote has changed meanwhile, a new leader may exist and must not be deposed.
            if is_quorum(members, &granted) {
                let vote = self
                    .local
                    .engine()
                    .with_raft_state(|state| *state.vote_ref())
                    .await;
                // The metrics of a restarted leader show its stored vote, which is higher.
                return vote.is_ok_and(|vote| vote <= metrics.vote);
            }
        }
        false
    }

    /// Logs one line whenever the leader changes or the cluster has no leader.
    fn log_leader(&mut self, metrics: &Metrics, n_voters: usize) {
        let leader = self.local.leader_of(metrics);
        if leader == Some(self.local.peer) {
            self.led_at = Instant::now();
        }

        let silence = self.local.contact.silence().min(self.led_at.elapsed());
        let logged = match leader {
            Some(leader) => LoggedLeader::Leader(leader),
            // A normal election takes a moment, which is not worth a warning.
            None if silence < self.local.heartbeat_timeout * 3 => return,
            None if n_voters == 0 => return,
            None => LoggedLeader::NoLeader,
        };

        if logged == self.logged {
            return;
        }
        match &logged {
            LoggedLeader::Leader(leader) => info!(target: "raft", "Current Raft Leader: {leader}"),
            _ => warn!(
                target: "raft",
                "there is no leader: fewer than {} of {n_voters} members answer. Pins can be \
                 read, not changed, until enough are back",
                n_voters / 2 + 1
            ),
        }
        self.logged = logged;
    }
}
