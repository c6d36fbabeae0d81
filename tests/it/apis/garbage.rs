//! Tests that failed uploads and guests' garbage neither push out the trash nor fill a disk. The
//! test with Kubo needs `KUBO_BIN`.

use std::fs;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::skip;
use serde_json::{Value, json};
use test_support::kubo::{self, Kubo};
use test_support::{Peer, eventually, free_port, write_script};

use super::publish::{assert_refused, run};
use super::quotas::random_bytes;
use crate::drivers::raw_http::{Body, exchange};
use crate::node::cluster::{call_node, start_with};
use crate::uploads::multipart_attacks::{form, named, part};

const MB: usize = 1_000_000;

/// The embedded node leaves this much of its disk free.
const DISK_RESERVE_BYTES: usize = 64 << 20;

fn write_file(peer: &Peer, name: &str, n_megabytes: usize) {
    fs::write(peer.path(name), random_bytes(n_megabytes * MB)).unwrap();
}

/// Puts the operator's file `thesis` into the trash, and returns its CID.
fn trash_thesis(peer: &Peer) -> String {
    write_file(peer, "thesis", 3);
    let cid = run(peer, "add -Q --wait thesis");
    run(peer, "rm --wait thesis");
    cid
}

/// Creates a guest with a quota of 3 MB, and returns the start of her commands.
fn create_guest(peer: &Peer) -> String {
    let token = run(peer, "token create eva --scope own --quota 3MB");
    format!("--token {token}")
}

