//! Tests the RPC commands with which the IPFS WebUI, Desktop and Companion manage the embedded
//! node.

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};
use test_support::kubo::Rpc;
use test_support::{Peer, eventually};

use crate::drivers::local_node::{LocalNode, within};

const STRANGER: &str = "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";

fn arguments<'a>(args: &[&'a str]) -> Vec<(&'static str, &'a str)> {
    args.iter().map(|arg| ("arg", *arg)).collect()
}

async fn call(rpc: &Rpc, command: &str, args: &[&str]) -> Value {
    within(command, rpc.call(command, &arguments(args))).await
}

async fn refusal(rpc: &Rpc, command: &str, args: &[&str]) -> String {
    within(command, rpc.call_raw(command, &arguments(args)))
        .await
        .expect_err(command)
}

/// Stops a node, and starts one with its stored peer lists. The old repository may stay locked for
/// a moment.
async fn restart(node: LocalNode) -> LocalNode {
    let old = node.stop().await;
    let new = tempfile::tempdir().unwrap();
    std::fs::create_dir(new.path().join("ipfs")).unwrap();
    std::fs::copy(
        old.path().join("ipfs/peers.json"),
        new.path().join("ipfs/peers.json"),
    )
    .unwrap();
    LocalNode::start_in(new).await.unwrap()
}

