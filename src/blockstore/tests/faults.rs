//! Tests of files that cannot be opened, read or written.

use std::cell::Cell;
use std::fs;

use rustix::io::Errno;

use super::*;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Call {
    Read,
    Sync,
}

thread_local! {
    static FAULT: Cell<Option<(Call, Errno)>> = const { Cell::new(None) };
}

/// Fails if the test on this thread wants a system call to fail.
pub(crate) fn injected(call: Call) -> io::Result<()> {
    FAULT
        .get()
        .filter(|(failing, _)| *failing == call)
        .map_or(Ok(()), |(_, errno)| Err(errno.into()))
}

fn while_failing<R>(call: Call, errno: Errno, work: impl FnOnce() -> R) -> R {
    FAULT.set(Some((call, errno)));
    let result = work();
    FAULT.set(None);
    result
}

/// Stores blocks that no checkpoint covers, and opens the repository again without indexing them.
fn reopen_after_crash(dir: &Path, blocks: &[Block]) -> Repo {
    open_paused(&args(dir, 1 << 30)).put(blocks).unwrap();
    Repo {
        inner: Arc::new(Inner::open(&args(dir, 1 << 30), false).unwrap()),
    }
}

fn n_readable(repo: &Repo, blocks: &[Block]) -> usize {
    blocks
        .iter()
        .filter(|block| repo.get(&block.cid).unwrap().is_some())
        .count()
}

/// Makes every access to a file fail with `ELOOP`, and returns where the file has gone.
fn make_unreachable(path: &Path) -> PathBuf {
    let away = path.with_added_extension("away");
    fs::rename(path, &away)
        .and_then(|()| std::os::unix::fs::symlink(path, path))
        .unwrap();
    away
}

#[test]
fn every_error_counts_as_a_fault_of_the_file_except_a_shortage() {
    for errno in [
        Errno::IO,
        Errno::NOTCONN,
        Errno::ACCESS,
        Errno::TIMEDOUT,
        Errno::from_raw_os_error(117),
    ] {
        assert!(files::is_disk_error(&errno.into()), "{errno}");
    }
    for errno in [
        Errno::MFILE,
        Errno::NFILE,
        Errno::NOMEM,
        Errno::INTR,
        Errno::NOSPC,
    ] {
        assert!(!files::is_damage(&errno.into()), "{errno}");
    }
}

#[test]
fn pack_that_cannot_be_opened_is_reported_until_it_returns() {
    for finder in ["read", "scrub", "start"] {
        let dir = tempfile::tempdir().unwrap();
        let args = args(dir.path(), 1 << 30);
        let blocks = [noise(1, 5000), noise(2, 5000)];
        let mut repo = open_paused(&args);
        repo.put(&blocks).unwrap();
        maintain_once(&repo);
        let pack = files_in(&dir.path().join("blocks/packs")).remove(0);
        let away = make_unreachable(&pack);
        match finder {
            "read" => assert_eq!(repo.get(&blocks[0].cid).unwrap(), None),
            "scrub" => scrub(&repo).unwrap(),
            _ => {
                drop(repo);
                repo = open_paused(&args);
            }
        }
        assert_eq!(repo.size(&blocks[1].cid).unwrap(), None, "{finder}");
        assert!(repo.blocks().health.needs_pin_check(), "{finder}");
        assert!(
            repo.blocks().faults()[0]
                .text
                .contains(&*pack.to_string_lossy()),
            "{finder}"
        );
        repo.put(&blocks[..1]).unwrap();

        fs::rename(away, &pack).unwrap();
        maintain_once(&repo);
        assert!(
            blocks
                .iter()
                .all(|block| repo.get(&block.cid).unwrap().is_some()),
            "{finder}"
        );
        assert_eq!(repo.blocks().faults(), [], "{finder}");
        assert_counted(&repo);
    }
}

#[test]
fn no_single_unreadable_file_prevents_the_start() {
    for n in 0.. {
        let dir = tempfile::tempdir().unwrap();
        let args = args(dir.path(), 1 << 30);
        let one = noise(1, 5000);
        let repo = open(&args);
        repo.put(std::slice::from_ref(&one)).unwrap();
        repo.pins()
            .set(one.cid, pin(PinKind::Recursive, ""))
            .unwrap();
        drop(repo);
        let Some(path) = files_in(dir.path()).into_iter().nth(n) else {
            return assert!(n > 5);
        };
        make_unreachable(&path);
        let repo = open(&args);
        assert_eq!(
            (repo.pins().all().count(), repo.has_lost_pins()),
            (1, false),
            "{}",
            path.display()
        );
        repo.put(std::slice::from_ref(&one)).unwrap();
        assert_eq!(repo.get(&one.cid).unwrap(), Some(one.data));
    }
}

