//! A tree as a tar archive: POSIX headers, with a PAX record in front where a header cannot hold a value.

use bytes::Bytes;
use cluster_compat::types::Cid;
use futures::stream::{BoxStream, Stream};
use futures::{StreamExt as _, stream};

use super::Error;
use super::source::Source;
use super::unixfs::{self, Entry, EntryKind};
use crate::ipld::hamt::Listed;

/// Archives are made of blocks of this size.
const BLOCK: usize = 512;
/// Largest number in twelve octal digits less one.
const MAX_OCTAL: u64 = 0o77_777_777_777;
/// Deepest tree that is packed.
const MAX_DEPTH: usize = 1024;
/// Longest name of an entry, with those of the directories above it.
const MAX_NAME_BYTES: usize = 64 << 10;
/// (Go: boxo `files/tarwriter.go`)
const OUTSIDE: &str = "relative UnixFS paths outside the root are not allowed, use CAR instead";

/// Packs what stands at `entry` under `name`. `now` is the time of files without one.
pub(super) fn pack(
    source: Source,
    entry: Entry,
    name: Vec<u8>,
    now: i64,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let (root, todo) = (name.clone(), vec![Step::Entry(entry.cid, name)]);
    let state = State { source, root, todo, body: None, left: 0, padding: 0, is_done: false, now };
    stream::try_unfold(state, |mut state| async move {
        let piece = state.next().await?;
        Ok(piece.map(|piece| (piece, state)))
    })
}

/// What is still to be packed.
enum Step {
    /// An entry and its name.
    Entry(Cid, Vec<u8>),
    /// One more node of the directory that has the name.
    Node(Cid, Vec<u8>),
}

struct State {
    source: Source,
    /// The name that all others begin with.
    root: Vec<u8>,
    /// The next one last.
    todo: Vec<Step>,
    /// The file being packed.
    body: Option<BoxStream<'static, Result<Bytes, Error>>>,
    /// Bytes that it still has, by its header.
    left: u64,
    /// Zeros behind it.
    padding: usize,
    is_done: bool,
    now: i64,
}

impl State {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        if let Some(body) = &mut self.body {
            if let Some(piece) = body.next().await {
                let piece = piece?;
                self.left = self.left.saturating_sub(piece.len() as u64);
                return Ok(Some(piece));
            }
            self.body = None;
            if self.left > 0 {
                // the next header would be taken for the rest of the file
                return Err(Error::message(format!("a file has {} bytes less than it says", self.left)));
            }
            if self.padding > 0 {
                return Ok(Some(Bytes::from(vec![0; std::mem::take(&mut self.padding)])));
            }
        }
        let (cid, name) = loop {
            match self.todo.pop() {
                Some(Step::Entry(cid, name)) => break (cid, name),
                Some(Step::Node(cid, name)) => self.open(cid, &name).await?,
                None if self.is_done => return Ok(None),
                None => {
                    self.is_done = true;
                    return Ok(Some(Bytes::from(vec![0; 2 * BLOCK])));
                }
            }
        };
        let entry = unixfs::stat(&self.source, cid).await?;
        match &entry.kind {
            EntryKind::Directory => {
                if name.split(|byte| *byte == b'/').count() > MAX_DEPTH {
                    return Err(Error::message("the tree is nested too deep"));
                }
                self.open(cid, &name).await?;
            }
            EntryKind::File => {
                self.padding = (BLOCK - (entry.size % BLOCK as u64) as usize) % BLOCK;
                self.left = entry.size;
                self.body = Some(unixfs::bytes(self.source.clone(), cid, 0..entry.size).boxed());
            }
            EntryKind::Symlink(_) => {}
        }
        Ok(Some(Bytes::from(header(&entry, &name, self.now))))
    }

    /// Puts what one node of a directory has before everything else that is to come.
    async fn open(&mut self, cid: Cid, directory: &[u8]) -> Result<(), Error> {
        for listed in unixfs::list_node(&self.source, cid).await?.into_iter().rev() {
            let link = match listed {
                Listed::Node(cid) => {
                    self.todo.push(Step::Node(cid, directory.to_vec()));
                    continue;
                }
                Listed::Entry(link) => link,
            };
            let name = below(&self.root, directory, &link.name).ok_or_else(|| {
                let name = String::from_utf8_lossy(&link.name);
                Error::message(format!("the entry {name:?} of {cid} cannot be packed: {OUTSIDE}"))
            })?;
            if name.len() > MAX_NAME_BYTES {
                return Err(Error::message(format!("an entry of {cid} has a name of {} bytes", name.len())));
            }
            self.todo.push(Step::Entry(link.cid, name));
        }
        Ok(())
    }
}

