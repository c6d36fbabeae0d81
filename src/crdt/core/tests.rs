//! Unit tests of the CRDT core, and replays of histories recorded from go-ds-crdt.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;

use cluster_types::Cid;
use serde_json::Value;
use store::{Kv, Mem, kv};
use wire::key::encode_key;

use super::heights::ListedNode;
use super::negotiation::{Scope, Terms};
use super::sender_context::ContextStep;
use super::*;

/// A replica without a network. It can only fetch the blocks in `known`.
pub(super) struct Replica {
    pub(super) kv: Mem,
    pub(super) state: State,
    pub(super) known: HashMap<Cid, Vec<u8>>,
    pub(super) changes: Vec<Change>,
    pub(super) made: Vec<Cid>,
    /// Whether the replica behaves like a Go peer, which only merges plain DAG nodes.
    pub(super) is_go_peer: bool,
    pub(super) has_ever_deferred: bool,
}

impl Replica {
    pub(super) fn new() -> Self {
        let kv = Mem::new();
        let state = kv::read(&kv, State::load).unwrap();
        Self {
            kv,
            state,
            known: HashMap::new(),
            changes: Vec::new(),
            made: Vec::new(),
            is_go_peer: false,
            has_ever_deferred: false,
        }
    }

    /// Handles an event, then serves the resulting fetches from `known` until none are left.
    pub(super) fn feed(&mut self, event: Event<'_>) {
        let mut fetch = self.feed_one(event);
        while let Some(Fetch { cid, .. }) = fetch.pop() {
            let event = match self.known.get(&cid) {
                Some(data) => Event::Block {
                    cid,
                    data: data.clone(),
                },
                None => Event::Unavailable(cid),
            };
            fetch.extend(self.feed_one(event));
        }
    }

    /// Handles an event and the background work that follows. Returns the requested fetches.
    pub(super) fn feed_one(&mut self, event: Event<'_>) -> Vec<Fetch> {
        let mut fetch = Vec::new();
        let mut next = Some(event);
        while let Some(event) = next.take() {
            let state = &mut self.state;
            let effects = kv::write(&self.kv, |transaction| {
                let effects = state.handle(event, transaction.as_read())?;
                effects.apply(transaction)?;
                Ok::<_, Error>(effects)
            })
            .unwrap();
            if effects.more {
                next = Some(Event::Continue);
            }
            fetch.extend(effects.fetch);
            self.changes.extend(effects.changes);
            self.made.extend(effects.made);
            self.has_ever_deferred |= self.state.has_deferred();
        }
        fetch
    }

    /// Handles a step that adds to the causal context.
    pub(super) fn feed_context(&mut self, step: &ContextStep) {
        let state = &mut self.state;
        let handled = kv::write(&self.kv, |transaction| {
            let effects = state.handle_context(step, transaction.as_read())?;
            effects.apply(transaction)?;
            Ok::<_, Error>(())
        });
        handled.unwrap();
    }

