//! Streams an [archive](super::archive) as a ZIP file without compression (PKWARE's APPNOTE 6.3).
//! ZIP64 fields are written only for values that need them.
//!
//! A file's checksum follows its data, so a streaming reader such as Java's `ZipInputStream` can
//! find the end of the data only if they are a deflate stream. That stream consists of stored
//! blocks (RFC 1951, section 3.2.4), which cost no compression.
//!
//! A ZIP file ends with a list of all its entries, which must be kept until then. Visitors of links
//! download these files, so the lists are kept in their encoded form, within one budget for the
//! process. The crates `zip` and `rawzip` need about three times that memory for each entry.

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use futures::stream::{BoxStream, Stream};
use futures::{TryStreamExt as _, stream};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::Error;
use super::archive::Piece;
use super::unixfs::{Entry, EntryKind};

/// The list of entries is kept in chunks of this size.
const CHUNK_BYTES: usize = 128 << 10;

/// Number of chunks that an archive has beside the budget. They take about 10,000 entries.
const FREE_CHUNKS: usize = 8;

/// The further chunks of all archives that are being written. They take about a million entries.
static BUDGET: Semaphore = Semaphore::const_new(1024);

const LOCAL_HEADER: u32 = 0x0403_4b50;
const DATA_DESCRIPTOR: u32 = 0x0807_4b50;
const CENTRAL_HEADER: u32 = 0x0201_4b50;
const ZIP64_END: u32 = 0x0606_4b50;
const ZIP64_LOCATOR: u32 = 0x0706_4b50;
const END: u32 = 0x0605_4b50;

const ZIP64_FIELD: u16 = 0x0001;
const UNIX_TIME_FIELD: u16 = 0x5455;

const HAS_DESCRIPTOR: u16 = 1 << 3;
const HAS_UTF8_NAME: u16 = 1 << 11;

const STORED: u16 = 0;
const DEFLATED: u16 = 8;

/// The largest stored deflate block, and the size of its header.
const BLOCK_BYTES: u64 = u16::MAX as u64;
const BLOCK_HEADER_BYTES: u64 = 5;

const PLAIN_VERSION: u16 = 20;
const ZIP64_VERSION: u16 = 45;
const MADE_ON_UNIX: u16 = 3 << 8 | ZIP64_VERSION;

/// The times that the format can hold, in Unix seconds: 1980 to 2105.
const EARLIEST: i64 = 315_532_800;
const LATEST: i64 = 4_291_747_199;

/// Encodes the pieces of an archive. An entry without a modification time gets the time `now`.
pub fn pack(
    pieces: BoxStream<'static, Result<Piece, Error>>,
    now: i64,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let writer = Writer {
        pieces: Some(pieces),
        now,
        offset: 0,
        file: None,
        directory: Directory::default(),
    };
    stream::try_unfold(writer, |mut writer| async move {
        let bytes = writer.next().await?;
        Ok(bytes.map(|bytes| (bytes, writer)))
    })
}

struct Writer {
    /// `None` after the last entry.
    pieces: Option<BoxStream<'static, Result<Piece, Error>>>,
    now: i64,
    /// Number of bytes of all entries so far.
    offset: u64,
    file: Option<OpenFile>,
    directory: Directory,
}

impl Writer {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(pieces) = &mut self.pieces {
            let Some(piece) = pieces.try_next().await? else {
                self.pieces = None;
                self.directory.finish(self.offset);
                break;
            };

