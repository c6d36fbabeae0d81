//! Tests of the errors that a member returns without a quorum or with a slow disk, and of how soon
//! it returns them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_types::api::{NO_LEADER, NOT_APPLIED, PARTLY_APPLIED};
use consensus_suite::{cid, pin};
use futures::future::join_all;
use state::consensus::{Consensus as _, Error, Replacement, operation};
use tokio::time::{Instant, sleep, timeout};

use super::scenarios::{member, partition, running_cluster, wait_until};
use super::world::{WAIT_FOR_LEADER, World};
use super::{CONVERGENCE_TIMEOUT, Raft, value_of};

fn isolate(world: &World, n: usize) {
    (0..3)
        .filter(|other| *other != n)
        .for_each(|other| partition(world, n, other));
}

fn renaming(raft: &Raft, key: u64, name: &str) -> Vec<Replacement> {
    vec![Replacement {
        read: raft.pinset().stored(&cid(key)).unwrap().unwrap(),
        pin: pin(key, name),
    }]
}

/// Asserts that a call fails with the no-leader error within `wait_for_leader_timeout`, and returns
/// the error.
async fn expect_no_leader<T: std::fmt::Debug>(
    call: impl Future<Output = Result<T, Error>>,
) -> Error {
    let started_at = Instant::now();
    let error = call.await.unwrap_err();
    assert!(
        started_at.elapsed() <= WAIT_FOR_LEADER,
        "{error} after {:?}",
        started_at.elapsed()
    );
    assert!(error.to_string().starts_with(NO_LEADER), "{error}");
    error
}

#[tokio::test(start_paused = true)]
async fn writes_without_quorum_fail_in_time_and_report_whether_they_may_apply() {
    for role in [0, 1] {
        let (world, members) = running_cluster(1).await;
        let raft = &member(&world, members[role]);
        isolate(&world, members[role]);
        // Send more writes than the queue holds, spread over the time that the member needs to
        // notice its isolation.
        let writes = (1..=1500).map(|key| async move {
            sleep(Duration::from_millis(key * 2)).await;
            (key, expect_no_leader(raft.log_pin(pin(key, "2"))).await)
        });
        let (failures, barrier, replaced, removed, is_caught_up) = tokio::join!(
            join_all(writes),
            expect_no_leader(raft.read_barrier()),
            expect_no_leader(raft.replace(renaming(raft, 0, "2"))),
            expect_no_leader(raft.rm_peer(world.nodes[members[2]].peer)),
            raft.is_caught_up(),
        );
        assert!(
            barrier.to_string().ends_with(NOT_APPLIED) && !is_caught_up,
            "{barrier}"
        );
        assert!(
            failures[0].1.may_take_effect()
                && replaced.may_take_effect()
                && removed.may_take_effect()
        );
        assert!(!failures[1499].1.may_take_effect());

        assert!(
            timeout(CONVERGENCE_TIMEOUT, raft.wait_for_pending_writes())
                .await
                .is_err()
        );
        world.net.heal();
        timeout(CONVERGENCE_TIMEOUT, raft.wait_for_pending_writes())
            .await
            .unwrap();
        for (key, error) in failures
            .iter()
            .filter(|(_, error)| !error.may_take_effect())
        {
            assert!(error.to_string().ends_with(NOT_APPLIED), "{error}");
            assert_eq!(value_of(raft, &cid(*key)), None);
        }
        world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn in_doubt_write_is_visible_after_waiting_for_pending_writes() {
    let (world, [leader, follower, third]) = running_cluster(1).await;
    let raft = member(&world, follower);
    let set_disks_stuck = |is_stuck| {
        for n in [leader, third] {
            world.nodes[n]
                .is_disk_stuck
                .store(is_stuck, Ordering::Relaxed);
        }
    };
    // The leader receives the write, but the follower is partitioned before it is committed.
    set_disks_stuck(true);
    let unstick = async {
        sleep(Duration::from_millis(30)).await;
        isolate(&world, follower);
        set_disks_stuck(false);
    };
    let (error, ()) = tokio::join!(expect_no_leader(raft.log_pin(pin(1, "2"))), unstick);
    assert!(error.may_take_effect(), "{error}");
    assert_eq!(value_of(&raft, &cid(1)), None);
    world.net.heal();
    timeout(CONVERGENCE_TIMEOUT, raft.wait_for_pending_writes())
        .await
        .unwrap();
    assert_eq!(value_of(&raft, &cid(1)), Some(2));
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn request_steps_share_one_deadline_that_a_quorum_renews() {
    let (world, [_, follower, _]) = running_cluster(1).await;
    let raft = member(&world, follower);
    let long = operation(async {
        for key in 1..4 {
            sleep(WAIT_FOR_LEADER * 2).await;
            raft.log_pin(pin(key, "2")).await.unwrap();
        }
        isolate(&world, follower);
        expect_no_leader(raft.read_barrier()).await
    });
    assert!(long.await.to_string().ends_with(PARTLY_APPLIED));
    let slow = operation(async {
        sleep(WAIT_FOR_LEADER / 2).await;
        raft.log_pin(pin(4, "2")).await
    });
    assert!(
        expect_no_leader(slow)
            .await
            .to_string()
            .ends_with(NOT_APPLIED)
    );
    world.stop().await;
}

#[tokio::test(start_paused = true)]
async fn member_with_slow_disk_reads_its_write_or_reports_it_as_committed() {
    let (world, [_, slow, _]) = running_cluster(1).await;
    let raft = member(&world, slow);
    let is_stuck = &world.nodes[slow].is_disk_stuck;
    for stall in [WAIT_FOR_LEADER * 3 / 4, WAIT_FOR_LEADER * 2] {
        for expected in [Some(2), Some(3), None] {
            is_stuck.store(true, Ordering::Relaxed);
            let write = async {
                let written = match expected {
                    Some(2) => raft.log_pin(pin(1, "2")).await,
                    Some(_) => raft.replace(renaming(&raft, 1, "3")).await.map(drop),
                    None => raft.log_unpin(pin(1, "")).await,
                };
                written.map(|()| value_of(&raft, &cid(1)))
            };
            let recover = async {
                sleep(stall).await;
                is_stuck.store(false, Ordering::Relaxed);
            };
            let (seen, ()) = tokio::join!(write, recover);
            if stall < WAIT_FOR_LEADER {
                assert_eq!(seen.unwrap(), expected);
            } else {
                let error = seen.unwrap_err().to_string();
                assert!(
                    error.ends_with("was committed, but is not visible on this peer yet"),
                    "{error}"
                );
            }
            wait_until(async || value_of(&raft, &cid(1)) == expected).await;
        }
    }
    world.stop().await;
}
