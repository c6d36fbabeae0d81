//! Tests the placement controller in peer processes (add a replica, wait for it, remove the old one) and its commands.

use cluster_compat::testing::kubo::{Part, Rule};
use serde_json::{Value, json};
use test_support::{Members, cid, eventually};

use crate::handover::{holds, on, refuse_pins};
use crate::moves::{allocations, pin, post};
use crate::raft::start_three;
use crate::repair::{init, start, start_connected};

/// Pins CID `n` on the given members through the first peer, and waits until their daemons have it.
async fn store(members: &Members, n: usize, which: &[usize]) {
    pin(&members.peers[0], n, &on(members, which)).await;
    eventually("the daemons have the pin", async || which.iter().all(|at| holds(&members.daemons[*at], n)))
        .await
        .unwrap();
}

/// Waits until the first member shows pin `n` as allocated to exactly the given members.
async fn wait_for_allocations(members: &Members, n: usize, which: &[usize]) {
    let mut expected: Vec<String> = which.iter().map(|at| members.ids[*at].clone()).collect();
    expected.sort();
    let found =
        eventually("the pin has its peers", async || allocations(&members.peers[0], n).await == expected)
            .await;
    found.unwrap_or_else(|missing| panic!("{missing}: {which:?}\n{}", members.logs()));
}

async fn wait_until_missing(members: &Members, at: usize) {
    let is_missing =
        async || members.peers[0].rest("GET", "/peers/missing").await.text().contains(&members.ids[at]);
    eventually("the peer is listed as missing", is_missing).await.unwrap();
}

