//! Streams a UnixFS tree as a tar archive. Headers are POSIX ustar, with PAX records for values
//! that do not fit.
//!
//! The crate `tar` does not serve here. It writes to a blocking writer and reads each file through a
//! blocking reader, while this stream awaits blocks and passes them on without a copy. It also
//! writes long names as GNU extensions, where Kubo writes PAX records.

mod paths;

use bytes::Bytes;
use cluster_types::Cid;
use futures::stream::{BoxStream, Stream};
use futures::{StreamExt as _, stream};

use self::paths::Symlinks;
use super::directory::Entries;
use super::unixfs::{self, Entry, EntryKind};
use super::walk::MAX_LINK_BYTES;
use super::{Error, Source};

/// Size of a tar block. Headers and file contents are padded to a multiple of this size.
const BLOCK: usize = 512;
/// Largest value of a 12-byte numeric tar field, which holds eleven octal digits and a terminator.
const MAX_OCTAL: u64 = 0o77_777_777_777;
/// Maximum directory nesting depth of a tar archive.
const MAX_DEPTH: usize = 1024;
/// Maximum length of an entry's path and of a symbolic link's target.
const MAX_PATH_BYTES: usize = 64 << 10;
/// Maximum number of bytes of a file name quoted in an error message.
const MAX_SHOWN_BYTES: usize = 255;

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
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    pack_with(source, entry, name, times, OnDenied::Fail)
}

/// What an entry that the source's filter denies does to an archive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OnDenied {
    Fail,
    Skip,
}

/// Like [`pack`], with a choice about denied entries.
pub fn pack_with(
    source: Source,
    entry: Entry,
    name: Vec<u8>,
    times: Times,
    on_denied: OnDenied,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let is_valid = paths::check_name(&name, 0).is_ok() && paths::depth(&name) == 0;
    let name = if is_valid {
        name
    } else {
        entry.cid.to_string().into_bytes()
    };

    let state = State {
        source,
        root: Some((entry.cid, name)),
        open: Vec::new(),
        path: Vec::new(),
        symlinks: Symlinks::default(),
        body: None,
        padding: 0,
        is_done: false,
        times,
        on_denied,
    };
    stream::try_unfold(state, |mut state| async move {
        let piece = state.next().await?;
        Ok(piece.map(|piece| (piece, state)))
    })
}

/// A directory whose entries are being written to the archive.
struct OpenDirectory {
    cid: Cid,
    entries: Entries,
    /// The parent directory's path, prefix-compressed against this directory's path: the length of
    /// the common prefix, and the remaining bytes. Storing a full path for each level would take
    /// quadratic memory.
    parent_path: (usize, Vec<u8>),
}

struct State {
    source: Source,
    /// CID and name of the root entry, until it has been written.
    root: Option<(Cid, Vec<u8>)>,
    /// Stack of the directories being written, with the innermost last.
    open: Vec<OpenDirectory>,
    /// Path of the innermost open directory.
    path: Vec<u8>,
    symlinks: Symlinks,
    /// Content stream of the file that is being written.
    body: Option<BoxStream<'static, Result<Bytes, Error>>>,
    /// Number of zero bytes that pad the current file to a whole tar block.
    padding: usize,
    is_done: bool,
    times: Times,
    on_denied: OnDenied,
}

impl State {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(body) = &mut self.body {
            if let Some(piece) = body.next().await {
                return piece.map(Some);
            }
            self.body = None;
            if self.padding > 0 {
                let padding = std::mem::take(&mut self.padding);
                return Ok(Some(Bytes::from(vec![0; padding])));
            }
        }

        let Some((cid, path)) = self.next_allowed().await? else {
            if self.is_done {
                return Ok(None);
            }
            // Two empty tar blocks end the archive.
            self.is_done = true;
            return Ok(Some(Bytes::from(vec![0; 2 * BLOCK])));
        };

        let entry = unixfs::stat(&self.source, cid).await?;
        self.check(&entry, &path).map_err(|why| {
            Error::message(format!(
                "the entry {:?} cannot be packed: {why}",
                shown(&path)
            ))
        })?;

