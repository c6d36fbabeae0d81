//! Connection attempts. All callers that want a peer share one attempt.
//!
//! An attempt dials each address once, also one that it learns later. If the known addresses fail
//! or stay silent, it searches the DHTs for others. It fails when no dial and no search is left.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::swarm::{ConnectionId, DialError};
use tokio::sync::oneshot;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::debug;

use super::Worker;
use super::dial::reason;
use crate::peerstore::{MAX_ADDRS_PER_PEER, UNREACHABLE};
use crate::{Cmd, Contact, DialReason, Error, addrs};

/// Time after which the DHTs are searched, although a dial is still running. The old address of a
/// peer that has moved stays silent until the dial times out.
const SEARCH_DELAY: Duration = Duration::from_secs(2);

/// Head start of a running dial over new addresses. Dials do not cancel each other, so callers that
/// name one address each would otherwise open a connection at every one.
const DIAL_HEAD_START: Duration = Duration::from_millis(500);

/// An attempt that has dialled this many addresses starts no further dial.
const MAX_TRIED_ADDRS: usize = 2 * MAX_ADDRS_PER_PEER;

/// Maximum number of times that an attempt restarts because another peer has answered.
const MAX_TAKEN_ADDRS: usize = 8;

type Caller = oneshot::Sender<Result<(), Error>>;

/// The timers of [`DIAL_HEAD_START`], one for each dial.
pub(super) type HeadStarts = FuturesUnordered<BoxFuture<'static, PeerId>>;

/// The state of the connection attempt to one peer.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    /// Addresses that are dialled in addition to those in the peerstore.
    hints: Vec<Multiaddr>,
    tried: HashSet<Multiaddr>,
    /// Addresses at which another peer has answered.
    taken: Vec<Multiaddr>,
    has_dialled: bool,
    has_head_start: bool,
    running: HashSet<ConnectionId>,
    /// Whether the attempt waits for a dial that something else has started, such as libp2p.
    awaits_other_dial: bool,
    search: Search,
    /// The error of the last dial.
    reason: Option<DialReason>,
    callers: Vec<Caller>,
    /// The callers that do not wait for the search. A search itself dials in this way.
    callers_without_search: Vec<Caller>,
}

#[derive(Debug, Default)]
enum Search {
    #[default]
    Unwanted,
    Running {
        /// Cancelled to cut the [`SEARCH_DELAY`] short.
        delay: CancellationToken,
        _stop: DropGuard,
    },
    Over,
}

impl Worker {
    pub(super) fn on_dial(&mut self, contact: Contact, may_search: bool, respond_to: Caller) {
        let peer = contact.peer;
        if peer == *self.swarm.local_peer_id() {
            return respond([respond_to], peer, &Err(DialReason::ToSelf));
        }
        if let Some(reason) = self.ban_of(&peer) {
            return respond([respond_to], peer, &Err(reason));
        }
        if self.swarm.is_connected(&peer) {
            self.bypass_relay(peer);
            return respond([respond_to], peer, &Ok(()));
        }

        let mut attempt = self.attempts.remove(&peer).unwrap_or_default();
        let hints = contact.addrs.into_iter().chain(attempt.hints);
        attempt.hints = addrs::most_useful(hints, MAX_ADDRS_PER_PEER);
        if may_search {
            attempt.callers.push(respond_to);
        } else {
            attempt.callers_without_search.push(respond_to);
        }
        if may_search && matches!(attempt.search, Search::Unwanted) {
            attempt.search = self.start_search(peer);
        }

        self.attempts.insert(peer, attempt);
        self.advance_attempt(peer);
    }

    /// Starts an attempt for which nobody waits, or joins the existing one. Returns whether an
    /// attempt is now in progress.
    pub(super) fn connect(&mut self, peer: PeerId) -> bool {
        if self.ban_of(&peer).is_some() {
            return false;
        }

        self.attempts.entry(peer).or_default();
        self.advance_attempt(peer);
        self.attempts.contains_key(&peer)
    }

