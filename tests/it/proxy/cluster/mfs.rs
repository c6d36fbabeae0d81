//! Tests the replication and the restore of MFS.

use serde_json::json;
use test_support::{Members, Peer, eventually};

use super::{add_elsewhere, command, fail, pin_of, start, succeed};

/// Writes a file through the proxy, and returns the new root.
async fn write(peer: &Peer, path: &str, content: &[u8]) -> String {
    succeed(
        peer,
        &format!("files/write?arg={path}&create=true&parents=true"),
        Some(content),
    )
    .await;
    succeed(peer, "files/stat?arg=/", None).await["Hash"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Waits until member `at` has exactly the given pins and names.
async fn wait_for_pins(members: &Members, at: usize, pins: &[(&str, &str)]) {
    let wanted = pins
        .iter()
        .map(|(cid, name)| ((*cid).to_owned(), (*name).to_owned()))
        .collect();
    let seen = eventually("the pinset has the MFS root", async || {
        members.peers[at].pins().await == wanted
    })
    .await;
    seen.unwrap_or_else(|e| panic!("{e}: {pins:?}\n{}", members.logs()));
}

#[tokio::test(flavor = "multi_thread")]
async fn mfs_root_is_replicated_without_disturbing_the_users_pins() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];
    let first = write(peer, "/a", b"first").await;
    wait_for_pins(&members, 0, &[(&first, "mfs/peer0")]).await;
    assert_eq!(succeed(peer, "pin/ls", None).await, json!({}));
    assert_eq!(
        fail(peer, &format!("pin/rm?arg={first}")).await,
        "not pinned or pinned indirectly"
    );

    // The user pins the root, so it must outlive its time as the root.
    succeed(peer, &format!("pin/add?arg={first}&name=snapshot"), None).await;
    let second = write(peer, "/b", b"second").await;
    wait_for_pins(&members, 0, &[(&first, "snapshot"), (&second, "mfs/peer0")]).await;
    let is_plain = async || {
        pin_of(peer, &first).await["metadata"]
            .as_object()
            .is_none_or(serde_json::Map::is_empty)
    };
    eventually("the old root belongs only to the user", is_plain)
        .await
        .unwrap();

    // MFS links to a file whose blocks only another peer has. The link must protect them once the
    // pin is gone.
    let linked = add_elsewhere(&members, "chunker=size-4", b"only on another peer").await;
    succeed(
        peer,
        &format!("files/cp?arg=/ipfs/{linked}&arg=/linked"),
        None,
    )
    .await;
    succeed(peer, &format!("pin/rm?arg={linked}"), None).await;
    succeed(peer, "repo/gc", None).await;
    assert_eq!(
        command(peer, "proxy", "files/read?arg=/linked&timeout=100s", None)
            .await
            .text(),
        "only on another peer"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_is_not_safe_to_stop_until_another_has_its_mfs_root() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];
    let path = format!("/peers/{}", members.ids[0]);
    let drain = format!("{path}/drain");
    let safe_to_stop = format!("{path}/safe-to-stop");
    assert!(peer.rest("POST", &drain).await.status < 300);

    // A write that bypasses the proxy is pinned only by the next periodic check.
    let written = command(
        peer,
        "node-socket",
        "files/write?arg=/a&create=true",
        Some(b"first"),
    )
    .await;
    assert_eq!(written.status, 200);
    let root = succeed(peer, "files/stat?arg=/", None).await["Hash"]
        .as_str()
        .unwrap()
        .to_owned();
    for asked in &members.peers {
        let is_at_risk = asked
            .rest("GET", &safe_to_stop)
            .await
            .text()
            .contains(&root);
        assert!(
            is_at_risk || !asked.pins().await.is_empty(),
            "{}",
            members.logs()
        );
    }

    let root = write(peer, "/b", b"second").await;
    wait_for_pins(&members, 1, &[(&root, "mfs/peer0")]).await;
    let is_safe = async || {
        let reply = members.peers[1].rest("GET", &safe_to_stop).await;
        reply.status < 300 && !reply.text().contains(&root)
    };
    eventually("another peer has the root", is_safe)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn mfs_is_restored_on_another_peer_and_after_the_loss_of_the_repository() {
    let mut members = start("kubo", false).await;
    let root = write(&members.peers[0], "/docs/a", b"precious").await;
    wait_for_pins(&members, 0, &[(&root, "mfs/peer0")]).await;
    // The root is pinned on all peers, so that it survives the loss of any of them.
    assert_eq!(
        members.peers[0]
            .rest("PATCH", &format!("/pins/{root}?replication=3"))
            .await
            .status,
        200
    );
    for at in 0..3 {
        super::wait_for_replica(&members, at, &root).await;
    }

    // A collection makes the peer check its MFS. Until then, the write would explain any change.
    let peer = &members.peers[0];
    assert_eq!(peer.rest("POST", "/ipfs/gc?local=true").await.status, 200);

    // Emptying MFS directly on the daemon looks like the loss of its repository. A later write must
    // not replace the pin.
    assert_eq!(
        command(
            peer,
            "node-socket",
            "files/rm?arg=/docs&recursive=true",
            None
        )
        .await
        .status,
        200
    );
    let fresh = write(peer, "/docs", b"in the way").await;
    for at in [0, 1] {
        wait_for_pins(&members, at, &[(&root, "mfs/peer0"), (&fresh, "mfs/peer0")]).await;
    }
    let restore = "/ipfs/mfs/restore?peer=peer0";
    let refusal = members.peers[1].rest("POST", restore).await.text();
    assert!(
        refusal.contains(&root) && refusal.contains(&fresh),
        "{refusal}"
    );
    succeed(peer, "files/rm?arg=/docs", None).await;
    wait_for_pins(&members, 1, &[(&root, "mfs/peer0")]).await;

    members.peers[0].kill();
    let replacement = &members.peers[1];
    write(replacement, "/docs", b"in the way").await;
    let refusal = replacement.rest("POST", restore).await.text();
    assert!(refusal.contains("/docs exists in MFS with other content"));
    succeed(replacement, "files/rm?arg=/docs", None).await;

    assert_eq!(
        replacement
            .rest("POST", "/ipfs/mfs/restore?peer=nobody")
            .await
            .status,
        400
    );
    let restored = replacement.rest("POST", restore).await;
    assert_eq!(restored.documents()[0]["cid"], root, "{}", restored.text());
    assert_eq!(
        command(replacement, "proxy", "files/read?arg=/docs/a", None)
            .await
            .text(),
        "precious"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn unavailable_tree_is_reported_and_stops_neither_replication_nor_garbage_collection() {
    let mut members = start("kubo", false).await;
    let peer = &members.peers[0];
    let partial = command(
        peer,
        "node-socket",
        "add?pin=false&chunker=size-4",
        Some(b"one two six"),
    )
    .await;
    let partial = partial.documents()[0]["Hash"].as_str().unwrap().to_owned();
    let leaf = command(peer, "node-socket", &format!("refs?arg={partial}"), None)
        .await
        .documents()
        .remove(0);
    command(
        peer,
        "node-socket",
        &format!("block/rm?arg={}", leaf["Ref"].as_str().unwrap()),
        None,
    )
    .await;
    write(peer, "/docs/first", b"first").await;
    succeed(
        peer,
        &format!("files/cp?arg=/ipfs/{partial}&arg=/docs/partial"),
        None,
    )
    .await;
    let root = write(peer, "/docs/later", b"later").await;
    succeed(peer, "repo/gc", None).await;
    let is_reported = async || {
        members.peers[1]
            .rest("GET", "/health/summary")
            .await
            .text()
            .contains("/docs/partial")
    };
    eventually("the summary names the path", is_reported)
        .await
        .unwrap();

    let pins = peer.rest("GET", "/allocations").await.documents();
    let pruned = pins
        .iter()
        .find(|pin| pin["metadata"]["mfs-lacks"].is_string())
        .unwrap()["cid"]
        .as_str()
        .unwrap();
    assert_eq!(
        peer.rest("PATCH", &format!("/pins/{pruned}?replication=3"))
            .await
            .status,
        200
    );
    super::wait_for_replica(&members, 1, pruned).await;
    let safe_to_stop = format!("/peers/{}/safe-to-stop", members.ids[0]);
    let is_released = async || {
        let reply = members.peers[1].rest("GET", &safe_to_stop).await;
        reply.status < 300 && !reply.text().contains(&root)
    };
    eventually(
        "the peer is not needed for a root that nobody can complete",
        is_released,
    )
    .await
    .unwrap();
    members.peers[0].kill();
    let replacement = &members.peers[1];
    assert_eq!(
        replacement
            .rest("POST", "/ipfs/mfs/restore?peer=peer0")
            .await
            .status,
        200
    );
    assert_eq!(
        command(replacement, "proxy", "files/read?arg=/docs/later", None)
            .await
            .text(),
        "later"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn file_linked_by_its_own_cid_survives_the_removal_of_its_directory_on_another_peer() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];
    let holder = &members.peers[1];
    let query = "chunker=size-4&wrap-with-directory=true";
    let directory = add_elsewhere(&members, query, b"only on another peer").await;
    let listed = succeed(holder, &format!("refs?arg={directory}"), None).await;
    let file = listed["Ref"].as_str().unwrap();
    succeed(peer, "repo/gc", None).await;

    succeed(peer, &format!("files/cp?arg=/ipfs/{file}&arg=/f"), None).await;
    succeed(holder, &format!("pin/rm?arg={directory}"), None).await;
    succeed(holder, "repo/gc", None).await;

    let read = command(peer, "proxy", "files/read?arg=/f&timeout=100s", None).await;
    assert_eq!(read.text(), "only on another peer");
    let root = succeed(peer, "files/stat?arg=/", None).await;
    wait_for_pins(
        &members,
        0,
        &[(root["Hash"].as_str().unwrap(), "mfs/peer0")],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_through_another_peer_has_the_latest_write() {
    let members = start("kubo", false).await;
    let root = write(&members.peers[0], "/a", b"first").await;

    let backup = members.peers[1].rest("GET", "/backup").await.text();

    assert!(backup.contains(&root), "{backup}");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_learns_of_the_mfs_root_of_another_peer() {
    let members = start("kubo", false).await;
    let root = write(&members.peers[0], "/a", b"first").await;
    wait_for_pins(&members, 1, &[(&root, "mfs/peer0")]).await;
    let peer = &members.peers[1];

    let listed = succeed(peer, "pin/ls?name=mfs/&cluster-status=true", None).await;
    assert_eq!(listed["Keys"][&root]["Name"], "mfs/peer0");

    let url = "http://peer/pins?count-mfs-roots=true";
    let response = peer.client("pinsvc").get(url).send().await.unwrap();
    assert_eq!(response.headers()["x-cluster-mfs-roots"], "1");
}
