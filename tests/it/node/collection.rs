//! Tests garbage collection in the embedded node beside other commands.

use futures::future::join_all;
use test_support::{cid, eventually};

use crate::drivers::local_node::{LocalNode, within};

const EMPTY_DIRECTORY: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

#[tokio::test(flavor = "multi_thread")]
async fn root_of_an_unwritten_mfs_survives_overlapping_collections() {
    let node = LocalNode::start().await;
    node.rpc.call("pin/rm", &[("arg", EMPTY_DIRECTORY)]).await;

    let collections = [(); 4].map(|()| node.rpc.call_raw("repo/gc", &[]));
    for output in within("the collections", join_all(collections)).await {
        let output = String::from_utf8(output.unwrap()).unwrap();
        assert!(!output.contains("Error"), "{output}");
    }

    let args = [("arg", "/"), ("offline", "true")];
    assert_eq!(
        node.rpc.call("files/stat", &args).await["Hash"],
        EMPTY_DIRECTORY
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_pin_keeps_no_unrelated_garbage() {
    let node = LocalNode::start().await;
    let unavailable = cid(1).to_string();
    let args = [("arg", unavailable.as_str())];

    let collect = async {
        let is_waiting = async || {
            let wanted = node.rpc.call("bitswap/wantlist", &[]).await;
            wanted.to_string().contains(&unavailable)
        };
        eventually("the pin waits", is_waiting).await.unwrap();

        let added = node
            .rpc
            .send("add", &[("pin", "false")], vec![b"garbage".into()])
            .await;
        let removed = node.rpc.call_raw("repo/gc", &[]).await.unwrap();
        let hash = added[0]["Hash"].as_str().unwrap();

        let stat = node
            .rpc
            .call_raw("block/stat", &[("arg", hash), ("offline", "true")])
            .await;
        assert!(
            stat.is_err(),
            "removed: {}",
            String::from_utf8_lossy(&removed)
        );
    };

    tokio::select! {
        () = collect => {}
        result = node.rpc.call_raw("pin/add", &args) => panic!("the pin ended: {result:?}"),
    }
}
