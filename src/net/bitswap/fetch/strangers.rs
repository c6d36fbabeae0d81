//! Asks the connected peers about which nothing is known, within one budget for the whole node.
//!
//! This finds content that was never announced. A stranger gets only the main probe of a session,
//! and is not asked to respond unless it has the block.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use cluster_types::{Cid, PeerId};
use wire::bitswap_pb::Want;

use super::{Effect, MAX_REQUESTS_PER_PEER, Request, RequestState, Wants};
use crate::bitswap::relations::Relation;

/// The budget holds this many wants, and gains one at this interval.
pub(super) const BUDGET: u32 = 256;
pub(super) const REFILL_EVERY: Duration = Duration::from_millis(250);

/// The part of the budget that only a new probe may use, so that stalled pins cannot exhaust it.
const RESERVE: u32 = BUDGET / 2;
const NEW_FOR: Duration = Duration::from_secs(10);

/// A search usually finds a provider within this time. Until then, only the operator's chosen peers
/// and a few others are asked.
const SEARCH_HEAD_START: Duration = Duration::from_secs(3);
const FIRST_CHOSEN_PEERS: usize = 16;
const FIRST_STRANGERS: usize = 4;

/// Time after which a stranger may be asked again, because it may have dropped the want.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// A token bucket, which is represented by the time at which it is full again.
#[derive(Debug, Default)]
pub(super) struct Budget(Option<Instant>);

impl Budget {
    fn has_more_than(&self, n_wants: u32, now: Instant) -> bool {
        let full_at = self.0.unwrap_or(now);
        full_at + REFILL_EVERY <= now + REFILL_EVERY * (BUDGET - n_wants)
    }

    fn spend(&mut self, now: Instant) {
        self.0 = Some(self.0.unwrap_or(now).max(now) + REFILL_EVERY);
    }
}

impl Wants {
    /// Shares the budget among all sessions. The one that has waited longest for a share is first.
    pub(super) fn ask_further_strangers(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let sessions = self.sessions.values();
        let mut probes: Vec<_> = sessions.filter_map(|session| session.main_probe).collect();
        probes.sort_by_cached_key(|(cid, _)| {
            let wanted = self.wants.get(cid);
            wanted.map(|wanted| (wanted.posted_at, Reverse(wanted.number)))
        });

        for (cid, since) in probes {
            self.ask_strangers(&cid, since, now, out);
        }
    }

    /// Sends strangers a want that has been a main probe `since` then, while the budget lasts.
    pub(super) fn ask_strangers(
        &mut self,
        cid: &Cid,
        since: Instant,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let reserve = if now < since + NEW_FOR { 0 } else { RESERVE };
        if !self.budget.has_more_than(reserve, now) {
            return;
        }

        for peer in self.next_strangers(cid, now < since + SEARCH_HEAD_START, now) {
            if !self.budget.has_more_than(reserve, now) {
                return;
            }
            self.budget.spend(now);
            self.post(peer, cid, now, out);
        }
    }

    /// Returns the strangers to ask. Those that have not been asked are first, by their relation
    /// and then with the newest connection first.
    fn next_strangers(&self, cid: &Cid, is_early: bool, now: Instant) -> Vec<PeerId> {
        let Some(wanted) = self.wants.get(cid) else {
            return Vec::new();
        };

        let mut n_asked = 0;
        let mut candidates = Vec::new();
        for (peer, known) in self.peers.iter().filter(|(_, known)| known.is_stranger()) {
            let request = wanted.requests.get(peer);
            n_asked += usize::from(request.is_some());

            let is_due = match request {
                Some(ask) => ask.state == RequestState::Posted && now >= ask.at + REPEAT_AFTER,
                None => known.requests.len() < MAX_REQUESTS_PER_PEER,
            };
            if is_due {
                let asked_at = request.map(|ask| ask.at);
                candidates.push((asked_at, known.relation, Reverse(known.connected_at), *peer));
            }
        }
        candidates.sort_unstable();

        let mut peers = Vec::new();
        for (_, relation, _, peer) in candidates {
            let early_limit = match relation {
                Relation::Chosen => FIRST_CHOSEN_PEERS,
                _ => FIRST_STRANGERS,
            };
            if !is_early || n_asked + peers.len() < early_limit {
                peers.push(peer);
            }
        }
        peers
    }

    fn post(&mut self, peer: PeerId, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };

        let request = Request {
            want: Want::Have,
            state: RequestState::Posted,
            at: now,
        };
        known.requests.insert(*cid);
        wanted.requests.insert(peer, request);
        wanted.posted_at = Some(now);
        out.push(request.effect(peer, *cid, wanted.number));
    }
}
