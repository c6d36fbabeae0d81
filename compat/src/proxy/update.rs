//! The intercepted `pin/update`. The old pin is removed only after the new one is pinned, and never
//! if both are the same.

use std::time::Duration;

use cluster_api::{ClusterApi, PinRequest, Requester};
use cluster_types::backoff::Policy;
use cluster_types::go::query::Query;
use cluster_types::{Cid, Pin, PinOptions, Purpose, Threshold, TrackerStatus};
use http::StatusCode;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::dispatch::Context;
use super::holders::resolve;
use super::provide::Provide;
use super::{claims, error as reply, options, path, pin};

/// How long the response waits for the new pin. If pinning takes longer, the old pin is removed in
/// the background.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pauses between checks whether the new pin is pinned.
const POLL_BACKOFF: Policy = Policy::new(Duration::from_millis(20), Duration::from_secs(1));

/// The state of a new pin at the end of [`wait`].
pub(super) enum Replication {
    /// The pin has its minimum of replicas.
    Reached,
    Failed,
    TimedOut,
}

/// Pins `to` as an update of `from`. Then unpins `from`, unless the client passed `unpin=false` or
/// the CIDs are equal.
pub(super) async fn update(context: &Context, query: &Query) -> super::Response {
    let mut args = query.get_all("arg");
    let Some(from) = args.next() else {
        return reply::with_status(
            StatusCode::BAD_REQUEST,
            "argument \"from-path\" is required",
        );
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
        Err(cause) => return reply::with_status(StatusCode::BAD_REQUEST, &cause.to_string()),
    };

    match perform(context, &from, &to, keeps).await {
        Ok((from, to)) => {
            Provide::of(query).announce(context, &[to]).await;
            pin::pins(&[from, to], context.encoder)
        }
        Err(e) => reply::from_api(&e),
    }
}

async fn perform(
    context: &Context,
    from: &str,
    to: &str,
    keeps: bool,
) -> cluster_api::Result<(Cid, Cid)> {
    let Context { api, requester, .. } = context;
    let from = resolve(&**api, from).await?;
    let to = resolve(&**api, to).await?;

    let options = PinOptions {
        pin_update: Some(from).filter(|from| *from != to),
        ..PinOptions::default()
    };
    let pin = |options| api.merge_pin(PinRequest::new(Pin::with_options(to, options), *requester));
    match pin(options).await {
        Err(cause) if cause.is_not_found() && is_shortcut(context, keeps) => {
            pin(PinOptions::default()).await?
        }
        pinned => pinned?,
    };

    if keeps || from == to {
        return Ok((from, to));
    }

    let released = match wait(&**api, to, RESPONSE_TIMEOUT).await {
        Replication::Reached => release_old(context, from, to).await,
        Replication::Failed => {
            warn!(target: "ipfsproxy", %from, %to, "the updated pin failed: the old one stays");
            Ok(())
        }
        Replication::TimedOut => api.release_pin_after(from, to, *requester).await,
    };
    released.map_err(cluster_api::Error::after_other_writes)?;
    Ok((from, to))
}

/// Returns whether an update is only a faster way to pin. An upper Go peer sends one while it
/// unpins the old CID, which may therefore be gone already.
pub(super) fn is_shortcut(context: &Context, keeps_old_pin: bool) -> bool {
    keeps_old_pin && context.requester == Requester::UpperCluster
}

/// Ends the client's claims on `from`, whose successor `to` has its replicas.
async fn release_old(context: &Context, from: Cid, to: Cid) -> cluster_api::Result<()> {
    match claims::release(context, from).await {
        // A restricted secret may give up its claim only for a successor. A pin that only published
        // names keep cannot be unpinned, but it can be updated.
        Err(cause) if cause.is_unauthorized() || cause.is_bad_request() => {
            context
                .api
                .release_pin_after(from, to, context.requester)
                .await
        }
        released => released,
    }
}

/// Waits until a pin may take the place of another.
pub(super) async fn wait(api: &dyn ClusterApi, cid: Cid, timeout: Duration) -> Replication {
    let until = Instant::now() + timeout;
    let mut backoff = POLL_BACKOFF.start();

    loop {
        let Ok(counts) = timeout_at(until, api.replica_counts(&[cid], Purpose::Release)).await
        else {
            return Replication::TimedOut;
        };
        if let Ok([count]) = counts.as_deref() {
            if count.has(Threshold::Minimum) {
                return Replication::Reached;
            }
            if count.n_trying() == 0 && count.has_status(TrackerStatus::PIN_ERROR) {
                return Replication::Failed;
            }
        }

        let pause = backoff.next_delay();
        if Instant::now() + pause > until {
            return Replication::TimedOut;
        }
        tokio::time::sleep(pause).await;
    }
}
