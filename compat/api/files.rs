//! The trait for the requests about files.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, ContentEntry, ContentFormat, ContentPath, FilePin, FileQuery, Page, Pin, RemovedPin,
    RestoredPin, SpaceUsage,
};
use serde::Serialize;

use crate::{Items, NameApi, Result, TrashApi, TreeApi};

/// The host names under which a peer's gateway serves content to the public.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PublicHosts {
    /// The hosts that serve any file under `/ipfs/`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub public_gateways: Vec<String>,
    /// The published name of each host that serves a site.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub sites: BTreeMap<String, String>,
}

/// What is stored, as files: their content, sizes and names, and the trash. A guest sees only her
/// own.
#[async_trait]
pub trait Files: Send + Sync {
    /// Returns the operations on published names and folders.
    fn names(&self) -> Result<Arc<dyn NameApi>>;

    /// Returns the operations on files by their paths.
    fn tree(&self) -> Result<Arc<dyn TreeApi>>;

    /// Returns the operations on the trash.
    fn trash(&self) -> Result<Arc<dyn TrashApi>>;

    /// Returns the host names under which this peer serves content.
    fn public_hosts(&self) -> PublicHosts;

    /// Describes stored content, on whichever daemons have it.
    async fn content_stat(&self, path: &ContentPath) -> Result<ContentEntry>;

    /// Lists a stored directory in the order of its DAG, without the first `offset` entries.
    async fn content_list(&self, path: &ContentPath, offset: u64) -> Result<Items<ContentEntry>>;

    /// Streams stored content. Only blocks of pins are ever fetched from the network.
    async fn content_read(&self, path: &ContentPath, format: ContentFormat)
    -> Result<Items<Bytes>>;

    /// Streams a ZIP file that has the content at each path under the name beside it.
    async fn content_zip(&self, entries: &[(Vec<u8>, ContentPath)]) -> Result<Items<Bytes>>;

    /// Streams a UnixFS tree as a CAR file with repetitions, from the block that the link numbers
    /// `from` lead to.
    async fn content_tree(&self, path: &ContentPath, from: &[u32]) -> Result<Items<Bytes>>;

    /// Returns one page of the pins that match `query`.
    async fn find_files(&self, query: FileQuery) -> Result<Page<FilePin>>;

    /// Streams all matches of a query without a limit. Returns `None` if asking for one page after
    /// another is as fast.
    fn every_page(&self, query: &FileQuery) -> Option<Items<Vec<FilePin>>>;

    /// Returns the pins of `cids` in the same order, without those that are not pinned. No other
    /// peer is asked.
    async fn files_of(&self, cids: Vec<Cid>) -> Result<Vec<FilePin>>;

    /// Returns one pin. If its size is unknown, the members and the IPFS daemon are asked first.
    async fn file(&self, cid: Cid) -> Result<FilePin>;

    /// Removes one of the [names](Pin::names) of a pin, and returns the pin as it was. With its
    /// last name, the pin is removed as by [`unpin`](crate::ClusterApi::unpin).
    async fn remove_pin_name(&self, cid: Cid, name: &str) -> Result<Pin>;

    /// Lists the removed and expired pins that this peer remembers, the most recent first. With
    /// `since`, only those that were removed within that time. With `checks_content`, each says
    /// whether its content is still there.
    fn removed_pins(&self, since: Option<Duration>, checks_content: bool) -> Items<RemovedPin>;

    /// Restores a removed pin with its options and claims. With `needs_content`, a pin whose
    /// content is gone is refused.
    async fn restore_pin(&self, cid: Cid, needs_content: bool) -> Result<RestoredPin>;

    /// Like [`Self::restore_pin`], for the pins of users, tokens and secrets that were removed
    /// within the given time.
    fn restore_pins(&self, since: Duration, needs_content: bool) -> Items<RestoredPin>;

    /// Returns what takes the space. It reads the whole pinset, unless the caller is a guest.
    async fn space(&self) -> Result<SpaceUsage>;
}
