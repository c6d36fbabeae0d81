//! Describes, lists and streams content in the forms of the REST API. It runs the same code as the
//! embedded node's gateway.

#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{self as api, CONTENT_DENIED, Code, Items};
use cluster_types::go::query::path_escape_raw;
use cluster_types::go::time::Time;
use cluster_types::{Block, Cid, ContentEntry, ContentFormat, ContentPath, FileKind, byte_text};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use ipld::pb::PbLink;
use ipld::read::archive::{self, OnDenied, Piece};
use ipld::read::car::{self, ExportScope, ExportSpec};
use ipld::read::directory::Entries;
use ipld::read::path::{self, Namespace, Path};
use ipld::read::walk::MAX_VISITED;
use ipld::read::{BlockSource, Error, Filter, Missing, Source, tar, tree, unixfs, zip};
use macros::outline_futures;

/// Number of entries of a directory, or of listed blocks, that are read at a time.
const CONCURRENT_READS: usize = 8;
/// Maximum number of blocks in long identity CIDs that a request remembers. Each has at most 128
/// bytes.
const MAX_INLINED: usize = 16_384;

/// What a request reads, and from where. It asks only for the root of the path, for blocks that it
/// reaches from there by links, and for those that [`ContentFormat::Blocks`] lists.
pub(super) struct Reader {
    pub(super) blocks: Arc<dyn BlockSource>,
    pub(super) path: ContentPath,
    pub(super) filter: Option<Arc<dyn Filter>>,
    /// If a link's visitor reads, the path under which the content was shared. The filter applies
    /// to that too, and an archive leaves out what the filter denies.
    pub(super) shared_as: Option<ContentPath>,
}

fn ipfs_path(path: &ContentPath) -> Path {
    let names = path.segments.iter();
    Path::Immutable {
        namespace: Namespace::Ipfs,
        root: path.root,
        inlined: None,
        segments: names.map(|name| byte_text::from_bytes(name)).collect(),
    }
}

impl Reader {
    /// Resolves the path to its last block.
    async fn open(self) -> Result<(Source, Cid), Error> {
        let Self {
            blocks,
            path,
            filter,
            shared_as,
        } = self;
        let source = Source::new(Arc::new(Blocks {
            blocks,
            inlined: Default::default(),
        }))
        .filtered(filter);

        if let Some(shared_as) = shared_as.filter(|shared_as| *shared_as != path) {
            source.enter(&ipfs_path(&shared_as))?;
        }

        let path = ipfs_path(&path);
        path::check_limits(&path.to_string())?;
        source.enter(&path)?;
        let resolved = path::resolve(&source, &path).await?;
        source.enter_resolved(&path, &resolved).await?;
        if !resolved.remainder.is_empty() {
            return Err(Error::NoPath(Missing::InsideBlock(resolved.cid)));
        }
        Ok((source, resolved.cid))
    }

    /// Describes the content at the path.
    pub(super) async fn stat(self) -> api::Result<ContentEntry> {
        let name = self.path.name();
        let (source, cid) = self.open().await.map_err(api_error)?;
        describe(&source, cid, &name).await.map_err(api_error)
    }

    /// Returns the CID at the path, or `None` if there is no such path. Fails if no peer has the
    /// block.
    pub(super) async fn find(self) -> api::Result<Option<Cid>> {
        match self.open().await {
            Ok((source, cid)) => {
                source.size(cid).await.map_err(api_error)?;
                Ok(Some(cid))
            }
            Err(Error::NoPath(_)) => Ok(None),
            Err(cause) => Err(api_error(cause)),
        }
    }

    /// Lists the directory at the path, without its first `offset` entries.
    pub(super) async fn list(self, offset: u64) -> api::Result<Items<ContentEntry>> {
        let name = self.path.name();
        let (source, cid) = self.open().await.map_err(api_error)?;
        let entry = describe(&source, cid, &name).await.map_err(api_error)?;

        let entries = match entry.kind {
            FileKind::Directory => Entries::open(&source, cid).await.map_err(api_error)?,
            _ => None,
        };
        let mut entries = entries.ok_or_else(|| {
            api::Error::bad_request(format!("{:?} is not a directory", entry.name))
        })?;

        for _ in 0..offset {
            if entries.next().await.map_err(api_error)?.is_none() {
                break;
            }
        }

        let links = stream::try_unfold(entries, |mut entries| async move {
            Ok::<_, Error>(entries.next().await?.map(|link| (link, entries)))
        });
        let described = links
            .map_ok(move |link| describe_link(source.clone(), link))
            .try_buffered(CONCURRENT_READS);
        Ok(items(described))
    }

    /// Streams the blocks of the tree at the path, from a position on.
    pub(super) async fn tree(self, from: &[u32]) -> api::Result<Items<Bytes>> {
        let (source, cid) = self.open().await.map_err(api_error)?;
        Ok(items(
            tree::write(source, cid, from).await.map_err(api_error)?,
        ))
    }

    const fn on_denied(&self) -> OnDenied {
        match self.shared_as {
            Some(_) => OnDenied::Skip,
            None => OnDenied::Fail,
        }
    }

    /// Streams the tree at the path for an archive, in which it is called `name`.
    async fn walk(self, name: Vec<u8>) -> Result<impl Stream<Item = Result<Piece, Error>>, Error> {
        let on_denied = self.on_denied();
        let (source, cid) = self.open().await?;
        Ok(archive::walk(source, cid, name, on_denied))
    }

