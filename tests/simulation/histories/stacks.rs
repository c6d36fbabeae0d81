//! Stacked clusters: an upper cluster whose daemons are lower clusters. Everything is judged by the
//! blocks at the bottom.
//!
//! `STACK_HISTORIES=n` runs `n` seeded histories, and `STACK_SEED=n` replays one.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::types::{HealthState, ProblemKind};
use tokio::time::sleep;

use crate::harness::{Content, Lower, Sim, mins, on, replicas, secs, simulate};

/// The upper cluster is n0 to n2. The daemon of n1 is the cluster of n3 and n4, and that of n2 is
/// the cluster of n5.
async fn stack(kind: Lower) -> Sim {
    let mut sim = Sim::new(6);
    for cluster in [&[0, 1, 2][..], &[3, 4], &[5]] {
        for at in cluster {
            sim.tell(*at, cluster);
        }
    }
    sim.stack(1, 3, kind);
    sim.stack(2, 5, Lower::Rust);
    sim.start_all(&[3, 4, 5]).await;
    sim.start_all(&[0, 1, 2]).await;
    sim
}

#[test]
fn drain_onto_a_go_cluster_waits_for_the_content_and_names_the_override() {
    simulate(0, async {
        let sim = stack(Lower::Go).await;
        let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
        for at in [3, 4] {
            sim.ipfs.set_block_time(at, secs(40));
        }
        sim.peer(0).drain("n0", Some("n1")).await.unwrap();
        sleep(secs(30)).await;
        assert_eq!(sim.ipfs.holders(&content), [0]);
        assert!(
            sim.drain_of(0, 0)
                .await
                .unwrap()
                .reason
                .contains("trust_go_cluster")
        );
        assert_ne!(sim.health(0).await.state, HealthState::Healthy);
        assert_eq!(sim.at_risk(0, 0).await.unwrap().len(), 1);
        sim.until("the drain ends", mins(3), async || {
            sim.is_drained(0, 0).await
        })
        .await;
        assert!(sim.ipfs.holders(&content).contains(&3));
    });
}

/// The upper peers n0 and n1 use n2 and n3, which are one cluster.
async fn on_one_cluster(kinds: [Lower; 2]) -> Sim {
    let mut sim = Sim::new(4);
    for cluster in [[0, 1], [2, 3]] {
        for at in &cluster {
            sim.tell(*at, &cluster);
        }
    }
    for (upper, kind) in kinds.into_iter().enumerate() {
        sim.stack(upper, upper + 2, kind);
    }

    sim.start_all(&[2, 3]).await;
    sim.start_all(&[0, 1]).await;
    sim
}

#[test]
fn upper_peers_of_one_cluster_count_once_whichever_proxies_they_use() {
    use Lower::{Go, Rust};

    for kinds in [[Go, Go], [Go, Rust], [Rust, Go], [Rust, Rust]] {
        simulate(0, async {
            let sim = on_one_cluster(kinds).await;
            let content = Content::new(0);
            sim.ipfs.put(2, &content);
            sim.pin(0, &content, replicas(2, 2)).await.unwrap();
            sleep(secs(90)).await;

            for via in [0, 1] {
                let summary = sim.health(via).await;
                let n_short = summary.n_pins_with(ProblemKind::PinsUnderReplicated);
                assert_eq!(n_short, 1, "{summary:#?}");
            }
        });
    }
}

#[test]
fn drain_between_upper_peers_of_one_go_cluster_keeps_its_pin_until_the_unpin() {
    simulate(0, async {
        let sim = on_one_cluster([Lower::Go, Lower::Go]).await;
        let content = Content::new(0);
        sim.ipfs.put(2, &content);
        sim.pin(0, &content, on(&[0])).await.unwrap();
        sleep(secs(30)).await;
        sim.drain(0, 0).await.unwrap();
        for _ in 0..120 {
            sleep(secs(1)).await;
            assert!(
                sim.peer(2).allocation(content.cid).await.is_ok(),
                "the lower cluster has lost the pin"
            );
        }
        assert!(sim.is_drained(0, 0).await);
        sim.peer(1).unpin(content.cid).await.unwrap();
        let is_removed = async || sim.peer(2).allocation(content.cid).await.is_err();
        sim.until("the lower cluster removes the pin", mins(1), is_removed)
            .await;
    });
}

