//! Tests the IPFS proxy of clusters whose members run embedded nodes, so that the tests can check
//! where the blocks are.

mod clients;
mod default_mode;
mod kubo_mode;
mod mfs;
mod pinning_service;
mod second_machine;

use serde_json::{Value, json};
use test_support::{Members, Peer, Reply, SECRET, eventually, tolerate_stalls, with_file};

/// A CID whose content no daemon has.
const UNAVAILABLE: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// Gives a peer an embedded node that finds no other node by itself.
pub(crate) fn use_embedded_node(config: &mut Value) {
    config["ipfs_connector"]["embedded"] = json!({ "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"], "bootstrap": [], "mdns": false });
}

/// Starts three members with one replica per pin. Their nodes are not connected to each other.
/// Member 0 has the proxy `mode`, and keeps its fake daemon if `has_fake_daemon` is set.
pub(crate) async fn start(mode: &str, has_fake_daemon: bool) -> Members {
    let mut members = Members::init(3, |at, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            if at > 0 || !has_fake_daemon {
                use_embedded_node(config);
            }
            tolerate_stalls(config);
            config["cluster"]["peername"] = format!("peer{at}").into();
            config["cluster"]["replication_factor_min"] = 1.into();
            config["cluster"]["replication_factor_max"] = 1.into();
            config["ipfs_connector"]["ipfshttp"]["connect_swarms_delay"] = "1h".into();
            config["api"]["ipfsproxy"]["mode"] = mode.into();
        })
    })
    .await;
    for peer in &members.peers {
        let socket = format!("/unix{}", peer.path("pinsvc").display());
        peer.reconfigure(|config| {
            config["api"]["pinsvcapi"] = serde_json::json!({ "http_listen_multiaddress": socket });
        });
    }
    members.exchange_addresses();
    members.start_and_wait_for_metrics(&[0, 1, 2]).await;
    members.wait_until_connected().await;
    members
}

/// Runs a Kubo command on a socket of a peer, with an uploaded file if one is given.
pub(crate) async fn command(
    peer: &Peer,
    socket: &str,
    command: &str,
    file: Option<&[u8]>,
) -> Reply {
    let request = peer
        .client(socket)
        .post(format!("http://peer/api/v0/{command}"));
    let response = match file {
        Some(file) => with_file(request, file).send().await.unwrap(),
        None => request.send().await.unwrap(),
    };
    Reply {
        status: response.status().as_u16(),
        body: response.bytes().await.unwrap(),
    }
}

/// Runs a command through a peer's proxy, and returns the last document of its output.
async fn succeed(peer: &Peer, line: &str, file: Option<&[u8]>) -> Value {
    let reply = command(peer, "proxy", line, file).await;
    assert_eq!(
        reply.status,
        200,
        "{line}: {}\n{}",
        reply.text(),
        peer.log()
    );
    reply.documents().pop().unwrap_or_default()
}

/// Runs a command through a peer's proxy, and returns its error message.
async fn fail(peer: &Peer, line: &str) -> String {
    let reply = command(peer, "proxy", line, None).await;
    assert_ne!(reply.status, 200, "{line}: {}", reply.text());
    reply.documents()[0]["Message"].as_str().unwrap().to_owned()
}

/// Adds a file through a peer's proxy, and returns its CID.
pub(crate) async fn add(peer: &Peer, query: &str, file: &[u8]) -> String {
    succeed(peer, &format!("add?{query}"), Some(file)).await["Hash"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Adds a file through member 0 that is allocated to member 1.
async fn add_elsewhere(members: &Members, query: &str, file: &[u8]) -> String {
    let cid = add(
        &members.peers[0],
        &format!("user-allocations={}&{query}", members.peers[1].id()),
        file,
    )
    .await;
    wait_for_replica(members, 1, &cid).await;
    cid
}

async fn wait_for_replica(members: &Members, at: usize, cid: &str) {
    let is_pinned = async || {
        members.peers[at].pins().await.contains_key(cid)
            && command(
                &members.peers[at],
                "node-socket",
                &format!("pin/ls?arg={cid}&type=recursive"),
                None,
            )
            .await
            .status
                == 200
    };
    eventually("the member has pinned the CID", is_pinned)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", members.logs()));
}

/// Returns whether a peer's node has a block.
async fn has_block(peer: &Peer, cid: &str) -> bool {
    command(
        peer,
        "node-socket",
        &format!("block/stat?arg={cid}&offline=true"),
        None,
    )
    .await
    .status
        == 200
}

/// Returns the pin of a CID as the REST API shows it.
pub(crate) async fn pin_of(peer: &Peer, cid: &str) -> Value {
    peer.rest("GET", &format!("/allocations/{cid}"))
        .await
        .documents()
        .remove(0)
}
