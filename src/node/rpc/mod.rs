//! Kubo's RPC API: access checks and dispatch to the table of endpoints.
//!
//! ```text
//!  request ─ token ─ method ─ origin ─ table ─ arguments and options ─ endpoint ─▶ Reply ─ headers, chunks, trailer
//!             403     405      403      404         400                            500 if nothing was sent yet
//! ```
//!
//! The order of the checks and their error messages match `go-ipfs-cmds`.

mod add;
mod bitswap;
mod block;
pub(super) mod car;
mod config;
mod dag;
mod diag;
mod diff;
mod files;
mod host;
mod log;
pub(super) mod memory;
mod mfs;
mod missing;
mod name;
mod object;
mod options;
mod peers;
mod pin;
mod provide;
mod reads;
mod record;
mod refs;
mod remote_pins;
mod repo;
mod routing;
mod swarm;
mod system;
mod table;
#[cfg(test)]
mod tests;
mod webui;

use std::sync::Arc;

pub(super) use self::add::ImportSettings;
pub use self::reads::PeerKeys;
use cluster_api::access::{Guard, Secret, rpc_permission, rpc_refusal};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::{self, Reply, plain};
use cluster_http::conn::{Handler, PeerAddr, Request};
use cluster_http::mux;
use cluster_http::respond::Response;
use cluster_types::rpc::Failure;
pub(super) use cluster_types::rpc::KUBO_VERSION;
use futures::FutureExt as _;
use http::header::{
    ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_REQUEST_METHOD,
    HeaderMap, HeaderName, HeaderValue, ORIGIN, REFERER, USER_AGENT,
};
use http::{Method, StatusCode};

pub use self::table::rpc_signatures;
use super::Core;

impl From<crate::error::Error> for Failure {
    fn from(cause: crate::error::Error) -> Self {
        Self::new(cause.to_string())
    }
}

/// Access control settings of one RPC listener.
#[derive(Debug, Clone)]
pub(super) struct Access {
    /// API token that clients must present. If it is empty, no authentication is required.
    pub(super) token: String,
    /// Web origins that may call the RPC from a browser.
    pub(super) origins: Vec<String>,
}

impl Access {
    /// Returns the request's `Origin` header if that origin is allowed.
    fn allowed_origin(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        let origin = headers.get(ORIGIN)?;
        let text = str::from_utf8(origin.as_bytes()).ok()?;
        self.allows(text).then(|| origin.clone())
    }

    fn allows(&self, origin: &str) -> bool {
        self.origins
            .iter()
            .any(|known| known == origin || known == "*")
    }

    /// Returns whether a request comes from an allowed web page, or from a client that is not a
    /// browser.
    fn allows_sender(&self, headers: &HeaderMap) -> bool {
        let text = |name: HeaderName| {
            headers
                .get(name)
                .map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
        };
        let origin = text(ORIGIN);
        let referer = text(REFERER);

        if origin.is_none() && referer.is_none() {
            let agent = text(USER_AGENT).unwrap_or_default();
            return agent.contains("Electron") || !agent.starts_with("Mozilla");
        }

        let origin = origin.unwrap_or_default();
        let referer = referer.unwrap_or_default();
        let is_origin_allowed = origin.is_empty() || self.allows(&origin);
        let is_referer_allowed = referer.is_empty() || self.allows(&origin_of(&referer));
        is_origin_allowed && is_referer_allowed
    }
}

/// Returns the HTTP handler of the RPC.
pub(super) fn handler(core: Arc<Core>, access: Access) -> Handler {
    let guard = Guard::default().with_secrets(Secret::of_api_token(&access.token));
    // The WebUI is of use only on a listener that a browser may call.
    let gateway = (!access.origins.is_empty())
        .then(|| super::gateway::handler(Arc::clone(&core), super::gateway::Audience::Everything));

    let access = Arc::new(access);
    let served = Arc::clone(&core);
    let handler: Handler = Arc::new(move |request: Request, peer: PeerAddr| {
        if let Some(gateway) = &gateway
            && webui::is_requested(&request)
        {
            return webui::serve(gateway, request, peer);
        }

        let core = Arc::clone(&served);
        let access = Arc::clone(&access);
        async move { handle(core, &access, request).await }.boxed()
    });

    guard.layer(
        memory::layer(&core, handler),
        rpc_permission,
        Arc::new(|rejection| rpc_refusal(&rejection)),
    )
}

