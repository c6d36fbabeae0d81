//! Seeded histories that mix writes with faults and operators' commands. `swarm` chooses what a
//! seed may do, and `oracle`, `ending` and `upkeep` have the properties that it must keep.
//!
//! `CLUSTER_HISTORIES=n` runs `n` histories from the seed `CLUSTER_FROM`, and lists all that fail.
//! `CLUSTER_SEED=n` replays one and prints its steps.

mod commands;
mod ending;
mod faults;
mod members;
mod oracle;
mod seeds;
mod stacks;
mod stored;
mod swarm;
mod tree;
mod upkeep;

use std::collections::BTreeMap;
use std::fmt::Display;

use cluster_compat::testing::chance::Chance;
use tokio::time::sleep;

use self::oracle::Oracle;
use self::swarm::{Collector, Peers, Step, Swarm};
use crate::harness::{Content, Disk, Repo, Sharded, Sim, clocks, secs, simulate};

/// Number of histories in a default run.
const HISTORIES: u64 = 12;
/// Number of steps in one history.
const STEPS: usize = 12;

struct History {
    sim: Sim,
    swarm: Swarm,
    oracle: Oracle,
    chance: Chance,
    /// The number of DAGs so far, each of which is pinned only once.
    n_contents: usize,
    /// The DAGs that were pinned only to fill queues.
    slow_downloads: Vec<Content>,
    /// The sharded files, whose shards are needed like other DAGs.
    sharded: Vec<Sharded>,
    /// The DAG that was damaged last. Half of the commands concern it.
    damaged: Option<Content>,
    /// The last image of each machine's disks.
    images: BTreeMap<usize, (Disk, Repo)>,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let swarm = Swarm::new(seed, &mut chance);
        Self {
            sim: swarm.build(),
            oracle: Oracle::new(swarm.n_machines, swarm.pace.timer_factor()),
            swarm,
            chance,
            n_contents: 0,
            slow_downloads: Vec::new(),
            sharded: Vec::new(),
            damaged: None,
            images: BTreeMap::new(),
        }
    }

    fn any_of<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| items[self.chance.below(items.len())].clone())
    }

    /// Returns one of some machines, which is often the seed's focus.
    fn any_machine(&mut self, machines: &[usize]) -> Option<usize> {
        if machines.contains(&self.swarm.focus) && self.chance.one_in(2) {
            return Some(self.swarm.focus);
        }
        self.any_of(machines)
    }

    fn any_member(&mut self) -> usize {
        let members = self.oracle.members().to_vec();
        self.any_machine(&members).unwrap()
    }

    /// Returns a machine whose Rust peer works, and starts one if necessary.
    async fn any_rust_peer(&mut self) -> usize {
        let mut peers = self.oracle.members().to_vec();
        peers.retain(|at| !self.sim.is_go(*at));
        if !peers.iter().any(|at| self.sim.works(*at)) {
            let at = self.any_of(&peers).unwrap();
            self.start(at).await;
            sleep(secs(20)).await;
        }

        peers.retain(|at| self.sim.works(*at));
        self.any_machine(&peers).unwrap()
    }

    /// Starts the cluster, and writes the first pins.
    async fn begin(&mut self) {
        note(format!("{:?}", self.swarm));
        let mut first = self.oracle.members().to_vec();
        if self.swarm.peers == Peers::LastSharesDaemon && self.chance.one_in(2) {
            first.pop();
        }

        self.sim.start_all(&first).await;
        self.pin(self.swarm.n_first_pins).await;
        for at in 0..self.swarm.n_machines {
            self.take_image(at);
        }
        self.observe().await;
        self.heal().await;
    }

    async fn step(&mut self) {
        let at = self.any_member();
        match self.swarm.steps[self.chance.below(self.swarm.steps.len())] {
            Step::Pin => {
                let n_pins = 1 + self.chance.below(2);
                self.pin(n_pins).await;
            }
            Step::Upload => self.upload().await,
            Step::PinSharded => self.pin_sharded().await,
            Step::PinBehindPeer => self.pin_behind_peer().await,
            Step::WriteMfs => self.write_mfs().await,
            Step::FillQueue => self.fill_queue().await,
            Step::Unpin => self.unpin().await,
            Step::ChangeFactors => self.change_factors().await,
            Step::Move => self.move_pin().await,
            Step::CancelMoves => self.cancel_moves().await,
            Step::Drain => self.drain().await,
            Step::RemovePeer => self.remove_any_peer().await,
            Step::CollectGarbage => self.collect_garbage().await,
            Step::Crash => self.crash(at).await,
            Step::StopDaemon => self.stop_daemon(at),
            Step::KillPeer => self.kill_peer(at).await,
            Step::Restart => {
                self.crash(at).await;
                self.start(at).await;
            }
            Step::Partition => self.partition(at),
            Step::Lag => self.lag(at),
            Step::SlowDaemon => self.slow_daemon(at),
            Step::Wipe => {
                let keeps_id = self.chance.one_in(2);
                self.wipe_daemon(self.sim.daemon_of(at), keeps_id);
            }
            Step::Restore => self.restore(at).await,
            Step::CleanState => self.clean_state().await,
            Step::ForgetPins => self.forget_pins(at),
            Step::Corrupt => self.corrupt(),
            Step::FailDisk => self.fail_disk(at),
            Step::PowerCut => self.cut_power(at).await,
            Step::SetClock => self.set_clock(at),
            Step::Heal => self.heal().await,
        }
    }

    /// Lets time pass, collects garbage, and usually asks questions.
    async fn observe(&mut self) {
        let pause = secs([0, 0, 2, 2, 10, 55, 70][self.chance.below(7)]);
        sleep(pause * self.swarm.pace.timer_factor()).await;

        self.oracle.check_safety(&self.sim);
        match self.swarm.collector {
            Collector::Nobody => {}
            Collector::Daemons => self.let_daemons_collect(),
            Collector::Cluster => self.collect_garbage().await,
        }

        // Questions take time and refresh what peers know, so some steps follow without any.
        if !pause.is_zero() || self.chance.one_in(2) {
            self.ask_questions().await;
        }
    }

    fn let_daemons_collect(&self) {
        for daemon in 0..self.swarm.n_machines {
            if !self.oracle.has_forgotten_pins(daemon) {
                self.sim.ipfs.collect_garbage(daemon);
            }
        }
    }

    /// Compares what one peer says with the daemons' blocks.
    async fn ask_questions(&mut self) {
        let via = self.any_rust_peer().await;
        self.oracle.check_health(&self.sim, via).await;
        self.oracle.check_drains(&self.sim, via).await;
        for of in self.oracle.members().to_vec() {
            if self.oracle.is_unsafe_to_stop(&self.sim, via, of) {
                self.oracle.check_safe_to_stop(&self.sim, via, of).await;
            }
        }
        self.oracle.check_safety(&self.sim);
    }
}

