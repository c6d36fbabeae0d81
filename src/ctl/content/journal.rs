//! The journal of a download, with which a later run verifies the saved files without downloading
//! them again.
//!
//! It has a record for each block, in the order of the download. A record is the block without the
//! bytes that are in a saved file:
//!
//! ```text
//!   three lengths, u32 each: before, content, after | the bytes before the content | the bytes after it
//! ```
//!
//! Nothing in it is trusted or synced. A block is put together again, and counts only if it matches
//! its CID.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};

use bytes::Bytes;
use cluster_types::Cid;
use ipld::car::MAX_SECTION_BYTES;
use ipld::read::tree::Part;

const HEADER_BYTES: usize = 12;

/// An open journal. All methods perform blocking I/O.
pub(super) struct Journal {
    file: BufReader<File>,
    /// The length of the records that have been verified.
    verified_bytes: u64,
}

impl Journal {
    /// `file` must be open for reading and appending.
    pub(super) fn new(file: File) -> Self {
        Self {
            file: BufReader::new(file),
            verified_bytes: 0,
        }
    }

    /// Returns the next block if it is intact. `read_content` fills a buffer from the saved file.
    pub(super) fn replay(
        &mut self,
        cid: &Cid,
        read_content: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> Option<Bytes> {
        let mut header = [[0; 4]; 3];
        self.file.read_exact(header.as_flattened_mut()).ok()?;
        let lengths = header.map(|length| u64::from(u32::from_be_bytes(length)));
        let n_bytes: u64 = lengths.iter().sum();
        if n_bytes > MAX_SECTION_BYTES {
            return None;
        }

        let mut block = vec![0; n_bytes as usize];
        let (before, rest) = block.split_at_mut(lengths[0] as usize);
        let (content, after) = rest.split_at_mut(lengths[1] as usize);
        self.file.read_exact(before).ok()?;
        self.file.read_exact(after).ok()?;
        if !content.is_empty() {
            read_content(content).ok()?;
        }

        ipld::hash::verify(cid, &block).ok()?;
        self.verified_bytes += HEADER_BYTES as u64 + lengths[0] + lengths[2];
        Some(block.into())
    }

    /// Discards the records that have not been verified.
    pub(super) fn end_replay(&mut self) -> io::Result<()> {
        self.file.get_ref().set_len(self.verified_bytes)
    }

    pub(super) fn append(&mut self, Part { block, content, .. }: &Part) -> io::Result<()> {
        let start = if content.is_empty() {
            0
        } else {
            content.as_ptr().addr() - block.as_ptr().addr()
        };
        let before = &block[..start];
        let after = &block[start + content.len()..];

        let header =
            [before.len(), content.len(), after.len()].map(|length| (length as u32).to_be_bytes());
        self.file
            .get_mut()
            .write_all(&[header.as_flattened(), before, after].concat())
    }
}
