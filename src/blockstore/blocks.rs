//! The block store: blocks in append-only pack files, and an index of their locations. See
//! `docs/design/blockstore.md`.
//!
//! Invariants:
//! - A block matches its multihash when it is indexed, and each read verifies the checksum that was
//!   taken then. A block that fails is dropped and counts as missing.
//! - A block is indexed only after its pack has been synced or marked as damaged. The index can be
//!   recomputed from the packs.
//! - Data is destroyed only after the index that no longer points to it is durable, or by cutting a
//!   pack short, which makes the entries beyond its end invalid.
//!
//! All methods perform blocking I/O.

pub(crate) mod compaction;
pub(crate) mod conversion;
pub(crate) mod disk;
mod health;
mod index;
pub(crate) mod recovery;
pub(crate) mod scrub;
mod writer;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cluster_types::{Block, Cid};
use multihash::Multihash;
use parking_lot::{Mutex, MutexGuard, RwLock};
use store::pages::Reader;
use tracing::error;

use self::disk::Disk;
pub use self::health::{Coverage, Health};
pub use self::index::Entry;
use self::index::{Index, LEGACY_PACK, Location, NO_PACK};
pub(crate) use self::writer::NoSpace;
use self::writer::{DISK_RESERVE_BYTES, Job, NewBlock, Writer};
use super::Stat;
use super::files::{self, Ballast};
use super::group_commit::GroupCommit;
use super::record::MAX_DATA_BYTES;
use crate::lease::{Leases, key};
use crate::lsm::paged;
use crate::{Error, Fault};

/// The codecs for which a record's flags can say that the block has no links. The flags are the
/// position plus one.
const LEAF_CODECS: [u64; 3] = [ipld::DAG_PB, ipld::DAG_CBOR, ipld::DAG_JSON];

/// Lost DAG nodes may exceed the limit of a directory by one part in this number.
const RESERVE_DIVISOR: u64 = 16;

pub struct Blocks {
    disks: Vec<Disk>,
    index: Index,
    /// The write lock. It is held for one append and sync, or for one batch of index changes.
    writer: Mutex<Writer>,
    jobs: GroupCommit<Job, Option<NoSpace>>,
    /// Held for each step that destroys data, and while the index is discarded.
    reclaiming: Mutex<()>,
    /// The LMDB file of an earlier release, until it is converted.
    legacy: RwLock<Option<Arc<Reader>>>,
    ballast: Ballast,
    /// How far new blocks may exceed the limits, because that much trash can go in their place.
    overdraft_bytes: AtomicU64,
    pub(crate) leases: Leases,
    pub health: Health,
}

/// What the store has under a multihash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    Present(Entry),
    /// The block was stored, but was corrupt or its pack has disappeared.
    Lost(Entry),
    Absent,
}

impl Entry {
    /// Returns whether the block is known to have no links if it is decoded with a codec.
    pub fn is_leaf(&self, codec: u64) -> bool {
        codec == ipld::RAW
            || LEAF_CODECS.get(usize::from(self.leaf_flags).wrapping_sub(1)) == Some(&codec)
    }
}

impl Blocks {
    /// Opens the store in `dir`, with further directories for packs. The index is incomplete until
    /// [`recovery::maintain`] has run.
    pub(crate) fn open(
        dir: &Path,
        max_bytes: u64,
        others: Vec<(PathBuf, u64)>,
        owner: &str,
        legacy: Option<Reader>,
        ballast: Ballast,
        is_new: bool,
    ) -> io::Result<Self> {
        let (index, summary) = Index::open(&dir.join("index"))?;

        let own_disk = Disk::new(dir.to_owned(), max_bytes, None);
        let other_disks = others
            .into_iter()
            .map(|(dir, limit)| Disk::new(dir, limit, Some(owner.to_owned())));
        let leases = Leases::new(summary.map_or(0, |summary| summary.stamp).max(LEGACY_PACK));
        let doubt = summary.map(|summary| summary.doubt).unwrap_or_default();
        let store = Self {
            disks: std::iter::once(own_disk).chain(other_disks).collect(),
            index,
            writer: Mutex::default(),
            jobs: GroupCommit::new(),
            reclaiming: Mutex::new(()),
            legacy: RwLock::new(legacy.map(Arc::new)),
            ballast,
            overdraft_bytes: AtomicU64::new(0),
            health: Health::new(leases.clone(), doubt),
            leases,
        };

        recovery::start(&store, summary, is_new)?;
        Ok(store)
    }

