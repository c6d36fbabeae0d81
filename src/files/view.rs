//! Serves the requests about files, as one caller may make them.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{Files, Items, NameApi, PublicHosts, Result, TrashApi, TreeApi};
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, ContentEntry, ContentFormat, ContentPath, FilePin, FileQuery, Page, Pin, RemovedPin,
    RestoredPin, SpaceUsage,
};
use macros::outline_futures;
use peer::writes::{Change, Request};
use peer::{Caller, Peer};
use state::consensus::operation;

use crate::{FileLayer, usage};

/// The file layer as one caller sees it. A guest's view must be wrapped, because this one filters
/// only her trash.
#[derive(Clone)]
pub struct View {
    pub peer: Arc<Peer>,
    pub layer: Arc<FileLayer>,
    pub caller: Caller,
}

impl View {
    /// Applies a request that ends claims, and returns when it may be acknowledged.
    pub async fn end_claims(&self, request: Request) -> Result<Pin> {
        let cid = request.cid;
        let has_successor = matches!(request.change, Change::Supersede { .. });
        // MFS may link to the content, so its recent writes are replicated first.
        Box::pin(self.layer.mfs.before_unpin()).await;

        let pin = operation(self.peer.writer.apply(self.caller.sign(request))).await?;

        self.layer.mfs.on_unpinned(&pin);
        if has_successor {
            self.peer.successors.on_replaced(cid);
        }

        self.wait_for_record(cid).await?;
        Ok(pin)
    }

    /// Waits until a second machine has the record of a pin or of its removal.
    pub(crate) async fn wait_for_record(&self, cid: Cid) -> Result<()> {
        let acknowledger = &self.peer.writer.acknowledger;
        acknowledger.wait_for_record(cid, &self.caller.notice).await
    }
}

#[async_trait]
#[outline_futures]
impl Files for View {
    fn names(&self) -> Result<Arc<dyn NameApi>> {
        Ok(Arc::new(self.clone()))
    }

    fn tree(&self) -> Result<Arc<dyn TreeApi>> {
        Ok(Arc::new(self.clone()))
    }

    fn trash(&self) -> Result<Arc<dyn TrashApi>> {
        Ok(Arc::new(self.clone()))
    }

    fn public_hosts(&self) -> PublicHosts {
        self.peer.file_info.public_hosts()
    }

    async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry> {
        self.peer.content.stat(&self.caller, path).await
    }

    async fn content_list(&self, path: &ContentPath, offset: u64) -> Result<Items<ContentEntry>> {
        self.peer.content.list(&self.caller, path, offset).await
    }

    async fn content_read(
        &self,
        path: &ContentPath,
        format: ContentFormat,
    ) -> Result<Items<Bytes>> {
        self.peer.content.read(&self.caller, path, format).await
    }

    async fn content_zip(&self, entries: &[(Vec<u8>, ContentPath)]) -> Result<Items<Bytes>> {
        self.peer.content.zip(&self.caller, entries).await
    }

    async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<Bytes>> {
        self.peer.content.tree(&self.caller, path, from).await
    }

    async fn find_files(&self, query: FileQuery) -> Result<Page<FilePin>> {
        self.peer.file_info.find_files(query).await
    }

    /// The indexes of the pinset make one page after another as fast.
    fn every_page(&self, _: &FileQuery) -> Option<Items<Vec<FilePin>>> {
        None
    }

    async fn files_of(&self, cids: Vec<Cid>) -> Result<Vec<FilePin>> {
        self.peer.file_info.files_of(cids).await
    }

    async fn file(&self, cid: Cid) -> Result<FilePin> {
        self.peer.file_info.file(cid).await
    }

    async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Pin> {
        let change = Change::RemoveName(name.to_owned());
        let mut request = Request::new(cid, self.caller.party.clone(), change);
        // A guest's file names are in her claim.
        if self.caller.is_guest {
            return self.end_claims(request).await;
        }

        let infos = &self.peer.file_info;
        request.known_file_names = infos.records.names_of(cid).await?;
        let pin = self.end_claims(request).await?;
        infos
            .remove_file_name(&pin, name, &self.caller.notice)
            .await?;
        Ok(pin)
    }

    fn removed_pins(&self, since: Option<Duration>, checks_content: bool) -> Items<RemovedPin> {
        self.list_removed(since, checks_content)
    }

    async fn restore_pin(&self, cid: Cid, needs_content: bool) -> Result<RestoredPin> {
        self.restore_removed(cid, needs_content).await
    }

    fn restore_pins(&self, since: Duration, needs_content: bool) -> Items<RestoredPin> {
        self.restore_removed_since(since, needs_content)
    }

    async fn space(&self) -> Result<SpaceUsage> {
        usage::of_cluster(&self.layer).await
    }
}
