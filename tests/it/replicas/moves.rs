//! Tests drain, move and rebalance. A replica must exist on its new peer before it leaves the old
//! one, whichever peer receives the command and whichever peer stops in the meantime.

use std::collections::BTreeMap;

use serde_json::Value;
use test_support::{Members, Peer, cid, eventually};

use crate::go::cluster::{MixedCluster, PeerKind, go_service};
use crate::raft::basics::start_three;
use crate::replicas::repair::start_connected;

/// Returns the sorted allocations of pin `n`, first waiting for the pin to replicate to `peer`.
pub(crate) async fn allocations(peer: &Peer, n: usize) -> Vec<String> {
    let target = format!("/allocations/{}", cid(n));
    eventually("the peer has the pin", async || {
        peer.rest("GET", &target).await.status == 200
    })
    .await
    .unwrap();
    let pin = peer.rest("GET", &target).await.documents().remove(0);
    let mut peers: Vec<String> = pin["allocations"]
        .as_array()
        .unwrap()
        .iter()
        .map(|id| id.as_str().unwrap().to_owned())
        .collect();
    peers.sort();
    peers
}

pub(crate) async fn pin(peer: &Peer, n: usize, options: &str) {
    let reply = peer
        .rest("POST", &format!("/pins/{}?{options}", cid(n)))
        .await;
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
    let count = |pin: &Value| {
        (
            pin["cid"].to_string(),
            pin["allocations"].as_array().unwrap().len(),
        )
    };
    pins.iter().map(count).collect()
}

