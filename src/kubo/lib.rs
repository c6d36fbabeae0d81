//! A client of Kubo's RPC API.
//!
//! ```text
//!  pin  ls  block  repo  swarm  resolve     one module per group of Kubo commands
//!          └─────┬─────┘
//!             request      rate limiting (throttle), redirects, errors, deadlines, trailers
//!                │
//!         http::client     the connection pool
//! ```
//!
//! - Requests match those of the Go implementation byte for byte, including the spelling and order
//!   of headers and the order of query parameters. The client uses hyper directly, because reqwest
//!   always adds an `Accept` header and drops the trailer in which Kubo reports a late failure.
//! - This crate spawns no tasks. A request runs in its caller's future, and dropping the future
//!   aborts the request.
//! - Failed requests are not retried here; the tracker does that. The only exception is a request
//!   that was never sent because its pooled connection had been closed.
//! - Everything that the daemon sends has a size limit: headers, error texts, streamed documents
//!   and whole responses.
//! - A failure that the daemon reports after its first output, in a trailer or an error line, fails
//!   the call.
//!
//! The modules `gc_lock` and `temp_pin` protect newly added blocks from garbage collection, and
//! `durability` protects them from a power cut.

mod batch_walk;
mod bitswap;
mod block;
mod block_storage;
mod burst;
mod collection_wait;
mod command;
mod connection;
mod connection_fault;
mod content;
mod durability;
mod empty_block;
mod frontier;
mod gc_lock;
mod hashing;
mod http_proxy;
mod in_process;
mod json;
mod leaf_batches;
mod local;
mod lower;
mod ls;
mod measure;
mod names;
mod no_response;
mod pin;
mod probe;
mod reply;
mod repo;
mod repo_verify;
mod request;
mod resolve;
mod swarm;
mod temp_pin;
mod throttle;
mod traced;
mod upload;
mod verify;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use cluster_config::{ApiAuth, IpfsHttp, read_text};
use cluster_http::dial::{Endpoint, endpoint};
use cluster_types::{PeerId, TrackerStatus, parse_multiaddr};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::batch_walk::{BatchWalk, WalkError};
pub use self::bitswap::{Downloads, Traffic};
pub use self::command::Output;
pub use self::connection::ConnectionState;
pub use self::connection_fault::ConnectionFault;
use self::durability::Durability;
pub use self::durability::{Disconnection, Synced, is_inline_leaf};
pub use self::frontier::Frontier;
pub use self::gc_lock::GcLock;
pub use self::hashing::AnyCid;
pub use self::http_proxy::UnusableProxy;
use self::http_proxy::{HttpProxy, ProxyChoice};
pub use self::in_process::{InProcessBody, InProcessDaemon};
pub use self::local::LocalContent;
use self::local::LookupBreaker;
pub use self::ls::PinState;
pub use self::measure::DagSize;
pub use self::no_response::{BadRedirect, NoResponse};
pub use self::pin::{PIN_UNCONFIRMED, Progress, origins_to_try};
pub use self::probe::Probed;
pub use self::repo_verify::CorruptBlocks;
use self::request::{Daemon, Limit};
pub use self::swarm::Route;
use self::temp_pin::TempPins;
pub use self::temp_pin::{AwaitedPins, DueTempPin, TempPinGuard, temp_pin_rows};
pub use self::verify::{Verified, means_absence, means_corruption, means_denial, means_overload};

/// Delay between connection attempts while waiting for the daemon to start.
const READY_PAUSE: Duration = Duration::from_secs(1);

/// Number of failed attempts between two warnings while waiting for the daemon to start.
const TRIES_PER_WARNING: u64 = 10;

/// Formats a daemon's error as Go does, except that a lack of space is not shown beside the status
/// of success.
fn daemon_error_text(path: &str, status: u16, message: &str) -> String {
    if status == 200 && cluster_types::api::is_no_space(message) {
        format!("IPFS error ({path}). Message: {message}")
    } else {
        format!("IPFS error ({path}). Code: {status}. Message: {message}")
    }
}

