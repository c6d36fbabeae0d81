//! The `datastore.*` sections: ours, and those of the reference's four engines.
//!
//! Data is kept in LMDB whichever section is present, where `lmdb` puts it. The sections of the other engines are read,
//! checked and written back, and their `folder` is where the reference keeps its data; nothing else of them has effect.

use std::path::{Path, PathBuf};

use super::declare::{Kept, KeptAs, Options, section};
use super::engines::{Badger3Options, BadgerOptions, LeveldbOptions, PebbleOptions};
use super::section::{Component, Section, require};
use crate::go::time::Duration;

const MIN_MAP_SIZE_BYTES: u64 = 16_777_216;
const FORMAT_MAJOR_VERSIONS: std::ops::RangeInclusive<i64> = 13..=24;

/// The datastore sections. With CRDT consensus one of the reference's is present, or `lmdb`, or both.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Datastore {
    /// The reference's oldest engine.
    pub badger: Section<Badger>,
    /// Its third version.
    pub badger3: Section<Badger3>,
    /// LevelDB.
    pub leveldb: Section<Leveldb>,
    /// Ours: these values count whichever section is present.
    pub lmdb: Section<Lmdb>,
    /// The reference's default.
    pub pebble: Section<Pebble>,
}

impl Datastore {
    /// The name of the section that a configuration is for, see [`Self::chosen`]; `None` if that is not clear.
    pub fn present(&self) -> Option<&'static str> {
        self.chosen().ok()
    }

    /// The one of the reference's sections that is present, or `lmdb` where none is. The error begins with the
    /// reference's text and names what was found.
    pub fn chosen(&self) -> Result<&'static str, String> {
        let folders = self.folders().into_iter().filter(|(name, present, _)| *present && *name != "lmdb");
        let names: Vec<&'static str> = folders.map(|(name, _, _)| name).collect();
        match &names[..] {
            [] if self.lmdb.present => Ok("lmdb"),
            [name] => Ok(name),
            [] => Err(
                "unknown datastore: the configuration has none of the sections datastore.pebble, .badger3, \
                       .badger, .leveldb and .lmdb"
                    .to_owned(),
            ),
            names => Err(format!(
                "unknown datastore: the configuration has the sections datastore.{}; leave one of them",
                names.join(" and datastore.")
            )),
        }
    }

    /// Where the reference's engines keep their data, given the configuration folder: name and folder. Those that hold
    /// the configuration or our own data are left out: their content does not show which program wrote it.
    pub fn reference_folders(&self, folder: &Path) -> Vec<(&'static str, PathBuf)> {
        let ours = self.lmdb.path(folder);
        let folders = self.folders().into_iter().filter(|(name, _, _)| *name != "lmdb");
        folders
            .map(|(name, _, own)| (name, folder.join(own)))
            .filter(|(_, place)| !folder.starts_with(place) && !ours.starts_with(place))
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
    /// Our database.
    Lmdb, LmdbTable = "lmdb.jsonConfig" {
        /// Its folder, relative to the configuration folder; `~/` is the home folder. Default `lmdb`.
        pub folder: String = "lmdb".to_owned() => "Folder" Kept unless_default;
        /// Address space for the database, in bytes. Default 1 TiB, at least 16 MiB.
        pub map_size_bytes: u64 = 1_099_511_627_776 => "MapSizeBytes" Kept unless_default;
    }
}

impl Lmdb {
    /// The folder, given the configuration folder.
    pub fn path(&self, folder: &Path) -> PathBuf {
        place(folder, Path::new(&self.folder))
    }
}

/// Where a user's path for data leads that begins at `folder`. No shell has looked at it, so `~` is still the home folder
/// here, unless `folder` holds one of that name.
pub(super) fn place(folder: &Path, path: &Path) -> PathBuf {
    let literal = folder.join(path);
    match (path.strip_prefix("~"), std::env::home_dir()) {
        (Ok(rest), Some(home)) if !folder.join("~").exists() => home.join(rest),
        _ => literal,
    }
}

