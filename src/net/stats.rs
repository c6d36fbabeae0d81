//! Swarm statistics for the metrics endpoint: connections, key types, identify messages and
//! streams.

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use cluster_types::{Bandwidths, Multiaddr};
use libp2p::core::ConnectedPoint;
use libp2p::identity::KeyType;
use libp2p::multiaddr::Protocol;

use super::Network;

/// Label values for the direction of a connection.
const DIRECTIONS: [&str; 2] = ["inbound", "outbound"];

const TRANSPORTS: [&str; 3] = ["tcp", "websocket", "p2p-circuit"];

const SECURITIES: [&str; 2] = ["/noise", "/tls/1.0.0"];

const IP_VERSIONS: [&str; 3] = ["ip4", "ip6", "unknown"];

const KEY_TYPES: [&str; 4] = ["Ed25519", "RSA", "Secp256k1", "ECDSA"];

/// The counters of a swarm. Each array is indexed like the label constants of this module.
#[derive(Default)]
pub(super) struct Counts {
    connections: [AtomicI64; 2],
    opened: [[[[AtomicU64; 3]; 2]; 3]; 2],
    key_types: [[AtomicU64; 4]; 2],
    identified: [AtomicU64; 2],
    limits: OnceLock<Limits>,
}

/// The configured connection limits. `None` means unlimited.
#[derive(Debug, Clone, Copy, Default)]
pub struct Limits {
    /// Maximum number of inbound and outbound connections together.
    pub max_connections: Option<u32>,
    /// Maximum number of inbound connections.
    pub max_incoming: Option<u32>,
}

impl Counts {
    /// Counts a successful connection handshake.
    pub(super) fn upgraded(&self, endpoint: &ConnectedPoint, security: &str) {
        let addr = endpoint.get_remote_address();
        let security = usize::from(security != SECURITIES[0]);
        let (transport, ip) = kind(addr);
        self.opened[usize::from(endpoint.is_dialer())][transport][security][ip]
            .fetch_add(1, Ordering::Relaxed);
    }

    /// Adds `change` to the number of open connections in one direction.
    pub(super) fn connected(&self, is_dialer: bool, change: i64) {
        self.connections[usize::from(is_dialer)].fetch_add(change, Ordering::Relaxed);
    }

    /// Counts the key type of the remote peer of a connection.
    pub(super) fn key(&self, is_dialer: bool, key: KeyType) {
        let place = match key {
            KeyType::Ed25519 => 0,
            KeyType::RSA => 1,
            KeyType::Secp256k1 => 2,
            KeyType::Ecdsa => 3,
        };
        self.key_types[usize::from(is_dialer)][place].fetch_add(1, Ordering::Relaxed);
    }

    /// Counts an identify message that was sent (`is_us`) or received.
    pub(super) fn identified(&self, is_us: bool) {
        self.identified[usize::from(is_us)].fetch_add(1, Ordering::Relaxed);
    }

    /// Records the connection limits of the swarm.
    pub(super) fn set_limits(&self, limits: Limits) {
        // The limits can be set only once; later calls are ignored.
        let _ = self.limits.set(limits);
    }

    /// Returns the number of connections since startup for each set of labels that has any.
    fn opened_by_labels(&self) -> Vec<Opened> {
        let mut opened = Vec::new();
        for (direction, by_transport) in DIRECTIONS.into_iter().zip(&self.opened) {
            for (transport, by_security) in TRANSPORTS.into_iter().zip(by_transport) {
                for (security, by_ip_version) in SECURITIES.into_iter().zip(by_security) {
                    for (ip_version, n) in IP_VERSIONS.into_iter().zip(by_ip_version) {
                        let labels = [
                            ("dir", direction),
                            ("early_muxer", "false"),
                            ("ip_version", ip_version),
                            ("muxer", "/yamux/1.0.0"),
                            ("security", security),
                            ("transport", transport),
                        ];
                        opened.push((labels, n.load(Ordering::Relaxed)));
                    }
                }
            }
        }

        opened.retain(|(_, n)| *n > 0);
        opened
    }

    /// Returns `(direction, key type, count)` for the key types that remote peers have used.
    fn used_key_types(&self) -> Vec<(&'static str, &'static str, u64)> {
        let mut key_types = Vec::new();
        for (direction, by_key_type) in DIRECTIONS.into_iter().zip(&self.key_types) {
            for (key_type, n) in KEY_TYPES.into_iter().zip(by_key_type) {
                key_types.push((direction, key_type, n.load(Ordering::Relaxed)));
            }
        }

        key_types.retain(|(_, _, n)| *n > 0);
        key_types
    }
}

/// Returns the indexes of an address's transport in [`TRANSPORTS`] and its IP version in
/// [`IP_VERSIONS`].
fn kind(addr: &Multiaddr) -> (usize, usize) {
    let mut transport = 0;
    let mut ip = 2;
    for part in addr {
        match part {
            Protocol::Ip4(_) if ip == 2 => ip = 0,
            Protocol::Ip6(_) if ip == 2 => ip = 1,
            Protocol::Ws(_) | Protocol::Wss(_) => transport = 1,
            Protocol::P2pCircuit => return (2, ip),
            _ => {}
        }
    }
    (transport, ip)
}

/// A set of metric labels, and the number of connections that were opened with those labels.
pub type Opened = ([(&'static str, &'static str); 6], u64);

/// A snapshot of the statistics of a swarm.
#[derive(Debug, Clone)]
pub struct Stats {
    /// Number of open connections by direction.
    pub connections: [(&'static str, i64); 2],
    /// Number of connections opened since startup, by label set.
    pub opened: Vec<Opened>,
    /// Number of connections since startup, as `(direction, remote key type, count)`.
    pub key_types: Vec<(&'static str, &'static str, u64)>,
    /// Numbers of libp2p identify messages sent and received.
    pub identified: [(&'static str, u64); 2],
    /// Number of open streams per protocol, as `[inbound, outbound]`.
    pub streams: BTreeMap<String, [i64; 2]>,
    /// Bytes transferred per protocol since startup.
    pub traffic: Bandwidths,
    /// The configured connection limits.
    pub limits: Limits,
}

impl Network {
    /// Returns the statistics of this swarm since startup.
    pub fn stats(&self) -> Stats {
        let counts = &self.shared.traffic.counts;
        let n_open = |dir: usize| counts.connections[dir].load(Ordering::Relaxed);
        let n_identified = |dir: usize| counts.identified[dir].load(Ordering::Relaxed);

        Stats {
            opened: counts.opened_by_labels(),
            key_types: counts.used_key_types(),
            connections: [0, 1].map(|dir| (DIRECTIONS[dir], n_open(dir))),
            identified: [0, 1].map(|dir| (DIRECTIONS[dir], n_identified(dir))),
            streams: self.shared.traffic.open_streams(),
            traffic: self.shared.traffic.totals(),
            limits: counts.limits.get().copied().unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_labelled_by_transport_and_ip_version() {
        let addrs = [
            ("/ip4/1.2.3.4/tcp/1", (0, 0)),
            ("/ip6/::1/tcp/1/ws", (1, 1)),
            ("/dns4/a/tcp/1/wss", (1, 2)),
            (
                "/ip4/1.2.3.4/tcp/1/p2p/12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt/p2p-circuit",
                (2, 0),
            ),
        ];
        for (addr, expected) in addrs {
            assert_eq!(kind(&addr.parse().unwrap()), expected, "{addr}");
        }
    }
}
