//! What failed and has not been done since: how often, since when, and when it is tried again.

use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, TrackerStatus};
use futures::StreamExt;
use futures::stream::{self, BoxStream};

use super::Tracker;
use super::operation::{Kind, Operation, Trouble};
use super::retry::Cause;

/// Items copied out of the table at a time.
const N_PER_PAGE: usize = 256;

/// A pin or unpin of this peer that has failed and is not done yet. It stays one while it is tried again.
///
/// This is what a repair loop works on. [`Tracker::failing_after`] reads a page of them from an index, the one that
/// failed longest ago first; nothing else is looked at, so a peer where all is well answers at once, however large its
/// pinset. Each item has a [`Mark`]: passed back it gives the next page, and later on what has failed since, again or
/// for the first time. [`Tracker::failures_after`] is the same as a stream that waits for the next failure. What has
/// been done in the end is no longer there: ask [`Tracker::failure_of`] before acting on an item that is not fresh.
/// `since` and `n_failures` distinguish a passing fault from a lasting one, and `could_move` whether another peer could help:
/// the pin is not one of every peer's, so it may be allocated elsewhere. `cause` shows whether that is worth it, since
/// what no peer serves ([`Cause::Stalled`]) is had elsewhere only by peers that hold it already. Marks end with the
/// process; the failures themselves survive a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failing {
    /// Its last failure, among those of this run.
    pub mark: Mark,
    /// What it is about.
    pub cid: Cid,
    /// Where it stands now: in error, queued again, or running.
    pub status: TrackerStatus,
    /// How often it was tried.
    pub n_attempts: u64,
    /// Failures in a row. Those of a daemon that was not there do not count.
    pub n_failures: u64,
    /// When the first of them was.
    pub since: Time,
    /// When the last one was.
    pub failed_at: Time,
    /// When it is tried again; `None` is not before it is asked for.
    pub next_at: Option<Time>,
    /// What the last failure was.
    pub cause: Cause,
    /// The same in a sentence, as `status` shows it.
    pub reason: String,
    /// Whether another peer could hold it in place of this one.
    pub could_move: bool,
}

/// A place among the failures of this run; the default is before all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Mark(u64);

impl Failing {
    fn new(operation: &Operation, trouble: &Trouble) -> Self {
        Self {
            mark: Mark(trouble.number),
            cid: operation.pin.cid,
            status: operation.status(),
            n_attempts: operation.n_attempts,
            n_failures: trouble.n_failures,
            since: trouble.since,
            failed_at: trouble.failed_at,
            next_at: trouble.next_at,
            cause: trouble.cause,
            reason: trouble.reason.clone(),
            could_move: operation.kind == Kind::Pin && !operation.pin.is_pin_everywhere(),
        }
    }
}

impl Tracker {
    /// Up to `limit` items that failed last after `mark`, in the order of their failures. Fewer are all there are.
    pub fn failing_after(&self, mark: Mark, limit: usize) -> Vec<Failing> {
        let state = self.shared.lock();
        let found = state.ops.in_trouble(mark.0, limit);
        found.map(|(operation, trouble)| Failing::new(operation, trouble)).collect()
    }

    /// All that is failing after `mark`, then each further failure as it comes. Never ends. One that fails again before it was read is read once.
    pub fn failures_after(&self, mark: Mark) -> BoxStream<'static, Failing> {
        let news = self.shared.n_failures.subscribe();
        let pages = stream::unfold((self.clone(), news, mark), |(tracker, mut news, mark)| async move {
            loop {
                news.borrow_and_update();
                let page = tracker.failing_after(mark, N_PER_PAGE);
                if let Some(last) = page.last() {
                    let mark = last.mark;
                    return Some((stream::iter(page), (tracker, news, mark)));
                }
                news.changed().await.ok()?;
            }
        });
        pages.flatten().boxed()
    }

    /// How a CID is failing, if it is.
    pub fn failure_of(&self, cid: &Cid) -> Option<Failing> {
        let state = self.shared.lock();
        let operation = state.ops.get(cid)?;
        Some(Failing::new(operation, operation.trouble.as_deref()?))
    }
}
