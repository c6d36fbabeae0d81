//! Streaming CARv1 export of all or part of a DAG. See
//! <https://ipld.io/specs/transport/car/carv1/>.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use cluster_types::Cid;
use futures::{Stream, StreamExt as _, stream};
use sha2::{Digest as _, Sha256};

use super::path::MAX_PATH_BYTES;
use super::walk::{Fingerprint, LinkList, Visited, Walk};
use super::{Error, Source};
use crate::car::{MAX_LENGTH_BYTES, header, put_section};
use crate::pb::{self, PbLink};
use crate::unixfs::{Kind, UnixFs};

/// Maximum size of the directories that an export reads again, to check their entries under
/// another path. A small DAG can have billions of paths.
const MAX_REREAD_BYTES: usize = 64 << 20;

/// What such a read counts as at least, which limits their number.
const MIN_REREAD_BYTES: usize = 512;

/// How much of the DAG below a block is exported.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ExportScope {
    /// Export the block and all its descendants.
    All,
    /// Export only the block itself, without its descendants.
    Block,
    /// The blocks needed to read one UnixFS entity: the given byte range of a file, or all entry
    /// names of a directory.
    Entity(Range<u64>),
}

/// Specification of the contents of a CAR export.
#[derive(Debug, Clone)]
pub struct ExportSpec {
    /// Root CID in the CAR header.
    pub root: Cid,
    /// Blocks read while resolving the request's path. They are written first.
    pub path_blocks: Vec<Cid>,
    /// The DAG to write after the path's blocks, and how much of it.
    pub rest: Option<(Cid, ExportScope)>,
    /// Whether missing blocks are skipped instead of failing the export.
    pub skips_missing: bool,
    /// Whether blocks of identity CIDs are written. Kubo's `dag/export` writes them, and its
    /// gateway does not.
    pub includes_inlined: bool,
    /// Whether a block is written every time that the traversal reaches it.
    pub allows_duplicates: bool,
    /// Maximum number of distinct blocks in the export.
    pub max_blocks: usize,
}

/// Depth-first traversal that yields the blocks of a CAR export.
pub struct Export {
    walk: Walk<ExportScope>,
    /// Starting points not visited yet: the blocks of the path, then the root of the target DAG.
    starts: std::vec::IntoIter<(Cid, ExportScope)>,
    /// Blocks that the traversal has reached.
    seen: Visited,
    /// The blocks whose links have already been followed. A block has one entry for each byte range
    /// that was exported from it.
    followed: Visited,
    /// The directories among them. They are recorded only if the source has a filter.
    directories: Visited,
    n_reread_bytes: usize,
    /// The path of the latest directory entry below the root. It is tracked only if the source has
    /// a filter.
    path: Vec<u8>,
    /// For each entry on that path, the number of pending links that are not below it, and the
    /// length of its own path.
    entries: Vec<(usize, usize)>,
    spec: ExportSpec,
}

impl Export {
    pub fn new(source: Source, mut spec: ExportSpec) -> Self {
        let path_blocks = std::mem::take(&mut spec.path_blocks)
            .into_iter()
            .map(|cid| (cid, ExportScope::Block));
        let starts = path_blocks
            .chain(spec.rest.take())
            .collect::<Vec<_>>()
            .into_iter();

        Self {
            walk: Walk::new(source),
            starts,
            seen: Visited::with_limit(spec.max_blocks),
            followed: Visited::with_limit(spec.max_blocks),
            directories: Visited::with_limit(spec.max_blocks),
            n_reread_bytes: 0,
            path: Vec::new(),
            entries: Vec::new(),
            spec,
        }
    }

    /// Returns the next block to write, or `None` at the end of the export.
    async fn next(&mut self) -> Result<Option<(Cid, Bytes)>, Error> {
        while let Some((cid, scope, is_new)) = self.pop().await? {
            let block = match self.walk.source.block(cid).await {
                Ok(block) => block,
                Err(Error::NotFound(_)) if self.spec.skips_missing => continue,
                Err(cause) => return Err(cause),
            };

            self.follow(cid, block.clone(), scope).await?;
            self.walk.prefetch();

            let is_left_out = crate::inline_block(&cid).is_some() && !self.spec.includes_inlined;
            if !is_left_out && is_new {
                return Ok(Some((cid, block)));
            }
        }
        Ok(None)
    }

