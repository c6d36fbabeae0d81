//! Tests embedded nodes with each other: IPNS, providers and private networks.

use std::time::Duration;

use serde_json::json;
use test_support::{ON_LOOPBACK, eventually, service};

use crate::drivers::local_node::{LocalNode, within};

const FIRST: &str = "/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
const SECOND: &str = "/ipfs/bafkqaaa";

async fn resolve(node: &LocalNode, name: &str) -> Result<String, String> {
    let path = within(
        "resolve",
        node.rpc
            .call_raw("name/resolve", &[("arg", name), ("nocache", "true")]),
    )
    .await?;
    let path: serde_json::Value = serde_json::from_slice(&path).unwrap();
    Ok(path["Path"].as_str().unwrap().to_owned())
}

async fn publish(node: &LocalNode, value: &str, args: &[(&str, &str)]) -> Result<String, String> {
    let args: Vec<(&str, &str)> = [("arg", value), ("resolve", "false")]
        .iter()
        .chain(args)
        .copied()
        .collect();
    let printed = within("publish", node.rpc.call_raw("name/publish", &args)).await?;
    let printed: serde_json::Value = serde_json::from_slice(&printed).unwrap();
    Ok(printed["Name"].as_str().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn ipns_name_resolves_between_nodes_and_follows_its_key() {
    let hub = LocalNode::start().await;
    let one = LocalNode::start().await;
    let other = LocalNode::start().await;
    one.connect(&hub).await;
    other.connect(&hub).await;
    let of_key = [("key", "site")];
    one.rpc.call("key/gen", &[("arg", "site")]).await;
    let published = async || publish(&one, FIRST, &of_key).await.is_ok();
    eventually("a peer accepts the record", published)
        .await
        .unwrap();
    let name = publish(&one, SECOND, &of_key).await.unwrap();
    for node in [&hub, &other, &one] {
        eventually("the name resolves", async || {
            resolve(node, &name).await.as_deref() == Ok(SECOND)
        })
        .await
        .unwrap();
    }

    // Move the IPNS key to another node. The first record that it publishes must supersede the
    // earlier records for that key.
    let dir = one.dir.path().join("ipfs/keystore");
    let file = std::fs::read_dir(dir)
        .unwrap()
        .next()
        .unwrap()
        .unwrap()
        .path();
    let key = std::fs::read(file).unwrap();
    one.stop().await;
    other
        .rpc
        .send("key/import", &[("arg", "moved")], vec![key])
        .await;
    assert_eq!(
        publish(&other, FIRST, &[("key", "moved")]).await.as_ref(),
        Ok(&name)
    );
    eventually("the new record wins", async || {
        resolve(&hub, &name).await.as_deref() == Ok(FIRST)
    })
    .await
    .unwrap();
    hub.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resolved_name_is_cached_until_its_record_is_replaced_locally() {
    let publisher = LocalNode::start().await;
    let reader = LocalNode::start().await;
    reader.connect(&publisher).await;
    let ttl = [("ttl", "1h")];
    let published = async || publish(&publisher, FIRST, &ttl).await.is_ok();
    eventually("a peer accepts the record", published)
        .await
        .unwrap();
    let name = publish(&publisher, FIRST, &ttl).await.unwrap();
    let cached = async |node: &LocalNode| {
        node.rpc.call("name/resolve", &[("arg", &name)]).await["Path"].clone()
    };
    eventually("the name resolves", async || {
        resolve(&reader, &name).await.is_ok()
    })
    .await
    .unwrap();
    assert_eq!(cached(&reader).await, FIRST);

    publish(&publisher, SECOND, &ttl).await.unwrap();
    assert_eq!(cached(&publisher).await, SECOND);
    let is_updated = async || resolve(&reader, &name).await.as_deref() == Ok(SECOND);
    eventually("nocache finds the new record", is_updated)
        .await
        .unwrap();
    assert_eq!(cached(&reader).await, FIRST);

    let key = format!("/ipns/{name}");
    let record = publisher
        .get(&format!("{key}?format=ipns-record"), &[])
        .await
        .bytes()
        .await
        .unwrap();
    let args = [
        ("arg", key.as_str()),
        ("offline", "true"),
        ("allow-offline", "true"),
    ];
    reader
        .rpc
        .try_send("routing/put", &args, vec![record.to_vec()])
        .await
        .unwrap();
    assert_eq!(cached(&reader).await, SECOND);
    publisher.stop().await;
    reader.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipns_record_is_republished_before_expiry_and_after_restart() {
    let node = LocalNode::start().await;
    let args = [("lifetime", "8s"), ("allow-offline", "true")];
    let name = publish(&node, FIRST, &args).await.unwrap();
    let resolves = async |node: &LocalNode| {
        let args = [("arg", name.as_str()), ("offline", "true")];
        node.rpc.call_raw("name/resolve", &args).await.is_ok()
    };
    tokio::time::sleep(Duration::from_secs(9)).await;
    assert!(
        resolves(&node).await,
        "the record was republished before it expired"
    );
    let dir = node.stop().await;
    tokio::time::sleep(Duration::from_secs(9)).await;
    let node = LocalNode::start_in(dir).await.unwrap();
    eventually("the expired record is republished", async || {
        resolves(&node).await
    })
    .await
    .unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn file_in_a_pinned_directory_is_provided_under_its_own_cid() {
    let hub = LocalNode::start().await;
    let one = LocalNode::start().await;
    let other = LocalNode::start().await;
    one.connect(&hub).await;
    other.connect(&hub).await;
    let dir = one
        .add_directory(&[("a file", b"in a folder that is pinned")])
        .await;
    one.rpc.call("pin/add", &[("arg", &dir)]).await;
    let stat = one.rpc.call("files/stat", &[("arg", "/made/a file")]).await;
    let file = stat["Hash"].as_str().unwrap().to_owned();
    let found = async || {
        let found = other
            .rpc
            .call_raw("routing/findprovs", &[("arg", &file)])
            .await
            .unwrap_or_default();
        String::from_utf8_lossy(&found).contains(&one.node.peer().to_base58())
    };
    eventually("the file's provider", found).await.unwrap();
    for node in [hub, one, other] {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn private_network_admits_only_its_members() {
    let with_key = async |digit: &str| {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("ipfs")).unwrap();
        let key = format!("/key/swarm/psk/1.0.0/\n/base16/\n{}\n", digit.repeat(64));
        std::fs::write(dir.path().join("ipfs/swarm.key"), key).unwrap();
        LocalNode::start_in(dir).await.unwrap()
    };
    let one = with_key("a").await;
    let friend = with_key("a").await;
    let outsider = with_key("b").await;
    let open = LocalNode::start().await;
    one.connect(&friend).await;
    for other in [&outsider, &open] {
        let refused = within(
            "a refusal",
            other.rpc.call_raw("swarm/connect", &[("arg", &one.addr())]),
        )
        .await;
        assert!(refused.unwrap_err().contains("failure"));
    }
    let put = one
        .rpc
        .send("block/put", &[], vec![b"among friends".to_vec()])
        .await;
    let cid = put[0]["Key"].as_str().unwrap();
    let got = within(
        "the block",
        friend.rpc.call_raw("block/get", &[("arg", cid)]),
    )
    .await;
    assert_eq!(got.unwrap(), b"among friends");
    for node in [one, friend, outsider, open] {
        node.stop().await;
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("ipfs")).unwrap();
    std::fs::write(dir.path().join("ipfs/swarm.key"), "hello\n").unwrap();
    let refused = LocalNode::start_in(dir).await.err().unwrap();
    assert!(
        refused.contains("swarm.key") && refused.contains("got: hello"),
        "{refused}"
    );
}

#[tokio::test]
async fn force_pnet_refuses_to_start_without_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let run = |args: &[&str]| {
        let mut command = service(dir.path(), args);
        command
            .env("LIBP2P_FORCE_PNET", "1")
            .envs(ON_LOOPBACK)
            .output()
            .unwrap()
    };
    let expected = "private network was not configured but is enforced by the environment";
    let refused = run(&["node"]);
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && printed.contains(expected),
        "{printed}"
    );
    // With `LIBP2P_FORCE_PNET` set, a cluster peer with an empty secret must also refuse to start.
    assert!(run(&["init"]).status.success());
    let path = dir.path().join("service.json");
    let mut config: serde_json::Value =
        serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    config["cluster"]["secret"] = json!("");
    std::fs::write(&path, config.to_string()).unwrap();
    let refused = run(&["daemon"]);
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        !refused.status.success() && printed.contains(expected),
        "{printed}"
    );
}
