//! The iterative lookup of Kademlia, as a state machine without sockets or clocks.
//!
//! A lookup asks the closest servers that it knows, learns closer ones from them, and ends when the
//! closest [`REPLICATION`] have responded. Routing tables list many servers that are gone. So a
//! server that takes much longer than the others counts as stalled: the next one takes its place,
//! and its response is still accepted.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster_types::PeerId;
use libp2p::kad::{KBucketDistance, KBucketKey};

use super::{MAX_ADDRS_PER_PEER, PARALLELISM, REPLICATION};
use crate::{Contact, addrs};

/// A server is stalled after this multiple of the slowest response, and after [`MIN_STALL`] at the
/// earliest.
const STALL_FACTOR: u32 = 2;
const MIN_STALL: Duration = Duration::from_secs(1);

/// Maximum number of servers that one lookup asks. Servers can name further ones without end.
const MAX_ASKED: usize = 256;

/// Maximum number of servers that one lookup remembers. The most distant are dropped.
const MAX_CANDIDATES: usize = 512;

/// What a lookup is for, which decides whether it waits for stalled servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Servers that can store a record. Others can replace a stalled one.
    Servers,
    /// Stored records. A stalled server may have the only copy.
    Records,
}

/// What the caller must do next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Ask(Contact),
    /// Wait for the end of a request, or until this time.
    Wait(Option<Instant>),
    Done,
}

/// The state of one lookup.
pub(super) struct Lookup {
    target: KBucketKey<Vec<u8>>,
    goal: Goal,
    candidates: BTreeMap<KBucketDistance, Candidate>,
    n_asked: usize,
    /// The longest time that a server has needed, or `None` before the first response.
    slowest: Option<Duration>,
    /// The servers that have stalled or failed, until the caller takes them.
    silent: Vec<PeerId>,
}

struct Candidate {
    contact: Contact,
    state: State,
    /// Whether an earlier lookup could not reach the server. It is asked, but takes no other's
    /// place.
    is_presumed_dead: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    New,
    Asked(Instant),
    Stalled,
    Responded,
    Failed,
}

impl Lookup {
    pub(super) fn new(key: &[u8], goal: Goal) -> Self {
        Self {
            target: KBucketKey::new(key.to_vec()),
            goal,
            candidates: BTreeMap::new(),
            n_asked: 0,
            slowest: None,
            silent: Vec::new(),
        }
    }

    /// Adds a server, or further addresses of a server that has not been asked yet.
    pub(super) fn add(&mut self, server: Contact, is_presumed_dead: bool) {
        let Contact { peer, addrs } = server;
        let distance = self.distance(peer);
        let candidate = self.candidates.entry(distance).or_insert(Candidate {
            contact: Contact {
                peer,
                addrs: Vec::new(),
            },
            state: State::New,
            is_presumed_dead,
        });

        // A server that was first named without an address deserves another try.
        let known = &mut candidate.contact.addrs;
        if candidate.state == State::Failed && known.is_empty() && !addrs.is_empty() {
            candidate.state = State::New;
        }
        if candidate.state == State::New && addrs.iter().any(|addr| !known.contains(addr)) {
            *known = addrs::most_useful(known.drain(..).chain(addrs), MAX_ADDRS_PER_PEER);
        }

        if self.candidates.len() > MAX_CANDIDATES {
            self.candidates.pop_last();
        }
    }

    pub(super) fn on_response(&mut self, server: PeerId, took: Duration) {
        self.slowest = self.slowest.max(Some(took));
        self.set_state(server, State::Responded);
    }

    pub(super) fn on_failure(&mut self, server: PeerId) {
        self.silent.push(server);
        self.set_state(server, State::Failed);
    }

    pub(super) fn next(&mut self, now: Instant) -> Step {
        self.mark_stalled(now);

        let mut n_responded = 0;
        let mut n_running = 0;
        let mut has_stalled = false;
        for candidate in self.candidates.values_mut() {
            if n_responded + n_running == REPLICATION || n_running == PARALLELISM.get() {
                break;
            }

            match candidate.state {
                State::New if self.n_asked < MAX_ASKED => {
                    self.n_asked += 1;
                    candidate.state = State::Asked(now);
                    return Step::Ask(candidate.contact.clone());
                }
                State::Responded => n_responded += 1,
                State::Asked(_) if !candidate.is_presumed_dead => n_running += 1,
                State::Stalled => {
                    has_stalled |= !candidate.is_presumed_dead || self.slowest.is_none();
                }
                State::New | State::Asked(_) | State::Failed => {}
            }
        }

        let next_stall = self.next_stall();
        let is_done = if n_responded == REPLICATION {
            self.goal == Goal::Servers || !has_stalled
        } else {
            next_stall.is_none() && !has_stalled
        };
        if is_done {
            Step::Done
        } else {
            Step::Wait(next_stall)
        }
    }

    /// Takes the servers that have stalled or failed. There are none while no server has responded,
    /// because this node may be the one that is offline.
    pub(super) fn take_silent(&mut self) -> Vec<PeerId> {
        if self.slowest.is_none() {
            return Vec::new();
        }
        std::mem::take(&mut self.silent)
    }

    /// Returns the closest servers that have responded, in order of distance.
    pub(super) fn into_closest(self) -> Vec<Contact> {
        self.candidates
            .into_values()
            .filter(|candidate| candidate.state == State::Responded)
            .map(|candidate| candidate.contact)
            .take(REPLICATION)
            .collect()
    }

    fn mark_stalled(&mut self, now: Instant) {
        let stall_after = self.stall_after();
        for candidate in self.candidates.values_mut() {
            if let State::Asked(at) = candidate.state
                && now >= at + stall_after
            {
                candidate.state = State::Stalled;
                self.silent.push(candidate.contact.peer);
            }
        }
    }

    fn next_stall(&self) -> Option<Instant> {
        let asked_at = |candidate: &Candidate| match candidate.state {
            State::Asked(at) => Some(at),
            _ => None,
        };
        let first = self.candidates.values().filter_map(asked_at).min()?;
        Some(first + self.stall_after())
    }

    fn stall_after(&self) -> Duration {
        MIN_STALL.max(self.slowest.unwrap_or_default() * STALL_FACTOR)
    }

    fn set_state(&mut self, server: PeerId, state: State) {
        if let Some(candidate) = self.candidates.get_mut(&self.distance(server)) {
            candidate.state = state;
        }
    }

    fn distance(&self, server: PeerId) -> KBucketDistance {
        self.target.distance(&KBucketKey::from(server))
    }
}

#[cfg(test)]
mod tests;
