//! Kubo's RPC, as a client.
//!
//! ```text
//!  pin  ls  block  repo  swarm  config      the calls, as the daemon names them
//!          └─────┬─────┘
//!             request      the rate limit (throttle), redirects, status → Error, limits, trailers
//!                │
//!         http::client     connections, kept idle between requests
//! ```
//!
//! - Requests are those of the reference byte for byte: names, order and spelling of headers, order of query
//!   parameters. That, and trailers, is why connections are hyper's own and not reqwest's: reqwest always adds
//!   an `Accept` line, and its body stream drops the trailer in which Kubo reports a late failure.
//! - The room spawns nothing. A request lives in the future of its caller; dropping that aborts it.
//! - Nothing is retried here; the tracker does that. The only exception is a request that was never sent because
//!   an idle connection had been closed.
//! - Whatever the daemon sends is bounded: heads, error texts, documents of a stream, whole replies.
//! - A failure after the first byte of output, in the trailer or as an error line, is a failure of the call.

mod block;
mod config;
mod hold;
mod http_proxy;
mod inflate;
mod json;
mod keeper;
mod local;
mod ls;
mod pin;
mod repo;
mod request;
mod swarm;
mod throttle;
mod traced;
mod upload;
mod verify;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_compat::config::{ApiAuth, IpfsHttp, read_text};
use cluster_compat::http::dial::{Endpoint, endpoint};
use cluster_compat::types::{TrackerStatus, parse_multiaddr};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub use self::hold::Hold;
use self::http_proxy::HttpProxy;
use self::keeper::Keepers;
pub use self::keeper::{AwaitedPins, DueKeeper, Kept, keeper_rows};
pub use self::local::LocalContent;
use self::local::LookupBreaker;
pub use self::pin::Progress;
use self::request::{Daemon, Limit};
pub use self::verify::Verified;

/// Pause between two tries while the daemon is not there yet.
const READY_PAUSE: Duration = Duration::from_secs(1);

/// Tries between two warnings while the daemon is not there yet.
const TRIES_PER_WARNING: u64 = 10;

/// Why a call to the daemon failed. The text is the reference's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The daemon answered with an error document, or reported a failure after its first output (status 200).
    #[error("IPFS error ({path}). Code: {status}. Message: {message}")]
    Daemon {
        /// The request: everything after `/api/v0/`.
        path: String,
        /// The HTTP status.
        status: u16,
        /// The daemon's message.
        message: String,
    },
    /// Something answered, but not as a daemon does.
    #[error("IPFS request failed (is it running?) ({path}). Code {status}: {body}")]
    Refused {
        /// The request: everything after `/api/v0/`.
        path: String,
        /// The HTTP status.
        status: u16,
        /// The body as it came.
        body: String,
    },
    /// There was no response.
    #[error("{method} \"{url}\": {cause}")]
    Unreachable {
        /// `Post`, or `Get` after a redirect.
        method: &'static str,
        /// The request.
        url: String,
        /// Go's message for what happened.
        cause: String,
    },
    /// The call took too long, or its pin stalled, while it waited for its turn or read the reply.
    #[error("{0}")]
    Limit(#[from] Cause),
    /// The reply could not be read or makes no sense.
    #[error("{0}")]
    Reply(String),
    /// `unpin_disable` is set.
    #[error("ipfs unpinning is disallowed by configuration on this peer")]
    UnpinDisabled,
    /// A block stream ended before its first block.
    #[error("BlockStream: no blocks to peek in blocks channel")]
    NoBlocks,
    /// The argument was wrong; no request was sent.
    #[error("{0}")]
    Argument(String),
    /// What is about to be pinned could not be written down.
    #[error("noting a pin of the daemon: {0}")]
    Journal(String),
}

impl Error {
    /// Whether a pin was ended because it made no progress.
    pub fn is_stall(&self) -> bool {
        self.was_ended_by(Cause::Canceled)
    }

    /// Whether a call was ended because it took too long.
    pub fn is_late(&self) -> bool {
        self.was_ended_by(Cause::DeadlineExceeded)
    }

    fn was_ended_by(&self, limit: Cause) -> bool {
        match self {
            Self::Limit(cause) => *cause == limit,
            Self::Unreachable { cause, .. } => *cause == limit.to_string(),
            _ => false,
        }
    }
}

/// Why a call was ended from our side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// Its time was over.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
    /// A pin made no progress.
    #[error("context canceled")]
    Canceled,
}

/// How the daemon holds a CID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IpfsPinStatus {
    /// It sent something unknown.
    Bug,
    /// It could not be queried.
    Error,
    /// The block alone.
    Direct,
    /// The whole DAG.
    Recursive,
    /// As part of another DAG.
    Indirect,
    /// Not at all.
    Unpinned,
    /// The daemon is another cluster, which has accepted the pin and is this far with it.
    Below(TrackerStatus),
}

