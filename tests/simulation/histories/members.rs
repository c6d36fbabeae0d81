//! Seeded histories of the list of members: retired machines, starts without a network, a lost
//! database, and a second cluster that shares the secret.
//!
//! `MEMBERS_HISTORIES=n` runs `n` histories from the seed `MEMBERS_FROM`. `MEMBERS_SEED=n` replays
//! one and prints its steps.

use cluster_compat::api::Operations as _;
use cluster_compat::testing::chance::Chance;
use cluster_compat::types::{PeerId, Severity};
use futures::StreamExt as _;
use tokio::time::sleep;

use super::seeds;
use crate::harness::{ADDRESS_TTL, Content, Removal, Sim, mins, replicas, secs, simulate};

/// Number of histories in a default run.
const HISTORIES: u64 = 3;
/// Number of steps in one history.
const STEPS: usize = 8;

/// The machines of the first cluster. The last of them may be retired.
const MEMBERS: [usize; 3] = [0, 1, 2];
const RETIRED: usize = 2;
/// The machine with another `cluster_name`.
const FOREIGN: usize = 3;

struct History {
    sim: Sim,
    chance: Chance,
    /// The DAGs that were pinned, each with the machine that took the request.
    pinned: Vec<(Content, usize)>,
    has_retired: bool,
    has_removed: bool,
    has_lost_database: bool,
    violations: Vec<String>,
}

impl History {
    async fn begin(seed: u64) -> Self {
        let mut sim = Sim::new(MEMBERS.len() + 1);
        sim.config(FOREIGN).crdt.cluster_name = "test".into();
        sim.start_all(&[0, 1, 2, FOREIGN]).await;
        sleep(secs(20)).await;

        Self {
            sim,
            chance: Chance::new(seed),
            pinned: Vec::new(),
            has_retired: false,
            has_removed: false,
            has_lost_database: false,
            violations: Vec::new(),
        }
    }

    /// Returns the machines of the first cluster that are in service.
    fn members(&self) -> Vec<usize> {
        let members = MEMBERS.into_iter();
        members
            .filter(|at| *at != RETIRED || !self.has_retired)
            .collect()
    }

    async fn step(&mut self) {
        let machines = [self.members(), vec![FOREIGN]].concat();
        let at = machines[self.chance.below(machines.len())];
        match self.chance.below(9) {
            0 | 1 => self.pin(at).await,
            2 => {
                note(&format!("n{at} reports its health, and makes a backup"));
                self.sim.health(at).await;
                self.sim.peer(at).backup().count().await;
            }
            3 => {
                note(&format!("n{at} restarts"));
                self.sim.crash(at).await;
                self.sim.start_all(&[at]).await;
            }
            4 if self.chance.one_in(2) => self.start_without_network(at).await,
            5 => self.retire().await,
            6 if at != FOREIGN => self.remove(at).await,
            7 if at != FOREIGN && !self.has_lost_database => {
                note(&format!("n{at} loses its database"));
                self.has_lost_database = true;
                self.sim.lose_database(at).await;
                self.sim.start_all(&[at]).await;
            }
            _ => {
                note("three days pass");
                self.sim.skip_days(3);
            }
        }

        sleep(secs([1, 20, 60][self.chance.below(3)])).await;
        self.check_separation();
    }

    async fn pin(&mut self, via: usize) {
        note(&format!("n{via} pins"));
        let content = Content::new(self.pinned.len());
        self.sim.ipfs.put(via, &content);
        if self.sim.pin(via, &content, replicas(-1, -1)).await.is_ok() {
            self.pinned.push((content, via));
        }
    }

    async fn start_without_network(&mut self, at: usize) {
        note(&format!("n{at} starts without a network"));
        self.sim.crash(at).await;
        self.sim.partition(&[at]);
        self.sim.start(at);
        sleep(ADDRESS_TTL + mins(1)).await;

        let n_listed = self.sim.peer(at).membership().listed().len();
        if at != FOREIGN && n_listed < self.members().len() {
            self.violations
                .push(format!("n{at} has forgotten a member"));
        }
        self.sim.partition(&[]);
        sleep(mins(2)).await;
    }

    async fn retire(&mut self) {
        note("a machine is switched off for good");
        self.has_retired = true;
        self.sim.crash(RETIRED).await;
    }

    async fn remove(&mut self, via: usize) {
        if self.has_retired {
            note(&format!("n{via} removes the retired machine"));
            self.has_removed |= self.sim.remove_peer(via, RETIRED).await != Removal::Refused;
        }
    }

    /// Safety: a pin is only ever in the pinset of the cluster that has accepted it.
    fn check_separation(&mut self) {
        for (content, via) in &self.pinned {
            let others: &[usize] = if *via == FOREIGN {
                &MEMBERS
            } else {
                &[FOREIGN]
            };
            for at in others {
                if self
                    .sim
                    .disk(*at)
                    .pinset()
                    .get(&content.cid)
                    .unwrap()
                    .is_some()
                {
                    self.violations.push(format!("n{at} has a pin of n{via}"));
                }
            }
        }
    }

    /// Progress: after a week, the members agree on the list, and nothing waits.
    async fn end(&mut self) {
        note("a week passes");
        self.sim.skip_days(8);
        sleep(mins(7)).await;
        self.check_separation();

        let n_expected = MEMBERS.len() - usize::from(self.has_removed);
        let mut expected: Vec<PeerId> = self.sim.ids[..n_expected].to_vec();
        expected.sort_unstable();

        for at in self.members() {
            let health = self.sim.health(at).await;
            let mut listed: Vec<PeerId> = health.peers.iter().map(|peer| peer.id).collect();
            listed.sort_unstable();
            if listed != expected {
                self.violations.push(format!("n{at} lists {listed:?}"));
            }

            let serious = health.problems.iter();
            for problem in serious.filter(|problem| problem.severity != Severity::Info) {
                self.violations
                    .push(format!("n{at} says: {}", problem.message));
            }

            let omitted = self.sim.peer(at).omitted_members().await;
            if !omitted.is_empty() {
                self.violations.push(format!("n{at} warns of {omitted:?}"));
            }

            let verdict = self.sim.peer(at).audit(false).collect::<Vec<_>>().await;
            for cause in verdict.into_iter().filter_map(Result::err) {
                self.violations
                    .push(format!("the audit of n{at} fails: {cause}"));
            }
        }
    }
}

fn note(text: &str) {
    if std::env::var_os("MEMBERS_SEED").is_some() {
        println!("{text}");
    }
}

#[test]
fn members_are_remembered_and_clusters_stay_apart() {
    seeds::run_all("MEMBERS", HISTORIES, |seed| {
        simulate(seed, async {
            let mut history = History::begin(seed).await;
            for _ in 0..STEPS {
                Box::pin(history.step()).await;
            }
            Box::pin(history.end()).await;
            std::mem::take(&mut history.violations)
        })
    });
}
