//! The tables of Pebble and LevelDB: data blocks, an index with one or two levels, metadata blocks
//! and a footer.

use std::path::Path;

use super::columns::Columns;
use super::{SET, kind_of};
use crate::bytes::{Reader, decompress_snappy, le, masked_crc32c};
use crate::directory::Input;
use crate::error::{Decoded, damaged, require, unsupported};
use crate::merge::{Row, Rows, Table};

// Pebble 2.1.5, `sstable/table.go`.
const LEVELDB_MAGIC: &[u8] = b"\x57\xfb\x80\x8b\x24\x75\x47\xdb";
const ROCKSDB_MAGIC: &[u8] = b"\xf7\xcf\xf4\x85\xb7\x41\xe2\x88";
const PEBBLE_MAGIC: &[u8] = b"\xf0\x9f\xaa\xb3\xf0\x9f\xaa\xb3";
const PROPERTIES: &[u8] = b"rocksdb.properties";
const INDEX_TYPE: &[u8] = b"rocksdb.block.based.table.index.type";
const TWO_LEVEL_INDEX: u8 = 2;
const CRC32C_CHECKSUMS: u8 = 1;

/// A block is followed by its compression type and its checksum.
const BLOCK_TRAILER_BYTES: u64 = 5;

/// The bit of a key's kind with which Pebble marks a version as superseded.
const OBSOLETE: u8 = 64;

/// The bits of a value's first byte that say that the value is stored elsewhere.
const IS_INDIRECT: u8 = 0xc0;

/// The version of Pebble's table format. The formats of LevelDB and RocksDB count as version 0.
#[derive(Clone, Copy)]
pub(crate) struct Version(pub(crate) u64);

impl Version {
    const fn has_value_prefixes(self) -> bool {
        matches!(self.0, 3 | 4)
    }

    const fn has_columnar_data(self) -> bool {
        self.0 >= 5
    }

    const fn has_columnar_metaindex(self) -> bool {
        self.0 >= 6
    }

    const fn has_columnar_properties(self) -> bool {
        self.0 >= 7
    }
}

/// The position of a block in its file.
#[derive(Clone, Copy)]
pub(crate) struct Handle {
    offset: u64,
    n_bytes: u64,
}

impl Handle {
    fn decode(reader: &mut Reader<'_>) -> Decoded<Self> {
        Ok(Self {
            offset: reader.varint()?,
            n_bytes: reader.varint()?,
        })
    }
}

pub(crate) struct SsTable {
    input: Input,
    version: Version,
    /// The unread index blocks and the unread data blocks of the current one, each with the next
    /// one last.
    indexes: Vec<Handle>,
    blocks: Vec<Handle>,
}

impl Table for SsTable {
    /// The size of the file.
    type Details = u64;

    fn open(path: &Path, n_bytes: &u64) -> Decoded<Self> {
        let input = Input::open(path)?;
        if input.len != *n_bytes {
            return Err(damaged(format!(
                "it has {} bytes instead of {n_bytes}",
                input.len
            )));
        }

        let (version, metaindex, index) = read_footer(&input)?;
        let mut table = Self {
            input,
            version,
            indexes: vec![index],
            blocks: Vec::new(),
        };
        if table.has_two_level_index(metaindex)? {
            table.indexes = decode_index(&table.read(index)?, version)?;
        }
        Ok(table)
    }

    fn read_block(&mut self, rows: &mut Rows) -> Decoded<Option<u64>> {
        loop {
            if let Some(handle) = self.blocks.pop() {
                decode_data(&self.read(handle)?, self.version, rows)?;
                return Ok(Some(handle.n_bytes));
            }
            let Some(index) = self.indexes.pop() else {
                return Ok(None);
            };
            self.blocks = decode_index(&self.read(index)?, self.version)?;
        }
    }
}

impl SsTable {
    fn read(&self, Handle { offset, n_bytes }: Handle) -> Decoded<Vec<u8>> {
        let mut block = self
            .input
            .read(offset, n_bytes.saturating_add(BLOCK_TRAILER_BYTES))?;
        let (checked, checksum) = block.split_at(block.len() - 4);
        if masked_crc32c(checked) != le(checksum) {
            return Err(damaged(format!(
                "the block at byte {offset} has a wrong checksum"
            )));
        }

        block.truncate(checked.len());
        match block.pop().unwrap_or_default() {
            0 => Ok(block),
            1 => decompress_snappy(&block),
            7 => Err(unsupported("zstd compression")),
            other => Err(unsupported(format!("the compression type {other}"))),
        }
    }

    /// Reads the type of the index from the metadata blocks, and refuses a table whose data is not
    /// all in data blocks.
    fn has_two_level_index(&self, metaindex: Handle) -> Decoded<bool> {
        let mut properties = None;
        let block = self.read(metaindex)?;
        decode_pairs(
            &block,
            self.version.has_columnar_metaindex(),
            |name, value| {
                if name == PROPERTIES {
                    properties = Some(Handle::decode(&mut Reader::new(value))?);
                } else if !name.starts_with(b"filter.") && !name.starts_with(b"fullfilter.") {
                    let name = String::from_utf8_lossy(name);
                    return Err(unsupported(format!("a block of type {name:?}")));
                }
                Ok(())
            },
        )?;
        let Some(properties) = properties else {
            return Ok(false);
        };

        let mut has_two_levels = false;
        let block = self.read(properties)?;
        decode_pairs(
            &block,
            self.version.has_columnar_properties(),
            |name, value| {
                has_two_levels |= name == INDEX_TYPE && value.first() == Some(&TWO_LEVEL_INDEX);
                Ok(())
            },
        )?;
        Ok(has_two_levels)
    }
}