    /// Handles the causal context of a snapshot that lists all nodes of its sender without heights.
    /// They are below `unknown_below`.
    pub(super) fn feed_all_nodes(&mut self, nodes: Vec<Vec<u8>>, unknown_below: u64) {
        let terms = Terms {
            scope: Scope::All,
            unknown_below,
        };
        self.feed_context(&ContextStep::Agree(terms));

        let listed = |hash| ListedNode { hash, height: None };
        let nodes = nodes.into_iter().map(listed).collect();
        self.feed_context(&ContextStep::Listed(nodes));
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&dyn KvRead) -> Result<T, Error>) -> T {
        kv::read(&self.kv, read).unwrap()
    }

    /// Simulates a restart by reloading the state from the database.
    pub(super) fn restart(&mut self) {
        self.state = kv::read(&self.kv, State::load).unwrap();
        self.state.is_go_peer = self.is_go_peer;
    }

    /// Makes the replica behave like a Go peer from now on.
    pub(super) fn make_go_peer(&mut self) {
        self.is_go_peer = true;
        self.state.is_go_peer = true;
    }

    pub(super) fn rows(&self, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        kv::read(&self.kv, |view| {
            view.scan(table, b"", None, &mut |key, value| {
                rows.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })
        })
        .unwrap();
        rows
    }

    /// Returns the adds or tombstones of a table as (key, id) in the text form of go-ds-crdt.
    /// Includes the adds that are stored inline in value rows.
    pub(super) fn pairs(&self, table: Table) -> Vec<String> {
        let text = |packed: &[u8]| keys::id_of_pair(packed).unwrap();
        let mut pairs: Vec<_> = self
            .rows(table)
            .iter()
            .map(|(pair, _)| {
                let (length, rest) = pair.split_first().unwrap();
                let (key, id) = rest.split_at(usize::from(*length));
                format!("{}{}", text(key), text(id))
            })
            .collect();
        if table == Table::Adds {
            for (key, row) in self.rows(Table::Values) {
                let row = Row::parse(&row).unwrap();
                if !row.add.is_empty() {
                    pairs.push(format!(
                        "{}{}",
                        String::from_utf8(key).unwrap(),
                        encode_key(row.add)
                    ));
                }
            }
        }
        pairs.sort();
        pairs
    }

    /// Returns the ids of the live adds of each key.
    pub(super) fn live(&self, keys: &[&str]) -> Vec<Vec<String>> {
        kv::read(&self.kv, |view| {
            keys.iter()
                .map(|key| adds::live_ids(key, view))
                .collect::<Result<_, _>>()
        })
        .unwrap()
    }

    /// Returns the sorted multihashes of all merged DAG nodes.
    pub(super) fn merged(&self) -> Vec<Vec<u8>> {
        let rows = [Table::Blocks, Table::Merged].map(|table| self.rows(table));
        let mut nodes: Vec<_> = rows.into_iter().flatten().map(|(node, _)| node).collect();
        self.read(|view| {
            nodes.retain(|node| is_merged(node, view).unwrap());
            Ok(())
        });
        nodes.sort();
        nodes.dedup();
        nodes
    }

    /// Returns the priority and current value of every key.
    pub(super) fn values(&self) -> BTreeMap<String, (u64, Vec<u8>)> {
        let rows = self.rows(Table::Values).into_iter();
        rows.map(|(key, row)| {
            let row = Row::parse(&row).unwrap();
            (
                String::from_utf8(key).unwrap(),
                (row.priority, row.value.to_vec()),
            )
        })
        .collect()
    }

    /// Describes the replica's state in the JSON format of the recorded histories.
    fn describe(&self) -> Value {
        let values = self.values().into_iter().map(|(key, (priority, value))| {
            (
                key,
                serde_json::json!({ "priority": priority, "value": hex::encode(value) }),
            )
        });
        let values: BTreeMap<_, _> = values.collect();
        let heads: BTreeMap<_, _> = self
            .state
            .heads()
            .heights()
            .map(|(cid, height)| (name(&cid), height))
            .collect();
        let mut processed: Vec<_> = self
            .rows(Table::Blocks)
            .iter()
            .filter(|(_, row)| row[0] == 1)
            .map(|(key, _)| encode_key(key)[1..].to_owned())
            .collect();
        processed.sort();
        serde_json::json!({
            "adds": self.pairs(Table::Adds),
            "dirty": kv::read(&self.kv, is_dirty).unwrap(),
            "heads": heads,
            "processed": processed,
            "tombstones": self.pairs(Table::Tombs),
            "values": values,
        })
    }
}

/// Returns the name of a DAG node in a Go peer's datastore.
fn name(cid: &Cid) -> String {
    encode_key(&cid.hash().to_bytes())[1..].to_owned()
}

pub(super) fn cid(text: &Value) -> Cid {
    text.as_str().unwrap().parse().unwrap()
}

