//! Saves the entries of a tree, which arrive depth-first, in the staging directory.
//!
//! Each entry is created exclusively, so no write passes through a symbolic link or replaces
//! another entry. A resumed download first *replays* the entries that an earlier run has saved. It
//! keeps those that the journal verifies, and removes everything else.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ipld::read::unixfs::{Entry, EntryKind};

/// Number of bytes of a file after which the system is asked to start writing them, so that the
/// last sync is short.
#[cfg(target_os = "linux")]
const WRITE_BACK_BYTES: u64 = 8 << 20;

/// The entries that are being saved. All methods perform blocking I/O.
pub(super) struct Saver {
    /// The path of the current entry.
    path: PathBuf,
    /// The directories above the current entry, the innermost last.
    directories: Vec<Directory>,
    file: Option<OpenFile>,
    pub(super) is_replaying: bool,
}

struct Directory {
    path: PathBuf,
    mtime: Option<SystemTime>,
    /// The entries that have been replayed.
    names: HashSet<OsString>,
    /// Their inode numbers. If the file system ignores case, a second name leads to one of them.
    inodes: HashSet<u64>,
}

struct OpenFile {
    file: File,
    path: PathBuf,
    n_bytes: u64,
    declared_bytes: u64,
    mtime: Option<SystemTime>,
}

impl Saver {
    pub(super) fn new(root: PathBuf, is_replaying: bool) -> Self {
        Self {
            path: root,
            directories: Vec::new(),
            file: None,
            is_replaying,
        }
    }

    /// Finishes the current file and all but `depth` directories.
    pub(super) fn close(&mut self, depth: usize) -> io::Result<()> {
        if let Some(open) = self.file.take() {
            open.finish(self.is_replaying)?;
        }

        while self.directories.len() > depth
            && let Some(directory) = self.directories.pop()
        {
            if self.is_replaying {
                directory.remove_others()?;
            }
            if let Some(mtime) = directory.mtime {
                File::open(&directory.path)?.set_modified(mtime)?;
            }
        }

        Ok(())
    }

    /// Makes the entry `name` of the innermost directory the current one. The name must be plain.
    pub(super) fn select(&mut self, name: &[u8]) {
        if let Some(directory) = self.directories.last() {
            self.path = directory.path.join(OsStr::from_bytes(name));
        }
    }

