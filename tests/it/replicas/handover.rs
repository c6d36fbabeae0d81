//! Tests replica handover: a peer that loses an allocation keeps the content until the newly
//! allocated peers have it.

use cluster_compat::testing::kubo::{FakeKubo, Rule};
use serde_json::{Value, json};
use test_support::{Members, Peer, cid, eventually, with_file};

use crate::go::cluster::{MixedCluster, PeerKind, go_service};
use crate::replicas::moves::pin;
use crate::replicas::repair::{init, start_connected};

/// Makes every `pin/add` request to the daemon fail.
pub(crate) fn refuse_pins(daemon: &FakeKubo) {
    let refusal = r#"{"Message":"no space left on device","Code":0,"Type":"error"}"#;
    daemon.set_rules(vec![Rule::reply(
        "/api/v0/pin/add",
        "500 Internal Server Error",
        refusal,
    )]);
}

/// Returns the query options that allocate a pin to exactly the given members.
pub(crate) fn on(members: &Members, which: &[usize]) -> String {
    let ids: Vec<&str> = which.iter().map(|n| members.ids[*n].as_str()).collect();
    format!(
        "replication={}&user-allocations={}",
        ids.len(),
        ids.join(",")
    )
}

pub(crate) fn holds(daemon: &FakeKubo, n: usize) -> bool {
    daemon.pins().contains_key(&cid(n).to_string())
}

