//! At the response to a write, a second node has the blocks that the write has brought.

use std::process::Command;

use futures::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, eventually, tolerate_stalls, with_file};

use super::{UNAVAILABLE, command, has_block, succeed, use_embedded_node};
use crate::apis::publish::ctl;

/// Starts two members whose writes wait for each other. Unless their nodes `can_connect`, neither
/// can download anything, as behind a blocked port or a full line.
async fn start(can_connect: bool) -> Members {
    start_with(2, can_connect, |_| {}).await
}

async fn start_with(n_members: usize, can_connect: bool, change: fn(&mut Value)) -> Members {
    let mut members = Members::init(n_members, |at, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            use_embedded_node(config);
            tolerate_stalls(config);
            config["cluster"]["peername"] = format!("peer{at}").into();
            config["pin_tracker"]["writes"] = json!({ "acknowledgement": "two_machines" });
            config["api"]["ipfsproxy"]["mode"] = "kubo".into();
            if !can_connect {
                config["ipfs_connector"]["embedded"]["swarm_listen_multiaddress"] = json!([]);
            }
            change(config);
        })
    })
    .await;

    members.exchange_addresses();
    members
        .start_and_wait_for_metrics(&Vec::from_iter(0..n_members))
        .await;
    members.wait_until_connected().await;
    members
}

/// Runs a command that must succeed, and returns whether it has the warning.
async fn is_warned(peer: &Peer, line: &str, file: &[u8]) -> bool {
    let request = peer
        .client("proxy")
        .post(format!("http://peer/api/v0/{line}"));
    let response = with_file(request, file).send().await.unwrap();
    let has_header = response.headers().contains_key("x-cluster-one-machine");

    let status = response.status();
    let body = response.text().await.unwrap();
    assert_eq!(status, 200, "{line}: {body}");
    has_header || body.contains("only one machine")
}

async fn confirm(peer: &Peer, line: &str, file: &[u8]) {
    assert!(!is_warned(peer, line, file).await, "{line}\n{}", peer.log());
}

/// Runs a command on a peer's node alone, and returns one field of its output.
async fn on_node(peer: &Peer, line: &str, file: &[u8], field: &str) -> String {
    let reply = command(peer, "node-socket", line, Some(file)).await;
    let output = reply.documents().pop().unwrap();
    output[field].as_str().unwrap().to_owned()
}

async fn mfs_root(peer: &Peer) -> String {
    let stat = succeed(peer, "files/stat?arg=/", None).await;
    stat["Hash"].as_str().unwrap().to_owned()
}

/// Returns what a peer's node reads of a file, without asking anybody.
async fn stored(peer: &Peer, path: &str) -> String {
    let line = format!("cat?arg={path}&offline=true");
    command(peer, "node-socket", &line, None).await.text()
}

async fn write(peer: &Peer, path: &str, content: &str) {
    let line = format!("files/write?arg={path}&create=true&parents=true&truncate=true");
    confirm(peer, &line, content.as_bytes()).await;
}

async fn read(peer: &Peer, path: &str) -> String {
    let line = format!("files/read?arg={path}");
    command(peer, "proxy", &line, None).await.text()
}

