//! Tests the commands against a fake cluster, with packs of 4 KiB. The tests in this file use a
//! directory.

mod bucket;
mod clocks;
mod cluster;
mod faults;
mod folders;
mod histories;
mod lines;
mod s3;

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use cluster_types::{ArchiveState, Cid, Pin};
use ipld::Value;
use tokio::sync::{Notify, Semaphore};

use self::bucket::Bucket;
use crate::block::Block;
use crate::create::create_from;
use crate::restore::restore_to;
use crate::{
    Archive, Context, CreateOptions, Error, Progress, PruneOptions, Pruned, RestoreOptions,
    Restored, Result, Run,
};

const OPTIONS: CreateOptions = CreateOptions {
    parallel: 4,
    allows_empty: false,
    requires_existing: false,
    prune_if_full: None,
};

fn block(codec: u64, data: &[u8]) -> Block {
    Block::new(
        &Cid::new_v1(codec, ipld::hash::digest(0x12, 32, data).unwrap()),
        data,
    )
    .unwrap()
}

pub(crate) fn raw(data: &[u8]) -> Block {
    block(ipld::RAW, data)
}

fn list(links: &[Cid]) -> Vec<u8> {
    ipld::encode_cbor(&Value::List(
        links.iter().map(|link| Value::link(*link, None)).collect(),
    ))
}

pub(crate) fn node(links: &[Cid]) -> Block {
    block(ipld::DAG_CBOR, &list(links))
}

/// A cluster and an archive.
struct World {
    dir: std::rc::Rc<tempfile::TempDir>,
    /// The storage, unless it is the directory.
    bucket: Option<Bucket>,
    state: RefCell<ArchiveState>,
    /// Whether the token may not record runs.
    is_read_only: Cell<bool>,
    /// The number of the peer that responds. A successor has peer 0 again, as if the identities
    /// were kept.
    peer: Cell<usize>,
    /// By how many seconds its clock is behind.
    clock_lag: Cell<i64>,
    /// The warning in its backups.
    warning: RefCell<String>,
    blocks: RefCell<HashMap<Cid, Bytes>>,
    pins: RefCell<Vec<Pin>>,
    n_sent: Cell<usize>,
    has_only_go_holders: Cell<bool>,
    /// The cluster responds to one request for blocks per permit, and notifies when it has none.
    permits: Semaphore,
    stalled: Notify,
    /// The blocks that the cluster gets once it has refused one. It then calls no pin never stored.
    late_blocks: RefCell<Option<HashMap<Cid, Bytes>>>,
    has_refused: Cell<bool>,
    reports: RefCell<String>,
}

impl Progress for World {
    fn begin(&self, _phase: &'static str, _n_items: u64) {}

    fn advance(&self, _n_items: u64, _n_bytes: u64) {}

    fn warn(&self, message: &str) {
        *self.reports.borrow_mut() += &format!("{message}\n");
    }

    fn on_damaged_file(&self, file: &str, message: &str) {
        self.warn(&format!("{file} {message}"));
    }

    fn on_failed_pin(&self, pin: &Pin, name: &str, message: &str) {
        self.warn(&format!("{} {name} {message}", pin.cid));
    }
}

impl World {
    fn new() -> Self {
        Self::with(tempfile::tempdir().unwrap().into(), None)
    }

    fn on(bucket: &Bucket) -> Self {
        Self {
            bucket: Some(bucket.clone()),
            ..Self::new()
        }
    }

    /// Returns an empty cluster with the same peer ID and the same archive.
    fn successor(&self) -> Self {
        Self::with(self.dir.clone(), self.bucket.clone())
    }

    fn with(dir: std::rc::Rc<tempfile::TempDir>, bucket: Option<Bucket>) -> Self {
        Self {
            dir,
            bucket,
            state: RefCell::default(),
            is_read_only: Cell::default(),
            peer: Cell::default(),
            clock_lag: Cell::default(),
            warning: RefCell::default(),
            blocks: RefCell::default(),
            pins: RefCell::default(),
            n_sent: Cell::default(),
            has_only_go_holders: Cell::default(),
            permits: Semaphore::new(1 << 20),
            stalled: Notify::new(),
            late_blocks: RefCell::default(),
            has_refused: Cell::default(),
            reports: RefCell::default(),
        }
    }

