//! The IPFS proxy (port 9095). It serves Kubo's RPC API, but redirects pins and uploads to the
//! cluster.
//!
//! ```text
//!  request ── log ── access rules ── dispatch ──┬─ pins, add, repo   handled through ClusterApi, if the daemon would allow it
//!                                               ├─ put               forwarded, and the results are pinned
//!                                               ├─ reads             forwarded, or served by a peer that has the content
//!                                               └─ forward           everything else
//! ```
//!
//! - Bodies are streamed in both directions. Only a listing that the client wants as one document
//!   is collected.
//! - No CID is reported before it is stored and pinned.
//! - While the daemon is down, intercepted commands and reads still work for the clients that it
//!   allowed before.
//! - By default, intercepted commands respond like the Go implementation. In `kubo` mode they
//!   respond like Kubo.

mod access_control;
mod add;
mod args;
mod authorization;
mod claims;
mod dispatch;
mod error;
mod forward;
mod headers;
mod holders;
mod import_settings;
mod kubo_mode;
mod late_errors;
mod lines;
mod mfs;
mod options;
mod path;
mod pin;
mod pin_ls_status;
mod privacy;
mod probe;
mod provide;
mod put;
mod reads;
mod repo;
mod to_files;
mod update;
mod upper;
mod uri_args;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_api::ClusterApi;
use cluster_config as config;
use cluster_http::client::Client;
use cluster_http::conn::{self, ConnOptions, Handler, Layer};
use cluster_http::listen::{self, Listener};
use cluster_http::log::{AccessLog, Facility};
use cluster_http::respond::Response;
use cluster_http::tls;
use cluster_types::Multiaddr;
pub use cluster_types::headers::{CLUSTER_ID, FROM_CLUSTER, MERGES_PINS, ROOTS_BOUNDARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use self::authorization::Verdicts;
use self::dispatch::Dispatcher;
use self::forward::ReverseProxy;
use self::headers::DaemonHeaders;
use self::import_settings::ImportSettings;
use self::probe::{OwnCalls, Prober};
use self::upper::AnonymousUpper;

/// The `Server` header of intercepted responses. Some tools check the version in it.
const SERVER: &str = "ipfs-cluster/ipfsproxy/1.1.6";

/// The reason why the proxy cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The daemon's address is neither TCP nor a Unix socket.
    #[error("cannot reach the daemon at {0}: neither a TCP nor a unix address")]
    Node(Multiaddr),
    /// The proxy's certificate cannot be loaded, or `node_https` is set and the system has no
    /// certificates to trust.
    #[error("ipfsproxy: HTTPS: {0}")]
    Https(cluster_http::tls::Error),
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

/// The type of [`Daemon::is_cluster`].
pub type IsCluster = Arc<dyn Fn() -> bool + Send + Sync>;

/// Access settings of the IPFS daemon behind the proxy.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Daemon {
    /// The peer's own `Authorization` header for the daemon. It is sent for clients that the proxy
    /// has authenticated.
    pub secret: Option<HeaderValue>,
    /// The `api_token` of the embedded IPFS node, which the proxy then requires too. Empty if there
    /// is none.
    pub api_token: String,
    /// Whether the cluster's scoped tokens must not grant access to the IPFS daemon. Set for a peer
    /// in follower mode, which cannot change the pinset.
    pub is_private: bool,
    /// Returns whether the daemon is currently known to be the IPFS proxy of a lower cluster.
    pub is_cluster: Option<IsCluster>,
    /// The address at which the peer reaches its daemon. If the proxy's own address is the default,
    /// this daemon is asked about the intercepted commands.
    pub connector_multiaddress: Option<Multiaddr>,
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
    is_kubo_mode: bool,
    is_follower: bool,
    is_cluster: Option<IsCluster>,
    /// The daemon that gets the forwarded commands.
    daemon: Client,
    /// The daemon that is asked about the intercepted commands.
    consulted: Client,
    own_calls: OwnCalls,
    /// Calls `daemon`, if the peer uses another address for its daemon.
    other_address: Option<OwnCalls>,
    import_settings: ImportSettings,
    forward: ReverseProxy,
    verdicts: Verdicts,
    anonymous_upper: AnonymousUpper,
    node: String,
    /// Tasks that outlive their request, such as the tunnels of upgraded connections.
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl Proxy {
    /// Creates a proxy in front of the daemon named in `config`. Intercepted commands go to `api`.
    /// Relative paths in `config` are resolved against `base_dir`.
    pub fn new(
        config: &config::Proxy,
        base_dir: &Path,
        api: Arc<dyn ClusterApi>,
    ) -> Result<Self, Error> {
        Self::with_daemon(config, base_dir, api, &Daemon::default())
    }

    /// Like [`Proxy::new`], for a daemon that has its own access rules.
    pub fn with_daemon(
        config: &config::Proxy,
        base_dir: &Path,
        api: Arc<dyn ClusterApi>,
        rules: &Daemon,
    ) -> Result<Self, Error> {
        let tls = config
            .tls_paths(base_dir)
            .map(|(certificate, key)| tls::Server::load(&certificate, &key));
        let tls = tls.transpose().map_err(Error::Https)?;
        let guard = access_control::guard(config, rules, &api);

        let node = &config.node_multiaddress;
        let daemon = client_of(node, config.node_https)?;
        let consulted = match &rules.connector_multiaddress {
            Some(connector) if config.lacks_address_of(connector) => client_of(connector, false)?,
            _ => daemon.clone(),
        };

        let log_path = config.log_path(base_dir);
        let log =
            AccessLog::open(log_path.as_deref(), Facility::Proxy).map_err(|source| Error::Log {
                path: log_path.unwrap_or_default(),
                source,
            })?;

        let tasks = TaskTracker::new();
        let stop = CancellationToken::new();
        let prober = Prober::new(consulted.clone());
        let own_calls = OwnCalls::new(prober.clone(), rules.secret.clone());
        let other_address = other_address(config, rules, &daemon);
        let headers = DaemonHeaders::new(
            prober.clone(),
            &config.extract_headers_path,
            &config.extract_headers_extra,
            config.extract_headers_ttl.to_std(),
        )?;
        let shared = Arc::new(Shared {
            api,
            is_kubo_mode: config.is_kubo_mode(),
            is_follower: rules.is_private,
            is_cluster: rules.is_cluster.clone(),
            import_settings: ImportSettings::new(own_calls.clone()),
            own_calls,
            other_address,
            forward: ReverseProxy::new(daemon.clone(), tasks.clone(), stop.clone()),
            verdicts: Verdicts::new(prober, headers),
            anonymous_upper: AnonymousUpper::default(),
            daemon,
            consulted,
            node: node.to_string(),
            tasks,
            stop,
        });

        let dispatcher = Dispatcher::new(Arc::clone(&shared));
        let is_open = guard.is_open();
        let handler: Handler = Arc::new(move |request, peer| dispatcher.handle(request, peer));
        let handler = late_errors::layer(handler);
        let guarded = access_control::layer(handler, config, rules, guard, shared.api.admission());
        let handler = log.layer(guarded);

        let options = conn_options(config);
        Ok(Self {
            shared,
            handler,
            options,
            tls,
            is_open,
            layer: None,
        })
    }

    /// Probes the daemon until it is known whether it requires a secret. Without this call, if the
    /// daemon goes down before the first request, the proxy serves only the clients that it can
    /// authenticate itself. Then reads the daemon's `Import` settings, and warns if `add` does not
    /// follow them.
    pub async fn learn_daemon_rules(self) {
        self.shared.verdicts.get_first_verdict().await;
        self.shared
            .import_settings
            .learn(self.shared.is_kubo_mode)
            .await;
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

    /// Serves all `listeners` until `stop` is cancelled, then cancels the remaining background
    /// tasks and waits for them.
    pub async fn serve(self, listeners: Vec<Listener>, stop: CancellationToken) {
        let mut servers = JoinSet::new();
        for listener in listeners {
            info!(
                target: "ipfsproxy",
                routine = true,
                "IPFS Proxy: {} -> {}",
                listener.local_addr(),
                self.shared.node
            );
            if self.is_open && !listen::is_local(&listener.local_addr()) {
                warn!(
                    target: "ipfsproxy",
                    "{} needs no credentials, so everyone who can reach it controls the pinset \
                     and the IPFS daemon, unless the daemon asks for a secret: set \
                     api.ipfsproxy.authorizations, basic_auth_credentials or require_token",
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

/// Returns the calls to the proxy's daemon, unless the peer uses the same address.
fn other_address(config: &config::Proxy, rules: &Daemon, daemon: &Client) -> Option<OwnCalls> {
    let connector = rules.connector_multiaddress.as_ref()?;
    if *connector == config.node_multiaddress {
        return None;
    }

    // Somebody else's daemon may listen at the default address.
    let is_chosen = !config.lacks_address_of(connector);
    let secret = rules.secret.clone().filter(|_| is_chosen);
    Some(OwnCalls::new(Prober::new(daemon.clone()), secret))
}

/// Creates the client of the daemon at `address`.
fn client_of(address: &Multiaddr, uses_https: bool) -> Result<Client, Error> {
    let mut endpoint = listen::endpoint(address).map_err(|_| Error::Node(address.clone()))?;
    if uses_https {
        endpoint = endpoint.over(tls::Client::checking().map_err(Error::Https)?);
    }
    Ok(Client::new(endpoint))
}

/// Returns the limits of the clients' connections.
fn conn_options(config: &config::Proxy) -> ConnOptions {
    let mut options = ConnOptions {
        read_header_timeout: config.read_header_timeout.to_std(),
        read_timeout: config.read_timeout.to_std(),
        write_timeout: config.write_timeout.to_std(),
        idle_timeout: config.idle_timeout.to_std(),
        max_header_bytes: usize::try_from(config.max_header_bytes).unwrap_or(4096),
        large_bodies: true,
        ..ConnOptions::default()
    };

    if config.is_kubo_mode() {
        // Kubo cancels a command as soon as its client closes the connection, for example after
        // Ctrl-C.
        options.half_closed_grace = std::time::Duration::from_millis(100);
    }
    options
}

/// Merges the response headers. In rising precedence: the daemon's, the proxy's defaults, the
/// handler's.
fn with_headers(mut headers: HeaderMap, mut response: Response) -> Response {
    headers.insert(
        http::header::CONTENT_TYPE,
        http::HeaderValue::from_static("application/json"),
    );
    headers.insert(http::header::SERVER, http::HeaderValue::from_static(SERVER));

    let mut own = std::mem::take(response.headers_mut());
    // An upper cluster recognises the proxy by its `Server` header.
    own.remove(http::header::SERVER);
    if headers.contains_key(http::header::ACCESS_CONTROL_EXPOSE_HEADERS) {
        own.remove(http::header::ACCESS_CONTROL_EXPOSE_HEADERS);
    }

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
    cluster_http::respond::document(StatusCode::OK, document)
}
