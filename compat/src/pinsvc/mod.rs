//! Server for the IPFS Pinning Service API (port 9097), which Kubo and other clients use for remote
//! pinning.
//!
//! ```text
//!  http::server ── ROUTES ─┬─ pins   one pin: add, get, replace, remove
//!                          └─ list   many pins: filters, order, pagination
//! ```
//!
//! - The request ID of a pin is its CID, so all clients share one pin request per CID.
//! - Handlers validate all parameters before they call the cluster, so a rejected request has no
//!   side effects.
//! - Each response is a single JSON document. Lists of more than 1,000 pins are streamed.
//! - The only state between requests is a cache for pagination (`page_cache`) and the local
//!   daemon's addresses (`delegates`).

mod convert;
mod delegates;
mod error;
mod list;
mod lookup;
mod page_cache;
mod pins;
mod selection;
mod types;

use std::path::Path;
use std::sync::Arc;

use cluster_api::ClusterApi;
use cluster_api::access::{Caller, Permission};
use cluster_api::auth;
use cluster_api::omissions::OmissionMarker;
pub use cluster_api::server::Error;
use cluster_api::server::{self, Server, Site};
use cluster_config::HttpApi;
use cluster_http::conn::Request;
use cluster_http::log::Facility;
use cluster_http::mux::Params;
use cluster_http::respond::{self, Response};
use cluster_rest::openapi;
use cluster_types::go::query::Query;
use cluster_types::{Party, Scope, parse_cid};
use futures::future::{BoxFuture, FutureExt};
use http::StatusCode;

use self::delegates::LocalDaemon;
use self::error::Failure;
use self::lookup::Lookup;
use self::page_cache::PageCache;
use crate::server::server_methods;

/// The result of a request handler.
type Answer = Result<Response, Failure>;

/// State shared by all requests.
struct Shared {
    api: Arc<dyn ClusterApi>,
    cache: PageCache,
    local_daemon: LocalDaemon,
}

/// A request that has been matched to a route.
struct Call {
    shared: Arc<Shared>,
    /// The cluster API, restricted to the caller's permissions.
    api: Arc<dyn ClusterApi>,
    params: Params,
    lookup: Lookup,
    query: Query,
    request: Request,
}

/// Identifies the handler of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    List,
    Add,
    Get,
    Replace,
    Remove,
    Token,
    Health,
    OpenApi,
}

/// All routes. Their order determines whether an unmatched request gets 404 or 405.
const ROUTES: [(&str, &str, Endpoint); 8] = [
    ("GET", "/pins", Endpoint::List),
    ("POST", "/pins", Endpoint::Add),
    ("GET", "/pins/{requestID}", Endpoint::Get),
    ("POST", "/pins/{requestID}", Endpoint::Replace),
    ("DELETE", "/pins/{requestID}", Endpoint::Remove),
    ("POST", "/token", Endpoint::Token),
    ("GET", "/health", Endpoint::Health),
    // The Go implementation lacks this route. It comes last, so that it does not affect the
    // response for any other path.
    ("GET", "/openapi.json", Endpoint::OpenApi),
];

impl Endpoint {
    /// Returns the permission that the endpoint requires. The `match` is exhaustive, so a new
    /// endpoint cannot be added without choosing its permission.
    const fn permission(self) -> Permission {
        Permission::Needs(match self {
            Self::Health => return Permission::Public,
            Self::List | Self::Get | Self::OpenApi => Scope::Read,
            Self::Add => Scope::Add,
            Self::Replace | Self::Remove => Scope::Write,
            Self::Token => Scope::Admin,
        })
    }

    fn answer(self, call: Call) -> BoxFuture<'static, Answer> {
        match self {
            Self::List => list::list(call).boxed(),
            Self::Add => pins::add(call).boxed(),
            Self::Get => pins::get(call).boxed(),
            Self::Replace => pins::replace(call).boxed(),
            Self::Remove => pins::remove(call).boxed(),
            Self::Token => {
                async move { auth::token(&call.request).ok_or_else(Failure::no_credentials) }
                    .boxed()
            }
            Self::Health => async { Ok(respond::empty_json(StatusCode::NO_CONTENT)) }.boxed(),
            Self::OpenApi => {
                async { Ok(respond::document(StatusCode::OK, openapi::PINSVC.json())) }.boxed()
            }
        }
    }
}

/// The Pinning Service API server.
#[derive(Clone)]
pub struct PinSvc(Server);

impl PinSvc {
    /// Creates a server on top of `api`. Relative paths in `config` are resolved against
    /// `base_dir`.
    pub fn new(config: &HttpApi, base_dir: &Path, api: Arc<dyn ClusterApi>) -> Result<Self, Error> {
        let cluster = Some(Arc::clone(&api));
        let shared = Arc::new(Shared {
            api,
            cache: PageCache::default(),
            local_daemon: LocalDaemon::default(),
        });

        let answer: server::Answer<Endpoint> =
            Arc::new(move |endpoint, call| handle(&shared, endpoint, call));
        let site = Site {
            facility: Facility::PinSvc,
            routes: &ROUTES,
            answer,
            document: error::document,
            front: None,
        };

        let server = Server::new(config, base_dir, site, cluster, Self::permissions(), None)?;
        Ok(Self(server))
    }
}

/// Runs the handler of `endpoint` with the view of the cluster that the caller is allowed.
fn handle(
    shared: &Arc<Shared>,
    endpoint: Endpoint,
    call: server::Call,
) -> BoxFuture<'static, Response> {
    let request = call.request;
    let api = Caller::api_for(&request, &shared.api);
    let party = match Caller::session(&request) {
        Some(session) => Party::of_token(&session.token),
        None => Party::users(),
    };
    let lookup = Lookup {
        api: Arc::clone(&api),
        party,
        is_untrusted: shared.api.is_untrusted(),
    };
    let is_ignored = lookup.is_untrusted && !request.method().is_safe();
    let marker = OmissionMarker::new(&shared.api, request.headers());
    let named_pin = parse_cid(call.params.get("requestID")).ok();

    let answer = endpoint.answer(Call {
        shared: Arc::clone(shared),
        api,
        lookup,
        params: call.params,
        query: call.query,
        request,
    });
    let cluster = Arc::clone(&shared.api);
    let handler = async move {
        if let Some(cid) = named_pin {
            cluster.admit_pins(&[cid]).await;
        }

        let mut response = answer.await.unwrap_or_else(Failure::into_response);
        if is_ignored {
            let value = http::HeaderValue::from_static("true");
            response
                .headers_mut()
                .insert(cluster_api::UNTRUSTED_HEADER, value);
        }
        response
    };
    marker.around(handler.boxed())
}

server_methods!(PinSvc, permissions);

/// Returns the method, path pattern and required permission of every route.
fn permissions() -> impl Iterator<Item = (&'static str, &'static str, Permission)> {
    ROUTES
        .iter()
        .map(|(method, pattern, endpoint)| (*method, *pattern, endpoint.permission()))
}
