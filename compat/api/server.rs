//! The HTTP server of one API: a configuration section and a route table, served on any number of
//! listeners.
//!
//! ```text
//!  listeners ─ TLS ─ conn ── log ── hosts ── wildcard ── guard ── cors ── redirects ── routes ── origin ── Site::answer
//!                                   403      403         401, 403         307, 301     404, 405  403       configured headers
//! ```
//!
//! The REST API and the pinning service differ only in their routes, handlers and error format,
//! which a [`Site`] provides.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::auth::{self, Credentials, Document, User};
use cluster_config::HttpApi;
use cluster_http::admission::Admission;
use cluster_http::conn::{self, ConnOptions, Handler, Layer, PeerAddr, Request};
use cluster_http::cors::{Cors, CorsOptions};
use cluster_http::listen::{self, Listener};
use cluster_http::log::{AccessLog, Facility};
use cluster_http::mux::{self, Found, Mux, Params, Route};
use cluster_http::respond::{self, Response};
use cluster_http::tls;
use cluster_types::go::query::Query;
use cluster_types::{Multiaddr, Scope};
use futures::Stream;
use futures::future::{BoxFuture, FutureExt, join_all};
use http::header::ACCESS_CONTROL_REQUEST_METHOD;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::access::{self, Caller, Guard, OwnRoutes, Permission, Reject, Wildcard};
use crate::ClusterApi;
use crate::acknowledgement::{self, Notice};

/// A request that has matched a route.
pub struct Call {
    /// The path parameters that the route captured.
    pub params: Params,
    /// The parsed query string.
    pub query: Query,
    /// The request, with its body still unread.
    pub request: Request,
}

impl Call {
    /// Returns the user who authenticated by password or JWT, if any.
    pub fn user(&self) -> Option<&User> {
        self.request.extensions().get()
    }
}

/// A function that handles a routed request for an endpoint `E`. Dropping its future cancels the
/// work.
pub type Answer<E> = Arc<dyn Fn(E, Call) -> BoxFuture<'static, Response> + Send + Sync>;

/// The definition of an API: its routes, handler and error format.
pub struct Site<E: 'static> {
    /// The log facility for the access log, used if no log file is configured.
    pub facility: Facility,
    /// The method, path pattern and endpoint of each route. Their order affects the choice between
    /// 404 and 405.
    pub routes: &'static [(&'static str, &'static str, E)],
    /// The function that handles every request that has matched a route.
    pub answer: Answer<E>,
    /// Builds an error body, including its final line feed, and logs the error.
    pub document: Document,
    /// Optional middleware that runs after the access log and the host check, but before
    /// authentication.
    pub front: Option<Layer>,
}

/// A failure to create a [`Server`] from its configuration.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The TLS certificate or private key cannot be loaded.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The access log cannot be opened.
    #[error("cannot open the access log {path}: {source}")]
    Log {
        /// The path of the access log.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
}

/// A response extension that makes the response's headers replace configured headers of the same
/// name.
#[derive(Debug, Clone, Copy)]
pub struct ReplacesConfigured;

/// A configured HTTP API, ready to serve.
#[derive(Clone)]
pub struct Server {
    handler: Handler,
    options: ConnOptions,
    tls: Option<tls::Server>,
    facility: Facility,
    is_authenticated: bool,
}

