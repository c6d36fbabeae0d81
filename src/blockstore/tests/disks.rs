//! Tests of a repository with several directories.

use std::fs;

use super::*;

/// Returns the arguments of a repository with 100 KB in its own directory and 200 KB in `other`.
fn two_disks(dir: &Path) -> RepoArgs {
    let mut args = args(dir, 100_000);
    args.blockstore.directories = vec![BlockDirectory {
        path: "other".into(),
        max_bytes: 200_000,
    }];
    args
}

fn fill(repo: &Repo, n: u64) -> Vec<Block> {
    let blocks: Vec<Block> = (0..n).map(|seed| noise(seed, 10_000)).collect();
    blocks.chunks(1).for_each(|block| repo.put(block).unwrap());
    blocks
}

fn n_readable(repo: &Repo, blocks: &[Block]) -> usize {
    blocks
        .iter()
        .filter(|block| repo.get(&block.cid).unwrap().is_some())
        .count()
}

#[test]
fn lost_disk_costs_only_its_blocks_and_they_return_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let args = two_disks(dir.path());
    let other = dir.path().join("other");
    let away = dir.path().join("away");
    let repo = open(&args);
    let blocks = fill(&repo, 30);
    assert!(
        repo.put(&[noise(99, 10)]).is_err(),
        "each directory is at its limit"
    );
    repo.pins()
        .set(blocks[0].cid, pin(PinKind::Recursive, ""))
        .unwrap();

    fs::rename(&other, &away)
        .and_then(|()| fs::create_dir(&other))
        .unwrap();
    assert_eq!(
        (n_readable(&repo, &blocks), repo.stat().n_objects),
        (10, 10)
    );
    drop(repo);
    let repo = open_paused(&args);
    assert!(
        repo.blocks().faults()[0].text.contains("is offline")
            && repo.blocks().health.needs_pin_check()
    );
    assert!(
        repo.put(&[noise(99, 10)]).is_err() && files_in(&other).is_empty(),
        "an empty mount point gets nothing"
    );
    assert_eq!(repo.pins().all().count(), 1);

    fs::rename(&away, &other).unwrap();
    maintain_once(&repo);
    assert_eq!(
        (n_readable(&repo, &blocks), repo.blocks().faults()),
        (30, vec![])
    );
    assert_counted(&repo);
}

#[test]
fn directory_with_the_limit_zero_is_emptied() {
    let dir = tempfile::tempdir().unwrap();
    let mut args = two_disks(dir.path());
    let blocks = fill(&open(&args), 8);
    args.blockstore.directories[0].max_bytes = 0;
    blocks::compaction::compact(open(&args).blocks(), None).unwrap();
    args.blockstore.directories.clear();
    assert_eq!(n_readable(&open(&args), &blocks), 8);
}

#[test]
fn directory_of_another_node_and_a_directory_named_twice_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let second = tempfile::tempdir().unwrap();
    let mut args = two_disks(dir.path());
    drop(open(&args));
    let stranger = RepoArgs {
        dir: second.path().to_owned(),
        owner: "stranger".into(),
        ..args.clone()
    };
    assert!(
        Repo::open(&stranger)
            .err()
            .unwrap()
            .to_string()
            .contains("holds the blocks of the IPFS node test")
    );
    args.blockstore.directories.push(BlockDirectory {
        path: "blocks/../other".into(),
        max_bytes: 1,
    });
    assert!(
        Repo::open(&args)
            .err()
            .unwrap()
            .to_string()
            .contains("already in use")
    );
}

#[test]
fn disk_of_another_node_that_is_mounted_later_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let second = tempfile::tempdir().unwrap();
    let ours = dir.path().join("other");
    let theirs = second.path().join("other");
    let stranger = RepoArgs {
        owner: "stranger".into(),
        ..two_disks(second.path())
    };
    fill(&open(&stranger), 8);
    let n_files = files_in(&theirs.join("packs")).len();
    let repo = open_paused(&two_disks(dir.path()));

    fs::remove_dir_all(&ours)
        .and_then(|()| fs::rename(&theirs, &ours))
        .unwrap();
    // The write comes before the next listing, and may be refused.
    let _ = repo.put(&[noise(99, 10)]);
    maintain_once(&repo);
    assert!(
        repo.blocks().faults()[0]
            .text
            .contains("holds the blocks of the IPFS node stranger")
    );
    assert!(repo.get(&noise(0, 10_000).cid).unwrap().is_none());
    assert_eq!(files_in(&ours.join("packs")).len(), n_files);
}

#[test]
fn replaced_disk_is_marked_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open_paused(&two_disks(dir.path()));
    let mark = dir.path().join("other/packs/owner-test");
    fs::remove_file(&mark).unwrap();
    maintain_once(&repo);
    assert!(mark.exists());
}

#[test]
fn loss_of_the_first_disk_suspends_the_collection_of_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let args = two_disks(dir.path());
    fill(&open(&args), 8);
    fs::remove_dir_all(dir.path().join("blocks")).unwrap();
    let repo = open(&args);
    assert!(repo.has_lost_pins() && repo.stat().n_objects == 8);
}

#[test]
fn disk_that_is_lost_in_a_crash_right_after_its_first_write_is_missed() {
    let dir = tempfile::tempdir().unwrap();
    let args = two_disks(dir.path());
    // A paused repository makes no checkpoint when it is closed.
    let blocks = fill(&open_paused(&args), 1);
    for pack in files_in(&dir.path().join("other/packs")) {
        fs::remove_file(pack).unwrap();
    }

    let repo = open_paused(&args);

    assert_eq!(n_readable(&repo, &blocks), 0);
    assert!(repo.blocks().health.needs_pin_check());
}
