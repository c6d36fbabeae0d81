//! Tests lines of runs, what a run says about itself, and what a restore reproduces.

use cluster_types::go::time::Time;
use cluster_types::{Claim, PinOptions, PinType, PublishedName, VersionClaim};

use super::*;
use crate::line_of;

/// Returns a cluster with three pins, and its only run.
async fn archived() -> (World, String) {
    let world = World::new();
    world.set_pins(&[0, 1, 2].map(|n| world.file(n)));
    let id = world.create().await.unwrap().id;
    (world, id)
}

#[tokio::test]
async fn run_after_a_partial_restore_begins_a_new_line() {
    let (old, first) = archived().await;
    let new = old.successor();
    new.restore("latest", &old.cids()[..1]).await.unwrap();
    let second = new.create().await.unwrap().id;
    let third = new.create().await.unwrap().id;
    assert!(line_of(&first) != line_of(&second) && line_of(&second) == line_of(&third));
    let refusal = new.restore("latest", &[]).await.unwrap_err().to_string();
    assert!(
        refusal.contains(&first) && refusal.contains(&third),
        "{refusal}"
    );
    assert_eq!(
        new.prune(false).await.unwrap().kept_runs,
        [first.clone(), third]
    );

    // Once the cluster has restored the rest, its runs are the latest, and stay so for the next
    // cluster.
    assert_eq!(new.restore(&first, &[]).await.unwrap().restored_pins, 2);
    new.create().await.unwrap();
    let next = new.successor();
    next.restore("latest", &[]).await.unwrap();
    next.set_pins(&[next.file(3)]);
    let last = next.create().await.unwrap().id;
    assert_eq!(
        next.successor().restore("latest", &[]).await.unwrap().run,
        last
    );

    let drop = |line: &str| PruneOptions {
        dropped_line: Some(line.into()),
        ..PruneOptions::default()
    };
    assert_eq!(
        next.prune_with(drop(line_of(&first)))
            .await
            .unwrap()
            .removed_runs,
        [first]
    );
    assert!(matches!(
        next.prune_with(drop(line_of(&last))).await,
        Err(Error::Invalid(_))
    ));
}

#[tokio::test]
async fn concurrent_first_runs_share_a_line_only_if_they_are_of_one_cluster() {
    for created_at in [[1, 1], [1, 2]] {
        // Concurrent runs cannot see each other, so each finds an empty archive.
        let one = World::new();
        let other = World::new();
        for (n, world) in [&one, &other].into_iter().enumerate() {
            world.set_pins(&[world.file(n as u32)]);
            let mut state = world.state.borrow_mut();
            state.cluster_created_at = Some(Time::from_unix(created_at[n], 0));
        }

        let first = one.create().await.unwrap();
        let second = other.create().await.unwrap();
        assert_eq!(
            line_of(&first.id) == line_of(&second.id),
            created_at[0] == created_at[1]
        );
    }
}

#[tokio::test]
async fn cluster_that_has_restored_every_pin_by_name_continues_the_line() {
    let (old, first) = archived().await;
    let new = old.successor();
    new.restore("latest", &old.cids()).await.unwrap();
    assert_eq!(line_of(&new.create().await.unwrap().id), line_of(&first));
}

#[tokio::test]
async fn unrecorded_run_is_continued_only_by_a_peer_whose_state_is_older() {
    for (age, continues) in [(3600, true), (-5, false)] {
        let world = World::new();
        world.is_read_only.set(true);
        world.set_pins(&[world.file(0)]);
        let first = world.create().await.unwrap().id;
        let created_at = Time::from_unix(Time::now().unix() - age, 0);
        world.state.borrow_mut().state_created_at = Some(created_at);
        world.set_pins(&[world.file(1)]);
        assert_eq!(
            line_of(&world.create().await.unwrap().id) == line_of(&first),
            continues
        );
    }
}

#[tokio::test]
async fn member_that_has_missed_the_pins_of_an_unrecorded_run_begins_a_new_line() {
    let old = World::new();
    old.is_read_only.set(true);
    old.set_pins(&[old.file(0), old.file(1)]);
    let first = old.create().await.unwrap().id;
    let survivor = old.successor();
    survivor.peer.set(1);
    survivor.state.borrow_mut().state_created_at = Some(Time::from_unix(1, 0));
    survivor.set_pins(&[survivor.file(0)]);
    for warning in ["no majority", ""] {
        survivor.warning.replace(warning.into());
        assert_ne!(
            line_of(&survivor.create().await.unwrap().id),
            line_of(&first)
        );
    }
    assert!(
        survivor
            .prune(false)
            .await
            .unwrap()
            .kept_runs
            .contains(&first)
    );
}

