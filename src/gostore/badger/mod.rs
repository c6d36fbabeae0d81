//! Badger 1.6 and 3: a manifest lists the tables, and large values are in a separate value log.
//!
//! In Badger 1, the value log is also the write-ahead log, and is replayed from a position that the
//! tables hold. Badger 3 has a write-ahead log for each memtable.

pub(crate) mod log;
pub(crate) mod table;

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};

use base::protobuf::{Fields, Value};

use self::table::{BadgerTable, Format};
use crate::bytes::{Reader, be, crc32c};
use crate::directory::{Directory, Input};
use crate::error::{Decoded, Error, InFile as _, damaged, require, unsupported};
use crate::merge::{self, Kind, LogSorter, Merge, Row, TableFile};

pub(crate) const MANIFEST: &str = "MANIFEST";

/// The prefix of the keys that Badger uses itself.
pub(crate) const INTERNAL_PREFIX: &[u8] = b"!badger!";

/// Badger 1: the key whose value points to the last log entry that is in a table.
const HEAD_KEY: &[u8] = b"!badger!head";

/// Badger 1: the prefix under which garbage collection writes a live value again before it deletes
/// a log file.
const MOVE_PREFIX: &[u8] = b"!badger!move";

// The flags of an entry. Badger 3.2103.5, `value.go`.
const IS_DELETED: u8 = 1;
const IS_POINTER: u8 = 2;
const IS_MERGE_OPERAND: u8 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    One,
    Three,
}

/// Builds a row from the parts of an entry. The last eight bytes of the key are its inverted
/// version.
fn row<'a>(key: &'a [u8], flags: u8, expires_at: u64, value: &'a [u8]) -> Decoded<Row<'a>> {
    if expires_at != 0 || flags & IS_MERGE_OPERAND != 0 {
        return Err(unsupported("keys that expire or are merged"));
    }

    let mut key = Reader::new(key);
    let version = !be(key.take_last(8)?);
    let kind = match flags {
        _ if flags & IS_DELETED != 0 => Kind::Tombstone,
        _ if flags & IS_POINTER != 0 => Kind::Pointer,
        _ => Kind::Value,
    };
    Ok(Row {
        key: key.rest,
        version,
        kind,
        value,
    })
}

/// Merges the tables and the logs of a store. The pointers among the rows refer to the returned
/// value log.
pub(crate) fn open(directory: &Directory, scratch: &Path) -> Result<(Merge, ValueLog), Error> {
    let manifest_path = directory.path.join(MANIFEST);
    let manifest = fs::read(&manifest_path).in_file(&manifest_path)?;
    let (version, listed) = decode_manifest(&manifest).in_file(&manifest_path)?;
    check_completeness(directory, version, &listed)?;

    let mut tables = Vec::new();
    for (number, (level, details)) in listed {
        let path = directory.numbered(number, "sst");
        let first = merge::first_key::<BadgerTable>(&path, &details.unverified()).in_file(&path)?;
        tables.push(TableFile {
            number,
            level,
            first,
            path,
            details,
        });
    }

    let (extension, logs) = match version {
        Version::One => ("vlog", unflushed_logs(directory, &tables)?),
        Version::Three => (
            "mem",
            directory
                .numbers("mem")
                .into_iter()
                .map(|number| (number, 0))
                .collect(),
        ),
    };
    let merge = || {
        let mut sorter = LogSorter::new(&directory.path, scratch);
        for (number, offset) in &logs {
            // The names of memtable logs have five digits.
            let width = if version == Version::Three { 5 } else { 6 };
            let path = directory.path.join(format!("{number:0width$}.{extension}"));
            let is_last = logs.last().is_some_and(|(last, _)| last == number);
            log::replay(&path, version, *offset, is_last, |row| sorter.push(row)).in_file(&path)?;
        }
        let mut runs = merge::runs_of::<BadgerTable>(&tables);
        runs.insert(0, sorter.finish()?);
        Merge::new(runs)
    };

    // Garbage collection deletes log files, and leaves gaps in their numbers.
    let numbers = directory.numbers("vlog");
    let has_moves = version == Version::One
        && numbers
            .last()
            .is_some_and(|last| *last >= numbers.len() as u64);
    let moves = has_moves.then(merge).transpose()?;

    let rows = merge()?;
    let value_log = ValueLog {
        directory: directory.path.clone(),
        version,
        numbers,
        files: HashMap::new(),
        moves,
        value: Vec::new(),
    };
    Ok((rows, value_log))
}

