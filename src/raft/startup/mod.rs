//! Decides how a Raft peer starts, so that an unchanged command line never wipes or splits a
//! cluster.
//!
//! ```text
//!   stored (data directory) ──┐
//!   member_file ──────────────┼─▶ decision ─▶ resume, join or found ─▶ Raft::launch
//!   survey (other peers) ─────┘       └─────▶ set aside and repeat, wait, or exit with advice
//! ```
//!
//! - Only [`decision::decide`] chooses to found a cluster or to set a state aside at the start.
//! - The Raft log of a Go peer stays where it is until a new cluster has taken the place of the Go
//!   one (`succession`).
//! - A peer exchanges no Raft message until it has chosen a cluster, and it keeps that cluster
//!   until it stops.
//! - A peer that could lead without asking anybody repeats the decision while it runs, and stops if
//!   the result changes.

mod advice;
mod decision;
mod member_file;
mod responder;
mod stored;
mod succession;
mod survey;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_config as config;
use cluster_types::{Multiaddr, PeerId, multiaddr_peer};
use net::Network;
use parking_lot::Mutex;
use state::consensus::Error;
use state::consensus::import::message;
use store::kv;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::advice::Advisor;
use self::decision::{Decision, Facts, Intent, Obsolete, Obstacle, State, decide};
use self::member_file::{MemberRecord, Recorder};
pub use self::member_file::{forget_members, recorded_members};
use self::responder::{Responder, Source};
use self::stored::Summary;
use self::succession::GoLog;
use self::survey::Surveyor;
use super::disk::WriteQueue;
use super::incarnation::IncarnationGate;
use super::node::RaftNode;
use super::offline::{self, RaftDirectory};
use super::{READY_MARGIN, identity, schema};
use crate::protocol::{ClusterIdentity, Member, STARTING, Status};

/// How long a peer listens for connections before it founds a cluster. If the peer is a member of
/// an existing cluster, that cluster's leader dials it within this time.
const FOUNDING_DELAY: Duration = Duration::from_secs(1);

/// The pause between two rounds of status requests while a starting peer cannot decide yet whether
/// to found or join a cluster.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// The pause between two rounds of status requests by a running peer that has founded a cluster and
/// has no other member yet.
const RECHECK_PAUSE: Duration = Duration::from_secs(1);

/// How long a peer that is shutting down waits for its cluster to confirm its removal.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);

/// Arguments of [`Startup::decide`].
pub struct StartupArgs {
    pub config: config::Raft,
    pub directory: RaftDirectory,
    pub config_directory: PathBuf,
    pub peerstore_file: PathBuf,
    /// The addresses in the peerstore file.
    pub peerstore: Vec<Multiaddr>,
    pub peer_addresses: Vec<Multiaddr>,
    pub bootstrap: Vec<Multiaddr>,
    /// Whether the peer leaves its cluster when it stops.
    pub leaves_on_shutdown: bool,
    pub network: Network,
    pub tasks: Tasks,
}

/// The outcome of the start-up decision to found, join or resume a cluster, and the inputs needed
/// to decide again.
pub struct Startup {
    surveyor: Surveyor,
    responder: Arc<Responder>,
    advisor: Advisor,
    record: Option<MemberRecord>,
    /// The final decision, which is `Resume`, `Join`, `AwaitBootstrap` or `Found`.
    decision: Decision,
}

/// Why a running member must stop.
#[derive(Debug, thiserror::Error)]
enum StopReason {
    /// The chosen cluster could not be stored.
    #[error(transparent)]
    Database(Error),
    /// The start-up decision has become a refusal, which `advice` explains to the operator.
    #[error("{advice}")]
    Refused { advice: String },
    /// The member's state must be set aside, which only happens at a start.
    #[error("{}. Start it again, and it joins that cluster", advice::describe(*reason))]
    Obsolete { reason: Obsolete },
}

