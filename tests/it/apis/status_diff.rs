//! Tests `GET /pins?differ=PEER`, which lists the pins whose status differs between two members.

use std::collections::BTreeMap;

use cluster_compat::testing::kubo::{Part, Rule};
use test_support::{Members, Peer, cid, eventually, tolerate_stalls};

const SECRET: &str = "5151515151515151515151515151515151515151515151515151515151515151";

/// Number of pins that have the same status on both peers.
const N_IDENTICAL: usize = 30;

/// Returns, for each CID that differs between the peers `here` and `there`, its status on each of
/// them.
async fn status_diff(peer: &Peer, here: &str, there: &str) -> BTreeMap<String, [String; 2]> {
    let rows = peer
        .rest("GET", &format!("/pins?differ={there}"))
        .await
        .documents();
    let status = |row: &serde_json::Value, peer: &str| {
        row["peer_map"][peer]["status"]
            .as_str()
            .unwrap_or("nothing")
            .to_owned()
    };
    assert!(rows.iter().all(|row| row["cid"].is_string()), "{rows:?}");
    rows.iter()
        .map(|row| {
            (
                row["cid"].as_str().unwrap().to_owned(),
                [status(row, here), status(row, there)],
            )
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn diff_lists_exactly_the_pins_whose_status_differs() {
    // The first peer trusts no other peer, so it ignores the second peer's writes.
    let mut members = Members::init(2, |n, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            if n == 0 {
                config["consensus"]["crdt"]["trusted_peers"] = serde_json::json!([]);
            }
        })
    })
    .await;
    members.exchange_addresses();
    members.start().await;
    members.wait_until_connected().await;
    let [one, other] = &members.peers[..] else {
        panic!("two peers")
    };
    let [first, second] = &members.ids[..] else {
        panic!("two peers")
    };
    for n in 0..N_IDENTICAL {
        assert_eq!(
            one.rest("POST", &format!("/pins/{}", cid(n))).await.status,
            200
        );
    }
    eventually("all pins are on both", async || {
        status_diff(one, first, second).await.is_empty()
    })
    .await
    .unwrap();

    let refused =
        "HTTP/1.1 500 Internal Server Error\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno";
    members.daemons[1].set_rules(vec![Rule::new(
        "pin/add",
        vec![Part::Bytes(refused.into())],
    )]);
    one.rest("POST", &format!("/pins/{}", cid(100))).await;
    other.rest("POST", &format!("/pins/{}", cid(101))).await;
    let expected = BTreeMap::from([
        (
            cid(100).to_string(),
            ["pinned".to_owned(), "pin_error".to_owned()],
        ),
        (
            cid(101).to_string(),
            ["unpinned".to_owned(), "pin_error".to_owned()],
        ),
    ]);
    eventually("both differences", async || {
        status_diff(one, first, second).await == expected
    })
    .await
    .unwrap();

    // The first peer rejects status requests from peers that it does not trust.
    let refused = other.rest("GET", &format!("/pins?differ={first}")).await;
    assert!(
        refused.text().contains("does not respond to this peer"),
        "{}",
        refused.text()
    );
    let response = one.rest("GET", "/pins?differ=beta").await;
    assert!(
        response.status == 400 && response.text().contains("invalid differ \\\"beta\\\""),
        "{}",
        response.text()
    );
    let unknown = "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";
    let response = one.rest("GET", &format!("/pins?differ={unknown}")).await;
    assert!(
        response.text().contains("is not a member of the cluster"),
        "{} {}",
        response.status,
        response.text()
    );
}
