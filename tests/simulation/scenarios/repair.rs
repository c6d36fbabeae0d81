//! Lost replicas are replaced, and repair neither loses content nor resurrects an unpinned CID.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{HealthState, Pin, ProblemKind};
use tokio::time::sleep;

use crate::harness::{Content, NO_SPACE, Sim, mins, on, replicas, secs, simulate};

#[test]
fn crdt_cluster_is_healthy_and_refills_pins_after_a_removal() {
    simulate(0, async {
        let mut sim = Sim::new(4);
        (0..4).for_each(|at| sim.tell(at, &[0]));
        sim.start_all(&[0, 1, 2]).await;
        sim.crash(2).await;
        sim.until_missing(&[0, 1], 2).await;
        sim.peer(1).peer_rm(sim.ids[2]).await.unwrap();
        assert_eq!(
            sim.until_health(0, HealthState::Healthy, secs(10))
                .await
                .peers
                .len(),
            2
        );

        let contents = sim.store(0, 0..1, replicas(2, 3)).await;
        sim.start(3);
        sim.until_on(&contents, &[0, 1, 3], mins(5)).await;
        sim.start_all(&[2]).await;
        assert_eq!(
            sim.until_health(0, HealthState::Healthy, secs(10))
                .await
                .peers
                .len(),
            4
        );
    });
}

#[test]
fn cluster_that_shrinks_below_the_maximum_is_healthy_after_the_removal() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let contents = sim.store(0, 0..3, replicas(2, 3)).await;
        sim.crash(2).await;
        sleep(mins(30)).await;
        assert_eq!(sim.allocations(0, &contents[0]), [0, 1, 2]);

        sim.remove_peer(1, 2).await;

        sim.until_health(0, HealthState::Healthy, mins(3)).await;
        sim.until_on(&contents, &[0, 1], mins(1)).await;
        sim.start(2);
        sim.until_on(&contents, &[0, 1, 2], mins(10)).await;
    });
}

#[test]
fn any_allocations_are_corrected_although_no_member_comes_or_goes() {
    let factors = [(1, 1), (1, 2), (2, 2), (1, 3), (2, 3), (3, 3)];
    let check = async |sim: &Sim, content: Content, n_peers: usize, (min, max): (i64, i64)| {
        let mut pin = Pin::with_options(content.cid, replicas(min, max));
        pin.allocations = Some(sim.ids[..n_peers].to_vec());
        sim.ipfs.put(0, &content);
        sim.write_to_pinset(0, pin).await;

        let what = format!("a pin of {n_peers} peers and factors {min} to {max} is corrected");
        let is_corrected = async || {
            let peers = sim.allocations(0, &content);
            peers.len() as i64 == max && sim.ipfs.holders(&content) == peers
        };
        sim.until(&what, mins(3), is_corrected).await;
    };

    for n_peers in 1..=3 {
        simulate(0, async {
            // The scans that follow the start are over.
            let sim = Sim::started(3).await;
            sleep(mins(10)).await;

            for (n, factors) in factors.into_iter().enumerate() {
                check(&sim, Content::new(n), n_peers, factors).await;
            }
        });
    }
}

#[test]
fn unpin_during_repair_is_not_undone() {
    simulate(0, async {
        let mut sim = Sim::started(4).await;
        let contents = sim.store(0, 0..100, on(&[0, 1, 3])).await;
        sim.crash(3).await;
        let has_begun = async || {
            contents
                .iter()
                .any(|content| sim.allocations(0, content).contains(&2))
        };
        sim.until("the repair has begun", mins(2), has_begun).await;
        let (unpinned, kept) = contents.split_at(75);
        for (n, content) in unpinned.iter().enumerate() {
            sim.peer(n % 3).unpin(content.cid).await.unwrap();
        }
        sim.until_on(kept, &[0, 1, 2], mins(2)).await;
        sleep(mins(2)).await;
        assert!(
            unpinned
                .iter()
                .all(|content| sim.ipfs.holders(content) == [3])
        );
        assert_eq!(sim.health(0).await.pins, Some(25));
    });
}

#[test]
fn replicas_move_off_a_peer_whose_daemon_is_down() {
    simulate(0, async {
        let sim = Sim::started(4).await;
        let contents = sim.store(0, 0..20, on(&[0, 1, 3])).await;
        sim.ipfs.stop(3);
        sim.until_on(&contents, &[0, 1, 2], mins(3)).await;
    });
}

#[test]
fn failed_replica_moves_only_if_another_peer_has_the_content() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let held = Content::new(0);
        let nowhere = Content::new(1);
        sim.ipfs.set_refusal(1, NO_SPACE);
        sim.ipfs.put(0, &held);
        sim.pin(0, &held, on(&[0, 1])).await.unwrap();
        sim.until_on(&[held], &[0, 2], mins(5)).await;

        // A full peer would lose the pin in any case.
        sim.ipfs.set_refusal(1, None);
        sleep(mins(1)).await;
        sim.pin(0, &nowhere, on(&[1])).await.unwrap();
        sleep(mins(20)).await;
        assert_eq!(sim.allocations(0, &nowhere), [1]);
    });
}

