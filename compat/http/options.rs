//! Timeouts and limits of server connections.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The process-wide default of [`ConnOptions::max_connections`], set by [`limit_connections`].
static MAX_CONNECTIONS: AtomicUsize = AtomicUsize::new(16_384);

/// Timeouts and limits of server connections. A timeout of zero disables that timeout, unless
/// stated otherwise.
#[derive(Debug, Clone, Copy)]
pub struct ConnOptions {
    /// Timeout for reading request headers. It starts when the connection is accepted, and for
    /// later requests on the connection at their first byte. Zero selects `read_timeout`.
    pub read_header_timeout: Duration,
    /// Timeout for reading a whole request, including its body.
    pub read_timeout: Duration,
    /// Timeout from the end of the request headers to the end of the response.
    pub write_timeout: Duration,
    /// Timeout for an idle keep-alive connection. Zero selects `read_timeout`.
    pub idle_timeout: Duration,
    /// Maximum size of the request line and headers. As in Go, 4096 additional bytes are tolerated.
    pub max_header_bytes: usize,
    /// How long a response may go without writing, after the client has half-closed the connection,
    /// before it is cancelled.
    pub half_closed_grace: Duration,
    /// Whether to use vectored writes, which suit large response bodies such as the IPFS proxy's.
    pub large_bodies: bool,
    /// Maximum number of open connections per listener. At the limit, a new connection replaces the
    /// oldest one that is idle, makes no progress, or is an event subscription. If there is none,
    /// the new connection waits.
    pub max_connections: usize,
    /// The local and remote socket addresses, for error messages. The server sets them for each
    /// connection.
    pub ends: Option<(SocketAddr, SocketAddr)>,
}

impl ConnOptions {
    /// Returns Go's error message for a socket read that has timed out.
    pub(super) fn read_timeout_message(&self) -> String {
        match self.ends {
            Some((local, remote)) => {
                let version = if local.is_ipv4() { 4 } else { 6 };
                format!("read tcp{version} {local}->{remote}: i/o timeout")
            }
            None => "i/o timeout".to_owned(),
        }
    }
}

impl Default for ConnOptions {
    fn default() -> Self {
        Self {
            read_header_timeout: Duration::from_secs(5),
            read_timeout: Duration::ZERO,
            write_timeout: Duration::ZERO,
            idle_timeout: Duration::from_secs(120),
            max_header_bytes: 4096,
            half_closed_grace: Duration::from_secs(5),
            large_bodies: false,
            max_connections: MAX_CONNECTIONS.load(Ordering::Relaxed),
            ends: None,
        }
    }
}

/// Sets the process-wide default of [`ConnOptions::max_connections`]. It should be below the limit
/// on open files.
pub fn limit_connections(n_connections: usize) {
    MAX_CONNECTIONS.store(n_connections.max(1), Ordering::Relaxed);
}
