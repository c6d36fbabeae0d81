//! Streams an [archive](super::archive) as a ZIP file, with the crate `rawzip`.
//!
//! A file's checksum follows its data, so a streaming reader such as Java's `ZipInputStream` can
//! find the end of the data only if they are a deflate stream. That stream consists of stored
//! blocks (RFC 1951, section 3.2.4), which cost no compression.
//!
//! A ZIP file ends with a list of all its entries, which must be kept until then. Visitors of links
//! download these files, so all lists share one memory budget.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use futures::channel::mpsc;
use futures::stream::{BoxStream, Stream};
use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use parking_lot::Mutex;
use rawzip::extra_fields::ExtraFieldId;
use rawzip::path::{EntryPath, ZipFilePath};
use rawzip::time::UtcDateTime;
use rawzip::{CompressionMethod, DataDescriptorOutput, Header, ZipArchiveWriter, ZipEntryWriter};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::archive::Piece;
use super::unixfs::{Entry, EntryKind};
use super::{Error, compute};

/// The unit of the budget, and the size of the pieces in which the list of entries is sent.
const CHUNK_BYTES: usize = 128 << 10;

/// Number of chunks that an archive has beside the budget. They take about 3,000 entries.
const FREE_CHUNKS: usize = 8;

/// The further chunks of all archives that are being written. They take about 350,000 entries.
static BUDGET: Semaphore = Semaphore::const_new(1024);

/// The memory of an entry without its name. `rawzip` keeps a record for each entry, and encodes
/// the whole list before it frees them, so a name counts twice.
const ENTRY_BYTES: usize = 256;

/// The times that the format can hold, in Unix seconds: 1980 to 2105.
const EARLIEST: i64 = 315_532_800;
const LATEST: i64 = 4_291_747_199;

/// The smallest size that needs 64 bits.
const LONG_SIZE: u64 = u32::MAX as u64;

/// Two stored deflate blocks without data. The second ends a stream.
const EMPTY_BLOCK: [u8; 5] = [0, 0, 0, 0xff, 0xff];
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];

type Pieces = BoxStream<'static, Result<Piece, Error>>;

/// Encodes the pieces of an archive. An entry without a modification time gets the time `now`.
pub fn pack(pieces: Pieces, now: i64) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    // The writer of a file borrows the archive, so a future owns both. It runs only while the stream
    // is polled, and waits until each piece has been taken.
    let (sender, receiver) = mpsc::channel(0);
    let writing = async move {
        let mut output = Output {
            buffer: Buffer::default(),
            sender,
        };
        write_archive(pieces, now, &mut output).await
    };

    let failure = stream::once(writing).filter_map(|result| future::ready(result.err().map(Err)));
    stream::select(receiver.map(Ok), failure)
}

async fn write_archive(mut pieces: Pieces, now: i64, output: &mut Output) -> Result<(), Error> {
    let mut archive = ZipArchiveWriter::new(output.buffer.clone());
    let mut memory = ListMemory::default();

    while let Some(piece) = pieces.try_next().await? {
        let Piece::Entry(entry, mut name) = piece else {
            return Err(Error::message("the archive has data outside a file"));
        };
        if entry.kind == EntryKind::Directory {
            name.push(b'/');
        }

        let description = Description::new(&entry, &name, now);
        memory.add(&description)?;
        let failed = |cause: rawzip::Error| {
            let cid = entry.cid;
            Error::message(format!("{cid} cannot be put into a ZIP file: {cause}"))
        };

        if entry.kind == EntryKind::Directory {
            description.write_directory(&mut archive).map_err(failed)?;
        } else {
            let mut file = description.start_file(&mut archive).map_err(failed)?;
            if let EntryKind::Symlink(target) = &entry.kind {
                file.write(target).map_err(failed)?;
            } else {
                while let Some(Piece::Data(data)) = pieces.try_next().await? {
                    file.write(&data).map_err(failed)?;
                    output.flush().await?;
                }
            }
            file.finish().map_err(failed)?;
        }
        output.flush().await?;
    }

    let finished = compute(memory.n_bytes, move || {
        let failed = |cause| Error::message(format!("the ZIP file cannot be finished: {cause}"));
        archive.finish().map_err(failed)
    });
    let list = finished.await?.take();

    // The chunks are copies, so that none keeps the whole list after its budget has been returned.
    for chunk in list.chunks(CHUNK_BYTES) {
        output.send(Bytes::copy_from_slice(chunk)).await?;
    }
    Ok(())
}

/// What the headers say about one entry.
struct Description<'a> {
    path: EntryPath<'a>,
    mode: u32,
    mtime: UtcDateTime,
    /// The fields that `rawzip` does not write itself.
    extra_fields: Vec<(ExtraFieldId, Vec<u8>, Header)>,
    /// The memory that the entry takes in the list.
    n_bytes: usize,
}

