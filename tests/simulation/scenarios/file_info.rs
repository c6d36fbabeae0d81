//! Every trusted peer learns the sizes and file names of pins, whoever holds the content and
//! whoever was offline.

use std::sync::Arc;

use cluster_compat::api::{ClusterApi as _, Files, Operations as _};
use cluster_compat::types::{Cid, FileInfo, FileKind, PinQuery};
use tokio::time::sleep;

use crate::harness::{Sim, mins, on, secs, simulate};

fn files(sim: &Sim, at: usize) -> Arc<dyn Files> {
    sim.peer(at).files().unwrap()
}

/// Returns what a peer knows without asking anybody.
async fn known(sim: &Sim, at: usize, cid: Cid) -> FileInfo {
    files(sim, at)
        .files_of(vec![cid])
        .await
        .unwrap()
        .pop()
        .map(|found| found.file)
        .unwrap_or_default()
}

#[test]
fn size_and_kind_reach_the_peers_that_do_not_hold_the_content() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let cid = sim.store(1, 0..1, on(&[1])).await[0].cid;
        for at in 0..3 {
            sim.until("the size is known", secs(20), async || {
                known(&sim, at, cid).await.size.is_some()
            })
            .await;
            assert_eq!(known(&sim, at, cid).await.kind, Some(FileKind::File));
        }
    });
}

#[test]
fn names_outlive_their_first_peer_and_reach_peers_that_were_offline_or_cut_off() {
    simulate(0, async {
        let mut sim = Sim::started(3).await;
        let cid = sim.store(1, 0..1, on(&[1])).await[0].cid;
        sim.peer(1).set_file_names(cid, &["old.txt"]).await.unwrap();
        sim.until("the name spreads", secs(5), async || {
            known(&sim, 2, cid).await.name == "old.txt"
        })
        .await;
        sim.kill_peer(2).await;
        sim.peer(0).set_file_names(cid, &["Tax.pdf"]).await.unwrap();
        sleep(secs(1)).await;
        sim.kill_peer(0).await;
        sim.start_all(&[2]).await;
        sim.until("it catches up", secs(30), async || {
            known(&sim, 2, cid).await.name == "Tax.pdf"
        })
        .await;
        for (text, n_found) in [("tax", 1), ("old", 0)] {
            let found = sim
                .peer(2)
                .find_pins(PinQuery {
                    text: text.into(),
                    ..PinQuery::default()
                })
                .await;
            assert_eq!(found.unwrap().items.len(), n_found, "{text}");
        }

        sim.partition(&[2]);
        sim.peer(2).set_file_names(cid, &["new.pdf"]).await.unwrap();
        sleep(mins(2)).await;
        assert_eq!(known(&sim, 1, cid).await.name, "Tax.pdf");
        sim.partition(&[]);
        sim.until("a round repairs it", mins(5), async || {
            known(&sim, 1, cid).await.name == "new.pdf"
        })
        .await;
    });
}

#[test]
fn a_restored_pin_keeps_its_file_name_and_a_forgotten_one_loses_it() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let content = sim.store(0, 0..1, on(&[0])).await.remove(0);
        let cid = content.cid;
        sim.peer(0).set_file_names(cid, &["a.txt"]).await.unwrap();
        sim.peer(0).unpin(cid).await.unwrap();
        sleep(mins(90)).await;
        assert_eq!(
            sim.peer(1)
                .set_file_names(cid, &["b.txt"])
                .await
                .unwrap_err()
                .status(),
            404
        );
        sim.peer(1).view().restore_pin(cid, false).await.unwrap();
        assert_eq!(known(&sim, 1, cid).await.name, "a.txt");

        sim.peer(1).unpin(cid).await.unwrap();
        sim.peer(1).forget_pin(cid).await.unwrap();
        sim.pin(0, &content, on(&[0])).await.unwrap();
        sleep(mins(3)).await;
        for at in 0..2 {
            assert_eq!(known(&sim, at, cid).await.name, "");
        }
    });
}

#[test]
fn usable_capacity_is_limited_by_the_smaller_peers() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        for (at, n_bytes) in [10 << 30, 20 << 30, 100 << 30].into_iter().enumerate() {
            sim.ipfs.set_storage_max(at, n_bytes);
        }
        let capacity = async |replicas| sim.peer(0).capacity(replicas).await.unwrap();
        sim.until("all limits are known", mins(5), async || {
            capacity(None).await.raw_total_bytes == 130 << 30
        })
        .await;
        assert_eq!(capacity(None).await.usable_total_bytes, 10 << 30);
        assert_eq!(capacity(Some(2)).await.usable_total_bytes, 30 << 30);
    });
}
