//! Peers that have failed to get the content of a pin, so that other peers are tried next.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_types::{Cid, PeerId};
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long a peer that failed to fetch a pin is not chosen for that pin again.
pub(super) const AVOIDED_FOR: Duration = Duration::from_mins(60);
/// The same if no other peer is left. The failure may have been the fault of the source or of the
/// network.
pub(super) const LAST_RESORT_AFTER: Duration = Duration::from_mins(5);

/// Maximum number of pins for which failed peers are remembered. Above this limit some failures are
/// forgotten early, so those peers may be chosen again sooner.
const MAX_PINS: usize = 10_000;

/// For each recent pin, the peers that failed to fetch it. Kept in memory only.
#[derive(Default)]
pub(super) struct FailedTargets(Mutex<BTreeMap<Cid, Vec<(PeerId, Instant)>>>);

impl FailedTargets {
    pub(super) fn insert(&self, cid: Cid, peer: PeerId) {
        let mut by_cid = self.0.lock();
        if by_cid.len() >= MAX_PINS && !by_cid.contains_key(&cid) {
            by_cid.pop_first();
        }

        let targets = by_cid.entry(cid).or_default();
        targets.retain(|(target, at)| *target != peer && at.elapsed() < AVOIDED_FOR);
        targets.push((peer, Instant::now()));
    }

    /// Returns the peers that have failed less than `max_age` ago.
    pub(super) fn of(&self, cid: &Cid, max_age: Duration) -> Vec<PeerId> {
        let by_cid = self.0.lock();
        let targets = by_cid.get(cid).into_iter().flatten();
        targets
            .filter(|(_, at)| at.elapsed() < max_age)
            .map(|(peer, _)| *peer)
            .collect()
    }
}
