//! Seeded histories in which a whole machine returns to a disk snapshot, and elects a leader with
//! a member that has missed writes. The third member must not lose those writes silently.

use std::ops::Range;
use std::time::Duration;

use base::task::wake_order::Ordered;
use cluster_types::testing::chance::{Chance, histories};
use consensus_suite::{cid, pin};
use futures::FutureExt as _;
use state::consensus::Consensus as _;
use tokio::time::sleep;

use super::scenarios::{member, running_cluster, wait_until};
use super::value_of;
use super::world::World;

async fn write(world: &World, through: usize, pins: Range<u64>) {
    for n in pins {
        wait_until(async || member(world, through).log_pin(pin(n, "2")).await.is_ok()).await;
    }
    sleep(Duration::from_secs(2)).await;
}

async fn run(seed: u64) {
    let mut chance = Chance::new(seed);
    let (mut world, mut roles) = running_cluster(seed).await;
    roles.rotate_left(chance.below(3));
    let [intact, restored, stale] = roles;

    world.back_up(restored);
    world.crash(stale).await;
    write(&world, intact, 1..2 + chance.below(5) as u64).await;

    world.crash(intact).await;
    world.crash(restored).await;
    world.launch(restored, false).await;
    world.launch(stale, false).await;

    // The new log may be shorter or longer than the old one, or compacted.
    let n_later = [1, 8, 40][chance.below(3)];
    write(&world, stale, 100..100 + n_later).await;
    if chance.one_in(3) {
        let leader = world.leader().unwrap();
        world.crash(leader).await;
        world.launch(leader, false).await;
        write(&world, stale, 200..201).await;
    }

    world.launch(intact, false).await;
    sleep(Duration::from_secs(20)).await;

    let has_stopped = |n| {
        let raft = member(&world, n);
        raft.local.divergence.wait().now_or_never().is_some()
    };
    assert!(roles.into_iter().any(has_stopped), "nobody has noticed");
    assert_eq!(value_of(&member(&world, intact), &cid(1)), Some(2));
    assert_eq!(value_of(&member(&world, stale), &cid(100)), Some(2));
    world.stop().await;
}

#[test]
fn no_member_drops_applied_writes_after_a_rollback() {
    histories("ROLLBACK", 24, |seed| {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build().unwrap();
        runtime.block_on(Ordered::new(run(seed)));
    });
}
