//! What the peer does by itself: becoming ready, pings, informers, recover, state sync, keeping connected.
//!
//! Each loop starts when the peer has become ready and is a task with a name. Recover and state
//! sync are one loop, so that they never overlap.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::go::time::Time;
use cluster_compat::types::{Metric, Multiaddr, PeerId};
use futures::StreamExt as _;
use libp2p::multiaddr::Protocol;
use serde::Serialize;
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::allocate::PING;
use super::{Cluster, End, Stage, VERSION};
use crate::informer::Informer;

/// A ping counts for this many of its intervals. (Go: `cluster.go`, `pingMetricTTL`)
const PINGS_PER_TTL: i32 = 2;

/// Connections wanted at the start. (Go: `cluster.go`, `bootstrapCount`)
const FIRST_PEERS: usize = 3;

/// Pause between looks at the number of connections. (Go: `cluster.go`, `reBootstrapInterval`)
const RECONNECT_EVERY: Duration = Duration::from_secs(30);

/// How long a peer that was just met counts as a member without a ping of its own. (Go: `cluster.go`, `pstoreman`)
pub(super) const MET_PEER_LIFETIME: Duration = Duration::from_secs(30);

/// Pause of an informer that has no valid metric to go by: half of the 30 s that metrics live by default.
const INFORMER_PAUSE: Duration = Duration::from_secs(15);

/// Addresses of an untrusted member's daemon that this peer's daemon is asked to connect to.
const MAX_UNTRUSTED_ADDRESSES: usize = 32;

/// What may keep a peer from its cluster. (Go: `cluster.go`)
const TIPS: &str = "
**************************************************
This peer was not able to become part of the cluster.
This might be due to one or several causes:
  - Check the logs above this message for errors
  - Check that there is connectivity to the \"peers\" multiaddresses
  - Check that all cluster peers are using the same \"secret\"
  - Check that this peer is reachable on its \"listen_multiaddress\" by all peers
  - Check that the current cluster is healthy (has a leader). Otherwise make
    sure to start enough peers so that a leader election can happen.
  - Check that the peer(s) you are trying to connect to is running the
    same version of IPFS-cluster.
**************************************************
";

/// Shortest pause of an informer: a TTL of nothing must not spin.
const MIN_INFORMER_PAUSE: Duration = Duration::from_millis(50);

impl Cluster {
    /// Logs what the peer is, waits for the daemon, then starts the loops.
    pub(super) fn spawn_ready(&self) {
        let cluster = self.clone();
        self.inner.tasks.spawn_until_stopped("ready", async move { cluster.become_ready().await });
    }

    async fn become_ready(&self) {
        let inner = &self.inner;
        self.meet(FIRST_PEERS).await;
        let mut listening = format!("IPFS Cluster v{VERSION} listening on:\n");
        for addr in self.own_addrs() {
            listening.push_str(&format!("        {addr}\n"));
        }
        info!(target: "cluster", multiline = true, "{listening}\n");
        if !self.wait_for_consensus().await {
            return;
        }
        let members = inner.consensus.peers().await.unwrap_or_default();
        info!(target: "cluster", "Cluster Peers (without including ourselves):");
        let others: Vec<&PeerId> = members.iter().filter(|peer| **peer != inner.peer).collect();
        if others.is_empty() {
            info!(target: "cluster", "    - No other peers");
        }
        for peer in others {
            info!(target: "cluster", "    - {peer}");
        }
        inner.stage.send_replace(Stage::Daemon);
        info!(target: "cluster", "Waiting for IPFS to be ready...");
        inner.ipfs.wait_ready(&inner.tasks.token()).await;
        if let Ok(daemon) = inner.ipfs.id().await
            && let Some(id) = daemon.id
        {
            info!(target: "cluster", "IPFS is ready. Peer ID: {id}");
        }
        info!(target: "cluster", "** IPFS Cluster is READY **");
        inner.stage.send_replace(Stage::Ready);
        self.spawn_loops();
    }

