//! The state behind the block store's write lock: it appends records to packs, updates the index
//! and checkpoints it.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use bytes::Bytes;
use cluster_types::go::size;

use super::Blocks;
use super::index::{Entry, LEGACY_PACK, Location, Pack, Summary};
use crate::record::Header;
use crate::{Error, files};

/// Size at which a pack is sealed.
const MAX_PACK_BYTES: u64 = if cfg!(test) { 256 << 10 } else { 1 << 30 };
/// Maximum number of records in a pack, which bounds the memory of a compaction.
const MAX_PACK_RECORDS: u64 = 1 << 18;
/// Number of appended bytes after which a checkpoint is due. It bounds the scan after a crash.
const MAX_UNSAVED_BYTES: u64 = 1 << 30;
/// Blocks up to this size are copied next to their headers, so that many share one system call.
const MAX_COPIED_BYTES: usize = 32 << 10;
/// Free disk space below which new blocks are refused.
pub(super) const DISK_RESERVE_BYTES: u64 = 64 << 20;
/// Free disk space that a compaction leaves for the index and the catalog.
const COMPACTION_RESERVE_BYTES: u64 = 1 << 20;

/// A block to store.
pub(super) struct NewBlock {
    pub(super) key: Vec<u8>,
    pub(super) data: Bytes,
    pub(super) leaf_flags: u8,
    pub(super) checksum: u32,
    /// The block's present location if it is being moved. The move is skipped if the block is no
    /// longer there.
    pub(super) moved_from: Option<Location>,
}

/// Blocks that are stored together or not at all.
pub(super) struct Job {
    pub(super) blocks: Vec<NewBlock>,
    /// The disk that the blocks are being moved from. Its limit does not apply to them.
    pub(super) home: Option<usize>,
    /// Whether the blocks may use the space that is reserved for lost DAG nodes.
    pub(super) uses_reserve: bool,
}

/// Why a job's blocks were not stored.
pub(crate) struct NoSpace {
    pub(crate) n_bytes: u64,
    pub(crate) error: Error,
}

type Stored = Result<Option<NoSpace>, Error>;

/// A block that must be written, and its present entry.
type Selected<'j> = (&'j NewBlock, Option<Entry>);

/// The jobs that fit on one disk, and those of their blocks that must be written.
#[derive(Default)]
struct Batch<'j> {
    /// The positions of the jobs in the commit.
    jobs: Vec<usize>,
    blocks: Vec<Selected<'j>>,
}

#[derive(Default)]
pub(super) struct Writer {
    /// The pack that each disk appends to. Packs from before the start of the program are never
    /// appended to.
    open_packs: BTreeMap<usize, OpenPack>,
    unsaved_bytes: u64,
    has_unsaved_changes: bool,
    is_checkpoint_due: bool,
    saved: Option<Summary>,
    pub(super) is_legacy_indexed: bool,
}

struct OpenPack {
    id: u64,
    file: File,
    n_bytes: u64,
    n_records: u64,
}

impl Writer {
    /// Stores the blocks of several jobs with one sync per disk, starting with the disk that has
    /// the most space.
    pub(super) fn commit(&mut self, store: &Blocks, jobs: &[Job]) -> Vec<Stored> {
        let stamp = store.leases.next_stamp();
        let mut results: Vec<Option<Stored>> = jobs.iter().map(|_| None).collect();
        let mut disks: Vec<(u64, usize)> = (0..store.disks.len())
            .map(|disk| (store.space_on(disk), disk))
            .collect();
        disks.sort_by_key(|(space, disk)| (std::cmp::Reverse(*space), *disk));

        let mut failure = None;
        for (space, disk) in disks {
            let batch = self.admit(store, disk, space, jobs, &mut results, stamp);
            match self.append(store, disk, &batch.blocks, stamp) {
                Ok(()) => {
                    for i in batch.jobs {
                        results[i] = Some(Ok(None));
                    }
                }
                Err(cause) if files::is_full(&cause) => {}
                Err(cause) => {
                    let disk = &store.disks[disk];
                    if !files::is_shortage(&cause) {
                        disk.record_failed_write(&cause);
                    }
                    let dir = disk.dir.display();
                    failure = Some(Error::Write(format!("writing blocks to {dir}: {cause}")));
                }
            }
        }
        self.checkpoint_if_due(store);

        // A job that still has no result has found no disk.
        let results = results.into_iter().zip(jobs);
        results
            .map(|(result, job)| match (result, &failure) {
                (Some(result), _) => result,
                (None, Some(failure)) => Err(failure.clone()),
                (None, None) => Ok(Some(no_space(store, job))),
            })
            .collect()
    }

