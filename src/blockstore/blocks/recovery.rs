//! Keeps the index in step with the files. One mechanism serves a crash, a lost index, and a disk
//! that leaves or returns: the packs are listed, and whatever the index does not cover is scanned.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::time::{Duration, Instant};

use cluster_types::go::size;
use tracing::{error, info, warn};

use super::index::{Entry, LEGACY_PACK, Location, NO_PACK, Pack, Summary};
use super::writer::Writer;
use super::{Blocks, Coverage, conversion, is_intact};
use crate::lsm::run_path;
use crate::record::{Header, Scanner};
use crate::{Error, Stat, files};

/// Number of bytes of a pack that are read and indexed at a time.
const STEP_BYTES: u64 = 4 << 20;
/// Interval of the log lines about a long scan.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Compares a newly opened index with the packs.
pub(super) fn start(store: &Blocks, summary: Option<Summary>, is_new: bool) -> io::Result<()> {
    let mut writer = store.writer.lock();
    writer.is_legacy_indexed = summary.is_some_and(|summary| summary.is_legacy_indexed);
    update_packs(store, &mut writer)?;

    let has_packs = store
        .index
        .packs()
        .by_id
        .keys()
        .any(|id| *id != LEGACY_PACK);
    match summary {
        Some(summary) if summary.needs_pin_check => store.health.request_pin_check(),
        Some(_) => {}
        None if has_packs => {
            warn!(
                target: "node",
                "there is no usable block index, so it is built from the pack files"
            );
            store.health.start_rebuild();
        }
        // Without a manifest, a crash would look like the loss of the index. A full disk must not
        // prevent the start.
        None if is_new => drop(writer.checkpoint(store)),
        // The packs may have been lost together with the index.
        None => store.health.record_unknown_loss(),
    }
    Ok(())
}

/// Returns the disk and the length of each pack. Of two copies of a pack, the longer one counts.
fn list(store: &Blocks) -> io::Result<BTreeMap<u64, (usize, u64)>> {
    let mut found = BTreeMap::new();
    for (i, disk) in store.disks.iter().enumerate() {
        for (id, n_bytes) in disk.list()? {
            let is_misplaced = id == LEGACY_PACK && i != 0;
            let is_longest = found.get(&id).is_none_or(|(_, other)| *other < n_bytes);
            if is_longest && !is_misplaced {
                found.insert(id, (i, n_bytes));
            }
        }
    }
    Ok(found)
}

/// Brings the list of packs in line with the directories.
pub(super) fn update_packs(store: &Blocks, writer: &mut Writer) -> io::Result<()> {
    let found = list(store)?;
    let has_unindexed = found.iter().any(|(&id, &(_, n_bytes))| {
        id != LEGACY_PACK && store.index.pack(id).map_or(0, |pack| pack.indexed_bytes) < n_bytes
    });
    if has_unindexed {
        store.health.set_coverage(Coverage::Partial);
        store.health.wake();
    }

    let mut lost = Stat::default();
    let mut has_lost_records = false;
    store.index.edit_packs(|packs| {
        for (id, pack) in packs.extract_if(.., |id, _| !found.contains_key(id)) {
            lost = lost + pack.live;
            writer.seal(id);
        }

        for (&id, &(disk, file_bytes)) in &found {
            store.leases.observe(id);
            let pack = packs.entry(id).or_default();
            if file_bytes < pack.file_bytes.min(pack.indexed_bytes) {
                pack.is_damaged = true;
                has_lost_records = true;
            }

            pack.disk = disk;
            pack.file_bytes = file_bytes;
            if id == LEGACY_PACK {
                // Entries beyond the end of a truncated file count too, until they are found to be
                // lost.
                pack.indexed_bytes = u64::MAX;
            }
        }
    });

    if lost.n_objects > 0 {
        error!(
            target: "node",
            "the pack files of {} blocks ({}) are missing; check that all disks are mounted and \
             listed in ipfs_connector.blockstore.directories",
            lost.n_objects,
            size::bytes(lost.n_bytes)
        );
    }
    if lost.n_objects > 0 || has_lost_records {
        store.health.record_loss(0);
    }
    writer.count_bytes(0);
    Ok(())
}

