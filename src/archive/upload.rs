//! Reads the blocks of a pin from the archive, and turns them into the CAR file of an upload.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use cluster_types::Cid;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use crate::Result;
use crate::block::{Block, car_header};
use crate::catalog::{Catalog, Entry, LOST};
use crate::lock::Context;
use crate::storage::{CAR, Found};
use crate::walk::{Walk, describe_lost};

/// Limits of the blocks that are read together, before they are sent.
const BATCH_BYTES: u64 = 4 << 20;
const BATCH_BLOCKS: usize = 4096;

/// Blocks that are at most this far apart are read with one request.
const MAX_GAP_BYTES: u32 = 16 << 10;

/// Number of concurrent requests for one batch.
const MAX_READING: usize = 8;

/// Number of blocks that are read one by one if the storage cannot read them together.
const MAX_SINGLE_READS: usize = 32;

/// Reads content for a restore.
pub(crate) struct Reader<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) catalog: &'a Catalog,
    /// The names of the packs in which damage was found.
    pub(crate) damaged: RefCell<BTreeSet<String>>,
}

impl Reader<'_> {
    /// Sends a CAR file with the readable blocks of `walks`, or nothing if there are none. Children
    /// come before their parents, which is how the receiving peers find the root. Describes the
    /// first block that is left out.
    pub(crate) async fn send(
        &self,
        root: Cid,
        walks: Vec<Walk<'_>>,
        to: &mpsc::Sender<Bytes>,
    ) -> Result<Option<String>> {
        let mut header = Some(car_header(root));
        let mut gap = None;
        for mut walk in walks {
            let mut has_more = true;
            while has_more {
                let mut batch = Vec::new();
                has_more = fill_batch(&mut walk, &mut batch, &mut gap).await?;

                let n_bytes = batch.iter().map(|(_, entry)| entry.len as usize).sum();
                let mut out = Vec::with_capacity(n_bytes);
                for ((cid, entry), section) in batch.iter().zip(self.read(&batch).await?) {
                    if let Some(section) = section {
                        out.extend_from_slice(&section);
                    } else {
                        gap.get_or_insert_with(|| describe_lost(self.catalog, cid, entry));
                    }
                }
                self.context.progress.advance(0, out.len() as u64);
                if out.is_empty() {
                    continue;
                }

                for chunk in header.take().into_iter().chain([Bytes::from(out)]) {
                    // If the request has ended, its error says why.
                    if to.send(chunk).await.is_err() {
                        return Ok(gap);
                    }
                }
            }
        }
        Ok(gap)
    }

    /// Returns the section of each block, or `None` if it is damaged.
    async fn read(&self, batch: &[(Cid, Entry)]) -> Result<Vec<Option<Bytes>>> {
        let mut order: Vec<usize> = (0..batch.len())
            .filter(|n| !batch[*n].1.has(LOST))
            .collect();
        order.sort_unstable_by_key(|n| (batch[*n].1.pack, batch[*n].1.offset));
        let are_close = |a: &usize, b: &usize| {
            let a = &batch[*a].1;
            let b = &batch[*b].1;
            a.pack == b.pack && b.offset <= a.offset + a.len + MAX_GAP_BYTES
        };

        let read_group = async |group: &[usize]| self.read_group(batch, group).await;
        let mut sections = vec![None; batch.len()];
        let mut groups = stream::iter(order.chunk_by(are_close))
            .map(&read_group)
            .buffer_unordered(MAX_READING);
        while let Some(group) = groups.try_next().await? {
            for (n, section) in group {
                sections[n] = Some(section);
            }
        }
        Ok(sections)
    }

    /// Reads neighbouring blocks of one pack with one request. `group` has their positions in
    /// `batch`. Returns the position and the section of each block that is intact.
    async fn read_group(
        &self,
        batch: &[(Cid, Entry)],
        group: &[usize],
    ) -> Result<Vec<(usize, Bytes)>> {
        let archive = self.context.archive;
        let name = self.catalog.pack(batch[group[0]].1.pack).name.clone();
        let entries = || group.iter().map(|n| &batch[*n].1);
        let start = entries()
            .map(|entry| entry.offset)
            .min()
            .unwrap_or_default();
        let end = entries()
            .map(|entry| entry.offset + entry.len)
            .max()
            .unwrap_or_default();

        let range = u64::from(start)..u64::from(end);
        let (bytes, mut n_single_reads) = match archive.get_range(CAR, &name, range.clone()).await?
        {
            Found::Unreadable(_) if group.len() > MAX_SINGLE_READS => {
                (archive.salvage(CAR, &name, range).await?, MAX_SINGLE_READS)
            }
            Found::Unreadable(_) if group.len() > 1 => (Bytes::new(), MAX_SINGLE_READS),
            found => (found.present().unwrap_or_default(), 0),
        };

        let mut sections = Vec::new();
        for &n in group {
            let (cid, entry) = &batch[n];
            let at = (entry.offset - start) as usize;
            let section = bytes.get(at..at + entry.len as usize).unwrap_or_default();
            let mut block = verify_as(cid, Bytes::copy_from_slice(section)).await;
            if block.is_none() {
                self.damaged.borrow_mut().insert(name.clone());
            }

            if block.is_none() && n_single_reads > 0 {
                n_single_reads -= 1;
                let own = u64::from(entry.offset)..u64::from(entry.offset + entry.len);
                let found = archive.get_range(CAR, &name, own).await?;
                block = verify_as(cid, found.present().unwrap_or_default()).await;
            }

            if let Some(block) = block {
                sections.push((n, block.section));
            }
        }
        Ok(sections)
    }
}

/// Moves the next blocks of a walk to `batch`, and returns whether the walk may have more. `gap`
/// receives the first block that the archive lacks.
async fn fill_batch(
    walk: &mut Walk<'_>,
    batch: &mut Vec<(Cid, Entry)>,
    gap: &mut Option<String>,
) -> Result<bool> {
    let mut n_bytes = 0;
    while n_bytes < BATCH_BYTES && batch.len() < BATCH_BLOCKS {
        let Some((cid, entry)) = walk.next().await? else {
            return Ok(false);
        };
        let Some(entry) = entry else {
            gap.get_or_insert_with(|| format!("the archive lacks block {cid}"));
            continue;
        };

        // Every daemon has a block that is part of its CID.
        if ipld::inline_block(&cid).is_some() && entry.links.is_empty() {
            continue;
        }

        n_bytes += u64::from(entry.len);
        batch.push((cid, entry));
    }
    Ok(true)
}

/// Returns the block in a section if it is intact and is the block of `cid`.
async fn verify_as(cid: &Cid, section: Bytes) -> Option<Block> {
    let block = Block::verify_in_background(section).await.ok()?;
    block.is(cid).then_some(block)
}
