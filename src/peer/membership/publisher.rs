//! Publishes this peer's pings and the metrics of its informers.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{Metric, Multiaddr, PeerId, Privacy};
use libp2p::multiaddr::Protocol;
use net::monitor::Monitor;
use parking_lot::Mutex;
use placement::Placement;
use serde::Serialize;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tracker::Tracker;

use super::PING;
use super::lower_cluster::{Announcement, LowerCluster};
use crate::DaemonSeen;
use crate::handles::Handles;
use crate::informer::Informer;

/// The TTL of a ping, in ping intervals. Go: `cluster.go`, `pingMetricTTL`.
const PINGS_PER_TTL: i32 = 2;

/// Publishing interval of an informer that has no valid metric: half of the default metric TTL of
/// 30 s.
const INFORMER_PAUSE: Duration = Duration::from_secs(15);

/// Minimum publishing interval of an informer, so that a TTL of zero does not cause a busy loop.
const MIN_INFORMER_PAUSE: Duration = Duration::from_millis(50);

/// Delay between a new subscriber and the early publication of metrics, in which the subscriber
/// joins the gossip mesh.
const GREETING_DELAY: Duration = Duration::from_millis(500);

/// Pause after an early publication, per subscriber. It keeps the total traffic low while a large
/// cluster starts.
const GREETING_PAUSE_PER_PEER: Duration = Duration::from_millis(500);

/// What a ping says about the IPFS daemon, apart from its identity.
type DaemonFacts = (Privacy, Announcement);

/// Publishes the metrics of this peer.
pub(crate) struct MetricPublisher {
    peer: PeerId,
    config: Arc<config::Cluster>,
    takes_snapshots: bool,
    ipfs: kubo::Client,
    tracker: Tracker,
    monitor: Monitor,
    placement: Placement,
    lower_cluster: LowerCluster,
    daemon_seen: DaemonSeen,
    /// `None` before the first ping. The lock is never held across an await.
    daemon_facts: Mutex<Option<DaemonFacts>>,
    tasks: Tasks,
    informers: Vec<Arc<Informer>>,
    /// Number of times that this peer has published metrics. Uploads watch it to wait for the first
    /// metrics.
    n_publications: watch::Sender<u64>,
    announcement_due: Notify,
}

