//! Mark-and-sweep garbage collection. Pins and the mutable file system (MFS) are the roots.
//!
//! Adding and pinning continue during a collection, and leases protect their blocks (see
//! [`super::lease`]). The marks are a sorted table that spills to disk, and the sweep joins it with
//! the index.
//!
//! If a DAG node of a pin is missing, the blocks below it look like garbage. All of them were
//! written before the pin was complete, so the collection keeps the blocks of that age and removes
//! only newer garbage.

mod auto;
mod gate;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cluster_config::Blockstore;
use cluster_types::Cid;
use multihash::Multihash;
use parking_lot::Mutex;
use tracing::warn;

pub use self::auto::reported_limit;
pub(crate) use self::auto::{forget_old_unpins, make_space};
pub use self::gate::Check;
use super::Error;
use super::lease::{CollectionStart, key};
use super::local_walk::{Found, LocalWalk, scratch_failed};
use crate::blocks::compaction::{Remover, compact};
use crate::blocks::{Coverage, Entry};
use crate::lsm::{Lsm, paged};
use crate::{PinKind, Repo};

/// Number of blocks that are removed each time the write lock is taken.
const BATCH: usize = 1024;
/// A pack is compacted after a collection if dead blocks take more than one part in this number.
const WASTE_DIVISOR: u64 = 4;
/// The stamp until which a pinned block is kept.
const FOREVER: u64 = u64::MAX;

/// Maximum number of pins that a message names.
const MAX_NAMED_PINS: usize = 20;

/// The settings and counters of garbage collection.
pub struct Collector {
    policy: Option<auto::Policy>,
    /// Held for a whole collection. It has the last automatic one if that did not free enough.
    running: Mutex<Option<auto::Attempt>>,
    gate: gate::Gate,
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

/// Why a DAG is kept.
enum Root {
    /// All blocks of the pin had been written at the stamp.
    Pin(Cid, u64),
    /// The MFS may link to blocks that were never fetched, so only the loss of a block counts.
    Mfs(Cid, u64),
    /// An operation is using the DAG, which may be incomplete.
    Leased,
    /// The DAG was unpinned at the stamp, and counts as written then.
    Unpinned(u64),
}

impl Root {
    /// Returns the stamp until which the blocks of the DAG count as in use.
    fn in_use_until(&self) -> u64 {
        match self {
            Self::Unpinned(stamp) => *stamp,
            Self::Pin(..) | Self::Mfs(..) | Self::Leased => FOREVER,
        }
    }
}

/// The DAG nodes that the marking has found missing.
#[derive(Default)]
struct Gaps {
    /// The latest stamp of an incomplete DAG, and the message that names its missing node.
    newest: Option<(u64, String)>,
    /// The incomplete pins, of which it keeps one more than a message names.
    pins: BTreeSet<Cid>,
}

impl Gaps {
    /// Records a missing block that may have links, unless its DAG is allowed to be incomplete.
    fn record(&mut self, cid: &Cid, root: &Root, was_stored: bool) {
        let (stamp, what) = match *root {
            Root::Pin(pin, stamp) => {
                if self.pins.len() <= MAX_NAMED_PINS {
                    self.pins.insert(pin);
                }
                (stamp, format!("{pin}, which is pinned"))
            }
            Root::Mfs(mfs, stamp) if was_stored || mfs == *cid => {
                (stamp, format!("{mfs}, which is the MFS root"))
            }
            Root::Mfs(..) | Root::Leased | Root::Unpinned(_) => return,
        };

        if self.newest.as_ref().is_none_or(|(other, _)| *other < stamp) {
            let message = format!(
                "could not walk {what}: ipld: could not find {cid}; garbage that is older than it \
                 was kept, so add the content again or remove it"
            );
            self.newest = Some((stamp, message));
        }
    }

    /// Returns the stamp up to which blocks may lie below a missing DAG node, and the error that
    /// names this node.
    fn into_gap(self, repaired_until: u64) -> Option<(u64, Error)> {
        let (stamp, message) = self.newest?;
        let message = match describe_obstacles(self.pins) {
            Some(pins) => format!("{message}. {pins}"),
            None => message,
        };
        Some((stamp.max(repaired_until), Error::message(message)))
    }
}

/// A collection whose marking is done.
struct Collection<'a> {
    repo: &'a Repo,
    start: CollectionStart,
    /// The keys are a multihash, followed by a stamp until which the block was in use.
    marks: Lsm,
    /// The stamp up to which blocks may lie below a missing DAG node, and the error that names this
    /// node.
    gap: Option<(u64, Error)>,
}