    /// Waits for the consensus; a peer that does not become part of its cluster stops.
    async fn wait_for_consensus(&self) -> bool {
        if self.inner.consensus.ready().await {
            return true;
        }
        if let Some(reason) = self.inner.consensus.why_not_ready().await {
            error!(target: "cluster", "{reason}");
        } else {
            error!(target: "cluster", "***** ipfs-cluster consensus start timed out (tips below) *****");
            error!(target: "cluster", multiline = true, "{TIPS}");
        }
        self.inner.end.send_replace(Some(End::NotReady));
        false
    }

    /// A peer that was taken out of its cluster stops.
    fn spawn_peer_watch(&self) {
        let cluster = self.clone();
        let every = self.inner.config.peer_watch_interval.to_std();
        self.inner.tasks.every("peer watch", every, false, move || {
            let cluster = cluster.clone();
            async move {
                let inner = &cluster.inner;
                match inner.consensus.peers().await {
                    Ok(peers) if !peers.contains(&inner.peer) => {
                        if inner.end.borrow().is_none() {
                            info!(target: "cluster", "peer no longer in peerset. Initiating shutdown");
                            inner.end.send_replace(Some(End::Removed));
                        }
                    }
                    Ok(_) => {}
                    Err(cause) => error!(target: "cluster", "{cause}"),
                }
            }
        });
    }

    fn spawn_loops(&self) {
        let inner = &self.inner;
        self.spawn_peer_watch();
        let ping_every = inner.config.monitor_ping_interval.to_std();
        let cluster = self.clone();
        inner.tasks.every("pings", ping_every, true, move || {
            let cluster = cluster.clone();
            async move { cluster.ping().await }
        });
        for informer in &inner.informers {
            self.spawn_informer(Arc::clone(informer));
        }
        self.spawn_informer_trigger();
        self.spawn_pinset_watch();
        inner.placement.start();
        self.spawn_keepers();
        self.spawn_connect_swarms();
        let cluster = self.clone();
        inner.tasks.every("missing members", ping_every, false, move || {
            let cluster = cluster.clone();
            async move { cluster.meet_missing().await }
        });
        let cluster = self.clone();
        inner.tasks.every("reconnects", RECONNECT_EVERY, false, move || {
            let cluster = cluster.clone();
            async move { cluster.meet(cluster.low_water()).await }
        });
    }

    /// Once, `connect_swarms_delay` after ready: asks the daemon to connect to the daemons of the members.
    fn spawn_connect_swarms(&self) {
        let delay = self.inner.connect_swarms_delay;
        if !delay.is_zero() {
            self.connect_swarms_after(delay);
        }
    }

    pub(super) fn connect_swarms_after(&self, delay: Duration) {
        let cluster = self.clone();
        self.inner.tasks.spawn_until_stopped("connect swarms", async move {
            tokio::time::sleep(delay).await;
            cluster.connect_swarms().await;
        });
    }

