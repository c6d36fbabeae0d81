//! Implements `Files` for the fake cluster, which has no content, no sizes and no trash.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, ContentEntry, ContentFormat, ContentPath, FilePin, FileQuery, Page, Pin, RemovedPin,
    RestoredPin, SpaceUsage,
};

use super::{FakeCluster, items_not_offered, no_route, not_offered};
use crate::{
    ClusterApi as _, Error, Files, Items, NameApi, PublicHosts, Result, TrashApi, TreeApi,
};

#[async_trait]
impl Files for FakeCluster {
    /// A pin of the fake has only one name.
    async fn remove_pin_name(&self, cid: Cid, _: &str) -> Result<Pin> {
        self.unpin(cid).await
    }

    fn names(&self) -> Result<Arc<dyn NameApi>> {
        Err(Error::absent("this peer has no published names"))
    }

    fn tree(&self) -> Result<Arc<dyn TreeApi>> {
        self.lock().tree.clone().ok_or_else(no_route)
    }

    fn trash(&self) -> Result<Arc<dyn TrashApi>> {
        Err(no_route())
    }

    fn public_hosts(&self) -> PublicHosts {
        PublicHosts::default()
    }

    async fn content_stat(&self, _: &ContentPath) -> Result<ContentEntry> {
        Err(not_offered("content"))
    }

    async fn content_list(&self, _: &ContentPath, _: u64) -> Result<Items<ContentEntry>> {
        Err(not_offered("content"))
    }

    async fn content_read(&self, _: &ContentPath, _: ContentFormat) -> Result<Items<Bytes>> {
        Err(not_offered("content"))
    }

    async fn content_zip(&self, _: &[(Vec<u8>, ContentPath)]) -> Result<Items<Bytes>> {
        Err(not_offered("content"))
    }

    async fn content_tree(&self, _: &ContentPath, _: &[u32]) -> Result<Items<Bytes>> {
        Err(not_offered("content"))
    }

    async fn find_files(&self, _: FileQuery) -> Result<Page<FilePin>> {
        Err(no_route())
    }

    fn every_page(&self, _: &FileQuery) -> Option<Items<Vec<FilePin>>> {
        None
    }

    async fn files_of(&self, _: Vec<Cid>) -> Result<Vec<FilePin>> {
        Err(no_route())
    }

    async fn file(&self, _: Cid) -> Result<FilePin> {
        Err(no_route())
    }

    fn removed_pins(&self, _: Option<Duration>, _: bool) -> Items<RemovedPin> {
        items_not_offered("a list of removed pins")
    }

    async fn restore_pin(&self, _: Cid, _: bool) -> Result<RestoredPin> {
        Err(not_offered("restoring pins"))
    }

    fn restore_pins(&self, _: Duration, _: bool) -> Items<RestoredPin> {
        items_not_offered("restoring pins")
    }

    async fn space(&self) -> Result<SpaceUsage> {
        Err(no_route())
    }
}
