//! Builds UnixFS directory nodes once the CIDs of all files in them are known.

use std::collections::VecDeque;
use std::ops::Range;

use cluster_compat::types::{Block, Cid};

use super::Error;
use super::tree::{Dir, Kind, Tree};
use crate::builder::{Link, Node, directory};
use crate::cids::CidBuilder;
use crate::hamt;

/// A directory becomes a HAMT if its names and CIDs total more bytes than this. Go: `boxo/ipld/unixfs/io`.
const HAMT_THRESHOLD_BYTES: usize = 262_144;

/// An entry of a directory that is built by [`directory_of`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryEntry {
    /// The entry's name. It may contain any bytes except a slash.
    pub name: Vec<u8>,
    /// The root CID of the entry.
    pub cid: Cid,
    /// Cumulative size of the entry's DAG in bytes.
    pub tsize: u64,
}

/// Builds the blocks of one directory and returns each with its cumulative size. Children precede their parents, so the
/// root is last. The directory becomes a HAMT at the same size as in Kubo. `version` and `hash` select the CID format.
///
/// # Errors
/// Fails if the CID version or hash function is unknown, or if two names in a HAMT have the same hash.
pub fn directory_of(
    mut entries: Vec<DirectoryEntry>,
    version: i64,
    hash: &str,
) -> Result<Vec<(Block, u64)>, Error> {
    let cids = CidBuilder::new(version, hash)?;
    let size: usize = entries.iter().map(|entry| entry.name.len() + entry.cid.encoded_len()).sum();
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let links: Vec<Link> =
        entries.into_iter().map(|DirectoryEntry { name, cid, tsize }| Link { name, cid, tsize }).collect();
    let nodes =
        if size > HAMT_THRESHOLD_BYTES { hamt::build(links, cids)? } else { vec![directory(cids, &links)] };
    Ok(nodes.into_iter().map(|node| (node.block, node.tsize)).collect())
}

/// Yields the DAG nodes of a directory tree in post-order, one at a time so that the caller can apply backpressure. Its
/// memory use is the unfinished nodes, 4 bytes per entry, and 16 more bytes per entry of an unfinished HAMT.
pub(super) struct DirectoryNodes<'a> {
    tree: &'a Tree,
    /// IDs of all entries, grouped by parent directory.
    entries: Vec<u32>,
    cids: CidBuilder,
    /// Length of a directory's CID, used to decide whether its parent becomes a HAMT.
    cid_len: usize,
    open: Vec<OpenDirectory>,
    /// Path of the innermost open directory. The paths of the other open directories are prefixes of it.
    path: Vec<u8>,
    /// Finished nodes that have not been returned yet.
    complete: VecDeque<Step>,
}

/// A directory whose entries are being visited.
struct OpenDirectory {
    /// Length of the directory's path in bytes.
    path_len: usize,
    /// The directory's entry ID in its parent, and the hash of its name if the parent is a HAMT.
    id: Option<(u32, u64)>,
    remaining: Remaining,
}

/// The unvisited entries of an unfinished directory, and the links built for its visited entries.
enum Remaining {
    /// A single-node directory, whose entries are visited in name order.
    Basic { rest: Range<usize>, links: Vec<Link> },
    /// A HAMT directory. `rest` is sorted by descending name hash, so that entries are popped in ascending order.
    Sharded { rest: Vec<(u64, u32)>, trie: hamt::Trie },
}

/// The result of [`DirectoryNodes::next`].
pub(super) enum Step {
    /// A non-root node of a HAMT directory.
    Node(Node),
    /// The root node of a finished directory.
    Directory {
        /// The directory's path, which is reported to the client.
        path: Vec<u8>,
        /// The directory's root node.
        root: Node,
        /// Whether the directory is a HAMT. If so, its non-root nodes have already been returned.
        is_sharded: bool,
    },
}

impl<'a> DirectoryNodes<'a> {
    /// Starts a traversal of the directory `dir`, whose path is `path`.
    pub(super) fn new(tree: &'a Tree, dir: Dir, path: Vec<u8>, cids: CidBuilder) -> Self {
        let cid_len = cids.with_inline(None).dag_pb(b"").encoded_len();
        let entries = tree.descendants(dir);
        let (open, complete) = (Vec::new(), VecDeque::new());
        let mut nodes = Self { tree, entries, cids, cid_len, open, path, complete };
        nodes.enter(dir, None);
        nodes
    }

