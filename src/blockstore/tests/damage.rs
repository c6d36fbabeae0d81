//! Damages the files of a repository, while it is closed and while it is open.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use cluster_types::testing::chance::{Chance, histories};

use super::*;
use crate::testing::node;

/// Stores and pins DAGs in several packs and runs, and returns their blocks.
fn fill(repo: &Repo, chance: &mut Chance) -> Vec<Block> {
    let mut all = Vec::new();
    for dag in 0..12 {
        let n_bytes = [200, 2000, 20_000][chance.below(3)];
        let mut blocks: Vec<Block> = (0..12).map(|i| noise(dag * 100 + i, n_bytes)).collect();
        let root = node(&Vec::from_iter(blocks.iter().map(|leaf| leaf.cid)));
        blocks.push(root.clone());
        repo.put(&blocks).unwrap();
        repo.pins()
            .set(root.cid, pin(PinKind::Recursive, "name"))
            .unwrap();
        repo.set_mfs_root(root.cid).unwrap();
        all.extend(blocks);
    }
    all
}

/// Changes, zeroes, truncates or deletes a random part of a file.
fn damage(path: &Path, chance: &mut Chance) {
    let Ok(file) = File::options().write(true).open(path) else {
        return;
    };
    let len = file.metadata().unwrap().len() as usize;
    let at = chance.below(len.max(1));
    let n_bytes = (1 + chance.below(if at.is_multiple_of(2) { 4 } else { 9000 })).min(len - at);
    match chance.below(6) {
        0 | 1 => file
            .write_all_at(
                &Vec::from_iter((0..n_bytes).map(|_| chance.below(256) as u8)),
                at as u64,
            )
            .unwrap(),
        2 | 3 => file.write_all_at(&vec![0; n_bytes], at as u64).unwrap(),
        4 => file.set_len(at as u64).unwrap(),
        _ => drop(fs::remove_file(path)),
    }
}

#[test]
fn damage_to_any_file_yields_no_wrong_bytes_and_is_repaired_by_writing_again() {
    histories("STORE_DAMAGE", 40, |seed| {
        let dir = tempfile::tempdir().unwrap();
        let mut chance = Chance::new(seed);
        let args = args(dir.path(), 1 << 30);
        let mut repo = Some(open(&args));
        let all = fill(repo.as_ref().unwrap(), &mut chance);
        for _ in 0..3 {
            if chance.one_in(2) {
                repo = None;
            }
            // One copy of the catalog is spared here. The loss of both has a test of its own.
            let spared = dir
                .path()
                .join(["blocks/catalog.a", "blocks/catalog.b"][chance.below(2)]);
            let rate = 1 + chance.below(4);
            for path in files_in(dir.path()).into_iter().filter(|path| {
                !path.starts_with(&spared) && path.extension() != Some("new".as_ref())
            }) {
                if chance.one_in(rate) {
                    damage(&path, &mut chance);
                }
            }
            let repo = repo.get_or_insert_with(|| open(&args));
            // A collection may fail, but must not remove a pinned block that is intact.
            let _ = gc::collect(repo, |cid| {
                assert!(all.iter().all(|block| block.cid.hash() != cid.hash()));
            });
            // Damage to the index interrupts the scrub.
            assert!((0..3).any(|_| scrub(repo).is_ok()));
            for block in &all {
                match repo.get(&block.cid).unwrap() {
                    Some(data) => assert_eq!(data, block.data),
                    None => {
                        assert!(
                            repo.blocks().health.needs_pin_check(),
                            "a loss starts the repair"
                        );
                        repo.put(std::slice::from_ref(block)).unwrap();
                    }
                }
            }
            assert!(
                all.iter()
                    .all(|block| repo.get(&block.cid).unwrap().as_ref() == Some(&block.data))
            );
            assert_eq!(
                (repo.pins().all().count(), repo.has_lost_pins()),
                (12, false)
            );
            assert_eq!(repo.mfs_root().unwrap(), all.last().map(|root| root.cid));
            repo.inner.catalog.maintain().unwrap();
            assert!((0..3).any(|_| blocks::compaction::compact(repo.blocks(), None).is_ok()));
            assert_counted(repo);
        }
    });
}

#[test]
fn corrupt_block_is_missing_and_counted_until_it_is_put_again() {
    let (dir, repo) = repo();
    let blocks = [noise(1, 5000), noise(2, 5000)];
    repo.put(&blocks).unwrap();
    for block in &blocks {
        corrupt(dir.path(), block);
    }
    assert_eq!(
        (
            repo.get(&blocks[0].cid).unwrap(),
            repo.size(&blocks[0].cid).unwrap()
        ),
        (None, None)
    );
    // The second block is repaired although nothing has read it.
    repo.put(&blocks).unwrap();
    assert_eq!(
        (
            repo.blocks().health.n_corrupt_blocks.load(Relaxed),
            repo.stat().n_objects
        ),
        (2, 2)
    );
    assert!(
        blocks
            .iter()
            .all(|block| repo.get(&block.cid).unwrap().as_ref() == Some(&block.data))
    );
}