            let bytes = self.encode(piece)?;
            if !bytes.is_empty() {
                self.offset += bytes.len() as u64;
                return Ok(Some(bytes));
            }
        }
        Ok(self.directory.chunks.pop_front().map(Bytes::from))
    }

    fn encode(&mut self, piece: Piece) -> Result<Bytes, Error> {
        match piece {
            Piece::Entry(entry, path) => self.begin(&entry, path).map(Bytes::from),
            Piece::Data(data) => match &mut self.file {
                Some(file) => file.deflate(&data).map(Bytes::from),
                None => Ok(data),
            },
            Piece::EndOfFile => {
                let Some(file) = self.file.take() else {
                    return Ok(Bytes::new());
                };
                let mut record = file.record;
                record.checksum = file.checksum.finalize();
                self.directory.push(&record)?;
                Ok(record.descriptor().into())
            }
        }
    }

    fn begin(&mut self, entry: &Entry, path: Vec<u8>) -> Result<Vec<u8>, Error> {
        let record = Record::new(entry, path, self.offset, self.now)?;
        let mut bytes = record.local_header();
        if let EntryKind::Symlink(target) = &entry.kind {
            bytes.extend_from_slice(target);
        }

        if record.has_descriptor {
            self.file = Some(OpenFile {
                record,
                checksum: crc32fast::Hasher::new(),
                n_written: 0,
            });
        } else {
            self.directory.push(&record)?;
        }
        Ok(bytes)
    }
}

/// The file whose data are being written.
struct OpenFile {
    record: Record,
    checksum: crc32fast::Hasher,
    n_written: u64,
}

impl OpenFile {
    /// Inserts the headers of deflate blocks into the next data. All blocks but the last are full,
    /// so that the file's size decides whether it needs ZIP64.
    fn deflate(&mut self, mut data: &[u8]) -> Result<Vec<u8>, Error> {
        if data.len() as u64 > self.record.size - self.n_written {
            return Err(Error::message(
                "a file has more bytes than it is declared with",
            ));
        }
        self.checksum.update(data);

        let mut out = Vec::with_capacity(data.len() + 128);
        while !data.is_empty() {
            let n_in_block = self.n_written % BLOCK_BYTES;
            if n_in_block == 0 {
                let n_left = self.record.size - self.n_written;
                let length = u16::try_from(n_left).unwrap_or(u16::MAX);
                let is_last = n_left <= BLOCK_BYTES;
                out.put_u8(is_last.into());
                out.put_u16_le(length);
                out.put_u16_le(!length);
            }

            let n_free = (BLOCK_BYTES - n_in_block) as usize;
            let (part, rest) = data.split_at(data.len().min(n_free));
            out.put_slice(part);
            self.n_written += part.len() as u64;
            data = rest;
        }
        Ok(out)
    }
}

/// What the headers say about one entry.
struct Record {
    name: Vec<u8>,
    mode: u32,
    mtime: i64,
    size: u64,
    checksum: u32,
    /// The position of the local header.
    offset: u64,
    /// Whether the data are deflate blocks, which the checksum and the sizes follow.
    has_descriptor: bool,
}

impl Record {
    fn new(entry: &Entry, mut name: Vec<u8>, offset: u64, now: i64) -> Result<Self, Error> {
        let permissions = |default: u32| entry.mode.unwrap_or(default) & 0o7777;
        let mode = match entry.kind {
            EntryKind::File => 0o100_000 | permissions(0o644),
            EntryKind::Directory => 0o040_000 | permissions(0o755),
            EntryKind::Symlink(_) => 0o120_777,
        };
        let (size, checksum) = match &entry.kind {
            EntryKind::File => (entry.size, 0),
            EntryKind::Directory => (0, 0),
            EntryKind::Symlink(target) => (target.len() as u64, crc32fast::hash(target)),
        };

        if entry.kind == EntryKind::Directory {
            name.push(b'/');
        }
        if name.len() > usize::from(u16::MAX) {
            return Err(Error::message(format!(
                "the path of {} has {} bytes, which is too long for a ZIP file",
                entry.cid,
                name.len()
            )));
        }

        let mtime = entry.mtime.map_or(now, |(seconds, _)| seconds);
        Ok(Self {
            name,
            mode,
            mtime: mtime.clamp(EARLIEST, LATEST),
            size,
            checksum,
            offset,
            has_descriptor: entry.kind == EntryKind::File && size > 0,
        })
    }

