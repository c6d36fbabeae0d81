//! Tests collaborative clusters: an untrusted member cannot harm a trusted one, and a follower does
//! not reveal the private pins of its daemon.

use std::time::Duration;

use cluster_compat::testing::kubo::{Part, Rule};
use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, cid, eventually, send, tolerate_stalls};

use crate::apis::publish::{assert_refused, ctl};
use crate::proxy::cluster::command;

/// Initialises three peers that all trust only the first two. `change` edits the configuration of
/// the third.
async fn cluster(change: impl FnOnce(&mut Value)) -> Members {
    let members = Members::init(3, |n, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            config["cluster"]["peername"] = format!("peer{n}").into();
        })
    })
    .await;
    for peer in &members.peers {
        peer.reconfigure(|config| {
            config["consensus"]["crdt"]["trusted_peers"] = json!(members.ids[..2]);
        });
    }
    members.peers[2].reconfigure(change);
    members.exchange_addresses();
    members
}

async fn sees_ping_of(members: &Members, other: usize) {
    let is_known = async || {
        members.peers[0]
            .rest("GET", "/monitor/metrics/ping")
            .await
            .text()
            .contains(&members.ids[other])
    };
    eventually("the member's ping arrives", is_known)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_member_with_a_frozen_daemon_affects_only_its_own_rows() {
    let mut members = cluster(|_| {}).await;
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    let peer = &members.peers[0];
    let frozen = members.ids[2].as_str();
    assert_eq!(
        peer.rest("POST", &format!("/pins/{}", cid(1))).await.status,
        200
    );
    eventually("the pin arrives", async || {
        !members.daemons[2].pins().is_empty()
    })
    .await
    .unwrap();
    // Make the untrusted member's daemon hang on `pin/ls` and `repo/gc`. It still responds to `id`,
    // so the member continues to send pings.
    let rules = ["pin/ls", "repo/gc"].map(|path| Rule::new(path, vec![Part::Hang]));
    members.daemons[2].set_rules(rules.into());
    let requests = async {
        tokio::join!(
            peer.rest("GET", "/ipfs/orphans"),
            peer.rest("GET", "/pins"),
            peer.rest("POST", "/ipfs/gc")
        )
    };
    let (orphans, pins, collected) = tokio::time::timeout(Duration::from_secs(90), requests)
        .await
        .unwrap();
    let orphans = orphans.documents();
    assert_eq!((orphans.len(), &orphans[0]["peer"]), (1, &json!(frozen)));
    assert_eq!(orphans[0]["error"], "context deadline exceeded");
    for reply in [pins, collected] {
        let rows = &reply.documents()[0]["peer_map"];
        assert_eq!(rows[frozen]["error"], "context deadline exceeded", "{rows}");
        assert!(rows[&members.ids[0]].is_object(), "{rows}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_member_cannot_flood_metrics_or_take_a_trusted_name() {
    let mut members = cluster(|config| {
        config["cluster"]["peername"] = "peer1".into();
        config["informer"]["tags"]["metric_ttl"] = "4s".into();
        config["informer"]["tags"]["tags"] =
            (0..100).map(|n| (format!("t{n}"), json!("x"))).collect();
    })
    .await;
    members.start_and_wait_for_metrics(&[0, 1]).await;
    members.peers[2].start().await;
    let peer = &members.peers[0];
    let is_refused = async || !peer.logged("an untrusted peer may keep").is_empty();
    eventually("metrics are dropped", is_refused).await.unwrap();
    sees_ping_of(&members, 2).await;
    let names = peer
        .rest("GET", "/monitor/metrics")
        .await
        .documents()
        .remove(0);
    assert!(names.as_array().unwrap().len() < 60, "{names}");
    let drained = peer.rest("POST", "/peers/peer1/drain").await;
    assert_eq!(
        drained.documents()[0]["id"],
        members.ids[1],
        "{}",
        drained.text()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_does_not_reveal_its_private_pins() {
    let mut members = cluster(|config| config["cluster"]["follower_mode"] = true.into()).await;
    let private = cid(7).to_string();
    members.daemons[2].set_pinned(&private, "recursive");
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    let operator = &members.peers[0];
    let follower = &members.peers[2];
    for peer in [operator, follower] {
        assert_eq!(peer.rest("POST", "/health/assume-synced").await.status, 204);
    }
    assert_eq!(operator.rest("GET", "/ipfs/orphans").await.text(), "");
    assert_eq!(
        operator
            .rest("DELETE", &format!("/ipfs/orphans/{private}"))
            .await
            .text(),
        ""
    );
    let held = async |peer: &Peer| {
        let why = peer
            .rest("GET", &format!("/pins/{private}/why"))
            .await
            .documents()
            .remove(0);
        why["peers"]
            .as_array()
            .unwrap()
            .iter()
            .find(|row| row["peer"] == members.ids[2])
            .unwrap()["held"]
            .clone()
    };
    assert_eq!(held(operator).await, Value::Null);
    // The follower's own API still shows its private pins.
    assert_eq!(held(follower).await, true);
    assert!(
        follower
            .rest("GET", "/ipfs/orphans")
            .await
            .text()
            .contains(&private)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_through_an_untrusted_member_warn_until_it_is_trusted() {
    let mut members = cluster(|_| {}).await;
    members.start_and_wait_for_metrics(&[0, 2]).await;
    let [trusted, _, newcomer] = &mut members.peers[..] else {
        unreachable!()
    };
    let pin = format!("pin add --no-status {}", cid(1));
    let warns = |peer: &Peer, line: &str| {
        let output = ctl(peer, line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8_lossy(&output.stderr).contains("they ignore its changes")
    };

    eventually("a write warns", async || warns(newcomer, &pin))
        .await
        .unwrap();
    for line in ["peers maintenance on peer0", "peers drain peer0"] {
        assert_refused(newcomer, line, "they ignore its changes");
    }
    assert!(!warns(newcomer, "pin ls") && !warns(trusted, &pin));
    assert_refused(
        newcomer,
        &format!("pin add --wait {}", cid(2)),
        "they ignore its changes",
    );
    assert_refused(
        newcomer,
        &format!("pin rm --wait {}", cid(2)),
        "only on this peer",
    );

    trusted.stop().await;
    trusted.reconfigure(|config| config["consensus"]["crdt"]["trusted_peers"] = json!(["*"]));
    trusted.start().await;
    eventually("the warning ends", async || !warns(newcomer, &pin))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_that_only_an_untrusted_member_has_is_not_reported_as_safe() {
    let mut members = cluster(|config| config["api"]["ipfsproxy"]["mode"] = "kubo".into()).await;
    let socket = format!("/unix{}", members.peers[2].path("pinsvc").display());
    members.peers[2].reconfigure(|config| {
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": socket });
    });
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;

    let [trusted, _, newcomer] = &members.peers[..] else {
        unreachable!()
    };
    let is_safe = || ctl(trusted, "peers safe-to-stop peer2").status.success();
    eventually("it has nothing to lose", async || is_safe())
        .await
        .unwrap();

    let is_refused = async || {
        let reply = command(newcomer, "proxy", &format!("pin/rm?arg={}", cid(1)), None).await;
        reply.text().contains("they ignore its changes")
    };
    eventually("the proxy refuses writes", is_refused)
        .await
        .unwrap();

    let pin = format!(
        "pin add --wait --replication 1 --allocations peer2 {}",
        cid(1)
    );
    assert_refused(newcomer, &pin, "only on this peer");
    let status = send(
        &newcomer.client("pinsvc"),
        "GET",
        &format!("/pins/{}", cid(1)),
    )
    .await;
    assert_eq!(status.unwrap().documents()[0]["status"], "queued");
    assert!(!is_safe());
}
