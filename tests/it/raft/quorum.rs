//! Tests the API responses of a Raft member that has lost its quorum.

use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;
use test_support::{Members, Peer, SECRET, cid, eventually, with_file};

use crate::raft::basics::pinned_cids;

const WAIT_FOR_LEADER: Duration = Duration::from_secs(6);

/// Starts three members, pins `cid(1)` with the name `a`, and kills both followers. Also returns
/// the leader's index.
pub(crate) async fn leader_alone() -> (Members, usize) {
    let mut three = Members::init(3, |_, daemon| Peer::init_raft(daemon, SECRET, |_| {})).await;
    three.exchange_addresses();
    for peer in &mut three.peers {
        let socket = format!("/unix{}", peer.path("pinsvc").display());
        peer.reconfigure(|config| {
            config["consensus"]["raft"]["init_peerset"] = three.ids.clone().into();
            config["consensus"]["raft"]["wait_for_leader_timeout"] =
                format!("{WAIT_FOR_LEADER:?}").into();
            config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": socket });
        });
        peer.spawn(&[]);
    }
    let leader = three.wait_for_leader().await;
    assert_eq!(
        three.peers[leader]
            .rest("POST", &format!("/pins/{}?name=a", cid(1)))
            .await
            .status,
        200
    );
    (0..3)
        .filter(|n| *n != leader)
        .for_each(|n| three.peers[n].kill());
    (three, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_without_quorum_are_not_resolved_from_the_local_pinset() {
    let (three, leader) = leader_alone().await;
    let peer = &three.peers[leader];
    let present = cid(1);
    let absent = cid(2);
    let request = |socket: &str, method: &str, target: String| {
        peer.client(socket)
            .request(method.parse().unwrap(), format!("http://peer{target}"))
    };
    let body = |cid| json!({ "cid": format!("{cid}") }).to_string();
    let requests = [
        request("rest", "PATCH", format!("/pins/{present}?name=a")),
        request("rest", "PATCH", format!("/pins/{absent}?name=a")),
        request("rest", "POST", format!("/pins/{present}?name=a")),
        request("rest", "POST", format!("/pins/{present}?mode=direct")),
        request(
            "rest",
            "POST",
            format!("/pins/{}?pin-update={absent}", cid(3)),
        ),
        request("rest", "DELETE", format!("/pins/{present}")),
        request("rest", "DELETE", format!("/pins/{absent}")),
        request("rest", "DELETE", format!("/pins/ipfs/{absent}")),
        request(
            "rest",
            "DELETE",
            format!("/peers/{}", three.ids[(leader + 1) % 3]),
        ),
        with_file(
            request(
                "rest",
                "POST",
                "/add?shard=true&local=true&stream-channels=false".into(),
            ),
            b"x",
        ),
        request("pinsvc", "DELETE", format!("/pins/{absent}")),
        request("pinsvc", "POST", format!("/pins/{absent}")).body(body(absent)),
        request("pinsvc", "POST", format!("/pins/{absent}")).body(body(cid(3))),
        request("proxy", "POST", format!("/api/v0/pin/add?arg={present}")),
        request("proxy", "POST", format!("/api/v0/pin/rm?arg={absent}")),
        request(
            "proxy",
            "POST",
            format!("/api/v0/pin/rm?arg={present}&recursive=false"),
        ),
        request(
            "proxy",
            "POST",
            format!("/api/v0/pin/update?arg={absent}&arg={present}"),
        ),
    ];
    let began = Instant::now();
    let responses = requests.into_iter().map(|request| async {
        let response = request.send().await.unwrap();
        (
            response.url().to_string(),
            response.status().as_u16(),
            response.text().await.unwrap(),
            began.elapsed(),
        )
    });
    for (url, status, text, took) in join_all(responses).await {
        let expected =
            "timed out waiting for leader: context deadline exceeded; the write was not applied";
        assert!(
            status == 500 && text.contains(expected),
            "{url}: {status} {text}"
        );
        assert!(took < WAIT_FOR_LEADER * 2, "{url} waited twice: {took:?}");
    }
    assert_eq!(pinned_cids(peer).await, [present.to_string()].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_add_keeps_its_content_only_if_its_pin_commits() {
    let (mut three, leader) = leader_alone().await;
    let add = three.peers[leader]
        .client("rest")
        .post("http://peer/add?local=true&stream-channels=false");
    let text = with_file(add, b"only here")
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    // Accept either error message: on a slow machine, the leader notices the loss of quorum before
    // the upload tries to commit its pin.
    let is_in_doubt = text.contains("the write may still take effect");
    assert!(
        is_in_doubt || text.contains("the write was not applied"),
        "{text}"
    );

    // The old leader has the longest log, so it is elected again and commits its uncommitted
    // entries.
    let follower = &mut three.peers[(leader + 1) % 3];
    std::fs::remove_file(follower.path("pinsvc")).unwrap();
    follower.start().await;
    let peer = &three.peers[leader];
    let daemon = &three.daemons[leader];
    let next = format!("/pins/{}", cid(2));
    eventually("writes succeed", async || {
        peer.rest("POST", &next).await.status == 200
    })
    .await
    .unwrap();
    if pinned_cids(peer).await.len() == 3 {
        assert!(is_in_doubt, "{text}");
        assert_eq!(
            daemon.saw("pin/rm"),
            Vec::<String>::new(),
            "the content was exposed to garbage collection"
        );
    } else {
        eventually("the content is unpinned", async || {
            daemon.n_requests("pin/rm") > 0
        })
        .await
        .unwrap();
    }
}
