//! Machines that fail without dying: dead disks, changed blocks and old snapshots.

use std::time::Duration;

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::config::Config;
use cluster_compat::go::time;
use cluster_compat::types::{HealthState, PinEdit, PinOptions, ProblemKind};
use tokio::time::{Instant, sleep};

use crate::harness::{
    Blocks, Content, Disk, DiskFault, NO_SPACE, Shape, Sim, clocks, mins, on, replicas, secs,
    simulate,
};

/// The default ping interval.
const PING: Duration = secs(15);

fn scrub_often(_: usize, config: &mut Config) {
    config.verify.value.interval = time::Duration::from_mins(1);
}

/// Stores new content on some peers, through the first of them.
async fn stored_on(sim: &Sim, n: usize, peers: &[usize]) -> Content {
    let content = Content::new(n);
    sim.ipfs.put(peers[0], &content);
    sim.pin(peers[0], &content, on(peers)).await.unwrap();

    let is_stored = async || sim.ipfs.holders(&content).len() == peers.len();
    sim.until("the pin is stored", mins(1), is_stored).await;
    content
}

/// Returns how long it takes to replace the replicas of n2 after `fault`.
fn repair_time(fault: impl AsyncFnOnce(&mut Sim)) -> Duration {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let mut contents = Vec::new();
        for n in 0..12 {
            contents.push(stored_on(&sim, n, &[0, 2]).await);
        }
        sleep(mins(3)).await;

        let began = Instant::now();
        fault(&mut sim).await;
        let has_copy = |content: &Content| sim.ipfs.holders(content).contains(&1);
        let is_repaired = async || contents.iter().all(has_copy);
        sim.until("the pins are repaired", mins(10), is_repaired)
            .await;
        began.elapsed()
    })
}

#[test]
fn peer_whose_daemon_is_frozen_is_not_called_offline() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        stored_on(&sim, 0, &[0, 2]).await;
        sim.ipfs.fail_disk(2, DiskFault::Freezes);

        for minute in 1..=8 {
            sleep(mins(1)).await;
            let problems = sim.health(0).await.problems;
            let has = |kind| problems.iter().any(|problem| problem.kind == kind);
            assert!(
                has(ProblemKind::DaemonDown) && !has(ProblemKind::PeerOffline),
                "minute {minute}: {problems:?}"
            );
        }
    });
}

#[test]
fn peer_with_a_failed_disk_is_replaced_as_soon_as_a_dead_one() {
    let after_crash = repair_time(async |sim| sim.crash(2).await);
    let after_faults = [
        repair_time(async |sim| sim.disk(2).set_failed(true)),
        repair_time(async |sim| sim.ipfs.fail_disk(2, DiskFault::Errors)),
        repair_time(async |sim| sim.ipfs.fail_disk(2, DiskFault::Hangs)),
        repair_time(async |sim| sim.ipfs.fail_disk(2, DiskFault::Freezes)),
        repair_time(async |sim| {
            sim.ipfs.fail_disk(2, DiskFault::Errors);
            sim.ipfs.set_stalling(2);
        }),
    ];

    for took in after_faults {
        assert!(
            took <= after_crash + PING,
            "{after_faults:?}, {after_crash:?}"
        );
    }
}

#[test]
fn peer_counts_as_offline_while_its_disk_has_failed_but_not_while_it_is_full() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        let content = stored_on(&sim, 0, &[0, 2]).await;
        sim.ipfs.set_refusal(2, NO_SPACE);
        sleep(mins(70)).await;
        assert_eq!(sim.problems(0).await, [ProblemKind::DiskFull]);
        assert_eq!(sim.at_risk(1, 0).await.unwrap()[0].remaining, 1);

        sim.ipfs.set_refusal(2, None);
        sleep(secs(30)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);

        sim.ipfs.fail_disk(2, DiskFault::Errors);
        sleep(secs(25)).await;
        let summary = sim.health(0).await;
        let mut messages = summary.problems.iter().map(|problem| &problem.message);
        assert!(messages.any(|text| text.contains("disk of the IPFS daemon has failed")));
        assert!(sim.peer(2).check_ready().await.is_err());
        assert_eq!(sim.at_risk(1, 0).await.unwrap()[0].remaining, 0);

        let other = Content::new(1);
        sim.pin(0, &other, replicas(1, 3)).await.unwrap();
        assert!(!sim.allocations(0, &other).contains(&2));

        sim.peer(0).unpin(other.cid).await.unwrap();
        sim.start(2);
        sleep(mins(1)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
        assert_eq!(sim.ipfs.holders(&content), [0, 2]);
    });
}

