//! Rate-limited warnings about failed handshakes that suggest a peer with a different cluster secret.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_compat::types::Multiaddr;
use libp2p::core::ConnectedPoint;
use libp2p::multiaddr::Protocol;
use parking_lot::Mutex;
use tracing::warn;

/// Minimum interval between warnings about one remote address. A peer with the wrong secret redials every 30 seconds.
const WARNING_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Maximum number of tracked remote addresses. Further addresses are not logged until older entries expire.
const MAX_REMOTES: usize = 256;

/// The time of the last warning for each remote address. A failed handshake holds the lock briefly.
#[derive(Debug, Default)]
pub(super) struct SecretMismatchLog {
    logged: Mutex<HashMap<Multiaddr, Instant>>,
}

impl SecretMismatchLog {
    /// Warns that a remote peer probably has a different cluster secret, unless this was logged recently.
    pub(super) fn log(&self, endpoint: &ConnectedPoint, is_private: bool) {
        let remote = endpoint.get_remote_address();
        if !self.is_new(key(remote, endpoint.is_listener()), Instant::now()) {
            return;
        }
        let direction = if endpoint.is_dialer() { "to" } else { "from" };
        if is_private {
            warn!(target: "cluster", "connection {direction} {remote} refused: it probably has another cluster secret, or none");
        } else {
            warn!(target: "cluster", "connection {direction} {remote} refused: it probably has a cluster secret, and we have none");
        }
    }

    fn is_new(&self, remote: Multiaddr, now: Instant) -> bool {
        let mut logged = self.logged.lock();
        if logged.get(&remote).is_some_and(|at| now.duration_since(*at) < WARNING_INTERVAL) {
            return false;
        }
        if logged.len() >= MAX_REMOTES {
            logged.retain(|_, at| now.duration_since(*at) < WARNING_INTERVAL);
        }
        if logged.len() >= MAX_REMOTES {
            return false;
        }
        logged.insert(remote, now);
        true
    }
}

/// Returns the rate-limiting key of a remote address. The ephemeral port of an inbound connection is removed.
fn key(remote: &Multiaddr, is_incoming: bool) -> Multiaddr {
    if !is_incoming {
        return remote.clone();
    }
    remote.iter().filter(|part| !matches!(part, Protocol::Tcp(_) | Protocol::P2p(_))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_rate_limited_regardless_of_port() {
        let (mismatch_log, start) = (SecretMismatchLog::default(), Instant::now());
        let from = |port: u16| key(&format!("/ip4/192.0.2.1/tcp/{port}").parse().unwrap(), true);
        assert!(mismatch_log.is_new(from(1), start));
        assert!(!mismatch_log.is_new(from(2), start + WARNING_INTERVAL / 2));
        assert!(mismatch_log.is_new(from(3), start + WARNING_INTERVAL));
    }

    #[test]
    fn tracked_remotes_are_bounded() {
        let (mismatch_log, start) = (SecretMismatchLog::default(), Instant::now());
        let remote =
            |i: usize| format!("/ip4/192.0.{}.{}/tcp/1", i / 256, i % 256).parse::<Multiaddr>().unwrap();
        let n_logged = (0..2 * MAX_REMOTES).filter(|i| mismatch_log.is_new(remote(*i), start)).count();
        assert_eq!(n_logged, MAX_REMOTES);
        assert!(mismatch_log.is_new(remote(3 * MAX_REMOTES), start + WARNING_INTERVAL));
    }
}