    /// Returns the number and total size of the stored blocks.
    pub(crate) fn stat(&self) -> Stat {
        self.index
            .packs()
            .live
            .values()
            .fold(Stat::default(), |sum, disk| sum + *disk)
    }

    /// Returns the sum of the configured limits.
    pub fn max_bytes(&self) -> u64 {
        self.disks
            .iter()
            .fold(0, |sum, disk| disk.max_bytes.saturating_add(sum))
    }

    /// Returns how many more bytes of blocks the limits and the file systems allow.
    pub fn space(&self) -> u64 {
        (0..self.disks.len()).fold(0, |sum, disk| self.space_on(disk).saturating_add(sum))
    }

    /// Returns how many more bytes the file systems allow, whatever the limits are.
    pub(crate) fn disk_space(&self) -> u64 {
        let disks = self.disks.iter().filter(|disk| disk.max_bytes > 0);
        let spaces = disks.map(|disk| disk.free_bytes().saturating_sub(DISK_RESERVE_BYTES));
        spaces.fold(0, u64::saturating_add)
    }

    /// Returns by how much the directories that take new blocks exceed their limits.
    pub(crate) fn overdrawn_bytes(&self) -> u64 {
        let disks = self.disks.iter().enumerate();
        let in_use = disks.filter(|(_, disk)| disk.max_bytes > 0);
        let excesses = in_use.map(|(i, disk)| self.used_on(i).saturating_sub(disk.max_bytes));
        excesses.sum()
    }

    /// Lets new blocks exceed the limits by this much in all.
    pub(crate) fn set_overdraft(&self, n_bytes: u64) {
        self.overdraft_bytes.store(n_bytes, Ordering::Relaxed);
    }

    /// Returns how many more bytes a disk may get with the overdraft, or zero if there is none.
    fn space_with_overdraft_on(&self, disk: usize) -> u64 {
        let overdraft_bytes = self.overdraft_bytes.load(Ordering::Relaxed);
        if overdraft_bytes == 0 || self.disks[disk].max_bytes == 0 {
            return 0;
        }

        let n_left = overdraft_bytes.saturating_sub(self.overdrawn_bytes());
        let on_disk = self.disks[disk].free_bytes();
        let allowed = self.space_on(disk).saturating_add(n_left);
        allowed.min(on_disk.saturating_sub(DISK_RESERVE_BYTES))
    }

    fn used_on(&self, disk: usize) -> u64 {
        self.index
            .packs()
            .live
            .get(&disk)
            .map_or(0, |live| live.n_bytes)
    }

    fn space_on(&self, disk: usize) -> u64 {
        let below_limit = self.disks[disk]
            .max_bytes
            .saturating_sub(self.used_on(disk));
        below_limit.min(
            self.disks[disk]
                .free_bytes()
                .saturating_sub(DISK_RESERVE_BYTES),
        )
    }

    fn space_with_reserve_on(&self, disk: usize) -> u64 {
        let max_bytes = self.disks[disk].max_bytes;
        let below_limit = max_bytes
            .saturating_add(max_bytes / RESERVE_DIVISOR)
            .saturating_sub(self.used_on(disk));
        below_limit.min(
            self.disks[disk]
                .free_bytes()
                .saturating_sub(DISK_RESERVE_BYTES / 2),
        )
    }

