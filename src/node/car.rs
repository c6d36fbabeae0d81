//! CAR version 1, written: a DAG or a part of it, block by block. (<https://ipld.io/specs/transport/car/carv1/>)

use std::collections::HashSet;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use cluster_compat::types::Cid;
use futures::{Stream, StreamExt as _, stream};
use sha2::{Digest as _, Sha256};

use super::source::Source;
use super::{Error, repo};
use crate::ipld;
use crate::ipld::car::{MAX_LENGTH_BYTES, header, put_section};
use crate::ipld::pb::Node;
use crate::ipld::unixfs::{Kind, UnixFs};

/// How much is wanted of what a block leads to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Reach {
    /// Everything.
    All,
    /// The block alone.
    Block,
    /// What it takes to read one entry: the nodes of a file from its first to its last wanted byte, or all names of a
    /// directory.
    Entity(Range<u64>),
}

/// What goes into a CAR.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    /// What its header names.
    pub(super) root: Cid,
    /// Blocks that come first: those of the way to the rest.
    pub(super) way: Vec<Cid>,
    /// Where the rest begins, if there is one.
    pub(super) rest: Option<(Cid, Reach)>,
    /// Leave out what is missing.
    pub(super) skips: bool,
    /// Write blocks that their CIDs hold too, as Kubo's `dag/export` does and its gateway does not.
    pub(super) repeats_inline: bool,
    /// Write a block as often as it is reached.
    pub(super) repeats: bool,
}

/// Blocks on their way into a CAR, depth first.
pub(super) struct Walk {
    source: Source,
    todo: Vec<(Cid, Reach)>,
    /// Marks of the blocks that were reached.
    seen: HashSet<u128>,
    /// The same of those with links, and of how much of them was wanted.
    followed: HashSet<u128>,
    wanted: Wanted,
}

impl Walk {
    pub(super) fn new(source: Source, wanted: Wanted) -> Self {
        let way = wanted.way.iter().rev().map(|cid| (*cid, Reach::Block));
        let todo = wanted.rest.clone().into_iter().chain(way).collect();
        Self { source, todo, seen: HashSet::new(), followed: HashSet::new(), wanted }
    }

    /// The next block; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<(Cid, Bytes)>, Error> {
        while let Some((cid, reach, is_new)) = self.pop() {
            let block = match self.source.block(cid).await {
                Ok(block) => block,
                Err(Error::NotFound(_)) if self.wanted.skips => continue,
                Err(cause) => return Err(cause),
            };
            self.follow(cid, &block, &reach)?;
            let is_left_out = repo::inline(&cid).is_some() && !self.wanted.repeats_inline;
            if !is_left_out && (is_new || self.wanted.repeats) {
                return Ok(Some((cid, block)));
            }
        }
        Ok(None)
    }

    /// Whether the first `n_blocks` blocks can be had; those without links are not read.
    pub(super) async fn is_here(&mut self, n_blocks: usize) -> bool {
        for _ in 0..n_blocks {
            let Some((cid, reach, _)) = self.pop() else { return true };
            let is_here = match cid.codec() {
                ipld::RAW => self.source.size(cid).await.is_ok(),
                _ => match self.source.block(cid).await {
                    Ok(block) => self.follow(cid, &block, &reach).is_ok(),
                    Err(_) => false,
                },
            };
            if !is_here {
                return false;
            }
        }
        true
    }

    /// Takes the next block that has something new; whether it was not reached before.
    fn pop(&mut self) -> Option<(Cid, Reach, bool)> {
        while let Some((cid, reach)) = self.todo.pop() {
            let is_new = self.seen.insert(mark(&cid, &Reach::Block));
            // a block of the way may be the one where the rest begins
            let may_lead_on =
                cid.codec() != ipld::RAW && reach != Reach::Block && self.followed.insert(mark(&cid, &reach));
            if is_new || may_lead_on || self.wanted.repeats {
                return Some((cid, reach, is_new));
            }
        }
        None
    }

    /// Puts what a block leads to before everything else that is to come.
    fn follow(&mut self, cid: Cid, block: &Bytes, reach: &Reach) -> Result<(), Error> {
        let next: Vec<(Cid, Reach)> = match reach {
            Reach::Block => Vec::new(),
            Reach::All => {
                let links = ipld::links(&cid, block).map_err(Error::message)?;
                links.into_iter().map(|link| (link.cid, Reach::All)).collect()
            }
            Reach::Entity(range) => entity(cid, block, range)?,
        };
        self.todo.extend(next.into_iter().rev());
        Ok(())
    }
}

/// Stands for a CID and a reach: a DAG may have millions of them, and a CID takes six times as much.
fn mark(cid: &Cid, reach: &Reach) -> u128 {
    // one walk wants everything or entities, so that these stand for nothing else in it
    let (from, to) = match reach {
        Reach::All => (2, 1),
        Reach::Block => (1, 0),
        Reach::Entity(range) => (range.start, range.end),
    };
    let digest = Sha256::new_with_prefix(cid.to_bytes())
        .chain_update(from.to_be_bytes())
        .chain_update(to.to_be_bytes())
        .finalize();
    digest.first_chunk::<16>().map_or(0, |bytes| u128::from_be_bytes(*bytes))
}

/// What belongs to an entry besides a block of it. What is no UnixFS is one block.
fn entity(cid: Cid, block: &Bytes, range: &Range<u64>) -> Result<Vec<(Cid, Reach)>, Error> {
    if cid.codec() != ipld::DAG_PB {
        return Ok(Vec::new());
    }
    let node = Node::decode(block).map_err(Error::message)?;
    let Some(Ok(unixfs)) = node.data.as_deref().map(UnixFs::decode) else { return Ok(Vec::new()) };
    let mut next = Vec::new();
    match unixfs.kind {
        // what has no name but its place in the tree is a part of the directory
        Kind::Hamt => {
            let width = ipld::hamt::prefix_len(unixfs.fanout);
            let parts = node.links.iter().filter(|link| link.name.len() == width);
            next.extend(parts.map(|link| (link.cid, Reach::Entity(0..u64::MAX))));
        }
        Kind::File => {
            let mut start = unixfs.data.len() as u64;
            for (link, size) in node.links.iter().zip(&unixfs.block_sizes) {
                let end = start.saturating_add(*size);
                if start < range.end && end > range.start {
                    let within = range.start.saturating_sub(start)..(range.end - start).min(*size);
                    next.push((link.cid, Reach::Entity(within)));
                }
                start = end;
            }
        }
        Kind::Raw | Kind::Directory | Kind::Symlink | Kind::Metadata => {}
    }
    Ok(next)
}

/// Writes a CAR, as blocks come.
pub(super) fn write(
    source: Source,
    wanted: Wanted,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let header = stream::iter([Ok(section(&header(&[wanted.root]), &[]))]);
    header.chain(stream::try_unfold(Walk::new(source, wanted), |mut walk| async move {
        let Some((cid, block)) = walk.next().await? else { return Ok(None) };
        Ok(Some((section(&cid.to_bytes(), &block), walk)))
    }))
}

fn section(head: &[u8], body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(MAX_LENGTH_BYTES + head.len() + body.len());
    put_section(&mut out, head, body);
    out.freeze()
}
