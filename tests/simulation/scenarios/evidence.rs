//! The health summary counts a replica only while its peer confirms it.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{HealthState, ProblemKind};
use futures::TryStreamExt as _;
use tokio::time::sleep;

use crate::harness::{Content, Disk, Sim, mins, on, replicas, secs, simulate};

#[test]
fn wiped_daemon_withdraws_all_confirmations_at_once() {
    for (n_pins, keeps_id) in [(5, false), (5, true), (1200, false)] {
        simulate(0, async {
            let sim = Sim::started(2).await;
            sim.store(1, 0..n_pins, on(&[1])).await;
            sim.until_health(0, HealthState::Healthy, secs(5)).await;
            sim.ipfs.wipe(1, keeps_id);
            sleep(secs(6)).await;
            for _ in 0..8 {
                let summary = sim
                    .until_health(0, HealthState::DataUnavailable, secs(2))
                    .await;
                assert_eq!(
                    summary.n_pins_with(ProblemKind::PinsUnavailable),
                    n_pins as u64
                );
                sleep(secs(25)).await;
            }
        });
    }
}

#[test]
fn wiped_daemon_is_refilled_without_anybody_asking() {
    for (keeps_id, limit) in [(false, secs(20)), (true, secs(65))] {
        simulate(0, async {
            let sim = Sim::started(2).await;
            let contents = sim.store(0, 0..20, on(&[0, 1])).await;
            sim.ipfs.wipe(1, keeps_id);
            sim.until_on(&contents, &[0, 1], limit).await;
            sim.until_health(0, HealthState::Healthy, secs(10)).await;
        });
    }
}

#[test]
fn lost_pin_is_no_first_download_even_after_a_rewrite_and_a_restart() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        let contents = sim.store(0, 0..3, on(&[0, 1])).await;
        sim.ipfs.set_block_time(1, secs(100));
        sim.ipfs.wipe(1, false);
        sleep(secs(20)).await;
        sim.pin(0, &contents[0], on(&[0, 1])).await.unwrap();
        sim.kill_peer(1).await;
        sim.start_all(&[1]).await;
        let summary = sim.health(0).await;
        assert_eq!(
            summary.n_pins_with(ProblemKind::PinsUnderReplicated),
            3,
            "{summary:#?}"
        );
        sim.until_health(0, HealthState::Healthy, mins(10)).await;
        assert!(
            contents
                .iter()
                .all(|content| sim.ipfs.holders(content) == [0, 1])
        );
    });
}

#[test]
fn pin_that_a_status_query_finds_missing_is_not_counted() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let contents = sim.store(0, 0..500, on(&[0])).await;
        sim.ipfs.unpin(0, &contents[7]);
        sim.ipfs.collect_garbage(0);
        sim.peer(0).status(contents[7].cid, false).await.unwrap();
        assert_eq!(
            sim.health(0)
                .await
                .n_pins_with(ProblemKind::PinsUnavailable),
            1
        );
    });
}

#[test]
fn rebuilt_machine_does_not_take_its_old_pins_for_new_ones() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.store(1, 0..5, on(&[1])).await;
        sim.replace_disk(1, Disk::default()).await;
        sim.ipfs.wipe(1, false);
        sim.start(1);
        for _ in 0..20 {
            sleep(secs(1)).await;
            assert_ne!(sim.health(0).await.state, HealthState::Healthy);
        }
        sim.until_health(0, HealthState::DataUnavailable, secs(10))
            .await;
    });
}

#[test]
fn loss_is_remembered_when_the_pin_is_allocated_to_another_peer() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.store(1, 0..1, on(&[1])).await;
        sim.ipfs.wipe(1, true);
        sim.until_health(0, HealthState::DataUnavailable, mins(3))
            .await;

        sim.pin(0, &Content::new(0), on(&[0])).await.unwrap();
        sleep(mins(5)).await;

        let summary = sim.health(0).await;
        assert_eq!(summary.state, HealthState::DataUnavailable, "{summary:#?}");
    });
}

#[test]
fn pin_that_nobody_ever_had_is_reported_as_such() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.pin(0, &Content::new(0), replicas(2, 2)).await.unwrap();
        let first = sim.health(0).await;
        assert_eq!(
            (first.state, first.n_pins_with(ProblemKind::PinsFetching)),
            (HealthState::Healthy, 1)
        );
        let later = sim.until_health(0, HealthState::Degraded, mins(3)).await;
        assert!(
            later
                .problems
                .iter()
                .any(|problem| problem.message.starts_with("1 pin has never been stored"))
        );
    });
}

#[test]
fn report_that_is_cut_short_confirms_nothing() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        for n in 0..=wire::health::MAX_UNCONFIRMED {
            sim.pin(0, &Content::new(n), on(&[0])).await.unwrap();
        }
        sleep(secs(1)).await;
        let summary = sim.until_health(0, HealthState::Unknown, secs(1)).await;
        assert!(
            summary.notes[0].contains("unfinished pins"),
            "{:?}",
            summary.notes
        );
    });
}

