//! Tests the exchange of metrics between a Rust swarm and a Go peer. Skipped unless
//! `IPFS_CLUSTER_GO` is set.

use std::ffi::OsStr;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base::task::Tasks;
use cluster_compat::config::Cluster;
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::{Metric, Multiaddr, PeerId};
use libp2p::identity::Keypair;
use net::{Network, NetworkArgs};
use tempfile::TempDir;
use test_support::{eventually, free_port};

use crate::go::cluster::go_service;

const SECRET: [u8; 32] = [42; 32];
const TOPIC: &str = "monitor.metrics";
const TIMEOUT: Duration = Duration::from_secs(40);

/// A Go peer process. Dropping it kills the process.
struct GoPeer {
    child: Child,
    rest: u16,
    swarm: u16,
    peer: PeerId,
    _dir: TempDir,
}

impl Drop for GoPeer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl GoPeer {
    fn start(binary: &OsStr, kubo: &FakeKubo, peer_address: Option<&Multiaddr>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let rest = free_port();
        let swarm = free_port();
        let proxy = free_port();
        let command = |arguments: &[&str]| {
            let mut command = Command::new(binary);
            command
                .args(arguments)
                .env("IPFS_CLUSTER_PATH", dir.path())
                .env("CLUSTER_SECRET", hex::encode(SECRET));
            command.stdout(Stdio::null()).stderr(Stdio::null());
            command
        };
        assert!(command(&["init"]).status().unwrap().success());
        let path = dir.path().join("service.json");
        let mut config: serde_json::Value =
            serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        config["cluster"]["listen_multiaddress"] =
            vec![format!("/ip4/127.0.0.1/tcp/{swarm}")].into();
        config["cluster"]["monitor_ping_interval"] = "2s".into();
        config["cluster"]["mdns_interval"] = "0s".into();
        config["cluster"]["peer_addresses"] = peer_address
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .into();
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = kubo.multiaddr().into();
        config["api"]["restapi"]["http_listen_multiaddress"] =
            format!("/ip4/127.0.0.1/tcp/{rest}").into();
        config["api"]["ipfsproxy"]["listen_multiaddress"] =
            format!("/ip4/127.0.0.1/tcp/{proxy}").into();
        config["api"].as_object_mut().unwrap().remove("pinsvcapi");
        std::fs::write(&path, config.to_string()).unwrap();
        let identity = std::fs::read(dir.path().join("identity.json")).unwrap();
        let identity: serde_json::Value = serde_json::from_slice(&identity).unwrap();
        let child = command(&["daemon"]).spawn().unwrap();
        Self {
            child,
            rest,
            swarm,
            peer: identity["id"].as_str().unwrap().parse().unwrap(),
            _dir: dir,
        }
    }

    fn addr(&self) -> Multiaddr {
        format!("/ip4/127.0.0.1/tcp/{}/p2p/{}", self.swarm, self.peer)
            .parse()
            .unwrap()
    }

    async fn get(&self, path: &str) -> Option<serde_json::Value> {
        let response = reqwest::get(format!("http://127.0.0.1:{}{path}", self.rest))
            .await
            .ok()?;
        serde_json::from_slice(&response.bytes().await.ok()?).ok()
    }

    async fn get_until(&self, path: &str, text: &str) -> String {
        let mut last = String::new();
        let has_text = async || {
            last = self
                .get(path)
                .await
                .map(|response| response.to_string())
                .unwrap_or_default();
            last.contains(text)
        };
        let found = eventually(&format!("{path} contains {text}"), has_text).await;
        found.unwrap_or_else(|missing| panic!("{missing}: {last}"));
        last
    }
}

fn ping(peer: PeerId) -> Vec<u8> {
    let expire = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + Duration::from_secs(60);
    wire::metric::encode(&Metric {
        name: "ping".into(),
        peer: Some(peer),
        value: r#"{"peer_name":"ours"}"#.into(),
        expire: i64::try_from(expire.as_nanos()).unwrap(),
        valid: true,
        weight: 0,
        partitionable: false,
        received_at: 0,
    })
}

async fn check_gossip(go_dials: bool) {
    let Some(binary) = go_service() else { return };
    let tasks = Tasks::new();
    let config = Cluster {
        listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
        ..Cluster::default()
    };
    let network = Network::start(NetworkArgs {
        keypair: Keypair::generate_ed25519(),
        secret: Some(SECRET),
        config: &config,
        peerstore: vec![],
        gate: net::Gate::default(),
        tasks: tasks.clone(),
    })
    .await
    .unwrap();
    let rust = network.local_peer();
    let mut messages = network
        .subscribe(TOPIC, std::sync::Arc::new(|_: &PeerId, _: &[u8]| true))
        .unwrap();
    let rust_addr: Multiaddr = format!("{}/p2p/{rust}", network.listen_addrs()[0])
        .parse()
        .unwrap();

    // A Go peer publishes no metrics until it has an IPFS daemon.
    let kubo = FakeKubo::start_distinct().await.unwrap();
    let go_peer = GoPeer::start(&binary, &kubo, go_dials.then_some(&rust_addr));
    go_peer.get_until("/id", &go_peer.peer.to_string()).await;
    if !go_dials {
        network.add_addr(&go_peer.addr()).unwrap();
        network.dial(go_peer.peer).await.unwrap();
    }
    let mut subscribers = network.subscribers(TOPIC).unwrap();
    tokio::time::timeout(TIMEOUT, subscribers.wait_for(|n| *n == 1))
        .await
        .expect("the Go peer subscribes")
        .unwrap();

    // The Go peer's metrics must reach the Rust swarm.
    let message = tokio::time::timeout(TIMEOUT, messages.recv())
        .await
        .expect("a metric arrives")
        .unwrap();
    let metric = wire::metric::decode(&message.data).unwrap();
    assert_eq!(
        (message.source, metric.peer),
        (go_peer.peer, Some(go_peer.peer))
    );

    // A ping from the Rust swarm makes it a member in the Go peer's view. The Go peer learns its
    // address from identify.
    network.publish(TOPIC, ping(rust));
    go_peer
        .get_until("/monitor/metrics/ping", &rust.to_string())
        .await;
    go_peer.get_until("/id", &rust_addr.to_string()).await;
    assert_eq!(network.addrs_of(&[go_peer.peer]), [go_peer.addr()]);
    tasks.stop();
}

#[tokio::test]
async fn metrics_are_exchanged_when_the_rust_peer_dials() {
    check_gossip(false).await;
}

#[tokio::test]
async fn metrics_are_exchanged_when_the_go_peer_dials() {
    check_gossip(true).await;
}