impl Startup {
    /// Makes the start-up decision before the database is opened. This may move an obsolete state
    /// to a backup. An error tells the operator what to do.
    pub async fn decide(args: StartupArgs) -> Result<Self, Error> {
        let StartupArgs {
            config,
            directory,
            config_directory,
            peerstore_file,
            network,
            tasks,
            ..
        } = args;

        let peer = network.local_peer();
        let others = |addrs: &[Multiaddr]| {
            addrs
                .iter()
                .filter_map(multiaddr_peer)
                .filter(|other| *other != peer)
                .collect()
        };
        let is_own = |addr: &Multiaddr| multiaddr_peer(addr) == Some(peer);
        let bootstrap: Vec<Multiaddr> = args
            .bootstrap
            .iter()
            .filter(|addr| !is_own(addr))
            .cloned()
            .collect();
        let intent = Intent {
            has_bootstrap: !bootstrap.is_empty(),
            // If all peers share one command line, `--bootstrap` on the first peer names only that
            // peer itself.
            always_joins: args.leaves_on_shutdown
                || (bootstrap.is_empty() && !args.bootstrap.is_empty()),
            peerstore: others(&args.peerstore),
            configured: others(&args.peer_addresses),
            ..intent_of(peer, &config)
        };

        let member_file = config_directory.join(member_file::NAME);
        let path = member_file.clone();
        let record = blocking(move || MemberRecord::read(&path)).await?;
        let scratch = config_directory.clone();
        let advisor = Advisor {
            config_directory,
            peerstore_file,
            member_file,
            network: network.clone(),
        };

        let former_members = record
            .as_ref()
            .map(|record| record.members.clone())
            .unwrap_or_default();
        let surveyor = Surveyor {
            network,
            intent,
            bootstrap,
            former_members,
        };

        let mut startup = Self::new(surveyor, advisor, record, &tasks)?;
        startup.decision = startup
            .repeat_until_decided(
                &directory,
                &scratch,
                config.wait_for_leader_timeout.to_std(),
            )
            .await?;
        Ok(startup)
    }

    fn new(
        surveyor: Surveyor,
        advisor: Advisor,
        record: Option<MemberRecord>,
        tasks: &Tasks,
    ) -> Result<Self, Error> {
        let would_found = (!surveyor.intent.has_bootstrap).then_some(surveyor.intent.origin);
        let when_empty = Status::Empty {
            former_members: surveyor.former_members.clone(),
            would_found,
        };

        let bootstrap = surveyor
            .bootstrap
            .iter()
            .filter_map(multiaddr_peer)
            .collect();
        let responder = Arc::new(Responder {
            source: Mutex::new(Source::Unknown),
            when_empty,
            bootstrap,
        });

        responder.serve(&surveyor.network, tasks).map_err(message)?;
        Ok(Self {
            surveyor,
            responder,
            advisor,
            record,
            decision: decision::RESUME,
        })
    }

    /// Surveys the other peers and decides, until the decision is final. Carries out the decisions
    /// that change the data directory on the way.
    async fn repeat_until_decided(
        &self,
        directory: &RaftDirectory,
        scratch: &Path,
        wait_for_leader: Duration,
    ) -> Result<Decision, Error> {
        let mut state = self.examine(directory, scratch).await?;
        let mut logged = None;
        let mut started_at = Instant::now();

        loop {
            let has_founding_delay_passed = started_at.elapsed() >= FOUNDING_DELAY;
            let survey = self.surveyor.survey(&state, STARTING).await;
            let decision = decide(survey.facts());

            // An announcement that was made before this round has been seen by every rival that
            // responded in it.
            let has_announced = matches!(&state, State::GoLog(log) if log.offer.is_founding);
            let supports = match &state {
                State::GoLog(log) => succession::favourite(survey.facts(), log),
                _ => None,
            };
            if let State::GoLog(GoLog { offer, .. }) = &mut state {
                offer.supports = supports;
                offer.is_founding = decision == Decision::TakeOver && has_founding_delay_passed;
                *self.responder.source.lock() = Source::Offer(offer.clone());
            }

            match decision {
                Decision::TakeOver if !has_announced => {}
                Decision::TakeOver => {
                    state = self.take_over(directory, scratch).await?;
                    started_at = Instant::now();
                    continue;
                }
                Decision::Succeed { cluster, via } => {
                    info!(
                        target: "raft",
                        "the Go cluster has a successor, from which this peer gets the pinset"
                    );
                    self.clean(directory, scratch).await?;
                    return Ok(Decision::Join { cluster, via });
                }

                Decision::SetAside(reason) => {
                    state = self.set_aside(&state, reason, directory, scratch).await?;
                    continue;
                }
                Decision::Wait(obstacle)
                    if matches!(obstacle, Obstacle::Succession(_))
                        || started_at.elapsed() < wait_for_leader + READY_MARGIN =>
                {
                    if has_founding_delay_passed && logged.as_ref() != Some(&obstacle) {
                        let explanation = self.advisor.explain(&obstacle);
                        warn!(target: "raft", "waiting for other peers: {explanation}");
                        logged = Some(obstacle);
                    }
                }

                Decision::Wait(obstacle) | Decision::Refuse(obstacle) => {
                    return Err(message(self.advisor.explain(&obstacle)));
                }
                Decision::Found if !has_founding_delay_passed => {}
                decision => {
                    if matches!(state, State::Log(_)) && self.surveyor.intent.has_bootstrap {
                        info!(
                            target: "service",
                            "this peer is a member of a cluster already: its Raft data folder stays"
                        );
                    }
                    return Ok(decision);
                }
            }

            sleep(RETRY_PAUSE).await;
        }
    }

