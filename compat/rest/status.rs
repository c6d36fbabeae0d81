//! Handlers that report pin statuses and retry failed pins.

use std::collections::BTreeMap;

use cluster_api::Error;
use cluster_http::respond;
use cluster_types::api::failure::{ExplainedFailure, FAILED};
use cluster_types::go::quote::quote;
use cluster_types::{
    Cid, Document, MAX_COUNTED_PINS, Purpose, TrackerStatus, parse_cid, parse_peer_id,
};
use futures::{StreamExt, TryStreamExt as _, future, stream};
use http::StatusCode;
use serde::Serialize;

use super::error::{Failure, document};
use super::pins::target;
use super::{Answer, Call, query};

/// Maximum number of concurrent status lookups per request.
const MAX_CONCURRENT: usize = 64;

const NO_COMPARISON: &str = "comparing peers is not offered by this peer";

/// A document about one pin, with the cause of its failure on each peer, by the peer's ID.
#[derive(Serialize)]
struct WithFailures<T> {
    #[serde(flatten)]
    document: T,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    failures: BTreeMap<String, ExplainedFailure>,
}

impl<T: Serialize> Document for WithFailures<T> {}

/// Handles `GET /pins`: lists pins with their status on each peer.
pub(super) async fn status_all(call: Call) -> Answer {
    if call.flag("failures")? {
        return failed_pins(&call).await;
    }

    let cids = call.query.get("cids");
    if !cids.is_empty() {
        return status_cids(&call, cids).await;
    }

    let other = call.query.get("differ");
    if !other.is_empty() {
        let invalid = |error| {
            Failure::bad_request(format!(
                "invalid differ {}: {error}",
                quote(&cluster_types::excerpt(other))
            ))
        };
        let peer = parse_peer_id(other).map_err(invalid)?;
        // A guest may use this route, and gets the error in the form of a failed list.
        let differing = match call.api.operations() {
            Ok(operations) => operations.differing(peer),
            Err(_) => stream::iter([Err(Error::internal(NO_COMPARISON))]).boxed(),
        };
        return Ok(respond::stream(differing, document).await);
    }

    let text = call.query.get("filter");
    let filter = TrackerStatus::parse_filter(text);
    if filter == TrackerStatus::UNDEFINED && !text.is_empty() {
        return Err(Failure::bad_request("invalid filter value"));
    }

    match query::of(&call)? {
        Some(query) => query::statuses(call, query, filter).await,
        None => Ok(respond::stream(call.api.status_all(filter, call.is_local()), document).await),
    }
}

/// Handles `GET /pins?failures=true`.
async fn failed_pins(call: &Call) -> Answer {
    let failed = call.api.status_all(FAILED, false).map_ok(|document| {
        let failures = document.peer_map.iter().filter_map(|(peer, row)| {
            Some((peer.clone(), ExplainedFailure::of(row.status, &row.error)?))
        });
        let failures = failures.collect();
        WithFailures { document, failures }
    });
    Ok(respond::stream(failed.boxed(), document).await)
}

/// Handles `GET /pins?cids=…`. Statuses are returned in order of completion.
async fn status_cids(call: &Call, cids: &str) -> Answer {
    let cids = parse_cids(cids)?;
    let api = call.api.clone();
    let is_local = call.is_local();
    let n_at_a_time = call.api.admit_pins(&cids).await;

    let items = stream::iter(cids)
        .map(move |cid| {
            let api = api.clone();
            async move { api.status(cid, is_local).await }
        })
        .buffer_unordered(n_at_a_time.min(MAX_CONCURRENT))
        // A token with the scope `own` gets no status of a CID that it has not pinned.
        .filter(|status| {
            let is_hidden = status.as_ref().is_err_and(|cause| cause.is_not_found());
            future::ready(!is_hidden)
        })
        .boxed();
    Ok(respond::stream(items, document).await)
}

fn parse_cids(text: &str) -> Result<Vec<Cid>, Failure> {
    let cids: Result<_, _> = text.split(',').map(parse_cid).collect();
    cids.map_err(|error| Failure::bad_request(format!("error decoding Cid: {error}")))
}

/// Handles `GET /replicas`: counts the replicas of some pins.
pub(super) async fn replicas(call: Call) -> Answer {
    let purpose = if call.flag("verify")? {
        Purpose::Release
    } else {
        Purpose::Report
    };

    let cids = parse_cids(call.query.get("cids"))?;
    if cids.len() > MAX_COUNTED_PINS {
        let n_cids = cids.len();
        return Err(Failure::bad_request(format!(
            "cids has {n_cids} CIDs; send at most {MAX_COUNTED_PINS}"
        )));
    }

    let mut counts = Vec::new();
    let n_at_a_time = call.api.admit_pins(&cids).await;
    for some in cids.chunks(n_at_a_time) {
        counts.extend(call.api.replica_counts(some, purpose).await?);
    }
    Ok(respond::json(StatusCode::OK, &counts))
}

/// Handles `GET /pins/{hash}`: returns the status of one pin on each peer.
pub(super) async fn status(call: Call) -> Answer {
    let (cid, _) = target(&call)?;
    let info = call.api.status(cid, call.is_local()).await?;
    Ok(respond::json(StatusCode::OK, &info))
}

/// Handles `GET /pins/{hash}/why`: explains the pin's status on each peer and how those peers were
/// chosen.
pub(super) async fn why(call: Call) -> Answer {
    let (cid, _) = target(&call)?;
    let document = call.api.operations()?.why(cid).await?;

    let failures = document.peers.iter().filter_map(|row| {
        Some((
            row.peer.to_string(),
            ExplainedFailure::of(row.status, &row.error)?,
        ))
    });
    let failures = failures.collect();
    Ok(respond::json(
        StatusCode::OK,
        &WithFailures { document, failures },
    ))
}

/// Handles `GET /pins/{hash}/fetching`: returns the download progress of the peers that are
/// fetching the CID.
pub(super) async fn fetching(call: Call) -> Answer {
    let (cid, _) = target(&call)?;

    let operations = call.api.operations()?;
    if call.flag("percent")? {
        let percentages = operations.fetch_percentages(cid).await?;
        return Ok(respond::json(StatusCode::OK, &percentages));
    }

    let progress = operations.fetching(cid).await?;
    Ok(respond::json(StatusCode::OK, &progress))
}

/// Handles `POST /pins/{hash}/recover`: retries the CID's failed pin or unpin operation.
pub(super) async fn recover(call: Call) -> Answer {
    let (cid, _) = target(&call)?;
    let info = call.api.recover(cid, call.is_local()).await?;
    Ok(respond::json(StatusCode::OK, &info))
}

/// Handles `POST /pins/recover`: retries all failed pin and unpin operations.
pub(super) async fn recover_all(call: Call) -> Answer {
    Ok(respond::stream(call.api.recover_all(call.is_local()), document).await)
}
