//! Read-only commands that another daemon of the cluster serves if this peer's daemon cannot.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::DaemonResponse;
use cluster_api::rpc::reply::{self, Reply};
use cluster_http::client;
use cluster_http::conn::{PeerAddr, Request};
use cluster_http::multipart::is_multipart;
use cluster_http::respond::Response;
use cluster_types::PeerId;
use cluster_types::backoff::Policy;
use cluster_types::go::query::Query;
use cluster_types::rpc::{Failure, KUBO_VERSION};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future, stream};
use http::{HeaderMap, StatusCode};
use serde_json::json;

use super::authorization::{AccessRequest, Permit};
use super::holders::Daemons;
use super::{Shared, args, error, ok, options, with_headers};

/// The paths of the commands whose first argument names the content that they read.
pub(super) const PATHS: [&str; 10] = [
    "/api/v0/block/get",
    "/api/v0/block/stat",
    "/api/v0/cat",
    "/api/v0/dag/export",
    "/api/v0/dag/get",
    "/api/v0/dag/resolve",
    "/api/v0/dag/stat",
    "/api/v0/get",
    "/api/v0/ls",
    "/api/v0/refs",
];

/// The pauses before each check of why the daemon has not responded yet.
const CHECK_BACKOFF: Policy = Policy::new(Duration::from_secs(2), Duration::from_secs(60));

/// Forwards a command of [`PATHS`] to this peer's daemon. If that is down or stalls, a peer that
/// has the content serves it. In `kubo` mode, the same is true for an `offline` request, because
/// this daemon need not have a replica.
pub(super) async fn read(
    shared: Arc<Shared>,
    command: &'static str,
    request: Request,
    peer: PeerAddr,
) -> Response {
    let access = AccessRequest::new(command, &request);
    // Only a client that is allowed makes the proxy hold its body in memory.
    if is_multipart(request.headers())
        && let Err(refusal) = shared.verdicts.check(access.clone()).await
    {
        return *refusal;
    }
    let (raw_query, request) = match args::whole_query(request).await {
        Ok(parts) => parts,
        Err(refusal) => return refusal,
    };
    let raw_query = raw_query.as_str();

    let is_offline =
        shared.is_kubo_mode && options::is_on(&Query::parse(raw_query), &["offline", "local", "L"]);
    if is_offline {
        let permit = match shared.verdicts.check(access.clone()).await {
            Ok(permit) => permit,
            Err(refusal) => return *refusal,
        };

        let daemons = Daemons::all(&*shared.api);
        let query = Query::parse(raw_query);
        if let Some(holder) = daemons.holder_of(query.get("arg")).await
            && Some(&holder) != daemons.peers.first()
        {
            let response = relay(&shared, holder, command, raw_query).await;
            return with_headers(permit.headers, response);
        }
    }

    let sent = tokio::select! {
        biased;
        sent = shared.forward.try_send(request, &peer) => sent,
        (permit, holder) = wait_for_stall(&shared, &access, raw_query) => {
            let response = relay(&shared, holder, command, raw_query).await;
            return with_headers(permit.headers, response);
        }
    };
    let cause = match sent {
        Ok(response) => {
            shared.verdicts.observe(&access, response.status());
            return response;
        }
        Err(cause) => cause,
    };

    let Ok(permit) = shared.verdicts.check(access).await else {
        return error::daemon_is_down(&cause, "");
    };
    let response = read_elsewhere(&shared, command, raw_query, &cause).await;
    with_headers(permit.headers, response)
}

/// Serves a command from another peer, because this peer's daemon has failed with `cause`.
async fn read_elsewhere(
    shared: &Shared,
    command: &str,
    raw_query: &str,
    cause: &client::Error,
) -> Response {
    let query = Query::parse(raw_query);
    let path = query.get("arg");
    if path.is_empty() {
        return error::daemon_is_down(cause, "");
    }

    let daemons = Daemons::others(&*shared.api);
    let Some(holder) = daemons.holder_of(path).await else {
        let detail = format!(", and no other trusted peer can serve {path:?}");
        return error::daemon_is_down(cause, &detail);
    };
    relay(shared, holder, command, raw_query).await
}

