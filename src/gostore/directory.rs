//! Read-only access to the files of a Go peer, and to their locks.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use sha2::{Digest as _, Sha256};

use crate::bytes::{MAX_BLOCK_BYTES, ends_early};
use crate::error::{Decoded, Error, Fault, InFile as _, require};

/// The sorted list of a directory's entries.
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    pub(crate) names: Vec<String>,
}

impl Directory {
    pub(crate) fn list(path: &Path) -> Result<Self, Error> {
        let names = fs::read_dir(path)
            .in_file(path)?
            .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        let mut names: Vec<String> = names.collect::<io::Result<_>>().in_file(path)?;
        names.retain(|name| name != "lost+found" && !name.starts_with('.'));
        names.sort_unstable();

        Ok(Self {
            path: path.to_owned(),
            names,
        })
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names
            .binary_search_by(|other| other.as_str().cmp(name))
            .is_ok()
    }

    /// Returns the path of a file such as `000012.sst`.
    pub(crate) fn numbered(&self, number: u64, extension: &str) -> PathBuf {
        self.path.join(format!("{number:06}.{extension}"))
    }

    /// Returns the numbers of the files with an extension, in ascending order.
    pub(crate) fn numbers(&self, extension: &str) -> Vec<u64> {
        let number = |name: &String| {
            name.strip_suffix(extension)?
                .strip_suffix('.')?
                .parse()
                .ok()
        };
        let mut numbers: Vec<u64> = self.names.iter().filter_map(number).collect();
        numbers.sort_unstable();
        numbers
    }
}

/// Returns whether a directory may hold a Go datastore. An unreadable one may, so that opening it
/// reports the error.
pub fn has_files(path: &Path) -> bool {
    // These files are all that exists if a Go peer was stopped while it created the store.
    let is_preliminary = |name: &String| {
        ["LOCK", "LOG", "MANIFEST-000001", "MANIFEST-REWRITE"].contains(&name.as_str())
    };
    path.is_dir()
        && !Directory::list(path).is_ok_and(|directory| directory.names.iter().all(is_preliminary))
}

/// A summary of a directory's file names, sizes and modification times. It changes whenever a Go
/// peer has run.
#[derive(Debug, Clone, Copy)]
pub struct Fingerprint {
    /// The hash of the summary.
    pub digest: [u8; 32],
    /// The latest modification time of a file.
    pub modified_at: SystemTime,
}

impl Fingerprint {
    /// Computes the fingerprint without opening a file. Performs blocking I/O.
    pub fn of(path: &Path) -> Result<Self, Error> {
        let mut digest = Sha256::new();
        let mut modified_at = SystemTime::UNIX_EPOCH;
        for name in Directory::list(path)?.names {
            let path = path.join(&name);
            let file = path.metadata().in_file(&path)?;
            digest.update(format!(
                "{name}/{}/{}.{}/",
                file.len(),
                file.mtime(),
                file.mtime_nsec()
            ));
            modified_at = modified_at.max(file.modified().in_file(&path)?);
        }

        Ok(Self {
            digest: digest.finalize().into(),
            modified_at,
        })
    }
}

/// A file that is read at offsets.
pub(crate) struct Input {
    pub(crate) file: File,
    pub(crate) len: u64,
}

impl Input {
    pub(crate) fn open(path: &Path) -> Decoded<Self> {
        let file = File::open(path)?;
        Ok(Self {
            len: file.metadata()?.len(),
            file,
        })
    }

    pub(crate) fn read(&self, offset: u64, n_bytes: u64) -> Decoded<Vec<u8>> {
        if offset.checked_add(n_bytes).is_none_or(|end| end > self.len) {
            return Err(ends_early());
        }
        require(n_bytes <= MAX_BLOCK_BYTES as u64, "a block is too large")?;

        let mut data = vec![0; n_bytes as usize];
        self.file.read_exact_at(&mut data, offset)?;
        Ok(data)
    }

    /// Reads the `n_bytes` that precede `end`, and moves `end` to their start.
    pub(crate) fn read_before(&self, end: &mut u64, n_bytes: u64) -> Decoded<Vec<u8>> {
        *end = end.checked_sub(n_bytes).ok_or_else(ends_early)?;
        self.read(*end, n_bytes)
    }

    /// Reads `n_bytes`, or fewer at the end of the file.
    pub(crate) fn read_up_to(&self, offset: u64, n_bytes: u64) -> Decoded<Vec<u8>> {
        self.read(
            offset.min(self.len),
            n_bytes.min(self.len.saturating_sub(offset)),
        )
    }
}

/// Takes a shared lock on a file or directory, which keeps a Go peer out until the result is
/// dropped. Returns `None` if the path does not exist.
///
/// Pebble locks with `fcntl`, and the other libraries with `flock`. A file system without locks is
/// no obstacle, because no Go peer can run on it.
pub(crate) fn lock(path: &Path) -> Result<Option<File>, Error> {
    let file = match File::open(path) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.in_file(path)?,
    };

    let is_locked = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
        || matches!(
            fcntl_lock(&file, FlockOperation::NonBlockingLockShared),
            Err(Errno::AGAIN | Errno::ACCESS)
        );
    if is_locked {
        Err(Fault::Locked).in_file(path)
    } else {
        Ok(Some(file))
    }
}
