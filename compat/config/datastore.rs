//! The `datastore.*` sections: `lmdb`, and those of the Go implementation's four storage engines.
//!
//! Data is always stored in LMDB, at the location that `lmdb` gives. The other sections are parsed,
//! validated and written back. Only their `folder` is used, to find the data of a Go peer.

use std::path::{Path, PathBuf};

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{NonEmpty, NonEmptyNamed, Options, section};
use super::engines::{Badger3Options, BadgerOptions, LeveldbOptions, PebbleOptions};
use super::section::{Component, Section, require, require_valid};

const MIN_MAP_SIZE_BYTES: u64 = 16_777_216;
/// The Go implementation 1.1.6 requires at least 13, but releases 1.0.5 to 1.0.7 wrote 1.
const FORMAT_MAJOR_VERSIONS: std::ops::RangeInclusive<i64> = 1..=24;

/// The datastore sections. CRDT consensus requires one Go engine's section, the `lmdb` section, or
/// both.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Datastore {
    /// Settings of the Go implementation's Badger 1 storage engine (`datastore.badger`).
    pub badger: Section<Badger>,
    /// Settings of the Go implementation's Badger 3 storage engine (`datastore.badger3`).
    pub badger3: Section<Badger3>,
    /// Settings of the Go implementation's LevelDB storage engine (`datastore.leveldb`).
    pub leveldb: Section<Leveldb>,
    /// Settings of the LMDB database (`datastore.lmdb`). They apply even if the file omits this
    /// section.
    pub lmdb: Section<Lmdb>,
    /// Settings of Pebble, the Go implementation's default storage engine (`datastore.pebble`).
    pub pebble: Section<Pebble>,
}

impl Datastore {
    /// Returns the name of the configured storage engine like [`Self::chosen`], but `None` instead
    /// of an error.
    pub fn present(&self) -> Option<&'static str> {
        self.chosen().ok()
    }

    /// Returns the name of the one Go engine whose section is present, or `lmdb` if only that
    /// section is. If the choice is missing or ambiguous, the error starts with Go's message and
    /// explains which sections were found.
    pub fn chosen(&self) -> Result<&'static str, Error> {
        let folders = self
            .folders()
            .into_iter()
            .filter(|(name, present, _)| *present && *name != "lmdb");
        let names: Vec<&'static str> = folders.map(|(name, _, _)| name).collect();

        match &names[..] {
            [] if self.lmdb.present => Ok("lmdb"),
            [name] => Ok(name),
            [] => Err(Error::NoDatastore),
            _ => Err(Error::SeveralDatastores(names)),
        }
    }

    /// Returns the name and data directory of each Go engine. `config_dir` is the configuration
    /// directory.
    ///
    /// A directory that contains the configuration or the LMDB database is omitted, because its
    /// files need not come from a Go peer.
    pub fn reference_folders(&self, config_dir: &Path) -> Vec<(&'static str, PathBuf)> {
        let lmdb_path = self.lmdb.path(config_dir);
        let folders = self
            .folders()
            .into_iter()
            .filter(|(name, _, _)| *name != "lmdb");
        folders
            .map(|(name, _, own)| (name, config_dir.join(own)))
            .filter(|(_, path)| !config_dir.starts_with(path) && !lmdb_path.starts_with(path))
            .collect()
    }

    fn folders(&self) -> [(&'static str, bool, &str); 5] {
        [
            ("badger", self.badger.present, &self.badger.folder),
            ("badger3", self.badger3.present, &self.badger3.folder),
            ("leveldb", self.leveldb.present, &self.leveldb.folder),
            ("lmdb", self.lmdb.present, &self.lmdb.folder),
            ("pebble", self.pebble.present, &self.pebble.folder),
        ]
    }
}

section! {
    /// Configuration of the LMDB database in which ipfs-cluster-rs stores its data.
    Lmdb, LmdbTable = "lmdb.jsonConfig" {
        /// Database directory, relative to the configuration directory. `~/` means the home
        /// directory. Default `lmdb`.
        pub folder: String = "lmdb".to_owned() => "Folder" NonEmpty unless_default;
        /// Address space reserved for the database, in bytes. Default 1 TiB. Must be at least
        /// 16 MiB.
        pub map_size_bytes: u64 = 1_099_511_627_776 => "MapSizeBytes" NonEmpty unless_default;
    }
}

impl Lmdb {
    /// Returns the database directory. `config_dir` is the configuration directory.
    pub fn path(&self, config_dir: &Path) -> PathBuf {
        resolve_data_path(config_dir, Path::new(&self.folder))
    }
}