impl IpfsPinStatus {
    /// Reads the type in a line of `pin/ls`.
    pub fn parse(text: &str) -> Self {
        match text {
            "direct" => Self::Direct,
            _ if text.starts_with("recursive") => Self::Recursive,
            // the line goes on: `indirect through <cid>`
            _ if text.starts_with("indirect") => Self::Indirect,
            _ => Self::Bug,
        }
    }

    /// Whether this is what a pin of this depth asks for. A cluster that failed to pin is queried again.
    pub fn is_pinned(self, depth: i64) -> bool {
        match (self, depth) {
            (Self::Below(status), _) => status != TrackerStatus::PIN_ERROR,
            (status, 0) => status == Self::Direct,
            (status, _) => status == Self::Recursive,
        }
    }

    /// The status of an item in the pinset whose CID is held this way.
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

/// What a client needs to know, once read from the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Multiaddress of the daemon's RPC, `/unix/<path>` for a socket.
    pub node_multiaddress: String,
    /// Limit of every short request. Zero: all of them fail at once.
    pub ipfs_request_timeout: Duration,
    /// Longest silence from the daemon while pinning; pins themselves may take hours. Zero: none.
    pub pin_timeout: Duration,
    /// Limit of `pin/rm`. Zero: all of them fail at once.
    pub unpin_timeout: Duration,
    /// Limit of `repo/gc`. Zero: all of them fail at once.
    pub repogc_timeout: Duration,
    /// Events between two informer triggers. Zero: never.
    pub informer_trigger_interval: u64,
    /// Refuse to unpin.
    pub unpin_disable: bool,
    /// The `Authorization` that the daemon wants.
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

/// A client of one daemon. Clones share connections, rate limit and counters.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

struct Inner {
    options: Options,
    daemon: Arc<Daemon>,
    /// Events since the last trigger.
    events: AtomicU64,
    keepers: Keepers,
    lookup_breaker: LookupBreaker,
    /// Notified while a request waits for the daemon's GC lock.
    lock_contention: Notify,
    trigger: Arc<Notify>,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("options", &self.inner.options).finish_non_exhaustive()
    }
}

impl Client {
    /// A client as configured; no request is sent yet.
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

    /// A client with these options; no request is sent yet.
    pub fn with_options(options: Options) -> Result<Self, Error> {
        let address = &options.node_multiaddress;
        let address = endpoint(&parse_multiaddr(address).map_err(Error::Argument)?)
            .map_err(|_| Error::Argument(format!("{address} is not an address that can be dialled")))?;
        let proxy = HttpProxy::of(&address, http_proxy::process);
        Self::reached(address, proxy, options)
    }

    fn reached(address: Endpoint, proxy: Option<HttpProxy>, options: Options) -> Result<Self, Error> {
        let daemon = Arc::new(Daemon::new(address, proxy, &options.api_auth)?);
        let (events, keepers) = (AtomicU64::new(0), Keepers::default());
        let inner = Inner {
            options,
            daemon,
            events,
            keepers,
            lookup_breaker: LookupBreaker::default(),
            lock_contention: Notify::new(),
            trigger: Arc::new(Notify::new()),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// The `Authorization` header of this client's requests.
    pub fn authorization(&self) -> Option<http::HeaderValue> {
        self.inner.daemon.authorization.clone()
    }

    /// Waits until the daemon answers with its id, or until `stop`; answers whether it did.
    pub async fn wait_ready(&self, stop: &CancellationToken) -> bool {
        let mut n_tries: u64 = 0;
        loop {
            let answer = tokio::select! {
                biased;
                () = stop.cancelled() => return false,
                answer = self.id() => answer,
            };
            if answer.is_ok() {
                return true;
            }
            n_tries += 1;
            if n_tries.is_multiple_of(TRIES_PER_WARNING) {
                warn!(target: "ipfshttp", "ipfs does not seem to be available after {n_tries} retries");
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return false,
                () = tokio::time::sleep(READY_PAUSE) => {}
            }
        }
    }

    /// Notified at every n-th event (a pin starts or ends, a block stream or a collection ends); then the
    /// informers' metrics are worth publishing. One waiter.
    pub fn informer_trigger(&self) -> Arc<Notify> {
        Arc::clone(&self.inner.trigger)
    }

    /// Longest silence of a pin; zero is no limit.
    pub fn pin_timeout(&self) -> Duration {
        self.inner.options.pin_timeout
    }

    /// Whether another cluster's proxy answers in place of a daemon, as far as its lists of pins have shown.
    pub fn is_cluster(&self) -> bool {
        self.inner.daemon.is_cluster.load(Ordering::Relaxed)
    }

    fn count_event(&self) {
        let interval = self.inner.options.informer_trigger_interval;
        if interval > 0 && self.inner.events.fetch_add(1, Ordering::Relaxed) + 1 >= interval {
            self.inner.events.store(0, Ordering::Relaxed);
            self.inner.trigger.notify_one();
        }
    }

    /// Counts an event when it is dropped, however its scope ends.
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
