//! Reads the metadata of UnixFS nodes and streams the content of files.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use cluster_types::Cid;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, Stream};
use futures::{StreamExt as _, stream};

use super::walk::{LinkList, Walk};
use super::{Error, Source};
use crate::unixfs::{Kind, UnixFs, is_plain_leaf};
use crate::{DAG_PB, RAW, pb};

/// Number of blocks of a file that are fetched ahead of the reader.
pub const PREFETCH: usize = 8;
/// Maximum depth of the DAG of a file.
const MAX_DEPTH: usize = 128;

/// The number of blocks of a file that are read at a time. Clones share it, so it can follow the
/// pace of the reader.
#[derive(Clone)]
pub struct Prefetch {
    n_blocks: Arc<AtomicUsize>,
    link_bytes: Arc<AtomicUsize>,
}

impl Prefetch {
    pub fn new(n_blocks: usize) -> Self {
        Self {
            n_blocks: Arc::new(AtomicUsize::new(n_blocks)),
            link_bytes: Arc::default(),
        }
    }

    pub fn set(&self, n_blocks: usize) {
        self.n_blocks.store(n_blocks, Ordering::Relaxed);
    }

    pub fn get(&self) -> usize {
        self.n_blocks.load(Ordering::Relaxed).max(1)
    }

    /// Returns the memory of the links to the blocks that are still to be read.
    pub fn link_bytes(&self) -> usize {
        self.link_bytes.load(Ordering::Relaxed)
    }
}

/// Metadata of a UnixFS file, directory or symbolic link.
#[derive(Debug, Clone)]
pub struct Entry {
    pub cid: Cid,
    pub kind: EntryKind,
    pub size: u64,
    /// Cumulative DAG size for a directory, and content size for a file or symbolic link.
    pub total: u64,
    /// The Unix permission bits, unless all are zero.
    pub mode: Option<u32>,
    pub mtime: Option<(i64, u32)>,
}

impl Entry {
    fn of_raw(cid: Cid, size: u64) -> Self {
        Self {
            cid,
            kind: EntryKind::File,
            size,
            total: size,
            mode: None,
            mtime: None,
        }
    }

    /// Returns the mode as Kubo reports it: as Go's `fs.FileMode`, which has its own bits for the
    /// type, setuid, setgid and the sticky bit.
    pub fn go_mode(&self) -> Option<u32> {
        let kind = match self.kind {
            EntryKind::File => 0,
            EntryKind::Directory => 1 << 31,
            EntryKind::Symlink(_) => 1 << 27,
        };
        self.mode
            .map(|mode| kind | (mode & 0o6000) << 12 | (mode & 0o1000) << 11 | mode & 0o777)
    }
}

/// Type of a UnixFS entry. A symbolic link carries its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    File,
    Directory,
    Symlink(Vec<u8>),
}

/// Reads the UnixFS metadata of a CID. Fails with Kubo's error message if the block is not UnixFS.
pub async fn stat(source: &Source, cid: Cid) -> Result<Entry, Error> {
    if cid.codec() == RAW {
        return Ok(Entry::of_raw(cid, source.size(cid).await?));
    }

    check_codec(&cid)?;
    source.decode(cid, move |block| describe(cid, &block)).await
}

/// Returns the metadata of a raw or dag-pb block.
pub(super) fn describe(cid: Cid, block: &[u8]) -> Result<Entry, Error> {
    if cid.codec() == RAW {
        return Ok(Entry::of_raw(cid, block.len() as u64));
    }

    let unixfs = decode(block)?;
    let size = unixfs.size();
    let (kind, total) = match unixfs.kind {
        Kind::File | Kind::Raw => (EntryKind::File, size),
        Kind::Directory | Kind::Hamt => (EntryKind::Directory, measure(block)?.1),
        Kind::Symlink => (EntryKind::Symlink(unixfs.data), size),
        Kind::Metadata => return Err(Error::message("unrecognized object in IPFS")),
    };

    let mode = unixfs
        .mode
        .map(|mode| mode & 0o7777)
        .filter(|mode| *mode != 0);
    let mtime = unixfs.mtime.filter(|(_, nanos)| *nanos < 1_000_000_000);
    Ok(Entry {
        cid,
        kind,
        size,
        total,
        mode,
        mtime,
    })
}