    fn store(&self, block: Block) -> Cid {
        self.blocks.borrow_mut().insert(block.cid, block.section);
        block.cid
    }

    /// Stores a file of four blocks, which takes about 3 KiB.
    fn file(&self, n: u32) -> Cid {
        let leaves =
            [0, 1, 2].map(|leaf| self.store(raw(&(n * 3 + leaf).to_le_bytes().repeat(250))));
        self.store(node(&leaves))
    }

    fn directory(&self, files: std::ops::Range<u32>) -> Cid {
        self.store(node(&files.map(|n| self.file(n)).collect::<Vec<_>>()))
    }

    fn set_pins(&self, cids: &[Cid]) {
        self.pins
            .replace(cids.iter().map(|cid| Pin::new(*cid)).collect());
    }

    fn cids(&self) -> Vec<Cid> {
        self.pins.borrow().iter().map(|pin| pin.cid).collect()
    }

    /// Opens the archive, as each command does.
    fn archive(&self) -> Archive {
        let in_dir = || Archive::open(self.dir.path().to_str().unwrap(), true, &|_| None).unwrap();
        self.bucket.as_ref().map_or_else(in_dir, Bucket::open)
    }

    fn context<'a>(&'a self, archive: &'a Archive) -> Context<'a> {
        Context {
            archive,
            progress: self,
            lock_timeout: Duration::ZERO,
            stop: Default::default(),
        }
    }

    async fn create(&self) -> Result<Run> {
        create_from(&self.context(&self.archive()), self, OPTIONS).await
    }

    async fn restore(&self, run: &str, pins: &[Cid]) -> Result<Restored> {
        self.restore_with(run, pins, true).await
    }

    /// Restores the latest run, unless that could publish private content.
    async fn restore_privately(&self) -> Result<Restored> {
        self.restore_with("latest", &[], false).await
    }

    async fn restore_with(&self, run: &str, pins: &[Cid], allows_public: bool) -> Result<Restored> {
        let pins = pins.iter().map(Cid::to_string).collect();
        self.restore_named(run, pins, allows_public).await
    }

    async fn restore_named(
        &self,
        run: &str,
        pins: Vec<String>,
        allows_public: bool,
    ) -> Result<Restored> {
        let options = RestoreOptions {
            run: run.into(),
            pins,
            parallel: 4,
            allows_public,
        };
        restore_to(&self.context(&self.archive()), self, &options).await
    }

    async fn prune_with(&self, options: PruneOptions) -> Result<Pruned> {
        crate::prune(&self.context(&self.archive()), &options).await
    }

    /// Makes a complete run, and returns the number of blocks that it has transferred.
    async fn n_transferred(&self) -> usize {
        self.n_sent.set(0);
        assert_eq!(
            self.create().await.unwrap().failed_pins,
            0,
            "{}",
            self.reports.borrow()
        );
        self.n_sent.get()
    }

    /// Returns the numbers of damaged files and pins.
    async fn verify(&self) -> (u64, u64) {
        self.reports.take();
        let verified = crate::verify(&self.context(&self.archive())).await.unwrap();
        (verified.damaged_files, verified.damaged_pins)
    }

    async fn prune(&self, is_dry_run: bool) -> Result<Pruned> {
        self.prune_with(PruneOptions {
            keep_last: 1,
            is_dry_run,
            ..PruneOptions::default()
        })
        .await
    }

    fn files(&self, dir: &str) -> Vec<PathBuf> {
        let files = fs::read_dir(self.dir.path().join(dir))
            .into_iter()
            .flatten();
        let mut files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
        files.sort();
        files
    }