/// Fails if a store of Badger 3 shows signs of a crash, but has no write-ahead log.
fn check_completeness(
    directory: &Directory,
    version: Version,
    listed: &ListedTables,
) -> Result<(), Error> {
    if version != Version::Three || !directory.numbers("mem").is_empty() {
        return Ok(());
    }

    // Only a crash leaves a table that is not listed, and it leaves the log of a memtable too.
    if let Some(number) = directory.numbers("sst").last()
        && listed.keys().all(|listed| listed < number)
    {
        let fault = damaged(format!("it does not list the table {number:06}.sst"));
        return Err(fault).in_file(&directory.path.join(MANIFEST));
    }

    // A clean stop removes the file `LOCK` as well.
    require(
        !directory.has("LOCK"),
        "it was not closed, and its write-ahead log (*.mem) is missing",
    )
    .in_file(&directory.path)
}

/// Returns the files of Badger 1's value log that have entries which are not in a table, each with
/// the first such offset.
fn unflushed_logs(
    directory: &Directory,
    tables: &[TableFile<Format>],
) -> Result<Vec<(u64, u64)>, Error> {
    let mut merge = Merge::new(merge::runs_of::<BadgerTable>(tables))?;
    let head = merge.seek(HEAD_KEY)?.filter(|row| row.key == HEAD_KEY);
    let head = head
        .map(|row| Pointer::decode(row.value, Version::One))
        .transpose()
        .in_file(&directory.path)?;
    let Pointer {
        file,
        offset,
        n_bytes,
    } = head.unwrap_or_default();

    let last = directory
        .numbers("vlog")
        .last()
        .map_or(file, |last| file.max(*last));
    require(
        last - file <= directory.names.len() as u64,
        "files of its value log are missing",
    )
    .in_file(&directory.path)?;

    Ok((file..=last)
        .map(|number| (number, if number == file { offset + n_bytes } else { 0 }))
        .collect())
}

/// The level and the format of each table, by its number.
type ListedTables = BTreeMap<u64, (u64, Format)>;

pub(crate) fn decode_manifest(data: &[u8]) -> Decoded<(Version, ListedTables)> {
    let mut reader = Reader::new(data);
    let mut tables = ListedTables::new();
    require(reader.take(4)? == b"Bdgr", "it is not a manifest of Badger")?;
    let version = match reader.be(4)? {
        4 => Version::One,
        8 => Version::Three,
        other => return Err(unsupported(format!("Badger's format version {other}"))),
    };

    while !reader.is_empty() {
        let n_bytes = reader.be(4)?;
        let checksum = reader.be(4)?;
        let changes = reader.take(n_bytes)?;
        require(crc32c(changes) == checksum, "a record has a wrong checksum")?;
        apply_changes(changes, version, &mut tables)?;
    }
    Ok((version, tables))
}