impl Server {
    /// Creates a server for `site`. Relative paths in `config` start at `config_dir`.
    ///
    /// It accepts the scoped tokens of `cluster` for the routes that their scopes permit. `shares`
    /// serves the requests for shares, which carry their own credentials.
    pub fn new<E: Copy + Send + Sync>(
        config: &HttpApi,
        config_dir: &Path,
        site: Site<E>,
        cluster: Option<Arc<dyn ClusterApi>>,
        permissions: impl Iterator<Item = (&'static str, &'static str, Permission)>,
        shares: Option<Handler>,
    ) -> Result<Self, Error> {
        let admission = cluster.as_ref().and_then(|cluster| cluster.admission());
        let own_routes = match site.facility {
            Facility::RestApi => OwnRoutes::Rest,
            Facility::PinSvc => OwnRoutes::PinningService,
            _ => OwnRoutes::None,
        };
        let guard = Guard::default()
            .with_passwords(config.basic_auth_credentials.clone().map(Credentials::new))
            .with_tokens(cluster, config.require_token)
            .with_names(matches!(site.facility, Facility::RestApi))
            .with_own_routes(own_routes);
        let permissions = Mux::new(permissions.map(|(method, pattern, target)| Route {
            method,
            pattern,
            target,
        }));

        let tls = config
            .tls_paths(config_dir)
            .map(|(certificate, key)| tls::Server::load(&certificate, &key));
        let log_path = config.http_log_path(config_dir);
        let log =
            AccessLog::open(log_path.as_deref(), site.facility).map_err(|source| Error::Log {
                path: log_path.unwrap_or_default(),
                source,
            })?;

        let options = ConnOptions {
            read_header_timeout: config.read_header_timeout.to_std(),
            read_timeout: config.read_timeout.to_std(),
            write_timeout: config.write_timeout.to_std(),
            idle_timeout: config.idle_timeout.to_std(),
            max_header_bytes: usize::try_from(config.max_header_bytes).unwrap_or(4096),
            ..ConnOptions::default()
        };

        let facility = site.facility;
        let is_authenticated = !guard.is_open();
        let api = handler(config, site, guard, admission, permissions);
        let handler: Handler = match shares {
            None => api,
            Some(shares) => Arc::new(move |request: Request, peer| {
                if cluster_types::is_share_path(request.uri().path()) {
                    shares(request, peer)
                } else {
                    api(request, peer)
                }
            }),
        };
        Ok(Self {
            options,
            tls: tls.transpose()?,
            facility,
            is_authenticated,
            handler: log.layer(handler),
        })
    }

    /// Wraps the server's handler in the middleware `layer`.
    #[must_use]
    pub fn layered(mut self, layer: Layer) -> Self {
        self.handler = layer(self.handler);
        self
    }

    /// Returns the request handler with all its middleware, including the access log, for use in a
    /// custom server.
    pub fn handler(&self) -> Handler {
        Arc::clone(&self.handler)
    }

    /// Serves all `listeners` until `stop` is cancelled, then shuts down the open connections.
    pub async fn serve(self, listeners: Vec<Listener>, stop: CancellationToken) {
        let serving = listeners.into_iter().map(|listener| {
            let authenticated = if self.is_authenticated {
                " - authenticated"
            } else {
                ""
            };
            self.log_listening(&format!("(HTTP{authenticated}): {}", listener.local_addr()));
            if !listen::is_local(&listener.local_addr()) {
                self.warn_of_open_access(&listener.local_addr());
            }

            conn::serve_with_tls(
                listener,
                self.tls.clone(),
                self.handler(),
                self.options,
                stop.clone(),
            )
        });
        join_all(serving).await;
    }

    /// Serves one connection that does not come from a listener, until it ends or `stop` is
    /// cancelled.
    pub async fn serve_stream<S>(&self, stream: S, peer: PeerAddr, stop: CancellationToken)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        conn::serve_stream(stream, peer, self.handler(), self.options, stop).await;
    }

    /// Serves each of `streams` as a connection, at most `max_connections` at a time, until `stop`.
    pub async fn serve_streams<S>(
        &self,
        streams: impl Stream<Item = (S, PeerAddr)>,
        max_connections: usize,
        stop: CancellationToken,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let options = ConnOptions {
            max_connections,
            ..self.options
        };
        conn::serve_streams(streams, self.handler(), options, stop).await;
    }

    /// Logs a warning that other machines can reach the API at `address`, unless it needs
    /// credentials.
    pub fn warn_of_open_access(&self, address: &Multiaddr) {
        let text = |section: &str| {
            format!(
                "{address} needs no credentials, so everyone who can reach it controls the \
                 cluster: set api.{section}.basic_auth_credentials or require_token"
            )
        };

        match self.facility {
            _ if self.is_authenticated => {}
            Facility::RestApi => warn!(target: "restapi", "{}", text("restapi")),
            Facility::PinSvc => warn!(target: "pinsvcapi", "{}", text("pinsvcapi")),
            Facility::Proxy => warn!(target: "ipfsproxy", "{}", text("ipfsproxy")),
        }
    }

    /// Logs that the API is listening. `how` describes the transport and the address.
    pub fn log_listening(&self, how: &str) {
        match self.facility {
            Facility::RestApi => {
                info!(target: "restapi", routine = true, multiline = true, "RESTAPI {how}");
            }
            Facility::PinSvc => {
                info!(target: "pinsvcapi", routine = true, multiline = true, "PINSVCAPI {how}");
            }
            Facility::Proxy => info!(target: "ipfsproxy", routine = true, "IPFS Proxy {how}"),
        }
    }
}

