//! Seeded histories that mix writes with faults and operators' commands. `oracle` has the
//! properties that they check.
//!
//! `CLUSTER_HISTORIES=n` runs `n` histories, and `CLUSTER_SEED=n` replays one. With `--nocapture`
//! it prints its steps.

mod oracle;
mod stacks;
mod stored;

use std::collections::BTreeMap;

use cluster_compat::api::ClusterApi as _;
use cluster_compat::go::time::Time;
use cluster_compat::testing::chance::{Chance, histories};
use cluster_compat::types::PinOptions;
use futures::StreamExt as _;
use tokio::time::sleep;

use self::oracle::Oracle;
use crate::harness::{Content, Disk, Repo, Sim, on, replicas, secs, simulate};

/// Number of histories in a default run.
const HISTORIES: u64 = 6;
/// Number of steps in one history.
const STEPS: usize = 16;
/// One history in this many starts with thousands of pins, and another one has a dozen peers or
/// more. They are slow in a debug build, so the default run has neither.
const LARGE_EVERY: u64 = 25;

struct History {
    sim: Sim,
    oracle: Oracle,
    chance: Chance,
    n_machines: usize,
    /// The number of DAGs so far, each of which is pinned only once.
    n_contents: usize,
    /// The last image of each machine's disks.
    images: BTreeMap<usize, (Disk, Repo)>,
    /// The steps so far, for the report of a failure.
    steps: Vec<String>,
}

