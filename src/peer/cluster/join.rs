//! Joining a cluster by one of its peers. (Go: `cluster.go`, `Join`)

use cluster_compat::api::Result;
use cluster_compat::types::{Id, Multiaddr, PeerId, multiaddr_peer};
use futures::{StreamExt as _, stream};
use net::rpc::Call;
use tracing::{error, info};
use wire::msgpack::Writer;

use super::jobs::MET_PEER_LIFETIME;
use super::members::{ANSWER_LIMIT, MAX_ASKED, NOTHING};
use super::{Cluster, failed};

impl Cluster {
    /// Joins by each of the addresses, one after another, in the background. Failures are logged and no more, unless this
    /// peer is no member of any cluster yet: then it tries again.
    pub fn join_in_background(&self, addrs: Vec<Multiaddr>) {
        if addrs.is_empty() {
            return;
        }
        let cluster = self.clone();
        self.inner.tasks.spawn_until_stopped("join", async move {
            addrs.iter().for_each(|addr| info!(target: "service", "Bootstrapping to {addr}"));
            let mut logged = Vec::new();
            loop {
                for addr in &addrs {
                    if let Err(cause) = cluster.join(addr).await {
                        let failure = format!("bootstrap to {addr} failed: {cause}");
                        if !logged.contains(&failure) {
                            error!(target: "service", "{failure}");
                            logged.push(failure);
                        }
                    }
                }
                let members = cluster.inner.consensus.peers().await.unwrap_or_default();
                if logged.is_empty() || members.contains(&cluster.inner.peer) {
                    return;
                }
                tokio::time::sleep(PAUSE).await;
            }
        });
    }

    async fn join(&self, addr: &Multiaddr) -> Result<()> {
        let inner = &self.inner;
        let peer = inner.network.import_addr(addr).await.map_err(failed)?;
        if peer == inner.peer {
            return Ok(());
        }
        self.meet_members_of(peer).await;
        // it asks back who we are, by the address it sees us come from
        let own = Writer::one(|out| out.peer(&inner.peer));
        self.ask(peer, Call::PeerAdd, &own, Some(JOIN_LIMIT)).await.map_err(failed)?;
        inner.monitor.assume_alive(peer, MET_PEER_LIFETIME);
        if inner.consensus.can_remove() {
            // A member that was added just before this one may be needed for the quorum at any moment.
            self.meet_missing().await;
        }
        self.inform_all().await;
        self.ping().await;
        self.connect_swarms_after(inner.config.monitor_ping_interval.to_std());
        info!(target: "cluster", "{}: joined {peer}'s cluster", inner.peer);
        let cluster = self.clone();
        inner
            .tasks
            .spawn_until_stopped("recover after join", async move { cluster.recover_lost_now().await });
        let cluster = self.clone();
        inner.tasks.spawn_until_stopped("meet after join", async move {
            tokio::time::sleep(TOGETHER).await;
            cluster.meet_missing().await;
        });
        Ok(())
    }
}

impl Cluster {
    /// Connects to members that a member knows. Two peers that joined by a third could not reach each other before they found
    /// each other in the DHT; and a leader that takes this peer in has to reach it.
    async fn meet_members_of(&self, peer: PeerId) {
        self.meet_by(peer, |_| true).await;
    }

    /// Connects to members whose addresses this peer does not know, by those that it is connected to: two that joined at the same
    /// moment do not know of each other.
    pub(super) async fn meet_missing(&self) {
        let connected = self.inner.network.connected_peers();
        let members = self.inner.consensus.peers().await.unwrap_or_default();
        let (known, missing): (Vec<PeerId>, Vec<PeerId>) = members
            .into_iter()
            .filter(|member| *member != self.inner.peer)
            .partition(|member| connected.contains(member));
        let is_unknown = |member: &PeerId| self.inner.network.addrs_of(&[*member]).is_empty();
        let missing: Vec<PeerId> = missing.into_iter().filter(is_unknown).collect();
        if missing.is_empty() {
            return;
        }
        for member in
            known.into_iter().filter(|member| self.inner.consensus.is_trusted(member)).take(MAX_GUIDES)
        {
            self.meet_by(member, |addr| multiaddr_peer(addr).is_some_and(|peer| missing.contains(&peer)))
                .await;
        }
    }

    /// Connects to peers whose addresses a member knows and that are `wanted`.
    async fn meet_by(&self, peer: PeerId, wanted: impl Fn(&Multiaddr) -> bool) {
        let met = async {
            let members = self.seen_by(peer).await?;
            let known = members.cluster_peers_addresses.unwrap_or_default();
            let met = stream::iter(known.into_iter().filter(wanted)).take(MAX_MET).map(|addr| async move {
                let member = self.inner.network.import_addr(&addr).await.ok()?;
                self.ask(member, Call::Id, NOTHING, Some(ANSWER_LIMIT)).await.ok()
            });
            Some(met.buffer_unordered(MAX_ASKED).count().await)
        };
        // who is not met now may find this peer by itself
        let _ = tokio::time::timeout(MEET_LIMIT, met).await;
    }

    /// A peer's own description, with the members that it knows.
    async fn seen_by(&self, peer: PeerId) -> Option<Id> {
        let reply = self.ask(peer, Call::Id, NOTHING, Some(ANSWER_LIMIT)).await.ok()?;
        wire::id::decode(&reply).ok()
    }
}

/// How long after this peer others may have joined that did not know of it.
const TOGETHER: std::time::Duration = std::time::Duration::from_secs(3);

/// Trusted members that are asked where others are.
const MAX_GUIDES: usize = 3;

/// Addresses that are tried, of which a member may have several; others are found in the DHT.
const MAX_MET: usize = 128;

/// How long a newcomer tries to reach the members before it asks to be one.
const MEET_LIMIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Pause before a peer without a cluster tries again to join one.
const PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// How long the peer that we join by may take to ask us back; it may have to wait for its daemon meanwhile.
const JOIN_LIMIT: std::time::Duration = std::time::Duration::from_secs(60);
