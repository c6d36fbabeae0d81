//! Applies several changes to trees, and keeps their new blocks in memory meanwhile.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_types::{Block, Cid, byte_text};
use parking_lot::Mutex;

use super::directory::{self, CidFormat, Directory, EntryChange, Item, MemoryBudget, read};
use super::sharded::SizeCache;
use crate::read::directory::{self as listing, Child};
use crate::read::{BlockSource, Error, Source};
use crate::unixfs::{Kind, UnixFs};
use crate::{DAG_PB, RAW, pb};

/// The multihash code of SHA-256.
const SHA2_256: u64 = 0x12;

/// The memory for blocks that have been read. They may have come from another machine.
const MAX_CACHED_BYTES: usize = 16 << 20;

/// The memory for new blocks.
const MAX_NEW_BYTES: usize = 256 << 20;

/// A sharded directory is built anew if more of its entries change at once, and it has at most
/// [`MAX_REBUILT_ENTRIES`].
const MAX_SINGLE_CHANGES: usize = 256;
const MAX_REBUILT_ENTRIES: usize = 200_000;

/// The entries of a directory, by name.
pub type Entries = BTreeMap<Vec<u8>, Item>;

/// Blocks by their CID, with their total size.
#[derive(Default)]
struct BlockMap {
    blocks: HashMap<Cid, Bytes>,
    n_bytes: usize,
}

impl BlockMap {
    fn insert(&mut self, cid: Cid, data: Bytes) {
        let n_bytes = data.len();
        if self.blocks.insert(cid, data).is_none() {
            self.n_bytes += n_bytes;
        }
    }
}

/// Stored blocks, with new ones on top. The locks are never held across an await.
struct Overlay {
    stored: Arc<dyn BlockSource>,
    new: Mutex<BlockMap>,
    cached: Mutex<BlockMap>,
}

#[async_trait]
impl BlockSource for Overlay {
    async fn block(&self, cid: Cid) -> Result<Bytes, Error> {
        let new = self.new.lock().blocks.get(&cid).cloned();
        let known = new.or_else(|| self.cached.lock().blocks.get(&cid).cloned());
        if let Some(data) = known.or_else(|| crate::inline_block(&cid)) {
            return Ok(data);
        }

        let data = self.stored.block(cid).await?;
        let mut cached = self.cached.lock();
        if cached.n_bytes > MAX_CACHED_BYTES {
            *cached = BlockMap::default();
        }
        cached.insert(cid, data.clone());
        Ok(data)
    }
}

/// Reads and changes trees. A change returns a new root, and leaves the old one readable.
pub struct Editor {
    overlay: Arc<Overlay>,
    source: Source,
    sizes: SizeCache,
}

impl Editor {
    pub fn new(stored: Arc<dyn BlockSource>, sizes: SizeCache) -> Self {
        let overlay = Arc::new(Overlay {
            stored,
            new: Mutex::default(),
            cached: Mutex::default(),
        });
        Self {
            source: Source::new(Arc::clone(&overlay) as Arc<dyn BlockSource>),
            overlay,
            sizes,
        }
    }

    /// Returns a source that has the new blocks too.
    pub const fn source(&self) -> &Source {
        &self.source
    }

    pub async fn item(&self, cid: Cid) -> Result<Item, Error> {
        self.source.record_progress();
        Item::of(&self.source, cid).await
    }

    pub async fn is_directory(&self, cid: Cid) -> Result<bool, Error> {
        if cid.codec() != DAG_PB {
            return Ok(false);
        }

        self.source.record_progress();
        let decoded = self.source.decode(cid, |block| {
            let data = pb::read(&block, |_| Ok(())).ok().flatten();
            let message = data.and_then(|data| UnixFs::decode(data).ok());
            Ok(message.is_some_and(|it| matches!(it.kind, Kind::Directory | Kind::Hamt)))
        });
        decoded.await
    }

    /// Returns whether a directory has no entries.
    pub async fn is_empty(&self, directory: Cid) -> Result<bool, Error> {
        Ok(!self.has_more_entries(directory, 0).await?)
    }