/// Makes every new `pin/add` on a member's daemon hang forever.
fn stall(members: &Members, at: usize) {
    members.daemons[at].set_rules(vec![Rule::new("/api/v0/pin/add", vec![Part::Hang])]);
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_holder_stays_allocated_until_its_replacement_has_the_content() {
    let mut members = start_connected(2).await;
    store(&members, 0, &[1]).await;
    refuse_pins(&members.daemons[0]);
    members.peers[1].kill();
    wait_until_missing(&members, 1).await;
    eventually("pinning again adds a peer", async || {
        pin(&members.peers[0], 0, "replication=1").await;
        allocations(&members.peers[0], 0).await.contains(&members.ids[0])
    })
    .await
    .unwrap();
    members.daemons[0].wait_for("pin/add", 4).await;
    wait_for_allocations(&members, 0, &[0, 1]).await;
    members.daemons[0].set_rules(Vec::new());
    members.peers[1].start().await;
    eventually("one replica is left", async || allocations(&members.peers[0], 0).await.len() == 1)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn full_peer_still_counts_as_a_holder() {
    let members = start_connected(2).await;
    store(&members, 0, &[1]).await;
    members.daemons[1].set_repo(1000, 1000);
    let is_full = async || {
        !members.peers[0].rest("GET", "/monitor/metrics/freespace").await.text().contains(&members.ids[1])
    };
    eventually("the freespace metric has expired", is_full).await.unwrap();
    pin(&members.peers[0], 0, "replication=1&name=again").await;
    assert_eq!(allocations(&members.peers[0], 0).await, [members.ids[1].clone()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_skips_peers_that_cannot_fetch() {
    let members = start(4, false).await;
    members.daemons[3].set_repo(9000, 10_000);
    for at in [1, 2] {
        refuse_pins(&members.daemons[at]);
    }
    pin(&members.peers[0], 0, &on(&members, &[0, 1])).await;
    wait_for_allocations(&members, 0, &[0, 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_continues_when_the_drained_peer_dies() {
    let mut members = init(3, true).await;
    members.exchange_addresses();
    members.peers[2].reconfigure(|config| config["cluster"]["repair"] = json!({ "max_pins_per_second": 1 }));
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    for n in 0..20 {
        store(&members, n, &[0, 2]).await;
    }
    // Kill the peer that received the drain command.
    post(&members.peers[2], "/peers/n2/drain").await;
    members.peers[2].kill();
    for n in 0..20 {
        wait_for_allocations(&members, n, &[0, 1]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_in_maintenance_is_not_replaced() {
    let mut members = start(5, false).await;
    store(&members, 0, &[0, 3]).await;
    store(&members, 1, &[0, 4]).await;
    assert_eq!(post(&members.peers[1], "/peers/n3/maintenance").await["on"], true);
    assert_eq!(members.peers[0].rest("GET", "/peers/maintenance").await.documents()[0][0]["peername"], "n3");
    members.peers[3].kill();
    wait_until_missing(&members, 3).await;
    // Kill another peer and wait until its replica is reallocated. By then, the replicas of the peer in maintenance
    // would have been reallocated too, if maintenance mode did not prevent it.
    members.peers[4].kill();
    eventually("the other peer is replaced", async || {
        !allocations(&members.peers[0], 1).await.contains(&members.ids[4])
    })
    .await
    .unwrap();
    wait_for_allocations(&members, 0, &[0, 3]).await;
    assert_eq!(members.peers[2].rest("DELETE", "/peers/n3/maintenance").await.documents()[0]["on"], false);
    eventually("the peer is replaced after its maintenance", async || {
        !allocations(&members.peers[0], 0).await.contains(&members.ids[3])
    })
    .await
    .unwrap();
    assert_eq!(members.peers[0].rest("POST", "/peers/nobody/maintenance").await.status, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_daemons_trip_the_mass_failure_guard() {
    let mut members = start(4, false).await;
    store(&members, 0, &[2, 3]).await;
    members.daemons.truncate(2);
    eventually("the guard has tripped", async || {
        !members.peers[0].logged("2 of 4 members vanished").is_empty()
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn safe_to_stop_names_the_pins_that_need_a_peer() {
    let members = start_connected(3).await;
    store(&members, 0, &[1]).await;
    pin(&members.peers[0], 1, "replication-min=2&replication-max=3").await;
    let at_risk = async |peer: &str| -> Vec<Value> {
        let rows = members.peers[0].rest("GET", &format!("/peers/{peer}/safe-to-stop")).await.documents();
        rows.iter().map(|row| json!([row["cid"], row["min"], row["remaining"]])).collect()
    };
    eventually("only the single replica is at risk", async || {
        at_risk("n1").await == [json!([cid(0).to_string(), 1, 0])] && at_risk("n2").await.is_empty()
    })
    .await
    .unwrap();
    post(&members.peers[0], "/peers/n1/maintenance").await;
    assert_eq!(at_risk("n2").await, [json!([cid(1).to_string(), 2, 1])]);

    let host = format!("/unix{}", members.peers[0].path("rest").display());
    let mut ctl = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    let output = ctl.args(["--host", &host, "peers", "safe-to-stop", "n1"]).output().await.unwrap();
    assert_eq!(output.status.code(), Some(4), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_move_leaves_the_replica_in_place() {
    let members = start_connected(3).await;
    store(&members, 0, &[0]).await;
    stall(&members, 1);
    post(&members.peers[0], &format!("/pins/{}/move?to=n1", cid(0))).await;
    wait_for_allocations(&members, 0, &[0, 1]).await;
    let progress = members.peers[2].rest("GET", "/moves").await.documents().remove(0);
    assert_eq!(
        (&progress[0]["left"], &progress[0]["moves"][0]["to"]),
        (&1.into(), &members.ids[1].as_str().into())
    );
    assert_eq!(members.peers[2].rest("DELETE", &format!("/moves/{}", cid(1))).await.status, 404);
    assert_eq!(members.peers[2].rest("DELETE", "/moves").await.documents()[0][0]["cancelled"], 1);
    wait_for_allocations(&members, 0, &[0]).await;
    assert!(holds(&members.daemons[0], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_reports_replicas_in_one_zone_and_rebalance_spreads_them() {
    let mut members = init(3, true).await;
    for (peer, zone) in members.peers.iter().zip(["a", "a", "b"]) {
        peer.reconfigure(|config| config["informer"]["tags"]["tags"] = json!({ "group": zone }));
    }
    members.daemons[0].set_rules(vec![Rule::reply(
        "/api/v0/files/stat",
        "200 OK",
        r#"{"CumulativeSize":1000}"#,
    )]);
    members.exchange_addresses();
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    store(&members, 0, &[0, 1]).await;
    let audit = async || members.peers[0].rest("GET", "/health/audit").await;
    eventually("the audit reports it", async || audit().await.text().contains(r#""shared_zone":true"#))
        .await
        .unwrap();
    assert_eq!(post(&members.peers[0], "/peers/rebalance").await["to"], members.ids[2].as_str());
    let is_spread =
        async || allocations(&members.peers[0], 0).await.len() == 2 && holds(&members.daemons[2], 0);
    eventually("the pin is spread", async || is_spread().await && audit().await.status == 204).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_with_the_only_replica_is_not_removed() {
    let mut members = start_three().await;
    members.peers[0].stop().await;
    members.peers[0].reconfigure(|config| config["cluster"]["disable_repinning"] = false.into());
    members.peers[0].start().await;
    members.wait_for_leader().await;
    members.wait_for_metrics(0, &[0, 1, 2]).await;
    store(&members, 0, &[2]).await;
    refuse_pins(&members.daemons[0]);
    refuse_pins(&members.daemons[1]);
    let target = format!("/peers/{}", members.ids[2]);
    let refused = members.peers[0].rest("DELETE", &target).await;
    assert!(refused.text().contains("still has the only replica"), "{}", refused.text());
    for at in [0, 1] {
        members.daemons[at].set_rules(Vec::new());
    }
    eventually("the member is removed once its pin has moved", async || {
        members.peers[0].rest("POST", "/pins/recover").await;
        members.peers[0].rest("DELETE", &target).await.status == 204
    })
    .await
    .unwrap();
    assert!(holds(&members.daemons[0], 0) || holds(&members.daemons[1], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn retained_replica_is_a_repair_source_and_keeps_a_drain_unfinished() {
    let members = start(3, false).await;
    refuse_pins(&members.daemons[0]);
    stall(&members, 1);
    members.daemons[2].set_pinned(&cid(0).to_string(), "recursive");
    post(&members.peers[0], "/peers/n2/drain").await;
    pin(&members.peers[0], 0, &on(&members, &[0])).await;
    let left =
        async || members.peers[0].rest("GET", "/peers/drained").await.documents()[0][0]["left"].clone();
    eventually("the retained replica counts", async || left().await == 1).await.unwrap();
    wait_for_allocations(&members, 0, &[0, 1]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_onto_an_existing_pin_keeps_its_holders_and_mode() {
    let members = start_connected(2).await;
    store(&members, 0, &[0]).await;
    store(&members, 1, &[1]).await;
    members.daemons[0]
        .set_rules(["pin/add", "pin/update"].map(|command| Rule::new(command, vec![Part::Hang])).into());
    pin(&members.peers[0], 1, &format!("pin-update={}", cid(0))).await;
    assert_eq!(allocations(&members.peers[0], 1).await.len(), 2);
    pin(&members.peers[0], 2, "mode=direct").await;
    let refused = members.peers[0].rest("POST", &format!("/pins/{}?pin-update={}", cid(1), cid(2))).await;
    assert!(refused.text().contains("already pinned in recursive mode"), "{}", refused.text());
}