/// Repeats the access check of a request that the daemon has not responded to, and yields the
/// result if it is allowed.
fn repeated_checks<'a>(
    shared: &'a Shared,
    access: &'a AccessRequest,
) -> impl Stream<Item = Permit> + 'a {
    let checks = stream::unfold(0, move |n_checks: u32| async move {
        tokio::time::sleep(CHECK_BACKOFF.delay(n_checks)).await;
        // The check is boxed, because few requests get here.
        let permit = Box::pin(shared.verdicts.check(access.clone())).await.ok();
        Some((permit, n_checks.saturating_add(1)))
    });
    checks.filter_map(future::ready)
}

/// Resolves with another peer that has the requested content, once this peer's daemon hangs or has
/// failed to fetch it. Kubo occasionally never receives a block that it has asked a connected
/// daemon for.
async fn wait_for_stall(
    shared: &Shared,
    access: &AccessRequest,
    raw_query: &str,
) -> (Permit, PeerId) {
    let mut checks = pin!(repeated_checks(shared, access));
    while let Some(permit) = checks.next().await {
        let all = Daemons::all(&*shared.api);
        let query = Query::parse(raw_query);
        let own = all.peers.first().copied();
        let asked = if permit.is_daemon_up {
            all
        } else {
            Daemons::others(&*shared.api)
        };

        let holder = Box::pin(asked.holder_of(query.get("arg"))).await;
        if let Some(holder) = holder
            && Some(holder) != own
        {
            return (permit, holder);
        }
    }
    future::pending().await
}

/// Runs a command on the daemon of `holder`, and streams its output.
async fn relay(shared: &Shared, holder: PeerId, command: &str, raw_query: &str) -> Response {
    let command = format!("{}?{raw_query}", command.trim_start_matches("/api/v0/"));
    let (headers, reply) = match shared.api.query_daemon(holder, &command).await {
        Ok(DaemonResponse::Output { headers, body }) => {
            (headers, Reply::Long(body.map_err(Failure::from).boxed()))
        }
        Ok(DaemonResponse::Failure(message)) => {
            (HeaderMap::new(), Reply::Failure(Failure::new(message)))
        }
        Err(cause) => {
            let message = format!(
                "the IPFS daemon of peer {holder}, which has the content, cannot be asked: {cause}"
            );
            return error::with_status(StatusCode::BAD_GATEWAY, &message);
        }
    };

    let mut response = reply.into_response(None).await;
    if response.status() == StatusCode::OK {
        response.headers_mut().extend(headers);
    }
    response
}

/// Forwards `version`. If the daemon is down or hangs, the proxy responds itself, because Kubo's
/// command line asks for the version before many other commands.
pub(super) async fn version(shared: Arc<Shared>, request: Request, peer: PeerAddr) -> Response {
    let access = AccessRequest::new("/api/v0/version", &request);
    let mut hangs = pin!(
        repeated_checks(&shared, &access).filter(|permit| future::ready(!permit.is_daemon_up))
    );

    let headers = tokio::select! {
        biased;
        sent = shared.forward.try_send(request, &peer) => match sent {
            Ok(response) => return response,
            // The response says nothing about the daemon, so it needs no permission from it.
            Err(_) => {
                let checked = shared.verdicts.check(access.clone()).await;
                checked.map(|permit| permit.headers).unwrap_or_default()
            }
        },
        Some(permit) = hangs.next() => permit.headers,
    };

    let version = json!({
        "Version": KUBO_VERSION,
        "Commit": "ipfs-cluster-rs",
        "Repo": "",
        "System": "",
        "Golang": "",
    });
    with_headers(headers, ok(reply::line(&version).into()))
}
