//! Compares the blocks that an import sends, and their order, with `fixtures/add/blocks.jsonl`.

use std::sync::Arc;

use cluster_types::AddParams;
use serde_json::Value;
use sha2::{Digest, Sha256};
use test_recipes::Data;

use super::vectors::case;
use super::{FakeHost, Item, MemoryUpload, add, file, params, pinned};
use crate::adder::Error;

/// Returns the CIDs of the blocks that an import sent, in order.
fn sent(host: &FakeHost) -> Vec<String> {
    host.recorded()
        .puts
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[tokio::test]
async fn block_order_and_extra_blocks_match_go() {
    let mut data = Data::default();
    for line in include_str!("../../../../fixtures/add/blocks.jsonl").lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let (params, upload) = case(&recorded, &mut data).unwrap();
        let host = Arc::new(FakeHost::new());
        let (_, error) = add(params, upload, &host).await;
        assert_eq!(error, None, "{line}");
        let sent = sent(&host);
        match recorded["blocks"].as_array() {
            Some(blocks) => assert_eq!(
                sent,
                blocks
                    .iter()
                    .map(|b| b.as_str().unwrap())
                    .collect::<Vec<_>>()
            ),
            None => {
                assert_eq!(sent.len() as u64, recorded["n"].as_u64().unwrap(), "{line}");
                let digest = hex::encode(Sha256::digest(sent.join("\n")));
                assert_eq!(digest, recorded["sha256"].as_str().unwrap(), "{line}");
            }
        }
    }
}

/// Sibling directories are sent once, in name order. The Go implementation sends them several times
/// in random order.
#[tokio::test]
async fn sibling_directories_are_sent_once_and_by_name() {
    let items = [
        Item::Dir("d"),
        file("d/y/1", "1"),
        file("d/x/2", "2"),
        file("d/z", "z"),
    ];
    let host = Arc::new(FakeHost::new());
    let (events, _) = add(params(), MemoryUpload::of(&items), &host).await;
    let directories: Vec<_> = events[3..]
        .iter()
        .map(|event| event.cid.unwrap().to_string())
        .collect();
    assert_eq!(directories.len(), 3);
    assert_eq!(sent(&host)[sent(&host).len() - 3..], directories);
}

#[tokio::test]
async fn oversized_identity_hash_is_rejected() {
    let identity = || AddParams {
        hash: "identity".into(),
        cid_version: 1,
        raw_leaves: true,
        ..params()
    };
    let host = Arc::new(FakeHost::new());
    let (_, error) = add(
        identity(),
        MemoryUpload::of(&[file("f", vec![1; 64])]),
        &host,
    )
    .await;
    assert_eq!(error, None);
    assert_eq!(pinned(&host).len(), 1);
    let (events, error) = add(
        identity(),
        MemoryUpload::of(&[file("f", vec![1; 65])]),
        &host,
    )
    .await;
    assert_eq!(events, []);
    assert!(matches!(error, Some(Error::NotSupported(_))), "{error:?}");
    assert_eq!(pinned(&host).len(), 1);
}
