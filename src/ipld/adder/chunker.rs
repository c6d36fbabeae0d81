//! Parses the `chunker` parameter and splits files into the chunks that become leaves.

use bytes::{Buf, Bytes};
use cluster_types::api::Upload;

use super::Error;
use super::buffer::{Buffer, Pool};
use super::rolling::{BUZ_MAX, Rabin, buzhash_cut};
use crate::builder::{LEAF_HEAD, LEAF_TAIL};

/// Chunk size when none is requested.
const DEFAULT_SIZE: usize = 262_144;
/// Maximum chunk size: 2 MiB minus 256 bytes for the headers of a leaf. Go: `boxo/chunker`.
const MAX_SIZE: i64 = 2_096_896;
/// Maximum size of a file for a chunker that never splits. Go: `boxo/chunker`.
const MAX_BLOCK_BYTES: usize = 2 * 1024 * 1024;
/// Number of bytes between two progress events. Go: `adder/ipfsadd`.
const PROGRESS_EVERY: u64 = 262_144;

/// An algorithm that splits files into chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Chunker {
    /// Fixed-size chunks of the given number of bytes.
    Size(usize),
    /// Content-defined chunks, split by Rabin fingerprint.
    Rabin(Rabin),
    /// Content-defined chunks, split by buzhash.
    Buzhash,
    /// One chunk for the entire file, which must fit in a block.
    Unsplit,
}

/// Fails unless `text` is a valid value of the `chunker` parameter.
pub fn check_chunker(text: &str) -> Result<(), Error> {
    Chunker::parse(text).map(drop)
}

impl Chunker {
    /// Parses the `chunker` parameter, with the same error messages as Go. Go: boxo
    /// `chunker/parse.go`.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        if text.is_empty() || text == "default" {
            return Ok(Self::Size(DEFAULT_SIZE));
        }

        let parts: Vec<&str> = text.split('-').collect();
        match parts[0] {
            "size" => parse_size(&parts),
            "rabin" => parse_rabin(&parts),
            "buzhash" => Ok(Self::Buzhash),
            _ => Err(Error::Chunker(format!(
                "unrecognized chunker option: {text}"
            ))),
        }
    }

    /// Returns the maximum chunk length.
    pub(super) fn max(self) -> usize {
        match self {
            Self::Size(size) => size,
            Self::Rabin(rabin) => rabin.max(),
            Self::Buzhash => BUZ_MAX,
            Self::Unsplit => MAX_BLOCK_BYTES,
        }
    }

    /// Returns the length of the first chunk in `data`, which holds either a maximum-length chunk
    /// or the rest of the file.
    fn cut(self, data: &[u8]) -> usize {
        match self {
            Self::Size(_) | Self::Unsplit => data.len(),
            Self::Rabin(rabin) => rabin.cut(data),
            Self::Buzhash => buzhash_cut(data),
        }
    }
}

fn chunker_error<T>(text: &str) -> Result<T, Error> {
    Err(Error::Chunker(text.into()))
}

fn too_large<T>() -> Result<T, Error> {
    Err(Error::Chunker(format!(
        "chunker parameters may not exceed the maximum chunk size of {MAX_SIZE}"
    )))
}

fn parse_size(parts: &[&str]) -> Result<Chunker, Error> {
    let &[_, size] = parts else {
        return chunker_error("incorrect chunker string format (expected size-{size})");
    };
    match atoi(size)? {
        size if size <= 0 => chunker_error("chunker size must be greater than 0"),
        size if size > MAX_SIZE => too_large(),
        size => Ok(Chunker::Size(size as usize)),
    }
}

/// Parses `rabin`, `rabin-AVG` or `rabin-MIN-AVG-MAX`.
fn parse_rabin(parts: &[&str]) -> Result<Chunker, Error> {
    let (min, average, max) = match *parts {
        [_] => rabin_sizes(DEFAULT_SIZE as i64),
        [_, average] => {
            let average = atoi(average)?;
            // The Go implementation multiplies in 32-bit floating point, so this check rounds the
            // same way.
            if (average as f32 * 1.5) as i64 > MAX_SIZE {
                return too_large();
            }
            rabin_sizes(average)
        }
        [_, min, average, max] => parse_rabin_sizes(min, average, max)?,
        _ => {
            return chunker_error(
                "incorrect format (expected 'rabin' 'rabin-[avg]' or 'rabin-[min]-[avg]-[max]'",
            );
        }
    };

    let size = |number: i64| usize::try_from(number).unwrap_or(0);
    Ok(Rabin::new(size(min), size(average), size(max)).map_or(Chunker::Unsplit, Chunker::Rabin))
}

