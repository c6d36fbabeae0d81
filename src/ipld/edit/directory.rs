//! Changes the entries of one directory, plain or sharded. Error messages match boxo's `mfs`
//! package.

use std::collections::HashSet;

use bytes::Bytes;
use cluster_types::{Block, Cid};

use super::sharded::{Sharded, SizeCache};
use crate::adder::{self, DirectoryEntry};
use crate::cids::CidBuilder;
use crate::names::hash_label;
use crate::pb::Node;
use crate::read::directory::Entries;
use crate::read::{Error, Source, compute, unixfs};
use crate::unixfs::{Kind, UnixFs};
use crate::{DAG_PB, RAW};

/// Memory limit for the directory entries that one edit rewrites. About 400,000 entries fit.
const MAX_ENTRY_BYTES: usize = 64 << 20;

/// CID version and hash function of newly written DAG nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CidFormat {
    pub version: i64,
    pub hash: String,
}

impl CidFormat {
    /// Returns the CID version and hash function of an existing CID.
    pub fn of(cid: &Cid) -> Self {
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

    pub fn builder(&self) -> Result<CidBuilder, Error> {
        CidBuilder::new(self.version, &self.hash).map_err(Error::message)
    }
}

/// A file or directory that is linked, or about to be linked, into a tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Item {
    pub cid: Cid,
    /// Cumulative size of the DAG in bytes.
    pub tsize: u64,
}

/// A directory that is loaded into memory for editing.
#[derive(Default)]
pub struct Directory {
    pub entries: Vec<DirectoryEntry>,
    pub mode: Option<u32>,
    pub mtime: Option<(i64, u32)>,
}

/// Counts the memory of the directory entries that an edit has loaded, up to a limit.
#[derive(Default)]
pub struct MemoryBudget {
    n_bytes: usize,
}

impl MemoryBudget {
    pub(super) fn spend(&mut self, n_bytes: usize) -> Result<(), Error> {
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

/// Reads the UnixFS message of a DAG node.
pub async fn read(source: &Source, cid: Cid) -> Result<UnixFs, Error> {
    check_codec(&cid)?;
    source.decode(cid, |block| unixfs::decode(&block)).await
}

/// Fails unless a CID has the codec dag-pb.
pub fn check_codec(cid: &Cid) -> Result<(), Error> {
    if cid.codec() == DAG_PB {
        Ok(())
    } else {
        Err(Error::message("unrecognized node type in cache node"))
    }
}

impl Item {
    /// Reads the cumulative size of a DAG.
    pub async fn of(source: &Source, cid: Cid) -> Result<Self, Error> {
        let tsize = if cid.codec() == RAW {
            source.size(cid).await?
        } else {
            let (_, tsize) = source.decode(cid, |block| unixfs::measure(&block)).await?;
            tsize
        };
        Ok(Self { cid, tsize })
    }
}

/// The name of an entry, and what it becomes. `None` removes it.
pub type EntryChange = (Vec<u8>, Option<Item>);

/// Sets or removes entries of a directory, each name at most once. Appends the new blocks to `out`,
/// and returns the new directory. It is sharded whenever Kubo would shard it.
pub async fn set_entries(
    source: &Source,
    sizes: &SizeCache,
    cid: Cid,
    changes: Vec<EntryChange>,
    budget: &mut MemoryBudget,
    out: &mut Vec<Block>,
) -> Result<Item, Error> {
    let root = read(source, cid).await?;
    if let [(name, item)] = &changes[..]
        && root.kind == Kind::Hamt
    {
        let sharded = Sharded {
            source,
            sizes,
            cid,
            root,
        };
        if let Some(changed) = sharded.set(name, *item, budget, out).await? {
            return Ok(changed);
        }
    }

    let mut directory = Directory::read(source, cid, budget).await?;
    directory.set(changes);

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

impl Directory {
    /// Reads all entries of a directory.
    pub async fn read(source: &Source, cid: Cid, budget: &mut MemoryBudget) -> Result<Self, Error> {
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

    /// Sets or removes entries, each name at most once.
    pub fn set(&mut self, changes: Vec<EntryChange>) {
        let names: HashSet<&[u8]> = changes.iter().map(|(name, _)| &name[..]).collect();
        self.entries
            .retain(|entry| !names.contains(&entry.name[..]));

        for (name, item) in changes {
            if let Some(Item { cid, tsize }) = item {
                self.entries.push(DirectoryEntry { name, cid, tsize });
            }
        }
    }

    /// Encodes the directory and appends its blocks to `out`, with the root block last.
    pub fn write(self, cid_format: &CidFormat, out: &mut Vec<Block>) -> Result<Item, Error> {
        let nodes = adder::directory_of(self.entries, cid_format.version, &cid_format.hash)
            .map_err(Error::message)?;
        push_directory(nodes, self.mode, self.mtime, out)
    }
}

/// Appends the new blocks of a directory to `out`, and adds the metadata to the last one, which is
/// the root. Each block is given with its cumulative size.
pub(super) fn push_directory(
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
pub fn with_meta(
    block: &Block,
    mode: Option<u32>,
    mtime: Option<(i64, u32)>,
) -> Result<Block, Error> {
    let mut node = Node::decode(&block.data)?;
    let data = node.data.as_deref().unwrap_or_default();
    node.data = Some(UnixFs::with_meta(data, mode, mtime)?);
    dag_pb(&block.cid, &node)
}

/// Encodes a dag-pb node as a block with the same CID version and hash function as `like`.
pub fn dag_pb(like: &Cid, node: &Node) -> Result<Block, Error> {
    let data = Bytes::from(node.encode());
    let code = like.hash().code();
    let len = like.hash().size();
    let hash = crate::hash::digest(code, len, &data).ok_or_else(|| {
        Error::message(format!(
            "unrecognized hash function: {:?}",
            hash_label(code)
        ))
    })?;

    let cid = match like.version() {
        cid::Version::V0 => Cid::new_v0(hash).map_err(Error::message)?,
        cid::Version::V1 => Cid::new_v1(DAG_PB, hash),
    };
    Ok(Block {
        cid,
        data,
        is_spare: false,
    })
}
