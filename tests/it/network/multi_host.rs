//! Tests clusters whose peers run on separate simulated machines: changing addresses, names, NAT,
//! latency and the public IPFS network.
//!
//! This file has the helpers that the tests share.

mod addresses;
mod costs;
mod internet;
mod joining;
mod latency;
mod nat;
#[cfg(target_os = "linux")]
mod neighbours;
mod provider_records;
mod public_bitswap;
mod public_dht;
mod reachability;
mod side_by_side;

use std::time::Duration;

use cluster_compat::testing::wait::LIMIT;
use serde_json::Value;
use test_support::hosts::{Host, Lab};
use test_support::{Peer, with_file};

/// Timeout of a polled request. A request that waits for a dead connection is abandoned and sent
/// again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Pause between two checks of a condition. It is long, because a check may make every peer call
/// all others.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Creates a lab with one bridge, which is named `lan`.
fn lab_with_lan() -> Option<Lab> {
    Lab::new().inspect(|lab| lab.bridge("lan"))
}

/// Creates the host 10.1.0.`n` on the bridge `lan`.
fn lan_host(lab: &Lab, n: usize) -> Host {
    lab.host("lan", &format!("10.1.0.{n}/24"))
}

/// Returns the address of a peer that listens on the default port of `ip`.
fn address_at(ip: &str, peer: &Peer) -> String {
    format!("/ip4/{ip}/tcp/9096/p2p/{}", peer.id())
}

/// Starts the first peer, and then the others with `--bootstrap address`.
async fn start_cluster(peers: &mut [Peer], address: &str) {
    peers[0].start().await;
    for peer in &mut peers[1..] {
        peer.start_with(&["--bootstrap", address]).await;
    }
}

/// Awaits `work`. If it takes longer than `limit`, panics with the logs of the peers.
async fn finish_within(
    limit: Duration,
    what: &str,
    peers: &[Peer],
    work: impl Future<Output = ()>,
) {
    if tokio::time::timeout(limit, work).await.is_err() {
        let logs: Vec<String> = peers
            .iter()
            .map(|peer| format!("--- log of a peer\n{}", peer.log()))
            .collect();
        panic!("not within {limit:?}: {what}\n{}", logs.join("\n"));
    }
}

/// Polls a condition until it is true, without a timeout.
async fn poll_until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Polls a condition until it is true. After [`LIMIT`], panics with the logs of the peers.
async fn wait_until(what: &str, peers: &[Peer], holds: impl AsyncFnMut() -> bool) {
    finish_within(LIMIT, what, peers, poll_until(holds)).await;
}

/// Returns the body of a successful response, or `None` if the request fails or times out.
async fn try_send(request: reqwest::RequestBuilder) -> Option<String> {
    request
        .timeout(REQUEST_TIMEOUT)
        .send()
        .await
        .ok()?
        .error_for_status()
        .ok()?
        .text()
        .await
        .ok()
}

/// Sends a GET request to the REST API with [`try_send`].
async fn try_get(peer: &Peer, target: &str) -> Option<String> {
    try_send(peer.client("rest").get(format!("http://peer{target}"))).await
}

/// Counts the members that responded, in the JSON output of `peers ls`.
fn count_reached(listing: &str) -> usize {
    let rows = serde_json::Deserializer::from_str(listing).into_iter::<Value>();
    rows.map_while(Result::ok)
        .filter(|row| row["error"] == "")
        .count()
}

/// Returns whether every peer can call every other peer.
async fn is_connected(peers: &[Peer]) -> bool {
    for peer in peers {
        if count_reached(&try_get(peer, "/peers").await.unwrap_or_default()) != peers.len() {
            return false;
        }
    }
    true
}

async fn wait_until_connected(peers: &[Peer]) {
    wait_until("every peer reaches all others", peers, async || {
        is_connected(peers).await
    })
    .await;
}

/// Waits until `peers[0]` has the metrics that it needs to allocate a pin to any of the peers.
async fn wait_for_metrics(peers: &[Peer]) {
    for name in ["ping", "freespace", "tag:group"] {
        let has_all = async || {
            let metrics = try_get(&peers[0], &format!("/monitor/metrics/{name}"))
                .await
                .unwrap_or_default();
            peers.iter().all(|peer| metrics.contains(&peer.id()))
        };
        wait_until(
            "the first peer has the metrics of all peers",
            peers,
            has_all,
        )
        .await;
    }
}

/// Returns the query that allocates a pin to `peer` alone.
fn only_on(peer: &Peer) -> String {
    format!(
        "replication-min=1&replication-max=1&user-allocations={}",
        peer.id()
    )
}

/// Uploads a file and returns its CID.
async fn add(peer: &Peer, query: &str, content: &[u8]) -> String {
    let request = with_file(
        peer.client("rest").post(format!("http://peer/add?{query}")),
        content,
    );
    let text = request
        .timeout(LIMIT)
        .send()
        .await
        .unwrap()
        .text()
        .await
        .unwrap();
    let last: Value = serde_json::from_str(text.lines().last().unwrap_or("null")).unwrap();
    last["cid"]
        .as_str()
        .unwrap_or_else(|| panic!("{text}\n{}", peer.log()))
        .to_owned()
}

/// Reads a file through the peer's embedded node, which fetches it from other nodes if necessary.
async fn try_cat(peer: &Peer, cid: &str) -> Option<String> {
    try_send(
        peer.client("node-socket")
            .post(format!("http://node/api/v0/cat?arg={cid}")),
    )
    .await
}
