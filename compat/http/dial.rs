//! Outgoing connections for all HTTP clients: name resolution and Happy Eyeballs (RFC 8305).
//!
//! The connector of `hyper-util` does not serve here. Its errors do not give the address that has
//! failed, which Go's messages name. It also cannot restrict one name to IPv4 or IPv6.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use cluster_types::go::system::error_text;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use multiaddr::{Multiaddr, Protocol};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, timeout, timeout_at};

use super::stream::Stream;
use super::tls::{self, HandshakeError};

/// Timeout for a TCP connection, including name resolution and all attempts. (Go:
/// `net/http.DefaultTransport`)
const DIAL_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for connecting to a Unix socket. (Go: ipfs-cluster `ipfshttp.go` and
/// `api/rest/client/transports.go`)
const UNIX_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout for a TLS handshake. (Go: `net/http.DefaultTransport`)
const TLS_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay before the next address is tried in parallel with the current one. (Go: `net.Dialer`,
/// `FallbackDelay`)
const FALLBACK_DELAY: Duration = Duration::from_millis(300);

/// TCP keepalive idle time and probe interval. (Go: `net/http.DefaultTransport`)
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Number of unanswered TCP keepalive probes after which a connection is dropped. (Go:
/// `net.KeepAliveConfig`)
const KEEPALIVE_PROBES: u32 = 9;

/// A failure to connect. `Display` gives the same message as Go.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The DNS lookup of a host name failed.
    #[error("dial tcp: {}", self.reason())]
    Lookup { name: String, cause: io::Error },
    /// Connecting failed. `network` is `tcp` or `unix`, and `address` is empty if there was none.
    #[error(
        "dial {network}{}{address}: {}",
        if address.is_empty() { "" } else { " " },
        self.reason()
    )]
    Connect {
        network: &'static str,
        address: String,
        cause: io::Error,
    },
    #[error(transparent)]
    Handshake(HandshakeError),
}

impl Error {
    /// Returns the underlying I/O error. A timeout has the kind `TimedOut`.
    pub fn into_cause(self) -> io::Error {
        match self {
            Self::Lookup { cause, .. } | Self::Connect { cause, .. } => cause,
            Self::Handshake(cause @ HandshakeError::TimedOut) => {
                io::Error::new(io::ErrorKind::TimedOut, cause)
            }
            Self::Handshake(cause) => io::Error::other(cause),
        }
    }

    /// Returns the error message without the `dial NETWORK ADDRESS` prefix.
    #[doc(hidden)]
    pub fn reason(&self) -> String {
        // Go words its own deadline differently from the system's `ETIMEDOUT`.
        let is_deadline = |cause: &io::Error| {
            cause.kind() == io::ErrorKind::TimedOut && cause.raw_os_error().is_none()
        };

        match self {
            Self::Lookup { name, cause } if is_deadline(cause) => {
                format!("lookup {name}: i/o timeout")
            }
            Self::Lookup { name, cause } => format!("lookup {name}: {}", error_text(cause)),
            Self::Connect { cause, .. } if is_deadline(cause) => "i/o timeout".to_owned(),
            Self::Connect { cause, .. } => format!("connect: {}", error_text(cause)),
            Self::Handshake(cause) => cause.to_string(),
        }
    }
}

/// A socket address to dial or listen on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// An IP address and a TCP port.
    Ip(IpAddr, u16),
    /// A host name, a TCP port and the address family: `Some(true)` for IPv6, `Some(false)` for
    /// IPv4, `None` for either.
    Name(String, u16, Option<bool>),
    /// The path of a Unix socket.
    Unix(PathBuf),
    /// TLS over another endpoint.
    Tls(Box<Endpoint>, tls::Client),
}

impl Endpoint {
    /// Returns this endpoint wrapped in TLS.
    pub fn over(self, tls: tls::Client) -> Self {
        Self::Tls(Box::new(self), tls)
    }

    /// Converts the authority of an `http` URL (`host`, `host:port` or `[ip6]:port`). The default
    /// port is 80.
    pub fn of_authority(authority: &http::uri::Authority) -> Self {
        let host = authority.host().trim_matches(['[', ']']);
        let port = authority.port_u16().unwrap_or(80);
        match host.parse() {
            Ok(ip) => Self::Ip(ip, port),
            Err(_) => Self::Name(host.to_owned(), port, None),
        }
    }

