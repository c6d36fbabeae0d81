//! The operations on the sizes, kinds and file names of pins.

use std::collections::BTreeMap;

use async_trait::async_trait;
use cluster_types::{Capacity, Cid, FetchPercentage, FilePin, FileQuery, Page};
use serde::Serialize;

use super::{Items, Result};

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

/// What a peer knows about the content of its pins, and about the space for them.
#[async_trait]
pub trait FileInfoApi: Send + Sync {
    /// Returns one page of the pins that match `query`.
    async fn find_files(&self, query: FileQuery) -> Result<Page<FilePin>>;
    /// Streams all matches of a query without a limit. Returns `None` if asking for one page after
    /// another is as fast.
    fn every_page(&self, _query: &FileQuery) -> Option<Items<Vec<FilePin>>> {
        None
    }
    /// Returns the pins of `cids` in the same order, without those that are not pinned. No other
    /// peer is asked.
    async fn files_of(&self, cids: Vec<Cid>) -> Result<Vec<FilePin>>;
    /// Returns one pin. If its size is unknown, the members and the IPFS daemon are asked first.
    async fn file(&self, cid: Cid) -> Result<FilePin>;
    /// Replaces the file names of a pin with those of `names` that are not empty.
    async fn set_file_names(&self, cid: Cid, names: &[&str]) -> Result<FilePin>;
    /// Returns the download progress of the peers that are fetching a CID.
    async fn fetch_percentages(&self, cid: Cid) -> Result<Vec<FetchPercentage>>;
    /// Returns the capacity for content with the given number of replicas, or with the configured
    /// number.
    async fn capacity(&self, replicas: Option<u64>) -> Result<Capacity>;
    /// Returns the host names under which this peer serves content.
    fn public_hosts(&self) -> PublicHosts {
        PublicHosts::default()
    }
}
