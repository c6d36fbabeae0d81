//! Gives a cluster the past that real ones have, and compares what its collections free.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_support::kubo::Kubo;
use test_support::{Members, cid, eventually};

/// The name of the pins that cannot be completed. The compared states leave them out.
pub(super) const PIN_NAME: &str = "untidy";

/// The blocks of one daemon around a collection.
pub(super) struct Blocks {
    pub(super) before: BTreeSet<String>,
    pub(super) after: BTreeSet<String>,
}

/// Makes failed pins and the peer at `retired` time out soon.
pub(super) fn configure(at: usize, retired: usize, config: &mut Value) {
    config["ipfs_connector"]["ipfshttp"]["pin_timeout"] = json!("5s");
    if at == retired {
        config["cluster"]["monitor_ping_interval"] = json!("2s");
        for informer in config["informer"].as_object_mut().unwrap().values_mut() {
            informer["metric_ttl"] = json!("4s");
        }
    }
}

/// Starts over as Go's manual describes: every peer deletes its data and runs `init --force`.
pub(super) async fn force_init(members: &mut Members) {
    for peer in &mut members.peers {
        assert!(peer.stop().await.success());
    }

    for peer in &members.peers {
        for data in ["lmdb", "pebble", "raft"].map(|name| peer.path(name)) {
            if data.exists() {
                std::fs::remove_dir_all(data).unwrap();
            }
        }

        let config = std::fs::read(peer.path("service.json")).unwrap();
        assert!(peer.service(&["init", "--force"]).status.success());
        std::fs::write(peer.path("service.json"), config).unwrap();
    }

    let all = Vec::from_iter(0..members.peers.len());
    members.start_and_wait_for_metrics(&all).await;
    members.wait_until_connected().await;
}

/// Switches the last peer off without removing it.
pub(super) async fn retire_last(members: &mut Members) {
    let id = members.ids.pop().unwrap();
    assert!(members.peers.pop().unwrap().stop().await.success());
    wait_until_silent(members, &id).await;
}

/// Waits until the metrics of a stopped peer have expired.
pub(super) async fn wait_until_silent(members: &Members, id: &str) {
    for peer in &members.peers {
        for metric in ["ping", "freespace"] {
            let target = format!("/monitor/metrics/{metric}");
            let is_silent = async || !peer.rest("GET", &target).await.text().contains(id);
            eventually("the metrics expire", is_silent).await.unwrap();
        }
    }
}

/// Pins unavailable and half-available content. Returns the blocks that exist of the latter.
pub(super) async fn pin_incomplete_content(
    members: &Members,
    daemons: &[Kubo],
) -> BTreeSet<String> {
    let mut root = String::new();
    let mut present = BTreeSet::new();
    for daemon in daemons {
        let before = blocks_of(daemon).await;
        let half = put(daemon, "raw", "one half").await;
        let links = json!([{ "/": half }, { "/": cid(1).to_string() }]);
        root = put(daemon, "dag-json", &links.to_string()).await;
        present = &blocks_of(daemon).await - &before;
    }

    let peer = &members.peers[0];
    for cid in [root, cid(2).to_string()] {
        let target = format!("/pins/{cid}?name={PIN_NAME}&replication=-1");
        assert_eq!(peer.rest("POST", &target).await.status, 200);
    }
    for peer in &members.peers {
        let failed = async || peer.rest("GET", "/pins?local=true&filter=pin_error").await;
        let have_failed = async || failed().await.documents().len() == 2;
        eventually("both pins fail", have_failed).await.unwrap();
    }
    present
}

pub(super) async fn put(daemon: &Kubo, codec: &str, block: &str) -> String {
    let args = [("cid-codec", codec)];
    let stored = daemon
        .rpc
        .send("block/put", &args, vec![block.into()])
        .await;
    stored[0]["Key"].as_str().unwrap().to_owned()
}

pub(super) async fn blocks_of(daemon: &Kubo) -> BTreeSet<String> {
    let lines = daemon.rpc.call_raw("refs/local", &[]).await.unwrap();
    let rows = serde_json::Deserializer::from_slice(&lines).into_iter::<Value>();
    rows.map(|row| row.unwrap()["Ref"].as_str().unwrap().to_owned())
        .collect()
}

/// Fails unless the tested daemons have freed what the baseline's have, apart from the blocks of the
/// half-available pin. Blocks that only one side had, such as those of probes, are left out.
pub(super) fn compare(baseline: &[Blocks], tested: &[Blocks], half_available: &BTreeSet<String>) {
    for (at, (baseline, tested)) in baseline.iter().zip(tested).enumerate() {
        assert!(tested.after.is_superset(half_available), "daemon {at}");

        let common = &(&baseline.before & &tested.before) - half_available;
        let freed = &common - &baseline.after;
        assert!(!freed.is_empty(), "daemon {at}");
        assert_eq!(&common - &tested.after, freed, "daemon {at}");
    }
}
