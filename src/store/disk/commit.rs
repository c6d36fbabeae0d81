//! Where a transaction becomes durable: in LMDB, or during a burst in the write-ahead log.
//!
//! ```text
//!              many small transactions            log full, or a large transaction:
//!   LMDB alone ────────────────────────▶ logging ◀──────────── checkpoint
//!              ◀────────────────────────
//!              checkpoint: a quiet second, little room on disk, close, open
//! ```
//!
//! A checkpoint is one commit of LMDB with all that the log has. Outside a burst LMDB's file is the whole database, in
//! [`FORMAT`]. During one it names the log's epoch and has [`FORMAT_LOGGING`], which builds without a log refuse.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use tracing::warn;

use super::overlay::Overlay;
use super::transaction::Transaction;
use super::view::Published;
use super::{Db, FORMAT, FORMAT_KEY, FORMAT_LOGGING, Inner, Mode};
use crate::wal::{Epoch, Wal};
use crate::{Error, Kv, KvRead as _, KvWrite, Outcome, Table, wal};

/// The row of [`Table::Meta`] with the epoch of the log, during a burst.
const EPOCH_KEY: &[u8] = b"wal epoch";

/// So many small transactions within [`BURST_SPAN`] begin a burst, or keep it going.
const BURST_TRANSACTIONS: u32 = 16;
const BURST_SPAN: Duration = Duration::from_secs(1);

/// Most bytes of a small transaction. A larger one fills LMDB's pages well enough.
const MAX_RECORD_BYTES: usize = 256 << 10;

/// Rows in the overlay after which the next transaction is a checkpoint. Each may cost that one a page of memory.
const MAX_OVERLAY_ROWS: usize = 16_384;

/// Room on disk and in the map without which nothing is logged: what is acknowledged has to fit into LMDB later.
const MIN_ROOM_BYTES: u64 = 256 << 20;

/// The low bits of a transaction's number count the records since LMDB's last commit; the log holds fewer.
const RECORD_BITS: u32 = 20;

/// What only one transaction at a time may use.
pub(super) struct Writer {
    /// The log, as long as LMDB names an epoch of it.
    wal: Option<Wal>,
    /// Records since the last checkpoint, or more.
    n_records: u64,
    /// Small transactions, and since when they are counted.
    n_small: u32,
    counted_since: Instant,
    burst_ends_at: Instant,
    /// Whether a failure of the log has been logged, and no record was written since.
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

    /// Counts a transaction; returns whether it is part of a burst.
    fn count(&mut self, n_bytes: usize, now: Instant) -> bool {
        if now > self.counted_since + BURST_SPAN {
            (self.n_small, self.counted_since) = (0, now);
        }
        self.n_small += u32::from(n_bytes <= MAX_RECORD_BYTES);
        if self.n_small >= BURST_TRANSACTIONS {
            (self.n_small, self.counted_since) = (0, now);
            self.burst_ends_at = self.burst_ends_at.max(now + BURST_SPAN);
        }
        now < self.burst_ends_at
    }

    /// Begins a burst that lasts however slow a test is.
    #[cfg(test)]
    pub(super) fn hold_burst(&mut self) {
        self.burst_ends_at = Instant::now() + Duration::from_hours(1);
    }

    fn warn(&mut self, inner: &Inner, cause: impl std::fmt::Display, consequence: &str) {
        if !std::mem::replace(&mut self.has_warned, true) {
            warn!(target: "service", "{}: {cause}; {consequence}", inner.folder.join(wal::FILE).display());
        }
    }
}

impl Kv for Db {
    fn with_transaction(&self, job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome) -> Result<(), Error> {
        let mut writer = self.inner.writer.lock();
        let mut transaction = self.inner.begin(&writer)?;
        if job(&mut transaction) == Outcome::Abort || transaction.n_bytes == 0 {
            return Ok(());
        }
        self.inner.commit(&mut writer, transaction)
    }
}

impl Db {
    /// Ends a burst, so that LMDB's file is the whole database. Dropping the last handle does the same. Blocks.
    pub fn checkpoint(&self) {
        self.inner.end_burst(&mut self.inner.writer.lock());
    }
}

