//! Tests the detection of lost and corrupt blocks of pinned content, with a real Kubo daemon
//! (`KUBO_BIN`).

use std::path::{Path, PathBuf};

use cluster_compat::testing::kubo::FakeKubo;
use test_support::kubo::{self, Kubo};
use test_support::{Peer, eventually};

/// Minimum size of a block file that holds a data chunk rather than an inner DAG node.
const CHUNK_BYTES: u64 = 200_000;

/// Returns the paths of all data chunks in a Kubo blockstore.
pub(crate) fn chunks(blocks: &Path) -> Vec<PathBuf> {
    let dirs = std::fs::read_dir(blocks)
        .unwrap()
        .map(|dir| dir.unwrap().path());
    let files = dirs
        .filter(|path| path.is_dir())
        .flat_map(|dir| std::fs::read_dir(dir).unwrap());
    let is_chunk =
        |path: &PathBuf| std::fs::metadata(path).is_ok_and(|file| file.len() >= CHUNK_BYTES);
    files
        .map(|file| file.unwrap().path())
        .filter(is_chunk)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_and_corrupt_blocks_are_fetched_again() {
    let Some(program) = kubo::program_on_request() else {
        return;
    };
    let here = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let there = Kubo::start(&program, "127.0.0.1", |_| {}).await;
    let content: Vec<u8> = (0..500_000_u32).flat_map(u32::to_le_bytes).collect();
    let added = there.rpc.send("add", &[], vec![content.clone()]).await;
    let root = added[0]["Hash"].as_str().unwrap();
    let addr = format!("{}/p2p/{}", there.addr("/tcp/"), there.peer);
    here.rpc.call("swarm/connect", &[("arg", &addr)]).await;
    let mut peer = Peer::init(&FakeKubo::start_distinct().await.unwrap(), |config| {
        config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] = here.rpc.addr().into();
        config["cluster"]["pin_recover_interval"] = "1s".into();
        config["pin_tracker"]["verify"]["interval"] = "1s".into();
        config["pin_tracker"]["verify"]["daily_budget"] = "24h".into();
    });
    peer.start().await;
    assert_eq!(
        peer.rest("POST", &format!("/pins/{root}")).await.status,
        200
    );
    let status = async || peer.rest("GET", &format!("/pins/{root}")).await.text();
    eventually("the content is pinned", async || {
        status().await.contains("\"pinned\"")
    })
    .await
    .unwrap();

    let all = chunks(&here.blocks());
    assert!(all.len() > 5, "{all:?}");
    all[..3]
        .iter()
        .for_each(|file| std::fs::remove_file(file).unwrap());
    let is_back =
        async || all.iter().all(|file| file.exists()) && status().await.contains("\"pinned\"");
    let found = eventually("all blocks are there again", is_back).await;
    found.unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
    assert!(!peer.logged("could not find").is_empty(), "{}", peer.log());
    let back = here
        .rpc
        .call_raw("cat", &[("arg", root), ("offline", "true")])
        .await
        .unwrap();
    assert!(back == content);

    // Kubo itself notices neither an emptied block nor a changed bit, and never replaces a block.
    let intact = std::fs::read(&all[0]).unwrap();
    let mut changed = intact.clone();
    changed[1000] ^= 1;
    for damaged in [&changed, &Vec::new(), &intact[..intact.len() / 2].to_vec()] {
        let broken = all[0].with_extension("broken");
        std::fs::write(&broken, damaged).unwrap();
        std::fs::rename(&broken, &all[0]).unwrap();

        let is_healed = async || {
            std::fs::read(&all[0]).is_ok_and(|stored| stored == intact)
                && status().await.contains("\"pinned\"")
        };
        let found = eventually("the block is replaced", is_healed).await;
        found.unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
    }
    assert!(peer.stop().await.success());
}
