//! Decides who hears of a want that its likely providers have not satisfied.
//!
//! | peers | are asked for |
//! | --- | --- |
//! | members, likely providers, and those that have sent a block of the session | every block |
//! | local peers, providers, and those that have had anything for this node | the session's probes |
//! | all others | one probe, within the budget in `strangers` |
//!
//! The *probes* are a few of a session's wants that stand for all of them, because a peer with one
//! block of a DAG probably has the others. boxo's broadcast control likewise sends 32 wants of each
//! session to the second group.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use cluster_types::{Cid, PeerId};
use wire::bitswap_pb::Want;

use super::{Effect, MAX_LIKELY, REBROADCAST_EVERY, RequestState, WantState, Wants};
use crate::bitswap::SessionId;
use crate::bitswap::relations::Relation;

pub(super) const MAX_PROBES: usize = 8;

/// Interval at which ended probes are replaced, and further strangers are asked.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of providers that are remembered until they connect. The oldest are dropped.
const MAX_AWAITED_PROVIDERS: usize = 1024;

/// The broadcast wants of a session. It exists only while there are any.
#[derive(Debug, Default)]
pub(super) struct Session {
    by_number: BTreeMap<u64, Cid>,
    probes: Vec<Cid>,
    /// The probe that is repeated and sent to strangers, and when it was chosen.
    pub(super) main_probe: Option<(Cid, Instant)>,
    /// The peers that have sent one of the blocks, and when each was last asked for the others.
    senders: VecDeque<(PeerId, Instant)>,
}

impl Session {
    fn is_main_probe(&self, cid: &Cid) -> bool {
        self.main_probe.is_some_and(|(main, _)| main == *cid)
    }
}

impl Wants {
    /// Asks a peer that a search has named as a provider of a block, as soon as it is connected.
    pub(in crate::bitswap) fn on_provider(
        &mut self,
        peer: PeerId,
        cid: Cid,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        if !self.peers.contains_key(&peer) {
            self.awaited_providers.truncate(MAX_AWAITED_PROVIDERS - 1);
            self.awaited_providers.push_front((peer, cid));
            return;
        }

        let request = self
            .wants
            .get(&cid)
            .and_then(|wanted| wanted.requests.get(&peer));
        if request.is_none_or(|ask| ask.state == RequestState::Posted) {
            self.ask(peer, &cid, now, out);
        }
        self.mark_promising(peer, now, out);
    }

    /// Sends a peer the probes from now on.
    pub(super) fn mark_promising(&mut self, peer: PeerId, now: Instant, out: &mut Vec<Effect>) {
        if let Some(known) = self.peers.get_mut(&peer)
            && !known.is_promising
        {
            known.is_promising = true;
            self.catch_up(peer, now, out);
        }
    }

    /// Sends a peer the wants that it has missed because it is new, or was in another group.
    pub(super) fn catch_up(&mut self, peer: PeerId, now: Instant, out: &mut Vec<Effect>) {
        let mut missed: Vec<(u64, Cid)> = self
            .wants
            .iter()
            .filter(|(_, wanted)| wanted.is_broadcast || wanted.requests.is_empty())
            .filter(|(cid, wanted)| !wanted.is_broadcast || self.is_unasked(&peer, cid, wanted))
            .map(|(cid, wanted)| (wanted.number, *cid))
            .collect();
        missed.sort_unstable();

        for (_, cid) in missed {
            let wanted = self.wants.get(&cid);
            if wanted.is_some_and(|wanted| self.is_unasked(&peer, &cid, wanted)) {
                self.ask(peer, &cid, now, out);
            } else {
                self.broadcast(&cid, now, out);
            }
        }
    }

    /// Whether a broadcast of a want must go to a peer, and has not yet.
    pub(super) fn is_unasked(&self, peer: &PeerId, cid: &Cid, wanted: &WantState) -> bool {
        self.is_recipient(peer, cid, wanted) && !wanted.requests.contains_key(peer)
    }

    fn is_recipient(&self, peer: &PeerId, cid: &Cid, wanted: &WantState) -> bool {
        if let Some(only) = &wanted.only {
            return only.contains(peer);
        }
        let Some(known) = self.peers.get(peer) else {
            return false;
        };
        if known.relation == Relation::Member || wanted.likely.contains(peer) {
            return true;
        }

        self.sessions.get(&wanted.session).is_some_and(|session| {
            let is_sender = session.senders.iter().any(|(sender, _)| sender == peer);
            is_sender || (!known.is_stranger() && session.probes.contains(cid))
        })
    }

    fn recipients(&self, cid: &Cid) -> Vec<PeerId> {
        let Some(wanted) = self.wants.get(cid) else {
            return Vec::new();
        };

        let mut peers: Vec<PeerId> = self.peers.keys().copied().collect();
        peers.retain(|peer| self.is_recipient(peer, cid, wanted));
        peers.sort_unstable();
        peers
    }

