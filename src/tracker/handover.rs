//! The handover rule: a peer keeps its replica of a pin until enough allocated peers report
//! `pinned`.
//!
//! Every removal of a daemon pin that is still in the pinset goes through [`Shared::retention_of`].
//! A retained replica keeps its row in the outbox ([`store::outbox`]), so it is checked again after
//! a restart. `docs/design/placement.md` explains why two peers cannot release their replicas
//! because of each other.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin, Retention, TrackerStatus};
use tokio::time::Instant;

use super::{Shared, Tracker};

/// The pauses between checks of whether a replica that is allocated to other peers can be removed.
const CHECK_BACKOFF: Policy =
    Policy::new(Duration::from_millis(250), Duration::from_secs(10)).with_factor(1.5);

/// A replica that is allocated elsewhere is kept until other peers confirm that they have it. At
/// most this many replicas are checked per first pause of [`CHECK_BACKOFF`], which limits the calls
/// to other peers.
const CHECKS_PER_ROUND: usize = 64;

/// Maximum number of replicas awaiting removal that are tracked in memory, at about 400 bytes each.
/// Any others are recorded only on disk.
const MAX_TRACKED: usize = 100_000;

/// Pause between two scans of the outbox for replicas that await removal but did not fit into
/// memory.
const RESCAN_EVERY: Duration = Duration::from_secs(600);

/// Tells the tracker which other peers have a pin's content.
#[async_trait]
pub trait ReplicaCheck: Send + Sync + 'static {
    /// Returns those of `peers` that currently report the CID as `pinned` and count as a
    /// replacement for the local replica.
    async fn confirm(&self, cid: &Cid, peers: &[PeerId]) -> Vec<PeerId>;
}

/// The replicas that this peer keeps until their allocated peers have the content, and when each is
/// checked again.
#[derive(Default)]
pub(super) struct RetainedReplicas {
    by_cid: HashMap<Cid, RetainedReplica>,
    schedule: BTreeSet<(Instant, Cid)>,
    /// When to scan the outbox for replicas that await removal but did not fit into memory.
    rescan_at: Option<Instant>,
}

struct RetainedReplica {
    retention: Retention,
    check_at: Instant,
    /// Number of checks since the replica was first retained.
    n_rechecks: u32,
}

impl RetainedReplicas {
    pub(super) fn get(&self, cid: &Cid) -> Option<Box<Retention>> {
        if self.by_cid.is_empty() {
            return None;
        }
        self.by_cid
            .get(cid)
            .map(|replica| Box::new(replica.retention.clone()))
    }

    /// Records that a replica cannot be removed yet because too few other peers have it, and
    /// schedules the next check with backoff. Returns whether the replica was newly recorded.
    pub(super) fn insert(&mut self, cid: Cid, retention: Retention, now: Instant) -> bool {
        let before = self.remove(&cid);
        if self.by_cid.len() >= MAX_TRACKED {
            self.rescan_at.get_or_insert(now + RESCAN_EVERY);
            return false;
        }

        let n_rechecks = before.map_or(0, |n| n.saturating_add(1));
        let check_at = now + CHECK_BACKOFF.delay(n_rechecks);
        self.schedule.insert((check_at, cid));
        self.by_cid.insert(
            cid,
            RetainedReplica {
                retention,
                check_at,
                n_rechecks,
            },
        );

        before.is_none()
    }

    /// Stops checking periodically whether a replica can be removed. Returns how often it has been
    /// checked again, if it was retained.
    pub(super) fn remove(&mut self, cid: &Cid) -> Option<u32> {
        if self.by_cid.is_empty() {
            return None;
        }

        let replica = self.by_cid.remove(cid)?;
        self.schedule.remove(&(replica.check_at, *cid));
        Some(replica.n_rechecks)
    }

    /// Returns the replicas for which it is time to check again whether they can be removed. They
    /// stay scheduled, in case the check never completes.
    fn take_due(&mut self, now: Instant) -> Vec<Cid> {
        let due = self
            .schedule
            .iter()
            .take_while(|(at, _)| *at <= now)
            .take(CHECKS_PER_ROUND);
        let due: Vec<Cid> = due.map(|(_, cid)| *cid).collect();

        for cid in &due {
            if let Some(replica) = self.by_cid.get_mut(cid) {
                self.schedule.remove(&(replica.check_at, *cid));
                replica.check_at = now + CHECK_BACKOFF.max();
                self.schedule.insert((replica.check_at, *cid));
            }
        }
        due
    }
}

impl Tracker {
    /// Installs the callback that asks other peers whether they have a pin. Until then, no replica
    /// of a pin in the pinset is removed. Later calls have no effect.
    pub fn confirm_replicas_with(&self, check: Arc<dyn ReplicaCheck>) {
        let _ = self.shared.replica_check.set(check);
    }

    /// For a pin that is allocated to other peers, checks whether enough of them have the content.
    /// Returns the missing confirmations, or `None` if the local replica may be removed.
    pub async fn retention_of(&self, pin: &Pin) -> Option<Retention> {
        self.shared.retention_of(pin).await
    }

