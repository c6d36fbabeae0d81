//! openraft's log storage: log entries and the vote in LMDB, with the newest entries cached in
//! memory.

use std::fmt::Debug;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::Arc;

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, LogState, RaftLogReader, StorageError, StorageIOError};
use store::{KvRead, Table, kv};
use tokio::sync::watch;

use super::disk::{Disk, WriteQueue};
use super::schema;
use super::types::Types;
use super::unstable_log::UnstableLog;
use crate::protocol::{Entry, LogId, Member, Vote};

/// Maximum bytes of log entries that one replication read returns. A single larger entry is still
/// returned.
const MAX_READ_BYTES: usize = 256 << 10;

/// The Raft log of this node. Clones share the same storage.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) writes: WriteQueue,
    pub(super) unstable: Arc<UnstableLog>,
    /// The highest log index that may be purged. Entries up to this index are already in the pinset
    /// or in a durable snapshot file.
    pub(super) purgeable: watch::Receiver<u64>,
}

/// Converts a read failure into openraft's storage error.
pub(super) fn unreadable(cause: impl std::fmt::Display) -> StorageError<Member> {
    StorageIOError::read(AnyError::error(cause)).into()
}

/// Converts a write failure into openraft's storage error.
pub(super) fn unwritable(cause: impl std::fmt::Display) -> StorageError<Member> {
    StorageIOError::write(AnyError::error(cause)).into()
}

impl Log {
    /// Reads the entries in `start..end`: as many as fit into `max_bytes`, but at least one.
    fn read(&self, start: u64, end: u64, max_bytes: usize) -> Result<Vec<Entry>, store::Error> {
        // Read memory before disk. Entries are evicted from memory only once they are on disk, so
        // none is missed.
        let (newest, first) = self.unstable.read(start, end, max_bytes);
        if start >= first {
            return Ok(newest);
        }

        let older = kv::read(self.disk.kv(), |view| {
            read_entries(view, start, end.min(first), max_bytes)
        })?;
        let is_all = max_bytes == usize::MAX || older.is_empty();
        Ok(if is_all {
            [older, newest].concat()
        } else {
            older
        })
    }
}

fn read_entries(
    view: &dyn KvRead,
    start: u64,
    end: u64,
    max_bytes: usize,
) -> Result<Vec<Entry>, store::Error> {
    let mut entries = Vec::new();
    let mut n_bytes = 0;
    let mut damaged = None;

    let after = start.checked_sub(1).map(schema::key);
    view.scan(
        Table::RaftLog,
        b"",
        after.as_ref().map(<[u8; 8]>::as_slice),
        &mut |key, row| {
            let is_full = !entries.is_empty() && n_bytes + row.len() > max_bytes;
            if schema::index(key) >= end || is_full {
                return ControlFlow::Break(());
            }

            n_bytes += row.len();
            match schema::entry(key, row) {
                Ok(entry) => {
                    entries.push(entry);
                    ControlFlow::Continue(())
                }
                Err(cause) => {
                    damaged = Some(cause);
                    ControlFlow::Break(())
                }
            }
        },
    )?;

    damaged.map_or(Ok(entries), Err)
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> Result<Vec<Entry>, StorageError<Member>> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };

        self.read(start, end, usize::MAX).map_err(unreadable)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError<Member>> {
        self.read(start, end, MAX_READ_BYTES).map_err(unreadable)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, StorageError<Member>> {
        let state = kv::read(self.disk.kv(), |view| {
            Ok((schema::purged(view)?, schema::last(view)?))
        });
        let (last_purged_log_id, last_log_id) =
            state.map_err(|cause: store::Error| unreadable(cause))?;
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError<Member>> {
        let vote = *vote;
        self.writes
            .commit(move |t| schema::put_vote(t, &vote))
            .await
            .map_err(unwritable)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError<Member>> {
        kv::read(self.disk.kv(), schema::vote).map_err(unreadable)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<Types>,
    ) -> Result<(), StorageError<Member>>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        if !entries.is_empty() {
            self.unstable.begin_write(&entries);
            let unstable = Arc::clone(&self.unstable);
            let write = move |t: &mut dyn store::KvWrite| {
                for entry in &entries {
                    schema::put_entry(t, entry)?;
                }
                if let Some(last) = entries.last() {
                    schema::put_last(t, Some(&last.log_id))?;
                }
                Ok(())
            };
            self.writes
                .enqueue(write, move |outcome| unstable.finish_write(outcome))
                .await
                .map_err(unwritable)?;
        }

        // Report the entries as flushed before they are. `UnstableLog` waits for the disk wherever
        // safety requires it.
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, since: LogId) -> Result<(), StorageError<Member>> {
        let truncated = self.writes.commit(move |t| {
            remove(t, since.index, u64::MAX)?;
            let last = match since.index.checked_sub(1) {
                Some(index) => last_at(t.as_read(), index)?,
                None => None,
            };
            schema::put_last(t, last.as_ref())
        });
        truncated.await.map_err(unwritable)?;

        self.unstable.truncate(since.index);
        Ok(())
    }

    /// Deletes the log entries up to `upto`, but first waits until the pinset or a durable snapshot
    /// file includes them. openraft requests the purge while a snapshot is still being installed,
    /// when a crash could lose both the entries and the snapshot.
    async fn purge(&mut self, upto: LogId) -> Result<(), StorageError<Member>> {
        let purgeable = self
            .purgeable
            .wait_for(|index| *index >= upto.index)
            .await
            .map(drop);
        purgeable
            .map_err(|_| unwritable("the pinset does not include what the log should forget"))?;

        let purged = self.writes.commit(move |t| {
            remove(t, 0, upto.index.saturating_add(1))?;
            schema::put_purged(t, &upto)?;
            // An installed snapshot may extend beyond the last entry of the log.
            match schema::last(t.as_read())? {
                Some(last) if last.index > upto.index => Ok(()),
                _ => schema::put_last(t, Some(&upto)),
            }
        });
        purged.await.map_err(unwritable)
    }
}

/// Returns the log id of the entry at `index`, or the last purged log id if that entry is not in
/// the log.
fn last_at(view: &dyn KvRead, index: u64) -> Result<Option<LogId>, store::Error> {
    let key = schema::key(index);
    match view.get(Table::RaftLog, &key)? {
        Some(row) => Ok(Some(schema::entry(&key, row)?.log_id)),
        None => schema::purged(view),
    }
}

/// Deletes the log entries in `start..end`.
fn remove(t: &mut dyn store::KvWrite, start: u64, end: u64) -> Result<(), store::Error> {
    let mut indexes = Vec::new();
    let after = start.checked_sub(1).map(schema::key);
    t.scan(
        Table::RaftLog,
        b"",
        after.as_ref().map(<[u8; 8]>::as_slice),
        &mut |key, _| {
            if schema::index(key) >= end {
                return ControlFlow::Break(());
            }
            indexes.push(schema::index(key));
            ControlFlow::Continue(())
        },
    )?;

    for index in indexes {
        t.delete(Table::RaftLog, &schema::key(index))?;
    }
    Ok(())
}