/// Rebuilds or completes the index if necessary, saves it, and merges its runs. `probes` says
/// whether to look for files that have disappeared or appeared.
pub(crate) fn maintain(store: &Blocks, probes: bool) -> Result<(), Error> {
    let failed = |cause: io::Error| Error::message(format!("listing the block files: {cause}"));
    if probes && !store.index.has_its_files() {
        store.index_failed(&ErrorKind::NotFound.into());
    }

    if store.health.coverage() == Coverage::Damaged {
        let _reclaiming = store.reclaiming.lock();
        let mut writer = store.writer.lock();
        *writer = Writer::default();
        store.index.clear();
        update_packs(store, &mut writer).map_err(failed)?;
        info!(target: "node", "rebuilding the block index from the pack files");
        store.health.start_rebuild();
    }

    // The write lock is taken only if something has changed, because listing many packs takes long.
    if probes {
        probe_faults(store);
        let found = list(store).map_err(failed)?;
        let place = |(id, pack): (&u64, &Pack)| (*id, (pack.disk, pack.file_bytes));
        let is_unchanged = store.index.packs().by_id.iter().map(place).eq(found);
        if !is_unchanged {
            update_packs(store, &mut store.writer.lock()).map_err(failed)?;
        }
    }

    if store.health.coverage() < Coverage::Complete {
        index_packs(store)?;
    }

    checkpoint(store)?;
    merge_runs(store)?;
    store.ballast.restore();
    Ok(())
}

/// Puts the directories and packs back into use whose faults have ended.
fn probe_faults(store: &Blocks) {
    for disk in &store.disks {
        disk.retry_writes();
    }

    let faulty: Vec<(u64, Pack)> = store
        .index
        .packs()
        .by_id
        .iter()
        .filter(|(_, pack)| pack.has_read_errors())
        .map(|(id, pack)| (*id, pack.clone()))
        .collect();

    for (id, pack) in faulty {
        if File::open(store.pack_path(id)).is_err() {
            continue;
        }

        // A bad sector takes long to fail, so the first one ends the probe, and is tried last in
        // the next.
        let n_readable = pack
            .unreadable
            .iter()
            .take_while(|at| store.read(**at).is_ok())
            .count();
        let readable = &pack.unreadable[..n_readable];
        store.index.edit_pack(id, |pack| {
            pack.open_fault = None;
            pack.unreadable.retain(|at| !readable.contains(at));
            let n_failed = pack.unreadable.len().min(1);
            pack.unreadable.rotate_left(n_failed);
        });

        if pack.unindexed.is_some_and(|at| store.read(at).is_ok()) {
            index_again(store, id);
        }
    }
}

/// Schedules a scan of a whole pack, as if it had just returned.
fn index_again(store: &Blocks, id: u64) {
    let _reclaiming = store.reclaiming.lock();
    let mut writer = store.writer.lock();
    store.health.set_coverage(Coverage::Partial);

    store.index.edit_packs(|packs| {
        if let Some(pack) = packs.get_mut(&id) {
            pack.indexed_bytes = 0;
            pack.live = Stat::default();
            pack.unindexed = None;
        }
    });
    writer.count_bytes(0);
}

/// Merges runs of the index if that is due. Only the maintenance thread calls this.
pub(super) fn merge_runs(store: &Blocks) -> Result<(), Error> {
    let coverage = store.health.coverage();
    let dir = &store.index.dir;
    let is_stopped = || store.health.is_stopping() || store.health.coverage() < coverage;

    let replaced = match store.index.rows.merge(&is_stopped) {
        Err(cause) if cause.kind() == ErrorKind::Interrupted => return Ok(()),
        // The directory refuses the new run, which says nothing about the old ones.
        Err(cause) if cause.kind() == ErrorKind::PermissionDenied || !files::is_damage(&cause) => {
            store
                .index
                .merge_fault
                .record("block index", dir, Some(&cause));
            return Err(Error::Write(format!(
                "merging the block index in {}: {cause}",
                dir.display()
            )));
        }
        merged => merged.map_err(|cause| store.index_failed(&cause))?,
    };
    store.index.merge_fault.record("block index", dir, None);

    if !replaced.is_empty() {
        store.writer.lock().count_bytes(0);
        checkpoint(store)?;
        for id in replaced {
            let _ = fs::remove_file(run_path(dir, id));
        }
    }
    Ok(())
}

