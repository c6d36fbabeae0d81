//! Marks the blocks that are in use, and ranks the others.
//!
//! The marks are a sorted table that spills to disk, and that is joined with the index.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;
use std::time::Duration;

use cluster_types::Cid;

use super::rank::{Ranking, Uses};
use super::{FOREVER, MAX_NAMED_PINS, PROVISIONAL, describe_obstacles, empty_directory};
use crate::blocks::Entry;
use crate::lease::{Leased, key, stamp_before};
use crate::local_walk::{Found, LocalWalk, scratch_failed};
use crate::lsm::{Lsm, paged};
use crate::{Error, PinKind, Repo};

/// Unused blocks that are younger than this probably belong to an upload whose pin is on its way.
const PIN_DELAY: Duration = Duration::from_secs(60);

/// Why a DAG is kept.
enum Root {
    /// All blocks of the pin had been written at the stamp.
    Pin(Cid, u64),
    /// The MFS may link to blocks that were never fetched, so only the loss of a block counts.
    Mfs(Cid, u64),
    /// An operation is using the DAG, which may be incomplete.
    Leased,
    /// A pin, with its stamp, or a lease that lasts only until an upload ends.
    Provisional(Cid, Option<u64>),
    /// The DAG is no longer pinned. The number is its rank in the trash, or the stamp of its unpin.
    Unpinned(u64),
}

