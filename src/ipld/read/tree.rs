//! Walks a UnixFS tree block by block, in the order in which its files are saved.
//!
//! A peer sends the blocks in this order, and a client walks the same tree as they arrive. The
//! client therefore knows which CID each block must have, and needs to remember no earlier block. A
//! *position* is the list of link numbers that lead from the root to a block. A transfer can
//! continue there.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use cluster_types::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::car::section;
use super::unixfs::{self, Entry};
use super::walk::{LinkList, Walk};
use super::{Error, Missing, Source};
use crate::hamt::{self, Listed};
use crate::pb::{self, PbLink};
use crate::unixfs::Kind;
use crate::{DAG_PB, RAW, car, inline};

/// Maximum number of directories above an entry.
const MAX_DEPTH: usize = 1024;
/// Maximum length of a position, which also counts shards and the inner nodes of files.
const MAX_LEVELS: usize = 8192;
/// Blocks up to this size are copied next to their CIDs, so that they share a frame.
const MAX_COPIED_BYTES: usize = 32 << 10;

/// What a block is to its parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Entry,
    Shard,
    Chunk,
}

#[derive(Clone, Copy)]
struct Place {
    role: Role,
    /// The number of directories above the block.
    depth: u16,
    /// The length of the block's position, and its last number.
    level: u16,
    number: u32,
}

/// The next block of a tree.
pub struct Step {
    pub cid: Cid,
    /// The block, if it is part of its link. It is not sent.
    pub inlined: Option<Bytes>,
    /// If the block is the root of an entry, the number of directories above it and its untrusted
    /// name. The root of the tree has an empty name.
    pub entry: Option<(usize, Vec<u8>)>,
    place: Place,
}

/// A decoded block of a tree.
pub struct Part {
    pub block: Bytes,
    /// The metadata, if the block is the root of an entry.
    pub entry: Option<Entry>,
    /// The next bytes of the current file. They are a slice of `block`.
    pub content: Bytes,
    n_links: usize,
}

/// A traversal of a tree. Each [`Step`] must be read or accepted before the next one is taken.
pub struct Tree {
    walk: Walk<Place>,
    position: Vec<u32>,
    /// The path of the current entry below the root, and its length at each depth.
    path: Vec<u8>,
    path_lengths: Vec<usize>,
}

impl Tree {
    pub fn new(source: Source, root: Cid) -> Result<Self, Error> {
        let mut walk = Walk::new(source);
        let place = Place {
            role: Role::Entry,
            depth: 0,
            level: 0,
            number: 0,
        };
        walk.push(&root, place)?;

        Ok(Self {
            walk,
            position: Vec::new(),
            path: Vec::new(),
            path_lengths: Vec::new(),
        })
    }

    /// Returns the position of the latest step.
    pub fn position(&self) -> &[u32] {
        &self.position
    }

    /// Returns the path of the latest entry below the root.
    pub fn path(&self) -> &[u8] {
        &self.path
    }

    /// Returns the next block, without reading it.
    pub async fn next(&mut self) -> Result<Option<Step>, Error> {
        let Some((link, place)) = self.walk.next().await? else {
            return Ok(None);
        };

        let level = usize::from(place.level);
        let depth = usize::from(place.depth);
        if level > 0 {
            self.position.truncate(level - 1);
            self.position.push(place.number);
        }
        if place.role == Role::Entry {
            self.set_path(depth, &link.name);
        }

        if depth > MAX_DEPTH || level > MAX_LEVELS {
            return Err(Error::Message(format!(
                "{} is nested too deep: the limit is {MAX_DEPTH} directories and {MAX_LEVELS} \
                 blocks",
                link.cid
            )));
        }
        if !matches!(link.cid.codec(), RAW | DAG_PB) {
            return Err(Error::Message(format!(
                "{} is not UnixFS; the REST API sends it with format=car",
                link.cid
            )));
        }

        let long = link.long_cid.as_deref().and_then(inline::block_of_long);
        let inlined = long
            .map(|block| block.data)
            .or_else(|| inline::inline_block(&link.cid));
        let entry = (place.role == Role::Entry).then_some((depth, link.name));
        Ok(Some(Step {
            cid: link.cid,
            inlined,
            entry,
            place,
        }))
    }

    /// Makes the path that of the entry `name`, which has `depth` directories above it.
    fn set_path(&mut self, depth: usize, name: &[u8]) {
        self.path_lengths.truncate(depth);
        let parent_len = self.path_lengths.last().copied().unwrap_or(0);
        self.path.truncate(parent_len);

        if depth > 1 {
            self.path.push(b'/');
        }
        self.path.extend_from_slice(name);
        self.path_lengths.push(self.path.len());
    }

    /// Reads the block of a step from the source.
    pub async fn read(&mut self, step: &Step) -> Result<Part, Error> {
        let is_entry_below_root = step.entry.is_some() && !self.path.is_empty();
        if is_entry_below_root && let Some(filter) = self.walk.source.filter() {
            filter.check_entry(&self.path, &step.cid)?;
        }

        match step.inlined.clone() {
            Some(block) => self.accept(step, block).await,
            None => {
                let block = self.walk.source.block(step.cid).await?;
                self.expand(step, block).await
            }
        }
    }

