//! Builds a peer and its servers, runs them, and shuts them down in order.
//!
//! ```text
//!   run ─► build: takeover ► node ► swarm ► store ► listeners ► IPFS client ► consensus ► tracker ► cluster ► APIs
//!       ─► wait:  readiness (systemd), signals, panics
//!       ─► stop:  APIs first and node last, so that acknowledged writes reach the disk
//! ```
//!
//! - The first signal starts a graceful shutdown, and the third exits the process immediately (see
//!   [`signals`]).
//! - A panic in any of the peer's tasks stops the peer, because a partly working peer is worse than
//!   a stopped one.
//! - A database that can no longer write also stops the peer. The peer then keeps its state and its
//!   membership.

mod addresses;
mod apis;
mod build;
mod carry_over;
mod consensus;
mod data;
pub(crate) mod database_marker;
pub mod demo;
mod embedded;
pub(crate) mod exposure;
pub(crate) mod judgement;
pub mod lock;
mod members_file;
mod metrics;
mod names;
pub(crate) mod observe_http;
mod peerstore;
pub(crate) mod salvage;
pub(crate) mod service_json;
mod shares;

pub mod notify;
pub mod offline;
mod ports;
mod privacy;
mod process;
mod settings;
pub mod signals;
mod stop;
pub(crate) mod takeover;
mod tunnel;

use std::path::PathBuf;
use std::sync::Arc;

use cluster_compat::api::ClusterApi;
use cluster_compat::config::{Config, Identity};
use cluster_compat::types::Multiaddr;
use node::{Node, NodeArgs, NodeOptions};
use peer::End;
use tracing::error;

pub(crate) use self::data::path as database_path;
pub(crate) use self::ports::check as check_ports;

/// The file in the configuration directory in which `adopt` lists Kubo's pins for `pin import`.
pub(crate) const ADOPTED_PINS: &str = "kubo-pins.json";

/// The reason why a peer failed to start or stopped with an error.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A named step, usually of the peer's startup, failed. The step names match the Go
    /// implementation.
    #[error("error {step}: {cause}")]
    Step {
        /// The failed operation, such as `opening datastore` or `creating REST API component`.
        step: &'static str,
        /// The underlying error message.
        cause: String,
    },
    /// The consensus component did not become ready in time.
    #[error("error running cluster: the consensus was not ready in time")]
    NotReady,
    /// One of the peer's tasks panicked.
    #[error("error running cluster: {0} panicked; the log has the location. Please report this")]
    Panicked(String),
}

impl Error {
    /// Returns a function that wraps an error in [`Error::Step`], for use with `map_err`.
    pub(crate) fn step<E: std::fmt::Display>(step: &'static str) -> impl Fn(E) -> Self {
        move |cause| Self::Step {
            step,
            cause: cause.to_string(),
        }
    }
}

/// Arguments for starting a peer.
pub struct RunArgs {
    /// The loaded and validated configuration.
    pub config: Config,
    /// The peer's id and private key.
    pub identity: Identity,
    /// The configuration and data directory.
    pub folder: PathBuf,
    /// Addresses of the peers to join at startup.
    pub bootstrap: Vec<Multiaddr>,
    /// Whether to leave the cluster at shutdown even if `leave_on_shutdown` is off.
    pub leave: bool,
    /// If true, the bootstrap peers are not added to the trusted peers.
    pub no_trust: bool,
    /// Whether to start with an empty pinset even if the directory holds a Go peer's data.
    pub start_empty: bool,
    /// Whether to run the embedded IPFS node even if the configuration has no section for it. The
    /// defaults then apply.
    pub embedded: bool,
    /// Whether `ipfs-cluster-follow` runs this peer. Other peers then cannot start garbage
    /// collection on its IPFS daemon. Go: `runCmd`.
    pub follows: bool,
}

impl RunArgs {
    /// Returns whether the command line, the configuration or the peerstore file names another
    /// peer.
    fn knows_peers(&self) -> bool {
        !self.bootstrap.is_empty() || offline::knows_peers(&self.config)
    }
}

/// How a peer ended without an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    /// A signal arrived before startup had finished.
    BeforeStart,
    /// The peer ran and then shut down gracefully.
    Stopped,
}

/// Raises the open-file limit to its hard maximum, as Go programs do, and limits each HTTP listener
/// to a quarter of it. This keeps clients from using up the descriptors needed for the IPFS daemon,
/// the database and other peers.
pub(crate) fn allow_open_files() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    // On macOS the hard limit is usually infinite, but a soft limit above `OPEN_MAX` may be
    // rejected.
    let system_limit = if cfg!(target_os = "macos") {
        10_240
    } else {
        u64::MAX
    };
    let highest = limit.maximum.unwrap_or(u64::MAX).min(system_limit);
    if limit.current.is_some_and(|current| current < highest) {
        limit.current = Some(highest);
        if let Err(cause) = setrlimit(Resource::Nofile, limit) {
            tracing::warn!(target: "service", "cannot raise the limit on open files: {cause}");
        }
    }

    let n_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let n_connections = (n_files / 4).clamp(MIN_CLIENTS, MAX_CLIENTS);
    cluster_compat::http::conn::limit_connections(
        usize::try_from(n_connections).unwrap_or(usize::MAX),
    );
}

