//! Atomic creation or replacement of a database: it is built in the subdirectory `next/`, synced,
//! and renamed into place.
//!
//! The rename of `data.mdb` is the only commit point. The directory itself is never renamed, so it
//! may be a mount point or a symbolic link. A leftover write-ahead log is ignored, because the new
//! file holds no epoch for it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use cluster_types::file::sync_directory;

use super::{DATA_FILE, Db, Mode, STAGING_DIR};
use crate::{Error, remove_path};

/// A newly built database that is not installed yet. Dropping it discards the database.
pub struct Staged {
    dir: PathBuf,
    /// Whether the directory was created for this database.
    is_dir_new: bool,
}

impl Staged {
    /// Lets `job` fill an empty database, in any number of transactions. The job also gets a
    /// directory for temporary files.
    pub fn build<R, E: From<Error>>(
        dir: &Path,
        map_size_bytes: u64,
        job: impl FnOnce(&Db, &Path) -> Result<R, E>,
    ) -> Result<(Self, R), E> {
        let staged = Self {
            dir: dir.to_owned(),
            is_dir_new: !dir.exists(),
        };
        let next = dir.join(STAGING_DIR);
        super::create_private_dir(dir)
            .and_then(|()| remove_path(&next))
            .map_err(|e| staged.failed(&e))?;

        let db = Db::open_for(&next, map_size_bytes, Mode::Filling)?;
        let result = job(&db, &next)?;

        db.inner.env.force_sync().map_err(|e| db.inner.error(e))?;
        drop(db.into_last()?);
        Ok((staged, result))
    }

    /// Installs this database in place of the old one, which must be closed. The change is durable
    /// when this returns.
    pub fn commit(self) -> Result<(), Error> {
        self.install().map_err(|e| self.failed(&e))
    }

    fn install(&self) -> io::Result<()> {
        let next = self.dir.join(STAGING_DIR).join(DATA_FILE);
        File::open(&next)?.sync_all()?;
        fs::rename(&next, self.dir.join(DATA_FILE))?;

        sync_directory(&self.dir)?;
        if self.is_dir_new {
            sync_directory(&self.dir.join(".."))?;
        }
        Ok(())
    }

    fn failed(&self, cause: &io::Error) -> Error {
        Error::Open {
            folder: self.dir.clone(),
            message: cause.to_string(),
        }
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        // If the removal fails, the next staged build removes the leftovers.
        let _ = remove_path(&self.dir.join(STAGING_DIR));
        if self.is_dir_new {
            // After a commit the directory is not empty, so this removal fails as intended.
            let _ = fs::remove_dir(&self.dir);
        }
    }
}
