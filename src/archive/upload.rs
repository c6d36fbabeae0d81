//! Reads the blocks of a pin from the archive, and turns them into the CAR file of an upload.

use std::cell::RefCell;
use std::collections::BTreeSet;

use bytes::Bytes;
use cluster_compat::types::Cid;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use crate::block::{Block, car_header};
use crate::catalog::{Catalog, Entry, LOST};
use crate::lock::Context;
use crate::storage::{CAR, Found};
use crate::walk::{Walk, describe_lost};
use crate::{Error, Result};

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
                let mut n_bytes = 0;
                while has_more && n_bytes < BATCH_BYTES && batch.len() < BATCH_BLOCKS {
                    match walk.next().await? {
                        None => has_more = false,
                        Some((cid, None)) => {
                            _ = gap.get_or_insert_with(|| format!("the archive lacks block {cid}"))
                        }
                        // Every daemon has a block that is part of its CID.
                        Some((cid, Some(entry)))
                            if ipld::inline_block(&cid).is_some() && entry.links.is_empty() => {}
                        Some((cid, Some(entry))) => {
                            n_bytes += u64::from(entry.len);
                            batch.push((cid, entry));
                        }
                    }
                }
                let mut out = Vec::with_capacity(n_bytes as usize);
                for ((cid, entry), section) in batch.iter().zip(self.read(&batch).await?) {
                    match section {
                        Some(section) => out.extend_from_slice(&section),
                        None => {
                            _ = gap.get_or_insert_with(|| describe_lost(self.catalog, cid, entry))
                        }
                    }
                }
                self.context.progress.advance(0, out.len() as u64);
                for chunk in header
                    .take_if(|_| !out.is_empty())
                    .into_iter()
                    .chain([Bytes::from(out)])
                {
                    // If the request has ended, its error says why.
                    if !chunk.is_empty() && to.send(chunk).await.is_err() {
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
        let read_together = async |group: &[usize]| {
            let entries = || group.iter().map(|n| &batch[*n].1);
            let start = entries()
                .map(|entry| entry.offset)
                .min()
                .unwrap_or_default();
            let end = entries()
                .map(|entry| entry.offset + entry.len)
                .max()
                .unwrap_or_default();
            let name = self.catalog.pack(batch[group[0]].1.pack).name.clone();
            let archive = self.context.archive;
            let range = u64::from(start)..end.into();
            let mut sections = Vec::new();
            let (bytes, mut n_single_reads) =
                match archive.get_range(CAR, &name, range.clone()).await? {
                    Found::Unreadable(_) if group.len() > MAX_SINGLE_READS => {
                        (archive.salvage(CAR, &name, range).await?, MAX_SINGLE_READS)
                    }
                    Found::Unreadable(_) if group.len() > 1 => (Bytes::new(), MAX_SINGLE_READS),
                    found => (found.present().unwrap_or_default(), 0),
                };
            for &n in group {
                let (cid, entry) = &batch[n];
                let verify = async |section: Bytes| {
                    Block::verify_in_background(section)
                        .await
                        .ok()
                        .filter(|block| block.is(cid))
                };
                let section = bytes.get(
                    (entry.offset - start) as usize..(entry.offset - start + entry.len) as usize,
                );
                let mut block = verify(Bytes::copy_from_slice(section.unwrap_or_default())).await;
                if block.is_none() {
                    self.damaged.borrow_mut().insert(name.clone());
                }
                if block.is_none() && n_single_reads > 0 {
                    n_single_reads -= 1;
                    let own = u64::from(entry.offset)..u64::from(entry.offset + entry.len);
                    block = verify(
                        archive
                            .get_range(CAR, &name, own)
                            .await?
                            .present()
                            .unwrap_or_default(),
                    )
                    .await;
                }
                sections.extend(block.map(|block| (n, block.section)));
            }
            Ok::<_, Error>(sections)
        };
        let mut sections = vec![None; batch.len()];
        let mut groups = stream::iter(order.chunk_by(are_close))
            .map(&read_together)
            .buffer_unordered(MAX_READING);
        while let Some(group) = groups.try_next().await? {
            for (n, section) in group {
                sections[n] = Some(section);
            }
        }
        Ok(sections)
    }
}
