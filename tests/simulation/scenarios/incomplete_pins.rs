//! Garbage collection beside pins that no daemon can complete.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use tokio::time::sleep;

use crate::harness::{Blocks, Content, NO_SPACE, Shape, Sim, mins, on, simulate};

/// Gives each daemon some blocks of a DAG of four, and pins it on the first.
async fn pin_parts(sim: &Sim, parts: &[&[u32]]) -> Content {
    let content = Content::new(0);
    let shape = Shape {
        n_blocks: 4,
        ..Shape::default()
    };
    sim.ipfs.define(&content, shape);
    for (at, part) in parts.iter().enumerate() {
        sim.ipfs.put_blocks(at, &content, blocks(part));
    }

    sim.pin(0, &content, on(&[0])).await.unwrap();
    sleep(mins(3)).await;
    content
}

fn blocks(numbers: &[u32]) -> Blocks {
    Blocks::union(numbers.iter().copied().map(Blocks::only))
}

/// Collects on a daemon, and returns how many blocks its peer says that it has kept.
async fn collect(sim: &Sim, at: usize) -> u64 {
    let garbage = Content::new(1);
    sim.ipfs.put(at, &garbage);

    let report = sim.peer(at).collect_garbage(true).await.unwrap();

    assert!(sim.ipfs.stored(at, &garbage).is_empty());
    report.kept.values().map(|kept| kept.blocks).sum()
}

#[test]
fn half_available_pin_keeps_its_blocks_until_it_is_removed() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = pin_parts(&sim, &[&[0, 1], &[2]]).await;

        assert_eq!(collect(&sim, 0).await, 3);
        assert_eq!(collect(&sim, 1).await, 1);
        assert_eq!(sim.ipfs.stored(0, &content), blocks(&[0, 1, 2]));
        assert_eq!(sim.ipfs.stored(1, &content), blocks(&[2]));

        sim.peer(0).unpin(content.cid).await.unwrap();
        sleep(mins(1)).await;
        for at in 0..2 {
            assert_eq!(collect(&sim, at).await, 0);
            assert!(sim.ipfs.stored(at, &content).is_empty());
        }
    });
}

#[test]
fn full_daemon_gives_up_a_first_download() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        pin_parts(&sim, &[&[0, 1]]).await;
        sim.ipfs.set_refusal(0, NO_SPACE);

        assert_eq!(collect(&sim, 0).await, 0);
    });
}

#[test]
fn remains_of_a_last_replica_are_kept_and_a_full_daemon_does_not_delete_them() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let content = pin_parts(&sim, &[&[0, 1, 2, 3]]).await;
        sim.ipfs.corrupt(0, &content);
        sim.ipfs.forget_pins(0);
        sleep(mins(1)).await;

        assert_eq!(collect(&sim, 0).await, 3);

        sim.ipfs.set_refusal(0, NO_SPACE);
        let refusal = sim.peer(0).repo_gc(true).await.unwrap_err().message;
        assert!(refusal.contains(&format!("pin rm {}", content.cid)));
        assert_eq!(sim.ipfs.stored(0, &content), blocks(&[0, 1, 2]));
    });
}
