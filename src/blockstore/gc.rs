//! Mark-and-sweep garbage collection. Pins and the mutable file system (MFS) are the roots.
//!
//! Adding and pinning continue during a collection, and leases protect their blocks (see
//! [`super::lease`]).
//!
//! If a DAG node of a pin is missing, the blocks below it look like garbage. All of them were
//! written before the pin was complete, so the collection keeps the blocks of that age and removes
//! only newer garbage.

mod auto;
mod gate;
mod marking;
mod rank;
mod survey;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cluster_config::Blockstore;
use cluster_types::Cid;
use multihash::Multihash;
use parking_lot::Mutex;
use tracing::warn;

pub(crate) use self::auto::{forget_old_unpins, make_space};
pub use self::auto::{reclaimable_bytes, reported_limit};
pub use self::gate::Check;
use self::marking::Marking;
pub use self::rank::{Removal, TrashList};
pub(crate) use self::survey::survey_if_due;
use super::Error;
use super::lease::CollectionGuard;
use super::local_walk::LocalWalk;
use crate::Repo;
use crate::blocks::compaction::{Remover, compact};
use crate::blocks::{Coverage, Entry};

/// Number of blocks that are removed each time the write lock is taken.
const BATCH: usize = 1024;
/// A pack is compacted after a collection if dead blocks take more than one part in this number.
const WASTE_DIVISOR: u64 = 4;
/// The [rank] of a pinned block.
const FOREVER: u64 = u64::MAX;
/// The [rank] of a block that only a running upload keeps.
const PROVISIONAL: u64 = FOREVER - 1;

/// Maximum number of pins that a message names.
const MAX_NAMED_PINS: usize = 20;

/// Says whether a DAG is pinned only until its upload ends. It may perform blocking I/O.
pub type IsProvisional = Box<dyn Fn(&Cid) -> bool + Send + Sync>;

/// Estimates how many more bytes the running uploads will store, from those that they have stored.
/// It returns `None` if their size is unknown.
pub type Forecast = Box<dyn Fn(u64) -> Option<u64> + Send + Sync>;

/// The settings and counters of garbage collection.
pub struct Collector {
    policy: Option<auto::Policy>,
    /// Held for a whole collection. It has the last automatic one.
    running: Mutex<Option<auto::Attempt>>,
    gate: gate::Gate,
    trash: OnceLock<TrashList>,
    is_provisional: OnceLock<IsProvisional>,
    forecast: OnceLock<Forecast>,
    survey: survey::Survey,
    has_kept_garbage: AtomicBool,
    /// How often missing blocks have turned out to be leaves, which restrict no collection.
    n_leaf_records: AtomicU64,
    pub n_collections: AtomicU64,
    pub collected_bytes: AtomicU64,
}

impl Collector {
    pub(crate) fn new(config: &Blockstore) -> Self {
        Self {
            policy: auto::Policy::of(config),
            running: Mutex::default(),
            gate: gate::Gate::default(),
            trash: OnceLock::new(),
            is_provisional: OnceLock::new(),
            forecast: OnceLock::new(),
            survey: survey::Survey::default(),
            has_kept_garbage: AtomicBool::new(false),
            n_leaf_records: AtomicU64::new(0),
            n_collections: AtomicU64::new(0),
            collected_bytes: AtomicU64::new(0),
        }
    }

    /// Makes each automatic collection ask `check` first. Only the first call has an effect.
    pub fn set_gate(&self, check: Check) {
        let _ = self.gate.check.set(check);
    }

    /// Makes automatic collections keep the listed removals while there is room. Only the first
    /// call has an effect.
    pub fn set_trash(&self, list: TrashList) {
        let _ = self.trash.set(list);
    }

    /// Names the pins for which no trash is given up. Only the first call has an effect.
    pub fn set_provisional(&self, is_provisional: IsProvisional) {
        let _ = self.is_provisional.set(is_provisional);
    }

    /// Keeps the trash from uploads that will not fit on the disks. Only the first call has an
    /// effect.
    pub fn set_forecast(&self, forecast: Forecast) {
        let _ = self.forecast.set(forecast);
    }

    /// Returns whether the last collection has met a missing DAG node.
    pub fn has_kept_garbage(&self) -> bool {
        self.has_kept_garbage.load(Ordering::Relaxed)
    }

