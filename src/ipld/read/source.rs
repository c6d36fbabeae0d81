//! The supplier of blocks, and the handle through which one request reads them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{Block, Cid};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Error;
use super::path::{Namespace, Path, Resolved};

/// Size of the largest input that is decoded, hashed or compressed directly on an async runtime
/// thread.
const MAX_INLINE_BYTES: usize = 32 << 10;

/// Maximum number of blocks that a request reads in a row without progress. A small DAG that links
/// to the same blocks repeatedly could otherwise cause billions of reads. Real data needs at most
/// the depth of a file times its read-ahead.
pub(super) const MAX_READS_WITHOUT_PROGRESS: usize = 8192;

/// Number of shared permits that a large document takes while it is decoded. A large dag-pb block
/// takes one, because it is decoded link by link.
pub const DOCUMENT_PERMITS: u32 = 8;

/// Supplies verified blocks.
#[async_trait]
pub trait BlockSource: Send + Sync {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error>;

    async fn size(&self, cid: Cid) -> Result<u64, Error> {
        Ok(self.block(cid).await?.len() as u64)
    }

    /// Returns whether the block is known, without waiting, to have at most `n_bytes`.
    fn is_within(&self, _cid: &Cid, _n_bytes: u64) -> bool {
        false
    }

    /// Names the blocks that will be needed next, in order. A source that waits for each block may
    /// start to read them.
    fn prefetch(&self, _cids: &mut dyn Iterator<Item = Cid>) {}

    /// Returns those of some blocks that are in this process and have at most `max_bytes`. Waiting
    /// for a small block costs more than reading it, so they are read together.
    async fn small_blocks(&self, _cids: Vec<Cid>, _max_bytes: u64) -> Vec<(Cid, Bytes)> {
        Vec::new()
    }
}

/// A denylist as one request sees it. Its methods fail with [`Error::Denied`].
pub trait Filter: Send + Sync {
    /// Returns whether the filter can deny anything at present.
    fn has_rules(&self) -> bool {
        true
    }

    fn check_block(&self, cid: &Cid) -> Result<(), Error>;

    /// Checks a path, and records that it leads to the requested content.
    fn enter(&self, path: &Path) -> Result<(), Error>;

    /// Checks a relative path below the requested content.
    fn check_below(&self, relative: &[u8]) -> Result<(), Error>;

    /// Checks the next entry of a depth-first traversal by its relative path, and by its path below
    /// each directory above it.
    fn check_entry(&self, relative: &[u8], _cid: &Cid) -> Result<(), Error> {
        self.check_below(relative)
    }
}

/// Creates the filter of a request.
pub type NewFilter = Box<dyn Fn() -> Arc<dyn Filter> + Send + Sync>;

/// Creates the supplier of a request's blocks, unless its owner has stopped.
pub type NewBlockSource = Box<dyn Fn() -> Option<Arc<dyn BlockSource>> + Send + Sync>;

/// Runs CPU work on an input of `n_bytes`, on a blocking thread unless the input is small.
pub async fn compute<R: Send + 'static>(
    n_bytes: usize,
    job: impl FnOnce() -> Result<R, Error> + Send + 'static,
) -> Result<R, Error> {
    if n_bytes > MAX_INLINE_BYTES {
        return tokio::task::spawn_blocking(job)
            .await
            .map_err(|_| Error::Stopped)?;
    }

    tokio::task::coop::consume_budget().await;
    job()
}

/// Reads the blocks of one request.
///
/// Each read lets other tasks run, so a traversal ends when its future is dropped. Each read also
/// spends from a budget, which only [`Source::record_progress`] refills.
#[derive(Clone)]
pub struct Source {
    blocks: Arc<dyn BlockSource>,
    filter: Option<Arc<dyn Filter>>,
    /// CIDs requested so far, if recording is enabled. The lock is never held across an await.
    recorded: Option<Arc<Mutex<Vec<Cid>>>>,
    /// Limits the large blocks that several requests decode at a time.
    decoders: Option<Arc<Semaphore>>,
    request: Arc<Request>,
}