#[test]
fn catalog_is_not_replaced_while_no_copy_can_be_opened() {
    let dir = tempfile::tempdir().unwrap();
    let args = args(dir.path(), 1 << 30);
    drop(open(&args));
    for copy in ["blocks/catalog.a", "blocks/catalog.b"] {
        make_unreachable(&dir.path().join(copy));
    }
    assert!(matches!(Repo::open(&args), Err(Error::Start(_))));
}

#[test]
fn write_fault_lasts_until_a_write_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open_paused(&args(dir.path(), 1 << 30));
    let packs = dir.path().join("blocks/packs");
    fs::remove_dir(&packs).unwrap();
    assert!(repo.put(&[noise(1, 10)]).is_err());
    // The directory can be listed again, but still refuses writes.
    fs::create_dir(&packs).unwrap();
    while_failing(Call::Sync, Errno::IO, || maintain_once(&repo));
    assert!(repo.blocks().faults()[0].text.starts_with("Writing to") && repo.blocks().space() == 0);
    assert_eq!(repo.blocks().faults()[0].kind, FaultKind::WriteFailed);
    maintain_once(&repo);
    assert_eq!(repo.blocks().faults(), []);
    repo.put(&[noise(1, 10)]).unwrap();
}

#[test]
fn probe_fails_for_a_dead_or_missing_disk_but_not_for_a_full_one() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open_paused(&args(dir.path(), 1 << 30));
    assert_eq!(repo.probe(), Ok(()));
    assert_eq!(
        while_failing(Call::Sync, Errno::NOSPC, || repo.probe()),
        Ok(())
    );
    assert!(while_failing(Call::Sync, Errno::IO, || repo.probe()).is_err());

    fs::remove_dir_all(dir.path().join("blocks/packs")).unwrap();
    assert!(repo.probe().unwrap_err().text.contains("block directory"));
}

#[test]
fn write_fault_is_not_taken_for_a_lack_of_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut args = args(dir.path(), 1 << 30);
    args.blockstore.auto_gc = true;
    args.blockstore.gc_grace = cluster_types::go::time::Duration::from_mins(60);
    let repo = open_paused(&args);
    let garbage = [noise(1, 5000)];
    repo.put(&garbage).unwrap();
    assert!(while_failing(Call::Sync, Errno::IO, || repo.put(&[noise(2, 5000)])).is_err());
    let refusal = repo.put(&[noise(3, 5000)]).unwrap_err().to_string();
    assert!(
        refusal.starts_with("Writing to the block directory"),
        "{refusal}"
    );
    gc::make_space(&repo, 0);
    assert_eq!(
        n_readable(&repo, &garbage),
        1,
        "the grace period still applies"
    );
}

#[test]
fn unwritable_catalog_or_index_is_reported_and_offers_no_space_until_a_write_succeeds() {
    for name in ["catalog.a", "catalog.b", "index/manifest"] {
        let dir = tempfile::tempdir().unwrap();
        let repo = open_paused(&args(dir.path(), 1 << 20));
        let one = noise(1, 10);
        let path = dir.path().join("blocks").join(name);
        fs::remove_file(&path)
            .and_then(|()| fs::create_dir(&path))
            .unwrap();
        repo.put(std::slice::from_ref(&one)).unwrap();
        let _ = repo.pins().set(one.cid, pin(PinKind::Direct, ""));
        assert!(
            repo.inner.catalog.maintain().is_err()
                | recovery::maintain(repo.blocks(), true).is_err()
        );
        assert!(
            repo.write_fault().is_some() && gc::reported_limit(&repo) == 10,
            "{name}"
        );
        fs::remove_dir(&path).unwrap();
        maintain_once(&repo);
        assert_eq!(
            (repo.write_fault(), gc::reported_limit(&repo)),
            (None, 1 << 20),
            "{name}"
        );
    }
}

#[test]
fn fault_of_an_intact_catalog_lasts_until_a_test_write_succeeds() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open_paused(&args(dir.path(), 1 << 20));
    while_failing(Call::Sync, Errno::IO, || {
        assert!(repo.set_mfs_root(noise(1, 10).cid).is_err() && repo.write_fault().is_some());
        assert!(repo.inner.catalog.maintain().is_err() && repo.write_fault().is_some());
    });
    maintain_once(&repo);
    assert_eq!(repo.write_fault(), None);
}

