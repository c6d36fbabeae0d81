//! Row checksums, so that a changed bit gives an error instead of another pin.
//!
//! Each table has a *checksum table* with the same keys. Its values are the big-endian CRC-32 of
//! the row's key and value. Every read consults both tables, so it also notices a row that has
//! vanished or appeared. The rows keep their format, and older releases can still use them.
//!
//! Those releases do not update the checksums. So each commit stores its LMDB transaction id as a
//! watermark, and the checksums count only if it was current when the database was opened.

use std::ops::{Bound, ControlFlow};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use heed::{Env, RoTxn, WithoutTls};
use tracing::{info, warn};

use super::transaction::{Transaction, append};
use super::{Db, Inner, RawTable, open_tables};
use crate::pages::{self, Scope};
use crate::{Error, Table, kv};

/// The name of the table with the watermark. The names of the checksum tables begin with it.
pub(crate) const TABLE_PREFIX: &str = "checksums";

/// Key of the big-endian id of the last LMDB transaction after which all checksums were right.
const WATERMARK_KEY: &[u8] = b"watermark";

/// Number of checksums that are added in one transaction, whose pages LMDB keeps in memory.
const ROWS_PER_COMMIT: usize = if cfg!(test) { 64 } else { 1 << 16 };

/// How long the rows are checked at startup. The others are checked when they are read.
const START_LIMIT: Duration = Duration::from_millis(500);

/// The stored key and value of a row.
pub(super) type Row<'a> = (&'a [u8], &'a [u8]);

/// The checksum tables of a database.
pub(super) struct Checksums {
    tables: [RawTable; Table::ALL.len()],
    watermark: RawTable,
    /// Whether every row has its checksum, so that a mismatch means damage.
    is_complete: AtomicBool,
}

impl Checksums {
    pub(super) fn open(env: &Env<WithoutTls>, is_new: bool) -> Result<Self, heed::Error> {
        let tables = open_tables(env, Table::ALL.map(table_name))?;
        let [watermark] = open_tables(env, [TABLE_PREFIX])?;
        Ok(Self {
            tables,
            watermark,
            is_complete: AtomicBool::new(is_new),
        })
    }

    /// Returns the checksum table that writes to `table` must update.
    pub(super) fn of(&self, table: Table) -> Option<&RawTable> {
        // Raft's entries have their own checksums. A changed event is no reason to stop a peer.
        if matches!(table, Table::RaftLog | Table::Events) {
            return None;
        }
        Some(&self.tables[table as usize])
    }

    /// Returns the checksum table that reads of `table` must agree with.
    pub(super) fn to_verify(&self, table: Table) -> Option<&RawTable> {
        self.of(table).filter(|_| self.is_complete())
    }

    pub(super) fn tables(&self) -> &[RawTable] {
        &self.tables
    }

    fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }

    fn mark_complete(&self) {
        self.is_complete.store(true, Ordering::SeqCst);
    }
}

/// Returns the name in LMDB of a table's checksum table.
pub(crate) fn table_name(table: Table) -> String {
    format!("{TABLE_PREFIX} of {}", table.name())
}

pub(super) fn checksum(key: &[u8], value: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize().to_be_bytes()
}

impl Inner {
    /// Fails unless a table and its checksum table have given matching results for one read.
    pub(super) fn verify_row(
        &self,
        table: Table,
        row: Option<Row<'_>>,
        recorded: Option<Row<'_>>,
    ) -> Result<(), Error> {
        match (row, recorded) {
            (None, None) => Ok(()),
            (Some((key, value)), Some(recorded)) if recorded == (key, &checksum(key, value)) => {
                Ok(())
            }
            _ => Err(self.checksum_mismatch(table)),
        }
    }

    pub(super) fn checksum_mismatch(&self, table: Table) -> Error {
        let cause = "a row does not match its checksum";
        self.on_damage(Error::damaged_row(&self.dir, table.name(), cause))
    }
}

impl Db {
    /// Starts verifying reads, unless an older release has written since the watermark was stored.
    /// `last` is the id of the last transaction before missing tables were created.
    pub(super) fn check_checksum_watermark(&self, last: u64) -> Result<(), Error> {
        let inner = &*self.inner;
        let checksums = &inner.checksums;
        let mut lmdb = inner.env.write_txn().map_err(|e| inner.error(e))?;
        let id = lmdb.id() as u64;

        let watermark = checksums.watermark.get(&lmdb, WATERMARK_KEY);
        let Some(watermark) = watermark.map_err(|e| inner.error(e))? else {
            return Ok(());
        };
        if watermark == (id - 1).to_be_bytes() {
            checksums.mark_complete();
            return Ok(());
        }
        if watermark != last.to_be_bytes() {
            return Ok(());
        }

        // A table has just been created, perhaps because its name was damaged. The next start must
        // not take that commit for one of an older release, and accept the empty table.
        checksums.mark_complete();
        checksums
            .watermark
            .put(&mut lmdb, WATERMARK_KEY, &id.to_be_bytes())
            .and_then(|()| lmdb.commit())
            .map_err(|e| inner.commit_error(e))
    }

