//! Gathers the facts for [`may_rely`], and turns its doubts into errors that say what to do.

use cluster_api::{Error, Result};
use cluster_types::{PeerId, PinsetState};
use net::rpc;

use super::lost_database::LOST;
use super::{PinsetSync, name_peers};
use crate::reliance::{Doubt, Facts, Freshness, PinsetUse, may_rely};

/// The way out for a peer that cannot catch up.
pub(super) const OVERRIDE: &str = "run `ipfs-cluster-ctl health assume-synced` on this peer, which \
    accepts the loss of any content that its pinset does not list";

impl PinsetSync {
    /// Fails if this peer knows that it cannot rely on its pinset. It asks nobody.
    pub fn check(&self, purpose: PinsetUse) -> Result<()> {
        let others = self.membership.other_writers();
        let verdict = may_rely(purpose, &self.facts(&others));
        verdict.map_err(|doubt| self.explain(doubt, &others))
    }

    /// Catches up as far as a purpose needs, and fails unless this peer may then rely on its
    /// pinset.
    pub async fn require(&self, purpose: PinsetUse) -> Result<()> {
        // The first ping of a member may have just arrived.
        if self.membership.is_isolated() {
            Box::pin(self.membership.refresh()).await;
        }

        Box::pin(self.require_among(purpose, &self.membership.other_writers())).await
    }

    /// Like [`Self::require`], if only `others` count among the other members.
    pub async fn require_among(&self, purpose: PinsetUse, others: &[PeerId]) -> Result<()> {
        let mut verdict = may_rely(purpose, &self.facts(others));
        if verdict == Err(Doubt::NotCompared) {
            self.compare_now().await;
            verdict = may_rely(purpose, &self.facts(others));
        }
        if let Err(doubt) = verdict {
            self.waiting.lock().insert(purpose);
            let mut refusal = self.explain(doubt, others);
            if (purpose, doubt) == (PinsetUse::Collect, Doubt::NotCompared) {
                let limit = self.membership.time_to_reach();
                refusal.message += &format!(". This wait ends by itself {limit:?} after the start");
            }
            return Err(refusal);
        }

        let Err(cause) = self.catch_up_for(purpose).await else {
            return Ok(());
        };
        let facts = Facts {
            is_behind: true,
            ..self.facts(others)
        };
        may_rely(purpose, &facts).map_err(|_| cause)
    }

    /// Fails unless this peer has all changes of some members, which must respond now. A peer that
    /// has left the cluster is not asked, because its changes can only come from the others.
    pub async fn require_changes_of(&self, peers: &[PeerId]) -> Result<()> {
        let mut members = self.membership.listed();
        members.retain(|member| peers.contains(member));
        if self.is_raft() || members.is_empty() {
            return Box::pin(self.require_among(PinsetUse::Release, &members)).await;
        }

        if let Err(doubt) = may_rely(PinsetUse::Release, &self.facts(&members)) {
            self.waiting.lock().insert(PinsetUse::Release);
            return Err(self.explain(doubt, &members));
        }

        for member in members {
            let has_changes = match self.position_of(member).await {
                Ok(position) => self.merge_in_time(member, &position.heads).await,
                // A Go peer only announces its heads.
                Err(rpc::Error::Server(_) | rpc::Error::Authorization(_)) => true,
                Err(_) => false,
            };
            if !has_changes {
                return Err(self.explain(Doubt::Behind, &[]));
            }
        }
        Ok(())
    }

    /// Says which jobs have been refused and would be again, and why. The result is empty if none
    /// waits.
    pub fn waits(&self) -> String {
        let others = self.membership.other_writers();
        let facts = self.facts(&others);
        let mut waiting = self.waiting.lock();
        waiting.retain(|purpose| may_rely(*purpose, &facts).is_err());

        let sentence = |purpose: &PinsetUse| {
            let doubt = may_rely(*purpose, &facts).err()?;
            Some(format!("{} waits, because {doubt}", purpose.job()?))
        };
        let sentences: Vec<String> = waiting.iter().filter_map(sentence).collect();
        sentences.join("; ")
    }

    /// Returns how far this peer's pinset can be relied on, without asking anybody.
    pub async fn state(&self) -> PinsetState {
        match may_rely(PinsetUse::Vouch, &self.facts(&[])) {
            Err(Doubt::NotReceived) => return PinsetState::Unknown,
            Err(_) => return PinsetState::Incomplete,
            Ok(()) => {}
        }

        match self.consensus.health(false).await {
            Some(raft) if raft.leader.is_none() => PinsetState::Outdated,
            _ => PinsetState::Known,
        }
    }

