//! The end of the log, before the disk has it.
//!
//! The engine goes on as soon as it has handed over an entry: the others get it while it is being written here, and what is
//! agreed on meanwhile is written with it. What the engine takes for written is waited for where it counts:
//! - A follower confirms an entry when its disk has it.
//! - A leader reports to the others that an entry is agreed on when its own disk has it too, since the engine has counted it.
//! - A leader whose disk does not answer is silent, so that the others choose another one.
//! - The pinset takes in an entry, and its author is answered, in the same transaction as the log or a later one.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::protocol::{Entry, LogId, Payload};

/// Entries that are kept after they have been written, for those that are sent and applied a moment later.
const MAX_KEPT: usize = 512;
const MAX_KEPT_BYTES: usize = 2 << 20;

/// What an entry takes beside its batch.
const ENTRY_BYTES: usize = 64;

pub(super) struct Tail {
    /// Taken for a few entries at a time; never over an await or a write.
    state: Mutex<State>,
    /// A write has ended.
    writes: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    /// The newest entries, without a gap.
    entries: VecDeque<Entry>,
    n_bytes: usize,
    /// The first entry of each write under way, in their order, and since when it is.
    writing: VecDeque<(u64, Instant)>,
    /// Why the disk has refused a write. Nothing is written behind a gap.
    failure: Option<String>,
}

fn len(entry: &Entry) -> usize {
    ENTRY_BYTES
        + match &entry.payload {
            Payload::Batch(batch) => batch.len(),
            Payload::Blank | Payload::Membership(_) => 0,
        }
}

impl State {
    /// The first entry that the disk may lack.
    fn first_unwritten(&self) -> u64 {
        self.writing.iter().map(|(first, _)| *first).min().unwrap_or(u64::MAX)
    }

    fn forget(&mut self) {
        let first_unwritten = self.first_unwritten();
        while (self.entries.len() > MAX_KEPT || self.n_bytes > MAX_KEPT_BYTES)
            && let Some(entry) = self.entries.pop_front_if(|entry| entry.log_id.index < first_unwritten)
        {
            self.n_bytes -= len(&entry);
        }
    }
}

impl Tail {
    pub(super) fn new() -> Self {
        Self { state: Mutex::default(), writes: watch::Sender::new(()) }
    }

    /// Forgets everything: an engine begins with what is on disk.
    pub(super) fn reset(&self) {
        *self.state.lock() = State::default();
    }

    /// Entries are on their way to the disk. Each call is followed by one of [`Tail::end`], in their order.
    pub(super) fn begin(&self, entries: &[Entry]) {
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else { return };
        let mut state = self.state.lock();
        if state.entries.back().is_some_and(|last| last.log_id.index + 1 != first) {
            // a pinset has come whole, and the log begins anew behind it
            state.entries.clear();
            state.n_bytes = 0;
        }
        state.n_bytes += entries.iter().map(len).sum::<usize>();
        state.entries.extend(entries.iter().cloned());
        state.writing.push_back((first, Instant::now()));
    }

    /// The oldest write under way has ended.
    pub(super) fn end(&self, outcome: Result<(), String>) {
        let mut state = self.state.lock();
        match outcome {
            Ok(()) => {
                state.writing.pop_front();
                state.forget();
            }
            Err(cause) => state.failure = state.failure.take().or(Some(cause)),
        }
        drop(state);
        self.writes.send_replace(());
    }

    /// The log ends before `since` from now on.
    pub(super) fn cut(&self, since: u64) {
        let mut state = self.state.lock();
        while let Some(entry) = state.entries.pop_back_if(|entry| entry.log_id.index >= since) {
            state.n_bytes -= len(&entry);
        }
    }

    /// The last entry, if it is known here.
    pub(super) fn last(&self) -> Option<LogId> {
        self.state.lock().entries.back().map(|entry| entry.log_id)
    }

    /// The entries from `start` to before `end` that are known here, as many as fit into `max_bytes` but at least one; and where
    /// the first one known here stands. All before that one are on disk.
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

    /// Whether the disk has the log up to `index`.
    pub(super) fn is_written(&self, index: u64) -> bool {
        index < self.state.lock().first_unwritten()
    }

    /// Whether a write has been under way for so long.
    pub(super) fn is_stuck(&self, limit: Duration) -> bool {
        self.state.lock().writing.front().is_some_and(|(_, since)| since.elapsed() >= limit)
    }

    /// Waits until the disk has the log up to `index`. The error is the disk's.
    pub(super) async fn written(&self, index: u64) -> Result<(), String> {
        let mut writes = self.writes.subscribe();
        loop {
            {
                let state = self.state.lock();
                if index < state.first_unwritten() {
                    return Ok(());
                }
                if let Some(cause) = &state.failure {
                    return Err(cause.clone());
                }
            }
            // the sender is this very tail
            let _ = writes.changed().await;
        }
    }

    /// Waits until the disk refuses a write; returns why.
    pub(super) async fn failed(&self) -> String {
        let mut writes = self.writes.subscribe();
        loop {
            if let Some(cause) = self.state.lock().failure.clone() {
                return cause;
            }
            let _ = writes.changed().await;
        }
    }
}