fn size_in(stat: &Value) -> usize {
    usize::try_from(stat["RepoSize"].as_u64().unwrap()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn trash_goes_only_for_an_upload_that_gets_its_pin() {
    let members = start_with(|_, config| {
        config["ipfs_connector"]["embedded"]["storage_max_bytes"] = json!(12 * MB);
        config["ipfs_connector"]["blockstore"] = json!({ "auto_gc": true });
    })
    .await;
    let peer = &members.peers[0];
    members.wait_for_metrics(0, &[0, 1, 2]).await;
    let thesis = trash_thesis(peer);

    let read_thesis = format!("cat?arg={thesis}&offline=true");
    let has_thesis = async |at| call_node(&members, at, &read_thesis).await.1.len() == 3 * MB;
    let are_within_limit = async || {
        let mut largest = 0;
        for at in 0..3 {
            let (_, stat) = call_node(&members, at, "repo/stat").await;
            largest = largest.max(size_in(&serde_json::from_slice(&stat).unwrap()));
        }
        largest <= 12 * MB
    };
    let assert_thesis_stays = async |after: &str| {
        eventually("garbage goes", are_within_limit).await.unwrap();
        for at in 0..3 {
            assert!(has_thesis(at).await, "member {at} after {after}");
        }
    };

    write_file(peer, "film", 14);
    assert_refused(peer, "add film", "no space left");
    assert_thesis_stays("an upload that is too large").await;

    let eva = create_guest(peer);
    for _ in 0..6 {
        write_file(peer, "part", 2);
        run(peer, &format!("{eva} add --no-pin part"));
    }
    assert_thesis_stays("a guest's uploads without a pin").await;

    write_file(peer, "film", 10);
    run(peer, "add --local film");
    let is_gone = async || !has_thesis(0).await;
    eventually("the trash makes way", is_gone).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sharded_upload_that_cannot_fit_leaves_the_trash() {
    let unused_daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init(&unused_daemon, |config| {
        embed(config);
        config["ipfs_connector"]["embedded"]["storage_max_bytes"] = json!(8 * MB);
        config["ipfs_connector"]["blockstore"] = json!({ "auto_gc": true });
    });
    peer.start().await;
    trash_thesis(&peer);

    write_file(&peer, "film", 10);
    let add = "add --shard --shard-size 1500000 film";
    assert_refused(&peer, add, "no space left");
    let is_within_limit = async || embedded_size(&peer).await <= 8 * MB;
    eventually("garbage goes", is_within_limit).await.unwrap();

    run(&peer, "pin restore thesis");
}

#[tokio::test(flavor = "multi_thread")]
async fn trash_on_a_full_disk_goes_only_for_an_upload_that_will_fit() {
    let unused_daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init(&unused_daemon, |config| {
        embed(config);
        config["ipfs_connector"]["blockstore"] = json!({ "auto_gc": true });
    });
    if !give_small_disk(&mut peer, 70 * MB) {
        return skip("this user cannot mount a file system in a namespace");
    }
    peer.start().await;
    let thesis = trash_thesis(&peer);

    // A request without `Content-Length` announces no size.
    let film = part(&named("film"), random_bytes(80 * MB));
    let body = Body::Chunks(form(&[film]), MB);
    let content_type = "multipart/form-data; boundary=b";
    let response = exchange(&peer.path("proxy"), "/api/v0/add", content_type, &body).await;
    assert!(response.failure().is_some(), "{response:?}");
    assert!(has_whole(&peer, &thesis).await);

    write_file(&peer, "backup", 35);
    let backup = run(&peer, "add -Q --wait backup");
    run(&peer, "rm --wait backup");
    write_file(&peer, "film", 80);
    assert_refused(&peer, "add film", "no space left");
    assert!(has_whole(&peer, &thesis).await && has_whole(&peer, &backup).await);

    write_file(&peer, "film", 45);
    run(&peer, "add film");
    assert!(!has_whole(&peer, &backup).await);
}

/// Puts the repository of a peer's node on a disk with room for `n_bytes`, which only the peer sees.
/// Returns `false` if that cannot be mounted.
fn give_small_disk(peer: &mut Peer, n_bytes: usize) -> bool {
    let repository = peer.path("ipfs");
    fs::create_dir(&repository).unwrap();

    let options = format!("mode=700,size={}", DISK_RESERVE_BYTES + n_bytes);
    let mount = format!("mount -t tmpfs -o {options} disk {}", repository.display());
    let service = env!("CARGO_BIN_EXE_ipfs-cluster-service");
    let in_namespace = format!(r#"'{mount} && exec "$@"' sh {service} "$@""#);
    let program = peer.path("on-small-disk");
    write_script(
        &program,
        &format!("exec unshare --map-root-user --mount sh -c {in_namespace}"),
    );

    peer.set_program(program.into());
    peer.service(&["version"]).status.success()
}

async fn has_whole(peer: &Peer, cid: &str) -> bool {
    let url = format!("http://node/api/v0/files/stat?arg=/ipfs/{cid}&with-local=true&offline=true");
    let reply = peer.client("node-socket").post(url).send().await;
    let stat: Value = serde_json::from_slice(&reply.unwrap().bytes().await.unwrap()).unwrap();
    stat["Local"] == true
}

fn embed(config: &mut Value) {
    config["ipfs_connector"]["embedded"] =
        json!({ "swarm_listen_multiaddress": [], "bootstrap": [], "mdns": false });
}

async fn embedded_size(peer: &Peer) -> usize {
    let client = peer.client("node-socket");
    let reply = client.post("http://node/api/v0/repo/stat").send().await;
    let stat = reply.unwrap().bytes().await.unwrap();
    size_in(&serde_json::from_slice(&stat).unwrap())
}

/// Lets a guest leave 12 MB behind, and checks that a quota of it stays, beside the operator's trash.
async fn assert_garbage_is_bounded(peer: &Peer, size: impl AsyncFn(&Peer) -> usize) {
    trash_thesis(peer);
    let eva = create_guest(peer);

    let commands = ["add --no-pin", "add", "add --shard --shard-size 1500000"];
    for (n, command) in commands.repeat(2).into_iter().enumerate() {
        write_file(peer, "backup", 2);
        run(peer, &format!("{eva} {command} --name v{n} backup"));
        if !command.ends_with("--no-pin") {
            run(peer, &format!("{eva} rm v{n}"));
        }
    }

    let is_bounded = async || size(peer).await < 7 * MB;
    eventually("her garbage goes", is_bounded).await.unwrap();
    run(peer, "pin restore thesis");
    run(peer, &format!("{eva} pin restore v5"));
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_garbage_in_kubo_stays_within_her_quota() {
    let Some(program) = kubo::program() else {
        return;
    };
    let api = format!("/ip4/127.0.0.1/tcp/{}", free_port());
    let kubo = Kubo::start(&program, "127.0.0.1", |config| {
        config["Addresses"]["API"] = api.clone().into();
    })
    .await;
    let unused_daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init(&unused_daemon, |config| {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = api.clone().into();
    });
    peer.start().await;

    let size = async |_: &Peer| {
        let stat = kubo.rpc.call_raw("repo/stat", &[]).await.unwrap();
        size_in(&serde_json::from_slice(&stat).unwrap())
    };
    assert_garbage_is_bounded(&peer, size).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_garbage_in_a_node_without_auto_gc_stays_within_her_quota() {
    let unused_daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init(&unused_daemon, embed);
    peer.start().await;

    assert_garbage_is_bounded(&peer, embedded_size).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_garbage_is_counted_across_restarts() {
    let unused_daemon = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init(&unused_daemon, embed);
    peer.start().await;
    let eva = create_guest(&peer);

    // Each upload alone is within her quota.
    let upload = |peer: &Peer| {
        write_file(peer, "part", 2);
        run(peer, &format!("{eva} add --no-pin part"));
    };
    upload(&peer);

    let is_saved = async || {
        let database = fs::read(peer.path("lmdb/data.mdb")).unwrap();
        String::from_utf8_lossy(&database).contains("\"elsewhere\":")
    };
    eventually("the count is saved", is_saved).await.unwrap();
    assert!(peer.stop().await.success());
    peer.start().await;
    upload(&peer);

    let is_bounded = async || embedded_size(&peer).await < 3 * MB;
    eventually("her garbage goes", is_bounded).await.unwrap();
}