/// Makes all changes of the index durable.
pub(crate) fn checkpoint(store: &Blocks) -> Result<(), Error> {
    store.writer.lock().checkpoint(store)
}

/// Indexes the parts of the packs that the index does not cover, oldest first.
fn index_packs(store: &Blocks) -> Result<(), Error> {
    let mut logged_at = Instant::now();
    let mut from = LEGACY_PACK + 1;
    let unindexed_bytes = |pack: &Pack| pack.file_bytes.saturating_sub(pack.indexed_bytes);

    while store.health.coverage() != Coverage::Damaged {
        store.check_running()?;

        let writer = store.writer.lock();
        let next = {
            let packs = store.index.packs();
            let mut all = packs.by_id.range(from..).chain(packs.by_id.range(..from));
            all.find(|(_, pack)| unindexed_bytes(pack) > 0)
                .map(|(id, pack)| (*id, pack.clone()))
        };

        let Some((id, pack)) = next else {
            let needs_legacy = store.legacy.read().is_some() && !writer.is_legacy_indexed;
            if !needs_legacy {
                store.health.set_coverage(Coverage::Complete);
                break;
            }
            store.health.set_coverage(Coverage::Packs);
            drop(writer);
            conversion::index_legacy(store)?;
            continue;
        };
        drop(writer);

        from = id;
        index_step(store, id, &pack)?;
        merge_runs(store)?;

        if logged_at.elapsed() >= LOG_EVERY {
            let n_left: u64 = store
                .index
                .packs()
                .by_id
                .values()
                .map(unindexed_bytes)
                .sum();
            info!(target: "node", "indexing the pack files: {} are left", size::bytes(n_left));
            logged_at = Instant::now();
        }
    }
    Ok(())
}

/// Makes a pack durable before more of it is indexed. After a crash of the program, its last
/// records may be only in the page cache, and a new write of their blocks would be acknowledged
/// without a sync.
///
/// If the sync fails, the records can still be read, but no later sync would save them. The pack
/// then counts as damaged, so its blocks are moved, and a new write of one is not skipped.
fn sync_tail(store: &Blocks, id: u64, pack: &Pack, file: &File) {
    let Err(cause) = files::sync(file) else {
        return;
    };

    // A file system that accepts no writes has none to sync.
    let accepts_no_writes = matches!(
        cause.kind(),
        ErrorKind::ReadOnlyFilesystem | ErrorKind::InvalidInput
    );
    if pack.is_damaged || accepts_no_writes {
        return;
    }

    error!(
        target: "node",
        "{} cannot be synced, so its blocks are moved: {cause}",
        store.pack_path(id).display()
    );
    store.index.edit_pack(id, |pack| pack.is_damaged = true);
}

/// A record that a scan has found.
struct Record {
    header: Header,
    /// The offset of the data.
    offset: u64,
    /// The CRC-32 of the data, or `None` if the data does not match its hash.
    checksum: Option<u32>,
}

/// The result of scanning a part of a pack.
struct Scan {
    records: Vec<Record>,
    /// The offset at which the next scan starts.
    end: u64,
    /// The first part that could not be read.
    unreadable: Option<Range<u64>>,
    /// Whether bytes were skipped because they are not a record.
    has_gaps: bool,
}