/// Rejects a CID whose codec is not dag-pb.
pub fn check_codec(cid: &Cid) -> Result<(), Error> {
    if cid.codec() == DAG_PB {
        Ok(())
    } else {
        Err(Error::message("unrecognized node type"))
    }
}

/// Decodes the UnixFS message in a dag-pb block.
pub fn decode(block: &[u8]) -> Result<UnixFs, Error> {
    let data = pb::read(block, |_| Ok(()))?;
    Ok(UnixFs::decode(data.unwrap_or_default())?)
}

/// Like [`decode`], but returns the data field without copying it.
pub(super) fn decode_apart(block: &Bytes) -> Result<(UnixFs, Bytes), Error> {
    let message = pb::read(block, |_| Ok(()))?;
    let (unixfs, data) = UnixFs::decode_apart(message.unwrap_or_default())?;
    Ok((unixfs, block.slice_ref(data)))
}

/// Returns the number of links of a dag-pb block, and the cumulative DAG size that the links
/// declare.
pub fn measure(block: &[u8]) -> Result<(usize, u64), Error> {
    let mut n_links = 0;
    let mut tsize = block.len() as u64;
    pb::read(block, |link| {
        n_links += 1;
        tsize = tsize.saturating_add(link.tsize.unwrap_or_default());
        Ok(())
    })?;
    Ok((n_links, tsize))
}

/// Streams a byte range of a file. Blocks outside of `range` are not read. Fails at a DAG node
/// whose size differs from the declared one, so a stream that succeeds has exactly the bytes that
/// the file declares within `range`.
pub fn bytes(
    source: Source,
    cid: Cid,
    range: Range<u64>,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    bytes_with_prefetch(source, cid, range, Prefetch::new(PREFETCH))
}

/// Like [`bytes()`], but it reads at most `prefetch` blocks at a time, and at least one.
pub fn bytes_with_prefetch(
    source: Source,
    cid: Cid,
    range: Range<u64>,
    prefetch: Prefetch,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let mut reader = FileReader {
        walk: Walk::new(source),
        prefetch,
        range,
        ahead: VecDeque::new(),
        blocks: FuturesOrdered::new(),
    };
    let root = Position {
        start: 0,
        size: None,
        depth: 1,
    };
    reader.request(cid, root);

    stream::try_unfold(reader, |mut reader| async move {
        Ok(reader.next().await?.map(|piece| (piece, reader)))
    })
}

/// Byte offset, size and depth of a DAG node within its file.
#[derive(Clone, Copy)]
struct Position {
    start: u64,
    /// The size that the parent declares, or `None` for the root.
    size: Option<u64>,
    depth: usize,
}

struct FileReader {
    walk: Walk<Position>,
    range: Range<u64>,
    prefetch: Prefetch,
    /// DAG nodes being prefetched, in the same order as `blocks`. They precede the links of `walk`.
    ahead: VecDeque<(Cid, Position)>,
    blocks: FuturesOrdered<BoxFuture<'static, Result<Bytes, Error>>>,
}

impl FileReader {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        let mut piece = None;
        loop {
            while self.ahead.len() < self.prefetch.get()
                && let Some((link, position)) = self.walk.next().await?
            {
                self.request(link.cid, position);
            }

            // Parts that are declared empty are checked before the piece that precedes them is
            // released, because a client that stops or resumes after that piece would never see the
            // error.
            let is_empty_part_next = self
                .ahead
                .front()
                .is_some_and(|(_, next)| next.size == Some(0));
            if piece.is_some() && !is_empty_part_next {
                return Ok(piece);
            }

            let Some((cid, position)) = self.ahead.pop_front() else {
                return Ok(None);
            };
            let Some(block) = self.blocks.next().await else {
                return Ok(None);
            };

            let mut data = block?;
            if cid.codec() == RAW {
                check_size(&cid, data.len() as u64, position.size)?;
            } else {
                data = self.descend(cid, position, data).await?;
            }

            let data = slice_to_range(&data, position.start, &self.range);
            if !data.is_empty() {
                self.walk.source.record_progress();
                piece = Some(data);
            }
        }
    }

    fn request(&mut self, cid: Cid, position: Position) {
        let source = self.walk.source.clone();
        self.ahead.push_back((cid, position));
        self.blocks
            .push_back(Box::pin(async move { source.block(cid).await }));
    }

    /// Schedules the children of a DAG node to be read next, and returns the file bytes stored in
    /// the node itself.
    async fn descend(
        &mut self,
        cid: Cid,
        position: Position,
        block: Bytes,
    ) -> Result<Bytes, Error> {
        let range = self.range.clone();
        let (data, children) = if is_plain_leaf(&cid, &block) {
            open(&cid, position, &block, &range)?
        } else {
            self.walk
                .source
                .decode_loaded(block, move |block| open(&cid, position, &block, &range))
                .await?
        };

        if !children.is_empty() {
            // Blocks that were prefetched for later siblings are dropped and read again later,
            // because keeping them would use memory at every level of the DAG.
            self.blocks = FuturesOrdered::new();
            while let Some((cid, position)) = self.ahead.pop_back() {
                self.walk.push(&cid, position)?;
            }
            self.walk.pending.push_reversed(children)?;

            let link_bytes = self.walk.pending.allocated_bytes();
            self.prefetch
                .link_bytes
                .store(link_bytes, Ordering::Relaxed);
        }
        Ok(data)
    }
}