/// The error of a call to the daemon. The messages match the Go implementation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The daemon returned a JSON error, or reported a failure after its first output (with status
    /// 200).
    #[error("{}", daemon_error_text(path, *status, message))]
    Daemon {
        /// The request path and query after `/api/v0/`.
        path: String,
        /// The HTTP status code.
        status: u16,
        /// The daemon's error message.
        message: String,
    },
    /// The server returned an error status with a body that is not one of Kubo's JSON errors.
    #[error("IPFS request failed (is it running?) ({path}). Code {status}: {body}")]
    Refused {
        /// The request path and query after `/api/v0/`.
        path: String,
        /// The HTTP status code.
        status: u16,
        /// The response body, unparsed.
        body: String,
    },
    /// The request got no response.
    #[error("{method} \"{url}\": {cause}")]
    Unreachable {
        /// `Post`, or `Get` after a redirect.
        method: &'static str,
        /// The URL of the request.
        url: String,
        /// The cause of the failure.
        cause: NoResponse,
    },
    /// The call timed out or stalled while it waited for the rate limiter or read the response.
    #[error("{0}")]
    Limit(#[from] Cause),
    /// The response could not be read or is malformed.
    #[error("{0}")]
    Reply(String),
    /// The daemon has not begun to pin local blocks in time.
    #[error("the IPFS daemon cannot pin while it collects garbage or waits to; try again later")]
    Busy,
    /// The unpin was refused because `unpin_disable` is set.
    #[error("ipfs unpinning is disallowed by configuration on this peer")]
    UnpinDisabled,
    /// A `block/put` upload was given no blocks.
    #[error("BlockStream: no blocks to peek in blocks channel")]
    NoBlocks,
    /// An argument or configuration value is invalid.
    #[error("{0}")]
    Argument(String),
    /// A temporary pin, or the owner of a pin, could not be recorded in the database.
    #[error("noting a pin of the daemon: {0}")]
    Journal(String),
}

impl Error {
    /// Creates an [`Error::Reply`].
    pub fn reply(cause: impl fmt::Display) -> Self {
        Self::Reply(cause.to_string())
    }

    /// Returns whether the daemon has not begun to pin local blocks, as during a collection.
    pub const fn is_busy(&self) -> bool {
        matches!(self, Self::Busy)
    }

    /// Returns whether a pin was aborted because it made no progress.
    pub fn is_stall(&self) -> bool {
        self.abort_cause() == Some(Cause::Canceled)
    }

    /// Returns whether a call was aborted because its deadline passed.
    pub fn is_late(&self) -> bool {
        self.abort_cause() == Some(Cause::DeadlineExceeded)
    }

    /// Returns why the client aborted the call, if it did.
    fn abort_cause(&self) -> Option<Cause> {
        match self {
            // An abort before the response is `Unreachable`, because Go then prints the URL.
            Self::Limit(cause)
            | Self::Unreachable {
                cause: NoResponse::Aborted(cause),
                ..
            } => Some(*cause),
            _ => None,
        }
    }
}

/// The reason why the client aborted a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The deadline of the call passed.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// A pin made no progress for `pin_timeout`.
    #[error("context canceled")]
    Canceled,
}

/// The pin status of a CID in the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IpfsPinStatus {
    /// The daemon reported an unknown pin type.
    Bug,
    /// The daemon could not be queried.
    Error,
    /// The daemon has a direct pin, which covers only the root block.
    Direct,
    /// The daemon has a recursive pin, which covers the whole DAG.
    Recursive,
    /// The block is pinned as part of another DAG.
    Indirect,
    /// The CID is not pinned.
    Unpinned,
    /// The daemon is the IPFS proxy of a nested cluster, which has accepted the pin and reports
    /// this status for it.
    Below(TrackerStatus),
}

impl IpfsPinStatus {
    /// Parses the `Type` field of a `pin/ls` line.
    pub fn parse(text: &str) -> Self {
        match text {
            "direct" => Self::Direct,
            _ if text.starts_with("recursive") => Self::Recursive,
            // Kubo reports an indirect pin as `indirect through <cid>`, so only the prefix is
            // compared.
            _ if text.starts_with("indirect") => Self::Indirect,
            _ => Self::Bug,
        }
    }

    /// Returns whether this status counts as pinned for a pin of the given depth. If the daemon is
    /// the IPFS proxy of another cluster, every status that it reports counts, except `pin_error`.
    pub fn is_pinned(self, depth: i64) -> bool {
        match (self, depth) {
            (Self::Below(status), _) => status != TrackerStatus::PIN_ERROR,
            (status, 0) => status == Self::Direct,
            (status, _) => status == Self::Recursive,
        }
    }

