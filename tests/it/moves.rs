//! Tests drain, move and rebalance. A replica must exist on its new peer before it leaves the old one, whichever peer
//! receives the command and whichever peer stops in the meantime.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_compat::testing::kubo::{Part, Rule};
use serde_json::Value;
use test_support::{Members, Peer, SECRET, cid, eventually};

use crate::go_cluster::{MixedCluster, PeerKind, go_service};
use crate::raft::start_three;
use crate::repair::start_connected;

/// Returns the sorted allocations of pin `n`, first waiting for the pin to replicate to `peer`.
pub(crate) async fn allocations(peer: &Peer, n: usize) -> Vec<String> {
    let target = format!("/allocations/{}", cid(n));
    eventually("the peer has the pin", async || peer.rest("GET", &target).await.status == 200).await.unwrap();
    let pin = peer.rest("GET", &target).await.documents().remove(0);
    let mut peers: Vec<String> =
        pin["allocations"].as_array().unwrap().iter().map(|id| id.as_str().unwrap().to_owned()).collect();
    peers.sort();
    peers
}

pub(crate) async fn pin(peer: &Peer, n: usize, options: &str) {
    let reply = peer.rest("POST", &format!("/pins/{}?{options}", cid(n))).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Returns the first entry of the peer's `/peers/drained` list.
async fn drained(peer: &Peer) -> Value {
    peer.rest("GET", "/peers/drained").await.documents()[0][0].clone()
}

pub(crate) async fn post(peer: &Peer, target: &str) -> Value {
    let reply = peer.rest("POST", target).await;
    assert_eq!(reply.status, 200, "{target}: {}", reply.text());
    reply.documents().remove(0)
}

/// Returns the number of allocations of each pin, by CID.
async fn replica_counts(members: &Members, at: usize) -> BTreeMap<String, usize> {
    let pins = members.pins(at).await;
    let count = |pin: &Value| (pin["cid"].to_string(), pin["allocations"].as_array().unwrap().len());
    pins.iter().map(count).collect()
}

/// Waits until no pin is allocated to the drained peer, then asserts that no pin has fewer replicas than before.
async fn wait_until_drained(members: &Members, at: usize, source: usize, before: &BTreeMap<String, usize>) {
    eventually("every pin has left the peer", async || {
        let pins = members.pins(at).await;
        pins.iter().all(|pin| !pin["allocations"].to_string().contains(&members.ids[source]))
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[source].log()));
    let now = replica_counts(members, at).await;
    assert!(before.iter().all(|(cid, n)| now[cid] >= *n), "{before:?} became {now:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_peer_hands_over_its_pins_and_gets_no_new_ones() {
    let mut members = start_connected(5).await;
    for n in 0..60 {
        pin(&members.peers[n % 5], n, "").await;
    }
    pin(&members.peers[0], 60, "replication=-1").await;
    for at in 0..5 {
        eventually("every member has all pins", async || members.pins(at).await.len() == 61).await.unwrap();
    }
    let before = replica_counts(&members, 0).await;
    // Send the drain request to a different peer than the one being drained, and identify the drained peer by name.
    let response = post(&members.peers[0], "/peers/n4/drain").await;
    assert_eq!((&response["id"], &response["moved_by"]), (&members.ids[4].as_str().into(), &response["id"]));
    assert_eq!(
        (&response["everywhere"], response["left"].as_u64().unwrap() > 0),
        (&1.into(), true),
        "{response}"
    );
    // The drain resumes after the drained peer is killed and restarted.
    members.peers[4].kill();
    let addr = members.peers[0].addr();
    members.peers[4].start_with(&["--bootstrap", &addr]).await;
    wait_until_drained(&members, 1, 4, &before).await;
    for at in [0, 1, 4] {
        eventually("every member knows that nothing is left", async || {
            let drain = drained(&members.peers[at]).await;
            drain["left"] == 0 && drain["everywhere"] == 1
        })
        .await
        .unwrap();
        // Go peers choose allocations by the `freespace` metric, so the drained peer must stop publishing it.
        eventually("the drained peer is no allocation candidate", async || {
            let metrics = members.peers[at].rest("GET", "/monitor/metrics/freespace").await.text();
            !metrics.contains(&members.ids[4])
        })
        .await
        .unwrap();
    }
    for n in 100..130 {
        pin(&members.peers[n % 5], n, "").await;
        assert!(!allocations(&members.peers[n % 5], n).await.contains(&members.ids[4]));
    }

    let refused = members.peers[0].rest("POST", "/peers/n1/drain?to=n4").await;
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert_eq!(members.peers[2].rest("DELETE", "/peers/n4/drain").await.status, 204);
    eventually("the peer is an allocation candidate again", async || {
        let metrics = members.peers[0].rest("GET", "/monitor/metrics/freespace").await.text();
        metrics.contains(&members.ids[4])
    })
    .await
    .unwrap();
    eventually("the peer is no longer listed as drained", async || {
        members.peers[0].rest("GET", "/peers/drained").await.text().trim() == "[]"
    })
    .await
    .unwrap();
    assert_eq!(members.peers[2].rest("DELETE", "/peers/n4/drain").await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_peer_is_drained_to_a_named_peer() {
    let mut members = start_connected(4).await;
    let of = |which: &[usize]| which.iter().map(|n| members.ids[*n].as_str()).collect::<Vec<_>>().join(",");
    let options = format!("replication=2&user-allocations={}", of(&[0, 3]));
    for n in 0..20 {
        pin(&members.peers[0], n, &options).await;
    }
    members.peers[3].kill();
    eventually("the killed peer is listed as missing", async || {
        members.peers[1].rest("GET", "/peers/missing").await.text().contains(&members.ids[3])
    })
    .await
    .unwrap();
    let response = post(&members.peers[1], &format!("/peers/{}/drain?to=n2", members.ids[3])).await;
    assert_eq!((&response["moved_by"], &response["left"]), (&members.ids[1].as_str().into(), &20.into()));
    let mut expected = vec![members.ids[0].clone(), members.ids[2].clone()];
    expected.sort();
    eventually("the pins are on the new peer", async || {
        for n in 0..20 {
            if allocations(&members.peers[0], n).await != expected {
                return false;
            }
        }
        true
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[1].log()));
    let target = format!("/peers/{}", members.ids[3]);
    assert_eq!(members.peers[0].rest("DELETE", &target).await.status, 204);
    eventually("the removed peer is no longer listed as drained", async || {
        members.peers[1].rest("GET", "/peers/drained").await.text().trim() == "[]"
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_moves_to_a_named_peer_and_stays_if_the_target_fails() {
    let members = start_connected(3).await;
    let options = format!("name=kept&meta-team=a&replication=1&user-allocations={}", members.ids[0]);
    pin(&members.peers[2], 0, &options).await;
    pin(&members.peers[2], 1, &options).await;
    let moved = post(&members.peers[2], &format!("/pins/{}/move?to=n1", cid(0))).await;
    assert_eq!(
        (&moved["from"], &moved["to"]),
        (&members.ids[0].as_str().into(), &members.ids[1].as_str().into())
    );
    eventually("the copy is on the other peer", async || {
        allocations(&members.peers[0], 0).await == [members.ids[1].clone()]
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[2].log()));
    let stored =
        members.peers[0].rest("GET", &format!("/allocations/{}", cid(0))).await.documents().remove(0);
    assert_eq!((&stored["name"], &stored["metadata"]["team"]), (&"kept".into(), &"a".into()));

    let refusal = r#"{"Message":"no space left on device","Code":0,"Type":"error"}"#;
    members.daemons[1].set_rules(vec![Rule::reply("/api/v0/pin/add", "500 Internal Server Error", refusal)]);
    post(&members.peers[2], &format!("/pins/{}/move?to=n1", cid(1))).await;
    eventually("the move is given up with the reason", async || {
        let given_up = members.peers[2].logged("was abandoned");
        given_up.iter().any(|line| line.contains("no space left on device"))
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[2].log()));
    assert_eq!(allocations(&members.peers[2], 1).await, [members.ids[0].clone()]);
    assert!(members.daemons[0].pins().contains_key(&cid(1).to_string()));

    for (target, expected) in [
        (format!("/pins/{}/move?to=n0", cid(1)), "on n0 already"),
        (format!("/pins/{}/move?to=nobody", cid(1)), "no member has the name or id nobody"),
        (format!("/pins/{}/move?to=n2&from=n1", cid(1)), "not on n1"),
        (format!("/pins/{}/move", cid(1)), "parameter to is missing"),
    ] {
        let refused = members.peers[2].rest("POST", &target).await;
        assert_eq!((refused.status, refused.text().contains(expected)), (400, true), "{}", refused.text());
    }
    assert_eq!(members.peers[0].rest("POST", &format!("/pins/{}/move?to=n1", cid(9))).await.status, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_renamed_during_a_move_loses_no_replica() {
    let members = start_connected(3).await;
    pin(&members.peers[2], 0, &format!("replication=1&user-allocations={}", members.ids[0])).await;
    let refusal =
        Rule::reply("", "500 Internal Server Error", r#"{"Message":"busy","Code":0,"Type":"error"}"#);
    let slow = vec![Part::Pause(Duration::from_secs(10)), Part::Bytes(refusal.bytes())];
    members.daemons[1].set_rules(vec![Rule::new("/api/v0/pin/add", slow).times(1)]);
    post(&members.peers[2], &format!("/pins/{}/move?to=n1", cid(0))).await;
    members.daemons[1].wait_for("/api/v0/pin/add", 1).await;
    pin(&members.peers[2], 0, "replication=1&name=renamed").await;
    assert_eq!(allocations(&members.peers[2], 0).await.len(), 2);
    eventually("the copy has moved", async || {
        allocations(&members.peers[0], 0).await == [members.ids[1].clone()]
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[2].log()));
    assert_eq!(members.peers[0].pins().await[&cid(0).to_string()], "renamed");
    assert!(members.daemons[1].pins().contains_key(&cid(0).to_string()));
}

#[tokio::test(flavor = "multi_thread")]
async fn rebalance_moves_pins_from_full_to_empty_peers() {
    // Use the default ping interval, so that no metric expires on a busy machine. It also means that no periodic check
    // of the pings runs after the last member has joined.
    let slow_pings = |config: &mut Value| config["cluster"]["monitor_ping_interval"] = "15s".into();
    let mut members = Members::init(3, |_, daemon| Peer::init_member(daemon, SECRET, slow_pings)).await;
    members.exchange_addresses();
    members.join(&[0, 1, 2]).await;
    members.wait_for_metrics(0, &[0, 1, 2]).await;
    let holders = format!("replication=2&user-allocations={},{}", members.ids[0], members.ids[1]);
    for n in 0..30 {
        pin(&members.peers[0], n, &holders).await;
    }
    for (daemon, used) in members.daemons.iter().zip([30_000, 30_000, 0]) {
        daemon.set_repo(used, 1_000_000);
    }
    members.daemons[0].set_rules(vec![Rule::reply(
        "/api/v0/files/stat",
        "200 OK",
        r#"{"CumulativeSize":1000}"#,
    )]);
    let planned = members.peers[0].rest("POST", "/peers/rebalance?dry-run=true").await.documents();
    // With 30,000 bytes on each of two peers and none on the third, a perfect balance is 20,000 bytes per peer. Each
    // full peer moves nine pins of 1,000 bytes; its remaining excess is within the tolerance of the rebalancer.
    assert_eq!(planned.len(), 18, "{planned:?}");
    assert!(planned.iter().all(|found| found["to"] == members.ids[2].as_str() && found["bytes"] == 1000));
    let few = members.peers[0].rest("POST", "/peers/rebalance?dry-run=true&max-bytes=3500").await.documents();
    assert_eq!(few.len(), 3);
    let on_third = async || {
        let pins = members.pins(0).await;
        let is_there = |pin: &&Value| pin["allocations"].to_string().contains(&members.ids[2]);
        assert!(pins.iter().all(|pin| pin["allocations"].as_array().unwrap().len() >= 2));
        pins.iter().filter(is_there).filter(|pin| pin["allocations"].as_array().unwrap().len() == 2).count()
    };
    assert_eq!(on_third().await, 0);
    let moved = members.peers[0].rest("POST", "/peers/rebalance").await.documents();
    assert_eq!(moved, planned);
    eventually("the moves are made", async || on_third().await == 18)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[0].log()));
    let refused = members.peers[0].rest("POST", "/peers/rebalance?max-bytes=many").await;
    assert_eq!(refused.status, 400, "{}", refused.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn move_and_drain_work_through_any_raft_member() {
    let three = start_three().await;
    let leader = three.wait_for_leader().await;
    let (queried, other) = ((leader + 1) % 3, (leader + 2) % 3);
    for at in 0..3 {
        three.wait_for_metrics(at, &[0, 1, 2]).await;
    }
    let options = format!("replication=1&user-allocations={}", three.ids[queried]);
    for n in 0..10 {
        pin(&three.peers[queried], n, &options).await;
    }
    post(&three.peers[queried], &format!("/pins/{}/move?to={}", cid(0), three.ids[leader])).await;
    eventually("the copy is on the leader", async || {
        allocations(&three.peers[queried], 0).await == [three.ids[leader].clone()]
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", three.peers[queried].log()));
    post(&three.peers[other], &format!("/peers/{}/drain", three.ids[queried])).await;
    eventually("the drained member has nothing left", async || {
        for n in 0..10 {
            if allocations(&three.peers[other], n).await.contains(&three.ids[queried]) {
                return false;
            }
        }
        true
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", three.peers[queried].log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn lowering_replication_keeps_the_peers_that_have_the_content() {
    let members = start_connected(3).await;
    let refusal = r#"{"Message":"no space left on device","Code":0,"Type":"error"}"#;
    for at in [0, 2] {
        let rule = Rule::reply("/api/v0/pin/add", "500 Internal Server Error", refusal);
        members.daemons[at].set_rules(vec![rule]);
    }
    // Only one of the three daemons accepts pins. Use many CIDs, so that its peer is not always the one that the
    // allocator prefers.
    for n in 0..12 {
        pin(&members.peers[0], n, "replication=3").await;
    }
    for n in 0..12 {
        eventually("one peer has the content", async || {
            members.daemons[1].pins().contains_key(&cid(n).to_string())
        })
        .await
        .unwrap();
    }
    for n in 0..12 {
        eventually("the peer reports the content as pinned", async || {
            let row = members.peers[0].rest("GET", &format!("/pins/{}", cid(n))).await.documents().remove(0);
            row["peer_map"][&members.ids[1]]["status"] == "pinned"
        })
        .await
        .unwrap();
        match n % 2 {
            0 => pin(&members.peers[0], n, "replication=1").await,
            _ => {
                assert_eq!(allocations(&members.peers[2], n).await.len(), 3);
                let target = format!("/pins/{}?replication-min=1&replication-max=1", cid(n));
                assert_eq!(members.peers[2].rest("PATCH", &target).await.status, 200);
            }
        }
        assert_eq!(allocations(&members.peers[n % 2 * 2], n).await, [members.ids[1].clone()]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_peer_learns_that_its_drain_was_cancelled() {
    let mut members = start_connected(3).await;
    for n in 0..10 {
        let options = format!("replication=1&user-allocations={}", members.ids[2]);
        pin(&members.peers[0], n, &options).await;
    }
    // The destination peers never finish pinning, so each move in progress leaves an extra allocation when the drain is
    // cancelled.
    let busy = vec![Part::Pause(Duration::from_secs(600))];
    for daemon in &members.daemons[..2] {
        daemon.set_rules(vec![Rule::new("/api/v0/pin/add", busy.clone())]);
    }
    post(&members.peers[0], "/peers/n2/drain").await;
    eventually("copies are being made", async || replica_counts(&members, 0).await.values().any(|n| *n > 1))
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[2].log()));
    members.peers[2].kill();
    eventually("the killed peer is listed as missing", async || {
        members.peers[1].rest("GET", "/peers/missing").await.text().contains(&members.ids[2])
    })
    .await
    .unwrap();
    assert_eq!(members.peers[1].rest("DELETE", "/peers/n2/drain").await.status, 204);
    // The peer that was told to cancel the drain must remember the cancellation across a restart.
    members.peers[1].kill();
    let addr = members.peers[0].addr();
    members.peers[1].start_with(&["--bootstrap", &addr]).await;
    members.peers[2].start_with(&["--bootstrap", &addr]).await;
    eventually("the peer learns of the cancellation and keeps its pins", async || {
        let is_drained = members.peers[2].rest("GET", "/peers/drained").await.text().trim() != "[]";
        let pins = members.pins(0).await;
        !is_drained
            && pins.len() == 10
            && pins.iter().all(|pin| pin["allocations"] == serde_json::json!([members.ids[2]]))
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}\n{}", members.peers[1].log(), members.peers[2].log()));
}

/// Returns the number of pins that are allocated to `id`, according to `peer`.
async fn count_allocated_to(peer: &Peer, id: &str) -> usize {
    let pins = peer.rest("GET", "/allocations").await.documents();
    pins.iter().filter(|pin| pin["allocations"].to_string().contains(id)).count()
}

/// This test needs Go peers, so it is skipped unless `IPFS_CLUSTER_GO` is set.
#[tokio::test(flavor = "multi_thread")]
async fn go_peers_can_be_drained_and_do_not_allocate_to_drained_peers() {
    let Some(go) = go_service() else { return };
    let cluster =
        MixedCluster::start(go, &[PeerKind::Rust, PeerKind::Rust, PeerKind::Go, PeerKind::Go]).await;
    let metrics_of =
        async |at: usize| cluster.peers[at].1.rest("GET", "/monitor/metrics/freespace").await.text();
    for at in 0..4 {
        eventually("all metrics of all are known", async || {
            let mut is_known = true;
            for name in ["tag:group", "freespace", "pinqueue"] {
                let metrics =
                    cluster.peers[at].1.rest("GET", &format!("/monitor/metrics/{name}")).await.text();
                is_known &= cluster.ids.iter().all(|id| metrics.contains(id));
            }
            is_known
        })
        .await
        .unwrap();
    }
    for (drained, queried) in [(1, 2), (3, 2)] {
        let id = &cluster.ids[drained];
        for n in 0..8 {
            pin(
                &cluster.peers[queried].1,
                n + drained * 100,
                &format!("replication=1&user-allocations={id}"),
            )
            .await;
        }
        eventually("the Rust peer has the pins", async || {
            count_allocated_to(&cluster.peers[0].1, id).await >= 8
        })
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{id}\n{}", cluster.peers[0].1.log()));
        let response = post(&cluster.peers[0].1, &format!("/peers/{id}/drain")).await;
        assert_eq!(
            response["moved_by"],
            cluster.ids[if drained == 1 { 1 } else { 0 }].as_str(),
            "{response}"
        );
        eventually("a Go peer sees no pin on the drained peer", async || {
            count_allocated_to(&cluster.peers[2].1, id).await == 0
        })
        .await
        .unwrap_or_else(|missing| {
            panic!("{missing}\n{}", cluster.peers[if drained == 1 { 1 } else { 0 }].1.log())
        });
        for n in 0..8 {
            let cid = cid(n + drained * 100).to_string();
            let n_holders =
                || cluster.daemons.iter().filter(|daemon| daemon.pins().contains_key(&cid)).count();
            assert!(n_holders() >= 1);
            eventually("the old replica is released", async || n_holders() == 1).await.unwrap();
        }
    }
    // A drained Rust peer stops publishing its allocation metric, so that Go peers no longer allocate pins to it.
    eventually("the Go peers have no metric of the drained peer", async || {
        !metrics_of(2).await.contains(&cluster.ids[1]) && !metrics_of(3).await.contains(&cluster.ids[1])
    })
    .await
    .unwrap();
    for n in 1000..1030 {
        pin(&cluster.peers[2 + n % 2].1, n, "replication=1").await;
        assert_ne!(allocations(&cluster.peers[2 + n % 2].1, n).await, [cluster.ids[1].clone()]);
    }
    for id in [&cluster.ids[1], &cluster.ids[3]] {
        assert_eq!(cluster.peers[0].1.rest("DELETE", &format!("/peers/{id}/drain")).await.status, 204);
    }
}