/// Parses and checks the minimum, average and maximum chunk sizes of `rabin-MIN-AVG-MAX`.
fn parse_rabin_sizes(min: &str, average: &str, max: &str) -> Result<(i64, i64, i64), Error> {
    let min = parse_labelled(min, "min", "first label must be min")?;
    if min < 16 {
        return chunker_error("rabin min must be greater than 16");
    }
    let average = parse_labelled(average, "avg", "second label must be avg")?;
    let max = parse_labelled(max, "max", "final label must be max")?;

    if min >= average {
        return chunker_error("incorrect format: rabin-min must be smaller than rabin-avg");
    }
    if average >= max {
        return chunker_error("incorrect format: rabin-avg must be smaller than rabin-max");
    }
    if max > MAX_SIZE {
        return too_large();
    }
    Ok((min, average, max))
}

/// Returns the minimum, average and maximum chunk sizes that the Go implementation derives from an
/// average size.
fn rabin_sizes(average: i64) -> (i64, i64, i64) {
    (average / 3, average, average + average / 2)
}

/// Parses a number written as `N` or `label:N`.
fn parse_labelled(text: &str, label: &str, error: &str) -> Result<i64, Error> {
    match text.split_once(':') {
        Some((found, _)) if found != label => chunker_error(error),
        Some((_, rest)) => atoi(rest.rsplit(':').next().unwrap_or(rest)),
        None => atoi(text),
    }
}

/// Parses an integer like Go's `strconv.Atoi`, including its error messages.
fn atoi(text: &str) -> Result<i64, Error> {
    let digits = text.strip_prefix(['+', '-']).unwrap_or(text);
    let fault = if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
        "invalid syntax"
    } else {
        match text.parse() {
            Ok(number) => return Ok(number),
            Err(_) => "value out of range",
        }
    };
    Err(Error::Chunker(format!(
        "strconv.Atoi: parsing {text:?}: {fault}"
    )))
}

/// Reads one file of an upload and splits it into chunks.
pub(super) struct Chunks<'a> {
    upload: &'a mut dyn Upload,
    chunker: Chunker,
    pool: Pool,
    /// Bytes that were read from the upload but not yet copied into a chunk.
    rest: Bytes,
    is_at_end: bool,
    n_bytes: u64,
    /// The number of bytes at the last progress event, or `None` if no events are wanted.
    progress: Option<u64>,
}

/// The outcome of reading more of a file: a complete chunk, a progress report or the end of the
/// file.
pub(super) enum Next {
    /// A buffer with [`LEAF_HEAD`] reserved bytes followed by a non-empty chunk.
    Chunk(Buffer),
    /// The caller should report progress with this total number of bytes read, and then continue
    /// reading.
    Progress(u64),
    /// The end of the file was reached.
    End,
}

impl<'a> Chunks<'a> {
    /// Creates a reader for the content of the upload's current entry.
    pub(super) fn new(
        upload: &'a mut dyn Upload,
        chunker: Chunker,
        pool: Pool,
        progress: bool,
    ) -> Self {
        Self {
            upload,
            chunker,
            pool,
            rest: Bytes::new(),
            is_at_end: false,
            n_bytes: 0,
            progress: progress.then_some(0),
        }
    }

    /// Returns the number of bytes read so far.
    pub(super) fn n_bytes(&self) -> u64 {
        self.n_bytes
    }

    /// Splits the next chunk off a buffer that is full or contains the end of the file.
    async fn chunk(&mut self, buffer: &mut Buffer) -> Result<Buffer, Error> {
        if self.chunker == Chunker::Unsplit && buffer.len() == LEAF_HEAD + MAX_BLOCK_BYTES {
            let is_more = !self.rest.is_empty() || self.upload.read().await?.is_some();
            if is_more {
                // The error message comes from Go's `boxo/ipld/unixfs/importer/helpers`.
                return chunker_error("object size limit exceeded");
            }
        }

        let end = LEAF_HEAD + self.chunker.cut(&buffer[LEAF_HEAD..]);
        if end == buffer.len() {
            return Ok(std::mem::take(buffer));
        }

        let mut next = self.pool.take(LEAF_HEAD + self.chunker.max() + LEAF_TAIL);
        next.resize(LEAF_HEAD, 0);
        next.extend_from_slice(&buffer[end..]);
        let mut chunk = std::mem::replace(buffer, next);
        chunk.truncate(end);
        Ok(chunk)
    }

    /// Whether the file ended exactly on a fixed-size chunk boundary, so that detecting its end
    /// took an extra read.
    pub(super) fn ended_on_chunk_boundary(&self) -> bool {
        match self.chunker {
            Chunker::Size(size) => self.n_bytes > 0 && self.n_bytes.is_multiple_of(size as u64),
            Chunker::Rabin(_) | Chunker::Buzhash | Chunker::Unsplit => false,
        }
    }

