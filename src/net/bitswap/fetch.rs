//! Bitswap request scheduling: decides which peers are asked for the blocks that this peer wants.
//!
//! This is a pure state machine. The time is an argument, and messages are returned as ordered [`Effect`]s.
//!
//! A block is first requested from one peer: a likely provider, or else the peer that sent the last block. If that peer
//! lacks the block or is slow, the want is broadcast to all peers. Peers that respond with HAVE are then asked for the
//! block one at a time. The broadcast is repeated while the block is wanted, because a peer may have dropped the want
//! or obtained the block since.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::time::{Duration, Instant};

use cluster_compat::types::{Cid, PeerId};
use wire::bitswap_pb::Want;

/// Maximum outstanding requests to one peer. Go peers keep a wantlist of the same size for each peer.
pub(super) const MAX_ASKS_PER_PEER: usize = 1024;

/// Delay before a want is broadcast, during which only the first peer is asked: a few intercontinental round trips.
const HEAD_START: Duration = Duration::from_millis(400);

/// Time after which a peer that has not responded to a block request is treated as not having the block.
const ASK_TIMEOUT: Duration = Duration::from_secs(5);

/// Block request timeout if another peer has sent HAVE. It is also the interval between timer checks of a want.
const PATIENCE: Duration = Duration::from_secs(1);

/// Interval between rebroadcasts of a want. Each rebroadcast costs one wantlist entry per peer.
const REPEAT_EVERY: Duration = Duration::from_secs(15);

/// Maximum number of likely providers of one block. Further ones are treated like any other peer.
const MAX_LIKELY: usize = 16;

/// Number of finished wants to remember, at 16 bytes each. It far exceeds the number of late blocks of any peer.
const MAX_ENDED: usize = 1 << 16;

/// An action that the bitswap worker must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Effect {
    /// Send a want to a peer.
    Ask { peer: PeerId, cid: Cid, want: Want, priority: i32 },
    /// Send a CANCEL to a peer.
    Cancel { peer: PeerId, cid: Cid },
    /// Remove the want from the outbox of the peer that sent the block. That peer needs no CANCEL.
    Forget { peer: PeerId, cid: Cid },
    /// Report that every connected peer has responded with DONT_HAVE, or that no peer is connected.
    Missing { cid: Cid },
}

/// The blocks that this peer wants, and the state of the requests for them.
#[derive(Debug, Default)]
pub(super) struct Wants {
    wants: HashMap<Cid, Wanted>,
    peers: HashMap<PeerId, Peer>,
    timers: BTreeSet<(Instant, Cid)>,
    n_wants: u64,
    /// The peer that sent the last block.
    giver: Option<PeerId>,
    ended: Ended,
}

/// Hashes of the CIDs of recently finished wants, used to tell late blocks from unsolicited blocks.
#[derive(Debug, Default)]
struct Ended {
    hasher: RandomState,
    known: HashSet<u64>,
    order: VecDeque<u64>,
}

