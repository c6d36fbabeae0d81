//! Removed and expired pins can be restored through any peer, within the configured limits.

use cluster_compat::api::{ClusterApi as _, Files as _, Operations as _};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{
    Cid, ContentState, HealthProblem, Party, Pin, PinOptions, ProblemKind,
};
use futures::TryStreamExt as _;
use tokio::time::sleep;

use crate::harness::{Blocks, Sim, mins, on, secs, simulate};

async fn removed(sim: &Sim, via: usize) -> Vec<Cid> {
    sim.peer(via)
        .view()
        .removed_pins(None, false)
        .map_ok(|record| record.pin.cid)
        .try_collect()
        .await
        .unwrap()
}

#[test]
fn recent_pins_are_restored_with_their_options_and_missing_content_is_reported() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let options = PinOptions {
            name: "a".into(),
            metadata: Some([("k".into(), "v".into())].into()),
            ..on(&[1])
        };
        let contents = sim.store(1, 0..3, options).await;
        let before = sim.peer(1).allocation(contents[2].cid).await.unwrap();
        for (content, pause) in contents.iter().zip([mins(90), secs(5), secs(5)]) {
            sim.ipfs.collect_garbage(1);
            sim.peer(0).unpin(content.cid).await.unwrap();
            sleep(pause).await;
        }
        let restored: Vec<_> = sim
            .peer(2)
            .view()
            .restore_pins(Duration::from_hours(1), false)
            .try_collect()
            .await
            .unwrap();
        let outcome: Vec<_> = restored
            .iter()
            .map(|one| (one.pin.cid, one.content))
            .collect();
        assert_eq!(
            outcome,
            [
                (contents[2].cid, ContentState::Present),
                (contents[1].cid, ContentState::Missing)
            ]
        );
        assert_eq!(restored[0].pin.timestamp, before.timestamp);
        sim.until_on(&contents[2..], &[1], mins(1)).await;
        assert!(
            sim.peer(1)
                .allocation(contents[2].cid)
                .await
                .unwrap()
                .equals(&before)
        );
        let is_left = async || removed(&sim, 0).await == [contents[0].cid];
        sim.until("only the oldest pin is removed", secs(5), is_left)
            .await;
    });
}

#[test]
fn pin_that_is_restored_after_a_collection_counts_as_lost() {
    for via in [0, 1] {
        simulate(0, async move {
            let sim = Sim::started(3).await;
            let content = sim.store(1, 0..1, on(&[1])).await.remove(0);
            sim.peer(0).unpin(content.cid).await.unwrap();
            sleep(secs(5)).await;
            sim.ipfs.collect_garbage(1);

            sim.peer(via)
                .view()
                .restore_pin(content.cid, false)
                .await
                .unwrap();
            sleep(mins(10)).await;
            let summary = sim.peer(2).diagnose().await.unwrap().health;
            let is_loss = |problem: &HealthProblem| problem.kind == ProblemKind::PinsUnavailable;
            assert!(summary.problems.iter().any(is_loss), "{summary:?}");
        });
    }
}

#[test]
fn corrupt_content_of_a_restored_pin_is_reported_as_missing() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = sim.store(1, 0..1, on(&[1])).await.remove(0);
        sim.peer(0).unpin(content.cid).await.unwrap();
        sleep(secs(5)).await;
        let leaf = Blocks::only(sim.ipfs.shape(&content).n_blocks - 1);
        sim.ipfs.change_blocks(1, &content, leaf);

        let restored = sim
            .peer(0)
            .view()
            .restore_pin(content.cid, false)
            .await
            .unwrap();

        assert_eq!(restored.content, ContentState::Missing);
    });
}

#[test]
fn expired_pin_is_restored_without_its_expiry() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let expire_at = Time::now().add(Duration::from_mins(1));
        let content = sim
            .store(
                0,
                0..1,
                PinOptions {
                    expire_at,
                    ..on(&[0])
                },
            )
            .await
            .remove(0);
        sim.until("the pin expires", mins(20), async || {
            sim.ipfs.holders(&content).is_empty()
        })
        .await;
        let restored = sim
            .peer(0)
            .view()
            .restore_pin(content.cid, false)
            .await
            .unwrap();
        assert!(restored.was_expired && restored.pin.options.expire_at.is_zero());
        assert_eq!(
            sim.peer(0)
                .view()
                .restore_pin(content.cid, false)
                .await
                .unwrap_err()
                .status(),
            400
        );
    });
}

#[test]
fn expired_claim_on_a_pin_that_stays_is_not_offered_for_a_restore() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
        let options = PinOptions {
            expire_at: Time::now().add(Duration::from_mins(1)),
            ..on(&[0])
        };
        let ci = sim.peer(0).acting_for(Party::secret("ci")).unwrap();
        ci.pin(Pin::with_options(content.cid, options))
            .await
            .unwrap();
        sleep(mins(20)).await;
        assert!(
            !sim.peer(0)
                .allocation(content.cid)
                .await
                .unwrap()
                .options
                .has_marks()
        );
        assert_eq!(removed(&sim, 0).await, Vec::<Cid>::new());
    });
}

#[test]
fn removed_pins_are_forgotten_on_request_and_beyond_the_limits() {
    simulate(0, async {
        let mut sim = Sim::started_with(3, |_, config| {
            config.undo.value.max_pins = 2;
            config.undo.value.retention = Duration::from_hours(1);
        })
        .await;
        let contents = sim.store(0, 0..3, on(&[0])).await;
        for content in &contents {
            sim.peer(0).unpin(content.cid).await.unwrap();
            sleep(secs(1)).await;
        }
        sleep(mins(2)).await;
        assert_eq!(
            sim.peer(1)
                .view()
                .restore_pin(contents[0].cid, false)
                .await
                .unwrap_err()
                .status(),
            404
        );
        sim.crash(2).await;
        let refusal = sim.peer(0).forget_pin(contents[2].cid).await.unwrap_err();
        assert!(
            refusal.message.contains(&sim.ids[2].to_string()),
            "{refusal}"
        );
        sim.start_all(&[2]).await;
        sim.peer(0).forget_pin(contents[2].cid).await.unwrap();
        for via in 0..3 {
            assert_eq!(removed(&sim, via).await, [contents[1].cid]);
        }
        sleep(mins(60)).await;
        assert!(removed(&sim, 1).await.is_empty());
    });
}