/// The state that all clones of a source share.
struct Request {
    /// Blocks that the request has inlined in identity CIDs too long for the `Cid` type. The lock
    /// is never held across an await.
    inlined: Mutex<Vec<Block>>,
    /// Allows one large block to be decoded at a time, because decoding can use many times the
    /// block's size in memory.
    decoding: Arc<Semaphore>,
    n_reads_without_progress: AtomicUsize,
}

impl Source {
    pub fn new(blocks: Arc<dyn BlockSource>) -> Self {
        let request = Request {
            inlined: Mutex::default(),
            decoding: Arc::new(Semaphore::new(1)),
            n_reads_without_progress: AtomicUsize::new(0),
        };
        Self {
            blocks,
            filter: None,
            recorded: None,
            decoders: None,
            request: Arc::new(request),
        }
    }

    /// Returns a source for the same request that gets its blocks elsewhere.
    pub fn with_blocks(&self, blocks: Arc<dyn BlockSource>) -> Self {
        Self {
            blocks,
            ..self.clone()
        }
    }

    /// Makes the source refuse what `filter` denies.
    pub fn filtered(self, filter: Option<Arc<dyn Filter>>) -> Self {
        Self { filter, ..self }
    }

    /// Makes the source load and decode a large block only with permits of `decoders`, which must
    /// have at least [`DOCUMENT_PERMITS`].
    pub fn sharing(self, decoders: Arc<Semaphore>) -> Self {
        Self {
            decoders: Some(decoders),
            ..self
        }
    }

    pub(super) fn filter(&self) -> Option<&dyn Filter> {
        self.filter.as_deref()
    }

    /// Fails if the filter denies a block.
    pub(super) fn check_block(&self, cid: &Cid) -> Result<(), Error> {
        self.filter()
            .map_or(Ok(()), |filter| filter.check_block(cid))
    }

    /// Fails if the filter denies a path that leads to the requested content.
    pub fn enter(&self, path: &Path) -> Result<(), Error> {
        self.filter().map_or(Ok(()), |filter| filter.enter(path))
    }

    /// Like [`Self::enter`], for the other paths that resolving `path` has revealed: one from each
    /// directory on the way.
    pub async fn enter_resolved(&self, path: &Path, resolved: &Resolved) -> Result<(), Error> {
        let (Some(filter), Path::Immutable { segments, .. }) = (self.filter(), path) else {
            return Ok(());
        };
        let below = |root: Cid, segments: &[String]| Path::Immutable {
            namespace: Namespace::Ipfs,
            root,
            inlined: None,
            segments: segments.to_vec(),
        };

        // The rest of the path is known only if each segment is one link.
        if resolved.roots.len() == segments.len() + 1 {
            for (at, cid) in resolved.roots.iter().enumerate().skip(1) {
                filter.enter(&below(*cid, &segments[at..]))?;
                tokio::task::coop::consume_budget().await;
            }
        }

        filter.check_block(&resolved.cid)?;
        filter.enter(&below(resolved.cid, &[]))
    }

    /// Returns a clone of the source that records the CID of each requested block, or one that does
    /// not.
    pub fn with_recording(&self, records: bool) -> Self {
        Self {
            recorded: records.then(Arc::default),
            ..self.clone()
        }
    }

    /// Returns the recorded CIDs in the order in which they were requested.
    pub fn recorded(&self) -> Vec<Cid> {
        self.recorded
            .as_ref()
            .map(|recorded| recorded.lock().clone())
            .unwrap_or_default()
    }

    /// Makes a block readable that is inlined in an identity CID too long for `Cid`.
    pub(super) fn add_inlined(&self, block: Block) {
        self.request.inlined.lock().push(block);
    }

