//! The entries of Badger's value log and of Badger 3's memtable logs.

use std::path::Path;

use super::{IS_POINTER, Version};
use crate::bytes::{MAX_BLOCK_BYTES, Reader, be, crc32c};
use crate::directory::Input;
use crate::error::{Decoded, damaged, require, unsupported};
use crate::merge::Row;

/// The flags of an entry that belongs to a transaction, and of the entry that commits it.
const IS_IN_TRANSACTION: u8 = 64;
const IS_COMMIT: u8 = 128;

/// The key of the entry that commits a transaction.
const COMMIT_KEY: &[u8] = b"!badger!txn";

/// Badger 3: the size of a file's header, which has the id of an encryption key and a nonce.
const FILE_HEADER_BYTES: u64 = 20;

const MAX_HEADER_BYTES: u64 = 22;
const CHECKSUM_BYTES: u64 = 4;

/// Amount that is read from a log at a time.
const READ_BYTES: u64 = 1 << 20;

struct Header {
    flags: u8,
    n_key_bytes: u64,
    n_value_bytes: u64,
    expires_at: u64,
    /// The size of the whole entry.
    n_bytes: u64,
}

impl Header {
    fn decode(reader: &mut Reader<'_>, version: Version) -> Decoded<Self> {
        let n_before = reader.rest.len();
        let (flags, n_key_bytes, n_value_bytes, expires_at) = match version {
            Version::One => {
                let n_key_bytes = reader.be(4)?;
                let n_value_bytes = reader.be(4)?;
                let expires_at = reader.be(8)?;
                (reader.take(2)?[0], n_key_bytes, n_value_bytes, expires_at)
            }
            Version::Three => (
                reader.take(2)?[0],
                reader.varint()?,
                reader.varint()?,
                reader.varint()?,
            ),
        };

        let is_plausible =
            (1..=1 << 16).contains(&n_key_bytes) && n_value_bytes < MAX_BLOCK_BYTES as u64 / 2;
        require(is_plausible, "an entry has an impossible size")?;

        let n_bytes =
            (n_before - reader.rest.len()) as u64 + n_key_bytes + n_value_bytes + CHECKSUM_BYTES;
        Ok(Self {
            flags,
            n_key_bytes,
            n_value_bytes,
            expires_at,
            n_bytes,
        })
    }
}

pub(crate) struct Entry<'a> {
    header: Header,
    key: &'a [u8],
    value: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Decodes the entry at the start of `data`. Returns `None` if it is incomplete or its checksum
    /// is wrong.
    pub(crate) fn decode(data: &'a [u8], version: Version) -> Option<Self> {
        let mut reader = Reader::new(data);
        let mut header = Header::decode(&mut reader, version).ok()?;
        let key = reader.take(header.n_key_bytes).ok()?;
        let value = reader.take(header.n_value_bytes).ok()?;
        let checked = &data[..data.len() - reader.rest.len()];
        if version == Version::One {
            header.flags &= !IS_POINTER;
        }

        let checksum = be(reader.take(CHECKSUM_BYTES).ok()?);
        (crc32c(checked) == checksum).then_some(Self { header, key, value })
    }

    pub(crate) fn row(&self) -> Decoded<Row<'a>> {
        super::row(
            self.key,
            self.header.flags,
            self.header.expires_at,
            self.value,
        )
    }
}

/// A file of which the part that is being read is in memory.
struct Window {
    input: Input,
    offset: u64,
    data: Vec<u8>,
}

impl Window {
    /// Returns the file's content from `offset` on: at least `n_bytes`, unless the file ends
    /// earlier.
    fn at(&mut self, offset: u64, n_bytes: u64) -> Decoded<&[u8]> {
        let end = (offset + n_bytes).min(self.input.len);
        if offset < self.offset || end > self.offset + self.data.len() as u64 {
            self.data = self.input.read_up_to(offset, n_bytes.max(READ_BYTES))?;
            self.offset = offset;
        }
        Ok(self
            .data
            .get((offset - self.offset) as usize..)
            .unwrap_or_default())
    }

    /// Returns the size that the entry at `offset` states.
    fn entry_size(&mut self, offset: u64, version: Version) -> Decoded<Option<u64>> {
        let header = Header::decode(
            &mut Reader::new(self.at(offset, MAX_HEADER_BYTES)?),
            version,
        );
        Ok(header.ok().map(|header| header.n_bytes))
    }

    fn entry(&mut self, offset: u64, version: Version) -> Decoded<Option<Entry<'_>>> {
        let Some(n_bytes) = self.entry_size(offset, version)? else {
            return Ok(None);
        };
        Ok(Entry::decode(self.at(offset, n_bytes)?, version))
    }

    fn has_commit_after(&mut self, mut offset: u64) -> Decoded<bool> {
        while offset < self.input.len {
            if memchr::memmem::find(self.at(offset, READ_BYTES)?, COMMIT_KEY).is_some() {
                return Ok(true);
            }
            offset += READ_BYTES - COMMIT_KEY.len() as u64;
        }
        Ok(false)
    }

    /// Fails unless the log may end at `offset`, where no intact entry begins: the rest is unused,
    /// or is the unfinished write of the last log.
    fn check_end(&mut self, offset: u64, version: Version, is_last: bool) -> Decoded<()> {
        let is_unused = self
            .at(offset, MAX_HEADER_BYTES)?
            .iter()
            .take(MAX_HEADER_BYTES as usize)
            .all(|byte| *byte == 0);

        // Badger 1 appends to its file, so its unfinished write is cut off. Badger 3 writes into a
        // file full of zeros.
        let n_bytes = self.entry_size(offset, version)?;
        let is_torn = is_last
            && match version {
                Version::One => n_bytes.is_none_or(|n_bytes| offset + n_bytes > self.input.len),
                Version::Three => offset + n_bytes.unwrap_or(MAX_HEADER_BYTES) <= self.input.len,
            };

        if !(is_unused || is_torn) || self.has_commit_after(offset + MAX_HEADER_BYTES)? {
            return Err(damaged(format!("the entry at byte {offset} is not intact")));
        }
        Ok(())
    }
}

/// Visits the committed entries of a log from `start` on. Only the last log may end within an
/// entry.
pub(crate) fn replay(
    path: &Path,
    version: Version,
    mut start: u64,
    is_last: bool,
    mut visit: impl FnMut(Row<'_>) -> Decoded<()>,
) -> Decoded<()> {
    let mut window = Window {
        input: Input::open(path)?,
        offset: 0,
        data: Vec::new(),
    };
    require(
        start <= window.input.len,
        "it is shorter than the tables say",
    )?;
    if version == Version::Three {
        if window.at(0, 8)?.iter().take(8).any(|key_id| *key_id != 0) {
            return Err(unsupported("encryption"));
        }
        start = FILE_HEADER_BYTES;
    }

    // The first pass finds the end of the last committed transaction.
    let mut offset = start;
    let mut committed_end = start;
    while let Some(Entry { header, .. }) = window.entry(offset, version)? {
        offset += header.n_bytes;
        if header.flags & IS_IN_TRANSACTION == 0 {
            committed_end = offset;
        }
    }
    window.check_end(offset, version, is_last)?;

    while start < committed_end
        && let Some(entry) = window.entry(start, version)?
    {
        start += entry.header.n_bytes;
        if entry.header.flags & IS_COMMIT == 0 {
            visit(entry.row()?)?;
        }
    }
    Ok(())
}
