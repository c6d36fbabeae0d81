//! Detects dead connections to a peer that has come back, for example at a new address.
//!
//! Gossip is sent on the oldest connection to a peer, so a dead one loses messages until it is
//! closed.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use libp2p::core::ConnectedPoint;
use libp2p::swarm::behaviour::ConnectionEstablished;
use libp2p::swarm::{ConnectionId, FromSwarm, NetworkBehaviour as _};

use super::Worker;
use crate::addrs;

/// How long an older connection may take to respond after its peer has connected from another IP
/// address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of concurrent probes. Beyond it, TCP's own timeout closes a dead connection.
const MAX_PROBES: usize = 256;

/// The running probes. Each yields its connection if that is dead.
pub(super) type Probes = FuturesUnordered<BoxFuture<'static, Option<ConnectionId>>>;

impl Worker {
    /// Probes those connections to a peer that have another IP address than the new one at `addr`.
    pub(super) fn probe_older_connections(&mut self, peer: PeerId, addr: &Multiaddr) {
        let ip = addrs::ip(addr);
        for (&connection, seen) in &self.seen {
            let is_elsewhere = seen.peer == peer && (ip.is_none() || addrs::ip(&seen.addr) != ip);
            if is_elsewhere && self.probes.len() < MAX_PROBES {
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