/// Prints a step or a violation, if a single seed is replayed.
fn note(text: impl Display) {
    if std::env::var_os("CLUSTER_SEED").is_some() {
        println!("{} {text}", clocks::true_time());
    }
}

/// What a history has shown.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// A hash of everything that the daemons were asked.
    trace: u64,
    violations: Vec<String>,
}

fn run(seed: u64) -> Outcome {
    simulate(seed, async {
        let mut history = History::new(seed);
        history.begin().await;
        for _ in 0..STEPS {
            Box::pin(history.step()).await;
            history.observe().await;
        }
        Box::pin(history.end()).await;
        note("the history ends");

        Outcome {
            trace: history.sim.ipfs.trace(),
            violations: history.oracle.violations(),
        }
    })
}

#[test]
fn histories_are_safe_truthful_and_end_in_repair() {
    seeds::run_all("CLUSTER", HISTORIES, |seed| run(seed).violations);
}

/// A pin fails while its peer's clock is briefly two hours ahead.
#[test]
fn retry_is_not_delayed_by_a_clock_that_was_ahead() {
    assert_eq!(run(700_301).violations, [""; 0]);
}

/// A pin with a corrupt replica is changed to every peer while its good replica waits to move.
#[test]
fn drain_verifies_a_pin_that_is_changed_to_every_peer() {
    assert_eq!(run(701_538).violations, [""; 0]);
}

#[test]
fn seed_replays_its_history_exactly() {
    assert_eq!(run(100), run(100));
}
