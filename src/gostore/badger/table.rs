//! The tables of Badger 1.6 and 3. In both, a key is stored as its difference from the first key of
//! its block.

use std::ops::Range;
use std::path::Path;

use base::protobuf::{Fields, Value};
use sha2::{Digest as _, Sha256};

use crate::bytes::{Reader, be, crc32c, decompress_snappy, ends_early, le};
use crate::directory::Input;
use crate::error::{Decoded, damaged, require, unsupported};
use crate::merge::{Rows, Table};

/// Amount that is read at a time to verify a whole table.
const READ_BYTES: u64 = 1 << 20;

/// What the manifest says about a table.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    /// The blocks have no checksums, but the manifest has the hash of the file.
    One {
        sha256: Option<[u8; 32]>,
    },
    Three {
        compression: u64,
    },
}

impl Format {
    /// Returns the format with which a table opens without being read in full.
    pub(crate) const fn unverified(self) -> Self {
        match self {
            Self::One { .. } => Self::One { sha256: None },
            Self::Three { .. } => self,
        }
    }
}

pub(crate) struct BadgerTable {
    input: Input,
    format: Format,
    blocks: std::vec::IntoIter<Range<u64>>,
}

impl Table for BadgerTable {
    type Details = Format;

    fn open(path: &Path, format: &Format) -> Decoded<Self> {
        let input = Input::open(path)?;
        let mut end = input.len;
        // Each part at the end of the file is followed by its length.
        let mut read_part = |unit_bytes: u64| {
            let length = be(&input.read_before(&mut end, 4)?);
            input.read_before(&mut end, length * unit_bytes)
        };

        let blocks = match format {
            Format::One { sha256 } => {
                if let Some(sha256) = sha256 {
                    verify_file(&input, sha256)?;
                }
                let _bloom_filter = read_part(1)?;
                let ends = read_part(4)?;
                let mut start = 0;
                ends.chunks(4)
                    .map(be)
                    .map(|end| std::mem::replace(&mut start, end)..end)
                    .collect()
            }
            Format::Three { .. } => {
                let checksum = read_part(1)?;
                let index = read_part(1)?;
                verify(&index, &checksum)?;
                decode_index(&index)?
            }
        };

        require(!blocks.is_empty(), "it has no blocks")?;
        Ok(Self {
            input,
            format: *format,
            blocks: blocks.into_iter(),
        })
    }

    fn read_block(&mut self, rows: &mut Rows) -> Decoded<Option<u64>> {
        let Some(Range { start, end }) = self.blocks.next() else {
            return Ok(None);
        };

        let block = self
            .input
            .read(start, end.checked_sub(start).ok_or_else(ends_early)?)?;
        let block = match self.format {
            Format::One { .. } => return decode_block_1(&block, rows).map(|()| Some(end - start)),
            Format::Three { compression: 0 } => block,
            Format::Three { compression: 1 } => decompress_snappy(&block)?,
            Format::Three { .. } => return Err(unsupported("zstd compression")),
        };

        let mut reader = Reader::new(&block);
        let n_checksum_bytes = be(reader.take_last(4)?);
        let checksum = reader.take_last(n_checksum_bytes)?;
        verify(reader.rest, checksum)?;
        decode_block_3(reader.rest, rows)?;
        Ok(Some(end - start))
    }
}

fn verify_file(input: &Input, sha256: &[u8; 32]) -> Decoded<()> {
    let mut digest = Sha256::new();
    for offset in (0..input.len).step_by(READ_BYTES as usize) {
        digest.update(input.read_up_to(offset, READ_BYTES)?);
    }
    require(
        digest.finalize()[..] == sha256[..],
        "its checksum differs from the one in MANIFEST",
    )
}