    /// Compares rows with their checksums. [`pages::check`] must have passed with the same scope.
    /// Performs blocking I/O.
    pub fn verify(&self, scope: Scope) -> Result<(), Error> {
        let mut tables = match scope {
            Scope::Pins => vec![Table::Values],
            Scope::Start | Scope::All => Table::ALL.to_vec(),
        };
        tables.retain(|table| self.inner.checksums.to_verify(*table).is_some());
        tables.sort_by_key(|table| !matches!(table, Table::Values | Table::RaftState));

        let began = Instant::now();
        let mut n_rows = 0_u64;
        let mut visit = |_: &[u8], _: &[u8]| {
            n_rows += 1;
            // Reading the clock costs as much as checking a row.
            let is_timed = scope == Scope::Start && n_rows.is_multiple_of(256);
            if is_timed && began.elapsed() > START_LIMIT {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };

        kv::read(self, |view| {
            for table in tables {
                view.len(table)?;
                view.scan(table, b"", None, &mut visit)?;
            }
            Ok(())
        })
    }

    /// Computes all checksums if an older release has written last. Call it before the database is
    /// shared. Only damage is an error, because a peer with a full disk must start to free space.
    /// Performs blocking I/O.
    pub fn add_missing_checksums(&self) -> Result<(), Error> {
        if self.inner.checksums.is_complete() {
            return Ok(());
        }

        match self.rebuild_checksums() {
            Err(cause) if !cause.is_damage() => {
                warn!(
                    target: "service",
                    "the rows in {} have no checksums, so damage can go unnoticed; the next start \
                     tries again to add them: {cause}",
                    self.folder().display()
                );
                Ok(())
            }
            outcome => outcome,
        }
    }

    fn rebuild_checksums(&self) -> Result<(), Error> {
        let inner = &*self.inner;

        // An attempt that fails halfway would use up the space that is reserved for deletes.
        let needed_bytes = self.table_bytes()?;
        if self.available_bytes()? < needed_bytes {
            let message = format!("they need up to {needed_bytes} bytes of free space");
            return Err(Error::DiskFull(message));
        }

        info!(target: "service", "adding checksums to the database");
        let mut writer = inner.writer.lock();
        pages::check(&inner.dir, Scope::All)?;

        for table in Table::ALL {
            let mut after = None;
            loop {
                let mut transaction = inner.begin(&writer)?;
                after = transaction
                    .add_checksums(table, after.as_deref())
                    .map_err(|e| inner.error(e))?;
                inner.checkpoint(&mut writer, transaction, false)?;
                if after.is_none() {
                    break;
                }
            }
        }

        inner.checksums.mark_complete();
        let transaction = inner.begin(&writer)?;
        inner.checkpoint(&mut writer, transaction, false)
    }
}

impl Transaction<'_> {
    /// Records that the checksums are right after this LMDB transaction, if they are.
    pub(super) fn write_checksum_watermark(&mut self) -> Result<(), Error> {
        let checksums = &self.inner.checksums;
        if !checksums.is_complete() {
            return Ok(());
        }

        let id = self.lmdb.id() as u64;
        checksums
            .watermark
            .put(&mut self.lmdb, WATERMARK_KEY, &id.to_be_bytes())
            .map_err(|e| self.inner.error(e))
    }

    /// Writes the checksums of the rows after a key, or starts the table afresh. Returns the key to
    /// continue after, or `None` at the end.
    fn add_checksums(
        &mut self,
        table: Table,
        after: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, heed::Error> {
        let Some(recorded) = self.inner.checksums.of(table) else {
            return Ok(None);
        };
        if after.is_none() {
            recorded.clear(&mut self.lmdb)?;
        }

        let mut computed = next_checksums(self.inner.rows(table), &self.lmdb, after)?;
        for (key, checksum) in &computed {
            append(recorded, &mut self.lmdb, key, checksum)?;
        }

        if computed.len() < ROWS_PER_COMMIT {
            return Ok(None);
        }
        Ok(computed.pop().map(|(key, _)| key))
    }
}

/// The key of a row, and its checksum.
type Computed = (Vec<u8>, [u8; 4]);

fn next_checksums(
    rows: &RawTable,
    lmdb: &RoTxn<'_>,
    after: Option<&[u8]>,
) -> Result<Vec<Computed>, heed::Error> {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    rows.range(lmdb, &(from, Bound::Unbounded))?
        .take(ROWS_PER_COMMIT)
        .map(|row| row.map(|(key, value)| (key.to_vec(), checksum(key, value))))
        .collect()
}