    /// Returns `host:port` for use in a URL, or `localhost` for a Unix socket.
    pub fn authority(&self) -> String {
        match self {
            Self::Ip(ip, port) => SocketAddr::new(*ip, *port).to_string(),
            Self::Name(name, port, _) => format!("{name}:{port}"),
            Self::Unix(_) => "localhost".to_owned(),
            Self::Tls(inner, _) => inner.authority(),
        }
    }

    /// Returns the host name that the server's TLS certificate must match.
    fn host(&self) -> String {
        match self {
            Self::Ip(ip, _) => ip.to_string(),
            Self::Name(name, ..) => name.clone(),
            Self::Unix(_) => "localhost".to_owned(),
            Self::Tls(inner, _) => inner.host(),
        }
    }
}

/// Converts a TCP or Unix multiaddress to an [`Endpoint`]. Protocols after TCP (`/http`, `/p2p/…`)
/// are ignored.
pub fn endpoint(address: &Multiaddr) -> Result<Endpoint, super::Error> {
    let refused = || super::Error::NotListenable(address.clone());
    let mut parts = address.iter();
    let host = parts.next().ok_or_else(refused)?;
    if let Protocol::Unix(path) = &host {
        let path = format!("/{}", path.trim_start_matches('/'));
        return Ok(Endpoint::Unix(PathBuf::from(path)));
    }

    let Some(Protocol::Tcp(port)) = parts.next() else {
        return Err(refused());
    };
    match host {
        Protocol::Ip4(ip) => Ok(Endpoint::Ip(IpAddr::V4(ip), port)),
        Protocol::Ip6(ip) => Ok(Endpoint::Ip(IpAddr::V6(ip), port)),
        Protocol::Dns(name) => Ok(Endpoint::Name(name.into_owned(), port, None)),
        Protocol::Dns4(name) => Ok(Endpoint::Name(name.into_owned(), port, Some(false))),
        Protocol::Dns6(name) => Ok(Endpoint::Name(name.into_owned(), port, Some(true))),
        _ => Err(refused()),
    }
}

impl Stream {
    /// Opens a connection to `endpoint`.
    pub async fn connect(endpoint: &Endpoint) -> io::Result<Self> {
        connect(endpoint).await.map_err(Error::into_cause)
    }
}

/// Connects to `endpoint`, including the TLS handshake if the endpoint requires one.
pub async fn connect(endpoint: &Endpoint) -> Result<Stream, Error> {
    match endpoint {
        Endpoint::Ip(ip, port) => any(&[SocketAddr::new(*ip, *port)]).await.map(Stream::Tcp),
        Endpoint::Name(name, port, wants_v6) => tcp(name, *port, *wants_v6).await.map(Stream::Tcp),
        Endpoint::Unix(path) => {
            let connected = timeout(UNIX_TIMEOUT, UnixStream::connect(path)).await;
            let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
            connected
                .map(Stream::Unix)
                .map_err(|cause| refused("unix", path.display().to_string(), cause))
        }
        Endpoint::Tls(inner, tls) => {
            let stream = Box::pin(connect(inner)).await?;
            let secured = timeout(TLS_TIMEOUT, tls::dial(tls, &inner.host(), stream)).await;
            secured
                .unwrap_or(Err(HandshakeError::TimedOut))
                .map_err(Error::Handshake)
        }
    }
}

fn refused(network: &'static str, address: String, cause: io::Error) -> Error {
    Error::Connect {
        network,
        address,
        cause,
    }
}

/// Connects over TCP to a host name or an IP address. `wants_v6` restricts a name's addresses to
/// IPv6 or IPv4.
pub async fn tcp(host: &str, port: u16, wants_v6: Option<bool>) -> Result<TcpStream, Error> {
    if let Ok(ip) = host.parse() {
        return any(&[SocketAddr::new(ip, port)]).await;
    }

    let deadline = Instant::now() + DIAL_TIMEOUT;
    let found = lookup(host, port, wants_v6, deadline).await?;
    race(&found, deadline).await
}

