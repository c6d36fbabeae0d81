//! How time passes: by a jump at night, and in small steps while the test waits.
//!
//! A step is taken only when every program is idle. A slow computer therefore delays the steps, and
//! does not make the peers miss their deadlines.

use std::fs;
use std::rc::Rc;
use std::time::Duration;

use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::world::World;
use crate::chaos::machine::Machine;
use crate::chaos::plan::Build;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const DAY: Duration = Duration::from_secs(86_400);

/// A third of the ping interval, so that no ping is late enough to expire.
pub(super) const STEP: Duration = Duration::from_secs(5);

/// The pause in place of a step, while the clocks cannot skip.
const REAL_STEP: Duration = Duration::from_millis(100);

/// While a program stays busy, time passes only at its real speed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The client of a request may be busy while all machines are idle.
const PAUSE_DURING_REQUEST: Duration = Duration::from_millis(100);

/// Returns a lifetime that ends in the night after `n_days` more days, when no check is running.
pub(super) fn days_and_a_half(n_days: u32) -> Duration {
    DAY * n_days + DAY / 2
}

/// Formats a duration for the flag `--expire-in`.
pub(super) fn in_hours(lifetime: Duration) -> String {
    format!("{}h", lifetime.as_secs() / 3600)
}

impl World {
    /// Returns the age of the cluster, by the clocks of its machines.
    pub(super) fn now(&self) -> Duration {
        self.started_at.elapsed() + self.clock.skipped()
    }

    pub(super) fn day(&self) -> u32 {
        (self.now().as_secs() / DAY.as_secs()).try_into().unwrap()
    }

    pub(super) fn is_weekend(&self) -> bool {
        self.day().is_multiple_of(7)
    }

    /// Jumps to the beginning of a day.
    pub(super) async fn sleep_until(&self, day: u32) {
        self.suspend(DAY * day - self.now()).await;
    }

    /// Skips time in one jump. To the programs, this is like a suspension of all machines.
    pub(super) async fn suspend(&self, time: Duration) {
        let machines = self.all_machines();
        let machines = Vec::from_iter(machines.iter().map(Rc::as_ref));
        wait_until_idle(&machines).await;
        self.jump(&machines, time).await;
    }

    /// Lets time pass, with all the pings and timers that it contains.
    pub(super) async fn pass(&self, time: Duration) {
        let ends_at = self.now() + time;
        while self.now() < ends_at {
            self.step(STEP).await;
        }
    }

    /// Awaits a request that may have to wait for a timeout, and shortens that wait.
    pub(super) async fn while_time_passes<T>(&self, request: impl Future<Output = T>) -> T {
        let hurry = async {
            loop {
                sleep(PAUSE_DURING_REQUEST).await;
                self.step(STEP / 2).await;
            }
        };

        tokio::select! {
            biased;
            result = request => result,
            never = hurry => never,
        }
    }

    pub(super) async fn step(&self, time: Duration) {
        let machines = self.all_machines();
        self.step_on(&Vec::from_iter(machines.iter().map(Rc::as_ref)), time)
            .await;
    }

    /// Like [`Self::step`], with a machine that may be no member yet.
    pub(super) async fn step_with(&self, machine: &Machine, time: Duration) {
        let members = self.all_machines();
        let mut machines = Vec::from_iter(members.iter().map(Rc::as_ref));
        machines.push(machine);
        self.step_on(&machines, time).await;
    }

    async fn step_on(&self, machines: &[&Machine], time: Duration) {
        // The clock of a Go peer cannot skip.
        if machines.iter().any(|machine| machine.build() == Build::Go) {
            return sleep(REAL_STEP).await;
        }

        if wait_until_idle(machines).await {
            self.jump(machines, time).await;
        }
    }

    async fn jump(&self, machines: &[&Machine], time: Duration) {
        self.clock.skip(time);
        for machine in machines {
            machine.peer.signal(Signal::URG);
        }
        wait_until_idle(machines).await;
    }
}

/// Returns `false` if a program stays busy.
async fn wait_until_idle(machines: &[&Machine]) -> bool {
    let services = machines.iter().flat_map(|it| [&it.peer, &it.kubo]);
    let pids: Vec<u32> = services.filter_map(|service| service.pid()).collect();
    let is_any_busy = || pids.iter().copied().any(is_busy);

    // One reading can miss work that moves to a thread which has been read already.
    let deadline = Instant::now() + IDLE_TIMEOUT;
    while is_any_busy() || is_any_busy() {
        if Instant::now() > deadline {
            return false;
        }
        sleep(Duration::from_millis(3)).await;
    }
    true
}

/// Returns whether a thread of the process runs, waits for a processor, or waits for a disk.
fn is_busy(pid: u32) -> bool {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return false;
    };

    threads.flatten().any(|thread| {
        // A thread can end at any moment.
        let stat = fs::read_to_string(thread.path().join("stat")).unwrap_or_default();
        let state = stat.rsplit_once(") ").map(|(_, fields)| &fields[..1]);
        matches!(state, Some("R" | "D"))
    })
}
