//! The mutable file system (MFS) behind the `files/*` RPC: a UnixFS directory tree whose root is in
//! the repository.
//!
//! An edit is copy-on-write: it rewrites each directory from the changed entry up to the root, and
//! then stores the new root CID. Edits are serialized and durable before they return. Garbage
//! collection keeps the blocks that the tree reaches. Error messages match boxo's `mfs` package.

mod root;
mod sharded;
mod splice;
#[cfg(test)]
mod tests;
mod trickle;
mod upload;
mod write;

use std::sync::Arc;

use blockstore::gc;
use blockstore::lease::Lease;
use bytes::Bytes;
use cluster_types::{Block, Cid, byte_text};
use ipld::adder::DirectoryEntry;
use ipld::cids::CidBuilder;
use ipld::names::hash_label;
use ipld::pb::Node;
use ipld::read::directory::{self, Child, Entries};
use ipld::read::unixfs;
use ipld::unixfs::{Kind, UnixFs};
use ipld::{DAG_PB, RAW, adder};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::root::root;
use self::sharded::{Sharded, SizeCache};
pub(crate) use self::write::WriteArgs;
use super::source::{Source, compute};
use crate::blocking;
use crate::error::Error;

/// Memory limit for the directory entries that one edit rewrites. About 400,000 entries fit.
const MAX_ENTRY_BYTES: usize = 64 << 20;

const EXISTS: &str = "file already exists";
const HAS_ENTRY: &str = "directory already has entry by that name";

/// CID version and hash function of newly written DAG nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CidFormat {
    pub(crate) version: i64,
    pub(crate) hash: String,
}

impl CidFormat {
    /// Returns the CID version and hash function of an existing CID.
    pub(crate) fn of(cid: &Cid) -> Self {
        let version = if cid.version() == cid::Version::V0 {
            0
        } else {
            1
        };
        Self {
            version,
            hash: hash_label(cid.hash().code()),
        }
    }

    fn builder(&self) -> Result<CidBuilder, Error> {
        CidBuilder::new(self.version, &self.hash).map_err(|cause| Error::message(cause.to_string()))
    }
}

/// A file or directory that is linked, or about to be linked, into the MFS tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) cid: Cid,
    /// Cumulative size of the DAG in bytes.
    pub(crate) tsize: u64,
}

/// An MFS directory loaded into memory for editing.
struct Directory {
    entries: Vec<DirectoryEntry>,
    mode: Option<u32>,
    mtime: Option<(i64, u32)>,
}

/// Counts the memory of the directory entries that an edit has loaded, up to [`MAX_ENTRY_BYTES`].
#[derive(Default)]
struct MemoryBudget {
    n_bytes: usize,
}

impl MemoryBudget {
    fn spend(&mut self, n_bytes: usize) -> Result<(), Error> {
        self.n_bytes += n_bytes;
        if self.n_bytes > MAX_ENTRY_BYTES {
            return Err(Error::message(format!(
                "the directories on this path are too large to change: their entries exceed the \
                 limit of {} MiB",
                MAX_ENTRY_BYTES >> 20
            )));
        }
        Ok(())
    }
}

/// Handle that serializes edits of the MFS tree. Clones share the lock.
#[derive(Clone)]
pub(crate) struct Mfs {
    edit_lock: Arc<Semaphore>,
    sizes: SizeCache,
}

/// An exclusive edit of the MFS tree. The blocks that it writes are protected from garbage
/// collection until it ends.
pub(crate) struct Edit {
    source: Source,
    sizes: SizeCache,
    _edit_guard: OwnedSemaphorePermit,
    _lease: Lease,
}

impl Mfs {
    pub(crate) fn new() -> Self {
        Self {
            edit_lock: Arc::new(Semaphore::new(1)),
            sizes: SizeCache::default(),
        }
    }