async fn wait_for_connection(node: &LocalNode, other: &LocalNode) {
    let peer = other.node.peer().to_base58();
    let is_connected = async || {
        call(&node.rpc, "swarm/peers", &[])
            .await
            .to_string()
            .contains(&peer)
    };
    eventually("the node connects to its peer", is_connected)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_bootstrap_list_is_dialled_after_a_restart() {
    let node = LocalNode::start().await;
    let other = LocalNode::start().await;
    let rpc = &node.rpc;
    let live = other.addr();
    let stranger = format!("/p2p/{STRANGER}");
    let [first, second, third] =
        [1, 2, 3].map(|port| format!("/ip4/127.0.0.1/tcp/{port}{stranger}"));
    assert_eq!(call(rpc, "bootstrap", &[]).await, json!({"Peers": []}));
    let added = call(rpc, "bootstrap/add", &[&first, &second, &first, &third]).await;
    assert_eq!(added["Peers"], json!([first, second, third]));
    call(rpc, "bootstrap/add", &[&live]).await;
    assert!(
        refusal(rpc, "bootstrap/add", &[&first, &stranger])
            .await
            .contains("without a transport")
    );
    assert!(
        refusal(rpc, "bootstrap/add", &["/ip4/127.0.0.1"])
            .await
            .contains("invalid bootstrap address")
    );
    assert_eq!(
        call(rpc, "config", &["Bootstrap"]).await["Value"],
        json!([live, first, second, third])
    );
    assert_eq!(
        call(rpc, "bootstrap/rm", &[&second]).await["Peers"],
        json!([second])
    );
    assert_eq!(
        call(rpc, "bootstrap/rm", &[&stranger]).await["Peers"],
        json!([first, third])
    );

    let node = restart(node).await;
    assert_eq!(
        call(&node.rpc, "bootstrap/list", &[]).await["Peers"],
        json!([live])
    );
    wait_for_connection(&node, &other).await;
    assert_eq!(
        call(&node.rpc, "bootstrap/rm/all", &[]).await["Peers"],
        json!([live])
    );
    assert_eq!(
        call(&node.rpc, "bootstrap/list", &[]).await["Peers"],
        json!([])
    );
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peering_peer_is_redialled_after_a_disconnect() {
    let node = LocalNode::start().await;
    let other = LocalNode::start().await;
    let rpc = &node.rpc;
    let addr = other.addr();
    let id = other.node.peer().to_base58();
    assert_eq!(
        call(rpc, "swarm/peering/ls", &[]).await,
        json!({"Peers": []})
    );
    assert_eq!(
        call(rpc, "swarm/peering/add", &[&addr]).await,
        json!({"ID": id, "Status": "success"})
    );
    let transport = addr.split("/p2p/").next().unwrap();
    assert_eq!(
        call(rpc, "swarm/peering/ls", &[]).await["Peers"],
        json!([{"ID": id, "Addrs": [transport]}])
    );
    let peer = format!("/p2p/{id}");
    let mut n_closed = 0;
    let has_reconnected = async || {
        let outcome = call(rpc, "swarm/disconnect", &[&peer]).await.to_string();
        n_closed += usize::from(outcome.contains("success"));
        n_closed >= 3
    };
    eventually("the node redials its peer", has_reconnected)
        .await
        .unwrap();
    wait_for_connection(&node, &other).await;
    assert_eq!(
        call(rpc, "swarm/peering/rm", &[&id]).await["Status"],
        "success"
    );
    assert_eq!(
        call(rpc, "swarm/peering/ls", &[]).await,
        json!({"Peers": []})
    );
    assert!(
        refusal(rpc, "swarm/peering/add", &[transport])
            .await
            .contains("invalid p2p multiaddr")
    );
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn config_shows_unset_keys_as_null_and_changes_only_the_peer_lists() {
    let node = LocalNode::start().await;
    let other = LocalNode::start().await;
    let rpc = &node.rpc;
    for key in [
        "Peering.Peers",
        "Import.CidVersion",
        "Gateway.PublicGateways",
        "Swarm.AddrFilters",
    ] {
        assert_eq!(
            call(rpc, "config", &[key]).await,
            json!({"Key": key, "Value": null})
        );
    }
    for (key, message) in [
        ("Addresses.Nope.Deeper", "Addresses.Nope not found"),
        ("Peering.Peers.ID", "Peering.Peers key is not a map"),
        ("identity", "private key"),
        ("Pinning.RemoteServices.a.API.Key", "credentials"),
    ] {
        assert!(
            refusal(rpc, "config", &[key]).await.contains(message),
            "{key}"
        );
    }
    assert!(
        refusal(rpc, "config", &["Datastore.StorageMax", "1GB"])
            .await
            .contains("service.json")
    );

    let addr = other.addr();
    let id = other.node.peer().to_base58();
    let peers = json!([{"ID": id, "Addrs": [addr.split("/p2p/").next().unwrap()]}]);
    let set = rpc
        .call(
            "config",
            &[
                ("arg", "Peering.Peers"),
                ("arg", &peers.to_string()),
                ("json", "true"),
            ],
        )
        .await;
    assert_eq!(set["Value"], peers);
    let mut edited = call(rpc, "config/show", &[]).await;
    edited["Bootstrap"] = json!([format!("/ip4/127.0.0.1/tcp/1/p2p/{STRANGER}")]);
    let mut refused = edited.clone();
    refused["Gateway"]["NoFetch"] = json!(true);
    let error = rpc
        .try_send(
            "config/replace",
            &[],
            vec![refused.to_string().into_bytes()],
        )
        .await
        .unwrap_err();
    assert!(error.contains("Gateway.NoFetch"), "{error}");
    assert_eq!(call(rpc, "bootstrap/list", &[]).await["Peers"], json!([]));
    rpc.send("config/replace", &[], vec![edited.to_string().into_bytes()])
        .await;
    assert_eq!(call(rpc, "config/show", &[]).await, edited);

    let node = restart(node).await;
    assert_eq!(
        call(&node.rpc, "swarm/peering/ls", &[]).await["Peers"],
        peers
    );
    wait_for_connection(&node, &other).await;
    node.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn command_tree_leads_to_the_empty_list_of_pinning_services() {
    let node = LocalNode::start().await;
    let tree = call(&node.rpc, "commands", &[]).await;
    let leaf = ["pin", "remote", "service", "ls"]
        .into_iter()
        .fold(&tree, |command, name| {
            command["Subcommands"]
                .as_array()
                .unwrap()
                .iter()
                .find(|known| known["Name"] == name)
                .expect(name)
        });
    assert_eq!(leaf["Options"], json!([{"Names": ["stat"]}]));
    assert_eq!(
        call(&node.rpc, "pin/remote/service/ls", &[]).await,
        json!({"RemoteServices": []})
    );
    let refused = refusal(
        &node.rpc,
        "pin/remote/service/add",
        &["a", "https://example.org", "sesame"],
    )
    .await;
    assert!(
        refused.contains("remote pinning") && !refused.contains("sesame"),
        "{refused}"
    );
    assert_eq!(call(&node.rpc, "stats/repo", &[]).await["NumObjects"], 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_port_serves_the_webui_and_no_other_content() {
    let node = LocalNode::start_with(|config| config.no_fetch = true).await;
    let page = node
        .add_directory(&[("index.html", b"<p>another page</p>")])
        .await;
    let port = node.rpc.addr().rsplit('/').next().unwrap().to_owned();
    let client = reqwest::Client::builder()
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .unwrap();
    let get = async |path: &str| {
        let request = client.get(format!("http://127.0.0.1:{port}{path}"));
        within(
            path,
            request
                .header("x-forwarded-host", format!("{page}.ipfs.localhost"))
                .send(),
        )
        .await
        .unwrap()
    };
    let redirect = get("/webui").await;
    assert_eq!(redirect.status(), 302);
    let root = redirect.headers()["location"].to_str().unwrap().to_owned();
    let missing = get(&format!("{root}/")).await;
    assert_eq!(missing.status(), 404);
    assert!(
        missing
            .text()
            .await
            .unwrap()
            .contains(root.trim_start_matches("/ipfs/"))
    );
    for path in [format!("/ipfs/{page}/"), format!("{root}/..%2f{page}/")] {
        assert_eq!(get(&path).await.status(), 405, "{path}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn log_commands_control_only_the_facilities_of_the_node() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["ipfs_connector"]["embedded"] = json!({
            "swarm_listen_multiaddress": [], "gateway_listen_multiaddress": [], "bootstrap": [], "mdns": false,
        });
    });
    peer.start().await;
    let client = peer.client("node-socket");
    let rpc = Rpc::with_client(client.clone());
    assert!(
        call(&rpc, "log/ls", &[]).await["Strings"]
            .as_array()
            .unwrap()
            .contains(&json!("bitswap"))
    );
    assert!(
        refusal(&rpc, "log/level", &["cluster", "fatal"])
            .await
            .contains("No such logger")
    );
    assert!(
        refusal(&rpc, "log/level", &["node", "loud"])
            .await
            .contains("unrecognized level")
    );
    call(&rpc, "log/level", &["*", "fatal"]).await;
    let levels = call(&rpc, "log/level", &["all"]).await;
    assert_eq!(levels["Levels"]["(default)"], "fatal");
    assert_eq!(levels["Levels"]["node"], "fatal");
    assert!(peer.logged("to 'fatal'").is_empty(), "{}", peer.log());

    // The response starts with the first line, so lines are caused until one arrives.
    let first_line = async {
        let mut response = client
            .post("http://node/api/v0/log/tail")
            .send()
            .await
            .unwrap();
        let mut text = Vec::new();
        while !text.contains(&b'\n') {
            text.extend_from_slice(&response.chunk().await.unwrap().unwrap());
        }
        serde_json::Deserializer::from_slice(&text)
            .into_iter::<Value>()
            .next()
            .unwrap()
            .unwrap()
    };
    let cause_lines = eventually("a line arrives", async || {
        call(&rpc, "log/level", &["node", "info"]).await;
        false
    });
    let line = tokio::select! {
        line = first_line => line,
        result = cause_lines => panic!("{result:?}"),
    };
    assert_eq!(line["logger"], "node", "{line}");
    assert!(line["ts"].is_string() && line["msg"].is_string(), "{line}");
    assert_eq!(
        call(&rpc, "log/level", &["node"]).await,
        json!({"Levels": {"node": "info"}})
    );
}
