//! Limits of connections.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// See [`limit_connections`].
static MAX_CONNECTIONS: AtomicUsize = AtomicUsize::new(16_384);

/// Limits of a connection. A duration of zero is no limit.
#[derive(Debug, Clone, Copy)]
pub struct ConnOptions {
    /// Longest time from the first byte of a head, or from the accept, to its end; 0 falls back to `read_timeout`.
    pub read_header_timeout: Duration,
    /// Longest time for a whole request.
    pub read_timeout: Duration,
    /// Longest time from a head to the end of its answer.
    pub write_timeout: Duration,
    /// Longest silence between requests; 0 falls back to `read_timeout`.
    pub idle_timeout: Duration,
    /// Largest head; 4096 bytes more are let through, as Go does.
    pub max_header_bytes: usize,
    /// How long an answer of which nothing is written goes on after its client has ended its side.
    pub half_closed_grace: Duration,
    /// Whether answers are mostly large pieces (the proxy) or mostly many small ones.
    pub large_bodies: bool,
    /// Connections open at a time on one listener. One more replaces the oldest that is idle, does not read or
    /// only subscribes to events. If there is none, it waits.
    pub max_connections: usize,
    /// Our end and the other one, for error messages; set for each connection.
    pub ends: Option<(SocketAddr, SocketAddr)>,
}

impl ConnOptions {
    /// Go's message for a read that has timed out.
    pub(super) fn late(&self) -> String {
        match self.ends {
            Some((ours, theirs)) => {
                let version = if ours.is_ipv4() { 4 } else { 6 };
                format!("read tcp{version} {ours}->{theirs}: i/o timeout")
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

/// Sets the default of [`ConnOptions::max_connections`]: fewer than the process may have files.
pub fn limit_connections(n_connections: usize) {
    MAX_CONNECTIONS.store(n_connections.max(1), Ordering::Relaxed);
}
