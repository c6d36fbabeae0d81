//! Joining a cluster through one of its members. Go: `cluster.go`, `Join`.

use std::sync::Arc;

use base::task::Tasks;
use cluster_compat::api::Result;
use cluster_compat::config;
use cluster_compat::types::{Multiaddr, PeerId};
use net::Network;
use net::monitor::Monitor;
use net::rpc::Call;
use state::consensus::Consensus;
use tracing::{error, info};
use wire::msgpack::Writer;

use super::connector::{Connector, NEW_PEER_LIFETIME};
use super::handles::Handles;
use super::internal_error;
use super::members::MemberClient;
use super::pinset_watch::PinsetWatch;
use super::publisher::MetricPublisher;

/// Delay after a join before this peer looks for members that joined at the same time.
const CONCURRENT_JOIN_DELAY: std::time::Duration = std::time::Duration::from_secs(3);

/// Delay between join attempts of a peer that is not yet a member of any cluster.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

/// Timeout of the join request. The contacted member requests this peer's identity before it responds, and that request
/// may have to wait for an IPFS daemon.
const JOIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// Joins a cluster through bootstrap addresses.
pub(super) struct Joiner {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: Network,
    monitor: Monitor,
    tasks: Tasks,
    members: Arc<MemberClient>,
    publisher: Arc<MetricPublisher>,
    pinset_watch: Arc<PinsetWatch>,
    connector: Arc<Connector>,
}

impl Joiner {
    pub(super) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        publisher: &Arc<MetricPublisher>,
        pinset_watch: &Arc<PinsetWatch>,
        connector: &Arc<Connector>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            monitor: handles.monitor.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            publisher: Arc::clone(publisher),
            pinset_watch: Arc::clone(pinset_watch),
            connector: Arc::clone(connector),
        })
    }

    /// Starts the task that joins through each address in turn. It retries after failures until this peer is a member.
    pub(super) fn join_in_background(self: &Arc<Self>, addrs: Vec<Multiaddr>) {
        if addrs.is_empty() {
            return;
        }
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("join", async move {
            addrs.iter().for_each(|addr| info!(target: "service", "Bootstrapping to {addr}"));
            let mut logged = Vec::new();
            loop {
                for addr in &addrs {
                    if let Err(cause) = this.join(addr).await {
                        let failure = format!("bootstrap to {addr} failed: {cause}");
                        if !logged.contains(&failure) {
                            error!(target: "service", "{failure}");
                            logged.push(failure);
                        }
                    }
                }
                let members = this.consensus.peers().await.unwrap_or_default();
                if logged.is_empty() || members.contains(&this.peer) {
                    return;
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        });
    }

    async fn join(self: &Arc<Self>, addr: &Multiaddr) -> Result<()> {
        let peer = self.network.import_addr(addr).await.map_err(internal_error)?;
        if peer == self.peer {
            return Ok(());
        }
        self.connector.connect_to_members_of(peer).await;
        // The contacted member will request this peer's identity, at the address that this connection comes from.
        let own = Writer::one(|out| out.peer(&self.peer));
        self.members.request(peer, Call::PeerAdd, &own, Some(JOIN_TIMEOUT)).await.map_err(internal_error)?;
        self.monitor.assume_alive(peer, NEW_PEER_LIFETIME);
        if self.consensus.can_remove() {
            // A member that joined just before this peer may be needed for the quorum at any moment, so connect to it
            // now.
            self.connector.connect_to_missing().await;
        }
        self.publisher.publish_informers().await;
        self.publisher.ping().await;
        self.connector.connect_swarms_after(self.config.monitor_ping_interval.to_std());
        info!(target: "cluster", "{}: joined {peer}'s cluster", self.peer);
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("recover after join", async move {
            this.pinset_watch.recover_lost_now().await
        });
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("meet after join", async move {
            tokio::time::sleep(CONCURRENT_JOIN_DELAY).await;
            this.connector.connect_to_missing().await;
        });
        Ok(())
    }
}
