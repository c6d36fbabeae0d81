//! What a member that began with an empty folder may take part in.
//!
//! An earlier member may have had its name. A peer that missed that one's removal still counts it as a voter, and the
//! [gate](super::gate) cannot refuse the new folder where it never met the old one. The two would make a majority that
//! lacks what the cluster has agreed on since. So a newcomer takes part in nothing until it has a *floor*:
//! - the entry up to which a leader is confirmed by a majority that the newcomer is no part of;
//! - the first entry, where all of `init_peerset` report that the members have never changed: it is a founder; or
//! - the entry of a pinset that a candidate has just imported, which begins the cluster anew.
//!
//! From then on it follows no leader, and supports no candidate, itself included, from before the floor.

use std::collections::BTreeSet;
use std::sync::{Arc, Once, OnceLock};
use std::time::Duration;

use cluster_compat::config;
use cluster_compat::types::PeerId;
use futures::future::join_all;
use store::kv;
use tokio::sync::Semaphore;
use tracing::warn;

use super::disk::WeakWrites;
use super::network::{Answer, Transport, ask};
use super::offline::imported_at;
use super::restart::Parts;
use super::rows;
use crate::protocol::{LogId, Reply, Request, Vote};

/// Pause after a search that found no floor: a leader repeats a refused request at once.
const PAUSE: Duration = Duration::from_millis(50);

/// The peer that sends a request.
#[derive(Clone, Copy)]
enum Sender {
    Leader(Vote),
    /// With its last entry.
    Candidate(LogId),
}

/// See the module.
pub(super) struct Newcomer {
    floor: OnceLock<LogId>,
    /// One search for the floor at a time.
    search: Semaphore,
    /// The others of `init_peerset`.
    founders: BTreeSet<PeerId>,
    transport: Arc<dyn Transport>,
    writes: WeakWrites,
    /// Longest wait for an answer.
    patience: Duration,
    warned: Once,
}

impl Newcomer {
    /// Reads the floor. A log without one is a founder's; a folder without a log has to find it anew.
    pub(super) fn open(parts: &Parts, config: &config::Raft) -> Result<Self, store::Error> {
        let floor = kv::read(parts.disk.kv(), |view| match rows::last(view)? {
            Some(_) => Ok::<_, store::Error>(OnceLock::from(rows::floor(view)?.unwrap_or_default())),
            None => Ok(OnceLock::new()),
        })?;
        Ok(Self {
            floor,
            search: Semaphore::new(1),
            founders: config.init_peerset.iter().copied().filter(|peer| *peer != parts.peer).collect(),
            transport: Arc::clone(&parts.transport),
            writes: parts.writes.downgrade(),
            patience: config.heartbeat_timeout.to_std(),
            warned: Once::new(),
        })
    }

    /// Whether a log that ends with `last` reaches the floor.
    pub(super) fn is_reached_by(&self, last: Option<LogId>) -> bool {
        self.floor.get().is_some_and(|floor| last.unwrap_or_default() >= *floor)
    }

    /// Whether entries and snapshots of a leader may be taken.
    pub(super) async fn may_follow(&self, leader: Vote) -> bool {
        self.find_floor(leader.leader_id.node_id.0, Sender::Leader(leader)).await;
        self.floor.get().is_some_and(|floor| leader.leader_id >= floor.leader_id)
    }

    /// Whether a candidate whose log ends with `last` may be voted for. A request without a log is a mere question.
    pub(super) async fn may_support(&self, candidate: PeerId, last: Option<LogId>) -> bool {
        if let Some(last) = last {
            self.find_floor(candidate, Sender::Candidate(last)).await;
        }
        self.is_reached_by(last)
    }

    async fn find_floor(&self, from: PeerId, sender: Sender) {
        if self.floor.get().is_some() {
            return;
        }
        // a leader must not lose its turn to a peer that asks in vain all the time
        let Ok(Ok(_turn)) = tokio::time::timeout(self.patience, self.search.acquire()).await else { return };
        if self.floor.get().is_some() {
            return;
        }
        let confirmed = match sender {
            Sender::Leader(vote) => self.confirmed(from, vote).await,
            Sender::Candidate(last) => (last == imported_at()).then_some(last),
        };
        let floor = match confirmed {
            Some(floor) => floor,
            None if self.is_founder(from).await => LogId::default(),
            None => return tokio::time::sleep(PAUSE).await,
        };
        let Some(writes) = self.writes.upgrade() else { return };
        match writes.commit(move |t| rows::put_floor(t, &floor)).await {
            Ok(()) => drop(self.floor.set(floor)),
            Err(cause) => {
                self.warned.call_once(|| warn!(target: "raft", "this peer cannot join for now: {cause}"));
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    async fn ask(&self, peer: PeerId, request: Request) -> Answer {
        ask(&*self.transport, peer, request, self.patience).await
    }

    /// The entry up to which a majority confirms `leader` now.
    async fn confirmed(&self, leader: PeerId, vote: Vote) -> Option<LogId> {
        let Ok(Reply::Index(index)) = self.ask(leader, Request::ReadIndex).await else { return None };
        // the index is of that term only if it still lasts; the refusal of the lowest vote names the present one
        let present = self.ask(leader, Request::Vote { vote: Vote::default(), last: None }).await;
        let lasts = matches!(present, Ok(Reply::Voted { vote: now, .. }) if now.leader_id == vote.leader_id);
        lasts.then(|| LogId::new(vote.leader_id, index))
    }

    /// Whether `from` counts this peer among the first members, and no founder knows later ones.
    async fn is_founder(&self, from: PeerId) -> bool {
        let probe = |peer| self.ask(peer, Request::Probe { last: None });
        if !matches!(probe(from).await, Ok(Reply::Probed { is_member: true, known_by: 0, .. })) {
            return false;
        }
        let answers = join_all(self.founders.iter().copied().map(probe)).await;
        let mut silent = Vec::new();
        for (peer, answer) in self.founders.iter().zip(answers) {
            match answer {
                Ok(Reply::Probed { known_by: 0, .. }) => {}
                Ok(_) => return false,
                Err(_) => silent.push(peer.to_string()),
            }
        }
        if !silent.is_empty() {
            self.warned.call_once(|| {
                warn!(
                    target: "raft",
                    "this peer has no state, and votes once there is a leader or all of init_peerset answer (missing: \
                     {}). If it has never been a member, start it without --bootstrap",
                    silent.join(", ")
                );
            });
        }
        silent.is_empty()
    }
}
