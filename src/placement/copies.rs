//! Accounts for the copies that the controller starts: the space that they take on their targets,
//! and their bytes under the rate limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{PeerId, Pin, Replica};
use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use wire::replicas::Evidence;

use super::batches::MAX_CONCURRENT_PINS;
use super::context::Context;
use super::download_events::Subscription;
use super::rate_limit::{Charge, RateLimit};
use super::sizes;
use super::space::{Demand, Reservations, headroom};
use super::view::ClusterView;

/// Maximum number of copies that are measured concurrently.
const MAX_MEASUREMENTS: usize = 4;

/// A copy that cannot be measured is charged for its stated size, as far as 10 Gbit/s could have
/// carried that.
const MAX_BYTES_PER_SECOND: f64 = 1.25e9;

/// The accounts of all copies.
pub(super) struct Copies {
    context: Arc<Context>,
    tasks: Tasks,
    rate_limit: Arc<RateLimit>,
    reservations: Reservations,
    lookups: Semaphore,
    measurements: Semaphore,
}

/// The new replicas that one write adds to a pin. Dropping it refunds an unfinished copy.
pub(super) struct NewReplicas {
    copies: Arc<Copies>,
    /// The size that the pin's root block states.
    n_bytes: Option<u64>,
    targets: Vec<PeerId>,
    /// The targets that lacked the content before the write.
    fetchers: Vec<PeerId>,
    charge: Option<Charge>,
    /// When the write was made. `None` while it is only planned.
    began: Option<Instant>,
    is_stalled: bool,
}

impl Copies {
    pub(super) fn new(context: Arc<Context>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            rate_limit: RateLimit::new(&context.config.repair),
            reservations: Reservations::new(context.membership.turn()),
            lookups: Semaphore::new(MAX_CONCURRENT_PINS),
            measurements: Semaphore::new(MAX_MEASUREMENTS),
            context,
            tasks,
        })
    }

    /// Returns the size that a pin's root block states. Only for the rate limit is that block
    /// downloaded.
    pub(super) async fn size_of(&self, pin: &Pin) -> Option<u64> {
        let _lookup = self.lookups.acquire().await;
        if self.rate_limit.limits_bytes() {
            return self.context.size_of(pin).await.ok();
        }
        sizes::size_of(&self.context, pin, None).await.ok()
    }

    /// Describes a new replica to the planner.
    pub(super) fn demand(&self, n_bytes: Option<u64>) -> Demand {
        let n_members = self.context.membership.live_members().len();
        self.reservations.demand(n_bytes.unwrap_or(0), n_members)
    }

    /// Returns the headroom of the possible targets that may be short of it. Only their daemons
    /// know their limits.
    pub(super) async fn headroom(
        &self,
        n_bytes: Option<u64>,
        view: &ClusterView,
    ) -> BTreeMap<PeerId, u64> {
        let demand = self.demand(n_bytes);
        let plenty = headroom(u64::MAX).saturating_add(demand.n_bytes);
        let may_be_short = |peer: &PeerId| {
            view.peer(peer).is_target() && demand.left_on(peer, view).is_some_and(|n| n < plenty)
        };

        let context = &*self.context;
        let headroom_of = |peer: PeerId| async move {
            let stat = context.repo_stats.recent(context, peer).await?;
            Some((peer, headroom(stat.storage_max)))
        };
        let peers = view.peers.keys().copied().filter(may_be_short);
        let requests: Vec<_> = peers.map(headroom_of).collect();
        join_all(requests).await.into_iter().flatten().collect()
    }

    /// Reserves the space for new replicas on `targets`.
    pub(super) fn plan(
        self: &Arc<Self>,
        targets: Vec<PeerId>,
        n_bytes: Option<u64>,
    ) -> NewReplicas {
        for target in &targets {
            self.reservations.reserve(*target, n_bytes.unwrap_or(0));
        }

        NewReplicas {
            copies: Arc::clone(self),
            n_bytes,
            fetchers: targets.clone(),
            targets,
            charge: None,
            began: None,
            is_stalled: false,
        }
    }

    /// Returns the bytes of a pin that a peer's daemon has, if it has all of them.
    async fn measure(&self, pin: &Pin, peer: PeerId) -> Option<u64> {
        let _measurement = self.measurements.acquire().await;
        sizes::stored_bytes(&self.context, peer, pin).await
    }
}

