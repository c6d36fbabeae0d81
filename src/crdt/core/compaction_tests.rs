//! Tests for keys that were written very many times, and for the removal of their older versions.

use store::kv;
use wire::bitswap_pb::MAX_BLOCK_BYTES;

use super::tests::Replica;
use super::*;
use crate::protocol::set_pb::{Entry, SnapshotHeader};

/// Makes the replica `to` merge all DAG nodes of the replica `from`.
fn receive(from: &Replica, to: &mut Replica) {
    for (key, row) in from.rows(Table::Blocks) {
        assert!(
            row.len() <= MAX_BLOCK_BYTES,
            "Go peers cannot fetch a node of {} bytes",
            row.len()
        );
        to.known
            .insert(crdt_pb::cid_of_multihash(&key).unwrap(), row[1..].to_vec());
    }
    to.feed(Event::Announced(&from.state.heads().list()));
}

fn find(replica: &Replica) -> Option<prune::Plan> {
    kv::read(&replica.kv, |view| prune::find(&mut Vec::new(), view)).unwrap()
}

/// Returns a replica that got `n_adds` live adds of one key from a snapshot. The winning add has
/// `value`.
fn with_many_adds(n_adds: u64, value: &[u8]) -> Replica {
    let cid = |n: u64| crdt_pb::node_cid(&n.to_be_bytes());
    let add = |n| {
        let value = if n == n_adds {
            value.to_vec()
        } else {
            b"old".to_vec()
        };
        Add {
            node: blocks::key(&cid(n)),
            priority: n,
            value,
            stands_for: None,
        }
    };
    let rows = [Entry {
        key: "/K".into(),
        adds: (1..=n_adds).map(add).collect(),
    }];
    let nodes: Vec<_> = rows[0].adds.iter().map(|add| add.node.clone()).collect();
    let header = SnapshotHeader {
        heads: vec![(cid(n_adds), n_adds)],
        ..SnapshotHeader::default()
    };
    let mut replica = Replica::new();
    replica.feed(Event::Lean(true));
    let rows = Step::Rows {
        range: "",
        after: "",
        to: None,
        rows: &rows,
    };
    replica.feed(Event::Take(Step::Begin));
    replica.feed_all_nodes(nodes, n_adds + 1);
    for step in [rows, Step::End(&header)] {
        replica.feed(Event::Take(step));
    }
    replica
}

#[test]
fn pruning_leaves_one_add_of_a_key_that_was_written_often() {
    let mut replica = with_many_adds(100, b"new");
    let plan = find(&replica).unwrap();
    replica.changes.clear();
    replica.feed(Event::Prune(&plan));
    assert_eq!(replica.live(&["/K"])[0].len(), 1);
    assert_eq!(replica.values()["/K"], (100, b"new".to_vec()));
    assert!(
        replica.changes.is_empty()
            && replica.rows(Table::Adds).is_empty()
            && find(&replica).is_none()
    );
}

#[test]
fn pruning_keeps_an_add_that_a_late_delete_has_not_seen() {
    let mut one = Replica::new();
    let mut other = Replica::new();
    one.feed(Event::Put {
        key: "/K",
        value: b"concurrent",
    });
    other.feed(Event::Put {
        key: "/OTHER",
        value: b"v",
    });
    other.feed(Event::Put {
        key: "/K",
        value: b"higher",
    });
    receive(&other, &mut one);
    other.feed(Event::Delete { key: "/K" });
    one.feed(Event::Lean(true));
    let mut plan = find(&one).unwrap();
    let confirm = |other: &Replica| {
        kv::read(&other.kv, |view| prune::complete_heads(&plan.heads, view)).unwrap()
    };
    assert_eq!(confirm(&other), None);
    receive(&one, &mut other);
    let theirs = confirm(&other).unwrap();
    plan.heads.extend(theirs);
    // Pruning must keep an add that is concurrent with a delete of its key, both before and after
    // the delete is merged.
    one.feed(Event::Prune(&plan));
    receive(&other, &mut one);
    one.feed(Event::Prune(&plan));
    assert_eq!(one.values()["/K"].1, b"concurrent");
}

#[test]
fn pruning_keeps_base_of_conditional_add() {
    let mut replica = with_many_adds(3, b"pinned");
    for (read, value) in [(&b"pinned"[..], &b"repaired"[..]), (b"repaired", b"again")] {
        replica.feed(Event::Replace(&[Replacement {
            key: "/K",
            read,
            value,
        }]));
    }
    let plan = find(&replica).unwrap();
    replica.feed(Event::Prune(&plan));
    replica.feed(Event::Settle { key: "/K" });
    assert_eq!(replica.live(&["/K"])[0].len(), 2);
    assert_eq!(replica.values()["/K"].1, b"again");
}

#[test]
fn large_tombstone_sets_are_split_into_nodes_that_go_peers_can_fetch() {
    let largest = vec![7; crdt_pb::MAX_VALUE_BYTES];
    for (n_adds, value) in [(70_000, None), (1000, Some(&largest))] {
        let mut replica = with_many_adds(n_adds, b"v");
        let mut other = with_many_adds(n_adds, b"v");
        replica.feed(
            value.map_or(Event::Delete { key: "/K" }, |value| Event::Put {
                key: "/K",
                value,
            }),
        );
        receive(&replica, &mut other);
        assert_eq!(other.live(&["/K"])[0].len(), usize::from(value.is_some()));
        assert!(other.values() == replica.values());
        assert_eq!(other.rows(Table::Heads), replica.rows(Table::Heads));
    }
}

#[test]
fn go_peer_reads_and_deletes_a_key_with_many_adds_in_a_checkpoint() {
    let value = vec![7; crdt_pb::MAX_VALUE_BYTES];
    let mut replica = with_many_adds(9000, &value);
    let mut go = Replica::new();
    go.make_go_peer();
    replica.feed(Event::Root);
    receive(&replica, &mut go);
    assert!(go.values()["/K"].1 == value);
    go.feed(Event::Delete { key: "/K" });
    receive(&go, &mut replica);
    assert_eq!(replica.values().len(), 0);
}

#[test]
fn backfill_skips_blocks_covered_by_checkpoint() {
    let mut replica = with_many_adds(3, b"v");
    replica.feed(Event::Lean(false));
    replica.feed(Event::Repair);
    assert!(kv::read(&replica.kv, needs_checkpoint).unwrap());
    let fetches = replica.feed_one(Event::Repair);
    let fetched: Vec<_> = fetches.iter().map(|fetch| fetch.cid).collect();
    assert_eq!(fetched, replica.state.heads().list());
    replica.feed(Event::Root);
    replica.feed(Event::Repair);
    assert!(!kv::read(&replica.kv, needs_checkpoint).unwrap());
}

#[test]
fn pruned_key_is_added_again_for_go_peers_because_they_unpin_for_any_tombstone() {
    for is_pruned in [false, true] {
        let mut replica = with_many_adds(3, b"v");
        if is_pruned {
            replica.feed(Event::Prune(&find(&replica).unwrap()));
        }
        for event in [Event::Lean(false), Event::Repair, Event::Root] {
            replica.feed(event);
        }
        let checkpoint = replica.state.heads().list();
        let values = replica.values();
        (0..3).for_each(|_| replica.feed(Event::Reconcile(&[])));
        assert_eq!(
            replica.state.heads().list() != checkpoint,
            is_pruned,
            "whether a correction was written"
        );
        assert_eq!(replica.values(), values);
    }
}
