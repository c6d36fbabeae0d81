//! The block store, which keeps the embedded IPFS node's blocks and pins on disk. It knows no
//! network. See `docs/design/blockstore.md`.
//!
//! ```text
//!   get, put ──▶ blocks ──▶ pack files, and an index that can be rebuilt from them
//!   pins, MFS root, IPNS records ──▶ catalog ──▶ a journal in two copies
//! ```
//!
//! [`Repo`] is the handle to both. [`gc`] collects garbage concurrently with other work, which a
//! [`lease`] protects. [`upkeep`] runs the collection, the compaction and the scrub in the
//! background.
//!
//! Invariants:
//! - [`Repo::put`] and all changes of pins are durable when they return.
//! - [`Repo::get`] returns only the bytes that were stored, which the writer has verified against
//!   their CID.
//! - A block is stored once, keyed by its multihash. Blocks of identity CIDs are never stored.
//! - No file is mapped into memory, so damage to a file is an error and never a signal.
//!
//! What the code itself guarantees is asserted, also in release builds, because stopping is safer
//! than writing on. The content of a file is checked instead, and never causes a panic.
//!
//! The methods perform blocking I/O, so async code must call them through `spawn_blocking`.

pub mod blocks;
mod catalog;
mod error;
mod fault;
mod files;
pub mod gc;
mod group_commit;
pub mod lease;
mod legacy;
pub mod local_walk;
pub mod lsm;
mod pins;
mod record;
#[cfg(test)]
mod testing;
pub mod upkeep;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_config::{BlockDirectory, Blockstore, Embedded};
use cluster_types::{Block, Cid, PeerId};
use ipld::inline_block;
use tracing::warn;

pub use self::blocks::Lookup;
use self::blocks::compaction::Remover;
use self::blocks::{Blocks, disk, recovery};
use self::catalog::{Catalog, LOSS_KEY};
pub use self::error::Error;
pub use self::fault::{Fault, FaultKind};
use self::files::Ballast;
use self::gc::Collector;
use self::lease::{Leases, key};
pub use self::pins::{Pin, PinKind, Pins};

/// Interval at which the index is saved and the block directories are checked.
const MAINTAIN_EVERY: Duration = Duration::from_secs(15);
/// Minimum time between two rounds of maintenance, so that many corrupt blocks share a checkpoint.
const MAINTENANCE_PAUSE: Duration = Duration::from_millis(20);

/// Keys of the catalog. The first three are those of the earlier releases' database.
const MFS_ROOT: &[u8] = store::meta::NODE_MFS_ROOT;
const NAMES: &[u8] = store::meta::NODE_IPNS_RECORD_PREFIX;
const LIFETIMES: &[u8] = store::meta::NODE_IPNS_LIFETIME_PREFIX;
const MFS_STAMP: &[u8] = b"mfs stamp";
const SCRUB: &[u8] = b"scrub";
/// Key prefix of the directories that have been in use, followed by the SHA-256 hash of the
/// configured path.
const DIRECTORIES: &[u8] = b"directory/";

/// Number and total size of stored blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stat {
    pub n_objects: u64,
    pub n_bytes: u64,
}

impl std::ops::Add for Stat {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            n_objects: self.n_objects + other.n_objects,
            n_bytes: self.n_bytes + other.n_bytes,
        }
    }
}

/// Arguments of [`Repo::open`].
#[derive(Clone)]
pub struct RepoArgs {
    /// The node's directory, and the limit on the blocks in it.
    pub dir: PathBuf,
    pub max_bytes: u64,
    pub blockstore: Blockstore,
    /// The directory at which relative paths in `blockstore` start.
    pub config_dir: PathBuf,
    /// The node's peer ID, with which further directories are marked.
    pub owner: String,
}

impl RepoArgs {
    pub fn new(
        config: &Embedded,
        blockstore: Blockstore,
        config_dir: &Path,
        owner: PeerId,
    ) -> Self {
        let dir = config.path(config_dir);
        let max_bytes = config.storage_max_bytes;
        Self {
            dir,
            max_bytes,
            blockstore,
            config_dir: config_dir.to_owned(),
            owner: owner.to_string(),
        }
    }
}

/// Handle to the node's block and pin store. It closes when the last clone is dropped.
#[derive(Clone)]
pub struct Repo {
    inner: Arc<Inner>,
}

/// A reference to a repository that does not keep it open.
#[derive(Clone, Default)]
pub struct WeakRepo(Weak<Inner>);

