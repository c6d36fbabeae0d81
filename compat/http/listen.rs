//! Listening sockets: `/ip4/…/tcp/…`, `/ip6/…/tcp/…`, `/dns…/…/tcp/…` and `/unix/…`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use cluster_config::hosts::is_local;
use multiaddr::{Multiaddr, Protocol};
use tokio::net::{TcpListener, UnixListener, UnixStream};

use super::Error;
pub use super::dial::{Endpoint, endpoint};
use super::stream::PeerAddr;
pub use super::stream::{Duplex, Given, Stream};

/// Size of the listen backlog. Go uses the system's maximum.
const BACKLOG: i32 = 4096;
/// Idle time before each TCP keepalive probe to a client, as in Go.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Maximum bytes of a response that wait in the kernel to be sent. Bytes that are in flight do not
/// count.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 128 << 10;

/// A listening socket. Connections wait in its backlog until [`serve`](super::conn::serve) accepts
/// them.
#[derive(Debug)]
pub struct Listener {
    socket: Socket,
    address: Multiaddr,
    is_restricted: bool,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

impl Listener {
    /// Binds a socket to `address`. A Unix socket on which nothing listens is replaced, and any
    /// other existing file is an error. The file that this call creates is removed when the
    /// listener is dropped.
    pub async fn bind(address: &Multiaddr) -> Result<Self, Error> {
        let failed = |source| Error::Bind {
            address: address.clone(),
            source,
        };

        let (socket, address) = match endpoint(address)? {
            Endpoint::Unix(path) => {
                remove_stale_socket(&path).await.map_err(failed)?;
                let listener = UnixListener::bind(&path).map_err(failed)?;
                (Socket::Unix(listener, path), address.clone())
            }
            Endpoint::Ip(ip, port) => Self::bind_tcp(SocketAddr::new(ip, port)).map_err(failed)?,
            // Unreachable in practice: `endpoint` never returns a TLS endpoint.
            Endpoint::Tls(..) => return Err(Error::NotListenable(address.clone())),
            Endpoint::Name(name, port, wants_v6) => {
                let found = tokio::net::lookup_host((name.as_str(), port))
                    .await
                    .map_err(failed)?;
                let found = found
                    .filter(|found| wants_v6.is_none_or(|wants_v6| found.is_ipv6() == wants_v6))
                    .min();
                let found = found.ok_or_else(|| Error::NoAddress(address.clone()))?;
                Self::bind_tcp(found).map_err(failed)?
            }
        };

        Ok(Self {
            socket,
            address,
            is_restricted: false,
        })
    }

    /// Makes a listener on a loopback address [identify](super::local_user) the user behind each
    /// connection, so that access control refuses strangers. Other listeners are meant for other
    /// machines, or have a file's permissions, and do not change.
    pub fn restrict_to_local_users(&mut self) {
        self.is_restricted = matches!(self.socket, Socket::Tcp(_)) && is_local(&self.address);
    }

    pub(super) const fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    fn bind_tcp(address: SocketAddr) -> io::Result<(Socket, Multiaddr)> {
        let socket = socket2::Socket::new(
            socket2::Domain::for_address(address),
            socket2::Type::STREAM,
            Some(socket2::Protocol::TCP),
        )?;

        if address.is_ipv6() {
            // An IPv6 socket must not accept IPv4, so that `/ip4/0.0.0.0` can be bound to the same
            // port.
            socket.set_only_v6(true)?;
        }
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;

        let listener = TcpListener::from_std(socket.into())?;
        let address = tcp_multiaddr(listener.local_addr()?);
        Ok((Socket::Tcp(listener), address))
    }

    /// Returns the bound address. If port 0 was requested, it contains the port that the system
    /// chose.
    pub fn local_addr(&self) -> Multiaddr {
        self.address.clone()
    }

