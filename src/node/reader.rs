//! Reads files, directories and archives from blocks that are not in the repository, for the cluster's REST API. It runs
//! the same code as the gateway, and needs no running node.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_compat::api::{self, CONTENT_DENIED, ErrorKind, Items};
use cluster_compat::byte_text;
use cluster_compat::go::query::path_escape_raw;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Block, Cid, ContentEntry, ContentFormat, ContentPath, FileKind};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use ipld::pb::PbLink;
use ipld::reader::{BlockSource, DagReader, ReadRequest};

use super::car::{self, ExportScope, ExportSpec};
use super::denylist::{Denylist, is_denial};
use super::directory::Entries;
use super::path::{self, Namespace, Path};
use super::source::{Remote, Source};
use super::walk::MAX_VISITED;
use super::{Error, Node, repo, tar, unixfs};

/// Number of entries of a directory, or of listed blocks, that are read at a time.
const CONCURRENT_READS: usize = 8;
/// Maximum number of blocks in long identity CIDs that a request remembers. Each has at most 128 bytes.
const MAX_INLINED: usize = 16_384;

/// The [`DagReader`] of a peer.
pub struct Reader {
    denylist: Option<Arc<Denylist>>,
}

impl Reader {
    /// Creates a reader that applies the denylists of `node`, if the peer has an embedded node.
    pub fn new(node: Option<&Node>) -> Self {
        Self { denylist: node.and_then(|node| node.core.denylist.clone()) }
    }

    /// Resolves the path of a request to its last block.
    async fn open(&self, request: ReadRequest) -> Result<(Source, Cid), Error> {
        let ReadRequest { blocks, path: ContentPath { root, segments }, ignores_denylist } = request;
        let filter = self.denylist.as_ref().filter(|_| !ignores_denylist).map(Denylist::filter);
        let source =
            Source::without_repo(Arc::new(Blocks { blocks, inlined: Default::default() })).filtered(filter);
        let segments = segments.iter().map(|name| byte_text::from_bytes(name)).collect();
        let path = Path::Immutable { namespace: Namespace::Ipfs, root, inlined: None, segments };
        path::check_limits(&path.to_string())?;
        source.enter(&path)?;
        let resolved = path::resolve(&source, &path).await?;
        if !resolved.remainder.is_empty() {
            return Err(Error::NoPath(format!("the path ends at a value inside the block {}", resolved.cid)));
        }
        Ok((source, resolved.cid))
    }
}

#[async_trait]
impl DagReader for Reader {
    async fn stat(&self, request: ReadRequest) -> api::Result<ContentEntry> {
        let name = request.path.name();
        let (source, cid) = self.open(request).await.map_err(api_error)?;
        describe(&source, cid, &name).await.map_err(api_error)
    }

    async fn list(&self, request: ReadRequest) -> api::Result<Items<ContentEntry>> {
        let name = request.path.name();
        let (source, cid) = self.open(request).await.map_err(api_error)?;
        let entry = describe(&source, cid, &name).await.map_err(api_error)?;
        let entries = match entry.kind {
            FileKind::Directory => Entries::open(&source, cid).await.map_err(api_error)?,
            _ => None,
        };
        let entries =
            entries.ok_or_else(|| api::Error::bad_request(format!("{:?} is not a directory", entry.name)))?;
        let links = stream::try_unfold(entries, |mut entries| async move {
            Ok::<_, Error>(entries.next().await?.map(|link| (link, entries)))
        });
        Ok(items(
            links.map_ok(move |link| describe_link(source.clone(), link)).try_buffered(CONCURRENT_READS),
        ))
    }

    async fn read(&self, request: ReadRequest, format: ContentFormat) -> api::Result<Items<Bytes>> {
        let name = request.path.name();
        let (source, cid) = self.open(request).await.map_err(api_error)?;
        match format {
            ContentFormat::File { offset, length } => {
                let entry = describe(&source, cid, &name).await.map_err(api_error)?;
                entry.require_file().map_err(api::Error::bad_request)?;
                let end = length.map_or(entry.size, |length| offset.saturating_add(length).min(entry.size));
                Ok(items(exactly(end.saturating_sub(offset), unixfs::bytes(source, cid, offset..end))))
            }
            ContentFormat::Tar { name: root_name } => {
                let entry = describe(&source, cid, &name).await.map_err(api_error)?;
                if entry.kind == FileKind::Other {
                    entry.require_file().map_err(api::Error::bad_request)?;
                }
                let entry = unixfs::stat(&source, cid).await.map_err(api_error)?;
                let times = tar::Times { now: Time::now().unix(), has_fractions: false };
                Ok(items(tar::pack(source, entry, root_name, times)))
            }
            ContentFormat::Car => {
                // The header needs no block, so a missing root would otherwise be noticed only after the response began.
                source.block(cid).await.map_err(api_error)?;
                let spec = ExportSpec {
                    root: cid,
                    path_blocks: Vec::new(),
                    rest: Some((cid, ExportScope::All)),
                    skips_missing: false,
                    includes_inlined: false,
                    allows_duplicates: false,
                    max_blocks: MAX_VISITED,
                };
                Ok(items(car::write(source, spec)))
            }
            ContentFormat::Blocks(cids) => {
                let read = move |cid: Cid| {
                    let source = source.clone();
                    async move { Ok::<_, Error>(car::section(&cid.to_bytes(), &source.block(cid).await?)) }
                };
                let mut sections = items(stream::iter(cids).map(read).buffered(CONCURRENT_READS));
                let first = sections.try_next().await?;
                let header = car::section(&ipld::car::header(&[cid]), &[]);
                Ok(stream::iter([header].into_iter().chain(first).map(Ok)).chain(sections).boxed())
            }
            ContentFormat::Raw => Ok(items(stream::iter([source.block(cid).await]))),
        }
    }
}

