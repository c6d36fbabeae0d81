//! Compares what a bare node and Kubo cost the strangers of the simulated public network.
//!
//! Both do the same work at the same time, each behind a home router of its own. Each kind of work
//! is measured for `COST_SECONDS`. Every pair in this module has the node first and Kubo second.

use std::time::Duration;

use cluster_compat::testing::skip;
use cluster_compat::testing::wait::within;
use futures::future::join_all;
use test_support::setting;
use tokio::time::{sleep, timeout};

use super::internet::Internet;
use super::internet::crowd::{Crowd, Provider};
use super::internet::daemon::{Daemon, Program};
use super::internet::home::{Home, Nat};
use super::internet::meter::Traffic;

const ONE_WAY_DELAY: Duration = Duration::from_millis(25);
const LIVE_SERVERS: u32 = 150;
const DEAD_SERVERS: u32 = 30;

/// The number of pins or files in each kind of work.
const N_JOBS: u32 = 10;

/// How long the node may search more often than Kubo.
const FIRST_MINUTES: Duration = Duration::from_secs(100);

/// The dials and DNS queries that one lookup more or less can cause.
const NOISE: u64 = 20;

#[derive(Clone, Copy, Debug)]
enum Work {
    Starting,
    Idle,
    Fetching,
    /// Half of the providers are slow, and the others have only the root.
    Stalled,
    /// Nobody has the content.
    Searching,
    /// The same, measured after [`FIRST_MINUTES`].
    StillSearching,
    Announcing,
}

