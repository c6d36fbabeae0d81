//! The hidden directory in which a download is assembled, so that its target is either complete or
//! absent.
//!
//! ```text
//! .ipfs-get-CID/content   the file or the tree so far; renamed to the target at the end
//!              /journal   what a later run needs to verify it
//! ```
//!
//! Content never changes under its CID, so a later run can continue with what it finds here. It
//! follows no link, because the directory could have come from a download or an archive.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use cluster_types::Cid;

use super::journal::Journal;

/// Maximum number of characters of the CID in the directory's name. The end of a CID is its hash.
const MAX_CID_CHARS: usize = 64;

/// A staging directory that this process has locked. Its methods perform blocking I/O.
pub(super) struct Staging {
    pub(super) directory: PathBuf,
    /// Whether an earlier run has left the directory.
    pub(super) is_resumed: bool,
    _lock: File,
}

impl Staging {
    /// Creates or reopens the staging directory for `cid` beside `target`.
    pub(super) fn open(target: &Path, cid: Cid) -> io::Result<Self> {
        let cid = cid.to_string();
        let directory = target.with_file_name(format!(
            ".ipfs-get-{}",
            &cid[cid.len().saturating_sub(MAX_CID_CHARS)..]
        ));
        let is_resumed = match DirBuilder::new().mode(0o700).create(&directory) {
            Ok(()) => false,
            Err(cause) if cause.kind() == ErrorKind::AlreadyExists => true,
            Err(cause) => return Err(cause),
        };

        let refusal = |why: &str| Err(io::Error::other(format!("{} {why}", directory.display())));
        // In a shared directory, another user could have prepared it with links or with false
        // content.
        let metadata = fs::symlink_metadata(&directory)?;
        let is_ours = metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw();
        if is_resumed && !is_ours {
            return refusal("is not a directory of yours; remove it");
        }

        let lock = append(&directory.join("lock"), 0o666)?;
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return refusal("is in use by another download of the same content");
        }

        Ok(Self {
            directory,
            is_resumed,
            _lock: lock,
        })
    }

    /// Returns the path of what becomes the target.
    pub(super) fn content(&self) -> PathBuf {
        self.directory.join("content")
    }

    pub(super) fn journal(&self) -> io::Result<Journal> {
        append(&self.directory.join("journal"), 0o600).map(Journal::new)
    }

    /// Makes the content durable. Otherwise a power cut could leave wrong bytes under the final
    /// name.
    pub(super) async fn sync(&self) -> io::Result<()> {
        let directory = self.directory.clone();
        let content = self.content();
        let sync = move || {
            if fs::symlink_metadata(&content)?.is_file() {
                File::open(content)?.sync_data()
            } else {
                sync_tree(&File::open(directory)?)
            }
        };

        tokio::task::spawn_blocking(sync)
            .await
            .map_err(io::Error::other)
            .flatten()
    }

    pub(super) fn remove(self) -> io::Result<()> {
        fs::remove_dir_all(&self.directory)
    }
}

/// Creates or reopens a regular file in a staging directory. Performs blocking I/O.
fn append(path: &Path, mode: u32) -> io::Result<File> {
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(foreign(path));
    }

    File::options()
        .create(true)
        .read(true)
        .append(true)
        .mode(mode)
        .open(path)
}

/// Syncs the whole file system, which is much faster than a sync for each of many files.
#[cfg(target_os = "linux")]
fn sync_tree(directory: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(directory)?)
}

/// Syncs only the directory, because each file has been synced when it was complete.
#[cfg(not(target_os = "linux"))]
fn sync_tree(directory: &File) -> io::Result<()> {
    directory.sync_all()
}

fn foreign(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} is not part of this download; remove it if it is still there, and try again",
        path.display()
    ))
}
