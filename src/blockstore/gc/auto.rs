//! Decides when the repository counts as full, and when and how much garbage is collected
//! automatically.
//!
//! A collection removes all old garbage, and then further blocks in the order of their
//! [rank](super::rank) until it has reached its goal. Above the watermark, the goal is to get below
//! it. Blocks within the grace period go only if a write does not fit, or the repository is full.
//!
//! No trash goes for a running upload, which may still fail. The upload gets an *overdraft* instead:
//! it may exceed the limit by the size of the trash. The trash goes once the upload is pinned.
//! A full disk has no overdraft. There the trash goes at once, but only for an upload that will fit.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster_config::Blockstore;
use cluster_types::go::size;
use tracing::{info, warn};

use super::marking::Tally;
use super::rank::Kind;
use super::{Collection, Forecast, WASTE_DIVISOR, compact_packs};
use crate::lease::stamp_before;
use crate::{Error, Repo};

/// A collection that takes longer than this to prepare frees more than it must, so that the next
/// writes do not start another one.
const EXPENSIVE_AFTER: Duration = Duration::from_secs(1);
/// Like [`WASTE_DIVISOR`], if the disk lacks space that the limit would allow.
const URGENT_WASTE_DIVISOR: u64 = 50;
/// Minimum time until a collection that did not free enough is repeated although nothing has
/// changed.
const MIN_BACKOFF: Duration = Duration::from_secs(60);
/// A collection that is not urgent waits this many times the duration of the last one.
const BACKOFF_FACTOR: u32 = 10;
/// Trash up to the capacity divided by this number never goes for an upload of unknown size. It
/// would rarely be enough to let that fit.
const SMALL_TRASH_DIVISOR: u64 = 10;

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

/// An automatic collection that has ended.
pub(super) struct Attempt {
    was_enough: bool,
    has_overdraft: bool,
    ended_at: Instant,
    took: Duration,
    was_urgent: bool,
    causes: Causes,
}

/// The values of which one changes if blocks become garbage, or an upload is pinned.
#[derive(PartialEq, Eq)]
struct Causes {
    n_pins: u64,
    n_unpins: u64,
    used_bytes: u64,
    n_leaf_records: u64,
    oldest_lease: Option<u64>,
}

impl Causes {
    fn of(repo: &Repo) -> Self {
        Self {
            n_pins: repo.pins().n_pins(),
            n_unpins: repo.pins().n_unpins(),
            used_bytes: repo.stat().n_bytes,
            n_leaf_records: repo.collector().n_leaf_records.load(Ordering::Relaxed),
            oldest_lease: repo.leases().oldest(),
        }
    }
}

impl Attempt {
    fn is_worth_repeating(&self, repo: &Repo, is_urgent: bool, is_refused: bool) -> bool {
        let causes = Causes::of(repo);
        let elapsed = self.ended_at.elapsed();
        let has_rested = elapsed >= self.took * BACKOFF_FACTOR;
        // An overdrawn repository looks full for as long as its upload runs.
        if self.has_overdraft && !is_refused {
            return has_rested && (causes != self.causes || elapsed >= MIN_BACKOFF);
        }
        if self.was_enough {
            return is_urgent || has_rested;
        }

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
    /// How far it exceeds its limit. Either this or `free` is zero.
    overdrawn: u64,
    /// What its disks allow, whatever the limit is.
    free_on_disk: u64,
}

impl Usage {
    fn of(repo: &Repo) -> Self {
        let space = repo.blocks().space();
        let excess = repo.blocks().overdrawn_bytes();
        Self {
            used: repo.stat().n_bytes,
            free: space.saturating_sub(excess),
            overdrawn: excess.saturating_sub(space),
            free_on_disk: repo.blocks().disk_space(),
        }
    }

    /// Returns the usage as it would be if the running uploads failed. They have written what a
    /// tally does not count, including the blocks that are newer than it.
    fn without_uploads(self, tally: &Tally) -> Self {
        let used = self
            .used
            .min(tally.n_kept_bytes + tally.n_removable_bytes());
        Self {
            used,
            free: self.capacity().saturating_sub(used),
            overdrawn: used.saturating_sub(self.capacity()),
            ..self
        }
    }

    fn capacity(self) -> u64 {
        let n_bytes = self.used.saturating_add(self.free);
        n_bytes.saturating_sub(self.overdrawn)
    }

    /// Returns how many bytes must go until `n_bytes` are free.
    fn lack_of(self, n_bytes: u64) -> u64 {
        let n_wanted_bytes = n_bytes.saturating_add(self.overdrawn);
        n_wanted_bytes.saturating_sub(self.free)
    }