/// Waits until no pin is allocated to the drained peer, then asserts that no pin has fewer replicas
/// than before.
async fn wait_until_drained(
    members: &Members,
    at: usize,
    source: usize,
    before: &BTreeMap<String, usize>,
) {
    eventually("every pin has left the peer", async || {
        let pins = members.pins(at).await;
        pins.iter().all(|pin| {
            !pin["allocations"]
                .to_string()
                .contains(&members.ids[source])
        })
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", members.peers[source].log()));
    let now = replica_counts(members, at).await;
    assert!(
        before.iter().all(|(cid, n)| now[cid] >= *n),
        "{before:?} became {now:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_peer_hands_over_its_pins_and_gets_no_new_ones() {
    let mut members = start_connected(5).await;
    for n in 0..60 {
        pin(&members.peers[n % 5], n, "").await;
    }
    pin(&members.peers[0], 60, "replication=-1").await;
    for at in 0..5 {
        eventually("every member has all pins", async || {
            members.pins(at).await.len() == 61
        })
        .await
        .unwrap();
    }
    let before = replica_counts(&members, 0).await;
    // Send the drain request to a different peer than the one being drained, and identify the
    // drained peer by name.
    let response = post(&members.peers[0], "/peers/n4/drain").await;
    assert_eq!(
        (&response["id"], &response["moved_by"]),
        (&members.ids[4].as_str().into(), &response["id"])
    );
    assert_eq!(
        (
            &response["everywhere"],
            response["left"].as_u64().unwrap() > 0
        ),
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
        // Go peers choose allocations by the `freespace` metric, so the drained peer must stop
        // publishing it.
        eventually("the drained peer is no allocation candidate", async || {
            let metrics = members.peers[at]
                .rest("GET", "/monitor/metrics/freespace")
                .await
                .text();
            !metrics.contains(&members.ids[4])
        })
        .await
        .unwrap();
    }
    for n in 100..130 {
        pin(&members.peers[n % 5], n, "").await;
        assert!(
            !allocations(&members.peers[n % 5], n)
                .await
                .contains(&members.ids[4])
        );
    }

    let refused = members.peers[0].rest("POST", "/peers/n1/drain?to=n4").await;
    assert_eq!(refused.status, 400, "{}", refused.text());
    assert_eq!(
        members.peers[2]
            .rest("DELETE", "/peers/n4/drain")
            .await
            .status,
        204
    );
    eventually("the peer is an allocation candidate again", async || {
        let metrics = members.peers[0]
            .rest("GET", "/monitor/metrics/freespace")
            .await
            .text();
        metrics.contains(&members.ids[4])
    })
    .await
    .unwrap();
    eventually("the peer is no longer listed as drained", async || {
        members.peers[0]
            .rest("GET", "/peers/drained")
            .await
            .text()
            .trim()
            == "[]"
    })
    .await
    .unwrap();
    assert_eq!(
        members.peers[2]
            .rest("DELETE", "/peers/n4/drain")
            .await
            .status,
        404
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn move_and_drain_work_through_any_raft_member() {
    let three = start_three().await;
    let leader = three.wait_for_leader().await;
    let queried = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    for at in 0..3 {
        three.wait_for_metrics(at, &[0, 1, 2]).await;
    }
    let options = format!("replication=1&user-allocations={}", three.ids[queried]);
    for n in 0..10 {
        pin(&three.peers[queried], n, &options).await;
    }
    post(
        &three.peers[queried],
        &format!("/pins/{}/move?to={}", cid(0), three.ids[leader]),
    )
    .await;
    eventually("the copy is on the leader", async || {
        allocations(&three.peers[queried], 0).await == [three.ids[leader].clone()]
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", three.peers[queried].log()));
    post(
        &three.peers[other],
        &format!("/peers/{}/drain", three.ids[queried]),
    )
    .await;
    eventually("the drained member has nothing left", async || {
        for n in 0..10 {
            if allocations(&three.peers[other], n)
                .await
                .contains(&three.ids[queried])
            {
                return false;
            }
        }
        true
    })
    .await
    .unwrap_or_else(|missing| panic!("{missing}\n{}", three.peers[queried].log()));
}

/// Returns the number of pins that are allocated to `id`, according to `peer`.
async fn count_allocated_to(peer: &Peer, id: &str) -> usize {
    let pins = peer.rest("GET", "/allocations").await.documents();
    pins.iter()
        .filter(|pin| pin["allocations"].to_string().contains(id))
        .count()
}

/// This test needs Go peers, so it is skipped unless `IPFS_CLUSTER_GO` is set.
#[tokio::test(flavor = "multi_thread")]
async fn go_peers_can_be_drained_and_do_not_allocate_to_drained_peers() {
    let Some(go) = go_service() else { return };
    let cluster = MixedCluster::start(
        go,
        &[PeerKind::Rust, PeerKind::Rust, PeerKind::Go, PeerKind::Go],
    )
    .await;
    let metrics_of = async |at: usize| {
        cluster.peers[at]
            .1
            .rest("GET", "/monitor/metrics/freespace")
            .await
            .text()
    };
    for at in 0..4 {
        eventually("all metrics of all are known", async || {
            let mut is_known = true;
            for name in ["tag:group", "freespace", "pinqueue"] {
                let metrics = cluster.peers[at]
                    .1
                    .rest("GET", &format!("/monitor/metrics/{name}"))
                    .await
                    .text();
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
            panic!(
                "{missing}\n{}",
                cluster.peers[if drained == 1 { 1 } else { 0 }].1.log()
            )
        });
        for n in 0..8 {
            let cid = cid(n + drained * 100).to_string();
            let n_holders = || {
                cluster
                    .daemons
                    .iter()
                    .filter(|daemon| daemon.pins().contains_key(&cid))
                    .count()
            };
            assert!(n_holders() >= 1);
            eventually("the old replica is released", async || n_holders() == 1)
                .await
                .unwrap();
        }
    }
    // A drained Rust peer stops publishing its allocation metric, so that Go peers no longer
    // allocate pins to it.
    eventually(
        "the Go peers have no metric of the drained peer",
        async || {
            !metrics_of(2).await.contains(&cluster.ids[1])
                && !metrics_of(3).await.contains(&cluster.ids[1])
        },
    )
    .await
    .unwrap();
    for n in 1000..1030 {
        pin(&cluster.peers[2 + n % 2].1, n, "replication=1").await;
        assert_ne!(
            allocations(&cluster.peers[2 + n % 2].1, n).await,
            [cluster.ids[1].clone()]
        );
    }
    for id in [&cluster.ids[1], &cluster.ids[3]] {
        assert_eq!(
            cluster.peers[0]
                .1
                .rest("DELETE", &format!("/peers/{id}/drain"))
                .await
                .status,
            204
        );
    }
}
