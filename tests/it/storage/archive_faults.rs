//! Tests what `archive` needs from real peers on a bad day. `src/archive/tests` has the faults of
//! the storage.

use std::fs;
use std::path::Path;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually, with_file};

use crate::node::cluster::{add, content};
use crate::storage::archive::{Target, start_cluster, wait_until_pinned};

/// Returns a stopped peer that runs alone with an embedded node, and allocates pins to itself.
async fn alone(change: impl FnOnce(&mut Value)) -> Peer {
    Peer::init(&FakeKubo::start_distinct().await.unwrap(), |config| {
        config["ipfs_connector"]["embedded"] = json!({ "swarm_listen_multiaddress": [], "gateway_listen_multiaddress": [], "bootstrap": [], "mdns": false });
        change(config);
    })
}

fn stderr(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn members_share_the_line_and_the_age_and_a_minority_is_unconfirmed() {
    let mut members = start_cluster().await;
    let target = Target::directory();
    let removed = add(&members.peers[0], "name=removed", b"removed").await;
    add(&members.peers[0], "name=kept", b"kept").await;
    wait_until_pinned(&members).await;
    let summary = async |peer: &Peer| {
        peer.rest("GET", "/health/summary")
            .await
            .documents()
            .remove(0)
    };
    assert_eq!(summary(&members.peers[1]).await.get("archived_at"), None);
    let first = target.summary(&members.peers[0], "create");
    assert!(summary(&members.peers[1]).await["archived_at"].is_string());

    assert_eq!(
        members.peers[1]
            .rest("DELETE", &format!("/pins/{removed}"))
            .await
            .status,
        200
    );
    members.peers[0].kill();
    assert_eq!(
        target.summary(&members.peers[1], "create")["line"],
        first["line"]
    );

    members.peers[2].kill();
    let created = target.run(&members.peers[1], "create");
    assert!(
        created.status.code() == Some(3) && stderr(&created).contains("1 of 3 members"),
        "{created:?}"
    );
    assert_eq!(
        serde_json::from_slice::<Value>(&created.stdout).unwrap()["unconfirmed"],
        true
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_that_never_arrived_are_counted_without_a_search() {
    let mut peer = alone(|_| ()).await;
    let target = Target::directory();
    peer.start().await;
    add(&peer, "name=stored", b"stored").await;
    for n in 0..3 {
        assert_eq!(
            peer.rest("POST", &format!("/pins/{}", cid(n))).await.status,
            200
        );
    }
    let are_tracked = async || {
        peer.rest("GET", "/archive").await.documents()[0]["never_stored"]
            .as_array()
            .unwrap()
            .len()
            == 3
    };
    eventually("the peer tries to fetch them", are_tracked)
        .await
        .unwrap();
    let run = target.summary(&peer, "create");
    assert_eq!(
        (&run["pins"], &run["never_stored_pins"], &run["failed_pins"]),
        (&json!(4), &json!(3), &json!(0))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_site_keeps_its_version_on_fewer_peers() {
    let members = start_cluster().await;
    let target = Target::directory();
    let current = async |peer: &Peer| {
        peer.rest("GET", "/names/site").await.documents()[0]["current"]["version"].clone()
    };
    let peer = &members.peers[0];
    for (version, text) in [(1, b"one"), (2, b"two")] {
        let publish = peer
            .client("rest")
            .post("http://peer/names/site?replication-min=2&replication-max=2");
        assert_eq!(with_file(publish, text).send().await.unwrap().status(), 200);
        eventually("the version is current", async || {
            current(peer).await == version
        })
        .await
        .unwrap();
    }
    assert_eq!(peer.rest("POST", "/names/site/rollback").await.status, 200);
    eventually("it is rolled back", async || current(peer).await == 1)
        .await
        .unwrap();
    target.summary(peer, "create");
    drop(members);

    let mut new = alone(|_| ()).await;
    new.start().await;
    assert_eq!(target.summary(&new, "restore")["restored_pins"], 2);
    assert_eq!(current(&new).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_guards_private_content_and_lists_what_is_lacking() {
    let target = Target::directory();
    let mut old = alone(|config| {
        config["ipfs_connector"]["names"] = json!({ "hosts": { "docs.example.org": "docs" } });
    })
    .await;
    old.reconfigure(|config| config["api"]["ipfsproxy"]["require_token"] = true.into());
    fs::write(
        old.path("swarm.key"),
        format!("/key/swarm/psk/1.0.0/\n/base16/\n{}\n", "5a".repeat(32)),
    )
    .unwrap();
    old.start().await;
    add(&old, "name=tax", b"my tax return").await;
    assert_eq!(
        old.rest("POST", "/tokens?name=ci&scope=add").await.status,
        200
    );
    let generated = old
        .client("node-socket")
        .post("http://node/api/v0/key/gen?arg=site")
        .send()
        .await
        .unwrap();
    let key: Value = serde_json::from_slice(&generated.bytes().await.unwrap()).unwrap();
    target.summary(&old, "create");

    let mut new = alone(|_| ()).await;
    new.start().await;
    let refused = target.run(&new, "restore");
    assert!(
        refused.status.code() == Some(1) && stderr(&refused).contains("is public"),
        "{refused:?}"
    );
    assert!(new.pins().await.is_empty());
    let expected = json!({
        "IPNS keys": [format!("site ({})", key["Id"].as_str().unwrap())],
        "access rules": ["ipfsproxy.require_token"],
        "host names": ["docs.example.org"],
        "tokens": ["ci"],
    });
    assert_eq!(
        target.summary(&new, "restore --allow-public")["lacking"],
        expected
    );
}

/// Changes the first byte of `block` in every file below a directory, and returns in how many.
fn corrupt(dir: &Path, block: &[u8]) -> usize {
    let change = |path: &Path| {
        let mut bytes = fs::read(path).ok()?;
        let at = memchr::memmem::find(&bytes, block)?;
        bytes[at] ^= 1;
        fs::write(path, bytes).ok()
    };
    let paths = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .map(|path| {
            if path.is_dir() {
                corrupt(&path, block)
            } else {
                change(&path).iter().len()
            }
        })
        .sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_from_a_damaged_archive_is_not_taken_for_a_new_one() {
    let mut first = alone(|_| ()).await;
    let mut older = alone(|_| ()).await;
    let dir = tempfile::tempdir().unwrap();
    let target = Target::at(&dir.path().join("archive"));
    let bytes = content(1 << 20);
    older.start().await;
    first.start().await;
    add(&first, "name=file", &bytes).await;
    target.summary(&first, "create");
    assert_eq!(corrupt(dir.path(), &bytes[1000..1100]), 1);

    assert_eq!(target.run(&older, "restore").status.code(), Some(3));

    // The state is `unknown` until the search for the block has stalled.
    let health = older.rest("GET", "/health/summary").await.documents();
    assert_ne!(health[0]["state"], "healthy");
    let archive = older.rest("GET", "/archive").await.documents();
    assert!(archive[0]["never_stored"][0].is_null(), "{archive:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_replaces_a_corrupt_block_of_a_pinned_shard() {
    let mut peer = alone(|_| ()).await;
    let target = Target::directory();
    let bytes = content(1 << 20);
    peer.start().await;
    add(
        &peer,
        "shard=true&shard-size=600000&replication-min=1&replication-max=1",
        &bytes,
    )
    .await;
    let meta = peer
        .rest("GET", "/allocations?filter=meta-pin")
        .await
        .documents()
        .remove(0);
    let root = meta["cid"].as_str().unwrap();
    let is_pinned = async || {
        peer.rest("GET", "/pins?filter=queued,pinning,error")
            .await
            .documents()
            .is_empty()
    };
    eventually("the shards are pinned", is_pinned)
        .await
        .unwrap();
    target.summary(&peer, "create");
    assert!(peer.stop().await.success());
    assert_eq!(corrupt(&peer.path("ipfs"), &bytes[1000..1100]), 1);
    peer.start().await;
    assert_eq!(target.summary(&peer, "restore")["failed_pins"], 0);
    let read = peer
        .client("rest")
        .get(format!("http://peer/content/{root}"))
        .send()
        .await
        .unwrap();
    assert!(read.bytes().await.unwrap() == bytes);
}
