//! Connections between daemons that pass pings but no blocks, and ordinary situations that look
//! like them.

use std::time::Duration;

use cluster_compat::api::ClusterApi as _;
use cluster_compat::types::HealthState;
use tokio::time::sleep;

use super::daemon_links::{alarms, assert_no_alarm};
use crate::harness::{
    Blocks, ConnectionFault, Content, Shape, Sim, mins, on, replicas, secs, simulate,
};

/// The time in which a deaf connection is renewed, and a small download ends.
const CURE_TIME: Duration = secs(12);

/// Pins a DAG on the given peers, of which the first has it.
async fn pin_from(sim: &Sim, n: usize, peers: &[usize]) -> Content {
    let content = Content::new(n);
    sim.ipfs.put(peers[0], &content);
    sim.pin(peers[0], &content, on(peers)).await.unwrap();
    content
}

async fn until_held(sim: &Sim, content: &Content, at: usize, limit: Duration) {
    let is_held = async || sim.ipfs.holders(content).contains(&at);
    sim.until("the download ends", limit, is_held).await;
}

/// Gives a DAG two blocks, each of which takes `block_time` to download.
fn make_slow(sim: &Sim, n: usize, block_time: Duration) {
    let shape = Shape {
        copy_time: block_time * 2,
        ..Shape::default()
    };
    sim.ipfs.define(&Content::new(n), shape);
}

async fn assert_left_alone(sim: &Sim, span: Duration) {
    assert_no_alarm(sim, 0, span).await;
    assert_eq!(sim.ipfs.n_disconnects(), 0);
}

#[test]
fn deaf_connection_is_renewed_within_seconds() {
    for stored in [Blocks::NONE, Blocks::ROOT] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            sim.ipfs.deafen(1);
            sim.ipfs.put_blocks(1, &Content::new(0), stored);

            let content = pin_from(&sim, 0, &[0, 1]).await;
            until_held(&sim, &content, 1, CURE_TIME).await;

            assert_no_alarm(&sim, 0, mins(2)).await;
            assert_eq!(sim.ipfs.n_disconnects(), 1);
        });
    }
}

#[test]
fn deaf_connection_is_renewed_although_a_long_queue_preempts_each_pin() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.ipfs.deafen(1);

        let mut contents = Vec::new();
        for n in 0..300 {
            contents.push(pin_from(&sim, n, &[0, 1]).await);
        }
        sim.until_on(&contents, &[0, 1], CURE_TIME + secs(10)).await;
        assert_eq!(sim.ipfs.n_disconnects(), 1);
    });
}

#[test]
fn deaf_connection_is_renewed_beside_pins_that_nobody_has_and_other_downloads() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        for n in 10..15 {
            sim.pin(0, &Content::new(n), on(&[0, 1])).await.unwrap();
        }
        make_slow(&sim, 1, mins(1));
        pin_from(&sim, 1, &[2, 1]).await;
        sleep(secs(20)).await;

        sim.ipfs.break_link(0, 1, ConnectionFault::Deaf);
        let content = pin_from(&sim, 0, &[0, 1]).await;
        until_held(&sim, &content, 1, CURE_TIME).await;
        assert_eq!(sim.ipfs.n_disconnects(), 1);
    });
}

#[test]
fn deaf_connection_delays_repair_and_drains_by_seconds() {
    let time_to_copy = |is_drain: bool, is_deaf: bool| {
        simulate(0, async {
            let mut sim = Sim::started(3).await;
            let contents = sim.store(0, 0..4, on(&[0, 2])).await;
            if is_deaf {
                sim.ipfs.deafen(1);
            }

            if is_drain {
                sim.drain(0, 2).await.unwrap();
            } else {
                sim.crash(2).await;
            }
            let has_copy = |content: &Content| sim.ipfs.holders(content).contains(&1);
            let is_copied = async || contents.iter().all(has_copy);
            sim.until("n1 has the pins", mins(10), is_copied).await
        })
    };

    for is_drain in [false, true] {
        let usual = time_to_copy(is_drain, false);
        let took = time_to_copy(is_drain, true);
        assert!(took <= usual + CURE_TIME, "{took:?}, usually {usual:?}");
    }
}

#[test]
fn damaged_replica_is_healed_over_a_deaf_connection() {
    simulate(0, async {
        let sim = Sim::started_with(2, |_, config| {
            config.verify.value.interval = cluster_compat::go::time::Duration::from_mins(1);
        })
        .await;
        let contents = sim.store(0, 0..1, on(&[0, 1])).await;

        sim.ipfs.deafen(1);
        sim.ipfs.corrupt(1, &contents[0]);
        until_held(&sim, &contents[0], 1, mins(5)).await;
        assert_eq!(sim.ipfs.n_disconnects(), 1);
    });
}

#[test]
fn deaf_connection_to_the_daemon_of_a_go_peer_is_renewed() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.make_go(1);
        sim.start_all(&[0, 1]).await;
        sim.pin(0, &Content::new(1), on(&[0, 1])).await.unwrap();
        assert_left_alone(&sim, mins(5)).await;
        sim.peer(0).unpin(Content::new(1).cid).await.unwrap();

        let content = Content::new(0);
        sim.ipfs.deafen(0);
        sim.ipfs.put(1, &content);
        sim.pin(0, &content, on(&[0, 1])).await.unwrap();
        until_held(&sim, &content, 0, mins(1) + CURE_TIME).await;
    });
}