pub(super) fn replay(history: &Value) -> Replica {
    let mut replica = Replica::new();
    let mut withheld = HashMap::new();
    for step in history["steps"].as_array().unwrap() {
        if let Some(block) = step["block"].as_str() {
            let cid = cid(&step["node"]);
            let block = hex::decode(block).unwrap();
            let place = if step["withheld"] == true {
                &mut withheld
            } else {
                &mut replica.known
            };
            place.insert(cid, block);
        } else if let Some(tips) = step["announce"].as_array() {
            let tips: Vec<_> = tips.iter().map(cid).collect();
            replica.feed(Event::Announced(&tips));
        } else if step.get("serve").is_some() {
            replica.known.extend(withheld.drain());
        }
    }
    replica
}

#[test]
fn recorded_histories_produce_same_state_as_go() {
    let mut n_histories = 0;
    for line in include_str!("../../../fixtures/crdt/histories.jsonl").lines() {
        let mut history: Value = serde_json::from_str(line).unwrap();
        let replica = replay(&history);
        // A recorded test history has an `ours` entry with a different expected result if
        // ipfs-cluster-rs deliberately differs from go-ds-crdt.
        let variant = if history["ours"].is_null() {
            "expected"
        } else {
            "ours"
        };
        history[variant].as_object_mut().unwrap().remove("listed");
        let found = replica.describe();
        let expected = &history[variant];
        assert_eq!(found, *expected, "history {}", history["name"]);
        n_histories += 1;
    }
    assert_eq!(n_histories, 28);
}

#[test]
fn merging_nodes_one_by_one_produces_same_values() {
    for line in include_str!("../../../fixtures/crdt/histories.jsonl").lines() {
        let history: Value = serde_json::from_str(line).unwrap();
        let name = history["name"].as_str().unwrap();
        if !name.starts_with("random") {
            continue;
        }
        let mut replica = Replica::new();
        for step in history["steps"].as_array().unwrap() {
            if let Some(block) = step["block"].as_str() {
                let cid = cid(&step["node"]);
                replica.known.insert(cid, hex::decode(block).unwrap());
                replica.feed(Event::Announced(&[cid]));
            }
        }
        assert_eq!(
            replica.describe()["values"],
            history["expected"]["values"],
            "history {name}"
        );
    }
}

#[test]
fn go_nodes_round_trip_byte_for_byte() {
    let recorded: Value =
        serde_json::from_str(include_str!("../../../fixtures/crdt/nodes.json")).unwrap();
    for node in recorded["nodes"].as_array().unwrap() {
        let block = hex::decode(node[1].as_str().unwrap()).unwrap();
        assert_eq!(crdt_pb::node_cid(&block), cid(&node[0]));
        let node = crdt_pb::decode_node(&block).unwrap();
        assert_eq!(
            hex::encode(crdt_pb::encode_node(&node.links, &node.delta)),
            hex::encode(&block)
        );
    }
}

/// Repeats the writes of the recorded DAG nodes, and checks that each new node gets the recorded
/// CID.
#[test]
fn same_writes_produce_same_cids_as_go() {
    let recorded: Value =
        serde_json::from_str(include_str!("../../../fixtures/crdt/nodes.json")).unwrap();
    let mut replica = Replica::new();
    let mut n_created = 0;
    for recorded in recorded["nodes"].as_array().unwrap().iter().rev() {
        let cid = cid(&recorded[0]);
        let block = hex::decode(recorded[1].as_str().unwrap()).unwrap();
        let node = crdt_pb::decode_node(&block).unwrap();
        if node.links == replica.state.heads().list() {
            let n_before = replica.made.len();
            match (&node.delta.elements[..], &node.delta.tombstones[..]) {
                ([element], []) => replica.feed(Event::Put {
                    key: element.key,
                    value: element.value,
                }),
                ([], [tombstone]) => replica.feed(Event::Delete { key: tombstone.key }),
                (elements, tombstones) => {
                    let writes = elements.iter().map(|e| (e.key, Some(e.value)));
                    let deletes = tombstones.iter().map(|t| (t.key, None));
                    for (key, value) in deletes.chain(writes) {
                        replica.feed(Event::Queue {
                            key,
                            value,
                            is_journalled: true,
                        });
                    }
                    replica.feed(Event::Commit);
                }
            }
            assert_eq!(replica.made[n_before..], [cid]);
            n_created += 1;
        }
        replica.known.insert(cid, block);
        replica.feed(Event::Announced(&[cid]));
    }
    assert!(
        n_created > 20,
        "only {n_created} nodes were made over the recorded heads"
    );
}

