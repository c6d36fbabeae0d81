//! Tests mixed clusters of Go and Rust peers. Skipped unless `IPFS_CLUSTER_GO` names the Go
//! `ipfs-cluster-service`. Each test prints its measurements.
//!
//! ```text
//! IPFS_CLUSTER_GO=/path/to/ipfs-cluster-service cargo test --test it go::cluster:: -- --test-threads=1 --nocapture
//! ```
//!
//! `LAB_KINDS` overrides the peers of each test, with one letter per peer (`o` for Rust, `g` for
//! Go). Use only `g` to see how Go peers behave among themselves.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use cluster_compat::testing::program_of;
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use test_support::{Peer, SECRET, cid, eventually_within, free_port, send, set_member, with_file};
use tokio::time::{Instant, sleep};

/// Maximum time for a write to reach all peers.
const PROMPT: Duration = Duration::from_secs(2);

/// Gossip heartbeat interval of every peer; short, so that a cluster becomes ready quickly.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// Number of concurrent connections in a burst of pins.
const N_WRITERS: usize = 16;

/// Timeout for a peer to reach the expected state.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerKind {
    Rust,
    Go,
}

pub(crate) fn go_service() -> Option<OsString> {
    program_of("IPFS_CLUSTER_GO")
}

pub(crate) fn kinds(letters: &str) -> Vec<PeerKind> {
    let letters = std::env::var("LAB_KINDS").unwrap_or_else(|_| letters.to_owned());
    letters
        .chars()
        .map(|letter| {
            if letter == 'g' {
                PeerKind::Go
            } else {
                PeerKind::Rust
            }
        })
        .collect()
}

pub(crate) struct MixedCluster {
    go: OsString,
    /// Overrides the Go peers' one-minute rebroadcast interval. A new peer learns a Go peer's heads
    /// only by rebroadcast.
    pub(crate) rebroadcast_every: Option<Duration>,
    /// Interval between the pings of each peer; a ping is valid for two intervals.
    pub(crate) ping_every: Duration,
    pub(crate) daemons: Vec<FakeKubo>,
    pub(crate) peers: Vec<(PeerKind, Peer)>,
    pub(crate) ids: Vec<String>,
}

impl MixedCluster {
    pub(crate) fn new(go: OsString) -> Self {
        Self {
            go,
            rebroadcast_every: None,
            ping_every: HEARTBEAT,
            daemons: Vec::new(),
            peers: Vec::new(),
            ids: Vec::new(),
        }
    }

    /// Starts a cluster. Each peer dials all earlier peers, because the DHT does not discover peers
    /// on loopback.
    pub(crate) async fn start(go: OsString, kinds: &[PeerKind]) -> Self {
        let mut cluster = Self::new(go);
        cluster.join_all(kinds).await;
        cluster
    }

    /// Starts peers in order and waits until all of them know each other.
    pub(crate) async fn join_all(&mut self, kinds: &[PeerKind]) {
        for kind in kinds {
            self.join(*kind).await;
        }
        self.connected().await;
    }

    pub(crate) async fn join(&mut self, kind: PeerKind) {
        let mut earlier = Vec::new();
        for (_, peer) in &self.peers {
            earlier.push(peer.id_and_addr().await.1);
        }
        let daemon = FakeKubo::start_distinct().await.unwrap();
        let set = |config: &mut Value| {
            set_member(config, SECRET);
            config["cluster"]["pubsub"]["heartbeat_interval"] =
                format!("{}s", HEARTBEAT.as_secs()).into();
            config["cluster"]["monitor_ping_interval"] =
                format!("{}s", self.ping_every.as_secs()).into();
            config["cluster"]["peer_addresses"] = json!(earlier);
            if let (PeerKind::Go, Some(every)) = (kind, self.rebroadcast_every) {
                config["consensus"]["crdt"]["rebroadcast_interval"] =
                    format!("{}s", every.as_secs()).into();
            }
            config["monitor"]["pubsubmon"]["check_interval"] = "1s".into();
            for (_, informer) in config["informer"].as_object_mut().unwrap() {
                informer["metric_ttl"] = "8s".into();
            }
            // The port is fixed so that a restarted peer keeps its address.
            let port = free_port();
            config["cluster"]["listen_multiaddress"] =
                json!([format!("/ip4/127.0.0.1/tcp/{port}")]);
        };
        let mut peer = match kind {
            PeerKind::Rust => Peer::init(&daemon, set),
            PeerKind::Go => Peer::init_program(self.go.clone(), &daemon, set),
        };
        peer.start().await;
        self.ids.push(peer.id_and_addr().await.0);
        self.daemons.push(daemon);
        self.peers.push((kind, peer));
    }