    /// Waits for earlier MFS edits to finish and starts a new one. `protected` is an existing DAG
    /// that the edit will link into the tree, and that must not be garbage collected meanwhile.
    pub(crate) async fn edit(&self, source: Source, protected: Option<Cid>) -> Result<Edit, Error> {
        let edit_lock = Arc::clone(&self.edit_lock)
            .acquire_owned()
            .await
            .map_err(|_| Error::Stopped)?;

        let lease = source.repo().leases().acquire(protected);
        if let Some(protected) = protected {
            let repo = source.repo().clone();
            blocking(move || Ok(gc::protect(&repo, protected)?)).await?;
        }

        Ok(Edit {
            source,
            sizes: self.sizes.clone(),
            _edit_guard: edit_lock,
            _lease: lease,
        })
    }
}

/// Splits a path into its non-empty segments.
pub(crate) fn names(path: &str) -> Vec<&str> {
    path.split('/').filter(|name| !name.is_empty()).collect()
}

/// Returns the parent directory of a path, like Go's `path.Dir`.
pub(crate) fn parent_dir(path: &str) -> &str {
    match path.rsplit_once('/') {
        None | Some(("", _)) => "/",
        Some((parent, _)) => parent,
    }
}

/// Resolves an MFS path to a CID.
pub(crate) async fn lookup(source: &Source, path: &str) -> Result<Cid, Error> {
    let names = names(path);
    let mut cid = root(source).await?;
    for (at, name) in names.iter().enumerate() {
        if !is_directory(source, cid).await? {
            return Err(Error::message(format!(
                "cannot access {}: Not a directory",
                names[..=at].join("/")
            )));
        }
        cid = child(source, cid, name).await?.ok_or(Error::NoSuchFile)?;
    }

    Ok(cid)
}

/// Returns whether a DAG node is a UnixFS directory.
pub(crate) async fn is_directory(source: &Source, cid: Cid) -> Result<bool, Error> {
    if cid.codec() == RAW {
        return Ok(false);
    }
    let unixfs = read(source, cid).await?;
    Ok(matches!(unixfs.kind, Kind::Directory | Kind::Hamt))
}

/// Looks up an entry of a directory by name.
pub(crate) async fn child(source: &Source, cid: Cid, name: &str) -> Result<Option<Cid>, Error> {
    check_codec(&cid)?;
    Ok(match directory::child(source, cid, name).await? {
        Child::Found(link) => Some(link.cid),
        Child::Missing | Child::InFile => None,
    })
}

async fn read(source: &Source, cid: Cid) -> Result<UnixFs, Error> {
    check_codec(&cid)?;
    Ok(source.decode(cid, |block| unixfs::decode(&block)).await?)
}

fn check_codec(cid: &Cid) -> Result<(), Error> {
    if cid.codec() == DAG_PB {
        Ok(())
    } else {
        Err(Error::message("unrecognized node type in cache node"))
    }
}

/// Returns a CID together with the cumulative size of its DAG.
pub(crate) async fn item(source: &Source, cid: Cid) -> Result<Item, Error> {
    if cid.codec() == RAW {
        return Ok(Item {
            cid,
            tsize: source.size(cid).await?,
        });
    }
    let (_, tsize) = source.decode(cid, |block| unixfs::measure(&block)).await?;
    Ok(Item { cid, tsize })
}

impl Directory {
    /// Reads all entries of a directory.
    async fn read(source: &Source, cid: Cid, budget: &mut MemoryBudget) -> Result<Self, Error> {
        let UnixFs { mode, mtime, .. } = read(source, cid).await?;
        let listed = Entries::open(source, cid).await?;
        let mut listed =
            listed.ok_or_else(|| Error::message(format!("{cid} is not a directory")))?;

        let mut entries = Vec::new();
        while let Some(link) = listed.next().await? {
            budget.spend(size_of::<DirectoryEntry>() + link.name.len())?;
            entries.push(DirectoryEntry {
                name: link.name,
                cid: link.cid,
                tsize: link.tsize,
            });
        }

        Ok(Self {
            entries,
            mode,
            mtime,
        })
    }