impl History {
    async fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let n_machines = if seed % LARGE_EVERY == 10 {
            12 + chance.below(9)
        } else {
            3 + chance.below(4)
        };
        let sim = Sim::started(n_machines).await;
        let oracle = Oracle::default();
        Self {
            sim,
            oracle,
            chance,
            n_machines,
            n_contents: 0,
            images: BTreeMap::new(),
            steps: Vec::new(),
        }
    }

    fn note(&mut self, step: String) {
        self.steps.push(format!("{} {step}", Time::now()));
    }

    fn any_machine(&mut self) -> usize {
        self.chance.below(self.n_machines)
    }

    /// Returns a machine whose peer runs, and starts it if necessary.
    async fn running_machine(&mut self) -> usize {
        let first = self.any_machine();
        let mut all = (0..self.n_machines).map(|n| (first + n) % self.n_machines);
        let found = all.find(|at| self.sim.is_running(*at));
        if found.is_none() {
            self.sim.start_all(&[first]).await;
        }
        found.unwrap_or(first)
    }

    fn any_options(&mut self) -> PinOptions {
        match self.chance.below(8) {
            0 => replicas(-1, -1),
            1 => replicas(1, 1),
            2 => replicas(1, 2),
            3 => on(&[self.any_machine()]),
            4 => replicas(2, 3),
            _ => replicas(2, 2),
        }
    }

    async fn write(&mut self, n_pins: usize) {
        let via = self.running_machine().await;
        self.note(format!("{n_pins} pins through n{via}"));
        for _ in 0..n_pins {
            let content = Content::new(self.n_contents);
            let options = self.any_options();
            self.n_contents += 1;
            let is_given = self.sim.ipfs.is_up(via) && (n_pins > 10 || !self.chance.one_in(10));
            if is_given {
                self.sim.ipfs.put(via, &content);
            }
            if self.sim.pin(via, &content, options).await.is_ok() && is_given {
                self.oracle.on_acknowledged(content);
            }
        }
    }

    /// Unpins, pins again or moves some pins.
    async fn change_pins(&mut self) {
        let via = self.running_machine().await;
        self.note(format!("changes through n{via}"));
        for _ in 0..10 {
            let content = Content::new(self.chance.below(self.n_contents));
            if !self.oracle.expects(&content)
                || !self.sim.disk(via).pinset().contains(&content.cid).unwrap()
            {
                continue;
            }
            // A command may be refused, for example for lack of peers.
            match self.chance.below(4) {
                0 => {
                    self.oracle.forget(&content);
                    let _ = self.sim.peer(via).unpin(content.cid).await;
                }
                1 => {
                    let from = self
                        .sim
                        .allocations(via, &content)
                        .first()
                        .map(|from| format!("n{from}"));
                    let to = format!("n{}", self.any_machine());
                    let _ = self
                        .sim
                        .peer(via)
                        .move_pin(content.cid, &to, from.as_deref())
                        .await;
                }
                _ => {
                    let options = self.any_options();
                    let _ = self.sim.pin(via, &content, options).await;
                }
            }
        }
    }

    async fn step(&mut self) {
        let at = self.any_machine();
        match self.chance.below(20) {
            0..=1 => {
                let n_pins = 1 + self.chance.below(30);
                return self.write(n_pins).await;
            }
            2..=3 => return self.change_pins().await,
            4 => {
                self.note(format!("n{at} loses power"));
                self.sim.crash(at).await;
            }
            5 if self.chance.one_in(2) => {
                self.note(format!("the daemon of n{at} stops"));
                self.sim.ipfs.stop(at);
            }
            5 => {
                self.note(format!("the peer n{at} is killed"));
                self.sim.kill_peer(at).await;
            }
            6..=9 => {
                self.note("all machines run, and the network is whole".into());
                self.sim.partition(&[]);
                return (0..self.n_machines).for_each(|at| self.sim.start(at));
            }
            10..=11 => {
                let keeps_id = self.chance.one_in(2);
                self.note(format!(
                    "the daemon of n{at} is wiped (keeps its ID: {keeps_id})"
                ));
                self.sim.ipfs.wipe(at, keeps_id);
                self.oracle.on_destroyed(&self.sim);
            }
            12..=13 => self.image_or_restore(at).await,
            14 => {
                let side: Vec<usize> = (0..self.n_machines)
                    .filter(|n| *n == at || self.chance.one_in(4))
                    .collect();
                self.note(format!("{side:?} are cut off"));
                self.sim.partition(&side);
            }
            15..=16 => {
                let via = self.running_machine().await;
                if self.sim.drain_of(via, at).await.is_some() {
                    self.note(format!("n{at} is undrained through n{via}"));
                    let _ = self
                        .sim
                        .peer(via)
                        .undrain(&self.sim.ids[at].to_string())
                        .await;
                } else {
                    self.note(format!("n{at} is drained through n{via}"));
                    let _ = self.sim.drain(via, at).await;
                }
            }
            17 => {
                let time = secs(1 + self.chance.below(10) as u64);
                self.note(format!("n{at} takes {time:?} for a block"));
                return self.sim.ipfs.set_block_time(at, time);
            }
            18 => {
                self.note(format!(
                    "the state of n{at} is cleaned, and its orphans are removed"
                ));
                self.sim.clean_state(at).await;
                self.oracle.on_destroyed(&self.sim);
                self.sim.start(at);
                sleep(secs(self.chance.below(3) as u64)).await;
                self.sim.peer(at).remove_orphans(None, true).count().await;
            }
            _ => {
                self.note(format!("n{at} restarts"));
                self.sim.crash(at).await;
                self.sim.start(at);
            }
        }
        self.oracle.on_disturbance();
    }

    /// Restores a machine's database, its repository or both from their last image, or takes an
    /// image.
    async fn image_or_restore(&mut self, at: usize) {
        let image = (self.sim.disk(at).image(), self.sim.ipfs.image(at));
        let Some((disk, repo)) = self.images.insert(at, image) else {
            return;
        };
        let what = self.chance.below(3);
        self.note(format!(
            "n{at} is restored from an image: {}",
            ["database", "repository", "both"][what]
        ));
        self.sim.crash(at).await;
        if what != 1 {
            self.sim.replace_disk(at, disk).await;
        }
        if what != 0 {
            self.sim.ipfs.restore(at, repo);
        }
        self.oracle.on_destroyed(&self.sim);
        self.sim.start(at);
    }

    /// Lets time pass, collects garbage, and compares what one peer says with the daemons' blocks.
    async fn observe(&mut self) {
        sleep(secs([0, 2, 10, 50, 100][self.chance.below(5)])).await;
        (0..self.n_machines).for_each(|at| self.sim.ipfs.collect_garbage(at));
        self.oracle.check_safety(&self.sim);
        let via = self.running_machine().await;
        let of = self.any_machine();
        self.oracle.check_health(&self.sim, via).await;
        self.oracle.check_drains(&self.sim, via).await;
        self.oracle.check_safe_to_stop(&self.sim, via, of).await;
    }

    /// Ends all faults but the loss of one machine, and waits for the repairs.
    async fn recover(&mut self) {
        let dead = (self.n_machines > 3).then(|| self.any_machine());
        self.note(format!("recovery without {dead:?}"));
        self.sim.partition(&[]);
        let all: Vec<usize> = (0..self.n_machines).collect();
        for at in &all {
            self.sim.ipfs.set_block_time(*at, secs(1) / 50);
        }
        self.sim.start_all(&all).await;
        sleep(secs(30)).await;
        for at in all {
            let _ = self
                .sim
                .peer(at)
                .undrain(&self.sim.ids[at].to_string())
                .await;
        }
        if let Some(dead) = dead {
            self.sim.crash(dead).await;
            self.sim.ipfs.wipe(dead, true);
            self.oracle.on_destroyed(&self.sim);
        }
        self.oracle.check_progress(&self.sim).await;
    }
}

impl Drop for History {
    fn drop(&mut self) {
        if std::thread::panicking() || std::env::var_os("CLUSTER_SEED").is_some() {
            println!("{}", self.steps.join("\n"));
        }
    }
}

/// Runs one history, and returns a hash of everything that the daemons were asked.
fn run(seed: u64) -> u64 {
    simulate(seed, async {
        let mut history = History::new(seed).await;
        history
            .write(if seed % LARGE_EVERY == 20 { 2000 } else { 60 })
            .await;
        for at in 0..history.n_machines {
            history.image_or_restore(at).await;
        }
        for _ in 0..STEPS {
            history.step().await;
            history.observe().await;
        }
        history.recover().await;
        history.sim.ipfs.trace()
    })
}

#[test]
fn histories_are_safe_truthful_and_end_in_repair() {
    histories("CLUSTER", HISTORIES, |seed| _ = run(seed));
}

#[test]
fn seed_replays_its_history_exactly() {
    assert_eq!(run(100), run(100));
}
