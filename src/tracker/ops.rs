//! The table of operations: what this peer is doing or failed to do, one entry per CID at most.
//!
//! Pure: time and chance are arguments, nothing waits here and nothing calls the daemon. A method changes the table
//! and returns what its caller has to do: abort a request ([`Change::aborted`]), run a job ([`Ops::take`]).
//!
//! ```text
//!   pin ───► new │ old │ retries │ hopeless ─► pin workers ─┐            ┌─► done: the entry goes
//!   unpin ─► unpins ─────────────────────────► one worker ──┼────────────┼─► failed: it waits for its next attempt
//!   remote ► remotes ────────────────────────► some workers ┘            └─► no block yet and others wait: retries
//! ```
//!
//! Invariants: an operation that waits is in exactly one line; one that runs or failed is in none; a finished one
//! is in no table, so of what is not here only the pinset and the daemon know the status.

mod counts;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{Cid, Pin, TrackerStatus};

use super::QUEUE_FULL;
use super::index::{Entry, Index};
use super::operation::{Kind, OpId, Operation, Phase, Resumed, Trouble};
use super::queue::{Line, PINS, Queue};
use super::retry::{Cause, Failure, Retry};

/// Most pins remembered as finished while lists are being made; beyond that a list may show one of them as it was.
const N_FINISHED_MAX: usize = 100_000;

/// How long a pin may be without a block the first time that others wait for its worker: some times as long as pins
/// took lately until their first block, within these bounds. Each further time it is four times as long, up to the whole
/// `pin_timeout`.
const FIRST_LOOK: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

/// A first look is so many times as long as pins took lately until their first block.
const STARTS_PER_LOOK: i64 = 5;

/// How much the latest pin counts in that: one part in so many.
const N_AVERAGED: i64 = 4;

/// Where jobs wait for workers of one sort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Pins.
    Pins,
    /// Unpins.
    Unpins,
    /// Unpins of what is for others.
    Remotes,
}

impl Lane {
    const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Pin => Self::Pins,
            Kind::Unpin => Self::Unpins,
            Kind::Remote => Self::Remotes,
        }
    }
}

/// What a new operation did to the table.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// The operation that was running for the same CID: its request must be aborted.
    pub(super) aborted: Option<OpId>,
    /// What became of the new one.
    pub(super) outcome: Outcome,
}

/// What became of a new operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It waits in this lane.
    Queued(Lane),
    /// The same is under way already; its pin was replaced.
    Absorbed,
    /// The line is full: the operation stands as failed.
    Refused,
}

/// What became of an operation when its job was done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finished {
    /// Another has taken its place before.
    Replaced,
    /// It has left the table.
    Done {
        /// Its row on disk.
        noted_by: Option<u64>,
    },
    /// It stays, with its error.
    Failed,
}

/// Work for a worker.
#[derive(Debug, Clone)]
pub(super) struct Job {
    /// Which operation.
    pub(super) id: OpId,
    /// What it does.
    pub(super) kind: Kind,
    /// The pin it is about.
    pub(super) pin: Arc<Pin>,
    /// Whether the daemon holds it without all of its blocks.
    pub(super) is_damaged: bool,
}

/// Limits of the table, from the configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Operations that may wait, in each line.
    pub(super) n_queued_max: usize,
    /// Age up to which a pin is urgent.
    pub(super) priority_max_age: Duration,
    /// Failures up to which a pin is urgent, and beyond which it is hopeless.
    pub(super) n_priority_retries_max: u64,
    /// Pins at a time.
    pub(super) n_pin_workers: usize,
    /// When to try again.
    pub(super) retry: Retry,
}

/// The table.
#[derive(Debug)]
pub(super) struct Ops {
    /// By age, which makes lists of it resumable.
    by_id: BTreeMap<OpId, Operation>,
    by_cid: HashMap<Cid, OpId>,
    next_id: u64,
    n_failures: u64,
    /// How long pins took until their first block: a moving average.
    usual_start: Duration,
    queue: Queue,
    index: Index,
    limits: Limits,
    /// Lists under way, and the pins that finished since the first of them began: their daemon may have listed its
    /// pins before.
    n_lists: usize,
    finished: HashSet<Cid>,
}