    /// Connects to the daemons of trusted members first, because an untrusted one may name addresses that never respond.
    async fn connect_swarms(&self) {
        let connect = |addr: Multiaddr| async move {
            if let Err(cause) = self.inner.ipfs.swarm_connect(&addr).await {
                debug!(target: "ipfshttp", "connecting the daemon to {addr}: {cause}");
            }
        };
        let (mut members, mut untrusted) = (self.peers(), Vec::new());
        while let Some(member) = members.next().await {
            let Some(member) = member.ok().filter(|id| id.error.is_empty()) else { continue };
            let addresses = member.ipfs.addresses.unwrap_or_default();
            if member.id.is_some_and(|peer| self.inner.consensus.is_trusted(&peer)) {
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

    fn low_water(&self) -> usize {
        usize::try_from(self.inner.config.connection_manager.low_water).unwrap_or(0)
    }

    /// Connects to known peers until there are `wanted` connections; those newly met count as members at once.
    async fn meet(&self, wanted: usize) {
        match self.inner.network.bootstrap(wanted).await {
            Ok(met) => {
                for peer in met {
                    info!(target: "cluster", "reconnected to {peer}");
                    self.inner.monitor.assume_alive(peer, MET_PEER_LIFETIME);
                }
            }
            Err(cause) => warn!(target: "cluster", "connecting to known peers: {cause}"),
        }
    }

    /// Publishes that this peer lives, and what its daemon is. The last good description is repeated while the
    /// daemon does not answer.
    pub(super) async fn ping(&self) {
        let inner = &self.inner;
        if let Ok(daemon) = inner.ipfs.id().await
            && let Some(id) = daemon.id
        {
            let shown = daemon.addresses.unwrap_or_default().into_iter().filter(may_be_announced).collect();
            inner.daemon_seen.set(id, shown);
        }
        let (ipfs_id, ipfs_addresses) = inner.daemon_seen.get();
        let value = PingValue {
            peer_name: &inner.config.peername,
            ipfs_id: ipfs_id.map(|id| id.to_string()).unwrap_or_default(),
            ipfs_addresses: ipfs_addresses.iter().map(Multiaddr::to_string).collect(),
        };
        let value = String::from_utf8(cluster_compat::go::json::to_vec(&value)).unwrap_or_default();
        let ttl = inner.config.monitor_ping_interval.0.saturating_mul(i64::from(PINGS_PER_TTL));
        inner.monitor.publish(Metric {
            name: PING.into(),
            peer: Some(inner.peer),
            value,
            expire: Time::now().unix_nanos().saturating_add(ttl),
            valid: true,
            weight: 0,
            partitionable: false,
            received_at: 0,
        });
        inner.first_metrics.send_modify(|n| *n += 1);
    }

    fn spawn_informer(&self, informer: Arc<Informer>) {
        let cluster = self.clone();
        let stop = self.inner.tasks.token();
        let name = match informer.as_ref() {
            Informer::Disk(_) => "informer disk",
            Informer::Tags(_) => "informer tags",
            Informer::PinQueue(_) => "informer pinqueue",
        };
        self.inner.tasks.spawn(name, async move {
            loop {
                let pause = cluster.inform(&informer).await;
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
            }
        });
    }

    /// Publishes an informer's metrics; returns the pause until they are due again: half of what the first of
    /// them to expire has left.
    async fn inform(&self, informer: &Informer) -> Duration {
        let metrics = informer.metrics().await;
        let now = Time::now().unix_nanos();
        let left = metrics.iter().filter(|metric| metric.valid).map(|metric| metric.expire - now).min();
        let is_drained = self.inner.placement.peers().is_drained(&self.inner.peer);
        for metric in metrics {
            match is_drained {
                // who goes by it, originals included, gives this peer no pins
                true => self.inner.monitor.withdraw(&metric.name, self.inner.peer),
                false => self.inner.monitor.publish(Metric { peer: Some(self.inner.peer), ..metric }),
            }
        }
        self.inner.first_metrics.send_modify(|n| *n += 1);
        match left {
            Some(left) => Duration::from_nanos(u64::try_from(left / 2).unwrap_or(0)).max(MIN_INFORMER_PAUSE),
            None => INFORMER_PAUSE,
        }
    }

    /// All informers publish at once when the daemon client has counted
    /// `informer_trigger_interval` pins and blocks, and when this peer may have been drained or undrained.
    fn spawn_informer_trigger(&self) {
        let cluster = self.clone();
        let trigger = self.inner.ipfs.informer_trigger();
        let mut directives = self.inner.placement.directive_changes();
        let stop = self.inner.tasks.token();
        self.inner.tasks.spawn("informer trigger", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = trigger.notified() => {}
                    Ok(()) = directives.changed() => {}
                }
                cluster.inform_all().await;
            }
        });
    }

