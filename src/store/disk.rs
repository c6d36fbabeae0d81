//! The tables in LMDB: opening, rebuilding, closing. [`view`] reads them, [`transaction`] and [`commit`] write them.

mod commit;
mod numbers;
mod overlay;
mod place;
mod space;
mod staged;
mod transaction;
mod view;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, WithoutTls};
use parking_lot::{Condvar, Mutex};
use tracing::warn;

use self::commit::Writer;
pub(super) use self::space::LOCKS_FILE;
use self::space::Readers;
pub use self::staged::Staged;
use self::view::Published;
use super::{Error, Table, fatal, kv, pending};

/// Version of the layout of all tables, checked when a database is opened.
pub const FORMAT: &str = "1";

/// In its place while the write-ahead log has writes that LMDB lacks. Builds without a log print it when they refuse.
const FORMAT_LOGGING: &str = "1 with a write-ahead log: start and stop the newer program once";

/// Where [`FORMAT`] is kept, in [`Table::Meta`].
const FORMAT_KEY: &[u8] = b"format";

/// Named tables a database may ever have; room for those to come.
const MAX_TABLES: u32 = 64;

/// Snapshots at a time, of all threads: the blocking pool has 512 threads.
const MAX_READERS: u32 = 1024;

/// Smallest map that is tried when the system grants less than asked for.
const MIN_MAP_SIZE_BYTES: u64 = 16 * 1024 * 1024;

/// Maps are multiples of this, the largest page size in use.
const MAP_UNIT_BYTES: u64 = 64 * 1024;

/// Where a [`Staged`] database is built, within the folder of the database. What lies there is never of use to anyone else.
pub(super) const NEXT: &str = "next";

/// LMDB's name for the file of a database.
pub(super) const DATA_FILE: &str = "data.mdb";

type Rows = Database<'static, Bytes, Bytes>;

/// The database of a peer. Clones share it; it closes with the last one.
#[derive(Clone)]
pub struct Db {
    inner: Arc<Inner>,
    checkpointer: Arc<Checkpointer>,
}

/// How transactions become durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// During bursts in the write-ahead log.
    Logged,
    /// Each by a commit of LMDB.
    Direct,
    /// All at the end: it is [`Staged`], and filled, mostly in the order of the keys.
    Filling,
}

/// The thread that ends bursts. Dropping this ends the last one and waits for the thread.
struct Checkpointer {
    inner: Arc<Inner>,
    thread: Option<JoinHandle<()>>,
}

impl Checkpointer {
    fn start(inner: &Arc<Inner>) -> std::io::Result<Self> {
        let (watched, thread) = (Arc::clone(inner), std::thread::Builder::new().name("checkpoints".into()));
        let thread = (inner.mode == Mode::Logged).then(|| thread.spawn(move || watched.watch_bursts()));
        Ok(Self { inner: Arc::clone(inner), thread: thread.transpose()? })
    }
}

