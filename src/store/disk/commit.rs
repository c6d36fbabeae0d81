//! Commits transactions: directly to LMDB, or to the write-ahead log during a burst of small
//! writes.
//!
//! ```text
//!                  many small transactions
//!   LMDB only ─────────────────────────────▶ logging ──┐ checkpoint and new epoch:
//!             ◀─────────────────────────────    ▲──────┘ log full, or a large transaction
//!       checkpoint: a quiet second, low free space, close, open
//! ```
//!
//! A checkpoint is one LMDB commit that includes everything in the log. Outside a burst, LMDB's
//! file is the complete database and is marked with [`FORMAT`]. During a burst it holds the log's
//! epoch and is marked with [`FORMAT_LOGGING`], which releases without a log refuse to open.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use tracing::warn;

use super::overlay::Overlay;
use super::transaction::Transaction;
use super::view::Published;
use super::{Db, FORMAT, FORMAT_LOGGING, Inner, Mode};
use crate::wal::{Epoch, Wal};
use crate::{Error, Kv, KvRead as _, KvWrite, Outcome, Table, meta, sync_state, wal};

/// This many small transactions within [`BURST_SPAN`] start or extend a write burst.
const BURST_TRANSACTIONS: u32 = 16;
const BURST_SPAN: Duration = Duration::from_secs(1);

/// Maximum size of a transaction that is written to the log. Larger ones amortize the cost of an
/// LMDB commit.
const MAX_RECORD_BYTES: usize = 256 << 10;

/// Number of rows that may be only in the write-ahead log before a checkpoint is forced. Each row
/// may cost the checkpoint one dirty page of memory.
const MAX_OVERLAY_ROWS: usize = 16_384;

/// Minimum free space, on disk and in LMDB's memory map, for using the write-ahead log. Logged
/// writes are already acknowledged, so they must fit into LMDB later.
const MIN_FREE_BYTES: u64 = 256 << 20;

/// A transaction number reserves this many low bits for counting write-ahead log records since the
/// last checkpoint. A full log holds fewer than 2^20 records.
const RECORD_BITS: u32 = 20;

/// The state that the write lock protects.
pub(super) struct Writer {
    /// The write-ahead log, or `None` while LMDB is marked as complete without it.
    wal: Option<Wal>,
    /// An upper bound on the number of write-ahead log records since the last checkpoint.
    n_records: u64,
    /// Number of small transactions since `counted_since`, used to detect bursts of writes.
    n_small: u32,
    counted_since: Instant,
    burst_ends_at: Instant,
    /// Whether a warning about the write-ahead log was emitted since the last successful append.
    has_warned: bool,
    is_closing: bool,
}

impl Writer {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            wal: None,
            n_records: 0,
            n_small: 0,
            counted_since: now,
            burst_ends_at: now,
            has_warned: false,
            is_closing: false,
        }
    }

    /// Counts a transaction, and returns whether a write burst is in progress.
    fn count(&mut self, n_bytes: usize, now: Instant) -> bool {
        if now > self.counted_since + BURST_SPAN {
            self.n_small = 0;
            self.counted_since = now;
        }

        self.n_small += u32::from(n_bytes <= MAX_RECORD_BYTES);
        if self.n_small >= BURST_TRANSACTIONS {
            self.n_small = 0;
            self.counted_since = now;
            self.burst_ends_at = self.burst_ends_at.max(now + BURST_SPAN);
        }

        now < self.burst_ends_at
    }

    /// Starts a write burst that does not time out during a test.
    #[cfg(test)]
    pub(super) fn hold_burst(&mut self) {
        self.burst_ends_at = Instant::now() + Duration::from_hours(1);
    }

    fn warn(&mut self, inner: &Inner, cause: impl std::fmt::Display, consequence: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            let path = inner.dir.join(wal::FILE);
            warn!(target: "service", "{}: {cause}; {consequence}", path.display());
        }
    }
}

impl Kv for Db {
    fn with_transaction(
        &self,
        job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome,
    ) -> Result<(), Error> {
        let mut writer = self.inner.writer.lock();
        let mut transaction = self.inner.begin(&writer)?;
        if job(&mut transaction) == Outcome::Abort || transaction.n_bytes == 0 {
            return Ok(());
        }

        self.inner.commit(&mut writer, transaction)
    }
}

impl Db {
    /// Commits all logged writes to LMDB and stops using the write-ahead log, so that LMDB's file
    /// is the complete database. Dropping the last handle does the same. Performs blocking I/O.
    pub fn checkpoint(&self) {
        self.inner.end_burst(&mut self.inner.writer.lock());
    }
}

impl Inner {
    pub(super) fn begin(&self, writer: &Writer) -> Result<Transaction<'_>, Error> {
        let lmdb = self.env.write_txn().map_err(|e| self.error(e))?;
        let overlay = Overlay::clone(&self.published.lock().overlay);

