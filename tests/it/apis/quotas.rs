//! Tests that a guest's quota holds on every API, with embedded nodes.

use std::fs;

use cluster_compat::types::Cid;
use futures::future::join_all;
use multihash_codetable::{Code, MultihashDigest as _};
use prost::encoding::{bytes, uint64};
use serde_json::{Value, json};
use test_support::{Members, Peer, eventually, with_file};

use super::publish::{assert_refused, run};
use crate::node::cluster::{call_node, start_with};

const MB: usize = 1_000_000;

/// Starts three members that keep two replicas, and waits until all know the guest `eva`.
async fn start(quota: &str) -> (Members, String) {
    let members = start_with(|_, config| {
        config["cluster"]["replication_factor_min"] = json!(2);
        config["cluster"]["replication_factor_max"] = json!(2);

        let rest = config["api"]["restapi"]["http_listen_multiaddress"].as_str();
        let socket = format!("{}pinsvc", rest.unwrap().strip_suffix("rest").unwrap());
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": socket });
    })
    .await;
    for at in 0..3 {
        members.wait_for_metrics(at, &[0, 1, 2]).await;
    }

    let command = format!("token create eva --scope own --quota {quota}");
    let token = run(&members.peers[0], &command);
    for peer in &members.peers {
        let is_known = async || usage(peer, &token).await["quota_bytes"].is_u64();
        eventually("the peer knows eva", is_known).await.unwrap();
    }
    (members, token)
}

pub(super) fn random_bytes(n_bytes: usize) -> Vec<u8> {
    let mut content = vec![0; n_bytes];
    rand::fill(&mut content[..]);
    content
}

/// Returns the status and the body of a response.
async fn send(request: reqwest::RequestBuilder, token: &str) -> (u16, String) {
    let response = request.bearer_auth(token).send().await.unwrap();
    (response.status().as_u16(), response.text().await.unwrap())
}

async fn upload(peer: &Peer, token: &str, query: &str, content: &[u8]) -> (u16, String) {
    let url = format!("http://peer/add?stream-channels=false&{query}");
    send(with_file(peer.client("rest").post(url), content), token).await
}

async fn usage(peer: &Peer, token: &str) -> Value {
    let (_, text) = send(peer.client("rest").get("http://peer/space"), token).await;
    serde_json::from_str::<Value>(&text).unwrap()["guests"][0].take()
}

async fn n_used_bytes(peer: &Peer, token: &str) -> usize {
    let n_bytes = usage(peer, token).await["used_bytes"].as_u64().unwrap();
    usize::try_from(n_bytes).unwrap()
}

async fn repository_bytes(members: &Members, at: usize) -> usize {
    let (_, stat) = call_node(members, at, "repo/stat").await;
    let stat: Value = serde_json::from_slice(&stat).unwrap();
    usize::try_from(stat["RepoSize"].as_u64().unwrap()).unwrap()
}

/// Stores a block in a member's node without pinning it.
async fn put_block(peer: &Peer, codec: &str, block: &[u8]) -> Cid {
    let url = format!("http://node/api/v0/block/put?cid-codec={codec}");
    let request = with_file(peer.client("node-socket").post(url), block);
    let text = request.send().await.unwrap().text().await.unwrap();
    let stored: Value = serde_json::from_str(&text).unwrap();
    stored["Key"].as_str().unwrap().parse().unwrap()
}

/// Encodes a UnixFS file that states one byte for each of its leaves.
fn lying_root(leaves: &[Cid]) -> Vec<u8> {
    let mut node = Vec::new();
    for leaf in leaves {
        let mut link = Vec::new();
        bytes::encode(1, &leaf.to_bytes(), &mut link);
        bytes::encode(2, &Vec::new(), &mut link);
        uint64::encode(3, &1, &mut link);
        bytes::encode(2, &link, &mut node);
    }

    let mut file = Vec::new();
    uint64::encode(1, &2, &mut file);
    uint64::encode(3, &(leaves.len() as u64), &mut file);
    for _ in leaves {
        uint64::encode(4, &1, &mut file);
    }
    bytes::encode(1, &file, &mut node);
    node
}