#[test]
fn first_add_is_stored_inline_and_recorded_after_delete() {
    let mut replica = Replica::new();
    replica.feed(Event::Put {
        key: "/K",
        value: b"v",
    });
    assert!(replica.rows(Table::Adds).is_empty());
    let added = replica.pairs(Table::Adds);
    replica.feed(Event::Delete { key: "/K" });
    assert_eq!(
        (replica.rows(Table::Adds).len(), replica.pairs(Table::Adds)),
        (1, added)
    );
    replica.feed(Event::Put {
        key: "/K",
        value: b"w",
    });
    replica.feed(Event::Put {
        key: "/K",
        value: b"x",
    });
    assert_eq!(replica.pairs(Table::Adds).len(), 3);
    replica.feed(Event::Delete { key: "/K" });
    assert_eq!(
        (replica.values().len(), replica.pairs(Table::Tombs).len()),
        (0, 3)
    );
}

#[test]
fn deleting_absent_key_creates_no_node() {
    let mut replica = Replica::new();
    replica.feed(Event::Delete {
        key: "/AFKREIGH2AKISCAILDCQABSYG3DFR6CHU3FGPREGIYMSCK7E7AQA4S52ZY",
    });
    assert!(replica.made.is_empty() && replica.state.heads().is_empty());
}

#[test]
fn batched_delete_cancels_pending_writes_and_tombstones_stored_adds() {
    let mut replica = Replica::new();
    replica.feed(Event::Put {
        key: "/K",
        value: b"old",
    });
    replica.feed(Event::Queue {
        key: "/K",
        value: Some(b"new"),
        is_journalled: true,
    });
    replica.feed(Event::Queue {
        key: "/L",
        value: Some(b"other"),
        is_journalled: true,
    });
    replica.feed(Event::Queue {
        key: "/K",
        value: None,
        is_journalled: true,
    });
    assert_eq!(
        replica.rows(Table::Values).len(),
        1,
        "batched writes are invisible before the commit"
    );
    replica.feed(Event::Commit);
    let keys: Vec<_> = replica
        .rows(Table::Values)
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    assert_eq!(keys, [b"/L"]);
    assert!(replica.rows(Table::Journal).is_empty());
}

#[test]
fn pending_batch_survives_a_restart() {
    let mut replica = Replica::new();
    replica.feed(Event::Queue {
        key: "/K",
        value: Some(b"one"),
        is_journalled: true,
    });
    replica.feed(Event::Queue {
        key: "/L",
        value: None,
        is_journalled: true,
    });
    replica.state = kv::read(&replica.kv, State::load).unwrap();
    assert_eq!(replica.state.n_pending(), 2);
    replica.feed(Event::Queue {
        key: "/M",
        value: Some(b"two"),
        is_journalled: true,
    });
    replica.feed(Event::Commit);
    assert_eq!(replica.rows(Table::Values).len(), 2);
    assert!(replica.rows(Table::Journal).is_empty());
    replica.state = kv::read(&replica.kv, State::load).unwrap();
    assert_eq!(
        (
            replica.state.n_pending(),
            replica.state.heads().max_height()
        ),
        (0, 1)
    );
}

#[test]
fn batch_that_grows_too_large_is_committed_at_once() {
    let mut replica = Replica::new();
    let value = vec![7; 300_000];
    for key in ["/A", "/B", "/C"] {
        replica.feed(Event::Queue {
            key,
            value: Some(&value),
            is_journalled: false,
        });
    }
    assert_eq!(replica.made.len(), 0);
    replica.feed(Event::Queue {
        key: "/D",
        value: Some(&value),
        is_journalled: false,
    });
    assert_eq!((replica.made.len(), replica.state.n_pending()), (1, 0));
}

