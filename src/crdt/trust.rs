//! Decides which peers' pinset updates are accepted.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use cluster_types::{Cid, PeerId};
use net::ForeignPeers;
use parking_lot::Mutex;
use tracing::warn;

/// The trusted peers: either all peers, or this peer and an allowlist. A peer of another cluster is
/// never trusted.
pub(super) struct Trust {
    me: PeerId,
    foreign: ForeignPeers,
    trusts_all: bool,
    /// The allowlist.
    peers: HashSet<PeerId>,
    /// Peers whose updates were rejected. Locked while an update is checked; never held across an
    /// await.
    untrusted: Mutex<HashMap<PeerId, Untrusted>>,
}

/// The logging state of a peer whose updates are rejected.
enum Untrusted {
    /// A head that the untrusted peer announced and that was not merged locally, with the time of
    /// the announcement. If the head stays unmerged, that peer probably wrote it.
    Announced(Cid, Instant),
    /// A warning about the peer has been logged.
    Logged,
}

/// Maximum number of untrusted peers that are tracked. Updates of further peers are rejected
/// without a warning.
const MAX_UNTRUSTED: usize = 1024;

/// Maximum number of heads that are checked in an untrusted peer's announcement.
const MAX_HEADS: usize = 64;

/// If a head that an untrusted peer announced has not arrived from a trusted peer within this time,
/// a warning is logged that the untrusted peer is writing to the pinset.
const LOG_AFTER: Duration = Duration::from_secs(60);

impl Trust {
    pub(super) fn new(
        me: PeerId,
        trusts_all: bool,
        peers: impl IntoIterator<Item = PeerId>,
    ) -> Self {
        Self {
            me,
            foreign: ForeignPeers::default(),
            trusts_all,
            peers: peers.into_iter().collect(),
            untrusted: Mutex::default(),
        }
    }

    /// Excludes the peers that a network finds to be in another cluster.
    pub(super) fn without(self, foreign: ForeignPeers) -> Self {
        Self { foreign, ..self }
    }

    pub(super) fn is_trusted(&self, peer: &PeerId) -> bool {
        self.is_allowed(peer) && !self.foreign.contains(peer)
    }

    /// Returns whether the configuration trusts a peer.
    pub(super) fn is_allowed(&self, peer: &PeerId) -> bool {
        self.trusts_all || *peer == self.me || self.peers.contains(peer)
    }

    /// Returns whether to accept an announcement from `peer`. An untrusted peer that writes is
    /// logged once. A follower, which only repeats the heads of trusted peers, is not logged.
    /// `is_known` returns whether a DAG node has been merged locally.
    pub(super) fn accepts_update_of(
        &self,
        peer: &PeerId,
        heads: &[Cid],
        now: Instant,
        is_known: impl Fn(&Cid) -> bool,
    ) -> bool {
        if self.is_trusted(peer) {
            return true;
        }

        let mut untrusted = self.untrusted.lock();
        match untrusted.get(peer) {
            Some(Untrusted::Logged) => return false,
            Some(Untrusted::Announced(head, _)) if is_known(head) => drop(untrusted.remove(peer)),
            Some(Untrusted::Announced(_, since)) if now.duration_since(*since) < LOG_AFTER => {
                return false;
            }
            Some(Untrusted::Announced(..)) => {
                untrusted.insert(*peer, Untrusted::Logged);
                warn!(
                    target: "crdt",
                    "ignoring the pinset updates of {peer}: it is not among the trusted_peers of \
                     this peer"
                );
                return false;
            }
            None => {}
        }

        let unknown = heads.iter().take(MAX_HEADS).find(|head| !is_known(head));
        if let Some(head) = unknown
            && untrusted.len() < MAX_UNTRUSTED
        {
            untrusted.insert(*peer, Untrusted::Announced(*head, now));
        }
        false
    }

    /// Returns the explicitly trusted peers, or `None` if all peers are trusted.
    pub(super) fn allowlist(&self) -> Option<Vec<PeerId>> {
        if self.trusts_all {
            return None;
        }
        Some(self.peers.iter().copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_writers_are_logged_but_followers_are_not() {
        let [me, follower, writer] = std::array::from_fn(|_| PeerId::random());
        let trust = Trust::new(me, false, []);
        let [local, late, foreign] = [1_u8, 2, 3].map(|n| wire::crdt_pb::node_cid(&[n]));
        let begun = Instant::now();
        let update = |peer: &PeerId, head, known: &[Cid], seconds| {
            let now = begun + Duration::from_secs(seconds);
            assert!(!trust.accepts_update_of(peer, &[head], now, |head| known.contains(head)));
        };
        let is_logged =
            |peer: &PeerId| matches!(trust.untrusted.lock().get(peer), Some(Untrusted::Logged));
        for seconds in [0, 30, 90, 150] {
            // The follower announces a trusted peer's head before this peer has merged that head.
            let known = if seconds < 60 {
                vec![local]
            } else {
                vec![local, late]
            };
            update(&follower, late, &known, seconds);
            update(&writer, foreign, &known, seconds);
        }
        assert!(!is_logged(&follower) && is_logged(&writer));
        assert!(trust.accepts_update_of(&me, &[foreign], begun, |_| false));
    }
}
