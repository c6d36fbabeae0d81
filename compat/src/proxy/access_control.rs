//! The proxy's own access control, and how admitted requests are presented to the IPFS daemon.
//!
//! ```text
//!  request ── host check ── origin check ── authentication ── add the daemon's secret ── intercept or forward
//! ```
//!
//! The daemon does not know the proxy's credentials or allowed origins. If the proxy has checked
//! either of them itself, it replaces or removes the corresponding headers. All other headers are
//! passed on for the daemon to check.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use cluster_api::ClusterApi;
use cluster_api::access::{self, Caller, Guard, Permission, Reject, Secret, Wildcard};
use cluster_api::admission;
use cluster_api::auth::{self, Credentials};
use cluster_config as config;
use cluster_http::admission::Admission;
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::cors::{Cors, CorsOptions};
use cluster_http::respond::{Body, Response};
use cluster_types::Scope;
use futures::future::BoxFuture;
use http::header::{
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, AUTHORIZATION, CONTENT_LENGTH,
    HOST, HeaderMap, HeaderName, HeaderValue, ORIGIN, REFERER, USER_AGENT, WWW_AUTHENTICATE,
};
use http::{Method, StatusCode, Uri};
use tower::{Layer as _, ServiceExt as _, service_fn};
use tower_http::cors::{AllowHeaders, AllowOrigin, CorsLayer};
use tracing::warn;

use super::Daemon;

/// The proxy's name in the configuration.
const SECTION: &str = "ipfsproxy";

/// The response headers that Kubo lets scripts read.
const EXPOSED_HEADERS: [&str; 4] = [
    "x-stream-output",
    "x-chunked-output",
    "x-content-length",
    "x-stream-error",
];

/// The headers on which the answer to a preflight depends.
const PREFLIGHT_HEADERS: [HeaderName; 4] = [
    HOST,
    ORIGIN,
    ACCESS_CONTROL_REQUEST_METHOD,
    ACCESS_CONTROL_REQUEST_HEADERS,
];

/// Builds the guard that checks the credentials configured for the proxy.
pub(super) fn guard(config: &config::Proxy, daemon: &Daemon, api: &Arc<dyn ClusterApi>) -> Guard {
    let passwords = Some(config.basic_auth_credentials.clone()).filter(|users| !users.is_empty());
    Guard::default()
        .with_passwords(passwords.map(Credentials::new))
        .with_secrets(Secret::from_authorizations(&config.authorizations))
        .with_secrets(Secret::of_api_token(&daemon.api_token))
        .with_tokens(
            (!daemon.is_private).then(|| Arc::clone(api)),
            config.require_token,
        )
}

/// Wraps `handler` in the proxy's access control.
pub(super) fn layer(
    handler: Handler,
    config: &config::Proxy,
    daemon: &Daemon,
    guard: Guard,
    admission: Option<Arc<Admission>>,
) -> Handler {
    let secret = daemon.secret.clone();
    let reject = reject(!config.basic_auth_credentials.is_empty());
    let is_guarded = !guard.is_open();
    let with_secret: Handler = Arc::new(move |mut request, peer| {
        let needs_credentials = is_guarded || access::unchecked_local_client(&request).is_some();
        if needs_credentials && Caller::of(&request).is_none() {
            return answer_preflight(&handler, request.headers(), peer);
        }

        if Caller::of(&request).is_some() {
            let may_write = access::rpc_permission(&request) != Permission::Needs(Scope::Read);
            if may_write && request.method() != Method::OPTIONS {
                Caller::record_write(&request);
            }

            let headers = request.headers_mut();
            headers.remove(AUTHORIZATION);
            if let Some(secret) = &secret {
                headers.insert(AUTHORIZATION, secret.clone());
            }
        }
        handler(request, peer)
    });

    let admitted = admission::layer(with_secret, admission, super::error::with_status);
    let handler = guard.layer(admitted, access::rpc_permission, Arc::clone(&reject));
    let origins = &config.cors_allowed_origins;
    let wildcard = Wildcard::on_go_route(!is_guarded);
    let handler = origin_layer(handler, origins, wildcard, Arc::clone(&reject));

    let hosts = &config.allowed_hosts;
    let may_be_rebound = move |request: &Request| !is_guarded && access::has_origin(request);
    access::host_layer(handler, SECTION, hosts, may_be_rebound, reject)
}

