//! Tests of what a collection removes and keeps.

use std::sync::atomic::Ordering::Relaxed;

use cluster_types::Block;

use super::*;
use crate::lease::stamp_before;
use crate::testing::{args, block, block_with_codec, node, open, repo};
use crate::tests::{allocated_bytes, corrupt, noise};
use crate::{Pin, PinKind};

fn removed(repo: &Repo) -> Vec<Cid> {
    let mut all = Vec::new();
    collect(repo, |cid| all.push(cid)).unwrap();
    all
}

fn recursive() -> Pin {
    Pin {
        kind: PinKind::Recursive,
        name: String::new(),
    }
}

#[test]
fn collection_removes_only_unpinned_blocks() {
    let (_dir, repo) = repo();
    let leaf = block(b"leaf");
    let lone = block(b"lone");
    let direct = block(b"direct");
    let root = node(&[leaf.cid]);
    repo.put(&[leaf.clone(), lone.clone(), direct.clone(), root.clone()])
        .unwrap();
    repo.pins().set(root.cid, recursive()).unwrap();
    repo.pins()
        .set(
            direct.cid,
            Pin {
                kind: PinKind::Direct,
                name: "x".into(),
            },
        )
        .unwrap();
    assert_eq!(removed(&repo), [lone.cid]);
    assert_eq!(repo.stat().n_objects, 3);
    repo.pins().remove(root.cid, true).unwrap();
    assert_eq!(removed(&repo).len(), 2);
    assert!(repo.get(&direct.cid).unwrap().is_some() && repo.get(&leaf.cid).unwrap().is_none());
}

#[test]
fn lease_protects_new_and_rewritten_blocks() {
    let (_dir, repo) = repo();
    let old = block(b"old");
    let new = block(b"new");
    repo.put(std::slice::from_ref(&old)).unwrap();
    let lease = repo.leases().acquire(None);
    repo.put(&[old.clone(), new.clone()]).unwrap();
    assert_eq!(removed(&repo), []);
    drop(lease);
    assert_eq!(removed(&repo).len(), 2);
}

#[test]
fn lease_protects_the_dag_of_its_root() {
    let (_dir, repo) = repo();
    let leaf = block(b"leaf");
    let root = node(&[leaf.cid]);
    repo.put(&[leaf.clone(), root.clone()]).unwrap();
    let lease = repo.leases().acquire(Some(root.cid));
    assert_eq!(removed(&repo), []);
    drop(lease);
    assert_eq!(removed(&repo).len(), 2);
}

#[test]
fn block_marked_during_a_collection_is_not_swept() {
    let (_dir, repo) = repo();
    let leaf = block(b"leaf");
    repo.put(std::slice::from_ref(&leaf)).unwrap();
    let collection = Collection::mark(&repo, None).unwrap();
    assert!(
        repo.leases().start_collection().is_none(),
        "only one collection may run at a time"
    );
    repo.leases().mark([&leaf.cid]);
    collection
        .sweep(FOREVER, &mut |cid| panic!("{cid} was removed"))
        .unwrap();
    assert!(repo.get(&leaf.cid).unwrap().is_some());
}

#[test]
fn mfs_blocks_survive_even_if_linked_during_a_collection() {
    let (_dir, repo) = repo();
    let leaf = block(b"leaf");
    let other = block(b"other");
    let lone = block(b"lone");
    let root = node(&[leaf.cid]);
    let copied = node(&[other.cid]);
    repo.put(&[
        leaf.clone(),
        other.clone(),
        lone.clone(),
        root.clone(),
        copied.clone(),
    ])
    .unwrap();
    repo.set_mfs_root(root.cid).unwrap();
    let collection = Collection::mark(&repo, None).unwrap();
    let mut swept = Vec::new();
    protect(&repo, copied.cid).unwrap();
    collection
        .sweep(FOREVER, &mut |cid| swept.push(cid))
        .unwrap();
    assert_eq!(swept, [lone.cid]);
}