        let header = header(&entry, &path, self.times);
        match &entry.kind {
            EntryKind::Directory => self.enter(cid, path).await?,
            EntryKind::File => {
                self.padding = (BLOCK - (entry.size % BLOCK as u64) as usize) % BLOCK;
                self.body = Some(unixfs::bytes(self.source.clone(), cid, 0..entry.size).boxed());
            }
            EntryKind::Symlink(_) => {}
        }
        Ok(Some(Bytes::from(header)))
    }

    /// Like [`Self::next_entry`], after applying the filter.
    async fn next_allowed(&mut self) -> Result<Option<(Cid, Vec<u8>)>, Error> {
        while let Some((cid, path)) = self.next_entry().await? {
            match self.check_filter(&cid, &path) {
                Err(Error::Denied) if self.on_denied == OnDenied::Skip => {
                    tokio::task::coop::consume_budget().await;
                }
                checked => return checked.map(|()| Some((cid, path))),
            }
        }
        Ok(None)
    }

    fn check_filter(&self, cid: &Cid, path: &[u8]) -> Result<(), Error> {
        // The first segment is the name of the archive's root.
        if let Some(filter) = self.source.filter()
            && let Some(at) = path.iter().position(|byte| *byte == b'/')
        {
            filter.check_entry(&path[at + 1..], cid)?;
        }
        self.source.check_block(cid)
    }

    /// Returns the CID and path of the next archive entry in depth-first order.
    async fn next_entry(&mut self) -> Result<Option<(Cid, Vec<u8>)>, Error> {
        while let Some(directory) = self.open.last_mut() {
            if let Some(link) = directory.entries.next().await? {
                let path = paths::join(&self.path, &link.name)
                    .map_err(|why| bad_name(&directory.cid, &link.name, why))?;
                return Ok(Some((link.cid, path)));
            }

            let (n_shared, rest) = &directory.parent_path;
            self.path.truncate(*n_shared);
            self.path.extend_from_slice(rest);
            self.open.pop();
        }
        Ok(self.root.take())
    }

    /// Checks an entry against the length and depth limits, and against earlier symbolic links.
    fn check(&mut self, entry: &Entry, path: &[u8]) -> Result<(), String> {
        let target = match &entry.kind {
            EntryKind::Symlink(target) => Some(&target[..]),
            _ => None,
        };

        for (what, text) in [("path", path), ("target", target.unwrap_or_default())] {
            if text.len() > MAX_PATH_BYTES {
                return Err(format!(
                    "its {what} has {} bytes, the limit is {MAX_PATH_BYTES}",
                    text.len()
                ));
            }
        }

        if target.is_some_and(|target| target.contains(&0)) {
            return Err("its target has a NUL byte".into());
        }

        // The limit applies to both the number of open directories and the depth of the path. They
        // can differ, because entry names may contain `..` or `/`.
        if entry.kind == EntryKind::Directory
            && self.open.len().max(paths::depth(path)) >= MAX_DEPTH
        {
            return Err(format!(
                "the tree is nested too deep, the limit is {MAX_DEPTH} levels"
            ));
        }

        self.symlinks.admit(path, target)
    }

    /// Opens a directory and pushes it onto the stack of open directories.
    async fn enter(&mut self, cid: Cid, path: Vec<u8>) -> Result<(), Error> {
        let max_bytes = self
            .open
            .last()
            .map_or(MAX_LINK_BYTES, |parent| parent.entries.unused_bytes());
        let entries = Entries::open_within(&self.source, cid, max_bytes).await?;
        let entries = entries.ok_or_else(|| Error::message(format!("{cid} is no directory")))?;

        // Checking the names now lets an invalid name in the root directory fail the request before
        // the response starts.
        let depth = paths::depth(&path);
        for name in entries.known_names() {
            paths::check_name(name, depth).map_err(|why| bad_name(&cid, name, why))?;
        }

        let n_shared = self
            .path
            .iter()
            .zip(&path)
            .take_while(|(one, other)| one == other)
            .count();
        let parent_path = (n_shared, self.path[n_shared..].to_vec());
        self.path = path;
        self.open.push(OpenDirectory {
            cid,
            entries,
            parent_path,
        });
        Ok(())
    }
}

fn bad_name(directory: &Cid, name: &[u8], why: &str) -> Error {
    Error::message(format!(
        "the entry {:?} of {directory} cannot be packed: {why}",
        shown(name)
    ))
}

/// Returns the last [`MAX_SHOWN_BYTES`] bytes of a name for use in an error message.
fn shown(name: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(&name[name.len().saturating_sub(MAX_SHOWN_BYTES)..])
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
    use futures::TryStreamExt as _;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn file_shorter_than_declared_fails_the_archive() {
        // The file contains the five bytes "hello", but its UnixFS metadata declares 1000 bytes.
        let file =
            testing::block_with_codec(crate::DAG_PB, b"\x0a\x0c\x08\x02\x12\x05hello\x18\xe8\x07");
        let source = testing::source(std::slice::from_ref(&file));
        let entry = unixfs::stat(&source, file.cid).await.unwrap();
        assert_eq!(entry.size, 1000);
        let packed = pack(source, entry, b"file".to_vec(), Times::default())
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