/// Path of the first route that the Go implementation lacks, in the route tables of both the REST
/// API and the pinning service.
const FIRST_ADDED: &str = "/openapi.json";

/// The start of the REST API's paths that name files. Such a path is never cleaned or redirected,
/// because a final slash has a meaning, and a write must not get another target.
pub(crate) const FOLDERS_PREFIX: &[u8] = b"/folders/";

/// Builds the handler for `site` with all middleware except the access log.
fn handler<E: Copy + Send + Sync>(
    config: &HttpApi,
    site: Site<E>,
    guard: Guard,
    admission: Option<Arc<Admission>>,
    permissions: Mux<Permission>,
) -> Handler {
    let custom: Arc<[_]> = custom_headers(config).into();
    let reject = auth::reject(refusal_headers(config, &custom).into(), site.document);
    let cors = Arc::new(Cors::new(&cors_options(config)));

    let document = site.document;
    let error_headers = Arc::clone(&custom);
    let error = move |status: StatusCode, message: &str| {
        let mut response = respond::document(status, document(status, message));
        respond::add_custom(&mut response, &error_headers);
        response
    };

    let routes = site.routes.iter().map(|&(method, pattern, target)| Route {
        method,
        pattern,
        target,
    });
    let first_added = site
        .routes
        .iter()
        .position(|(_, pattern, _)| *pattern == FIRST_ADDED)
        .unwrap_or(site.routes.len());
    let added = Arc::new(AddedRoutes::new(site.routes, first_added));
    let router = Router {
        mux: Mux::new(routes).with_additions_from(first_added),
        serves_folders: matches!(site.facility, Facility::RestApi),
        answer: site.answer,
        document: site.document,
        custom,
        cors: Arc::clone(&cors),
        reject: Arc::clone(&reject),
    };

    // A request that matches no route must authenticate before it gets its redirect, 404 or 405.
    // Only OPTIONS requests need no credentials.
    let permission_of = move |request: &Request| {
        let path = mux::decoded_path(request.uri());
        match permissions.find(request.method(), &path) {
            Found::Route(permission, _) => *permission,
            _ if request.method() == Method::OPTIONS => Permission::Public,
            _ => Permission::Needs(Scope::Read),
        }
    };

    let is_open = guard.is_open();
    let wildcard_of = {
        let added = Arc::clone(&added);
        move |request: &Request| {
            if added.contains(request) {
                Wildcard::NoOrigin
            } else {
                Wildcard::on_go_route(is_open)
            }
        }
    };

    // PowerShell scripts for Go's routes have a browser's agent, so it counts only on the others.
    let may_be_rebound = move |request: &Request| {
        let is_browser = access::has_origin(request)
            || (access::resembles_browser(request) && added.contains(request));
        is_open && is_browser
    };

    // Each layer wraps the ones above it, so a request passes them from the bottom up.
    let handler = crate::admission::layer(
        Arc::new(move |request, _| router.route(request)),
        admission,
        error,
    );
    let handler = Arc::clone(&cors).layer(handler);
    let handler = guard.layer(handler, permission_of, Arc::clone(&reject));
    let handler = access::wildcard_layer(handler, config, cors, wildcard_of, Arc::clone(&reject));
    let handler = match site.front {
        None => handler,
        Some(front) => front(handler),
    };
    let hosts = &config.allowed_hosts;
    access::host_layer(handler, config.key, hosts, may_be_rebound, reject)
}

/// Recognises the requests for the routes that Go lacks, and for the web UI.
struct AddedRoutes(Mux<bool>);

impl AddedRoutes {
    fn new<E>(routes: &[(&'static str, &'static str, E)], first_added: usize) -> Self {
        let routes = routes.iter().enumerate();
        Self(Mux::new(routes.map(|(at, &(method, pattern, _))| Route {
            method,
            pattern,
            target: at >= first_added,
        })))
    }

    /// A preflight counts as the request that it announces.
    fn contains(&self, request: &Request) -> bool {
        let path = mux::decoded_path(request.uri());
        if path.starts_with(b"/ui/") {
            return true;
        }

        let mut method = request.method().clone();
        if method == Method::OPTIONS
            && let Some(announced) = request.headers().get(ACCESS_CONTROL_REQUEST_METHOD)
            && let Ok(announced) = Method::from_bytes(announced.as_bytes())
        {
            method = announced;
        }
        matches!(self.0.find(&method, &path), Found::Route(true, _))
    }
}

