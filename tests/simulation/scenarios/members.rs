//! All members agree on who the members are, including those that are offline or removed.

use cluster_compat::api::ClusterApi as _;
use cluster_compat::types::HealthState;
use tokio::time::sleep;

use crate::harness::{Content, Removal, Sim, mins, on, simulate};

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