async fn health(peer: &Peer) -> Value {
    let summary = peer.rest("GET", "/health/summary").await;
    summary.documents().remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn content_reaches_a_node_that_cannot_download_it() {
    let members = start(false).await;
    let [first, second] = &members.peers[..] else {
        unreachable!()
    };
    let add = "add?pin=false&chunker=size-4";

    let pinned = on_node(first, add, b"pinned by its CID", "Hash").await;
    confirm(first, &format!("pin/add?arg={pinned}"), b"").await;
    assert_eq!(stored(second, &pinned).await, "pinned by its CID");

    let imported = on_node(first, add, b"imported from a CAR", "Hash").await;
    let export = format!("dag/export?arg={imported}");
    let car = command(first, "node-socket", &export, None).await.body;
    confirm(first, "dag/import", &car).await;
    assert_eq!(stored(second, &imported).await, "imported from a CAR");

    confirm(first, "add?to-files=/added", b"linked by add").await;
    let root = mfs_root(first).await;
    assert_eq!(
        stored(second, &format!("{root}/added")).await,
        "linked by add"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn import_waits_for_content_whose_pin_was_waiting_for_it() {
    let members = start(false).await;
    let [first, second] = &members.peers[..] else {
        unreachable!()
    };

    let add = "add?pin=false&chunker=size-4";
    let file = on_node(first, add, b"pinned before it came", "Hash").await;
    let node = json!({ "file": { "/": file } }).to_string();
    let put = command(first, "node-socket", "dag/put", Some(node.as_bytes())).await;
    let root = put.documents()[0]["Cid"]["/"].as_str().unwrap().to_owned();
    let export = format!("dag/export?arg={root}");
    let car = command(first, "node-socket", &export, None).await.body;
    succeed(first, "repo/gc", None).await;

    let pinned = first.rest("POST", &format!("/pins/{file}")).await;
    assert_eq!(pinned.status, 200);
    confirm(first, "dag/import", &car).await;
    assert_eq!(stored(second, &file).await, "pinned before it came");
}

#[tokio::test(flavor = "multi_thread")]
async fn third_member_stands_in_for_a_second_that_has_just_died() {
    let mut members = start_with(3, false, |config| {
        config["cluster"]["replication_factor_min"] = 1.into();
        config["cluster"]["replication_factor_max"] = 2.into();
    })
    .await;
    write(&members.peers[0], "/before", "written before").await;

    // Later roots keep the peers of the first.
    let root = mfs_root(&members.peers[0]).await;
    let pin = members.peers[0]
        .rest("GET", &format!("/allocations/{root}"))
        .await;
    let allocated = pin.text();
    let dead = (1..3).find(|at| allocated.contains(&members.peers[*at].id()));
    let dead = dead.unwrap();
    members.peers[dead].kill();

    let (first, third) = (&members.peers[0], &members.peers[3 - dead]);
    write(first, "/after", "written after").await;
    let collected = command(third, "node-socket", "repo/gc", None).await;
    assert_eq!(collected.status, 200);
    let path = format!("{}/after", mfs_root(first).await);
    assert_eq!(stored(third, &path).await, "written after");
}

#[tokio::test(flavor = "multi_thread")]
async fn contacted_member_stands_in_for_a_folder_that_is_stored_elsewhere() {
    let mut members = start_with(3, false, |config| {
        config["cluster"]["replication_factor_min"] = 2.into();
        config["cluster"]["replication_factor_max"] = 2.into();
    })
    .await;
    let put = |peer: &Peer, options: &str, name: &str| {
        let file = peer.path(name);
        std::fs::write(&file, name).unwrap();
        let output = ctl(peer, &format!("put {options} {} papers/", file.display()));
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{warnings}");
        assert!(!warnings.contains("only one machine"), "{warnings}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    put(&members.peers[0], "-Q --allocations peer1,peer2", "before");

    members.peers[2].kill();
    let contacted = &members.peers[0];
    let is_missed = async || health(contacted).await.to_string().contains("offline");
    eventually("the death is noticed", is_missed).await.unwrap();
    let root = put(contacted, "-Q", "after");

    let collected = command(contacted, "node-socket", "repo/gc", None).await;
    assert_eq!(collected.status, 200);
    assert_eq!(stored(contacted, &format!("{root}/after")).await, "after");
}

#[tokio::test(flavor = "multi_thread")]
async fn write_does_not_wait_for_blocks_that_it_only_links_to() {
    let members = start(true).await;
    let [first, second] = &members.peers[..] else {
        unreachable!()
    };

    let node = json!({ "missing": { "/": UNAVAILABLE } }).to_string();
    let put = command(first, "node-socket", "dag/put", Some(node.as_bytes())).await;
    let cid = put.documents()[0]["Cid"]["/"].as_str().unwrap().to_owned();
    confirm(first, "dag/put?pin=true", node.as_bytes()).await;
    assert!(has_block(second, &cid).await);

    // This CAR file ends before its last block, which has the same size as its content.
    let add = "add?pin=false&chunker=size-16&raw-leaves=true";
    let root = on_node(first, add, b"the first chunk.and the last one", "Hash").await;
    let export = format!("dag/export?arg={root}");
    let car = command(first, "node-socket", &export, None).await.body;
    let last_section = 1 + 36 + 16;
    succeed(first, "repo/gc", None).await;

    let request = first
        .client("rest")
        .post("http://peer/add?format=car&local=true");
    let response = with_file(request, &car[..car.len() - last_section]).send();
    let output = response.await.unwrap().text().await.unwrap();
    assert!(output.contains(&root), "{output}");
    assert!(!output.contains("only one machine"), "{output}");
    assert!(has_block(second, &root).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_mfs_command_that_flushes_waits() {
    let mut members = start(false).await;
    let [first, second] = &members.peers[..] else {
        unreachable!()
    };

    let unpinned = on_node(first, "add?pin=false", b"copied", "Hash").await;
    let commands = [
        "files/mkdir?arg=/docs".to_owned(),
        "files/write?arg=/docs/a&create=true".to_owned(),
        format!("files/cp?arg=/ipfs/{unpinned}&arg=/docs/b"),
        "files/mv?arg=/docs/a&arg=/moved".to_owned(),
        "files/mkdir?arg=/old".to_owned(),
        "files/rm?arg=/old&recursive=true".to_owned(),
    ];
    for line in commands {
        confirm(first, &line, b"written").await;
        assert!(has_block(second, &mfs_root(first).await).await, "{line}");
    }

    let paths = Vec::from_iter((0..16).map(|n| format!("/docs/{n}")));
    join_all(paths.iter().map(|path| write(first, path, path))).await;
    let root = mfs_root(first).await;
    for path in &paths {
        assert_eq!(stored(second, &format!("{root}{path}")).await, *path);
    }
    assert_eq!(stored(second, &format!("{root}/moved")).await, "written");
    assert_eq!(stored(second, &format!("{root}/docs/b")).await, "copied");

    members.peers[1].kill();
    let first = &members.peers[0];
    let unflushed = "files/write?arg=/late&create=true&flush=false";
    assert!(!is_warned(first, unflushed, b"late").await);
    assert!(is_warned(first, "files/flush", b"").await);
    assert!(is_warned(first, "files/mkdir?arg=/later", b"").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn command_fails_if_its_timeout_ends_the_wait() {
    let members = start(true).await;
    let second = Pid::from_raw(members.peers[1].pid().cast_signed()).unwrap();
    let first = &members.peers[0];
    let local = on_node(first, "add?pin=false", b"local", "Hash").await;
    kill_process(second, Signal::STOP).unwrap();

    let pin = format!("pin/add?arg={local}");
    for line in ["files/mkdir?arg=/docs", "block/put?pin=true", &pin] {
        let line = format!("{line}&timeout=1s");
        let reply = command(first, "proxy", &line, Some(b"block")).await;
        assert_eq!(reply.status, 500, "{line}");
        assert!(reply.text().contains("context deadline exceeded"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn last_of_many_flushed_roots_is_restored() {
    let mut members = start(true).await;
    let first = &members.peers[0];
    // The last root is one that is pinned already.
    for version in [1, 2, 3, 4, 5, 6, 7, 8, 7] {
        write(first, "/file", &format!("version {version}")).await;
    }
    let root = mfs_root(first).await;
    members.peers[0].kill();

    let second = &members.peers[1];
    super::wait_for_replica(&members, 1, &root).await;
    let restored = second.rest("POST", "/ipfs/mfs/restore?peer=peer0").await;
    assert_eq!(restored.status, 200, "{}", restored.text());
    assert_eq!(read(second, "/file").await, "version 7");
}

#[tokio::test(flavor = "multi_thread")]
async fn flushed_file_is_restored_beside_a_link_to_lost_content() {
    let mut members = start(false).await;
    let first = &members.peers[0];
    let video = on_node(first, "add?pin=false", b"never copied", "Hash").await;
    let pinned = first.rest("POST", &format!("/pins/{video}")).await;
    assert_eq!(pinned.status, 200);
    succeed(
        first,
        &format!("files/cp?arg=/ipfs/{video}&arg=/video"),
        None,
    )
    .await;
    write(first, "/notes/today", "acknowledged").await;
    let root = mfs_root(first).await;
    members.peers[0].kill();

    let second = &members.peers[1];
    let refused = second.rest("POST", "/ipfs/mfs/restore?peer=peer0").await;
    assert!(refused.text().contains(&root), "{}", refused.text());

    let target = format!("/ipfs/mfs/restore?peer={root}");
    let restored = second.rest("POST", &target).await;
    assert_eq!(restored.status, 200, "{}", restored.text());
    assert!(restored.text().contains("/video"), "{}", restored.text());
    assert_eq!(read(second, "/notes/today").await, "acknowledged");
}

#[tokio::test(flavor = "multi_thread")]
async fn health_names_the_command_that_undoes_a_return_to_a_snapshot() {
    let mut members = start(true).await;
    let directory = members.peers[0].path("");
    let snapshots = tempfile::tempdir().unwrap();
    let snapshot = snapshots.path().join("monday");

    write(&members.peers[0], "/docs/plan", "monday").await;
    members.peers[0].stop().await;
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-a")
            .args([&directory, &snapshot])
            .status()
            .unwrap()
            .success()
    );

    members.peers[0].start().await;
    members.wait_until_connected().await;
    write(&members.peers[0], "/docs/plan", "tuesday").await;
    write(&members.peers[0], "/docs/notes", "new").await;
    members.peers[0].kill();
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::rename(&snapshot, &directory).unwrap();
    members.peers[0].start().await;

    let first = &members.peers[0];
    let mut root = None;
    let is_named = async || {
        let summary = health(&members.peers[1]).await.to_string();
        let named = summary.split_once("ipfs restore-mfs ");
        root = named.and_then(|(_, rest)| Some(rest.split_once('"')?.0.to_owned()));
        root.is_some()
    };
    let named = eventually("the summary names the command", is_named).await;
    named.unwrap_or_else(|cause| panic!("{cause}\n{}", members.logs()));

    let target = format!("/ipfs/mfs/restore?peer={}", root.unwrap());
    let is_restored = async || first.rest("POST", &target).await.status == 200;
    eventually("the root is restored", is_restored)
        .await
        .unwrap();
    assert_eq!(read(first, "/docs/plan").await, "tuesday");
    assert_eq!(read(first, "/docs/notes").await, "new");
    assert_eq!(read(first, "/docs/plan.before-restore").await, "monday");

    let is_healthy = async || health(first).await["state"] == "healthy";
    eventually("the cluster is healthy", is_healthy)
        .await
        .unwrap();
}
