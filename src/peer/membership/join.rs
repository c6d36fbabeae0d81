//! Joining a cluster through one of its members. Go: `cluster.go`, `Join`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::task::Tasks;
use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::{Multiaddr, PeerId, multiaddr_peer};
use net::SharedNetwork;
use net::monitor::{Monitor, PING};
use net::rpc::Call;
use state::consensus::Consensus;
use tracing::{error, info};
use wire::msgpack::Writer;

use super::connector::{Connector, NEW_PEER_LIFETIME};
use super::members::MemberClient;
use super::publisher::MetricPublisher;
use crate::handles::Handles;
use crate::ipfs::daemon_connector::DaemonConnector;
use crate::pins::pinset_watch::PinsetWatch;

/// Delay between join attempts.
const RETRY_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

/// Maximum number of different join failures that are logged.
const MAX_LOGGED: usize = 32;

/// Timeout of the join request. The contacted member requests this peer's identity before it
/// responds, and that request may have to wait for an IPFS daemon.
const JOIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// Joins a cluster through bootstrap addresses.
pub struct Joiner {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    monitor: Monitor,
    tasks: Tasks,
    members: Arc<MemberClient>,
    publisher: Arc<MetricPublisher>,
    pinset_watch: Arc<PinsetWatch>,
    connector: Arc<Connector>,
    daemon_connector: Arc<DaemonConnector>,
    /// Whether the bootstrap addresses are still being tried.
    is_trying: AtomicBool,
}

impl Joiner {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        publisher: &Arc<MetricPublisher>,
        pinset_watch: &Arc<PinsetWatch>,
        connector: &Arc<Connector>,
        daemon_connector: &Arc<DaemonConnector>,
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
            daemon_connector: Arc::clone(daemon_connector),
            is_trying: AtomicBool::new(false),
        })
    }

    /// Starts the task that joins through the first address that works. It retries until this peer
    /// has joined a cluster.
    pub fn join_in_background(self: &Arc<Self>, mut addrs: Vec<Multiaddr>) {
        for addr in &addrs {
            info!(target: "service", routine = true, "Bootstrapping to {addr}");
        }
        addrs.retain(|addr| multiaddr_peer(addr) != Some(self.peer));
        if addrs.is_empty() {
            return;
        }

        let this = Arc::clone(self);
        self.is_trying.store(true, Ordering::Relaxed);
        self.tasks.spawn_until_stopped("join", async move {
            let mut logged = Vec::new();
            while !this.join_once(&addrs, &mut logged).await {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            this.is_trying.store(false, Ordering::Relaxed);
        });
    }

    /// Whether this peer is still trying its bootstrap addresses, and has not heard from another
    /// member.
    pub(crate) fn is_joining(&self) -> bool {
        self.is_trying.load(Ordering::Relaxed) && self.is_alone()
    }

    fn is_alone(&self) -> bool {
        self.monitor
            .latest_valid(PING)
            .iter()
            .all(|ping| ping.peer == Some(self.peer))
    }

    /// Tries the addresses in turn until one works, and returns whether this peer is now a member.
    /// Failures in `logged` are not logged again.
    async fn join_once(self: &Arc<Self>, addrs: &[Multiaddr], logged: &mut Vec<String>) -> bool {
        // All addresses are remembered, including those that are never tried. `join` reports the
        // unusable ones.
        let peers =
            futures::future::join_all(addrs.iter().map(|addr| self.network.import_addr(addr)))
                .await;

        let mut has_joined = false;
        for (n, (addr, peer)) in addrs.iter().zip(peers).enumerate() {
            if let Err(cause) = self.join(addr).await {
                let failure = format!("bootstrap to {addr} failed: {cause}");
                if logged.len() < MAX_LOGGED && !logged.contains(&failure) {
                    error!(target: "service", "{failure}");
                    logged.push(failure);
                }
                continue;
            }

            // A `/dnsaddr` name can stand for this peer itself, which must not end the search.
            if peer.is_ok_and(|peer| peer == self.peer) {
                has_joined = true;
                continue;
            }

            if n + 1 < addrs.len() {
                // If peers start together, this one may not know the others yet.
                self.dial_known_peers_in_background();
            }
            return true;
        }

        // A CRDT peer always counts itself as a member, so it needs another peer's ping as
        // evidence.
        let is_member = if self.consensus.can_remove() {
            self.consensus
                .peers()
                .await
                .is_ok_and(|members| members.contains(&self.peer))
        } else {
            !self.is_alone()
        };
        has_joined || is_member
    }

    fn dial_known_peers_in_background(&self) {
        let connector = Arc::clone(&self.connector);
        self.tasks
            .spawn_until_stopped("dial bootstrap peers", async move {
                connector
                    .connect_to_known_peers(connector.low_water())
                    .await;
            });
    }

    async fn join(self: &Arc<Self>, addr: &Multiaddr) -> Result<()> {
        let peer = self
            .network
            .import_addr(addr)
            .await
            .map_err(Error::internal)?;
        if peer == self.peer {
            return Ok(());
        }

        self.connector.connect_to_members_of(peer).await;
        // The contacted member will request this peer's identity, at the address that this
        // connection comes from.
        let own = Writer::one(|out| out.peer(&self.peer));
        self.members
            .request(peer, Call::PeerAdd, &own, Some(JOIN_TIMEOUT))
            .await
            .map_err(Error::internal)?;
        self.monitor.assume_alive(peer, NEW_PEER_LIFETIME);

        if self.consensus.can_remove() {
            // A member that joined just before this peer may be needed for the quorum at any
            // moment.
            self.connector.connect_to_members_of(peer).await;
        }

        self.publisher.publish_informers().await;
        self.publisher.ping().await;
        self.daemon_connector
            .connect_swarms_after(self.config.monitor_ping_interval.to_std());
        info!(target: "cluster", "{}: joined {peer}'s cluster", self.peer);

        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("recover after join", async move {
                this.pinset_watch.recover_lost_now().await;
            });
        Ok(())
    }
}
