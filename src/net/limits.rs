//! Connection limits and the connection manager. Go: go-libp2p `p2p/net/connmgr`.
//!
//! Above the high-water mark, the oldest connections are trimmed. Connections within their grace
//! period and connections to protected peers are exempt. As many others as the low-water mark says
//! stay open too.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use cluster_config as config;
use cluster_types::PeerId;
use cluster_types::go::size::bytes;
use libp2p::connection_limits::ConnectionLimits;
use libp2p::swarm::ConnectionId;
use tracing::info;

use super::stats::Limits;

/// One in this many inbound connections may still be in its handshake. Further ones are refused.
/// Go: Kubo `rcmgr_defaults.go`.
const PENDING_INCOMING_DIVISOR: u32 = 4;

/// Number of inbound handshakes that are allowed on any machine.
const MIN_PENDING_INCOMING: u32 = 128;

/// Maximum number of connections to one peer. Two are normal if both sides dial at the same time.
/// Go allows eight in each direction.
const MAX_PER_PEER: u32 = 16;

/// Lower bound of the inbound connection limit on any machine. Go: `clusterhost.go`,
/// `makeResourceMgr`.
const MIN_INCOMING: u32 = 800;

const MEBIBYTE: u64 = 1 << 20;

/// The watermarks and the grace period of the connection manager.
#[derive(Debug, Clone, Copy)]
pub(super) struct Watermarks {
    /// The connection manager starts closing connections when there are more than this many.
    pub(super) high: usize,
    /// The connection manager stops closing connections when this many of those that it may close
    /// remain.
    pub(super) low: usize,
    /// The connection manager never closes connections younger than this.
    pub(super) grace: Duration,
}

/// Connection limits derived from memory and file descriptors. `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Resources {
    max_connections: Option<u32>,
    max_incoming: Option<u32>,
}

impl Resources {
    /// Returns the effective limits, which [`hard_limits`] enforces and the metrics report.
    pub(super) fn limits(self, marks: Watermarks) -> Limits {
        let floor = floor(marks);
        Limits {
            max_connections: self.max_connections,
            max_incoming: self.max_incoming.map(|limit| limit.max(floor)),
        }
    }

    /// Derives and logs the connection limits. As in the Go implementation, a configured limit of 0
    /// means a quarter of the machine's memory, or half of the process's file descriptors.
    pub(super) fn new(config: &config::ResourceManager) -> Self {
        if !config.enabled {
            info!(target: "cluster", routine = true, "go-libp2p Resource Manager DISABLED");
            return Self {
                max_connections: None,
                max_incoming: None,
            };
        }

        let max_memory_bytes = match config.memory_limit_bytes {
            0 => (total_memory_bytes() / 4).max(MEBIBYTE),
            limit => limit,
        };
        let max_files = match config.file_descriptors_limit {
            0 => open_files_limit() / 2,
            limit => limit,
        };

        info!(
            target: "cluster",
            routine = true,
            "go-libp2p Resource Manager ENABLED: Limits based on max_memory: {}, max_fds: \
             {max_files}",
            bytes(max_memory_bytes)
        );
        Self::of(max_memory_bytes, max_files)
    }

    /// Derives the limits of the embedded node, which runs in the same process as the cluster peer.
    pub(super) fn of_node() -> Self {
        Self::of(total_memory_bytes() / 4, open_files_limit() / 2)
    }

    /// Allows one connection per file descriptor and one inbound connection per MiB of memory.
    fn of(max_memory_bytes: u64, max_files: u64) -> Self {
        let count = |n: u64| u32::try_from(n).unwrap_or(u32::MAX);
        Self {
            max_connections: Some(count(max_files)),
            max_incoming: Some(count(max_memory_bytes / MEBIBYTE)),
        }
    }
}

/// Returns the hard limits that the swarm checks before it establishes a connection. The inbound
/// limit is kept above the high-water mark, so that the connection manager trims connections before
/// new ones are refused.
pub(super) fn hard_limits(marks: Watermarks, resources: Resources) -> ConnectionLimits {
    let limits = resources.limits(marks);
    let max_incoming = limits.max_incoming.min(limits.max_connections);
    let max_pending = max_incoming.unwrap_or(MIN_INCOMING) / PENDING_INCOMING_DIVISOR;

    ConnectionLimits::default()
        .with_max_pending_incoming(Some(max_pending.max(MIN_PENDING_INCOMING)))
        .with_max_established_per_peer(Some(MAX_PER_PEER))
        .with_max_established_incoming(limits.max_incoming)
        .with_max_established(limits.max_connections)
}

