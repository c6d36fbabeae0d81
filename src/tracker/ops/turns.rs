//! Shares the workers and the table among pins and parties.

use cluster_types::go::time::Duration;
use cluster_types::{Cid, Pin};

use super::Ops;
use crate::operation::{Kind, OpId, Operation};
use crate::queue::{PIN_PRIORITIES, PartyKey, Priority};

/// The base time slice of a pin that has received a block: how long it may wait for the next one.
const NEXT_BLOCK_SLICE: Duration = Duration::from_secs(5);

/// How long a pin may keep the only worker of its party while another party has none. It doubles
/// with each preemption, because a pin that starts again first reads what it has fetched.
const TURN: Duration = Duration::from_secs(60);

/// How many pins of each party are queued in memory, however many the others have.
const RESERVED_PINS: usize = 64;

/// What a running pin is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    AwaitsFirstBlock,
    Fetching { idle_for: Duration },
}

impl Ops {
    /// Returns whether a pin that has run for `ran_for` must be preempted.
    pub(crate) fn must_make_way(&self, id: OpId, ran_for: Duration, activity: Activity) -> bool {
        let Some(operation) = self.by_id.get(&id) else {
            return false;
        };

        let is_stalled = match activity {
            Activity::AwaitsFirstBlock => self.has_to_yield(id, ran_for),
            Activity::Fetching { idle_for } => {
                self.is_stalled(operation, idle_for, NEXT_BLOCK_SLICE)
            }
        };
        is_stalled || self.is_turn_of_other_party(id, operation, ran_for)
    }

    /// Returns whether another party has given a pin new origins since it has started as `running`.
    /// A pin that receives blocks does not need them.
    pub(crate) fn needs_new_origins(&self, id: OpId, running: &Pin, activity: Activity) -> bool {
        let is_fed =
            matches!(activity, Activity::Fetching { idle_for } if idle_for < NEXT_BLOCK_SLICE);
        let Some(operation) = self.by_id.get(&id).filter(|_| !is_fed) else {
            return false;
        };

        let tried = kubo::origins_to_try(running);
        let mut origins = kubo::origins_to_try(&operation.pin).into_iter();
        operation.pin.options.has_marks() && origins.any(|origin| !tried.contains(&origin))
    }

    /// Returns whether pins of another party are running while the operation for `cid` is queued.
    pub(crate) fn waits_for_other_party(&self, cid: &Cid) -> bool {
        self.get(cid).is_some_and(|operation| {
            self.index.running_of(operation.slot.party).len() < self.n_running_pins()
        })
    }

    fn n_running_pins(&self) -> usize {
        let n_by_priority = PIN_PRIORITIES.map(|priority| self.index.n_running(priority));
        n_by_priority.iter().sum()
    }

    /// Returns whether a party has so few queued pins that another may bypass the memory budget.
    /// Otherwise one party could fill the table, and the pins of all others would wait on disk.
    pub(crate) fn has_reserve_for(&self, pin: &Pin) -> bool {
        let party = PartyKey::of(Kind::Pin, pin);
        let n_own = self.queue.n_pins_of(party);
        n_own < RESERVED_PINS && n_own < self.n_queued_pins()
    }

    /// Returns whether a pin that has waited `ran_for` for its first block must be preempted.
    pub(crate) fn has_to_yield(&self, id: OpId, ran_for: Duration) -> bool {
        let operation = self.by_id.get(&id);
        operation.is_some_and(|operation| self.is_stalled(operation, ran_for, self.time_slice()))
    }

    /// Returns whether a pin has waited too long for a block. There are two cases:
    /// - The base time `slice` has passed, pins of higher priority are queued, and this pin's
    ///   priority class uses more than its share of the workers.
    /// - The pin's own time slice, which grows with each preemption, has passed, and other pins are
    ///   queued. A queued pin that has exceeded its retry limit can only preempt another such pin.
    fn is_stalled(&self, operation: &Operation, idle_for: Duration, slice: Duration) -> bool {
        let priority = operation.slot.priority;
        let n_quadruplings = operation.n_yields.min(8);
        let own_slice = Duration(slice.0.saturating_mul(1 << (2 * n_quadruplings)));

        let mut queued = PIN_PRIORITIES
            .into_iter()
            .filter(|other| self.queue.len(*other) > 0);
        let Some(highest_queued) = queued.next() else {
            return false;
        };
        if idle_for >= own_slice && highest_queued <= priority.max(Priority::Retries) {
            return true;
        }

        idle_for >= slice
            && highest_queued < priority
            && self.index.n_running(priority) > priority.share(self.limits.n_pin_workers)
    }

    /// Returns whether a waiting party has fewer workers than that of this pin. Only the pin that
    /// has started last makes way, so the others are never interrupted.
    fn is_turn_of_other_party(&self, id: OpId, operation: &Operation, ran_for: Duration) -> bool {
        let party = operation.slot.party;
        let running = self.index.running_of(party);
        if running.last() != Some(&id) || self.n_running_pins() < self.limits.n_pin_workers {
            return false;
        }

        let others = self.queue.waiting_parties().filter(|other| *other != party);
        let Some(n_fewest) = others.map(|other| self.index.running_of(other).len()).min() else {
            return false;
        };
        let turn = Duration(TURN.0.saturating_mul(1 << operation.n_yields.min(8)));
        n_fewest + 1 < running.len() || n_fewest == 0 && ran_for >= turn
    }
}
