//! Scripted fault scenarios that random histories rarely or never reach.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus_suite::{cid, pin};
use openraft::EmptyNode;
use state::consensus::Consensus as _;
use tokio::time::{Instant, sleep, timeout};

use super::super::{Raft, rng};
use super::world::World;
use super::{PATIENCE, value_of};
use crate::protocol::Member;

pub(super) fn member(world: &World, n: usize) -> Arc<Raft> {
    world.handles.lock().unwrap()[n].clone().unwrap()
}

pub(super) fn part(world: &World, one: usize, other: usize) {
    world.cut(one, other, true);
    world.cut(other, one, true);
}

pub(super) async fn until(mut holds: impl AsyncFnMut() -> bool) {
    let waited = async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(PATIENCE, waited).await.unwrap();
}

/// Node 0 has never met node 1, and is partitioned while node 3 replaces node 1. Node 1 then restarts without its state
/// and can reach only node 0. The two must not form a quorum.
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
    rng::seed(1);
    comes_back_to_one_that_missed_it(World::start(4, 3, None).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_comes_back_empty_follows_no_leader_that_missed_its_removal() {
    rng::seed(2);
    let world = World::start(4, 3, None).await;
    part(&world, 0, 1);
    // Make node 0 campaign before the election timer of any other node expires.
    member(&world, 0).local.engine().trigger().elect().await.unwrap();
    until(async || world.leader() == Some(0)).await;
    comes_back_to_one_that_missed_it(world).await;
}

#[tokio::test(start_paused = true)]
async fn founders_that_are_started_as_newcomers_begin_the_cluster() {
    rng::seed(3);
    let mut world = World::start(3, 3, None).await;
    for n in [1, 2] {
        world.wipe(n).await;
        world.launch(n, true).await;
    }
    until(async || member(&world, 2).log_pin(pin(0, "1")).await.is_ok()).await;
    until(async || (0..3).all(|n| value_of(&member(&world, n), &cid(0)) == Some(1))).await;
    world.end().await;
}

/// Starts three members and one spare node, and commits one pin. Returns the members' node numbers, leader first.
pub(super) async fn running(seed: u64) -> (World, [usize; 3]) {
    rng::seed(seed);
    let world = World::start(4, 3, None).await;
    until(async || member(&world, 0).log_pin(pin(0, "1")).await.is_ok()).await;
    sleep(Duration::from_secs(5)).await;
    let leader = world.leader().unwrap();
    (world, [0, 1, 2].map(|n| (leader + n) % 3))
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_hangs_is_replaced() {
    let (world, [leader, other, _]) = running(1).await;
    let other = member(&world, other);
    world.nodes[leader].is_disk_stuck.store(true, Ordering::Relaxed);
    timeout(Duration::from_secs(20), other.log_pin(pin(1, "2"))).await.expect("writes go on").unwrap();
    assert_ne!(other.local.leader(), Some(world.nodes[leader].peer));
    world.nodes[leader].is_disk_stuck.store(false, Ordering::Relaxed);
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_host_hangs_is_replaced_within_two_election_timeouts() {
    let mut waits = Vec::new();
    for seed in 0..30 {
        let (mut world, [leader, other, _]) = running(seed).await;
        world.net.is_silent.store(true, Ordering::Relaxed);
        world.crash(leader).await;
        let began = Instant::now();
        until(async || member(&world, other).log_pin(pin(1, "2")).await.is_ok()).await;
        waits.push(began.elapsed());
        world.end().await;
    }
    waits.sort();
    // The bounds are percentiles, because one simulated fsync in a hundred takes up to 0.7 s.
    assert!(waits[15] < Duration::from_millis(1400) && waits[23] < Duration::from_secs(2), "{waits:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_whose_folder_comes_from_a_backup_catches_up() {
    // The restored member catches up from the log after 2 missed writes, and from a snapshot after 40.
    for n_missed in [2, 40] {
        let (mut world, [leader, restored, _]) = running(n_missed).await;
        let (leader, engine) = (member(&world, leader), member(&world, leader).local.engine());
        world.back_up(restored);
        for n in 1..=n_missed {
            until(async || leader.log_pin(pin(n, "2")).await.is_ok()).await;
        }
        sleep(Duration::from_secs(2)).await;
        world.crash(restored).await;
        world.launch(restored, false).await;
        until(async || value_of(&member(&world, restored), &cid(n_missed)) == Some(2)).await;
        assert!(engine.with_raft_state(|_| ()).await.is_ok(), "the leader's engine has ended");
        world.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_that_was_interrupted_is_completed() {
    let (mut world, [leader, leaving, away]) = running(1).await;
    let leader = member(&world, leader);
    world.crash(away).await;
    leader.rm_peer(world.nodes[leaving].peer).await.unwrap_err();
    world.launch(away, false).await;
    until(async || leader.members().len() == 2).await;
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_whose_leader_died_gets_its_vote_from_the_next() {
    let (mut world, [leader, ..]) = running(1).await;
    let engine = member(&world, leader).local.engine();
    engine.add_learner(Member(world.nodes[3].peer), EmptyNode::new(), false).await.unwrap();
    world.crash(leader).await;
    world.launch(3, true).await;
    timeout(PATIENCE, member(&world, 3).join()).await.unwrap();
    world.end().await;
}