/// Resolves a host name. The addresses are in the resolver's order, and the list is never empty.
pub async fn addresses(
    name: &str,
    port: u16,
    wants_v6: Option<bool>,
) -> Result<Vec<SocketAddr>, Error> {
    lookup(name, port, wants_v6, Instant::now() + DIAL_TIMEOUT).await
}

async fn lookup(
    name: &str,
    port: u16,
    wants_v6: Option<bool>,
    deadline: Instant,
) -> Result<Vec<SocketAddr>, Error> {
    let failed = |cause| Error::Lookup {
        name: name.to_owned(),
        cause,
    };
    let no_host = || failed(io::Error::new(io::ErrorKind::NotFound, "no such host"));

    let found = timeout_at(deadline, tokio::net::lookup_host((name, port)))
        .await
        .map_err(|_| failed(io::ErrorKind::TimedOut.into()))?
        .map_err(|_| no_host())?;

    let found: Vec<SocketAddr> = found
        .filter(|found| wants_v6.is_none_or(|wants_v6| found.is_ipv6() == wants_v6))
        .collect();
    if found.is_empty() {
        Err(no_host())
    } else {
        Ok(found)
    }
}

/// Tries the addresses with staggered starts and returns the first connection. If all fail, returns
/// the first address's error.
pub async fn any(addresses: &[SocketAddr]) -> Result<TcpStream, Error> {
    race(addresses, Instant::now() + DIAL_TIMEOUT).await
}

async fn race(addresses: &[SocketAddr], deadline: Instant) -> Result<TcpStream, Error> {
    let mut waiting = interleave_families(addresses).into_iter().enumerate();
    let mut attempts = FuturesUnordered::new();
    // The error of the earliest address that has failed, with its position.
    let mut failure: Option<(usize, Error)> = None;

    loop {
        if let Some((n, address)) = waiting.next() {
            attempts.push(async move { (n, connect_until(address, deadline).await) });
        }

        // The next attempt starts when this one fails or takes too long.
        let ended = tokio::select! {
            ended = attempts.next() => ended,
            () = tokio::time::sleep(FALLBACK_DELAY), if waiting.len() > 0 => continue,
        };
        let (n, error) = match ended {
            Some((_, Ok(stream))) => {
                set_socket_options(&stream);
                return Ok(stream);
            }
            Some((n, Err(error))) => (n, error),
            None => break,
        };

        if failure.as_ref().is_none_or(|(first, _)| n < *first) {
            failure = Some((n, error));
        }
        let has_more = waiting.len() > 0 || !attempts.is_empty();
        if !has_more {
            break;
        }
    }

    Err(match failure {
        Some((_, error)) => error,
        None => refused("tcp", String::new(), io::ErrorKind::AddrNotAvailable.into()),
    })
}

/// Makes one connection attempt, which times out at `deadline`.
async fn connect_until(address: SocketAddr, deadline: Instant) -> Result<TcpStream, Error> {
    let connected = match timeout_at(deadline, TcpStream::connect(address)).await {
        Ok(connected) => connected,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };
    connected.map_err(|cause| refused("tcp", address.to_string(), cause))
}

/// Interleaves IPv4 and IPv6 addresses, starting with the family of the first address.
fn interleave_families(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_first = |address: &&SocketAddr| address.is_ipv6() == addresses[0].is_ipv6();
    let mut first = addresses.iter().filter(is_first);
    let mut second = addresses.iter().filter(|address| !is_first(address));

    let mut order = Vec::with_capacity(addresses.len());
    while order.len() < addresses.len() {
        order.extend(first.next());
        order.extend(second.next());
    }
    order
}

