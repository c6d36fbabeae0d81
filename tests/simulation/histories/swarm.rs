//! Swarm testing: each seed chooses a cluster and a subset of the kinds of step.
//!
//! A history with few kinds repeats and combines them, which one with all kinds rarely does.

use std::time::Duration;

use cluster_compat::config::{Config, Writes};
use cluster_compat::go::time;
use cluster_compat::testing::chance::Chance;

use crate::harness::{Shape, Sim, mins, secs};

/// One history in this many starts with thousands of pins, and another one has a dozen peers or
/// more. They are slow in a debug build.
const LARGE_EVERY: u64 = 500;
const MANY_PEERS_SEED: u64 = 498;
const MANY_PINS_SEED: u64 = 499;

/// In one history of this many, daemons start with deaf connections.
const DEAF_EVERY: u64 = 4;

/// In one history of this many, writes wait for a second machine.
const TWO_MACHINES_EVERY: u64 = 3;

/// In one history of this many, the focus has far more free space than the other machines, and so
/// takes its replicas back after an outage.
const LARGE_FOCUS_EVERY: u64 = 5;

/// A kind of step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Pin,
    Upload,
    PinSharded,
    PinBehindPeer,
    WriteMfs,
    FillQueue,
    Unpin,
    ChangeFactors,
    Move,
    CancelMoves,
    Drain,
    RemovePeer,
    CollectGarbage,
    Crash,
    StopDaemon,
    KillPeer,
    Restart,
    Partition,
    Lag,
    SlowDaemon,
    Wipe,
    Restore,
    CleanState,
    ForgetPins,
    Corrupt,
    FailDisk,
    PowerCut,
    SetClock,
    Heal,
}

/// The kinds that a seed may switch on, each with the percentage of seeds that do.
const STEPS: [(Step, usize); 28] = [
    (Step::Pin, 35),
    (Step::Upload, 40),
    (Step::PinSharded, 20),
    (Step::PinBehindPeer, 25),
    (Step::WriteMfs, 20),
    (Step::FillQueue, 25),
    (Step::Unpin, 20),
    (Step::ChangeFactors, 45),
    (Step::Move, 25),
    (Step::CancelMoves, 15),
    (Step::Drain, 60),
    (Step::RemovePeer, 25),
    (Step::CollectGarbage, 15),
    (Step::Crash, 30),
    (Step::StopDaemon, 20),
    (Step::KillPeer, 20),
    (Step::Restart, 20),
    (Step::Partition, 25),
    (Step::Lag, 25),
    (Step::SlowDaemon, 25),
    (Step::Wipe, 25),
    (Step::Restore, 20),
    (Step::CleanState, 15),
    (Step::ForgetPins, 25),
    (Step::Corrupt, 40),
    (Step::FailDisk, 25),
    (Step::PowerCut, 25),
    (Step::SetClock, 15),
];

/// How long the large DAGs of a history take to copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    Milliseconds,
    Seconds,
    Minutes,
    Hours,
}

impl Pace {
    /// Returns the longest time that a copy takes. A read takes up to a fifth of that.
    pub(super) fn max_copy_time(self) -> Duration {
        match self {
            Self::Milliseconds => Duration::from_millis(100),
            Self::Seconds => secs(30),
            Self::Minutes => mins(5),
            Self::Hours => mins(120),
        }
    }

    /// Returns the factor for the peers' intervals. Long histories would otherwise spend their CPU
    /// time on pings.
    pub(super) fn timer_factor(self) -> u32 {
        if self == Self::Hours { 16 } else { 1 }
    }
}

/// What the peers of a history are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Peers {
    /// Each is a Rust peer with a daemon of its own.
    Rust,
    /// The first one is a Go peer. Its place affects which replica a lowered factor keeps.
    FirstIsGo,
    /// The last one is a Go peer.
    LastIsGo,
    /// The last one uses the daemon of the first.
    LastSharesDaemon,
}

/// Who collects garbage after each step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Collector {
    Nobody,
    Daemons,
    /// An operator, with the cluster's own command.
    Cluster,
}

/// The choices that hold for a whole history.
#[derive(Debug)]
pub(super) struct Swarm {
    pub(super) n_machines: usize,
    pub(super) n_first_pins: usize,
    pub(super) peers: Peers,
    pub(super) pace: Pace,
    pub(super) steps: Vec<Step>,
    pub(super) repairs: bool,
    /// Whether the membership is explicit, as with Raft.
    pub(super) lists_members: bool,
    pub(super) collector: Collector,
    /// The machine that half of all choices fall on, so that faults and commands meet.
    pub(super) focus: usize,
    /// Whether pins may need two replicas. If not, a small cluster has space for a drain.
    pub(super) has_high_minimums: bool,
    /// Whether a restarted daemon asks nobody for blocks until its connections are renewed.
    pub(super) starts_deaf: bool,
    waits_for_second_machine: bool,
    has_large_focus: bool,
    /// The default replication factor, which applies to the roots of MFS.
    default_factor: i64,
}