    /// Chooses the jobs without a result that fit into the `space` of a disk. A job that fails, or
    /// that need not wait for a write, gets its result at once.
    fn admit<'j>(
        &mut self,
        store: &Blocks,
        disk: usize,
        space: u64,
        jobs: &'j [Job],
        results: &mut [Option<Stored>],
        stamp: u64,
    ) -> Batch<'j> {
        let mut batch = Batch::default();
        let mut keys = HashSet::new();
        let mut n_bytes = 0;

        for (i, (job, result)) in jobs.iter().zip(results).enumerate() {
            if result.is_some() {
                continue;
            }

            let space = space_for(store, disk, job, space);
            let new = match self.select(store, job, stamp, &keys) {
                Ok(new) => new,
                Err(cause) => {
                    *result = Some(Err(cause));
                    continue;
                }
            };
            if new.is_empty() && batch.blocks.is_empty() {
                *result = Some(Ok(None));
                continue;
            }

            let new_bytes = size_of_all(&new);
            let fits = space > 0 && n_bytes + new_bytes <= space;
            if new.is_empty() || fits {
                n_bytes += new_bytes;
                keys.extend(new.iter().map(|(block, _)| &block.key[..]));
                batch.blocks.extend(new);
                batch.jobs.push(i);
            }
        }
        batch
    }

    /// Returns the blocks of a job that must be written. Stamps the others, so that a collection
    /// treats them as just written.
    fn select<'j>(
        &mut self,
        store: &Blocks,
        job: &'j Job,
        stamp: u64,
        pending: &HashSet<&[u8]>,
    ) -> Result<Vec<Selected<'j>>, Error> {
        let mut new = Vec::new();
        let mut seen = HashSet::new();
        for block in &job.blocks {
            if pending.contains(&block.key[..]) || !seen.insert(&block.key) {
                continue;
            }

            let old = store.entry(&block.key)?;
            match (old, block.moved_from) {
                (_, Some(from)) if old.is_none_or(|old| old.location != from) => {}
                (Some(entry), None) if store.is_durable(&entry) => {
                    let stamped = Entry {
                        touched: stamp,
                        ..entry
                    };
                    self.set(store, &block.key, old, Some(stamped));
                }
                _ => new.push((block, old)),
            }
        }
        Ok(new)
    }

    /// Appends blocks to a disk's open pack, syncs it, and only then indexes them.
    fn append(
        &mut self,
        store: &Blocks,
        disk: usize,
        blocks: &[Selected<'_>],
        stamp: u64,
    ) -> io::Result<()> {
        if blocks.is_empty() {
            return Ok(());
        }

        // Nothing is appended to a file that someone else has deleted or cut.
        let open = self
            .open_packs
            .remove(&disk)
            .filter(|pack| pack.is_intact(store, disk));
        let mut pack = match open {
            Some(pack) => pack,
            None => OpenPack::create(store, disk)?,
        };
        assert!(pack.id > LEGACY_PACK, "only packs are appended to");

        // After a failed write or sync, the state of the file is unknown, so the pack is sealed.
        let start = pack.n_bytes;
        let (entries, end) = pack
            .write(blocks, stamp)
            .inspect_err(|_| drop(pack.file.set_len(start)))?;
        assert_eq!(entries.len(), blocks.len(), "each block has one entry");
        assert_eq!(
            entries.last().map(|last| last.location.end()),
            Some(end),
            "the synced part ends with the last block"
        );

        // After a crash, only the manifest can show that another disk had blocks and has lost them.
        self.is_checkpoint_due |= disk != 0 && store.used_on(disk) == 0;

        store.index.edit_pack(pack.id, |pack| {
            pack.file_bytes = end;
            pack.indexed_bytes = end;
        });
        for ((block, old), entry) in blocks.iter().zip(entries) {
            self.set(store, &block.key, *old, Some(entry));
        }
        self.count_bytes(end - start);

        pack.n_bytes = end;
        pack.n_records += blocks.len() as u64;
        if pack.n_bytes < MAX_PACK_BYTES && pack.n_records < MAX_PACK_RECORDS {
            self.open_packs.insert(disk, pack);
        }
        Ok(())
    }

    /// Ends the appends to a pack.
    pub(super) fn seal(&mut self, id: u64) {
        self.open_packs.retain(|_, pack| pack.id != id);
    }

    /// Replaces the entry of a block, which must be `old` now.
    pub(super) fn set(
        &mut self,
        store: &Blocks,
        key: &[u8],
        old: Option<Entry>,
        new: Option<Entry>,
    ) {
        assert!(
            store.writer.is_locked(),
            "the index changes only under the write lock"
        );
        self.is_checkpoint_due |= store.index.set(key, old, new);
        self.has_unsaved_changes = true;
    }

    /// Records that the index covers more bytes of the packs, or that the manifest is outdated.
    pub(super) fn count_bytes(&mut self, n_bytes: u64) {
        self.unsaved_bytes += n_bytes;
        self.is_checkpoint_due |= self.unsaved_bytes >= MAX_UNSAVED_BYTES;
        self.has_unsaved_changes = true;
    }

    /// Checkpoints if many changes are unsaved. A failure loses nothing, because the packs have the
    /// blocks.
    pub(super) fn checkpoint_if_due(&mut self, store: &Blocks) {
        if std::mem::take(&mut self.is_checkpoint_due) {
            if let Err(cause) = self.checkpoint(store) {
                tracing::warn!(target: "node", "{cause}");
            }
            store.health.wake();
        }
    }

    /// Makes all changes of the index durable.
    pub(super) fn checkpoint(&mut self, store: &Blocks) -> Result<(), Error> {
        let needs_pin_check = store.health.needs_pin_check();
        let summary = Summary {
            stamp: 0,
            needs_pin_check,
            is_legacy_indexed: self.is_legacy_indexed,
            doubt: store.health.doubt(),
        };
        let fault = &store.index.checkpoint_fault;
        let is_saved =
            !self.has_unsaved_changes && self.saved == Some(summary) && fault.get().is_none();
        if is_saved {
            return Ok(());
        }

        let saved = store.ballast.spend(|| {
            store.index.checkpoint(Summary {
                stamp: store.leases.stamp(),
                ..summary
            })
        });
        fault.record("block index", &store.index.dir, saved.as_ref().err());
        saved.map_err(|cause| {
            let dir = store.index.dir.display();
            Error::Write(format!("saving the block index in {dir}: {cause}"))
        })?;

        self.unsaved_bytes = 0;
        self.has_unsaved_changes = false;
        self.saved = Some(summary);
        Ok(())
    }
}

