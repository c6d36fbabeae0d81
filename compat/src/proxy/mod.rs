//! The IPFS proxy (port 9095). It serves Kubo's RPC API, but redirects pins and uploads to the cluster.
//!
//! ```text
//!  request ── log ── access rules ── clean path ── table ──┬─ pin, add, put, repo   if the daemon would allow it:
//!                                                          │                        handled through ClusterApi
//!                                                          └─ forward               everything else, streamed
//! ```
//!
//! - Bodies are streamed in both directions. Only a listing that the client wants as one document is collected.
//! - The proxy's own requests to the daemon have timeouts. While the daemon is down, intercepted commands still work
//!   for the clients that it allowed before.
//! - Errors of intercepted commands have Kubo's JSON format and the cluster's message.

mod access_control;
mod add;
mod args;
mod authorization;
mod error;
mod forward;
mod headers;
mod lines;
mod options;
mod path;
mod pin;
mod pin_ls_status;
mod probe;
mod put;
mod repo;
mod update;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use http::header::ORIGIN;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use self::authorization::{AccessRequest, Verdicts};
use self::forward::ReverseProxy;
use self::headers::DaemonHeaders;
use self::probe::Prober;
use crate::access::{Caller, Refusal, is_cross_origin, rpc_refusal};
use crate::api::ClusterApi;
use crate::config;
use crate::go::query::Query;
use crate::http::client::Client;
use crate::http::conn::{self, ConnOptions, Handler, Layer, PeerAddr, Request, boxed};
use crate::http::listen::{self, Listener};
use crate::http::log::{AccessLog, Facility};
use crate::http::mux::{self, Found, Mux, Params, Route};
use crate::http::respond::Response;
use crate::http::tls;

/// The `Server` header of intercepted responses. Some tools check the version in it.
const SERVER: &str = "ipfs-cluster/ipfsproxy/1.1.6";

/// The reason why the proxy cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The daemon's address is neither TCP nor a Unix socket.
    #[error("cannot reach the daemon at {0}: neither a TCP nor a unix address")]
    Node(crate::types::Multiaddr),
    /// The proxy's certificate cannot be loaded, or `node_https` is set and the system has no certificates to trust.
    #[error("ipfsproxy: HTTPS: {0}")]
    Https(crate::http::tls::Error),
    /// An entry of `extract_headers_extra` is not a valid header name.
    #[error("ipfsproxy.extract_headers_extra: {0:?} is no header name")]
    HeaderName(String),
    /// The access log cannot be opened.
    #[error("cannot open the access log {path}: {source}")]
    Log {
        /// Path of the log file.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
}

/// Access settings of the IPFS daemon behind the proxy.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Daemon {
    /// The peer's own `Authorization` header for the daemon. It is sent for clients that the proxy has authenticated.
    pub secret: Option<HeaderValue>,
    /// The `api_token` of the embedded IPFS node, which the proxy then requires too. Empty if there is none.
    pub api_token: String,
    /// Whether the cluster's scoped tokens must not grant access to the IPFS daemon. Set for a peer in follower mode,
    /// which cannot change the pinset.
    pub is_private: bool,
}

/// The IPFS proxy server.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
    handler: Handler,
    options: ConnOptions,
    tls: Option<tls::Server>,
    is_open: bool,
    layer: Option<Layer>,
}

struct Shared {
    api: Arc<dyn ClusterApi>,
    /// Maps a request to its intercepted command and to the command's path without the argument.
    mux: Mux<(Intercepted, &'static str)>,
    daemon: Client,
    forward: ReverseProxy,
    verdicts: Verdicts,
    node: String,
    /// Tasks that outlive their request: tunnels of upgraded connections, and deferred unpins of `pin/update`.
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// The Kubo commands that the proxy handles itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Intercepted {
    PinAdd,
    PinRm,
    PinLs,
    PinUpdate,
    Add,
    RepoStat,
    RepoGc,
    BlockPut,
    DagPut,
}

/// The HTTP methods that are intercepted for each path.
const METHODS: [&str; 3] = ["POST", "GET", "PUT"];
const PATHS: [(&str, Intercepted); 12] = [
    ("/api/v0/pin/add/{arg}", Intercepted::PinAdd),
    ("/api/v0/pin/add", Intercepted::PinAdd),
    ("/api/v0/pin/rm/{arg}", Intercepted::PinRm),
    ("/api/v0/pin/rm", Intercepted::PinRm),
    ("/api/v0/pin/ls/{arg}", Intercepted::PinLs),
    ("/api/v0/pin/ls", Intercepted::PinLs),
    ("/api/v0/pin/update", Intercepted::PinUpdate),
    ("/api/v0/add", Intercepted::Add),
    ("/api/v0/repo/stat", Intercepted::RepoStat),
    ("/api/v0/repo/gc", Intercepted::RepoGc),
    ("/api/v0/block/put", Intercepted::BlockPut),
    ("/api/v0/dag/put", Intercepted::DagPut),
];

impl Proxy {
    /// Creates a proxy in front of the daemon named in `config`. Intercepted commands go to `api`. Relative paths in
    /// `config` are resolved against `base_dir`.
    pub fn new(config: &config::Proxy, base_dir: &Path, api: Arc<dyn ClusterApi>) -> Result<Self, Error> {
        Self::with_daemon(config, base_dir, api, &Daemon::default())
    }

