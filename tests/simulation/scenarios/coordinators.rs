//! The requests of upper clusters take effect in order, even while the peers change their choice of
//! coordinator.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_compat::api::{ClusterApi as _, PinRequest, Requester};
use cluster_compat::types::{Party, Pin};
use futures::StreamExt as _;
use placement::n_closer;
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, replicas, secs, simulate};

const N_SEEDS: u64 = 8;

/// Makes the claim of the upper peer that uses a machine's proxy.
async fn claim(sim: &Sim, via: usize, content: &Content) {
    let pin = Pin::with_options(content.cid, replicas(-1, -1));
    sim.peer(via)
        .merge_pin(PinRequest::new(pin, Requester::UpperCluster))
        .await
        .unwrap();
}

async fn release(sim: &Sim, via: usize, content: &Content) {
    sim.peer(via)
        .release_pin(content.cid, Requester::UpperCluster)
        .await
        .unwrap();
}

/// Checks that on every machine, a pin has exactly the claims that were made through the machines
/// `expected`.
fn assert_owners(sim: &Sim, content: &Content, expected: &[usize], seed: u64) {
    let expected: BTreeSet<Party> = expected
        .iter()
        .map(|via| Party::upper_cluster(sim.ids[*via]))
        .collect();
    for at in 0..sim.ids.len() {
        let pin = sim.disk(at).pinset().get(&content.cid).unwrap();
        let owners: BTreeSet<Party> = pin
            .iter()
            .flat_map(Pin::claims)
            .map(|claim| claim.party)
            .collect();
        assert_eq!(owners, expected, "seed {seed}, machine {at}");
    }
}

/// Returns content whose coordinator is machine 0, and gives it to the daemons.
fn coordinated_by_first(sim: &Sim) -> Content {
    let is_closest = |content: &Content| n_closer(&content.cid, &sim.ids[0], &sim.ids) == 0;
    let content = (0..64).map(Content::new).find(is_closest).unwrap();
    (0..sim.ids.len()).for_each(|at| sim.ipfs.put(at, &content));
    content
}

#[test]
fn simultaneous_requests_just_after_the_start_leave_the_claim_that_was_kept() {
    for seed in 0..N_SEEDS {
        simulate(seed, async {
            let mut sim = Sim::new(3);
            (0..3).for_each(|at| sim.start(at));
            for at in 0..3 {
                while sim.peer(at).metrics("ping").await.unwrap().len() < 3 {
                    sleep(Duration::from_millis(10)).await;
                }
                sim.peer(at).peers().count().await;
            }
            let contents: Vec<Content> = (0..12).map(Content::new).collect();
            for (n, content) in contents.iter().enumerate() {
                tokio::join!(biased; claim(&sim, 0, content), claim(&sim, 1, content));
                // One peer may now have merged both claims, and the other not.
                sleep(Duration::from_millis(5) * n as u32).await;
                tokio::join!(biased; claim(&sim, n % 2, content), release(&sim, 1 - n % 2, content));
            }
            sleep(mins(3)).await;
            for (n, content) in contents.iter().enumerate() {
                assert_owners(&sim, content, &[n % 2], seed);
            }
        });
    }
}

#[test]
fn release_ends_a_claim_that_its_coordinator_has_not_received_yet() {
    for seed in 0..N_SEEDS {
        simulate(seed, async {
            let sim = Sim::started(2).await;
            let content = coordinated_by_first(&sim);
            // Both claims have the same height in the DAG.
            sim.partition(&[1]);
            tokio::join!(biased; claim(&sim, 0, &content), claim(&sim, 1, &content));
            sim.reconnect(0, 1);
            release(&sim, 1, &content).await;
            sleep(mins(3)).await;
            assert_owners(&sim, &content, &[0], seed);
        });
    }
}

#[test]
fn claim_survives_an_earlier_removal_that_its_coordinator_has_not_received_yet() {
    for seed in 0..N_SEEDS {
        simulate(seed, async {
            let sim = Sim::started(2).await;
            let content = coordinated_by_first(&sim);
            claim(&sim, 0, &content).await;
            claim(&sim, 1, &content).await;
            sleep(secs(1)).await;
            sim.partition(&[1]);
            sim.peer(1).unpin(content.cid).await.unwrap();
            sim.reconnect(0, 1);
            claim(&sim, 1, &content).await;
            sleep(mins(3)).await;
            assert_owners(&sim, &content, &[1], seed);
        });
    }
}
