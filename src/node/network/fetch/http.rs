//! The HTTP client for delegated routers and HTTP providers.

use std::error::Error as _;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use net::{AddressFilter, Filtered};
use reqwest::{Client, ClientBuilder, Response, Url, dns, header, redirect};

/// Timeout for connecting. Go: boxo `httpnet.DefaultDialTimeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest silence of a server, before or within its response. Go: boxo
/// `httpnet.DefaultResponseHeaderTimeout`.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces both for a delegated router, which may search the DHT before it responds. Kubo allows
/// 15 seconds for the whole request.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for a whole request, so that a server cannot hold it open by sending a byte at a time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// The reason why a request got no response, or why the response broke off.
#[derive(Debug, Clone, thiserror::Error)]
pub enum HttpError {
    /// The URL names an address in a filtered range.
    #[error(transparent)]
    Filtered(Arc<Filtered>),
    /// The client cannot be built, or the exchange has failed.
    #[error("{}", root_cause(.0))]
    Transport(#[source] Arc<reqwest::Error>),
}

impl From<reqwest::Error> for HttpError {
    /// Drops the URL, which may contain credentials.
    fn from(cause: reqwest::Error) -> Self {
        Self::Transport(Arc::new(cause.without_url()))
    }
}

/// Sends `GET` requests. It follows no redirect, because that would bypass the checks of a
/// provider's address. Go follows those of a router, but a router learns which CIDs the node wants,
/// so only the operator may choose one.
///
/// The clients are built on first use, because loading the system's root certificates is slow and
/// may fail.
#[derive(Default)]
pub(super) struct HttpClient {
    plain: OnceLock<Result<Client, HttpError>>,
    /// The client for HTTPS. Only this one honours the proxy environment variables, and only
    /// without a filter.
    secure: OnceLock<Result<Client, HttpError>>,
    filter: Option<AddressFilter>,
    is_for_routers: bool,
}

/// Resolves host names, and refuses a name that has an address in a filtered range.
struct FilteredNames(AddressFilter);

impl dns::Resolve for FilteredNames {
    fn resolve(&self, name: dns::Name) -> dns::Resolving {
        let filter = self.0.clone();
        Box::pin(async move {
            let found: Vec<SocketAddr> =
                tokio::net::lookup_host((name.as_str(), 0)).await?.collect();
            for socket in &found {
                filter.check(socket.ip())?;
            }
            Ok(Box::new(found.into_iter()) as dns::Addrs)
        })
    }
}

impl HttpClient {
    pub(super) fn for_routers() -> Self {
        Self {
            is_for_routers: true,
            ..Self::default()
        }
    }

    /// Creates a client for URLs that strangers name. It connects to no address in the filter's
    /// ranges.
    pub(super) fn filtered(filter: &AddressFilter) -> Self {
        Self {
            filter: (!filter.is_empty()).then(|| filter.clone()),
            ..Self::default()
        }
    }

    pub(super) async fn get(&self, url: &str, accept: &'static str) -> Result<Response, HttpError> {
        if let Some(filter) = &self.filter
            && let Some(ip) = Url::parse(url).ok().as_ref().and_then(host_ip)
        {
            filter
                .check(ip)
                .map_err(|cause| HttpError::Filtered(Arc::new(cause)))?;
        }

        // A proxy would resolve the name itself, out of the filter's sight.
        let builder = || match self.filter.clone() {
            Some(filter) => cluster_outbound::client_builder()
                .no_proxy()
                .dns_resolver(FilteredNames(filter)),
            None => cluster_outbound::client_builder(),
        };
        let client = if url.starts_with("https:") {
            self.secure.get_or_init(|| self.build(builder()))
        } else {
            self.plain
                .get_or_init(|| self.build(builder().no_proxy().tls_certs_only([])))
        };
        let client = client.as_ref().map_err(HttpError::clone)?;

        let send = || client.get(url).header(header::ACCEPT, accept).send();
        match send().await {
            // The server may have closed an idle connection just as it was reused.
            Err(cause) if !cause.is_connect() && !cause.is_timeout() => {
                send().await.map_err(HttpError::from)
            }
            outcome => outcome.map_err(HttpError::from),
        }
    }

    fn build(&self, builder: ClientBuilder) -> Result<Client, HttpError> {
        let builder = if self.is_for_routers {
            builder
                .connect_timeout(ROUTER_TIMEOUT)
                .read_timeout(ROUTER_TIMEOUT)
        } else {
            builder
                .connect_timeout(CONNECT_TIMEOUT)
                .read_timeout(READ_TIMEOUT)
        };

        builder
            .user_agent(concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION")))
            .redirect(redirect::Policy::none())
            .timeout(REQUEST_TIMEOUT)
            .http2_adaptive_window(true)
            .build()
            .map_err(HttpError::from)
    }
}

/// Returns the root cause of an error. reqwest's own message only says that the request failed.
fn root_cause(error: &reqwest::Error) -> String {
    let root = std::iter::successors(error.source(), |cause| (*cause).source()).last();
    root.map_or_else(|| error.to_string(), ToString::to_string)
}

/// Whether the host of a URL is a loopback or private IP address. Link-local addresses are not,
/// because cloud machines serve their credentials at one.
pub(super) fn has_private_ip(url: &Url) -> bool {
    match host_ip(url) {
        Some(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_private(),
        Some(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unique_local(),
        None => false,
    }
}

fn host_ip(url: &Url) -> Option<IpAddr> {
    url.host_str()?.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn filtered_client_connects_neither_by_address_nor_by_name() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let ranges =
            ["/ip4/127.0.0.0/ipcidr/8", "/ip6/::1/ipcidr/128"].map(|range| range.parse().unwrap());
        let client = HttpClient::filtered(&AddressFilter::new(ranges.to_vec()));
        for host in ["127.0.0.1", "localhost", "[::ffff:127.0.0.1]", "2130706433"] {
            let refusal = client
                .get(&format!("http://{host}:{port}/"), "*/*")
                .await
                .unwrap_err()
                .to_string();
            assert!(refusal.contains("address_filters"), "{host}: {refusal}");
        }
        assert_eq!(
            listener.accept().unwrap_err().kind(),
            std::io::ErrorKind::WouldBlock
        );
    }
}