    /// Like [`Proxy::new`], for a daemon that has its own access rules.
    pub fn with_daemon(
        config: &config::Proxy,
        base_dir: &Path,
        api: Arc<dyn ClusterApi>,
        rules: &Daemon,
    ) -> Result<Self, Error> {
        let tls = config.tls_paths(base_dir).map(|(certificate, key)| tls::Server::load(&certificate, &key));
        let tls = tls.transpose().map_err(Error::Https)?;
        let guard = access_control::guard(config, rules, &api);
        let node = config.node_multiaddress.clone();
        let mut endpoint = listen::endpoint(&node).map_err(|_| Error::Node(node.clone()))?;
        if config.node_https {
            endpoint = endpoint.over(crate::http::tls::Client::checking().map_err(Error::Https)?);
        }
        let daemon = Client::new(endpoint);
        let log_path = config.log_path(base_dir);
        let log = AccessLog::open(log_path.as_deref(), Facility::Proxy)
            .map_err(|source| Error::Log { path: log_path.unwrap_or_default(), source })?;
        let routes = PATHS.into_iter().flat_map(|(pattern, target)| {
            let target = (target, pattern.trim_end_matches("/{arg}"));
            METHODS.into_iter().map(move |method| Route { method, pattern, target })
        });
        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let prober = Prober::new(daemon.clone());
        let headers = DaemonHeaders::new(
            prober.clone(),
            &config.extract_headers_path,
            &config.extract_headers_extra,
            config.extract_headers_ttl.to_std(),
        )?;
        let shared = Arc::new(Shared {
            api,
            mux: Mux::new(routes),
            forward: ReverseProxy::new(daemon.clone(), tasks.clone(), stop.clone()),
            verdicts: Verdicts::new(prober, headers),
            daemon,
            node: node.to_string(),
            tasks,
            stop,
        });
        let (state, is_open) = (Arc::clone(&shared), guard.is_open());
        let handler: Handler = Arc::new(move |request, peer| Arc::clone(&state).handle(request, peer));
        let handler = log.layer(access_control::layer(handler, config, rules, guard));
        let options = ConnOptions {
            read_header_timeout: config.read_header_timeout.to_std(),
            read_timeout: config.read_timeout.to_std(),
            write_timeout: config.write_timeout.to_std(),
            idle_timeout: config.idle_timeout.to_std(),
            max_header_bytes: usize::try_from(config.max_header_bytes).unwrap_or(4096),
            large_bodies: true,
            ..ConnOptions::default()
        };
        Ok(Self { shared, handler, options, tls, is_open, layer: None })
    }

    /// Probes the daemon until it is known whether it requires a secret. Without this call, if the daemon goes down
    /// before the first request, the proxy serves only the clients that it can authenticate itself.
    pub async fn learn_daemon_rules(self) {
        self.shared.verdicts.get_first_verdict().await;
    }

    /// Wraps the proxy's handler in the middleware `layer`.
    #[must_use]
    pub fn layered(mut self, layer: Layer) -> Self {
        self.layer = Some(layer);
        self
    }

    /// Returns the request handler, including access logging, for use in a custom server.
    pub fn handler(&self) -> Handler {
        let logged = Arc::clone(&self.handler);
        match self.layer {
            Some(layer) => layer(logged),
            None => logged,
        }
    }

