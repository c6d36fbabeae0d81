//! Supplies the blocks of a request from the local repository, falling back to the network, and
//! resolves its names.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use blockstore::{Repo, WeakRepo};
use bytes::Bytes;
use cluster_types::{Cid, byte_text};
use ipld::read::path::{self, Path, Resolved};
use ipld::read::{self, BlockSource};

use super::denylist::Filter;
use crate::blocking;
use crate::cluster::Scope;
use crate::error::Error;
use crate::names::Names;
use crate::network::fetch::Session;

/// Interval at which a fetch checks whether its block has been stored meanwhile.
const LOOK_AGAIN_EVERY: Duration = Duration::from_secs(3);

/// Like [`read::compute`], for a job of the node.
pub(crate) async fn compute<R: Send + 'static>(
    n_bytes: usize,
    job: impl FnOnce() -> Result<R, Error> + Send + 'static,
) -> Result<R, Error> {
    read::compute(n_bytes, move || Ok(job())).await?
}

/// A [`read::Source`] over the node's repository, with what a request needs to write blocks and
/// resolve names.
#[derive(Clone)]
pub(crate) struct Source {
    reader: read::Source,
    blocks: Arc<Blocks>,
    /// The name resolver, and whether it is restricted to local IPNS records.
    names: Option<(Names, bool)>,
    /// Refuses the blocks and names that are on the denylist.
    filter: Option<Arc<Filter>>,
}

impl Deref for Source {
    type Target = read::Source;

    fn deref(&self) -> &read::Source {
        &self.reader
    }
}

impl Source {
    /// Creates a block source. Without a session, it serves only local blocks.
    pub(crate) fn new(repo: Repo, session: Option<Session>, names: Option<(Names, bool)>) -> Self {
        let blocks = Arc::new(Blocks {
            repo,
            session: session.map(Arc::new),
            scope: None,
            elsewhere: None,
        });
        Self {
            reader: read::Source::new(Arc::clone(&blocks) as _),
            blocks,
            names,
            filter: None,
        }
    }

    /// Returns the handle with which the functions of [`read`] stream content.
    pub(crate) fn reader(&self) -> read::Source {
        self.reader.clone()
    }

    /// Makes the source refuse what `filter` denies.
    pub(crate) fn filtered(self, filter: Option<Arc<Filter>>) -> Self {
        Self {
            reader: self
                .reader
                .filtered(filter.clone().map(|filter| filter as _)),
            filter,
            ..self
        }
    }

    /// See [`read::Source::sharing`].
    pub(crate) fn sharing(self, decoders: Arc<tokio::sync::Semaphore>) -> Self {
        Self {
            reader: self.reader.sharing(decoders),
            ..self
        }
    }

    pub(crate) fn filter(&self) -> Option<&Filter> {
        self.filter.as_deref()
    }

    /// Returns a clone of the source that fetches no blocks.
    pub(crate) fn local(&self) -> Self {
        self.reading_from(Blocks {
            session: None,
            ..Blocks::clone(&self.blocks)
        })
    }

    /// Makes the source read the blocks that the repository lacks from `other`, without storing
    /// them.
    pub(crate) fn or_from(self, other: Arc<dyn BlockSource>) -> Self {
        self.reading_from(Blocks {
            elsewhere: Some(other),
            ..Blocks::clone(&self.blocks)
        })
    }

    /// Confines the source to the cluster's content. Other blocks are not found, even if they are
    /// stored.
    pub(crate) fn within(self, scope: Scope) -> Self {
        self.reading_from(Blocks {
            scope: Some(Arc::new(scope)),
            ..Blocks::clone(&self.blocks)
        })
    }

    fn reading_from(&self, blocks: Blocks) -> Self {
        let blocks = Arc::new(blocks);
        Self {
            reader: self.reader.with_blocks(Arc::clone(&blocks) as _),
            blocks,
            ..self.clone()
        }
    }

    pub(crate) fn scope(&self) -> Option<&Scope> {
        self.blocks.scope.as_deref()
    }

    /// Returns a clone of the source that records the CID of each requested block.
    pub(crate) fn recording(&self) -> Self {
        Self {
            reader: self.reader.with_recording(true),
            ..self.clone()
        }
    }

    /// Returns a clone of the source that does not record requested blocks.
    pub(crate) fn unrecorded(&self) -> Self {
        Self {
            reader: self.reader.with_recording(false),
            ..self.clone()
        }
    }

    /// Resolves a content path to its last block.
    pub(crate) async fn resolve(&self, path: &Path) -> Result<Resolved, Error> {
        let (path, max_age) = self.follow(path.clone()).await?;
        Ok(Resolved {
            max_age,
            ..path::resolve(self, &path).await?
        })
    }

    /// Like [`Self::resolve`], for the content that a request reads. The filter sees every path
    /// that leads to it.
    pub(crate) async fn open(&self, path: &Path) -> Result<Resolved, Error> {
        let (path, max_age) = self.follow(path.clone()).await?;
        self.enter(&path)?;
        let resolved = path::resolve(self, &path).await?;
        self.enter_resolved(&path, &resolved).await?;
        Ok(Resolved {
            max_age,
            ..resolved
        })
    }

