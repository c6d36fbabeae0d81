//! openraft's log storage: log entries and the vote in LMDB, with the newest entries cached in
//! memory.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, ControlFlow, RangeBounds};
use std::sync::Arc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt as _, LogState, RaftLogReader};
use store::{KvRead, Table, kv};

use super::disk::{Disk, WriteQueue};
use super::schema;
use super::types::Types;
use super::unstable_log::UnstableLog;
use crate::protocol::{Entry, LogId, Vote};

/// Maximum bytes of log entries that one replication read returns. A single larger entry is still
/// returned.
const MAX_READ_BYTES: usize = 256 << 10;

/// The Raft log of this node. Clones share the same storage.
#[derive(Clone)]
pub(super) struct Log {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) writes: WriteQueue,
    pub(super) unstable: Arc<UnstableLog>,
}

/// Converts a failure into the error type of openraft's storage interface.
pub(super) fn storage_error(cause: impl std::fmt::Display) -> io::Error {
    io::Error::other(cause.to_string())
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
    ) -> io::Result<Vec<Entry>> {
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

        self.read(start, end, usize::MAX).map_err(storage_error)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, MAX_READ_BYTES).map_err(storage_error)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        kv::read(self.disk.kv(), schema::vote).map_err(storage_error)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let state = kv::read(self.disk.kv(), |view| {
            Ok((schema::purged(view)?, schema::last(view)?))
        });
        let (last_purged_log_id, last_log_id) =
            state.map_err(|cause: store::Error| storage_error(cause))?;
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        self.writes
            .commit(move |t| schema::put_vote(t, &vote))
            .await
            .map_err(storage_error)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };

        self.unstable.begin_write(&entries);
        let write = move |t: &mut dyn store::KvWrite| {
            for entry in &entries {
                schema::put_entry(t, entry)?;
            }
            schema::put_last(t, Some(&last))
        };

        let unstable = Arc::clone(&self.unstable);
        let queued = self.writes.enqueue(write, move |outcome| {
            if outcome.is_ok() {
                unstable.finish_write();
            }
            callback.io_completed(outcome.map_err(storage_error));
        });
        queued.await.map_err(storage_error)
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let since = last.next_index();
        let truncated = self.writes.commit(move |t| {
            remove(t, since, u64::MAX)?;
            schema::put_last(t, last.as_ref())
        });
        truncated.await.map_err(storage_error)?;

        self.unstable.truncate(since);
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let purged = self.writes.commit(move |t| purge(t, &upto));
        purged.await.map_err(storage_error)
    }
}

/// Deletes the log entries up to `upto`, which the pinset must include.
pub(super) fn purge(t: &mut dyn store::KvWrite, upto: &LogId) -> Result<(), store::Error> {
    remove(t, 0, upto.index.saturating_add(1))?;
    schema::put_purged(t, upto)?;

    // An installed snapshot may extend beyond the last entry of the log.
    match schema::last(t.as_read())? {
        Some(last) if last.index > upto.index => Ok(()),
        _ => schema::put_last(t, Some(upto)),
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
