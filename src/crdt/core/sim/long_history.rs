//! Simulates clusters that outlive their founders. Members join with deferred history, return with
//! old writes after a long absence, and leave. Followers never get the old hashes.
//!
//! The oracle keeps every DAG node that was ever written. After each step, a replica that lacks no
//! ancestor of its heads must have no add that an ancestor deletes, and must have every add of an
//! ancestor that no node deletes.

use std::sync::atomic::{AtomicUsize, Ordering};

use wire::key::encode_key;

use super::*;

/// A key, and the id of one of its adds.
type AddId = (String, String);

/// Far more pages than the history of a simulation has.
const ALL_PAGES: usize = 500;

impl World {
    /// Runs random steps, and checks all replicas after each.
    fn run_checked(&mut self, n_steps: usize, seed: u64) {
        for _ in 0..n_steps {
            self.step();
            self.assert_true_to_history(seed);
        }
    }

    fn assert_true_to_history(&self, seed: u64) {
        let (_, ever_deleted) = self.changes_below(self.written.keys().copied().collect());

        for (at, replica) in self.replicas.iter().enumerate() {
            if replica.state.n_unfinished() > 0 {
                continue;
            }

            let (added, deleted) = self.changes_below(replica.state.heads().list());
            let mut live = BTreeSet::new();
            for (key, ids) in KEYS.iter().zip(replica.live(&KEYS)) {
                live.extend(ids.into_iter().map(|id| ((*key).to_owned(), id)));
            }

            let returned = live.intersection(&deleted).next();
            assert_eq!(returned, None, "seed {seed}: deleted, but live on {at}");
            let lost = added
                .difference(&ever_deleted)
                .find(|add| !live.contains(add));
            assert_eq!(lost, None, "seed {seed}: never deleted, but lost on {at}");
        }
    }

    /// Returns the adds that some nodes and their ancestors create, and those that they delete.
    fn changes_below(&self, mut nodes: Vec<Cid>) -> (BTreeSet<AddId>, BTreeSet<AddId>) {
        let mut added = BTreeSet::new();
        let mut deleted = BTreeSet::new();
        let mut seen: BTreeSet<Cid> = nodes.iter().copied().collect();

        while let Some(cid) = nodes.pop() {
            let node = crdt_pb::decode_node(&self.written[&cid]).unwrap();
            let id = encode_key(&blocks::key(&cid));
            for element in &node.delta.elements {
                added.insert((element.key.to_owned(), id.clone()));
            }
            for tombstone in &node.delta.tombstones {
                deleted.insert((tombstone.key.to_owned(), tombstone.id.to_owned()));
            }
            nodes.extend(node.links.into_iter().filter(|link| seen.insert(*link)));
        }
        (added, deleted)
    }

    /// Lets the replicas write a long history, and delete its blocks.
    fn age(&mut self) {
        self.heal();
        for _ in 0..12 {
            self.write(0);
        }
        self.heal();

        for at in 0..self.replicas.len() {
            self.feed(at, Event::Compact(0));
        }
    }

    /// Adds a replica at the end, which takes a snapshot of replica 0.
    fn join(&mut self) -> usize {
        let at = self.replicas.len();
        self.replicas.push(Replica::new());
        self.feed(at, Event::Lean(true));
        self.transfer_snapshot(at, 0);
        at
    }

    /// Removes a replica that is no follower. The world must be healed.
    fn remove(&mut self, at: usize) -> Replica {
        let moved = |follower: &usize| follower - usize::from(*follower > at);
        self.followers = self.followers.iter().map(moved).collect();
        self.replicas.remove(at)
    }

    pub(super) fn download_all_history(&mut self) {
        for at in 0..self.replicas.len() {
            for from in 0..self.replicas.len() {
                self.download_history(at, from, ALL_PAGES);
            }
        }
    }
}

#[test]
fn no_pin_returns_or_is_lost_while_all_founders_are_replaced() {
    let n_deferred = AtomicUsize::new(0);
    histories("SIM", 30, |seed| {
        let mut world = World::new(seed * 3 + 2);
        world.run_checked(20, seed);
        world.heal();
        resolve_conflicts(&mut world, seed);

        // Nobody learns of these writes until their replica returns.
        let last = world.replicas.len() - 1;
        for _ in 0..world.chance.below(3) {
            world.write(last);
        }
        let mut absent = world.remove(last);
        let n_founders = world.replicas.len();

        for generation in 0..=n_founders {
            world.age();
            let joined = world.join();
            let has_deferred = world.replicas[joined].state.has_deferred();
            n_deferred.fetch_add(usize::from(has_deferred), Ordering::Relaxed);
            if generation == 0 {
                world.followers.insert(joined + 1);
                world.join();
            }

            world.run_checked(30, seed);
            world.heal();
            resolve_conflicts(&mut world, seed);
            if generation < n_founders {
                world.remove(0);
            }
        }

        // The absent replica meets a member that has only just joined.
        world.age();
        world.join();
        absent.restart();
        world.replicas.push(absent);
        world.run_checked(60, seed);

        world.heal();
        world.assert_true_to_history(seed);
        assert_converged(&world, seed);
        assert_no_pending_work(&world, seed);
        resolve_conflicts(&mut world, seed);
        assert_converged(&world, seed);
    });

    assert!(
        n_deferred.into_inner() > 0 || std::env::var_os("SIM_SEED").is_some(),
        "no history was deferred"
    );
}
