//! Go peers and lower Go clusters report pins whose content they lack.

use cluster_compat::api::{ClusterApi as _, Operations as _};
use cluster_compat::types::{HealthState, Party, PinEdit, TrackerStatus};
use futures::StreamExt as _;
use tokio::time::sleep;

use crate::harness::{Content, Lower, NO_SPACE, Shape, Sim, mins, on, secs, simulate};

/// Starts the Rust peer n0 and the Go peer n1.
async fn mixed_cluster() -> Sim {
    let mut sim = Sim::new(2);
    sim.make_go(1);
    sim.start_all(&[0, 1]).await;
    sim
}

/// Starts the cluster of n0 and n1. The daemon of n0 is the Go cluster of n2.
async fn stack_on_go() -> Sim {
    let mut sim = Sim::new(3);
    sim.tell(0, &[0, 1]);
    sim.tell(1, &[0, 1]);
    sim.tell(2, &[2]);
    sim.stack(0, 2, Lower::Go);

    sim.start_all(&[2]).await;
    sim.start_all(&[0, 1]).await;
    sim
}

#[test]
fn copy_goes_only_after_a_go_peer_has_taken_its_blocks() {
    simulate(0, async {
        let sim = mixed_cluster().await;
        let one_block = Shape {
            n_blocks: 1,
            ..Shape::default()
        };
        sim.ipfs.define(&Content::new(0), one_block);
        let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
        sim.ipfs.set_lying(1);
        sim.ipfs.set_refusal(1, NO_SPACE);

        sim.drain(0, 0).await.unwrap();
        sleep(mins(5)).await;
        assert_eq!(sim.ipfs.holders(&content), [0]);
        assert!(!sim.is_drained(0, 0).await);

        sim.ipfs.set_refusal(1, None);
        let is_drained = async || sim.is_drained(0, 0).await;
        sim.until("the drain ends", mins(5), is_drained).await;
        assert_eq!(sim.ipfs.holders(&content), [1]);
    });
}

#[test]
fn copy_stays_until_a_go_peer_has_the_latest_version_of_the_pin() {
    simulate(0, async {
        let sim = mixed_cluster().await;
        let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
        let peer = sim.peer(0);
        sim.ipfs.set_block_time(1, secs(5));
        peer.move_pin(content.cid, "n1", None).await.unwrap();
        sleep(secs(2)).await;

        // The Go peer will unpin the content when it hears that the first move was cancelled.
        sim.set_lagging(&[1]);
        peer.cancel_moves(None).await.unwrap();
        sleep(secs(20)).await;
        peer.move_pin(content.cid, "n1", None).await.unwrap();
        sleep(mins(1)).await;
        assert_eq!(sim.ipfs.holders(&content), [0, 1]);

        sim.set_lagging(&[]);
        let has_moved = async || sim.ipfs.holders(&content) == [1];
        sim.until("the pin has moved", mins(5), has_moved).await;
    });
}

#[test]
fn lower_factor_keeps_the_replica_that_can_be_verified() {
    simulate(0, async {
        let sim = mixed_cluster().await;

        // With many CIDs, the allocator prefers each peer for some.
        for content in sim.store(0, 0..8, on(&[1, 0])).await {
            let edit = PinEdit {
                replication_factor_min: Some(1),
                replication_factor_max: Some(1),
                ..PinEdit::default()
            };
            sim.peer(0).edit(content.cid, edit).await.unwrap();

            sleep(secs(30)).await;
            assert_eq!(sim.ipfs.holders(&content), [0]);
        }
    });
}