/// Asks the peer `via` for the status of pin `n` on member `id`, and returns its `retained` field,
/// which is set while the member keeps a replica that is no longer allocated to it.
async fn retained(via: &Peer, n: usize, id: &str) -> Value {
    via.rest("GET", &format!("/pins/{}", cid(n)))
        .await
        .documents()[0]["peer_map"][id]["retained"]
        .clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_is_retained_across_restarts_until_the_allocated_peer_has_it() {
    let mut members = start_connected(3).await;
    refuse_pins(&members.daemons[1]);
    for n in 0..2 {
        members.daemons[0].set_pinned(&cid(n).to_string(), "recursive");
        pin(&members.peers[2], n, &on(&members, &[1])).await;
    }
    let expected = json!({ "needed": 1, "confirmed": 0, "waiting_for": [members.ids[1]] });
    for _ in 0..2 {
        let is_shown = async || retained(&members.peers[2], 0, &members.ids[0]).await == expected;
        eventually("the status shows the retained replica", is_shown)
            .await
            .unwrap();
        members.peers[0].kill();
        members.peers[0].start().await;
    }
    let shows = async |target: &str| {
        members.peers[0]
            .rest("GET", target)
            .await
            .text()
            .contains(r#""retained":{"needed":1"#)
    };
    eventually("why and audit show it", async || {
        shows(&format!("/pins/{}/why", cid(0))).await && shows("/health/audit").await
    })
    .await
    .unwrap();
    members.peers[0].rest("DELETE", "/ipfs/orphans").await;
    assert!(holds(&members.daemons[0], 0) && holds(&members.daemons[0], 1));

    assert_eq!(
        members.peers[2]
            .rest("DELETE", &format!("/pins/{}", cid(1)))
            .await
            .status,
        200
    );
    eventually("an unpin is not delayed", async || {
        !holds(&members.daemons[0], 1)
    })
    .await
    .unwrap();
    assert!(holds(&members.daemons[0], 0));

    members.daemons[1].set_rules(Vec::new());
    eventually("the replica is released", async || {
        !holds(&members.daemons[0], 0)
    })
    .await
    .unwrap();
    assert!(holds(&members.daemons[1], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn local_content_of_a_remote_pin_is_pinned_once_without_a_download() {
    let mut members = init(2, true).await;
    members.daemons[0].set_rules(vec![Rule::reply(
        "/api/v0/block/stat",
        "200 OK",
        r#"{"Size":1}"#,
    )]);
    refuse_pins(&members.daemons[1]);
    members.start_and_wait_for_metrics(&[0, 1]).await;
    pin(&members.peers[0], 0, &on(&members, &[1])).await;

    eventually("the replica is retained", async || {
        !retained(&members.peers[0], 0, &members.ids[0])
            .await
            .is_null()
    })
    .await
    .unwrap();
    assert!(holds(&members.daemons[0], 0));
    assert!(
        members.daemons[0]
            .saw("pin/add")
            .iter()
            .all(|request| request.contains("offline=true"))
    );
    // Pinning again must not send a second `pin/add`, because Kubo would drop the pin in order to
    // recreate it.
    pin(&members.peers[0], 0, &on(&members, &[1])).await;
    assert_eq!(members.daemons[0].n_requests("pin/add"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_has_the_only_replica_of_an_uploaded_shard_is_not_safe_to_stop() {
    let members = start_connected(2).await;
    refuse_pins(&members.daemons[1]);
    let query = format!("shard-size=6000&local=true&{}", on(&members, &[1]));
    let events = crate::uploads::sharded::add(&members.peers[0], &query, "big", 12_000).await;
    let shard = events
        .iter()
        .find(|event| event["name"] == "shard-0")
        .unwrap()["cid"]
        .as_str()
        .unwrap();

    let target = format!("/peers/{}/safe-to-stop", members.ids[0]);
    for peer in &members.peers {
        let is_at_risk = async || peer.rest("GET", &target).await.text().contains(shard);
        eventually("the shard is at risk", is_at_risk)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_names_a_retained_replica_and_the_next_step() {
    let mut members = init(2, true).await;
    members.daemons[0].set_rules(vec![Rule::reply(
        "/api/v0/block/stat",
        "200 OK",
        r#"{"Size":1}"#,
    )]);
    refuse_pins(&members.daemons[1]);
    members.start_and_wait_for_metrics(&[0, 1]).await;
    pin(&members.peers[0], 0, &on(&members, &[1])).await;
    members.peers[0]
        .rest("POST", &format!("/peers/{}/drain", members.ids[0]))
        .await;

    let example = format!("{} waits because", cid(0));
    for peer in &members.peers {
        let is_named = async || {
            let response = peer.rest("GET", "/peers/drained").await;
            response.text().contains(&example) && response.text().contains("or unpin it")
        };
        eventually("the drain names the pin", is_named)
            .await
            .unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_on_an_untrusted_peer_counts_only_if_configured() {
    let mut members = init(2, true).await;
    members.exchange_addresses();
    let trusted = json!([members.ids[0]]);
    for peer in &members.peers {
        peer.reconfigure(|config| config["consensus"]["crdt"]["trusted_peers"] = trusted.clone());
    }
    members.start().await;
    members.wait_for_metrics(0, &[0, 1]).await;
    members.daemons[0].set_pinned(&cid(0).to_string(), "recursive");
    pin(&members.peers[0], 0, &on(&members, &[1])).await;
    // The untrusted peer is not allowed to query statuses, but still learns when it can release a
    // replica.
    members.daemons[1].set_pinned(&cid(1).to_string(), "recursive");
    pin(&members.peers[0], 1, &on(&members, &[0])).await;
    eventually("the untrusted peer is done", async || {
        holds(&members.daemons[1], 0) && !holds(&members.daemons[1], 1)
    })
    .await
    .unwrap();
    let lookup = format!("pin/ls?stream=true&arg={}", cid(0));
    members.daemons[0]
        .wait_for(&lookup, members.daemons[0].n_requests(&lookup) + 2)
        .await;
    assert!(holds(&members.daemons[0], 0));

    members.peers[0].stop().await;
    members.peers[0].reconfigure(|config| {
        config["cluster"]["repair"] = json!({ "count_untrusted_replicas": true });
    });
    members.peers[0].start().await;
    eventually("the trusted replica is released", async || {
        !holds(&members.daemons[0], 0)
    })
    .await
    .unwrap();
}

/// This test needs Go peers, so it is skipped unless `IPFS_CLUSTER_GO` is set.
#[tokio::test(flavor = "multi_thread")]
async fn add_allocated_to_go_peers_is_retained_until_they_pin_it() {
    let Some(go) = go_service() else { return };
    let cluster = MixedCluster::start(go, &[PeerKind::Rust, PeerKind::Go]).await;
    let rust = &cluster.peers[0].1;
    for metric in ["freespace", "tag:group"] {
        let is_known = async || {
            rust.rest("GET", &format!("/monitor/metrics/{metric}"))
                .await
                .text()
                .contains(&cluster.ids[1])
        };
        eventually("the Go peer can be chosen", is_known)
            .await
            .unwrap();
    }
    refuse_pins(&cluster.daemons[1]);
    let request = rust.client("rest").post(format!(
        "http://peer/add?replication=1&user-allocations={}",
        cluster.ids[1]
    ));
    let added: Value = serde_json::from_str(
        &with_file(request, b"new")
            .send()
            .await
            .unwrap()
            .text()
            .await
            .unwrap(),
    )
    .unwrap();
    let root = added["cid"].as_str().unwrap();
    let is_retained = async || {
        rust.rest("GET", &format!("/pins/{root}"))
            .await
            .text()
            .contains("retained")
    };
    eventually("the replica is retained", is_retained)
        .await
        .unwrap();
    cluster.daemons[1].set_rules(Vec::new());
    eventually("the replica is released", async || {
        rust.rest("POST", &format!("/pins/{root}/recover")).await;
        cluster.daemons[0].pins().is_empty()
    })
    .await
    .unwrap();
    assert!(cluster.daemons[1].pins().contains_key(root));
}
