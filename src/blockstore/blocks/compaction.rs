//! Removes blocks, and returns their space to the file system.
//!
//! A pack without live blocks is deleted. A large dead block becomes a hole at once, which copies
//! nothing. A pack that still wastes much space is compacted: its live blocks are appended to
//! another pack, last first. If the disk is nearly full, the old pack is cut short after every
//! step, so a compaction needs only a few MB of free space.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::ErrorKind;

use super::disk::open_for_writing;
use super::index::{Entry, LEGACY_PACK, Location, Pack};
use super::recovery::checkpoint;
use super::writer::{Job, NewBlock};
use super::{Blocks, Coverage, is_intact, leaf_flags};
use crate::record::Scanner;
use crate::{Error, files};

/// Size of the smallest dead block for which a hole is punched. Smaller ones cover too few whole
/// pages.
const MIN_HOLE_BYTES: u32 = 16 << 10;
/// Number of dead blocks that wait for a checkpoint before their holes are punched.
const MAX_PENDING_HOLES: usize = 65_536;
/// Number of bytes that are moved with one sync.
pub(super) const STEP_BYTES: u64 = if cfg!(test) { 32 << 10 } else { 4 << 20 };
/// Free disk space below which a pack is cut short while it is compacted.
const LOW_SPACE_BYTES: u64 = 4 << 30;
/// An upper bound on the header of a typical record, and on the parts of two pages that a hole
/// leaves.
const HEADER_BYTES: u64 = 64;
const HOLE_EDGE_BYTES: u64 = 8 << 10;

/// A live block and its place.
pub(super) type Live = (Vec<u8>, Location);

/// Removes blocks from the index, and releases their space in batches.
pub(crate) struct Remover<'a> {
    store: &'a Blocks,
    holes: Vec<Location>,
    generation: u64,
}

impl<'a> Remover<'a> {
    pub(crate) fn new(store: &'a Blocks) -> Result<Self, Error> {
        store.wait_for(Coverage::Complete)?;
        Ok(Self {
            store,
            holes: Vec::new(),
            generation: store.health.generation(),
        })
    }

    /// Removes the entries of `keys` for which `is_garbage` is true under the write lock, and
    /// returns the keys and sizes of those that were present. `is_garbage` is also told whether an
    /// operation has marked the block as live.
    pub(crate) fn remove(
        &mut self,
        keys: Vec<Vec<u8>>,
        is_garbage: impl Fn(&Entry, bool) -> bool,
    ) -> Result<Vec<(Vec<u8>, u64)>, Error> {
        let store = self.store;
        let mut removed = Vec::new();
        {
            let _reclaiming = store.lock_reclaiming(self.generation)?;
            let mut writer = store.writer.lock();
            // No block can be marked until the removals are visible.
            let marks = store.leases.sweeping();
            for key in keys {
                let Some(old) = store.entry(&key)? else {
                    continue;
                };
                if !is_garbage(&old, marks.is_marked(&key)) {
                    continue;
                }

                writer.set(store, &key, Some(old), None);
                if store.is_present(&old) {
                    if old.location.n_bytes >= MIN_HOLE_BYTES {
                        self.holes.push(old.location);
                    }
                    removed.push((key, old.n_bytes()));
                }
            }
            drop(marks);
            writer.checkpoint_if_due(store);
        }

        if self.holes.len() >= MAX_PENDING_HOLES {
            self.finish()?;
        }
        Ok(removed)
    }

    /// Makes the removals durable, and releases the space that needs no copying.
    pub(crate) fn finish(&mut self) -> Result<(), Error> {
        let store = self.store;
        let _reclaiming = store.lock_reclaiming(self.generation)?;

        // Deleting a pack invalidates its entries, so it need not wait for the checkpoint, which
        // may need the space.
        let empty: Vec<u64> = store
            .index
            .packs()
            .by_id
            .iter()
            .filter(|(id, pack)| is_empty(**id, pack))
            .map(|(id, _)| *id)
            .collect();

        let saved = checkpoint(store);
        for id in empty {
            delete_if_empty(store, id)?;
        }
        if saved.is_err() {
            checkpoint(store)?;
        }

        self.punch_holes();
        Ok(())
    }