impl WeakRepo {
    pub fn upgrade(&self) -> Option<Repo> {
        self.0.upgrade().map(|inner| Repo { inner })
    }
}

struct Inner {
    dir: PathBuf,
    is_new: bool,
    opened_at: u64,
    blocks: Arc<Blocks>,
    catalog: Arc<Catalog>,
    pins: Pins,
    collector: Collector,
    maintenance: Option<JoinHandle<()>>,
    _lock: std::fs::File,
}

impl Repo {
    /// Opens or creates a repository, and starts the thread that maintains its index.
    pub fn open(args: &RepoArgs) -> Result<Self, Error> {
        let mut inner = Inner::open(args, false)?;

        let blocks = Arc::clone(&inner.blocks);
        let catalog = Arc::clone(&inner.catalog);
        let thread = std::thread::Builder::new()
            .name("block index".into())
            .spawn(move || maintain(&blocks, &catalog));
        let thread = thread.map_err(|cause| Error::Start(format!("starting a thread: {cause}")))?;
        inner.maintenance = Some(thread);

        Ok(Self {
            inner: Arc::new(inner),
        })
    }

    /// Discards the index of a repository that is not open, and builds it again from the packs.
    pub fn rebuild_index(args: &RepoArgs) -> Result<Stat, Error> {
        let inner = Inner::open(args, true)?;
        recovery::maintain(&inner.blocks, false)?;

        match inner.blocks.faults().first() {
            Some(fault) => Err(Error::message(format!(
                "the index was rebuilt, but lacks some blocks. {}",
                fault.text
            ))),
            None => Ok(inner.blocks.stat()),
        }
    }

    /// Ends the long jobs and saves the index, so that the next start need not scan the blocks that
    /// were written last.
    pub fn stop(&self) -> Result<(), Error> {
        self.blocks().health.stop();
        recovery::checkpoint(self.blocks())
    }

    pub fn downgrade(&self) -> WeakRepo {
        WeakRepo(Arc::downgrade(&self.inner))
    }

    /// Returns the stamp at which the repository was opened.
    pub fn opened_at(&self) -> u64 {
        self.inner.opened_at
    }

    /// Returns the directory of the node.
    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// Returns whether [`Repo::open`] has created the repository.
    pub fn is_new(&self) -> bool {
        self.inner.is_new
    }

    pub fn blocks(&self) -> &Blocks {
        &self.inner.blocks
    }

    pub fn pins(&self) -> &Pins {
        &self.inner.pins
    }

    pub fn collector(&self) -> &Collector {
        &self.inner.collector
    }

    /// Returns the registry of leases, which protect blocks from garbage collection.
    pub fn leases(&self) -> &Leases {
        &self.inner.blocks.leases
    }

    /// Returns the number and total size of the stored blocks.
    pub fn stat(&self) -> Stat {
        self.blocks().stat()
    }

    /// Reads and verifies a block. The block of an identity CID is taken from the CID itself.
    pub fn get(&self, cid: &Cid) -> Result<Option<Bytes>, Error> {
        match inline_block(cid) {
            Some(block) => Ok(Some(block)),
            None => self.blocks().get(&key(cid)),
        }
    }

    /// Looks up a block in the index. The block of an identity CID is not there.
    pub fn lookup(&self, cid: &Cid) -> Result<Lookup, Error> {
        if inline_block(cid).is_some() {
            Ok(Lookup::Absent)
        } else {
            self.blocks().lookup(&key(cid))
        }
    }

    /// Returns false only if the root of a DAG is certainly not stored. The root of an identity CID
    /// counts as stored if it may link to stored blocks.
    pub fn may_have_root(&self, cid: &Cid) -> bool {
        if inline_block(cid).is_some() {
            return cid.codec() != ipld::RAW;
        }
        !matches!(self.lookup(cid), Ok(Lookup::Absent))
    }

    /// Returns the size of a block without reading the block.
    pub fn size(&self, cid: &Cid) -> Result<Option<u64>, Error> {
        Ok(match self.lookup(cid)? {
            Lookup::Present(entry) => Some(entry.n_bytes()),
            Lookup::Lost(_) | Lookup::Absent => inline_block(cid).map(|block| block.len() as u64),
        })
    }

