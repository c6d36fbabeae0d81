//! Reads blocks from the local repository, falling back to the network.

use std::sync::Arc;

use bytes::Bytes;
use cluster_compat::byte_text;
use cluster_compat::types::{Block, Cid};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::cluster::Scope;
use super::denylist::Filter;
use super::dnslink::Resolution;
use super::names::Names;
use super::path::Path;
use super::repo::Repo;
use super::{Error, blocking};

/// Size of the largest input that is decoded, hashed or compressed directly on an async runtime thread.
const MAX_INLINE_BYTES: usize = 32 << 10;

/// Interval at which a fetch checks whether its block has been stored meanwhile.
const LOOK_AGAIN_EVERY: std::time::Duration = std::time::Duration::from_secs(3);

/// Runs CPU work on an input of `n_bytes`, on a blocking thread unless the input is small.
pub(super) async fn compute<R: Send + 'static>(
    n_bytes: usize,
    job: impl FnOnce() -> Result<R, Error> + Send + 'static,
) -> Result<R, Error> {
    if n_bytes > MAX_INLINE_BYTES {
        return blocking(job).await;
    }
    tokio::task::coop::consume_budget().await;
    job()
}

/// Fetches blocks that are not in the local repository.
#[async_trait::async_trait]
pub(super) trait Remote: Send + Sync {
    /// Fetches, verifies and stores a block. There is no timeout.
    async fn block(&self, cid: Cid) -> Result<Bytes, Error>;

    /// Says that the following blocks belong to the DAG at `root`, whose providers probably have them too.
    fn set_root(&self, _root: Cid) {}

    /// Says that a block will be needed soon.
    fn prefetch(&self, _cid: Cid) {}
}

/// Provides the blocks and resolves the names for one request.
#[derive(Clone)]
pub(super) struct Source {
    /// `None` if every block comes from `remote`.
    repo: Option<Repo>,
    remote: Option<Arc<dyn Remote>>,
    /// The name resolver, and whether it is restricted to local IPNS records.
    names: Option<(Names, bool)>,
    /// CIDs requested so far, if recording is enabled. The lock is never held across an await.
    path_blocks: Option<Arc<Mutex<Vec<Cid>>>>,
    /// Blocks that the request has inlined in identity CIDs too long for the `Cid` type. Such a block is stored in the
    /// repository only if it is pinned. The lock is never held across an await.
    inlined: Arc<Mutex<Vec<Block>>>,
    /// Allows one large block to be decoded at a time, because decoding can use many times the block's size in memory.
    decoding: Arc<Semaphore>,
    /// Confines the request to the cluster's content.
    scope: Option<Arc<Scope>>,
    /// Refuses the blocks and names that are on the denylist.
    filter: Option<Arc<Filter>>,
}

impl Source {
    /// Creates a block source. Without `remote`, it serves only local blocks.
    pub(super) fn new(repo: Repo, remote: Option<Arc<dyn Remote>>, names: Option<(Names, bool)>) -> Self {
        Self { repo: Some(repo), remote, names, ..Self::empty() }
    }

    /// Creates a source that only reads, and gets every block from `remote`.
    pub(super) fn without_repo(remote: Arc<dyn Remote>) -> Self {
        Self { remote: Some(remote), ..Self::empty() }
    }

    fn empty() -> Self {
        Self {
            repo: None,
            remote: None,
            names: None,
            path_blocks: None,
            inlined: Arc::default(),
            decoding: Arc::new(Semaphore::new(1)),
            scope: None,
            filter: None,
        }
    }

    /// Makes the source refuse what `filter` denies.
    pub(super) fn filtered(self, filter: Option<Arc<Filter>>) -> Self {
        Self { filter, ..self }
    }

    pub(super) fn filter(&self) -> Option<&Filter> {
        self.filter.as_deref()
    }

    /// Fails if the denylist applies to this source and denies a block.
    pub(super) fn check_block(&self, cid: &Cid) -> Result<(), Error> {
        self.filter().map_or(Ok(()), |filter| filter.check_block(cid))
    }

    /// Fails if the denylist applies to this source and denies a path that leads to the requested content.
    pub(super) fn enter(&self, path: &Path) -> Result<(), Error> {
        self.filter().map_or(Ok(()), |filter| filter.enter(path))
    }

    /// Returns a clone of the source that fetches no blocks.
    pub(super) fn local(&self) -> Self {
        Self { remote: None, ..self.clone() }
    }

    /// Confines the source to the cluster's content. Other blocks are not found, even if they are stored.
    pub(super) fn within(self, scope: Scope) -> Self {
        Self { scope: Some(Arc::new(scope)), ..self }
    }

    pub(super) fn scope(&self) -> Option<&Scope> {
        self.scope.as_deref()
    }

    /// Returns a clone of the source that records the CID of each requested block.
    pub(super) fn recording(&self) -> Self {
        Self { path_blocks: Some(Arc::default()), ..self.clone() }
    }

    /// Returns a clone of the source that does not record requested blocks.
    pub(super) fn unrecorded(&self) -> Self {
        Self { path_blocks: None, ..self.clone() }
    }