    /// Whether every directory in the tree has at most one subdirectory.
    pub(super) fn is_chain(&self) -> bool {
        let mut directories = self
            .entries
            .iter()
            .map(|id| self.tree.entry(*id))
            .filter(|entry| matches!(entry.kind, Kind::Directory(_)))
            .map(|entry| entry.parent);
        let mut last = None;
        directories.all(|parent| last.replace(parent) != Some(parent))
    }

    fn enter(&mut self, dir: Dir, id: Option<(u32, u64)>) {
        let start = self.entries.partition_point(|id| self.tree.parent(*id) < dir);
        let len = self.entries[start..].partition_point(|id| self.tree.parent(*id) == dir);
        let entries = &self.entries[start..start + len];
        let size: usize = entries.iter().map(|id| self.size(*id)).sum();
        let remaining = if size > HAMT_THRESHOLD_BYTES {
            let mut rest: Vec<_> = entries.iter().map(|id| (hamt::hash(self.tree.name(*id)), *id)).collect();
            rest.sort_unstable();
            rest.reverse();
            Remaining::Sharded { rest, trie: hamt::Trie::new(self.cids) }
        } else {
            Remaining::Basic { rest: start..start + len, links: Vec::with_capacity(len) }
        };
        self.open.push(OpenDirectory { path_len: self.path.len(), id, remaining });
    }

    /// Returns the bytes that an entry adds to its directory's size estimate, which decides whether the directory
    /// becomes a HAMT.
    fn size(&self, id: u32) -> usize {
        let entry = self.tree.entry(id);
        entry.name.len()
            + match entry.kind {
                Kind::Directory(_) => self.cid_len,
                Kind::Leaf(cid, _) => cid.encoded_len(),
            }
    }

    /// Returns the next finished node. The root of the top directory is returned last.
    pub(super) fn next(&mut self) -> Result<Option<Step>, Error> {
        loop {
            if let Some(step) = self.complete.pop_front() {
                return Ok(Some(step));
            }
            let Some(open) = self.open.last_mut() else { return Ok(None) };
            let next = match &mut open.remaining {
                Remaining::Basic { rest, .. } => rest.next().map(|at| (self.entries[at], 0)),
                Remaining::Sharded { rest, .. } => rest.pop().map(|(hash, id)| (id, hash)),
            };
            let Some((id, hash)) = next else {
                self.leave()?;
                continue;
            };
            match self.tree.entry(id).kind {
                Kind::Leaf(cid, tsize) => self.link(id, hash, cid, tsize)?,
                Kind::Directory(dir) => {
                    if !self.path.is_empty() {
                        self.path.push(b'/');
                    }
                    self.path.extend_from_slice(self.tree.name(id));
                    self.enter(dir, Some((id, hash)));
                }
            }
        }
    }

    /// Adds a finished entry to the directory that is currently being built.
    fn link(&mut self, id: u32, hash: u64, cid: Cid, tsize: u64) -> Result<(), Error> {
        let link = Link { name: self.tree.name(id).to_vec(), cid, tsize };
        match self.open.last_mut().map(|open| &mut open.remaining) {
            Some(Remaining::Basic { links, .. }) => links.push(link),
            Some(Remaining::Sharded { rest, trie }) => {
                let next = rest.last().map(|(hash, _)| *hash);
                trie.push(hash, next, link, |node| self.complete.push_back(Step::Node(node)))?;
            }
            None => {}
        }
        Ok(())
    }

    /// Finishes the innermost open directory and links it into its parent.
    fn leave(&mut self) -> Result<(), Error> {
        let Some(open) = self.open.pop() else { return Ok(()) };
        let (root, is_sharded) = match open.remaining {
            Remaining::Basic { links, .. } => (directory(self.cids, &links), false),
            Remaining::Sharded { trie, .. } => (trie.finish(), true),
        };
        let (cid, tsize) = (root.block.cid, root.tsize);
        let path = self.path[..open.path_len].to_vec();
        self.path.truncate(self.open.last().map_or(0, |above| above.path_len));
        self.complete.push_back(Step::Directory { path, root, is_sharded });
        match open.id {
            Some((id, hash)) => self.link(id, hash, cid, tsize),
            None => Ok(()),
        }
    }
}
