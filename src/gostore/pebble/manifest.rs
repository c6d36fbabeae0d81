//! The manifest of Pebble and LevelDB: a log of edits to the list of tables.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;

use super::log::Log;
use crate::bytes::{Reader, le};
use crate::error::{Decoded, require, unsupported};

// The tags of an edit's fields. Pebble 2.1.5, `internal/manifest/version_edit.go`.
const COMPARATOR: u64 = 1;
const LOG_NUMBER: u64 = 2;
const NEXT_FILE_NUMBER: u64 = 3;
const LAST_SEQUENCE: u64 = 4;
const COMPACT_POINTER: u64 = 5;
const DELETED_FILE: u64 = 6;
const NEW_FILE: u64 = 7;
const PREVIOUS_LOG_NUMBER: u64 = 9;
const NEW_FILE_WITH_SEQUENCES: u64 = 100;
const NEW_FILE_WITH_ATTRIBUTES: u64 = 103;

/// The tag that ends the attributes of a table.
const END_OF_ATTRIBUTES: u64 = 1;

/// The bit in an attribute's tag that forbids ignoring it. It marks virtual tables and references
/// to blob files.
const REQUIRED_ATTRIBUTE: u64 = 64;

#[derive(Default)]
pub(crate) struct Manifest {
    pub(crate) tables: BTreeMap<u64, ListedTable>,
    /// The number of the first log that has not been flushed to a table.
    pub(crate) first_log: u64,
    /// An upper bound of the sequence numbers in the tables.
    pub(crate) last_sequence: u64,
}

pub(crate) struct ListedTable {
    pub(crate) level: u64,
    pub(crate) n_bytes: u64,
    pub(crate) first: (Vec<u8>, Reverse<u64>),
}

impl Manifest {
    pub(crate) fn read(path: &Path) -> Decoded<Self> {
        let mut log = Log::open(path, None)?;
        let mut manifest = Self::default();
        let mut has_edits = false;
        while let Some(edit) = log.next()? {
            manifest.apply(edit)?;
            has_edits = true;
        }

        require(has_edits, "it has no complete record")?;
        Ok(manifest)
    }

    pub(crate) fn apply(&mut self, edit: &[u8]) -> Decoded<()> {
        // A table that moves to another level is both deleted and added, in either order.
        let mut reader = Reader::new(edit);
        let mut added = Vec::new();
        while !reader.is_empty() {
            match reader.varint()? {
                COMPARATOR if reader.sized()? == b"leveldb.BytewiseComparator" => {}
                COMPARATOR => return Err(unsupported("a custom order of keys")),
                LOG_NUMBER => self.first_log = reader.varint()?,
                LAST_SEQUENCE => self.last_sequence = reader.varint()?,
                NEXT_FILE_NUMBER | PREVIOUS_LOG_NUMBER => _ = reader.varint()?,
                COMPACT_POINTER => _ = (reader.varint()?, reader.sized()?),
                DELETED_FILE => {
                    let _level = reader.varint()?;
                    let number = reader.varint()?;
                    require(
                        self.tables.remove(&number).is_some(),
                        "it deletes a table that it does not list",
                    )?;
                }
                tag @ (NEW_FILE | NEW_FILE_WITH_SEQUENCES | NEW_FILE_WITH_ATTRIBUTES) => {
                    added.push(decode_table(tag, &mut reader)?);
                }
                tag => return Err(unsupported(format!("the manifest tag {tag}"))),
            }
        }

        self.tables.extend(added);
        Ok(())
    }
}

fn decode_table(tag: u64, reader: &mut Reader<'_>) -> Decoded<(u64, ListedTable)> {
    let level = reader.varint()?;
    let number = reader.varint()?;
    let n_bytes = reader.varint()?;
    let mut first = Reader::new(reader.sized()?);
    let _last = reader.sized()?;
    let version = le(first.take_last(8)?) >> 8;

    if tag != NEW_FILE {
        let _sequence_numbers = (reader.varint()?, reader.varint()?);
    }
    if tag == NEW_FILE_WITH_ATTRIBUTES {
        loop {
            match reader.varint()? {
                END_OF_ATTRIBUTES => break,
                attribute if attribute & REQUIRED_ATTRIBUTE == 0 => _ = reader.sized()?,
                attribute => {
                    return Err(unsupported(format!(
                        "tables with the attribute {attribute}"
                    )));
                }
            }
        }
    }

    let table = ListedTable {
        level,
        n_bytes,
        first: (first.rest.to_vec(), Reverse(version)),
    };
    Ok((number, table))
}
