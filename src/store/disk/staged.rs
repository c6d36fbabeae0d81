//! The one way to create or replace a database: it is built in `next/` within its directory, synced, and renamed into place.
//!
//! That rename of `data.mdb` is the only commit point. The directory itself is never renamed, so it may be a mount point
//! or a symbolic link. A `wal` that is left behind cannot mix with the new file, which names no epoch of it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use cluster_compat::file::sync_directory;

use super::{DATA_FILE, Db, Mode, NEXT};
use crate::{Error, remove_path};

/// A database that is not in use yet. Dropping it discards it.
pub struct Staged {
    folder: PathBuf,
    /// Whether `folder` was created for it.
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

    /// Puts it in the place of the old database, which must be closed. The change is durable when this returns.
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
        // The next build removes what is left behind.
        let _ = remove_path(&self.folder.join(NEXT));
        if self.is_folder_new {
            // This fails after a commit, because the directory is not empty.
            let _ = fs::remove_dir(&self.folder);
        }
    }
}
