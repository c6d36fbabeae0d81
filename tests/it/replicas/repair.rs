//! Tests repair across a restart of all processes, and with Raft. The other scenarios are in
//! `tests/simulation`.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;
use test_support::{Members, Peer, SECRET, cid, eventually};

/// Sets a replication factor of 2 to 3 and short intervals, so that member `n` detects failures
/// within seconds. A peer that stalls for less than two seconds still counts as online.
fn configure(config: &mut Value, n: usize, disable_repinning: bool) {
    let cluster = &mut config["cluster"];
    cluster["peername"] = format!("n{n}").into();
    cluster["disable_repinning"] = disable_repinning.into();
    cluster["monitor_ping_interval"] = "2s".into();
    cluster["pin_recover_interval"] = "1s".into();
    cluster["replication_factor_min"] = 2.into();
    cluster["replication_factor_max"] = 3.into();
    config["informer"]["disk"]["metric_ttl"] = "8s".into();
    config["informer"]["tags"]["metric_ttl"] = "8s".into();
}

/// Initialises CRDT members with the settings of [`configure`].
pub(crate) async fn init(n: usize, disable_repinning: bool) -> Members {
    let make = |n, daemon: &_| {
        Peer::init_member(daemon, SECRET, |config| {
            configure(config, n, disable_repinning);
        })
    };
    Members::init(n, make).await
}

async fn start(n: usize, disable_repinning: bool) -> Members {
    let mut members = init(n, disable_repinning).await;
    members
        .start_and_wait_for_metrics(&(0..n).collect::<Vec<_>>())
        .await;
    members
}

/// Starts members that know each other's addresses and have automatic repinning disabled.
pub(crate) async fn start_connected(n: usize) -> Members {
    let mut members = init(n, true).await;
    members.exchange_addresses();
    members
        .start_and_wait_for_metrics(&(0..n).collect::<Vec<_>>())
        .await;
    members
}

