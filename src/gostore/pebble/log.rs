//! The record format of manifests and write-ahead logs: checksummed chunks in blocks of 32 KiB.
//!
//! Pebble reuses log files, so a log can end in zeros or in the chunks of an earlier log. Its
//! chunks therefore carry the log's number. A chunk that is not valid counts as an unfinished write
//! only if no valid chunk follows it.

use std::path::Path;

use crate::bytes::{Reader, masked_crc32c};
use crate::directory::Input;
use crate::error::{Decoded, damaged, require};

const BLOCK_BYTES: usize = 32 << 10;

/// The size of a chunk's header without a log number, with one, and with the synced offset as well.
const HEADER_BYTES: [usize; 3] = [7, 11, 19];

/// How a log ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Complete,
    /// The writer stopped without closing the log.
    Torn,
}

/// What is at some offset of a block.
pub(crate) enum Chunk<'a> {
    Valid {
        is_first: bool,
        is_last: bool,
        data: &'a [u8],
        n_bytes: usize,
    },
    /// The mark with which Pebble closes a log.
    Trailer,
    /// A chunk of the right length whose checksum is wrong.
    Altered(&'a [u8]),
    Invalid,
}

/// Decodes the chunk at the start of `data`, which extends to the end of its block. `number` is the
/// log's number if its chunks carry one.
pub(crate) fn decode_chunk(data: &[u8], number: Option<u64>) -> Chunk<'_> {
    let decode = || -> Decoded<Chunk<'_>> {
        let mut reader = Reader::new(data);
        let checksum = reader.le(4)?;
        let length = reader.le(2)?;
        let code = usize::from(reader.byte()?);

        let header_bytes = match (code, number) {
            (1..=4, None) | (5..=12, Some(_)) => HEADER_BYTES[(code - 1) / 4],
            _ => return Ok(Chunk::Invalid),
        };
        if let Some(number) = number {
            match (reader.le(4)? as u32).wrapping_sub(number as u32) {
                0 => {}
                1 if checksum == 0 && length == 0 => return Ok(Chunk::Trailer),
                _ => return Ok(Chunk::Invalid),
            }
        }

        let chunk = Reader::new(data).take(header_bytes as u64 + length)?;
        let data = &chunk[header_bytes..];
        if masked_crc32c(&chunk[6..]) != checksum {
            return Ok(Chunk::Altered(data));
        }

        // The codes come in groups of four: a whole record, and its first, middle and last chunk.
        let position = (code - 1) % 4;
        Ok(Chunk::Valid {
            is_first: position < 2,
            is_last: position % 3 == 0,
            data,
            n_bytes: chunk.len(),
        })
    };
    decode().unwrap_or(Chunk::Invalid)
}

/// Reads the records of a log in order.
pub(crate) struct Log {
    input: Input,
    number: Option<u64>,
    block: Vec<u8>,
    /// The file offset of `block`.
    block_offset: u64,
    /// The offset of the next chunk in `block`.
    at: usize,
    record: Vec<u8>,
    /// Set once the end has been reached.
    pub(crate) end: Option<End>,
}

impl Log {
    pub(crate) fn open(path: &Path, number: Option<u64>) -> Decoded<Self> {
        let input = Input::open(path)?;
        let block = input.read_up_to(0, BLOCK_BYTES as u64)?;
        Ok(Self {
            input,
            number,
            block,
            block_offset: 0,
            at: 0,
            record: Vec::new(),
            end: None,
        })
    }

    pub(crate) fn next(&mut self) -> Decoded<Option<&[u8]>> {
        self.record.clear();
        let mut is_within_record = false;
        while self.end.is_none() {
            let rest = &self.block[self.at..];
            let is_padding = rest.len() < HEADER_BYTES[2] && rest.iter().all(|byte| *byte == 0);
            if is_padding && self.block.len() == BLOCK_BYTES {
                self.next_block()?;
                continue;
            }

            let offset = self.block_offset + self.at as u64;
            match decode_chunk(rest, self.number) {
                Chunk::Valid {
                    is_first,
                    is_last,
                    data,
                    n_bytes,
                } => {
                    require(
                        is_first != is_within_record,
                        "the chunks of a record are out of order",
                    )?;
                    self.record.extend_from_slice(data);
                    self.at += n_bytes;
                    is_within_record = true;
                    if is_last {
                        return Ok(Some(&self.record));
                    }
                }
                Chunk::Trailer if !is_within_record => self.end = Some(End::Complete),
                _ if rest.is_empty() && !is_within_record => self.end = Some(End::Complete),
                chunk => {
                    // In a file that is not reused, an unfinished write is cut off, or ends in
                    // zeros after a power loss.
                    let is_altered = self.number.is_none()
                        && matches!(chunk, Chunk::Altered(data) if !data.ends_with(&[0; 8]));
                    if is_altered || self.has_later_chunk()? {
                        return Err(damaged(format!(
                            "the record at byte {offset} is not intact"
                        )));
                    }
                    self.end = Some(End::Torn);
                }
            }
        }
        Ok(None)
    }

    fn next_block(&mut self) -> Decoded<()> {
        self.block_offset += BLOCK_BYTES as u64;
        self.block = self
            .input
            .read_up_to(self.block_offset, BLOCK_BYTES as u64)?;
        self.at = 0;
        Ok(())
    }

    /// Searches the rest of this block and the starts of the later blocks for a chunk of this log.
    fn has_later_chunk(&mut self) -> Decoded<bool> {
        let number = self.number;
        let is_chunk = |data: &[u8]| {
            matches!(
                decode_chunk(data, number),
                Chunk::Valid { .. } | Chunk::Trailer
            )
        };

        let mut is_found = (self.at + 1..self.block.len()).any(|at| is_chunk(&self.block[at..]));
        while !is_found && self.block.len() == BLOCK_BYTES {
            self.next_block()?;
            is_found = is_chunk(&self.block);
        }
        Ok(is_found)
    }
}
