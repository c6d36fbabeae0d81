//! All members agree on who the members are, including those that are offline or removed.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{HealthState, PinOptions};
use futures::StreamExt as _;
use tokio::time::sleep;

use crate::harness::{ADDRESS_TTL, Content, Removal, Sim, mins, on, replicas, secs, simulate};

async fn offline_names(sim: &Sim, via: usize) -> Vec<String> {
    let missing = sim.peer(via).missing_peers().await.unwrap();
    missing.into_iter().map(|peer| peer.peername).collect()
}

#[test]
fn new_member_learns_of_a_dead_one() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.tell(0, &[1]);
        sim.tell(1, &[0]);
        sim.tell(2, &[0]);
        sim.start_all(&[0, 1]).await;
        sleep(mins(1)).await;
        sim.ipfs.put(0, &Content::new(0));
        sim.pin(0, &Content::new(0), on(&[0])).await.unwrap();
        sim.crash(1).await;
        sim.until_missing(&[0], 1).await;

        sim.start(2);
        sleep(mins(1)).await;
        assert_eq!(offline_names(&sim, 2).await, ["n1"]);
        assert_eq!(sim.health(2).await.state, HealthState::Degraded);
        sim.peer(2).drain("n1", Some("n2")).await.unwrap();
    });
}

#[test]
fn removal_reaches_a_member_that_was_cut_off() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.crash(0).await;
        sim.partition(&[2]);
        sim.until_missing(&[1, 2], 0).await;
        assert_eq!(sim.remove_peer(2, 0).await, Removal::Silent);

        sim.partition(&[]);
        sleep(mins(2)).await;
        for via in [1, 2] {
            assert_eq!(offline_names(&sim, via).await, [""; 0]);
        }
    });
}

#[test]
fn removed_member_that_returns_is_missed_again() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.kill_peer(0).await;
        sim.until_missing(&[1, 2], 0).await;
        sim.remove_peer(1, 0).await;

        sim.kill_peer(2).await;
        sim.start(0);
        sleep(mins(1)).await;
        sim.kill_peer(0).await;
        sim.start(2);
        sleep(mins(2)).await;
        for via in [1, 2] {
            assert_eq!(offline_names(&sim, via).await, ["n0"]);
        }
    });
}

async fn messages(sim: &Sim, via: usize) -> Vec<String> {
    let problems = sim.health(via).await.problems;
    problems
        .into_iter()
        .map(|problem| problem.message)
        .collect()
}

async fn restart(sim: &mut Sim, at: usize) {
    sim.kill_peer(at).await;
    sim.start_all(&[at]).await;
}

/// Returns a cluster of two, whose second machine was switched off eight days ago.
async fn with_retired_member() -> Sim {
    let mut sim = Sim::started(2).await;
    sim.crash(1).await;
    sleep(mins(6)).await;
    sim.skip_days(8);
    sleep(secs(20)).await;
    sim
}

#[test]
fn long_gone_member_holds_up_nothing_even_after_a_restart() {
    simulate(0, async {
        let mut sim = with_retired_member().await;
        restart(&mut sim, 0).await;
        assert!(sim.can_collect(0).await);
        assert_eq!(sim.peer(0).omitted_members().await, [""; 0]);

        let options = PinOptions {
            expire_at: Time::now().add(Duration::from_mins(1)),
            ..on(&[0])
        };
        let contents = sim.store(0, 0..1, options).await;
        let has_expired = async || sim.ipfs.holders(&contents[0]).is_empty();
        sim.until("the pin expires", mins(20), has_expired).await;

        sim.remove_peer(0, 1).await;
        assert_eq!(messages(&sim, 0).await, [""; 0]);
    });
}

#[test]
fn long_gone_member_is_still_dialled() {
    simulate(0, async {
        let mut sim = with_retired_member().await;
        sleep(ADDRESS_TTL * 2).await;
        sim.tell(1, &[]);
        sim.start(1);

        let is_back = async || offline_names(&sim, 0).await.is_empty();
        sim.until("the member is back", mins(3), is_back).await;
    });
}

#[test]
fn peer_that_was_away_first_tries_to_reach_the_others() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.crash(0).await;
        sim.crash(1).await;
        sim.skip_days(90);

        restart(&mut sim, 0).await;
        sleep(mins(2)).await;
        assert!(!sim.can_collect(0).await);
        let said = messages(&sim, 0).await.join("\n");
        assert!(said.contains("On n0, garbage collection waits"), "{said}");

        restart(&mut sim, 0).await;
        sleep(mins(2)).await;
        assert!(sim.at_risk(0, 0).await.is_err());

        sleep(mins(3)).await;
        assert!(sim.at_risk(0, 0).await.is_ok());
    });
}