/// The name of an entry of a directory, without steps up and down; `None` where it is not below the root.
fn below(root: &[u8], directory: &[u8], entry: &[u8]) -> Option<Vec<u8>> {
    let mut steps: Vec<&[u8]> = Vec::new();
    let inside = directory.strip_prefix(root)?;
    for step in inside.split(|byte| *byte == b'/').chain(entry.split(|byte| *byte == b'/')) {
        match step {
            b"" | b"." => {}
            b".." => {
                steps.pop()?;
            }
            step => steps.push(step),
        }
    }
    (!steps.is_empty()).then(|| [root, b"/", &steps.join(&b'/')].concat())
}

/// The header of an entry, with the record in front of it that it may need.
fn header(entry: &Entry, name: &[u8], now: i64) -> Vec<u8> {
    let (kind, mode, size, target) = match &entry.kind {
        EntryKind::Directory => (b'5', 0o755, 0, &[][..]),
        EntryKind::File => (b'0', 0o644, entry.size, &[][..]),
        EntryKind::Symlink(target) => (b'2', 0o777, 0, &target[..]),
    };
    let mut records = Vec::new();
    let mut record = |key: &str, value: &[u8]| {
        // a record begins with its own length
        let rest = key.len() + value.len() + 3;
        let mut len = rest + rest.to_string().len();
        if rest + len.to_string().len() != len {
            len = rest + len.to_string().len();
        }
        records.extend_from_slice(format!("{len} {key}=").as_bytes());
        records.extend_from_slice(value);
        records.push(b'\n');
    };
    if name.len() > 100 || !name.is_ascii() {
        record("path", name);
    }
    if target.len() > 100 || !target.is_ascii() {
        record("linkpath", target);
    }
    if size > MAX_OCTAL {
        record("size", size.to_string().as_bytes());
    }
    let mtime = entry.mtime.map_or(now, |(seconds, _)| seconds).max(0);
    let mut out = Vec::new();
    if !records.is_empty() {
        out.extend(ustar(b"PaxHeaders.0", b'x', 0o644, records.len() as u64, &[], mtime));
        out.extend_from_slice(&records);
        out.resize(out.len().next_multiple_of(BLOCK), 0);
    }
    let mode = entry.mode.map_or(mode, |mode| mode & 0o7777);
    out.extend(ustar(name, kind, mode, size.min(MAX_OCTAL), target, mtime));
    out
}

fn ustar(name: &[u8], kind: u8, mode: u32, size: u64, target: &[u8], mtime: i64) -> [u8; BLOCK] {
    let mut header = [0; BLOCK];
    let mut put = |at: usize, width: usize, bytes: &[u8]| {
        let len = bytes.len().min(width);
        header[at..at + len].copy_from_slice(&bytes[..len]);
    };
    put(0, 100, name);
    put(100, 8, format!("{mode:07o}").as_bytes());
    put(108, 8, b"0000000");
    put(116, 8, b"0000000");
    put(124, 12, format!("{size:011o}").as_bytes());
    put(136, 12, format!("{:011o}", mtime.min(MAX_OCTAL as i64)).as_bytes());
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

    use super::super::testing;
    use super::*;
    use crate::ipld;

    #[tokio::test]
    async fn a_file_that_is_shorter_than_declared_ends_the_archive() {
        let (_folder, repo) = testing::repo();
        // a file with the bytes "hello", whose header claims 1000
        let file = testing::named(ipld::DAG_PB, b"\x0a\x0c\x08\x02\x12\x05hello\x18\xe8\x07");
        repo.put(std::slice::from_ref(&file)).unwrap();
        let source = Source::new(repo, None, None);
        let entry = unixfs::stat(&source, file.cid).await.unwrap();
        assert_eq!(entry.size, 1000);
        let packed = pack(source, entry, b"file".to_vec(), 0).try_collect::<Vec<_>>().await;
        assert_eq!(packed.unwrap_err().to_string(), "a file has 995 bytes less than it says");
    }

    #[test]
    fn no_entry_is_packed_outside_of_its_tree() {
        let below = |directory: &[u8], entry: &[u8]| {
            below(b"root", directory, entry).map(|name| String::from_utf8(name).unwrap())
        };
        assert_eq!(below(b"root/a", b"b").unwrap(), "root/a/b");
        assert_eq!(below(b"root/a/b", b"../c").unwrap(), "root/a/c");
        assert_eq!(below(b"root/a", b"..b").unwrap(), "root/a/..b");
        for entry in ["../x", "..", ".", "", "/", "a/../../x", "../root/x", "../rootless"] {
            assert_eq!(below(b"root", entry.as_bytes()), None, "{entry}");
        }
    }
}
