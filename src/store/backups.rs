//! Replaces or removes the state in a data directory, and keeps the old state as `raft.old.0`,
//! `raft.old.1` and so on. The backups of a CRDT peer are `lmdb.old.0` and so on.
//!
//! The backup is complete and durable before the state changes, and the state changes with one
//! rename or one unlink. A crash therefore leaves either the whole old state or the whole new one.
//! Files that are not part of a state, such as `lost+found`, are never touched.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use cluster_types::file::sync_directory;
use tracing::{info, warn};

use super::disk::{DATA_FILE, LOCKS_FILE, STAGING_DIR};
use super::{Error, Staged, remove_path, wal};

/// The file name of a Go peer's Raft log. Go: `raft-boltdb`.
const GO_RAFT_LOG: &str = "raft.db";

/// The files that make up a CRDT peer's database.
const CRDT_FILES: &[&str] = &[DATA_FILE, wal::FILE];

/// The files of a Raft state, in the order of their removal. A Go peer's log file is removed after
/// `data.mdb` and before the Go snapshots, so that an interrupted removal leaves a consistent
/// state.
const RAFT_FILES: &[&str] = &[DATA_FILE, GO_RAFT_LOG, wal::FILE, "installing", "snapshots"];

/// Whether a Raft directory holds the state of a Go peer. After Go's `state import`, that is only a
/// snapshot.
pub fn is_go_state(dir: &Path) -> bool {
    let mut snapshots = fs::read_dir(dir.join("snapshots"))
        .into_iter()
        .flatten()
        .flatten();
    if dir.join(GO_RAFT_LOG).exists() {
        return true;
    }

    !super::exists(dir) && snapshots.any(|snapshot| snapshot.path().join("meta.json").exists())
}

/// Moves the state in a Raft directory to a new backup, and keeps at most `keep` backups. Returns
/// the backup's path, or `None` if the directory does not exist.
pub fn set_aside(dir: &Path, keep: usize) -> io::Result<Option<PathBuf>> {
    if !dir.exists() {
        return Ok(None);
    }

    let directory = DataDirectory::raft(dir)?;
    let backup = directory.back_up(keep)?;
    directory.clear()?;
    Ok(Some(backup))
}

/// The directory of a closed database. All methods perform blocking I/O.
pub struct DataDirectory {
    /// The absolute path of the directory, without a trailing slash.
    path: PathBuf,
    files: &'static [&'static str],
}

impl DataDirectory {
    pub fn raft(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: std::path::absolute(path)?.components().collect(),
            files: RAFT_FILES,
        })
    }

    pub fn crdt(path: &Path) -> io::Result<Self> {
        Ok(Self {
            files: CRDT_FILES,
            ..Self::raft(path)?
        })
    }

    /// Backs up the state without changing it, and keeps at most `keep` backups. The backup is
    /// created next to the data directory, or inside it if the parent is not writable. Returns the
    /// backup's path.
    pub fn back_up(&self, keep: usize) -> io::Result<PathBuf> {
        let name = self.path.file_name().unwrap_or("state".as_ref());
        let sibling = self.path.parent().unwrap_or(&self.path).join(name);
        let backup = self.back_up_as(&sibling, keep).or_else(|cause| {
            warn!(
                target: "service",
                "cannot keep the old state beside {}: {cause}",
                self.path.display()
            );
            self.back_up_as(&self.path.join(name), keep)
        })?;

        info!(target: "service", "the old state is kept in {}", backup.display());
        Ok(backup)
    }

    /// Replaces the state in the data directory with a new database.
    pub fn install(&self, staged: Staged) -> Result<(), Error> {
        staged.commit()?;
        self.remove(&self.files[1..]).map_err(|cause| Error::Open {
            folder: self.path.clone(),
            message: cause.to_string(),
        })
    }

    /// Removes the state files from the data directory, and the directory too if that is possible.
    pub fn clear(&self) -> io::Result<()> {
        self.remove(self.files)?;
        // Removal fails harmlessly for a mount point, a symbolic link or a directory that has other
        // files.
        let _ = fs::remove_dir(&self.path);
        Ok(())
    }

    /// Durably removes the named files in order, and then the lock file and the staging directory.
    fn remove(&self, names: &[&str]) -> io::Result<()> {
        for name in names.iter().chain(&[LOCKS_FILE, STAGING_DIR]) {
            let path = self.path.join(name);
            if exists(&path)? {
                remove_path(&path)?;
                sync_directory(&self.path)?;
            }
        }
        Ok(())
    }

    fn back_up_as(&self, base: &Path, keep: usize) -> io::Result<PathBuf> {
        let partial = backup(base, "tmp");
        remove_path(&partial)?;

        let result = link_or_copy_all(&self.path, &partial, self.files)
            .and_then(|()| self.commit_backup(base, &partial, keep));
        if result.is_err() {
            let _ = remove_path(&partial);
        }
        result
    }

    /// Makes the complete copy in `partial` the newest backup, and returns its new path.
    fn commit_backup(&self, base: &Path, partial: &Path, keep: usize) -> io::Result<PathBuf> {
        let newest = backup(base, 0);

        // If an interrupted attempt already backed up this state, replace that backup instead of
        // rotating out an older one. The write-ahead log does not identify a state, because a crash
        // can leave it to the next one.
        let mut identifying = self
            .files
            .iter()
            .filter(|name| [DATA_FILE, GO_RAFT_LOG].contains(name));
        if identifying.any(|name| is_same_file(&self.path.join(name), &newest.join(name))) {
            remove_path(&newest)?;
        }

        rotate(base, keep.max(1))?;
        fs::rename(partial, &newest)?;
        if let Some(parent) = base.parent() {
            sync_directory(parent)?;
        }
        Ok(newest)
    }
}