    fn n_bytes(&self) -> u64 {
        self.files("cars")
            .iter()
            .map(|file| file.metadata().unwrap().len())
            .sum()
    }

    fn stall_after(&self, n_requests: usize) {
        self.permits.forget_permits(usize::MAX);
        self.permits.add_permits(n_requests);
    }

    fn make_locks_stale(&self) {
        for lock in self.files("locks") {
            let file = fs::File::options().write(true).open(lock).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(3600))
                .unwrap();
        }
    }
}

#[tokio::test]
async fn restore_of_a_deleted_pin_names_the_last_run_that_has_it() {
    let world = World::new();
    let [kept, deleted] = [1, 2].map(|n| world.file(n));
    world.set_pins(&[kept, deleted]);
    world.create().await.unwrap();
    let last = world.create().await.unwrap().id;
    world.set_pins(&[kept]);
    world.create().await.unwrap();

    let refusal = world.restore("latest", &[deleted]).await.unwrap_err();
    assert!(refusal.to_string().ends_with(&last), "{refusal}");
    let restored = world.restore(&last, &[deleted]).await.unwrap();
    assert_eq!(restored.restored_pins, 1);
}

#[tokio::test]
async fn run_transfers_only_the_blocks_that_the_archive_lacks() {
    let world = World::new();
    let inlined = Cid::new_v1(
        ipld::DAG_CBOR,
        cid::multihash::Multihash::wrap(0, &list(&[world.file(900)])).unwrap(),
    );
    let first = world.directory(0..100);
    let direct = world.file(901);
    world.set_pins(&[first, world.store(node(&[inlined])), inlined]);
    world.pins.borrow_mut().push(Pin {
        max_depth: 0,
        ..Pin::new(direct)
    });
    world.n_transferred().await;
    assert_eq!(world.n_transferred().await, 0);
    // The new version has one more file, and the direct pin has become recursive.
    world.set_pins(&[world.directory(0..101), direct]);
    assert_eq!(world.n_transferred().await, 1 + 4 + 3);
    assert_eq!(world.verify().await, (0, 0));
    assert_eq!(crate::ls(&world.archive()).await.unwrap().len(), 3);

    world.set_pins(&[]);
    assert!(
        matches!(world.create().await, Err(Error::Invalid(text)) if text.contains("--allow-empty"))
    );
}

#[tokio::test]
async fn run_has_the_replacement_of_a_pin_that_is_collected_at_any_step() {
    for n_requests in 0..3 {
        let world = World::new();
        world.set_pins(&[world.directory(0..1)]);
        world.stall_after(n_requests);

        let replace = async {
            world.stalled.notified().await;
            world.blocks.take();
            world.set_pins(&[world.directory(1..2)]);
            world.permits.add_permits(1 << 20);
        };
        let (run, ()) = tokio::join!(world.create(), replace);
        let run = run.unwrap();
        assert!(run.is_good(), "{}", world.reports.borrow());

        let successor = world.successor();
        successor.restore(&run.id, &[]).await.unwrap();
        assert_eq!(successor.cids(), world.cids());
        assert_eq!(successor.blocks, world.blocks);
    }
}

#[tokio::test]
async fn pins_with_a_missing_or_wrong_block_are_named_and_the_rest_is_archived() {
    let world = World::new();
    let absent = raw(b"absent");
    let forged = raw(b"forged");
    let pins = [
        world.store(node(&[absent.cid])),
        world.store(node(&[forged.cid])),
        world.file(0),
    ];
    let mut section = forged.section.to_vec();
    *section.last_mut().unwrap() ^= 1;
    world.blocks.borrow_mut().insert(forged.cid, section.into());
    world.set_pins(&pins);
    assert_eq!(world.create().await.unwrap().failed_pins, 2);
    let reports = world.reports.take();
    assert_eq!(
        pins.map(|pin| reports.contains(&format!("{pin} a \"file\" "))),
        [true, true, false],
        "{reports}"
    );
    assert!(reports.contains("does not match its hash"), "{reports}");
    assert_eq!(world.verify().await, (0, 0));

    world.store(absent);
    world.store(forged);
    assert_eq!(world.n_transferred().await, 2);
}

