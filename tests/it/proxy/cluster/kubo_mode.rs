//! Tests the pin commands in `kubo` mode.

use serde_json::json;
use test_support::eventually;

use super::{UNAVAILABLE, add, add_elsewhere, command, fail, has_block, start, succeed};

#[tokio::test(flavor = "multi_thread")]
async fn pin_add_returns_with_a_replica_or_leaves_no_pin() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];
    assert!(
        fail(peer, &format!("pin/add?arg={UNAVAILABLE}&timeout=300ms"))
            .await
            .ends_with("context deadline exceeded")
    );
    assert!(
        fail(peer, &format!("pin/add?arg={UNAVAILABLE}&offline=true"))
            .await
            .contains("not found locally")
    );
    assert!(peer.pins().await.is_empty());

    // Only another member has the content, and its node is not connected to this one.
    let old = add(&members.peers[2], "pin=false", b"old").await;
    // On a busy machine, that member can be too slow to be asked.
    let pin_old = format!("pin/add?arg={old}&offline=true&name=site");
    eventually("the pin succeeds", async || {
        command(peer, "proxy", &pin_old, None).await.status == 200
    })
    .await
    .unwrap();
    eventually("the pin is visible", async || {
        peer.pins().await.contains_key(&old)
    })
    .await
    .unwrap();
    let new = add(peer, "pin=false", b"new").await;
    assert_eq!(
        fail(peer, &format!("pin/update?arg={new}&arg={old}")).await,
        "'from' cid was not recursively pinned already"
    );
    fail(
        peer,
        &format!("pin/update?arg={old}&arg={UNAVAILABLE}&offline=true"),
    )
    .await;
    assert_eq!(
        Vec::from_iter(peer.pins().await),
        [(old.clone(), "site".to_owned())]
    );
    succeed(peer, &format!("pin/update?arg={old}&arg={new}"), None).await;
    assert_eq!(
        Vec::from_iter(peer.pins().await),
        [(new.clone(), "site".to_owned())]
    );
    assert_eq!(
        fail(peer, &format!("pin/add?arg={new}&recursive=false")).await,
        format!("pin: {new} already pinned recursively")
    );
    assert_eq!(
        fail(peer, &format!("pin/rm?arg={old}")).await,
        "not pinned or pinned indirectly"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn pins_on_other_peers_are_listed_verified_and_read_like_local_ones() {
    let members = start("kubo", false).await;
    let peer = &members.peers[0];
    let file = add(peer, "only-hash=true", b"a file").await;
    let root = add_elsewhere(&members, "wrap-with-directory=true", b"a file").await;
    let kind = |kind: &str| json!({ "Type": kind, "Name": "" });
    assert_eq!(
        succeed(peer, "pin/ls", None).await,
        json!({ "Keys": { &root: kind("recursive"), &file: kind("indirect") } })
    );
    let through = succeed(peer, &format!("pin/ls?arg={file}"), None).await;
    assert_eq!(
        through["Keys"][&file],
        kind(&format!("indirect through {root}"))
    );
    assert_eq!(
        fail(peer, &format!("pin/ls?arg={file}&type=direct")).await,
        format!("path '{file}' is not pinned")
    );
    assert_eq!(succeed(peer, "pin/ls?type=direct", None).await, json!({}));
    let text = command(
        peer,
        "proxy",
        "pin/ls?type=recursive&encoding=text&cid-base=base32",
        None,
    )
    .await
    .text();
    assert!(
        text.starts_with("bafybei") && text.ends_with(" recursive\n"),
        "{text}"
    );
    assert_eq!(
        succeed(peer, "pin/verify?verbose=true", None).await,
        json!({ "Cid": root, "Ok": true })
    );
    assert_eq!(
        command(
            peer,
            "proxy",
            &format!("cat?arg={root}/f&offline=true"),
            None
        )
        .await
        .text(),
        "a file"
    );
    assert!(!has_block(peer, &file).await);

    assert_eq!(
        peer.rest("POST", &format!("/pins/{UNAVAILABLE}"))
            .await
            .status,
        200
    );
    let broken = succeed(peer, "pin/verify", None).await;
    assert_eq!(
        (&broken["Cid"], &broken["BadNodes"][0]["Cid"]),
        (&json!(UNAVAILABLE), &json!(UNAVAILABLE))
    );
}
