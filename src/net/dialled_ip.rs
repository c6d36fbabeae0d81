//! Finds out which IP address a dial of a DNS name has reached.
//!
//! libp2p reports only the name, and the DNS and WebSocket transports hide the socket. They open it
//! while their dial is polled, so the lowest layer leaves the address in a task-local variable.

use std::cell::Cell;
use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use cluster_types::{Multiaddr, PeerId};
use parking_lot::Mutex;

use crate::addrs;

/// Maximum number of connections that the swarm has not reported yet. It never reports those that it
/// refuses, so the oldest entries are dropped.
const MAX_ENTRIES: usize = 256;

tokio::task_local! {
    static LAST_DIALLED: Cell<Option<IpAddr>>;
}

/// Notes that the current dial tries an address. The addresses of a name are tried in turn, so the
/// last one is that of the connection.
pub(super) fn note_attempt(addr: &Multiaddr) {
    // The variable does not exist during a dial of an IP address.
    let _ = LAST_DIALLED.try_with(|last| last.set(addrs::ips(addr).last()));
}

/// The IP addresses of the new connections that were dialled by name. The lock is held only briefly.
#[derive(Clone, Default)]
pub(super) struct ReachedIps(Arc<Mutex<VecDeque<(PeerId, Multiaddr, IpAddr)>>>);

impl ReachedIps {
    /// Runs a dial that the swarm knows as one of `name`, and records where it has ended.
    pub(super) async fn record<T>(
        self,
        name: Multiaddr,
        dial: impl Future<Output = io::Result<(PeerId, T)>>,
    ) -> io::Result<(PeerId, T)> {
        let watched = async { (dial.await, LAST_DIALLED.with(Cell::get)) };
        let (outcome, ip) = LAST_DIALLED.scope(Cell::new(None), watched).await;

        if let (Ok((peer, _)), Some(ip)) = (&outcome, ip) {
            let mut entries = self.0.lock();
            entries.truncate(MAX_ENTRIES - 1);
            entries.push_front((*peer, name, ip));
        }
        outcome
    }

    /// Returns the remote address of a new connection, with the IP address in place of a name.
    pub(super) fn take(&self, peer: PeerId, addr: &Multiaddr) -> Multiaddr {
        let mut entries = self.0.lock();
        let at = entries
            .iter()
            .position(|(known, name, _)| *known == peer && name == addr);

        at.and_then(|at| entries.remove(at))
            .and_then(|(_, _, ip)| addr.replace(0, |_| Some(ip.into())))
            .unwrap_or_else(|| addr.clone())
    }
}
