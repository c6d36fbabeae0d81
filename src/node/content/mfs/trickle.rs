//! The shape of the files that `files/write` creates: a trickle DAG with Kubo's default parameters.
//!
//! In that layout, the file offset alone determines which DAG nodes are above a byte. A subtree can
//! therefore be built without the rest of the file, and it stays valid when the file grows.

use std::ops::Range;

use cluster_types::Cid;
use ipld::builder::{self, LEAF_HEAD, LEAF_TAIL, LeafKind, Node};
use ipld::cids::CidBuilder;
use ipld::names::hash_code;
use ipld::{DAG_PB, RAW};

use super::CidFormat;
use crate::error::Error;

/// Content size of every leaf except the last.
pub(super) const CHUNK_BYTES: u64 = 256 << 10;
/// Number of leaves at the start of each inner node.
const N_LEAVES: u64 = 174;
/// Number of subtrees of each depth that follow the leaves.
const DEPTH_REPEAT: u64 = 4;

/// The position of a leaf or subtree in a trickle DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Position {
    /// File offset of the first byte.
    pub(super) start: u64,
    /// 0 for a leaf. The subtrees of an inner node have a smaller depth than the node.
    pub(super) depth: u32,
}

impl Position {
    /// The root has no depth limit. This depth covers every 64-bit offset.
    pub(super) const ROOT: Self = Self {
        start: 0,
        depth: 20,
    };

    /// Returns the file offsets that the subtree covers if it is full.
    pub(super) fn range(self) -> Range<u64> {
        let capacity = match self.depth {
            0 => CHUNK_BYTES,
            depth => (DEPTH_REPEAT + 1)
                .saturating_pow(depth - 1)
                .saturating_mul(N_LEAVES * CHUNK_BYTES),
        };
        self.start..self.start.saturating_add(capacity)
    }

    /// Returns the children that this inner node has in a file of `file_size` bytes.
    pub(super) fn children(self, file_size: u64) -> impl Iterator<Item = Self> {
        let subtrees = (1..self.depth).flat_map(|depth| (0..DEPTH_REPEAT).map(move |_| depth));
        let depths = (0..N_LEAVES).map(|_| 0).chain(subtrees);
        depths.scan(self.start, move |start, depth| {
            let child = Self {
                start: *start,
                depth,
            };
            *start = child.range().end;
            (child.start < file_size).then_some(child)
        })
    }

    /// Returns the inner nodes whose last leaf ends at `end`, from the innermost to the outermost.
    pub(super) fn ending_at(end: u64) -> Vec<Self> {
        let below = |node: &Self| node.children(end).last().filter(|child| child.depth > 0);
        let mut nodes: Vec<Self> = std::iter::successors(Some(Self::ROOT), below).collect();
        nodes.retain(|node| node.range().end == end);
        nodes.reverse();
        nodes
    }
}

/// A link to a leaf or subtree of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Subtree {
    pub(super) cid: Cid,
    /// Cumulative size of the blocks in bytes.
    pub(super) tsize: u64,
    /// Size of the content in bytes.
    pub(super) size: u64,
}

/// The encoding of a file's blocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FileFormat {
    pub(super) cids: CidFormat,
    pub(super) raw_leaves: bool,
}

/// Encodes the blocks of a file in a [`FileFormat`].
#[derive(Clone, Copy)]
pub(super) struct Encoder {
    cids: CidBuilder,
    version: i64,
    hash_code: Option<u64>,
    pub(super) raw_leaves: bool,
}

impl Encoder {
    pub(super) fn new(format: &FileFormat) -> Result<Self, Error> {
        let version = format.cids.version;
        let hash_code = hash_code(&format.cids.hash);
        Ok(Self {
            cids: format.cids.builder()?,
            version,
            hash_code,
            raw_leaves: format.raw_leaves,
        })
    }

    /// Returns a buffer for [`Self::leaf`], to which the caller appends the content.
    pub(super) fn leaf_buffer(capacity: usize) -> Vec<u8> {
        let mut buffer = Vec::with_capacity(LEAF_HEAD + capacity + LEAF_TAIL);
        buffer.resize(LEAF_HEAD, 0);
        buffer
    }

    pub(super) fn leaf(self, buffer: Vec<u8>) -> Node {
        let kind = if self.raw_leaves {
            LeafKind::Raw
        } else {
            LeafKind::Data
        };
        builder::leaf(kind, self.cids, buffer)
    }

    pub(super) fn inner_node(self, children: &[Subtree]) -> Node {
        let children: Vec<_> = children
            .iter()
            .map(|child| (child.cid, child.tsize, child.size))
            .collect();
        builder::file_node(self.cids, &children)
    }

    /// Returns whether a CID has the version, codec and hash function that this encoder uses at a
    /// position.
    pub(super) fn matches(self, cid: &Cid, position: Position) -> bool {
        let (version, codec) = if position.depth == 0 && self.raw_leaves {
            (1, RAW)
        } else {
            (self.version, DAG_PB)
        };

        (cid.version() == cid::Version::V0) == (version == 0)
            && cid.codec() == codec
            && Some(cid.hash().code()) == self.hash_code
    }
}
