//! Tests operator endpoints: editing pins, daemon activity, and orphans (daemon pins that are not
//! in the pinset).

use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use serde_json::{Value, json};
use test_support::{Peer, cid, eventually};

use crate::raft::basics::start_three;

async fn document(peer: &Peer, method: &str, target: &str) -> Value {
    let reply = peer.rest(method, target).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    reply.documents().remove(0)
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_preserves_other_fields_and_concurrent_edits() {
    let three = start_three().await;
    let pin = format!("/pins/{}", cid(1));
    let follower = (three.wait_for_leader().await + 1) % 3;
    let peer = &three.peers[follower];
    three.wait_for_metrics(follower, &[follower]).await;
    document(
        peer,
        "POST",
        &format!("{pin}?name=docs&replication=1&meta-a=1&meta-b=2"),
    )
    .await;
    let edited = document(
        peer,
        "PATCH",
        &format!("{pin}?name=manual&remove-meta=a&meta-c=3"),
    )
    .await;
    assert_eq!(
        (&edited["name"], &edited["metadata"]),
        (&json!("manual"), &json!({"b": "2", "c": "3"}))
    );
    assert_eq!(edited["allocations"].as_array().unwrap().len(), 1);

    // Edit the same pin concurrently through all peers. No edit may be lost.
    let keys: Vec<String> = (0..12).map(|n| format!("k{n}")).collect();
    let edits = keys.iter().enumerate().map(|(n, key)| {
        let peer = &three.peers[n % 3];
        let target = format!("{pin}?meta-{key}=x");
        async move { document(peer, "PATCH", &target).await }
    });
    futures::future::join_all(edits).await;
    eventually("all edits are seen here", async || {
        let stored = document(peer, "GET", &format!("/allocations/{}", cid(1))).await;
        stored["name"] == "manual" && keys.iter().all(|key| stored["metadata"][key] == "x")
    })
    .await
    .unwrap();

    for (target, status, error) in [
        (
            format!("{pin}?mode=direct"),
            400,
            "an edit cannot change \"mode\"",
        ),
        (
            format!("{pin}?replication-min=3"),
            500,
            "replication_factor_min is larger than max",
        ),
        (
            format!("/pins/{}?name=x", cid(2)),
            404,
            "not part of the pinset",
        ),
    ] {
        let refused = peer.rest("PATCH", &target).await;
        assert_eq!(refused.status, status, "{}", refused.text());
        assert!(
            refused.documents()[0]["message"]
                .as_str()
                .unwrap()
                .contains(error),
            "{}",
            refused.text()
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn orphan_removal_spares_pins_that_the_cluster_did_not_create() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    for n in 0..3 {
        document(&peer, "POST", &format!("/pins/{}?name=n{n}", cid(n))).await;
    }
    eventually("the daemon holds them", async || daemon.pins().len() == 3)
        .await
        .unwrap();
    assert_eq!(peer.rest("GET", "/ipfs/orphans").await.status, 204);

    assert!(peer.stop().await.success());
    assert!(peer.service(&["state", "cleanup", "-f"]).status.success());
    daemon.set_pinned(&cid(9).to_string(), "recursive");
    peer.start().await;
    document(&peer, "POST", &format!("/pins/{}", cid(0))).await;
    let mut orphans = peer.rest("GET", "/ipfs/orphans").await.documents();
    orphans.sort_by_key(|row| row["name"].as_str().unwrap().to_owned());
    let rows: Vec<_> = orphans
        .iter()
        .map(|row| (&row["cid"], &row["name"], &row["from_cluster"]))
        .collect();
    let [one, two, other] = [1, 2, 9].map(|n| json!(cid(n).to_string()));
    let no = json!(false);
    let yes = json!(true);
    let expected = [
        (&other, &json!(""), &no),
        (&one, &json!("n1"), &yes),
        (&two, &json!("n2"), &yes),
    ];
    assert_eq!(rows, expected);

    // The orphan removal endpoints must keep a pin on the IPFS daemon that the cluster did not
    // create, even if the request names its CID.
    let refused = document(&peer, "DELETE", &format!("/ipfs/orphans/{}", cid(9))).await;
    assert!(
        refused["error"]
            .as_str()
            .unwrap()
            .contains("the cluster did not pin it"),
        "{refused}"
    );
    assert_eq!(
        peer.rest("DELETE", "/ipfs/orphans").await.documents().len(),
        2
    );
    let pinned: Vec<String> = daemon.pins().into_keys().collect();
    let mut expected = [cid(0).to_string(), cid(9).to_string()];
    expected.sort();
    assert_eq!(pinned, expected);
    assert_eq!(peer.rest("GET", "/ipfs/orphans").await.documents().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn activity_shows_fetching_and_waiting_pins() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["pin_tracker"]["stateless"]["concurrent_pins"] = 1.into();
        config["cluster"]["peername"] = "alone".into();
    });
    peer.start().await;
    let idle = document(&peer, "GET", "/health/activity?peer=alone").await;
    assert_eq!(
        (&idle["fetching"], &idle["waiting"]["new"]),
        (&json!([]), &json!(0))
    );
    let head =
        "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n";
    let progress = "{\"Progress\":7}\n";
    let chunk = format!("{head}{:x}\r\n{progress}\r\n", progress.len());
    daemon.set_rules(vec![Rule::new(
        "pin/add",
        vec![Part::Bytes(chunk.into_bytes()), Part::Hang],
    )]);
    for n in 0..4 {
        document(&peer, "POST", &format!("/pins/{}?name=n{n}", cid(n))).await;
    }
    eventually("one is fetched and three wait", async || {
        let activity = document(&peer, "GET", "/health/activity").await;
        let fetching = activity["fetching"].as_array().unwrap();
        fetching.len() == 1 && fetching[0]["blocks"] == 7 && activity["waiting"]["new"] == 3
    })
    .await
    .unwrap();
    let refused = peer.rest("GET", "/health/activity?peer=nobody").await;
    assert!(
        refused
            .text()
            .contains("no member has the name or id nobody"),
        "{}",
        refused.text()
    );
}