#[tokio::test]
async fn pin_that_only_go_peers_hold_is_read_as_a_whole() {
    let world = World::new();
    world.has_only_go_holders.set(true);
    world.set_pins(&[world.directory(0..3)]);
    assert_eq!(
        (world.n_transferred().await, world.verify().await),
        (1 + 13, (0, 0))
    );
}

#[tokio::test]
async fn interrupted_run_is_not_listed_and_resumes() {
    let world = World::new();
    world.set_pins(&[world.directory(0..100)]);
    assert!(matches!(
        crate::ls(&world.archive()).await,
        Err(Error::NoArchive(_))
    ));
    world.stall_after(5);
    let is_stuck = async {
        while world.files("cars").len() < 20 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        run = world.create() => panic!("{run:?}"),
        () = is_stuck => {}
    }
    assert!(matches!(
        crate::ls(&world.archive()).await,
        Err(Error::Unfinished(_))
    ));
    assert!(matches!(
        world.prune(false).await,
        Err(Error::Unfinished(_))
    ));
    world.stall_after(1 << 20);
    assert!((1..401 - 40).contains(&world.n_transferred().await));
    assert_eq!(world.verify().await, (0, 0));
}

#[tokio::test]
async fn damage_to_any_file_is_found_and_healed_by_the_next_run() {
    for dir in ["cars", "index", "runs", "copies"] {
        for damage in ["change", "cut", "remove"] {
            let world = World::new();
            world.set_pins(&[world.directory(0..3), world.file(3)]);
            world.n_transferred().await;
            let file = world.files(dir).remove(0);
            let mut bytes = fs::read(&file).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            match damage {
                "change" => fs::write(&file, bytes).unwrap(),
                "cut" => fs::write(&file, &bytes[..middle]).unwrap(),
                _ => fs::remove_file(&file).unwrap(),
            }
            for _ in 0..2 {
                let (n_files, n_pins) = world.verify().await;
                assert_eq!((n_files, n_pins > 0), (1, dir == "cars"), "{dir} {damage}");
            }
            assert!(
                dir == "index" || crate::has_known_damage(&world.archive()).await.unwrap(),
                "{dir} {damage}"
            );
            assert!(
                world
                    .reports
                    .take()
                    .contains(file.file_name().unwrap().to_str().unwrap())
            );
            assert_eq!(
                world.n_transferred().await > 0,
                dir == "cars",
                "{dir} {damage}"
            );
            assert_eq!(
                world.verify().await,
                (0, 0),
                "{dir} {damage}: {}",
                world.reports.borrow()
            );
            assert!(world.files("damaged").is_empty());
        }
    }
}

#[tokio::test]
async fn run_that_verify_has_found_unreadable_is_not_listed_as_intact() {
    let world = World::new();
    world.set_pins(&[world.file(1)]);
    world.create().await.unwrap();
    assert!(!crate::has_known_damage(&world.archive()).await.unwrap());
    for (dir, is_readable) in [("runs", true), ("copies", false)] {
        let file = world.files(dir).remove(0);
        let bytes = fs::read(&file).unwrap();
        fs::write(&file, &bytes[..bytes.len() - 20]).unwrap();
        world.verify().await;
        assert_eq!(
            crate::ls(&world.archive()).await.unwrap()[0].is_ok(),
            is_readable
        );
        assert!(crate::has_known_damage(&world.archive()).await.unwrap());
    }
}