impl MetricPublisher {
    pub(crate) fn new(handles: &Handles, informers: Vec<Informer>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            takes_snapshots: handles.consensus.kind() == "crdt",
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            lower_cluster: LowerCluster::new(handles),
            daemon_seen: handles.daemon_seen.clone(),
            daemon_facts: Mutex::default(),
            tasks: handles.tasks.clone(),
            informers: informers.into_iter().map(Arc::new).collect(),
            n_publications: watch::channel(0).0,
            announcement_due: Notify::new(),
        })
    }

    /// Returns a receiver that is notified whenever this peer has published metrics.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.n_publications.subscribe()
    }

    /// Publishes this peer's heartbeat, which includes the identity of its IPFS daemon. While the
    /// daemon does not respond, what was last known about it is repeated. Otherwise the members
    /// would take a daemon that hangs for a peer that is offline.
    pub(crate) async fn ping(&self) {
        let interval = self.config.monitor_ping_interval.to_std();
        let mut asked = pin!(self.ask_daemon());
        let mut limit = interval / 2;

        let facts = loop {
            if let Ok(facts) = timeout(limit.max(MIN_INFORMER_PAUSE), &mut asked).await {
                break facts;
            }
            let last = self.daemon_facts.lock().clone();
            if let Some(last) = last {
                self.publish_ping(last);
            }
            limit = interval;
        };

        *self.daemon_facts.lock() = Some(facts.clone());
        self.publish_ping(facts);
    }

    async fn ask_daemon(&self) -> DaemonFacts {
        let daemon = self.ipfs.id().await;
        self.tracker
            .on_daemon_id(daemon.as_ref().ok().and_then(|daemon| daemon.id));

        if let Ok(daemon) = daemon
            && let Some(id) = daemon.id
        {
            let shown = daemon
                .addresses
                .unwrap_or_default()
                .into_iter()
                .filter(may_be_announced)
                .collect();
            self.daemon_seen.set(id, shown);
        }

        let privacy = self.placement.privacy().to_announce().await;
        let lower_cluster = Box::pin(self.lower_cluster.to_announce()).await;
        (privacy, lower_cluster)
    }

    fn publish_ping(&self, (privacy, lower_cluster): DaemonFacts) {
        let (ipfs_id, ipfs_addresses) = self.daemon_seen.get();
        let value = PingValue {
            peer_name: &self.config.peername,
            ipfs_id: ipfs_id.map(|id| id.to_string()).unwrap_or_default(),
            ipfs_addresses: ipfs_addresses.iter().map(Multiaddr::to_string).collect(),
            lower_cluster,
            privacy,
            follower: self.config.follower_mode,
            snapshots: self.takes_snapshots,
            folders: !self.config.follower_mode,
            journals: true,
            bound_names: self.placement.membership().bound_names(),
            storage_failed_ms: self
                .tracker
                .storage_fault()
                .map(|fault| u64::try_from(fault.since.elapsed().as_millis()).unwrap_or(u64::MAX)),
        };
        let value = String::from_utf8(cluster_types::go::json::to_vec(&value)).unwrap_or_default();
        let ttl = self
            .config
            .monitor_ping_interval
            .0
            .saturating_mul(i64::from(PINGS_PER_TTL));

        self.monitor.publish(Metric {
            name: PING.into(),
            peer: Some(self.peer),
            value,
            expire: Time::now().unix_nanos().saturating_add(ttl),
            valid: true,
            weight: 0,
            partitionable: false,
            received_at: 0,
        });
        self.n_publications.send_modify(|n| *n += 1);
    }

    /// Starts one publishing task for each informer (source of metrics), and a task that publishes
    /// all metrics ahead of schedule when triggered.
    pub(crate) fn spawn_informers(self: &Arc<Self>) {
        for informer in &self.informers {
            self.spawn_informer(Arc::clone(informer));
        }
        self.spawn_informer_trigger();
        self.spawn_greetings();
        self.spawn_announcements();
    }

    /// Has the ping and all metrics published ahead of schedule.
    pub(crate) fn announce_now(&self) {
        self.announcement_due.notify_one();
    }

    fn spawn_announcements(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.tasks.spawn_until_stopped("announcements", async move {
            loop {
                this.announcement_due.notified().await;
                tokio::join!(this.ping(), this.publish_informers());
            }
        });
    }

    /// Starts the task that publishes all metrics early for a peer that has just connected or
    /// returned, so that the two need not wait a ping interval to count each other as members.
    fn spawn_greetings(self: &Arc<Self>) {
        let Some(mut subscribers) = self.monitor.subscribers() else {
            return;
        };

        let this = Arc::clone(self);
        let mut n_before = *subscribers.borrow_and_update();
        self.tasks
            .spawn_until_stopped("metrics for new subscribers", async move {
                while subscribers.changed().await.is_ok() {
                    tokio::time::sleep(GREETING_DELAY).await;
                    let n_subscribers = *subscribers.borrow_and_update();
                    // The same number after a change means that one peer has left and one has come.
                    let has_new_subscriber = n_subscribers >= n_before.max(1);
                    n_before = n_subscribers;
                    if !has_new_subscriber {
                        continue;
                    }

                    this.publish_informers().await;
                    this.ping().await;
                    let pause = GREETING_PAUSE_PER_PEER * n_subscribers.min(100) as u32;
                    tokio::time::sleep(pause).await;
                }
            });
    }

    fn spawn_informer(self: &Arc<Self>, informer: Arc<Informer>) {
        let this = Arc::clone(self);
        let stop = self.tasks.token();
        let name = match informer.as_ref() {
            Informer::Disk(_) => "informer disk",
            Informer::Tags(_) => "informer tags",
            Informer::PinQueue(_) => "informer pinqueue",
        };

        self.tasks.spawn(name, async move {
            loop {
                let pause = this.publish_informer(&informer).await;
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = tokio::time::sleep(pause) => {}
                }
            }
        });
    }

    /// Publishes an informer's metrics. Returns the delay until the next publication, which is half
    /// of the shortest remaining TTL.
    async fn publish_informer(&self, informer: &Informer) -> Duration {
        let metrics = informer.metrics().await;
        let now = Time::now().unix_nanos();
        let left = metrics
            .iter()
            .filter(|metric| metric.valid)
            .map(|metric| metric.expire - now)
            .min();

        let is_drained = self.placement.peers().is_drained(&self.peer);
        let has_failed = self.tracker.storage_fault().is_some();
        for metric in metrics {
            if is_drained || has_failed {
                // Without its metrics, a peer gets new pins from no allocator, including Go's.
                self.monitor.withdraw(&metric.name, self.peer);
            } else {
                self.monitor.publish(Metric {
                    peer: Some(self.peer),
                    ..metric
                });
            }
        }
        self.n_publications.send_modify(|n| *n += 1);

        match left {
            Some(left) => {
                Duration::from_nanos(u64::try_from(left / 2).unwrap_or(0)).max(MIN_INFORMER_PAUSE)
            }
            None => INFORMER_PAUSE,
        }
    }

    /// Starts the task that publishes all informers' metrics early: after every
    /// `informer_trigger_interval` pins and blocks, and when this peer may have been drained or
    /// undrained.
    fn spawn_informer_trigger(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let trigger = self.ipfs.informer_trigger();
        let mut directives = self.placement.directive_changes();
        let stop = self.tasks.token();

        self.tasks.spawn("informer trigger", async move {
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = trigger.notified() => {}
                    Ok(()) = directives.changed() => {}
                }
                this.publish_informers().await;
            }
        });
    }

    /// Immediately publishes the metrics used for allocation, such as free space and tags.
    pub(crate) async fn publish_informers(&self) {
        for informer in &self.informers {
            self.publish_informer(informer).await;
        }
    }
}