#[test]
fn repair_skips_peers_that_cannot_fetch() {
    simulate(0, async {
        let sim = Sim::started(4).await;
        // The allocator prefers the peer with more free space.
        sim.ipfs.set_storage_max(3, 10_000);
        for at in [1, 2] {
            sim.ipfs.set_refusal(at, NO_SPACE);
        }
        let content = Content::new(0);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, on(&[0, 1])).await.unwrap();
        sim.until_on(&[content], &[0, 3], mins(10)).await;
    });
}

#[test]
fn only_candidate_is_tried_again_after_it_has_failed() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let contents = sim.store(0, 0..1, on(&[0, 2])).await;
        sim.ipfs.set_refusal(1, NO_SPACE);
        sim.crash(2).await;
        for peers in [&[0, 1, 2][..], &[0, 2]] {
            sim.until("it is added and abandoned", mins(20), async || {
                sim.allocations(0, &contents[0]) == peers
            })
            .await;
        }
        sim.ipfs.set_refusal(1, None);
        sim.until_on(&contents, &[0, 1], mins(15)).await;
    });
}

#[test]
fn offline_holder_stays_allocated_until_its_replacement_has_the_content() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(2).await;
        let content = &sim.store(1, 0..1, on(&[1])).await[0];
        sim.crash(1).await;
        sim.until_missing(&[0], 1).await;
        sim.pin(0, content, replicas(1, 1)).await.unwrap();
        sleep(mins(3)).await;
        assert_eq!(sim.allocations(0, content), [0, 1]);
        sim.start(1);
        sim.until("one replica is left", mins(5), async || {
            sim.allocations(0, content).len() == 1
        })
        .await;
        assert!(
            sim.ipfs
                .holders(content)
                .contains(&sim.allocations(0, content)[0])
        );
    });
}

#[test]
fn full_peer_still_counts_as_a_holder() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = &sim.store(0, 0..1, on(&[1])).await[0];
        sim.ipfs.set_storage_max(1, 1000);
        sleep(mins(3)).await;
        assert_eq!(sim.peer(0).metrics("freespace").await.unwrap().len(), 1);
        sim.pin(0, content, replicas(1, 1)).await.unwrap();
        assert_eq!(sim.allocations(0, content), [1]);
    });
}

#[test]
fn peer_in_maintenance_is_not_replaced() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let contents = sim.store(0, 0..1, on(&[0, 2])).await;
        assert!(sim.peer(1).set_maintenance("nobody", true).await.is_err());
        assert!(sim.peer(1).set_maintenance("n2", true).await.unwrap().on);
        assert_eq!(sim.peer(0).maintenance().await.unwrap()[0].peername, "n2");
        sim.crash(2).await;
        sleep(mins(5)).await;
        assert_eq!(sim.allocations(0, &contents[0]), [0, 2]);
        assert!(!sim.peer(0).set_maintenance("n2", false).await.unwrap().on);
        sim.until_on(&contents, &[0, 1], mins(2)).await;
    });
}

#[test]
fn dead_daemons_trip_the_mass_failure_guard() {
    simulate(0, async {
        let sim = Sim::started(4).await;
        let content = &sim.store(0, 0..1, on(&[0, 3])).await[0];
        for at in [2, 3] {
            sim.ipfs.stop(at);
        }
        sleep(mins(5)).await;
        assert_eq!(sim.allocations(0, content), [0, 3]);
        assert!(sim.problems(0).await.contains(&ProblemKind::RepairPaused));
    });
}

#[test]
fn audit_names_the_members_that_lack_replicas() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        sim.store(0, 0..3, replicas(2, 3)).await;
        assert_eq!(sim.audit(0).await, []);
        sim.kill_peer(2).await;
        sim.until_missing(&[0], 2).await;
        let rows = sim.audit(0).await;
        assert_eq!(
            rows.iter()
                .map(|row| (row.held, row.missing))
                .collect::<Vec<_>>(),
            [(2, 1); 3]
        );
        assert!(
            rows.iter()
                .all(|row| row.peers[0].peer == sim.ids[2] && row.peers[0].missing_since.is_some())
        );

        // Every pin must still be listed when no daemon responds.
        (0..3).for_each(|at| sim.ipfs.stop(at));
        let rows = sim.audit(0).await;
        assert_eq!(
            rows.iter()
                .map(|row| (row.held, row.missing))
                .collect::<Vec<_>>(),
            [(0, 3); 3]
        );
    });
}