    /// Converts the daemon's status of a CID to the tracker status of its cluster pin.
    pub fn to_tracker_status(self) -> TrackerStatus {
        match self {
            Self::Direct | Self::Recursive => TrackerStatus::PINNED,
            Self::Indirect | Self::Unpinned => TrackerStatus::UNPINNED,
            Self::Bug => TrackerStatus::UNDEFINED,
            Self::Error => TrackerStatus::CLUSTER_ERROR,
            Self::Below(status) => status,
        }
    }
}

/// The settings of a [`Client`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Multiaddress of the daemon's RPC API, or `/unix/<path>` for a Unix socket.
    pub node_multiaddress: String,
    /// Timeout of short requests. If it is zero, they all fail immediately.
    pub ipfs_request_timeout: Duration,
    /// How long a pin may make no progress; the whole pin may take hours. Zero disables the
    /// timeout.
    pub pin_timeout: Duration,
    /// Timeout of `pin/rm`. If it is zero, every unpin fails immediately.
    pub unpin_timeout: Duration,
    /// Timeout of `repo/gc`. If it is zero, every garbage collection fails immediately.
    pub repogc_timeout: Duration,
    /// Number of daemon events (such as the start or end of a pin) after which
    /// [`Client::informer_trigger`] asks for fresh metrics. Zero disables the trigger.
    pub informer_trigger_interval: u64,
    /// Whether the client refuses to unpin.
    pub unpin_disable: bool,
    /// The credentials for the daemon's `Authorization` header.
    pub api_auth: ApiAuth,
}

impl From<&IpfsHttp> for Options {
    fn from(config: &IpfsHttp) -> Self {
        Self {
            node_multiaddress: config.node_multiaddress.to_string(),
            ipfs_request_timeout: config.ipfs_request_timeout.to_std(),
            pin_timeout: config.pin_timeout.to_std(),
            unpin_timeout: config.unpin_timeout.to_std(),
            repogc_timeout: config.repogc_timeout.to_std(),
            informer_trigger_interval: u64::try_from(config.informer_trigger_interval).unwrap_or(0),
            unpin_disable: config.unpin_disable,
            api_auth: config.api_auth.clone(),
        }
    }
}

