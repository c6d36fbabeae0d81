//! Cuts the power at random syncs. What was not synced by then is partly lost, zeroed or garbled.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use cluster_types::testing::chance::{Chance, histories};

use super::*;
use crate::testing::node;

thread_local! {
    static DISK: RefCell<Option<Disk>> = const { RefCell::new(None) };
}

/// Follows what is durable in a directory, and makes images of what a power cut could leave.
pub(super) struct Disk {
    dir: PathBuf,
    chance: Chance,
    /// The synced length of each file. The handle keeps its inode number from being used again.
    synced: HashMap<u64, (File, u64)>,
    /// The files of each directory at its last sync.
    names: BTreeMap<PathBuf, File>,
    images: Vec<tempfile::TempDir>,
}

/// Called before a file or directory is synced.
pub(crate) fn on_sync(file: &File) {
    DISK.with_borrow_mut(|disk| {
        let Some(disk) = disk else { return };
        if disk.chance.one_in(12) {
            disk.cut_power();
        }
        disk.record_sync(file);
    });
}

impl Disk {
    /// Starts to follow a directory whose files are all durable.
    pub(super) fn follow(dir: &Path, seed: u64) {
        let (synced, names, images) = Default::default();
        let mut disk = Self {
            dir: dir.to_owned(),
            chance: Chance::new(seed),
            synced,
            names,
            images,
        };
        for path in files_in(dir) {
            disk.record_sync(&File::open(&path).unwrap());
            disk.record_sync(&File::open(path.parent().unwrap()).unwrap());
        }
        DISK.set(Some(disk));
    }

    /// Passes the images of the power cuts since the last call to `check`.
    pub(super) fn check_images(mut check: impl FnMut(&Path)) -> usize {
        let mut disk = DISK.take().unwrap();
        let n_images = disk
            .images
            .drain(..)
            .inspect(|image| check(image.path()))
            .count();
        DISK.set(Some(disk));
        n_images
    }

    fn record_sync(&mut self, file: &File) {
        let synced = file.metadata().unwrap();
        if synced.is_file() {
            self.synced
                .insert(synced.ino(), (file.try_clone().unwrap(), synced.len()));
            return;
        }
        let is_inside = |path: &PathBuf| {
            path.parent()
                .unwrap()
                .metadata()
                .is_ok_and(|dir| dir.ino() == synced.ino())
        };
        self.names.retain(|path, _| !is_inside(path));
        for path in files_in(&self.dir).into_iter().filter(is_inside) {
            self.names.insert(path.clone(), File::open(path).unwrap());
        }
    }

    fn cut_power(&mut self) {
        let image = tempfile::tempdir().unwrap();
        let mut paths = files_in(&self.dir);
        paths.extend(self.names.keys().cloned());
        paths.sort();
        paths.dedup();
        for path in paths {
            // A name that was created, replaced or deleted since the directory's last sync has
            // either state.
            let old = self.names.get(&path).map(|file| file.try_clone().unwrap());
            let new = File::open(&path).ok();
            let copy = image.path().join(path.strip_prefix(&self.dir).unwrap());
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            let Some(file) = (if self.chance.one_in(2) { old } else { new }) else {
                continue;
            };
            let state = file.metadata().unwrap();
            let mut bytes = vec![0; state.len() as usize];
            std::os::unix::fs::FileExt::read_exact_at(&file, &mut bytes, 0).unwrap();
            let n_synced = self
                .synced
                .get(&state.ino())
                .map_or(0, |(_, len)| *len as usize)
                .min(bytes.len());
            bytes.truncate(n_synced + self.chance.below(2 * (bytes.len() - n_synced) + 1));
            for sector in bytes[n_synced..].chunks_mut(512) {
                if self.chance.one_in(10) {
                    sector.fill(if self.chance.one_in(2) { 0 } else { 0x5a });
                }
            }
            fs::write(copy, bytes).unwrap();
        }
        self.images.push(image);
    }
}

#[test]
fn tail_that_recovery_indexes_is_synced_first() {
    let dir = tempfile::tempdir().unwrap();
    let args = args(dir.path(), 1 << 30);
    // Without a checkpoint, the block is in the tail of its pack.
    open_paused(&args).put(&[noise(1, 5000)]).unwrap();
    let pack = files_in(&dir.path().join("blocks/packs"))
        .remove(0)
        .metadata()
        .unwrap();
    Disk::follow(dir.path(), 0);
    DISK.with_borrow_mut(|disk| disk.as_mut().unwrap().synced.remove(&pack.ino()).unwrap());
    assert_eq!(open_paused(&args).stat().n_objects, 1);
    assert_eq!(DISK.take().unwrap().synced[&pack.ino()].1, pack.len());
}

#[test]
fn acknowledged_blocks_and_pins_survive_power_cuts() {
    histories("POWER_CUT", 6, |seed| {
        let dir = tempfile::tempdir().unwrap();
        let mut chance = Chance::new(seed);
        let mut repo = open_paused(&args(dir.path(), 1 << 30));
        Disk::follow(dir.path(), seed);
        let mut pinned = Vec::<Vec<Block>>::new();
        let mut unpinned = Vec::new();
        let mut n_cuts = 0;
        for step in 0..50 {
            // The step's own change may or may not be in an image.
            let mut added = None;
            let mut removed = None;
            match chance.below(10) {
                0..5 => {
                    let n_bytes = [300, 3000, 40_000][chance.below(3)];
                    let mut blocks: Vec<Block> = (0..=chance.below(9))
                        .map(|i| noise(step * 100 + i as u64, n_bytes))
                        .collect();
                    // Some leaves are shared, and some come back after they were collected.
                    blocks.push(noise(chance.below(5) as u64 + 90, 20_000));
                    let root = node(&Vec::from_iter(blocks.iter().map(|leaf| leaf.cid)));
                    blocks.push(root.clone());
                    repo.put(&blocks).unwrap();
                    repo.pins()
                        .set(root.cid, pin(PinKind::Recursive, "name"))
                        .unwrap();
                    added = Some(blocks);
                }
                5 | 6 if !pinned.is_empty() => {
                    let root = pinned
                        .swap_remove(chance.below(pinned.len()))
                        .pop()
                        .unwrap()
                        .cid;
                    repo.pins().remove(root, true).unwrap();
                    removed = Some(root);
                }
                7 => gc::collect(&repo, |_| {}).unwrap(),
                8 => {
                    drop(repo);
                    repo = open_paused(&args(dir.path(), 1 << 30));
                }
                _ => maintain_once(&repo),
            }
            n_cuts += Disk::check_images(|image| {
                let repo = open_paused(&args(image, 1 << 30));
                assert!(!repo.has_lost_pins(), "step {step}");
                scrub(&repo).unwrap();
                gc::collect(&repo, |_| {}).unwrap();
                for blocks in &pinned {
                    assert!(
                        repo.pins()
                            .get(&blocks.last().unwrap().cid)
                            .unwrap()
                            .is_some(),
                        "step {step}"
                    );
                    assert!(
                        blocks
                            .iter()
                            .all(|block| repo.get(&block.cid).unwrap().is_some()),
                        "step {step}"
                    );
                }
                assert!(
                    unpinned
                        .iter()
                        .all(|root| repo.pins().get(root).unwrap().is_none()),
                    "step {step}"
                );
                assert_eq!(
                    repo.blocks().health.n_index_rebuilds.load(Relaxed),
                    0,
                    "step {step}"
                );
                assert_counted(&repo);
            });
            pinned.extend(added);
            unpinned.extend(removed);
        }
        DISK.set(None);
        assert!(n_cuts > 0);
    });
}