/// Adds to a [`BlockSource`] the blocks that are inlined in identity CIDs, which daemons do not store.
struct Blocks {
    blocks: Arc<dyn BlockSource>,
    /// The blocks of identity CIDs that are too long for `Cid`. The lock is never held across an await.
    inlined: parking_lot::Mutex<HashMap<Cid, Bytes>>,
}

impl Blocks {
    fn inlined(&self, cid: &Cid) -> Option<Bytes> {
        repo::inline(cid).or_else(|| self.inlined.lock().get(cid).cloned())
    }
}

#[async_trait]
impl Remote for Blocks {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        let data = match self.inlined(&cid) {
            Some(data) => data,
            None => self.blocks.block(cid).await.map_err(|cause| match cause.kind {
                ErrorKind::NotFound => Error::NotFound(cid),
                _ => Error::Message(cause.message),
            })?,
        };
        let found = ipld::stored_apart(&Block { cid, data: data.clone(), is_spare: false });
        let mut inlined = self.inlined.lock();
        if inlined.len() + found.len() > MAX_INLINED {
            inlined.clear();
        }
        inlined.extend(found.into_iter().map(|block| (block.cid, block.data)));
        Ok(data)
    }

    fn prefetch(&self, cid: Cid) {
        if self.inlined(&cid).is_none() {
            drop(self.blocks.block(cid));
        }
    }
}

async fn describe(source: &Source, cid: Cid, name: &[u8]) -> Result<ContentEntry, Error> {
    let Ok(entry) = unixfs::stat(source, cid).await else {
        // If the block can be read, the error means that it is not UnixFS.
        let n_bytes = source.block(cid).await?.len() as u64;
        return Ok(ContentEntry::new(name, cid, FileKind::Other, n_bytes));
    };
    let (kind, target) = match &entry.kind {
        unixfs::EntryKind::File => (FileKind::File, None),
        unixfs::EntryKind::Directory => (FileKind::Directory, None),
        unixfs::EntryKind::Symlink(target) => (FileKind::Symlink, Some(path_escape_raw(target))),
    };
    let mtime = entry.mtime.map(|(seconds, _)| seconds);
    Ok(ContentEntry { target, mode: entry.mode, mtime, ..ContentEntry::new(name, cid, kind, entry.total) })
}

async fn describe_link(source: Source, link: PbLink) -> Result<ContentEntry, Error> {
    // The link to a raw block has its size, so a listing need not read small files.
    if link.cid.codec() == ipld::RAW && link.tsize > 0 {
        return Ok(ContentEntry::new(&link.name, link.cid, FileKind::File, link.tsize));
    }
    match describe(&source, link.cid, &link.name).await {
        Err(cause) if matches!(cause, Error::NotFound(_)) || is_denial(&cause) => {
            Ok(ContentEntry::new(&link.name, link.cid, FileKind::Unknown, link.tsize))
        }
        described => described,
    }
}

/// Fails if a file ends before it has yielded `n_bytes`.
fn exactly(
    n_bytes: u64,
    pieces: impl Stream<Item = Result<Bytes, Error>> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    stream::try_unfold((pieces.boxed(), n_bytes), |(mut pieces, n_left)| async move {
        match pieces.try_next().await? {
            Some(piece) => {
                let n_left = n_left.saturating_sub(piece.len() as u64);
                Ok(Some((piece, (pieces, n_left))))
            }
            None if n_left > 0 => {
                Err(Error::message(format!("the file has {n_left} bytes less than it says")))
            }
            None => Ok(None),
        }
    })
}

fn items<T>(items: impl Stream<Item = Result<T, Error>> + Send + 'static) -> Items<T> {
    items.map(|item| item.map_err(api_error)).boxed()
}

fn api_error(cause: Error) -> api::Error {
    let not_found = |message| api::Error { kind: ErrorKind::NotFound, message };
    match cause {
        Error::NotFound(cid) => not_found(format!("no online peer has the block {cid}")),
        Error::NoPath(message) => not_found(message),
        Error::BadPath(_) => api::Error::bad_request(cause.to_string()),
        _ if is_denial(&cause) => not_found(CONTENT_DENIED.to_owned()),
        _ => api::Error::internal(cause.to_string()),
    }
}
