//! The repository, which stores the node's blocks and pins on disk.
//!
//! ```text
//!   get, size ──▶ read snapshot of the database
//!   put, pins ──▶ queue ──▶ one writer thread (group commit: one transaction and one sync for all queued changes)
//!   sweep     ──▶ the same queue, so putting a block again cannot race with sweeping it
//! ```
//!
//! Invariants:
//! - [`Repo::put`], [`Repo::set_pin`] and [`Repo::remove_pin`] are durable when they return.
//! - A block is stored once, keyed by its multihash. Blocks of identity CIDs are never stored.
//! - The block count and total size are updated in the same transaction as the blocks.
//! - Each row of [`Table::Sizes`] has the sequence number of the last transaction that wrote the block. Garbage
//!   collection uses it to skip blocks written under a lease (see [`super::lease`]).
//!
//! The methods perform blocking I/O, so async code must call them through `spawn_blocking`.

mod writer;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::Duration;

use bytes::Bytes;
use cluster_compat::types::{Block, Cid};
use ipld::names::IDENTITY;
use parking_lot::Mutex;
use store::kv::read;
use store::{Db, KvRead, Table};
use tracing::debug;

use self::writer::{available_bytes, run};
use super::Error;
use super::lease::{Leases, key};

/// Capacity of the writer thread's queue of changes, which concurrent clients fill.
const MAX_QUEUED: usize = 256;
/// Total block size at which the writer stops adding changes to a transaction.
const MAX_BATCH_BYTES: usize = 16 << 20;
/// Maximum number of changes in one transaction.
const MAX_BATCH: usize = 256;
/// Minimum address space mapped for the database. The storage limit is `storage_max_bytes`, not this value.
const MAP_SIZE_BYTES: u64 = 1 << 40;
/// Free disk space below which the repository rejects new blocks.
const DISK_RESERVE_BYTES: u64 = 64 << 20;
/// Number of rows per page when a whole table is scanned.
const PAGE: usize = 1024;

const N_OBJECTS: &[u8] = store::meta::NODE_BLOCK_COUNT;
const N_BYTES: &[u8] = store::meta::NODE_BLOCK_BYTES;
const SEQUENCE: &[u8] = store::meta::NODE_SEQUENCE;
const MFS_ROOT: &[u8] = store::meta::NODE_MFS_ROOT;
/// Key prefix of IPNS records, followed by the multihash of the name.
const NAMES: &[u8] = store::meta::NODE_IPNS_RECORD_PREFIX;
/// Key prefix of the lifetimes of IPNS records, followed by the multihash of the name.
const LIFETIMES: &[u8] = store::meta::NODE_IPNS_LIFETIME_PREFIX;

/// How much of a DAG a pin protects from garbage collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PinKind {
    /// The pin protects only the root block.
    Direct,
    /// The pin protects the whole DAG.
    Recursive,
}

/// The kind and name of a stored pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Pin {
    pub(super) kind: PinKind,
    pub(super) name: String,
}

/// The key and value of a database row.
type Row = (Vec<u8>, Vec<u8>);

/// Number and total size of the stored blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Stat {
    pub(super) n_objects: u64,
    pub(super) n_bytes: u64,
}

/// Handle to the node's block and pin store. The database closes when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Repo {
    inner: Arc<Inner>,
}

