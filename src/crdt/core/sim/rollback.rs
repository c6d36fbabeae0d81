//! Simulation of a Go peer that returns with its old datastore after the other peers have compacted
//! the history.

use super::*;

fn pins(replica: &Replica) -> Vec<(String, Vec<u8>)> {
    replica
        .values()
        .into_iter()
        .map(|(key, (_, value))| (key, value))
        .collect()
}

impl World {
    fn run_and_heal(&mut self, n_steps: usize) {
        (0..n_steps).for_each(|_| self.step());
        self.heal();
    }

    fn feed_all(&mut self, event: impl Fn() -> Event<'static>) {
        (0..self.replicas.len()).for_each(|at| self.feed(at, event()));
    }
}

#[test]
fn go_peer_converges_on_its_old_datastore() {
    histories("SIM", 50, |seed| {
        let mut world = World::new(seed * 3 + 2);
        world.feed_all(|| Event::Lean(false));
        let go = world.replicas.len();
        world.replicas.push(Replica::new());
        world.replicas[go].make_go_peer();
        world.feed(
            go,
            Event::Put {
                key: KEYS[0],
                value: b"first",
            },
        );
        world.run_and_heal(40);
        if world.chance.one_in(3) {
            // The other peers only learn of this write after the Go peer returns.
            world.write(go);
        }
        let old = world.replicas.pop().unwrap();

        world.feed_all(|| Event::Lean(true));
        world.run_and_heal(40);
        world.feed_all(|| Event::Compact(0));
        world.run_and_heal(10);
        world.feed_all(|| Event::Lean(false));

        world.replicas.push(old);
        if world.chance.one_in(2) {
            // The Go peer merges the blocks that still exist, but misses the write just before the
            // checkpoint.
            world.heal();
            world.write(0);
        }
        world.feed(0, Event::Root);
        if world.chance.one_in(2) {
            // This delete is concurrent with the checkpoint, so it does not remove the copy of the
            // key that the checkpoint contains.
            world.feed(1, Event::Delete { key: KEYS[1] });
        }
        world.heal();
        let before = world.replicas[0].values();
        for round in 0..6 {
            let heads = world.replicas[go].state.heads().list();
            world.feed(0, Event::Reconcile(&heads));
            if round == 0 && world.chance.one_in(2) {
                world.restart(0);
            }
            world.heal();
        }
        assert_eq!(
            world.replicas[0].values(),
            before,
            "seed {seed}: the corrections changed the pinset"
        );
        assert_eq!(
            pins(&world.replicas[go]),
            pins(&world.replicas[0]),
            "seed {seed}: after the corrections"
        );

        // Later writes and deletes by Go or Rust peers must not resurrect old values.
        for _ in 0..8 {
            let at = world.chance.below(go + 1);
            world.write(at);
            world.heal();
            for replica in &world.replicas {
                assert_eq!(
                    pins(replica),
                    pins(&world.replicas[0]),
                    "seed {seed}: after a write of {at}"
                );
            }
        }
    });
}
