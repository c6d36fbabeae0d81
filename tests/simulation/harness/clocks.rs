//! The wall clocks of the machines, which may be wrong.
//!
//! A task reads the clock of the machine that spawned it. The test's own task reads that of the
//! peer that it has called last.

use std::cell::RefCell;
use std::collections::BTreeMap;

use base::task::wake_order::{machine, set_machine};
use cluster_compat::go::time::Time;
use cluster_compat::testing::clock::SimulatedClock;

thread_local! {
    /// By how many seconds the clock of each machine is ahead.
    static SKEWS: RefCell<BTreeMap<usize, i64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Starts the clocks of a simulation, all of which are right.
pub(super) fn start() -> SimulatedClock {
    SKEWS.take();
    let clock = SimulatedClock::start();
    clock.set_skew(|| machine().map_or(0, skew_of));
    clock
}

/// Sets the clock of a machine ahead of the true time, or behind it.
pub(crate) fn set_skew(at: usize, seconds: i64) {
    SKEWS.with_borrow_mut(|skews| skews.insert(at, seconds));
}

pub(crate) fn skew_of(at: usize) -> i64 {
    SKEWS.with_borrow(|skews| skews.get(&at).copied().unwrap_or(0))
}

/// Returns the true time, for logs.
pub(crate) fn true_time() -> Time {
    let current = machine();
    set_machine(None);
    let now = Time::now();
    set_machine(current);
    now
}