    /// Serves all `listeners` until `stop` is cancelled, then cancels the remaining background tasks and waits for
    /// them.
    pub async fn serve(self, listeners: Vec<Listener>, stop: CancellationToken) {
        let mut servers = JoinSet::new();
        for listener in listeners {
            info!(target: "ipfsproxy", "IPFS Proxy: {} -> {}", listener.local_addr(), self.shared.node);
            if self.is_open && !listen::is_local(&listener.local_addr()) {
                warn!(
                    target: "ipfsproxy",
                    "{} needs no credentials, so everyone who can reach it controls the pinset and the IPFS daemon, \
                     unless the daemon asks for a secret: set api.ipfsproxy.authorizations, basic_auth_credentials or \
                     require_token",
                    listener.local_addr()
                );
            }
            servers.spawn(conn::serve_with_tls(
                listener,
                self.tls.clone(),
                self.handler(),
                self.options,
                stop.clone(),
            ));
        }
        stop.cancelled().await;
        self.shared.stop.cancel();
        while servers.join_next().await.is_some() {}
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    fn handle(self: Arc<Self>, request: Request, peer: PeerAddr) -> BoxFuture<'static, Response> {
        if let Some(redirect) = mux::clean_redirect_of(&request) {
            return boxed(async { redirect });
        }
        let found = match self.mux.find(request.method(), &mux::decoded_path(request.uri())) {
            Found::Route(&(target, command), params) => Some((target, command, params)),
            Found::NotFound | Found::MethodNotAllowed => None,
        };
        // The futures for forwarding and intercepting are boxed separately, so that the common case, forwarding, needs
        // only a small allocation.
        match found {
            None => boxed(async move { self.forward.send(request, &peer).await }),
            Some((target, command, params)) => boxed(self.intercept(target, command, params, request, peer)),
        }
    }

    async fn intercept(
        self: Arc<Self>,
        target: Intercepted,
        command: &'static str,
        params: Params,
        request: Request,
        peer: PeerAddr,
    ) -> Response {
        let mut query = Query::parse(request.uri().query().unwrap_or_default());
        if !params.get("arg").is_empty() {
            error!(target: "ipfsproxy", path = %request.uri().path(), "an undocumented form of the API was used: the argument belongs into the query");
            query.set("arg", params.get("arg"));
        }
        let is_put = matches!(target, Intercepted::BlockPut | Intercepted::DagPut);
        if is_put && !options::is_on_strict(&query, &["pin"])
            || target == Intercepted::PinLs && pin::lists_indirect_pins(&query)
        {
            return self.forward.send(request, &peer).await;
        }
        // Refuse a cross-site GET without `Origin`, which an image or link on another site can trigger. Kubo would not
        // run a command for such a request either.
        if request.method() == Method::GET
            && !request.headers().contains_key(ORIGIN)
            && is_cross_origin(request.headers())
        {
            return rpc_refusal(&Refusal::Forbidden(
                "a web page of another origin may not call this command by GET".into(),
            ));
        }
        let mut headers = match self.verdicts.check(AccessRequest::new(command, &request)).await {
            Ok(headers) => headers,
            Err(refusal) => return *refusal,
        };
        headers::match_go_for_path_argument(&mut headers, params.get("arg"));
        let api = Caller::api_for(&request, &self.api);
        let response = match target {
            Intercepted::PinAdd => pin::add(&*api, &query, request).await,
            Intercepted::PinRm => pin::rm(&*api, &query, request).await,
            Intercepted::PinLs => pin::ls(&*api, &query).await,
            Intercepted::PinUpdate => update::update(&self, &api, &query).await,
            Intercepted::Add => add::add(&self, &*api, &query, request).await,
            Intercepted::RepoStat => repo::stat(&self, &query, request).await,
            Intercepted::RepoGc => repo::gc(&*api, &query).await,
            Intercepted::BlockPut => put::block(self, query, request).await,
            Intercepted::DagPut => put::dag(self, query, request).await,
        };
        with_headers(headers, response)
    }
}

/// Merges the response headers. In rising precedence: the daemon's, the proxy's defaults, the handler's.
fn with_headers(mut headers: HeaderMap, mut response: Response) -> Response {
    headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    headers.insert(http::header::SERVER, http::HeaderValue::from_static(SERVER));
    let own = std::mem::take(response.headers_mut());
    for (name, value) in own {
        if let Some(name) = name {
            headers.insert(name, value);
        }
    }
    *response.headers_mut() = headers;
    response
}

/// Returns a 200 response with the given JSON body.
fn ok(document: Vec<u8>) -> Response {
    crate::http::respond::document(StatusCode::OK, document)
}
