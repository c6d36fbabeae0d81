//! A run: an immutable file of sorted rows, in pages with checksums.
//!
//! ```text
//!   file = page ... | fence page | offset of the fence page u64
//!   page = row ... | CRC-32
//!   row  = key length u16 | value length u32, or all ones for a tombstone | key | value
//! ```
//!
//! The fence page stays in memory. It maps a short lower bound of each page's keys to the page's
//! offset, so a lookup reads one page.

use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::record::checksum;

const PAGE_BYTES: usize = 4096;
const TOMBSTONE: u32 = u32::MAX;
/// Upper bound on the fence page, which limits what a damaged offset can allocate. It suffices for
/// 3 billion rows.
const MAX_FENCE_BYTES: u64 = 1 << 30;

/// A key and its value, or `None` for a tombstone.
pub(crate) type Change = (Vec<u8>, Option<Vec<u8>>);

type RowRef<'a> = (&'a [u8], Option<&'a [u8]>);

pub(super) struct Run {
    pub(super) id: u64,
    pub(super) n_bytes: u64,
    file: File,
    fences: Page,
    fences_at: u64,
    /// The page that was read last, which makes lookups in key order cheap.
    last_read: Mutex<Option<(usize, Arc<Page>)>>,
}

struct Page {
    bytes: Vec<u8>,
    starts: Vec<u32>,
}

fn damaged() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "a page does not match its checksum")
}

fn encode_row((key, value): RowRef<'_>, out: &mut Vec<u8>) {
    let value_len = value.map_or(TOMBSTONE, |value| value.len() as u32);
    out.extend_from_slice(&(key.len() as u16).to_be_bytes());
    out.extend_from_slice(&value_len.to_be_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(value.unwrap_or_default());
}

/// Writes a page of the run `id` with its checksum, and returns the offset of the next page.
fn write_page(out: &mut BufWriter<&File>, id: u64, at: u64, mut page: Vec<u8>) -> io::Result<u64> {
    page.extend(checksum(id, at, &page));
    out.write_all(&page)?;
    Ok(at + page.len() as u64)
}

fn decode_row(bytes: &[u8]) -> Option<(RowRef<'_>, &[u8])> {
    let (key_len, rest) = bytes.split_first_chunk()?;
    let (value_len, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*key_len).into())?;
    match u32::from_be_bytes(*value_len) {
        TOMBSTONE => Some(((key, None), rest)),
        len => rest
            .split_at_checked(len as usize)
            .map(|(value, rest)| ((key, Some(value)), rest)),
    }
}

impl Page {
    fn read(file: &File, id: u64, start: u64, end: u64) -> io::Result<Self> {
        let len = end
            .checked_sub(start)
            .filter(|len| *len <= MAX_FENCE_BYTES)
            .ok_or_else(damaged)?;
        let mut bytes = vec![0; len as usize];
        file.read_exact_at(&mut bytes, start)?;

        let (rows, sum) = bytes.split_last_chunk().ok_or_else(damaged)?;
        if checksum(id, start, rows) != *sum {
            return Err(damaged());
        }

        let mut starts = Vec::new();
        let mut rest = rows;
        while !rest.is_empty() {
            starts.push((rows.len() - rest.len()) as u32);
            rest = decode_row(rest).ok_or_else(damaged)?.1;
        }
        Ok(Self { bytes, starts })
    }

    fn row_at(&self, start: u32) -> RowRef<'_> {
        decode_row(&self.bytes[start as usize..])
            .map(|(row, _)| row)
            .unwrap_or_default()
    }

    fn row(&self, i: usize) -> Option<RowRef<'_>> {
        self.starts.get(i).map(|start| self.row_at(*start))
    }

    /// Returns the number of rows whose keys are not greater than `key`.
    fn count_up_to(&self, key: &[u8]) -> usize {
        self.starts
            .partition_point(|start| self.row_at(*start).0 <= key)
    }
}