    /// Accepts the next connection and returns it with the client's address.
    pub async fn accept(&self) -> io::Result<(Stream, PeerAddr)> {
        match &self.socket {
            Socket::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;

                // Responses are written in complete pieces, so Nagle's algorithm would only delay
                // them.
                let _ = stream.set_nodelay(true);
                // TCP keepalive detects dead clients, whose long polls would otherwise never end,
                // and whose uploads hold a part of a quota.
                let keepalive = socket2::TcpKeepalive::new()
                    .with_time(KEEPALIVE)
                    .with_interval(KEEPALIVE);
                let _ = socket2::SockRef::from(&stream).set_tcp_keepalive(&keepalive);
                // Otherwise the kernel takes megabytes for a client that does not read, and a slow
                // client looks stalled.
                #[cfg(target_os = "linux")]
                let _ = socket2::SockRef::from(&stream).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);

                Ok((Stream::Tcp(stream), PeerAddr::Ip(peer.ip())))
            }
            Socket::Unix(listener, _) => {
                let (stream, _) = listener.accept().await?;
                Ok((Stream::Unix(stream), PeerAddr::Unix))
            }
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Socket::Unix(_, path) = &self.socket {
            let _ = std::fs::remove_file(path);
        }
    }
}

/// Removes `path` if it is a socket on which nothing listens, as a killed process leaves it behind.
async fn remove_stale_socket(path: &Path) -> io::Result<()> {
    // The file type must be checked, because a connection to a regular file is refused too.
    let is_socket = path
        .symlink_metadata()
        .is_ok_and(|file| file.file_type().is_socket());
    let is_refused = |cause: io::Error| cause.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && UnixStream::connect(path).await.is_err_and(is_refused) {
        std::fs::remove_file(path)?;
    }
    Ok(())
}

fn tcp_multiaddr(address: SocketAddr) -> Multiaddr {
    let host = match address.ip() {
        IpAddr::V4(ip) => Protocol::Ip4(ip),
        IpAddr::V6(ip) => Protocol::Ip6(ip),
    };
    Multiaddr::empty()
        .with(host)
        .with(Protocol::Tcp(address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn local_addr_has_the_assigned_port() {
        let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
            .await
            .unwrap();
        let text = listener.local_addr().to_string();
        assert!(
            text.starts_with("/ip4/127.0.0.1/tcp/") && !text.ends_with("/0"),
            "{text}"
        );
        let again = Listener::bind(&listener.local_addr()).await.unwrap_err();
        let socket = text.replace("/ip4/127.0.0.1/tcp/", "127.0.0.1:");
        assert_eq!(
            again.to_string(),
            format!("listen tcp4 {socket}: bind: address already in use")
        );
    }

    #[tokio::test]
    async fn unix_socket_file_is_removed_on_drop() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("api");
        let address = Multiaddr::from(Protocol::Unix(path.to_str().unwrap().into()));
        let listener = Listener::bind(&address).await.unwrap();
        assert!(path.exists());
        drop(listener);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn only_stale_sockets_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        let [socket, file, link] = ["socket", "file", "link"].map(|name| dir.path().join(name));
        let address = |path: &Path| Multiaddr::from(Protocol::Unix(path.to_str().unwrap().into()));
        let stale =
            socket2::Socket::new(socket2::Domain::UNIX, socket2::Type::STREAM, None).unwrap();
        stale
            .bind(&socket2::SockAddr::unix(&socket).unwrap())
            .unwrap();
        drop(stale);
        std::fs::write(&file, "data").unwrap();
        std::os::unix::fs::symlink(&socket, &link).unwrap();

        assert!(Listener::bind(&address(&file)).await.is_err());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "data");
        assert!(Listener::bind(&address(&link)).await.is_err());
        assert!(link.is_symlink());

        let _live = Listener::bind(&address(&socket)).await.unwrap();
        assert!(Listener::bind(&address(&socket)).await.is_err());
        UnixStream::connect(&socket).await.unwrap();
    }

    #[test]
    fn only_tcp_and_unix_can_be_listened_on() {
        for text in ["/ip4/1.2.3.4/udp/1", "/ip4/1.2.3.4", "/dns4/x"] {
            assert!(endpoint(&text.parse().unwrap()).is_err(), "{text}");
        }
        let udp = endpoint(&"/ip4/1.2.3.4/udp/1".parse().unwrap())
            .unwrap_err()
            .to_string();
        assert_eq!(
            udp,
            "listen udp4 1.2.3.4:1: address 1.2.3.4:1: unexpected address type"
        );
        let name = endpoint(&"/dns4/localhost/tcp/5".parse().unwrap()).unwrap();
        assert_eq!(name, Endpoint::Name("localhost".into(), 5, Some(false)));
    }
}
