//! Bitswap request scheduling: decides which peers are asked for the blocks that this peer wants.
//!
//! This is a pure state machine. The time is an argument, and messages are returned as ordered
//! [`Effect`]s.
//!
//! A block is first requested from one peer: a likely provider, or else the peer that sent the last
//! block. If that peer lacks the block, the other likely providers follow. If they all lack it, or
//! one is slow, the want goes to the peers that `broadcast` selects. A peer is not slow as long as
//! it delivers the blocks that were requested earlier. Peers that respond with HAVE are then asked
//! for the block one at a time.
//!
//! A want may be limited to certain peers. No other peer is then sent anything about it.

mod broadcast;
mod strangers;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use cluster_types::{Cid, PeerId};
use wire::bitswap_pb::Want;

use self::broadcast::Session;
use self::strangers::Budget;
use super::SessionId;
use super::relations::Relation;

/// Maximum number of outstanding requests to one peer. Go peers store the same number of wants for
/// each peer.
pub(super) const MAX_REQUESTS_PER_PEER: usize = 1024;

/// How long to wait for the first peer that was asked for a block, before asking others. It
/// allows for a few intercontinental round trips.
const HEAD_START: Duration = Duration::from_millis(400);

/// Time after which a peer that has not responded to a block request is treated as not having the
/// block.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for a requested block before asking another peer that has sent HAVE. It is also
/// the interval at which each want is checked for timeouts.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between rebroadcasts of a want.
const REBROADCAST_EVERY: Duration = Duration::from_secs(15);

/// Maximum number of peers that are treated as likely providers of one block, and so are asked
/// first.
const MAX_LIKELY: usize = 16;

/// An action that the bitswap worker must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    /// Send a want to a peer.
    Request {
        peer: PeerId,
        cid: Cid,
        terms: Terms,
    },
    /// Send a CANCEL to a peer.
    Cancel { peer: PeerId, cid: Cid },
    /// Remove the want from the outbox of the peer that sent the block. That peer needs no CANCEL.
    Forget { peer: PeerId, cid: Cid },
    /// Report that every recipient of a broadcast has responded with DONT_HAVE, or that it has none.
    Missing { cid: Cid },
}

/// How a peer is asked for a block.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Terms {
    pub(super) want: Want,
    pub(super) priority: i32,
    pub(super) wants_dont_have: bool,
}

/// The blocks that this peer wants, and the state of the requests for them.
#[derive(Debug, Default)]
pub(super) struct Wants {
    wants: HashMap<Cid, WantState>,
    peers: HashMap<PeerId, Peer>,
    timers: BTreeSet<(Instant, Cid)>,
    n_wants: u64,
    /// The peer that sent the last block.
    last_sender: Option<PeerId>,
    sessions: HashMap<SessionId, Session>,
    /// When the probes are reviewed next, if there is a session.
    probe_at: Option<Instant>,
    budget: Budget,
    /// The providers that are not connected yet, each with its block.
    awaited_providers: VecDeque<(PeerId, Cid)>,
}

#[derive(Debug)]
struct WantState {
    /// The session that has asked for the block last.
    session: SessionId,
    likely: Vec<PeerId>,
    /// The only peers that may be asked, or `None` for all.
    only: Option<BTreeSet<PeerId>>,
    /// Sequence number of the want. Older wants have lower numbers.
    number: u64,
    requests: HashMap<PeerId, Request>,
    is_broadcast: bool,
    /// Whether [`Effect::Missing`] has been emitted since the want was last broadcast.
    is_missing: bool,
    check_at: Instant,
    rebroadcast_at: Instant,
    n_rebroadcasts: u64,
    /// When a stranger was last asked.
    posted_at: Option<Instant>,
}

impl WantState {
    fn allows(&self, peer: &PeerId) -> bool {
        self.only.as_ref().is_none_or(|only| only.contains(peer))
    }