#[tokio::test]
async fn unrecorded_run_is_continued_by_another_member_with_a_confirmed_pinset() {
    for (warning, continues) in [("", true), ("no majority", false)] {
        let first_member = World::new();
        first_member.is_read_only.set(true);
        first_member.set_pins(&[first_member.file(0)]);
        let first = first_member.create().await.unwrap();

        let member = first_member.successor();
        member.peer.set(1);
        member.warning.replace(warning.into());
        member.set_pins(&[member.file(1)]);

        let mut state = member.state.take();
        state.members = vec![first_member.peer_id().to_string()];
        state.cluster_created_at = Some(Time::from_unix(1, 0));
        member.state.replace(state);

        let second = member.create().await.unwrap();
        assert_eq!(line_of(&second.id) == line_of(&first.id), continues);
    }
}

#[tokio::test]
async fn run_is_not_restored_while_a_pin_expires_earlier_than_in_it() {
    let in_hours = |n: i64| {
        if n == 0 {
            Time::ZERO
        } else {
            Time::from_unix(Time::now().unix() + n * 3600, 0)
        }
    };
    for (archived, own, is_covered) in [(0, 1, false), (2, 1, false), (1, 2, true), (1, 0, true)] {
        let old = World::new();
        let new = old.successor();
        for (world, hours) in [(&old, archived), (&new, own)] {
            world.set_pins(&[world.file(0), world.file(1)]);
            world.pins.borrow_mut()[0].options.expire_at = in_hours(hours);
        }
        let first = old.create().await.unwrap().id;
        assert_eq!(
            new.restore("latest", &[]).await.unwrap().shorter_pins,
            u64::from(!is_covered)
        );
        assert_eq!(
            new.reports.take().contains("not recorded as restored"),
            !is_covered
        );
        assert_eq!(
            line_of(&new.create().await.unwrap().id) == line_of(&first),
            is_covered
        );
    }
}

#[tokio::test]
async fn unconfirmed_run_says_so_and_replaces_no_confirmed_one() {
    let (world, first) = archived().await;
    let archived_at = world.state.borrow_mut().archived_at.take();
    world.warning.replace("no majority".into());
    world.set_pins(&world.cids()[..1]);
    let second = world.create().await.unwrap();
    let third = world.create().await.unwrap();
    assert!(second.unconfirmed && archived_at > world.state.borrow().archived_at);
    assert_eq!(
        world.prune(false).await.unwrap().kept_runs,
        [first, third.id]
    );
    assert!(
        world
            .successor()
            .restore("latest", &[])
            .await
            .unwrap()
            .unconfirmed
    );
}

#[tokio::test]
async fn new_archive_is_announced_or_refused() {
    let world = World::new();
    let archive = world.archive();
    let options = CreateOptions {
        requires_existing: true,
        ..OPTIONS
    };
    assert!(matches!(
        create_from(&world.context(&archive), &world, options).await,
        Err(Error::NoArchive(_))
    ));
    assert!(world.files("").is_empty());
    world.create().await.unwrap();
    assert!(world.reports.take().contains("beginning a new archive"));
    create_from(&world.context(&archive), &world, options)
        .await
        .unwrap();
    assert!(!world.reports.take().contains("new archive"));
}

#[tokio::test]
async fn files_of_an_unfinished_run_are_no_archive() {
    let (world, _) = archived().await;
    for file in [world.files("runs"), world.files("copies")].concat() {
        fs::remove_file(file).unwrap();
    }
    let archive = world.archive();
    let options = CreateOptions {
        requires_existing: true,
        ..OPTIONS
    };
    assert!(matches!(
        create_from(&world.context(&archive), &world, options).await,
        Err(Error::NoArchive(_))
    ));
    world.reports.take();
    assert_eq!(world.n_transferred().await, 0);
    assert!(world.reports.take().contains("beginning a new archive"));
}

#[tokio::test]
async fn pin_that_a_run_has_saved_is_never_excused() {
    let (world, _) = archived().await;
    for file in [world.files("cars"), world.files("index")].concat() {
        fs::remove_file(file).unwrap();
    }
    world.blocks.take();
    world.pins.borrow_mut().push(Pin::new(raw(b"nowhere").cid));
    world.state.borrow_mut().never_stored = world.cids();
    for _ in 0..2 {
        let run = world.create().await.unwrap();
        assert_eq!((run.failed_pins, run.never_stored_pins), (3, 1));
    }
}

