//! The sizes and times of the short and the long run.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use cluster_compat::testing::program_of;
use test_support::{kubo, program, setting};

use super::incidents::Incident;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consensus {
    Crdt,
    Raft,
}

impl Consensus {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Crdt => "crdt",
            Self::Raft => "raft",
        }
    }
}

/// Which implementation a peer runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Build {
    Tested,
    Released,
    Go,
}

/// The programs of one machine.
#[derive(Clone)]
pub(super) struct Software {
    pub(super) build: Build,
    pub(super) service: OsString,
    /// Without Kubo, the peer uses its embedded node.
    pub(super) kubo: Option<PathBuf>,
}

impl Software {
    pub(super) fn tested(kubo: Option<PathBuf>) -> Self {
        Self {
            build: Build::Tested,
            service: program(),
            kubo,
        }
    }
}

pub(super) struct Plan {
    pub(super) consensus: Consensus,
    pub(super) seed: u64,
    /// The first machine runs the tested build with an embedded node.
    pub(super) machines: Vec<Software>,
    pub(super) has_default_timers: bool,
    /// Each happens once. All but the power cut are then repeated until `duration` has passed.
    pub(super) incidents: Vec<Incident>,
    pub(super) duration: Duration,
    pub(super) n_faults_in_storm: usize,
    /// The longest outage, beyond the time that the cluster takes to notice it.
    pub(super) max_outage: Duration,
    /// How long after the end of a fault the members may still be unable to confirm a write.
    pub(super) fault_lingers: Duration,
    /// How long the cluster may take to reach a state that the run waits for.
    pub(super) timeout: Duration,
    pub(super) poll_every: Duration,
    pub(super) n_clients: usize,
    /// The number of small pins at which the clients remove as many as they add.
    pub(super) n_pins: usize,
    pub(super) large_bytes: u64,
    pub(super) jobs_every: Duration,
    /// The pause between two garbage collections on one machine.
    pub(super) collect_every: Duration,
}

impl Plan {
    /// Returns `None`, and records the test as skipped, if the long run lacks a program.
    pub(super) fn from_environment(consensus: Consensus) -> Option<Self> {
        let seed = setting("CHAOS_SEED").unwrap_or(1);
        let mut plan = match setting("CHAOS_MINUTES") {
            Some(minutes) => Self::long(consensus, seed, minutes)?,
            None => Self::short(consensus, seed),
        };

        if let Ok(names) = std::env::var("CHAOS_INCIDENTS") {
            plan.incidents = names.split(',').map(Incident::named).collect();
        }
        Some(plan)
    }

    /// Returns one of the run's independent sequences of random numbers.
    pub(super) fn chance(&self, stream: usize) -> Chance {
        Chance::new(self.seed * 64 + stream as u64)
    }

    fn short(consensus: Consensus, seed: u64) -> Self {
        let mut machines = vec![Software::tested(None); 4];
        if kubo::runs_all_tests() {
            machines[2..].fill(Software::tested(kubo::program()));
        }
        let mut incidents = match consensus {
            Consensus::Crdt => vec![
                Incident::Storm,
                Incident::Retirement,
                Incident::LossAtResponse,
            ],
            Consensus::Raft => vec![
                Incident::Storm,
                Incident::PowerCut,
                Incident::FailedDisk,
                Incident::WrongClock,
            ],
        };
        if kubo::runs_all_tests() {
            incidents.push(Incident::DaemonRestart);
        }
        // The wrong clock is a library that is preloaded, which a static program ignores.
        if cfg!(target_feature = "crt-static") {
            incidents.retain(|incident| !matches!(incident, Incident::WrongClock));
        }

        Self {
            consensus,
            seed,
            machines,
            has_default_timers: false,
            incidents,
            duration: Duration::ZERO,
            n_faults_in_storm: 3,
            max_outage: Duration::from_secs(8),
            fault_lingers: Duration::from_secs(8),
            timeout: Duration::from_secs(240),
            poll_every: Duration::from_millis(500),
            n_clients: 2,
            n_pins: 40,
            large_bytes: 2 << 20,
            jobs_every: Duration::from_secs(30),
            collect_every: Duration::from_secs(1),
        }
    }

    fn long(consensus: Consensus, seed: u64, minutes: u64) -> Option<Self> {
        let kubo = Some(kubo::program()?);
        let released = Software {
            build: Build::Released,
            service: program_of("IPFS_CLUSTER_RELEASED")?,
            kubo: None,
        };
        let last = match consensus {
            Consensus::Crdt => Software {
                build: Build::Go,
                service: program_of("IPFS_CLUSTER_GO")?,
                kubo: kubo.clone(),
            },
            Consensus::Raft => Software::tested(kubo.clone()),
        };

        Some(Self {
            consensus,
            seed,
            machines: vec![
                Software::tested(None),
                Software::tested(None),
                Software::tested(kubo),
                released,
                last,
            ],
            has_default_timers: true,
            incidents: Incident::ALL.to_vec(),
            duration: Duration::from_secs(60 * minutes),
            n_faults_in_storm: 5,
            max_outage: Duration::from_secs(180),
            fault_lingers: Duration::from_secs(60),
            timeout: Duration::from_secs(900),
            poll_every: Duration::from_secs(5),
            n_clients: 8,
            n_pins: 2500,
            large_bytes: 1 << 30,
            jobs_every: Duration::from_secs(420),
            collect_every: Duration::from_secs(20),
        })
    }
}
