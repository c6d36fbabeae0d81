//! The mutable file system (MFS) behind the `files/*` RPC: a UnixFS directory tree whose root is in
//! the repository.
//!
//! An edit is copy-on-write: it rewrites each directory from the changed entry up to the root, and
//! then stores the new root CID. Edits are serialized and durable before they return. Garbage
//! collection keeps the blocks that the tree reaches. Error messages match boxo's `mfs` package.

mod root;
mod splice;
#[cfg(test)]
mod tests;
mod trickle;
mod upload;
mod write;

use std::sync::Arc;

use blockstore::gc;
use blockstore::lease::Lease;
use cluster_types::{Block, Cid, byte_text};
use ipld::RAW;
use ipld::edit::{self, Directory, MemoryBudget, SizeCache, check_codec, dag_pb, read, with_meta};
pub(crate) use ipld::edit::{CidFormat, Item};
use ipld::pb::Node;
use ipld::read::directory::{self, Child};
use ipld::read::unixfs;
use ipld::unixfs::{Kind, UnixFs};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::root::root;
pub(crate) use self::write::WriteArgs;
use super::source::Source;
use crate::blocking;
use crate::error::Error;

const EXISTS: &str = "file already exists";
const HAS_ENTRY: &str = "directory already has entry by that name";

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

/// Returns a CID together with the cumulative size of its DAG.
pub(crate) async fn item(source: &Source, cid: Cid) -> Result<Item, Error> {
    Ok(Item::of(source, cid).await?)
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
            let change = vec![(byte_text::to_bytes(name), item)];
            let source = &self.source;
            let changed =
                edit::set_entries(source, &self.sizes, cid, change, &mut budget, &mut blocks);
            item = Some(changed.await?);
        }

        let Some(root) = item else {
            return Err(Error::message("cannot delete root"));
        };
        self.write(blocks, root.cid).await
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
        let mut item = Directory::default().write(&cid_format, &mut blocks)?;
        for name in names[n_existing + 1..].iter().rev() {
            let mut directory = Directory::default();
            directory.set(vec![(byte_text::to_bytes(name), Some(item))]);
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
            blocking(move || Ok(with_meta(&dag_pb(&like, &node)?, mode, mtime)?)).await?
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
            blocking(move || Ok(with_meta(&block, mode, mtime)?)).await?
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