/// Lower bound of the connection limit per listener.
const MIN_CLIENTS: u64 = 64;
/// Upper bound of the connection limit per listener. In a measurement with 4,000 connections, each
/// idle connection that had served one request used 23 KB.
const MAX_CLIENTS: u64 = 16_384;

/// Waits until a database of this process is damaged or can no longer write, and returns the error.
async fn database_failure() -> Error {
    let cause = store::fatal::failure().await;
    error!(target: "service", "stopping: {cause}");
    Error::step("using the database")(cause)
}

/// Runs an IPFS node without a cluster peer, until a signal or a shutdown request on its RPC API
/// stops it.
pub(crate) async fn run_node(
    args: NodeArgs,
    options: NodeOptions,
    announce: impl FnOnce(&Node),
) -> Result<(), Error> {
    allow_open_files();
    let mut signals = signals::Signals::listen().map_err(Error::step("listening for signals"))?;

    let node = Node::start(args, options)
        .await
        .map_err(Error::step("starting the IPFS node"))?;
    announce(&node);
    if let Err(cause) = notify::ready("The IPFS node is ready") {
        tracing::warn!(target: "service", "notifying systemd: {cause}");
    }

    let outcome = tokio::select! {
        biased;
        () = signals.first() => Ok(()),
        () = node.asked_to_stop() => Ok(()),
        failure = database_failure() => Err(failure),
        name = node.panicked() => {
            error!(target: "service", "{name} panicked: stopping the node");
            Err(Error::Panicked(name))
        }
    };

    tokio::select! {
        () = node.stop() => outcome,
        () = signals.escalate() => outcome,
    }
}

/// A function that is called after the log of the startup, with the URL of the web UI, if any.
pub(crate) type OnReady<'a> = &'a (dyn Fn(Option<&str>) + Sync);

/// Runs a peer until a signal stops it.
pub async fn run(args: RunArgs) -> Result<Ended, Error> {
    run_announcing(args, &|_| ()).await
}

/// Like [`run`], and calls `on_ready` when the peer is ready.
pub(crate) async fn run_announcing(args: RunArgs, on_ready: OnReady<'_>) -> Result<Ended, Error> {
    let signals = signals::Signals::listen().map_err(Error::step("listening for signals"))?;
    supervise(args, signals, |_| std::future::pending(), on_ready).await
}

/// Like [`run`], with signal handlers that the caller has already installed.
pub async fn run_until(args: RunArgs, signals: signals::Signals) -> Result<Ended, Error> {
    run_beside(args, signals, |_| std::future::pending()).await
}

/// Runs a peer and, concurrently, the future that `foreground` builds from the peer's API. Stops
/// the peer when a signal arrives or that future completes.
pub async fn run_beside<F: Future<Output = ()>>(
    args: RunArgs,
    signals: signals::Signals,
    foreground: impl FnOnce(Arc<dyn ClusterApi>) -> F,
) -> Result<Ended, Error> {
    supervise(args, signals, foreground, &|_| ()).await
}

/// Builds a peer, waits for a reason to stop it, and stops it.
async fn supervise<F: Future<Output = ()>>(
    args: RunArgs,
    mut signals: signals::Signals,
    foreground: impl FnOnce(Arc<dyn ClusterApi>) -> F,
    on_ready: OnReady<'_>,
) -> Result<Ended, Error> {
    tracing::info!(target: "service", "Starting {}", cluster_compat::build());
    allow_open_files();

    let mut running = tokio::select! {
        biased;
        () = signals.first() => return Ok(Ended::BeforeStart),
        running = build::build(args) => running?,
    };

    let outcome = tokio::select! {
        biased;
        () = signals.first() => Ok(Ended::Stopped),
        failure = database_failure() => {
            running.leaves = false;
            Err(failure)
        }
        name = running.panicked() => {
            error!(target: "service", "{name} panicked: stopping the peer");
            Err(Error::Panicked(name))
        }
        reason = running.supervise_raft() => Err(Error::step("running cluster")(reason)),
        end = running.cluster.ended() => match end {
            End::Removed => Ok(Ended::Stopped),
            End::NotReady => Err(Error::NotReady),
        },
        () = foreground(Arc::new(running.cluster.clone())) => Ok(Ended::Stopped),
        () = running.announce_and_wait(on_ready) => Ok(Ended::Stopped),
    };

    tokio::select! {
        () = running.stop() => outcome,
        () = signals.escalate() => outcome,
    }
}
