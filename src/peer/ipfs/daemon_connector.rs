//! Keeps this peer's IPFS daemon connected to the daemons of the other members.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tracing::debug;
use wire::health::UnreachableDaemon;

use super::daemon_connection::{ConnectionDeps, DaemonConnection};
use super::daemons::Daemons;
use super::download_watch::{DownloadWatch, NO_BLOCKS};
use crate::handles::Handles;
use crate::membership::members::MemberClient;
use crate::membership::peers::PeerDirectory;

/// Maximum number of addresses of an untrusted member's IPFS daemon that the local daemon is asked
/// to dial.
const MAX_UNTRUSTED_ADDRESSES: usize = 32;

/// Minimum interval between two checks that the local daemon is connected to the members' daemons.
const DAEMON_CHECK_PAUSE: Duration = Duration::from_secs(5);

/// The same for a peer without members, which must notice its first one soon.
const LONE_CHECK_PAUSE: Duration = Duration::from_millis(100);

/// How long after that pause the next check starts if nothing asks for it. A daemon loses its
/// connections if it restarts or has too many.
const DAEMON_CHECK_WAIT: Duration = Duration::from_secs(15);

/// Maximum number of connections that are renewed at the same time.
const MAX_CONCURRENT_DAEMON_DIALS: usize = 8;

/// Opens connections between the members' IPFS daemons, and knows which of them fail.
pub(crate) struct DaemonConnector {
    peer: PeerId,
    connect_swarms_delay: Duration,
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
    directory: Arc<PeerDirectory>,
    connection_deps: Arc<ConnectionDeps>,
    downloads: Arc<DownloadWatch>,
    /// The connections to the daemons of the trusted members. The lock is never held across an
    /// await.
    connections: Mutex<BTreeMap<PeerId, DaemonConnection>>,
}

impl DaemonConnector {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        directory: &Arc<PeerDirectory>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            connect_swarms_delay: handles.connect_swarms_delay,
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
            directory: Arc::clone(directory),
            connection_deps: ConnectionDeps::new(handles, members),
            downloads: DownloadWatch::new(handles, members, daemons),
            connections: Mutex::default(),
        })
    }

    /// Connects the local IPFS daemon to the members' daemons after `connect_swarms_delay`. Missing
    /// connections are restored periodically, when a member connects, and when content must move.
    /// Stalled ones are renewed. A zero delay disables all this.
    pub(crate) fn spawn_connect_swarms(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let delay = self.connect_swarms_delay;
        if delay.is_zero() {
            return;
        }

        self.connect_swarms_after(delay);
        self.downloads.start();
        self.tasks
            .spawn_until_stopped("connect daemons on demand", async move {
                loop {
                    // A timeout only means that the periodic check is due.
                    let _ =
                        tokio::time::timeout(DAEMON_CHECK_WAIT, this.connect_daemons.notified())
                            .await;
                    let pause = if this.check_connections().await {
                        DAEMON_CHECK_PAUSE
                    } else {
                        LONE_CHECK_PAUSE
                    };
                    tokio::time::sleep(pause).await;
                }
            });
    }

    /// Returns the members whose daemons the local one cannot reach, or cannot download from.
    pub(crate) fn unreachable(&self) -> Vec<UnreachableDaemon> {
        let mut unreachable = Vec::new();
        if !self.connection_deps.is_monitoring() {
            return unreachable;
        }

        for (member, connection) in self.connections.lock().iter() {
            let cause = match connection.fault() {
                Some(fault) => fault.to_string(),
                None if self.downloads.is_stalled(member) => NO_BLOCKS.to_owned(),
                None => continue,
            };
            unreachable.push(UnreachableDaemon {
                member: *member,
                cause,
                is_connected: connection.fault().is_none(),
            });
        }
        unreachable
    }

    /// Starts a check of the connection to each trusted member that has another daemon. Returns
    /// false if there are no other trusted members.
    async fn check_connections(&self) -> bool {
        let daemon_of = |peer: &PeerId| self.members.last_ping(peer).ipfs_id;
        let mut members = self.consensus.peers().await.unwrap_or_default();
        members.retain(|peer| *peer != self.peer && self.consensus.is_trusted(peer));
        let has_members = !members.is_empty();
        if let Some(own) = daemon_of(&self.peer) {
            members.retain(|peer| daemon_of(peer) != Some(own));
        }

        self.connections
            .lock()
            .retain(|peer, _| members.contains(peer));
        if members.is_empty() {
            return has_members;
        }

        let routes = match self.ipfs.swarm_routes().await {
            Ok(routes) => routes,
            // A daemon in offline mode has no list. Its dials then name that cause.
            Err(kubo::Error::Daemon { .. }) => HashMap::new(),
            Err(_) => return true,
        };

        for member in members {
            let route = daemon_of(&member).and_then(|daemon| routes.get(&daemon).copied());
            self.connections
                .lock()
                .entry(member)
                .or_insert_with(|| DaemonConnection::start(&self.connection_deps, member))
                .request_check(route);
        }
        true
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
                if let Err(cause) = self.ipfs.renew_connection(&daemon, &[]).await {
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
        // The stream's requests would make no progress during a dial, so it is read first.
        let mut members = self.directory.peers();
        let mut trusted: Vec<Multiaddr> = Vec::new();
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
                trusted.extend(addresses);
            } else {
                untrusted.extend(addresses.into_iter().take(MAX_UNTRUSTED_ADDRESSES));
            }
        }

        for addr in trusted.into_iter().chain(untrusted) {
            if let Err(cause) = self.ipfs.swarm_connect(&addr).await {
                debug!(target: "ipfshttp", "connecting the daemon to {addr}: {cause}");
            }
        }
    }
}