        let wal = writer
            .wal
            .as_ref()
            .filter(|_| overlay.len() < MAX_OVERLAY_ROWS);
        let capacity = wal.map_or(0, |wal| wal.capacity().min(MAX_RECORD_BYTES));
        let number = ((lmdb.id() as u64) << RECORD_BITS) + writer.n_records;

        Ok(Transaction {
            inner: self,
            lmdb,
            overlay,
            record: Some(Vec::new()),
            capacity,
            n_bytes: 0,
            number,
            is_index_sorted: true,
        })
    }

    fn commit(&self, writer: &mut Writer, transaction: Transaction<'_>) -> Result<(), Error> {
        let is_burst = writer.count(transaction.n_bytes, Instant::now());
        if let (Some(wal), Some(record)) = (&mut writer.wal, &transaction.record) {
            debug_assert!(
                record.len() <= wal.capacity(),
                "a transaction that does not fit bypasses the log"
            );

            if let Err(cause) = wal.append(record) {
                writer.warn(self, cause, "writes go to the database one by one");
                return self.checkpoint(writer, transaction, false);
            }

            writer.n_records += 1;
            writer.has_warned = false;
            debug_assert!(
                writer.n_records < 1 << RECORD_BITS,
                "transaction numbers must stay unique"
            );

            self.publish(transaction.lmdb.id() - 1, transaction.overlay);
            return Ok(());
        }

        let keep_logging = is_burst && self.mode == Mode::Logged && self.has_free_space();
        self.checkpoint(writer, transaction, keep_logging)
    }

    /// Commits a transaction to LMDB together with all writes in the write-ahead log. If
    /// `keep_logging` is set, the log then restarts empty, with a new epoch id.
    pub(super) fn checkpoint(
        &self,
        writer: &mut Writer,
        mut transaction: Transaction<'_>,
        keep_logging: bool,
    ) -> Result<(), Error> {
        let mut opened = None;
        match &mut writer.wal {
            // Stop appends to the log first. If the commit fails, we must not acknowledge more
            // writes that LMDB might never accept.
            Some(wal) => wal.seal(),
            None if transaction.has(Table::Meta, meta::WAL_EPOCH)? => {
                return Err(Error::Database(format!(
                    "another process writes to {}",
                    self.dir.display()
                )));
            }
            None if keep_logging => opened = self.open_log(writer),
            None => {}
        }

        transaction.bypass_log()?;
        let has_log = writer.wal.is_some() || opened.is_some();
        let epoch: Option<Epoch> = (keep_logging && has_log).then(rand::random);
        match epoch {
            Some(epoch) => attach_log(&mut transaction, epoch)?,
            None if writer.wal.is_some() => detach_log(&mut transaction)?,
            None => {}
        }
        transaction.write_index_watermark()?;
        transaction.write_checksum_watermark()?;

        debug_assert!(
            transaction.record.is_none() && transaction.overlay.len() == 0,
            "a checkpoint includes all logged writes"
        );
        let id = transaction.lmdb.id();
        transaction
            .lmdb
            .commit()
            .map_err(|e| self.commit_error(e))?;
        let flushed = self.flush_meta_page();
        // LMDB has the logged writes even if the flush failed, so the overlay must not be applied
        // again.
        self.publish(id, Overlay::default());
        flushed?;

        if opened.is_some() {
            self.writer_changed.notify_one();
        }
        writer.n_records = 0;
        // Without a new epoch, the log is closed.
        let wal = writer.wal.take().or(opened);
        if let Some((mut wal, epoch)) = wal.zip(epoch) {
            wal.restart(epoch);
            writer.wal = Some(wal);
        }

        self.reserve();
        Ok(())
    }

    /// Makes the latest commit durable on macOS. LMDB flushes the data pages with `F_FULLFSYNC`,
    /// but writes the meta page only with `O_DSYNC`, which leaves it in the drive's cache there. A
    /// failure is fatal, like a failed write of that page.
    fn flush_meta_page(&self) -> Result<(), Error> {
        if !cfg!(target_os = "macos") || self.is_filling() {
            return Ok(());
        }

        self.env.force_sync().map_err(|cause| {
            crate::fatal::report(&self.dir, &cause);
            self.error(cause)
        })
    }

    fn open_log(&self, writer: &mut Writer) -> Option<Wal> {
        Wal::create(&self.dir)
            .and_then(|()| Wal::lock(&self.dir))
            .unwrap_or_else(|cause| {
                writer.warn(self, cause, "writes go to the database one by one");
                writer.burst_ends_at = Instant::now();
                None
            })
    }

    fn has_free_space(&self) -> bool {
        let on_disk = rustix::fs::statvfs(&self.dir)
            .map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        on_disk.min(self.map_size_bytes.saturating_sub(self.used_bytes())) >= MIN_FREE_BYTES
    }

    fn publish(&self, base: usize, overlay: Overlay) {
        let next = Published {
            base,
            overlay: Arc::new(overlay),
        };
        // The old in-memory overlay is freed after the lock is released, so that readers do not
        // wait for that.
        let _old = std::mem::replace(&mut *self.published.lock(), next);
    }

    pub(super) fn end_burst(&self, writer: &mut Writer) {
        writer.n_small = 0;
        writer.burst_ends_at = Instant::now();

        if writer.wal.is_none() {
            return;
        }

        let checkpointed = self
            .begin(writer)
            .and_then(|transaction| self.checkpoint(writer, transaction, false));
        if let Err(cause) = checkpointed {
            writer.warn(
                self,
                cause,
                "its writes stay there until the database takes them",
            );
        }
    }

    /// The checkpoint thread's loop, which commits the write-ahead log to LMDB whenever a burst of
    /// writes has ended. Returns after [`Inner::stop_checkpointer`].
    pub(super) fn run_checkpointer(&self) {
        let mut writer = self.writer.lock();
        while !writer.is_closing {
            self.checkpoint_when_idle(&mut writer);
        }
        self.end_burst(&mut writer);
    }

    fn checkpoint_when_idle(&self, writer: &mut MutexGuard<'_, Writer>) {
        if writer.wal.is_none() {
            return self.writer_changed.wait(writer);
        }

        let left = writer.burst_ends_at.checked_duration_since(Instant::now());
        if left.is_none() {
            self.end_burst(writer);
        }
        self.writer_changed
            .wait_for(writer, left.unwrap_or(BURST_SPAN));
    }

    pub(super) fn stop_checkpointer(&self) {
        self.writer.lock().is_closing = true;
        self.writer_changed.notify_one();
    }

    /// Crash recovery: replays the write-ahead log into the in-memory overlay, which needs no free
    /// disk space. Does nothing if another running process holds the log's lock.
    pub(super) fn recover(&self) -> Result<(), Error> {
        let mut writer = self.writer.lock();
        let mut transaction = self.begin(&writer)?;
        let Some(epoch) = transaction.get(Table::Meta, meta::WAL_EPOCH)? else {
            return Ok(());
        };

        let epoch = Epoch::try_from(epoch)
            .map_err(|_| self.damaged_log("the database names no epoch of it".into()));

        let mut wal = match Wal::lock(&self.dir) {
            Ok(Some(wal)) => wal,
            Ok(None) => return Ok(()),
            Err(cause) if cause.kind() == ErrorKind::NotFound => {
                writer.warn(
                    self,
                    cause,
                    "the last writes before the database was copied or its peer was killed are \
                     missing",
                );
                return self.give_up_log(&mut writer, transaction);
            }
            Err(cause) => return Err(self.unreadable_log(&cause)),
        };

        let file = wal.read().map_err(|cause| self.unreadable_log(&cause))?;
        let changes = wal::decode(epoch?, &file)
            .map_err(|at| self.damaged_log(format!("the record at byte {at} is damaged")))?;
        for change in &changes {
            transaction.apply_to_overlay(*change)?;
        }

        writer.wal = Some(wal);
        writer.n_records = changes.len() as u64;
        self.publish(transaction.lmdb.id() - 1, transaction.overlay);
        Ok(())
    }

    /// Records the loss of the write-ahead log in the overlay, which the next write commits. Until
    /// then, the log can still be put back.
    fn give_up_log(
        &self,
        writer: &mut Writer,
        mut transaction: Transaction<'_>,
    ) -> Result<(), Error> {
        transaction.capacity = MAX_RECORD_BYTES;
        sync_state::record_loss(&mut transaction)?;
        transaction.put(Table::Meta, meta::WAL_LOST, b"")?;
        detach_log(&mut transaction)?;

        writer.n_records = 1;
        self.publish(transaction.lmdb.id() - 1, transaction.overlay);
        Ok(())
    }

    fn damaged_log(&self, message: String) -> Error {
        Error::Log {
            path: self.dir.join(wal::FILE),
            message,
        }
    }

    /// A log that cannot be opened or read may be intact, so only truncation counts as damage.
    fn unreadable_log(&self, cause: &std::io::Error) -> Error {
        match cause.kind() {
            ErrorKind::UnexpectedEof => self.damaged_log(cause.to_string()),
            _ => Error::Open {
                folder: self.dir.clone(),
                message: format!("{}: {cause}", wal::FILE),
            },
        }
    }
}

/// Stores the write-ahead log's epoch id in LMDB, and the format version that releases without a
/// log refuse.
fn attach_log(transaction: &mut Transaction<'_>, epoch: Epoch) -> Result<(), Error> {
    transaction.put(Table::Meta, meta::WAL_EPOCH, &epoch)?;
    transaction.put(Table::Meta, meta::FORMAT, FORMAT_LOGGING.as_bytes())
}

/// Removes the write-ahead log's epoch id from LMDB and restores the normal format version. This
/// declares that LMDB's file is complete without the log.
fn detach_log(transaction: &mut Transaction<'_>) -> Result<(), Error> {
    transaction.delete(Table::Meta, meta::WAL_EPOCH)?;
    transaction.put(Table::Meta, meta::FORMAT, FORMAT.as_bytes())
}
