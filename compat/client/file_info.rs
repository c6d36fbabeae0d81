//! The [`RestClient`] methods for the sizes, kinds and file names of pins, and for the capacity of
//! the cluster.

use cluster_types::go::query::escape;
use cluster_types::{Capacity, Cid, FetchPercentage, FilePin, FileQuery, Page};
use futures::{StreamExt as _, TryStreamExt as _};
use http::Method;

use super::request::Payload;
use super::{Error, Items, RestClient, Result};

/// The error message for a peer that lacks the routes.
const UNSUPPORTED: &str = "this peer knows no sizes or file names; contact a peer that runs a \
    recent release of ipfs-cluster-rs";

impl RestClient {
    /// Returns one page of the pins that match `query`, with their sizes, kinds and file names
    /// (`GET /files`).
    pub async fn find_files(&self, query: &FileQuery) -> Result<Page<FilePin>> {
        self.page(&target(query), |_| true)
            .await
            .map_err(explain_unknown_route)
    }

    /// Streams the pins that match `query`, which should have no limit (`GET /files`).
    pub fn every_file(&self, query: &FileQuery) -> Items<FilePin> {
        self.stream::<FilePin>(Method::GET, target(query), Payload::None)
            .map_err(explain_unknown_route)
            .boxed()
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
        .map_err(explain_unknown_route)
        .boxed()
    }

    /// Returns a pin with its size, kind and file name (`GET /files/{cid}`).
    pub async fn file(&self, cid: Cid) -> Result<FilePin> {
        self.document(Method::GET, &format!("/files/{cid}"))
            .await
            .map_err(explain_unknown_route)
    }

    /// Replaces the file names of a pin with those of `names` that are not empty
    /// (`PUT /files/{cid}`).
    pub async fn set_file_names(&self, cid: Cid, names: &[&str]) -> Result<FilePin> {
        let names: Vec<_> = names.iter().map(|name| escape(name)).collect();
        let target = format!("/files/{cid}?name={}", names.join("&name="));
        self.document(Method::PUT, &target)
            .await
            .map_err(explain_unknown_route)
    }

    /// Returns the download progress of the peers that are fetching a CID
    /// (`GET /pins/{cid}/fetching`). An older peer reports only the numbers of blocks.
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
            .map_err(explain_unknown_route)
    }
}

impl Error {
    /// Returns whether the request failed because the peer has no sizes or file names at all.
    pub fn is_files_unsupported(&self) -> bool {
        self.message == UNSUPPORTED
    }
}

fn target(query: &FileQuery) -> String {
    format!(
        "/files?{}&filter={}",
        query.to_query().encode(),
        escape(&query.pins.types.to_string())
    )
}

/// Replaces the router's response to an unknown route. The 404 for a CID that is not pinned keeps
/// its message.
fn explain_unknown_route(error: Error) -> Error {
    match (error.code, error.message.trim()) {
        (404, "not found" | "404 page not found") | (405, _) => Error {
            code: 404,
            message: UNSUPPORTED.into(),
        },
        _ => error,
    }
}
