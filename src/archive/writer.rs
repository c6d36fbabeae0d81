//! Collects blocks in new packs, and writes those in the background.

use std::cell::{Cell, RefCell};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use object_store::PutPayload;
use tokio::sync::mpsc;

use crate::block::Block;
use crate::catalog::{Catalog, LOST, Pack};
use crate::load::{Car, read_car, read_index};
use crate::pack::{self, Index};
use crate::storage::{Archive, CAR, DAMAGE_MARK, INDEX};
use crate::{Error, Result};

/// Size at which a pack is full. It is the unit of retries and of rewriting.
pub(crate) const PACK_BYTES: u32 = if cfg!(test) { 4 << 10 } else { 16 << 20 };

/// Number of blocks at which a pack is full, because each takes about 250 bytes of memory beside
/// its data.
const PACK_BLOCKS: usize = 32 << 10;

/// Number of packs that are written concurrently. One more can wait, and one is being filled.
const MAX_WRITING: usize = 3;

struct OpenPack {
    name: String,
    n: usize,
    index: Index,
    sections: Vec<Bytes>,
}

/// Adds blocks to an archive. The catalog has a block at once, but it is durable only when
/// [`write`] has returned.
pub(crate) struct Writer<'a> {
    archive: &'a Archive,
    catalog: &'a Catalog,
    open: RefCell<Option<OpenPack>>,
    full: mpsc::Sender<OpenPack>,
    n_bytes: Cell<u64>,
}

/// Runs `work`, and waits until the blocks that it has added are written. Also returns their size.
pub(crate) async fn write<T>(
    archive: &Archive,
    catalog: &Catalog,
    work: impl AsyncFnOnce(&Writer<'_>) -> Result<T>,
) -> Result<(T, u64)> {
    let (full, mut queue) = mpsc::channel(1);
    let filling = async {
        let writer = Writer {
            archive,
            catalog,
            open: RefCell::default(),
            full,
            n_bytes: Cell::default(),
        };
        let value = work(&writer).await?;
        if let Some(last) = writer.open.take() {
            writer
                .full
                .send(last)
                .await
                .map_err(|_| Error::Interrupted)?;
        }
        Ok::<_, Error>((value, writer.n_bytes.get()))
    };

    let packs = stream::poll_fn(|cx| queue.poll_recv(cx)).map(Ok);
    let writing = packs.try_for_each_concurrent(MAX_WRITING, |pack: OpenPack| async move {
        // In this order, a CAR file without an index is always damage, and never the trace of a
        // killed command.
        archive
            .put(INDEX, &pack.name, pack.index.encode(&pack.name))
            .await?;
        let car: PutPayload = pack.sections.into_iter().collect();
        archive.put(CAR, &pack.name, car).await
    });

    // The writes come first, so that their error is reported instead of the closed queue.
    let ((), filled) = futures::try_join!(writing, filling)?;
    Ok(filled)
}

impl Writer<'_> {
    /// Adds a block unless the archive has it.
    pub(crate) async fn add(&self, block: Block) -> Result<()> {
        self.put(block, false).await
    }

    async fn put(&self, block: Block, replaces: bool) -> Result<()> {
        let permit = self.full.reserve().await.map_err(|_| Error::Interrupted)?;
        if !replaces && self.catalog.readable(&block.cid)?.is_some() {
            return Ok(());
        }

        let mut open = self.open.take().unwrap_or_else(|| self.open_pack());
        self.catalog.replace(open.n, &open.index.push(&block))?;
        self.n_bytes
            .set(self.n_bytes.get() + block.section.len() as u64);
        open.sections.push(block.section);

        if open.index.n_bytes >= PACK_BYTES || open.index.records.len() >= PACK_BLOCKS {
            permit.send(open);
        } else {
            self.open.replace(Some(open));
        }
        Ok(())
    }

    /// Begins a new pack, and adds it to the catalog.
    fn open_pack(&self) -> OpenPack {
        let name = pack::new_name();
        let n = self.catalog.add_pack(Pack {
            name: name.clone(),
            n_bytes: Some(0),
            has_index: true,
            ..Pack::default()
        });

        OpenPack {
            name,
            n,
            index: Index::new(),
            sections: vec![pack::header()],
        }
    }

    /// Copies blocks of pack `n` to new packs: those whose chosen copy it has, and that have all of
    /// the `flags`. Returns `false` and copies nothing if one of them has no readable copy.
    pub(crate) async fn copy_from(&self, n: usize, flags: u8) -> Result<bool> {
        let pack = self.catalog.pack(n).clone();
        let index = read_index(self.archive, &pack.name).await?;
        let has_index = index.is_some();
        let Car {
            bytes: car,
            index,
            damage,
            ..
        } = read_car(self.archive, &pack, index).await?;

        // Without an index, nobody knows which blocks a damaged file has lost.
        let mut wanted = Vec::new();
        let mut has_loss = !has_index && damage.is_some() && damage != pack.damage;
        for record in index.records {
            let entry = self.catalog.get(&record.cid)?;
            match entry.filter(|entry| entry.flags & flags == flags) {
                Some(entry) if entry.pack == n && !record.is_lost => wanted.push(record),
                Some(entry) => has_loss |= entry.pack == n || entry.has(LOST),
                None => {}
            }
        }

        if has_loss {
            self.archive
                .put(DAMAGE_MARK, &pack.name, Vec::new())
                .await?;
            return Ok(false);
        }

        for record in wanted {
            // A slice would keep the whole file in memory.
            let section =
                Bytes::copy_from_slice(&car[record.offset as usize..][..record.len as usize]);
            let block = Block {
                cid: record.cid,
                section,
                links: record.links.to_vec().into(),
            };
            self.put(block, true).await?;
        }
        Ok(true)
    }
}

/// Deletes the files of a pack. The index outlives the CAR file, as in [`write`].
pub(crate) async fn delete_pack(archive: &Archive, pack: &Pack) -> Result<()> {
    archive.delete(CAR, &pack.name).await?;
    archive.delete(INDEX, &pack.name).await?;
    if pack.is_marked {
        archive.delete(DAMAGE_MARK, &pack.name).await?;
    }
    Ok(())
}
