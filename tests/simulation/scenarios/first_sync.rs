//! A new or cleaned peer does not take its empty database for an empty pinset.

use cluster_compat::api::Operations as _;
use cluster_compat::types::HealthState;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::sleep;

use crate::harness::{Sim, mins, on, secs, simulate};

async fn is_ready(sim: &Sim, at: usize) -> bool {
    sim.peer(at).check_ready().await.is_ok()
}

#[test]
fn cleaned_peer_refuses_to_act_until_it_has_the_pinset() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        let contents = sim.store(1, 0..30, on(&[1])).await;
        sim.crash(0).await;
        sim.clean_state(1).await;
        for _ in 0..2 {
            sim.start(1);
            sleep(mins(5)).await;
            let removed: Result<Vec<_>, _> =
                sim.peer(1).remove_orphans(None, true).try_collect().await;
            sim.ipfs.collect_garbage(1);
            assert!(
                contents
                    .iter()
                    .all(|content| sim.ipfs.holders(content) == [1])
            );
            assert!(
                removed
                    .unwrap_err()
                    .message
                    .contains(&sim.ids[0].to_string())
            );
            assert!(!is_ready(&sim, 1).await);
            assert_eq!(sim.health(1).await.state, HealthState::Unknown);
            assert!(sim.at_risk(1, 1).await.is_err());
            assert!(sim.peer(1).audit(false).next().await.unwrap().is_err());
            assert!(sim.peer(1).orphans(true).next().await.unwrap().is_err());
            assert!(sim.peer(1).backup().next().await.unwrap().is_err());
            // A write of its own does not make the pinset known, and neither does a restart.
            sim.store(1, 30..31, on(&[1])).await;
            sim.kill_peer(1).await;
        }
        sim.start_all(&[0, 1]).await;
        assert!(is_ready(&sim, 1).await);
        assert_eq!(sim.at_risk(1, 1).await.unwrap().len(), 31);

        sim.crash(0).await;
        sim.kill_peer(1).await;
        sim.start_all(&[1]).await;
        assert!(
            is_ready(&sim, 1).await,
            "a peer that has synchronised once does not wait again"
        );
    });
}

#[test]
fn cleaned_peers_do_not_vouch_for_each_other() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        sim.store(0, 0..5, on(&[0])).await;
        sim.crash(2).await;
        for at in [0, 1] {
            sim.clean_state(at).await;
        }
        // Only one of the two has been told of the peer that has the pinset.
        sim.tell(0, &[1]);
        sim.start_all(&[0, 1]).await;
        sleep(mins(10)).await;
        assert!(!is_ready(&sim, 0).await && !is_ready(&sim, 1).await);
        sim.start(2);
        sim.until("the cleaned peer is ready", secs(15), async || {
            is_ready(&sim, 0).await
        })
        .await;
        assert_eq!(sim.disk(0).pinset().len().unwrap(), 5);
    });
}

#[test]
fn new_cluster_is_ready_once_all_its_peers_have_started() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.start_all(&[0, 1]).await;
        assert!(!is_ready(&sim, 0).await);
        sim.start(2);
        for at in 0..3 {
            sim.until("the peer is ready", secs(10), async || {
                is_ready(&sim, at).await
            })
            .await;
        }
    });
}

#[test]
fn operator_can_declare_the_pinset_complete() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.start_all(&[0, 1]).await;
        sim.peer(0).assume_synced().await.unwrap();
        for at in [0, 1] {
            sim.until("the peer is ready", secs(10), async || {
                is_ready(&sim, at).await
            })
            .await;
        }
    });
}
