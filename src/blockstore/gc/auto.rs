//! Decides when the repository counts as full, and when and how much garbage is collected
//! automatically.
//!
//! Above the watermark, garbage older than the grace period is removed. If a write does not fit or
//! the repository counts as full, the period is shortened step by step until there is enough space,
//! so the oldest garbage goes first.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster_config::Blockstore;
use cluster_types::go::size;
use tracing::{info, warn};

use super::{Collection, FOREVER, WASTE_DIVISOR, compact_packs};
use crate::lease::stamp_before;
use crate::{Error, Repo};

/// The factor by which each step shortens the grace period.
const GRACE_DIVISOR: u32 = 8;
/// The shortest grace period before none is left.
const MIN_GRACE: Duration = Duration::from_millis(100);
/// Like [`WASTE_DIVISOR`], if the disk lacks space that the limit would allow.
const URGENT_WASTE_DIVISOR: u64 = 50;
/// Minimum time until a collection that did not free enough is repeated although nothing has
/// changed.
const MIN_BACKOFF: Duration = Duration::from_secs(60);
/// After a collection that did not free enough, the next one waits this many times its duration.
const BACKOFF_FACTOR: u32 = 10;

pub(super) struct Policy {
    watermark_percent: u64,
    grace: Duration,
}

impl Policy {
    pub(super) fn of(config: &Blockstore) -> Option<Self> {
        config.auto_gc.then(|| Self {
            watermark_percent: config.gc_watermark,
            grace: config.gc_grace.to_std(),
        })
    }
}

/// A collection that did not free enough.
pub(super) struct Attempt {
    ended_at: Instant,
    took: Duration,
    was_urgent: bool,
    causes: Causes,
}

/// The values of which one changes if blocks become garbage.
#[derive(PartialEq, Eq)]
struct Causes {
    n_unpins: u64,
    used_bytes: u64,
    n_leaf_records: u64,
    oldest_lease: Option<u64>,
}

impl Causes {
    fn of(repo: &Repo) -> Self {
        Self {
            n_unpins: repo.pins().n_unpins(),
            used_bytes: repo.stat().n_bytes,
            n_leaf_records: repo.collector().n_leaf_records.load(Ordering::Relaxed),
            oldest_lease: repo.leases().oldest(),
        }
    }
}

impl Attempt {
    fn is_worth_repeating(&self, repo: &Repo, is_urgent: bool) -> bool {
        let causes = Causes::of(repo);
        let elapsed = self.ended_at.elapsed();
        let has_rested = elapsed >= self.took * BACKOFF_FACTOR;

        let has_changed = !self.was_urgent
            || causes.n_unpins != self.causes.n_unpins
            || (has_rested && causes != self.causes);
        (is_urgent && has_changed) || (has_rested && elapsed >= MIN_BACKOFF)
    }
}

/// The used and the free bytes of a repository.
#[derive(Clone, Copy)]
struct Usage {
    used: u64,
    free: u64,
}

impl Usage {
    fn of(repo: &Repo) -> Self {
        Self {
            used: repo.stat().n_bytes,
            free: repo.blocks().space(),
        }
    }

    fn capacity(self) -> u64 {
        self.used.saturating_add(self.free)
    }

    /// Returns the free space below which the repository counts as full. It is left for pins that
    /// are in progress.
    fn headroom(self) -> u64 {
        (self.capacity() / 50)
            .min(1 << 30)
            .max((self.capacity() / 20).min(8 << 20))
    }

    fn is_above(self, percent: u64) -> bool {
        u128::from(self.used) * 100 >= u128::from(self.capacity()) * u128::from(percent)
    }
}

/// Returns the storage limit that the node reports, from which a cluster computes its free space.
/// It is capped by the free disk space, and leaves nothing free once the repository counts as full,
/// or cannot write its catalog or index. Performs blocking I/O.
pub fn reported_limit(repo: &Repo) -> u64 {
    let usage = Usage::of(repo);
    let is_closed = usage.free < usage.headroom() || repo.write_fault().is_some();
    let limit = if is_closed {
        usage.used
    } else {
        usage.capacity()
    };
    limit.min(repo.blocks().max_bytes())
}

