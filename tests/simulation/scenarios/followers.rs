//! Many followers cost no gossip, and the trusted peers still know which of them are online.

use std::ops::Range;

use cluster_compat::api::ClusterApi as _;
use cluster_compat::types::HealthState;
use tokio::time::sleep;

use crate::harness::{Sim, mins, on, secs, simulate};

/// The machines of the trusted peers. All further machines run followers.
const TRUSTED: Range<usize> = 0..3;

/// The smallest number of followers that use hubs, and one to spare.
const MANY: usize = 14;

/// Each peer publishes this many metrics in a minute: four, at intervals of 15 s.
const METRICS_PER_MINUTE: usize = 16;

fn cluster(n_followers: usize) -> Sim {
    let mut sim = Sim::new(TRUSTED.end + n_followers);
    let trusted = sim.ids[TRUSTED].to_vec();
    for at in 0..sim.ids.len() {
        let config = sim.config(at);
        config.crdt.trust_all = false;
        config.crdt.trusted_peers.clone_from(&trusted);
        config.cluster.follower_mode = !TRUSTED.contains(&at);
    }
    sim
}

/// Starts all machines, and waits until the followers have found their hubs.
async fn start(sim: &mut Sim) {
    sim.start_all(&Vec::from_iter(0..sim.ids.len())).await;
    sleep(mins(2)).await;
}

async fn gossip_per_minute(sim: &Sim) -> usize {
    let n_before = sim.n_gossiped_metrics();
    sleep(mins(10)).await;
    (sim.n_gossiped_metrics() - n_before) / 10
}

/// Returns the number of peers for which a peer has a valid metric.
async fn n_valid(sim: &Sim, via: usize, name: &str) -> usize {
    sim.peer(via).metrics(name).await.unwrap().len()
}

/// Checks for two minutes that the trusted peers `vias` have the metrics of `n_peers`.
async fn check_metrics_stay_valid(sim: &Sim, vias: &[usize], n_peers: usize) {
    for second in 0..120 {
        for via in vias {
            for name in ["ping", "freespace"] {
                let n = n_valid(sim, *via, name).await;
                assert!(n >= n_peers, "n{via} has {n} of {name} after {second} s");
            }
        }
        sleep(secs(1)).await;
    }
}

#[test]
fn gossip_does_not_grow_with_the_followers() {
    for n_followers in [MANY, 2 * MANY] {
        simulate(0, async {
            let mut sim = cluster(n_followers);
            start(&mut sim).await;

            // The slow pings of all followers add up to about four in a minute.
            let n_gossiped = gossip_per_minute(&sim).await;
            assert!(
                n_gossiped <= TRUSTED.len() * METRICS_PER_MINUTE + 8,
                "{n_gossiped}"
            );

            check_metrics_stay_valid(&sim, &[0, 1, 2], sim.ids.len()).await;
            assert_eq!(n_valid(&sim, TRUSTED.end, "ping").await, sim.ids.len());
        });
    }
}

#[test]
fn few_followers_get_all_metrics() {
    simulate(0, async {
        let mut sim = cluster(3);
        start(&mut sim).await;
        check_metrics_stay_valid(&sim, &[0, TRUSTED.end], sim.ids.len()).await;
    });
}

#[test]
fn followers_gossip_only_while_a_trusted_go_peer_is_online() {
    simulate(0, async {
        let mut sim = cluster(MANY);
        sim.make_go(2);
        start(&mut sim).await;
        let all = MANY * METRICS_PER_MINUTE;
        assert!(gossip_per_minute(&sim).await >= all);

        sim.crash(2).await;
        check_metrics_stay_valid(&sim, &[0, 1], sim.ids.len() - 1).await;
        assert!(gossip_per_minute(&sim).await < all / 4);

        sim.start(2);
        check_metrics_stay_valid(&sim, &[0, 1], sim.ids.len() - 1).await;
        assert!(gossip_per_minute(&sim).await >= all);
    });
}

#[test]
fn followers_still_know_each_other_after_a_short_return_to_gossip() {
    simulate(0, async {
        let mut sim = cluster(2 * MANY);
        sim.make_go(2);
        sim.start_all(&Vec::from_iter((0..sim.ids.len()).filter(|at| *at != 2)))
            .await;
        sleep(mins(1)).await;

        sim.start_all(&[2]).await;
        sleep(secs(20)).await;
        sim.crash(2).await;
        sleep(mins(2)).await;
        assert_eq!(n_valid(&sim, TRUSTED.end, "ping").await, sim.ids.len() - 1);
    });
}

#[test]
fn no_follower_seems_offline_when_its_hub_fails() {
    simulate(0, async {
        let mut sim = cluster(MANY);
        start(&mut sim).await;

        sim.crash(0).await;
        check_metrics_stay_valid(&sim, &[1, 2], sim.ids.len() - 1).await;

        sim.start_all(&[0]).await;
        check_metrics_stay_valid(&sim, &[0, 1, 2], sim.ids.len()).await;
    });
}

#[test]
fn all_trusted_peers_notice_a_failed_follower_in_time() {
    simulate(0, async {
        let mut sim = cluster(MANY);
        start(&mut sim).await;

        sim.crash(TRUSTED.end).await;
        sleep(secs(31)).await;
        for via in TRUSTED {
            assert_eq!(n_valid(&sim, via, "ping").await, sim.ids.len() - 1);
        }
    });
}

#[test]
fn follower_that_has_left_stays_in_the_summary_only_while_pins_are_allocated_to_it() {
    simulate(0, async {
        let (holder, idle) = (TRUSTED.end, TRUSTED.end + 1);
        let mut sim = cluster(2);
        for at in TRUSTED {
            sim.config(at).cluster.disable_repinning = true;
        }
        start(&mut sim).await;
        sim.store(0, 0..1, on(&[0, holder])).await;

        sim.crash(holder).await;
        sim.crash(idle).await;
        sleep(mins(1)).await;

        let summary = sim.health(0).await;
        let listed = |at: usize| summary.peers.iter().find(|peer| peer.id == sim.ids[at]);
        assert!(listed(holder).is_some_and(|peer| !peer.online));
        assert!(listed(idle).is_none());
        assert_ne!(summary.state, HealthState::Healthy);
    });
}
