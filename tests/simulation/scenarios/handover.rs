//! A write that changes a pin's allocations keeps the content on some peer.

use cluster_compat::api::Operations as _;
use cluster_compat::types::{PinEdit, PinMode, PinOptions};
use tokio::time::sleep;

use crate::harness::{Content, NO_SPACE, Sim, mins, on, replicas, secs, simulate};

#[test]
fn lowering_replication_keeps_the_peers_that_have_the_content() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        for at in [0, 2] {
            sim.ipfs.set_refusal(at, NO_SPACE);
        }
        // With many CIDs, the one holder is not always the peer that the allocator prefers.
        for n in 0..12 {
            let content = Content::new(n);
            let via = n % 2 * 2;
            sim.ipfs.put(1, &content);
            sim.pin(0, &content, replicas(3, 3)).await.unwrap();
            sleep(secs(1)).await;
            let edit = PinEdit {
                replication_factor_min: Some(1),
                replication_factor_max: Some(1),
                ..PinEdit::default()
            };
            match via {
                0 => sim.pin(via, &content, replicas(1, 1)).await.unwrap(),
                _ => sim.peer(via).edit(content.cid, edit).await.unwrap(),
            };
            assert_eq!(sim.allocations(via, &content), [1]);
        }
    });
}

#[test]
fn retained_replica_is_a_repair_source_and_keeps_a_drain_unfinished() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let content = Content::new(0);
        sim.ipfs.set_refusal(0, NO_SPACE);
        sim.ipfs.put(2, &content);
        sim.drain(0, 2).await.unwrap();
        sim.pin(2, &content, on(&[0])).await.unwrap();
        sleep(secs(20)).await;
        sim.ipfs.collect_garbage(2);
        assert_eq!(sim.drain_of(0, 2).await.unwrap().left, Some(1));
        sim.until("the drain is finished", mins(10), async || {
            sim.is_drained(0, 2).await
        })
        .await;
        assert_eq!(sim.ipfs.holders(&content), [1]);
    });
}

#[test]
fn audit_counts_a_replica_on_an_unallocated_peer() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let contents = sim.store(0, 0..1, on(&[0])).await;
        sim.ipfs.pin(1, &contents[0]);
        let rows = sim.audit(0).await;
        assert_eq!((rows.len(), rows[0].held, rows[0].surplus), (1, 2, 1));
    });
}

#[test]
fn update_onto_an_existing_pin_keeps_its_holders_and_mode() {
    simulate(0, async {
        let sim = Sim::started_without_repair(2).await;
        let old = sim.store(0, 0..1, on(&[0])).await.remove(0);
        let new = sim.store(1, 1..2, on(&[1])).await.remove(0);
        let update = |from: &Content| PinOptions {
            pin_update: Some(from.cid),
            ..PinOptions::default()
        };
        sim.ipfs.set_refusal(0, NO_SPACE);
        sim.pin(0, &new, update(&old)).await.unwrap();
        assert_eq!(sim.allocations(0, &new), [0, 1]);

        let direct = Content::new(2);
        sim.pin(
            0,
            &direct,
            PinOptions {
                mode: PinMode::Direct,
                ..replicas(2, 2)
            },
        )
        .await
        .unwrap();
        let updated = sim.pin(0, &new, update(&direct)).await.unwrap();
        assert_eq!(updated.max_depth, -1);
    });
}
