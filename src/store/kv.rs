//! The transactional key-value interface, and the list of tables.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use super::Error;

/// A named table of the database. The module that owns a table defines its key and value formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Table {
    /// Small records of many components; [`super::meta`] lists the keys.
    Meta,
    /// The table of blocks, keyed by multihash ([`super::blocks`]).
    Blocks,
    /// The table of the heads of the CRDT's DAG.
    Heads,
    /// CRDT: the add operations, which record which DAG node added which key.
    Adds,
    /// CRDT: tombstones, which record the add operations that were removed.
    Tombs,
    /// The pinset: the current value of each key. In CRDT mode the value also holds its priority.
    Values,
    /// CRDT: batched operations that are acknowledged but not yet part of a DAG node.
    Journal,
    /// CRDT: DAG nodes that are known but not yet merged, and the new heads that wait for those
    /// nodes to be merged.
    Unfinished,
    /// The table of the embedded IPFS node's block sizes, keyed by multihash.
    Sizes,
    /// The table of the embedded IPFS node's pins.
    Pins,
    /// The table of Raft log entries.
    RaftLog,
    /// Raft: the vote, the membership, and the positions of the log and the state machine.
    RaftState,
    /// Raft: the recently applied batches, for deduplicating retries.
    RaftRecent,
    /// Tracker: the outbox of pinset changes not yet applied to the IPFS daemon
    /// ([`super::outbox`]).
    Pending,
    /// Tracker: pins of a replaced database that the IPFS daemon may still hold
    /// ([`super::orphan_candidates`]).
    Former,
    /// The log of recent events ([`super::events`]).
    Events,
    /// The secondary index of the pinset (`state::index`).
    Index,
    /// The secondary index's bookkeeping: lifecycle state, build progress, pins changed during a
    /// build, and the id of the last transaction that maintained the index.
    IndexState,
    /// CRDT: DAG nodes that are merged although their blocks are not stored locally.
    Merged,
}

impl Table {
    /// All tables in discriminant order. The write-ahead log stores the discriminants, so new
    /// tables must be appended.
    pub const ALL: [Self; 19] = [
        Self::Meta,
        Self::Blocks,
        Self::Heads,
        Self::Adds,
        Self::Tombs,
        Self::Values,
        Self::Journal,
        Self::Unfinished,
        Self::Sizes,
        Self::Pins,
        Self::RaftLog,
        Self::RaftState,
        Self::RaftRecent,
        Self::Pending,
        Self::Former,
        Self::Events,
        Self::Index,
        Self::IndexState,
        Self::Merged,
    ];

    /// Returns the table's name in LMDB.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Blocks => "blocks",
            Self::Heads => "heads",
            Self::Adds => "adds",
            Self::Tombs => "tombs",
            Self::Values => "values",
            Self::Journal => "journal",
            Self::Unfinished => "unfinished",
            Self::Sizes => "sizes",
            Self::Pins => "pins",
            Self::RaftLog => "raft log",
            Self::RaftState => "raft state",
            Self::RaftRecent => "raft recent",
            Self::Pending => "pending",
            Self::Former => "former",
            Self::Events => "events",
            Self::Index => "index",
            Self::IndexState => "index state",
            Self::Merged => "merged",
        }
    }
}

/// A scan callback that receives each row's key and value, and returns whether to continue.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Tells a scan to continue if `condition` holds, and otherwise to stop.
pub const fn continue_if(condition: bool) -> ControlFlow<()> {
    if condition {
        ControlFlow::Continue(())
    } else {
        ControlFlow::Break(())
    }
}

/// A consistent view of the tables: a snapshot of committed data, or the state within a write
/// transaction.
pub trait KvRead {
    /// Returns the value of a key, if it exists.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, Error>;

    /// Visits the rows whose keys start with `prefix` and sort after `after`, in byte order, until
    /// the visitor breaks. Keys of 511 bytes or more that share their first 479 bytes are visited
    /// in a different but stable order.
    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error>;