    /// Waits until every peer has received every other peer's ping, and then for two gossip
    /// heartbeats, which a Go peer needs to build its gossip mesh.
    pub(crate) async fn connected(&self) {
        for (i, (kind, peer)) in self.peers.iter().enumerate() {
            let what = format!("peer {i} ({kind:?}) has a ping of all");
            let known = eventually_within(TIMEOUT, &what, async || {
                let pings = peer.rest("GET", "/monitor/metrics/ping").await.text();
                self.ids.iter().all(|id| pings.contains(id))
            });
            known
                .await
                .unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
        }
        sleep(HEARTBEAT * 2).await;
    }

    /// Waits until every peer's pinset equals `expected`, and returns how long each peer took.
    pub(crate) async fn wait_for_pinset(
        &self,
        expected: &BTreeMap<String, String>,
    ) -> Vec<Duration> {
        let started = Instant::now();
        let each = self
            .peers
            .iter()
            .enumerate()
            .map(|(i, (kind, peer))| async move {
                let what = format!("peer {i} ({kind:?}) lists the {} pins", expected.len());
                let listed =
                    eventually_within(TIMEOUT, &what, async || peer.pins().await == *expected)
                        .await;
                listed.unwrap_or_else(|missing| panic!("{missing}\n{}", tail(&peer.log())));
                started.elapsed()
            });
        futures::future::join_all(each).await
    }

    /// Pins CID number `n` through peer `at`, and returns the CID and the pin name.
    pub(crate) async fn pin(&self, at: usize, n: usize) -> (String, String) {
        let cid = cid(n).to_string();
        let name = format!("n{n}");
        let reply = self.peers[at]
            .1
            .rest("POST", &format!("/pins/{cid}?name={name}"))
            .await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        (cid, name)
    }

    /// Sends `n_pins` pins to peer `at` over concurrent connections.
    async fn burst(&self, at: usize, from: usize, n_pins: usize) -> BTreeMap<String, String> {
        let client = self.peers[at].1.client("rest");
        let pins = stream::iter(from..from + n_pins).map(|n| {
            let client = client.clone();
            async move {
                let cid = cid(n).to_string();
                let name = format!("n{n}");
                let reply = send(&client, "POST", &format!("/pins/{cid}?name={name}"))
                    .await
                    .unwrap();
                assert_eq!(reply.status, 200, "{}", reply.text());
                (cid, name)
            }
        });
        pins.buffer_unordered(N_WRITERS).collect().await
    }
}

/// Returns the last 60 lines of a log.
pub(crate) fn tail(log: &str) -> String {
    let lines: Vec<_> = log.lines().collect();
    lines[lines.len().saturating_sub(60)..].join("\n")
}

fn assert_within(what: &str, took: &[Duration], limit: Duration) {
    eprintln!("{what}: {took:.2?}");
    assert!(
        took.iter().all(|took| *took < limit),
        "{what} took longer than {limit:?}: {took:.2?}"
    );
}

