//! Tests the readiness probe, `GET /health/ready`, and the restart of a peer that was killed.

use std::time::Instant;

use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use serde_json::json;
use test_support::{Members, Peer, SECRET, eventually, send};

/// Waits until the probe gives `reason` for a 503, or until it succeeds if `reason` is `None`.
async fn wait_for_probe(peer: &Peer, reason: Option<&str>) {
    let found = eventually(reason.unwrap_or("the peer is ready"), async || {
        let reply = peer.rest("GET", "/health/ready").await;
        match reason {
            Some(reason) => reply.status == 503 && reply.documents()[0]["message"] == reason,
            None => reply.status == 204,
        }
    });
    found
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn readiness_needs_no_credentials_and_follows_the_daemon() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["api"]["restapi"]["basic_auth_credentials"] = json!({ "me": "secret" });
        // Pings are rare, because they send the same request to the daemon as the probe does.
        config["cluster"]["monitor_ping_interval"] = "1h".into();
    });
    peer.start().await;
    wait_for_probe(&peer, None).await;
    assert_eq!(peer.rest("GET", "/id").await.status, 401);

    let started = Instant::now();
    let n_before = daemon.n_requests("/api/v0/id");
    for _ in 0..100 {
        peer.rest("GET", "/health/ready").await;
    }
    let n_requests = (daemon.n_requests("/api/v0/id") - n_before) as u64;
    // There is one check a second. The margin covers the requests of the peer's startup.
    assert!(
        n_requests <= started.elapsed().as_secs() + 10,
        "{n_requests}"
    );

    daemon.set_rules(vec![Rule::new("/api/v0/id", vec![Part::Hang])]);
    wait_for_probe(&peer, Some("the IPFS daemon does not respond")).await;
    assert_eq!(peer.rest("GET", "/health").await.status, 204);
    daemon.set_rules(Vec::new());
    wait_for_probe(&peer, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_peer_is_not_ready_before_it_has_joined() {
    let mut members = Members::init(2, |_, daemon| Peer::init_member(daemon, SECRET, |_| ())).await;
    let addr = members.peers[0].addr();
    members.peers[1].start_with(&["--bootstrap", &addr]).await;
    let has_started = eventually("the peer has started", async || {
        members.peers[1].log().contains("is READY")
    });
    has_started.await.unwrap();
    wait_for_probe(
        &members.peers[1],
        Some("the peer has not joined its cluster yet"),
    )
    .await;

    members.peers[0].start().await;
    wait_for_probe(&members.peers[1], None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_peer_is_not_ready_without_a_quorum() {
    let mut members = Members::init(2, |_, daemon| Peer::init_raft(daemon, SECRET, |_| ())).await;
    members.join(&[0, 1]).await;
    for peer in &members.peers {
        wait_for_probe(peer, None).await;
    }
    members.peers[1].kill();
    wait_for_probe(
        &members.peers[0],
        Some("the peer knows no Raft leader with a quorum"),
    )
    .await;
    members.peers[1].start().await;
    wait_for_probe(&members.peers[0], None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_peer_replaces_its_stale_unix_socket() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| ());
    let sockets = ["rest", "second"].map(|name| format!("/unix{}", peer.path(name).display()));
    peer.reconfigure(|config| {
        config["api"]["restapi"]["http_listen_multiaddress"] = json!(sockets);
    });
    peer.start().await;
    peer.kill();
    assert!(peer.path("second").exists());
    peer.start().await;
    assert_eq!(
        send(&peer.client("second"), "GET", "/health")
            .await
            .unwrap()
            .status,
        204
    );
}