    /// Like [`Repo::size`], but does not wait for an incomplete index, and may then miss a block.
    pub fn peek_size(&self, cid: &Cid) -> Option<u64> {
        match inline_block(cid) {
            Some(block) => Some(block.len() as u64),
            None => self.blocks().peek(&key(cid)).map(|entry| entry.n_bytes()),
        }
    }

    /// Stores blocks durably. The caller must have verified them against their CIDs. If they do not
    /// fit and automatic collection is on, garbage is collected first, and they may then exceed the
    /// limit by the size of the trash.
    pub fn put(&self, blocks: &[Block]) -> Result<(), Error> {
        self.put_within(blocks, false)
    }

    /// Like [`Repo::put`], for lost DAG nodes. They may use reserved space, because no older
    /// garbage can be collected until they are back. A block that turns out to be a leaf may not.
    /// If it does not fit, it stays missing, and the index only records that it has no links.
    pub fn put_from_reserve(&self, blocks: &[Block]) -> Result<(), Error> {
        let (leaves, nodes): (Vec<Block>, Vec<Block>) =
            blocks.iter().cloned().partition(blocks::is_encoded_leaf);
        self.put_within(&nodes, true)?;

        if self.blocks().put(&leaves, false)?.is_some() {
            self.blocks().record_leaves(&leaves)?;
            self.collector().count_recorded_leaves();
        }
        Ok(())
    }

    fn put_within(&self, blocks: &[Block], uses_reserve: bool) -> Result<(), Error> {
        let mut all = Vec::with_capacity(blocks.len());
        for block in blocks
            .iter()
            .filter(|block| inline_block(&block.cid).is_none())
        {
            all.extend(ipld::stored_apart(block));
            all.push(block.clone());
        }

        let Some(refusal) = self.blocks().put(&all, uses_reserve)? else {
            return Ok(());
        };

        gc::make_space(self, refusal.n_bytes);
        match self.blocks().put(&all, uses_reserve)? {
            Some(refusal) if self.collector().has_kept_garbage() => Err(Error::Write(format!(
                "{}; a pin or the MFS lacks blocks, which keeps older garbage from being \
                 collected, so add its content again or remove it (see `ipfs-cluster-ctl health \
                 summary`)",
                refusal.error
            ))),
            Some(refusal) => Err(refusal.error),
            None => Ok(()),
        }
    }

    /// Removes blocks, even if they are pinned.
    pub fn remove(&self, cids: &[Cid]) -> Result<(), Error> {
        let mut remover = Remover::new(self.blocks())?;
        remover.remove(cids.iter().map(key).collect(), |_, _| true)?;
        remover.finish()
    }

    /// Returns one page of the multihashes and sizes of stored blocks, starting after the given
    /// multihash.
    pub fn blocks_after(&self, after: Option<&[u8]>) -> Result<Vec<(Vec<u8>, u64)>, Error> {
        let mut after = after.unwrap_or_default().to_vec();
        loop {
            let mut page = self.blocks().entries_after(&after)?;
            let Some((last, _)) = page.last() else {
                return Ok(Vec::new());
            };
            after.clone_from(last);

            page.retain(|(_, entry)| self.blocks().is_present(entry));
            if !page.is_empty() {
                return Ok(page
                    .into_iter()
                    .map(|(key, entry)| (key, entry.n_bytes()))
                    .collect());
            }
        }
    }

    /// Returns the root CID of the mutable file system, or `None` if it was never edited.
    pub fn mfs_root(&self) -> Result<Option<Cid>, Error> {
        let decode = |row: Vec<u8>| {
            Cid::try_from(row)
                .map_err(|cause| Error::message(format!("the MFS root is damaged: {cause}")))
        };
        self.inner.catalog.get(MFS_ROOT)?.map(decode).transpose()
    }

    /// Returns the stamp of the last change of the mutable file system. That of an earlier release
    /// is 1.
    pub(crate) fn mfs_stamp(&self) -> Result<u64, Error> {
        Ok(self
            .inner
            .catalog
            .get(MFS_STAMP)?
            .map_or(1, |row| u64_of(&row)))
    }

    /// Replaces the root CID of the mutable file system.
    pub fn set_mfs_root(&self, root: Cid) -> Result<(), Error> {
        let stamp = self.leases().next_stamp().to_be_bytes().to_vec();
        self.inner.catalog.set(vec![
            (MFS_STAMP.to_vec(), Some(stamp)),
            (MFS_ROOT.to_vec(), Some(root.to_bytes())),
        ])
    }