    /// Whether a peer that was asked for the block is still delivering those wanted earlier.
    fn is_queued(&self, peers: &HashMap<PeerId, Peer>, now: Instant) -> bool {
        self.requests.iter().any(|(peer, ask)| {
            let awaits_block = ask.want == Want::Block && ask.state == RequestState::Open;
            awaits_block
                && peers
                    .get(peer)
                    .is_some_and(|known| known.is_busy_before(self.number, now))
        })
    }

    /// Marks the requests that have timed out as late, and their peers as silent.
    fn expire_requests(&mut self, peers: &mut HashMap<PeerId, Peer>, now: Instant) {
        for (peer, ask) in &mut self.requests {
            let is_unanswered = match ask.state {
                RequestState::Open => true,
                // The peer sent HAVE, but has not delivered the requested block.
                RequestState::Have => ask.want == Want::Block,
                RequestState::Late | RequestState::Posted | RequestState::DontHave(_) => false,
            };

            if is_unanswered && now >= ask.at + REQUEST_TIMEOUT {
                ask.state = RequestState::Late;
                if let Some(known) = peers.get_mut(peer) {
                    known.is_silent = true;
                }
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Request {
    want: Want,
    state: RequestState,
    at: Instant,
}

impl Request {
    /// Returns the effect that sends this request for the want with this number.
    fn effect(self, peer: PeerId, cid: Cid, number: u64) -> Effect {
        let terms = Terms {
            want: self.want,
            // Older wants get higher priorities, counting down as in the Go implementation.
            priority: i32::MAX - i32::try_from(number % (1 << 30)).unwrap_or(0),
            wants_dont_have: self.state != RequestState::Posted,
        };
        Effect::Request { peer, cid, terms }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestState {
    /// The peer was asked to respond only if it has the block.
    Posted,
    /// The peer has not responded to the block request yet.
    Open,
    /// The request timed out, but a late response is still accepted.
    Late,
    /// The peer responded with HAVE.
    Have,
    /// The peer responded with DONT_HAVE. The number is the request's key in [`Peer::denied`].
    DontHave(u64),
}

impl RequestState {
    /// Whether the peer is taken not to have the block.
    const fn is_negative(self) -> bool {
        matches!(self, Self::Posted | Self::DontHave(_))
    }
}

#[derive(Debug, Default)]
struct Peer {
    relation: Relation,
    connected_at: Option<Instant>,
    /// Whether the peer has had a wanted block, or was named as a provider of one.
    is_promising: bool,
    requests: HashSet<Cid>,
    /// Requests that got a DONT_HAVE, oldest first. They are cancelled to free slots if the peer
    /// reaches its limit of outstanding requests.
    denied: BTreeMap<u64, Cid>,
    /// Requests that wait until the peer is below its request limit.
    backlog: BTreeMap<u64, Cid>,
    n_denied: u64,
    /// Whether the last request to this peer timed out. If so, other peers are asked first.
    is_silent: bool,
    /// When the peer last delivered a block, and the sequence number of that want.
    last_delivery: Option<(Instant, u64)>,
}

impl Peer {
    fn is_stranger(&self) -> bool {
        !self.is_promising && self.relation > Relation::Local
    }

    /// Frees the slot of the request `ask` for a block.
    fn remove_request(&mut self, cid: &Cid, ask: Request) {
        self.requests.remove(cid);
        if let RequestState::DontHave(place) = ask.state {
            self.denied.remove(&place);
        }
    }

    /// Whether the peer is still delivering the blocks that were wanted before the want with this
    /// number.
    fn is_busy_before(&self, number: u64, now: Instant) -> bool {
        self.last_delivery
            .is_some_and(|(at, delivered)| delivered < number && now < at + FAILOVER_TIMEOUT)
    }
}

impl Wants {
    /// Returns the time at which [`Wants::on_timer`] must be called next.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let check_at = self.timers.first().map(|(at, _)| *at);
        check_at.into_iter().chain(self.probe_at).min()
    }

    /// Starts to fetch a block. If the block is already wanted, adds the `likely` providers and
    /// replaces the session and the limit `only`.
    pub(super) fn wanted(
        &mut self,
        cid: Cid,
        session: SessionId,
        likely: &[PeerId],
        only: Option<BTreeSet<PeerId>>,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        self.leave_session(&cid);
        if let Some(wanted) = self.wants.get_mut(&cid) {
            wanted.session = session;
            for peer in likely {
                if wanted.likely.len() < MAX_LIKELY && !wanted.likely.contains(peer) {
                    wanted.likely.push(*peer);
                }
            }

            let is_broadcast = wanted.is_broadcast;
            self.limit(&cid, only, now, out);
            if is_broadcast {
                self.broadcast(&cid, now, out);
            }
            return;
        }

        let wanted = WantState {
            session,
            only,
            likely: likely.iter().take(MAX_LIKELY).copied().collect(),
            number: self.n_wants,
            requests: HashMap::new(),
            is_broadcast: false,
            is_missing: false,
            check_at: now + HEAD_START,
            rebroadcast_at: now + REBROADCAST_EVERY,
            n_rebroadcasts: 0,
            posted_at: None,
        };

        self.n_wants += 1;
        self.timers.insert((wanted.check_at, cid));
        self.wants.insert(cid, wanted);
        self.ask_preferred(&cid, now, out);
    }

    /// Changes the peers that may be asked for a block, and cancels the requests to all others.
    pub(super) fn limit(
        &mut self,
        cid: &Cid,
        only: Option<BTreeSet<PeerId>>,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let Some(wanted) = self.wants.get_mut(cid).filter(|wanted| wanted.only != only) else {
            return;
        };

        wanted.only = only;
        wanted.is_missing = false;

        let excluded: BTreeSet<PeerId> = wanted
            .requests
            .keys()
            .filter(|peer| !wanted.allows(peer))
            .copied()
            .collect();
        for peer in &excluded {
            let (Some(ask), Some(known)) = (wanted.requests.remove(peer), self.peers.get_mut(peer))
            else {
                continue;
            };
            known.remove_request(cid, ask);
            out.push(Effect::Cancel {
                peer: *peer,
                cid: *cid,
            });
        }

        let is_broadcast = wanted.is_broadcast;
        self.leave_session(cid);
        if is_broadcast {
            self.broadcast(cid, now, out);
        }
        self.advance_want(cid, now, out);
        for peer in excluded {
            self.drain_backlog(peer, now, out);
        }
    }

    /// Stops fetching a block and cancels its outstanding requests.
    pub(super) fn cancelled(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        self.end(cid, None, now, out);
    }

    /// Handles a block received from `peer`. Returns whether the block was wanted.
    pub(super) fn received(
        &mut self,
        peer: PeerId,
        cid: &Cid,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> bool {
        let Some(wanted) = self.wants.get(cid) else {
            return false;
        };

        self.last_sender = Some(peer);
        if let Some(known) = self.peers.get_mut(&peer) {
            known.is_silent = false;
            known.last_delivery = Some((now, wanted.number));
        }

        let session = wanted.session;
        self.end(cid, Some(peer), now, out);
        self.follow_sender(peer, session, now, out);
        self.mark_promising(peer, now, out);
        true
    }

    /// Handles a HAVE or DONT_HAVE response.
    pub(super) fn on_presence(
        &mut self,
        peer: PeerId,
        cid: &Cid,
        has: bool,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };
        let Some(ask) = wanted.requests.get_mut(&peer) else {
            return;
        };
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };

        known.is_silent = false;
        if let RequestState::DontHave(number) = ask.state {
            known.denied.remove(&number);
        }
        if has {
            ask.state = RequestState::Have;
        } else {
            ask.state = RequestState::DontHave(known.n_denied);
            known.denied.insert(known.n_denied, *cid);
            known.n_denied += 1;
        }

        self.advance_want(cid, now, out);
        if has {
            self.mark_promising(peer, now, out);
        } else {
            self.drain_backlog(peer, now, out);
            self.check_missing(cid, out);
        }
    }

    /// Emits [`Effect::Missing`] if no recipient has the block, at most once per broadcast of the
    /// want.
    fn check_missing(&mut self, cid: &Cid, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid).filter(|wanted| !wanted.is_missing) else {
            return;
        };

        let is_missing = wanted.requests.values().all(|ask| ask.state.is_negative())
            && !self
                .peers
                .keys()
                .any(|peer| self.is_unasked(peer, cid, wanted));
        if is_missing && let Some(wanted) = self.wants.get_mut(cid) {
            wanted.is_missing = true;
            out.push(Effect::Missing { cid: *cid });
        }
    }

    /// Adds a peer or changes its relation, and sends it the wants that are now meant for it.
    pub(super) fn peer_up(
        &mut self,
        peer: PeerId,
        relation: Relation,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let known = self.peers.entry(peer).or_default();
        if known.connected_at.is_some() && known.relation == relation {
            return;
        }
        known.connected_at.get_or_insert(now);
        known.relation = relation;

        let (provided, others): (VecDeque<_>, _) = std::mem::take(&mut self.awaited_providers)
            .into_iter()
            .partition(|(provider, _)| *provider == peer);
        self.awaited_providers = others;
        for (_, cid) in provided {
            self.on_provider(peer, cid, now, out);
        }

        self.catch_up(peer, now, out);
    }

    /// Removes a disconnected peer and reschedules the requests that were sent to it.
    pub(super) fn peer_down(&mut self, peer: &PeerId, now: Instant, out: &mut Vec<Effect>) {
        let Some(removed) = self.peers.remove(peer) else {
            return;
        };

        if self.last_sender == Some(*peer) {
            self.last_sender = None;
        }

        for cid in removed.requests {
            if let Some(wanted) = self.wants.get_mut(&cid) {
                wanted.requests.remove(peer);
                self.advance_want(&cid, now, out);
                self.check_missing(&cid, out);
            }
        }
    }

    /// Handles the request timeouts and rebroadcasts that are due.
    pub(super) fn on_timer(&mut self, now: Instant, out: &mut Vec<Effect>) {
        while let Some((at, cid)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            let Some(wanted) = self.wants.get_mut(&cid) else {
                continue;
            };
            wanted.check_at = now + FAILOVER_TIMEOUT;
            self.timers.insert((wanted.check_at, cid));

            if wanted.is_queued(&self.peers, now) {
                continue;
            }
            wanted.expire_requests(&mut self.peers, now);

            if !wanted.is_broadcast {
                self.broadcast(&cid, now, out);
            } else if now >= wanted.rebroadcast_at {
                wanted.rebroadcast_at = now + REBROADCAST_EVERY;
                wanted.is_missing = false;
                self.rebroadcast(&cid, now, out);
            } else {
                self.advance_want(&cid, now, out);
            }
        }

        if self.probe_at.is_some_and(|at| at <= now) {
            self.on_probe_timer(now, out);
        }
    }

    /// Requests the block from the next preferred peer, or broadcasts the want if there is none
    /// left.
    fn ask_preferred(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid) else {
            return;
        };

        let can_ask = |peer: &&PeerId| {
            wanted.allows(peer)
                && !wanted.requests.contains_key(*peer)
                && self.peers.get(*peer).is_some_and(|known| !known.is_silent)
        };
        // The sender of the last block is only worth the first request.
        let last_sender = if wanted.requests.is_empty() {
            self.last_sender.as_ref()
        } else {
            None
        };
        let preferred = wanted.likely.iter().chain(last_sender).find(can_ask);

        match preferred.copied() {
            Some(peer) => self.ask_for(peer, cid, Want::Block, now, out),
            None => self.broadcast(cid, now, out),
        }
    }

    /// Asks a peer for a block. Sends WANT_BLOCK if the peer is a likely provider or the first to
    /// be asked, and WANT_HAVE otherwise.
    fn ask(&mut self, peer: PeerId, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid) else {
            return;
        };

        let is_first = wanted.requests.is_empty() && !wanted.is_broadcast;
        let want = if is_first || wanted.likely.contains(&peer) {
            Want::Block
        } else {
            Want::Have
        };
        self.ask_for(peer, cid, want, now, out);
    }

    fn ask_for(
        &mut self,
        peer: PeerId,
        cid: &Cid,
        want: Want,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let Some(known) = self.peers.get_mut(&peer) else {
            return;
        };
        let allowed = self.wants.get(cid).filter(|wanted| wanted.allows(&peer));
        let Some(number) = allowed.map(|wanted| wanted.number) else {
            return;
        };

        if !known.requests.contains(cid) && known.requests.len() >= MAX_REQUESTS_PER_PEER {
            let Some((_, other)) = known.denied.pop_first() else {
                known.backlog.insert(number, *cid);
                return;
            };
            // Cancel the oldest request that got a DONT_HAVE, to free a slot. The next rebroadcast
            // sends it again.
            known.requests.remove(&other);
            if let Some(wanted) = self.wants.get_mut(&other) {
                wanted.requests.remove(&peer);
            }
            out.push(Effect::Cancel { peer, cid: other });
        }

        known.requests.insert(*cid);
        let Some(wanted) = self.wants.get_mut(cid) else {
            return;
        };

        let ask = Request {
            want,
            state: RequestState::Open,
            at: now,
        };
        let replaced = wanted.requests.insert(peer, ask);
        if let Some(replaced) = replaced
            && let RequestState::DontHave(place) = replaced.state
        {
            known.denied.remove(&place);
        }

        out.push(ask.effect(peer, *cid, number));
    }

    /// Continues to fetch a block: requests it from the next peer that sent HAVE, or else asks
    /// further peers. Does nothing while a request for the block is in flight.
    fn advance_want(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid) else {
            return;
        };

        let has = |ask: &Request| ask.want == Want::Have && ask.state == RequestState::Have;
        let next = wanted
            .requests
            .iter()
            .filter(|(_, ask)| has(ask))
            .min_by_key(|(peer, ask)| (ask.at, **peer));

        let timeout = if next.is_some() {
            FAILOVER_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        let is_running = |ask: &Request| {
            let may_answer = matches!(ask.state, RequestState::Open | RequestState::Have);
            ask.want == Want::Block && may_answer && now < ask.at + timeout
        };
        if wanted.requests.values().any(is_running) {
            return;
        }

        if let Some((peer, _)) = next {
            self.ask_for(*peer, cid, Want::Block, now, out);
        } else if !wanted.is_broadcast {
            self.ask_preferred(cid, now, out);
        }
    }

    /// Sends requests from a peer's backlog while the peer's request limit allows it.
    fn drain_backlog(&mut self, peer: PeerId, now: Instant, out: &mut Vec<Effect>) {
        while let Some(known) = self.peers.get_mut(&peer)
            && (known.requests.len() < MAX_REQUESTS_PER_PEER || !known.denied.is_empty())
            && let Some((_, cid)) = known.backlog.pop_first()
        {
            self.ask(peer, &cid, now, out);
        }
    }

    fn end(&mut self, cid: &Cid, last_sender: Option<PeerId>, now: Instant, out: &mut Vec<Effect>) {
        self.leave_session(cid);
        let Some(wanted) = self.wants.remove(cid) else {
            return;
        };

        self.timers.remove(&(wanted.check_at, *cid));

        let mut requests: Vec<(PeerId, Request)> = wanted.requests.into_iter().collect();
        requests.sort_unstable_by_key(|(peer, _)| *peer);
        for &(peer, ask) in &requests {
            let Some(known) = self.peers.get_mut(&peer) else {
                continue;
            };
            known.remove_request(cid, ask);
            if last_sender == Some(peer) {
                out.push(Effect::Forget { peer, cid: *cid });
            } else {
                out.push(Effect::Cancel { peer, cid: *cid });
            }
        }

        for known in self.peers.values_mut() {
            known.backlog.remove(&wanted.number);
        }
        for (peer, _) in requests {
            self.drain_backlog(peer, now, out);
        }
    }
}

#[cfg(test)]
mod stranger_tests;
#[cfg(test)]
mod tests;