#[tokio::test]
async fn prune_frees_what_only_removed_runs_need() {
    let world = World::new();
    let files: Vec<Cid> = (0..20).map(|n| world.file(n)).collect();
    world.set_pins(&files);
    world.n_transferred().await;
    world.set_pins(&files.iter().copied().step_by(2).collect::<Vec<_>>());
    world.n_transferred().await;
    let before = world.n_bytes();
    let unfinished = world
        .dir
        .path()
        .join(format!("cars/{}.car#1", crate::pack::new_name()));
    let planned = world.prune(true).await.unwrap();
    assert_eq!((world.n_bytes(), world.files("runs").len()), (before, 2));

    fs::write(&unfinished, "half").unwrap();
    let pruned = world.prune(false).await.unwrap();
    assert_eq!(
        (pruned.removed_runs, pruned.freed_bytes),
        (planned.removed_runs, planned.freed_bytes)
    );
    assert!(world.n_bytes() < before * 6 / 10 && !unfinished.exists());
    assert_eq!(
        (world.verify().await, world.n_transferred().await),
        ((0, 0), 0)
    );
    assert!(world.files("deleting").is_empty() && world.files("locks").is_empty());
}

#[tokio::test]
async fn run_with_a_date_in_the_future_displaces_no_other_run() {
    let world = World::new();
    world.set_pins(&[world.file(0)]);
    let first = world.create().await.unwrap().id;
    let future = format!("29990101-000000.000-0000-{}", crate::line_of(&first));
    fs::copy(
        &world.files("runs")[0],
        world.dir.path().join(format!("runs/{future}.jsonl")),
    )
    .unwrap();
    let latest = world.create().await.unwrap().id;
    assert!(world.reports.take().contains("check the clock"));
    let options = PruneOptions {
        keep_within: Some(Duration::from_secs(3600)),
        ..PruneOptions::default()
    };
    let pruned = world.prune_with(options).await.unwrap();
    assert_eq!(pruned.kept_runs, [first, future, latest]);
}

#[tokio::test]
async fn prune_removes_nothing_if_it_cannot_tell_what_a_run_needs() {
    let world = World::new();
    world.set_pins(&[world.directory(0..10)]);
    world.n_transferred().await;
    fs::remove_file(&world.files("cars")[0]).unwrap();
    fs::remove_file(&world.files("index")[0]).unwrap();
    let before = world.files("cars");
    assert!(matches!(world.prune(false).await, Err(Error::Invalid(_))));
    assert_eq!(world.files("cars"), before);
}

#[tokio::test]
async fn prune_waits_for_a_run_and_a_stalled_run_that_has_lost_its_lock_is_not_listed() {
    let world = World::new();
    let old = world.file(0);
    let kept = world.file(1);
    let new = world.file(2);
    for pin in [old, kept] {
        world.set_pins(&[pin]);
        world.n_transferred().await;
    }
    // The third run relies on the blocks of the first, which the prune removes.
    world.set_pins(&[old, new]);
    world.stall_after(0);
    let pruning = async {
        world.stalled.notified().await;
        assert!(matches!(world.prune(false).await, Err(Error::Locked(_))));
        world.make_locks_stale();
        assert_eq!(world.prune(false).await.unwrap().deleted_files, 1);
        world.stall_after(1 << 20);
    };
    assert!(matches!(
        tokio::join!(world.create(), pruning).0,
        Err(Error::LockLost)
    ));
    assert_eq!(
        (world.files("runs").len(), world.verify().await),
        (1, (0, 0))
    );
}

#[tokio::test]
async fn run_does_not_rely_on_packs_that_a_stalled_prune_may_still_delete() {
    let world = World::new();
    world.set_pins(&[world.file(0)]);
    world.n_transferred().await;
    let doomed = world.files("cars").remove(0);
    let list = world.dir.path().join("deleting");
    let lock = world.dir.path().join("locks/other.exclusive");
    fs::create_dir(&list).unwrap();
    fs::write(
        list.join(format!("{:032}.txt", 0)),
        doomed.file_stem().unwrap().to_str().unwrap(),
    )
    .unwrap();
    fs::write(lock, "").unwrap();
    assert!(matches!(world.create().await, Err(Error::Locked(_))));
    world.make_locks_stale();
    assert_eq!(world.n_transferred().await, 4);
    fs::remove_file(doomed).unwrap();
    assert_eq!(world.verify().await, (0, 0));
}
