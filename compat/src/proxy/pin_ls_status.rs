//! `pin/ls` with pin statuses, for an outer cluster that uses this proxy as its IPFS daemon.
//!
//! A plain `pin/ls` reports every pin in the pinset as pinned. With `cluster-status=true`, which
//! Kubo's clients never send, each line also carries the [verdict](ReplicaCount::verdict) on the
//! pin, which is the state of the outer peer's replica.

use std::sync::Arc;

use cluster_api::{self as api, ClusterApi};
use cluster_http::respond::Response;
use cluster_types::go::json;
use cluster_types::go::query::Query;
use cluster_types::{Cid, GlobalPinInfo, Purpose, ReplicaCount, Threshold, TrackerStatus};
use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use super::lines::listing;
use super::options;

/// The query option with which a client asks `pin/ls` to include each pin's cluster status.
const OPTION: &str = "cluster-status";

/// The query option with which a client asks for a replica that has been read, because it will
/// release its own.
const VERIFY_OPTION: &str = "cluster-verify";

/// Maximum number of listed pins whose replicas are counted concurrently.
const MAX_CONCURRENT: usize = 32;

/// One `pin/ls` line with the pin's status.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Line {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(rename = "Status")]
    status: TrackerStatus,
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    error: String,
}

impl Line {
    fn new(count: &ReplicaCount, kind: &'static str) -> Self {
        let status = count.verdict();
        let error = if status == TrackerStatus::PINNED {
            String::new()
        } else {
            count.reason()
        };
        Self {
            cid: count.cid.to_string(),
            kind,
            status,
            error,
        }
    }
}

/// Returns whether a `pin/ls` request asks for each pin's cluster status.
pub(super) fn is_requested(query: &Query) -> bool {
    options::is_on(query, &[OPTION])
}

/// Returns the JSON line with the status of one existing pin.
pub(super) async fn one(
    api: &dyn ClusterApi,
    cid: Cid,
    kind: &'static str,
    query: &Query,
) -> api::Result<Vec<u8>> {
    let purpose = if options::is_on(query, &[VERIFY_OPTION]) {
        Purpose::Release
    } else {
        Purpose::Report
    };

    let counts = api.replica_counts(&[cid], purpose).await?;
    let count = counts
        .first()
        .ok_or_else(|| api::Error::absent(format!("path '{cid}' is not pinned")))?;
    Ok(json::to_vec(&Line::new(count, kind)))
}

/// Counts the replicas of a listed pin, unless it has been removed.
async fn count(api: Arc<dyn ClusterApi>, info: GlobalPinInfo) -> api::Result<Option<ReplicaCount>> {
    let Some(cid) = info.cid else { return Ok(None) };
    let listed = match api.allocation(cid).await {
        Ok(pin) => api.listed_replica_count(&pin, &info).await,
        Err(cause) if cause.is_not_found() => return Ok(None),
        Err(cause) => return Err(cause),
    };
    if listed.has(Threshold::One) {
        return Ok(Some(listed));
    }

    // A status does not tell a lost replica from a first download, so the peers are asked.
    Ok(api.replica_counts(&[cid], Purpose::Report).await?.pop())
}

/// Streams all pins with their statuses. All are reported as recursive, so a list of direct pins is
/// empty.
pub(super) fn all(api: Arc<dyn ClusterApi>, is_direct: bool) -> Response {
    let infos = if is_direct {
        stream::empty().boxed()
    } else {
        api.status_all(TrackerStatus::UNDEFINED, false)
    };
    let pins = infos
        .map_ok(move |info| count(Arc::clone(&api), info))
        .try_buffered(MAX_CONCURRENT);

    listing(pins.boxed(), |count| Some(Line::new(&count?, "recursive")))
}