#[test]
fn replica_that_is_retained_on_a_failed_disk_holds_the_drain_only_while_it_is_pinned() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        let content = Content::new(0);
        sim.ipfs.set_refusal(0, NO_SPACE);
        sim.ipfs.put(2, &content);
        sim.pin(2, &content, on(&[0])).await.unwrap();
        sleep(secs(20)).await;

        sim.disk(2).set_failed(true);
        sim.drain(0, 2).await.unwrap();
        sleep(mins(10)).await;
        assert!(!sim.is_drained(0, 2).await);

        sim.peer(0).unpin(content.cid).await.unwrap();
        let is_drained = async || sim.is_drained(0, 2).await;
        sim.until("the drain is finished", mins(10), is_drained)
            .await;
    });
}

#[test]
fn changed_block_is_replaced_from_another_member() {
    simulate(0, async {
        let sim = Sim::started_with(2, scrub_often).await;
        let content = stored_on(&sim, 0, &[0, 1]).await;
        sim.ipfs.change_blocks(1, &content, Blocks::only(1));

        let is_healed = async || sim.ipfs.holders(&content) == [0, 1];
        sim.until("the replica is whole", mins(3), is_healed).await;
        sleep(secs(30)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
    });
}

#[test]
fn download_that_a_power_cut_has_interrupted_ends_with_good_blocks() {
    for has_peer_survived in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started(1).await;
            let content = Content::new(0);
            let shape = Shape {
                n_blocks: 12,
                copy_time: mins(1),
                is_public: true,
                ..Shape::default()
            };
            sim.ipfs.define(&content, shape);
            sim.pin(0, &content, on(&[0])).await.unwrap();
            sleep(secs(30)).await;

            sim.ipfs.change_blocks(0, &content, Blocks::only(2));
            if has_peer_survived {
                sim.ipfs.stop(0);
                sim.ipfs.start(0);
            } else {
                sim.crash(0).await;
                sim.start(0);
            }

            let is_whole = async || sim.ipfs.holders(&content) == [0];
            sim.until("the replica is whole", mins(5), is_whole).await;
        });
    }
}

#[test]
fn damage_outlives_a_rename_and_a_restart_until_the_content_is_added_again() {
    simulate(0, async {
        let mut sim = Sim::started_with(1, scrub_often).await;
        let content = stored_on(&sim, 0, &[0]).await;
        sim.ipfs.change_blocks(0, &content, Blocks::only(1));
        sleep(mins(2)).await;

        let rename = PinEdit {
            name: Some("renamed".into()),
            ..PinEdit::default()
        };
        sim.peer(0).edit(content.cid, rename).await.unwrap();
        sim.kill_peer(0).await;
        sim.config(0).verify.value.interval = time::Duration(0);
        sim.start_all(&[0]).await;
        assert_eq!(sim.health(0).await.state, HealthState::DataUnavailable);

        sim.ipfs.put(0, &content);
        sim.pin(0, &content, on(&[0])).await.unwrap();
        sleep(secs(30)).await;
        assert_eq!(sim.ipfs.holders(&content), [0]);
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
    });
}

#[test]
fn peer_from_a_snapshot_admits_its_loss() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        stored_on(&sim, 0, &[2]).await;
        sleep(secs(10)).await;
        let database = sim.disk(2).image();
        let repository = sim.ipfs.image(2);

        let lost = stored_on(&sim, 1, &[2]).await;
        sleep(secs(10)).await;
        sim.crash(2).await;
        sim.replace_disk(2, database).await;
        sim.ipfs.restore(2, repository);
        sim.start(2);

        sleep(secs(30)).await;
        sim.pin(0, &lost, on(&[2])).await.unwrap();
        sleep(mins(5)).await;
        assert_eq!(sim.health(0).await.state, HealthState::DataUnavailable);
    });
}

