//! Leases, which keep blocks from compaction while they are needed.
//!
//! The receiver of a snapshot merges nothing else meanwhile. It then needs the DAG nodes that were
//! written since the snapshot began, however long that has taken.

use std::collections::HashMap;
use std::time::Duration;

use cluster_types::PeerId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Number of compaction rounds for which a lease outlasts its holder's last activity.
const GRACE_ROUNDS: u32 = 4;

/// Maximum lifetime of a lease.
const MAX_AGE: Duration = Duration::from_hours(24);

/// Maximum number of leases. A client that gets none may need a second snapshot.
const MAX_LEASES: usize = 1024;

/// The leases on this peer's blocks.
pub(crate) struct Leases {
    grace: Duration,
    /// Locked briefly by the snapshot servers and the worker; never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    by_peer: HashMap<PeerId, Lease>,
    /// When this peer took a lease on all of its own blocks.
    all_kept_at: Option<Instant>,
}

struct Lease {
    height: u64,
    granted_at: Instant,
    renewed_at: Instant,
}

impl Leases {
    pub(crate) fn new(compaction_interval: Duration) -> Self {
        Self {
            grace: compaction_interval.saturating_mul(GRACE_ROUNDS),
            state: Mutex::default(),
        }
    }

    /// Keeps the blocks above `height` for a peer, in place of its earlier lease.
    pub(super) fn grant(&self, peer: PeerId, height: u64) {
        let mut state = self.state.lock();
        if state.by_peer.len() >= MAX_LEASES {
            state.by_peer.retain(|_, lease| self.is_valid(lease));
        }
        if state.by_peer.len() >= MAX_LEASES {
            return;
        }

        let lease = Lease {
            height,
            granted_at: Instant::now(),
            renewed_at: Instant::now(),
        };
        state.by_peer.insert(peer, lease);
    }

    /// Records that a peer is still downloading.
    pub(super) fn renew(&self, peer: &PeerId) {
        if let Some(lease) = self.state.lock().by_peer.get_mut(peer) {
            lease.renewed_at = Instant::now();
        }
    }

    /// Takes, renews or ends this peer's lease on all blocks.
    pub(super) fn keep_all(&self, is_kept: bool) {
        self.state.lock().all_kept_at = is_kept.then(Instant::now);
    }

    /// Returns the height above which blocks must be kept, if there is one.
    pub(crate) fn kept_above(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.all_kept_at.is_some_and(|at| at.elapsed() < MAX_AGE) {
            return Some(0);
        }

        // A slow client may return soon after its lease has lapsed. A later request belongs to
        // another task, and must not revive the lease.
        let forget_after = self.grace.saturating_mul(2);
        state
            .by_peer
            .retain(|_, lease| lease.renewed_at.elapsed() < forget_after);

        let leases = state.by_peer.values().filter(|lease| self.is_valid(lease));
        leases.map(|lease| lease.height).min()
    }

    fn is_valid(&self, lease: &Lease) -> bool {
        lease.renewed_at.elapsed() < self.grace && lease.granted_at.elapsed() < MAX_AGE
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const ROUND: Duration = Duration::from_secs(600);

    #[tokio::test(start_paused = true)]
    async fn lease_lasts_while_its_holder_is_active_but_not_for_ever() {
        let leases = Leases::new(ROUND);
        let [active, gone] = [PeerId::random(), PeerId::random()];
        let started = Instant::now();
        leases.grant(active, 9);
        leases.grant(gone, 5);

        while started.elapsed() < MAX_AGE {
            let is_early = started.elapsed() < ROUND * GRACE_ROUNDS;
            assert_eq!(leases.kept_above(), Some(if is_early { 5 } else { 9 }));
            sleep(ROUND).await;
            leases.renew(&active);
        }

        assert_eq!(leases.kept_above(), None);
    }
}
