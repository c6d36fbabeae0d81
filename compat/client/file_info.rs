//! The [`RestClient`] methods for the sizes, kinds and file names of pins, and for the capacity of
//! the cluster.

use cluster_types::go::query::escape;
use cluster_types::{Capacity, Cid, FetchPercentage, FilePin, FileQuery, Page};
use http::Method;

use super::request::Payload;
use super::{Items, RestClient, Result};

impl RestClient {
    /// Returns one page of the pins that match `query`, with their sizes, kinds and file names
    /// (`GET /files`).
    pub async fn find_files(&self, query: &FileQuery) -> Result<Page<FilePin>> {
        self.page(&target(query), |_| true).await
    }

    /// Streams the pins that match `query`, which should have no limit (`GET /files`).
    pub fn every_file(&self, query: &FileQuery) -> Items<FilePin> {
        self.stream::<FilePin>(Method::GET, target(query), Payload::None)
    }

    /// Streams those of a few CIDs that are pinned, with their sizes, kinds and file names
    /// (`GET /files?cids=`).
    pub fn files_of(&self, cids: &[Cid]) -> Items<FilePin> {
        let cids: Vec<String> = cids.iter().map(Cid::to_string).collect();
        self.stream::<FilePin>(
            Method::GET,
            format!("/files?cids={}", cids.join(",")),
            Payload::None,
        )
    }

    /// Returns a pin with its size, kind and file name (`GET /files/{cid}`).
    pub async fn file(&self, cid: Cid) -> Result<FilePin> {
        self.document(Method::GET, &format!("/files/{cid}")).await
    }

    /// Replaces the file names of a pin with those of `names` that are not empty
    /// (`PUT /files/{cid}`).
    pub async fn set_file_names(&self, cid: Cid, names: &[&str]) -> Result<FilePin> {
        let names: Vec<_> = names.iter().map(|name| escape(name)).collect();
        let target = format!("/files/{cid}?name={}", names.join("&name="));
        self.document(Method::PUT, &target).await
    }

    /// Returns the download progress of the peers that are fetching a CID, with percentages
    /// (`GET /pins/{cid}/fetching`).
    pub async fn fetch_percentages(&self, cid: Cid) -> Result<Vec<FetchPercentage>> {
        self.document(Method::GET, &format!("/pins/{cid}/fetching?percent=true"))
            .await
    }

    /// Returns the capacity for content with the given or the configured number of replicas
    /// (`GET /health/capacity`).
    pub async fn capacity(&self, replicas: Option<u64>) -> Result<Capacity> {
        let query = replicas
            .map(|n| format!("?replication={n}"))
            .unwrap_or_default();
        self.document(Method::GET, &format!("/health/capacity{query}"))
            .await
    }
}

fn target(query: &FileQuery) -> String {
    format!(
        "/files?{}&filter={}",
        query.to_query().encode(),
        escape(&query.pins.types.to_string())
    )
}