#[test]
fn upload_that_is_lost_while_it_waits_for_a_worker_is_admitted_as_lost() {
    simulate(0, async {
        let one_worker = |_, config: &mut Config| config.stateless.value.concurrent_pins = 1;
        let mut sim = Sim::started_with(2, one_worker).await;
        let slow = Content::new(0);
        let shape = Shape {
            n_blocks: 12,
            copy_time: mins(10),
            is_public: true,
            ..Shape::default()
        };
        sim.ipfs.define(&slow, shape);
        sim.pin(0, &slow, on(&[0])).await.unwrap();

        let upload = stored_on(&sim, 1, &[0]).await;
        sleep(secs(5)).await;
        assert_eq!(sim.ipfs.holders(&upload), [0]);
        sim.crash(0).await;
        sim.ipfs.wipe(0, false);
        sim.start(0);

        sleep(mins(30)).await;
        assert_eq!(sim.health(1).await.state, HealthState::DataUnavailable);
    });
}

#[test]
fn blocks_that_vanish_under_their_pins_are_missed_within_a_minute() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        for n in 0..20 {
            stored_on(&sim, n, &[1]).await;
        }

        sim.ipfs.lose_blocks(1);
        sleep(mins(1)).await;
        let summary = sim.health(0).await;
        assert_eq!(summary.state, HealthState::DataUnavailable);
        assert_eq!(summary.problems[0].pins, Some(20));
    });
}

/// Stores 30 pins on n0 and n1. Each takes a second to read, so a scrub takes 12 minutes.
async fn slow_to_scrub(sim: &Sim) -> Vec<Content> {
    let shape = Shape {
        n_blocks: 2,
        read_time: secs(1),
        ..Shape::default()
    };

    let mut contents = Vec::new();
    for n in 0..30 {
        sim.ipfs.define(&Content::new(n), shape);
        contents.push(stored_on(sim, n, &[0, 1]).await);
    }
    contents
}

/// Checks that the health stays worse than `healthy` until n1 has all its replicas again.
async fn assert_unhealthy_until_healed(sim: &Sim, contents: &[Content]) {
    sim.until_health(0, HealthState::Healthy, mins(6)).await;
    for content in contents {
        assert_eq!(sim.ipfs.holders(content), [0, 1], "{}", content.cid);
    }
}

#[test]
fn removal_of_corrupt_blocks_puts_all_replicas_in_doubt() {
    for restarts in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started_with(2, scrub_often).await;
            let contents = slow_to_scrub(&sim).await;
            // A restart has the latest pins read anyway.
            sleep(mins(6)).await;
            stored_on(&sim, 30, &[1]).await;

            for content in contents.iter().step_by(6) {
                sim.ipfs.change_blocks(1, content, Blocks::only(1));
            }
            let has_noticed = async || sim.health(0).await.state != HealthState::Healthy;
            sim.until("a changed block is found", mins(15), has_noticed)
                .await;

            if restarts {
                sleep(secs(5)).await;
                sim.kill_peer(1).await;
                sim.config(1).verify.value.interval = time::Duration(0);
                sim.start_all(&[1]).await;
            }
            assert_unhealthy_until_healed(&sim, &contents).await;
        });
    }
}

#[test]
fn missing_roots_put_all_replicas_in_doubt() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let contents = slow_to_scrub(&sim).await;

        for content in &contents[..15] {
            sim.ipfs.corrupt_blocks(1, content, Blocks::ROOT);
        }
        for content in &contents[15..20] {
            sim.ipfs.corrupt_blocks(1, content, Blocks::only(1));
        }

        let has_noticed = async || sim.health(0).await.state != HealthState::Healthy;
        sim.until("a missing root is found", mins(3), has_noticed)
            .await;
        assert_unhealthy_until_healed(&sim, &contents).await;
    });
}