fn cors_options(config: &HttpApi) -> CorsOptions {
    CorsOptions {
        allowed_origins: config.cors_allowed_origins.clone(),
        allowed_methods: config.cors_allowed_methods.clone(),
        allowed_headers: config.cors_allowed_headers.clone(),
        exposed_headers: config.cors_exposed_headers.clone(),
        allow_credentials: config.cors_allow_credentials,
        max_age: config.cors_max_age.to_std(),
    }
}

/// Returns the headers of a response to a refused request, which include the `custom` ones.
fn refusal_headers(
    config: &HttpApi,
    custom: &[(HeaderName, HeaderValue)],
) -> Vec<(HeaderName, HeaderValue)> {
    let mut headers = custom.to_vec();

    let has_only_tokens = config.require_token && config.basic_auth_credentials.is_none();
    if has_only_tokens {
        // The web UI asks for a token instead of a password if it sees this header.
        headers.push((
            HeaderName::from_static("x-cluster-sign-in"),
            HeaderValue::from_static("token"),
        ));
    }
    headers
}

/// Parses the configured response headers. As in Go, a value may have any bytes, its line breaks
/// become spaces, and an invalid name does not keep the server from starting.
fn custom_headers(config: &HttpApi) -> Vec<(HeaderName, HeaderValue)> {
    let mut headers = Vec::new();
    for (name, values) in &config.headers {
        let Ok(name) = HeaderName::try_from(name) else {
            tracing::warn!(target: "config", "headers: {name:?} is no valid name, and is not sent");
            continue;
        };
        for value in values {
            headers.push((name.clone(), respond::header_safe(value)));
        }
    }
    headers
}

struct Router<E> {
    mux: Mux<E>,
    serves_folders: bool,
    answer: Answer<E>,
    document: Document,
    custom: Arc<[(HeaderName, HeaderValue)]>,
    cors: Arc<Cors>,
    reject: Reject,
}

impl<E: Copy> Router<E> {
    fn route(&self, request: Request) -> BoxFuture<'static, Response> {
        let path = mux::decoded_path(request.uri());
        let is_literal = self.serves_folders && path.starts_with(FOLDERS_PREFIX);
        if !is_literal && let Some(redirect) = mux::redirect_of(&request) {
            return async { redirect }.boxed();
        }

        let (endpoint, params) = match self.mux.find(request.method(), &path) {
            Found::Route(endpoint, params) => (*endpoint, params),
            Found::NotFound => {
                let status = StatusCode::NOT_FOUND;
                let mut response = respond::document(status, (self.document)(status, "not found"));
                respond::add_custom(&mut response, &self.custom);
                return async { response }.boxed();
            }
            Found::MethodNotAllowed => return async { mux::method_not_allowed() }.boxed(),
        };

        if let Err(refusal) = access::refuse_cross_origin_writes(&request, &self.cors) {
            let response = (self.reject)(refusal);
            return async { response }.boxed();
        }

        let query = Query::parse(request.uri().query().unwrap_or_default());
        let handler = |request| {
            let call = Call {
                params,
                query,
                request,
            };
            (self.answer)(endpoint, call)
        };
        let answer = if request.method().is_safe() {
            handler(request)
        } else {
            Caller::record_write(&request);
            acknowledgement::around(Notice::default(), request, handler)
        };

        let custom = Arc::clone(&self.custom);
        async move {
            let mut response = answer.await;
            add_configured_headers(&mut response, &custom);
            response
        }
        .boxed()
    }
}

/// Adds the `custom` headers to a handler's response, and honours [`ReplacesConfigured`].
fn add_configured_headers(response: &mut Response, custom: &[(HeaderName, HeaderValue)]) {
    if response.extensions().get::<ReplacesConfigured>().is_none() {
        respond::add_custom(response, custom);
        return;
    }

    let own = response.headers().clone();
    respond::add_custom(response, custom);
    for (name, value) in own {
        if let Some(name) = name {
            response.headers_mut().insert(name, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_header_keeps_its_umlaut() {
        let mut config = HttpApi::rest();
        config.headers = [("X-Owner", "Büro\nMüller"), ("no name", "x")]
            .map(|(name, value)| (name.to_owned(), vec![value.to_owned()]))
            .into();

        let headers = custom_headers(&config);
        assert_eq!(headers.len(), 1);
        assert_eq!(headers[0].1.as_bytes(), "Büro Müller".as_bytes());
    }
}
