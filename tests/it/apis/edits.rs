//! Tests pin edits: concurrent edits all apply, and a user's write wins over the cluster's
//! automatic writes.

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Peer, cid, eventually};

use crate::replicas::moves::pin;
use crate::replicas::repair::start_connected;
use crate::uploads::sharded;

async fn edit(peer: &Peer, cid: &str, query: &str) -> Value {
    let reply = peer.rest("PATCH", &format!("/pins/{cid}?{query}")).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.documents().remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_edits_through_two_peers_both_apply() {
    let members = start_connected(3).await;
    members.wait_until_connected().await;
    for n in 0..10 {
        pin(&members.peers[2], n, "").await;
    }
    for at in 0..2 {
        eventually("every member has all pins", async || {
            members.pins(at).await.len() == 10
        })
        .await
        .unwrap();
    }
    for cid in (0..10).map(|n| cid(n).to_string()) {
        tokio::join!(
            edit(&members.peers[0], &cid, "meta-a=1"),
            edit(&members.peers[1], &cid, "meta-b=2")
        );
    }
    let has_both = |pin: &Value| pin["metadata"]["a"] == "1" && pin["metadata"]["b"] == "2";
    eventually("every pin has both keys", async || {
        members.pins(2).await.iter().all(has_both)
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sharded_pin_is_edited_and_audited_with_its_shards() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let events = sharded::add(
        &peer,
        "shard-size=6000&name=old&expire-in=1h",
        "big",
        12_000,
    )
    .await;
    let named = |name: &str| {
        events.iter().find(|event| event["name"] == name).unwrap()["cid"]
            .as_str()
            .unwrap()
    };
    let root = named("big");
    edit(
        &peer,
        root,
        "name=new&expire-in=&replication-min=1&replication-max=2",
    )
    .await;
    for pin in peer
        .rest("GET", "/allocations?filter=all")
        .await
        .documents()
    {
        assert!(
            pin["name"].as_str().unwrap().starts_with("new")
                && pin["expire_at"].as_str().unwrap().starts_with("0001"),
            "{pin}"
        );
        assert_eq!(
            pin["replication_factor_max"],
            if pin["type"] == "clusterdag-pin" {
                -1
            } else {
                2
            },
            "{pin}"
        );
    }
    eventually("the sharded pin is complete", async || {
        peer.rest("GET", "/health/audit").await.status == 204
    })
    .await
    .unwrap();
    eventually("a lost shard makes the root incomplete", async || {
        daemon.set_unpinned(named("shard-0"));
        let rows = peer.rest("GET", "/health/audit").await.documents();
        rows.iter()
            .any(|row| row["cid"] == root && row["held"] == 0 && row["missing"] == 1)
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn update_onto_a_sharded_file_keeps_its_shards() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    pin(&peer, 1, "name=old&meta-team=red").await;
    let events = sharded::add(&peer, "shard-size=6000", "big", 12_000).await;
    let root = events.iter().find(|event| event["name"] == "big").unwrap();
    let root = root["cid"].as_str().unwrap();

    let all_pins = async || peer.rest("GET", "/allocations?filter=all").await;
    let n_pins = all_pins().await.documents().len();
    let update = format!("/pins/{root}?pin-update={}", cid(1));
    let updated = peer.rest("POST", &update).await;
    assert_eq!(updated.status, 200, "{}", updated.text());

    let updated = &updated.documents()[0];
    assert_eq!(updated["type"], "meta-pin");
    assert_eq!(updated["name"], "old");
    assert_eq!(updated["metadata"]["team"], "red");
    assert_eq!(all_pins().await.documents().len(), n_pins);
}

#[tokio::test(flavor = "multi_thread")]
async fn second_sharded_add_does_not_weaken_shared_shards() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let first = sharded::add(
        &peer,
        "shard-size=6000&replication-min=1&replication-max=3",
        "a",
        12_000,
    )
    .await;
    let second = sharded::add(
        &peer,
        "shard-size=6000&replication=1&expire-in=1h",
        "b",
        16_000,
    )
    .await;
    let shard = |events: &[Value]| {
        events
            .iter()
            .find(|event| event["name"] == "shard-0")
            .unwrap()["cid"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    assert_eq!(shard(&first), shard(&second));
    let pin = peer
        .rest("GET", &format!("/allocations/{}", shard(&first)))
        .await
        .documents()
        .remove(0);
    assert!(
        pin["replication_factor_max"] == 3
            && pin["expire_at"].as_str().unwrap().starts_with("0001"),
        "{pin}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_that_repeats_the_factors_replaces_an_offline_peer() {
    let mut members = start_connected(2).await;
    pin(
        &members.peers[0],
        0,
        &format!("replication=1&user-allocations={}", members.ids[1]),
    )
    .await;
    let before = members.pins(0).await.remove(0);
    members.peers[1].kill();
    let target = cid(0).to_string();
    let is_replaced = async || {
        let after = edit(&members.peers[0], &target, "replication=1").await;
        assert_eq!(after["timestamp"], before["timestamp"]);
        after["allocations"] == serde_json::json!([members.ids[0]])
    };
    eventually("the offline peer is replaced", is_replaced)
        .await
        .unwrap();
}
