//! The only copy of a pin is never given up, wherever it is and whatever its peer can say.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::config::Config;
use cluster_compat::types::{HealthState, PinEdit, Purpose};
use tokio::time::sleep;

use crate::harness::{Content, Lower, Removal, Shape, Sim, mins, on, replicas, secs, simulate};

fn replicate_mfs(_: usize, config: &mut Config) {
    config.ipfsproxy.value.mode = "kubo".into();
}

/// Returns content whose download takes hours.
fn slow_content(sim: &Sim, n: usize) -> Content {
    let content = Content::new(n);
    let shape = Shape {
        n_blocks: 30,
        copy_time: mins(30),
        ..Shape::default()
    };
    sim.ipfs.define(&content, shape);
    content
}

/// Checks that the drain of n0 and `safe-to-stop` both name some content, as n1 sees them.
async fn expect_needed(sim: &Sim, content: &Content) {
    let drain = sim.drain_of(1, 0).await.unwrap();
    assert_eq!(drain.left, Some(1), "{drain:?}");
    assert!(drain.reason.contains(&content.cid.to_string()), "{drain:?}");

    let at_risk = sim.at_risk(1, 0).await.unwrap();
    assert!(at_risk.iter().any(|pin| pin.cid == content.cid));
}

async fn until_drained(sim: &Sim, via: usize, of: usize) {
    let is_drained = async || sim.is_drained(via, of).await;
    sim.until("the drain ends", mins(120), is_drained).await;
}

#[test]
fn drain_does_not_end_because_the_only_holder_goes_down() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let content = slow_content(&sim, 0);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, on(&[1])).await.unwrap();
        sim.drain(1, 0).await.unwrap();
        sleep(secs(20)).await;
        expect_needed(&sim, &content).await;

        sim.crash(0).await;
        sleep(secs(80)).await;
        expect_needed(&sim, &content).await;
        assert_ne!(sim.health(1).await.state, HealthState::Healthy);
        assert_eq!(sim.remove_peer(1, 0).await, Removal::Warned);
    });
}

#[test]
fn mfs_of_a_silent_peer_is_unknown() {
    for keeps_peer in [true, false] {
        simulate(0, async {
            let mut sim = Sim::started_with(2, replicate_mfs).await;
            sim.write_mfs(0, &Content::new(0)).await;
            if keeps_peer {
                sim.ipfs.stop(0);
            } else {
                sim.crash(0).await;
            }

            sleep(secs(60)).await;
            sim.drain(1, 0).await.unwrap();
            sleep(mins(3)).await;
            let drain = sim.drain_of(1, 0).await.unwrap();
            assert_eq!((drain.left, drain.stuck), (Some(1), 1), "{drain:?}");
            assert!(drain.reason.contains("MFS root of n0"), "{drain:?}");
            assert!(sim.at_risk(1, 0).await.is_err());

            sim.start(0);
            until_drained(&sim, 1, 0).await;
            assert!(sim.ipfs.holders(&Content::new(0)).contains(&1));
        });
    }
}

#[test]
fn cleared_peer_may_go_silent_beside_hopeless_pins_and_an_mfs() {
    simulate(0, async {
        let mut sim = Sim::started_with(3, replicate_mfs).await;
        sim.write_mfs(0, &Content::new(0)).await;
        sim.pin(1, &Content::new(1), on(&[1])).await.unwrap();
        sim.drain(1, 0).await.unwrap();
        until_drained(&sim, 1, 0).await;

        sim.crash(0).await;
        sim.kill_peer(1).await;
        sim.start_all(&[1]).await;
        sim.pin(1, &Content::new(2), on(&[1])).await.unwrap();
        sleep(mins(3)).await;
        assert!(sim.is_drained(1, 0).await);
        assert_eq!(sim.at_risk(1, 0).await.unwrap(), []);
        assert_eq!(sim.remove_peer(1, 0).await, Removal::Silent);
    });
}

#[test]
fn cleared_peer_withdraws_its_clearance_before_it_accepts_content() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.drain(1, 0).await.unwrap();
        until_drained(&sim, 1, 0).await;
        sleep(secs(5)).await;

        let content = slow_content(&sim, 0);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, on(&[1])).await.unwrap();
        sleep(secs(1) / 5).await;
        sim.crash(0).await;

        sleep(secs(90)).await;
        expect_needed(&sim, &content).await;
    });
}

#[test]
fn drain_of_a_dead_peer_ends_although_new_pins_are_always_being_fetched() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.crash(0).await;
        sleep(secs(60)).await;
        sim.ipfs.set_block_time(2, secs(20));

        for n in 0..30 {
            let content = Content::new(n);
            sim.ipfs.put(1, &content);
            sim.pin(1, &content, on(&[2])).await.unwrap();
            if n == 0 {
                sim.drain(1, 0).await.unwrap();
            }
            sleep(secs(10)).await;
        }
        assert!(sim.is_drained(1, 0).await);
        assert_eq!(sim.at_risk(1, 0).await.unwrap(), []);
    });
}

#[test]
fn copy_outside_the_allocation_is_needed_until_it_is_replaced() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = slow_content(&sim, 0);
        sim.pin(1, &content, on(&[1])).await.unwrap();
        sleep(secs(5)).await;
        sim.ipfs.pin(0, &content);

        sim.drain(1, 0).await.unwrap();
        sleep(secs(30)).await;
        expect_needed(&sim, &content).await;
        until_drained(&sim, 1, 0).await;
        assert_eq!(sim.ipfs.holders(&content), [0, 1]);
    });
}

