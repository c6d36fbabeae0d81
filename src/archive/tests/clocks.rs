//! Tests in which the clocks of ctl and of the peer differ.

use std::time::Duration;

use cluster_types::go::time::Time;

use super::World;
use crate::PruneOptions;
use crate::manifest::{COPIES, MAX_MEMORY_BYTES, Manifest};
use crate::scratch::Scratch;

const DAY: i64 = 86_400;

#[tokio::test]
async fn prune_removes_only_runs_that_are_old_by_both_clocks() {
    let world = World::new();
    let archive = world.archive();
    let newest = world.create().await.unwrap();

    // The IDs of both runs are old, but the peer has made the second one yesterday.
    let mut ids = Vec::new();
    for (year, days) in [(2001, 40), (2002, 1)] {
        let id = format!("{year}0101{}", &newest.id[8..]);
        let mut header = Manifest::read(&archive, &newest.id).await.unwrap().header;
        header.created_at = Time::from_unix(Time::now().unix() - days * DAY, 0).to_string();
        let mut run = newest.clone();
        run.id.clone_from(&id);

        let text = Manifest::encode(header, run, &Scratch::new(MAX_MEMORY_BYTES)).unwrap();
        for kind in COPIES {
            archive.upload(kind, &id, &text).await.unwrap();
        }
        ids.push(id);
    }

    let options = PruneOptions {
        keep_within: Some(Duration::from_hours(30 * 24)),
        ..PruneOptions::default()
    };
    let pruned = world.prune_with(options).await.unwrap();
    assert_eq!(pruned.removed_runs, ids[..1]);
    assert!(world.reports.take().contains("not old by the peer's clock"));
}

#[tokio::test]
async fn restore_leaves_out_only_pins_that_have_expired_by_both_clocks() {
    let world = World::new();
    let cids = [world.file(0), world.file(1)];
    world.set_pins(&cids);
    for (pin, days) in world.pins.borrow_mut().iter_mut().zip([30, 50]) {
        pin.options.expire_at = Time::from_unix(Time::now().unix() - days * DAY, 0);
    }
    world.n_transferred().await;

    let successor = world.successor();
    successor.clock_lag.set(40 * DAY);
    successor.restore("latest", &[]).await.unwrap();

    assert_eq!(successor.cids(), cids[..1]);
    let reports = successor.reports.take();
    assert!(reports.contains(&cids[1].to_string()), "{reports}");
    assert!(reports.contains("correct the wrong one"), "{reports}");
}
