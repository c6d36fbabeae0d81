//! Tests how the options of an upload affect its pin and allocations, and when an upload is
//! rejected.

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::{Peer, eventually};

use crate::drivers::raw_http::{Body, RawResponse, exchange};
use crate::uploads::multipart_attacks::{form, named, part};

const CONTENT_TYPE: &str = "multipart/form-data; boundary=b";

async fn started(change: impl FnOnce(&mut Value)) -> (FakeKubo, Peer) {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, change);
    peer.start().await;
    (daemon, peer)
}

async fn send(peer: &Peer, api: &str, target: &str, head: &str, content: &[u8]) -> RawResponse {
    let body = Body::Fixed(form(&[part(head, content)]));
    exchange(&peer.path(api), target, CONTENT_TYPE, &body).await
}

/// Adds one file and returns the last output event.
async fn add(peer: &Peer, options: &str, content: &str) -> Value {
    let response = send(
        peer,
        "rest",
        &format!("/add?{options}"),
        &named("a"),
        content.as_bytes(),
    )
    .await;
    assert!(
        response.status == 200 && response.failure().is_none(),
        "{options}: {response:?}"
    );
    serde_json::from_str(response.body.lines().last().unwrap()).unwrap()
}

async fn pin_of(peer: &Peer, event: &Value) -> Option<Value> {
    let reply = peer
        .rest(
            "GET",
            &format!("/allocations/{}", event["cid"].as_str().unwrap()),
        )
        .await;
    (reply.status == 200).then(|| reply.documents().remove(0))
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_options_are_applied_to_the_pin() {
    let (daemon, mut peer) = started(|_| {}).await;
    let event = add(
        &peer,
        "name=first&meta-k=v&expire-in=1h&replication-min=1&replication-max=1",
        "one",
    )
    .await;
    let pin = pin_of(&peer, &event).await.unwrap();
    let field = |key: &str| pin[key].clone();
    assert_eq!(
        (field("name"), field("metadata")),
        (json!("first"), json!({"k": "v"}))
    );
    assert_ne!(field("expire_at"), json!("0001-01-01T00:00:00Z"));
    assert_eq!(
        (field("type"), field("max_depth"), field("mode")),
        (json!("pin"), json!(-1), json!("recursive"))
    );
    let (id, _) = peer.id_and_addr().await;
    assert_eq!(
        (field("allocations"), event["allocations"].clone()),
        (json!([id]), json!([id]))
    );
    // With replication factor -1 (pin everywhere), the add response lists all peers, but the stored
    // pin has no allocations.
    let event = add(&peer, "replication-min=-1&replication-max=-1", "two").await;
    assert_eq!(event["allocations"], json!([id]));
    let pin = pin_of(&peer, &event).await.unwrap();
    assert_eq!(pin["allocations"], json!([]));
    // Adding the same content again refreshes the pin's timestamp. It may stay equal, because its
    // resolution is one second.
    let again = pin_of(
        &peer,
        &add(&peer, "replication-min=-1&replication-max=-1", "two").await,
    )
    .await
    .unwrap();
    assert!(
        again["timestamp"].as_str().unwrap() >= pin["timestamp"].as_str().unwrap(),
        "{again}"
    );
    // With `no-pin`, the blocks are stored but no pin is created.
    let event = add(&peer, "no-pin=true", "three").await;
    assert!(daemon.blocks().contains_key(event["cid"].as_str().unwrap()));
    assert_eq!(pin_of(&peer, &event).await, None);
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn second_upload_neither_shortens_nor_lowers_a_pin() {
    let (_daemon, peer) = started(|_| {}).await;
    let monthly = "name=monthly&meta-k=v&expire-in=8760h&replication-min=1&replication-max=3";
    let event = add(&peer, monthly, "rows").await;
    let first = pin_of(&peer, &event).await.unwrap();

    for existing in ["", "replace", "merge", "keep"] {
        let daily = format!("name=daily&expire-in=1h&replication=1&existing={existing}");
        add(&peer, &daily, "rows").await;

        let pin = pin_of(&peer, &event).await.unwrap();
        for key in ["expire_at", "replication_factor_max"] {
            assert_eq!(pin[key], first[key], "{key} after {existing:?}");
        }
        let metadata = json!({"k": "v", "pinned-as:monthly": "", "pinned-as:daily": ""});
        assert_eq!(pin["metadata"], metadata, "{existing:?}");
    }

    let route = format!("/pins/{}?replication=1", event["cid"].as_str().unwrap());
    let pinned = peer.rest("POST", &route).await.documents();
    assert_eq!(pinned[0]["replication_factor_max"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_keeps_a_pin_that_is_still_in_a_batch() {
    let (_daemon, peer) = started(|config| {
        let batching = json!({"max_batch_size": 100, "max_batch_age": "1h"});
        config["consensus"]["crdt"]["batching"] = batching;
    })
    .await;
    add(&peer, "", "rows").await;
    let event = add(&peer, "name=scratch&expire-in=1h", "rows").await;

    let route = format!(
        "/pins/{}/names?name=scratch",
        event["cid"].as_str().unwrap()
    );
    let removed = peer.rest("DELETE", &route).await.documents();

    let left = &removed[0]["kept_for"][0];
    assert_eq!(left["name"], "a");
    assert_eq!(left["expire_at"], "0001-01-01T00:00:00Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn file_attributes_do_not_change_the_cid() {
    let (daemon, mut peer) = started(|_| {}).await;
    let plain = add(&peer, "no-pin=true", "alpha").await;
    let attributes = "Content-Disposition: form-data; name=\"file?mode=0644&mtime=1604320482&mtime-nsecs=55555\"; filename=\"a\"";
    let response = send(&peer, "rest", "/add?no-pin=true", attributes, b"alpha").await;
    assert!(
        response.body.contains(plain["cid"].as_str().unwrap()),
        "{response:?}"
    );
    let refused = send(&peer, "rest", "/add?nocopy=true", &named("a"), b"alpha").await;
    assert!(
        refused
            .failure()
            .unwrap()
            .contains("missing file path or URL, can't create filestore reference")
    );
    let with_path = format!("{}\r\nAbspath-Encoded: %2Fa", named("a"));
    let accepted = send(
        &peer,
        "rest",
        "/add?nocopy=true&no-pin=true",
        &with_path,
        b"alpha",
    )
    .await;
    assert!(
        accepted.body.contains(plain["cid"].as_str().unwrap()),
        "{accepted:?}"
    );
    let unpinned = send(
        &peer,
        "proxy",
        "/api/v0/add?pin=false&trickle=true",
        &named("a"),
        b"alpha",
    )
    .await;
    assert!(
        unpinned.status == 200 && unpinned.failure().is_none(),
        "{unpinned:?}"
    );
    let event: Value = serde_json::from_str(unpinned.body.lines().last().unwrap()).unwrap();
    assert_ne!(event["Hash"], plain["cid"], "a trickle");
    assert!(peer.rest("GET", "/allocations").await.body.is_empty() && daemon.pins().is_empty());
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_is_rejected_if_allocation_fails() {
    let (daemon, mut peer) = started(|_| {}).await;
    let target = "/add?replication-min=2&replication-max=3";
    let response = send(&peer, "rest", target, &named("a"), b"alpha").await;
    let failure = response.failure().unwrap();
    assert!(
        failure.contains("not enough peers") && failure.contains('2'),
        "{failure}"
    );
    assert!(peer.rest("GET", "/allocations").await.body.is_empty() && daemon.blocks().is_empty());
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_rejects_uploads() {
    let (daemon, mut peer) =
        started(|config| config["cluster"]["follower_mode"] = true.into()).await;
    for (api, target) in [
        ("rest", "/add"),
        ("rest", "/add?stream-channels=false"),
        ("proxy", "/api/v0/add"),
    ] {
        let response = send(&peer, api, target, &named("a"), b"alpha").await;
        assert!(
            response
                .failure()
                .is_some_and(|text| text.contains("follower mode")),
            "{response:?}"
        );
    }
    assert!(daemon.blocks().is_empty());
    assert!(peer.stop().await.success());
}

/// Uploads half of a CAR file's blocks with `no-pin`, then the other half with a pin.
#[tokio::test(flavor = "multi_thread")]
async fn car_uploaded_in_two_parts_is_pinned_by_the_second() {
    let (daemon, mut peer) = started(|_| {}).await;
    let (root, first, second) = crate::uploads::car_attacks::two_halves();
    let response = send(
        &peer,
        "rest",
        "/add?format=car&no-pin=true",
        &named("x.car"),
        &first,
    )
    .await;
    assert!(
        response.failure().is_none() && response.body.contains(&root),
        "{response:?}"
    );
    assert_eq!(pin_of(&peer, &json!({"cid": root})).await, None);
    let response = send(&peer, "rest", "/add?format=car", &named("x.car"), &second).await;
    assert!(
        response.failure().is_none() && response.body.contains(&root),
        "{response:?}"
    );
    eventually("the daemon pins", async || {
        daemon.pins().contains_key(&root)
    })
    .await
    .unwrap();
    assert!(peer.stop().await.success());
}
