//! The connections between simulated daemons: their faults, and the commands that show them.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::{Ipfs, Response, World, body, error};

/// How long a dial takes if its packets are dropped.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);

/// A reason why two running daemons cannot exchange blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionFault {
    /// A dial fails at once.
    Rejects,
    /// A dial times out.
    Drops,
    /// A dial succeeds, and the connection is closed at once.
    Closes,
    /// The connection is listed, but pings time out.
    Stalled,
    /// The connection leads through a relay, which carries pings but no blocks.
    Relayed,
    /// Pings pass, but the daemon asks for no blocks until the connection is renewed. Kubo treats a
    /// connection like that if it was opened before its Bitswap had started.
    Deaf,
    /// Pings pass, but no connection carries blocks.
    NoBlocks,
}

impl Ipfs {
    /// Separates two daemons. Their peers stay connected.
    pub(crate) fn break_link(&self, a: usize, b: usize, fault: ConnectionFault) {
        let mut world = self.0.lock();
        world.link_faults.insert((a, b), fault);
        world.link_faults.insert((b, a), fault);
    }

    /// Makes the present connections of a daemon [deaf](ConnectionFault::Deaf). It still serves blocks.
    pub(crate) fn deafen(&self, at: usize) {
        let mut world = self.0.lock();
        for other in (0..world.daemons.len()).filter(|other| *other != at) {
            let fault = world.link_faults.entry((at, other));
            fault.or_insert(ConnectionFault::Deaf);
        }
    }

    pub(crate) fn repair_links(&self) {
        self.0.lock().link_faults.clear();
    }

    /// Returns how often any daemon has been told to close a connection.
    pub(crate) fn n_disconnects(&self) -> usize {
        self.0.lock().n_disconnects
    }
}

impl World {
    pub(super) fn connection_fault(&self, from: usize, to: usize) -> Option<ConnectionFault> {
        if self.apart.contains(&from) != self.apart.contains(&to) {
            return Some(ConnectionFault::Drops);
        }
        if self.daemons[to].run.is_cancelled() {
            return Some(ConnectionFault::Rejects);
        }
        self.link_faults.get(&(from, to)).copied()
    }

    /// Returns the daemon that has an ID or an escaped address.
    pub(super) fn find_daemon(&self, target: &str) -> Option<usize> {
        let id = target.rsplit("%2F").next().unwrap().parse().unwrap();
        self.daemons.iter().position(|daemon| daemon.repo.id == id)
    }

    /// Like [`Self::connection_fault`], for a daemon's ID or escaped address.
    fn fault_towards(&self, from: usize, target: &str) -> Option<ConnectionFault> {
        match self.find_daemon(target) {
            Some(to) => self.connection_fault(from, to),
            None => Some(ConnectionFault::Rejects),
        }
    }

    pub(super) fn list_peers(&self, at: usize) -> Response {
        let mut peers = Vec::new();
        for (other, daemon) in self.daemons.iter().enumerate() {
            let addr = match self.connection_fault(at, other) {
                None
                | Some(
                    ConnectionFault::Stalled | ConnectionFault::Deaf | ConnectionFault::NoBlocks,
                ) => "/ip4/192.0.2.1/tcp/4001",
                Some(ConnectionFault::Relayed) => "/ip4/192.0.2.1/tcp/4001/p2p-circuit",
                Some(_) => continue,
            };
            peers.push(json!({ "Addr": addr, "Peer": daemon.repo.id.to_string() }));
        }
        body(200, json!({ "Peers": peers }).to_string())
    }

    pub(super) fn connect(&self, at: usize, target: &str) -> BoxFuture<'static, Response> {
        match self.fault_towards(at, target) {
            Some(ConnectionFault::Rejects) => future::ready(error("connection refused")).boxed(),
            Some(ConnectionFault::Drops) => {
                sleep(DIAL_TIMEOUT).map(|()| error("i/o timeout")).boxed()
            }
            _ => future::ready(body(200, "{}".into())).boxed(),
        }
    }

    pub(super) fn disconnect(&mut self, at: usize, target: &str) -> Response {
        self.n_disconnects += 1;
        self.daemons[at].disconnected_at = Some(Instant::now());

        if let Some(other) = self.find_daemon(target) {
            let closed = [(at, other), (other, at)];
            self.link_faults
                .retain(|link, fault| *fault != ConnectionFault::Deaf || !closed.contains(link));
        }
        body(200, "{}".into())
    }

    pub(super) fn ping(&self, at: usize, target: &str) -> Response {
        match self.fault_towards(at, target) {
            None
            | Some(ConnectionFault::Relayed | ConnectionFault::Deaf | ConnectionFault::NoBlocks) => {
                body(200, r#"{"Success":true,"Time":1}"#.into())
            }
            Some(ConnectionFault::Rejects | ConnectionFault::Closes) => body(
                200,
                r#"{"Success":false,"Text":"Ping error: stream reset"}"#.into(),
            ),
            Some(ConnectionFault::Drops | ConnectionFault::Stalled) => {
                let first = Bytes::from(r#"{"Success":true,"Text":"PING x."}"#);
                Ok((
                    200,
                    stream::iter([Ok(first)]).chain(stream::pending()).boxed(),
                ))
            }
        }
    }
}
