//! Disk space management: returns free LMDB pages to the file system, and reserves space for
//! deletes.
//!
//! LMDB's file never shrinks; freed pages stay in it for reuse. [`Db::punch_holes`] punches holes
//! over those pages so that they stop using disk space. It copies nothing, so it also works on a
//! full disk. LMDB is copy-on-write, so even a delete needs new pages. For that reason the free
//! pages that LMDB will reuse first stay allocated, and some space is preallocated beyond the end
//! of the file.
//!
//! Both need Linux's `fallocate`. On other systems, free pages stay in the file for new rows and
//! nothing is reserved.

use std::collections::BTreeMap;
use std::ffi::{CString, c_int, c_uint};
use std::fs::File;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{io, ptr};

use heed::{RoTxn, WithoutTls};
use lmdb_master_sys as ffi;
use parking_lot::Mutex;
#[cfg(target_os = "linux")]
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

use super::{Db, Error, Inner, Table};
use crate::KvWrite as _;

/// Bytes of free space that stay allocated, so that deletes succeed on a full disk.
pub(super) const RESERVED_BYTES: u64 = 8 << 20;
/// An upper bound on the size of LMDB's lock file with [`super::MAX_READERS`] reader slots.
const LOCKS_BYTES: u64 = 256 << 10;
/// The name of LMDB's lock file.
pub(crate) const LOCKS_FILE: &str = "lock.mdb";
/// How long hole punching holds the write lock before it lets other writers run.
const MAX_LOCK_TIME: Duration = Duration::from_millis(50);
/// The handle of LMDB's free list tree (`FREE_DBI` in `mdb.c`).
const FREE_PAGES: c_uint = 0;
/// Size of an LMDB page number in bytes.
const PAGE_NUMBER_BYTES: usize = size_of::<usize>();

/// A registry of the open read transactions, whose pages must not be punched out.
#[derive(Default)]
pub(super) struct Readers {
    /// Number of readers per LMDB transaction id. Locked only while a read transaction begins or
    /// ends.
    by_snapshot: Mutex<BTreeMap<usize, usize>>,
}

/// A guard that keeps a read transaction registered in [`Readers`].
pub(super) struct ReaderGuard<'a> {
    readers: &'a Readers,
    id: usize,
}

impl Drop for ReaderGuard<'_> {
    fn drop(&mut self) {
        self.readers.leave(self.id);
    }
}

impl Readers {
    /// Begins a read transaction, which stays registered until the returned guard is dropped.
    pub(super) fn enter<'e>(
        &self,
        begin: impl FnOnce() -> heed::Result<RoTxn<'e, WithoutTls>>,
    ) -> heed::Result<(ReaderGuard<'_>, RoTxn<'e, WithoutTls>)> {
        let mut readers = self.by_snapshot.lock();
        let snapshot = begin()?;
        *readers.entry(snapshot.id()).or_insert(0) += 1;

        let guard = ReaderGuard {
            readers: self,
            id: snapshot.id(),
        };
        Ok((guard, snapshot))
    }

    /// Unregisters one reader of the snapshot `id`.
    fn leave(&self, id: usize) {
        let mut readers = self.by_snapshot.lock();
        if let Some(n) = readers.get_mut(&id) {
            *n -= 1;
            if *n == 0 {
                readers.remove(&id);
            }
        }
    }

    fn oldest(&self) -> Option<usize> {
        let readers = self.by_snapshot.lock();
        readers.first_key_value().map(|(id, _)| *id)
    }
}

impl Db {
    /// Returns the disk space that the database has allocated but does not use. New rows fill that
    /// space first.
    pub fn free_bytes(&self) -> Result<u64, Error> {
        let inner = &*self.inner;
        let on_disk = inner
            .file()?
            .metadata()
            .map_err(|e| inner.failed(&e))?
            .blocks()
            * 512;

        Ok(on_disk.saturating_sub(self.table_bytes()?))
    }

