//! Tests that the pinning service follows the local pinset, and keeps a replaced pin for its
//! successor.

use serde_json::{Value, json};
use test_support::{Peer, eventually};

use super::{add_elsewhere, command, has_block, start, succeed};

async fn call(peer: &Peer, method: &str, target: &str, body: Value) -> (u16, Value) {
    let request = peer
        .client("pinsvc")
        .request(method.parse().unwrap(), format!("http://peer{target}"));
    let response = request.body(body.to_string()).send().await.unwrap();
    (
        response.status().as_u16(),
        serde_json::from_slice(&response.bytes().await.unwrap()).unwrap_or_default(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_pin_is_shown_at_once_with_its_latest_metadata() {
    let members = start("", false).await;
    // Some of these peers are not the one that the pin is allocated to.
    for (n, peer) in members.peers.iter().cycle().take(12).enumerate() {
        let cid = test_support::cid(n).to_string();
        for (target, version) in [("/pins".to_owned(), "1"), (format!("/pins/{cid}"), "2")] {
            assert_eq!(
                call(
                    peer,
                    "POST",
                    &target,
                    json!({ "cid": cid, "meta": { "v": version } })
                )
                .await
                .0,
                202
            );
            let (status, shown) = call(peer, "GET", &format!("/pins/{cid}"), Value::Null).await;
            assert_eq!(
                (status, &shown["pin"]["meta"]),
                (200, &json!({ "v": version })),
                "{shown}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_pin_is_hidden_but_kept_until_the_new_one_is_complete() {
    let members = start("", false).await;
    let peer = &members.peers[0];
    let holder = &members.peers[1];
    let old = add_elsewhere(&members, "", b"old").await;
    let new = succeed(peer, "add?only-hash=true", Some(b"new")).await["Hash"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(
        call(peer, "POST", &format!("/pins/{old}"), json!({ "cid": new }))
            .await
            .0,
        202
    );
    assert_eq!(
        call(peer, "GET", &format!("/pins/{old}"), Value::Null)
            .await
            .0,
        404
    );
    let (_, listed) = call(
        peer,
        "GET",
        "/pins?status=queued,pinning,pinned,failed",
        Value::Null,
    )
    .await;
    assert_eq!(
        (&listed["count"], &listed["results"][0]["requestid"]),
        (&json!(1), &json!(new)),
        "{listed}"
    );
    succeed(peer, "repo/gc", None).await;
    assert!(has_block(holder, &old).await);
    assert_eq!(
        command(holder, "node-socket", "add?pin=false", Some(b"new"))
            .await
            .status,
        200
    );
    eventually("the old pin is removed", async || {
        !peer.pins().await.contains_key(&old)
    })
    .await
    .unwrap();
}
