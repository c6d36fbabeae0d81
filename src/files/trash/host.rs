//! Lets a job of the crate `folders` work on a removed folder, by wrapping and unwrapping its claims.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_api::{Error, Result};
use cluster_types::{Block, Cid, Party, PeerId, Pin};
use folders::{Cache, Contact, Host, Job, Need};
use ipld::read::BlockSource;
use macros::outline_futures;
use state::consensus::operation;

use super::Trash;
use super::folder::wrapped;

/// The host of the folder that was removed at one stamp.
pub(super) struct RemovedHost {
    trash: Arc<Trash>,
    stamp: u64,
    cache: Cache,
}

impl RemovedHost {
    pub(super) fn new(trash: &Arc<Trash>, stamp: u64) -> Self {
        Self {
            trash: Arc::clone(trash),
            stamp,
            cache: Cache::default(),
        }
    }

    pub(super) fn job<'a>(&'a self, id: &'a str) -> Job<'a> {
        Job::new(self, id, self.cache.clone())
    }
}

#[async_trait]
#[outline_futures]
impl Host for RemovedHost {
    fn writer(&self) -> String {
        self.trash.host.writer()
    }

    fn blocks(&self) -> Arc<dyn BlockSource> {
        self.trash.host.blocks()
    }

    fn now(&self) -> u64 {
        self.trash.host.now()
    }

    fn stamp_after(&self, floor: u64) -> u64 {
        self.trash.host.stamp_after(floor)
    }

    async fn agreed_time(&self) -> Option<u64> {
        self.trash.host.agreed_time().await
    }

    async fn contact(&self) -> Contact {
        self.trash.host.contact().await
    }

    fn awaits_earlier_release(&self) -> bool {
        self.trash.host.awaits_earlier_release()
    }

    async fn pins(&self, id: &str) -> Result<Vec<Pin>> {
        operation(self.trash.publisher.catch_up()).await?;
        match self.trash.wrapped_folder(id, self.stamp).await? {
            Some(folder) => Ok(folder.pins),
            // A deletion must not take a folder that has been restored for one without the files.
            None => Err(Error::internal(format!(
                "the folder {id} has left the trash meanwhile; repeat the command"
            ))),
        }
    }

    async fn has_replicas(&self, cid: Cid, need: Need) -> bool {
        self.trash.host.has_replicas(cid, need).await
    }

    fn may_return(&self, cid: Cid) -> bool {
        self.trash.host.may_return(cid)
    }

    async fn store(&self, pin: Pin, blocks: Vec<Block>) -> Result<Vec<PeerId>> {
        let cid = pin.cid;
        let pin = wrapped(&[pin], self.stamp).pop();
        let pin =
            pin.ok_or_else(|| Error::internal(format!("the claims on {cid} have expired")))?;
        self.trash.host.store(pin, blocks).await
    }

    async fn cache(&self, root: Cid, blocks: Vec<Block>) -> Result<()> {
        Host::cache(&*self.trash.host, root, blocks).await
    }

    async fn release(&self, cid: Cid, parties: Vec<Party>) -> Result<()> {
        let parties = parties.iter().map(|it| it.in_removed_folder(self.stamp));
        self.trash.host.release(cid, parties.collect()).await
    }
}