/// Each peer pins a CID, then each peer unpins the CID of the next peer.
async fn pins_and_unpins(letters: &str) {
    let Some(go) = go_service() else { return };
    let kinds = kinds(letters);
    let cluster = MixedCluster::start(go, &kinds).await;
    let mut expected = BTreeMap::new();
    for (at, kind) in kinds.iter().enumerate() {
        expected.extend([cluster.pin(at, at).await]);
        assert_within(
            &format!("{letters}: pin by {at} ({kind:?})"),
            &cluster.wait_for_pinset(&expected).await,
            PROMPT,
        );
    }
    for (at, kind) in kinds.iter().enumerate() {
        let cid = cid((at + 1) % kinds.len()).to_string();
        let reply = cluster.peers[at]
            .1
            .rest("DELETE", &format!("/pins/{cid}"))
            .await;
        assert_eq!(reply.status, 200, "{}", reply.text());
        expected.remove(&cid);
        assert_within(
            &format!("{letters}: unpin by {at} ({kind:?})"),
            &cluster.wait_for_pinset(&expected).await,
            PROMPT,
        );
    }
    // A pin must also reach the IPFS daemon of every peer.
    expected.extend([cluster.pin(0, 100).await]);
    let pin = cid(100).to_string();
    let is_pinned = async || {
        cluster
            .daemons
            .iter()
            .all(|daemon| daemon.pins().contains_key(&pin))
    };
    eventually_within(PROMPT * 2, "every daemon pins", is_pinned)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_peers_replicate_in_either_join_order() {
    for letters in ["og", "go"] {
        pins_and_unpins(letters).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_peers_replicate_in_every_join_order() {
    for letters in ["oog", "ogo", "goo", "ggo", "gog", "ogg"] {
        pins_and_unpins(letters).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_mixed_peers_replicate() {
    for letters in ["gogog", "ogogo"] {
        pins_and_unpins(letters).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_on_a_rust_peer_reaches_go_peers_promptly() {
    let Some(go) = go_service() else { return };
    let cluster = MixedCluster::start(go, &kinds("ogg")).await;
    let mut expected = cluster.burst(0, 0, 200).await;
    assert_within(
        "burst of 200",
        &cluster.wait_for_pinset(&expected).await,
        Duration::from_secs(5),
    );
    // The second burst of pins extends the CRDT DAG that the first burst created.
    expected.extend(cluster.burst(0, 1000, 200).await);
    assert_within(
        "second burst of 200",
        &cluster.wait_for_pinset(&expected).await,
        Duration::from_secs(5),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_among_rust_peers_replicates_promptly() {
    let Some(go) = go_service() else { return };
    let cluster = MixedCluster::start(go, &kinds("ooo")).await;
    let mut expected = BTreeMap::new();
    for at in 0..3 {
        expected.extend(cluster.burst(at, at * 1000, 200).await);
        assert_within(
            &format!("burst of 200 by {at}"),
            &cluster.wait_for_pinset(&expected).await,
            Duration::from_secs(1),
        );
    }
    let (first, second) = futures::join!(cluster.burst(0, 5000, 200), cluster.burst(1, 6000, 200));
    expected.extend(first);
    expected.extend(second);
    assert_within(
        "bursts of 200 by two at once",
        &cluster.wait_for_pinset(&expected).await,
        PROMPT,
    );
}

/// A Go peer drops some announcements of CRDT heads, even those from other Go peers. Convergence
/// can therefore take until the heads are next rebroadcast.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_bursts_on_rust_and_go_peers_converge() {
    let Some(go) = go_service() else { return };
    let cluster = MixedCluster::start(go, &kinds("og")).await;
    let (rust, go_pins) = futures::join!(cluster.burst(0, 0, 100), cluster.burst(1, 1000, 100));
    let expected = rust.into_iter().chain(go_pins).collect();
    assert_within(
        "bursts of 100 by both kinds",
        &cluster.wait_for_pinset(&expected).await,
        TIMEOUT,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_peer_syncs_5000_dag_nodes_from_either_implementation() {
    let Some(go) = go_service() else { return };
    for letters in ["og", "go", "oo"] {
        let kinds = kinds(letters);
        let mut cluster = MixedCluster::new(go.clone());
        cluster.rebroadcast_every = Some(Duration::from_secs(2));
        cluster.join(kinds[0]).await;
        let expected = cluster.burst(0, 0, 5000).await;
        let started = Instant::now();
        cluster.join(kinds[1]).await;
        cluster.wait_for_pinset(&expected).await;
        assert_within(
            &format!("{letters}: 5000 nodes since the start of the second"),
            &[started.elapsed()],
            TIMEOUT,
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_peer_of_either_implementation_catches_up() {
    let Some(go) = go_service() else { return };
    for letters in ["og", "go"] {
        let kinds = kinds(letters);
        let mut cluster = MixedCluster::new(go.clone());
        cluster.rebroadcast_every = Some(Duration::from_secs(2));
        for kind in &kinds {
            cluster.join(*kind).await;
        }
        cluster.connected().await;
        let mut expected = cluster.burst(0, 0, 20).await;
        expected.extend(cluster.burst(1, 100, 20).await);
        cluster.wait_for_pinset(&expected).await;
        cluster.peers[1].1.kill();
        expected.extend(cluster.burst(0, 200, 20).await);
        let started = Instant::now();
        cluster.peers[1].1.start().await;
        cluster.wait_for_pinset(&expected).await;
        assert_within(
            &format!("{letters}: {:?} is back", kinds[1]),
            &[started.elapsed()],
            TIMEOUT,
        );
        cluster.connected().await;
        expected.extend([cluster.pin(1, 300).await]);
        assert_within(
            &format!("{letters}: its next pin"),
            &cluster.wait_for_pinset(&expected).await,
            PROMPT,
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_that_only_a_go_peer_has_received_needs_its_replica() {
    let Some(go) = go_service() else { return };
    let cluster = MixedCluster::start(go, &[PeerKind::Rust, PeerKind::Go]).await;
    let add = async |content: &[u8]| {
        let client = cluster.peers[0].1.client("rest");
        let request = client.post("http://peer/add?stream-channels=false");
        let response = with_file(request, content).send().await.unwrap();
        (response.status(), response.text().await.unwrap())
    };
    let refuse = |command| Rule::reply(command, "500 Internal Server Error", r#"{"Message":"no"}"#);
    cluster.daemons[0].set_rules(["block/put", "dag/import", "pin/add"].map(refuse).into());

    let (status, text) = add(b"pinned").await;
    assert_eq!(status, 200, "{text}");
    assert_eq!(cluster.daemons[1].pins().len(), 1);

    cluster.daemons[1].set_rules(vec![refuse("pin/add")]);
    let (status, text) = add(b"collected before its pin").await;
    assert_eq!(status, 500, "{text}");
    assert!(text.contains("no peer has confirmed a replica"), "{text}");
}