    fn facts(&self, others: &[PeerId]) -> Facts {
        let membership = &self.membership;
        let is_received = self.is_synced();
        let is_isolated = membership.is_isolated();
        let awaits_first_ping = is_isolated && membership.uptime() < membership.turn();
        let offline = others.iter().filter(|peer| membership.is_missing(peer));
        let agreeing = others.iter().filter(|peer| membership.agrees_on_time(peer));

        Facts {
            has_one_log: self.is_raft(),
            has_met_member: is_received || self.has_met_member(),
            is_received,
            has_loss: self.database_loss().is_some(),
            is_isolated,
            freshness: self.freshness(),
            n_others: others.len(),
            n_offline: offline.count(),
            n_agreeing: agreeing.count(),
            expects_member: awaits_first_ping || others.iter().any(|peer| self.expects(peer)),
            is_behind: false,
        }
    }

    /// Returns whether a first comparison with a member is still worth waiting for.
    fn expects(&self, peer: &PeerId) -> bool {
        let membership = &self.membership;
        membership.uptime() < membership.time_to_reach()
            && (self.rpc.is_connected(peer) || membership.was_online_before_start(peer))
    }

    fn has_met_member(&self) -> bool {
        self.membership.listed().len() > 1 || !self.trusted_neighbours().is_empty()
    }

    /// Fetches the changes that a purpose must not miss.
    async fn catch_up_for(&self, purpose: PinsetUse) -> Result<()> {
        match purpose {
            PinsetUse::Upload | PinsetUse::Read | PinsetUse::Vouch | PinsetUse::Confirm => Ok(()),
            PinsetUse::Maintain => self.require_announced_changes().await,
            PinsetUse::Release => self.require_latest_changes().await,
            PinsetUse::Judge | PinsetUse::Collect => {
                if self.freshness() != Freshness::Unknown && self.needs_no_barrier().await {
                    return Ok(());
                }

                self.require_latest_changes().await.map_err(|cause| {
                    let cause = cause.message;
                    Error::internal(format!("{cause}. If it can never catch up, {OVERRIDE}"))
                })?;

                // A CRDT peer may have had nobody to ask.
                let is_raft = self.is_raft();
                let mut freshness = self.freshness.lock();
                if is_raft || *freshness == Freshness::Assumed {
                    *freshness = Freshness::Compared;
                }
                Ok(())
            }
            PinsetUse::Expire => {
                self.require_latest_changes().await?;
                self.require_announced_changes().await
            }
        }
    }

    async fn require_announced_changes(&self) -> Result<()> {
        if self.consensus.is_caught_up().await {
            return Ok(());
        }
        Err(self.explain(Doubt::Behind, &[]))
    }

    async fn require_latest_changes(&self) -> Result<()> {
        if !self.is_raft() {
            return self.catch_up().await;
        }

        self.consensus.read_barrier().await.map_err(|cause| {
            Error::internal(format!(
                "this peer has not caught up with a leader: {cause}"
            ))
        })
    }

    fn explain(&self, doubt: Doubt, others: &[PeerId]) -> Error {
        const REMOVE: &str = "remove those that will never return with `ipfs-cluster-ctl peers rm`";

        Error::internal(match doubt {
            Doubt::NotMet => format!(
                "this peer has not reached {} yet, so it cannot know whether its cluster is \
                 private. Start a member. If there is none, run `ipfs-cluster-ctl health \
                 assume-synced`",
                name_peers(&self.unanswered.lock())
            ),
            Doubt::NotReceived if self.is_raft() => {
                "this peer has not received the pinset, because it has not joined its cluster"
                    .into()
            }
            Doubt::NotReceived => format!(
                "this peer has not received the pinset since its state was created or cleaned, and \
                 is waiting for {}. Start a trusted member that has the pinset. If there is none, \
                 run `ipfs-cluster-ctl health assume-synced`",
                name_peers(&self.unanswered.lock())
            ),
            Doubt::LostDatabase => format!("this peer cannot be relied on: {LOST}"),
            Doubt::Isolated => format!(
                "this peer has the address of {}, but has met no member, so it may be cut off \
                 from its cluster. Start a member, or check the network. If this peer runs alone, \
                 run `ipfs-cluster-ctl health assume-synced`",
                name_peers(&self.membership.isolated_from().into_iter().collect())
            ),
            Doubt::NoMajority => format!(
                "only {} of {} members are online with a clock that agrees with this one; check \
                 the clocks, or {REMOVE}",
                self.facts(others).n_agreeing + 1,
                others.len() + 1
            ),
            Doubt::NotCompared => format!(
                "this peer has not compared its pinset with another member's since it started, and \
                 is waiting for {}. Start one of them, or {REMOVE}. Otherwise {OVERRIDE}",
                name_peers(&others.iter().copied().collect())
            ),
            Doubt::MemberOffline | Doubt::Behind => doubt.to_string(),
        })
    }
}