#[test]
fn loss_at_the_bottom_shows_at_the_top_and_is_repaired_into_another_lower_cluster() {
    simulate(0, async {
        let mut sim = stack(Lower::Rust).await;
        let content = Content::new(0);
        sim.ipfs.put(4, &content);
        sim.pin(3, &content, on(&[4])).await.unwrap();
        sim.pin(0, &content, on(&[1])).await.unwrap();
        sleep(secs(30)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
        let holders = sim.ipfs.holders(&content);
        sim.crash(4).await;
        holders
            .iter()
            .filter(|at| **at == 3)
            .for_each(|at| sim.ipfs.wipe(*at, true));
        sim.ipfs.set_refusal(3, crate::harness::NO_SPACE);
        sim.until_health(0, HealthState::DataUnavailable, mins(1))
            .await;
        // Only the daemon returns, so the lower cluster still has no replica that counts.
        sim.ipfs.start(4);
        let is_repaired = async || {
            sim.ipfs
                .holders(&content)
                .iter()
                .any(|at| [0, 5].contains(at))
        };
        sim.until("another upper peer holds the pin", mins(10), is_repaired)
            .await;
    });
}

#[test]
fn stack_keeps_its_content_and_the_pins_of_lower_users() {
    histories("STACK", 4, |seed| {
        simulate(seed, async {
            let mut chance = Chance::new(seed);
            let sim = stack(if seed % 2 == 0 {
                Lower::Go
            } else {
                Lower::Rust
            })
            .await;
            let mut upper = Vec::new();
            let mut lower = Vec::new();
            for n in 0..14 {
                let content = Content::new(n);
                let at = chance.below(3);
                match chance.below(7) {
                    0..=2 => {
                        if chance.one_in(3) {
                            sim.ipfs.put(3, &content);
                            sim.pin(3, &content, replicas(-1, -1)).await.unwrap();
                            lower.push(content.clone());
                        }
                        sim.ipfs.put(0, &content);
                        // A reader has left the blocks in the cache of a lower daemon.
                        if chance.one_in(3) {
                            sim.ipfs.put(3, &content);
                        }
                        upper.extend(
                            sim.pin(0, &content, on(&[at]))
                                .await
                                .is_ok()
                                .then_some(content),
                        );
                    }
                    3 if !upper.is_empty() => {
                        let removed: Content = upper.swap_remove(chance.below(upper.len()));
                        sim.peer(0).unpin(removed.cid).await.unwrap();
                    }
                    4 if sim.drain_of(0, at).await.is_none() => drop(sim.drain(0, at).await),
                    4 => drop(sim.peer(0).undrain(&format!("n{at}")).await),
                    5 => sim.partition(&[3, 4, 1][..chance.below(2) * 3]),
                    _ => sim
                        .ipfs
                        .set_block_time(3 + at, secs(chance.below(50) as u64)),
                }
                sleep(secs([2, 20, 60][chance.below(3)])).await;
                (0..6).for_each(|at| sim.ipfs.collect_garbage(at));
                sim.check_tasks();
                for content in upper.iter().chain(&lower) {
                    assert!(
                        !sim.ipfs.copies(content).is_empty(),
                        "{} is on no daemon",
                        content.cid
                    );
                }
                for content in &lower {
                    assert!(
                        sim.peer(3).allocation(content.cid).await.is_ok(),
                        "a lower user has lost {}",
                        content.cid
                    );
                }
            }
        });
    });
}
