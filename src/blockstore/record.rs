//! The self-describing records of pack files and of the catalog's journal.
//!
//! ```text
//!   "IPK1" | CRC-32 | stamp u64 | data length u32 | flags u8 | key length u8 | key | data
//! ```
//!
//! Numbers are big-endian. The checksum covers the rest of the header, the key, the record's offset
//! and a salt that identifies the file. A scanner that searches for the next record after damage
//! therefore does not mistake a record that is merely the content of a block for one of its own.
//! The data has no checksum: a block is verified by its key.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use crate::files;

const MAGIC: &[u8; 4] = b"IPK1";
/// Size of a header without its key.
const FIXED_BYTES: usize = 22;
/// Upper bound on the data of a record, so that a scanner's memory is bounded.
pub(crate) const MAX_DATA_BYTES: usize = 256 << 20;
/// Number of bytes that are searched at a time for the next record.
const SEARCH_BYTES: usize = 64 << 10;

/// The header of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) key: Vec<u8>,
    pub(crate) stamp: u64,
    pub(crate) flags: u8,
    pub(crate) n_bytes: u32,
}

impl Header {
    /// Returns the size of the header of a record with this key.
    pub(crate) fn size(key: &[u8]) -> u64 {
        (FIXED_BYTES + key.len()) as u64
    }

    /// Appends the header of a record that starts at `offset`. Keys are CIDs or shorter, so their
    /// length fits a byte.
    pub(crate) fn encode(&self, salt: u64, offset: u64, out: &mut Vec<u8>) {
        assert!(
            self.key.len() <= usize::from(u8::MAX),
            "the length of a key fits a byte"
        );
        assert!(
            self.n_bytes as usize <= MAX_DATA_BYTES,
            "a scanner accepts the record"
        );

        let start = out.len();
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&self.stamp.to_be_bytes());
        out.extend_from_slice(&self.n_bytes.to_be_bytes());
        out.extend_from_slice(&[self.flags, self.key.len() as u8]);
        out.extend_from_slice(&self.key);

        let sum = checksum(salt, offset, &out[start + 8..]);
        out[start + 4..start + 8].copy_from_slice(&sum);
        debug_assert_eq!(
            Self::decode(salt, offset, &out[start..]).as_ref(),
            Some(self)
        );
    }

    fn decode(salt: u64, offset: u64, bytes: &[u8]) -> Option<Self> {
        let (sum, covered) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
        let (stamp, rest) = covered.split_first_chunk()?;
        let (n_bytes, rest) = rest.split_first_chunk()?;
        let ([flags, key_len], rest) = rest.split_first_chunk()?;
        let key = rest.get(..usize::from(*key_len))?;
        let n_bytes = u32::from_be_bytes(*n_bytes);

        let is_valid = checksum(salt, offset, &covered[..FIXED_BYTES - 8 + key.len()]) == *sum
            && n_bytes as usize <= MAX_DATA_BYTES;
        is_valid.then(|| Self {
            key: key.to_vec(),
            stamp: u64::from_be_bytes(*stamp),
            flags: *flags,
            n_bytes,
        })
    }
}

/// Computes the checksum of bytes that belong at an offset of the file that `salt` identifies.
pub(crate) fn checksum(salt: u64, offset: u64, bytes: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&salt.to_be_bytes());
    hasher.update(&offset.to_be_bytes());
    hasher.update(bytes);
    hasher.finalize().to_be_bytes()
}

/// Reads the records of a file in order, and skips whatever is not a record.
pub(crate) struct Scanner {
    file: File,
    salt: u64,
    at: u64,
    end: u64,
    read_ahead_bytes: usize,
    buffer: Vec<u8>,
    buffer_at: u64,
    /// Whether bytes were skipped because they are not a record.
    pub(crate) has_gaps: bool,
    /// The first part of the file that could not be read. Such parts are treated as zeros.
    pub(crate) unreadable: Option<Range<u64>>,
    /// An error that says nothing about the file. It ends the scan.
    shortage: Option<io::Error>,
}

impl Scanner {
    /// Scans `file` from `start`, which must be the start of a record, up to `end` or the end of
    /// the file.
    pub(crate) fn new(
        file: File,
        salt: u64,
        start: u64,
        end: u64,
        read_ahead_bytes: usize,
    ) -> io::Result<Self> {
        let end = end.min(file.metadata()?.len());
        Ok(Self {
            file,
            salt,
            at: start,
            end,
            read_ahead_bytes,
            buffer: Vec::new(),
            buffer_at: 0,
            has_gaps: false,
            unreadable: None,
            shortage: None,
        })
    }

