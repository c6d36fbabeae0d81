//! The operation table: queued, running and failed operations, with at most one per CID.
//!
//! The table is a pure state machine. Time and randomness are arguments, and it does no I/O.
//! Methods return what the caller must do: abort a request ([`Change::aborted`]) or run a job
//! ([`Ops::take`]).
//!
//! ```text
//!   pin ───► new │ old │ retries │ exceeded ─► pin workers ─┐            ┌─► success: removed from the table
//!   unpin ─► unpins ─────────────────────────► one worker ──┼────────────┼─► failure: waits for its retry
//!   remote ► remotes ────────────────────────► ten workers ─┘            └─► preempted: queued again
//! ```
//!
//! A queued operation is in exactly one queue, and a running or failed operation is in none. A
//! finished operation leaves the table, so its status comes from the pinset and the daemon.

mod counts;
mod damage;
#[cfg(test)]
mod tests;
mod turns;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use cluster_types::go::time::{Duration, Time};
use cluster_types::{Cid, Pin, TrackerStatus};
use wire::replicas::Reason;

pub(super) use self::turns::Activity;
use super::QUEUE_FULL;
use super::index::{Entry, Index};
use super::operation::{Kind, OpId, Operation, Phase, Resumed, RetryState, abridge};
use super::queue::{PartyKey, Priority, Queue, Slot};
use super::retry::{Cause, Failure, RetryPolicy};

/// Maximum number of pins that are remembered as having finished during a status listing. If more
/// finish, the listing may show a stale status for them.
const MAX_FINISHED: usize = 100_000;

/// Maximum number of pins that wait to be started ahead of their turn. A client waits for each.
const MAX_AWAITED: usize = 1024;

/// Lower and upper bound of the time slice: how long a pin may wait for its first block before it
/// must give its worker to another pin. A pin's slice quadruples each time that happens, until it
/// exceeds `pin_timeout`.
const TIME_SLICE_BOUNDS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(2)];

/// A pin can be preempted once it has waited this multiple of the average time for its first block.
const TIME_SLICE_FACTOR: i64 = 5;

/// Smoothing of the moving average of the time until a pin's first block: each new sample has a
/// weight of 1 divided by this number.
const SMOOTHING_DIVISOR: i64 = 4;

/// A pool of workers, which serves one kind of operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// The workers that run pin operations. The `concurrent_pins` setting gives their number.
    Pins,
    /// The further workers for the queued pins that a client waits for.
    Awaited,
    /// The single worker for CIDs that have left the pinset.
    Unpins,
    /// The workers for pins that are allocated to other peers.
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

/// The effects of adding an operation to the table.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// A running operation for the same CID that was replaced. The caller must abort its request.
    pub(super) aborted: Option<OpId>,
    /// What happened to the new operation.
    pub(super) outcome: Outcome,
}

/// What happened to a newly added operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The operation was queued for this worker pool.
    Queued(Lane),
    /// An equivalent operation already exists, and only its pin was updated.
    Absorbed,
    /// The queue is full, so the operation was recorded as failed.
    Refused,
}

/// What happened to an operation when its job ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Finished {
    /// A newer operation had already replaced this one.
    Replaced,
    /// The operation succeeded and has left the table.
    Done {
        /// The version of the outbox row to acknowledge.
        noted_by: Option<u64>,
    },
    /// The operation failed and stays in the table.
    Failed,
}

/// The data that a worker needs to run an operation.
#[derive(Debug, Clone)]
pub(super) struct Job {
    pub(super) id: OpId,
    pub(super) kind: Kind,
    pub(super) pin: Arc<Pin>,
    /// Whether the daemon has the pin but lacks some of its blocks.
    pub(super) is_damaged: bool,
}

/// The configured limits of the operation table.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Maximum number of operations in each queue.
    pub(super) n_queued_max: usize,
    /// Maximum age at which a pin is still queued with the highest priority.
    pub(super) priority_max_age: Duration,
    /// Number of failures after which a pin moves to the lowest priority class.
    pub(super) n_priority_retries_max: u64,
    /// Number of pins that run concurrently.
    pub(super) n_pin_workers: usize,
    pub(super) retry: RetryPolicy,
}

