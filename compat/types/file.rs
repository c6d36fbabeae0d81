//! Atomic and durable replacement of files, and files that only their owner may read.

use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

/// Size of the write buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// Mode of a file that only its owner may read and write.
const PRIVATE_MODE: u32 = 0o600;

/// A writer that replaces a file atomically. Data goes to a temporary file, so the target keeps its
/// old content until [`AtomicFile::commit`]. Dropping the writer removes the temporary file. All
/// methods perform blocking I/O.
pub struct AtomicFile {
    file: BufWriter<File>,
    temporary: PathBuf,
    target: PathBuf,
}

impl AtomicFile {
    /// Starts replacing `path`. A symbolic link is followed, and an existing file keeps its
    /// permissions.
    pub fn create(path: &Path) -> io::Result<Self> {
        Self::start(path, false)
    }

    /// Like [`AtomicFile::create`], but with the permissions that [`open_private`] gives.
    pub fn create_private(path: &Path) -> io::Result<Self> {
        Self::start(path, true)
    }

    fn start(path: &Path, is_private: bool) -> io::Result<Self> {
        let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let existing = fs::metadata(&target).ok();
        if existing
            .as_ref()
            .is_some_and(|existing| !existing.is_file())
        {
            return Err(io::Error::other("it is not a regular file"));
        }

        let mut temporary = target.clone().into_os_string();
        temporary.push(format!(".{:08x}.tmp", rand::random::<u32>()));
        let mode = if is_private { PRIVATE_MODE } else { 0o666 };
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&temporary)?;
        let this = Self {
            file: BufWriter::with_capacity(BUFFER_BYTES, file),
            temporary: temporary.into(),
            target,
        };

        if let Some(existing) = existing
            && !(is_private && is_open_to_all(&existing))
            && existing.permissions() != this.file.get_ref().metadata()?.permissions()
        {
            this.file
                .get_ref()
                .set_permissions(existing.permissions())?;
        }
        Ok(this)
    }

    /// Syncs the temporary file and renames it over the target. Afterwards the new content survives
    /// a power failure.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().sync_all()?;
        fs::rename(&self.temporary, &self.target)?;
        self.target.parent().map_or(Ok(()), sync_directory)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        // After a commit the temporary file no longer exists, so errors are ignored.
        let _ = fs::remove_file(&self.temporary);
    }
}

/// Opens a file, or creates it with mode 0600. An existing file that is open to all users gets that
/// mode too, but one that is shared only with a group keeps its mode. Performs blocking I/O.
pub fn open_private(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let file = options.create(true).mode(PRIVATE_MODE).open(path)?;

    // Devices and symbolic links keep their mode, because `/dev/stdout` leads to a file that
    // belongs to the caller.
    let is_exposed =
        fs::symlink_metadata(path).is_ok_and(|found| found.is_file() && is_open_to_all(&found));
    if is_exposed && let Err(cause) = file.set_permissions(Permissions::from_mode(PRIVATE_MODE)) {
        tracing::warn!(
            "other users can open {}; run chmod 600 on it: {cause}",
            path.display()
        );
    }
    Ok(file)
}

/// Leaves only its owner's permissions to a file or directory that is open to all users. Performs
/// blocking I/O.
pub fn close_to_others(path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    if !is_open_to_all(&found) {
        return Ok(());
    }

    fs::set_permissions(
        path,
        Permissions::from_mode(found.permissions().mode() & !0o077),
    )?;
    if is_open_to_all(&fs::metadata(path)?) {
        return Err(io::Error::other("the file system ignores permissions"));
    }
    Ok(())
}

fn is_open_to_all(file: &fs::Metadata) -> bool {
    file.permissions().mode() & 0o007 != 0
}

/// Syncs a directory's entries to disk, if the file system supports that. Performs blocking I/O.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory)?.sync_all() {
        Err(cause)
            if matches!(
                cause.kind(),
                ErrorKind::InvalidInput | ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

/// Syncs the directory that contains `path`, so that a new name survives a power failure. A
/// directory that the user may write to but not read cannot be synced, and is skipped. Performs
/// blocking I/O.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    match sync_directory(parent.unwrap_or(Path::new("."))) {
        Err(cause) if cause.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn private_file_is_closed_to_other_users_but_may_be_shared_with_a_group() {
        let writers: [fn(&Path); 2] = [
            |path| AtomicFile::create_private(path).unwrap().commit().unwrap(),
            |path| drop(open_private(File::options().append(true), path).unwrap()),
        ];
        for write in writers {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join("file");
            for (before, after) in [(None, 0o600), (Some(0o644), 0o600), (Some(0o640), 0o640)] {
                if let Some(mode) = before {
                    fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
                }
                write(&path);
                assert_eq!(
                    fs::metadata(&path).unwrap().permissions().mode() & 0o777,
                    after
                );
            }
        }
    }

    #[test]
    fn file_changes_only_on_commit_and_keeps_symlink_and_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let link = directory.path().join("link");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        symlink(&path, &link).unwrap();
        for (commits, expected) in [(false, "old"), (true, "new")] {
            let mut file = AtomicFile::create(&link).unwrap();
            file.write_all(b"new").and_then(|()| file.flush()).unwrap();
            if commits {
                file.commit().unwrap();
            } else {
                drop(file);
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
        }
        assert!(link.is_symlink());
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert!(AtomicFile::create(directory.path()).is_err());
    }
}
