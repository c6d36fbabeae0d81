//! Drains, moves and rebalances. A replica exists on its new peer before it leaves the old one,
//! whichever peer receives the command and whichever peer stops in the meantime.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{HealthState, PinMove, PinOptions, ProblemKind};
use futures::TryStreamExt as _;
use tokio::time::sleep;

use crate::harness::{Content, NO_SPACE, Sim, mins, on, replicas, secs, simulate};

async fn rebalance(sim: &Sim, is_dry_run: bool, max_bytes: Option<u64>) -> Vec<PinMove> {
    sim.peer(0)
        .rebalance(is_dry_run, max_bytes)
        .try_collect()
        .await
        .unwrap()
}

#[test]
fn offline_peer_is_drained_to_a_named_peer() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(4).await;
        let contents = sim.store(0, 0..20, on(&[0, 3])).await;
        sim.crash(3).await;
        sim.until_missing(&[0, 1, 2], 3).await;
        let drain = sim.peer(1).drain("n3", Some("n2")).await.unwrap();
        assert_eq!((drain.moved_by, drain.left), (sim.ids[1], Some(20)));
        sim.until_on(&contents, &[0, 2], secs(30)).await;
        sim.peer(0).peer_rm(sim.ids[3]).await.unwrap();
        sim.until("the drain is forgotten", secs(20), async || {
            sim.drain_of(1, 3).await.is_none()
        })
        .await;
    });
}

#[test]
fn drain_continues_when_the_drained_peer_dies() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        let contents = sim.store(0, 0..20, on(&[0, 2])).await;
        sim.drain(2, 2).await.unwrap();
        sim.crash(2).await;
        sim.until_on(&contents, &[0, 1], mins(2)).await;
    });
}

#[test]
fn offline_peer_learns_that_its_drain_was_cancelled() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        let contents = sim.store(2, 0..10, on(&[2])).await;
        (0..2).for_each(|at| sim.ipfs.set_block_time(at, mins(60)));
        sim.drain(0, 2).await.unwrap();
        sim.until("a move has begun", secs(5), async || {
            sim.allocations(0, &contents[0]).len() == 2
        })
        .await;
        sim.kill_peer(2).await;
        sim.until_missing(&[1], 2).await;
        sim.peer(1).undrain("n2").await.unwrap();
        // The peer that was told to cancel the drain must remember that across a restart.
        sim.kill_peer(1).await;
        sim.start_all(&[1, 2]).await;
        assert_eq!(sim.drain_of(2, 2).await, None);
        sim.until_on(&contents, &[2], mins(5)).await;
    });
}

#[test]
fn replica_moves_to_a_named_peer_and_stays_if_the_target_fails() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        let contents = sim
            .store(
                0,
                0..2,
                PinOptions {
                    name: "kept".into(),
                    ..on(&[0])
                },
            )
            .await;
        let moving = contents[0].cid;
        let staying = contents[1].cid;
        let moved = sim.peer(2).move_pin(moving, "n1", None).await.unwrap();
        assert_eq!((moved.from, moved.to), (sim.ids[0], sim.ids[1]));
        sim.until_on(&contents[..1], &[1], secs(5)).await;
        assert_eq!(
            sim.peer(0).allocation(moving).await.unwrap().options.name,
            "kept"
        );

        sim.ipfs.set_refusal(1, NO_SPACE);
        sim.peer(2).move_pin(staying, "n1", None).await.unwrap();
        sim.until(
            "the move is abandoned with the reason",
            mins(5),
            async || {
                sim.peer(2)
                    .moves()
                    .await
                    .unwrap()
                    .iter()
                    .any(|moves| moves.reason.contains("no space left"))
            },
        )
        .await;
        sim.until_on(&contents[1..], &[0], secs(1)).await;

        for (to, from, expected) in [
            ("n0", None, "on n0 already"),
            ("nobody", None, "no member has the name or id nobody"),
            ("n2", Some("n1"), "not on n1"),
        ] {
            let refusal = sim.peer(2).move_pin(staying, to, from).await.unwrap_err();
            assert!(
                refusal.is_bad_request() && refusal.message.contains(expected),
                "{refusal}"
            );
        }
        let unknown = sim
            .peer(0)
            .move_pin(Content::new(9).cid, "n1", None)
            .await
            .unwrap_err();
        assert!(unknown.is_not_found());
    });
}

