//! Pebble and LevelDB, which share their file formats: a manifest lists the tables, and logs hold
//! the later writes.

pub(crate) mod columns;
pub(crate) mod log;
pub(crate) mod manifest;
pub(crate) mod table;

use std::fs;
use std::path::{Path, PathBuf};

use self::log::{End, Log};
use self::manifest::Manifest;
use self::table::SsTable;
use crate::bytes::Reader;
use crate::directory::Directory;
use crate::error::{Decoded, Error, InFile as _, damaged, require, unsupported};
use crate::merge::{self, Kind, LogSorter, Merge, Row, TableFile};

/// The newest format version of Pebble that ipfs-cluster 1.1.6 can write.
const MAX_FORMAT_VERSION: u64 = 24;

/// Pebble gives no write a sequence number up to this one.
const RESERVED_SEQUENCES: u64 = 9;

// The kinds of keys that ipfs-cluster can cause. Pebble 2.1.5, `internal/base/internal.go`.
const DELETE: u8 = 0;
const SET: u8 = 1;
const LOG_DATA: u8 = 3;
const SINGLE_DELETE: u8 = 7;
const SET_WITH_DELETE: u8 = 18;
const DELETE_SIZED: u8 = 23;

fn kind_of(code: u8) -> Decoded<Kind> {
    match code {
        SET | SET_WITH_DELETE => Ok(Kind::Value),
        DELETE | SINGLE_DELETE | DELETE_SIZED => Ok(Kind::Tombstone),
        _ => Err(unsupported(format!("keys of kind {code}"))),
    }
}

/// Returns the value of one of Pebble's markers. A marker is an empty file called
/// `marker.NAME.ITERATION.VALUE`.
fn marker<'a>(directory: &'a Directory, name: &str) -> Option<&'a str> {
    let prefix = format!("marker.{name}.");
    directory
        .names
        .iter()
        .rev()
        .find_map(|file| Some(file.strip_prefix(&prefix)?.split_once('.')?.1))
}

/// Returns the path of the current manifest, or `None` if the directory names none.
pub(crate) fn manifest_path(directory: &Directory) -> Result<Option<PathBuf>, Error> {
    if let Some(name) = marker(directory, "manifest") {
        return Ok(Some(directory.path.join(name)));
    }
    if !directory.has("CURRENT") {
        return Ok(None);
    }

    let path = directory.path.join("CURRENT");
    let text = fs::read_to_string(&path).in_file(&path)?;
    let number: Option<u64> = text
        .trim_end()
        .strip_prefix("MANIFEST-")
        .and_then(|number| number.parse().ok());
    require(number.is_some(), "it does not name a manifest").in_file(&path)?;
    Ok(Some(directory.path.join(text.trim_end())))
}

/// Merges the tables and the logs of a store.
pub(crate) fn open(
    directory: &Directory,
    manifest_path: &Path,
    scratch: &Path,
) -> Result<Merge, Error> {
    if let Some(version) = marker(directory, "format-version")
        && !version
            .parse()
            .is_ok_and(|version: u64| version <= MAX_FORMAT_VERSION)
    {
        return Err(unsupported(format!("Pebble's format version {version}")))
            .in_file(&directory.path);
    }

    let manifest = Manifest::read(manifest_path).in_file(manifest_path)?;
    let logs = read_logs(directory, manifest_path, &manifest, scratch)?;

    let tables = manifest.tables.into_iter().map(|(number, table)| {
        let extension = if directory.has(&format!("{number:06}.ldb")) {
            "ldb"
        } else {
            "sst"
        };
        let path = directory.numbered(number, extension);
        TableFile {
            number,
            level: table.level,
            first: table.first,
            path,
            details: table.n_bytes,
        }
    });

    let mut runs = merge::runs_of::<SsTable>(&tables.collect::<Vec<_>>());
    runs.insert(0, logs.finish()?);
    Merge::new(runs)
}

