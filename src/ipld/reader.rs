//! The interfaces between a peer, which finds blocks, and the code that reads files, directories and archives from them.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_compat::api::{Items, Result};
use cluster_compat::types::{Cid, ContentEntry, ContentFormat, ContentPath};
use futures::future::BoxFuture;

/// Provides the blocks for one request.
pub trait BlockSource: Send + Sync {
    /// Returns a verified block. The read starts at once, and a call for the same CID soon afterwards shares it, so a
    /// caller can prefetch by dropping the future.
    fn block(&self, cid: Cid) -> BoxFuture<'static, Result<Bytes>>;
}

/// What a [`DagReader`] reads, and from where.
pub struct ReadRequest {
    pub blocks: Arc<dyn BlockSource>,
    pub path: ContentPath,
    pub ignores_denylist: bool,
}

/// Reads content from blocks. It asks only for the root of the path, for blocks that it reaches from there by links, and
/// for those that [`ContentFormat::Blocks`] lists.
#[async_trait]
pub trait DagReader: Send + Sync {
    /// Describes the content at the path.
    async fn stat(&self, request: ReadRequest) -> Result<ContentEntry>;
    /// Lists the directory at the path.
    async fn list(&self, request: ReadRequest) -> Result<Items<ContentEntry>>;
    /// Streams the content at the path.
    async fn read(&self, request: ReadRequest, format: ContentFormat) -> Result<Items<Bytes>>;
}
