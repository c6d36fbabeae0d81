//! Compares the CRDT core with DAG nodes, pin listings and datastores recorded from the Go
//! implementation.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;
use state::Pinset;
use wire::key::encode_key;

use super::super::SetReads;
use super::tests::{Replica, cid, replay};
use super::*;

fn lines(text: &str) -> impl Iterator<Item = Value> + '_ {
    text.lines().map(|line| serde_json::from_str(line).unwrap())
}

fn histories() -> impl Iterator<Item = Value> {
    lines(include_str!("../../../fixtures/crdt/histories.jsonl"))
}

fn two_writers() -> Value {
    serde_json::from_str(include_str!("../../../fixtures/crdt/nodes.json")).unwrap()
}

/// Returns all recorded blocks by CID, including the malformed one.
fn blocks_by_cid() -> HashMap<Cid, Vec<u8>> {
    let mut blocks = HashMap::new();
    let mut insert = |node: &Value, block: &Value| {
        blocks.insert(cid(node), hex::decode(block.as_str().unwrap()).unwrap());
    };
    for history in histories() {
        for step in history["steps"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|step| step.get("block").is_some())
        {
            insert(&step["node"], &step["block"]);
        }
    }
    for node in two_writers()["nodes"].as_array().unwrap() {
        insert(&node[0], &node[1]);
    }
    blocks
}