/// Returns the table's version, and the positions of its metaindex and its index.
fn read_footer(input: &Input) -> Decoded<(Version, Handle, Handle)> {
    let end = input.read_before(&mut { input.len }, 12)?;
    let (version, n_bytes) = match (&end[4..], le(&end[..4])) {
        (LEVELDB_MAGIC, _) => (0, 48),
        (ROCKSDB_MAGIC, 2) => (0, 53),
        (PEBBLE_MAGIC, version @ 1..=5) => (version, 53),
        (PEBBLE_MAGIC, 6) => (6, 57),
        (PEBBLE_MAGIC, 7) => (7, 61),
        (ROCKSDB_MAGIC | PEBBLE_MAGIC, version) => {
            return Err(unsupported(format!("table format {version}")));
        }
        _ => return Err(damaged("it does not end in a table footer")),
    };

    let mut footer = input.read_before(&mut { input.len }, n_bytes)?;
    if version >= 6 {
        let at = footer.len() - end.len() - 4;
        let checksum = le(&footer.drain(at..at + 4).collect::<Vec<u8>>());
        require(
            masked_crc32c(&footer) == checksum,
            "its footer has a wrong checksum",
        )?;
    }

    let mut reader = Reader::new(&footer);
    if &end[4..] != LEVELDB_MAGIC && reader.byte()? != CRC32C_CHECKSUMS {
        return Err(unsupported("checksums other than CRC-32C"));
    }
    let metaindex = Handle::decode(&mut reader)?;
    let index = Handle::decode(&mut reader)?;
    Ok((Version(version), metaindex, index))
}

/// Visits the keys and values of a block of rows, or of a block with these two columns.
fn decode_pairs(
    block: &[u8],
    is_columnar: bool,
    mut visit: impl FnMut(&[u8], &[u8]) -> Decoded<()>,
) -> Decoded<()> {
    if is_columnar {
        let columns = Columns::decode(block, 0, 2)?;
        let keys = columns.slices(0)?;
        let values = columns.slices(1)?;
        for row in 0..columns.n_rows {
            visit(keys.get(row)?, values.get(row)?)?;
        }
        return Ok(());
    }

    let mut reader = Reader::new(block);
    let mut key = Vec::new();
    let n_restart_points = le(reader.take_last(4)?);
    reader.take_last(4 * n_restart_points)?;
    while !reader.is_empty() {
        let n_shared = reader.varint()?;
        let n_own = reader.varint()?;
        let n_value = reader.varint()?;
        require(
            n_shared <= key.len() as u64,
            "a key shares more bytes than its predecessor has",
        )?;
        key.truncate(n_shared as usize);
        key.extend_from_slice(reader.take(n_own)?);
        visit(&key, reader.take(n_value)?)?;
    }
    Ok(())
}

/// Returns the blocks that an index block lists, the first one last.
pub(crate) fn decode_index(block: &[u8], version: Version) -> Decoded<Vec<Handle>> {
    let mut handles = Vec::new();
    if version.has_columnar_data() {
        // The other columns have the separator keys and the block properties.
        let columns = Columns::decode(block, 0, 4)?;
        let offsets = columns.numbers(1)?;
        let sizes = columns.numbers(2)?;
        for row in 0..columns.n_rows {
            handles.push(Handle {
                offset: offsets.get(row)?,
                n_bytes: sizes.get(row)?,
            });
        }
    } else {
        decode_pairs(block, false, |_, value| {
            handles.push(Handle::decode(&mut Reader::new(value))?);
            Ok(())
        })?;
    }

    handles.reverse();
    Ok(handles)
}

pub(crate) fn decode_data(block: &[u8], version: Version, rows: &mut Rows) -> Decoded<()> {
    let indirect = || unsupported("values that are stored outside of their block");
    // A key's trailer has its sequence number and, in the lowest byte, its kind.
    let mut push = |key: &[u8], trailer: u64, mut value: &[u8]| {
        let code = trailer as u8 & !OBSOLETE;
        if code == SET && version.has_value_prefixes() {
            let prefix = value.split_off_first();
            if prefix.is_none_or(|prefix| prefix & IS_INDIRECT != 0) {
                return Err(indirect());
            }
        }
        rows.push(Row {
            key,
            version: trailer >> 8,
            kind: kind_of(code)?,
            value,
        })
    };

    if !version.has_columnar_data() {
        return decode_pairs(block, false, |key, value| {
            let mut key = Reader::new(key);
            let trailer = le(key.take_last(8)?);
            push(key.rest, trailer, value)
        });
    }

    // The other columns are bitmaps that say whether the key differs from the previous one, and
    // whether it is obsolete.
    let columns = Columns::decode(block, 4, 7)?;
    let keys = columns.prefixed_slices(0)?;
    let suffixes = columns.slices(1)?;
    let trailers = columns.numbers(2)?;
    let values = columns.slices(4)?;
    if columns.has_any_bit(5)? {
        return Err(indirect());
    }

    let mut key = Vec::new();
    for row in 0..columns.n_rows {
        if !suffixes.get(row)?.is_empty() {
            return Err(unsupported("keys with a suffix"));
        }
        keys.advance(row, &mut key)?;
        push(&key, trailers.get(row)?, values.get(row)?)?;
    }
    Ok(())
}