    /// Reads the next bytes of the current entry from what an earlier run has left.
    pub(super) fn read_leftover(&self, buffer: &mut [u8]) -> io::Result<()> {
        match &self.file {
            Some(open) => open.file.read_exact_at(buffer, open.n_bytes),
            None if fs::symlink_metadata(&self.path)?.is_file() => {
                File::open(&self.path)?.read_exact_at(buffer, 0)
            }
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    /// Removes whatever has not been replayed.
    pub(super) fn end_replay(&mut self) -> io::Result<()> {
        self.is_replaying = false;
        match &self.file {
            Some(open) => open.file.set_len(open.n_bytes)?,
            None if self.directories.is_empty() => remove(&self.path)?,
            None => {}
        }

        self.directories
            .iter()
            .try_for_each(Directory::remove_others)
    }

    /// Creates the current entry. The umask applies, bits such as setuid are dropped, and the owner
    /// keeps full access.
    pub(super) fn create(&mut self, entry: &Entry) -> io::Result<()> {
        let is_kept = self.is_replaying && self.keep_leftover(&entry.kind)?;
        let depth = self.directories.len();

        match self.create_entry(entry, is_kept) {
            Err(cause) if cause.kind() == ErrorKind::AlreadyExists => return Err(occurs_twice()),
            result => result?,
        }

        if self.is_replaying
            && let Some(parent) = self.directories[..depth].last_mut()
        {
            let inode = fs::symlink_metadata(&self.path)?.ino();
            parent.inodes.insert(inode);
        }
        Ok(())
    }

    /// Creates the entry or, if `is_kept`, reopens what an earlier run has left.
    fn create_entry(&mut self, entry: &Entry, is_kept: bool) -> io::Result<()> {
        let path = self.path.clone();
        let mtime = entry.mtime.and_then(time_of);
        let mode = |default: u32, of_owner: u32| {
            entry.mode.map_or(default, |mode| mode & 0o777 | of_owner)
        };

        match &entry.kind {
            EntryKind::File => {
                let file = File::options()
                    .read(true)
                    .write(true)
                    .create_new(!is_kept)
                    .mode(mode(0o666, 0o600))
                    .open(&path)?;
                self.file = Some(OpenFile {
                    file,
                    path,
                    n_bytes: 0,
                    declared_bytes: entry.size,
                    mtime,
                });
            }
            EntryKind::Directory => {
                if !is_kept {
                    DirBuilder::new().mode(mode(0o777, 0o700)).create(&path)?;
                }
                self.directories.push(Directory {
                    path,
                    mtime,
                    names: HashSet::new(),
                    inodes: HashSet::new(),
                });
            }
            EntryKind::Symlink(target) => {
                std::os::unix::fs::symlink(OsStr::from_bytes(target), &path)?;
                if let Some(mtime) = entry.mtime {
                    set_link_time(&path, mtime)?;
                }
            }
        }
        Ok(())
    }

    /// Returns whether an earlier run has left a file or directory for the current entry. Anything
    /// else is removed.
    fn keep_leftover(&mut self, kind: &EntryKind) -> io::Result<bool> {
        let name = self.path.file_name().unwrap_or_default().to_owned();
        let found = fs::symlink_metadata(&self.path).ok();
        if let Some(directory) = self.directories.last_mut() {
            let inode = found.as_ref().map(fs::Metadata::ino);
            let is_replayed = inode.is_some_and(|inode| directory.inodes.contains(&inode));
            if is_replayed || !directory.names.insert(name) {
                return Err(occurs_twice());
            }
        }

        let is_kept = found.is_some_and(|found| match kind {
            EntryKind::File => found.is_file(),
            EntryKind::Directory => found.is_dir(),
            EntryKind::Symlink(_) => false,
        });
        if !is_kept {
            remove(&self.path)?;
        }
        Ok(is_kept)
    }

    /// Adds bytes to the current file. `is_saved` says that it already has them.
    pub(super) fn append(&mut self, content: &[u8], is_saved: bool) -> io::Result<()> {
        let Some(open) = &mut self.file else {
            return Ok(());
        };

        let start = open.n_bytes;
        open.n_bytes += content.len() as u64;
        if open.n_bytes > open.declared_bytes {
            return Err(io::Error::other(format!(
                "it has more than the {} bytes that it declares",
                open.declared_bytes
            )));
        }

        if !is_saved {
            open.file.write_all_at(content, start)?;
            #[cfg(target_os = "linux")]
            if start / WRITE_BACK_BYTES < open.n_bytes / WRITE_BACK_BYTES {
                let from = start - start % WRITE_BACK_BYTES;
                let n_bytes = std::num::NonZeroU64::new(WRITE_BACK_BYTES);
                // This advice starts to write dirty pages, and leaves them in the cache. The sync
                // reports any failure.
                let _ =
                    rustix::fs::fadvise(&open.file, from, n_bytes, rustix::fs::Advice::DontNeed);
            }
        }
        Ok(())
    }
}

impl OpenFile {
    /// Checks the file's size and sets its time. A replayed file loses any surplus bytes.
    fn finish(self, is_replaying: bool) -> io::Result<()> {
        if self.n_bytes != self.declared_bytes {
            let name = self.path.file_name().unwrap_or_default();
            return Err(io::Error::other(format!(
                "{name:?} has {} bytes, but declares {}",
                self.n_bytes, self.declared_bytes
            )));
        }

        if is_replaying {
            self.file.set_len(self.n_bytes)?;
        }
        if let Some(mtime) = self.mtime {
            self.file.set_modified(mtime)?;
        }

        // Linux syncs all files at once at the end.
        #[cfg(not(target_os = "linux"))]
        self.file.sync_data()?;
        Ok(())
    }
}

impl Directory {
    /// Removes the entries that have not been replayed.
    fn remove_others(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if !self.names.contains(&entry.file_name()) {
                remove(&entry.path())?;
            }
        }
        Ok(())
    }
}

/// Removes whatever is at a path, without following a link.
fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(()),
        Err(cause) => Err(cause),
    }
}

/// Sets the modification time of a symbolic link itself.
fn set_link_time(path: &Path, (seconds, nanos): (i64, u32)) -> io::Result<()> {
    use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, utimensat};
    let times = Timestamps {
        last_access: Timespec {
            tv_sec: 0,
            tv_nsec: UTIME_OMIT,
        },
        last_modification: Timespec {
            tv_sec: seconds,
            tv_nsec: nanos.min(999_999_999).into(),
        },
    };
    Ok(utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW)?)
}

fn occurs_twice() -> io::Error {
    io::Error::other(
        "the name occurs twice, or this file system does not tell it apart from another",
    )
}

fn time_of((seconds, nanos): (i64, u32)) -> Option<SystemTime> {
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let time = if seconds < 0 {
        UNIX_EPOCH.checked_sub(whole)
    } else {
        UNIX_EPOCH.checked_add(whole)
    };
    time?.checked_add(Duration::from_nanos(nanos.into()))
}

#[cfg(test)]
mod tests {
    use cluster_types::Cid;

    use super::*;

    fn entry(kind: EntryKind, size: u64) -> Entry {
        Entry {
            cid: Cid::default(),
            kind,
            size,
            total: size,
            mode: None,
            mtime: None,
        }
    }

    #[test]
    fn resumed_run_does_not_overwrite_a_file_through_its_other_name() {
        for second in [EntryKind::File, EntryKind::Directory] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("A"), "upper").unwrap();
            // A hard link stands in for a file system that ignores case.
            if !dir.path().join("a").exists() {
                fs::hard_link(dir.path().join("A"), dir.path().join("a")).unwrap();
            }

            let mut saver = Saver::new(dir.path().to_owned(), true);
            saver.create(&entry(EntryKind::Directory, 0)).unwrap();
            saver.select(b"A");
            saver.create(&entry(EntryKind::File, 5)).unwrap();
            saver.append(b"upper", true).unwrap();
            saver.close(1).unwrap();

            saver.select(b"a");
            let refusal = saver.create(&entry(second, 0)).unwrap_err();
            assert!(refusal.to_string().contains("does not tell it apart"));
            assert_eq!(fs::read(dir.path().join("A")).unwrap(), b"upper");
        }
    }
}
