//! The `provide/*` endpoints, which report and control the announcements to the DHTs. Go: Kubo
//! `core/commands/provide.go`.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::go::time::Time;
use cluster_types::rpc::Failure;
use futures::stream;
use net::Scope;
use serde_json::{Value, json};

use super::options::require_online;
use crate::Core;
use crate::network::providers::{INTERVAL, Progress, REPLICATION, WORKERS};

/// Handles the `provide/stat` endpoint and its aliases.
pub(super) async fn stat(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    let scope = if call.flag("lan") {
        Scope::Lan
    } else {
        Scope::Wan
    };
    Ok(Reply::one(&report(&core.swarm.provide_progress(scope))))
}

/// Handles the `provide/clear` endpoint.
pub(super) async fn clear(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let n_cleared = core.swarm.clear_provide_queue();
    let output = (!call.flag("quiet")).then_some(n_cleared);
    Ok(Reply::many(stream::iter(output.map(Ok::<usize, Failure>))))
}

/// Returns those of Kubo's statistics that the node measures, and under `Round` the progress, which
/// Kubo lacks.
fn report(progress: &Progress) -> Value {
    let round = progress.round.as_ref();
    let started_at = round.map(|round| round.started_at);
    let periodic = progress.n_round_workers;
    let burst = progress.n_new_workers;

    json!({
        "Sweep": {
            "closed": false,
            "connectivity": { "status": if progress.is_online { "online" } else { "offline" } },
            "queues": { "pending_key_provides": progress.n_queued },
            "schedule": {
                "keys": round.map_or(0, |round| round.n_keys()),
                "next_reprovide_at": time(started_at.map(|at| at + INTERVAL)),
            },
            "workers": {
                "max": 3 * WORKERS,
                "active": periodic + burst,
                "active_periodic": periodic,
                "active_burst": burst,
                "dedicated_periodic": WORKERS,
                "dedicated_burst": 2 * WORKERS,
            },
            "timing": {
                "reprovides_interval": INTERVAL.as_secs() * 1_000_000_000,
                "cycle_start": time(started_at),
            },
            "operations": {
                "ongoing": { "region_provides": burst, "region_reprovides": periodic },
                "past": {
                    "records_provided": progress.n_records,
                    "keys_provided": progress.n_announced,
                    "keys_failed": progress.n_failed,
                },
            },
            "network": { "replication_factor": REPLICATION },
        },
        "Legacy": null,
        "FullRT": false,
        "Round": round.map(|round| json!({
            "Roots": round.roots.n_keys,
            "RootsDone": round.roots.n_done,
            "Blocks": round.blocks.n_keys,
            "BlocksDone": round.blocks.n_done,
            "Finished": round.is_finished(),
            "Late": progress.is_late,
        })),
    })
}

/// Converts a time to Go's. `None` becomes Go's zero time.
fn time(at: Option<SystemTime>) -> Time {
    let since_epoch = at.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    let nanos = since_epoch.and_then(|span| i64::try_from(span.as_nanos()).ok());
    nanos.map_or_else(Time::default, Time::from_unix_nanos)
}
