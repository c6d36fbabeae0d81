//! What a guest, which is a token with the scope `own`, cannot do to the operator's pins, in the
//! situations that the isolation property does not generate.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{ClusterApi, Files as _, Operations as _, Requester};
use cluster_compat::go::time::{self, Time};
use cluster_compat::types::{Party, Pin, PinMode, PinOptions, Purpose};
use futures::TryStreamExt as _;
use tokio::time::sleep;

use crate::harness::{Blocks, Content, Shape, Sim, mins, on, replicas, secs, simulate};

fn guest(sim: &Sim, via: usize) -> Arc<dyn ClusterApi> {
    sim.peer(via)
        .limited_to_own_pins(Party::from("token/anna".to_owned()))
}

async fn pin_as_guest(sim: &Sim, via: usize, content: &Content, options: PinOptions) {
    let pin = Pin::with_options(content.cid, options);
    guest(sim, via).pin(pin).await.unwrap();
}

fn direct(options: PinOptions) -> PinOptions {
    PinOptions {
        mode: PinMode::Direct,
        ..options
    }
}

async fn n_removed(sim: &Sim, via: usize) -> usize {
    let removed: Vec<_> = sim
        .peer(via)
        .view()
        .removed_pins(None, false)
        .try_collect()
        .await
        .unwrap();
    removed.len()
}

#[test]
fn stalled_and_slow_pins_of_a_guest_do_not_delay_the_operator() {
    for is_stalled in [true, false] {
        simulate(0, async {
            let sim = Sim::started(2).await;
            for n in 1..=30 {
                let content = Content::new(n);
                let shape = Shape {
                    n_blocks: 30,
                    copy_time: mins(2),
                    ..Shape::default()
                };
                sim.ipfs.define(&content, shape);
                if is_stalled {
                    sim.ipfs.put_blocks(0, &content, Blocks::ROOT);
                } else {
                    sim.ipfs.put(0, &content);
                }
                pin_as_guest(&sim, 0, &content, on(&[1])).await;
            }
            sleep(secs(30)).await;

            // The guest gets the worker back after each pin, and must give it up again at once.
            for mine in (100..110).map(Content::new) {
                sim.ipfs.put(0, &mine);
                sim.pin(0, &mine, on(&[1])).await.unwrap();
                sim.until_on(&[mine], &[1], Duration::from_millis(400))
                    .await;
            }
        });
    }
}

#[test]
fn pin_with_only_its_root_gives_its_worker_to_another_pin_of_the_same_party() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        for n in 1..=30 {
            sim.ipfs.put_blocks(0, &Content::new(n), Blocks::ROOT);
            sim.pin(0, &Content::new(n), on(&[1])).await.unwrap();
        }
        sleep(secs(30)).await;

        let whole = Content::new(0);
        sim.ipfs.put(0, &whole);
        sim.pin(0, &whole, on(&[1])).await.unwrap();

        sim.until_on(&[whole], &[1], secs(15)).await;
    });
}

#[test]
fn member_that_was_offline_restores_a_takedown_but_not_what_the_guest_gave_up() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let [removed, replaced, successor, taken_down] = [0, 1, 2, 3].map(Content::new);
        for content in [&removed, &replaced, &successor, &taken_down] {
            sim.ipfs.put(0, content);
            pin_as_guest(&sim, 0, content, on(&[0])).await;
        }
        sleep(secs(10)).await;

        sim.crash(2).await;
        let api = guest(&sim, 0);
        api.unpin(removed.cid).await.unwrap();
        api.release_pin_for(replaced.cid, successor.cid, Requester::User)
            .await
            .unwrap();
        sim.peer(0).take_down(taken_down.cid).await.unwrap();
        sleep(mins(1)).await;
        sim.start_all(&[2]).await;
        sleep(mins(2)).await;

        for via in 0..3 {
            assert_eq!(n_removed(&sim, via).await, 1, "through n{via}");
        }
        sim.peer(2)
            .view()
            .restore_pin(taken_down.cid, false)
            .await
            .unwrap();
        guest(&sim, 2).allocation(taken_down.cid).await.unwrap();
    });
}

