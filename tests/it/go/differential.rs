//! Sends one seeded sequence of operations to two clusters with Kubo daemons, and compares their
//! responses, pinsets and daemons after each step. One cluster runs the build under test. The other
//! runs the *baseline*: Go (`IPFS_CLUSTER_GO`) or the last release (`IPFS_CLUSTER_RELEASED`).
//!
//! Two things are checked. A request that the baseline carries out succeeds and stores no less
//! (`rule.rs`). Every other difference is of a documented kind (`kinds.rs`).
//!
//! An *untidy* cluster has a past (`untidy.rs`). It is held only to the rule, and its garbage
//! collections must free what the baseline's do.
//!
//! A *swapped* cluster starts from directories that Go has written (`swap.rs`).
//!
//! - `COMPARE_STEPS` sets the number of steps of each test, and `COMPARE_SEED` chooses them. With an
//!   even seed, the default replication factor is 1.
//! - `COMPARE_CONTROL=1` runs the baseline on both sides, which shows what differs by chance.

mod comparison;
mod content;
mod kinds;
mod report;
mod rule;
mod side;
mod state;
mod steps;
mod swap;
mod untidy;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::TcpListener;

use cluster_compat::testing::{program_of, skip};
use test_support::{kubo, setting};

use self::report::{Record, Report};
use self::side::{Identities, Programs, Side};
use self::state::State;
use self::steps::Generator;

const DEFAULT_STEPS: u64 = 60;

/// Number of steps between two garbage collections of an untidy cluster.
const COLLECT_EVERY: u64 = 10;

/// The port of the proxy's default daemon address.
const DEFAULT_DAEMON_PORT: u16 = 5001;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Baseline {
    Go,
    Release,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Consensus {
    Crdt,
    Raft,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    /// Two peers, each with its own daemon.
    Plain,
    /// The same, but only the connector has the daemon's address, as in Go's compose file.
    ConnectorOnly,
    /// One compared peer above a Go cluster that has the replication factor 1.
    AboveGo,
    /// One Go peer above a compared cluster that has the replication factor 1.
    BelowGo,
    /// Like [`Self::Plain`] after a forced `init`, with a retired member, an unavailable pin and a
    /// half-available one.
    Untidy,
    /// Like [`Self::Plain`] on the directories of three Go peers that have run beside strangers.
    /// The third is retired after the swap.
    Swapped,
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    baseline: Baseline,
    consensus: Consensus,
    layout: Layout,
    /// Whether the default replication factor is 1, and not -1.
    has_factors: bool,
}

/// The baseline's cluster and the tested one.
struct Pair {
    baseline: Side,
    tested: Side,
    identities: Identities,
}

impl Pair {
    async fn start(setup: Setup, programs: &Programs, mut identities: Identities) -> Self {
        let mut baseline = Side::start(setup, programs, &programs.baseline, &mut identities).await;
        let mut tested = Side::start(setup, programs, &programs.tested, &mut identities).await;
        if setup.layout == Layout::Swapped {
            let outcomes = tokio::join!(swap::operate(&mut baseline), swap::operate(&mut tested));
            swap::compare(&outcomes.0, &outcomes.1);
        }

        Self {
            baseline,
            tested,
            identities,
        }
    }

    /// Replaces both clusters with empty ones that have the same identities.
    async fn restart(self, setup: Setup, programs: &Programs) -> Self {
        drop((self.baseline, self.tested));
        Self::start(setup, programs, self.identities).await
    }

    async fn settled_states(&self) -> (State, State) {
        tokio::join!(self.baseline.settled_state(), self.tested.settled_state())
    }

    async fn compare_collections(&self) {
        let (baseline, tested) = tokio::join!(self.baseline.collect(), self.tested.collect());
        untidy::compare(&baseline, &tested, &self.tested.half_available);
    }

    /// Removes the content that differs from both clusters, so that no difference causes others.
    /// Returns their common state, if they have reached one.
    async fn synchronize(&self, mut baseline: State, mut tested: State) -> Option<State> {
        for _ in 0..3 {
            let cids: BTreeSet<String> = baseline.differing_cids(&tested);
            if cids.is_empty() {
                return Some(baseline);
            }

            tokio::join!(self.baseline.remove(&cids), self.tested.remove(&cids));
            (baseline, tested) = self.settled_states().await;
        }
        None
    }
}

fn find_programs(baseline: Baseline) -> Option<Programs> {
    let baseline: OsString = program_of(match baseline {
        Baseline::Go => "IPFS_CLUSTER_GO",
        Baseline::Release => "IPFS_CLUSTER_RELEASED",
    })?;
    let tested = if setting("COMPARE_CONTROL") == Some(1) {
        baseline.clone()
    } else {
        test_support::program()
    };

    Some(Programs {
        kubo: kubo::program()?,
        baseline,
        tested,
    })
}

async fn compare(baseline: Baseline, consensus: Consensus, layout: Layout) {
    let seed = setting("COMPARE_SEED").unwrap_or(1);
    let setup = Setup {
        baseline,
        consensus,
        layout,
        has_factors: seed.is_multiple_of(2),
    };
    let Some(programs) = find_programs(baseline) else {
        return;
    };

    // The tests of one run get different steps.
    let own_seed = seed * 100 + baseline as u64 * 20 + consensus as u64 * 10 + layout as u64;

    let mut pair = Pair::start(setup, &programs, Identities::default()).await;
    let mut generator = Generator::new(own_seed, baseline, pair.baseline.vocabulary());
    let mut report = Report::new(setup, seed);
    let mut before = pair.settled_states().await.0;

    for number in 1..=setting("COMPARE_STEPS").unwrap_or(DEFAULT_STEPS) {
        let step = generator.next_step();
        let responses = tokio::join!(pair.baseline.send(&step), pair.tested.send(&step));
        let states = if step.verb.is_write() {
            pair.settled_states().await
        } else {
            (before.clone(), before.clone())
        };

        report.add(&Record {
            number,
            step: &step,
            before: &before,
            responses: &responses,
            states: &states,
        });

        if let Some(common) = pair.synchronize(states.0, states.1).await {
            before = common;
        } else {
            // Go leaves shards behind that no request can remove.
            pair = pair.restart(setup, &programs).await;
            before = pair.settled_states().await.0;
            report.count_restart();
        }

        if layout == Layout::Untidy && number % COLLECT_EVERY == 1 {
            pair.compare_collections().await;
        }
    }
    report.finish();
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Crdt, Layout::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Raft, Layout::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn untidy_crdt_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Crdt, Layout::Untidy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn untidy_raft_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Raft, Layout::Untidy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn swapped_crdt_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Crdt, Layout::Swapped).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn swapped_raft_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Raft, Layout::Swapped).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_with_only_the_connector_address_acts_like_go() {
    // The proxies contact that port, so it must not belong to somebody else's daemon.
    if TcpListener::bind(("127.0.0.1", DEFAULT_DAEMON_PORT)).is_err() {
        return skip("port 5001 is in use");
    }
    compare(Baseline::Go, Consensus::Crdt, Layout::ConnectorOnly).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_above_a_go_cluster_acts_like_go() {
    compare(Baseline::Go, Consensus::Crdt, Layout::AboveGo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_below_a_go_peer_acts_like_go() {
    compare(Baseline::Go, Consensus::Crdt, Layout::BelowGo).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn crdt_cluster_acts_like_the_last_release() {
    compare(Baseline::Release, Consensus::Crdt, Layout::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_cluster_acts_like_the_last_release() {
    compare(Baseline::Release, Consensus::Raft, Layout::Plain).await;
}