#[test]
fn health_reports_a_link_that_passes_pings_but_no_blocks() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        sim.until_health(0, HealthState::Healthy, mins(1)).await;
        sim.ipfs.break_link(0, 1, ConnectionFault::NoBlocks);
        let content = pin_from(&sim, 0, &[0, 1]).await;

        // The report lasts through the pauses between the pin's attempts.
        for _ in 0..30 {
            sleep(mins(1)).await;
            for via in 0..3 {
                assert_eq!(sim.health(via).await.state, HealthState::Degraded);
                let alarms = alarms(&sim, via).await;
                assert_eq!(alarms.len(), 1, "{alarms:?}");
                assert!(alarms[0].contains("From n1 to n0, pings pass, but no blocks arrive"));
                assert!(alarms[0].contains("MTU"), "{alarms:?}");
            }
        }
        let n_renewals = sim.ipfs.n_disconnects();
        assert!((3..20).contains(&n_renewals), "{n_renewals} renewals");

        sim.ipfs.repair_links();
        until_held(&sim, &content, 1, mins(13)).await;
        sim.until_health(0, HealthState::Healthy, secs(40)).await;
    });
}

#[test]
fn report_of_a_link_ends_after_its_blocks_are_no_longer_wanted() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.ipfs.break_link(0, 1, ConnectionFault::NoBlocks);
        let content = pin_from(&sim, 0, &[0, 1]).await;
        sleep(mins(1)).await;
        assert_eq!(alarms(&sim, 0).await.len(), 1);

        sim.peer(0).unpin(content.cid).await.unwrap();
        sim.until_health(0, HealthState::Healthy, mins(18)).await;
    });
}

#[test]
fn content_that_no_member_has_renews_no_connection() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let partial = Content::new(0);
        sim.ipfs.put_blocks(0, &partial, Blocks::ROOT);

        for content in [partial, Content::new(1)] {
            sim.pin(0, &content, replicas(-1, -1)).await.unwrap();
        }
        assert_left_alone(&sim, mins(10)).await;
    });
}

#[test]
fn want_that_no_request_waits_for_is_not_blamed_on_the_link() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        for n in 0..3 {
            let content = Content::new(n);
            sim.ipfs.put(0, &content);
            sim.ipfs.leak_want(1, &content);
        }

        assert_no_alarm(&sim, 0, mins(10)).await;
        assert_eq!(sim.ipfs.n_disconnects(), 3);
    });
}

#[test]
fn corrupt_block_is_not_blamed_on_the_link() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = Content::new(0);
        sim.ipfs.put(0, &content);
        sim.ipfs.change_blocks(0, &content, Blocks::only(1));

        sim.pin(0, &content, on(&[1])).await.unwrap();
        assert_left_alone(&sim, mins(5)).await;
    });
}

/// The download uses one of the two daemons that have the blocks, so the other sends nothing.
#[test]
fn slow_blocks_and_the_pins_queued_behind_them_renew_no_connection() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let mut contents = Vec::new();
        for n in 0..25 {
            make_slow(&sim, n, secs(50));
            sim.ipfs.put(2, &Content::new(n));
            contents.push(pin_from(&sim, n, &[0, 1]).await);
        }

        assert_left_alone(&sim, mins(5)).await;
        sim.until_on(&contents, &[0, 1], mins(30)).await;
        assert_eq!(sim.ipfs.n_disconnects(), 0);
    });
}

#[test]
fn connection_that_carries_blocks_the_other_way_is_not_renewed_at_once() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.ipfs.deafen(1);
        make_slow(&sim, 1, secs(20));
        let upload = pin_from(&sim, 1, &[1, 0]).await;
        let download = pin_from(&sim, 0, &[0, 1]).await;

        assert_left_alone(&sim, secs(39)).await;
        until_held(&sim, &upload, 0, secs(5)).await;
        until_held(&sim, &download, 1, CURE_TIME).await;
    });
}

/// After its return, the holder sends a block to one peer, from which another then gets it.
#[test]
fn offline_holder_renews_no_connection() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        make_slow(&sim, 0, secs(30));
        let content = pin_from(&sim, 0, &[2, 1]).await;
        sleep(secs(10)).await;

        sim.ipfs.stop(2);
        assert_left_alone(&sim, mins(1)).await;
        sim.crash(2).await;
        assert_left_alone(&sim, mins(3)).await;

        sim.start(2);
        until_held(&sim, &content, 1, mins(15)).await;
        assert_eq!(sim.ipfs.n_disconnects(), 0);
    });
}

#[test]
fn daemon_that_counts_no_traffic_gets_a_minute_for_each_block() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.ipfs.disable_bandwidth_metrics();
        make_slow(&sim, 0, secs(50));
        pin_from(&sim, 0, &[0, 1]).await;
        assert_left_alone(&sim, mins(2)).await;

        sim.ipfs.deafen(1);
        let content = pin_from(&sim, 1, &[0, 1]).await;
        until_held(&sim, &content, 1, mins(1) + CURE_TIME).await;
    });
}