    fn set(&mut self, name: &str, item: Option<Item>) {
        let name = byte_text::to_bytes(name);
        self.entries.retain(|entry| entry.name != name);
        if let Some(item) = item {
            self.entries.push(DirectoryEntry {
                name,
                cid: item.cid,
                tsize: item.tsize,
            });
        }
    }

    /// Encodes the directory and appends its blocks to `out`, with the root block last.
    fn write(self, cid_format: &CidFormat, out: &mut Vec<Block>) -> Result<Item, Error> {
        let nodes = adder::directory_of(self.entries, cid_format.version, &cid_format.hash)
            .map_err(|cause| Error::message(cause.to_string()))?;
        push_directory(nodes, self.mode, self.mtime, out)
    }
}

/// Appends the new blocks of a directory to `out`, and adds the metadata to the last one, which is
/// the root. Each block is given with its cumulative size.
fn push_directory(
    mut nodes: Vec<(Block, u64)>,
    mode: Option<u32>,
    mtime: Option<(i64, u32)>,
    out: &mut Vec<Block>,
) -> Result<Item, Error> {
    let Some((mut root, mut tsize)) = nodes.pop() else {
        return Err(Error::message("a directory has a root"));
    };

    out.extend(nodes.into_iter().map(|(block, _)| block));
    if mode.is_some() || mtime.is_some() {
        tsize -= root.data.len() as u64;
        root = with_meta(&root, mode, mtime)?;
        tsize = tsize.saturating_add(root.data.len() as u64);
    }

    let cid = root.cid;
    out.push(root);
    Ok(Item { cid, tsize })
}

/// Re-encodes a UnixFS block with a different mode and modification time.
fn with_meta(block: &Block, mode: Option<u32>, mtime: Option<(i64, u32)>) -> Result<Block, Error> {
    let mut node = Node::decode(&block.data).map_err(Error::message)?;
    let data = node.data.as_deref().unwrap_or_default();
    node.data = Some(UnixFs::with_meta(data, mode, mtime).map_err(Error::message)?);
    dag_pb(&block.cid, &node)
}

/// Encodes a dag-pb node as a block with the same CID version and hash function as `like`.
fn dag_pb(like: &Cid, node: &Node) -> Result<Block, Error> {
    let data = Bytes::from(node.encode());
    let code = like.hash().code();
    let len = like.hash().size();
    let hash = ipld::hash::digest(code, len, &data).ok_or_else(|| {
        Error::message(format!(
            "unrecognized hash function: {:?}",
            hash_label(code)
        ))
    })?;

    let cid = match like.version() {
        cid::Version::V0 => Cid::new_v0(hash).map_err(|cause| Error::message(cause.to_string()))?,
        cid::Version::V1 => Cid::new_v1(DAG_PB, hash),
    };
    Ok(Block {
        cid,
        data,
        is_spare: false,
    })
}

impl Edit {
    /// Returns the source from which this MFS edit reads blocks.
    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// Creates or replaces the entry at `path`, or removes it if `item` is `None`. The parent
    /// directory must exist.
    pub(crate) async fn set(&self, path: &str, item: Option<Item>) -> Result<(), Error> {
        self.put(path, item, Vec::new()).await
    }

    /// Like [`Self::set`], but also stores `blocks`, which are the newly created blocks of `item`.
    async fn put(
        &self,
        path: &str,
        mut item: Option<Item>,
        mut blocks: Vec<Block>,
    ) -> Result<(), Error> {
        let names = names(path);
        let mut directories: Vec<(Cid, &str)> = Vec::with_capacity(names.len());
        for name in &names {
            let cid = match directories.last() {
                Some(&(parent, name)) => child(&self.source, parent, name).await?,
                None => Some(root(&self.source).await?),
            };
            let cid = cid.ok_or(Error::NoSuchFile)?;
            check_codec(&cid)?;
            if !is_directory(&self.source, cid).await? {
                return Err(Error::message(format!("{cid} is not a directory")));
            }
            directories.push((cid, *name));
        }

        let mut budget = MemoryBudget::default();
        for (cid, name) in directories.into_iter().rev() {
            let changed = self
                .set_entry(cid, name, item, &mut budget, &mut blocks)
                .await?;
            item = Some(changed);
        }

        let Some(root) = item else {
            return Err(Error::message("cannot delete root"));
        };
        self.write(blocks, root.cid).await
    }