/// Checks `data` against a `Checksum` message of Badger 3.
fn verify(data: &[u8], checksum: &[u8]) -> Decoded<()> {
    let mut fields = Fields::new(checksum);
    let mut expected = 0;
    while let Some(field) = fields.next()? {
        match field {
            (2, Value::Varint(sum)) => expected = sum,
            _ => return Err(damaged("a block has a checksum of an unknown type")),
        }
    }
    require(crc32c(data) == expected, "a block has a wrong checksum")
}

/// Decodes the index of Badger 3, a FlatBuffers table whose first field lists the blocks. Badger
/// 3.2103.5, `fb/flatbuffer.fbs`.
pub(crate) fn decode_index(index: &[u8]) -> Decoded<Vec<Range<u64>>> {
    let number = |at: u64, n_bytes: u64| Reader::at(index, at)?.le(n_bytes);
    let follow = |at: u64| number(at, 4).map(|distance| at + distance);

    // A table starts with the distance back to the list of its fields' offsets. An absent field has
    // the value zero.
    let field = |table: u64, field: u64| -> Decoded<Option<u64>> {
        let list = table
            .checked_add_signed(-i64::from(number(table, 4)? as i32))
            .ok_or_else(ends_early)?;
        let offset = if 4 + 2 * field < number(list, 2)? {
            number(list + 4 + 2 * field, 2)?
        } else {
            0
        };
        Ok((offset != 0).then_some(table + offset))
    };

    let vector = follow(field(follow(0)?, 0)?.ok_or_else(ends_early)?)?;
    let blocks = (1..=number(vector, 4)?).map(|position| {
        let block = follow(vector + 4 * position)?;
        let value = |n: u64| field(block, n)?.map_or(Ok(0), |at| number(at, 4));
        let offset = value(1)?;
        let n_bytes = value(2)?;
        Ok(offset..offset + n_bytes)
    });
    blocks.collect()
}

/// Restores the keys of a block.
#[derive(Default)]
struct Keys {
    first: Vec<u8>,
    current: Vec<u8>,
}

impl Keys {
    fn push_row(
        &mut self,
        n_shared: u64,
        own: &[u8],
        value: &[u8],
        rows: &mut Rows,
    ) -> Decoded<()> {
        Reader::new(&self.first)
            .take(n_shared)?
            .clone_into(&mut self.current);
        self.current.extend_from_slice(own);
        if self.first.is_empty() {
            self.first.clone_from(&self.current);
        }

        let mut value = Reader::new(value);
        let flags = value.take(2)?[0];
        let expires_at = value.varint()?;
        rows.push(super::row(&self.current, flags, expires_at, value.rest)?)
    }
}

pub(crate) fn decode_block_1(block: &[u8], rows: &mut Rows) -> Decoded<()> {
    let mut reader = Reader::new(block);
    let mut keys = Keys::default();
    loop {
        let n_shared = reader.be(2)?;
        let n_own = reader.be(2)?;
        let n_value = reader.be(2)?;
        let _previous = reader.be(4)?;
        if n_shared + n_own == 0 {
            return Ok(());
        }
        keys.push_row(n_shared, reader.take(n_own)?, reader.take(n_value)?, rows)?;
    }
}

/// Decodes a block of Badger 3 without its checksum. The entries are followed by their offsets and
/// their number.
pub(crate) fn decode_block_3(block: &[u8], rows: &mut Rows) -> Decoded<()> {
    let mut entries = Reader::new(block);
    let mut keys = Keys::default();
    let n_entries = be(entries.take_last(4)?);
    let ends = entries.take_last(4 * n_entries)?.chunks(4).skip(1).map(le);

    let mut start = 0;
    for end in ends.chain([entries.rest.len() as u64]) {
        let mut entry = Reader::new(entries.take(end.checked_sub(start).ok_or_else(ends_early)?)?);
        let n_shared = entry.le(2)?;
        let n_own = entry.le(2)?;
        keys.push_row(n_shared, entry.take(n_own)?, entry.rest, rows)?;
        start = end;
    }
    Ok(())
}