fn text_of(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn pinset(replica: Replica) -> Pinset {
    Pinset::new(Arc::new(SetReads(replica.kv)))
}

#[test]
fn recorded_nodes_decode_and_encode_as_in_go() {
    let mut blocks = blocks_by_cid();
    for decoded in lines(include_str!("../../../fixtures/crdt/words.jsonl")) {
        let title = text_of(&decoded["cid"]);
        let block = blocks.remove(&cid(&decoded["cid"])).unwrap();
        assert_eq!(crdt_pb::node_cid(&block), cid(&decoded["cid"]), "{title}");

        let values: Vec<_> = decoded["elements"]
            .as_array()
            .unwrap()
            .iter()
            .map(|e| text_of(&e[1]))
            .collect();
        let values: Vec<_> = values
            .into_iter()
            .map(|value| hex::decode(value).unwrap())
            .collect();
        let elements = decoded["elements"].as_array().unwrap().iter().zip(&values);
        let tombstones = decoded["tombstones"].as_array().unwrap().iter();
        let delta = Delta {
            elements: elements
                .map(|(e, value)| Element {
                    key: text_of(&e[0]),
                    id: "",
                    value,
                })
                .collect(),
            tombstones: tombstones
                .map(|t| Element {
                    key: text_of(&t[0]),
                    id: text_of(&t[1]),
                    value: b"",
                })
                .collect(),
            priority: decoded["priority"].as_u64().unwrap(),
        };
        let parents: Vec<_> = decoded["parents"]
            .as_array()
            .unwrap()
            .iter()
            .map(cid)
            .collect();

        let node = crdt_pb::decode_node(&block).unwrap();
        assert_eq!(node.delta, delta, "{title}");
        assert_eq!(node.links, parents, "{title}");
        assert_eq!(
            delta.encoded_len(),
            delta_len(&block, parents.len()),
            "{title}"
        );
        assert_eq!(
            hex::encode(crdt_pb::encode_node(&parents, &delta)),
            hex::encode(&block),
            "{title}"
        );
    }
    let unreadable: Vec<_> = blocks.into_values().collect();
    assert_eq!(unreadable, [vec![0xff; 4]]);
    assert!(crdt_pb::decode_node(&unreadable[0]).is_err());
}

/// Computes the size of the CRDT delta in a DAG block without decoding the block. Each link takes
/// 44 bytes; the rest is a protobuf tag, a length and the delta.
fn delta_len(block: &[u8], n_links: usize) -> usize {
    let rest = block.len() - 44 * n_links;
    let head = (1..).find(|n| rest - 1 - n < 1 << (7 * n)).unwrap();
    rest - 1 - head
}

#[test]
fn recorded_histories_list_same_pins_as_go() {
    for history in histories() {
        // A recorded test history has an `ours` entry with a different expected result if
        // ipfs-cluster-rs deliberately differs from go-ds-crdt.
        let variant = if history["ours"].is_null() {
            "expected"
        } else {
            "ours"
        };
        let listed = history[variant]["listed"].as_array().unwrap();
        let expected: BTreeMap<_, _> = listed
            .iter()
            .map(|p| (cid(&p["cid"]), text_of(&p["name"])))
            .collect();
        let (pins, _) = pinset(replay(&history)).page(None, 10_000).unwrap();
        let found: BTreeMap<_, _> = pins
            .iter()
            .map(|pin| (pin.cid, pin.options.name.as_str()))
            .collect();
        assert_eq!(found, expected, "history {}", history["name"]);
        assert_eq!(pins.len(), listed.len(), "history {}", history["name"]);
    }
}

#[test]
fn pins_of_two_writers_are_listed_as_in_go() {
    let recorded = two_writers();
    let nodes = recorded["nodes"].as_array().unwrap();
    let mut replica = Replica::new();
    replica.known = blocks_by_cid();
    replica.feed(Event::Announced(&[cid(&nodes[0][0])]));
    assert_eq!(replica.rows(Table::Blocks).len(), nodes.len());
    assert_eq!(replica.state.heads().list(), [cid(&nodes[0][0])]);

    let mut out = Vec::new();
    state::export(&pinset(replica), &mut out).unwrap();
    let found = String::from_utf8(out).unwrap();
    let found: BTreeSet<_> = lines(&found)
        .map(|mut pin| pin.as_object_mut().map(|pin| format!("{pin:?}")))
        .collect();
    let listed = recorded["listed"].as_array().unwrap();
    let expected: BTreeSet<_> = listed
        .iter()
        .map(|pin| pin.as_object().map(|p| format!("{p:?}")))
        .collect();
    assert_eq!(found, expected);
    assert_eq!(listed.len(), 51);
}

fn uvarint(number: u64) -> Vec<u8> {
    unsigned_varint::encode::u64(number, &mut unsigned_varint::encode::u64_buffer()).to_vec()
}

/// Returns the datastore rows that a Go peer would have for the state of this replica.
fn go_rows(replica: &Replica) -> BTreeMap<String, String> {
    let mut rows = BTreeMap::from([("/c/crdt_version".to_owned(), "02".to_owned())]);
    let mut put = |key: String, value: &[u8]| rows.insert(key, hex::encode(value));
    for (multihash, row) in replica.rows(Table::Blocks) {
        let name = encode_key(&multihash);
        put(format!("/c/b/blocks{name}"), &row[1..]);
        if row[0] == 1 {
            put(format!("/c/b{name}"), b"");
        }
    }
    for (head, height) in replica.state.heads().heights() {
        put(
            format!("/c/h{}", encode_key(&head.hash().to_bytes())),
            &uvarint(height),
        );
    }
    for (place, table) in [("s", Table::Adds), ("t", Table::Tombs)] {
        for pair in replica.pairs(table) {
            put(format!("/c/s/{place}{pair}"), b"");
        }
    }
    for (key, (priority, value)) in replica.values() {
        put(format!("/c/s/k{key}/v"), &value);
        put(format!("/c/s/k{key}/p"), &uvarint(priority + 1));
    }
    rows
}

#[test]
fn three_recorded_datastores_hold_the_same_rows() {
    let stores: Vec<_> = lines(include_str!("../../../fixtures/crdt/stores.jsonl")).collect();
    for store in &stores {
        let history = histories()
            .find(|history| history["name"] == store["name"])
            .unwrap();
        let rows = store["rows"].as_array().unwrap().iter();
        let expected: BTreeMap<_, _> = rows
            .map(|row| (text_of(&row[0]).to_owned(), text_of(&row[1]).to_owned()))
            .collect();
        assert_eq!(
            go_rows(&replay(&history)),
            expected,
            "history {}",
            store["name"]
        );
    }
    assert_eq!(stores.len(), 3);
}

/// Replays random histories and compares the rows with those of go-ds-crdt.
/// `tests/it/go/crdt_oracle.rs` records them.
#[test]
fn random_histories_produce_same_rows_as_go() {
    let mut n_histories = 0;
    for history in lines(include_str!("../../../fixtures/crdt/by-chance.jsonl")) {
        let rows = history["rows"].as_object().unwrap().iter();
        let expected: BTreeMap<_, _> = rows
            .map(|(key, value)| (key.clone(), text_of(value).to_owned()))
            .collect();
        let mut found = go_rows(&replay(&history));
        found.retain(|key, _| !key.starts_with("/c/b/blocks/"));
        assert_eq!(found, expected, "history {}", history["name"]);
        n_histories += 1;
    }
    assert!(n_histories >= 11);
}

/// go-ds-crdt ignores an announcement that is a bare CID or has an unknown field. This
/// implementation reads a bare CID as one head, and skips unknown fields as protobuf specifies.
#[test]
fn legacy_and_extended_broadcasts_are_decoded() {
    let history = histories()
        .find(|history| history["name"] == "legacy-broadcast")
        .unwrap();
    let mut n_broadcasts = 0;
    for step in history["steps"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|step| step.get("broadcast").is_some())
    {
        let heads =
            crdt_pb::decode_heads(&hex::decode(text_of(&step["broadcast"])).unwrap()).unwrap();
        assert_eq!(
            heads,
            step["heads"]
                .as_array()
                .unwrap()
                .iter()
                .map(cid)
                .collect::<Vec<_>>()
        );
        n_broadcasts += 1;
    }
    assert_eq!(n_broadcasts, 2);
}