    /// Returns whether the first `n_blocks` blocks of the export are available. Local raw blocks
    /// are not read.
    pub async fn is_local(&mut self, n_blocks: usize) -> bool {
        for _ in 0..n_blocks {
            let Ok(next) = self.pop().await else {
                return false;
            };
            let Some((cid, scope, _)) = next else {
                return true;
            };

            let is_local = match cid.codec() {
                crate::RAW => self.walk.source.size(cid).await.is_ok(),
                _ => match self.walk.source.block(cid).await {
                    Ok(block) => self.follow(cid, block, scope).await.is_ok(),
                    Err(_) => false,
                },
            };
            if !is_local {
                return false;
            }
        }
        true
    }

    /// Checks the first `n_cids` CIDs of the export against the source's denylist. To find them, it
    /// reads blocks until they add up to `n_bytes`, and skips those that are missing.
    pub async fn check_ahead(&mut self, n_cids: usize, mut n_bytes: usize) -> Result<(), Error> {
        /// What a read counts as at least, which limits the number of reads.
        const MIN_CHECK_BYTES: usize = 4096;

        for _ in 0..n_cids {
            let Some((cid, scope, _)) = self.pop().await? else {
                break;
            };

            self.walk.source.check_block(&cid)?;
            if n_bytes == 0 || cid.codec() == crate::RAW || scope == ExportScope::Block {
                continue;
            }

            let block = self.walk.source.block(cid).await.ok();
            let n_read = block.as_ref().map_or(0, Bytes::len);
            n_bytes = n_bytes.saturating_sub(n_read.max(MIN_CHECK_BYTES));
            if let Some(block) = block {
                self.follow(cid, block, scope).await?;
            }
        }
        Ok(())
    }

    /// Pops the next block that must be written or whose links must be followed. The flag is true
    /// if it must be written.
    async fn pop(&mut self) -> Result<Option<(Cid, ExportScope, bool)>, Error> {
        loop {
            let next = self.walk.next().await?;
            if let Some((link, ExportScope::All)) = &next {
                self.check_path(link)?;
            }

            let next = next.map(|(link, scope)| (link.cid, scope));
            let Some((cid, scope)) = next.or_else(|| self.starts.next()) else {
                return Ok(None);
            };

            let is_new =
                self.spec.allows_duplicates || self.seen.insert(Fingerprint::of(&cid), ())?;
            if is_new {
                // The block is written, or is inlined in one that was, or is one of a limited
                // number of missing ones.
                self.walk.source.record_progress();
            }

            // A block that was already written while resolving the path may also be the root of the
            // exported DAG. Its links must then still be followed.
            let tracks_links = !self.spec.allows_duplicates
                && cid.codec() != crate::RAW
                && scope != ExportScope::Block;
            let must_follow =
                tracks_links && self.followed.insert(fingerprint(&cid, &scope), ())?;
            // Under this path, the filter may deny an entry that it has allowed under another.
            let must_check =
                self.has_rules() && self.directories.get(Fingerprint::of(&cid)).is_some();
            if is_new || must_follow || must_check {
                return Ok(Some((cid, scope, is_new)));
            }
        }
    }

    /// Fails if the link that was just popped is a directory entry whose path the source's filter
    /// denies.
    fn check_path(&mut self, link: &PbLink) -> Result<(), Error> {
        let Some(filter) = self.walk.source.filter() else {
            return Ok(());
        };

        let n_pending = self.walk.pending.n_links();
        while self
            .entries
            .last()
            .is_some_and(|(n_others, _)| *n_others > n_pending)
        {
            self.entries.pop();
        }

        let parent_len = self.entries.last().map_or(0, |(_, len)| *len);
        // No request can name anything below a longer path.
        if link.name.is_empty() || parent_len > MAX_PATH_BYTES {
            return Ok(());
        }

        self.path.truncate(parent_len);
        if parent_len > 0 {
            self.path.push(b'/');
        }
        self.path.extend_from_slice(&link.name);
        self.entries.push((n_pending, self.path.len()));
        filter.check_entry(&self.path, &link.cid)
    }

    /// Pushes the links of a block that are in scope onto the traversal stack.
    async fn follow(&mut self, cid: Cid, block: Bytes, scope: ExportScope) -> Result<(), Error> {
        let has_filter = self.walk.source.filter().is_some();
        let n_bytes = block.len();
        let open = move |block: Bytes| {
            let links = match scope {
                ExportScope::Block => LinkList::new(),
                ExportScope::All if has_filter => return with_entry_names(cid, &block),
                ExportScope::All => LinkList::of_block(&cid, &block, ExportScope::All)?,
                ExportScope::Entity(range) => entity(cid, &block, &range)?,
            };
            Ok((false, links))
        };

        let is_directory = self.walk.expand(cid, block, open).await?;
        if is_directory && !self.spec.allows_duplicates {
            self.record_directory(&cid, n_bytes)?;
        }
        Ok(())
    }

