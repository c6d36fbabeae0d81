//! The LMDB implementation of the tables: opening, rebuilding and closing a database.
//!
//! [`view`] implements reads; [`transaction`] and [`commit`] implement writes.

mod capacity;
pub(super) mod checksums;
mod commit;
mod filesystem;
mod index_watermark;
mod overlay;
pub(super) mod platform;
mod salvage;
mod space;
mod staged;
mod transaction;
mod view;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, WithoutTls};
use parking_lot::{Condvar, Mutex};
use tracing::warn;

use self::checksums::Checksums;
use self::commit::Writer;
pub use self::salvage::Salvage;
pub(super) use self::space::LOCKS_FILE;
use self::space::Readers;
pub use self::staged::Staged;
use self::view::Published;
use super::{Error, Table, fatal, kv, meta, outbox};

/// Version of the layout of all tables, checked when a database is opened.
pub const FORMAT: &str = "1";

/// The format version that is stored while the write-ahead log may hold writes that LMDB lacks.
/// Older releases print this text when they refuse to open the database, so it is worded as an
/// instruction to the user.
const FORMAT_LOGGING: &str = "1 with a write-ahead log: start and stop the newer program once";

/// Maximum number of named LMDB tables, with headroom for future ones.
const MAX_TABLES: u32 = 64;

/// Maximum number of concurrent read transactions. Tokio's blocking pool alone has 512 threads.
const MAX_READERS: u32 = 1024;

/// The smallest memory map to try if the system refuses the requested size.
const MIN_MAP_SIZE_BYTES: u64 = 16 * 1024 * 1024;

/// Map sizes are rounded down to a multiple of this value, the largest page size in common use.
const MAP_UNIT_BYTES: u64 = 64 * 1024;

/// The subdirectory in which a [`Staged`] database is built. Leftovers in it can always be deleted.
pub(super) const STAGING_DIR: &str = "next";

/// The name of LMDB's data file.
pub(super) const DATA_FILE: &str = "data.mdb";

type RawTable = Database<'static, Bytes, Bytes>;

/// A handle to a peer's database. Clones share the database, which closes when the last handle is
/// dropped.
#[derive(Clone)]
pub struct Db {
    inner: Arc<Inner>,
    checkpointer: Arc<Checkpointer>,
}

/// How transactions become durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Through the write-ahead log during write bursts, and otherwise by an LMDB commit.
    Logged,
    /// Each transaction is made durable by its own LMDB commit.
    Direct,
    /// By a single sync at the end. Used to fill a [`Staged`] database, mostly in key order.
    Filling,
}

/// Owns the thread that checkpoints when a write burst ends. Dropping it runs a final checkpoint
/// and joins the thread.
struct Checkpointer {
    inner: Arc<Inner>,
    thread: Option<JoinHandle<()>>,
}

