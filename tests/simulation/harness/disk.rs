//! The database of a simulated peer.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use state::Pinset;
use store::{Error, Kv, KvRead, KvWrite, Mem, Outcome, Reads, Storage, Table, kv};

/// The error of a failed disk.
pub(super) const IO_ERROR: &str = "input/output error";

/// An in-memory database. Clones refer to the same one.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    tables: Arc<Mem>,
    is_full: Arc<AtomicBool>,
    has_failed: Arc<AtomicBool>,
    n_transactions: Arc<AtomicUsize>,
}

impl Disk {
    /// Returns an independent copy of what has been committed.
    pub(crate) fn image(&self) -> Self {
        Self {
            tables: Arc::new(Mem::clone(&self.tables)),
            ..Self::default()
        }
    }

    /// Makes the database report that it has no space left. Writes still succeed.
    pub(crate) fn fill(&self) {
        self.is_full.store(true, Ordering::Relaxed);
    }

    /// Makes every write fail, or work again. Reads still succeed, as from the page cache.
    pub(crate) fn set_failed(&self, has_failed: bool) {
        self.has_failed.store(has_failed, Ordering::Relaxed);
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Returns the number of write transactions so far. On a real disk, each would be synced.
    pub(crate) fn n_transactions(&self) -> usize {
        self.n_transactions.load(Ordering::Relaxed)
    }

    pub(crate) fn pinset(&self) -> Pinset {
        Pinset::new(Arc::new(crdt::SetReads(self.clone())))
    }

    /// Frees the memory of a database that is no longer needed.
    pub(super) fn erase(&self) {
        kv::write(&*self.tables, |t| {
            Table::ALL.into_iter().try_for_each(|table| t.clear(table))
        })
        .unwrap();
    }
}

impl Reads for Disk {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        self.tables.with_snapshot(job)
    }
}

impl Kv for Disk {
    fn with_transaction(
        &self,
        job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome,
    ) -> Result<(), Error> {
        if self.has_failed() {
            return Err(Error::Database(IO_ERROR.into()));
        }

        self.n_transactions.fetch_add(1, Ordering::Relaxed);
        self.tables.with_transaction(job)
    }
}

impl Storage for Disk {
    fn is_full(&self) -> Result<bool, Error> {
        Ok(self.is_full.load(Ordering::Relaxed))
    }

    fn probe(&self) -> std::io::Result<()> {
        if self.has_failed() {
            return Err(std::io::Error::other(IO_ERROR));
        }
        Ok(())
    }

    fn scratch_directory(&self) -> &Path {
        Path::new(env!("CARGO_TARGET_TMPDIR"))
    }
}
