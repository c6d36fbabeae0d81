//! Resolution of endpoint addresses and opening of connections. Error messages match Go's.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_http::client::{Link, Pool};
use cluster_http::dial::{self, endpoint};
use cluster_http::listen::{Duplex, Given, Stream};
use cluster_http::tls;
use cluster_types::multiaddr_peer;
use futures::future::BoxFuture;
use http::HeaderValue;
use multiaddr::{Multiaddr, Protocol};

use super::request::Body;
use super::{ApiUrl, SetupError, TransportFailure, basic_authorization};

/// Longest pause after which a connection is used again. A write cannot be repeated, so it must not
/// meet a connection that a server or a reverse proxy is closing as idle.
const MAX_IDLE_TIME: Duration = Duration::from_secs(2);

/// Opens a stream to an address that contains a peer ID, for HTTP over libp2p.
#[derive(Clone)]
pub struct Dialer {
    dial: Arc<Dial>,
    resolve: Option<Arc<Resolve>>,
}

type Dial = dyn Fn(Multiaddr) -> BoxFuture<'static, Result<Box<dyn Duplex>, String>> + Send + Sync;
type Resolve = dyn Fn(Multiaddr) -> BoxFuture<'static, Vec<Multiaddr>> + Send + Sync;

impl Dialer {
    /// Creates a dialer from a function. The function's error text appears after the URL in the
    /// request's error message.
    pub fn new(
        dial: impl Fn(Multiaddr) -> BoxFuture<'static, Result<Box<dyn Duplex>, String>>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        Self {
            dial: Arc::new(dial),
            resolve: None,
        }
    }

    /// Adds a function that returns the addresses for which a `/dnsaddr` name stands.
    #[must_use]
    pub fn with_resolver(
        self,
        resolve: impl Fn(Multiaddr) -> BoxFuture<'static, Vec<Multiaddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            resolve: Some(Arc::new(resolve)),
            ..self
        }
    }
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

/// The optional TLS and libp2p settings with which the client connects to a REST API.
#[derive(Debug, Clone, Default)]
pub(super) struct Transports {
    /// Settings for HTTP over TLS.
    pub(super) tls: Option<tls::Client>,
    /// Dialer for HTTP over libp2p.
    pub(super) dialer: Option<Dialer>,
}

/// One resolved REST API address.
#[derive(Debug, Clone)]
pub(super) struct Endpoint {
    scheme: &'static str,
    /// Host and port as written in a URL.
    authority: String,
    /// The path that precedes every route, or an empty string.
    prefix: String,
    /// The `Authorization` header for the credentials in the endpoint's URL, if it has any.
    pub(super) authorization: Option<HeaderValue>,
    target: Target,
    /// The idle connections, which the clones of a client share.
    pool: Arc<Pool<Body>>,
}

#[derive(Debug, Clone)]
enum Target {
    Socket(dial::Endpoint),
    /// The IP addresses that one DNS name resolved to.
    Ips(Vec<SocketAddr>),
    Given(Multiaddr, Dialer),
}

impl Endpoint {
    fn new(scheme: &'static str, authority: String, target: Target) -> Self {
        Self {
            scheme,
            authority,
            prefix: String::new(),
            authorization: None,
            target,
            pool: Arc::default(),
        }
    }

    /// Returns the endpoint of a URL. Its name is resolved for each connection, and is sent in the
    /// `Host` header because a reverse proxy chooses the site by it.
    pub(super) fn of_url(url: &ApiUrl, tls: Option<tls::Client>) -> Result<Self, SetupError> {
        let (scheme, default_port) = if tls.is_some() {
            ("https", 443)
        } else {
            ("http", 80)
        };
        let mut socket = dial::Endpoint::of_authority(&url.authority);
        if let dial::Endpoint::Ip(_, port) | dial::Endpoint::Name(_, port, _) = &mut socket {
            *port = url.authority.port_u16().unwrap_or(default_port);
        }
        let target = Target::Socket(match tls {
            Some(tls) => socket.over(tls),
            None => socket,
        });

        let authorization = url
            .credentials
            .as_ref()
            .map(|(name, password)| basic_authorization(name, password))
            .transpose()?;
        Ok(Self {
            scheme,
            authority: url.authority.to_string(),
            prefix: url.prefix.clone(),
            authorization,
            target,
            pool: Arc::default(),
        })
    }

