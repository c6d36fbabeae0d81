//! Elections among members whose syncs take longer than the leader lease.

use std::time::Duration;

use cluster_config as config;
use cluster_types::go::time::Duration as GoDuration;
use consensus_suite::pin;
use state::consensus::Consensus as _;
use tokio::time::{sleep, timeout};

use super::scenarios::{member, running_cluster, wait_until};
use super::world::World;

const N_SEEDS: u64 = 4;

/// The `heartbeat_timeout` and the `election_timeout` of a cluster, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Timers {
    heartbeat: i64,
    election: i64,
}

const DEFAULT_TIMERS: Timers = Timers {
    heartbeat: 1000,
    election: 1000,
};

/// Starts three members with `timers`. Returns their node numbers, leader first.
async fn cluster_with(timers: Timers, seed: u64) -> (World, [usize; 3]) {
    let (mut world, members) = running_cluster(seed).await;
    world.config.heartbeat_timeout = GoDuration::from_millis(timers.heartbeat);
    world.config.election_timeout = GoDuration::from_millis(timers.election);
    world.config.wait_for_leader_timeout = config::Raft::default().wait_for_leader_timeout;
    for n in members {
        world.crash(n).await;
        world.launch(n, false).await;
    }

    // A rival candidate with a slow sync can still depose the first leader.
    wait_until(async || {
        let written = member(&world, 0).log_pin(pin(0, "1")).await;
        sleep(Duration::from_secs(2)).await;
        written.is_ok() && world.leader().is_some()
    })
    .await;
    let leader = world.leader().unwrap();
    (world, [0, 1, 2].map(|n| (leader + n) % 3))
}

/// Crashes the leader, after giving the two other members disks with these sync times. They must
/// elect a leader within `max_terms`, and keep it while they write.
async fn check_failover(timers: Timers, sync_millis: [u64; 2], max_terms: u64) {
    for seed in 0..N_SEEDS {
        let case = format!("seed {seed}, {timers:?}, syncs of {sync_millis:?} ms");
        let (mut world, [leader, one, other]) = cluster_with(timers, seed).await;
        for (n, millis) in [one, other].into_iter().zip(sync_millis) {
            *world.nodes[n].min_sync.lock().unwrap() = Duration::from_millis(millis);
        }
        let writer = member(&world, one);
        let old_term = writer.local.metrics().current_term;

        world.crash(leader).await;
        let first_write = async {
            while writer.log_pin(pin(1, "2")).await.is_err() {
                sleep(Duration::from_millis(100)).await;
            }
        };
        let written = timeout(Duration::from_secs(60), first_write).await;
        assert!(written.is_ok(), "no leader: {case}");
        let term = writer.local.metrics().current_term;
        let n_terms = term - old_term;
        assert!(n_terms <= max_terms, "{n_terms} terms: {case}");

        for key in 2..6 {
            let written = writer.log_pin(pin(key, "2")).await;
            assert!(written.is_ok(), "{written:?}: {case}");
        }
        assert_eq!(writer.local.metrics().current_term, term, "{case}");
        world.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn slow_disks_elect_a_leader_with_the_default_timers() {
    for sync_millis in [[600, 600], [900, 900], [900, 0], [0, 900]] {
        // A voter that is also a candidate needs two syncs, which can exceed the timeout.
        check_failover(DEFAULT_TIMERS, sync_millis, 4).await;
    }
}

#[tokio::test(start_paused = true)]
async fn raising_only_the_election_timeout_is_enough_for_slower_disks() {
    let timers = Timers {
        election: 10_000,
        ..DEFAULT_TIMERS
    };
    check_failover(timers, [2000, 2000], 1).await;
}

#[tokio::test(start_paused = true)]
async fn vote_may_take_as_long_as_the_election_timeout_allows() {
    let timers = Timers {
        heartbeat: 3000,
        election: 10_000,
    };
    for sync_millis in [[600, 600], [2500, 2500], [2500, 0]] {
        check_failover(timers, sync_millis, 1).await;
    }
}
