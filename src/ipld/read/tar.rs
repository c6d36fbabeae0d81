//! Streams a UnixFS tree as a tar archive. Headers are POSIX ustar, with PAX records for values
//! that do not fit.
//!
//! The crate `tar` does not serve here. Its `Builder` blocks on each file, and writes long names as
//! GNU extensions, where Kubo writes PAX records. Its `Header` would replace only the ten lines that
//! fill fixed fields, and writes the checksum in another form than Kubo.

use bytes::Bytes;
use futures::stream::{BoxStream, Stream};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::archive::{self, OnDenied, Piece};
use super::unixfs::{Entry, EntryKind};
use super::{Error, Source};

/// Size of a tar block. Headers and file contents are padded to a multiple of this size.
const BLOCK: usize = 512;
/// Largest value of a 12-byte numeric tar field, which holds eleven octal digits and a terminator.
const MAX_OCTAL: u64 = 0o77_777_777_777;

/// How modification times are written.
#[derive(Clone, Copy, Default)]
pub struct Times {
    /// The modification time for entries that have none.
    pub now: i64,
    /// Whether fractions of a second are kept. Otherwise times are rounded to the nearest second,
    /// as in Kubo.
    pub has_fractions: bool,
}

/// Streams `entry` as a tar archive whose root is called `name`, or by its CID if `name` is not a
/// valid file name.
pub fn pack(
    source: Source,
    entry: Entry,
    name: Vec<u8>,
    times: Times,
    on_denied: OnDenied,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let pieces = archive::walk(source, entry.cid, name, on_denied).boxed();
    let writer = Writer {
        pieces: Some(pieces),
        padding: 0,
        times,
    };
    stream::try_unfold(writer, |mut writer| async move {
        let bytes = writer.next().await?;
        Ok(bytes.map(|bytes| (bytes, writer)))
    })
}

struct Writer {
    /// `None` after the end of the archive.
    pieces: Option<BoxStream<'static, Result<Piece, Error>>>,
    /// Number of zero bytes that pad the current file to a whole tar block.
    padding: usize,
    times: Times,
}

impl Writer {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while let Some(pieces) = &mut self.pieces {
            let bytes = match pieces.try_next().await? {
                Some(Piece::Entry(entry, path)) => {
                    self.padding = (BLOCK - (entry.size % BLOCK as u64) as usize) % BLOCK;
                    header(&entry, &path, self.times).into()
                }
                Some(Piece::Data(data)) => data,
                Some(Piece::EndOfFile) if self.padding == 0 => continue,
                Some(Piece::EndOfFile) => vec![0; self.padding].into(),
                None => {
                    // Two empty tar blocks end the archive.
                    self.pieces = None;
                    vec![0; 2 * BLOCK].into()
                }
            };
            return Ok(Some(bytes));
        }
        Ok(None)
    }
}

/// Encodes the tar header of an entry, preceded by a PAX extended header if necessary.
fn header(entry: &Entry, name: &[u8], times: Times) -> Vec<u8> {
    let (kind, mode, size, target) = match &entry.kind {
        EntryKind::Directory => (b'5', entry.mode.unwrap_or(0o755), 0, &[][..]),
        EntryKind::File => (b'0', entry.mode.unwrap_or(0o644), entry.size, &[][..]),
        EntryKind::Symlink(target) => (b'2', 0o777, 0, &target[..]),
    };
    let (seconds, nanos) = match entry.mtime.unwrap_or((times.now, 0)) {
        exact if times.has_fractions => exact,
        (seconds, nanos) => (seconds.saturating_add(i64::from(nanos >= 500_000_000)), 0),
    };
    let mtime = seconds.clamp(0, MAX_OCTAL as i64);

    // Each value that does not fit its ustar field gets a PAX record.
    let mut records = Vec::new();
    if name.len() > 100 || !name.is_ascii() {
        put_pax_record(&mut records, "path", name);
    }
    if target.len() > 100 || !target.is_ascii() {
        put_pax_record(&mut records, "linkpath", target);
    }
    if size > MAX_OCTAL {
        put_pax_record(&mut records, "size", size.to_string().as_bytes());
    }
    if mtime != seconds || nanos > 0 {
        put_pax_time(&mut records, seconds, nanos);
    }

    let mut out = Vec::new();
    if !records.is_empty() {
        let n_bytes = records.len() as u64;
        out.extend(ustar(b"PaxHeaders.0", b'x', 0o644, n_bytes, &[], mtime));
        out.extend_from_slice(&records);
        out.resize(out.len().next_multiple_of(BLOCK), 0);
    }
    out.extend(ustar(name, kind, mode, size.min(MAX_OCTAL), target, mtime));
    out
}