fn backup(base: &Path, suffix: impl std::fmt::Display) -> PathBuf {
    let mut name = base.as_os_str().to_owned();
    name.push(format!(".old.{suffix}"));
    name.into()
}

/// Renumbers the backups so that `.old.0` is free, deleting the oldest if there are already `keep`.
fn rotate(base: &Path, keep: usize) -> io::Result<()> {
    let n_backups = (0..keep)
        .take_while(|n| backup(base, n).symlink_metadata().is_ok())
        .count();
    if n_backups == keep {
        remove_path(&backup(base, keep - 1))?;
    }

    for n in (0..n_backups.min(keep - 1)).rev() {
        fs::rename(backup(base, n), backup(base, n + 1))?;
    }
    Ok(())
}

fn exists(path: &Path) -> io::Result<bool> {
    match path.symlink_metadata() {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

fn is_same_file(a: &Path, b: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    id(a).is_some_and(|a| id(b) == Some(a))
}

/// Durably creates the directory `to` and fills it with the named entries of `from`, skipping
/// missing ones. Uses hard links, which need no free space, and copies only the files that cannot
/// be linked.
fn link_or_copy_all(from: &Path, to: &Path, names: &[impl AsRef<Path>]) -> io::Result<()> {
    fs::DirBuilder::new().mode(0o700).create(to)?;

    for name in names {
        let from = from.join(name);
        let to = to.join(name);
        if !exists(&from)? {
            continue;
        }

        if from.symlink_metadata()?.is_dir() {
            let names = fs::read_dir(&from)?.map(|entry| Ok(entry?.file_name()));
            link_or_copy_all(&from, &to, &names.collect::<io::Result<Vec<_>>>()?)?;
        } else if fs::hard_link(&from, &to).is_err() {
            fs::copy(&from, &to)?;
            File::open(&to)?.sync_all()?;
        }
    }
    sync_directory(to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(directory: &Path) -> Vec<std::ffi::OsString> {
        let mut names: Vec<_> = fs::read_dir(directory)
            .unwrap()
            .map(|e| e.unwrap().file_name())
            .collect();
        names.sort();
        names
    }

    #[test]
    fn backups_rotate_and_the_oldest_is_deleted() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("raft/");
        assert_eq!(set_aside(&dir, 3).unwrap(), None);
        for round in 0..5 {
            fs::create_dir(&dir).unwrap();
            fs::write(dir.join(DATA_FILE), round.to_string()).unwrap();
            // Simulate an attempt that was interrupted after the backup and before the state was
            // removed.
            DataDirectory::raft(&dir).unwrap().back_up(3).unwrap();
            assert_eq!(
                set_aside(&dir, 3).unwrap(),
                Some(temp.path().join("raft.old.0"))
            );
            assert!(!dir.exists());
        }
        assert_eq!(
            names(temp.path()),
            ["raft.old.0", "raft.old.1", "raft.old.2"]
        );
        let round = |n: usize| {
            fs::read_to_string(temp.path().join(format!("raft.old.{n}/data.mdb"))).unwrap()
        };
        assert_eq!([round(0), round(1), round(2)], ["4", "3", "2"]);
    }

    #[test]
    fn go_state_is_backed_up_and_unrelated_files_stay() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("raft");
        fs::create_dir_all(dir.join("snapshots/1")).unwrap();
        fs::create_dir(dir.join("lost+found")).unwrap();
        fs::write(dir.join("snapshots/1/state.bin"), "pins").unwrap();
        assert!(!is_go_state(&dir));
        fs::write(dir.join("raft.db"), "").unwrap();
        assert!(is_go_state(&dir));
        let backup = set_aside(&dir, 1).unwrap().unwrap();
        assert_eq!(names(&dir), ["lost+found"]);
        assert_eq!(names(&backup), ["raft.db", "snapshots"]);
        assert_eq!(
            fs::read_to_string(backup.join("snapshots/1/state.bin")).unwrap(),
            "pins"
        );
    }

    #[test]
    fn leftover_log_does_not_cost_the_newest_backup() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("lmdb");
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join(wal::FILE), "").unwrap();
        for state in ["first", "second"] {
            // Simulate an import that was interrupted after the rename and before the log was
            // removed.
            fs::write(dir.join("new"), state).unwrap();
            fs::rename(dir.join("new"), dir.join(DATA_FILE)).unwrap();
            DataDirectory::crdt(&dir).unwrap().back_up(3).unwrap();
        }
        assert_eq!(
            fs::read_to_string(temp.path().join("lmdb.old.1/data.mdb")).unwrap(),
            "first"
        );
    }
}