/// Stores a DAG of this many megabytes, which states a few bytes, in a member's node.
async fn put_lying_dag(peer: &Peer, n_leaves: usize) -> Cid {
    let mut leaves = Vec::new();
    for _ in 0..n_leaves {
        leaves.push(put_block(peer, "raw", &random_bytes(MB)).await);
    }
    put_block(peer, "dag-pb", &lying_root(&leaves)).await
}

/// Returns the status of a request of the pinning service, once it is final.
async fn final_status(peer: &Peer, token: &str, cid: Cid) -> Value {
    let read = async || {
        let request = peer.client("pinsvc").get(format!("http://peer/pins/{cid}"));
        serde_json::from_str::<Value>(&send(request, token).await.1).unwrap()
    };

    let last = std::cell::RefCell::new(Value::Null);
    let is_final = async || {
        last.replace(read().await);
        matches!(last.borrow()["status"].as_str(), Some("pinned" | "failed"))
    };
    eventually("the pin has ended", is_final).await.unwrap();
    last.take()
}

async fn request_pin(peer: &Peer, token: &str, target: &str, cid: Cid) -> (u16, String) {
    let request = peer.client("pinsvc").post(format!("http://peer{target}"));
    let body = json!({ "cid": cid.to_string() }).to_string();
    send(request.body(body), token).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sixteen_concurrent_uploads_never_exceed_the_quota() {
    let (members, token) = start("5MB").await;
    let peer = &members.peers[0];

    let contents: Vec<_> = (0..16).map(|_| random_bytes(MB)).collect();
    let uploads = contents.iter().map(|it| upload(peer, &token, "", it));
    let responses = join_all(uploads).await;
    let n_stored = responses.iter().filter(|it| it.0 == 200).count();
    assert!((1..=4).contains(&n_stored), "{responses:?}");
    for (status, text) in responses.iter().filter(|it| it.0 != 200) {
        assert_eq!(*status, 409, "{text}");
        assert!(text.contains("eva uses") && text.contains("of 5.0 MB"));
    }
    assert_eq!(members.pins(0).await.len(), n_stored);

    // The refused uploads have given their room back.
    for _ in n_stored..4 {
        assert_eq!(upload(peer, &token, "", &random_bytes(MB)).await.0, 200);
    }
    let other = &members.peers[1];
    let knows_usage = async || n_used_bytes(other, &token).await / MB == 4;
    eventually("the usage arrives", knows_usage).await.unwrap();
    assert_eq!(upload(other, &token, "", &random_bytes(MB)).await.0, 409);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_upload_is_counted_until_the_quota_is_lifted() {
    let (members, token) = start("2MB").await;
    let peer = &members.peers[0];
    let content = random_bytes(3 * MB);

    for query in ["", "no-pin=true", "shard=true&shard-size=600000"] {
        let (status, text) = upload(peer, &token, query, &content).await;
        assert_eq!(status, 409, "{query}: {text}");
    }
    let (status, text) = upload(peer, &token, "replication=3", b"small").await;
    assert_eq!(status, 403, "{text}");

    let root = put_lying_dag(peer, 3).await;
    let (_, car) = call_node(&members, 0, &format!("dag/export?arg={root}")).await;
    assert_eq!(upload(peer, &token, "format=car", &car).await.0, 409);

    let has_no_pins = async || members.pins(0).await.is_empty();
    eventually("nothing is left", has_no_pins).await.unwrap();
    assert_eq!(n_used_bytes(peer, &token).await, 0);

    // The other destinations may keep blocks for ten minutes, in case their pin is on its way.
    let is_emptied = async || {
        peer.rest("POST", "/ipfs/gc").await;
        repository_bytes(&members, 0).await < MB / 10
    };
    eventually("only garbage is left", is_emptied)
        .await
        .unwrap();

    run(peer, "token quota eva 7MB");
    assert_eq!(upload(peer, &token, "format=car", &car).await.0, 200);
    assert_eq!(n_used_bytes(peer, &token).await / MB, 3);
    let sharded = "shard=true&shard-size=600000";
    assert_eq!(upload(peer, &token, sharded, &content).await.0, 200);
    assert_eq!(n_used_bytes(peer, &token).await / MB, 6);

    let more = random_bytes(2 * MB);
    assert_eq!(upload(peer, &token, "", &more).await.0, 409);
    run(peer, "token quota eva none");
    assert_eq!(upload(peer, &token, "", &more).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn dag_that_lies_about_its_size_is_stopped_near_the_quota() {
    let (members, token) = start("5MB").await;
    let peer = &members.peers[0];
    let root = put_lying_dag(&members.peers[2], 40).await;

    let (status, text) = request_pin(peer, &token, "/pins", root).await;
    assert!(status < 300, "{text}");
    let request = final_status(peer, &token, root).await;
    assert_eq!(request["status"], "failed");
    assert!(request.to_string().contains(" kB of 5.0 MB"), "{request}");

    for at in 0..2 {
        assert!(repository_bytes(&members, at).await < 15 * MB);
    }
    assert_eq!(members.pins(0).await, [] as [Value; 0]);
    assert_eq!(n_used_bytes(peer, &token).await, 0);

    run(peer, &format!("--token {token} pin rm {root}"));
    assert_eq!(run(peer, &format!("--token {token} pin ls")), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn pin_by_cid_counts_with_its_true_size_and_can_be_replaced_at_the_quota() {
    let (members, token) = start("4MB").await;
    let peer = &members.peers[0];
    let old = put_lying_dag(&members.peers[2], 3).await;
    let new = put_lying_dag(&members.peers[2], 3).await;

    request_pin(peer, &token, "/pins", old).await;
    assert_eq!(final_status(peer, &token, old).await["status"], "pinned");
    assert_eq!(n_used_bytes(peer, &token).await / MB, 3);

    request_pin(peer, &token, &format!("/pins/{old}"), new).await;
    assert_eq!(final_status(peer, &token, new).await["status"], "pinned");
    let has_one_pin = async || members.pins(0).await.len() == 1;
    eventually("the old pin ends", has_one_pin).await.unwrap();

    run(peer, "token quota eva 1MB");
    let unknown = Cid::new_v1(0x55, Code::Sha2_256.digest(b"unknown"));
    let (status, text) = request_pin(peer, &token, "/pins", unknown).await;
    assert_eq!(status, 409, "{text}");
    assert!(text.contains("INSUFFICIENT_FUNDS"), "{text}");
    run(peer, &format!("--token {token} pin rm {new}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_restores_her_own_removals_within_her_quota() {
    let (members, token) = start("3MB").await;
    let peer = &members.peers[0];
    let as_eva = |command: &str| format!("--token {token} {command}");
    for name in ["first", "second", "operators"] {
        fs::write(peer.path(name), random_bytes(2 * MB)).unwrap();
    }

    run(peer, "add --wait operators");
    run(peer, "rm operators");
    run(peer, &as_eva("add --wait first"));
    run(peer, &as_eva("rm first"));
    let removed = run(peer, &as_eva("pin removed"));
    assert_eq!(removed.lines().count(), 1, "{removed}");

    let second = run(peer, &as_eva("add -Q --wait second"));
    assert_refused(peer, &as_eva("pin restore first"), "of 3.0 MB");

    run(peer, &format!("pin rm --everyone {second}"));
    let undo_takedown = as_eva(&format!("pin restore {second}"));
    assert_refused(peer, &undo_takedown, "does not remember");
    run(peer, &as_eva("pin restore first"));
    assert_eq!(n_used_bytes(peer, &token).await / MB, 2);

    let own_line = run(peer, &as_eva("du"));
    assert!(own_line.starts_with("guest eva | Uses: "), "{own_line}");
    assert_eq!(own_line.lines().count(), 1, "{own_line}");
}