/// A client of one IPFS daemon. Clones share the connections, the rate limiter and the counters.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    options: Options,
    daemon: Arc<Daemon>,
    /// Number of daemon events (such as the start or end of a pin) since fresh metrics were last
    /// requested.
    events: AtomicU64,
    /// Whether the daemon is the embedded IPFS node, which checks each block that it reads.
    is_embedded: AtomicBool,
    /// Unset unless the daemon is the embedded node.
    reclaimable: std::sync::OnceLock<repo::Reclaimable>,
    /// Whether it has been logged that the daemon does not let its blocks be checked.
    has_refused_check: AtomicBool,
    /// Whether the last write probe has met a full disk.
    is_disk_full: AtomicBool,
    /// Number of uploads of blocks that the daemon has ended with an error.
    n_failed_uploads: AtomicU64,
    temp_pins: TempPins,
    durability: Durability,
    burst: burst::Burst,
    fetched: content::FetchedBytes,
    lookup_breaker: LookupBreaker,
    go_cluster: lower::GoCluster,
    /// Notified while a request waits for the daemon's GC lock.
    lock_contention: Notify,
    n_collection_waiters: AtomicUsize,
    trigger: Arc<Notify>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("options", &self.inner.options)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Creates a client from the `ipfshttp` configuration section, without contacting the daemon.
    pub fn new(config: &IpfsHttp) -> Result<Self, Error> {
        let mut options = Options::from(config);
        let file = &config.api_auth_file;
        if !file.as_os_str().is_empty() {
            let text = read_text(file).map_err(|cause| {
                Error::Argument(format!("ipfshttp.api_auth_file: cannot read it: {cause}"))
            })?;
            options.api_auth = ApiAuth::new(text);
        }

        Self::with_options(options)
    }

    /// Creates a client with the given options, without contacting the daemon.
    pub fn with_options(options: Options) -> Result<Self, Error> {
        let address = &options.node_multiaddress;
        let parsed =
            parse_multiaddr(address).map_err(|cause| Error::Argument(cause.to_string()))?;
        let address = endpoint(&parsed).map_err(|_| {
            Error::Argument(format!("{address} is not an address that can be dialled"))
        })?;

        let proxy = HttpProxy::of(&address, http_proxy::process);
        Self::with_endpoint(address, proxy, options)
    }

    fn with_endpoint(
        address: Endpoint,
        proxy: ProxyChoice,
        options: Options,
    ) -> Result<Self, Error> {
        let durability = Durability::new(proxy.is_none().then(|| address.clone()));
        let daemon = Arc::new(Daemon::new(address, proxy, &options.api_auth)?);

        let inner = Inner {
            options,
            daemon,
            events: AtomicU64::new(0),
            is_embedded: AtomicBool::new(false),
            reclaimable: std::sync::OnceLock::new(),
            has_refused_check: AtomicBool::new(false),
            is_disk_full: AtomicBool::new(false),
            n_failed_uploads: AtomicU64::new(0),
            temp_pins: TempPins::default(),
            durability,
            burst: burst::Burst::default(),
            go_cluster: lower::GoCluster::default(),
            lookup_breaker: LookupBreaker::default(),
            fetched: content::FetchedBytes::default(),
            lock_contention: Notify::new(),
            n_collection_waiters: AtomicUsize::new(0),
            trigger: Arc::new(Notify::new()),
        };
        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// The `Authorization` header of this client's requests.
    pub fn authorization(&self) -> Option<http::HeaderValue> {
        self.inner.daemon.authorization.clone()
    }

    /// Sets the ID with which this peer identifies itself if its daemon is the IPFS proxy of
    /// another cluster.
    pub fn identify_as(&self, peer: PeerId) {
        if let Ok(identity) = http::HeaderValue::try_from(peer.to_string()) {
            let _ = self.inner.daemon.identity.set(identity);
        }
    }

    /// Sets the key by which the embedded IPFS node recognises the requests of its peer.
    pub fn set_peer_key(&self, key: &str) {
        if let Ok(key) = http::HeaderValue::try_from(key) {
            let _ = self.inner.daemon.peer_key.set(key);
        }
    }

    /// Polls the daemon's `id` command until it succeeds. Returns false if `stop` is cancelled
    /// first.
    pub async fn wait_ready(&self, stop: &CancellationToken) -> bool {
        let mut n_tries: u64 = 0;
        loop {
            let response = tokio::select! {
                biased;
                () = stop.cancelled() => return false,
                response = self.id() => response,
            };
            if response.is_ok() {
                return true;
            }

            n_tries += 1;
            if n_tries.is_multiple_of(TRIES_PER_WARNING) {
                warn!(
                    target: "ipfshttp",
                    "ipfs does not seem to be available after {n_tries} retries"
                );
            }

            tokio::select! {
                biased;
                () = stop.cancelled() => return false,
                () = tokio::time::sleep(READY_PAUSE) => {}
            }
        }
    }

    /// Returns the signal for publishing fresh informer metrics. It wakes one waiter after every
    /// `informer_trigger_interval` events. An event is the start or end of a pin, or the end of a
    /// block stream or a garbage collection.
    pub fn informer_trigger(&self) -> Arc<Notify> {
        Arc::clone(&self.inner.trigger)
    }

    /// Returns how long a pin may make no progress. Zero means no limit.
    pub fn pin_timeout(&self) -> Duration {
        self.inner.options.pin_timeout
    }

    /// Returns whether the daemon is the IPFS proxy of a nested cluster, according to the last
    /// `pin/ls` response.
    pub fn is_cluster(&self) -> bool {
        self.inner.daemon.kind().is_cluster
    }

    /// Records that the daemon is the embedded IPFS node.
    pub fn set_embedded(&self) {
        self.inner.is_embedded.store(true, Ordering::Relaxed);
    }

    /// Returns whether the daemon is the embedded IPFS node.
    pub fn is_embedded(&self) -> bool {
        self.inner.is_embedded.load(Ordering::Relaxed)
    }

    fn count_event(&self) {
        let interval = self.inner.options.informer_trigger_interval;
        if interval == 0 {
            return;
        }

        let n_events = self.inner.events.fetch_add(1, Ordering::Relaxed) + 1;
        if n_events >= interval {
            self.inner.events.store(0, Ordering::Relaxed);
            self.inner.trigger.notify_one();
        }
    }

    /// Returns a guard that, when dropped, counts one event towards the next early publication of
    /// metrics.
    fn event_at_end(&self) -> EventAtEnd<'_> {
        EventAtEnd(self)
    }

    fn request_limit(&self) -> Limit {
        Limit::after(self.inner.options.ipfs_request_timeout)
    }
}

struct EventAtEnd<'a>(&'a Client);

impl Drop for EventAtEnd<'_> {
    fn drop(&mut self) {
        self.0.count_event();
    }
}

#[cfg(test)]
mod tests;
