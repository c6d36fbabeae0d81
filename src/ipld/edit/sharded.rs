//! Changes one entry of a sharded (HAMT) directory without reading all of its entries.
//!
//! A directory is sharded if its names and CIDs have more bytes than a threshold, and a HAMT does
//! not record that size. A change therefore needs a lower bound for it. The bound comes from a scan
//! that stops soon after the threshold, and is cached for the next changes.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use cluster_types::{Block, Cid, DirectoryLimits};
use parking_lot::Mutex;

use super::directory::{CidFormat, Item, MemoryBudget, push_directory};
use crate::hamt::{self, Update};
use crate::pb::{self, PbLink};
use crate::read::walk::Fingerprint;
use crate::read::{Error, Source};
use crate::unixfs::UnixFs;

/// How far beyond the threshold a scan counts, so that many entries can be removed before the next
/// scan.
const SCAN_MARGIN_BYTES: u64 = 64 << 10;
/// Minimum size of the entries below a shard. It has at least two, each with a name of 1 byte and a
/// CID of 4 bytes.
const MIN_SHARD_BYTES: u64 = 10;
/// Maximum number of shards that a scan reads. Only a malformed directory needs more to reach the
/// threshold.
const MAX_SCANNED_SHARDS: usize = 1 << 16;
/// Number of directories whose size is cached.
const MAX_CACHED: usize = 256;

/// Lower bounds for the sizes of recently changed sharded directories, by root CID. Clones share
/// the cache.
#[derive(Clone, Default)]
pub struct SizeCache {
    /// The most recent entry is last. The lock is never held across an await.
    sizes: Arc<Mutex<VecDeque<(Cid, u64)>>>,
}

impl SizeCache {
    fn take(&self, cid: &Cid) -> Option<u64> {
        let mut sizes = self.sizes.lock();
        let at = sizes.iter().position(|(other, _)| other == cid)?;
        sizes.remove(at).map(|(_, size)| size)
    }

    fn insert(&self, cid: Cid, size: u64) {
        let mut sizes = self.sizes.lock();
        if sizes.len() == MAX_CACHED {
            sizes.pop_front();
        }
        sizes.push_back((cid, size));
    }
}

/// A sharded directory that is about to change.
pub(super) struct Sharded<'a> {
    pub(super) source: &'a Source,
    pub(super) sizes: &'a SizeCache,
    pub(super) cid: Cid,
    pub(super) root: UnixFs,
}

impl Sharded<'_> {
    /// Sets or removes an entry, appends the new blocks to `out`, and returns the new root. Returns
    /// `None` and changes nothing if the directory becomes too small to be sharded.
    pub(super) async fn set(
        self,
        name: &[u8],
        item: Option<Item>,
        budget: &mut MemoryBudget,
        out: &mut Vec<Block>,
    ) -> Result<Option<Item>, Error> {
        let threshold = DirectoryLimits::default().hamt_threshold;
        let entry_size =
            |cid: Option<Cid>| cid.map_or(0, |cid| (name.len() + cid.encoded_len()) as u64);

        let cached = self
            .sizes
            .take(&self.cid)
            .filter(|size| *size > threshold + SCAN_MARGIN_BYTES / 4);
        let size = match cached {
            Some(size) => size,
            None => self.scan(threshold + SCAN_MARGIN_BYTES).await?,
        };
        let added = entry_size(item.map(|item| item.cid));
        if size + added <= threshold {
            return Ok(None);
        }

        let mut update = Update::new(name, self.root.fanout)?;
        let mut next = Some(self.cid);
        while let Some(cid) = next {
            let step = self.source.decode(cid, move |block| {
                let next = update.descend(&block)?;
                Ok((next, update, block.len()))
            });
            let n_bytes;
            (next, update, n_bytes) = step.await?;
            budget.spend(n_bytes)?;
            self.source.record_progress();
        }

        let size = (size + added).saturating_sub(entry_size(update.current()));
        if size <= threshold {
            return Ok(None);
        }

        let nodes = update.finish(
            item.map(|item| (item.cid, item.tsize)),
            CidFormat::of(&self.cid).builder()?,
        );
        let nodes = nodes.map_err(crate::Error::Hamt)?;
        let nodes = nodes
            .into_iter()
            .map(|node| (node.block, node.tsize))
            .collect();
        let root = push_directory(nodes, self.root.mode, self.root.mtime, out)?;

        self.sizes.insert(root.cid, size);
        Ok(Some(root))
    }

    /// Returns the size of the directory's names and CIDs, or a lower bound for it that is at least
    /// `enough`. The scan is breadth-first, because the upper shards have the most links. It
    /// returns 0 for a malformed directory, whose fault is then reported when all entries are read.
    async fn scan(&self, enough: u64) -> Result<u64, Error> {
        let width = hamt::prefix_len(self.root.fanout);
        let mut pending = VecDeque::from([self.cid]);
        let mut seen = HashSet::new();
        let mut size = MIN_SHARD_BYTES;

        while size < enough
            && let Some(cid) = pending.pop_front()
        {
            if seen.len() == MAX_SCANNED_SHARDS || !seen.insert(Fingerprint::of(&cid)) {
                return Ok(0);
            }

            self.source.record_progress();
            let read = self.source.decode(cid, move |block| {
                let mut n_bytes = 0;
                let mut shards = Vec::new();
                pb::read(&block, |link| {
                    match link.name.unwrap_or_default().len().saturating_sub(width) {
                        0 => shards.push(PbLink::decode(&link)?.cid),
                        name_len => n_bytes += (name_len + link.hash.len()) as u64,
                    }
                    Ok(())
                })?;
                Ok((n_bytes, shards))
            });

            let (n_bytes, shards) = read.await?;
            size = size - MIN_SHARD_BYTES + n_bytes + MIN_SHARD_BYTES * shards.len() as u64;
            pending.extend(shards);
        }

        Ok(size)
    }
}
