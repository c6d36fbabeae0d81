//! Tests that a garbage collection waits until the peer knows the pinset and its daemon has the
//! pins. The tests with Kubo and with a Go peer need `KUBO_BIN` and `IPFS_CLUSTER_GO`.

use std::fs;
use std::process::Command;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::json;
use test_support::kubo::{self, Kubo};
use test_support::{
    Members, Peer, SECRET, cid, eventually, free_port, program, set_member, with_file,
};

use crate::apis::content::ctl;
use crate::go::cluster::go_service;
use crate::node::cluster::{add, call_node, content};

/// The database of a peer and the pins of its node, which a backup without blocks contains.
const BACKED_UP: [&str; 3] = ["lmdb", "ipfs/blocks/catalog.a", "ipfs/blocks/catalog.b"];

const REFUSAL: &str = "has not compared its pinset";

/// Starts two members with embedded nodes, and waits until both know the pinset.
async fn start_pair(ping_interval: &str) -> Members {
    let mut members = Members::init(2, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"]["embedded"] =
                json!({ "swarm_listen_multiaddress": [], "bootstrap": [], "mdns": false });
            config["cluster"]["monitor_ping_interval"] = ping_interval.into();
        })
    })
    .await;
    members.exchange_addresses();
    members.start().await;

    for at in 0..2 {
        members.wait_for_metrics(at, &[0, 1]).await;
        // A summary records the members at once, so that a restarted peer expects them.
        members.peers[at].rest("GET", "/health/summary").await;
        assert_eq!(collect(&members.peers[at]).await, Ok(()));
    }
    members
}

async fn collect(peer: &Peer) -> Result<(), String> {
    let reply = peer.rest("POST", "/ipfs/gc?local=true").await;
    match reply.status {
        200 => Ok(()),
        _ => Err(reply.text()),
    }
}

async fn wait_for_collection(peer: &Peer) {
    let has_collected = async || collect(peer).await.is_ok();
    eventually("the peer collects garbage", has_collected)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
}

/// Replaces a file or directory of a stopped peer with a copy of another.
fn copy_path(peer: &Peer, from: &str, to: &str) {
    let _ = fs::remove_dir_all(peer.path(to));
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(peer.path(from)).arg(peer.path(to));
    assert!(copy.status().unwrap().success());
}

async fn wait_for_log(peer: &Peer, text: &str) {
    eventually(text, async || peer.log().contains(text))
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
}

#[tokio::test(flavor = "multi_thread")]
async fn collection_keeps_the_pins_that_kubo_has_forgotten() {
    let Some(program) = kubo::program() else {
        return;
    };
    let api = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    let mut kubo = Kubo::start(&program, "127.0.0.1", |config| {
        config["Addresses"]["API"] = api.clone().into();
    })
    .await;
    let unused_daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init(&unused_daemon, |config| {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = api.clone().into();
    });
    peer.start().await;

    let mut cids = Vec::new();
    for n in 1..=20 {
        cids.push(add(&peer, "chunker=size-1024", &content(n * 500)).await);
    }
    let unpinned = [("pin", "false")];
    let garbage = kubo.rpc.send("add", &unpinned, vec![b"old".to_vec()]).await;

    kubo.kill().await;
    fs::remove_dir_all(kubo.blocks().with_file_name("datastore")).unwrap();
    kubo.restart(&program).await;
    assert_eq!(collect(&peer).await, Ok(()));

    let is_stored = async |cid: &str| {
        let args = [("arg", cid), ("offline", "true"), ("progress", "false")];
        kubo.rpc.call_raw("dag/stat", &args).await.is_ok()
    };
    for cid in &cids {
        assert!(is_stored(cid).await, "{cid} was deleted");
    }
    assert!(!is_stored(garbage[0]["Hash"].as_str().unwrap()).await);
}

/// Stores a block on a member's node without pinning it, and returns its CID.
async fn put_block(peer: &Peer, codec: &str, block: &str) -> String {
    let url = format!("http://node/api/v0/block/put?cid-codec={codec}");
    let request = with_file(peer.client("node-socket").post(url), block.as_bytes());
    let reply = request.send().await.unwrap().bytes().await.unwrap();

    let reply: serde_json::Value = serde_json::from_slice(&reply).unwrap();
    reply["Key"].as_str().unwrap().to_owned()
}