#[test]
fn marking_is_complete_for_deep_wide_and_repetitive_dags() {
    for (n_levels, width, n_repeats) in [(400, 1, 2), (1, 2000, 10), (40, 3, 50)] {
        let (_dir, repo) = repo();
        let mut blocks: Vec<Block> = (0..width).map(|seed| noise(seed, 20)).collect();
        let mut level = Vec::from_iter(blocks.iter().map(|leaf| leaf.cid));
        for _ in 0..n_levels {
            blocks.push(node(&level.repeat(n_repeats)));
            level = vec![blocks[blocks.len() - 1].cid];
        }
        let garbage = block(b"garbage");
        repo.put(&blocks)
            .and_then(|()| repo.put(std::slice::from_ref(&garbage)))
            .unwrap();
        pin(&repo, &blocks);
        assert_eq!(removed(&repo), [garbage.cid]);
    }
}

/// Stores a DAG of `n` leaves of 20 KB, and returns its blocks with the root last.
fn file(repo: &Repo, seed: u64, n: u64) -> Vec<Block> {
    let mut blocks: Vec<Block> = (0..n).map(|i| noise(seed * 1000 + i, 20_000)).collect();
    blocks.push(node(&Vec::from_iter(blocks.iter().map(|leaf| leaf.cid))));
    repo.put(&blocks).unwrap();
    blocks
}

fn pin(repo: &Repo, file: &[Block]) {
    repo.pins()
        .set(file[file.len() - 1].cid, recursive())
        .unwrap();
}

fn n_stored(repo: &Repo, blocks: &[Block]) -> usize {
    blocks
        .iter()
        .filter(|block| repo.get(&block.cid).unwrap().is_some())
        .count()
}

#[test]
fn corrupt_root_keeps_its_leaves_but_not_newer_garbage() {
    let (dir, repo) = repo();
    let pinned = file(&repo, 1, 5);
    pin(&repo, &pinned);
    // A repaired leaf is a new record, but is as old as the pin.
    corrupt(dir.path(), &pinned[0]);
    assert_eq!(repo.get(&pinned[0].cid).unwrap(), None);
    repo.put(&pinned[..1]).unwrap();
    corrupt(dir.path(), &pinned[5]);
    for seed in 2..4 {
        let garbage = file(&repo, seed, 3);
        let refused = collect(&repo, |_| {}).unwrap_err().to_string();
        assert!(
            refused.contains(&format!("could not find {}", pinned[5].cid)),
            "{refused}"
        );
        assert_eq!(
            (n_stored(&repo, &pinned), n_stored(&repo, &garbage)),
            (5, 0)
        );
    }
    repo.put(&pinned).unwrap();
    assert_eq!((removed(&repo), n_stored(&repo, &pinned)), (vec![], 6));
}

#[test]
fn lost_node_returns_from_the_reserve_of_a_store_that_is_full_of_older_garbage() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open(&args(dir.path(), 200_000));
    let garbage = file(&repo, 1, 4);
    let pinned = file(&repo, 2, 4);
    pin(&repo, &pinned);
    corrupt(dir.path(), &pinned[4]);
    assert!(collect(&repo, |_| {}).is_err());
    repo.put(&[noise(3, repo.blocks().space() as usize)])
        .unwrap();
    assert!(repo.put(&pinned[4..]).is_err() && repo.put_from_reserve(&[noise(4, 13_000)]).is_err());
    repo.put_from_reserve(&pinned[4..]).unwrap();
    assert_eq!(
        (removed(&repo).len(), n_stored(&repo, &pinned)),
        (garbage.len() + 1, 5)
    );
}

#[test]
fn forgotten_leaves_leave_the_reserve_to_dag_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open(&args(dir.path(), 1000));
    let leaves =
        [1, 2].map(|n| block_with_codec(ipld::DAG_PB, &[&[0x0a, 100][..], &[n; 100]].concat()));
    let root = node(&[leaves[0].cid, leaves[1].cid]);
    repo.put(&[noise(1, 970)]).unwrap();
    repo.pins().set(root.cid, recursive()).unwrap();
    repo.put_from_reserve(std::slice::from_ref(&root)).unwrap();
    assert!(collect(&repo, |_| {}).is_err());
    repo.put_from_reserve(&leaves).unwrap();
    assert_eq!((n_stored(&repo, &leaves), removed(&repo).len()), (0, 1));
    repo.put_from_reserve(&leaves).unwrap();
    assert_eq!((n_stored(&repo, &leaves), repo.stat().n_objects), (2, 3));
}