/// Answers a preflight, which is the only request that is admitted without credentials. The daemon
/// is asked for its CORS rules at a fixed path, because Kubo serves its debug pages for any method.
fn answer_preflight(
    handler: &Handler,
    asked: &HeaderMap,
    peer: PeerAddr,
) -> BoxFuture<'static, Response> {
    let mut question = Request::new(Bytes::new().into());
    *question.method_mut() = Method::OPTIONS;
    *question.uri_mut() = Uri::from_static("/api/v0/version");
    for name in PREFLIGHT_HEADERS {
        for value in asked.get_all(&name) {
            question.headers_mut().append(&name, value.clone());
        }
    }

    let verdict = handler(question, peer);
    Box::pin(async move {
        let (mut head, _) = verdict.await.into_parts();
        head.headers.remove(CONTENT_LENGTH);
        Response::from_parts(head, Body::empty())
    })
}

/// Builds rejections in Kubo's format. If passwords are configured, a 401 carries a Basic
/// challenge, as on the other APIs.
fn reject(has_passwords: bool) -> Reject {
    Arc::new(move |refusal| {
        let (status, message) = refusal.status_and_message();
        warn!(target: "ipfsproxy", routine = true, "refusing a request: {message}");

        let mut response = access::rpc_refusal(&refusal);
        if has_passwords && status == StatusCode::UNAUTHORIZED {
            *response.status_mut() = status;
            response.headers_mut().insert(WWW_AUTHENTICATE, auth::BASIC);
        }
        response
    })
}

/// Admits requests from the `allowed` origins and rejects other origins. If the list is empty, the
/// daemon decides.
fn origin_layer(
    handler: Handler,
    allowed: &[String],
    wildcard: Wildcard,
    reject: Reject,
) -> Handler {
    if allowed.is_empty() {
        return handler;
    }

    let origins = Cors::new(&CorsOptions {
        allowed_origins: allowed.to_vec(),
        ..CorsOptions::default()
    });
    let is_allowed = move |origin: &HeaderValue| {
        origins.names_origin(origin) || (origins.allows_all_origins() && wildcard.admits(origin))
    };
    let cors = CorsLayer::new()
        .allow_origin(AllowOrigin::mirror_request())
        .allow_methods([Method::POST])
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(EXPOSED_HEADERS.map(HeaderName::from_static));

    Arc::new(move |request, peer| {
        let origin = request.headers().get(ORIGIN);
        if origin.is_some_and(&is_allowed) {
            let handler = Arc::clone(&handler);
            let service = cors.layer(service_fn(move |request| {
                handle_as_non_browser(request, peer.clone(), Arc::clone(&handler))
            }));
            return Box::pin(async move {
                let Ok(response) = service.oneshot(request).await;
                response
            });
        }

        if !access::is_cross_origin(request.headers()) {
            return handler(request, peer);
        }

        let origin = origin.cloned().unwrap_or(HeaderValue::from_static("null"));
        let response = reject(access::origin_refusal(SECTION, &origin));
        Box::pin(async move { response })
    })
}

/// Handles a request with its browser headers removed, and strips the daemon's CORS headers from
/// the response.
async fn handle_as_non_browser(
    mut request: Request,
    peer: PeerAddr,
    handler: Handler,
) -> Result<Response, Infallible> {
    for name in [ORIGIN, REFERER, USER_AGENT] {
        request.headers_mut().remove(name);
    }

    let mut response = handler(request, peer).await;

    let is_cors_header = |name: &&HeaderName| name.as_str().starts_with("access-control-");
    let names: Vec<HeaderName> = response
        .headers()
        .keys()
        .filter(is_cors_header)
        .cloned()
        .collect();
    for name in names {
        response.headers_mut().remove(name);
    }

    Ok(response)
}
