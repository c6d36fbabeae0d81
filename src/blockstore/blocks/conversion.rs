//! Converts the LMDB file of an earlier release into packs, while the node serves its blocks.
//!
//! The file is treated as a pack: its blocks get index entries, and until then they are found
//! through its B-tree. They are then moved in key order, and a hole is punched over each converted
//! leaf page and its values. The holes record the progress and return the space.

use std::fs;
use std::ops::Range;

use store::Table;
use store::pages::{Leaf, RowExtent};
use tracing::{info, warn};

use super::compaction::{STEP_BYTES, finish_evacuation, live_by_index, move_blocks};
use super::disk::{legacy_dir, open_for_writing};
use super::index::{Entry, LEGACY_PACK, Location};
use super::recovery::{checkpoint, merge_runs};
use super::{Blocks, Coverage};
use crate::{Error, files};

/// The creation stamp of converted blocks, which is older than every pin.
const CREATED: u64 = 1;
/// Number of bytes that are converted between two checkpoints, and so the free space that a
/// conversion needs.
const CHECKPOINT_BYTES: u64 = 8 * STEP_BYTES;

fn entry_of(row: &RowExtent) -> Entry {
    let n_bytes = (row.value.end - row.value.start) as u32;
    let location = Location {
        pack: LEGACY_PACK,
        offset: row.value.start,
        n_bytes,
    };
    Entry {
        location,
        created: CREATED,
        touched: CREATED,
        leaf_flags: 0,
        checksum: None,
    }
}

/// Looks up a block in the LMDB file, without the index.
pub(super) fn find(store: &Blocks, key: &[u8]) -> Option<Entry> {
    let reader = store.legacy.read().clone()?;
    reader.find(Table::Blocks, key).as_ref().map(entry_of)
}

/// Adds the blocks of the LMDB file to the index. It reads no values.
pub(super) fn index_legacy(store: &Blocks) -> Result<(), Error> {
    let Some(reader) = store.legacy.read().clone() else {
        return Ok(());
    };

    reader.scan(Table::Blocks, |leaf| {
        store.check_running()?;
        let rows = match leaf {
            Leaf::Rows(_, rows) => rows,
            Leaf::Damaged => {
                store.health.record_unknown_loss();
                let path = store.pack_path(LEGACY_PACK);
                warn!(
                    target: "node",
                    "a page of {} is damaged, so its blocks are lost",
                    path.display()
                );
                return Ok(());
            }
            Leaf::Zeroed => return Ok(()),
        };

        let mut writer = store.writer.lock();
        for row in rows {
            let old = store.entry(&row.key)?;
            let new = match old.filter(|old| store.is_present(old)) {
                Some(old) => Entry {
                    created: CREATED,
                    ..old
                },
                None => Entry {
                    touched: store.leases.next_stamp(),
                    ..entry_of(&row)
                },
            };
            writer.set(store, &row.key, old, Some(new));
        }
        writer.checkpoint_if_due(store);
        drop(writer);

        merge_runs(store)
    })?;

    store.writer.lock().is_legacy_indexed = true;
    // Earlier releases did not notice lost blocks.
    store.health.request_pin_check();
    Ok(())
}

/// Moves the remaining blocks of the LMDB file into packs, and deletes the file.
pub(crate) fn convert(store: &Blocks) -> Result<(), Error> {
    let Some(reader) = store.legacy.read().clone() else {
        return Ok(());
    };

    store.wait_for(Coverage::Complete)?;
    let generation = store.health.generation();

    let mut rows = Vec::new();
    let mut pages = Vec::new();
    let mut n_bytes = 0;
    reader.scan(Table::Blocks, |leaf| {
        let Leaf::Rows(page, leaf_rows) = leaf else {
            return Ok::<_, Error>(());
        };

        // The values of one leaf page can exceed the free space, so they are released before their
        // page.
        for row in leaf_rows {
            n_bytes += row.value.end - row.value.start + row.key.len() as u64;
            rows.push(row);
            if n_bytes >= CHECKPOINT_BYTES {
                convert_step(
                    store,
                    generation,
                    std::mem::take(&mut rows),
                    std::mem::take(&mut pages),
                )?;
                n_bytes = 0;
            }
        }
        pages.push(page);
        Ok(())
    })?;

    convert_step(store, generation, rows, pages)?;

    // These are the blocks of leaf pages that were damaged after they had been indexed.
    if store
        .index
        .pack(LEGACY_PACK)
        .is_some_and(|pack| pack.live.n_objects > 0)
    {
        for blocks in live_by_index(store, LEGACY_PACK)?.chunks(16) {
            move_blocks(store, LEGACY_PACK, blocks.to_vec())?;
        }
    }

    let _reclaiming = store.lock_reclaiming(generation)?;
    finish_evacuation(store, LEGACY_PACK)?;
    if store.index.pack(LEGACY_PACK).is_none() {
        *store.legacy.write() = None;
        let _ = fs::remove_dir(legacy_dir(&store.disks[0].dir));
        info!(target: "node", "all blocks have been converted to pack files");
    }
    Ok(())
}

/// Moves the blocks of `rows`, and then releases their pages and the leaf `pages`, all of whose
/// rows have been moved.
fn convert_step(
    store: &Blocks,
    generation: u64,
    rows: Vec<RowExtent>,
    pages: Vec<Range<u64>>,
) -> Result<(), Error> {
    store.check_running()?;
    let _reclaiming = store.lock_reclaiming(generation)?;

    let mut step = Vec::new();
    let mut n_bytes = 0;
    for row in &rows {
        n_bytes += row.value.end - row.value.start;
        step.push((row.key.clone(), entry_of(row).location));
        if n_bytes >= STEP_BYTES {
            move_blocks(store, LEGACY_PACK, std::mem::take(&mut step))?;
            n_bytes = 0;
        }
    }
    move_blocks(store, LEGACY_PACK, step)?;
    checkpoint(store)?;

    let Ok(file) = open_for_writing(&store.pack_path(LEGACY_PACK)) else {
        return Ok(());
    };

    // The extent of a damaged row may cover the pages of other rows, so only verified rows are
    // released. Without holes, the space returns when the file is deleted.
    let mut holes = pages;
    for row in rows.into_iter().filter(|row| !row.own_pages.is_empty()) {
        let n_bytes = row.value.end - row.value.start;
        let entry = store.entry(&row.key)?;
        if entry.is_some_and(|entry| store.is_present(&entry) && entry.n_bytes() == n_bytes) {
            holes.push(row.own_pages);
        }
    }

    for hole in holes {
        if files::punch_hole(&file, hole.start, hole.end - hole.start).is_err() {
            break;
        }
    }
    Ok(())
}