impl<'a> Collection<'a> {
    /// Starts a collection, and marks what is reachable or was unpinned since the stamp
    /// `unpinned_since`.
    fn mark(repo: &'a Repo, unpinned_since: Option<u64>) -> Result<Self, Error> {
        repo.blocks().wait_for(Coverage::Complete)?;
        let start = repo.leases().start_collection().ok_or(Error::Collecting)?;
        repo.collector()
            .n_collections
            .fetch_add(1, Ordering::Relaxed);

        let marks = Lsm::temporary(&repo.scratch_dir());
        let mut gaps = Gaps::default();
        let mut walk = LocalWalk::new(repo, false, |cid: &Cid, root: &Rc<Root>, found| {
            set_mark(&marks, cid, root.in_use_until());
            if let Found::Missing {
                was_stored,
                may_have_links: true,
            } = found
            {
                gaps.record(cid, root, was_stored);
            }
        });

        for pin in repo.pins().stamped() {
            let pin = pin?;
            match pin.pin.kind {
                PinKind::Direct => set_mark(&marks, &pin.cid, FOREVER),
                PinKind::Recursive => {
                    walk.add(pin.cid, Rc::new(Root::Pin(pin.cid, pin.complete_at)))?;
                }
            }
        }
        // A DAG node is visited once, so each kind of root must be done before a weaker kind
        // starts.
        walk.finish()?;

        if let Some(mfs) = repo.mfs_root()? {
            walk.add(mfs, Rc::new(Root::Mfs(mfs, repo.mfs_stamp()?)))?;
            walk.finish()?;
        } else {
            set_mark(&marks, &empty_directory(), FOREVER);
        }

        for root in &start.roots {
            walk.add(*root, Rc::new(Root::Leased))?;
        }
        walk.finish()?;

        if let Some(since) = unpinned_since {
            for unpin in repo.pins().unpins() {
                let (cid, stamp) = unpin?;
                if stamp < since {
                    break;
                }
                walk.add(cid, Rc::new(Root::Unpinned(stamp)))?;
            }
        }
        walk.finish()?;
        drop(walk);

        let gap = gaps.into_gap(repo.blocks().health.repaired_until());
        Ok(Self {
            repo,
            start,
            marks,
            gap,
        })
    }

    /// Removes the unmarked blocks that were last written or unpinned before a stamp.
    fn sweep(&self, before: u64, removed: &mut dyn FnMut(Cid)) -> Result<(), Error> {
        assert!(
            self.repo.leases().is_collecting(),
            "other operations mark their blocks during a sweep"
        );

        let blocks = self.repo.blocks();
        let mut remover = Remover::new(blocks)?;
        let mut marks = paged(Vec::new(), |after| self.marks.page(after)).peekable();
        let mut garbage = Vec::new();
        let mut previous = Vec::new();

        for row in blocks.entries() {
            let (key, entry) = row?;
            assert!(previous < key, "the merge join needs the index in order");
            previous.clone_from(&key);

            let mut is_kept = !self.is_old(&entry, before);
            // No multihash is the start of another, so the marks are in the order of the index.
            let is_reached = |mark: &[u8]| mark <= &key[..] || mark.starts_with(&key);
            while let Some(mark) =
                marks.next_if(|mark| mark.as_ref().ok().is_none_or(|(mark, _)| is_reached(mark)))
            {
                let (mark, _) = mark.map_err(scratch_failed)?;
                let in_use_until = mark.strip_prefix(&key[..]);
                is_kept |= in_use_until.is_some_and(|until| until >= &before.to_be_bytes()[..]);
            }

            if !is_kept {
                garbage.push(key);
            }
            if garbage.len() == BATCH {
                self.remove(&mut remover, std::mem::take(&mut garbage), before, removed)?;
            }
        }

        self.remove(&mut remover, garbage, before, removed)?;
        remover.finish()
    }

    /// Returns whether a block's age allows its removal: it was last written before `before` and
    /// before every lease, and it is too new to lie below a missing DAG node.
    fn is_old(&self, entry: &Entry, before: u64) -> bool {
        let may_be_below_gap = self
            .gap
            .as_ref()
            .is_some_and(|(gap, _)| entry.created <= *gap);
        entry.touched < self.start.horizon.min(before) && !may_be_below_gap
    }

    /// Removes those blocks of a batch that are still garbage under the write lock, and reports
    /// them.
    fn remove(
        &self,
        remover: &mut Remover<'_>,
        keys: Vec<Vec<u8>>,
        before: u64,
        removed: &mut dyn FnMut(Cid),
    ) -> Result<(), Error> {
        let is_garbage = |entry: &Entry, is_marked: bool| !is_marked && self.is_old(entry, before);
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
            .store(self.gap.is_some(), Ordering::Relaxed);
        let (_, error) = self.gap?;

        // The repair may not know about the block yet.
        if !self.repo.blocks().health.needs_pin_check() {
            self.repo.blocks().health.request_pin_check();
        }
        Some(error)
    }
}

/// Records that a block was in use until a stamp.
fn set_mark(marks: &Lsm, cid: &Cid, until: u64) {
    let mark = [&key(cid)[..], &until.to_be_bytes()].concat();
    marks.set_and_spill(mark, Some(Vec::new()));
}

#[cfg(test)]
mod tests;