    pub(crate) fn count_recorded_leaves(&self) {
        self.n_leaf_records.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn is_automatic(&self) -> bool {
        self.policy.is_some()
    }
}

/// Removes all unreachable blocks, without a grace period, after any running collection has ended.
/// Calls `removed` for each with a CID of the raw codec, as Kubo reports it. If a pin is incomplete,
/// it removes what is safe and then fails. Performs blocking I/O.
pub fn collect(repo: &Repo, mut removed: impl FnMut(Cid)) -> Result<(), Error> {
    let _running = repo.collector().running.lock();
    let collection = Collection::mark(repo, None)?;
    collection.sweep(FOREVER, &mut removed)?;
    let gap = collection.end();
    repo.collector().survey.set_reclaimable(0);
    repo.blocks().set_overdraft(0);

    compact_packs(repo, WASTE_DIVISOR);
    repo.pins().forget_unpins(repo.leases().stamp())?;
    repo.forget_lost_pins()?;
    gap.map_or(Ok(()), Err)
}

/// Marks the local blocks of a DAG as live if a garbage collection is running, because the DAG is
/// about to become reachable. Performs blocking I/O.
pub fn protect(repo: &Repo, root: Cid) -> Result<(), Error> {
    if !repo.leases().is_collecting() {
        return Ok(());
    }

    let mut walk = LocalWalk::new(repo, false, |cid: &Cid, (): &(), _| {
        repo.leases().mark([cid]);
    });
    walk.add(root, ())?;
    walk.finish()
}

/// Converts a block's storage key to the raw-codec CID that garbage collection and `refs/local`
/// report.
pub fn raw_cid(key: &[u8]) -> Option<Cid> {
    Multihash::from_bytes(key)
        .ok()
        .map(|hash| Cid::new_v1(ipld::RAW, hash))
}

/// The block of an empty UnixFS directory.
pub const EMPTY_DIRECTORY: &[u8] = &[0x0a, 2, 8, 1];

/// Returns the CIDv0 of [`EMPTY_DIRECTORY`], which is the root of an MFS that has never been
/// written.
pub fn empty_directory() -> Cid {
    let hash = ipld::hash::digest(ipld::names::SHA2_256, 32, EMPTY_DIRECTORY).unwrap_or_default();
    Cid::new_v0(hash).unwrap_or_else(|_| Cid::new_v1(ipld::DAG_PB, hash))
}

/// Names the pins that lack DAG nodes, and tells the operator what to do. Returns `None` if there
/// are none.
pub fn describe_obstacles(pins: impl IntoIterator<Item = Cid>) -> Option<String> {
    let mut pins = pins.into_iter();
    let named: Vec<String> = pins
        .by_ref()
        .take(MAX_NAMED_PINS)
        .map(|pin| pin.to_string())
        .collect();
    if named.is_empty() {
        return None;
    }

    let named = named.join(", ");
    let others = if pins.next().is_some() {
        " and others"
    } else {
        ""
    };
    Some(format!(
        "Older garbage cannot be collected while these pins lack DAG nodes: {named}{others}. \
         If no other node has them, add their content again or unpin them, and then run \
         \"ipfs-cluster-ctl ipfs gc\"."
    ))
}

/// Compacts packs. A failure is not fatal, because the blocks are removed anyway.
fn compact_packs(repo: &Repo, waste_divisor: u64) {
    match compact(repo.blocks(), Some(waste_divisor)) {
        Ok(()) | Err(Error::Stopped) => {}
        Err(cause) => {
            warn!(
                target: "node",
                "the space of some removed blocks is not returned yet: {cause}"
            );
        }
    }
}

/// A collection whose marking is done.
struct Collection<'a> {
    repo: &'a Repo,
    marking: Marking<'a>,
    _running: CollectionGuard,
}

impl<'a> Collection<'a> {
    /// Starts a collection, and marks like [`Marking::new`].
    fn mark(repo: &'a Repo, grace: Option<Duration>) -> Result<Self, Error> {
        repo.blocks().wait_for(Coverage::Complete)?;
        let (leased, running) = repo.leases().start_collection().ok_or(Error::Collecting)?;
        repo.collector()
            .n_collections
            .fetch_add(1, Ordering::Relaxed);

        Ok(Self {
            repo,
            marking: Marking::new(repo, &leased, grace)?,
            _running: running,
        })
    }

    /// Removes the blocks that nothing keeps, up to a [rank].
    fn sweep(&self, max_rank: u64, removed: &mut dyn FnMut(Cid)) -> Result<(), Error> {
        assert!(
            self.repo.leases().is_collecting(),
            "other operations mark their blocks during a sweep"
        );

        let mut remover = Remover::new(self.repo.blocks())?;
        let mut garbage = Vec::new();
        self.marking.for_each_removable(|block| {
            if block.rank <= max_rank {
                garbage.push(block.key);
            }
            if garbage.len() == BATCH {
                self.remove(&mut remover, std::mem::take(&mut garbage), removed)?;
            }
            Ok(())
        })?;

        self.remove(&mut remover, garbage, removed)?;
        remover.finish()
    }

    /// Removes those blocks of a batch that are still garbage under the write lock, and reports
    /// them.
    fn remove(
        &self,
        remover: &mut Remover<'_>,
        keys: Vec<Vec<u8>>,
        removed: &mut dyn FnMut(Cid),
    ) -> Result<(), Error> {
        let is_garbage =
            |entry: &Entry, is_marked: bool| !is_marked && self.marking.may_remove(entry);
        let collected_bytes = &self.repo.collector().collected_bytes;

        for (key, n_bytes) in remover.remove(keys, is_garbage)? {
            collected_bytes.fetch_add(n_bytes, Ordering::Relaxed);
            if let Some(cid) = raw_cid(&key) {
                removed(cid);
            }
        }
        Ok(())
    }

    /// Ends the collection, and returns the error about a missing DAG node.
    fn end(self) -> Option<Error> {
        self.repo
            .collector()
            .has_kept_garbage
            .store(self.marking.gap.is_some(), Ordering::Relaxed);
        let (_, error) = self.marking.gap?;

        // The repair may not know about the block yet.
        if !self.repo.blocks().health.needs_pin_check() {
            self.repo.blocks().health.request_pin_check();
        }
        Some(error)
    }
}

#[cfg(test)]
mod tests;
