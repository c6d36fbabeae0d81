//! The depth-first traversal on which all readers of a DAG are built. It keeps its links within a
//! memory limit.

use bytes::Bytes;
use cluster_types::Cid;

pub use super::links::{
    Fingerprint, LinkList, MAX_LINK_BYTES, MAX_PIN_LINK_BYTES, MAX_VISITED, Visited,
};
use super::{Error, Source};
use crate::pb::PbLink;
use crate::unixfs::is_plain_leaf;

/// Number of blocks that are read ahead, if they come from other machines.
const PREFETCH: usize = 6;

/// A stack of links to visit, each with a value of type `T`. The user takes a link with
/// [`Walk::next`], and decides with [`Walk::descend`] which links of its block are visited before
/// the others.
pub struct Walk<T> {
    pub(super) source: Source,
    pub(super) pending: LinkList<T>,
}

impl<T: Send + 'static> Walk<T> {
    pub fn new(source: Source) -> Self {
        Self::with_limit(source, MAX_LINK_BYTES)
    }

    /// Creates a traversal whose pending links may use `max_bytes` of memory.
    pub(super) fn with_limit(source: Source, max_bytes: usize) -> Self {
        Self {
            source,
            pending: LinkList::with_limit(max_bytes),
        }
    }

    /// Makes a block the next one to visit.
    pub fn push(&mut self, cid: &Cid, value: T) -> Result<(), Error> {
        self.pending.push_cid(cid, value)
    }

    /// Returns the next link. It lets other tasks run, because a user may skip many links without a
    /// read.
    pub async fn next(&mut self) -> Result<Option<(PbLink, T)>, Error> {
        tokio::task::coop::consume_budget().await;
        self.pending.pop()
    }

    /// Reads a block. `open` decodes it into a result and the links to visit next, and must not
    /// copy a leaf.
    pub async fn descend<R: Send + 'static>(
        &mut self,
        cid: Cid,
        open: impl FnOnce(Bytes) -> Result<(R, LinkList<T>), Error> + Send + 'static,
    ) -> Result<R, Error> {
        let block = self.source.block(cid).await?;
        self.expand(cid, block, open).await
    }

    /// Like [`Walk::descend`], for a block that has been read.
    pub(super) async fn expand<R: Send + 'static>(
        &mut self,
        cid: Cid,
        block: Bytes,
        open: impl FnOnce(Bytes) -> Result<(R, LinkList<T>), Error> + Send + 'static,
    ) -> Result<R, Error> {
        let (result, links) = if is_plain_leaf(&cid, &block) {
            open(block)?
        } else {
            self.source.decode_loaded(block, open).await?
        };

        self.pending.push_reversed(links)?;
        Ok(result)
    }

    /// Lets the source read the next blocks ahead.
    pub(super) fn prefetch(&self) {
        self.source.prefetch(self.pending.upcoming().take(PREFETCH));
    }
}

/// Visits each block of some DAGs once. Each new block counts as progress, because their number is
/// limited.
pub struct Distinct {
    walk: Walk<()>,
    seen: Visited,
}

impl Distinct {
    /// Creates a traversal whose pending links may use `max_bytes` of memory.
    pub fn new(source: Source, max_bytes: usize) -> Self {
        Self {
            walk: Walk::with_limit(source, max_bytes),
            seen: Visited::with_limit(MAX_VISITED),
        }
    }

    /// Counts a block as visited.
    pub fn skip(&mut self, cid: &Cid) -> Result<(), Error> {
        self.seen.insert(Fingerprint::of(cid), ()).map(drop)
    }

    /// Returns the next link to a block that has not been visited.
    pub async fn next(&mut self) -> Result<Option<PbLink>, Error> {
        while let Some((link, ())) = self.walk.next().await? {
            if self.seen.insert(Fingerprint::of(&link.cid), ())? {
                return Ok(Some(link));
            }
        }
        Ok(None)
    }

    /// Reads a root or the block of a link, so that its links are visited next. Returns its size.
    pub async fn descend(&mut self, cid: Cid) -> Result<u64, Error> {
        self.walk.source.record_progress();
        self.walk
            .descend(cid, move |block| {
                Ok((block.len() as u64, LinkList::of_block(&cid, &block, ())?))
            })
            .await
    }
}