#[test]
fn members_share_the_repair_of_pins_that_a_working_peer_has_lost() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        // The peer that has lost the pins takes no part in their repair.
        sim.config(2).cluster.disable_repinning = true;
        sim.start_all(&[0, 1, 2]).await;
        let mut contents = Vec::new();
        for n in 0..200 {
            contents.push(stored_on(&sim, n, &[0, 2]).await);
        }

        sim.ipfs.set_refusal(2, NO_SPACE);
        sim.ipfs.wipe(2, false);
        let n_copied = || {
            let has_copy = |content: &&Content| sim.ipfs.holders(content).contains(&1);
            contents.iter().filter(has_copy).count()
        };
        sim.until("the repair begins", mins(15), async || n_copied() > 0)
            .await;
        sim.until("the repair ends", mins(3), async || n_copied() == 200)
            .await;
    });
}

#[test]
fn refill_keeps_to_the_byte_limit() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        for at in 0..2 {
            // Each pin has 1,000 bytes, and so takes the time of 500 s.
            sim.config(at).cluster.repair.max_bytes_per_second = 2;
        }
        sim.tell(0, &[]);
        sim.start_all(&[0]).await;
        let contents: Vec<Content> = (0..20).map(Content::new).collect();
        for content in &contents {
            sim.ipfs.put(0, content);
            sim.pin(0, content, replicas(1, 2)).await.unwrap();
        }

        sim.start(1);
        sleep(mins(23)).await;
        let has_copy = |content: &&Content| sim.ipfs.holders(content).contains(&1);
        assert_eq!(contents.iter().filter(has_copy).count(), 6);
    });
}

#[test]
fn dead_peer_gets_no_pins_although_its_clock_was_ahead() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        clocks::set_skew(2, 3 * 3600);
        sleep(mins(1)).await;
        sim.crash(2).await;
        sim.until_missing(&[0], 2).await;

        let content = Content::new(0);
        sim.pin(0, &content, replicas(1, 3)).await.unwrap();
        assert!(!sim.allocations(0, &content).contains(&2));
    });
}

#[test]
fn collection_includes_a_peer_whose_clock_is_behind() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        clocks::set_skew(2, -3 * 3600);
        sleep(mins(2)).await;

        let collected = sim.peer(0).repo_gc(false).await.unwrap();
        assert_eq!(collected.peer_map.len(), 3);
    });
}

#[test]
fn scrub_continues_after_a_restart() {
    simulate(0, async {
        let mut sim = Sim::started_with(1, scrub_often).await;
        let shape = Shape {
            read_time: secs(10),
            ..Shape::default()
        };
        let mut contents = Vec::new();
        for n in 0..6 {
            sim.ipfs.define(&Content::new(n), shape);
            contents.push(stored_on(&sim, n, &[0]).await);
        }

        for _ in 0..6 {
            sleep(mins(2)).await;
            sim.kill_peer(0).await;
            sim.start(0);
        }
        for content in &contents {
            assert!(sim.ipfs.usage(0, content).n_reads > 0, "{}", content.cid);
        }
    });
}

#[test]
fn upload_that_is_lost_with_all_disks_of_its_only_source_is_admitted_as_lost() {
    for is_removed in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started_without_repair(3).await;
            let content = Content::new(0);
            sim.ipfs.set_block_time(0, mins(1));
            sim.ipfs.put(2, &content);
            sim.pin(2, &content, on(&[0])).await.unwrap();
            sleep(secs(20)).await;
            assert_eq!(sim.health(1).await.state, HealthState::Healthy);

            sim.crash(2).await;
            sim.ipfs.wipe(2, false);
            sim.replace_disk(2, Disk::default()).await;
            sleep(mins(1)).await;
            if is_removed {
                sim.remove_peer(0, 2).await;
            } else {
                sim.start(2);
            }

            sim.until_health(1, HealthState::DataUnavailable, mins(5))
                .await;
        });
    }
}

#[test]
fn update_of_a_damaged_pin_counts_only_if_it_is_whole() {
    for shares_damage in [true, false] {
        simulate(0, async {
            let sim = Sim::started_with(1, scrub_often).await;
            let old = stored_on(&sim, 0, &[0]).await;
            sim.ipfs.corrupt_blocks(0, &old, Blocks::only(1));
            sim.until_health(0, HealthState::DataUnavailable, mins(3))
                .await;

            // This is what `pin/update` leaves in Kubo.
            let new = Content::new(1);
            sim.ipfs.put(0, &new);
            sim.ipfs.pin(0, &new);
            if shares_damage {
                sim.ipfs.corrupt_blocks(0, &new, Blocks::only(1));
            }
            let mut options = on(&[0]);
            options.pin_update = Some(old.cid);
            sim.pin(0, &new, options).await.unwrap();
            sim.peer(0).unpin(old.cid).await.unwrap();

            sleep(secs(5)).await;
            assert_eq!(sim.audit(0).await.len(), usize::from(shares_damage));
        });
    }
}

