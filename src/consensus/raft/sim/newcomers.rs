//! Members that begin with an empty folder, in the situations that random histories seldom reach.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::super::{Raft, chance};
use super::world::World;
use super::{PATIENCE, value_of};
use crate::consensus::Consensus as _;
use crate::consensus::suite::{cid, pin};

fn member(world: &World, n: usize) -> Arc<Raft> {
    world.handles.lock().unwrap()[n].clone().unwrap()
}

fn part(world: &World, one: usize, other: usize) {
    world.cut(one, other, true);
    world.cut(other, one, true);
}

async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waited = async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, waited).await.unwrap();
}

/// Node 0 has never met node 1, and misses that 1 is replaced by 3. Then 1 comes back empty, and reaches 0 alone.
async fn comes_back_to_one_that_missed_it(mut world: World) {
    (1..4).for_each(|other| part(&world, 0, other));
    world.launch(3, true).await;
    let (stale, current, returning) = (member(&world, 0), member(&world, 2), world.nodes[1].peer);
    until(async || current.add_peer(world.nodes[3].peer).await.is_ok()).await;
    until(async || current.rm_peer(returning).await.is_ok()).await;
    world.wipe(1).await;
    until(async || current.log_pin(pin(0, "1")).await.is_ok()).await;

    world.net.heal();
    [(0, 2), (0, 3), (1, 2), (1, 3)].into_iter().for_each(|(one, other)| part(&world, one, other));
    world.launch(1, true).await;
    sleep(Duration::from_secs(10)).await;
    assert!(stale.log_pin(pin(0, "2")).await.is_err(), "there is a second majority");

    world.net.heal();
    until(async || current.add_peer(returning).await.is_ok()).await;
    until(async || (0..4).all(|n| value_of(&member(&world, n), &cid(0)) == Some(1))).await;
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_comes_back_empty_elects_no_peer_that_missed_its_removal() {
    chance::seed(1);
    comes_back_to_one_that_missed_it(World::start(4, 3, None).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_comes_back_empty_follows_no_leader_that_missed_its_removal() {
    chance::seed(2);
    let world = World::start(4, 3, None).await;
    part(&world, 0, 1);
    // before the timer of any other is over
    member(&world, 0).local.engine().trigger().elect().await.unwrap();
    until(async || world.leader() == Some(0)).await;
    comes_back_to_one_that_missed_it(world).await;
}

#[tokio::test(start_paused = true)]
async fn founders_that_are_started_as_newcomers_begin_the_cluster() {
    chance::seed(3);
    let mut world = World::start(3, 3, None).await;
    for n in [1, 2] {
        world.wipe(n).await;
        world.launch(n, true).await;
    }
    until(async || member(&world, 2).log_pin(pin(0, "1")).await.is_ok()).await;
    until(async || (0..3).all(|n| value_of(&member(&world, n), &cid(0)) == Some(1))).await;
    world.end().await;
}
