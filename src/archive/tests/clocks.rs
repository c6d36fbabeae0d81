//! Tests in which the clocks of ctl and of the peer differ or jump.

use std::time::Duration;

use cluster_types::go::time::Time;

use super::World;
use crate::PruneOptions;
use crate::manifest::{COPIES, MAX_MEMORY_BYTES, Manifest, Run};
use crate::scratch::Scratch;
use crate::storage::Archive;

const DAY: i64 = 86_400;

/// Stores a copy of a run under another ID, as if the peer had made it some days ago.
async fn copy_run(archive: &Archive, newest: &Run, id: &str, days: i64) {
    let mut header = Manifest::read(archive, &newest.id).await.unwrap().header;
    header.created_at = Time::from_unix(Time::now().unix() - days * DAY, 0).to_string();
    let mut run = newest.clone();
    id.clone_into(&mut run.id);

    let text = Manifest::encode(header, run, &Scratch::new(MAX_MEMORY_BYTES)).unwrap();
    for kind in COPIES {
        archive.upload(kind, id, &text).await.unwrap();
    }
}

#[tokio::test]
async fn prune_removes_only_runs_that_are_old_by_both_clocks() {
    let world = World::new();
    let archive = world.archive();
    let newest = world.create().await.unwrap();

    // The IDs of both runs are old, but the peer has made the second one yesterday.
    let mut ids = Vec::new();
    for (year, days) in [(2001, 40), (2002, 1)] {
        let id = format!("{year}0101{}", &newest.id[8..]);
        copy_run(&archive, &newest, &id, days).await;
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
async fn jump_of_the_only_clock_makes_no_run_old() {
    for (ages_in_days, n_removed) in [
        (&[40][..], 0),
        (&[42, 41, 40], 0),
        (&[43, 42, 41, 2, 1], 0),
        (&[83, 82, 42, 41, 40], 0),
        (&[42, 35, 28, 21, 14, 7], 2),
        (&[428, 421, 414, 407, 400], 1),
    ] {
        let world = World::new();
        let archive = world.archive();
        let newest = world.create().await.unwrap();

        for days in ages_in_days {
            let time = Time::from_unix(Time::now().unix() - days * DAY, 0).to_string();
            let id = format!("{}{}", time[..10].replace('-', ""), &newest.id[8..]);
            copy_run(&archive, &newest, &id, *days).await;
        }

        let options = PruneOptions {
            keep_within: Some(Duration::from_hours(30 * 24)),
            ..PruneOptions::default()
        };
        let pruned = world.prune_with(options).await.unwrap();
        assert_eq!(pruned.removed_runs.len(), n_removed, "{ages_in_days:?}");
    }
}

#[tokio::test]
async fn runs_grow_old_while_the_storage_stays_full() {
    for (ages_in_days, n_removed) in [([43, 42, 41, 40], 3), ([32, 25, 18, 11], 1)] {
        let world = World::new();
        let archive = world.archive();
        let model = world.create().await.unwrap();

        for days in ages_in_days {
            let time = Time::from_unix(Time::now().unix() - days * DAY, 0).to_string();
            let id = format!("{}{}", time[..10].replace('-', ""), &model.id[8..]);
            copy_run(&archive, &model, &id, days).await;
        }
        for kind in COPIES {
            archive.delete(kind, &model.id).await.unwrap();
        }

        let options = PruneOptions {
            keep_within: Some(Duration::from_hours(30 * 24)),
            peer_now: Some(jiff::Timestamp::now()),
            ..PruneOptions::default()
        };
        let pruned = world.prune_with(options).await.unwrap();
        assert_eq!(pruned.removed_runs.len(), n_removed, "{ages_in_days:?}");
    }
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