    /// Stores and dials the addresses that a DHT server has named, if their peer is wanted.
    pub(super) fn on_located(&mut self, contact: &Contact) {
        if self.attempts.contains_key(&contact.peer) {
            self.network.remember(contact);
            self.advance_attempt(contact.peer);
        }
    }

    pub(super) fn on_head_start_over(&mut self, peer: PeerId) {
        if let Some(attempt) = self.attempts.get_mut(&peer) {
            attempt.has_head_start = false;
            self.advance_attempt(peer);
        }
    }

    pub(super) fn on_searched(&mut self, peer: PeerId) {
        if let Some(attempt) = self.attempts.get_mut(&peer) {
            attempt.search = Search::Over;
            self.advance_attempt(peer);
        }
    }

    pub(super) fn on_dial_failed(
        &mut self,
        peer: Option<PeerId>,
        dial: ConnectionId,
        error: &DialError,
    ) {
        let Some(peer) = peer else {
            debug!(target: "pstoremgr", "cannot connect: {}", reason(error));
            return;
        };
        debug!(target: "pstoremgr", %peer, "cannot connect: {}", reason(error));

        // Another dial has succeeded, or the peer has connected to this one in the meantime.
        if self.swarm.is_connected(&peer) {
            return self.end_attempt(peer, &Ok(()));
        }
        self.drop_if_dead(&peer);

        if let Some(attempt) = self.attempts.get_mut(&peer) {
            attempt.on_failure(dial, error);
            self.advance_attempt(peer);
        }
    }

    /// Reports the result of an attempt to its callers, and to any bootstrap in progress.
    pub(super) fn end_attempt(&mut self, peer: PeerId, result: &Result<(), DialReason>) {
        if let Some(attempt) = self.attempts.remove(&peer) {
            if result.is_err() {
                self.shared.peerstore().set_priority(peer, UNREACHABLE);
            }
            respond(attempt.callers, peer, result);
            respond(attempt.callers_without_search, peer, result);
        }

        let mut was_ours = false;
        for round in &mut self.rounds {
            was_ours |= round.on_ended(&peer, result.is_ok());
        }
        if was_ours {
            self.advance_rounds();
        }
    }

    /// Dials the direct addresses of a peer that is connected only through a relay. The listening
    /// port is left to hole punching.
    fn bypass_relay(&mut self, peer: PeerId) {
        let is_bypassing = self.bypasses.values().any(|other| *other == peer);
        if is_bypassing || self.shared.streams.has_direct_link(&peer) {
            return;
        }

        let mut known = self.shared.peerstore().addrs(&peer, Instant::now());
        known.retain(addrs::is_direct);
        let options = DialOpts::peer_id(peer)
            .condition(PeerCondition::Always)
            .addresses(known)
            .allocate_new_port()
            .build();

        let dial = options.connection_id();
        // This fails if no direct address is known. The relayed connection then stays in use.
        if self.swarm.dial(options).is_ok() {
            self.bypasses.insert(dial, peer);
        }
    }

    fn advance_attempt(&mut self, peer: PeerId) {
        self.dial_untried(peer);
        let Some(attempt) = self.attempts.get_mut(&peer) else {
            return;
        };
        if attempt.awaits_other_dial || !attempt.running.is_empty() {
            return;
        }

        let failure = Err(attempt.reason.clone().unwrap_or(DialReason::NoAddresses));
        if let Search::Running { delay, .. } = &attempt.search {
            // Every known address has failed, so the search has no dial left to wait for.
            delay.cancel();
            respond(attempt.callers_without_search.drain(..), peer, &failure);
        } else {
            self.end_attempt(peer, &failure);
        }
    }