    /// Founds a cluster from the log of the Go peer, and returns the new state.
    async fn take_over(&self, directory: &RaftDirectory, scratch: &Path) -> Result<State, Error> {
        info!(
            target: "raft",
            "this peer has the latest log of a majority of the Go members, and founds their new \
             cluster"
        );
        let taken = directory.clone();
        let n_pins = blocking(move || offline::take_over(&taken)).await?;
        info!(target: "raft", n_pins, "took over the pins of the Go peer");

        self.examine(directory, scratch).await
    }

    /// Moves an obsolete state to a backup with a warning, and returns the new, empty state.
    async fn set_aside(
        &self,
        state: &State,
        reason: Obsolete,
        directory: &RaftDirectory,
        scratch: &Path,
    ) -> Result<State, Error> {
        let pins = match state {
            State::Log(log) => format!(" with its {} pins", log.n_pins),
            _ => String::new(),
        };
        warn!(target: "raft", "setting the Raft state aside{pins}: {}", advice::describe(reason));

        let state = self.clean(directory, scratch).await?;
        if !matches!(state, State::Empty) {
            let path = directory.path.display();
            return Err(message(format!("{path} could not be emptied")));
        }
        Ok(state)
    }

    /// Moves the stored state to a backup, and examines the data directory again.
    async fn clean(&self, directory: &RaftDirectory, scratch: &Path) -> Result<State, Error> {
        let obsolete = directory.clone();
        blocking(move || offline::clean(&obsolete)).await?;
        self.examine(directory, scratch).await
    }

    /// Examines the data directory, and reports the result in later responses to status requests.
    async fn examine(&self, directory: &RaftDirectory, scratch: &Path) -> Result<State, Error> {
        let scratch = scratch.to_owned();
        let directory = directory.clone();
        let peer = self.surveyor.intent.peer;
        let record = self.record.clone();

        let (state, summary) = blocking(move || {
            Ok(stored::examine(
                &directory,
                peer,
                record.as_ref(),
                &scratch,
            )?)
        })
        .await?;

        *self.responder.source.lock() = match &state {
            State::GoLog(log) => Source::Offer(log.offer.clone()),
            State::Empty | State::Log(_) => Source::Stored(summary.map(Arc::new)),
            State::Unusable if self.surveyor.intent.has_bootstrap => Source::Stored(None),
            State::Unusable | State::OfAnotherMember | State::UnreadableGoLog(_) => Source::Unknown,
        };
        Ok(state)
    }

    /// Whether the peer begins without a log and waits to be added to a cluster.
    pub fn is_staging(&self) -> bool {
        self.decision != Decision::Found
    }

