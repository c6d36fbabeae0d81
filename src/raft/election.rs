//! When this member stands for election, and what is logged while there is no leader.
//!
//! openraft elects as soon as its timer is over. That costs a healthy cluster its leader whenever a member comes back from
//! a broken line or a slow disk, since it has counted up its term alone. So the members are asked first, which changes
//! nothing, and an election begins only where a majority receives nothing from a leader either.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::PeerId;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::chance;
use super::disk::Writes;
use super::gate::Gate;
use super::member::Local;
use super::network::{Transport, ask};
use super::types::Metrics;
use crate::protocol::{Member, Reply, Request};

/// Looks at the clock in a heartbeat's timeout.
const LOOKS: u32 = 10;

/// Watches over the leader.
pub(super) struct Elections {
    pub(super) local: Arc<Local>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) gate: Arc<Gate>,
    pub(super) writes: Writes,
    pub(super) election_timeout: Duration,
    /// Whether this peer was a member and is none any more.
    pub(super) removed: watch::Sender<bool>,
    /// What was logged last.
    pub(super) logged: Logged,
    /// When this member led last; its start, if never.
    pub(super) led_at: Instant,
}

/// What has been logged of the leader.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum Logged {
    /// Nothing yet.
    #[default]
    Nothing,
    Leader(PeerId),
    NoLeader,
}

impl Elections {
    /// Runs for ever.
    pub(super) async fn run(mut self) {
        // members that lost the same leader at the same time do not all stand at once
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
            // before that, the log may name and remove an earlier member of this name
            was_member |= is_member && self.local.newcomer.is_reached_by(metrics.last_applied);
            // one that has ended or was removed knows of no leader, and logs the reason elsewhere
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
                // there will be another engine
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
                tokio::time::sleep(pause.mul_f32(0.5 + chance::fraction())).await;
            }
        }
    }

    /// Has itself elected, and gives the others time to answer: a second vote would make the first one worthless.
    async fn stand(&self, term: u64) {
        let engine = self.local.engine();
        let _ = engine.trigger().elect().await;
        let mut metrics = engine.metrics();
        let decided =
            metrics.wait_for(|metrics| metrics.current_term > term && metrics.current_leader.is_some());
        let limit = self.election_timeout.mul_f32(1.0 + chance::fraction());
        let has_ended = matches!(tokio::time::timeout(limit, decided).await, Ok(Err(_)));
        if has_ended {
            // the engine has ended; there will be another one
            tokio::time::sleep(limit).await;
        }
    }

    fn patience(&self) -> Duration {
        self.local.heartbeat_timeout.mul_f32(1.0 + 0.2 * chance::fraction())
    }

    /// Whether a majority of each set of voters would have this member lead.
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
            // a leader that hangs is not waited for; and one that was elected meanwhile is not deposed
            if configs.iter().all(|config| config.intersection(&welcoming).count() * 2 > config.len()) {
                let vote = self.local.engine().with_raft_state(|state| *state.vote_ref()).await;
                return vote.is_ok_and(|vote| vote == metrics.vote);
            }
        }
        false
    }

    /// One line whenever the leader changes, or is missing.
    fn log_leader(&mut self, metrics: &Metrics, n_voters: usize) {
        let leader = self.local.leader_of(metrics);
        if leader == Some(self.local.peer) {
            self.led_at = Instant::now();
        }
        let silence = self.local.contact.silence().min(self.led_at.elapsed());
        let logged = match leader {
            Some(leader) => Logged::Leader(leader),
            // an election takes its time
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