/// Applies a `ManifestChangeSet`. Badger 1.6.2, `pb/pb.proto`, and Badger 3.2103.5,
/// `pb/badgerpb3.proto`.
pub(crate) fn apply_changes(
    changes: &[u8],
    version: Version,
    tables: &mut ListedTables,
) -> Decoded<()> {
    let mut changes = Fields::new(changes);
    while let Some(field) = changes.next()? {
        let (1, Value::Bytes(change)) = field else {
            return Err(damaged("a record has an unknown field"));
        };

        let mut number = 0;
        let mut is_deletion = false;
        let mut level = 0;
        let mut sha256 = None;
        let mut compression = 0;
        let mut fields = Fields::new(change);
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Varint(value)) => number = value,
                (2, Value::Varint(value)) => is_deletion = value != 0,
                (3, Value::Varint(value)) => level = value,
                (4, Value::Bytes(value)) => sha256 = value.try_into().ok(),
                (4, Value::Varint(1..)) => return Err(unsupported("encryption")),
                (6, Value::Varint(value)) => compression = value,
                _ => {}
            }
        }

        if is_deletion {
            require(
                tables.remove(&number).is_some(),
                "it deletes a table that it does not list",
            )?;
            continue;
        }

        let format = if version == Version::One {
            Format::One { sha256 }
        } else {
            Format::Three { compression }
        };
        tables.insert(number, (level, format));
    }
    Ok(())
}

/// The position of an entry in the value log.
#[derive(Default)]
struct Pointer {
    file: u64,
    n_bytes: u64,
    offset: u64,
}

impl Pointer {
    fn decode(value: &[u8], version: Version) -> Decoded<Self> {
        let mut reader = Reader::new(value);
        let mut field = || {
            if version == Version::One {
                reader.be(4)
            } else {
                reader.le(4)
            }
        };
        Ok(Self {
            file: field()?,
            n_bytes: field()?,
            offset: field()?,
        })
    }
}

/// Looks up the values that rows point to. The rows must come in key order.
pub(crate) struct ValueLog {
    directory: PathBuf,
    version: Version,
    /// The numbers of the existing files, in ascending order.
    numbers: Vec<u64>,
    files: HashMap<u64, Input>,
    /// Badger 1: a second pass over the store, which finds the values that garbage collection has
    /// moved.
    moves: Option<Merge>,
    value: Vec<u8>,
}

/// Maximum number of value log files that are kept open.
const MAX_OPEN_FILES: usize = 128;

impl ValueLog {
    pub(crate) fn read(&mut self, row: Row<'_>) -> Result<&[u8], Error> {
        let mut pointer = Pointer::decode(row.value, self.version).in_file(&self.directory)?;

        let is_collected = self.numbers.binary_search(&pointer.file).is_err();
        if is_collected && let Some(moves) = &mut self.moves {
            let key = [MOVE_PREFIX, row.key].concat();
            match moves
                .seek(&key)?
                .filter(|moved| moved.key == key && moved.version == row.version)
            {
                Some(moved) if moved.kind == Kind::Value => {
                    moved.value.clone_into(&mut self.value);
                    return Ok(&self.value);
                }
                Some(moved) => {
                    pointer =
                        Pointer::decode(moved.value, self.version).in_file(&self.directory)?;
                }
                None => {}
            }
        }

        match self.load(&pointer, row.key) {
            Ok(()) => Ok(&self.value),
            Err(fault) => Err(fault).in_file(&self.path_of(&pointer)),
        }
    }

    fn path_of(&self, pointer: &Pointer) -> PathBuf {
        self.directory.join(format!("{:06}.vlog", pointer.file))
    }

    fn load(&mut self, pointer: &Pointer, key: &[u8]) -> Decoded<()> {
        if !self.files.contains_key(&pointer.file) {
            if self.files.len() == MAX_OPEN_FILES {
                self.files.clear();
            }
            self.files
                .insert(pointer.file, Input::open(&self.path_of(pointer))?);
        }

        let data = self.files[&pointer.file].read(pointer.offset, pointer.n_bytes)?;
        let entry = log::Entry::decode(&data, self.version);
        let row = entry.as_ref().map(log::Entry::row).transpose()?;
        let row = row.filter(|row| row.key.strip_prefix(MOVE_PREFIX).unwrap_or(row.key) == key);
        let row = row.ok_or_else(|| {
            damaged(format!(
                "the value at byte {} is not intact",
                pointer.offset
            ))
        })?;

        row.value.clone_into(&mut self.value);
        Ok(())
    }
}