#[test]
fn replica_stays_confirmed_while_its_rewritten_pin_is_queued() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let contents = sim.store(0, 0..1, on(&[0])).await;
        // Slow downloads occupy all workers of the holder, and the move's target is slow too.
        for at in [0, 1] {
            sim.ipfs.set_block_time(at, secs(100));
        }
        for content in (1..30).map(Content::new) {
            sim.ipfs.put(2, &content);
            sim.pin(2, &content, on(&[0, 2])).await.unwrap();
        }
        sim.peer(0)
            .move_pin(contents[0].cid, "n1", None)
            .await
            .unwrap();
        sleep(secs(1)).await;
        let summary = sim.health(0).await;
        assert!(
            summary
                .problems
                .iter()
                .all(|problem| !problem.examples.contains(&contents[0].cid)),
            "{summary:#?}"
        );
    });
}

#[test]
fn peer_with_a_full_database_is_not_healthy() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        sim.disk(1).fill();
        for via in [0, 1] {
            let summary = sim.until_health(via, HealthState::Degraded, secs(1)).await;
            assert!(
                summary.problems[0]
                    .message
                    .starts_with("The database of n1 is full")
            );
        }
    });
}

#[test]
fn returning_peer_learns_of_an_archive_run_only_with_its_pins() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.kill_peer(1).await;
        let contents = sim.store(0, 0..300, on(&[0])).await;
        sim.peer(0).record_run("run", true).await.unwrap();
        sim.start_all(&[1]).await;
        let knows_run = async || {
            // Whichever peer begins the exchange, the run must not overtake its pins.
            sim.peer(0).archive_state().await.unwrap();
            sim.peer(1)
                .archive_state()
                .await
                .unwrap()
                .runs
                .contains("run")
        };
        sim.until("the peer knows the run", mins(5), knows_run)
            .await;
        let pinset = sim.disk(1).pinset();
        assert!(
            contents
                .iter()
                .all(|content| pinset.get(&content.cid).unwrap().is_some())
        );
    });
}

#[test]
fn go_peer_that_has_not_received_a_pin_has_no_replica() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.make_go(1);
        sim.start_all(&[0, 1]).await;
        sim.store(0, 0..1, on(&[0, 1])).await;

        // The Go peer keeps responding, but its pinset takes no more changes.
        sim.disk(1).set_failed(true);
        let content = Content::new(1);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, on(&[0, 1])).await.unwrap();
        sleep(mins(2)).await;

        assert_eq!(sim.ipfs.holders(&content), [0]);
        let problems = sim.problems(0).await;
        assert!(
            problems.contains(&ProblemKind::PinsUnderReplicated),
            "{problems:?}"
        );
    });
}

#[test]
fn collection_keeps_the_unpinned_source_of_another_peers_download() {
    for is_target_down in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started_without_repair(3).await;
            // The first collection after a start looks up every pin.
            sleep(mins(1)).await;
            sim.peer(2).repo_gc(true).await.unwrap();

            let content = Content::new(0);
            sim.ipfs.put(2, &content);
            sim.ipfs.set_block_time(1, secs(30));
            sim.pin(0, &content, on(&[1])).await.unwrap();
            sleep(secs(5)).await;

            if is_target_down {
                sim.crash(1).await;
            }
            sim.peer(2).repo_gc(true).await.unwrap();
            if is_target_down {
                sim.start(1);
            }

            let is_handed_over = async || sim.ipfs.holders(&content) == [1];
            sim.until("the handover ends", mins(10), is_handed_over)
                .await;
        });
    }
}

#[test]
fn isolated_peer_with_an_old_database_does_not_call_itself_safe_to_stop() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sleep(mins(2)).await;
        let old = sim.disk(0).image();
        sim.store(0, 0..1, on(&[0])).await;
        sleep(secs(10)).await;

        sim.replace_disk(0, old).await;
        sim.partition(&[0]);
        sim.start(0);
        sleep(mins(2)).await;

        let refusal = sim.at_risk(0, 0).await.unwrap_err();
        assert!(refusal.message.contains("has not compared"), "{refusal}");
    });
}

#[test]
fn new_peer_tells_an_archive_the_same_age_from_the_start() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.start_all(&[0]).await;
        sim.start(1);

        let created_at = async || sim.peer(1).archive_state().await.unwrap().state_created_at;
        let has_pinset = async || {
            let rows = sim.peer(1).audit(true);
            rows.try_collect::<Vec<_>>().await.is_ok()
        };
        sim.until("the peer has the pinset", mins(1), has_pinset)
            .await;
        let at_first = created_at().await;
        assert!(at_first.is_some());

        sleep(mins(1)).await;
        assert_eq!(created_at().await, at_first);
    });
}