    /// Returns the confirmations that other peers still have to give before the local replica of
    /// `cid` can be removed, or `None` if no replica is waiting for any.
    pub fn retained(&self, cid: &Cid) -> Option<Box<Retention>> {
        self.shared.lock().retained.get(cid)
    }

    /// Returns how many local replicas await removal until other peers confirm that they have the
    /// content. This includes uploaded content that only a temporary pin holds, such as a shard. Of
    /// the others, at most 100,000 count.
    pub fn n_retained(&self) -> u64 {
        let mut uploaded = self.retained_uploads();
        let state = self.shared.lock();
        uploaded.retain(|cid| !state.retained.by_cid.contains_key(cid));
        (state.retained.by_cid.len() + uploaded.len()) as u64
    }

    /// Returns one of the replicas that [`Tracker::n_retained`] counts.
    pub fn any_retained(&self) -> Option<Cid> {
        let pinned = self.shared.lock().retained.by_cid.keys().next().copied();
        pinned.or_else(|| self.retained_uploads().into_iter().min())
    }

    /// Returns the pins that are allocated to other peers and whose local blocks a temporary pin
    /// protects.
    fn retained_uploads(&self) -> HashSet<Cid> {
        let shared = &self.shared;
        let mut uploaded = shared.ipfs.awaited_pins();
        uploaded.retain(|cid| {
            let pin = shared.pinset.get(cid).ok().flatten();
            pin.and_then(|pin| shared.status_by_pin(&pin)) == Some(TrackerStatus::REMOTE)
        });
        uploaded
    }
}

impl Shared {
    /// Returns the missing confirmations if too few allocated peers report `pinned`, and otherwise
    /// `None`.
    pub(super) async fn retention_of(&self, pin: &Pin) -> Option<Retention> {
        let allocated = pin.allocations.as_deref().unwrap_or_default();
        let min = usize::try_from(pin.options.replication_factor_min).unwrap_or(1);
        let needed = min.min(allocated.len()).max(1);

        let confirmed = match self.replica_check.get() {
            Some(check) => check.confirm(&pin.cid, allocated).await,
            None => Vec::new(),
        };

        (confirmed.len() < needed).then(|| Retention {
            needed: needed as u64,
            confirmed: confirmed.len() as u64,
            waiting_for: allocated
                .iter()
                .filter(|peer| !confirmed.contains(peer))
                .copied()
                .collect(),
        })
    }

    /// Unpins a local replica that is no longer needed, if `is_current` returns true. Callers never
    /// abort this request, and a new pin of the CID waits for it. Otherwise this peer could report
    /// `pinned` just before the unpin takes effect.
    pub(super) async fn release(
        &self,
        cid: &Cid,
        is_current: impl FnOnce(&super::State) -> bool,
    ) -> Result<(), kubo::Error> {
        {
            let mut state = self.lock();
            if !is_current(&state) || !state.releasing.insert(*cid) {
                return Ok(());
            }
            state.lookups.remove(cid);
        }

        let _releasing = Releasing { shared: self, cid };
        self.ipfs.unpin(cid).await
    }

    /// Waits until the daemon has finished any running unpin of this CID's surplus replica.
    pub(super) async fn wait_for_release(&self, cid: &Cid) {
        while self.lock().releasing.contains(cid) {
            let released = self.released.notified();
            if self.lock().releasing.contains(cid) {
                released.await;
            }
        }
    }

    /// Periodically checks again whether local replicas of pins that are allocated to other peers
    /// can be removed. Never returns.
    pub(super) async fn recheck_retained(&self) {
        loop {
            let is_idle = {
                let retained = &self.lock().retained;
                retained.by_cid.is_empty() && retained.rescan_at.is_none()
            };
            if is_idle {
                self.replica_retained.notified().await;
            }

            tokio::time::sleep(CHECK_BACKOFF.first()).await;
            let now = Instant::now();
            let rescan = self.lock().retained.rescan_at.take_if(|at| *at <= now);
            if rescan.is_some() {
                self.remotes_spilled.notify_one();
            }

            if self.lock().ops.n_remotes() > self.n_remotes_max() / 2 {
                continue;
            }

            let due = self.lock().retained.take_due(now);
            for cid in due {
                // A row that cannot be read counts as pending.
                let is_settled =
                    !self.is_remote_pin(&cid) || matches!(self.outbox.get(&cid), Ok(None));
                if is_settled {
                    self.lock().retained.remove(&cid);
                } else {
                    self.sync(&cid, None);
                }
            }
        }
    }
}

/// A guard that marks the unpin of a surplus replica as finished, even if the request is dropped.
struct Releasing<'a> {
    shared: &'a Shared,
    cid: &'a Cid,
}

impl Drop for Releasing<'_> {
    fn drop(&mut self) {
        self.shared.lock().releasing.remove(self.cid);
        self.shared.released.notify_waiters();
    }
}