#[test]
fn incomplete_pin_holds_up_the_drain_and_is_explained_until_it_is_unpinned() {
    for options in [on(&[0]), replicas(-1, -1)] {
        simulate(0, async {
            let sim = Sim::started(2).await;
            let content = Content::new(0);
            sim.ipfs.put(0, &content);
            sim.ipfs.corrupt(0, &content);
            sim.pin(0, &content, options).await.unwrap();

            sim.drain(1, 0).await.unwrap();
            sleep(mins(30)).await;
            expect_needed(&sim, &content).await;
            let why = sim.peer(1).why(content.cid).await.unwrap();
            let row = why.peers.iter().find(|row| row.peer == sim.ids[0]).unwrap();
            assert!(row.error.contains("or unpin it"), "{row:?}");

            sim.peer(1).unpin(content.cid).await.unwrap();
            until_drained(&sim, 1, 0).await;
        });
    }
}

#[test]
fn running_peer_with_the_only_copy_is_not_removed_although_repair_is_off() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.list_members();
        for at in 0..3 {
            sim.config(at).cluster.disable_repinning = true;
        }
        sim.start_all(&[0, 1, 2]).await;
        sim.store(0, 0..1, on(&[0])).await;

        assert_eq!(sim.remove_peer(1, 0).await, Removal::Refused);
        sim.ipfs.stop(0);
        assert_eq!(sim.remove_peer(1, 0).await, Removal::Warned);
    });
}

#[test]
fn replica_of_a_removed_peer_does_not_count_while_that_peer_still_runs() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.list_members();
        for at in 0..3 {
            sim.config(at).cluster.disable_repinning = true;
        }
        sim.start_all(&[0, 1, 2]).await;
        let cids = [sim.store(0, 0..1, on(&[0])).await[0].cid];

        sim.peer(1).force_peer_rm(sim.ids[0]).await.unwrap();

        let counts = sim.peer(1).replica_counts(&cids, Purpose::Release).await;
        assert_eq!(counts.unwrap()[0].confirmed, 0);
    });
}

#[test]
fn lower_factor_keeps_the_good_copy_on_a_go_peer() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.make_go(1);
        sim.start_all(&[0, 1]).await;

        // With many CIDs, the allocator prefers each peer for some.
        for content in sim.store(0, 0..8, on(&[0, 1])).await {
            sim.ipfs.corrupt(0, &content);
            let edit = PinEdit {
                replication_factor_min: Some(1),
                replication_factor_max: Some(1),
                ..PinEdit::default()
            };
            sim.peer(0).edit(content.cid, edit).await.unwrap();

            let is_single = async || {
                sim.ipfs.collect_garbage(1);
                assert_ne!(sim.ipfs.holders(&content), [0; 0]);
                sim.allocations(0, &content).len() == 1
            };
            sim.until("one replica is left", mins(30), is_single).await;
        }
    });
}

#[test]
fn peers_on_one_daemon_have_one_replica_and_spare_each_others_pins() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.share_daemon(1, 0);
        sim.start_all(&[0, 2]).await;
        let singles = sim.store(0, 0..10, on(&[0])).await;

        sim.start_all(&[1]).await;
        let doubled = Content::new(10);
        sim.ipfs.put(0, &doubled);
        sim.pin(0, &doubled, on(&[0, 1])).await.unwrap();
        sleep(secs(10)).await;
        assert_eq!(sim.health(2).await.state, HealthState::Degraded);

        let is_repaired = async || sim.ipfs.holders(&doubled) == [0, 2];
        sim.until("a second daemon has it", mins(10), is_repaired)
            .await;
        assert!(singles.iter().all(|pin| sim.ipfs.holders(pin) == [0]));
        assert_eq!(sim.at_risk(2, 1).await.unwrap().len(), 11);
    });
}

#[test]
fn upper_peers_on_one_lower_cluster_have_one_replica() {
    simulate(0, async {
        let mut sim = Sim::new(4);
        for cluster in [[0, 1], [2, 3]] {
            for at in &cluster {
                sim.tell(*at, &cluster);
            }
        }
        sim.stack(0, 2, Lower::Rust);
        sim.stack(1, 3, Lower::Rust);
        sim.start_all(&[2, 3]).await;
        sim.start_all(&[0, 1]).await;

        let content = Content::new(0);
        sim.ipfs.put(2, &content);
        sim.pin(0, &content, on(&[0, 1])).await.unwrap();
        sleep(secs(60)).await;

        assert_eq!(sim.health(0).await.state, HealthState::Degraded);
        let rows = sim.audit(0).await;
        assert_eq!((rows[0].held, rows[0].missing), (1, 1));
    });
}

#[test]
fn drain_of_a_large_pin_reads_the_new_copy_once() {
    for read_time in [secs(10), mins(20)] {
        simulate(0, async {
            let sim = Sim::started(2).await;
            let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
            let shape = Shape {
                copy_time: mins(3),
                read_time,
                ..Shape::default()
            };
            sim.ipfs.define(&content, shape);

            sim.drain(0, 0).await.unwrap();
            until_drained(&sim, 0, 0).await;
            sleep(mins(5)).await;
            assert_eq!(sim.ipfs.holders(&content), [1]);
            assert_eq!(sim.ipfs.usage(1, &content).n_reads, 1);
        });
    }
}