/// Reads the logs whose entries are not in tables yet.
fn read_logs(
    directory: &Directory,
    manifest_path: &Path,
    manifest: &Manifest,
    scratch: &Path,
) -> Result<LogSorter, Error> {
    let options = directory
        .names
        .iter()
        .rev()
        .find(|name| name.starts_with("OPTIONS-"));
    let options = options.map(|name| directory.path.join(name));
    let is_pebble = options.is_some() || marker(directory, "manifest").is_some();
    let has_no_logs = match &options {
        Some(path) => {
            memchr::memmem::find(&fs::read(path).in_file(path)?, b"disable_wal=true").is_some()
        }
        None => false,
    };

    let mut numbers = directory.numbers("log");
    numbers.retain(|number| *number >= manifest.first_log);
    let mut first_sequence = None;
    let mut sorter = LogSorter::new(&directory.path, scratch);
    let mut unfinished = None::<PathBuf>;
    for number in numbers.iter().copied() {
        let path = directory.numbered(number, "log");
        let mut log = Log::open(&path, is_pebble.then_some(number)).in_file(&path)?;
        while let Some(record) = log.next().in_file(&path)? {
            if let Some(earlier) = &unfinished {
                return Err(damaged(
                    "it ends within a record, although a later log exists",
                ))
                .in_file(earlier);
            }

            let push = |row: Row<'_>| {
                first_sequence.get_or_insert(row.version);
                sorter.push(row)
            };
            decode_batch(record, push).in_file(&path)?;
        }
        if log.end == Some(End::Torn) {
            unfinished = Some(path);
        }
    }

    // A log is deleted only after the manifest has moved on. If one is missing, it is lost, or the
    // end of the manifest is. Pebble 2.1 can name a number that no log ever had, so the next log
    // only has to continue where the tables end.
    let is_unlisted =
        |table: &u64| *table > manifest.first_log && !manifest.tables.contains_key(table);
    let is_complete = match (numbers.first(), first_sequence) {
        (None, _) => is_opening(directory, manifest_path),
        (Some(first), _) if [0, *first].contains(&manifest.first_log) => true,
        _ if !is_pebble => false,
        (_, Some(sequence)) => {
            let last_in_tables = manifest.last_sequence.max(RESERVED_SEQUENCES);
            sequence <= last_in_tables.saturating_add(1)
        }
        (_, None) => !directory.numbers("sst").iter().any(is_unlisted),
    };

    if !is_complete && !has_no_logs {
        let text = format!(
            "a write-ahead log with a number of at least {:06} is missing",
            manifest.first_log
        );
        return Err(damaged(text)).in_file(manifest_path);
    }
    Ok(sorter)
}

/// Returns whether Pebble was stopped while it opened the store. It flushes the old logs and writes
/// a new manifest. Only then does it create a log, write its options and delete the old logs.
fn is_opening(directory: &Directory, manifest_path: &Path) -> bool {
    let number = |name: &str, prefix: &str| name.strip_prefix(prefix)?.parse::<u64>().ok();
    let options = directory
        .names
        .iter()
        .filter_map(|name| number(name, "OPTIONS-"))
        .max();
    let manifest = manifest_path
        .file_name()
        .and_then(|name| number(name.to_str()?, "MANIFEST-"));
    options.is_some() && options < manifest && !directory.numbers("log").is_empty()
}

/// Decodes a log record, which is a batch of writes with consecutive sequence numbers.
pub(crate) fn decode_batch(
    record: &[u8],
    mut visit: impl FnMut(Row<'_>) -> Decoded<()>,
) -> Decoded<()> {
    let mut reader = Reader::new(record);
    let first_version = reader.le(8)?;
    let n_expected = reader.le(4)?;

    let mut n_rows = 0;
    while !reader.is_empty() {
        let code = reader.byte()?;
        let key = reader.sized()?;
        if code == LOG_DATA {
            continue;
        }

        let kind = kind_of(code)?;
        let value = if kind == Kind::Value || code == DELETE_SIZED {
            reader.sized()?
        } else {
            &[]
        };
        visit(Row {
            key,
            version: first_version.saturating_add(n_rows),
            kind,
            value,
        })?;
        n_rows += 1;
    }

    require(
        n_rows == n_expected,
        "a batch has another number of entries than it states",
    )
}