/// Returns the lower bound of the inbound connection limit: twice the connection manager's
/// high-water mark, and at least [`MIN_INCOMING`].
fn floor(marks: Watermarks) -> u32 {
    u32::try_from(marks.high.saturating_mul(2))
        .unwrap_or(u32::MAX)
        .max(MIN_INCOMING)
}

/// Returns the machine's total memory in bytes, or `u64::MAX` if it is unknown.
fn total_memory_bytes() -> u64 {
    base::machine::total_memory_bytes().unwrap_or(u64::MAX)
}

/// Returns the process's limit on open file descriptors.
fn open_files_limit() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile)
        .current
        .unwrap_or(u64::MAX)
}

/// The open connections, each with its peer and the time it was established.
#[derive(Debug, Default)]
pub(super) struct Connections {
    by_id: HashMap<ConnectionId, (PeerId, Instant)>,
}

impl Connections {
    pub(super) fn opened(&mut self, id: ConnectionId, peer: PeerId, now: Instant) {
        self.by_id.insert(id, (peer, now));
    }

    pub(super) fn closed(&mut self, id: ConnectionId) {
        self.by_id.remove(&id);
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the connections that the connection manager should close now, oldest first. Those to
    /// the `valued` peers come last.
    pub(super) fn excess(
        &self,
        marks: Watermarks,
        is_protected: impl Fn(&PeerId) -> bool,
        valued: &[PeerId],
        now: Instant,
    ) -> Vec<ConnectionId> {
        if self.by_id.len() <= marks.high {
            return Vec::new();
        }

        let is_spared = |peer: &PeerId, since: Instant| {
            now.duration_since(since) < marks.grace || is_protected(peer)
        };
        let mut candidates: Vec<(bool, Instant, ConnectionId)> = self
            .by_id
            .iter()
            .filter(|(_, (peer, since))| !is_spared(peer, *since))
            .map(|(id, (peer, since))| (valued.contains(peer), *since, *id))
            .collect();

        candidates.sort_unstable();
        candidates.truncate(candidates.len().saturating_sub(marks.low));
        candidates.into_iter().map(|(_, _, id)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_derived_from_resource_config() {
        let off = config::ResourceManager {
            enabled: false,
            memory_limit_bytes: 1,
            file_descriptors_limit: 1,
        };
        assert_eq!(
            Resources::new(&off),
            Resources {
                max_connections: None,
                max_incoming: None
            }
        );
        let set = config::ResourceManager {
            enabled: true,
            memory_limit_bytes: 5000 * MEBIBYTE,
            file_descriptors_limit: 300,
        };
        assert_eq!(
            Resources::new(&set),
            Resources {
                max_connections: Some(300),
                max_incoming: Some(5000)
            }
        );
        let automatic = config::ResourceManager {
            enabled: true,
            memory_limit_bytes: 0,
            file_descriptors_limit: 0,
        };
        let resolved = Resources::new(&automatic);
        assert!(
            resolved.max_connections > Some(100) && resolved.max_incoming >= Some(1),
            "{resolved:?}"
        );
    }

    #[test]
    fn oldest_unprotected_connections_are_trimmed_first() {
        let start = Instant::now();
        let peers: Vec<PeerId> = (0..6).map(|_| PeerId::random()).collect();
        let mut connections = Connections::default();
        for (i, peer) in peers.iter().enumerate() {
            connections.opened(
                ConnectionId::new_unchecked(i),
                *peer,
                start + Duration::from_secs(i as u64),
            );
        }
        let marks = Watermarks {
            high: 5,
            low: 3,
            grace: Duration::from_secs(10),
        };
        let is_protected = |peer: &PeerId| *peer == peers[0];
        let excess = |now| connections.excess(marks, is_protected, &peers[2..3], now);
        assert!(excess(start + Duration::from_secs(10)).is_empty());
        let ids = [1, 3].map(ConnectionId::new_unchecked);
        assert_eq!(excess(start + Duration::from_secs(60)), ids);
        connections.closed(ConnectionId::new_unchecked(5));
        assert!(
            connections
                .excess(marks, is_protected, &[], start + Duration::from_secs(60))
                .is_empty()
        );
    }
}
