//! Atomic and durable replacement of files.

use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Size of the write buffer.
const BUFFER_BYTES: usize = 64 << 10;

/// A writer that replaces a file atomically. Data goes to a temporary file, so the target keeps its old content until
/// [`AtomicFile::commit`]. Dropping the writer removes the temporary file. All methods perform blocking I/O.
pub struct AtomicFile {
    file: BufWriter<File>,
    temporary: PathBuf,
    target: PathBuf,
}

impl AtomicFile {
    /// Starts replacing `path`. A symbolic link is followed, and an existing file keeps its permissions.
    pub fn create(path: &Path) -> io::Result<Self> {
        let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let existing = fs::metadata(&target).ok();
        if existing.as_ref().is_some_and(|existing| !existing.is_file()) {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut temporary = target.clone().into_os_string();
        temporary.push(format!(".{:08x}.tmp", rand::random::<u32>()));
        let file = BufWriter::with_capacity(BUFFER_BYTES, File::create_new(&temporary)?);
        let this = Self { file, temporary: temporary.into(), target };
        if let Some(existing) = existing
            && existing.permissions() != this.file.get_ref().metadata()?.permissions()
        {
            this.file.get_ref().set_permissions(existing.permissions())?;
        }
        Ok(this)
    }

    /// Syncs the temporary file and renames it over the target. Afterwards the new content survives a power failure.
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

/// Syncs a directory's entries to disk, if the file system supports that. Performs blocking I/O.
pub fn sync_directory(directory: &Path) -> io::Result<()> {
    match File::open(directory)?.sync_all() {
        Err(cause) if matches!(cause.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn file_changes_only_on_commit_and_keeps_symlink_and_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let (path, link) = (directory.path().join("file"), directory.path().join("link"));
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        symlink(&path, &link).unwrap();
        for (commits, expected) in [(false, "old"), (true, "new")] {
            let mut file = AtomicFile::create(&link).unwrap();
            file.write_all(b"new").and_then(|()| file.flush()).unwrap();
            if commits {
                file.commit().unwrap()
            } else {
                drop(file)
            }
            assert_eq!(fs::read_to_string(&path).unwrap(), expected);
            assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
        }
        assert!(link.is_symlink());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(AtomicFile::create(directory.path()).is_err());
    }
}