    async fn has_more_entries(&self, directory: Cid, limit: usize) -> Result<bool, Error> {
        let Some(mut entries) = listing::Entries::open(&self.source, directory).await? else {
            return Ok(false);
        };
        for _ in 0..=limit {
            if entries.next().await?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns an entry of a directory, or `None` if there is none or `parent` is no directory.
    pub async fn child(&self, parent: Cid, name: &[u8]) -> Result<Option<Item>, Error> {
        if parent.codec() != DAG_PB {
            return Ok(None);
        }

        self.source.record_progress();
        let name = byte_text::from_bytes(name);
        Ok(match listing::child(&self.source, parent, &name).await? {
            Child::Found(link) => Some(Item {
                cid: link.cid,
                tsize: link.tsize,
            }),
            Child::Missing | Child::InFile => None,
        })
    }

    /// Returns what is at a path below `root`.
    pub async fn lookup(&self, root: Item, path: &[Vec<u8>]) -> Result<Option<Item>, Error> {
        let mut item = root;
        for name in path {
            match self.child(item.cid, name).await? {
                Some(child) => item = child,
                None => return Ok(None),
            }
        }
        Ok(Some(item))
    }

    /// Creates a directory with the CID format of `like`, or else with Kubo's default.
    pub fn directory(&self, entries: Entries, like: Option<Cid>) -> Result<Item, Error> {
        let is_inlined = |cid: &Cid| crate::inline_block(cid).is_some();
        let format = match like.filter(|cid| !is_inlined(cid)) {
            Some(like) => CidFormat::of(&like),
            None => CidFormat {
                version: 0,
                hash: "sha2-256".to_owned(),
            },
        };

        let mut directory = Directory::default();
        let entries = entries.into_iter();
        directory.set(entries.map(|(name, item)| (name, Some(item))).collect());

        let mut blocks = Vec::new();
        let item = directory.write(&format, &mut blocks)?;
        self.keep(blocks)?;
        Ok(item)
    }

    /// Creates a file of one raw block.
    pub fn raw_file(&self, data: Bytes) -> Result<Item, Error> {
        let hash = crate::hash::digest(SHA2_256, 32, &data);
        let hash = hash.ok_or_else(|| Error::message("SHA-256 is not available"))?;
        let item = Item {
            cid: Cid::new_v1(RAW, hash),
            tsize: data.len() as u64,
        };

        self.keep(vec![Block {
            cid: item.cid,
            data,
            is_spare: false,
        }])?;
        Ok(item)
    }

    /// Sets or removes entries of a directory, each name at most once.
    pub async fn set_entries(
        &self,
        directory: Item,
        changes: Vec<EntryChange>,
    ) -> Result<Item, Error> {
        if changes.is_empty() {
            return Ok(directory);
        }

        let cid = directory.cid;
        if crate::inline_block(&cid).is_some() {
            // The changed block may be too large for an identity CID.
            let hashed = self.directory(self.entries(cid).await?, None)?;
            return self.rewrite(hashed.cid, changes).await;
        }

        let is_sharded = read(&self.source, cid).await?.kind == Kind::Hamt;
        let is_rebuilt = !is_sharded
            || changes.len() > MAX_SINGLE_CHANGES
                && !self.has_more_entries(cid, MAX_REBUILT_ENTRIES).await?;
        if is_rebuilt {
            self.rewrite(cid, changes).await
        } else {
            self.set_one_by_one(directory, changes).await
        }
    }

    async fn set_one_by_one(
        &self,
        mut item: Item,
        changes: Vec<EntryChange>,
    ) -> Result<Item, Error> {
        let earlier: HashSet<Cid> = self.overlay.new.lock().blocks.keys().copied().collect();
        for (n_done, change) in (1..).zip(changes) {
            item = self.rewrite(item.cid, vec![change]).await?;
            if n_done % MAX_SINGLE_CHANGES == 0 {
                self.retain(earlier.iter().copied().chain([item.cid]));
            }
        }
        Ok(item)
    }

    async fn rewrite(&self, cid: Cid, changes: Vec<EntryChange>) -> Result<Item, Error> {
        let budget = &mut MemoryBudget::default();
        let mut blocks = Vec::new();
        let source = &self.source;
        source.record_progress();

        let item = directory::set_entries(source, &self.sizes, cid, changes, budget, &mut blocks);
        let item = item.await?;
        self.keep(blocks)?;
        Ok(item)
    }

    /// Sets or removes what is at a path, and returns the new root. Creates the directories that are
    /// missing on the way.
    pub async fn set(
        &self,
        root: Item,
        path: &[Vec<u8>],
        item: Option<Item>,
    ) -> Result<Item, Error> {
        let mut parents = Vec::with_capacity(path.len());
        let mut parent = root;
        for (depth, name) in path.iter().enumerate() {
            parents.push((parent, name));
            if depth + 1 < path.len() {
                parent = match self.child(parent.cid, name).await? {
                    Some(child) => child,
                    None => self.directory(Entries::new(), Some(root.cid))?,
                };
            }
        }

        let mut item = item;
        for (parent, name) in parents.into_iter().rev() {
            item = Some(self.set_entries(parent, vec![(name.clone(), item)]).await?);
        }
        match item {
            Some(root) => Ok(root),
            None => self.directory(Entries::new(), Some(root.cid)),
        }
    }

    fn keep(&self, blocks: Vec<Block>) -> Result<(), Error> {
        let mut new = self.overlay.new.lock();
        for block in blocks {
            new.insert(block.cid, block.data);
        }

        if new.n_bytes > MAX_NEW_BYTES {
            return Err(Error::message(format!(
                "the changed directories exceed the limit of {} MiB",
                MAX_NEW_BYTES >> 20
            )));
        }
        Ok(())
    }

    /// Frees the new blocks that none of `roots` has.
    pub fn retain(&self, roots: impl IntoIterator<Item = Cid>) {
        let mut kept = BlockMap::default();
        for block in self.new_blocks(roots) {
            kept.insert(block.cid, block.data);
        }
        *self.overlay.new.lock() = kept;
    }

    /// Returns the new blocks of some trees, each after those that it links to.
    pub fn new_blocks(&self, roots: impl IntoIterator<Item = Cid>) -> Vec<Block> {
        let new = self.overlay.new.lock();
        let mut blocks = Vec::new();
        let mut seen = HashSet::new();
        let mut pending: Vec<(Cid, bool)> = roots.into_iter().map(|cid| (cid, false)).collect();

        while let Some((cid, is_expanded)) = pending.pop() {
            let Some(data) = new.blocks.get(&cid) else {
                continue;
            };

            if is_expanded {
                blocks.push(Block {
                    cid,
                    data: data.clone(),
                    is_spare: false,
                });
            } else if seen.insert(cid) {
                pending.push((cid, true));
                if cid.codec() == RAW {
                    continue;
                }

                // This module has encoded the block, so all its links can be read.
                let _ = pb::each_link(data, |link| {
                    if new.blocks.contains_key(&link.cid) {
                        pending.push((link.cid, false));
                    }
                    Ok(())
                });
            }
        }
        blocks
    }
}