    /// Returns the size of the data in the archive.
    fn packed_size(&self) -> u64 {
        if !self.has_descriptor {
            return self.size;
        }
        let n_blocks = self.size.div_ceil(BLOCK_BYTES);
        self.size.saturating_add(n_blocks * BLOCK_HEADER_BYTES)
    }

    /// Returns whether the sizes after the data have 64 bits. Unlike in a header, the largest value
    /// of 32 bits is no mark there.
    fn has_long_descriptor(&self) -> bool {
        self.packed_size() > u64::from(u32::MAX)
    }

    fn is_zip64(&self) -> bool {
        is_long(self.packed_size()) || is_long(self.offset)
    }

    fn local_header(&self) -> Vec<u8> {
        // With a descriptor, the sizes here are zero. The ZIP64 field says that it has long ones.
        let (size, long_values) = if self.has_long_descriptor() {
            (u32::MAX, &[0, 0][..])
        } else if self.has_descriptor {
            (0, &[][..])
        } else {
            (short(self.size), &[][..])
        };
        let extra = self.extra_fields(long_values);

        let mut out = Vec::new();
        out.put_u32_le(LOCAL_HEADER);
        self.put_common_fields(&mut out, [size, size], &extra);
        out.put_slice(&self.name);
        out.put_slice(&extra);
        out
    }

    fn descriptor(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32_le(DATA_DESCRIPTOR);
        out.put_u32_le(self.checksum);

        let width = if self.has_long_descriptor() { 8 } else { 4 };
        out.put_uint_le(self.packed_size(), width);
        out.put_uint_le(self.size, width);
        out
    }

    fn central_header(&self) -> Vec<u8> {
        // Info-ZIP's unzip misreads a ZIP64 field that has only some of these values.
        let is_zip64 = self.is_zip64();
        let values = [self.size, self.packed_size(), self.offset];
        let extra = self.extra_fields(if is_zip64 { &values } else { &[] });
        let field = |value: u64| if is_zip64 { u32::MAX } else { short(value) };

        let mut out = Vec::new();
        out.put_u32_le(CENTRAL_HEADER);
        out.put_u16_le(MADE_ON_UNIX);
        let sizes = [self.packed_size(), self.size].map(field);
        self.put_common_fields(&mut out, sizes, &extra);
        // There is no comment, no disk number and no internal attribute.
        out.put_bytes(0, 6);
        out.put_u32_le(self.mode << 16);
        out.put_u32_le(field(self.offset));
        out.put_slice(&self.name);
        out.put_slice(&extra);
        out
    }

    /// Appends the fields that both headers have. The first of `sizes` is the packed one.
    fn put_common_fields(&self, out: &mut Vec<u8>, sizes: [u32; 2], extra: &[u8]) {
        out.put_u16_le(if self.is_zip64() {
            ZIP64_VERSION
        } else {
            PLAIN_VERSION
        });

        let mut flags = 0;
        if self.has_descriptor {
            flags |= HAS_DESCRIPTOR;
        }
        if str::from_utf8(&self.name).is_ok() {
            flags |= HAS_UTF8_NAME;
        }
        out.put_u16_le(flags);

        out.put_u16_le(if self.has_descriptor {
            DEFLATED
        } else {
            STORED
        });
        out.put_u32_le(dos_time(self.mtime));
        out.put_u32_le(self.checksum);
        out.put_u32_le(sizes[0]);
        out.put_u32_le(sizes[1]);
        out.put_uint_le(self.name.len() as u64, 2);
        out.put_uint_le(extra.len() as u64, 2);
    }

