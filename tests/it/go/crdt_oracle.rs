//! Generates `fixtures/crdt/by-chance.jsonl`: random CRDT histories with the state that go-ds-crdt
//! 0.6.8 derives from them. The unit tests of the Rust CRDT replay that file; this module checks it
//! against the Go peer in `tests/interop`.
//!
//! The Go peer is used only with `ORACLE=1`, because go-ds-crdt merges branches concurrently: if a
//! node contains a key twice, the state after a delete depends on the merge order, which varies on
//! a busy machine. `BLESS=1` regenerates the file, and `ORACLE_HISTORIES=n` sets the number of
//! histories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use cluster_compat::testing::chance::Chance;
use cluster_compat::testing::skip;
use cluster_compat::types::Cid;
use serde_json::{Value, json};
use test_support::{cid, eventually};
use wire::crdt_pb::{Delta, Element};
use wire::{crdt_pb, key};

use crate::drivers::scripted_peer::ScriptedPeer;

/// Number of random CRDT histories to generate for `fixtures/crdt/by-chance.jsonl`.
const N_HISTORIES: u64 = 11;

struct GeneratedNode {
    cid: Cid,
    height: u64,
    keys: Vec<String>,
}

/// Generates a random DAG with conflicting adds and deletes, and announcements of some of its
/// nodes. The last node is a separate root with the key `/END`; once it is merged, all earlier
/// nodes have been processed.
fn history(seed: u64) -> Value {
    let mut rng = Chance::new(seed);
    let keys: Vec<String> = (0..5)
        .map(|n| key::of_cid(&cid(n)))
        .chain(["/odd".to_owned()])
        .collect();
    let mut generated: Vec<GeneratedNode> = Vec::new();
    let mut steps = Vec::new();
    for n in 0..15 + rng.below(15) {
        let n_parents = [0, 1, 1, 1, 1, 2, 2, 3][rng.below(8)].min(generated.len());
        let mut parents = BTreeSet::new();
        while parents.len() < n_parents {
            // Parents are mostly recent nodes, which gives long branches; some branches fork from
            // much older nodes.
            let back = if rng.below(3) == 0 {
                rng.below(generated.len())
            } else {
                rng.below(3)
            };
            parents.insert(generated.len() - 1 - back.min(generated.len() - 1));
        }
        let height = parents
            .iter()
            .map(|at| generated[*at].height)
            .max()
            .unwrap_or(0)
            + 1;
        // Give some DAG nodes an arbitrary height, because a writer can claim any height for its
        // node.
        let height = if rng.below(12) == 0 {
            rng.below(20) as u64
        } else {
            height
        };
        let mut free: Vec<&String> = keys.iter().collect();
        let mut elements = Vec::new();
        for _ in 0..rng.below(4) {
            let key = free.remove(rng.below(free.len()));
            elements.push((key, format!("value {}", rng.below(40)).into_bytes()));
        }
        let mut tombstones = Vec::new();
        for _ in 0..[0, 0, 0, 1, 1, 2][rng.below(6)] {
            let Some(at) = (!generated.is_empty()).then(|| rng.below(generated.len())) else {
                continue;
            };
            if let Some(key) = generated[at].keys.first() {
                tombstones.push((
                    key.clone(),
                    key::encode_key(&generated[at].cid.hash().to_bytes()),
                ));
            }
        }
        let delta = Delta {
            elements: elements
                .iter()
                .map(|(key, value)| Element { key, id: "", value })
                .collect(),
            tombstones: tombstones
                .iter()
                .map(|(key, id)| Element {
                    key,
                    id,
                    value: b"",
                })
                .collect(),
            priority: height,
        };
        let mut links: Vec<Cid> = parents.iter().map(|at| generated[*at].cid).collect();
        links.sort_by_key(Cid::to_bytes);
        let block = crdt_pb::encode_node(&links, &delta);
        let node = crdt_pb::node_cid(&block);
        if generated.iter().any(|other| other.cid == node) {
            continue;
        }
        let keys = elements.iter().map(|(key, _)| (*key).clone()).collect();
        generated.push(GeneratedNode {
            cid: node,
            height,
            keys,
        });
        steps.push(json!({ "node": node.to_string(), "block": hex::encode(&block) }));
        if n % 3 == 2 {
            let tips: BTreeSet<_> = (0..=rng.below(3))
                .map(|_| generated.len() - 1 - rng.below(generated.len().min(5)))
                .collect();
            let tips: Vec<_> = tips
                .iter()
                .map(|at| generated[*at].cid.to_string())
                .collect();
            steps.push(json!({ "announce": tips }));
        }
    }
    let last = Delta {
        elements: vec![Element {
            key: "/END",
            id: "",
            value: b"",
        }],
        tombstones: vec![],
        priority: 1,
    };
    let block = crdt_pb::encode_node(&[], &last);
    let node = crdt_pb::node_cid(&block).to_string();
    steps.push(json!({ "node": node, "block": hex::encode(&block) }));
    steps.push(json!({ "announce": [node] }));
    json!({ "name": format!("by-chance-{seed}"), "steps": steps })
}

/// Feeds a history to a Go peer and returns the rows of its datastore, excluding the blocks.
async fn go_rows(history: &Value) -> Option<BTreeMap<String, String>> {
    let mut go = ScriptedPeer::start(&[]).await?;
    let steps = history["steps"].as_array().unwrap();
    for step in steps {
        if let Some(block) = step["block"].as_str() {
            go.run(&format!("block {block}")).await;
        } else {
            let tips = step["announce"].as_array().unwrap().iter();
            let tips: Vec<_> = tips.map(|tip| tip.as_str().unwrap()).collect();
            go.run(&format!("take {}", tips.join(" "))).await;
        }
    }
    let last: Cid = steps.last().unwrap()["announce"][0]
        .as_str()
        .unwrap()
        .parse()
        .unwrap();
    let head = last.to_string();
    eventually("the last head is there", async || {
        go.heads().await.contains(&head)
    })
    .await
    .unwrap();
    let store = go.run("store").await;
    let rows = store["set"].as_object().unwrap().iter();
    let rows = rows.filter(|(key, _)| !key.starts_with("/c/b/blocks/"));
    Some(
        rows.map(|(key, value)| (key.clone(), value.as_str().unwrap().to_owned()))
            .collect(),
    )
}

fn fixture() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("fixtures/crdt/by-chance.jsonl")
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_random_histories_match_go_ds_crdt() {
    if std::env::var("BLESS").is_ok() {
        let wanted = std::env::var("ORACLE_HISTORIES")
            .ok()
            .and_then(|n| n.parse().ok());
        let mut text = String::new();
        for seed in 1..=wanted.unwrap_or(N_HISTORIES) {
            let mut history = history(seed);
            let Some(rows) = go_rows(&history).await else {
                return;
            };
            history["rows"] = json!(rows);
            text.push_str(&format!("{history}\n"));
        }
        std::fs::write(fixture(), text).unwrap();
    }
    let recorded = std::fs::read_to_string(fixture()).unwrap();
    for (line, seed) in recorded.lines().zip(1..) {
        let mut recorded: Value = serde_json::from_str(line).unwrap();
        let expected: BTreeMap<String, String> =
            serde_json::from_value(recorded.as_object_mut().unwrap().remove("rows").unwrap())
                .unwrap();
        assert_eq!(
            recorded,
            history(seed),
            "the fixture differs from the generated history"
        );
        if std::env::var("ORACLE").is_err() {
            skip("ORACLE is not set");
            continue;
        }
        let Some(found) = go_rows(&recorded).await else {
            return;
        };
        assert_eq!(found, expected, "history {seed}");
    }
}
