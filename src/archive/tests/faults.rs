//! Tests the commands on a bucket with one fault at a time.

use tokio::time::Instant;

use super::bucket::READ_ERRORS;
use super::*;

/// Returns a cluster with eight pins, each of which is archived in a CAR file of its own.
async fn archived() -> (Bucket, World) {
    let bucket = Bucket::default();
    let world = World::on(&bucket);
    for n in 0..8 {
        world.set_pins(&[world.cids(), vec![world.file(n)]].concat());
        world.n_transferred().await;
    }
    (bucket, world)
}

fn make_unreadable(
    bucket: &Bucket,
    key: &str,
    range: std::ops::Range<usize>,
    error: (u16, &'static str),
) {
    bucket.state().objects.get_mut(key).unwrap().unreadable = Some((range, error));
}

#[tokio::test(start_paused = true)]
async fn unreadable_file_costs_only_its_pins_and_the_next_run_replaces_it() {
    for (dir, error) in ["cars", "index", "runs"]
        .into_iter()
        .flat_map(|dir| READ_ERRORS.map(|error| (dir, error)))
    {
        let (bucket, world) = archived().await;
        let key = bucket.keys(dir).pop().unwrap();
        let began = Instant::now();
        make_unreadable(&bucket, &key, 0..usize::MAX, error);
        let restored = world.successor().restore("latest", &[]).await.unwrap();
        let n_lost = u64::from(dir == "cars");
        assert_eq!(
            (restored.restored_pins, restored.failed_pins),
            (8 - n_lost, n_lost),
            "{dir} {error:?}"
        );
        assert!(
            error.1 != "SlowDownRead" || began.elapsed() < Duration::from_secs(10),
            "{:?}",
            began.elapsed()
        );
        assert_eq!(world.verify().await, (1, n_lost), "{dir} {error:?}");
        assert_eq!(world.n_transferred().await, 4 * n_lost as usize);
        assert_eq!(
            world.verify().await,
            (0, 0),
            "{dir} {error:?}: {}",
            world.reports.borrow()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn verify_fails_if_the_server_cannot_serve_the_ranges_of_a_restore() {
    for refusal in [
        (500, "InternalError"),
        (501, "NotImplemented"),
        (416, "InvalidRange"),
    ] {
        let (bucket, world) = archived().await;
        bucket.state().range_refusal = Some(refusal);

        let archive = world.archive();
        crate::verify(&world.context(&archive)).await.unwrap_err();
        assert_eq!(bucket.keys("damaged"), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn bad_sector_costs_only_its_blocks() {
    let (bucket, world) = archived().await;
    make_unreadable(&bucket, &bucket.keys("cars")[0], 1500..1501, READ_ERRORS[0]);
    let new = world.successor();
    assert_eq!(new.restore("latest", &[]).await.unwrap().failed_pins, 1);
    assert_eq!(new.blocks.borrow().len(), 31);
    assert_eq!(world.n_transferred().await, 1);
}

#[tokio::test(start_paused = true)]
async fn unreadable_pack_is_kept_while_the_cluster_cannot_replace_it() {
    let (bucket, world) = archived().await;
    let keys = ["cars", "index"].map(|dir| bucket.keys(dir).remove(0));
    for key in &keys {
        make_unreadable(&bucket, key, 0..usize::MAX, READ_ERRORS[0]);
    }
    world.blocks.borrow_mut().clear();
    world.verify().await;
    assert_eq!(world.create().await.unwrap().failed_pins, 1);
    assert_eq!(world.prune(false).await.unwrap().kept_runs.len(), 1);
    for object in bucket.state().objects.values_mut() {
        object.unreadable = None;
    }
    assert_eq!(
        world
            .successor()
            .restore("latest", &[])
            .await
            .unwrap()
            .restored_pins,
        8
    );
}

#[tokio::test(start_paused = true)]
async fn object_in_cold_storage_is_not_marked_as_damaged() {
    let (bucket, world) = archived().await;
    make_unreadable(
        &bucket,
        &bucket.keys("cars")[0],
        0..usize::MAX,
        (403, "InvalidObjectState"),
    );
    let error = crate::verify(&world.context(&world.archive()))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("InvalidObjectState") && bucket.keys("damaged").is_empty(),
        "{error}"
    );
    assert_eq!(world.n_transferred().await, 0);
}

#[tokio::test(start_paused = true)]
async fn outage_is_outlasted_for_fifteen_minutes_and_is_no_damage() {
    for (minutes, is_absent) in [(14, true), (14, false), (60, true), (60, false)] {
        let (bucket, world) = archived().await;
        bucket.state().latency = Duration::from_secs(1);
        let began = Instant::now();
        let n_before = bucket.state().n_requests;
        // It begins while the CAR files are read.
        let outage = async {
            while bucket.state().n_requests < n_before + 18 {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            let end = Instant::now() + Duration::from_secs(minutes * 60);
            let mut state = bucket.state();
            state.absent_until = is_absent.then_some(end);
            state.throttled_until = Some((end, 20));
        };
        let archive = world.archive();
        let context = world.context(&archive);
        match tokio::join!(crate::verify(&context), outage).0 {
            Ok(found) => assert_eq!((minutes, found.damaged_files, found.car_files), (14, 0, 8)),
            Err(error) => assert!(
                minutes == 60 && matches!(error, Error::Outage(_)),
                "{error}"
            ),
        }
        assert!(
            (14 * 60..17 * 60).contains(&began.elapsed().as_secs()),
            "{:?}",
            began.elapsed()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_request_is_sent_before_retry_after_has_passed() {
    let (bucket, world) = archived().await;
    let n_before = bucket.state().n_requests;
    bucket.state().throttled_until = Some((Instant::now() + Duration::from_secs(1), 100));
    let count = async {
        tokio::time::sleep(Duration::from_secs(99)).await;
        bucket.state().n_requests - n_before
    };
    assert_eq!(tokio::join!(world.n_transferred(), count), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn prune_needs_no_free_byte() {
    let (bucket, world) = archived().await;
    // One more run packs several pins together, so that some packs must be rewritten.
    let mixed: Vec<Cid> = (8..20).map(|n| world.file(n)).collect();
    for pins in [mixed.clone(), mixed.into_iter().step_by(2).collect()] {
        world.set_pins(&pins);
        world.n_transferred().await;
    }
    // The quota is exceeded by more than the manifests free.
    let n_bytes = bucket.state().n_bytes();
    let manifests: usize = [bucket.keys("runs"), bucket.keys("copies")]
        .concat()
        .iter()
        .map(|key| bucket.state().objects[key].bytes.len())
        .sum();
    bucket.state().quota = Some(n_bytes - manifests - 4000);
    assert!(matches!(world.create().await, Err(Error::Storage(_))));
    let pruned = world.prune(false).await.unwrap();
    assert!(
        pruned.deleted_files >= 8 && pruned.rewritten_files > 0,
        "{pruned:?}"
    );
    assert_eq!(
        (world.verify().await, world.n_transferred().await),
        ((0, 0), 0)
    );
    assert!(bucket.keys("locks").is_empty() && bucket.keys("deleting").is_empty());
}

#[tokio::test(start_paused = true)]
async fn run_on_full_storage_prunes_by_the_present_time_and_tries_again() {
    let (bucket, world) = archived().await;
    world.set_pins(&[world.file(8)]);
    world.n_transferred().await;
    world.set_pins(&[world.file(9)]);
    let n_bytes = bucket.state().n_bytes();
    let archive = world.archive();
    bucket.state().quota = Some(n_bytes + 1000);
    let create = async |span| {
        let options = CreateOptions {
            prune_if_full: Some(span),
            ..OPTIONS
        };
        create_from(&world.context(&archive), &world, options).await
    };
    assert!(
        create(Duration::from_secs(3600))
            .await
            .unwrap_err()
            .is_full_storage(archive.location())
    );
    assert_eq!(bucket.keys("runs").len(), 9);
    // No run is this much older than the newest, but all will be this old. Their IDs have the real
    // time.
    let first =
        crate::manifest::time_of(&crate::manifest::ids(&archive).await.unwrap()[0]).unwrap();
    let span = jiff::Timestamp::now().duration_since(first).unsigned_abs();
    std::thread::sleep(span + Duration::from_millis(20));
    assert!(create(span).await.unwrap().is_good());
    assert_eq!(
        (bucket.keys("runs").len(), world.verify().await),
        (2, (0, 0))
    );
}

#[tokio::test]
async fn lock_that_is_dated_in_the_future_blocks_only_with_a_heartbeat() {
    let world = World::new();
    world.set_pins(&[world.file(0)]);
    world.n_transferred().await;
    let lock = world.dir.path().join("locks/other.exclusive");
    fs::File::create(&lock)
        .unwrap()
        .set_modified(SystemTime::now() + Duration::from_secs(86400))
        .unwrap();
    let heartbeat = lock.with_extension("exclusive.alive");
    fs::write(&heartbeat, "").unwrap();
    let refusal = world.restore("latest", &[]).await.unwrap_err().to_string();
    assert!(refusal.contains("locks/other.exclusive"), "{refusal}");
    fs::remove_file(heartbeat).unwrap();
    assert_eq!(world.restore("latest", &[]).await.unwrap().present_pins, 1);
}

#[tokio::test(start_paused = true)]
async fn key_that_cannot_delete_keeps_adding_runs_to_a_locked_bucket() {
    let (bucket, world) = archived().await;
    bucket.state().is_append_only = true;
    bucket.state().is_locked = true;
    assert!(matches!(world.prune(false).await, Err(Error::Storage(_))));
    assert_eq!(world.n_transferred().await, 0);
    assert!(
        bucket
            .kill_after(Some(6), world.prune(false))
            .await
            .is_none()
    );
    assert_eq!(world.n_transferred().await, 0);

    bucket.state().is_append_only = false;
    assert_eq!(world.prune(false).await.unwrap().removed_runs.len(), 9);
    assert_eq!(bucket.keys("locks"), [""; 0]);
}

#[tokio::test]
async fn run_is_not_listed_if_a_pack_that_it_relies_on_vanishes() {
    let world = World::new();
    world.set_pins(&[world.file(0)]);
    world.n_transferred().await;
    world.set_pins(&[world.file(0), world.file(1)]);
    world.stall_after(0);
    let deleting = async {
        world.stalled.notified().await;
        fs::remove_file(&world.files("cars")[0]).unwrap();
        world.stall_after(1 << 20);
    };
    assert!(matches!(
        tokio::join!(world.create(), deleting).0,
        Err(Error::Invalid(_))
    ));
    assert_eq!(world.files("runs").len(), 1);
}
