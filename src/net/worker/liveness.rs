//! Closes dead connections, especially those to a peer that has come back at a new address.
//!
//! Gossip is sent on the oldest connection to a peer, so a dead one loses messages until it is
//! closed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use libp2p::core::ConnectedPoint;
use libp2p::swarm::behaviour::ConnectionEstablished;
use libp2p::swarm::{ConnectionId, FromSwarm, NetworkBehaviour as _};
use tracing::debug;

use super::Worker;
use crate::addrs;

/// How long an older connection may take to respond after its peer has connected again. Go has no
/// such probe. A wrong verdict costs little, because the peer keeps its newer connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of concurrent probes. Beyond it, TCP's own timeout closes a dead connection.
const MAX_PROBES: usize = 256;

/// The running probes. Each yields its connection if that is dead.
pub(super) type Probes = FuturesUnordered<BoxFuture<'static, Option<ConnectionId>>>;

impl Worker {
    /// Probes those connections to a peer that have another IP address than the new one at `addr`.
    /// QUIC connections are always probed, because no kernel closes them when a process dies.
    pub(super) fn probe_older_connections(&mut self, peer: PeerId, addr: &Multiaddr) {
        let ip = addrs::ip(addr);
        for (&connection, seen) in self.seen.iter().filter(|(_, seen)| seen.peer == peer) {
            let is_elsewhere = ip.is_none() || addrs::ip(&seen.addr) != ip;
            let is_doubtful = is_elsewhere || addrs::is_quic(&seen.addr);
            if is_doubtful && self.probes.len() < MAX_PROBES {
                let streams = Arc::clone(&self.shared.streams);
                let probe = async move {
                    let answered =
                        tokio::time::timeout(PROBE_TIMEOUT, streams.probe(&peer, connection)).await;
                    answered.is_err().then_some(connection)
                };
                self.probes.push(probe.boxed());
            }
        }
    }

    /// Closes a connection that has not responded to a probe, unless it is its peer's last one.
    pub(super) fn on_probe_failed(&mut self, connection: ConnectionId) {
        let Some(peer) = self.seen.get(&connection).map(|seen| seen.peer) else {
            return;
        };
        if self.seen.values().filter(|seen| seen.peer == peer).count() > 1 {
            self.close_dead(connection);
        }
    }

    /// Closes a connection whose ping has timed out. On a slow link, a ping waits behind the blocks
    /// of the embedded node, so a transfer keeps the connection open.
    pub(super) fn on_ping_timeout(&mut self, peer: &PeerId, connection: ConnectionId) {
        let is_transferring =
            self.has_contacts && self.shared.streams.is_busy(peer, Instant::now());
        if !is_transferring {
            self.close_dead(connection);
        }
    }

    fn close_dead(&mut self, connection: ConnectionId) {
        debug!(target: "swarm2", %connection, "no response: closing the connection");
        self.swarm.close_connection(connection);
    }

    /// Sends this peer's gossip subscriptions again after one of several connections to `peer` has
    /// closed. libp2p sends them only on the first connection, so a peer that restarted while that
    /// one lingered would never learn them.
    pub(super) fn resubscribe(
        &mut self,
        peer: PeerId,
        connection: ConnectionId,
        endpoint: &ConnectedPoint,
    ) {
        let Some(gossip) = self.swarm.behaviour_mut().gossip.as_mut() else {
            return;
        };

        // The event is not real, so it bypasses the wrapper that tracks connections.
        (**gossip).on_swarm_event(FromSwarm::ConnectionEstablished(ConnectionEstablished {
            peer_id: peer,
            connection_id: connection,
            endpoint,
            failed_addresses: &[],
            other_established: 0,
        }));

        for subscription in self.subscriptions.values() {
            subscription.on_missed(&peer);
        }
    }
}