    /// Returns a block that the request's path has inlined in an identity CID too long for `Cid`.
    pub fn inlined(&self, cid: &Cid) -> Option<Block> {
        self.request
            .inlined
            .lock()
            .iter()
            .find(|block| block.cid == *cid)
            .cloned()
    }

    /// Says which blocks will be needed next.
    pub(super) fn prefetch(&self, mut cids: impl Iterator<Item = Cid>) {
        self.blocks.prefetch(&mut cids);
    }

    /// See [`BlockSource::small_blocks`]. Each block must pass [`Self::admit`] before its use.
    pub(super) async fn small_blocks(&self, cids: Vec<Cid>, max_bytes: u64) -> Vec<(Cid, Bytes)> {
        if cids.is_empty() || self.recorded.is_some() {
            return Vec::new();
        }
        self.blocks.small_blocks(cids, max_bytes).await
    }

    /// Says that the request has produced output, or has taken one of a bounded number of steps.
    pub fn record_progress(&self) {
        self.request
            .n_reads_without_progress
            .store(0, Ordering::Relaxed);
    }

    /// Applies the rules for every read: the budget, the filter and the turn of other tasks.
    pub(super) async fn admit(&self, cid: &Cid) -> Result<(), Error> {
        let n_reads = self
            .request
            .n_reads_without_progress
            .fetch_add(1, Ordering::Relaxed);
        if n_reads >= MAX_READS_WITHOUT_PROGRESS {
            return Err(Error::Message(format!(
                "the DAG exceeds the limit of {MAX_READS_WITHOUT_PROGRESS} consecutive blocks \
                 without content at {cid}"
            )));
        }

        tokio::task::coop::consume_budget().await;
        self.check_block(cid)
    }

    pub async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        self.admit(&cid).await?;
        if let Some(recorded) = &self.recorded {
            recorded.lock().push(cid);
        }

        match self.inlined(&cid) {
            Some(block) => Ok(block.data),
            None => self.blocks.block(cid).await,
        }
    }

    pub async fn size(&self, cid: Cid) -> Result<u64, Error> {
        self.admit(&cid).await?;
        match self.inlined(&cid) {
            Some(block) => Ok(block.data.len() as u64),
            None => self.blocks.size(cid).await,
        }
    }

    /// Loads a block and decodes it. A large block is decoded on a blocking thread.
    pub async fn decode<R: Send + 'static>(
        &self,
        cid: Cid,
        decode: impl FnOnce(Bytes) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        let permit = Box::pin(self.decoder_for(cid)).await?;
        let decode = move |block| {
            let _permit = permit;
            decode(block)
        };
        self.decode_loaded(self.block(cid).await?, decode).await
    }

    /// Waits for the permit that a block needs, if any. A missing block is fetched before that.
    async fn decoder_for(&self, cid: Cid) -> Result<Option<OwnedSemaphorePermit>, Error> {
        let Some(decoders) = &self.decoders else {
            return Ok(None);
        };

        let limit = MAX_INLINE_BYTES as u64;
        if self.blocks.is_within(&cid, limit) || self.size(cid).await? <= limit {
            return Ok(None);
        }

        let n_permits = match cid.codec() {
            crate::DAG_PB => 1,
            _ => DOCUMENT_PERMITS,
        };
        let permits = Arc::clone(decoders).acquire_many_owned(n_permits);
        Ok(permits.await.ok())
    }

    pub(super) async fn decode_loaded<R: Send + 'static>(
        &self,
        block: Bytes,
        decode: impl FnOnce(Bytes) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        if block.len() <= MAX_INLINE_BYTES {
            return decode(block);
        }

        let permit = Arc::clone(&self.request.decoding)
            .acquire_owned()
            .await
            .map_err(|_| Error::Stopped)?;
        compute(block.len(), move || {
            let _permit = permit;
            decode(block)
        })
        .await
    }
}