/// The operation table, with its queues and indexes.
#[derive(Debug)]
pub(super) struct Ops {
    /// The operations in order of creation, so that a listing can resume after an id.
    by_id: BTreeMap<OpId, Operation>,
    by_cid: HashMap<Cid, OpId>,
    next_id: u64,
    n_failures: u64,
    /// Moving average of the time until a pin receives its first block.
    mean_first_block_time: Duration,
    queue: Queue,
    /// The pins for which a client waits. They stay in their queues too, and may have started since.
    awaited: VecDeque<OpId>,
    index: Index,
    limits: Limits,
    /// Number of status listings in progress. While there are any, `finished` collects the pins
    /// that complete, because the daemon's `pin/ls` output may not include them.
    n_lists: usize,
    finished: HashSet<Cid>,
}

impl Ops {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            by_id: BTreeMap::new(),
            by_cid: HashMap::new(),
            next_id: 0,
            n_failures: 0,
            mean_first_block_time: Duration(TIME_SLICE_BOUNDS[1].0 / TIME_SLICE_FACTOR),
            queue: Queue::new(limits.n_queued_max),
            awaited: VecDeque::new(),
            index: Index::default(),
            limits,
            n_lists: 0,
            finished: HashSet::new(),
        }
    }

    /// Adds an operation, which replaces an existing one for the CID or is merged into it.
    /// `noted_by` is the version of its outbox row, if it has one.
    pub(super) fn add(
        &mut self,
        kind: Kind,
        pin: Arc<Pin>,
        noted_by: Option<u64>,
        now: Time,
    ) -> Change {
        let cid = pin.cid;
        let mut aborted = None;
        let mut before = None;
        if let Some(id) = self.by_cid.get(&cid).copied()
            && let Some(operation) = self.by_id.get_mut(&id)
        {
            if operation.kind == kind && operation.covers(noted_by, &pin) {
                operation.party = PartyKey::of(kind, &pin);
                (operation.pin, operation.is_abridged) = abridge(pin);
                operation.noted_by = noted_by.or(operation.noted_by);
                return Change {
                    aborted: None,
                    outcome: Outcome::Absorbed,
                };
            }
            aborted = (operation.phase == Phase::InProgress).then_some(id);
            before = self.remove(id);
        }

        let row_before = before.as_ref().and_then(|before| before.noted_by);
        let before = before.filter(|before| before.kind == kind);
        let n_attempts = before.as_ref().map_or(0, |before| before.n_attempts);
        let is_damaged = before.as_ref().is_some_and(|before| before.is_damaged);
        let confirmed_in = before.as_ref().and_then(|before| before.confirmed_in);
        // A new change to the pinset resets the retry backoff, but a manual retry (`noted_by` is
        // `None`) does not.
        let retry_state = before
            .and_then(|before| before.retry_state)
            .filter(|_| noted_by.is_none());

        let mut operation = self.operation(kind, pin, n_attempts, retry_state, now);
        operation.noted_by = noted_by.or(row_before);
        operation.is_damaged = is_damaged;
        operation.confirmed_in = confirmed_in;

        let id = self.next_id();
        let outcome = match self.queue.push(operation.slot, id) {
            Ok(()) => Outcome::Queued(Lane::of(kind)),
            Err(_) => {
                let failure = Failure {
                    cause: Cause::NotTried,
                    reason: Reason::Other,
                    text: QUEUE_FULL.to_owned(),
                };
                self.n_failures += 1;
                self.limits
                    .retry
                    .fail(&mut operation, failure, self.n_failures, now, 1.0);
                Outcome::Refused
            }
        };

        self.insert(id, operation);
        Change { aborted, outcome }
    }

    /// Restores an operation that failed before a restart, unless the CID already has an operation.
    pub(super) fn resume(&mut self, kind: Kind, pin: Arc<Pin>, row: Resumed, now: Time) {
        if self.by_cid.contains_key(&pin.cid) {
            return;
        }

        // The stored retry time is capped, in case the clock was wrong when it was written.
        let latest = if super::damage::was_listed(&row) {
            now
        } else {
            now.add(self.limits.retry.max_pause)
        };
        let next_at = row
            .retry_state
            .next_at
            .map(|at| if at < latest { at } else { latest });

        self.n_failures += 1;
        let retry_state = RetryState {
            next_at,
            number: self.n_failures,
            ..row.retry_state
        };
        let changed_at = retry_state.failed_at;

        let mut operation =
            self.operation(kind, pin, row.n_attempts, Some(Box::new(retry_state)), now);
        operation.phase = Phase::Failed;
        operation.changed_at = changed_at;
        operation.noted_by = Some(row.noted_by);
        operation.is_damaged = row.is_damaged;

        let id = self.next_id();
        self.insert(id, operation);
    }

    /// Records a pin with missing blocks as failed, which schedules its repair. Returns false if
    /// the CID already has an operation.
    pub(super) fn damaged(
        &mut self,
        pin: Arc<Pin>,
        failure: Failure,
        now: Time,
        jitter: f64,
    ) -> bool {
        if self.by_cid.contains_key(&pin.cid) {
            return false;
        }

        let mut operation = self.operation(Kind::Pin, pin, 0, None, now);
        operation.noted_by = Some(0);
        operation.is_damaged = true;

        self.n_failures += 1;
        self.limits
            .retry
            .fail(&mut operation, failure, self.n_failures, now, jitter);

        let id = self.next_id();
        self.insert(id, operation);
        true
    }

    /// Creates an operation and assigns it a position in its queue, without adding it to the table.
    fn operation(
        &mut self,
        kind: Kind,
        pin: Arc<Pin>,
        n_attempts: u64,
        retry_state: Option<Box<RetryState>>,
        now: Time,
    ) -> Operation {
        let priority = self.priority(kind, &pin, retry_state.as_deref(), now);
        let party = PartyKey::of(kind, &pin);
        let (pin, is_abridged) = abridge(pin);

        Operation {
            kind,
            phase: Phase::Queued,
            is_priority: self.is_priority(kind, &pin, n_attempts, now),
            slot: self.queue.slot(priority, party),
            pin,
            party,
            is_abridged,
            n_attempts,
            changed_at: now,
            noted_by: None,
            retry_state,
            n_yields: 0,
            is_damaged: false,
            confirmed_in: None,
        }
    }

    /// Requeues up to `limit` failed operations whose backoff has expired. Returns the worker pools
    /// to wake, and the time of the next retry.
    pub(super) fn retry_due(&mut self, limit: usize, now: Time) -> (Vec<Lane>, Option<Time>) {
        let mut lanes = Vec::new();
        for _ in 0..limit {
            let Some((due_at, id)) = self.index.next_due() else {
                break;
            };
            if due_at > now.unix_nanos() {
                break;
            }
            let Some(operation) = self.by_id.get(&id) else {
                break;
            };

            let kind = operation.kind;
            let is_priority = operation.is_priority
                && self.is_priority(kind, &operation.pin, operation.n_attempts, now);
            let priority =
                self.priority(kind, &operation.pin, operation.retry_state.as_deref(), now);
            let slot = self.queue.slot(priority, operation.party);

            let is_queued = self.queue.push(slot, id).is_ok();
            let retry = self.limits.retry;
            self.change(id, |operation| {
                if is_queued {
                    operation.phase = Phase::Queued;
                    operation.changed_at = now;
                    operation.slot = slot;
                    operation.is_priority = is_priority;
                } else if let Some(retry_state) = &mut operation.retry_state {
                    retry_state.next_at = retry.next_at(Cause::NotTried, 0, now, 1.0);
                }
            });

            if is_queued && !lanes.contains(&Lane::of(kind)) {
                lanes.push(Lane::of(kind));
            }
        }

        (lanes, self.next_retry())
    }

    /// Moves the times of all retries after the clock has been set back by `nanos`.
    pub(super) fn on_clock_set_back(&mut self, nanos: i64) {
        let failing = self.failing(0, usize::MAX);
        let ids: Vec<OpId> = failing
            .filter_map(|(operation, _)| self.id(&operation.pin.cid))
            .collect();
        let earlier = |time: Time| time.add(Duration(-nanos));

        for id in ids {
            self.change(id, |operation| {
                if let Some(retry_state) = &mut operation.retry_state {
                    retry_state.since = earlier(retry_state.since);
                    retry_state.next_at = retry_state.next_at.map(earlier);
                }
            });
        }
    }

    /// Makes the retries due that are later than any backoff. They were scheduled while the clock
    /// was ahead.
    pub(super) fn cap_retries(&mut self, now: Time) {
        let latest = now.add(self.limits.retry.max_pause).unix_nanos();
        while let Some((_, id)) = self.index.last_due().filter(|(at, _)| *at > latest) {
            self.change(id, |operation| {
                if let Some(retry_state) = &mut operation.retry_state {
                    retry_state.next_at = Some(now);
                }
            });
        }
    }

    /// Returns whether a pin is recent and has had few attempts.
    fn is_priority(&self, kind: Kind, pin: &Pin, n_attempts: u64, now: Time) -> bool {
        kind == Kind::Pin
            && self.is_young(pin, now)
            && n_attempts <= self.limits.n_priority_retries_max
    }

    fn is_young(&self, pin: &Pin, now: Time) -> bool {
        now < pin.timestamp.add(self.limits.priority_max_age)
    }

    /// Returns the priority class of an operation.
    fn priority(
        &self,
        kind: Kind,
        pin: &Pin,
        retry_state: Option<&RetryState>,
        now: Time,
    ) -> Priority {
        let n_failures = retry_state.map_or(0, |retry_state| retry_state.n_failures);
        match kind {
            Kind::Unpin => Priority::Unpins,
            Kind::Remote => Priority::Remotes,
            Kind::Pin if n_failures > self.limits.n_priority_retries_max => {
                Priority::RetriesExceeded
            }
            Kind::Pin if n_failures > 0 => Priority::Retries,
            Kind::Pin if self.is_young(pin, now) => Priority::New,
            Kind::Pin => Priority::Old,
        }
    }

    /// Dequeues the next job for a worker pool, and marks its operation as running.
    pub(super) fn take(&mut self, lane: Lane, now: Time) -> Option<Job> {
        debug_assert_eq!(
            self.counts().queued,
            self.n_queued_pins() as u64,
            "each queued pin is in one queue"
        );

        let (id, slot) = match lane {
            Lane::Pins => self
                .queue
                .pop_pin(|party| self.index.running_of(party).len()),
            Lane::Awaited => self.pop_awaited(),
            Lane::Unpins => self.queue.pop(Priority::Unpins, PartyKey::CLUSTER),
            Lane::Remotes => self.queue.pop(Priority::Remotes, PartyKey::CLUSTER),
        }?;

        self.change(id, |operation| {
            debug_assert_eq!(
                operation.phase,
                Phase::Queued,
                "only queued operations are in a queue"
            );
            operation.phase = Phase::InProgress;
            operation.slot = slot;
            if operation.kind != Kind::Remote {
                operation.n_attempts += 1;
                operation.changed_at = now;
            }

            Job {
                id,
                kind: operation.kind,
                pin: Arc::clone(&operation.pin),
                is_damaged: operation.is_damaged,
            }
        })
    }

    /// Offers a queued pin to the workers of [`Lane::Awaited`]. Returns whether there is one.
    pub(super) fn expedite(&mut self, cid: &Cid) -> bool {
        let Some(id) = self
            .id(cid)
            .filter(|id| self.slot_of_queued_pin(*id).is_some())
        else {
            return false;
        };

        if self.awaited.len() < MAX_AWAITED && !self.awaited.contains(&id) {
            self.awaited.push_back(id);
        }
        true
    }

    fn pop_awaited(&mut self) -> Option<(OpId, Slot)> {
        loop {
            let id = self.awaited.pop_front()?;
            if let Some(slot) = self.slot_of_queued_pin(id) {
                self.queue.remove(slot);
                return Some((id, slot));
            }
        }
    }

    fn slot_of_queued_pin(&self, id: OpId) -> Option<Slot> {
        let operation = self.by_id.get(&id)?;
        let is_queued_pin = operation.kind == Kind::Pin && operation.phase == Phase::Queued;
        is_queued_pin.then_some(operation.slot)
    }

    /// Returns whether a worker pool has queued jobs.
    pub(super) fn has_jobs(&self, lane: Lane) -> bool {
        let n_waiting = match lane {
            Lane::Pins => self.n_queued_pins(),
            Lane::Awaited => self.awaited.len(),
            Lane::Unpins => self.queue.len(Priority::Unpins),
            Lane::Remotes => self.queue.len(Priority::Remotes),
        };
        n_waiting > 0
    }

    /// Returns the base time slice: how long a pin may wait for its first block while other pins
    /// are queued.
    pub(super) fn time_slice(&self) -> Duration {
        let [shortest, longest] = TIME_SLICE_BOUNDS;
        Duration(
            self.mean_first_block_time
                .0
                .saturating_mul(TIME_SLICE_FACTOR)
                .clamp(shortest.0, longest.0),
        )
    }

    /// Adds a sample to the moving average of the time until a pin receives its first block or
    /// finishes.
    pub(super) fn record_first_block_time(&mut self, span: Duration) {
        let span = span.0.min(TIME_SLICE_BOUNDS[1].0);
        self.mean_first_block_time = Duration(
            self.mean_first_block_time.0
                + (span - self.mean_first_block_time.0) / SMOOTHING_DIVISOR,
        );
    }

    /// Requeues a preempted pin among the retries, without counting an attempt or a failure.
    pub(super) fn yielded(&mut self, id: OpId, now: Time) {
        let Some(operation) = self.by_id.get(&id) else {
            return;
        };
        debug_assert_eq!(
            (operation.kind, operation.phase),
            (Kind::Pin, Phase::InProgress),
            "only running pins yield"
        );

        let was = operation.slot;
        self.queue.switch_end(was);
        let slot = self
            .queue
            .slot(was.priority.max(Priority::Retries), operation.party);
        self.queue.push_unbounded(slot, id);

        self.change(id, |operation| {
            operation.phase = Phase::Queued;
            operation.changed_at = now;
            operation.slot = slot;
            operation.n_attempts -= 1;
            operation.n_yields += 1;
        });
    }

    /// Records the result of a job. The result is ignored if the operation has been replaced.
    pub(super) fn finish(
        &mut self,
        id: OpId,
        failure: Option<Failure>,
        now: Time,
        jitter: f64,
    ) -> Finished {
        let Some(operation) = self.by_id.get(&id) else {
            return Finished::Replaced;
        };
        debug_assert_eq!(
            operation.phase,
            Phase::InProgress,
            "only running operations finish"
        );

        if let Some(failure) = failure {
            let retry = self.limits.retry;
            self.n_failures += 1;
            let number = self.n_failures;
            self.change(id, |operation| {
                retry.fail(operation, failure, number, now, jitter);
                // Failures are persisted in the operation's outbox row. An operation that restores
                // a lost pin has no row yet, so give it one with version 0.
                operation.noted_by.get_or_insert(0);
            });
            return Finished::Failed;
        }

        let done = self.remove(id);
        if let Some(pin) = done.as_ref().filter(|done| done.kind == Kind::Pin)
            && self.n_lists > 0
            && self.finished.len() < MAX_FINISHED
        {
            self.finished.insert(pin.pin.cid);
        }

        Finished::Done {
            noted_by: done.and_then(|done| done.noted_by),
        }
    }

    /// Records that the replica of a CID was confirmed before its current pin operation began.
    pub(super) fn keep_confirmation(&mut self, cid: &Cid, n_withdrawals: u64) {
        if let Some(operation) = self.by_cid.get(cid).and_then(|id| self.by_id.get_mut(id)) {
            operation.confirmed_in = Some(n_withdrawals);
        }
    }

    /// Removes and returns a queued pin that needs no worker, because the daemon has had it all
    /// along.
    pub(super) fn finish_queued(&mut self, id: OpId) -> Option<Operation> {
        self.remove(id)
    }

    /// Returns the id of a CID's operation.
    pub(super) fn id(&self, cid: &Cid) -> Option<OpId> {
        self.by_cid.get(cid).copied()
    }

    /// Returns the operation for a CID.
    pub(super) fn get(&self, cid: &Cid) -> Option<&Operation> {
        self.by_id.get(self.by_cid.get(cid)?)
    }

    /// Returns the most recently assigned operation id.
    pub(super) fn newest(&self) -> OpId {
        OpId(self.next_id)
    }

    pub(super) fn by_id(&self, id: OpId) -> Option<&Operation> {
        self.by_id.get(&id)
    }

    /// Returns up to `limit` operations after the id `after` that match `filter`, oldest first, and
    /// the id to continue after. At most `16 * limit` operations are examined, which bounds the
    /// time under the lock.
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

    /// Returns up to `limit` failing operations whose last failure has a sequence number greater
    /// than `after`, in that order.
    pub(super) fn failing(
        &self,
        after: u64,
        limit: usize,
    ) -> impl Iterator<Item = (&Operation, &RetryState)> {
        let found = self
            .index
            .failing(after)
            .take(limit)
            .filter_map(|id| self.by_id.get(&id));
        found.filter_map(|operation| Some((operation, operation.retry_state.as_deref()?)))
    }

    /// Records the start of a status listing. Pins that finish from now on are remembered until all
    /// listings have ended.
    pub(super) fn list_begins(&mut self) {
        self.n_lists += 1;
    }

    /// Records the end of a status listing.
    pub(super) fn list_ends(&mut self) {
        self.n_lists -= 1;
        if self.n_lists == 0 {
            self.finished = HashSet::new();
        }
    }

    /// Returns whether a pin is known to have finished while the current status listings were in
    /// progress.
    pub(super) fn has_finished(&self, cid: &Cid) -> bool {
        self.finished.contains(cid)
    }

    /// Like [`Ops::has_finished`], but also returns true if too many pins have finished to remember
    /// them all.
    pub(super) fn may_have_finished(&self, cid: &Cid) -> bool {
        self.finished.len() >= MAX_FINISHED || self.has_finished(cid)
    }

    fn next_id(&mut self) -> OpId {
        self.next_id += 1;
        OpId(self.next_id)
    }

    fn insert(&mut self, id: OpId, operation: Operation) {
        debug_assert!(
            !self.by_cid.contains_key(&operation.pin.cid),
            "a CID has at most one operation"
        );

        self.index.add(id, Entry::of(&operation));
        self.by_cid.insert(operation.pin.cid, id);
        self.by_id.insert(id, operation);
    }

    /// Modifies an operation and updates the indexes.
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

    /// Removes an operation from the table, the indexes and its queue.
    fn remove(&mut self, id: OpId) -> Option<Operation> {
        let operation = self.by_id.remove(&id)?;
        self.index.remove(id, Entry::of(&operation));
        self.by_cid.remove(&operation.pin.cid);
        if operation.phase == Phase::Queued {
            self.queue.remove(operation.slot);
        }
        Some(operation)
    }
}