impl Work {
    /// Returns the share of Kubo's bytes, dials and DNS queries that the node may need.
    fn max_percent(self) -> u64 {
        match self {
            // The node repeats its first search after 10 s, and Kubo only after a minute.
            Self::Searching => 190,
            // It then searches less often, but each search dials more servers.
            Self::StillSearching => 150,
            Self::Starting | Self::Idle | Self::Fetching | Self::Stalled | Self::Announcing => 120,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_costs_strangers_no_more_than_kubo() {
    let Some(length) = setting("COST_SECONDS").map(Duration::from_secs) else {
        return skip("COST_SECONDS is not set");
    };
    let Some(network) = Network::start().await else {
        return;
    };
    let (node, kubo) = tokio::join!(
        Side::start(&network, Program::Node, "node"),
        Side::start(&network, Program::Kubo, "kubo"),
    );

    println!("\n| work | measure | node | Kubo |\n| --- | --- | ---: | ---: |");
    let mut failures = Vec::new();
    for work in [
        Work::Starting,
        Work::Idle,
        Work::Fetching,
        Work::Stalled,
        Work::Searching,
        Work::StillSearching,
        Work::Announcing,
    ] {
        let costs = tokio::join!(node.measure(work, length), kubo.measure(work, length));
        failures.extend(compare(work, &costs.0, &costs.1));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

struct Network {
    crowd: Crowd,
    internet: Internet,
}

impl Network {
    async fn start() -> Option<Self> {
        let mut internet = Internet::with_kubo()?;
        internet.add_delay(ONE_WAY_DELAY).await?;
        let crowd = Crowd::start(&mut internet, LIVE_SERVERS, DEAD_SERVERS).await?;
        Some(Self { crowd, internet })
    }
}

struct Side<'a> {
    network: &'a Network,
    daemon: Daemon,
    home: Home,
}

struct Cost {
    /// One entry for each stranger.
    sent: Vec<Traffic>,
    n_bitswap_messages: u64,
    memory_mib: u64,
}

impl<'a> Side<'a> {
    async fn start(network: &'a Network, program: Program, name: &str) -> Self {
        let home = Home::new(&network.internet, Nat::Cone);
        network.internet.take_traffic(&home.public_ip).await;

        let daemon = Daemon::init(&network.internet, program, name, &home.host);
        Self {
            network,
            daemon: daemon.started().await,
            home,
        }
    }

    async fn measure(&self, work: Work, length: Duration) -> Cost {
        let Network { crowd, internet } = self.network;
        let unmeasured = match work {
            Work::StillSearching => FIRST_MINUTES,
            _ => Duration::ZERO,
        };

        let jobs = (0..N_JOBS).map(|n| self.run_job(work, n, unmeasured + length));
        let measurement = async {
            if !unmeasured.is_zero() {
                sleep(unmeasured).await;
                internet.take_traffic(&self.home.public_ip).await;
                crowd.take_message_count(&self.daemon.id).await;
            }
            sleep(length).await;
        };
        tokio::join!(join_all(jobs), measurement);

        Cost {
            sent: internet.take_traffic(&self.home.public_ip).await,
            n_bitswap_messages: crowd.take_message_count(&self.daemon.id).await,
            memory_mib: self.daemon.peak_memory_mib(),
        }
    }

    async fn run_job(&self, work: Work, n: u32, length: Duration) {
        let crowd = &self.network.crowd;
        let pause = length * n / N_JOBS;

        match work {
            Work::Starting | Work::Idle => {}
            Work::Fetching => {
                sleep(pause).await;
                let root = crowd.provide(Provider::Fast, 64).await;
                within("the DAG is pinned", self.daemon.pin(&root)).await;
            }
            Work::Stalled => {
                let provider = [Provider::Slow, Provider::RootOnly][n as usize % 2];
                let root = crowd.provide(provider, 1000).await;
                self.pin_in_vain(&root, length).await;
            }
            Work::Searching | Work::StillSearching => {
                let absent = format!("f01551220{:064x}", rand::random::<u128>());
                self.pin_in_vain(&absent, length).await;
            }
            Work::Announcing => {
                sleep(pause).await;
                let file = self.daemon.add_random(1 << 20).await;
                within(&file.cid, crowd.wait_until_announced(&file.cid)).await;
            }
        }
    }

    async fn pin_in_vain(&self, root: &str, length: Duration) {
        // The rest of the time is for the cancellations.
        let pinned = timeout(length * 19 / 20, self.daemon.pin(root)).await;
        assert!(pinned.is_err(), "the pin of {root} has not stalled");
    }
}

impl Cost {
    /// Returns each figure with its name. If this cost is Kubo's, the third value is the limit for
    /// the node.
    fn figures(&self, work: Work) -> [(&'static str, u64, Option<u64>); 8] {
        let sum = |figure: fn(&Traffic) -> u64| self.sent.iter().map(figure).sum::<u64>();
        let max = |figure: fn(&Traffic) -> u64| self.sent.iter().map(figure).max().unwrap_or(0);
        let limited = |name, value, noise| {
            let limit = u64::max(value * work.max_percent() / 100, noise);
            (name, value, Some(limit))
        };

        [
            limited("kB", sum(|sent| sent.bytes) / 1000, 0),
            ("most kB to one", max(|sent| sent.bytes) / 1000, None),
            ("packets", sum(|sent| sent.packets), None),
            ("Bitswap messages", self.n_bitswap_messages, None),
            limited("dials", sum(|sent| sent.dials), NOISE),
            ("most dials of one", max(|sent| sent.dials), None),
            limited("DNS queries", sum(|sent| sent.dns_queries), NOISE),
            ("peak MiB", self.memory_mib, Some(self.memory_mib)),
        ]
    }
}

/// Prints the rows of a Markdown table, and describes each figure that exceeds its limit.
fn compare(work: Work, node: &Cost, kubo: &Cost) -> Vec<String> {
    let mut failures = Vec::new();
    let rows = node.figures(work).into_iter().zip(kubo.figures(work));
    for ((name, ours, _), (_, theirs, limit)) in rows {
        println!("| {work:?} | {name} | {ours} | {theirs} |");
        if limit.is_some_and(|limit| ours > limit) {
            failures.push(format!("{work:?}: {ours} {name}, but Kubo has {theirs}"));
        }
    }
    failures
}