#[test]
fn cleaning_leaves_nothing() {
    let mut replica = Replica::new();
    replica.feed(Event::Put {
        key: "/K",
        value: b"v",
    });
    replica.feed(Event::Queue {
        key: "/L",
        value: Some(b"v"),
        is_journalled: true,
    });
    replica.feed(Event::MarkDirty(true));
    replica
        .kv
        .with_transaction(&mut |t| {
            clean(t).unwrap();
            store::Outcome::Commit
        })
        .unwrap();
    for table in Table::ALL {
        assert!(replica.rows(table).is_empty(), "{}", table.name());
    }
}

/// Makes a chain of three DAG nodes from another writer available for `replica` to fetch. Returns
/// their CIDs, newest first.
fn chain(replica: &mut Replica) -> Vec<Cid> {
    let mut writer = Replica::new();
    for key in ["/A", "/B", "/C"] {
        writer.feed(Event::Put { key, value: b"v" });
    }
    for cid in &writer.made {
        replica
            .known
            .insert(*cid, store::blocks::load(&writer.kv, cid).unwrap().unwrap());
    }
    writer.made.into_iter().rev().collect()
}

#[test]
fn restart_resumes_a_walk_without_a_new_announcement() {
    let mut replica = Replica::new();
    let chain = chain(&mut replica);
    let bottom = replica.known.remove(&chain[2]).unwrap();
    replica.feed(Event::Announced(&chain[..1]));
    assert_eq!((replica.values().len(), replica.state.n_stalled()), (2, 1));
    replica.known.insert(chain[2], bottom);
    replica.restart();
    assert_eq!(
        (replica.state.n_unfinished(), replica.state.has_more()),
        (1, true)
    );
    replica.feed(Event::Continue);
    assert_eq!(
        (replica.values().len(), replica.state.n_unfinished()),
        (3, 0)
    );
    assert!(!kv::read(&replica.kv, is_dirty).unwrap());
}

#[test]
fn dirty_flag_triggers_full_dag_walk() {
    let mut replica = Replica::new();
    let chain = chain(&mut replica);
    replica.feed(Event::Announced(&chain[..1]));
    kv::write(&replica.kv, |t| {
        t.delete(Table::Blocks, &blocks::key(&chain[1]))
    })
    .unwrap();
    replica.feed(Event::MarkDirty(true));
    replica.restart();
    replica.feed(Event::Repair);
    assert_eq!(replica.rows(Table::Blocks).len(), 3);
    assert_eq!(replica.state.heads().list(), chain[..1]);
    assert!(
        !kv::read(&replica.kv, is_dirty).unwrap() && replica.rows(Table::Unfinished).is_empty()
    );
}

#[test]
fn unavailable_tip_is_dropped_until_announced_again() {
    let mut replica = Replica::new();
    let chain = chain(&mut replica);
    let top = replica.known.remove(&chain[0]).unwrap();
    replica.feed(Event::Announced(&chain[..1]));
    assert!(replica.state.heads().is_empty() && !kv::read(&replica.kv, is_dirty).unwrap());
    replica.known.insert(chain[0], top);
    replica.feed(Event::Announced(&chain[..1]));
    assert_eq!(replica.state.heads().list(), chain[..1]);
}

#[test]
fn delete_that_uncovers_older_value_is_reported_as_put() {
    let mut one = Replica::new();
    let mut other = Replica::new();
    one.feed(Event::Put {
        key: "/K",
        value: b"one",
    });
    other.feed(Event::Put {
        key: "/K",
        value: b"other",
    });
    other.feed(Event::Delete { key: "/K" });
    for cid in &other.made {
        one.known
            .insert(*cid, store::blocks::load(&other.kv, cid).unwrap().unwrap());
    }
    one.feed(Event::Announced(&other.made[..1]));
    assert_eq!(one.values()["/K"].1, b"other");
    one.changes.clear();
    one.feed(Event::Announced(&other.made[1..]));
    assert_eq!(
        one.changes,
        [Change::Put {
            key: "/K".into(),
            value: b"one".into(),
            before: Some(b"other".into())
        }]
    );
}