#[test]
fn error_names_every_pin_that_lacks_a_dag_node() {
    let (_dir, repo) = repo();
    let files = [1, 2, 3].map(|seed| file(&repo, seed, 1));
    for file in &files {
        pin(&repo, file);
    }
    repo.remove(&[files[0][1].cid, files[1][1].cid, files[2][0].cid])
        .unwrap();
    let refused = collect(&repo, |_| {}).unwrap_err().to_string();
    assert_eq!(
        files.map(|file| refused.contains(&file[1].cid.to_string())),
        [true, true, false],
        "{refused}"
    );
}

#[test]
fn corrupt_mfs_directory_keeps_its_files() {
    let (dir, repo) = repo();
    let inner = file(&repo, 1, 3);
    let root = node(&[inner[3].cid, node(&[]).cid]);
    repo.put(std::slice::from_ref(&root)).unwrap();
    repo.set_mfs_root(root.cid).unwrap();
    assert_eq!(
        removed(&repo),
        [],
        "a block that was never fetched is no obstacle"
    );
    corrupt(dir.path(), &inner[3]);
    assert!(collect(&repo, |_| {}).is_err() && collect(&repo, |_| {}).is_err());
    assert_eq!(n_stored(&repo, &inner), 3);
}

#[test]
fn marking_reads_no_leaves_and_a_lost_leaf_is_no_obstacle() {
    let (dir, repo) = repo();
    let garbage = file(&repo, 1, 2);
    let leaves: Vec<Block> = (0..300_u32)
        .map(|n| {
            block_with_codec(
                ipld::DAG_PB,
                &[&[0x0a, 8][..], b"leaf", &n.to_be_bytes()].concat(),
            )
        })
        .collect();
    let root = node(&Vec::from_iter(leaves.iter().map(|leaf| leaf.cid)));
    repo.put(&leaves)
        .and_then(|()| repo.put(std::slice::from_ref(&root)))
        .unwrap();
    repo.pins().set(root.cid, recursive()).unwrap();
    corrupt(dir.path(), &leaves[0]);
    corrupt(dir.path(), &leaves[1]);
    assert_eq!(repo.get(&leaves[1].cid).unwrap(), None);
    Collection::mark(&repo, None).unwrap();
    assert_eq!(
        repo.blocks().health.n_corrupt_blocks.load(Relaxed),
        1,
        "the other leaf was not read"
    );
    assert_eq!(
        (removed(&repo).len(), n_stored(&repo, &leaves)),
        (garbage.len(), 298)
    );
}

#[test]
fn collection_returns_the_space_of_small_and_large_blocks() {
    for n_bytes in [1000, 60_000] {
        let (dir, repo) = repo();
        let all: Vec<Block> = (0..1_200_000 / n_bytes)
            .map(|seed| noise(seed as u64, n_bytes))
            .collect();
        all.chunks(100_000 / n_bytes)
            .for_each(|chunk| repo.put(chunk).unwrap());
        let kept: Vec<Block> = all.iter().step_by(4).cloned().collect();
        let root = node(&Vec::from_iter(kept.iter().map(|leaf| leaf.cid)));
        repo.put(std::slice::from_ref(&root))
            .and_then(|()| repo.pins().set(root.cid, recursive()))
            .unwrap();
        assert_eq!(
            (removed(&repo).len(), n_stored(&repo, &kept)),
            (all.len() - kept.len(), kept.len())
        );
        let allocated = allocated_bytes(&dir.path().join("blocks/packs"));
        assert!(
            allocated < 480_000,
            "{allocated} bytes hold 300,000 in blocks of {n_bytes}"
        );
    }
}

/// Opens a repository of 1 MB with automatic collection.
fn automatic(grace_seconds: i64) -> (tempfile::TempDir, Repo) {
    let dir = tempfile::tempdir().unwrap();
    let mut args = args(dir.path(), 1_000_000);
    args.blockstore.auto_gc = true;
    args.blockstore.gc_watermark = 50;
    args.blockstore.gc_grace = cluster_types::go::time::Duration(grace_seconds * 1_000_000_000);
    let repo = open(&args);
    (dir, repo)
}

