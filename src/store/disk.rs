//! The tables in LMDB.

mod numbers;
mod place;
mod space;

use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use heed::types::Bytes;
use heed::{
    CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, MdbError, PutFlags, RoTxn, RwTxn, WithoutTls,
};
use parking_lot::Mutex;
use tracing::warn;

use self::space::Readers;
use super::kv::{is_long, physical, physical_prefix, unwrap_long, wrap_long};
use super::{Error, Kv, KvRead, KvWrite, Outcome, Reads, Table, Visit, pending};

/// Version of the layout of all tables, checked when a database is opened.
pub const FORMAT: &str = "1";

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

/// Where [`Db::rebuild`] builds, within the folder of the database. What lies there is never of use to anyone else.
const NEXT: &str = "next";

/// LMDB's name for the file of a database.
const DATA_FILE: &str = "data.mdb";

type Rows = Database<'static, Bytes, Bytes>;

/// The database of a peer. Clones share it; it closes with the last one.
#[derive(Clone)]
pub struct Db {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env<WithoutTls>,
    tables: [Rows; Table::ALL.len()],
    folder: PathBuf,
    map_size_bytes: u64,
    /// Whether this is being filled by [`Db::rebuild`], mostly in the order of the keys.
    is_filling: bool,
    readers: Readers,
    /// Up to where the file has its place on disk. Taken for the moment of a reservation.
    reserved_bytes: Mutex<u64>,
    /// Whether transactions note their number, see [`numbers`].
    is_numbered: AtomicBool,
}

impl Db {
    /// Opens or makes the database in `folder`. `map_size_bytes` is address space, not disk: where the system
    /// grants less it is halved until it does. A process opens a folder once.
    pub fn open(folder: &Path, map_size_bytes: u64) -> Result<Self, Error> {
        let db = Self::open_for(folder, map_size_bytes, false)?;
        place::warn_of_network(folder);
        Ok(db)
    }

    fn open_for(folder: &Path, map_size_bytes: u64, is_filling: bool) -> Result<Self, Error> {
        let failed = |message: String| Error::Open { folder: folder.to_owned(), message };
        make_folder(folder).map_err(|e| failed(e.to_string()))?;
        space::place_locks(folder);
        let opened = open_env(folder, map_size_bytes, is_filling);
        let (env, map_size_bytes) = opened.map_err(|e| place::failed(folder, &e))?;
        let last = env.read_txn().map_err(|e| place::failed(folder, &e))?.id();
        let tables = open_tables(&env).map_err(|e| place::failed(folder, &e))?;
        let folder = folder.to_owned();
        let (readers, reserved_bytes) = (Readers::default(), Mutex::new(0));
        let is_numbered = AtomicBool::new(false);
        let inner =
            Inner { env, tables, folder, map_size_bytes, is_filling, readers, reserved_bytes, is_numbered };
        let db = Self { inner: Arc::new(inner) };
        db.check_format()?;
        db.check_number(last as u64)?;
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
        let in_use = || Error::Database("it is still in use".into());
        let old = Self { inner: Arc::new(Arc::into_inner(self.inner).ok_or_else(in_use)?) };
        let failed = |e: std::io::Error| Error::Open { folder: folder.clone(), message: e.to_string() };
        let next = folder.join(NEXT);
        remove_folder(&next).map_err(failed)?;
        let built = Self::open_for(&next, map_size_bytes, true).map_err(E::from).and_then(|db| {
            let answer = job(&old, &db, &next)?;
            pending::note_unpins(&db, &pending::unpins(&old)?)?;
            db.inner.env.force_sync().map_err(|e| db.inner.error(e))?;
            drop(Arc::into_inner(db.inner).ok_or_else(in_use)?);
            Ok(answer)
        });
        drop(old);
        if built.is_ok() {
            replace_file(&next.join(DATA_FILE), &folder.join(DATA_FILE)).map_err(failed)?;
        }
        // what is left behind is removed by the next rebuild
        let _ = remove_folder(&next);
        built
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
        let transaction = self.inner.env.read_txn().map_err(|e| self.inner.error(e))?;
        self.inner.rows(table).len(&transaction).map_err(|e| self.inner.error(e))
    }