#[test]
fn delete_merged_before_its_add_is_reported_once() {
    let mut one = Replica::new();
    one.feed(Event::Put {
        key: "/K",
        value: b"one",
    });
    let add = one.made[0];
    one.feed(Event::Delete { key: "/K" });
    let mut other = Replica::new();
    let tip = one.made[1];
    for cid in [add, tip] {
        other
            .known
            .insert(cid, store::blocks::load(&one.kv, &cid).unwrap().unwrap());
    }
    other.feed(Event::Announced(&[tip]));
    assert!(other.values().is_empty());
    assert_eq!(other.changes, [Change::Deleted { key: "/K".into() }]);
}

#[test]
fn compacted_set_keeps_one_row_per_key() {
    let mut replica = Replica::new();
    for value in [&b"non-lean"[..], b"too"] {
        replica.feed(Event::Put { key: "/K", value });
    }
    replica.feed(Event::Lean(true));
    for n in 0..10_u8 {
        replica.feed(Event::Put {
            key: "/K",
            value: &[n],
        });
        replica.feed(Event::Queue {
            key: "/L",
            value: Some(&[n]),
            is_journalled: false,
        });
        replica.feed(Event::Commit);
    }
    replica.feed(Event::Compact(0));
    let n_rows =
        [Table::Values, Table::Adds, Table::Tombs, Table::Blocks].map(|t| replica.rows(t).len());
    assert_eq!(n_rows, [2, 0, 0, 1]);
    // The compacted state is sufficient to delete a key after a restart.
    replica.restart();
    replica.feed(Event::Delete { key: "/K" });
    assert_eq!(replica.values().into_keys().collect::<Vec<_>>(), ["/L"]);
}

#[test]
fn interrupted_snapshot_does_not_affect_next_snapshot() {
    let mut from = Replica::new();
    let mut to = Replica::new();
    from.feed(Event::Put {
        key: "/A",
        value: b"a",
    });
    to.feed(Event::Put {
        key: "/B",
        value: b"b",
    });
    let mut nodes = from.merged();
    nodes.extend(to.merged());
    to.feed(Event::Take(Step::Begin));
    to.feed_all_nodes(nodes, 2);
    to.restart();
    assert!(!to.state.can_merge_snapshot() && !to.state.is_merging_snapshot());
    to.feed(Event::Continue);
    assert!(to.state.can_merge_snapshot() && to.rows(Table::Merged).is_empty());
    // The DAG node hashes of the interrupted snapshot must not count as part of the next snapshot.
    to.feed(Event::Take(Step::Begin));
    to.feed(Event::Take(Step::Rows {
        range: "",
        after: "",
        to: None,
        rows: &[],
    }));
    assert_eq!(to.values().len(), 1);
}

#[test]
fn no_chunk_of_a_checkpoint_is_too_large_for_go_peers() {
    use wire::bitswap_pb::MAX_BLOCK_BYTES;
    let mut replica = Replica::new();
    let sizes = [500 << 10, crdt_pb::MAX_VALUE_BYTES, 1, 5 << 20, 1];
    for (n, size) in sizes.into_iter().enumerate() {
        replica.feed(Event::Put {
            key: &format!("/K{n}"),
            value: &vec![7; size],
        });
    }
    replica.feed(Event::Root);
    let block_of = |cid: &Cid| blocks::load(&replica.kv, cid).unwrap().unwrap();
    let top = block_of(replica.made.last().unwrap());
    let mut keys = Vec::new();
    for chunk in crdt_pb::decode_node(&top)
        .unwrap()
        .links
        .iter()
        .map(block_of)
    {
        assert!(
            chunk.len() <= MAX_BLOCK_BYTES,
            "a chunk of {} bytes",
            chunk.len()
        );
        let node = crdt_pb::decode_node(&chunk).unwrap();
        keys.extend(
            node.delta
                .elements
                .iter()
                .map(|element| element.key.to_owned()),
        );
    }
    keys.sort();
    assert_eq!(keys, ["/K0", "/K1", "/K2", "/K4"]);
}