/// Collects garbage if that is automatic and due. `needed_bytes` is the size of a write that was
/// refused, or zero. Performs blocking I/O.
pub(crate) fn make_space(repo: &Repo, needed_bytes: u64) {
    let Some(policy) = &repo.collector().policy else {
        return;
    };

    let mut last = repo.collector().running.lock();
    let usage = Usage::of(repo);
    // A directory that is out of use has no free space, however much is deleted.
    if repo.blocks().outage().is_some() {
        return;
    }

    let is_urgent = usage.free < usage.headroom().max(needed_bytes);
    let is_due = is_urgent || usage.is_above(policy.watermark_percent);
    if !is_due {
        return;
    }
    if let Some(last) = &*last
        && !last.is_worth_repeating(repo, is_urgent)
    {
        return;
    }

    let Some(spared) = repo.collector().gate.pass() else {
        return;
    };

    let started_at = Instant::now();
    let causes = Causes::of(repo);
    let _leases = repo.leases().protect_dags(spared);
    // Twice the headroom keeps the next write from starting another collection.
    let wanted_bytes = if is_urgent {
        needed_bytes.saturating_add(2 * usage.headroom())
    } else {
        0
    };
    match collect(repo, policy, wanted_bytes) {
        Ok(()) | Err(Error::Stopped) => {}
        Err(cause) => warn!(target: "node", "automatic garbage collection: {cause}"),
    }

    let after = Usage::of(repo);
    if after.used < usage.used {
        let freed = size::bytes(usage.used - after.used);
        info!(target: "node", routine = true, "automatic garbage collection has freed {freed}");
    }

    let is_enough = if is_urgent {
        after.free >= wanted_bytes
    } else {
        !after.is_above(policy.watermark_percent)
    };
    let causes = Causes {
        used_bytes: after.used,
        ..causes
    };
    *last = (!is_enough).then(|| Attempt {
        ended_at: Instant::now(),
        took: started_at.elapsed(),
        was_urgent: is_urgent,
        causes,
    });
}

/// Forgets the unpins whose grace period is over. Performs blocking I/O.
pub(crate) fn forget_old_unpins(repo: &Repo) -> Result<(), Error> {
    let grace = repo
        .collector()
        .policy
        .as_ref()
        .map_or(Duration::ZERO, |policy| policy.grace);
    repo.pins().forget_unpins(stamp_before(grace))
}

/// Removes the garbage that is older than the grace period, and younger garbage until
/// `wanted_bytes` are free.
fn collect(repo: &Repo, policy: &Policy, wanted_bytes: u64) -> Result<(), Error> {
    if repo.has_lost_pins() {
        return Err(Error::message(
            "it is suspended because pins may be lost; see `ipfs-cluster-ctl health summary`",
        ));
    }

    let collection = Collection::mark(repo, Some(stamp_before(policy.grace)))?;
    let mut grace = policy.grace;
    loop {
        let is_last_step = grace < MIN_GRACE;
        let before = if is_last_step {
            FOREVER
        } else {
            stamp_before(grace)
        };
        collection.sweep(before, &mut |_| {})?;

        let usage = Usage::of(repo);
        let is_disk_short =
            usage.free < wanted_bytes && usage.capacity() < repo.blocks().max_bytes();
        if is_disk_short {
            compact_packs(repo, URGENT_WASTE_DIVISOR);
        }

        let is_done = is_last_step
            || Usage::of(repo).free >= wanted_bytes
            || repo.blocks().outage().is_some();
        if is_done {
            break;
        }
        grace /= GRACE_DIVISOR;
    }

    let gap = collection.end();
    compact_packs(repo, WASTE_DIVISOR);
    gap.map_or(Ok(()), Err)
}
