//! `pin/update`: the old pin goes once the new one is pinned, and a pin updated onto itself stays.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use tokio::time::Instant;
use tracing::{error, warn};

use super::{Shared, error as reply, options, path, pin};
use crate::api::ClusterApi;
use crate::go::query::Query;
use crate::types::{Cid, PinOptions, TrackerStatus};

/// How long the answer waits for the daemons; the old pin goes later if they need longer.
const PATIENCE: Duration = Duration::from_secs(2);
/// Pause between looks at a pin under way: at first, and at most.
const LOOK_EVERY: Duration = Duration::from_millis(20);
const LOOK_EVERY_MAX: Duration = Duration::from_secs(5);
/// After this long a pin that does not come is left beside the old one.
const GIVE_UP_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Pins `to` as an update of `from`; then unpins `from`, unless the client keeps it or both are the same.
pub(super) async fn update(shared: &Shared, api: &Arc<dyn ClusterApi>, query: &Query) -> super::Response {
    let mut args = query.get_all("arg");
    let Some(from) = args.next() else {
        return reply::with_status(StatusCode::BAD_REQUEST, "argument \"from-path\" is required");
    };
    let Some(to) = args.next() else {
        return reply::with_status(StatusCode::BAD_REQUEST, "argument \"to-path\" is required");
    };
    let from = match path::parse(from) {
        Ok(path) => path,
        Err(e) => return reply::internal(&format!("error parsing \"from-path\" argument: {e}")),
    };
    let to = match path::parse(to) {
        Ok(path) => path,
        Err(e) => return reply::internal(&format!("error parsing \"to-path\" argument: {e}")),
    };
    let keeps = match options::switch(query, &["unpin"]) {
        Ok(unpin) => unpin == Some(false),
        Err(message) => return reply::with_status(StatusCode::BAD_REQUEST, &message),
    };
    match perform(shared, api, &from, &to, keeps).await {
        Ok((from, to)) => pin::pins(&[from, to]),
        Err(e) => reply::from_api(&e),
    }
}

async fn perform(
    shared: &Shared,
    api: &Arc<dyn ClusterApi>,
    from: &str,
    to: &str,
    keeps: bool,
) -> crate::api::Result<(Cid, Cid)> {
    let from = api.resolve(from).await?;
    let options = PinOptions { pin_update: Some(from), ..PinOptions::default() };
    let pin = api.pin_path(to, options).await?;
    let to = pin.cid;
    if keeps || from == to {
        return Ok((from, to));
    }
    match wait(&**api, to, PATIENCE).await {
        Some(true) => {
            api.unpin(from).await.map_err(crate::api::Error::after_other_writes)?;
        }
        Some(false) => warn!(target: "ipfsproxy", %from, %to, "the updated pin failed: the old one stays"),
        None => {
            let (api, stop) = (Arc::clone(api), shared.stop.clone());
            shared.tasks.spawn(async move {
                tokio::select! {
                    () = stop.cancelled() => warn!(target: "ipfsproxy", %from, %to, "stopped before the updated pin was there: the old one stays"),
                    () = unpin_later(&*api, from, to) => {}
                }
            });
        }
    }
    Ok((from, to))
}

async fn unpin_later(api: &dyn ClusterApi, from: Cid, to: Cid) {
    if wait(api, to, GIVE_UP_AFTER).await != Some(true) {
        warn!(target: "ipfsproxy", %from, %to, "the updated pin did not succeed: the old one stays");
        return;
    }
    if let Err(e) = api.unpin(from).await {
        error!(target: "ipfsproxy", %from, "cannot unpin after an update: {e}");
    }
}

/// Whether the daemons got a pin (`Some(true)`), failed to (`Some(false)`), or are still at it.
async fn wait(api: &dyn ClusterApi, cid: Cid, patience: Duration) -> Option<bool> {
    let until = Instant::now() + patience;
    let mut pause = LOOK_EVERY;
    loop {
        if let Ok(info) = api.status(cid, false).await {
            let statuses: Vec<TrackerStatus> = info.peer_map.values().map(|peer| peer.status).collect();
            let is = |wanted: TrackerStatus| move |status: &TrackerStatus| *status == wanted;
            if statuses.iter().any(is(TrackerStatus::PIN_ERROR)) {
                return Some(false);
            }
            let is_there =
                |status: &TrackerStatus| *status == TrackerStatus::PINNED || *status == TrackerStatus::REMOTE;
            if statuses.iter().any(is(TrackerStatus::PINNED)) && statuses.iter().all(is_there) {
                return Some(true);
            }
        }
        if Instant::now() + pause > until {
            return None;
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(LOOK_EVERY_MAX);
    }
}