#[test]
fn removal_that_spares_a_guest_can_be_undone_for_a_secret() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let content = Content::new(0);
        let secret = sim.peer(0).acting_for(Party::secret("ci")).unwrap();
        sim.ipfs.put(0, &content);
        secret.pin(Pin::new(content.cid)).await.unwrap();
        pin_as_guest(&sim, 0, &content, on(&[0])).await;

        sim.peer(0)
            .release_pin(content.cid, Requester::User)
            .await
            .unwrap();
        let restored = sim
            .peer(0)
            .view()
            .restore_pin(content.cid, false)
            .await
            .unwrap();

        assert_eq!(restored.pin.claims().len(), 2);
    });
}

#[test]
fn direct_pin_is_stored_while_the_recursive_pin_of_a_guest_is_stuck() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = Content::new(0);
        sim.ipfs.put_blocks(0, &content, Blocks::ROOT);
        pin_as_guest(&sim, 0, &content, on(&[1])).await;
        sleep(mins(5)).await;

        sim.pin(0, &content, direct(on(&[1]))).await.unwrap();

        let has_root = async || sim.ipfs.is_recursive(1, &content) == Some(false);
        sim.until("the root is pinned", mins(5), has_root).await;
    });
}

#[test]
fn pin_on_a_go_peer_stays_recursive_after_the_guest_has_left() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.make_go(1);
        sim.start_all(&[0, 1]).await;
        let content = Content::new(0);
        sim.ipfs.put(0, &content);
        sim.pin(0, &content, direct(on(&[0, 1]))).await.unwrap();
        pin_as_guest(&sim, 0, &content, on(&[0, 1])).await;
        sleep(mins(1)).await;

        guest(&sim, 0).unpin(content.cid).await.unwrap();
        sleep(mins(1)).await;

        let pin = sim.peer(0).allocation(content.cid).await.unwrap();
        assert_eq!((pin.max_depth, pin.options.has_marks()), (-1, false));
    });
}

#[test]
fn shards_keep_the_minimum_of_the_operator_while_a_guest_asks_for_every_peer() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let sharded = sim.shard(&Content::new(0), true);
        for shard in &sharded.shards {
            sim.ipfs.put(0, shard);
        }
        sharded
            .pin(&sim, 0, sim.peer(0), &replicas(2, 2))
            .await
            .unwrap();
        sim.until_on(&sharded.shards, &[0, 1], mins(1)).await;
        let shard = async || sim.peer(0).allocation(sharded.shards[0].cid).await.unwrap();

        pin_as_guest(&sim, 0, &sharded.root, replicas(-1, -1)).await;
        sleep(mins(1)).await;
        assert!(shard().await.is_pin_everywhere());
        assert!(!sim.at_risk(0, 1).await.unwrap().is_empty());

        guest(&sim, 0).unpin(sharded.root.cid).await.unwrap();
        sleep(mins(1)).await;
        let options = shard().await.options;
        assert_eq!((options.factors(), options.has_marks()), ((2, 2), false));
    });
}

#[test]
fn operator_keeps_a_peer_that_a_move_has_chosen_while_the_guest_was_there() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let content = sim.store(0, 0..1, on(&[0])).await;
        pin_as_guest(&sim, 0, &content[0], on(&[1])).await;
        sim.until_on(&content, &[0, 1], mins(1)).await;
        sim.peer(0)
            .move_pin(content[0].cid, "n2", Some("n0"))
            .await
            .unwrap();
        sim.until_on(&content, &[1, 2], mins(5)).await;

        guest(&sim, 0).unpin(content[0].cid).await.unwrap();

        sim.until_on(&content, &[2], mins(5)).await;
    });
}

