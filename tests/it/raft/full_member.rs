//! Tests garbage collection on a Raft member that has fallen behind because its database is full.

use serde_json::json;
use store::{Db, Table, kv};
use test_support::{Members, Peer, SECRET, cid, eventually, tolerate_stalls};

use crate::node::cluster::{add, call_node};
use crate::programs::ctl::ctl;

const MAP_SIZE_BYTES: u64 = 16 << 20;

/// Starts three members of which the first has an embedded node, and little space left.
async fn start() -> Members {
    let mut three = Members::init(3, |_, daemon| Peer::init_raft(daemon, SECRET, |_| {})).await;
    three.exchange_addresses();
    three.peers[0].reconfigure(|config| {
        config["datastore"]["lmdb"] = json!({ "map_size_bytes": MAP_SIZE_BYTES });
        config["ipfs_connector"]["embedded"] = json!({
            "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
            "bootstrap": [],
            "mdns": false,
        });
    });

    let db = Db::open(&three.peers[0].path("raft"), MAP_SIZE_BYTES).unwrap();
    kv::write(&db, |t| t.put(Table::Sizes, b"ballast", &vec![0; 14 << 20])).unwrap();
    drop(db);

    for peer in &mut three.peers {
        peer.reconfigure(|config| {
            config["consensus"]["raft"]["init_peerset"] = three.ids.clone().into();
            tolerate_stalls(config);
        });
        peer.spawn(&[]);
    }
    three.wait_for_leader().await;
    three.wait_for_metrics(0, &[0, 1, 2]).await;
    three.wait_for_metrics(1, &[0, 1, 2]).await;
    three
}

async fn pin(peer: &Peer, target: &str) {
    let is_accepted = async || peer.rest("POST", &format!("/pins/{target}")).await.status == 200;
    eventually("the pin is accepted", is_accepted)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn full_member_collects_garbage_but_not_what_the_others_have_pinned_since() {
    let three = start().await;
    let full = &three.peers[0];
    let other = &three.peers[1];
    let garbage = add(full, "local=true&no-pin=true", b"garbage").await;
    let needed = add(full, "local=true&no-pin=true", b"needed").await;

    let name = "n".repeat(3_000);
    let elsewhere = format!("replication=1&user-allocations={}", three.ids[1]);
    for n in 0..1000 {
        if !full.logged("takes no part").is_empty() {
            break;
        }
        pin(other, &format!("{}?name={name}&{elsewhere}", cid(n))).await;
    }

    let has_no_leader = async || ctl(full, &["ls"]).2.contains("knows no Raft leader");
    eventually("the member is behind", has_no_leader)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", full.log()));

    let here = format!("replication=1&user-allocations={}", three.ids[0]);
    pin(other, &format!("{needed}?{here}")).await;
    let (code, stdout, stderr) = ctl(full, &["ipfs", "gc", "--local"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");

    for (cid, is_kept) in [(garbage, false), (needed, true)] {
        let (status, _) = call_node(&three, 0, &format!("block/stat?offline=true&arg={cid}")).await;
        assert_eq!(status == 200, is_kept, "{cid}\n{}", full.log());
    }
}
