//! A drain is finished, and a peer is safe to stop, only when the remaining peers hold the content.

use cluster_compat::api::{ClusterApi as _, Files as _, Operations as _};
use cluster_compat::types::{HealthState, ProblemKind};
use futures::StreamExt as _;
use tokio::time::sleep;

use crate::harness::{Content, Disk, NO_SPACE, Sim, mins, on, replicas, secs, simulate};

#[test]
fn replaced_machines_are_needed_until_the_new_ones_have_fetched() {
    simulate(0, async {
        let mut sim = Sim::new(4);
        (0..4).for_each(|at| sim.tell(at, &[0]));
        sim.start_all(&[0, 1]).await;
        let contents = sim.store(0, 0..5, replicas(-1, -1)).await;
        for at in [2, 3] {
            sim.ipfs.set_block_time(at, secs(100));
        }
        sim.start_all(&[2, 3]).await;
        for old in [0, 1] {
            assert_eq!(sim.drain(2, old).await.unwrap().left, Some(5));
        }
        sleep(secs(30)).await;
        for old in [0, 1] {
            assert_eq!(sim.drain_of(3, old).await.unwrap().left, Some(5));
            assert_eq!(sim.at_risk(3, old).await.unwrap().len(), 5);
        }
        assert_eq!(
            sim.health(3)
                .await
                .n_pins_with(ProblemKind::PinsUnderReplicated),
            5
        );

        sim.until("both drains are finished", mins(10), async || {
            sim.is_drained(3, 0).await && sim.is_drained(3, 1).await
        })
        .await;
        assert!(
            contents
                .iter()
                .all(|content| sim.ipfs.holders(content) == [0, 1, 2, 3])
        );
        assert_eq!(sim.at_risk(3, 0).await.unwrap(), []);

        sim.ipfs.wipe(2, false);
        sim.until("the drain is unfinished again", secs(20), async || {
            !sim.is_drained(3, 0).await
        })
        .await;
    });
}

#[test]
fn pin_that_nobody_ever_had_holds_up_no_drain() {
    for options in [on(&[1]), replicas(-1, -1)] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            for n in 0..30 {
                sim.pin(0, &Content::new(n), options.clone()).await.unwrap();
            }
            sim.drain(0, 1).await.unwrap();
            sim.until("the drain is finished", secs(60), async || {
                sim.is_drained(0, 1).await
            })
            .await;
            assert_eq!(sim.at_risk(0, 1).await.unwrap(), []);
            let summary = sim.until_health(0, HealthState::Degraded, mins(3)).await;
            assert!(
                summary
                    .problems
                    .iter()
                    .any(|problem| problem.message.contains("never been stored")),
                "{summary:#?}"
            );
        });
    }
}

#[test]
fn pin_that_nobody_ever_had_is_not_lost_by_moving_to_a_new_peer() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.tell(0, &[]);
        sim.start_all(&[0]).await;
        sim.pin(0, &Content::new(0), on(&[0])).await.unwrap();
        sleep(secs(5)).await;
        sim.start_all(&[1]).await;
        sim.drain(0, 0).await.unwrap();
        sim.until("the drain is finished", secs(60), async || {
            sim.is_drained(0, 0).await
        })
        .await;
        sleep(secs(5)).await;
        sim.kill_peer(1).await;
        sim.start_all(&[1]).await;
        sleep(mins(5)).await;
        assert_eq!(
            sim.problems(0).await,
            [ProblemKind::PinsFailing, ProblemKind::PinsFetching]
        );
    });
}

#[test]
fn drain_does_not_hide_that_content_was_lost() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        sim.store(1, 0..1, on(&[1])).await;
        sim.ipfs.wipe(1, false);
        sim.drain(0, 1).await.unwrap();
        sleep(mins(15)).await;
        let drain = sim.drain_of(0, 1).await.unwrap();
        assert_eq!((drain.left, drain.stuck), (Some(1), 1));
        assert_eq!(sim.health(0).await.state, HealthState::DataUnavailable);
    });
}