    /// Streams the content at the path.
    pub(super) async fn read(self, format: ContentFormat) -> api::Result<Items<Bytes>> {
        let name = self.path.name();
        let on_denied = self.on_denied();
        let (source, cid) = self.open().await.map_err(api_error)?;

        match format {
            ContentFormat::File { offset, length } => {
                let entry = describe(&source, cid, &name).await.map_err(api_error)?;
                entry.require_file()?;
                let end = length.map_or(entry.size, |length| {
                    offset.saturating_add(length).min(entry.size)
                });
                Ok(items(unixfs::bytes(source, cid, offset..end)))
            }
            ContentFormat::Tar { name: root_name } => {
                let entry = describe(&source, cid, &name).await.map_err(api_error)?;
                if entry.kind == FileKind::Other {
                    entry.require_file()?;
                }

                let entry = unixfs::stat(&source, cid).await.map_err(api_error)?;
                let times = tar::Times {
                    now: Time::now().unix(),
                    has_fractions: false,
                };
                let archive = tar::pack(source, entry, root_name, times, on_denied);
                Ok(items(archive))
            }
            ContentFormat::Car => {
                // The header needs no block, so a missing root would otherwise be noticed only
                // after the response began.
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
            ContentFormat::Blocks(cids) => car_of_blocks(source, cid, cids).await,
            ContentFormat::Raw => Ok(items(stream::iter([source.block(cid).await]))),
        }
    }
}

/// Streams a ZIP file that has the content of each reader under a name.
pub(super) fn zip_of(entries: Vec<(Vec<u8>, Reader)>) -> Items<Bytes> {
    let trees = stream::iter(entries).then(|(name, reader)| reader.walk(name));
    items(zip::pack(trees.try_flatten().boxed(), Time::now().unix()))
}

/// Streams a CAR file with the root `root` that contains exactly the blocks `cids`. It fails before
/// the header if the first block cannot be read.
async fn car_of_blocks(source: Source, root: Cid, cids: Vec<Cid>) -> api::Result<Items<Bytes>> {
    let read = move |cid: Cid| {
        let source = source.clone();
        async move {
            let block = source.block(cid).await?;
            Ok::<_, Error>(car::section(&cid.to_bytes(), &block))
        }
    };
    let mut sections = items(stream::iter(cids).map(read).buffered(CONCURRENT_READS));
    let first = sections.try_next().await?;

    let header = car::section(&ipld::car::header(&[root]), &[]);
    let start = stream::iter([header].into_iter().chain(first).map(Ok));
    Ok(start.chain(sections).boxed())
}

/// Adds to a [`BlockSource`] the blocks that are inlined in identity CIDs, which daemons do not
/// store.
struct Blocks {
    blocks: Arc<dyn BlockSource>,
    /// The blocks of identity CIDs that are too long for `Cid`. The lock is never held across an
    /// await.
    inlined: parking_lot::Mutex<HashMap<Cid, Bytes>>,
}

impl Blocks {
    fn inlined(&self, cid: &Cid) -> Option<Bytes> {
        ipld::inline_block(cid).or_else(|| self.inlined.lock().get(cid).cloned())
    }
}

#[async_trait]
#[outline_futures]
impl BlockSource for Blocks {
    async fn small_blocks(&self, cids: Vec<Cid>, max_bytes: u64) -> Vec<(Cid, Bytes)> {
        self.blocks.small_blocks(cids, max_bytes).await
    }

    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        let data = match self.inlined(&cid) {
            Some(data) => data,
            None => self.blocks.block(cid).await?,
        };

        let found = ipld::stored_apart(&Block {
            cid,
            data: data.clone(),
            is_spare: false,
        });

        let mut inlined = self.inlined.lock();
        if inlined.len() + found.len() > MAX_INLINED {
            inlined.clear();
        }
        inlined.extend(found.into_iter().map(|block| (block.cid, block.data)));
        Ok(data)
    }

    fn prefetch(&self, cids: &mut dyn Iterator<Item = Cid>) {
        self.blocks
            .prefetch(&mut cids.filter(|cid| self.inlined(cid).is_none()));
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
    Ok(ContentEntry {
        target,
        mode: entry.mode,
        mtime,
        ..ContentEntry::new(name, cid, kind, entry.total)
    })
}

async fn describe_link(source: Source, link: PbLink) -> Result<ContentEntry, Error> {
    // The link to a raw block has its size, so a listing need not read small files.
    if link.cid.codec() == ipld::RAW && link.tsize > 0 {
        return Ok(ContentEntry::new(
            &link.name,
            link.cid,
            FileKind::File,
            link.tsize,
        ));
    }

    match describe(&source, link.cid, &link.name).await {
        Err(Error::NotFound(_) | Error::Denied) => Ok(ContentEntry::new(
            &link.name,
            link.cid,
            FileKind::Unknown,
            link.tsize,
        )),
        described => described,
    }
}

fn items<T>(items: impl Stream<Item = Result<T, Error>> + Send + 'static) -> Items<T> {
    items.map(|item| item.map_err(api_error)).boxed()
}

fn api_error(cause: Error) -> api::Error {
    match cause {
        Error::NotFound(cid) => api::Error::absent(format!("no online peer has the block {cid}")),
        Error::NoPath(link @ Missing::Link { .. }) => api::Error::new(Code::NoPath, link),
        Error::NoPath(missing) => api::Error::absent(missing),
        Error::BadPath(_) => api::Error::bad_request(cause),
        Error::Denied => api::Error::new(Code::Denied, CONTENT_DENIED),
        _ => api::Error::internal(cause),
    }
}