#[test]
fn read_verifies_the_checksum_and_the_scrub_verifies_the_hash() {
    let (_dir, repo) = repo();
    // Only the hash can tell that this block was wrong before it was written.
    let wrong = Block {
        data: noise(2, 5000).data,
        ..noise(1, 5000)
    };
    repo.put(std::slice::from_ref(&wrong)).unwrap();
    assert_eq!(repo.get(&wrong.cid).unwrap(), Some(wrong.data));
    scrub(&repo).unwrap();
    assert_eq!(repo.get(&wrong.cid).unwrap(), None);
}

#[test]
fn damaged_pack_costs_only_the_block_that_was_hit_even_without_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let args = args(dir.path(), 1 << 30);
    let all = fill(&open(&args), &mut Chance::new(1));
    let pack = files_in(&dir.path().join("blocks/packs")).remove(0);
    File::options()
        .write(true)
        .open(pack)
        .unwrap()
        .write_all_at(&[0; 100], 0)
        .unwrap();
    assert_eq!(
        Repo::rebuild_index(&args).unwrap().n_objects,
        all.len() as u64 - 1
    );
    let repo = open(&args);
    assert!(
        all[1..]
            .iter()
            .all(|block| repo.get(&block.cid).unwrap().is_some())
    );
    assert_eq!(
        (repo.pins().all().count(), repo.mfs_root().unwrap()),
        (12, all.last().map(|root| root.cid))
    );
    assert!(
        repo.blocks().health.needs_pin_check(),
        "the loss is remembered across the restart"
    );
}

#[test]
fn damaged_index_page_is_rebuilt_while_the_repository_is_open() {
    let dir = tempfile::tempdir().unwrap();
    let args = args(dir.path(), 1 << 30);
    let all = fill(&open(&args), &mut Chance::new(2));
    for run in files_in(&dir.path().join("blocks/index"))
        .iter()
        .filter(|path| path.extension().is_some())
    {
        File::options()
            .write(true)
            .open(run)
            .unwrap()
            .write_all_at(&[7; 50], 10)
            .unwrap();
    }
    let repo = open(&args);
    assert!(
        all.iter()
            .all(|block| repo.get(&block.cid).unwrap().as_ref() == Some(&block.data))
    );
    assert_eq!(repo.blocks().health.n_index_rebuilds.load(Relaxed), 1);
}

#[test]
fn scrub_finds_a_changed_bit_and_moves_a_block_with_a_damaged_header() {
    let (dir, repo) = repo();
    let blocks = [noise(1, 5000), noise(2, 5000), noise(3, 5000)];
    repo.put(&blocks).unwrap();
    corrupt(dir.path(), &blocks[2]);
    let pack = files_in(&dir.path().join("blocks/packs")).remove(0);
    File::options()
        .write(true)
        .open(&pack)
        .unwrap()
        .write_all_at(&[0; 8], 0)
        .unwrap();
    scrub(&repo).unwrap();
    assert_eq!(repo.size(&blocks[2].cid).unwrap(), None);
    blocks::compaction::compact(repo.blocks(), None).unwrap();
    assert!(
        !pack.exists()
            && blocks[..2]
                .iter()
                .all(|block| repo.get(&block.cid).unwrap().is_some())
    );
}

#[test]
fn catalog_takes_each_record_from_the_intact_copy_and_reports_a_loss_from_both() {
    let dir = tempfile::tempdir().unwrap();
    let mut args = args(dir.path(), 4 << 10);
    args.blockstore.auto_gc = true;
    let repo = open_paused(&args);
    let blocks = Vec::from_iter((0..4).map(|seed| noise(seed, 1000)));
    repo.put(&blocks).unwrap();
    for block in &blocks {
        repo.pins()
            .set(block.cid, pin(PinKind::Recursive, ""))
            .unwrap();
    }
    drop(repo);
    let hit = |copy: &str, block: &Block| {
        let path = dir.path().join("blocks").join(copy);
        let at = memchr::memmem::find(&fs::read(&path).unwrap(), &block.cid.to_bytes()).unwrap();
        File::options()
            .write(true)
            .open(path)
            .unwrap()
            .write_all_at(&[0; 9], at as u64)
            .unwrap();
    };
    hit("catalog.a", &blocks[0]);
    hit("catalog.b", &blocks[1]);
    let repo = open(&args);
    assert_eq!(
        (repo.pins().all().count(), repo.has_lost_pins()),
        (4, false)
    );
    let first = repo.pins().after(None).unwrap()[0].0;
    drop(repo);
    let lost = blocks.iter().find(|block| block.cid == first).unwrap();
    for copy in ["catalog.a", "catalog.b"] {
        hit(copy, lost);
    }
    drop(open(&args));
    let repo = open(&args);
    assert_eq!((repo.pins().all().count(), repo.has_lost_pins()), (3, true));
    assert!(
        repo.put(&[noise(9, 1000)]).is_err(),
        "the content of the lost pin is not collected automatically"
    );
    gc::collect(&repo, |_| {}).unwrap();
    assert!(!repo.has_lost_pins() && repo.get(&lost.cid).unwrap().is_none());
}

#[test]
fn pins_are_checked_after_the_loss_of_the_packs_together_with_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let args = args(dir.path(), 1 << 30);
    fill(&open(&args), &mut Chance::new(3));
    for lost in ["blocks/packs", "blocks/index"] {
        fs::remove_dir_all(dir.path().join(lost)).unwrap();
    }
    let repo = open(&args);
    assert!(repo.blocks().health.needs_pin_check() && !repo.is_new());
    assert_eq!(repo.pins().all().count(), 12);
}
