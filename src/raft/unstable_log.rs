//! The unstable log: the newest log entries, which are kept in memory while they are being written
//! to disk.
//!
//! openraft replicates and applies an entry as soon as its write is queued, so the entry must be
//! readable before it is on disk. Several appends can then share one fsync.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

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
}

#[derive(Default)]
struct State {
    /// The newest log entries, with consecutive indexes.
    entries: VecDeque<Entry>,
    n_bytes: usize,
    /// The first log index and the start time of each pending write, oldest first.
    writing: VecDeque<(u64, Instant)>,
}

/// Returns the approximate size of an entry in bytes.
pub(super) fn len(entry: &Entry) -> usize {
    ENTRY_BYTES
        + match &entry.payload {
            Payload::Normal(batch) => batch.len(),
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
        }
    }

    /// Clears all state, so that a restarted Raft engine sees only what is on disk.
    pub(super) fn reset(&self) {
        *self.state.lock() = State::default();
    }

    /// Records that a write of `entries` is pending. If it succeeds,
    /// [`UnstableLog::finish_write`] must be called.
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

    /// Records that the oldest pending write is durable.
    pub(super) fn finish_write(&self) {
        let mut state = self.state.lock();
        state.writing.pop_front();
        state.evict();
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

    /// Whether the oldest pending write has been waiting for at least `limit`.
    pub(super) fn is_stuck(&self, limit: Duration) -> bool {
        self.state
            .lock()
            .writing
            .front()
            .is_some_and(|(_, since)| since.elapsed() >= limit)
    }
}
