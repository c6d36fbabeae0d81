//! Simulates the removal (pruning) of older versions of keys during concurrent writes. A version
//! must not be pruned if it would later have become its key's current value again.

use std::sync::atomic::{AtomicUsize, Ordering};

use store::kv;
use wire::key::decode_key;

use super::super::prune::{self, Plan};
use super::*;

/// Replica 0's plan for removing older versions of keys, and the replicas that have not confirmed
/// the plan yet.
struct Round {
    plan: Plan,
    heads: Vec<Cid>,
    unconfirmed: Vec<usize>,
}

/// Records enough of a history to determine what the result would have been without pruning.
#[derive(Default)]
struct Oracle {
    /// Key, DAG node and priority of each version that was pruned.
    pruned: Vec<(String, Vec<u8>, u64)>,
    /// For each tombstone from a user's operation: its key, and all DAG nodes that its writer had
    /// merged. Without pruning, the operation would have deleted every version of the key that
    /// those DAG nodes wrote.
    deletes: Vec<(String, BTreeSet<Vec<u8>>)>,
}

impl World {
    fn observed_step(&mut self, oracle: &mut Oracle) {
        let before: Vec<_> = self
            .replicas
            .iter()
            .map(|replica| (replica.made.len(), replica.merged()))
            .collect();
        self.step();
        for (replica, (n_created, merged)) in self.replicas.iter().zip(before) {
            for cid in &replica.made[n_created..] {
                let block = blocks::load(&replica.kv, cid).unwrap().unwrap();
                for tombstone in crdt_pb::decode_node(&block).unwrap().delta.tombstones {
                    let known = merged
                        .iter()
                        .cloned()
                        .chain(decode_key(tombstone.id.as_bytes()));
                    oracle
                        .deletes
                        .push((tombstone.key.to_owned(), known.collect()));
                }
            }
        }
    }

    /// Performs the next step of planning, confirming or executing a pruning. Replicas are often
    /// synchronized first, because otherwise few plans would ever be confirmed.
    fn prune_step(&mut self, round: Option<Round>, oracle: &mut Oracle) -> Option<Round> {
        let n_replicas = self.replicas.len();
        let Some(mut round) = round else {
            let from = self.chance.below(n_replicas);
            self.transfer_snapshot(0, from);
            let plan = kv::read(&self.replicas[0].kv, |view| {
                prune::find(&mut Vec::new(), view)
            })
            .unwrap()?;
            return Some(Round {
                heads: plan.heads.clone(),
                plan,
                unconfirmed: (1..n_replicas).collect(),
            });
        };
        if let Some(&member) = round.unconfirmed.last() {
            if !self.chance.one_in(3) {
                self.transfer_snapshot(member, 0);
            }
            let heads = kv::read(&self.replicas[member].kv, |view| {
                prune::complete_heads(&round.heads, view)
            });
            if let Some(heads) = heads.unwrap() {
                round.plan.heads.extend(heads);
                round.unconfirmed.pop();
            }
            return Some(round);
        }
        if !self.chance.one_in(3) {
            (1..n_replicas).for_each(|from| self.transfer_snapshot(0, from));
        }
        let before = live(&self.replicas[0]);
        let values = self.replicas[0].values();
        self.feed(0, Event::Prune(&round.plan));
        assert_eq!(self.replicas[0].values(), values);
        oracle
            .pruned
            .extend(before.difference(&live(&self.replicas[0])).cloned());
        None
    }
}

fn live(replica: &Replica) -> BTreeSet<(String, Vec<u8>, u64)> {
    let read = kv::read(&replica.kv, |view| {
        let mut found = BTreeSet::new();
        for key in KEYS {
            found.extend(
                adds::live(key, view)?
                    .into_iter()
                    .map(|add| (key.to_owned(), add.node, add.priority)),
            );
        }
        Ok::<_, Error>(found)
    });
    read.unwrap()
}

#[test]
fn pruning_never_removes_add_that_could_win_again() {
    let n_pruned = AtomicUsize::new(0);
    histories("SIM", 50, |seed| {
        let mut world = World::new(seed * 3 + 2);
        // Turn compaction off on all replicas but the first. They then keep the versions that they
        // overwrite, so that there is something to prune.
        (1..world.replicas.len()).for_each(|at| world.feed(at, Event::Lean(false)));
        // The oracle observes only the writes of whole steps.
        world.may_write_meanwhile = false;
        let mut oracle = Oracle::default();
        let mut round = None;
        for _ in 0..150 {
            world.observed_step(&mut oracle);
            if world.chance.one_in(5) {
                round = world.prune_step(round, &mut oracle);
            }
        }
        world.heal();
        assert_converged(&world, seed);
        let values = world.replicas[0].values();
        for (key, node, priority) in &oracle.pruned {
            let is_superseded = values
                .get(key)
                .is_some_and(|(current, _)| current > priority);
            let is_deleted = oracle
                .deletes
                .iter()
                .any(|(deleted, known)| deleted == key && known.contains(node));
            assert!(
                is_superseded || is_deleted,
                "seed {seed}: {key} has lost an add of height {priority}"
            );
        }
        resolve_conflicts(&mut world, seed);
        assert_converged(&world, seed);
        assert_values_match_live_adds(&world, seed);
        n_pruned.fetch_add(oracle.pruned.len(), Ordering::Relaxed);
    });
    assert!(
        n_pruned.into_inner() > 0 || std::env::var_os("SIM_SEED").is_some(),
        "nothing was pruned"
    );
}
