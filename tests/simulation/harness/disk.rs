//! The database of a simulated peer.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use state::Pinset;
use store::{Error, Kv, KvRead, KvWrite, Mem, Outcome, Reads, Storage, Table, kv};

/// An in-memory database. Clones refer to the same one.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    tables: Arc<Mem>,
    is_full: Arc<AtomicBool>,
}

impl Disk {
    /// Returns an independent copy of what has been committed.
    pub(crate) fn image(&self) -> Self {
        Self {
            tables: Arc::new(Mem::clone(&self.tables)),
            is_full: Arc::default(),
        }
    }

    /// Makes the database report that it has no space left. Writes still succeed.
    pub(crate) fn fill(&self) {
        self.is_full.store(true, Ordering::Relaxed);
    }

    pub(crate) fn pinset(&self) -> Pinset {
        Pinset::new(Arc::new(crdt::SetReads(self.clone())))
    }

    /// Frees the memory of a database that is no longer needed.
    pub(super) fn erase(&self) {
        kv::write(self, |t| {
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
        self.tables.with_transaction(job)
    }
}

impl Storage for Disk {
    fn is_full(&self) -> Result<bool, Error> {
        Ok(self.is_full.load(Ordering::Relaxed))
    }

    fn scratch_directory(&self) -> &Path {
        Path::new(env!("CARGO_TARGET_TMPDIR"))
    }
}