#[test]
fn audit_and_why_do_not_count_what_a_lower_go_cluster_only_lists() {
    simulate(0, async {
        let sim = stack_on_go().await;
        let absent = Content::new(0);
        let stored = Content::new(1);
        sim.ipfs.put(2, &stored);
        sim.pin(0, &absent, on(&[0])).await.unwrap();
        sim.pin(0, &stored, on(&[0])).await.unwrap();
        sleep(secs(60)).await;

        for via in [0, 1] {
            let mut rows = sim.audit(via).await;
            rows.retain(|row| !row.is_sound());
            assert_eq!(rows.len(), 1, "{rows:?}");
            assert_eq!((rows[0].cid, rows[0].missing), (absent.cid, 1));

            let why = sim.peer(via).why(absent.cid).await.unwrap();
            assert!(why.peers.iter().all(|row| row.held != Some(true)));
        }
    });
}

#[test]
fn earlier_pins_are_claimed_after_the_lower_cluster_is_migrated() {
    simulate(0, async {
        let mut sim = stack_on_go().await;
        let content = Content::new(0);
        sim.ipfs.put(2, &content);
        sim.pin(0, &content, on(&[0])).await.unwrap();
        sleep(secs(60)).await;

        sim.kill_peer(0).await;
        sim.stack(0, 2, Lower::Rust);
        sim.start(0);
        sleep(secs(30)).await;

        let below = sim.peer(2).allocation(content.cid).await.unwrap();
        let upper = Party::upper_cluster(sim.ids[0]);
        assert!(below.claims().iter().any(|claim| claim.party == upper));
    });
}

#[test]
fn update_above_a_go_cluster_is_a_plain_pin() {
    simulate(0, async {
        let sim = stack_on_go().await;
        let old = Content::new(0);
        let new = Content::new(1);
        sim.ipfs.put(2, &old);

        let mut of_lower_user = on(&[2]);
        of_lower_user.name = "of a lower user".into();
        sim.pin(2, &old, of_lower_user).await.unwrap();
        sim.pin(0, &old, on(&[0])).await.unwrap();

        let mut update = on(&[0]);
        update.pin_update = Some(old.cid);
        sim.pin(0, &new, update).await.unwrap();
        sleep(secs(30)).await;

        let below = sim.peer(2).allocation(new.cid).await.unwrap();
        assert_eq!(below.options.name, "");
    });
}

#[test]
fn mfs_root_is_an_update_only_if_no_go_peer_fetches_it() {
    for has_go_peer in [false, true] {
        simulate(0, async {
            let mut sim = Sim::new(2);
            sim.config(0).ipfsproxy.value.mode = "kubo".into();
            if has_go_peer {
                sim.make_go(1);
            }
            sim.start_all(&[0, 1]).await;

            for n in 0..2 {
                sim.write_mfs(0, &Content::new(n)).await;
                sleep(mins(1)).await;
            }

            let root = sim.peer(0).allocation(Content::new(1).cid).await.unwrap();
            assert_eq!(root.options.pin_update.is_none(), has_go_peer);
        });
    }
}

#[test]
fn pin_that_a_go_peer_makes_while_it_lists_is_not_lost() {
    simulate(0, async {
        let sim = mixed_cluster().await;
        let writes = async {
            for content in (0..200).map(Content::new) {
                sim.ipfs.put(1, &content);
                sim.pin(0, &content, on(&[1])).await.unwrap();
                sleep(secs(1) / 20).await;
            }
        };

        let checks = async {
            let mut n_listed_as_lost = 0;
            for _ in 0..6 {
                sleep(secs(1)).await;
                let lost = sim
                    .peer(0)
                    .status_all(TrackerStatus::UNEXPECTEDLY_UNPINNED, false);
                n_listed_as_lost += lost.count().await;

                let health = sim.health(0).await;
                assert_ne!(health.state, HealthState::DataUnavailable, "{health:?}");

                for peer in sim.audit(0).await.iter().flat_map(|row| &row.peers) {
                    assert_ne!(peer.status, TrackerStatus::UNEXPECTEDLY_UNPINNED);
                }
            }
            assert!(n_listed_as_lost > 0, "no pin was made during a listing");
        };
        tokio::join!(writes, checks);
    });
}