impl Component for Lmdb {
    fn key(&self) -> &'static str {
        "lmdb"
    }

    fn validate(&self) -> Result<(), String> {
        require(self.map_size_bytes >= MIN_MAP_SIZE_BYTES, "lmdb.map_size_bytes is invalid")
    }
}

/// Declares a badger section.
macro_rules! badger {
    ($(#[$meta:meta])* $name:ident, $table:ident, $options:ident, $key:literal, $go:literal) => {
        section! {
            $(#[$meta])*
            $name, $table = $go {
                /// Where the reference keeps its data, relative to the configuration folder.
                pub folder: String = $key.to_owned() => "Folder" Kept unless_default;
                gc_discard_ratio: f64 = 0.2 => "GCDiscardRatio" Kept;
                gc_interval: Duration = Duration::from_mins(15) => "GCInterval" KeptAs("badger.gc_interval");
                gc_sleep: Duration = Duration::from_secs(10) => "GCSleep" KeptAs("badger.gc_sleep");
                badger_options: $options = $options::default() => "BadgerOptions" Options;
            }
        }

        impl Component for $name {
            fn key(&self) -> &'static str {
                $key
            }

            fn validate(&self) -> Result<(), String> {
                let valid = self.gc_discard_ratio > 0.0 && self.gc_discard_ratio < 1.0;
                require(valid, "gc_discard_ratio must be more than 0 and less than 1")
            }
        }
    };
}

badger!(
    /// The reference's oldest engine.
    Badger, BadgerTable, BadgerOptions, "badger", "badger.jsonConfig"
);
badger!(
    /// The third version of the reference's oldest engine.
    Badger3, Badger3Table, Badger3Options, "badger3", "badger3.jsonConfig"
);

section! {
    /// LevelDB.
    Leveldb, LeveldbTable = "leveldb.jsonConfig" {
        /// Where the reference keeps its data, relative to the configuration folder.
        pub folder: String = "leveldb".to_owned() => "Folder" Kept unless_default;
        leveldb_options: LeveldbOptions = LeveldbOptions::default() => "LevelDBOptions" Options;
    }
}

impl Component for Leveldb {
    fn key(&self) -> &'static str {
        "leveldb"
    }

    fn validate(&self) -> Result<(), String> {
        Ok(())
    }
}

section! {
    /// The reference's default engine.
    Pebble, PebbleTable = "pebble.jsonConfig" {
        /// Where the reference keeps its data, relative to the configuration folder.
        pub folder: String = "pebble".to_owned() => "Folder" Kept unless_default;
        pebble_options: PebbleOptions = PebbleOptions::default() => "PebbleOptions" Options;
    }
}

impl Component for Pebble {
    fn key(&self) -> &'static str {
        "pebble"
    }

    /// Zeros that the engine itself replaces by its defaults are left to it; so it is with the reference.
    fn validate(&self) -> Result<(), String> {
        let options = &self.pebble_options;
        let mut lines = String::new();
        let (stop, compaction) = (options.l0_stop_writes_threshold, options.l0_compaction_threshold);
        if stop != 0 && stop < compaction {
            lines +=
                &format!("L0StopWritesThreshold ({stop}) must be >= L0CompactionThreshold ({compaction})\n");
        }
        let size = options.mem_table_size;
        if size >= u64::from(u32::MAX) {
            lines += &format!("MemTableSize ({size}) must be < {}\n", u32::MAX);
        }
        let memtables = options.mem_table_stop_writes_threshold;
        if memtables != 0 && memtables < 2 {
            lines += &format!("MemTableStopWritesThreshold ({memtables}) must be >= 2\n");
        }
        let version = options.format_major_version;
        if version != 0 && !FORMAT_MAJOR_VERSIONS.contains(&version) {
            lines += &format!("FormatMajorVersion ({version}) must be between 13 and 24\n");
        }
        if lines.is_empty() { Ok(()) } else { Err(lines) }
    }
}