#[test]
fn watermark_spares_recent_writes_and_recent_unpins() {
    let (_dir, repo) = automatic(5);
    let old = file(&repo, 1, 10);
    let unpinned = file(&repo, 2, 10);
    pin(&repo, &unpinned);
    std::thread::sleep(std::time::Duration::from_millis(5100));
    make_space(&repo, 0);
    assert_eq!(
        n_stored(&repo, &old),
        11,
        "nothing is collected below the watermark"
    );
    let recent = file(&repo, 3, 10);
    repo.pins().remove(unpinned[10].cid, true).unwrap();
    make_space(&repo, 0);
    assert_eq!(
        [&old, &unpinned, &recent].map(|blocks| n_stored(&repo, blocks)),
        [0, 11, 11]
    );
    assert_eq!(
        removed(&repo).len(),
        22,
        "a requested collection spares nothing"
    );
}

#[test]
fn write_that_does_not_fit_displaces_recent_garbage_but_nothing_in_use() {
    let (_dir, repo) = automatic(86_400);
    let pinned = file(&repo, 0, 20);
    pin(&repo, &pinned);
    for seed in 1..8 {
        let _lease = repo.leases().acquire(None);
        let added = file(&repo, seed, 20);
        pin(&repo, &added);
        repo.pins().remove(added[20].cid, true).unwrap();
    }
    let _lease = repo.leases().acquire(None);
    let upload = file(&repo, 8, 20);
    let too_much: Vec<Block> = (0..20).map(|seed| noise(seed + 9000, 20_000)).collect();
    assert!(
        repo.put(&too_much)
            .unwrap_err()
            .to_string()
            .starts_with("maximum storage limit exceeded")
    );
    assert_eq!(
        (n_stored(&repo, &pinned), n_stored(&repo, &upload)),
        (21, 21)
    );
}

#[test]
fn repository_counts_as_full_before_its_last_byte() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open(&args(dir.path(), 1_000_000));
    repo.put(&[noise(1, 900_000)]).unwrap();
    assert_eq!(reported_limit(&repo), 1_000_000);
    repo.put(&[noise(2, 60_000)]).unwrap();
    assert_eq!(reported_limit(&repo), 960_000);
    assert!(
        repo.put(&[noise(3, 60_000)]).is_err(),
        "nothing is collected unless that is configured"
    );
}

/// Puts files into the trash, each with its age in seconds and whether a guest has removed it.
fn fill_trash(repo: &Repo, files: &[(&[Block], u64, bool)]) {
    let removals: Vec<Removal> = files
        .iter()
        .map(|(file, age, is_of_guest)| Removal {
            root: file[file.len() - 1].cid,
            stamp: stamp_before(Duration::from_secs(*age)),
            is_of_guest: *is_of_guest,
        })
        .collect();
    let list = move |_: &dyn Fn(&Cid) -> bool| Ok(removals.clone());
    repo.collector().set_trash(Box::new(list));
}

#[test]
fn garbage_goes_before_guests_and_guests_before_the_oldest_other_removal() {
    let (_dir, repo) = automatic(0);
    let [newest, oldest, guests, garbage] = [1, 2, 3, 4].map(|seed| file(&repo, seed, 6));
    fill_trash(
        &repo,
        &[
            (&newest, 20, false),
            (&oldest, 30, false),
            (&guests, 10, true),
        ],
    );

    // Each further pin exceeds the watermark by less than one of the files.
    let order = [&garbage, &guests, &oldest, &newest];
    for n_gone in 1..=order.len() {
        pin(&repo, &file(&repo, 10 + n_gone as u64, 6));
        *repo.collector().running.lock() = None;
        make_space(&repo, 0);

        let stored = order.map(|blocks| n_stored(&repo, blocks));
        let expected = std::array::from_fn(|at| if at < n_gone { 0 } else { 7 });
        assert_eq!(stored, expected);
    }
}