    /// Resolves a multiaddress to endpoints. A `/dnsaddr` name without a peer ID stands for all
    /// addresses in its records.
    pub(super) async fn resolve(
        address: &Multiaddr,
        transports: &Transports,
    ) -> Result<Vec<Self>, SetupError> {
        let is_name = matches!(address.iter().next(), Some(Protocol::Dnsaddr(_)))
            && multiaddr_peer(address).is_none();
        let dialer = transports.dialer.as_ref().filter(|_| is_name);
        let Some(resolve) = dialer.and_then(|dialer| dialer.resolve.as_ref()) else {
            return Ok(vec![Self::of_address(address, transports).await?]);
        };

        let mut endpoints = Vec::new();
        let mut failure = SetupError::NoRecords(address.clone());
        for listed in resolve(address.clone()).await {
            match Self::of_address(&listed, transports).await {
                Ok(endpoint) => endpoints.push(endpoint),
                Err(cause) => failure = cause,
            }
        }

        if endpoints.is_empty() {
            return Err(failure);
        }
        Ok(endpoints)
    }

    async fn of_address(address: &Multiaddr, transports: &Transports) -> Result<Self, SetupError> {
        if let (Some(peer), Some(dialer)) = (multiaddr_peer(address), &transports.dialer) {
            let target = Target::Given(address.clone(), dialer.clone());
            return Ok(Self::new("libp2p", peer.to_base58(), target));
        }

        let (scheme, port) = if transports.tls.is_some() {
            ("https", 443)
        } else {
            ("http", 80)
        };
        let has_port = address.iter().nth(1).is_some();
        let with_port = match address.iter().nth(1) {
            None => address.clone().with(Protocol::Tcp(port)),
            // Go takes only the host and the port from the address.
            Some(Protocol::Udp(port)) => address
                .iter()
                .take(1)
                .chain([Protocol::Tcp(port)])
                .collect(),
            Some(_) => address.clone(),
        };
        let socket = endpoint(&with_port).map_err(|_| SetupError::NotHttp(address.clone()))?;

        let as_written = |authority: String| {
            if has_port {
                authority
            } else {
                authority.trim_end_matches(&format!(":{port}")).to_owned()
            }
        };
        let (scheme, authority, target) = match (socket, &transports.tls) {
            (socket @ dial::Endpoint::Unix(_), _) => {
                ("http+unix", "restapi".to_owned(), Target::Socket(socket))
            }
            (dial::Endpoint::Name(name, port, wants_v6), None) => {
                let found = dial::addresses(&name, port, wants_v6).await;
                let found = found.map_err(SetupError::Lookup)?;
                // The URL in messages always shows the first resolved IP address, even if the
                // client connects to another one.
                (scheme, as_written(found[0].to_string()), Target::Ips(found))
            }
            (socket, tls) => {
                let authority = as_written(socket.authority());
                let socket = match tls {
                    Some(tls) => socket.over(tls.clone()),
                    None => socket,
                };
                (scheme, authority, Target::Socket(socket))
            }
        };

        Ok(Self::new(scheme, authority, target))
    }

    /// Returns the endpoint of an in-process peer that is reached through `dialer`.
    #[cfg(feature = "in-process")]
    pub(super) fn in_process(dialer: Dialer) -> Self {
        Self::new(
            "cluster",
            "self".into(),
            Target::Given(Multiaddr::empty(), dialer),
        )
    }

    /// Returns the value of the `Host` header.
    pub(super) fn authority(&self) -> &str {
        &self.authority
    }

    /// Returns the request target for a route's path and query.
    pub(super) fn request_target(&self, target: &str) -> String {
        format!("{}{target}", self.prefix)
    }

    /// Returns the full URL of a path and query, for use in messages.
    pub(super) fn url(&self, target: &str) -> String {
        format!(
            "{}://{}{}{target}",
            self.scheme, self.authority, self.prefix
        )
    }

    /// Returns the connection of a request that has just ended, if it is still open.
    pub(super) async fn kept_link(&self) -> Option<Link<Body>> {
        self.pool.take_recent(MAX_IDLE_TIME).await
    }

    /// Opens a connection. A failure comes with its message, which matches Go's.
    pub(super) async fn connect(&self) -> Result<Link<Body>, (TransportFailure, String)> {
        let stream = self.open_stream().await?;
        let link = match self.target {
            // A dialer keeps its own connection, of which this is only a stream.
            Target::Given(..) => Link::over(stream).await,
            _ => Link::of_pool(stream, Arc::downgrade(&self.pool)).await,
        };
        link.map_err(|error| (TransportFailure::Other, error.to_string()))
    }