    /// Releases the space of the large dead blocks. Their removal must be durable.
    fn punch_holes(&mut self) {
        assert!(
            self.store.reclaiming.is_locked(),
            "no scan may revive a block while its hole is punched"
        );

        let mut by_pack = BTreeMap::<u64, Vec<Location>>::new();
        for hole in self.holes.drain(..) {
            by_pack.entry(hole.pack).or_default().push(hole);
        }

        for (id, holes) in by_pack {
            let Ok(file) = open_for_writing(&self.store.pack_path(id)) else {
                continue;
            };
            for hole in holes {
                // On a file system without holes, compaction returns the space.
                if files::punch_hole(&file, hole.offset, hole.n_bytes.into()).is_err() {
                    break;
                }
            }
        }
    }
}

fn is_empty(id: u64, pack: &Pack) -> bool {
    id != LEGACY_PACK && pack.live.n_objects == 0 && is_indexed(pack)
}

fn is_indexed(pack: &Pack) -> bool {
    pack.unindexed.is_none() && pack.indexed_bytes >= pack.file_bytes
}

/// Deletes a pack that has no live blocks.
pub(super) fn delete_if_empty(store: &Blocks, id: u64) -> Result<(), Error> {
    assert!(
        store.reclaiming.is_locked(),
        "data is destroyed only under its lock"
    );

    let mut writer = store.writer.lock();
    if store
        .index
        .pack(id)
        .is_none_or(|pack| pack.live.n_objects > 0)
    {
        return Ok(());
    }

    let path = store.pack_path(id);
    if let Err(cause) = fs::remove_file(&path) {
        // The pack is already reported, and must not keep the space of the others from being
        // released.
        if store
            .index
            .pack(id)
            .is_some_and(|pack| pack.has_read_errors())
        {
            return Ok(());
        }
        if cause.kind() != ErrorKind::NotFound {
            return Err(Error::Write(format!(
                "deleting {}: {cause}",
                path.display()
            )));
        }
    }

    writer.seal(id);
    writer.count_bytes(0);
    store.index.edit_packs(|packs| drop(packs.remove(&id)));
    Ok(())
}

/// Compacts the packs that are damaged, that are in a directory with the limit zero, or in which
/// dead blocks take more than one part in `waste_divisor`. Without a divisor, waste is ignored. A
/// pack that fails does not hold up the others.
pub(crate) fn compact(store: &Blocks, waste_divisor: Option<u64>) -> Result<(), Error> {
    let ids: Vec<u64> = store
        .index
        .packs()
        .by_id
        .range(LEGACY_PACK + 1..)
        .map(|(id, _)| *id)
        .collect();

    let mut result = Ok(());
    for id in ids {
        store.check_running()?;
        let Some(pack) = store.index.pack(id) else {
            continue;
        };

        let is_wanted = pack.is_damaged
            || store.disks[pack.disk].max_bytes == 0
            || waste_divisor.is_some_and(|divisor| is_wasteful(store, id, &pack, divisor));
        if is_wanted && is_indexed(&pack) && !pack.has_read_errors() {
            result = result.and(evacuate(store, id));
        }
    }
    result
}

fn is_wasteful(store: &Blocks, id: u64, pack: &Pack, divisor: u64) -> bool {
    use std::os::unix::fs::MetadataExt as _;

    let needed = pack.live.n_bytes + pack.live.n_objects * HEADER_BYTES;
    if pack.file_bytes.saturating_sub(needed) <= pack.file_bytes / divisor {
        return false;
    }

    // A pack that is mostly holes is compacted too, so that the number of files stays proportional
    // to the data.
    let allocated = store
        .pack_path(id)
        .metadata()
        .map_or(0, |file| (file.blocks() * 512).min(file.len()));
    needed < pack.file_bytes / 8
        || allocated.saturating_sub(needed + HOLE_EDGE_BYTES) > allocated / divisor
}

/// Moves the live blocks of a pack to other packs, and deletes it.
fn evacuate(store: &Blocks, id: u64) -> Result<(), Error> {
    store.wait_for(Coverage::Complete)?;
    let generation = store.health.generation();
    store.writer.lock().seal(id);

    let mut live = live_by_scan(store, id)?;
    // Damaged headers hide blocks from the scan, but the index knows them.
    if store
        .index
        .pack(id)
        .is_some_and(|pack| pack.live.n_objects != live.len() as u64)
    {
        live = live_by_index(store, id)?;
    }

    assert!(
        live.is_sorted_by_key(|(_, at)| at.offset),
        "a cut behind the last block spares all others"
    );

    while let Some(&(_, last)) = live.last() {
        store.check_running()?;
        let _reclaiming = store.lock_reclaiming(generation)?;
        let step_start = live.partition_point(|(_, at)| at.offset + STEP_BYTES < last.end());
        let step = live.split_off(step_start.min(live.len() - 1));

        let is_low = store
            .index
            .pack(id)
            .is_some_and(|pack| store.disks[pack.disk].free_bytes() < LOW_SPACE_BYTES);
        if is_low || cfg!(test) {
            truncate(store, id, last.end())?;
        }
        move_blocks(store, id, step)?;
    }

    let _reclaiming = store.lock_reclaiming(generation)?;
    finish_evacuation(store, id)
}

