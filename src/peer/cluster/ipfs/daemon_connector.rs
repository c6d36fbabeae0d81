//! Keeps this peer's IPFS daemon connected to the daemons of the other members.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use futures::stream::FuturesUnordered;
use futures::{StreamExt as _, stream};
use libp2p::multiaddr::Protocol;
use net::SharedNetwork;
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracing::{debug, warn};

use crate::cluster::handles::Handles;
use crate::cluster::membership::members::MemberClient;
use crate::cluster::membership::peers::PeerDirectory;

/// Maximum number of addresses of an untrusted member's IPFS daemon that the local daemon is asked
/// to dial.
const MAX_UNTRUSTED_ADDRESSES: usize = 32;

/// Minimum interval between two checks that the local daemon is connected to the members' daemons.
const DAEMON_CHECK_PAUSE: Duration = Duration::from_secs(5);

/// Maximum number of members whose daemons are dialled at the same time.
const MAX_CONCURRENT_DAEMON_DIALS: usize = 8;

/// Maximum interval between those checks. A daemon loses its connections if it restarts or has too
/// many.
const DAEMON_CHECK_EVERY: Duration = Duration::from_secs(30);

/// Maximum number of guessed addresses of one daemon.
const MAX_GUESSED_ADDRESSES: usize = 16;

/// Number of consecutive failures to connect to a member's daemon after which a warning is logged.
const WARN_AFTER_FAILURES: u32 = 3;

/// Opens connections between the members' IPFS daemons.
pub(crate) struct DaemonConnector {
    peer: PeerId,
    connect_swarms_delay: Duration,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    ipfs: kubo::Client,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
    directory: Arc<PeerDirectory>,
    /// The number of consecutive failures for each member whose daemon is not connected.
    failures: Mutex<HashMap<PeerId, u32>>,
}

