//! Where blocks come from: this repository, then the network.

use std::sync::Arc;

use bytes::Bytes;
use cluster_compat::types::{Block, Cid};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::dnslink::Followed;
use super::names::Names;
use super::repo::Repo;
use super::{Error, blocking};

/// Largest input that is decoded, hashed or compressed on a thread of the runtime.
const MAX_INLINE_BYTES: usize = 32 << 10;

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

/// Where a block is looked for that is not in the repository.
#[async_trait::async_trait]
pub(super) trait Remote: Send + Sync {
    /// Gets a block, checked and stored. Waits without limit.
    async fn block(&self, cid: Cid) -> Result<Bytes, Error>;
}

/// Gives blocks for one piece of work.
#[derive(Clone)]
pub(super) struct Source {
    repo: Repo,
    remote: Option<Arc<dyn Remote>>,
    /// Who follows names, and whether the network is left alone.
    names: Option<(Names, bool)>,
    /// Blocks that were looked at, for those who ask for the way. Taken for a moment.
    way: Option<Arc<Mutex<Vec<Cid>>>>,
    /// Blocks that the caller's CIDs hold; stored only when they are pinned. Taken for a moment.
    known: Arc<Mutex<Vec<Block>>>,
    /// One large block is decoded at a time, because decoding can take many times the size of a block.
    decoding: Arc<Semaphore>,
}

impl Source {
    /// Blocks of the repository, and those `remote` gets.
    pub(super) fn new(repo: Repo, remote: Option<Arc<dyn Remote>>, names: Option<(Names, bool)>) -> Self {
        Self { repo, remote, names, way: None, known: Arc::default(), decoding: Arc::new(Semaphore::new(1)) }
    }

    /// The same blocks; from now on it is noted which.
    pub(super) fn noting(&self) -> Self {
        Self { way: Some(Arc::default()), ..self.clone() }
    }

    /// The same blocks; from now on nothing is noted.
    pub(super) fn silent(&self) -> Self {
        Self { way: None, ..self.clone() }
    }

    /// The blocks that were noted, in their order.
    pub(super) fn noted(&self) -> Vec<Cid> {
        let way = self.way.as_ref().map(|way| way.lock().clone());
        way.unwrap_or_default()
    }

    /// Takes a block that is nowhere but in a CID.
    pub(super) fn know(&self, block: Block) {
        self.known.lock().push(block);
    }

    fn known(&self, cid: &Cid) -> Option<Block> {
        let known = self.known.lock();
        known.iter().find(|block| block.cid == *cid).cloned()
    }

    /// The path that a name leads to.
    pub(super) async fn follow(&self, name: &str) -> Result<Followed, Error> {
        match &self.names {
            Some((names, is_offline)) => names.resolve(name, *is_offline).await,
            None => Err(Error::message("could not resolve name")),
        }
    }

    /// The repository.
    pub(super) fn repo(&self) -> &Repo {
        &self.repo
    }

    /// A block.
    pub(super) async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        if let Some(way) = &self.way {
            way.lock().push(cid);
        }
        let repo = self.repo.clone();
        match blocking(move || repo.get(&cid)).await? {
            Some(block) => Ok(block),
            None => match self.known(&cid) {
                Some(block) => Ok(block.data),
                None => self.fetch(cid).await,
            },
        }
    }

    /// Gets a block and decodes it without holding up the runtime.
    pub(super) async fn decode<R: Send + 'static>(
        &self,
        cid: Cid,
        decode: impl FnOnce(Bytes) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        let block = self.block(cid).await?;
        if block.len() <= MAX_INLINE_BYTES {
            return decode(block);
        }
        let turn = Arc::clone(&self.decoding).acquire_owned().await.map_err(|_| Error::Stopped)?;
        blocking(move || {
            let _turn = turn;
            decode(block)
        })
        .await
    }

    /// A block that is not here, and will be.
    pub(super) async fn fetch(&self, cid: Cid) -> Result<Bytes, Error> {
        if let Some(block) = self.known(&cid) {
            let (repo, data) = (self.repo.clone(), block.data.clone());
            blocking(move || repo.put(&[block])).await?;
            return Ok(data);
        }
        match &self.remote {
            Some(remote) => remote.block(cid).await,
            None => Err(Error::NotFound(cid)),
        }
    }

    /// The size of a block, which is got if it is not here.
    pub(super) async fn size(&self, cid: Cid) -> Result<u64, Error> {
        let repo = self.repo.clone();
        match blocking(move || repo.size(&cid)).await? {
            Some(size) => Ok(size),
            None => Ok(self.block(cid).await?.len() as u64),
        }
    }
}