    /// Returns how much of the `n_removable_bytes` may go for the running uploads, which will store
    /// `n_expected_bytes` more if that is known.
    fn allowance(self, n_removable_bytes: u64, n_expected_bytes: Option<u64>) -> u64 {
        match n_expected_bytes {
            Some(n_bytes) if self.lack_of(n_bytes) > n_removable_bytes => 0,
            Some(_) => n_removable_bytes,
            None => n_removable_bytes.saturating_sub(self.capacity() / SMALL_TRASH_DIVISOR),
        }
    }

    /// Returns the free space below which the repository counts as full. It is left for pins that
    /// are in progress.
    fn headroom(self) -> u64 {
        (self.capacity() / 50)
            .min(1 << 30)
            .max((self.capacity() / 20).min(8 << 20))
    }

    /// Returns how many bytes must go until less than a percentage of the capacity is used.
    fn excess_over(self, percent: u64) -> u64 {
        let mark = (u128::from(self.capacity()) * u128::from(percent)).div_ceil(100);
        let mark = u64::try_from(mark).unwrap_or(u64::MAX);
        self.used.saturating_add(1).saturating_sub(mark)
    }
}

/// What a collection wants to achieve.
#[derive(Clone, Copy)]
struct Goal {
    watermark_percent: u64,
    /// The free space for which it gives up even recent garbage. It is zero unless it is urgent.
    min_free_bytes: u64,
    /// Whether a write waits for the space. Otherwise the uploads may have failed already.
    is_awaited: bool,
}

impl Goal {
    fn is_reached(self, usage: Usage, overdraft_bytes: u64) -> bool {
        if self.min_free_bytes > 0 {
            usage.lack_of(self.min_free_bytes) <= overdraft_bytes
        } else {
            usage.excess_over(self.watermark_percent) == 0
        }
    }

