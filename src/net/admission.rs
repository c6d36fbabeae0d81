//! Admission control: a quota for each peer, and separate capacity for trusted and untrusted peers.
//!
//! An untrusted party can create any number of peer ids, so a quota for each peer is not enough.
//! All untrusted peers also share one pool, and never take capacity from the pool of the trusted
//! peers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use cluster_types::PeerId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use super::{Cmd, Network};

/// Predicate that tells whether a peer is trusted. It runs for every stream and gossip message, so
/// it must be fast.
pub type Trust = Arc<dyn Fn(&PeerId) -> bool + Send + Sync>;

/// How much of a resource one class of peers (trusted or untrusted) may use at the same time.
#[derive(Debug, Clone, Copy)]
pub struct Quota {
    /// How much of the resource a single peer may use at the same time.
    pub per_peer: usize,
    /// The limit for all peers of the class together.
    pub total: usize,
}

impl Quota {
    /// A quota that limits each peer, but not their sum.
    pub const fn each(per_peer: usize) -> Self {
        Self {
            per_peer,
            total: Semaphore::MAX_PERMITS,
        }
    }
}

/// Shares one resource, such as running requests or buffered bytes, among peers.
pub struct Admission {
    trusted: Pool,
    untrusted: Pool,
}

/// Acquired capacity, which is released when the permit is dropped.
#[derive(Debug)]
pub struct Permit {
    _of_peer: OwnedSemaphorePermit,
    _of_pool: OwnedSemaphorePermit,
}

impl Admission {
    /// Creates one pool for trusted peers and one for untrusted peers.
    pub fn new(trusted: Quota, untrusted: Quota) -> Self {
        Self {
            trusted: Pool::new(trusted),
            untrusted: Pool::new(untrusted),
        }
    }

    /// Waits until a peer may use `amount` units. Returns `None` if that is more than its quota.
    pub async fn admit(&self, peer: PeerId, is_trusted: bool, amount: usize) -> Option<Permit> {
        let pool = if is_trusted {
            &self.trusted
        } else {
            &self.untrusted
        };
        if amount > pool.per_peer {
            return None;
        }
        let amount = u32::try_from(amount).ok()?;

        // Acquire the peer's own quota before the shared pool, so that one peer cannot fill the
        // pool's wait queue.
        let of_peer = pool.share_of(peer).acquire_many_owned(amount).await.ok()?;
        let of_pool = Arc::clone(&pool.total)
            .acquire_many_owned(amount)
            .await
            .ok()?;
        Some(Permit {
            _of_peer: of_peer,
            _of_pool: of_pool,
        })
    }
}

/// The capacity that all trusted peers, or all untrusted peers, share.
pub(super) struct Pool {
    per_peer: usize,
    total: Arc<Semaphore>,
    /// The semaphore of each peer that uses or waits for capacity. The lock is never held across an
    /// await.
    shares: Mutex<HashMap<PeerId, Weak<Semaphore>>>,
}

impl Pool {
    pub(super) fn new(quota: Quota) -> Self {
        let total = Arc::new(Semaphore::new(quota.total));
        Self {
            per_peer: quota.per_peer.min(quota.total),
            total,
            shares: Mutex::default(),
        }
    }

    /// Acquires one unit of capacity without waiting. Returns `None` if none is free.
    pub(super) fn try_admit(&self, peer: PeerId) -> Option<Permit> {
        let of_peer = self.share_of(peer).try_acquire_owned().ok()?;
        let of_pool = Arc::clone(&self.total).try_acquire_owned().ok()?;
        Some(Permit {
            _of_peer: of_peer,
            _of_pool: of_pool,
        })
    }

    fn share_of(&self, peer: PeerId) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        if let Some(share) = shares.get(&peer).and_then(Weak::upgrade) {
            return share;
        }

        shares.retain(|_, share| share.strong_count() > 0);
        let share = Arc::new(Semaphore::new(self.per_peer));
        shares.insert(peer, Arc::downgrade(&share));
        share
    }
}

impl Network {
    /// Reserves capacity for the peers that `trust` accepts, and exempts the `named` peers from the
    /// connection limits. The `trust` predicate can be set only once.
    pub fn reserve_for(&self, trust: Trust, named: Vec<PeerId>) {
        let _ = self.shared.streams.trust.set(trust);
        if let Err(cause) = self.command(Cmd::Reserve { peers: named }) {
            warn!(target: "swarm2", "cannot reserve connections for the trusted peers: {cause}");
        }
    }

    /// Whether a peer gets the quotas of a trusted peer. This is true for every peer until
    /// [`Network::reserve_for`] is called, so do not use it for access control; ask the consensus
    /// component instead.
    pub fn has_trusted_quota(&self, peer: &PeerId) -> bool {
        self.shared.streams.has_trusted_quota(peer)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn any_number_of_untrusted_peers_leaves_the_trusted_pool_free() {
        let admission = Admission::new(
            Quota {
                per_peer: 2,
                total: 3,
            },
            Quota {
                per_peer: 1,
                total: 2,
            },
        );
        let admit = |peer, is_trusted| {
            admission
                .admit(peer, is_trusted, 1)
                .now_or_never()
                .flatten()
        };
        let untrusted: Vec<_> = (0..100)
            .filter_map(|_| admit(PeerId::random(), false))
            .collect();
        assert_eq!(untrusted.len(), 2);
        assert!(
            admission.untrusted.shares.lock().len() <= 3,
            "refused peers are forgotten"
        );

        let greedy = PeerId::random();
        let trusted: Vec<_> = (0..100).filter_map(|_| admit(greedy, true)).collect();
        assert_eq!(trusted.len(), 2);
        assert!(admit(PeerId::random(), true).is_some());

        drop(untrusted);
        assert!(admit(PeerId::random(), false).is_some());
        assert!(matches!(
            admission.admit(greedy, true, 3).now_or_never(),
            Some(None)
        ));
    }
}