    /// Resolves the name at the start of a mutable path. Returns the immutable path and how long it
    /// may be cached.
    pub(crate) async fn follow(&self, path: Path) -> Result<(Path, Option<Duration>), Error> {
        let Path::Mutable { name, segments } = path else {
            return Ok((path, None));
        };
        let (names, is_offline) = self.names.as_ref().ok_or(Error::Unresolved)?;

        let check = |name: &str, below: &str| {
            let below = byte_text::from_bytes(below.as_bytes());
            let below = below
                .split('/')
                .filter(|segment| !segment.is_empty())
                .map(str::to_owned);
            let segments = below.chain(segments.clone()).collect();
            Ok(self.enter(&Path::Mutable {
                name: name.to_owned(),
                segments,
            })?)
        };
        let found = names.resolve_checked(&name, *is_offline, check).await?;

        let mut text = byte_text::from_bytes(found.path.as_bytes());
        for segment in &segments {
            text.push('/');
            text.push_str(segment);
        }
        Ok((path::parse(&text)?, Some(found.max_age)))
    }

    /// See [`Session::set_root`].
    pub(crate) fn set_root(&self, root: Cid) {
        if let Some(session) = &self.blocks.session {
            session.set_root(root);
        }
    }

    pub(crate) fn repo(&self) -> &Repo {
        &self.blocks.repo
    }

    /// Fetches a block that is missing from the repository, and stores it.
    pub(crate) async fn fetch(&self, cid: Cid) -> Result<Bytes, Error> {
        let Some(block) = self.inlined(&cid) else {
            return self.blocks.fetch(cid).await;
        };

        let repo = self.repo().clone();
        let data = block.data.clone();
        blocking(move || Ok(repo.put(&[block])?)).await?;
        Ok(data)
    }
}

/// The blocks of a repository, for as long as it is open.
pub(crate) struct StoredBlocks(pub(crate) WeakRepo);

#[async_trait::async_trait]
impl BlockSource for StoredBlocks {
    async fn block(&self, cid: Cid) -> Result<Bytes, read::Error> {
        let repo = self.0.upgrade().ok_or(read::Error::Stopped)?;
        blocking(move || Ok(repo.get(&cid)?))
            .await?
            .ok_or(read::Error::NotFound(cid))
    }

    async fn small_blocks(&self, cids: Vec<Cid>, max_bytes: u64) -> Vec<(Cid, Bytes)> {
        let Some(repo) = self.0.upgrade() else {
            return Vec::new();
        };

        let read = move || {
            let mut found = Vec::new();
            for cid in cids {
                if repo.size(&cid)?.is_some_and(|size| size <= max_bytes) {
                    found.extend(repo.get(&cid)?.map(|data| (cid, data)));
                }
            }
            Ok(found)
        };
        // A failure shows again when the block is read alone.
        blocking(read).await.unwrap_or_default()
    }
}

#[derive(Clone)]
struct Blocks {
    repo: Repo,
    session: Option<Arc<Session>>,
    /// Confines the request to the cluster's content.
    scope: Option<Arc<Scope>>,
    /// Supplies the missing blocks in place of the session.
    elsewhere: Option<Arc<dyn BlockSource>>,
}

#[async_trait::async_trait]
impl BlockSource for Blocks {
    async fn block(&self, cid: Cid) -> Result<Bytes, read::Error> {
        // The futures are boxed so that they do not enlarge the future of a local read.
        if let Some(scope) = &self.scope {
            Box::pin(scope.check(cid)).await?;
        }

        let block = match self.stored(cid).await? {
            Some(block) => block,
            None => match &self.elsewhere {
                Some(other) => other.block(cid).await?,
                None => Box::pin(self.fetch(cid)).await?,
            },
        };

        if let Some(scope) = &self.scope {
            Box::pin(scope.confirm_links(cid, &block)).await?;
        }
        Ok(block)
    }

    async fn size(&self, cid: Cid) -> Result<u64, read::Error> {
        if let Some(scope) = &self.scope {
            Box::pin(scope.check(cid)).await?;
        }

        let repo = self.repo.clone();
        match blocking(move || Ok(repo.size(&cid)?)).await? {
            Some(size) => Ok(size),
            None => Ok(self.block(cid).await?.len() as u64),
        }
    }

    fn is_within(&self, cid: &Cid, n_bytes: u64) -> bool {
        self.repo.peek_size(cid).is_some_and(|size| size <= n_bytes)
    }

    fn prefetch(&self, cids: &mut dyn Iterator<Item = Cid>) {
        if let Some(other) = &self.elsewhere {
            other.prefetch(&mut cids.filter(|cid| self.repo.peek_size(cid).is_none()));
        }
    }
}

impl Blocks {
    async fn stored(&self, cid: Cid) -> Result<Option<Bytes>, Error> {
        let repo = self.repo.clone();
        blocking(move || Ok(repo.get(&cid)?)).await
    }

    async fn fetch(&self, cid: Cid) -> Result<Bytes, Error> {
        let Some(session) = &self.session else {
            return Err(Error::NotFound(cid));
        };

        tokio::select! {
            biased;
            fetched = Box::pin(session.block(cid)) => fetched,
            stored = Box::pin(self.stored_by_others(cid)) => stored,
        }
    }

    /// Waits until another request, such as an upload, has stored a block.
    async fn stored_by_others(&self, cid: Cid) -> Result<Bytes, Error> {
        loop {
            tokio::time::sleep(LOOK_AGAIN_EVERY).await;
            if let Some(block) = self.stored(cid).await? {
                return Ok(block);
            }
        }
    }
}