async fn handle(core: Arc<Core>, access: &Access, request: Request) -> Response {
    if !request.uri().path().starts_with("/api/v0/version")
        && let Some(rejection) = version_mismatch(request.headers())
    {
        return rejection;
    }

    let origin = access.allowed_origin(request.headers());
    let is_post = request.method() == Method::POST;
    let mut response = match check_access(access, request.method(), request.headers()) {
        Some(rejection) => rejection,
        None => dispatch(core, request).await,
    };

    if is_post && let Some(origin) = origin {
        response
            .headers_mut()
            .insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    }
    response
}

/// Dispatches a request that has passed the access checks to its endpoint, and applies its timeout.
async fn dispatch(core: Arc<Core>, request: Request) -> Response {
    if let Some(redirect) = clean_path_redirect(&request) {
        return redirect;
    }

    let path = String::from_utf8_lossy(&mux::decoded_path(request.uri())).into_owned();
    let command = path.strip_prefix("/api/v0/");
    if let Some(refusal) = command.and_then(missing::refusal) {
        return refusal;
    }
    let Some((endpoint, arg)) = command.and_then(table::find) else {
        return plain(StatusCode::NOT_FOUND, "404 page not found");
    };

    let mut call = match Call::parse(&endpoint.signature, arg, request) {
        Ok(call) => call,
        Err(rejection) => return plain(StatusCode::BAD_REQUEST, &rejection.to_string()),
    };
    if endpoint.is_json_only()
        && let Err(refusal) = call.require_json()
    {
        return Reply::Failure(refusal).into_response(None).await;
    }

    let Ok(timeout) = call.timeout() else {
        return reply::empty();
    };
    let deadline = timeout.map(|timeout| tokio::time::Instant::now() + timeout);
    call.deadline = deadline;

    let run = (endpoint.run)(core, call);
    let reply = match deadline {
        None => run.await,
        Some(deadline) => match tokio::time::timeout_at(deadline, run).await {
            Ok(reply) => reply,
            Err(_) => Err(Failure::deadline()),
        },
    };

    reply
        .unwrap_or_else(Reply::Failure)
        .into_response(deadline)
        .await
}

/// Returns an early response for an `OPTIONS` request, a method other than `POST`, or a forbidden
/// web origin.
fn check_access(access: &Access, method: &Method, headers: &HeaderMap) -> Option<Response> {
    if *method == Method::OPTIONS {
        return Some(options_response(access, headers));
    }

    if *method != Method::POST {
        let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "405 - Method Not Allowed");
        response.headers_mut().insert(
            http::header::ALLOW,
            HeaderValue::from_static("OPTIONS, POST"),
        );
        return Some(response);
    }

    if !access.allows_sender(headers) {
        return Some(plain(StatusCode::FORBIDDEN, "403 - Forbidden"));
    }
    None
}

/// Responds to `OPTIONS`. A preflight request for `POST` from an allowed origin is granted.
fn options_response(access: &Access, headers: &HeaderMap) -> Response {
    let mut response = cluster_http::respond::empty(StatusCode::NO_CONTENT);
    let requested = headers.get(ACCESS_CONTROL_REQUEST_METHOD);
    reply::options(&mut response, requested.is_some());

    if requested.is_some_and(|method| method == "POST")
        && let Some(origin) = access.allowed_origin(headers)
    {
        let granted = response.headers_mut();
        granted.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        granted.insert(
            ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static("POST"),
        );
    }
    response
}

/// Returns the scheme and host of a URL.
fn origin_of(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        return String::new();
    };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}://{host}")
}

/// Returns an error response if the client identifies itself as a different version of Kubo.
fn version_mismatch(headers: &HeaderMap) -> Option<Response> {
    let agent = String::from_utf8_lossy(headers.get(USER_AGENT)?.as_bytes()).into_owned();
    let is_kubo = agent.contains("/kubo/") || agent.contains("/go-ipfs/");
    let expected = format!("/kubo/{KUBO_VERSION}/");
    if !is_kubo || agent.starts_with(&expected) {
        return None;
    }

    let message = format!("api version mismatch ({expected} != {agent})");
    let mut rejection = plain(StatusCode::BAD_REQUEST, &message);
    rejection.headers_mut().remove(http::header::VARY);
    Some(rejection)
}

/// Returns a redirect to the normalized path if the request path has repeated slashes or dot
/// segments.
fn clean_path_redirect(request: &Request) -> Option<Response> {
    let path = request.uri().path();
    if !path.contains("//") && !path.contains("/.") {
        return None;
    }

    let redirect = mux::clean_redirect_of(request)?;
    let location = redirect.headers().get(http::header::LOCATION)?.clone();
    let mut response = cluster_http::respond::empty(StatusCode::TEMPORARY_REDIRECT);
    response
        .headers_mut()
        .insert(http::header::LOCATION, location);
    Some(response)
}