    /// Fails if the scan has met a shortage. What it has found must then be discarded.
    pub(crate) fn finish(&mut self) -> io::Result<()> {
        self.shortage.take().map_or(Ok(()), Err)
    }

    /// Returns the offset at which the scan continues.
    pub(crate) fn position(&self) -> u64 {
        self.at.min(self.end)
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Returns the next header and the offset of its data.
    pub(crate) fn next_header(&mut self) -> Option<(Header, u64)> {
        while self.at < self.end && self.shortage.is_none() {
            let salt = self.salt;
            let at = self.at;
            if let Some(header) =
                Header::decode(salt, at, self.read(at, FIXED_BYTES + usize::from(u8::MAX)))
            {
                let offset = at + Header::size(&header.key);
                self.at = offset + u64::from(header.n_bytes);
                return Some((header, offset));
            }

            self.has_gaps = true;
            let searched = self.read(at + 1, SEARCH_BYTES);
            let skipped =
                memchr::memmem::find(searched, MAGIC).unwrap_or(SEARCH_BYTES - MAGIC.len());
            self.at += 1 + skipped as u64;
        }
        None
    }

    /// Returns `n_bytes` from an offset, or fewer at the end.
    pub(crate) fn read(&mut self, offset: u64, n_bytes: usize) -> &[u8] {
        let n_left = usize::try_from(self.end.saturating_sub(offset)).unwrap_or(usize::MAX);
        let n_bytes = n_bytes.min(n_left);

        let is_buffered = offset >= self.buffer_at
            && offset + n_bytes as u64 <= self.buffer_at + self.buffer.len() as u64;
        if !is_buffered {
            self.refill(offset, n_bytes, n_left);
        }

        &self.buffer[(offset - self.buffer_at) as usize..][..n_bytes]
    }

    /// Buffers at least `n_bytes` from an offset, and at most `n_left`. If they cannot be read, it
    /// records the failure and buffers zeros.
    fn refill(&mut self, offset: u64, n_bytes: usize, n_left: usize) {
        self.buffer_at = offset;
        let with_read_ahead = n_bytes.max(self.read_ahead_bytes).min(n_left);
        // A bad sector in the part that is read ahead must not cost this record.
        let Err(cause) = self.fill(with_read_ahead).or_else(|_| self.fill(n_bytes)) else {
            return;
        };

        self.buffer.fill(0);
        if files::is_shortage(&cause) {
            self.shortage = Some(cause);
        } else {
            self.unreadable
                .get_or_insert(offset..offset + n_bytes as u64);
        }
    }

    fn fill(&mut self, n_bytes: usize) -> io::Result<()> {
        self.buffer.resize(n_bytes, 0);
        #[cfg(test)]
        crate::tests::faults::injected(crate::tests::faults::Call::Read)?;
        self.file.read_exact_at(&mut self.buffer, self.buffer_at)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use cluster_types::testing::chance::{Chance, histories};

    use super::*;

    #[test]
    fn damage_costs_only_the_records_that_it_hits() {
        histories("RECORDS", 200, |seed| {
            let mut chance = Chance::new(seed);
            let mut bytes = Vec::new();
            let mut records = Vec::new();
            for stamp in 0..20 {
                // The data is a copy of earlier records, which must not be found a second time.
                let data = bytes[..chance.below(bytes.len().min(90_000) + 1)].to_vec();
                let header = Header {
                    key: vec![7; chance.below(90)],
                    stamp,
                    flags: 1,
                    n_bytes: data.len() as u32,
                };
                let start = bytes.len();
                header.encode(seed, start as u64, &mut bytes);
                records.push((start..bytes.len(), header));
                bytes.extend(data);
            }
            let start = records[chance.below(20)].0.start + chance.below(FIXED_BYTES);
            let hit = start..(start + 1 + chance.below(5000)).min(bytes.len());
            bytes[hit.clone()]
                .iter_mut()
                .for_each(|byte| *byte ^= 1 + chance.below(255) as u8);
            let mut file = tempfile::tempfile().unwrap();
            file.write_all(&bytes).unwrap();

            let mut scanner = Scanner::new(file, seed, 0, u64::MAX, chance.below(9000)).unwrap();
            let found = Vec::from_iter(std::iter::from_fn(|| scanner.next_header()));
            records.retain(|(range, _)| range.end <= hit.start || range.start >= hit.end);
            assert_eq!(
                found,
                Vec::from_iter(
                    records
                        .into_iter()
                        .map(|(range, header)| (header, range.end as u64))
                )
            );
            assert!(scanner.has_gaps);
        });
    }
}
