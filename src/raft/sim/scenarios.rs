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
use super::{CONVERGENCE_TIMEOUT, value_of};
use crate::error::stop_reason;
use crate::protocol::Member;

pub(super) fn member(world: &World, n: usize) -> Arc<Raft> {
    world.handles.lock().unwrap()[n].clone().unwrap()
}

pub(super) fn partition(world: &World, one: usize, other: usize) {
    world.cut(one, other, true);
    world.cut(other, one, true);
}

pub(super) async fn wait_until(mut holds: impl AsyncFnMut() -> bool) {
    let waited = async {
        while !holds().await {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(CONVERGENCE_TIMEOUT, waited).await.unwrap();
}

/// Node 0 has never met node 1, and is partitioned while node 3 replaces node 1. Node 1 then
/// restarts without its state and can reach only node 0. The two must not form a quorum.
async fn check_rejoin_beside_stale_member(mut world: World) {
    (1..4).for_each(|other| partition(&world, 0, other));
    world.launch(3, true).await;
    let stale = member(&world, 0);
    let current = member(&world, 2);
    let returning = world.nodes[1].peer;
    wait_until(async || current.add_peer(world.nodes[3].peer).await.is_ok()).await;
    wait_until(async || current.rm_peer(returning).await.is_ok()).await;
    world.wipe(1).await;
    wait_until(async || current.log_pin(pin(0, "1")).await.is_ok()).await;

    world.net.heal();
    for (one, other) in [(0, 2), (0, 3), (1, 2), (1, 3)] {
        partition(&world, one, other);
    }
    world.launch(1, true).await;
    sleep(Duration::from_secs(10)).await;
    assert!(
        stale.log_pin(pin(0, "2")).await.is_err(),
        "the stale member and the wiped member formed a quorum"
    );

    world.net.heal();
    wait_until(async || current.add_peer(returning).await.is_ok()).await;
    wait_until(async || (0..4).all(|n| value_of(&member(&world, n), &cid(0)) == Some(1))).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_member_does_not_vote_for_a_peer_that_missed_its_removal() {
    rng::seed(1);
    check_rejoin_beside_stale_member(World::start(4, 3, None).await).await;
}

#[tokio::test(start_paused = true)]
async fn wiped_member_does_not_follow_a_leader_that_missed_its_removal() {
    rng::seed(2);
    let world = World::start(4, 3, None).await;
    partition(&world, 0, 1);
    // Make node 0 campaign before the election timer of any other node expires.
    member(&world, 0)
        .local
        .engine()
        .trigger()
        .elect(false)
        .await
        .unwrap();
    wait_until(async || world.leader() == Some(0)).await;
    check_rejoin_beside_stale_member(world).await;
}

#[tokio::test(start_paused = true)]
async fn founders_started_in_joining_mode_still_form_the_cluster() {
    rng::seed(3);
    let mut world = World::start(3, 3, None).await;
    for n in [1, 2] {
        world.wipe(n).await;
        world.launch(n, true).await;
    }
    wait_until(async || member(&world, 2).log_pin(pin(0, "1")).await.is_ok()).await;
    wait_until(async || (0..3).all(|n| value_of(&member(&world, n), &cid(0)) == Some(1))).await;
    world.stop().await;
}

/// Starts three members and one spare node, and commits one pin. Returns the members' node numbers,
/// leader first.
pub(super) async fn running_cluster(seed: u64) -> (World, [usize; 3]) {
    rng::seed(seed);
    let world = World::start(4, 3, None).await;
    wait_until(async || member(&world, 0).log_pin(pin(0, "1")).await.is_ok()).await;
    sleep(Duration::from_secs(5)).await;
    let leader = world.leader().unwrap();
    (world, [0, 1, 2].map(|n| (leader + n) % 3))
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_stalled_disk_is_replaced() {
    let (world, [leader, other, _]) = running_cluster(1).await;
    let other = member(&world, other);
    world.nodes[leader]
        .is_disk_stuck
        .store(true, Ordering::Relaxed);
    timeout(Duration::from_secs(20), other.log_pin(pin(1, "2")))
        .await
        .expect("writes must succeed under a new leader")
        .unwrap();
    assert_ne!(other.local.leader(), Some(world.nodes[leader].peer));
    world.nodes[leader]
        .is_disk_stuck
        .store(false, Ordering::Relaxed);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn hung_leader_is_replaced_within_two_election_timeouts() {
    let mut waits = Vec::new();
    for seed in 0..30 {
        let (mut world, [leader, other, _]) = running_cluster(seed).await;
        world.net.is_silent.store(true, Ordering::Relaxed);
        world.crash(leader).await;
        let started_at = Instant::now();
        wait_until(async || member(&world, other).log_pin(pin(1, "2")).await.is_ok()).await;
        waits.push(started_at.elapsed());
        world.stop().await;
    }
    waits.sort();
    // The bounds are percentiles, because one simulated fsync in a hundred takes up to 0.7 s.
    assert!(
        waits[15] < Duration::from_millis(1400) && waits[23] < Duration::from_secs(2),
        "{waits:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn member_restored_from_a_backup_catches_up() {
    // The restored member catches up from the log after 2 missed writes, and from a snapshot
    // after 40.
    for n_missed in [2, 40] {
        let (mut world, [leader, restored, _]) = running_cluster(n_missed).await;
        let (leader, engine) = (
            member(&world, leader),
            member(&world, leader).local.engine(),
        );
        world.back_up(restored);
        for n in 1..=n_missed {
            wait_until(async || leader.log_pin(pin(n, "2")).await.is_ok()).await;
        }
        sleep(Duration::from_secs(2)).await;
        world.crash(restored).await;
        world.launch(restored, false).await;
        wait_until(async || value_of(&member(&world, restored), &cid(n_missed)) == Some(2)).await;
        assert!(
            engine.with_raft_state(|_| ()).await.is_ok(),
            "the leader's engine has stopped"
        );
        world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn member_does_not_follow_a_leader_that_a_restored_member_has_elected() {
    // The new log is shorter than the old one, or longer.
    for n_later in [0, 4] {
        let (mut world, [intact, restored, stale]) = running_cluster(n_later).await;
        world.back_up(restored);
        world.crash(stale).await;
        for n in 1..3 {
            wait_until(async || member(&world, intact).log_pin(pin(n, "2")).await.is_ok()).await;
        }
        sleep(Duration::from_secs(2)).await;

        world.crash(intact).await;
        world.crash(restored).await;
        world.launch(restored, false).await;
        world.launch(stale, false).await;
        wait_until(async || member(&world, stale).read_barrier().await.is_ok()).await;
        for n in 10..10 + n_later {
            wait_until(async || member(&world, stale).log_pin(pin(n, "3")).await.is_ok()).await;
        }

        world.launch(intact, false).await;
        let diverged = member(&world, intact);
        let noticed = timeout(CONVERGENCE_TIMEOUT, diverged.local.divergence.wait()).await;
        assert!(noticed.is_ok(), "the divergence went unnoticed");
        assert_eq!(value_of(&diverged, &cid(2)), Some(2));
        world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn restarted_leader_needs_a_pre_vote_and_a_new_term() {
    let (mut world, [leader, other, third]) = running_cluster(1).await;
    let term = member(&world, leader).local.metrics().current_term;
    for n in [leader, other, third] {
        world.crash(n).await;
    }

    world.launch(leader, false).await;
    sleep(Duration::from_secs(5)).await;
    let restarted = member(&world, leader);
    assert_eq!(world.leader(), None);
    assert_eq!(restarted.local.metrics().current_term, term);

    // The other member has just started, so the former leader's timer expires first.
    world.launch(other, false).await;
    wait_until(async || world.leader() == Some(leader)).await;
    assert!(restarted.local.metrics().current_term > term);
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn leader_can_remove_itself() {
    let (world, [leader, other, _]) = running_cluster(1).await;
    let removed = world.nodes[leader].peer;

    member(&world, leader).rm_peer(removed).await.unwrap();

    let other = member(&world, other);
    other.log_pin(pin(1, "2")).await.unwrap();
    assert!(!other.members().contains(&removed));
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn two_members_recover_from_an_interrupted_removal_of_the_leader() {
    let (mut world, [leader, other, third]) = running_cluster(1).await;
    let raft = member(&world, leader);
    raft.rm_peer(world.nodes[third].peer).await.unwrap();
    world.wipe(third).await;

    world.crash(other).await;
    raft.rm_peer(world.nodes[leader].peer).await.unwrap_err();
    world.crash(leader).await;

    world.launch(leader, false).await;
    world.launch(other, false).await;
    wait_until(async || member(&world, other).members().len() == 1).await;
    wait_until(async || member(&world, other).log_pin(pin(1, "2")).await.is_ok()).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_stops_after_a_failed_write_and_returns_with_its_disk() {
    for role in [0, 1] {
        let (world, members) = running_cluster(1).await;
        let failing = member(&world, members[role]);
        let writer = member(&world, members[2]);

        world.fail_writes(members[role], true);
        wait_until(async || writer.log_pin(pin(1, "2")).await.is_ok()).await;
        sleep(Duration::from_secs(1)).await;
        let cause = failing.local.metrics().running_state.unwrap_err();
        assert_eq!(stop_reason(&cause), "database: the disk is full");

        world.fail_writes(members[role], false);
        wait_until(async || value_of(&failing, &cid(1)) == Some(2)).await;
        world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn interrupted_removal_is_completed() {
    let (mut world, [leader, leaving, offline]) = running_cluster(1).await;
    let leader = member(&world, leader);
    world.crash(offline).await;
    leader.rm_peer(world.nodes[leaving].peer).await.unwrap_err();
    world.launch(offline, false).await;
    wait_until(async || leader.members().len() == 2).await;
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn next_leader_promotes_the_learner_of_a_crashed_leader() {
    let (mut world, [leader, ..]) = running_cluster(1).await;
    let engine = member(&world, leader).local.engine();
    engine
        .add_learner(Member(world.nodes[3].peer), EmptyNode::new(), false)
        .await
        .unwrap();
    world.crash(leader).await;
    world.launch(3, true).await;
    timeout(CONVERGENCE_TIMEOUT, member(&world, 3).join())
        .await
        .unwrap();
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn round_trips_may_take_longer_than_the_heartbeat_interval() {
    for one_way_millis in [60, 120, 200] {
        let (mut world, [leader, other, third]) = running_cluster(1).await;
        *world.net.latency.lock().unwrap() = Duration::from_millis(one_way_millis);
        let writer = member(&world, other);
        let reader = member(&world, third);

        for key in 1..5 {
            sleep(Duration::from_secs(5)).await;
            writer.log_pin(pin(key, "1")).await.unwrap();
            reader.read_barrier().await.unwrap();
            assert!(reader.pinset().contains(&cid(key)).unwrap());
        }

        world.crash(leader).await;
        wait_until(async || writer.log_pin(pin(5, "1")).await.is_ok()).await;
        world.stop().await;
    }
}