impl Checkpointer {
    fn start(inner: &Arc<Inner>) -> std::io::Result<Self> {
        let mut thread = None;
        if inner.mode == Mode::Logged {
            let watched = Arc::clone(inner);
            let builder = std::thread::Builder::new().name("checkpoints".into());
            thread = Some(builder.spawn(move || watched.run_checkpointer())?);
        }

        Ok(Self {
            inner: Arc::clone(inner),
            thread,
        })
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.inner.stop_checkpointer();
        // If the thread panicked, the next start replays the write-ahead log.
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

struct Inner {
    /// The write lock, held for the whole of a write transaction. It is declared before `env` so
    /// that the write-ahead log is closed first when the database is dropped.
    writer: Mutex<Writer>,
    /// Wakes the checkpoint thread when a write burst begins or the database closes.
    writer_changed: Condvar,
    /// The latest in-memory overlay of the writes that are only in the write-ahead log. Readers
    /// lock it only to clone it, and the writer only to swap it.
    published: Mutex<Published>,
    env: Env<WithoutTls>,
    tables: [RawTable; Table::ALL.len()],
    checksums: Checksums,
    /// Whether damage is reported to [`fatal`].
    is_damage_fatal: AtomicBool,
    dir: PathBuf,
    map_size_bytes: u64,
    mode: Mode,
    readers: Readers,
    /// The file offset up to which disk space has been preallocated.
    reserved_bytes: Mutex<u64>,
}

impl Db {
    /// Opens or creates the database in a directory. A process can have a directory open only once.
    ///
    /// `map_size_bytes` is address space, not disk space. If the system refuses that size, it is
    /// halved until accepted.
    pub fn open(dir: &Path, map_size_bytes: u64) -> Result<Self, Error> {
        Self::open_for(dir, map_size_bytes, Mode::Logged)
    }

    /// Like [`Db::open`], but without a write-ahead log, for a writer that batches its writes into
    /// large transactions.
    pub fn open_direct(dir: &Path, map_size_bytes: u64) -> Result<Self, Error> {
        Self::open_for(dir, map_size_bytes, Mode::Direct)
    }

    fn open_for(dir: &Path, map_size_bytes: u64, mode: Mode) -> Result<Self, Error> {
        platform::check(dir)?;
        let map_size_bytes = platform::limit_map(map_size_bytes);
        prepare_directory(dir, map_size_bytes, mode)?;
        space::preallocate_lock_file(dir)?;

        let opened = open_env(dir, map_size_bytes, mode == Mode::Filling);
        let (env, map_size_bytes) = opened.map_err(|e| filesystem::failed(dir, &e))?;
        let last_transaction = env
            .read_txn()
            .map_err(|e| filesystem::failed(dir, &e))?
            .id();
        let tables = open_tables(&env, Table::ALL.map(Table::name))
            .map_err(|e| filesystem::failed(dir, &e))?;
        let checksums = Checksums::open(&env, last_transaction == 0)
            .map_err(|e| filesystem::failed(dir, &e))?;

        let inner = Arc::new(Inner {
            writer: Mutex::new(Writer::new()),
            writer_changed: Condvar::new(),
            published: Mutex::default(),
            env,
            tables,
            checksums,
            is_damage_fatal: AtomicBool::new(false),
            dir: dir.to_owned(),
            map_size_bytes,
            mode,
            readers: Readers::default(),
            reserved_bytes: Mutex::new(0),
        });
        let checkpointer = Checkpointer::start(&inner).map_err(|cause| open_failed(dir, &cause))?;
        let db = Self {
            inner,
            checkpointer: Arc::new(checkpointer),
        };

        db.check_checksum_watermark(last_transaction as u64)?;
        db.check_format()?;
        db.inner.recover()?;
        db.check_index_watermark(last_transaction as u64)?;
        db.checkpoint();
        db.inner.reserve();
        // If the checkpoint above failed, the checkpoint thread retries it.
        db.inner.writer_changed.notify_one();

        if mode != Mode::Filling {
            filesystem::warn_if_networked(dir);
        }
        Ok(db)
    }

    /// Atomically replaces the database with a new one that `job` fills. Unpins that the IPFS
    /// daemon has yet to perform are copied to the new database.
    ///
    /// `job` receives the old database, the empty new one and a directory for temporary files, and
    /// may use any number of transactions. The old database is untouched until the new one is
    /// durable. This call closes the database, so it fails if another handle exists.
    pub fn rebuild<R, E: From<Error>>(
        self,
        job: impl FnOnce(&Self, &Self, &Path) -> Result<R, E>,
    ) -> Result<R, E> {
        let (staged, result) = self.stage_replacement(job)?;
        staged.commit()?;
        Ok(result)
    }

    /// Like [`Db::rebuild`], but leaves the installation to the caller, who can first back up the
    /// closed database.
    pub fn stage_replacement<R, E: From<Error>>(
        self,
        job: impl FnOnce(&Self, &Self, &Path) -> Result<R, E>,
    ) -> Result<(Staged, R), E> {
        let dir = self.inner.dir.clone();
        let map_size_bytes = self.inner.map_size_bytes;
        let old = self.into_last()?;

        let (staged, result) = Staged::build(&dir, map_size_bytes, |db, scratch| {
            let result = job(&old, db, scratch)?;
            outbox::enqueue_unpins(db, &outbox::unpins(&old)?)?;
            Ok::<_, E>(result)
        })?;
        drop(old);
        Ok((staged, result))
    }

    /// Returns this handle, or an error if the database has other handles.
    fn into_last(self) -> Result<Self, Error> {
        let is_last = Arc::strong_count(&self.checkpointer) == 1;
        if is_last {
            Ok(self)
        } else {
            Err(Error::Database("it is still in use".into()))
        }
    }

    /// Drops this handle and blocks until the database is closed, so that its directory can be
    /// reopened or moved. Returns false if another handle still exists after `limit`.
    pub fn close(self, limit: Duration) -> bool {
        let closing = heed::env_closing_event(self.folder());
        drop(self);
        closing.is_none_or(|closing| closing.wait_timeout(limit))
    }

    /// From now on, damage that any read or write meets also resolves [`fatal::failure`]. A running
    /// peer needs this, because it would otherwise serve an incomplete pinset.
    pub fn make_damage_fatal(&self) {
        self.inner.is_damage_fatal.store(true, Ordering::Relaxed);
    }

    /// Returns the database's directory.
    pub fn folder(&self) -> &Path {
        &self.inner.dir
    }

    /// Returns the size of the data file in bytes.
    pub fn size_bytes(&self) -> Result<u64, Error> {
        self.inner
            .env
            .real_disk_size()
            .map_err(|e| self.inner.error(e))
    }

    /// Returns the size of a table's pages in bytes.
    pub fn bytes_of(&self, table: Table) -> Result<u64, Error> {
        let transaction = self.inner.env.read_txn().map_err(|e| self.inner.error(e))?;
        let stat = self
            .inner
            .rows(table)
            .stat(&transaction)
            .map_err(|e| self.inner.error(e))?;

        let n_pages = stat.branch_pages + stat.leaf_pages + stat.overflow_pages;
        Ok(n_pages as u64 * u64::from(stat.page_size))
    }

    /// Returns the size of the pages of all tables and their checksums in bytes.
    fn table_bytes(&self) -> Result<u64, Error> {
        let inner = &*self.inner;
        let transaction = inner.env.read_txn().map_err(|e| inner.error(e))?;

        let mut n_bytes = 0;
        for table in inner.tables.iter().chain(inner.checksums.tables()) {
            let stat = table.stat(&transaction).map_err(|e| inner.error(e))?;
            n_bytes += stat.non_free_page_size() as u64;
        }
        Ok(n_bytes)
    }

    /// Returns the number of rows in a table.
    pub fn len(&self, table: Table) -> Result<u64, Error> {
        kv::read(self, |view| view.len(table))
    }

    /// Verifies the format version, or writes it if the database is new.
    fn check_format(&self) -> Result<(), Error> {
        let dir = &self.inner.dir;
        kv::write(self, |transaction| {
            if let Some(found) = transaction.get(Table::Meta, meta::FORMAT)? {
                let is_known = found == FORMAT.as_bytes() || found == FORMAT_LOGGING.as_bytes();
                return if is_known {
                    Ok(())
                } else {
                    Err(format_error(dir, found))
                };
            }

            for table in Table::ALL {
                if transaction.len(table)? > 0 {
                    return Err(format_error(dir, b""));
                }
            }
            transaction.put(Table::Meta, meta::FORMAT, FORMAT.as_bytes())
        })
    }
}

/// Creates what LMDB needs to open `dir`, and refuses a data file that has been emptied.
fn prepare_directory(dir: &Path, map_size_bytes: u64, mode: Mode) -> Result<(), Error> {
    if mode == Mode::Filling {
        return create_private_dir(dir).map_err(|cause| open_failed(dir, &cause));
    }

    if !super::exists(dir) {
        // Build the new database in a subdirectory and rename it into place. A crash then leaves no
        // partial file, so an empty `data.mdb` always means damage.
        let (staged, ()) = Staged::build(dir, map_size_bytes, |_, _| Ok::<_, Error>(()))?;
        return staged.commit();
    }

    // LMDB would treat an empty file as a new database.
    let path = dir.join(DATA_FILE);
    if mode == Mode::Logged && path.metadata().is_ok_and(|file| file.len() == 0) {
        return Err(Error::Page {
            path,
            table: "header".into(),
            page: 0,
        });
    }
    Ok(())
}

fn open_failed(dir: &Path, cause: &std::io::Error) -> Error {
    Error::Open {
        folder: dir.to_owned(),
        message: cause.to_string(),
    }
}

/// Returns the error for a format version that this release cannot read.
fn format_error(dir: &Path, found: &[u8]) -> Error {
    let found = String::from_utf8_lossy(found).into_owned();

    // Every release writes a version number before any other row, so anything else is damage.
    if found.starts_with(|c| matches!(c, '1'..='9')) {
        Error::Format {
            folder: dir.to_owned(),
            found,
        }
    } else {
        Error::damaged_row(dir, Table::Meta.name(), format!("the format is {found:?}"))
    }
}

fn create_private_dir(dir: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
}

#[allow(
    unsafe_code,
    reason = "LMDB memory-maps a file that is modified only under LMDB's locks"
)]
fn open_env(
    dir: &Path,
    requested_bytes: u64,
    is_filling: bool,
) -> Result<(Env<WithoutTls>, u64), heed::Error> {
    let mut size = requested_bytes.max(MIN_MAP_SIZE_BYTES) / MAP_UNIT_BYTES * MAP_UNIT_BYTES;
    loop {
        let mut options = EnvOpenOptions::new().read_txn_without_tls();
        options.max_dbs(MAX_TABLES).max_readers(MAX_READERS);
        options.map_size(size as usize);

        if is_filling {
            // SAFETY: `NO_SYNC` weakens only durability, and a staged database is not used until it
            // has been synced.
            unsafe { options.flags(EnvFlags::NO_SYNC) };
        }
        // SAFETY: `cluster.lock` reserves the directory for this peer, and no flag that weakens
        // LMDB's locking is set.
        let opened = unsafe { options.open(dir) };

        match opened {
            Ok(env) => {
                // Free the reader slots of processes that were killed.
                env.clear_stale_readers()?;
                if size < requested_bytes / MAP_UNIT_BYTES * MAP_UNIT_BYTES {
                    warn!(
                        target: "service",
                        "the system does not grant a map of {requested_bytes} bytes; using \
                         {size} bytes"
                    );
                }
                return Ok((env, size));
            }
            Err(heed::Error::Io(cause))
                if is_too_large(&cause) && size / 2 >= MIN_MAP_SIZE_BYTES =>
            {
                size = size / 2 / MAP_UNIT_BYTES * MAP_UNIT_BYTES;
            }
            Err(cause) => return Err(cause),
        }
    }
}

