//! The REST API client, which `ipfs-cluster-ctl` and the shell use too. Start with [`RestClient`].
//!
//! ```text
//! methods (ClusterApi) ──► calls (paths, queries, types) ──► request (one exchange, failover) ──► transport
//!                                         upload ──► multipart body
//! ```
//!
//! - Requests that follow each other closely share a connection. A response that is dropped before
//!   its end closes the connection.
//! - Endpoints are tried in order, once each. The client fails over only if it got no HTTP
//!   response; any response, even a 5xx, is final.
//! - A failure without a response has [`Error::code`] 0 and a message in Go's format,
//!   `Get "<url>": <cause>`.
//! - A Rust peer names the [`Code`](cluster_api::Code) of a refusal in a header, so that the body
//!   stays Go's. Without that header, the code is derived from the status and the message.
//! - Long responses are streamed. An error that occurs mid-stream arrives in the `X-Stream-Error`
//!   trailer.

mod add;
mod calls;
mod content;
mod dry_run;
mod error;
mod file_info;
#[cfg(feature = "in-process")]
mod local;
mod methods;
mod names;
mod path;
mod removed;
mod replicas;
mod request;
mod restore;
mod shares;
#[cfg(test)]
mod tests;
mod transport;
mod tree;
mod upload;
mod url;
mod usage;
mod wait;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use cluster_http::tls;
use cluster_types::{Multiaddr, Omissions};
use http::HeaderValue;
use parking_lot::Mutex;

pub use self::dry_run::Rehearsal;
pub use self::error::{Error, ErrorKind, SetupError, TransportFailure};
pub use self::methods::status_filter;
pub use self::path::parse_path;
pub use self::transport::Dialer;
use self::transport::{Endpoint, Transports};
pub use self::url::{ApiUrl, UrlError, without_credentials};
pub use self::wait::{Wait, WaitError};

/// The result of a [`RestClient`] call.
pub type Result<T> = std::result::Result<T, Error>;

/// A streamed response. An error is always the last item.
pub type Items<T> = futures::stream::BoxStream<'static, Result<T>>;

/// Connection settings for [`RestClient::new`].
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Addresses of REST APIs in order of preference. [`RestClient::new`] resolves DNS names.
    pub hosts: Vec<Multiaddr>,
    /// User name for basic authentication. If empty, no credentials are sent.
    pub username: String,
    /// Password for basic authentication.
    pub password: String,
    /// TLS settings. `None` selects plain HTTP.
    pub tls: Option<tls::Client>,
    /// Connects to addresses that contain a peer ID, for HTTP over libp2p. With `None`, such
    /// addresses are treated as ordinary HTTP endpoints.
    pub dialer: Option<Dialer>,
    /// Time limit for a request, including the streaming of its response. `None` means no limit.
    pub timeout: Option<Duration>,
}

/// The address of a REST API, for [`RestClient::with_hosts`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Host {
    /// A multiaddress, which is treated like those in [`Options::hosts`].
    Multiaddr(Multiaddr),
    /// A URL and its TLS settings, which replace [`Options::tls`]. Credentials in the URL replace
    /// those of the client.
    Url(Box<ApiUrl>, Option<tls::Client>),
}

impl Host {
    /// Returns whether this is an address of this machine, and leaves the choice of TLS open.
    #[doc(hidden)]
    pub fn is_loopback_without_scheme(&self) -> bool {
        match self {
            Self::Multiaddr(address) => {
                let text = address.to_string();
                matches!(
                    text.split('/').collect::<Vec<_>>()[..],
                    ["", "ip4" | "ip6" | "dns" | "dns4" | "dns6", host, "tcp", _] if is_loopback(host)
                )
            }
            Self::Url(url, _) => {
                let is_open = url.is_https().is_none() && !url.has_credentials();
                is_open && is_loopback(url.authority.host().trim_matches(['[', ']']))
            }
        }
    }
}

