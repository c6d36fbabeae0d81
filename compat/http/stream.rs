//! A byte stream over any supported transport, and the address of a client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsRawFd as _, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::client::TlsStream;

/// The address of the client that sent a request. `Display` gives the first field of the access
/// log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerAddr {
    /// The IP address of a TCP client.
    Ip(IpAddr),
    /// The client is connected over a Unix socket, so it has no address.
    Unix,
    /// The peer ID of a client on a libp2p stream.
    Libp2p(String),
}

impl fmt::Display for PeerAddr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => write!(f, "{ip}"),
            Self::Unix => f.write_str("@"),
            Self::Libp2p(peer) => f.write_str(peer),
        }
    }
}

/// A connection over any supported transport.
#[derive(Debug)]
pub enum Stream {
    /// A TCP connection.
    Tcp(TcpStream),
    /// A Unix socket connection.
    Unix(UnixStream),
    /// A client-side TLS connection over another stream.
    Tls(Box<TlsStream<Stream>>),
    /// A connection over any other transport, which the caller has opened.
    Given(Given),
}

/// A bidirectional byte stream. Implemented for every type that meets the bounds.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// A type-erased byte stream supplied by the caller, for transports that [`Stream`] has no variant
/// for.
pub struct Given(pub Box<dyn Duplex>);

impl fmt::Debug for Given {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Given")
    }
}

impl Stream {
    /// Returns the local and remote socket addresses of a TCP connection, or `None` for other
    /// transports.
    pub fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        match self {
            Self::Tcp(stream) => Some((stream.local_addr().ok()?, stream.peer_addr().ok()?)),
            Self::Tls(stream) => stream.get_ref().0.ends(),
            Self::Unix(_) | Self::Given(_) => None,
        }
    }

    /// Returns the descriptor of a plain TCP connection.
    pub(super) fn tcp_descriptor(&self) -> Option<RawFd> {
        match self {
            Self::Tcp(stream) => Some(stream.as_raw_fd()),
            Self::Unix(_) | Self::Tls(_) | Self::Given(_) => None,
        }
    }

    /// Formats both socket addresses as Go does in errors: `tcp 127.0.0.1:1->127.0.0.1:2` or
    /// `unix @->/run/api`. Returns the empty string if they are unknown.
    pub(super) fn names(&self) -> String {
        if let Self::Unix(stream) = self {
            let remote = stream.peer_addr().ok();
            let path = remote.as_ref().and_then(|remote| remote.as_pathname());
            return path
                .map(|path| format!("unix @->{}", path.display()))
                .unwrap_or_default();
        }

        self.ends()
            .map(|(local, remote)| format!("tcp {local}->{remote}"))
            .unwrap_or_default()
    }

    /// Returns the IP address that a local client should dial to reach `ip`. Unspecified addresses
    /// become loopback.
    pub fn reachable(ip: IpAddr) -> IpAddr {
        match ip {
            IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
            IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
            ip => ip,
        }
    }
}

/// Evaluates an expression on the inner stream of any `Stream` variant.
macro_rules! each {
    ($connection:expr, $stream:ident => $call:expr) => {
        match $connection {
            Stream::Tcp($stream) => $call,
            Stream::Unix($stream) => $call,
            Stream::Tls($stream) => $call,
            Stream::Given(Given($stream)) => $call,
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        each!(self.get_mut(), stream => Pin::new(stream).poll_read(cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        each!(self.get_mut(), stream => Pin::new(stream).poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        each!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        each!(self, stream => stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self.get_mut(), stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        each!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(cx))
    }
}

/// Implements `AsyncWrite` for a type by delegating to one of its fields.
#[macro_export]
macro_rules! writes_through {
    ($outer:ident $(<$inner:ident>)?, $field:ident) => {
        impl $(<$inner: AsyncWrite + Unpin>)? AsyncWrite for $outer $(<$inner>)? {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<std::io::Result<usize>> {
                Pin::new(&mut self.$field).poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[std::io::IoSlice<'_>],
            ) -> Poll<std::io::Result<usize>> {
                Pin::new(&mut self.$field).poll_write_vectored(cx, slices)
            }

            fn is_write_vectored(&self) -> bool {
                self.$field.is_write_vectored()
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
                Pin::new(&mut self.$field).poll_flush(cx)
            }

            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<std::io::Result<()>> {
                Pin::new(&mut self.$field).poll_shutdown(cx)
            }
        }
    };
}
