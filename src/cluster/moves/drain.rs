//! Drained peers that this one looks after: passes over the pinset, until nothing is left on them.

use std::time::Duration;

use cluster_compat::types::{PeerId, Pin, PinQuery, PinType};
use futures::StreamExt as _;
use tokio::time::Instant;
use tracing::{info, warn};

use super::super::Cluster;
use super::super::members::ANSWER_LIMIT;
use super::plan::MoveRequest;
use super::window::{End, Entry};
use super::{MAX_PENDING, lock};
use crate::rpc;
use crate::store::orders::Drain;
use crate::wire::moves::{DrainOrder, encode_order};

/// Longest time without a pass over the pinset.
const PASS_EVERY: Duration = Duration::from_secs(3600);

/// Longest pause before a pass that a new pin has requested.
const MAX_PASS_PAUSE: Duration = Duration::from_secs(10);

/// Pins of a peer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Count {
    /// Those that can move.
    pub(super) n_pins: u64,
    /// Those that are on every peer.
    pub(super) n_everywhere: u64,
}

impl Cluster {
    pub(super) async fn run_drains(&self) {
        let moves = &self.inner.moves;
        loop {
            self.announce_ends().await;
            let has_no_surplus = self.remove_surplus().await;
            let begun = Instant::now();
            let drains: Vec<Drain> = lock(&moves.kept).values().map(|kept| kept.order.clone()).collect();
            let (mut n_found, mut n_stuck) = (0, 0);
            for drain in &drains {
                if !self.is_handed_over(drain).await {
                    let pass = self.drain_pass(drain).await;
                    n_found += pass.n_found;
                    n_stuck += pass.n_stuck;
                }
            }
            if n_found == 0 {
                // counting takes time in proportion to the pinset: what comes meanwhile is looked at together
                tokio::time::sleep((begun.elapsed() * 4).min(MAX_PASS_PAUSE)).await;
            }
            let pause =
                if n_stuck == 0 && has_no_surplus { PASS_EVERY } else { self.inner.repair.usual_grace() };
            let _ = tokio::time::timeout(pause, moves.drains_changed.notified()).await;
        }
    }

    /// Whether this peer need not look after a drained one any more: the drained peer does so itself, or is no member.
    async fn is_handed_over(&self, drain: &Drain) -> bool {
        let (inner, peer) = (&self.inner, drain.peer);
        if peer == inner.peer {
            return false;
        }
        let is_removed = inner.consensus.can_remove()
            && inner.consensus.peers().await.is_ok_and(|members| !members.contains(&peer));
        let order = DrainOrder { peer, to: drain.to, is_end: false, since: drain.since };
        if !is_removed && self.send_order(peer, &order).await != Taken::Done {
            return false;
        }
        match inner.moves.end_drain(peer).await {
            Ok(()) => {
                info!(target: "cluster", "{peer} looks after its pins itself, or is no member any more")
            }
            Err(cause) => warn!(target: "cluster", "handing over the pins of {peer}: {cause}"),
        }
        true
    }

    /// Whether an order still stands as it was.
    fn stands(&self, drain: &Drain) -> bool {
        lock(&self.inner.moves.kept).get(&drain.peer).is_some_and(|kept| kept.order == *drain)
    }

    /// One pass: moves the pins of a peer to others.
    async fn drain_pass(&self, drain: &Drain) -> Pass {
        let (moves, begun) = (&self.inner.moves, Instant::now());
        // those that are everywhere may be all pins: they are not counted for each pass
        let counted = moves.everywhere(&drain.peer).filter(|(at, _)| at.elapsed() < PASS_EVERY);
        let count = match counted {
            Some((_, n_everywhere)) => {
                self.count_on(&drain.peer).await.map(|n_pins| Count { n_pins, n_everywhere })
            }
            None => self.count_pins(&drain.peer).await,
        };
        let count = match count {
            Ok(count) => count,
            Err(cause) => {
                warn!(target: "cluster", "counting the pins of {}: {cause}", drain.peer);
                return Pass { n_found: 0, n_stuck: 1 };
            }
        };
        let mut is_news = false;
        moves.note(&drain.peer, |progress| {
            is_news = progress.left.is_none_or(|left| left < count.n_pins);
            (progress.left, progress.everywhere) = (Some(count.n_pins), count.n_everywhere);
            if counted.is_none() {
                progress.everywhere_at = Some(begun);
            }
            if count.n_pins == 0 {
                (progress.stuck, progress.reason) = (0, String::new());
            }
        });
        self.report_drains();
        if count.n_pins == 0 {
            return Pass::default();
        }
        if is_news {
            info!(target: "cluster", "{} pins are to move out of {}", count.n_pins, drain.peer);
        }
        let (mut window, mut stuck) = (Vec::new(), Stuck::default());
        let mut pages = self.inner.consensus.pinset().pages_of(allocated_to(drain.peer));
        while let Some(page) = pages.next().await {
            let page = match page {
                Ok(page) => page,
                Err(cause) => {
                    warn!(target: "cluster", "moving the pins of {}: {cause}", drain.peer);
                    break;
                }
            };
            for pin in page.iter().filter(|pin| is_on(pin, &drain.peer)) {
                window.push(Entry::new(pin.cid, MoveRequest::Leave { from: drain.peer, to: drain.to }));
                while window.len() >= MAX_PENDING && self.stands(drain) {
                    self.move_on(drain, &mut window, &mut stuck).await;
                }
            }
            if !self.stands(drain) {
                break;
            }
        }
        while !window.is_empty() && self.stands(drain) {
            self.move_on(drain, &mut window, &mut stuck).await;
        }
        let pass = Pass { n_found: count.n_pins, n_stuck: stuck.n };
        moves.note(&drain.peer, |progress| (progress.stuck, progress.reason) = (stuck.n, stuck.reason));
        self.report_drains();
        pass
    }