/// Whether an error means that the memory map exceeds the address space, a resource limit or the
/// offset range.
fn is_too_large(cause: &std::io::Error) -> bool {
    use rustix::io::Errno;
    Errno::from_io_error(cause).is_some_and(|errno| {
        matches!(
            errno,
            Errno::NOMEM | Errno::INVAL | Errno::OVERFLOW | Errno::FBIG
        )
    })
}

/// Opens the tables with these names, and creates those that are missing.
fn open_tables<const N: usize>(
    env: &Env<WithoutTls>,
    names: [impl AsRef<str>; N],
) -> Result<[RawTable; N], heed::Error> {
    let transaction = env.write_txn()?;
    let opened = env.create_databases_and_commit(transaction, |opener, transaction| {
        let mut tables = Vec::with_capacity(N);
        for name in &names {
            tables.push(opener.create_database::<Bytes, Bytes>(transaction, Some(name.as_ref()))?);
        }

        Ok::<_, heed::Error>(match <[_; N]>::try_from(tables) {
            Ok(tables) => CommitOrAbort::Commit(tables),
            Err(_) => CommitOrAbort::Abort(()),
        })
    })?;

    match opened {
        CommitOrAbort::Commit(tables) => Ok(tables),
        CommitOrAbort::Abort(()) => Err(heed::Error::Io(std::io::Error::other(
            "tables were not made",
        ))),
    }
}

