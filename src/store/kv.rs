//! Tables of keys and values, and what any implementation of them must do.

use std::ops::ControlFlow;

use super::Error;

/// A named table. Each room knows the layout of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Table {
    /// Format version, flags of the CRDT.
    Meta,
    /// Blocks by multihash ([`super::blocks`]).
    Blocks,
    /// CRDT: heads of the DAG.
    Heads,
    /// CRDT: which node added which key.
    Adds,
    /// CRDT: which adds are dead.
    Tombs,
    /// Current value of each key of the pinset; under CRDT with its priority.
    Values,
    /// CRDT: batched items that are acknowledged but in no node yet.
    Journal,
    /// CRDT: nodes that are known and not processed yet, and for which heads.
    Unfinished,
    /// Embedded node: sizes of its blocks, by multihash.
    Sizes,
    /// Embedded node: its pins.
    Pins,
    /// Raft: entries of the log.
    RaftLog,
    /// Raft: vote, members, how far log and pinset are.
    RaftState,
    /// Raft: which batches were applied lately.
    RaftRecent,
    /// Tracker: what this peer's daemon is still to be brought in line with ([`super::pending`]).
    Pending,
    /// Tracker: pins that went with an older database ([`super::former`]).
    Former,
    /// What has happened lately ([`super::events`]).
    Events,
    /// From values to the pins that have them ([`state::index`]).
    Index,
    /// How far the index is, and the transaction it is valid for.
    IndexState,
    /// CRDT: nodes that are merged though their blocks are not here.
    Merged,
}

impl Table {
    /// All tables, in the order of their discriminants. The write-ahead log names them by those: new ones go last.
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

    /// Its name in the database.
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

/// Looks at a row, key and value, and returns whether to go on.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// A snapshot: what was committed when it was taken, or the state within a write transaction.
pub trait KvRead {
    /// The value of a key.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, Error>;

    /// Visits the rows whose keys start with `prefix` and stand after `after`, in byte order of the keys, until
    /// the visitor breaks. (Keys of 511 bytes and more that share their first 479 stand in another, fixed order.)
    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error>;

    /// As [`KvRead::scan`], from the last row to the first, of those that stand before `before`.
    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error>;

    /// Rows of a table. On disk this takes the same time however many there are.
    fn len(&self, table: Table) -> Result<u64, Error>;

    /// Whether a key is there.
    fn has(&self, table: Table, key: &[u8]) -> Result<bool, Error> {
        Ok(self.get(table, key)?.is_some())
    }
}

/// A write transaction, which reads its own writes.
pub trait KvWrite: KvRead {
    /// Adds or replaces.
    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Error>;
    /// Removes; returns whether the key was there.
    fn delete(&mut self, table: Table, key: &[u8]) -> Result<bool, Error>;
    /// Removes all rows of a table.
    fn clear(&mut self, table: Table) -> Result<(), Error>;
    /// This transaction as a reader.
    fn as_read(&self) -> &dyn KvRead;
    /// Its number: above 0, and above those of all that were committed before.
    fn number(&self) -> u64;
}

/// What shall become of a write transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Keep it, durably.
    Commit,
    /// Undo it.
    Abort,
}

/// Something that can be read.
pub trait Reads: Send + Sync {
    /// Runs `job` once on a snapshot. Use [`read`], which returns the job's answer.
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error>;
}

/// Something that can be read and written.
pub trait Kv: Reads {
    /// Runs `job` once in a write transaction; after [`Outcome::Commit`] it is durable when this returns.
    /// Use [`write`], which returns the job's answer.
    fn with_transaction(&self, job: &mut dyn FnMut(&mut dyn KvWrite) -> Outcome) -> Result<(), Error>;
}

/// Reads from a snapshot.
pub fn read<R, E: From<Error>>(
    kv: &(impl Reads + ?Sized),
    job: impl FnOnce(&dyn KvRead) -> Result<R, E>,
) -> Result<R, E> {
    let mut job = Some(job);
    let mut answer = None;
    kv.with_snapshot(&mut |view| answer = job.take().map(|job| job(view)))?;
    answer.unwrap_or_else(|| Err(not_run().into()))
}

/// Writes atomically: an `Ok` is committed and durable, an `Err` is undone.
pub fn write<R, E: From<Error>>(
    kv: &(impl Kv + ?Sized),
    job: impl FnOnce(&mut dyn KvWrite) -> Result<R, E>,
) -> Result<R, E> {
    let mut job = Some(job);
    let mut answer = None;
    kv.with_transaction(&mut |transaction| {
        answer = job.take().map(|job| job(transaction));
        if matches!(answer, Some(Ok(_))) { Outcome::Commit } else { Outcome::Abort }
    })?;
    answer.unwrap_or_else(|| Err(not_run().into()))
}

fn not_run() -> Error {
    Error::Database("the transaction was not run".into())
}