    fn extra_fields(&self, long_values: &[u64]) -> Vec<u8> {
        let mut out = Vec::new();
        if !long_values.is_empty() {
            out.put_u16_le(ZIP64_FIELD);
            out.put_uint_le(size_of_val(long_values) as u64, 2);
            for value in long_values {
                out.put_u64_le(*value);
            }
        }

        // The time in the header has no zone, and is rounded to two seconds.
        let has_only_mtime = 1;
        out.put_u16_le(UNIX_TIME_FIELD);
        out.put_u16_le(5);
        out.put_u8(has_only_mtime);
        out.put_u32_le(short(self.mtime.unsigned_abs()));
        out
    }
}

/// The list of entries at the end of the file.
#[derive(Default)]
struct Directory {
    chunks: VecDeque<Vec<u8>>,
    permits: Vec<SemaphorePermit<'static>>,
    n_entries: u64,
    n_bytes: u64,
}

impl Directory {
    fn push(&mut self, record: &Record) -> Result<(), Error> {
        let header = record.central_header();
        self.n_entries += 1;
        self.n_bytes += header.len() as u64;

        let last = self.chunks.back_mut();
        if let Some(chunk) = last.filter(|chunk| chunk.len() + header.len() <= CHUNK_BYTES) {
            chunk.extend(header);
            return Ok(());
        }

        if self.chunks.len() >= FREE_CHUNKS {
            let permit = BUDGET.try_acquire().map_err(|_| {
                Error::message(format!(
                    "there is no memory for a ZIP file with more than {} entries; download fewer \
                     files, or a tar archive",
                    self.n_entries
                ))
            })?;
            self.permits.push(permit);
        }

        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        chunk.extend(header);
        self.chunks.push_back(chunk);
        Ok(())
    }

    /// Appends the records that end the file. `offset` is the position of the list.
    fn finish(&mut self, offset: u64) {
        let n_entries = u16::try_from(self.n_entries).unwrap_or(u16::MAX);
        let mut out = Vec::new();
        if n_entries == u16::MAX || is_long(offset) {
            let n_following_bytes = 44;
            out.put_u32_le(ZIP64_END);
            out.put_u64_le(n_following_bytes);
            out.put_u16_le(MADE_ON_UNIX);
            out.put_u16_le(ZIP64_VERSION);
            // Here and below, zeros are the numbers of disks.
            out.put_bytes(0, 8);
            out.put_u64_le(self.n_entries);
            out.put_u64_le(self.n_entries);
            out.put_u64_le(self.n_bytes);
            out.put_u64_le(offset);

            let n_disks = 1;
            out.put_u32_le(ZIP64_LOCATOR);
            out.put_bytes(0, 4);
            out.put_u64_le(offset + self.n_bytes);
            out.put_u32_le(n_disks);
        }

        let n_comment_bytes = 0;
        out.put_u32_le(END);
        out.put_bytes(0, 4);
        out.put_u16_le(n_entries);
        out.put_u16_le(n_entries);
        out.put_u32_le(short(self.n_bytes));
        out.put_u32_le(short(offset));
        out.put_u16_le(n_comment_bytes);
        self.chunks.push_back(out);
    }
}

/// Returns whether a value needs a ZIP64 field.
const fn is_long(value: u64) -> bool {
    value >= u32::MAX as u64
}

/// Returns a value for a field of 32 bits, or the mark that a ZIP64 field has it.
fn short(value: u64) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

/// Converts Unix seconds to the date and the time of MS-DOS, in UTC.
fn dos_time(seconds: i64) -> u32 {
    let time = TimeZone::UTC.to_datetime(Timestamp::from_second(seconds).unwrap_or_default());
    let field = |value: i8| u32::from(value.unsigned_abs());

    let year = u32::from(time.year().unsigned_abs()).saturating_sub(1980);
    let date = year << 9 | field(time.month()) << 5 | field(time.day());
    let clock = field(time.hour()) << 11 | field(time.minute()) << 5 | field(time.second() / 2);
    date << 16 | clock
}

#[cfg(test)]
mod tests;
