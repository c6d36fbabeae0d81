//! DAGs and sets of their blocks.
//!
//! A DAG is a root block that links to all other blocks. DAGs share no blocks.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::Cid;
use parking_lot::Mutex;

/// The number from which [`Content::new`] has made each CID.
static NUMBERS: Mutex<BTreeMap<Arc<str>, usize>> = Mutex::new(BTreeMap::new());

/// A DAG. It has the default [`Shape`] unless [`super::Ipfs::define`] gives it another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Content {
    pub(crate) cid: Cid,
    pub(super) text: Arc<str>,
}

impl Content {
    pub(crate) fn new(n: usize) -> Self {
        let content = Self::of(consensus_suite::cid(n as u64));
        NUMBERS.lock().insert(Arc::clone(&content.text), n);
        content
    }

    /// Returns the root block of [`Content::new`]. A peer cannot decode it, and therefore asks the
    /// daemon for its links.
    pub(crate) fn root_block(n: usize) -> Vec<u8> {
        (n as u64).to_be_bytes().to_vec()
    }

    /// Like [`Content::root_block`], for the text of a CID.
    pub(in crate::harness) fn root_block_of(dag: &str) -> Option<Vec<u8>> {
        NUMBERS.lock().get(dag).copied().map(Self::root_block)
    }

    pub(crate) fn of(cid: Cid) -> Self {
        Self {
            cid,
            text: cid.to_string().into(),
        }
    }
}

/// The size of a DAG, and how long it takes to handle.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// The number of blocks, from 1 to 31.
    pub(crate) n_blocks: u32,
    /// How long a download takes, in addition to the daemon's own time for each block.
    pub(crate) copy_time: Duration,
    /// How long a daemon takes to read all blocks from its disk.
    pub(crate) read_time: Duration,
    /// Whether a node outside the cluster provides the blocks.
    pub(crate) is_public: bool,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            n_blocks: 2,
            copy_time: Duration::ZERO,
            read_time: Duration::ZERO,
            is_public: false,
        }
    }
}

impl Shape {
    pub(crate) fn blocks(&self) -> Blocks {
        Blocks((1 << self.n_blocks) - 1)
    }
}

/// A set of blocks of one DAG. Block 0 is the root.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Blocks(u32);

impl Blocks {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const ROOT: Self = Self(1);

    pub(crate) fn only(block: u32) -> Self {
        Self(1 << block)
    }

    pub(crate) fn union(sets: impl IntoIterator<Item = Self>) -> Self {
        sets.into_iter().fold(Self::NONE, Self::bitor)
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::NONE
    }

    pub(crate) fn contains(self, other: Self) -> bool {
        (other - self).is_empty()
    }

    /// Returns one set for each of the blocks.
    pub(crate) fn each(self) -> impl Iterator<Item = Self> {
        (0..u32::BITS)
            .map(Self::only)
            .filter(move |block| self.contains(*block))
    }

    pub(super) fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns the number of the lowest block.
    pub(super) fn number(self) -> u32 {
        self.0.trailing_zeros()
    }

    /// Returns the set that has only the lowest block, unless there is none.
    pub(super) fn first(self) -> Option<Self> {
        (!self.is_empty()).then(|| Self::only(self.0.trailing_zeros()))
    }
}

impl BitOr for Blocks {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Blocks {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for Blocks {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Debug for Blocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers = (0..u32::BITS).filter(|block| self.contains(Self::only(*block)));
        f.debug_list().entries(numbers).finish()
    }
}