/// The nodes of the pair have no addresses, so no download ends.
#[tokio::test(flavor = "multi_thread")]
async fn collection_keeps_the_scattered_blocks_of_a_pin() {
    let members = start_pair("15s").await;
    let (first, second) = (&members.peers[0], &members.peers[1]);
    let pin_list = async |links: [&str; 2]| {
        let list = json!(links.map(|link| json!({ "/": link })));
        let root = put_block(first, "dag-json", &list.to_string()).await;
        let reply = first.rest("POST", &format!("/pins/{root}")).await;
        assert_eq!(reply.status, 200);

        let has_arrived = async || second.pins().await.contains_key(&root);
        eventually("the pin arrives", has_arrived).await.unwrap();
        root
    };
    let is_stored = async |at: usize, block: &str| {
        let stat = format!("block/stat?arg={block}&offline=true");
        call_node(&members, at, &stat).await.0 == 200
    };

    let here = put_block(first, "raw", "here").await;
    let there = put_block(second, "raw", "there").await;
    let scattered = pin_list([&here, &there]).await;
    let garbage = put_block(second, "raw", "garbage").await;
    for result in futures::future::join_all([first, second].map(collect)).await {
        assert_eq!(result, Ok(()));
    }
    assert!(is_stored(0, &here).await && is_stored(1, &there).await);
    assert!(!is_stored(1, &garbage).await);

    let outside = cid(1).to_string();
    pin_list([&outside, &there]).await;
    first.rest("DELETE", &format!("/pins/{scattered}")).await;
    let is_freed = async || collect(first).await.is_ok() && !is_stored(0, &here).await;
    eventually("the block is freed", is_freed).await.unwrap();
    assert_eq!(collect(second).await, Ok(()));
    assert!(is_stored(1, &there).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_peer_collects_automatically_only_after_it_has_caught_up() {
    let mut members = start_pair("4s").await;
    assert!(members.peers[0].stop().await.success());
    for (n, path) in BACKED_UP.into_iter().enumerate() {
        copy_path(&members.peers[0], path, &format!("backup-{n}"));
    }

    members.peers[0].start().await;
    members.wait_for_metrics(0, &[0, 1]).await;
    let only_here = format!(
        "replication-min=1&replication-max=1&user-allocations={}",
        members.ids[0]
    );
    let bytes = content(600_000);
    let cid = add(&members.peers[0], &only_here, &bytes).await;
    let is_replicated = async || members.pins(1).await.len() == 1;
    eventually("the other member has the pin", is_replicated)
        .await
        .unwrap();

    for peer in &mut members.peers {
        assert!(peer.stop().await.success());
    }
    for (n, path) in BACKED_UP.into_iter().enumerate() {
        copy_path(&members.peers[0], &format!("backup-{n}"), path);
    }
    members.peers[0].reconfigure(|config| {
        config["ipfs_connector"]["embedded"]["storage_max_bytes"] = 600_000.into();
        config["ipfs_connector"]["blockstore"] = json!({ "auto_gc": true });
    });

    members.peers[0].start().await;
    wait_for_log(&members.peers[0], REFUSAL).await;
    let (status, _) = call_node(&members, 0, &format!("pin/ls?arg={cid}")).await;
    assert_eq!(status, 500, "the backup lacks the pin");

    members.peers[1].start().await;
    wait_for_log(&members.peers[0], "automatic garbage collection resumes").await;
    // A requested collection starts after the automatic one has ended.
    assert_eq!(collect(&members.peers[0]).await, Ok(()));

    let (_, stored) = call_node(&members, 0, &format!("cat?arg={cid}&offline=true")).await;
    assert!(stored == bytes, "{}", members.logs());
    assert_eq!(members.peers[0].logged(REFUSAL).len(), 1);
}

/// The nodes of the pair have no addresses, so the allocated peer never gets the content.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_loses_its_pins_during_a_clean_stop_keeps_the_only_copy_of_another_peer() {
    let mut members = start_pair("4s").await;
    let catalogs = &BACKED_UP[1..];
    assert!(members.peers[0].stop().await.success());
    for (n, path) in catalogs.iter().enumerate() {
        copy_path(&members.peers[0], path, &format!("backup-{n}"));
    }

    members.peers[0].start().await;
    members.wait_for_metrics(0, &[0, 1]).await;
    wait_for_collection(&members.peers[0]).await;
    let garbage = put_block(&members.peers[0], "raw", "garbage").await;
    let needed = put_block(&members.peers[0], "raw", "needed").await;
    let (status, _) = call_node(&members, 0, &format!("pin/add?arg={needed}")).await;
    assert_eq!(status, 200);
    let pin = format!(
        "/pins/{needed}?replication-min=1&replication-max=1&user-allocations={}",
        members.ids[1]
    );
    assert_eq!(members.peers[0].rest("POST", &pin).await.status, 200);

    assert!(members.peers[0].stop().await.success());
    for (n, path) in catalogs.iter().enumerate() {
        copy_path(&members.peers[0], &format!("backup-{n}"), path);
    }
    members.peers[0].start().await;
    wait_for_collection(&members.peers[0]).await;

    for (cid, expected) in [(needed, 200), (garbage, 500)] {
        let stat = format!("block/stat?arg={cid}&offline=true");
        let (status, _) = call_node(&members, 0, &stat).await;
        assert_eq!(status, expected, "{cid}\n{}", members.logs());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_restarts_alone_refuses_every_collection_until_the_operator_overrides() {
    let mut members = start_pair("4s").await;
    assert!(members.peers[1].stop().await.success());
    assert_eq!(collect(&members.peers[0]).await, Ok(()));

    assert!(members.peers[0].stop().await.success());
    members.peers[0].start().await;
    let peer = &members.peers[0];

    let proxy = peer.client("proxy");
    let through_proxy = async {
        let request = proxy.post("http://peer/api/v0/repo/gc?stream-errors=true");
        request.send().await.unwrap().text().await.unwrap()
    };
    let through_node = async {
        let (_, body) = call_node(&members, 0, "repo/gc").await;
        String::from_utf8(body).unwrap()
    };
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"));
    let host = format!("/unix{}", peer.path("rest").display());
    command.args(["--host", &host, "ipfs", "gc"]);
    let (local, proxied, direct, output) =
        tokio::join!(collect(peer), through_proxy, through_node, command.output());

    let output = output.unwrap();
    assert_eq!(output.status.code(), Some(1));
    let printed = String::from_utf8(output.stdout).unwrap();
    for refusal in [local.unwrap_err(), proxied, direct, printed] {
        for part in [REFUSAL, &members.ids[1], "peers rm", "assume-synced"] {
            assert!(refusal.contains(part), "{refusal}");
        }
    }

    let assumed = ctl(&members, &peer.path(""), &["health", "assume-synced"]);
    assert!(assumed.status.success());
    assert_eq!(collect(peer).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_the_dead_member_lets_a_restarted_peer_collect() {
    let mut members = start_pair("500ms").await;
    members.peers[1].kill();
    let is_missing = async || {
        let missing = members.peers[0].rest("GET", "/peers/missing").await;
        missing.text().contains(&members.ids[1])
    };
    eventually("the member is offline", is_missing)
        .await
        .unwrap();

    assert!(members.peers[0].stop().await.success());
    members.peers[0].start().await;
    let peer = &members.peers[0];
    let target = format!("/peers/{}", members.ids[1]);
    let is_removed = async || peer.rest("DELETE", &target).await.status == 204;
    eventually("the member is removed", is_removed)
        .await
        .unwrap();

    assert_eq!(collect(peer).await, Ok(()));

    // The address of the removed member is still configured.
    assert!(members.peers[0].stop().await.success());
    members.peers[0].start().await;
    assert_eq!(collect(&members.peers[0]).await, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_peer_compares_its_pinset_with_a_go_peer() {
    let Some(go) = go_service() else { return };
    let mut members = Members::init(2, |at, daemon| {
        let program = if at == 0 { program() } else { go.clone() };
        Peer::init_program(program, daemon, |config| {
            set_member(config, SECRET);
            config["consensus"]["crdt"]["rebroadcast_interval"] = "2s".into();
        })
    })
    .await;
    members.exchange_addresses();
    members.start().await;
    members.wait_until_connected().await;
    assert_eq!(collect(&members.peers[0]).await, Ok(()));

    assert!(members.peers[0].stop().await.success());
    let target = format!("/pins/{}", cid(1));
    assert_eq!(members.peers[1].rest("POST", &target).await.status, 200);
    members.peers[0].start().await;

    wait_for_collection(&members.peers[0]).await;
    assert_eq!(members.pins(0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_member_that_every_quorum_needs_collects_without_a_leader() {
    let mut members = Members::init(2, |_, daemon| Peer::init_raft(daemon, SECRET, |_| {})).await;
    members.exchange_addresses();
    for peer in &mut members.peers {
        peer.reconfigure(|config| {
            config["consensus"]["raft"]["init_peerset"] = members.ids.clone().into();
            config["consensus"]["raft"]["wait_for_leader_timeout"] = "5s".into();
        });
        peer.spawn(&[]);
    }
    let leader = members.wait_for_leader().await;
    for peer in &members.peers {
        wait_for_collection(peer).await;
    }

    members.peers[1 - leader].kill();

    wait_for_collection(&members.peers[leader]).await;
}