/// The JSON value of a `ping` metric. Go: `api/types.go`, `PingValue`.
#[derive(Serialize)]
struct PingValue<'a> {
    #[serde(skip_serializing_if = "str::is_empty")]
    peer_name: &'a str,
    #[serde(skip_serializing_if = "String::is_empty")]
    ipfs_id: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ipfs_addresses: Vec<String>,
    #[serde(flatten)]
    lower_cluster: Announcement,
    #[serde(skip_serializing_if = "Privacy::is_unknown")]
    privacy: Privacy,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    follower: bool,
    /// Whether the peer can catch up from a snapshot, and so needs no history of the CRDT.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    snapshots: bool,
    /// Whether the peer can coordinate the changes of folders.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    folders: bool,
    /// Whether the peer knows the journals of folders. Release 0.4.0 lacks this key.
    journals: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bound_names: Vec<String>,
    /// How long ago the peer's disks were last known to work, while one of them has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    storage_failed_ms: Option<u64>,
}

/// Whether an address of the IPFS daemon is announced to other peers. DNS names and global unicast
/// addresses are. As in Go, global unicast includes private ranges and excludes loopback,
/// link-local, multicast, unspecified and broadcast addresses.
fn may_be_announced(addr: &Multiaddr) -> bool {
    match addr.iter().next() {
        Some(Protocol::Dns(_) | Protocol::Dns4(_) | Protocol::Dns6(_) | Protocol::Dnsaddr(_)) => {
            true
        }
        Some(Protocol::Ip4(ip)) => {
            !(ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_link_local()
                || ip.is_multicast()
                || ip.is_broadcast())
        }
        Some(Protocol::Ip6(ip)) => {
            !(ip.is_unspecified()
                || ip.is_loopback()
                || ip.is_unicast_link_local()
                || ip.is_multicast())
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dns_and_global_unicast_addresses_are_announced() {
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
