//! Tests a peer that follows an IPNS key. One test needs Kubo (`KUBO_BIN`).

use serde_json::{Value, json};
use test_support::kubo::{self, Kubo, Rpc};
use test_support::{Members, Peer, SECRET, eventually};

use crate::apis::publish::{assert_refused, run};
use crate::node::cluster::content;

const KEY: &str = "ipfs_connector.names.follow.docs";

/// Stores a file in the daemon without pinning it, and returns its CID.
async fn store(daemon: &Rpc, n_bytes: usize) -> String {
    let added = daemon.send("add", &[("pin", "false")], vec![content(n_bytes)]);
    added.await[0]["Hash"].as_str().unwrap().to_owned()
}

/// Points the daemon's own name at a CID, and returns the name's path.
async fn point_at(daemon: &Rpc, cid: &str) -> String {
    let args = [("arg", cid), ("allow-offline", "true"), ("offline", "true")];
    let published = daemon.call("name/publish", &args).await;
    format!("/ipns/{}", published["Name"].as_str().unwrap())
}

fn configure(peer: &Peer, pairs: &[&str]) {
    let output = peer.service(&[&["config", "set"], pairs].concat());
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(notes.contains("applies this within seconds"), "{notes}");
}

async fn wait_for_listing(peer: &Peer, text: &str) {
    let is_listed = async || run(peer, "names ls").contains(text);
    let listed = eventually(text, is_listed).await;
    listed.unwrap_or_else(|missing| panic!("{missing}\n{}", run(peer, "names ls")));
}

/// Follows the name of the peer's own daemon, through a good, an oversized and an empty version.
async fn follow_own_daemon(peer: &Peer, daemon: &Rpc) {
    let first = store(daemon, 300_000).await;
    let source = point_at(daemon, &first).await;
    let interval = "ipfs_connector.names.follow_interval";
    let limit = "ipfs_connector.names.follow_max_sizes.docs";
    configure(peer, &[KEY, &source, interval, "1s", limit, "1MB"]);
    wait_for_listing(peer, &format!("docs | Version 1 | {first}")).await;
    wait_for_listing(peer, "| up to date").await;
    assert_refused(peer, "names rm docs", "this peer follows");

    // This root states 48 bytes, and links to 3 MB.
    let large = store(daemon, 3_000_000).await;
    let root = json!({
        "Data": { "/": { "bytes": "CAE" } },
        "Links": [{ "Hash": { "/": large }, "Name": "large", "Tsize": 1 }],
    });
    let args = [("store-codec", "dag-pb")];
    let put = daemon.send("dag/put", &args, vec![root.to_string().into()]);
    let liar: Value = put.await[0]["Cid"]["/"].take();
    point_at(daemon, liar.as_str().unwrap()).await;
    wait_for_listing(
        peer,
        "refused: the source is larger than the limit of 1.0 MB",
    )
    .await;

    point_at(daemon, &store(daemon, 0).await).await;
    wait_for_listing(peer, "refused: the source is empty").await;

    let second = store(daemon, 400_000).await;
    point_at(daemon, &second).await;
    wait_for_listing(peer, &format!("docs | Version 2 | {second}")).await;
    assert!(run(peer, &format!("publish copy {source}")).contains(&second));

    configure(peer, &[KEY, ""]);
    let has_stopped = async || !run(peer, "names ls").contains("Follows");
    eventually("following stops", has_stopped).await.unwrap();
    run(peer, "names rm docs");
}

async fn start(connector: &str, settings: &Value) -> Members {
    let mut members = Members::init(1, |_, daemon| {
        Peer::init_member(daemon, SECRET, |config| {
            config["ipfs_connector"] = json!({ connector: settings });
        })
    })
    .await;
    members.start_and_wait_for_metrics(&[0]).await;
    members
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_node_follows_a_key_without_a_restart() {
    let settings = json!({
        "swarm_listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
        "gateway_listen_multiaddress": [],
        "bootstrap": [],
        "mdns": false,
    });
    let members = start("embedded", &settings).await;

    let peer = &members.peers[0];
    follow_own_daemon(peer, &Rpc::with_client(peer.client("node-socket"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kubo_follows_a_key_without_a_restart() {
    let Some(program) = kubo::program() else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |config| {
        config["Routing"]["Type"] = json!("dht");
    })
    .await;
    let settings = json!({ "node_multiaddress": kubo.rpc.addr() });
    let members = start("ipfshttp", &settings).await;

    follow_own_daemon(&members.peers[0], &kubo.rpc).await;
}