impl Ops {
    /// An empty table.
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            by_id: BTreeMap::new(),
            by_cid: HashMap::new(),
            next_id: 0,
            n_failures: 0,
            usual_start: Duration(FIRST_LOOK[1].0 / STARTS_PER_LOOK),
            queue: Queue::new(limits.n_queued_max),
            index: Index::default(),
            limits,
            n_lists: 0,
            finished: HashSet::new(),
        }
    }

    /// The daemon shall pin, unpin, or unpin because others pin. `noted_by` names the row that records it on disk, where
    /// there is one.
    pub(super) fn add(&mut self, kind: Kind, pin: Arc<Pin>, noted_by: Option<u64>, now: Time) -> Change {
        let cid = pin.cid;
        let mut aborted = None;
        let mut before = None;
        if let Some(id) = self.by_cid.get(&cid).copied()
            && let Some(operation) = self.by_id.get_mut(&id)
        {
            if operation.kind == kind && operation.covers(noted_by, &pin) {
                operation.pin = pin;
                operation.noted_by = noted_by.or(operation.noted_by);
                return Change { aborted: None, outcome: Outcome::Absorbed };
            }
            aborted = (operation.phase == Phase::InProgress).then_some(id);
            before = self.remove(id);
        }
        let row_before = before.as_ref().and_then(|before| before.noted_by);
        let before = before.filter(|before| before.kind == kind);
        let n_attempts = before.as_ref().map_or(0, |before| before.n_attempts);
        let is_damaged = before.as_ref().is_some_and(|before| before.is_damaged);
        // what is asked for anew is new, whatever became of it before
        let trouble = before.and_then(|before| before.trouble).filter(|_| noted_by.is_none());

        let mut operation = self.operation(kind, pin, n_attempts, trouble, now);
        operation.noted_by = noted_by.or(row_before);
        operation.is_damaged = is_damaged;
        let id = self.next_id();
        let outcome = match self.queue.push(operation.place, id) {
            Ok(()) => Outcome::Queued(Lane::of(kind)),
            Err(_) => {
                let failure = Failure { cause: Cause::NotTried, text: QUEUE_FULL.to_owned() };
                self.n_failures += 1;
                self.limits.retry.fail(&mut operation, failure, self.n_failures, now, 1.0);
                Outcome::Refused
            }
        };
        self.insert(id, operation);
        Change { aborted, outcome }
    }

    /// Takes up an operation that had failed before a restart, unless there is one for its CID.
    pub(super) fn resume(&mut self, kind: Kind, pin: Arc<Pin>, row: Resumed, now: Time) {
        if self.by_cid.contains_key(&pin.cid) {
            return;
        }
        // a clock that was wrong then must not put it off for long
        let latest = now.add(self.limits.retry.max_pause);
        let next_at = row.trouble.next_at.map(|at| if at < latest { at } else { latest });
        self.n_failures += 1;
        let trouble = Trouble { next_at, number: self.n_failures, ..row.trouble };
        let changed_at = trouble.failed_at;
        let mut operation = self.operation(kind, pin, row.n_attempts, Some(Box::new(trouble)), now);
        operation.phase = Phase::Failed;
        operation.changed_at = changed_at;
        operation.noted_by = Some(row.noted_by);
        operation.is_damaged = row.is_damaged;
        let id = self.next_id();
        self.insert(id, operation);
    }

    /// The daemon has lost blocks of a pin that it believes to hold: it is in error, and fetched again when its time has
    /// come. False where there is an operation for the CID already.
    pub(super) fn damaged(&mut self, pin: Arc<Pin>, message: String, now: Time, chance: f64) -> bool {
        if self.by_cid.contains_key(&pin.cid) {
            return false;
        }
        let mut operation = self.operation(Kind::Pin, pin, 0, None, now);
        operation.noted_by = Some(0);
        operation.is_damaged = true;
        let failure = Failure { cause: Cause::Damaged, text: message };
        self.n_failures += 1;
        self.limits.retry.fail(&mut operation, failure, self.n_failures, now, chance);
        let id = self.next_id();
        self.insert(id, operation);
        true
    }

    /// An operation that is about to wait in the line it belongs to.
    fn operation(
        &mut self,
        kind: Kind,
        pin: Arc<Pin>,
        n_attempts: u64,
        trouble: Option<Box<Trouble>>,
        now: Time,
    ) -> Operation {
        Operation {
            kind,
            phase: Phase::Queued,
            is_priority: self.is_priority(kind, &pin, n_attempts, now),
            place: self.queue.place(self.line(kind, &pin, trouble.as_deref(), now)),
            pin,
            n_attempts,
            changed_at: now,
            noted_by: None,
            trouble,
            n_yields: 0,
            is_damaged: false,
        }
    }

    /// Queues up to `limit` failed operations whose time has come; returns in which lanes jobs wait now, and when the next
    /// one is due.
    pub(super) fn retry_due(&mut self, limit: usize, now: Time) -> (Vec<Lane>, Option<Time>) {
        let mut lanes = Vec::new();
        for _ in 0..limit {
            let Some((_, id)) = self.index.next_due().filter(|(at, _)| *at <= now.unix_nanos()) else {
                break;
            };
            let Some(operation) = self.by_id.get(&id) else { break };
            let (kind, is_priority) = (operation.kind, operation.is_priority);
            let is_young = self.is_priority(kind, &operation.pin, operation.n_attempts, now);
            let place = self.queue.place(self.line(kind, &operation.pin, operation.trouble.as_deref(), now));
            let is_queued = self.queue.push(place, id).is_ok();
            let retry = self.limits.retry;
            self.change(id, |operation| {
                if is_queued {
                    operation.phase = Phase::Queued;
                    operation.changed_at = now;
                    operation.place = place;
                    operation.is_priority = is_priority && is_young;
                } else if let Some(trouble) = &mut operation.trouble {
                    trouble.next_at = retry.next_at(Cause::NotTried, 0, now, 1.0);
                }
            });
            if is_queued && !lanes.contains(&Lane::of(kind)) {
                lanes.push(Lane::of(kind));
            }
        }
        (lanes, self.index.next_due().map(|(at, _)| Time::from_unix_nanos(at)))
    }

    /// Whether a pin is recent and has not failed often.
    fn is_priority(&self, kind: Kind, pin: &Pin, n_attempts: u64, now: Time) -> bool {
        kind == Kind::Pin && self.is_young(pin, now) && n_attempts <= self.limits.n_priority_retries_max
    }

    fn is_young(&self, pin: &Pin, now: Time) -> bool {
        now < pin.timestamp.add(self.limits.priority_max_age)
    }

    /// Where an operation has to wait.
    fn line(&self, kind: Kind, pin: &Pin, trouble: Option<&Trouble>, now: Time) -> Line {
        let n_failures = trouble.map_or(0, |trouble| trouble.n_failures);
        match kind {
            Kind::Unpin => Line::Unpins,
            Kind::Remote => Line::Remotes,
            Kind::Pin if n_failures > self.limits.n_priority_retries_max => Line::Hopeless,
            Kind::Pin if n_failures > 0 => Line::Retries,
            Kind::Pin if self.is_young(pin, now) => Line::New,
            Kind::Pin => Line::Old,
        }
    }

    /// The next job of a lane; its operation is in progress from now on.
    pub(super) fn take(&mut self, lane: Lane, now: Time) -> Option<Job> {
        let (id, place) = match lane {
            Lane::Pins => self.queue.pop_pin(),
            Lane::Unpins => self.queue.pop(Line::Unpins),
            Lane::Remotes => self.queue.pop(Line::Remotes),
        }?;
        self.change(id, |operation| {
            operation.phase = Phase::InProgress;
            operation.place = place;
            if operation.kind != Kind::Remote {
                operation.n_attempts += 1;
                operation.changed_at = now;
            }
            let (kind, is_damaged) = (operation.kind, operation.is_damaged);
            Job { id, kind, pin: Arc::clone(&operation.pin), is_damaged }
        })
    }

    /// Whether any job waits in a lane.
    pub(super) fn has_jobs(&self, lane: Lane) -> bool {
        let n_waiting = match lane {
            Lane::Pins => self.n_queued_pins(),
            Lane::Unpins => self.queue.len(Line::Unpins),
            Lane::Remotes => self.queue.len(Line::Remotes),
        };
        n_waiting > 0
    }

    /// How long a pin that was never tried may be without a block while others wait.
    pub(super) fn first_look(&self) -> Duration {
        let [shortest, longest] = FIRST_LOOK;
        Duration(self.usual_start.0.saturating_mul(STARTS_PER_LOOK).clamp(shortest.0, longest.0))
    }

    /// A pin had its first block, or was done, after so long.
    pub(super) fn started_after(&mut self, span: Duration) {
        let span = span.0.min(FIRST_LOOK[1].0);
        self.usual_start = Duration(self.usual_start.0 + (span - self.usual_start.0) / N_AVERAGED);
    }

    /// Whether a pin that has run for so long without a block has to leave its worker to another: to a better one where
    /// its line has more than its share of the workers, to any once its own time is over.
    pub(super) fn has_to_yield(&self, id: OpId, ran_for: Duration) -> bool {
        let Some(operation) = self.by_id.get(&id) else { return false };
        let line = operation.place.line;
        let waits_up_to = |last: Line| PINS.into_iter().any(|line| line <= last && self.queue.len(line) > 0);
        let own_time = Duration(self.first_look().0.saturating_mul(1 << (2 * operation.n_yields.min(8))));
        if ran_for >= own_time && waits_up_to(line.max(Line::Retries)) {
            return true;
        }
        let has_better = PINS.into_iter().any(|other| other < line && self.queue.len(other) > 0);
        ran_for >= self.first_look()
            && has_better
            && self.index.n_running(line) > line.share(self.limits.n_pin_workers)
    }

    /// A pin has left its worker to another before a block came. It waits among the retries, and no failure is counted.
    pub(super) fn yielded(&mut self, id: OpId, now: Time) {
        let Some(operation) = self.by_id.get(&id) else { return };
        let was = operation.place;
        self.queue.was_in_vain(was);
        let place = self.queue.place(was.line.max(Line::Retries));
        self.queue.push_back(place, id);
        self.change(id, |operation| {
            operation.phase = Phase::Queued;
            operation.changed_at = now;
            operation.place = place;
            operation.n_attempts -= 1;
            operation.n_yields += 1;
        });
    }

    /// A worker is done with a job. One that was replaced meanwhile is forgotten.
    pub(super) fn finish(&mut self, id: OpId, failure: Option<Failure>, now: Time, chance: f64) -> Finished {
        if !self.by_id.contains_key(&id) {
            return Finished::Replaced;
        }
        if let Some(failure) = failure {
            let retry = self.limits.retry;
            self.n_failures += 1;
            let number = self.n_failures;
            self.change(id, |operation| {
                retry.fail(operation, failure, number, now, chance);
                // one that the daemon had lost has a row from now on
                operation.noted_by.get_or_insert(0);
            });
            return Finished::Failed;
        }
        let done = self.remove(id);
        if let Some(pin) = done.as_ref().filter(|done| done.kind == Kind::Pin)
            && self.n_lists > 0
            && self.finished.len() < N_FINISHED_MAX
        {
            self.finished.insert(pin.pin.cid);
        }
        Finished::Done { noted_by: done.and_then(|done| done.noted_by) }
    }

    /// The id of a CID's operation.
    pub(super) fn id(&self, cid: &Cid) -> Option<OpId> {
        self.by_cid.get(cid).copied()
    }

    /// The operation of a CID.
    pub(super) fn get(&self, cid: &Cid) -> Option<&Operation> {
        self.by_id.get(self.by_cid.get(cid)?)
    }

    /// The id of the newest operation that there has been.
    pub(super) fn newest(&self) -> OpId {
        OpId(self.next_id)
    }

    /// An operation by its id.
    pub(super) fn by_id(&self, id: OpId) -> Option<&Operation> {
        self.by_id.get(&id)
    }

    /// Up to `limit` operations that match `filter`, oldest first, begun after `after`; and where to go on, unless
    /// there are no more. At most `16 * limit` are looked at, so that no call takes long.
    pub(super) fn page<T>(
        &self,
        after: Option<OpId>,
        limit: usize,
        filter: TrackerStatus,
        mut map: impl FnMut(&Operation) -> T,
    ) -> (Vec<T>, Option<OpId>) {
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut items = Vec::new();
        for (n_seen, (id, operation)) in self.by_id.range((start, Bound::Unbounded)).enumerate() {
            if operation.status().matches(filter) {
                items.push(map(operation));
            }
            if items.len() >= limit || n_seen + 1 >= limit * 16 {
                return (items, Some(*id));
            }
        }
        (items, None)
    }

    /// Up to `limit` operations that have not been done since they failed last, those first that failed first, begun
    /// after the failure with the number `after`.
    pub(super) fn in_trouble(
        &self,
        after: u64,
        limit: usize,
    ) -> impl Iterator<Item = (&Operation, &Trouble)> {
        let found = self.index.in_trouble(after).take(limit).filter_map(|id| self.by_id.get(&id));
        found.filter_map(|operation| Some((operation, operation.trouble.as_deref()?)))
    }

    /// A list begins: pins that finish from now on are remembered.
    pub(super) fn list_begins(&mut self) {
        self.n_lists += 1;
    }

    /// A list ends.
    pub(super) fn list_ends(&mut self) {
        self.n_lists -= 1;
        if self.n_lists == 0 {
            self.finished = HashSet::new();
        }
    }

    /// Whether a pin finished since the oldest list under way began.
    pub(super) fn has_finished(&self, cid: &Cid) -> bool {
        self.finished.contains(cid)
    }

    /// Whether a pin may have finished since then, also where there were too many to remember.
    pub(super) fn may_have_finished(&self, cid: &Cid) -> bool {
        self.finished.len() >= N_FINISHED_MAX || self.has_finished(cid)
    }

    fn next_id(&mut self) -> OpId {
        self.next_id += 1;
        OpId(self.next_id)
    }

    fn insert(&mut self, id: OpId, operation: Operation) {
        self.index.add(id, Entry::of(&operation));
        self.by_cid.insert(operation.pin.cid, id);
        self.by_id.insert(id, operation);
    }

    /// Changes an operation, and the index with it.
    fn change<T>(&mut self, id: OpId, change: impl FnOnce(&mut Operation) -> T) -> Option<T> {
        let operation = self.by_id.get_mut(&id)?;
        let before = Entry::of(operation);
        let result = change(operation);
        let after = Entry::of(operation);
        if before != after {
            self.index.remove(id, before);
            self.index.add(id, after);
        }
        Some(result)
    }

    /// Takes an operation out of the table and of its line.
    fn remove(&mut self, id: OpId) -> Option<Operation> {
        let operation = self.by_id.remove(&id)?;
        self.index.remove(id, Entry::of(&operation));
        self.by_cid.remove(&operation.pin.cid);
        if operation.phase == Phase::Queued {
            self.queue.remove(operation.place);
        }
        Some(operation)
    }
}