impl Root {
    /// Returns the mark of the DAG's blocks.
    fn mark(&self) -> u64 {
        match self {
            Self::Unpinned(mark) => *mark,
            Self::Provisional(..) => PROVISIONAL,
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
            Root::Pin(pin, stamp) | Root::Provisional(pin, Some(stamp)) => {
                if self.pins.len() <= MAX_NAMED_PINS {
                    self.pins.insert(pin);
                }
                (stamp, format!("{pin}, which is pinned"))
            }
            Root::Mfs(mfs, stamp) if was_stored || mfs == *cid => {
                (stamp, format!("{mfs}, which is the MFS root"))
            }
            Root::Mfs(..) | Root::Leased | Root::Provisional(_, None) | Root::Unpinned(_) => return,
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

/// The sizes of the blocks that a collection may remove.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) by_rank: BTreeMap<u64, u64>,
    /// The part of them that probably awaits its pin.
    pub(super) n_fresh_bytes: u64,
    /// The size of the blocks that stay, without those of running uploads.
    pub(super) n_kept_bytes: u64,
}

impl Tally {
    pub(super) fn n_removable_bytes(&self) -> u64 {
        self.by_rank.values().sum()
    }

    /// Returns the size of the blocks that count as free space.
    pub(super) fn n_reclaimable_bytes(&self) -> u64 {
        self.n_removable_bytes().saturating_sub(self.n_fresh_bytes)
    }
}

/// The result of one pass over the pins.
pub(super) struct Marking<'a> {
    repo: &'a Repo,
    /// Blocks that were written at this stamp or later are kept.
    horizon: u64,
    ranking: Ranking,
    /// The keys are a multihash, followed by a mark of [`Uses`].
    marks: Lsm,
    /// The stamp up to which blocks may lie below a missing DAG node, and the error that names this
    /// node.
    pub(super) gap: Option<(u64, Error)>,
}

impl<'a> Marking<'a> {
    /// Marks what is reachable. With a grace period, it also marks the trash and the recent unpins.
    pub(super) fn new(
        repo: &'a Repo,
        leased: &Leased,
        grace: Option<Duration>,
    ) -> Result<Self, Error> {
        let ranking = Ranking::new(grace.unwrap_or_default());
        let marks = Lsm::temporary(&repo.scratch_dir());
        let mut gaps = Gaps::default();
        let mut walk = LocalWalk::new(repo, false, |cid: &Cid, root: &Rc<Root>, found| {
            set_mark(&marks, cid, root.mark());
            if let Found::Missing {
                was_stored,
                may_have_links: true,
            } = found
            {
                gaps.record(cid, root, was_stored);
            }
        });

        let check = repo.collector().is_provisional.get();
        let is_provisional = |root: &Cid| check.is_some_and(|check| check(root));
        let mut provisional = Vec::new();

        for pin in repo.pins().stamped() {
            let pin = pin?;
            match pin.pin.kind {
                PinKind::Direct => set_mark(&marks, &pin.cid, FOREVER),
                PinKind::Recursive if is_provisional(&pin.cid) => {
                    provisional.push((pin.cid, Some(pin.complete_at)));
                }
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

        for root in &leased.roots {
            if is_provisional(root) {
                provisional.push((*root, None));
            } else {
                walk.add(*root, Rc::new(Root::Leased))?;
            }
        }
        walk.finish()?;

        for (root, stamp) in provisional {
            walk.add(root, Rc::new(Root::Provisional(root, stamp)))?;
        }
        walk.finish()?;

        if grace.is_some() {
            mark_unpinned(repo, &mut walk, ranking)?;
        }
        drop(walk);

        Ok(Self {
            repo,
            horizon: leased.horizon,
            ranking,
            marks,
            gap: gaps.into_gap(repo.blocks().health.repaired_until()),
        })
    }

    /// Returns whether a block's age allows its removal: it was last written before every lease,
    /// and it is too new to lie below a missing DAG node.
    pub(super) fn may_remove(&self, entry: &Entry) -> bool {
        let may_be_below_gap = self
            .gap
            .as_ref()
            .is_some_and(|(gap, _)| entry.created <= *gap);
        entry.touched < self.horizon && !may_be_below_gap
    }

    /// Adds up the blocks that may be removed.
    pub(super) fn tally(&self) -> Result<Tally, Error> {
        let fresh_since = stamp_before(PIN_DELAY);
        let mut tally = Tally::default();

        self.for_each_block(|block| {
            if !self.repo.blocks().is_present(&block.entry) {
                return Ok(());
            }

            let n_bytes = block.entry.n_bytes();
            if self.is_removable(&block) {
                *tally.by_rank.entry(block.rank).or_default() += n_bytes;
                if block.is_unused && block.entry.touched >= fresh_since {
                    tally.n_fresh_bytes += n_bytes;
                }
            } else if !self.is_being_uploaded(&block) {
                tally.n_kept_bytes += n_bytes;
            }
            Ok(())
        })?;
        Ok(tally)
    }

    fn is_removable(&self, block: &Ranked) -> bool {
        block.rank < PROVISIONAL && self.may_remove(&block.entry)
    }

    fn is_being_uploaded(&self, block: &Ranked) -> bool {
        let is_leased = block.entry.touched >= self.horizon;
        block.rank == PROVISIONAL || block.rank != FOREVER && is_leased
    }

    /// Visits the blocks that may be removed, in the order of the index.
    pub(super) fn for_each_removable(
        &self,
        mut visit: impl FnMut(Ranked) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.for_each_block(|block| {
            if self.is_removable(&block) {
                visit(block)?;
            }
            Ok(())
        })
    }

    fn for_each_block(
        &self,
        mut visit: impl FnMut(Ranked) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut marks = paged(Vec::new(), |after| self.marks.page(after)).peekable();
        let mut previous = Vec::new();

        for row in self.repo.blocks().entries() {
            let (key, entry) = row?;
            assert!(previous < key, "the merge join needs the index in order");
            previous.clone_from(&key);

            let mut uses = Uses::default();
            // No multihash is the start of another, so the marks are in the order of the index.
            let is_reached = |mark: &[u8]| mark <= &key[..] || mark.starts_with(&key);
            while let Some(mark) =
                marks.next_if(|mark| mark.as_ref().ok().is_none_or(|(mark, _)| is_reached(mark)))
            {
                let (mark, _) = mark.map_err(scratch_failed)?;
                if let Some(value) = mark.strip_prefix(&key[..]) {
                    uses.add(value.try_into().map_or(FOREVER, u64::from_be_bytes));
                }
            }

            let rank = self.ranking.of_block(entry.touched, &uses);
            visit(Ranked {
                key,
                entry,
                rank,
                is_unused: uses.is_unused(),
            })?;
        }
        Ok(())
    }
}

/// A stored block and its rank.
pub(super) struct Ranked {
    pub(super) key: Vec<u8>,
    pub(super) rank: u64,
    entry: Entry,
    is_unused: bool,
}

/// Marks the trash, and then the other DAGs that were unpinned within the grace period.
fn mark_unpinned(
    repo: &Repo,
    walk: &mut LocalWalk<Rc<Root>, impl FnMut(&Cid, &Rc<Root>, Found)>,
    ranking: Ranking,
) -> Result<(), Error> {
    let mut trash = match repo.collector().trash.get() {
        Some(list) => list(&|root| repo.may_have_root(root)).map_err(Error::message)?,
        None => Vec::new(),
    };
    trash.sort_by_key(|removal| Reverse(ranking.of_removal(removal)));

    for removal in &trash {
        let root = Root::Unpinned(ranking.of_removal(removal));
        walk.add(removal.root, Rc::new(root))?;
        walk.finish()?;
    }

    let in_trash: HashSet<&Cid> = trash.iter().map(|removal| &removal.root).collect();
    for unpin in repo.pins().unpins() {
        let (cid, stamp) = unpin?;
        if stamp < ranking.grace_start {
            break;
        }
        if !in_trash.contains(&cid) {
            walk.add(cid, Rc::new(Root::Unpinned(stamp)))?;
        }
    }
    walk.finish()
}

fn set_mark(marks: &Lsm, cid: &Cid, mark: u64) {
    let row = [&key(cid)[..], &mark.to_be_bytes()].concat();
    marks.set_and_spill(row, Some(Vec::new()));
}
