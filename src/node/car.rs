//! CAR version 1, written: a DAG or a part of it, block by block. (<https://ipld.io/specs/transport/car/carv1/>)

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use cluster_compat::types::Cid;
use futures::{Stream, StreamExt as _, stream};
use ipld::car::{MAX_LENGTH_BYTES, header, put_section};
use ipld::pb;
use ipld::unixfs::{Kind, UnixFs};
use sha2::{Digest as _, Sha256};

use super::source::{Source, compute};
use super::walk::{Fingerprint, LinkList, Visited};
use super::{Error, repo};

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
    /// Most distinct blocks.
    pub(super) max_blocks: usize,
}

/// Blocks on their way into a CAR, depth first.
pub(super) struct Walk {
    source: Source,
    /// The blocks of the way and the beginning of the rest, which are not yet in `pending`.
    starts: std::vec::IntoIter<(Cid, Reach)>,
    pending: LinkList<Reach>,
    /// The blocks that were reached.
    seen: Visited,
    /// Those with links, together with how much of them was wanted.
    followed: Visited,
    wanted: Wanted,
}

impl Walk {
    pub(super) fn new(source: Source, mut wanted: Wanted) -> Self {
        let way = std::mem::take(&mut wanted.way).into_iter().map(|cid| (cid, Reach::Block));
        let starts = way.chain(wanted.rest.take()).collect::<Vec<_>>().into_iter();
        let [seen, followed] = [(); 2].map(|()| Visited::with_limit(wanted.max_blocks));
        Self { source, starts, pending: LinkList::new(), seen, followed, wanted }
    }

    /// The next block; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<(Cid, Bytes)>, Error> {
        while let Some((cid, reach, is_new)) = self.pop().await? {
            let block = match self.source.block(cid).await {
                Ok(block) => block,
                Err(Error::NotFound(_)) if self.wanted.skips => continue,
                Err(cause) => return Err(cause),
            };
            self.follow(cid, block.clone(), reach).await?;
            let is_left_out = repo::inline(&cid).is_some() && !self.wanted.repeats_inline;
            if !is_left_out && is_new {
                return Ok(Some((cid, block)));
            }
        }
        Ok(None)
    }

    /// Whether the first `n_blocks` blocks can be had; those without links are not read.
    pub(super) async fn is_here(&mut self, n_blocks: usize) -> bool {
        for _ in 0..n_blocks {
            let Ok(next) = self.pop().await else { return false };
            let Some((cid, reach, _)) = next else { return true };
            let is_here = match cid.codec() {
                ipld::RAW => self.source.size(cid).await.is_ok(),
                _ => match self.source.block(cid).await {
                    Ok(block) => self.follow(cid, block, reach).await.is_ok(),
                    Err(_) => false,
                },
            };
            if !is_here {
                return false;
            }
        }
        true
    }

    /// Takes the next block that has something new; and whether the block itself is to be written.
    async fn pop(&mut self) -> Result<Option<(Cid, Reach, bool)>, Error> {
        loop {
            let next = self.pending.pop()?.map(|(link, reach)| (link.cid, reach));
            let Some((cid, reach)) = next.or_else(|| self.starts.next()) else { return Ok(None) };
            if self.wanted.repeats {
                return Ok(Some((cid, reach, true)));
            }
            let is_new = self.seen.insert(Fingerprint::of(&cid), ())?;
            // a block of the way may be the one where the rest begins
            let may_lead_on = cid.codec() != ipld::RAW
                && reach != Reach::Block
                && self.followed.insert(fingerprint(&cid, &reach), ())?;
            if is_new || may_lead_on {
                return Ok(Some((cid, reach, is_new)));
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Puts what a block leads to before everything else that is to come.
    async fn follow(&mut self, cid: Cid, block: Bytes, reach: Reach) -> Result<(), Error> {
        if cid.codec() == ipld::RAW {
            return Ok(());
        }
        let next = compute(block.len(), move || match reach {
            Reach::Block => Ok(LinkList::new()),
            Reach::All => LinkList::of_block(&cid, &block, Reach::All),
            Reach::Entity(range) => entity(cid, &block, &range).map_err(Error::message),
        });
        self.pending.push_reversed(next.await?)
    }
}

/// Stands for a CID and a reach. One walk wants either everything or entities.
fn fingerprint(cid: &Cid, reach: &Reach) -> Fingerprint {
    let mut hasher = Sha256::new_with_prefix(cid.to_bytes());
    if let Reach::Entity(range) = reach {
        hasher.update(range.start.to_be_bytes());
        hasher.update(range.end.to_be_bytes());
    }
    Fingerprint::from_hasher(hasher)
}

/// What belongs to an entry besides a block of it. What is no UnixFS is one block.
fn entity(cid: Cid, block: &[u8], range: &Range<u64>) -> Result<LinkList<Reach>, String> {
    let mut next = LinkList::new();
    if cid.codec() != ipld::DAG_PB {
        return Ok(next);
    }
    let Some(Ok(unixfs)) = pb::read(block, |_| Ok(()))?.map(UnixFs::decode) else { return Ok(next) };
    let mut start = unixfs.data.len() as u64;
    let mut sizes = unixfs.block_sizes.iter();
    pb::each_link(block, |link| match unixfs.kind {
        // what has no name but its place in the tree is a part of the directory
        Kind::Hamt if link.name.len() == ipld::hamt::prefix_len(unixfs.fanout) => {
            next.push(&link, Reach::Entity(0..u64::MAX))
        }
        Kind::File => {
            let Some(size) = sizes.next() else { return Ok(()) };
            let end = start.saturating_add(*size);
            if start < range.end && end > range.start {
                let within = range.start.saturating_sub(start)..(range.end - start).min(*size);
                next.push(&link, Reach::Entity(within))?;
            }
            start = end;
            Ok(())
        }
        _ => Ok(()),
    })?;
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