/// Appends a PAX record. It starts with its total length, which includes the digits of the length
/// itself.
fn put_pax_record(records: &mut Vec<u8>, key: &str, value: &[u8]) {
    let rest = key.len() + value.len() + 3;
    // Adding the digits can make the length one digit longer.
    let estimate = rest + rest.to_string().len();
    let len = rest + estimate.to_string().len();

    records.extend_from_slice(format!("{len} {key}=").as_bytes());
    records.extend_from_slice(value);
    records.push(b'\n');
}

/// Appends the PAX record of a modification time, as a decimal number of seconds.
fn put_pax_time(records: &mut Vec<u8>, seconds: i64, nanos: u32) {
    let total = (i128::from(seconds) * 1_000_000_000 + i128::from(nanos)).unsigned_abs();
    let sign = if seconds < 0 { "-" } else { "" };
    let text = format!(
        "{sign}{}.{:09}",
        total / 1_000_000_000,
        total % 1_000_000_000
    );

    let shortest = text.trim_end_matches('0').trim_end_matches('.');
    put_pax_record(records, "mtime", shortest.as_bytes());
}

fn ustar(name: &[u8], kind: u8, mode: u32, size: u64, target: &[u8], mtime: i64) -> [u8; BLOCK] {
    let mut header = [0; BLOCK];
    let mut put = |at: usize, width: usize, bytes: &[u8]| {
        let len = bytes.len().min(width);
        header[at..at + len].copy_from_slice(&bytes[..len]);
    };

    // An extractor that ignores PAX records sees a truncated name, and truncation must not turn
    // `..x` into `..`.
    put(0, 100, name);
    if name.len() > 100 && name[..100].ends_with(b"..") {
        put(99, 1, b"_");
    }

    put(100, 8, format!("{mode:07o}").as_bytes());
    put(108, 8, b"0000000");
    put(116, 8, b"0000000");
    put(124, 12, format!("{size:011o}").as_bytes());
    put(136, 12, format!("{mtime:011o}").as_bytes());
    put(148, 8, b"        ");
    put(156, 1, &[kind]);
    put(157, 100, target);
    put(257, 8, b"ustar\x0000");

    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read::unixfs;
    use crate::testing;

    #[tokio::test]
    async fn file_shorter_than_declared_fails_the_archive() {
        // The file contains the five bytes "hello", but its UnixFS metadata declares 1000 bytes.
        let file =
            testing::block_with_codec(crate::DAG_PB, b"\x0a\x0c\x08\x02\x12\x05hello\x18\xe8\x07");
        let source = testing::source(std::slice::from_ref(&file));
        let entry = unixfs::stat(&source, file.cid).await.unwrap();
        assert_eq!(entry.size, 1000);
        let packed = pack(
            source,
            entry,
            b"file".to_vec(),
            Times::default(),
            OnDenied::Fail,
        )
        .try_collect::<Vec<_>>()
        .await;
        assert!(
            packed
                .unwrap_err()
                .to_string()
                .contains("has 5 bytes, but is declared with 1000")
        );
    }
}
