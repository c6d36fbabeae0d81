//! A wall clock that follows Tokio's paused time, for simulations.

use std::cell::Cell;

use tokio::time::Instant;

use crate::go::time::Time;

/// The wall-clock time at which every simulation starts: 2026-01-01T00:00:00Z.
const START_SECS: i64 = 1_767_225_600;

thread_local! {
    static STARTED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
    static SKEW: Cell<fn() -> i64> = const { Cell::new(|| 0) };
}

/// While this guard exists, [`Time::now`] advances with Tokio's clock on this thread.
pub struct SimulatedClock(());

impl SimulatedClock {
    /// Starts the clock. Must be called inside the simulation's runtime.
    pub fn start() -> Self {
        STARTED_AT.set(Some(Instant::now()));
        Self(())
    }

    /// Sets a function that returns by how many seconds the clock of the caller's machine is ahead.
    pub fn set_skew(&self, skew: fn() -> i64) {
        SKEW.set(skew);
    }
}

impl Drop for SimulatedClock {
    fn drop(&mut self) {
        STARTED_AT.set(None);
        SKEW.set(|| 0);
    }
}

/// Returns the simulated time, if a simulation runs on this thread.
pub(crate) fn now() -> Option<Time> {
    let elapsed = STARTED_AT.get()?.elapsed();
    Some(Time::from_unix(
        START_SECS + elapsed.as_secs().cast_signed() + SKEW.get()(),
        elapsed.subsec_nanos(),
    ))
}