    /// Returns free pages to the file system, and returns an upper bound on the bytes released. If
    /// the file system does not support holes, the pages stay available for new rows. Writers can
    /// run between batches of pages.
    pub fn punch_holes(&self) -> Result<u64, Error> {
        let inner = &*self.inner;

        // Commit once more, because pages that the latest transaction freed cannot be released
        // until another one follows.
        let mut writer = inner.writer.lock();
        let mut transaction = inner.begin(&writer)?;
        transaction.put(Table::Meta, crate::meta::FORMAT, super::FORMAT.as_bytes())?;
        inner.checkpoint(&mut writer, transaction, false)?;
        drop(writer);

        let file = inner.file()?;
        let page_bytes = inner.env.unnamed_database_stat().page_size.into();
        let mut holes = HolePuncher {
            file: &file,
            page_bytes,
            n_to_skip: RESERVED_BYTES / page_bytes,
            n_bytes: 0,
        };

        let mut next = Some(0);
        while let Some(from) = next {
            let writing = inner.env.write_txn().map_err(|e| inner.error(e))?;
            // A reader that starts from now on cannot see a snapshot older than the latest commit.
            let last = writing.id().saturating_sub(1);
            let oldest = inner
                .readers
                .oldest()
                .map_or(last, |reader| reader.min(last));

            let began = Instant::now();
            let done = visit_free_list(&inner.dir, from..oldest, &mut |pages| {
                holes.punch(pages)?;
                Ok(began.elapsed() < MAX_LOCK_TIME)
            });
            writing.abort();

            next = match done {
                Ok(next) => next,
                Err(cause) if Errno::from_io_error(&cause) == Some(Errno::OPNOTSUPP) => None,
                Err(cause) => return Err(inner.failed(&cause)),
            };
        }
        Ok(holes.n_bytes)
    }
}

impl Inner {
    /// Preallocates space beyond the end of the file, so that deletes still work once the disk is
    /// full. If the allocation fails, the next commit tries again.
    pub(super) fn reserve(&self) {
        let n_bytes = self.used_bytes();
        let mut reserved = self.reserved_bytes.lock();
        let is_due = !self.is_filling() && *reserved < n_bytes + RESERVED_BYTES / 2;
        if !is_due {
            return;
        }

        if let Ok(file) = self.file()
            && preallocate(&file, n_bytes, RESERVED_BYTES).is_ok()
        {
            *reserved = n_bytes + RESERVED_BYTES;
        }
    }

    /// Returns the size of the memory map up to the last page that was ever used.
    pub(super) fn used_bytes(&self) -> u64 {
        let page_bytes = u64::from(self.env.unnamed_database_stat().page_size);
        (self.env.info().last_page_number as u64 + 1) * page_bytes
    }

    fn file(&self) -> Result<File, Error> {
        self.env.try_clone_inner_file().map_err(|e| self.error(e))
    }

    fn failed(&self, cause: &io::Error) -> Error {
        Error::Database(format!("{}: {cause}", self.dir.display()))
    }
}

/// Preallocates LMDB's lock file. The file is memory-mapped, and writing to a mapped page on a full
/// disk kills the process. Call this before opening the database, because closing the file releases
/// the process's locks on it.
pub(super) fn preallocate_lock_file(dir: &Path) -> Result<(), Error> {
    let mut options = File::options();
    let opened = options
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(dir.join(LOCKS_FILE));
    // LMDB reports a file that cannot be opened.
    let Ok(file) = opened else {
        return Ok(());
    };

    // A file that has been used has its first pages, so a full disk must not prevent the start.
    let is_full = matches!(
        preallocate(&file, 0, LOCKS_BYTES),
        Err(Errno::NOSPC | Errno::DQUOT)
    );
    if is_full && file.metadata().is_ok_and(|file| file.blocks() == 0) {
        let path = dir.join(LOCKS_FILE);
        return Err(Error::DiskFull(format!(
            "creating {}: the disk is full",
            path.display()
        )));
    }
    Ok(())
}

/// Allocates disk space for a range of a file without changing the file's size.
#[cfg(target_os = "linux")]
fn preallocate(file: &File, offset: u64, n_bytes: u64) -> Result<(), Errno> {
    fallocate(file, FallocateFlags::KEEP_SIZE, offset, n_bytes)
}

/// Fails as a file system without preallocation does. The portable `fallocate` would change the
/// file's size.
#[cfg(not(target_os = "linux"))]
fn preallocate(_file: &File, _offset: u64, _n_bytes: u64) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}

/// Releases the disk space of a range of a file without changing the file's size.
#[cfg(target_os = "linux")]
fn punch_hole(file: &File, offset: u64, n_bytes: u64) -> Result<(), Errno> {
    fallocate(
        file,
        FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        offset,
        n_bytes,
    )
}

