//! The REST API server (port 9094), a superset of the Go implementation's API. Go:
//! `api/rest/restapi.go`.
//!
//! ```text
//!  http::server ── ROUTES ── a handler ── ClusterApi
//!                     └──── error: maps errors to HTTP statuses
//! ```
//!
//! - Handlers validate all parameters before they call the cluster, so a rejected request has no
//!   side effects.
//! - Long responses are streamed from the cluster to the socket. Only pages and non-streamed adds
//!   are buffered.
//! - Handlers keep no state between requests.

mod add;
mod allocations;
mod archive;
mod changes;
mod content;
pub mod download;
mod error;
mod events;
mod file_info;
mod folders;
mod health;
mod json_list;
mod moves;
mod names;
pub mod openapi;
mod path_query;
mod peers;
mod pins;
mod plain_files;
mod query;
mod removed;
mod restore;
mod routes;
pub mod shares;
mod sign_in;
mod status;
mod tokens;
mod trash;
mod tree;
mod usage;

use std::path::Path;
use std::sync::Arc;

use cluster_api::access::{Caller, Permission};
use cluster_api::omissions::OmissionMarker;
pub use cluster_api::server::Error;
use cluster_api::server::{self, Server, Site};
use cluster_api::{ClusterApi, NameApi, PublicHosts, TrashApi, TreeApi};
use cluster_config::HttpApi;
use cluster_http::conn::{Layer, Request};
use cluster_http::log::Facility;
use cluster_http::mux::{self, Params};
use cluster_http::respond::Response;
use cluster_types::go::query::Query;
use cluster_types::go::quote::quote;
use cluster_types::{Cid, byte_text, parse_cid};
use futures::future::{BoxFuture, FutureExt};

use self::error::Failure;
use self::routes::{Endpoint, ROUTES};

/// The result of a request handler.
type Answer = Result<Response, Failure>;

/// What the responses say about the peer's other servers.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct OtherServers {
    /// Whether other machines come through a server that requires credentials, and through no
    /// other. A new token then has no warning that it can be omitted.
    pub is_remote_guarded: bool,
    /// The port on which other machines get the published sites without a reverse proxy.
    pub site_port: Option<u16>,
}

/// A request that has been matched to a route.
struct Call {
    api: Arc<dyn ClusterApi>,
    params: Params,
    query: Query,
    request: Request,
    others: OtherServers,
}

/// The API of the cluster itself, which the session of a token may hide. It is an extension of
/// every request.
#[derive(Clone)]
struct WholeCluster(Arc<dyn ClusterApi>);

impl Call {
    /// Returns the API from which to read facts that every caller may know.
    fn cluster(&self) -> Arc<dyn ClusterApi> {
        match self.request.extensions().get::<WholeCluster>() {
            Some(whole) => Arc::clone(&whole.0),
            None => Arc::clone(&self.api),
        }
    }

    fn names(&self) -> cluster_api::Result<Arc<dyn NameApi>> {
        self.api.files()?.names()
    }

    fn tree(&self) -> cluster_api::Result<Arc<dyn TreeApi>> {
        self.api.files()?.tree()
    }

    fn trash(&self) -> cluster_api::Result<Arc<dyn TrashApi>> {
        self.api.files()?.trash()
    }

    /// Returns the name in a path below `/names/`. The router's parameter cannot be used, because a
    /// name need not be UTF-8.
    fn name(&self) -> String {
        let path = mux::decoded_path(self.request.uri());
        let name = path.split(|byte| *byte == b'/').nth(2);
        byte_text::from_bytes(name.unwrap_or_default())
    }

    /// Returns the host names under which the peer serves content, which every caller may know.
    fn public_hosts(&self) -> PublicHosts {
        let files = self.cluster().files();
        files.map(|files| files.public_hosts()).unwrap_or_default()
    }

    /// Returns the CID in the URL path, if the request is about one pin.
    fn named_pin(&self) -> Option<Cid> {
        match (self.params.get("hash"), self.params.get("keyType")) {
            ("", "") => None,
            ("", _) => parse_cid(self.params.get("path")).ok(),
            (hash, _) => parse_cid(hash).ok(),
        }
    }

    /// Returns whether only this peer is queried. As in Go, this requires exactly `local=true`.
    fn is_local(&self) -> bool {
        self.query.get("local") == "true"
    }

    /// Returns a boolean parameter, which is false if it is missing.
    fn flag(&self, name: &str) -> Result<bool, Failure> {
        match self.query.get(name) {
            "" | "false" => Ok(false),
            "true" => Ok(true),
            other => Err(Failure::bad_request(format!(
                "parameter {name} is neither true nor false: {}",
                quote(other)
            ))),
        }
    }
}

/// Returns the method, path pattern and required permission of every route.
pub fn permissions() -> impl Iterator<Item = (&'static str, &'static str, Permission)> {
    ROUTES
        .iter()
        .map(|(method, pattern, endpoint)| (*method, *pattern, endpoint.permission))
}

/// Creates the server on top of `api`. Relative paths in `config` are resolved against `base_dir`.
/// The middleware `front` runs before authentication.
pub fn server(
    config: &HttpApi,
    base_dir: &Path,
    api: Arc<dyn ClusterApi>,
    front: Option<Layer>,
    others: OtherServers,
) -> Result<Server, Error> {
    let cluster = Some(Arc::clone(&api));
    let shares = Some(shares::handler(Arc::clone(&api)));
    let site = Site {
        facility: Facility::RestApi,
        routes: ROUTES,
        answer: Arc::new(move |endpoint, call| handle(&api, others, endpoint, call)),
        document: error::document,
        front,
    };

    let server = Server::new(config, base_dir, site, cluster, permissions(), shares)?;
    Ok(server.layered(error::code_layer))
}

/// Runs the handler of `endpoint` with the view of the cluster that the caller is allowed.
fn handle(
    api: &Arc<dyn ClusterApi>,
    others: OtherServers,
    endpoint: Endpoint,
    call: server::Call,
) -> BoxFuture<'static, Response> {
    let mut request = call.request;
    if let Some(refusal) = error::refuse_pinning_client(&request) {
        return std::future::ready(refusal).boxed();
    }

    request
        .extensions_mut()
        .insert(WholeCluster(Arc::clone(api)));
    let is_write = matches!(*request.method(), http::Method::POST | http::Method::PUT);
    let is_ignored = !request.method().is_safe() && api.is_untrusted();

    let call = Call {
        api: Caller::api_for(&request, api),
        params: call.params,
        query: call.query,
        request,
        others,
    };
    let marker = OmissionMarker::new(api, call.request.headers())
        .omitting_offline_members(endpoint.omits_offline_members(&call));
    let named_pin = call.named_pin();
    let answer = (endpoint.answer)(call);

    let cluster = Arc::clone(api);
    let handler = async move {
        if let Some(cid) = named_pin {
            cluster.admit_pins(&[cid]).await;
        }

        match answer.await {
            Ok(mut response) if is_ignored => {
                let value = http::HeaderValue::from_static("true");
                response
                    .headers_mut()
                    .insert(cluster_api::UNTRUSTED_HEADER, value);
                response
            }
            Ok(response) => response,
            Err(failure) if is_write => failure.explained(&*cluster).await.into_response(),
            Err(failure) => failure.into_response(),
        }
    };
    marker.around(handler.boxed())
}
