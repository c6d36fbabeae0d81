//! A black-box chaos test with real content: no acknowledged content is ever lost.
//!
//! Three to five peers run with embedded nodes, or with Kubo if `KUBO_TESTS=all`. A random seed
//! selects the requests and the faults, and the IPFS daemons run garbage collection continuously.
//! The checks inspect the daemons directly and never rely on the statuses that the cluster reports.
//!
//! `CHAOS_SECONDS` sets how long faults are injected, and `CHAOS_SEED` sets the seed. The seed
//! determines the random choices but not the timing.

mod faults;
mod machines;
mod oracle;
mod workload;

use std::cell::Cell;
use std::time::Duration;

use cluster_compat::testing::chance::Chance;
use tokio::time::{Instant, sleep};

use self::faults::Faults;
use self::machines::{Endpoint, Machines};
use self::oracle::Ledger;
use self::workload::Workload;

const DEFAULT_SECONDS: u64 = 50;

/// Number of acknowledged pins that a run needs to prove anything.
const MIN_ACKNOWLEDGED: usize = 10;

/// How much longer faults are injected if too few pins have been acknowledged, as on a slow
/// machine.
const MAX_EXTENSION: Duration = Duration::from_secs(240);

/// Parses an environment variable as a number. Returns `None` if the variable is not set.
pub(crate) fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{variable} is not a number: {text:?}")),
    )
}

async fn collect_garbage(endpoints: &[Endpoint], mut chance: Chance, is_over: &Cell<bool>) {
    while !is_over.get() {
        endpoints[chance.below(endpoints.len())]
            .collect_garbage()
            .await;
        sleep(Duration::from_millis(50)).await;
    }
}

async fn run(is_raft: bool, default_seed: u64) {
    let seed = number("CHAOS_SEED").unwrap_or(default_seed);
    let end = Duration::from_secs(number("CHAOS_SECONDS").unwrap_or(DEFAULT_SECONDS));
    let (mut machines, endpoints) =
        Machines::start(3 + usize::try_from(seed % 3).unwrap(), is_raft).await;
    let ledger = Ledger::default();
    let is_over = Cell::new(false);
    let end = Instant::now() + end;
    let chance = |stream: u64| Chance::new(seed * 8 + stream);
    let should_continue = || {
        let is_conclusive = ledger.n_acknowledged() >= MIN_ACKNOWLEDGED;
        Instant::now()
            < if is_conclusive {
                end
            } else {
                end + MAX_EXTENSION
            }
    };
    let faults = async {
        let result = Faults::new(&mut machines, &endpoints, &ledger, chance(0))
            .run(should_continue)
            .await;
        is_over.set(true);
        result
    };
    let client = |stream: u64| Workload::new(&endpoints, &ledger, chance(stream)).run(&is_over);
    let (mut result, ..) = tokio::join!(
        faults,
        client(1),
        client(2),
        collect_garbage(&endpoints, chance(3), &is_over)
    );
    if result.is_ok() {
        result = ledger.wait_for_convergence(&mut machines, &endpoints).await;
    }
    if let Err(violation) = result {
        panic!(
            "seed {seed}: {violation}\n{}",
            machines.logs_about(&violation)
        );
    }
    eprintln!(
        "seed {seed}, {} peers: {}",
        endpoints.len(),
        ledger.summary()
    );
    assert!(
        ledger.n_acknowledged() >= MIN_ACKNOWLEDGED,
        "too few requests succeeded to prove anything"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_content_is_lost_under_crdt() {
    run(false, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_content_is_lost_under_raft() {
    run(true, 3).await;
}
