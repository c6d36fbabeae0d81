//! Tests the trash of a folder, and deletion for good.

use std::sync::atomic::Ordering;

use super::world::Side;
use super::*;
use crate::journal::DAY;
use crate::{Step, Target};

async fn removed(side: &Side) -> Vec<String> {
    let removals = side.job().removals().await.unwrap();
    let paths = removals.iter().map(|removal| removal.path.join(&b'/'));
    paths.map(|path| String::from_utf8(path).unwrap()).collect()
}

#[tokio::test]
async fn removed_paths_are_listed_for_30_days_but_not_moved_or_replaced_ones() {
    let side = Side::new();
    let paths = ["a", "b", "c", "d", "old/e", "old/f", "kept/g", "kept/h"];
    let files = paths.iter().enumerate().map(|(n, path)| put(n, path));
    side.change(files.collect()).await.unwrap();

    for change in [
        remove("kept/g"),
        rename("a", "new/a"),
        put(20, "b"),
        remove("c"),
        put(21, "c"),
        remove("old"),
        put(22, "brief"),
        remove("brief"),
    ] {
        side.change(vec![change]).await.unwrap();
        side.settle().await;
    }
    let expected = ["brief", "old", "c", "kept/g"];
    assert_eq!(removed(&side).await, expected);

    // These versions push the earlier ones into the journal.
    for n in 100..130 {
        side.change(vec![put(n, "log")]).await.unwrap();
        side.settle().await;
    }
    side.wait(DAY);
    side.settle().await;
    assert!(!side.folder().journal.is_empty());
    assert_eq!(removed(&side).await, expected);

    side.wait(32 * DAY);
    side.settle().await;
    side.collect();
    assert_eq!(removed(&side).await, Vec::<String>::new());
}

#[tokio::test]
async fn restored_file_gets_a_free_name() {
    let side = Side::new();
    side.change(vec![put(1, "d/a.txt")]).await.unwrap();
    let removal = side.change(vec![remove("d/a.txt")]).await.unwrap();
    side.change(vec![put(2, "d/a.txt")]).await.unwrap();

    let key = removal.events[0].key.clone();
    side.step(Step::Restore { key: key.clone() }).await.unwrap();

    assert_eq!(side.files().await["d/a (restored).txt"], file(1).cid);
    assert!(side.step(Step::Restore { key }).await.is_err());
}

#[tokio::test]
async fn no_merge_brings_back_what_was_deleted_during_a_split() {
    let side = Side::new();
    side.change(vec![put(1, "d/secret"), put(2, "kept")])
        .await
        .unwrap();
    side.activate();
    let other = side.split(2);
    other.change(vec![put(3, "d/new")]).await.unwrap();

    let removal = side.change(vec![remove("d")]).await.unwrap();
    side.purge(Target::removal(&removal.events[0].key), true)
        .await
        .unwrap();
    side.learn_from(&other);
    side.peers.lock().extend(other.peers.into_inner());
    side.settle().await;

    assert_eq!(
        Vec::from_iter(side.files().await.into_keys()),
        ["d/new", "kept"]
    );
    assert!(!side.kept_files().contains(&file(1).cid));
}

#[tokio::test]
async fn interrupted_deletion_can_be_repeated() {
    for n_writes in 0.. {
        let side = Side::new();
        let mut changes = vec![put(1, "a"), put(2, "a"), rename("a", "b")];
        changes.extend((10..22).map(|n| put(n, "log")));
        changes.extend([put(3, "b"), remove("b")]);
        for change in changes {
            side.change(vec![change]).await.unwrap();
            side.wait(DAY / 100);
            side.settle().await;
        }

        let target = side.job().removals().await.unwrap()[0].target();
        side.n_writes_left.store(n_writes, Ordering::Relaxed);
        let is_done = side.purge(target.clone(), false).await.is_ok();
        side.n_writes_left.store(u64::MAX, Ordering::Relaxed);
        side.purge(target, false).await.unwrap();
        side.settle().await;

        let kept = side.kept_files();
        assert!(
            (1..=3).all(|n| !kept.contains(&file(n).cid)),
            "{n_writes} writes"
        );
        if is_done {
            return;
        }
    }
}

#[tokio::test]
async fn old_path_of_a_restored_file_does_not_reach_it() {
    let side = Side::new();
    side.change(vec![put(1, "a")]).await.unwrap();
    let removal = side.change(vec![remove("a")]).await.unwrap();
    let key = removal.events[0].key.clone();
    side.step(Step::Restore { key }).await.unwrap();
    side.change(vec![rename("a", "b")]).await.unwrap();

    let refusal = side.job().ended_at(&path("a")).await.unwrap_err();

    assert!(refusal.to_string().contains("has been moved"), "{refusal}");
}
