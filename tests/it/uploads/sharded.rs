//! Tests sharded adds through a peer process: which pins are created, and which remain after an
//! unpin.

use std::collections::BTreeMap;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::Value;
use test_support::{Peer, eventually};

/// Adds a file of `len` bytes with sharding and returns the output events.
pub(crate) async fn add(peer: &Peer, query: &str, name: &str, len: usize) -> Vec<Value> {
    let content = (0..len / 4)
        .map(|n| format!("{:03x}\n", n % 4096))
        .collect::<String>();
    let body = format!(
        "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\
         Content-Type: application/octet-stream\r\n\r\n{content}\r\n--b--\r\n"
    );
    let reply = peer
        .client("rest")
        .post(format!(
            "http://peer/add?shard=true&chunker=size-1000&{query}"
        ))
        .header("Content-Type", "multipart/form-data; boundary=b")
        .body(body)
        .send()
        .await
        .unwrap();
    assert_eq!(reply.status().as_u16(), 200);
    let text = reply.text().await.unwrap();
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Returns the CID of the event with the given name.
fn cid(events: &[Value], name: &str) -> String {
    let event = events.iter().find(|event| event["name"] == name);
    event.unwrap_or_else(|| panic!("no {name} in {events:?}"))["cid"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Returns the type of every pin in the pinset, by CID.
pub(crate) async fn types(peer: &Peer) -> BTreeMap<String, String> {
    let reply = peer.rest("GET", "/allocations?filter=all").await;
    let text = |pin: &Value, key: &str| pin[key].as_str().unwrap().to_owned();
    reply
        .documents()
        .iter()
        .map(|pin| (text(pin, "cid"), text(pin, "type")))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn unpinning_a_sharded_root_removes_its_shards_its_cluster_dag_and_its_meta_pin() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let events = add(&peer, "shard-size=6000&name=sh", "big", 12_000).await;
    let root = cid(&events, "big");
    let first = cid(&events, "shard-0");
    let dag = cid(&events, "sh-clusterDAG");
    let pins = types(&peer).await;
    assert_eq!(pins[&root], "meta-pin");
    assert_eq!(pins[&dag], "clusterdag-pin");
    assert_eq!(pins[&first], "shard-pin");
    let found = eventually("all parts are pinned", async || {
        daemon.pins().len() == pins.len() - 1
    })
    .await;
    assert!(
        found.is_ok(),
        "{:?}\n{pins:?}\n{}",
        daemon.pins(),
        peer.log()
    );
    assert_eq!(
        (daemon.pins().get(&dag), daemon.pins().get(&first)),
        (Some(&"direct"), Some(&"recursive"))
    );
    let status = peer.rest("GET", &format!("/pins/{root}")).await;
    assert!(
        status.text().contains(r#""status":"sharded""#),
        "{}",
        status.text()
    );
    for part in [&first, &dag] {
        assert_eq!(
            peer.rest("DELETE", &format!("/pins/{part}")).await.status,
            500
        );
    }
    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{root}")).await.status,
        200
    );
    assert!(types(&peer).await.is_empty());
    eventually("the daemon unpins", async || daemon.pins().is_empty())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn shards_of_two_roots_stay_until_both_are_unpinned() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    // The two files have a common prefix, so they share their first shard.
    let long = add(&peer, "shard-size=4000&name=long", "f", 12_000).await;
    let short = add(&peer, "shard-size=4000&name=short", "f", 8_000).await;
    let shared = cid(&long, "shard-0");
    assert_eq!(shared, cid(&short, "shard-0"));
    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{}", cid(&long, "f")))
            .await
            .status,
        200
    );
    let left = types(&peer).await;
    assert_eq!(left[&shared], "shard-pin");
    let expected: Vec<String> = short
        .iter()
        .map(|event| event["cid"].as_str().unwrap().into())
        .collect();
    assert!(
        expected.iter().all(|cid| left.contains_key(cid)),
        "{left:?}"
    );
    assert_eq!(left.len(), expected.len());
    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{}", cid(&short, "f")))
            .await
            .status,
        200
    );
    assert!(types(&peer).await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn re_adding_with_another_shard_size_removes_the_old_shards() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    add(&peer, "shard-size=4000&name=x", "f", 12_000).await;
    let again = add(&peer, "shard-size=7000&name=x", "f", 12_000).await;
    let left = types(&peer).await;
    let mut expected: Vec<String> = again
        .iter()
        .map(|event| event["cid"].as_str().unwrap().into())
        .collect();
    expected.sort();
    assert_eq!(left.keys().cloned().collect::<Vec<_>>(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_sharded_upload_leaves_nothing_pinned() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let (parts, body) = tokio::sync::mpsc::channel::<Result<Vec<u8>, std::io::Error>>(1);
    let body = futures::stream::unfold(body, |mut body| async { Some((body.recv().await?, body)) });
    let head = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";
    let request = peer
        .client("rest")
        .post("http://peer/add?shard=true&shard-size=4000&chunker=size-1000")
        .header("Content-Type", "multipart/form-data; boundary=b")
        .body(reqwest::Body::wrap_stream(body));
    let feed = async {
        parts.send(Ok(head.as_bytes().to_vec())).await.unwrap();
        for n in 0..12u8 {
            parts.send(Ok(vec![n; 1000])).await.unwrap();
        }
    };
    let (reply, ()) = tokio::join!(request.send(), feed);
    let reply = reply.unwrap();
    assert_eq!(reply.status().as_u16(), 200);
    assert!(!types(&peer).await.is_empty(), "a shard is pinned");
    drop(reply);
    eventually("nothing is pinned", async || {
        types(&peer).await.is_empty() && daemon.pins().is_empty()
    })
    .await
    .unwrap();
    drop(parts);
}

#[tokio::test(flavor = "multi_thread")]
async fn unpin_keeps_the_shards_of_a_running_upload_and_a_restore_brings_back_all_parts() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["embedded"] =
            serde_json::json!({ "swarm_listen_multiaddress": [], "bootstrap": [], "mdns": false });
    });
    peer.start().await;
    let root = cid(&add(&peer, "shard-size=4000", "f", 12_000).await, "f");
    let before = types(&peer).await;
    let (parts, body) = tokio::sync::mpsc::channel::<Result<String, std::io::Error>>(4);
    let body = futures::stream::unfold(body, |mut body| async { Some((body.recv().await?, body)) });
    let content = (0..3000).map(|n| format!("{n:03x}\n")).collect::<String>();
    let head = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";
    parts
        .send(Ok(format!("{head}{}", &content[..11_000])))
        .await
        .unwrap();
    let request = peer
        .client("rest")
        .post("http://peer/add?shard=true&shard-size=4000&chunker=size-1000");
    let request = request.header("Content-Type", "multipart/form-data; boundary=b");
    let reply = request
        .body(reqwest::Body::wrap_stream(body))
        .send()
        .await
        .unwrap();

    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{root}")).await.status,
        200
    );
    assert!(types(&peer).await.values().any(|kind| kind == "shard-pin"));
    parts
        .send(Ok(format!("{}\r\n--b--\r\n", &content[11_000..])))
        .await
        .unwrap();
    drop(parts);
    assert!(reply.text().await.unwrap().contains(&root));
    assert_eq!(types(&peer).await, before);
    assert!(
        !peer
            .rest("GET", "/allocations?filter=all")
            .await
            .text()
            .contains("pinned-for")
    );

    assert_eq!(
        peer.rest("DELETE", &format!("/pins/{root}")).await.status,
        200
    );
    assert!(types(&peer).await.is_empty());
    let restored = peer.rest("POST", &format!("/removed/{root}/restore")).await;
    assert_eq!(
        restored.documents()[0]["content"],
        "present",
        "{}",
        restored.text()
    );
    assert_eq!(types(&peer).await, before);
}