impl Operation {
    /// Whether what is noted by this row needs no other operation of the same kind: this one is about that row, or
    /// will be done before long. One that is under way for the block alone does not pin the whole DAG.
    fn covers(&self, noted_by: Option<u64>, pin: &Pin) -> bool {
        let is_known = noted_by.is_some() && self.noted_by == noted_by;
        let is_put_off = matches!(self.place.line, Line::Retries | Line::Hopeless) && noted_by.is_some();
        match self.phase {
            // The daemon may have got the pin since the worker looked.
            Phase::InProgress if self.kind == Kind::Remote => is_known,
            Phase::InProgress => self.pin.max_depth == pin.max_depth,
            Phase::Queued => is_known || !is_put_off,
            Phase::Failed => is_known,
        }
    }
}

impl Retry {
    /// An attempt failed, or could not be made.
    fn fail(&self, operation: &mut Operation, failure: Failure, number: u64, now: Time, chance: f64) {
        let before = operation.trouble.take();
        let is_counted = failure.cause != Cause::NotTried;
        let n_failures = before.as_ref().map_or(0, |before| before.n_failures) + u64::from(is_counted);
        let next_at = self.next_at(failure.cause, n_failures, now, chance);
        operation.trouble = Some(Box::new(Trouble {
            number,
            cause: failure.cause,
            n_failures,
            since: before.map_or(now, |before| before.since),
            failed_at: now,
            next_at,
            reason: self.reason(failure, operation.n_attempts, next_at),
        }));
        operation.phase = Phase::Failed;
        operation.changed_at = now;
        operation.n_yields = 0;
    }
}