    /// Returns the size of the blocks that are still in the LMDB file of an earlier release.
    pub fn unconverted_bytes(&self) -> u64 {
        self.index
            .pack(LEGACY_PACK)
            .map_or(0, |pack| pack.live.n_bytes)
    }

    /// Describes the failed write of the index, unless one has succeeded since.
    pub(crate) fn index_fault(&self) -> Option<Fault> {
        self.index
            .checkpoint_fault
            .get()
            .or_else(|| self.index.merge_fault.get())
    }

    /// Returns a fault if every directory that takes new blocks is out of use. Freeing space does
    /// not help then.
    pub(crate) fn outage(&self) -> Option<Fault> {
        let outages = self
            .disks
            .iter()
            .filter(|disk| disk.max_bytes > 0)
            .map(Disk::outage);
        outages.collect::<Option<Vec<_>>>()?.into_iter().next()
    }

    /// Describes the directories that are out of use, cannot be emptied or have read errors.
    pub fn faults(&self) -> Vec<Fault> {
        let mut faults = Vec::from_iter(self.disks.iter().filter_map(Disk::fault));
        for (i, disk) in self.disks.iter().enumerate() {
            let n_left = self.used_on(i);
            if disk.max_bytes == 0 && n_left > self.space() {
                let dir = disk.dir.display();
                let n_left = cluster_types::go::size::bytes(n_left);
                faults.push(Fault::other(format!(
                    "The other block directories lack space for the {n_left} in {dir}. Raise \
                     their limits."
                )));
            }
        }

        let packs = self.index.packs();
        faults.extend(
            packs
                .by_id
                .values()
                .find_map(|pack| pack.open_fault.clone()),
        );
        if let Some(pack) = packs
            .by_id
            .values()
            .find(|pack| pack.unindexed.is_some() || !pack.unreadable.is_empty())
        {
            let dir = self.disks[pack.disk].dir.display();
            faults.push(Fault::other(format!(
                "The disk of {dir} reports read errors. Check or replace it."
            )));
        }

        faults
    }

    /// Probes the disk of each directory that may get blocks. Fails only if none of them works.
    /// Performs blocking I/O.
    pub(crate) fn probe(&self) -> Result<(), Fault> {
        let disks = self.disks.iter().filter(|disk| disk.max_bytes > 0);
        let outcomes: Vec<Result<(), Fault>> = disks.map(Disk::probe).collect();
        if outcomes.iter().any(Result::is_ok) {
            return Ok(());
        }
        outcomes.into_iter().collect()
    }

    /// Looks up a block without reading it. If the index is incomplete and lacks the block, waits
    /// for the index.
    pub fn lookup(&self, key: &[u8]) -> Result<Lookup, Error> {
        loop {
            let coverage = self.health.coverage();
            let entry = match self.entry(key) {
                Ok(Some(entry)) if self.is_present(&entry) => return Ok(Lookup::Present(entry)),
                Err(cause) if self.health.coverage() != Coverage::Damaged => return Err(cause),
                entry => entry,
            };

            if coverage < Coverage::Complete
                && let Some(entry) = conversion::find(self, key)
            {
                return Ok(Lookup::Present(entry));
            }

            match entry {
                Ok(entry) if coverage >= Coverage::Packs && self.health.coverage() == coverage => {
                    return Ok(entry.map_or(Lookup::Absent, Lookup::Lost));
                }
                _ => self.wait_for(Coverage::Packs)?,
            }
        }
    }

    /// Looks up a block without waiting. It misses blocks while the index is incomplete or damaged.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<Entry> {
        if let Ok(Some(entry)) = self.entry(key)
            && self.is_present(&entry)
        {
            return Some(entry);
        }