struct Inner {
    db: Db,
    shared: Arc<Shared>,
    dir: PathBuf,
    /// Sender of the writer's queue, which is `None` only during drop. The lock is held only to clone the sender.
    jobs: Mutex<Option<SyncSender<Job>>>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// State that the writer thread shares with the repository handles.
struct Shared {
    leases: Leases,
    max_bytes: u64,
    dir: PathBuf,
    n_objects: AtomicU64,
    n_bytes: AtomicU64,
}

/// A change for the writer thread, and the channel for its result.
struct Job {
    change: Change,
    done: SyncSender<Result<Outcome, Error>>,
}

enum Change {
    Put(Vec<Block>),
    /// Garbage collects the listed blocks, except those marked as live or written by transaction number `horizon` or
    /// later.
    Sweep {
        keys: Vec<Vec<u8>>,
        horizon: u64,
    },
    Remove(Vec<Cid>),
    Pin(Box<PinRequest>),
    Unpin {
        cid: Cid,
        recursive: bool,
    },
    /// Writes rows of the metadata table, such as the MFS root and IPNS records.
    Meta(Vec<Row>),
}

/// A request to store a pin.
struct PinRequest {
    cid: Cid,
    pin: Pin,
    /// Source of a pin update. It must be pinned recursively, and the new pin inherits its name.
    update_from: Option<Cid>,
    unpin: Option<Cid>,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Removed(Vec<Vec<u8>>),
}

impl Repo {
    /// Opens or creates the repository in a directory. A process must not have the same directory open twice.
    pub(super) fn open(dir: &Path, max_bytes: u64) -> Result<Self, Error> {
        let db = Db::open_direct(&dir.join("blocks"), MAP_SIZE_BYTES.max(max_bytes.saturating_mul(2)))
            .map_err(|cause| cause.set_by("ipfs_connector.embedded.folder", "CLUSTER_EMBEDDED_FOLDER"))?;
        let number = |key: &'static [u8]| {
            read(&db, |view| {
                let row = view.get(Table::Meta, key)?;
                Ok::<_, store::Error>(row.map_or(0, u64_of))
            })
        };
        let shared = Arc::new(Shared {
            leases: Leases::new(number(SEQUENCE)?),
            max_bytes,
            dir: dir.to_owned(),
            n_objects: AtomicU64::new(number(N_OBJECTS)?),
            n_bytes: AtomicU64::new(number(N_BYTES)?),
        });
        let (jobs, queue) = sync_channel(MAX_QUEUED);
        let writer = {
            let (db, shared) = (db.clone(), Arc::clone(&shared));
            std::thread::Builder::new()
                .name("node writer".into())
                .spawn(move || run(&db, &shared, &queue))
                .map_err(|cause| Error::Start(format!("starting the writing thread: {cause}")))?
        };
        let inner = Inner {
            db,
            shared,
            dir: dir.to_owned(),
            jobs: Mutex::new(Some(jobs)),
            writer: Mutex::new(Some(writer)),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Returns the directory of the repository.
    pub(super) fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// Returns the configured limit on the total size of blocks.
    pub(super) fn max_bytes(&self) -> u64 {
        self.inner.shared.max_bytes
    }

    /// Returns the effective storage limit: the configured limit, or less if the disk has too little free space.
    pub(super) fn capacity_bytes(&self) -> u64 {
        let available = available_bytes(&self.inner.db, &self.inner.dir).saturating_sub(DISK_RESERVE_BYTES);
        self.max_bytes().min(self.stat().n_bytes.saturating_add(available))
    }

    /// Returns the disk space of removed blocks to the file system by punching holes in the database file.
    pub(super) fn reclaim_space(&self) -> Result<(), Error> {
        let n_bytes = self.inner.db.punch_holes()?;
        debug!(target: "node", n_bytes, "the file system has the place of removed blocks");
        Ok(())
    }

    /// Returns the registry of leases, which protect blocks from garbage collection.
    pub(super) fn leases(&self) -> &Leases {
        &self.inner.shared.leases
    }

    /// Reads a block. The block of an identity CID is taken from the CID itself.
    pub(super) fn get(&self, cid: &Cid) -> Result<Option<Bytes>, Error> {
        if let Some(block) = inline(cid) {
            return Ok(Some(block));
        }
        self.read(|view| Ok(view.get(Table::Blocks, &key(cid))?.map(Bytes::copy_from_slice)))
    }

    /// Returns the size of a block without reading the block.
    pub(super) fn size(&self, cid: &Cid) -> Result<Option<u64>, Error> {
        if let Some(block) = inline(cid) {
            return Ok(Some(block.len() as u64));
        }
        self.read(|view| Ok(view.get(Table::Sizes, &key(cid))?.map(u64_of)))
    }

    /// Stores blocks durably. The caller must have verified them against their CIDs.
    pub(super) fn put(&self, blocks: &[Block]) -> Result<(), Error> {
        let missing = self.missing(blocks)?;
        if missing.is_empty() {
            return Ok(());
        }
        self.change(Change::Put(missing)).map(drop)
    }

    /// Selects the blocks that must be written: new blocks, and stored blocks whose last write is so old that garbage
    /// collection could remove them.
    fn missing(&self, blocks: &[Block]) -> Result<Vec<Block>, Error> {
        let refresh_below = self.leases().refresh_below();
        self.read(|view| {
            let mut missing = Vec::new();
            for block in blocks.iter().filter(|block| inline(&block.cid).is_none()) {
                let row = view.get(Table::Sizes, &key(&block.cid))?;
                if row.is_none_or(|row| sequence_of(row) < refresh_below) {
                    missing.extend(ipld::stored_apart(block));
                    missing.push(block.clone());
                }
            }
            Ok(missing)
        })
    }

    /// Removes blocks, even if they are pinned.
    pub(super) fn remove(&self, cids: &[Cid]) -> Result<(), Error> {
        self.change(Change::Remove(cids.to_vec())).map(drop)
    }

    /// Removes the blocks in `keys` that the running collection considers garbage, and returns their keys.
    pub(super) fn sweep(&self, keys: Vec<Vec<u8>>, horizon: u64) -> Result<Vec<Vec<u8>>, Error> {
        match self.change(Change::Sweep { keys, horizon })? {
            Outcome::Removed(keys) => Ok(keys),
            Outcome::Done => Ok(Vec::new()),
        }
    }

    /// Returns the number and total size of the stored blocks.
    pub(super) fn stat(&self) -> Stat {
        let shared = &self.inner.shared;
        Stat {
            n_objects: shared.n_objects.load(Ordering::Relaxed),
            n_bytes: shared.n_bytes.load(Ordering::Relaxed),
        }
    }

    /// Returns the direct or recursive pin of a CID. Indirect pins are not considered.
    pub(super) fn pin_of(&self, cid: &Cid) -> Result<Option<Pin>, Error> {
        self.read(|view| view.get(Table::Pins, &cid.to_bytes())?.map(pin_of).transpose())
    }

    /// Returns one page of pins, starting after the given CID.
    pub(super) fn pins_after(&self, after: Option<&Cid>) -> Result<Vec<(Cid, Pin)>, Error> {
        let after = after.map(Cid::to_bytes);
        let mut pins = Vec::new();
        for (key, row) in self.page(Table::Pins, after.as_deref())? {
            let cid = Cid::try_from(&key[..]).map_err(|cause| damaged(Table::Pins, &cause.to_string()))?;
            pins.push((cid, pin_of(&row)?));
        }
        Ok(pins)
    }

    /// Iterates over all pins, reading one page at a time. The iterator ends after an error.
    pub(super) fn pins(&self) -> impl Iterator<Item = Result<(Cid, Pin), Error>> {
        let (mut after, mut page, mut has_failed) = (None, Vec::new().into_iter(), false);
        std::iter::from_fn(move || {
            if let Some(pin) = page.next() {
                return Some(Ok(pin));
            }
            if has_failed {
                return None;
            }
            match self.pins_after(after.as_ref()) {
                Ok(next) => {
                    after = Some(next.last()?.0);
                    page = next.into_iter();
                    page.next().map(Ok)
                }
                Err(cause) => {
                    has_failed = true;
                    Some(Err(cause))
                }
            }
        })
    }

    /// Stores the pin of a CID, replacing any previous pin. The caller must have stored the blocks.
    pub(super) fn set_pin(&self, cid: Cid, pin: Pin) -> Result<(), Error> {
        let request = PinRequest { cid, pin, update_from: None, unpin: None };
        self.change(Change::Pin(Box::new(request))).map(drop)
    }

    /// Pins `to` with the same pin name as `from`, which must be pinned recursively. If `unpins` is set, unpins `from`
    /// in the same transaction.
    pub(super) fn update_pin(&self, from: Cid, to: Cid, unpins: bool) -> Result<(), Error> {
        let pin = Pin { kind: PinKind::Recursive, name: String::new() };
        let unpin = unpins.then_some(from);
        let request = PinRequest { cid: to, pin, update_from: Some(from), unpin };
        self.change(Change::Pin(Box::new(request))).map(drop)
    }

    /// Removes a pin. Removing a recursive pin requires `recursive`.
    pub(super) fn remove_pin(&self, cid: Cid, recursive: bool) -> Result<(), Error> {
        self.change(Change::Unpin { cid, recursive }).map(drop)
    }

    /// Returns the root CID of the mutable file system, or `None` if it was never edited.
    pub(super) fn mfs_root(&self) -> Result<Option<Cid>, Error> {
        let row = self.read(|view| Ok(view.get(Table::Meta, MFS_ROOT)?.map(<[u8]>::to_vec)))?;
        row.map(|row| Cid::try_from(&row[..]).map_err(|cause| damaged(Table::Meta, &cause.to_string())))
            .transpose()
    }

    /// Replaces the root CID of the mutable file system.
    pub(super) fn set_mfs_root(&self, root: Cid) -> Result<(), Error> {
        self.change(Change::Meta(vec![(MFS_ROOT.to_vec(), root.to_bytes())])).map(drop)
    }

    /// Returns the stored IPNS record of a name.
    pub(super) fn name_record(&self, name: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let key = [NAMES, name].concat();
        self.read(|view| Ok(view.get(Table::Meta, &key)?.map(<[u8]>::to_vec)))
    }

    /// Returns the lifetime with which the IPNS record of a name is republished, if one was stored.
    pub(super) fn name_lifetime(&self, name: &[u8]) -> Result<Option<Duration>, Error> {
        let key = [LIFETIMES, name].concat();
        self.read(|view| Ok(view.get(Table::Meta, &key)?.map(|row| Duration::from_nanos(u64_of(row)))))
    }

    /// Replaces the stored IPNS record of a name and its lifetime.
    pub(super) fn set_name_record(
        &self,
        name: &[u8],
        record: Vec<u8>,
        lifetime: Duration,
    ) -> Result<(), Error> {
        let lifetime = u64::try_from(lifetime.as_nanos()).unwrap_or(u64::MAX).to_be_bytes().to_vec();
        let rows = vec![([NAMES, name].concat(), record), ([LIFETIMES, name].concat(), lifetime)];
        self.change(Change::Meta(rows)).map(drop)
    }

    /// Returns one page of the multihashes and sizes of stored blocks, starting after the given multihash.
    pub(super) fn blocks_after(&self, after: Option<&[u8]>) -> Result<Vec<(Vec<u8>, u64)>, Error> {
        Ok(self.page(Table::Sizes, after)?.into_iter().map(|(key, row)| (key, u64_of(&row))).collect())
    }

    fn page(&self, table: Table, after: Option<&[u8]>) -> Result<Vec<Row>, Error> {
        self.read(|view| {
            let mut rows = Vec::new();
            view.scan(table, b"", after, &mut |key, row| {
                rows.push((key.to_vec(), row.to_vec()));
                if rows.len() < PAGE { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            Ok(rows)
        })
    }

    fn read<R>(&self, job: impl FnOnce(&dyn KvRead) -> Result<R, Error>) -> Result<R, Error> {
        read(&self.inner.db, job)
    }

    fn change(&self, change: Change) -> Result<Outcome, Error> {
        let jobs = self.inner.jobs.lock().clone();
        let (done, outcome) = sync_channel(1);
        jobs.ok_or(Error::Stopped)?.send(Job { change, done }).map_err(|_| Error::Stopped)?;
        outcome.recv().map_err(|_| Error::Stopped)?
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Closing the queue ends the writer thread, which must exit before the database closes.
        self.jobs.get_mut().take();
        if let Some(writer) = self.writer.get_mut().take()
            && writer.thread().id() != std::thread::current().id()
        {
            let _ = writer.join();
        }
    }
}

impl net::Blocks for Repo {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        Repo::get(self, cid).ok().flatten().map(Vec::from)
    }

    fn size(&self, cid: &Cid) -> Option<usize> {
        Repo::size(self, cid).ok().flatten().and_then(|size| usize::try_from(size).ok())
    }
}

/// Returns the block that is inlined in an identity CID, or `None` for any other CID.
pub(super) fn inline(cid: &Cid) -> Option<Bytes> {
    (cid.hash().code() == IDENTITY).then(|| Bytes::copy_from_slice(cid.hash().digest()))
}

fn u64_of(row: &[u8]) -> u64 {
    row.first_chunk::<8>().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

/// Extracts the number of the transaction that last wrote a block from the block's row in [`Table::Sizes`].
fn sequence_of(row: &[u8]) -> u64 {
    row.get(8..).map_or(0, u64_of)
}

fn size_row(size: u64, sequence: u64) -> [u8; 16] {
    let mut row = [0; 16];
    row[..8].copy_from_slice(&size.to_be_bytes());
    row[8..].copy_from_slice(&sequence.to_be_bytes());
    row
}

fn pin_of(row: &[u8]) -> Result<Pin, Error> {
    let (kind, name) = match row {
        [0, name @ ..] => (PinKind::Direct, name),
        [1, name @ ..] => (PinKind::Recursive, name),
        _ => return Err(damaged(Table::Pins, "a pin of no kind")),
    };
    Ok(Pin { kind, name: String::from_utf8_lossy(name).into_owned() })
}

fn pin_row(pin: &Pin) -> Vec<u8> {
    let mut row = vec![u8::from(pin.kind == PinKind::Recursive)];
    row.extend_from_slice(pin.name.as_bytes());
    row
}

fn damaged(table: Table, message: &str) -> Error {
    Error::from(store::Error::Damaged { table: table.name(), message: message.to_owned() })
}

#[cfg(test)]
mod tests;