#[test]
fn unreachable_directory_does_not_prevent_the_start() {
    for (name, n_left) in [("blocks/index", 1), ("blocks/packs", 0)] {
        let dir = tempfile::tempdir().unwrap();
        let args = args(dir.path(), 1 << 30);
        let blocks = [noise(1, 5000)];
        let path = dir.path().join(name);
        open(&args).put(&blocks).unwrap();
        let away = make_unreachable(&path);
        let repo = Repo {
            inner: Arc::new(Inner::open(&args, false).unwrap()),
        };
        let _ = recovery::maintain(repo.blocks(), true);
        let n_faults = || repo.blocks().faults().len() + repo.write_fault().iter().count();
        assert_eq!(
            (n_readable(&repo, &blocks), n_faults()),
            (n_left, 1),
            "{name}"
        );
        fs::remove_file(&path)
            .and_then(|()| fs::rename(away, &path))
            .unwrap();
        maintain_once(&repo);
        assert_eq!((n_readable(&repo, &blocks), n_faults()), (1, 0), "{name}");
    }
}

#[test]
fn scrub_finds_all_blocks_of_an_unreadable_pack_and_the_probe_brings_them_back() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open_paused(&args(dir.path(), 1 << 30));
    let blocks = [1, 2, 3].map(|seed| noise(seed, 5000));
    repo.put(&blocks).unwrap();
    let step = || blocks::scrub::step(repo.blocks(), blocks::scrub::Cursor::default());
    assert!(while_failing(Call::Read, Errno::NOMEM, step).is_err());
    assert_eq!(n_readable(&repo, &blocks), 3);
    while_failing(Call::Read, Errno::IO, || {
        step().and_then(|_| recovery::maintain(repo.blocks(), true))
    })
    .unwrap();
    assert!(n_readable(&repo, &blocks) == 0 && repo.blocks().health.needs_pin_check());
    maintain_once(&repo);
    assert_eq!(
        (n_readable(&repo, &blocks), repo.blocks().faults()),
        (3, vec![])
    );
}

#[test]
fn pack_is_indexed_once_a_failed_read_succeeds() {
    for errno in [Errno::NOMEM, Errno::IO] {
        let dir = tempfile::tempdir().unwrap();
        let blocks = [1, 2, 3].map(|seed| noise(seed, 5000));
        let repo = reopen_after_crash(dir.path(), &blocks);
        let indexed = while_failing(Call::Read, errno, || {
            recovery::maintain(repo.blocks(), true)
        });
        assert_eq!(
            (indexed.is_ok(), repo.stat().n_objects),
            (errno == Errno::IO, 0)
        );
        maintain_once(&repo);
        assert_eq!(
            (n_readable(&repo, &blocks), repo.blocks().faults()),
            (3, vec![]),
            "{errno}"
        );
        assert_counted(&repo);
    }
}

#[test]
fn catalog_is_not_replaced_while_its_reads_fail() {
    for errno in [Errno::NOMEM, Errno::IO] {
        let dir = tempfile::tempdir().unwrap();
        let args = args(dir.path(), 1 << 30);
        open(&args)
            .pins()
            .set(noise(1, 10).cid, pin(PinKind::Direct, ""))
            .unwrap();
        assert!(while_failing(Call::Read, errno, || Inner::open(&args, false)).is_err());
        assert_eq!(open(&args).pins().all().count(), 1);
    }
}

#[test]
fn tail_that_cannot_be_synced_is_readable_but_is_written_again() {
    for errno in [Errno::IO, Errno::NOSPC] {
        let dir = tempfile::tempdir().unwrap();
        let blocks = [1, 2, 3].map(|seed| noise(seed, 5000));
        let repo = reopen_after_crash(dir.path(), &blocks);
        let pack = files_in(&dir.path().join("blocks/packs")).remove(0);
        while_failing(Call::Sync, errno, || {
            let _ = recovery::maintain(repo.blocks(), true);
            assert_eq!(n_readable(&repo, &blocks), 3);
            assert!(
                repo.put(&blocks[..1]).is_err(),
                "a block is acknowledged only after a sync"
            );
        });
        maintain_once(&repo);
        blocks::compaction::compact(repo.blocks(), None).unwrap();
        assert_eq!((n_readable(&repo, &blocks), pack.exists()), (3, false));
        assert_counted(&repo);
    }
}
