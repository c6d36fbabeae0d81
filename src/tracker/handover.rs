//! The handover: a peer keeps its replica of a pin that is allocated to other peers until the
//! release rule permits its removal.
//!
//! [`Shared::release`] takes a [`Permit`]. A retained replica keeps its row in the outbox
//! ([`store::outbox`]), so it is checked again after a restart. `docs/design/placement.md` explains
//! why two peers cannot release their replicas because of each other.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cluster_types::backoff::Policy;
use cluster_types::{Cid, Pin, Retention, TrackerStatus};
use custody::{Intent, Need, Permit, Possession, Verdict, Witness};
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

/// Applies the release rule to this peer's copies.
#[async_trait]
pub trait ReplicaCheck: Send + Sync + 'static {
    /// Decides what becomes of the local copy of a pin that is allocated to other peers.
    async fn judge(&self, pin: &Pin) -> Handover;

    /// Returns whether a garbage collection may delete the local, unpinned blocks of a pin.
    async fn may_collect(&self, pin: &Pin) -> bool;

    /// Tells the allocated peers of a pin that the local copy is lost, before this peer forgets it.
    async fn report_loss(&self, pin: &Pin);

    /// Brings the pin of a CID up to date, and merges the claims of its concurrent writes.
    async fn settle(&self, _cid: &Cid) -> Result<(), state::consensus::Error> {
        Ok(())
    }
}

/// What becomes of the local copy of a pin that is allocated to other peers.
#[derive(Debug)]
pub enum Handover {
    /// The copy is still needed.
    Retain(Retention),
    /// The copy may go.
    Release(Permit),
    /// The pin is safe, but an allocated peer uses the same daemon, whose pin is its replica.
    Share,
}

impl Handover {
    /// Retains a copy about whose replacement nothing is known.
    pub fn unconfirmed(pin: &Pin) -> Self {
        Self::Retain(unconfirmed_retention(pin))
    }
}

/// Describes a replica for which no confirmation is known.
pub(super) fn unconfirmed_retention(pin: &Pin) -> Retention {
    Retention {
        needed: Need::minimum(pin).n_replicas() as u64,
        confirmed: 0,
        waiting_for: pin.allocations.clone().unwrap_or_default(),
    }
}

/// The outcome of [`Shared::release`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Released {
    /// The daemon has no pin of the CID, or is removing it.
    Unpinned,
    /// The pin has changed since the permit was given, so the daemon keeps its pin.
    Outdated,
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
    /// Installs the callback that applies the release rule. Until then, no replica of a pin in the
    /// pinset is removed. Later calls have no effect.
    pub fn confirm_replicas_with(&self, check: Arc<dyn ReplicaCheck>) {
        let _ = self.shared.replica_check.set(check);
    }

    /// For a pin that is allocated to other peers, checks whether enough of them have the content.
    /// Returns the missing confirmations, or `None` if the local replica may be removed.
    pub async fn retention_of(&self, pin: &Pin) -> Option<Retention> {
        match self.shared.handover_of(pin).await {
            Handover::Retain(retention) => Some(retention),
            Handover::Release(_) | Handover::Share => None,
        }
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
    /// Decides what becomes of the local copy of a pin that is allocated to other peers.
    pub(super) async fn handover_of(&self, pin: &Pin) -> Handover {
        match self.replica_check.get() {
            Some(check) => check.judge(pin).await,
            None => Handover::unconfirmed(pin),
        }
    }

    /// Unpins a local replica if `permit` is still valid, and `is_current` returns true. Callers
    /// never abort this request, and a new pin of the CID waits for it. Otherwise this peer could
    /// report `pinned` just before the unpin takes effect.
    pub(super) async fn release(
        &self,
        permit: &Permit,
        is_current: impl FnOnce(&super::State) -> bool,
    ) -> Result<Released, kubo::Error> {
        let cid = permit.cid();
        {
            // The pin is read under the lock, so that nobody is told `pinned` between the two.
            let mut state = self.lock();
            let pin = self.pinset.get(cid);
            let is_valid = pin.is_ok_and(|pin| permit.covers(&self.peer, pin.as_ref()));
            if !is_valid || !is_current(&state) {
                return Ok(Released::Outdated);
            }
            if !state.releasing.insert(*cid) {
                return Ok(Released::Unpinned);
            }
            state.lookups.remove(cid);
        }

        let _releasing = Releasing { shared: self, cid };
        self.unpin(cid).await?;
        Ok(Released::Unpinned)
    }

    /// Unpins content that nobody needs, as long as the pinset has `current` for its CID.
    pub(super) async fn release_unneeded(
        &self,
        cid: &Cid,
        current: Option<&Pin>,
    ) -> Result<Released, kubo::Error> {
        let own = Witness::new(self.peer, None, Possession::Pinned);
        match custody::may_release(Intent::Discard, &Need::none(*cid, current), &[own], &[]) {
            Verdict::Allowed(permit) => self.release(&permit, |_| true).await,
            Verdict::Needed(_) | Verdict::Unknown(_) => Ok(Released::Outdated),
        }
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
