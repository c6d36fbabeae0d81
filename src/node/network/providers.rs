//! Publishes provider records to the DHTs: for new content promptly, and for all content before the
//! records expire.
//!
//! ```text
//!   schedule (queues, rounds, saved progress) ─▶ sort (by keyspace position) ─▶ sweep (regions) ─▶ DHT servers
//! ```
//!
//! The WAN and the LAN DHT each have a provider of their own, which is idle while no server of its
//! DHT responds. The three modules know the network only through the trait `sweep::Dht`, so `sim`
//! can run them against a simulated DHT.

mod explored;
mod members;
mod schedule;
#[cfg(test)]
mod sim;
mod sort;
mod sweep;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use base::task::Tasks;
use cluster_types::{Cid, Multiaddr};
use net::{Contact, Network, Scope};
use tracing::debug;

use self::members::MemberServers;
use self::schedule::Provider;
pub(crate) use self::schedule::{Content, INTERVAL, Listing, Progress};
use self::sweep::{Dht, Records, position};
pub(crate) use self::sweep::{REPLICATION, WORKERS};
use super::swarm::Members;

/// Handle for announcing content to both DHTs. Clones share the queues.
#[derive(Clone)]
pub(crate) struct Announcer {
    wan: Arc<Provider<NetworkDht>>,
    lan: Arc<Provider<NetworkDht>>,
}

impl Announcer {
    /// Starts one task for each DHT. `members` is `None` for a node without a cluster peer.
    pub(crate) fn start(
        network: &Network,
        content: &Content,
        members: Option<&Arc<OnceLock<Members>>>,
        tasks: &Tasks,
    ) -> Self {
        let start = |name, scope| {
            let dht = NetworkDht {
                network: network.clone(),
                scope,
                members: members.cloned().map(MemberServers::new),
            };
            let provider = Arc::new(Provider::new(name, dht, content.clone()));
            let running = Arc::clone(&provider);
            let stop = tasks.token();
            tasks.spawn("provider records", async move { running.run(stop).await });
            provider
        };

        Self {
            wan: start("wan", Scope::Wan),
            lan: start("lan", Scope::Lan),
        }
    }

    /// Queues new roots, and later their descendants, for announcement. Returns immediately.
    pub(crate) fn add(&self, roots: &[Cid]) {
        self.wan.add(roots);
        self.lan.add(roots);
    }

    /// Requests that all provided content be announced again, after the running round if there is
    /// one.
    pub(crate) fn reprovide(&self) {
        self.wan.request_round();
        self.lan.request_round();
    }

    /// Empties the queues of new roots. Returns the larger of the two DHTs' counts, because both
    /// queue the same roots.
    pub(crate) fn clear(&self) -> usize {
        self.wan.clear().max(self.lan.clear())
    }

    /// Returns the state of the announcements to one DHT.
    pub(crate) fn progress(&self, scope: Scope) -> Progress {
        match scope {
            Scope::Wan => self.wan.progress(),
            Scope::Lan => self.lan.progress(),
        }
    }
}

/// One DHT of the node's swarm.
struct NetworkDht {
    network: Network,
    scope: Scope,
    members: Option<MemberServers>,
}

impl Dht for NetworkDht {
    type Server = Contact;

    async fn closest(&self, key: &[u8]) -> Vec<(u64, Contact)> {
        // The sweep repeats a lookup without results, which also suits an empty routing table and a
        // busy network.
        let servers = self
            .network
            .closest_servers(self.scope, key)
            .await
            .unwrap_or_default();
        servers
            .into_iter()
            .map(|server| (position(&server.peer.to_bytes()), server))
            .collect()
    }

    async fn send(&self, server: &Contact, keys: Records<'_>) -> bool {
        if let Some(members) = &self.members
            && members
                .needs_no_records(&self.network, self.scope, server.peer, keys.clone())
                .await
        {
            return true;
        }

        let sent = self.network.add_provider(self.scope, server, keys).await;
        if let Err(cause) = &sent {
            debug!(
                target: "provider",
                peer = %server.peer,
                "provider records not confirmed: {cause}"
            );
        }
        sent.is_ok()
    }

    fn public_addrs(&self) -> BTreeSet<Multiaddr> {
        let addrs = self.network.listen_addrs().into_iter();
        addrs
            .filter(|addr| self.scope == Scope::Wan && net::is_public(addr))
            .collect()
    }
}