    /// Like [`KvRead::scan`], but in descending order, over the keys that sort before `before`.
    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error>;

    /// Returns the number of rows in a table, in constant time.
    fn len(&self, table: Table) -> Result<u64, Error>;

    /// Whether a key exists in a table.
    fn has(&self, table: Table, key: &[u8]) -> Result<bool, Error> {
        Ok(self.get(table, key)?.is_some())
    }
}

/// A write transaction, which reads its own writes.
pub trait KvWrite: KvRead {
    /// Inserts or overwrites a row.
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Error>;
    /// Deletes a row, and returns whether it existed.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<bool, Error>;
    /// Removes all rows of a table.
    fn clear(&mut self, table: Table) -> Result<(), Error>;
    /// Upcasts this transaction to its read interface.
    fn as_read(&self) -> &dyn KvRead;
    /// Returns the transaction's sequence number, which is positive and greater than that of any
    /// earlier commit.
    fn number(&self) -> u64;
}

/// Whether to commit or roll back a write transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Commit the transaction durably.
    Commit,
    /// Roll the transaction back.
    Abort,
}

/// A source of read snapshots.
pub trait Reads: Send + Sync {
    /// Runs `job` once on a snapshot. Prefer [`read`], which returns the job's result.
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error>;
}

/// A key-value store with snapshots and serializable write transactions.
pub trait Kv: Reads {
    /// Runs `job` once in a write transaction. After [`Outcome::Commit`], the writes are durable
    /// when this returns. Prefer [`write()`], which returns the job's result.
    fn with_transaction(
        &self,
        job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome,
    ) -> Result<(), Error>;
}

/// A key-value store with the disk that it is on.
pub trait Storage: Kv {
    /// Returns whether there is no space left for new rows. Performs blocking I/O.
    fn is_full(&self) -> Result<bool, Error>;

    /// Checks that the disk stores what it is given. Performs blocking I/O.
    fn probe(&self) -> std::io::Result<()>;

    /// Returns a directory for temporary files on the same disk.
    fn scratch_directory(&self) -> &Path;
}

/// Runs `job` on a snapshot of the tables and returns its result.
pub fn read<R, E: From<Error>>(
    kv: &(impl Reads + ?Sized),
    job: impl FnOnce(&dyn KvRead) -> Result<R, E>,
) -> Result<R, E> {
    let mut job = Some(job);
    let mut result = None;
    kv.with_snapshot(&mut |view| result = job.take().map(|job| job(view)))?;
    result.unwrap_or_else(|| Err(not_run().into()))
}

/// Runs `job` in a write transaction, which is committed durably on `Ok` and rolled back on `Err`.
pub fn write<R, E: From<Error>>(
    kv: &(impl Kv + ?Sized),
    job: impl FnOnce(&mut dyn KvWrite) -> Result<R, E>,
) -> Result<R, E> {
    let mut job = Some(job);
    let mut result = None;
    kv.with_transaction(&mut |transaction| {
        result = job.take().map(|job| job(transaction));
        if matches!(result, Some(Ok(_))) {
            Outcome::Commit
        } else {
            Outcome::Abort
        }
    })?;
    result.unwrap_or_else(|| Err(not_run().into()))
}

/// Like [`write()`], on a blocking thread.
pub async fn write_async<R: Send + 'static>(
    kv: &Arc<impl Kv + ?Sized + 'static>,
    job: impl FnOnce(&mut dyn KvWrite) -> Result<R, Error> + Send + 'static,
) -> Result<R, Error> {
    let kv = Arc::clone(kv);
    let written = base::task::spawn_blocking(move || write(&*kv, job)).await;
    written.unwrap_or_else(|cause| Err(Error::Database(cause.to_string())))
}

fn not_run() -> Error {
    Error::Database("the transaction was not run".into())
}
