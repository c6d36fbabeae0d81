//! Tests a cluster in which every member uses its embedded node, so that content moves between
//! members by Bitswap.

use serde_json::{Value, json};
use test_support::{Members, Peer, SECRET, eventually, tolerate_stalls, with_file};

const N_MEMBERS: usize = 3;

/// Starts members whose embedded nodes use neither mDNS nor bootstrap nodes.
async fn start() -> Members {
    start_with(|_, _| ()).await
}

/// Like [`start`], but `change` edits each member's configuration, given the member's index.
pub(crate) async fn start_with(change: impl Fn(usize, &mut Value)) -> Members {
    let mut members = Members::init(N_MEMBERS, |at, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"]["embedded"] = json!({
                "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
                "bootstrap": [],
                "mdns": false,
            });
            tolerate_stalls(config);
            change(at, config);
        })
    })
    .await;
    members.exchange_addresses();
    members.start().await;
    // Connect the embedded IPFS nodes explicitly, because cluster members do not tell each other
    // the loopback addresses of their nodes.
    for at in 1..N_MEMBERS {
        for known in 0..at {
            connect_node(&members, at, known).await;
        }
    }
    members.wait_until_connected().await;
    members
}

/// Calls the RPC API of a member's node and returns the status code and body.
pub(crate) async fn call_node(members: &Members, at: usize, path: &str) -> (u16, Vec<u8>) {
    let request = members.peers[at]
        .client("node-socket")
        .post(format!("http://node/api/v0/{path}"));
    let reply = request.send().await.unwrap();
    (
        reply.status().as_u16(),
        reply.bytes().await.unwrap().to_vec(),
    )
}

/// Returns the status of a pin on every member.
pub(crate) async fn statuses(members: &Members, cid: &str) -> Vec<String> {
    let status = members.peers[0]
        .rest("GET", &format!("/pins/{cid}"))
        .await
        .documents()
        .remove(0);
    let statuses = status["peer_map"].as_object().unwrap().values();
    statuses
        .map(|state| state["status"].as_str().unwrap().to_owned())
        .collect()
}

/// Connects the node of member `at` to the node of member `other`.
pub(crate) async fn connect_node(members: &Members, at: usize, other: usize) {
    let (_, id) = call_node(members, other, "id").await;
    let id: Value = serde_json::from_slice(&id).unwrap();
    let mut addrs = id["Addresses"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str);
    let addr = addrs
        .find(|addr| !addr.contains("/ws/") && !addr.contains("/http"))
        .unwrap();
    let (status, response) = call_node(members, at, &format!("swarm/connect?arg={addr}")).await;
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&response));
}

/// Returns `n_bytes` of pseudo-random content.
pub(crate) fn content(n_bytes: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_u32;
    let next = |_| {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        state as u8
    };
    (0..n_bytes).map(next).collect()
}

pub(crate) async fn add(peer: &Peer, query: &str, bytes: &[u8]) -> String {
    let request = with_file(
        peer.client("rest").post(format!("http://peer/add?{query}")),
        bytes,
    );
    let request = request.header("Prefer", "reasons");
    let text = request.send().await.unwrap().text().await.unwrap();
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    last["cid"]
        .as_str()
        .unwrap_or_else(|| panic!("{text}"))
        .to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn content_replicates_by_bitswap_and_is_removed_everywhere() {
    let members = start().await;
    let bytes = content(3 << 20);
    // With `local=true`, the upload's blocks are stored only on the first node.
    let cid = add(&members.peers[0], "local=true", &bytes).await;
    let is_pinned = async || statuses(&members, &cid).await == ["pinned"; N_MEMBERS];
    eventually("every member pins it", is_pinned)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
    for at in 0..N_MEMBERS {
        // With `offline=true`, the node cannot fetch the content from another node.
        let (status, content) =
            call_node(&members, at, &format!("cat?arg={cid}&offline=true")).await;
        assert!(status == 200 && content == bytes, "member {at}: {status}");
    }
    assert_eq!(
        members.peers[1]
            .rest("DELETE", &format!("/pins/{cid}"))
            .await
            .status,
        200
    );
    let is_unpinned = async || {
        let mut unpinned = true;
        for at in 0..N_MEMBERS {
            unpinned &= call_node(&members, at, &format!("pin/ls?arg={cid}"))
                .await
                .0
                == 500;
        }
        unpinned
    };
    eventually("no node pins it", is_unpinned).await.unwrap();
    let collected = members.peers[2].rest("POST", "/ipfs/gc").await;
    assert_eq!(collected.status, 200, "{}", collected.text());
    for at in 0..N_MEMBERS {
        let (status, _) =
            call_node(&members, at, &format!("block/stat?arg={cid}&offline=true")).await;
        assert_eq!(status, 500, "member {at} has collected it");
    }
    assert!(
        members
            .daemons
            .iter()
            .all(|daemon| daemon.requests().is_empty())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_member_fetches_missed_content_after_restart() {
    let mut members = start().await;
    members.peers[2].kill();
    let bytes = content(700_000);
    let cid = add(&members.peers[0], "", &bytes).await;
    members.peers[2].start().await;
    connect_node(&members, 2, 0).await;
    let has_it = async || {
        let (status, content) =
            call_node(&members, 2, &format!("cat?arg={cid}&offline=true")).await;
        status == 200 && content == bytes
    };
    eventually(
        "the member has the content that was added while it was offline",
        has_it,
    )
    .await
    .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
}

#[tokio::test(flavor = "multi_thread")]
async fn sharded_file_may_be_larger_than_every_node() {
    let members = start_with(|_, config| {
        config["ipfs_connector"]["embedded"]["storage_max_bytes"] = json!(5 << 20);
    })
    .await;
    let peer = &members.peers[0];
    let bytes = content(8 << 20);
    add(peer, "shard=true&shard-size=800000&replication=1", &bytes).await;
    let root = peer
        .rest("GET", "/allocations?filter=meta-pin")
        .await
        .documents()
        .remove(0);
    let cid = root["cid"].as_str().unwrap();
    let is_stored = async || {
        let counts = peer
            .rest("GET", &format!("/replicas?cids={cid}&verify=true"))
            .await
            .documents();
        counts[0][0]["confirmed"] == 1
    };
    eventually("every shard is stored", is_stored)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
    let (status, content) = call_node(&members, 1, &format!("cat?arg={cid}")).await;
    assert!(
        status == 200 && content == bytes,
        "{status}, {} bytes",
        content.len()
    );
}