/// Resolves a configured data path against `config_dir`. A leading `~` expands to the home
/// directory, unless `config_dir` contains an entry named `~`.
pub(super) fn resolve_data_path(config_dir: &Path, path: &Path) -> PathBuf {
    let literal = config_dir.join(path);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !config_dir.join("~").exists() => home.join(rest),
        _ => literal,
    }
}

impl Component for Lmdb {
    fn key(&self) -> &'static str {
        "lmdb"
    }

    fn validate(&self) -> Result<(), Error> {
        require_valid(
            self.map_size_bytes >= MIN_MAP_SIZE_BYTES,
            "lmdb.map_size_bytes",
        )
    }
}

/// Declares the configuration section of one Badger version.
macro_rules! badger {
    ($(#[$meta:meta])* $name:ident, $table:ident, $options:ident, $key:literal, $go:literal) => {
        section! {
            $(#[$meta])*
            $name, $table = $go {
                /// Data directory of the Go implementation, relative to the configuration
                /// directory.
                pub folder: String = $key.to_owned() => "Folder" NonEmpty unless_default;
                gc_discard_ratio: f64 = 0.2 => "GCDiscardRatio" NonEmpty;
                gc_interval: Duration = Duration::from_mins(15) => "GCInterval" NonEmptyNamed("badger.gc_interval");
                gc_sleep: Duration = Duration::from_secs(10) => "GCSleep" NonEmptyNamed("badger.gc_sleep");
                badger_options: $options = $options::default() => "BadgerOptions" Options;
            }
        }

        impl Component for $name {
            fn key(&self) -> &'static str {
                $key
            }

            fn validate(&self) -> Result<(), Error> {
                let valid = self.gc_discard_ratio > 0.0 && self.gc_discard_ratio < 1.0;
                require(valid, "gc_discard_ratio", "must be more than 0 and less than 1")
            }
        }
    };
}

badger!(
    /// Configuration of the Go implementation's Badger 1 engine.
    Badger,
    BadgerTable,
    BadgerOptions,
    "badger",
    "badger.jsonConfig"
);
badger!(
    /// Configuration of the Go implementation's Badger 3 engine.
    Badger3,
    Badger3Table,
    Badger3Options,
    "badger3",
    "badger3.jsonConfig"
);

section! {
    /// Configuration of the Go implementation's LevelDB engine.
    Leveldb, LeveldbTable = "leveldb.jsonConfig" {
        /// Data directory of the Go implementation, relative to the configuration directory.
        pub folder: String = "leveldb".to_owned() => "Folder" NonEmpty unless_default;
        leveldb_options: LeveldbOptions = LeveldbOptions::default() => "LevelDBOptions" Options;
    }
}

impl Component for Leveldb {
    fn key(&self) -> &'static str {
        "leveldb"
    }
}

section! {
    /// Configuration of Pebble, the Go implementation's default engine.
    Pebble, PebbleTable = "pebble.jsonConfig" {
        /// Data directory of the Go implementation, relative to the configuration directory.
        pub folder: String = "pebble".to_owned() => "Folder" NonEmpty unless_default;
        pebble_options: PebbleOptions = PebbleOptions::default() => "PebbleOptions" Options;
    }
}

impl Component for Pebble {
    fn key(&self) -> &'static str {
        "pebble"
    }

    /// Validates the Pebble options. As in the Go implementation, zero is accepted because Pebble
    /// replaces it by a default.
    fn validate(&self) -> Result<(), Error> {
        let options = &self.pebble_options;
        let mut lines = Vec::new();

        let stop = options.l0_stop_writes_threshold;
        let compaction = options.l0_compaction_threshold;
        if stop != 0 && stop < compaction {
            lines.push(format!(
                "L0StopWritesThreshold ({stop}) must be >= L0CompactionThreshold ({compaction})"
            ));
        }

        let size = options.mem_table_size;
        if size >= u64::from(u32::MAX) {
            lines.push(format!("MemTableSize ({size}) must be < {}", u32::MAX));
        }

        let memtables = options.mem_table_stop_writes_threshold;
        if memtables != 0 && memtables < 2 {
            lines.push(format!(
                "MemTableStopWritesThreshold ({memtables}) must be >= 2"
            ));
        }

        let version = options.format_major_version;
        if version != 0 && !FORMAT_MAJOR_VERSIONS.contains(&version) {
            lines.push(format!(
                "FormatMajorVersion ({version}) must be between 13 and 24"
            ));
        }

        if lines.is_empty() {
            Ok(())
        } else {
            Err(Error::PebbleOptions(lines))
        }
    }
}