    /// Takes the lowest ranks out of a tally until the goal is exceeded by `slack_bytes`. Returns
    /// the last of them.
    fn take_ranks(
        self,
        tally: &mut Tally,
        usage: Usage,
        slack_bytes: u64,
        forecast: Option<&Forecast>,
    ) -> Option<u64> {
        let with_slack = |n_bytes: u64| match n_bytes {
            0 => 0,
            n_bytes => n_bytes.saturating_add(slack_bytes),
        };
        let settled = usage.without_uploads(tally);
        let n_urgent_bytes = with_slack(usage.lack_of(self.min_free_bytes));
        let n_excess_bytes = with_slack(settled.excess_over(self.watermark_percent));

        let n_uploaded_bytes = usage.used - settled.used;
        let n_expected_bytes = forecast.and_then(|forecast| forecast(n_uploaded_bytes));
        let n_allowed_bytes = if n_uploaded_bytes == 0 && n_expected_bytes.is_none() {
            u64::MAX
        } else if self.is_awaited {
            usage.allowance(tally.n_removable_bytes(), n_expected_bytes)
        } else {
            0
        };

        // A disk has no overdraft, so there the trash must make way at once.
        let n_lacking_on_disk = with_slack(self.min_free_bytes.saturating_sub(usage.free_on_disk));
        let n_lacking_in_limit = settled.lack_of(self.min_free_bytes.min(usage.headroom()));
        let n_for_disk_bytes = n_lacking_on_disk.min(n_allowed_bytes);
        let n_trash_bytes = with_slack(n_lacking_in_limit).max(n_for_disk_bytes);

        let mut n_freed_bytes = 0;
        let mut last = None;
        while let Some(next) = tally.by_rank.first_entry() {
            let n_wanted_bytes = match Kind::of(*next.key()) {
                Kind::OldGarbage => u64::MAX,
                Kind::RecentGarbage => n_urgent_bytes,
                Kind::OldTrash => n_trash_bytes.max(n_excess_bytes),
                Kind::RecentTrash => n_trash_bytes,
            };
            if n_freed_bytes >= n_wanted_bytes {
                break;
            }

            last = Some(*next.key());
            n_freed_bytes += next.remove();
        }
        last
    }
}

/// Returns the storage limit that the node reports, from which a cluster computes its free space.
/// It is capped by the free disk space, and leaves nothing free once the repository counts as full,
/// or cannot write its catalog or index. Performs blocking I/O.
pub fn reported_limit(repo: &Repo) -> u64 {
    let usage = Usage::of(repo);
    let is_full = usage.free < usage.headroom() && reclaimable_bytes(repo) == 0;
    let limit = if is_full || repo.write_fault().is_some() {
        usage.used
    } else {
        usage.capacity()
    };
    limit.min(repo.blocks().max_bytes())
}

/// Returns the size of the trash and the garbage that the node gives up by itself when it needs
/// room. It is zero if giving them up would not let the node take more. Performs blocking I/O.
pub fn reclaimable_bytes(repo: &Repo) -> u64 {
    let usage = Usage::of(repo);
    let n_bytes = repo.collector().survey.n_reclaimable_bytes();
    let n_bytes = n_bytes.min(usage.used);

    let is_enough = n_bytes >= usage.lack_of(usage.headroom());
    let can_collect = !repo.has_lost_pins() && repo.blocks().outage().is_none();
    if is_enough && can_collect && repo.write_fault().is_none() {
        n_bytes
    } else {
        0
    }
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
    if !is_urgent {
        repo.blocks().set_overdraft(0);
    }

    let is_due = is_urgent || usage.excess_over(policy.watermark_percent) > 0;
    if !is_due {
        return;
    }
    if let Some(last) = &*last
        && !last.is_worth_repeating(repo, is_urgent, needed_bytes > 0)
    {
        return;
    }

    let started_at = Instant::now();
    let Some(spared) = repo.collector().gate.pass() else {
        return;
    };

    let causes = Causes::of(repo);
    repo.collector().survey.set_spared(spared.clone());
    let _leases = repo.leases().protect_dags(spared);
    let goal = Goal {
        watermark_percent: policy.watermark_percent,
        min_free_bytes: if is_urgent {
            needed_bytes.saturating_add(usage.headroom())
        } else {
            0
        },
        is_awaited: needed_bytes > 0,
    };
    let mut overdraft_bytes = 0;
    let collected = collect(repo, goal, started_at, &mut overdraft_bytes);
    repo.blocks().set_overdraft(overdraft_bytes);
    match collected {
        Ok(()) | Err(Error::Stopped) => {}
        Err(cause) => warn!(target: "node", "automatic garbage collection: {cause}"),
    }

    let after = Usage::of(repo);
    if after.used < usage.used {
        let freed = size::bytes(usage.used - after.used);
        info!(target: "node", routine = true, "automatic garbage collection has freed {freed}");
    }

    *last = Some(Attempt {
        was_enough: goal.is_reached(after, overdraft_bytes),
        has_overdraft: overdraft_bytes > 0,
        ended_at: Instant::now(),
        took: started_at.elapsed(),
        was_urgent: is_urgent,
        causes: Causes {
            used_bytes: after.used,
            ..causes
        },
    });
}

/// Returns the grace period, which is zero without automatic collection.
pub(super) fn grace(repo: &Repo) -> Duration {
    let policy = repo.collector().policy.as_ref();
    policy.map_or(Duration::ZERO, |policy| policy.grace)
}

/// Forgets the unpins whose grace period is over. Performs blocking I/O.
pub(crate) fn forget_old_unpins(repo: &Repo) -> Result<(), Error> {
    repo.pins().forget_unpins(stamp_before(grace(repo)))
}

/// Removes the old garbage, and as many further blocks as the goal needs. Sets `overdraft_bytes` if
/// running uploads need the place of the trash, also if it then reports a missing DAG node.
fn collect(
    repo: &Repo,
    goal: Goal,
    started_at: Instant,
    overdraft_bytes: &mut u64,
) -> Result<(), Error> {
    if repo.has_lost_pins() {
        return Err(Error::message(
            "it is suspended because pins may be lost; see `ipfs-cluster-ctl health summary`",
        ));
    }

    let collection = Collection::mark(repo, Some(grace(repo)))?;
    let mut tally = collection.marking.tally()?;
    let slack_bytes = if started_at.elapsed() >= EXPENSIVE_AFTER {
        Usage::of(repo).headroom()
    } else {
        0
    };

    // One sweep is enough, unless a disk gets back less than the size of the blocks.
    loop {
        let usage = Usage::of(repo);
        let forecast = repo.collector().forecast.get();
        let max_rank = goal.take_ranks(&mut tally, usage, slack_bytes, forecast);
        if let Some(max_rank) = max_rank {
            collection.sweep(max_rank, &mut |_| {})?;
        }

        let usage = Usage::of(repo);
        let is_disk_short =
            usage.free < goal.min_free_bytes && usage.capacity() < repo.blocks().max_bytes();
        if is_disk_short {
            compact_packs(repo, URGENT_WASTE_DIVISOR);
        }

        let has_room = Usage::of(repo).free >= goal.min_free_bytes;
        if max_rank.is_none() || has_room || repo.blocks().outage().is_some() {
            break;
        }
    }

    if Usage::of(repo).free < goal.min_free_bytes {
        *overdraft_bytes = tally.n_removable_bytes();
    }

    let survey = &repo.collector().survey;
    survey.set_reclaimable(tally.n_reclaimable_bytes());
    let gap = collection.end();
    compact_packs(repo, WASTE_DIVISOR);
    gap.map_or(Ok(()), Err)
}