impl OpenPack {
    fn create(store: &Blocks, disk: usize) -> io::Result<Self> {
        store.disks[disk].check_owner().map_err(io::Error::other)?;

        // Stamps only grow, so the ID of a deleted pack is not used again.
        let id = store.leases.next_stamp();
        let path = store.disks[disk].pack_path(id);
        let file = files::create(&path)?;
        let pack = Pack {
            disk,
            ..Pack::default()
        };
        store.index.edit_packs(|packs| drop(packs.insert(id, pack)));
        files::sync_parent(&path)?;

        Ok(Self {
            id,
            file,
            n_bytes: 0,
            n_records: 0,
        })
    }

    /// Appends the records of blocks, and syncs the file. Returns their entries and the new length
    /// of the file.
    fn write(&self, blocks: &[Selected<'_>], stamp: u64) -> io::Result<(Vec<Entry>, u64)> {
        let mut entries = Vec::with_capacity(blocks.len());
        let mut buffer = Vec::new();
        let mut buffer_at = self.n_bytes;

        for (block, old) in blocks {
            assert!(
                block
                    .moved_from
                    .is_none_or(|from| old.is_some_and(|old| old.location == from)),
                "only live blocks move"
            );
            let created = old.map_or(stamp, |old| old.created);
            let touched = match old {
                Some(old) if block.moved_from.is_some() => old.touched,
                _ => stamp,
            };

            let n_bytes = block.data.len() as u32;
            let header = Header {
                key: block.key.clone(),
                stamp: created,
                flags: block.leaf_flags,
                n_bytes,
            };
            header.encode(self.id, buffer_at + buffer.len() as u64, &mut buffer);

            let location = Location {
                pack: self.id,
                offset: buffer_at + buffer.len() as u64,
                n_bytes,
            };
            entries.push(Entry {
                location,
                created,
                touched,
                leaf_flags: block.leaf_flags,
                checksum: Some(block.checksum),
            });

            if block.data.len() <= MAX_COPIED_BYTES {
                buffer.extend_from_slice(&block.data);
            } else {
                self.file.write_all_at(&buffer, buffer_at)?;
                self.file.write_all_at(&block.data, location.offset)?;
                buffer_at = location.end();
                buffer.clear();
            }
        }

        self.file.write_all_at(&buffer, buffer_at)?;
        files::sync(&self.file)?;
        Ok((entries, buffer_at + buffer.len() as u64))
    }

    fn is_intact(&self, store: &Blocks, disk: usize) -> bool {
        let named = store.disks[disk].pack_path(self.id).metadata();
        let open = self.file.metadata();
        let (Ok(named), Ok(open)) = (named, open) else {
            return false;
        };
        if named.ino() != open.ino() || named.len() != self.n_bytes {
            return false;
        }

        store
            .index
            .pack(self.id)
            .is_some_and(|pack| pack.indexed_bytes == self.n_bytes && !pack.has_read_errors())
    }
}

/// Returns how many bytes of a disk a job may use. `space` is what new blocks may use.
fn space_for(store: &Blocks, disk: usize, job: &Job, space: u64) -> u64 {
    if job.home == Some(disk) && store.disks[disk].max_bytes > 0 {
        store.disks[disk]
            .free_bytes()
            .saturating_sub(COMPACTION_RESERVE_BYTES)
    } else if job.home.is_some() {
        space
    } else if job.uses_reserve {
        let with_reserve = store.space_with_reserve_on(disk);
        with_reserve.max(store.space_with_overdraft_on(disk))
    } else {
        space.max(store.space_with_overdraft_on(disk))
    }
}

fn size_of_all(blocks: &[Selected<'_>]) -> u64 {
    blocks
        .iter()
        .map(|(block, _)| block.data.len() as u64)
        .sum()
}

/// Explains a refusal. Unless a fault is the reason, the message starts with Kubo's.
fn no_space(store: &Blocks, job: &Job) -> NoSpace {
    let n_bytes: u64 = job.blocks.iter().map(|block| block.data.len() as u64).sum();
    if let Some(fault) = store.outage() {
        return NoSpace {
            n_bytes,
            error: Error::Write(fault.text),
        };
    }

    let keys = match store.disks.len() {
        1 => "ipfs_connector.embedded.storage_max_bytes",
        _ => {
            "ipfs_connector.embedded.storage_max_bytes or a limit in \
             ipfs_connector.blockstore.directories"
        }
    };
    let is_at_limit = (0..store.disks.len())
        .all(|disk| store.used_on(disk) + n_bytes > store.disks[disk].max_bytes);
    let remedy = if is_at_limit {
        format!("raise {keys}")
    } else {
        format!(
            "free disk space, of which {} must stay free",
            size::ibytes(DISK_RESERVE_BYTES)
        )
    };

    let used = size::bytes(store.stat().n_bytes);
    let limit = size::bytes(store.max_bytes());
    let needed = size::bytes(n_bytes);
    let message = format!(
        "{} and run `ipfs-cluster-ctl ipfs gc`, or {remedy} (the limit is {limit}, {used} are \
         used, and the next write needs {needed})",
        Error::FULL
    );
    NoSpace {
        n_bytes,
        error: Error::Write(message),
    }
}
