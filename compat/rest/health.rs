//! Handlers for cluster health (connections, alerts, metrics, bandwidth) and for garbage
//! collection.

use cluster_http::respond;
use cluster_types::go::time::Time;
use cluster_types::{HealthReport, Summary};
use http::StatusCode;
use serde::Serialize;

use super::error::{Failure, document, unlogged_document};
use super::{Answer, Call};

/// Handles `GET /health`, a liveness check that always responds with 204.
pub(super) async fn alive(_: Call) -> Answer {
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

/// Handles `GET /health/ready`, a readiness check that responds with 204 or 503. A 503 is not
/// logged as an error, because probes repeat every few seconds.
pub(super) async fn ready(call: Call) -> Answer {
    let Err(error) = call.api.operations()?.check_ready().await else {
        return Ok(respond::empty_json(StatusCode::NO_CONTENT));
    };

    let status = StatusCode::SERVICE_UNAVAILABLE;
    Ok(Failure { status, error }.respond_with(unlogged_document))
}

/// Handles `POST /health/assume-synced`: makes a peer that has never received the pinset treat its
/// own as complete.
pub(super) async fn assume_synced(call: Call) -> Answer {
    call.api.operations()?.assume_synced().await?;
    Ok(respond::empty_json(StatusCode::NO_CONTENT))
}

/// Handles `GET /health/graph`: returns the connections among cluster peers and among their IPFS
/// daemons.
pub(super) async fn graph(call: Call) -> Answer {
    let graph = call.api.connect_graph().await?;
    Ok(respond::json(StatusCode::OK, &graph))
}

/// Handles `GET /health/alerts`: lists this peer's alerts about expired metrics.
pub(super) async fn alerts(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.alerts().await?))
}

/// Handles `GET /health/bandwidth`: returns this peer's network traffic per libp2p protocol.
pub(super) async fn bandwidth(call: Call) -> Answer {
    Ok(respond::json(StatusCode::OK, &call.api.bandwidth().await?))
}

/// Handles `GET /health/raft`: returns the state of the Raft log and membership.
pub(super) async fn raft(call: Call) -> Answer {
    let health = call.api.operations()?.raft_health().await?;
    Ok(respond::json(StatusCode::OK, &health))
}

/// Handles `GET /health/summary`: returns the cluster's health and the peer's key figures in one
/// document. An implementation of the API that offers only one of the two responds with that one.
pub(super) async fn summary(call: Call) -> Answer {
    let operations = call.api.operations()?;
    let (health, archived_at) = tokio::join!(operations.diagnose(), operations.archived_at());

    let health = match health {
        Ok(mut report) => {
            if !call.flag("headlines")? {
                report.headlines.clear();
            }
            report.archived_at = archived_at;
            report
        }
        Err(error) if error.is_not_found() => {
            let summary = operations.summary().await.map_err(|_| error)?;
            return Ok(respond::json(StatusCode::OK, &summary));
        }
        Err(error) => return Err(error.into()),
    };

    let Ok(Summary {
        consensus,
        members,
        queued,
        pinning,
        errors,
        next_recover,
        pins: _,
    }) = operations.summary().await
    else {
        return Ok(respond::json(StatusCode::OK, &health));
    };

    let document = SummaryDocument {
        health,
        consensus,
        members,
        queued,
        pinning,
        errors,
        next_recover,
    };
    Ok(respond::json(StatusCode::OK, &document))
}

/// The fields of a [`HealthReport`] and of a [`Summary`], which share the field `pins`.
#[derive(Serialize)]
struct SummaryDocument {
    #[serde(flatten)]
    health: HealthReport,
    consensus: String,
    members: u64,
    queued: u64,
    pinning: u64,
    errors: u64,
    next_recover: Option<Time>,
}

/// Handles `GET /health/audit`: compares each pin's actual replicas with the required ones.
pub(super) async fn audit(call: Call) -> Answer {
    let include_healthy = call.flag("all")?;
    let items = call.api.operations()?.audit(include_healthy);
    Ok(respond::stream(items, document).await)
}

/// Handles `GET /health/activity`: lists the running and queued pin operations of one peer or of
/// all.
pub(super) async fn activity(call: Call) -> Answer {
    let peer = call.query.get("peer").to_owned();
    let items = call.api.operations()?.activity(peer);
    Ok(respond::stream(items, document).await)
}

/// Handles `GET /monitor/metrics`: lists the names of the known metrics.
pub(super) async fn metric_names(call: Call) -> Answer {
    let names = call.api.metric_names().await?;
    Ok(respond::json(StatusCode::OK, &names))
}

/// Handles `GET /monitor/metrics/{name}`: returns each peer's latest value of that metric.
pub(super) async fn metrics(call: Call) -> Answer {
    let metrics = call.api.metrics(call.params.get("name")).await?;
    Ok(respond::json(StatusCode::OK, &metrics))
}

/// Handles `POST /ipfs/gc`: runs garbage collection on the IPFS daemons.
pub(super) async fn repo_gc(call: Call) -> Answer {
    let operations = call.api.operations()?;
    let report = if call.flag("freed")? {
        operations.empty_trash(call.is_local()).await?
    } else {
        operations.collect_garbage(call.is_local()).await?
    };
    Ok(respond::json(StatusCode::OK, &report))
}