impl Inner {
    fn rows(&self, table: Table) -> &RawTable {
        &self.tables[table as usize]
    }

    fn error(&self, cause: heed::Error) -> Error {
        if let Some(damage) = filesystem::damage(&self.dir, &cause) {
            return self.on_damage(damage);
        }

        match cause {
            heed::Error::Mdb(heed::MdbError::Panic) => {
                fatal::report(&self.dir, &cause);
                Error::Database(cause.to_string())
            }
            heed::Error::Mdb(heed::MdbError::MapFull) => Error::Full {
                map_size_bytes: self.map_size_bytes,
            },
            // LMDB reports a short write as `EIO`.
            heed::Error::Io(cause)
                if cause.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) =>
            {
                Error::DiskFull(format!("{cause}; the disk may be full"))
            }
            heed::Error::Io(cause) if cause.kind() == std::io::ErrorKind::StorageFull => {
                Error::DiskFull(cause.to_string())
            }
            cause => Error::Database(cause.to_string()),
        }
    }

    fn on_damage(&self, damage: Error) -> Error {
        if self.is_damage_fatal.load(Ordering::Relaxed) {
            fatal::report_damage(&damage);
        }
        damage
    }

    /// Like [`Inner::error`], for a failed commit. Only the next transaction reveals whether LMDB's
    /// failure was fatal.
    fn commit_error(&self, cause: heed::Error) -> Error {
        if let Err(heed::Error::Mdb(heed::MdbError::Panic)) = self.env.read_txn() {
            fatal::report(&self.dir, &cause);
        }
        self.error(cause)
    }

    fn is_filling(&self) -> bool {
        self.mode == Mode::Filling
    }
}

#[cfg(test)]
mod tests;