    /// All informers publish at once.
    pub(super) async fn inform_all(&self) {
        for informer in &self.inner.informers {
            self.inform(informer).await;
        }
    }

    /// Recovers at once and every `pin_recover_interval`, looks for expired pins every `state_sync_interval`;
    /// both count from the end of the last run.
    fn spawn_pinset_watch(&self) {
        let cluster = self.clone();
        let stop = self.inner.tasks.token();
        let recover_every = self.inner.config.pin_recover_interval.to_std();
        let sync_every = self.inner.config.state_sync_interval.to_std();
        self.inner.tasks.spawn("pinset watch", async move {
            let mut recover_at = Instant::now();
            let mut sync_at = Instant::now() + sync_every;
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep_until(recover_at) => {
                        tokio::select! {
                            () = stop.cancelled() => return,
                            () = cluster.recover_lost_now() => {}
                        }
                        recover_at = Instant::now() + recover_every;
                        let nanos = i64::try_from(recover_every.as_nanos()).unwrap_or(i64::MAX);
                        cluster.inner.recover_at.set(Time::now().add(cluster_compat::go::time::Duration(nanos)));
                    }
                    () = tokio::time::sleep_until(sync_at) => {
                        tokio::select! {
                            () = stop.cancelled() => return,
                            () = cluster.unpin_expired() => {}
                        }
                        sync_at = Instant::now() + sync_every;
                    }
                }
            }
        });
    }

    /// Pins again what the daemon lost. What failed the tracker tries again by itself.
    pub(super) async fn recover_lost_now(&self) {
        let mut items = self.inner.tracker.recover_lost();
        while let Some(item) = items.next().await {
            if let Err(cause) = item {
                error!(target: "cluster", "recovering pins: {cause}");
            }
        }
    }
}

/// The value of a `ping` metric. (Go: `api/types.go`, `PingValue`)
#[derive(Serialize)]
struct PingValue<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    peer_name: &'a str,
    #[serde(skip_serializing_if = "String::is_empty")]
    ipfs_id: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ipfs_addresses: Vec<String>,
}

/// Whether an address of the daemon is sent to other peers: DNS names and global unicast in Go's sense (private
/// ranges included; loopback, link-local, multicast, unspecified and broadcast not).
fn may_be_announced(addr: &Multiaddr) -> bool {
    match addr.iter().next() {
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)) => true,
        Some(Protocol::Ip4(ip)) => {
            !(ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_link_local()
                || ip.is_multicast()
                || ip.is_broadcast())
        }
        Some(Protocol::Ip6(ip)) => {
            !(ip.is_unspecified() || ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_sent_dns_names_and_global_unicast_addresses_only() {
        let examples = [
            ("/ip4/10.1.2.3/tcp/4001", true),
            ("/ip4/192.168.0.1/tcp/4001", true),
            ("/ip4/8.8.8.8/udp/4001/quic-v1", true),
            ("/dns4/example.org/tcp/4001", true),
            ("/dnsaddr/example.org", true),
            ("/ip6/2001:db8::1/tcp/4001", true),
            ("/ip6/fd00::1/tcp/4001", true),
            ("/ip4/127.0.0.1/tcp/4001", false),
            ("/ip4/0.0.0.0/tcp/4001", false),
            ("/ip4/169.254.1.1/tcp/4001", false),
            ("/ip4/224.0.0.1/tcp/4001", false),
            ("/ip4/255.255.255.255/tcp/4001", false),
            ("/ip6/::1/tcp/4001", false),
            ("/ip6/fe80::1/tcp/4001", false),
            ("/ip6/ff02::1/tcp/4001", false),
            ("/unix/api", false),
        ];
        for (addr, expected) in examples {
            assert_eq!(may_be_announced(&addr.parse().unwrap()), expected, "{addr}");
        }
    }
}