/// Fails as a file system without holes does.
#[cfg(not(target_os = "linux"))]
fn punch_hole(_file: &File, _offset: u64, _n_bytes: u64) -> Result<(), Errno> {
    Err(Errno::OPNOTSUPP)
}

/// Punches holes over free pages of the data file.
struct HolePuncher<'f> {
    file: &'f File,
    page_bytes: u64,
    /// Number of free pages still to skip. The first free pages stay allocated, because LMDB reuses
    /// them first.
    n_to_skip: u64,
    n_bytes: u64,
}

impl HolePuncher<'_> {
    /// Punches out the pages of one LMDB free list entry, which holds a count and then page numbers
    /// in descending order.
    fn punch(&mut self, list: &[u8]) -> io::Result<()> {
        let mut run = 0..0;

        let (numbers, _) = list.as_chunks::<PAGE_NUMBER_BYTES>();
        for number in numbers.iter().skip(1).rev() {
            let page = usize::from_ne_bytes(*number) as u64;
            if self.n_to_skip > 0 {
                self.n_to_skip -= 1;
            } else if page == run.end {
                run.end += 1;
            } else {
                self.punch_range(run)?;
                run = page..page + 1;
            }
        }

        self.punch_range(run)
    }

    fn punch_range(&mut self, pages: Range<u64>) -> io::Result<()> {
        let n_bytes = (pages.end - pages.start) * self.page_bytes;
        if n_bytes > 0 {
            punch_hole(self.file, pages.start * self.page_bytes, n_bytes)?;
            self.n_bytes += n_bytes;
        }
        Ok(())
    }
}

/// A second, read-only LMDB environment on the same file. It needs no locks because its user holds
/// the write lock.
struct FreeListReader {
    env: *mut ffi::MDB_env,
    transaction: *mut ffi::MDB_txn,
}

#[allow(
    unsafe_code,
    reason = "raw LMDB handles must be released through the C API"
)]
impl Drop for FreeListReader {
    fn drop(&mut self) {
        // SAFETY: `visit_free_list` got both pointers from LMDB and shares them with no one. Its
        // cursor is already closed.
        unsafe {
            if !self.transaction.is_null() {
                ffi::mdb_txn_abort(self.transaction);
            }
            ffi::mdb_env_close(self.env);
        }
    }
}

/// Visits the free list entries of a range of transactions until the visitor returns false. Returns
/// the transaction id to resume from, if any. The caller must hold LMDB's write transaction.
#[allow(unsafe_code, reason = "heed does not expose LMDB's free list")]
fn visit_free_list(
    dir: &Path,
    transactions: Range<usize>,
    visit: &mut dyn FnMut(&[u8]) -> io::Result<bool>,
) -> io::Result<Option<usize>> {
    let path = CString::new(dir.as_os_str().as_bytes())?;
    let flags = ffi::MDB_RDONLY | ffi::MDB_NOLOCK | ffi::MDB_NOTLS;
    let mut reader = FreeListReader {
        env: ptr::null_mut(),
        transaction: ptr::null_mut(),
    };

    // SAFETY: All pointers come from LMDB and are used in the documented order. A reader without
    // locks must not run concurrently with a writer, which the caller's write transaction
    // guarantees. The lock file is neither opened nor closed.
    unsafe {
        let created = ffi::mdb_env_create(&mut reader.env);
        if created != 0 {
            std::mem::forget(reader);
            return check(created).map(|()| None);
        }

        // LMDB raises this to the pages in use. A second map of the full size may not fit into 32 bits.
        check(ffi::mdb_env_set_mapsize(reader.env, 1 << 20))?;
        check(ffi::mdb_env_open(reader.env, path.as_ptr(), flags, 0o600))?;
        check(ffi::mdb_txn_begin(
            reader.env,
            ptr::null_mut(),
            ffi::MDB_RDONLY,
            &mut reader.transaction,
        ))?;

        let mut cursor = ptr::null_mut();
        check(ffi::mdb_cursor_open(
            reader.transaction,
            FREE_PAGES,
            &mut cursor,
        ))?;
        let next = visit_with_cursor(cursor, transactions, visit);
        ffi::mdb_cursor_close(cursor);
        next
    }
}