#[test]
fn removal_by_the_operator_is_not_undone_by_a_concurrent_claim_of_a_guest() {
    for seed in 0..4 {
        simulate(seed, async {
            let sim = Sim::started_without_repair(2).await;
            let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
            let other = sim
                .peer(0)
                .acting_for(Party::upper_cluster(sim.ids[0]))
                .unwrap();
            other
                .pin(Pin::with_options(content.cid, on(&[0])))
                .await
                .unwrap();
            sleep(secs(5)).await;

            sim.partition(&[0]);
            sim.peer(0)
                .release_pin(content.cid, Requester::User)
                .await
                .unwrap();
            pin_as_guest(&sim, 1, &content, replicas(-1, -1)).await;
            sim.partition(&[]);
            sleep(mins(5)).await;
            guest(&sim, 1).unpin(content.cid).await.unwrap();
            sleep(mins(5)).await;

            let pin = sim.peer(1).allocation(content.cid).await.unwrap();
            let claims = pin.claims();
            assert_eq!(claims.len(), 1);
            assert_ne!(claims[0].party, Party::users());
            assert_eq!(sim.allocations(1, &content), [0]);
        });
    }
}

#[test]
fn shards_stay_on_the_peer_of_the_operator_whatever_a_guest_asks_for() {
    for hers in [replicas(-1, -1), replicas(3, 3), replicas(1, 2)] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            let sharded = sim.shard(&Content::new(0), true);
            for shard in &sharded.shards {
                sim.ipfs.put(0, shard);
            }
            sharded.pin(&sim, 0, sim.peer(0), &on(&[2])).await.unwrap();
            sim.until_on(&sharded.shards, &[2], mins(5)).await;

            pin_as_guest(&sim, 1, &sharded.root, hers).await;
            sleep(mins(2)).await;
            for shard in &sharded.shards {
                assert!(sim.ipfs.holders(shard).len() > 1);
            }
            guest(&sim, 1).unpin(sharded.root.cid).await.unwrap();

            sim.until_on(&sharded.shards, &[2], mins(5)).await;
            for shard in &sharded.shards {
                let options = sim.peer(1).allocation(shard.cid).await.unwrap().options;
                assert_eq!((options.factors(), options.has_marks()), ((1, 1), false));
            }
        });
    }
}

#[test]
fn pin_of_the_operator_is_not_served_by_the_shards_of_a_guest() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let sharded = sim.shard(&Content::new(0), true);
        for content in sharded.shards.iter().chain([&sharded.root]) {
            sim.ipfs.put(0, content);
        }
        let api = guest(&sim, 0);
        sharded.pin(&sim, 0, &*api, &on(&[2])).await.unwrap();

        sim.pin(0, &sharded.root, on(&[1])).await.unwrap();
        api.unpin(sharded.root.cid).await.unwrap();

        sim.until_on(&[sharded.root], &[1], mins(5)).await;
    });
}

#[test]
fn shards_of_a_guest_do_not_push_a_pin_of_the_operator_out_of_the_undo_list() {
    simulate(0, async {
        let mut sim = Sim::new(1);
        sim.config(0).undo.value.max_pins = 1;
        sim.start_all(&[0]).await;
        let mine = sim.store(0, 1..2, on(&[0])).await.remove(0);
        sim.peer(0).unpin(mine.cid).await.unwrap();

        let sharded = sim.shard(&Content::new(0), true);
        let api = guest(&sim, 0);
        sharded.pin(&sim, 0, &*api, &on(&[0])).await.unwrap();
        api.unpin(sharded.root.cid).await.unwrap();

        assert_eq!(n_removed(&sim, 0).await, 1);
        sleep(mins(2)).await;
        sim.peer(0)
            .view()
            .restore_pin(mine.cid, false)
            .await
            .unwrap();
    });
}

