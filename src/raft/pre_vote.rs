//! The election timer with pre-vote, and logging of leader changes.
//!
//! openraft starts an election as soon as its own timer expires. A member that was partitioned or stalled then returns
//! with a higher term and deposes a healthy leader. That timer is therefore disabled. A member first sends a pre-vote
//! request (`Request::Probe`), which changes no term or vote, and starts an election only if a quorum has lost contact
//! with the leader too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::PeerId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::disk::Writes;
use super::incarnation::Gate;
use super::network::{Transport, ask};
use super::node::Local;
use super::rng;
use super::types::Metrics;
use crate::protocol::{Member, Reply, Request};

/// Number of times per heartbeat timeout that the election timer is checked.
const LOOKS: u32 = 10;

/// Detects a silent leader and starts an election after a successful pre-vote.
pub(super) struct Elections {
    pub(super) local: Arc<Local>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) gate: Arc<Gate>,
    pub(super) writes: Writes,
    pub(super) election_timeout: Duration,
    /// Set to true when this node learns that it has been removed from the cluster.
    pub(super) removed: watch::Sender<bool>,
    /// The leader status that was last logged.
    pub(super) logged: Logged,
    /// When this node was last the leader, or when it started if it has never led.
    pub(super) led_at: Instant,
}

/// The leader status as it was last logged, so that each change is logged once.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Logged {
    /// No leader status has been logged yet.
    #[default]
    Nothing,
    Leader(PeerId),
    NoLeader,
}

impl Elections {
    /// Runs the election timer. Never returns.
    pub(super) async fn run(mut self) {
        // The timeout is randomized so that members who lose their leader together do not all campaign at once.
        let mut patience = self.patience();
        let mut was_member = false;
        loop {
            let metrics = self.local.metrics();
            let members = metrics.membership_config.membership();
            let voters: BTreeSet<Member> = members.voter_ids().collect();
            let me = Member(self.local.peer);
            let is_member = members.get_node(&me).is_some();
            if was_member && !is_member {
                self.removed.send_replace(true);
            }
            // Entries before the join fence may add and remove an earlier incarnation with this peer id.
            was_member |= is_member && self.local.newcomer.is_reached_by(metrics.last_applied);
            // A stopped engine and a removal are logged elsewhere, so they are not also reported as a missing leader.
            if metrics.running_state.is_ok() && !*self.removed.borrow() {
                self.log_leader(&metrics, voters.len());
            }
            if let Err(cause) = self.gate.keep(&metrics.membership_config, &self.writes).await {
                warn!(target: "raft", "writing down the members: {cause}");
            }
            let silence = self.local.contact.silence();
            let is_alone = voters.len() == 1;
            let pause = self.local.heartbeat_timeout / LOOKS;
            if metrics.running_state.is_err() {
                // The restart task will replace the stopped Raft engine.
                tokio::time::sleep(pause).await;
                continue;
            }
            let may_stand = voters.contains(&me) && self.local.newcomer.is_reached_by(self.local.last());
            if metrics.state.is_leader() || !may_stand || (silence < patience && !is_alone) {
                tokio::time::sleep(pause.min(patience.saturating_sub(silence)).max(pause / LOOKS)).await;
                continue;
            }
            if is_alone || self.is_welcome(members.get_joint_config(), &metrics).await {
                info!(target: "raft", "{} stands for election", self.local.peer);
                self.stand(metrics.current_term).await;
                patience = self.patience();
            } else {
                tokio::time::sleep(pause.mul_f32(0.5 + rng::fraction())).await;
            }
        }
    }

    /// Starts an election and waits up to a randomized election timeout for the result. Starting another election
    /// sooner would discard the votes of this one.
    async fn stand(&self, term: u64) {
        let engine = self.local.engine();
        let _ = engine.trigger().elect().await;
        let mut metrics = engine.metrics();
        let decided =
            metrics.wait_for(|metrics| metrics.current_term > term && metrics.current_leader.is_some());
        let limit = self.election_timeout.mul_f32(1.0 + rng::fraction());
        let has_ended = matches!(tokio::time::timeout(limit, decided).await, Ok(Err(_)));
        if has_ended {
            // The Raft engine has stopped, so wait for the restart task to replace it.
            tokio::time::sleep(limit).await;
        }
    }

    fn patience(&self) -> Duration {
        self.local.heartbeat_timeout.mul_f32(1.0 + 0.2 * rng::fraction())
    }

    /// Runs a pre-vote round. Returns whether a majority of every voter set would vote for this node.
    async fn is_welcome(&self, configs: &[BTreeSet<Member>], metrics: &Metrics) -> bool {
        let last = self.local.last();
        let me = Member(self.local.peer);
        let others: BTreeSet<Member> =
            configs.iter().flatten().copied().filter(|other| *other != me).collect();
        let asked = others.into_iter().map(|other| async move {
            let limit = self.local.heartbeat_timeout / 2;
            (other, ask(&*self.transport, other.0, Request::Probe { last }, limit).await)
        });
        let known_here = metrics.membership_config.log_id().map_or(0, |at| at.index);
        let mut welcoming = BTreeSet::from([me]);
        let mut asked: FuturesUnordered<_> = asked.collect();
        while let Some((other, answer)) = asked.next().await {
            let Ok(Reply::Probed { is_welcome, is_member, known_by }) = answer else { continue };
            if !is_member && known_by > known_here {
                self.removed.send_replace(true);
                return false;
            }
            if is_welcome {
                welcoming.insert(other);
            }
            // Decide as soon as a quorum agrees, because the old leader may never respond. If the local vote has
            // changed meanwhile, a new leader may exist and must not be deposed.
            if configs.iter().all(|config| config.intersection(&welcoming).count() * 2 > config.len()) {
                let vote = self.local.engine().with_raft_state(|state| *state.vote_ref()).await;
                return vote.is_ok_and(|vote| vote == metrics.vote);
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
            Some(leader) => Logged::Leader(leader),
            // A normal election takes a moment, which is not worth a warning.
            None if silence < self.local.heartbeat_timeout * 3 => return,
            None if n_voters == 0 => return,
            None => Logged::NoLeader,
        };
        if logged == self.logged {
            return;
        }
        match &logged {
            Logged::Leader(leader) => info!(target: "raft", "Current Raft Leader: {leader}"),
            _ => warn!(
                target: "raft",
                "there is no leader: fewer than {} of {n_voters} members answer. Pins can be read, not changed, until \
                 enough are back",
                n_voters / 2 + 1
            ),
        }
        self.logged = logged;
    }
}