    async fn open_stream(&self) -> Result<Stream, (TransportFailure, String)> {
        let connected = match &self.target {
            Target::Socket(endpoint) => dial::connect(endpoint).await,
            Target::Ips(addresses) => dial::any(addresses).await.map(Stream::Tcp),
            Target::Given(address, Dialer { dial, .. }) => {
                return dial(address.clone())
                    .await
                    .map(|stream| Stream::Given(Given(stream)))
                    .map_err(|cause| (TransportFailure::Libp2pDial, cause));
            }
        };
        connected.map_err(|error| (TransportFailure::from(&error), error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_multiaddr;

    use super::*;

    async fn url(address: &str, https: bool) -> String {
        let tls = https.then(|| tls::Client::checking().unwrap());
        let dialer = Dialer::new(|_| Box::pin(async { Err("nobody".into()) }));
        let transports = Transports {
            tls,
            dialer: Some(dialer),
        };
        let found = Endpoint::resolve(&parse_multiaddr(address).unwrap(), &transports)
            .await
            .unwrap();
        found[0].url("/id")
    }

    #[tokio::test]
    async fn urls_match_go() {
        assert_eq!(
            url("/ip4/127.0.0.1/tcp/9094", false).await,
            "http://127.0.0.1:9094/id"
        );
        assert_eq!(url("/ip4/127.0.0.1", false).await, "http://127.0.0.1/id");
        assert_eq!(
            url("/ip4/10.0.0.1/udp/9", false).await,
            "http://10.0.0.1:9/id"
        );
        assert_eq!(
            url("/ip6/::1/tcp/9094/http", false).await,
            "http://[::1]:9094/id"
        );
        assert_eq!(
            url("/dns4/localhost/tcp/9094", false).await,
            "http://127.0.0.1:9094/id"
        );
        assert_eq!(
            url("/dns4/example.org/tcp/443", true).await,
            "https://example.org:443/id"
        );
        assert_eq!(
            url("/ip4/127.0.0.1/tcp/9094", true).await,
            "https://127.0.0.1:9094/id"
        );
        assert_eq!(
            url("/unix/tmp/api.sock", false).await,
            "http+unix://restapi/id"
        );
        let peer = "12D3KooWPAmxfHiW2QAwYnRdJAEKLbXm6Re1mDcfdKsdZYCXj12r";
        let over_libp2p = format!("/ip4/127.0.0.1/tcp/9096/p2p/{peer}");
        assert_eq!(url(&over_libp2p, true).await, format!("libp2p://{peer}/id"));
    }

    #[tokio::test]
    async fn dnsaddr_name_stands_for_all_of_its_records() {
        const PEER: &str = "12D3KooWPAmxfHiW2QAwYnRdJAEKLbXm6Re1mDcfdKsdZYCXj12r";
        let resolve = async |records: Vec<String>| {
            let records: Vec<_> = records.iter().map(|text| text.parse().unwrap()).collect();
            let dialer = Dialer::new(|_| Box::pin(async { Err("nobody".into()) }))
                .with_resolver(move |_| Box::pin(std::future::ready(records.clone())));
            let transports = Transports {
                tls: None,
                dialer: Some(dialer),
            };

            let name = parse_multiaddr("/dnsaddr/cluster.test").unwrap();
            let found = Endpoint::resolve(&name, &transports).await?;
            Ok::<_, SetupError>(Vec::from_iter(found.iter().map(|found| found.url(""))))
        };

        let records = vec![
            format!("/ip4/10.0.0.1/tcp/9096/p2p/{PEER}"),
            "/ip4/10.0.0.2/tcp/9094".to_owned(),
        ];
        assert_eq!(
            resolve(records).await.unwrap(),
            [&format!("libp2p://{PEER}"), "http://10.0.0.2:9094"]
        );
        assert_eq!(
            resolve(Vec::new()).await.unwrap_err().to_string(),
            "resolving /dnsaddr/cluster.test returned 0 results"
        );
    }

    #[tokio::test]
    async fn closed_port_error_matches_go() {
        let port = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap()
            .port();
        let address = parse_multiaddr(&format!("/ip4/127.0.0.1/tcp/{port}")).unwrap();
        let endpoint = Endpoint::resolve(&address, &Transports::default())
            .await
            .unwrap()
            .remove(0);
        let (_, text) = endpoint.connect().await.unwrap_err();
        assert_eq!(
            text,
            format!("dial tcp 127.0.0.1:{port}: connect: connection refused")
        );
    }
}
