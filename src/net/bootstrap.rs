//! Bootstrapping: dials known peers at startup and when connections are scarce. Go:
//! `pstoremgr/pstoremgr.go`.
//!
//! A [`Round`] is a pure state machine that returns the peers to dial and is told the outcomes. It
//! replaces each failed dial with the next candidate until enough peers are connected.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use cluster_types::PeerId;
use tokio::sync::oneshot;

/// Number of peers to connect to at startup.
pub(super) const FIRST_PEERS: usize = 3;

/// Interval between checks of the number of connections.
pub(super) const MAINTENANCE_EVERY: Duration = Duration::from_secs(30);

/// Number of periodic connection checks (five minutes in total) between attempts to reconnect to a
/// configured peer.
pub(super) const TICKS_PER_PRIORITY_ROUND: u64 = 10;

/// Maximum number of concurrent dials while bootstrapping, so that a large peerstore does not cause
/// a dial storm.
const MAX_DIALS: usize = 16;

/// One attempt to connect to a given number of peers.
#[derive(Debug)]
pub(super) struct Round {
    wanted: usize,
    candidates: VecDeque<PeerId>,
    dialling: HashSet<PeerId>,
    reached: Vec<PeerId>,
    respond_to: Option<oneshot::Sender<Vec<PeerId>>>,
}

impl Round {
    /// Creates a bootstrap round, which dials `candidates` in order until `wanted` peers are
    /// connected. The peers that were reached are sent to `respond_to` at the end.
    pub(super) fn new(
        wanted: usize,
        candidates: impl IntoIterator<Item = PeerId>,
        respond_to: Option<oneshot::Sender<Vec<PeerId>>>,
    ) -> Self {
        Self {
            wanted,
            candidates: candidates.into_iter().collect(),
            dialling: HashSet::new(),
            reached: Vec::new(),
            respond_to,
        }
    }

    /// Returns the next peer to dial, or `None` if no dial should start now.
    pub(super) fn next(&mut self) -> Option<PeerId> {
        let n_expected = self.reached.len() + self.dialling.len();
        if self.dialling.len() >= MAX_DIALS || n_expected >= self.wanted {
            return None;
        }

        let peer = self.candidates.pop_front()?;
        self.dialling.insert(peer);
        Some(peer)
    }

    /// Records the outcome of a dial. Returns whether this bootstrap round had started the dial.
    pub(super) fn on_ended(&mut self, peer: &PeerId, is_connected: bool) -> bool {
        let was_ours = self.dialling.remove(peer);
        if was_ours && is_connected {
            self.reached.push(*peer);
        }
        was_ours
    }

    /// Returns whether this bootstrap round has finished. If so, sends the peers that it reached to
    /// the waiting caller.
    pub(super) fn is_done(&mut self) -> bool {
        let is_done = self.dialling.is_empty()
            && (self.reached.len() >= self.wanted || self.candidates.is_empty());
        if is_done && let Some(respond_to) = self.respond_to.take() {
            // A send error is ignored, because the caller may no longer be waiting for the result.
            let _ = respond_to.send(std::mem::take(&mut self.reached));
        }
        is_done
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_dial_is_replaced_by_the_next_candidate() {
        let peers: Vec<PeerId> = (0..4).map(|_| PeerId::random()).collect();
        let (tx, mut rx) = oneshot::channel();
        let mut round = Round::new(2, peers.clone(), Some(tx));
        assert_eq!(
            (round.next(), round.next(), round.next()),
            (Some(peers[0]), Some(peers[1]), None)
        );
        assert!(round.on_ended(&peers[0], false));
        assert_eq!(round.next(), Some(peers[2]));
        assert!(!round.on_ended(&peers[3], true));
        assert!(round.on_ended(&peers[2], true));
        assert!(!round.is_done());
        assert!(round.on_ended(&peers[1], true));
        assert!(round.is_done());
        assert_eq!(rx.try_recv().unwrap(), [peers[2], peers[1]]);
    }

    #[test]
    fn round_without_candidates_finishes_immediately() {
        let (tx, mut rx) = oneshot::channel();
        let mut round = Round::new(3, [], Some(tx));
        assert_eq!(round.next(), None);
        assert!(round.is_done());
        assert_eq!(rx.try_recv().unwrap(), []);
    }
}