    /// Sends a want to those of its recipients that have not been asked yet.
    pub(super) fn broadcast(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };

        // If no peer is connected, the first peer that connects is asked for the block.
        wanted.is_broadcast = !self.peers.is_empty();
        let is_main_probe = wanted.only.is_none() && self.join_session(cid, now);

        for peer in self.recipients(cid) {
            let wanted = self.wants.get(cid);
            if wanted.is_some_and(|wanted| !wanted.requests.contains_key(&peer)) {
                self.ask(peer, cid, now, out);
            }
        }
        if is_main_probe {
            self.ask_strangers(cid, now, now, out);
        }
        self.check_missing(cid, out);
    }

    /// Repeats a want, because a peer may have dropped it.
    ///
    /// Members get it every time. Others get only the main probe, and ever more rarely the requests
    /// to which they have not responded.
    pub(super) fn rebroadcast(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };
        wanted.n_rebroadcasts += 1;
        let repeats_late = wanted.n_rebroadcasts == 2 || wanted.n_rebroadcasts.is_multiple_of(6);
        let session = self.sessions.get(&wanted.session);
        let is_for_all = session.is_none_or(|session| session.is_main_probe(cid));

        for peer in self.recipients(cid) {
            let request = self
                .wants
                .get(cid)
                .and_then(|wanted| wanted.requests.get(&peer));
            let is_late = request.is_some_and(|ask| ask.state == RequestState::Late);
            let is_repeated = is_for_all || self.is_member(&peer) || (is_late && repeats_late);
            if !is_repeated {
                continue;
            }

            match request {
                Some(ask) => self.ask_for(peer, cid, ask.want, now, out),
                None => self.ask(peer, cid, now, out),
            }
        }
    }

    /// Asks a peer that has sent a block of a session whether it has the others. It may have got
    /// them since it was last asked.
    pub(super) fn follow_sender(
        &mut self,
        peer: PeerId,
        id: SessionId,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        if self.is_member(&peer) {
            return;
        }
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        let last = session.senders.iter().find(|(sender, _)| *sender == peer);
        if last.is_some_and(|(_, asked_at)| now < *asked_at + REBROADCAST_EVERY) {
            return;
        }

        session.senders.retain(|(sender, _)| *sender != peer);
        session.senders.truncate(MAX_LIKELY - 1);
        session.senders.push_front((peer, now));

        let others: Vec<Cid> = session.by_number.values().copied().collect();
        for cid in others {
            let request = self
                .wants
                .get(&cid)
                .and_then(|wanted| wanted.requests.get(&peer));
            if request.is_none_or(|ask| ask.state.is_negative()) {
                let want = request.map_or(Want::Have, |ask| ask.want);
                self.ask_for(peer, &cid, want, now, out);
            }
        }
    }

    fn is_member(&self, peer: &PeerId) -> bool {
        let known = self.peers.get(peer);
        known.is_some_and(|known| known.relation == Relation::Member)
    }

    /// Adds a want to its session, as a probe if there are too few. Returns whether it has become
    /// the main probe.
    fn join_session(&mut self, cid: &Cid, now: Instant) -> bool {
        let Some(wanted) = self.wants.get(cid) else {
            return false;
        };
        self.probe_at.get_or_insert(now + PROBE_EVERY);

        let session = self.sessions.entry(wanted.session).or_default();
        session.by_number.insert(wanted.number, *cid);
        if session.probes.len() < MAX_PROBES && !session.probes.contains(cid) {
            session.probes.push(*cid);
        }

        let is_main_probe = session.main_probe.is_none() && session.probes.contains(cid);
        if is_main_probe {
            session.main_probe = Some((*cid, now));
        }
        is_main_probe
    }

    pub(super) fn leave_session(&mut self, cid: &Cid) {
        let Some(wanted) = self.wants.get(cid) else {
            return;
        };
        let Some(session) = self.sessions.get_mut(&wanted.session) else {
            return;
        };

        session.by_number.remove(&wanted.number);
        session.probes.retain(|probe| probe != cid);
        session.main_probe.take_if(|(main, _)| main == cid);

        if session.by_number.is_empty() {
            self.sessions.remove(&wanted.session);
        }
        if self.sessions.is_empty() {
            self.probe_at = None;
        }
    }

    /// Replaces the probes that have ended, and asks further strangers.
    pub(super) fn on_probe_timer(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.probe_at = Some(now + PROBE_EVERY);

        // A slow provider gets to the newest wants last, so they stay probes for longest.
        let mut chosen = Vec::new();
        for session in self.sessions.values() {
            let newest = session.by_number.values().rev();
            let others = newest.filter(|cid| !session.probes.contains(cid));
            chosen.extend(others.take(MAX_PROBES - session.probes.len()).copied());
            if session.main_probe.is_none() {
                chosen.extend(session.probes.last().copied());
            }
        }
        for cid in chosen {
            self.broadcast(&cid, now, out);
        }

        self.ask_further_strangers(now, out);
    }
}