#[test]
fn reallocation_does_not_hide_that_a_rebuilt_machine_lost_content() {
    for is_drain in [false, true] {
        simulate(0, async {
            let mut sim = Sim::started(3).await;
            sim.store(1, 0..2, on(&[1])).await;
            sim.replace_disk(1, Disk::default()).await;
            sim.ipfs.wipe(1, false);
            sleep(secs(if is_drain { 1 } else { 120 })).await;
            sim.start_all(&[1]).await;
            if is_drain {
                sim.drain(0, 1).await.unwrap();
            }
            sleep(mins(15)).await;
            assert!(!sim.is_drained(0, 1).await);
            assert_eq!(
                sim.health(0)
                    .await
                    .n_pins_with(ProblemKind::PinsUnavailable),
                2
            );
        });
    }
}

#[test]
fn peer_that_only_retains_the_content_is_not_safe_to_stop() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = Content::new(0);
        sim.ipfs.set_refusal(1, NO_SPACE);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, on(&[1])).await.unwrap();
        assert_eq!(sim.at_risk(1, 0).await.unwrap().len(), 1);
        assert!(
            sim.peer(1)
                .safe_to_stop("nobody".into())
                .next()
                .await
                .unwrap()
                .is_err()
        );
    });
}

#[test]
fn restored_pin_is_kept_on_a_drained_peer_until_another_has_it() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let contents = sim.store(1, 0..1, on(&[1])).await;
        sim.peer(0).unpin(contents[0].cid).await.unwrap();
        sim.until("the daemon unpins", mins(1), async || {
            sim.ipfs.holders(&contents[0]).is_empty()
        })
        .await;
        sim.drain(0, 1).await.unwrap();
        sim.ipfs.set_block_time(0, secs(100));

        sim.peer(0)
            .view()
            .restore_pin(contents[0].cid, false)
            .await
            .unwrap();
        sleep(secs(30)).await;
        sim.ipfs.collect_garbage(1);
        assert_eq!(sim.ipfs.holders(&contents[0]), [1]);
        assert_eq!(sim.at_risk(0, 1).await.unwrap().len(), 1);
        sim.until_on(&contents, &[0], mins(20)).await;
    });
}

#[test]
fn lost_shard_of_an_unpinned_file_is_released_although_its_index_is_lost_too() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let root = sim.store(0, 0..1, on(&[0])).await.remove(0);
        sim.peer(0).unpin(root.cid).await.unwrap();

        let file = sim.shard(&root, true);
        let [stored, lost] = &file.shards[..] else {
            unreachable!()
        };
        sim.ipfs.put(0, stored);
        for pin in file.pins(&on(&[0])) {
            sim.peer(0).pin(pin).await.unwrap();
        }
        sleep(secs(30)).await;

        sim.peer(0).unpin(root.cid).await.unwrap();
        sleep(mins(15)).await;
        assert!(sim.peer(0).allocation(lost.cid).await.is_err());
        assert!(sim.peer(0).allocation(stored.cid).await.is_ok());
    });
}

#[test]
fn pins_that_are_removed_during_a_survey_are_not_at_risk() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        let mut contents = sim.store(0, 0..330, on(&[0])).await;
        contents.sort_by_key(|content| wire::key::of_cid(&content.cid).as_bytes().to_vec());

        // The first pin is at risk. The survey pauses once it has returned that row.
        sim.ipfs.corrupt(0, &contents[0]);
        sim.ipfs.unpin(0, &contents[0]);
        sim.crash(1).await;
        sim.until_missing(&[0], 1).await;
        let mut rows = sim.peer(0).safe_to_stop(sim.ids[1].to_string());
        assert_eq!(rows.next().await.unwrap().unwrap().cid, contents[0].cid);

        for content in &contents[325..] {
            sim.peer(0).unpin(content.cid).await.unwrap();
        }
        sleep(secs(1)).await;
        assert_eq!(rows.count().await, 0);
    });
}