impl NewReplicas {
    /// Takes over the admission of an earlier plan for the same pin.
    pub(super) fn inherit(&mut self, charge: Option<Charge>) {
        self.charge = charge;
    }

    /// Cancels a plan that is made again, and returns its admission.
    pub(super) fn into_charge(mut self) -> Option<Charge> {
        self.charge.take()
    }

    /// Waits until the targets and the rate limit admit the copy, and returns the time spent
    /// waiting.
    pub(super) async fn admit(&mut self, arrivals: &mut Subscription<'_>) -> Duration {
        let started = Instant::now();
        arrivals.enqueue(&self.targets).await;
        if self.charge.is_none() {
            let n_targets = self.targets.len() as u64;
            let n_bytes = self.n_bytes.map(|n| n.saturating_mul(n_targets));
            self.charge = Some(self.copies.rate_limit.admit(n_bytes).await);
        }
        started.elapsed()
    }

    /// Must directly precede the write. A target that has the content already will fetch nothing.
    pub(super) async fn begin(&mut self, pin: &Pin) {
        if self.copies.rate_limit.limits_bytes() {
            self.fetchers.clear();
            for target in &self.targets {
                if self.copies.measure(pin, *target).await.is_none() {
                    self.fetchers.push(*target);
                }
            }
        }
        self.began = Some(Instant::now());
    }

    /// Updates the accounts from what the allocated peers report. Returns the copy unless it has
    /// ended.
    pub(super) fn follow(mut self, pin: &Pin, evidence: &[(PeerId, Evidence)]) -> Option<Self> {
        let reports: Vec<&Evidence> = evidence
            .iter()
            .filter(|(peer, _)| self.targets.contains(peer))
            .map(|(_, evidence)| evidence)
            .collect();
        if reports.is_empty() {
            return None;
        }
        if reports.iter().all(|report| report.replica.counts()) {
            self.finish(pin);
            return None;
        }

        // A pin that fetches nothing at present lets the others go first.
        let is_fetching = |report: &&Evidence| {
            // The write may not have reached the target yet.
            report.replica == Replica::Unallocated
                || report.replica.is_lacking() && !report.is_stalled
        };
        self.is_stalled = !reports.iter().any(is_fetching);
        if self.is_stalled {
            self.refund();
        }
        Some(self)
    }

    /// Returns whether the rate limit needs to learn how this copy ends.
    pub(super) fn is_metered(&self) -> bool {
        self.copies.rate_limit.limits_bytes() && !self.is_stalled
    }

    fn refund(&mut self) {
        if let Some(charge) = &mut self.charge {
            charge.correct(0);
        }
    }

    /// Corrects the charge for a finished copy in the background.
    fn finish(mut self, pin: &Pin) {
        let copies = Arc::clone(&self.copies);
        let charge = self.charge.take();
        let Some(mut charge) = charge.filter(|_| copies.rate_limit.limits_bytes()) else {
            return;
        };

        let took = self.began.map(|at| at.elapsed()).unwrap_or_default();
        let plausible = (took.as_secs_f64() * MAX_BYTES_PER_SECOND) as u64;
        let estimate = self.n_bytes.unwrap_or(0).min(plausible);
        let fetchers = std::mem::take(&mut self.fetchers);
        let pin = pin.clone();

        self.copies
            .tasks
            .spawn_until_stopped("measuring a copy", async move {
                let n_bytes = match fetchers.first() {
                    Some(target) => copies.measure(&pin, *target).await.unwrap_or(estimate),
                    None => 0,
                };
                charge.correct(n_bytes.saturating_mul(fetchers.len() as u64));
            });
    }
}

impl Drop for NewReplicas {
    fn drop(&mut self) {
        self.refund();

        let reservations = &self.copies.reservations;
        let n_bytes = self.n_bytes.unwrap_or(0);
        for target in &self.targets {
            if self.began.is_some() {
                reservations.finish(*target, n_bytes);
            } else {
                reservations.cancel(target, n_bytes);
            }
        }
    }
}