    /// Returns the stored IPNS record of a name.
    pub fn name_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.inner.catalog.get(&[NAMES, name].concat())
    }

    /// Returns the lifetime with which the IPNS record of a name is republished, if one was stored.
    pub fn name_lifetime(&self, name: &[u8]) -> Result<Option<Duration>, Error> {
        Ok(self
            .inner
            .catalog
            .get(&[LIFETIMES, name].concat())?
            .map(|row| Duration::from_nanos(u64_of(&row))))
    }

    /// Replaces the stored IPNS record of a name and its lifetime.
    pub fn set_name_record(
        &self,
        name: &[u8],
        record: Vec<u8>,
        lifetime: Duration,
    ) -> Result<(), Error> {
        let lifetime = u64::try_from(lifetime.as_nanos())
            .unwrap_or(u64::MAX)
            .to_be_bytes()
            .to_vec();
        self.inner.catalog.set(vec![
            ([LIFETIMES, name].concat(), Some(lifetime)),
            ([NAMES, name].concat(), Some(record)),
        ])
    }

    /// Describes the failed write of the catalog or the index, unless one has succeeded since. It
    /// does not block.
    pub fn write_fault(&self) -> Option<Fault> {
        self.inner
            .catalog
            .fault
            .get()
            .or_else(|| self.blocks().index_fault())
    }

    /// Checks that the catalog's disk and the disk of some block directory store what they are
    /// given. A full disk passes. Performs blocking I/O.
    pub fn probe(&self) -> Result<(), Fault> {
        if let Err(cause) = files::probe(self.dir())
            && !files::is_shortage(&cause)
        {
            let dir = self.dir().display();
            let text = format!("Writing to the IPFS repository in {dir} failed: {cause}.");
            return Err(Fault::of_failed_write(&cause, text));
        }
        self.blocks().probe()
    }

    /// Returns whether pins may be missing, because the catalog was damaged beyond repair.
    pub fn has_lost_pins(&self) -> bool {
        self.inner.catalog.has_loss()
    }

    /// Accepts the present pins as complete.
    pub(crate) fn forget_lost_pins(&self) -> Result<(), Error> {
        if self.has_lost_pins() {
            self.inner.catalog.set(vec![(LOSS_KEY.to_vec(), None)])
        } else {
            Ok(())
        }
    }

    /// Returns the saved progress of the scrub.
    pub(crate) fn scrub_progress(&self) -> Result<Option<Vec<u8>>, Error> {
        self.inner.catalog.get(SCRUB)
    }

    pub(crate) fn set_scrub_progress(&self, progress: Vec<u8>) -> Result<(), Error> {
        self.inner
            .catalog
            .set(vec![(SCRUB.to_vec(), Some(progress))])
    }

    /// Reads the whole catalog and the whole index. Whichever is damaged is then rebuilt.
    pub(crate) fn scrub_metadata(&self) -> Result<(), Error> {
        self.inner
            .catalog
            .scrub()
            .map_err(|cause| Error::message(format!("reading the catalog: {cause}")))?;

        for row in self.blocks().entries() {
            row?;
        }
        Ok(())
    }

    /// Returns a directory for temporary files.
    pub fn scratch_dir(&self) -> PathBuf {
        self.inner.dir.join("blocks")
    }
}