impl Swarm {
    pub(super) fn new(seed: u64, chance: &mut Chance) -> Self {
        let pace = match chance.below(40) {
            0 => Pace::Hours,
            1..=13 => Pace::Minutes,
            14..=27 => Pace::Seconds,
            _ => Pace::Milliseconds,
        };
        let peers = match chance.below(8) {
            0 => Peers::FirstIsGo,
            1 => Peers::LastIsGo,
            2 => Peers::LastSharesDaemon,
            _ => Peers::Rust,
        };
        let n_machines = match pace {
            Pace::Hours => 2,
            _ => match chance.below(20) {
                0..=6 => 2,
                7..=16 => 3,
                17..=18 => 4,
                _ => 5,
            },
        };

        let n_machines = n_machines.max(2 + usize::from(peers == Peers::LastSharesDaemon));
        let collector = match chance.below(4) {
            0 => Collector::Nobody,
            1 => Collector::Cluster,
            _ => Collector::Daemons,
        };

        let mut swarm = Self {
            n_machines,
            n_first_pins: 1 + chance.below(4),
            peers,
            pace,
            steps: Vec::new(),
            repairs: !chance.one_in(3),
            lists_members: chance.one_in(6),
            collector,
            focus: chance.below(n_machines),
            has_high_minimums: peers == Peers::LastSharesDaemon || chance.one_in(2),
            starts_deaf: peers == Peers::Rust && seed % DEAF_EVERY == DEAF_EVERY - 1,
            waits_for_second_machine: seed % TWO_MACHINES_EVERY == 1,
            has_large_focus: seed % LARGE_FOCUS_EVERY == 2,
            default_factor: [-1, 1, 2][chance.below(3)],
        };
        swarm.choose_steps(chance);

        match seed % LARGE_EVERY {
            MANY_PEERS_SEED => swarm.n_machines = 12 + chance.below(9),
            MANY_PINS_SEED => swarm.n_first_pins = 2000,
            _ => return swarm,
        }
        swarm.pace = Pace::Milliseconds;
        swarm
    }

    fn choose_steps(&mut self, chance: &mut Chance) {
        while self.steps.len() < 2 {
            let chosen = STEPS.iter().filter(|(_, share)| chance.below(100) < *share);
            self.steps = chosen.map(|(step, _)| *step).collect();

            // An explicit membership matters only to removals. It stands for Raft, whose replicas
            // of the pinset do not diverge.
            if self.lists_members {
                let diverging = [Step::Partition, Step::Lag, Step::Restore, Step::CleanState];
                self.steps.retain(|step| !diverging.contains(step));
                self.steps.push(Step::RemovePeer);
            }
        }

        if self.has(Step::CancelMoves) {
            self.steps.push(Step::Move);
        }

        let outages = [
            Step::Crash,
            Step::StopDaemon,
            Step::KillPeer,
            Step::Partition,
            Step::Lag,
            Step::FailDisk,
        ];
        if outages.iter().any(|step| self.has(*step)) {
            self.steps.push(Step::Heal);
        }
    }

    pub(super) fn has(&self, step: Step) -> bool {
        self.steps.contains(&step)
    }

    /// Returns the machines, whose peers do not run yet.
    pub(super) fn build(&self) -> Sim {
        let mut sim = Sim::new(self.n_machines);
        for at in 0..self.n_machines {
            self.configure(sim.config(at));
        }

        let last = self.n_machines - 1;
        match self.peers {
            Peers::Rust => {}
            Peers::FirstIsGo => sim.make_go(0),
            Peers::LastIsGo => sim.make_go(last),
            Peers::LastSharesDaemon => sim.share_daemon(last, 0),
        }
        if self.lists_members {
            sim.list_members();
        }
        if self.has_large_focus {
            sim.ipfs.set_storage_max(self.focus, 1 << 40);
        }
        sim
    }

    fn configure(&self, config: &mut Config) {
        config.cluster.disable_repinning = !self.repairs;
        config.cluster.replication_factor_min = self.default_factor.min(1);
        config.cluster.replication_factor_max = self.default_factor;
        if self.has(Step::WriteMfs) {
            config.ipfsproxy.value.mode = "kubo".into();
        }
        if !self.waits_for_second_machine {
            config.writes.value = Writes::with_one_machine();
        }
        if self.has(Step::FillQueue) {
            config.stateless.value.concurrent_pins = 1;
        }

        let timers: [&mut time::Duration; 8] = [
            &mut config.cluster.monitor_ping_interval,
            &mut config.cluster.peer_watch_interval,
            &mut config.pubsubmon.value.check_interval,
            &mut config.crdt.value.rebroadcast_interval,
            &mut config.disk.value.metric_ttl,
            &mut config.tags.value.metric_ttl,
            &mut config.pinqueue.value.metric_ttl,
            &mut config.ipfshttp.value.pin_timeout,
        ];
        for timer in timers {
            timer.0 *= i64::from(self.pace.timer_factor());
        }
    }

    /// Returns the shape of a new DAG. Half of them are large.
    pub(super) fn any_shape(&self, chance: &mut Chance) -> Shape {
        if chance.one_in(2) {
            return Shape {
                n_blocks: 1 + chance.below(4) as u32,
                ..Shape::default()
            };
        }

        let copy_time = self.pace.max_copy_time() / (1 + chance.below(3) as u32);
        Shape {
            n_blocks: 8 + chance.below(5) as u32,
            copy_time,
            read_time: copy_time / [5, 15, 50][chance.below(3)],
            is_public: false,
        }
    }
}
