//! Streaming CARv1 export of all or part of a DAG. See <https://ipld.io/specs/transport/car/carv1/>.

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

/// How much of the DAG below a block is exported.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Reach {
    /// The whole DAG.
    All,
    /// Only the block itself.
    Block,
    /// The blocks needed to read one UnixFS entity: the given byte range of a file, or all entry names of a directory.
    Entity(Range<u64>),
}

/// Specification of the contents of a CAR export.
#[derive(Debug, Clone)]
pub(super) struct Wanted {
    /// Root CID in the CAR header.
    pub(super) root: Cid,
    /// Blocks read while resolving the request's path. They are written first.
    pub(super) way: Vec<Cid>,
    /// The DAG to write after the path's blocks, and how much of it.
    pub(super) rest: Option<(Cid, Reach)>,
    /// Whether missing blocks are skipped instead of failing the export.
    pub(super) skips: bool,
    /// Whether blocks of identity CIDs are written. Kubo's `dag/export` writes them, and its gateway does not.
    pub(super) repeats_inline: bool,
    /// Whether a block is written every time that the traversal reaches it.
    pub(super) repeats: bool,
    /// Maximum number of distinct blocks in the export.
    pub(super) max_blocks: usize,
}

/// Depth-first traversal that yields the blocks of a CAR export.
pub(super) struct Walk {
    source: Source,
    /// Starting points not visited yet: the blocks of the path, then the root of the target DAG.
    starts: std::vec::IntoIter<(Cid, Reach)>,
    pending: LinkList<Reach>,
    /// Blocks that the traversal has reached.
    seen: Visited,
    /// Pairs of block and scope whose links have been followed.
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

    /// Returns the next block to write, or `None` at the end of the export.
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

    /// Returns whether the first `n_blocks` blocks of the export are available. Local raw blocks are not read.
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

    /// Pops the next block that must be written or whose links must be followed. The flag is true if it must be
    /// written.
    async fn pop(&mut self) -> Result<Option<(Cid, Reach, bool)>, Error> {
        loop {
            let next = self.pending.pop()?.map(|(link, reach)| (link.cid, reach));
            let Some((cid, reach)) = next.or_else(|| self.starts.next()) else { return Ok(None) };
            if self.wanted.repeats {
                return Ok(Some((cid, reach, true)));
            }
            let is_new = self.seen.insert(Fingerprint::of(&cid), ())?;
            // A block that was written as part of the path may also be the target, whose links must still be followed.
            let may_lead_on = cid.codec() != ipld::RAW
                && reach != Reach::Block
                && self.followed.insert(fingerprint(&cid, &reach), ())?;
            if is_new || may_lead_on {
                return Ok(Some((cid, reach, is_new)));
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Pushes the links of a block that are in scope onto the traversal stack.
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

/// Hashes a CID together with its byte range. The scope's kind is omitted, because a traversal never mixes `All` and
/// `Entity`.
fn fingerprint(cid: &Cid, reach: &Reach) -> Fingerprint {
    let mut hasher = Sha256::new_with_prefix(cid.to_bytes());
    if let Reach::Entity(range) = reach {
        hasher.update(range.start.to_be_bytes());
        hasher.update(range.end.to_be_bytes());
    }
    Fingerprint::from_hasher(hasher)
}

/// Returns the links of a block that belong to the same UnixFS entity. A block that is not UnixFS has none.
fn entity(cid: Cid, block: &[u8], range: &Range<u64>) -> Result<LinkList<Reach>, String> {
    let mut next = LinkList::new();
    if cid.codec() != ipld::DAG_PB {
        return Ok(next);
    }
    let Some(Ok(unixfs)) = pb::read(block, |_| Ok(()))?.map(UnixFs::decode) else { return Ok(next) };
    let mut start = unixfs.data.len() as u64;
    let mut sizes = unixfs.block_sizes.iter();
    pb::each_link(block, |link| match unixfs.kind {
        // A HAMT link whose name is only the bucket prefix points to another shard of the same directory.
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

/// Streams a CAR file, writing each block as soon as it is available.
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