        if self.health.coverage() < Coverage::Complete {
            conversion::find(self, key)
        } else {
            None
        }
    }

    /// Reads a block, and verifies it by its checksum, or by its hash if it has none.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get_checked(key, &|entry, data| match entry.checksum {
            Some(checksum) => crc32fast::hash(data) == checksum,
            None => is_intact(key, data),
        })
    }

    /// Reads a block, and verifies it by its hash.
    pub fn get_hashed(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.get_checked(key, &|_, data| is_intact(key, data))
    }

    fn get_checked(
        &self,
        key: &[u8],
        is_right: &dyn Fn(&Entry, &[u8]) -> bool,
    ) -> Result<Option<Bytes>, Error> {
        // A read also fails if the block was moved or removed after the lookup, so the lookup is
        // repeated.
        while let Lookup::Present(entry) = self.lookup(key)? {
            match self.read(entry.location) {
                Ok(data) if is_right(&entry, &data) => return Ok(Some(data)),
                read => {
                    if self.drop_damaged(key, entry.location, read.err())? {
                        break;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Stores blocks durably, or returns why there is no space for them. A stored copy is compared
    /// with the new one, and is replaced if it differs.
    pub(crate) fn put(
        &self,
        blocks: &[Block],
        uses_reserve: bool,
    ) -> Result<Option<NoSpace>, Error> {
        let generation = self.health.generation();
        let stored = self.try_put(blocks, uses_reserve);

        let has_index_changed = stored.is_err()
            && (self.health.coverage() == Coverage::Damaged
                || self.health.generation() != generation);
        if !has_index_changed {
            return stored;
        }

        self.wait_for(Coverage::Partial)?;
        self.try_put(blocks, uses_reserve)
    }

    fn try_put(&self, blocks: &[Block], uses_reserve: bool) -> Result<Option<NoSpace>, Error> {
        let mut job = Job {
            blocks: Vec::with_capacity(blocks.len()),
            home: None,
            uses_reserve,
        };
        for Block { cid, data, .. } in blocks {
            if data.len() > MAX_DATA_BYTES {
                return Err(Error::message(format!(
                    "block {cid} exceeds the limit of {MAX_DATA_BYTES} bytes"
                )));
            }

            let key = key(cid);
            self.drop_if_different(&key, data)?;

            let leaf_flags = leaf_flags(cid.codec(), data);
            let checksum = crc32fast::hash(data);
            job.blocks.push(NewBlock {
                key,
                data: data.clone(),
                leaf_flags,
                checksum,
                moved_from: None,
            });
        }

        self.jobs
            .submit(job, &self.writer, |writer, jobs| writer.commit(self, &jobs))
    }

    /// Drops the stored copy of a block if it cannot be read or differs from `data`.
    fn drop_if_different(&self, key: &[u8], data: &Bytes) -> Result<(), Error> {
        let Some(entry) = self.entry(key)?.filter(|entry| self.is_present(entry)) else {
            return Ok(());
        };

        let read = self.read(entry.location);
        if !read.as_ref().is_ok_and(|stored| stored == data) {
            self.drop_damaged(key, entry.location, read.err())?;
        }
        Ok(())
    }

    /// Records in the index that blocks are leaves, without storing them. Those that it lacks count
    /// as lost.
    pub(crate) fn record_leaves(&self, leaves: &[Block]) -> Result<(), Error> {
        let mut writer = self.writer.lock();
        if self.health.coverage() < Coverage::Complete {
            return Err(index_incomplete());
        }

        for Block { cid, data, .. } in leaves {
            let key = key(cid);
            let stamp = self.leases.next_stamp();
            let leaf_flags = leaf_flags(cid.codec(), data);
            let location = Location {
                pack: NO_PACK,
                offset: 0,
                n_bytes: data.len() as u32,
            };
            let lost = Entry {
                location,
                created: stamp,
                touched: stamp,
                leaf_flags,
                checksum: None,
            };

            let old = self.entry(&key)?;
            let new = old.map_or(lost, |old| Entry { leaf_flags, ..old });
            writer.set(self, &key, old, Some(new));
        }

        writer.checkpoint_if_due(self);
        Ok(())
    }

    /// Returns a page of the entries after a multihash, including those of lost blocks.
    pub(crate) fn entries_after(&self, after: &[u8]) -> Result<Vec<(Vec<u8>, Entry)>, Error> {
        self.wait_for(Coverage::Complete)?;
        let page = self
            .index
            .page(after)
            .map_err(|cause| self.index_failed(&cause))?;

        if self.health.coverage() == Coverage::Complete {
            Ok(page)
        } else {
            Err(index_incomplete())
        }
    }

    /// Iterates over all entries, including those of lost blocks. It ends with an error if the node
    /// stops.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Result<(Vec<u8>, Entry), Error>> {
        paged(Vec::new(), |after| {
            self.check_running()?;
            self.entries_after(after)
        })
    }

    pub(crate) fn is_present(&self, entry: &Entry) -> bool {
        self.index.exists(entry.location)
    }

    /// Returns whether a block can be acknowledged without being written again.
    pub fn is_durable(&self, entry: &Entry) -> bool {
        self.index.is_durable(entry.location)
    }

    /// Fails unless the index has a coverage, or reaches it soon.
    pub fn wait_for(&self, coverage: Coverage) -> Result<(), Error> {
        if self.health.wait_for(coverage) {
            Ok(())
        } else {
            self.check_running().and(Err(index_incomplete()))
        }
    }

    /// Takes the lock under which data is destroyed. Fails if packs have been scanned since
    /// `generation`.
    fn lock_reclaiming(&self, generation: u64) -> Result<MutexGuard<'_, ()>, Error> {
        let guard = self.reclaiming.lock();
        let is_current =
            self.health.coverage() == Coverage::Complete && self.health.generation() == generation;
        if is_current {
            Ok(guard)
        } else {
            Err(index_incomplete())
        }
    }

    /// Fails if the node is stopping.
    pub fn check_running(&self) -> Result<(), Error> {
        if self.health.is_stopping() {
            Err(Error::Stopped)
        } else {
            Ok(())
        }
    }

    fn entry(&self, key: &[u8]) -> Result<Option<Entry>, Error> {
        self.index
            .get(key)
            .map_err(|cause| self.index_failed(&cause))
    }

    /// Schedules a rebuild if an error shows that the index is damaged.
    fn index_failed(&self, cause: &io::Error) -> Error {
        let message = format!(
            "reading the block index in {}: {cause}",
            self.index.dir.display()
        );
        if files::is_damage(cause) && self.health.coverage() != Coverage::Damaged {
            error!(target: "node", "{message}");
            self.health.set_coverage(Coverage::Damaged);
            self.health.wake();
        }
        Error::message(message)
    }

    fn pack_path(&self, id: u64) -> PathBuf {
        let disk = self
            .index
            .packs()
            .by_id
            .get(&id)
            .map_or(0, |pack| pack.disk);
        self.disks[disk].pack_path(id)
    }

    /// Reads unverified data. The file is opened for each read, which costs little, needs no cache
    /// of descriptors, and notices a deleted file.
    fn read(&self, location: Location) -> io::Result<Bytes> {
        let file = File::open(self.pack_path(location.pack))?;
        let mut data = Vec::with_capacity(location.n_bytes as usize);
        while data.len() < location.n_bytes as usize {
            #[cfg(test)]
            crate::tests::faults::injected(crate::tests::faults::Call::Read)?;
            let offset = location.offset + data.len() as u64;
            match rustix::io::pread(&file, rustix::buffer::spare_capacity(&mut data), offset) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(cause) => return Err(cause.into()),
            }
        }

        data.truncate(location.n_bytes as usize);
        Ok(data.into())
    }

    /// Makes all blocks of a pack missing until its file can be opened again.
    fn record_failed_open(&self, id: u64, cause: &io::Error) {
        let fault = disk::unreadable_pack(&self.pack_path(id), cause);
        let mut is_new = false;
        self.index.edit_pack(id, |pack| {
            is_new = pack.open_fault.replace(fault.clone()).is_none();
        });

        if is_new {
            error!(target: "node", "{}", fault.text);
            self.health.record_loss(0);
        }
    }

    /// Makes a block missing after a read has failed or, without a `cause`, has returned wrong
    /// bytes. Returns false if the block has been moved or removed meanwhile.
    fn drop_damaged(
        &self,
        key: &[u8],
        location: Location,
        cause: Option<io::Error>,
    ) -> Result<bool, Error> {
        let path = self.pack_path(location.pack);
        let name = Multihash::from_bytes(key)
            .map(|hash| Cid::new_v1(ipld::RAW, hash).to_string())
            .unwrap_or_default();
        if let Some(cause) = cause.as_ref().filter(|cause| !files::is_damage(cause)) {
            return Err(Error::message(format!(
                "reading block {name} from {}: {cause}",
                path.display()
            )));
        }

        // An incomplete index may point to a place from which the block was moved before a crash.
        if location.pack == LEGACY_PACK && self.health.coverage() < Coverage::Complete {
            return self.wait_for(Coverage::Complete).map(|()| false);
        }

        let mut writer = self.writer.lock();
        let Some(old) = self.entry(key)?.filter(|entry| entry.location == location) else {
            return Ok(false);
        };

        match &cause {
            Some(cause) if files::is_disk_error(cause) => {
                if let Some(cause) = File::open(&path).err().filter(files::is_disk_error) {
                    self.record_failed_open(location.pack, &cause);
                    return Ok(true);
                }
                self.index
                    .edit_pack(location.pack, |pack| pack.unreadable.push(location));
            }
            // The file or its whole disk is missing. Its entries stay, because it may come back.
            Some(cause) if cause.kind() == io::ErrorKind::NotFound => {
                recovery::update_packs(self, &mut writer).map_err(Error::message)?;
                let is_missing = self.index.pack(location.pack).is_none()
                    || !self.pack_path(location.pack).exists();
                return Ok(is_missing);
            }
            _ => {
                let lost = Entry {
                    location: Location {
                        pack: NO_PACK,
                        ..location
                    },
                    ..old
                };
                writer.set(self, key, Some(old), Some(lost));
            }
        }

        let reason = cause.map_or_else(
            || "it does not match its hash".to_owned(),
            |cause| cause.to_string(),
        );
        error!(
            target: "node",
            "block {name} in {} is corrupt and was dropped: {reason}",
            path.display()
        );
        self.health.record_loss(1);
        Ok(true)
    }
}

fn index_incomplete() -> Error {
    Error::message("the block index is being built from the stored blocks; try again later")
}

/// Returns whether data has the multihash `key`. A hash function that this program lacks cannot be
/// checked.
fn is_intact(key: &[u8], data: &[u8]) -> bool {
    let Ok(hash) = Multihash::from_bytes(key) else {
        return false;
    };

    let verified = ipld::hash::verify(&Cid::new_v1(ipld::RAW, hash), data);
    !matches!(verified, Err(Some(_)))
}

/// Returns whether a block has no links, and only its content or its index entry shows that.
pub(crate) fn is_encoded_leaf(Block { cid, data, .. }: &Block) -> bool {
    LEAF_CODECS.contains(&cid.codec())
        && ipld::inline_block(cid).is_none()
        && leaf_flags(cid.codec(), data) != 0
}

/// Computes the flags of a block's record. Blocks are also linked under other codecs than they are
/// stored with, so a raw block is tried as DAG-PB.
fn leaf_flags(codec: u64, data: &[u8]) -> u8 {
    let position = LEAF_CODECS
        .iter()
        .position(|known| *known == codec)
        .unwrap_or(0);
    let cid = Cid::new_v1(LEAF_CODECS[position], Multihash::default());

    let is_leaf = !ipld::has_links(&cid, data);
    if is_leaf { position as u8 + 1 } else { 0 }
}