impl Inner {
    pub(super) fn begin(&self, writer: &Writer) -> Result<Transaction<'_>, Error> {
        let lmdb = self.env.write_txn().map_err(|e| self.error(e))?;
        let overlay = Overlay::clone(&self.published.lock().overlay);
        let wal = writer.wal.as_ref().filter(|_| overlay.len() < MAX_OVERLAY_ROWS);
        let room = wal.map_or(0, |wal| wal.room().min(MAX_RECORD_BYTES));
        let number = ((lmdb.id() as u64) << RECORD_BITS) + writer.n_records;
        Ok(Transaction { inner: self, lmdb, overlay, record: Some(Vec::new()), room, n_bytes: 0, number })
    }

    fn commit(&self, writer: &mut Writer, transaction: Transaction<'_>) -> Result<(), Error> {
        let is_burst = writer.count(transaction.n_bytes, Instant::now());
        if let (Some(wal), Some(record)) = (&mut writer.wal, &transaction.record) {
            if let Err(cause) = wal.append(record) {
                writer.warn(self, cause, "writes go to the database one by one");
                return self.checkpoint(writer, transaction, false);
            }
            (writer.n_records, writer.has_warned) = (writer.n_records + 1, false);
            self.publish(transaction.lmdb.id() - 1, transaction.overlay);
            return Ok(());
        }
        self.checkpoint(writer, transaction, is_burst && self.mode == Mode::Logged && self.has_room())
    }

    /// Commits a transaction to LMDB, with all that the log has. Where a burst `goes_on`, the log starts anew.
    pub(super) fn checkpoint(
        &self,
        writer: &mut Writer,
        mut t: Transaction<'_>,
        goes_on: bool,
    ) -> Result<(), Error> {
        let mut opened = None;
        match &mut writer.wal {
            // where this commit fails, nothing more is acknowledged that LMDB may not take
            Some(wal) => wal.seal(),
            None if t.has(Table::Meta, EPOCH_KEY)? => {
                return Err(Error::Database(format!("another process writes to {}", self.folder.display())));
            }
            None if goes_on => opened = self.open_log(writer),
            None => {}
        }
        t.bypass_log()?;
        let epoch: Option<Epoch> = (goes_on && (writer.wal.is_some() || opened.is_some())).then(rand::random);
        match epoch {
            Some(epoch) => {
                t.put(Table::Meta, EPOCH_KEY, &epoch)?;
                t.put(Table::Meta, FORMAT_KEY, FORMAT_LOGGING.as_bytes())?;
            }
            None if writer.wal.is_some() => forget_log(&mut t)?,
            None => {}
        }
        t.note_number()?;
        let id = t.lmdb.id();
        t.lmdb.commit().map_err(|e| self.commit_error(e))?;
        self.publish(id, Overlay::default());
        if opened.is_some() {
            self.writer_changed.notify_one();
        }
        writer.n_records = 0;
        writer.wal = writer.wal.take().or(opened).zip(epoch).map(|(mut wal, epoch)| {
            wal.restart(epoch);
            wal
        });
        self.reserve();
        Ok(())
    }

    fn open_log(&self, writer: &mut Writer) -> Option<Wal> {
        Wal::create(&self.folder).and_then(|()| Wal::lock(&self.folder)).unwrap_or_else(|cause| {
            writer.warn(self, cause, "writes go to the database one by one");
            writer.burst_ends_at = Instant::now();
            None
        })
    }

    fn has_room(&self) -> bool {
        let on_disk =
            rustix::fs::statvfs(&self.folder).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        on_disk.min(self.map_size_bytes.saturating_sub(self.used_bytes())) >= MIN_ROOM_BYTES
    }

    fn publish(&self, base: usize, overlay: Overlay) {
        let next = Published { base, overlay: Arc::new(overlay) };
        // the old one is freed after the lock is released
        let _old = std::mem::replace(&mut *self.published.lock(), next);
    }

    pub(super) fn end_burst(&self, writer: &mut Writer) {
        (writer.n_small, writer.burst_ends_at) = (0, Instant::now());
        if writer.wal.is_some()
            && let Err(cause) = self.begin(writer).and_then(|t| self.checkpoint(writer, t, false))
        {
            writer.warn(self, cause, "its writes stay there until the database takes them");
        }
    }

    /// Ends each burst when its time has come, and the last one after [`Inner::stop_watching`]. Blocks.
    pub(super) fn watch_bursts(&self) {
        let mut writer = self.writer.lock();
        while !writer.is_closing {
            self.watch_once(&mut writer);
        }
        self.end_burst(&mut writer);
    }

    fn watch_once(&self, writer: &mut MutexGuard<'_, Writer>) {
        if writer.wal.is_none() {
            return self.writer_changed.wait(writer);
        }
        let left = writer.burst_ends_at.checked_duration_since(Instant::now());
        if left.is_none() {
            self.end_burst(writer);
        }
        self.writer_changed.wait_for(writer, left.unwrap_or(BURST_SPAN));
    }

    pub(super) fn stop_watching(&self) {
        self.writer.lock().is_closing = true;
        self.writer_changed.notify_one();
    }

    /// Reads the log of a process that ended during a burst into the overlay, which needs no room on disk. That of a process
    /// that still runs is left to it.
    pub(super) fn recover(&self) -> Result<(), Error> {
        let mut writer = self.writer.lock();
        let mut t = self.begin(&writer)?;
        let Some(epoch) = t.get(Table::Meta, EPOCH_KEY)? else { return Ok(()) };
        let damaged = |cause: &dyn std::fmt::Display| Error::Log {
            path: self.folder.join(wal::FILE),
            message: cause.to_string(),
        };
        // A file that cannot be opened or read may well be intact.
        let unreadable = |cause: std::io::Error| match cause.kind() {
            ErrorKind::UnexpectedEof => damaged(&cause),
            _ => Error::Open { folder: self.folder.clone(), message: format!("{}: {cause}", wal::FILE) },
        };
        let epoch = Epoch::try_from(epoch).map_err(|_| damaged(&"the database names no epoch of it"));
        let mut wal = match Wal::lock(&self.folder) {
            Ok(Some(wal)) => wal,
            Ok(None) => return Ok(()),
            Err(cause) if cause.kind() == ErrorKind::NotFound => {
                writer.warn(
                    self,
                    cause,
                    "the last writes before the database was copied or its peer was killed are missing",
                );
                forget_log(&mut t)?;
                return self.checkpoint(&mut writer, t, false);
            }
            Err(cause) => return Err(unreadable(cause)),
        };
        let file = wal.read().map_err(unreadable)?;
        let changes = wal::decode(epoch?, &file)
            .map_err(|at| damaged(&format!("the record at byte {at} is damaged")))?;
        changes.iter().try_for_each(|change| t.apply_above(*change).map(drop))?;
        (writer.wal, writer.n_records) = (Some(wal), changes.len() as u64);
        self.publish(t.lmdb.id() - 1, t.overlay);
        Ok(())
    }
}

/// Marks LMDB's file as the whole database.
fn forget_log(t: &mut Transaction<'_>) -> Result<(), Error> {
    t.delete(Table::Meta, EPOCH_KEY)?;
    t.put(Table::Meta, FORMAT_KEY, FORMAT.as_bytes())
}
