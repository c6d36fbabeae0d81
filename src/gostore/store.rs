//! A Go peer's key-value datastore, whichever engine wrote it.

use std::fs::File;
use std::path::Path;

use crate::badger::{self, ValueLog};
use crate::directory::{self, Directory};
use crate::error::{Error, InFile as _, damaged};
use crate::merge::{Kind, Merge};
use crate::pebble;

/// Streams the keys and values of a Pebble, LevelDB or Badger directory in key order. All methods
/// perform blocking I/O.
pub struct Store {
    merge: Merge,
    value_log: Option<ValueLog>,
    n_table_bytes: u64,
    _locks: [Option<File>; 2],
}

impl Store {
    /// Opens the store in `path`, and sorts its write-ahead logs. `scratch` is a directory for
    /// temporary files.
    pub fn open(path: &Path, scratch: &Path) -> Result<Self, Error> {
        let locks = [directory::lock(path)?, directory::lock(&path.join("LOCK"))?];
        let directory = Directory::list(path)?;

        let (merge, value_log) = if directory.has(badger::MANIFEST) {
            let (merge, value_log) = badger::open(&directory, scratch)?;
            (merge, Some(value_log))
        } else if let Some(manifest) = pebble::manifest_path(&directory)? {
            (pebble::open(&directory, &manifest, scratch)?, None)
        } else {
            return Err(damaged(
                "it has no MANIFEST, CURRENT or marker.manifest file",
            ))
            .in_file(path);
        };

        let tables = directory
            .names
            .iter()
            .filter(|name| name.ends_with(".sst") || name.ends_with(".ldb"));
        let n_table_bytes = tables
            .filter_map(|name| Some(path.join(name).metadata().ok()?.len()))
            .sum();

        Ok(Self {
            merge,
            value_log,
            n_table_bytes,
            _locks: locks,
        })
    }

    /// Returns the next key and its value.
    #[allow(
        clippy::should_implement_trait,
        reason = "the result borrows from the store"
    )]
    pub fn next(&mut self) -> Result<Option<cluster_types::sort::Entry<'_>>, Error> {
        let Some(value_log) = &mut self.value_log else {
            return Ok(self.merge.next()?.map(|row| (row.key, row.value)));
        };

        while let Some(row) = self.merge.next()? {
            if !row.key.starts_with(badger::INTERNAL_PREFIX) {
                break;
            }
        }
        Ok(match self.merge.current() {
            Some(row) if row.kind == Kind::Pointer => Some((row.key, value_log.read(row)?)),
            row => row.map(|row| (row.key, row.value)),
        })
    }

    /// Returns roughly which fraction of the store has been read.
    pub fn progress(&self) -> f64 {
        (self.merge.n_bytes_read as f64 / self.n_table_bytes.max(1) as f64).min(1.0)
    }
}