/// Waits until each of the given members has `n_pins` pins, each allocated to three of those
/// members.
async fn wait_for_three_replicas(members: &Members, which: &[usize], n_pins: usize) {
    let ids: BTreeSet<&str> = which.iter().map(|n| members.ids[*n].as_str()).collect();
    for at in which {
        eventually("every pin has three copies on working peers", async || {
            let pins = members.pins(*at).await;
            let has_three_replicas = |pin: &Value| {
                let peers = pin["allocations"].as_array().unwrap();
                peers
                    .iter()
                    .filter(|peer| ids.contains(peer.as_str().unwrap()))
                    .count()
                    == 3
            };
            pins.len() == n_pins && pins.iter().all(has_three_replicas)
        })
        .await
        .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn member_missing_after_a_full_restart_is_detected_and_replaced() {
    let mut members = start(4, false).await;
    for n in 0..40 {
        assert_eq!(
            members.peers[0]
                .rest("POST", &format!("/pins/{}?name=n{n}", cid(n)))
                .await
                .status,
            200
        );
    }
    wait_for_three_replicas(&members, &[0, 1, 2, 3], 40).await;
    for peer in &mut members.peers {
        peer.stop().await;
    }
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    wait_for_three_replicas(&members, &[0, 1, 2], 40).await;

    // Look up the offline member by id, because a late ping can briefly put a healthy member on the
    // list of missing peers too.
    let row_of_absent = async |at: usize| {
        let missing = members.peers[at]
            .rest("GET", "/peers/missing")
            .await
            .documents();
        missing[0]
            .as_array()
            .unwrap()
            .iter()
            .find(|row| row["id"] == members.ids[3].as_str())
            .cloned()
    };
    let row = row_of_absent(1).await.expect("the absent member is listed");
    assert!(
        row["missing_since"].as_str().unwrap().starts_with("20"),
        "{row}"
    );
    for n in 0..3 {
        eventually(
            "every member lists the absent member as missing",
            async || row_of_absent(n).await.is_some(),
        )
        .await
        .unwrap();
    }
    // After a lost member is removed through one peer, no peer may still list it as missing.
    let target = format!("/peers/{}", members.ids[3]);
    assert_eq!(members.peers[0].rest("DELETE", &target).await.status, 204);
    for (n, peer) in members.peers.iter().enumerate().take(3) {
        assert_eq!(row_of_absent(n).await, None);
        eventually("no member is missing", async || {
            peer.rest("GET", "/peers/missing").await.text().trim() == "[]"
        })
        .await
        .unwrap();
    }
    let refused = members.peers[0]
        .rest("DELETE", &format!("/peers/{}", members.ids[1]))
        .await;
    assert_eq!(refused.status, 500, "{}", refused.text());
}

/// Waits until each of the given members reports a healthy cluster that consists of exactly those
/// members.
async fn wait_until_healthy(members: &Members, which: &[usize]) {
    let ids: BTreeSet<&str> = which.iter().map(|n| members.ids[*n].as_str()).collect();
    for at in which {
        let mut summary = Value::Null;
        let healthy = eventually("the cluster is healthy", async || {
            summary = members.peers[*at]
                .rest("GET", "/health/summary")
                .await
                .documents()
                .remove(0);
            let peers = summary["peers"].as_array().into_iter().flatten();
            let listed: BTreeSet<&str> = peers.filter_map(|peer| peer["id"].as_str()).collect();
            summary["state"] == "healthy" && listed == ids
        })
        .await;
        healthy.unwrap_or_else(|missing| panic!("{missing}: {summary}"));
    }
}

/// Starts three of four members and removes one that has died. Then the fourth joins, and the
/// removed one returns.
#[tokio::test(flavor = "multi_thread")]
async fn raft_cluster_is_healthy_and_refills_pins_after_a_removal() {
    let make =
        |n, daemon: &_| Peer::init_raft(daemon, SECRET, |config| configure(config, n, false));
    let mut members = Members::init(4, make).await;
    for (peer, daemon) in members.peers.iter().zip(&members.daemons) {
        daemon.set_repo(10, 1000);
        peer.reconfigure(|config| config["cluster"]["repair"]["grace_period"] = "3s".into());
    }
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    wait_until_healthy(&members, &[0, 1, 2]).await;
    members.peers[2].kill();
    for peer in &members.peers[..2] {
        let is_missing = async || {
            peer.rest("GET", "/peers/missing")
                .await
                .text()
                .contains(&members.ids[2])
        };
        eventually("the dead member is missing", is_missing)
            .await
            .unwrap();
    }
    let target = format!("/peers/{}", members.ids[2]);
    let is_removed = async || members.peers[1].rest("DELETE", &target).await.status == 204;
    eventually("the dead member is removed", is_removed)
        .await
        .unwrap();
    wait_until_healthy(&members, &[0, 1]).await;

    let target = format!("/pins/{}", cid(1));
    let is_pinned = async || members.peers[0].rest("POST", &target).await.status == 200;
    eventually("the two members accept a pin", is_pinned)
        .await
        .unwrap();
    let first = members.peers[0].addr();
    members.peers[3].start_with(&["--bootstrap", &first]).await;
    wait_for_three_replicas(&members, &[0, 1, 3], 1).await;

    members.peers[2].start_with(&["--bootstrap", &first]).await;
    wait_until_healthy(&members, &[0, 1, 2, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ctl_explains_a_refused_crdt_removal() {
    let mut members = init(2, true).await;
    members.peers[0].start().await;
    let host = format!("/unix{}", members.peers[0].path("rest").display());
    let mut ctl = Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    ctl.env_remove("CLUSTER_CREDENTIALS")
        .env_remove("CLUSTER_TOKEN");
    let output = ctl
        .args(["--host", &host, "peers", "rm", &members.ids[1]])
        .output()
        .unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).ends_with("cannot remove peers\n"),
        "{output:?}"
    );
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("Stop the peer"),
        "{output:?}"
    );
}