#[test]
fn pin_renamed_during_a_move_loses_no_replica() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        let contents = sim.store(0, 0..1, on(&[0])).await;
        sim.ipfs.set_block_time(1, secs(10));
        sim.peer(2)
            .move_pin(contents[0].cid, "n1", None)
            .await
            .unwrap();
        sleep(secs(2)).await;
        sim.pin(
            2,
            &contents[0],
            PinOptions {
                name: "renamed".into(),
                ..replicas(1, 1)
            },
        )
        .await
        .unwrap();
        assert_eq!(sim.allocations(2, &contents[0]), [0, 1]);
        sim.until_on(&contents, &[1], mins(1)).await;
        assert_eq!(
            sim.peer(0)
                .allocation(contents[0].cid)
                .await
                .unwrap()
                .options
                .name,
            "renamed"
        );
    });
}

#[test]
fn cancelled_move_leaves_the_replica_in_place() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        let contents = sim.store(0, 0..1, on(&[0])).await;
        sim.ipfs.set_block_time(1, mins(60));
        sim.peer(0)
            .move_pin(contents[0].cid, "n1", None)
            .await
            .unwrap();
        sleep(secs(1)).await;
        assert_eq!(sim.allocations(0, &contents[0]), [0, 1]);
        let progress = sim.peer(2).moves().await.unwrap().remove(0);
        assert_eq!((progress.left, progress.moves[0].to), (1, sim.ids[1]));
        let unknown = sim
            .peer(2)
            .cancel_moves(Some(Content::new(1).cid))
            .await
            .unwrap_err();
        assert!(unknown.is_not_found());
        assert_eq!(
            sim.peer(2).cancel_moves(None).await.unwrap()[0].cancelled,
            1
        );
        sim.until_on(&contents, &[0], secs(5)).await;
    });
}

#[test]
fn rebalance_moves_pins_from_full_to_empty_peers() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        (0..3).for_each(|at| sim.ipfs.set_storage_max(at, 1_000_000));
        let contents = sim.store(0, 0..30, on(&[0, 1])).await;
        // With 30,000 bytes on each of two peers, a perfect balance is 20,000 bytes per peer. Each
        // full peer moves nine pins of 1,000 bytes, and its remaining excess is within the
        // tolerance.
        let planned = rebalance(&sim, true, None).await;
        assert_eq!(planned.len(), 18);
        assert!(
            planned
                .iter()
                .all(|planned| planned.to == sim.ids[2] && planned.bytes == Some(1000))
        );
        assert_eq!(rebalance(&sim, true, Some(3500)).await.len(), 3);
        sleep(secs(5)).await;
        let n_on_third = || {
            contents
                .iter()
                .filter(|content| sim.ipfs.holders(content).contains(&2))
                .count()
        };
        assert_eq!(n_on_third(), 0);

        assert_eq!(rebalance(&sim, false, None).await, planned);
        sleep(secs(20)).await;
        assert_eq!(n_on_third(), 18);
        assert!(
            contents
                .iter()
                .all(|content| sim.ipfs.holders(content).len() == 2)
        );
    });
}

#[test]
fn shared_zones_rebalances_and_drains_are_reported_and_cleared() {
    simulate(0, async {
        let sim = Sim::started_with(3, |at, config| {
            config
                .tags
                .value
                .tags
                .insert("group".into(), ["a", "a", "b"][at].into());
        })
        .await;
        let content = &sim.store(0, 0..1, on(&[0, 1])).await[0];
        assert!(sim.audit(0).await[0].shared_zone);
        assert_eq!(sim.problems(0).await, [ProblemKind::PinsInOneZone]);

        (0..3).for_each(|at| sim.ipfs.set_block_time(at, secs(10)));
        assert_eq!(rebalance(&sim, false, None).await[0].to, sim.ids[2]);
        sleep(secs(10)).await;
        assert_eq!(sim.problems(0).await, [ProblemKind::RebalanceRunning]);
        sleep(secs(50)).await;
        assert_eq!(
            (sim.problems(0).await, sim.audit(0).await),
            (Vec::new(), Vec::new())
        );

        (0..3).for_each(|at| sim.ipfs.collect_garbage(at));
        sim.drain(0, 2).await.unwrap();
        sleep(secs(10)).await;
        assert_eq!(sim.problems(0).await, [ProblemKind::DrainRunning]);
        sleep(secs(50)).await;
        assert_eq!(
            sim.until_health(0, HealthState::Healthy, secs(1))
                .await
                .problems,
            []
        );
        assert_eq!(sim.ipfs.holders(content), [0, 1]);
    });
}
