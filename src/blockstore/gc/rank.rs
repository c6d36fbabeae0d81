//! The order in which an automatic collection gives up blocks.
//!
//! Each block has a *rank*, and lower ranks go first. A rank is a class followed by a stamp:
//!
//! | class | blocks |
//! | --- | --- |
//! | 0 | garbage that is older than the grace period |
//! | 1 | garbage that was written or unpinned within the grace period |
//! | 2, 3 | older removals in the trash: first those of guests, and then the others |
//! | 4, 5 | removals within the grace period, in the same order |
//!
//! *Garbage* is what no removal in the trash has, so it cannot be restored.
//! A block that several removals share has the highest of their ranks.

use std::time::Duration;

use cluster_types::{Cid, api};

use crate::lease::stamp_before;

/// The number of low bits of a rank that hold its stamp.
const STAMP_BITS: u32 = 60;
const STAMP_MASK: u64 = (1 << STAMP_BITS) - 1;

/// The number of leading bits of an age that tell recent writes apart. It bounds the number of
/// ranks.
const AGE_BITS: u32 = 5;

const RECENT_GARBAGE_CLASS: u64 = 1;
const OLD_GUEST_CLASS: u64 = 2;
const OLD_CLASS: u64 = 3;
const RECENT_GUEST_CLASS: u64 = 4;
const RECENT_CLASS: u64 = 5;

/// The rank of old garbage.
pub(super) const GARBAGE: u64 = 0;

/// A removed pin that the owner of the repository can still restore.
#[derive(Debug, Clone, Copy)]
pub struct Removal {
    pub root: Cid,
    /// The time of the removal in Unix microseconds.
    pub stamp: u64,
    /// Whether a guest has removed it.
    pub is_of_guest: bool,
}

/// Lists the removals whose root passes the given test. Performs blocking I/O.
pub type TrashList = Box<dyn Fn(&dyn Fn(&Cid) -> bool) -> api::Result<Vec<Removal>> + Send + Sync>;

/// What the marks say about one block.
#[derive(Default)]
pub(super) struct Uses {
    /// The stamp of the latest unpin of a DAG with this block.
    unpinned_at: u64,
    /// The highest rank of the pins and removals with this block.
    rank: Option<u64>,
}

impl Uses {
    /// Adds a mark, which is either a rank or the stamp of an unpin.
    pub(super) fn add(&mut self, mark: u64) {
        if mark <= STAMP_MASK {
            self.unpinned_at = self.unpinned_at.max(mark);
        } else {
            self.rank = self.rank.max(Some(mark));
        }
    }

    /// Returns whether nothing is known about the block but its writes.
    pub(super) const fn is_unused(&self) -> bool {
        self.unpinned_at == 0 && self.rank.is_none()
    }
}

/// Computes ranks at one moment.
#[derive(Clone, Copy)]
pub(super) struct Ranking {
    now: u64,
    /// The stamp at which the grace period begins.
    pub(super) grace_start: u64,
}

impl Ranking {
    pub(super) fn new(grace: Duration) -> Self {
        Self {
            now: stamp_before(Duration::ZERO),
            grace_start: stamp_before(grace),
        }
    }

    pub(super) fn of_removal(self, removal: &Removal) -> u64 {
        let is_recent = removal.stamp >= self.grace_start;
        let class = match (is_recent, removal.is_of_guest) {
            (false, true) => OLD_GUEST_CLASS,
            (false, false) => OLD_CLASS,
            (true, true) => RECENT_GUEST_CLASS,
            (true, false) => RECENT_CLASS,
        };
        rank(class, removal.stamp)
    }

    /// Returns the rank of a block that was last written at the stamp `written_at`.
    pub(super) fn of_block(self, written_at: u64, uses: &Uses) -> u64 {
        let used_at = written_at.max(uses.unpinned_at);
        if used_at < self.grace_start {
            return uses.rank.unwrap_or(GARBAGE);
        }

        match uses.rank {
            // The writes before a removal were those of the removed pin.
            Some(own) if used_at <= own & STAMP_MASK => own,
            // A later write gives a block of the trash a new grace period.
            Some(own) => own.max(rank(RECENT_GUEST_CLASS, self.round_up(used_at))),
            None => rank(RECENT_GARBAGE_CLASS, self.round_up(used_at)),
        }
    }

    fn round_up(self, stamp: u64) -> u64 {
        let age = self.now.saturating_sub(stamp);
        let n_dropped_bits = (u64::BITS - age.leading_zeros()).saturating_sub(AGE_BITS);
        self.now - (age >> n_dropped_bits << n_dropped_bits)
    }
}

/// What the blocks of a rank are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    OldGarbage,
    RecentGarbage,
    OldTrash,
    RecentTrash,
}

impl Kind {
    pub(super) const fn of(rank: u64) -> Self {
        match rank >> STAMP_BITS {
            GARBAGE => Self::OldGarbage,
            RECENT_GARBAGE_CLASS => Self::RecentGarbage,
            OLD_GUEST_CLASS | OLD_CLASS => Self::OldTrash,
            _ => Self::RecentTrash,
        }
    }
}

fn rank(class: u64, stamp: u64) -> u64 {
    class << STAMP_BITS | stamp.min(STAMP_MASK)
}