    /// Sets or removes one entry of a directory. Appends the new blocks to `out`, and returns the
    /// new directory.
    async fn set_entry(
        &self,
        cid: Cid,
        name: &str,
        item: Option<Item>,
        budget: &mut MemoryBudget,
        out: &mut Vec<Block>,
    ) -> Result<Item, Error> {
        let root = read(&self.source, cid).await?;
        if root.kind == Kind::Hamt {
            let sharded = Sharded {
                source: &self.source,
                sizes: &self.sizes,
                cid,
                root,
            };
            if let Some(changed) = sharded
                .set(&byte_text::to_bytes(name), item, budget, out)
                .await?
            {
                return Ok(changed);
            }
        }

        let mut directory = Directory::read(&self.source, cid, budget).await?;
        directory.set(name, item);

        let n_bytes = directory.entries.len() * size_of::<DirectoryEntry>();
        let encoded = compute(n_bytes, move || {
            let mut blocks = Vec::new();
            let changed = directory.write(&CidFormat::of(&cid), &mut blocks)?;
            Ok((changed, blocks))
        });
        let (changed, blocks) = encoded.await?;
        out.extend(blocks);
        Ok(changed)
    }

    async fn write(&self, blocks: Vec<Block>, root: Cid) -> Result<(), Error> {
        let repo = self.source.repo().clone();
        blocking(move || {
            repo.put(&blocks)?;
            Ok(repo.set_mfs_root(root)?)
        })
        .await
    }

    /// Creates the entry at `path`, and fails if it already exists. Go: boxo `mfs`, `PutNode`.
    pub(crate) async fn create(&self, path: &str, item: Item) -> Result<(), Error> {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        if name.is_empty() {
            return Err(Error::message("cannot create file with empty name"));
        }

        let directory = self.directory(&format!("{parent}/")).await?;
        if child(&self.source, directory, name).await?.is_some() {
            return Err(Error::message(HAS_ENTRY));
        }

        self.set(path, Some(item)).await
    }

    /// Resolves an MFS path, and fails unless it is a directory.
    async fn directory(&self, path: &str) -> Result<Cid, Error> {
        let cid = lookup(&self.source, path).await?;
        if !is_directory(&self.source, cid).await? {
            return Err(Error::message(format!("{path} is not a directory")));
        }
        Ok(cid)
    }

    /// Creates a directory. The CID format defaults to that of the MFS root. Go: boxo `mfs`,
    /// `Mkdir`.
    pub(crate) async fn mkdir(
        &self,
        path: &str,
        parents: bool,
        cid_format: Option<CidFormat>,
    ) -> Result<(), Error> {
        let names = names(path);
        let mut cid = root(&self.source).await?;
        let cid_format = cid_format.unwrap_or_else(|| CidFormat::of(&cid));
        if names.is_empty() {
            let exists = Error::message("cannot create directory '/': Already exists");
            return if parents { Ok(()) } else { Err(exists) };
        }

        let mut n_existing = 0;
        for (at, name) in names.iter().enumerate() {
            if !is_directory(&self.source, cid).await? {
                return Err(Error::message(format!(
                    "{} was not a directory",
                    names[..at - 1].join("/")
                )));
            }
            match child(&self.source, cid, name).await? {
                Some(next) => cid = next,
                None if !parents && at + 1 < names.len() => return Err(Error::NoSuchFile),
                None => break,
            }
            n_existing = at + 1;
        }

        if n_existing == names.len() {
            let is_allowed = parents && is_directory(&self.source, cid).await?;
            return if is_allowed {
                Ok(())
            } else {
                Err(Error::message(EXISTS))
            };
        }

        // The missing directories are built from the innermost to the outermost.
        let mut blocks = Vec::new();
        let empty = || Directory {
            entries: Vec::new(),
            mode: None,
            mtime: None,
        };
        let mut item = empty().write(&cid_format, &mut blocks)?;
        for name in names[n_existing + 1..].iter().rev() {
            let mut directory = empty();
            directory.set(name, Some(item));
            item = directory.write(&cid_format, &mut blocks)?;
        }

        self.put(&names[..=n_existing].join("/"), Some(item), blocks)
            .await
    }