    /// Stores the start-up decision in the database, before the Raft engine starts. Returns the
    /// recorder that keeps `raft-member.json` up to date.
    pub(super) async fn apply(
        &self,
        gate: &IncarnationGate,
        writes: &WriteQueue,
    ) -> Result<Recorder, Error> {
        match self.decision {
            Decision::Found => {
                debug_assert!(
                    !self.surveyor.intent.has_bootstrap,
                    "a peer with --bootstrap must not found a cluster"
                );
                let cluster = ClusterIdentity {
                    origin: self.surveyor.intent.origin,
                    id: None,
                };
                gate.bind(cluster).await?;
            }

            Decision::Join { cluster, via } => {
                info!(target: "raft", "joining {cluster} through {via}");
                gate.bind(cluster).await?;
            }
            Decision::Resume {
                min_log_id: Some(min_log_id),
                ..
            } => {
                warn!(
                    target: "raft",
                    "the Raft directory is an older copy; this peer catches up before it can lead"
                );
                let raised = writes.commit(move |t| {
                    let min_log_id = schema::min_log_id(t.as_read())?
                        .unwrap_or(min_log_id)
                        .max(min_log_id);
                    schema::put_min_log_id(t, &min_log_id)
                });
                raised.await?;
            }

            _ => {}
        }

        let path = self.advisor.member_file.clone();
        Ok(Recorder::start(path, self.record.clone(), writes.clone()).await)
    }

    /// Serves later status requests from the running node instead of from the stored summary.
    pub(super) fn report(&self, local: &Arc<RaftNode>) {
        *self.responder.source.lock() = Source::Running(Arc::downgrade(local));
    }

    /// Finishes the start-up of a running member and then monitors it. Calls `join` with peer
    /// addresses if this peer has to ask a cluster to add it. Returns only if the peer must stop,
    /// with the reason.
    pub(super) async fn supervise(
        &self,
        local: &RaftNode,
        join: impl Fn(Vec<Multiaddr>),
    ) -> String {
        tokio::select! {
            biased;
            leader = local.divergence.wait() => self.advisor.explain(&Obstacle::Diverged { leader }),
            reason = self.follow_decision(local, join) => reason,
        }
    }

    /// Completes the start-up. Returns only if that fails, with the reason.
    async fn follow_decision(&self, local: &RaftNode, join: impl Fn(Vec<Multiaddr>)) -> String {
        let outcome = match self.decision {
            Decision::Join { via, .. }
            | Decision::Resume {
                join_via: Some(via),
                ..
            } => {
                join(self.surveyor.entry_points(via));
                Ok(())
            }
            Decision::AwaitBootstrap => {
                join(self.surveyor.bootstrap.clone());
                self.await_cluster(local, join).await
            }
            _ => self.recheck_founding(local).await,
        };

        match outcome {
            Ok(()) => std::future::pending().await,
            Err(reason) => reason.to_string(),
        }
    }

    async fn await_cluster(
        &self,
        local: &RaftNode,
        join: impl Fn(Vec<Multiaddr>),
    ) -> Result<(), StopReason> {
        while local.gate.cluster().is_none() {
            sleep(RETRY_PAUSE).await;

            let survey = self.surveyor.survey(&State::Empty, STARTING).await;
            match decide(survey.facts()) {
                Decision::Join { cluster, via } => {
                    info!(target: "raft", "joining {cluster} through {via}");
                    local
                        .gate
                        .bind(cluster)
                        .await
                        .map_err(StopReason::Database)?;
                    // Ask to be added again, because this peer refused the leader's connections
                    // while it had not chosen a cluster.
                    join(self.surveyor.entry_points(via));
                }
                Decision::Refuse(obstacle) => return Err(self.refusal(&obstacle)),
                _ => {}
            }
        }
        Ok(())
    }

