//! Tests that a cluster notices damage to the files of an embedded node, reports it, and repairs
//! it.

use std::fs;
use std::path::{Path, PathBuf};

use cluster_compat::testing::chance::Chance;
use serde_json::json;
use test_support::{Members, eventually};

use crate::drivers::local_node::LocalNode;
use crate::node::cluster::{add, call_node, connect_node, content, start_with, statuses};

/// Starts members that scrub their pack files all the time.
async fn start() -> Members {
    start_with(|_, config| config["ipfs_connector"]["blockstore"] = json!({"scrub_interval": "1s"}))
        .await
}

/// Lists the files below a directory, sorted.
fn files_in(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    paths.sort();
    paths
        .into_iter()
        .flat_map(|path| {
            if path.is_dir() {
                files_in(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

/// Changes one bit of a member's replica of a file.
fn change_one_bit(members: &Members, member: usize, bytes: &[u8]) {
    let find = |path: PathBuf| {
        Some((
            memchr::memmem::find(&fs::read(&path).unwrap(), &bytes[1000..1064])?,
            path,
        ))
    };
    let (at, pack) = files_in(&members.peers[member].path("ipfs/blocks/packs"))
        .into_iter()
        .find_map(find)
        .unwrap();
    let pack = fs::File::options().write(true).open(pack).unwrap();
    std::os::unix::fs::FileExt::write_all_at(&pack, &[bytes[1000] ^ 1], at as u64).unwrap();
}

async fn holds(members: &Members, at: usize, cid: &str, bytes: &[u8]) -> bool {
    // `cat` would break off its response at a missing block.
    let (_, bad_pins) = call_node(members, at, "pin/verify").await;
    bad_pins.is_empty()
        && call_node(members, at, &format!("cat?arg={cid}&offline=true"))
            .await
            .1
            == bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_bit_in_the_only_replica_is_reported_until_the_content_is_added_again() {
    let members = start().await;
    let bytes = content(600_000);
    let query = format!(
        "replication-min=1&replication-max=1&user-allocations={}",
        members.peers[0].id()
    );
    let cid = add(&members.peers[0], &query, &bytes).await;
    let has_status = async |wanted: &str| {
        statuses(&members, &cid)
            .await
            .iter()
            .any(|status| status == wanted)
    };
    eventually("it is pinned", async || has_status("pinned").await)
        .await
        .unwrap();

    change_one_bit(&members, 0, &bytes);
    eventually("the scrub finds it", async || has_status("pin_error").await)
        .await
        .unwrap();
    let summary = async || {
        members.peers[1]
            .rest("GET", "/health/summary")
            .await
            .documents()
            .remove(0)
    };
    eventually("another member reports it", async || {
        summary().await["state"] == "data_unavailable"
    })
    .await
    .unwrap();

    assert_eq!(add(&members.peers[0], &query, &bytes).await, cid);
    eventually("it is pinned again", async || has_status("pinned").await)
        .await
        .unwrap();
    assert!(holds(&members, 0, &cid, &bytes).await);
    let is_reported = async || summary().await.to_string().contains("1 corrupt block");
    eventually("the summary still names the corruption", is_reported)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn member_heals_from_other_replicas_after_random_damage_to_every_file() {
    let mut members = start().await;
    let bytes = content(400_000);
    let cid = add(&members.peers[0], "chunker=size-4096", &bytes).await;
    for seed in 0..4 {
        let is_pinned = async || statuses(&members, &cid).await == ["pinned"; 3];
        eventually("every member pins it", is_pinned)
            .await
            .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
        let mut chance = Chance::new(seed);
        if seed % 2 == 0 {
            members.peers[2].kill();
        } else {
            assert!(members.peers[2].stop().await.success());
        }
        for path in files_in(&members.peers[2].path("ipfs/blocks"))
            .into_iter()
            .filter(|path| !path.ends_with("reserve"))
        {
            let mut file = fs::read(&path).unwrap();
            let at = chance.below(file.len().max(1));
            let end = file.len().min(at + 1 + chance.below(9000));
            match chance.below(4) {
                0 => file[at..end].iter_mut().for_each(|byte| *byte ^= 0x10),
                1 => file[at..end].fill(0),
                2 => file.truncate(at),
                _ => {
                    fs::remove_file(&path).unwrap();
                    continue;
                }
            }
            fs::write(&path, file).unwrap();
        }
        members.peers[2].start().await;
        connect_node(&members, 2, 0).await;
        let is_whole = async || {
            call_node(&members, 2, &format!("pin/ls?arg={cid}")).await.0 == 200
                && holds(&members, 2, &cid, &bytes).await
        };
        eventually("the member is whole", is_whole)
            .await
            .unwrap_or_else(|e| panic!("seed {seed}: {e}\n{}", members.logs()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lowering_the_factor_keeps_the_content_although_the_remaining_replica_is_corrupt() {
    // Nothing reads the corrupt block before the other peers want to release their replicas.
    let members = start_with(|_, _| ()).await;
    let bytes = content(600_000);
    let cid = add(&members.peers[0], "", &bytes).await;
    eventually("every member pins it", async || {
        statuses(&members, &cid).await == ["pinned"; 3]
    })
    .await
    .unwrap();
    change_one_bit(&members, 0, &bytes);
    let target = format!(
        "/pins/{cid}?replication-min=1&replication-max=1&user-allocations={}",
        members.peers[0].id()
    );
    assert_eq!(members.peers[0].rest("POST", &target).await.status, 200);
    let is_released = async |at: usize| {
        call_node(&members, at, &format!("pin/ls?arg={cid}"))
            .await
            .0
            == 500
    };
    eventually("the others release it", async || {
        is_released(1).await && is_released(2).await
    })
    .await
    .unwrap();
    assert_eq!(members.peers[0].rest("POST", "/ipfs/gc").await.status, 200);
    assert!(holds(&members, 0, &cid, &bytes).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn lone_node_heals_the_pins_with_a_source_among_many_without() {
    let start = async |dir| {
        LocalNode::start_as(dir, |config| config.delegated_routers.clear())
            .await
            .unwrap()
    };
    let node = start(tempfile::tempdir().unwrap()).await;
    let source = start(tempfile::tempdir().unwrap()).await;
    let blocks = |n: u32| Vec::from_iter((0..n).map(|n| n.to_be_bytes().to_vec()));
    node.rpc
        .try_send("block/put", &[("pin", "true")], blocks(320))
        .await
        .unwrap();
    source
        .rpc
        .try_send("block/put", &[], blocks(20))
        .await
        .unwrap();
    let dir = node.stop().await;
    for pack in files_in(&dir.path().join("ipfs/blocks/packs")) {
        fs::remove_file(pack).unwrap();
    }
    let node = start(dir).await;
    node.connect(&source).await;
    let counts = || {
        let status = node.node.store().status();
        (status.n_repaired_pins, status.n_damaged_pins)
    };
    eventually("the 20 pins heal", async || counts() == (20, 300))
        .await
        .unwrap();
    node.stop().await;
    source.stop().await;
}
