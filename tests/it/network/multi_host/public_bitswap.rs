//! Tests that a bare node fetches from honest Kubo daemons whose behaviour is unusual.

use std::fs;
use std::path::PathBuf;

use cluster_compat::testing::wait::within;
use cluster_compat::types::Cid;
use futures::future::join_all;
use rustix::process::Signal;
use test_support::eventually;

use super::internet::Internet;
use super::internet::daemon::{Daemon, Program};

/// Starts a node that is connected to `kubo`.
async fn connected_node(internet: &Internet, kubo: &Daemon) -> Daemon {
    let node = Daemon::start_public(internet, Program::Node, "node").await;
    node.connect(&kubo.address()).await;
    node
}

/// Fetches new files one after the other, so that a ban cannot come too late to be noticed.
async fn assert_fetches(node: &Daemon, kubo: &Daemon) {
    for _ in 0..3 {
        let file = kubo.add_random(1000).await;
        within("the node fetches a file", node.fetch(&file))
            .await
            .unwrap();
    }
}

async fn wait_for_counter(daemon: &Daemon, name: &str, minimum: u64) {
    let is_reached = async || daemon.bitswap_counter(name).await >= minimum;
    eventually(&format!("{name} is {minimum}"), is_reached)
        .await
        .unwrap();
}

/// Returns the file in which Kubo's flatfs stores a block.
fn block_path(kubo: &Daemon, cid: &str) -> PathBuf {
    let cid: Cid = cid.parse().unwrap();
    let key = data_encoding::BASE32_NOPAD.encode(&cid.hash().to_bytes());
    let shard = &key[key.len() - 3..key.len() - 1];
    kubo.dir.join(format!("blocks/{shard}/{key}.data"))
}

#[tokio::test(flavor = "multi_thread")]
async fn kubo_with_one_corrupt_block_still_serves_its_other_files() {
    let Some(internet) = Internet::with_kubo() else {
        return;
    };
    let kubo = Daemon::start_public(&internet, Program::Kubo, "kubo").await;
    let node = connected_node(&internet, &kubo).await;

    // By default, Kubo does not verify the blocks that it reads.
    let corrupt = kubo.add_random(5000).await;
    fs::write(block_path(&kubo, &corrupt.cid), [0; 5000]).unwrap();

    let fetch_others = async {
        wait_for_counter(&kubo, "BlocksSent", 1).await;
        assert_fetches(&node, &kubo).await;
    };
    tokio::select! {
        () = node.pin(&corrupt.cid) => panic!("the node has pinned a corrupt block"),
        () = fetch_others => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kubo_is_not_banned_for_blocks_that_were_requested_before_a_crash() {
    let Some(internet) = Internet::on_request() else {
        return;
    };
    let kubo = Daemon::init(&internet, Program::Kubo, "kubo", &internet.public_host())
        .with("Addresses.Swarm", ["/ip4/0.0.0.0/udp/4001/quic-v1"])
        .started()
        .await;
    let files = join_all([2 << 20; 6].map(|n_bytes| kubo.add_random(n_bytes))).await;

    // Over QUIC, Kubo does not notice the crash at once, and so keeps the node's wantlist.
    let address = kubo.address().replace("/tcp/4001", "/udp/4001/quic-v1");
    let mut node = Daemon::start_public(&internet, Program::Node, "node").await;
    node.connect(&address).await;

    kubo.host
        .run("tc qdisc add dev eth0 root tbf rate 4mbit burst 32k latency 100ms");
    let mut download = Box::pin(join_all(files.iter().map(|file| node.pin(&file.cid))));
    tokio::select! {
        _ = &mut download => panic!("the download has ended before the crash"),
        () = wait_for_counter(&node, "DataReceived", 1 << 20) => {}
    }

    // The node would cancel its wants if it saw the requests end.
    node.signal(Signal::STOP);
    drop(download);
    node.stop(Signal::KILL).await;
    node.start().await;
    node.connect(&address).await;
    kubo.host.run("tc qdisc delete dev eth0 root");

    assert_fetches(&node, &kubo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kubo_with_many_addresses_is_asked_for_blocks() {
    let Some(internet) = Internet::with_kubo() else {
        return;
    };

    // With these addresses, Kubo's identify message exceeds 4,096 bytes.
    let host = internet.public_host();
    host.run("seq -f 'address add 10.96.0.%g/32 dev eth0' 60 | ip -batch -");
    let kubo = Daemon::init(&internet, Program::Kubo, "kubo", &host)
        .started()
        .await;

    let node = connected_node(&internet, &kubo).await;
    assert_fetches(&node, &kubo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn directory_with_an_empty_raw_block_is_pinned() {
    let Some(internet) = Internet::with_kubo() else {
        return;
    };
    let kubo = Daemon::start_public(&internet, Program::Kubo, "kubo").await;
    let node = connected_node(&internet, &kubo).await;

    // Kubo stores the empty block, but never sends it. Another Kubo would wait for it too.
    let options = [("cid-version", "1"), ("wrap-with-directory", "true")];
    let added = kubo.rpc.send("add", &options, vec![Vec::new()]).await;
    let directory = added.last().unwrap()["Hash"].as_str().unwrap();

    within("the node pins the directory", node.pin(directory)).await;
}
