//! An address is not a member, and neither is a peer that only allocations name.

use cluster_compat::api::Operations as _;
use cluster_compat::backup::Verifier;
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{HealthState, Pin, PinOptions, ProblemKind};
use futures::StreamExt as _;
use tokio::time::sleep;

use crate::harness::{ADDRESS_TTL, Content, Removal, Sim, mins, on, replicas, simulate};

/// Starts peers as after a swap: each has the pinset and the addresses of all machines, but has met
/// nobody.
async fn swap(sim: &mut Sim, which: &[usize]) {
    for &at in which {
        sim.tell(at, &[]);
        sim.start_all(&[at]).await;
        sim.kill_peer(at).await;
    }

    for &at in which {
        let others = Vec::from_iter((0..sim.ids.len()).filter(|other| *other != at));
        sim.tell(at, &others);
    }
    sim.start_all(which).await;
    sleep(mins(1)).await;
}

async fn backup_warning(sim: &Sim, via: usize) -> String {
    let mut verifier = Verifier::default();
    let mut lines = sim.peer(via).backup();
    while let Some(line) = lines.next().await {
        verifier.check(line.unwrap().as_bytes()).unwrap();
    }
    verifier.finish().unwrap().warning
}

/// Pins content on the `holders`, of which the first has it.
async fn allocate(sim: &Sim, content: &Content, holders: &[usize]) {
    sim.ipfs.put(holders[0], content);
    let mut pin = Pin::with_options(content.cid, replicas(2, 2));
    pin.allocations = Some(holders.iter().map(|at| sim.ids[*at]).collect());
    sim.write_to_pinset(holders[0], pin).await;
}

#[test]
fn strangers_count_in_no_majority() {
    simulate(0, async {
        let mut sim = Sim::new(6);
        swap(&mut sim, &[0, 1, 2]).await;
        let health = sim.health(0).await;
        assert_eq!(health.state, HealthState::Healthy, "{health:#?}");
        assert_eq!((health.peers.len(), health.problems.len()), (3, 0));
        assert_eq!(sim.peer(0).omitted_members().await, [""; 0]);
        assert_eq!(backup_warning(&sim, 0).await, "");

        let contents = sim.store(0, 0..1, on(&[1, 2])).await;
        sim.crash(2).await;
        let is_repaired = async || sim.ipfs.holders(&contents[0]).contains(&0);
        sim.until("the pin is repaired", mins(5), is_repaired).await;
    });
}

#[test]
fn peer_that_has_met_nobody_works_but_vouches_for_nothing() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        swap(&mut sim, &[0]).await;
        assert_eq!(sim.peer(0).omitted_members().await, [""; 0]);
        assert!(sim.can_collect(0).await);

        let options = PinOptions {
            expire_at: Time::now().add(Duration::from_mins(1)),
            ..on(&[0])
        };
        let contents = sim.store(0, 0..1, options).await;
        let has_expired = async || sim.ipfs.holders(&contents[0]).is_empty();
        sim.until("the pin expires", mins(20), has_expired).await;

        sim.skip_days(30);
        sleep(mins(1)).await;
        let health = sim.health(0).await;
        assert_eq!(health.state, HealthState::Degraded);
        assert_eq!(health.problems.len(), 1, "{health:#?}");
        assert!(health.problems[0].command.ends_with("health assume-synced"));
        assert!(backup_warning(&sim, 0).await.contains("has met no member"));
        let orphans: Vec<_> = sim.peer(0).remove_orphans(None, true).collect().await;
        assert!(format!("{orphans:?}").contains("has met no member"));

        sim.peer(0).assume_synced().await.unwrap();
        sim.kill_peer(0).await;
        sim.start_all(&[0]).await;
        sleep(mins(1)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
        assert_eq!(backup_warning(&sim, 0).await, "");
    });
}

#[test]
fn dismissed_address_is_still_dialled() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        swap(&mut sim, &[0]).await;
        sim.peer(0).assume_synced().await.unwrap();
        sleep(ADDRESS_TTL * 2).await;

        sim.tell(1, &[]);
        sim.start(1);
        let has_met = async || sim.health(0).await.peers.len() == 2;
        sim.until("the peers meet", mins(3), has_met).await;
    });
}

#[test]
fn removed_address_stays_removed() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        swap(&mut sim, &[0]).await;
        assert_ne!(sim.remove_peer(0, 1).await, Removal::Refused);

        sim.kill_peer(0).await;
        sim.start_all(&[0]).await;
        sleep(mins(1)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
    });
}

#[test]
fn peer_that_starts_first_leaves_the_allocations_of_the_others_alone() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        swap(&mut sim, &[0]).await;
        let content = Content::new(0);
        let mut pin = Pin::with_options(content.cid, replicas(1, 1));
        pin.allocations = Some(vec![sim.ids[1]]);
        sim.write_to_pinset(0, pin).await;

        sleep(mins(30)).await;
        assert_eq!(sim.allocations(0, &content), [1]);
    });
}

#[test]
fn peer_that_only_allocations_name_is_reported_and_repaired_from() {
    simulate(0, async {
        for repairs in [false, true] {
            let mut sim = Sim::new(4);
            for at in [0, 1] {
                sim.config(at).cluster.disable_repinning = !repairs;
            }
            swap(&mut sim, &[0, 1]).await;
            let contents = [Content::new(0), Content::new(1)];
            allocate(&sim, &contents[0], &[0, 2]).await;
            allocate(&sim, &contents[1], &[0, 3]).await;
            sleep(mins(10)).await;

            assert_eq!(backup_warning(&sim, 0).await, "");
            if !repairs {
                let problems = sim.health(0).await.problems;
                let offline = problems
                    .iter()
                    .filter(|problem| problem.kind == ProblemKind::PeerOffline);
                assert_eq!(offline.count(), 2, "{problems:#?}");

                for lost in [2, 3] {
                    sim.drain(0, lost).await.unwrap();
                }
            }
            for content in &contents {
                let is_repaired = async || sim.ipfs.holders(content).contains(&1);
                sim.until("the pin is repaired", mins(70), is_repaired)
                    .await;
            }
        }
    });
}