    /// Like [`Tree::read`], for a block that the caller has received and verified.
    pub async fn accept(&mut self, step: &Step, block: Bytes) -> Result<Part, Error> {
        self.walk.source.admit(&step.cid).await?;
        self.expand(step, block).await
    }

    async fn expand(&mut self, step: &Step, block: Bytes) -> Result<Part, Error> {
        let cid = step.cid;
        let place = step.place;
        let part = self
            .walk
            .expand(cid, block, move |block| open(cid, place, block))
            .await?;

        if part.entry.is_some() || !part.content.is_empty() {
            self.walk.source.record_progress();
        }
        Ok(part)
    }

    /// Makes the block at a position the next step of a new traversal. It reads only the blocks
    /// above that one.
    async fn seek(&mut self, position: &[u32]) -> Result<(), Error> {
        for number in position {
            let Some(step) = self.next().await? else {
                break;
            };

            self.walk.source.record_progress();
            if self.read(&step).await?.n_links <= *number as usize {
                return Err(Error::NoPath(Missing::LinkNumber {
                    cid: Box::new(step.cid),
                    number: *number,
                }));
            }

            for _ in 0..*number {
                self.walk.next().await?;
            }
        }
        Ok(())
    }
}

/// Decodes a block, and returns it with its links.
fn open(cid: Cid, place: Place, block: Bytes) -> Result<(Part, LinkList<Place>), Error> {
    let invalid = |fault: &dyn std::fmt::Display| {
        Error::Message(format!("{cid} is not valid UnixFS: {fault}"))
    };
    let (kind, fanout, content) = match cid.codec() {
        RAW => (Kind::Raw, 0, block.clone()),
        _ => {
            let (message, data) = unixfs::decode_apart(&block).map_err(|cause| invalid(&cause))?;
            (message.kind, message.fanout, data)
        }
    };

    let is_file = matches!(kind, Kind::File | Kind::Raw);
    let entry = match place.role {
        Role::Entry => Some(unixfs::describe(cid, &block).map_err(|cause| invalid(&cause))?),
        Role::Shard if kind != Kind::Hamt => return Err(invalid(&"it is not a shard")),
        Role::Chunk if !is_file => return Err(invalid(&"it is not a part of a file")),
        Role::Shard | Role::Chunk => None,
    };

    let mut links = LinkList::new();
    if cid.codec() == DAG_PB && kind != Kind::Symlink {
        let depth = place.depth + u16::from(place.role == Role::Entry && !is_file);
        pb::each_link(&block, |link| {
            let (role, link) = classify(link, kind, fanout)?;
            let below = Place {
                role,
                depth,
                level: place.level + 1,
                number: links.n_links() as u32,
            };
            links.push(&link, below)
        })?;
    }

    let part = Part {
        block,
        entry,
        content: if is_file { content } else { Bytes::new() },
        n_links: links.n_links(),
    };
    Ok((part, links))
}

/// Returns what the target of a link is to a node of the given kind. Only the link to an entry
/// keeps a name.
fn classify(link: PbLink, kind: Kind, fanout: u64) -> Result<(Role, PbLink), crate::Error> {
    Ok(match kind {
        Kind::Directory => (Role::Entry, link),
        Kind::Hamt => {
            let long_cid = link.long_cid.clone();
            match hamt::listed(link, fanout)? {
                Listed::Entry(link) => (Role::Entry, link),
                Listed::Node(cid) => (Role::Shard, PbLink::unnamed(cid, long_cid)),
            }
        }
        _ => (Role::Chunk, PbLink::unnamed(link.cid, link.long_cid)),
    })
}

/// Streams the blocks of a tree from a position on, as a CAR file. It fails at once if the first
/// block cannot be read.
pub async fn write(
    source: Source,
    root: Cid,
    from: &[u32],
) -> Result<BoxStream<'static, Result<Bytes, Error>>, Error> {
    let mut tree = Tree::new(source, root)?;
    tree.seek(from).await?;

    let blocks = stream::try_unfold(tree, |mut tree| async move {
        while let Some(step) = tree.next().await? {
            let Part { block, .. } = tree.read(&step).await?;
            tree.walk.prefetch();
            if step.inlined.is_none() {
                return Ok(Some((stream::iter(frames(step.cid, block)).map(Ok), tree)));
            }
        }
        Ok::<_, Error>(None)
    });

    let mut pieces = blocks.try_flatten().fuse().boxed();
    let first = pieces.try_next().await?;
    let header = section(&car::header(&[root]), &[]);
    Ok(stream::iter([header].into_iter().chain(first).map(Ok))
        .chain(pieces)
        .boxed())
}

/// Encodes the section of a block without copying a large one.
fn frames(cid: Cid, block: Bytes) -> Vec<Bytes> {
    if block.len() <= MAX_COPIED_BYTES {
        return vec![section(&cid.to_bytes(), &block)];
    }

    let mut head = Vec::new();
    car::put_section_head(&mut head, &cid.to_bytes(), block.len());
    vec![head.into(), block]
}
