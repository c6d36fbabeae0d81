//! Builds UnixFS directory nodes once the CIDs of all files in them are known.

use std::collections::VecDeque;
use std::ops::Range;

use base::protobuf::{bytes_field_len, varint_len};
use cluster_types::{
    Block, Cid, DirectoryLimits, FileMetadata, ImportOptions, SizeEstimation, api,
};

use super::Error;
use super::tree::{Dir, Kind, Tree};
use crate::builder::{Link, Node, directory, with_metadata};
use crate::cids::CidBuilder;
use crate::hamt;

/// Whether a directory must be a HAMT. Each entry is given as its name length, CID length and
/// cumulative size, and `empty_len` is the length of the directory's block without entries. Go:
/// `boxo/ipld/unixfs/io`.
fn needs_hamt(
    limits: DirectoryLimits,
    empty_len: usize,
    entries: impl ExactSizeIterator<Item = (usize, usize, u64)>,
) -> Result<bool, Error> {
    let has_too_many = limits.max_links.is_some_and(|max| entries.len() > max);
    if limits.hamt_threshold == 0 {
        if has_too_many {
            let refusal =
                api::Error::internal("BasicDirectory: cannot add child: maxLinks reached");
            return Err(refusal.into());
        }
        return Ok(false);
    }

    let size: usize = match limits.size_estimation {
        SizeEstimation::Links => entries.map(|(name, cid, _)| name + cid).sum(),
        SizeEstimation::Block => {
            let links = entries.map(|(name, cid, tsize)| {
                bytes_field_len(
                    bytes_field_len(cid) + bytes_field_len(name) + 1 + varint_len(tsize),
                )
            });
            empty_len + links.sum::<usize>()
        }
        SizeEstimation::Disabled => 0,
    };
    Ok(has_too_many || size as u64 > limits.hamt_threshold)
}

fn link_sizes(link: &Link) -> (usize, usize, u64) {
    (link.name.len(), link.cid.encoded_len(), link.tsize)
}

/// Adds metadata to the root node of a directory.
fn with_directory_metadata(cids: CidBuilder, root: Node, metadata: FileMetadata) -> Node {
    let mode = (metadata.mode != 0).then(|| metadata.permissions());
    with_metadata(cids, root, mode, metadata.mtime)
}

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

/// Builds the blocks of one directory and returns each with its cumulative size. Children precede
/// their parents, so the root is last. The directory becomes a HAMT at the same size as in Kubo.
/// `version` and `hash` select the CID format.
///
/// # Errors
/// Fails if the CID version or hash function is unknown, or if two names in a HAMT have the same
/// hash.
pub fn directory_of(
    mut entries: Vec<DirectoryEntry>,
    version: i64,
    hash: &str,
) -> Result<Vec<(Block, u64)>, Error> {
    let cids = CidBuilder::new(version, hash)?;
    entries.sort_by(|one, other| one.name.cmp(&other.name));
    let links: Vec<Link> = entries
        .into_iter()
        .map(|DirectoryEntry { name, cid, tsize }| Link { name, cid, tsize })
        .collect();

    let is_sharded = needs_hamt(DirectoryLimits::default(), 0, links.iter().map(link_sizes))?;
    let nodes = if is_sharded {
        hamt::build(links, cids, hamt::FANOUT)?
    } else {
        vec![directory(cids, &links)]
    };
    Ok(nodes
        .into_iter()
        .map(|node| (node.block, node.tsize))
        .collect())
}

/// Yields the DAG nodes of a directory tree in post-order, one at a time so that the caller can
/// apply backpressure. Its memory use is the unfinished nodes, 4 bytes per entry, and 16 more bytes
/// per entry of an unfinished HAMT.
pub(super) struct DirectoryNodes<'a> {
    tree: &'a Tree,
    /// IDs of all entries, grouped by parent directory.
    entries: Vec<u32>,
    cids: CidBuilder,
    limits: DirectoryLimits,
    /// The node of an empty directory without metadata.
    empty: Node,
    open: Vec<OpenDirectory>,
    /// Path of the innermost open directory. The paths of the other open directories are prefixes
    /// of it.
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
    dir: Dir,
    limits: DirectoryLimits,
    remaining: Remaining,
}