impl Drop for Checkpointer {
    fn drop(&mut self) {
        self.inner.stop_watching();
        // after a panic there the next start reads the log
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Inner {
    /// Taken for the whole of a write transaction. Dropped before `env`, after which the folder may be opened again.
    writer: Mutex<Writer>,
    /// A burst has begun, or the database closes.
    writer_changed: Condvar,
    /// Taken by readers for a clone, by the writer for a swap.
    published: Mutex<Published>,
    env: Env<WithoutTls>,
    tables: [Rows; Table::ALL.len()],
    folder: PathBuf,
    map_size_bytes: u64,
    mode: Mode,
    readers: Readers,
    /// Up to where the file has its place on disk. Taken for the moment of a reservation.
    reserved_bytes: Mutex<u64>,
}

impl Db {
    /// Opens or makes the database in `folder`. `map_size_bytes` is address space, not disk: where the system
    /// grants less it is halved until it does. A process opens a folder once.
    pub fn open(folder: &Path, map_size_bytes: u64) -> Result<Self, Error> {
        Self::open_for(folder, map_size_bytes, Mode::Logged)
    }

    /// As [`Db::open`], without a write-ahead log: for a writer that gathers large transactions itself.
    pub fn open_direct(folder: &Path, map_size_bytes: u64) -> Result<Self, Error> {
        Self::open_for(folder, map_size_bytes, Mode::Direct)
    }

    fn open_for(folder: &Path, map_size_bytes: u64, mode: Mode) -> Result<Self, Error> {
        let failed = |message: String| Error::Open { folder: folder.to_owned(), message };
        if mode == Mode::Filling {
            make_folder(folder).map_err(|e| failed(e.to_string()))?;
        } else if !super::exists(folder) {
            // A crash during the first start leaves no half-made file, so an empty `data.mdb` always means damage.
            Staged::build(folder, map_size_bytes, |_, _| Ok::<_, Error>(()))?.0.commit()?;
        } else if mode == Mode::Logged && folder.join(DATA_FILE).metadata().is_ok_and(|file| file.len() == 0)
        {
            // LMDB would take it for a new database.
            return Err(Error::Page { path: folder.join(DATA_FILE), table: "header".into(), page: 0 });
        }
        space::place_locks(folder);
        let opened = open_env(folder, map_size_bytes, mode == Mode::Filling);
        let (env, map_size_bytes) = opened.map_err(|e| place::failed(folder, &e))?;
        let last = env.read_txn().map_err(|e| place::failed(folder, &e))?.id();
        let tables = open_tables(&env).map_err(|e| place::failed(folder, &e))?;
        let inner = Arc::new(Inner {
            writer: Mutex::new(Writer::new()),
            writer_changed: Condvar::new(),
            published: Mutex::default(),
            env,
            tables,
            folder: folder.to_owned(),
            map_size_bytes,
            mode,
            readers: Readers::default(),
            reserved_bytes: Mutex::new(0),
        });
        let checkpointer = Arc::new(Checkpointer::start(&inner).map_err(|e| failed(e.to_string()))?);
        let db = Self { inner, checkpointer };
        db.check_format()?;
        db.inner.recover()?;
        db.check_number(last as u64)?;
        db.checkpoint();
        db.inner.reserve();
        // where that has failed, the thread tries again
        db.inner.writer_changed.notify_one();
        if mode != Mode::Filling {
            place::warn_of_network(folder);
        }
        Ok(db)
    }

    /// Replaces the whole database by what `job` writes into an empty one, given after the old one, and the unpins that the
    /// daemon had still to do. It may take as many transactions as it likes, and a file of its own in the folder it is given; until all of
    /// it is durable, nothing of the old database is touched, and then the new one takes its place in one step. Closes
    /// the database: this must be its last handle.
    pub fn rebuild<R, E: From<Error>>(
        self,
        job: impl FnOnce(&Self, &Self, &Path) -> Result<R, E>,
    ) -> Result<R, E> {
        let (folder, map_size_bytes) = (self.inner.folder.clone(), self.inner.map_size_bytes);
        let old = self.into_last()?;
        let (staged, answer) = Staged::build(&folder, map_size_bytes, |db, scratch| {
            let answer = job(&old, db, scratch)?;
            pending::note_unpins(db, &pending::unpins(&old)?)?;
            Ok::<_, E>(answer)
        })?;
        drop(old);
        staged.commit()?;
        Ok(answer)
    }

    /// This handle, if there is no other.
    fn into_last(self) -> Result<Self, Error> {
        let is_last = Arc::strong_count(&self.checkpointer) == 1;
        if is_last { Ok(self) } else { Err(Error::Database("it is still in use".into())) }
    }

    /// Gives this handle up and waits until all others are dropped, so that the folder can be opened again or moved. False
    /// where another handle is left after `limit`. Blocks.
    pub fn close(self, limit: Duration) -> bool {
        let closing = heed::env_closing_event(self.folder());
        drop(self);
        closing.is_none_or(|closing| closing.wait_timeout(limit))
    }

    /// Where it lies.
    pub fn folder(&self) -> &Path {
        &self.inner.folder
    }

    /// Bytes on disk.
    pub fn size_bytes(&self) -> Result<u64, Error> {
        self.inner.env.real_disk_size().map_err(|e| self.inner.error(e))
    }

    /// Bytes that a table takes.
    pub fn bytes_of(&self, table: Table) -> Result<u64, Error> {
        let transaction = self.inner.env.read_txn().map_err(|e| self.inner.error(e))?;
        let stat = self.inner.rows(table).stat(&transaction).map_err(|e| self.inner.error(e))?;
        let n_pages = stat.branch_pages + stat.leaf_pages + stat.overflow_pages;
        Ok(n_pages as u64 * u64::from(stat.page_size))
    }

    /// Rows of a table.
    pub fn len(&self, table: Table) -> Result<u64, Error> {
        kv::read(self, |view| view.len(table))
    }

    /// Reads the format version, or writes it into a new database.
    fn check_format(&self) -> Result<(), Error> {
        let inner = &self.inner;
        let refused = |found: &[u8]| {
            let found = String::from_utf8_lossy(found).into_owned();
            // Every release writes a number here, before any other row.
            match found.starts_with(|c| matches!(c, '1'..='9')) {
                true => Error::Format { folder: inner.folder.clone(), found },
                false => {
                    Error::damaged_row(&inner.folder, Table::Meta.name(), format!("the format is {found:?}"))
                }
            }
        };
        kv::write(self, |transaction| match transaction.get(Table::Meta, FORMAT_KEY)? {
            Some(found) if found == FORMAT.as_bytes() || found == FORMAT_LOGGING.as_bytes() => Ok(()),
            Some(found) => Err(refused(found)),
            None => {
                for table in Table::ALL {
                    if transaction.len(table)? > 0 {
                        return Err(refused(b""));
                    }
                }
                transaction.put(Table::Meta, FORMAT_KEY, FORMAT.as_bytes())
            }
        })
    }
}

fn make_folder(folder: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)
}

#[allow(unsafe_code, reason = "LMDB maps a file: only we write it, under LMDB's own locks")]
fn open_env(
    folder: &Path,
    asked_bytes: u64,
    is_filling: bool,
) -> Result<(Env<WithoutTls>, u64), heed::Error> {
    let mut size = asked_bytes.max(MIN_MAP_SIZE_BYTES) / MAP_UNIT_BYTES * MAP_UNIT_BYTES;
    loop {
        let mut options = EnvOpenOptions::new().read_txn_without_tls();
        options.max_dbs(MAX_TABLES).max_readers(MAX_READERS);
        options.map_size(usize::try_from(size).unwrap_or(usize::MAX / 2));
        if is_filling {
            // SAFETY: it weakens durability alone, and what is being filled is not used until it has been synced
            unsafe { options.flags(EnvFlags::NO_SYNC) };
        }
        // SAFETY: the folder is this peer's own, locked by `cluster.lock`; no flag that weakens LMDB's locks is set
        let opened = unsafe { options.open(folder) };
        match opened {
            Ok(env) => {
                // places of readers that were killed
                env.clear_stale_readers()?;
                if size < asked_bytes / MAP_UNIT_BYTES * MAP_UNIT_BYTES {
                    warn!(
                        target: "service",
                        "the system does not grant a map of {asked_bytes} bytes; using {size} bytes"
                    );
                }
                return Ok((env, size));
            }
            Err(heed::Error::Io(cause)) if is_too_large(&cause) && size / 2 >= MIN_MAP_SIZE_BYTES => {
                size = size / 2 / MAP_UNIT_BYTES * MAP_UNIT_BYTES;
            }
            Err(cause) => return Err(cause),
        }
    }
}

/// Whether the system refused a map for its size: no address space, limits, more than it can count.
fn is_too_large(cause: &std::io::Error) -> bool {
    use rustix::io::Errno;
    Errno::from_io_error(cause)
        .is_some_and(|errno| matches!(errno, Errno::NOMEM | Errno::INVAL | Errno::OVERFLOW | Errno::FBIG))
}

fn open_tables(env: &Env<WithoutTls>) -> Result<[Rows; Table::ALL.len()], heed::Error> {
    let transaction = env.write_txn()?;
    let opened = env.create_databases_and_commit(transaction, |opener, transaction| {
        let mut open = |table: Table| opener.create_database::<Bytes, Bytes>(transaction, Some(table.name()));
        let tables = [
            open(Table::Meta)?,
            open(Table::Blocks)?,
            open(Table::Heads)?,
            open(Table::Adds)?,
            open(Table::Tombs)?,
            open(Table::Values)?,
            open(Table::Journal)?,
            open(Table::Unfinished)?,
            open(Table::Sizes)?,
            open(Table::Pins)?,
            open(Table::RaftLog)?,
            open(Table::RaftState)?,
            open(Table::RaftRecent)?,
            open(Table::Pending)?,
            open(Table::Former)?,
            open(Table::Events)?,
            open(Table::Index)?,
            open(Table::IndexState)?,
            open(Table::Merged)?,
        ];
        Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit(tables))
    })?;
    match opened {
        CommitOrAbort::Commit(tables) => Ok(tables),
        CommitOrAbort::Abort(()) => Err(heed::Error::Io(std::io::Error::other("tables were not made"))),
    }
}

