//! Atomic creation or replacement of a database: it is built in the subdirectory `next/`, synced, and renamed into
//! place.
//!
//! The rename of `data.mdb` is the only commit point. The directory itself is never renamed, so it may be a mount point
//! or a symbolic link. A leftover write-ahead log is ignored, because the new file holds no epoch for it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use cluster_compat::file::sync_directory;

use super::{DATA_FILE, Db, Mode, NEXT};
use crate::{Error, remove_path};

/// A newly built database that is not installed yet. Dropping it discards the database.
pub struct Staged {
    folder: PathBuf,
    /// Whether the directory was created for this database.
    is_folder_new: bool,
}

impl Staged {
    /// Lets `job` fill an empty database, in any number of transactions. The job also gets a directory for temporary files.
    pub fn build<R, E: From<Error>>(
        folder: &Path,
        map_size_bytes: u64,
        job: impl FnOnce(&Db, &Path) -> Result<R, E>,
    ) -> Result<(Self, R), E> {
        let staged = Self { folder: folder.to_owned(), is_folder_new: !folder.exists() };
        let next = folder.join(NEXT);
        super::make_folder(folder).and_then(|()| remove_path(&next)).map_err(|e| staged.failed(&e))?;
        let db = Db::open_for(&next, map_size_bytes, Mode::Filling)?;
        let answer = job(&db, &next)?;
        db.inner.env.force_sync().map_err(|e| db.inner.error(e))?;
        drop(db.into_last()?);
        Ok((staged, answer))
    }

    /// Installs this database in place of the old one, which must be closed. The change is durable when this returns.
    pub fn commit(self) -> Result<(), Error> {
        let next = self.folder.join(NEXT).join(DATA_FILE);
        File::open(&next)
            .and_then(|file| file.sync_all())
            .and_then(|()| fs::rename(&next, self.folder.join(DATA_FILE)))
            .and_then(|()| sync_directory(&self.folder))
            .and_then(|()| if self.is_folder_new { sync_directory(&self.folder.join("..")) } else { Ok(()) })
            .map_err(|e| self.failed(&e))
    }

    fn failed(&self, cause: &io::Error) -> Error {
        Error::Open { folder: self.folder.clone(), message: cause.to_string() }
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // If the removal fails, the next staged build removes the leftovers.
        let _ = remove_path(&self.folder.join(NEXT));
        if self.is_folder_new {
            // After a commit the directory is not empty, so this removal fails as intended.
            let _ = fs::remove_dir(&self.folder);
        }
    }
}
