//! Tests of files that cannot be opened, and of directories that refuse writes.

use std::fs;

use rustix::io::Errno;

use super::*;

/// Makes every access to a file fail with `ELOOP`, and returns where the file has gone.
fn make_unreachable(path: &Path) -> PathBuf {
    let away = path.with_added_extension("away");
    fs::rename(path, &away).and_then(|()| std::os::unix::fs::symlink(path, path)).unwrap();
    away
}

#[test]
fn every_error_counts_as_a_fault_of_the_file_except_a_shortage() {
    for errno in [Errno::IO, Errno::NOTCONN, Errno::ACCESS, Errno::TIMEDOUT, Errno::from_raw_os_error(117)] {
        assert!(files::is_disk_error(&errno.into()), "{errno}");
    }
    for errno in [Errno::MFILE, Errno::NFILE, Errno::NOMEM, Errno::INTR, Errno::NOSPC] {
        assert!(!files::is_damage(&errno.into()), "{errno}");
    }
}

#[test]
fn pack_that_cannot_be_opened_is_reported_until_it_returns() {
    for finder in ["read", "scrub", "start"] {
        let dir = tempfile::tempdir().unwrap();
        let (args, blocks) = (args(dir.path(), 1 << 30), [noise(1, 5000), noise(2, 5000)]);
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
        assert!(repo.blocks().faults()[0].contains(&*pack.to_string_lossy()), "{finder}");
        repo.put(&blocks[..1]).unwrap();

        fs::rename(away, &pack).unwrap();
        maintain_once(&repo);
        assert!(blocks.iter().all(|block| repo.get(&block.cid).unwrap().is_some()), "{finder}");
        assert_eq!(repo.blocks().faults(), [""; 0], "{finder}");
        assert_counted(&repo);
    }
}

#[test]
fn no_single_unreadable_file_prevents_the_start() {
    for n in 0.. {
        let dir = tempfile::tempdir().unwrap();
        let (args, one) = (args(dir.path(), 1 << 30), noise(1, 5000));
        let repo = open(&args);
        repo.put(std::slice::from_ref(&one)).unwrap();
        repo.pins().set(one.cid, pin(PinKind::Recursive, "")).unwrap();
        drop(repo);
        let Some(path) = files_in(dir.path()).into_iter().nth(n) else { return assert!(n > 5) };
        make_unreachable(&path);
        let repo = open(&args);
        assert_eq!((repo.pins().all().count(), repo.has_lost_pins()), (1, false), "{}", path.display());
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
    let (repo, packs) = (open_paused(&args(dir.path(), 1 << 30)), dir.path().join("blocks/packs"));
    fs::remove_dir(&packs).unwrap();
    assert!(repo.put(&[noise(1, 10)]).is_err());
    // The directory can be listed again, but a directory in the place of the probe's file refuses the write.
    fs::create_dir_all(packs.join("probe")).unwrap();
    maintain_once(&repo);
    assert!(repo.blocks().faults()[0].starts_with("Writing to") && repo.blocks().space() == 0);
    fs::remove_dir(packs.join("probe")).unwrap();
    maintain_once(&repo);
    assert_eq!(repo.blocks().faults(), [""; 0]);
    repo.put(&[noise(1, 10)]).unwrap();
}