impl Ended {
    fn add(&mut self, cid: &Cid) {
        let hash = self.hasher.hash_one(cid);
        if !self.known.insert(hash) {
            return;
        }
        self.order.push_back(hash);
        if self.order.len() > MAX_ENDED
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

#[derive(Debug)]
struct Wanted {
    likely: Vec<PeerId>,
    /// Sequence number of the want. Older wants have lower numbers.
    number: u64,
    asks: HashMap<PeerId, Ask>,
    is_wide: bool,
    /// Whether [`Effect::Missing`] was emitted in the current broadcast round.
    is_missing: bool,
    look_at: Instant,
    repeat_at: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Ask {
    want: Want,
    state: AskState,
    at: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AskState {
    /// The peer has not responded yet.
    Open,
    /// The request timed out, but a late response is still accepted.
    Late,
    /// The peer responded with HAVE.
    Has,
    /// The peer responded with DONT_HAVE. The number is the request's key in [`Peer::idle`].
    HasNot(u64),
}

#[derive(Debug, Default)]
struct Peer {
    asks: HashSet<Cid>,
    /// Requests that got a DONT_HAVE, oldest first. They are evicted if the peer's request limit is reached.
    idle: BTreeMap<u64, Cid>,
    /// Requests that wait until the peer is below its request limit.
    backlog: BTreeMap<u64, Cid>,
    n_idle: u64,
    /// Whether the last request to this peer timed out. If so, other peers are asked first.
    is_silent: bool,
}

impl Wants {
    /// Returns the time at which [`Wants::look`] must be called next.
    pub(super) fn next_look(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Starts to fetch a block. If the block is already wanted, only adds the `likely` providers.
    pub(super) fn wanted(&mut self, cid: Cid, likely: &[PeerId], now: Instant, out: &mut Vec<Effect>) {
        if let Some(wanted) = self.wants.get_mut(&cid) {
            for peer in likely {
                if wanted.likely.len() < MAX_LIKELY && !wanted.likely.contains(peer) {
                    wanted.likely.push(*peer);
                }
            }
            return;
        }
        let wanted = Wanted {
            likely: likely.iter().take(MAX_LIKELY).copied().collect(),
            number: self.n_wants,
            asks: HashMap::new(),
            is_wide: false,
            is_missing: false,
            look_at: now + HEAD_START,
            repeat_at: now + REPEAT_EVERY,
        };
        self.n_wants += 1;
        self.timers.insert((wanted.look_at, cid));
        self.wants.insert(cid, wanted);
        self.begin(&cid, now, out);
    }

    /// Stops fetching a block and cancels its outstanding requests.
    pub(super) fn given_up(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        self.end(cid, None, now, out);
    }

    /// Handles a block received from `peer`. Returns whether the block was wanted.
    pub(super) fn received(&mut self, peer: PeerId, cid: &Cid, now: Instant, out: &mut Vec<Effect>) -> bool {
        if !self.wants.contains_key(cid) {
            return false;
        }
        self.giver = Some(peer);
        if let Some(known) = self.peers.get_mut(&peer) {
            known.is_silent = false;
        }
        self.end(cid, Some(peer), now, out);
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
        let Some(wanted) = self.wants.get_mut(cid) else { return };
        let Some(ask) = wanted.asks.get_mut(&peer) else { return };
        let Some(known) = self.peers.get_mut(&peer) else { return };
        known.is_silent = false;
        if let AskState::HasNot(number) = ask.state {
            known.idle.remove(&number);
        }
        if has {
            ask.state = AskState::Has;
        } else {
            ask.state = AskState::HasNot(known.n_idle);
            known.idle.insert(known.n_idle, *cid);
            known.n_idle += 1;
        }
        self.go_on(cid, now, out);
        if !has {
            self.advance(peer, now, out);
            self.check_missing(cid, out);
        }
    }

    /// Whether a block is wanted now or was wanted recently.
    pub(super) fn was_wanted(&self, cid: &Cid) -> bool {
        self.wants.contains_key(cid) || self.ended.known.contains(&self.ended.hasher.hash_one(cid))
    }

    /// Emits [`Effect::Missing`] if all peers responded with DONT_HAVE, at most once per broadcast round.
    fn check_missing(&mut self, cid: &Cid, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get_mut(cid) else { return };
        let is_denied = |ask: &Ask| matches!(ask.state, AskState::HasNot(_));
        let is_missing = wanted.asks.len() >= self.peers.len() && wanted.asks.values().all(is_denied);
        if is_missing && !wanted.is_missing {
            wanted.is_missing = true;
            out.push(Effect::Missing { cid: *cid });
        }
    }

    /// Adds a peer, and sends it the wants that are being broadcast or have no outstanding request.
    pub(super) fn peer_up(&mut self, peer: PeerId, now: Instant, out: &mut Vec<Effect>) {
        if self.peers.contains_key(&peer) {
            return;
        }
        self.peers.insert(peer, Peer::default());
        let mut waiting: Vec<(u64, Cid)> = self
            .wants
            .iter()
            .filter(|(_, wanted)| wanted.is_wide || wanted.asks.is_empty())
            .map(|(cid, wanted)| (wanted.number, *cid))
            .collect();
        waiting.sort_unstable_by_key(|(number, _)| *number);
        for (_, cid) in waiting {
            self.ask(peer, &cid, now, out);
        }
    }

    /// Removes a disconnected peer and reschedules the requests that were sent to it.
    pub(super) fn peer_down(&mut self, peer: &PeerId, now: Instant, out: &mut Vec<Effect>) {
        let Some(gone) = self.peers.remove(peer) else { return };
        if self.giver == Some(*peer) {
            self.giver = None;
        }
        for cid in gone.asks {
            if let Some(wanted) = self.wants.get_mut(&cid) {
                wanted.asks.remove(peer);
                self.go_on(&cid, now, out);
            }
        }
    }

    /// Advances all wants whose timer has expired.
    pub(super) fn look(&mut self, now: Instant, out: &mut Vec<Effect>) {
        while let Some((at, cid)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.pop_first();
            let Some(wanted) = self.wants.get_mut(&cid) else { continue };
            wanted.look_at = now + PATIENCE;
            self.timers.insert((wanted.look_at, cid));
            for (peer, ask) in &mut wanted.asks {
                let is_unanswered = match ask.state {
                    AskState::Open => true,
                    // The peer sent HAVE, but has not delivered the requested block.
                    AskState::Has => ask.want == Want::Block,
                    AskState::Late | AskState::HasNot(_) => false,
                };
                if is_unanswered && now >= ask.at + ASK_TIMEOUT {
                    ask.state = AskState::Late;
                    if let Some(known) = self.peers.get_mut(peer) {
                        known.is_silent = true;
                    }
                }
            }
            if !wanted.is_wide {
                self.widen(&cid, now, out);
            } else if now >= wanted.repeat_at {
                wanted.repeat_at = now + REPEAT_EVERY;
                wanted.is_missing = false;
                self.repeat(&cid, now, out);
            } else {
                self.go_on(&cid, now, out);
            }
        }
    }

    /// Sends the first request to the preferred peer, or broadcasts the want if no peer is preferred.
    fn begin(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid) else { return };
        let answers = |peer: &&PeerId| self.peers.get(*peer).is_some_and(|known| !known.is_silent);
        match wanted.likely.iter().chain(&self.giver).find(answers).copied() {
            Some(peer) => self.ask_for(peer, cid, Want::Block, now, out),
            None => self.widen(cid, now, out),
        }
    }

    /// Sends the want to all peers that have not been asked yet.
    fn widen(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get_mut(cid) else { return };
        // If no peer is connected, the first peer that connects is asked for the block.
        wanted.is_wide = !self.peers.is_empty();
        let mut others: Vec<PeerId> =
            self.peers.keys().filter(|peer| !wanted.asks.contains_key(*peer)).copied().collect();
        others.sort_unstable();
        for peer in others {
            self.ask(peer, cid, now, out);
        }
        self.check_missing(cid, out);
    }

    /// Sends the want to all peers again, regardless of their earlier responses.
    fn repeat(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let mut peers: Vec<PeerId> = self.peers.keys().copied().collect();
        peers.sort_unstable();
        for peer in peers {
            let want = self.wants.get(cid).and_then(|wanted| wanted.asks.get(&peer)).map(|ask| ask.want);
            match want {
                Some(want) => self.ask_for(peer, cid, want, now, out),
                None => self.ask(peer, cid, now, out),
            }
        }
    }

    /// Sends WANT_BLOCK to a likely provider or the first peer asked, and WANT_HAVE to any other peer.
    fn ask(&mut self, peer: PeerId, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid) else { return };
        let is_first = wanted.asks.is_empty() && !wanted.is_wide;
        let want = if is_first || wanted.likely.contains(&peer) { Want::Block } else { Want::Have };
        self.ask_for(peer, cid, want, now, out);
    }

    fn ask_for(&mut self, peer: PeerId, cid: &Cid, want: Want, now: Instant, out: &mut Vec<Effect>) {
        let Some(known) = self.peers.get_mut(&peer) else { return };
        let Some(number) = self.wants.get(cid).map(|wanted| wanted.number) else { return };
        if !known.asks.contains(cid) && known.asks.len() >= MAX_ASKS_PER_PEER {
            let Some((_, other)) = known.idle.pop_first() else {
                known.backlog.insert(number, *cid);
                return;
            };
            // The next rebroadcast restores the evicted request.
            known.asks.remove(&other);
            if let Some(wanted) = self.wants.get_mut(&other) {
                wanted.asks.remove(&peer);
            }
            out.push(Effect::Cancel { peer, cid: other });
        }
        known.asks.insert(*cid);
        let Some(wanted) = self.wants.get_mut(cid) else { return };
        let ask = Ask { want, state: AskState::Open, at: now };
        if let Some(Ask { state: AskState::HasNot(place), .. }) = wanted.asks.insert(peer, ask) {
            known.idle.remove(&place);
        }
        // As in the Go implementation, priorities count down from the maximum.
        let priority = i32::MAX - i32::try_from(number % (1 << 30)).unwrap_or(0);
        out.push(Effect::Ask { peer, cid: *cid, want, priority });
    }

    /// Unless a block request is in flight, asks the next peer that sent HAVE, or else broadcasts the want.
    fn go_on(&mut self, cid: &Cid, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.get(cid) else { return };
        let has = |ask: &Ask| ask.want == Want::Have && ask.state == AskState::Has;
        let next = wanted.asks.iter().filter(|(_, ask)| has(ask)).min_by_key(|(peer, ask)| (ask.at, **peer));
        let patience = if next.is_some() { PATIENCE } else { ASK_TIMEOUT };
        let is_running = |ask: &Ask| {
            let may_answer = matches!(ask.state, AskState::Open | AskState::Has);
            ask.want == Want::Block && may_answer && now < ask.at + patience
        };
        if wanted.asks.values().any(is_running) {
            return;
        }
        if let Some((peer, _)) = next {
            self.ask_for(*peer, cid, Want::Block, now, out);
        } else if !wanted.is_wide {
            self.widen(cid, now, out);
        }
    }

    /// Sends requests from a peer's backlog while the peer's request limit allows it.
    fn advance(&mut self, peer: PeerId, now: Instant, out: &mut Vec<Effect>) {
        while let Some(known) = self.peers.get_mut(&peer)
            && (known.asks.len() < MAX_ASKS_PER_PEER || !known.idle.is_empty())
            && let Some((_, cid)) = known.backlog.pop_first()
        {
            self.ask(peer, &cid, now, out);
        }
    }

    fn end(&mut self, cid: &Cid, giver: Option<PeerId>, now: Instant, out: &mut Vec<Effect>) {
        let Some(wanted) = self.wants.remove(cid) else { return };
        self.ended.add(cid);
        self.timers.remove(&(wanted.look_at, *cid));
        let mut asks: Vec<(PeerId, Ask)> = wanted.asks.into_iter().collect();
        asks.sort_unstable_by_key(|(peer, _)| *peer);
        for (peer, ask) in &asks {
            let Some(known) = self.peers.get_mut(peer) else { continue };
            known.asks.remove(cid);
            if let AskState::HasNot(place) = ask.state {
                known.idle.remove(&place);
            }
            out.push(if giver == Some(*peer) {
                Effect::Forget { peer: *peer, cid: *cid }
            } else {
                Effect::Cancel { peer: *peer, cid: *cid }
            });
        }
        for known in self.peers.values_mut() {
            known.backlog.remove(&wanted.number);
        }
        for (peer, _) in asks {
            self.advance(peer, now, out);
        }
    }
}

#[cfg(test)]
mod tests;