    fn dial_untried(&mut self, peer: PeerId) {
        let Some(attempt) = self.attempts.get_mut(&peer) else {
            return;
        };
        if attempt.has_head_start && !attempt.running.is_empty() {
            return;
        }

        let known = self.shared.peerstore().addrs(&peer, Instant::now());
        let untried = attempt.untried(known);
        // The first dial is made even without an address, because libp2p's caches may have one.
        if untried.is_empty() && attempt.has_dialled {
            return;
        }

        let options = DialOpts::peer_id(peer).addresses(untried.clone());
        let options = if attempt.has_dialled {
            options.condition(PeerCondition::Disconnected)
        } else {
            // Only the first dial uses the caches of identify and the DHTs. Later, they would bring
            // back addresses that have failed.
            options
                .condition(PeerCondition::DisconnectedAndNotDialing)
                .extend_addresses_through_behaviour()
        };
        let options = options.build();
        let dial = options.connection_id();

        match self.swarm.dial(options) {
            Ok(()) => {
                attempt.running.insert(dial);
                attempt.has_head_start = true;
                let timer = tokio::time::sleep(DIAL_HEAD_START).map(move |()| peer);
                self.head_starts.push(timer.boxed());
            }
            Err(DialError::DialPeerConditionFalse(_)) => {
                attempt.awaits_other_dial = true;
                return;
            }
            // The error of a dial that has really run says more, so it is not replaced.
            Err(error) => {
                attempt.reason.get_or_insert_with(|| reason(&error));
            }
        }
        attempt.has_dialled = true;
        attempt.tried.extend(untried);
    }

    fn start_search(&self, peer: PeerId) -> Search {
        let delay = CancellationToken::new();
        let stop = self.shared.tasks.token().child_token();
        let state = Search::Running {
            delay: delay.clone(),
            _stop: stop.clone().drop_guard(),
        };

        let network = self.network.clone();
        let search = async move {
            let _ = tokio::time::timeout(SEARCH_DELAY, delay.cancelled()).await;
            network.find_peer(peer).await;
            // Sending fails only during shutdown.
            let _ = network.commands.send(Cmd::Searched { peer }).await;
        };
        self.shared.tasks.spawn("peer search", async move {
            stop.run_until_cancelled(search).await;
        });
        state
    }
}

impl Attempt {
    /// Returns the addresses to dial now. Only a few are dialled at a time, and the newest of the
    /// `known` ones are the most likely to work.
    fn untried(&self, known: Vec<Multiaddr>) -> Vec<Multiaddr> {
        if self.tried.len() >= MAX_TRIED_ADDRS {
            return Vec::new();
        }

        let all = self.hints.iter().cloned().chain(known.into_iter().rev());
        let all: Vec<Multiaddr> = all.collect();
        let untried = all
            .iter()
            .filter(|addr| !self.tried.contains(addr) && !self.taken.contains(addr))
            .filter(|addr| !addrs::repeats_tcp_port(addr, &all))
            .cloned();
        addrs::most_useful(untried, MAX_ADDRS_PER_PEER)
    }

    fn on_failure(&mut self, dial: ConnectionId, error: &DialError) {
        // A dial that this attempt has not started counts only if the attempt waits for one.
        if !self.running.remove(&dial) && !self.awaits_other_dial {
            return;
        }
        self.awaits_other_dial = false;
        self.has_dialled = true;
        self.reason = Some(reason(error));

        match error {
            DialError::Transport(failures) => {
                for (addr, _) in failures {
                    self.tried.insert(addrs::without_peer_id(addr));
                }
            }
            // libp2p gives up all other addresses after the first handshake, even if that was with
            // the wrong peer.
            DialError::WrongPeerId { address, .. } | DialError::LocalPeerId { address } => {
                let addr = addrs::without_peer_id(address);
                if !self.taken.contains(&addr) && self.taken.len() < MAX_TAKEN_ADDRS {
                    self.taken.push(addr);
                    self.tried.clear();
                }
            }
            _ => {}
        }
    }
}

fn respond(
    callers: impl IntoIterator<Item = Caller>,
    peer: PeerId,
    result: &Result<(), DialReason>,
) {
    for caller in callers {
        let result = result.clone();
        let _ = caller.send(result.map_err(|reason| Error::Dial { peer, reason }));
    }
}
