//! Background work is not held up by hopeless pins, and is divided among the peers.

use std::time::Duration;

use cluster_compat::api::Operations as _;
use cluster_compat::types::HealthState;
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, on, replicas, secs, simulate};

#[test]
fn hopeless_pins_do_not_hold_up_those_with_a_source() {
    for is_drain in [false, true] {
        simulate(0, async {
            let mut sim =
                Sim::started_with(3, |_, config| config.cluster.disable_repinning = is_drain).await;
            sim.store(2, 0..2400, on(&[2])).await;
            let two = sim.store(2, 2400..2420, on(&[0, 2])).await;
            sim.crash(2).await;
            sleep(secs(if is_drain { 40 } else { 55 })).await;
            if is_drain {
                sim.drain(0, 2).await.unwrap();
            }
            sim.until_on(&two, &[0, 1], secs(30)).await;
        });
    }
}

#[test]
fn pins_that_wait_for_a_slow_daemon_do_not_hold_up_others() {
    simulate(0, async {
        // Only one peer repairs, and it has more slow pins than slots.
        let mut sim =
            Sim::started_with(3, |at, config| config.cluster.disable_repinning = at != 0).await;
        sim.store(2, 0..1100, on(&[0, 2])).await;
        sim.ipfs.set_block_time(1, secs(100));

        sim.crash(2).await;
        // The grace period passes, and then the other peer's turn.
        sleep(secs(100)).await;
        let has_replacement = |n| sim.allocations(0, &Content::new(n)).len() == 3;
        assert!((0..1100).all(has_replacement));
    });
}

/// Returns how long `n_workers` of five peers take to replace the replicas of a sixth, from the
/// first replacement on.
fn time_to_replace(n_workers: usize, is_drain: bool) -> Duration {
    const N_PINS: usize = 300;
    simulate(0, async {
        let mut sim = Sim::started_with(6, |at, config| {
            // The rate is scaled down with the pinset, so that the work outlasts the turns of all
            // peers.
            config.cluster.repair.max_pins_per_second = 1;
            config.cluster.follower_mode = (n_workers..5).contains(&at);
        })
        .await;
        let contents = sim.store(5, 0..N_PINS, on(&[0, 5])).await;
        sim.crash(5).await;
        sleep(secs(40)).await;
        if is_drain {
            sim.drain(0, 5).await.unwrap();
        }
        let is_replaced = |content: &Content| sim.ipfs.holders(content).len() > 2;
        sim.until("the first replica is replaced", mins(5), async || {
            contents.iter().any(is_replaced)
        })
        .await;
        sim.until("all replicas are replaced", mins(30), async || {
            contents.iter().all(is_replaced)
        })
        .await
    })
}

#[test]
fn five_peers_repair_and_drain_at_least_three_and_a_half_times_as_fast_as_one() {
    for is_drain in [false, true] {
        let speedup = time_to_replace(1, is_drain).div_duration_f64(time_to_replace(5, is_drain));
        println!("speedup of five peers: {speedup:.2}");
        assert!(speedup >= 0.7 * 5.0, "{speedup}");
    }
}

#[test]
fn five_peers_stay_healthy_for_an_hour() {
    simulate(0, async {
        let sim = Sim::started(5).await;
        sim.store(0, 0..100, replicas(2, 3)).await;
        for minute in 0..60 {
            sleep(mins(1)).await;
            assert_eq!(sim.health(minute % 5).await.state, HealthState::Healthy);
        }
    });
}

#[test]
fn fifty_peers_replace_a_lost_one() {
    simulate(0, async {
        let mut sim = Sim::started(50).await;
        let contents = sim.store(7, 0..100, on(&[7, 8])).await;
        sim.crash(7).await;
        let is_repaired = |content: &Content| sim.ipfs.holders(content).len() == 3;
        sim.until("the replicas are replaced", secs(80), async || {
            contents.iter().all(is_repaired)
        })
        .await;
        assert_eq!(sim.peer(0).missing_peers().await.unwrap().len(), 1);
    });
}

#[test]
fn drain_needs_fewer_calls_than_pins_and_only_makes_progress() {
    const N_PINS: usize = 1000;
    simulate(0, async {
        let sim = Sim::started(3).await;
        let contents = sim.store(0, 0..N_PINS, on(&[0, 1])).await;
        sim.ipfs.set_block_time(2, Duration::from_millis(100));
        sleep(mins(3)).await;
        let n_calls_before = sim.n_calls();

        let mut left = sim.drain(0, 0).await.unwrap().left.unwrap();
        for _ in 0..40 {
            sleep(secs(3)).await;
            assert_eq!(sim.health(1).await.state, HealthState::Healthy);
            let now = sim.drain_of(0, 0).await.unwrap().left.unwrap_or(left);
            assert!(now <= left, "the pins left rose from {left} to {now}");
            left = now;
            if left == 0 {
                break;
            }
        }

        sim.until_on(&contents, &[1, 2], secs(5)).await;
        let n_calls = sim.n_calls() - n_calls_before;
        assert!(n_calls < N_PINS, "{n_calls} calls");
    });
}
