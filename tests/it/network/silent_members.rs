//! Tests what ctl says and does while a member is silent. The simulated cluster checks the reports
//! at every stage of the failure detection, in `scenarios/silence.rs`.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{Members, Peer, eventually};

use crate::node::cluster::{add, call_node};
use crate::programs::ctl::ctl;
use crate::raft::quorum::leader_alone;
use crate::storage::archive::{Target, start_cluster, wait_until_pinned};

/// Runs ctl, and returns its exit code and all of its output.
fn run(peer: &Peer, line: &str) -> (i32, String) {
    let words: Vec<&str> = line.split(' ').collect();
    let (code, stdout, stderr) = ctl(peer, &words);
    (code.unwrap(), stdout + &stderr)
}

async fn wait_until_marked_offline(peer: &Peer) {
    let is_marked = async || {
        let listed = peer.rest("GET", "/peers").await.documents();
        let offline = peer.rest("GET", "/peers/missing").await.text();
        listed.len() == 2 && offline.contains("peer2")
    };
    eventually("peer2 is offline", is_marked).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_name_the_offline_member_that_they_leave_out() {
    let mut members = start_cluster().await;
    let target = Target::directory();
    add(&members.peers[0], "name=kept", b"kept").await;
    add(&members.peers[0], "name=removed", b"removed").await;
    wait_until_pinned(&members).await;
    members.peers[2].kill();
    let peer = &members.peers[0];
    wait_until_marked_offline(peer).await;

    let backup = format!("backup {}", peer.path("backup.json").display());
    for (line, expected_code) in [
        ("status", 0),
        ("status --filter error", 0),
        ("recover", 0),
        ("ipfs gc", 0),
        ("activity", 0),
        (&backup, 0),
        ("pin rm --wait removed", 0),
        ("orphans ls", 2),
        ("orphans rm", 2),
        ("audit", 4),
    ] {
        let (code, text) = run(peer, line);
        assert_eq!(code, expected_code, "{line}: {text}");
        assert!(text.contains("peer2"), "{line}: {text}");
    }

    let created = target.run(peer, "create");
    let warnings = String::from_utf8_lossy(&created.stderr);
    assert!(
        created.status.success() && warnings.contains("peer2"),
        "{created:?}"
    );

    for line in ["status --local", "recover --local", "pin ls", "ls"] {
        let (code, text) = run(peer, line);
        assert!(code == 0 && !text.contains("Warning"), "{line}: {text}");
    }

    // Only a client that asks gets a header that the Go implementation lacks.
    for (preference, expected) in [("other", None), ("omissions", Some("offline=1&peer=peer2"))] {
        let request = peer.client("rest").get("http://peer/pins");
        let response = request.header("Prefer", preference).send().await.unwrap();
        let header = response.headers().get("x-cluster-omissions");
        assert_eq!(header.map(|value| value.to_str().unwrap()), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_release_an_offline_member_say_what_they_could_not_check() {
    let mut members = start_cluster().await;
    members.peers[2].kill();
    let peer = &members.peers[0];
    wait_until_marked_offline(peer).await;

    for command in ["safe-to-stop", "drain", "rm"] {
        let (_, text) = run(peer, &format!("peers {command} peer2"));
        assert!(
            text.contains("pins that only it knows"),
            "{command}: {text}"
        );
    }
}

#[track_caller]
fn assert_export_warns(peer: &Peer) {
    let exported = peer.service(&["state", "export"]);
    let log = String::from_utf8_lossy(&exported.stderr);
    assert!(exported.status.success(), "{log}");
    assert!(log.contains("export may be incomplete"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_without_a_quorum_doubts_its_pinset() {
    let (mut three, leader) = leader_alone().await;
    let peer = &mut three.peers[leader];
    let has_stepped_down = async || run(peer, "pin ls").1.contains("knows no Raft leader");
    eventually("the list has a warning", has_stepped_down)
        .await
        .unwrap();

    for line in ["ls", "token ls", "shell -c pins"] {
        let (code, text) = run(peer, line);
        assert!(
            code == 0 && text.contains("knows no Raft leader"),
            "{line}: {text}"
        );
    }

    // The other two may be running, and may have pinned what this daemon takes for garbage.
    let (code, text) = run(peer, "ipfs gc --local");
    assert!(code != 0 && text.contains("not safe yet"), "{text}");
    assert!(three.daemons[leader].saw("/repo/gc").is_empty());

    peer.kill();
    std::fs::remove_dir_all(peer.path("raft")).unwrap();
    assert_export_warns(peer);

    let cleaned = peer.service(&["state", "cleanup", "--force"]);
    assert!(cleaned.status.success(), "{cleaned:?}");
    assert_export_warns(peer);
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_of_a_cleaned_peer_do_not_pass_for_an_empty_pinset() {
    let mut members = start_cluster().await;
    add(&members.peers[0], "name=kept", b"kept").await;
    for peer in &mut members.peers {
        peer.stop().await;
    }
    let peer = &mut members.peers[0];
    let cleaned = peer.service(&["state", "cleanup", "--force"]);
    assert!(cleaned.status.success(), "{cleaned:?}");
    assert_export_warns(peer);

    let socket = format!("/unix{}", peer.path("pinsvc").display());
    peer.reconfigure(|config| {
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": socket });
    });
    peer.start().await;

    for (line, expected_code) in [
        ("pin ls", 0),
        ("status", 0),
        ("token ls", 0),
        ("ls", 2),
        ("names ls", 2),
        ("health capacity", 2),
        ("shell -c pins", 1),
    ] {
        let (code, text) = run(peer, line);
        assert_eq!(code, expected_code, "{line}: {text}");
        assert!(
            text.contains("has not received the pinset"),
            "{line}: {text}"
        );
        assert!(!text.contains("Nothing is stored"), "{line}: {text}");
    }

    for (api, method, target) in [
        ("rest", Method::GET, "/allocations"),
        ("pinsvc", Method::GET, "/pins"),
        ("proxy", Method::POST, "/api/v0/pin/ls"),
    ] {
        let request = peer
            .client(api)
            .request(method, format!("http://peer{target}"));
        let response = request.header("Prefer", "omissions").send().await.unwrap();
        assert_eq!(
            response.headers()["x-cluster-omissions"],
            "pinset=unknown",
            "{api}"
        );
    }

    assert_eq!(run(peer, "health assume-synced").0, 0);
    let (code, text) = run(peer, "ls");
    assert!(code == 0 && text.contains("Nothing is stored"), "{text}");
}

/// Returns whether the node of a surviving member has a block.
async fn survives(members: &Members, cid: &str) -> bool {
    let command = format!("block/get?offline=true&arg={cid}");
    call_node(members, 0, &command).await.0 == 200 || call_node(members, 1, &command).await.0 == 200
}

/// Adds a claim of a new token to a pin.
async fn share(peer: &Peer, cid: &str) {
    let (code, created, errors) = ctl(
        peer,
        &["--enc=json", "token", "create", "--scope=add", "ci"],
    );
    assert_eq!(code, Some(0), "{errors}");
    let created: Value = serde_json::from_str(&created).unwrap();

    let request = peer
        .client("rest")
        .post(format!("http://peer/pins/{cid}?replication=1"));
    let request = request.bearer_auth(created["token"].as_str().unwrap());
    assert_eq!(request.send().await.unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_stores_the_pins_of_a_peer_that_has_just_died() {
    let mut members = start_cluster().await;
    let target = Target::directory();
    let on_last = format!("replication=1&user-allocations={}", members.ids[2]);
    let listed = add(&members.peers[0], &on_last, b"listed").await;
    let removed = add(&members.peers[0], &on_last, b"removed").await;
    let shared = add(&members.peers[0], &on_last, b"shared").await;
    share(&members.peers[0], &shared).await;
    wait_until_pinned(&members).await;
    target.summary(&members.peers[0], "create");
    assert_eq!(run(&members.peers[0], &format!("pin rm {removed}")).0, 0);

    members.peers[2].kill();
    let restored = target.summary(&members.peers[0], "restore");

    assert_eq!(restored["restored_pins"], 3);
    for cid in [&listed, &removed, &shared] {
        let is_pinned = async || {
            let status = members.peers[0].rest("GET", &format!("/pins/{cid}")).await;
            status.text().contains(r#""status":"pinned""#)
        };
        eventually("a survivor pins it", is_pinned).await.unwrap();
    }
    for peer in &members.peers[..2] {
        assert_eq!(run(peer, "ipfs gc --local").0, 0);
    }
    for cid in [&listed, &removed, &shared] {
        assert!(survives(&members, cid).await, "{cid}");
    }
}