/// The unvisited entries of an unfinished directory, and the links built for its visited entries.
enum Remaining {
    /// A single-node directory, whose entries are visited in name order.
    Basic {
        rest: Range<usize>,
        links: Vec<Link>,
    },
    /// A HAMT directory. `rest` is sorted by descending name hash, so that entries are popped in
    /// ascending order.
    Sharded {
        rest: Vec<(u64, u32)>,
        trie: hamt::Trie,
    },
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
    pub(super) fn new(
        tree: &'a Tree,
        dir: Dir,
        path: Vec<u8>,
        cids: CidBuilder,
        options: &ImportOptions,
    ) -> Result<Self, Error> {
        let limits = options.directories;
        let mut nodes = Self {
            tree,
            entries: tree.descendants(dir),
            cids,
            limits,
            empty: directory(cids, &[]),
            open: Vec::new(),
            path,
            complete: VecDeque::new(),
        };

        let root_limits = options
            .root_directory
            .filter(|_| tree.metadata(dir).is_empty());
        nodes.enter(dir, None, root_limits.unwrap_or(limits))?;
        Ok(nodes)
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

    fn enter(
        &mut self,
        dir: Dir,
        id: Option<(u32, u64)>,
        limits: DirectoryLimits,
    ) -> Result<(), Error> {
        let start = self
            .entries
            .partition_point(|id| self.tree.parent(*id) < dir);
        let len = self.entries[start..].partition_point(|id| self.tree.parent(*id) == dir);
        let entries = &self.entries[start..start + len];

        let empty_len = self.empty_node(dir).block.data.len();
        let sizes = entries.iter().map(|id| self.initial_sizes(*id));
        let remaining = if needs_hamt(limits, empty_len, sizes)? {
            let mut rest: Vec<_> = entries
                .iter()
                .map(|id| (hamt::hash(self.tree.name(*id)), *id))
                .collect();
            rest.sort_unstable();
            rest.reverse();
            Remaining::Sharded {
                rest,
                trie: hamt::Trie::new(self.cids, limits.hamt_fanout),
            }
        } else {
            Remaining::Basic {
                rest: start..start + len,
                links: Vec::with_capacity(len),
            }
        };

        self.open.push(OpenDirectory {
            path_len: self.path.len(),
            id,
            dir,
            limits,
            remaining,
        });
        Ok(())
    }

    /// Returns the node that `dir` would have without entries.
    fn empty_node(&self, dir: Dir) -> Node {
        with_directory_metadata(self.cids, self.empty.clone(), self.tree.metadata(dir))
    }

    /// Returns the name length, CID length and cumulative size of an entry. A subdirectory is not
    /// built yet and counts as empty, so its parent is measured again when it is finished.
    fn initial_sizes(&self, id: u32) -> (usize, usize, u64) {
        let entry = self.tree.entry(id);
        let (cid, tsize) = match entry.kind {
            Kind::Directory(dir) => {
                let node = self.empty_node(dir);
                (node.block.cid, node.tsize)
            }
            Kind::Leaf(cid, tsize) => (cid, tsize),
        };
        (entry.name.len(), cid.encoded_len(), tsize)
    }

    /// Returns the next finished node. The root of the top directory is returned last.
    pub(super) fn next(&mut self) -> Result<Option<Step>, Error> {
        loop {
            if let Some(step) = self.complete.pop_front() {
                return Ok(Some(step));
            }

            let Some(open) = self.open.last_mut() else {
                return Ok(None);
            };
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
                    self.enter(dir, Some((id, hash)), self.limits)?;
                }
            }
        }
    }

    /// Adds a finished entry to the directory that is currently being built.
    fn link(&mut self, id: u32, hash: u64, cid: Cid, tsize: u64) -> Result<(), Error> {
        let link = Link {
            name: self.tree.name(id).to_vec(),
            cid,
            tsize,
        };
        match self.open.last_mut().map(|open| &mut open.remaining) {
            Some(Remaining::Basic { links, .. }) => links.push(link),
            Some(Remaining::Sharded { rest, trie }) => {
                let next = rest.last().map(|(hash, _)| *hash);
                trie.push(hash, next, link, |node| {
                    self.complete.push_back(Step::Node(node));
                })?;
            }
            None => {}
        }
        Ok(())
    }

    /// Finishes the innermost open directory and links it into its parent.
    fn leave(&mut self) -> Result<(), Error> {
        let Some(open) = self.open.pop() else {
            return Ok(());
        };

        let (root, is_sharded) = match open.remaining {
            Remaining::Basic { links, .. } => {
                let empty_len = self.empty_node(open.dir).block.data.len();
                if needs_hamt(open.limits, empty_len, links.iter().map(link_sizes))? {
                    let mut nodes = hamt::build(links, self.cids, open.limits.hamt_fanout)?;
                    #[expect(clippy::expect_used, reason = "the builder always returns the root")]
                    let root = nodes.pop().expect("a HAMT has a root");
                    self.complete.extend(nodes.into_iter().map(Step::Node));
                    (root, true)
                } else {
                    (directory(self.cids, &links), false)
                }
            }
            Remaining::Sharded { trie, .. } => (trie.finish(), true),
        };

        let root = with_directory_metadata(self.cids, root, self.tree.metadata(open.dir));
        let cid = root.block.cid;
        let tsize = root.tsize;

        let path = self.path[..open.path_len].to_vec();
        self.path
            .truncate(self.open.last().map_or(0, |above| above.path_len));
        self.complete.push_back(Step::Directory {
            path,
            root,
            is_sharded,
        });

        match open.id {
            Some((id, hash)) => self.link(id, hash, cid, tsize),
            None => Ok(()),
        }
    }
}