#[test]
fn latest_pins_are_healed_after_a_power_cut_and_read_before_a_collection() {
    for collects in [true, false] {
        simulate(0, async {
            let mut sim = Sim::started(2).await;
            let latest = stored_on(&sim, 1, &[0, 1]).await;
            sleep(secs(5)).await;

            sim.crash(0).await;
            sim.ipfs.change_blocks(0, &latest, Blocks::ROOT);
            sim.start_all(&[0]).await;
            if collects {
                sim.peer(0).repo_gc(true).await.unwrap();
                assert!(sim.ipfs.usage(0, &latest).failed_read_at.is_some());
            }

            let is_healed = async || sim.ipfs.holders(&latest) == [0, 1];
            sim.until("the replica is whole", mins(3), is_healed).await;
        });
    }
}

#[test]
fn old_pin_that_has_just_arrived_is_healed_after_a_power_cut() {
    for has_peer_survived in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started(2).await;
            let content = Content::new(0);
            let shape = Shape {
                n_blocks: 30,
                copy_time: mins(20),
                ..Shape::default()
            };
            sim.ipfs.define(&content, shape);
            sim.ipfs.put(1, &content);
            sim.pin(1, &content, on(&[0, 1])).await.unwrap();
            let is_stored = async || sim.ipfs.holders(&content) == [0, 1];
            sim.until("the pin is stored", mins(30), is_stored).await;
            sleep(secs(5)).await;

            if has_peer_survived {
                sim.ipfs.stop(0);
                sim.ipfs.change_blocks(0, &content, Blocks::only(2));
                sleep(secs(30)).await;
                sim.ipfs.start(0);
            } else {
                sim.crash(0).await;
                sim.ipfs.change_blocks(0, &content, Blocks::only(2));
                sim.start_all(&[0]).await;
            }

            let is_healed = async || sim.ipfs.holders(&content) == [0, 1];
            sim.until("the replica is whole", mins(4), is_healed).await;
        });
    }
}

/// Loses the only copy before another peer has asked for it, and restarts the peers that remain.
async fn lose_source_at_once(options: PinOptions, is_removed: bool) -> Sim {
    let mut sim = Sim::started_without_repair(3).await;
    sleep(secs(10)).await;
    let content = Content::new(0);
    for at in [0, 1] {
        sim.ipfs.set_block_time(at, mins(1));
    }
    sim.ipfs.put(2, &content);
    sim.pin(2, &content, options).await.unwrap();
    sleep(secs(1)).await;

    sim.crash(2).await;
    sim.ipfs.wipe(2, false);
    sim.replace_disk(2, Disk::default()).await;
    sleep(mins(1)).await;
    if is_removed {
        sim.remove_peer(0, 2).await;
    } else {
        sim.start(2);
    }

    sleep(mins(1)).await;
    for at in [0, 1] {
        sim.crash(at).await;
    }
    sim.start(0);
    sim.start(1);
    sleep(mins(1)).await;
    sim
}

#[test]
fn only_a_pin_that_is_newer_than_a_lost_database_is_called_never_stored() {
    for options in [on(&[0]), on(&[0, 2]), replicas(-1, -1)] {
        for is_removed in [false, true] {
            simulate(0, async {
                let sim = lose_source_at_once(options.clone(), is_removed).await;
                assert_ne!(sim.health(1).await.state, HealthState::Healthy);

                let typo = Content::new(1);
                sim.pin(0, &typo, on(&[0])).await.unwrap();
                sleep(mins(5)).await;

                for via in (0..3).filter(|via| sim.is_running(*via)) {
                    let mut problems = sim.health(via).await.problems;
                    problems.retain(|problem| problem.message.contains("never been stored"));
                    assert_eq!(problems[0].examples, [typo.cid], "{options:?} {is_removed}");
                }
            });
        }
    }
}