impl Run {
    /// Writes sorted rows to an empty file, without syncing it.
    pub(super) fn write(
        file: File,
        id: u64,
        rows: impl Iterator<Item = io::Result<Change>>,
    ) -> io::Result<Self> {
        let mut out = BufWriter::with_capacity(256 << 10, &file);
        let mut page = Vec::new();
        let mut fences = Vec::new();
        let mut previous = Vec::new();
        let mut at = 0_u64;

        for row in rows {
            let (key, value) = row?;
            assert!(
                fences.is_empty() || previous < key,
                "the keys of a run ascend"
            );

            if page.len() >= PAGE_BYTES {
                at = write_page(&mut out, id, at, std::mem::take(&mut page))?;
            }
            if page.is_empty() {
                let n_shared = key
                    .iter()
                    .zip(&previous)
                    .take_while(|(a, b)| a == b)
                    .count();
                let lower_bound = &key[..key.len().min(n_shared + 1)];
                encode_row((lower_bound, Some(&at.to_be_bytes())), &mut fences);
            }

            encode_row((&key, value.as_deref()), &mut page);
            previous = key;
        }

        if !page.is_empty() {
            at = write_page(&mut out, id, at, page)?;
        }
        write_page(&mut out, id, at, fences)?;
        out.write_all(&at.to_be_bytes())?;
        out.flush()?;
        drop(out);

        Self::open(file, id)
    }

    pub(super) fn open(file: File, id: u64) -> io::Result<Self> {
        let n_bytes = file.metadata()?.len();
        let mut trailer = [0; 8];
        let end = n_bytes.checked_sub(8).ok_or_else(damaged)?;
        file.read_exact_at(&mut trailer, end)?;

        let fences_at = u64::from_be_bytes(trailer);
        let fences = Page::read(&file, id, fences_at, end)?;
        Ok(Self {
            id,
            n_bytes,
            file,
            fences,
            fences_at,
            last_read: Mutex::default(),
        })
    }

    pub(super) fn file(&self) -> &File {
        &self.file
    }

    fn read_page(&self, i: usize) -> io::Result<Page> {
        let offset = |i| Some(u64::from_be_bytes(*self.fences.row(i)?.1?.first_chunk()?));
        let start = offset(i).ok_or_else(damaged)?;
        let end = offset(i + 1).unwrap_or(self.fences_at);
        Page::read(&self.file, self.id, start, end)
    }

    /// Looks up a key. The inner `None` is a tombstone.
    pub(super) fn get(&self, key: &[u8]) -> io::Result<Option<Option<Vec<u8>>>> {
        let Some(i) = self.fences.count_up_to(key).checked_sub(1) else {
            return Ok(None);
        };

        let cached = self.last_read.lock().clone().filter(|(at, _)| *at == i);
        let page = match cached {
            Some((_, page)) => page,
            None => {
                let page = Arc::new(self.read_page(i)?);
                *self.last_read.lock() = Some((i, Arc::clone(&page)));
                page
            }
        };

        let row = page
            .count_up_to(key)
            .checked_sub(1)
            .and_then(|i| page.row(i));
        Ok(row
            .filter(|row| row.0 == key)
            .map(|row| row.1.map(<[u8]>::to_vec)))
    }

    /// Iterates over the rows whose keys are greater than `after`.
    pub(super) fn rows_after<'a>(
        &'a self,
        after: &'a [u8],
    ) -> impl Iterator<Item = io::Result<Change>> {
        let first = self.fences.count_up_to(after).saturating_sub(1);
        (first..self.fences.starts.len()).flat_map(move |i| match self.read_page(i) {
            Ok(page) => {
                let rows = page.starts[page.count_up_to(after)..]
                    .iter()
                    .map(|start| page.row_at(*start));
                rows.map(|(key, value)| Ok((key.to_vec(), value.map(<[u8]>::to_vec))))
                    .collect()
            }
            Err(cause) => vec![Err(cause)],
        })
    }
}