    fn record_directory(&mut self, cid: &Cid, n_bytes: usize) -> Result<(), Error> {
        if self.directories.insert(Fingerprint::of(cid), ())? {
            return Ok(());
        }

        self.walk.source.record_progress();
        self.n_reread_bytes += n_bytes.max(MIN_REREAD_BYTES);
        if self.n_reread_bytes > MAX_REREAD_BYTES {
            return Err(Error::Message(format!(
                "the DAG links to {cid} and other directories too often to check all their paths \
                 against the denylists"
            )));
        }
        Ok(())
    }

    fn has_rules(&self) -> bool {
        self.walk
            .source
            .filter()
            .is_some_and(|filter| filter.has_rules())
    }
}

/// Hashes a CID together with the byte range to export from it, as a key for the visited set. The
/// scope's variant is not hashed, because one traversal never mixes `All` and `Entity`.
fn fingerprint(cid: &Cid, scope: &ExportScope) -> Fingerprint {
    let mut hasher = Sha256::new_with_prefix(cid.to_bytes());
    if let ExportScope::Entity(range) = scope {
        hasher.update(range.start.to_be_bytes());
        hasher.update(range.end.to_be_bytes());
    }
    Fingerprint::from_hasher(hasher)
}

/// Returns whether a block is part of a UnixFS directory, and all its links. Only the entries of a
/// directory have a name.
fn with_entry_names(cid: Cid, block: &[u8]) -> Result<(bool, LinkList<ExportScope>), Error> {
    let data = if cid.codec() == crate::DAG_PB {
        pb::read(block, |_| Ok(())).ok().flatten()
    } else {
        None
    };
    let prefix_len = match data.map(UnixFs::decode_apart) {
        Some(Ok((unixfs, _))) if unixfs.kind == Kind::Directory => 0,
        Some(Ok((unixfs, _))) if unixfs.kind == Kind::Hamt => {
            crate::hamt::prefix_len(unixfs.fanout)
        }
        _ => return Ok((false, LinkList::of_block(&cid, block, ExportScope::All)?)),
    };

    let mut links = LinkList::new();
    pb::each_link(block, |mut link| {
        link.name = link.name.get(prefix_len..).unwrap_or_default().to_vec();
        links.push(&link, ExportScope::All)
    })?;
    Ok((true, links))
}

/// Returns the links of a block that lead to other parts of the same UnixFS file or directory. A
/// block that is not UnixFS has none.
fn entity(
    cid: Cid,
    block: &[u8],
    range: &Range<u64>,
) -> Result<LinkList<ExportScope>, crate::Error> {
    let mut next = LinkList::new();
    if cid.codec() != crate::DAG_PB {
        return Ok(next);
    }
    let Some(Ok((unixfs, data))) = pb::read(block, |_| Ok(()))?.map(UnixFs::decode_apart) else {
        return Ok(next);
    };

    let mut start = data.len() as u64;
    let mut sizes = unixfs.block_sizes.iter();
    pb::each_link(block, |link| match unixfs.kind {
        // A HAMT link whose name is only the bucket prefix points to another shard of the same
        // directory.
        Kind::Hamt if link.name.len() == crate::hamt::prefix_len(unixfs.fanout) => {
            next.push(&link, ExportScope::Entity(0..u64::MAX))
        }
        Kind::File => {
            let Some(size) = sizes.next() else {
                return Ok(());
            };

            let end = start.saturating_add(*size);
            if start < range.end && end > range.start {
                let sub_range = range.start.saturating_sub(start)..(range.end - start).min(*size);
                next.push(&link, ExportScope::Entity(sub_range))?;
            }
            start = end;
            Ok(())
        }
        _ => Ok(()),
    })?;
    Ok(next)
}

/// Streams a CAR file, writing each block as soon as it is available.
pub fn write(
    source: Source,
    spec: ExportSpec,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let header = stream::iter([Ok(section(&header(&[spec.root]), &[]))]);
    let blocks = stream::try_unfold(Export::new(source, spec), |mut export| async move {
        let Some((cid, block)) = export.next().await? else {
            return Ok(None);
        };
        Ok(Some((section(&cid.to_bytes(), &block), export)))
    });
    header.chain(blocks)
}

/// Encodes a block with its CID as `head`, or the header.
pub fn section(head: &[u8], body: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(MAX_LENGTH_BYTES + head.len() + body.len());
    put_section(&mut out, head, body);
    out.freeze()
}