    /// Returns the recorded CIDs in the order in which they were requested.
    pub(super) fn recorded(&self) -> Vec<Cid> {
        let path_blocks = self.path_blocks.as_ref().map(|path_blocks| path_blocks.lock().clone());
        path_blocks.unwrap_or_default()
    }

    /// Makes a block readable through this source without storing it. Used for blocks that are inlined in identity CIDs
    /// too long for `Cid`.
    pub(super) fn add_inlined(&self, block: Block) {
        self.inlined.lock().push(block);
    }

    fn inlined(&self, cid: &Cid) -> Option<Block> {
        let inlined = self.inlined.lock();
        inlined.iter().find(|block| block.cid == *cid).cloned()
    }

    /// Resolves an IPNS name or a DNSLink domain to a content path. `segments` are the rest of the requested path.
    pub(super) async fn follow(&self, name: &str, segments: &[String]) -> Result<Resolution, Error> {
        let check = |name: &str, below: &str| {
            let below = byte_text::from_bytes(below.as_bytes());
            let below = below.split('/').filter(|segment| !segment.is_empty()).map(str::to_owned);
            self.enter(&Path::Mutable {
                name: name.to_owned(),
                segments: below.chain(segments.to_vec()).collect(),
            })
        };
        match &self.names {
            Some((names, is_offline)) => names.resolve_checked(name, *is_offline, check).await,
            None => Err(Error::message("could not resolve name")),
        }
    }

    /// See [`Remote::set_root`].
    pub(super) fn set_root(&self, root: Cid) {
        if let Some(remote) = &self.remote {
            remote.set_root(root);
        }
    }

    /// Starts to read the blocks that will be needed next, if they come from other machines.
    pub(super) fn prefetch(&self, cids: impl Iterator<Item = Cid>) {
        if let (None, Some(remote)) = (&self.repo, &self.remote) {
            cids.for_each(|cid| remote.prefetch(cid));
        }
    }

    /// Returns the repository. Fails if the source only reads from other machines.
    pub(super) fn repo(&self) -> Result<&Repo, Error> {
        self.repo.as_ref().ok_or_else(|| Error::message("this request has no repository"))
    }

    /// Returns a block, fetching it if it is not stored locally.
    pub(super) async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        let Some(scope) = &self.scope else { return self.load(cid).await };
        // The futures are boxed so that they do not enlarge the futures of all other reads.
        Box::pin(scope.check(cid)).await?;
        let block = self.load(cid).await?;
        Box::pin(scope.confirm_links(cid, &block)).await?;
        Ok(block)
    }

    async fn load(&self, cid: Cid) -> Result<Bytes, Error> {
        self.check_block(&cid)?;
        if let Some(path_blocks) = &self.path_blocks {
            path_blocks.lock().push(cid);
        }
        if let (None, Some(remote)) = (&self.repo, &self.remote) {
            return remote.block(cid).await;
        }
        let repo = self.repo()?.clone();
        match blocking(move || repo.get(&cid)).await? {
            Some(block) => Ok(block),
            None => match self.inlined(&cid) {
                Some(block) => Ok(block.data),
                None => self.fetch(cid).await,
            },
        }
    }

    /// Loads a block and decodes it. A large block is decoded on a blocking thread.
    pub(super) async fn decode<R: Send + 'static>(
        &self,
        cid: Cid,
        decode: impl FnOnce(Bytes) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        let block = self.block(cid).await?;
        if block.len() <= MAX_INLINE_BYTES {
            return decode(block);
        }
        let permit = Arc::clone(&self.decoding).acquire_owned().await.map_err(|_| Error::Stopped)?;
        blocking(move || {
            let _permit = permit;
            decode(block)
        })
        .await
    }

    /// Fetches a block that is missing from the repository, and stores it.
    pub(super) async fn fetch(&self, cid: Cid) -> Result<Bytes, Error> {
        if let Some(block) = self.inlined(&cid) {
            let (repo, data) = (self.repo()?.clone(), block.data.clone());
            blocking(move || repo.put(&[block])).await?;
            return Ok(data);
        }
        match &self.remote {
            Some(remote) => tokio::select! {
                biased;
                fetched = remote.block(cid) => fetched,
                stored = Box::pin(self.stored_by_others(cid)) => stored,
            },
            None => Err(Error::NotFound(cid)),
        }
    }

    /// Waits until another request, such as an upload, has stored a block.
    async fn stored_by_others(&self, cid: Cid) -> Result<Bytes, Error> {
        loop {
            tokio::time::sleep(LOOK_AGAIN_EVERY).await;
            let repo = self.repo()?.clone();
            if let Some(block) = blocking(move || repo.get(&cid)).await? {
                return Ok(block);
            }
        }
    }

    /// Returns the size of a block, fetching the block if it is not stored locally.
    pub(super) async fn size(&self, cid: Cid) -> Result<u64, Error> {
        if let Some(scope) = &self.scope {
            Box::pin(scope.check(cid)).await?;
        }
        self.check_block(&cid)?;
        let stored = match self.repo.clone() {
            Some(repo) => blocking(move || repo.size(&cid)).await?,
            None => None,
        };
        match stored {
            Some(size) => Ok(size),
            None => Ok(self.block(cid).await?.len() as u64),
        }
    }
}
