//! The lock that allows only one process per configuration directory.
//!
//! Like the Go implementation, this module takes a POSIX write lock on the whole of `cluster.lock`,
//! so Go and Rust peers exclude each other. The file is empty and is deleted on release. A file
//! left by a crash holds no lock and is harmless.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use cluster_compat::config::{self, go_error, make_folder};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

/// Name of the lock file.
const NAME: &str = "cluster.lock";

/// Maximum number of attempts to lock. An attempt is repeated if another process deletes the file
/// between open and lock.
const MAX_ATTEMPTS: usize = 16;

/// Why a directory cannot be locked or unlocked. The messages match the Go implementation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directory cannot be created.
    #[error(transparent)]
    Directory(#[from] config::Error),
    /// The named operation failed on the lock file.
    #[error("{}", go_error(.0, .1, .2))]
    File(&'static str, PathBuf, io::Error),
    /// The file has content, so it is not a lock file and must not be deleted.
    #[error("cannot acquire lock: can't Lock file {0:?}: has non-zero size")]
    NotEmpty(PathBuf),
    /// Another process holds the lock.
    #[error("lock {}: someone else has the lock", .0.display())]
    Held(PathBuf),
}

/// An exclusive lock on a directory. Dropping it releases the lock; [`Lock::release`] also reports
/// errors.
#[derive(Debug)]
pub struct Lock {
    path: PathBuf,
    /// The open lock file. POSIX releases the lock when the process closes any descriptor of this
    /// file, so no other code may open it.
    file: Option<File>,
}

impl Lock {
    /// Locks `folder`, creating it if necessary.
    pub fn take(folder: &Path) -> Result<Self, Error> {
        Self::take_file(folder, NAME)
    }

    /// Like [`Lock::take`], with another name for the file. Kubo locks its repository in the same
    /// way.
    pub(crate) fn take_file(folder: &Path, name: &str) -> Result<Self, Error> {
        make_folder(folder)?;
        let path = folder.join(name);
        let failed = |reason| Error::File("lock", path.clone(), reason);

        for _ in 0..MAX_ATTEMPTS {
            let file = open(&path).map_err(failed)?;
            let meta = file.metadata().map_err(failed)?;
            if meta.len() > 0 {
                return Err(Error::NotEmpty(path));
            }

            match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => {}
                // POSIX allows either code for a lock that is held.
                Err(Errno::AGAIN | Errno::ACCESS) => return Err(Error::Held(path)),
                Err(reason) => return Err(failed(reason.into())),
            }

            // The previous holder may have deleted the file between the open and the lock. A lock
            // on a deleted file excludes no other process, so the attempt is repeated.
            let is_same_file = std::fs::metadata(&path)
                .is_ok_and(|now| now.ino() == meta.ino() && now.dev() == meta.dev());
            if is_same_file {
                return Ok(Self {
                    path,
                    file: Some(file),
                });
            }
        }

        Err(Error::Held(path))
    }

    /// Fails if another process holds the lock of `folder`.
    pub fn check(folder: &Path) -> Result<(), Error> {
        if folder.join(NAME).exists() {
            Self::take(folder)?.release()
        } else {
            Ok(())
        }
    }

    /// Returns whether another process holds the lock of `folder`, without taking it. This process
    /// must not hold the lock, because closing the file would release it.
    pub(crate) fn is_held(folder: &Path) -> Result<bool, Error> {
        let path = folder.join(NAME);
        let holder = File::open(&path).and_then(|file| {
            fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).map_err(io::Error::from)
        });
        match holder {
            Ok(holder) => Ok(holder.is_some()),
            Err(reason) if reason.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(reason) => Err(Error::File("open", path, reason)),
        }
    }

    /// Deletes the lock file and releases the lock.
    pub fn release(mut self) -> Result<(), Error> {
        self.close()
    }

    fn close(&mut self) -> Result<(), Error> {
        let Some(_file) = self.file.take() else {
            return Ok(());
        };

        // The file is deleted before it is unlocked. Otherwise this could delete a file that
        // another process has just locked.
        match std::fs::remove_file(&self.path) {
            Err(reason) if reason.kind() != io::ErrorKind::NotFound => {
                Err(Error::File("remove", self.path.clone(), reason))
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if let Err(reason) = self.close() {
            tracing::warn!(target: "service", "{reason}");
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o666)
        .open(path)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Environment variables that make the test below act as the child process. The value is the
    /// directory to lock.
    const CHILD_TAKES: &str = "CLUSTER_TEST_LOCK_TAKE";
    const CHILD_CHECKS: &str = "CLUSTER_TEST_LOCK_CHECK";

    /// Runs the test below again in a child process, with `variable` set, and returns whether the
    /// child succeeded. A second process is needed because POSIX locks never conflict within one
    /// process.
    fn succeeds_in_child(variable: &str, folder: &Path) -> bool {
        let output = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "daemon::lock::tests::lock_excludes_other_processes_until_it_is_released",
            ])
            .env(variable, folder)
            .output()
            .unwrap();
        output.status.success()
    }

    #[test]
    fn lock_excludes_other_processes_until_it_is_released() {
        if let Some(folder) = std::env::var_os(CHILD_TAKES) {
            Lock::take(Path::new(&folder)).unwrap();
            return;
        }
        if let Some(folder) = std::env::var_os(CHILD_CHECKS) {
            Lock::check(Path::new(&folder)).unwrap();
            return;
        }
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path().join("deep/er");
        let lock = Lock::take(&folder).unwrap();
        assert!(folder.join(NAME).exists());
        assert!(!succeeds_in_child(CHILD_TAKES, &folder));
        assert!(!succeeds_in_child(CHILD_CHECKS, &folder));
        lock.release().unwrap();
        assert!(succeeds_in_child(CHILD_CHECKS, &folder));
        assert!(!folder.join(NAME).exists());
        drop(Lock::take(&folder).unwrap());
        assert!(!folder.join(NAME).exists());
    }

    #[test]
    fn non_empty_lock_file_is_refused_and_kept() {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join(NAME);
        std::fs::write(&path, "x").unwrap();
        let reason = Lock::take(temp.path()).unwrap_err().to_string();
        let expected = format!(
            "cannot acquire lock: can't Lock file \"{}\": has non-zero size",
            path.display()
        );
        assert_eq!(reason, expected);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "x");
    }

    #[test]
    fn stale_lock_file_does_not_prevent_locking() {
        let temp = tempfile::tempdir().unwrap();
        std::fs::write(temp.path().join(NAME), "").unwrap();
        Lock::take(temp.path()).unwrap().release().unwrap();
    }
}