impl Inner {
    fn open(args: &RepoArgs, discards_index: bool) -> Result<Self, Error> {
        let dir = args.dir.join("blocks");
        let failed = |cause: io::Error| {
            Error::Start(format!(
                "opening the block store in {}: {cause}",
                dir.display()
            ))
        };

        files::create_dir(&dir).map_err(failed)?;
        let _lock = files::lock(&dir).map_err(failed)?;
        if discards_index && dir.join("index").exists() {
            std::fs::remove_dir_all(dir.join("index")).map_err(failed)?;
        }

        let reader = legacy::open(&dir)?;
        let ballast_bytes = if cfg!(test) {
            4096
        } else {
            files::BALLAST_BYTES
        };
        let ballast = Ballast::new(&dir, ballast_bytes);

        let mut other_dirs = args
            .blockstore
            .directories
            .iter()
            .map(|other| args.config_dir.join(&other.path));
        for other in other_dirs.clone() {
            disk::claim(&other, &args.owner)?;
        }

        // A directory that cannot be created is reported as offline. If it is damaged, it may hide
        // packs.
        let may_hide_packs =
            disk::initialize(&dir).is_err_and(|cause| files::is_disk_error(&cause));
        let has_packs = may_hide_packs
            || disk::has_packs(&dir)
            || other_dirs.any(|other| disk::has_packs(&other));

        let (catalog, is_first_start) =
            Catalog::open(&dir, has_packs, ballast.clone()).map_err(failed)?;
        let catalog = Arc::new(catalog);
        let others = args
            .blockstore
            .directories
            .iter()
            .map(|other| prepare(args, other, &catalog));
        let others = others.collect::<Result<_, _>>()?;

        legacy::import(
            reader.as_ref(),
            &catalog,
            lease::stamp_before(Duration::ZERO),
        )?;

        let is_new = is_first_start && !has_packs && reader.is_none();
        let blocks = Blocks::open(
            &dir,
            args.max_bytes,
            others,
            &args.owner,
            reader,
            ballast,
            is_first_start,
        )
        .map_err(failed)?;

        let pins = Pins::new(
            Arc::clone(&catalog),
            blocks.leases.clone(),
            args.blockstore.auto_gc,
        );
        let collector = Collector::new(&args.blockstore);
        Ok(Self {
            dir: args.dir.clone(),
            is_new,
            opened_at: blocks.leases.next_stamp(),
            blocks: Arc::new(blocks),
            catalog,
            pins,
            collector,
            maintenance: None,
            _lock,
        })
    }
}

/// Initializes a further directory at its first use, and returns its path and limit. Later it is
/// never created again, because its disk may just not be mounted.
fn prepare(
    args: &RepoArgs,
    directory: &BlockDirectory,
    catalog: &Catalog,
) -> Result<(PathBuf, u64), Error> {
    use sha2::Digest as _;

    let dir = args.config_dir.join(&directory.path);
    let earlier = args
        .blockstore
        .directories
        .iter()
        .take_while(|other| other.path != directory.path);
    let mut in_use = earlier
        .map(|other| args.config_dir.join(&other.path))
        .chain([args.dir.join("blocks")]);
    if in_use.any(|other| is_same_dir(&other, &dir)) {
        return Err(Error::Start(format!(
            "blockstore.directories: {} is already in use by this node",
            dir.display()
        )));
    }

    let path_hash = sha2::Sha256::digest(directory.path.as_os_str().as_encoded_bytes());
    let key = [DIRECTORIES, &path_hash].concat();
    if catalog.get(&key)?.is_none() {
        disk::initialize(&dir).map_err(|cause| {
            Error::Start(format!(
                "creating the block directory {}: {cause}",
                dir.display()
            ))
        })?;
        disk::claim(&dir, &args.owner)?;
        catalog.set(vec![(key, Some(Vec::new()))])?;
    }
    Ok((dir, directory.max_bytes))
}

/// Returns whether two paths exist and lead to the same place.
fn is_same_dir(a: &Path, b: &Path) -> bool {
    matches!((a.canonicalize(), b.canonicalize()), (Ok(a), Ok(b)) if a == b)
}

/// The maintenance thread. Its work does not wait for other long jobs, such as a collection, which
/// may depend on it.
fn maintain(blocks: &Blocks, catalog: &Catalog) {
    let mut probed_at = Instant::now();
    let mut last_error = None;

    while !blocks.health.is_stopping() {
        blocks.health.sleep(MAINTAIN_EVERY);
        let probes = probed_at.elapsed() >= MAINTAIN_EVERY;
        if probes {
            probed_at = Instant::now();
        }

        let of_catalog = catalog
            .maintain()
            .map_err(|cause| Error::message(format!("writing the catalog: {cause}")));
        let result = recovery::maintain(blocks, probes).and(of_catalog);

        let error = match result {
            Ok(()) | Err(Error::Stopped) => None,
            Err(cause) => Some(cause.to_string()),
        };
        if let Some(error) = &error
            && last_error.as_ref() != Some(error)
        {
            warn!(target: "node", "maintaining the block store: {error}");
        }
        last_error = error;

        if !blocks.health.is_stopping() {
            std::thread::sleep(MAINTENANCE_PAUSE);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.blocks.health.stop();
        if let Some(thread) = self.maintenance.take() {
            let _ = thread.join();
            let _ = recovery::checkpoint(&self.blocks);
        }
    }
}

fn u64_of(row: &[u8]) -> u64 {
    row.first_chunk::<8>()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

#[cfg(test)]
mod tests;
