//! What the environment asks for: the length of the run, its seed and its programs.

use cluster_compat::testing::chance::Chance;
use cluster_compat::testing::{program_of, skip};
use test_support::{kubo, setting};

use crate::chaos::plan::{Build, Consensus, Software};

const N_DAYS_OF_SHORT_RUN: u64 = 40;

/// How the cluster came to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// It was made with `up` and `invite`, and has embedded nodes.
    Up,
    /// It was a Go cluster, and keeps Kubo and Go's default configuration.
    Go,
}

pub(super) struct Plan {
    pub(super) origin: Origin,
    pub(super) consensus: Consensus,
    pub(super) seed: u64,
    pub(super) n_days: u32,
    /// The programs with which the cluster is founded. The tested build replaces them.
    pub(super) first_software: Software,
}

impl Plan {
    /// Returns `None`, and records the test as skipped, if the run is not asked for or lacks a
    /// program.
    pub(super) fn from_environment(origin: Origin, consensus: Consensus) -> Option<Self> {
        let n_days = setting("YEAR_DAYS");
        if consensus == Consensus::Raft && n_days.is_none() {
            skip("YEAR_DAYS is not set");
            return None;
        }

        let first_software = match (origin, std::env::var_os("IPFS_CLUSTER_RELEASED")) {
            (Origin::Up, None) => Software::tested(None),
            (Origin::Up, Some(service)) => Software {
                build: Build::Released,
                service,
                kubo: None,
            },
            (Origin::Go, _) => Software {
                build: Build::Go,
                service: program_of("IPFS_CLUSTER_GO")?,
                kubo: Some(kubo::program()?),
            },
        };

        Some(Self {
            origin,
            consensus,
            seed: setting("YEAR_SEED").unwrap_or(1),
            n_days: n_days.unwrap_or(N_DAYS_OF_SHORT_RUN).try_into().unwrap(),
            first_software,
        })
    }

    /// Returns one of the run's independent sequences of random numbers.
    pub(super) fn chance(&self, stream: u64) -> Chance {
        Chance::new(self.seed * 64 + stream)
    }

    /// Go's default configuration has neither repair nor the wait for a second machine.
    pub(super) fn has_settings_of_up(&self) -> bool {
        self.origin == Origin::Up
    }
}