/// Verifies and indexes the next records of a pack.
fn index_step(store: &Blocks, id: u64, pack: &Pack) -> Result<(), Error> {
    let start = pack.indexed_bytes;
    let Scan {
        records,
        end,
        unreadable,
        has_gaps,
    } = scan_step(store, id, pack)?;

    let mut writer = store.writer.lock();
    // An incomplete record is usually a write that was never acknowledged, but it may be damage.
    if has_gaps || records.iter().any(|record| record.checksum.is_none()) {
        store.health.record_unknown_loss();
    }
    for record in &records {
        index_record(store, &mut writer, id, record, end)?;
    }

    let unindexed = unreadable.map(|at| Location {
        pack: id,
        offset: at.start,
        n_bytes: (at.end - at.start) as u32,
    });
    store.index.edit_pack(id, |pack| {
        pack.indexed_bytes = end;
        pack.unindexed = pack.unindexed.or(unindexed);
    });

    writer.count_bytes(end - start);
    writer.checkpoint_if_due(store);
    Ok(())
}

/// Reads and verifies the next records that the index does not cover. If the pack is too damaged to
/// be opened, all of its rest is skipped.
fn scan_step(store: &Blocks, id: u64, pack: &Pack) -> Result<Scan, Error> {
    let path = store.pack_path(id);
    let start = pack.indexed_bytes;
    let opened = File::open(&path)
        .inspect(|file| sync_tail(store, id, pack, file))
        .and_then(|file| Scanner::new(file, id, start, pack.file_bytes, STEP_BYTES as usize / 4));
    let mut scanner = match opened {
        Ok(scanner) => scanner,
        Err(cause) if files::is_damage(&cause) => {
            error!(target: "node", "{} cannot be indexed: {cause}", path.display());
            return Ok(Scan {
                records: Vec::new(),
                end: pack.file_bytes,
                unreadable: Some(start..start),
                has_gaps: true,
            });
        }
        Err(cause) => {
            return Err(Error::message(format!(
                "opening {}: {cause}",
                path.display()
            )));
        }
    };

    let mut records = Vec::new();
    while scanner.position() < start + STEP_BYTES
        && let Some((header, offset)) = scanner.next_header()
    {
        let data = scanner.read(offset, header.n_bytes as usize);
        let checksum = is_intact(&header.key, data).then(|| crc32fast::hash(data));
        records.push(Record {
            header,
            offset,
            checksum,
        });
    }
    scanner
        .finish()
        .map_err(|cause| Error::message(format!("reading {}: {cause}", path.display())))?;

    let has_advanced = scanner.position() > start;
    Ok(Scan {
        records,
        end: if has_advanced {
            scanner.position()
        } else {
            pack.file_bytes
        },
        unreadable: scanner.unreadable,
        has_gaps: scanner.has_gaps,
    })
}

/// Adds a record of the pack `id` to the index. A corrupt record is entered as a lost block, unless
/// the index knows another copy.
fn index_record(
    store: &Blocks,
    writer: &mut Writer,
    id: u64,
    record: &Record,
    scan_end: u64,
) -> Result<(), Error> {
    let Record {
        header,
        offset,
        checksum,
    } = record;
    let is_intact = checksum.is_some();
    store.leases.observe(header.stamp);
    let old = store.entry(&header.key)?;

    let location = Location {
        pack: if is_intact { id } else { NO_PACK },
        offset: *offset,
        n_bytes: header.n_bytes,
    };
    let new = Entry {
        location,
        created: old.map_or(header.stamp, |old| old.created.min(header.stamp)),
        // A lease may rely on a later write of the block, whose stamp only the lost index had.
        touched: store.leases.next_stamp(),
        leaf_flags: header.flags,
        checksum: *checksum,
    };

    // An entry from before the pack's disk was offline is not counted among the live blocks.
    let is_leftover =
        old.is_some_and(|old| old.location.pack == id && old.location.offset >= *offset);
    let counted = if is_leftover { None } else { old };

    store
        .index
        .edit_pack(id, |pack| pack.indexed_bytes = location.end().min(scan_end));
    if is_intact || counted.is_none() {
        writer.set(store, &header.key, counted, Some(new));
    }
    Ok(())
}
