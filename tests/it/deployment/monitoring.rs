//! Checks that the dashboard and the alert rules in `packaging/monitoring/` use only metrics that
//! peers export.

use std::collections::BTreeSet;
use std::path::Path;

use cluster_compat::testing::kubo::FakeKubo;
use regex::Regex;
use serde_json::{Value, json};
use test_support::{Peer, SECRET, eventually};

fn file(name: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("packaging/monitoring")
        .join(name);
    std::fs::read_to_string(path).unwrap()
}

/// Extracts the metric names from Prometheus queries.
fn names(text: &str) -> BTreeSet<String> {
    let name = Regex::new(r"\b(?:ipfscluster|cluster|process|libp2p)_[a-z0-9_]+").unwrap();
    name.find_iter(text)
        .map(|found| found.as_str().to_owned())
        .collect()
}

/// Returns the names of the metrics that a peer exports.
async fn metric_names(peer: &Peer) -> BTreeSet<String> {
    let page = peer
        .client("metrics")
        .get("http://peer/metrics")
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    page.lines()
        .filter_map(|line| {
            line.strip_prefix("# TYPE ")?
                .split(' ')
                .next()
                .map(str::to_owned)
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_in_the_dashboard_and_alerts_is_exported() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let sockets = tempfile::tempdir().unwrap();
    let observe = |config: &mut Value, name: &str| {
        let socket = format!("/unix{}", sockets.path().join(name).display());
        config["observations"]["metrics"]["prometheus_endpoint"] = socket.into();
    };
    // Only a peer with an embedded node has the metrics of the block store.
    let embedded = |config: &mut Value| {
        observe(config, "crdt");
        config["ipfs_connector"]["embedded"] = json!({
            "bootstrap": [],
            "mdns": false,
            "swarm_listen_multiaddress": "/ip4/127.0.0.1/tcp/0",
            "gateway_listen_multiaddress": [],
        });
    };
    let mut peers = [
        (Peer::init(&daemon, embedded), "crdt"),
        (
            Peer::init_raft(&daemon, SECRET, |config| observe(config, "raft")),
            "raft",
        ),
    ];
    for (peer, name) in &mut peers {
        std::os::unix::fs::symlink(sockets.path().join(*name), peer.path("metrics")).unwrap();
        peer.start_with(&["--stats"]).await;
    }
    let [(crdt, _), (raft, _)] = &peers;
    let leads = async || metric_names(raft).await.contains("ipfscluster_raft_lag");
    eventually("the only member leads", leads).await.unwrap();
    let known: BTreeSet<String> = metric_names(crdt)
        .await
        .union(&metric_names(raft).await)
        .cloned()
        .collect();

    let dashboard: Value = serde_json::from_str(&file("grafana.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    let expressions = panels
        .iter()
        .flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let expressions: Vec<&str> = expressions
        .map(|target| target["expr"].as_str().unwrap())
        .collect();
    assert!(
        expressions.len() > 20
            && expressions
                .iter()
                .all(|expression| !names(expression).is_empty()),
        "{expressions:?}"
    );
    let rules = file("alerts.yaml");
    assert!(rules.matches("expr: ").count() > 5);
    for (what, text) in [
        ("the dashboard", expressions.join("\n")),
        ("the alerts", rules),
    ] {
        let unknown: Vec<String> = names(&text).difference(&known).cloned().collect();
        assert!(unknown.is_empty(), "{what}: {unknown:?}");
    }
}
