//! Detects handshakes that failed because the remote has a different secret, and logs rate-limited
//! log lines about them.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use std::{fmt, io};

use cluster_types::Multiaddr;
use cluster_types::api::failure::dial::SWARM_KEY;
use futures::{AsyncRead, AsyncWrite};
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use tracing::info;

/// Minimum interval between log lines about one remote address. A peer with the wrong secret
/// redials every 30 seconds.
const LOG_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Maximum number of tracked remote addresses. Further addresses are not logged until older entries
/// expire.
const MAX_REMOTES: usize = 256;

/// The first message of every libp2p peer, in either direction: the multistream-select header with
/// its length.
pub(super) const GREETING: &[u8] = b"\x13/multistream/1.0.0\n";

/// What is said about a remote that seems to have a different secret. The fields describe this
/// side.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mismatch {
    pub(super) has_secret: bool,
    pub(super) is_ipfs_node: bool,
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.is_ipfs_node, self.has_secret) {
            (true, true) => write!(
                f,
                "that IPFS node probably has another {SWARM_KEY}, or none"
            ),
            (true, false) => write!(
                f,
                "that IPFS node probably has a {SWARM_KEY}, and this one has none"
            ),
            (false, true) => f.write_str("it probably has another cluster secret, or none"),
            (false, false) => f.write_str("it probably has a cluster secret, and we have none"),
        }
    }
}

/// What a remote has sent in place of [`GREETING`], after decryption with our secret.
#[derive(Debug, Clone, Copy)]
pub(super) enum Greeting {
    Nothing,
    /// The greeting or its beginning, which shows that the secrets are equal.
    Readable,
    Garbage,
}

/// A socket that compares the first bytes that it reads with [`GREETING`].
pub(super) struct GreetingCheck<S> {
    socket: S,
    /// The part of the greeting that has not arrived yet. It is empty once the result is final.
    expected: &'static [u8],
    /// The handshake locks this once, after it has failed.
    result: Arc<Mutex<Greeting>>,
}

impl<S> GreetingCheck<S> {
    pub(super) const fn new(socket: S, result: Arc<Mutex<Greeting>>) -> Self {
        Self {
            socket,
            expected: GREETING,
            result,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for GreetingCheck<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let n_read = ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;

        let n_compared = n_read.min(self.expected.len());
        if n_compared > 0 {
            let (result, rest) = match self.expected.strip_prefix(&buf[..n_compared]) {
                Some(rest) => (Greeting::Readable, rest),
                None => (Greeting::Garbage, &[][..]),
            };
            self.expected = rest;
            *self.result.lock() = result;
        }

        Poll::Ready(Ok(n_read))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for GreetingCheck<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx)
    }
}

/// The time of the last line about each remote address. A failed handshake holds the lock briefly.
#[derive(Debug, Default)]
pub(super) struct SecretMismatchLog {
    logged: Mutex<HashMap<Multiaddr, Instant>>,
}

impl SecretMismatchLog {
    /// Logs that a remote peer probably has a different secret, unless this was logged recently.
    /// That is no warning, because other clusters on the LAN are found and dialled too.
    pub(super) fn log(&self, endpoint: &ConnectedPoint, mismatch: Mismatch) {
        let remote = endpoint.get_remote_address();
        if !self.is_new(key(remote, endpoint.is_listener()), Instant::now()) {
            return;
        }

        let direction = if endpoint.is_dialer() { "to" } else { "from" };
        info!(target: "cluster", "connection {direction} {remote} refused: {mismatch}");
    }

    fn is_new(&self, remote: Multiaddr, now: Instant) -> bool {
        let is_recent = |at: &Instant| now.duration_since(*at) < LOG_INTERVAL;
        let mut logged = self.logged.lock();
        if logged.get(&remote).is_some_and(is_recent) {
            return false;
        }

        if logged.len() >= MAX_REMOTES {
            logged.retain(|_, at| is_recent(at));
        }
        if logged.len() >= MAX_REMOTES {
            return false;
        }

        logged.insert(remote, now);
        true
    }
}

/// Returns the rate-limiting key of a remote address. The ephemeral port of an inbound connection
/// is removed.
fn key(remote: &Multiaddr, is_incoming: bool) -> Multiaddr {
    if !is_incoming {
        return remote.clone();
    }
    remote
        .iter()
        .filter(|part| !matches!(part, Protocol::Tcp(_) | Protocol::P2p(_)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_rate_limited_regardless_of_port() {
        let mismatch_log = SecretMismatchLog::default();
        let start = Instant::now();
        let from = |port: u16| key(&format!("/ip4/192.0.2.1/tcp/{port}").parse().unwrap(), true);
        assert!(mismatch_log.is_new(from(1), start));
        assert!(!mismatch_log.is_new(from(2), start + LOG_INTERVAL / 2));
        assert!(mismatch_log.is_new(from(3), start + LOG_INTERVAL));
    }

    #[test]
    fn tracked_remotes_are_bounded() {
        let mismatch_log = SecretMismatchLog::default();
        let start = Instant::now();
        let remote = |i: usize| {
            format!("/ip4/192.0.{}.{}/tcp/1", i / 256, i % 256)
                .parse::<Multiaddr>()
                .unwrap()
        };
        let n_logged = (0..2 * MAX_REMOTES)
            .filter(|i| mismatch_log.is_new(remote(*i), start))
            .count();
        assert_eq!(n_logged, MAX_REMOTES);
        assert!(mismatch_log.is_new(remote(3 * MAX_REMOTES), start + LOG_INTERVAL));
    }
}