impl Operation {
    /// Returns whether this operation makes a new one of the same kind redundant. It does if it
    /// handles the same pinset change or will complete soon. A running direct pin never makes a
    /// recursive pin redundant. A queued pin whose party has changed moves to another queue.
    fn covers(&self, noted_by: Option<u64>, pin: &Pin) -> bool {
        let is_known = noted_by.is_some() && self.noted_by == noted_by;
        let is_demoted = matches!(
            self.slot.priority,
            Priority::Retries | Priority::RetriesExceeded
        ) && noted_by.is_some();

        match self.phase {
            Phase::Queued if self.party != PartyKey::of(self.kind, pin) => false,
            // A running replica removal does not cover later pinset changes, because the IPFS
            // daemon may have pinned the CID after the removal looked it up.
            Phase::InProgress if self.kind == Kind::Remote => is_known,
            Phase::InProgress => self.pin.max_depth == pin.max_depth,
            Phase::Queued => is_known || !is_demoted,
            Phase::Failed => is_known,
        }
    }
}

impl RetryPolicy {
    /// Marks an operation as failed and schedules its retry.
    fn fail(
        &self,
        operation: &mut Operation,
        failure: Failure,
        number: u64,
        now: Time,
        jitter: f64,
    ) {
        let before = operation.retry_state.take();
        let is_counted = failure.cause != Cause::NotTried;
        let n_failures =
            before.as_ref().map_or(0, |before| before.n_failures) + u64::from(is_counted);
        let next_at = self.next_at(failure.cause, n_failures, now, jitter);

        operation.retry_state = Some(Box::new(RetryState {
            number,
            cause: failure.cause,
            n_failures,
            since: before.map_or(now, |before| before.since),
            failed_at: now,
            next_at,
            reason: failure.reason,
            message: self.message(failure, operation.n_attempts, next_at),
        }));

        operation.phase = Phase::Failed;
        operation.changed_at = now;
        operation.n_yields = 0;
    }
}