/// Disables Nagle's algorithm, which would only delay requests, and enables TCP keepalive to detect
/// dead servers. Errors are ignored because the connection works without either option.
fn set_socket_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let keepalive = socket2::TcpKeepalive::new()
        .with_time(KEEPALIVE)
        .with_interval(KEEPALIVE)
        .with_retries(KEEPALIVE_PROBES);
    let _ = socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_multiaddr;

    use super::*;

    #[test]
    fn addresses_become_hosts_and_sockets() {
        for (text, authority) in [
            ("/ip4/127.0.0.1/tcp/5001", "127.0.0.1:5001"),
            ("/ip6/::1/tcp/5001", "[::1]:5001"),
            ("/dns4/kubo/tcp/80/http", "kubo:80"),
        ] {
            assert_eq!(
                endpoint(&parse_multiaddr(text).unwrap())
                    .unwrap()
                    .authority(),
                authority
            );
        }
        let socket = endpoint(&parse_multiaddr("/unix/run/kubo/api.sock").unwrap()).unwrap();
        assert_eq!(socket, Endpoint::Unix("/run/kubo/api.sock".into()));
        for text in [
            "/unix/",
            "/ip4/1.2.3.4",
            "/ip4/1.2.3.4/udp/1",
            "/p2p-circuit",
        ] {
            let found = parse_multiaddr(text)
                .ok()
                .and_then(|address| endpoint(&address).ok());
            assert_eq!(found, None, "{text}");
        }
    }

    #[tokio::test]
    async fn dial_error_keeps_io_error_kind() {
        let closed = std::net::TcpListener::bind("127.0.0.1:0")
            .unwrap()
            .local_addr()
            .unwrap();
        let refused = Stream::connect(&Endpoint::Ip(closed.ip(), closed.port()))
            .await
            .unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let missing = Endpoint::Unix("/nowhere/api.sock".into());
        let error = connect(&missing).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "dial unix /nowhere/api.sock: connect: no such file or directory"
        );
        assert_eq!(error.into_cause().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn address_families_are_interleaved() {
        let parse = |list: &[&str]| {
            list.iter()
                .map(|text| text.parse().unwrap())
                .collect::<Vec<SocketAddr>>()
        };
        let given = parse(&["[::1]:1", "[::2]:1", "[::3]:1", "1.1.1.1:1", "1.1.1.2:1"]);
        assert_eq!(
            interleave_families(&given),
            parse(&["[::1]:1", "1.1.1.1:1", "[::2]:1", "1.1.1.2:1", "[::3]:1"])
        );
        assert_eq!(interleave_families(&[]), []);
    }

    /// Returns a listener with a full backlog, so that new connections are neither accepted nor
    /// refused.
    async fn unresponsive_listener() -> (std::net::TcpListener, Vec<TcpStream>) {
        let socket =
            socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
        socket
            .bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())
            .unwrap();
        socket.listen(0).unwrap();
        let listener = std::net::TcpListener::from(socket);
        let address = listener.local_addr().unwrap();
        let mut queued = Vec::new();
        while let Ok(Ok(stream)) =
            tokio::time::timeout(Duration::from_millis(200), TcpStream::connect(address)).await
        {
            queued.push(stream);
        }
        (listener, queued)
    }

    #[tokio::test]
    async fn unresponsive_address_falls_back_after_delay() {
        let (dead, _queued) = unresponsive_listener().await;
        let alive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let start = Instant::now();
        let stream = any(&[dead.local_addr().unwrap(), alive.local_addr().unwrap()])
            .await
            .unwrap();
        assert_eq!(stream.peer_addr().unwrap(), alive.local_addr().unwrap());
        assert!(
            start.elapsed() >= FALLBACK_DELAY && start.elapsed() < DIAL_TIMEOUT / 3,
            "{:?}",
            start.elapsed()
        );
        let socket = socket2::SockRef::from(&stream);
        assert!(socket.keepalive().unwrap() && stream.nodelay().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), KEEPALIVE);
        assert_eq!(socket.tcp_keepalive_interval().unwrap(), KEEPALIVE);
    }

    #[tokio::test]
    async fn the_first_refusal_is_reported_and_others_are_tried_at_once() {
        let refusing = || {
            std::net::TcpListener::bind("127.0.0.1:0")
                .unwrap()
                .local_addr()
                .unwrap()
        };
        let one = refusing();
        let other = refusing();
        let error = any(&[one, other]).await.unwrap_err().to_string();
        assert_eq!(
            error,
            format!("dial tcp {one}: connect: connection refused")
        );
        let alive = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let start = Instant::now();
        any(&[one, alive.local_addr().unwrap()]).await.unwrap();
        assert!(start.elapsed() < FALLBACK_DELAY);
    }
}