    /// Reads the format version, or writes it into a new database.
    fn check_format(&self) -> Result<(), Error> {
        let inner = &self.inner;
        let refused = |found: &[u8]| Error::Format {
            folder: inner.folder.clone(),
            found: String::from_utf8_lossy(found).into_owned(),
        };
        super::kv::write(self, |transaction| match transaction.get(Table::Meta, FORMAT_KEY)? {
            Some(found) if found == FORMAT.as_bytes() => Ok(()),
            Some(found) => Err(refused(found)),
            None => {
                for table in Table::ALL {
                    let mut is_used = false;
                    transaction.scan(table, b"", None, &mut |_, _| {
                        is_used = true;
                        ControlFlow::Break(())
                    })?;
                    if is_used {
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

fn remove_folder(folder: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(cause) if cause.kind() != std::io::ErrorKind::NotFound => Err(cause),
        _ => Ok(()),
    }
}

/// Puts one durable file in the place of another; both steps are on disk when this returns.
fn replace_file(next: &Path, target: &Path) -> std::io::Result<()> {
    std::fs::File::open(next)?.sync_all()?;
    std::fs::rename(next, target)?;
    match target.parent() {
        Some(folder) => std::fs::File::open(folder)?.sync_all(),
        None => Ok(()),
    }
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
        match cause {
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

    fn get<'t>(&self, transaction: &'t RoTxn, table: Table, key: &[u8]) -> Result<Option<&'t [u8]>, Error> {
        let stored = physical(key);
        let row = self.rows(table).get(transaction, &stored).map_err(|e| self.error(e))?;
        match row {
            Some(row) if is_long(&stored) => Ok(Some(unwrap_long(table, row)?.1)),
            row => Ok(row),
        }
    }

    fn scan(
        &self,
        transaction: &RoTxn,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let stored_prefix = physical_prefix(prefix);
        let after = after.map(physical);
        let from = match &after {
            Some(after) if after.as_ref() >= stored_prefix => Bound::Excluded(after.as_ref()),
            // LMDB has no empty keys, and will not look for one
            _ if stored_prefix.is_empty() => Bound::Unbounded,
            _ => Bound::Included(stored_prefix),
        };
        let range =
            self.rows(table).range(transaction, &(from, Bound::Unbounded)).map_err(|e| self.error(e))?;
        for row in range {
            let (stored, row) = row.map_err(|e| self.error(e))?;
            if !stored.starts_with(stored_prefix) {
                break;
            }
            let (key, value) = if is_long(stored) { unwrap_long(table, row)? } else { (stored, row) };
            if key.starts_with(prefix) && visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn scan_back(
        &self,
        transaction: &RoTxn,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let stored_prefix = physical_prefix(prefix);
        let end = end_of(stored_prefix);
        let before = before.map(physical);
        let until = match (&before, &end) {
            (Some(before), Some(end)) if before.as_ref() > end.as_slice() => Bound::Excluded(end.as_slice()),
            (Some(before), _) => Bound::Excluded(before.as_ref()),
            (None, Some(end)) => Bound::Excluded(end.as_slice()),
            (None, None) => Bound::Unbounded,
        };
        let range = self.rows(table).rev_range(transaction, &(Bound::Unbounded, until));
        for row in range.map_err(|e| self.error(e))? {
            let (stored, row) = row.map_err(|e| self.error(e))?;
            if !stored.starts_with(stored_prefix) {
                break;
            }
            let (key, value) = if is_long(stored) { unwrap_long(table, row)? } else { (stored, row) };
            if key.starts_with(prefix) && visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// The first key behind all that begin with a prefix; `None` where there is none.
fn end_of(prefix: &[u8]) -> Option<Vec<u8>> {
    let length = prefix.iter().rposition(|byte| *byte < u8::MAX)? + 1;
    let mut end = prefix[..length].to_vec();
    end[length - 1] += 1;
    Some(end)
}

struct Snapshot<'a> {
    inner: &'a Inner,
    transaction: RoTxn<'a, WithoutTls>,
    /// Goes last.
    _reading: Reading<'a>,
}

/// The entry of a snapshot among those that are read.
struct Reading<'a> {
    readers: &'a Readers,
    id: usize,
}

impl Drop for Reading<'_> {
    fn drop(&mut self) {
        self.readers.leave(self.id);
    }
}

struct Transaction<'a> {
    inner: &'a Inner,
    transaction: RwTxn<'a>,
    /// Whether it has written anything.
    is_changed: bool,
}

/// A transaction of LMDB, whatever else it can do.
trait View {
    fn parts(&self) -> (&Inner, &RoTxn<'_>);
}

impl View for Snapshot<'_> {
    fn parts(&self) -> (&Inner, &RoTxn<'_>) {
        (self.inner, &self.transaction)
    }
}

impl View for Transaction<'_> {
    fn parts(&self) -> (&Inner, &RoTxn<'_>) {
        (self.inner, &self.transaction)
    }
}

impl<T: View> KvRead for T {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        let (inner, transaction) = self.parts();
        inner.get(transaction, table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let (inner, transaction) = self.parts();
        inner.scan(transaction, table, prefix, after, visit)
    }

    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let (inner, transaction) = self.parts();
        inner.scan_back(transaction, table, prefix, before, visit)
    }

    fn len(&self, table: Table) -> Result<u64, Error> {
        let (inner, transaction) = self.parts();
        inner.rows(table).len(transaction).map_err(|e| inner.error(e))
    }
}

impl KvWrite for Transaction<'_> {
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.is_changed = true;
        let stored = physical(key);
        let rows = self.inner.rows(table);
        if is_long(&stored) {
            return rows
                .put(&mut self.transaction, &stored, &wrap_long(key, value))
                .map_err(|e| self.inner.error(e));
        }
        // keys that come in order fill their pages; one that does not is put in its place
        if self.inner.is_filling && table == Table::Values {
            match rows.put_with_flags(&mut self.transaction, PutFlags::APPEND, &stored, value) {
                Err(heed::Error::Mdb(MdbError::KeyExist)) => {}
                put => return put.map_err(|e| self.inner.error(e)),
            }
        }
        rows.put(&mut self.transaction, &stored, value).map_err(|e| self.inner.error(e))
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<bool, Error> {
        let rows = self.inner.rows(table);
        let was_there =
            rows.delete(&mut self.transaction, &physical(key)).map_err(|e| self.inner.error(e))?;
        self.is_changed |= was_there;
        Ok(was_there)
    }

    fn clear(&mut self, table: Table) -> Result<(), Error> {
        self.is_changed = true;
        self.inner.rows(table).clear(&mut self.transaction).map_err(|e| self.inner.error(e))
    }

    fn as_read(&self) -> &dyn KvRead {
        self
    }

    fn number(&self) -> u64 {
        self.transaction.id() as u64
    }
}

impl Reads for Db {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        let inner = &*self.inner;
        let (transaction, id) = inner.readers.enter(|| {
            let transaction = inner.env.read_txn().map_err(|e| inner.error(e))?;
            let id = transaction.id();
            Ok((transaction, id))
        })?;
        job(&Snapshot { inner, transaction, _reading: Reading { readers: &inner.readers, id } });
        Ok(())
    }
}

impl Kv for Db {
    fn with_transaction(&self, job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome) -> Result<(), Error> {
        let inner = &*self.inner;
        let transaction = inner.env.write_txn().map_err(|e| inner.error(e))?;
        let mut transaction = Transaction { inner, transaction, is_changed: false };
        match job(&mut transaction) {
            Outcome::Commit => {
                transaction.note_number()?;
                transaction.transaction.commit().map_err(|e| inner.error(e))?;
                inner.reserve();
                Ok(())
            }
            Outcome::Abort => {
                transaction.transaction.abort();
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests;