#[test]
fn peer_that_was_away_takes_the_word_of_a_member_that_has_tried() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.crash(0).await;
        sim.crash(2).await;
        sleep(mins(6)).await;
        sim.skip_days(8);

        sim.start(0);
        sim.until_health(0, HealthState::Healthy, mins(2)).await;
    });
}

#[test]
fn long_gone_raft_member_fails_no_command_but_degrades_the_health() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.list_members();
        sim.start_all(&[0, 1, 2]).await;
        sim.crash(2).await;
        sleep(mins(6)).await;
        sim.skip_days(8);
        sleep(secs(20)).await;

        let collected = sim.peer(0).repo_gc(false).await.unwrap().peer_map;
        assert_eq!(collected.len(), 2);
        assert!(collected.values().all(|peer| peer.error.is_empty()));

        let health = sim.health(0).await;
        assert_eq!(health.state, HealthState::Degraded, "{health:#?}");
        let removal = format!("peers rm {}", sim.ids[2]);
        assert!(health.problems[0].command.ends_with(&removal));
    });
}

#[test]
fn week_of_silence_does_not_begin_while_a_member_is_online() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.skip_days(30);
        sleep(mins(1)).await;
        sim.crash(0).await;
        sim.crash(1).await;

        sim.start(0);
        sleep(mins(10)).await;
        assert_eq!(sim.peer(0).omitted_members().await, ["n1"]);
    });
}

#[test]
fn list_survives_a_lost_database() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.crash(1).await;
        sim.crash(2).await;
        sim.until_missing(&[0], 2).await;
        sim.remove_peer(0, 2).await;

        sim.lose_database(0).await;
        sim.tell(0, &[1, 2]);
        sim.start(0);
        sleep(mins(1)).await;
        assert_eq!(offline_names(&sim, 0).await, ["n1"]);
    });
}

#[test]
fn trusted_follower_holds_up_nothing() {
    simulate(0, async {
        let mut sim = Sim::started_with(2, |n, config| config.cluster.follower_mode = n == 1).await;
        sim.crash(1).await;
        restart(&mut sim, 0).await;
        assert!(sim.can_collect(0).await);
    });
}

#[test]
fn new_peer_with_kubo_accepts_uploads_before_it_has_met_a_member() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.start_all(&[0]).await;
        sim.peer(0).check_privacy().await.unwrap();
    });
}

#[test]
fn namesakes_are_told_apart() {
    simulate(0, async {
        let mut sim =
            Sim::started_with(3, |_, config| config.cluster.peername = "nas".into()).await;
        sim.crash(2).await;
        sim.until_missing(&[0], 2).await;

        let id = sim.ids[2].to_string();
        let label = format!("nas (…{}, offline)", &id[id.len() - 6..]);
        assert_eq!(sim.peer(0).omitted_members().await, [label.as_str()]);
        assert!(messages(&sim, 0).await[0].contains(&label));

        let refusal = sim.peer(0).drain("nas", None).await.unwrap_err();
        assert!(refusal.message.contains(&format!("{id} (offline)")));
    });
}

#[test]
fn peers_with_another_cluster_name_share_nothing() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.config(1).crdt.cluster_name = "test".into();
        sim.start_all(&[0, 1]).await;
        for at in [0, 1] {
            sim.store(at, at..at + 1, on(&[at])).await;
        }

        for at in [0, 1] {
            restart(&mut sim, at).await;
            sim.peer(at).backup().count().await;

            let health = sim.health(at).await;
            assert_eq!(health.state, HealthState::Healthy, "{health:#?}");
            assert_eq!((health.pins, health.peers.len()), (Some(1), 1));
            assert!(
                health.problems[0]
                    .message
                    .contains("has another cluster_name")
            );
        }

        // The other cluster is not missed, although the peerstore names it.
        sim.crash(1).await;
        restart(&mut sim, 0).await;
        sleep(mins(1)).await;
        assert_eq!(messages(&sim, 0).await, [""; 0]);
    });
}

#[test]
fn refused_removal_of_a_running_crdt_member_moves_no_pin() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let contents = sim.store(1, 0..1, on(&[1])).await;

        assert_eq!(sim.remove_peer(0, 1).await, Removal::Refused);
        sleep(mins(5)).await;
        assert_eq!(sim.allocations(0, &contents[0]), [1]);
    });
}

#[test]
fn raft_member_is_removed_right_after_its_stop() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.list_members();
        sim.start_all(&[0, 1, 2]).await;
        sleep(mins(1)).await;
        let unavailable = Content::new(0);
        sim.pin(0, &unavailable, replicas(-1, -1)).await.unwrap();
        sleep(mins(1)).await;

        sim.kill_peer(2).await;
        sim.peer(0).peer_rm(sim.ids[2]).await.unwrap();
    });
}

#[test]
fn pin_right_after_a_restart_waits_for_the_first_metrics() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sim.kill_peer(0).await;
        sim.start(0);

        let content = Content::new(0);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, replicas(2, 2)).await.unwrap();
    });
}
