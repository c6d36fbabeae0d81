//! Tests of the conversion of the LMDB repository of earlier releases.

use std::os::unix::fs::FileExt as _;

use cluster_types::testing::chance::{Chance, histories};
use store::{Db, Table};

use super::blocks::conversion::convert;
use super::power_cut::Disk;
use super::*;

/// Writes a repository as earlier releases did. Every second block is pinned.
fn write_legacy(dir: &Path, n_blocks: u64) -> Vec<Block> {
    let blocks: Vec<Block> = (0..n_blocks)
        .map(|seed| noise(seed, [100, 1500, 60_000][seed as usize % 3]))
        .collect();
    let db = Db::open_direct(&dir.join("blocks"), 1 << 30).unwrap();
    store::kv::write(&db, |rows| {
        blocks
            .iter()
            .try_for_each(|block| rows.put(Table::Blocks, &key(&block.cid), &block.data))?;
        blocks
            .iter()
            .step_by(2)
            .try_for_each(|block| rows.put(Table::Pins, &block.cid.to_bytes(), b"\x01name"))?;
        rows.put(Table::Meta, &[NAMES, b"name"].concat(), b"record")?;
        rows.put(Table::Meta, MFS_ROOT, &blocks[0].cid.to_bytes())
    })
    .unwrap();
    assert!(db.close(Duration::from_secs(60)));
    blocks
}

fn assert_whole(repo: &Repo, blocks: &[Block]) {
    assert!(
        blocks
            .iter()
            .all(|block| repo.get(&block.cid).unwrap().as_ref() == Some(&block.data))
    );
    assert_eq!(
        repo.pins().get(&blocks[2].cid).unwrap(),
        Some(pin(PinKind::Recursive, "name"))
    );
    assert_eq!(
        (repo.pins().all().count(), repo.has_lost_pins()),
        (blocks.len() / 2, false)
    );
    assert_eq!(repo.mfs_root().unwrap(), Some(blocks[0].cid));
    assert_eq!(repo.name_record(b"name").unwrap().unwrap(), b"record");
}

#[test]
fn blocks_are_readable_before_they_are_indexed_and_a_collection_needs_no_conversion() {
    let dir = tempfile::tempdir().unwrap();
    let blocks = write_legacy(dir.path(), 120);
    let repo = Repo {
        inner: Arc::new(Inner::open(&args(dir.path(), 1 << 30), false).unwrap()),
    };
    assert_whole(&repo, &blocks);
    maintain_once(&repo);
    assert_eq!(repo.blocks().unconverted_bytes(), repo.stat().n_bytes);
    gc::collect(&repo, |_| {}).unwrap();
    convert(repo.blocks()).unwrap();
    assert_eq!(
        (repo.stat().n_objects, repo.blocks().unconverted_bytes()),
        (60, 0)
    );
    assert!(
        Db::open_direct(&dir.path().join("blocks"), 1 << 30).is_err(),
        "an earlier release does not start"
    );
}

#[test]
fn conversion_survives_power_cuts_and_the_loss_of_the_index() {
    histories("CONVERSION", 3, |seed| {
        let dir = tempfile::tempdir().unwrap();
        let blocks = write_legacy(dir.path(), 90);
        Disk::follow(dir.path(), seed);
        convert(open_paused(&args(dir.path(), 1 << 30)).blocks()).unwrap();
        let mut chance = Chance::new(seed);
        let n_cuts = Disk::check_images(|image| {
            if chance.one_in(3) {
                let _ = std::fs::remove_dir_all(image.join("blocks/index"));
            }
            let repo = open_paused(&args(image, 1 << 30));
            assert_whole(&repo, &blocks);
            convert(repo.blocks()).unwrap();
            assert_whole(&repo, &blocks);
            assert_eq!(
                (repo.stat().n_objects, image.join("blocks/legacy").exists()),
                (90, false)
            );
        });
        assert!(n_cuts > 0);
    });
}

#[test]
fn damaged_page_of_an_earlier_release_costs_only_its_rows() {
    histories("LEGACY_DAMAGE", 30, |seed| {
        let dir = tempfile::tempdir().unwrap();
        let mut chance = Chance::new(seed);
        let blocks = write_legacy(dir.path(), 90);
        let path = dir.path().join("blocks/data.mdb");
        // A page that has the key of a block is a page of a tree.
        let wanted = key(&blocks[chance.below(90)].cid);
        let found = Vec::from_iter(memchr::memmem::find_iter(
            &std::fs::read(&path).unwrap(),
            &wanted,
        ));
        let page = found[chance.below(found.len())] / 4096 * 4096;
        let file = std::fs::File::options().write(true).open(&path).unwrap();
        for _ in 0..1 + chance.below(200) {
            file.write_all_at(
                &[chance.below(256) as u8],
                (page + chance.below(4096)) as u64,
            )
            .unwrap();
        }
        let repo = open(&args(dir.path(), 1 << 30));
        convert(repo.blocks()).unwrap();
        assert!(blocks.iter().all(|block| {
            repo.get(&block.cid)
                .unwrap()
                .is_none_or(|data| data == block.data)
        }));
        assert!(
            !dir.path().join("blocks/legacy").exists() && repo.blocks().health.needs_pin_check()
        );
        assert_counted(&repo);
    });
}