#[tokio::test]
async fn content_of_unknown_privacy_is_restored_only_into_a_private_cluster() {
    let (world, _) = archived().await;
    for private in [None, Some(false), Some(true)] {
        let new = world.successor();
        new.state.borrow_mut().settings.private = private;
        let restored = new.restore_privately().await;

        assert_eq!(restored.is_ok(), private == Some(true));
        assert_eq!(new.cids().is_empty(), restored.is_err());
    }
}

#[tokio::test]
async fn pin_that_never_arrived_is_counted_and_fails_neither_run_nor_restore() {
    let world = World::new();
    world.set_pins(&[raw(b"nowhere").cid, world.file(0)]);
    // No peer has confirmed the second pin yet, but a daemon has its content.
    world.state.borrow_mut().never_stored = world.cids();
    let run = world.create().await.unwrap();
    assert_eq!((run.never_stored_pins, run.is_good()), (1, true));
    let restored = world.successor().restore("latest", &[]).await.unwrap();
    assert_eq!(
        (
            restored.restored_pins,
            restored.never_stored_pins,
            restored.failed_pins
        ),
        (1, 1, 0)
    );
}

#[tokio::test]
async fn pin_that_arrives_during_a_run_is_saved_or_fails_it() {
    for is_readable in [true, false] {
        let world = World::new();
        world.set_pins(&[world.file(0)]);
        world.state.borrow_mut().never_stored = world.cids();
        let mut blocks = world.blocks.take();
        blocks.retain(|_, _| is_readable);
        world.late_blocks.replace(Some(blocks));

        let run = world.create().await.unwrap();
        assert_eq!((run.never_stored_pins, run.is_good()), (0, is_readable));
    }
}

#[tokio::test]
async fn withdrawn_version_never_goes_live() {
    let world = World::new();
    let version = |number: u64, stamp| {
        let mut pin = Pin::new(world.file(number as u32));
        let mut claim = VersionClaim::default();
        claim.name = "site".into();
        claim.number = number;
        claim.keep = 5;
        claim.stamp = stamp;
        claim.is_active = true;
        pin.set_claims(vec![Claim::new(
            claim.party(&pin.cid),
            PinOptions::default(),
        )]);
        pin
    };
    world.pins.replace(vec![version(2, 20), version(1, 30)]);
    world.create().await.unwrap();
    for (wanted, expected) in [(&[][..], vec![(Some(1), 2)]), (&world.cids()[..1], vec![])] {
        let new = world.successor();
        assert_eq!(new.restore("latest", wanted).await.unwrap().failed_pins, 0);
        let names = PublishedName::from_pins(&new.pins.borrow());
        let found: Vec<_> = names
            .into_iter()
            .map(|name| (name.current.map(|one| one.version), name.versions.len()))
            .collect();
        assert_eq!(found, expected);
    }
}

#[tokio::test]
async fn private_content_needs_a_private_cluster_and_what_is_lacking_is_listed() {
    let set = |world: &World, private, tokens: &[&str]| {
        let mut state = world.state.borrow_mut();
        let settings = &mut state.settings;
        settings.private = private;
        settings.tokens = tokens.iter().map(|name| (*name).to_owned()).collect();
    };
    let (world, _) = archived().await;
    // A later run through a public peer has the same content.
    for private in [true, false] {
        set(&world, Some(private), &["ci", "web"]);
        world.create().await.unwrap();
    }
    let new = world.successor();
    for private in [Some(false), None] {
        set(&new, private, &[]);
        let refusal = new.restore_privately().await.unwrap_err().to_string();
        assert!(
            refusal.contains("--allow-public") && new.cids().is_empty(),
            "{refusal}"
        );
    }
    set(&new, Some(true), &["web"]);
    assert_eq!(
        new.restore_privately().await.unwrap().lacking,
        [("tokens", vec!["ci".to_owned()])].into()
    );
}

#[tokio::test]
async fn sharded_pin_fails_if_one_of_its_shards_has_no_pin() {
    let world = World::new();
    let files = [world.file(0), world.file(1)];
    let shards = files.map(|file| world.store(node(&[file])));
    let root = world.store(node(&files));
    let index = world.store(node(&shards));
    let pin = |cid, pin_type, reference| Pin {
        pin_type,
        reference,
        ..Pin::new(cid)
    };
    world.pins.replace(vec![
        pin(root, PinType::Meta, Some(index)),
        pin(index, PinType::ClusterDag, Some(root)),
    ]);
    for (shard, n_failed) in shards.into_iter().zip([1, 0]) {
        world
            .pins
            .borrow_mut()
            .push(pin(shard, PinType::Shard, None));
        world.create().await.unwrap();
        assert_eq!(
            world
                .successor()
                .restore("latest", &[])
                .await
                .unwrap()
                .failed_pins,
            n_failed
        );
    }
}
