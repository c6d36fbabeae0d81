//! The unstable log: the newest log entries, which are kept in memory while they are being written
//! to disk.
//!
//! openraft is told that an entry is flushed as soon as its write is queued. Replication thus
//! overlaps with the local write, and several appends can share one fsync. This breaks openraft's
//! storage contract, so durability is enforced here:
//! - A follower acknowledges an entry only once the entry is on its disk.
//! - A leader announces a commit index only once that entry is on its own disk, because openraft
//!   has already counted the leader towards the quorum.
//! - A leader whose disk stalls stops sending heartbeats, so that the followers elect another
//!   leader.
//! - An entry is applied in the same transaction as its log write or in a later one, and the client
//!   is answered after that.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::error::DiskError;
use crate::protocol::{Entry, LogId, Payload};

/// Maximum number of entries that stay cached after they are durable, because they are replicated
/// and applied shortly after.
const MAX_CACHED: usize = 512;
const MAX_CACHED_BYTES: usize = 2 << 20;

/// Estimated memory use of a cached entry, not counting its batch.
const ENTRY_BYTES: usize = 64;

pub(super) struct UnstableLog {
    /// The cached entries and pending writes. The lock is never held across an await or a disk
    /// write.
    state: Mutex<State>,
    /// Notified whenever a log write completes or fails.
    writes: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The newest log entries, with consecutive indexes.
    entries: VecDeque<Entry>,
    n_bytes: usize,
    /// The first log index and the start time of each pending write, oldest first.
    writing: VecDeque<(u64, Instant)>,
    /// The error of the first failed log write. Later writes are rejected, because they would leave
    /// a gap in the log.
    failure: Option<DiskError>,
}

fn len(entry: &Entry) -> usize {
    ENTRY_BYTES
        + match &entry.payload {
            Payload::Batch(batch) => batch.len(),
            Payload::Blank | Payload::Membership(_) => 0,
        }
}

impl State {
    /// Returns the lowest log index that may not be durable yet, or `u64::MAX` if no write is
    /// pending.
    fn first_unstable(&self) -> u64 {
        self.writing
            .iter()
            .map(|(first, _)| *first)
            .min()
            .unwrap_or(u64::MAX)
    }

    fn evict(&mut self) {
        debug_assert_eq!(
            self.entries.is_empty(),
            self.n_bytes == 0,
            "the cached size must match the entries"
        );

        let first_unstable = self.first_unstable();
        while (self.entries.len() > MAX_CACHED || self.n_bytes > MAX_CACHED_BYTES)
            && let Some(entry) = self
                .entries
                .pop_front_if(|entry| entry.log_id.index < first_unstable)
        {
            self.n_bytes -= len(&entry);
        }
    }
}

impl UnstableLog {
    pub(super) fn new() -> Self {
        Self {
            state: Mutex::default(),
            writes: watch::Sender::new(()),
        }
    }

    /// Clears all state, so that a restarted Raft engine sees only what is on disk.
    pub(super) fn reset(&self) {
        *self.state.lock() = State::default();
    }

    /// Records that a write of `entries` is pending. Each call must be matched by a call of
    /// [`UnstableLog::finish_write`], in order.
    pub(super) fn begin_write(&self, entries: &[Entry]) {
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else {
            return;
        };

        let mut state = self.state.lock();
        if state
            .entries
            .back()
            .is_some_and(|last| last.log_id.index + 1 != first)
        {
            // The new entries do not follow the cached ones, because a snapshot was installed in
            // between. The cached entries are obsolete.
            state.entries.clear();
            state.n_bytes = 0;
        }

        state.n_bytes += entries.iter().map(len).sum::<usize>();
        state.entries.extend(entries.iter().cloned());
        state.writing.push_back((first, Instant::now()));
    }

    /// Records the result of the oldest pending write.
    pub(super) fn finish_write(&self, outcome: Result<(), DiskError>) {
        let mut state = self.state.lock();
        match outcome {
            Ok(()) => {
                state.writing.pop_front();
                state.evict();
            }
            Err(cause) => state.failure = state.failure.take().or(Some(cause)),
        }

        drop(state);
        self.writes.send_replace(());
    }

    /// Drops the cached entries from index `since` onwards.
    pub(super) fn truncate(&self, since: u64) {
        let mut state = self.state.lock();
        while let Some(entry) = state
            .entries
            .pop_back_if(|entry| entry.log_id.index >= since)
        {
            state.n_bytes -= len(&entry);
        }
    }

    /// Returns the id of the last cached entry.
    pub(super) fn last(&self) -> Option<LogId> {
        self.state.lock().entries.back().map(|entry| entry.log_id)
    }

    /// Returns the cached entries in `start..end` (as many as fit into `max_bytes`, but at least
    /// one), and the index of the first cached entry. All entries before that index are on disk.
    pub(super) fn read(&self, start: u64, end: u64, max_bytes: usize) -> (Vec<Entry>, u64) {
        let state = self.state.lock();
        let Some(first) = state.entries.front().map(|entry| entry.log_id.index) else {
            return (Vec::new(), u64::MAX);
        };

        let n_before = usize::try_from(start.saturating_sub(first)).unwrap_or(usize::MAX);
        let mut n_bytes = 0;
        let wanted = state.entries.iter().skip(n_before).take_while(|entry| {
            let is_first = n_bytes == 0;
            n_bytes += len(entry);
            entry.log_id.index < end && (is_first || n_bytes <= max_bytes)
        });
        (wanted.cloned().collect(), first)
    }

    /// Whether all log entries up to `index` are durable.
    pub(super) fn is_durable(&self, index: u64) -> bool {
        index < self.state.lock().first_unstable()
    }

    /// Whether the oldest pending write has been waiting for at least `limit`.
    pub(super) fn is_stuck(&self, limit: Duration) -> bool {
        self.state
            .lock()
            .writing
            .front()
            .is_some_and(|(_, since)| since.elapsed() >= limit)
    }

    /// Waits until all log entries up to `index` are durable. Returns the disk's error if their
    /// write fails.
    pub(super) async fn wait_durable(&self, index: u64) -> Result<(), DiskError> {
        let mut writes = self.writes.subscribe();
        loop {
            {
                let state = self.state.lock();
                if index < state.first_unstable() {
                    return Ok(());
                }
                if let Some(cause) = &state.failure {
                    return Err(cause.clone());
                }
            }

            // `changed` cannot fail, because `self` owns the sender.
            let _ = writes.changed().await;
        }
    }

    /// Waits until a log write fails, and returns the error.
    pub(super) async fn wait_for_failure(&self) -> DiskError {
        let mut writes = self.writes.subscribe();
        loop {
            if let Some(cause) = self.state.lock().failure.clone() {
                return cause;
            }
            let _ = writes.changed().await;
        }
    }
}
