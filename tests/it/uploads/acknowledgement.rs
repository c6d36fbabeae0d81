//! By default, a second peer has an upload at its response, or the client is told.

use std::time::{Duration, Instant};

use cluster_compat::testing::kubo::{Part, Rule};
use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, cid, tolerate_stalls};

use crate::drivers::raw_http::{Body, RawResponse, exchange};
use crate::programs::ctl::ctl;
use crate::uploads::multipart_attacks::{form, named, part};

const HEADER: &str = "x-cluster-one-machine: true";
const WARNING: &str = "only one machine has this write";

/// How long a peer may take to notice a closed connection. A stopped peer's metrics last longer.
const NOTICE_TIME: Duration = Duration::from_secs(3);

/// Starts peers whose batches would keep a write from the others for an hour.
async fn start(n_peers: usize) -> Members {
    let mut members = Members::init(n_peers, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            tolerate_stalls(config);
            config["api"]["ipfsproxy"]["mode"] = "kubo".into();
            config["consensus"]["crdt"]["batching"] =
                json!({ "max_batch_size": 1000, "max_batch_age": "1h" });
        })
    })
    .await;

    let all: Vec<usize> = (0..n_peers).collect();
    members.start_and_wait_for_metrics(&all).await;
    members
}

async fn upload(peer: &Peer, api: &str, target: &str, content: &[u8]) -> RawResponse {
    let body = Body::Fixed(form(&[part(&named("report.pdf"), content)]));
    let content_type = "multipart/form-data; boundary=b";
    let response = exchange(&peer.path(api), target, content_type, &body).await;

    assert!(
        response.status == 200 && response.failure().is_none(),
        "{target}: {response:?}"
    );
    response
}

#[tokio::test(flavor = "multi_thread")]
async fn second_peer_has_the_pin_the_blocks_and_the_file_name_at_the_response() {
    let mut members = start(2).await;
    let uploads = [
        ("rest", "/add?cid-version=1"),
        ("proxy", "/api/v0/add?cid-version=1"),
        ("rest", "/add?cid-version=1&shard=true&shard-size=100000"),
    ];

    let mut roots = Vec::new();
    for (api, target) in uploads {
        let response = upload(&members.peers[0], api, target, target.as_bytes()).await;
        assert!(!response.body.contains(WARNING), "{response:?}");

        let first: Value = serde_json::from_str(response.body.lines().next().unwrap()).unwrap();
        let root = first.get("cid").unwrap_or(&first["Hash"]);
        let root = root.as_str().unwrap().to_owned();
        assert!(members.daemons[1].blocks().contains_key(&root), "{target}");
        roots.push(root);
    }
    members.peers[0].kill();

    for root in roots {
        let target = format!("/allocations/{root}");
        let pin = members.peers[1].rest("GET", &target).await;
        assert_eq!(pin.status, 200, "{root}");
    }
    let (_, listed, _) = ctl(&members.peers[1], &["ls"]);
    assert_eq!(listed.matches("report.pdf").count(), 3, "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_does_not_wait_for_the_download_of_a_full_member() {
    let members = start(2).await;
    let full = r#"{"Message":"write blocks/x.data: no space left on device","Type":"error"}"#;
    members.daemons[1].set_rules(vec![
        Rule::reply("block/put", "500 Internal Server Error", full),
        Rule::reply("dag/import", "500 Internal Server Error", full),
        // Kubo drops the blocks that it cannot store, and waits for them again.
        Rule::new("pin/add", vec![Part::Hang]),
    ]);

    for target in ["/add", "/add?local=true"] {
        let uploaded = upload(&members.peers[0], "rest", target, target.as_bytes());
        let response = tokio::time::timeout(Duration::from_secs(30), uploaded).await;
        assert!(response.unwrap().body.contains(WARNING), "{target}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_succeed_with_a_warning_while_the_second_peer_is_down() {
    let mut members = start(2).await;
    let file = members.peers[0].path("file");
    std::fs::write(&file, "content").unwrap();
    let add = ["add", file.to_str().unwrap()];
    let pinned = cid(0).to_string();
    let pin = ["pin", "add", "--no-status", &pinned];

    for args in [&add[..], &pin] {
        let (code, _, errors) = ctl(&members.peers[0], args);
        assert!(code == Some(0) && !errors.contains(WARNING), "{errors}");
    }

    members.peers[1].kill();
    let peer = &members.peers[0];
    for args in [&add[..], &pin] {
        let (code, _, errors) = ctl(peer, args);
        assert_eq!((code, errors.matches(WARNING).count()), (Some(0), 1));
    }

    let streamed = upload(peer, "proxy", "/api/v0/add", b"streamed").await;
    assert!(streamed.body.contains(WARNING), "{streamed:?}");
    let sharded = upload(peer, "rest", "/add?shard=true", b"sharded").await;
    assert!(sharded.body.contains(WARNING), "{sharded:?}");
    let buffered = upload(peer, "rest", "/add?stream-channels=false", b"buffered").await;
    assert!(
        buffered.head.to_lowercase().contains(HEADER),
        "{buffered:?}"
    );
    let target = format!("/api/v0/pin/add?arg={}&progress=true", cid(1));
    let with_progress = upload(peer, "proxy", &target, b"").await;
    assert!(with_progress.body.contains(WARNING), "{with_progress:?}");
    let unpinned = upload(peer, "proxy", &format!("/api/v0/pin/rm?arg={pinned}"), b"").await;
    assert!(
        unpinned.head.to_lowercase().contains(HEADER),
        "{unpinned:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_passes_over_a_peer_that_has_just_stopped() {
    // Whichever peers the allocator prefers, one of them is stopped in some round.
    for stopped in [1, 2] {
        let mut members = start(3).await;
        members.peers[stopped].kill();
        let stopped_id = members.peers[stopped].id();

        let is_passed_over = async || {
            let content = rand::random::<[u8; 16]>();
            let response = upload(&members.peers[0], "rest", "/add?replication=2", &content).await;
            !response.body.contains(&stopped_id) && !response.body.contains(WARNING)
        };

        // An upload may begin before the peer has noticed that the connection has ended.
        let killed_at = Instant::now();
        loop {
            let is_last_try = killed_at.elapsed() > NOTICE_TIME;
            if is_passed_over().await {
                break;
            }
            assert!(!is_last_try, "peer {stopped}");
        }
    }
}