/// The loop of [`visit_free_list`].
///
/// # Safety
/// `cursor` must be an open cursor on the free list, and no writer may run.
#[allow(unsafe_code, reason = "heed does not expose LMDB's free list")]
unsafe fn visit_with_cursor(
    cursor: *mut ffi::MDB_cursor,
    transactions: Range<usize>,
    visit: &mut dyn FnMut(&[u8]) -> io::Result<bool>,
) -> io::Result<Option<usize>> {
    let mut from = transactions.start;
    let mut key = ffi::MDB_val {
        mv_size: PAGE_NUMBER_BYTES,
        mv_data: (&raw mut from).cast(),
    };
    let mut row = ffi::MDB_val {
        mv_size: 0,
        mv_data: ptr::null_mut(),
    };

    let mut step = ffi::MDB_SET_RANGE;
    loop {
        // SAFETY: The cursor is open, and `key` points to `from` or to the previous row's key.
        match unsafe { ffi::mdb_cursor_get(cursor, &mut key, &mut row, step) } {
            ffi::MDB_NOTFOUND => return Ok(None),
            code => check(code)?,
        }
        step = ffi::MDB_NEXT;

        // SAFETY: The keys of the free list are transaction ids.
        let id = unsafe { key.mv_data.cast::<usize>().read_unaligned() };
        if id >= transactions.end {
            return Ok(None);
        }

        // SAFETY: LMDB has set `row`, and it is read before the cursor advances.
        let pages = unsafe { std::slice::from_raw_parts(row.mv_data.cast::<u8>(), row.mv_size) };
        if !visit(pages)? {
            return Ok(Some(id + 1));
        }
    }
}

/// Converts an LMDB return code: zero is success, a positive code is an `errno`, and a negative
/// code is LMDB's own.
fn check(code: c_int) -> io::Result<()> {
    match code {
        0 => Ok(()),
        code if code > 0 => Err(io::Error::from_raw_os_error(code)),
        code => Err(io::Error::other(format!(
            "the free pages cannot be read: LMDB's error {code}"
        ))),
    }
}

#[cfg(target_os = "linux")]
#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use super::super::super::kv::{read, write};
    use super::*;

    const ROW: usize = 300_000;

    fn fill(db: &Db, rows: std::ops::Range<u32>) {
        for i in rows {
            write(db, |t| {
                t.put(Table::Values, &i.to_be_bytes(), &vec![i as u8; ROW])
            })
            .unwrap();
        }
    }

    fn on_disk(db: &Db) -> u64 {
        db.inner.file().unwrap().metadata().unwrap().blocks() * 512
    }

    #[test]
    fn deleted_rows_are_returned_to_the_file_system() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), 1 << 30).unwrap();
        fill(&db, 0..200);
        let full = on_disk(&db);
        assert!(full > 200 * ROW as u64 && db.free_bytes().unwrap() < RESERVED_BYTES + (1 << 20));
        write(&db, |t| {
            (0..190u32).try_for_each(|i| t.delete(Table::Values, &i.to_be_bytes()).map(drop))
        })
        .unwrap();
        assert!(
            db.free_bytes().unwrap() > 190 * ROW as u64,
            "{}",
            db.free_bytes().unwrap()
        );
        assert!(db.punch_holes().unwrap() > 150 * ROW as u64);
        assert!(on_disk(&db) < full / 3, "{} of {full}", on_disk(&db));
        assert!(
            db.free_bytes().unwrap() >= RESERVED_BYTES,
            "space stays reserved for deletes"
        );
        // The remaining rows must be intact, and the punched pages must be reusable.
        fill(&db, 200..390);
        drop(db);
        let db = Db::open(dir.path(), 1 << 30).unwrap();
        let mut n_rows = 0;
        read(&db, |view| {
            view.scan(Table::Values, b"", None, &mut |key, row| {
                assert_eq!((row.len(), row[0], row[ROW - 1]), (ROW, key[3], key[3]));
                n_rows += 1;
                ControlFlow::Continue(())
            })
        })
        .unwrap();
        assert_eq!(n_rows, 200);
    }

    #[test]
    fn hole_punching_spares_pages_of_open_snapshots() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), 1 << 30).unwrap();
        fill(&db, 0..100);
        read(&db, |view| {
            write(&db, |t| t.clear(Table::Values))?;
            db.punch_holes()?;
            for i in 0..100u32 {
                let row = view.get(Table::Values, &i.to_be_bytes())?.unwrap();
                assert!(row.iter().all(|byte| *byte == i as u8), "row {i}");
            }
            Ok::<_, Error>(())
        })
        .unwrap();
        assert!(db.punch_holes().unwrap() > 50 * ROW as u64);
    }
}
