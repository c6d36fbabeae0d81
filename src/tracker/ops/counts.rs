//! The table in numbers.

use cluster_compat::go::time::Time;
use cluster_compat::types::Waiting;

use super::super::Counts;
use super::super::queue::{Line, PINS};
use super::Ops;

impl Ops {
    /// Pins of the table by phase.
    pub(in super::super) fn counts(&self) -> Counts {
        self.index.counts()
    }

    /// Pins that wait, in all lines.
    pub(in super::super) fn n_queued_pins(&self) -> usize {
        PINS.into_iter().map(|line| self.queue.len(line)).sum()
    }

    /// Whether nothing is under way or failed.
    pub(in super::super) fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// How many failures there were in this run.
    pub(in super::super) fn n_failures(&self) -> u64 {
        self.n_failures
    }

    /// Unpins of what is for other peers, failed ones included.
    pub(in super::super) fn n_remotes(&self) -> usize {
        self.index.n_remotes()
    }

    /// What waits for the daemon.
    pub(in super::super) fn waiting(&self) -> Waiting {
        let n = |lines: [Line; 2]| lines.into_iter().map(|line| self.queue.len(line) as u64).sum();
        Waiting {
            new: n([Line::New, Line::Old]),
            retries: n([Line::Retries, Line::Hopeless]),
            unpins: n([Line::Unpins, Line::Remotes]),
            failed: self.counts().errors,
        }
    }

    /// When the next failed operation is tried again.
    pub(in super::super) fn next_retry(&self) -> Option<Time> {
        self.index.next_due().map(|(at, _)| Time::from_unix_nanos(at))
    }
}
