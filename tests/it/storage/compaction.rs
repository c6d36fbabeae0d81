//! Tests CRDT peer processes after history compaction or a crash. The tests with Go peers need
//! `IPFS_CLUSTER_GO`.

use std::collections::BTreeMap;
use std::ffi::OsString;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Peer, SECRET, cid, eventually_within, free_port, set_member};

use crate::go::cluster::{TIMEOUT, go_service, tail};

/// Configures a member to compact its history within seconds. A Go peer ignores the `compaction`
/// section.
fn member(config: &mut Value) {
    set_member(config, SECRET);
    config["cluster"]["listen_multiaddress"] = format!("/ip4/127.0.0.1/tcp/{}", free_port()).into();
    config["consensus"]["crdt"]["rebroadcast_interval"] = "1s".into();
    config["consensus"]["crdt"]["compaction"] = json!({ "check_interval": "500ms", "delay": "1s", "min_history_bytes": 1, "history_ratio": 1 });
}

async fn pin(peer: &Peer, n: usize, name: &str) {
    let reply = peer
        .rest("POST", &format!("/pins/{}?name={name}", cid(n)))
        .await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn unpin(peer: &Peer, n: usize) {
    let reply = peer.rest("DELETE", &format!("/pins/{}", cid(n))).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

/// Waits until the peer's pinset is exactly `expected`, given as CID numbers with their pin names.
async fn wait_for_pinset(peer: &Peer, expected: &[(usize, &str)]) {
    let expected: BTreeMap<_, _> = expected
        .iter()
        .map(|(n, name)| (cid(*n).to_string(), (*name).to_owned()))
        .collect();
    // The timeout is doubled because a Go peer stalls for two minutes if it requests a compacted
    // DAG node.
    if eventually_within(TIMEOUT * 2, "the pins are listed", async || {
        peer.pins().await == expected
    })
    .await
    .is_err()
    {
        panic!(
            "{:?} instead of {expected:?}\n{}",
            peer.pins().await,
            tail(&peer.log())
        );
    }
}

async fn wait_for_log(peer: &Peer, text: &str) {
    let logged = eventually_within(TIMEOUT, text, async || !peer.logged(text).is_empty()).await;
    logged.unwrap_or_else(|missing| panic!("{missing}\n{}", tail(&peer.log())));
}

/// Pins one CID repeatedly, so that the history grows large enough to be compacted.
async fn repin(peer: &Peer, n: usize) {
    for round in 0..20 {
        pin(peer, n, &format!("{round:03000}")).await;
    }
    pin(peer, n, "often").await;
}

/// The expected pinset after [`migrate_and_compact`].
const COMPACTED: [(usize, &str); 5] = [
    (0, "old"),
    (2, "renamed"),
    (4, "renamed"),
    (5, "often"),
    (6, "new"),
];

/// Migrates two Go peers to Rust peers, and changes the pinset both before and after compaction
/// starts.
async fn migrate_and_compact(go: &OsString, daemons: &[FakeKubo; 2]) -> [Peer; 2] {
    let mut peers = daemons
        .each_ref()
        .map(|daemon| Peer::init_program(go.clone(), daemon, member));
    let addr = peers[0].addr();
    peers[0].start().await;
    peers[1].start_with(&["--bootstrap", &addr]).await;
    for n in 0..5 {
        pin(&peers[0], n, "old").await;
    }
    let old = [0, 1, 2, 3, 4].map(|n| (n, "old"));
    for at in [1, 0] {
        wait_for_pinset(&peers[at], &old).await;
        assert!(peers[at].stop().await.success());
        peers[at].use_tested_program();
        peers[at].set_loglevel("info,crdt:debug");
        let other = peers[1 - at].addr();
        peers[at].start_with(&["--bootstrap", &other]).await;
        wait_for_pinset(&peers[at], &old).await;
    }
    unpin(&peers[0], 1).await;
    pin(&peers[0], 2, "renamed").await;
    repin(&peers[0], 5).await;
    wait_for_log(&peers[0], "history compaction is enabled").await;
    unpin(&peers[0], 3).await;
    pin(&peers[0], 4, "renamed").await;
    pin(&peers[0], 6, "new").await;
    for peer in &peers {
        wait_for_pinset(peer, &COMPACTED).await;
        wait_for_log(peer, "removed the blocks of").await;
    }
    peers
}

async fn roll_back(peer: &mut Peer, go: &OsString, cleans_up: bool, other: &Peer) {
    assert!(peer.stop().await.success());
    peer.set_program(go.clone());
    peer.set_loglevel("info");
    std::fs::remove_file(peer.path("log")).unwrap();
    if cleans_up {
        // The Go `state` commands sometimes panic after finishing their work, so the cleanup is
        // retried.
        assert!((0..3).any(|_| {
            peer.service(&["state", "cleanup", "--force"])
                .status
                .success()
        }));
    }
    peer.start_with(&["--bootstrap", &other.addr()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_rollback_to_go_works_after_compaction() {
    let Some(go) = go_service() else { return };
    let daemons = [
        FakeKubo::start_distinct().await.unwrap(),
        FakeKubo::start_distinct().await.unwrap(),
    ];
    let [mut last, mut first] = migrate_and_compact(&go, &daemons).await;

    // While a Rust peer remains, a rolled-back Go peer converges from its old datastore.
    roll_back(&mut first, &go, false, &last).await;
    wait_for_pinset(&first, &COMPACTED).await;
    wait_for_log(&last, "pins that Go peers may hold from before").await;
    let expected: Vec<_> = COMPACTED.iter().map(|(n, _)| cid(*n).to_string()).collect();
    let is_in_sync = async || {
        let pinned = daemons[1].pins();
        pinned.len() == expected.len() && expected.iter().all(|cid| pinned.contains_key(cid))
    };
    eventually_within(TIMEOUT, "the IPFS daemon has exactly the pins", is_in_sync)
        .await
        .unwrap();

    // Removing a pin on either peer must not resurrect an old version of that pin.
    unpin(&first, 2).await;
    unpin(&last, 4).await;
    let rest = [(0, "old"), (5, "often"), (6, "new")];
    wait_for_pinset(&first, &rest).await;
    wait_for_pinset(&last, &rest).await;

    // Roll the last peer back to Go with an empty datastore, because no Rust peer remains that
    // could bring its outdated datastore up to date.
    roll_back(&mut last, &go, true, &first).await;
    wait_for_pinset(&last, &rest).await;
    pin(&last, 7, "later").await;
    wait_for_pinset(&first, &[&rest[..], &[(7, "later")]].concat()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn long_gone_member_does_not_hold_up_compaction() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let retired = Peer::init(&daemon, member);
    let mut peer = Peer::init(&daemon, member);
    peer.start().await;
    assert!(peer.stop().await.success());

    let address = retired.addr();
    let id = address.rsplit('/').next().unwrap();
    let list = json!([{ "id": id, "state": "offline", "last_contact": "2020-01-01T00:00:00Z" }]);
    std::fs::write(peer.path("members.json"), list.to_string()).unwrap();
    std::fs::write(peer.path("peerstore"), &address).unwrap();
    peer.start().await;
    wait_for_log(&peer, "may be, a Go peer").await;

    repin(&peer, 0).await;
    wait_for_log(&peer, "history compaction is enabled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn superseded_versions_are_removed_and_a_new_member_joins() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peers = [(); 3].map(|()| Peer::init(&daemon, member));
    let addr = peers[0].addr();
    peers[0].reconfigure(|config| config["consensus"]["crdt"]["compaction"]["delay"] = "1h".into());
    peers[0].start().await;
    repin(&peers[0], 0).await;
    assert!(peers[0].stop().await.success());
    peers[0].reconfigure(|config| config["consensus"]["crdt"]["compaction"]["delay"] = "3s".into());
    peers[1].reconfigure(|config| config["consensus"]["crdt"]["compaction"]["delay"] = "1h".into());
    peers[0].set_loglevel("info,crdt:debug");
    peers[0].start().await;
    peers[1].start_with(&["--bootstrap", &addr]).await;
    wait_for_log(&peers[0], "removed 20 superseded versions").await;
    // Stop the second peer, which still has the full history and would serve that instead of a
    // snapshot.
    assert!(peers[1].stop().await.success());
    peers[2].start_with(&["--bootstrap", &addr]).await;
    wait_for_pinset(&peers[2], &[(0, "often")]).await;
    wait_for_log(&peers[2], "installed the snapshot from").await;
    unpin(&peers[2], 0).await;
    wait_for_pinset(&peers[0], &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_batch_survives_a_crash() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["consensus"]["crdt"]["batching"] =
            json!({ "max_batch_size": 1000, "max_batch_age": "1h" });
    });
    peer.start().await;
    for n in 0..20 {
        pin(&peer, n, "batched").await;
    }
    peer.kill();
    peer.start().await;
    assert_eq!(peer.pins().await.len(), 20);
    pin(&peer, 20, "batched").await;
    peer.kill();
    let export = peer.service(&["state", "export"]);
    assert_eq!(
        String::from_utf8(export.stdout).unwrap().lines().count(),
        21
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_has_met_nobody_keeps_its_history_until_it_is_told_that_it_runs_alone() {
    const ENABLED: &str = "history compaction is enabled";
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init_member(&daemon, SECRET, |_| {});
    peer.start().await;
    repin(&peer, 0).await;
    assert!(peer.stop().await.success());

    let absent = Peer::init(&daemon, member).addr();
    peer.reconfigure(|config| {
        member(config);
        config["cluster"]["monitor_ping_interval"] = "2s".into();
        config["cluster"]["peer_addresses"] = json!([absent]);
    });
    peer.start().await;

    // This takes two ping intervals, which is longer than the delay of the compaction.
    let is_reported = async || {
        let health = peer.rest("GET", "/health/summary").await;
        health.text().contains("health assume-synced")
    };
    let reported = eventually_within(TIMEOUT, "health names the command", is_reported);
    reported.await.unwrap();
    assert_eq!(peer.logged(ENABLED), [""; 0]);

    assert_eq!(peer.rest("POST", "/health/assume-synced").await.status, 204);
    wait_for_log(&peer, ENABLED).await;
}