    async fn move_on(&self, drain: &Drain, window: &mut Vec<Entry>, stuck: &mut Stuck) {
        for (_, end) in self.advance(window).await {
            if let End::Stuck(reason) = end {
                stuck.n += 1;
                stuck.reason = reason;
                let seen = stuck.clone();
                self.inner.moves.note(&drain.peer, |progress| {
                    (progress.stuck, progress.reason) = (progress.stuck.max(seen.n), seen.reason);
                });
            } else {
                self.inner.moves.note(&drain.peer, |progress| {
                    progress.left = progress.left.map(|left| left.saturating_sub(1));
                });
            }
        }
    }

    /// Counts the pins that are on a peer and can move, by the index.
    async fn count_on(&self, peer: &PeerId) -> Result<u64, crate::state::Error> {
        let mut n_pins = 0;
        let mut pages = self.inner.consensus.pinset().pages_of(allocated_to(*peer));
        while let Some(page) = pages.next().await {
            n_pins += page?.iter().filter(|pin| is_on(pin, peer)).count() as u64;
        }
        Ok(n_pins)
    }

    /// Counts the pins that are on a peer, those that are everywhere too.
    pub(super) async fn count_pins(&self, peer: &PeerId) -> Result<Count, crate::state::Error> {
        let mut count = Count::default();
        let mut pages = self.inner.consensus.pinset().pages();
        while let Some(page) = pages.next().await {
            for pin in page? {
                count.n_pins += u64::from(is_on(&pin, peer));
                count.n_everywhere += u64::from(pin.is_pin_everywhere() && pin.pin_type != PinType::Meta);
            }
        }
        Ok(count)
    }

    /// Asks a member to look after a drained peer, or to end that.
    pub(super) async fn send_order(&self, member: PeerId, order: &DrainOrder) -> Taken {
        if !self.inner.repair.works(&member) {
            return Taken::Silent;
        }
        match self.ask(member, rpc::Call::Drain, &encode_order(order), Some(ANSWER_LIMIT)).await {
            Ok(_) => Taken::Done,
            Err(rpc::Error::Method(cause)) => Taken::Refused(cause),
            Err(rpc::Error::Server(_) | rpc::Error::Authorization(_)) => Taken::Foreign,
            Err(_) => Taken::Silent,
        }
    }
}

/// What a member does with a [`DrainOrder`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Taken {
    /// It obeys.
    Done,
    /// It does not, with the reason.
    Refused(String),
    /// It is an original, which does not know the call, or does not trust this peer.
    Foreign,
    /// It is away, or did not answer.
    Silent,
}

/// What a pass has found on a peer, and what of it could not move.
#[derive(Debug, Default)]
struct Pass {
    n_found: u64,
    n_stuck: u64,
}

/// Pins that cannot move.
#[derive(Debug, Clone, Default)]
struct Stuck {
    n: u64,
    reason: String,
}

/// Finds the pins of a peer.
pub(super) fn allocated_to(peer: PeerId) -> PinQuery {
    PinQuery { peer: Some(peer), ..PinQuery::default() }
}

/// Whether a pin has a copy on a peer that can move.
pub(super) fn is_on(pin: &Pin, peer: &PeerId) -> bool {
    pin.options.replication_factor_max >= 0
        && !matches!(pin.pin_type, PinType::Meta | PinType::Bad)
        && pin.allocations.iter().flatten().any(|allocated| allocated == peer)
}