/// Decodes a file node into its own bytes and the links to the children that overlap `range`.
/// Children that are declared empty are included if they touch `range`.
fn open(
    cid: &Cid,
    position: Position,
    block: &Bytes,
    range: &Range<u64>,
) -> Result<(Bytes, LinkList<Position>), Error> {
    let (unixfs, data) = decode_apart(block)?;
    if !matches!(unixfs.kind, Kind::File | Kind::Raw) {
        return Err(Error::message("this dag node is a directory"));
    }

    let mut start = position.start.saturating_add(data.len() as u64);
    let mut sizes = unixfs.block_sizes.iter();
    let mut children = LinkList::new();
    pb::each_link(block, |link| {
        if position.depth == MAX_DEPTH {
            return Err(crate::Error::FileTooDeep(Box::new(*cid), MAX_DEPTH));
        }

        let size = sizes
            .next()
            .ok_or_else(|| crate::Error::NoPartSizes(Box::new(*cid)))?;
        let end = start
            .checked_add(*size)
            .ok_or_else(|| crate::Error::FileTooLarge(Box::new(*cid)))?;

        let is_needed = match size {
            0 => (range.start..=range.end).contains(&start),
            _ => start.max(range.start) < end.min(range.end),
        };
        if is_needed {
            let child = Position {
                start,
                size: Some(*size),
                depth: position.depth + 1,
            };
            children.push(&link, child)?;
        }
        start = end;
        Ok(())
    })?;

    // Only the root's `filesize` matters, because the offset of every other node comes from its
    // parent.
    let declared = position
        .size
        .or(unixfs.file_size)
        .unwrap_or(data.len() as u64);
    check_size(cid, start - position.start, Some(declared))?;
    Ok((data, children))
}

/// Rejects a DAG node whose own bytes and parts do not add up to the size that is declared for it,
/// if any.
fn check_size(cid: &Cid, size: u64, declared: Option<u64>) -> Result<(), Error> {
    match declared {
        Some(declared) if declared != size => Err(Error::message(format!(
            "the file is malformed: {cid} has {size} bytes, but is declared with {declared}; \
             export its blocks as a CAR file instead"
        ))),
        _ => Ok(()),
    }
}

/// Returns the part of `data` that overlaps `range`, given that `data` starts at file offset
/// `start`.
fn slice_to_range(data: &Bytes, start: u64, range: &Range<u64>) -> Bytes {
    let len = data.len() as u64;
    let from = range.start.saturating_sub(start).min(len);
    let to = range.end.saturating_sub(start).min(len);
    data.slice(from as usize..to.max(from) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_sliced_to_the_range() {
        let data = Bytes::from_static(b"0123456789");
        assert_eq!(slice_to_range(&data, 100, &(0..u64::MAX)), data);
        assert_eq!(slice_to_range(&data, 100, &(105..107)), "56");
        assert_eq!(slice_to_range(&data, 100, &(0..100)), "");
        assert_eq!(slice_to_range(&data, 100, &(110..200)), "");
        assert_eq!(slice_to_range(&data, 0, &(9..u64::MAX)), "9");
    }
}