impl<'a> Description<'a> {
    fn new(entry: &Entry, name: &'a [u8], now: i64) -> Self {
        let permissions = |default: u32| entry.mode.unwrap_or(default) & 0o7777;
        let mode = match entry.kind {
            EntryKind::File => 0o100_000 | permissions(0o644),
            EntryKind::Directory => 0o040_000 | permissions(0o755),
            EntryKind::Symlink(_) => 0o120_777,
        };

        // The time in the local header has no zone, and `unzip` ignores the exact one in the list.
        let mtime = entry.mtime.map_or(now, |(seconds, _)| seconds);
        let mtime = mtime.clamp(EARLIEST, LATEST);
        let has_only_mtime = [1];
        let time = [&has_only_mtime[..], &mtime.to_le_bytes()[..4]].concat();
        let mut extra_fields = vec![(ExtraFieldId::EXTENDED_TIMESTAMP, time, Header::LOCAL)];

        // This field announces that the sizes after the data have 64 bits.
        if entry.kind == EntryKind::File && entry.size >= LONG_SIZE {
            extra_fields.push((ExtraFieldId::ZIP64, vec![0; 16], Header::LOCAL));
        }

        // `rawzip` marks a name as UTF-8 only after it has normalised it, which drops everything up
        // to a colon and replaces backslashes. Such a name is marked by a field instead.
        let mut n_bytes = ENTRY_BYTES + 2 * name.len();
        let path = match str::from_utf8(name) {
            Ok(text) if ZipFilePath::from_str(text).as_str() == text => EntryPath::conformant(text),
            Ok(text) if !text.is_ascii() => {
                let version = [1];
                let field = [&version[..], &crc32fast::hash(name).to_le_bytes(), name].concat();
                n_bytes += 2 * field.len();
                extra_fields.push((
                    ExtraFieldId::INFO_ZIP_UNICODE_PATH,
                    field,
                    Header::default(),
                ));
                EntryPath::verbatim(name)
            }
            _ => EntryPath::verbatim(name),
        };

        Self {
            path,
            mode,
            mtime: UtcDateTime::from_unix(mtime),
            extra_fields,
            n_bytes,
        }
    }

    fn write_directory(self, archive: &mut ZipArchiveWriter<Buffer>) -> Result<(), rawzip::Error> {
        let mut builder = archive
            .new_dir(self.path)
            .unix_permissions(self.mode)
            .last_modified(self.mtime);
        for (id, data, header) in self.extra_fields {
            builder = builder.extra_field(id, &data, header)?;
        }

        builder.create().map(drop)
    }

    fn start_file(
        self,
        archive: &mut ZipArchiveWriter<Buffer>,
    ) -> Result<FileWriter<'_>, rawzip::Error> {
        let mut builder = archive
            .new_file(self.path)
            .compression_method(CompressionMethod::DEFLATE)
            .unix_permissions(self.mode)
            .last_modified(self.mtime);
        for (id, data, header) in self.extra_fields {
            builder = builder.extra_field(id, &data, header)?;
        }

        let (entry, _) = builder.start()?;
        Ok(FileWriter {
            entry,
            checksum: crc32fast::Hasher::new(),
            size: 0,
        })
    }
}

/// Writes the content of a file, or the target of a symbolic link, as stored deflate blocks.
struct FileWriter<'a> {
    entry: ZipEntryWriter<'a, Buffer>,
    /// Unlike the checksum of `rawzip`, it uses the processor's instructions.
    checksum: crc32fast::Hasher,
    size: u64,
}

impl FileWriter<'_> {
    fn write(&mut self, data: &[u8]) -> Result<(), rawzip::Error> {
        self.checksum.update(data);
        self.size += data.len() as u64;

        for block in data.chunks(usize::from(u16::MAX)) {
            let [low, high] = (block.len() as u16).to_le_bytes();
            self.entry.write_all(&[0, low, high, !low, !high])?;
            self.entry.write_all(block)?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), rawzip::Error> {
        // For exactly this size, `rawzip` writes 64 bits and Java reads 32.
        if self.entry.compressed_bytes() + LAST_BLOCK.len() as u64 == LONG_SIZE {
            self.entry.write_all(&EMPTY_BLOCK)?;
        }
        self.entry.write_all(&LAST_BLOCK)?;

        let descriptor = DataDescriptorOutput::new(self.checksum.finalize(), self.size);
        self.entry.finish(descriptor).map(drop)
    }
}

/// The share of the budget that one archive's list of entries holds.
#[derive(Default)]
struct ListMemory {
    permits: Vec<SemaphorePermit<'static>>,
    n_entries: u64,
    n_bytes: usize,
}

impl ListMemory {
    fn add(&mut self, entry: &Description<'_>) -> Result<(), Error> {
        self.n_bytes += entry.n_bytes;
        while self.n_bytes > (FREE_CHUNKS + self.permits.len()) * CHUNK_BYTES {
            let permit = BUDGET.try_acquire().map_err(|_| {
                Error::message(format!(
                    "there is no memory for a ZIP file with more than {} entries; download fewer \
                     files, or a tar archive",
                    self.n_entries
                ))
            })?;
            self.permits.push(permit);
        }

        self.n_entries += 1;
        Ok(())
    }
}

/// The bytes that `rawzip` has written. It is shared, because the archive does not lend its writer.
#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Buffer {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Passes the written bytes to the stream.
struct Output {
    buffer: Buffer,
    sender: mpsc::Sender<Bytes>,
}

impl Output {
    async fn flush(&mut self) -> Result<(), Error> {
        let bytes = self.buffer.take();
        if bytes.is_empty() {
            return Ok(());
        }
        self.send(bytes.into()).await
    }

    async fn send(&mut self, bytes: Bytes) -> Result<(), Error> {
        self.sender.send(bytes).await.map_err(|_| Error::Stopped)
    }
}

#[cfg(test)]
mod tests;