    /// Reads until a chunk is complete or a progress event is due. `buffer` must be empty or
    /// unchanged since the previous call.
    pub(super) async fn next(&mut self, buffer: &mut Buffer) -> Result<Next, Error> {
        let full = LEAF_HEAD + self.chunker.max();
        loop {
            debug_assert!(
                buffer.len() <= full,
                "the buffer must not exceed the maximum chunk size"
            );
            if buffer.len() == full {
                return self.chunk(buffer).await.map(Next::Chunk);
            }

            if self.rest.is_empty() && !self.is_at_end {
                match self.upload.read().await? {
                    Some(piece) => self.rest = piece,
                    None => {
                        self.is_at_end = true;
                        if let Some(reported) = &mut self.progress
                            && (*reported != self.n_bytes || self.n_bytes == 0)
                        {
                            *reported = self.n_bytes;
                            return Ok(Next::Progress(self.n_bytes));
                        }
                    }
                }
                continue;
            }

            if self.rest.is_empty() {
                if buffer.len() <= LEAF_HEAD {
                    return Ok(Next::End);
                }
                return self.chunk(buffer).await.map(Next::Chunk);
            }

            self.make_room(buffer, full);
            self.copy_rest(buffer, full);

            if let Some(reported) = &mut self.progress
                && self.n_bytes - *reported >= PROGRESS_EVERY
            {
                *reported = self.n_bytes;
                return Ok(Next::Progress(self.n_bytes));
            }
        }
    }

    /// Gives `buffer` the capacity for the bytes that have been read, up to the length `full`.
    fn make_room(&self, buffer: &mut Buffer, full: usize) {
        if buffer.is_empty() {
            // A small file arrives in a single read, so a buffer for a full chunk is not allocated
            // yet.
            let n_bytes = self.rest.len().min(self.chunker.max());
            *buffer = self.pool.take(LEAF_HEAD + n_bytes + LEAF_TAIL);
            buffer.resize(LEAF_HEAD, 0);
        } else if buffer.capacity() < full + LEAF_TAIL {
            let mut larger = self.pool.take(full + LEAF_TAIL);
            larger.extend_from_slice(buffer);
            *buffer = larger;
        }
    }

    /// Moves bytes that have been read into `buffer`, until it has the length `full` or a progress
    /// event is due.
    fn copy_rest(&mut self, buffer: &mut Buffer, full: usize) {
        let mut n_bytes = self.rest.len().min(full - buffer.len());
        if let Some(reported) = self.progress {
            let until_due = (reported + PROGRESS_EVERY).saturating_sub(self.n_bytes);
            n_bytes = n_bytes.min(usize::try_from(until_due).unwrap_or(usize::MAX));
        }

        buffer.extend_from_slice(&self.rest[..n_bytes]);
        self.rest.advance(n_bytes);
        self.n_bytes += n_bytes as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_rejected(text: &str, expected: &str) {
        assert_eq!(
            Chunker::parse(text).unwrap_err().to_string(),
            expected,
            "{text}"
        );
    }

    #[test]
    fn fixed_size_chunkers_are_parsed() {
        for (text, size) in [
            ("", 262_144),
            ("default", 262_144),
            ("size-1", 1),
            ("size-2096896", 2_096_896),
        ] {
            assert_eq!(Chunker::parse(text).unwrap(), Chunker::Size(size), "{text}");
        }
    }

    #[test]
    fn invalid_chunkers_fail_with_go_error_messages() {
        assert_rejected("size-0", "chunker size must be greater than 0");
        assert_rejected(
            "size-2096897",
            "chunker parameters may not exceed the maximum chunk size of 2096896",
        );
        assert_rejected("size-x", "strconv.Atoi: parsing \"x\": invalid syntax");
        assert_rejected("size-", "strconv.Atoi: parsing \"\": invalid syntax");
        assert_rejected(
            "size-99999999999999999999",
            "strconv.Atoi: parsing \"99999999999999999999\": value out of range",
        );
        assert_rejected(
            "size",
            "incorrect chunker string format (expected size-{size})",
        );
        assert_rejected(
            "size--1",
            "incorrect chunker string format (expected size-{size})",
        );
        assert_eq!(Chunker::parse("rabin-0").unwrap(), Chunker::Unsplit);
        assert!(matches!(
            Chunker::parse("rabin-1397931").unwrap(),
            Chunker::Rabin(_)
        ));
        assert_eq!(
            Chunker::parse("buzhash-whatever").unwrap(),
            Chunker::Buzhash
        );
        assert_rejected("rabin-12-512-1024", "rabin min must be greater than 16");
        assert_rejected(
            "rabin-512-100-1024",
            "incorrect format: rabin-min must be smaller than rabin-avg",
        );
        assert_rejected(
            "rabin-100-1024-512",
            "incorrect format: rabin-avg must be smaller than rabin-max",
        );
        assert_rejected(
            "rabin-1-2",
            "incorrect format (expected 'rabin' 'rabin-[avg]' or 'rabin-[min]-[avg]-[max]'",
        );
        assert_rejected("rabin-x", "strconv.Atoi: parsing \"x\": invalid syntax");
        assert_rejected("rabin-max:1-avg:2-min:3", "first label must be min");
        assert_rejected(
            "rabin-1397932",
            "chunker parameters may not exceed the maximum chunk size of 2096896",
        );
        assert_rejected("foo", "unrecognized chunker option: foo");
    }
}