#[test]
fn missing_pins_that_have_replaced_each_other_end_with_the_last_claim() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let [a, b] = [0, 1].map(Content::new);
        let api = guest(&sim, 0);
        pin_as_guest(&sim, 0, &a, on(&[0])).await;
        for (old, new) in [(&a, &b), (&b, &a)] {
            pin_as_guest(&sim, 0, new, on(&[0])).await;
            api.release_pin_for(old.cid, new.cid, Requester::User)
                .await
                .unwrap();
        }

        api.unpin(a.cid).await.unwrap();
        sleep(mins(2)).await;

        for content in [a, b] {
            sim.peer(0).allocation(content.cid).await.unwrap_err();
        }
    });
}

#[test]
fn guest_does_not_choose_the_failure_domains_of_the_operator() {
    simulate(0, async {
        let sim = Sim::started_with(3, |at, config| {
            let tags = &mut config.tags.value.tags;
            tags.insert("group".into(), ["a", "a", "b"][at].into());
        })
        .await;
        let content = Content::new(0);
        sim.ipfs.put(0, &content);
        pin_as_guest(&sim, 0, &content, on(&[0, 1])).await;

        sim.pin(0, &content, replicas(2, 2)).await.unwrap();
        guest(&sim, 0).unpin(content.cid).await.unwrap();
        sleep(mins(2)).await;

        let allocations = sim.allocations(0, &content);
        assert!(matches!(allocations[..], [0 | 1, 2]), "{allocations:?}");
    });
}

#[test]
fn replica_of_a_direct_pin_never_counts_for_its_recursive_version() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = Content::new(0);
        sim.ipfs.put_blocks(1, &content, Blocks::ROOT);
        pin_as_guest(&sim, 0, &content, direct(on(&[1]))).await;
        sleep(mins(1)).await;

        sim.pin(0, &content, on(&[1])).await.unwrap();
        for _ in 0..10 {
            let cids = [content.cid];
            let counts = sim.peer(0).replica_counts(&cids, Purpose::Report).await;
            assert_eq!(counts.unwrap()[0].confirmed, 0);
        }
    });
}

#[test]
fn repeated_request_wins_over_a_removal_that_its_peer_has_missed() {
    for (is_shared, n_secs) in [(false, 1), (false, 60), (true, 1), (true, 60)] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            let content = Content::new(1);
            sim.ipfs.put(0, &content);
            if is_shared {
                sim.pin(0, &content, on(&[1])).await.unwrap();
            }
            pin_as_guest(&sim, 0, &content, on(&[0])).await;
            sleep(secs(30)).await;

            sim.partition(&[0]);
            sleep(secs(n_secs)).await;
            guest(&sim, 1).unpin(content.cid).await.unwrap();
            pin_as_guest(&sim, 0, &content, on(&[0])).await;
            sim.partition(&[]);
            sleep(mins(5)).await;

            for via in 0..3 {
                let own = guest(&sim, via).allocation(content.cid).await;
                assert!(own.is_ok(), "shared: {is_shared}, {own:?}");
            }
        });
    }
}

#[test]
fn update_outlasts_the_claim_of_an_adder_but_not_that_of_a_guest() {
    for is_guest in [false, true] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            let expiring = PinOptions {
                expire_at: Time::now().add(time::Duration::from_hours(1)),
                ..on(&[0])
            };
            let old = sim.store(0, 0..1, expiring).await.remove(0);
            let other = if is_guest {
                guest(&sim, 0)
            } else {
                sim.peer(0).acting_for(Party::secret("ci")).unwrap()
            };
            other
                .pin(Pin::with_options(old.cid, on(&[0])))
                .await
                .unwrap();

            let mut new = Pin::new(Content::new(1).cid);
            new.options.pin_update = Some(old.cid);
            let new = sim.peer(0).pin(new).await.unwrap();

            assert_eq!(new.options.expire_at.is_zero(), !is_guest);
        });
    }
}