#[test]
fn recent_removals_go_last_and_a_guest_goes_first_among_them() {
    let (_dir, repo) = automatic(3600);
    let [operators, guests] = [1, 2].map(|seed| file(&repo, seed, 15));
    for removed in [&operators, &guests] {
        pin(&repo, removed);
        repo.pins().remove(removed[15].cid, true).unwrap();
    }
    fill_trash(&repo, &[(&operators, 0, false), (&guests, 0, true)]);

    make_space(&repo, 0);
    assert_eq!(repo.stat().n_objects, 32, "the watermark spares both");

    let _lease = repo.leases().acquire(None);
    pin(&repo, &file(&repo, 3, 25));
    collect_now(&repo);
    assert_eq!(n_stored(&repo, &guests), 0);
    assert_eq!(n_stored(&repo, &operators), 16);
    assert!(repo.stat().n_bytes < 1_000_000);
}

/// Runs the background check of the space, without the pause after the last collection.
fn collect_now(repo: &Repo) {
    *repo.collector().running.lock() = None;
    make_space(repo, 0);
}

#[test]
fn ended_uploads_without_a_pin_go_before_old_and_recent_trash() {
    let (_dir, repo) = automatic(3600);
    let [old, recent] = [1, 2].map(|seed| file(&repo, seed, 5));
    fill_trash(&repo, &[(&old, 7200, false), (&recent, 0, false)]);

    for seed in 3..12 {
        let lease = repo.leases().acquire(None);
        let upload = file(&repo, seed, 15);
        // Half of them have had a temporary pin.
        if seed % 2 == 0 {
            pin(&repo, &upload);
            repo.pins().remove(upload[15].cid, true).unwrap();
        }
        drop(lease);

        collect_now(&repo);
        assert_eq!([&old, &recent].map(|it| n_stored(&repo, it)), [6, 6]);
    }
}

#[test]
fn upload_that_cannot_fit_leaves_the_trash() {
    for (grace_seconds, has_temp_pins) in [(0, false), (0, true), (3600, false), (3600, true)] {
        let (_dir, repo) = automatic(grace_seconds);
        let trashed = file(&repo, 1, 15);
        fill_trash(&repo, &[(&trashed, 0, false)]);
        repo.collector().set_provisional(Box::new(|_| true));

        let lease = (!has_temp_pins).then(|| repo.leases().acquire(None));
        let mut temp_pins = Vec::new();
        for seed in 2000.. {
            let _lease = repo.leases().acquire(None);
            let segment = [noise(seed, 90_000)];
            if repo.put(&segment).is_err() {
                break;
            }
            if has_temp_pins {
                pin(&repo, &segment);
                temp_pins.push(segment[0].cid);
            }
            collect_now(&repo);
        }
        assert_eq!(repo.stat().n_objects, 16 + 11, "it got the whole limit");

        drop(lease);
        for root in temp_pins {
            repo.pins().remove(root, true).unwrap();
        }
        collect_now(&repo);
        assert_eq!(n_stored(&repo, &trashed), 16);
        assert!(repo.stat().n_bytes < 1_000_000);
    }
}

#[test]
fn older_removal_leaves_the_blocks_that_it_shares_with_a_newer_one() {
    let (_dir, repo) = automatic(0);
    let shared = file(&repo, 1, 10);
    let version = |seed| {
        let mut blocks = file(&repo, seed, 10);
        let root = node(&[shared[10].cid, blocks[10].cid]);
        repo.put(std::slice::from_ref(&root)).unwrap();
        blocks.push(root);
        blocks
    };
    let [older, newer] = [2, 3].map(version);
    fill_trash(&repo, &[(&older, 20, false), (&newer, 10, false)]);

    make_space(&repo, 0);
    let stored = [&older, &newer, &shared].map(|blocks| n_stored(&repo, blocks));
    assert_eq!(stored, [0, 12, 11]);
}

#[test]
fn trash_counts_as_free_space_until_it_is_collected() {
    let (_dir, repo) = automatic(3600);
    let [kept, trashed] = [1, 2].map(|seed| file(&repo, seed, 24));
    pin(&repo, &kept);
    assert_eq!(reported_limit(&repo), repo.stat().n_bytes, "it is full");

    fill_trash(&repo, &[(&trashed, 0, false)]);
    survey_if_due(&repo).unwrap();
    let n_bytes: usize = trashed.iter().map(|block| block.data.len()).sum();
    assert_eq!(reclaimable_bytes(&repo), n_bytes as u64);
    assert_eq!(reported_limit(&repo), 1_000_000);

    assert_eq!(removed(&repo).len(), 25);
    assert_eq!(reclaimable_bytes(&repo), 0);
}