impl DaemonConnector {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        directory: &Arc<PeerDirectory>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            connect_swarms_delay: handles.connect_swarms_delay,
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            ipfs: handles.ipfs.clone(),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
            directory: Arc::clone(directory),
            failures: Mutex::default(),
        })
    }

    /// Connects the local IPFS daemon to the members' daemons after `connect_swarms_delay`. Missing
    /// connections are restored periodically, when a member connects, and when content must move. A
    /// zero delay disables all this.
    pub(crate) fn spawn_connect_swarms(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let delay = self.connect_swarms_delay;
        if delay.is_zero() {
            return;
        }

        self.connect_swarms_after(delay);
        self.tasks
            .spawn_until_stopped("connect daemons on demand", async move {
                loop {
                    // A timeout only means that the periodic check is due.
                    let _ =
                        tokio::time::timeout(DAEMON_CHECK_EVERY, this.connect_daemons.notified())
                            .await;
                    if this.connect_missing_daemons().await {
                        tokio::time::sleep(DAEMON_CHECK_PAUSE).await;
                    }
                }
            });
    }

    /// Connects the local IPFS daemon to the daemons of the trusted members that it is not
    /// connected to. Returns false if there are no such members.
    async fn connect_missing_daemons(&self) -> bool {
        let mut members = self.consensus.peers().await.unwrap_or_default();
        members.retain(|peer| *peer != self.peer && self.consensus.is_trusted(peer));
        if members.is_empty() {
            return false;
        }

        if self.retain_unconnected(&mut members).await.is_err() {
            return true;
        }
        self.failures
            .lock()
            .retain(|peer, _| members.contains(peer));

        stream::iter(members)
            .for_each_concurrent(MAX_CONCURRENT_DAEMON_DIALS, |peer| {
                self.connect_daemon_of(peer)
            })
            .await;
        true
    }

    /// Dials the daemon of one member, and counts a failure if none of its addresses works.
    async fn connect_daemon_of(&self, peer: PeerId) {
        let daemon = self.members.id_of(peer).await.map(|id| id.ipfs);
        let is_other =
            |id: &Option<PeerId>| id.is_none() || *id != self.members.last_ping(&self.peer).ipfs_id;
        let mut addresses = daemon
            .filter(|daemon| is_other(&daemon.id))
            .and_then(|daemon| daemon.addresses)
            .unwrap_or_default();
        let guessed = guessed_addresses(&addresses, self.network.ips_of(&peer).into_iter());
        addresses.extend(guessed);

        // All addresses are dialled at once, because some of them may never respond.
        let mut dials: FuturesUnordered<_> = addresses
            .iter()
            .map(|addr| self.ipfs.swarm_connect(addr))
            .collect();
        while let Some(outcome) = dials.next().await {
            let Err(cause) = outcome else {
                self.failures.lock().remove(&peer);
                return;
            };
            debug!(target: "ipfshttp", "connecting to the daemon of {peer}: {cause}");
        }

        // There are no addresses if the member or its daemon is offline, which is logged elsewhere.
        if !addresses.is_empty() {
            self.record_failure(peer);
        }
    }

    /// Renews the local daemon's connections to the members' daemons.
    pub(crate) async fn reconnect_daemons(&self) {
        let members = self.consensus.peers().await.unwrap_or_default();
        let daemon_of = |peer: &PeerId| self.members.last_ping(peer).ipfs_id;
        let member_daemons: HashSet<PeerId> = members.iter().filter_map(daemon_of).collect();

        let mut daemons = self.ipfs.swarm_peers().await.unwrap_or_default();
        daemons.retain(|daemon| member_daemons.contains(daemon));
        // Kubo lists a peer once for each connection.
        daemons.sort_unstable();
        daemons.dedup();

        stream::iter(daemons)
            .for_each_concurrent(MAX_CONCURRENT_DAEMON_DIALS, |daemon| async move {
                if let Err(cause) = self.ipfs.swarm_reconnect(&daemon).await {
                    debug!(target: "ipfshttp", "reconnecting to the daemon {daemon}: {cause}");
                }
            })
            .await;
    }

    /// Removes the members whose daemons are connected to the local one, or are the same daemon.
    async fn retain_unconnected(&self, members: &mut Vec<PeerId>) -> Result<(), kubo::Error> {
        let daemon_of = |peer: &PeerId| self.members.last_ping(peer).ipfs_id;
        if let Some(own) = daemon_of(&self.peer) {
            members.retain(|peer| daemon_of(peer) != Some(own));
        }

        if !members.is_empty() {
            let connected = self.ipfs.swarm_peers().await?;
            members
                .retain(|peer| daemon_of(peer).is_none_or(|daemon| !connected.contains(&daemon)));
        }
        Ok(())
    }

    /// Counts a failure to connect to a member's daemon. The first ones are retried soon, and then
    /// logged once.
    fn record_failure(&self, peer: PeerId) {
        let n_failures = *self
            .failures
            .lock()
            .entry(peer)
            .and_modify(|n| *n = n.saturating_add(1))
            .or_insert(1);

        match n_failures {
            0..WARN_AFTER_FAILURES => self.connect_daemons.notify_one(),
            WARN_AFTER_FAILURES => warn!(
                target: "ipfshttp",
                "the IPFS daemon cannot connect to that of member {peer}. Either the IPFS port \
                 (4001 by default) is blocked, or one node is private and the other is public or \
                 has another swarm.key. A public node serves the cluster's content to anyone"
            ),
            _ => {}
        }
    }

    pub(crate) fn connect_swarms_after(self: &Arc<Self>, delay: Duration) {
        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("connect swarms", async move {
                tokio::time::sleep(delay).await;
                let mut others = this.consensus.peers().await.unwrap_or_default();
                others.retain(|peer| *peer != this.peer);

                // Asking every member for its addresses is needless if all daemons are connected
                // already.
                let are_all_connected = !others.is_empty()
                    && this.retain_unconnected(&mut others).await.is_ok()
                    && others.is_empty();
                if !are_all_connected {
                    this.connect_swarms().await;
                }
            });
    }

    /// Connects the local IPFS daemon to the members' daemons. Trusted members go first, because an
    /// untrusted member may list addresses that never respond.
    async fn connect_swarms(&self) {
        let connect = |addr: Multiaddr| async move {
            if let Err(cause) = self.ipfs.swarm_connect(&addr).await {
                debug!(target: "ipfshttp", "connecting the daemon to {addr}: {cause}");
            }
        };

        let mut members = self.directory.peers();
        let mut untrusted = Vec::new();
        while let Some(member) = members.next().await {
            let Some(member) = member.ok().filter(|id| id.error.is_empty()) else {
                continue;
            };

            let addresses = member.ipfs.addresses.unwrap_or_default();
            let is_trusted = member
                .id
                .is_some_and(|peer| self.consensus.is_trusted(&peer));
            if is_trusted {
                for addr in addresses {
                    connect(addr).await;
                }
            } else {
                untrusted.extend(addresses.into_iter().take(MAX_UNTRUSTED_ADDRESSES));
            }
        }

        for addr in untrusted {
            connect(addr).await;
        }
    }
}

/// Combines a daemon's ports with IP addresses of its cluster peer that the daemon does not list. A
/// daemon in a container knows only the container's address, although its port may be published on
/// the machine.
fn guessed_addresses(listed: &[Multiaddr], ips: impl Iterator<Item = IpAddr>) -> Vec<Multiaddr> {
    let mut guessed = Vec::new();
    for ip in ips.map(Protocol::from) {
        let is_listed = listed
            .iter()
            .any(|addr| addr.iter().next().as_ref() == Some(&ip));
        if is_listed {
            continue;
        }

        for addr in listed {
            let is_relayed = addr.iter().any(|part| part == Protocol::P2pCircuit);
            if is_relayed {
                continue;
            }

            let with_ip = addr.replace(0, |own| (own.tag() == ip.tag()).then(|| ip.clone()));
            if let Some(addr) = with_ip
                && !guessed.contains(&addr)
                && guessed.len() < MAX_GUESSED_ADDRESSES
            {
                guessed.push(addr);
            }
        }
    }
    guessed
}
