//! The hidden directory in which a download is assembled, so that its target is either complete or absent.
//!
//! ```text
//! .ipfs-get-CID/content   the file, or the tree with its complete files; renamed to the target at the end
//!              /7.part    the beginning of the eighth file
//! ```
//!
//! Content never changes under its CID, so a later run can continue with what it finds here. It follows no link,
//! because the directory could have come from a download or an archive.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use cluster_compat::types::{Cid, FileKind};

/// Maximum number of characters of the CID in the directory's name. The end of a CID is its hash.
const MAX_CID_CHARS: usize = 64;

/// A staging directory that this process has locked. All methods perform blocking I/O.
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
        let directory =
            target.with_file_name(format!(".ipfs-get-{}", &cid[cid.len().saturating_sub(MAX_CID_CHARS)..]));
        let is_resumed = match DirBuilder::new().mode(0o700).create(&directory) {
            Err(cause) if cause.kind() == ErrorKind::AlreadyExists => true,
            created => created.map(|()| false)?,
        };
        let refusal = |why: &str| Err(io::Error::other(format!("{} {why}", directory.display())));
        // In a shared directory, another user could have prepared it with links or with false content.
        let metadata = fs::symlink_metadata(&directory)?;
        if is_resumed && !(metadata.is_dir() && metadata.uid() == rustix::process::geteuid().as_raw()) {
            return refusal("is not a directory of yours; remove it");
        }
        let lock = append(&directory.join("lock"), 0o666)?;
        if matches!(lock.try_lock(), Err(fs::TryLockError::WouldBlock)) {
            return refusal("is in use by another download of the same content");
        }
        Ok(Self { directory, is_resumed, _lock: lock })
    }

    /// Returns the path of what becomes the target.
    pub(super) fn content(&self) -> PathBuf {
        self.directory.join("content")
    }

    /// Returns the path at which file number `n` grows.
    pub(super) fn part(&self, n: usize) -> PathBuf {
        self.directory.join(format!("{n}.part"))
    }

    /// Returns whether an earlier run has created `path` as a `kind`. In the first run, another entry can only have the same
    /// path if the file system ignores case, which is an error.
    pub(super) fn has(&self, path: &Path, kind: FileKind) -> io::Result<bool> {
        match fs::symlink_metadata(path) {
            Ok(found) if self.is_resumed => match kind {
                FileKind::File if found.is_file() => Ok(true),
                FileKind::Directory if found.is_dir() => Ok(true),
                FileKind::Symlink if found.is_symlink() => Ok(true),
                _ => Err(foreign(path)),
            },
            Ok(_) => Err(io::Error::other(
                "this file system does not tell the name apart from that of another entry",
            )),
            Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(false),
            Err(cause) => Err(cause),
        }
    }

    pub(super) fn remove(self) -> io::Result<()> {
        fs::remove_dir_all(&self.directory)
    }
}

/// Creates or reopens a regular file in a staging directory. Performs blocking I/O.
pub(super) fn append(path: &Path, mode: u32) -> io::Result<File> {
    if fs::symlink_metadata(path).is_ok_and(|found| !found.is_file()) {
        return Err(foreign(path));
    }
    File::options().create(true).append(true).mode(mode).open(path)
}

fn foreign(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} is not part of this download; remove it if it is still there, and try again",
        path.display()
    ))
}