    /// Repeats the start-up decision until the cluster has had a leader and has a second member. A
    /// peer may have founded a cluster only because the members of its real cluster were
    /// unreachable, and must stop when they return.
    async fn recheck_founding(&self, local: &RaftNode) -> Result<(), StopReason> {
        loop {
            sleep(RECHECK_PAUSE).await;
            let state = running_state(local);
            let State::Log(log) = &state else { continue };
            let is_established = log.cluster.id.is_some() && log.members.len() > 1;
            if is_established || !log.members.contains(&local.peer) {
                return Ok(());
            }

            let survey = self.surveyor.survey(&state, b"").await;

            // Read the local state again, because this peer may have added a member while it waited
            // for the status responses.
            match decide(Facts {
                state: &running_state(local),
                ..survey.facts()
            }) {
                Decision::SetAside(reason) => return Err(StopReason::Obsolete { reason }),
                Decision::Refuse(obstacle) => return Err(self.refusal(&obstacle)),
                _ => {}
            }
        }
    }

    /// Explains why a running member does not become ready, if the status responses of the other
    /// peers reveal a reason.
    pub(super) async fn why_not_ready(&self, local: &RaftNode) -> Option<String> {
        let state = running_state(local);
        let mut survey = self.surveyor.survey(&state, b"").await;
        // Ignore the start-up flags, so that the explanation does not depend on them.
        survey.intent = Intent {
            has_bootstrap: false,
            always_joins: false,
            ..survey.intent
        };

        match decide(survey.facts()) {
            Decision::Refuse(obstacle) => Some(self.advisor.explain(&obstacle)),
            Decision::SetAside(reason) => {
                Some(format!("{}. Start it again", advice::describe(reason)))
            }
            _ => {
                let (witness, _) = survey.facts().witnesses().find(|(_, view)| {
                    view.leader.is_some() && view.members.contains(&local.peer)
                })?;
                if local.leader().is_some() {
                    return None;
                }

                Some(format!(
                    "{witness} has a leader, but that leader does not reach this peer. Check the \
                     network, and that no second peer runs with the same identity.json"
                ))
            }
        }
    }

    /// Whether the cluster has committed the removal of this running member.
    pub(super) async fn is_removal_confirmed(&self, local: &RaftNode) -> bool {
        let confirmed = async {
            loop {
                let state = running_state(local);
                let State::Log(log) = &state else {
                    return false;
                };

                let has_applied_removal =
                    kv::read(local.disk.kv(), schema::members).is_ok_and(|applied| {
                        let is_latest = *applied.log_id() >= Some(log.members_at);
                        is_latest && applied.membership().get_node(&Member(local.peer)).is_none()
                    });
                if has_applied_removal {
                    return true;
                }

                let survey = self.surveyor.survey(&state, b"").await;
                if decision::witness_of_removal(survey.facts(), log).is_some() {
                    return true;
                }

                sleep(RETRY_PAUSE).await;
            }
        };

        timeout(CONFIRMATION_TIMEOUT, confirmed)
            .await
            .unwrap_or(false)
    }

    fn refusal(&self, obstacle: &Obstacle) -> StopReason {
        StopReason::Refused {
            advice: self.advisor.explain(obstacle),
        }
    }
}

/// Returns the inputs of the start-up decision that follow from the `raft` configuration section
/// alone, without flags or a peerstore.
fn intent_of(peer: PeerId, config: &config::Raft) -> Intent {
    let founders: BTreeSet<Member> = config
        .init_peerset
        .iter()
        .copied()
        .chain([peer])
        .map(Member)
        .collect();
    Intent {
        peer,
        has_bootstrap: false,
        bootstrap: Vec::new(),
        always_joins: false,
        peerstore: Vec::new(),
        configured: Vec::new(),
        cofounders: founders
            .iter()
            .map(|member| member.0)
            .filter(|other| *other != peer)
            .collect(),
        origin: identity::OriginDigest::new(&founders).finish(),
    }
}

/// Reads the state of a running member. A read error gives `Unusable`; the Raft engine reports the
/// error itself.
fn running_state(local: &RaftNode) -> State {
    match kv::read(local.disk.kv(), Summary::read) {
        Ok(Some(summary)) => State::Log(Box::new(
            summary.own_log(Some(&local.metrics().membership_config)),
        )),
        Ok(None) => State::Empty,
        Err(_) => State::Unusable,
    }
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(job).await.map_err(message)?
}