/// Deletes a pack whose live blocks have all been moved.
pub(super) fn finish_evacuation(store: &Blocks, id: u64) -> Result<(), Error> {
    checkpoint(store)?;
    delete_if_empty(store, id)
}

fn live_by_scan(store: &Blocks, id: u64) -> Result<Vec<Live>, Error> {
    let path = store.pack_path(id);
    let scanner = File::open(&path).and_then(|file| Scanner::new(file, id, 0, u64::MAX, 4096));
    let mut scanner =
        scanner.map_err(|cause| Error::message(format!("opening {}: {cause}", path.display())))?;

    let mut live = Vec::new();
    while let Some((header, offset)) = scanner.next_header() {
        let location = Location {
            pack: id,
            offset,
            n_bytes: header.n_bytes,
        };
        if store
            .entry(&header.key)?
            .is_some_and(|entry| entry.location == location)
        {
            live.push((header.key, location));
        }
    }
    Ok(live)
}

/// Lists the live blocks of a pack in the order of their offsets. It reads the whole index.
pub(super) fn live_by_index(store: &Blocks, id: u64) -> Result<Vec<Live>, Error> {
    let mut live = Vec::new();
    for row in store.entries() {
        let (key, entry) = row?;
        if entry.location.pack == id {
            live.push((key, entry.location));
        }
    }

    live.sort_by_key(|(_, location)| location.offset);
    Ok(live)
}

/// Verifies blocks of a pack and appends them to another. A corrupt block is dropped. Fails if one
/// stays behind.
pub(super) fn move_blocks(store: &Blocks, id: u64, blocks: Vec<Live>) -> Result<(), Error> {
    let mut job = Job {
        blocks: Vec::new(),
        home: store.index.pack(id).map(|pack| pack.disk),
        uses_reserve: false,
    };

    for (key, location) in blocks {
        let Some(entry) = store
            .entry(&key)?
            .filter(|entry| entry.location == location)
        else {
            continue;
        };

        match store.read(location) {
            Ok(data) if is_intact(&key, &data) => {
                let leaf_flags = if id == LEGACY_PACK {
                    leaf_flags(ipld::DAG_PB, &data)
                } else {
                    entry.leaf_flags
                };
                let checksum = crc32fast::hash(&data);
                job.blocks.push(NewBlock {
                    key,
                    data,
                    leaf_flags,
                    checksum,
                    moved_from: Some(location),
                });
            }
            read => {
                store.drop_damaged(&key, location, read.err())?;
                if store
                    .entry(&key)?
                    .is_some_and(|entry| entry.location == location)
                {
                    return Err(Error::message(format!(
                        "{} cannot be read",
                        store.pack_path(id).display()
                    )));
                }
            }
        }
    }

    let refusal = store.jobs.submit(job, &store.writer, |writer, jobs| {
        writer.commit(store, &jobs)
    })?;
    match refusal {
        Some(refusal) => Err(refusal.error),
        None => Ok(()),
    }
}

/// Cuts a pack short behind its last live block.
fn truncate(store: &Blocks, id: u64, end: u64) -> Result<(), Error> {
    assert!(
        store.reclaiming.is_locked(),
        "data is destroyed only under its lock"
    );
    assert!(id > LEGACY_PACK, "only packs are cut short");

    let path = store.pack_path(id);
    let mut writer = store.writer.lock();
    if store
        .index
        .pack(id)
        .is_none_or(|pack| pack.file_bytes <= end)
    {
        return Ok(());
    }

    let cut = open_for_writing(&path).and_then(|file| file.set_len(end));
    cut.map_err(|cause| Error::Write(format!("truncating {}: {cause}", path.display())))?;
    store.index.edit_pack(id, |pack| pack.file_bytes = end);
    writer.count_bytes(0);
    Ok(())
}
