//! Compares the commands for IPNS records, `object diff` and `diag healthy` with Kubo's
//! (`KUBO_BIN`).

use serde_json::Value;
use test_support::kubo::{self, Kubo, Rpc};

use crate::drivers::local_node::LocalNode;

const OFFLINE: [(&str, &str); 2] = [("offline", "true"), ("allow-offline", "true")];

/// Publishes a path, and returns the name with its signed record.
async fn publish(daemon: &Rpc, path: &str) -> (String, Vec<u8>) {
    let args = [&OFFLINE[..], &[("arg", path)]].concat();
    let published = daemon.call("name/publish", &args).await;
    let name = published["Name"].as_str().unwrap().to_owned();

    let args = [("arg", name.as_str()), OFFLINE[0]];
    let record = daemon.call_raw("name/get", &args).await.unwrap();
    (name, record)
}

async fn put(daemon: &Rpc, name: &str, record: &[u8]) -> Result<Vec<Value>, String> {
    let args = [&OFFLINE[..], &[("arg", name)]].concat();
    daemon
        .try_send("name/put", &args, vec![record.to_vec()])
        .await
}

#[tokio::test]
async fn record_moves_to_another_node_unless_that_has_a_later_one() {
    let [publisher, other] = [LocalNode::start().await, LocalNode::start().await];
    let (name, first) = publish(&publisher.rpc, "/ipfs/bafkqabtimvwgy3yk").await;
    let (_, second) = publish(&publisher.rpc, "/ipfs/bafkqaaa").await;

    for record in [&first, &second, &second] {
        put(&other.rpc, &name, record).await.unwrap();
    }
    let refusal = put(&other.rpc, &name, &first).await.unwrap_err();
    assert!(refusal.contains("has sequence 1"), "{refusal}");

    let args = [("arg", name.as_str()), OFFLINE[0]];
    assert_eq!(other.rpc.call_raw("name/get", &args).await, Ok(second));
}

#[tokio::test]
async fn generated_rsa_key_signs_records() {
    let node = LocalNode::start().await;
    let key = [("arg", "mirror"), ("type", "rsa")];
    let created = node.rpc.call("key/gen", &key).await;

    let empty = "/ipfs/QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";
    let args = [("arg", empty), ("key", "mirror"), ("allow-offline", "true")];
    let published = node.rpc.call("name/publish", &args).await;
    assert_eq!(published["Name"], created["Id"]);

    let args = [("arg", created["Id"].as_str().unwrap()), OFFLINE[0]];
    assert_eq!(node.rpc.call("name/resolve", &args).await["Path"], empty);

    let weak = [("arg", "weak"), ("type", "rsa"), ("size", "1024")];
    let refusal = node.rpc.call_raw("key/gen", &weak).await.unwrap_err();
    assert!(refusal.contains("invalid key size 1024"), "{refusal}");
}

#[tokio::test]
async fn system_diagnosis_describes_the_disk_and_the_network() {
    let node = LocalNode::start().await;
    let system = node.rpc.call("diag/sys", &[]).await;

    let space = |key: &str| system["diskinfo"][key].as_u64().unwrap();
    assert!((1..=space("total_space")).contains(&space("free_space")));
    let addresses = system["net"]["interface_addresses"].as_array().unwrap();
    assert!(addresses.contains(&"/ip4/127.0.0.1".into()), "{system}");
}

#[tokio::test]
async fn health_check_fails_once_the_shutdown_has_begun() {
    let node = LocalNode::start().await;
    assert_eq!(node.rpc.call("diag/healthy", &[]).await, "ok");

    node.node.begin_shutdown();
    let refusal = node.rpc.call_raw("diag/healthy", &[]).await.unwrap_err();
    assert!(refusal.contains("shutting down"), "{refusal}");
}

#[tokio::test]
async fn records_are_inspected_and_put_as_in_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |_| ()).await;
    let [node, publisher] = [LocalNode::start().await, LocalNode::start().await];
    let (name, record) = publish(&publisher.rpc, "/ipfs/bafkqaaa").await;
    let (other_name, _) = publish(&kubo.rpc, "/ipfs/bafkqaaa").await;

    for args in [
        &[][..],
        &[("verify", name.as_str()), ("dump", "false")],
        &[("verify", other_name.as_str())],
    ] {
        let inspect = async |daemon: &Rpc| {
            let files = vec![record.clone()];
            daemon.try_send("name/inspect", args, files).await
        };
        assert_eq!(inspect(&node.rpc).await, inspect(&kubo.rpc).await);
    }

    for (name, record) in [(&name, &record[..]), (&other_name, &record), (&name, b"")] {
        let expected = put(&kubo.rpc, name, record).await;
        assert_eq!(put(&node.rpc, name, record).await, expected);
    }
}

#[tokio::test]
async fn directories_differ_as_in_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };
    let kubo = Kubo::start(&program, "127.0.0.1", |_| ()).await;
    let node = LocalNode::start().await;

    let large = [
        vec![1; 600_000],
        [vec![1; 500_000], vec![2; 300_000]].concat(),
    ];
    let trees: [&[(&str, &[u8])]; 3] = [
        &[("a", b"1"), ("d/b", b"2"), ("d/c", b"3"), ("z", &large[0])],
        &[("a", b"9"), ("d/c", b"4"), ("d/e", b"5"), ("z", &large[1])],
        &[("a/file", b"1"), ("d", b"2")],
    ];
    let mut roots = Vec::new();
    for tree in trees {
        let builder = LocalNode::start().await;
        let root = builder.add_directory(tree).await;
        let car = builder.rpc.call_raw("dag/export", &[("arg", &root)]).await;
        for daemon in [&kubo.rpc, &node.rpc] {
            daemon
                .send("dag/import", &[], vec![car.clone().unwrap()])
                .await;
        }
        roots.push(root);
    }

    for before in &roots {
        for after in &roots {
            let args = [("arg", before.as_str()), ("arg", after.as_str())];
            let expected = kubo.rpc.call_raw("object/diff", &args).await.unwrap();
            let actual = node.rpc.call_raw("object/diff", &args).await.unwrap();
            assert_eq!(String::from_utf8(actual), String::from_utf8(expected));
        }
    }
}