fn is_loopback(host: &str) -> bool {
    let ip = host.parse::<std::net::IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

/// A client for the REST API of a Rust or Go cluster peer.
///
/// It has one method per route, and also implements [`ClusterApi`](cluster_api::ClusterApi) as far
/// as the routes allow. The documentation of `cluster_compat` has an example.
#[derive(Debug, Clone)]
pub struct RestClient {
    endpoints: Vec<Endpoint>,
    authorization: Option<HeaderValue>,
    timeout: Option<Duration>,
    /// If set, write requests are recorded here instead of being sent.
    rehearsal: Option<Rehearsal>,
    /// Whether requests identify the client as a console; see [`RestClient::for_console`].
    is_console: bool,
    /// See [`RestClient::has_untrusted_writes`].
    has_untrusted_writes: Arc<AtomicBool>,
    /// See [`RestClient::has_unconfirmed_writes`].
    has_unconfirmed_writes: Arc<AtomicBool>,
    /// See [`RestClient::omissions`]. The lock is never held across an await.
    omissions: Arc<Mutex<Omissions>>,
}

impl RestClient {
    /// Creates a client. Resolves DNS names, but sends no request.
    pub async fn new(options: Options) -> std::result::Result<Self, SetupError> {
        Self::with_hosts(options, Vec::new()).await
    }

    /// Like [`RestClient::new`], with further `hosts` that are tried after those of `options`.
    pub async fn with_hosts(
        options: Options,
        hosts: Vec<Host>,
    ) -> std::result::Result<Self, SetupError> {
        let transports = Transports {
            tls: options.tls,
            dialer: options.dialer,
        };
        let mut all: Vec<Host> = options.hosts.into_iter().map(Host::Multiaddr).collect();
        all.extend(hosts);

        let mut endpoints = Vec::new();
        for host in all {
            match host {
                Host::Multiaddr(address) => {
                    endpoints.extend(Endpoint::resolve(&address, &transports).await?);
                }
                Host::Url(url, tls) => endpoints.push(Endpoint::of_url(&url, tls)?),
            }
        }

        let authorization = match options.username.as_str() {
            "" => None,
            name => Some(basic_authorization(name, &options.password)?),
        };
        Ok(Self {
            endpoints,
            authorization,
            timeout: options.timeout,
            rehearsal: None,
            is_console: false,
            has_untrusted_writes: Arc::default(),
            has_unconfirmed_writes: Arc::default(),
            omissions: Arc::default(),
        })
    }

    /// Makes the client authenticate with a bearer token instead of a user name and password.
    pub fn with_token(mut self, token: &str) -> std::result::Result<Self, SetupError> {
        // No token has other characters, so these have been pasted with it, such as a curly quote.
        let value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).ok();
        let value = value.filter(|_| token.is_ascii());
        let mut value = value.ok_or(SetupError::Unsendable("token"))?;
        value.set_sensitive(true);
        self.authorization = Some(value);
        Ok(self)
    }

    /// Identifies the client as a console that polls the peer. A Rust peer logs its successful
    /// reads at the level `debug` instead of `info`.
    #[must_use]
    pub fn for_console(mut self) -> Self {
        self.is_console = true;
        self
    }

    /// Returns whether this client or a clone has written through a peer that the other members do
    /// not trust. Such a write succeeds, but only that peer applies it.
    pub fn has_untrusted_writes(&self) -> bool {
        self.has_untrusted_writes.load(Ordering::Relaxed)
    }

    /// Returns whether a write of this client or a clone has waited for a second machine in vain.
    pub fn has_unconfirmed_writes(&self) -> bool {
        self.has_unconfirmed_writes.load(Ordering::Relaxed)
    }

    /// Limits [`RestClient::has_untrusted_writes`] and [`RestClient::has_unconfirmed_writes`] to the
    /// returned client and its clones.
    #[must_use]
    pub fn without_earlier_writes(mut self) -> Self {
        self.has_untrusted_writes = Arc::default();
        self.has_unconfirmed_writes = Arc::default();
        self
    }

    /// Returns what the responses to this client and its clones have left out. Go peers do not
    /// tell.
    pub fn omissions(&self) -> Omissions {
        self.omissions.lock().clone()
    }

    /// Limits [`RestClient::omissions`] to the returned client and its clones.
    #[must_use]
    pub fn without_earlier_omissions(mut self) -> Self {
        self.omissions = Arc::default();
        self
    }

    /// Replaces the time limit for each request. `None` removes the limit.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Option<Duration>) -> Self {
        self.timeout = timeout;
        self
    }
}

/// Returns the value of the `Authorization` header for basic authentication.
fn basic_authorization(name: &str, password: &str) -> std::result::Result<HeaderValue, SetupError> {
    let text = BASE64_STANDARD.encode(format!("{name}:{password}"));
    let mut value = HeaderValue::from_maybe_shared(Bytes::from(format!("Basic {text}")))
        .map_err(|_| SetupError::Unsendable("credentials"))?;
    value.set_sensitive(true);
    Ok(value)
}