    /// Moves a file or directory. Go: boxo `mfs`, `Mv`.
    pub(crate) async fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        let (from_dir, from_name) = from.rsplit_once('/').unwrap_or(("", from));
        let (to_dir, mut to_name) = to.rsplit_once('/').unwrap_or(("", to));
        let keeps_name = to_name.is_empty();
        if keeps_name {
            to_name = from_name;
        }

        let target = self.directory(&format!("{to_dir}/")).await?;
        let source = self.directory(&format!("{from_dir}/")).await?;
        let moved = child(&self.source, source, from_name)
            .await?
            .ok_or(Error::NoSuchFile)?;

        let mut to = format!("{to_dir}/{to_name}");
        if let Some(existing) = child(&self.source, target, to_name).await?
            && is_directory(&self.source, existing).await?
            && !(keeps_name && names(&to) == names(from))
        {
            if child(&self.source, existing, from_name).await?.is_some() {
                return Err(Error::message(HAS_ENTRY));
            }
            to = format!("{to}/{from_name}");
        }

        let item = item(&self.source, moved).await?;
        if names(&to) == names(from) {
            return Ok(());
        }
        if names(&to).starts_with(&names(from)) {
            return Err(Error::message(format!("cannot move {from} into itself")));
        }

        self.set(&to, Some(item)).await?;
        self.set(from, None).await
    }

    /// Changes the mode or modification time of the entry at `path`.
    pub(crate) async fn update_metadata(
        &self,
        path: &str,
        change: impl FnOnce(&mut Option<u32>, &mut Option<(i64, u32)>),
    ) -> Result<(), Error> {
        let cid = lookup(&self.source, path).await?;
        let block = self.source.block(cid).await?;

        let block = if cid.codec() == RAW {
            let mut mode = None;
            let mut mtime = None;
            change(&mut mode, &mut mtime);

            // A raw block cannot hold metadata, so its content is wrapped in a CIDv0 dag-pb node,
            // as in Kubo.
            let like = gc::empty_directory();
            let node = Node {
                links: Vec::new(),
                data: Some(UnixFs::file(&block)),
            };
            blocking(move || with_meta(&dag_pb(&like, &node)?, mode, mtime)).await?
        } else {
            let UnixFs {
                mut mode,
                mut mtime,
                ..
            } = read(&self.source, cid).await?;
            change(&mut mode, &mut mtime);

            let block = Block {
                cid,
                data: block,
                is_spare: false,
            };
            blocking(move || with_meta(&block, mode, mtime)).await?
        };

        let item = Item {
            cid: block.cid,
            tsize: unixfs::measure(&block.data)?.1,
        };
        self.put(path, Some(item), vec![block]).await
    }

    /// Re-encodes a directory with a different CID version or hash function.
    pub(crate) async fn set_cid_format(
        &self,
        path: &str,
        cid_format: &CidFormat,
    ) -> Result<(), Error> {
        let cid = lookup(&self.source, path).await?;
        if !is_directory(&self.source, cid).await? {
            return Err(Error::message("can only update directories"));
        }

        let directory = Directory::read(&self.source, cid, &mut MemoryBudget::default()).await?;
        let cid_format = cid_format.clone();
        let (item, blocks) = blocking(move || {
            let mut blocks = Vec::new();
            let item = directory.write(&cid_format, &mut blocks)?;
            Ok((item, blocks))
        })
        .await?;

        self.put(path, Some(item), blocks).await
    }
}