impl Inner {
    fn rows(&self, table: Table) -> &Rows {
        &self.tables[table as usize]
    }

    fn error(&self, cause: heed::Error) -> Error {
        if let Some(damage) = place::damage(&self.folder, &cause) {
            return damage;
        }
        match cause {
            heed::Error::Mdb(heed::MdbError::Panic) => {
                fatal::report(&self.folder, &cause);
                Error::Database(cause.to_string())
            }
            heed::Error::Mdb(heed::MdbError::MapFull) => Error::Full { map_size_bytes: self.map_size_bytes },
            // LMDB's error for a write that was cut short
            heed::Error::Io(cause) if cause.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error()) => {
                Error::DiskFull(format!("{cause}; the disk may be full"))
            }
            heed::Error::Io(cause) if cause.kind() == std::io::ErrorKind::StorageFull => {
                Error::DiskFull(cause.to_string())
            }
            cause => Error::Database(cause.to_string()),
        }
    }

    /// As [`Inner::error`], for a commit. LMDB reveals only to the next transaction that the failure was fatal.
    fn commit_error(&self, cause: heed::Error) -> Error {
        if let Err(heed::Error::Mdb(heed::MdbError::Panic)) = self.env.read_txn() {
            fatal::report(&self.folder, &cause);
        }
        self.error(cause)
    }

    fn is_filling(&self) -> bool {
        self.mode == Mode::Filling
    }
}

#[cfg(test)]
mod tests;
