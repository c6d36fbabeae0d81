//! A wall clock that follows Tokio's paused time, for simulations.

use std::cell::Cell;

use tokio::time::Instant;

use crate::go::time::Time;

/// The wall-clock time at which every simulation starts: 2026-01-01T00:00:00Z.
const START_SECS: i64 = 1_767_225_600;

thread_local! {
    static STARTED_AT: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// While this guard exists, [`Time::now`] advances with Tokio's clock on this thread.
pub struct SimulatedClock(());

impl SimulatedClock {
    /// Starts the clock. Must be called inside the simulation's runtime.
    pub fn start() -> Self {
        STARTED_AT.set(Some(Instant::now()));
        Self(())
    }
}

impl Drop for SimulatedClock {
    fn drop(&mut self) {
        STARTED_AT.set(None);
    }
}

/// Returns the simulated time, if a simulation runs on this thread.
pub(crate) fn now() -> Option<Time> {
    let elapsed = STARTED_AT.get()?.elapsed();
    Some(Time::from_unix(
        START_SECS + elapsed.as_secs().cast_signed(),
        elapsed.subsec_nanos(),
    ))
}
